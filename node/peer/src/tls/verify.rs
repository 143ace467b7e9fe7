//! Verification of the certificates of both ends. It extends that of rustls by two cases: nodes whose key is committed,
//! although their certificate is not valid now or is from an unknown CA, and nodes that join.

use super::material::TlsError;
use super::signatures::verify_signatures;
use crate::certificate::{CommittedKeys, ConnectedPeer, Newcomer};
use crate::rejection_log::Throttle;
use portolan_meta::id::NodeId;
use portolan_tls::tls_provider;
use portolan_trust::{CertificateFacts, CertifiedNode, KeyFingerprint, TrustError, is_uncertified};
use portolan_units::time;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, DistinguishedName, Error, RootCertStore};
use rustls_pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use std::io;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// Interval at which the log repeats that a certificate was accepted only because of its key.
const KEY_LOG_INTERVAL: Duration = Duration::from_secs(3_600);
/// The refusal of the certificate with which a new node answers while it joins.
pub(super) const STILL_JOINING: CertificateError = CertificateError::ApplicationVerificationFailure;

/// Settings of the verification that may change while connections are accepted and opened.
#[derive(Debug)]
pub(super) struct VerifierSettings {
    committed_keys: OnceLock<Arc<dyn CommittedKeys>>,
    /// Never changes back, so that a certificate cannot pass the handshake as that of a newcomer, and count as that of
    /// a member afterwards.
    accepts_newcomers: AtomicBool,
    /// Whether the certificates of all members name them.
    requires_names: AtomicBool,
    /// Certificates that were accepted only because of their key.
    accepted: Throttle<KeyFingerprint>,
}

impl VerifierSettings {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self {
            committed_keys: OnceLock::new(),
            accepts_newcomers: AtomicBool::new(false),
            requires_names: AtomicBool::new(false),
            accepted: Throttle::new(KEY_LOG_INTERVAL),
        })
    }

    /// Only the first call has an effect.
    pub(super) fn set_committed_keys(&self, keys: Arc<dyn CommittedKeys>) {
        // A process is a single node, so it has one table of keys.
        let _ = self.committed_keys.set(keys);
    }

    pub(super) fn accept_newcomers(&self) {
        self.accepts_newcomers.store(true, Ordering::Relaxed);
    }

    /// Returns whether this is new.
    pub(super) fn require_names(&self) -> bool {
        !self.requires_names.swap(true, Ordering::Relaxed)
    }

    fn accepts_newcomers(&self) -> bool {
        self.accepts_newcomers.load(Ordering::Relaxed)
    }

    /// Whether a certificate names a node that was removed from the cluster.
    pub(super) fn is_removed(&self, chain: &[CertificateDer<'_>]) -> bool {
        let named = chain.first().and_then(|certificate| named_node(certificate).ok().flatten());
        let known = self.committed_keys.get().zip(named);
        known.is_some_and(|(keys, certified)| keys.is_removed(NodeId(certified.node)))
    }

    /// Checks that a certificate has the committed key of the node that it names. A thief with the key of the CA can
    /// create certificates for all names, but not for the keys of the nodes.
    ///
    /// # Errors
    /// The cluster has committed another key for the node.
    pub(super) fn check_key(&self, certificate: &CertificateDer<'_>, named: &CertifiedNode) -> io::Result<()> {
        let Some(committed) = self.committed_keys.get().and_then(|keys| keys.key(NodeId(named.node))) else {
            return Ok(());
        };
        let key = public_key(certificate).map_err(io::Error::other)?;
        if KeyFingerprint::of(&key) == committed {
            return Ok(());
        }
        let message = format!(
            "its peer certificate names node {}, but has another key than that node; the key of the cluster's CA may \
             be stolen: replace the CA with `portolan cluster trust rotate`",
            named.node
        );
        Err(io::Error::new(io::ErrorKind::InvalidData, message))
    }

    /// Verifies a certificate at the time `now`. The cluster recognizes its nodes by their keys, so two errors do not
    /// matter if the key is committed for the node of the certificate:
    /// - The certificate has expired or is not valid yet: a cluster that was switched off for long has to start again,
    ///   and a wrong clock must not exclude a node.
    /// - Its CA is unknown: this node or the peer was away while the CA was replaced. The certificate has to name the
    ///   node, because a new node uses one without a name while it joins.
    ///
    /// To remove a node is what revokes its certificate. `accept` returns the result without a verification.
    fn verify<T>(
        &self,
        certificate: &CertificateDer<'_>,
        now: UnixTime,
        verify: impl Fn(UnixTime) -> Result<T, Error>,
        accept: fn() -> T,
    ) -> Result<T, Error> {
        let error = match verify(now) {
            Ok(verified) => return Ok(verified),
            Err(error) => error,
        };
        let Some(CommittedOwner { key, node, is_named }) = self.committed_owner(certificate) else {
            return Err(error);
        };
        // The dates are checked first, but they mean nothing unless a known CA signed them.
        let wrong_time = WrongTime::of(&error);
        match wrong_time.map_or(Err(error), |wrong_time| verify(wrong_time.nearest())) {
            Ok(verified) => {
                if let Some(wrong_time) = wrong_time.filter(|_| self.accepted.allow(key)) {
                    wrong_time.log(node);
                }
                Ok(verified)
            }
            Err(error) if is_named && is_foreign(&error) => {
                if self.accepted.allow(key) {
                    tracing::info!(
                        peer = node.0,
                        "accepted a peer certificate of an unknown CA, because the cluster knows its key; this node or \
                         the peer was away while the CA of the cluster was replaced"
                    );
                }
                Ok(accept())
            }
            Err(error) => Err(error),
        }
    }

    /// Returns the node for which the key of a certificate is committed. A certificate that names a node must name that
    /// one.
    fn committed_owner(&self, certificate: &CertificateDer<'_>) -> Option<CommittedOwner> {
        let keys = self.committed_keys.get()?;
        let key = KeyFingerprint::of(&public_key(certificate).ok()?);
        let node = keys.owner(&key)?;
        let named = CertificateFacts::read(certificate).ok()?.node;
        let is_owner = named.as_ref().is_none_or(|certified| certified.node == node.0);
        is_owner.then_some(CommittedOwner { key, node, is_named: named.is_some() })
    }
}

