//! The boot-time clock, which counts from the machine's start and continues while the machine sleeps.

use rustix::time::{ClockId, clock_gettime};
use std::time::Duration;

/// Converts to whole milliseconds; larger values become `u64::MAX`.
pub(crate) fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

/// A moment on the boot-time clock. A suspension counts as elapsed time, so older data does not look current after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BootInstant(Duration);

impl BootInstant {
    /// Returns the current moment.
    #[must_use]
    pub fn now() -> Self {
        let now = clock_gettime(ClockId::Boottime);
        // Neither is negative, because the clock counts from the machine's start.
        let (seconds, nanos) = (u64::try_from(now.tv_sec).unwrap_or(0), u32::try_from(now.tv_nsec).unwrap_or(0));
        Self(Duration::new(seconds, nanos))
    }

    /// Returns the time since this moment.
    #[must_use]
    pub fn elapsed(self) -> Duration {
        Self::now().0.saturating_sub(self.0)
    }

    /// Milliseconds since the machine's start.
    pub(crate) fn millis(self) -> u64 {
        millis(self.0)
    }
}
