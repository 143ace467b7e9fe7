//! Finds secrets that end soon although programs still use them.

use super::warnings::EndingSecret;
use parking_lot::Mutex;
use portolan_consensus::Consensus;
use portolan_meta::access;
use portolan_meta::query::calendar;
use portolan_meta::row::{PrincipalActivityRow, PrincipalKind, PrincipalRow};
use portolan_meta::view::{View, ViewError};
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::state::{LongReads, StateReader};
use portolan_registry_base::telemetry;
use portolan_units::time::DAY_MS;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

/// Time since the last use for which a secret counts as used.
const USED_MS: u64 = 30 * DAY_MS;
/// Time before the end of a secret from which on there is a warning.
const SOON_MS: u64 = 3 * DAY_MS;
/// Shortest time between two searches, each of which reads all users and robots.
const INTERVAL: Duration = Duration::from_secs(60);
/// Time after which the search is repeated in any case: uses of secrets do not count as changes of the rows.
const MAX_AGE: Duration = Duration::from_secs(10 * 60);
/// Number of users and robots that are read at a time.
const PAGE: usize = 1_000;

pub(crate) struct SecretEndWatch {
    consensus: Arc<Consensus>,
    reader: Arc<StateReader>,
    long_reads: Arc<LongReads>,
    /// All used secrets with an end, the first end first.
    found: Mutex<Vec<EndingSecret>>,
}

impl SecretEndWatch {
    pub(crate) fn new(consensus: &Arc<Consensus>, reader: &Arc<StateReader>, long_reads: &Arc<LongReads>) -> Self {
        let (consensus, reader, long_reads) = (Arc::clone(consensus), Arc::clone(reader), Arc::clone(long_reads));
        Self { consensus, reader, long_reads, found: Mutex::default() }
    }

    /// The secrets that end soon, each with its end by the clocks. At most a minute old.
    pub(crate) fn soon(&self, now_ms: u64) -> Vec<EndingSecret> {
        // A late date is better than no warning.
        let calendar = self.reader.local().read(calendar).unwrap_or_default();
        let by_clocks =
            |secret: &EndingSecret| EndingSecret { ends_ms: calendar.date_ms(secret.ends_ms), ..secret.clone() };

        let found = self.found.lock();
        let is_soon =
            |secret: &&EndingSecret| secret.ends_ms > now_ms && secret.ends_ms <= now_ms.saturating_add(SOON_MS);
        found.iter().filter(is_soon).map(by_clocks).collect()
    }

    /// Searches again when rows change, until the node stops.
    pub(crate) async fn run_until(&self, stop: &CancellationToken) {
        let mut ticks = interval(INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut last = None;
        while stop.run_until_cancelled(ticks.tick()).await.is_some() {
            let revision = self.consensus.access_revision();
            if last.is_none_or(|(known, at): (u64, Instant)| known != revision || at.elapsed() >= MAX_AGE) {
                match stop.run_until_cancelled(self.search()).await {
                    Some(Ok(())) => last = Some((revision, Instant::now())),
                    Some(Err(error)) => tracing::error!(%error, "cannot read the ends of secrets"),
                    None => return,
                }
            }
            self.record();
        }
    }

    async fn search(&self) -> Result<(), RegistryError> {
        let (view, now_ms) = (self.reader.local(), self.consensus.time().at_ms);
        let found = self.long_reads.run(move || view.read(|view| ending_secrets(view, now_ms))).await??;
        *self.found.lock() = found;
        Ok(())
    }

    fn record(&self) {
        let now_ms = self.consensus.time().at_ms;
        let next_ms = self.found.lock().iter().map(|secret| secret.ends_ms).find(|ends_ms| *ends_ms > now_ms);
        let left = next_ms.map_or(f64::INFINITY, |ends_ms| Duration::from_millis(ends_ms - now_ms).as_secs_f64());
        telemetry::access_secret_ends().set(left);
    }
}

/// All secrets that were used recently and have an end, the first end first.
fn ending_secrets(view: &dyn View, now_ms: u64) -> Result<Vec<EndingSecret>, ViewError> {
    let (mut found, mut after) = (Vec::new(), None);
    loop {
        let page = access::principals(view, None, after, PAGE)?;
        for (id, row) in page.iter().filter(|(_, row)| row.secrets.iter().any(|secret| secret.until_ms.is_some())) {
            found.extend(ending_secrets_of(row, &access::activity(view, *id)?, now_ms));
        }
        if page.len() < PAGE {
            break;
        }
        after = page.last().map(|(id, _)| *id);
    }
    found.sort_by_key(|secret| secret.ends_ms);
    Ok(found)
}

fn ending_secrets_of(
    row: &PrincipalRow,
    activity: &PrincipalActivityRow,
    now_ms: u64,
) -> impl Iterator<Item = EndingSecret> {
    row.secrets.iter().filter_map(move |secret| {
        let ends_ms = secret.until_ms.filter(|until_ms| row.is_enabled && *until_ms > now_ms)?;
        let used_ms = *activity.used_ms.get(&secret.number)?;
        // Another secret that lasts longer has been used since.
        let is_replaced = row.secrets.iter().any(|other| {
            activity.used_ms.get(&other.number).is_some_and(|other_ms| *other_ms > used_ms)
                && other.until_ms.is_none_or(|until_ms| until_ms > ends_ms)
        });
        (now_ms < used_ms.saturating_add(USED_MS) && !is_replaced).then(|| EndingSecret {
            owner: row.name.clone(),
            is_of_robot: row.kind == PrincipalKind::Robot,
            ends_ms,
        })
    })
}

#[cfg(test)]
mod tests {
    use super::{DAY_MS, ending_secrets_of};
    use portolan_meta::row::{PrincipalActivityRow, PrincipalKind, PrincipalRow, SecretRow};

    #[test]
    fn only_secrets_that_programs_still_use_are_reported() {
        let now_ms = 100 * DAY_MS;
        let day = |days: u64| days * DAY_MS;
        for (secrets, expected) in [
            // The day of the last use, and the end.
            (&[(100, Some(102))][..], &[102][..]),
            (&[(100, None)], &[]),
            (&[(0, Some(102))], &[]),
            (&[(69, Some(102))], &[]),
            (&[(100, Some(99))], &[]),
            // Some programs have the new secret already.
            (&[(99, Some(102)), (100, None)], &[]),
            (&[(100, Some(102)), (100, None)], &[102]),
            (&[(99, Some(102)), (100, Some(101))], &[102, 101]),
        ] {
            let secret = |(number, (_, until)): (u32, &(u64, Option<u64>))| SecretRow {
                number,
                label: String::new(),
                hash: [0; 32],
                until_ms: until.map(day),
                networks: Vec::new(),
                created_ms: 0,
            };
            let used = (1..).zip(secrets).filter(|(_, (used, _))| *used > 0);
            let used_ms = used.map(|(number, (used, _))| (number, day(*used))).collect();
            let activity = PrincipalActivityRow { confirmed_ms: 0, used_ms };
            let row = PrincipalRow {
                name: "ci".to_owned(),
                kind: PrincipalKind::Robot,
                is_enabled: true,
                epoch: 0,
                home: None,
                password: None,
                secrets: (1..).zip(secrets).map(secret).collect(),
                next_secret: 9,
                workloads: Vec::new(),
                groups: [].into(),
                external: None,
                created_ms: 0,
                created_by: String::new(),
            };
            let found = ending_secrets_of(&row, &activity, now_ms);
            let found: Vec<u64> = found.map(|secret| secret.ends_ms / DAY_MS).collect();
            assert_eq!(found, expected, "{secrets:?}");
        }
    }
}
