//! Elections and transfers of the leadership between the latest release and the current version, under load.

use super::load::Load;
use portolan_test_kit::cluster::Cluster;
use portolan_test_kit::{Result, wait};
use std::time::Duration;

/// Number of pushes and pulls under each leader.
const CALLS: usize = 5;

/// Time limit for a transfer, which a voter that lags may refuse at first.
const WITHIN: Duration = Duration::from_secs(60);

/// Changes the leader of three nodes in all ways. `single` runs one version, and `pair` the other.
pub(super) async fn change_leaders(cluster: &mut Cluster, load: &Load, single: usize, pair: [usize; 2]) -> Result<()> {
    // The other version takes over, and the old leader returns as its follower.
    transfer(cluster, load, single).await?;
    kill_leader(cluster, load, single).await?;
    restart(cluster, load, single).await?;

    // One node of each version remains, so each new leader needs the vote of the other version, and so does each entry.
    transfer(cluster, load, pair[0]).await?;
    kill_leader(cluster, load, pair[0]).await?;
    for node in [single, pair[1], single] {
        transfer(cluster, load, node).await?;
    }
    restart(cluster, load, pair[0]).await
}

async fn transfer(cluster: &Cluster, load: &Load, to: usize) -> Result<()> {
    let name = cluster.nodes()[to].name.as_str();
    wait::until(&format!("the transfer to {name}"), WITHIN, async || {
        let change = cluster.portolan(to, &["cluster", "transfer-leader", name]).await;
        eprintln!("transfer to {name}: {change:?}");
        let change = change.map_err(|error| error.to_string())?;
        if change["leader"] == name { Ok(()) } else { Err(change.to_string()) }
    })
    .await?;
    load.wait_for_calls(CALLS).await
}

/// Further pushes prove that the others have elected a leader.
async fn kill_leader(cluster: &mut Cluster, load: &Load, leader: usize) -> Result<()> {
    load.exclude(Some(leader));
    cluster.kill(leader).await?;
    load.wait_for_calls(CALLS).await
}

async fn restart(cluster: &mut Cluster, load: &Load, node: usize) -> Result<()> {
    cluster.restart(node)?;
    cluster.wait_writable(node).await?;
    load.exclude(None);
    load.wait_for_calls(CALLS).await
}
