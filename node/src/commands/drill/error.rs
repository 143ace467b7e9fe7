//! The errors of `portolan dr drill`.

use super::probe::ProbeError;
use portolan_process::error::CommandError;

/// Why a drill was not carried out or not measured.
#[derive(Debug, thiserror::Error)]
pub(super) enum DrillError {
    /// The cluster has no such region.
    #[error("no node is in region {region:?}; known regions: {known}")]
    UnknownRegion {
        /// The given region.
        region: String,
        /// The regions with nodes.
        known: String,
    },
    /// The command cannot observe the cluster while the region fails.
    #[error(
        "nothing would observe the drill: it needs a direct connection to a node outside {region}. Open their registry \
         ports to this machine, or give the load balancer of another region with --server. Not reached:{unreached}"
    )]
    NoObserver {
        region: String,
        /// A line for each node, with the reason.
        unreached: String,
    },
    /// A drill needs a confirmation, and standard input is not a terminal.
    #[error("a drill stops the nodes of a region; without a terminal, confirm it with --yes")]
    Unconfirmed,
    /// The cluster does not accept the images of the drill.
    #[error("the cluster does not accept pushes to {repo}, with which a drill measures interruptions")]
    Push {
        /// The repository.
        repo: String,
        /// The cause.
        source: ProbeError,
    },
    /// The user has stopped the measurement.
    #[error("stopped measuring; the nodes of {region} return automatically at {ends_at}")]
    Stopped {
        region: String,
        /// The planned end.
        ends_at: String,
    },
    /// The cluster has acknowledged pushes during the drill, and does not return them afterwards.
    #[error("these acknowledged pushes are missing or different after the drill: {0}; see `portolan cluster status`")]
    LostPushes(String),
    /// Some nodes have not returned.
    #[error("these nodes are not ready again: {0}; check their logs, with systemd by `sudo journalctl -u portolan`")]
    NotBack(String),
}

impl From<DrillError> for CommandError {
    fn from(error: DrillError) -> Self {
        Self::Recovery(Box::new(error))
    }
}
