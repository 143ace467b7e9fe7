use super::{ImageName, ImageSearch, ImageTooLarge, contents};
use portolan_meta::codec::encode;
use portolan_meta::family::Family;
use portolan_meta::id::RepoId;
use portolan_meta::key;
use portolan_meta::memory::MemoryState;
use portolan_meta::row::{Child, ChildKind, ManifestRow, ReferrerRow, RepoRow, TagRow};
use portolan_oci::{Digest, RepoName};
use std::collections::{BTreeMap, BTreeSet};

const BUDGET: usize = 100;

fn digest(name: &str) -> Digest {
    Digest::sha256_of(name.as_bytes())
}

fn repo(name: &str) -> RepoName {
    name.parse().unwrap()
}

/// A state with repositories, written row by row.
#[derive(Default)]
struct Fixture {
    state: MemoryState,
    repos: BTreeMap<String, RepoId>,
}

impl Fixture {
    fn repo(&mut self, name: &str) -> RepoId {
        if let Some(id) = self.repos.get(name) {
            return *id;
        }
        let id = RepoId(self.repos.len() as u64 + 1);
        let row = RepoRow { id, ever_held: true };
        self.state.put(Family::Repos, key::repo(&repo(name)), encode(&row));
        self.state.put(Family::Repos, key::repo_by_id(id), name.as_bytes().to_vec());
        self.repos.insert(name.to_owned(), id);
        id
    }

    /// Puts a manifest. A child `m:x` is a manifest, any other child a blob.
    fn put(&mut self, name: &str, manifest: &str, children: &[&str], subject: Option<&str>) {
        let (id, own) = (self.repo(name), digest(manifest));
        let child = |text: &&str| match text.strip_prefix("m:") {
            Some(manifest) => Child { digest: digest(manifest), size: 1, kind: ChildKind::Manifest },
            None => Child { digest: digest(text), size: 1, kind: ChildKind::Blob },
        };
        let children: Vec<Child> = children.iter().map(child).collect();
        for child in &children {
            self.state.put(Family::Edges, key::edge(child.kind, &child.digest, id, &own), Vec::new());
        }
        let row = ManifestRow {
            media_type: "m".to_owned(),
            size: 1,
            parts: 1,
            children,
            subject: subject.map(digest),
            artifact_type: None,
            annotations: BTreeMap::new(),
            at_ms: 0,
        };
        self.state.put(Family::Manifests, key::manifest(id, &own), encode(&row));
        if let Some(subject) = subject {
            let row =
                ReferrerRow { media_type: "m".to_owned(), size: 1, artifact_type: None, annotations: BTreeMap::new() };
            self.state.put(Family::Referrers, key::referrer(id, &digest(subject), &own), encode(&row));
        }
    }

    fn tag(&mut self, name: &str, tag: &str, manifest: &str) {
        let (id, tag) = (self.repo(name), tag.parse().unwrap());
        let row = TagRow { digest: digest(manifest), revision: 1, by: "t".to_owned(), at_ms: 0 };
        self.state.put(Family::Tags, key::tag(id, &tag), encode(&row));
        self.state.put(Family::TagsByManifest, key::tag_of_manifest(id, &digest(manifest), &tag), Vec::new());
    }

    fn contents(&self, name: &str, manifest: &str) -> Option<(BTreeSet<Digest>, BTreeSet<Digest>)> {
        let found = contents(&self.state, &repo(name), &digest(manifest), BUDGET).unwrap().unwrap()?;
        assert_eq!(found.manifests[0], digest(manifest));
        let (manifests, blobs) = (found.manifests.len(), found.blobs.len());
        let sets = (BTreeSet::from_iter(found.manifests), BTreeSet::from_iter(found.blobs));
        assert_eq!((sets.0.len(), sets.1.len()), (manifests, blobs), "each digest must be listed once");
        Some(sets)
    }

    fn images(&self, blob: &str) -> Vec<String> {
        let mut search = ImageSearch::new(BUDGET);
        let names = search.of(&self.state, &digest(blob), BUDGET).unwrap();
        assert!(!search.is_truncated());
        names.iter().map(ImageName::to_string).collect()
    }
}

fn digests<const N: usize>(names: [&str; N]) -> BTreeSet<Digest> {
    names.map(digest).into()
}

/// An index of two images. One image has a signature, which has an SBOM, and the index has an attestation with a tag of
/// cosign.
fn fixture() -> Fixture {
    let mut fixture = Fixture::default();
    fixture.put("app", "amd", &["config", "base", "top"], None);
    fixture.put("app", "arm", &["config", "base", "other"], None);
    fixture.put("app", "index", &["m:amd", "m:arm", "m:absent"], None);
    fixture.put("app", "signature", &["empty", "sig"], Some("amd"));
    fixture.put("app", "bill", &["empty", "sbom"], Some("signature"));
    fixture.put("app", "attestation", &["att"], None);
    fixture.tag("app", "v1", "index");
    let hex = digest("index").hex();
    fixture.tag("app", &format!("sha256-{hex}.att"), "attestation");
    fixture.put("app", "unrelated", &["alone"], None);
    fixture.put("app", "orphan", &["adrift"], Some("missing"));
    fixture
}

