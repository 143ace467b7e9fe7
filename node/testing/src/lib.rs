//! A cluster in one process, for the tests of this crate and of those that use it. Everything is real except the
//! network between the nodes, which is in memory and can be cut, and some timeouts, which are longer.

pub mod plain_http;
use bytes::Bytes;
use portolan_auth::{AdminToken, AuthConfig};
use portolan_consensus::{Consensus, LocalNode, StaticMember};
use portolan_meta::command::{AuthorityCommand, Command, ManifestBytes, PutManifest};
use portolan_meta::family::Family;
use portolan_meta::id::NodeId;
use portolan_meta::key;
use portolan_meta::level;
use portolan_meta::outcome::Outcome;
use portolan_meta::query;
use portolan_meta::row::{AuthorityRow, Child, ChildKind, ManifestPlace, NodeRole};
use portolan_meta::view::{RowWrite, ViewError, Writes};
use portolan_oci::{Digest, Reference, RepoName, media_type};
use portolan_peer::{FolderHistory, Handlers, ManualTrust, MemoryNetwork, MemoryNode, PeerIdentity, PeerTrust};
use portolan_registry::config::{DeleteSettings, ReadSettings};
use portolan_registry::{AccessSetup, LowerLayers, Registry, RegistryConfig, RegistryError, UploadId, UploadProgress};
use portolan_replication::{NodeLocality, Replication, ReplicationConfig};
use portolan_store::{Blobs, RaftLog, StateDatabase};
use portolan_trust::KeyFingerprint;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;
use tokio::time::Instant;
use ulid::Ulid;

/// Time limit for everything that a test waits for.
pub const TIMEOUT: Duration = Duration::from_millis(TIMEOUT_MS);

const TIMEOUT_MS: u64 = 30_000;

/// The admin token of all nodes.
pub const ADMIN_TOKEN: &str = "s3cret";

/// Name of the CA of the cluster, from which its key follows.
const AUTHORITY: &str = "first";
/// Name of the CA that replaces it.
const NEXT_AUTHORITY: &str = "second";

/// The default settings, with longer timeouts where an expired one changes the response or adds a warning: a busy
/// machine that stalls for a second must not look like a missing leader or node. A test that cuts off a leader or a
/// node sets these timeouts itself.
#[must_use]
pub fn config() -> RegistryConfig {
    RegistryConfig {
        reads: ReadSettings { linearizable_timeout_ms: TIMEOUT_MS, ..ReadSettings::default() },
        deletes: DeleteSettings { fence_timeout_ms: TIMEOUT_MS, ..DeleteSettings::default() },
        ..RegistryConfig::default()
    }
}

/// Configuration of a test cluster.
#[derive(Clone, Debug)]
pub struct Setup {
    /// A cluster refuses an upstream with its own id.
    pub cluster_id: &'static str,
    /// Number of nodes. All are voters.
    pub nodes: u64,
    /// Whether all nodes are in one region. Otherwise each has its own.
    pub one_region: bool,
    /// The committed level at the start of the cluster.
    pub level: u32,
    /// Whether the cluster has its own CA, unless the level is too low. Otherwise an operator creates the certificates.
    pub has_authority: bool,
    /// What the nodes demand of their clients.
    pub auth: AuthConfig,
    /// Settings of the registry; by default [`config`].
    pub registry: RegistryConfig,
    /// Settings of the store.
    pub store: portolan_store::StoreConfig,
    /// Settings of consensus.
    pub consensus: portolan_consensus::ConsensusConfig,
}

impl Default for Setup {
    fn default() -> Self {
        Self {
            cluster_id: "test",
            nodes: 1,
            one_region: false,
            level: level::NEWEST,
            has_authority: true,
            auth: AuthConfig::default(),
            registry: config(),
            store: portolan_store::StoreConfig { reserve_bytes: 1 << 20, ..portolan_store::StoreConfig::default() },
            consensus: portolan_consensus::ConsensusConfig {
                ping_interval_ms: 100,
                ..portolan_consensus::ConsensusConfig::default()
            },
        }
    }
}

