//! Local copies that no policy requires here: which of them may be dropped, and when. Pure.
//!
//! If a pull brought a copy to a node that is not a target, the node keeps it for a while, because the next pull may
//! follow soon. A copy that must not be stored in this region is dropped as soon as all targets have theirs, and so is
//! every copy on a node that drains or leaves the cluster. In a region with a bucket, the node also drops the objects that
//! placement assigns to it.

use portolan_meta::id::{FileId, StoreId};
use portolan_meta::placement::{BucketTask, PlacementStatus};
use portolan_oci::Digest;
use portolan_sabotage::Sabotage;
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::Instant;

/// Time for which a copy that has moved stays while another region lacks the blob, which saves a read of the bucket.
const MOVED_KEEP: Duration = Duration::from_secs(30);

/// The surplus copies of this node.
#[derive(Debug)]
pub(crate) struct Surplus {
    own: StoreId,
    region: String,
    keep: Duration,
    limit: usize,
    /// Whether an operator drains or removes this node.
    is_leaving: bool,
    copies: HashMap<Digest, SurplusCopy>,
    /// Whether there was no room for a copy.
    overflowed: bool,
    /// The copies that clients pull, and whether there is room for each.
    pub(crate) pulled: HashMap<Digest, bool>,
}

#[derive(Debug)]
struct SurplusCopy {
    store: StoreId,
    file: FileId,
    /// Replaces the usual time for which the copy is kept, also if clients pull it.
    keep: Option<Duration>,
    /// When this start first saw the copy as surplus.
    since: Instant,
    /// Whether residency forbids the copy here.
    is_barred: bool,
    /// Whether a drop was made or refused. Another one makes sense only after a change of the blob, a node or a policy.
    is_decided: bool,
    size: u64,
}

impl Surplus {
    /// `own` and `region` are those of this node. At most `limit` copies are remembered, and the next scan finds the
    /// others.
    pub(crate) fn new(own: StoreId, region: String, keep: Duration, limit: usize) -> Self {
        Self {
            own,
            region,
            keep,
            limit,
            is_leaving: false,
            copies: HashMap::new(),
            overflowed: false,
            pulled: HashMap::new(),
        }
    }

    /// Sets whether an operator drains or removes this node. Call this before the copies are recorded: a node that
    /// leaves also drops blobs that no repository shows, which other nodes keep.
    pub(crate) fn set_leaving(&mut self, is_leaving: bool) {
        self.is_leaving = is_leaving;
    }

    /// Records the copies of a blob; `None` if no Live blob has the digest.
    pub(crate) fn note(&mut self, digest: Digest, status: Option<&PlacementStatus>, now: Instant) {
        let own = status.and_then(|status| {
            let (_, file) = status.surplus.iter().find(|(store, _)| *store == self.own)?;
            Some((status, *file))
        });
        // While a target lacks the blob, the apply refuses a drop. The blob changes when the target has its copy.
        // Without a target, only a node that leaves may drop its copy.
        let may_drop = |status: &PlacementStatus| {
            // Sabotaged: drops copies that the targets lack.
            let is_spare =
                status.missing.is_empty() || (self.is_leaving && portolan_sabotage::is(Sabotage::DropLastCopies));
            let is_on_target = status.holders.len() > status.surplus.len();
            is_spare && (is_on_target || self.is_leaving)
        };
        let own = own.filter(|(status, _)| may_drop(status)).map(|(_, file)| (self.own, file, None));
        let Some((status, (store, file, keep))) = status.and_then(|status| Some((status, self.task(status).or(own)?)))
        else {
            self.copies.remove(&digest);
            return;
        };
        let known = self.copies.get(&digest).filter(|copy| copy.file == file);
        let (since, is_decided) = known.map_or((now, false), |copy| (copy.since, copy.is_decided));
        let is_barred = status.forbidden_regions.contains(&self.region);
        // Pulled copies may fill the table for weeks, and a copy in a forbidden region must not wait for them.
        let limit = self.limit.saturating_mul(if is_barred { 2 } else { 1 });
        if known.is_some() || self.copies.len() < limit {
            self.copies
                .insert(digest, SurplusCopy { store, file, keep, since, is_barred, is_decided, size: status.size });
        } else {
            self.overflowed = true;
        }
    }

