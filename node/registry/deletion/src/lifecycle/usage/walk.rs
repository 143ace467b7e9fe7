//! Measures the blobs below a prefix, from the images down to their blobs.

use super::page::{ListedManifest, manifest_page};
use super::sample::BlobSample;
use crate::lifecycle::report::{RepoUsage, UsageReport};
use portolan_consensus::StateView;
use portolan_meta::deletion::{self, ManifestState, TrashEntry};
use portolan_meta::family::Family;
use portolan_meta::id::RepoId;
use portolan_meta::key;
use portolan_meta::lifecycle::Lifecycles;
use portolan_meta::manifest_tree::for_each_group;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::query;
use portolan_meta::row::{ChildKind, ManifestPlace, ManifestRow, RepoRow};
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, RepoName};
use portolan_units::time::rfc3339;
use std::cmp::Reverse;
use std::collections::{HashSet, VecDeque};
use tokio_util::sync::CancellationToken;

/// Number of manifests per step.
const PAGE: usize = 256;

/// Number of repositories per read.
const REPOS_PER_PAGE: usize = 256;

/// Maximum number of repositories in a report.
const MAX_REPOS: usize = 1_000;

/// Number of platforms that a walk remembers, because many indexes may list them.
const MAX_SEEN: usize = 1 << 17;

/// What an image counts for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum ImageClass {
    Tagged,
    Untagged,
    Trashed,
}

/// The images that reference a blob.
#[derive(Clone, Copy, Debug, Default)]
struct BlobUses {
    is_tagged: bool,
    is_untagged: bool,
    /// Number of measured repositories that reference the blob.
    repos: usize,
    last_repo: Option<RepoId>,
}

/// Total sizes in bytes; see [`RepoUsage`].
#[derive(Clone, Copy, Debug, Default)]
struct BlobSizes {
    bytes: u64,
    unique_bytes: u64,
    untagged_bytes: u64,
    trash_bytes: u64,
}

/// What a repository, or all below the prefix, have.
#[derive(Default)]
struct MeasuredImages {
    images: u64,
    pulled_ms: u64,
    blobs: BlobSample<BlobUses>,
}

impl MeasuredImages {
    fn add_blob(&mut self, blob: &Digest, repo: RepoId, class: ImageClass) {
        let Some(uses) = self.blobs.entry(blob) else { return };
        match class {
            ImageClass::Tagged => uses.is_tagged = true,
            ImageClass::Untagged => uses.is_untagged = true,
            ImageClass::Trashed => {}
        }
        // The repositories are measured one after the other.
        if uses.last_repo.replace(repo) != Some(repo) {
            uses.repos += 1;
        }
    }

    fn bytes(&self, view: &dyn View) -> Result<u64, ViewError> {
        let mut bytes = 0;
        for (digest, _) in self.blobs.iter().filter(|(_, uses)| uses.is_tagged || uses.is_untagged) {
            bytes += query::blob(view, digest)?.map_or(0, |row| row.size);
        }
        Ok(self.blobs.estimate(bytes))
    }

    fn sizes(&self, view: &dyn View) -> Result<BlobSizes, ViewError> {
        let mut sizes = BlobSizes::default();
        for (digest, uses) in self.blobs.iter() {
            // The size in a manifest may be wrong.
            let size = query::blob(view, digest)?.map_or(0, |row| row.size);
            if !uses.is_tagged && !uses.is_untagged {
                sizes.trash_bytes += size;
                continue;
            }
            sizes.bytes += size;
            if !uses.is_tagged {
                sizes.untagged_bytes += size;
            }
            if !has_more_repos(view, digest, uses.repos)? {
                sizes.unique_bytes += size;
            }
        }
        Ok(sizes)
    }

