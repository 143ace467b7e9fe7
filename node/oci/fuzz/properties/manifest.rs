//! Properties of manifests. They compare the result of the registry's parser with that of an independent parser.

use super::json::{Json, JsonError, read};
use super::refusal::check_message;
use portolan_oci::manifest::parse;
use portolan_oci::{Descriptor, Digest, ErrorCode, ManifestKind, OtherPlatforms, ParsedManifest, Platform, media_type};
use std::collections::{BTreeMap, BTreeSet};

/// The first line of the input is the `Content-Type`, which may be empty, the rest the body.
pub(crate) fn check(input: &[u8]) {
    let end = input.iter().position(|byte| *byte == b'\n').unwrap_or(input.len());
    let content_type = std::str::from_utf8(&input[..end]).ok().filter(|line| !line.is_empty());
    let body = input.get(end + 1..).unwrap_or_default();
    match parse(content_type, body) {
        Ok(manifest) => check_accepted(content_type, body, &manifest),
        Err(error) => {
            assert!(matches!(error.code(), ErrorCode::ManifestInvalid | ErrorCode::Unsupported), "{error}");
            check_message(&error.to_string());
        }
    }
}

fn check_accepted(content_type: Option<&str>, body: &[u8], manifest: &ParsedManifest) {
    let is_json = std::str::from_utf8(body).is_ok();
    assert!(
        is_json,
        "accepted a manifest that is not UTF-8 (RFC 8259, section 8.1): {:?}",
        String::from_utf8_lossy(body)
    );
    check_kind_and_type(manifest);
    check_unique_digests(manifest);
    check_platforms(body, manifest);
    // Clients that pull the manifest get the stored type, and must interpret it alike.
    assert_same(parse(Some(&manifest.media_type), body), manifest, "with its stored media type");
    assert_same(parse(content_type, &[b" \r\n\t", body, b"\n"].concat()), manifest, "with surrounding whitespace");
    let json = match read(body) {
        Ok(json) => json,
        Err(JsonError::TooDeep) => return,
        Err(JsonError::Malformed) => panic!("accepted a manifest that is not JSON: {}", String::from_utf8_lossy(body)),
    };
    let Json::Object(fields) = json else { panic!("accepted a manifest that is not an object: {json:?}") };
    check_fields(&Fields(&fields), content_type, manifest);
    let mut text = String::new();
    Json::Object(fields.iter().rev().cloned().collect()).write(&mut text);
    assert_same(parse(content_type, text.as_bytes()), manifest, "with reversed fields");
}

fn assert_same(found: Result<ParsedManifest, portolan_oci::ManifestError>, manifest: &ParsedManifest, context: &str) {
    match found {
        Ok(found) => assert_eq!(&found, manifest, "{context}"),
        Err(error) => panic!("{context}: {error}; {manifest:?}"),
    }
}

fn check_kind_and_type(manifest: &ParsedManifest) {
    let name = &manifest.media_type;
    assert!(media_type::is_well_formed(name) && name.len() <= media_type::MAX_BYTES, "{name:?}");
    assert!(name.is_ascii() && !name.contains([' ', '\r', '\n', ';', ',']), "{name:?} is not valid in a header");
    let entries = manifest.manifests.len() + manifest.either.len();
    assert!(manifest.kind == ManifestKind::Index || entries == 0, "{manifest:?}");
    let blobs = manifest.blobs.len() + manifest.optional.len();
    assert!(manifest.kind != ManifestKind::Unknown || blobs == 0, "{manifest:?}");
}

/// Checks that a wider choice of platforms leaves out no further entries. Each annotation is tried as a platform.
fn check_platforms(body: &[u8], manifest: &ParsedManifest) {
    let mut chosen: Vec<Platform> = Vec::new();
    let mut before: Option<OtherPlatforms> = None;
    let texts = manifest.annotations.values().map(String::as_str).take(4).chain(["linux/arm64", "linux/amd64"]);
    for platform in texts.filter_map(|text| text.parse::<Platform>().ok()) {
        assert_eq!(platform.to_string().parse().as_ref(), Ok(&platform));
        chosen.push(platform);

        let others = OtherPlatforms::of(body, &chosen);
        assert!(!others.are_all || !others.entries.is_empty(), "{others:?}");
        assert!(before.is_none_or(|before| others.entries.is_subset(&before.entries)), "{others:?}");
        before = Some(others);
    }
}

