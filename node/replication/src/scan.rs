//! Reads the copies of blobs, and decides which blobs have to be read.
//!
//! The missing and the surplus copies of a blob depend only on its own rows and on [`PlacementInputs`]. The state
//! announces every change of these ([`portolan_consensus::AppliedChange`]), and a receiver learns if it has missed any.
//! So it is sufficient to read the blobs that have changed. All blobs have to be read only when any of them may be
//! affected:
//!
//! - at the start, and after a snapshot has replaced the state;
//! - after a change of the inputs. Each read also returns the inputs that it has used, because a change may be undone
//!   before the worker looks at it. Without a leader, the state announces no failure of a node, so the worker regularly
//!   checks which nodes answer;
//! - after missed announcements, and after a failed read;
//! - after more copies were missing than the inventory can remember.
//!
//! So a missed announcement causes a scan at the latest at the next check (`replication.rescan_ms`). Otherwise a check
//! only reads the next page of blobs again, in case that an apply has changed a row without announcing it. That covers
//! all blobs of a small cluster in one pass, and costs no more in a large one.
//!
//! Changes do not restart a running scan: otherwise a cluster with constant changes would never reach its last blobs.
//! If a change may affect every blob, another scan follows.

use crate::inventory::CopyInventory;
use crate::observed::{ObservedStates, SteadyStates, observed_states};
use futures::FutureExt;
use futures::future::BoxFuture;
use portolan_consensus::Consensus;
use portolan_meta::id::{NodeId, StoreId};
use portolan_meta::placement::{PlacementStatus, Topology, placement_status, serving_nodes};
use portolan_meta::policies::Policies;
use portolan_meta::query;
use portolan_meta::row::{NodeRole, NodeState, StoreRow};
use portolan_meta::view::{View, ViewError};
use portolan_oci::Digest;
use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use tracing::error;

/// Blobs with their copies, and the inputs of their placement at that moment.
pub(crate) struct ScannedBlobs {
    inputs: PlacementInputs,
    blobs: Vec<(Digest, Option<PlacementStatus>)>,
}

type ScanPage = BoxFuture<'static, Result<ScannedBlobs, ViewError>>;

enum ScanStage {
    Idle,
    /// Reads the blobs that have a row.
    Rows(ScanPage),
    /// Checks the known blobs without a row, which no page of rows contains.
    Known(ScanPage, Vec<Digest>),
}

/// What the placement of all blobs depends on, apart from their own rows.
#[derive(Debug, PartialEq, Eq)]
struct PlacementInputs {
    /// Whether an operator drains or removes this node, which then drops more copies.
    is_leaving: bool,
    policies: Policies,
    stores: Vec<(StoreId, StoreRow)>,
    /// Id, region, role and state of each node.
    nodes: Vec<(NodeId, String, NodeRole, NodeState)>,
    /// Nodes whose copies can be read. Without a leader, they may differ from the nodes that are committed as up.
    serving: BTreeSet<NodeId>,
}

impl PlacementInputs {
    fn read(view: &dyn View, topology: &Topology, own: NodeId) -> Result<Self, ViewError> {
        let nodes = topology.nodes().map(|node| (node.id, node.region.clone(), node.role, node.state)).collect();
        let (is_leaving, policies) = (topology.is_leaving(own), topology.policies().clone());
        Ok(Self { is_leaving, policies, stores: query::stores(view)?, nodes, serving: serving_nodes(topology) })
    }
}

/// The running scan or check, if there is one.
pub(crate) struct BlobScan {
    consensus: Arc<Consensus>,
    inventory: Arc<CopyInventory>,
    page_blobs: usize,
    stage: ScanStage,
    /// Whether all blobs are being read, and not only one page.
    is_complete: bool,
    /// Last blob of the latest check; `None` if the next one begins with the first blob.
    checked: Option<Digest>,
    /// The inputs when the latest scan began; `None` if they could not be read.
    inputs: Option<PlacementInputs>,
    /// The states of nodes that no leader can commit.
    observed: SteadyStates,
    /// Set if all blobs have to be read.
    rescan: bool,
    /// Blobs that changed since the read of the current page began, which may have older facts about them.
    outdated: HashSet<Digest>,
}

