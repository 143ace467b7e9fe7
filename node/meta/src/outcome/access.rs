//! The reasons why users, robots, groups and their roles cannot change.

use crate::policy::RepoPrefix;
use crate::row::{PrincipalKind, Role};
use serde::{Deserialize, Serialize};

/// Reason why a [`crate::command::AccessCommand`] was refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum AccessRefusal {
    /// The author lacks the role, or lost it before the command was applied.
    #[error("this needs the role {needed} on {}", shown(.prefix))]
    NotPermitted {
        /// The role that permits the change.
        needed: Role,
        /// The prefix on which it is needed.
        prefix: RepoPrefix,
    },
    /// In the mode `enforce`, nobody could change anything without the admin token of a node.
    #[error(
        "the mode enforce needs a user or robot that can sign in and has the role admin itself, without an end; run \
         `portolan user add NAME --role admin` first"
    )]
    NoAdmin,
    /// The same, because of new settings of this identity provider or its removal.
    #[error(
        "this change of {0} would leave no admin who can sign in; run `portolan user add NAME --role admin` first, or \
         add `--unchecked`"
    )]
    NoAdminWithout(String),
    /// The principal was removed.
    #[error("the user, robot or group no longer exists")]
    UnknownPrincipal,
    /// The name is taken.
    #[error("another user, robot or group is named {0}")]
    NameTaken(String),
    /// Another principal has this identity at the provider.
    #[error("{subject} of {provider} belongs to {owner}")]
    ExternalTaken {
        /// Name of the provider.
        provider: String,
        /// The identity.
        subject: String,
        /// Name of the principal that has it.
        owner: String,
    },
    /// The robot would get more than maintainers of its home may give. The text omits the home, which may name a team
    /// that the caller cannot see.
    #[error("the robot has a home: it gets roles up to maintainer, and only below that prefix; add another robot")]
    OutsideHome(RepoPrefix),
    /// The role exists on the empty prefix only.
    #[error("{role} is a role for the whole cluster; grant it on \"\"")]
    RoleOfCluster { role: Role },
    /// A built-in principal cannot get the role.
    #[error("{principal} can only be {allowed}")]
    BuiltIn {
        /// Name of the principal.
        principal: String,
        /// The roles that it can get.
        allowed: String,
    },
    /// The principal has no secret with this number.
    #[error("there is no secret {0}; `portolan secret ls` lists the numbers")]
    UnknownSecret(u32),
    /// The principal does not have the role on this prefix.
    #[error("there is no such role on exactly this prefix; `portolan role ls` lists the roles with their prefixes")]
    UnknownGrant,
    /// The provider does not exist.
    #[error("there is no identity provider {0}; `portolan provider ls` lists them")]
    UnknownProvider(String),
    /// Principals of this kind cannot have this.
    #[error("a {} cannot have {what}", .kind.name())]
    WrongKind {
        /// Kind of the principal.
        kind: PrincipalKind,
        /// What it cannot have.
        what: String,
    },
    /// The proposer did not encrypt a secret, because it had read an earlier level.
    #[error("the upgrade of the cluster was finished during the request; repeat it")]
    PlainSecret,
}

fn shown(prefix: &RepoPrefix) -> &str {
    if prefix.as_str().is_empty() { "all repositories" } else { prefix.as_str() }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::AccessRefusal;
    use crate::policy::RepoPrefix;
    use crate::row::Role;

    #[test]
    fn a_missing_role_is_named_with_its_prefix() {
        for (prefix, expected) in [
            ("", "this needs the role maintainer on all repositories"),
            ("team/app", "this needs the role maintainer on team/app"),
        ] {
            let prefix = RepoPrefix::parse(prefix).unwrap();
            assert_eq!(AccessRefusal::NotPermitted { needed: Role::Maintainer, prefix }.to_string(), expected);
        }
    }
}
