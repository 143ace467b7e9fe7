#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

use super::{Authority, CertificateFacts, CertifiedNode, KeyPair, PublicKeyData, TrustError};
use crate::certificate::certified_keys;
use crate::host::PEER_NAME;
use crate::key::{NodeKey, generate_key_pair};
use portolan_tls::tls_provider;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::server::WebPkiClientVerifier;
use rustls::{CertificateError, Error, RootCertStore};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const HOUR: Duration = Duration::from_secs(3_600);
const MINUTE: Duration = Duration::from_secs(60);
const LIFETIME: Duration = Duration::from_secs(90 * 86_400);

fn now() -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(1_800_000_000)
}

fn node(id: u64) -> CertifiedNode {
    CertifiedNode { cluster_id: "01JF8Q0000000000000000CLST".to_owned(), node: id }
}

fn certificates(pem: &str) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<_, _>>().unwrap()
}

/// Verifies a chain as a peer does that trusts `roots`: as a server with this name, then as a client.
fn verify(roots: &str, chain: &str, name: &str, at: SystemTime) -> [Result<(), Error>; 2] {
    let mut store = RootCertStore::empty();
    for root in certificates(roots) {
        store.add(root).unwrap();
    }
    let store = Arc::new(store);
    let provider = Arc::new(tls_provider());
    let chain = certificates(chain);
    let (own, others) = chain.split_first().unwrap();
    let at = UnixTime::since_unix_epoch(at.duration_since(UNIX_EPOCH).unwrap());
    let name = ServerName::try_from(name).unwrap();
    let server =
        WebPkiServerVerifier::builder_with_provider(Arc::clone(&store), Arc::clone(&provider)).build().unwrap();
    let client = WebPkiClientVerifier::builder_with_provider(store, provider).build().unwrap();
    [
        server.verify_server_cert(own, others, &name, &[], at).map(drop),
        client.verify_client_cert(own, others, at).map(drop),
    ]
}

#[test]
fn peers_accept_a_certified_node_as_server_and_as_client() {
    let authority = Authority::create("c", now()).unwrap();
    let key = NodeKey::generate().unwrap();
    let chain = authority.certify(&key.public_key(), &node(7), now()).unwrap();
    assert_eq!(verify(authority.certificate(), &chain, PEER_NAME, now()), [Ok(()), Ok(())]);
    let [other_name, _] = verify(authority.certificate(), &chain, "localhost", now());
    assert!(matches!(other_name, Err(Error::InvalidCertificate(_))), "{other_name:?}");
    let facts = CertificateFacts::from_pem(&chain).unwrap();
    assert_eq!((facts.key, facts.node), (key.fingerprint(), Some(node(7))));
    // A new node looks for the key that its token names.
    let last = CertificateFacts::read(certificates(&chain).last().unwrap()).unwrap();
    assert_eq!(last.key, authority.fingerprint());
}

#[test]
fn a_certificate_is_valid_from_an_hour_ago_for_90_days() {
    let authority = Authority::create("c", now()).unwrap();
    let key = NodeKey::generate().unwrap();
    let chain = authority.certify(&key.public_key(), &node(7), now()).unwrap();
    let at = |time| verify(authority.certificate(), &chain, PEER_NAME, time);
    for time in [now() - HOUR + MINUTE, now() + LIFETIME - MINUTE] {
        assert_eq!(at(time), [Ok(()), Ok(())]);
    }
    for result in at(now() - HOUR - MINUTE) {
        let early = matches!(result, Err(Error::InvalidCertificate(CertificateError::NotValidYetContext { .. })));
        assert!(early, "{result:?}");
    }
    for result in at(now() + LIFETIME + MINUTE) {
        let expired = matches!(result, Err(Error::InvalidCertificate(CertificateError::ExpiredContext { .. })));
        assert!(expired, "{result:?}");
    }
}

#[test]
fn peers_refuse_a_node_of_another_authority_and_one_without_a_certificate() {
    let [ours, twin, theirs] = ["c", "c", "d"].map(|cluster| Authority::create(cluster, now()).unwrap());
    let key = NodeKey::generate().unwrap();
    let certify = |authority: &Authority| authority.certify(&key.public_key(), &node(7), now()).unwrap();
    for chain in [certify(&twin), certify(&theirs), key.self_signed()] {
        for result in verify(ours.certificate(), &chain, PEER_NAME, now()) {
            assert!(matches!(result, Err(Error::InvalidCertificate(_))), "{result:?}");
        }
    }
}

#[test]
fn renewed_certificates_have_the_same_key_and_another_serial_number() {
    let authority = Authority::create("c", now()).unwrap();
    let key = NodeKey::generate().unwrap();
    let [first, second] = [now(), now() + LIFETIME].map(|now| {
        let chain = authority.certify(&key.public_key(), &node(7), now).unwrap();
        let der = certificates(&chain).swap_remove(0);
        let (_, certificate) = x509_parser::parse_x509_certificate(&der).unwrap();
        (CertificateFacts::read(&der).unwrap().key, certificate.raw_serial().to_vec())
    });
    assert_eq!(first.0, second.0);
    assert_ne!(first.1, second.1);
}

