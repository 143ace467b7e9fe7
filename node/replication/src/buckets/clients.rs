//! The connections to the buckets of this node's region, and what this node has observed about them.

use crate::config::ReplicationConfig;
use crate::locality::NodeLocality;
use parking_lot::Mutex;
use portolan_bucket::{Bucket, BucketError, BucketMarker};
use portolan_consensus::{Consensus, ProposeError};
use portolan_keyring::Keyring;
use portolan_meta::command::Command;
use portolan_meta::id::{FileId, StoreId};
use portolan_meta::keyring::sealed;
use portolan_meta::outcome::Outcome;
use portolan_meta::query;
use portolan_meta::row::NodeRole;
use portolan_meta::storage::{self, BucketRow, BucketStage};
use portolan_meta::view::ViewError;
use portolan_oci::Digest;
use std::collections::HashMap;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::time::Instant;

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
}

/// Opens the buckets of this node's region with their current options and credentials.
pub(crate) struct BucketClients {
    pub(crate) me: NodeLocality,
    pub(crate) consensus: Arc<Consensus>,
    pub(crate) keyring: OnceLock<Arc<Keyring>>,
    pub(super) contacts: Mutex<HashMap<StoreId, BucketContact>>,
    /// Objects that seemed missing or wrong, until they are verified.
    accused: Mutex<HashMap<FileId, (StoreId, Digest)>>,
    /// The blobs whose objects this node is writing.
    writes: Mutex<Vec<Weak<Digest>>>,
    max_accusations: usize,
    propose_timeout: Duration,
}

impl BucketClients {
    pub(crate) fn new(config: &ReplicationConfig, me: &NodeLocality, consensus: &Arc<Consensus>) -> Arc<Self> {
        Arc::new(Self {
            me: me.clone(),
            consensus: Arc::clone(consensus),
            keyring: OnceLock::new(),
            contacts: Mutex::default(),
            accused: Mutex::default(),
            writes: Mutex::default(),
            max_accusations: config.max_accusations,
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

    pub(crate) fn get(&self, store: StoreId) -> Result<Arc<Bucket>, BucketError> {
        let row = self.row(store).ok_or(BucketError::Removed)?;
        if let Some((_, bucket)) = self.contact(store).client.filter(|(revision, _)| *revision == row.revision) {
            return Ok(bucket);
        }
        let name = storage::credentials_name(&row.region, &row.url);
        // From one view, so that credentials go only to the endpoint that they were given for.
        let read = self.consensus.local().read(|view| Ok((storage::details(view, store)?, sealed(view, &name)?)));
        let (details, stored) = read.map_err(|_: ViewError| BucketError::CredentialsUnreadable)?;
        let plain = stored.and_then(|stored| self.keyring.get()?.decrypt(&name, &stored));
        let credentials = plain.as_ref().and_then(|plain| str::from_utf8(plain.expose()).ok());
        if credentials.is_none() && !details.options.machine_credentials {
            return Err(BucketError::CredentialsUnreadable);
        }
        let bucket = Arc::new(Bucket::open(&row.url, &details.options, credentials)?);
        self.update(store, |contact| contact.client = Some((row.revision, Arc::clone(&bucket))));
        Ok(bucket)
    }

    /// Fails unless the bucket belongs to this region, cluster and epoch. Replaces the marker of an earlier epoch.
    pub(crate) async fn check_marker(&self, store: StoreId) -> Result<(), BucketError> {
        let cluster = self.consensus.local().read(query::cluster).ok().flatten().ok_or(BucketError::Removed)?;
        let own = BucketMarker { cluster_id: cluster.cluster_id, epoch: cluster.epoch, region: self.me.region.clone() };
        self.get(store)?.check_marker(&own).await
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
    pub(crate) fn is_suspect(&self, (store, id): (StoreId, FileId)) -> bool {
        self.contact(store).is_unreadable || self.accused.lock().contains_key(&id)
    }

    /// Has an object verified soon. A report alone changes nothing.
    pub(crate) fn accuse(&self, store: StoreId, digest: Digest, id: FileId) {
        let mut accused = self.accused.lock();
        if accused.len() < self.max_accusations {
            accused.insert(id, (store, digest));
        }
    }

    pub(crate) fn accused(&self) -> Vec<(StoreId, Digest, FileId)> {
        self.accused.lock().iter().map(|(id, (store, digest))| (*store, *digest, *id)).collect()
    }

    pub(crate) fn acquit(&self, id: FileId) {
        self.accused.lock().remove(&id);
    }

    /// Makes a purge of a blob wait as long as the returned value exists.
    pub(super) fn begin_write(&self, digest: Digest) -> Arc<Digest> {
        let (write, mut writes) = (Arc::new(digest), self.writes.lock());
        writes.retain(|write| write.strong_count() > 0);
        writes.push(Arc::downgrade(&write));
        write
    }

    pub(super) fn is_writing(&self, digest: &Digest) -> bool {
        self.writes.lock().iter().any(|write| write.upgrade().as_deref() == Some(digest))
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
