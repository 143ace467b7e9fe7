//! The cluster for all tests.

use crate::tamper::{Gate, Tamper};
use futures::StreamExt;
use portolan_consensus::{Consensus, ConsensusConfig, LocalNode, StaticMember};
use portolan_meta::command::Command;
use portolan_meta::id::{FileId, NodeId, StoreId};
use portolan_meta::level::NEWEST;
use portolan_meta::outcome::Outcome;
use portolan_meta::placement::{Topology, targets};
use portolan_meta::policy::{Policy, PolicyRow, RepoPrefix};
use portolan_meta::query;
use portolan_meta::row::{AckPolicy, NodeRole, NodeState};
use portolan_oci::{Algorithm, Digest, RepoName};
use portolan_peer::{
    FolderHistory, HandlerFuture, Handlers, HelloCall, HelloHandler, HelloReply, IdentityTable, LocalIdentity,
    ManualTrust, MemoryNetwork, PeerError, PeerHealth, PeerIdentity, PeerServer, Peers, UploadCall, UploadHandler,
    UploadReply, WaitingBody,
};
use portolan_replication::{NodeLocality, OpenedBlob, Replication, ReplicationConfig};
use portolan_store::{Blobs, PartKind, RaftLog, StateDatabase, StoreError, StoredFile};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

/// Maximum time for every wait.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// Suspicion level from which a silent node counts as suspect. Infinite, because otherwise a pause of the machine for a
/// second would make all nodes suspect to each other.
const SUSPECT_PHI: f64 = f64::INFINITY;
/// A timeout that no test reaches.
const LONG_MS: u64 = 60_000;

/// Differences between the clusters of the tests.
#[derive(Clone)]
pub(crate) struct Plan {
    /// Region of each node, in order.
    pub(crate) regions: Vec<&'static str>,
    /// Whether the workers fetch copies. Otherwise only pulls do.
    pub(crate) workers: bool,
    /// Role of the last node.
    pub(crate) last_role: NodeRole,
    /// Disk space for the blobs that an edge node caches.
    pub(crate) cache_bytes: u64,
    /// Index of the node whose disk is full.
    pub(crate) full: Option<usize>,
    pub(crate) config: ReplicationConfig,
    pub(crate) sync_every_bytes: u64,
    /// Silence after which the leader commits a node as down.
    pub(crate) down_after_ms: u64,
}

impl Default for Plan {
    fn default() -> Self {
        let config = ReplicationConfig {
            backoff_ms: 50,
            stall_timeout_ms: 5_000,
            range_keep_ms: 600_000,
            // Only requests begin a scrub. Otherwise it may find the damage before a test reads it.
            scrub_bytes_per_second: 0,
            ..ReplicationConfig::default()
        };
        Self {
            regions: vec!["a", "b", "c"],
            workers: true,
            last_role: NodeRole::Full,
            cache_bytes: 1 << 30,
            full: None,
            config,
            sync_every_bytes: 1 << 20,
            down_after_ms: ConsensusConfig::default().down_after_ms,
        }
    }
}

impl Plan {
    /// Only pulls transfer blobs.
    pub(crate) fn without_workers() -> Self {
        Self { workers: false, ..Self::default() }
    }

    /// The last node has another role.
    pub(crate) fn with_last(role: NodeRole) -> Self {
        Self { last_role: role, ..Self::default() }
    }

    /// No source is given up while the test withholds its bytes, or the machine stalls.
    pub(crate) fn with_long_timeouts(self) -> Self {
        let config = ReplicationConfig { open_timeout_ms: LONG_MS, stall_timeout_ms: LONG_MS, ..self.config };
        Self { config, down_after_ms: LONG_MS, ..self }
    }

    /// A cut closes the connections in memory, so their own timeouts could only end because the machine is busy.
    fn peer_config(&self) -> portolan_peer::PeerConfig {
        let usual = portolan_peer::PeerConfig::default();
        portolan_peer::PeerConfig {
            connect_timeout_ms: LONG_MS,
            keepalive_timeout_ms: LONG_MS,
            bulk_keepalive_timeout_ms: LONG_MS,
            open_timeout_ms: usual.open_timeout_ms.max(self.config.open_timeout_ms),
            progress_timeout_ms: usual.progress_timeout_ms.max(self.config.stall_timeout_ms),
            ..usual
        }
    }
}

