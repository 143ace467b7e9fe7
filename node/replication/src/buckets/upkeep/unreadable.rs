//! Finds the objects that the server has but does not send, such as archived ones.

use super::objects::{BucketObjects, BucketUpkeepError};
use futures::TryStreamExt;
use portolan_bucket::{BucketError, ObjectKey, SINGLE_PUT_BYTES};
use std::sync::Arc;
use tracing::warn;

impl BucketObjects<'_> {
    /// Returns the size of an object.
    async fn read_byte(&self, key: ObjectKey, offset: u64, size: u64) -> Result<u64, BucketError> {
        let (found, mut pieces) = self.bucket.read(key, offset.min(size)..size.min(offset + 1)).await?;
        while pieces.try_next().await?.is_some() {}
        Ok(found)
    }

    /// Repeats a read that has failed. It counts only if the marker is readable afterwards.
    pub(super) async fn read_again(&self, key: ObjectKey, offset: u64) -> Result<(), BucketUpkeepError> {
        let (clients, digest) = (self.clients, key.digest);
        let read = match self.recorded_size(key).await? {
            Some(size) => self.read_byte(key, offset, size).await.err(),
            None => None,
        };
        match read {
            Some(error) if clients.is_damage(&error) => clients.accuse(self.store, digest, key.id),
            Some(error) if !error.is_throttled() => {
                let error = Arc::new(error);
                if clients.own_marker(self.store).await.is_ok() && clients.faults.repeat_read(key, &error) {
                    warn!(%digest, %error, "cannot read an object; check its permissions and storage class");
                }
                return Ok(());
            }
            _ => {}
        }
        clients.faults.reads.lock().remove(&key);
        Ok(())
    }

    /// Repeats [`Self::drop_if_unusable`], if the object is still recorded.
    pub(super) async fn verify_again(&self, key: ObjectKey) -> Result<bool, BucketUpkeepError> {
        let Some(size) = self.recorded_size(key).await? else { return Ok(true) };
        self.drop_if_unusable(key, size).await
    }

    /// Drops the location of an object that cannot replace an upload of its blob. Of a large one, it reads the end.
    /// Returns false if the server has left that open.
    pub(super) async fn drop_if_unusable(&self, key: ObjectKey, size: u64) -> Result<bool, BucketUpkeepError> {
        let last = size.saturating_sub(1);
        let is_usable = match size {
            ..=SINGLE_PUT_BYTES => self.is_intact(key, size).await,
            _ => self.read_byte(key, last, size).await.map(|found| found == size),
        };
        match is_usable {
            Ok(true) => Ok(true),
            Err(error) if error.is_transient() && !self.clients.faults.is_unreadable(key) => {
                self.clients.faults.note_read(self.store, key, last, error);
                Ok(false)
            }
            _ => self.drop_location(key).await.map(|()| true),
        }
    }
}
