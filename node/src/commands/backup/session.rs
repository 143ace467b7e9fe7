//! What all steps of a backup share.

use super::copier::{BlobCopier, BlobCopy, WantedBlob};
use super::error::BackupError;
use super::keys::BackupKeys;
use super::run_lease::RunLease;
use futures::{StreamExt, TryStreamExt, stream};
use indicatif::ProgressBar;
use parking_lot::Mutex;
use portolan_api::endpoints::backup::READ_BACKUP;
use portolan_backup::{BackupTarget, ENCRYPTED_FORMAT, FORMAT, StoredBlob, TARGET_FILE, TargetRecord};
use portolan_cli::client::NodeClient;
use portolan_oci::Digest;
use std::collections::HashMap;
use tokio_util::sync::CancellationToken;

/// Blobs that are copied at the same time.
const CONCURRENT_COPIES: usize = 8;

/// A command that writes backups of one cluster to one target.
pub(super) struct BackupSession {
    pub(super) client: NodeClient,
    pub(super) target: BackupTarget,
    pub(super) cluster_id: String,
    pub(super) copier: BlobCopier,
    pub(super) lease: RunLease,
    /// Whether the command leaves out the blobs.
    pub(super) is_metadata_only: bool,
    pub(super) keys: BackupKeys,
    /// Cancelled when the command has to stop.
    pub(super) stop: CancellationToken,
    /// The blobs in the target, with their sizes.
    present: Mutex<HashMap<Digest, u64>>,
}

impl BackupSession {
    /// Reserves the target for the cluster, and announces this command there.
    ///
    /// # Errors
    /// The node does not answer, the target failed, or it belongs to another cluster.
    pub(super) async fn open(
        client: NodeClient,
        target: BackupTarget,
        (is_metadata_only, keys): (bool, BackupKeys),
        stop: CancellationToken,
    ) -> Result<Self, BackupError> {
        let cluster_id = client.cluster().await?.data.cluster_id;
        let place = target.place().to_owned();
        match target.read_json::<TargetRecord>(TARGET_FILE).await? {
            Some(TargetRecord { cluster_id: found, .. }) if found != cluster_id => {
                return Err(BackupError::OtherCluster { place, found, cluster: cluster_id });
            }
            Some(_) => {}
            None => {
                let format = if target.is_encrypted() { ENCRYPTED_FORMAT } else { FORMAT };
                let record = TargetRecord { format, cluster_id: cluster_id.clone(), omits_plain_keys: true };
                target.write_json(TARGET_FILE, &record).await?;
            }
        }
        let lease = RunLease::begin(&target).await?;
        let remains = target.clone();
        if let Err(error) = tokio::task::spawn_blocking(move || remains.remove_unfinished()).await? {
            eprintln!("portolan: cannot remove what an interrupted command has left in {place}: {error}");
        }
        let copier = BlobCopier::new(&target, &client);
        Ok(Self { client, target, cluster_id, copier, lease, is_metadata_only, keys, stop, present: Mutex::default() })
    }

    /// Path and query of the request for the state, or for the log after an index.
    pub(super) fn export_path(&self, after: Option<u64>) -> String {
        let (encrypts, after) = (self.target.is_encrypted().to_string(), after.map(|index| index.to_string()));
        let mut parameters = vec![("encrypts", encrypts.as_str())];
        parameters.extend(after.as_deref().map(|index| ("after", index)));
        READ_BACKUP.route.target(&parameters)
    }

    /// Reads which blobs the target has.
    ///
    /// # Errors
    /// The target failed.
    pub(super) async fn read_present(&self) -> Result<(), BackupError> {
        let present = self.target.blob_sizes().await?;
        *self.present.lock() = present;
        Ok(())
    }

    /// Size of a blob, if the target has it.
    pub(super) fn present_size(&self, digest: &Digest) -> Option<u64> {
        self.present.lock().get(digest).copied()
    }

    /// Whether the target has the whole blob.
    pub(super) fn has(&self, blob: &StoredBlob) -> bool {
        self.present_size(&blob.digest) == Some(blob.size)
    }

    /// Forgets blobs that are about to be removed from the target.
    pub(super) fn forget(&self, digests: &[Digest]) {
        let mut present = self.present.lock();
        for digest in digests {
            present.remove(digest);
        }
    }

    /// Copies blobs to the target. After a request to stop, only the current ones are completed.
    ///
    /// # Errors
    /// The target failed, the node refuses the credentials, or the command has to stop.
    pub(super) async fn copy_all(
        &self,
        blobs: impl Iterator<Item = WantedBlob>,
        progress: &ProgressBar,
    ) -> Result<Vec<(Digest, BlobCopy)>, BackupError> {
        let blobs = blobs.take_while(|_| !self.stop.is_cancelled());
        let copies = blobs.map(|blob| async move {
            let copy = self.copier.copy(&blob).await?;
            if let BlobCopy::Stored(size) = copy {
                self.present.lock().insert(blob.digest, size);
            }
            progress.inc(blob.size);
            Ok::<_, BackupError>((blob.digest, copy))
        });
        let copies = stream::iter(copies).buffer_unordered(CONCURRENT_COPIES).try_collect().await?;
        if self.stop.is_cancelled() { Err(BackupError::Interrupted) } else { Ok(copies) }
    }
}
