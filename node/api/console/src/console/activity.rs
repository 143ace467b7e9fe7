//! What the cluster is doing: changes with their ends, warnings with their remedies, the queues of the nodes, and the
//! garbage collection.

use super::address::ACTIVITY;
use super::call::PageCall;
use super::frame::ConsolePage;
use super::parts::{
    Tone, copyable, counted, empty, facts, live, mark, notice, prefix_name, section, size, table, with_commands,
};
use super::serve::{PageResult, get_page, reasons};
use super::state::{ConsoleSection, ConsoleState};
use super::times::{duration, exact, time};
use axum::Router;
use maud::{Html, html};
use portolan_api::endpoints::cluster::READ_CLUSTER;
use portolan_api::endpoints::gc::READ_GC;
use portolan_api::endpoints::upstreams::LIST_UPSTREAMS;
use portolan_registry::warnings::Severity;
use portolan_registry::{GcReport, IssueReport, NodeReport, OpenEnum, OperationKind, OperationReport, UpstreamReport};
use portolan_units::time::rfc3339;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) const SECTION: ConsoleSection =
    ConsoleSection { title: "Activity", address: ACTIVITY, needs: Some(&READ_CLUSTER.route) };

/// Longest list.
const ROWS: usize = 50;
/// Commands that work without a leader: they show what the node knows, or repair a cluster. Others of `portolan` change
/// the cluster.
const WITHOUT_LEADER: [&str; 7] = [
    "portolan cluster recover",
    "portolan cluster status",
    "portolan cluster trust status",
    "portolan cluster upgrade status",
    "portolan cluster voters",
    "portolan rpo",
    "portolan top",
];

pub(crate) fn routes() -> Router<ConsoleState> {
    Router::new().route(ACTIVITY, get_page(show))
}

/// `GET /ui/activity`.
async fn show(call: Arc<PageCall>) -> PageResult {
    let cluster = call.api.call(&READ_CLUSTER, &[]).await?;
    let collection = call.api.call(&READ_GC, &[]).await;
    let (now_ms, is_cut_off) = (call.registry.now_ms(), call.registry.access.is_cut_off());
    let interval_ms = (!is_cut_off).then_some(call.registry.config().deletes.gc_interval_ms);
    let collection = match &collection {
        Ok(report) => garbage_collection(report, now_ms, interval_ms),
        Err(refusal) => notice(Tone::Warning, &reasons(refusal)),
    };
    let sources = call.api.call(&LIST_UPSTREAMS, &[]).await?.upstreams;
    let copied_in = call.copy_queues.time_left(&cluster.nodes);
    let content = html! {
        (live("operations", &section("In progress", &operations(&cluster.operations, now_ms, is_cut_off))))
        (live("issues", &section("Warnings and notices", &issues(&cluster.issues, is_cut_off))))
        (live("queues", &section("Queues of the nodes", &queues(&cluster.nodes, &copied_in, now_ms))))
        @if !sources.is_empty() { (live("upstreams", &section("Upstreams", &upstreams(&sources, now_ms)))) }
        (live("collection", &section("Garbage collection", &collection)))
    };
    Ok(ConsolePage::new("Activity", content).into())
}

/// A command to copy. If this node is cut off, also where it works.
pub(crate) fn offered(command: &str, is_cut_off: bool) -> Html {
    let needs_leader =
        command.starts_with("portolan ") && !WITHOUT_LEADER.iter().any(|known| command.starts_with(known));
    html! { (copyable(command)) @if is_cut_off && needs_leader { " " small { "at a node with a leader" } } }
}

/// [`offered`] in a cell of a table.
fn command_cell(command: Option<&str>, is_cut_off: bool) -> Html {
    command.map_or_else(|| html! { "–" }, |command| offered(command, is_cut_off))
}

/// The changes of the cluster, with the commands that cancel or finish them.
fn operations(operations: &[OperationReport], now_ms: u64, is_cut_off: bool) -> Html {
    if operations.is_empty() {
        let hint = "Joins, drains, restarts and upgrades appear here, with the time at which they end.";
        return empty("Nothing is in progress.", &html! { p { (hint) } });
    }
    let row = |operation: &OperationReport| {
        vec![
            html! { (kind(&operation.kind)) @if let Some(node) = &operation.node { " of " (node) } },
            with_commands(&operation.text),
            end(operation.ends_at.as_deref(), now_ms),
            command_cell(operation.command.as_deref(), is_cut_off),
        ]
    };
    let rows: Vec<_> = operations.iter().take(ROWS).map(row).collect();
    html! {
        (table("Changes in progress", &["Change", "Progress", "Ends", "Command"], &rows))
        (rest(operations.len(), "portolan cluster status"))
    }
}

