//! A downstream beside the clients of a run. Publishers keep pushing and withdrawing releases in the cluster, and each
//! node has a client that moves tags between them. Meanwhile the slow link to the downstream stalls, is cut and heals, and
//! the registry there fails some PUTs of tags.

mod registry;
mod release;

use super::pipeline::{KEPT_ROUNDS, retry};
use crate::Result;
use crate::invariants::{DownstreamHistory, FinalTag, TaggedImage};
use crate::workload::Clock;
use futures::future::{join_all, try_join_all};
use parking_lot::Mutex;
use portolan_signing_fixtures::CosignKey;
use portolan_test_kit::client::Registry;
use portolan_test_kit::cluster::Cluster;
use portolan_test_kit::faulty_server::FaultyServer;
use portolan_test_kit::site::served_tags;
use portolan_test_kit::wait;
use portolan_test_kit::wan::proxy::{Faults, Proxy};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use registry::{UNLUCKY_TAG, listed_digests, start_registry};
use release::Release;
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

const PREFIX: &str = "outbound";
/// The namespace that replaces the prefix at the downstream.
const NAMESPACE: &str = "copy";

/// The repositories below the prefix that the downstream selects, and one that it does not select.
const SELECTED_REPOS: [&str; 2] = ["api", "web"];
const UNSELECTED_REPO: &str = "internal";

/// The globs match all tags except for [`UNSELECTED_TAG`].
const SELECTED_TAGS: &str = "v*,stable,alias-*";
const MOVING_TAG: &str = "stable";
const UNSELECTED_TAG: &str = "nightly";

/// Number of tags in each selected repository that move back and forth between its releases.
const ALIASES: usize = 4;
/// Number of the latest releases to which these tags move. Some of them have been withdrawn.
const ALIASED_RELEASES: usize = 6;

/// A layer takes 0.16 s.
const HEALTHY_LINK: Faults = Faults { delay: Duration::ZERO, rate: 1_000_000, cut: false, stall: false };
const LINK_UP_MS: Range<u64> = 3_000..8_000;
const LINK_DOWN_MS: Range<u64> = 300..2_500;

const RELEASE_PAUSE: Duration = Duration::from_secs(1);
const UNSELECTED_RELEASE_PAUSE: Duration = Duration::from_secs(5);
/// Mean time between two moves of an alias in the whole cluster.
const ALIAS_INTERVAL: Duration = Duration::from_millis(250);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// It outlasts the longest pause between two probes, and the two minutes after which a new sender checks its tags again.
const CONVERGED_WITHIN: Duration = Duration::from_secs(200);

/// A downstream with running clients. Dropping it stops both.
pub(super) struct RunDownstream {
    stop: watch::Sender<bool>,
    task: JoinSet<DownstreamHistory>,
    _registry: FaultyServer,
}

impl RunDownstream {
    pub(super) async fn start(cluster: &Cluster, seed: u64, clock: Clock) -> Result<Self> {
        let history = Arc::default();
        let registry = start_registry(Arc::clone(&history), seed, clock).await?;
        let link = Proxy::start(registry.address(), HEALTHY_LINK).await?;

        let url = format!("http://{}/{NAMESPACE}", link.address());
        let settings = json!({"url": url, "only": SELECTED_REPOS, "tags": SELECTED_TAGS});
        let path = format!("downstreams/chaos?prefix={PREFIX}");
        let (status, body) = cluster.request(0, Method::PUT, &path, Some(&settings)).await?;
        if !status.is_success() {
            return Err(format!("cannot set the downstream: {status}: {body}").into());
        }

        let admin = |at| cluster.admin_registry(at, REQUEST_TIMEOUT).with_admin_token(&cluster.nodes()[at].data);
        let nodes = (0..cluster.nodes().len()).map(admin).collect();
        let (stop, stopped) = watch::channel(false);
        let load =
            DownstreamLoad { nodes, link, stopped, attempts: AtomicUsize::new(0), latest: Mutex::default(), history };

        let mut task = JoinSet::new();
        task.spawn(Box::pin(load.run(seed)));
        Ok(Self { stop, task, _registry: registry })
    }

    /// Stops the clients, heals the link, and waits until the cluster reports the downstream as current.
    pub(super) async fn finish(&mut self) -> Result<DownstreamHistory> {
        self.stop.send_replace(true);
        Ok(self.task.join_next().await.ok_or("the clients for the downstream have ended already")??)
    }
}

