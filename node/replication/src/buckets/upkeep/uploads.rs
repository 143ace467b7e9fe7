//! Aborts the multipart uploads that no node will complete. Their parts are invisible in a listing, and cost money.

use super::objects::{BucketObjects, BucketUpkeepError};
use portolan_bucket::ObjectKey;
use portolan_meta::storage::may_delete;
use tracing::info;

impl BucketObjects<'_> {
    /// Aborts the interrupted uploads of this node, those that can get no location, and the selected ones.
    pub(super) async fn abort_uploads(
        &self,
        is_selected: &(dyn Fn(&ObjectKey) -> bool + Sync),
    ) -> Result<(), BucketUpkeepError> {
        for upload in self.bucket.open_uploads().await? {
            let (key, clients) = (upload.key, self.clients);
            let is_interrupted = upload.writer == clients.me.node && !clients.is_writing(|own| *own == key);
            if is_interrupted
                || is_selected(&key)
                || self.read(move |view, store| may_delete(view, store, &key.digest, key.id)).await?
            {
                clients.check_owner(self.store).await?;
                self.bucket.abort_upload(&upload).await?;
                info!(digest = %key.digest, "aborted an incomplete upload in the bucket");
            }
        }
        Ok(())
    }

    /// Aborts the uploads of this node after its start, and after a write that did not succeed.
    pub(super) async fn abort_own_uploads(&self) -> Result<(), BucketUpkeepError> {
        let before = self.clients.contact(self.store);
        if (before.is_swept && before.open_uploads == 0) || self.clients.is_writing(|_| true) {
            return Ok(());
        }
        self.abort_uploads(&|_| false).await?;
        self.clients.update(self.store, |contact| {
            (contact.is_swept, contact.open_uploads) = (true, contact.open_uploads.saturating_sub(before.open_uploads));
        });
        Ok(())
    }
}
