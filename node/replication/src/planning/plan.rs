//! The missing copies of the cluster, as far as this node knows, and the order in which this node fetches its own.
//! Pure: the caller provides the time and the facts.

use portolan_meta::id::{NodeId, StoreId};
use portolan_meta::placement::{BucketTask, PlacementStatus};
use portolan_oci::Digest;
use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};
use std::time::Duration;
use tokio::time::Instant;

/// A blob with missing copies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MissingCopies {
    /// Length in bytes.
    pub(crate) size: u64,
    /// Time of its commit in milliseconds, by the clock of the cluster.
    pub(crate) at_ms: u64,
    /// Stores with a copy.
    pub(crate) holders: Vec<StoreId>,
    /// Number of copies on nodes that answer.
    pub(crate) live_copies: usize,
    /// Stores that lack a copy.
    pub(crate) stores: Vec<StoreId>,
    /// The bucket to which this node writes the blob, and whether a push may be waiting for that.
    pub(crate) write: Option<(StoreId, bool)>,
}

impl MissingCopies {
    /// Returns the missing copies of a blob, if there are any.
    pub(crate) fn of(status: &PlacementStatus, me: NodeId) -> Option<Self> {
        (!status.missing.is_empty()).then(|| Self {
            size: status.size,
            at_ms: status.at_ms,
            holders: status.holders.clone(),
            live_copies: status.live_copies,
            stores: status.missing.clone(),
            write: status.tasks.iter().find_map(|(node, task)| match *task {
                BucketTask::Write { store, is_awaited } if *node == me => Some((store, is_awaited)),
                _ => None,
            }),
        })
    }

    fn is_awaited(&self) -> bool {
        self.write.is_some_and(|(_, is_awaited)| is_awaited)
    }

    fn rank(&self, digest: Digest) -> FetchPriority {
        FetchPriority { has_spare: self.live_copies > 1 && !self.is_awaited(), newest: Reverse(self.at_ms), digest }
    }
}

/// The order of transfers: first blobs with at most one live copy, then the latest pushes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct FetchPriority {
    has_spare: bool,
    newest: Reverse<u64>,
    digest: Digest,
}

/// The queue of a blob. Tiny blobs are fetched in batches, small ones with high concurrency, large ones with low
/// concurrency.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SizeClass {
    /// Small enough for a batch, and no transfer of it has failed.
    Tiny,
    /// Between tiny and large.
    Small,
    /// At least as large as the configured size.
    Large,
}

/// The limits between the classes in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SizeClassLimits {
    /// Largest size of a tiny blob.
    pub(crate) tiny: u64,
    /// Smallest size of a large blob.
    pub(crate) large: u64,
}

#[derive(Debug)]
struct PlanEntry {
    missing: MissingCopies,
    failures: u32,
    state: QueueState,
}

/// When a blob can be tried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum QueueState {
    /// Never: this node does not lack the blob, or is fetching it.
    None,
    /// Now, in the order of its rank.
    Ready,
    /// Not before this time, because an attempt failed.
    At(Instant),
}

/// The waiting blobs of one class.
#[derive(Debug, Default)]
struct FetchQueue {
    ready: BTreeSet<FetchPriority>,
    later: BTreeSet<(Instant, Digest)>,
}

/// All known missing copies of the cluster, and the queues of this node.
#[derive(Debug)]
pub(crate) struct ReplicationPlan {
    own: StoreId,
    sizes: SizeClassLimits,
    limit: usize,
    entries: HashMap<Digest, PlanEntry>,
    /// Number of entries that this node does not lack.
    others: usize,
    /// Number of entries without a live copy, which no transfer can complete now.
    sourceless: usize,
    tiny: FetchQueue,
    small: FetchQueue,
    large: FetchQueue,
    queued_bytes: u64,
    /// Whether there was no room for a blob that this node lacks.
    omits_own: bool,
    /// Whether there was no room for a blob that only other nodes lack.
    omits_others: bool,
}

impl ReplicationPlan {
    /// Creates an empty plan for the node with the store `own`. It remembers at most `limit` blobs.
    pub(crate) fn new(own: StoreId, sizes: SizeClassLimits, limit: usize) -> Self {
        Self {
            own,
            sizes,
            limit,
            entries: HashMap::new(),
            others: 0,
            sourceless: 0,
            tiny: FetchQueue::default(),
            small: FetchQueue::default(),
            large: FetchQueue::default(),
            queued_bytes: 0,
            omits_own: false,
            omits_others: false,
        }
    }

