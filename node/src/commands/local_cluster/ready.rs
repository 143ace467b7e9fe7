//! Waits until the cluster is ready: it has a leader, and every node accepts pulls and pushes.

use super::layout::NodePlan;
use portolan_cli::client::{ClientError, NodeClient};
use portolan_cli::commands::status::leader;
use portolan_config::own_address::plain_server;
use portolan_process::error::CommandError;
use std::time::Duration;
use tokio::time::Instant;

/// Pause between two requests.
const PAUSE: Duration = Duration::from_millis(50);

/// Waits until all given nodes are ready.
///
/// # Errors
/// Fails after `limit`, with the first missing condition.
pub(crate) async fn wait(nodes: &[NodePlan], limit: Duration) -> Result<(), CommandError> {
    let deadline = Instant::now() + limit;
    for node in nodes {
        loop {
            let Err(waiting) = is_ready(node, nodes.len()).await else { break };
            if Instant::now() >= deadline {
                let waiting = format!("{}: {waiting} (log: {})", node.name, node.log().display());
                return Err(CommandError::NotReady { after: limit, waiting });
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
    Ok(())
}

/// Checks that a node accepts pulls and pushes, and knows a leader and all members.
async fn is_ready(node: &NodePlan, members: usize) -> Result<(), String> {
    let message = |error: ClientError| error.to_string();
    let ops = NodeClient::new(&plain_server(node.ops)).map_err(message)?;
    ops.get("/readyz").await.map_err(message)?;
    ops.get("/readyz/write").await.map_err(message)?;
    match NodeClient::new(&plain_server(node.public)).map_err(message)?.cluster().await.map(|status| status.data) {
        Ok(cluster) if cluster.nodes.len() < members => {
            Err(format!("it knows {} of {members} nodes", cluster.nodes.len()))
        }
        Ok(cluster) => leader(&cluster).map(drop).ok_or_else(|| "no leader yet".to_owned()),
        // An enforced cluster hides its leader. `/readyz/write` has asked the leader already.
        Err(ClientError::Refused { status: 401, .. }) => Ok(()),
        Err(error) => Err(message(error)),
    }
}
