//! A gated cache beside the clients of a run. Its upstream keeps publishing signed and unsigned images, its gate keeps
//! changing, its images are deleted, and each node has a client that pulls by tag and digest.

mod gate;
mod publisher;

use super::pipeline::{retry, start_upstream};
use crate::Result;
use crate::history::Micros;
use crate::invariants::{CacheAnswer, CacheGateChange, CacheHistory, CachePull, UpstreamImage};
use crate::workload::Clock;
use futures::future::try_join_all;
use gate::{CacheGate, GateSetter, PARTNER, VENDOR};
use parking_lot::Mutex;
use portolan_test_kit::client::{Failure, Registry};
use portolan_test_kit::cluster::Cluster;
use publisher::{Publication, Publisher};
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use reqwest::{Method, StatusCode};
use serde_json::json;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const PREFIX: &str = "gated";
const REPO: &str = "gated/app";

/// The signers of new images, of which each entry is equally likely.
const SIGNERS: [Option<&str>; 4] = [Some(VENDOR), Some(VENDOR), Some(PARTNER), None];
/// Number of images that the clients pull. Older ones are deleted, so that the cache does not grow in a long run.
const KEPT_IMAGES: usize = 24;
/// Number of the newest images, which get half of the pulls. The gate has yet to decide on most of them.
const NEW_IMAGES: usize = 4;
/// Maximum number of tags and digests that are pulled at the end.
const VERIFIED_REFERENCES: usize = 200;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const PUBLISH_PAUSE: Duration = Duration::from_millis(800);
const DELETE_PAUSE: Duration = Duration::from_millis(1_500);
const GATE_PAUSE_MS: Range<u64> = 1_500..4_000;
/// Mean time between two random pulls in the whole cluster.
const PULL_INTERVAL: Duration = Duration::from_millis(50);

/// A cache with its first gate, and no clients yet.
pub(super) struct GatedCache {
    upstream: Cluster,
    nodes: Vec<Registry>,
    publisher: Publisher,
    gate: GateSetter,
}

impl GatedCache {
    pub(super) async fn set_up(cluster: &Cluster) -> Result<Self> {
        // Nodes remember refusals for this time, so an image often passes while another node remembers one.
        let upstream = start_upstream(cluster, PREFIX, &["--check", "1s"]).await?;
        let publisher = Publisher::new(upstream.registry(0));

        let admin = |at| cluster.admin_registry(at, REQUEST_TIMEOUT).with_admin_token(&cluster.nodes()[at].data);
        let nodes: Vec<Registry> = (0..cluster.nodes().len()).map(admin).collect();
        for (name, key) in &publisher.keys {
            let path = format!("signers?prefix={PREFIX}&name={name}");
            nodes[0].admin(Method::PUT, &path, Some(&json!({"key": key.public()}))).await?.error_for_status()?;
        }

        let gate = GateSetter::new(cluster, PREFIX);
        gate.set(CacheGate::SIGNED).await?;
        Ok(Self { upstream, nodes, publisher, gate })
    }

    pub(super) fn start(self, seed: u64, clock: Clock) -> RunGatedCache {
        let first = CacheGateChange { start: Micros(0), end: Micros(0), signers: CacheGate::SIGNED.required_signers() };
        let (stop, stopped) = watch::channel(false);
        let clients = CacheClients {
            nodes: self.nodes,
            publisher: self.publisher,
            gate: self.gate,
            clock,
            stopped,
            attempts: AtomicUsize::new(0),
            published: Mutex::default(),
            served: watch::Sender::new(Vec::new()),
            history: Mutex::new(CacheHistory { gates: vec![first], ..CacheHistory::default() }),
        };

        let mut task = JoinSet::new();
        task.spawn(Box::pin(clients.run(seed)));
        RunGatedCache { stop, task, _upstream: self.upstream }
    }
}

/// A gated cache with running clients. Dropping it stops them and the upstream.
pub(super) struct RunGatedCache {
    stop: watch::Sender<bool>,
    task: JoinSet<CacheHistory>,
    _upstream: Cluster,
}

impl RunGatedCache {
    /// Stops the clients, closes the gate, and pulls the served images at every node.
    pub(super) async fn finish(&mut self) -> Result<CacheHistory> {
        self.stop.send_replace(true);
        Ok(self.task.join_next().await.ok_or("the clients of the cache have ended already")??)
    }
}

