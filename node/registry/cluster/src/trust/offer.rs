//! Brings the key of an operator's CA to the voters. It must not travel in the Raft log, which all nodes and all
//! backups have.

use futures::future::try_join_all;
use portolan_consensus::ConsensusStatus;
use portolan_peer::{PeerQuestion, Peers, QuestionHandlers};
use portolan_registry_base::error::TrustChangeError;
use portolan_trust::{AuthorityKey, TrustFolder};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_blocking;

/// Time for a voter to store the key.
const STORED_WITHIN: Duration = Duration::from_secs(10);

#[derive(Serialize, Deserialize)]
struct OfferedAuthorityKey {
    pem: String,
}

impl PeerQuestion for OfferedAuthorityKey {
    const TOPIC: &'static str = "offered_authority_key";
    type Answer = Result<(), String>;
}

/// Sends and receives such keys.
pub(super) struct AuthorityKeyOffers {
    pub(super) peers: Arc<Peers>,
    pub(super) folder: TrustFolder,
}

impl AuthorityKeyOffers {
    pub(super) fn answer(self: &Arc<Self>, handlers: &mut QuestionHandlers) {
        handlers.add(self, |offers, _, key: OfferedAuthorityKey| async move { Ok(offers.store(key).await) });
    }

    /// Returns once each voter that answers has stored the key. The others fetch it from these when they return.
    pub(super) async fn send(&self, status: &ConsensusStatus, pem: &str) -> Result<(), TrustChangeError> {
        let voters = status.voters.iter().copied().filter(|voter| *voter == status.node || status.answers(*voter));
        let offers = voters.map(|voter| async move {
            let key = OfferedAuthorityKey { pem: pem.to_owned() };
            let stored = if voter == status.node {
                self.store(key).await
            } else {
                self.peers.ask(voter, &key, STORED_WITHIN).await.unwrap_or_else(|error| Err(error.to_string()))
            };
            stored.map_err(|reason| TrustChangeError::KeyNotStored { node: voter.0, reason })
        });
        try_join_all(offers).await.map(drop)
    }

    async fn store(&self, key: OfferedAuthorityKey) -> Result<(), String> {
        let folder = self.folder.clone();
        let saved = spawn_blocking(move || folder.save_offered_key(&AuthorityKey::from_pem(&key.pem)?)).await;
        saved.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
    }
}
