//! Aborts the multipart uploads that no node will complete. Their parts are invisible in a listing, and cost money.

use super::objects::{BucketObjects, BucketUpkeepError};
use portolan_bucket::{BucketError, ObjectKey};
use portolan_meta::storage::may_delete;
use tracing::info;

impl BucketObjects<'_> {
    /// Aborts the interrupted uploads of this node, those that can get no location, and the selected ones. Only a
    /// selected upload fails the call, so that no other one blocks a purge. Returns the last error of the others.
    pub(super) async fn abort_uploads(
        &self,
        is_selected: &(dyn Fn(&ObjectKey) -> bool + Sync),
    ) -> Result<Option<BucketError>, BucketUpkeepError> {
        let clients = self.clients;
        let mut refusal = None;
        for upload in self.bucket.open_uploads().await? {
            let key = upload.key;
            let is_interrupted = upload.writer == clients.me.node && !clients.is_writing(|own| *own == key);
            if is_interrupted
                || is_selected(&key)
                || self.read(move |view, store| may_delete(view, store, &key.digest, key.id)).await?
            {
                clients.check_owner(self.store).await?;
                match self.bucket.abort_upload(&upload).await {
                    Ok(()) => info!(digest = %key.digest, "aborted an incomplete upload in the bucket"),
                    Err(error) if is_selected(&key) => return Err(error.into()),
                    Err(error) => refusal = Some(error),
                }
            }
        }
        Ok(refusal)
    }

    /// Aborts the uploads of this node after its start, and after a write that did not succeed.
    pub(super) async fn abort_own_uploads(&self) -> Result<(), BucketUpkeepError> {
        let before = self.clients.contact(self.store);
        if (before.is_swept && before.open_uploads == 0) || self.clients.is_writing(|_| true) {
            return Ok(());
        }
        if let Some(refusal) = self.abort_uploads(&|_| false).await? {
            return Err(refusal.into());
        }
        self.clients.update(self.store, |contact| {
            contact.is_swept = true;
            contact.open_uploads = contact.open_uploads.saturating_sub(before.open_uploads);
        });
        Ok(())
    }
}
