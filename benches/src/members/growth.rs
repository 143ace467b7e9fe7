//! Measures whether requests and the start of a node take longer when it has many manifests and blobs.

use super::fill::{REPOS, fill_single_node};
use super::plan::MembersPlan;
use crate::compare::bench::{Bench, ChartId};
use crate::compare::http::{Check, Connection};
use crate::compare::load::Meter;
use crate::compare::outcome::Better;
use crate::compare::push::next_seed;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use hyper::Method;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::{self, Image};
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::report::stats::median;
use portolan_test_kit::report::text_format::count;
use portolan_test_kit::{Error, Result};
use serde::Deserialize;
use std::time::{Duration, Instant};

/// Minimum number of manifests: the second half of each list of tags must fill a page.
pub const MIN_MANIFESTS: usize = 2 * PAGE * REPOS;
/// Number of manifests for comparison.
const FEW: usize = 10_000;
/// Disk space for a manifest, its tag and its share of the blobs, in bytes.
const BYTES_PER_MANIFEST: u64 = 2_000;
const MANIFESTS_PER_BLOB: usize = 10;
/// Number of concurrent uploads of blobs, which share the syncs of the node.
const UPLOADERS: usize = 128;
/// The reports that need a pass over all blobs or tags.
const COUNTING_REPORTS: [&str; 2] = ["storage", "highlights"];
/// Number of names on a page of a list.
const PAGE: usize = 1_000;
/// Number of repositories without tags. They only fill the catalog.
const UNTAGGED_REPOS: usize = 2 * PAGE;
/// Number of concurrent requests that create them.
const CREATORS: usize = 16;
/// Number of requests of one kind in a repetition.
const REQUESTS: usize = 300;
/// Number of pushes in a repetition.
const PUSHES: usize = 50;

/// Fills two nodes, and measures them in turn.
///
/// # Errors
/// The disk is too small, or a node fails.
pub async fn run(bench: &mut Bench<MembersPlan>) -> Result<()> {
    let plan = bench.plan.clone();
    check_disk(plan.manifests)?;
    let note = format!(
        "Two single nodes have {} and {} manifests with a tag each, in {REPOS} repositories. They take turns. One \
         client waits for each response. A value is the median of {REQUESTS} requests, or of {PUSHES} pushes. The \
         pulls read the same manifests in each repetition. `portolan-tag-writer` writes the manifests. \
         Each node also has one small blob for {MANIFESTS_PER_BLOB} manifests.",
        count(FEW),
        count(plan.manifests)
    );
    let times = bench.chart("growth", "Requests, by the number of manifests", ("ms", Better::Lower), note);
    let title = format!("Requests, relative to {} manifests", count(FEW));
    let ratios = bench.chart("growth", title, ("×", Better::Lower), "From the same requests.");
    bench.set_goal(ratios, 1.2);
    let title = format!("Page of {PAGE} names from the middle of a list");
    let lists = bench.chart("growth", title, ("ms", Better::Lower), "At the node with more manifests.");
    bench.set_goal(lists, 2.0);
    let note = "From the start of the process until the node accepts pushes.";
    let start = bench.chart("growth", "Start of a node", ("s", Better::Lower), note);
    bench.set_goal(start, 5.0);
    let writing = Duration::from_secs(120 + plan.manifests as u64 / 10_000);
    if !bench.enter("two nodes with manifests", writing) {
        return Ok(());
    }
    let (mut few, mut many) = (FilledNode::start(bench, FEW).await?, FilledNode::start(bench, plan.manifests).await?);
    for _ in 0..plan.repetitions {
        if bench.enter("requests to both nodes", Duration::from_secs(20)) {
            compare(bench, (times, ratios), &mut few, &mut many).await?;
            for (name, ms) in many.lists().await? {
                bench.add_value(lists, &many.name, name, ms);
            }
        }
    }
    let note = "The slowest request from the start of the first count until its end, at the node with more manifests.";
    let reports = bench.chart("growth", "Reports that count everything", ("s", Better::Lower), note);
    bench.set_goal(reports, 3.0);
    for report in COUNTING_REPORTS {
        bench.add_value(reports, &many.name, report, many.slowest_report(report).await?);
    }
    for node in [&mut few, &mut many] {
        for _ in 0..plan.repetitions {
            if bench.enter("a restart", Duration::from_secs(20)) {
                let seconds = node.restart().await?;
                bench.add_value(start, "a restart", &node.name, seconds);
            }
        }
        node.cluster.stop().await?;
    }
    Ok(())
}

