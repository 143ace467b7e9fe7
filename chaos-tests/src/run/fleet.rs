//! A site beside the clients of a run. Each round releases two images at the hub, withdraws an earlier one, cuts the
//! slow link at a random moment, and pulls everything at the offline site.

use super::pipeline::{KEPT_ROUNDS, retry};
use crate::Result;
use crate::invariants::Releases;
use portolan_test_kit::client::{Failure, Registry};
use portolan_test_kit::cluster::Cluster;
use portolan_test_kit::image::Image;
use portolan_test_kit::site::{Site, eventually, served_tags};
use portolan_test_kit::wan::proxy::Faults;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use reqwest::Method;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;

const BUILDS: &str = "builds/fleet";
const REPOS: [&str; 2] = ["fleet/api", "fleet/web"];
const LAYER_BYTES: usize = 200_000;
/// A layer takes 0.4 s.
const LINK_BITS_PER_SECOND: u64 = 4_000_000;
/// Even a short run has each kind of withdrawal.
const MIN_ROUNDS: usize = 6;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// A running site with its releases. Dropping it stops both.
pub(super) struct RunFleet {
    stop: watch::Sender<bool>,
    task: JoinSet<Releases>,
}

impl RunFleet {
    pub(super) async fn start(hub: &Cluster, seed: u64) -> Result<Self> {
        let site = Site::start(hub, "ship", Site::one_node(), &[]).await?;
        site.link.set(Faults { rate: LINK_BITS_PER_SECOND, ..Faults::default() });
        let admin = |at| hub.admin_registry(at, REQUEST_TIMEOUT).with_admin_token(&hub.nodes()[at].data);
        let fleet = Fleet {
            site,
            nodes: (0..hub.nodes().len()).map(admin).collect(),
            addresses: hub.nodes().iter().map(|node| node.registry.parse()).collect::<std::result::Result<_, _>>()?,
            attempts: AtomicUsize::new(0),
            random: StdRng::seed_from_u64(seed),
            released: Vec::new(),
            refusals: BTreeMap::new(),
        };
        let ((stop, stopped), mut task) = (watch::channel(false), JoinSet::new());
        task.spawn(fleet.run(stopped));
        Ok(Self { stop, task })
    }

    /// Completes the current round, and compares the site with the hub.
    pub(super) async fn finish(&mut self) -> Result<Releases> {
        self.stop.send_replace(true);
        Ok(self.task.join_next().await.ok_or("the site has ended already")??)
    }
}

struct Fleet {
    site: Site,
    nodes: Vec<Registry>,
    addresses: Vec<SocketAddr>,
    /// Number of attempts so far, which selects the node for the next one.
    attempts: AtomicUsize,
    random: StdRng,
    /// The images of each round, in the order of [`REPOS`].
    released: Vec<[Image; 2]>,
    /// The status that a quarantined or purged digest of the first repository has to get.
    refusals: BTreeMap<String, u16>,
}

impl Fleet {
    async fn run(mut self, stopped: watch::Receiver<bool>) -> Releases {
        let rounds = async {
            while self.released.len() < MIN_ROUNDS || !*stopped.borrow() {
                self.round().await?;
            }
            self.converge().await
        };
        let failure = Box::pin(rounds).await.err();
        Releases {
            decided: self.released.len(),
            failures: Vec::from_iter(failure.map(|error| format!("after {} releases: {error}", self.released.len()))),
            blobs: self.released.iter().flatten().flat_map(Image::blobs).map(|blob| blob.digest.to_string()).collect(),
        }
    }

    fn next_node(&self) -> &Registry {
        &self.nodes[self.attempts.fetch_add(1, Ordering::Relaxed) % self.nodes.len()]
    }

    /// A repeated deletion finds nothing.
    async fn change(&self, method: Method, path: &str, body: Option<Value>) -> Result<()> {
        retry(path, || async {
            let response = self.next_node().admin(method.clone(), path, body.as_ref()).await?;
            if response.status() != 404 {
                response.error_for_status()?;
            }
            Ok::<_, Failure>(())
        })
        .await
    }

