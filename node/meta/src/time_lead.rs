//! The distance by which the cluster time is ahead of the clocks, after they have been corrected backwards.
//!
//! The cluster time never goes back. Without this row, a cluster that is ahead could not tell how long it was stopped, so
//! its roles and secrets would outlast each stop.

use serde::{Deserialize, Serialize};

/// See the module.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimeLead {
    pub lead_ms: u64,
    /// The time of the clocks at which the leader first noticed the lead.
    pub since_ms: u64,
    /// Set if a start with clocks in the future has caused the lead: the time stamps up to this one precede that start.
    /// Without such a start, the clocks may be behind now instead.
    pub jumped_ms: Option<u64>,
}

impl TimeLead {
    /// Returns the time that the cluster has skipped since a time stamp. It does not count as age.
    #[must_use]
    pub fn skipped_since(self, stamp_ms: u64) -> u64 {
        if Some(stamp_ms) <= self.jumped_ms { self.lead_ms } else { 0 }
    }

    /// Returns the cluster time of a moment that a person names. A moment after `wall_ms`, the present time of the
    /// clocks, is a date from the history, and so a cluster time already.
    #[must_use]
    pub fn stamp_at(self, moment_ms: u64, wall_ms: u64) -> u64 {
        if (self.since_ms..=wall_ms).contains(&moment_ms) { moment_ms.saturating_add(self.lead_ms) } else { moment_ms }
    }
}

#[cfg(test)]
mod tests {
    use super::TimeLead;

    #[test]
    fn only_a_moment_between_the_start_of_the_lead_and_the_present_is_shifted() {
        let lead = TimeLead { lead_ms: 5_000, since_ms: 100, jumped_ms: None };
        let wall_ms = 200;

        for (moment_ms, expected) in [(99, 99), (100, 5_100), (200, 5_200), (201, 201)] {
            assert_eq!(lead.stamp_at(moment_ms, wall_ms), expected, "{moment_ms}");
        }
    }
}
