//! The objects that this node doubts, until it has read them again.
//!
//! | reason | the check reads | if the server refuses | in an outage |
//! |---|---|---|---|
//! | seemed wrong or missing | the whole object | the doubt ends | the doubt ends |
//! | a read failed | one byte at that offset | unreadable after three attempts; the location stays | stays if unreadable |
//! | uploaded again | the whole object, or the end of a large one | the location goes, unless the error is transient | stays |

use super::faults::RepeatedFailure;
use parking_lot::Mutex;
use portolan_bucket::{BucketError, ObjectKey};
use portolan_meta::id::{FileId, StoreId};
use portolan_oci::Digest;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Number of objects with failed reads that are remembered.
const MAX_FAILED_READS: usize = 1_024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SuspectReason {
    SeemsDamaged,
    ReadFailed,
    UploadedAgain,
}

/// A read that decides about one reason of an object.
#[derive(Clone, Copy)]
pub(super) struct SuspectCheck {
    pub(super) store: StoreId,
    pub(super) key: ObjectKey,
    pub(super) reason: SuspectReason,
    /// Where a read has failed.
    pub(super) offset: u64,
}

/// The result of that read.
#[derive(Clone, Copy, Debug)]
pub(super) enum SuspectFinding {
    Intact,
    /// Missing, or with wrong bytes.
    Damaged,
    Throttled,
    Transient,
    Refused,
    /// The bucket fails its probes, so there was no read.
    Outage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SuspectVerdict {
    /// The location stays, and this reason ends.
    Keep,
    Retry,
    DropLocation,
}

/// The table of the module. `is_unreadable`: whether three reads of the object have failed in a row.
pub(super) const fn judge(reason: SuspectReason, is_unreadable: bool, finding: SuspectFinding) -> SuspectVerdict {
    use SuspectFinding::{Damaged, Intact, Outage, Refused, Throttled, Transient};
    use SuspectReason::{ReadFailed, SeemsDamaged, UploadedAgain};

    match (reason, finding) {
        (ReadFailed, Transient | Refused) | (UploadedAgain, Outage) => SuspectVerdict::Retry,
        (ReadFailed, Outage) if is_unreadable => SuspectVerdict::Retry,
        (UploadedAgain, Throttled | Transient) if !is_unreadable => SuspectVerdict::Retry,
        (SeemsDamaged, Damaged) | (UploadedAgain, Damaged | Throttled | Transient | Refused) => {
            SuspectVerdict::DropLocation
        }
        (SeemsDamaged | ReadFailed, _) | (UploadedAgain, Intact) => SuspectVerdict::Keep,
    }
}

/// The reasons to doubt one object.
#[derive(Default)]
struct SuspectObject {
    store: StoreId,
    seems_damaged: bool,
    /// Reads cost money, so reports of damage are ignored for a while after a check.
    trusted_until: Option<Instant>,
    failed_read: Option<RepeatedFailure>,
    offset: u64,
    /// Such entries have no limit: the upload that waits for the check may be the only good copy. Each has a file.
    is_uploaded_again: bool,
}

impl SuspectObject {
    fn is_trusted(&self) -> bool {
        self.trusted_until.is_some_and(|until| Instant::now() < until)
    }

    fn lasting_failure(&self) -> Option<&RepeatedFailure> {
        self.failed_read.as_ref().filter(|failure| failure.lasts(Duration::ZERO))
    }

    fn is_due(&self, reason: SuspectReason) -> bool {
        match reason {
            SuspectReason::SeemsDamaged => self.seems_damaged,
            SuspectReason::ReadFailed => self.failed_read.as_ref().is_some_and(RepeatedFailure::is_due),
            SuspectReason::UploadedAgain => self.is_uploaded_again,
        }
    }
}

/// See the module.
pub(crate) struct SuspectObjects {
    objects: Mutex<BTreeMap<ObjectKey, SuspectObject>>,
    max_accusations: usize,
    accusation_pause: Duration,
}

impl SuspectObjects {
    pub(super) fn new(max_accusations: usize, accusation_pause: Duration) -> Self {
        Self { objects: Mutex::default(), max_accusations, accusation_pause }
    }

    fn update<T>(&self, store: StoreId, key: ObjectKey, change: impl FnOnce(&mut SuspectObject) -> T) -> T {
        change(self.objects.lock().entry(key).or_insert_with(|| SuspectObject { store, ..SuspectObject::default() }))
    }

    fn count(&self, has_reason: fn(&SuspectObject) -> bool) -> usize {
        self.objects.lock().values().filter(|object| has_reason(object)).count()
    }

    /// Records that an object seemed wrong or missing. Beyond the limit, a later read reports it again.
    pub(super) fn accuse(&self, store: StoreId, key: ObjectKey) {
        if self.count(|object| object.seems_damaged) < self.max_accusations {
            self.update(store, key, |object| object.seems_damaged = !object.is_trusted());
        }
    }

    /// Records the first failed read of an object. Only the reads of checks confirm the failure.
    pub(super) fn note_read(&self, store: StoreId, key: ObjectKey, offset: u64, error: impl Into<Arc<BucketError>>) {
        if self.count(|object| object.failed_read.is_some()) >= MAX_FAILED_READS {
            return;
        }
        self.update(store, key, |object| {
            if object.failed_read.is_none() {
                object.failed_read = Some(RepeatedFailure::after(None, error.into(), Instant::now()));
                object.offset = offset;
            }
        });
    }

