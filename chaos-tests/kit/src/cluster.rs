//! A cluster of real processes. Its nodes can be killed and restarted. `portolan dev` starts them with a static list,
//! or they join with tokens, as on machines of their own.

mod admin;
mod encryption;
mod joining;
mod launch;
mod machines;
mod master_key;
mod refused;

pub use launch::{AdminLogin, Node, READY_WITHIN};
pub use machines::{Machines, fast_changes};
pub use master_key::{KEY_FILE, MasterKeyFile};
pub use refused::Refused;

use crate::binary::binary;
use crate::client::Registry;
use crate::data_folder::{LogMark, is_kept};
use crate::forget::{Disk, Forgetting, LostData};
use crate::metrics::Metrics;
use crate::ports::Ports;
use crate::process::wait_paused;
use crate::wait;
use futures::future::try_join_all;
use launch::{Ready, launch, merge_preloads, pass_node_variables, shared_variables, terminate};
use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tempfile::TempDir;
use tokio::process::{Child, Command};

/// Environment variable that keeps the folders of clusters, to read the logs after a failed test.
const KEEP: &str = "PORTOLAN_CHAOS_KEEP";

/// A running cluster. Dropping it kills the remaining processes.
pub struct Cluster {
    /// `portolan dev`. `None`: the nodes join with tokens.
    dev: Option<Child>,
    /// The machines of nodes that join with tokens.
    machines: Option<Machines>,
    nodes: Vec<Node>,
    /// The user with all rights, if the cluster enforces access control.
    admin: Option<AdminLogin>,
    restarted: HashMap<usize, Child>,
    /// Nodes whose process is known to have ended, and that were not restarted.
    stopped: HashSet<usize>,
    folder: PathBuf,
    ports: Ports,
    options: Vec<String>,
    environment: Vec<(String, String)>,
    program: PathBuf,
    /// Nodes that run another program from their next start on.
    programs: HashMap<usize, PathBuf>,
    disk: Option<Disk>,
    lost_data: LostData,
    // The last field, so that the processes end before their folder is removed.
    _own_folder: Option<TempDir>,
}

#[derive(Default)]
pub struct Options {
    /// Names of the regions. Empty: the three regions of `portolan dev`.
    pub regions: Vec<&'static str>,
    /// Number of nodes in each region. 0: the default of `portolan dev`, which is one.
    pub nodes_per_region: usize,
    /// Whether the cluster enforces access control: see [`Cluster::admin`]. Not available with [`Cluster::create`].
    pub access: bool,
    /// Further arguments of `portolan dev`.
    pub arguments: Vec<String>,
    /// Data folder. `None`: a temporary one.
    pub folder: Option<PathBuf>,
    /// Environment variables of every node. `{name}` in a value is replaced by the name of the node.
    pub environment: Vec<(&'static str, String)>,
    /// A disk that loses unsynced data when a node is killed. Not available with a `folder`.
    pub forgetting: Option<Forgetting>,
    /// Program of the nodes. `None`: [`binary`].
    pub program: Option<PathBuf>,
}

/// Lets nodes wait four seconds instead of one for the confirmation of a read, so that a short stall of the machine
/// causes late responses instead of stale ones.
pub const PATIENT: (&str, &str) = ("PORTOLAN_READS_LINEARIZABLE_TIMEOUT_MS", "4000");

/// Lets nodes wait twenty seconds instead of two until the others confirm a change. A command fails without that
/// confirmation, so tests use it if all their nodes run.
pub const PATIENT_FENCE: (&str, &str) = ("PORTOLAN_DELETES_FENCE_TIMEOUT_MS", "20000");

impl Options {
    /// The defaults with [`PATIENT`] nodes, for tests that do not measure the latency of reads.
    #[must_use]
    pub fn patient() -> Self {
        Self { environment: vec![(PATIENT.0, PATIENT.1.to_owned())], ..Self::default() }
    }

    /// [`Self::patient`] with [`PATIENT_FENCE`].
    #[must_use]
    pub fn patient_with_changes() -> Self {
        let environment = [PATIENT, PATIENT_FENCE].map(|(name, value)| (name, value.to_owned()));
        Self { environment: environment.into(), ..Self::default() }
    }
}

impl Cluster {
    /// Starts a cluster and waits until it is ready.
    ///
    /// # Errors
    /// When it is not ready within the time limit.
    pub async fn start(options: Options) -> crate::Result<Self> {
        let mut cluster = Self::prepare(options)?;
        cluster.start_again().await?;
        Ok(cluster)
    }

