//! The reasons why lines do not reach a server.

use portolan_https::{IdentityError, SendError, TrustStoreError};
use std::io;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Debug, thiserror::Error)]
pub(crate) enum DeliveryError {
    /// A file of the log, or the one with the position, cannot be used.
    #[error("cannot read the audit log: {0}")]
    Files(#[source] io::Error),
    #[error(transparent)]
    Trust(#[from] TrustStoreError),
    /// The address in the configuration is invalid.
    #[error("invalid address; use HOST:PORT")]
    Address,
    /// The URL in the configuration is invalid.
    #[error("invalid URL: {0}")]
    Url(#[from] http::Error),
    /// The client certificate or its key cannot be read.
    #[error("cannot read {}: {source}", path.display())]
    Identity { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Client(#[from] IdentityError),
    /// The connection cannot be opened, or has failed.
    #[error("{0}")]
    Connection(#[source] io::Error),
    #[error("the server has closed the connection; if it demands a client certificate, set audit.cert and audit.key")]
    Closed,
    #[error("no response within {} s", .0.as_secs())]
    Timeout(Duration),
    #[error("{}", .0.root_cause())]
    Send(#[from] SendError),
    /// The server refuses the lines.
    #[error("the server returned {status}: {body}")]
    Status {
        status: u16,
        /// Begin of the response.
        body: String,
    },
}
