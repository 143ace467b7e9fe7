//! A certificate for the servers on the loopback interface, and clients that trust it.

use portolan_test_kit::Result;
use portolan_test_kit::cluster::Cluster;
use portolan_tls::tls_provider;
use serde_json::json;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use tempfile::TempDir;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::version::TLS13;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

/// The name in the certificate.
pub const HOST: &str = "127.0.0.1";

/// A self-signed certificate. Dropping it removes its files.
pub struct Certificate {
    /// The certificate, as PEM.
    pub file: PathBuf,
    /// The private key, as PEM.
    pub key_file: PathBuf,
    /// Settings of a client. It offers only TLS 1.3 with AES-128-GCM, so that all servers use the same cipher.
    pub client: Arc<ClientConfig>,
    _folder: TempDir,
}

impl Certificate {
    /// Creates a certificate for [`HOST`] in a temporary folder.
    ///
    /// # Errors
    /// The files cannot be written.
    pub fn create() -> Result<Self> {
        let (own, folder) = (rcgen::generate_simple_self_signed([HOST.to_owned()])?, TempDir::new()?);
        let (file, key_file) = (folder.path().join("cert.pem"), folder.path().join("key.pem"));
        fs::write(&file, own.cert.pem())?;
        fs::write(&key_file, own.signing_key.serialize_pem())?;
        let mut roots = RootCertStore::empty();
        roots.add(own.cert.der().clone())?;
        let mut provider = tls_provider();
        provider.cipher_suites = vec![ring::cipher_suite::TLS13_AES_128_GCM_SHA256];
        let builder = ClientConfig::builder_with_provider(Arc::new(provider)).with_protocol_versions(&[&TLS13])?;
        let client = Arc::new(builder.with_root_certificates(roots).with_no_client_auth());
        Ok(Self { file, key_file, client, _folder: folder })
    }

    /// Restarts a single node, which serves plain HTTP so far, with this certificate.
    ///
    /// # Errors
    /// The node does not stop or start.
    pub async fn install_at(&self, cluster: &mut Cluster) -> Result<()> {
        cluster.terminate(0).await?;
        let config = cluster.nodes()[0].data.join("portolan.toml");
        let keys = format!("tls_cert = {}\ntls_key = {}", json!(self.file), json!(self.key_file));
        fs::write(&config, fs::read_to_string(&config)?.replace("plain_http = true", &keys))?;
        cluster.restart(0)?;
        cluster.wait_writable(0).await
    }
}
