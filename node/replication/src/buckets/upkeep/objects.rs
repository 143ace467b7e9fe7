//! Checks and deletes the objects of one bucket.

use crate::buckets::clients::BucketClients;
use crate::disk::parts::blocking;
use futures::TryStreamExt;
use futures::future::ready;
use futures::stream::{BoxStream, StreamExt};
use portolan_bucket::{Bucket, BucketError, ListedObject, ObjectKey, SINGLE_PUT_BYTES};
use portolan_consensus::ProposeError;
use portolan_meta::command::{Command, DropReason, NewCopy};
use portolan_meta::deletion::unfinished_purges;
use portolan_meta::id::{FileId, StoreId};
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::query::{self, StoredCopy};
use portolan_meta::storage::{self, BucketDetailsRow, StorageCommand, may_delete};
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, Hasher};
use portolan_store::StoreError;
use std::sync::Arc;
use tracing::{error, info, warn};

/// Number of keys that S3 lists or deletes with one request.
pub(super) const PAGE: usize = 1_000;
pub(super) const CONCURRENT_REQUESTS: usize = 32;
/// No cluster reaches this log index. A floor near the largest number would leave no ids for new objects.
const FOREIGN_INDEX: u64 = 1 << 62;

#[derive(Debug, thiserror::Error)]
pub(crate) enum BucketUpkeepError {
    #[error(transparent)]
    Bucket(Arc<BucketError>),
    #[error(transparent)]
    View(#[from] ViewError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error("the cluster refused a change of a bucket: {0}")]
    Refused(Box<Refusal>),
    #[error(
        "the bucket has unconverted orphans, which stay for a time after a recovery or a takeover, and while their \
         blob has no other copy; wait, or push or delete the incomplete images"
    )]
    OutdatedOrphans,
}

impl From<BucketError> for BucketUpkeepError {
    fn from(error: BucketError) -> Self {
        Self::Bucket(error.into())
    }
}

async fn propose(clients: &BucketClients, command: Command) -> Result<Outcome, BucketUpkeepError> {
    match clients.propose(command).await? {
        Outcome::Refused(refusal) => Err(BucketUpkeepError::Refused(Box::new(refusal))),
        outcome => Ok(outcome),
    }
}

pub(super) async fn change_storage(
    clients: &BucketClients,
    command: StorageCommand,
) -> Result<Outcome, BucketUpkeepError> {
    propose(clients, Command::Storage(Box::new(command))).await
}

/// A bucket with its rows.
pub(super) struct BucketObjects<'a> {
    pub(super) clients: &'a Arc<BucketClients>,
    pub(super) store: StoreId,
    pub(super) bucket: Arc<Bucket>,
}

impl<'a> BucketObjects<'a> {
    pub(super) fn open(clients: &'a Arc<BucketClients>, store: StoreId) -> Result<Self, BucketError> {
        Ok(Self { clients, store, bucket: clients.get(store)? })
    }

    pub(super) fn applied(&self) -> u64 {
        *self.clients.consensus.applied().borrow()
    }

    pub(super) fn details(&self) -> Result<BucketDetailsRow, ViewError> {
        self.clients.consensus.local().read(|view| storage::details(view, self.store))
    }

