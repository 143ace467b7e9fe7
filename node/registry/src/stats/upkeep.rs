//! The leader measures the stored sizes, and rolls old days up into months. It writes only changes.

use super::sizes::latest;
use portolan_consensus::{Consensus, StateView};
use portolan_meta::command::Command;
use portolan_meta::level::{STATS, level};
use portolan_meta::placement::Topology;
use portolan_meta::query;
use portolan_meta::scan::DAY_MS;
use portolan_meta::stats::{self, STATS_PER_COMMAND, SizeKind, StatsCommand};
use portolan_meta::view::{View, ViewError};
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::state::StateServices;
use portolan_registry_base::tasks::unless_leaderless;
use portolan_registry_deletion::lifecycle::usage::{MeasuredSizes, quota_sizes, repository_sizes};
use portolan_workers::WorkerSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

const MIN_PAUSE: Duration = Duration::from_secs(10);
/// Even the largest registry gets several measurements a day.
const MAX_PAUSE: Duration = Duration::from_secs(6 * 3_600);
/// Between these limits, the measurements take a hundredth of a processor.
const PAUSE_FACTOR: u32 = 100;
/// Number of blobs per snapshot, because a long-lived one would hold back compaction.
const PAGE: usize = 1_000;

struct StatsUpkeep {
    consensus: Arc<Consensus>,
    state: StateServices,
    stop: CancellationToken,
    /// The applied log index before the last measurement.
    measured: AtomicU64,
}

pub(super) fn start(consensus: &Arc<Consensus>, state: &StateServices, workers: &WorkerSet) {
    let (consensus, state, stop) = (Arc::clone(consensus), state.clone(), workers.stop().clone());
    let upkeep = Arc::new(StatsUpkeep { consensus, state, stop, measured: AtomicU64::new(0) });
    workers.controller("usage_stats", MIN_PAUSE, move || {
        let upkeep = Arc::clone(&upkeep);
        async move { unless_leaderless(upkeep.step().await.map(Some)).map(|pause| pause.unwrap_or(MIN_PAUSE)) }
    });
}

impl StatsUpkeep {
    async fn step(&self) -> Result<Duration, RegistryError> {
        let StateServices { reader, writer, long_reads, .. } = &self.state;
        let applied = *self.consensus.applied().borrow();
        let is_leader = self.consensus.status().is_leader() && !reader.is_cut_off();
        if !is_leader || applied == self.measured.load(Ordering::Relaxed) || reader.local().read(level)? < STATS {
            return Ok(MIN_PAUSE);
        }
        let (state, stop, began) = (reader.local(), self.stop.clone(), Instant::now());
        let commands = long_reads.run(move || plan(&state, &stop)).await??;
        let (duration, is_roll_up) = (began.elapsed(), commands == [StatsCommand::RollUp]);
        for command in commands {
            writer.commit(Command::Stats(command)).await?;
        }
        self.measured.store(applied, Ordering::Relaxed);
        Ok(if is_roll_up { Duration::ZERO } else { (duration * PAUSE_FACTOR).clamp(MIN_PAUSE, MAX_PAUSE) })
    }
}

fn plan(state: &StateView, stop: &CancellationToken) -> Result<Vec<StatsCommand>, RegistryError> {
    if !state.read(|view| stats::expired(view, query::clock_ms(view)? / DAY_MS))?.is_empty() {
        return Ok(vec![StatsCommand::RollUp]);
    }
    let mut commands = Vec::new();
    for (kind, sizes) in [
        (SizeKind::Repository, repository_sizes(state, stop)?),
        (SizeKind::Quota, quota_sizes(state, stop)?),
        (SizeKind::Region, region_sizes(state, stop)?),
    ] {
        commands.extend(state.read(|view| changes(view, kind, sizes))?);
    }
    Ok(commands)
}

/// Returns the commands that record the changed sizes, and remove the names that were not measured.
pub(super) fn changes(view: &dyn View, kind: SizeKind, sizes: MeasuredSizes) -> Result<Vec<StatsCommand>, ViewError> {
    let mut known = MeasuredSizes::from_iter(latest(view, kind)?);
    let measured = sizes.into_iter().map(|(name, bytes)| (name, Some(bytes)));
    let mut changed: Vec<_> = measured.filter(|(name, bytes)| known.remove(name) != *bytes).collect();
    changed.extend(known.into_keys().map(|name| (name, None)));
    Ok(changed.chunks(STATS_PER_COMMAND).map(|part| StatsCommand::RecordSizes { kind, sizes: part.to_vec() }).collect())
}

/// Measures the recorded copies in each region that has one.
fn region_sizes(state: &StateView, stop: &CancellationToken) -> Result<MeasuredSizes, RegistryError> {
    let (topology, mut sizes, mut after) = (state.read(Topology::read)?, MeasuredSizes::new(), None);
    while !stop.is_cancelled() {
        after = state.read(|view| {
            let page = query::blobs_after(view, after.as_ref(), PAGE)?;
            for (digest, blob) in &page {
                for region in query::locations(view, digest)?.iter().filter_map(|copy| topology.region_of(copy.store)) {
                    *sizes.entry(region.to_owned()).or_default() += blob.size;
                }
            }
            Ok::<_, ViewError>(page.get(PAGE - 1).map(|(digest, _)| *digest))
        })?;
        if after.is_none() {
            return Ok(sizes);
        }
    }
    Err(RegistryError::Stopping)
}
