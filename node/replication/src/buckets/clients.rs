//! The connections to the buckets of this node's region, and what this node has observed about them.

use super::faults::BucketFaults;
use super::suspects::SuspectObjects;
use crate::config::ReplicationConfig;
use crate::locality::NodeLocality;
use parking_lot::Mutex;
use portolan_bucket::{Bucket, BucketError, ObjectKey};
use portolan_consensus::{Consensus, ProposeError, StateView};
use portolan_keyring::{DataKey, Keyring};
use portolan_meta::command::Command;
use portolan_meta::id::{FileId, StoreId};
use portolan_meta::keyring::{EncryptionRow, EncryptionScope, KeyringRow, keyring, sealed};
use portolan_meta::outcome::Outcome;
use portolan_meta::row::NodeRole;
use portolan_meta::storage::{self, BucketRow, BucketStage};
use portolan_meta::view::ViewError;
use portolan_oci::Digest;
use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::Instant;

/// The beginning of a claim.
#[derive(Clone, Copy)]
pub(super) struct MarkerRenewal {
    pub(super) at: Instant,
    /// The level of the cluster.
    pub(super) level: u32,
}

/// What this node has last compared with the keys in a bucket.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct StoredKeys {
    /// The revision of the bucket.
    pub(super) revision: u64,
    /// Number of the data keys that this node has.
    pub(super) keys: usize,
    pub(super) settings: Option<EncryptionRow>,
}

/// What this node knows about one bucket.
#[derive(Clone, Default)]
pub(super) struct BucketContact {
    /// The client, and the revision of its options.
    client: Option<(u64, Arc<Bucket>)>,
    /// Whether a request has failed or stalled since the last probe began.
    pub(super) needs_probe: bool,
    pub(super) probed_at: Option<Instant>,
    /// The beginning of the first of the probes that have failed in a row.
    pub(super) failing_since: Option<Instant>,
    /// Whether the last probe could not even read the marker.
    pub(super) is_unreadable: bool,
    pub(super) reported_at: Option<Instant>,
    /// The beginning of the last read of the marker, if that had no objection.
    pub(super) owned_at: Option<Instant>,
    pub(super) claimed: Option<MarkerRenewal>,
    /// When this node last recorded an object.
    pub(super) written_at: Option<Instant>,
    /// The revision of the bucket at which a listing had objects of another copy of the cluster.
    pub(super) has_foreign_objects: Option<u64>,
    pub(super) stored_keys: Option<StoredKeys>,
    /// Whether to compare them again, although nothing has changed.
    pub(super) doubts_keys: bool,
    pub(super) lost_encryption: Option<EncryptionRow>,
    /// Whether the uploads of earlier starts are aborted.
    pub(super) is_swept: bool,
    /// Number of later multipart uploads that have neither succeeded nor been aborted.
    pub(super) open_uploads: usize,
}

/// Opens the buckets of this node's region with their current options and credentials.
pub struct BucketClients {
    pub(crate) me: NodeLocality,
    pub(crate) consensus: Arc<Consensus>,
    pub(super) keyring: Arc<Keyring>,
    pub(super) contacts: Mutex<HashMap<StoreId, BucketContact>>,
    pub(crate) suspects: SuspectObjects,
    /// The objects that this node is writing.
    writes: Mutex<Vec<Weak<ObjectKey>>>,
    pub(super) faults: BucketFaults,
    pub(super) reading_marker: tokio::sync::Mutex<()>,
    pub(super) storing_keys: tokio::sync::Mutex<()>,
    pub(super) propose_timeout: Duration,
}

impl BucketClients {
    pub(crate) fn new(
        config: &ReplicationConfig,
        me: &NodeLocality,
        consensus: &Arc<Consensus>,
        keyring: &Arc<Keyring>,
    ) -> Arc<Self> {
        portolan_bucket::telemetry::describe();
        Arc::new(Self {
            me: me.clone(),
            consensus: Arc::clone(consensus),
            keyring: Arc::clone(keyring),
            contacts: Mutex::default(),
            suspects: SuspectObjects::new(config.max_accusations, Duration::from_millis(config.accusation_pause_ms)),
            writes: Mutex::default(),
            faults: BucketFaults::default(),
            reading_marker: tokio::sync::Mutex::default(),
            storing_keys: tokio::sync::Mutex::default(),
            propose_timeout: config.confirm_timeout(),
        })
    }

    /// Returns the row of a store if it is a bucket that this node may contact.
    pub(crate) fn row(&self, store: StoreId) -> Option<BucketRow> {
        if !store.is_bucket() || self.consensus.role() != NodeRole::Full {
            return None;
        }
        let row = self.consensus.local().read(|view| storage::bucket(view, store)).ok()??;
        (row.region == self.me.region && row.stage != BucketStage::Abandoned).then_some(row)
    }

    /// The state of this node.
    #[must_use]
    pub fn state(&self) -> StateView {
        self.consensus.local()
    }

