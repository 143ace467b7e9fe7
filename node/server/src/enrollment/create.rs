//! The keys and certificates of a new cluster, for its first node.

use portolan_meta::id::NodeId;
use portolan_trust::{Authority, CertifiedNode, NodeKey, TrustError, TrustFolder};
use std::time::SystemTime;

/// Id of the first node of a cluster.
pub const FIRST: NodeId = NodeId(1);

/// Saves the CA of the cluster, and the certificate of its first node.
///
/// # Errors
/// Fails if the certificate cannot be created, or a file cannot be written.
pub fn save_certificates(
    trust: &TrustFolder,
    authority: &Authority,
    key: &NodeKey,
    cluster_id: &str,
) -> Result<(), TrustError> {
    let node = CertifiedNode { cluster_id: cluster_id.to_owned(), node: FIRST.0 };
    let certificate = authority.certify(&key.public_key(), &node, SystemTime::now())?;
    // An earlier attempt may have left another authority.
    trust.save_authority(authority)?;
    trust.save_node(&certificate, key)
}

/// Creates the certificate for clients, if there are names for it.
///
/// # Errors
/// Fails if the certificate cannot be created, or a file cannot be written.
pub fn save_server_certificate(trust: &TrustFolder, authority: &Authority, names: &[String]) -> Result<(), TrustError> {
    if names.is_empty() {
        return Ok(());
    }
    let key = NodeKey::generate()?;
    let certificate = authority.certify_server(&key.public_key(), names, SystemTime::now())?;
    trust.save_server_names(names)?;
    trust.save_server(&certificate, &key)
}
