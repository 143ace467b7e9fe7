//! Finds the blobs that this node cannot decrypt, because no other node has shared their data key. It takes such keys
//! from the buckets of its region.

use crate::buckets::clients::BucketClients;
use crate::disk::parts::blocking;
use crate::status::BlobFault;
use parking_lot::Mutex;
use portolan_meta::id::{FileId, StoreId};
use portolan_meta::keyring::{DataKeyId, EncryptionScope, KeyringRow, keyring};
use portolan_meta::query;
use portolan_meta::view::ViewError;
use portolan_oci::Digest;
use portolan_store::{Blobs, StoreError};
use portolan_workers::WorkerSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

const POLL: Duration = Duration::from_millis(500);
/// Time in which a node gets a new key from the others.
const GRACE: Duration = Duration::from_secs(2);
/// The pause after a search, as a multiple of its duration.
const PAUSE_FACTOR: u32 = 20;
/// Number of rows per snapshot.
const PAGE: usize = 1_000;

pub(crate) struct LostKeys {
    blobs: Arc<Blobs>,
    buckets: Arc<BucketClients>,
    fault: Mutex<Option<BlobFault>>,
}

impl LostKeys {
    pub(crate) fn start(blobs: &Arc<Blobs>, buckets: &Arc<BucketClients>, workers: &WorkerSet) -> Arc<Self> {
        let keys = Arc::new(Self { blobs: Arc::clone(blobs), buckets: Arc::clone(buckets), fault: Mutex::default() });
        workers.controller_of("lost_keys", &keys, Self::step);
        keys
    }

    pub(crate) fn fault(&self) -> Option<BlobFault> {
        self.fault.lock().clone()
    }

    /// Whether a copy needs a lost key. Reads the disk only while there is a fault.
    pub(crate) fn is_locked(&self, digest: &Digest, store: StoreId, file: FileId) -> bool {
        self.fault.lock().is_some() && self.row().is_ok_and(|row| self.missing_key(&row, digest, store, file).is_some())
    }

    fn row(&self) -> Result<KeyringRow, ViewError> {
        self.buckets.consensus.local().read(keyring)
    }

    /// The keys that files may use, and that this node lacks.
    fn missing(&self) -> Result<Vec<DataKeyId>, ViewError> {
        let row = self.row()?;
        let exposed = row.encryption.map_or(row.keys.len(), |settings| settings.exposed_keys);
        Ok(row.keys.into_iter().skip(exposed).map(|(id, _)| id).filter(|id| self.lacks(id)).collect())
    }

    fn lacks(&self, id: &DataKeyId) -> bool {
        self.blobs.keyring().get(id).is_none()
    }

    async fn step(self: Arc<Self>) -> Result<Duration, ViewError> {
        let mut missing = self.missing()?;
        if !missing.is_empty() {
            sleep(GRACE).await;
            missing.retain(|id| self.lacks(id));
        }
        let (began, mut fault) = (Instant::now(), None);
        if !missing.is_empty() {
            let own = Arc::clone(&self);
            fault = blocking(move || Ok(own.search())).await.unwrap_or(Ok(None))?;
        }
        let (pause, is_needed) = (POLL.max(began.elapsed() * PAUSE_FACTOR), fault.is_some());
        *self.fault.lock() = fault;
        if is_needed {
            self.take_from_buckets(&missing).await?;
        }
        Ok(pause)
    }

    async fn take_from_buckets(&self, missing: &[DataKeyId]) -> Result<(), ViewError> {
        // Otherwise the keyring would store them as plain text.
        if self.blobs.keyring().protected_by().is_none() {
            return Ok(());
        }
        for (store, _) in self.buckets.own()? {
            let (Ok(bucket), keyring) = (self.buckets.get(store), Arc::clone(self.blobs.keyring())) else { continue };
            let read = bucket.stored_keys(&keyring.masters()).await.map_err(Arc::new);
            self.buckets.note_key_read(store, read.as_ref().err().cloned());
            let mut keys = read.unwrap_or_default();
            keys.retain(|key| missing.contains(&key.id()));
            if !keys.is_empty() {
                match blocking(move || Ok(keyring.add(keys))).await {
                    Ok(Err(error)) => warn!(%error, "cannot save the data keys from the bucket"),
                    _ => info!("took lost data keys from the bucket"),
                }
            }
        }
        Ok(())
    }

    /// Blocks.
    fn search(&self) -> Result<Option<BlobFault>, ViewError> {
        let (row, state) = (self.row()?, self.buckets.consensus.local());
        let of_new_files = row.file_key(EncryptionScope::Disks).or(row.file_key(EncryptionScope::Buckets));
        let (mut key, mut blobs) = (of_new_files.filter(|id| self.lacks(id)).map(|id| id.0.clone()), Vec::new());
        let buckets = self.buckets.own()?.into_iter().map(|(store, _)| store);
        for store in buckets.chain([self.buckets.me.node.into()]) {
            let mut after = None;
            while blobs.len() < BlobFault::MAX_BLOBS {
                let from = after.as_ref().zip(Some(FileId(u128::MAX)));
                let page = state.read(|view| query::copies_in(view, store, from, PAGE))?;
                for copy in &page {
                    if let Some(missing) = self.missing_key(&row, &copy.digest, store, copy.file) {
                        key = Some(missing);
                        blobs.push(copy.digest);
                    }
                }
                let Some(last) = page.get(PAGE - 1) else { break };
                after = Some(last.digest);
            }
        }
        Ok(key.map(|key| BlobFault::new(format!("the data key {key} is missing"), blobs)))
    }

    fn missing_key(&self, row: &KeyringRow, digest: &Digest, store: StoreId, file: FileId) -> Option<String> {
        if store == self.buckets.me.node.into() {
            let Err(StoreError::KeyMissing { key }) = self.blobs.reader(digest, file) else { return None };
            return Some(key);
        }
        let (id, _) = row.keys.get(file.key_number()? - 1).filter(|_| store.is_bucket())?;
        self.lacks(id).then(|| id.0.clone())
    }
}
