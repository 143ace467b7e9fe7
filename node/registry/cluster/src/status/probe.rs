//! Failures of use cases that concern the whole cluster. Pings carry them, and the status shows each kind once.

use super::warnings::Warning;
use std::sync::Arc;

/// The warnings that have a probe.
pub(super) const PROBED: &[fn(String) -> Warning] = &[
    Warning::UsersMissing,
    Warning::BucketFailing,
    Warning::CredentialsUnreadable,
    Warning::EncryptionFailing,
    Warning::IntentsExpiring,
    Warning::UpstreamFailing,
    Warning::TagsWithheld,
    Warning::GateSuspended,
    Warning::WebhookFailing,
    Warning::SiteFailing,
    Warning::DownstreamFailing,
    Warning::DownstreamWithdrawn,
];

/// Under this name a node reports its own mode of access, unless the whole cluster enforces roles.
pub const OWN_ACCESS: &str = "own_access";

/// Asks a use case whether it fails. It runs several times a second, so it only reads memory.
pub struct FailureProbe {
    pub(super) name: &'static str,
    pub(super) failure: Box<dyn Fn() -> Option<String> + Send + Sync>,
}

impl FailureProbe {
    /// `name`: that of the warning. `failure` returns its details.
    pub fn new<T: Send + Sync + 'static>(
        name: &'static str,
        use_case: &Arc<T>,
        failure: fn(&T) -> Option<String>,
    ) -> Self {
        let use_case = Arc::clone(use_case);
        Self { name, failure: Box::new(move || failure(&use_case)) }
    }
}
