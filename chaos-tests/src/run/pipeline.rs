//! A release pipeline beside the clients of a run. Each round pulls a new image through an upstream cache, pushes
//! another one, signs it, waits for its scan, and promotes it through a gate. Two of three images must not pass.

use crate::Result;
use crate::invariants::Releases;
use crate::release_content::{artifact, attach, debian};
use crate::scenario::Scenario;
use portolan_signing_fixtures::{CosignKey, SIGNATURE};
use portolan_test_kit::client::{Failure, Registry};
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::Image;
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const DATABASE: &[u8] = include_bytes!("../../scanning/db-1.tar.gz");
const CACHED: &str = "hub/base";
const STAGING: &str = "staging/app";
const PROD: &str = "prod/app";

/// The reasons for which the gate has to refuse an image, as parts of its message.
const UNSIGNED: &str = "has no signature";
const VULNERABLE: &str = "CVE-2099-0001";
const REFUSALS: [Option<&str>; 3] = [None, Some(VULNERABLE), Some(UNSIGNED)];

/// Number of rounds whose images are kept, so that the amount of data stays constant in a long run.
pub(super) const KEPT_ROUNDS: usize = 30;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// Time limit for a step with all its attempts. It outlasts several faults, and Trivy has a low priority.
const STEP_TIMEOUT: Duration = Duration::from_secs(300);
const RETRY_PAUSE: Duration = Duration::from_millis(500);
const ROUND_PAUSE: Duration = Duration::from_secs(2);

/// A running pipeline. Dropping it stops it and its upstream.
pub(super) struct RunPipeline {
    stop: watch::Sender<bool>,
    task: JoinSet<Releases>,
    _upstream: Cluster,
}

impl RunPipeline {
    pub(super) async fn start(cluster: &Cluster, scenario: &Scenario) -> Result<Self> {
        let upstream = start_upstream(cluster, "hub", &[]).await?;

        let nodes: Vec<_> = (0..cluster.nodes().len()).map(|at| cluster.admin_registry(at, REQUEST_TIMEOUT)).collect();
        let (database, repos) = (artifact("db", DATABASE.to_vec()), scenario.plan.repo_names());
        nodes[0].push("tools/trivy-db", "2", &database).await?;
        // The layers of the clients are not archives.
        let mut enable = vec!["scan", "enable", "--database", "tools/trivy-db:2", "--exclude", CACHED];
        enable.extend(["--exclude", "builds", "--exclude", "fleet", "--exclude", "gated", "--exclude", "outbound"]);
        enable.extend(repos.iter().flat_map(|repo| ["--exclude", repo.as_str()]));
        cluster.command(0, &enable).await?;

        let key = CosignKey::generate();
        let signer = json!({"key": key.public()});
        nodes[0].admin(Method::PUT, "signers?prefix=prod&name=release", Some(&signer)).await?.error_for_status()?;
        // The database of the tests is old.
        let gate = "gate set prod --signed-by release --deny-severity critical --max-database-age 3650d";
        cluster.command(0, &Vec::from_iter(gate.split(' '))).await?;

        let pipeline = Pipeline { nodes, upstream: upstream.registry(0), key, attempts: AtomicUsize::new(0) };
        let releases = Releases { blobs: digests(&database).collect(), ..Releases::default() };
        let ((stop, stopped), mut task) = (watch::channel(false), JoinSet::new());
        task.spawn(pipeline.run(releases, stopped));
        Ok(Self { stop, task, _upstream: upstream })
    }

    /// Completes the current round, and verifies the kept rounds at every node.
    pub(super) async fn finish(&mut self) -> Result<Releases> {
        self.stop.send_replace(true);
        Ok(self.task.join_next().await.ok_or("the pipeline has ended already")??)
    }
}

