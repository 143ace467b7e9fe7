//! Counts the blobs of each region. That reads all of them, so requests share the result.

use super::report::{RegionStorage, StorageReport};
use crate::members::LastCopies;
use parking_lot::Mutex;
use portolan_consensus::StateView;
use portolan_meta::id::StoreId;
use portolan_meta::placement::{Topology, desired_placement};
use portolan_meta::query;
use portolan_meta::row::{BlobRow, BlobState, NodeState};
use portolan_meta::view::ViewError;
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::state::{PassResult, SharedPass, StateServices};
use portolan_units::time::rfc3339;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Number of blobs per snapshot, because a long-lived one would hold back compaction.
const PAGE: usize = 1_000;

/// Each bucket with the log index of its latest move. A count says nothing about another move.
type BucketMoves = Vec<(StoreId, u64)>;

/// The counts of this node.
#[derive(Default)]
pub(super) struct StorageCensus {
    passes: SharedPass<StorageCount>,
    progress: Arc<Mutex<MoveProgress>>,
}

#[derive(Clone)]
struct StorageCount {
    moves: BucketMoves,
    report: StorageReport,
}

#[derive(Default)]
struct MoveProgress {
    moves: BucketMoves,
    /// For each region: the time of the first count during these moves, and the remaining bytes then.
    first: BTreeMap<String, (u64, u64)>,
}

impl StorageCensus {
    /// Returns reports that have only the counts, of a pass that began after the latest change of a region's storage.
    pub(super) async fn count(
        &self,
        services: &StateServices,
        topology: &Topology,
    ) -> Result<StorageReport, RegistryError> {
        let (reader, progress, moves) = (Arc::clone(&services.reader), Arc::clone(&self.progress), moves_of(topology));
        let known = topology.clone();
        let pass = move || progress.lock().count(&reader.local(), &known, reader.now_ms());
        Ok(match self.passes.get(&services.long_reads, |count| count.moves == moves, pass).await? {
            Some(pass) => StorageReport { counted_at: Some(rfc3339(pass.began_at_ms)), ..pass.value.report },
            None => StorageReport { regions: empty_reports(topology), counting: true, ..StorageReport::default() },
        })
    }
}

fn moves_of(topology: &Topology) -> BucketMoves {
    topology.buckets().map(|(store, row)| (store, row.moving_since.0)).collect()
}

impl MoveProgress {
    /// Blocks.
    fn count(
        &mut self,
        state: &StateView,
        topology: &Topology,
        now_ms: u64,
    ) -> Result<PassResult<StorageCount>, ViewError> {
        let moves = moves_of(topology);
        if moves != self.moves {
            *self = Self { moves: moves.clone(), ..Self::default() };
        }
        let (tallies, lost) = count_all(state, topology)?;
        let counted = tallies.into_iter().map(|RegionTally { report, since, moved_bytes }| {
            let now = (now_ms, report.remaining_bytes);
            let first = *self.first.entry(report.region.clone()).or_insert(now);
            // The second estimate is too low for a reversed move, whose target had blobs from the start.
            let eta_ms = estimate_ms(first, now).or_else(|| estimate_ms((since.1, now.1 + moved_bytes), now));
            RegionStorage { eta_ms, ..report }
        });
        let report = StorageReport {
            regions: counted.collect(),
            lost_blobs: lost.blobs,
            lost_images: lost.images,
            ..StorageReport::default()
        };
        let rows = state.read(|view| query::blobs_after(view, None, PAGE))?.len() as u64;
        Ok(PassResult { value: StorageCount { moves, report }, began_at_ms: now_ms, rows })
    }
}

/// Returns a report without counts for each region that has a full node or a bucket.
pub(super) fn empty_reports(topology: &Topology) -> Vec<RegionStorage> {
    let with_bucket = topology.buckets().map(|(_, row)| row.region.as_str());
    let regions: BTreeSet<&str> = topology.all_regions().chain(with_bucket).collect();
    regions.into_iter().map(|region| RegionStorage { region: region.to_owned(), ..RegionStorage::default() }).collect()
}

