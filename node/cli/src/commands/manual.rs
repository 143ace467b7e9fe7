//! `portolan completion` and `portolan manual`. Both come from the definition of the commands.

#[cfg(test)]
mod page;

use super::terminal::print_line;
use crate::cli::{Cli, CompletionArgs, ManualArgs};
use clap::{Arg, Command, CommandFactory};
use portolan_config::own_node::DEFAULT_SERVER;
use portolan_process::error::CommandError;

/// Prints a script with which a shell completes the commands.
///
/// # Errors
/// Fails if standard output is closed.
pub fn completion(args: &CompletionArgs) -> Result<(), CommandError> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut Cli::command(), "portolan", &mut script);
    Ok(print_line(String::from_utf8_lossy(&script).trim_end())?)
}

/// Writes a manual page for each command.
///
/// # Errors
/// Fails if a page cannot be written.
pub fn pages(args: &ManualArgs) -> Result<(), CommandError> {
    std::fs::create_dir_all(&args.folder)
        .and_then(|()| clap_mangen::generate_to(for_all_machines(Cli::command()), &args.folder))
        .map_err(CommandError::file(&args.folder))
}

/// The commands as on a machine without a node. The default of `--server` is the node of this machine, but packages
/// have these pages for others.
fn for_all_machines(command: Command) -> Command {
    let has_default = |argument: &Arg| argument.get_id() == "server" && !argument.get_default_values().is_empty();
    let replaced =
        |argument: Arg| if has_default(&argument) { argument.default_value(DEFAULT_SERVER) } else { argument };
    command.mut_args(replaced).mut_subcommands(for_all_machines)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{Arg, Cli, Command, CommandFactory, DEFAULT_SERVER, ManualArgs, for_all_machines, page, pages};

    #[test]
    fn the_page_of_commands_is_current() {
        const WRITE: &str = "PORTOLAN_WRITE_DOCS";
        let text = page::markdown(for_all_machines(Cli::command()));
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/commands.md");
        if std::env::var_os(WRITE).is_some() {
            std::fs::write(path, &text).unwrap();
        }
        let is_current = std::fs::read_to_string(path).is_ok_and(|stored| stored == text);
        assert!(is_current, "docs/commands.md is out of date: run this test once with {WRITE}=1");
    }

    #[test]
    fn each_command_has_a_manual_page() {
        let folder = tempfile::tempdir().unwrap();
        pages(&ManualArgs { folder: folder.path().join("man1") }).unwrap();
        for (page, text) in [("portolan.1", "Run one node of a cluster"), ("portolan-cluster-join.1", "Join a cluster")]
        {
            let content = std::fs::read_to_string(folder.path().join("man1").join(page)).unwrap();
            assert!(content.contains(text), "{page}: {content}");
        }
    }

    #[test]
    fn the_pages_do_not_name_the_node_of_this_machine() {
        let server = Arg::new("server").long("server").default_value("https://10.0.0.1:5000");
        let command = for_all_machines(Command::new("a").subcommand(Command::new("b").arg(server)));
        let argument = command.find_subcommand("b").unwrap().get_arguments().next().unwrap();
        assert_eq!(argument.get_default_values(), [DEFAULT_SERVER]);
    }
}
