//! Selects the nodes from which the machines of a region pull. Pure.

use portolan_config::config::is_name;
use portolan_config::own_address::is_loopback;
use portolan_meta::id::NodeId;
use portolan_meta::placement::rendezvous_rank;
use portolan_meta::row::{MemberIntent, NodeRole, NodeState};
use portolan_process::error::UsageError;
use portolan_registry::{ClusterReport, NodeReport};
use std::collections::BTreeSet;
use url::Url;

/// Maximum number of mirrors. A pull that nobody can serve fails only after the last one.
const MAX_MIRRORS: usize = 5;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RegistryAddress {
    /// Whether clients use HTTPS.
    pub(super) is_secure: bool,
    /// Host, and the port unless it is that of the scheme.
    pub(super) host: String,
}

impl RegistryAddress {
    /// Reads the address that a node has reported. It becomes a part of paths, and of scripts that run as root, so it
    /// must not have other characters than names and IP addresses.
    fn parse(url: &Url) -> Option<Self> {
        let name = url.host()?.to_string();
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:[]".contains(&byte);
        if name.starts_with('.') || !name.bytes().all(is_plain) {
            return None;
        }
        let host = url.port().map_or_else(|| name.clone(), |port| format!("{name}:{port}"));
        Some(Self { is_secure: url.scheme() == "https", host })
    }

    /// The address as a URL.
    pub(super) fn url(&self) -> String {
        format!("{}://{}", if self.is_secure { "https" } else { "http" }, self.host)
    }
}

/// The registry as the machines with a tool see it.
pub(super) struct ClientRegistry {
    /// The address in the names of images. It may not exist if there are mirrors.
    pub(super) name: RegistryAddress,
    /// The addresses from which the machines pull, the nearest first.
    pub(super) mirrors: Vec<RegistryAddress>,
    /// CA certificates for HTTPS (PEM); `None` if the machines trust the certificates already.
    pub(super) ca: Option<String>,
    /// `Authorization` header for the pulls.
    pub(super) login: Option<String>,
    pub(super) caches: Vec<MirroredRegistry>,
    /// What `--fallback` or `--no-fallback` says for all of them.
    pub(super) falls_back: Option<bool>,
}

/// Another registry whose images the machines pull through a cache.
pub(super) struct MirroredRegistry {
    pub(super) host: String,
    /// The prefix of its cache.
    pub(super) prefix: String,
    /// Whether a pull turns to that registry if the cluster refuses it or does not answer. `None`: it does, unless the
    /// old file has ruled that out.
    pub(super) falls_back: Option<bool>,
    /// Whether the command could not read the gates of the cache. Pulls then have no fallback until the next run.
    pub(super) are_gates_unknown: bool,
}

impl ClientRegistry {
    /// The addresses from which the machines pull: the mirrors, or else the registry itself.
    pub(super) fn sources(&self) -> &[RegistryAddress] {
        if self.mirrors.is_empty() { std::slice::from_ref(&self.name) } else { &self.mirrors }
    }

    /// The CA certificates for an address.
    pub(super) fn ca_for(&self, address: &RegistryAddress) -> Option<&str> {
        self.ca.as_deref().filter(|_| address.is_secure)
    }
}

/// How well a node serves pulls, the best first. A full disk does not matter for them.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum MirrorHealth {
    Fresh,
    /// It works, but an operator has taken its region out of the routing.
    Unrouted,
    /// It does not answer a node that is itself cut off.
    Unknown,
    /// Clients ignore the mark on an old tag, and would run the old image.
    Stale,
    NotServing,
}

impl MirrorHealth {
    fn of(node: &NodeReport, is_asked_stale: bool) -> Self {
        // The leader does not reach such a node, even if the asked one does.
        let is_down = node.state == NodeState::Down || node.state == NodeState::Out;
        if !node.answers && is_asked_stale {
            Self::Unknown
        } else if !node.answers || node.checks.is_some_and(|checks| !checks.serves) {
            Self::NotServing
        } else if is_down || node.checks.is_some_and(|checks| !checks.fresh) {
            Self::Stale
        } else {
            Self::Fresh
        }
    }
}

