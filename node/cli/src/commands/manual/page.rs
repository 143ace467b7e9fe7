//! `docs/commands.md`: each command with its options, from their help texts.

use clap::builder::PossibleValue;
use clap::{Arg, Command};

const INTRODUCTION: &str = "# Commands

This page is generated from `portolan --help`. A command exits with 0 when it is done, with 1 when it has failed or
found something that needs attention, and with 2 after wrong usage.";

/// The options of all commands that connect to a node.
const CONNECTION: [&str; 5] = ["server", "ca", "user", "password-stdin", "token-file"];

pub(super) fn markdown(mut main: Command) -> String {
    main.build();
    let example = main.find_subcommand("rpo").expect("the command exists");
    let is_shared = |argument: &&Arg| argument.get_long().is_some_and(|name| CONNECTION.contains(&name));
    let shared: Vec<String> = example.get_arguments().filter(is_shared).map(row).collect();
    let entry = |command: &Command| format!("| [{0}](#{0}) | {1} |", command.get_name(), about(command));
    let mut parts = vec![
        INTRODUCTION.to_owned(),
        table("command", &visible(&main).map(entry).collect::<Vec<_>>()),
        "## Connection options".to_owned(),
        table("option", &shared),
    ];
    for command in visible(&main) {
        describe(command, command.get_name(), &shared, &mut parts);
    }
    parts.join("\n\n") + "\n"
}

fn visible(parent: &Command) -> impl Iterator<Item = &Command> {
    parent.get_subcommands().filter(|command| !command.is_hide_set() && command.get_name() != "help")
}

/// `shared`: the rows of the connection options.
fn describe(command: &Command, name: &str, shared: &[String], parts: &mut Vec<String>) {
    parts.push(format!("{} {name}\n\n{}.", if name.contains(' ') { "###" } else { "##" }, about(command)));
    if !command.is_subcommand_required_set() {
        parts.push(format!("```text\n{}\n```", command.clone().render_usage()));
        let is_listed =
            |argument: &&Arg| !argument.is_hide_set() && !matches!(argument.get_long(), Some("help" | "version"));
        let mut rows: Vec<String> = command.get_arguments().filter(is_listed).map(row).collect();
        if shared.iter().all(|row| rows.contains(row)) {
            rows.retain(|row| !shared.contains(row));
            rows.push("| `--server`, … | [Connection options](#connection-options) |".to_owned());
        }
        parts.extend((!rows.is_empty()).then(|| table("argument", &rows)));
    }
    // Many commands end with the same remark.
    let remark = command.get_after_help().map(|text| format!("```text\n{}\n```", text.to_string().trim_end()));
    let remark = remark.filter(|remark| !parts.contains(remark));
    parts.extend(remark);
    for child in visible(command) {
        describe(child, &format!("{name} {}", child.get_name()), shared, parts);
    }
}

fn about(command: &Command) -> String {
    escaped(&command.get_about().map(ToString::to_string).unwrap_or_default())
}

fn row(argument: &Arg) -> String {
    let mut words = vec![argument.get_help().map(ToString::to_string).unwrap_or_default()];
    if argument.get_action().takes_values() {
        let values = argument.get_possible_values();
        let values: Vec<_> = values.iter().filter(|value| !value.is_hide_set()).map(PossibleValue::get_name).collect();
        words.extend((!values.is_empty()).then(|| format!("[values: {}]", values.join(", "))));
        let defaults: Vec<_> = argument.get_default_values().iter().map(|value| value.to_string_lossy()).collect();
        let defaults =
            Some(defaults.join(",")).filter(|text| !text.is_empty() && !argument.is_hide_default_value_set());
        words.extend(defaults.map(|text| format!("[default: {text}]")));
    }
    words.extend(argument.get_env().map(|name| format!("[env: {}]", name.display())));
    format!("| `{}` | {} |", argument.to_string().replace('|', r"\|"), escaped(&words.join(" ")))
}

fn table(subject: &str, rows: &[String]) -> String {
    format!("| {subject} | meaning |\n|---|---|\n{}", rows.join("\n"))
}

/// Escapes a help text for a cell of a table. Backticks enclose code there, too.
fn escaped(text: &str) -> String {
    let escape = |(at, part): (usize, &str)| {
        if at.is_multiple_of(2) { part.replace('*', r"\*").replace('<', r"\<") } else { part.to_owned() }
    };
    text.split('`').enumerate().map(escape).collect::<Vec<_>>().join("`").replace('|', r"\|").replace('\n', " ")
}