    /// A cluster without nodes.
    fn prepare(options: Options) -> crate::Result<Self> {
        let (folder, own_folder) = match options.folder {
            Some(folder) => (folder, None),
            None => {
                let own = TempDir::with_prefix("portolan-chaos")?;
                if std::env::var_os(KEEP).is_some() && options.forgetting.is_none() {
                    let kept = own.keep();
                    eprintln!("data and logs stay in {}", kept.display());
                    (kept.join("data"), None)
                } else {
                    (own.path().join("data"), Some(own))
                }
            }
        };
        let mut arguments = Vec::new();
        if !options.regions.is_empty() {
            arguments.extend(["--regions".to_owned(), options.regions.join(",")]);
        }
        if options.nodes_per_region > 0 {
            arguments.extend(["--nodes-per-region".to_owned(), options.nodes_per_region.to_string()]);
        }
        if options.access {
            arguments.push("--access".to_owned());
        }
        arguments.extend(options.arguments);
        let mut environment: Vec<_> =
            options.environment.into_iter().map(|(key, value)| (key.to_owned(), value)).collect();
        let disk = match (options.forgetting, &own_folder) {
            (None, _) => None,
            (Some(forgetting), Some(own)) => Some(Disk::new(&folder, own.path(), forgetting)?),
            (Some(_), None) => return Err("a forgetting disk requires a temporary folder".into()),
        };
        environment.extend(disk.iter().flat_map(Disk::environment));
        let environment = merge_preloads(environment);
        pass_node_variables(&mut arguments, &environment);
        let ports = Ports::take()?;
        let program = options.program.unwrap_or_else(binary);
        Ok(Self {
            dev: None,
            machines: None,
            nodes: Vec::new(),
            admin: None,
            restarted: HashMap::new(),
            stopped: HashSet::new(),
            folder,
            ports,
            options: arguments,
            environment,
            program,
            programs: HashMap::new(),
            disk,
            lost_data: LostData::default(),
            _own_folder: own_folder,
        })
    }

    /// The nodes, region by region. Those that joined later come last.
    #[must_use]
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// The nodes whose processes run.
    #[must_use]
    pub fn running(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|node| self.is_running(*node)).collect()
    }

    /// A client of a node.
    #[must_use]
    pub fn registry(&self, node: usize) -> Registry {
        Registry::new(&self.nodes[node].registry, Duration::from_secs(30))
    }

    /// A client of the ops port of a node.
    #[must_use]
    pub fn ops(&self, node: usize) -> Registry {
        Registry::new(&self.nodes[node].ops, Duration::from_secs(5))
    }

    /// The metrics of a node.
    ///
    /// # Errors
    /// When the node does not respond.
    pub async fn metrics(&self, node: usize) -> crate::Result<Metrics> {
        Metrics::read(&self.ops(node)).await
    }

    /// Waits until these nodes know of no missing copy.
    ///
    /// # Errors
    /// After the time limit.
    pub async fn wait_settled(&self, nodes: impl IntoIterator<Item = usize>, within: Duration) -> crate::Result<()> {
        for node in nodes {
            let what = format!("{} to have no missing copies", self.nodes[node].name);
            wait::until(&what, within, async || {
                let metrics = self.metrics(node).await.map_err(|error| error.to_string())?;
                let missing = metrics.pending_copies();
                if missing.is_empty() { Ok(()) } else { Err(format!("{missing:?}")) }
            })
            .await?;
        }
        Ok(())
    }

    /// Kills a node with SIGKILL and waits until its process has ended. A forgetting disk then loses its unsynced data.
    ///
    /// # Errors
    /// When the process does not end.
    pub async fn kill(&mut self, node: usize) -> crate::Result<()> {
        self.signal(node, Signal::KILL)?;
        self.wait_ended(node, Duration::from_secs(10)).await?;
        Ok(())
    }