/// Selects the mirrors for a region, the nearest first: at most [`MAX_MIRRORS`], from at least two regions if there are
/// so many. Nodes that a load balancer would avoid come last.
///
/// # Errors
/// Fails if no node is in the region, or if all nodes serve only their own machines.
/// The name of a `machine` orders the nodes within a region, so that the machines spread over them.
pub(super) fn select(
    report: &ClusterReport,
    region: &str,
    machine: Option<&str>,
) -> Result<Vec<RegistryAddress>, UsageError> {
    let known = regions(report);
    if !known.contains(region) {
        let known = known.into_iter().map(str::to_owned).collect();
        return Err(UsageError::UnknownRegion { region: region.to_owned(), known });
    }
    let nearest = regions_by_distance(report, region);
    let distance = |node: &NodeReport| nearest.iter().position(|near| *near == node.region);
    let rank = |node: &NodeReport| machine.map_or(node.id, |name| rendezvous_rank(name, NodeId(node.id)));
    let address = |node| Some((node, client_address(node)?));
    let mut nodes: Vec<(&NodeReport, RegistryAddress)> = report.nodes.iter().filter_map(address).collect();
    let asked = report.nodes.iter().find(|node| node.id == report.asked);
    let is_asked_stale = asked.and_then(|node| node.checks).is_some_and(|checks| !checks.fresh);
    let health = |node: &NodeReport| match MirrorHealth::of(node, is_asked_stale) {
        MirrorHealth::Fresh if report.unrouted_regions.contains(&node.region) => MirrorHealth::Unrouted,
        health => health,
    };
    nodes.sort_by_key(|(node, _)| (health(node), distance(node), node.role != NodeRole::Full, rank(node)));
    let elsewhere = nodes.iter().position(|(node, _)| node.region != nodes[0].0.region);
    if let Some(elsewhere) = elsewhere.filter(|position| *position >= MAX_MIRRORS) {
        nodes.swap(MAX_MIRRORS - 1, elsewhere);
    }
    nodes.truncate(MAX_MIRRORS);
    if nodes.is_empty() {
        return Err(UsageError::NoMirrors);
    }
    Ok(nodes.into_iter().map(|(_, address)| address).collect())
}

/// The regions of the cluster. Their names become a part of objects for Kubernetes, so invalid ones do not count.
pub(super) fn regions(report: &ClusterReport) -> BTreeSet<&str> {
    report.nodes.iter().map(|node| node.region.as_str()).filter(|region| is_name(region)).collect()
}

/// All regions in the order in which readers in one of them try their nodes. Regions without blobs follow by their
/// distance.
fn regions_by_distance<'a>(report: &'a ClusterReport, reader: &'a str) -> Vec<&'a str> {
    let region_of = |id: &u64| report.nodes.iter().find(|node| node.id == *id).map(|node| node.region.as_str());
    let order = report.orders.iter().find(|order| order.region == reader);
    let tried = order.into_iter().flat_map(|order| &order.nodes).filter_map(region_of);
    let links = report.region_links.iter().filter(|link| link.from == reader);
    let mut links: Vec<(f64, &str)> = links.filter_map(|link| Some((link.rtt_ms?, link.to.as_str()))).collect();
    links.sort_by(|a, b| a.0.total_cmp(&b.0));
    let others = tried.chain(links.into_iter().map(|(_, region)| region)).chain(regions(report));
    let mut sorted = vec![reader];
    for region in others {
        if !sorted.contains(&region) {
            sorted.push(region);
        }
    }
    sorted
}

