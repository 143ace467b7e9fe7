//! The region that fails in a drill, and the nodes elsewhere that answer clients meanwhile.

use super::error::DrillError;
use super::probe::ProbeClient;
use super::probes::ProbedRegion;
use futures::future::join_all;
use portolan_cli::client::{ClientError, NodeClient};
use portolan_config::own_node::authorities_of;
use portolan_https::TrustStore;
use portolan_process::error::CommandError;
use portolan_registry::{ClusterReport, NodeReport};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

/// Time limit for the status. Another node answers sooner than one that hangs.
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);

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
    /// Finds the nodes of the region, and connects to all others. `ca` has the CA certificates for `https://`.
    ///
    /// # Errors
    /// Fails if the region does not exist, or if no node outside it answers this machine.
    pub(super) async fn survey(client: &NodeClient, ca: Option<&Path>, region: &str) -> Result<Self, CommandError> {
        let cluster = client.cluster().await?.data;
        let (inside, outside): (Vec<&NodeReport>, Vec<&NodeReport>) =
            cluster.nodes.iter().partition(|node| node.region == region);
        if inside.is_empty() {
            let known: BTreeSet<&str> = outside.iter().map(|node| node.region.as_str()).collect();
            let known = known.into_iter().collect::<Vec<_>>().join(", ");
            return Err(DrillError::UnknownRegion { region: region.to_owned(), known }.into());
        }
        let trust = trust_store(client.server(), ca)?;
        let opened = join_all(outside.iter().map(|node| open(client, &trust, &cluster, node))).await;
        let (mut regions, mut observers, mut problem) = (BTreeMap::new(), Vec::new(), None);
        for (node, opened) in outside.iter().zip(opened) {
            let clients: &mut Vec<ProbeClient> = regions.entry(node.region.clone()).or_default();
            match opened {
                Ok(Some((probe, observer))) => {
                    clients.push(probe);
                    observers.push(observer);
                }
                Ok(None) => {}
                Err(error) => problem = Some(error),
            }
        }
        let (tested, untested): (Vec<_>, Vec<_>) = regions.into_iter().partition(|(_, clients)| !clients.is_empty());
        let site = Self {
            nodes: inside.into_iter().map(|node| node.name.clone()).collect(),
            regions: tested.into_iter().map(|(name, clients)| ProbedRegion { name, clients }).collect(),
            untested: untested.into_iter().map(|(name, _)| name).collect(),
            observers,
            cluster_id: cluster.cluster_id,
        };
        if site.status().await.is_none() {
            return Err(DrillError::NoObserver { region: region.to_owned(), source: problem }.into());
        }
        Ok(site)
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

/// Creates clients of a node, for the probes and for the status. `None` if this machine does not reach the node.
async fn open(
    client: &NodeClient,
    trust: &TrustStore,
    cluster: &ClusterReport,
    node: &NodeReport,
) -> Result<Option<(ProbeClient, NodeClient)>, ClientError> {
    // The given address works from here; the other one is that which the node has for clients.
    let given = (node.id == cluster.asked).then(|| client.clone());
    let public = node.registry.as_deref().and_then(|registry| client.for_server(registry).ok());
    let mut result = Ok(None);
    for candidate in given.into_iter().chain(public) {
        match ProbeClient::open(candidate.clone(), trust, (cluster.cluster_id.as_str(), node.id)).await {
            Ok(Some(probe)) => return Ok(Some((probe, candidate))),
            Ok(None) => {}
            Err(error) => result = Err(error),
        }
    }
    result
}

/// The CA certificates for the server of the command, which are those for all nodes.
fn trust_store(server: &str, ca: Option<&Path>) -> Result<TrustStore, ClientError> {
    let found = match ca.or_else(|| authorities_of(server)) {
        _ if !server.starts_with("https://") => Ok(TrustStore::empty()),
        Some(path) => TrustStore::from_file(path),
        None => TrustStore::from_system(),
    };
    found.map_err(|source| ClientError::Authorities { server: server.to_owned(), source })
}
