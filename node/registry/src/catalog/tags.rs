//! A page of tags: found and sorted, then described.

use super::attached::referrers;
use super::copies::{CopyFinder, image_bytes};
use super::fields;
use super::ranked::FirstEntries;
use super::report::{TagSummary, TagsQuery, TagsReport};
use super::tag_order::{TagOrder, TagPosition};
use portolan_meta::deletion::attached_tag;
use portolan_meta::gate;
use portolan_meta::id::RepoId;
use portolan_meta::query;
use portolan_meta::row::{ManifestPlace, ManifestRow, TagRow};
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, RepoName, Tag};
use portolan_registry_base::open_enum::OpenEnum;
use portolan_registry_deletion::retention;
use portolan_registry_scanning as scanning;
use portolan_replication::ObservedStates;
use portolan_units::time::rfc3339;

/// Number of tags per read.
const PAGE: usize = 1_024;
/// Maximum number of tags of one manifest.
const TAGS_OF_MANIFEST: usize = 10_000;
/// Maximum number of listed platforms, and of counted referrers of each kind.
const PARTS: usize = 64;
/// Maximum size of a manifest whose platforms are listed, in bytes.
const MANIFEST_BYTES: u64 = 256 << 10;

/// A page whose images of one platform do not have it yet: only their configurations know it.
pub(super) struct TagPage {
    pub(super) report: TagsReport,
    /// The configurations of these images, with the positions of their tags in the report.
    pub(super) configs: Vec<(usize, Digest)>,
}

impl TagPage {
    /// `observed`: the states of nodes that no leader can commit now.
    pub(super) fn read(
        view: &dyn View,
        repo: RepoId,
        wanted: &TagsQuery,
        observed: ObservedStates,
    ) -> Result<Self, ViewError> {
        let (total, tags, has_more) = find(view, repo, wanted)?;
        let next = tags.last().filter(|_| has_more).map(TagPosition::to_string);
        let copies = CopyFinder::new(view, &wanted.repo)?.with_observed(observed);
        let mut images = ImageReader { view, repo, name: &wanted.repo, copies };
        let (mut summaries, mut configs) = (Vec::with_capacity(tags.len()), Vec::new());
        for tag in tags.into_iter().map(TagPosition::into_tag) {
            let Some(row) = query::tag(view, &wanted.repo, &tag)? else { continue };
            let Some(manifest) = query::manifest_row(view, repo, &row.digest)? else { continue };
            let (summary, config) = images.summary(&tag, row, &manifest)?;
            configs.extend(config.map(|config| (summaries.len(), config)));
            summaries.push(summary);
        }
        let digests: Vec<Digest> = summaries.iter().map(|tag: &TagSummary| tag.digest).collect();
        for (tag, scan) in summaries.iter_mut().zip(scanning::summaries(view, &wanted.repo, &digests)?) {
            tag.scan = scan;
        }
        let report = TagsReport { repository: wanted.repo.to_string(), total, tags: summaries, next };
        Ok(Self { report, configs })
    }
}

/// The number of matching tags, those of the page, and whether there are more.
fn find(view: &dyn View, repo: RepoId, wanted: &TagsQuery) -> Result<(u64, Vec<TagPosition>, bool), ViewError> {
    let text = wanted.text.as_deref().unwrap_or_default().to_ascii_lowercase();
    let (mut total, mut first) = (0, FirstEntries::new(wanted.n));
    let mut add = |tag: Tag| -> Result<(), ViewError> {
        if attached_tag(&tag).is_some() || !tag.as_str().to_ascii_lowercase().contains(&text) {
            return Ok(());
        }
        total += 1;
        let position = TagPosition::new(sort_value(view, repo, wanted, &tag)?, tag);
        if wanted.after.as_ref().is_none_or(|after| *after < position) {
            first.add(position);
        }
        Ok(())
    };
    if let Some(digest) = &wanted.digest {
        query::tags_of(view, repo, digest, TAGS_OF_MANIFEST)?.into_iter().try_for_each(|(tag, _)| add(tag))?;
    } else {
        let mut last: Option<Tag> = None;
        loop {
            let page = query::tags(view, &wanted.repo, last.as_ref(), PAGE)?.unwrap_or_default();
            last = page.last().filter(|_| page.len() == PAGE).cloned();
            page.into_iter().try_for_each(&mut add)?;
            if last.is_none() {
                break;
            }
        }
    }
    let (tags, has_more) = first.finish();
    Ok((total, tags, has_more))
}

