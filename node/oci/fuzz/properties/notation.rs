//! Properties of the envelopes, timestamps, certificates and subjects of Notation.

use super::refusal::check_message;
use super::signing::{
    Signature, SignatureFormat, SignerVerifier, TrustedCertificates, certificates_pem, signature_layers,
};
use data_encoding::BASE64;
use portolan_oci::Digest;
use serde_json::{Value, json};
use std::sync::LazyLock;

const ROOT: &str = include_str!("../corpus/notation/root");
const SIGNED: &str = include_str!("../corpus/notation/jws");
/// After the end of the certificates in the corpus, whose timestamps the signer does not trust.
const LATER_MS: u64 = 1 << 43;

static TRUSTED: LazyLock<TrustedCertificates> = LazyLock::new(|| TrustedCertificates::new(ROOT, None).expect("a root"));
static SIGNER: LazyLock<SignerVerifier> = LazyLock::new(|| {
    let (trust, row) = TRUSTED.trust(&["*".to_owned()], &[]).expect("a signer");
    SignerVerifier::new(&trust, Some(&row)).expect("a signer")
});

/// Uses the input as each envelope, and as the unsigned parts of a valid one.
pub(crate) fn check(input: &[u8]) {
    let image = Digest::sha256_of(b"image");
    let within = |pointer: &str| {
        let mut envelope: Value = serde_json::from_str(SIGNED).expect("an envelope");
        *envelope.pointer_mut(pointer).expect("a field") = json!(BASE64.encode(input));
        envelope.to_string().into_bytes()
    };
    for (kind, blob) in [
        ("cose", input),
        ("jose+json", input),
        ("jose+json", &within("/header/io.cncf.notary.timestampSignature")),
        ("jose+json", &within("/header/x5c/0")),
    ] {
        let manifest = json!({"layers": [{"mediaType": format!("application/{kind}"), "digest": image}]}).to_string();
        let layers = signature_layers(SignatureFormat::Notation, manifest.as_bytes()).expect("a layer");
        let verdict =
            Signature::parse(&layers[0], blob, &image).and_then(|signature| SIGNER.verify(&signature, LATER_MS));
        check_message(&verdict.expect_err("an ended chain").to_string());
    }
    let text = [String::from_utf8_lossy(input).into_owned()];
    for error in [certificates_pem(input).err(), TRUSTED.trust(&text, &[]).err(), TRUSTED.trust(&[], &text).err()]
        .into_iter()
        .flatten()
    {
        check_message(&error.to_string());
    }
}
