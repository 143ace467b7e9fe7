//! Clients that push and pull small images at all nodes in service, as behind a load balancer. Pushes are repeated
//! until they succeed, but no pull may fail.

use parking_lot::Mutex;
use portolan_test_kit::client::Registry;
use portolan_test_kit::cluster::Cluster;
use portolan_test_kit::image::Image;
use portolan_test_kit::{Result, wait};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::RwLock;

/// Time limit for a push with all its repetitions.
const PUSH_WITHIN: Duration = Duration::from_secs(90);
/// Age from which images are pulled: while there is no leader, a node may not know newer ones.
const KNOWN_AFTER: Duration = Duration::from_secs(2);

/// See the module.
pub(crate) struct Load {
    repo: &'static str,
    /// Clients hold a read lock during a request, so that no request fails because its node is taken out of service.
    in_service: RwLock<BTreeMap<usize, Registry>>,
    /// When each image was acknowledged.
    pushed: Mutex<Vec<Instant>>,
    failed_pushes: Mutex<Vec<String>>,
    stop: AtomicBool,
}

impl Load {
    /// Puts all running nodes into service, and pushes the first image.
    pub(crate) async fn start(cluster: &Cluster, repo: &'static str) -> Result<Self> {
        let in_service = cluster.running().into_iter().map(|node| (node, cluster.registry(node))).collect();
        let (pushed, stop) = (Mutex::default(), AtomicBool::new(false));
        let load = Self { repo, in_service: RwLock::new(in_service), pushed, failed_pushes: Mutex::default(), stop };
        load.push(0).await?;
        Ok(load)
    }

    async fn push(&self, number: usize) -> Result<()> {
        let (tag, image) = image(number);
        wait::until("a push", PUSH_WITHIN, async || {
            let in_service = self.in_service.read().await;
            let (node, registry) = nth(&in_service, number);
            let pushed = registry.push(self.repo, &tag, &image).await;
            let pushed = pushed.map_err(|error| format!("{tag} at node {node}: {error}"));
            pushed.inspect_err(|error| self.failed_pushes.lock().push(error.clone()))
        })
        .await?;
        self.pushed.lock().push(Instant::now());
        Ok(())
    }

    async fn pull(&self, node: usize, registry: &Registry, number: usize) -> Result<()> {
        let (tag, image) = image(number);
        let pulled = registry.pull_and_compare(self.repo, &tag, &image).await;
        Ok(pulled.map_err(|error| format!("pull of {tag} at node {node}: {error}"))?)
    }

    /// Pushes one image after the other.
    pub(crate) async fn push_until_stopped(&self) -> Result<()> {
        while !self.stop.load(Ordering::Acquire) {
            let next = self.pushed.lock().len();
            self.push(next).await?;
        }
        Ok(())
    }

    /// Pulls all images in turn, at all nodes in turn.
    pub(crate) async fn pull_until_stopped(&self) -> Result<()> {
        for round in 0.. {
            if self.stop.load(Ordering::Acquire) {
                break;
            }
            let in_service = self.in_service.read().await;
            let (node, registry) = nth(&in_service, round);
            self.pull(node, registry, round % self.known()).await?;
        }
        Ok(())
    }

    pub(crate) fn stop(&self) {
        self.stop.store(true, Ordering::Release);
    }

    /// Number of images that all nodes know.
    fn known(&self) -> usize {
        self.pushed.lock().iter().take_while(|at| at.elapsed() >= KNOWN_AFTER).count().max(1)
    }

    /// Pulls the newest image that all nodes know.
    pub(crate) async fn pull_at(&self, cluster: &Cluster, node: usize) -> Result<()> {
        self.pull(node, &cluster.registry(node), self.known() - 1).await
    }

    /// Pulls every image at one of the nodes in service. Returns their number.
    pub(crate) async fn pull_all(&self) -> Result<usize> {
        let (in_service, pushed) = (self.in_service.read().await, self.pushed.lock().len());
        for number in 0..pushed {
            let (node, registry) = nth(&in_service, number);
            self.pull(node, registry, number).await?;
        }
        Ok(pushed)
    }

    /// The errors of the pushes that were repeated.
    pub(crate) fn failed_pushes(&self) -> Vec<String> {
        self.failed_pushes.lock().clone()
    }

    /// Longest time between two acknowledged pushes.
    pub(crate) fn longest_gap(&self) -> Duration {
        self.pushed.lock().windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
    }

    pub(crate) async fn in_service(&self) -> Vec<usize> {
        self.in_service.read().await.keys().copied().collect()
    }

    pub(crate) async fn take_out_of_service(&self, node: usize) {
        self.in_service.write().await.remove(&node);
    }

    pub(crate) async fn put_into_service(&self, cluster: &Cluster, node: usize) {
        self.in_service.write().await.insert(node, cluster.registry(node));
    }
}

fn image(number: usize) -> (String, Image) {
    (format!("v{number}"), Image::seeded(number as u64, &[10_000]))
}

/// A node in service, a different one for each `number`.
fn nth(in_service: &BTreeMap<usize, Registry>, number: usize) -> (usize, &Registry) {
    let (node, registry) = in_service.iter().nth(number % in_service.len()).expect("the index is below the length");
    (*node, registry)
}
