//! Renewal of the certificate for calls between nodes, without a restart. It works like that in `public_tls`, with the
//! CA certificates as a third file.

use crate::public_tls::{CertificateWatch, Fingerprint, ReloadAction, read_file};
use crate::recorder;
use crate::reload::ReloadRequests;
use crate::task_group::TaskGroup;
use portolan_config::config::NodeConfig;
use portolan_config::peer_files::{PeerCertificateFiles, PeerFileSelection};
use portolan_peer::tls::SERVER_NAME;
use portolan_peer::{PeerTlsAcceptor, PeerTlsConnector, PeerTrust, TlsMaterial};
use portolan_process::error::chain;
use portolan_tls::tls_provider;
use portolan_trust::{CertificateFacts, certified_keys};
use portolan_units::time;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::server::WebPkiClientVerifier;
use rustls::{CertificateError, RootCertStore};
use rustls_pki_types::{ServerName, UnixTime};
use sha2::{Digest, Sha256};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Name of this part of a node, for errors and logs.
const NAME: &str = "the renewal of the peer certificate";

fn read(files: &PeerCertificateFiles) -> Result<TlsMaterial, String> {
    Ok(TlsMaterial { ca: read_file(&files.ca)?, cert: read_file(&files.cert)?, key: read_file(&files.key)? })
}

/// The CAs of the certificates in use.
fn trust(material: &TlsMaterial) -> PeerTrust {
    let issuer = certified_keys(&material.cert).get(1).copied();
    PeerTrust { roots: certified_keys(&material.ca), issuer, signers: Vec::new() }
}

fn fingerprint(material: &TlsMaterial) -> Fingerprint {
    let mut hash = Sha256::new();
    for file in [&material.ca, &material.cert, &material.key] {
        hash.update((file.len() as u64).to_be_bytes());
        hash.update(file);
    }
    hash.finalize().into()
}

/// Watches the files, and applies changes to new connections.
pub(crate) struct PeerCertificateRenewal {
    files: PeerFileSelection,
    interval: Duration,
    watch: CertificateWatch,
    loaded: watch::Sender<PeerTrust>,
    connector: PeerTlsConnector,
    acceptor: PeerTlsAcceptor,
}

impl PeerCertificateRenewal {
    /// Starts with the material that the connector and the acceptor use.
    pub(crate) fn new(
        config: &NodeConfig,
        files: PeerFileSelection,
        material: &TlsMaterial,
        connector: PeerTlsConnector,
        acceptor: PeerTlsAcceptor,
    ) -> Self {
        Self {
            files,
            interval: config.public.tls_reload,
            watch: CertificateWatch::new(fingerprint(material)),
            loaded: watch::Sender::new(trust(material)),
            connector,
            acceptor,
        }
    }

    /// The CAs of the certificates in use, without the keys that this node has.
    pub(crate) fn loaded(&self) -> watch::Receiver<PeerTrust> {
        self.loaded.subscribe()
    }

    /// Runs as a task of `group`, until the group stops.
    pub(crate) fn start(mut self, group: &mut TaskGroup) {
        let stop = group.stop.clone();
        group.spawn(async move {
            let mut reloads = ReloadRequests::watch();
            // The files may have changed since they were loaded, and this task has missed earlier requests.
            let mut pause = Duration::ZERO;
            while reloads.next_check(pause, &stop).await {
                pause = self.check_files().await.pause(self.interval);
            }
            (NAME, Ok(()))
        });
    }

    async fn check_files(&mut self) -> ReloadAction {
        let files = self.files.clone();
        let read = tokio::task::spawn_blocking(move || read(&files.current())).await;
        let read = read.unwrap_or_else(|error| Err(error.to_string()));
        let action = self.watch.next_action(read.as_ref().map(fingerprint).map_err(Clone::clone));
        if action == ReloadAction::Reload {
            match read.and_then(|material| self.renew(&material).map(|()| material)) {
                Ok(material) => {
                    self.watch.mark_loaded(fingerprint(&material));
                    self.loaded.send_replace(trust(&material));
                    record_validity(&material);
                }
                Err(reason) => {
                    self.watch.mark_refused();
                    tracing::warn!(
                        reason,
                        "the changed peer certificate cannot be used; the node keeps the previous one"
                    );
                    recorder::record_refusal("peer", &reason);
                }
            }
        }

        if !self.watch.is_refusing() {
            recorder::forget_refusal("peer");
        }
        action
    }

    /// Renews both ends of the calls or neither: the check comes first.
    fn renew(&self, material: &TlsMaterial) -> Result<(), String> {
        let verified = match verify_as_peer(material, UnixTime::now()) {
            // The other nodes recognize its key, so a wrong clock of this machine does not matter.
            Err(rustls::Error::InvalidCertificate(
                CertificateError::ExpiredContext { not_after: nearest, .. }
                | CertificateError::NotValidYetContext { not_before: nearest, .. },
            )) if names_node(material) => verify_as_peer(material, nearest),
            verified => verified,
        };
        verified.map_err(|error| chain(&error))?;
        self.acceptor.renew(material).map_err(|error| chain(&error))?;
        self.connector.renew(material).map_err(|error| chain(&error))
    }
}

/// Records until when the renewed certificates are valid.
fn record_validity(material: &TlsMaterial) {
    let validity = |purpose, pem: &[u8]| {
        let chain = portolan_pem::certificates(pem).ok()?;
        recorder::validity_of(purpose, &chain)
    };
    recorder::record_validity("peer_ca", validity("peer_ca", &material.ca).as_ref());
    let own = validity("peer", &material.cert);
    recorder::record_validity("peer", own.as_ref());
    let valid_until = own.map_or_else(|| "unknown".to_owned(), |own| time::date(own.not_after.timestamp()));
    tracing::info!(valid_until, "new connections between nodes use a renewed certificate");
}

/// Whether the CA of the cluster has issued the certificate. Those that were made by hand name no node.
fn names_node(material: &TlsMaterial) -> bool {
    let facts = std::str::from_utf8(&material.cert).ok().and_then(|pem| CertificateFacts::from_pem(pem).ok());
    facts.is_some_and(|facts| facts.node.is_some())
}

/// Verifies a certificate at a time as the other nodes do: as that of a server, and as that of a client.
///
/// # Errors
/// The reason why the other nodes would refuse the certificate.
pub(crate) fn verify_as_peer(material: &TlsMaterial, at: UnixTime) -> Result<(), rustls::Error> {
    let general_error = |error: &dyn std::error::Error| rustls::Error::General(chain(error));
    let read = portolan_pem::certificates;
    let mut roots = RootCertStore::empty();
    for authority in read(&material.ca).map_err(|error| general_error(&error))? {
        roots.add(authority)?;
    }
    let roots = Arc::new(roots);
    let chain = read(&material.cert).map_err(|error| general_error(&error))?;
    let Some((own_certificate, intermediates)) = chain.split_first() else {
        return Err(rustls::Error::NoCertificatesPresented);
    };
    let provider = Arc::new(tls_provider());
    let name = ServerName::try_from(SERVER_NAME).map_err(|error| general_error(&error))?;
    WebPkiServerVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider))
        .build()
        .map_err(|error| general_error(&error))?
        .verify_server_cert(own_certificate, intermediates, &name, &[], at)?;
    WebPkiClientVerifier::builder_with_provider(roots, provider)
        .build()
        .map_err(|error| general_error(&error))?
        .verify_client_cert(own_certificate, intermediates, at)?;
    Ok(())
}