/// The value that decides the place of a tag before its version does.
fn sort_value(view: &dyn View, repo: RepoId, wanted: &TagsQuery, tag: &Tag) -> Result<u64, ViewError> {
    if wanted.order == TagOrder::Version {
        return Ok(0);
    }
    let Some(TagRow { digest, at_ms, .. }) = query::tag(view, &wanted.repo, tag)? else { return Ok(0) };
    if wanted.order == TagOrder::Pushed {
        return Ok(at_ms);
    }
    let Some(manifest) = query::manifest_row(view, repo, &digest)? else { return Ok(0) };
    if wanted.order == TagOrder::Size {
        return image_bytes(view, &wanted.repo, &digest, &manifest);
    }
    Ok(retention::ages(view, &ManifestPlace { repo, digest }, &manifest)?.pulled_ms)
}

/// Reads what the page shows about the images of a repository.
struct ImageReader<'a> {
    view: &'a dyn View,
    repo: RepoId,
    name: &'a RepoName,
    copies: CopyFinder<'a>,
}

impl ImageReader<'_> {
    /// Describes a tag. Returns the configuration of an image of one platform too.
    fn summary(
        &mut self,
        tag: &Tag,
        row: TagRow,
        manifest: &ManifestRow,
    ) -> Result<(TagSummary, Option<Digest>), ViewError> {
        let place = ManifestPlace { repo: self.repo, digest: row.digest };
        let pulled_ms = retention::ages(self.view, &place, manifest)?.pulled_ms;
        let copies = self.copies.copies(&row.digest, manifest)?;
        let referrers = referrers(self.view, (self.name, self.repo), &row.digest, PARTS)?;
        let signatures = referrers.iter().filter(|referrer| referrer.signature).count();
        let (platforms, config) = self.platforms(&row.digest, manifest)?;
        let summary = TagSummary {
            tag: tag.to_string(),
            digest: row.digest,
            artifact_type: fields::artifact_type(manifest),
            platforms,
            bytes: copies.bytes,
            pushed_at: rfc3339(row.at_ms),
            pushed_by: row.by,
            pulled_at: (pulled_ms > 0).then(|| rfc3339(pulled_ms)),
            signatures: signatures as u64,
            signature_state: OpenEnum::default(),
            signer: None,
            scan: None,
            quarantined: gate::quarantine(self.view, self.name, &row.digest)?.is_some(),
            attached: (referrers.len() - signatures) as u64,
            regions: copies.regions,
        };
        Ok((summary, config))
    }

    /// The platforms of an index, or the configuration of an image.
    fn platforms(&self, digest: &Digest, row: &ManifestRow) -> Result<(Vec<String>, Option<Digest>), ViewError> {
        if row.size > MANIFEST_BYTES {
            return Ok((Vec::new(), None));
        }
        let Some(stored) = query::manifest_in(self.view, self.repo, digest)? else { return Ok((Vec::new(), None)) };
        let manifest = fields::parse(&stored.bytes);
        let mut platforms: Vec<String> = Vec::new();
        for (platform, _) in fields::platforms(&manifest) {
            // An index may have several versions of an operating system.
            if platforms.len() < PARTS && !platforms.contains(&platform) {
                platforms.push(platform);
            }
        }
        Ok((platforms, fields::image_config(&manifest)))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{Digest, ObservedStates, PAGE, TagOrder, TagPage, TagsQuery, query};
    use portolan_registry_deletion::lifecycle::fixtures::{TestRegistry, digest};

    fn wanted(text: &str, image: Option<Digest>, n: usize, after: Option<&str>) -> TagsQuery {
        let (text, after) = (Some(text.to_owned()), after.map(|tag| tag.parse().unwrap()));
        TagsQuery { repo: "app".parse().unwrap(), text, digest: image, n, order: TagOrder::Version, after }
    }

    fn page(registry: &TestRegistry, wanted: &TagsQuery) -> TagPage {
        let repo = query::repo(&registry.state, &wanted.repo).unwrap().unwrap().id;
        TagPage::read(&registry.state, repo, wanted, ObservedStates::new()).unwrap()
    }

    /// The tags of all pages.
    fn tags(registry: &TestRegistry, mut wanted: TagsQuery) -> Vec<String> {
        let mut found = Vec::new();
        loop {
            let report = page(registry, &wanted).report;
            assert!(report.tags.len() <= wanted.n, "{report:?}");
            found.extend(report.tags.into_iter().map(|tag| tag.tag));
            match report.next {
                Some(next) => wanted.after = Some(next.parse().unwrap()),
                None => {
                    assert_eq!(found.len() as u64, report.total);
                    return found;
                }
            }
        }
    }

    #[test]
    fn tags_are_found_by_text_and_digest_in_the_order_of_their_versions() {
        let mut registry = TestRegistry::new();
        registry.push("app", "one", &[("base", 100)], &["v1.9", "V1.9-rc1", "stable"]);
        registry.push("app", "two", &[("base", 100)], &["v1.10", "latest"]);
        registry.push("app", "signature", &[], &[&format!("sha256-{}.sig", digest("one").hex())]);
        for (text, image, expected) in [
            ("", None, &["v1.10", "v1.9", "V1.9-rc1", "latest", "stable"][..]),
            ("V1", None, &["v1.10", "v1.9", "V1.9-rc1"]),
            ("", Some(digest("two")), &["v1.10", "latest"]),
            ("1.9", Some(digest("two")), &[]),
            ("sha256", None, &[]),
        ] {
            for n in [1, 2, 50] {
                assert_eq!(tags(&registry, wanted(text, image, n, None)), expected, "{text:?} {image:?} {n}");
            }
        }
        let continued = page(&registry, &wanted("", None, 1, Some("v1.9.5"))).report;
        assert_eq!((continued.tags[0].tag.as_str(), continued.total), ("v1.9", 5), "after a tag that is gone");
        assert_eq!(page(&registry, &wanted("", None, 0, None)).report.next, None);
    }

    #[test]
    fn a_tag_has_the_size_the_signatures_and_the_last_pull_of_its_image() {
        let mut registry = TestRegistry::new();
        registry.push("app", "image", &[("base", 100), ("a", 10)], &["v1"]);
        registry.push("app", "signature", &[("payload", 5)], &[&format!("sha256-{}.sig", digest("image").hex())]);
        registry.push("app", "sbom", &[], &[&format!("sha256-{}.sbom", digest("image").hex())]);
        let report = page(&registry, &wanted("v1", None, 50, None)).report;
        let tag = &report.tags[0];
        assert_eq!((tag.digest, tag.bytes, tag.signatures, tag.attached), (digest("image"), 115, 1, 1));
        assert_eq!((tag.pulled_at.as_ref(), tag.artifact_type.as_ref(), tag.regions.len()), (None, None, 1));
    }

    #[test]
    fn a_long_list_is_read_in_several_steps() {
        let mut registry = TestRegistry::new();
        let names: Vec<String> = (0..=PAGE).map(|number| format!("v{number}")).collect();
        for tags in names.chunks(16) {
            registry.push("app", "image", &[("base", 100)], &tags.iter().map(String::as_str).collect::<Vec<_>>());
        }
        let report = page(&registry, &wanted("v", None, 1, None)).report;
        assert_eq!((report.total, &report.tags[0].tag), (PAGE as u64 + 1, &format!("v{PAGE}")));
    }
}
