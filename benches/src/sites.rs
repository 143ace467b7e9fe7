//! One hub node with enforced roles and many sites. The counts per site are those of the real ones.

mod simulated;

use futures::{StreamExt, TryStreamExt, stream};
use portolan_test_kit::client::Registry;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::Image;
use portolan_test_kit::report::table::plain;
use portolan_test_kit::site::{CAUGHT_UP_WITHIN, FLEET, Site, eventually};
use portolan_test_kit::{Result, process};
use simulated::{SimulatedSite, SiteCounts, WAIT_S};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio::time::sleep;

const APP: &str = "fleet/app";
const REAL_SITES: usize = 3;
const LAYER_BYTES: usize = 8_000_000;
const MONTH_S: f64 = 30.0 * 86_400.0;
const PUSH_PAUSE: Duration = Duration::from_millis(50);

/// Runs all phases, and prints their figures. Returns whether each count is within its limit.
///
/// # Errors
/// When a node does not start, or a phase does not end in time.
pub async fn measure(simulated: usize, idle: Duration) -> Result<bool> {
    let mut fleet = Fleet::start(simulated).await?;
    fleet.idle(idle).await?;
    fleet.release().await?;
    fleet.release_beside_pushes().await?;
    fleet.quarantine().await?;
    fleet.restart().await?;
    let mut table = plain(["phase", "figure", "measured", "limit"], 2..4);
    for Figure { phase, name, value, limit } in &fleet.figures {
        table.add_row([
            phase,
            name,
            &*format!("{value:.1}"),
            &limit.map(|limit| limit.to_string()).unwrap_or_default(),
        ]);
    }
    #[expect(clippy::print_stdout, reason = "the table is what this program is for")]
    {
        println!("{table}");
    }
    Ok(fleet.figures.iter().all(|figure| figure.limit.is_none_or(|limit| figure.value <= limit)))
}

struct Figure {
    phase: &'static str,
    name: &'static str,
    value: f64,
    limit: Option<f64>,
}

/// Counters at one moment, or their growth during a phase.
#[derive(Clone, Copy)]
struct Counters {
    seconds: f64,
    cpu_seconds: f64,
    log_entries: f64,
    inventories: f64,
    refused: f64,
    /// The mean of the real sites.
    requests: f64,
    link_bytes: f64,
}

struct Fleet {
    hub: Cluster,
    admin: Registry,
    real: Vec<Site>,
    simulated: JoinSet<()>,
    counts: Arc<SiteCounts>,
    started: Instant,
    phase: &'static str,
    figures: Vec<Figure>,
}

impl Fleet {
    async fn start(count: usize) -> Result<Self> {
        eprintln!("starting a hub and {} sites", count + REAL_SITES);
        let hub = Cluster::start(Options { access: true, ..Site::one_node() }).await?;
        let (mut real, mut simulated, counts) = (Vec::new(), JoinSet::new(), Arc::default());
        for number in 0..REAL_SITES {
            real.push(Site::start(&hub, &format!("ship-{number}"), Site::one_node(), &[]).await?);
        }
        let create = async |number| {
            let name = format!("shop-{number:04}");
            let secret = hub.add_robot(0, &name, FLEET, "reader").await?;
            SimulatedSite::new(&hub.nodes()[0].registry, name, secret, &counts)
        };
        for site in stream::iter(0..count).map(create).buffer_unordered(16).try_collect::<Vec<_>>().await? {
            simulated.spawn(site.run());
        }
        let (admin, started) = (hub.admin_registry(0, CAUGHT_UP_WITHIN), Instant::now());
        let fleet = Self { hub, admin, real, simulated, counts, started, phase: "", figures: Vec::new() };
        fleet.wait_current().await.map(|()| fleet)
    }

    fn pid(&self) -> Result<i32> {
        Ok(self.hub.pid(0)?.as_raw_nonzero().get())
    }

    fn add(&mut self, name: &'static str, value: f64, limit: Option<f64>) {
        self.figures.push(Figure { phase: self.phase, name, value, limit });
    }

    async fn counters(&self) -> Result<Counters> {
        let (metrics, mut requests) = (self.hub.metrics(0).await?, 0.0);
        for site in &self.real {
            requests += site.cluster.metrics(0).await?.sum("portolan_upstream_requests_total");
        }
        Ok(Counters {
            seconds: self.started.elapsed().as_secs_f64(),
            cpu_seconds: process::cpu_seconds(self.pid()?)?,
            log_entries: metrics.sum("portolan_raft_applied_entries_total"),
            inventories: metrics.sum("portolan_site_inventories_total"),
            refused: self.counts.refused.load(Ordering::Relaxed) as f64,
            requests: requests / REAL_SITES as f64,
            link_bytes: self.real[0].link.forwarded() as f64,
        })
    }

    async fn begin(&mut self, phase: &'static str) -> Result<Counters> {
        eprintln!("measuring: {phase}");
        self.phase = phase;
        process::reset_peak(self.pid()?)?;
        self.counters().await
    }

