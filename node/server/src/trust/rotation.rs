//! The leader's part in the replacement of the CA: it creates the new CA, and begins each phase once every member has
//! finished the previous one. A new leader continues from the state.

use super::failure::{TrustFailure, on_disk};
use super::issuer::CertificateIssuer;
use portolan_consensus::ConsensusStatus;
use portolan_meta::command::{AuthorityCommand, Command};
use portolan_meta::row::{AuthorityRow, TrustPhase, TrustRow};
use portolan_registry::trust_blockers;
use portolan_trust::{Authority, AuthorityKey, KeyFingerprint, TrustError, TrustFolder, is_generated};
use std::time::SystemTime;

/// Does the next step, if this node leads and there is one.
///
/// # Errors
/// A file cannot be used, or the step was not committed.
pub(super) async fn advance(issuer: &CertificateIssuer, row: &TrustRow) -> Result<(), TrustFailure> {
    let status = issuer.consensus.status();
    let is_idle = row.phase == TrustPhase::Settled && row.request.is_none();
    if is_idle || !status.is_leader() {
        return Ok(());
    }
    let folder = issuer.folder.clone();
    let held = on_disk(move || folder.load_authority_keys()).await?;
    let has_key = |authority: &AuthorityRow| held.iter().any(|key| key.fingerprint().0 == authority.key);
    // Another node may have a key that this one is about to fetch.
    let is_lost = |authority: &AuthorityRow| !has_key(authority) && !is_held(&status, authority);
    let is_free = blockers(issuer, row, &status)? == 0;
    let creates = match row.phase {
        TrustPhase::Settled => is_free,
        // The node that created the new CA may have gone before any other had the key. A generated CA is no
        // substitute for that of an operator, who can offer its key again.
        TrustPhase::Distributing => {
            row.next.as_ref().is_some_and(|next| is_lost(next) && is_generated(&next.certificate))
        }
        TrustPhase::Issuing | TrustPhase::Reverting | TrustPhase::Retiring => false,
    };
    if creates {
        // The current CA signs the new one, if its key still exists.
        if row.authority.as_ref().is_none_or(|current| has_key(current) || is_lost(current)) {
            introduce(issuer, row).await?;
        }
    } else if is_free {
        let advance = AuthorityCommand::Advance { revision: row.revision };
        issuer.commit(Command::Authority(Box::new(advance))).await?;
        tracing::info!(finished = ?row.phase, "every member has finished a phase of the replacement of the CA");
    }
    Ok(())
}

/// Counts the members that have not finished the current phase.
fn blockers(issuer: &CertificateIssuer, row: &TrustRow, status: &ConsensusStatus) -> Result<usize, TrustFailure> {
    Ok(issuer.consensus.local().read(|view| trust_blockers(view, row, status))?.len())
}

/// Whether a node that answers has the key of this CA.
fn is_held(status: &ConsensusStatus, authority: &AuthorityRow) -> bool {
    let key = KeyFingerprint(authority.key);
    let mut reports = status.nodes.values().filter(|node| node.answers).filter_map(|node| node.trust.as_ref());
    reports.any(|trust| trust.signers.contains(&key))
}

/// Creates the next CA, and lets the nodes accept it.
async fn introduce(issuer: &CertificateIssuer, row: &TrustRow) -> Result<(), TrustFailure> {
    let (cluster_id, folder) = (issuer.consensus.status().cluster_id, issuer.folder.clone());
    let (current, now) = (row.authority.clone(), issuer.now());
    let next = on_disk(move || create(&folder, &cluster_id, current.as_ref(), now)).await?;
    let ca = KeyFingerprint(next.key);
    issuer.commit(Command::Authority(Box::new(AuthorityCommand::Introduce(next)))).await?;
    tracing::info!(%ca, "created a new CA for the cluster");
    Ok(())
}

/// Creates a CA and saves its key. The state gets the certificate only afterwards, so that it never names a CA whose
/// key was lost in a crash.
fn create(
    folder: &TrustFolder,
    cluster_id: &str,
    current: Option<&AuthorityRow>,
    now: SystemTime,
) -> Result<AuthorityRow, TrustError> {
    let is_current = |key: &AuthorityKey| current.is_some_and(|current| current.key == key.fingerprint().0);
    let mut keys = folder.load_authority_keys()?;
    keys.retain(is_current);
    let next = match (current, keys.first()) {
        (Some(current), Some(key)) => {
            let authority = Authority::from_pem(&current.certificate, key.to_pem())?.with_chain(&current.chain);
            authority.successor(cluster_id, now)?
        }
        _ => Authority::create(cluster_id, now)?,
    };
    keys.push(AuthorityKey::from_pem(next.key())?);
    folder.save_authority_keys(&keys)?;
    let (key, certificate, chain) = (next.fingerprint().0, next.certificate().to_owned(), next.chain().to_owned());
    Ok(AuthorityRow { key, certificate, chain })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::{Authority, AuthorityRow, SystemTime, TrustFolder, create};
    use portolan_trust::certified_keys;

    #[test]
    fn the_current_ca_signs_the_next_one_and_an_abandoned_attempt_leaves_no_key() {
        let folder = tempfile::tempdir().unwrap();
        let trust = TrustFolder::new(folder.path());
        let first = create(&trust, "c", None, SystemTime::now()).unwrap();
        assert_eq!(certified_keys(first.chain.as_bytes()).len(), 1);
        create(&trust, "c", Some(&first), SystemTime::now()).unwrap();
        let next = create(&trust, "c", Some(&first), SystemTime::now()).unwrap();
        let held: Vec<_> = trust.load_authority_keys().unwrap().iter().map(|key| key.fingerprint().0).collect();
        assert_eq!(held, [first.key, next.key]);
        let chain: Vec<_> = certified_keys(next.chain.as_bytes()).iter().map(|key| key.0).collect();
        assert_eq!(chain, [next.key, first.key]);
    }

    #[test]
    fn a_ca_whose_key_is_lost_is_replaced_without_its_signature() {
        let folder = tempfile::tempdir().unwrap();
        let authority = Authority::create("c", SystemTime::now()).unwrap();
        let (key, certificate) = (authority.fingerprint().0, authority.certificate().to_owned());
        let lost = AuthorityRow { key, chain: certificate.clone(), certificate };
        let next = create(&TrustFolder::new(folder.path()), "c", Some(&lost), SystemTime::now()).unwrap();
        assert_eq!(certified_keys(next.chain.as_bytes()).len(), 1);
    }
}
