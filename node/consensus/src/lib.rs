//! Raft replication of the metadata. [`Consensus`] reads and changes the state.
//!
//! Only this crate uses openraft, and its public API does not expose it. HTTP, blob data and the requests of clients
//! belong to the crates above.
//! `export` reads the state for backups, and `survey` the ends of all logs for recoveries. `founding` begins a cluster
//! with a state, and `epoch` lets only one of several recoveries do so.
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
//! Reading order: [`Consensus`]; `propose` with `sequencer`, `clock` and `awaited_outcomes`; `read_index` with
//! `read_vote`, `sole_replica` and `state_view`; `group` (shared by all of them); `types` with `encoding`;
//! `log_store` with `traces`; `state_machine` with `markers`, `snapshot` and `state_hash`; `network` with `pipeline`;
//! `server`; `early_commit` with `announcer` (writes in distant regions); `preload` with `state_source`
//! and `pace` (new nodes); `eraser` (purges); `leadership_transfer` and `failover`; `upgrade`;
//! `membership` with `member_list` and
//! [`voters`]; `read_quorum` with `vote_survey`, and `passed_commit` (one round trip at any node); `pings` with
//! `ping_plan`; `workers` with `ping_reports`, `node_state` and `divergence` (background tasks).

mod announcer;
mod awaited_outcomes;
mod boot_time;
mod change;
mod clock;
mod config;
mod disk;
mod divergence;
mod early_commit;
mod encoding;
mod epoch;
mod eraser;
mod error;
mod export;
mod failover;
mod founding;
mod group;
mod handle;
mod leadership_transfer;
mod log_position;
mod log_store;
mod markers;
mod member_list;
mod members;
mod membership;
mod metrics;
mod network;
mod node_state;
mod pace;
mod passed_commit;
mod ping_plan;
mod ping_reports;
mod pings;
mod pipeline;
mod preload;
mod propose;
mod read_index;
mod read_quorum;
mod read_vote;
mod reason;
mod sequencer;
mod server;
mod settings;
mod snapshot;
mod sole_replica;
mod state_hash;
mod state_machine;
mod state_source;
mod state_view;
mod status;
#[cfg(test)]
mod storage_suite;
mod survey;
mod traces;
mod trial;
mod types;
mod unreachable_followers;
mod upgrade;
mod vote_survey;
pub mod voters;
mod workers;

pub use boot_time::BootInstant;
pub use change::AppliedChange;
pub use clock::ClusterTime;
pub use config::{ConsensusConfig, Timing, TimingProfile};
pub use divergence::Divergence;
pub use epoch::{ContestStep, EpochContest, KnownMember, OtherVoters, RecoveryTask, ReportedEpoch, reported_epochs};
pub use error::{
    ConsensusError, IneligibleReason, LeadershipTransferError, MembersError, PreloadError, ProposeError,
    ReadBarrierError, StateHashError,
};
pub use founding::{
    ReplayEnd, folder_before, found_restored, give_up_folder, read_stopped_node, recover_folder, replay,
};
pub use handle::Consensus;
pub use leadership_transfer::LeadershipTransfer;
pub use log_position::log_position;
pub use members::{LocalNode, OutdatedEntry, StaticMember};
pub use ping_reports::{NodeCondition, UnlistedNode};
pub use preload::{PreloadConfig, PreloadProgress, PreloadResult, PreloadStep, StatePreload};
pub use state_hash::StateHash;
pub use state_view::{Freshness, StateView};
pub use status::{ConsensusStatus, NodeProgress};
pub use survey::LogEnd;
pub use trial::TrialState;
pub use upgrade::{IncompatibleNode, UpgradeError, UpgradeResult};
