//! Measures manifest reads in the modes `open` and `enforce`, side by side in one cluster.

use super::plan::AccessPlan;
use crate::compare::bench::{Bench, ChartId};
use crate::compare::http::{Check, Connection};
use crate::compare::load::{self, Client, Kind, Meter, Until};
use crate::compare::outcome::Better;
use crate::compare::target::{Target, of_cluster};
use crate::token;
use hyper::Method;
use portolan_test_kit::Result;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::Image;
use std::time::Duration;

const REPO: &str = "bench/access";
const ROBOT: &str = "reader";
const CLIENTS: usize = 64;
/// Smallest acceptable rate with access control, relative to that without.
const GOAL: f64 = 0.9;
/// Values of `audit.pulls_percent`. Their difference shows the cost of writing the audit log.
const RECORDED_PERCENTS: [u8; 2] = [100, 1];
/// Pairs of measurements per repetition. The speed of a virtual machine changes within seconds, so they are short.
const PAIRS: usize = 16;
const WITHIN: Duration = Duration::from_secs(30);

struct Reader {
    connection: Connection,
    path: String,
    check: Check,
}

impl Client for Reader {
    async fn send(&mut self, _: usize, meter: &Meter) -> Result<Kind> {
        self.connection.read(Method::GET, &self.path, self.check, meter).await?;
        Ok(Kind::Read)
    }
}

/// Measures GET of manifests by tag and by digest. In the mode `enforce`, the clients have a token of a robot, and the
/// node writes its audit log.
///
/// # Errors
/// The cluster fails.
pub async fn run(bench: &mut Bench<AccessPlan>) -> Result<()> {
    let note = format!(
        "{CLIENTS} clients read a manifest of one node in closed loops, which logs each request. With enforce, they \
         have a token of a robot, and the node records a share of the requests in its audit log."
    );
    let rates = bench.chart("rates", "Manifest reads", ("requests/s", Better::Higher), note);
    let note = "The ratio of two measurements that follow each other.";
    let ratios = bench.chart("rates", "Manifest reads, enforce relative to open", ("ratio", Better::Higher), note);
    bench.set_goal(ratios, GOAL);
    for percent in RECORDED_PERCENTS {
        compare_modes(bench, (rates, ratios), percent).await?;
    }
    Ok(())
}

/// Measures a node that records this percentage of the pulls.
async fn compare_modes(bench: &mut Bench<AccessPlan>, (rates, ratios): (ChartId, ChartId), percent: u8) -> Result<()> {
    bench.prepare("a node");
    let environment = vec![("RUST_LOG", "info".to_owned()), ("PORTOLAN_AUDIT_PULLS_PERCENT", percent.to_string())];
    let options = Options { regions: vec!["solo"], access: true, environment, ..Options::default() };
    let mut cluster = Cluster::start(options).await?;
    let image = Image::seeded(1, &[10_000]);
    cluster.admin_registry(0, WITHIN).push(REPO, "v1", &image).await?;
    let secret = cluster.add_robot(0, ROBOT, REPO, "reader").await?;
    let [open, enforce] = ["open", "enforce"].map(|mode| of_cluster(mode, &cluster, 0));
    let token = token::for_pulls(&open.address, REPO, (ROBOT, &secret)).await?;
    let check = Check { length: Some(image.manifest.bytes.len() as u64), digest: None };
    let digest = image.manifest.digest.to_string();
    for (kind, reference) in [("tag", "v1"), ("digest", digest.as_str())] {
        let case = &format!("GET by {kind}, {percent} % recorded");
        let path = format!("/v2/{REPO}/manifests/{reference}");
        for repetition in 0..bench.plan.repetitions * PAIRS {
            let mut values = [0.0; 2];
            // The order alternates, so that other activity on the machine affects both equally.
            let order = if repetition % 2 == 0 { [0, 1] } else { [1, 0] };
            for at in order {
                let (target, token) = if at == 0 { (&open, None) } else { (&enforce, Some(token.as_str())) };
                cluster.portolan(0, &["access", target.name]).await?;
                let sample = measure(bench, target, &path, token, check).await?;
                values[at] = sample.requests_per_second();
                bench.add(rates, case, target.name, values[at], &sample);
            }
            bench.add_value(ratios, case, "enforce / open", values[1] / values[0]);
        }
    }
    cluster.stop().await?;
    Ok(())
}

async fn measure(
    bench: &mut Bench<AccessPlan>,
    target: &Target,
    path: &str,
    token: Option<&str>,
    check: Check,
) -> Result<load::Sample> {
    let (warm_up, window) = (Duration::from_millis(bench.plan.warm_up_ms), Duration::from_millis(bench.plan.window_ms));
    if !bench.begin(&format!("GET {path}"), target, warm_up + window) {
        return Err("the time limit was reached".into());
    }
    let reader = |_| {
        let connection = Connection::new(&target.address);
        let connection = if let Some(token) = token { connection.with_token(token)? } else { connection };
        Ok(Reader { connection, path: path.to_owned(), check })
    };
    load::run(target, (0..CLIENTS).map(reader).collect::<Result<_>>()?, Until::Window { warm_up, window }).await
}