pub(crate) struct Node {
    pub(crate) id: NodeId,
    pub(crate) blobs: Arc<Blobs>,
    pub(crate) consensus: Arc<Consensus>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) replication: Arc<Replication>,
    pub(crate) tamper: Arc<Tamper>,
    stop: CancellationToken,
    server: JoinHandle<()>,
}

pub(crate) struct Cluster {
    plan: Plan,
    network: Arc<MemoryNetwork>,
    pub(crate) nodes: Vec<Node>,
    incarnations: Vec<u64>,
    // Dropped last.
    _root: tempfile::TempDir,
    root: PathBuf,
}

struct NoHello;

impl HelloHandler for NoHello {
    fn hello(&self, _call: HelloCall) -> HandlerFuture<'_, HelloReply> {
        Box::pin(std::future::ready(Ok(HelloReply::default())))
    }
}

struct NoUploads;

impl UploadHandler for NoUploads {
    fn forwarded(&self, _: PeerIdentity, _: UploadCall, _: WaitingBody) -> HandlerFuture<'_, UploadReply> {
        Box::pin(std::future::ready(Err(PeerError::NotFound)))
    }
}

impl Cluster {
    pub(crate) async fn start(plan: Plan) -> Self {
        let root = tempfile::tempdir().unwrap();
        let count = plan.regions.len();
        let path = root.path().to_owned();
        let mut cluster = Self {
            plan,
            network: MemoryNetwork::new(),
            nodes: Vec::new(),
            incarnations: vec![0; count],
            _root: root,
            root: path,
        };
        for index in 0..count {
            let node = cluster.launch(index).await;
            cluster.nodes.push(node);
        }
        cluster.nodes[0].consensus.initialize_if_first().await.unwrap();
        for node in &cluster.nodes {
            node.boot().await;
        }
        // All nodes must know each other, so that their plans agree, and consider each other healthy, because a node
        // that was not heard yet does not become a relay.
        for node in &cluster.nodes {
            until("all nodes are known", || node.known_nodes() == count).await;
            let others = || cluster.nodes.iter().filter(|other| other.id != node.id);
            until("all nodes are healthy", || {
                others().all(|other| node.peers.health().of(other.id) == PeerHealth::Healthy)
            })
            .await;
        }
        cluster
    }

    fn members(&self) -> Vec<StaticMember> {
        let member = |(index, region): (usize, &&'static str)| StaticMember {
            id: NodeId(index as u64 + 1),
            name: format!("n{}", index + 1),
            region: (*region).to_owned(),
            zone: String::new(),
            role: if index + 1 == self.plan.regions.len() { self.plan.last_role } else { NodeRole::Full },
            peer: address(index),
            voter: true,
        };
        self.plan.regions.iter().enumerate().map(member).collect()
    }

    async fn launch(&mut self, index: usize) -> Node {
        self.incarnations[index] += 1;
        let id = NodeId(index as u64 + 1);
        let dir = self.root.join(format!("n{}", id.0));
        let store = portolan_store::StoreConfig {
            reserve_bytes: if self.plan.full == Some(index) { u64::MAX / 2 } else { 0 },
            sync_every_bytes: self.plan.sync_every_bytes,
            cache_bytes: Some(self.plan.cache_bytes),
            ..portolan_store::StoreConfig::default()
        };
        let identity = self.identity(index);
        let local = LocalIdentity::known(identity.clone());
        let guard = IdentityTable::new(Arc::clone(&local));
        let peer_config = self.plan.peer_config();
        let connector = self.network.connector(&address(index));
        let peers = Peers::new(Arc::clone(&local), guard.clone(), connector, peer_config.clone());
        let local_node = LocalNode {
            cluster_id: identity.cluster_id,
            epoch: 0,
            id,
            storage_uuid: identity.storage_uuid,
            incarnation: identity.incarnation,
            version: "test".to_owned(),
            start: String::new(),
            starts_before: Vec::new(),
        };
        let consensus = Consensus::start(
            ConsensusConfig {
                suspect_phi: SUSPECT_PHI,
                down_after_ms: self.plan.down_after_ms,
                ..ConsensusConfig::default()
            },
            local_node,
            self.members(),
            open_when_closed(|| RaftLog::open(&dir, &store)).await,
            open_when_closed(|| StateDatabase::open(&dir, &store)).await,
            Arc::clone(&peers),
        )
        .await
        .unwrap();
        let blobs = Blobs::open(&dir, &store).unwrap();
        let mut config = self.plan.config.clone();
        if !self.plan.workers {
            config.max_unconfirmed = 0;
        }
        let me = NodeLocality { node: id, region: self.plan.regions[index].to_owned(), zone: String::new() };
        let replication =
            Replication::start(config, me, Arc::clone(&blobs), Arc::clone(&consensus), Arc::clone(&peers));
        let tamper = Tamper::new();
        tamper.wrap(replication.blob_handler());
        let handlers = Arc::new(OnceLock::new());
        let set = handlers.set(Handlers {
            questions: consensus.question_handlers(),
            raft: consensus.raft_handler(),
            cluster: consensus.cluster_handler(),
            blobs: Arc::new(Gate(Arc::clone(&tamper))),
            uploads: Arc::new(NoUploads),
            state: consensus.state_handler(),
            trust: Arc::new(ManualTrust),
        });
        assert!(set.is_ok());
        let stop = CancellationToken::new();
        let server = PeerServer::new(peer_config, local, guard, handlers, Arc::new(NoHello));
        let serving = server.serve(self.network.listen(&address(index)), stop.clone());
        let server = tokio::spawn(async move { serving.await.unwrap() });
        Node { id, blobs, consensus, peers, replication, tamper, stop, server }
    }