impl BlobScan {
    pub(crate) fn new(consensus: Arc<Consensus>, inventory: Arc<CopyInventory>, page_blobs: usize) -> Self {
        Self {
            consensus,
            inventory,
            page_blobs: page_blobs.max(1),
            stage: ScanStage::Idle,
            is_complete: false,
            checked: None,
            inputs: None,
            observed: SteadyStates::default(),
            rescan: true,
            outdated: HashSet::new(),
        }
    }

    /// Begins to read the next page of blobs, or all blobs if that is necessary. Does nothing while a scan is running.
    pub(crate) fn check(&mut self) {
        if !self.is_idle() {
            return;
        }
        if self.rescan || self.inventory.needs_scan() {
            self.begin();
        } else {
            self.is_complete = false;
            self.read_rows(self.checked);
        }
    }

    /// Ensures that every blob is read after this moment.
    pub(crate) fn begin_again(&mut self) {
        self.rescan = true;
        if self.is_idle() {
            self.begin();
        }
    }

    /// Like [`Self::begin_again`], but only if the placement of blobs depends on what has changed. It does not if a
    /// node has restarted or moved to another address, and a scan costs every node a read of all blobs.
    pub(crate) fn topology_changed(&mut self) {
        if self.inputs.is_none() || self.inputs != self.read_inputs() {
            self.begin_again();
        }
    }

    /// Checks which nodes answer while no leader can commit that. Ensures that every blob is read again if this affects
    /// the copies that can be read.
    pub(crate) fn check_nodes(&mut self) {
        match observed_states(&self.consensus) {
            Ok(observed) => {
                if self.observed.observe(observed) {
                    self.topology_changed();
                }
            }
            Err(error) => error!(%error, "cannot read the nodes from the state"),
        }
    }

    fn is_idle(&self) -> bool {
        matches!(self.stage, ScanStage::Idle)
    }

    fn begin(&mut self) {
        (self.rescan, self.is_complete) = (false, true);
        self.inputs = self.read_inputs();
        if let Some(inputs) = &self.inputs {
            self.inventory.surplus().set_leaving(inputs.is_leaving);
            self.inventory.set_serving(inputs.serving.clone());
        }
        self.inventory.begin_scan();
        self.read_rows(None);
    }

    fn read_inputs(&self) -> Option<PlacementInputs> {
        let (own, observed) = (self.consensus.node(), self.observed.get().clone());
        let inputs = self.consensus.local().read(|view| {
            let topology = Topology::read(view)?.with_observed(observed);
            PlacementInputs::read(view, &topology, own)
        });
        inputs.inspect_err(|error| error!(%error, "cannot read the nodes and the policies")).ok()
    }

    /// Reads blobs that have changed.
    pub(crate) async fn read_changed(&mut self, digests: HashSet<Digest>) {
        if !self.is_idle() {
            self.outdated.extend(&digests);
        }
        // In the order of their keys, each search finds most of its path in the cache of the processor.
        let sorted = move |_: &dyn View| Ok(Vec::from_iter(BTreeSet::from_iter(digests)));
        match read_copies(&self.consensus, self.observed.get(), sorted).await {
            Ok(ScannedBlobs { inputs, blobs }) => {
                if self.inputs.as_ref() != Some(&inputs) {
                    self.begin_again();
                }
                self.inventory.note(blobs);
            }
            Err(error) => {
                error!(%error, "cannot read the copies of changed blobs; the next check reads all blobs");
                self.rescan = true;
            }
        }
    }

    /// Waits for the current page; forever if there is none. The future may be dropped and created again.
    pub(crate) async fn page(&mut self) -> Result<ScannedBlobs, ViewError> {
        match &mut self.stage {
            ScanStage::Idle => std::future::pending().await,
            ScanStage::Rows(page) | ScanStage::Known(page, _) => page.await,
        }
    }