#[test]
fn the_contents_of_an_image_include_children_and_referrers() {
    let mut fixture = fixture();
    let (manifests, blobs) = fixture.contents("app", "index").unwrap();
    assert_eq!(manifests, digests(["index", "amd", "arm", "signature", "bill", "attestation"]));
    assert_eq!(blobs, digests(["config", "base", "top", "other", "empty", "sig", "sbom", "att"]));
    let (manifests, blobs) = fixture.contents("app", "arm").unwrap();
    assert_eq!((manifests, blobs), (digests(["arm"]), digests(["config", "base", "other"])));
    // An index of the fallback scheme, which lists the referrers of its subject.
    fixture.put("app", "fallback", &["m:unrelated"], None);
    fixture.tag("app", &format!("sha256-{}", digest("arm").hex()), "fallback");
    let (manifests, _) = fixture.contents("app", "arm").unwrap();
    assert_eq!(manifests, digests(["arm", "fallback", "unrelated"]));
}

#[test]
fn manifests_that_refer_to_each_other_are_visited_once() {
    let mut fixture = Fixture::default();
    fixture.put("app", "a", &["x"], Some("b"));
    fixture.put("app", "b", &["y"], Some("a"));
    assert_eq!(fixture.contents("app", "a").unwrap(), (digests(["a", "b"]), digests(["x", "y"])));
    assert_eq!(fixture.images("x").len(), 0, "manifests that refer only to each other belong to no image");
}

#[test]
fn unknown_images_have_no_contents_and_large_ones_are_refused() {
    let fixture = fixture();
    assert_eq!(fixture.contents("app", "nothing"), None);
    assert_eq!(fixture.contents("other", "index"), None);
    for (limit, fits) in [(14, true), (13, false), (1, false)] {
        let found = contents(&fixture.state, &repo("app"), &digest("index"), limit).unwrap();
        assert_eq!(found.is_ok(), fits, "{limit}: {found:?}");
        assert!(fits || found == Err(ImageTooLarge { limit }));
    }
}

#[test]
fn the_search_finds_all_images_that_contain_a_blob() {
    let mut fixture = fixture();
    fixture.put("copy", "amd", &["config", "base", "top"], None);
    fixture.tag("copy", "v1", "amd");
    fixture.tag("copy", "latest", "amd");
    assert_eq!(fixture.images("top"), ["app:v1", "copy:latest", "copy:v1"]);
    assert_eq!(fixture.images("other"), ["app:v1"]);
    assert_eq!(fixture.images("sbom"), ["app:v1"]);
    assert_eq!(fixture.images("alone"), [format!("app@{}", digest("unrelated"))]);
    assert_eq!(fixture.images("adrift"), [format!("app@{}", digest("orphan"))]);
    assert!(fixture.images("unheard of").is_empty());
}

/// Ten images that share a blob, with one tag each.
fn shared_layer() -> Fixture {
    let mut fixture = Fixture::default();
    for index in 0..10 {
        let manifest = format!("m{index}");
        fixture.put("app", &manifest, &["base", "config"], None);
        fixture.tag("app", &format!("v{index}"), &manifest);
    }
    fixture
}

#[test]
fn the_search_visits_a_limited_number_of_manifests() {
    let fixture = shared_layer();
    for (limit, found) in [(4, 4), (9, 9), (10, 10), (11, 10)] {
        let mut search = ImageSearch::new(BUDGET);
        let names = search.of(&fixture.state, &digest("base"), limit).unwrap();
        assert_eq!((names.len(), search.is_truncated()), (found, limit < 10), "{limit}");
    }
}

#[test]
fn the_search_returns_a_limited_number_of_tags_per_manifest() {
    let mut fixture = Fixture::default();
    fixture.put("app", "m", &["base"], None);
    (0..10).for_each(|index| fixture.tag("app", &format!("v{index}"), "m"));
    for (limit, found) in [(9, 9), (10, 10)] {
        let mut search = ImageSearch::new(BUDGET);
        let names = search.of(&fixture.state, &digest("base"), limit).unwrap();
        assert_eq!((names.len(), search.is_truncated()), (found, limit < 10), "{limit}");
    }
}

#[test]
fn a_second_search_skips_manifests_that_were_found_before() {
    let fixture = shared_layer();
    let mut search = ImageSearch::new(BUDGET);
    assert_eq!(search.of(&fixture.state, &digest("base"), BUDGET).unwrap().len(), 10);
    let remaining = search.steps();
    assert_eq!(remaining, BUDGET - 10 - 10 - 10, "the search reads ten edges, ten manifests and ten tags");
    assert!(
        search.of(&fixture.state, &digest("config"), BUDGET).unwrap().is_empty(),
        "the second search must skip manifests that were found before"
    );
    assert_eq!(search.steps(), remaining - 10, "the search reads ten edges");
    assert!(!search.is_truncated() && !search.is_exhausted());
}

#[test]
fn a_search_without_remaining_steps_reports_that_it_is_incomplete() {
    let fixture = shared_layer();
    let mut search = ImageSearch::new(16);
    let names = search.of(&fixture.state, &digest("base"), BUDGET).unwrap();
    assert!((1..10).contains(&names.len()), "{names:?}");
    assert!(search.is_truncated() && search.is_exhausted());
    assert!(search.of(&fixture.state, &digest("config"), BUDGET).unwrap().is_empty());
}

#[test]
fn an_image_contains_the_manifests_of_all_its_attached_tags() {
    let mut fixture = fixture();
    fixture.put("many", "image", &[], None);
    for number in 0..80 {
        fixture.put("many", &format!("note-{number}"), &[], None);
        fixture.tag("many", &format!("sha256-{}.{number}", digest("image").hex()), &format!("note-{number}"));
    }

    assert_eq!(fixture.contents("many", "image").unwrap().0.len(), 81);
}