#[test]
fn an_authority_that_is_read_again_certifies_for_the_same_peers() {
    let [authority, other] = ["c", "d"].map(|cluster| Authority::create(cluster, now()).unwrap());
    let roots = format!("{}{}", other.certificate(), authority.certificate());
    let again = Authority::from_pem(&roots, authority.key()).unwrap();
    assert_eq!((again.certificate(), again.key()), (authority.certificate(), authority.key()));
    assert_eq!(again.fingerprint(), authority.fingerprint());
    assert_eq!(format!("{again:?}"), format!("Authority({})", authority.fingerprint()));
    let chain = again.certify(&NodeKey::generate().unwrap().public_key(), &node(1), now()).unwrap();
    assert_eq!(verify(authority.certificate(), &chain, PEER_NAME, now()), [Ok(()), Ok(())]);

    for certificates in ["", other.certificate()] {
        let mismatch = Authority::from_pem(certificates, authority.key());
        assert!(matches!(mismatch, Err(TrustError::KeyMismatch { key }) if key == authority.fingerprint()));
    }
    assert!(matches!(Authority::from_pem(&roots, other.certificate()), Err(TrustError::PrivateKey(_))));
}

#[test]
fn only_valid_keys_and_names_are_certified() {
    let authority = Authority::create("c", now()).unwrap();
    let key = NodeKey::generate().unwrap().public_key();
    let other_kind = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P384_SHA384).unwrap().subject_public_key_info();
    let certify = |key: &[u8], node: &CertifiedNode| authority.certify(key, node, now()).map(drop);
    assert!(matches!(certify(&key[1..], &node(1)), Err(TrustError::PublicKey(_))));
    assert!(matches!(certify(&other_kind, &node(1)), Err(TrustError::KeyKind)));
    for cluster_id in ["", "c/node/1", "ü"] {
        let named = CertifiedNode { cluster_id: cluster_id.to_owned(), node: 1 };
        assert!(matches!(certify(&key, &named), Err(TrustError::NodeUri(_))), "{cluster_id}");
    }
}

#[test]
fn a_successor_is_accepted_by_peers_that_trust_only_an_earlier_authority() {
    let mut authorities = vec![Authority::create("c", now()).unwrap()];
    for _ in 0..5 {
        authorities.push(authorities.last().unwrap().successor("c", now()).unwrap());
    }
    let newest = authorities.last().unwrap();
    let chain = newest.certify(&NodeKey::generate().unwrap().public_key(), &node(7), now()).unwrap();
    // Each successor adds a certificate. The oldest ones are omitted.
    assert_eq!(certified_keys(chain.as_bytes()).len(), 5);
    let accepted = authorities.iter().map(|trusted| verify(trusted.certificate(), &chain, PEER_NAME, now()));
    let accepted: Vec<bool> = accepted.map(|results| results == [Ok(()), Ok(())]).collect();
    assert_eq!(accepted, [false, true, true, true, true, true]);
    // A new node finds the key that its token names.
    assert_eq!(certified_keys(chain.as_bytes())[1], newest.fingerprint());
    let again = Authority::from_pem(newest.certificate(), newest.key()).unwrap().with_chain(newest.chain());
    assert_eq!(again.chain(), newest.chain());
}

/// Creates a root CA of an operator and an intermediate one, and returns both certificates and the key of the latter.
fn intermediate(is_ca: bool) -> (String, String, String) {
    let [root_key, key] = [(); 2].map(|()| generate_key_pair().unwrap());
    let params = |name: &str| {
        let mut params = rcgen::CertificateParams::new(Vec::new()).unwrap();
        params.distinguished_name.push(rcgen::DnType::CommonName, name);
        params
    };
    let ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let mut root = params("operator");
    root.is_ca = ca;
    let certificate = root.self_signed(&root_key).unwrap();
    let issuer = rcgen::Issuer::from_params(&root, &root_key);
    let mut own = params("registry");
    own.is_ca = if is_ca { ca } else { rcgen::IsCa::NoCa };
    (certificate.pem(), own.signed_by(&key, &issuer).unwrap().pem(), key.serialize_pem())
}

#[test]
fn the_intermediate_ca_of_an_operator_sends_its_chain_along() {
    let (root, own, key) = intermediate(true);
    // The order in the file, further text and a private key do not matter.
    let authority = Authority::of_operator(&format!("{root}{key}comment\n{own}"), &key).unwrap();
    assert_eq!((authority.certificate(), authority.chain()), (own.as_str(), format!("{own}{root}").as_str()));
    let chain = authority.certify(&NodeKey::generate().unwrap().public_key(), &node(7), now()).unwrap();
    for trusted in [&root, &own] {
        assert_eq!(verify(trusted, &chain, PEER_NAME, now()), [Ok(()), Ok(())]);
    }
    let (_, own, key) = intermediate(false);
    assert!(matches!(Authority::of_operator(&own, &key), Err(TrustError::NoAuthority)));
}

#[test]
fn a_certificate_for_clients_is_not_that_of_a_node() {
    let authority = Authority::create("c", now()).unwrap();
    let key = NodeKey::generate().unwrap().public_key();
    let certify = |hosts: &[&str]| {
        let hosts: Vec<String> = hosts.iter().map(|host| (*host).to_owned()).collect();
        authority.certify_server(&key, &hosts, now())
    };
    let chain = certify(&["registry.example.org", "10.0.1.10", "::1"]).unwrap();
    let facts = CertificateFacts::from_pem(&chain).unwrap();
    assert_eq!(
        (facts.node, facts.hosts),
        (None, ["registry.example.org", "10.0.1.10", "::1"].map(str::to_owned).into())
    );
    for (name, is_valid) in [("registry.example.org", true), ("10.0.1.10", true), (PEER_NAME, false)] {
        let [as_server, as_client] = verify(authority.certificate(), &chain, name, now());
        assert_eq!((as_server.is_ok(), as_client.is_ok()), (is_valid, false), "{name}");
    }
    // TLS ignores the case, so with either name a member could serve as any other node.
    for name in [PEER_NAME, "Portolan-Peer"] {
        assert!(matches!(certify(&["localhost", name]), Err(TrustError::Host(_))), "{name}");
    }
    assert!(matches!(certify(&[]), Err(TrustError::NoHost)));
}
