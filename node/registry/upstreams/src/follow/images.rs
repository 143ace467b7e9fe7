//! A tag that the site has to get, and the download of its image.

use crate::questions::ForeignBlob;
use crate::resolver::MAX_MANIFESTS;
use crate::upstream::{Upstream, if_present};
use futures::{StreamExt, TryStreamExt, stream};
use portolan_meta::gate::{self, QuarantineRow};
use portolan_meta::row::ChildKind;
use portolan_meta::upstream::UPSTREAM_AUTHOR;
use portolan_oci::{Digest, RepoName, Tag};
use portolan_registry_base::config::ms;
use portolan_registry_base::error::{GateError, RegistryError, UpstreamError};
use portolan_registry_base::inventory::InventoryTag;
use portolan_sabotage::Sabotage;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::time::Instant;

const CONCURRENT_BLOBS: usize = 3;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct WantedTag {
    /// The name at the site.
    pub(super) repo: RepoName,
    pub(super) listed: InventoryTag,
    /// Its tags `sha256-…` that differ at the site.
    pub(super) attached_tags: BTreeMap<Tag, Digest>,
    /// Whether the site has the tag with another image.
    pub(super) replaces: bool,
}

/// What the site has and lacks of an image, as far as its stored manifests show.
#[derive(Default)]
pub(super) struct ImageSurvey {
    missing_manifests: Vec<Digest>,
    /// Entries of an index with an unknown media type, with their sizes.
    missing_entries: BTreeMap<Digest, u64>,
    missing_blobs: BTreeMap<Digest, u64>,
    stored_blobs: BTreeMap<Digest, u64>,
    /// Of the image or a platform. A quarantined signature is only left out.
    pub(super) quarantine: Option<QuarantineRow>,
}

impl ImageSurvey {
    pub(super) fn is_complete(&self) -> bool {
        self.missing_manifests.is_empty() && self.missing_entries.is_empty() && self.missing_blobs.is_empty()
    }

    /// Whether the hub has quarantined it, and so refuses to send it.
    pub(super) fn is_withheld(&self) -> bool {
        self.quarantine.as_ref().is_some_and(|row| row.by == UPSTREAM_AUTHOR)
    }
}

impl WantedTag {
    pub(super) fn name(&self) -> String {
        format!("{}:{}", self.repo, self.listed.tag)
    }

    pub(super) fn survey(&self, upstream: &Upstream) -> Result<ImageSurvey, RegistryError> {
        let (repo, mut found, mut seen) = (&self.repo, ImageSurvey::default(), BTreeSet::new());
        let mut open: Vec<Digest> = self.listed.attached.iter().copied().chain([self.listed.digest]).collect();
        while let Some(digest) = open.pop() {
            if !seen.insert(digest) {
                continue;
            }
            if seen.len() > MAX_MANIFESTS {
                return Err(RegistryError::TooMany { what: "manifests in one image".to_owned(), limit: MAX_MANIFESTS });
            }
            match upstream.read(|view| gate::quarantine(view, repo, &digest))? {
                Some(_) if self.listed.attached.contains(&digest) => continue,
                quarantine => found.quarantine = found.quarantine.or(quarantine),
            }
            let Some(parsed) = upstream.stored_manifest(repo, &digest)? else {
                found.missing_manifests.push(digest);
                continue;
            };
            open.extend(parsed.manifests.iter().map(|entry| entry.digest));
            for entry in parsed.either {
                if upstream.has(repo, ChildKind::Manifest, &entry.digest)? {
                    open.push(entry.digest);
                } else if !upstream.has(repo, ChildKind::Blob, &entry.digest)? {
                    found.missing_entries.insert(entry.digest, entry.size);
                }
            }
            // Sabotaged: the manifests alone make an image complete.
            for entry in parsed.blobs.iter().filter(|_| !portolan_sabotage::is(Sabotage::MoveBeforeComplete)) {
                let is_stored = upstream.has(repo, ChildKind::Blob, &entry.digest)?;
                if is_stored { &mut found.stored_blobs } else { &mut found.missing_blobs }
                    .insert(entry.digest, entry.size);
            }
        }
        Ok(found)
    }

    /// The bytes that are neither stored nor received by this node.
    pub(super) fn pending_bytes(&self, upstream: &Upstream) -> u64 {
        let (survey, arriving) =
            (self.survey(upstream).unwrap_or_default(), upstream.node.layers.replication.arriving());
        let received = survey.missing_blobs.keys().map(|blob| arriving.received(blob));
        received.chain(survey.stored_blobs.into_values()).fold(self.listed.bytes, u64::saturating_sub)
    }

    /// Stores all manifests, because they show a quarantined platform. Returns false if the hub withholds the image.
    pub(super) async fn fetch_manifests(&self, upstream: &Arc<Upstream>) -> Result<bool, RegistryError> {
        loop {
            let survey = self.survey(upstream)?;
            match &survey.quarantine {
                Some(_) if survey.is_withheld() => return Ok(false),
                Some(row) => return Err(GateError::from(row.refusal(&self.repo, row.image)).into()),
                None if survey.missing_manifests.is_empty() && survey.missing_entries.is_empty() => return Ok(true),
                None => {}
            }
            for digest in survey.missing_manifests {
                if upstream.is_deleted(&self.repo, &digest)? {
                    return Err(UpstreamError::Denied(format!("{digest} was purged at this site")).into());
                }
                upstream.store_manifest(&self.repo, digest).await?;
            }
            for (digest, size) in survey.missing_entries {
                if if_present(upstream.store_manifest(&self.repo, digest).await)?.is_none() {
                    upstream.await_blob(ForeignBlob { repo: self.repo.clone(), digest, size }, true).await?;
                }
            }
        }
    }

    /// Stores the blobs as durably as a push would.
    pub(super) async fn fetch_blobs(&self, upstream: &Arc<Upstream>) -> Result<(), RegistryError> {
        let (ImageSurvey { missing_blobs, stored_blobs, .. }, node) = (self.survey(upstream)?, &upstream.node);
        let all: Vec<Digest> = stored_blobs.keys().chain(missing_blobs.keys()).copied().collect();
        let fetch = |(digest, size)| upstream.await_blob(ForeignBlob { repo: self.repo.clone(), digest, size }, true);
        let fetches: Vec<_> = missing_blobs.into_iter().map(fetch).collect();
        stream::iter(fetches).buffer_unordered(CONCURRENT_BLOBS).try_collect::<Vec<_>>().await?;
        let deadline = Instant::now() + ms(node.config.uploads.ack_timeout_ms);
        node.layers.replication.wait_durable(&self.repo, &all, deadline).await.map_err(UpstreamError::failed)?;
        Ok(())
    }
}
