//! Errors of `portolan cluster init` and `portolan cluster join`, and of nodes that do the same themselves.

use portolan_peer::tls::TlsError;
use portolan_store::StoreError;
use portolan_trust::{TokenError, TrustError};
use std::io;
use std::path::PathBuf;

/// Why a node was not set up.
#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    /// The data folder belongs to a node that has started.
    #[error("the data folder {} belongs to a node already; give another one with --data or --dir", .0.display())]
    FolderInUse(PathBuf),
    /// The node could not serve clients with the given certificate and key.
    #[error("{0}")]
    KeyPair(String),
    /// The other one of the two commands has set up the data folder.
    #[error(
        "the data folder {} is set up for a node that has not started yet; start that node, or empty the folder",
        .0.display()
    )]
    OtherSetup(PathBuf),
    /// The node lacks the master key with this fingerprint.
    #[error("the cluster admits only nodes with the master key {0}")]
    NeedsMasterKey(String),
    /// The configuration file exists.
    #[error("{} exists already; move it away, or write another file with --config", .0.display())]
    ConfigExists(PathBuf),
    /// A file cannot be written.
    #[error("cannot write {}: {source}{}", path.display(), permission_advice(source))]
    File {
        /// The file or folder.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The data folder cannot be used.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Keys or certificates cannot be created or used.
    #[error(transparent)]
    Trust(#[from] TrustError),
    /// The key cannot be used for connections.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The CA of the operator cannot be used.
    #[error("cannot use the CA in {} with the key in {}: {source}", certificate.display(), key.display())]
    OperatorAuthority {
        /// The file with its certificate.
        certificate: PathBuf,
        /// The file with its key.
        key: PathBuf,
        /// The cause.
        source: TrustError,
    },
    /// The join token is damaged.
    #[error(transparent)]
    Token(#[from] TokenError),
    /// The host name cannot name a node.
    #[error("the host name {0:?} cannot name a node; give a name with --name")]
    HostName(String),
    /// This machine has no address that others could use.
    #[error("cannot determine the address of this machine; give the one for other nodes with --peer-address")]
    NoAddress,
    /// The address stands for all addresses of a machine.
    #[error("other nodes cannot reach {0}; give the address of this machine with --peer-address")]
    UnspecifiedAddress(String),
    /// The token is not for a certain region.
    #[error("the join token does not name a region; give that of this node with --region")]
    NoRegion,
    /// Another program listens on a port of the node.
    #[error("{address} is in use, for example by another registry; free the port, or add {other}")]
    PortInUse {
        address: std::net::SocketAddr,
        /// The option with another port.
        other: String,
    },
    /// The members cannot check the address of this node.
    #[error(
        "cannot listen on {address}: {source}; the cluster checks that it can reach this node there, so free the port, \
         or give another one with --peer-address"
    )]
    Listen {
        address: std::net::SocketAddr,
        /// The cause.
        source: io::Error,
    },
    /// The files of the node are complete, but it does not run.
    #[error(
        "the node is set up, but systemd cannot start it: {0}\n\
         correct the cause, then run `systemctl restart portolan`; the node runs as the user portolan"
    )]
    NotStarted(String),
    /// The cluster does not admit the node.
    #[error("the cluster has not admitted this node: {0}")]
    Refused(String),
    /// No member in the token has answered the request.
    #[error("no member of the cluster has answered; retrying is safe:\n{}", .0.join("\n"))]
    NoAnswer(Vec<String>),
    /// No member in the token has admitted the node, but one of them may do so later.
    #[error("the members of the cluster are busy, perhaps with other new nodes; retrying is safe:\n{}", .0.join("\n"))]
    Busy(Vec<String>),
}

impl SetupError {
    /// Creates the error of a failed file operation.
    pub fn file(path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::File { path: path.into(), source }
    }

    /// Whether other arguments are necessary.
    pub const fn is_usage_error(&self) -> bool {
        match self {
            Self::FolderInUse(_)
            | Self::KeyPair(_)
            | Self::OtherSetup(_)
            | Self::NeedsMasterKey(_)
            | Self::ConfigExists(_)
            | Self::OperatorAuthority { .. }
            | Self::Token(_)
            | Self::HostName(_)
            | Self::NoAddress
            | Self::UnspecifiedAddress(_)
            | Self::PortInUse { .. }
            | Self::NoRegion => true,
            Self::File { .. }
            | Self::Store(_)
            | Self::Trust(_)
            | Self::Tls(_)
            | Self::Listen { .. }
            | Self::NotStarted(_)
            | Self::Refused(_)
            | Self::NoAnswer(_)
            | Self::Busy(_) => false,
        }
    }
}

fn permission_advice(source: &io::Error) -> &'static str {
    if source.kind() == io::ErrorKind::PermissionDenied {
        "; run the command as root, or give other paths with --data and --config"
    } else {
        ""
    }
}
