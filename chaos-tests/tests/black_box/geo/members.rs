//! Changes of the members while links are cut, and while nodes die in the middle of a change.

use super::WITHIN;
use crate::membership::REMOVED;
use portolan_test_kit::cluster::{Cluster, fast_changes};
use portolan_test_kit::geo::{self, Geo, Plan};
use portolan_test_kit::image::Image;
use portolan_test_kit::{Result, tool, wait};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

/// An address in the first region that no machine has.
const UNUSED_ADDRESS: &str = "10.77.1.250:7999";

/// The node that dies while a vote moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Victim {
    Leader,
    /// The node that gets the vote.
    Heir,
}

fn path(cluster: &Cluster, node: usize, action: &str) -> String {
    format!("nodes/{}/{action}", cluster.nodes()[node].name)
}

/// Pushes an image until it is acknowledged.
async fn push(cluster: &Cluster, at: usize, number: u64) -> Result<()> {
    let (tag, image) = (format!("v{number}"), Image::seeded(number, &[10_000]));
    wait::until("a push", WITHIN, async || {
        cluster.registry(at).push("geo/members", &tag, &image).await.map_err(|error| error.to_string())
    })
    .await
}

/// Waits until a node knows that another one votes, or is about to vote.
async fn wait_vote(cluster: &Cluster, at: usize, node: usize) -> Result<()> {
    let name = json!(cluster.nodes()[node].name);
    wait::until("the vote", WITHIN, async || {
        let response = cluster.registry(at).get("/api/v1/voters").await.map_err(|error| error.to_string())?;
        let report: Value = response.json().await.map_err(|error| error.to_string())?;
        let votes = report["voters"].as_array().is_some_and(|voters| voters.contains(&name));
        if votes { Ok(()) } else { Err(report.to_string()) }
    })
    .await
}

/// A machine whose address the members cannot reach does not join.
async fn join_from_unreachable_address(cluster: &Cluster) -> Result<()> {
    let token = cluster.create_token(&[0], &json!({ "region": "eu-west" })).await?;
    let joined = cluster.try_join(0, "unreachable", &[&token, "--peer-address", UNUSED_ADDRESS]).await;
    let error = joined.err().ok_or("a node with an unreachable address has joined")?.to_string();
    assert!(error.contains(&format!("the members cannot reach the new node at {UNUSED_ADDRESS}")), "{error}");
    let (_, members) = cluster.request(0, Method::GET, "nodes", None).await?;
    assert!(!members.contains("unreachable"), "{members}");
    Ok(())
}

/// A leader that was just cut off changes nothing. The change of the next leader remains.
async fn change_at_cut_off_leader(geo: &Geo, node: usize) -> Result<()> {
    let cluster = &geo.cluster;
    let leader = cluster.leader().await?;
    let others: Vec<usize> = geo.all().filter(|other| geo.node(*other).region != geo.node(leader).region).collect();
    geo.wan.cut(&geo.node(leader).region)?;
    let (status, text) = cluster.request(leader, Method::POST, &path(cluster, node, "demote"), None).await?;
    assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE, "{text}");
    let changed = cluster.change(&others, &path(cluster, node, "promote"), None, WITHIN).await?;
    assert!(changed.is_ok(), "{changed:?}");
    geo.wan.heal();
    cluster.wait_member(leader, node, WITHIN, |member| member["vote"] == "always").await?;
    wait_vote(cluster, leader, node).await
}

