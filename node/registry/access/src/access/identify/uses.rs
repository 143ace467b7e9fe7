//! The days on which secrets were used. The node records them together, because each record is a write of the whole
//! cluster.

use parking_lot::Mutex;
use portolan_meta::command::SecretUse;
use portolan_meta::id::PrincipalId;
use portolan_meta::limits::USES_PER_RECORD;
use portolan_units::time::DAY_MS;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// Time between two records.
const INTERVAL: Duration = Duration::from_secs(10 * 60);
/// Number of uses that wait to be recorded. Further ones are recorded on the next day.
const WAITING: usize = 10_000;

#[derive(Default)]
pub(crate) struct SecretUses(Mutex<WaitingUses>);

#[derive(Default)]
struct WaitingUses {
    /// The day of the last use, by principal and number of the secret.
    days: BTreeMap<(PrincipalId, u32), u64>,
    recorded: Option<Instant>,
}

/// The beginning of the day after this time.
pub(crate) const fn next_day_ms(now_ms: u64) -> u64 {
    day_ms(now_ms).saturating_add(DAY_MS)
}

const fn day_ms(now_ms: u64) -> u64 {
    now_ms - now_ms % DAY_MS
}

impl SecretUses {
    /// Notes a use. `known_ms`: the last day that the cluster knows.
    pub(crate) fn note(&self, principal: PrincipalId, secret: u32, known_ms: u64, now_ms: u64) {
        let day_ms = day_ms(now_ms);
        if known_ms >= day_ms {
            return;
        }
        let mut uses = self.0.lock();
        if uses.days.len() < WAITING || uses.days.contains_key(&(principal, secret)) {
            uses.days.insert((principal, secret), day_ms);
        }
    }

    /// The uses to record now. Empty if the last record is recent.
    pub(crate) fn due(&self, now: Instant) -> Vec<SecretUse> {
        let uses = self.0.lock();
        if uses.recorded.is_some_and(|at| now.saturating_duration_since(at) < INTERVAL) {
            return Vec::new();
        }
        let uses = uses.days.iter().take(USES_PER_RECORD);
        uses.map(|((principal, secret), day_ms)| SecretUse { principal: *principal, secret: *secret, day_ms: *day_ms })
            .collect()
    }

    /// Forgets uses that the cluster has recorded.
    pub(crate) fn recorded(&self, recorded: &[SecretUse], now: Instant) {
        let mut uses = self.0.lock();
        uses.recorded = Some(now);
        for SecretUse { principal, secret, day_ms } in recorded {
            if uses.days.get(&(*principal, *secret)) == Some(day_ms) {
                uses.days.remove(&(*principal, *secret));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{DAY_MS, INTERVAL, SecretUses, next_day_ms};
    use portolan_meta::command::SecretUse;
    use portolan_meta::id::PrincipalId;
    use tokio::time::Instant;

    #[test]
    fn a_secret_is_recorded_once_a_day() {
        let (uses, now, ci) = (SecretUses::default(), Instant::now(), PrincipalId(12));
        let today = 20_000 * DAY_MS;
        uses.note(ci, 1, today, today + 5);
        assert_eq!(uses.due(now), [], "the cluster knows the day");
        uses.note(ci, 1, today - DAY_MS, today + 5);
        uses.note(ci, 1, today - DAY_MS, today + 9);
        let expected = [SecretUse { principal: ci, secret: 1, day_ms: today }];
        assert_eq!(uses.due(now), expected);
        assert_eq!(uses.due(now), expected, "a record may fail");
        uses.recorded(&expected, now);
        uses.note(ci, 2, 0, today);
        assert_eq!(uses.due(now), [], "the last record is recent");
        assert_eq!(uses.due(now + INTERVAL).len(), 1);
        assert_eq!(next_day_ms(today + 5), today + DAY_MS);
    }
}
