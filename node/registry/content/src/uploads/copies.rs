//! Before an upload is acknowledged, the node waits for copies in other regions if pushes to the repository require
//! them.
//!
//! A push is acknowledged once its blobs are in as many regions as the ack policy requires, so one of its requests has
//! to wait. The uploads of layers are the best ones: Docker retries a layer but never a manifest, layers are uploaded
//! in parallel, and a layer succeeds even if its copies are late. The copies then usually exist before the client puts
//! the manifest, the only request that fails without them.

use portolan_meta::placement::{AckCapacity, Topology};
use portolan_meta::policies;
use portolan_meta::view::ViewError;
use portolan_oci::{Digest, RepoName};
use portolan_registry_base::config::{RegistryConfig, ms};
use portolan_registry_base::layers::LowerLayers;
use portolan_replication::DurabilityError;
use portolan_sabotage::Sabotage;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;

pub(crate) struct CopyWaits {
    layers: LowerLayers,
    ack_timeout: Duration,
    /// One permit for each upload that may wait.
    slots: Semaphore,
}

impl CopyWaits {
    pub(crate) fn new(config: &RegistryConfig, layers: LowerLayers) -> Self {
        let slots = Semaphore::new(config.limits.uploads.div_ceil(4).min(Semaphore::MAX_PERMITS));
        Self { layers, ack_timeout: ms(config.uploads.ack_timeout_ms), slots }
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
        let result = match self.needs_other_regions(repo) {
            Ok(true) => self.layers.replication.wait_durable(repo, &[*digest], deadline).await,
            Ok(false) => Ok(()),
            Err(error) => Err(DurabilityError::View(error)),
        };
        // The blob is committed in any case. The push of the manifest continues to wait, or reports the error.
        if let Err(error) = result {
            tracing::info!(%repo, %digest, %error, "acknowledging an upload before other regions have a copy");
        }
    }

    /// Whether pushes require copies in several regions, and enough regions can store them now.
    fn needs_other_regions(&self, repo: &RepoName) -> Result<bool, ViewError> {
        self.layers.consensus.local().read(|view| {
            let policy = policies::effective(view, repo)?;
            // By default one region suffices, so most uploads need not read all nodes and stores.
            Ok(policy.ack.is_some_and(|ack| ack.regions > 1)
                && AckCapacity::of(&Topology::read(view)?, &policy).is_sufficient())
        })
    }
}