    /// Shuts a node down, and starts it on the same disk after `meanwhile`.
    pub(crate) async fn restart(&mut self, index: usize, meanwhile: impl FnOnce(&Self)) {
        self.restart_unknown(index, meanwhile).await;
        self.nodes[index].boot().await;
    }

    /// Like `restart`, but the cluster does not know the new start until [`Node::boot`].
    pub(crate) async fn restart_unknown(&mut self, index: usize, meanwhile: impl FnOnce(&Self)) {
        let node = self.nodes.remove(index);
        node.shutdown().await;
        meanwhile(self);
        let node = self.launch(index).await;
        self.nodes.insert(index, node);
    }

    /// Waits until every node knows a blob, because a node that does not know it yet is skipped as a source.
    pub(crate) async fn wait_known(&self, digest: &Digest) {
        for node in &self.nodes {
            node.wait_known(digest).await;
        }
    }

    /// Cuts the connections between two nodes, by their indexes.
    pub(crate) fn cut(&self, a: usize, b: usize) {
        self.network.cut(&address(a), &address(b));
    }

    pub(crate) fn heal(&self, a: usize, b: usize) {
        self.network.heal(&address(a), &address(b));
    }

    /// Returns the identity that a node sends to its peers.
    pub(crate) fn identity(&self, index: usize) -> PeerIdentity {
        let node = NodeId(index as u64 + 1);
        PeerIdentity {
            cluster_id: "test".to_owned(),
            epoch: 0,
            node,
            storage_uuid: format!("storage-{node}"),
            incarnation: self.incarnations[index],
            boot: String::new(),
            past: FolderHistory::default(),
        }
    }

    /// Returns the names of all files of a digest, including checksum files.
    pub(crate) fn names_beside(&self, index: usize, digest: &Digest) -> Vec<String> {
        let hex = digest.hex();
        let folder = self.root.join(format!("n{}/blobs/sha256/{}", index + 1, &hex[..2]));
        let names = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
        names.filter(|name| name.starts_with(&hex)).collect()
    }

    /// Flips a bit in a blob file without the node's knowledge.
    pub(crate) fn damage(&self, index: usize, digest: &Digest, file: FileId) {
        let path = self.path_of(index, digest, file);
        let mut bytes = std::fs::read(&path).unwrap();
        bytes[1000] ^= 1;
        std::fs::write(&path, bytes).unwrap();
    }

    /// Truncates a blob file without the node's knowledge.
    pub(crate) fn truncate(&self, index: usize, digest: &Digest, file: FileId, len: u64) {
        let path = self.path_of(index, digest, file);
        std::fs::File::options().write(true).open(path).unwrap().set_len(len).unwrap();
    }

    /// Commits a small blob whose file is written without a sync, so that a test can afford a thousand of them.
    pub(crate) async fn push_unsynced(&self, index: usize, seed: u64, file: FileId) -> Digest {
        let bytes = random(seed, 16);
        let digest = Digest::sha256_of(&bytes);
        std::fs::write(self.path_of(index, &digest, file), &bytes).unwrap();

        let node = &self.nodes[index];
        let store = StoreId::from(node.id);
        let size = bytes.len() as u64;
        let command = Command::CommitBlob { repo: repo(), digest, size, store, file, pin_ms: 3_600_000, sums: None };
        let outcome = node.propose(command).await;
        assert!(matches!(outcome, Outcome::BlobCommitted { .. }), "{outcome:?}");
        digest
    }