/// A cluster in this process. [`Cluster::stop`] ends it. Its folders are removed when it is dropped.
pub struct Cluster {
    setup: Setup,
    network: Arc<MemoryNetwork>,
    folders: Vec<TempDir>,
    starts: Vec<u64>,
    nodes: Vec<Option<Node>>,
}

struct Node {
    registry: Arc<Registry>,
    layers: LowerLayers,
    log: Arc<RaftLog>,
    state: Arc<StateDatabase>,
    transport: MemoryNode,
}

fn address(node: u64) -> String {
    format!("n{node}:7000")
}

/// A CA, as the state has it. Nothing reads its certificate, because the network is in memory.
fn authority(name: &str) -> AuthorityRow {
    let key = KeyFingerprint::of(name.as_bytes()).0;
    AuthorityRow { key, certificate: format!("certificate of {name}"), chain: String::new() }
}

fn index(node: u64) -> usize {
    usize::try_from(node - 1).expect("tests have few nodes")
}

impl Cluster {
    /// Starts the nodes `1..=n`, and waits until every node knows the start of each.
    ///
    /// # Panics
    /// If a step fails.
    pub async fn start(setup: Setup) -> Self {
        let cluster = Self::start_unannounced(setup).await;
        for node in 1..=cluster.setup.nodes {
            cluster.boot(node).await;
        }
        // A proposal returns when its own node has applied it. The other nodes may be behind.
        let deadline = Instant::now() + TIMEOUT;
        for node in 1..=cluster.setup.nodes {
            let known = || cluster.layers(node).consensus.local().read(query::nodes).expect("the state is readable");
            while known().len() < cluster.nodes.len() {
                assert!(Instant::now() < deadline, "node {node} knows only {:?}", known());
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }
        cluster
    }

    /// Starts the nodes `1..=n` of a new cluster, which has a leader but no record of their starts.
    /// [`Cluster::announce`] adds it.
    ///
    /// # Panics
    /// If a step fails.
    pub async fn start_unannounced(setup: Setup) -> Self {
        let count = setup.nodes;
        let mut cluster = Self {
            network: MemoryNetwork::new(),
            folders: (0..count).map(|_| tempfile::tempdir().expect("a temporary folder can be created")).collect(),
            starts: (0..count).map(|_| 0).collect(),
            nodes: (0..count).map(|_| None).collect(),
            setup,
        };
        for node in 1..=count {
            cluster.open(node).await;
        }
        let first = cluster.layers(1);
        first.consensus.initialize_if_first().await.expect("a fresh group can be initialised");
        // Must precede the boots, which would create the cluster at the newest level.
        let level = cluster.setup.level;
        cluster
            .propose(Command::InitCluster { cluster_id: cluster.setup.cluster_id.to_owned(), epoch: 0, level })
            .await;
        if cluster.setup.has_authority && level >= level::TRUST {
            cluster.propose_authority(AuthorityCommand::Record(authority(AUTHORITY))).await;
        }
        cluster
    }

    /// The registry of a node.
    ///
    /// # Panics
    /// If the node is not running.
    #[must_use]
    pub fn registry(&self, node: u64) -> Arc<Registry> {
        Arc::clone(&self.nodes[index(node)].as_ref().expect("the node runs").registry)
    }

    /// The lower layers of a node.
    ///
    /// # Panics
    /// If the node is not running.
    #[must_use]
    pub fn layers(&self, node: u64) -> LowerLayers {
        self.nodes[index(node)].as_ref().expect("the node runs").layers.clone()
    }

    /// The rows that clients can change, as text.
    ///
    /// # Panics
    /// If the state cannot be read.
    #[must_use]
    pub fn state_rows(&self, node: u64) -> Vec<String> {
        let (state, mut texts) = (self.layers(node).consensus.local(), Vec::new());
        for family in [Family::Sys, Family::Tags, Family::Manifests, Family::Blobs] {
            let rows = state.read(|view| view.scan(family, &[], None, usize::MAX)).expect("the state is readable");
            texts.extend(
                rows.iter().map(|(key, value)| format!("{family:?} {} = {}", key.escape_ascii(), value.escape_ascii())),
            );
        }
        texts
    }

    /// The manifest with a tag or a digest, as the state of a node has it now.
    ///
    /// # Panics
    /// If the node is not running, or if its state cannot be read.
    #[must_use]
    pub fn manifest(&self, node: u64, repo: &RepoName, reference: &Reference) -> Option<Digest> {
        let found = self.layers(node).consensus.local().read(|view| query::resolve(view, repo, reference));
        found.expect("the state is readable").map(|manifest| manifest.digest)
    }

    /// Whether the repository shows a blob of which a copy is left, according to the state of a node.
    ///
    /// # Panics
    /// If the node is not running, or if its state cannot be read.
    #[must_use]
    pub fn has_blob(&self, node: u64, repo: &RepoName, digest: &Digest) -> bool {
        let found = self.layers(node).consensus.local().read(|view| {
            let is_visible = query::visible_blob(view, repo, digest)?.is_some();
            Ok::<_, ViewError>(is_visible && !query::locations(view, digest)?.is_empty())
        });
        found.expect("the state is readable")
    }

    /// The data folder of a node.
    #[must_use]
    pub fn folder(&self, node: u64) -> &Path {
        self.folders[index(node)].path()
    }

    /// Gives a node master keys as a reload does, one for each number. Returns the fingerprint of the first one.
    ///
    /// # Panics
    /// If the list is empty.
    pub fn load_master_keys(&self, node: u64, numbers: &[u8]) -> String {
        let lines: Vec<_> = numbers.iter().map(|number| format!("{number:064x}")).collect();
        let keys = portolan_keyring::MasterKeys::parse(lines.join("\n").as_bytes()).expect("the keys are valid");
        self.layers(node).blobs.keyring().set_masters(keys.clone());
        keys.fingerprints().remove(0)
    }

    /// Disconnects a node from all others.
    pub fn cut(&self, node: u64) {
        for other in (1..=self.setup.nodes).filter(|other| *other != node) {
            self.network.cut(&address(node), &address(other));
        }
    }

    /// Reconnects a node to all others.
    pub fn heal(&self, node: u64) {
        for other in (1..=self.setup.nodes).filter(|other| *other != node) {
            self.network.heal(&address(node), &address(other));
        }
    }

    /// Requests the same upload session from another node twice, as after a lost response.
    ///
    /// # Panics
    /// If a node is not running.
    pub async fn begin_twice(
        &self,
        from: u64,
        owner: u64,
        repo: &RepoName,
    ) -> [Result<UploadProgress, RegistryError>; 2] {
        let from = self.registry(from);
        let id = UploadId { node: NodeId(owner), session: Ulid::generate() };
        [from.uploads.begin_at_node(repo, id).await, from.uploads.begin_at_node(repo, id).await]
    }

    /// Restarts a node on its folder, without a record of the new start in the cluster.
    ///
    /// # Panics
    /// As [`Cluster::start`].
    pub async fn reopen(&mut self, node: u64) {
        self.end(node).await;
        self.open(node).await;
    }

    /// Records the start of a node in the cluster, as every node does after its start.
    ///
    /// # Panics
    /// If the command is not committed in time.
    pub async fn announce(&self, node: u64) {
        self.boot(node).await;
    }

    /// Restarts a node on its folder.
    ///
    /// # Panics
    /// As [`Cluster::start`].
    pub async fn restart(&mut self, node: u64) {
        self.reopen(node).await;
        self.boot(node).await;
    }

    /// Stops a node, and damages the entry of an image in the trash in its state. [`Cluster::restart`] starts the node
    /// again.
    ///
    /// # Panics
    /// If the repository does not exist, or if the state cannot be changed.
    pub async fn damage_trash(&mut self, node: u64, repo: &str, image: &Digest) {
        self.end(node).await;
        let repo: RepoName = repo.parse().expect("a name");
        let state = StateDatabase::open(self.folder(node), &self.setup.store).expect("the state opens");
        let row = state.read(|view| query::repo(view, &repo)).expect("the state is readable");
        let place = ManifestPlace { repo: row.expect("the repository exists").id, digest: *image };
        // MessagePack does not use this byte.
        let damaged = RowWrite::Put(Family::Sys, key::deletion::trash(&place), vec![0xc1]);
        state.write(&Writes { rows: vec![damaged], ..Writes::default() }, &[]).expect("the state accepts the row");
        state.flush().expect("the state is flushed");
    }

    /// Puts an image as the first release does: it protects these blobs, but no layers that need not be pushed.
    ///
    /// # Panics
    /// If the cluster refuses the manifest.
    pub async fn put_as_first_release(&self, repo: &str, tag: &str, bytes: &[u8], blobs: &[Digest]) {
        let child = |digest: &Digest| Child { digest: *digest, size: 0, kind: ChildKind::Blob };
        let put = PutManifest {
            repo: repo.parse().expect("a name"),
            digest: Digest::sha256_of(bytes),
            media_type: media_type::OCI_MANIFEST.to_owned(),
            size: bytes.len() as u64,
            bytes: ManifestBytes::Inline(Bytes::copy_from_slice(bytes)),
            children: blobs.iter().map(child).collect(),
            subject: None,
            artifact_type: None,
            annotations: BTreeMap::new(),
            tags: vec![tag.parse().expect("a tag")],
            by: String::new(),
            absent: Vec::new(),
            groups: 0,
            is_durable: false,
            condition: None,
            evidence: Default::default(),
        };
        let outcome = self.propose(Command::PutManifest(Box::new(put))).await;
        assert!(matches!(outcome, Outcome::ManifestPut { .. }), "{outcome:?}");
    }

    /// Raises the committed level, as the end of an upgrade does.
    ///
    /// # Panics
    /// If the cluster refuses the level.
    pub async fn raise_level(&self, level: u32) {
        assert_eq!(self.propose(Command::RaiseLevel { level }).await, Outcome::Done);
    }

    /// Begins the replacement of the cluster's CA that an operator has requested, as the leader does.
    ///
    /// # Panics
    /// If the cluster refuses the new CA.
    pub async fn introduce_authority(&self) {
        self.propose_authority(AuthorityCommand::Introduce(authority(NEXT_AUTHORITY))).await;
    }

    /// Lets a node report that it accepts the new CA and has its key.
    ///
    /// # Panics
    /// If the node is not running.
    pub fn accept_next_authority(&self, node: u64) {
        let keys = [AUTHORITY, NEXT_AUTHORITY].map(|name| KeyFingerprint::of(name.as_bytes()));
        let trust = PeerTrust { roots: keys.to_vec(), issuer: Some(keys[0]), signers: keys.to_vec() };
        self.layers(node).consensus.set_trust(trust);
    }

    async fn propose_authority(&self, command: AuthorityCommand) {
        assert_eq!(self.propose(Command::Authority(Box::new(command))).await, Outcome::Done);
    }

    async fn propose(&self, command: Command) -> Outcome {
        let proposed = self.layers(1).consensus.propose(command, Instant::now() + TIMEOUT).await;
        proposed.expect("the cluster accepts commands")
    }

    /// Stops all nodes.
    pub async fn stop(mut self) {
        for node in 1..=self.setup.nodes {
            self.end(node).await;
        }
    }

    async fn boot(&self, node: u64) {
        let consensus = &self.layers(node).consensus;
        for command in consensus.boot_commands(level::NEWEST) {
            consensus.propose(command, Instant::now() + TIMEOUT).await.expect("a node can announce itself");
        }
    }

    async fn end(&mut self, node: u64) {
        let Some(node) = self.nodes[index(node)].take() else { return };
        let Node { registry, layers, log, state, transport } = node;
        registry.shutdown().await;
        layers.replication.shutdown().await;
        layers.consensus.shutdown().await;
        transport.stop().await;
        layers.peers.set_members(Vec::new());
        drop((registry, layers));
        let deadline = Instant::now() + TIMEOUT;
        while Arc::strong_count(&log) > 1 || Arc::strong_count(&state) > 1 {
            assert!(Instant::now() < deadline, "the stores are still open");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        log.close();
    }

    async fn open(&mut self, node: u64) {
        self.starts[index(node)] += 1;
        let local = LocalNode {
            cluster_id: self.setup.cluster_id.to_owned(),
            epoch: 0,
            id: NodeId(node),
            storage_uuid: format!("folder-{node}"),
            incarnation: self.starts[index(node)],
            version: "0.0.0".to_owned(),
            start: String::new(),
            starts_before: Vec::new(),
        };
        let folder = self.folder(node);
        let log = RaftLog::open(folder, &self.setup.store).expect("the log opens");
        let state = StateDatabase::open(folder, &self.setup.store).expect("the state opens");
        let blobs = Blobs::open(folder, &self.setup.store).expect("the blobs open");
        let identity = PeerIdentity {
            cluster_id: local.cluster_id.clone(),
            epoch: local.epoch,
            node: local.id,
            storage_uuid: local.storage_uuid.clone(),
            incarnation: local.incarnation,
            boot: String::new(),
            past: FolderHistory::default(),
        };
        let transport = MemoryNode::start(&self.network, &address(node), identity);
        let peers = Arc::clone(&transport.peers);
        let (own_log, own_state) = (Arc::clone(&log), Arc::clone(&state));
        let settings = self.setup.consensus.clone();
        let started = Consensus::start(settings, local, self.members(), own_log, own_state, Arc::clone(&peers));
        let consensus = started.await.expect("consensus starts");
        let locality = NodeLocality { node: NodeId(node), region: self.region(node), zone: String::new() };
        // Only requests begin a scrub. Otherwise it may find the damage before a test reads it.
        let settings = ReplicationConfig { scrub_bytes_per_second: 0, ..ReplicationConfig::default() };
        let own = (Arc::clone(&blobs), Arc::clone(&consensus), Arc::clone(&peers));
        let replication = Replication::start(settings, locality, own.0, own.1, own.2);
        let layers = LowerLayers { consensus, replication, blobs, peers };
        let access = self.access_setup(node);
        let registry = Registry::start(self.setup.registry.clone(), layers.clone(), access);
        transport.set_handlers(Handlers {
            raft: layers.consensus.raft_handler(),
            cluster: layers.consensus.cluster_handler(),
            blobs: layers.replication.blob_handler(),
            uploads: registry.uploads.handler(),
            questions: registry.question_handlers(),
            state: layers.consensus.state_handler(),
            trust: Arc::new(ManualTrust),
        });
        self.nodes[index(node)] = Some(Node { registry, layers, log, state, transport });
    }

    fn access_setup(&self, node: u64) -> AccessSetup {
        AccessSetup {
            join_options: String::new(),
            auth: self.setup.auth.clone(),
            admin: AdminToken::new(ADMIN_TOKEN),
            data_dir: self.folder(node).to_owned(),
            node: format!("n{node}"),
            region: self.region(node),
            // The other loopback addresses are those of other machines.
            is_own_address: |address| address == Ipv4Addr::LOCALHOST,
        }
    }

    fn region(&self, node: u64) -> String {
        format!("r{}", if self.setup.one_region { 1 } else { node })
    }

    fn members(&self) -> Vec<StaticMember> {
        (1..=self.setup.nodes)
            .map(|node| StaticMember {
                id: NodeId(node),
                name: format!("n{node}"),
                region: self.region(node),
                zone: String::new(),
                role: NodeRole::Full,
                peer: address(node),
                voter: true,
            })
            .collect()
    }
}