/// Starts a registry with one node, and makes a prefix of the cluster its cache, with these options of `upstream set`.
pub(super) async fn start_upstream(cluster: &Cluster, prefix: &str, options: &[&str]) -> Result<Cluster> {
    let upstream = Cluster::start(Options { regions: vec!["upstream"], ..Options::patient() }).await?;
    let url = format!("http://{}", upstream.nodes()[0].registry);

    cluster.command(0, &[&["upstream", "set", prefix, "--url", &url], options].concat()).await?;
    Ok(upstream)
}

struct Round {
    tag: String,
    cached: Image,
    built: Image,
    refusal: Option<&'static str>,
}

impl Round {
    fn new(number: usize) -> Result<Self> {
        let refusal = REFUSALS[number % REFUSALS.len()];
        let built = debian(refusal != Some(VULNERABLE), "amd64", &[format!("build-{number}")])?;
        Ok(Self { tag: format!("v{number}"), cached: Image::seeded(number as u64, &[300_000]), built, refusal })
    }
}

struct Pipeline {
    nodes: Vec<Registry>,
    upstream: Registry,
    key: CosignKey,
    /// Number of attempts so far, which selects the node for the next one.
    attempts: AtomicUsize,
}

impl Pipeline {
    async fn run(self, mut releases: Releases, mut stopped: watch::Receiver<bool>) -> Releases {
        let mut rounds = VecDeque::new();
        // Even a short run has each kind of image.
        while releases.failures.is_empty() && (releases.decided < REFUSALS.len() || !*stopped.borrow()) {
            match self.add_round(releases.decided, &mut rounds).await {
                Ok(()) => releases.decided += 1,
                Err(error) => releases.failures.push(format!("release v{}: {error}", releases.decided)),
            }
            let _ = timeout(ROUND_PAUSE, stopped.changed()).await;
        }
        // The verification needs all nodes, so it waits for the end of the faults.
        let _ = stopped.wait_for(|stop| *stop).await;
        for round in &rounds {
            match self.verify(round).await {
                Ok(blobs) => releases.blobs.extend(blobs),
                Err(error) => {
                    releases.failures.push(format!("release {} at the end: {error}", round.tag));
                    break;
                }
            }
        }
        releases
    }

    fn next_node(&self) -> &Registry {
        &self.nodes[self.attempts.fetch_add(1, Ordering::Relaxed) % self.nodes.len()]
    }

    /// Releases the next image, and deletes the images of the oldest round beyond [`KEPT_ROUNDS`].
    async fn add_round(&self, number: usize, rounds: &mut VecDeque<Round>) -> Result<()> {
        rounds.push_back(self.release(number).await?);

        for oldest in rounds.drain(..rounds.len().saturating_sub(KEPT_ROUNDS)) {
            for (repo, image) in [(CACHED, &oldest.cached), (STAGING, &oldest.built), (PROD, &oldest.built)] {
                let digest = image.manifest.digest.to_string();
                retry("the deletion", || self.next_node().delete_manifest(repo, &digest)).await?;
            }
        }
        Ok(())
    }

    async fn release(&self, number: usize) -> Result<Round> {
        let round = Round::new(number)?;
        let (Round { tag, cached, built, refusal }, digest) = (&round, &round.built.manifest.digest);
        self.upstream.push("base", tag, cached).await?;
        if !retry("the pull through the cache", || serves(self.next_node(), CACHED, tag, cached)).await?? {
            return Err(format!("{CACHED}:{tag} is unknown, although the upstream has it").into());
        }
        retry("the push", || self.next_node().push(STAGING, tag, built)).await?;
        if *refusal != Some(UNSIGNED) {
            let signature = self.key.bundle(digest, SIGNATURE);
            retry("the signature", || attach(self.next_node(), STAGING, digest, &signature)).await?;
        }
        retry("the scan", || require_scan(self.next_node(), tag)).await?;
        match (retry("the promotion", || promote(self.next_node(), tag)).await?, *refusal) {
            (None, None) => Ok(round),
            (Some(message), Some(reason)) if message.contains(reason) => Ok(round),
            (found, expected) => Err(format!("the gate's refusal is {found:?} instead of {expected:?}").into()),
        }
    }

