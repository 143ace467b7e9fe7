//! The scenarios of `portolan-bench`.

use crate::peer::Peer;
use crate::report::Report;
use crate::transfer::{self, Payload};
use indicatif::{ProgressBar, ProgressStyle};
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::{Result, process};
use std::time::Instant;

pub(crate) fn progress(what: &'static str, steps: usize) -> ProgressBar {
    let style = ProgressStyle::with_template("{msg:10} {bar:40} {pos}/{len} {elapsed}")
        .unwrap_or_else(|_| ProgressStyle::default_bar());
    ProgressBar::new(steps as u64).with_style(style).with_message(what)
}

/// Measures the time from the start of `portolan dev` until it is ready, and the memory of each idle node.
pub async fn start(report: &mut Report, repetitions: usize) -> Result<()> {
    let bar = progress("start", repetitions);
    let (mut seconds, mut idle) = (Vec::new(), Vec::new());
    for _ in 0..repetitions {
        let started = Instant::now();
        let mut cluster = Cluster::start(Options::default()).await?;
        seconds.push(started.elapsed().as_secs_f64());
        for node in cluster.nodes() {
            idle.push(process::resident_mib(node.pid)?);
        }
        cluster.stop().await?;
        bar.inc(1);
    }
    bar.finish();
    report.add("portolan dev (3 regions) until ready", "s", seconds);
    report.add("idle memory per node", "MiB", idle);
    Ok(())
}

/// Measures the peak memory of each node during a push of a large blob through the first node, and pulls through the
/// last and the first.
pub async fn memory(report: &mut Report, size_mib: u64) -> Result<()> {
    let bar = progress("memory", 3);
    let mut cluster = Cluster::start(Options::default()).await?;
    let payload = Payload::seeded(42, size_mib);
    let addresses: Vec<_> = cluster.nodes().iter().map(|node| node.registry.clone()).collect();
    transfer::push(&addresses[0], "bench/memory", &payload).await?;
    bar.inc(1);
    transfer::verify(&addresses[2], "bench/memory", &payload).await?;
    bar.inc(1);
    transfer::verify(&addresses[0], "bench/memory", &payload).await?;
    bar.inc(1);
    bar.finish();
    for node in cluster.nodes() {
        let name = format!("peak memory of {} with a blob of {size_mib} MiB", node.name);
        report.add(name, "MiB", vec![process::peak_mib(node.pid)?]);
    }
    cluster.stop().await?;
    Ok(())
}

#[derive(Default)]
struct Series {
    push_seconds: Vec<f64>,
    pull_seconds: Vec<f64>,
    cpu_seconds: Vec<f64>,
}

impl Series {
    async fn measure(&mut self, address: &str, pid: i32, repo: &str, payload: &Payload) -> Result<()> {
        let before = process::cpu_seconds(pid)?;
        self.push_seconds.push(transfer::push(address, repo, payload).await?);
        self.pull_seconds.push(transfer::pull(address, repo, payload).await?);
        self.cpu_seconds.push(process::cpu_seconds(pid)? - before);
        transfer::verify(address, repo, payload).await
    }

    fn report(&self, report: &mut Report, server: &str, size_mib: u64) {
        report.add(format!("{server}: push of {size_mib} MiB"), "s", self.push_seconds.clone());
        report.add(format!("{server}: pull of {size_mib} MiB"), "s", self.pull_seconds.clone());
        report.add(format!("{server}: server CPU for both"), "s", self.cpu_seconds.clone());
    }
}

/// Measures push and pull of a large layer through one node, alternating with docker-registry. Each repetition uses new
/// content.
pub async fn transfer(report: &mut Report, repetitions: usize, size_mib: u64) -> Result<()> {
    let bar = progress("transfer", repetitions);
    let mut cluster = Cluster::start(Options { regions: vec!["solo"], ..Options::default() }).await?;
    let peer = Peer::docker_registry().await?;
    let (address, pid) = (cluster.nodes()[0].registry.clone(), cluster.nodes()[0].pid);
    let (mut ours, mut theirs) = (Series::default(), Series::default());
    for repetition in 0..repetitions {
        let payload = Payload::seeded(repetition as u64, size_mib);
        let repo = format!("bench/transfer-{repetition}");
        // The order alternates, so that the state of the disk affects both equally.
        if repetition % 2 == 0 {
            ours.measure(&address, pid, &repo, &payload).await?;
            theirs.measure(&peer.address, peer.pid()?, &repo, &payload).await?;
        } else {
            theirs.measure(&peer.address, peer.pid()?, &repo, &payload).await?;
            ours.measure(&address, pid, &repo, &payload).await?;
        }
        bar.inc(1);
    }
    bar.finish();
    ours.report(report, "portolan", size_mib);
    theirs.report(report, "docker-registry", size_mib);
    report.add_ratio("push: portolan / docker-registry", &ours.push_seconds, &theirs.push_seconds);
    report.add_ratio("pull: portolan / docker-registry", &ours.pull_seconds, &theirs.pull_seconds);
    cluster.stop().await?;
    Ok(())
}