fn check_disk(manifests: usize) -> Result<()> {
    let folder = std::env::temp_dir();
    let disk = rustix::fs::statvfs(folder.as_path())?;
    let (free, needed) = (disk.f_bavail * disk.f_frsize, manifests as u64 * BYTES_PER_MANIFEST);
    if free >= needed {
        return Ok(());
    }
    let (free, needed, folder) = (free >> 30, (needed >> 30) + 1, folder.display());
    Err(format!("{folder} has {free} GiB of free space; {} manifests need {needed} GiB", count(manifests)).into())
}

/// Sends each kind of request to both nodes.
async fn compare(
    bench: &mut Bench<MembersPlan>,
    (times, ratios): (ChartId, ChartId),
    few: &mut FilledNode,
    many: &mut FilledNode,
) -> Result<()> {
    for kind in [RequestKind::PullByTag, RequestKind::PullByDigest, RequestKind::Push, RequestKind::PutTag] {
        let (before, after) = (few.median_ms(kind).await?, many.median_ms(kind).await?);
        bench.add_value(times, kind.name(), &few.name, before);
        bench.add_value(times, kind.name(), &many.name, after);
        bench.add_value(ratios, kind.name(), &many.name, after / before);
    }
    Ok(())
}

#[derive(Clone, Copy)]
enum RequestKind {
    PullByTag,
    PullByDigest,
    Push,
    PutTag,
}

impl RequestKind {
    fn name(self) -> &'static str {
        match self {
            Self::PullByTag => "manifest GET by tag",
            Self::PullByDigest => "manifest GET by digest",
            Self::Push => "push of a small image",
            Self::PutTag => "manifest PUT under a new tag",
        }
    }
}

/// A manifest that the pulls read.
struct SampledManifest {
    by_tag: String,
    by_digest: String,
}

/// A single node with many manifests.
struct FilledNode {
    /// Its number of manifests, for the charts.
    name: String,
    cluster: Cluster,
    connection: Connection,
    sampled: Vec<SampledManifest>,
    /// Path of the page in the middle of a list of tags.
    tags_page: String,
}

impl FilledNode {
    async fn start(bench: &mut Bench<MembersPlan>, manifests: usize) -> Result<Self> {
        let name = format!("{} manifests", count(manifests));
        bench.prepare(&name);
        let created = Instant::now();
        let environment = vec![("PORTOLAN_DELETES_GC_INTERVAL_MS", "86400000".to_owned())];
        let mut cluster = Cluster::start(Options { regions: vec!["solo"], environment, ..Options::default() }).await?;
        for number in 0..REPOS {
            cluster.registry(0).push(&repo(number), "first", &Image::seeded(next_seed(), &[1_000])).await?;
        }
        create_untagged_repos(&cluster).await?;
        upload_blobs(&cluster, manifests / MANIFESTS_PER_BLOB).await?;
        fill_single_node(&mut cluster, created, manifests).await?;
        let connection = Connection::new(&cluster.nodes()[0].registry);
        let tags_page = format!("/v2/{}/tags/list?n={PAGE}&last={}", repo(REPOS / 2), tag(manifests / 2));
        let mut node = Self { name, cluster, connection, sampled: Vec::new(), tags_page };
        node.choose_manifests(manifests).await?;
        Ok(node)
    }

    /// Chooses manifests of all ages and repositories, and reads each once, so that the first repetition is as fast as
    /// the others.
    async fn choose_manifests(&mut self, manifests: usize) -> Result<()> {
        let registry = self.cluster.registry(0);
        for sample in 0..REQUESTS {
            let number = sample * (manifests / REQUESTS) + sample % REPOS + 1;
            let (repo, tag) = (repo(number % REPOS), tag(number));
            let digest = registry.manifest(&repo, &tag).await?.digest;
            let path = |reference: &str| format!("/v2/{repo}/manifests/{reference}");
            self.sampled.push(SampledManifest { by_tag: path(&tag), by_digest: path(&digest) });
        }
        Ok(())
    }

    /// Sends several requests of a kind, and returns the median of their durations in milliseconds.
    async fn median_ms(&mut self, kind: RequestKind) -> Result<f64> {
        match kind {
            RequestKind::PullByTag => self.pull(|manifest| &manifest.by_tag).await,
            RequestKind::PullByDigest => self.pull(|manifest| &manifest.by_digest).await,
            RequestKind::Push => self.push().await,
            RequestKind::PutTag => self.put_tags().await,
        }
    }

    async fn pull(&mut self, path: impl Fn(&SampledManifest) -> &str) -> Result<f64> {
        let (meter, connection) = (Meter::default(), &mut self.connection);
        let get = async |path: &str| connection.read(Method::GET, path, Check::default(), &meter).await;
        median_of(self.sampled.iter().map(path), get).await
    }

