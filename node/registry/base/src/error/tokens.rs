//! The reasons why a request for a join token is refused.

/// Why a join token was not created or not found.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenRequestError {
    /// The token does not exist.
    #[error("unknown join token {0:?}; `portolan cluster token ls` shows all tokens")]
    Unknown(String),
    /// A value in the request is never valid.
    #[error("{key}: invalid value {value:?}; expected {expected}")]
    Invalid {
        /// Field of the request.
        key: &'static str,
        value: String,
        /// Description of the valid values.
        expected: &'static str,
    },
    /// With such a token, a stranger could add any number of nodes.
    #[error("a token for several nodes requires a region or a pattern for their names, such as us-*")]
    Unrestricted,
    /// An operator creates the certificates of the nodes.
    #[error(
        "the certificates of this cluster were made by hand, so it cannot admit nodes with a token; give it its own CA \
         with `portolan cluster trust adopt`, or add the node to cluster.members"
    )]
    NoAuthority,
    /// The cluster has not recorded the member to replace as down.
    #[error(
        "{0} is not down; if you have just stopped it, try again in a few seconds; to replace it while it runs, use \
         `portolan cluster replace {0} --live`"
    )]
    ReplacedNodeAnswers(String),
    /// The cluster has the maximum number of tokens.
    #[error("the cluster has the maximum of {limit} join tokens; remove one with `portolan cluster token rm`")]
    TooMany {
        /// The maximum.
        limit: usize,
    },
}
