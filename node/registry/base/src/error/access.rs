//! The reasons why users, robots, groups, roles and providers were not changed.

use portolan_meta::outcome::AccessRefusal;
use portolan_meta::row::Role;

/// Why a request about principals, roles or providers was refused. Nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AccessChangeError {
    /// The principal or provider does not exist.
    #[error("there is no {kind} named {name}")]
    Unknown {
        /// What was looked for, such as `robot`.
        kind: &'static str,
        /// The name in the request.
        name: String,
    },
    /// A value in the request is never valid.
    #[error("invalid {what}: {reason}")]
    Invalid {
        /// Field of the request.
        what: &'static str,
        /// What is wrong with it.
        reason: String,
    },
    /// The state of the cluster cannot contain principals yet.
    #[error("finish the upgrade of the cluster first; see `portolan cluster upgrade status`")]
    UpgradeFirst,
    /// A stolen secret or login must not create others.
    #[error("this needs the password itself, not a secret or a stored login; add `--user NAME --password-stdin`")]
    SecretNotEnough,
    /// The change would give access for longer than the role of its author lasts.
    #[error(
        "your role {role} on {prefix} expires at {ends_at}, and this change would give access beyond that time; \
         give an earlier end, or ask somebody whose role lasts longer"
    )]
    OutlastsRole {
        /// The role that permits the change.
        role: Role,
        /// The prefix on which the author needs it, as in a command line.
        prefix: String,
        /// Its end.
        ends_at: String,
    },
    /// The change exceeds a limit of the state machine.
    #[error("too many {what}; the limit is {limit}")]
    TooMany {
        /// The limited items.
        what: String,
        /// The maximum number.
        limit: usize,
    },
    /// The state of the cluster does not permit the change.
    #[error("{0}")]
    Refused(AccessRefusal),
}