    /// Returns the copy that this node drops for a region with a bucket, and how long it keeps it.
    fn task(&self, status: &PlacementStatus) -> Option<(StoreId, FileId, Option<Duration>)> {
        let moved_keep = if status.missing.is_empty() { Duration::ZERO } else { MOVED_KEEP.min(self.keep) };
        status.tasks.iter().find_map(|(node, task)| match *task {
            BucketTask::Drop { store, file, has_moved } if StoreId::from(*node) == self.own => {
                Some((store, file, Some(if has_moved { moved_keep } else { self.keep })))
            }
            _ => None,
        })
    }

    /// Returns the store of a copy that is due.
    pub(crate) fn store_of(&self, digest: &Digest) -> StoreId {
        self.copies.get(digest).map_or(self.own, |copy| copy.store)
    }

    /// Returns the copies that may be dropped now.
    pub(crate) fn due(&self, now: Instant) -> Vec<(Digest, FileId)> {
        let is_due = |digest: &Digest, copy: &SurplusCopy| {
            let is_pulled = self.pulled.get(digest).copied().filter(|_| copy.keep.is_none());
            let is_kept = is_pulled.unwrap_or(now < copy.since + copy.keep.unwrap_or(self.keep));
            !copy.is_decided && (self.is_leaving || copy.is_barred || !is_kept)
        };
        let due = self.copies.iter().filter(|(digest, copy)| is_due(digest, copy));
        due.map(|(digest, copy)| (*digest, copy.file)).collect()
    }

    /// Records that a copy was dropped, or must stay for now. It is not due again before [`Self::reconsider`].
    pub(crate) fn mark_decided(&mut self, digest: &Digest) {
        if let Some(copy) = self.copies.get_mut(digest) {
            copy.is_decided = true;
        }
    }

    /// Permits another drop of these blobs, because they have changed.
    pub(crate) fn reconsider(&mut self, changed: &[Digest]) {
        for digest in changed {
            if let Some(copy) = self.copies.get_mut(digest) {
                copy.is_decided = false;
            }
        }
    }

    /// Permits another drop of all blobs, because a node or a policy has changed.
    pub(crate) fn reconsider_all(&mut self) {
        self.copies.values_mut().for_each(|copy| copy.is_decided = false);
    }

    /// Whether a scan may find copies that there was no room for.
    pub(crate) fn needs_scan(&self) -> bool {
        self.overflowed
    }

    /// Starts a complete scan, which shows again whether all copies can be remembered.
    pub(crate) fn begin_scan(&mut self) {
        self.overflowed = false;
    }

    /// Returns the digests of all entries, to check them again.
    pub(crate) fn digests(&self) -> Vec<Digest> {
        self.copies.keys().copied().collect()
    }

    pub(crate) fn contains(&self, digest: &Digest) -> bool {
        self.copies.contains_key(digest)
    }

