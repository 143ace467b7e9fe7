#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

use super::{CertificateWatch, CurrentTls, PublicTls, PublicTlsFiles, ReloadAction};
use rustls::ServerConfig;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Creates a certificate and its key, as PEM.
fn create_certificate(expiry_year: i32) -> (String, String) {
    let mut params = rcgen::CertificateParams::new(vec!["registry".to_owned()]).unwrap();
    params.not_after = rcgen::date_time_ymd(expiry_year, 1, 1);
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    (params.self_signed(&key).unwrap().pem(), key.serialize_pem())
}

/// A folder with a certificate that is in use.
struct TlsFixture {
    folder: tempfile::TempDir,
    tls: PublicTls,
    current: CurrentTls,
    initial: Arc<ServerConfig>,
}

fn paths(folder: &Path) -> (PathBuf, PathBuf) {
    (folder.join("tls.crt"), folder.join("tls.key"))
}

/// The files in a folder, without certificate authorities of clients.
fn files(folder: &Path) -> PublicTlsFiles {
    let (cert, key) = paths(folder);
    PublicTlsFiles { cert, key, client_ca: None }
}

fn write(folder: &Path, cert: &str, key: &str) {
    let (cert_path, key_path) = paths(folder);
    std::fs::write(cert_path, cert).unwrap();
    std::fs::write(key_path, key).unwrap();
}

impl TlsFixture {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let (cert, key) = create_certificate(2099);
        write(folder.path(), &cert, &key);
        Self::of(folder)
    }

    fn of(folder: tempfile::TempDir) -> Self {
        let tls = PublicTls::load(files(folder.path()), Duration::from_secs(10)).unwrap();
        let current = tls.current();
        let initial = Arc::clone(&current.borrow());
        Self { folder, tls, current, initial }
    }

    fn is_renewed(&self) -> bool {
        !Arc::ptr_eq(&self.initial, &self.current.borrow())
    }
}

#[test]
fn changed_files_are_tried_once_stable_and_refused_only_once() {
    let [old, new, newer] = [1, 2, 3].map(|byte| [byte; 32]);
    let mut watch = CertificateWatch { current: old, candidate: None, refused: None };
    assert_eq!(watch.next_action(Ok(old)), ReloadAction::Wait);
    // Still being written.
    assert_eq!(watch.next_action(Ok(new)), ReloadAction::Recheck);
    assert_eq!(watch.next_action(Err("gone".to_owned())), ReloadAction::Recheck);
    assert_eq!(watch.next_action(Ok(newer)), ReloadAction::Recheck);
    assert_eq!(watch.next_action(Ok(newer)), ReloadAction::Reload);
    watch.mark_refused();
    assert_eq!(watch.next_action(Ok(newer)), ReloadAction::Wait);
    assert_eq!(watch.next_action(Ok(newer)), ReloadAction::Wait);
    // Another pair is tried separately.
    assert_eq!(watch.next_action(Ok(new)), ReloadAction::Recheck);
    assert_eq!(watch.next_action(Ok(new)), ReloadAction::Reload);
    watch.mark_loaded(new);
    assert_eq!(watch.next_action(Ok(new)), ReloadAction::Wait);
    // A refused pair may be tried again after the files in use were restored.
    for _ in 0..2 {
        assert_eq!(watch.next_action(Ok(newer)), ReloadAction::Recheck);
        assert_eq!(watch.next_action(Ok(newer)), ReloadAction::Reload);
        watch.mark_refused();
        assert_eq!(watch.next_action(Ok(new)), ReloadAction::Wait);
    }
}

#[tokio::test]
async fn a_renewed_certificate_is_served_after_two_equal_checks() {
    let mut fixture = TlsFixture::new();
    assert_eq!(fixture.tls.check_files().await, ReloadAction::Wait);
    let (cert, key) = create_certificate(2098);
    write(fixture.folder.path(), &cert, &key);
    assert_eq!(fixture.tls.check_files().await, ReloadAction::Recheck);
    assert!(!fixture.is_renewed());
    assert_eq!(fixture.tls.check_files().await, ReloadAction::Reload);
    assert!(fixture.is_renewed());
    assert_eq!(fixture.tls.check_files().await, ReloadAction::Wait);
}