fn upstreams(upstreams: &[UpstreamReport], now_ms: u64) -> Html {
    let row = |upstream: &UpstreamReport| {
        let import = upstream.import.as_ref();
        vec![
            html! { (prefix_name(&upstream.prefix)) },
            html! { @if upstream.migrate { "migration from " } @else { (upstream.kind()) " of " } (upstream.url) },
            html! {
                @if let Some(error) = &upstream.error { (mark(Tone::Warning, error)) } @else { "ok" }
                @if let Some(at) = &upstream.current_as_of { br; small { "Last current " (time(at, now_ms)) } }
                @if let Some(failure) = &upstream.last_failure { br; small { "Last failure: " (failure) } }
            },
            html! { (import.map_or_else(|| "–".to_owned(), ToString::to_string)) },
            import.map_or_else(|| html! { "–" }, |import| end(import.ends_at.as_deref(), now_ms)),
        ]
    };
    table(
        "Upstreams",
        &["Prefix", "Registry", "State", "Import", "Ends"],
        &upstreams.iter().map(row).collect::<Vec<_>>(),
    )
}

/// The time at which something ends.
fn end(at: Option<&str>, now_ms: u64) -> Html {
    html! { @if let Some(at) = at { (time(at, now_ms)) " " small { (exact(at)) } } @else { "unknown" } }
}

fn kind(kind: &OpenEnum<OperationKind>) -> String {
    let name = match kind {
        OpenEnum::Known(OperationKind::Drain) => "Drain",
        OpenEnum::Known(OperationKind::Removal) => "Removal",
        OpenEnum::Known(OperationKind::Replacement) => "Replacement",
        OpenEnum::Known(OperationKind::Join) => "Join",
        OpenEnum::Known(OperationKind::Maintenance) => "Maintenance",
        OpenEnum::Known(OperationKind::VoteChange) => "Vote change",
        OpenEnum::Known(OperationKind::CaRotation) => "CA rotation",
        OpenEnum::Known(OperationKind::Upgrade) => "Upgrade",
        OpenEnum::Known(OperationKind::Drill) => "Drill",
        OpenEnum::Unknown(name) => return name.replace('_', " "),
    };
    name.to_owned()
}

/// Says that a list is not complete, and which command has all of it.
fn rest(total: usize, command: &str) -> Html {
    html! {
        @if let Some(more) = total.checked_sub(ROWS).filter(|more| *more > 0) {
            p { "and " (more) " more: " code { (command) } " lists them" }
        }
    }
}

/// The warnings, the most severe first, with the first step of their remedy.
fn issues(issues: &[IssueReport], is_cut_off: bool) -> Html {
    if issues.is_empty() {
        return empty("There are no warnings.", &html! { p { "No action is necessary." } });
    }
    let row = |issue: &IssueReport| {
        let (tone, severity) = match &issue.severity {
            OpenEnum::Known(severity @ Severity::Notice) => (Tone::Idle, severity.name()),
            OpenEnum::Known(severity @ Severity::Warning) => (Tone::Warning, severity.name()),
            OpenEnum::Known(severity @ Severity::Critical) => (Tone::Bad, severity.name()),
            OpenEnum::Unknown(severity) => (Tone::Idle, severity.as_str()),
        };
        vec![mark(tone, severity), with_commands(&issue.text), command_cell(issue.command.as_deref(), is_cut_off)]
    };
    let rows: Vec<_> = issues.iter().take(ROWS).map(row).collect();
    html! {
        (table("Warnings and notices", &["Severity", "Problem", "First step"], &rows))
        (rest(issues.len(), "portolan cluster status"))
    }
}

