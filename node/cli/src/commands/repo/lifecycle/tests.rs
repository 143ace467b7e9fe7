#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

use super::{PolicyFile, apply_arguments, check, check_restore_window, is_addressed, render_change, render_preview};
use crate::cli::{Cli, CliCommand, RepoCommand, RepoSetArgs};
use crate::commands::retention::tests::{NOW_MS, report};
use clap::Parser;
use portolan_process::error::UsageError;
use portolan_registry::{LifecycleChange, LifecycleSettings, RetentionReport};
use serde_json::{Value, json};

fn args(arguments: &[&str]) -> RepoSetArgs {
    let arguments = ["portolan", "repo", "set", "team/app"].iter().chain(arguments);
    match Cli::try_parse_from(arguments).unwrap().command {
        CliCommand::Repo(RepoCommand::Set(args)) => *args,
        other => panic!("not repo set: {other:?}"),
    }
}

fn settings(value: Value) -> LifecycleSettings {
    serde_json::from_value(value).unwrap()
}

#[test]
fn only_the_given_settings_change() {
    let before = json!({"retention": ["untagged 7d"], "immutable": "v*", "quota_bytes": 5});
    let (expire, keep) = ("expire pr-* older 14d", "keep main-* newest 10");
    for (arguments, want) in [
        (&["--quota", "2TB"][..], json!({"retention": ["untagged 7d"], "immutable": "v*", "quota_bytes": 2e12 as u64})),
        (
            &["--retention", expire, "--retention", keep, "--inherit", "quota"],
            json!({"retention": [expire, keep], "immutable": "v*"}),
        ),
        (&["--retention", ""], json!({"retention": [], "immutable": "v*", "quota_bytes": 5})),
        (
            &["--inherit", "retention", "--restore", "14d"],
            json!({"immutable": "v*", "quota_bytes": 5, "restore_ms": 1_209_600_000}),
        ),
        (&["--inherit", "retention", "--inherit", "immutable", "--inherit", "quota"], json!({})),
        (&["--replace", "--immutable", "v*"], json!({"immutable": "v*"})),
        (&["--replace", "--copies", "1"], json!({})),
    ] {
        let args = args(arguments);
        assert_eq!(check(&args), Ok(()), "{arguments:?}");
        assert!(is_addressed(&args));
        assert_eq!(apply_arguments(settings(before.clone()), &args, Vec::new()), settings(want), "{arguments:?}");
    }
    let imported = apply_arguments(settings(before), &args(&["--retention", keep]), vec![expire.to_owned()]);
    assert_eq!(imported.retention, Some(vec![keep.to_owned(), expire.to_owned()]));
}

#[test]
fn contradictory_commands_are_refused() {
    for (arguments, want) in [
        (&["--quota", "1GB", "--inherit", "quota"], UsageError::SetAndInherited("quota")),
        (&["--restore", "1d", "--inherit", "restore"], UsageError::SetAndInherited("restore")),
    ] {
        let args = args(arguments);
        assert!(is_addressed(&args), "{arguments:?}");
        assert_eq!(check(&args), Err(want), "{arguments:?}");
    }
    assert!(!is_addressed(&args(&["--copies", "2"])) && !is_addressed(&args(&[])));
}

#[test]
fn a_new_restore_window_needs_an_unambiguous_unit() {
    for (stored_ms, time, is_valid) in [(1, "6m", false), (1, "6min", true), (360_000, "6m", true)] {
        let checked = check_restore_window(&settings(json!({"restore_ms": stored_ms})), &args(&["--restore", time]));
        assert_eq!(checked.is_ok(), is_valid, "{stored_ms} {time}");
    }
}

#[test]
fn rules_are_read_from_files_in_all_common_encodings() {
    let policy = |days: u32| {
        let selection = json!({"tagStatus": "untagged", "countType": "sinceImagePushed", "countNumber": days});
        json!({"rules": [{"rulePriority": 1, "selection": selection, "action": {"type": "expire"}}]}).to_string()
    };
    let file = tempfile::NamedTempFile::new().unwrap();
    let read = |bytes: &[u8]| {
        std::fs::write(file.path(), bytes).unwrap();
        PolicyFile::read(file.path()).and_then(|policy| policy.rules(None)).map_err(|error| error.to_string())
    };
    let marked = format!("\u{feff}{}\r\n", policy(7));
    for bytes in [
        policy(7).into_bytes(),
        marked.clone().into_bytes(),
        marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
    ] {
        assert_eq!(read(&bytes), Ok(vec!["untagged 7d".to_owned()]), "{bytes:?}");
    }
    // The prefix keeps its rules, instead of losing them.
    for (bytes, reason) in [
        (policy(0).into_bytes(), "no rule has an equivalent; write the rules with --retention"),
        (vec![0xff], "save the file as UTF-8"),
        (b"{}".to_vec(), "give the JSON of an ECR lifecycle policy or of a Harbor retention policy"),
    ] {
        let error = read(&bytes).unwrap_err();
        assert!(error.starts_with("--retention-from ") && error.ends_with(reason), "{error}");
    }
}

fn change(plan: Option<RetentionReport>, dry_run: bool) -> LifecycleChange {
    LifecycleChange {
        prefix: "team/app".to_owned().try_into().unwrap(),
        before: settings(json!({"quota_bytes": 1_000_000_000})),
        settings: settings(json!({"retention": ["untagged 7d"], "quota_bytes": 1_000_000_000})),
        inherited: [("team".to_owned(), settings(json!({"retention": ["untagged 9d"]})))].into(),
        ended_protections: Vec::new(),
        expires_immutable: false,
        plan,
        dry_run,
        warnings: vec!["beware".to_owned()],
    }
}

#[test]
fn a_preview_shows_the_images_that_would_expire() {
    let text = render_preview(&change(Some(report()), true), NOW_MS);
    let end = "\nwarning: team/old loses all of its images\n\n1 tag and 1,204 images would expire \
               now. After their time in the trash, this frees 38 GB.";
    assert!(text.starts_with(" TAG ") && text.ends_with(end), "{text}");
    let text = render_preview(&change(Some(RetentionReport::default()), true), NOW_MS);
    let warnings = "warning: the rules of team/app apply to no tag yet; check the prefix";
    assert_eq!(text, format!("no tags\n{warnings}\n\nNothing would expire now."));
    let text = render_preview(&change(None, true), NOW_MS);
    assert!(text.ends_with("\n\nThe rules stay the same."), "{text}");
}

#[test]
fn a_change_shows_its_values_and_how_to_undo_it() {
    let want = "\
team/app
  retention       untagged 9d (from team) -> untagged 7d

1 tag and 1,204 images expire now. To restore them, run `portolan gc restore team/app --since 1h --by-rule`.";
    assert_eq!(render_change(&change(Some(report()), false)), want);
}
