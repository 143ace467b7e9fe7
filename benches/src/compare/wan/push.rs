//! Measures pushes of a small image, in round trips.

use super::super::bench::Bench;
use super::super::outcome::Better;
use super::super::package::Package;
use super::super::push::next_seed;
use super::site::Site;
use portolan_test_kit::Result;
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::report::stats;
use std::sync::Arc;
use std::time::{Duration, Instant};

const REPO: &str = "compare/far";
/// Sizes of the layers in bytes.
const LAYERS: [u64; 2] = [64 << 10, 64 << 10];

/// Measures pushes by clients in the leader's region and in a far one.
///
/// # Errors
/// The cluster fails.
pub async fn run(bench: &mut Bench, site: &Site) -> Result<()> {
    let rtt = site.round_trip_ms();
    let note = format!(
        "An image with two layers of 64 KiB is pushed as docker does: both layers in parallel, each with HEAD, POST, \
         PATCH and PUT, then the config in the same way, then the manifest. Each push uses new connections. The round \
         trip between regions is {rtt:.0} ms."
    );
    let chart = bench.chart("wan-push", "Push of a small image", ("round trips", Better::Lower), note);
    let case = "whole push";
    let variants = [
        (site.leader, site.leader, "both in leader's region"),
        (site.far, site.far, "both in far region"),
        (site.far, site.leader, "far client, leader's node"),
    ];
    for _ in 0..bench.plan.repetitions {
        for (from, node, name) in variants {
            let target = site.target(node);
            if !bench.begin(&format!("small push, {name}"), &target, Duration::from_secs(3)) {
                continue;
            }
            let packages: Vec<_> = (0..bench.plan.wan_images).map(|_| Package::seeded(next_seed(), &LAYERS)).collect();
            let (packages, address) = (Arc::new(packages), target.address.clone());
            let (pushed, to) = (Arc::clone(&packages), address.clone());
            let pushes = async move || {
                let mut times_ms = Vec::new();
                for package in pushed.iter() {
                    let started = Instant::now();
                    package.push(&http_client(), &to, REPO, &package.tag()).await?;
                    times_ms.push(started.elapsed().as_secs_f64() * 1e3);
                }
                Ok(times_ms)
            };
            match site.inside(from, pushes).await {
                Ok(times_ms) => bench.add_value(chart, case, name, stats::median(&times_ms) / rtt),
                Err(error) => bench.add_error(chart, case, name, &error),
            }
            for package in packages.iter() {
                if let Err(error) = package.verify(&address, REPO, &package.tag()).await {
                    bench.add_error(chart, case, name, &error);
                }
            }
        }
    }
    site.check_leader().await
}