    async fn push(&self) -> Result<f64> {
        let images: Vec<Image> = (0..PUSHES).map(|_| Image::seeded(next_seed(), &[1_000])).collect();
        let (registry, repo) = (self.cluster.registry(0), repo(0));
        median_of(&images, async |image: &Image| registry.push(&repo, "pushed", image).await.map_err(Error::from)).await
    }

    async fn put_tags(&mut self) -> Result<f64> {
        let (repo, tagged, series) = (repo(0), Image::seeded(next_seed(), &[1_000]), next_seed());
        self.cluster.registry(0).push(&repo, "tagged", &tagged).await?;
        let manifest = Bytes::from(tagged.manifest.bytes);
        let (meter, connection) = (Meter::default(), &mut self.connection);
        let put = async |number: usize| {
            let path = format!("/v2/{repo}/manifests/t{series}-{number}");
            connection.put(&path, image::MANIFEST, manifest.clone(), &meter).await
        };
        median_of(0..REQUESTS, put).await
    }

    /// Returns the time for a page of each list, in milliseconds.
    async fn lists(&mut self) -> Result<[(&'static str, f64); 2]> {
        let catalog_page = format!("/v2/_catalog?n={PAGE}&last={}", untagged_repo(UNTAGGED_REPOS / 4));
        let (tags, catalog) = (self.page_ms(&self.tags_page.clone()).await?, self.page_ms(&catalog_page).await?);
        Ok([("tags/list", tags), ("_catalog", catalog)])
    }

    async fn page_ms(&mut self, path: &str) -> Result<f64> {
        let (meter, connection) = (Meter::default(), &mut self.connection);
        let (body, _) = connection.page(path, &meter).await?;
        let names = serde_json::from_slice::<ListPage>(&body)?.names.len();
        if names != PAGE {
            return Err(format!("{path}: {names} names instead of {PAGE}").into());
        }
        median_of(0..REQUESTS, async |_: usize| connection.page(path, &meter).await.map(drop)).await
    }

    /// Requests a report until it has its counts. Returns the longest wait in seconds.
    async fn slowest_report(&self, name: &str) -> Result<f64> {
        let mut slowest = Duration::ZERO;
        loop {
            let started = Instant::now();
            let response = self.cluster.registry(0).get(&format!("/api/v1/{name}")).await?.error_for_status()?;
            slowest = slowest.max(started.elapsed());
            if response.json::<serde_json::Value>().await?["counting"] != true {
                return Ok(slowest.as_secs_f64());
            }
        }
    }

    /// Returns the time until the restarted node accepts pushes, in seconds.
    async fn restart(&mut self) -> Result<f64> {
        self.cluster.terminate(0).await?;
        let started = Instant::now();
        self.cluster.restart(0)?;
        self.cluster.wait_writable(0).await?;
        Ok(started.elapsed().as_secs_f64())
    }
}

/// Response to a request for a list.
#[derive(Deserialize)]
struct ListPage {
    #[serde(alias = "tags", alias = "repositories")]
    names: Vec<String>,
}

/// Sends a request for each item, one after the other, and returns the median of their durations in milliseconds.
async fn median_of<T>(items: impl IntoIterator<Item = T>, mut send: impl AsyncFnMut(T) -> Result<()>) -> Result<f64> {
    let mut times = Vec::new();
    for item in items {
        let started = Instant::now();
        send(item).await?;
        times.push(started.elapsed().as_secs_f64() * 1e3);
    }
    Ok(median(&times))
}

async fn upload_blobs(cluster: &Cluster, count: usize) -> Result<()> {
    let (http, address) = (&http_client(), &cluster.nodes()[0].registry);
    let uploads = stream::iter(0..count).map(|number| async move {
        let blob = image::Blob::new(number.to_string().into_bytes());
        let url = format!("http://{address}/v2/{}/blobs/uploads/?digest={}", repo(number % REPOS), blob.digest);
        http.post(url).body(blob.bytes).send().await?.error_for_status().map(drop)
    });
    Ok(uploads.buffer_unordered(UPLOADERS).try_collect::<()>().await?)
}

async fn create_untagged_repos(cluster: &Cluster) -> Result<()> {
    let (registry, index) = (&cluster.registry(0), &image::index(&[]));
    let digest = &index.digest.to_string();
    let pushes = stream::iter(0..UNTAGGED_REPOS)
        .map(|number| async move { registry.push_manifest(&untagged_repo(number), digest, image::INDEX, index).await });
    Ok(pushes.buffer_unordered(CREATORS).try_collect::<()>().await?)
}

/// The repositories share the tags: see `--tags` of `portolan-tag-writer`.
fn repo(number: usize) -> String {
    format!("growth/{number:03}")
}

fn tag(number: usize) -> String {
    format!("n{number:08}")
}

fn untagged_repo(number: usize) -> String {
    format!("untagged/{number:04}")
}
