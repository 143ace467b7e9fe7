//! Converts a bucket after a change of the encryption settings. From then on the apply records no outdated object.
//!
//! 1. One node writes each outdated object again. The apply that records the new one marks the old one for deletion.
//! 2. Each full node reports that its writes from before the change have ended, because they may leave orphans.
//! 3. A listing after these reports finds no outdated object.
//! 4. The parts and the versions of outdated objects are deleted.

use super::listing::BucketLister;
use super::objects::{BucketObjects, BucketUpkeepError, PAGE, change_storage};
use crate::buckets::clients::BucketClients;
use crate::buckets::writer::{commit, verified};
use futures::future::ready;
use futures::stream::{iter, once};
use futures::{StreamExt, TryStreamExt};
use portolan_bucket::{BucketError, ObjectKey, SINGLE_PUT_BYTES};
use portolan_meta::command::NewCopy;
use portolan_meta::id::StoreId;
use portolan_meta::keyring::{EncryptionScope, KeyringRow};
use portolan_meta::placement::Topology;
use portolan_meta::query::StoredCopy;
use portolan_meta::row::{NodeRole, NodeState};
use portolan_meta::storage::{BucketRow, BucketStage, StorageCommand, details, is_outdated};
use portolan_meta::view::ViewError;
use portolan_oci::Digest;
use std::io;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};
use tracing::info;

const CONCURRENT_OBJECTS: usize = 8;
/// Total size of the objects in conversion. It admits one multipart upload, which leaves memory for those of pushes.
const WINDOW_BYTES: u64 = 2 * SINGLE_PUT_BYTES;
/// Time for clients to follow the redirects from before the change.
const REDIRECT_GRACE: Duration = Duration::from_secs(10);
const MAX_LISTING_PAUSE: Duration = Duration::from_secs(3_600);

/// The progress of this node in one bucket. After a restart it begins again, and skips the converted objects.
#[derive(Default)]
pub(super) struct ConversionPass {
    has_begun: bool,
    after: Option<Digest>,
    /// Whether the pass has met an outdated object. Then another pass checks the result.
    has_found: bool,
    /// It does not end the pass, so that one unreadable object does not hold up the others.
    failure: Option<BucketUpkeepError>,
    is_replaced: bool,
    /// The time of the last listing that had to keep outdated orphans, and the pause after it.
    delay: Option<(Instant, Duration)>,
}

/// The settings that a conversion follows.
pub(super) struct BucketConversion {
    keys: KeyringRow,
    pub(super) revision: u64,
}

impl BucketConversion {
    /// Returns `None` while there is nothing to do in a bucket.
    pub(super) fn of(clients: &BucketClients, store: StoreId) -> Result<Option<Self>, ViewError> {
        let keys = clients.key_row()?;
        let revision = keys.encryption.as_ref().map_or(0, |row| row.revision);
        let is_open = clients.consensus.local().read(|view| details(view, store))?.converted < revision;
        Ok((is_open && keys.can_convert(EncryptionScope::Buckets)).then_some(Self { keys, revision }))
    }

    pub(super) async fn report_writes(&self, clients: &BucketClients, store: StoreId) -> Result<(), BucketUpkeepError> {
        let switched = clients.consensus.local().read(|view| details(view, store))?.switched;
        if switched.get(&clients.me.node) < Some(&self.revision)
            && !clients.is_writing(|key| is_outdated(&self.keys, key.id))
        {
            let report = StorageCommand::ReportConversion { store, revision: self.revision, is_complete: false };
            change_storage(clients, report).await?;
        }
        Ok(())
    }

