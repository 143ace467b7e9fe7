//! A cluster whose nodes can be started, killed, isolated and reconnected.

use crate::faulty_source::{FaultySource, SourceFaults};
use crate::faulty_transfer::FaultyTransferHandler;
use bytes::Bytes;
use futures::future::join_all;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use portolan_consensus::{Consensus, ConsensusConfig, Freshness, LocalNode, PreloadConfig, StatePreload, StaticMember};
use portolan_meta::command::Command;
use portolan_meta::id::{FileId, NodeId, StoreId};
use portolan_meta::level::NEWEST;
use portolan_meta::outcome::Outcome;
use portolan_meta::query;
use portolan_meta::row::NodeRole;
use portolan_oci::{Digest, RepoName};
use portolan_peer::{
    BlobHandler, ClusterHandler, FolderHistory, HandlerFuture, Handlers, LocalIdentity, ManualTrust, MemoryNetwork,
    MemoryNode, PeerError, PeerIdentity, Peers, PingCall, PingReply, ProposeCall, ProposeReply, RaftHandler,
    ReadBlobCall, ReadVote, RemoteBlob, TransferState, UploadCall, UploadHandler, UploadReply, WaitingBody,
};
use portolan_store::{RaftLog, StateDatabase, StoreConfig};
use std::future::Future;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tempfile::TempDir;
use tokio::time::{Instant, sleep, timeout};

const CLUSTER: &str = "test";

/// Longest wait for an expected event.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

/// Returns a deadline that a healthy group never reaches.
pub(crate) fn deadline() -> Instant {
    Instant::now() + TIMEOUT
}

pub(crate) async fn eventually<F: Future<Output = bool>>(what: &str, mut holds: impl FnMut() -> F) {
    let waited = timeout(TIMEOUT, async {
        while !holds().await {
            sleep(Duration::from_millis(10)).await;
        }
    });
    assert!(waited.await.is_ok(), "condition not met in time: {what}");
}

/// Settings with short intervals, for fast tests.
pub(crate) fn fast_config() -> ConsensusConfig {
    ConsensusConfig { ping_interval_ms: 100, housekeeping_interval_ms: 50, ..ConsensusConfig::default() }
}

pub(crate) struct Node {
    pub(crate) consensus: Arc<Consensus>,
    pub(crate) peers: Arc<Peers>,
    /// Number of read-index requests from other nodes.
    pub(crate) read_index_requests: Arc<AtomicU64>,
    /// Controls changes of the Raft group, and the response to requests for a leadership transfer.
    pub(crate) transfers: Arc<FaultyTransferHandler>,
    pub(crate) state: Arc<StateDatabase>,
    /// Shows whether the other nodes have excluded this one.
    pub(crate) local: Arc<LocalIdentity>,
    pub(crate) log: Arc<RaftLog>,
    transport: MemoryNode,
}

/// All nodes, running or not.
pub(crate) struct Cluster {
    pub(crate) config: ConsensusConfig,
    /// Faults of the nodes as sources of the state.
    pub(crate) faults: Arc<SourceFaults>,
    network: Arc<MemoryNetwork>,
    members: Vec<StaticMember>,
    folders: Vec<TempDir>,
    incarnations: Vec<u64>,
    nodes: Vec<Option<Node>>,
}

fn address(id: u64) -> String {
    format!("n{id}:7000")
}

pub(crate) fn identity(id: u64, incarnation: u64) -> PeerIdentity {
    PeerIdentity {
        cluster_id: CLUSTER.to_owned(),
        epoch: 0,
        node: NodeId(id),
        storage_uuid: format!("folder-{id}"),
        incarnation,
        boot: String::new(),
        past: FolderHistory::default(),
    }
}

impl Cluster {
    /// Starts the given numbers of voters and learners, and commits their starts.
    pub(crate) async fn start(voters: u64, learners: u64, config: ConsensusConfig) -> Self {
        Self::start_with_roles(voters, learners, config, |_| NodeRole::Full).await
    }

    /// [`Self::start`] with a role for each node.
    pub(crate) async fn start_with_roles(
        voters: u64,
        learners: u64,
        config: ConsensusConfig,
        role: impl Fn(u64) -> NodeRole,
    ) -> Self {
        let mut cluster = Self::found(voters, learners, config, role).await;
        for id in voters + 1..=voters + learners {
            cluster.run(id).await;
        }
        join_all((voters + 1..=voters + learners).map(|id| cluster.boot(id))).await;
        cluster.wait_until_all_are_known().await;
        cluster
    }

