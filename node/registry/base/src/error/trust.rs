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
}
