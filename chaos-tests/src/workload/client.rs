//! A single client: its random choices, its memory and its requests.

use super::memory::{Memory, SentManifest};
use super::plan::Plan;
use super::recorder::{RecordSender, StartedCall};
use super::transport::{HttpResponse, Request, Transport};
use crate::history::{Call, Micros, Response};
use crate::run_content::RunContent;
use portolan_test_kit::content::{Blob, SIMILAR_SEEDS, mix_bits};
use portolan_test_kit::study::{Popularity, Sizes};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Number of base layers that all clients know.
const BASES: usize = 64;

/// Percentage of calls that use a node in another region.
const REMOTE_PERCENT: u32 = 15;

/// Factor for the pause after a failure of a node.
const FAILURE_FACTOR: u32 = 10;

/// The state that all clients of a run share.
pub(super) struct Shared {
    pub(super) plan: Plan,
    pub(super) run_content: Arc<RunContent>,
    pub(super) repos: Vec<String>,
    /// Region of each node.
    pub(super) regions: Vec<Arc<str>>,
    by_repo: Popularity,
    by_tag: Popularity,
    by_base: Popularity,
    sizes: Sizes,
}

impl Shared {
    pub(super) fn new(plan: Plan, run_content: Arc<RunContent>, regions: Vec<Arc<str>>) -> crate::Result<Self> {
        let repos = plan.repo_names();
        let (by_repo, by_tag) = (Popularity::among(repos.len())?, Popularity::among(plan.tags_per_repo)?);
        let (by_base, sizes) = (Popularity::among(BASES)?, Sizes::new(plan.scale)?);
        Ok(Self { plan, run_content, repos, regions, by_repo, by_tag, by_base, sizes })
    }
}

/// A client. It makes one call at a time. Its choices depend only on its seed and on the responses.
pub(super) struct Client<D> {
    pub(super) id: u32,
    region: Arc<str>,
    pub(super) shared: Arc<Shared>,
    /// The nodes in its region, followed by all others.
    near: Vec<usize>,
    far: Vec<usize>,
    pub(super) rng: StdRng,
    pub(super) memory: Memory,
    /// The manifests that this client has sent, the oldest first; see [`Plan::kept_manifests`].
    pub(super) sent: RefCell<VecDeque<SentManifest>>,
    transport: D,
    records: RecordSender,
    stop: watch::Receiver<bool>,
    pushes: u64,
    /// Whether a node has failed since the last check.
    has_failed: Cell<bool>,
}

impl<D: Transport> Client<D> {
    /// The client with this number in a region. It uses two ids: the second one is that of a twin, which races with it.
    pub(super) fn new(
        number: u32,
        region: Arc<str>,
        shared: Arc<Shared>,
        transport: D,
        records: RecordSender,
        stop: watch::Receiver<bool>,
    ) -> Self {
        let (near, far) = (0..shared.regions.len()).partition(|node| shared.regions[*node] == region);
        let rng = StdRng::seed_from_u64(mix_bits(shared.plan.seed ^ mix_bits(u64::from(number))));
        let (id, memory) = (number * 2, Memory::default());
        Self {
            id,
            region,
            shared,
            near,
            far,
            rng,
            memory,
            sent: RefCell::default(),
            transport,
            records,
            stop,
            pushes: 0,
            has_failed: Cell::default(),
        }
    }

    /// The number that [`Self::new`] was given.
    pub(super) fn number(&self) -> u32 {
        self.id / 2
    }

    /// Id of the twin.
    pub(super) fn twin(&self) -> u32 {
        self.id + 1
    }

    /// Whether the run has ended.
    pub(super) fn is_stopped(&self) -> bool {
        *self.stop.borrow() || self.stop.has_changed().is_err()
    }

    /// Returns `true` with this probability in percent.
    pub(super) fn chance(&mut self, percent: u32) -> bool {
        self.rng.random_range(0..100) < percent
    }

    /// A random repository. Few of them get most requests.
    pub(super) fn repo(&mut self) -> String {
        let place = self.shared.by_repo.draw(&mut self.rng);
        self.shared.repos[place].clone()
    }

    /// A random tag. Few of them get most requests.
    pub(super) fn tag(&mut self) -> String {
        format!("t{}", self.shared.by_tag.draw(&mut self.rng))
    }

