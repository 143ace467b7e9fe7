//! Reads the copies of blobs, and decides which blobs have to be read.
//!
//! The missing and the surplus copies of a blob depend only on its own rows and on [`PlacementInputs`]. The state
//! announces every change of these ([`portolan_consensus::AppliedChange`]), and a receiver learns if it has missed any.
//! So it is sufficient to read the blobs that have changed. All blobs have to be read only when any of them may be
//! affected:
//!
//! - at the start, and after a snapshot has replaced the state;
//! - after a change of the full nodes, of the gateways of a bucket, or of the policy for all repositories;
//! - after missed announcements, and after a failed read;
//! - after more copies were missing than the inventory can remember.
//!
//! When a node fails or returns, the scan reads only its blobs, and for a full node those of the inventory. Without a
//! leader, the state announces no failure of a node, so the worker regularly checks which nodes answer.
//!
//! After a change of another policy, the scan reads only the blobs below its prefix. Each read also returns the inputs
//! that it has used, because a change may be undone before the worker looks at it.
//!
//! A missed announcement causes a scan at the latest at the next check (`replication.rescan_ms`). Otherwise a check
//! only reads the next page of blobs again, in case that an apply has changed a row without announcing it. That covers
//! all blobs of a small cluster in one pass, and costs no more in a large one.
//!
//! Changes do not restart a running scan: otherwise a cluster with constant changes would never reach its last blobs.
//! If the inputs change meanwhile, another scan follows.

use crate::planning::inventory::CopyInventory;
use crate::planning::node_blobs::NodeBlobSearch;
use crate::planning::observed::{ObservedStates, SteadyStates, observed_states};
use crate::planning::scan_scope::{PlacementInputs, ScanScope};
use futures::FutureExt;
use futures::future::BoxFuture;
use portolan_consensus::Consensus;
use portolan_meta::placement::{PlacementStatus, RepoBlobSearch, Topology, placement_status};
use portolan_meta::query;
use portolan_meta::view::{View, ViewError};
use portolan_oci::Digest;
use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use tracing::error;

/// Blobs with their copies, and the inputs of their placement at that moment.
pub(crate) struct ScannedBlobs {
    inputs: PlacementInputs,
    blobs: Vec<(Digest, Option<PlacementStatus>)>,
    /// The rest of the search that has found the blobs.
    search: Option<BlobSearch>,
}

enum BlobSearch {
    Repos(RepoBlobSearch),
    Nodes(NodeBlobSearch),
}

type ScanPage = BoxFuture<'static, Result<ScannedBlobs, ViewError>>;