/// The address at which other machines reach a node, if it stays in the cluster.
fn client_address(node: &NodeReport) -> Option<RegistryAddress> {
    let url = node.registry.as_deref()?;
    let stays = !node.intent.is_reported() || node.intent == MemberIntent::Member;
    // In a cluster on one machine, the nodes reach each other at loopback addresses, too.
    let is_usable = !is_loopback(url) || is_loopback(&node.address);
    RegistryAddress::parse(&Url::parse(url).ok()?).filter(|_| stays && is_usable)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{ClusterReport, UsageError, is_loopback, select};
    use serde_json::{Value, json};

    /// A node on a machine of its own, with one letter for its region: `e`, `u` or `a`.
    fn node(id: u64, region: &str, changes: &Value) -> Value {
        let mut node = json!({"id": id, "name": format!("n{id}"), "region": region, "role": "full", "voter": true,
            "state": "up", "version": "1", "address": format!("10.0.0.{id}:7000"), "intent": "member",
            "registry": format!("https://10.0.0.{id}:5000")});
        node.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        node
    }

    /// The last numbers of the addresses of the mirrors for a region.
    fn mirrors(nodes: &[Value], order: &[u64], region: &str) -> Result<String, UsageError> {
        let report = json!({"epoch": 0, "term": 1, "leader": 1, "asked": 1, "nodes": nodes,
            "orders": [{"region": "e", "nodes": order}],
            "region_links": [{"from": "a", "to": "u", "rtt_ms": 9.0}, {"from": "a", "to": "e", "rtt_ms": 5.0}]});
        let report: ClusterReport = serde_json::from_value(report).unwrap();
        let mirrors = select(&report, region, None)?;
        Ok(mirrors.iter().map(|mirror| mirror.host.replace("10.0.0.", "").replace(":5000", "")).collect())
    }

    #[test]
    fn the_nearest_nodes_that_answer_come_first() {
        let plain = json!({});
        let nodes = [node(1, "e", &plain), node(2, "u", &plain), node(3, "a", &json!({"role": "edge"}))];
        assert_eq!(mirrors(&nodes, &[1, 2], "e").unwrap(), "123");
        // The region `a` stores no blobs, so it has no order.
        assert_eq!(mirrors(&nodes, &[1, 2], "a").unwrap(), "312");
        let changed = |changes: Value| [node(1, "e", &changes), node(2, "u", &plain), node(3, "a", &plain)];
        assert_eq!(mirrors(&changed(json!({"answers": false})), &[3, 2, 1], "e").unwrap(), "321");
        for (sick, expected) in [
            (json!({"state": "down"}), "231"),
            (json!({"checks": {"serves": false, "fresh": true, "stores": true}}), "231"),
            (json!({"checks": {"serves": true, "fresh": false, "stores": true}}), "231"),
            (json!({"checks": {"serves": true, "fresh": true, "stores": false}}), "123"),
        ] {
            assert_eq!(mirrors(&changed(sick.clone()), &[1, 2, 3], "e").unwrap(), expected, "{sick}");
        }
        let cut_off = node(1, "e", &json!({"checks": {"serves": true, "fresh": false, "stores": true}}));
        assert_eq!(mirrors(&[cut_off, node(2, "u", &json!({"answers": false}))], &[1, 2], "e").unwrap(), "21");
        for unusable in [
            json!({"intent": "draining"}),
            json!({"registry": null}),
            json!({"registry": "http://127.0.0.1:5000"}),
            json!({"registry": "http://localhost:5000"}),
            json!({"registry": "http://$(reboot):5000"}),
        ] {
            assert_eq!(mirrors(&changed(unusable.clone()), &[1, 2, 3], "e").unwrap(), "23", "{unusable}");
        }
    }

    #[test]
    fn a_region_that_is_out_of_the_routing_follows_the_healthy_ones() {
        let nodes = [node(1, "e", &json!({})), node(2, "u", &json!({})), node(3, "a", &json!({"answers": false}))];
        let report = json!({"epoch": 0, "term": 1, "leader": 1, "asked": 1, "nodes": nodes, "unrouted_regions": ["e"]});

        let mirrors = select(&serde_json::from_value(report).unwrap(), "e", None).unwrap();

        let hosts: Vec<&str> = mirrors.iter().map(|mirror| mirror.host.as_str()).collect();
        assert_eq!(hosts, ["10.0.0.2:5000", "10.0.0.1:5000", "10.0.0.3:5000"]);
    }

    #[test]
    fn a_large_region_leaves_room_for_another_one() {
        let plain = json!({});
        let mut nodes: Vec<Value> = (1..=6).map(|id| node(id, "e", &plain)).collect();
        assert_eq!(mirrors(&nodes, &[], "e").unwrap(), "12345");
        nodes.extend([node(7, "u", &plain), node(8, "a", &plain)]);
        assert_eq!(mirrors(&nodes, &[1, 2, 3, 4, 5, 6, 8, 7], "e").unwrap(), "12348");
    }

    #[test]
    fn a_cluster_on_one_machine_has_loopback_mirrors() {
        let local = json!({"registry": "http://127.0.0.1:5001", "address": "127.0.0.1:7001"});
        assert_eq!(mirrors(&[node(1, "e", &local)], &[1], "e").unwrap(), "127.0.0.1:5001");
        for (address, expected) in
            [("[::1]:7000", true), ("https://127.0.0.2", true), ("localhost:1", true), ("10.0.0.1:7000", false)]
        {
            assert_eq!(is_loopback(address), expected, "{address}");
        }
    }

    #[test]
    fn an_unknown_region_and_unreachable_nodes_are_errors() {
        let nodes = [node(1, "e", &json!({"registry": "http://127.0.0.1:5000"})), node(2, "u", &json!({}))];
        let error = mirrors(&nodes, &[], "eu").unwrap_err().to_string();
        assert_eq!(error, "unknown region \"eu\"; known regions: e, u");
        assert_eq!(mirrors(&nodes[..1], &[], "e"), Err(UsageError::NoMirrors));
        let hostile = "e'\n- x";
        let unknown = mirrors(&[node(1, hostile, &json!({}))], &[], hostile);
        assert!(matches!(unknown, Err(UsageError::UnknownRegion { .. })), "{unknown:?}");
    }
}
