//! Valid signatures in each format, and each way to get one wrong.
#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

use crate::{
    MAX_SIGNATURE_BYTES, Signature, SignatureError, SignatureFormat, SignerError, SignerVerifier, is_attachment,
    key_trust, keyless_trust, signature_layers,
};
use portolan_oci::{Algorithm, Digest, manifest};
use portolan_signing_fixtures::{CosignKey, IDENTITY, ISSUER, SIGNATURE, SignedBlob, SigstoreInstance, statement};
use rcgen::{KeyPair, PKCS_ECDSA_P384_SHA384, PKCS_ED25519};
use serde_json::{Value, json};

fn image() -> Digest {
    Digest::sha256_of(b"image")
}

fn parse(signed: &SignedBlob, image: &Digest) -> Result<Signature, SignatureError> {
    let format = if signed.is_legacy { SignatureFormat::Legacy } else { SignatureFormat::Bundle };
    Signature::parse(&signature_layers(format, &signed.manifest(image))?[0], &signed.bytes, image)
}

fn by_key(key: &CosignKey) -> SignerVerifier {
    SignerVerifier::new(&key_trust(key.public().as_bytes()).unwrap(), None).unwrap()
}

fn by_identity(root: &str, glob: &str) -> SignerVerifier {
    let (trust, root) = keyless_trust(ISSUER, glob, Some(root)).unwrap();
    SignerVerifier::new(&trust, Some(&root)).unwrap()
}

fn check(verifier: &SignerVerifier, signed: &SignedBlob) -> Result<Option<String>, SignatureError> {
    verifier.verify(&parse(signed, &image())?, 0)
}

#[test]
fn a_key_verifies_only_its_own_signatures_of_the_image() {
    for key in [CosignKey::generate(), CosignKey(KeyPair::generate_for(&PKCS_ECDSA_P384_SHA384).unwrap())] {
        let both = |key: &CosignKey, image| [key.bundle(&image, SIGNATURE), key.legacy(&image)];
        for (signatures, expected) in [
            (both(&key, image()), Ok(None)),
            (both(&CosignKey::generate(), image()), Err(SignatureError::OtherKey)),
            (both(&key, Digest::sha256_of(b"other")), Err(SignatureError::OtherImage(image()))),
        ] {
            assert_eq!(signatures.map(|signed| check(&by_key(&key), &signed)), [expected.clone(), expected]);
        }
    }
}

#[test]
fn the_statement_decides_the_predicate_type_for_any_digest() {
    let (key, instance) = (CosignKey::generate(), SigstoreInstance::new("ca"));
    for image in [image(), Digest::of(Algorithm::Sha512, b"image")] {
        assert_eq!(parse(&key.bundle(&image, SIGNATURE), &image).unwrap().predicate_type, None);
        let attestation = parse(&key.bundle(&image, "https://spdx.dev/Document"), &image).unwrap();
        assert_eq!(attestation.predicate_type.as_deref(), Some("https://spdx.dev/Document"));
        let keyless = parse(&instance.claims().bundle(&image), &image).unwrap();
        assert!(by_identity(&instance.trusted_root(), IDENTITY).verify(&keyless, 0).is_ok());
    }
}

#[test]
fn a_keyless_signature_needs_the_identity_the_issuer_the_time_the_ca_and_the_log() {
    let (own, other) = (SigstoreInstance::new("own"), SigstoreInstance::new("other"));
    let verifier = by_identity(&own.trusted_root(), "https://git.example.org/team/*@refs/tags/*");
    for (claims, fault) in own.claims().with_faults(&other) {
        for signed in [claims.bundle(&image()), claims.legacy(&image())] {
            match (check(&verifier, &signed), fault) {
                (Ok(identity), None) => assert_eq!(identity.as_deref(), Some(IDENTITY)),
                (Err(error), Some(fault)) => assert!(error.to_string().contains(fault), "{fault}: {error}"),
                other => panic!("{other:?}"),
            }
        }
    }
    let signed = own.claims().bundle(&image());
    assert!(check(&by_identity(&own.trusted_root(), "git.example.org/*"), &signed).is_err(), "the whole name counts");
    assert_eq!(check(&verifier, &CosignKey::generate().legacy(&image())), Err(SignatureError::NoCertificate));
}

