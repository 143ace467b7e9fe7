//! The steps of the demo, one after the other.

use super::image::DemoImage;
use super::registry::{PullResult, RegistryClient, RegistryClientError};
use super::timeline::Timeline;
use crate::commands::local_cluster::{NodePlan, NodeProcesses, wait_ready};
use futures::future::try_join_all;
use portolan_cli::client::NodeClient;
use portolan_cli::commands::status::leader;
use portolan_config::own_address::plain_server;
use portolan_meta::row::NodeState;
use portolan_process::error::CommandError;
use portolan_units::rounded;
use std::collections::BTreeSet;
use std::io;
use std::time::{Duration, Instant};

const REPO: &str = "demo/hello";
/// Seed of the first image. The second image has the next one.
const SEED: u64 = 2026;
/// Time limit of each step.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);
/// Pause between two attempts.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// The demo on a running cluster.
pub(crate) struct Demo<'a> {
    processes: &'a mut NodeProcesses,
    nodes: Vec<NodePlan>,
    registries: Vec<RegistryClient>,
    timeline: Timeline,
    /// Time from the kill to the first accepted push.
    failover: Option<Duration>,
}

impl<'a> Demo<'a> {
    /// Creates a client for each node.
    ///
    /// # Errors
    /// Fails if a client cannot be created.
    pub(crate) fn new(processes: &'a mut NodeProcesses, silent: bool) -> Result<Self, CommandError> {
        let nodes = processes.nodes().to_vec();
        let registries = nodes
            .iter()
            .map(|node| RegistryClient::new(node.public))
            .collect::<Result<_, _>>()
            .map_err(step_error("preparing the clients"))?;
        Ok(Self { processes, nodes, registries, timeline: Timeline::begin(silent), failover: None })
    }

    /// Runs all steps.
    ///
    /// # Errors
    /// The error of the first step that fails.
    pub(crate) async fn run(&mut self) -> Result<(), CommandError> {
        let first = DemoImage::build(SEED, "v1").map_err(step_error("building the image"))?;
        let second = DemoImage::build(SEED + 1, "v2").map_err(step_error("building the image"))?;
        let last = self.nodes.len() - 1;
        let lost = self.nodes[0].region.clone();

        self.timeline.print_heading("Push to the first region")?;
        self.push("push", 0, "v1", &first).await?;
        self.timeline.print_heading("Pull from the last region immediately: its node streams the missing blobs")?;
        self.pull("pull-at-once", last, "v1", &first).await?;
        self.timeline.print_heading("Wait until the nodes have copied the image to every region")?;
        self.wait_replicated(&first).await?;
        self.pull("pull-replicated", last, "v1", &first).await?;

        self.timeline.print_heading(&format!("Kill the region {lost} (SIGKILL): the other regions continue"))?;
        let killed = self.kill(&lost).await?;
        self.pull_and_push_without(&lost, killed, &first, &second).await?;

        self.timeline.print_heading(&format!("Restart the region {lost}: it catches up"))?;
        self.restart(&lost).await?;
        self.pull("pull-new-in-restarted", 0, "v2", &second).await?;
        Ok(())
    }

    /// Text for the end of the demo.
    pub(crate) fn summary(&self) -> String {
        let failover = self.failover.map(rounded::duration).unwrap_or_default();
        format!(
            "Every pull returned the pushed image, bit for bit. No pull failed after the loss of a region, and the \
             cluster accepted the next push {failover} after the kill."
        )
    }

    /// Renders the timeline as one line of JSON.
    pub(crate) fn json(&self, ok: bool) -> String {
        serde_json::json!({
            "ok": ok,
            "failover_ms": self.failover.map(|took| took.as_millis() as u64),
            "timeline": self.timeline.events(),
        })
        .to_string()
    }

    async fn push(&mut self, step: &'static str, at: usize, tag: &str, image: &DemoImage) -> Result<(), CommandError> {
        let since = Instant::now();
        self.registries[at].push(REPO, tag, image).await.map_err(step_error(step))?;
        let what = describe_push(tag, image);
        self.timeline.record(step, &self.nodes[at].name, since, what)?;
        Ok(())
    }

