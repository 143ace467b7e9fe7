//! Takes over the quarantines and purges of the hub. They precede all other work.

use super::writer::{FollowWriter, failure_of};
use portolan_meta::deletion::{stored_manifest, unfinished_purges};
use portolan_meta::gate::{self, QuarantineRow};
use portolan_meta::limits::{PARENTS_PER_DELETION, QUARANTINED_DIGESTS};
use portolan_meta::policy::RepoPrefix;
use portolan_meta::query;
use portolan_meta::row::{ChildKind, ManifestPlace};
use portolan_meta::site::{self, FollowChange, ITEMS_PER_CHANGE};
use portolan_meta::upstream::{UPSTREAM_AUTHOR, UpstreamRow, upstreams};
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, RepoName};
use portolan_registry_base::contents::contents;
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::image::ImageRef;
use portolan_registry_base::inventory::InventoryQuarantine;
use portolan_registry_deletion::gc::{PurgeRequest, TrashTarget};
use portolan_units::text::printable;
use std::collections::{BTreeMap, BTreeSet};

impl FollowWriter {
    /// Lifts only quarantines that have come from the hub. One that is refused does not delay the others.
    pub(super) async fn set_quarantines(&self, listed: &[InventoryQuarantine]) -> Result<(), RegistryError> {
        let own = &self.upstream.row;
        let by_subject = |row: QuarantineRow| ((row.prefix.clone(), row.image), row);
        let wanted: BTreeMap<_, _> =
            listed.iter().filter_map(|one| local_quarantine(own, one)).map(by_subject).collect();
        let mut known: BTreeMap<_, _> =
            self.upstream.read(|view| taken_over(view, own))?.into_iter().map(by_subject).collect();
        let mut changes = Vec::new();
        for (subject, row) in wanted {
            if known.remove(&subject).is_none_or(|old| QuarantineRow { at_ms: 0, ..old } != row) {
                changes.push(FollowChange::Quarantine(row));
            }
        }
        changes.extend(known.into_keys().map(|(prefix, image)| FollowChange::Lift { prefix, image }));
        let mut failure = None;
        for change in changes {
            failure = failure.or(failure_of(self.commit(change).await)?);
        }
        failure.map_or(Ok(()), Err)
    }

    /// Purges these manifests, and keeps them from being fetched. Readmits those that the hub no longer lists.
    pub(super) async fn set_purges(&self, repo: &RepoName, purged: &BTreeSet<Digest>) -> Result<(), RegistryError> {
        self.bar(repo, purged.iter().copied()).await?;
        let interrupted = self.upstream.read(|view| self.interrupted_purges(view, repo))?;
        let (mut failure, mut readmitted) = (None, Vec::new());
        for digest in purged {
            failure = failure.or(failure_of(self.purge_with_indexes(repo, *digest).await)?);
        }
        for digest in interrupted {
            failure = failure.or(failure_of(self.purge(repo, digest).await)?);
        }
        for row in self.upstream.read(|view| site::purged_in(view, repo))? {
            readmitted.extend((row.is_from_hub && !purged.contains(&row.digest)).then_some(row.digest));
        }
        for digests in readmitted.chunks(ITEMS_PER_CHANGE) {
            self.commit(FollowChange::Readmit { repo: repo.clone(), digests: digests.to_vec() }).await?;
        }
        failure.map_or(Ok(()), Err)
    }

    /// The purges for the hub that have removed their manifest, but not yet its bytes on this node.
    fn interrupted_purges(&self, view: &dyn View, name: &RepoName) -> Result<Vec<Digest>, ViewError> {
        let Some(repo) = query::repo(view, name)? else { return Ok(Vec::new()) };
        let (node, mut found) = (&self.upstream.node, Vec::new());
        for (image, purge) in unfinished_purges(view, node.state.reader.now_ms())? {
            if image.repo == repo.id
                && purge.nodes.contains(&node.layers.consensus.node())
                && site::purged(view, name, &image.digest)?.is_some_and(|row| row.is_from_hub)
                && stored_manifest(view, &image)?.is_none()
            {
                found.push(image.digest);
            }
        }
        Ok(found)
    }

