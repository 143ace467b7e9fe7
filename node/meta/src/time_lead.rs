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

/// Converts the ends of roles, secrets and waits between the cluster time and the clocks, by which people and settings
/// files read and give them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Calendar {
    lead_ms: u64,
}

impl Calendar {
    /// Only a lead after a start with clocks in the future counts. Any other one may be the lag of clocks that are behind.
    #[must_use]
    pub fn new(lead: Option<TimeLead>) -> Self {
        Self { lead_ms: lead.filter(|lead| lead.jumped_ms.is_some()).map_or(0, |lead| lead.lead_ms) }
    }

    /// Returns the date that the clocks show when the cluster time reaches `cluster_ms`.
    #[must_use]
    pub const fn date_ms(self, cluster_ms: u64) -> u64 {
        cluster_ms.saturating_sub(self.lead_ms)
    }

    /// Returns the cluster time at which the clocks show `date_ms`.
    #[must_use]
    pub const fn cluster_ms(self, date_ms: u64) -> u64 {
        date_ms.saturating_add(self.lead_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::{Calendar, TimeLead};

    #[test]
    fn dates_lack_only_the_lead_after_a_start_in_the_future() {
        let lead = |jumped_ms| Some(TimeLead { lead_ms: 5_000, since_ms: 100, jumped_ms });

        for (lead, date_ms) in [(None, 7_000), (lead(None), 7_000), (lead(Some(90)), 2_000)] {
            let calendar = Calendar::new(lead);
            assert_eq!(calendar.date_ms(7_000), date_ms, "{lead:?}");
            assert_eq!(calendar.cluster_ms(date_ms), 7_000, "{lead:?}");
        }
    }

    #[test]
    fn only_a_moment_between_the_start_of_the_lead_and_the_present_is_shifted() {
        let lead = TimeLead { lead_ms: 5_000, since_ms: 100, jumped_ms: None };
        let wall_ms = 200;

        for (moment_ms, expected) in [(99, 99), (100, 5_100), (200, 5_200), (201, 201)] {
            assert_eq!(lead.stamp_at(moment_ms, wall_ms), expected, "{moment_ms}");
        }
    }
}
