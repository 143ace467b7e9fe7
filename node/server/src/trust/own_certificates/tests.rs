#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use super::{
    CertificateFacts, KeyFingerprint, LAST_RENEWAL, TrustRow, accepted_roots, certified_keys, is_due_by_time,
    normalized,
};
use portolan_meta::row::{AuthorityRow, TrustPhase};
use portolan_trust::Authority;
use std::time::{Duration, SystemTime};

fn authority() -> AuthorityRow {
    let authority = Authority::create("c", SystemTime::now()).unwrap();
    let (key, certificate) = (authority.fingerprint().0, authority.certificate().to_owned());
    AuthorityRow { key, chain: certificate.clone(), certificate }
}

fn row(authority: Option<&AuthorityRow>, next: Option<&AuthorityRow>) -> TrustRow {
    let (authority, next, changed_by) = (authority.cloned(), next.cloned(), String::new());
    TrustRow { authority, next, phase: TrustPhase::Settled, request: None, revision: 1, changed_ms: 0, changed_by }
}

fn keys(roots: &str) -> Vec<[u8; 32]> {
    certified_keys(roots.as_bytes()).iter().map(|key| key.0).collect()
}

#[test]
fn a_node_accepts_the_cas_in_the_state_and_those_of_an_operator_until_the_cluster_has_its_own() {
    let [operator, first, second] = [(); 3].map(|()| authority());
    let manual = operator.certificate.trim_end().to_owned();
    let both = accepted_roots(&row(None, Some(&first)), manual.clone(), "", None);
    assert_eq!(keys(&both), [operator.key, first.key]);
    assert_eq!(accepted_roots(&row(None, None), manual.clone(), &both, None), manual, "after a cancellation");
    let rotating = accepted_roots(&row(Some(&first), Some(&second)), String::new(), &first.certificate, None);
    assert_eq!(keys(&rotating), [first.key, second.key]);
}

#[test]
fn the_ca_of_the_certificate_in_use_stays_until_there_is_another_certificate() {
    let [first, second] = [(); 2].map(|()| authority());
    let (row, issuers) = (row(Some(&second), None), [first.key, second.key].map(KeyFingerprint));
    // The node was away for the whole rotation.
    let both = accepted_roots(&row, String::new(), &first.certificate, Some(&issuers[0]));
    assert_eq!(keys(&both), [second.key, first.key]);
    assert_eq!(accepted_roots(&row, String::new(), &both, Some(&issuers[0])), both, "nothing changes any more");
    assert_eq!(accepted_roots(&row, String::new(), &both, Some(&issuers[1])), second.certificate);
}

#[test]
fn hosts_are_compared_in_the_form_of_certificates() {
    let hosts = |hosts: [&str; 2]| normalized(&hosts.map(str::to_owned));
    assert_eq!(hosts(["Registry.example.org", "2001:DB8:0::1"]), hosts(["2001:db8::1", "registry.example.org"]));
}

#[test]
fn a_certificate_that_looks_new_is_due_if_it_may_end_soon_by_the_real_time() {
    let facts = CertificateFacts::from_pem(&authority().certificate).unwrap();
    let now = facts.not_before..=facts.not_before;
    let critical_lag = facts.not_after.duration_since(facts.not_before).unwrap() - LAST_RENEWAL;

    assert!(is_due_by_time(&facts, 0.0, &now, critical_lag));
    assert!(!is_due_by_time(&facts, 0.0, &now, critical_lag - Duration::from_secs(1)));
}