#[cfg(unix)]
#[tokio::test]
async fn a_symlink_with_a_new_target_renews_the_certificate() {
    let folder = tempfile::tempdir().unwrap();
    let link = |to: &str| {
        let new = folder.path().join("new");
        std::os::unix::fs::symlink(to, &new).unwrap();
        std::fs::rename(new, folder.path().join("data")).unwrap();
    };
    for generation in ["1", "2"] {
        let path = folder.path().join(generation);
        std::fs::create_dir(&path).unwrap();
        let (cert, key) = create_certificate(2099);
        write(&path, &cert, &key);
    }
    link("1");
    let mut tls = PublicTls::load(files(&folder.path().join("data")), Duration::from_secs(10)).unwrap();
    let current = tls.current();
    let initial = Arc::clone(&current.borrow());
    assert_eq!(tls.check_files().await, ReloadAction::Wait);
    link("2");
    assert_eq!(tls.check_files().await, ReloadAction::Recheck);
    assert_eq!(tls.check_files().await, ReloadAction::Reload);
    assert!(!Arc::ptr_eq(&initial, &current.borrow()));
}

#[tokio::test]
async fn invalid_files_keep_the_current_certificate_until_they_are_valid() {
    let mut fixture = TlsFixture::new();
    let (cert, key) = create_certificate(2098);
    let (other, _) = create_certificate(2098);
    let (expired, expired_key) = create_certificate(2001);
    let half = &cert[..cert.len() / 2];
    for (case, cert, key) in [
        ("the key of another certificate", other.as_str(), key.as_str()),
        ("half a certificate", half, &key),
        ("half a key", &cert, &key[..key.len() / 2]),
        ("no certificate", "", &key),
        ("no key", &cert, ""),
        ("a key instead of a certificate", &key, &key),
        ("an expired certificate", &expired, &expired_key),
        ("an incomplete chain", &format!("{cert}{half}"), &key),
    ] {
        write(fixture.folder.path(), cert, key);
        assert_eq!(fixture.tls.check_files().await, ReloadAction::Recheck, "{case}");
        assert_eq!(fixture.tls.check_files().await, ReloadAction::Reload, "{case}");
        assert_eq!(fixture.tls.check_files().await, ReloadAction::Wait, "{case}: tried only once");
        assert!(!fixture.is_renewed(), "{case}");
    }
    std::fs::remove_file(paths(fixture.folder.path()).1).unwrap();
    for action in [ReloadAction::Recheck, ReloadAction::Reload, ReloadAction::Wait] {
        assert_eq!(fixture.tls.check_files().await, action, "a missing file");
    }
    assert!(!fixture.is_renewed());
    write(fixture.folder.path(), &cert, &key);
    assert_eq!(fixture.tls.check_files().await, ReloadAction::Recheck);
    assert_eq!(fixture.tls.check_files().await, ReloadAction::Reload);
    assert!(fixture.is_renewed());
}

