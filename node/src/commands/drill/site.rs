//! The region that fails in a drill, and the nodes elsewhere that answer clients meanwhile.

use super::error::DrillError;
use super::probe::ProbeClient;
use super::probes::ProbedRegion;
use futures::future::join_all;
use portolan_cli::client::NodeClient;
use portolan_cli::member_client::connect_directly;
use portolan_process::error::CommandError;
use portolan_registry::{ClusterReport, NodeReport};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Time limit for the status. Another node answers sooner than one that hangs.
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);
/// Stands for the region in measurements through `--server`, where a load balancer may choose any node.
const GIVEN_SERVER: &str = "server";

/// The region that fails, and the clients of the others.
pub(super) struct DrillSite {
    pub(super) cluster_id: String,
    /// Names of the nodes in the region.
    pub(super) nodes: Vec<String>,
    /// The other regions whose nodes answer this machine; at least one.
    pub(super) regions: Vec<ProbedRegion>,
    /// The other regions whose nodes do not.
    pub(super) untested: Vec<String>,
    /// Clients of nodes outside the region, for the status.
    observers: Vec<NodeClient>,
}

impl DrillSite {
    /// Finds the nodes of the region, and connects to all others. If this machine reaches only a load balancer, the
    /// drill measures through that.
    ///
    /// # Errors
    /// Fails if the region does not exist, or if no node outside it answers this machine.
    pub(super) async fn survey(client: &NodeClient, region: &str) -> Result<Self, CommandError> {
        let cluster = client.cluster().await?.data;
        let (inside, outside): (Vec<&NodeReport>, Vec<&NodeReport>) =
            cluster.nodes.iter().partition(|node| node.region == region);
        if inside.is_empty() {
            let known: BTreeSet<&str> = outside.iter().map(|node| node.region.as_str()).collect();
            let known = known.into_iter().collect::<Vec<_>>().join(", ");
            return Err(DrillError::UnknownRegion { region: region.to_owned(), known }.into());
        }
        client.require_account("a drill pushes and pulls images").await?;

        let mut regions: BTreeMap<String, Vec<ProbeClient>> = BTreeMap::new();
        let mut observers = Vec::new();
        let mut unreached = String::new();
        let connections = join_all(outside.iter().map(|node| connect_directly(client, &cluster, node))).await;
        for (node, connection) in outside.iter().zip(connections) {
            let probes = regions.entry(node.region.clone()).or_default();
            match connection {
                Ok(direct) => {
                    probes.push(ProbeClient::open(direct.clone()).await?);
                    observers.push(direct);
                }
                Err(error) => unreached += &format!("\n  {}: {error}", node.name),
            }
        }

        if observers.is_empty() {
            // An address that leads into the failing region may be that of a node there.
            if inside.iter().any(|node| node.id == cluster.asked) {
                return Err(DrillError::NoObserver { region: region.to_owned(), unreached }.into());
            }
            regions.entry(GIVEN_SERVER.to_owned()).or_default().push(ProbeClient::open(client.clone()).await?);
            observers.push(client.clone());
        }
        if !unreached.is_empty() {
            eprintln!("warning: measuring a node needs a direct connection, and these were not reached:{unreached}");
        }

        let (tested, untested): (Vec<_>, Vec<_>) = regions.into_iter().partition(|(_, clients)| !clients.is_empty());
        Ok(Self {
            nodes: inside.into_iter().map(|node| node.name.clone()).collect(),
            regions: tested.into_iter().map(|(name, clients)| ProbedRegion { name, clients }).collect(),
            untested: untested.into_iter().map(|(name, _)| name).collect(),
            observers,
            cluster_id: cluster.cluster_id,
        })
    }

    /// Requests the status of the cluster from the first node that answers.
    pub(super) async fn status(&self) -> Option<ClusterReport> {
        for observer in &self.observers {
            if let Ok(status) = observer.cluster().within(STATUS_TIMEOUT).await {
                return Some(status.data);
            }
        }
        None
    }

    /// The client for a request, so that all nodes get some.
    pub(super) fn client(&self, number: usize) -> &ProbeClient {
        let clients = &self.regions[number % self.regions.len()].clients;
        &clients[number / self.regions.len() % clients.len()]
    }
}
