//! Revocations of secrets, users and robots. They have to reach every node, also those without a leader.

use crate::client::{ClientError, NodeClient, ReportResponse};
use crate::endpoint_request::EndpointRequest;
use crate::member_client::connect_directly;
use crate::request::NodeRequest;
use futures::future::join_all;
use portolan_process::error::CommandError;
use portolan_registry::{ClusterReport, PrincipalChange};
use portolan_units::time::parse_moment;
use serde_json::{Value, json};
use std::time::Duration;

/// Time limit for the response of a node that has not confirmed a revocation. Without a leader, it takes ten seconds.
const REPEAT_TIMEOUT: Duration = Duration::from_secs(15);

/// Sends a revocation, and repeats it at each node that has not confirmed it: a node without a leader cannot change the
/// cluster, but it can refuse a secret. The unconfirmed nodes in the response are those that still may not know of the
/// revocation.
///
/// # Errors
/// Fails if the first node refuses the revocation or does not answer.
pub(super) async fn revoke(
    revocation: EndpointRequest<'_, PrincipalChange>,
) -> Result<ReportResponse<PrincipalChange>, ClientError> {
    let (client, request) = (revocation.client, revocation.request.clone());
    let mut change = revocation.await?;
    if change.data.unconfirmed.is_empty() {
        return Ok(change);
    }
    // An operator in an emergency should not wait in the dark.
    eprintln!("portolan: not confirmed by {}; sending the revocation there", change.data.unconfirmed.join(", "));
    change.data.unconfirmed = repeat(client, &request, change.data.unconfirmed).await;
    let mut response: Value = client.parse(&change.json)?;
    response["unconfirmed"] = json!(change.data.unconfirmed);
    Ok(ReportResponse { json: response.to_string(), ..change })
}

/// Sends a revocation to these nodes, and returns those that do not confirm it.
async fn repeat(client: &NodeClient, revocation: &NodeRequest<'_>, nodes: Vec<String>) -> Vec<String> {
    // The addresses are in the status, which not everybody may read.
    let Ok(cluster) = client.cluster().await else { return nodes };
    let requests = nodes.into_iter().map(async |name| {
        let error = revoke_at(client, revocation, &cluster.data, &name).await.err()?;
        eprintln!("portolan: {name} needs a direct connection, and was not reached: {error}");
        Some(name)
    });
    join_all(requests).await.into_iter().flatten().collect()
}

async fn revoke_at(
    client: &NodeClient,
    revocation: &NodeRequest<'_>,
    cluster: &ClusterReport,
    name: &str,
) -> Result<(), ClientError> {
    let node = cluster.nodes.iter().find(|node| node.name == name);
    let node = node.ok_or_else(|| ClientError::NoOwnAddress { node: name.to_owned() })?;
    let direct = connect_directly(client, cluster, node).await?;

    let response = direct.send(NodeRequest { timeout: REPEAT_TIMEOUT, ..revocation.clone() }).await?;
    // With 404 and 409, the node has applied the revocation meanwhile: it knows nothing to revoke.
    if matches!(response.status, 200 | 404 | 409) { Ok(()) } else { Err(direct.response_error(&response)) }
}

/// A sentence about nodes that have not confirmed a change; empty if there are none. `risk` is what they may still do.
pub(super) fn unconfirmed(nodes: &[String], risk: &str) -> String {
    if nodes.is_empty() {
        return String::new();
    }
    format!("\nnot confirmed by {}, which may still {risk} until the next contact with the cluster", nodes.join(", "))
}

/// Ends a command that has taken access away. A script must not conclude that the access has ended while these nodes
/// may still grant it.
///
/// # Errors
/// Fails if a node has not confirmed the change.
pub(super) fn require_confirmed(unconfirmed: &[String]) -> Result<(), CommandError> {
    if unconfirmed.is_empty() {
        return Ok(());
    }

    eprintln!(
        "portolan: the change is made, but {} may still permit the previous access; reconnect or stop each such node, \
         or keep clients away from it",
        unconfirmed.join(", ")
    );
    Err(CommandError::NeedsAttention)
}

/// Whether a new end takes time away from a role. `None` is no end.
pub(super) fn ends_earlier(old: Option<&str>, new: Option<&str>) -> bool {
    let [old_ms, new_ms] = [old, new].map(|end| end.and_then(parse_moment).unwrap_or(u64::MAX));
    new_ms < old_ms
}

#[cfg(test)]
mod tests;
