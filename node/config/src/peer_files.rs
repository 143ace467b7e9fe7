//! Selects the files with the certificates for calls between nodes: those that the configuration names, or those in the
//! data folder.
//!
//! A cluster with certificates that an operator made may get its own CA later. Its nodes then save new certificates in
//! their data folders, and use them from that moment on, although the configuration still names the previous files.

use crate::config::NodeConfig;
use portolan_trust::{CertificateFacts, TrustFolder};
use std::path::{Path, PathBuf};

/// The files for calls between nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerCertificateFiles {
    /// Certificates of the accepted CAs.
    pub ca: PathBuf,
    /// Certificate chain of this node.
    pub cert: PathBuf,
    /// Its private key.
    pub key: PathBuf,
}

impl PeerCertificateFiles {
    fn paths(&self) -> [&Path; 3] {
        [&self.ca, &self.cert, &self.key]
    }
}

/// The configured files, and those in the data folder.
#[derive(Clone, Debug)]
pub struct PeerFileSelection {
    configured: PeerCertificateFiles,
    own: PeerCertificateFiles,
}

impl PeerFileSelection {
    /// Selects between the files of a configuration and those in its data folder.
    pub fn new(config: &NodeConfig) -> Self {
        let (peer, folder) = (&config.peer, TrustFolder::new(&config.node.data_dir));
        let own = folder.paths();
        Self {
            configured: PeerCertificateFiles { ca: peer.ca.clone(), cert: peer.cert.clone(), key: peer.key.clone() },
            own: PeerCertificateFiles { ca: own.roots.clone(), cert: own.certificate.clone(), key: own.key.clone() },
        }
    }

    /// The files to use now. Reads the certificate in the data folder.
    pub fn current(&self) -> PeerCertificateFiles {
        let ca = if self.own.ca.exists() { &self.own.ca } else { &self.configured.ca };
        let pair = if self.has_own_certificate() { &self.own } else { &self.configured };
        PeerCertificateFiles { ca: ca.clone(), cert: pair.cert.clone(), key: pair.key.clone() }
    }

    /// Whether the data folder has a certificate that the CA of the cluster has issued for this node.
    pub fn has_own_certificate(&self) -> bool {
        let chain = std::fs::read_to_string(&self.own.cert);
        chain.is_ok_and(|chain| CertificateFacts::from_pem(&chain).is_ok_and(|facts| facts.node.is_some()))
    }

    /// Whether the configuration names a file of the data folder, as that of `portolan cluster init` and `join` does.
    pub fn is_own_configured(&self) -> bool {
        let is_same = |path: &Path, other: &Path| match (std::fs::canonicalize(path), std::fs::canonicalize(other)) {
            (Ok(path), Ok(other)) => path == other,
            _ => false,
        };
        self.configured.paths().into_iter().zip(self.own.paths()).any(|(path, other)| is_same(path, other))
    }

    /// The file with the CA certificates that the configuration names.
    pub fn configured_ca(&self) -> &Path {
        &self.configured.ca
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::{PeerCertificateFiles, PeerFileSelection, TrustFolder};
    use portolan_trust::{Authority, CertifiedNode, NodeKey};
    use std::path::Path;
    use std::time::SystemTime;

    fn files(folder: &Path, names: [&str; 3]) -> PeerCertificateFiles {
        let [ca, cert, key] = names.map(|name| folder.join(name));
        PeerCertificateFiles { ca, cert, key }
    }

    #[test]
    fn a_node_uses_its_own_files_from_the_moment_the_ca_has_issued_its_certificate() {
        let folder = tempfile::tempdir().unwrap();
        let trust = TrustFolder::new(folder.path());
        let configured = files(folder.path(), ["made/ca.pem", "made/node.pem", "made/node.key"]);
        let own = files(&folder.path().join("trust"), ["ca.pem", "node.pem", "node.key"]);
        let selection = PeerFileSelection { configured: configured.clone(), own: own.clone() };
        assert_eq!((selection.current(), selection.is_own_configured()), (configured.clone(), false));

        let (authority, key) = (Authority::create("c", SystemTime::now()).unwrap(), NodeKey::generate().unwrap());
        trust.save_node(&key.self_signed(), &key).unwrap();
        assert_eq!(selection.current(), configured, "no CA has signed the certificate yet");
        trust.save_roots(authority.certificate()).unwrap();
        assert_eq!(selection.current(), PeerCertificateFiles { ca: own.ca.clone(), ..configured.clone() });
        let node = CertifiedNode { cluster_id: "c".to_owned(), node: 7 };
        let chain = authority.certify(&key.public_key(), &node, SystemTime::now()).unwrap();
        trust.save_certificate(&chain).unwrap();
        assert_eq!(selection.current(), own);
        assert!(PeerFileSelection { configured: own.clone(), own }.is_own_configured());

        // After a cancellation.
        trust.remove_certificate().unwrap();
        trust.remove_roots().unwrap();
        assert_eq!(selection.current(), configured);
    }
}
