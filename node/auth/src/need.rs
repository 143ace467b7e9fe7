//! The right that each action requires.

use portolan_meta::row::Role;
use portolan_oci::RepoName;

/// What an action requires of the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need<'a> {
    /// Nothing: everybody may.
    Nothing,
    /// Valid credentials, even a token for nobody.
    SignIn,
    /// A principal or the admin token. The use case checks the rest.
    Principal,
    /// The same for a list of what the client may read, which everybody gets in an open cluster. A client that has not
    /// signed in would mistake an empty list for the whole.
    Listing,
    /// A role on a repository, and a token that was issued for it.
    Repository {
        /// The repository.
        repo: &'a RepoName,
        role: Role,
    },
    /// One of these roles in the cluster. `admin` includes them.
    Cluster(&'static [Role]),
    /// The role on the repository, or one of the roles in the cluster. Without a repository, only the latter.
    RepositoryOrCluster {
        /// The repository.
        repo: Option<&'a RepoName>,
        /// The role on it.
        role: Role,
        /// The roles in the cluster.
        roles: &'static [Role],
    },
    /// What the handler asks for, because it depends on the query.
    Handler,
}

impl Need<'_> {
    /// Whether even the mode `open` requires this for a read. It opens only the reports that operators may read.
    #[must_use]
    pub fn protects_reads(&self) -> bool {
        matches!(self, Self::Principal) || matches!(self, Self::Cluster(roles) if !roles.contains(&Role::Operator))
    }
}