/// What each node has to copy, and what it receives. `copied_in`: the time until the queues are empty, in milliseconds.
fn queues(nodes: &[NodeReport], copied_in: &BTreeMap<String, u64>, now_ms: u64) -> Html {
    let copied_at = |node: &NodeReport| {
        let left_ms = copied_in.get(&node.name).filter(|_| node.load.as_ref().is_some_and(|load| load.queue > 0));
        left_ms.map(|left_ms| rfc3339(now_ms.saturating_add(*left_ms)))
    };
    let is_idle = |node: &NodeReport| node.load.as_ref().is_some_and(|load| load.queue + load.fetches == 0);
    let row = |node: &NodeReport| {
        let [waiting, copying, uploads] = match &node.load {
            Some(load) => {
                let waiting = format!("{} ({})", counted(load.queue, "blob"), size(load.queue_bytes));
                let waiting = if load.queue == 0 { "nothing".to_owned() } else { waiting };
                [waiting, counted(load.fetches, "blob"), load.uploads.to_string()]
            }
            None => ["unknown", "unknown", "unknown"].map(str::to_owned),
        };
        vec![
            html! { (node.name) },
            html! { code { (node.region) } },
            html! { (waiting) },
            html! { (copying) },
            if is_idle(node) {
                html! { "–" }
            } else {
                end(copied_at(node).as_deref(), now_ms)
            },
            html! { (uploads) },
        ]
    };
    let rows: Vec<_> = nodes.iter().take(ROWS).map(row).collect();
    html! {
        (table("Queues of the nodes", &["Node", "Region", "To copy", "Copying now", "Ends", "Open uploads"], &rows))
        (rest(nodes.len(), "portolan top"))
    }
}

/// `interval_ms`: time between two rounds; `None` while there is no leader for them.
fn garbage_collection(report: &GcReport, now_ms: u64, interval_ms: Option<u64>) -> Html {
    let trash = html! {
        (counted(report.trash_images, "image")) " and " (counted(report.trash_tags, "tag"))
        @if let Some(end) = &report.next_expiry { "; the next restore window ends " (time(end, now_ms)) }
    };
    let mut lines = vec![("State", collection_state(report, now_ms, interval_ms)), ("Trash", trash)];
    if let Some(since) = &report.since {
        let (last_day, last_month) = (size(report.freed_day_bytes), size(report.freed_month_bytes));
        let (all, blobs) = (size(report.freed_bytes), counted(report.freed_blobs, "blob"));
        lines.push((
            "Freed",
            html! {
                (last_day) " in 24 hours, " (last_month) " in 30 days, " (all) " in " (blobs) " since " (exact(since))
            },
        ));
    }
    if !report.pending_files.is_empty() {
        lines.push(("Files to delete", pending_files(report)));
    }
    if !report.unfinished_purges.is_empty() {
        lines.push(("Unfinished purges", unfinished_purges(report, now_ms)));
    }
    if !report.missing_pull_reports.is_empty() {
        lines.push(("Blocked rules", missing_pull_reports(report, now_ms)));
    }
    html! { (facts(&lines)) (trash_pulls(report, now_ms, interval_ms.is_none())) }
}

/// Whether blobs are collected, and when the next round has something to do.
fn collection_state(report: &GcReport, now_ms: u64, interval_ms: Option<u64>) -> Html {
    let is_cut_off = interval_ms.is_none();
    let due_since = report.due_since.as_ref().filter(|_| report.due > 0);
    html! {
        @if let Some(pause) = &report.pause {
            (mark(Tone::Warning, "paused")) " by " (pause.by) ", ends " (time(&pause.until, now_ms))
            @if !pause.reason.is_empty() { ": " (pause.reason) }
        } @else if let Some(wait) = report.waits().next() {
            (mark(Tone::Warning, "waiting")) " " (wait)
        } @else if !report.ready {
            (mark(Tone::Warning, "not ready")) " "
            @if report.since.is_none() {
                "It begins when the upgrade is finished: " (offered("portolan cluster upgrade finish", is_cut_off))
            } @else {
                "The leader repairs the manifests of the previous version first."
            }
        } @else if let Some(since) = due_since {
            (mark(Tone::Busy, "due")) " " (counted(report.due, "item")) " since " (exact(since))
            "; the next round removes them"
            @if let Some(interval_ms) = interval_ms { ", and begins within " (duration(interval_ms)) }
            ". To begin one now: " (offered("portolan gc run", is_cut_off))
        } @else {
            (mark(Tone::Good, "ready")) " Nothing is due."
        }
    }
}

fn pending_files(report: &GcReport) -> Html {
    html! {
        ul {
            @for pending in report.pending_files.iter().take(ROWS) {
                li {
                    (pending.node) ": "
                    @if pending.files == 0 {
                        // Only the node itself knows its damaged and cached files.
                        "an unknown number"
                    } @else {
                        (counted(pending.files, "file")) " (" (size(pending.bytes)) ")"
                    }
                    @if !pending.answers { " " (mark(Tone::Bad, "silent")) }
                }
            }
        }
    }
}

