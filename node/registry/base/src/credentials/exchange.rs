//! The exchange of data keys between members, under mutual TLS.
//!
//! Nodes ask each other which keys they have, instead of reporting them in each ping: keys change rarely.

use crate::error::{CredentialError, RegistryError};
use crate::faults;
use crate::layers::LowerLayers;
use parking_lot::Mutex;
use portolan_consensus::Consensus;
use portolan_keyring::{DataKey, Keyring};
use portolan_meta::id::NodeId;
use portolan_meta::keyring::{DataKeyId, KeyringRow, keyring, keys_for};
use portolan_meta::membership::node_key;
use portolan_meta::trust::trust;
use portolan_meta::view::ViewError;
use portolan_peer::{PeerError, PeerQuestion, Peers, QuestionHandlers, TrustCaller};
use portolan_replication::{ConversionBacklog, Replication};
use serde::{Deserialize, Serialize};
use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// Asks for keys. The answer has those that the node has, and that the caller may get.
#[derive(Serialize, Deserialize)]
struct ShareKeys(Vec<DataKeyId>);

impl PeerQuestion for ShareKeys {
    const TOPIC: &'static str = "share_keys";
    type Answer = Vec<String>;
}

/// Asks which of these keys a node lacks.
#[derive(Serialize, Deserialize)]
struct CheckKeys(Vec<DataKeyId>);

impl PeerQuestion for CheckKeys {
    const TOPIC: &'static str = "check_keys";
    type Answer = CheckedKeys;
}

#[derive(Serialize, Deserialize)]
pub(super) struct CheckedKeys {
    pub(super) missing: Vec<DataKeyId>,
    pub(super) erased_until: u64,
    /// Fingerprints of the master keys in the node's source, in order.
    pub(super) master_keys: Vec<String>,
    /// Fingerprint of the master key that encrypts its file.
    pub(super) protected_by: Option<String>,
    /// This and the next two fields are the [`ConversionBacklog`] of its disk.
    pub(super) revision: u64,
    pub(super) pending_bytes: u64,
    pub(super) error: Option<String>,
    /// Whether its bucket may still have the data keys under a previous master key.
    #[serde(default)]
    pub(super) updates_bucket: bool,
}

pub(super) struct KeyExchange {
    pub(super) consensus: Arc<Consensus>,
    peers: Arc<Peers>,
    pub(super) replication: Arc<Replication>,
    pub(super) keys: Arc<Keyring>,
    /// Log index up to which this node has erased plain credentials.
    pub(super) erased_until: AtomicU64,
    /// Why the scopes that a recovery has lost are not in effect again.
    pub(super) lost_scopes: Mutex<Option<String>>,
}

impl KeyExchange {
    pub(super) fn new(layers: &LowerLayers) -> Arc<Self> {
        let LowerLayers { consensus, peers, replication, blobs } = layers.clone();
        Arc::new(Self {
            consensus,
            peers,
            replication,
            keys: Arc::clone(blobs.keyring()),
            erased_until: AtomicU64::new(0),
            lost_scopes: Mutex::default(),
        })
    }

    pub(super) fn answer(self: &Arc<Self>, handlers: &mut QuestionHandlers) {
        handlers.add(self, |own, _, CheckKeys(ids)| ready(Ok(own.check_own(&ids))));
        handlers
            .add(self, |own, caller, ShareKeys(ids)| ready(own.share(&caller, &ids).map_err(RegistryError::for_peer)));
    }

    fn share(&self, caller: &TrustCaller, wanted: &[DataKeyId]) -> Result<Vec<String>, ViewError> {
        self.consensus.local().read(|view| {
            let node = caller.identity.node;
            // A certificate that was made by hand is not bound to a node.
            let has_own_certificate =
                trust(view)?.is_some_and(|row| row.authority.is_some()) && node_key(view, node)?.is_some();
            if has_own_certificate && !caller.is_certified {
                return Ok(Vec::new());
            }
            Ok(self.export(&keyring(view)?, keys_for(view, node)?.iter().filter(|id| wanted.contains(id))))
        })
    }

