//! Lists of tags, repositories and referrers, in pages and in lexical order; and the history of a tag.

mod history;

use crate::push::annotation_bytes;
pub use history::{TagHistory, TagHistoryAnswer, TagMove};
use portolan_consensus::StateView;
use portolan_meta::access;
use portolan_meta::limits::MANIFEST_FACT_BYTES;
use portolan_meta::query;
use portolan_meta::row::ReferrerRow;
use portolan_meta::view::View;
use portolan_oci::manifest;
use portolan_oci::{Digest, RepoName, Tag};
use portolan_registry_access::access::Readable;
use portolan_registry_base::config::LimitSettings;
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::state::{FreshView, Staleness, StateReader, StateServices};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A page of a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listing<T> {
    /// Entries of the page, in lexical order.
    pub entries: Vec<T>,
    /// Whether the list continues after this page.
    pub more: bool,
    /// Set if no leader confirmed the list.
    pub stale: Option<Staleness>,
}

/// A manifest whose subject is another manifest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Referrer {
    /// Digest of the manifest.
    pub digest: Digest,
    /// Media type of the manifest.
    pub media_type: String,
    /// Size of the manifest in bytes.
    pub size: u64,
    /// Artifact type of the manifest.
    pub artifact_type: Option<String>,
    /// Annotations of the manifest.
    pub annotations: BTreeMap<String, String>,
}

/// Lists of the content of repositories.
#[derive(Clone)]
pub struct Lists {
    reader: Arc<StateReader>,
    limits: LimitSettings,
}

impl Lists {
    pub fn new(state: &StateServices, limits: LimitSettings) -> Self {
        Self { reader: Arc::clone(&state.reader), limits }
    }

    /// Tags of a repository after `last`: at most `n`, and at most `limits.page_entries`, which is the default.
    ///
    /// # Errors
    /// `RepoUnknown`, `NotConfirmed`.
    pub async fn tags(
        &self,
        repo: &RepoName,
        n: Option<usize>,
        last: Option<&Tag>,
    ) -> Result<Listing<Tag>, RegistryError> {
        let limit = self.page(n);
        let lookup = |view: &StateView| Ok(view.read(|view| query::tags(view, repo, last, limit + 1))?);
        let (entries, stale) = self.reader.find(repo, lookup, |_| RegistryError::RepoUnknown(repo.clone())).await?;
        Ok(cut(entries, limit, stale))
    }

    /// Repositories after `last` that the client may read: at most `n`, and at most `limits.page_entries`, which is the
    /// default.
    ///
    /// # Errors
    /// `NotConfirmed`.
    pub async fn catalog(
        &self,
        n: Option<usize>,
        last: Option<&RepoName>,
        readable: &Readable,
    ) -> Result<Listing<RepoName>, RegistryError> {
        let confirmed: FreshView = self.reader.confirmed(None).await?;
        let limit = self.page(n);
        let entries = confirmed.view.read(|view| match readable {
            Readable::All => query::catalog(view, last, limit + 1),
            Readable::Below(prefixes) => access::catalog(view, prefixes, last, limit + 1),
        })?;
        Ok(cut(entries, limit, confirmed.stale))
    }

    /// Manifests with the subject `subject`, in the order of their digests: at most `n`, and at most
    /// `limits.referrers_entries`, which is the default. The page also ends before it exceeds `limits.referrers_bytes`,
    /// but has at least one entry. An unknown subject has an empty list. A manifest that a client also lists under the
    /// fallback tag is included only if it names the subject itself.
    ///
    /// # Errors
    /// `NotConfirmed`.
    pub async fn referrers(
        &self,
        repo: &RepoName,
        subject: &Digest,
        artifact_type: Option<&str>,
        n: Option<usize>,
        after: Option<&Digest>,
    ) -> Result<Listing<Referrer>, RegistryError> {
        let confirmed: FreshView = self.reader.confirmed(Some(repo)).await?;
        let max = self.limits.referrers_entries.max(1);
        let limit = n.map_or(max, |n| n.min(max));
        confirmed.view.read(|view| {
            let found = query::referrers(view, repo, subject, artifact_type, after, limit + 1)?;
            let mut listing = cut(found, limit, confirmed.stale);
            let (mut entries, mut remaining) = (Vec::new(), self.limits.referrers_bytes);
            for (digest, row) in listing.entries {
                let (referrer, cost) = referrer(view, repo, digest, row)?;
                if cost > remaining && !entries.is_empty() {
                    listing.more = true;
                    break;
                }
                remaining = remaining.saturating_sub(cost);
                entries.push(referrer);
            }
            Ok(Listing { entries, more: listing.more, stale: listing.stale })
        })
    }

    /// The stored history of a tag, as fresh as the policy of the repository requires for reads of tags.
    ///
    /// # Errors
    /// `RepoUnknown`, `TagNeverExisted`, `NotConfirmed`.
    pub async fn tag_history(&self, repo: &RepoName, tag: &Tag) -> Result<TagHistoryAnswer, RegistryError> {
        history::read(&self.reader, repo, tag).await
    }

    fn page(&self, n: Option<usize>) -> usize {
        let max = self.limits.page_entries.max(1);
        n.map_or(max, |n| n.min(max))
    }
}

/// An entry of a list of referrers, and the bytes of annotations or manifest that it costs.
fn referrer(
    view: &dyn View,
    repo: &RepoName,
    digest: Digest,
    row: ReferrerRow,
) -> Result<(Referrer, u64), RegistryError> {
    let ReferrerRow { media_type, size, artifact_type, annotations } = row;
    let mut referrer = Referrer { digest, media_type, size, artifact_type, annotations };
    // Annotations that are too long for the row are only in the manifest, which is then longer than this limit.
    if !referrer.annotations.is_empty() || size <= MANIFEST_FACT_BYTES as u64 {
        let cost = annotation_bytes(&referrer.annotations) as u64;
        return Ok((referrer, cost));
    }
    if let Some(stored) = query::manifest(view, repo, &digest)?
        && let Ok(parsed) = manifest::parse(Some(&stored.row.media_type), &stored.bytes)
    {
        referrer.annotations = parsed.annotations;
    }
    Ok((referrer, size))
}

/// Cuts a page from a list that has one more entry than the limit if the list continues. An empty page has no next one.
fn cut<T>(mut entries: Vec<T>, limit: usize, stale: Option<Staleness>) -> Listing<T> {
    let more = limit > 0 && entries.len() > limit;
    entries.truncate(limit);
    Listing { entries, more, stale }
}

#[cfg(test)]
mod tests {
    use super::cut;

    #[test]
    fn a_page_reports_whether_the_list_continues() {
        for (count, limit, entries, more) in
            [(0, 0, 0, false), (1, 0, 0, false), (2, 3, 2, false), (3, 3, 3, false), (4, 3, 3, true)]
        {
            let listing = cut(vec![(); count], limit, None);
            assert_eq!((listing.entries.len(), listing.more), (entries, more), "{count} entries, limit {limit}");
        }
    }
}
