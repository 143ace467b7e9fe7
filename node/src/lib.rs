//! The node binary. It runs one node or a whole development cluster, and has the commands for operators.
//!
//! There are two binaries over this library: `portolan`, and `portolan-sabotaged` for tests of the tests, which first
//! calls `portolan_sabotage::arm`.
//!
//! `portolan_cli` defines the command line and has the clients of the admin API. `commands` has the others, which run a
//! node of `portolan_server` or open its data.

mod commands;

use anyhow::Context;
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use portolan_cli::cli::{
    BandwidthCommand, Cli, CliCommand, ClusterCommand, DrCommand, ImageCommand, MachineCommand, RepoCommand,
    SandboxArgs, TagCommand, UpgradeCommand,
};
use portolan_cli::commands as clients;
use portolan_process::error::{CommandError, UsageError};
use portolan_process::sabotage;
use portolan_units::text::printable_lines;
use std::process::ExitCode;
use std::time::Duration;

/// Time limit at exit for blocking disk operations that no task awaits any more.
const BLOCKING_TASKS_TIMEOUT: Duration = Duration::from_secs(1);

type CommandFuture<'a> = LocalBoxFuture<'a, Result<(), CommandError>>;

/// Runs the command of the command line. The exit code is 0 on success, 2 for wrong usage or configuration, else 1.
pub fn main() -> ExitCode {
    match run(&Cli::from_process()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let command_error = error.downcast_ref::<CommandError>();
            if !command_error.is_some_and(CommandError::is_reported) {
                let message = command_error.map_or_else(|| format!("{error:#}"), CommandError::message);
                eprintln!("portolan: {}", printable_lines(&message));
            }
            command_error.map_or(ExitCode::FAILURE, CommandError::exit_code)
        }
    }
}

fn run(cli: &Cli) -> anyhow::Result<()> {
    // Before the runtime starts its threads, because the restrictions apply to one thread.
    if let CliCommand::Machine(MachineCommand::Sandbox(SandboxArgs { parent, read, program, arguments })) = &cli.command
    {
        match portolan_scan::run_confined(*parent, read, program, arguments)? {}
    }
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
        CliCommand::Top(args) => portolan_top::run(args).boxed_local(),
        CliCommand::Cluster(command) => manage_cluster(command),
        CliCommand::Status(args) => clients::cluster::status(args).boxed_local(),
        CliCommand::Settings(command) => clients::settings::run(command).boxed_local(),
        CliCommand::Repo(RepoCommand::Ls(args)) => clients::repo::ls(args).boxed_local(),
        CliCommand::Repo(RepoCommand::Show(args)) => clients::repo::show(args).boxed_local(),
        CliCommand::Repo(RepoCommand::Set(args)) => clients::repo::set(args).boxed_local(),
        CliCommand::Repo(RepoCommand::Stats(args)) => clients::stats::run(args).boxed_local(),
        CliCommand::Repo(RepoCommand::Usage(args)) => clients::usage::run(args).boxed_local(),
        CliCommand::Image(ImageCommand::Ls(args)) => clients::image_list::run(args).boxed_local(),
        CliCommand::Image(ImageCommand::Status(args)) => clients::image::status(args).boxed_local(),
        CliCommand::Image(ImageCommand::Wait(args)) => clients::image::wait(args).boxed_local(),
        CliCommand::Image(ImageCommand::Hold(args)) => clients::holds::hold(args).boxed_local(),
        CliCommand::Image(ImageCommand::Holds(args)) => clients::holds::list(args).boxed_local(),
        CliCommand::Image(ImageCommand::Release(args)) => clients::holds::release(args).boxed_local(),
        CliCommand::Image(ImageCommand::Rm(args)) => clients::delete::image(args).boxed_local(),
        CliCommand::Image(ImageCommand::Purge(args)) => clients::purge::run(args).boxed_local(),
        CliCommand::Image(ImageCommand::Verify(args)) => clients::gates::verify(args).boxed_local(),
        CliCommand::Image(ImageCommand::Promote(args)) => clients::promote::run(args).boxed_local(),
        CliCommand::Image(ImageCommand::Quarantine(args)) => clients::quarantine::run(args).boxed_local(),
        CliCommand::Image(ImageCommand::Quarantined(args)) => clients::quarantine::list(args).boxed_local(),
        CliCommand::Signer(command) => clients::gates::signer(command).boxed_local(),
        CliCommand::Scan(command) => clients::scan::run(command).boxed_local(),
        CliCommand::Gate(command) => clients::gates::gate(command).boxed_local(),
        CliCommand::Storage(command) => clients::storage::run(command).boxed_local(),
        CliCommand::Site(command) => clients::site::run(command).boxed_local(),
        CliCommand::Upstream(command) => clients::upstream::run(command).boxed_local(),
        CliCommand::Downstream(command) => clients::downstream::run(command).boxed_local(),
        CliCommand::Events(args) => clients::events::run(args).boxed_local(),
        CliCommand::Webhook(command) => clients::webhook::run(command).boxed_local(),
        CliCommand::Gc(command) => clients::gc::run(command).boxed_local(),
        CliCommand::Image(ImageCommand::Restore(args)) | CliCommand::Tag(TagCommand::Restore(args)) => {
            clients::gc::restore(args).boxed_local()
        }
        CliCommand::Tag(TagCommand::History(args)) => clients::tag::history(args).boxed_local(),
        CliCommand::Tag(TagCommand::Ls(args)) => clients::past_tags::list(args).boxed_local(),
        CliCommand::Tag(TagCommand::Rollback(args)) => clients::past_tags::rollback(args).boxed_local(),
        CliCommand::Tag(TagCommand::Rm(args)) => clients::delete::tag(args).boxed_local(),
        CliCommand::Backup(args) => commands::backup::run(args).boxed_local(),
        CliCommand::Restore(args) => commands::restore::run(args).boxed_local(),
        CliCommand::Scrub(args) => clients::scrub::run(args).boxed_local(),
        CliCommand::Dr(DrCommand::Drill(args)) => commands::drill::run(args).boxed_local(),
        CliCommand::Access(args) => clients::access::run(args).boxed_local(),
        CliCommand::Role(command) => clients::roles::run(command).boxed_local(),
        CliCommand::User(command) => clients::principals::users(command).boxed_local(),
        CliCommand::Robot(command) => clients::principals::robots(command).boxed_local(),
        CliCommand::Group(command) => clients::principals::groups(command).boxed_local(),
        CliCommand::Secret(command) => clients::secrets::run(command).boxed_local(),
        CliCommand::Provider(command) => clients::providers::run(command).boxed_local(),
        CliCommand::Login(args) => clients::login::run(args).boxed_local(),
        CliCommand::Logout(args) => clients::logout::run(args).boxed_local(),
        CliCommand::Whoami(args) => clients::whoami::run(args).boxed_local(),
        CliCommand::Console(args) => clients::console::run(args).boxed_local(),
        CliCommand::Audit(args) => clients::audit::run(args).boxed_local(),
        CliCommand::ClientConfig(args) => clients::client_config::run(args).boxed_local(),
        CliCommand::Machine(command) => run_on_machine(command),
        CliCommand::Rpo(args) => clients::rpo::run(args).boxed_local(),
        CliCommand::Bandwidth(BandwidthCommand::Ls(args)) => clients::bandwidth::ls(args).boxed_local(),
        CliCommand::Bandwidth(BandwidthCommand::Set(args)) => clients::bandwidth::set(args).boxed_local(),
    }
}