/// Extrapolates the time until no bytes remain, from two times with the remaining bytes.
fn estimate_ms((then_ms, then_bytes): (u64, u64), (now_ms, bytes): (u64, u64)) -> Option<u64> {
    let product = u128::from(now_ms.saturating_sub(then_ms)) * u128::from(bytes);
    product.checked_div(then_bytes.saturating_sub(bytes).into()).filter(|_| bytes > 0)?.try_into().ok()
}

/// Also returns the blobs without any copy.
fn count_all(state: &StateView, topology: &Topology) -> Result<(Vec<RegionTally>, LastCopies), ViewError> {
    let (mut lost, mut named) = (0, Vec::new());
    let tally = |report: RegionStorage| {
        let buckets = topology.buckets().filter(|(_, row)| row.region == report.region);
        let since = buckets.map(|(_, row)| row.moving_since).max().unwrap_or_default();
        RegionTally { report, since, moved_bytes: 0 }
    };
    let (mut tallies, mut after): (Vec<_>, _) = (empty_reports(topology).into_iter().map(tally).collect(), None);
    loop {
        after = state.read(|view| {
            let page = query::blobs_after(view, after.as_ref(), PAGE)?;
            // `placement_status` would also plan the drop of each copy, which multiplies the reads during a move.
            for (digest, blob) in page.iter().filter(|(_, blob)| blob.state == BlobState::Live) {
                let copies = query::locations(view, digest)?.into_iter();
                let holders: Vec<_> =
                    copies.filter(|copy| copy.generation == blob.generation).map(|copy| copy.store).collect();
                if holders.is_empty() && !query::repos_showing(view, digest, 1)?.is_empty() {
                    lost += 1;
                    named.extend((named.len() < LastCopies::BLOBS_NAMED).then_some(*digest));
                }
                let mut missing = desired_placement(view, topology, digest)?.targets;
                missing.retain(|target| !holders.contains(target));
                tallies.iter_mut().for_each(|tally| tally.add(topology, blob, &holders, &missing));
            }
            Ok::<_, ViewError>(page.get(PAGE - 1).map(|(digest, _)| *digest))
        })?;
        if after.is_none() {
            return Ok((tallies, LastCopies::of(state, lost, &named)?));
        }
    }
}

struct RegionTally {
    report: RegionStorage,
    /// Log index and time at which the latest move began.
    since: (u64, u64),
    /// Size of the earlier blobs that have left the previous store.
    moved_bytes: u64,
}

impl RegionTally {
    fn add(&mut self, topology: &Topology, blob: &BlobRow, holders: &[StoreId], missing: &[StoreId]) {
        let report = &mut self.report;
        let is_here = |store: &StoreId| topology.region_of(*store) == Some(report.region.as_str());
        let active = topology.active_bucket(&report.region).map(|(store, _)| store);
        let (is_earlier, mut remains) = (blob.generation < self.since.0, false);
        for store in holders.iter().copied().filter(is_here) {
            if let Some(node) = topology.owner(store) {
                report.disk_bytes += blob.size;
                // A node that is out may never drop its copy.
                let is_awaited = |bucket| node.state != NodeState::Out || missing.contains(&bucket);
                remains |= is_earlier && active.is_some_and(is_awaited);
            } else {
                report.objects += 1;
                report.bucket_bytes += blob.size;
                remains |= active != Some(store);
            }
        }
        if missing.iter().any(is_here) {
            report.moving_bytes += blob.size;
        }
        if remains {
            report.remaining_blobs += 1;
            report.remaining_bytes += blob.size;
        } else if is_earlier && holders.iter().any(is_here) {
            self.moved_bytes += blob.size;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::estimate_ms;

    #[test]
    fn the_end_of_a_move_is_known_only_while_it_advances() {
        use portolan_units::time::DAY_MS as DAY;
        for (then, now, expected) in [(4 << 50, 3 << 50, Some(3 * DAY)), (5, 5, None), (5, 6, None), (5, 0, None)] {
            assert_eq!(estimate_ms((DAY, then), (2 * DAY, now)), expected, "{then} {now}");
        }
    }
}
