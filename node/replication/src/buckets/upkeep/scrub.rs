//! Hashes all objects of a bucket, only on request because reads cost money. After a restart the pass begins again.

use super::objects::{BucketObjects, BucketUpkeepError, CONCURRENT_REQUESTS, PAGE};
use crate::disk::scrub::{ScrubPace, rate};
use crate::telemetry;
use futures::future::try_join_all;
use parking_lot::Mutex;
use portolan_bucket::{BucketError, ObjectKey};
use portolan_meta::id::StoreId;
use portolan_store::ScrubProgress;
use std::collections::HashMap;
use tokio::time::{Instant, sleep_until};
use tracing::error;

/// The latest pass of this node over each bucket.
pub(super) struct ObjectScrub {
    bytes_per_second: u64,
    passes: Mutex<HashMap<StoreId, ScrubProgress>>,
}

impl ObjectScrub {
    pub(super) fn new(bytes_per_second: u64) -> Self {
        Self { bytes_per_second, passes: Mutex::default() }
    }

    /// Adds the counts of a bucket to those of the disk, if both belong to the same request.
    pub(super) fn add_to(&self, store: StoreId, total: &mut ScrubProgress) {
        if let Some(pass) = self.passes.lock().get(&store).filter(|pass| pass.request_ms == total.request_ms) {
            total.copies += pass.copies;
            total.checked += pass.checked;
            total.checked_bytes += pass.checked_bytes;
            total.damaged += pass.damaged;
        }
    }

    /// Hashes the next objects. Returns whether the pass is complete.
    pub(super) async fn advance(
        &self,
        objects: &BucketObjects<'_>,
        request_ms: u64,
    ) -> Result<bool, BucketUpkeepError> {
        let begun = self.passes.lock().get(&objects.store).filter(|pass| pass.request_ms == request_ms).cloned();
        let mut pass = match begun {
            Some(pass) => pass,
            None => ScrubProgress { request_ms, copies: count(objects).await?, ..ScrubProgress::default() },
        };
        let (mut pace, bytes_before) = (ScrubPace::new(rate(&pass, self.bytes_per_second)), pass.checked_bytes);
        let copies = objects.copies(pass.after, CONCURRENT_REQUESTS).await?;
        let checks = copies.iter().map(|copy| check(objects, ObjectKey::blob(copy.digest, copy.file)));
        for intact_bytes in try_join_all(checks).await? {
            let (bytes, damaged) = intact_bytes.map_or((0, 1), |bytes| (bytes, 0));
            telemetry::scrubbed(1, bytes, damaged);
            pass.checked += 1;
            pass.checked_bytes += bytes;
            pass.damaged += damaged;
        }
        pass.after = copies.last().map(|copy| copy.digest).or(pass.after);
        let free_at = pace.count(pass.checked_bytes - bytes_before, Instant::now());
        self.passes.lock().insert(objects.store, pass);
        sleep_until(free_at).await;
        Ok(copies.len() < CONCURRENT_REQUESTS)
    }
}

async fn count(objects: &BucketObjects<'_>) -> Result<u64, BucketUpkeepError> {
    let (mut count, mut after) = (0, None);
    loop {
        let copies = objects.copies(after, PAGE).await?;
        count += copies.len() as u64;
        let Some(last) = copies.get(PAGE - 1) else { return Ok(count) };
        after = Some(last.digest);
    }
}

/// Returns the size of an object; `None` if it is damaged, missing or unreadable. Fails in an outage, and
/// while this node lacks the key.
async fn check(objects: &BucketObjects<'_>, key: ObjectKey) -> Result<Option<u64>, BucketUpkeepError> {
    let Some(size) = objects.recorded_size(key).await? else { return Ok(Some(0)) };
    if matches!(objects.is_intact(key, size).await, Ok(true)) {
        return Ok(Some(size));
    }
    match objects.drop_if_damaged(key).await {
        Err(BucketUpkeepError::Bucket(error))
            if !error.is_throttled() && !matches!(*error, BucketError::UnknownKey(_)) =>
        {
            objects.check_marker().await?;
            error!(digest = %key.digest, %error, "cannot read an object; check its permissions and storage class");
            objects.clients.suspects.note_read(objects.store, key, 0, error);
            Ok(None)
        }
        is_dropped => Ok((!is_dropped?).then_some(size)),
    }
}
