//! Errors of requests to a node.

use portolan_https::{IdentityError, SendError, TrustStoreError};
use portolan_oci::ErrorCode;

/// Why a request to a node failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The node does not answer.
    #[error(
        "{server} does not answer: {}. Check that it is the registry address of a node or of its load balancer",
        source.root_cause()
    )]
    Unreachable {
        /// Address of the node.
        server: String,
        /// The cause.
        source: SendError,
    },
    /// The response is an error without a message from a node.
    #[error("{server} returned {status}{}", describe_body(body))]
    Status {
        /// Address of the node.
        server: String,
        /// The HTTP status.
        status: u16,
        /// The beginning of the body, on one line.
        body: String,
    },
    /// The response is an error with a message from a node.
    #[error(
        "{server} {}: {message} ({code}{}){}",
        describe_status(*status), request_id_suffix(request), reason_lines(reasons)
    )]
    Refused {
        /// Address of the node.
        server: String,
        /// The HTTP status.
        status: u16,
        /// The message.
        message: String,
        /// The error code, for programs.
        code: String,
        /// Id of the request in the log of the node, if there is one.
        request: Option<String>,
        /// Reasons that the message does not have.
        reasons: Vec<String>,
    },
    /// The response cannot be parsed: it may be that of another program.
    #[error(
        "cannot parse the response of {server}: {source}. Check that it is a Portolan node of a compatible version"
    )]
    Unreadable {
        /// Address of the node.
        server: String,
        /// The cause.
        source: serde_json::Error,
    },
    /// The address is invalid.
    #[error("invalid node address {server:?}; use HOST:PORT, http://HOST:PORT or https://HOST:PORT")]
    Address {
        /// The given address.
        server: String,
    },
    /// There are no CA certificates to verify the node with.
    #[error("{source}; give the CA of {server} with --ca")]
    Authorities {
        /// Address of the node.
        server: String,
        /// The cause.
        source: TrustStoreError,
    },
    /// A request over TLS failed, or the certificate of the server is not trusted.
    #[error("request to {server} failed: {}{}", source.root_cause(), trust_advice(source, trust))]
    Tls {
        /// Address of the node.
        server: String,
        /// Origin of the trusted CA certificates.
        trust: String,
        /// The cause.
        source: SendError,
    },
    /// The server speaks plain HTTP at an `https://` address.
    #[error("{server} speaks plain HTTP; use http://{host}")]
    PlainHttp {
        /// Address of the node, as given.
        server: String,
        /// Its host and port.
        host: String,
    },
    /// The server has no registry, like the port for metrics and health checks of a node.
    #[error("{server} has no registry; if it is the port for metrics of a node, use its registry address, {registry}")]
    NoRegistry {
        /// Address of the server.
        server: String,
        /// The registry address.
        registry: String,
    },
    /// The HTTP client cannot be created.
    #[error("cannot create an HTTP client: {0}")]
    Client(#[from] IdentityError),
    /// The node demands credentials, and accepts none of those that the command has found.
    #[error(
        "{server} requires credentials{}\nSign in with `docker login`, or give --user. On the machine of the node, run \
         the command as its user, or give --token-file with the admin token in its data folder",
        rejected(attempts)
    )]
    Unauthorized {
        /// Address of the node.
        server: String,
        /// Each place with credentials, with the reason why they do not help.
        attempts: Vec<String>,
    },
    /// The command needs images, and has no user or robot.
    #[error(
        "{purpose}, which needs an account; the admin token does not permit that. Create an admin robot with \
         `portolan robot add NAME` and `portolan role grant / NAME admin`, and set PORTOLAN_USER and PORTOLAN_PASSWORD"
    )]
    NeedsAccount {
        /// What the command does with images.
        purpose: &'static str,
    },
    /// No known address leads to exactly this node.
    #[error("{node} has no address of its own that this machine can use; run the command on that node")]
    NoOwnAddress {
        /// Name of the node.
        node: String,
    },
    /// A change failed with this error, and it is unknown whether the node has applied it.
    #[error("{0}\nThe change may have been applied; retrying is safe.")]
    UncertainChange(Box<Self>),
}

impl ClientError {
    /// Marks the error of a change as [`Self::UncertainChange`] if the change may have been applied.
    #[must_use]
    pub fn of_change(self) -> Self {
        if self.may_have_applied() { Self::UncertainChange(Box::new(self)) } else { self }
    }

