//! Keeps the private keys of the CAs on the voters: every one can then issue certificates, and no other node can.

use super::failure::{TrustFailure, on_disk};
use super::issuer::{CALL_TIMEOUT, CertificateIssuer};
use portolan_consensus::ConsensusStatus;
use portolan_meta::id::NodeId;
use portolan_meta::row::{TrustPhase, TrustRow};
use portolan_peer::PeerError;
use portolan_trust::{AuthorityKey, KeyFingerprint, TrustError, TrustFolder};
use std::time::Duration;

/// Time after which a node removes the key of an operator's CA whose import was never committed.
const OFFER_KEPT: Duration = Duration::from_secs(3_600);

/// Fetches missing keys if this node votes, and removes those that it must not or need not have.
///
/// # Errors
/// A file cannot be used, or no other voter has shared a missing key.
pub(super) async fn place_keys(issuer: &CertificateIssuer, row: &TrustRow) -> Result<(), TrustFailure> {
    let status = issuer.consensus.status();
    let wanted: Vec<KeyFingerprint> = row.authorities().map(|authority| KeyFingerprint(authority.key)).collect();
    let folder = issuer.folder.clone();
    let named = wanted.clone();
    let held = on_disk(move || load_with_offered(&folder, &named)).await?;

    if !status.voters.contains(&status.node) {
        if !held.is_empty() && voters_have(&status, &wanted) {
            save(issuer, Vec::new()).await?;
            tracing::info!("this node does not vote any more, so it has removed the key of the CA");
        }
        return Ok(());
    }
    // The leader saves the key of a new CA before the state has it.
    let is_settled = row.phase == TrustPhase::Settled && row.request.is_none();
    let mut keys: Vec<AuthorityKey> =
        held.iter().filter(|key| !is_settled || wanted.contains(&key.fingerprint())).cloned().collect();
    let mut result = Ok(());
    for authority in wanted {
        if keys.iter().any(|key| key.fingerprint() == authority) {
            continue;
        }
        match fetch(issuer, authority).await {
            Ok(key) => {
                tracing::info!(ca = %authority, "this node votes, so it has got the key of the CA");
                keys.push(key);
            }
            Err(error) => result = Err(TrustFailure::KeyOwners(error)),
        }
    }
    if keys != held {
        save(issuer, keys).await?;
    }
    result
}

/// Loads the keys of this node. An offered key joins them once the state names its CA.
fn load_with_offered(folder: &TrustFolder, wanted: &[KeyFingerprint]) -> Result<Vec<AuthorityKey>, TrustError> {
    let mut keys = folder.load_authority_keys()?;
    let Some((offered, saved)) = folder.load_offered_key()? else { return Ok(keys) };

    let is_wanted = wanted.contains(&offered.fingerprint());
    if is_wanted && !keys.contains(&offered) {
        keys.push(offered);
        folder.save_authority_keys(&keys)?;
    }
    if is_wanted || saved.elapsed().is_ok_and(|age| age > OFFER_KEPT) {
        folder.remove_offered_key()?;
    }
    Ok(keys)
}

/// Whether every voter has reported these keys.
fn voters_have(status: &ConsensusStatus, keys: &[KeyFingerprint]) -> bool {
    let has_keys = |voter: &NodeId| {
        let trust = status.nodes.get(voter).and_then(|progress| progress.trust.as_ref());
        trust.is_some_and(|trust| keys.iter().all(|key| trust.signers.contains(key)))
    };
    !status.voters.is_empty() && status.voters.iter().all(has_keys)
}

async fn fetch(issuer: &CertificateIssuer, authority: KeyFingerprint) -> Result<AuthorityKey, PeerError> {
    let mut last_error = PeerError::NotFound;
    for voter in issuer.other_voters() {
        match issuer.peers.share_authority(voter, authority, CALL_TIMEOUT).await {
            Ok(shared) => match AuthorityKey::from_pem(&shared.key) {
                Ok(key) if key.fingerprint() == authority => return Ok(key),
                _ => last_error = PeerError::Malformed(format!("node {voter} has sent another key")),
            },
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

async fn save(issuer: &CertificateIssuer, keys: Vec<AuthorityKey>) -> Result<(), TrustFailure> {
    let folder = issuer.folder.clone();
    on_disk(move || folder.save_authority_keys(&keys)).await
}