struct DownstreamLoad {
    nodes: Vec<Registry>,
    link: Proxy,
    stopped: watch::Receiver<bool>,
    /// Number of attempts so far, which selects the node for the next one.
    attempts: AtomicUsize,
    /// The latest releases that were pushed to a selected repository, the oldest first.
    latest: Mutex<Vec<(&'static str, Arc<Release>)>>,
    history: Arc<Mutex<DownstreamHistory>>,
}

impl DownstreamLoad {
    async fn run(self, seed: u64) -> DownstreamHistory {
        let failure = self.load_and_converge(StdRng::seed_from_u64(seed)).await.err();

        let mut history = self.history.lock().clone();
        history.failures.extend(failure.map(|error| error.to_string()));
        history
    }

    async fn load_and_converge(&self, mut seeds: StdRng) -> Result<()> {
        let mut random = || StdRng::seed_from_u64(seeds.random());
        let mut publishers = Vec::from(SELECTED_REPOS.map(|repo| self.keep_publishing(repo, RELEASE_PAUSE, random())));
        publishers.push(self.keep_publishing(UNSELECTED_REPO, UNSELECTED_RELEASE_PAUSE, random()));
        let taggers: Vec<_> = self.nodes.iter().map(|node| self.keep_moving_aliases(node, random())).collect();
        let breaker = self.keep_breaking_link(random());

        let (published, ..) = tokio::join!(try_join_all(publishers), join_all(taggers), breaker);
        published?;

        // This tag meets each fault of a PUT, so the verdict does not depend on the random load. No later change makes
        // the sender look at the tag again.
        self.publish(SELECTED_REPOS[0], &[UNLUCKY_TAG], &Release::draw(&mut seeds)).await?;

        let check = || async { self.read_final_tags().await.map_err(|error| error.to_string()) };
        wait::until("a current downstream", CONVERGED_WITHIN, check).await
    }

    /// Waits for a time, and returns false if the run has ended.
    async fn continues_after(&self, pause: Duration) -> bool {
        let mut stopped = self.stopped.clone();
        timeout(pause, stopped.wait_for(|stop| *stop)).await.is_err()
    }

    fn next_node(&self) -> &Registry {
        &self.nodes[self.attempts.fetch_add(1, Ordering::Relaxed) % self.nodes.len()]
    }

    /// Leaves the link healthy.
    async fn keep_breaking_link(&self, mut random: StdRng) {
        while self.continues_after(Duration::from_millis(random.random_range(LINK_UP_MS))).await {
            // A stalled link delivers requests late, also those of a sender that has died meanwhile.
            let stall = random.random_ratio(1, 3);
            self.link.set(Faults { cut: !stall, stall, ..HEALTHY_LINK });

            self.continues_after(Duration::from_millis(random.random_range(LINK_DOWN_MS))).await;
            self.link.set(HEALTHY_LINK);
        }
    }

    async fn keep_publishing(&self, repo: &'static str, pause: Duration, mut random: StdRng) -> Result<()> {
        let key = CosignKey::generate();
        let mut kept: VecDeque<Arc<Release>> = VecDeque::new();
        let mut number = 0;

        while self.continues_after(pause).await {
            let mut release = Release::draw(&mut random);
            if random.random_ratio(1, 3) {
                release.sign(&key);
            }
            let release = Arc::new(release);
            self.publish(repo, &[&version_tag(number), MOVING_TAG, UNSELECTED_TAG], &release).await?;
            self.offer_to_aliases(repo, &release);

            // The sender is often still busy with the previous release.
            if let Some(previous) = kept.back() {
                self.withdraw(repo, &version_tag(number - 1), previous, &mut random).await?;
            }

            kept.push_back(release);
            if kept.len() > KEPT_ROUNDS
                && let Some(oldest) = kept.pop_front()
            {
                self.delete_images(repo, &oldest).await?;
            }
            number += 1;
        }
        Ok(())
    }

    fn offer_to_aliases(&self, repo: &'static str, release: &Arc<Release>) {
        let mut latest = self.latest.lock();
        if SELECTED_REPOS.contains(&repo) {
            latest.push((repo, Arc::clone(release)));
        }
        if latest.len() > ALIASED_RELEASES {
            latest.remove(0);
        }
    }

    /// A move takes one request, so the sender also has work while a failed node delays the publishers.
    async fn keep_moving_aliases(&self, node: &Registry, mut random: StdRng) {
        while self.continues_after(ALIAS_INTERVAL.mul_f64(self.nodes.len() as f64)).await {
            let Some((repo, release)) = self.latest.lock().choose(&mut random).cloned() else { continue };
            let tag = format!("alias-{}", random.random_range(0..ALIASES));
            self.record_release(repo, &[&tag], &release);

            // The node may be down, or the release withdrawn. The invariant allows for either outcome.
            let (media_type, root) = release.root();
            let _ = node.push_manifest(&format!("{PREFIX}/{repo}"), &tag, media_type, root).await;
        }
    }