enum ScanStage {
    Idle,
    /// Reads the blobs that have a row.
    Rows(ScanPage),
    /// Reads the blobs of some repositories or nodes, and then the known ones in the list.
    Search(ScanPage, Vec<Digest>),
    /// Checks the known blobs without a row, which no page of rows contains.
    Known(ScanPage, Vec<Digest>),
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
    /// The blobs that the next scan has to read.
    due: ScanScope,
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
            due: ScanScope::All,
            outdated: HashSet::new(),
        }
    }

    /// Begins to read the next page of blobs, or a scan if that is necessary. Does nothing while a scan is running.
    pub(crate) fn check(&mut self) {
        if !self.is_idle() {
            return;
        }
        if self.due != ScanScope::NOTHING || self.inventory.needs_scan() {
            self.begin();
        } else {
            self.is_complete = false;
            self.read_rows(self.checked);
        }
    }

    /// Ensures that every blob is read after this moment.
    pub(crate) fn begin_again(&mut self) {
        self.due = ScanScope::All;
        if self.is_idle() {
            self.begin();
        }
    }

    /// Like [`Self::begin_again`], but only for the blobs whose placement depends on what has changed. There are none
    /// if a node has restarted or moved to another address.
    pub(crate) fn topology_changed(&mut self) {
        self.follow(self.read_inputs().as_ref());
    }

    /// Ensures that the blobs are read again whose placement differs with these inputs.
    fn follow(&mut self, inputs: Option<&PlacementInputs>) {
        if self.due.add_difference(self.inputs.as_ref(), inputs) && self.is_idle() {
            self.begin();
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
        let inputs = self.read_inputs();
        let mut scope = std::mem::replace(&mut self.due, ScanScope::NOTHING);
        scope.add_difference(self.inputs.as_ref(), inputs.as_ref());
        self.inputs = inputs;
        let mut is_target_affected = false;
        self.inventory.begin_partial_scan();
        if let Some(inputs) = &self.inputs {
            self.inventory.surplus().set_leaving(inputs.cluster.is_leaving);
            self.inventory.set_serving(inputs.serving());
            is_target_affected = matches!(&scope, ScanScope::On(nodes) if inputs.has_full_node(nodes));
        }
        if self.inventory.needs_scan() || is_target_affected && !self.inventory.knows_all_targets() {
            scope = ScanScope::All;
        }
        match scope {
            ScanScope::Below(prefixes) => {
                self.search(move |view| Ok(BlobSearch::Repos(RepoBlobSearch::below(view, &prefixes)?)), Vec::new());
            }
            ScanScope::On(nodes) => {
                let known = if is_target_affected { self.inventory.digests() } else { Vec::new() };
                self.search(|_| Ok(BlobSearch::Nodes(NodeBlobSearch::new(nodes))), known);
            }
            ScanScope::All => {
                self.is_complete = true;
                self.inventory.begin_scan();
                self.read_rows(None);
            }
        }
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
        let sorted = move |_: &dyn View| Ok((Vec::from_iter(BTreeSet::from_iter(digests)), None));
        match read_copies(&self.consensus, self.observed.get(), sorted).await {
            Ok(ScannedBlobs { inputs, blobs, .. }) => {
                self.follow(Some(&inputs));
                self.inventory.note(blobs);
            }
            Err(error) => {
                error!(%error, "cannot read the copies of changed blobs; the next check reads all blobs");
                self.due = ScanScope::All;
            }
        }
    }

    /// Waits for the current page; forever if there is none. The future may be dropped and created again.
    pub(crate) async fn page(&mut self) -> Result<ScannedBlobs, ViewError> {
        match &mut self.stage {
            ScanStage::Idle => std::future::pending().await,
            ScanStage::Rows(page) | ScanStage::Search(page, _) | ScanStage::Known(page, _) => page.await,
        }
    }

    /// Processes a page and begins the next one. Returns whether it was the last page of the scan or check.
    ///
    /// # Errors
    /// The page could not be read. The next check reads all blobs.
    pub(crate) fn process_page(&mut self, page: Result<ScannedBlobs, ViewError>) -> Result<bool, ViewError> {
        let stage = std::mem::replace(&mut self.stage, ScanStage::Idle);
        let outdated = std::mem::take(&mut self.outdated);
        let ScannedBlobs { inputs, mut blobs, search } = page.inspect_err(|_| self.due = ScanScope::All)?;
        self.due.add_difference(self.inputs.as_ref(), Some(&inputs));
        let last = blobs.last().map(|(digest, _)| *digest).filter(|_| blobs.len() == self.page_blobs);
        blobs.retain(|(digest, _)| !outdated.contains(digest));
        self.inventory.note(blobs);
        let mut known = match stage {
            ScanStage::Known(_, remaining) => remaining,
            ScanStage::Search(_, known) => {
                if let Some(search) = search {
                    self.search(|_| Ok(search), known);
                    return Ok(false);
                }
                known
            }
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
        let page = read_copies(&self.consensus, self.observed.get(), move |_| Ok((page, None)));
        self.stage = ScanStage::Known(page, known);
        Ok(false)
    }

    /// Ends a scan or check after its last page. Begins a scan if necessary.
    pub(crate) fn end(&mut self) {
        self.inventory.end_scan();
        if self.due != ScanScope::NOTHING {
            self.begin();
        }
    }

    fn read_rows(&mut self, after: Option<Digest>) {
        let limit = self.page_blobs;
        self.stage = ScanStage::Rows(read_copies(&self.consensus, self.observed.get(), move |view| {
            let page = query::blobs_after(view, after.as_ref(), limit)?;
            Ok((page.into_iter().map(|(digest, _)| digest).collect(), None))
        }));
    }

    /// Reads the next page of a search. The `known` blobs follow after its end.
    fn search(
        &mut self,
        search: impl FnOnce(&dyn View) -> Result<BlobSearch, ViewError> + Send + 'static,
        known: Vec<Digest>,
    ) {
        let limit = self.page_blobs;
        let pick = move |view: &dyn View| match search(view)? {
            BlobSearch::Repos(search) => {
                search.next_page(view, limit).map(|(blobs, rest)| (blobs, rest.map(BlobSearch::Repos)))
            }
            BlobSearch::Nodes(search) => {
                search.next_page(view, limit).map(|(blobs, rest)| (blobs, rest.map(BlobSearch::Nodes)))
            }
        };
        self.stage = ScanStage::Search(read_copies(&self.consensus, self.observed.get(), pick), known);
    }
}

/// Reads the copies of some blobs on a blocking thread. `pick` returns them, and the rest of its search.
fn read_copies(
    consensus: &Consensus,
    observed: &ObservedStates,
    pick: impl FnOnce(&dyn View) -> Result<(Vec<Digest>, Option<BlobSearch>), ViewError> + Send + 'static,
) -> ScanPage {
    let (state, own, observed) = (consensus.local(), consensus.node(), observed.clone());
    let read = tokio::task::spawn_blocking(move || {
        state.read(|view| {
            let topology = Topology::read(view)?.with_observed(observed);
            let inputs = PlacementInputs::read(view, &topology, own)?;
            let status = |digest: Digest| Ok((digest, placement_status(view, &topology, &digest)?));
            let (digests, search) = pick(view)?;
            let blobs = digests.into_iter().map(status).collect::<Result<Vec<_>, ViewError>>()?;
            Ok(ScannedBlobs { inputs, blobs, search })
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
