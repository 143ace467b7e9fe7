//! Properties of signatures, of the manifests that list them, and of the settings of signers.

use super::refusal::check_message;
use super::signing::{Signature, SignatureFormat, SignerVerifier, key_trust, keyless_trust, signature_layers};
use data_encoding::BASE64;
use portolan_oci::Digest;
use serde_json::json;
use std::sync::LazyLock;

/// Nobody has the private half of this key.
const KEY: &str = "-----BEGIN PUBLIC KEY-----
MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEZQcKRvllhUSTWHOVxN4Dq34RLPMF
0U4IQczwhj3d7NbBObajYUPj3ScqKLB6BG3cSJ3rV/AOhhG6GYyMzBt7oQ==
-----END PUBLIC KEY-----";
const ISSUER: &str = "https://issuer.example.org";

/// The second one has the root of the signatures in the corpus, and an identity that none of them has.
static SIGNERS: LazyLock<[SignerVerifier; 2]> = LazyLock::new(|| {
    let (keyless, root) =
        keyless_trust(ISSUER, "nobody", Some(include_str!("../corpus/signature/root"))).expect("a root");
    [(key_trust(KEY.as_bytes()).expect("a key"), None), (keyless, Some(root))]
        .map(|(trust, root)| SignerVerifier::new(&trust, root.as_deref()).expect("a signer"))
});

/// Uses the input as each kind of document, also as a statement, whose base64 no fuzzer guesses.
pub(crate) fn check(input: &[u8]) {
    let image = Digest::sha256_of(b"image");
    let payload = json!({"critical": {"identity": {"docker-reference": "registry.example.org/elsewhere"},
        "image": {"docker-manifest-digest": image}, "type": "cosign container image signature"}, "optional": null});
    let envelope = json!({"payload": BASE64.encode(input), "payloadType": "application/vnd.in-toto+json", "signatures": [{"sig": "AAAA"}]});
    let kind = "application/vnd.dev.sigstore.bundle.v0.3+json";
    let wrapped = json!({"mediaType": kind, "verificationMaterial": {"publicKey": {}}, "dsseEnvelope": envelope});
    let layers = [kind, "application/vnd.dev.cosign.simplesigning.v1+json", "application/vnd.dsse.envelope.v1+json"]
        .map(|kind| json!({"mediaType": kind, "digest": image, "annotations": {"dev.cosignproject.cosign/signature": "AAAA"}}));
    let [payload, wrapped, listing] =
        [payload, wrapped, json!({"layers": layers})].map(|value| value.to_string().into_bytes());
    for (format, manifest, blob) in [
        (SignatureFormat::Bundle, &listing[..], input),
        (SignatureFormat::Bundle, &listing, &wrapped),
        (SignatureFormat::Legacy, &listing, input),
        (SignatureFormat::Legacy, input, &payload),
        (SignatureFormat::LegacyAttestation, &listing, input),
    ] {
        match signature_layers(format, manifest).and_then(|layers| Signature::parse(&layers[0], blob, &image)) {
            Ok(signature) => SIGNERS
                .iter()
                .for_each(|signer| check_message(&signer.verify(&signature, 0).expect_err("a forgery").to_string())),
            Err(error) => check_message(&error.to_string()),
        }
    }
    let root = keyless_trust(ISSUER, "nobody", Some(&String::from_utf8_lossy(input)));
    for error in [key_trust(input).err(), root.err()].into_iter().flatten() {
        check_message(&error.to_string());
    }
}
