//! Loads the state of the nearest node, before a new node takes part in Raft. Raft then continues from the log.
//!
//! Without this, the leader would send a snapshot: over any distance, from the disk that determines the speed of all
//! writes, and from the beginning after each interruption. That remains the fallback, whenever no node can share its
//! state.
//!
//! - `search`: chooses the node.
//! - `transfer`, `progress`: load its files at a limited rate, and report to the operator.
//! - `state_source`: the other side, which shares its state.

mod progress;
mod search;
pub(crate) mod state_source;
mod transfer;

pub use progress::{PreloadProgress, PreloadStep};

use crate::error::PreloadError;
use crate::metrics;
use crate::storage::markers::LAST_APPLIED;
use futures::future::{LocalBoxFuture, join_all};
use portolan_meta::id::NodeId;
use portolan_peer::{DescribeStateCall, HelloCall, Member, PeerError, Peers};
use portolan_store::{PreloadFolder, StateDatabase, StoreConfig, StoreError};
use progress::PreloadTracker;
use search::{PreloadSource, SearchResult, SourceAnswer, SourceSearch};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use transfer::{StateTransfer, TransferFailure, on_disk};

/// Time limit for the answer of another node about its state.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Time limit for the creation of a checkpoint. It includes the hashes of all files.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// Pause before the other nodes are asked again.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// Checkpoints that are loaded one after the other. Later ones have only the changes since the one before.
const MAX_CHECKPOINTS_LOADED: usize = 4;

/// What a preload needs to know about the new node.
#[derive(Clone, Debug)]
pub struct PreloadConfig {
    /// Data folder of the node.
    pub data_dir: PathBuf,
    /// Settings of its store.
    pub storage: StoreConfig,
    /// Name of the node.
    pub name: String,
    pub region: String,
    pub cluster_id: String,
    /// Peer addresses of other members, `host:port`.
    pub addresses: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PreloadResult {
    /// The node has the state of another one.
    Loaded {
        /// Name of that node.
        source: String,
        /// Index of the newest log entry in the state.
        applied: u64,
        /// Size of the state in bytes.
        bytes: u64,
    },
    /// An earlier start has loaded the state already, the leader can send the whole log as quickly, or there is no
    /// other node.
    NotNeeded,
    /// No node can share its state. The leader will send a snapshot.
    NoSource,
}

/// What earlier starts have left.
enum EarlierLoad {
    /// Some files of a node, or none.
    Incomplete { source: Option<NodeId> },
    /// The whole state. Only the folder of its files remains.
    Installed,
}

impl EarlierLoad {
    /// Creates the folder of the files if this is the first start. It tells the next one to continue, even if this one
    /// ends before it has found a source.
    fn find(config: &PreloadConfig) -> Result<Self, StoreError> {
        let is_repeated = PreloadFolder::exists(&config.data_dir);
        let folder = PreloadFolder::open(&config.data_dir)?;
        if is_repeated {
            let state = StateDatabase::open(&config.data_dir, &config.storage)?;
            if state.marker(LAST_APPLIED)?.is_some() {
                return Ok(Self::Installed);
            }
        }
        Ok(Self::Incomplete { source: folder.source()? })
    }
}

/// Loads the state for a new node. The node must have an identity, and must not have taken part in Raft yet.
pub struct StatePreload {
    peers: Arc<Peers>,
    config: PreloadConfig,
    tracker: PreloadTracker,
}

impl StatePreload {
    /// Prepares a preload; [`Self::run`] begins it.
    #[must_use]
    pub fn new(peers: Arc<Peers>, config: PreloadConfig) -> Self {
        Self { peers, config, tracker: PreloadTracker::default() }
    }

    /// Returns the current step.
    #[must_use]
    pub fn step(&self) -> PreloadStep {
        self.tracker.step()
    }

    /// Loads the state, or finds out that this is not possible or not needed. Until this returns without an error, the
    /// node must not take part in Raft. If it is interrupted, the next one continues with the files that have arrived.
    ///
    /// # Errors
    /// The files cannot be stored.
    pub fn run(&self) -> LocalBoxFuture<'_, Result<PreloadResult, PreloadError>> {
        // Not an `async fn`: each crate that awaits one compiles its body again.
        Box::pin(self.load_unless_installed())
    }

    async fn load_unless_installed(&self) -> Result<PreloadResult, PreloadError> {
        let config = self.config.clone();
        let result = match on_disk(move || EarlierLoad::find(&config)).await? {
            EarlierLoad::Installed => PreloadResult::NotNeeded,
            EarlierLoad::Incomplete { source } => self.search(source).await?,
        };
        // From now on the node may take part in Raft, so no later start may load a state.
        let data_dir = self.config.data_dir.clone();
        on_disk(move || PreloadFolder::remove(&data_dir)).await?;
        Ok(result)
    }

