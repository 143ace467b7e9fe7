//! Compares the listing of a bucket with its locations, a page at a time. Both are in the order of the digests.

use super::objects::{BucketObjects, BucketUpkeepError, PAGE};
use crate::disk::confirm::{FinishedFile, LocationCommitter};
use crate::disk::parts::FetchParts;
use bytes::BytesMut;
use futures::TryStreamExt;
use portolan_bucket::{ListedObject, ObjectKey};
use portolan_meta::deletion::protection_time_ms;
use portolan_meta::id::StoreId;
use portolan_meta::keyring::keyring;
use portolan_meta::placement::{Topology, may_store, placement_status};
use portolan_meta::query;
use portolan_meta::recovery::is_settled;
use portolan_meta::storage::{details, is_outdated, keeps_orphans_until_ms, may_delete};
use portolan_meta::view::{View, ViewError};
use portolan_oci::Digest;
use portolan_store::{CHUNK_BYTES, PartChunk, StoreError};
use std::collections::HashSet;
use std::sync::Arc;
use tracing::{info, warn};

/// What to do with a listed object.
#[derive(Debug, PartialEq, Eq)]
enum ObjectVerdict {
    /// It has a location, but the wrong size.
    Check,
    /// An orphan that may still be needed.
    Keep,
    /// An orphan that nothing needs.
    Discard,
    /// An orphan of a blob without any copy.
    Rescue { generation: u64 },
}

pub(super) struct BucketLister {
    pub(super) parts: FetchParts,
    pub(super) confirm: Arc<LocationCommitter>,
}

impl BucketLister {
    /// Drops the locations of missing objects, and deletes orphans. Returns the number of orphans that stay. `is_last`:
    /// the bucket accepts no more locations.
    pub(super) async fn list(&self, objects: &BucketObjects<'_>, is_last: bool) -> Result<u64, BucketUpkeepError> {
        objects.check_marker().await?;
        let (began, mut listing) = (objects.applied(), objects.list(None));
        let (mut page, mut after, mut kept) = (Vec::<ListedObject>::new(), None, 0);
        loop {
            let next = listing.try_next().await?;
            let last = page.last().map(|object| object.key.digest);
            // A page has all objects of its blobs.
            if next.as_ref().is_none_or(|next| page.len() >= PAGE && Some(next.key.digest) != last) {
                // First, because an orphan may replace a missing object.
                drop_missing(objects, &page, (after, last.filter(|_| next.is_some())), began).await?;
                kept += self.handle(objects, std::mem::take(&mut page), is_last).await?;
                after = last;
            }
            let Some(next) = next else { break };
            page.push(next);
        }
        objects.abort_uploads(&|_| is_last).await?;
        info!(orphans_kept = kept, "compared the listing of the bucket with its locations");
        Ok(kept)
    }

    async fn handle(
        &self,
        objects: &BucketObjects<'_>,
        page: Vec<ListedObject>,
        is_last: bool,
    ) -> Result<u64, BucketUpkeepError> {
        let now_ms = objects.clients.consensus.time().at_ms;
        let writable = (!is_last).then(|| objects.applied());
        let verdicts = objects.read(move |view, store| judge(view, store, page, (now_ms, writable))).await?;
        let (mut doomed, mut dropped, mut kept) = (Vec::new(), HashSet::new(), 0);
        for (object, verdict) in verdicts {
            match verdict {
                ObjectVerdict::Check => {
                    dropped.extend(objects.drop_if_damaged(object.key).await?.then_some(object.key.digest));
                }
                ObjectVerdict::Keep => kept += 1,
                ObjectVerdict::Discard => doomed.push(object.key),
                ObjectVerdict::Rescue { generation } => {
                    match self.rescue(objects, &object, generation).await {
                        Err(BucketUpkeepError::Bucket(error)) if objects.clients.is_damage(&error) => {
                            self.abandon_rescue(&object.key.digest, &error.to_string()).await?;
                        }
                        rescued => rescued?,
                    }
                    kept += 1;
                }
            }
        }
        doomed.retain(|key| !dropped.contains(&key.digest));
        objects.discard(&doomed).await?;
        Ok(kept)
    }

