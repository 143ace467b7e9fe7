//! Before an upload is acknowledged, the node waits for copies in other regions if pushes to the repository require
//! them.
//!
//! A push is acknowledged once its blobs are in as many regions as the ack policy requires, so one of its requests has
//! to wait. The uploads of layers are the best ones: Docker retries a layer but never a manifest, layers are uploaded
//! in parallel, and a layer succeeds even if its copies are late. The copies then usually exist before the client puts
//! the manifest, the only request that fails without them.
//!
//! The answers of the mirrors end the wait too. Their locations are committed while the client sends its next request.
//!
//! Within a region, an upload does not wait for its own copy. But many layers that are each too small for a mirror
//! could outrun a slow link together, so it waits for those of earlier ones.

use super::mirrors::UploadMirrors;
use lru::LruCache;
use parking_lot::Mutex;
use portolan_meta::placement::{AckCapacity, Topology, ack_across_regions};
use portolan_meta::query;
use portolan_meta::view::ViewError;
use portolan_oci::{Digest, RepoName};
use portolan_registry_base::config::{RegistryConfig, ms};
use portolan_registry_base::layers::LowerLayers;
use portolan_replication::{DurabilityError, MIRRORED_BYTES};
use portolan_sabotage::Sabotage;
use std::collections::VecDeque;
use std::num::NonZeroUsize;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// Number of bytes by which the uploads to a repository may be ahead of their copies.
const BACKLOG_BYTES: u64 = 2 * MIRRORED_BYTES;
/// Length in bytes up to which a blob does not count for that.
const NEGLIGIBLE_BYTES: u64 = 1 << 20;
/// Number of repositories whose latest uploads are remembered.
const TRACKED_REPOS: NonZeroUsize = NonZeroUsize::new(256).expect("not zero");

/// Whether a committed upload has waited for its copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyWait {
    /// [`Uploads::wait_for_copies`](super::Uploads::wait_for_copies) waits for them.
    Pending,
    /// The owner of the upload has waited, because only it gets the answers of the mirrors.
    Over,
}

struct RecentUpload {
    digest: Digest,
    size: u64,
}

pub(crate) struct CopyWaits {
    layers: LowerLayers,
    ack_timeout: Duration,
    /// One permit for each upload that may wait.
    slots: Semaphore,
    recent: Mutex<LruCache<RepoName, VecDeque<RecentUpload>>>,
}

impl CopyWaits {
    pub(crate) fn new(config: &RegistryConfig, layers: LowerLayers) -> Self {
        let slots = Semaphore::new(config.limits.uploads.div_ceil(4).min(Semaphore::MAX_PERMITS));
        Self {
            layers,
            ack_timeout: ms(config.uploads.ack_timeout_ms),
            slots,
            recent: Mutex::new(LruCache::new(TRACKED_REPOS)),
        }
    }

    /// See [`Uploads::wait_for_copies`](super::Uploads::wait_for_copies).
    pub(crate) async fn wait(&self, repo: &RepoName, digest: &Digest) {
        // Sabotaged: otherwise the copies would exist before the manifest is pushed, and hide that its push does not
        // wait.
        if portolan_sabotage::is(Sabotage::AckBeforeCopies) {
            return;
        }
        let Ok(_permit) = self.slots.try_acquire() else { return };
        let deadline = Instant::now() + self.ack_timeout;
        let result = match self.awaited(repo, *digest) {
            Ok(blobs) if blobs.is_empty() => Ok(()),
            Ok(blobs) => self.layers.replication.wait_durable(repo, &blobs, deadline).await,
            Err(error) => Err(DurabilityError::View(error)),
        };
        // The blob is committed in any case. The push of the manifest continues to wait, or reports the error.
        if let Err(error) = result {
            tracing::info!(%repo, %digest, %error, "acknowledging an upload although copies are missing");
        }
    }

    /// Waits at the owner of an upload until its mirrors have stored the blob, or fetched copies replace them.
    pub(crate) async fn wait_with(&self, repo: &RepoName, digest: &Digest, mirrors: &UploadMirrors) -> CopyWait {
        if !mirrors.completes_ack {
            return CopyWait::Pending;
        }
        tokio::select! {
            biased;
            () = mirrors.wait_stored() => {}
            () = self.wait(repo, digest) => {}
        }
        CopyWait::Over
    }

    /// The blobs for whose copies an upload waits; none if too few nodes can store them now.
    fn awaited(&self, repo: &RepoName, digest: Digest) -> Result<Vec<Digest>, ViewError> {
        self.layers.consensus.local().read(|view| {
            let topology = Topology::read(view)?;
            let policy = topology.policies().of(repo);

            let mut awaited = Vec::new();
            if ack_across_regions(&topology, &policy).is_some() {
                awaited.push(digest);
            } else if let Some(row) = query::blob(view, &digest)? {
                for earlier in self.displace(repo, RecentUpload { digest, size: row.size }) {
                    // A blob that was deleted since gets no copies.
                    awaited.extend(query::repos_showing(view, &earlier, 1)?.first().map(|_| earlier));
                }
            }

            let is_possible = awaited.is_empty() || AckCapacity::of(&topology, &policy).is_sufficient();
            Ok(if is_possible { awaited } else { Vec::new() })
        })
    }

    /// Remembers an upload, and returns the earlier ones that no longer fit into the backlog.
    fn displace(&self, repo: &RepoName, upload: RecentUpload) -> Vec<Digest> {
        let mut displaced = Vec::new();
        if upload.size > NEGLIGIBLE_BYTES && upload.size <= MIRRORED_BYTES {
            let mut repos = self.recent.lock();
            let recent = repos.get_or_insert_mut_ref(repo, VecDeque::new);
            recent.push_back(upload);
            while recent.iter().map(|upload| upload.size).sum::<u64>() > BACKLOG_BYTES {
                displaced.extend(recent.pop_front().map(|upload| upload.digest));
            }
        }
        displaced
    }
}
