//! Issues the certificates of nodes.

use super::failure::{TrustFailure, on_disk};
use portolan_consensus::{Consensus, Freshness};
use portolan_meta::command::Command;
use portolan_meta::id::NodeId;
use portolan_meta::membership::node_key;
use portolan_meta::outcome::Outcome;
use portolan_meta::query::calendar;
use portolan_meta::row::TrustRow;
use portolan_meta::trust::trust;
use portolan_peer::{CertifyCall, CertifyReply, PeerError, Peers};
use portolan_trust::{Authority, CertifiedNode, KeyFingerprint, TrustFolder};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::time::Instant;

/// Time limit for a confirmation of the state.
const STATE_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for the commit of a change.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit for the answer of another node.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Issues certificates with the key of a CA, if this node has it, or gets them from the voters.
pub(super) struct CertificateIssuer {
    pub(super) folder: TrustFolder,
    pub(super) consensus: Arc<Consensus>,
    pub(super) peers: Arc<Peers>,
}

impl CertificateIssuer {
    pub(super) fn new(folder: TrustFolder, consensus: Arc<Consensus>, peers: Arc<Peers>) -> Self {
        Self { folder, consensus, peers }
    }

    /// The CAs of the cluster as this node knows them; `None` if an operator creates the certificates.
    ///
    /// # Errors
    /// The state cannot be read.
    pub(super) fn trust(&self) -> Result<Option<TrustRow>, TrustFailure> {
        Ok(self.consensus.local().read(trust)?)
    }

    /// Issues a certificate with the key of the requested CA.
    ///
    /// # Errors
    /// [`PeerError::NotFound`] if this node does not have that key, [`PeerError::Malformed`] if the cluster has not
    /// committed the public key for that node, or a host name is invalid.
    pub(super) async fn issue(&self, call: CertifyCall) -> Result<CertifyReply, PeerError> {
        let row = self.trust()?.ok_or(PeerError::NotFound)?;
        let known = row.find(&call.authority.0).ok_or(PeerError::NotFound)?;
        let folder = self.folder.clone();
        let keys = on_disk(move || folder.load_authority_keys()).await?;
        let key = keys.into_iter().find(|key| key.fingerprint() == call.authority).ok_or(PeerError::NotFound)?;
        let is_for_clients = !call.server_names.is_empty();
        if !is_for_clients {
            self.check_key(&call).await?;
        }
        let authority = Authority::from_pem(&known.certificate, key.to_pem()).map_err(TrustFailure::Files)?;
        let authority = authority.with_chain(&known.chain).with_extra_validity(self.possible_lag());
        let now = self.now();
        let certificate = if is_for_clients {
            authority.certify_server(&call.public_key, &call.server_names, now)
        } else {
            let node = CertifiedNode { cluster_id: self.consensus.status().cluster_id, node: call.node.0 };
            authority.certify(&call.public_key, &node, now)
        };
        let certificate = certificate.map_err(|error| PeerError::Malformed(error.to_string()))?;
        let roots = row.authorities().map(|authority| authority.certificate.as_str()).collect();
        Ok(CertifyReply { certificate, roots })
    }

    /// The median of the clocks. Clients would refuse a certificate that is dated by the wrong clock of this machine, or
    /// by a cluster time that a wrong clock has once moved.
    pub(super) fn now(&self) -> SystemTime {
        UNIX_EPOCH + Duration::from_millis(self.consensus.time().wall_ms())
    }

    /// The time by which the clocks may be behind, because they have gone back without a known reason. Clients have the
    /// real time, so a certificate has to be valid at both.
    pub(super) fn possible_lag(&self) -> Duration {
        // A row that cannot be read only makes the certificate last longer, which is better than none.
        let calendar = self.consensus.local().read(calendar).unwrap_or_default();

        let time = self.consensus.time();
        let clocks_ms = time.at_ms.saturating_sub(time.lead_ms);
        Duration::from_millis(calendar.date_ms(time.at_ms).saturating_sub(clocks_ms))
    }

    /// The earliest and the latest time that it may be now. Without the clocks of a majority, either the clock of this
    /// machine or the cluster time may be wrong.
    pub(super) fn possible_times(&self) -> RangeInclusive<SystemTime> {
        let now = self.now();
        let own = if self.consensus.time().median_ms.is_some() { now } else { SystemTime::now() };
        now.min(own)..=now.max(own)
    }

    /// Gets a certificate from this node, or else from a voter.
    ///
    /// # Errors
    /// The last error, except of voters without the key of the CA.
    pub(super) async fn obtain(&self, call: CertifyCall) -> Result<CertifyReply, PeerError> {
        let mut failure = match self.issue(call.clone()).await {
            Ok(reply) => return Ok(reply),
            Err(error) => error,
        };
        for voter in self.other_voters() {
            match self.peers.certify(voter, call.clone(), CALL_TIMEOUT).await {
                Ok(reply) => return Ok(reply),
                Err(PeerError::NotFound) => {}
                Err(error) => failure = error,
            }
        }
        if failure == PeerError::NotFound {
            let reason = "no voter has the key of the cluster's CA; if that lasts, run `portolan cluster trust rotate`";
            failure = PeerError::Remote(reason.to_owned());
        }
        Err(failure)
    }

    /// The voters except this node.
    pub(super) fn other_voters(&self) -> Vec<NodeId> {
        let status = self.consensus.status();
        status.voters.into_iter().filter(|voter| *voter != status.node).collect()
    }

    /// Commits a change of the state.
    ///
    /// # Errors
    /// The change was refused, or not committed in time.
    pub(super) async fn commit(&self, command: Command) -> Result<(), TrustFailure> {
        match self.consensus.propose(command, Instant::now() + COMMIT_TIMEOUT).await? {
            Outcome::Refused(refusal) => Err(refusal.into()),
            _ => Ok(()),
        }
    }

    /// Checks that the cluster has committed this key for this node. A node keeps its key, so the state of this node
    /// suffices, unless it lacks a node that has just joined.
    async fn check_key(&self, call: &CertifyCall) -> Result<(), PeerError> {
        let key = KeyFingerprint::of(&call.public_key);
        let is_committed = |freshness| async move {
            let view = self.consensus.view(freshness).await.map_err(|error| PeerError::Remote(error.to_string()))?;
            let row = view.read(|view| node_key(view, call.node));
            let row = row.map_err(|error| PeerError::Remote(error.to_string()))?;
            Ok::<_, PeerError>(row.is_some_and(|row| KeyFingerprint(row.fingerprint) == key))
        };
        let deadline = Instant::now() + STATE_TIMEOUT;
        if is_committed(Freshness::Local).await? || is_committed(Freshness::Linearizable { deadline }).await? {
            return Ok(());
        }
        Err(PeerError::Malformed(format!("the cluster has not recorded the key {key} for node {}", call.node)))
    }
}