    async fn publish(&self, repo: &str, tags: &[&str], release: &Release) -> Result<()> {
        self.record_release(repo, tags, release);

        let name = format!("{PREFIX}/{repo}");
        retry("the push for the downstream", || release.push(self.next_node(), &name, tags)).await
    }

    fn record_release(&self, repo: &str, tags: &[&str], release: &Release) {
        let mut history = self.history.lock();
        history.blobs.extend(release.blobs());

        for tag in tags.iter().filter(|tag| SELECTED_REPOS.contains(&repo) && **tag != UNSELECTED_TAG) {
            history.pushed.insert(at_downstream(repo, tag, release.digest().to_string()));
        }
    }

    /// Removes half of the releases from the cluster, in three ways. The downstream has to keep them.
    async fn withdraw(&self, repo: &str, tag: &str, release: &Release, random: &mut StdRng) -> Result<()> {
        match random.random_range(0..6) {
            0 => {
                let path = format!("tags?image={PREFIX}/{repo}:{tag}");
                retry("the deletion of a tag", || self.remove(Method::DELETE, &path, None)).await
            }
            1 => self.delete_images(repo, release).await,
            2 => {
                let path = format!("purge?image={PREFIX}/{repo}@{}", release.digest());
                let reason = json!({"reason": "a test"});
                retry("the purge", || self.remove(Method::POST, &path, Some(&reason))).await
            }
            _ => Ok(()),
        }
    }

    /// A repeated removal finds nothing.
    async fn remove(&self, method: Method, path: &str, body: Option<&Value>) -> Result<()> {
        let response = self.next_node().admin(method, path, body).await?;
        let status = response.status();
        if status.is_success() || status == StatusCode::NOT_FOUND {
            return Ok(());
        }
        Err(format!("{status}: {}", response.text().await?).into())
    }

    /// The move of an alias may restore the index, which prevents the deletion of its platforms. So a retry begins with the index.
    async fn delete_images(&self, repo: &str, release: &Release) -> Result<()> {
        let name = format!("{PREFIX}/{repo}");
        retry("the deletion of a release", || async {
            let node = self.next_node();
            for digest in release.manifests() {
                node.delete_manifest(&name, &digest).await?;
            }
            Result::Ok(())
        })
        .await
    }

    /// Records the selected tags of the cluster, if it reports the downstream as current. From then on, a tag that has
    /// never arrived is a violation, so the run does not wait for it.
    async fn read_final_tags(&self) -> Result<()> {
        let node = self.next_node();
        require_current(node).await?;
        let tags = selected_tags(node).await?;
        // The reads of tags have brought the node up to date, so this report covers all of them.
        require_current(node).await?;

        let mut history = self.history.lock();
        history.final_tags = tags;
        if history.is_only_rolled_back() { Err("a late PUT has moved a tag back".into()) } else { Ok(()) }
    }
}

fn version_tag(number: usize) -> String {
    format!("v{number}")
}

/// A tag of a repository below the prefix, with the name of that repository at the downstream.
fn at_downstream(repo: &str, tag: &str, digest: String) -> TaggedImage {
    TaggedImage { repo: format!("{NAMESPACE}/{repo}"), tag: tag.to_owned(), digest }
}

async fn require_current(node: &Registry) -> Result<()> {
    let report: Value = node.admin(Method::GET, &format!("downstreams?prefix={PREFIX}"), None).await?.json().await?;
    if report["downstreams"][0]["state"] == "current" { Ok(()) } else { Err(report.to_string().into()) }
}

/// A push without a response may have taken effect late, so only the cluster knows its final tags.
async fn selected_tags(node: &Registry) -> Result<Vec<FinalTag>> {
    let mut selected = Vec::new();
    for repo in SELECTED_REPOS {
        let name = format!("{PREFIX}/{repo}");
        let mut tags = served_tags(node, &name).await?;
        tags.remove(UNSELECTED_TAG);

        for (tag, digest) in tags {
            let response = node.get(&format!("/v2/{name}/referrers/{digest}")).await?;
            let referrers: Value = response.error_for_status()?.json().await?;
            let attachments = listed_digests(&referrers["manifests"]);
            selected.push(FinalTag { image: at_downstream(repo, &tag, digest), attachments });
        }
    }
    Ok(selected)
}
