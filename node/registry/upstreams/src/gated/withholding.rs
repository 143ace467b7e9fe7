//! The answer of a resolver about an image that does not pass, and the error that a client gets for it.

use portolan_oci::{Digest, RepoName};
use portolan_registry_base::error::GateError;
use portolan_registry_content::gating::CacheVerdict;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Longest time for which a refusal is remembered.
const REFUSAL_VALID: Duration = Duration::from_secs(30);
const REASON_CHARS: usize = 2_048;
/// The reason that a dry run gives for an image that the cache has not seen yet.
pub(super) const UNSEEN: &str = "its minimum age has not begun; pull or import it to start that time";

/// Why a cache does not serve an image yet.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Withholding {
    pub(crate) digest: Digest,
    pub(crate) reason: String,
    /// Whether it fails a check that waiting does not change.
    pub(crate) is_refused: bool,
    /// Whether it only lacks a scan, or a signature that cannot be read now.
    pub(crate) is_pending: bool,
    young_until_ms: Option<u64>,
    /// See [`portolan_meta::cache_gate::revision`].
    pub(super) revision: Option<u64>,
}

impl Withholding {
    pub(super) fn new(digest: Digest, verdict: &CacheVerdict, revision: Option<u64>) -> Self {
        Self {
            digest,
            reason: format!("{:.REASON_CHARS$}", verdict.reasons.join("; ")),
            is_refused: verdict.is_refused,
            is_pending: verdict.is_pending(),
            young_until_ms: verdict.young_until_ms,
            revision,
        }
    }

    /// The time for which nodes remember it, at most `check`. `has_older` says whether an older image is served instead.
    pub(crate) fn valid(&self, check: Duration, has_older: bool, now_ms: u64) -> Duration {
        let young = self.young_until_ms.map(|until_ms| Duration::from_millis(until_ms.saturating_sub(now_ms)));
        let limit = match young {
            Some(young) if has_older => young,
            Some(young) => young.min(REFUSAL_VALID),
            None if self.is_pending && !has_older => Duration::ZERO,
            None => REFUSAL_VALID,
        };
        check.min(limit)
    }

    pub(crate) fn error(&self, repo: &RepoName) -> GateError {
        let image = format!("{repo}@{}", self.digest);
        let reason = &self.reason;
        if self.is_pending {
            return GateError::Unchecked(format!("{image} is not checked yet: {reason}"));
        }
        GateError::Denied(format!(
            "{image} is withheld: {reason}. A maintainer can run `portolan gate override {image} --reason TEXT`"
        ))
    }
}