    async fn round(&mut self) -> Result<()> {
        let (number, mut moves) = (self.released.len(), Vec::new());
        self.site.link.redirect(self.addresses[self.random.random_range(0..self.addresses.len())]);
        self.site.set_offline(false);
        self.released.push(REPOS.map(|_| Image::seeded(self.random.random(), &[LAYER_BYTES])));
        for (repo, image) in REPOS.iter().zip(&self.released[number]) {
            let build = image.manifest.digest.hex().to_string();
            retry("the push", || self.next_node().push(BUILDS, &build, image)).await?;
            let to = |tag: &str| json!({"source": format!("{BUILDS}:{build}"), "destination": format!("{repo}:{tag}")});
            moves.extend([to("stable"), to(&format!("v{number}"))]);
        }
        self.change(Method::POST, "promote", Some(json!({ "images": moves }))).await?;
        if let Some(earlier) = number.checked_sub(2) {
            self.withdraw(earlier).await?;
        }
        if let Some(oldest) = number.checked_sub(KEPT_ROUNDS) {
            self.delete_images(oldest).await?;
        }
        sleep(Duration::from_millis(self.random.random_range(0..4_000))).await;
        self.site.set_offline(true);
        if self.random.random_ratio(1, 3) {
            self.site.crash().await?;
        }
        self.pull_offline().await
    }

    async fn withdraw(&mut self, round: usize) -> Result<()> {
        let digest = self.released[round][0].manifest.digest.to_string();
        let (image, reason) = (format!("{}@{digest}", REPOS[0]), Some(json!({"reason": "a test"})));
        match round % 3 {
            0 => self.delete_tag(&format!("{}:v{round}", REPOS[0])).await?,
            1 => {
                self.refusals.insert(digest, 403);
                self.change(Method::PUT, &format!("quarantine?image={image}"), reason).await?;
            }
            _ => {
                self.refusals.insert(digest, 404);
                self.change(Method::POST, &format!("purge?image={image}"), reason).await?;
            }
        }
        // Bounds the pulls of a round. It also ends the release, which a quarantine would withhold from the site.
        self.delete_tag(&format!("{}:v{round}", REPOS[1])).await
    }

    async fn delete_images(&self, round: usize) -> Result<()> {
        for (repo, image) in REPOS.iter().zip(&self.released[round]) {
            let digest = image.manifest.digest.to_string();
            for repo in [repo, BUILDS] {
                retry("the deletion", || self.next_node().delete_manifest(repo, &digest)).await?;
            }
        }
        Ok(())
    }

    async fn delete_tag(&self, image: &str) -> Result<()> {
        self.change(Method::DELETE, &format!("tags?image={image}"), None).await
    }

    /// Each tag is complete and was the hub's, and both tags `stable` belong to one release.
    async fn pull_offline(&self) -> Result<()> {
        let mut stable = Vec::new();
        // The site may still move a release that it has fetched, so the first repository is read twice.
        for index in [0, 1, 0] {
            let (repo, client) = (REPOS[index], &self.site.client);
            for (tag, digest) in served_tags(client, repo).await? {
                let round = self.released.iter().position(|images| images[index].manifest.digest.to_string() == digest);
                let round = round.filter(|round| tag == "stable" || tag == format!("v{round}"));
                let round = round.ok_or_else(|| format!("{repo}:{tag} was never {digest} at the hub"))?;
                if !self.refusals.contains_key(&digest) {
                    let pulled = client.pull_and_compare(repo, &digest, &self.released[round][index]).await;
                    pulled.map_err(|error| format!("{repo}:{tag} cannot be pulled offline: {error}"))?;
                }
                stable.extend((tag == "stable").then_some(round));
            }
        }
        if stable.len() == 3 && !stable.is_sorted() {
            return Err(format!("the tags `stable` are from the releases {stable:?}").into());
        }
        Ok(())
    }

    async fn converge(&self) -> Result<()> {
        self.site.set_offline(false);
        for repo in REPOS {
            self.site.wait_equal(self.next_node(), repo).await?;
        }
        // No later change lists this repository again.
        self.delete_tag(&format!("{}:v{}", REPOS[1], self.released.len() - 1)).await?;
        self.site.wait_equal(self.next_node(), REPOS[1]).await?;
        eventually("a current site in the list of the hub", || async {
            let list: Value = self.next_node().admin(Method::GET, "sites", None).await?.json().await?;
            if list["sites"][0]["state"] == "current" { Ok(()) } else { Err(list.to_string().into()) }
        })
        .await?;
        self.site.set_offline(true);
        for (digest, wanted) in &self.refusals {
            let status = self.site.client.get(&format!("/v2/{}/manifests/{digest}", REPOS[0])).await?.status();
            if status != *wanted {
                return Err(format!("{digest} gets {status} instead of {wanted}").into());
            }
        }
        self.pull_offline().await
    }
}
