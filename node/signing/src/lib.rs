//! Verifies the signatures of cosign and Notation: bytes, an image digest and a signer in, a verdict out.
//!
//! This crate does no IO, makes no network request and holds no secret.
//!
//! - `layers`: finds the signatures in a manifest.
//! - `signature`: reads the signed content of one, in any format; `legacy`: cosign's older format as a bundle.
//! - `notation`: its envelopes, certificates and timestamps.
//! - `signer`: checks the settings of a signer, and verifies signatures with them.
//! - `engine`: the cryptography below `sigstore-verify`. `json`: bounds the memory that it uses.

mod engine;
mod error;
mod json;
mod layers;
mod legacy;
mod notation;
mod signature;
mod signer;

pub use error::{SignatureError, SignerError};
pub use layers::{SignatureFormat, SignatureLayer, is_attachment, signature_layers};
pub use notation::{TrustedCertificates, certificates_pem};
pub use signature::{COSIGN_SIGNATURE, MAX_SIGNATURE_BYTES, Signature};
pub use signer::{SignerVerifier, key_fingerprint, key_trust, keyless_trust};

#[cfg(test)]
mod replay;
#[cfg(test)]
mod tests;