    /// Removes the mark of [`Self::of_change`].
    #[must_use]
    pub fn into_cause(self) -> Self {
        if let Self::UncertainChange(cause) = self { *cause } else { self }
    }

    /// Whether the command line caused the error, and not the server.
    pub const fn is_usage_error(&self) -> bool {
        matches!(self, Self::Address { .. } | Self::Authorities { .. })
    }

    /// Whether the node does not know the requested object.
    pub const fn is_not_found(&self) -> bool {
        matches!(self, Self::Refused { status: 404, .. })
    }

    /// Whether the requested object is unknown, or hidden from this client. The responses of a node do not distinguish these cases.
    pub const fn is_unknown_or_hidden(&self) -> bool {
        matches!(self, Self::Refused { status: 403 | 404, .. })
    }

    /// Whether the node refuses the credentials, or they lack a role.
    pub const fn is_denial(&self) -> bool {
        matches!(self, Self::Unauthorized { .. } | Self::Refused { status: 401 | 403, .. })
    }

    /// Whether this client has refused the certificate of the server.
    pub fn is_refused_certificate(&self) -> bool {
        matches!(self, Self::Tls { source, .. } if source.is_refused_certificate())
    }

    /// Whether the node has not answered at all.
    pub const fn is_silence(&self) -> bool {
        matches!(self, Self::Unreachable { .. } | Self::Tls { .. })
    }

    /// Whether the error may be temporary, as during a restart or an election.
    pub const fn is_temporary(&self) -> bool {
        match self {
            Self::Unreachable { .. } | Self::Tls { .. } => true,
            Self::Refused { status, .. } | Self::Status { status, .. } => matches!(*status, 429 | 502 | 503 | 504),
            Self::UncertainChange(cause) => cause.is_temporary(),
            Self::Unreadable { .. }
            | Self::Address { .. }
            | Self::Authorities { .. }
            | Self::PlainHttp { .. }
            | Self::NoRegistry { .. }
            | Self::Client(_)
            | Self::NeedsAccount { .. }
            | Self::NoOwnAddress { .. }
            | Self::Unauthorized { .. } => false,
        }
    }

    /// The message of the node alone, or else the whole error.
    pub fn reason(&self) -> String {
        if let Self::Refused { message, .. } = self { message.clone() } else { self.to_string() }
    }

    /// Whether the response has this error code.
    pub fn has_code(&self, wanted: ErrorCode) -> bool {
        matches!(self, Self::Refused { code, .. } if code == wanted.as_str())
    }

    /// Whether the request may have taken effect: it may have arrived, and no response rules that out.
    pub fn may_have_applied(&self) -> bool {
        match self {
            Self::Refused { status, .. } | Self::Status { status, .. } => *status >= 500,
            Self::Unreachable { source, .. } | Self::Tls { source, .. } => !matches!(source, SendError::Connect(_)),
            Self::Unreadable { .. } | Self::UncertainChange(_) => true,
            Self::Address { .. }
            | Self::Authorities { .. }
            | Self::PlainHttp { .. }
            | Self::NoRegistry { .. }
            | Self::Client(_)
            | Self::NeedsAccount { .. }
            | Self::NoOwnAddress { .. }
            | Self::Unauthorized { .. } => false,
        }
    }
}

/// Describes an error status. After a `503` the same request may succeed later.
const fn describe_status(status: u16) -> &'static str {
    if status == 503 { "cannot serve the request" } else { "returned an error" }
}

/// The end of a message about a response that is not that of a registry. The other ports of a node send no body.
fn describe_body(body: &str) -> String {
    if body.is_empty() {
        " without a message. Check that it is the registry address of a node".to_owned()
    } else {
        format!(": {body}")
    }
}

/// The request id, for a message.
fn request_id_suffix(id: &Option<String>) -> String {
    id.as_ref().map_or_else(String::new, |id| format!(", request {id}"))
}

/// The reasons of a refusal, each on a line of its own.
fn reason_lines(reasons: &[String]) -> String {
    reasons.iter().map(|reason| format!("\n  {reason}")).collect()
}

/// The credentials that a node does not accept.
fn rejected(attempts: &[String]) -> String {
    if attempts.is_empty() { String::new() } else { format!(", and these do not work:{}", reason_lines(attempts)) }
}

/// Another CA helps only if the server has answered with a certificate.
fn trust_advice(source: &SendError, trust: &str) -> String {
    if source.is_refused_certificate() {
        format!(" (CA certificates: {trust}; --ca uses another file)")
    } else {
        String::new()
    }
}
