//! Clients that push and pull during the replacement of nodes.

use parking_lot::Mutex;
use portolan_test_kit::client::{Failure, Registry};
use portolan_test_kit::cluster::Cluster;
use portolan_test_kit::image::Image;
use portolan_test_kit::{Result, wait};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::{OwnedRwLockWriteGuard, RwLock};
use tokio::task::JoinSet;

const REPO: &str = "upgrade/app";
const PUSHERS: u64 = 2;
const PULLERS: u64 = 2;
/// Time limit for one response.
const RESPONSE_WITHIN: Duration = Duration::from_secs(20);
/// Time limit for the retries of a push.
const PUSH_WITHIN: Duration = Duration::from_secs(30);
/// Pause before a retry.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Pause between two calls of a client, because the nodes use the same two processors.
const PAUSE: Duration = Duration::from_millis(30);
/// No node is being replaced.
const NO_NODE: usize = usize::MAX;

/// The state that the clients share.
struct Shared {
    nodes: Vec<String>,
    /// The node that is being replaced.
    excluded: AtomicUsize,
    acknowledged: Mutex<Vec<(String, Image)>>,
    pulls: AtomicUsize,
    stop: AtomicBool,
    /// Each call holds a read lock.
    pause_lock: Arc<RwLock<()>>,
    failure: Mutex<Option<String>>,
}

/// The running clients.
pub(super) struct Load {
    shared: Arc<Shared>,
    clients: JoinSet<()>,
}

impl Load {
    pub(super) fn start(cluster: &Cluster, seed: u64) -> Self {
        let shared = Arc::new(Shared {
            nodes: cluster.nodes().iter().map(|node| node.registry.clone()).collect(),
            excluded: AtomicUsize::new(NO_NODE),
            acknowledged: Mutex::default(),
            pulls: AtomicUsize::new(0),
            stop: AtomicBool::new(false),
            pause_lock: Arc::default(),
            failure: Mutex::default(),
        });
        let mut clients = JoinSet::new();
        for client in 0..PUSHERS + PULLERS {
            clients.spawn(run(Arc::clone(&shared), client, seed));
        }
        Self { shared, clients }
    }

    /// Excludes a node from the pulls.
    pub(super) fn exclude(&self, node: Option<usize>) {
        self.shared.excluded.store(node.unwrap_or(NO_NODE), Ordering::SeqCst);
    }

    /// Waits for this number of further acknowledged pushes and successful pulls.
    pub(super) async fn wait_for_calls(&self, calls: usize) -> Result<()> {
        let (pushes, pulls) = self.count();
        // The released programs are not optimized, so on a busy machine each push takes seconds.
        wait::until("pushes and pulls", PUSH_WITHIN * 4, async || {
            let (pushed, pulled) = self.count();
            let failure = self.shared.failure.lock().clone();
            let is_over = failure.is_some() || (pushed >= pushes + calls && pulled >= pulls + calls);
            if is_over { Ok(()) } else { Err(format!("{pushed} pushes and {pulled} pulls")) }
        })
        .await?;
        self.check()
    }

    /// Waits for the end of the active calls, and blocks new ones until the guard is dropped.
    pub(super) async fn pause(&self) -> OwnedRwLockWriteGuard<()> {
        Arc::clone(&self.shared.pause_lock).write_owned().await
    }

    /// Stops the load, and checks that every node serves every acknowledged push.
    pub(super) async fn stop(mut self, cluster: &Cluster) -> Result<()> {
        self.shared.stop.store(true, Ordering::SeqCst);
        while let Some(ended) = self.clients.join_next().await {
            ended?;
        }
        self.check()?;
        let acknowledged = std::mem::take(&mut *self.shared.acknowledged.lock());
        for node in 0..cluster.nodes().len() {
            for (tag, image) in &acknowledged {
                let pulled = cluster.registry(node).pull_and_compare(REPO, tag, image).await;
                pulled.map_err(|error| format!("{REPO}:{tag} at {}: {error}", cluster.nodes()[node].name))?;
            }
        }
        eprintln!("{} pushes, {} pulls", acknowledged.len(), self.shared.pulls.load(Ordering::SeqCst));
        Ok(())
    }

    fn check(&self) -> Result<()> {
        match &*self.shared.failure.lock() {
            Some(failure) => Err(failure.clone().into()),
            None => Ok(()),
        }
    }

    fn count(&self) -> (usize, usize) {
        let pushes = self.shared.acknowledged.lock().len();
        (pushes, self.shared.pulls.load(Ordering::SeqCst))
    }
}

/// Runs one client until it is stopped, or detects an error.
async fn run(shared: Arc<Shared>, client: u64, seed: u64) {
    let mut random = StdRng::seed_from_u64(seed ^ (client + 1));
    let mut number = 0_u64;
    while !shared.stop.load(Ordering::SeqCst) {
        let call = shared.pause_lock.read().await;
        number += 1;
        let done = if client < PUSHERS {
            let tag = format!("p{client}-{number}");
            let image = Image::seeded(seed ^ (client << 32) ^ number, &[random.random_range(1..200_000), 1_000]);
            shared.push(&mut random, tag, image).await
        } else {
            shared.pull(&mut random).await
        };
        drop(call);
        if let Err(error) = done {
            shared.failure.lock().get_or_insert(error);
            return;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

impl Shared {
    /// Pushes to any node, and retries after temporary refusals.
    async fn push(&self, random: &mut StdRng, tag: String, image: Image) -> std::result::Result<(), String> {
        let started = Instant::now();
        loop {
            let node = self.nodes.choose(random).expect("there are nodes");
            let error = match Registry::new(node, RESPONSE_WITHIN).push(REPO, &tag, &image).await {
                Ok(()) => {
                    self.acknowledged.lock().push((tag, image));
                    return Ok(());
                }
                Err(error) => error,
            };
            let is_temporary = match &error {
                Failure::Status { status, .. } => [429, 503].contains(&status.as_u16()),
                Failure::Broken(_) => true,
                Failure::WrongBytes(_) => false,
            };
            if !is_temporary || started.elapsed() > PUSH_WITHIN {
                return Err(format!("a push to {node} failed after {:.1?}: {error}", started.elapsed()));
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Pulls an image by tag from a node that is not being replaced.
    async fn pull(&self, random: &mut StdRng) -> std::result::Result<(), String> {
        let Some((tag, image)) = self.acknowledged.lock().choose(random).cloned() else {
            return Ok(());
        };
        loop {
            let excluded = self.excluded.load(Ordering::SeqCst);
            let node = (0..self.nodes.len()).filter(|node| *node != excluded).collect::<Vec<_>>();
            let node = *node.choose(random).expect("only one node is excluded");
            match Registry::new(&self.nodes[node], RESPONSE_WITHIN).pull_and_compare(REPO, &tag, &image).await {
                Ok(()) => break,
                // The replacement of the node began after the start of this pull.
                Err(_) if self.excluded.load(Ordering::SeqCst) == node => {}
                Err(error) => return Err(format!("a pull of {REPO}:{tag} from {} failed: {error}", self.nodes[node])),
            }
        }
        self.pulls.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }
}