    fn path_of(&self, index: usize, digest: &Digest, file: FileId) -> PathBuf {
        let hex = digest.hex();
        let folder = self.root.join(format!("n{}/blobs/sha256/{}", index + 1, &hex[..2]));
        folder.join(format!("{hex}.{}", ulid::Ulid(file.0)))
    }

    /// Commits a blob at one of its targets. It is chosen so that some node is not a target, and the index of that node
    /// is returned.
    pub(crate) async fn push_with_outsider(&self) -> (Digest, usize) {
        let stores: Vec<StoreId> = self.nodes.iter().map(|node| StoreId::from(node.id)).collect();
        let state = self.nodes[0].consensus.local();
        for seed in 0.. {
            let bytes = random(seed, 3 << 20);
            let digest = Digest::sha256_of(&bytes);
            let targets = state
                .read(|view| Topology::read(view).map(|topology| targets(&digest, &topology, &Policy::default())))
                .unwrap();
            let outsider = stores.iter().position(|store| !targets.contains(store));
            let holder = stores.iter().position(|store| targets.contains(store));
            if let (Some(outsider), Some(holder)) = (outsider, holder) {
                self.nodes[holder].push(&bytes).await;
                return (digest, outsider);
            }
        }
        unreachable!("every node is a target of every blob");
    }

    pub(crate) async fn shutdown(self) {
        for node in self.nodes {
            node.shutdown().await;
        }
    }
}

impl Node {
    /// Commits the start of this node.
    pub(crate) async fn boot(&self) {
        for command in self.consensus.boot_commands(NEWEST) {
            assert_eq!(self.propose(command).await, Outcome::Done);
        }
    }

    fn known_nodes(&self) -> usize {
        self.consensus.local().read(|view| query::nodes(view)).unwrap().len()
    }

    /// Commits a blob at this node, like an upload.
    pub(crate) async fn push(&self, bytes: &[u8]) -> Digest {
        self.commit(repo(), bytes, true).await
    }

    /// Commits a blob without a checksum table, like older versions.
    pub(crate) async fn push_without_sums(&self, bytes: &[u8]) -> Digest {
        self.commit(repo(), bytes, false).await
    }

    /// Commits a blob at this node in another repository.
    pub(crate) async fn push_to(&self, repo: &str, bytes: &[u8]) -> Digest {
        self.commit(repo.parse().unwrap(), bytes, true).await
    }

    async fn commit(&self, repo: RepoName, bytes: &[u8], summed: bool) -> Digest {
        let stored = self.store_unrecorded(bytes);
        let digest = stored.digest;
        let command = Command::CommitBlob {
            repo,
            digest,
            size: stored.size,
            store: StoreId::from(self.id),
            file: stored.file,
            pin_ms: 3_600_000,
            sums: summed.then_some(stored.sums),
        };
        let outcome = self.consensus.propose(command, Instant::now() + TIMEOUT).await.unwrap();
        assert!(matches!(outcome, Outcome::BlobCommitted { .. }), "{outcome:?}");
        digest
    }

    /// Creates a blob file without a location, like an upload that ends before its commit.
    pub(crate) fn store_unrecorded(&self, bytes: &[u8]) -> StoredFile {
        let digest = Digest::sha256_of(bytes);
        let name = format!("{}-{}", self.id, digest.hex());
        let mut part = self.blobs.parts(PartKind::Upload).create(&name, Algorithm::Sha256, b"").unwrap();
        part.append(bytes).unwrap();
        part.seal(&digest).unwrap()
    }

    /// Sets the number of regions that pushes wait for.
    pub(crate) async fn set_ack(&self, regions: u32) {
        let ack = Some(AckPolicy { regions, copies: 1 });
        self.set_policy(PolicyRow { ack, ..PolicyRow::default() }).await;
    }

    /// Sets the policy of all repositories.
    pub(crate) async fn set_policy(&self, policy: PolicyRow) {
        self.set_policy_of("", policy).await;
    }

