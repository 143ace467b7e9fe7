//! The signatures of Notation, as `specs/signature-*.md` of notaryproject/specifications defines them.
//!
//! - `envelope`: both formats as one structure. `signature`: what holds for any signer.
//! - `certificate`: the fields that count, and chains. `subject`: trusted identities. `timestamp`: RFC 3161.
//! - `trust`: the settings of a signer. `verifier`: its verdicts.

mod certificate;
mod envelope;
mod requirements;
mod signature;
mod subject;
mod timestamp;
mod trust;
mod verifier;

pub(crate) use certificate::SigningCertificate;
pub(crate) use envelope::{COSE, JWS};
pub(crate) use signature::NotationSignature;
pub use trust::{TrustedCertificates, certificates_pem};
pub(crate) use verifier::NotationVerifier;

#[cfg(test)]
mod tests;