#[test]
fn a_keyless_signature_needs_each_proof_that_its_root_can_check() {
    let own = SigstoreInstance::new("own");
    let root: Value = serde_json::from_str(&own.trusted_root()).unwrap();
    let (mut with_ct, mut only_timestamps) = (root.clone(), root.clone());
    with_ct["ctlogs"] = root["tlogs"].clone();
    (only_timestamps["tlogs"], only_timestamps["timestampAuthorities"]) =
        (json!([]), root["certificateAuthorities"].clone());
    let (signed, mut unlogged) = (own.claims().legacy(&image()), own.claims().legacy(&image()));
    unlogged.annotations["dev.sigstore.cosign/bundle"] = json!("");
    for (root, signed) in
        [(&with_ct, &signed), (&only_timestamps, &signed), (&only_timestamps, &unlogged), (&root, &unlogged)]
    {
        assert!(check(&by_identity(&root.to_string(), IDENTITY), signed).is_err(), "{root}");
    }
}

#[test]
fn malformed_and_oversized_signatures_get_a_short_verdict() {
    let (key, instance) = (CosignKey::generate(), SigstoreInstance::new("ca"));
    let padded = |padding: Value| {
        let mut bundle: Value = serde_json::from_slice(&key.bundle(&image(), SIGNATURE).bytes).unwrap();
        bundle["padding"] = padding;
        SignedBlob::bundle(bundle.to_string().into())
    };
    let many = statement(&image(), "https://spdx.dev/Document", &json!(vec![json!({}); 100_000]));
    let keyless = by_identity(&instance.trusted_root(), IDENTITY);
    for (signed, expected) in [
        (SignedBlob::bundle(b"\xff{".into()), "is malformed"),
        (SignedBlob::bundle(vec![b' '; MAX_SIGNATURE_BYTES + 1]), "limit of 16777216 bytes"),
        (SignedBlob::bundle(vec![b'['; 1 << 20]), "JSON values"),
        (SignedBlob::bundle(json!({"mediaType": "\n".repeat(100_000)}).to_string().into()), "is malformed"),
        (padded(json!(vec![0; 20_000])), "JSON values"),
        (padded(json!("x".repeat(300_000))), "besides its statement"),
        (key.bundle_of(b"[]"), "is malformed"),
        (key.bundle(&image(), &"x".repeat(2_000)), "predicate type"),
        (instance.claims().bundle_of(&many), "keyless statement"),
        (SignedBlob { bytes: vec![b' '; 300_000], ..key.legacy(&image()) }, "in its payload"),
    ] {
        let error = check(&keyless, &signed).unwrap_err().to_string();
        assert!(error.contains(expected) && error.len() < 400 && !error.contains('\n'), "{expected}: {error}");
    }
    assert_eq!(check(&by_key(&key), &key.bundle_of(&many)), Ok(None), "a key needs no tree of the predicate");
}

#[test]
fn a_signer_needs_one_supported_public_key_or_a_specific_identity() {
    let key = CosignKey::generate();
    let saved = format!("\u{feff}# release\r\n  {}\r\n", key.public().replace('\n', "\r\n"));
    assert_eq!(key_trust(saved.as_bytes()), key_trust(key.public().as_bytes()));
    for (file, expected) in [
        (key.0.serialize_pem(), SignerError::PrivateKey),
        (key.public() + &key.0.serialize_pem(), SignerError::PrivateKey),
        (key.public().repeat(2), SignerError::NoKey),
        (String::new(), SignerError::NoKey),
        (KeyPair::generate_for(&PKCS_ED25519).unwrap().public_key_pem(), SignerError::UnsupportedKey),
    ] {
        assert_eq!(key_trust(file.as_bytes()), Err(expected));
    }
    assert!(keyless_trust(ISSUER, "*@example.org", None).is_ok(), "the public root is built in");
    let empty = r#"{"mediaType": "application/vnd.dev.sigstore.trustedroot+json;version=0.1"}"#;
    for (issuer, identity, root) in [
        (ISSUER, "**", None),
        (ISSUER, "", None),
        ("example.org", "a", None),
        (ISSUER, "a", Some(empty)),
        (ISSUER, "a", Some("{")),
    ] {
        assert!(keyless_trust(issuer, identity, root).is_err(), "{issuer} {identity} {root:?}");
    }
}