    /// Pulls the images of a round at every node. Returns their blobs, and those of their signatures and SBOMs.
    async fn verify(&self, Round { tag, cached, built, refusal }: &Round) -> Result<Vec<String>> {
        let images = [(CACHED, cached, true), (STAGING, built, true), (PROD, built, refusal.is_none())];
        let mut blobs = Vec::new();
        for (repo, image, exists) in images {
            for (at, node) in self.nodes.iter().enumerate() {
                if retry("the pull", || serves(node, repo, tag, image)).await?? != exists {
                    return Err(format!("node {at} {} {repo}:{tag}", if exists { "lacks" } else { "serves" }).into());
                }
            }
            if exists {
                blobs.extend(digests(image));
                blobs.extend(retry("the referrers", || attached_blobs(self.next_node(), repo, image)).await?);
            }
        }
        Ok(blobs)
    }
}

pub(super) async fn retry<T, E: std::fmt::Display, F: Future<Output = std::result::Result<T, E>>>(
    step: &str,
    attempt: impl Fn() -> F,
) -> Result<T> {
    let began = Instant::now();
    loop {
        match attempt().await {
            Ok(value) => return Ok(value),
            Err(error) if began.elapsed() > STEP_TIMEOUT => {
                return Err(format!("{step} has failed for {STEP_TIMEOUT:?}: {error}").into());
            }
            Err(_) => {}
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// Whether a node serves an image. The outer error permits a retry. The inner one stands for wrong bytes.
async fn serves(node: &Registry, repo: &str, tag: &str, image: &Image) -> Result<Result<bool>> {
    match node.pull_and_compare(repo, tag, image).await {
        Ok(()) => Ok(Ok(true)),
        Err(Failure::Status { status: StatusCode::NOT_FOUND, .. }) => Ok(Ok(false)),
        Err(wrong @ Failure::WrongBytes(_)) => Ok(Err(wrong.into())),
        Err(other) => Err(other.into()),
    }
}

async fn require_scan(node: &Registry, tag: &str) -> Result<()> {
    let report: Value = node.get(&format!("/api/v1/scan/report?image={STAGING}:{tag}")).await?.json().await?;
    if report["state"] == "scanned" && report["in_progress"] == false { Ok(()) } else { Err(report.to_string().into()) }
}

/// Returns the message of a refusal.
async fn promote(node: &Registry, tag: &str) -> Result<Option<String>> {
    let body = json!({"images": [{"source": format!("{STAGING}:{tag}"), "destination": format!("{PROD}:{tag}")}]});
    let response = node.admin(Method::POST, "promote", Some(&body)).await?;
    let (status, text) = (response.status(), response.text().await?);
    if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS {
        return Err(format!("{status}: {text}").into());
    }
    Ok((!status.is_success()).then_some(text))
}

/// Pulls the referrers of an image, and returns the digests of their blobs.
async fn attached_blobs(node: &Registry, repo: &str, image: &Image) -> Result<Vec<String>> {
    let listed = |entries: &Value| -> Vec<String> {
        let entries = entries.as_array().map_or(std::slice::from_ref(entries), Vec::as_slice);
        entries.iter().filter_map(|entry| entry["digest"].as_str().map(str::to_owned)).collect()
    };
    let response = node.get(&format!("/v2/{repo}/referrers/{}", image.manifest.digest)).await?;
    let referrers: Value = response.error_for_status()?.json().await?;
    let mut blobs = Vec::new();
    for digest in listed(&referrers["manifests"]) {
        let manifest: Value = serde_json::from_slice(&node.manifest(repo, &digest).await?.bytes)?;
        blobs.extend([listed(&manifest["config"]), listed(&manifest["layers"])].concat());
    }
    for digest in &blobs {
        node.blob(repo, digest).await?;
    }
    Ok(blobs)
}

fn digests(image: &Image) -> impl Iterator<Item = String> {
    image.blobs().map(|blob| blob.digest.to_string())
}
