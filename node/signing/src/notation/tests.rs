//! Valid signatures in both envelopes, and each way to get one wrong.
#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

use super::timestamp::SignedTime;
use super::{COSE, JWS, NotationSignature, NotationVerifier, TrustedCertificates, certificates_pem};
use crate::SignerError;
use portolan_oci::Digest;
use portolan_signing_fixtures::notation::{ALGORITHMS, ENVELOPES, NotationClaims, NotationKey, SUBJECT};
use portolan_units::time::{DAY_MS, now_ms, rfc3339};
use rcgen::{
    BasicConstraints, CertificateParams, CustomExtension, DnType, ExtendedKeyUsagePurpose, IsCa, KeyUsagePurpose,
};
use serde_json::json;

const PROFILE: &str = "arn:aws:signer:eu-west-1:123456789012:/signing-profiles/Release";
const EXPIRY: &str = "io.cncf.notary.expiry";
/// A part of the identity of a verified signature, and of no error.
const VERIFIED: &str = "verified ";

fn image() -> Digest {
    Digest::sha256_of(b"image")
}

/// `identity` is a subject, a profile, or empty.
fn signer(pem: &str, identity: &str, time: Option<&NotationKey>) -> Result<NotationVerifier, SignerError> {
    let (profiles, subjects): (Vec<_>, Vec<_>) =
        identity.lines().map(str::to_owned).partition(|text| text.starts_with("arn"));
    let trusted = TrustedCertificates::new(pem, time.map(|root| root.certificate().pem()).as_deref())?;
    NotationVerifier::new(&trusted.trust(&subjects, &profiles)?.1, &subjects, &profiles)
}

fn trusting(root: &NotationKey, identity: &str) -> NotationVerifier {
    signer(&root.certificate().pem(), identity, None).unwrap()
}

#[track_caller]
fn check(verifier: &NotationVerifier, claims: &NotationClaims<'_>, at_ms: u64, expected: &str) {
    for kind in ENVELOPES {
        let parsed = NotationSignature::parse(kind, &claims.envelope(kind), &image());
        let verdict = parsed.and_then(|signature| verifier.verify(&signature, at_ms));
        let text = verdict.map_or_else(|error| error.to_string(), |identity| format!("{VERIFIED}{identity}"));
        assert!(text.contains(expected), "{kind}: expected {expected:?} in {text}");
    }
}

#[test]
fn each_kind_of_key_signs_below_a_ca_and_by_itself() {
    let root = NotationKey::authority("root").self_signed();
    let issuer = NotationKey::authority("issuer").below(&root);
    for (algorithm, _) in ALGORITHMS {
        let key = NotationKey::new("release", algorithm).below(&issuer);
        check(&trusting(&root, SUBJECT), &key.claims(&image()), now_ms(), &format!("verified CN=release, {SUBJECT}"));
        let key = key.self_signed();
        check(&trusting(&key, ""), &key.claims(&image()), now_ms(), VERIFIED);
    }
}

#[test]
fn a_signature_needs_the_image_the_chain_the_usage_the_subject_and_known_headers() {
    let [root, other] = ["root"; 2].map(|name| NotationKey::authority(name).self_signed());
    let new = |name| NotationKey::new(name, "ES256");
    let (key, mut server) = (new("release").below(&root), new("release"));
    server.params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    let verifier = trusting(&root, "x509.subject: c=DE, S = Berlin, O = \"Example, Inc.\", CN=release");
    for (key, expected) in [
        (&key, VERIFIED),
        (&new("release").below(&other), "its CA is another one"),
        (&new("release").below(&new("intern").below(&root)), "a CA may not issue it"),
        (&new("intern").below(&root), "for the identity \"CN=intern"),
        (&server.below(&root), "codeSigning"),
        (&root, "must not be a CA"),
    ] {
        check(&verifier, &key.claims(&image()), now_ms(), expected);
    }
    check(&verifier, &key.claims(&Digest::sha256_of(b"other")), now_ms(), "does not name");
    for (name, value, expected) in [
        ("alg", "ES384", "needs the algorithm ES256"),
        ("cty", "text/plain", "content type"),
        ("io.cncf.notary.verificationPlugin", "other", "critical header"),
        (EXPIRY, "2020-01-01T00:00:00+08:00", "expired at 2019-12-31T16"),
        (EXPIRY, "never", "no valid header"),
        (EXPIRY, "2999-01-01T00:00:00Z", VERIFIED),
    ] {
        check(&verifier, &key.claims(&image()).with(name, value), now_ms(), expected);
    }
    check(
        &trusting(&root, r"CN=M\C3\BCller,O=Example\2C Inc.,ST=Berlin,C=DE"),
        &new("Müller").below(&root).claims(&image()),
        now_ms(),
        VERIFIED,
    );
    let alone = new("alone").self_signed();
    check(&trusting(&alone, ""), &new("release").below(&alone).claims(&image()), now_ms(), "no valid chain");
}