/// The node with the key of a certificate.
struct CommittedOwner {
    key: KeyFingerprint,
    node: NodeId,
    /// Whether the certificate names the node.
    is_named: bool,
}

/// Why a certificate is not valid now, with the nearest time at which it is.
#[derive(Clone, Copy)]
enum WrongTime {
    Expired(UnixTime),
    NotValidYet(UnixTime),
}

impl WrongTime {
    /// Returns when the certificate is valid, if the current time is the error.
    fn of(error: &Error) -> Option<Self> {
        match error {
            Error::InvalidCertificate(CertificateError::ExpiredContext { not_after, .. }) => {
                Some(Self::Expired(*not_after))
            }
            Error::InvalidCertificate(CertificateError::NotValidYetContext { not_before, .. }) => {
                Some(Self::NotValidYet(*not_before))
            }
            _ => None,
        }
    }

    fn nearest(self) -> UnixTime {
        let (Self::Expired(nearest) | Self::NotValidYet(nearest)) = self;
        nearest
    }

    /// Logs that the certificate was accepted nevertheless.
    fn log(self, peer: NodeId) {
        match self {
            Self::Expired(end) => tracing::warn!(
                peer = peer.0,
                expired_on = date(end),
                "accepted an expired peer certificate, because the cluster knows its key; the log of that node says \
                 why its certificate was not renewed"
            ),
            Self::NotValidYet(begin) => tracing::warn!(
                peer = peer.0,
                valid_from = date(begin),
                "accepted a peer certificate that is not valid yet, because the cluster knows its key; check the \
                 clocks of both machines"
            ),
        }
    }
}

/// Formats a date of a certificate for people.
pub(super) fn date(at: UnixTime) -> String {
    time::date(i64::try_from(at.as_secs()).unwrap_or(i64::MAX))
}

