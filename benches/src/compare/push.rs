//! Measures pushes of single blobs.

use super::bench::{Bench, ChartId, flush_disks};
use super::load::{self, Client, Kind, Meter, Until};
use super::memory::touch_memory;
use super::outcome::Better;
use super::plan::{Plan, size_name};
use super::target::{Target, Targets, rotated};
use crate::peer::Program;
use crate::transfer::{self, Payload, PushMethod};
use portolan_test_kit::Result;
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::report::text_format::plural;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const REPO: &str = "compare/push";
const WITHIN: Duration = Duration::from_secs(120);
const METHODS: [PushMethod; 3] = [PushMethod::Monolithic, PushMethod::Chunked, PushMethod::Streamed];
const DURABILITY: &str = "All content is new. Portolan responds when the blob is fsynced and its record is \
    committed. distribution and docker-registry respond when the file is fsynced, but not its folder; zot by default \
    fsyncs nothing.";

/// Returns a new seed. No payload may be used twice, because a registry does not write content that it already has.
pub fn next_seed() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(1_000);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

/// A client that pushes the payloads in order.
struct Pusher {
    http: reqwest::Client,
    address: String,
    payloads: Arc<Vec<Payload>>,
    method: PushMethod,
}

impl Client for Pusher {
    async fn send(&mut self, number: usize, meter: &Meter) -> Result<Kind> {
        let payload = self.payloads.get(number).ok_or("all payloads are used")?;
        transfer::push_blob(&self.http, &self.address, REPO, payload, self.method).await?;
        meter.add(usize::try_from(payload.size())?);
        Ok(Kind::Write)
    }
}

/// Pushes of new blobs by several clients.
#[derive(Clone, Copy, Debug)]
pub(super) struct PushLoad {
    pub(super) size_mib: u64,
    pub(super) clients: usize,
    /// Number of pushes by each client.
    pub(super) each: usize,
    method: PushMethod,
}

/// Returns the loads of the scenario `pushes`. Clients like docker stream their layers.
pub(super) fn loads(plan: &Plan) -> Vec<PushLoad> {
    let load = |size_mib, clients, each| PushLoad { size_mib, clients, each, method: PushMethod::Streamed };
    let mut loads = vec![load(1, 1, plan.small_pushes), load(1, 8, plan.small_pushes.div_ceil(2))];
    if plan.largest_mib > 100 {
        loads.push(load(100, 1, 2));
    }
    loads.push(load(plan.largest_mib, 1, 1));
    loads
}

/// Measures pushes of 1 MiB by one and by eight clients, and of 100 MiB and the largest size by one.
///
/// # Errors
/// Portolan does not start.
pub async fn sizes(bench: &mut Bench, programs: &[Program]) -> Result<()> {
    let rows = add_charts(bench, "pushes", "Blob push", DURABILITY);
    measure(bench, programs, &rows).await
}

/// Measures the loads of [`sizes`] beside a zot that fsyncs.
///
/// # Errors
/// Portolan does not start.
pub async fn with_fsync(bench: &mut Bench) -> Result<()> {
    let note = "With its setting commit, zot responds when the file is fsynced, but not its folder.";
    let rows = add_charts(bench, "fsync-pushes", "Blob push, zot with fsync", note);
    measure(bench, &[Program::ZotWithFsync], &rows).await
}

/// Adds a chart for each of the [`loads`]. The first one has the note.
pub(super) fn add_charts(
    bench: &mut Bench,
    scenario: &'static str,
    title: &str,
    mut note: &str,
) -> Vec<(ChartId, String, PushLoad)> {
    let mut rows = Vec::new();
    for load in loads(&bench.plan) {
        let clients = plural(load.clients, "client", "clients");
        let title = format!("{title}, {}, {clients}", size_name(load.size_mib));
        let chart = bench.chart(scenario, title, ("MiB/s", Better::Higher), note);
        rows.push((chart, clients, load));
        note = "";
    }
    rows
}

