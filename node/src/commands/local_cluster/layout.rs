//! Plans the names, ports, addresses and folders of the nodes of `portolan dev`. Pure.

use portolan_cli::cli::DevArgs;
use portolan_meta::row::NodeRole;
use portolan_process::error::UsageError;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

const MAX_NODES: usize = 100;
/// Distance from the public port of a node to its peer port.
const PEER_OFFSET: u32 = 2000;
/// Distance from the public port of a node to its ops port.
const OPS_OFFSET: u32 = 4100;

/// A planned node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NodePlan {
    /// Its id, from 1, by region and then by number within the region.
    pub(crate) id: u64,
    /// Its name, such as `eu-west-1`.
    pub(crate) name: String,
    pub(crate) region: String,
    pub(crate) role: NodeRole,
    /// Address for clients.
    pub(crate) public: SocketAddr,
    /// Address for other nodes.
    pub(crate) peer: SocketAddr,
    /// Address for health and metrics.
    pub(crate) ops: SocketAddr,
    /// Its data folder.
    pub(crate) folder: PathBuf,
    /// Words of the command that starts the binary, such as `ip netns exec eu`.
    pub(crate) launcher: Vec<String>,
}

impl NodePlan {
    /// Path of its configuration.
    pub(crate) fn config(&self) -> PathBuf {
        self.folder.join("portolan.toml")
    }

    /// Path of its log.
    pub(crate) fn log(&self) -> PathBuf {
        self.folder.join("node.log")
    }
}

/// Plans all nodes below `data`, an absolute path.
///
/// # Errors
/// Fails if the arguments are invalid.
pub(crate) fn plan(args: &DevArgs, data: &Path) -> Result<Vec<NodePlan>, UsageError> {
    check(args)?;
    let mut nodes = Vec::new();
    for (region_at, region) in args.regions.iter().enumerate() {
        for index in 1..=nodes_in(args, region) {
            let number = nodes.len();
            let name = format!("{region}-{index}");
            let fill = |template: &str| {
                template
                    .replace("{region}", region)
                    .replace("{name}", &name)
                    .replace("{r}", &(region_at + 1).to_string())
                    .replace("{i}", &index.to_string())
                    .replace("{id}", &(number + 1).to_string())
            };
            let address = fill(&args.address);
            let address: IpAddr = address
                .parse()
                .map_err(|_| UsageError::Address { template: args.address.clone(), address: address.clone() })?;
            let socket_address = |offset| SocketAddr::new(address, port(args.base_port, offset, number));
            nodes.push(NodePlan {
                id: number as u64 + 1,
                region: region.clone(),
                role: role_in(args, region),
                public: socket_address(0),
                peer: socket_address(PEER_OFFSET),
                ops: socket_address(OPS_OFFSET),
                folder: data.join(&name),
                launcher: args.launcher.iter().flat_map(|launcher| launcher.split_whitespace()).map(fill).collect(),
                name,
            });
        }
    }
    Ok(nodes)
}

/// Role of the nodes in a region.
fn role_in(args: &DevArgs, region: &str) -> NodeRole {
    let is_listed = |regions: &[String]| regions.iter().any(|listed| listed == region);
    match () {
        () if is_listed(&args.witness) => NodeRole::Witness,
        () if is_listed(&args.edge) => NodeRole::Edge,
        () => NodeRole::Full,
    }
}

/// Number of nodes in a region. One vote per region is enough, so a region with a witness has no other node.
fn nodes_in(args: &DevArgs, region: &str) -> usize {
    if role_in(args, region) == NodeRole::Witness { args.nodes_per_region.min(1) } else { args.nodes_per_region }
}

fn check(args: &DevArgs) -> Result<(), UsageError> {
    let mut seen = BTreeSet::new();
    for region in &args.regions {
        // The name of a node is that of its region and a number, and has at most 63 characters as well.
        if !portolan_config::config::is_name(region) || region.len() > 58 {
            return Err(UsageError::RegionName(region.clone()));
        }
        if !seen.insert(region) {
            return Err(UsageError::DuplicateRegion(region.clone()));
        }
    }
    let mut with_role = BTreeSet::new();
    for region in args.witness.iter().chain(&args.edge) {
        if !seen.contains(region) || !with_role.insert(region) {
            return Err(UsageError::RoleRegion(region.clone()));
        }
    }
    if args.regions.first().is_some_and(|first| with_role.contains(first)) {
        return Err(UsageError::FirstRegionRole);
    }
    let nodes = args.regions.iter().fold(0, |nodes: usize, region| nodes.saturating_add(nodes_in(args, region)));
    if nodes == 0 || nodes > MAX_NODES {
        return Err(UsageError::NodeCount { nodes, max: MAX_NODES });
    }
    let last = u32::from(args.base_port) + OPS_OFFSET + nodes as u32 - 1;
    if args.base_port == 0 || last > u32::from(u16::MAX) {
        return Err(UsageError::PortRange { base: args.base_port, last });
    }
    if args.demo && args.regions.len() < 3 {
        return Err(UsageError::DemoRegions);
    }
    Ok(())
}