#[test]
fn a_chain_that_the_specification_forbids_is_refused_with_its_reason() {
    /// The position in the chain from the root, its defect, and a part of the error.
    type Case = (usize, fn(&mut CertificateParams), &'static str);
    fn uncritical_usage(own: &mut CertificateParams) {
        own.key_usages.clear();
        own.custom_extensions.push(CustomExtension::from_oid_content(&[2, 5, 29, 15], vec![3, 2, 7, 0x80]));
    }
    fn critical_policy(own: &mut CertificateParams) {
        let any_policy = vec![0x30, 8, 0x30, 6, 6, 4, 0x55, 0x1d, 0x20, 0];
        own.custom_extensions.push(CustomExtension::from_oid_content(&[2, 5, 29, 32], any_policy));
        own.custom_extensions[0].set_criticality(true);
    }

    let cases: [Case; 13] = [
        (2, |own| own.extended_key_usages.clear(), VERIFIED),
        (2, |own| own.key_usages.push(KeyUsagePurpose::KeyEncipherment), "keyEncipherment"),
        (2, |own| own.key_usages.push(KeyUsagePurpose::KeyAgreement), "keyAgreement"),
        (2, |own| own.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth), "serverAuth"),
        (2, |own| own.extended_key_usages.push(ExtendedKeyUsagePurpose::Any), "anyExtendedKeyUsage"),
        (2, |own| own.extended_key_usages.push(ExtendedKeyUsagePurpose::TimeStamping), "timeStamping"),
        (2, uncritical_usage, "critical extension keyUsage"),
        (2, |own| own.distinguished_name.push(DnType::CustomDnType(vec![2, 5, 4, 10]), "Other"), "more than one O"),
        (2, critical_policy, "certificatePolicies"),
        (1, |own| own.key_usages = vec![KeyUsagePurpose::CrlSign], "keyCertSign"),
        (1, |own| own.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth), "extendedKeyUsage of a CA"),
        (0, |own| own.key_usages.clear(), "keyCertSign"),
        (0, |own| own.is_ca = IsCa::Ca(BasicConstraints::Constrained(0)), "longer than a CA permits"),
    ];
    for (position, defect, expected) in cases {
        let mut chain =
            [NotationKey::authority("root"), NotationKey::authority("issuer"), NotationKey::new("wiki", "ES256")];
        defect(&mut chain[position].params);
        let [root, issuer, key] = chain;
        let root = root.self_signed();
        let key = key.below(&issuer.below(&root));
        check(&trusting(&root, SUBJECT), &key.claims(&image()), now_ms(), expected);
    }
}

#[test]
fn only_a_trusted_timestamp_outlives_any_certificate_of_the_chain() {
    let (end_ms, later_ms) = (now_ms() + DAY_MS, now_ms() + 2 * DAY_MS);
    let time_root = NotationKey::authority("time root").self_signed();
    let authorities = ["PS256", "ES384"].map(|kind| NotationKey::for_timestamps(kind).until(end_ms).below(&time_root));
    for ending in 0..3 {
        let end = |position: u8| if position == ending { end_ms } else { 2 * end_ms };
        let root = NotationKey::authority("root").until(end(0)).self_signed();
        let issuer = NotationKey::authority("issuer").until(end(1)).below(&root);
        let key = NotationKey::new("release", "ES256").until(end(2)).below(&issuer);
        let (verifier, claims) =
            (signer(&root.certificate().pem(), "*", Some(&time_root)).unwrap(), key.claims(&image()));
        check(&verifier, &claims, now_ms(), VERIFIED);
        check(&verifier, &claims, later_ms, "no timestamp; sign again, with --timestamp-url");
        let parsed = NotationSignature::parse(JWS, &claims.envelope(JWS), &image()).unwrap();
        assert_eq!(verifier.next_change_ms(&parsed, now_ms()), Some(end_ms / 1_000 * 1_000 + 1));
        let authority = &authorities[usize::from(ending % 2)];
        let stamped = claims.stamped_by(authority);
        check(&verifier, &stamped, later_ms, VERIFIED);
        check(&trusting(&root, "*"), &stamped, later_ms, "--timestamp-ca");
        check(&verifier, &stamped.with(EXPIRY, &rfc3339(end_ms)), later_ms, "expired");
        let ended = NotationKey::new("release", "ES256").until(now_ms() - DAY_MS).below(&issuer);
        check(&verifier, &ended.claims(&image()).stamped_by(authority), now_ms(), "its timestamp is from 2");
    }
}

