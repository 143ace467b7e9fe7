//! The files with the keys and certificates of a node.

use crate::authority::Authority;
use crate::authority_key::AuthorityKey;
use crate::certificate::CertificateFacts;
use crate::error::TrustError;
use crate::key::NodeKey;
use crate::paths::{FOLDER, TrustPaths};
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

#[cfg(test)]
mod tests;

/// Mode of a file with a private key: only its owner can read it.
const SECRET: u32 = 0o600;
/// Mode of a file with certificates.
const PUBLIC: u32 = 0o644;
/// Last line of a private key in PEM format.
const KEY_END: &str = "-----END PRIVATE KEY-----\n";
/// File with the key of an operator's CA, from its arrival until the state of the cluster names that CA.
const OFFERED_KEY: &str = "offered-ca.key";

/// The folder `trust` in the data folder. Each file is replaced atomically, and is durable when the call returns.
#[derive(Clone, Debug)]
pub struct TrustFolder {
    folder: PathBuf,
    paths: TrustPaths,
}

/// A certificate and its key pair.
#[derive(Clone, Debug)]
pub struct NodeCredentials {
    /// The certificate chain in PEM format. Self-signed, and without the name of a node, until an authority certifies
    /// the key.
    pub certificate: String,
    /// The key pair.
    pub key: NodeKey,
}

impl TrustFolder {
    /// The folder `trust` in a data folder. Creates nothing: the first saved file does.
    #[must_use]
    pub fn new(data_dir: &Path) -> Self {
        Self { folder: data_dir.join(FOLDER), paths: TrustPaths::new(data_dir) }
    }

    /// Paths of the files, for the configuration.
    #[must_use]
    pub fn paths(&self) -> &TrustPaths {
        &self.paths
    }