    pub(crate) fn sizes(&self) -> Vec<(Digest, u64)> {
        self.copies.iter().filter(|(_, copy)| copy.keep.is_none()).map(|(digest, copy)| (*digest, copy.size)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{Digest, Duration, FileId, Instant, PlacementStatus, StoreId, Surplus};

    const OWN: StoreId = StoreId(1);

    fn digest(seed: u8) -> Digest {
        Digest::sha256_of(&[seed])
    }

    /// A blob that the target 9 has, too.
    fn status(surplus: &[u64], missing: &[u64], forbidden: &[&str]) -> PlacementStatus {
        PlacementStatus {
            has_substitute: false,
            tasks: Vec::new(),
            size: 1,
            generation: 1,
            at_ms: 0,
            is_shown: true,
            holders: surplus.iter().copied().chain([9]).map(StoreId).collect(),
            live_copies: 2,
            only_region: None,
            unreachable_regions: std::collections::BTreeSet::new(),
            missing: missing.iter().copied().map(StoreId).collect(),
            surplus: surplus.iter().map(|store| (StoreId(*store), FileId(7))).collect(),
            forbidden_regions: forbidden.iter().map(|region| (*region).to_owned()).collect(),
        }
    }

    #[test]
    fn cached_copies_are_due_after_the_delay_forbidden_ones_immediately() {
        let keep = Duration::from_secs(600);
        let (mut surplus, start) = (Surplus::new(OWN, "us".to_owned(), keep, 10), Instant::now());
        surplus.note(digest(1), Some(&status(&[1, 2], &[], &[])), start);
        surplus.note(digest(2), Some(&status(&[1], &[], &["us"])), start);
        surplus.note(digest(3), Some(&status(&[2], &[], &["ap"])), start);
        surplus.note(digest(4), Some(&status(&[1], &[3], &["us"])), start);
        assert_eq!(surplus.due(start), [(digest(2), FileId(7))], "the copy of blob 4 is needed until store 3 has one");
        let later = start + keep;
        surplus.note(digest(1), Some(&status(&[1], &[], &[])), later);
        surplus.mark_decided(&digest(2));
        assert_eq!(surplus.due(later), [(digest(1), FileId(7))], "a repeated report must not restart the delay");
        surplus.note(digest(1), Some(&status(&[], &[], &[])), later);
        surplus.note(digest(2), None, later);
        assert_eq!(surplus.due(later + keep), [], "copies that are required again or deleted must not be due");
    }

    #[test]
    fn a_leaving_node_drops_all_copies_that_the_targets_have() {
        let keep = Duration::from_secs(600);
        let (mut surplus, now) = (Surplus::new(OWN, "us".to_owned(), keep, 10), Instant::now());
        let hidden = PlacementStatus { is_shown: false, holders: vec![OWN], ..status(&[1], &[], &[]) };
        surplus.note(digest(1), Some(&hidden), now);
        surplus.note(digest(3), Some(&PlacementStatus { is_shown: true, ..hidden.clone() }), now);
        assert_eq!(surplus.due(now + keep), [], "other nodes keep blobs without a target");
        surplus.set_leaving(true);
        surplus.note(digest(1), Some(&hidden), now);
        surplus.note(digest(2), Some(&status(&[1], &[3], &[])), now);
        assert_eq!(surplus.due(now), [(digest(1), FileId(7))], "store 3 still lacks blob 2");
        surplus.mark_decided(&digest(1));
        assert_eq!(surplus.due(now), []);
    }

    #[test]
    fn a_refused_drop_is_repeated_after_a_change_of_the_blob_or_of_a_node() {
        let (mut surplus, now) = (Surplus::new(OWN, "us".to_owned(), Duration::ZERO, 10), Instant::now());
        let due = |surplus: &Surplus| surplus.due(now).len();
        for seed in 1..4 {
            surplus.note(digest(seed), Some(&status(&[1], &[], &[])), now);
            surplus.mark_decided(&digest(seed));
            surplus.note(digest(seed), Some(&status(&[1], &[], &[])), now);
        }
        assert_eq!(due(&surplus), 0, "a repeated report is no change");
        surplus.reconsider(&[digest(1), digest(9)]);
        assert_eq!(due(&surplus), 1);
        surplus.reconsider_all();
        assert_eq!(due(&surplus), 3);
    }

    #[test]
    fn copies_that_targets_lack_take_no_room_from_those_that_may_be_dropped() {
        let (mut surplus, now) = (Surplus::new(OWN, "us".to_owned(), Duration::ZERO, 1), Instant::now());
        surplus.note(digest(1), Some(&status(&[1], &[3], &[])), now);
        surplus.note(digest(2), Some(&status(&[1], &[], &[])), now);
        assert_eq!((surplus.due(now), surplus.needs_scan()), (vec![(digest(2), FileId(7))], false));
        surplus.note(digest(1), Some(&status(&[1], &[], &[])), now);
        assert!(surplus.needs_scan());
        surplus.begin_scan();
        assert!(!surplus.needs_scan());
    }

    #[test]
    fn a_forbidden_copy_does_not_wait_for_room_behind_cached_ones() {
        let mut surplus = Surplus::new(OWN, "us".to_owned(), Duration::from_secs(600), 1);
        let now = Instant::now();

        surplus.note(digest(1), Some(&status(&[1], &[], &[])), now);
        surplus.note(digest(2), Some(&status(&[1], &[], &["us"])), now);

        assert_eq!(surplus.due(now), [(digest(2), FileId(7))]);
    }
}