/// Measures pushes of 1 MiB, 32 MiB and the largest size with the three methods of the specification: in one request,
/// in chunks, and as a stream of unknown length.
///
/// # Errors
/// Portolan does not start.
pub async fn methods(bench: &mut Bench, programs: &[Program]) -> Result<()> {
    let mut sizes = vec![(1, 10), (32, 1), (bench.plan.largest_mib, 1)];
    sizes.dedup();
    let note = format!(
        "One client pushes. {DURABILITY} CPU time and writes of three nodes include the copies of the other two."
    );
    let mut rows = Vec::new();
    for (size_mib, each) in sizes {
        let title = format!("Blob push by method, {}", size_name(size_mib));
        let chart = bench.chart("push-methods", title, ("MiB/s", Better::Higher), note.as_str());
        let load = |method| PushLoad { size_mib, clients: 1, each, method };
        rows.extend(METHODS.map(|method| (chart, method.name().to_owned(), load(method))));
    }
    measure(bench, programs, &rows).await
}

async fn measure(bench: &mut Bench, programs: &[Program], rows: &[(ChartId, String, PushLoad)]) -> Result<()> {
    let registries: Vec<Program> = programs.iter().copied().filter(|program| *program != Program::Nginx).collect();
    let (three_nodes, baseline) = (bench.plan.three_nodes, bench.plan.baseline.clone());
    measure_at(bench, async || Targets::start(&registries, three_nodes, baseline.clone()).await, rows).await
}

/// Measures all loads in each repetition, with servers whose disks are empty.
pub(super) async fn measure_at(
    bench: &mut Bench,
    start: impl AsyncFn() -> Result<Targets>,
    rows: &[(ChartId, String, PushLoad)],
) -> Result<()> {
    for repetition in 0..bench.plan.repetitions {
        bench.prepare("servers with empty disks");
        if !bench.time_limit.allows(Duration::from_secs(10)) {
            bench.skip(format!("pushes from repetition {} on: the time limit was reached", repetition + 1));
            break;
        }
        let targets = start().await?;
        bench.skip_all(&targets.failures);
        for (chart, case, load) in rows {
            let step = format!("push of {}, {case}", size_name(load.size_mib));
            bench.prepare(&step);
            let payloads =
                |_| -> Vec<Payload> { (0..load.each).map(|_| Payload::seeded(next_seed(), load.size_mib)).collect() };
            let payloads: Vec<Arc<Vec<Payload>>> = (0..load.clients).map(payloads).map(Arc::new).collect();
            for target in rotated(&targets.registries(), repetition) {
                // Even a slow disk writes 50 MiB per second.
                let mib = load.size_mib * (load.clients * load.each) as u64;
                if !bench.begin(&step, target, Duration::from_millis(mib * 20 + 500)) {
                    continue;
                }
                if let Err(error) = push(bench, (*chart, case.as_str()), target, load.method, &payloads).await {
                    bench.add_error(*chart, case, target.name, &error);
                }
            }
        }
        targets.stop().await?;
    }
    Ok(())
}

async fn push(
    bench: &mut Bench,
    (chart, case): (ChartId, &str),
    target: &Target,
    method: PushMethod,
    payloads: &[Arc<Vec<Payload>>],
) -> Result<()> {
    flush_disks().await?;
    let bytes: u64 = payloads.iter().flat_map(|payloads| payloads.iter()).map(Payload::size).sum();
    // The page cache of the new files, and buffers of client and server.
    touch_memory(usize::try_from(bytes + bytes / 4)? + (128 << 20)).await?;
    let pusher = |payloads: &Arc<Vec<Payload>>| Pusher {
        http: http_client(),
        address: target.address.clone(),
        payloads: Arc::clone(payloads),
        method,
    };
    let each = payloads.first().map_or(0, |payloads| payloads.len());
    let until = Until::Requests { each, within: WITHIN.min(bench.time_limit.remaining()) };
    let usage_at_start = target.start_usage()?;
    let mut sample = load::run(target, payloads.iter().map(pusher).collect(), until).await?;
    target.settle().await?;
    sample.usage = target.usage_since(&usage_at_start)?;
    bench.add(chart, case, target.name, sample.mib_per_second(), &sample);
    for payload in payloads.iter().flat_map(|payloads| payloads.iter()) {
        if let Err(error) = transfer::verify(&target.address, REPO, payload).await {
            bench.add_error(chart, case, target.name, &error);
        }
    }
    Ok(())
}
