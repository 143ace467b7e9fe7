//! The descriptions of retention, the trash, purges, holds and the garbage collection.

use super::{description, differences_from};
use portolan_oci::Digest;
use portolan_registry::{
    ActiveHold, BlobReferenceKind, BlobReferenceReport, BlobReferences, ExplainReport, FailedRestore, GcPauseReport,
    GcPauseRequest, GcReport, GcRunReport, HoldReport, HoldRequest, HoldsReport, LifecycleChange, LifecycleOrigin,
    LifecycleReport, LifecycleSettings, MissingPullReport, PendingFiles, PurgeReport, PurgeRequest, RepoUsage,
    RestoreReport, RestoreRequest, RestoredImage, RetentionReport, SharedBlob, TagRetention, TrashPull, TrashedImage,
    UnfinishedPurge, UsageReport,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

fn time() -> String {
    "2026-12-24T06:20:11.042Z".to_owned()
}

fn text(value: &str) -> String {
    value.to_owned()
}

fn pending() -> Vec<PendingFiles> {
    vec![PendingFiles { node: text("ap-2"), files: 2, bytes: 1, answers: false, error: Some(text("403")) }]
}

fn reference(full: bool) -> BlobReferenceReport {
    BlobReferenceReport {
        repository: text("team/app"),
        kind: BlobReferenceKind::Trash.into(),
        images: vec![text("v1")],
        more: 1,
        until: full.then(time),
    }
}

fn settings(full: bool) -> LifecycleSettings {
    LifecycleSettings {
        retention: full.then(|| vec![text("untagged 7d")]),
        immutable: full.then(|| text("v*")),
        quota_bytes: full.then_some(1),
        restore_ms: full.then_some(1),
    }
}

fn retention(full: bool) -> RetentionReport {
    let tag = TagRetention {
        immutable: full,
        repository: text("team/app"),
        tag: text("v1"),
        digest: Digest::sha256_of(b"x"),
        pushed_at: time(),
        pulled_at: full.then(time),
        due: full,
        expires_at: full.then(time),
        reason: text("untagged 7d"),
    };
    RetentionReport { tags: vec![tag], emptied_repositories: vec![text("team/app")], ..RetentionReport::default() }
}

fn gc(full: bool) -> GcReport {
    let purge =
        UnfinishedPurge { image: text("team/app@sha256:00"), requested_at: time(), waiting_for: vec![text("ap-2")] };
    GcReport {
        recovery_wait: full.then(|| "no files are deleted".to_owned()),
        downtime_wait: full.then(|| "no files are deleted".to_owned()),
        ready: true,
        pause: full.then(|| GcPauseReport { until: time(), by: text("olga"), reason: text("backup") }),
        since: full.then(time),
        freed_blobs: 1,
        freed_bytes: 1,
        freed_day_bytes: 1,
        freed_month_bytes: 1,
        trash_images: 1,
        trash_tags: 1,
        next_expiry: full.then(time),
        due: 1,
        due_since: full.then(time),
        pending_files: pending(),
        unfinished_purges: vec![purge],
        trash_pulls: vec![TrashPull { image: text("team/app@sha256:00"), pulled_at: time() }],
        missing_pull_reports: vec![MissingPullReport { node: text("ap-2"), since: full.then(time) }],
    }
}

fn explanation(full: bool) -> ExplainReport {
    let blob = BlobReferences { size: 1, copies: 1, referenced_by: vec![reference(full)], truncated: false };
    let trashed = TrashedImage {
        image: text("team/app:v1"),
        deleted_at: time(),
        by: String::new(),
        rule: full.then(|| text("untagged 7d")),
        until: time(),
        held_as: full.then(|| text("legal")),
    };
    let (blob, retention) = (full.then_some(blob), full.then(|| retention(full)));
    ExplainReport { subject: text("team/app:v1"), blob, trash: vec![trashed], retention }
}

fn holds(full: bool) -> HoldsReport {
    let hold = ActiveHold {
        image: text("team/app@sha256:00"),
        tag: full.then(|| text("v1")),
        name: text("prod-eu"),
        reason: String::new(),
        by: text("mona"),
        held_at: time(),
        until: full.then(time),
    };
    HoldsReport { holds: vec![hold], next: full.then(|| text("team/app@sha256:00:prod-eu")) }
}

fn usage(full: bool) -> UsageReport {
    let usage = RepoUsage {
        name: text("team"),
        images: 1,
        bytes: 1,
        unique_bytes: 1,
        untagged_bytes: 1,
        trash_bytes: 1,
        pulled_at: full.then(time),
        quota_bytes: full.then_some(1),
        quota_used_bytes: full.then_some(1),
        estimated: false,
    };
    UsageReport { repositories: vec![usage], truncated: false }
}

fn lifecycle(full: bool) -> (LifecycleReport, LifecycleChange) {
    let prefix = || "team".to_owned().try_into().unwrap();
    let from = || full.then(prefix);
    let from = LifecycleOrigin { retention: from(), immutable: from(), quota_bytes: from(), restore_ms: from() };
    let report = LifecycleReport { prefix: prefix(), settings: settings(full), effective: settings(!full), from };
    let change = LifecycleChange {
        inherited: [("team".to_owned(), LifecycleSettings::default())].into(),
        ended_protections: vec![portolan_registry::protections::EndedProtection {
            prefix: "team".to_owned().try_into().unwrap(),
            setting: "restore".to_owned(),
            options: "--restore 30d".to_owned(),
        }],
        prefix: prefix(),
        before: settings(!full),
        settings: settings(full),
        expires_immutable: full,
        plan: full.then(|| retention(full)),
        dry_run: true,
        warnings: vec![text("beware")],
    };
    (report, change)
}

fn value(response: impl Serialize) -> Value {
    serde_json::to_value(response).unwrap()
}

fn responses(full: bool) -> Vec<(&'static str, Value)> {
    let restored = RestoredImage {
        image: text("a@x"),
        tags: vec![text("v1")],
        moved_tags: vec![text("v2")],
        deleted_tags: vec![text("v3")],
        attached: 1,
    };
    let failed = vec![FailedRestore { image: text("a@x"), reason: text("it is gone") }];
    let shared = vec![SharedBlob { digest: Digest::sha256_of(b"x"), referenced_by: vec![reference(full)] }];
    let pending_metadata = vec![text("ap-2")];
    let purge = PurgeReport {
        digest: full.then(|| portolan_oci::Digest::sha256_of(b"image")),
        unverified_regions: vec!["eu".to_owned()],
        shared,
        pending_files: pending(),
        pending_metadata,
        ..PurgeReport::default()
    };
    let hold = HoldReport {
        missing: vec!["v2".to_owned()],
        denied: Vec::new(),
        name: text("prod-eu"),
        images: vec![text("a:v1")],
        unknown: vec![text("v2")],
        until: full.then(time),
    };
    let (report, change) = lifecycle(full);
    vec![
        ("Gc", value(gc(full))),
        ("GcRun", value(GcRunReport { pending_files: pending(), ..GcRunReport::default() })),
        ("GcExplanation", value(explanation(full))),
        ("Restore", value(RestoreReport { restored: vec![restored], failed, dry_run: full })),
        ("Purge", value(purge)),
        ("Hold", value(hold)),
        ("Holds", value(holds(full))),
        ("Lifecycle", value(report)),
        ("LifecycleChange", value(change)),
        ("Usage", value(usage(full))),
    ]
}

#[test]
fn every_field_of_the_responses_about_deletion_is_described() {
    let root = description();
    for (schema, response) in responses(true).into_iter().chain(responses(false)) {
        assert_eq!(differences_from(&root, schema, &response), [""; 0], "{response}");
    }
    let kinds = json!([BlobReferenceKind::Image, BlobReferenceKind::Trash, BlobReferenceKind::Upload]);
    assert_eq!(root["components"]["schemas"]["BlobReference"]["properties"]["kind"]["enum"], kinds);
}

type ExampleCheck = fn(&Value) -> bool;

/// Whether the example in the description is a valid request.
fn parses<T: DeserializeOwned>(example: &Value) -> bool {
    serde_json::from_value::<T>(example.clone()).is_ok()
}

#[test]
fn the_examples_of_requests_about_deletion_are_valid() {
    let root = description();
    let checks: [(&str, ExampleCheck); 5] = [
        ("LifecycleWanted", parses::<LifecycleSettings>),
        ("PauseWanted", parses::<GcPauseRequest>),
        ("RestoreWanted", parses::<RestoreRequest>),
        ("PurgeWanted", parses::<PurgeRequest>),
        ("HoldWanted", parses::<HoldRequest>),
    ];
    for (schema, is_valid) in checks {
        let example = &root["components"]["schemas"][schema]["example"];
        assert!(!example.is_null() && is_valid(example), "{schema}: {example}");
        let mut unknown = example.clone();
        unknown["colour"] = json!("red");
        assert!(!is_valid(&unknown), "{schema}: unknown fields are refused");
    }
}