    /// Stops a node with SIGINT, like Ctrl-C, and waits until its process has ended.
    ///
    /// # Errors
    /// When the process does not end within the time limit.
    pub async fn terminate(&mut self, node: usize) -> crate::Result<()> {
        self.signal(node, Signal::INT)?;
        self.wait_ended(node, READY_WITHIN).await?;
        Ok(())
    }

    /// Stops a node with SIGTERM, like a service manager, and waits until its process has ended. SIGTERM gives load
    /// balancers time to notice.
    ///
    /// # Errors
    /// When the process does not end within the time limit.
    pub async fn take_out_of_service(&mut self, node: usize) -> crate::Result<()> {
        self.signal(node, Signal::TERM)?;
        self.wait_ended(node, READY_WITHIN).await?;
        Ok(())
    }

    /// Sends SIGTERM to a node, like a service manager, and does not wait for its end.
    ///
    /// # Errors
    /// When the signal cannot be sent.
    pub fn request_stop(&self, node: usize) -> crate::Result<()> {
        self.signal(node, Signal::TERM)
    }

    /// Sends a signal, unless the process has ended already.
    fn signal(&self, node: usize, signal: Signal) -> crate::Result<()> {
        if self.stopped.contains(&node) {
            return Ok(());
        }
        if !self.is_running(node) {
            self.print_last_lines(node);
        }
        match kill_process(self.pid(node)?, signal) {
            Err(Errno::SRCH) => Ok(()),
            other => Ok(other?),
        }
    }

    /// Shows why a node has exited by itself. After its restart, a failed test would only report refused connections.
    fn print_last_lines(&self, node: usize) {
        let logs = self.logs(node).unwrap_or_default();
        let lines: Vec<&str> = logs.lines().collect();
        let last = lines[lines.len().saturating_sub(20)..].join("\n");
        eprintln!("{} had exited before its signal; the end of its log:\n{last}", self.nodes[node].name);
    }

    /// Kills all nodes at the same time, like a power failure.
    ///
    /// # Errors
    /// When a process does not end.
    pub async fn kill_all(&mut self) -> crate::Result<()> {
        for node in 0..self.nodes.len() {
            self.signal(node, Signal::KILL)?;
        }
        for node in 0..self.nodes.len() {
            self.wait_ended(node, Duration::from_secs(10)).await?;
        }
        Ok(())
    }

    /// Waits until the process of a node has ended for any reason. A forgetting disk then loses its unsynced data.
    /// Returns the exit code of a node that was restarted before and not killed.
    ///
    /// # Errors
    /// When the process runs for longer than `within`.
    pub async fn wait_ended(&mut self, node: usize, within: Duration) -> crate::Result<Option<i32>> {
        if self.stopped.contains(&node) {
            return Ok(None);
        }
        let (pid, mut code) = (self.pid(node)?, None);
        if let Some(child) = self.restarted.get_mut(&node) {
            let ended = tokio::time::timeout(within, child.wait()).await;
            code = ended.map_err(|_| format!("process {pid:?} is still running"))??.code();
            self.restarted.remove(&node);
        } else {
            wait::until("the process to end", within, || async move {
                if test_kill_process(pid).is_err() { Ok(()) } else { Err(format!("process {pid:?} is still running")) }
            })
            .await?;
        }
        self.stopped.insert(node);
        if let Some(disk) = &mut self.disk {
            self.lost_data += disk.forget(pid.as_raw_nonzero().get().unsigned_abs())?;
        }
        Ok(code)
    }

