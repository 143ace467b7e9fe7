#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

use super::render::{render_explanation, render_pause, render_restore, render_run, render_status};
use super::{NamedSubject, named_subject, run};
use crate::cli::{Cli, CliCommand};
use crate::commands::formatting::trimmed;
use crate::commands::retention::tests::{NOW_MS, report};
use crate::fake_node::{ReceivedRequest, error_body, serve};
use clap::Parser;
use parking_lot::Mutex;
use portolan_oci::Digest;
use portolan_process::error::{CommandError, UnfinishedDeletion};
use portolan_registry::{GcReport, GcRunReport, RestoreReport};
use serde_json::{Value, json};
use std::sync::Arc;

fn status() -> Value {
    json!({
        "ready": true, "pause": null, "since": "2026-12-03T09:00:00.000Z", "freed_blobs": 41_203,
        "freed_bytes": 5_300_000_000_000_u64, "freed_day_bytes": 412_000_000_000_u64,
        "freed_month_bytes": 2_100_000_000_000_u64, "trash_images": 1_204, "trash_tags": 310,
        "next_expiry": "2026-12-18T15:00:00.000Z", "due": 0, "due_since": null, "pending_files": [], "trash_pulls": [],
        "missing_pull_reports": [], "unfinished_purges": [],
    })
}

#[test]
fn the_status_shows_what_waits_and_for_whom() {
    let image = format!("team/app@{}", Digest::sha256_of(b"x"));
    let quiet: GcReport = serde_json::from_value(status()).unwrap();
    let want = "\
freed    412 GB in 24 hours, 2.1 TB in 30 days, 5.3 TB in 41,203 blobs since 3 Dec
trash    1,204 images and 310 tags; the next restore window ends on 18 Dec 15:00 UTC
due      nothing";
    assert_eq!(render_status(&quiet, NOW_MS), want);
    let mut busy = status();
    busy["due"] = json!(3);
    busy["due_since"] = json!("2026-12-18T11:59:00.000Z");
    let text = render_status(&serde_json::from_value(busy.clone()).unwrap(), NOW_MS);
    assert!(text.ends_with("since 18 Dec 11:59 UTC; `portolan gc run` removes them now"), "{text}");
    busy["pause"] = json!({"until": "2026-12-20T12:00:00.000Z", "by": "olga", "reason": "backup"});
    busy["pending_files"] = json!([
        {"node": "ap-2", "files": 3_120, "bytes": 12_000_000_000_u64, "answers": false},
        {"node": "ap-3", "files": 0, "bytes": 0, "answers": false},
    ]);
    busy["trash_pulls"] = json!([{"image": image, "pulled_at": "2026-12-18T09:00:00.000Z"}]);
    busy["missing_pull_reports"] = json!([{"node": "ap-2", "since": "2026-12-15T14:02:00.000Z"}]);
    busy["unfinished_purges"] = json!([
        {"image": image, "requested_at": "2026-12-18T09:00:00.000Z", "waiting_for": ["ap-2", "ap-3"]},
        {"image": image, "requested_at": "2026-12-18T09:00:00.000Z", "waiting_for": []},
    ]);
    let short = &image[..image.len() - 52];
    let want = format!(
        "\
due      3 images, tags and blobs since 18 Dec 11:59 UTC
paused   until 20 Dec 12:00 UTC by olga (backup); `portolan gc pause --for 0s` ends the pause
pulled   {short} 3h ago, although it is in the trash; to restore it, run `portolan gc restore {image}`
blocked  rules with \"unused\" or \"untagged\": ap-2 has not reported its pulls since 15 Dec 14:02 UTC; start the node, \
         or remove it
purge    {short} waits for ap-2, ap-3, requested 3h ago; to continue it, run `portolan image purge {image} --reason retry`
purge    {short} is unfinished, requested 3h ago; to continue it, run `portolan image purge {image} --reason retry`
pending  3,120 files (12 GB) on ap-2, which does not answer
pending  unknown files on ap-3, which does not answer"
    );
    let busy: GcReport = serde_json::from_value(busy).unwrap();
    let text = render_status(&busy, NOW_MS);
    assert!(text.ends_with(&want), "{text}");
    assert_eq!(render_pause(&busy, NOW_MS), "the garbage collection is paused until 20 Dec 12:00 UTC");
    assert_eq!(render_pause(&quiet, NOW_MS), "the garbage collection is not paused");
    let mut before_upgrade = status();
    before_upgrade["ready"] = json!(false);
    before_upgrade["since"] = Value::Null;
    let text = render_status(&serde_json::from_value(before_upgrade).unwrap(), NOW_MS);
    assert!(
        text.starts_with("ready    no: finish the upgrade with `portolan cluster upgrade finish`\ntrash "),
        "{text}"
    );
}

