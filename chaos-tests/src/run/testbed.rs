//! Starts the cluster of a run with its network and disks.

use crate::Result;
use crate::faults::clock;
use crate::scenario::{Disk, Network, Scenario};
use portolan_test_kit::cluster::{Cluster, KEY_FILE, Machines, MasterKeyFile, Options, READY_WITHIN};
use portolan_test_kit::forget::Forgetting;
use portolan_test_kit::geo::{self, Geo};
use portolan_test_kit::sickness;
use portolan_test_kit::tmpfs::Tmpfs;
use portolan_test_kit::tool;
use portolan_test_kit::wan::{Topology, Wan};
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tempfile::TempDir;

/// The regions of `portolan dev`.
const REGIONS: [&str; 3] = ["eu-west", "us-east", "ap-south"];

/// Reserve for metadata on a small disk. The default of one gibibyte would cover the whole disk.
const SMALL_RESERVE: u64 = 64 << 20;

enum Nodes {
    Loopback(Box<Cluster>),
    Wan(Box<Geo>),
}

/// A running cluster. Dropping it removes everything.
pub(super) struct Testbed {
    // The order of the fields matters: the cluster stops before its disks are unmounted, and both before the folder is
    // removed.
    nodes: Nodes,
    _disks: Vec<Tmpfs>,
    _folders: Vec<TempDir>,
    _key: Option<MasterKeyFile>,
}

impl Testbed {
    /// Starts the cluster and waits until every node accepts pushes.
    pub(super) async fn start(scenario: &Scenario, report: &Path, keep: bool) -> Result<Self> {
        let (mut folders, mut disks, mut folder) = (Vec::new(), Vec::new(), None);
        let mut environment = scenario.settings.clone();
        let key = scenario.encryption.then(MasterKeyFile::create).transpose()?;
        environment.extend(key.iter().map(|key| (KEY_FILE, key.path().to_owned())));
        if scenario.clocks {
            let clocks = TempDir::with_prefix("portolan-clocks")?;
            let variables = clock::environment(clocks.path());
            if variables.is_empty() {
                return Err(format!("{} requires libfaketime (Debian package libfaketime)", scenario.name).into());
            }
            environment.extend(variables);
            folders.push(clocks);
        }
        if scenario.sickness {
            folders.push(add_sickness(&mut environment)?);
        }
        if scenario.pipeline {
            folders.push(add_scanner(&mut environment)?);
        }
        if let Disk::Small(mib) = scenario.disk {
            let data = TempDir::with_prefix("portolan-disks")?;
            for name in node_names(scenario)? {
                disks.push(Tmpfs::mount_at(&data.path().join(name), mib).await?);
            }
            environment.push(("PORTOLAN_STORAGE_RESERVE_BYTES", SMALL_RESERVE.to_string()));
            folder = Some(data.path().to_owned());
            folders.push(data);
        } else if keep && scenario.disk == Disk::Plain {
            folder = Some(require_empty(report.join("data"))?);
        }
        if keep && scenario.disk != Disk::Plain {
            eprintln!("--keep has no effect on {}: its data are on temporary disks", scenario.name);
        }
        let forgetting = (scenario.disk == Disk::Forgetting).then(Forgetting::default);
        let (nodes_per_region, access) = (scenario.nodes_per_region, scenario.access);
        let nodes = match scenario.network {
            Network::Loopback => {
                let options =
                    Options { nodes_per_region, access, environment, folder, forgetting, ..Options::default() };
                let cluster = if scenario.joins {
                    Cluster::create(Machines::loopback(&REGIONS), options).await?
                } else {
                    Cluster::start(options).await?
                };
                Nodes::Loopback(Box::new(cluster))
            }
            Network::Wan(topology) => {
                let joins = scenario.joins;
                let plan = geo::Plan {
                    nodes_per_region,
                    access,
                    environment,
                    folder,
                    forgetting,
                    joins,
                    ..geo::Plan::default()
                };
                Nodes::Wan(Box::new(Geo::start(topology, plan).await?))
            }
        };
        let mut testbed = Self { nodes, _disks: disks, _folders: folders, _key: key };
        wait_ready(testbed.parts().0, scenario).await?;
        Ok(testbed)
    }

    pub(super) fn parts(&mut self) -> (&mut Cluster, Option<&Wan>) {
        match &mut self.nodes {
            Nodes::Loopback(cluster) => (cluster, None),
            Nodes::Wan(geo) => (&mut geo.cluster, Some(&geo.wan)),
        }
    }

