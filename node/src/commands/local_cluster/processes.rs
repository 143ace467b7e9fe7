//! The processes of the nodes of `portolan dev`. They are never restarted automatically.

use super::layout::NodePlan;
use portolan_process::error::CommandError;
use rustix::process::{Pid, Signal, kill_process};
use std::fs::File;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;
use tokio::process::{Child, Command};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

/// Time limit for a child to exit after SIGINT, before it is killed. Longer than a node's own time limit for a stop.
const STOP_DEADLINE: Duration = Duration::from_secs(25);

/// A child that exited unexpectedly.
#[derive(Debug)]
pub(crate) struct ExitedProcess {
    /// Position of the node in the plan.
    pub(crate) at: usize,
    /// Its process id.
    pid: u32,
    /// Its exit status.
    pub(crate) status: ExitStatus,
}

/// A request to the task that watches a child.
enum ProcessCommand {
    /// Send SIGINT, after which a node does not wait for load balancers, and SIGKILL after a time limit.
    Stop,
    /// Send SIGKILL.
    Kill(oneshot::Sender<()>),
}

/// All children. Each has a task that waits for it.
pub(crate) struct NodeProcesses {
    nodes: Vec<NodePlan>,
    running: Vec<Option<RunningProcess>>,
    watchers: JoinSet<()>,
    exits: mpsc::Receiver<ExitedProcess>,
    exit_sender: mpsc::Sender<ExitedProcess>,
}

struct RunningProcess {
    pid: u32,
    commands: mpsc::Sender<ProcessCommand>,
}

impl NodeProcesses {
    /// Creates the set without starting a child.
    pub(crate) fn new(nodes: Vec<NodePlan>) -> Self {
        let (exit_sender, exits) = mpsc::channel(nodes.len());
        let running = nodes.iter().map(|_| None).collect();
        Self { nodes, running, watchers: JoinSet::new(), exits, exit_sender }
    }

    /// The planned nodes.
    pub(crate) fn nodes(&self) -> &[NodePlan] {
        &self.nodes
    }

    /// Process id of a node; 0 if it does not run.
    pub(crate) fn pid(&self, at: usize) -> u32 {
        self.running[at].as_ref().map_or(0, |running| running.pid)
    }

    /// Starts a node that does not run.
    ///
    /// # Errors
    /// Fails if the process cannot be started.
    pub(crate) fn start(&mut self, at: usize) -> Result<(), CommandError> {
        let node = &self.nodes[at];
        let child = spawn(node)?;
        let (commands, inbox) = mpsc::channel(2);
        self.running[at] = Some(RunningProcess { pid: child.id().unwrap_or_default(), commands });
        self.watchers.spawn(watch(at, child, inbox, self.exit_sender.clone()));
        Ok(())
    }

    /// Kills a node with SIGKILL, and returns once its process has ended.
    pub(crate) async fn kill(&mut self, at: usize) {
        let Some(running) = self.running[at].take() else { return };
        let (exited, exit) = oneshot::channel();
        // A closed channel means that the process has ended already.
        if running.commands.send(ProcessCommand::Kill(exited)).await.is_ok() {
            let _ = exit.await;
        }
    }

    /// Waits for a child that exits unexpectedly. Cancel-safe.
    pub(crate) async fn next_exit(&mut self) -> ExitedProcess {
        loop {
            let exited = self.exits.recv().await.expect("self holds a sender");
            // Ignores a node that was killed on purpose, or that runs again.
            if self.pid(exited.at) == exited.pid {
                self.running[exited.at] = None;
                return exited;
            }
        }
    }

    /// Stops all children and waits until they have exited. Kills them when `kill_now` completes.
    pub(crate) async fn stop(&mut self, kill_now: impl Future<Output = ()>) {
        for running in self.running.iter_mut().filter_map(Option::take) {
            let _ = running.commands.send(ProcessCommand::Stop).await;
        }
        tokio::select! {
            () = async { while self.watchers.join_next().await.is_some() {} } => {}
            () = kill_now => self.watchers.shutdown().await,
        }
    }
}

/// Prefixes of variables for settings that differ between nodes.
const OWN_TABLES: [&str; 4] = ["PORTOLAN_NODE_", "PORTOLAN_PUBLIC_", "PORTOLAN_PEER_", "PORTOLAN_OPS_"];
/// Variables for the members of the cluster. The other keys of their table are the timing and the limits of consensus.
const OWN_KEYS: [&str; 4] =
    ["PORTOLAN_CLUSTER_NAME", "PORTOLAN_CLUSTER_MEMBERS", "PORTOLAN_CLUSTER_CREATE", "PORTOLAN_CLUSTER_SECRET_FILE"];