struct CacheClients {
    nodes: Vec<Registry>,
    publisher: Publisher,
    gate: GateSetter,
    clock: Clock,
    stopped: watch::Receiver<bool>,
    /// Number of attempts so far, which selects the node for the next one.
    attempts: AtomicUsize,
    /// The images that are complete at the upstream, the oldest first.
    published: Mutex<Vec<Arc<Publication>>>,
    /// The tags and digests that a node has served, in the order of their first 200.
    served: watch::Sender<Vec<String>>,
    history: Mutex<CacheHistory>,
}

impl CacheClients {
    async fn run(self, seed: u64) -> CacheHistory {
        let failure = self.load_and_verify(StdRng::seed_from_u64(seed)).await.err();

        let mut history = self.history.into_inner();
        history.failures.extend(failure.map(|error| error.to_string()));
        history
    }

    async fn load_and_verify(&self, mut seeds: StdRng) -> Result<()> {
        let mut random = || StdRng::seed_from_u64(seeds.random());
        let pullers: Vec<_> = (0..self.nodes.len()).map(|node| self.keep_pulling(node, random())).collect();
        let publisher = self.keep_publishing(random());
        let changer = self.keep_changing_gate(random());

        tokio::try_join!(try_join_all(pullers), publisher, changer, self.keep_deleting())?;
        self.verify().await
    }

    /// Waits for a time, and returns false if the run has ended.
    async fn continues_after(&self, pause: Duration) -> bool {
        let mut stopped = self.stopped.clone();
        timeout(pause, stopped.wait_for(|stop| *stop)).await.is_err()
    }

    fn next_node(&self) -> usize {
        self.attempts.fetch_add(1, Ordering::Relaxed) % self.nodes.len()
    }

    async fn keep_publishing(&self, mut random: StdRng) -> Result<()> {
        while self.continues_after(PUBLISH_PAUSE).await {
            self.publish(SIGNERS[random.random_range(0..SIGNERS.len())]).await?;
        }
        Ok(())
    }

    /// Returns the digest of the new image.
    async fn publish(&self, signer: Option<&'static str>) -> Result<String> {
        let number = self.published.lock().len();
        let publication = Arc::new(self.publisher.build(number, signer));
        self.record_publication(&publication);

        retry("the push to the upstream", || self.publisher.push(&publication)).await?;
        self.published.lock().push(Arc::clone(&publication));
        Ok(publication.root().to_string())
    }

    fn record_publication(&self, publication: &Publication) {
        let image = UpstreamImage { published: self.clock.now(), signer: publication.signer.map(str::to_owned) };

        let mut history = self.history.lock();
        history.images.extend(publication.manifests().into_iter().map(|digest| (digest, image.clone())));
        history.blobs.extend(publication.blobs());
    }

    /// Sets each gate once before it repeats one.
    async fn keep_changing_gate(&self, mut random: StdRng) -> Result<()> {
        loop {
            let mut gates = CacheGate::ALL;
            gates.shuffle(&mut random);

            for gate in gates {
                let pause = Duration::from_millis(random.random_range(GATE_PAUSE_MS));
                if !self.continues_after(pause).await {
                    return Ok(());
                }
                self.set_gate(gate).await?;
            }
        }
    }

    async fn set_gate(&self, gate: CacheGate) -> Result<()> {
        let start = self.clock.now();
        let result = self.gate.set(gate).await;

        // A failed change may have taken effect too.
        let change = CacheGateChange { start, end: self.clock.now(), signers: gate.required_signers() };
        self.history.lock().gates.push(change);
        result
    }

    /// Deletes images that the clients still pull, and all older ones.
    async fn keep_deleting(&self) -> Result<()> {
        let mut retired = 0;
        while self.continues_after(DELETE_PAUSE).await {
            let mut images = {
                let published = self.published.lock();
                published[retired..published.len().saturating_sub(KEPT_IMAGES)].to_vec()
            };
            retired += images.len();
            images.extend(self.last_pulled_image());

            for image in images {
                retry("the deletion", || self.delete(&image)).await?;
            }
        }
        Ok(())
    }

