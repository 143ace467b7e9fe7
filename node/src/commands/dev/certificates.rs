//! The temporary CA of `portolan dev` and the certificates of its nodes. They are in the data folder, so that a restart
//! uses them again.

use crate::commands::local_cluster::NodePlan;
use portolan_process::error::CommandError;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
};
use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// The name in every node's certificate, independent of its address.
const PEER_NAME: &str = "portolan-peer";

/// Path of the CA certificate.
pub(crate) fn authority_path(data: &Path) -> PathBuf {
    data.join("ca.pem")
}

/// Paths of a node's certificate and key.
pub(crate) fn node_paths(node: &NodePlan) -> (PathBuf, PathBuf) {
    (node.folder.join("peer.pem"), node.folder.join("peer.key"))
}

/// Creates the CA and a certificate for each node, unless they exist.
///
/// # Errors
/// Fails if a file cannot be read or written, or a stored key is damaged.
pub(crate) fn ensure(data: &Path, nodes: &[NodePlan]) -> Result<(), CommandError> {
    let key_path = data.join("ca.key");
    let ca_exists = key_path.exists() && authority_path(data).exists();
    let key = if ca_exists {
        KeyPair::from_pem(&std::fs::read_to_string(&key_path).map_err(CommandError::file(&key_path))?)?
    } else {
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?
    };
    let params = authority_params()?;
    if !ca_exists {
        write_private(&key_path, &key.serialize_pem())?;
        let path = authority_path(data);
        std::fs::write(&path, params.self_signed(&key)?.pem()).map_err(CommandError::file(&path))?;
    }
    let issuer = Issuer::from_params(&params, &key);
    for node in nodes {
        let (cert_path, node_key_path) = node_paths(node);
        if ca_exists && cert_path.exists() && node_key_path.exists() {
            continue;
        }
        let mut params = CertificateParams::new(vec![PEER_NAME.to_owned()])?;
        params.distinguished_name.push(DnType::CommonName, node.name.as_str());
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        let node_key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let certificate = params.signed_by(&node_key, &issuer)?;
        write_private(&node_key_path, &node_key.serialize_pem())?;
        std::fs::write(&cert_path, certificate.pem()).map_err(CommandError::file(&cert_path))?;
    }
    Ok(())
}

/// Parameters of the CA. They never change, so the stored key is enough to sign more certificates.
fn authority_params() -> Result<CertificateParams, rcgen::Error> {
    let mut params = CertificateParams::new(Vec::new())?;
    params.distinguished_name.push(DnType::CommonName, "portolan dev");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params)
}

fn write_private(path: &Path, text: &str) -> Result<(), CommandError> {
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(0o600);
    let mut file = options.open(path).map_err(CommandError::file(path))?;
    file.write_all(text.as_bytes()).map_err(CommandError::file(path))
}
