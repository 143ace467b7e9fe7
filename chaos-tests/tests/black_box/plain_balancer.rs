//! The first haproxy of `docs/routing.md` without its TLS, for faults on the emulated WAN, whose nodes have plain HTTP.

use crate::pages::markdown::{example, replace_required};
use portolan_test_kit::client::Registry;
use portolan_test_kit::cluster::Node;
use portolan_test_kit::{Result, wait};
use std::fs::File;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::process::{Child, Command};

pub(crate) const ROUTING_PAGE: &str = "docs/routing.md";
const WITHIN: Duration = Duration::from_secs(30);

/// A load balancer in front of all nodes. Dropping it kills it.
pub(crate) struct LoadBalancer {
    pub(crate) address: String,
    pub(crate) log: PathBuf,
    _process: Child,
}

impl LoadBalancer {
    /// Starts haproxy for nodes that have the names of the page.
    pub(crate) async fn start(nodes: &[Node], folder: &Path) -> Result<Self> {
        let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?.to_string();
        let path = folder.join("haproxy");
        std::fs::write(&path, configuration(&address, nodes)?)?;

        let log = path.with_extension("log");
        let process = Command::new("haproxy")
            .args(["-db", "-f"])
            .arg(&path)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(&log)?)
            .kill_on_drop(true)
            .spawn()?;

        let client = Registry::new(&address, WITHIN);
        wait::until("haproxy", WITHIN, || async {
            let response = client.get("/v2/").await.map_err(|error| error.to_string())?;
            if response.status().is_success() { Ok(()) } else { Err(response.status().to_string()) }
        })
        .await?;
        Ok(Self { address, log, _process: process })
    }

    /// Waits until haproxy uses all nodes again.
    pub(crate) async fn wait_all_up(&self) -> Result<()> {
        wait::until("haproxy to use all nodes", WITHIN * 2, async || {
            let log = std::fs::read_to_string(&self.log).map_err(|error| error.to_string())?;
            let down = log.matches(" is DOWN").count().saturating_sub(log.matches(" is UP").count());
            if down == 0 { Ok(()) } else { Err(format!("{down} checks fail")) }
        })
        .await
    }
}

fn configuration(address: &str, nodes: &[Node]) -> Result<String> {
    let page = example(ROUTING_PAGE, "haproxy", "mode http")?;
    let mut config = String::new();
    for line in replace_required(&page, ":5000 ssl crt /etc/haproxy/registry.pem", address)?.lines() {
        let adapted = match line.split_whitespace().collect::<Vec<_>>()[..] {
            // The monitor names a node that a smaller cluster lacks.
            ["default-server", "ssl", ..] | ["monitor" | "monitor-uri", ..] => None,
            ["server", name, shown, ..] => {
                nodes.iter().find(|node| node.name == name).map(|node| line.replace(shown, &node.registry))
            }
            _ => Some(line.to_owned()),
        };
        config.extend(adapted.map(|line| line + "\n"));
    }
    Ok(config)
}
