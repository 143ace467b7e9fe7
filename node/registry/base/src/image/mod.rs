//! The durability of an image in each region, and requests that wait for it.
//!
//! `reference`: image references as users write them. `durability`: computed from one view. `transfers`: the
//! running transfers of all nodes. `report`: the response. `affected`: the images that contain some blobs.

mod affected;
mod durability;
mod reference;
mod report;
mod transfers;

use crate::error::RegistryError;
use crate::layers::LowerLayers;
use crate::state::{LongReads, Staleness, StateReader, StateServices};
pub use affected::{MANIFESTS_ABOVE, STEPS, affected_images};
use durability::{DurabilityGoal, ImageState};
pub use durability::{replicated_in, required_copies};
use portolan_consensus::{AppliedChange, Consensus, StateView};
use portolan_meta::placement::{self, Topology};
use portolan_meta::query;
use portolan_oci::{Digest, Reference};
use portolan_replication::ObservedStates;
pub use reference::ImageRef;
pub use report::{ImageRegion, ImageReport};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;
use transfers::TransferQuery;

/// The report of an image, and whether it may be stale.
#[derive(Clone, Debug)]
pub struct ImageAnswer {
    pub report: ImageReport,
    /// Set if no leader confirmed the report.
    pub stale: Option<Staleness>,
}

/// The reason to examine the whole image again.
enum WakeReason {
    Recheck,
    Deadline,
}

/// Images in the regions of the cluster.
pub struct Images {
    reader: Arc<StateReader>,
    long_reads: Arc<LongReads>,
    consensus: Arc<Consensus>,
    transfers: TransferQuery,
    /// Cancelled when the node leaves or stops. Waiting requests then fail, so that clients ask another node.
    leaving: CancellationToken,
}

impl Images {
    pub fn new(layers: &LowerLayers, state: &StateServices, leaving: &CancellationToken) -> Self {
        let StateServices { reader, long_reads, .. } = state;
        Self {
            reader: Arc::clone(reader),
            long_reads: Arc::clone(long_reads),
            consensus: Arc::clone(&layers.consensus),
            transfers: TransferQuery::new(layers.clone()),
            leaving: leaving.clone(),
        }
    }

    /// The durability of an image in each region, from the state of this node and the running transfers of all nodes.
    ///
    /// # Errors
    /// `RepoUnknown`, `ManifestUnknown`, `NotConfirmed`, `ImageTooLarge`.
    pub async fn status(&self, image: &ImageRef) -> Result<ImageAnswer, RegistryError> {
        let (digest, stale) = match &image.reference {
            Reference::Digest(_) => self.known_digest(image).await?,
            Reference::Tag(_) => {
                self.reader.find(&image.repo, |view| resolve(view, image), |view| unknown(view, image)).await?
            }
        };
        let state = self.state(image, digest, &DurabilityGoal::Policy, self.reader.observed_states()?).await?;
        Ok(ImageAnswer { report: self.report(image, digest, &state).await, stale })
    }

    /// The manifest that a reference names. The leader resolves a tag. For a digest, the mark says whether the leader
    /// confirmed the state of this node.
    async fn resolve_at_leader(&self, image: &ImageRef) -> Result<(Digest, Option<Staleness>), RegistryError> {
        match &image.reference {
            Reference::Digest(_) => self.known_digest(image).await,
            Reference::Tag(_) => {
                let view = self.reader.linearizable().await?;
                let digest = resolve(&view, image)?.ok_or_else(|| unknown(&view, image))?;
                Ok((digest, None))
            }
        }
    }

    /// A digest never goes stale, but the locations of its blobs do, and the manifest may be newer than this node's
    /// state.
    async fn known_digest(&self, image: &ImageRef) -> Result<(Digest, Option<Staleness>), RegistryError> {
        let stale = self.reader.confirm().await?;
        let view = self.reader.local();
        match resolve(&view, image)? {
            Some(digest) => Ok((digest, stale)),
            None if stale.is_some() => Err(RegistryError::NotConfirmed),
            None => Err(unknown(&view, image)),
        }
    }

    async fn state(
        &self,
        image: &ImageRef,
        digest: Digest,
        goal: &DurabilityGoal,
        observed: ObservedStates,
    ) -> Result<ImageState, RegistryError> {
        let (view, repo, goal) = (self.reader.local(), image.repo.clone(), goal.clone());
        let read =
            self.long_reads.run(move || view.read(|view| ImageState::read(view, &repo, &digest, &goal, observed)));
        read.await??.ok_or_else(|| RegistryError::manifest_unknown(&image.repo, Reference::Digest(digest)))
    }

    /// The report of an image, with the running transfers of all nodes.
    async fn report(&self, image: &ImageRef, digest: Digest, state: &ImageState) -> ImageReport {
        ImageReport::new(image, digest, state, &self.transfers.by_region(state).await)
    }