#[test]
fn no_changed_byte_gives_a_token_another_time_or_an_envelope_another_image() {
    let root = NotationKey::authority("root").self_signed();
    let flipped = |bytes: &[u8], at: usize| [&bytes[..at], &[bytes[at] ^ 1], &bytes[at + 1..]].concat();
    let token = NotationKey::for_timestamps("PS256").below(&root).timestamp(b"signature");
    let at_ms = SignedTime::read(&token, b"signature").unwrap().at_ms;
    assert!(SignedTime::read(&token, b"other").is_none());
    assert!(SignedTime::read(&flipped(&token, token.len() - 1), b"signature").is_none());
    for at in 0..token.len() {
        assert!(SignedTime::read(&flipped(&token, at), b"signature").is_none_or(|time| time.at_ms == at_ms), "{at}");
    }
    let [signed, near] = ["0", "1"].map(|last| format!("sha256:{last:0>64}").parse::<Digest>().unwrap());
    let envelope = NotationKey::new("release", "ES256").below(&root).claims(&signed).envelope(COSE);
    assert!((0..envelope.len()).all(|at| NotationSignature::parse(COSE, &flipped(&envelope, at), &near).is_err()));
}

#[test]
fn aws_signer_states_the_time_and_counts_only_for_its_profile() {
    let root = NotationKey::authority("root").self_signed();
    let key = NotationKey::new("AWS Signer", "ES384").until(now_ms() - DAY_MS).below(&root);
    let signed_at = |at_ms| {
        key.claims(&image())
            .with("io.cncf.notary.signingScheme", "notary.x509.signingAuthority")
            .with("io.cncf.notary.authenticSigningTime", &rfc3339(at_ms))
            .with("io.cncf.notary.verificationPlugin", "com.amazonaws.signer.notation.plugin")
            .with("com.amazonaws.signer.signingProfileVersion", &format!("{PROFILE}/a1"))
    };
    for (identity, expected) in [
        (PROFILE.to_lowercase(), VERIFIED),
        (format!("{PROFILE}/a1"), VERIFIED),
        (format!("{PROFILE}/a2"), "for the identity"),
        (PROFILE.replace("Release", "Rel"), "for the identity"),
        ("*".to_owned(), "--aws-profile"),
    ] {
        check(&trusting(&root, &identity), &signed_at(now_ms() - 2 * DAY_MS), now_ms(), expected);
    }
    check(&trusting(&root, PROFILE), &signed_at(now_ms()), now_ms(), "the signature is from 2");
    check(&trusting(&root, PROFILE), &key.claims(&image()), now_ms(), "only signatures of AWS Signer");
}

#[test]
fn envelopes_beyond_a_limit_are_refused() {
    let long_chain = json!({"protected": "e30", "payload": "", "signature": "", "header": {"x5c": vec![""; 9]}});
    for (kind, bytes, expected) in [
        (JWS, vec![b' '; (256 << 10) + 1], "262144 bytes"),
        (JWS, vec![b'['; 200_000], "malformed"),
        (JWS, long_chain.to_string().into(), "8 certificates"),
        (COSE, vec![0x81; 200_000], "8 levels"),
        (COSE, vec![0xd2; 200_000], "8 levels"),
        (COSE, vec![0x9b, 0x7f, 0, 0, 0, 0, 0, 0, 0], "malformed"),
        (COSE, vec![0x5b, 0x7f, 0, 0, 0, 0, 0, 0, 0], "malformed"),
    ] {
        let error = NotationSignature::parse(kind, &bytes, &image()).err().unwrap().to_string();
        assert!(error.contains(expected), "{expected}: {error}");
    }
}

#[test]
fn a_signer_needs_roots_and_with_a_ca_an_identity() {
    let root = NotationKey::authority("root").self_signed();
    let (pem, issued) =
        (root.certificate().pem(), NotationKey::new("release", "ES256").below(&root).certificate().pem());
    assert_eq!(certificates_pem(root.certificate().der()), certificates_pem(pem.replace('\n', "\r\n").as_bytes()));
    for (file, identity, expected) in [
        (&pem, "", "give --subject"),
        (&pem, "C=DE, O=Example", "it lacks ST"),
        (&pem, "C=DE, ST=Berlin, O=Example, Inc.", "NAME=VALUE"),
        (&pem, "arn:aws:signer:eu-west-1:123456789012:/signing-profiles", "invalid AWS profile"),
        (&NotationKey::new("own", "ES256").self_signed().certificate().pem(), "C=US,ST=a,O=b", "omit --subject"),
        (&issued, "*", "give its root"),
        (&pem.repeat(17), "*", "the limit is 16"),
        (
            &format!("{pem}{}", rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_pem()),
            "*",
            "private key",
        ),
    ] {
        let error = signer(file, identity, None).err().unwrap().to_string();
        assert!(error.contains(expected), "{expected}: {error}");
    }
}
