//! Requests about one particular node.
//!
//! The address of a command may be that of a load balancer, which chooses a node for each request. So the node that has
//! answered one request says nothing about the next, and each response has to name the node that it describes.

use crate::client::{ClientError, NodeClient};
use portolan_api::endpoint::{AdminEndpoint, EndpointReply};
use portolan_api::endpoints::access::READ_ACCESS;
use portolan_registry::{AuditHeadsReport, AuditPage, ClusterReport, NodeReport, ScrubReport};
use serde::de::DeserializeOwned;

/// A report that differs from node to node. Its endpoint has the parameter `node`.
pub(crate) trait ReportOfNode: EndpointReply<Report = Self> + DeserializeOwned {
    /// Name of the node; `None` in a report of an earlier version.
    fn node(&self) -> Option<&str>;
}

impl ReportOfNode for AuditPage {
    fn node(&self) -> Option<&str> {
        Some(&self.node)
    }
}

impl ReportOfNode for AuditHeadsReport {
    fn node(&self) -> Option<&str> {
        self.node.as_deref()
    }
}

impl ReportOfNode for ScrubReport {
    fn node(&self) -> Option<&str> {
        Some(&self.node)
    }
}

/// Reads the reports of one member.
pub(crate) struct MemberClient {
    pub(crate) name: String,
    /// Client of the address that the user has given.
    pub(crate) given: NodeClient,
    /// Client of the member's own address, if it has one.
    pub(crate) direct: Option<NodeClient>,
}

impl MemberClient {
    pub(crate) fn new(client: &NodeClient, cluster: &ClusterReport, node: &NodeReport) -> Self {
        Self { name: node.name.clone(), given: client.clone(), direct: at_own_address(client, cluster, node) }
    }

    /// Lets the node at the given address relay the request. That fails in a partition, and between nodes of different
    /// versions. The member may then still answer at its own address.
    pub(crate) async fn read<R: ReportOfNode>(
        &self,
        endpoint: &AdminEndpoint<R>,
        parameters: &[(&'static str, &str)],
    ) -> Result<R, ClientError> {
        let relayed = [parameters, &[("node", self.name.as_str())]].concat();
        let error = match self.given.call(endpoint, &relayed).await {
            Ok(report) if report.data.node() == Some(&self.name) => return Ok(report.data),
            Ok(_) => ClientError::NoOwnAddress { node: self.name.clone() },
            Err(error) if error.is_temporary() => error,
            Err(error) => return Err(error),
        };

        let Some(direct) = &self.direct else { return Err(error) };
        match direct.call(endpoint, parameters).await {
            Ok(report) if report.data.node().is_none_or(|node| node == self.name) => Ok(report.data),
            _ => Err(error),
        }
    }
}

/// Creates a client whose requests all reach this node. All nodes may have the same certificate, and an address on
/// loopback leads elsewhere from another machine. So the node has to confirm its identity.
///
/// # Errors
/// Fails if the node does not answer at an address of its own.
pub async fn connect_directly(
    client: &NodeClient,
    cluster: &ClusterReport,
    node: &NodeReport,
) -> Result<NodeClient, ClientError> {
    let no_address = || ClientError::NoOwnAddress { node: node.name.clone() };
    let direct = at_own_address(client, cluster, node).ok_or_else(no_address)?;

    let answered = direct.call(&READ_ACCESS, &[]).await?.data;
    if answered.cluster_id == cluster.cluster_id && answered.node_id == node.id {
        Ok(direct)
    } else {
        Err(no_address())
    }
}

/// An address that several nodes report identifies none of them.
fn at_own_address(client: &NodeClient, cluster: &ClusterReport, node: &NodeReport) -> Option<NodeClient> {
    let is_shared = cluster.nodes.iter().any(|other| other.id != node.id && other.registry == node.registry);
    client.for_server(node.registry.as_deref().filter(|_| !is_shared)?).ok()
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{MemberClient, NodeClient, ScrubReport};
    use crate::fake_node::{error_body, serve};
    use portolan_api::endpoints::scrub::READ_SCRUB;

    fn answering_as(node: &str) -> NodeClient {
        let report = serde_json::to_string(&ScrubReport { node: node.to_owned(), ..ScrubReport::default() }).unwrap();
        NodeClient::new(&serve(move |_| (200, report.clone()))).unwrap()
    }

    fn failing(status: u16) -> NodeClient {
        NodeClient::new(&serve(move |_| (status, error_body("UNKNOWN", "no")))).unwrap()
    }

    #[tokio::test]
    async fn only_a_report_of_the_member_counts() {
        for (case, given, direct, is_read) in [
            ("relayed", answering_as("us-1"), None, true),
            ("an earlier version ignores the parameter", answering_as("eu-1"), None, false),
            ("but the member answers itself", answering_as("eu-1"), Some(answering_as("us-1")), true),
            ("in a partition", failing(503), Some(answering_as("us-1")), true),
            ("its address leads to another node", failing(503), Some(answering_as("eu-1")), false),
            ("a refusal is final", failing(403), Some(answering_as("us-1")), false),
        ] {
            let member = MemberClient { name: "us-1".to_owned(), given, direct };
            assert_eq!(member.read(&READ_SCRUB, &[]).await.is_ok(), is_read, "{case}");
        }
    }
}
