//! Arguments of `portolan dev`.

use clap::Args;
use std::path::PathBuf;

/// Arguments of `portolan dev`.
#[derive(Clone, Debug, Args)]
#[command(after_help = DEV_HELP)]
pub struct DevArgs {
    /// Names of the regions
    #[arg(long, value_name = "A,B,C", value_delimiter = ',', default_value = "eu-west,us-east,ap-south")]
    pub regions: Vec<String>,
    /// Number of nodes in each region
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub nodes_per_region: usize,
    /// Regions with only a witness: one node that votes and stores no blobs
    #[arg(long, value_name = "A,B", value_delimiter = ',')]
    pub witness: Vec<String>,
    /// Regions with edge nodes, which cache pulled blobs and have no vote
    #[arg(long, value_name = "A,B", value_delimiter = ',')]
    pub edge: Vec<String>,
    /// Data folder of the cluster; `portolan dev` resumes an existing cluster
    #[arg(long, value_name = "DIR", default_value = "./portolan-dev")]
    pub data: PathBuf,
    /// Registry port of the first node
    #[arg(long, value_name = "PORT", default_value_t = 5001)]
    pub base_port: u16,
    /// Command prefix for each node, such as 'ip netns exec wan-{region}'; see the placeholders below
    #[arg(long, value_name = "CMD")]
    pub launcher: Option<String>,
    /// Listen address of each node, such as '10.77.{r}.{i}'; see the placeholders below
    #[arg(long, value_name = "TEMPLATE", default_value = "127.0.0.1")]
    pub address: String,
    /// Print one line of JSON when all nodes are ready, and another one after the demo
    #[arg(long)]
    pub json: bool,
    /// Enforce access control, with a user `admin` whose secret is in DIR/admin.json
    #[arg(long, conflicts_with = "demo")]
    pub access: bool,
    /// Run a demo: push, pull, kill a region, push and pull again
    #[arg(long, conflicts_with_all = ["witness", "edge"])]
    pub demo: bool,
    /// Keep the cluster running after the demo
    #[arg(long, requires = "demo")]
    pub keep: bool,
}

const DEV_HELP: &str = "\
Ports, with BASE from --base-port and i counting the nodes from 0, region by region:
  BASE+i       registry
  BASE+2000+i  traffic between nodes
  BASE+4100+i  health and metrics

Placeholders of --launcher and --address, with numbers from 1:
  {region}  name of the region
  {name}    name of the node
  {r}       number of the region
  {i}       number of the node in its region
  {id}      number of the node in the cluster

Each node has its configuration in DIR/NAME/portolan.toml and its log in DIR/NAME/node.log, with DIR from --data.
`portolan dev` reports a node that exits, but does not restart it. To restart it, run
`portolan serve --config DIR/NAME/portolan.toml`.";
