//! Why a signature does not count, and why the settings of a signer are invalid.

use portolan_oci::Digest;
use std::fmt::Display;

/// Length to which texts from a signature are cut in an error.
const QUOTED_BYTES: usize = 300;

/// Cuts a text that the author of a signature controls, and replaces its control characters.
pub(crate) fn quoted(text: impl Display) -> String {
    let printable = |letter: char| if letter.is_control() { ' ' } else { letter };
    let text: String = text.to_string().chars().take(QUOTED_BYTES).map(printable).collect();
    let end = (0..=QUOTED_BYTES.min(text.len())).rfind(|end| text.is_char_boundary(*end)).unwrap_or(0);
    text[..end].to_owned()
}

/// Why a signature does not count for a signer, or for any.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SignatureError {
    #[error("the signature is malformed: {0}")]
    Malformed(String),
    #[error("the signature exceeds the limit of {limit} {what}")]
    TooLarge { what: &'static str, limit: usize },
    #[error("this signer accepts only signatures of {0}")]
    OtherTool(&'static str),
    #[error("the certificate of \"{subject}\" has no valid chain to those of this signer: {reason}")]
    Untrusted { subject: String, reason: &'static str },
    #[error("the signed content does not name {0}")]
    OtherImage(Digest),
    #[error("the signature was not made with this key")]
    OtherKey,
    #[error("the signature has no certificate")]
    NoCertificate,
    #[error("the certificate is for the identity \"{0}\"")]
    OtherIdentity(String),
    #[error("the certificate is from the issuer \"{0}\"")]
    OtherIssuer(String),
    #[error("{0}; if the trusted root is outdated, repeat `portolan signer set` with a newer one")]
    OutsideRoot(String),
    #[error("the log entry is from the future; check the clock of the node")]
    Early,
    #[error("{0}")]
    Invalid(String),
}

impl SignatureError {
    pub(crate) fn malformed(reason: impl Display) -> Self {
        Self::Malformed(quoted(reason))
    }

    pub(crate) fn invalid(reason: impl Display) -> Self {
        Self::Invalid(quoted(reason))
    }
}

pub(crate) fn check_size(size: usize, what: &'static str, limit: usize) -> Result<(), SignatureError> {
    if size > limit { Err(SignatureError::TooLarge { what, limit }) } else { Ok(()) }
}

/// Why the settings of a signer are invalid. No message has content of a key file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SignerError {
    #[error("invalid key: {0}")]
    Pem(#[from] portolan_pem::PemError),
    #[error("the file has a private key; give the public one, such as cosign.pub")]
    PrivateKey,
    #[error("the file must have exactly one PUBLIC KEY in PEM, such as cosign.pub; for Notation, use --certificates")]
    NoKey,
    #[error("unsupported key; use ECDSA P-256, ECDSA P-384, or RSA with 2048 to 8192 bits")]
    UnsupportedKey,
    #[error(
        "invalid issuer {0:?}; give the URL in the certificates, such as https://token.actions.githubusercontent.com"
    )]
    Issuer(String),
    #[error(
        "invalid identity {0:?}; give the name in the certificates, in which * stands for any text, but not * alone"
    )]
    Identity(String),
    #[error("invalid trusted root: {0}")]
    Root(String),
    #[error("invalid certificates: {0}")]
    Certificates(String),
    #[error("invalid subject \"{text}\": {reason}; give a name such as 'C=DE, ST=Berlin, O=Example'")]
    Subject { text: String, reason: String },
    #[error("invalid AWS profile \"{0}\"; give arn:aws:signer:REGION:ACCOUNT:/signing-profiles/NAME")]
    Profile(String),
    #[error("{0}")]
    Identities(&'static str),
}
