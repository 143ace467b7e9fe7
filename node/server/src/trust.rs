//! The CA of the cluster, on this node. The state says which CAs exist and what the nodes are doing about them; see
//! `portolan_meta::row::TrustRow`. The private keys are only in the data folders of the voters.
//!
//! - `issuer`: issues certificates with the key of a CA, or gets them from a voter.
//! - `admission`: answers new nodes. `refused_joins`: limits their guesses.
//! - `upkeep`: follows the state. `authority_keys` keeps the keys of the CAs on the voters, `own_certificates` renews
//!   the certificates of this node, and `rotation` lets the leader replace the CA.
//! - `failure`: errors.

mod admission;
mod authority_keys;
mod failure;
mod issuer;
mod own_certificates;
mod refused_joins;
mod rotation;
mod upkeep;

use crate::task_group::TaskGroup;
use admission::AdmissionHandler;
use issuer::CertificateIssuer;
use portolan_config::peer_files::PeerFileSelection;
use portolan_consensus::Consensus;
use portolan_peer::{PeerTlsAcceptor, PeerTrust, Peers, TrustHandler};
use portolan_trust::TrustFolder;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use upkeep::TrustUpkeep;

/// The files and the port with which this node follows the CA of the cluster.
#[derive(Clone)]
pub struct ClusterTrust {
    folder: TrustFolder,
    files: PeerFileSelection,
    acceptor: PeerTlsAcceptor,
}

impl ClusterTrust {
    /// Creates nothing on the disk.
    pub(crate) fn new(data_dir: &Path, files: PeerFileSelection, acceptor: PeerTlsAcceptor) -> Self {
        if files.has_own_certificate() && files.is_own_configured() {
            // The cluster has had its own CA from the beginning.
            acceptor.require_names();
        }
        Self { folder: TrustFolder::new(data_dir), files, acceptor }
    }

    /// Creates the handler of requests about trust.
    pub(crate) fn handler(&self, consensus: &Arc<Consensus>, peers: &Arc<Peers>) -> Arc<dyn TrustHandler> {
        Arc::new(AdmissionHandler::new(self.issuer(consensus, peers)))
    }

    /// Starts the upkeep of keys and certificates, which checks them at this interval. `loaded`: the CAs of the
    /// certificates in use.
    pub(crate) fn start_upkeep(
        &self,
        interval: Duration,
        loaded: watch::Receiver<PeerTrust>,
        (consensus, peers): (&Arc<Consensus>, &Arc<Peers>),
        background: &mut TaskGroup,
    ) {
        let (files, acceptor) = (self.files.clone(), self.acceptor.clone());
        let upkeep = TrustUpkeep::new(self.issuer(consensus, peers), files, acceptor, loaded, interval);
        let stop = background.stop.clone();
        background.spawn(async move {
            upkeep.run(&stop).await;
            ("the upkeep of the certificates", Ok(()))
        });
    }

    fn issuer(&self, consensus: &Arc<Consensus>, peers: &Arc<Peers>) -> CertificateIssuer {
        CertificateIssuer::new(self.folder.clone(), Arc::clone(consensus), Arc::clone(peers))
    }
}
