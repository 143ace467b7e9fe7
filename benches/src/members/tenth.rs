//! Measures the data that moves when the tenth node joins.

use super::cluster::{add_node, options, received_bytes};
use super::plan::MembersPlan;
use crate::compare::bench::Bench;
use crate::compare::outcome::Better;
use crate::compare::push::next_seed;
use crate::deletion::files::stored_bytes;
use crate::geo::blobs;
use crate::transfer::Payload;
use portolan_test_kit::Result;
use portolan_test_kit::cluster::{Cluster, Machines};
use portolan_test_kit::plain_http::http_client;
use serde_json::json;
use std::time::{Duration, Instant};

/// Number of nodes before the join.
const NODES: usize = 9;
/// Size of a blob in bytes.
const SIZE: u64 = 128 << 10;
/// Number of copies of each blob in a region.
const COPIES: u64 = 2;
/// Number of blobs that are in memory at the same time.
const BATCH: usize = 500;
const REPO: &str = "tenth/blobs";
const REGION: &str = "eu";
/// Interval between reads of the nodes' metrics.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Time without a transfer after which the copies count as complete. Nodes update the number of missing copies every
/// five seconds.
const QUIET: Duration = Duration::from_secs(6);
const WITHIN: Duration = Duration::from_secs(180);

/// Drops copies soon that no policy requires: those of the node that received the pushes, and those that the new node
/// takes over. So the stored bytes show when a move is complete.
const SETTINGS: [(&str, &str); 3] = [
    ("PORTOLAN_CLUSTER_PROMOTE_AFTER_MS", "1000"),
    ("PORTOLAN_REPLICATION_SURPLUS_KEEP_MS", "1000"),
    ("PORTOLAN_REPLICATION_RECLAIM_MS", "500"),
];

/// Lets a tenth node join a new region of nine nodes in each repetition.
///
/// # Errors
/// A command fails, a node does not become ready, or the copies take too long.
pub async fn run(bench: &mut Bench<MembersPlan>) -> Result<()> {
    let plan = bench.plan.clone();
    let note = format!(
        "A region of {NODES} nodes stores {} blobs of {} KiB, each on {COPIES} nodes. Then another node joins. Its \
         share of the copies is a tenth, with a random deviation of a few percent of that; the goal allows for it. \
         \"To all nodes\" includes transfers between the others, which are not necessary. Metadata does not count.",
        plan.blobs,
        SIZE >> 10
    );
    let moved = bench.chart("tenth", "Moved data when the tenth node joins", ("% of all bytes", Better::Lower), note);
    bench.set_goal(moved, 11.0);
    let note = "From the start of `portolan cluster join` until the last transfer.";
    let time = bench.chart("tenth", "Time until the tenth node has its copies", ("s", Better::Lower), note);
    let case = "the tenth node of a region";
    for _ in 0..plan.repetitions {
        if !bench.enter("a region of nine nodes", Duration::from_secs(120)) {
            continue;
        }
        let (mut cluster, token) = region(bench).await?;
        let stored = push(bench, &cluster, plan.blobs).await?;
        let before = settle(&cluster, stored).await?;
        bench.enter("the tenth node joins", Duration::ZERO);
        let started = Instant::now();
        add_node(&mut cluster, REGION, &token).await?;
        let after = settle(&cluster, stored).await?;
        let percent = |bytes: f64| bytes / stored as f64 * 100.0;
        let new = after.received.last().copied().unwrap_or_default();
        let all = after.received.iter().sum::<f64>() - before.received.iter().sum::<f64>();
        bench.add_value(moved, case, "to the new node", percent(new));
        bench.add_value(moved, case, "to all nodes", percent(all));
        bench.add_value(time, case, "all copies", after.last_change.duration_since(started).as_secs_f64());
        cluster.stop().await?;
    }
    Ok(())
}

/// Creates a region with [`NODES`] nodes. Returns it with a join token for another one.
async fn region(bench: &mut Bench<MembersPlan>) -> Result<(Cluster, String)> {
    let mut cluster = Cluster::create(Machines::loopback(&[REGION]), options(&SETTINGS)).await?;
    let token = cluster.create_token(&[0], &json!({ "region": REGION, "uses": NODES })).await?;
    for number in 2..=NODES {
        bench.prepare(&format!("node {number} of {NODES}"));
        add_node(&mut cluster, REGION, &token).await?;
    }
    Ok((cluster, token))
}

/// Pushes blobs, and returns the size of all copies that the region should have.
async fn push(bench: &mut Bench<MembersPlan>, cluster: &Cluster, count: usize) -> Result<u64> {
    let http = http_client();
    for first in (0..count).step_by(BATCH) {
        bench.prepare(&format!("blobs, {first} of {count}"));
        let payloads: Vec<_> =
            (first..count.min(first + BATCH)).map(|_| Payload::of_bytes(next_seed(), SIZE)).collect();
        blobs::push_all(&http, &cluster.nodes()[0].registry, REPO, &payloads).await?;
    }
    Ok(count as u64 * SIZE * COPIES)
}

/// A region that has all copies, and no others.
struct SettledRegion {
    /// Bytes of blobs that each node has received from others since its start.
    received: Vec<f64>,
    /// Time of the last transfer.
    last_change: Instant,
}

/// Waits until the nodes store exactly these bytes, no copy is missing, and nothing has been transferred for a while.
async fn settle(cluster: &Cluster, stored: u64) -> Result<SettledRegion> {
    let started = Instant::now();
    let mut region = SettledRegion { received: Vec::new(), last_change: started };
    loop {
        let (received, missing) = received_bytes(cluster).await?;
        if received != region.received {
            region = SettledRegion { received, last_change: Instant::now() };
        }
        let found = stored_bytes(cluster)?;
        if missing == 0.0 && found == stored && region.last_change.elapsed() > QUIET {
            return Ok(region);
        }
        if started.elapsed() > WITHIN {
            let reason = format!("the nodes store {found} bytes instead of {stored}, and {missing} copies are missing");
            return Err(format!("not settled after {WITHIN:?}: {reason}").into());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
