//! Lets each command and option answer to the other usual name of its idea.

use clap::Command;

const COMMANDS: [[&str; 2]; 3] = [["ls", "list"], ["rm", "remove"], ["remove", "rm"]];
const OPTIONS: [[&str; 2]; 2] = [["for", "ttl"], ["ttl", "for"]];

pub(super) fn with_aliases(command: Command) -> Command {
    let aliases = COMMANDS.iter().find(|[name, _]| *name == command.get_name()).map(|[_, alias]| *alias);
    command.aliases(aliases).mut_subcommands(with_aliases).mut_args(|option| {
        let aliases = OPTIONS.iter().find(|[name, _]| option.get_long() == Some(name)).map(|[_, alias]| *alias);
        option.aliases(aliases)
    })
}