    /// Like [`Self::start`], but does not start the learners. The cluster lists them already.
    pub(crate) async fn start_voters(voters: u64, learners: u64, config: ConsensusConfig) -> Self {
        Self::found(voters, learners, config, |_| NodeRole::Full).await
    }

    async fn found(voters: u64, learners: u64, config: ConsensusConfig, role: impl Fn(u64) -> NodeRole) -> Self {
        let count = voters + learners;
        let members = (1..=count).map(|id| StaticMember {
            id: NodeId(id),
            name: format!("n{id}"),
            region: format!("r{id}"),
            zone: String::new(),
            role: role(id),
            peer: address(id),
            voter: id <= voters,
        });
        let mut cluster = Self {
            config,
            faults: SourceFaults::none(),
            network: MemoryNetwork::new(),
            members: members.collect(),
            folders: (0..count).map(|_| tempfile::tempdir().expect("cannot create a temporary folder")).collect(),
            incarnations: vec![0; usize::try_from(count).expect("the number of nodes fits into usize")],
            nodes: (0..count).map(|_| None).collect(),
        };
        for id in 1..=voters {
            cluster.run(id).await;
        }
        cluster.node(1).consensus.initialize_if_first().await.expect("cannot initialize the group");
        join_all((1..=voters).map(|id| cluster.boot(id))).await;
        cluster.wait_until_all_are_known().await;
        cluster
    }