    /// Does the next step. Returns whether another one should follow immediately.
    pub(super) async fn advance(
        &self,
        pass: &mut ConversionPass,
        (objects, row): (&BucketObjects<'_>, &BucketRow),
        lister: &BucketLister,
    ) -> Result<bool, BucketUpkeepError> {
        if pass.is_replaced {
            return self.finish(pass, objects, lister).await.map(|()| false);
        }
        let mut copies = objects.copies(pass.after, PAGE).await?;
        let next = copies.get(PAGE - 1).map(|copy| copy.digest);
        copies.retain(|copy| is_outdated(&self.keys, copy.file));
        if !copies.is_empty() {
            // The move deletes them.
            if row.stage != BucketStage::Active {
                return Ok(false);
            }
            if row.redirects && !pass.has_begun {
                sleep(REDIRECT_GRACE).await;
            }
            objects.check_marker().await?;
            (pass.has_begun, pass.has_found) = (true, true);
        }
        let window = Semaphore::new(WINDOW_BYTES as usize);
        let writes: Vec<_> = copies.iter().map(|copy| replace(objects, copy, &window)).collect();
        let results: Vec<_> = iter(writes).buffer_unordered(CONCURRENT_OBJECTS).collect().await;
        pass.failure = results.into_iter().find_map(Result::err).or(pass.failure.take());
        pass.after = next;
        if next.is_some() {
            return Ok(true);
        }
        pass.is_replaced = !std::mem::take(&mut pass.has_found);
        pass.failure.take().map_or(Ok(pass.is_replaced), Err)
    }

    async fn finish(
        &self,
        pass: &mut ConversionPass,
        objects: &BucketObjects<'_>,
        lister: &BucketLister,
    ) -> Result<(), BucketUpkeepError> {
        let (clients, store, revision) = (objects.clients, objects.store, self.revision);
        let (topology, switched) = (clients.consensus.local().read(Topology::read)?, objects.details()?.switched);
        let may_write = topology.nodes().any(|node| {
            let is_writer = node.region == clients.me.region && node.role == NodeRole::Full;
            is_writer && node.state != NodeState::Out && switched.get(&node.id) < Some(&revision)
        });
        if may_write {
            return Ok(());
        }
        if pass.delay.is_some_and(|(at, pause)| at.elapsed() < pause) {
            return Err(BucketUpkeepError::OutdatedOrphans);
        }
        objects.check_marker().await?;
        objects.delete_marked().await?;
        let has_outdated = || objects.list(None).try_any(|object| ready(is_outdated(&self.keys, object.key.id)));
        if has_outdated().await? {
            lister.list(objects, false).await?;
            if has_outdated().await? {
                let pause = pass.delay.map_or(Duration::from_secs(1), |(_, pause)| MAX_LISTING_PAUSE.min(2 * pause));
                pass.delay = Some((Instant::now(), pause));
                return Err(BucketUpkeepError::OutdatedOrphans);
            }
        }
        let is_doomed = |key: &ObjectKey| is_outdated(&self.keys, key.id);
        objects.abort_uploads(&is_doomed).await?;
        if !self.keys.accepts(EncryptionScope::Buckets, None) && objects.bucket.is_versioned().await? {
            objects.bucket.delete_versions(None, &is_doomed).await?;
        }
        change_storage(clients, StorageCommand::ReportConversion { store, revision, is_complete: true }).await?;
        info!("all objects in the bucket follow the encryption settings");
        Ok(())
    }
}

/// Streams an object into a new one, and proposes that.
async fn replace(objects: &BucketObjects<'_>, copy: &StoredCopy, window: &Semaphore) -> Result<(), BucketUpkeepError> {
    let (clients, store, old) = (objects.clients, objects.store, ObjectKey::blob(copy.digest, copy.file));
    let Some(size) = objects.recorded_size(old).await? else { return Ok(()) };
    let _share = window.acquire_many(size.min(WINDOW_BYTES) as u32).await;
    // Before the location is read again, so that a purge either prevents the write or waits for it.
    let (new, data_key) = clients.begin_write(store, copy.digest)?;
    let is_active = clients.row(store).is_some_and(|row| row.stage == BucketStage::Active);
    let is_wanted = is_active && !clients.is_failing(store) && is_outdated(&clients.key_row()?, old.id);
    if !is_wanted || objects.recorded_size(old).await?.is_none() {
        return Ok(());
    }
    // The read begins when the write has its memory.
    let pieces = once(objects.bucket.read(old, 0..size)).map_ok(|(_, pieces)| pieces).try_flatten();
    let content = verified(copy.digest, pieces.map_err(io::Error::other).boxed(), || Ok(()));
    let Err(error) = clients.put(store, (*new, data_key.as_ref()), size, content).await else {
        commit(clients, store, &NewCopy { digest: copy.digest, file: new.id, generation: copy.generation }).await;
        return Ok(());
    };
    clients.note_failure(store);
    let is_dropped = matches!(error, BucketError::Source(_)) && objects.drop_if_damaged(old).await?;
    if is_dropped { Ok(()) } else { Err(error.into()) }
}