    /// Saves the certificate and the key of the authority of a new cluster, instead of those of an earlier attempt.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn save_authority(&self, authority: &Authority) -> Result<(), TrustError> {
        self.save_roots(authority.certificate())?;
        self.write(&self.paths.authority_keys, authority.key(), SECRET)
    }

    /// Replaces the keys of the authorities. Without keys, this node cannot certify others.
    ///
    /// # Errors
    /// The file cannot be written or removed.
    pub fn save_authority_keys(&self, keys: &[AuthorityKey]) -> Result<(), TrustError> {
        if keys.is_empty() {
            return self.remove(&self.paths.authority_keys);
        }
        let text: String = keys.iter().map(AuthorityKey::to_pem).collect();
        self.write(&self.paths.authority_keys, &text, SECRET)
    }

    /// Loads the keys of the authorities; empty if this node cannot certify others.
    ///
    /// # Errors
    /// The file cannot be read, or a key is damaged.
    pub fn load_authority_keys(&self) -> Result<Vec<AuthorityKey>, TrustError> {
        let path = &self.paths.authority_keys;
        let text = read(path)?.unwrap_or_default();
        text.split_inclusive(KEY_END).map(AuthorityKey::from_pem).collect::<Result<_, _>>().map_err(unusable(path))
    }

    /// Saves the key of an authority that the state does not have yet.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn save_offered_key(&self, key: &AuthorityKey) -> Result<(), TrustError> {
        self.write(&self.folder.join(OFFERED_KEY), key.to_pem(), SECRET)
    }

    /// Loads that key, with the time at which it was saved.
    ///
    /// # Errors
    /// The file cannot be read, or is damaged.
    pub fn load_offered_key(&self) -> Result<Option<(AuthorityKey, SystemTime)>, TrustError> {
        let path = self.folder.join(OFFERED_KEY);
        let Some(pem) = read(&path)? else { return Ok(None) };
        let key = AuthorityKey::from_pem(&pem).map_err(unusable(&path))?;
        let saved = fs::metadata(&path).and_then(|file| file.modified());
        Ok(Some((key, saved.map_err(|source| TrustError::File { action: "read", path, source })?)))
    }

    /// Removes that key.
    ///
    /// # Errors
    /// The file cannot be removed.
    pub fn remove_offered_key(&self) -> Result<(), TrustError> {
        self.remove(&self.folder.join(OFFERED_KEY))
    }

    /// Saves the key pair and the certificate of a new node. A node that no authority has certified yet saves
    /// [`NodeKey::self_signed`].
    ///
    /// # Errors
    /// The certificate belongs to another key, or a file cannot be written.
    pub fn save_node(&self, certificate: &str, key: &NodeKey) -> Result<(), TrustError> {
        self.save_pair(&self.paths.certificate, &self.paths.key, certificate, key)
    }

    /// Loads the key pair and the certificate; `None` if the node has no key. If only the certificate is missing, the
    /// node gets a self-signed one, so that it can request another.
    ///
    /// # Errors
    /// A file cannot be read or is damaged, or the certificate belongs to another key.
    pub fn load_node(&self) -> Result<Option<NodeCredentials>, TrustError> {
        load_pair(&self.paths.certificate, &self.paths.key)
    }

    /// Replaces the certificate of the node, for the same key.
    ///
    /// # Errors
    /// The node has no key, the certificate belongs to another one, or the file cannot be written.
    pub fn save_certificate(&self, chain: &str) -> Result<(), TrustError> {
        self.renew_pair(&self.paths.certificate, &self.paths.key, chain)
    }

    /// Removes the certificate of the node, if there is one. Its key stays.
    ///
    /// # Errors
    /// The file cannot be removed.
    pub fn remove_certificate(&self) -> Result<(), TrustError> {
        self.remove(&self.paths.certificate)
    }

    /// Saves the key pair and the certificate with which the node serves clients.
    ///
    /// # Errors
    /// The certificate belongs to another key, or a file cannot be written.
    pub fn save_server(&self, certificate: &str, key: &NodeKey) -> Result<(), TrustError> {
        self.save_pair(&self.paths.server_certificate, &self.paths.server_key, certificate, key)
    }

    /// Loads the key pair and the certificate with which the node serves clients; `None` if there is no key.
    ///
    /// # Errors
    /// A file cannot be read or is damaged, or the certificate belongs to another key.
    pub fn load_server(&self) -> Result<Option<NodeCredentials>, TrustError> {
        load_pair(&self.paths.server_certificate, &self.paths.server_key)
    }

    /// Replaces the certificate with which the node serves clients, for the same key.
    ///
    /// # Errors
    /// There is no key, the certificate belongs to another one, or the file cannot be written.
    pub fn save_server_certificate(&self, chain: &str) -> Result<(), TrustError> {
        self.renew_pair(&self.paths.server_certificate, &self.paths.server_key, chain)
    }

    /// Saves the host names and IP addresses at which the node serves clients.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn save_server_names(&self, names: &[String]) -> Result<(), TrustError> {
        let text: String = names.iter().map(|name| format!("{name}\n")).collect();
        self.write(&self.paths.server_names, &text, PUBLIC)
    }

    /// Loads the host names and IP addresses at which the node serves clients. Empty if no certificate is wanted for
    /// them.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn load_server_names(&self) -> Result<Vec<String>, TrustError> {
        let text = read(&self.paths.server_names)?.unwrap_or_default();
        Ok(text.lines().map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned).collect())
    }

    /// Replaces the certificates of the trusted authorities.
    ///
    /// # Errors
    /// The text has no valid certificate, or the file cannot be written.
    pub fn save_roots(&self, pem: &str) -> Result<(), TrustError> {
        CertificateFacts::from_pem(pem)?;
        self.write(&self.paths.roots, pem, PUBLIC)
    }

    /// Loads the certificates of the trusted authorities, in PEM format; `None` if none were saved.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn load_roots(&self) -> Result<Option<String>, TrustError> {
        read(&self.paths.roots)
    }

    /// Removes the certificates of the trusted authorities, if there are any.
    ///
    /// # Errors
    /// The file cannot be removed.
    pub fn remove_roots(&self) -> Result<(), TrustError> {
        self.remove(&self.paths.roots)
    }

    fn save_pair(
        &self,
        certificate_path: &Path,
        key_path: &Path,
        certificate: &str,
        key: &NodeKey,
    ) -> Result<(), TrustError> {
        check_key(certificate, key)?;
        // At no moment is there a certificate of another key: a crash may come between any two steps.
        self.remove(certificate_path)?;
        self.write(key_path, key.to_pem(), SECRET)?;
        self.write(certificate_path, certificate, PUBLIC)
    }

    fn renew_pair(&self, certificate_path: &Path, key_path: &Path, chain: &str) -> Result<(), TrustError> {
        let key = load_key(key_path)?.ok_or_else(|| TrustError::NoKey { path: key_path.to_owned() })?;
        check_key(chain, &key)?;
        self.write(certificate_path, chain, PUBLIC)
    }

    fn write(&self, path: &Path, text: &str, mode: u32) -> Result<(), TrustError> {
        let written = fs::create_dir_all(&self.folder)
            .and_then(|()| portolan_durable::replace_through(".tmp", path, text.as_bytes(), mode))
            // The folder itself may be new too.
            .and_then(|()| portolan_durable::sync_folder(&self.folder));
        written.map_err(|source| TrustError::File { action: "write", path: path.to_owned(), source })
    }

    fn remove(&self, path: &Path) -> Result<(), TrustError> {
        portolan_durable::remove(path).map_err(|source| TrustError::File {
            action: "remove",
            path: path.to_owned(),
            source,
        })
    }
}

fn load_key(path: &Path) -> Result<Option<NodeKey>, TrustError> {
    read(path)?.map(|pem| NodeKey::from_pem(&pem)).transpose().map_err(unusable(path))
}

fn load_pair(certificate_path: &Path, key_path: &Path) -> Result<Option<NodeCredentials>, TrustError> {
    let Some(key) = load_key(key_path)? else { return Ok(None) };
    let certificate = read(certificate_path)?.unwrap_or_else(|| key.self_signed());
    check_key(&certificate, &key).map_err(unusable(certificate_path))?;
    Ok(Some(NodeCredentials { certificate, key }))
}

fn check_key(certificate: &str, key: &NodeKey) -> Result<(), TrustError> {
    let key = key.fingerprint();
    if CertificateFacts::from_pem(certificate)?.key == key { Ok(()) } else { Err(TrustError::KeyMismatch { key }) }
}

fn unusable(path: &Path) -> impl FnOnce(TrustError) -> TrustError {
    move |source| TrustError::Content { path: path.to_owned(), source: Box::new(source) }
}

/// Reads a file; `None` if it does not exist.
fn read(path: &Path) -> Result<Option<String>, TrustError> {
    match fs::read_to_string(path) {
        Ok(text) => Ok(Some(text)),
        Err(source) if source.kind() == ErrorKind::NotFound => Ok(None),
        Err(source) => Err(TrustError::File { action: "read", path: path.to_owned(), source }),
    }
}
