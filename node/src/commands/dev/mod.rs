//! `portolan dev`: a whole cluster on this machine, one child process per node.

mod access;
mod certificates;
mod files;
mod output;
mod ports;

use super::demo;
use super::local_cluster::{NodePlan, NodeProcesses, log_tail, plan, wait_ready};
use access::DevAdmin;
use portolan_cli::cli::DevArgs;
use portolan_cli::commands::terminal::print_line;
use portolan_process::error::CommandError;
use portolan_process::shutdown::StopSignal;
use std::path::Path;
use std::process::ExitStatus;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// Time limit for the cluster to become ready.
const READY_LIMIT: Duration = Duration::from_secs(90);
/// Number of lines that are printed from the log of an exited node.
const LOG_TAIL_LINES: usize = 12;
/// Exit code of a node that would fail again in the same way.
const PERMANENT_FAILURE: i32 = 2;
/// Part of the last error of a node that the cluster has removed.
const REMOVED: &str = "has left the cluster";

/// Runs the cluster until a stop is requested, or the demo has ended.
///
/// # Errors
/// Fails if the cluster cannot start, or the demo fails.
pub(crate) async fn run(args: &DevArgs) -> Result<(), CommandError> {
    let began = Instant::now();
    // This first plan validates the arguments before anything is written. The second one has the absolute path of the
    // folder.
    plan(args, &args.data).map_err(CommandError::Usage)?;
    let data = files::open(args)?;
    let nodes = plan(args, &data).map_err(CommandError::Usage)?;
    ports::check(&nodes)?;
    files::make_folders(&nodes)?;
    certificates::ensure(&data, &nodes)?;
    files::write_configs(&data, &nodes)?;
    let stop = StopSignal::watch(false)?;
    let mut processes = NodeProcesses::new(nodes);
    let result = run_cluster(args, &data, &mut processes, &stop.token(), began).await;
    if !args.json {
        eprintln!("stopping {} nodes …", processes.nodes().len());
    }
    // A second signal ends this process immediately. The nodes then stop, because their standard input ends.
    processes.stop(std::future::pending()).await;
    stop.finish().await;
    match result {
        Err(CommandError::Interrupted) => Ok(()),
        other => other,
    }
}

async fn run_cluster(
    args: &DevArgs,
    data: &Path,
    processes: &mut NodeProcesses,
    stop: &CancellationToken,
    began: Instant,
) -> Result<(), CommandError> {
    for at in 0..processes.nodes().len() {
        processes.start(at)?;
    }
    if !args.json {
        print_line(&format!("starting {} nodes in {} …", processes.nodes().len(), data.display()))?;
    }
    wait_until_ready(processes, stop).await?;
    let running = processes.nodes().iter().enumerate().map(|(at, node)| (node.clone(), processes.pid(at)));
    let (nodes, pids): (Vec<NodePlan>, Vec<u32>) = running.filter(|(_, pid)| *pid != 0).unzip();
    let admin = match nodes.first().filter(|_| args.access) {
        Some(first) => {
            let enforced = stop.run_until_cancelled(access::enforce(data, first)).await;
            Some(enforced.ok_or(CommandError::Interrupted)??)
        }
        // An earlier start may have enforced access control.
        None => DevAdmin::load(data)?,
    };
    if args.json {
        print_line(&output::json(&nodes, &pids, admin.as_ref().filter(|_| args.access)))?;
    } else {
        print_line(&output::ready_table(&nodes, began.elapsed(), admin.as_ref()).await)?;
    }
    if args.demo {
        tokio::select! {
            result = demo::run(args, processes) => result?,
            () = stop.cancelled() => return Err(CommandError::Interrupted),
        }
        if !args.keep {
            return Ok(());
        }
    }
    if !args.json {
        print_line(&output::hints(&nodes, data, if args.demo { Some(demo::IMAGE) } else { None }, admin.as_ref()))?;
    }
    loop {
        tokio::select! {
            () = stop.cancelled() => return Ok(()),
            exited = processes.next_exit() => {
                let node = &processes.nodes()[exited.at];
                eprintln!("{}", exit_message(node, exited.status, &log_tail(&node.log(), LOG_TAIL_LINES)));
            }
        }
    }
}

/// Waits until all nodes are ready. Fails if one exits meanwhile, unless the cluster has removed it.
async fn wait_until_ready(processes: &mut NodeProcesses, stop: &CancellationToken) -> Result<(), CommandError> {
    let mut awaited = processes.nodes().to_vec();
    loop {
        let exited = tokio::select! {
            result = wait_ready(&awaited, READY_LIMIT) => return result,
            () = stop.cancelled() => return Err(CommandError::Interrupted),
            exited = processes.next_exit() => exited,
        };
        let node = &processes.nodes()[exited.at];
        let tail = log_tail(&node.log(), LOG_TAIL_LINES);
        if !is_removed(exited.status, &tail) {
            let (name, status, log) = (node.name.clone(), exited.status.to_string(), node.log());
            return Err(CommandError::ChildExited { name, status, log, tail });
        }
        eprintln!("{}", exit_message(node, exited.status, &tail));
        awaited.retain(|other| other.id != node.id);
    }
}

/// Whether a node has exited because the cluster has removed it. `tail` is the end of its log.
fn is_removed(status: ExitStatus, tail: &str) -> bool {
    status.code() == Some(PERMANENT_FAILURE) && tail.contains(REMOVED)
}

fn exit_message(node: &NodePlan, status: ExitStatus, tail: &str) -> String {
    let (name, log, config) = (&node.name, node.log(), node.config());
    if is_removed(status, tail) {
        return format!("portolan: node {name} {REMOVED}; you may delete its folder {}", node.folder.display());
    }
    let restart = if status.code() == Some(PERMANENT_FAILURE) {
        String::new()
    } else {
        format!("\nTo restart the node, run:\n  portolan serve --config {}", config.display())
    };
    format!("portolan: node {name} exited ({status}); last lines of its log {}:\n{tail}{restart}", log.display())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{CommandError, ExitStatus, exit_message, plan};
    use clap::Parser;
    use portolan_cli::cli::{Cli, CliCommand};
    use portolan_process::error::NodeRecovery;
    use std::os::unix::process::ExitStatusExt;
    use std::path::Path;

    #[test]
    fn only_a_node_that_can_start_again_has_the_command_for_that() {
        let CliCommand::Dev(args) = Cli::try_parse_from(["portolan", "dev"]).unwrap().command else {
            panic!("not dev");
        };
        let node = &plan(&args, Path::new("/data")).unwrap()[0];
        let removed = CommandError::Removed {
            node: NodeRecovery::new(&node.name, &node.config(), true),
            reason: "admin removed it".to_owned(),
            data_dir: node.folder.clone(),
        };
        let message = |code: i32, tail: &str| exit_message(node, ExitStatus::from_raw(code << 8), tail);
        let left = "portolan: node eu-west-1 has left the cluster; you may delete its folder /data/eu-west-1";
        assert_eq!(message(2, &removed.to_string()), left);
        for (code, can_start) in [(1, true), (2, false)] {
            let text = message(code, "a reason");
            assert!(text.contains("node.log:\na reason"), "{text}");
            assert_eq!(text.ends_with("portolan serve --config /data/eu-west-1/portolan.toml"), can_start, "{text}");
        }
    }
}