    /// Tries sources until one has sent its state, or until none is left. `current` is the source of the files that
    /// have arrived already.
    async fn search(&self, current: Option<NodeId>) -> Result<PreloadResult, PreloadError> {
        let mut search = SourceSearch::new(current);
        loop {
            self.tracker.set(PreloadStep::FindingSource);
            let source = match search.next(&self.ask_all().await, Instant::now()) {
                SearchResult::Load(source) => source,
                SearchResult::Wait => {
                    sleep(RETRY_PAUSE).await;
                    continue;
                }
                SearchResult::NotNeeded => return Ok(PreloadResult::NotNeeded),
                SearchResult::NoSource => return Ok(PreloadResult::NoSource),
            };
            let (began, before) = (Instant::now(), self.tracker.received_bytes());
            let failure = match self.load(&source).await {
                Ok(result) => return Ok(result),
                Err(TransferFailure::Local(error)) => return Err(error),
                Err(failure) => failure,
            };
            tracing::warn!(error = %failure, source = source.name, "cannot load the metadata of a node completely");
            if self.tracker.received_bytes() > before {
                search.record_progress(source.node, began.elapsed());
            }
            search.record_failure(source.node, matches!(failure, TransferFailure::Damaged(_)));
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Loads checkpoints of a node until one is newer than the newest Raft snapshot of the leader, and installs it. The
    /// leader may purge its log up to that snapshot, and would send the snapshot to a node with an older state.
    async fn load(&self, source: &PreloadSource) -> Result<PreloadResult, TransferFailure> {
        let data_dir = self.config.data_dir.clone();
        let transfer = StateTransfer {
            peers: &self.peers,
            source,
            folder: Arc::new(on_disk(move || PreloadFolder::open(&data_dir)).await?),
            storage: &self.config.storage,
            region: &self.config.region,
            tracker: &self.tracker,
        };
        let (mut covering, mut loaded) = (0, 0);
        loop {
            self.tracker.set(PreloadStep::WaitingForCheckpoint { source: source.name.clone() });
            let checkpoint = self.peers.open_checkpoint(source.node, covering, CHECKPOINT_TIMEOUT).await?;
            let files = transfer.load(&checkpoint).await?;
            loaded += 1;
            covering = self.leader_snapshot().await;
            if checkpoint.applied < covering && loaded < MAX_CHECKPOINTS_LOADED {
                tracing::info!(snapshot = covering, "the log has grown during the transfer; loading the changes");
                continue;
            }
            self.tracker.set(PreloadStep::Installing);
            let bytes: u64 = files.iter().map(|file| file.size).sum();
            transfer.install(files, checkpoint.applied).await?;
            metrics::installed();
            return Ok(PreloadResult::Loaded { source: source.name.clone(), applied: checkpoint.applied, bytes });
        }
    }

    /// Returns the index of the leader's newest snapshot; 0 if no leader answers.
    async fn leader_snapshot(&self) -> u64 {
        let answers = self.ask_all().await;
        let snapshots = answers.iter().map(|answer| match answer {
            SourceAnswer::Described(source) if source.description.leads => source.description.snapshot,
            SourceAnswer::Described(_) | SourceAnswer::Absent | SourceAnswer::Unable => 0,
        });
        snapshots.max().unwrap_or(0)
    }

    /// Asks all other nodes about their state.
    async fn ask_all(&self) -> Vec<SourceAnswer> {
        join_all(self.config.addresses.iter().cloned().map(|address| self.ask(address))).await
    }

    async fn ask(&self, address: String) -> SourceAnswer {
        let described = async {
            let Member { node, name, .. } = self.member_at(&address).await?;
            let call = DescribeStateCall { region: self.config.region.clone(), progress: None };
            // The first call may have to open the connection, so only the second one is timed.
            self.peers.describe_state(node, call.clone(), DESCRIBE_TIMEOUT).await?;
            let sent = Instant::now();
            let description = self.peers.describe_state(node, call, DESCRIBE_TIMEOUT).await?;
            Ok::<_, PeerError>(PreloadSource { node, name, round_trip: sent.elapsed(), description })
        };
        match described.await {
            Ok(source) => SourceAnswer::Described(source),
            Err(
                PeerError::Unreachable(_)
                | PeerError::Starting
                | PeerError::Deadline
                | PeerError::Busy
                | PeerError::Stopped,
            ) => SourceAnswer::Absent,
            Err(
                error @ (PeerError::UnknownNode(_)
                | PeerError::NoIdentity
                | PeerError::Refused { .. }
                | PeerError::NotLeader { .. }
                | PeerError::NotFound
                | PeerError::Corrupt { .. }
                | PeerError::Malformed(_)
                | PeerError::Remote(_)),
            ) => {
                tracing::debug!(%error, address, "a node cannot share its metadata");
                SourceAnswer::Unable
            }
        }
    }

    /// Returns the member at an address. A node that has joined with a token knows only the addresses.
    async fn member_at(&self, address: &str) -> Result<Member, PeerError> {
        if let Some(member) = self.peers.members().into_iter().find(|member| member.address == address) {
            return Ok(member);
        }
        let call = HelloCall { name: self.config.name.clone(), storage_uuid: None };
        let reply = self.peers.hello(address, call, DESCRIBE_TIMEOUT).await?;
        let is_member = reply.cluster_id.as_ref() == Some(&self.config.cluster_id);
        let node = reply.node.filter(|_| is_member).ok_or(PeerError::NotFound)?;
        let (region, zone) = (String::new(), String::new());
        let member = Member { node, name: reply.name, region, zone, address: address.to_owned() };
        let mut members = self.peers.members();
        members.push(member.clone());
        self.peers.set_members(members);
        Ok(member)
    }
}
