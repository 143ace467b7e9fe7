//! Writes a blob from the disk or the cache of this node into a bucket, and records the object.

use super::clients::BucketClients;
use super::health;
use crate::disk::body::OpenedBlob;
use crate::error::BlobReadError;
use crate::holders::{BlobRecord, Holders};
use crate::outcome::TransferOutcome;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{BoxStream, try_unfold};
use futures::{StreamExt, TryStreamExt};
use portolan_bucket::{BucketError, ObjectKey, SINGLE_PUT_BYTES};
use portolan_consensus::ProposeError;
use portolan_keyring::DataKey;
use portolan_meta::command::{Command, NewCopy};
use portolan_meta::id::StoreId;
use portolan_meta::outcome::Outcome;
use portolan_meta::placement::Topology;
use portolan_meta::query;
use portolan_meta::storage::BucketStage;
use portolan_meta::view::ViewError;
use portolan_oci::{Digest, Hasher};
use portolan_peer::{PeerQuestion, Peers, QuestionHandlers};
use portolan_sabotage::Sabotage;
use portolan_workers::WorkerSet;
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tracing::{debug, info};

/// Interval at which a long write has the bucket probed, and checks whether it is still wanted.
const WATCH_INTERVAL: Duration = Duration::from_secs(3);
/// Pause before a proposal without an outcome is repeated.
const COMMIT_PAUSE: Duration = Duration::from_millis(500);
/// Shortest and longest pause before a write that the bucket keeps refusing is repeated.
const REPEAT_PAUSE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));

/// Asks a node whether it writes the object of a blob, or knows that it exists.
#[derive(Serialize, Deserialize)]
struct ObjectWriteQuestion {
    store: StoreId,
    digest: Digest,
}

impl PeerQuestion for ObjectWriteQuestion {
    const TOPIC: &'static str = "object_write";
    type Answer = bool;
}

/// The files from which this node writes objects. The code that opens them also reads buckets, so it is passed in.
pub(crate) trait ObjectContent: Send + Sync {
    /// Opens a whole blob; `None` if neither the disk nor the cache has a readable file of it.
    fn open_file(&self, digest: Digest, size: u64) -> BoxFuture<'_, Option<OpenedBlob>>;

    /// Reports that the file of a blob has wrong bytes, so that the node replaces it.
    fn report_damage(&self, digest: &Digest) -> Result<(), ViewError>;
}

/// Writes objects.
pub(crate) struct ObjectWriter {
    pub(crate) clients: Arc<BucketClients>,
    content: Arc<dyn ObjectContent>,
    holders: Arc<Holders>,
    peers: Arc<Peers>,
}

impl ObjectWriter {
    /// Also starts the controllers that find out whether this node can write.
    pub(crate) fn start(
        clients: &Arc<BucketClients>,
        content: Arc<dyn ObjectContent>,
        holders: &Arc<Holders>,
        peers: &Arc<Peers>,
        workers: &WorkerSet,
    ) -> Arc<Self> {
        let writer = Arc::new(Self {
            clients: Arc::clone(clients),
            content,
            holders: Arc::clone(holders),
            peers: Arc::clone(peers),
        });
        workers.controller_of("bucket_health", clients, health::step);
        workers.controller_of("bucket_writes", &writer, Self::repeat_refused);
        writer
    }

    pub(crate) fn answer(clients: &Arc<BucketClients>, handlers: &mut QuestionHandlers) {
        handlers.add(clients, |clients, _, ObjectWriteQuestion { store, digest }| async move {
            let is_written =
                || matches!(clients.state().read(|view| query::copy_in(view, &digest, store)), Ok(Some(_)));
            Ok(clients.is_writing(|key| key.digest == digest) || is_written())
        });
    }

    /// Whether another holder in the region has begun the object. The copy of a mirror is recorded just after that of
    /// its owner, and may change the elected writer.
    async fn has_other_writer(&self, store: StoreId, digest: Digest, record: &BlobRecord) -> bool {
        let Ok(topology) = self.clients.state().read(Topology::read) else { return false };
        let mut others: Vec<_> = topology.gateways(store).map(|node| node.id).collect();
        others.retain(|node| {
            !self.holders.is_me(*node) && record.locations.iter().any(|copy| copy.store == (*node).into())
        });
        for node in others {
            if self.peers.ask(node, &ObjectWriteQuestion { store, digest }, WATCH_INTERVAL).await == Ok(true) {
                return true;
            }
        }
        false
    }

    /// Writes the object of a blob; `None` if this node has no file of it.
    pub(crate) async fn write(&self, store: StoreId, digest: Digest, record: &BlobRecord) -> Option<TransferOutcome> {
        if record.size > SINGLE_PUT_BYTES && self.has_other_writer(store, digest, record).await {
            return Some(TransferOutcome::Awaited(WATCH_INTERVAL));
        }
        self.write_until(store, digest, record, self.wait_unwanted(store)).await
    }