    fn usage(&self, view: &dyn View, name: &str, quota_bytes: Option<u64>) -> Result<RepoUsage, ViewError> {
        let sizes = self.sizes(view)?;
        Ok(RepoUsage {
            name: name.to_owned(),
            images: self.images,
            bytes: self.blobs.estimate(sizes.bytes),
            unique_bytes: self.blobs.estimate(sizes.unique_bytes),
            untagged_bytes: self.blobs.estimate(sizes.untagged_bytes),
            trash_bytes: self.blobs.estimate(sizes.trash_bytes),
            pulled_at: (self.pulled_ms > 0).then(|| rfc3339(self.pulled_ms)),
            quota_bytes,
            quota_used_bytes: None,
            estimated: self.blobs.is_estimate(),
        })
    }
}

/// Whether more than this number of repositories reference a blob. Images in the trash count too.
fn has_more_repos(view: &dyn View, blob: &Digest, repos: usize) -> Result<bool, ViewError> {
    let prefix = key::edges(ChildKind::Blob, blob);
    let mut after: Option<Vec<u8>> = None;
    for _ in 0..=repos {
        let Some((edge, _)) = view.scan(Family::Edges, &prefix, after.as_deref(), 1)?.pop() else { return Ok(false) };
        // After the 8 bytes of the repository, the key continues with a digest, which never begins with this byte.
        let in_repo = edge.len().min(prefix.len() + 8);
        after = Some([&edge[..in_repo], &[u8::MAX][..]].concat());
    }
    Ok(true)
}

/// A walk over all repositories below a prefix, in steps.
pub(super) struct UsageWalk {
    prefix: RepoPrefix,
    lifecycles: Lifecycles,
    /// Whether only the repositories count whose quota is that of the prefix.
    is_for_quota: bool,
    total: MeasuredImages,
    repositories: Vec<RepoUsage>,
    is_truncated: bool,
    current: Option<RepoWalk>,
    /// The next repositories, and the last one that was read.
    pending: VecDeque<(RepoName, RepoRow)>,
    last: Option<RepoName>,
    are_all_read: bool,
}

impl UsageWalk {
    pub(super) fn new(view: &dyn View, prefix: RepoPrefix) -> Result<Self, ViewError> {
        Ok(Self {
            prefix,
            lifecycles: Lifecycles::read(view)?,
            is_for_quota: false,
            total: MeasuredImages::default(),
            repositories: Vec::new(),
            is_truncated: false,
            current: None,
            pending: VecDeque::new(),
            last: None,
            are_all_read: false,
        })
    }

    /// A walk for [`Self::bytes`].
    pub(super) fn for_quota(view: &dyn View, prefix: RepoPrefix) -> Result<Self, ViewError> {
        Ok(Self { is_for_quota: true, ..Self::new(view, prefix)? })
    }

    /// Takes the next step. Returns whether there was one.
    pub(super) fn step(&mut self, view: &dyn View) -> Result<bool, ViewError> {
        let next = match self.current.take() {
            Some(repo) => Some(repo),
            None => self.next_repo(view)?,
        };
        let Some(mut repo) = next else { return Ok(false) };
        if repo.step(view, &mut self.total)? {
            self.current = Some(repo);
        } else if !self.is_for_quota {
            self.end_repo(view, &repo)?;
        }
        Ok(true)
    }

    fn next_repo(&mut self, view: &dyn View) -> Result<Option<RepoWalk>, ViewError> {
        loop {
            while let Some((name, row)) = self.pending.pop_front() {
                let has_quota = || self.lifecycles.of(&name).quota.is_some_and(|(prefix, _)| prefix == self.prefix);
                if row.ever_held && (!self.is_for_quota || has_quota()) {
                    return Ok(Some(RepoWalk::new(name, row.id, !self.is_for_quota)));
                }
            }
            if self.are_all_read {
                return Ok(None);
            }
            let page = deletion::repos_below(view, &self.prefix, self.last.as_ref(), REPOS_PER_PAGE)?;
            self.are_all_read = page.len() < REPOS_PER_PAGE;
            self.last = page.last().map(|(name, _)| name.clone());
            self.pending = page.into();
        }
    }