/// Runs a command about this machine.
fn run_on_machine(command: &MachineCommand) -> CommandFuture<'_> {
    match command {
        MachineCommand::Config(command) => commands::config::run(command).boxed_local(),
        MachineCommand::Health(args) => clients::health::run(args).boxed_local(),
        MachineCommand::Completion(args) => async move { clients::manual::completion(args) }.boxed_local(),
        MachineCommand::Sandbox(_) => unreachable!("it runs without the runtime"),
        MachineCommand::Manual(args) => async move { clients::manual::pages(args) }.boxed_local(),
    }
}

/// Runs a command about the nodes of a cluster.
fn manage_cluster(command: &ClusterCommand) -> CommandFuture<'_> {
    match command {
        ClusterCommand::Create(args) => async move { commands::create::run(&args.init) }.boxed_local(),
        ClusterCommand::Init(args) => async move { commands::init::run(args) }.boxed_local(),
        ClusterCommand::Join(args) => commands::join::run(args).boxed_local(),
        ClusterCommand::Secret(args) => async move { clients::cluster_secret::run(args) }.boxed_local(),
        ClusterCommand::Token(args) => clients::token::run(args).boxed_local(),
        ClusterCommand::Replace(args) => clients::token::replace(args).boxed_local(),
        ClusterCommand::Status(args) => clients::cluster::status(args).boxed_local(),
        ClusterCommand::TransferLeader(args) => clients::leader::transfer(args).boxed_local(),
        ClusterCommand::Routing(args) => clients::routing::run(args).boxed_local(),
        ClusterCommand::Drain(args) => clients::members::drain(args).boxed_local(),
        ClusterCommand::Remove(args) => clients::members::remove(args).boxed_local(),
        ClusterCommand::Promote(args) => clients::members::promote(args).boxed_local(),
        ClusterCommand::Demote(args) => clients::members::demote(args).boxed_local(),
        ClusterCommand::Voters(args) => clients::voters::run(args).boxed_local(),
        ClusterCommand::Encryption(command) => clients::encryption::run(command).boxed_local(),
        ClusterCommand::Trust(command) => clients::trust::run(command).boxed_local(),
        ClusterCommand::Upgrade(UpgradeCommand::Status(args)) => clients::upgrade::status(args).boxed_local(),
        ClusterCommand::Upgrade(UpgradeCommand::Finish(args)) => clients::upgrade::finish(args).boxed_local(),
        ClusterCommand::Recover(args) => commands::recover::run(args).boxed_local(),
    }
}