    /// Adds the figures that each phase has, and returns the growth of the counters.
    async fn end(&mut self, before: Counters, refusals: Option<f64>) -> Result<Counters> {
        let after = self.counters().await?;
        let grown = Counters {
            seconds: after.seconds - before.seconds,
            cpu_seconds: after.cpu_seconds - before.cpu_seconds,
            log_entries: after.log_entries - before.log_entries,
            inventories: after.inventories - before.inventories,
            refused: after.refused - before.refused,
            requests: after.requests - before.requests,
            link_bytes: after.link_bytes - before.link_bytes,
        };
        self.add("duration, s", grown.seconds, None);
        self.add("CPU time of the hub, s", grown.cpu_seconds, None);
        self.add("peak memory of the hub, MiB", process::peak_mib(self.pid()?)?, None);
        self.add("refused requests of sites", grown.refused, refusals);
        Ok(grown)
    }

    async fn wait_current(&self) -> Result<()> {
        eventually("all sites to be current", async || {
            let list = self.hub.portolan(0, &["site", "ls", "--wait", "20s"]).await?;
            let count = list["sites"].as_array().map_or(0, Vec::len);
            if count == self.simulated.len() + REAL_SITES { Ok(()) } else { Err(format!("{count} are listed").into()) }
        })
        .await
    }

    /// Waits until a count has reached this value for each simulated site.
    async fn wait_each(&self, count: &AtomicU64, each: u64) -> Result<()> {
        eventually("all sites", async || match count.load(Ordering::Relaxed) {
            found if found >= each * self.simulated.len() as u64 => Ok(()),
            found => Err(format!("the count is {found}").into()),
        })
        .await
    }

    async fn idle(&mut self, length: Duration) -> Result<()> {
        let before = self.begin("idle").await?;
        sleep(length).await;
        let grown = self.end(before, Some(0.0)).await?;
        let waits = length.as_secs().div_ceil(WAIT_S) as f64;
        self.add("requests per site in 50 s", grown.requests / waits, Some(1.0));
        self.add("HTTP per site in a month, MB", grown.link_bytes / waits / WAIT_S as f64 * MONTH_S / 1e6, Some(100.0));
        Ok(())
    }

    async fn release(&mut self) -> Result<()> {
        let image = Image::seeded(1, &[LAYER_BYTES]);
        for blob in image.blobs() {
            self.admin.push_blob(APP, blob).await?;
        }
        let before = self.begin("release").await?;
        self.admin.push_manifest(APP, "v1", portolan_test_kit::image::MANIFEST, &image.manifest).await?;
        self.wait_each(&self.counts.blobs, 2).await?;
        self.wait_current().await?;
        let grown = self.end(before, Some(0.0)).await?;
        self.add("requests per site", grown.requests, Some(6.0));
        self.add("inventories built", grown.inventories, Some(2.0));
        self.add("log entries besides the push", grown.log_entries - 1.0, Some(6.0 * (grown.seconds / 60.0).ceil()));
        let before = self.counters().await?;
        for site in &self.real {
            site.client.pull_and_compare(APP, "v1", &image).await?;
        }
        self.add("requests for a pull at a site", self.counters().await?.requests - before.requests, Some(0.0));
        Ok(())
    }

    async fn release_beside_pushes(&mut self) -> Result<()> {
        let before = self.begin("release beside pushes").await?;
        self.admin.push(APP, "v2", &Image::seeded(2, &[LAYER_BYTES])).await?;
        let (mut pushes, mut failed, mut slowest) = (0_u32, 0.0, Duration::ZERO);
        let pushing = async {
            loop {
                let (began, image) = (Instant::now(), Image::seeded(u64::from(pushes) + 100, &[10_000]));
                failed += f64::from(self.admin.push("builds/app", "latest", &image).await.is_err());
                (pushes, slowest) = (pushes + 1, slowest.max(began.elapsed()));
                sleep(PUSH_PAUSE).await;
            }
        };
        let arrival = async { self.wait_each(&self.counts.blobs, 4).await.and(self.wait_current().await) };
        tokio::select! {
            result = arrival => result?,
            () = pushing => {}
        }
        self.end(before, Some(0.0)).await?;
        self.add("pushes", pushes.into(), None);
        self.add("refused pushes", failed, Some(0.0));
        self.add("slowest push, s", slowest.as_secs_f64(), None);
        Ok(())
    }

    async fn quarantine(&mut self) -> Result<()> {
        let before = self.begin("quarantine").await?;
        self.hub.command(0, &["image", "quarantine", "fleet/app:v1", "--reason", "a measurement", "--yes"]).await?;
        self.wait_each(&self.counts.quarantines, 1).await?;
        for site in &self.real {
            site.wait_equal(&self.admin, APP).await?;
        }
        self.end(before, Some(0.0)).await?;
        self.wait_current().await
    }

    /// A node that is starting refuses requests.
    async fn restart(&mut self) -> Result<()> {
        let before = Counters { cpu_seconds: 0.0, ..self.begin("restart").await? };
        self.counts.contacts.store(0, Ordering::Relaxed);
        self.hub.kill(0).await?;
        self.hub.restart(0)?;
        self.wait_each(&self.counts.contacts, 1).await?;
        self.end(before, None).await?;
        self.wait_current().await
    }
}
