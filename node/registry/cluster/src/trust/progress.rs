//! The members that have not finished the current phase of a replacement of the CA. The leader begins the next phase
//! when there are none, and reports name them.

use super::report::TrustBlocker;
use portolan_consensus::ConsensusStatus;
use portolan_meta::membership::{member, members, node_key};
use portolan_meta::query;
use portolan_meta::row::{NodeState, TrustPhase, TrustRow};
use portolan_meta::view::{View, ViewError};
use portolan_peer::PeerTrust;
use portolan_trust::KeyFingerprint;

/// Returns the members that the next phase waits for. A node that leaves the cluster does not count. Neither does one
/// that is out or has never started, if it can return later.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn trust_blockers(
    view: &dyn View,
    row: &TrustRow,
    status: &ConsensusStatus,
) -> Result<Vec<TrustBlocker>, ViewError> {
    let mut blockers = Vec::new();
    for node in row.request.iter().filter(|_| row.phase == TrustPhase::Settled).flat_map(|request| &request.without) {
        if let Some(member) = member(view, *node)? {
            let reason = "it has to leave the cluster first, because its machine is not trusted".to_owned();
            blockers.push(TrustBlocker { node: member.name, reason });
        }
    }
    for (id, member) in members(view)?.into_iter().filter(|(_, member)| !member.intent.is_removal()) {
        let reported = status.nodes.get(&id).and_then(|progress| progress.trust.as_ref());
        let Some(lack) = lack(row, reported, status.voters.contains(&id)) else { continue };
        let is_away = query::node(view, id)?.is_none_or(|node| node.state == NodeState::Out);
        if !is_away || !can_return(row, node_key(view, id)?.is_some()) {
            blockers.push(TrustBlocker { node: member.name, reason: describe(lack, status.answers(id)) });
        }
    }
    Ok(blockers)
}

/// Whether a node that misses this phase can still call the others afterwards. They recognize it by its key, but only
/// together with a certificate that names it. Before the cluster has its own CA, the node has no such certificate.
const fn can_return(row: &TrustRow, has_known_key: bool) -> bool {
    let has_certificate = match row.phase {
        TrustPhase::Distributing | TrustPhase::Issuing => row.authority.is_some(),
        TrustPhase::Settled | TrustPhase::Reverting | TrustPhase::Retiring => true,
    };
    has_certificate && has_known_key
}

fn describe(lack: &str, answers: bool) -> String {
    if answers {
        format!("{lack}; its log says why if that lasts")
    } else {
        format!("{lack} and does not answer: start it, or remove it from the cluster")
    }
}

/// What a member lacks in the current phase; `None` if it has finished. `trust` is its latest report.
fn lack(row: &TrustRow, trust: Option<&PeerTrust>, is_voter: bool) -> Option<&'static str> {
    let next = row.next.as_ref().map(|authority| KeyFingerprint(authority.key));
    let has_next = |keys: &[KeyFingerprint]| next.is_some_and(|next| keys.contains(&next));
    let (roots, signers) = trust.map(|trust| (&trust.roots[..], &trust.signers[..])).unwrap_or_default();
    let issuer = trust.and_then(|trust| trust.issuer);
    match row.phase {
        TrustPhase::Distributing if !has_next(roots) => Some("it does not accept the new CA yet"),
        TrustPhase::Distributing if is_voter && !has_next(signers) => Some("it votes, but lacks the key of the new CA"),
        TrustPhase::Settled | TrustPhase::Distributing => None,
        TrustPhase::Issuing => (issuer != next).then_some("it has no certificate of the new CA yet"),
        TrustPhase::Reverting => {
            (trust.is_none() || issuer == next).then_some("it does not use its previous certificate yet")
        }
        // Without a CA of the cluster, the nodes use the files of an operator again.
        TrustPhase::Retiring => {
            let current = KeyFingerprint(row.authority.as_ref()?.key);
            (roots != [current]).then_some("it still accepts the unused CA")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{KeyFingerprint, PeerTrust, TrustPhase, TrustRow, can_return, lack};
    use portolan_meta::row::AuthorityRow;

    fn authority(key: u8) -> Option<AuthorityRow> {
        Some(AuthorityRow { key: [key; 32], certificate: String::new(), chain: String::new() })
    }

    fn keys(keys: &[u8]) -> Vec<KeyFingerprint> {
        keys.iter().map(|key| KeyFingerprint([*key; 32])).collect()
    }

    /// What a voter lacks that reports these CAs, while CA 2 replaces CA 1.
    fn voter_lacks(phase: TrustPhase, roots: &[u8], issuer: Option<u8>, signers: &[u8]) -> Option<&'static str> {
        let next = if phase == TrustPhase::Retiring { None } else { authority(2) };
        let (request, changed_by) = (None, String::new());
        let row = TrustRow { authority: authority(1), next, phase, request, revision: 1, changed_ms: 0, changed_by };
        let trust = PeerTrust {
            roots: keys(roots),
            issuer: issuer.map(|key| KeyFingerprint([key; 32])),
            signers: keys(signers),
        };
        lack(&row, Some(&trust), true)
    }

    #[test]
    fn a_member_has_finished_a_phase_when_it_reports_so() {
        use TrustPhase::{Distributing, Issuing, Retiring, Reverting, Settled};
        for (phase, roots, issuer, signers, expected) in [
            (Settled, &[1][..], Some(1), &[1][..], None),
            (Distributing, &[1], Some(1), &[1], Some("does not accept the new CA")),
            (Distributing, &[1, 2], Some(1), &[1], Some("lacks the key of the new CA")),
            (Distributing, &[1, 2], Some(1), &[1, 2], None),
            (Issuing, &[1, 2], Some(1), &[1, 2], Some("no certificate of the new CA")),
            (Issuing, &[1, 2], Some(2), &[1, 2], None),
            (Reverting, &[1, 2], Some(2), &[1, 2], Some("previous certificate")),
            // A certificate of an operator may come without its CA.
            (Reverting, &[1, 2], None, &[1, 2], None),
            (Retiring, &[1, 2], Some(1), &[1], Some("still accepts")),
            (Retiring, &[1], Some(1), &[1], None),
        ] {
            let found = voter_lacks(phase, roots, issuer, signers);
            assert_eq!(found.is_some(), expected.is_some(), "{phase:?} {roots:?} {issuer:?} {signers:?}: {found:?}");
            assert!(found.unwrap_or_default().contains(expected.unwrap_or_default()), "{found:?}");
        }
    }

    #[test]
    fn only_voters_need_the_key_and_every_member_has_to_report() {
        let (request, changed_by) = (None, String::new());
        let phase = TrustPhase::Distributing;
        let row =
            TrustRow { authority: None, next: authority(2), phase, request, revision: 1, changed_ms: 0, changed_by };
        let trust = PeerTrust { roots: keys(&[7, 2]), issuer: None, signers: Vec::new() };
        assert_eq!(lack(&row, Some(&trust), false), None);
        for phase in [TrustPhase::Distributing, TrustPhase::Issuing, TrustPhase::Reverting] {
            assert!(lack(&TrustRow { phase, ..row.clone() }, None, false).is_some(), "{phase:?}");
        }
        assert!(!can_return(&row, true), "no certificate names a node yet");
        let rotation = TrustRow { authority: authority(1), ..row };
        assert_eq!([true, false].map(|has_known_key| can_return(&rotation, has_known_key)), [true, false]);
    }
}
