//! The exchange of data keys between members, under mutual TLS.
//!
//! Nodes ask each other which keys they have, instead of reporting them in each ping: keys change rarely.

use crate::error::{CredentialError, RegistryError};
use crate::layers::LowerLayers;
use portolan_consensus::Consensus;
use portolan_keyring::{DataKey, Keyring};
use portolan_meta::id::NodeId;
use portolan_meta::keyring::{DataKeyId, keyring, keys_for};
use portolan_meta::membership::node_key;
use portolan_meta::trust::trust;
use portolan_meta::view::ViewError;
use portolan_peer::{PeerError, PeerQuestion, Peers, QuestionHandlers, TrustCaller};
use serde::{Deserialize, Serialize};
use std::future::ready;
use std::path::Path;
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
}

pub(super) struct KeyExchange {
    pub(super) consensus: Arc<Consensus>,
    peers: Arc<Peers>,
    pub(super) keys: Arc<Keyring>,
    /// Log index up to which this node has erased plain credentials.
    pub(super) erased_until: AtomicU64,
}

impl KeyExchange {
    pub(super) fn new(layers: &LowerLayers, data_dir: &Path) -> Arc<Self> {
        let LowerLayers { consensus, peers, .. } = layers.clone();
        Arc::new(Self { consensus, peers, keys: Arc::new(Keyring::open(data_dir)), erased_until: AtomicU64::new(0) })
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
            Ok(self.export(keys_for(view, node)?.iter().filter(|id| wanted.contains(id))))
        })
    }

    pub(super) fn export<'a>(&self, ids: impl Iterator<Item = &'a DataKeyId>) -> Vec<String> {
        ids.filter_map(|id| Some(self.keys.get(id)?.export())).collect()
    }

    pub(super) fn missing<'a>(&self, ids: impl IntoIterator<Item = &'a DataKeyId>) -> Vec<DataKeyId> {
        ids.into_iter().filter(|id| self.keys.get(id).is_none()).cloned().collect()
    }

    fn check_own(&self, ids: &[DataKeyId]) -> CheckedKeys {
        CheckedKeys { missing: self.missing(ids), erased_until: self.erased_until.load(Ordering::Relaxed) }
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
                .filter_map(|text| DataKey::import(text))
                .filter(|key| wanted.0.contains(&key.id()))
                .collect();
            if !keys.is_empty() {
                self.save(keys).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn save(&self, new: Vec<DataKey>) -> Result<(), CredentialError> {
        let keys = Arc::clone(&self.keys);
        let saved = tokio::task::spawn_blocking(move || keys.add(new)).await;
        saved.unwrap_or_else(|error| Err(error.into())).map_err(CredentialError::File)
    }
}