    /// Records the failed read of a check. Returns whether the object has become unreadable.
    pub(super) fn repeat_read(&self, check: SuspectCheck, error: Arc<BucketError>) -> bool {
        self.update(check.store, check.key, |object| {
            let was_readable = object.lasting_failure().is_none();
            object.failed_read = Some(RepeatedFailure::after(object.failed_read.as_ref(), error, Instant::now()));
            was_readable && object.lasting_failure().is_some()
        })
    }

    /// Has the object of a repeated upload verified once the server answers.
    pub(crate) fn verify_later(&self, store: StoreId, key: ObjectKey) {
        self.update(store, key, |object| object.is_uploaded_again = true);
    }

    /// Whether this node has to keep its copy of a blob, because of [`Self::verify_later`].
    pub(crate) fn keeps_upload(&self, digest: Digest) -> bool {
        let keys = ObjectKey::blob(digest, FileId(0))..=ObjectKey::blob(digest, FileId(u128::MAX));
        self.objects.lock().range(keys).any(|(_, object)| object.is_uploaded_again)
    }

    pub(super) fn seems_damaged(&self, key: ObjectKey) -> bool {
        self.objects.lock().get(&key).is_some_and(|object| object.seems_damaged)
    }

    pub(super) fn is_unreadable(&self, key: ObjectKey) -> bool {
        self.objects.lock().get(&key).is_some_and(|object| object.lasting_failure().is_some())
    }

    /// Returns the blobs whose objects in a bucket are unreadable.
    pub(super) fn unreadable(&self, store: StoreId) -> BTreeMap<Digest, RepeatedFailure> {
        let objects = self.objects.lock();
        let own = objects.iter().filter(|(_, object)| object.store == store);
        own.filter_map(|(key, object)| Some((key.digest, object.lasting_failure()?.clone()))).collect()
    }

    /// Returns the next due check for a reason.
    pub(super) fn next_due(&self, reason: SuspectReason, after: Option<ObjectKey>) -> Option<SuspectCheck> {
        let objects = self.objects.lock();
        let mut later = after.map_or_else(|| objects.range(..), |after| objects.range(after..));
        let due = later.find(|(key, object)| Some(**key) != after && object.is_due(reason));
        due.map(|(key, object)| SuspectCheck { store: object.store, key: *key, reason, offset: object.offset })
    }

    /// Ends the reason of a check. `was_read`: whether the check has seen the object.
    pub(super) fn settle(&self, check: SuspectCheck, was_read: bool) {
        self.update(check.store, check.key, |object| match check.reason {
            SuspectReason::SeemsDamaged => {
                object.seems_damaged = false;
                object.trusted_until = was_read.then(|| Instant::now() + self.accusation_pause);
            }
            SuspectReason::ReadFailed => object.failed_read = None,
            SuspectReason::UploadedAgain => object.is_uploaded_again = false,
        });
    }

    /// Removes the entries that have no further use.
    pub(super) fn prune(&self) {
        self.objects.lock().retain(|_, object| {
            object.seems_damaged || object.failed_read.is_some() || object.is_uploaded_again || object.is_trusted()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::SuspectFinding::{Damaged, Intact, Outage, Refused, Throttled, Transient};
    use super::SuspectReason::{ReadFailed, SeemsDamaged, UploadedAgain};
    use super::SuspectVerdict::{DropLocation, Keep, Retry};
    use super::{BucketError, Digest, Duration, FileId, MAX_FAILED_READS, ObjectKey, StoreId, SuspectObjects, judge};
    use std::iter::successors;

    #[test]
    fn each_reason_has_its_verdict_for_each_finding() {
        let findings = [Intact, Damaged, Throttled, Transient, Refused, Outage];
        for (reason, is_unreadable, expected) in [
            (SeemsDamaged, false, [Keep, DropLocation, Keep, Keep, Keep, Keep]),
            (SeemsDamaged, true, [Keep, DropLocation, Keep, Keep, Keep, Keep]),
            (ReadFailed, false, [Keep, Keep, Keep, Retry, Retry, Keep]),
            (ReadFailed, true, [Keep, Keep, Keep, Retry, Retry, Retry]),
            (UploadedAgain, false, [Keep, DropLocation, Retry, Retry, DropLocation, Retry]),
            (UploadedAgain, true, [Keep, DropLocation, DropLocation, DropLocation, DropLocation, Retry]),
        ] {
            assert_eq!(
                findings.map(|finding| judge(reason, is_unreadable, finding)),
                expected,
                "{reason:?}, {is_unreadable}"
            );
        }
    }

    #[test]
    fn the_limits_spare_repeated_uploads_and_a_checked_object_is_trusted_for_a_while() {
        let suspects = SuspectObjects::new(2, Duration::from_secs(3_600));
        let store = StoreId::of_bucket(1);
        let due = |reason| -> Vec<_> {
            successors(suspects.next_due(reason, None), |last| suspects.next_due(reason, Some(last.key))).collect()
        };
        for number in 0..=MAX_FAILED_READS {
            let key = ObjectKey::blob(Digest::sha256_of(&number.to_be_bytes()), FileId(7));
            suspects.accuse(store, key);
            suspects.note_read(store, key, 0, BucketError::Removed);
            suspects.verify_later(store, key);
            assert!(suspects.keeps_upload(key.digest));
        }
        let checks = [SeemsDamaged, ReadFailed, UploadedAgain].map(due);
        assert_eq!(checks.each_ref().map(Vec::len), [2, MAX_FAILED_READS, MAX_FAILED_READS + 1]);

        checks.iter().flatten().for_each(|check| suspects.settle(*check, true));
        suspects.prune();
        suspects.accuse(store, checks[0][0].key);

        assert_eq!(suspects.objects.lock().len(), 2);
        assert!(due(SeemsDamaged).is_empty());
    }
}