    /// Waits until each running node has applied the starts of the others. A proposal waits only for its own node.
    async fn wait_until_all_are_known(&self) {
        let running = || self.nodes.iter().flatten();
        eventually("all nodes know each other", || {
            let known = |node: &Node| node.state.read(portolan_meta::query::nodes).expect("cannot read the state");
            std::future::ready(running().all(|node| known(node).len() == running().count()))
        })
        .await;
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = u64> + use<> {
        1..=self.members.len() as u64
    }

    /// The data folder of a node.
    pub(crate) fn folder(&self, id: u64) -> &Path {
        self.folders[index(id)].path()
    }

    pub(crate) fn node(&self, id: u64) -> &Node {
        self.nodes[index(id)].as_ref().expect("the node must be running")
    }

    /// Prepares the preload of a node that has never run. Stop its transport before the node runs. `reserve_bytes` have
    /// to stay free on its disk.
    pub(crate) fn preload(&self, id: u64, reserve_bytes: u64) -> (MemoryNode, StatePreload) {
        let transport = MemoryNode::start(&self.network, &address(id), identity(id, 1));
        let config = PreloadConfig {
            data_dir: self.folder(id).to_owned(),
            storage: StoreConfig { reserve_bytes, ..StoreConfig::default() },
            name: format!("n{id}"),
            region: format!("r{id}"),
            cluster_id: CLUSTER.to_owned(),
            addresses: self.ids().filter(|other| *other != id).map(address).collect(),
        };
        let preload = StatePreload::new(Arc::clone(&transport.peers), config);
        (transport, preload)
    }

    /// Starts a node on its folder, as a new incarnation.
    pub(crate) async fn run(&mut self, id: u64) {
        self.incarnations[index(id)] += 1;
        let local = LocalNode {
            cluster_id: CLUSTER.to_owned(),
            epoch: 0,
            id: NodeId(id),
            storage_uuid: format!("folder-{id}"),
            incarnation: self.incarnations[index(id)],
            version: "0.0.0".to_owned(),
            start: String::new(),
            starts_before: Vec::new(),
        };
        self.nodes[index(id)] = Some(self.open(local).await);
    }

    async fn open(&self, local: LocalNode) -> Node {
        let id = local.id.0;
        let folder = self.folders[index(id)].path();
        let log = RaftLog::open(folder, &StoreConfig::default()).expect("cannot open the Raft log");
        let state = StateDatabase::open(folder, &StoreConfig::default()).expect("cannot open the state");
        let transport = MemoryNode::start(&self.network, &address(id), identity(id, local.incarnation));
        let peers = Arc::clone(&transport.peers);
        let members = self.members.clone();
        let (own_log, own_state) = (Arc::clone(&log), Arc::clone(&state));
        let started = Consensus::start(self.config.clone(), local, members, own_log, own_state, Arc::clone(&peers));
        let consensus = started.await.expect("cannot start consensus");
        let read_index_requests = Arc::new(AtomicU64::new(0));
        let counting_handler =
            CountingHandler { inner: consensus.cluster_handler(), reads: Arc::clone(&read_index_requests) };
        let transfers = FaultyTransferHandler::new(consensus.raft_handler());
        transport.set_handlers(Handlers {
            questions: consensus.question_handlers().counting("read_index", Arc::clone(&read_index_requests)),
            raft: Arc::clone(&transfers) as Arc<dyn RaftHandler>,
            cluster: Arc::new(counting_handler),
            blobs: Arc::new(NoBlobs),
            uploads: Arc::new(NoUploads),
            state: Arc::new(FaultySource {
                node: NodeId(id),
                inner: consensus.state_handler(),
                faults: Arc::clone(&self.faults),
            }),
            trust: Arc::new(ManualTrust),
        });
        let local = Arc::clone(&transport.identity);
        Node { consensus, peers, read_index_requests, transfers, state, local, log, transport }
    }

    pub(crate) async fn boot(&self, id: u64) {
        let consensus = &self.node(id).consensus;
        for command in consensus.boot_commands(NEWEST) {
            assert_eq!(
                consensus.propose(command, deadline()).await.expect("cannot commit the start"),
                Outcome::Done,
                "node {id}"
            );
        }
    }

    /// Kills a node: breaks its connections first, then closes its parts, so that its folder can be opened again.
    pub(crate) async fn kill(&mut self, id: u64) {
        let node = self.nodes[index(id)].take().expect("the node must be running");
        self.network.kill(&address(id));
        let Node { consensus, peers, transfers, state, log, transport, .. } = node;
        consensus.shutdown().await;
        transport.stop().await;
        drop((consensus, peers, transfers));
        eventually("the stores are closed", || {
            let free = Arc::strong_count(&state) == 1 && Arc::strong_count(&log) == 1;
            async move { free }
        })
        .await;
    }

    pub(crate) async fn stop(mut self) {
        for id in self.ids() {
            if self.nodes[index(id)].is_some() {
                self.kill(id).await;
            }
        }
    }

    pub(crate) fn isolate(&self, id: u64) {
        for other in self.ids().filter(|other| *other != id) {
            self.network.cut(&address(id), &address(other));
        }
    }

    pub(crate) fn cut(&self, one: u64, other: u64) {
        self.network.cut(&address(one), &address(other));
    }

    /// Reconnects a node.
    pub(crate) fn reconnect(&self, id: u64) {
        for other in self.ids().filter(|other| *other != id) {
            self.network.heal(&address(id), &address(other));
        }
    }

    /// Waits until these nodes agree on one of them as leader.
    pub(crate) async fn leader_among(&self, ids: &[u64]) -> u64 {
        let agreed = || {
            let leaders: Vec<_> = ids.iter().map(|id| self.node(*id).consensus.status().leader).collect();
            let first = leaders[0].map(|leader| leader.0).filter(|leader| ids.contains(leader));
            first.filter(|first| leaders.iter().all(|leader| *leader == Some(NodeId(*first))))
        };
        loop {
            eventually("a leader", || async move { agreed().is_some() }).await;
            // A transfer may begin between the two looks.
            if let Some(leader) = agreed() {
                return leader;
            }
        }
    }

    pub(crate) async fn leader(&self) -> u64 {
        let running: Vec<u64> = self.ids().filter(|id| self.nodes[index(*id)].is_some()).collect();
        self.leader_among(&running).await
    }

    /// Commits the blob with this number through a node.
    pub(crate) async fn put(&self, id: u64, number: u64) {
        let outcome =
            self.node(id).consensus.propose(commit(id, number), deadline()).await.expect("cannot commit the blob");
        assert!(matches!(outcome, Outcome::BlobCommitted { .. }), "{outcome:?}");
    }

    /// Whether the local state of a node shows the blob with this number.
    pub(crate) fn has(&self, id: u64, number: u64) -> bool {
        shows(&self.node(id).consensus.local(), number)
    }

    /// Like [`Self::has`], with a linearizable read.
    pub(crate) async fn has_now(&self, id: u64, number: u64) -> bool {
        let fresh = Freshness::Linearizable { deadline: deadline() };
        shows(&self.node(id).consensus.view(fresh).await.expect("no linearizable view"), number)
    }
}

/// Waits until all nodes answer each other. A node that was not running at the first call is called again only after a
/// pause, and seems silent until then.
pub(crate) async fn wait_until_all_answer(cluster: &Cluster) {
    let answered = |id: u64| cluster.node(id).consensus.status().nodes.values().all(|node| node.last_seen_ms.is_some());
    eventually("all nodes answer each other", || async { cluster.ids().all(answered) }).await;
}

fn shows(view: &portolan_consensus::StateView, number: u64) -> bool {
    view.read(|view| query::visible_blob(view, &repo(), &digest(number))).expect("cannot read the state").is_some()
}

fn index(id: u64) -> usize {
    usize::try_from(id).expect("the number of nodes fits into usize") - 1
}

pub(crate) fn repo() -> RepoName {
    "team/app".parse().expect("the name is valid")
}

pub(crate) fn digest(number: u64) -> Digest {
    Digest::sha256_of(&number.to_be_bytes())
}

/// Returns the command that commits the blob with this number, uploaded at a node.
pub(crate) fn commit(id: u64, number: u64) -> Command {
    Command::CommitBlob {
        repo: repo(),
        digest: digest(number),
        size: 8,
        store: StoreId(id),
        file: FileId(u128::from(number) + 1),
        pin_ms: 3_600_000,
        sums: None,
    }
}

struct NoBlobs;

impl BlobHandler for NoBlobs {
    fn read_blob(&self, _from: PeerIdentity, _read: ReadBlobCall) -> HandlerFuture<'_, RemoteBlob> {
        async { Err(PeerError::NotFound) }.boxed()
    }