    async fn bar(&self, repo: &RepoName, digests: impl IntoIterator<Item = Digest>) -> Result<(), RegistryError> {
        let mut new = Vec::new();
        for digest in digests {
            new.extend(self.upstream.read(|view| site::purged(view, repo, &digest))?.is_none().then_some(digest));
        }
        for digests in new.chunks(ITEMS_PER_CHANGE) {
            self.commit(FollowChange::Bar { repo: repo.clone(), digests: digests.to_vec() }).await?;
        }
        Ok(())
    }

    /// The site may have kept an index of a purged platform that the hub has removed long ago.
    async fn purge_with_indexes(&self, repo: &RepoName, manifest: Digest) -> Result<(), RegistryError> {
        let (mut open, mut seen) = (vec![manifest], BTreeSet::new());
        while let Some(digest) = open.pop() {
            let Some(indexes) = self.upstream.read(|view| indexes_of(view, repo, digest))? else { continue };
            if seen.insert(digest) {
                open.extend([digest].into_iter().chain(indexes));
            } else {
                self.purge(repo, digest).await?;
            }
        }
        Ok(())
    }

    async fn purge(&self, repo: &RepoName, digest: Digest) -> Result<(), RegistryError> {
        // The hub may still need a platform for another index. So its purge here must not count as that of an operator.
        let parts = self.upstream.read(|view| contents(view, repo, &digest, usize::MAX))?;
        self.bar(repo, parts.ok().flatten().map_or(vec![digest], |parts| parts.manifests)).await?;
        let target = TrashTarget::Image(ImageRef { repo: repo.clone(), reference: digest.into() });
        let request = PurgeRequest { reason: "the hub has purged it".to_owned(), dry_run: false };
        self.upstream.node.gc.purge(&target, &request, UPSTREAM_AUTHOR).await.map(drop)
    }
}

/// `None` if the manifest is neither active nor in the trash.
fn indexes_of(view: &dyn View, repo: &RepoName, digest: Digest) -> Result<Option<Vec<Digest>>, ViewError> {
    let Some(repo) = query::repo(view, repo)? else { return Ok(None) };
    let stored = stored_manifest(view, &ManifestPlace { repo: repo.id, digest })?;
    stored.map(|_| query::parents(view, ChildKind::Manifest, &digest, repo.id, PARENTS_PER_DELETION)).transpose()
}

fn taken_over(view: &dyn View, own: &UpstreamRow) -> Result<Vec<QuarantineRow>, ViewError> {
    let (all, (mut rows, _)) = (upstreams(view)?, gate::quarantines(view, None, QUARANTINED_DIGESTS)?);
    let owner = |prefix: &RepoPrefix| all.iter().rfind(|row| row.follow.is_some() && row.prefix.contains(prefix));
    rows.retain(|row| row.by == UPSTREAM_AUTHOR && owner(&row.prefix).is_some_and(|owner| owner.id == own.id));
    Ok(rows)
}

fn local_quarantine(own: &UpstreamRow, listed: &InventoryQuarantine) -> Option<QuarantineRow> {
    let prefix = RepoPrefix::parse(&own.local_name(listed.prefix.as_str())?).ok()?;
    let named = listed.repository.as_ref().and_then(|repo| own.local_name(repo.as_str()));
    // The hub names no repository outside the prefix.
    let repo = named.as_deref().into_iter().chain([prefix.as_str(), "hub"]).find_map(|name| name.parse().ok())?;
    Some(QuarantineRow {
        repo,
        prefix,
        image: listed.digest,
        platforms: listed.platforms.clone(),
        reason: format!("{:.512}", printable(&listed.reason)),
        by: UPSTREAM_AUTHOR.to_owned(),
        at_ms: 0,
    })
}
