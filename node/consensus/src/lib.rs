//! Raft replication of the metadata. [`Consensus`] reads and changes the state.
//!
//! Only this crate uses openraft, and its public API does not expose it. HTTP, blob data and the requests of clients
//! belong to the crates above.
//!
//! ```text
//!        propose(command)               view(freshness)             changes(), applied(), status()
//!              │                              │                              ▲
//!   propose: key, leader, retry     read_index: one request                  │
//!              │                    for all waiting reads                    │
//!              ▼                              ▼                              │
//!   ┌───────────────────────────── group: openraft ────────────────────┐     │
//!   │ log_store          network ⇄ server            state_machine ────┼─────┘
//!   └─────┼─────────────────┼─────────┼────────────────────┼───────────┘
//!         ▼                 ▼         ▲                    ▼
//!    store::RaftLog      peer::Peers  peer::PeerServer  store::StateDatabase
//! ```
//!
//! Begin with [`Consensus`] in `handle`. Each of its parts imports only from those before it in this list:
//!
//! - `config`, `error`, `clock`, `encoding`: settings, errors, the cluster time, and the bytes of Raft's values.
//! - `members`: the nodes of the cluster, and the selection of the [`voters`].
//! - `reports`, `metrics`: what the nodes report in pings, and the status.
//! - `quorum`: the rules that save round trips.
//! - `storage`, `transport`: the disk and the network of openraft.
//! - `group`: Raft, the state and the peers, which all of the following share.
//! - `requests`: writes and linearizable reads.
//! - `leadership`: transfer and failover.
//! - `background`: pings, membership, upgrades and compaction.
//! - `preload`: the first state of a new node.
//! - `recovery`: backups, and a new beginning after a disaster.

mod background;
mod clock;
mod config;
mod encoding;
mod error;
mod group;
mod handle;
mod leadership;
mod members;
mod metrics;
mod preload;
mod quorum;
mod recovery;
mod reports;
mod requests;
mod storage;
mod transport;

pub use background::upgrade::{IncompatibleNode, UpgradeError, UpgradeResult};
pub use clock::ClusterTime;
pub use clock::boot_time::BootInstant;
pub use config::{ConsensusConfig, Timing, TimingProfile};
pub use error::{
    ConsensusError, IneligibleReason, LeadershipTransferError, MembersError, PreloadError, ProposeError,
    ReadBarrierError, StateHashError,
};
pub use handle::Consensus;
pub use handle::state_hash::StateHash;
pub use handle::trial::TrialState;
pub use leadership::leadership_transfer::LeadershipTransfer;
pub use members::voters;
pub use members::{LocalNode, OutdatedEntry, StaticMember};
pub use preload::{PreloadConfig, PreloadProgress, PreloadResult, PreloadStep, StatePreload};
pub use recovery::epoch::{
    ContestStep, EpochContest, KnownMember, OtherVoters, RecoveryTask, ReportedEpoch, reported_epochs,
};
pub use recovery::founding::{
    GIVEN_UP_FILE, ReplayEnd, folder_before, found_restored, give_up_folder, read_stopped_node, recover_folder, replay,
    stopped_log_end,
};
pub use recovery::log_position::log_position;
pub use recovery::survey::LogEnd;
pub use reports::divergence::Divergence;
pub use reports::ping_reports::{NodeCondition, UnlistedNode};
pub use reports::status::{ConsensusStatus, NodeProgress};
pub use storage::change::AppliedChange;
pub use storage::state_view::{Freshness, StateView};
