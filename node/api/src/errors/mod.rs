//! The table of statuses: the response to each failure. Its matches have no `_` arm, so that a new failure does not
//! compile until it has a status.

mod details;

use crate::protocol::challenge::challenge;
use crate::protocol::headers;
use crate::protocol::route::RouteError;
use axum::body::Body;
use details::{details, pending_entries};
use http::header::{ALLOW, CONTENT_RANGE, CONTENT_TYPE, RANGE, RETRY_AFTER, WWW_AUTHENTICATE};
use http::{HeaderName, HeaderValue, Response, StatusCode};
use portolan_auth::AccessDenied;
use portolan_consensus::UpgradeError;
use portolan_oci::{ErrorBody, ErrorCode, ErrorEntry, ParseError};
use portolan_registry::{
    AccessChangeError, CredentialError, DeletionError, EventError, LeaderChangeError, MemberChangeError, PolicyError,
    ProviderError, Registry, RegistryError, TokenRequestError, UpstreamError,
};
use portolan_registry::{DownstreamError, GateError, ScanError, StorageChangeError};
use serde_json::json;

#[derive(Debug, thiserror::Error)]
pub enum ApiError {
    #[error(transparent)]
    Registry(#[from] RegistryError),
    #[error(transparent)]
    Route(#[from] RouteError),
    /// Too few voters answer to accept a write or to confirm a read.
    #[error("{silent} of {voters} voters do not answer: the cluster accepts no changes until a majority answers")]
    NoMajority {
        /// Number of voters that do not answer this node.
        silent: usize,
        /// Number of all voters.
        voters: usize,
        source: Box<RegistryError>,
    },
    /// The client may not do this, or has to sign in.
    #[error("{denied}")]
    Denied {
        denied: AccessDenied,
        /// URL of the token endpoint. `None` for the admin API, whose clients need no token.
        realm: Option<String>,
    },
    /// A sign-in at an identity provider failed.
    #[error(transparent)]
    Provider(#[from] ProviderError),
    /// Without the host that the client uses, the node does not know the address for signing in.
    #[error("the Host header is missing or invalid; send a host name with an optional port")]
    BadHost,
    #[error("the request has several Authorization headers; send one")]
    TwoCredentials,
    /// The client exceeds `limits.principal_requests`.
    #[error("limit of {limit} requests per second reached; retry later")]
    TooFast { limit: u32 },
    /// The settings of the audit log forbid changes that it cannot record.
    #[error("the audit log cannot be written, so this node accepts no changes (audit.required)")]
    NotAudited,
    #[error(transparent)]
    Invalid(#[from] ParseError),
    /// A concurrency limit is reached: `limits.requests`, `.uploads`, `.downloads`, `.waits` or `.reports`.
    #[error("limit of {limit} concurrent {what} reached; retry later")]
    Busy {
        /// Name of the limited operations, in the plural.
        what: &'static str,
        limit: usize,
    },
    #[error("query parameter {key} {reason}")]
    Query {
        key: &'static str,
        /// The problem and the remedy.
        reason: String,
    },
    #[error("invalid request body: {0}")]
    Json(#[from] serde_json::Error),
    #[error("the request body exceeds {limit} bytes")]
    BodyTooLong {
        /// The limit in bytes.
        limit: usize,
    },
    #[error("the request body ended early")]
    BodyBroken(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("the client sent no data for {idle_ms} ms")]
    BodySilent {
        /// The time limit in milliseconds.
        idle_ms: u64,
    },
    #[error("too many tags in one push; the limit is {limit}")]
    TooManyTags {
        /// Number of tags that one push may move.
        limit: usize,
    },
}

impl ApiError {
    /// The error for a missing query parameter. `advice` says what to give.
    pub(crate) fn missing(key: &'static str, advice: &str) -> Self {
        Self::Query { key, reason: format!("is missing; {advice}") }
    }

    /// Returns [`Self::NoMajority`] instead of an error that a lost majority has caused.
    pub(crate) fn explained(self, registry: &Registry) -> Self {
        use RegistryError as E;
        match self {
            Self::Provider(ProviderError::Registry(source)) => Self::Registry(*source).explained(registry),
            Self::Registry(
                source @ (E::NoQuorum
                | E::NotConfirmed
                | E::Leader(
                    LeaderChangeError::NoLeader | LeaderChangeError::NotTaken | LeaderChangeError::NoCandidate,
                )),
            ) => match registry.admin.lost_majority() {
                Some((silent, voters)) => Self::NoMajority { silent, voters, source: Box::new(source) },
                None => source.into(),
            },
            other => other,
        }
    }
}

/// `Retry-After` in seconds while the cluster is unavailable. An election takes about as long.
const RETRY_SOON: &str = "2";
/// `Retry-After` in seconds for a push that lacks copies.
const RETRY_PUSH: &str = "5";
/// `Retry-After` in seconds at a concurrency limit.
const RETRY_LOAD: &str = "1";

/// Status, code and additional header of an error response.
struct ErrorResponse {
    status: StatusCode,
    code: ErrorCode,
    header: Option<(HeaderName, HeaderValue)>,
}

impl ErrorResponse {
    const fn new(status: StatusCode, code: ErrorCode) -> Self {
        Self { status, code, header: None }
    }

    const fn not_found(code: ErrorCode) -> Self {
        Self::new(StatusCode::NOT_FOUND, code)
    }

    fn with(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.header = Some((name, value));
        self
    }

    fn unavailable(code: ErrorCode, seconds: &'static str) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, code).with(RETRY_AFTER, HeaderValue::from_static(seconds))
    }

    fn too_many() -> Self {
        Self::new(StatusCode::TOO_MANY_REQUESTS, ErrorCode::TooManyRequests)
            .with(RETRY_AFTER, HeaderValue::from_static(RETRY_LOAD))
    }

    /// A push lacks copies. Clients handle 429 better than 503 and 403. docker, podman and skopeo show its message, but
    /// replace that of 503 with "503 Service Unavailable". podman and containerd push the manifest again only after
    /// 429.
    fn pending() -> Self {
        Self::new(StatusCode::TOO_MANY_REQUESTS, ErrorCode::AckPending)
            .with(RETRY_AFTER, HeaderValue::from_static(RETRY_PUSH))
    }

    /// Other content or a hold keeps the content that a client wants to delete.
    fn referred() -> Self {
        Self::new(StatusCode::METHOD_NOT_ALLOWED, ErrorCode::Unsupported)
            .with(ALLOW, HeaderValue::from_static("GET, HEAD"))
    }
}

fn classify(error: &ApiError) -> ErrorResponse {
    match error {
        ApiError::Registry(error) => registry(error),
        ApiError::NoMajority { source, .. } => registry(source),
        ApiError::Route(error) => match error {
            RouteError::NoSuchPath => ErrorResponse::new(StatusCode::NOT_FOUND, ErrorCode::Unsupported),
            RouteError::Method { allow } => ErrorResponse::new(StatusCode::METHOD_NOT_ALLOWED, ErrorCode::Unsupported)
                .with(ALLOW, HeaderValue::from_static(allow)),
            RouteError::Invalid(error) => invalid(error),
            RouteError::NoTag(_) => ErrorResponse::new(StatusCode::NOT_FOUND, ErrorCode::ManifestUnknown),
            RouteError::Missing(_) => ErrorResponse::new(StatusCode::BAD_REQUEST, ErrorCode::DigestInvalid),
        },
        ApiError::Denied { denied, realm } => refused(denied, realm.as_deref()),
        ApiError::Provider(error) => provider(error),
        ApiError::Invalid(error) => invalid(error),
        ApiError::Busy { .. } | ApiError::TooFast { .. } => ErrorResponse::too_many(),
        ApiError::NotAudited => ErrorResponse::unavailable(ErrorCode::Unavailable, RETRY_SOON),
        ApiError::Query { .. }
        | ApiError::Json(_)
        | ApiError::BodyBroken(_)
        | ApiError::BadHost
        | ApiError::TwoCredentials => ErrorResponse::new(StatusCode::BAD_REQUEST, ErrorCode::RequestInvalid),
        ApiError::BodySilent { .. } => ErrorResponse::new(StatusCode::REQUEST_TIMEOUT, ErrorCode::RequestInvalid),
        ApiError::BodyTooLong { .. } => ErrorResponse::new(StatusCode::PAYLOAD_TOO_LARGE, ErrorCode::RequestInvalid),
        // The specification requires this status, because the tags are part of the URL.
        ApiError::TooManyTags { .. } => ErrorResponse::new(StatusCode::URI_TOO_LONG, ErrorCode::TagInvalid),
    }
}

/// 401 if other credentials or a new token may help, 403 if only another role does. Clients look for a challenge after
/// 401 only.
fn refused(denied: &AccessDenied, realm: Option<&str>) -> ErrorResponse {
    match denied {
        AccessDenied::NeedsAdminToken
        | AccessDenied::SignIn { .. }
        | AccessDenied::InvalidToken { .. }
        | AccessDenied::AnonymousToken { .. }
        | AccessDenied::InsufficientScope { .. } => {
            ErrorResponse::new(StatusCode::UNAUTHORIZED, denied.code()).with(WWW_AUTHENTICATE, challenge(denied, realm))
        }
        AccessDenied::Forbidden { .. } | AccessDenied::InheritedProtection { .. } | AccessDenied::ImmutableTag => {
            ErrorResponse::new(StatusCode::FORBIDDEN, denied.code())
        }
        AccessDenied::Guessing { retry_after_s } => ErrorResponse::new(StatusCode::TOO_MANY_REQUESTS, denied.code())
            .with(RETRY_AFTER, HeaderValue::from(*retry_after_s)),
        AccessDenied::Undecided => ErrorResponse::unavailable(denied.code(), RETRY_SOON),
    }
}

/// 404 for an unknown user, robot, group or provider, 400 for requests that are never valid, 403 for a client that has
/// to sign in with its password, 409 for changes that conflict with the state of the cluster.
fn access(error: &AccessChangeError) -> ErrorResponse {
    use AccessChangeError as E;
    match error {
        E::Unknown { .. } => ErrorResponse::new(StatusCode::NOT_FOUND, ErrorCode::AccessUnfit),
        E::Invalid { .. } => ErrorResponse::new(StatusCode::BAD_REQUEST, ErrorCode::RequestInvalid),
        E::SecretNotEnough | E::OutlastsRole { .. } => ErrorResponse::new(StatusCode::FORBIDDEN, ErrorCode::Denied),
        E::UpgradeFirst | E::TooMany { .. } | E::Refused(_) => {
            ErrorResponse::new(StatusCode::CONFLICT, ErrorCode::AccessUnfit)
        }
    }
}

fn credential(error: &CredentialError) -> ErrorResponse {
    match error {
        CredentialError::TooLong { .. } => ErrorResponse::new(StatusCode::BAD_REQUEST, ErrorCode::RequestInvalid),
        CredentialError::NoKey | CredentialError::Unreadable(_) => {
            ErrorResponse::unavailable(ErrorCode::Unavailable, RETRY_SOON)
        }
        CredentialError::MastersDiffer { .. }
        | CredentialError::MasterUnchanged(_)
        | CredentialError::NeverEncrypted => ErrorResponse::new(StatusCode::CONFLICT, ErrorCode::NodeUnfit),
        CredentialError::SettingsChanged => {
            ErrorResponse::new(StatusCode::PRECONDITION_FAILED, ErrorCode::PreconditionFailed)
        }
        CredentialError::File(_) => ErrorResponse::new(StatusCode::INTERNAL_SERVER_ERROR, ErrorCode::Unknown),
    }
}

fn event(error: &EventError) -> ErrorResponse {
    match error {
        EventError::Invalid { .. } => ErrorResponse::new(StatusCode::BAD_REQUEST, ErrorCode::RequestInvalid),
        EventError::CursorGone { .. } => ErrorResponse::new(StatusCode::GONE, ErrorCode::CursorGone),
        EventError::Unknown(_) => ErrorResponse::new(StatusCode::NOT_FOUND, ErrorCode::WebhookUnfit),
        EventError::UnknownSite(_) => ErrorResponse::new(StatusCode::NOT_FOUND, ErrorCode::NameUnknown),
        EventError::HubIncomplete(_) => ErrorResponse::unavailable(ErrorCode::Unavailable, RETRY_SOON),
        EventError::Conflict(_) => ErrorResponse::new(StatusCode::CONFLICT, ErrorCode::WebhookUnfit),
    }
}

/// 403 for a refusal, because clients neither repeat it nor hide its message.
fn gate(error: &GateError) -> ErrorResponse {
    match error {
        GateError::Invalid(_) => ErrorResponse::new(StatusCode::BAD_REQUEST, ErrorCode::RequestInvalid),
        GateError::Unknown(_) => ErrorResponse::new(StatusCode::NOT_FOUND, ErrorCode::GateUnfit),
        GateError::Conflict(_) => ErrorResponse::new(StatusCode::CONFLICT, ErrorCode::GateUnfit),
        GateError::SettingsChanged => {
            ErrorResponse::new(StatusCode::PRECONDITION_FAILED, ErrorCode::PreconditionFailed)
        }
        GateError::Denied(_) | GateError::Quarantined { .. } => {
            ErrorResponse::new(StatusCode::FORBIDDEN, ErrorCode::Denied)
        }
        GateError::Unchecked(_) | GateError::Outdated => ErrorResponse::unavailable(ErrorCode::Unavailable, RETRY_SOON),
    }
}

fn conflict(code: ErrorCode) -> ErrorResponse {
    ErrorResponse::new(StatusCode::CONFLICT, code)
}

fn scan(error: &ScanError) -> ErrorResponse {
    match error {
        ScanError::Invalid(_) => ErrorResponse::new(StatusCode::BAD_REQUEST, ErrorCode::RequestInvalid),
        ScanError::Unknown(_) => ErrorResponse::new(StatusCode::NOT_FOUND, ErrorCode::ScanUnfit),
        ScanError::Conflict(_) => conflict(ErrorCode::ScanUnfit),
        ScanError::SettingsChanged => {
            ErrorResponse::new(StatusCode::PRECONDITION_FAILED, ErrorCode::PreconditionFailed)
        }
    }
}

fn storage(error: &StorageChangeError) -> ErrorResponse {
    use StorageChangeError as E;
    match error {
        E::Invalid(_) => ErrorResponse::new(StatusCode::BAD_REQUEST, ErrorCode::RequestInvalid),
        E::Conflict(_) => conflict(ErrorCode::StorageUnfit),
        E::Changed => ErrorResponse::new(StatusCode::PRECONDITION_FAILED, ErrorCode::PreconditionFailed),
    }
}

fn upstream(error: &UpstreamError) -> ErrorResponse {
    use UpstreamError as E;
    match error {
        E::NotFound | E::Hidden | E::Barred => ErrorResponse::new(StatusCode::NOT_FOUND, ErrorCode::ManifestUnknown),
        E::RateLimited { retry_s } => ErrorResponse::too_many().with(RETRY_AFTER, HeaderValue::from(*retry_s)),
        E::Down(_) | E::Failed(_) => ErrorResponse::unavailable(ErrorCode::Unavailable, RETRY_SOON),
        E::Denied(_) => ErrorResponse::new(StatusCode::FORBIDDEN, ErrorCode::Denied),
        E::Invalid { .. } => ErrorResponse::new(StatusCode::BAD_REQUEST, ErrorCode::RequestInvalid),
        E::Conflict(_) => ErrorResponse::new(StatusCode::CONFLICT, ErrorCode::UpstreamUnfit),
        E::Unknown(_) => ErrorResponse::new(StatusCode::NOT_FOUND, ErrorCode::UpstreamUnfit),
        E::Loop => ErrorResponse::new(StatusCode::LOOP_DETECTED, ErrorCode::UpstreamUnfit),
    }
}

fn invalid_request() -> ErrorResponse {
    ErrorResponse::new(StatusCode::BAD_REQUEST, ErrorCode::RequestInvalid)
}

fn downstream(error: &DownstreamError) -> ErrorResponse {
    match error {
        DownstreamError::Invalid { .. } => invalid_request(),
        DownstreamError::Unknown(_) => ErrorResponse::new(StatusCode::NOT_FOUND, ErrorCode::DownstreamUnfit),
        DownstreamError::Conflict(_) => ErrorResponse::new(StatusCode::CONFLICT, ErrorCode::DownstreamUnfit),
        DownstreamError::Unavailable(_) => ErrorResponse::unavailable(ErrorCode::Unavailable, RETRY_SOON),
    }
}

fn provider(error: &ProviderError) -> ErrorResponse {
    match error {
        ProviderError::Unknown(_) => ErrorResponse::new(StatusCode::NOT_FOUND, ErrorCode::AccessUnfit),
        ProviderError::Refused { .. } | ProviderError::WrongClaims { .. } => {
            ErrorResponse::new(StatusCode::FORBIDDEN, ErrorCode::Denied)
        }
        ProviderError::Unreachable { .. } => ErrorResponse::unavailable(ErrorCode::Unavailable, RETRY_SOON),
        ProviderError::Registry(error) => registry(error),
    }
}

/// Clients retry without a range after 416, which a range outside the blob gets as well, but give up after 400. If
/// there are too many ranges, podman and lazy snapshotters retry with fewer after 400.
fn invalid(error: &ParseError) -> ErrorResponse {
    let status = match error {
        ParseError::Range { .. } => StatusCode::RANGE_NOT_SATISFIABLE,
        ParseError::Name { .. }
        | ParseError::Tag { .. }
        | ParseError::Digest { .. }
        | ParseError::TooManyRanges { .. }
        | ParseError::ContentRange { .. }
        | ParseError::PageSize { .. } => StatusCode::BAD_REQUEST,
    };
    ErrorResponse::new(status, error.code())
}

fn registry(error: &RegistryError) -> ErrorResponse {
    use RegistryError as E;
    match error {
        E::RepoUnknown(_) | E::PolicyUnknown(_) => ErrorResponse::not_found(ErrorCode::NameUnknown),
        E::ManifestUnknown { .. } | E::TagNeverExisted { .. } => ErrorResponse::not_found(ErrorCode::ManifestUnknown),
        E::BlobUnknown { .. } => ErrorResponse::not_found(ErrorCode::BlobUnknown),
        E::UploadUnknown(_) => ErrorResponse::not_found(ErrorCode::BlobUploadUnknown),
        E::ManifestInvalid(error) => ErrorResponse::new(StatusCode::BAD_REQUEST, error.code()),
        E::ManifestTooLarge { .. } | E::BlobTooLarge { .. } => {
            ErrorResponse::new(StatusCode::PAYLOAD_TOO_LARGE, ErrorCode::SizeInvalid)
        }
        E::TooMany { .. } | E::UpgradeFirst { .. } => {
            ErrorResponse::new(StatusCode::BAD_REQUEST, ErrorCode::ManifestInvalid)
        }
        E::ConditionFailed { .. } | E::SettingsChanged => {
            ErrorResponse::new(StatusCode::PRECONDITION_FAILED, ErrorCode::PreconditionFailed)
        }
        E::ChildrenUnknown(_) => ErrorResponse::new(StatusCode::NOT_FOUND, ErrorCode::ManifestBlobUnknown),
        E::DigestMismatch { .. } => ErrorResponse::new(StatusCode::BAD_REQUEST, ErrorCode::DigestInvalid),
        E::SizeMismatch { .. } => ErrorResponse::new(StatusCode::BAD_REQUEST, ErrorCode::SizeInvalid),
        E::OutOfOrder { length, .. } => ErrorResponse::new(StatusCode::RANGE_NOT_SATISFIABLE, ErrorCode::RangeInvalid)
            .with(RANGE, headers::session_range(*length)),
        E::RangeUnsatisfiable { size } => {
            ErrorResponse::new(StatusCode::RANGE_NOT_SATISFIABLE, ErrorCode::RangeInvalid)
                .with(CONTENT_RANGE, headers::text(format!("bytes */{size}")))
        }
        E::ListedByIndex(_) | E::ReferredTo(_) => ErrorResponse::referred(),
        E::Body(_) => ErrorResponse::new(StatusCode::BAD_REQUEST, ErrorCode::BlobUploadInvalid),
        E::Idle { .. } => ErrorResponse::new(StatusCode::REQUEST_TIMEOUT, ErrorCode::BlobUploadInvalid),
        E::Superseded => ErrorResponse::new(StatusCode::CONFLICT, ErrorCode::BlobUploadInvalid),
        E::TooManySessions { .. } | E::Busy(_) => ErrorResponse::too_many(),
        E::AckPending(_) => ErrorResponse::pending(),
        E::NoQuorum
        | E::NotConfirmed
        | E::Unreachable(_)
        | E::OwnerUnreachable(_)
        | E::MemberReport { .. }
        | E::Unplaceable(_)
        | E::Stopping
        | E::Upgrade(UpgradeError::Unavailable) => ErrorResponse::unavailable(ErrorCode::Unavailable, RETRY_SOON),
        E::RegionUnknown { .. } | E::ImageTooLarge { .. } => invalid_request(),
        E::NotWanted { .. } => ErrorResponse::new(StatusCode::CONFLICT, ErrorCode::RegionUnwanted),
        E::Policy(error) => policy(error),
        E::Leader(error) => leader(error),
        E::Members(error) => members(error),
        E::Tokens(error) => tokens(error),
        E::Access(error) => access(error),
        E::Deletion(error) => deletion(error),
        E::Credential(error) => credential(error),
        E::Upstream(error) => upstream(error),
        E::Downstream(error) => downstream(error),
        E::Event(error) => event(error),
        E::Gate(error) => gate(error),
        E::Scan(error) => scan(error),
        E::Storage(error) => storage(error),
        E::NotPromoted(failures) => registry(failures.first().map_or(&E::Stopping, |(_, first)| first)),
        E::Denied(denied) => refused(denied, None),
        // All refusals conflict with the current state of the cluster.
        E::Trust(_) => conflict(ErrorCode::TrustUnfit),
        E::Upgrade(UpgradeError::Blocked(_)) | E::Recovery(_) | E::LevelTooLow(_) => conflict(ErrorCode::NodeUnfit),
        E::StorageFull => ErrorResponse::new(StatusCode::INSUFFICIENT_STORAGE, ErrorCode::StorageFull),
        E::Upgrade(UpgradeError::State(_))
        | E::Store(_)
        | E::View(_)
        | E::Audit(_)
        | E::Refused(_)
        | E::Outcome(_)
        | E::OwnerFailed(_) => ErrorResponse::new(StatusCode::INTERNAL_SERVER_ERROR, ErrorCode::Unknown),
    }
}

/// 400 for settings that are never valid, 409 for settings that conflict with the current state of the cluster.
fn policy(error: &PolicyError) -> ErrorResponse {
    use PolicyError as E;
    let status = match error {
        E::RegionCount { .. }
        | E::Copies { .. }
        | E::AckOfNothing { .. }
        | E::Bound { .. }
        | E::Rate { .. }
        | E::Limits { .. } => StatusCode::BAD_REQUEST,
        E::UnknownRegion { .. }
        | E::Prefixes { .. }
        | E::AckRegions { .. }
        | E::AckCopies { .. }
        | E::VotersInOneRegion { .. }
        | E::Refused(_) => StatusCode::CONFLICT,
    };
    ErrorResponse::new(status, ErrorCode::PolicyInvalid)
}

/// 404 for an unknown node, 409 for a transfer that conflicts with the state of the cluster, 503 if a retry may
/// succeed.
fn leader(error: &LeaderChangeError) -> ErrorResponse {
    match error {
        LeaderChangeError::Unknown { .. } => ErrorResponse::new(StatusCode::NOT_FOUND, ErrorCode::NodeUnfit),
        LeaderChangeError::Unfit { .. } | LeaderChangeError::NoCandidate | LeaderChangeError::NotUnderstood { .. } => {
            ErrorResponse::new(StatusCode::CONFLICT, ErrorCode::NodeUnfit)
        }
        LeaderChangeError::NoLeader | LeaderChangeError::NotTaken => {
            ErrorResponse::unavailable(ErrorCode::Unavailable, RETRY_SOON)
        }
    }
}

/// 404 for an unknown node, 400 for settings that are never valid, 409 for changes that conflict with the current state
/// of the cluster, 412 for settings that another client has changed.
fn members(error: &MemberChangeError) -> ErrorResponse {
    use MemberChangeError as E;
    match error {
        E::Unknown { .. } | E::Removed { .. } => ErrorResponse::new(StatusCode::NOT_FOUND, ErrorCode::NodeUnfit),
        E::UpgradeFirst | E::Objections { .. } | E::Outdated { .. } => {
            ErrorResponse::new(StatusCode::CONFLICT, ErrorCode::NodeUnfit)
        }
        E::VoterCount { .. } | E::RegionCount { .. } => {
            ErrorResponse::new(StatusCode::BAD_REQUEST, ErrorCode::PolicyInvalid)
        }
        E::UnknownRegion { .. } => ErrorResponse::new(StatusCode::CONFLICT, ErrorCode::PolicyInvalid),
        E::SettingsChanged => ErrorResponse::new(StatusCode::PRECONDITION_FAILED, ErrorCode::PreconditionFailed),
    }
}

/// 404 for an unknown token, 400 for requests that are never valid, 409 for those that conflict with the state of the
/// cluster.
fn tokens(error: &TokenRequestError) -> ErrorResponse {
    use TokenRequestError as E;
    match error {
        E::Unknown(_) => ErrorResponse::new(StatusCode::NOT_FOUND, ErrorCode::TokenUnfit),
        E::Invalid { .. } => ErrorResponse::new(StatusCode::BAD_REQUEST, ErrorCode::RequestInvalid),
        E::Unrestricted | E::NoAuthority | E::ReplacedNodeAnswers(_) | E::TooMany { .. } => {
            ErrorResponse::new(StatusCode::CONFLICT, ErrorCode::TokenUnfit)
        }
    }
}

/// 404 for content that was deleted or is not in the trash, 405 for content that a hold keeps, and 409 for requests
/// that conflict with the current state, 412 for settings that another client has changed. 403 for a push that settings
/// forbid: clients neither repeat it nor hide its message.
fn deletion(error: &DeletionError) -> ErrorResponse {
    use DeletionError as E;
    match error {
        E::InTrash { .. } | E::Purged { .. } | E::NotInTrash(_) => {
            ErrorResponse::new(StatusCode::NOT_FOUND, ErrorCode::ManifestUnknown)
        }
        E::UnknownBlob(_) => ErrorResponse::new(StatusCode::NOT_FOUND, ErrorCode::BlobUnknown),
        E::Held { .. } => ErrorResponse::referred(),
        E::Immutable { .. } | E::QuotaFull { .. } => ErrorResponse::new(StatusCode::FORBIDDEN, ErrorCode::Denied),
        E::RestoreExpired(_) => ErrorResponse::new(StatusCode::CONFLICT, ErrorCode::ManifestUnknown),
        E::Incomplete { .. } => ErrorResponse::new(StatusCode::CONFLICT, ErrorCode::ManifestBlobUnknown),
        E::TagMoved { .. }
        | E::Paused { .. }
        | E::NotReady
        | E::AwaitsMembers { .. }
        | E::AwaitsComparison { .. }
        | E::AfterRecovery { .. }
        | E::AfterDowntime { .. } => ErrorResponse::new(StatusCode::CONFLICT, ErrorCode::Unsupported),
        E::Invalid { .. } => ErrorResponse::new(StatusCode::BAD_REQUEST, ErrorCode::RequestInvalid),
        E::SettingsChanged => ErrorResponse::new(StatusCode::PRECONDITION_FAILED, ErrorCode::PreconditionFailed),
    }
}

/// Builds the response to a failure, and logs the failure. For most server errors, the response has only the code, a
/// general message and the request id. The log has the cause.
pub fn respond(error: &ApiError, request_id: &str) -> Response<Body> {
    let ErrorResponse { status, code, header } = classify(error);
    let message = match error {
        ApiError::Provider(ProviderError::Unreachable { provider, .. }) => {
            format!("cannot reach identity provider {provider}; retry later")
        }
        ApiError::Registry(RegistryError::Store(_)) => {
            "the storage of this node has failed; retry at another node, and see `portolan cluster status`".to_owned()
        }
        _ if status.is_server_error() && !is_public(error) => public_message(code).to_owned(),
        _ => error.to_string(),
    };
    let cause = if let ApiError::Registry(cause) = error { Some(cause) } else { None };
    let mut entries: Vec<ErrorEntry> = cause
        .and_then(details)
        .unwrap_or_default()
        .into_iter()
        .map(|detail| ErrorEntry { code, message: message.clone(), detail: Some(detail) })
        .chain(cause.into_iter().flat_map(pending_entries))
        .collect();
    if entries.is_empty() {
        let detail = status.is_server_error().then(|| json!({ "request_id": request_id }));
        entries.push(ErrorEntry { code, message, detail });
    }
    log(status, error, request_id);
    let body = serde_json::to_vec(&ErrorBody { errors: entries }).unwrap_or_default();
    let mut response = Response::new(Body::from(body));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    if let Some((name, value)) = header {
        response.headers_mut().insert(name, value);
    }
    response
}

/// ERROR means that an operator has to act, so it is reserved for defects and broken disks.
fn log(status: StatusCode, error: &ApiError, request_id: &str) {
    match status {
        StatusCode::INTERNAL_SERVER_ERROR => {
            tracing::error!(request_id, error = error as &(dyn std::error::Error + 'static), "request failed");
        }
        status if status.is_server_error() || matches!(error, ApiError::Registry(RegistryError::AckPending(_))) => {
            tracing::warn!(request_id, %error, "request not served");
        }
        _ => tracing::debug!(request_id, %error, %status, "request refused"),
    }
}

/// Whether clients may read the message of a server error, because it has no internals and helps them.
fn is_public(error: &ApiError) -> bool {
    matches!(
        error,
        ApiError::NoMajority { .. }
            | ApiError::NotAudited
            | ApiError::Registry(RegistryError::MemberReport { .. })
            | ApiError::Registry(RegistryError::Unplaceable(_) | RegistryError::Event(EventError::HubIncomplete(_)))
            | ApiError::Registry(RegistryError::Upstream(_) | RegistryError::Gate(_) | RegistryError::NotPromoted(_))
            | ApiError::Registry(RegistryError::Downstream(_))
            | ApiError::Denied { .. }
            | ApiError::Registry(RegistryError::Denied(_) | RegistryError::Credential(CredentialError::NoKey))
    )
}

fn public_message(code: ErrorCode) -> &'static str {
    match code {
        ErrorCode::Unavailable => "temporarily unavailable; retry after the time in Retry-After",
        ErrorCode::StorageFull => "the storage is full; free disk space on the nodes, or push later",
        _ => "internal error; the log of the registry has the cause under this request id",
    }
}

#[cfg(test)]
mod tests;