    /// A random node, usually in the same region.
    pub(super) fn node(&mut self) -> usize {
        let away = self.chance(REMOTE_PERCENT);
        let nodes = if self.near.is_empty() || (away && !self.far.is_empty()) { &self.far } else { &self.near };
        nodes[self.rng.random_range(0..nodes.len())]
    }

    /// A random node other than `than`, if there is one.
    pub(super) fn other_node(&mut self, than: usize) -> usize {
        let count = self.shared.regions.len();
        if count < 2 { than } else { (than + self.rng.random_range(1..count)) % count }
    }

    /// A unique name for a push.
    pub(super) fn push_name(&mut self) -> String {
        self.pushes += 1;
        format!("{:x}-{}-{}", self.shared.plan.seed, self.id, self.pushes)
    }

    /// A layer that was never pushed before.
    pub(super) fn fresh_layer(&mut self) -> Blob {
        let similar = self.shared.plan.mix.similar_layers;
        if similar > 0 && self.chance(similar) {
            let seed = SIMILAR_SEEDS | u64::from(self.rng.random::<u32>());
            return self.shared.run_content.blob(seed, self.rng.random_range(1 << 20..2 << 20));
        }
        let mut size = self.shared.sizes.layer(&mut self.rng);
        let share = self.shared.plan.mix.large_layers;
        if share > 0 && self.chance(share) {
            size += 17 << 20;
        }
        self.shared.run_content.blob(self.rng.random(), size)
    }

    /// A configuration that was never pushed before.
    pub(super) fn fresh_config(&mut self) -> Blob {
        let size = Sizes::config(&mut self.rng);
        self.shared.run_content.blob(self.rng.random(), size)
    }

    /// A random base layer. Few of them are used most often.
    pub(super) fn base_layer(&mut self) -> Blob {
        let number = self.shared.by_base.draw(&mut self.rng) as u64;
        let seed = mix_bits(self.shared.plan.seed).wrapping_add(number);
        self.shared.run_content.blob(seed, self.shared.sizes.numbered(seed))
    }

    /// Pauses for a short time, or for a longer one after a failure. The end of the run ends the pause.
    pub(super) async fn pause(&mut self) {
        let factor = if self.has_failed.take() { FAILURE_FACTOR } else { 1 };
        self.pause_longer(factor).await;
    }

    /// Pauses for this multiple of the usual time. The end of the run ends the pause.
    pub(super) async fn pause_longer(&mut self, factor: u32) {
        let mean = self.shared.plan.pause * factor;
        let pause = mean.mul_f64(self.rng.random_range(0.0..2.0));
        self.wait(pause).await;
    }

    /// Waits for a time, or for the end of the run.
    pub(super) async fn wait(&mut self, time: Duration) {
        if time > Duration::ZERO {
            let _ = tokio::time::timeout(time, self.stop.wait_for(|stop| *stop)).await;
        }
    }

    /// Waits for the time of a late push, or for the end of the run.
    pub(super) async fn wait_for_late_push(&mut self) {
        let after = self.shared.plan.late_pushes.after.clone();
        let delay = after.start + (after.end - after.start).mul_f64(self.rng.random());
        self.wait(delay).await;
    }

    /// Sends a request without a record, as a step of a larger call.
    pub(super) async fn send(&self, request: Request) -> HttpResponse {
        self.transport.send(request).await
    }

    pub(super) fn now(&self) -> Micros {
        self.records.now()
    }

    /// Records a call that began at `start` and has just ended.
    pub(super) async fn record(&self, id: u32, node: usize, start: Micros, call: Call, seen: Response) {
        if seen.status.is_none_or(|status| status >= 500 || status == 429) {
            self.has_failed.set(true);
        }
        self.records
            .record(StartedCall { client: id, region: Arc::clone(&self.region), node, start }, call, seen)
            .await;
    }

    /// A random range within a length greater than 0.
    pub(super) fn subrange(&mut self, length: u64) -> Range<u64> {
        let start = self.rng.random_range(0..length);
        start..self.rng.random_range(start + 1..=length)
    }

    /// If this client is a watcher, its node and its repository.
    pub(super) fn watched(&self) -> Option<(usize, String)> {
        let place = self.id % self.shared.plan.clients_per_region;
        let repo = self.shared.repos.get(place as usize).filter(|_| place < self.shared.plan.watchers_per_region)?;
        Some((*self.near.first()?, repo.clone()))
    }
}