#[test]
fn load_errors_name_the_invalid_file() {
    let folder = tempfile::tempdir().unwrap();
    let (cert, key) = create_certificate(2099);
    let (_, other) = create_certificate(2099);
    let large = "x".repeat(2 << 20);
    for (cert, key, expected) in [
        (cert.as_str(), other.as_str(), "public.tls_key does not match public.tls_cert"),
        (&cert, "nonsense", "public.tls_key: "),
        (&large, &key, "the file is too large"),
    ] {
        write(folder.path(), cert, key);
        let error = PublicTls::load(files(folder.path()), Duration::from_secs(10)).err().unwrap().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[tokio::test]
async fn the_certificate_authorities_of_clients_are_renewed_with_the_certificate() {
    let folder = tempfile::tempdir().unwrap();
    let (cert, key) = create_certificate(2099);
    write(folder.path(), &cert, &key);
    let client_ca = folder.path().join("clients.pem");
    let load = || {
        let files = PublicTlsFiles { client_ca: Some(client_ca.clone()), ..files(folder.path()) };
        PublicTls::load(files, Duration::from_secs(10))
    };
    for invalid in ["", "nonsense"] {
        std::fs::write(&client_ca, invalid).unwrap();
        let error = load().err().unwrap().to_string();
        assert!(error.contains("public.client_ca: "), "{error}");
    }
    std::fs::write(&client_ca, &cert).unwrap();
    let mut tls = load().unwrap();
    let current = tls.current();
    let initial = Arc::clone(&current.borrow());
    std::fs::write(&client_ca, create_certificate(2099).0).unwrap();
    assert_eq!(tls.check_files().await, ReloadAction::Recheck);
    assert_eq!(tls.check_files().await, ReloadAction::Reload);
    assert!(!Arc::ptr_eq(&initial, &current.borrow()));
}

#[test]
fn a_refused_pair_is_explained() {
    let ((leaf, key), (issuer, _)) = (create_certificate(2099), create_certificate(2099));
    let unsupported = "-----BEGIN PRIVATE KEY-----\nMAA=\n-----END PRIVATE KEY-----";
    let explain = |chain: &str, key: &str| super::explain_pair(["CERT", "KEY"], chain.as_bytes(), key.as_bytes());
    assert_eq!(explain(&format!("{}{issuer}", leaf.trim_end()), &key), None);
    for (chain, key, start) in [
        (format!("{issuer}{leaf}"), key.as_str(), "KEY belongs to certificate 2 in CERT"),
        (issuer, &key, "KEY does not match CERT"),
        (leaf, unsupported, "KEY is of an unsupported kind"),
    ] {
        assert!(explain(&chain, key).unwrap().starts_with(start), "{start}");
    }
}

#[tokio::test]
async fn a_renewal_that_clients_would_refuse_is_neither_served_nor_saved() {
    let named = |name: &str| {
        let mut params = rcgen::CertificateParams::default();
        params.distinguished_name.push(rcgen::DnType::CommonName, name);
        params
    };
    let [of_root, of_issuing, key] =
        [(); 3].map(|()| rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap());
    let root = rcgen::CertifiedIssuer::self_signed(named("root"), of_root).unwrap();
    let issuing = rcgen::CertifiedIssuer::signed_by(named("issuing"), of_issuing, &root).unwrap();
    let valid_from = |year| {
        let mut params = named("registry");
        params.not_before = rcgen::date_time_ymd(year, 1, 1);
        params.signed_by(&key, &issuing).unwrap().pem()
    };

    let folder = tempfile::tempdir().unwrap();
    write(folder.path(), &(valid_from(2020) + &issuing.pem()), &key.serialize_pem());
    let copy = folder.path().join("served.pem");
    let mut fixture = TlsFixture::of(folder);
    fixture.tls.served_file = Some(copy.clone());

    for (case, chain, is_served, next) in [
        ("without its intermediate CA", valid_from(2021), false, ReloadAction::Wait),
        ("not valid yet", valid_from(2099) + &issuing.pem(), false, ReloadAction::Reload),
        ("complete", valid_from(2021) + &issuing.pem(), true, ReloadAction::Wait),
    ] {
        write(fixture.folder.path(), &format!("{chain}{}", key.serialize_pem()), &key.serialize_pem());
        for action in [ReloadAction::Recheck, ReloadAction::Reload, next] {
            assert_eq!(fixture.tls.check_files().await, action, "{case}");
        }

        assert_eq!(fixture.is_renewed(), is_served, "{case}");
        assert_eq!(std::fs::read_to_string(&copy).ok(), is_served.then_some(chain), "{case}");
    }
}

#[tokio::test]
async fn a_renewal_of_the_operator_has_to_keep_one_of_the_names() {
    let write_for = |folder: &Path, names: &str| {
        let pair = rcgen::generate_simple_self_signed(Vec::from_iter(names.split(' ').map(str::to_owned))).unwrap();
        write(folder, &pair.cert.pem(), &pair.signing_key.serialize_pem());
    };

    for (old, new, is_issued_by_cluster, is_served) in [
        ("registry.example.org", "wiki.example.org", false, false),
        ("registry.example.org", "wiki.example.org", true, true),
        ("registry.example.org old.example.org", "Registry.example.org", false, true),
        ("registry.example.org", "*.example.org", false, true),
        ("*.example.org", "registry.example.org", false, true),
        ("registry.eu.example.org", "*.example.org", false, false),
    ] {
        let folder = tempfile::tempdir().unwrap();
        write_for(folder.path(), old);
        let mut fixture = TlsFixture::of(folder);
        fixture.tls.is_issued_by_cluster = is_issued_by_cluster;

        write_for(fixture.folder.path(), new);
        for action in [ReloadAction::Recheck, ReloadAction::Reload] {
            assert_eq!(fixture.tls.check_files().await, action);
        }
        assert_eq!(fixture.is_renewed(), is_served, "from {old} to {new}");
    }
}