    /// Records the missing copies of a blob; `None` if it has none.
    pub(crate) fn note(&mut self, digest: Digest, missing: Option<MissingCopies>) {
        let known = self.entries.remove(&digest);
        let was_mine = known.as_ref().is_some_and(|entry| self.is_mine(&entry.missing));
        if let Some(entry) = &known {
            self.unqueue(&digest, entry);
            self.others -= usize::from(!was_mine);
            self.sourceless -= usize::from(entry.missing.live_copies == 0);
        }
        let Some(missing) = missing else { return };
        let mine = self.is_mine(&missing);
        // A move into a bucket fills the plan for hours, and pushes must not wait for it.
        let limit = self.limit.saturating_mul(if missing.is_awaited() { 2 } else { 1 });
        // After the loss of a region, its blobs may fill the plan for good. New pushes still need their copies.
        let spare = if missing.live_copies > 0 { self.sourceless.min(self.limit) } else { 0 };
        // Blobs that only other nodes lack are for reports, and must not displace those that this node has to fetch.
        let is_full = self.entries.len() - spare >= limit || (!mine && self.others >= self.limit / 2);
        if known.is_none() && is_full {
            self.omits_own |= mine;
            self.omits_others |= !mine;
            return;
        }
        self.others += usize::from(!mine);
        self.sourceless += usize::from(missing.live_copies == 0);
        let first = if mine { QueueState::Ready } else { QueueState::None };
        let entry = match known {
            Some(entry) if mine == was_mine => {
                // The source that earlier attempts lacked may be there now.
                let is_promising = entry.failures > 0 && missing.live_copies > entry.missing.live_copies;
                let state = match entry.state {
                    QueueState::At(_) if is_promising || missing.write != entry.missing.write => QueueState::Ready,
                    state => state,
                };
                PlanEntry { missing, state, failures: entry.failures }
            }
            _ => PlanEntry { missing, failures: 0, state: first },
        };
        self.queue(digest, &entry);
        self.entries.insert(digest, entry);
    }

    fn is_mine(&self, missing: &MissingCopies) -> bool {
        missing.stores.contains(&self.own) || missing.write.is_some()
    }

    /// Takes the next blob of a class that can be tried now. It is not returned again before [`Self::retry`] or
    /// [`Self::retry_at`] permits that.
    pub(crate) fn take(&mut self, class: SizeClass, now: Instant) -> Option<(Digest, MissingCopies)> {
        self.wake(class, now);
        let digest = self.queue_of(class).ready.first()?.digest;
        self.dequeue(digest)
    }

    fn dequeue(&mut self, digest: Digest) -> Option<(Digest, MissingCopies)> {
        let mut entry = self.entries.remove(&digest)?;
        self.unqueue(&digest, &entry);
        entry.state = QueueState::None;
        let missing = entry.missing.clone();
        self.entries.insert(digest, entry);
        Some((digest, missing))
    }

    /// Takes tiny blobs that can be tried now, for one batch. Limits their number and total bytes, and returns only
    /// blobs of the same kind as the first one.
    pub(crate) fn take_batch(
        &mut self,
        now: Instant,
        blobs: usize,
        bytes: u64,
        kind: impl Fn(&MissingCopies) -> bool,
    ) -> Vec<(Digest, MissingCopies)> {
        self.wake(SizeClass::Tiny, now);
        let (mut chosen, mut size, mut first) = (Vec::new(), 0, None);
        for rank in self.tiny.ready.iter().take(blobs) {
            let Some(entry) = self.entries.get(&rank.digest) else { continue };
            let this = kind(&entry.missing);
            if *first.get_or_insert(this) != this || (size + entry.missing.size > bytes && !chosen.is_empty()) {
                break;
            }
            size += entry.missing.size;
            chosen.push(rank.digest);
        }
        chosen.into_iter().filter_map(|digest| self.dequeue(digest)).collect()
    }

    /// Moves blobs whose pause is over to the ready queue.
    fn wake(&mut self, class: SizeClass, now: Instant) {
        while let Some((due, digest)) = self.queue_of(class).later.first().copied()
            && due <= now
        {
            self.set_queue_state(&digest, QueueState::Ready);
        }
    }

    fn set_queue_state(&mut self, digest: &Digest, state: QueueState) {
        if let Some(mut entry) = self.entries.remove(digest) {
            self.unqueue(digest, &entry);
            entry.state = state;
            self.queue(*digest, &entry);
            self.entries.insert(*digest, entry);
        }
    }