    /// Copies an orphan to the disk of this node and records it there, because its own id may be below the floor.
    async fn rescue(
        &self,
        objects: &BucketObjects<'_>,
        object: &ListedObject,
        generation: u64,
    ) -> Result<(), BucketUpkeepError> {
        let digest = object.key.digest;
        self.parts.remove(&digest).await?;
        let part = self.parts.open(&digest, object.size).await?;
        let (_, mut pieces) = objects.bucket.read(object.key, 0..object.size).await?;
        let (mut buffer, chunk_bytes) = (BytesMut::new(), usize::try_from(CHUNK_BYTES).unwrap_or(usize::MAX));
        for index in 0..object.size.div_ceil(CHUNK_BYTES) {
            while buffer.len() < chunk_bytes
                && let Some(piece) = pieces.try_next().await?
            {
                buffer.extend_from_slice(&piece);
            }
            let chunk = buffer.split_to(buffer.len().min(chunk_bytes)).freeze();
            part.write_chunk_async(PartChunk::new(index, vec![chunk])).await?;
        }
        match part.seal_async(digest).await {
            Ok(stored) => {
                info!(%digest, "recovered a blob without a copy from an orphan in the bucket");
                self.confirm.push(FinishedFile { digest, file: stored.file, generation, adopted: false });
            }
            Err(error @ StoreError::DigestMismatch { .. }) => self.abandon_rescue(&digest, &error.to_string()).await?,
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    async fn abandon_rescue(&self, digest: &Digest, error: &str) -> Result<(), BucketUpkeepError> {
        warn!(%digest, error, "cannot recover a blob from an orphan; push its image again, or delete it");
        self.parts.remove(digest).await?;
        Ok(())
    }
}

/// Checks the recorded objects between two digests that a page lacks. The listing began at the log index `began`.
async fn drop_missing(
    objects: &BucketObjects<'_>,
    page: &[ListedObject],
    (mut after, through): (Option<Digest>, Option<Digest>),
    began: u64,
) -> Result<(), BucketUpkeepError> {
    let listed: HashSet<_> =
        page.iter().map(|object| (object.key.digest, object.key.id, object.key.is_table)).collect();
    loop {
        let mut copies = objects.copies(after, PAGE).await?;
        copies.retain(|copy| through.is_none_or(|through| copy.digest <= through));
        let written_since = began..=objects.applied();
        for copy in &copies {
            if !listed.contains(&(copy.digest, copy.file, false)) && !written_since.contains(&copy.file.index()) {
                objects.drop_if_damaged(ObjectKey::blob(copy.digest, copy.file)).await?;
            }
        }
        let Some(last) = copies.get(PAGE - 1) else { return Ok(()) };
        after = Some(last.digest);
    }
}

/// Returns the objects that differ from the state. `writable`: the applied index, if nodes still write.
fn judge(
    view: &dyn View,
    store: StoreId,
    page: Vec<ListedObject>,
    (now_ms, writable): (u64, Option<u64>),
) -> Result<Vec<(ListedObject, ObjectVerdict)>, ViewError> {
    let (topology, details, keys) = (Topology::read(view)?, details(view, store)?, keyring(view)?);
    let keeps_orphans = keeps_orphans_until_ms(view, store)? > protection_time_ms(view, now_ms)?;
    let is_complete = is_settled(view, now_ms)? && !keeps_orphans;
    let region = topology.region_of(store).unwrap_or_default();
    let mut verdicts = Vec::new();
    for object in page {
        let ObjectKey { digest, id, is_table } = object.key;
        if query::copy_in(view, &digest, store)? == Some(id) {
            let is_wrong = !is_table && query::blob(view, &digest)?.is_some_and(|blob| blob.size != object.size);
            verdicts.extend(is_wrong.then_some((object, ObjectVerdict::Check)));
            continue;
        }
        // No write of an id beyond the log is in progress. The deletion checks where it comes from.
        let is_final = may_delete(view, store, &digest, id)?
            || is_outdated(&keys, id)
            || writable.is_none_or(|applied| id.index() > applied.max(details.floor));
        let blob = placement_status(view, &topology, &digest)?;
        let verdict = match blob.filter(|blob| blob.is_shown && !is_table && blob.size == object.size) {
            _ if query::must_unlink(view, store, id)? => ObjectVerdict::Discard,
            Some(blob) if blob.holders.is_empty() && may_store(view, &topology, &digest, region)? => {
                ObjectVerdict::Rescue { generation: blob.generation }
            }
            Some(blob) if blob.live_copies == 0 => ObjectVerdict::Keep,
            _ if is_complete && is_final => ObjectVerdict::Discard,
            _ => ObjectVerdict::Keep,
        };
        verdicts.push((object, verdict));
    }
    Ok(verdicts)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::ObjectVerdict::{Discard, Keep};
    use super::{Digest, ListedObject, ObjectKey, ObjectVerdict, StoreId, judge};
    use crate::planning::rows::Rows;
    use portolan_meta::codec::encode;
    use portolan_meta::command::Command;
    use portolan_meta::family::Family;
    use portolan_meta::id::{FileId, NodeId};
    use portolan_meta::row::NodeState;
    use portolan_meta::storage::{BucketDetailsRow, details_key};
    use portolan_meta::{Overlay, founding};

    /// Judges an orphan at the log index 20, in a bucket with the floor 10 that keeps orphans until the time 100.
    fn verdict(rows: &Rows, index: u64, now_ms: u64) -> ObjectVerdict {
        let (store, mut view) = (StoreId::of_bucket(1), Overlay::new(&rows.state));
        let details = BucketDetailsRow { floor: 10, keeps_orphans_until_ms: 100, ..BucketDetailsRow::default() };
        view.put(Family::Sys, details_key(store), encode(&details));
        let key = ObjectKey::blob(Digest::sha256_of(b"x"), FileId::of_object(index, 1));
        judge(&view, store, vec![ListedObject { key, size: 5 }], (now_ms, Some(20))).unwrap().remove(0).1
    }

    #[test]
    fn an_orphan_stays_while_it_may_get_a_location_or_be_the_last_copy() {
        let mut rows = Rows::of(&["a", "b"]);
        rows.push(2, Digest::sha256_of(b"x"), FileId(1));
        assert_eq!([9, 10, 20, 21].map(|index| verdict(&rows, index, 100)), [Discard, Keep, Keep, Discard]);
        rows.mark(2, NodeState::Down);
        assert_eq!(verdict(&rows, 9, 100), Keep);
    }

    #[test]
    fn orphans_stay_after_a_take_over_and_after_a_recovery() {
        let mut rows = Rows::of(&["a", "b"]);
        assert_eq!([99, 100].map(|now_ms| verdict(&rows, 9, now_ms)), [Keep, Discard]);
        rows.apply(1, Command::RaiseLevel { level: 2 });
        let changes = founding::recovered(&rows.state, NodeId(1), 9, 0).unwrap();
        rows.state.write(&changes);
        assert_eq!([9, 21].map(|index| verdict(&rows, index, 100)), [Keep, Keep]);
    }
}