    /// Copies the logs of the nodes, to find the cause of a violation.
    pub(super) fn keep_logs(&mut self, folder: &Path) -> Result<()> {
        let (cluster, _) = self.parts();
        let logs = folder.join("logs");
        fs::create_dir_all(&logs)?;
        for (at, node) in cluster.nodes().iter().enumerate() {
            fs::write(logs.join(format!("{}.log", node.name)), cluster.logs(at)?)?;
        }
        Ok(())
    }

    /// Kills the nodes, which is faster than [`Testbed::down`]. For nodes whose stop is not a part of the test.
    pub(super) async fn kill(mut self) -> Result<()> {
        self.parts().0.kill_all().await
    }

    /// Stops the nodes like an operator.
    pub(super) async fn down(self) -> Result<()> {
        match self.nodes {
            Nodes::Loopback(mut cluster) => {
                cluster.stop().await?;
                Ok(())
            }
            Nodes::Wan(geo) => geo.down().await,
        }
    }
}

async fn wait_ready(cluster: &Cluster, scenario: &Scenario) -> Result<()> {
    for node in 0..cluster.nodes().len() {
        cluster.wait_writable(node).await?;
    }
    // The votes of nodes that have just joined follow a little later.
    if scenario.joins {
        let has_all_votes = |voters: &[String]| voters.len() == REGIONS.len();
        cluster.wait_voters(&cluster.running(), READY_WITHIN, has_all_votes).await?;
    }
    if let Some(scopes) = scenario.encrypted {
        cluster.set_encryption(scopes).await?;
    }
    Ok(())
}

/// Preloads the library for sick nodes, and returns its folder.
fn add_sickness(environment: &mut Vec<(&'static str, String)>) -> Result<TempDir> {
    let folder = TempDir::with_prefix("portolan-sickness")?;
    environment.extend(sickness::environment(folder.path())?);
    Ok(folder)
}

/// Lets all nodes scan. Returns the folder for their plain layers, which must not be in an encrypted data folder.
fn add_scanner(environment: &mut Vec<(&'static str, String)>) -> Result<TempDir> {
    let trivy = tool::find("trivy").ok_or("trivy is not in the PATH; `deploy/test.sh setup checks` installs it")?;
    let work = TempDir::with_prefix("portolan-scans")?;
    environment.push(("PORTOLAN_SCAN_TRIVY", trivy.display().to_string()));
    environment.push(("PORTOLAN_SCAN_WORK_DIR", work.path().display().to_string()));
    Ok(work)
}

/// Refuses a folder that is not empty, because nodes would continue with the data of another run.
fn require_empty(folder: PathBuf) -> Result<PathBuf> {
    let path = folder.display();
    let is_empty = match fs::read_dir(&folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => true,
        Err(error) => return Err(format!("{path}: {error}").into()),
        Ok(mut entries) => entries.next().is_none(),
    };
    if is_empty {
        return Ok(folder);
    }
    Err(format!("{path} has the data of an earlier run; remove it, or choose another folder with --report").into())
}

/// Names of the nodes of a scenario.
fn node_names(scenario: &Scenario) -> Result<Vec<String>> {
    let regions: Vec<String> = match scenario.network {
        Network::Loopback => REGIONS.map(str::to_owned).into(),
        Network::Wan(text) => Topology::parse(text)?.regions.into_iter().map(|region| region.name).collect(),
    };
    let nodes_of = |region: &String| -> Vec<String> {
        (1..=scenario.nodes_per_region.max(1)).map(|at| format!("{region}-{at}")).collect()
    };
    Ok(regions.iter().flat_map(nodes_of).collect())
}

/// Version of the nodes.
pub(super) async fn version(cluster: &Cluster) -> Result<String> {
    let registry = cluster.admin_registry(0, Duration::from_secs(10));
    let status: serde_json::Value = registry.get("/api/v1/cluster").await?.json().await?;
    let version = status["nodes"].as_array().and_then(|nodes| nodes.first()?["version"].as_str().map(str::to_owned));
    Ok(format!("portolan {}", version.unwrap_or_else(|| "of an unknown version".to_owned())))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::require_empty;
    use std::fs;

    #[test]
    fn a_folder_with_the_data_of_an_earlier_run_is_refused() {
        let report = tempfile::tempdir().unwrap();
        let data = report.path().join("data");
        assert_eq!(require_empty(data.clone()).unwrap(), data, "the folder is missing");
        fs::create_dir(&data).unwrap();
        assert_eq!(require_empty(data.clone()).unwrap(), data, "the folder is empty");
        fs::create_dir(data.join("eu-west-1")).unwrap();
        let refused = require_empty(data.clone()).unwrap_err().to_string();
        assert!(refused.contains(&*data.to_string_lossy()) && refused.contains("remove it"), "{refused}");
    }
}
