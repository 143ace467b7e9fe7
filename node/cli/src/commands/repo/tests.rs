#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

use super::settings::apply_arguments;
use super::{render_all, render_change, render_one, unchanged};
use crate::cli::{Cli, CliCommand, RepoCommand, RepoSetArgs};
use crate::commands::formatting::trimmed;
use clap::Parser;
use portolan_process::error::UsageError;
use portolan_registry::{RepoSettings, SettingsChange};
use serde_json::{Value, json};

fn args(arguments: &[&str]) -> RepoSetArgs {
    let arguments = ["portolan", "repo", "set", "team/prod"].iter().chain(arguments);
    match Cli::try_parse_from(arguments).unwrap().command {
        CliCommand::Repo(RepoCommand::Set(args)) => *args,
        other => panic!("not repo set: {other:?}"),
    }
}

fn settings(value: Value) -> RepoSettings {
    serde_json::from_value(value).unwrap()
}

#[test]
fn only_the_given_settings_change() {
    let before = json!({"regions": "all", "copies": 2, "ack": {"regions": 2, "copies": 1}});
    for (arguments, want) in [
        (&["--copies", "1"][..], json!({"regions": "all", "copies": 1, "ack": {"regions": 2, "copies": 1}})),
        (
            &["--regions", "eu,us", "--inherit", "copies"],
            json!({"regions": {"only": ["eu", "us"]}, "ack": {"regions": 2, "copies": 1}}),
        ),
        (
            &["--never-outside", "eu", "--ack-regions", "1"],
            json!({"regions": {"never_outside": ["eu"]}, "copies": 2, "ack": {"regions": 1, "copies": 1}}),
        ),
        (
            &["--tag-reads", "bounded:2s", "--without-leader", "fail", "--inherit", "ack", "--inherit", "regions"],
            json!({"copies": 2, "tag_reads": {"bounded_ms": 2000}, "partition": "fail"}),
        ),
        (&["--inherit", "regions", "--inherit", "copies", "--inherit", "ack"], json!({})),
        (&["--merge", "--regions", "all"], before.clone()),
        (&["--replace", "--copies", "1"], json!({"copies": 1})),
        (&["--replace"], json!({})),
    ] {
        let got = apply_arguments(&settings(before.clone()), &args(arguments)).unwrap();
        assert_eq!(got, settings(want), "{arguments:?}");
    }
}

#[test]
fn empty_and_contradictory_commands_are_refused() {
    let none = RepoSettings::default();
    for (arguments, want) in [
        (&[][..], UsageError::NothingToSet),
        (&["--copies", "1", "--inherit", "copies"], UsageError::SetAndInherited("copies")),
        (&["--ack-regions", "2"], UsageError::IncompleteAck),
        (&["--ack-copies", "2"], UsageError::IncompleteAck),
    ] {
        assert_eq!(apply_arguments(&none, &args(arguments)).unwrap_err(), want, "{arguments:?}");
    }
}

#[test]
fn a_command_without_effect_has_the_output_of_a_change() {
    assert_eq!(unchanged("", false), "(all): no settings");
    let change: SettingsChange = serde_json::from_str(&unchanged("team/", true)).unwrap();
    assert_eq!(
        (change.prefix.as_str(), change.before, change.settings),
        ("team", RepoSettings::default(), RepoSettings::default())
    );
}

#[test]
fn prefixes_and_repositories_are_two_tables() {
    let report = serde_json::from_value(json!({
        "prefixes": [
            {"prefix": "", "settings": {"copies": 1}},
            {"prefix": "team/prod", "settings": {"regions": {"only": ["eu", "us"]}, "ack": {"regions": 2, "copies": 1}}},
        ],
        "repositories": [{
            "name": "team/prod/app", "known": true,
            "settings": {"regions": {"only": ["eu", "us"]}, "copies": 1, "ack": {"regions": 2, "copies": 1},
                "tag_reads": "linearizable", "partition": null},
            "from": {"regions": "team/prod", "copies": "", "ack": "team/prod", "tag_reads": null, "partition": null},
        }],
        "next": null,
    }))
    .unwrap();
    let want = " PREFIX     REGIONS  COPIES  ACK                          TAG READS  WITHOUT LEADER  BLOB CHECKS
 (all)      -             1  -                            -          -               -
 team/prod  eu,us         -  1 copy in each of 2 regions  -          -               -

 REPOSITORY     REGIONS  COPIES  ACK                          TAG READS     WITHOUT LEADER       BLOB CHECKS
 team/prod/app  eu,us         1  1 copy in each of 2 regions  linearizable  default of the node  linearizable";
    assert_eq!(trimmed(&render_all(&report)), want);
    let want = "\
team/prod/app

 SETTING         VALUE                        FROM
 regions         eu,us                        team/prod
 copies          1                            (all)
 ack             1 copy in each of 2 regions  team/prod
 tag-reads       linearizable                 default
 without-leader  default of the node          default
 blob-checks     linearizable                 default";
    assert_eq!(trimmed(&render_one(&report, None)), want);
    let lifecycle = serde_json::from_value(json!({
        "prefix": "team/prod/app",
        "settings": {"immutable": "v*"},
        "effective": {"retention": ["untagged 7d", "keep v* always"], "immutable": "v*",
            "quota_bytes": 2_000_000_000_000_u64, "restore_ms": 604_800_000},
        "from": {"retention": "", "immutable": "team/prod/app", "quota_bytes": "team", "restore_ms": null},
    }))
    .unwrap();
    let text = trimmed(&render_one(&report, Some(&lifecycle)));
    let rows: Vec<Vec<&str>> =
        text.lines().map(|line| line.split("  ").map(str::trim).filter(|cell| !cell.is_empty()).collect()).collect();
    assert_eq!(
        rows[rows.len() - 4..],
        [
            ["retention", "untagged 7d; keep v* always", "(all)"],
            ["immutable", "v*", "team/prod/app"],
            ["quota", "2.0 TB", "team"],
            ["restore", "7 d", "default"],
        ]
    );
}

#[test]
fn a_change_shows_the_previous_and_the_new_values() {
    let change = serde_json::from_value(json!({
        "prefix": "team",
        "before": {"regions": "all", "copies": 1},
        "settings": {"regions": {"never_outside": ["eu"]}, "copies": 1, "tag_reads": {"bounded_ms": 1500}},
        "warnings": ["fewer than 2 full nodes in eu"],
    }))
    .unwrap();
    let want = "\
team
  regions         all -> never outside eu
  tag-reads       inherited -> bounded:1500ms

Nodes create missing copies and remove surplus copies in the background.";
    assert_eq!(render_change(&change), want);
}