/// Returns the public key of a certificate, as DER of SubjectPublicKeyInfo. It is the key with which rustls checks the
/// signature of the handshake. Another parser could find another key in a crafted certificate.
pub(super) fn public_key(certificate: &CertificateDer<'_>) -> Result<SubjectPublicKeyInfoDer<'static>, Error> {
    Ok(ParsedCertificate::try_from(certificate)?.subject_public_key_info())
}

/// Returns the node that a verified certificate names. Certificates that were made by hand name none.
///
/// # Errors
/// The certificate names a node in an unknown form, or several nodes.
pub(super) fn named_node(certificate: &CertificateDer<'_>) -> Result<Option<CertifiedNode>, TrustError> {
    match CertificateFacts::read(certificate) {
        Ok(facts) => Ok(facts.node),
        // rustls is less strict than the parser, and has accepted the certificate.
        Err(TrustError::Certificate) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Verifies the certificates of servers.
#[derive(Debug)]
pub(super) struct PeerServerVerifier {
    webpki: Arc<WebPkiServerVerifier>,
    settings: Arc<VerifierSettings>,
}

impl PeerServerVerifier {
    pub(super) fn new(roots: Arc<RootCertStore>, settings: Arc<VerifierSettings>) -> Result<Arc<Self>, TlsError> {
        let webpki = WebPkiServerVerifier::builder_with_provider(roots, Arc::new(tls_provider())).build()?;
        Ok(Arc::new(Self { webpki, settings }))
    }
}

impl ServerCertVerifier for PeerServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verify = |at| self.webpki.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, at);
        match self.settings.verify(end_entity, now, verify, ServerCertVerified::assertion) {
            Err(_) if is_uncertified(end_entity) => Err(STILL_JOINING.into()),
            result => result,
        }
    }

    verify_signatures!();
}

/// Verifies the certificates of callers.
#[derive(Debug)]
pub(super) struct PeerClientVerifier {
    webpki: Arc<dyn ClientCertVerifier>,
    settings: Arc<VerifierSettings>,
}

/// Whether the certificate of a caller is that of a member.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CallerCertificate {
    Signed,
    Foreign,
}

impl PeerClientVerifier {
    pub(super) fn new(roots: Arc<RootCertStore>, settings: Arc<VerifierSettings>) -> Result<Arc<Self>, TlsError> {
        let webpki = WebPkiClientVerifier::builder_with_provider(roots, Arc::new(tls_provider())).build()?;
        Ok(Arc::new(Self { webpki, settings }))
    }

    /// Verifies the certificate of a caller. One that the CA did not sign is an error unless newcomers are accepted.
    fn verify(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<CallerCertificate, Error> {
        let verify = |at| self.webpki.verify_client_cert(end_entity, intermediates, at);
        let verified = self.settings.verify(end_entity, now, verify, ClientCertVerified::assertion);
        let Err(error) = verified else { return Ok(CallerCertificate::Signed) };
        if !self.settings.accepts_newcomers() {
            return Err(error);
        }
        // The dates are checked first, but they mean nothing unless the CA signed them.
        let issuer_error = match &error {
            Error::InvalidCertificate(
                CertificateError::ExpiredContext { not_after: within, .. }
                | CertificateError::NotValidYetContext { not_before: within, .. },
            ) => verify(*within).err(),
            _ => Some(error.clone()),
        };
        if issuer_error.as_ref().is_some_and(is_foreign) { Ok(CallerCertificate::Foreign) } else { Err(error) }
    }

    /// Returns the caller of an accepted connection. rustls resumes sessions without a verification, so the origin of
    /// the certificate is determined again.
    ///
    /// # Errors
    /// The certificate is not valid any more, or cannot be read.
    pub(super) fn identify(&self, chain: &[CertificateDer<'_>], address: IpAddr) -> io::Result<ConnectedPeer> {
        let Some((certificate, intermediates)) = chain.split_first() else {
            return Err(io::Error::other(Error::NoCertificatesPresented));
        };
        if self.settings.accepts_newcomers() {
            let origin = self.verify(certificate, intermediates, UnixTime::now()).map_err(io::Error::other)?;
            if origin == CallerCertificate::Foreign {
                let public_key = public_key(certificate).map_err(io::Error::other)?;
                return Ok(ConnectedPeer::Newcomer(Newcomer::new(&public_key, address)));
            }
        }
        let named = named_node(certificate).map_err(io::Error::other)?;
        match &named {
            Some(named) => self.settings.check_key(certificate, named)?,
            None if self.settings.requires_names.load(Ordering::Relaxed) => {
                let message = "its peer certificate names no node, so the cluster has not issued it; let the node join \
                               with `portolan cluster join`";
                return Err(io::Error::other(message));
            }
            None => {}
        }
        Ok(ConnectedPeer::Member(named))
    }
}

/// Whether the error means that the CA did not sign the certificate. A certificate with the CA's name as its issuer has
/// a wrong signature, or one of another kind.
fn is_foreign(error: &Error) -> bool {
    matches!(
        error,
        Error::InvalidCertificate(
            CertificateError::UnknownIssuer
                | CertificateError::BadSignature
                | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. }
        )
    )
}

impl ClientCertVerifier for PeerClientVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.webpki.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify(end_entity, intermediates, now).map(|_| ClientCertVerified::assertion())
    }

    verify_signatures!();
}