    /// Waits until an image and everything that belongs to it are durable in each of `regions`; if there are none, in
    /// every region that the policy requires. At the deadline it returns a report with `done` set to false. A tag is
    /// resolved once, at the beginning and by the leader. The wait includes manifests that are attached to the image
    /// meanwhile. The response is marked as stale if no leader confirms the final state.
    ///
    /// # Errors
    /// `RepoUnknown`, `ManifestUnknown`, `RegionUnknown`, `NotWanted` (the policy places no copies there, so none would
    /// arrive), `NotConfirmed`, `ImageTooLarge`, `Stopping`.
    pub async fn wait(
        &self,
        image: &ImageRef,
        regions: BTreeSet<String>,
        deadline: Instant,
    ) -> Result<ImageAnswer, RegistryError> {
        let (digest, mut stale) = self.resolve_at_leader(image).await?;
        let goal = if regions.is_empty() { DurabilityGoal::Policy } else { DurabilityGoal::Regions(regions) };
        // Subscribe before the first read of the state, so that no change is missed between the two.
        let mut changes = self.consensus.changes();
        let mut timed_out = false;
        loop {
            // By the committed states of the nodes, because only committed changes wake this loop.
            let state = self.state(image, digest, &goal, ObservedStates::new()).await?;
            if timed_out || state.is_done() {
                return Ok(ImageAnswer { report: self.report(image, digest, &state).await, stale });
            }
            check_placement(image, &state)?;
            let woken = tokio::select! {
                woken = self.wait_for_change(&mut changes, &state, deadline) => woken?,
                () = self.leaving.cancelled() => return Err(RegistryError::Stopping),
            };
            timed_out = matches!(woken, WakeReason::Deadline);
            stale = self.reader.confirm().await?;
        }
    }

    /// Returns when all pending blobs are durable, after a change that may affect other blobs, or at the deadline.
    async fn wait_for_change(
        &self,
        changes: &mut Receiver<AppliedChange>,
        state: &ImageState,
        deadline: Instant,
    ) -> Result<WakeReason, RegistryError> {
        let (mut pending, needs) = (state.pending(), state.needs());
        loop {
            match timeout_at(deadline, changes.recv()).await {
                Ok(Ok(AppliedChange::Blobs(changed))) => {
                    let changed: Vec<Digest> = changed.iter().filter(|blob| pending.contains(*blob)).copied().collect();
                    for digest in self.durable_among(&changed, &needs)? {
                        pending.remove(&digest);
                    }
                    if pending.is_empty() {
                        return Ok(WakeReason::Recheck);
                    }
                }
                // Nodes or policies have changed, the whole state was replaced, or changes were missed.
                Ok(Ok(_) | Err(RecvError::Lagged(_))) => return Ok(WakeReason::Recheck),
                Ok(Err(RecvError::Closed)) => return Err(RegistryError::Stopping),
                Err(_) => return Ok(WakeReason::Deadline),
            }
        }
    }

    /// The blobs that now have enough copies in all regions.
    fn durable_among(&self, digests: &[Digest], needs: &BTreeMap<String, u32>) -> Result<Vec<Digest>, RegistryError> {
        if digests.is_empty() {
            return Ok(Vec::new());
        }
        self.reader.local().read(|view| {
            let topology = Topology::read(view)?;
            let mut durable = Vec::new();
            for digest in digests {
                let regions = placement::durability(view, &topology, digest)?;
                if needs.iter().all(|(region, needed)| regions.get(region).is_some_and(|copies| copies >= needed)) {
                    durable.push(*digest);
                }
            }
            Ok(durable)
        })
    }
}

fn resolve(view: &StateView, image: &ImageRef) -> Result<Option<Digest>, RegistryError> {
    view.read(|view| {
        Ok(match &image.reference {
            Reference::Tag(tag) => query::tag(view, &image.repo, tag)?.map(|row| row.digest),
            Reference::Digest(digest) => match query::repo(view, &image.repo)? {
                Some(repo) => query::manifest_row(view, repo.id, digest)?.map(|_| *digest),
                None => None,
            },
        })
    })
}

/// Distinguishes an unknown repository from an unknown image.
fn unknown(view: &StateView, image: &ImageRef) -> RegistryError {
    match view.read(|view| query::repo(view, &image.repo)) {
        Ok(Some(row)) if row.ever_held => RegistryError::manifest_unknown(&image.repo, image.reference.clone()),
        Ok(_) => RegistryError::RepoUnknown(image.repo.clone()),
        Err(error) => RegistryError::View(error),
    }
}

/// Refuses to wait for regions that lack blobs and get none, because the policy places no copies there.
fn check_placement(image: &ImageRef, state: &ImageState) -> Result<(), RegistryError> {
    let unwanted = state.regions.iter().filter(|region| region.copies == 0 && !region.pending.is_empty());
    let regions: Vec<String> = unwanted.map(|region| region.name.clone()).collect();
    let wanted = state.regions.iter().filter(|region| region.copies > 0).map(|region| region.name.clone()).collect();
    if regions.is_empty() {
        Ok(())
    } else {
        Err(RegistryError::NotWanted { repo: image.repo.clone(), regions, wanted })
    }
}