#[test]
fn a_round_shows_what_it_has_removed() {
    let report = GcRunReport {
        expired_tags: 212,
        expired_images: 253,
        freed_blobs: 1_204,
        freed_bytes: 38_200_000_000,
        ..GcRunReport::default()
    };
    assert_eq!(render_run(&report), "expired  212 tags, 253 images\nfreed    1,204 blobs, 38 GB");
    let text = render_run(&GcRunReport { removed_images: 1, ..report });
    assert!(text.contains("\nremoved  1 image from the trash; the blobs stay for deletes.grace_ms"), "{text}");
}

fn reference(repository: &str, kind: &str, images: &[&str], more: u64, until: Option<&str>) -> Value {
    json!({"repository": repository, "kind": kind, "images": images, "more": more, "until": until})
}

#[test]
fn an_explanation_names_what_keeps_a_blob() {
    let mut explanation = json!({
        "subject": "sha256:4f5e",
        "blob": {"size": 48_100_000, "copies": 6, "truncated": false, "referenced_by": [
            reference("team/app", "image", &["v2.4.1"], 1, None),
            reference("team/base", "trash", &["v1.9.0", "v1.9.1"], 0, Some("2026-12-25T00:00:00.000Z")),
            reference("team/ci", "upload", &[], 0, Some("2026-12-19T14:02:00.000Z")),
        ]},
        "trash": [],
        "retention": null,
    });
    let want = "\
blob, 48 MB, 6 copies
 REPOSITORY  REFERENCED BY              UNTIL
 team/app    v2.4.1 and 1 more image
 team/base   trash: v1.9.0 and v1.9.1   25 Dec 00:00 UTC
 team/ci     recent upload or deletion  19 Dec 14:02 UTC";
    let render = |explanation: &Value| {
        trimmed(&render_explanation(&serde_json::from_value(explanation.clone()).unwrap(), NOW_MS))
    };
    assert_eq!(render(&explanation), want);
    explanation["blob"]["referenced_by"] = json!([]);
    assert!(render(&explanation).ends_with("the next round of the garbage collection removes it."));
    explanation["subject"] = json!("team/app:v1.9.0");
    explanation["blob"] = Value::Null;
    explanation["trash"] = json!([{"image": "team/app:v1.9.0", "deleted_at": "2026-12-18T09:00:00.000Z", "by": "",
        "rule": "expire v1.* unused 90d", "until": "2026-12-25T09:00:00.000Z"}]);
    explanation["retention"] = json!(report());
    let text = render(&explanation);
    let start = "trash    team/app:v1.9.0, deleted on 18 Dec by the rule \"expire v1.* unused 90d\"; until 25 Dec \
                 09:00 UTC, `portolan gc restore team/app:v1.9.0` restores it\n\n TAG ";
    assert!(text.starts_with(start) && text.contains("\n pr-311 "), "{text}");
    explanation["trash"][0]["until"] = json!("2026-12-18T09:00:00.000Z");
    assert!(render(&explanation).contains("unused 90d\"; its restore window has ended\n"));
    explanation["trash"][0]["held_as"] = json!("legal");
    let text = render(&explanation);
    assert!(text.contains("; held as legal, `portolan gc restore team/app:v1.9.0` restores it\n"), "{text}");
}