    fn end_repo(&mut self, view: &dyn View, repo: &RepoWalk) -> Result<(), ViewError> {
        let RepoWalk { name, measured, .. } = repo;
        self.total.images += measured.images;
        self.total.pulled_ms = self.total.pulled_ms.max(measured.pulled_ms);
        // The first entry of the report already has this name.
        if name.as_str() == self.prefix.as_str() {
            return Ok(());
        }
        let usage = measured.usage(view, name.as_str(), self.quota(name.as_str()))?;
        if usage.images > 0 || usage.bytes > 0 || usage.trash_bytes > 0 {
            self.repositories.push(usage);
        }
        if self.repositories.len() >= 2 * MAX_REPOS {
            self.sort();
        }
        Ok(())
    }

    /// Keeps the largest repositories, the largest first.
    fn sort(&mut self) {
        self.repositories
            .sort_by(|one, other| (Reverse(one.bytes), &one.name).cmp(&(Reverse(other.bytes), &other.name)));
        self.is_truncated |= self.repositories.len() > MAX_REPOS;
        self.repositories.truncate(MAX_REPOS);
    }

    /// The own quota of a prefix.
    fn quota(&self, name: &str) -> Option<u64> {
        self.lifecycles.iter().find(|(prefix, _)| prefix.as_str() == name)?.1.quota_bytes
    }

    /// Returns the report after the last step, without [`RepoUsage::quota_used_bytes`].
    pub(super) fn report(mut self, view: &dyn View) -> Result<UsageReport, ViewError> {
        self.sort();
        let name = self.prefix.as_str();
        let mut repositories = vec![self.total.usage(view, name, self.quota(name))?];
        repositories.append(&mut self.repositories);
        Ok(UsageReport { repositories, truncated: self.is_truncated })
    }

    /// Returns the total size of the blobs without the trash, after the last step.
    pub(super) fn bytes(&self, view: &dyn View) -> Result<u64, ViewError> {
        self.total.bytes(view)
    }
}

/// Measures one repository without its trash. `None` if `stop` ends that.
pub(super) fn repository_bytes(
    state: &StateView,
    name: RepoName,
    id: RepoId,
    stop: &CancellationToken,
) -> Result<Option<u64>, ViewError> {
    let (mut walk, mut total) = (RepoWalk::new(name, id, false), MeasuredImages::default());
    while matches!(walk.next, NextPage::Manifests(_)) {
        if stop.is_cancelled() {
            return Ok(None);
        }
        state.read(|view| walk.step(view, &mut total))?;
    }
    state.read(|view| total.bytes(view)).map(Some)
}

/// The next page of a repository: manifests, and then the trash.
enum NextPage {
    Manifests(Option<Digest>),
    Trash(Option<TrashEntry>),
}

/// A walk over one repository.
struct RepoWalk {
    name: RepoName,
    id: RepoId,
    measured: MeasuredImages,
    /// Whether to remember the blobs of this repository too, and not only all below the prefix.
    has_own_blobs: bool,
    /// Visited platforms.
    seen: HashSet<(Digest, ImageClass)>,
    next: NextPage,
}

impl RepoWalk {
    fn new(name: RepoName, id: RepoId, has_own_blobs: bool) -> Self {
        let (measured, seen) = (MeasuredImages::default(), HashSet::new());
        Self { name, id, measured, has_own_blobs, seen, next: NextPage::Manifests(None) }
    }

    /// Reads the next page. Returns whether there are more.
    fn step(&mut self, view: &dyn View, total: &mut MeasuredImages) -> Result<bool, ViewError> {
        match &self.next {
            NextPage::Manifests(after) => {
                let page = manifest_page(view, self.id, after.as_ref(), PAGE)?;
                let last = page.last().filter(|_| page.len() >= PAGE).map(|manifest| manifest.digest);
                self.next = last.map_or(NextPage::Trash(None), |last| NextPage::Manifests(Some(last)));
                for manifest in page {
                    self.add_manifest(view, manifest, total)?;
                }
                Ok(true)
            }
            NextPage::Trash(after) => {
                let page = deletion::trash_of(view, self.id, after.as_ref(), PAGE)?;
                for entry in page.iter().filter(|entry| entry.tag.is_none()) {
                    if let Some((_, row)) = deletion::trashed(view, &entry.manifest)? {
                        self.add_blobs(view, (entry.manifest.digest, row), ImageClass::Trashed, total)?;
                    }
                }
                let has_more = page.len() >= PAGE;
                self.next = NextPage::Trash(page.into_iter().next_back());
                Ok(has_more)
            }
        }
    }

