//! The node binary. It runs one node or a whole development cluster, and has the commands for operators.
//!
//! There are two binaries over this library: `portolan`, and `portolan-sabotaged` for tests of the tests, which first
//! calls `portolan_sabotage::arm`.
//!
//! Reading order: [`cli`] defines the commands, [`commands`] runs them, [`config`] reads the configuration of a node,
//! [`assembly`] starts and stops a node, and [`sabotage`] keeps the two binaries apart.

mod admin;
mod assembly;
mod boot;
mod bootstrap;
mod cli;
mod client;
mod client_error;
mod commands;
mod condition;
mod config;
mod config_file;
mod credentials;
mod data_dir;
mod docker_config;
mod durable_file;
mod enrollment;
mod error;
#[cfg(test)]
mod fake_node;
mod folder_history;
mod heap;
mod http_ports;
mod lenient;
mod listeners;
mod log_lines;
mod members;
mod net;
mod node_connection;
mod own_address;
mod own_node;
mod peer_files;
mod peer_tls;
mod preload;
mod public_tls;
mod recorder;
mod recovery;
mod reload;
mod request;
mod response_warnings;
mod restart;
mod restored_data;
mod sabotage;
mod service_manager;
mod service_variables;
mod setup;
mod shutdown;
mod task_group;
mod telemetry;
mod text_file;
mod trust;

use anyhow::Context;
use clap::Parser;
use cli::{
    BandwidthCommand, Cli, CliCommand, ClusterCommand, DrCommand, ImageCommand, MachineCommand, RepoCommand,
    TagCommand, UpgradeCommand,
};
use error::{CommandError, UsageError};
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use std::process::ExitCode;
use std::time::Duration;

/// Time limit at exit for blocking disk operations that no task awaits any more.
const BLOCKING_TASKS_TIMEOUT: Duration = Duration::from_secs(1);

type CommandFuture<'a> = LocalBoxFuture<'a, Result<(), CommandError>>;

/// Runs the command of the command line. The exit code is 0 on success, 2 for wrong usage or configuration, else 1.
#[must_use]
pub fn main() -> ExitCode {
    match run(&Cli::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let command_error = error.downcast_ref::<CommandError>();
            if !command_error.is_some_and(CommandError::is_reported) {
                eprintln!("portolan: {}", command_error.map_or_else(|| format!("{error:#}"), CommandError::message));
            }
            command_error.map_or(ExitCode::FAILURE, CommandError::exit_code)
        }
    }
}

fn run(cli: &Cli) -> anyhow::Result<()> {
    let runs_nodes = matches!(cli.command, CliCommand::Serve(_) | CliCommand::Dev(_));
    sabotage::check(runs_nodes).map_err(UsageError::Sabotage).map_err(CommandError::Usage)?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().context("starting the runtime")?;
    let result = runtime.block_on(run_command(&cli.command));
    // Blocking disk operations cannot be cancelled, and those that no task awaits must not delay the exit.
    runtime.shutdown_timeout(BLOCKING_TASKS_TIMEOUT);
    Ok(result?)
}

