//! Commands that change the CAs of the cluster.

use crate::id::NodeId;
use crate::row::AuthorityRow;
use serde::{Deserialize, Serialize};

/// A change of the CAs; see [`crate::row::TrustRow`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuthorityCommand {
    /// Records the CA of a new cluster. Has no effect if the cluster has one.
    Record(AuthorityRow),
    /// Requests a new CA for an operator. Has no effect if one is in progress, unless `without` has further members.
    Request {
        /// Whether the nodes have certificates of an operator, which the CA replaces.
        adopts: bool,
        /// A member that must have left the cluster first.
        without: Option<NodeId>,
        /// Identity of the client.
        by: String,
    },
    /// Begins the requested rotation with this CA, whose key the leader has. Also replaces a new CA whose key was lost
    /// before it signed anything. Otherwise it has no effect.
    Introduce(AuthorityRow),
    /// Begins the next phase, because every member has finished the current one. Has no effect if the row has changed.
    Advance {
        /// Revision of the row that the leader has seen.
        revision: u64,
    },
    /// Cancels a rotation for an operator. Refused once the nodes stop accepting the previous CA.
    Cancel {
        /// Identity of the client.
        by: String,
    },
    /// Begins a rotation to the CA of an operator, whose key the voters have received. It is one command, because a
    /// leader that found only a request would create a CA itself.
    Import {
        authority: AuthorityRow,
        /// Identity of the client.
        by: String,
    },
}

impl AuthorityCommand {
    /// See [`crate::command::Command::name`].
    pub(super) const fn name(&self) -> &'static str {
        match self {
            Self::Record(_) => "RecordAuthority",
            Self::Request { .. } => "RequestRotation",
            Self::Introduce(_) => "IntroduceAuthority",
            Self::Advance { .. } => "AdvanceRotation",
            Self::Cancel { .. } => "CancelRotation",
            Self::Import { .. } => "ImportAuthority",
        }
    }
}