    fn add_manifest(
        &mut self,
        view: &dyn View,
        ListedManifest { digest, row, tag, pulled_ms }: ListedManifest,
        total: &mut MeasuredImages,
    ) -> Result<(), ViewError> {
        let place = ManifestPlace { repo: self.id, digest };
        let is_listed = !query::parents(view, ChildKind::Manifest, &digest, self.id, 1)?.is_empty();
        if is_listed && tag.is_none() {
            // The walk reaches it from the index.
            return Ok(());
        }
        let owner = match &tag {
            Some(tag) => deletion::attached_tag(tag),
            None => deletion::owning_subject(view, &row)?,
        };
        let owner = owner.map(|digest| image_class(view, &ManifestPlace { digest, ..place })).transpose()?.flatten();
        // A platform with a tag is an image of its own while its index is in the trash.
        let is_part =
            is_listed && !deletion::active_parents(view, ChildKind::Manifest, &digest, self.id, 1)?.is_empty();
        if owner.is_none() && !is_part {
            self.measured.images += 1;
            self.measured.pulled_ms = self.measured.pulled_ms.max(pulled_ms);
        }
        let class = owner.unwrap_or(if tag.is_some() { ImageClass::Tagged } else { ImageClass::Untagged });
        self.add_blobs(view, (digest, row), class, total)
    }

    /// Adds the blobs of a manifest and of its platforms.
    fn add_blobs(
        &mut self,
        view: &dyn View,
        image: (Digest, ManifestRow),
        class: ImageClass,
        total: &mut MeasuredImages,
    ) -> Result<(), ViewError> {
        let Self { id: repo, measured, has_own_blobs, seen, .. } = self;
        if seen.len() > MAX_SEEN {
            seen.clear();
        }
        let (mut next, mut platforms) = (Some(image), Vec::new());
        while let Some((digest, row)) = next.take() {
            for_each_group(view, *repo, &digest, row, |children| {
                for child in children {
                    if child.kind == ChildKind::Blob {
                        if *has_own_blobs {
                            measured.add_blob(&child.digest, *repo, class);
                        }
                        total.add_blob(&child.digest, *repo, class);
                    } else if seen.insert((child.digest, class)) {
                        platforms.push(child.digest);
                    }
                }
                true
            })?;
            while next.is_none()
                && let Some(digest) = platforms.pop()
            {
                let platform = deletion::stored_manifest(view, &ManifestPlace { repo: *repo, digest })?;
                next = platform.map(|(_, row)| (digest, row));
            }
        }
        Ok(())
    }
}