    /// Sets the policy of the repositories with this prefix.
    pub(crate) async fn set_policy_of(&self, prefix: &str, policy: PolicyRow) {
        let command = Command::SetPolicy { prefix: RepoPrefix::parse(prefix).unwrap(), policy };
        assert_eq!(self.propose(command).await, Outcome::Done);
    }

    /// Returns the number of files of the blob on this node's disk, with or without a location.
    pub(crate) fn on_disk(&self, digest: &Digest) -> usize {
        self.blobs.files_of(digest).unwrap().len()
    }

    /// Commits the state of a node, by its index.
    pub(crate) async fn set_node_state(&self, index: usize, state: NodeState) {
        let command = Command::SetNodeState { node: NodeId(index as u64 + 1), incarnation: 1, state };
        assert_eq!(self.propose(command).await, Outcome::Done);
    }

    pub(crate) async fn propose(&self, command: Command) -> Outcome {
        self.consensus.propose(command, Instant::now() + TIMEOUT).await.unwrap()
    }

    /// Opens a blob once the state of this node knows it.
    pub(crate) async fn open(&self, digest: &Digest) -> OpenedBlob {
        self.wait_known(digest).await;
        self.replication.open(digest, None).await.unwrap()
    }

    pub(crate) async fn wait_known(&self, digest: &Digest) {
        until("the blob is known", || self.holders(digest) > 0).await;
    }

    /// Returns the files that are recorded for this node, according to its own state.
    pub(crate) fn recorded(&self, digest: &Digest) -> Vec<FileId> {
        let own = StoreId::from(self.id);
        let all = self.consensus.local().read(|view| query::locations(view, digest)).unwrap();
        all.iter().filter(|location| location.store == own).map(|location| location.file).collect()
    }

    /// Returns the number of copies that this node knows.
    pub(crate) fn holders(&self, digest: &Digest) -> usize {
        self.consensus.local().read(|view| query::locations(view, digest)).unwrap().len()
    }

    /// Waits until this node has a recorded copy of the blob, and verifies it.
    pub(crate) async fn wait_recorded(&self, digest: &Digest) -> FileId {
        until("the copy is recorded", || !self.recorded(digest).is_empty()).await;
        let file = self.recorded(digest)[0];
        self.blobs.verify_whole(digest, file).unwrap();
        file
    }

    async fn shutdown(self) {
        self.replication.shutdown().await;
        self.stop.cancel();
        self.server.await.unwrap();
        self.consensus.shutdown().await;
    }
}

/// Reads a body to its end.
pub(crate) async fn read_all(body: OpenedBlob) -> Result<Vec<u8>, portolan_replication::BlobReadError> {
    let mut stream = body.stream;
    let mut all = Vec::new();
    while let Some(bytes) = tokio::time::timeout(TIMEOUT, stream.next()).await.expect("no bytes within the timeout") {
        all.extend_from_slice(&bytes?);
    }
    Ok(all)
}

/// Reads at least this number of bytes from a body.
pub(crate) async fn read_first(body: &mut OpenedBlob, count: u64) -> Vec<u8> {
    let mut received = Vec::new();
    while (received.len() as u64) < count {
        let next = tokio::time::timeout(TIMEOUT, body.stream.next()).await.expect("no bytes within the timeout");
        received.extend_from_slice(&next.expect("the stream ended early").unwrap());
    }
    received
}

/// The repository of all pushes.
pub(crate) fn repo() -> RepoName {
    "test/repo".parse().unwrap()
}

/// Returns bytes that can be neither compressed nor deduplicated. Each test uses its own seeds.
pub(crate) fn random(seed: u64, len: usize) -> Vec<u8> {
    let mut bytes = vec![0; len];
    StdRng::seed_from_u64(seed).fill_bytes(&mut bytes);
    bytes
}

/// Waits for a condition, for at most [`TIMEOUT`].
pub(crate) async fn until(what: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "condition not met in time: {what}");
        sleep(Duration::from_millis(10)).await;
    }
}

fn address(index: usize) -> String {
    format!("n{}:7000", index + 1)
}

/// Opens a database. After a shutdown, a task of the earlier start may hold its lock for a moment, because the process
/// has not ended.
async fn open_when_closed<T>(open: impl Fn() -> Result<T, StoreError>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match open() {
            Err(error) if format!("{error:?}").contains("lock hold") && Instant::now() < deadline => {
                sleep(Duration::from_millis(20)).await;
            }
            result => return result.unwrap(),
        }
    }
}