    async fn pull(&mut self, step: &'static str, at: usize, tag: &str, image: &DemoImage) -> Result<(), CommandError> {
        let since = Instant::now();
        let pulled = pull_image(&self.registries[at], tag, image).await.map_err(step_error(step))?;
        self.timeline.record(step, &self.nodes[at].name, since, describe_pull(tag, &pulled, &self.nodes))?;
        Ok(())
    }

    /// Waits until every region has all blobs on disk.
    async fn wait_replicated(&mut self, image: &DemoImage) -> Result<(), CommandError> {
        let since = Instant::now();
        let regions: BTreeSet<String> = self.nodes.iter().map(|node| node.region.clone()).collect();
        while !regions.iter().all(|region| self.region_has(region, image)) {
            if since.elapsed() > STEP_TIMEOUT {
                return Err(demo_failure("waiting for the copies", "timed out"));
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        let what = format!("every layer is on disk in {} regions", regions.len());
        self.timeline.record("replicated", "cluster", since, what)?;
        Ok(())
    }

    fn region_has(&self, region: &str, image: &DemoImage) -> bool {
        let nodes: Vec<&NodePlan> = self.nodes.iter().filter(|node| node.region == region).collect();
        image.blobs.iter().all(|blob| nodes.iter().any(|node| has_file(node, &blob.digest.hex())))
    }

    async fn kill(&mut self, region: &str) -> Result<Instant, CommandError> {
        let cluster = NodeClient::new(&plain_server(self.nodes[0].public))?.cluster().await?.data;
        let leader = leader(&cluster).map(|node| node.name.as_str());
        let killed = Instant::now();
        for at in self.nodes_in(region) {
            let since = Instant::now();
            self.processes.kill(at).await;
            let name = self.nodes[at].name.clone();
            let suffix = if leader == Some(name.as_str()) { "; it was the leader" } else { "" };
            self.timeline.record("kill", &name, since, format!("killed{suffix}"))?;
        }
        Ok(killed)
    }

    /// Pulls from every remaining node, while it pushes a new image to the first of them.
    async fn pull_and_push_without(
        &mut self,
        lost: &str,
        killed: Instant,
        first: &DemoImage,
        second: &DemoImage,
    ) -> Result<(), CommandError> {
        let remaining: Vec<usize> = (0..self.nodes.len()).filter(|at| self.nodes[*at].region != lost).collect();
        let target = remaining[0];
        let registries = &self.registries;
        let pulls = try_join_all(remaining.iter().map(|at| async move {
            let since = Instant::now();
            let pulled = pull_image(&registries[*at], "v1", first).await?;
            Ok::<_, RegistryClientError>((*at, since, since.elapsed(), pulled))
        }));
        let (pulls, push) = tokio::join!(pulls, push_until_accepted(&registries[target], "v2", second));
        let mut pulls = pulls.map_err(step_error("pull-after-loss"))?;
        pulls.sort_by_key(|(_, since, took, _)| *since + *took);
        for (at, since, took, pulled) in pulls {
            let what = describe_pull("v1", &pulled, &self.nodes);
            self.timeline.record_after("pull-after-loss", &self.nodes[at].name, since, took, what)?;
        }
        let (accepted, refused) = push.map_err(step_error("push-after-loss"))?;
        let took = accepted.duration_since(killed);
        self.failover = Some(took);
        let attempts = match refused {
            0 => "accepted at the first attempt".to_owned(),
            1 => "accepted at the second attempt".to_owned(),
            count => format!("accepted after {count} refused attempts"),
        };
        let what = format!("{}, {attempts}", describe_push("v2", second));
        self.timeline.record_after("push-after-loss", &self.nodes[target].name, killed, took, what)?;
        Ok(())
    }

    /// Restarts the killed nodes, and waits until they are ready and have applied the whole log.
    async fn restart(&mut self, region: &str) -> Result<(), CommandError> {
        let lost = self.nodes_in(region);
        let since = Instant::now();
        for at in &lost {
            self.processes.start(*at)?;
        }
        let plans: Vec<NodePlan> = lost.iter().map(|at| self.nodes[*at].clone()).collect();
        wait_ready(&plans, STEP_TIMEOUT).await?;
        for plan in plans {
            self.wait_caught_up(&plan).await?;
            self.timeline.record("caught-up", &plan.name, since, "restarted and caught up".to_owned())?;
        }
        Ok(())
    }

    async fn wait_caught_up(&self, plan: &NodePlan) -> Result<(), CommandError> {
        let observer = self.nodes.last().unwrap_or(plan);
        let client = NodeClient::new(&plain_server(observer.public))?;
        let since = Instant::now();
        loop {
            let cluster = client.cluster().await?.data;
            let row = cluster.nodes.iter().find(|row| row.id == plan.id);
            if row.is_some_and(|row| row.state == NodeState::Up && row.lag == Some(0)) {
                return Ok(());
            }
            if since.elapsed() > STEP_TIMEOUT {
                return Err(demo_failure("catching up", &format!("{} is still behind", plan.name)));
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    fn nodes_in(&self, region: &str) -> Vec<usize> {
        (0..self.nodes.len()).filter(|at| self.nodes[*at].region == region).collect()
    }
}

/// Pulls the manifest of a tag and all its blobs.
async fn pull_image(
    registry: &RegistryClient,
    tag: &str,
    image: &DemoImage,
) -> Result<Vec<PullResult>, RegistryClientError> {
    let manifest = registry.pull_manifest(REPO, tag, &image.manifest).await?;
    let blobs = try_join_all(image.blobs.iter().map(|blob| registry.pull_blob(REPO, &blob.digest))).await?;
    Ok([manifest].into_iter().chain(blobs).collect())
}

/// Repeats a push until it is accepted. Returns the time of the success and the number of refused attempts.
async fn push_until_accepted(
    registry: &RegistryClient,
    tag: &str,
    image: &DemoImage,
) -> Result<(Instant, u32), RegistryClientError> {
    let (since, mut refused) = (Instant::now(), 0);
    loop {
        match registry.push(REPO, tag, image).await {
            Ok(()) => return Ok((Instant::now(), refused)),
            Err(error) if error.is_temporary() && since.elapsed() < STEP_TIMEOUT => refused += 1,
            Err(error) => return Err(error),
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

fn has_file(node: &NodePlan, hex: &str) -> bool {
    let folder = node.folder.join("blobs").join("sha256").join(&hex[..2]);
    let Ok(files) = std::fs::read_dir(folder) else { return false };
    files.filter_map(Result::ok).any(|file| file.file_name().to_string_lossy().starts_with(hex))
}

fn describe_push(tag: &str, image: &DemoImage) -> String {
    format!("pushed {REPO}:{tag}, {} blobs, {}", image.blobs.len(), rounded::size(image.size() as f64))
}

/// Describes a pull with its sources.
fn describe_pull(tag: &str, pulled: &[PullResult], nodes: &[NodePlan]) -> String {
    let bytes: usize = pulled.iter().map(|part| part.bytes).sum();
    let mut text = format!("pulled {REPO}:{tag}, {}, all digests correct", rounded::size(bytes as f64));
    let sources: Vec<&str> = pulled.iter().filter_map(|part| part.source.as_deref()).collect();
    let local = sources.iter().filter(|source| **source == "local").count();
    let following = sources.iter().filter(|source| **source == "following").count();
    let holders: BTreeSet<&str> = sources.iter().filter_map(|source| holder(source, nodes)).collect();
    let streamed = sources.len() - local - following;
    if local == sources.len() {
        text.push_str("; all blobs from the local disk");
    } else {
        text.push_str(&format!("; {local} blobs from the local disk"));
    }
    if following > 0 {
        text.push_str(&format!(", {following} during their transfer from another region"));
    }
    if streamed > 0 {
        let names: Vec<&str> = holders.into_iter().collect();
        text.push_str(&format!(", {streamed} streamed from {}", names.join(" and ")));
    }
    if pulled.iter().any(|part| part.warning.is_some()) {
        text.push_str("; the tag may be stale, because no leader confirmed it");
    }
    text
}

/// Name of the node in a source such as `peer 1`.
fn holder<'a>(source: &str, nodes: &'a [NodePlan]) -> Option<&'a str> {
    let id: u64 = source.split_once(' ')?.1.parse().ok()?;
    nodes.iter().find(|node| node.id == id).map(|node| node.name.as_str())
}

fn step_error<E: std::fmt::Display>(step: &'static str) -> impl FnOnce(E) -> CommandError {
    move |error| CommandError::Demo { step, reason: error.to_string() }
}

fn demo_failure(step: &'static str, reason: &str) -> CommandError {
    step_error(step)(io::Error::other(reason.to_owned()))
}