/// Starts the process of a node. Its output goes to its log. Its standard input is a pipe, whose end tells the node
/// that this process is gone. In a process group of its own, the node does not receive the Ctrl-C of the terminal; this
/// process stops it instead.
fn spawn(node: &NodePlan) -> Result<Child, CommandError> {
    let binary = std::env::current_exe().map_err(CommandError::file("/proc/self/exe"))?;
    let log_path = node.log();
    let log = File::options().create(true).append(true).open(&log_path).map_err(CommandError::file(&log_path))?;
    let stderr = log.try_clone().map_err(CommandError::file(&log_path))?;
    let mut arguments = node.launcher.iter().map(String::as_str).chain([binary.to_str().unwrap_or("portolan")]);
    let program = arguments.next().unwrap_or("portolan");
    let mut command = Command::new(program);
    command
        .args(arguments)
        .arg("serve")
        .arg("--config")
        .arg(node.config())
        .arg("--stop-on-stdin-eof")
        .stdin(Stdio::piped())
        .stdout(log)
        .stderr(stderr)
        .process_group(0)
        .kill_on_drop(true);
    // Variables may change the behaviour of all nodes, but not the identity and the addresses of one.
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if OWN_TABLES.iter().any(|table| text.starts_with(table)) || OWN_KEYS.contains(&text.as_ref()) {
            command.env_remove(&name);
        }
    }
    command.spawn().map_err(|source| CommandError::Process { command: program.to_owned(), source })
}

async fn watch(
    at: usize,
    mut child: Child,
    mut commands: mpsc::Receiver<ProcessCommand>,
    exit_sender: mpsc::Sender<ExitedProcess>,
) {
    // Kept until the child has exited: `Child::wait` would close the standard input, which would stop the node.
    let _stdin = child.stdin.take();
    let pid = child.id().unwrap_or_default();
    let command = tokio::select! {
        status = child.wait() => {
            if let Ok(status) = status {
                // During a stop, no task receives this any more.
                let _ = exit_sender.send(ExitedProcess { at, pid, status }).await;
            }
            return;
        }
        command = commands.recv() => command,
    };
    match command {
        Some(ProcessCommand::Kill(exited)) => {
            let _ = child.kill().await;
            let _ = exited.send(());
        }
        Some(ProcessCommand::Stop) | None => {
            if let Some(pid) = child.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
                let _ = kill_process(pid, Signal::INT);
            }
            if tokio::time::timeout(STOP_DEADLINE, child.wait()).await.is_err() {
                let _ = child.kill().await;
            }
        }
    }
}

/// The last lines of a node's log.
pub(crate) fn log_tail(log: &Path, lines: usize) -> String {
    let text = std::fs::read_to_string(log).unwrap_or_default();
    let all: Vec<&str> = text.lines().collect();
    let last = &all[all.len().saturating_sub(lines)..];
    last.iter().map(|line| render_log_line(line)).collect::<Vec<_>>().join("\n")
}

/// Renders a JSON line of a log as text.
fn render_log_line(line: &str) -> String {
    let Ok(serde_json::Value::Object(fields)) = serde_json::from_str(line) else {
        return line.to_owned();
    };
    let text = |key: &str| fields.get(key).and_then(serde_json::Value::as_str).unwrap_or_default();
    let mut output = format!("{} {:5} {}", text("timestamp"), text("level"), text("message"));
    let omitted = ["timestamp", "level", "message", "node", "target", "span", "spans"];
    for (key, value) in fields.iter().filter(|(key, _)| !omitted.contains(&key.as_str())) {
        output.push_str(&format!("; {key}: {}", value.as_str().map_or_else(|| value.to_string(), str::to_owned)));
    }
    output
}

#[cfg(test)]
mod tests {
    use super::render_log_line;

    #[test]
    fn json_log_lines_are_rendered_as_text_and_others_unchanged() {
        let line =
            r#"{"node":"a","timestamp":"T","level":"ERROR","message":"the node exits","error":"a\nb","target":"t"}"#;
        assert_eq!(render_log_line(line), "T ERROR the node exits; error: a\nb");
        assert_eq!(render_log_line("thread panicked"), "thread panicked");
    }
}