/// What an image counts for; `None` if the repository does not have it. Signatures count for the same.
fn image_class(view: &dyn View, place: &ManifestPlace) -> Result<Option<ImageClass>, ViewError> {
    let Some((state, _)) = deletion::stored_manifest(view, place)? else { return Ok(None) };
    Ok(Some(match state {
        ManifestState::Trashed => ImageClass::Trashed,
        ManifestState::Active if !query::tags_of(view, place.repo, &place.digest, 1)?.is_empty() => ImageClass::Tagged,
        // A platform counts for its index, which usually has a tag.
        ManifestState::Active
            if !query::parents(view, ChildKind::Manifest, &place.digest, place.repo, 1)?.is_empty() =>
        {
            ImageClass::Tagged
        }
        ManifestState::Active => ImageClass::Untagged,
    }))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{RepoPrefix, RepoUsage, UsageWalk};
    use crate::lifecycle::usage::fixtures::TestRegistry;
    use portolan_meta::command::{Command, DeletionCommand};
    use portolan_meta::row::LifecycleRow;

    fn usage(registry: &TestRegistry, prefix: &str) -> Vec<RepoUsage> {
        let mut walk = UsageWalk::new(&registry.state, RepoPrefix::parse(prefix).unwrap()).unwrap();
        while walk.step(&registry.state).unwrap() {}
        walk.report(&registry.state).unwrap().repositories
    }

    fn quota_bytes(registry: &TestRegistry, prefix: &str) -> u64 {
        let mut walk = UsageWalk::for_quota(&registry.state, RepoPrefix::parse(prefix).unwrap()).unwrap();
        while walk.step(&registry.state).unwrap() {}
        walk.bytes(&registry.state).unwrap()
    }

    fn filled() -> TestRegistry {
        let mut registry = TestRegistry::new();
        registry.push("team/app", "one", &[("base", 100), ("a", 10)], &["v1", "latest"]);
        registry.push("team/app", "untagged", &[("base", 100), ("b", 20)], &[]);
        registry.push("team/app", "platform", &[("c", 40)], &[]);
        registry.push_index("team/app", "index", &["platform"], &["v2"]);
        registry.push("team/app", "deleted", &[("base", 100), ("d", 80)], &["v3"]);
        registry.delete("team/app", "deleted");
        registry.push("team/base", "base image", &[("base", 100)], &["v1"]);
        registry.push("other", "other", &[("a", 10)], &["v1"]);
        registry
    }

    #[test]
    fn each_blob_counts_once() {
        let registry = filled();
        for (prefix, expected) in [
            // Name, images, bytes, unique, untagged, trash.
            (
                "team",
                &[("team", 4, 170, 160, 20, 80), ("team/app", 3, 170, 60, 20, 80), ("team/base", 1, 100, 0, 0, 0)][..],
            ),
            ("team/app", &[("team/app", 3, 170, 60, 20, 80)][..]),
            ("nothing", &[("nothing", 0, 0, 0, 0, 0)][..]),
        ] {
            let found = usage(&registry, prefix);
            let found: Vec<(&str, u64, u64, u64, u64, u64)> = found
                .iter()
                .map(|usage| {
                    let RepoUsage { name, images, bytes, unique_bytes, untagged_bytes, trash_bytes, .. } = usage;
                    (name.as_str(), *images, *bytes, *unique_bytes, *untagged_bytes, *trash_bytes)
                })
                .collect();
            assert_eq!(found, expected);
        }
        assert_eq!(usage(&registry, "")[0].bytes, 170);
    }

    #[test]
    fn a_platform_with_a_tag_stays_an_image_without_its_index() {
        let mut registry = TestRegistry::new();
        registry.push("team/app", "platform", &[("c", 40)], &["v1-amd64"]);
        registry.push_index("team/app", "index", &["platform"], &["v1"]);
        assert_eq!(usage(&registry, "team/app")[0].images, 1);
        registry.delete("team/app", "index");
        assert_eq!(usage(&registry, "team/app")[0].images, 1);
    }

    #[test]
    fn a_repository_counts_for_its_longest_prefix_with_a_quota() {
        let mut registry = filled();
        for (prefix, quota_bytes) in [("team", 1_000), ("team/app", 500)] {
            let row = LifecycleRow { quota_bytes: Some(quota_bytes), ..LifecycleRow::default() };
            let command =
                DeletionCommand::SetLifecycle { prefix: RepoPrefix::parse(prefix).unwrap(), row, expected: None };
            registry.run(Command::Deletion(Box::new(command)));
        }
        assert_eq!((quota_bytes(&registry, "team"), quota_bytes(&registry, "team/app")), (100, 170));
        let quotas: Vec<Option<u64>> = usage(&registry, "team").iter().map(|usage| usage.quota_bytes).collect();
        assert_eq!(quotas, [Some(1_000), Some(500), None]);
    }
}