    fn accuse(&self, _from: PeerIdentity, _digest: Digest) -> HandlerFuture<'_, ()> {
        async { Ok(()) }.boxed()
    }

    fn sums(&self, _from: PeerIdentity, _digest: Digest) -> HandlerFuture<'_, Vec<u32>> {
        async { Err(PeerError::NotFound) }.boxed()
    }

    fn read_many(
        &self,
        _from: PeerIdentity,
        digests: Vec<Digest>,
    ) -> HandlerFuture<'_, BoxStream<'static, Result<Option<Bytes>, PeerError>>> {
        let nothing = digests.into_iter().map(|_| Ok(None));
        async { Ok(futures::stream::iter(nothing).boxed()) }.boxed()
    }

    fn transfers(&self, _from: PeerIdentity, _digests: Vec<Digest>) -> HandlerFuture<'_, Vec<TransferState>> {
        async { Ok(Vec::new()) }.boxed()
    }

    fn erase(&self, _from: PeerIdentity, _digests: Vec<Digest>) -> HandlerFuture<'_, Vec<Digest>> {
        async { Ok(Vec::new()) }.boxed()
    }
}

struct NoUploads;

impl UploadHandler for NoUploads {
    fn forwarded(&self, _: PeerIdentity, _: UploadCall, _: WaitingBody) -> HandlerFuture<'_, UploadReply> {
        async { Err(PeerError::NotFound) }.boxed()
    }
}

/// Counts the read-index requests that reach a node.
struct CountingHandler {
    inner: Arc<dyn ClusterHandler>,
    reads: Arc<AtomicU64>,
}

impl ClusterHandler for CountingHandler {
    fn ping(&self, from: PeerIdentity, call: PingCall) -> HandlerFuture<'_, PingReply> {
        self.inner.ping(from, call)
    }

    fn propose(&self, from: PeerIdentity, call: ProposeCall) -> HandlerFuture<'_, ProposeReply> {
        self.inner.propose(from, call)
    }

    fn read_index(&self, from: PeerIdentity, vote: Option<ReadVote>) -> HandlerFuture<'_, u64> {
        self.reads.fetch_add(1, Ordering::SeqCst);
        self.inner.read_index(from, vote)
    }
}

/// Encodes a proposal like a node that forwards it.
pub(crate) fn call(proposal: &portolan_meta::command::Proposal) -> ProposeCall {
    ProposeCall { proposal: Bytes::from(portolan_meta::codec::encode_proposal(proposal)) }
}