    /// Whether the process of a node exists and has not ended. A paused process counts as running.
    #[must_use]
    pub fn is_running(&self, node: usize) -> bool {
        let Ok(pid) = self.pid(node) else { return false };
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_nonzero())).unwrap_or_default();
        // The name in front of the state may contain any character. A process without a `wait` is a zombie.
        let state = stat.rsplit(") ").next().and_then(|rest| rest.chars().next());
        !self.stopped.contains(&node) && state.is_some_and(|state| !matches!(state, 'Z' | 'X'))
    }

    /// Whether a killed node loses unsynced data.
    #[must_use]
    pub fn loses_unsynced_data(&self) -> bool {
        self.disk.is_some()
    }

    /// The value of an environment variable of a node, for this start and the next ones.
    #[must_use]
    pub fn setting(&self, node: usize, key: &str) -> Option<String> {
        let value = &self.environment.iter().find(|(name, _)| name == key)?.1;
        Some(value.replace("{name}", &self.nodes[node].name))
    }

    /// The data that the disk has lost so far.
    #[must_use]
    pub fn lost_data(&self) -> LostData {
        self.lost_data
    }

    /// Replaces the faults of a running node's disk, until the process ends: see [`Disk::set_faults`].
    ///
    /// # Errors
    /// When the disk is not a forgetting one.
    pub fn set_disk_faults(&self, node: usize, faults: &str) -> crate::Result<()> {
        let disk = self.disk.as_ref().ok_or("the cluster has no forgetting disk")?;
        disk.set_faults(self.pid(node)?.as_raw_nonzero().get().unsigned_abs(), faults)
    }

    /// The logs of a node so far.
    ///
    /// # Errors
    /// When a log cannot be read.
    pub fn logs(&self, node: usize) -> crate::Result<String> {
        Ok(LogMark::default().since(&self.nodes[node].data)?)
    }

    /// The current process of a node.
    ///
    /// # Errors
    /// When the process has ended.
    pub fn pid(&self, node: usize) -> crate::Result<Pid> {
        let raw = match self.restarted.get(&node) {
            Some(child) => i32::try_from(child.id().ok_or("the process has ended")?)?,
            None => self.nodes[node].pid,
        };
        Ok(Pid::from_raw(raw).ok_or("a pid of 0")?)
    }

    /// Kills `portolan dev` itself with SIGKILL.
    ///
    /// # Errors
    /// When the process does not end.
    pub async fn kill_parent(&mut self) -> crate::Result<()> {
        Ok(self.dev.as_mut().ok_or("the nodes have no common parent")?.kill().await?)
    }

    /// Simulates a lost disk: removes everything from the folder of a killed node except its configuration and
    /// certificates.
    ///
    /// # Errors
    /// When a file cannot be removed.
    pub fn lose_disk(&self, node: usize) -> crate::Result<()> {
        for entry in std::fs::read_dir(&self.nodes[node].data)? {
            let path = entry?.path();
            if is_kept(&path) {
                continue;
            }
            if path.is_dir() {
                std::fs::remove_dir_all(path)?;
            } else if path.is_file() {
                std::fs::remove_file(path)?;
            }
        }
        Ok(())
    }

    /// Lets a node run another program, such as an older version, from its next start on.
    pub fn replace_program(&mut self, node: usize, program: &Path) {
        self.programs.insert(node, program.to_owned());
    }

    /// Restarts a killed node with its own configuration, without waiting for it.
    ///
    /// # Errors
    /// When the process cannot be started.
    pub fn restart(&mut self, node: usize) -> crate::Result<()> {
        self.serve(node, None)
    }

    /// [`Cluster::restart`] on a forgetting disk, with a process that kills itself after this number of recorded
    /// disk operations. [`Cluster::wait_ended`] waits for its end.
    ///
    /// # Errors
    /// When the process cannot be started.
    pub fn restart_with_kill_after(&mut self, node: usize, operations: usize) -> crate::Result<()> {
        self.serve(node, Some(("FORGET_DIE_AT", operations.to_string())))
    }

    fn serve(&mut self, node: usize, extra_variable: Option<(&str, String)>) -> crate::Result<()> {
        let data = &self.nodes[node].data;
        let log = std::fs::OpenOptions::new().create(true).append(true).open(data.join("restarted.log"))?;
        let mut command_line = self.launcher(node);
        command_line.push(self.programs.get(&node).unwrap_or(&self.program).to_string_lossy().into_owned());
        let child = Command::new(&command_line[0])
            .args(&command_line[1..])
            .args(["serve", "--config"])
            .arg(data.join("portolan.toml"))
            .envs(shared_variables(&self.environment))
            .envs(self.machine_variables(node))
            .envs(extra_variable)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .kill_on_drop(true)
            .spawn()?;
        self.restarted.insert(node, child);
        self.stopped.remove(&node);
        Ok(())
    }

    /// The `--launcher` words of `portolan dev`, with the placeholders of a node filled in.
    fn launcher(&self, node: usize) -> Vec<String> {
        let at = self.options.iter().position(|part| part == "--launcher");
        let Some(template) = at.and_then(|at| self.options.get(at + 1)) else { return Vec::new() };
        let Node { name, region, .. } = &self.nodes[node];
        template.split_whitespace().map(|part| part.replace("{region}", region).replace("{name}", name)).collect()
    }

    /// Pauses a node with SIGSTOP, like a machine that hangs.
    ///
    /// # Errors
    /// When the process has ended.
    pub fn pause(&self, node: usize) -> crate::Result<()> {
        let pid = self.pid(node)?;
        kill_process(pid, Signal::STOP)?;
        wait_paused(pid.as_raw_nonzero().get())
    }

    /// Resumes a paused node.
    ///
    /// # Errors
    /// When the process has ended.
    pub fn resume(&self, node: usize) -> crate::Result<()> {
        Ok(kill_process(self.pid(node)?, Signal::CONT)?)
    }

    /// Waits until a node serves pulls.
    ///
    /// # Errors
    /// After the time limit.
    pub async fn wait_ready(&self, node: usize) -> crate::Result<()> {
        self.wait_status(node, "/readyz").await
    }

    /// Waits until a node accepts pushes.
    ///
    /// # Errors
    /// After the time limit.
    pub async fn wait_writable(&self, node: usize) -> crate::Result<()> {
        self.wait_status(node, "/readyz/write").await
    }

    async fn wait_status(&self, node: usize, path: &str) -> crate::Result<()> {
        let ops = self.ops(node);
        let name = &self.nodes[node].name;
        let ready = wait::until(&format!("{path} of {name}"), READY_WITHIN, || async {
            match ops.get(path).await {
                Ok(response) if response.status().is_success() => Ok(true),
                Ok(response) => Err(response.status().to_string()),
                Err(_) if !self.is_running(node) => Ok(false),
                Err(error) => Err(error.to_string()),
            }
        })
        .await?;
        if ready { Ok(()) } else { Err(format!("{path} of {name}: the process has ended").into()) }
    }

    /// Stops all processes with SIGINT, like Ctrl-C, and returns the exit code of `portolan dev`, if there is one.
    ///
    /// # Errors
    /// When a process does not end within the time limit.
    pub async fn stop(&mut self) -> crate::Result<Option<i32>> {
        // At the same time, because the last ones have no majority.
        try_join_all(self.restarted.values_mut().map(terminate)).await?;
        self.restarted.clear();
        self.stopped.clear();
        match &mut self.dev {
            Some(dev) => terminate(dev).await,
            None => Ok(None),
        }
    }

    /// Restarts a stopped cluster with its data and ports.
    ///
    /// # Errors
    /// When it is not ready within the time limit.
    pub async fn start_again(&mut self) -> crate::Result<()> {
        if self.machines.is_some() {
            return self.start_machines().await;
        }
        let (dev, Ready { nodes, admin: login }) =
            launch(&self.program, &self.folder, self.ports.base(), &self.options, &self.environment).await?;
        (self.dev, self.nodes, self.admin) = (Some(dev), nodes, login);
        Ok(())
    }

    /// The leader, as the first responding node reports it.
    ///
    /// # Errors
    /// When no node knows a leader within the time limit.
    pub async fn leader(&self) -> crate::Result<usize> {
        wait::until("a leader", READY_WITHIN, || async {
            for node in 0..self.nodes.len() {
                let registry = self.admin_registry(node, Duration::from_secs(2));
                let Ok(response) = registry.get("/api/v1/cluster").await else { continue };
                let status: serde_json::Value = response.json().await.map_err(|error| error.to_string())?;
                let leader = status["leader"].as_u64();
                if let Some(found) = self.nodes.iter().position(|node| Some(node.id) == leader) {
                    return Ok(found);
                }
            }
            Err("no node knows one".to_owned())
        })
        .await
    }
}

impl Drop for Cluster {
    /// Nodes stop together with `portolan dev`, but paused ones would remain forever.
    fn drop(&mut self) {
        for node in (0..self.nodes.len()).filter(|node| self.is_running(*node)).collect::<Vec<_>>() {
            // The signal fails if the process has just ended.
            let _ = self.signal(node, Signal::KILL);
        }
    }
}