    /// The image of the latest pull that got a 200 or a 403. A random one would often not be in the cache.
    fn last_pulled_image(&self) -> Option<Arc<Publication>> {
        let pull = self.history.lock().pulls.last()?.clone();
        let digest = match pull.answer {
            CacheAnswer::Served(digest) => digest,
            CacheAnswer::Refused(_) => pull.reference,
        };
        self.published.lock().iter().rfind(|image| image.manifests().contains(&digest)).cloned()
    }

    /// A pull may fetch the index again, which prevents the deletion of its platform. So a retry begins with the index.
    async fn delete(&self, image: &Publication) -> Result<()> {
        let node = &self.nodes[self.next_node()];
        for digest in image.manifests().into_iter().chain(image.signature_manifest()) {
            node.delete_manifest(REPO, &digest).await?;
        }
        Ok(())
    }

    async fn keep_pulling(&self, node: usize, mut random: StdRng) -> Result<()> {
        let pause = PULL_INTERVAL * u32::try_from(self.nodes.len())?;
        let mut served = self.served.subscribe();

        while !*self.stopped.borrow() {
            // All nodes get a request right after the first 200, when some of them may not have applied the decision.
            let reference = tokio::select! {
                _ = served.changed() => self.served.borrow().last().cloned(),
                () = sleep(pause) => self.random_reference(&mut random),
            };

            if let Some(reference) = reference
                && let Err(wrong @ Failure::WrongBytes(_)) = self.pull(node, &reference).await
            {
                return Err(wrong.into());
            }
        }
        Ok(())
    }

    fn random_reference(&self, random: &mut StdRng) -> Option<String> {
        let count = if random.random() { NEW_IMAGES } else { KEPT_IMAGES };
        let published = self.published.lock();
        let image = published[published.len().saturating_sub(count)..].choose(random)?;

        let references = [image.manifests(), image.tags.to_vec()].concat();
        references.choose(random).cloned()
    }

    /// Pulls a manifest, and records a 200 or a 403. All other outcomes are errors.
    async fn pull(&self, node: usize, reference: &str) -> std::result::Result<CacheAnswer, Failure> {
        let start = self.clock.now();
        let answer = match self.nodes[node].manifest(REPO, reference).await {
            Ok(manifest) => CacheAnswer::Served(manifest.digest),
            Err(Failure::Status { status: StatusCode::FORBIDDEN, body, .. }) => CacheAnswer::Refused(body),
            Err(other) => return Err(other),
        };

        let reference = reference.to_owned();
        let pull =
            CachePull { node, reference: reference.clone(), start, end: self.clock.now(), answer: answer.clone() };
        self.history.lock().pulls.push(pull);

        if matches!(answer, CacheAnswer::Served(_)) && !self.served.borrow().contains(&reference) {
            self.served.send_modify(|served| served.push(reference));
        }
        Ok(answer)
    }

    /// Provokes each kind of violation once without faults, so that the verdict does not depend on the random load.
    async fn verify(&self) -> Result<()> {
        self.set_gate(CacheGate::SIGNED).await?;
        let unsigned = self.publish(None).await?;
        let signed = self.publish(Some(VENDOR)).await?;
        self.pull_everywhere(&unsigned).await?;
        retry("the pull of a signed image", || self.require_served(&signed)).await?;

        self.set_gate(CacheGate::CLOSED).await?;
        let served = self.served.borrow().clone();
        for reference in &served[served.len().saturating_sub(VERIFIED_REFERENCES)..] {
            self.pull_everywhere(reference).await?;
        }
        Ok(())
    }

    async fn require_served(&self, reference: &str) -> Result<()> {
        match self.pull(self.next_node(), reference).await? {
            CacheAnswer::Served(_) => Ok(()),
            CacheAnswer::Refused(body) => Err(body.into()),
        }
    }

    /// Records a 200 or a 403 from each node.
    async fn pull_everywhere(&self, reference: &str) -> Result<()> {
        let step = format!("the pull of {reference} at the end");
        let pulls: Vec<_> =
            (0..self.nodes.len()).map(|node| retry(&step, move || self.pull(node, reference))).collect();
        try_join_all(pulls).await.map(drop)
    }
}