    /// Reads the state on a blocking thread.
    pub(super) async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&dyn View, StoreId) -> Result<T, ViewError> + Send + 'static,
    ) -> Result<T, BucketUpkeepError> {
        let (state, store) = (self.clients.consensus.local(), self.store);
        Ok(blocking(move || Ok(state.read(|view| read(view, store)))).await??)
    }

    /// Returns the next recorded objects. A blob has at most one.
    pub(super) async fn copies(
        &self,
        after: Option<Digest>,
        limit: usize,
    ) -> Result<Vec<StoredCopy>, BucketUpkeepError> {
        let last = FileId(u128::MAX);
        self.read(move |view, store| query::copies_in(view, store, after.as_ref().zip(Some(last)), limit)).await
    }

    /// Returns the size that an object must have; `None` if it has no location.
    pub(super) async fn recorded_size(&self, key: ObjectKey) -> Result<Option<u64>, BucketUpkeepError> {
        self.read(move |view, store| {
            let is_recorded = query::copy_in(view, &key.digest, store)? == Some(key.id);
            Ok(query::blob(view, &key.digest)?.filter(|_| is_recorded).map(|blob| blob.size))
        })
        .await
    }

    pub(super) async fn check_marker(&self) -> Result<(), BucketError> {
        self.clients.check_marker(self.store).await.inspect_err(|_| self.clients.note_failure(self.store))
    }

    pub(super) fn list(&self, digest: Option<&Digest>) -> BoxStream<'static, Result<ListedObject, BucketError>> {
        self.bucket.list(digest).try_filter(|object| ready(object.key.id.index() < FOREIGN_INDEX)).boxed()
    }

    pub(super) async fn keys_of(&self, digest: Digest) -> Result<Vec<ObjectKey>, BucketError> {
        self.list(Some(&digest)).map_ok(|object| object.key).try_collect().await
    }

    /// Whether an object exists and has the bytes of its blob.
    pub(super) async fn is_intact(&self, key: ObjectKey, size: u64) -> Result<bool, BucketError> {
        let check = async {
            let (found, mut pieces) = self.bucket.read(key, 0..size).await?;
            let mut hasher = Hasher::new(key.digest.algorithm());
            while found == size
                && let Some(piece) = pieces.try_next().await?
            {
                hasher.update(&piece);
            }
            Ok(found == size && hasher.finish() == key.digest)
        };
        check.await.or_else(|error| if self.clients.is_damage(&error) { Ok(false) } else { Err(error) })
    }

    /// Reads a suspect object again, and drops its location if it is missing or wrong. Returns whether it did.
    pub(super) async fn drop_if_damaged(&self, key: ObjectKey) -> Result<bool, BucketUpkeepError> {
        let Some(size) = self.recorded_size(key).await? else { return Ok(false) };
        // A missing bucket is "not found" too, so the marker has to exist before and after the read.
        self.check_marker().await?;
        if self.is_intact(key, size).await? || self.recorded_size(key).await?.is_none() {
            return Ok(false);
        }
        self.drop_location(key).await.map(|()| true)
    }

    pub(super) async fn drop_location(&self, key: ObjectKey) -> Result<(), BucketUpkeepError> {
        self.check_marker().await?;
        let (digest, store, file) = (key.digest, self.store, key.id);
        warn!(%digest, "an object in the bucket is missing or damaged; dropping its location");
        let command = Command::DropLocation { digest, store, file, reason: DropReason::Damaged };
        propose(self.clients, command).await.map(drop)
    }

    /// Deletes the versions in an emptied bucket. A refusal fails only while a purge is unfinished, which would
    /// otherwise succeed without the bucket. `storage set` has warned of the other case.
    pub(super) async fn delete_all_versions(&self) -> Result<(), BucketUpkeepError> {
        let deleted = match self.bucket.is_versioned().await {
            Ok(true) => self.bucket.delete_versions(None, &|_| true).await,
            answer => answer.map(drop),
        };
        let Err(error) = deleted else { return Ok(()) };
        let now_ms = self.clients.consensus.time().at_ms;
        if error.is_transient() || !self.read(move |view, _| unfinished_purges(view, now_ms)).await?.is_empty() {
            return Err(error.into());
        }
        warn!(%error, "the bucket that the region leaves may keep versions of its objects; delete them at the provider");
        Ok(())
    }

    /// Remembers whether the bucket has failed some background work.
    pub(super) fn observe<T>(
        &self,
        task: &'static str,
        result: Result<T, BucketUpkeepError>,
    ) -> Result<T, BucketUpkeepError> {
        let error = match &result {
            Err(BucketUpkeepError::Bucket(error)) if !matches!(**error, BucketError::OwnerUnconfirmed) => Some(error),
            _ => None,
        };
        self.clients.faults.note_task(self.store, task, error.cloned());
        result
    }

    /// Fails if an id is beyond the log, and no recovery or takeover explains that. Below level 4, nothing else reveals
    /// another copy of the cluster.
    async fn check_origin(&self, keys: &[ObjectKey]) -> Result<(), BucketUpkeepError> {
        let (clients, newest) = (self.clients, keys.iter().map(|key| key.id.index()).max().unwrap_or(0));
        let is_known = || self.details().map(|details| newest <= self.applied().max(details.floor));
        if is_known()? || clients.consensus.status().epoch > 0 {
            return Ok(());
        }
        let state = clients.confirmed().await?;
        if is_known()? || state.read(|view| storage::keeps_orphans_until_ms(view, self.store))? > 0 {
            return Ok(());
        }
        let revision = clients.row(self.store).map(|row| row.revision);
        clients.update(self.store, |contact| (contact.has_foreign_objects, contact.owned_at) = (revision, None));
        clients.note_failure(self.store);
        Err(BucketError::ForeignObjects.into())
    }

    /// Deletes the objects that are marked for deletion.
    pub(super) async fn delete_marked(&self) -> Result<(), BucketUpkeepError> {
        let mut after = None;
        loop {
            let page = self.read(move |view, store| query::reclaims(view, store, after, PAGE)).await?;
            after = page.get(PAGE - 1).map(|(id, _)| *id);
            let mut keys = Vec::new();
            for (id, row) in page {
                let Ok(row) = row.inspect_err(|error| error!(%error, "skipping a damaged row")) else { continue };
                keys.push(ObjectKey::blob(row.digest, id));
                // A size of 0 is unknown.
                keys.extend((row.size == 0 || row.size > SINGLE_PUT_BYTES).then(|| ObjectKey::table(row.digest, id)));
            }
            self.delete(keys).await?;
            if after.is_none() {
                return Ok(());
            }
        }
    }

    /// Deletes listed objects, unless they have a location.
    ///
    /// It first proposes locations of an impossible generation. The refusal marks each object and raises the floor
    /// above it, also for the ids of a lost log, which are beyond this one. It proves that the store still exists: a
    /// node with an old state may have listed the objects of a later store with the same URL.
    pub(super) async fn discard(&self, keys: &[ObjectKey]) -> Result<(), BucketUpkeepError> {
        self.check_origin(keys).await?;
        for keys in keys.chunks(PAGE) {
            let found =
                keys.iter().map(|key| NewCopy { digest: key.digest, file: key.id, generation: u64::MAX }).collect();
            propose(self.clients, Command::AddLocations { store: self.store, found }).await?;
            let keys = keys.to_vec();
            let doomed = self.read(move |view, store| {
                let judge = |key: ObjectKey| may_delete(view, store, &key.digest, key.id).map(|may| may.then_some(key));
                keys.into_iter().map(judge).filter_map(Result::transpose).collect()
            });
            self.delete(doomed.await?).await?;
        }
        Ok(())
    }

    async fn delete(&self, keys: Vec<ObjectKey>) -> Result<(), BucketUpkeepError> {
        let mut files: Vec<FileId> = keys.iter().map(|key| key.id).collect();
        files.dedup();
        if !files.is_empty() {
            self.check_marker().await?;
            self.bucket.delete(keys).await?;
            info!(objects = files.len(), "deleted objects in the bucket");
            propose(self.clients, Command::Unlinked { store: self.store, files }).await?;
        }
        Ok(())
    }
}
