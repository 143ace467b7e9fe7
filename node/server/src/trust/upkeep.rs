//! Compares the keys and certificates of this node with the state, again and again, and does what is missing. Therefore
//! every step can be repeated, and nothing has to be remembered over a restart.

use super::authority_keys::place_keys;
use super::failure::{TrustFailure, on_disk};
use super::issuer::CertificateIssuer;
use super::own_certificates::OwnCertificates;
use super::rotation;
use portolan_config::peer_files::PeerFileSelection;
use portolan_meta::id::NodeId;
use portolan_meta::level::{TRUST, level};
use portolan_meta::row::{TrustPhase, TrustRow};
use portolan_peer::{PeerTlsAcceptor, PeerTrust};
use portolan_trust::AuthorityKey;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Longest pause before the worker reads the state again.
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// Longest pause after a failure.
const RETRY_PAUSE: Duration = Duration::from_secs(3);

/// A worker that follows the state.
pub(super) struct TrustUpkeep {
    issuer: CertificateIssuer,
    certificates: OwnCertificates,
    acceptor: PeerTlsAcceptor,
    loaded: watch::Receiver<PeerTrust>,
    interval: Duration,
    /// The state and the voters at the last check, and the time of the next one, unless these change.
    known: Option<TrustRow>,
    voters: Vec<NodeId>,
    next_check: Instant,
    /// The last failure, so that the log has it once.
    failure: Option<String>,
}

impl TrustUpkeep {
    /// `interval`: pause between two checks while nothing changes.
    pub(super) fn new(
        issuer: CertificateIssuer,
        files: PeerFileSelection,
        acceptor: PeerTlsAcceptor,
        loaded: watch::Receiver<PeerTrust>,
        interval: Duration,
    ) -> Self {
        let certificates = OwnCertificates::new(files);
        let (known, voters, next_check, failure) = (None, Vec::new(), Instant::now(), None);
        Self { issuer, certificates, acceptor, loaded, interval, known, voters, next_check, failure }
    }

    /// Runs until `stop` is cancelled.
    pub(super) async fn run(mut self, stop: &CancellationToken) {
        let pause = self.interval.min(MAX_PAUSE);
        while stop.run_until_cancelled(tokio::time::sleep(pause)).await.is_some() {
            let (row, voters) = (self.issuer.trust(), self.issuer.consensus.status().voters);
            // A new voter needs the key of the CA immediately: the others may fail before the next regular check.
            if voters == self.voters && row.as_ref().is_ok_and(|row| self.is_idle(row.as_ref())) {
                continue;
            }
            self.voters = voters;
            self.next_check = Instant::now() + self.interval;
            let followed = stop.run_until_cancelled(async {
                match row {
                    Ok(row) => self.follow(row).await,
                    Err(error) => Err(error),
                }
            });
            let Some(result) = followed.await else { return };
            let failure = result.err().map(|error| error.to_string());
            if let Some(reason) = failure.as_ref().filter(|_| failure != self.failure) {
                tracing::warn!(reason, "the certificates of this node are not up to date; retrying");
            }
            if failure.is_some() {
                self.next_check = Instant::now() + self.interval.min(RETRY_PAUSE);
            }
            self.failure = failure;
        }
    }

    /// Whether the next check can wait.
    fn is_idle(&self, row: Option<&TrustRow>) -> bool {
        let is_changing = row.is_some_and(|row| row.phase != TrustPhase::Settled || row.request.is_some());
        row == self.known.as_ref() && !is_changing && Instant::now() < self.next_check
    }

    async fn follow(&mut self, row: Option<TrustRow>) -> Result<(), TrustFailure> {
        self.known = row;
        let Some(row) = &self.known else {
            self.report().await?;
            // Before the upgrade is finished, the state does not say whose certificates the nodes use.
            if self.issuer.consensus.local().read(level)? < TRUST {
                return Ok(());
            }
            return self.certificates.abandon(&self.issuer).await;
        };
        if row.authority.is_some() {
            self.acceptor.accept_newcomers();
            // All members have certificates of this CA.
            self.acceptor.require_names();
        }
        let placed = place_keys(&self.issuer, row).await;
        let certified = self.certificates.follow(&self.issuer, row).await;
        self.report().await?;
        let advanced = rotation::advance(&self.issuer, row).await;
        placed.and(certified).and(advanced)
    }

    /// Lets the pings of this node say which certificates and keys it has. The leader waits for that.
    async fn report(&self) -> Result<(), TrustFailure> {
        let folder = self.issuer.folder.clone();
        let keys = on_disk(move || folder.load_authority_keys()).await?;
        let signers = keys.iter().map(AuthorityKey::fingerprint).collect();
        let loaded = self.loaded.borrow().clone();
        self.issuer.consensus.set_trust(PeerTrust { signers, ..loaded });
        Ok(())
    }
}