/// Checks that the lists have each digest once.
fn check_unique_digests(manifest: &ParsedManifest) {
    let mut digests = BTreeSet::new();
    for child in children(manifest) {
        assert!(digests.insert(child.digest), "{} is listed twice: {manifest:?}", child.digest);
    }
}

fn children(manifest: &ParsedManifest) -> impl Iterator<Item = &Descriptor> {
    manifest.blobs.iter().chain(&manifest.manifests).chain(&manifest.either).chain(&manifest.optional)
}

/// Fields of an object, in order.
struct Fields<'a>(&'a [(String, Json)]);

impl<'a> Fields<'a> {
    /// Returns a field that must not occur twice, because clients differ in which duplicate they use.
    fn one(&self, name: &str) -> Option<&'a Json> {
        let mut found = self.0.iter().filter(|(other, _)| other == name).map(|(_, value)| value);
        let first = found.next();
        assert!(found.next().is_none(), "accepted a manifest with two fields {name}");
        first.filter(|value| **value != Json::Null)
    }

    fn text(&self, name: &str) -> Option<&'a str> {
        self.one(name).map(|value| value.text().unwrap_or_else(|| panic!("{name} is {value:?}")))
    }

    fn has(&self, name: &str) -> bool {
        self.0.iter().any(|(other, _)| other == name)
    }

    /// Returns the descriptors of a list, which may be missing or `null`.
    fn listed(&self, name: &str) -> Vec<Fields<'a>> {
        match self.one(name) {
            None => Vec::new(),
            Some(Json::List(entries)) => entries.iter().map(object).collect(),
            Some(other) => panic!("{name} is {other:?}"),
        }
    }

    /// Returns the annotations, which may be `null`. All parsers use the last of several values with the same key.
    fn annotations(&self) -> BTreeMap<String, String> {
        let Some(value) = self.one("annotations") else { return BTreeMap::new() };
        let text = |key: &str, value: &Json| match value {
            Json::Null => String::new(),
            value => value.text().unwrap_or_else(|| panic!("{key} is {value:?}")).to_owned(),
        };
        object(value).0.iter().map(|(key, value)| (key.clone(), text(key, value))).collect()
    }
}

fn object(value: &Json) -> Fields<'_> {
    let Json::Object(fields) = value else { panic!("accepted {value:?} as a descriptor") };
    Fields(fields)
}

fn check_fields(fields: &Fields<'_>, content_type: Option<&str>, manifest: &ParsedManifest) {
    let config = fields.one("config").map(object);
    let mut listed: Vec<(Fields<'_>, List)> = config.iter().map(|config| (Fields(config.0), List::Blobs)).collect();
    for name in ["layers", "blobs"] {
        let layers = fields.listed(name).into_iter();
        listed.extend(
            layers
                .map(|layer| if is_nondistributable(&layer) { (layer, List::Optional) } else { (layer, List::Blobs) }),
        );
    }
    listed.extend(fields.listed("manifests").into_iter().map(|entry| {
        let list = entry_list(&entry);
        (entry, list)
    }));
    check_lists(&listed, manifest);
    match (fields.one("subject"), &manifest.subject) {
        (None, None) => {}
        (Some(subject), Some(found)) => check_descriptor(&object(subject), found),
        (raw, found) => panic!("the subject {raw:?} was parsed as {found:?}"),
    }
    assert_eq!(fields.annotations(), manifest.annotations);
    let declared = fields.text("artifactType").filter(|value| !value.is_empty());
    let fallback = config.and_then(|config| config.text("mediaType")).filter(|value| !value.is_empty());
    assert_eq!(manifest.artifact_type.as_deref(), declared.or(fallback));
    let is_index = fields.has("manifests");
    assert_eq!(manifest.kind == ManifestKind::Index, is_index, "{manifest:?}");
    if let Some(own) = fields.text("mediaType").filter(|value| !value.is_empty()) {
        assert_eq!(manifest.media_type, own);
        let header = content_type.map(media_type::essence).filter(|value| !value.is_empty());
        assert!(header.is_none_or(|header| header == own), "{header:?} and {own:?}");
    }
    assert!(!fields.has("fsLayers") || fields.one("fsLayers").is_none(), "accepted a manifest of schema 1");
}

fn is_nondistributable(descriptor: &Fields<'_>) -> bool {
    descriptor.text("mediaType").is_some_and(|value| {
        value.starts_with("application/vnd.oci.image.layer.nondistributable.")
            || value == "application/vnd.docker.image.rootfs.foreign.diff.tar.gzip"
    })
}

/// Lists of a parsed manifest, in ascending precedence: a digest that occurs several times is in the last applicable
/// list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum List {
    Optional,
    Either,
    Blobs,
    Manifests,
}

