//! Measures pulls in a far region without a copy: the time until the first bytes, and the utilization of the link.

use super::super::bench::{Bench, ChartId};
use super::super::http::{Check, Connection, FirstBytes};
use super::super::load::{self, Client, Kind, Meter, Until};
use super::super::outcome::Better;
use super::super::push::next_seed;
use super::super::target::{ANSWER_WITHIN, Target};
use super::site::{PORTOLAN, Site};
use crate::transfer::{self, Payload, PushMethod};
use hyper::Method;
use portolan_test_kit::Result;
use portolan_test_kit::metrics::Metrics;
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::wan::probe;
use std::sync::Arc;
use std::time::Duration;

const REPO: &str = "compare/cold";
/// A repository without copies in the far region.
const NEAR_REPO: &str = "compare/near";
/// Size of the blobs in it, in MiB.
const NEAR_MIB: u64 = 10;
const WITHIN: Duration = Duration::from_secs(120);

/// Metric: bytes that a node has read from its peers.
const FETCHED: &str = "portolan_replication_bytes_total";
/// Maximum fraction of the blob that the region may have before the pull.
const COLD: f64 = 0.01;

struct Puller {
    connection: Connection,
    path: String,
    check: Check,
}

impl Client for Puller {
    async fn send(&mut self, _number: usize, meter: &Meter) -> Result<Kind> {
        self.connection.read(Method::GET, &self.path, self.check, meter).await?;
        Ok(Kind::Read)
    }
}

/// Measures the time until the first bytes of a blob arrive that only the leader's region has. Call this before any
/// other transfer between the regions. Returns the chart for [`first_bytes_after_transfers`].
///
/// # Errors
/// The cluster refuses the policy of the repository.
pub async fn first_bytes(bench: &mut Bench, site: &Site) -> Result<ChartId> {
    let rtt = site.round_trip_ms();
    let note = format!(
        "A client in a remote region pulls a blob of {NEAR_MIB} MiB through the node of its region; only the leader's \
         region has a copy. The node sends the headers when a holder begins to deliver, and the body when it has \
         verified the first 256 KiB. On new connections between the nodes, the slow start of TCP delays these. The \
         round trip between the regions is {rtt:.0} ms."
    );
    let title = "First bytes of a cold blob in a far region";
    let chart = bench.chart("wan-pull", title, ("round trips", Better::Lower), note);
    site.keep_near_leader(NEAR_REPO).await?;
    // Once, because a repetition may get a used connection.
    add_first_bytes(bench, site, chart, "new connections").await;
    Ok(chart)
}

/// Like [`first_bytes`], after a large blob has used all connections between the regions.
pub async fn first_bytes_after_transfers(bench: &mut Bench, site: &Site, chart: ChartId) {
    for _ in 0..bench.plan.repetitions {
        add_first_bytes(bench, site, chart, "used connections").await;
    }
}

async fn add_first_bytes(bench: &mut Bench, site: &Site, chart: ChartId, case: &str) {
    if !bench.begin("first bytes", &site.target(site.far), Duration::from_secs(3)) {
        return;
    }
    match time_first_bytes(site).await {
        Ok(FirstBytes { head, body }) => {
            for (name, time) in [("headers", head), ("body", body)] {
                bench.add_value(chart, case, name, time.as_secs_f64() * 1e3 / site.round_trip_ms());
            }
        }
        Err(error) => bench.add_error(chart, case, "body", &error),
    }
}

async fn time_first_bytes(site: &Site) -> Result<FirstBytes> {
    let payload = Arc::new(Payload::seeded(next_seed(), NEAR_MIB));
    let (near, far) = (site.target(site.leader), site.target(site.far));
    let fetched_before = fetched(&far, site.far).await?;
    let pushed = Arc::clone(&payload);
    site.inside(site.leader, async move || transfer::push(&near.address, NEAR_REPO, &pushed).await).await?;
    let address = far.address.clone();
    let pull = async move || {
        let (mut connection, meter) = (Connection::new(&address), Meter::default());
        // A read by tag waits until the node knows the push. It also opens the connection.
        let manifest = format!("/v2/{NEAR_REPO}/manifests/v1");
        connection.read(Method::GET, &manifest, Check::default(), &meter).await?;
        let path = format!("/v2/{NEAR_REPO}/blobs/{}", payload.digest());
        let check = Check { length: Some(payload.size()), digest: Some(payload.digest()) };
        connection.timed_read(Method::GET, &path, check, &meter).await
    };
    if fetched(&far, site.far).await? > fetched_before {
        return Err("the region already had a part of the blob".into());
    }
    site.inside(site.far, pull).await
}

