//! Measures the search for expired content in a cluster with many manifests, and the report of their sizes.

use super::files::cpu_seconds;
use super::images::request;
use super::plan::DeletionPlan;
use crate::compare::bench::{Bench, ChartId};
use crate::compare::outcome::Better;
use crate::compare::push::next_seed;
use crate::members::fill::{REPOS, fill_single_node};
use portolan_test_kit::Result;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::Image;
use portolan_test_kit::report::text_format::count;
use reqwest::Method;
use serde_json::json;
use std::time::{Duration, Instant};

/// Rules for all tags and manifests of a repository. They select none.
const RULES: [&str; 3] = ["expire n* older 365d", "keep n* newest 10", "untagged 365d"];
/// Maximum number of tags to which the rules apply, because their evaluation takes most of the time.
const MAX_RULED: usize = 1_000_000;

/// Fills a node, and requests rounds of the garbage collection.
///
/// # Errors
/// The node fails.
pub async fn run(bench: &mut Bench<DeletionPlan>) -> Result<()> {
    let plan = bench.plan.clone();
    let case = format!("{} manifests with a tag each", count(plan.manifests));
    let note = format!(
        "A single node has {case} in {REPOS} repositories. A round searches the trash and the pins, and evaluates the \
         retention rules, which some repositories have. Nothing has expired. `portolan-tag-writer` writes the tags."
    );
    let time = bench.chart("round", "Search among many manifests", ("s", Better::Lower), note);
    let note = "CPU time of the node during the same requests.";
    let charts = (time, bench.chart("round", "CPU time of the search", ("s", Better::Lower), note));
    if !bench.enter("a node with many manifests", Duration::from_secs(60 + plan.manifests as u64 / 30_000)) {
        return Ok(());
    }
    let mut cluster = filled_node(bench, &case).await?;
    let ruled_repos = (REPOS * MAX_RULED / plan.manifests.max(MAX_RULED)).max(1);
    let ruled_tags = plan.manifests / REPOS * ruled_repos;
    let evaluation = Duration::from_secs(10 + ruled_tags as u64 / 10_000);
    let report = Duration::from_secs(10 + plan.manifests as u64 / 50_000);
    let round = (Method::POST, "gc/run?timeout=600s");
    measure(bench, &cluster, charts, (case.as_str(), "a round without rules", Duration::from_secs(10)), &round).await?;
    for number in 0..ruled_repos {
        // The node evaluates new rules before it responds.
        let path = format!("lifecycle?prefix={}", repo(number));
        request(&cluster, Method::PUT, &path, Some(&json!({"retention": RULES}))).await?;
    }
    let with_rules = format!("a round with rules for {} tags", count(ruled_tags));
    measure(bench, &cluster, charts, (case.as_str(), with_rules.as_str(), evaluation), &round).await?;
    let usage = (Method::GET, "usage?prefix=");
    measure(bench, &cluster, charts, (case.as_str(), "a report of all sizes", report), &usage).await?;
    cluster.stop().await?;
    Ok(())
}

fn repo(number: usize) -> String {
    format!("round/{number:03}")
}

/// Starts a node that has all manifests, and that runs no rounds of its own during the measurement.
async fn filled_node(bench: &mut Bench<DeletionPlan>, case: &str) -> Result<Cluster> {
    let created = Instant::now();
    let environment = vec![("PORTOLAN_DELETES_GC_INTERVAL_MS", "86400000".to_owned())];
    let mut cluster = Cluster::start(Options { regions: vec!["solo"], environment, ..Options::default() }).await?;
    for number in 0..REPOS {
        let image = Image::seeded(next_seed(), &[1_000]);
        cluster.registry(0).push(&repo(number), "first", &image).await?;
    }
    bench.prepare(case);
    fill_single_node(&mut cluster, created, bench.plan.manifests).await?;
    Ok(cluster)
}

/// Measures the duration and the CPU time of a request in each repetition, as long as the remaining time allows.
async fn measure(
    bench: &mut Bench<DeletionPlan>,
    cluster: &Cluster,
    (time, cpu): (ChartId, ChartId),
    (case, name, estimate): (&str, &str, Duration),
    (method, path): &(Method, &str),
) -> Result<()> {
    for _ in 0..bench.plan.repetitions {
        if bench.enter(name, estimate) {
            let (started, cpu_at_start) = (Instant::now(), cpu_seconds(cluster)?);
            if request(cluster, method.clone(), path, None).await?["done"] == false {
                return Err(format!("{name} did not end within {:.0?}", started.elapsed()).into());
            }
            bench.add_value(time, case, name, started.elapsed().as_secs_f64());
            bench.add_value(cpu, case, name, cpu_seconds(cluster)? - cpu_at_start);
        }
    }
    Ok(())
}
