//! The reasons why the CAs of the cluster cannot change.

use serde::{Deserialize, Serialize};

/// Reason why a [`crate::command::AuthorityCommand`] was refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum RotationRefusal {
    /// An operator creates the certificates.
    #[error(
        "the certificates of the nodes were made by hand; to give the cluster its own CA, run `portolan cluster trust \
         adopt`"
    )]
    NoAuthority,
    /// The cluster has a CA.
    #[error("the cluster has its own CA already; to replace it, run `portolan cluster trust rotate`")]
    HasAuthority,
    /// No rotation is in progress.
    #[error("there is nothing to cancel: the CA of the cluster is not being replaced")]
    NothingToCancel,
    /// The nodes already stop accepting the previous CA.
    #[error("the rotation is in its last phase and cannot be cancelled; start another one if the new CA must go")]
    LastPhase,
    /// Another rotation has not ended.
    #[error("the CA is being replaced already; wait until `portolan cluster trust status` shows the end, or cancel it")]
    UnderWay,
    /// A thief may have the key of the operator's CA.
    #[error("the key of this CA was on a node that was removed as compromised; issue the CA with a new key")]
    StolenKey,
}
