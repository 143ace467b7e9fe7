//! The work that has failed, and when it is tried again.

use super::terms::{FailureKind, SiteFacts, StepFailure, WorkItem};
use std::collections::BTreeMap;

/// With its random part, a minute.
const MAX_PAUSE_MS: u64 = 40_000;
/// Number of failures of the link or the hub from which a release counts as failing.
const TOLERATED_FAILURES: u32 = 3;

/// The pause after a number of failures.
pub(crate) fn backoff_ms(failures: u32, limit_ms: u64, spread: f64) -> u64 {
    ((500_u64 << failures.min(10)).min(limit_ms) as f64 * spread) as u64
}

#[derive(Debug)]
pub(super) struct FailedWork {
    pub(super) kind: FailureKind,
    pub(super) at_ms: u64,
    count: u32,
    retry_ms: u64,
    /// The last error that the site reports.
    reported: Option<String>,
}

#[derive(Debug, Default)]
pub(super) struct Failures(BTreeMap<WorkItem, FailedWork>);

impl Failures {
    pub(super) fn note(&mut self, item: WorkItem, StepFailure { kind, text }: StepFailure, site: &SiteFacts<'_>) {
        let known = self.0.remove(&item);
        let count = known.as_ref().map_or(0, |known| known.count) + 1;
        let is_reported = match kind {
            FailureKind::Throttled | FailureKind::Held => false,
            FailureKind::Link => count >= TOLERATED_FAILURES,
            FailureKind::Denied | FailureKind::Refused | FailureKind::NoRoom => true,
        };

        let earlier = known.and_then(|known| known.reported).filter(|_| kind != FailureKind::Held);
        let reported = is_reported.then_some(text).or(earlier);
        let retry_ms = site.now_ms + backoff_ms(count + 1, MAX_PAUSE_MS, site.spread);
        self.0.insert(item, FailedWork { kind, at_ms: site.now_ms, count, retry_ms, reported });
    }

    pub(super) fn get(&self, item: &WorkItem) -> Option<&FailedWork> {
        self.0.get(item)
    }

    pub(super) fn kind(&self, item: &WorkItem) -> Option<FailureKind> {
        self.get(item).map(|failed| failed.kind)
    }

    pub(super) fn is_due(&self, item: &WorkItem, now_ms: u64) -> bool {
        self.get(item).is_none_or(|failed| failed.retry_ms <= now_ms)
    }

    pub(super) fn forget(&mut self, item: &WorkItem) {
        self.0.remove(item);
    }

    pub(super) fn retain(&mut self, mut is_kept: impl FnMut(&WorkItem, FailureKind) -> bool) {
        self.0.retain(|item, failed| is_kept(item, failed.kind));
    }

    /// Makes everything due. An error is reported until its work succeeds.
    pub(super) fn retry_all(&mut self) {
        for failed in self.0.values_mut() {
            failed.count = 0;
            failed.retry_ms = 0;
        }
    }

    /// The first error to report. Those of orders come first.
    pub(super) fn error(&self, is_shown: impl Fn(FailureKind) -> bool) -> Option<&String> {
        self.0.values().filter(|failed| is_shown(failed.kind)).find_map(|failed| failed.reported.as_ref())
    }
}