    /// Repeats the writes that have ended the use of a bucket. Placement gives a failing node no others.
    async fn repeat_refused(self: Arc<Self>) -> Result<Duration, ViewError> {
        let (faults, mut pause) = (&self.clients.faults, REPEAT_PAUSE.0);
        for (store, row) in self.clients.own()? {
            let Some((digest, failure)) = faults.refused_write(store) else { continue };
            let is_missing = |record: &BlobRecord| record.locations.iter().all(|copy| copy.store != store);
            let outcome = match self.holders.record(&digest)?.filter(is_missing) {
                _ if row.stage != BucketStage::Active => None,
                _ if !row.failures.contains_key(&self.clients.me.node) => continue,
                Some(record) => self.write_until(store, digest, &record, std::future::pending()).await,
                None => None,
            };
            if matches!(outcome, Some(TransferOutcome::Broken)) {
                pause = (failure.since.elapsed() / 10).clamp(REPEAT_PAUSE.0, REPEAT_PAUSE.1);
            } else {
                faults.forget_writes(store);
            }
        }
        Ok(pause)
    }

    async fn write_until(
        &self,
        store: StoreId,
        digest: Digest,
        record: &BlobRecord,
        unwanted: impl Future<Output = ()>,
    ) -> Option<TransferOutcome> {
        let failed =
            |error: &BucketError| info!(%digest, %error, "cannot write a blob to the bucket; the node retries");
        let Ok((key, data_key)) = self.clients.begin_write(store, digest).inspect_err(failed) else {
            return Some(TransferOutcome::Broken);
        };
        let blob = self.content.open_file(digest, record.size).await?;
        let copy = NewCopy { digest, file: key.id, generation: record.generation };
        // Sabotaged: the object counts before it exists.
        if portolan_sabotage::is(Sabotage::RecordBeforePut) {
            commit(&self.clients, store, &copy).await;
        }
        let repair = || self.content.report_damage(&digest).map_err(io::Error::other);
        let content = verified(digest, blob.stream.map_err(io::Error::other).boxed(), repair);
        let written = tokio::select! {
            written = self.clients.put(store, (*key, data_key.as_ref()), record.size, content) => written,
            () = unwanted => return Some(TransferOutcome::Unwanted),
        };
        let Err(error) = written else {
            self.clients.faults.note_write(store, digest, None);
            return Some(commit(&self.clients, store, &copy).await);
        };
        failed(&error);
        if !matches!(error, BucketError::Source(_) | BucketError::OwnerUnconfirmed) {
            self.clients.faults.note_write(store, digest, Some(error));
            self.clients.note_failure(store);
        }
        Some(TransferOutcome::Broken)
    }

    /// Returns when this node is no writer of the bucket any more. A server that hangs would otherwise keep the slots
    /// that the copies on disks need during the outage.
    async fn wait_unwanted(&self, store: StoreId) {
        loop {
            sleep(WATCH_INTERVAL).await;
            let active = self.clients.row(store).filter(|row| row.stage == BucketStage::Active);
            if active.is_none_or(|row| row.failures.contains_key(&self.clients.me.node)) {
                return;
            }
            self.clients.note_failure(store);
        }
    }
}

impl BucketClients {
    /// Writes an object after its data key. Succeeds only if the bucket still belongs to this store.
    pub(super) async fn put(
        &self,
        store: StoreId,
        (key, data_key): (ObjectKey, Option<&DataKey>),
        size: u64,
        content: BoxStream<'_, io::Result<Bytes>>,
    ) -> Result<(), BucketError> {
        if data_key.is_some() {
            self.store_keys(store).await?;
        }
        let uploads = usize::from(size > SINGLE_PUT_BYTES);
        self.update(store, |contact| contact.open_uploads += uploads);
        self.get(store)?.put(key, size, content, data_key).await?;
        self.update(store, |contact| contact.open_uploads = contact.open_uploads.saturating_sub(uploads));
        self.check_owner(store).await
    }
}

/// Ends the bytes with an error unless they have the digest. The object replaces all other copies of the region, so an
/// earlier verification of the source is not sufficient.
pub(super) fn verified<'a>(
    digest: Digest,
    content: BoxStream<'a, io::Result<Bytes>>,
    on_damage: impl Fn() -> io::Result<()> + Copy + Send + 'a,
) -> BoxStream<'a, io::Result<Bytes>> {
    let pieces = try_unfold((content, Hasher::new(digest.algorithm())), move |(mut content, mut hasher)| async move {
        if let Some(bytes) = content.try_next().await? {
            hasher.update(&bytes);
            return Ok(Some((bytes, (content, hasher))));
        }
        if hasher.finish() == digest {
            return Ok(None);
        }
        on_damage()?;
        Err(io::Error::other(BlobReadError::WrongBytes { digest }))
    });
    pieces.boxed()
}

/// Proposes the location until the outcome is known. The apply marks a refused object for deletion.
pub(super) async fn commit(clients: &BucketClients, store: StoreId, copy: &NewCopy) -> TransferOutcome {
    loop {
        match clients.propose(Command::AddLocations { store, found: vec![copy.clone()] }).await {
            Ok(Outcome::LocationsAdded(accepted)) if accepted == [true] => {
                clients.update(store, |contact| contact.written_at = Some(Instant::now()));
                return TransferOutcome::Sealed(copy.file);
            }
            Ok(_) => return TransferOutcome::Unwanted,
            Err(ProposeError::Stopped) => return TransferOutcome::Stopped,
            Err(error) => debug!(digest = %copy.digest, %error, "cannot record an object yet"),
        }
        sleep(COMMIT_PAUSE).await;
    }
}