    /// Records a failed attempt. The next one waits for `pause(failures in a row)`.
    pub(crate) fn retry(&mut self, digest: &Digest, now: Instant, pause: impl FnOnce(u32) -> Duration) {
        if let Some(mut entry) = self.entries.remove(digest) {
            self.unqueue(digest, &entry);
            entry.failures = entry.failures.saturating_add(1);
            entry.state = QueueState::None;
            let due = now + pause(entry.failures);
            self.entries.insert(*digest, entry);
            self.retry_at(digest, due);
        }
    }

    /// Permits another attempt from `due` on.
    pub(crate) fn retry_at(&mut self, digest: &Digest, due: Instant) {
        let mine = self.entries.get(digest).is_some_and(|entry| self.is_mine(&entry.missing));
        self.set_queue_state(digest, if mine { QueueState::At(due) } else { QueueState::None });
    }

    /// Returns when the next blob of a class can be tried; `now` if one is ready.
    pub(crate) fn next_due(&self, class: SizeClass, now: Instant) -> Option<Instant> {
        let queue = match class {
            SizeClass::Tiny => &self.tiny,
            SizeClass::Small => &self.small,
            SizeClass::Large => &self.large,
        };
        if queue.ready.is_empty() { queue.later.first().map(|(due, _)| *due) } else { Some(now) }
    }

    /// Returns the number and total bytes of the blobs in the queues of this node.
    pub(crate) fn queued(&self) -> (usize, u64) {
        let waiting = |queue: &FetchQueue| queue.ready.len() + queue.later.len();
        (waiting(&self.tiny) + waiting(&self.small) + waiting(&self.large), self.queued_bytes)
    }

    /// Returns all known missing copies.
    pub(crate) fn missing(&self) -> impl Iterator<Item = &MissingCopies> {
        self.entries.values().map(|entry| &entry.missing)
    }

    /// Returns the digests of all entries, to check them again.
    pub(crate) fn digests(&self) -> Vec<Digest> {
        self.entries.keys().copied().collect()
    }

    /// Whether more blobs were missing than can be remembered, since the last [`Self::begin_scan`].
    pub(crate) fn overflowed(&self) -> bool {
        self.omits_own || self.omits_others
    }

    /// Whether a scan may find blobs that there was no room for. Those of other nodes are only for reports, so they do
    /// not cause scans before there is room for many.
    pub(crate) fn needs_scan(&self) -> bool {
        self.omits_own || (self.omits_others && self.others <= self.limit / 4)
    }

    /// Starts a complete scan, which shows again whether all missing blobs can be remembered.
    pub(crate) fn begin_scan(&mut self) {
        (self.omits_own, self.omits_others) = (false, false);
    }

    fn class(&self, entry: &PlanEntry) -> SizeClass {
        match entry.missing.size {
            size if size >= self.sizes.large => SizeClass::Large,
            size if size <= self.sizes.tiny && entry.failures == 0 && entry.missing.write.is_none() => SizeClass::Tiny,
            _ => SizeClass::Small,
        }
    }

    fn queue_of(&mut self, class: SizeClass) -> &mut FetchQueue {
        match class {
            SizeClass::Tiny => &mut self.tiny,
            SizeClass::Small => &mut self.small,
            SizeClass::Large => &mut self.large,
        }
    }

    fn queue(&mut self, digest: Digest, entry: &PlanEntry) {
        let class = self.class(entry);
        match entry.state {
            QueueState::None => return,
            QueueState::Ready => self.queue_of(class).ready.insert(entry.missing.rank(digest)),
            QueueState::At(due) => self.queue_of(class).later.insert((due, digest)),
        };
        self.queued_bytes += entry.missing.size;
    }

    fn unqueue(&mut self, digest: &Digest, entry: &PlanEntry) {
        let class = self.class(entry);
        match entry.state {
            QueueState::None => return,
            QueueState::Ready => self.queue_of(class).ready.remove(&entry.missing.rank(*digest)),
            QueueState::At(due) => self.queue_of(class).later.remove(&(due, *digest)),
        };
        self.queued_bytes -= entry.missing.size;
    }
}

#[cfg(test)]
mod tests {
    use super::{Digest, Duration, Instant, MissingCopies, ReplicationPlan, SizeClass, SizeClassLimits, StoreId};

    const OWN: StoreId = StoreId(1);
    const OTHER: StoreId = StoreId(2);

