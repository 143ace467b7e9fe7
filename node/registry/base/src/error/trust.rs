//! The reasons why a change of the CA is refused.

use portolan_meta::outcome::RotationRefusal;

/// Why a change of the CA was refused. Nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TrustChangeError {
    /// The cluster does not know its CA yet, because its upgrade is not finished.
    #[error(
        "the CA cannot be changed before the upgrade of the cluster is finished; run `portolan cluster upgrade finish`"
    )]
    UpgradeFirst,
    /// The state of the cluster does not permit the change.
    #[error("{0}")]
    Refused(RotationRefusal),
    /// Some clients would refuse the nodes afterwards. The text names them, and the file that they need.
    #[error("{0}. To replace the CA nevertheless, add --yes (in the API, force=true)")]
    CutsOffClients(String),
    /// The CA of the operator is invalid.
    #[error("cannot use this CA: {0}")]
    Unusable(String),
    /// This node cannot tell whether its clients depend on the CA.
    #[error("cannot tell whether clients depend on the CA: {0}; correct that file, or ask another node")]
    UnknownClients(String),
    /// A voter has not stored the key of the operator's CA.
    #[error("cannot give the key of the CA to node {node}: {reason}; check `portolan cluster status`, then retry")]
    KeyNotStored { node: u64, reason: String },
}