/// Moves a vote between two nodes of a region, and kills a node as soon as the old and the new voters decide together.
/// Writes go on, and three voters remain. `observer` is a node of another region.
async fn die_during_change(geo: &mut Geo, (from, heir): (usize, usize), victim: Victim) -> Result<()> {
    // Each step of the change takes longer.
    geo.set_all("delay=120ms")?;
    let cluster = &mut geo.cluster;
    let reset = cluster.change(&[from], &path(cluster, from, "reset-vote"), None, WITHIN).await?;
    assert!(reset.is_ok(), "{reset:?}");
    let region = &cluster.nodes()[heir].region;
    let leader = cluster.leader().await?;
    let observer =
        cluster.running().into_iter().find(|node| *node != leader && cluster.nodes()[*node].region != *region);
    let observer = observer.ok_or("no other region has a follower")?;
    let (promote, observers) = (path(cluster, heir, "promote"), [observer]);
    // A node that has just restarted counts as silent until it answers the next ping.
    wait::until("the heir to be eligible", WITHIN, async || {
        let checked = cluster.change(&observers, &format!("{promote}?dry_run=true"), None, WITHIN).await;
        checked.map_err(|error| error.to_string())?.map_err(|refused| refused.reason)
    })
    .await?;
    // The caller closes the connection once the change is committed, without waiting for the response.
    tokio::select! {
        changed = cluster.change(&observers, &promote, None, WITHIN) => drop(changed?.map_err(|refused| refused.reason)?),
        committed = cluster.wait_member(leader, heir, WITHIN, |member| member["vote"] == "always") => drop(committed?),
    }
    wait_vote(cluster, observer, heir).await?;
    let killed = if victim == Victim::Heir { heir } else { cluster.leader().await? };
    cluster.kill(killed).await?;
    let working = if killed == observer { from } else { observer };
    push(cluster, working, if victim == Victim::Heir { 1 } else { 2 }).await?;
    let voters = cluster.wait_voters(&[working], WITHIN, |voters| voters.len() == 3).await?;
    eprintln!("{victim:?} {} died, now {} vote", cluster.nodes()[killed].name, voters.join(", "));
    geo.wan.heal();
    geo.cluster.restart(killed)?;
    geo.cluster.wait_writable(killed).await
}

/// Writes off a node that is cut off. It stops when it reaches the cluster again.
async fn write_off_cut_off_node(geo: &mut Geo, node: usize) -> Result<()> {
    let region = geo.node(node).region.clone();
    geo.wan.cut(&region)?;
    let others: Vec<usize> = geo.all().filter(|other| geo.node(*other).region != region).collect();
    let cluster = &geo.cluster;
    let remove = path(cluster, node, "remove?lost=true");
    wait::until("the node to be down", WITHIN, async || match cluster.change(&others, &remove, None, WITHIN).await {
        Ok(Ok(_)) => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await?;
    cluster.wait_removed(others[0], node, WITHIN).await?;
    assert!(cluster.is_running(node), "it cannot know about its removal yet");
    geo.wan.heal();
    assert_eq!(geo.cluster.wait_ended(node, WITHIN).await?, Some(REMOVED));
    let logs = geo.cluster.logs(node)?;
    assert!(logs.contains("was removed from the cluster by admin"), "{logs}");
    push(&geo.cluster, others[0], 3).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_change_despite_cut_links_and_dying_nodes() -> Result<()> {
    if !tool::root_or_skip("members_change_despite_cut_links_and_dying_nodes") {
        return Ok(());
    }
    let mut environment = fast_changes();
    environment.push(("PORTOLAN_UPLOADS_COMMIT_TIMEOUT_MS", "4000".to_owned()));
    let plan = Plan { nodes_per_region: 1, joins: true, environment, ..Plan::default() };
    let mut geo = Geo::start(geo::THREE, plan).await?;
    geo.cluster.wait_voters(&[0], WITHIN, |voters| voters.len() == 3).await?;
    join_from_unreachable_address(&geo.cluster).await?;

    // Another region than that of the leader gets a second node.
    let leader = geo.cluster.leader().await?;
    let (first, last) = ((leader + 1) % 3, (leader + 2) % 3);
    let region = geo.node(first).region.clone();
    let second = geo.cluster.join(&[&region]).await?[0];
    change_at_cut_off_leader(&geo, second).await?;
    die_during_change(&mut geo, (second, first), Victim::Leader).await?;
    die_during_change(&mut geo, (first, second), Victim::Heir).await?;
    write_off_cut_off_node(&mut geo, last).await?;
    geo.down().await
}