    /// Returns the buckets that this node may contact.
    pub(crate) fn own(&self) -> Result<Vec<(StoreId, BucketRow)>, ViewError> {
        let mut buckets = self.consensus.local().read(|view| storage::buckets(view, &self.me.region))?;
        buckets.retain(|(store, _)| self.row(*store).is_some());
        Ok(buckets)
    }

    pub(crate) fn get(&self, store: StoreId) -> Result<Arc<Bucket>, BucketError> {
        let row = self.row(store).ok_or(BucketError::Removed)?;
        if let Some((_, bucket)) = self.contact(store).client.filter(|(revision, _)| *revision == row.revision) {
            return Ok(bucket);
        }
        let name = storage::credentials_name(&row.region, &row.url);
        // From one view, so that credentials go only to the endpoint that they were given for.
        let read = self.consensus.local().read(|view| Ok((storage::details(view, store)?, sealed(view, &name)?)));
        let (details, stored) = read.map_err(|_: ViewError| BucketError::CredentialsUnreadable)?;
        let plain = stored.and_then(|stored| self.keyring.decrypt(&name, &stored));
        let credentials = plain.as_ref().and_then(|plain| str::from_utf8(plain.expose()).ok());
        if credentials.is_none() && !details.options.machine_credentials {
            return Err(BucketError::CredentialsUnreadable);
        }
        let (mut bucket, keyring) = (Bucket::open(&row.url, &details.options, credentials)?, Arc::clone(&self.keyring));
        bucket.set_keys(Arc::new(move |id| keyring.get(id)));
        bucket.set_writer(self.me.node);
        let bucket = Arc::new(bucket);
        self.update(store, |contact| contact.client = Some((row.revision, Arc::clone(&bucket))));
        Ok(bucket)
    }

    /// Requests a probe, because a request has failed or takes long.
    pub(crate) fn note_failure(&self, store: StoreId) {
        self.update(store, |contact| contact.needs_probe = true);
    }

    /// Whether the last probe has failed.
    pub(crate) fn is_failing(&self, store: StoreId) -> bool {
        self.contact(store).failing_since.is_some()
    }

    /// Whether a read of an object would probably fail.
    pub(crate) fn is_suspect(&self, digest: Digest, (store, id): (StoreId, FileId)) -> bool {
        self.contact(store).is_unreadable || self.suspects.seems_damaged(ObjectKey::blob(digest, id))
    }

    /// Has an object verified soon. A report alone changes nothing.
    pub fn accuse(&self, store: StoreId, digest: Digest, id: FileId) {
        self.suspects.accuse(store, ObjectKey::blob(digest, id));
    }

    pub(super) fn key_row(&self) -> Result<KeyringRow, ViewError> {
        self.consensus.local().read(keyring)
    }

    /// Whether an error means that an object is missing or wrong. A listed key that this node lacks is no damage.
    pub(super) fn is_damage(&self, error: &BucketError) -> bool {
        match error {
            BucketError::UnknownKey(id) => self.key_row().is_ok_and(|keys| keys.listed().all(|listed| listed != id)),
            BucketError::Damaged(_) => true,
            _ => error.is_not_found(),
        }
    }

    /// Chooses the name and the data key of a new object. Purges and conversions wait as long as the name exists.
    pub(super) fn begin_write(
        &self,
        store: StoreId,
        digest: Digest,
    ) -> Result<(Arc<ObjectKey>, Option<DataKey>), BucketError> {
        // Locked first, so that a conversion sees each write that has read the previous settings.
        let mut writes = self.writes.lock();
        let read = self.consensus.local().read(|view| Ok((storage::details(view, store)?.floor, keyring(view)?)));
        let (floor, keys) = read.map_err(unreadable_state)?;
        let wanted = keys.file_key(EncryptionScope::Buckets);
        let data_key = wanted.map(|id| self.keyring.get(id).ok_or_else(|| BucketError::UnknownKey(id.clone())));
        // After a restore or a recovery, the floor may be ahead of the log.
        let id = FileId::of_object(floor.max(*self.consensus.applied().borrow()), rand::random());
        let write = Arc::new(ObjectKey::blob(digest, id.with_key_number(wanted.and_then(|id| keys.number_of(id)))));
        writes.retain(|write| write.strong_count() > 0);
        writes.push(Arc::downgrade(&write));
        Ok((write, data_key.transpose()?))
    }

    pub(super) fn is_writing(&self, matches: impl Fn(&ObjectKey) -> bool) -> bool {
        self.writes.lock().iter().filter_map(Weak::upgrade).any(|write| matches(&write))
    }

    pub(crate) async fn propose(&self, command: Command) -> Result<Outcome, ProposeError> {
        self.consensus.propose(command, Instant::now() + self.propose_timeout).await
    }

    pub(super) fn contact(&self, store: StoreId) -> BucketContact {
        self.contacts.lock().get(&store).cloned().unwrap_or_default()
    }

    pub(super) fn update(&self, store: StoreId, change: impl FnOnce(&mut BucketContact)) {
        change(self.contacts.lock().entry(store).or_default());
    }
}

pub(super) fn unreadable_state(error: ViewError) -> BucketError {
    BucketError::Source(io::Error::other(error))
}