/// Measures the utilization of the link by a cold pull, and by a plain TCP stream for comparison.
///
/// # Errors
/// The cluster fails, or the rate of the link is unlimited.
pub async fn run(bench: &mut Bench, site: &Site) -> Result<()> {
    let rate = site.rate();
    if rate == 0 {
        return Err("the rate of the link is unlimited; set one in the topology".into());
    }
    let size = bench.plan.largest();
    let note = format!(
        "A blob of {size} is pushed in the leader's region and pulled by a client in a remote region, over a link \
         with a round trip of {:.0} ms and {:.0} Mbit/s. The time runs from the request to the last byte, and the \
         client checks the digest. The request follows the 201 of the push immediately, and counts only if the remote \
         region has less than 1 % of the blob. The node of the third region is stopped. At most 96.5 % of the link \
         are available to TCP payload; TLS, HTTP/2 and slow start need a part of them. Router, nodes and clients \
         share the cores of one machine.",
        site.round_trip_ms(),
        rate as f64 / 1e6
    );
    let title = format!("Cold pull of {size} in a far region");
    let chart = bench.chart("wan-pull", title, ("% of the link", Better::Higher), note);
    let case = "one client";
    for _ in 0..bench.plan.repetitions {
        let payload = Arc::new(Payload::seeded(next_seed(), bench.plan.largest_mib));
        let target = site.target(site.far);
        // Enough time for the push, and a pull at a fifth of the link's rate.
        let duration = Duration::from_secs_f64(payload.size() as f64 * 8.0 * 5.0 / rate as f64 + 10.0);
        if !bench.begin("first pull", &target, duration) {
            continue;
        }
        let (address, pushed) = (site.target(site.leader).address, Arc::clone(&payload));
        let fetched = fetched(&target, site.far).await?;
        let push =
            async move || transfer::push_blob(&http_client(), &address, REPO, &pushed, PushMethod::Streamed).await;
        site.inside(site.leader, push).await?;
        let early = self::fetched(&target, site.far).await? - fetched;
        let (_, router) = site.measured();
        let within = WITHIN.min(bench.time_limit.remaining());
        let (loaded, digest, length) = (target.clone(), payload.digest(), payload.size());
        let load = async move || {
            let puller = Puller {
                connection: Connection::new(&loaded.address),
                path: format!("/v2/{REPO}/blobs/{digest}"),
                check: Check { length: Some(length), digest: Some(digest) },
            };
            load::run(&loaded, vec![puller], Until::Requests { each: 1, within }).await
        };
        let mut sample = site.inside(site.far, load).await?;
        sample.client_cpu_seconds = (sample.client_cpu_seconds - (site.measured().1 - router)).max(0.0);
        let share = sample.bytes as f64 * 8.0 / sample.seconds / rate as f64 * 100.0;
        bench.add(chart, case, PORTOLAN, share, &sample);
        if early > COLD * payload.size() as f64 {
            bench.add_error(chart, case, PORTOLAN, &format!("the region already had {early} bytes").into());
        }
        let (from, to) = (site.place(site.leader), site.place(site.far));
        let stream =
            tokio::task::spawn_blocking(move || probe::tcp(&from, &to, Duration::from_secs(3), Duration::from_secs(3)));
        bench.add_value(chart, case, "one TCP stream, no registry", stream.await??.rate / rate as f64 * 100.0);
    }
    Ok(())
}

async fn fetched(target: &Target, node: usize) -> Result<f64> {
    Ok(Metrics::of(&target.ops[node], ANSWER_WITHIN).await?.sum(FETCHED))
}
