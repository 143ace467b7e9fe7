//! Keys, certificates and join tokens of nodes.
//!
//! A node has one key pair for life, and is known by the fingerprint of its public key. The cluster's CA certifies that
//! key again and again; each certificate names the cluster and the node. Nodes without such a name in their certificate
//! have certificates that an operator made, and this crate does not restrict them.
//!
//! This crate has no network, no tasks and no clock: callers pass the time. Only [`TrustFolder`] accesses files, and it
//! blocks. Nothing here logs, and `Debug` shows no secret.
//!
//! How the parts work together:
//! - The founder of a cluster creates an [`Authority`], and saves it in its [`TrustFolder`].
//! - A [`JoinToken`] has the fingerprint of the authority. Therefore [`Authority::certify`] returns a chain that ends
//!   with the certificate of the authority: a new node finds it in the handshake, before it sends the secret of the
//!   token.
//! - A new node generates a [`NodeKey`] and saves it with [`NodeKey::self_signed`] as its certificate. With that it
//!   connects, and proves that it has the key. Then it saves the chain from the authority with
//!   [`TrustFolder::save_certificate`], and so does each renewal.
//!
//! In reading order:
//! - [`KeyFingerprint`]: names a key;
//! - [`CertifiedNode`]: the cluster and the node that a certificate names;
//! - [`CertificateFacts`], [`certified_keys`], [`renewal_time`]: read certificates;
//! - [`NodeKey`]: the key pair of a node;
//! - [`Authority`], [`AuthorityKey`]: the CA of a cluster;
//! - [`TrustLoss`]: the clients that its replacement would cut off;
//! - [`JoinToken`], [`TokenId`], [`TokenSecret`]: invite a machine;
//! - [`JoinSecret`]: invites all nodes of a cluster that does not exist yet;
//! - [`TrustFolder`], [`TrustPaths`]: the files of a node;
//! - [`TrustError`].

mod authority;
mod authority_key;
mod certificate;
mod certified_node;
mod error;
mod fingerprint;
mod folder;
mod host;
mod join_secret;
mod key;
mod paths;
mod random;
#[cfg(test)]
mod replay;
mod succession;
mod token;

pub use authority::Authority;
pub use authority_key::AuthorityKey;
pub use certificate::{CertificateFacts, NODE_CERTIFICATE_DAYS, certified_keys, is_uncertified, renewal_time};
pub use certified_node::{CertifiedNode, InvalidNodeUri};
pub use error::TrustError;
pub use fingerprint::{InvalidFingerprint, KeyFingerprint};
pub use folder::{NodeCredentials, TrustFolder};
pub use host::{PEER_NAME, is_host};
pub use join_secret::JoinSecret;
pub use key::NodeKey;
pub use paths::TrustPaths;
pub use succession::{TrustLoss, has_root, is_generated, loss_by_import, loss_by_successor};
pub use token::{JoinToken, TokenError, TokenId, TokenSecret};
