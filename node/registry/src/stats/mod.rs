//! Usage statistics: pulls, pushes, bytes served, and stored sizes. [`crate::PullTimes`] reports the counts.
//!
//! `report`: requests and responses. `counts` and `sizes` read the rows. `upkeep`: the leader measures the sizes, and
//! rolls old days up into months.

mod counts;
mod report;
mod sizes;
#[cfg(test)]
mod tests;
mod upkeep;

pub use portolan_meta::scan::DAY_MS;
pub use portolan_registry_deletion::lifecycle::{ManifestRequest, UseCounter};
pub use report::{
    RegionTrend, SizeTrend, SizesReport, StatsEntry, StatsGrouping, StatsReport, StatsSelection, TrendReport,
};

use parking_lot::Mutex;
use portolan_meta::level::{STATS, level};
use portolan_meta::view::View;
use portolan_registry_access::access::Readable;
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::layers::LowerLayers;
use portolan_registry_base::state::StateServices;
use portolan_registry_cluster::members::free_bytes;
use portolan_workers::WorkerSet;
use std::time::{Duration, Instant};

/// A report that takes this long is reused, because each open page of the console repeats it.
const SLOW_READ: Duration = Duration::from_millis(20);
/// It is reused for this multiple of its duration.
const REUSE_FACTOR: u32 = 100;
const MAX_REUSE: Duration = Duration::from_secs(15);
const MAX_REUSED: usize = 8;

/// Requests, each with its report and the end of its reuse.
type ReusedReports<K, T> = Mutex<Vec<(K, T, Instant)>>;

/// Reads the statistics from the local state. They lag by seconds anyway, so no read waits for a leader.
pub struct UsageStats {
    layers: LowerLayers,
    state: StateServices,
    counts: ReusedReports<(StatsSelection, StatsGrouping, usize), StatsReport>,
    trends: ReusedReports<StatsSelection, TrendReport>,
}

impl UsageStats {
    pub(crate) fn start(layers: &LowerLayers, state: &StateServices, workers: &WorkerSet) -> Self {
        upkeep::start(&layers.consensus, state, workers);
        Self { layers: layers.clone(), state: state.clone(), counts: Mutex::default(), trends: Mutex::default() }
    }

    /// Returns the counts of the first `n` groups.
    ///
    /// # Errors
    /// `LevelTooLow`, `TooMany`, `View`.
    pub async fn counts(
        &self,
        wanted: StatsSelection,
        by: StatsGrouping,
        n: usize,
    ) -> Result<StatsReport, RegistryError> {
        let request = (wanted.clone(), by, n);
        reuse(&self.counts, request, self.read(move |view, today| counts::grouped(view, &wanted, today, by, n))).await
    }

    /// Returns the pulls per day and region.
    ///
    /// # Errors
    /// `LevelTooLow`, `View`.
    pub async fn trend(&self, wanted: StatsSelection) -> Result<TrendReport, RegistryError> {
        reuse(&self.trends, wanted.clone(), self.read(move |view, today| counts::trend(view, &wanted, today))).await
    }

    /// Returns the `n` largest readable repositories and the readable quotas; for an observer, all quotas and regions.
    ///
    /// # Errors
    /// `LevelTooLow`, `View`.
    pub async fn sizes(&self, readable: Readable, is_observer: bool, n: usize) -> Result<SizesReport, RegistryError> {
        let layers = self.layers.clone();
        self.read(move |view, today| {
            let free = is_observer.then(|| free_bytes(&layers.blobs, &layers.consensus.status()));
            Ok(SizesReport {
                repositories: sizes::largest(view, &readable, today, n)?,
                quotas: sizes::quotas(view, if is_observer { &Readable::All } else { &readable }, today)?,
                regions: free.map(|free| sizes::regions(view, &free, today)).transpose()?.unwrap_or_default(),
            })
        })
        .await
    }

    async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&dyn View, u64) -> Result<T, RegistryError> + Send + 'static,
    ) -> Result<T, RegistryError> {
        let (state, today) = (self.state.reader.local(), self.state.reader.now_ms() / DAY_MS);
        if state.read(level)? < STATS {
            return Err(RegistryError::LevelTooLow("usage statistics"));
        }
        self.state.long_reads.run(move || state.read(|view| read(view, today))).await?
    }
}

async fn reuse<K: PartialEq, T: Clone>(
    reports: &ReusedReports<K, T>,
    request: K,
    read: impl Future<Output = Result<T, RegistryError>>,
) -> Result<T, RegistryError> {
    let began = Instant::now();
    reports.lock().retain(|(_, _, until)| *until > began);
    if let Some((_, report, _)) = reports.lock().iter().find(|(known, ..)| *known == request) {
        return Ok(report.clone());
    }
    let report = read.await?;
    let (duration, mut reports) = (began.elapsed(), reports.lock());
    if duration >= SLOW_READ && reports.len() < MAX_REUSED {
        reports.push((request, report.clone(), Instant::now() + MAX_REUSE.min(duration * REUSE_FACTOR)));
    }
    Ok(report)
}