    fn digest(seed: u8) -> Digest {
        Digest::sha256_of(&[seed])
    }

    fn missing(size: u64, stores: &[StoreId]) -> Option<MissingCopies> {
        Some(MissingCopies {
            size,
            at_ms: 0,
            holders: Vec::new(),
            live_copies: 2,
            stores: stores.to_vec(),
            write: None,
        })
    }

    fn taken(plan: &mut ReplicationPlan, class: SizeClass, now: Instant) -> Option<Digest> {
        plan.take(class, now).map(|(digest, _)| digest)
    }

    fn plan() -> ReplicationPlan {
        ReplicationPlan::new(OWN, SizeClassLimits { tiny: 5, large: 100 }, 3)
    }

    #[test]
    fn only_copies_missing_on_this_node_are_queued_by_size_class() {
        let (mut plan, now) = (plan(), Instant::now());
        plan.note(digest(1), missing(10, &[OWN, OTHER]));
        plan.note(digest(2), missing(100, &[OWN]));
        plan.note(digest(3), missing(10, &[OTHER]));
        assert_eq!(plan.queued(), (2, 110));
        assert_eq!(taken(&mut plan, SizeClass::Small, now), Some(digest(1)));
        assert_eq!(taken(&mut plan, SizeClass::Small, now), None);
        assert_eq!(taken(&mut plan, SizeClass::Large, now), Some(digest(2)));
        assert_eq!(plan.missing().count(), 3);
    }

    #[test]
    fn a_blob_in_transfer_is_not_queued_again() {
        let (mut plan, now) = (plan(), Instant::now());
        plan.note(digest(1), missing(10, &[OWN]));
        assert_eq!(taken(&mut plan, SizeClass::Small, now), Some(digest(1)));
        plan.note(digest(1), missing(10, &[OWN, OTHER]));
        assert_eq!(taken(&mut plan, SizeClass::Small, now), None);
    }

    #[test]
    fn each_failure_delays_the_next_attempt_and_is_counted() {
        let (mut plan, now) = (plan(), Instant::now());
        plan.note(digest(1), missing(10, &[OWN]));
        for failures in 1..4_u32 {
            let later = now + Duration::from_secs(100 * u64::from(failures));
            assert_eq!(taken(&mut plan, SizeClass::Small, later), Some(digest(1)));
            plan.retry(&digest(1), later, |count| {
                assert_eq!(count, failures);
                Duration::from_secs(5)
            });
            assert_eq!(taken(&mut plan, SizeClass::Small, later), None);
            assert_eq!(plan.next_due(SizeClass::Small, now), Some(later + Duration::from_secs(5)));
        }
    }

    #[test]
    fn a_further_live_copy_ends_the_pause_after_a_failure() {
        let (mut plan, now) = (plan(), Instant::now());
        let blob = |live_copies| missing(10, &[OWN]).map(|missing| MissingCopies { live_copies, ..missing });
        plan.note(digest(1), blob(1));
        assert_eq!(taken(&mut plan, SizeClass::Small, now), Some(digest(1)));
        plan.retry(&digest(1), now, |_| Duration::from_secs(60));
        plan.note(digest(1), blob(1));
        assert_eq!(taken(&mut plan, SizeClass::Small, now), None);
        plan.note(digest(1), blob(2));
        assert_eq!(taken(&mut plan, SizeClass::Small, now), Some(digest(1)));
    }

    #[test]
    fn a_blob_without_missing_copies_is_removed() {
        let (mut plan, now) = (plan(), Instant::now());
        plan.note(digest(1), missing(10, &[OWN]));
        plan.note(digest(1), None);
        assert_eq!(taken(&mut plan, SizeClass::Small, now), None);
        assert_eq!(plan.missing().count(), 0);
        assert_eq!(plan.queued(), (0, 0));
    }

    #[test]
    fn the_queue_follows_changes_of_the_missing_stores() {
        let (mut plan, now) = (plan(), Instant::now());
        plan.note(digest(1), missing(10, &[OTHER]));
        plan.note(digest(1), missing(10, &[OWN]));
        assert_eq!(plan.next_due(SizeClass::Small, now), Some(now));
        plan.note(digest(1), missing(10, &[OTHER]));
        assert_eq!(plan.next_due(SizeClass::Small, now), None);
    }