    /// Returns keys that the row lists, encrypted if it has a master key. A row without one lists no key of a file.
    pub(super) fn export<'a>(&self, row: &KeyringRow, ids: impl Iterator<Item = &'a DataKeyId>) -> Vec<String> {
        let keys = ids.filter_map(|id| self.keys.get(id));
        let Some(master) = row.master_key() else { return keys.map(|key| key.export()).collect() };
        self.keys.masters().get(master).map(|master| keys.map(|key| master.wrap(&key)).collect()).unwrap_or_default()
    }

    pub(super) fn missing<'a>(&self, ids: impl IntoIterator<Item = &'a DataKeyId>) -> Vec<DataKeyId> {
        ids.into_iter().filter(|id| self.keys.get(id).is_none()).cloned().collect()
    }

    fn check_own(&self, ids: &[DataKeyId]) -> CheckedKeys {
        let ConversionBacklog { revision, bytes, .. } = self.replication.disk_backlog();
        CheckedKeys {
            missing: self.missing(ids),
            erased_until: self.erased_until.load(Ordering::Relaxed),
            master_keys: self.keys.master_fingerprints(),
            protected_by: self.keys.protected_by(),
            revision,
            pending_bytes: bytes,
            error: self.failure(),
            updates_bucket: self.replication.buckets().awaits_keys(),
        }
    }

    /// Why this node cannot decrypt its copies, or cannot encrypt them as it should.
    pub(super) fn failure(&self) -> Option<String> {
        let lost_key = self.replication.lost_key().map(|fault| faults::describe(&self.consensus.local(), fault));
        lost_key.or_else(|| self.lost_scopes.lock().clone()).or_else(|| self.replication.disk_backlog().error)
    }

    pub(super) async fn check(&self, node: NodeId, ids: &[DataKeyId]) -> Result<CheckedKeys, PeerError> {
        if node == self.consensus.node() {
            return Ok(self.check_own(ids));
        }
        self.peers.ask(node, &CheckKeys(ids.to_vec()), CALL_TIMEOUT).await
    }

    /// Asks the members that answer for the listed keys that this node lacks.
    pub(super) async fn fetch_missing(&self) -> Result<(), RegistryError> {
        let (row, status) = (self.consensus.local().read(keyring)?, self.consensus.status());
        let mut others: Vec<NodeId> =
            status.nodes.keys().copied().filter(|node| *node != status.node && status.answers(*node)).collect();
        others.sort_by_key(|node| (status.leader != Some(*node), !status.voters.contains(node)));
        for node in others {
            let wanted = ShareKeys(self.missing(row.listed()));
            if wanted.0.is_empty() {
                break;
            }
            let shared = self.peers.ask(node, &wanted, CALL_TIMEOUT).await.unwrap_or_default();
            let keys: Vec<DataKey> = shared
                .iter()
                .filter_map(|text| self.keys.masters().import(text).ok())
                .filter(|key| wanted.0.contains(&key.id()))
                .collect();
            if !keys.is_empty() {
                self.save(&row, keys).await?;
            }
        }
        Ok(())
    }

    /// Saves keys that the row lists or will list, never in a weaker form than it demands.
    pub(super) async fn save(&self, row: &KeyringRow, new: Vec<DataKey>) -> Result<(), CredentialError> {
        self.protect(row).await?;
        let pending: Vec<DataKeyId> = new.iter().map(DataKey::id).filter(|id| row.number_of(id).is_none()).collect();
        let epoch = self.consensus.status().epoch;
        self.change_file(move |keys| keys.pending.add(&pending, epoch).and_then(|()| keys.add(new))).await
    }

    /// Encrypts the file with the master key of the row, unless that is done.
    pub(super) async fn protect(&self, row: &KeyringRow) -> Result<(), CredentialError> {
        let master = row.master_key().filter(|master| self.keys.protected_by().as_deref() != Some(master));
        let Some(master) = master.map(str::to_owned) else { return Ok(()) };
        self.change_file(move |keys| keys.protect(&master)).await
    }

    pub(super) async fn change_file(
        &self,
        change: impl FnOnce(&Keyring) -> std::io::Result<()> + Send + 'static,
    ) -> Result<(), CredentialError> {
        let keys = Arc::clone(&self.keys);
        let saved = tokio::task::spawn_blocking(move || change(&keys)).await;
        saved.unwrap_or_else(|error| Err(error.into())).map_err(CredentialError::File)
    }
}