fn port(base: u16, offset: u32, number: usize) -> u16 {
    u16::try_from(u32::from(base) + offset + number as u32).expect("check() refuses higher ports")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{DevArgs, NodeRole, UsageError, plan};
    use std::path::Path;

    fn args(regions: &[&str], nodes_per_region: usize, base_port: u16) -> DevArgs {
        DevArgs {
            regions: regions.iter().map(ToString::to_string).collect(),
            nodes_per_region,
            witness: Vec::new(),
            edge: Vec::new(),
            data: "unused".into(),
            base_port,
            launcher: None,
            address: "127.0.0.1".to_owned(),
            json: false,
            access: false,
            demo: false,
            keep: false,
        }
    }

    #[test]
    fn nodes_are_numbered_by_region_and_then_by_index() {
        let nodes = plan(&args(&["eu-west", "us-east"], 2, 5001), Path::new("/data")).unwrap();
        let seen: Vec<_> = nodes
            .iter()
            .map(|node| (node.id, node.name.as_str(), node.public.port(), node.peer.port(), node.ops.port()))
            .collect();
        assert_eq!(
            seen,
            [
                (1, "eu-west-1", 5001, 7001, 9101),
                (2, "eu-west-2", 5002, 7002, 9102),
                (3, "us-east-1", 5003, 7003, 9103),
                (4, "us-east-2", 5004, 7004, 9104),
            ]
        );
        assert_eq!(nodes[2].config(), Path::new("/data/us-east-1/portolan.toml"));
    }

    #[test]
    fn a_region_has_a_single_witness_or_several_edge_nodes() {
        let mut args = args(&["eu", "us", "ap", "office"], 2, 5001);
        (args.witness, args.edge) = (vec!["ap".to_owned()], vec!["office".to_owned()]);
        let nodes = plan(&args, Path::new("/data")).unwrap();
        let roles: Vec<_> = nodes.iter().map(|node| (node.name.as_str(), node.role)).collect();
        let (full, edge) = (NodeRole::Full, NodeRole::Edge);
        assert_eq!(roles[..4], [("eu-1", full), ("eu-2", full), ("us-1", full), ("us-2", full)]);
        assert_eq!(roles[4..], [("ap-1", NodeRole::Witness), ("office-1", edge), ("office-2", edge)]);
    }

    #[test]
    fn templates_are_filled_for_each_node() {
        let mut args = args(&["eu", "us"], 2, 5001);
        args.address = "10.77.{r}.{i}".to_owned();
        args.launcher = Some("ip netns exec wan-{region} env NODE={name}/{id}".to_owned());
        let nodes = plan(&args, Path::new("/data")).unwrap();
        assert_eq!(nodes[3].public.to_string(), "10.77.2.2:5004");
        assert_eq!(nodes[3].launcher, ["ip", "netns", "exec", "wan-us", "env", "NODE=us-2/4"]);
    }

    #[test]
    fn invalid_arguments_are_refused() {
        let mut demo = args(&["a", "b"], 1, 5001);
        demo.demo = true;
        let (mut unknown, mut twice, mut first) =
            (args(&["a", "b"], 1, 5001), args(&["a", "b"], 1, 5001), args(&["a", "b"], 1, 5001));
        unknown.witness = vec!["c".to_owned()];
        (twice.witness, twice.edge) = (vec!["b".to_owned()], vec!["b".to_owned()]);
        first.edge = vec!["a".to_owned()];
        let mut address = args(&["a"], 1, 5001);
        address.address = "host-{i}".to_owned();
        for (args, expected) in [
            (args(&["A"], 1, 5001), UsageError::RegionName("A".to_owned())),
            (args(&["a", "b", "a"], 1, 5001), UsageError::DuplicateRegion("a".to_owned())),
            (args(&["a"], 0, 5001), UsageError::NodeCount { nodes: 0, max: 100 }),
            (args(&["a", "b"], 51, 5001), UsageError::NodeCount { nodes: 102, max: 100 }),
            (args(&["a", "b"], 1, 61_435), UsageError::PortRange { base: 61_435, last: 65_536 }),
            (args(&["a"], 1, 0), UsageError::PortRange { base: 0, last: 4100 }),
            (demo, UsageError::DemoRegions),
            (unknown, UsageError::RoleRegion("c".to_owned())),
            (twice, UsageError::RoleRegion("b".to_owned())),
            (first, UsageError::FirstRegionRole),
            (address, UsageError::Address { template: "host-{i}".to_owned(), address: "host-1".to_owned() }),
        ] {
            assert_eq!(plan(&args, Path::new("/data")).unwrap_err(), expected);
        }
    }

    #[test]
    fn voters_are_spread_over_regions_and_their_number_is_odd() {
        for (regions, per_region, expected) in [
            (&["a", "b", "c"][..], 1, &["a-1", "b-1", "c-1"][..]),
            (&["a", "b", "c"], 2, &["a-1", "b-1", "c-1"]),
            (&["a", "b"], 2, &["a-1", "a-2", "b-1"]),
            (&["a"], 2, &["a-1"]),
            (&["a"], 3, &["a-1", "a-2", "a-3"]),
            (&["a"], 5, &["a-1", "a-2", "a-3"]),
        ] {
            let nodes = plan(&args(regions, per_region, 5001), Path::new("/data")).unwrap();
            let members: Vec<_> = nodes.iter().map(|node| (node.name.clone(), node.region.clone())).collect();
            let voters = portolan_server::members::voters(&members);
            assert_eq!(voters, expected, "{regions:?} x {per_region}");
        }
    }
}