fn entry_list(entry: &Fields<'_>) -> List {
    let media_type = entry.text("mediaType").unwrap_or_default();
    let known = [
        media_type::OCI_MANIFEST,
        media_type::OCI_INDEX,
        media_type::OCI_ARTIFACT,
        media_type::DOCKER_MANIFEST,
        media_type::DOCKER_LIST,
        media_type::DOCKER_SCHEMA1,
        media_type::DOCKER_SCHEMA1_SIGNED,
    ];
    if is_nondistributable(entry) {
        List::Optional
    } else if media_type::is_blob_in_index(media_type) {
        List::Blobs
    } else if known.contains(&media_type) {
        List::Manifests
    } else {
        List::Either
    }
}

/// Checks that the parsed lists have exactly the digests of the body, each in the correct list.
fn check_lists(listed: &[(Fields<'_>, List)], manifest: &ParsedManifest) {
    let mut mentions: BTreeMap<&str, Vec<(&Fields<'_>, List)>> = BTreeMap::new();
    for (descriptor, list) in listed {
        let digest = descriptor.text("digest").unwrap_or_else(|| panic!("accepted a descriptor without a digest"));
        mentions.entry(digest).or_default().push((descriptor, *list));
    }
    let lists = [
        (List::Blobs, &manifest.blobs),
        (List::Manifests, &manifest.manifests),
        (List::Either, &manifest.either),
        (List::Optional, &manifest.optional),
    ];
    assert_eq!(
        children(manifest).count(),
        mentions.len(),
        "the parsed digests differ from those in the body: {manifest:?}"
    );
    for (list, found) in lists {
        for found in found {
            let digest = found.digest.to_string();
            let all = &mentions[digest.as_str()];
            assert_eq!(all.iter().map(|(_, list)| *list).max(), Some(list), "{digest}");
            let both = [List::Blobs, List::Manifests].map(|kind| all.iter().any(|(_, list)| *list == kind));
            assert_ne!(both, [true, true], "{digest} is a blob and a manifest");
            // If a digest is required elsewhere, its optional descriptors are ignored.
            let relevant = all.iter().filter(|(_, own)| *own != List::Optional || list == List::Optional);
            let relevant: Vec<&Fields<'_>> = relevant.map(|(descriptor, _)| *descriptor).collect();
            check_descriptor(relevant[0], found);
            if list != List::Optional {
                let sizes: BTreeSet<u64> = relevant.iter().map(|raw| size(raw)).filter(|size| *size > 0).collect();
                assert!(sizes.len() < 2, "{digest} has the sizes {sizes:?}");
                assert_eq!(found.size, sizes.first().copied().unwrap_or_default(), "{digest}");
            }
        }
    }
}

fn check_descriptor(raw: &Fields<'_>, found: &Descriptor) {
    assert_eq!(raw.text("digest"), Some(found.digest.to_string().as_str()));
    assert_eq!(found.digest.to_string().parse::<Digest>(), Ok(found.digest));
    assert_eq!(raw.text("mediaType").unwrap_or_default(), found.media_type);
    assert!(size(raw) == found.size || size(raw) == 0, "{found:?}");
    assert_eq!(raw.text("artifactType"), found.artifact_type.as_deref());
    assert_eq!(raw.annotations(), found.annotations);
}

/// Returns the size. A missing one is 0, as in registries written in Go.
fn size(descriptor: &Fields<'_>) -> u64 {
    match descriptor.one("size") {
        None => 0,
        Some(Json::Number(digits)) => digits.parse().unwrap_or_else(|_| panic!("a size of {digits}")),
        other => panic!("a size of {other:?}"),
    }
}