    #[test]
    fn entries_above_the_limit_are_dropped_and_reported_as_overflow() {
        let mut plan = plan();
        for seed in 0..4 {
            plan.note(digest(seed), missing(10, &[OWN]));
        }
        assert!(plan.overflowed() && plan.needs_scan());
        assert_eq!(plan.missing().count(), 3);
        plan.begin_scan();
        assert!(!plan.overflowed() && !plan.needs_scan());
    }

    #[test]
    fn blobs_missing_on_other_nodes_never_displace_own_entries() {
        let (mut plan, now) = (ReplicationPlan::new(OWN, SizeClassLimits { tiny: 0, large: 100 }, 4), Instant::now());
        for seed in 0..9 {
            plan.note(digest(seed), missing(10, &[OTHER]));
        }
        assert!(plan.overflowed() && !plan.needs_scan());
        plan.note(digest(20), missing(10, &[OWN]));
        plan.note(digest(21), missing(10, &[OWN, OTHER]));
        assert_eq!(plan.missing().count(), 4);
        let order = [taken(&mut plan, SizeClass::Small, now), taken(&mut plan, SizeClass::Small, now)];
        assert!(order.contains(&Some(digest(20))) && order.contains(&Some(digest(21))));
        // Blobs that are complete again free their entries.
        (0..9).for_each(|seed| plan.note(digest(seed), None));
        assert!(plan.needs_scan(), "there is room for the omitted blobs");
        plan.note(digest(8), missing(10, &[OTHER]));
        assert_eq!(plan.missing().count(), 3);
    }

    #[test]
    fn blobs_with_a_single_live_copy_go_first_then_the_latest_pushes() {
        let (mut plan, now) = (ReplicationPlan::new(OWN, SizeClassLimits { tiny: 0, large: 100 }, 10), Instant::now());
        let blob = |at_ms, live_copies| {
            Some(MissingCopies { size: 1, at_ms, holders: Vec::new(), live_copies, stores: vec![OWN], write: None })
        };
        let all = [(1, 100, 2), (2, 300, 2), (3, 50, 1), (4, 200, 1), (5, 10, 0), (6, 400, 3)];
        for (seed, at_ms, live_copies) in all {
            plan.note(digest(seed), blob(at_ms, live_copies));
        }
        // A blob with a failed attempt waits, whatever its rank is.
        assert_eq!(taken(&mut plan, SizeClass::Small, now), Some(digest(4)));
        plan.retry(&digest(4), now, |_| Duration::from_secs(5));
        let order: Vec<_> = std::iter::from_fn(|| taken(&mut plan, SizeClass::Small, now)).collect();
        assert_eq!(order, [3, 5, 6, 2, 1].map(digest));
        assert_eq!(taken(&mut plan, SizeClass::Small, now + Duration::from_secs(5)), Some(digest(4)));
    }

    #[test]
    fn tiny_blobs_are_taken_in_batches_and_alone_after_a_failure() {
        let (mut plan, now) = (ReplicationPlan::new(OWN, SizeClassLimits { tiny: 10, large: 100 }, 10), Instant::now());
        for seed in 0..6 {
            plan.note(digest(seed), missing(10, &[OWN]));
        }
        plan.note(digest(9), missing(11, &[OWN]));
        let batch = |plan: &mut ReplicationPlan, blobs, bytes| plan.take_batch(now, blobs, bytes, |_| true).len();
        assert_eq!((batch(&mut plan, 2, 1_000), batch(&mut plan, 9, 25), batch(&mut plan, 9, 5)), (2, 2, 1));
        assert_eq!(taken(&mut plan, SizeClass::Small, now), Some(digest(9)));
        let last = plan.take_batch(now, 9, 1_000, |_| true);
        assert_eq!((last.len(), batch(&mut plan, 9, 1_000)), (1, 0));
        let (failed, _) = last[0];
        plan.retry(&failed, now, |_| Duration::ZERO);
        assert_eq!((batch(&mut plan, 9, 1_000), taken(&mut plan, SizeClass::Small, now)), (0, Some(failed)));
        assert_eq!(plan.queued(), (0, 0));
    }

    #[test]
    fn blobs_without_a_source_do_not_keep_new_pushes_out_of_a_full_plan() {
        let mut plan = plan();
        for seed in 1..=4 {
            plan.note(digest(seed), missing(10, &[OWN]).map(|lost| MissingCopies { live_copies: 0, ..lost }));
        }
        assert_eq!(plan.queued().0, 3);

        plan.note(digest(5), missing(100, &[OWN]));

        assert_eq!(taken(&mut plan, SizeClass::Large, Instant::now()), Some(digest(5)));
    }
}