#[test]
fn nothing_that_a_runtime_could_unpack_is_an_attachment() {
    for (media_type, expected) in [
        ("application/vnd.dev.cosign.simplesigning.v1+json", true),
        ("application/vnd.dsse.envelope.v1+json", true),
        ("text/spdx+json", true),
        ("application/vnd.oci.image.layer.v1.tar+gzip", false),
        ("application/vnd.docker.image.rootfs.foreign.diff.tar.gzip", false),
        ("application/vnd.cncf.helm.chart.content.v1.tar+gzip", false),
        ("application/vnd.oci.image.config.v1+json", false),
        ("application/octet-stream", false),
        ("", false),
    ] {
        let mut content: Value =
            serde_json::from_slice(&CosignKey::generate().legacy(&image()).manifest(&image())).unwrap();
        content["layers"][0]["mediaType"] = json!(media_type);
        assert_eq!(
            is_attachment(&manifest::parse(None, content.to_string().as_bytes()).unwrap()),
            expected,
            "{media_type}"
        );
    }
}

fn recorded(name: &str) -> String {
    let all: Value = serde_json::from_str(include_str!("../fixtures/recorded.json")).unwrap();
    all[name].as_str().unwrap().to_owned()
}

fn recorded_signature(name: &str) -> SignedBlob {
    let annotations = json!({"dev.cosignproject.cosign/signature": recorded(name)});
    SignedBlob { bytes: recorded("payload").into(), annotations, is_legacy: true }
}

fn root_without_log(timestamp_authority: &str) -> String {
    let mut root: Value = serde_json::from_str(&SigstoreInstance::new("ca").trusted_root()).unwrap();
    let (ca, own) = (json!({"rawBytes": recorded("ca")}), json!({"rawBytes": recorded(timestamp_authority)}));
    root["tlogs"] = json!([]);
    root["timestampAuthorities"] = root["certificateAuthorities"].clone();
    root["certificateAuthorities"][0]["certChain"]["certificates"] = json!([ca]);
    root["timestampAuthorities"][0]["certChain"]["certificates"] = json!([own, ca]);
    root.to_string()
}

#[test]
fn an_rsa_key_may_use_each_hash_of_sha_2() {
    let verifier = SignerVerifier::new(&key_trust(recorded("rsa_key").as_bytes()).unwrap(), None).unwrap();
    for hash in ["sha256", "sha384", "sha512"] {
        assert_eq!(check(&verifier, &recorded_signature(hash)), Ok(None), "{hash}");
    }
    assert_eq!(check(&verifier, &recorded_signature("sha1")), Err(SignatureError::OtherKey));
}

#[test]
fn a_timestamp_replaces_the_log_for_a_legacy_signature() {
    let (verifier, mut signed) = (by_identity(&root_without_log("ecdsa"), IDENTITY), recorded_signature("signature"));
    signed.annotations["dev.sigstore.cosign/certificate"] = json!(recorded("leaf"));
    assert!(check(&verifier, &signed).is_err());
    let timestamp = json!({"SignedRFC3161Timestamp": recorded("timestamp")});
    signed.annotations["dev.sigstore.cosign/rfc3161timestamp"] = json!(timestamp.to_string());
    assert_eq!(check(&verifier, &signed), Ok(Some(IDENTITY.to_owned())));
}

#[test]
fn a_root_with_an_rsa_timestamp_authority_is_refused() {
    let error = keyless_trust(ISSUER, IDENTITY, Some(&root_without_log("rsa"))).unwrap_err();
    assert!(error.to_string().contains("has an RSA key"), "{error}");
}