#[test]
fn a_restore_lists_images_tags_and_failures() {
    let image = format!("team/app@{}", Digest::sha256_of(b"x"));
    let restored = json!({"image": image, "tags": ["v1.9.0"], "moved_tags": ["stable"], "deleted_tags": ["v1", "v1.9"], "attached": 3});
    let failed = json!({"image": "team/old:v1", "reason": "its restore window has ended"});
    let report = json!({"restored": [restored], "failed": [failed], "dry_run": false});
    let want = format!(
        "\
restored  {} with v1.9.0, 3 attached manifests
kept      stable, which points to another image by now
deleted   v1, v1.9; to restore these tags too, run `portolan gc restore {image}`
failed    team/old:v1: its restore window has ended

restored: 1 image; failed: 1",
        &image[..image.len() - 52]
    );
    assert_eq!(render_restore(&serde_json::from_value(report).unwrap()), want);
    assert_eq!(render_restore(&RestoreReport::default()), "nothing to restore");
}

#[test]
fn an_argument_is_a_blob_an_image_or_a_repository() {
    let digest = Digest::sha256_of(b"x");
    let (blob, image) = (digest.to_string(), format!("team/app@{digest}"));
    for (text, expected) in [
        (blob.as_str(), NamedSubject::Blob(digest)),
        (&image, NamedSubject::Image),
        ("team/app:v1", NamedSubject::Image),
        ("localhost:5001/team/app:v1", NamedSubject::Image),
        ("localhost:5001/team/app", NamedSubject::Repository("team/app")),
        ("team/app", NamedSubject::Repository("team/app")),
        ("app", NamedSubject::Repository("app")),
        // As in tables.
        ("sha256:0123456789ab", NamedSubject::ShortDigest),
        ("sha256:v1", NamedSubject::Image),
    ] {
        assert_eq!(named_subject(text), expected, "{text}");
    }
}

/// Runs commands at a node that returns these responses, and returns its requests.
async fn run_at(
    node: impl Fn(&str) -> (u16, String) + Send + 'static,
    line: &str,
) -> (Vec<String>, Option<CommandError>) {
    let requests = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&requests);
    let server = serve(move |request: &ReceivedRequest| {
        seen.lock().push(format!("{} {}", request.line, request.body).trim_end().to_owned());
        node(&request.line)
    });
    let token = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(token.path(), "s3cret").unwrap();
    let options = ["--server", &server, "--token-file", token.path().to_str().unwrap()];
    let arguments = ["portolan", "gc"].into_iter().chain(line.split(' ')).chain(options);
    let CliCommand::Gc(command) = Cli::try_parse_from(arguments).unwrap().command else { panic!("not gc: {line}") };
    let error = run(&command).await.err();
    let requests = std::mem::take(&mut *requests.lock());
    (requests, error)
}

#[tokio::test]
async fn commands_send_their_arguments_and_fail_if_something_is_left() {
    let run_report = |done: bool| (200, json!(GcRunReport { done, ..GcRunReport::default() }).to_string());
    for (line, done, request) in [
        ("run", true, "POST /api/v1/gc/run?timeout=60s&wait=false"),
        ("run --wait --json", false, "POST /api/v1/gc/run?timeout=3600s&wait=true"),
    ] {
        let (requests, error) = run_at(move |_| run_report(done), line).await;
        assert_eq!(requests, [request]);
        let is_unfinished = matches!(error, Some(CommandError::Unfinished(UnfinishedDeletion::Collection)));
        assert_eq!(is_unfinished, !done, "{error:?}");
    }
    let (requests, error) = run_at(|_| (200, status().to_string()), "pause --for 2d --reason backup").await;
    assert_eq!(requests, [r#"POST /api/v1/gc/pause {"for_ms":172800000,"reason":"backup"}"#]);
    assert!(error.is_none(), "{error:?}");
    let restored = || (200, json!(RestoreReport::default()).to_string());
    let (requests, error) = run_at(move |_| restored(), "restore team --since 2h --by-rule").await;
    let request = r#"POST /api/v1/gc/restore?prefix=team {"within_ms":7200000,"by_rule":true,"dry_run":false}"#;
    assert!(error.is_none() && requests == [request], "{requests:?} {error:?}");
}

#[tokio::test]
async fn a_reference_with_the_name_of_the_registry_is_found() {
    let node = |line: &str| match line {
        "POST /api/v1/gc/restore?image=team/app:v1" => (200, json!(RestoreReport::default()).to_string()),
        _ => (404, error_body("NAME_UNKNOWN", "repository not found")),
    };
    let (requests, error) = run_at(node, "restore registry.example.org/team/app:v1").await;
    assert!(error.is_none() && requests.len() == 2, "{requests:?} {error:?}");
}
