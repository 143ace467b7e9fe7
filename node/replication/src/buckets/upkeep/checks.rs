//! Reads [suspect objects](crate::buckets::suspects) again, and carries out the verdicts.

use super::objects::{BucketObjects, BucketUpkeepError};
use crate::buckets::clients::BucketClients;
use crate::buckets::suspects::{SuspectCheck, SuspectFinding, SuspectReason, SuspectVerdict, judge};
use futures::TryStreamExt;
use portolan_bucket::{BucketError, ObjectKey, SINGLE_PUT_BYTES};
use std::sync::Arc;
use tracing::warn;

/// Runs all due checks for a reason, also after a failed one, and returns the first error.
pub(super) async fn run_due(clients: &Arc<BucketClients>, reason: SuspectReason) -> Result<(), BucketUpkeepError> {
    let mut result = Ok(());
    let mut after = None;
    while let Some(check) = clients.suspects.next_due(reason, after) {
        after = Some(check.key);
        result = result.and(run(clients, check, clients.is_failing(check.store)).await.map(drop));
    }

    clients.suspects.prune();
    result
}

/// Runs one check. Returns whether its reason has ended.
pub(super) async fn run(
    clients: &Arc<BucketClients>,
    check: SuspectCheck,
    is_outage: bool,
) -> Result<bool, BucketUpkeepError> {
    let objects = BucketObjects::open(clients, check.store).ok().filter(|_| !is_outage);
    let finding = match &objects {
        Some(objects) => objects.examine(check).await?,
        // The region has left the bucket.
        None if clients.row(check.store).is_none() => SuspectFinding::Intact,
        None => SuspectFinding::Outage,
    };

    let verdict = judge(check.reason, clients.suspects.is_unreadable(check.key), finding);
    if verdict == SuspectVerdict::Retry {
        return Ok(false);
    }
    if let Some(objects) = objects.filter(|_| verdict == SuspectVerdict::DropLocation)
        && objects.recorded_size(check.key).await?.is_some()
    {
        objects.drop_location(check.key).await?;
    }
    clients.suspects.settle(check, matches!(finding, SuspectFinding::Intact | SuspectFinding::Damaged));
    Ok(true)
}

impl BucketObjects<'_> {
    async fn examine(&self, check: SuspectCheck) -> Result<SuspectFinding, BucketUpkeepError> {
        let key = check.key;
        let Some(size) = self.recorded_size(key).await? else { return Ok(SuspectFinding::Intact) };
        let last = size.saturating_sub(1);
        let is_intact = match check.reason {
            // A missing bucket is "not found" too, so the marker has to exist before and after the read.
            SuspectReason::SeemsDamaged if self.check_marker().await.is_err() => return Ok(SuspectFinding::Outage),
            SuspectReason::ReadFailed => self.has_byte(key, check.offset, size).await,
            SuspectReason::UploadedAgain if size > SINGLE_PUT_BYTES => self.has_byte(key, last, size).await,
            SuspectReason::SeemsDamaged | SuspectReason::UploadedAgain => self.is_intact(key, size).await,
        };

        match is_intact {
            Ok(true) => Ok(SuspectFinding::Intact),
            Err(error) if !self.clients.is_damage(&error) => Ok(self.record_failure(check, last, error.into()).await),
            _ => {
                // One byte is too little evidence, so a read of the whole object follows.
                if check.reason == SuspectReason::ReadFailed {
                    self.clients.suspects.accuse(self.store, key);
                }
                Ok(SuspectFinding::Damaged)
            }
        }
    }

    /// Whether an object has its size, and the server sends its byte at an offset.
    async fn has_byte(&self, key: ObjectKey, offset: u64, size: u64) -> Result<bool, BucketError> {
        let (found, mut pieces) = self.bucket.read(key, offset.min(size)..size.min(offset + 1)).await?;
        while pieces.try_next().await?.is_some() {}
        Ok(found == size)
    }

    async fn record_failure(&self, check: SuspectCheck, last_byte: u64, error: Arc<BucketError>) -> SuspectFinding {
        let suspects = &self.clients.suspects;
        let digest = check.key.digest;
        match check.reason {
            SuspectReason::SeemsDamaged => {
                warn!(%digest, %error, "cannot verify an object; the next read reports it again");
            }
            SuspectReason::UploadedAgain => suspects.note_read(self.store, check.key, last_byte, Arc::clone(&error)),
            SuspectReason::ReadFailed => {
                // The failure is one of this object only if the marker is readable afterwards.
                let counts = !error.is_throttled() && self.clients.own_marker(self.store).await.is_ok();
                if counts && suspects.repeat_read(check, Arc::clone(&error)) {
                    warn!(%digest, %error, "cannot read an object; check its permissions and storage class");
                }
            }
        }

        if error.is_throttled() {
            SuspectFinding::Throttled
        } else if error.is_transient() {
            SuspectFinding::Transient
        } else {
            SuspectFinding::Refused
        }
    }
}
