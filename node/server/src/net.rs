//! The traffic between nodes.

use crate::bootstrap::HelloResponder;
use crate::listeners::NodeTls;
use crate::members::peer_members;
use crate::task_group::TaskGroup;
use crate::trust::ClusterTrust;
use crate::{boot, folder_history};
use portolan_config::config::NodeConfig;
use portolan_peer::{Handlers, IdentityTable, LocalIdentity, PeerIdentity, PeerServer, Peers, Rejection};
use portolan_process::error::CommandError;
use portolan_registry::{LowerLayers, Registry};
use portolan_store::{FolderIdentity, RaftLog, StateDatabase};
use std::sync::{Arc, OnceLock};
use tokio::net::TcpListener;
use tokio::sync::watch;

/// Server and client for the traffic between nodes. Until [`PeerNetwork::set_handlers`] is called, the server only
/// answers `hello`.
pub(crate) struct PeerNetwork {
    local: Arc<LocalIdentity>,
    /// The known identities of the other nodes.
    pub(crate) table: Arc<IdentityTable>,
    /// The client for calls to other nodes.
    pub(crate) peers: Arc<Peers>,
    /// Follows the CA of the cluster.
    pub(crate) trust: ClusterTrust,
    hello: Arc<HelloResponder>,
    handlers: Arc<OnceLock<Handlers>>,
}

impl PeerNetwork {
    /// Starts to answer `hello`. `known` is the identity in the data folder, if that belongs to a cluster already. The
    /// returned part runs the server.
    pub(crate) fn open(
        config: &NodeConfig,
        node_tls: &NodeTls,
        listener: TcpListener,
        known: Option<&FolderIdentity>,
    ) -> (Self, TaskGroup) {
        let local = LocalIdentity::unknown();
        let table = IdentityTable::new(Arc::clone(&local));
        let limits = config.peer.limits.clone();
        node_tls.connector.set_committed_keys(table.clone());
        node_tls.acceptor.set_committed_keys(table.clone());
        let connector = Arc::new(node_tls.connector.clone());
        let peers = Peers::new(Arc::clone(&local), table.clone(), connector, limits.clone());
        let hello = HelloResponder::new(config, Arc::clone(&local), Arc::clone(&table));
        if let Some(folder) = known {
            hello.mark_as_member(folder);
        }
        let handlers = Arc::new(OnceLock::new());
        let server =
            PeerServer::new(limits.clone(), Arc::clone(&local), table.clone(), Arc::clone(&handlers), hello.clone());
        let incoming = portolan_peer::tls::accept_stream(listener, node_tls.acceptor.clone(), &limits);
        peers.set_members(peer_members(config));
        let mut group = TaskGroup::new();
        let stop = group.stop.clone();
        group.spawn(async move {
            let served = server.serve(incoming, stop).await;
            ("the peer server", served.map_err(CommandError::start("the peer server")))
        });
        let trust = node_tls.trust.clone();
        (Self { local, table, peers, trust, hello, handlers }, group)
    }

    /// Marks this node as a member of a cluster, see [`HelloResponder::mark_as_member`].
    pub(crate) fn mark_as_member(&self, folder: &FolderIdentity) {
        self.hello.mark_as_member(folder);
    }

    /// Lets this node call others, and answer them. They remember each start that they see.
    pub(crate) fn identify(&self, identity: PeerIdentity) {
        self.local.set(identity);
    }

    /// Loads the identities of the other nodes from the state and from this node's own records, and begins to answer
    /// their `hello` calls for this epoch.
    ///
    /// # Errors
    /// Fails if the state or the log cannot be read.
    pub(crate) fn load_peers(&self, epoch: u64, log: &RaftLog, state: &Arc<StateDatabase>) -> Result<(), CommandError> {
        folder_history::restore_peer_records(&self.table, log)?;
        boot::copy_identities(&self.table, state.as_ref()).map_err(CommandError::start("reading the nodes"))?;
        self.hello.set_state(Arc::clone(state), epoch);
        Ok(())
    }

    /// Receives a rejection once the other nodes refuse this node permanently.
    pub(crate) fn rejection(&self) -> watch::Receiver<Option<Rejection>> {
        self.local.excluded()
    }

    /// Lets the peer server answer all calls.
    pub(crate) fn set_handlers(&self, layers: &LowerLayers, registry: &Arc<Registry>) {
        let handlers = Handlers {
            raft: layers.consensus.raft_handler(),
            cluster: layers.consensus.cluster_handler(),
            blobs: layers.replication.blob_handler(),
            uploads: registry.uploads.handler(),
            questions: registry.question_handlers(),
            state: layers.consensus.state_handler(),
            trust: self.trust.handler(&layers.consensus, &self.peers),
        };
        // Set once per process.
        let _ = self.handlers.set(handlers);
    }
}