    /// Processes a page and begins the next one. Returns whether it was the last page of the scan or check.
    ///
    /// # Errors
    /// The page could not be read. The next check reads all blobs.
    pub(crate) fn process_page(&mut self, page: Result<ScannedBlobs, ViewError>) -> Result<bool, ViewError> {
        let stage = std::mem::replace(&mut self.stage, ScanStage::Idle);
        let outdated = std::mem::take(&mut self.outdated);
        let ScannedBlobs { inputs, mut blobs } = page.inspect_err(|_| self.rescan = true)?;
        self.rescan |= self.inputs.as_ref() != Some(&inputs);
        let last = blobs.last().map(|(digest, _)| *digest).filter(|_| blobs.len() == self.page_blobs);
        blobs.retain(|(digest, _)| !outdated.contains(digest));
        self.inventory.note(blobs);
        let mut known = match stage {
            ScanStage::Known(_, remaining) => remaining,
            ScanStage::Rows(_) | ScanStage::Idle => {
                if self.is_complete && last.is_some() {
                    self.read_rows(last);
                    return Ok(false);
                }
                self.checked = last;
                if last.is_some() {
                    return Ok(true);
                }
                self.inventory.digests()
            }
        };
        if known.is_empty() {
            return Ok(true);
        }
        let page = known.split_off(known.len().saturating_sub(self.page_blobs));
        self.stage = ScanStage::Known(read_copies(&self.consensus, self.observed.get(), move |_| Ok(page)), known);
        Ok(false)
    }

    /// Ends a scan or check after its last page. Begins a scan if necessary.
    pub(crate) fn end(&mut self) {
        self.inventory.end_scan();
        if self.rescan {
            self.begin();
        }
    }

    fn read_rows(&mut self, after: Option<Digest>) {
        let limit = self.page_blobs;
        self.stage = ScanStage::Rows(read_copies(&self.consensus, self.observed.get(), move |view| {
            let page = query::blobs_after(view, after.as_ref(), limit)?;
            Ok(page.into_iter().map(|(digest, _)| digest).collect())
        }));
    }
}

/// Reads the copies of some blobs on a blocking thread.
fn read_copies(
    consensus: &Consensus,
    observed: &ObservedStates,
    pick: impl FnOnce(&dyn View) -> Result<Vec<Digest>, ViewError> + Send + 'static,
) -> ScanPage {
    let (state, own, observed) = (consensus.local(), consensus.node(), observed.clone());
    let read = tokio::task::spawn_blocking(move || {
        state.read(|view| {
            let topology = Topology::read(view)?.with_observed(observed);
            let inputs = PlacementInputs::read(view, &topology, own)?;
            let status = |digest: Digest| Ok((digest, placement_status(view, &topology, &digest)?));
            let blobs = pick(view)?.into_iter().map(status).collect::<Result<Vec<_>, ViewError>>()?;
            Ok(ScannedBlobs { inputs, blobs })
        })
    });
    let joined = async {
        match read.await {
            Ok(scanned) => scanned,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            Err(error) => Err(ViewError::Read { family: "blobs", source: Box::new(error) }),
        }
    };
    joined.boxed()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::{NodeId, NodeRole, NodeState, PlacementInputs, Topology};
    use crate::rows::Rows;
    use portolan_meta::command::Command;
    use portolan_meta::policy::{PolicyRow, RepoPrefix};

    #[test]
    fn the_restart_of_a_node_does_not_affect_placement() {
        let mut rows = Rows::of(&["a", "b", "c"]);
        let read = |rows: &Rows| {
            let topology = Topology::read(&rows.state).unwrap();
            PlacementInputs::read(&rows.state, &topology, NodeId(1)).unwrap()
        };
        let before = read(&rows);
        rows.restart(3, "c");
        assert_eq!(read(&rows), before);
        rows.mark(2, NodeState::Down);
        let down = read(&rows);
        assert_ne!(down, before);
        rows.set_role(2, "b", NodeRole::Edge);
        let edge = read(&rows);
        assert_ne!(edge.nodes, down.nodes);
        let policy = PolicyRow { copies: Some(1), ..PolicyRow::default() };
        rows.apply(1, Command::SetPolicy { prefix: RepoPrefix::default(), policy });
        assert_ne!(read(&rows), edge);
    }
}