/// Each command has its own future. With one for all, `block_on` would be compiled with all commands in one function,
/// and that once for each kind of runtime.
fn run_command(command: &CliCommand) -> CommandFuture<'_> {
    match command {
        CliCommand::Serve(args) => commands::serve::run(args).boxed_local(),
        CliCommand::Dev(args) => commands::dev::run(args).boxed_local(),
        CliCommand::Top(args) => commands::top::run(args).boxed_local(),
        CliCommand::Cluster(command) => manage_cluster(command),
        CliCommand::Repo(RepoCommand::Ls(args)) => commands::repo::ls(args).boxed_local(),
        CliCommand::Repo(RepoCommand::Show(args)) => commands::repo::show(args).boxed_local(),
        CliCommand::Repo(RepoCommand::Set(args)) => commands::repo::set(args).boxed_local(),
        CliCommand::Repo(RepoCommand::Usage(args)) => commands::usage::run(args).boxed_local(),
        CliCommand::Image(ImageCommand::Status(args)) => commands::image::status(args).boxed_local(),
        CliCommand::Image(ImageCommand::Wait(args)) => commands::image::wait(args).boxed_local(),
        CliCommand::Image(ImageCommand::Hold(args)) => commands::holds::hold(args).boxed_local(),
        CliCommand::Image(ImageCommand::Holds(args)) => commands::holds::list(args).boxed_local(),
        CliCommand::Image(ImageCommand::Release(args)) => commands::holds::release(args).boxed_local(),
        CliCommand::Image(ImageCommand::Purge(args)) => commands::purge::run(args).boxed_local(),
        CliCommand::Gc(command) => commands::gc::run(command).boxed_local(),
        CliCommand::Tag(TagCommand::History(args)) => commands::tag::history(args).boxed_local(),
        CliCommand::Tag(TagCommand::Ls(args)) => commands::past_tags::list(args).boxed_local(),
        CliCommand::Tag(TagCommand::Rollback(args)) => commands::past_tags::rollback(args).boxed_local(),
        CliCommand::Backup(args) => commands::backup::run(args).boxed_local(),
        CliCommand::Restore(args) => commands::restore::run(args).boxed_local(),
        CliCommand::Scrub(args) => commands::scrub::run(args).boxed_local(),
        CliCommand::Dr(DrCommand::Drill(args)) => commands::drill::run(args).boxed_local(),
        CliCommand::Access(args) => commands::access::run(args).boxed_local(),
        CliCommand::Role(command) => commands::roles::run(command).boxed_local(),
        CliCommand::User(command) => commands::principals::users(command).boxed_local(),
        CliCommand::Robot(command) => commands::principals::robots(command).boxed_local(),
        CliCommand::Group(command) => commands::principals::groups(command).boxed_local(),
        CliCommand::Secret(command) => commands::secrets::run(command).boxed_local(),
        CliCommand::Provider(command) => commands::providers::run(command).boxed_local(),
        CliCommand::Login(args) => commands::login::run(args).boxed_local(),
        CliCommand::Console(args) => commands::console::run(args).boxed_local(),
        CliCommand::Audit(args) => commands::audit::run(args).boxed_local(),
        CliCommand::ClientConfig(args) => commands::client_config::run(args).boxed_local(),
        CliCommand::Machine(command) => run_on_machine(command),
        CliCommand::Rpo(args) => commands::rpo::run(args).boxed_local(),
        CliCommand::Bandwidth(BandwidthCommand::Ls(args)) => commands::bandwidth::ls(args).boxed_local(),
        CliCommand::Bandwidth(BandwidthCommand::Set(args)) => commands::bandwidth::set(args).boxed_local(),
    }
}

/// Runs a command about this machine.
fn run_on_machine(command: &MachineCommand) -> CommandFuture<'_> {
    match command {
        MachineCommand::Config(command) => commands::config::run(command).boxed_local(),
        MachineCommand::Health(args) => commands::health::run(args).boxed_local(),
        MachineCommand::Completion(args) => async move { commands::manual::completion(args) }.boxed_local(),
        MachineCommand::Manual(args) => async move { commands::manual::pages(args) }.boxed_local(),
    }
}

/// Runs a command about the nodes of a cluster.
fn manage_cluster(command: &ClusterCommand) -> CommandFuture<'_> {
    match command {
        ClusterCommand::Init(args) => async move { commands::init::run(args) }.boxed_local(),
        ClusterCommand::Join(args) => commands::join::run(args).boxed_local(),
        ClusterCommand::Secret(args) => async move { commands::cluster_secret::run(args) }.boxed_local(),
        ClusterCommand::Token(args) => commands::token::run(args).boxed_local(),
        ClusterCommand::Replace(args) => commands::token::replace(args).boxed_local(),
        ClusterCommand::Status(args) => commands::cluster::status(args).boxed_local(),
        ClusterCommand::TransferLeader(args) => commands::leader::transfer(args).boxed_local(),
        ClusterCommand::Drain(args) => commands::members::drain(args).boxed_local(),
        ClusterCommand::Remove(args) => commands::members::remove(args).boxed_local(),
        ClusterCommand::Promote(args) => commands::members::promote(args).boxed_local(),
        ClusterCommand::Demote(args) => commands::members::demote(args).boxed_local(),
        ClusterCommand::Voters(args) => commands::voters::run(args).boxed_local(),
        ClusterCommand::Trust(command) => commands::trust::run(command).boxed_local(),
        ClusterCommand::Upgrade(UpgradeCommand::Status(args)) => commands::upgrade::status(args).boxed_local(),
        ClusterCommand::Upgrade(UpgradeCommand::Finish(args)) => commands::upgrade::finish(args).boxed_local(),
        ClusterCommand::Recover(args) => commands::recover::run(args).boxed_local(),
    }
}