/// The purges that an operator has to repeat, with the nodes that they wait for.
fn unfinished_purges(report: &GcReport, now_ms: u64) -> Html {
    html! {
        ul {
            @for purge in report.unfinished_purges.iter().take(ROWS) {
                li {
                    code { (purge.image) }
                    @if !purge.waiting_for.is_empty() { " waits for " (purge.waiting_for.join(", ")) }
                    ", last request " (time(&purge.requested_at, now_ms)) "; to continue: "
                    (copyable(&format!("portolan image purge {} --reason retry", purge.image)))
                }
            }
        }
    }
}

/// The nodes that some rules wait for.
fn missing_pull_reports(report: &GcReport, now_ms: u64) -> Html {
    html! {
        "Rules with " code { "unused" } " or " code { "untagged" }
        " delete nothing until these nodes report their pulls:"
        ul {
            @for missing in report.missing_pull_reports.iter().take(ROWS) {
                li {
                    (missing.node)
                    @if let Some(since) = &missing.since {
                        ", last report " (time(since, now_ms))
                    } @else {
                        ", no report yet"
                    }
                }
            }
        }
    }
}

/// Images that somebody still needs although they are in the trash.
fn trash_pulls(report: &GcReport, now_ms: u64, is_cut_off: bool) -> Html {
    let rows = report.trash_pulls.iter().take(ROWS).map(|pull| {
        let command = format!("portolan gc restore {}", pull.image);
        vec![html! { code { (pull.image) } }, time(&pull.pulled_at, now_ms), offered(&command, is_cut_off)]
    });
    let rows: Vec<_> = rows.collect();
    html! {
        @if !rows.is_empty() {
            h3 { "Pulled although they are in the trash" }
            (table("Pulled images in the trash", &["Image", "Last pull", "Restore"], &rows))
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{garbage_collection, issues, offered, operations, queues};
    use portolan_registry::{GcReport, IssueReport, NodeReport, OperationReport};
    use serde::de::DeserializeOwned;
    use serde_json::{Value, json};

    /// 2025-11-21T11:20:31.999Z
    const NOW_MS: u64 = 1_763_724_031_999;

    fn list<T: DeserializeOwned>(entries: &[Value]) -> Vec<T> {
        entries.iter().map(|entry| serde_json::from_value(entry.clone()).unwrap()).collect()
    }

    fn check(text: &str, expected: &[&str]) {
        for words in expected {
            assert!(text.contains(words), "{words}: {text}");
        }
    }

    #[test]
    fn a_change_has_its_end_and_the_command_that_cancels_it() {
        let drain = json!({"kind": "drain", "node": "us-1", "text": "7 copies left; run `x`", "eta_ms": 245_000,
            "ends_at": "2025-11-21T11:24:36.999Z", "command": "portolan cluster drain us-1 --cancel"});
        let unknown = json!({"kind": "new_kind", "text": "<b>"});
        let text = operations(&list::<OperationReport>(&[drain, unknown]), NOW_MS, false).into_string();
        check(
            &text,
            &["Drain of us-1", "in 4 minutes", "2025-11-21 11:24 UTC", "data-copy=\"portolan cluster drain us-1"],
        );
        check(&text, &["run <code>x</code>", "new kind", "&lt;b&gt;", "unknown"]);
        check(&operations(&[], NOW_MS, false).into_string(), &["Nothing is in progress."]);
    }

    #[test]
    fn a_node_without_a_leader_says_where_a_change_works() {
        for (command, needs_leader) in [
            ("portolan cluster drain us-1 --cancel", true),
            ("portolan cluster token rm 8ckg2t4n", true),
            ("portolan cluster upgrade finish", true),
            ("portolan gc run", true),
            ("portolan cluster upgrade status", false),
            ("portolan cluster recover --rejoin", false),
            ("sudo systemctl start portolan", false),
        ] {
            let says_where =
                |is_cut_off| offered(command, is_cut_off).into_string().contains("at a node with a leader");
            assert_eq!((says_where(true), says_where(false)), (needs_leader, false), "{command}");
        }
    }

    #[test]
    fn an_issue_says_how_severe_it_is_and_what_to_do() {
        let issue =
            |severity: &str| json!({"name": "x", "severity": severity, "text": "eu is down", "command": "run it"});
        let reports: Vec<IssueReport> = list(&["critical", "warning", "notice", "fatal"].map(issue));
        let text = issues(&reports, false).into_string();
        check(
            &text,
            &["mark bad", " critical</span>", " warning</span>", " notice</span>", " fatal</span>", "Copy run it"],
        );
        let many = vec![reports[1].clone(); 53];
        check(&issues(&many, false).into_string(), &["and 3 more"]);
        check(&issues(&[], false).into_string(), &["There are no warnings."]);
    }

    #[test]
    fn the_queue_of_a_silent_node_is_unknown() {
        let node = |name: &str, load: Value| {
            json!({"id": 1, "name": name, "region": "eu", "role": "full", "voter": true, "state": "up",
                "version": "0.2.0", "load": load})
        };
        let load = json!({"requests": 0, "faults": 0, "received_bytes": 0, "sent_bytes": 0, "queue": 2,
            "queue_bytes": 3_000_000, "fetches": 1, "uploads": 4});
        let nodes: Vec<NodeReport> = list(&[node("eu-1", load), node("eu-2", Value::Null)]);
        let table = |copied_in: &[(&str, u64)]| {
            let copied_in = copied_in.iter().map(|(name, left_ms)| ((*name).to_owned(), *left_ms)).collect();
            queues(&nodes, &copied_in, NOW_MS).into_string()
        };
        check(&table(&[("eu-1", 245_000)]), &["2 blobs (3.0 MB)", ">1 blob<", ">in 4 minutes<", ">4<", "eu-2"]);
        assert_eq!([table(&[]), table(&[("eu-1", 0)])].map(|text| text.matches(">unknown<").count()), [5, 4]);
    }

    #[test]
    fn the_garbage_collection_says_what_it_waits_for() {
        let idle = json!({"ready": true, "pause": null, "since": "2025-11-01T00:00:00.000Z", "freed_blobs": 1,
            "freed_bytes": 2_000_000, "freed_day_bytes": 0, "freed_month_bytes": 1_000_000, "trash_images": 2,
            "trash_tags": 1, "next_expiry": "2025-11-24T11:20:32.000Z", "due": 0, "due_since": null,
            "pending_files": [], "unfinished_purges": [], "trash_pulls": [], "missing_pull_reports": []});
        let pause = json!({"until": "2025-11-21T13:20:32.000Z", "by": "olga", "reason": "<backup>"});
        let pending = json!([{"node": "eu-1", "files": 2, "bytes": 5_000, "answers": false}]);
        let pull = json!([{"image": "team/app@sha256:ab", "pulled_at": "2025-11-21T11:19:31.000Z"}]);
        let missing = json!([{"node": "us-1", "since": null}]);
        let purge = json!([{"image": "team/app@sha256:cd", "requested_at": "2025-11-21T11:19:31.000Z",
            "waiting_for": ["ap-1", "ap-2"]}]);
        for (field, value, expected) in [
            (
                "due",
                json!(0),
                &[
                    "Nothing is due.",
                    "2 images and 1 tag",
                    "in 3 days",
                    "1.0 MB in 30 days, 2.0 MB in 1 blob since 2025-11-01",
                ][..],
            ),
            ("pause", pause, &["paused</span> by olga, ends", "in 2 hours", "&lt;backup&gt;"]),
            ("ready", json!(false), &["not ready", "The leader repairs"]),
            ("due_since", json!("2025-11-21T10:00:00.000Z"), &["Nothing is due."]),
            ("pending_files", pending, &["eu-1: 2 files (5.0 kB)", "silent"]),
            ("trash_pulls", pull, &["portolan gc restore team/app@sha256:ab", "1 minute ago"]),
            ("missing_pull_reports", missing, &["us-1, no report yet"]),
            (
                "unfinished_purges",
                purge,
                &["waits for ap-1, ap-2", "1 minute ago", "Copy portolan image purge team/app@sha256:cd"],
            ),
        ] {
            let mut report = idle.clone();
            report[field] = value;
            let report: GcReport = serde_json::from_value(report).unwrap();
            check(&garbage_collection(&report, NOW_MS, Some(600_000)).into_string(), expected);
        }
        let due = json!({"due": 1_204, "due_since": "2025-11-21T10:00:00.000Z"});
        let mut report = idle;
        report.as_object_mut().unwrap().extend(due.as_object().unwrap().clone());
        let report: GcReport = serde_json::from_value(report).unwrap();
        check(
            &garbage_collection(&report, NOW_MS, Some(600_000)).into_string(),
            &["1,204 items", "begins within 10 minutes", "Copy portolan gc run"],
        );
    }
}
