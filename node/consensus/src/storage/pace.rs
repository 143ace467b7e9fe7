//! Keeps transfers of the state within a bandwidth limit.

use std::time::Duration;
use tokio::time::Instant;

/// Delays a transfer, over all its streams together. Without a limit by default.
#[derive(Debug, Default)]
pub(crate) struct TransferPace {
    bytes_per_second: Option<u64>,
    /// Time from which further bytes are within the limit.
    free_at: Option<Instant>,
}

impl TransferPace {
    pub(crate) fn limited(bytes_per_second: u64) -> Self {
        Self { bytes_per_second: Some(bytes_per_second), free_at: None }
    }

    pub(crate) fn set_limit(&mut self, bytes_per_second: Option<u64>) {
        self.bytes_per_second = bytes_per_second;
    }

    /// Counts bytes, and returns the time to wait before the transfer continues. If the receiver waits, the window of
    /// the connection slows the sender down.
    pub(crate) fn delay(&mut self, bytes: u64, now: Instant) -> Duration {
        let Some(limit) = self.bytes_per_second else {
            self.free_at = None;
            return Duration::ZERO;
        };
        let took = Duration::from_micros(bytes.saturating_mul(1_000_000) / limit.max(1));
        let free_at = self.free_at.map_or(now, |at| at.max(now)) + took;
        self.free_at = Some(free_at);
        free_at.saturating_duration_since(now)
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Instant, TransferPace};

    #[test]
    fn all_streams_of_a_transfer_share_the_limit() {
        let (mut pace, now) = (TransferPace::default(), Instant::now());
        assert_eq!(pace.delay(1_000, now), Duration::ZERO);
        pace.set_limit(Some(1_000));
        assert_eq!(pace.delay(500, now), Duration::from_millis(500));
        assert_eq!(pace.delay(500, now), Duration::from_secs(1));
        let later = now + Duration::from_secs(10);
        assert_eq!(pace.delay(100, later), Duration::from_millis(100), "unused time must not allow a burst");
        pace.set_limit(None);
        assert_eq!(pace.delay(1_000, later), Duration::ZERO);
    }
}
