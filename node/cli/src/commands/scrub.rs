//! `portolan scrub`: requests a scrub, and shows its progress on all nodes.

mod display;

use super::formatting::{age, distance, grouped, now_ms};
use super::rpo::require_copies;
use super::terminal::{Colour, align_right, paint, print_line, render_marked_table, table};
use crate::cli::ScrubArgs;
use crate::client::{ClientError, NodeClient};
use crate::member_client::MemberClient;
use display::ScrubDisplay;
use futures::future::join_all;
use portolan_api::endpoints::rpo::READ_RPO;
use portolan_api::endpoints::scrub::{READ_SCRUB, REQUEST_SCRUB};
use portolan_meta::row::NodeRole;
use portolan_process::error::CommandError;
use portolan_registry::{RpoReport, ScrubReport};
use portolan_units::time::parse_moment;
use serde::Serialize;
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Interval between two requests to the nodes.
const UPDATE_INTERVAL: Duration = Duration::from_secs(1);
/// Time after which the command does not wait for nodes with unknown progress any more, if all others are done.
const SILENT_AFTER: Duration = Duration::from_secs(30);
/// Time in which each node learns that another one has removed a damaged copy.
const COUNTED_WITHIN: Duration = Duration::from_secs(2);

/// Some nodes may not have checked their copies yet.
#[derive(Debug, thiserror::Error)]
#[error("these nodes may not have checked their copies yet: {}", .0.join(", "))]
struct UncheckedNodes(Vec<String>);

/// The node does not know yet whether each damaged blob has another copy.
#[derive(Debug, thiserror::Error)]
#[error("the scrub has found damage, and the node has not counted the remaining copies yet; run `portolan rpo` later")]
struct UncountedLosses;

/// The scrub of all nodes.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
struct ScrubOverview {
    nodes: Vec<ScrubReport>,
    /// The other nodes, each with the reason why its progress is unknown.
    unknown: BTreeMap<String, String>,
}

/// Shows the progress of the scrub. With `--now`, requests one and waits for its end.
///
/// # Errors
/// Fails if the given node refuses the request or does not answer, if another one may not have carried it out, or if a
/// blob has no copy left.
pub async fn run(args: &ScrubArgs) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&args.query.server)?;
    if !args.now {
        return print(&ScrubOverview::read(&nodes(&client).await?).await?, args.query.json);
    }
    let requested = client.call(&REQUEST_SCRUB, &[]).await?.data;
    let overview = wait(&nodes(&client).await?, &requested, args.query.json).await?;
    print(&overview, args.query.json)?;

    let losses = losses(&client, &overview).await?;
    require_copies(&losses)?;
    if losses.incomplete && overview.has_damage() {
        return Err(CommandError::Recovery(Box::new(UncountedLosses)));
    }
    if overview.unknown.is_empty() {
        Ok(())
    } else {
        Err(CommandError::Recovery(Box::new(UncheckedNodes(overview.unknown.into_keys().collect()))))
    }
}

/// Reads which blobs have no copy left. A node counts a blob as lost a moment after the removal of its last copy.
async fn losses(client: &NodeClient, overview: &ScrubOverview) -> Result<RpoReport, ClientError> {
    let began = Instant::now();
    loop {
        let report = client.call(&READ_RPO, &[]).await?.data;
        let limit = if report.incomplete { SILENT_AFTER } else { COUNTED_WITHIN };
        if !overview.has_damage() || began.elapsed() >= limit {
            return Ok(report);
        }
        sleep(UPDATE_INTERVAL).await;
    }
}

/// The nodes that store copies.
async fn nodes(client: &NodeClient) -> Result<Vec<MemberClient>, ClientError> {
    let cluster = client.cluster().await?.data;
    let full = cluster.nodes.iter().filter(|node| node.role == NodeRole::Full);
    Ok(full.map(|node| MemberClient::new(client, &cluster, node)).collect())
}

/// Waits until all nodes have carried out a request, except those whose progress stays unknown.
async fn wait(nodes: &[MemberClient], requested: &ScrubReport, json: bool) -> Result<ScrubOverview, CommandError> {
    let mut display = ScrubDisplay::new(json);
    let mut last_progress = Instant::now();
    loop {
        let overview = ScrubOverview::read(nodes).await?;
        if !overview.nodes.iter().all(|node| is_done(node, requested)) {
            last_progress = Instant::now();
        } else if overview.unknown.is_empty() || last_progress.elapsed() >= SILENT_AFTER {
            display.finish();
            return Ok(overview);
        }
        display.show(&overview.nodes)?;
        sleep(UPDATE_INTERVAL).await;
    }
}

/// Whether a node has carried out a request. At first, it may not know the request.
fn is_done(node: &ScrubReport, requested: &ScrubReport) -> bool {
    // Times in this format sort as text.
    node.requested_at >= requested.requested_at && !node.pending
}

impl ScrubOverview {
    fn has_damage(&self) -> bool {
        self.nodes.iter().any(|node| node.damaged > 0)
    }

    async fn read(nodes: &[MemberClient]) -> Result<Self, ClientError> {
        let requests = nodes.iter().map(|node| node.read(&READ_SCRUB, &[]));
        let mut overview = Self::default();
        for (node, answer) in nodes.iter().zip(join_all(requests).await) {
            match answer {
                Ok(report) => overview.nodes.push(report),
                Err(error) if error.is_denial() => return Err(error),
                Err(error) => {
                    overview.unknown.insert(node.name.clone(), error.reason());
                }
            }
        }
        Ok(overview)
    }
}

fn print(overview: &ScrubOverview, json: bool) -> Result<(), CommandError> {
    let text =
        if json { serde_json::to_string(overview).map_err(io::Error::other)? } else { render(overview, now_ms()) };
    Ok(print_line(&text)?)
}

fn render(overview: &ScrubOverview, now_ms: u64) -> String {
    let mut rows = table(&["NODE", "COPIES", "CHECKED", "DAMAGED", "READY IN", "LAST CHECK"]);
    for node in &overview.nodes {
        let left = left_ms(node, now_ms).map(age);
        let last = node.finished_at.as_ref().map(|at| format!("{} ago", distance(at, now_ms)));
        rows.add_row([
            node.node.clone(),
            grouped(node.copies),
            grouped(node.checked),
            grouped(node.damaged),
            left.unwrap_or_else(|| "-".to_owned()),
            last.unwrap_or_else(|| "-".to_owned()),
        ]);
    }
    align_right(&mut rows, 1..5);
    let mut text = render_marked_table(&rows, |row| overview.nodes.get(row).is_some_and(|node| node.damaged > 0));
    for (index, (name, reason)) in overview.unknown.iter().enumerate() {
        let gap = if index == 0 { "\n\n" } else { "\n" };
        let label = paint("warning:", Colour::Bad);
        text.push_str(&format!("{gap}{label} the progress of {name} is unknown: {reason}"));
    }
    text
}

/// The remaining time of the current pass at its speed so far; `None` if there is none, or if it has just begun.
fn left_ms(node: &ScrubReport, now_ms: u64) -> Option<u64> {
    let elapsed_ms = now_ms.saturating_sub(parse_moment(node.started_at.as_ref()?)?);
    let left = node.copies.saturating_sub(node.checked);
    elapsed_ms.saturating_mul(left).checked_div(node.checked)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{BTreeMap, MemberClient, NodeClient, ScrubOverview, ScrubReport, is_done, render, wait};
    use crate::commands::retention::tests::NOW_MS;
    use crate::fake_node::{error_body, serve};
    use std::sync::atomic::{AtomicUsize, Ordering};

    /// A node that has checked half of its copies in an hour.
    fn running() -> ScrubReport {
        ScrubReport {
            node: "eu-1".to_owned(),
            copies: 2_408,
            checked: 1_204,
            checked_bytes: 12_000_000,
            damaged: 1,
            started_at: Some("2026-12-18T11:00:00.000Z".to_owned()),
            finished_at: None,
            requested_at: Some("2026-12-18T11:00:00.000Z".to_owned()),
            pending: true,
        }
    }

    fn complete() -> ScrubReport {
        let finished_at = Some("2026-12-16T12:00:00.000Z".to_owned());
        ScrubReport { node: "us-1".to_owned(), damaged: 0, started_at: None, finished_at, pending: false, ..running() }
    }

    fn done_on_eu() -> ScrubReport {
        ScrubReport { node: "eu-1".to_owned(), ..complete() }
    }

    #[test]
    fn each_node_has_a_line_with_the_end_of_its_check() {
        let unknown = [("ap-1".to_owned(), "it does not answer".to_owned())].into();
        let overview = ScrubOverview { nodes: vec![running(), complete()], unknown };
        let text = render(&overview, NOW_MS);
        let want = "
 NODE  COPIES  CHECKED  DAMAGED  READY IN  LAST CHECK
 eu-1   2,408    1,204        1       60m  -
 us-1   2,408    1,204        0         -  2d ago

warning: the progress of ap-1 is unknown: it does not answer";
        assert_eq!(text.lines().map(str::trim_end).fold(String::new(), |all, line| all + "\n" + line), want);
    }

    #[test]
    fn a_node_that_does_not_know_the_request_yet_is_not_done() {
        let later = ScrubReport { requested_at: Some("2026-12-18T12:00:00.000Z".to_owned()), ..running() };
        for (node, requested, expected) in [
            (complete(), running(), true),
            (running(), running(), false),
            (complete(), later.clone(), false),
            (ScrubReport { requested_at: None, ..complete() }, running(), false),
            (ScrubReport { pending: false, ..later }, running(), true),
        ] {
            assert_eq!(is_done(&node, &requested), expected, "{node:?} {requested:?}");
        }
    }

    #[tokio::test]
    async fn a_wait_ends_with_the_last_node() {
        let requests = AtomicUsize::new(0);
        let slow = serve(move |_| {
            let is_running = requests.fetch_add(1, Ordering::Relaxed) == 0;
            let report = ScrubReport { pending: is_running, ..complete() };
            (200, serde_json::to_string(&report).unwrap())
        });
        let fast = serve(|_| (200, serde_json::to_string(&done_on_eu()).unwrap()));
        let node = |name: &str, address: &str| MemberClient {
            name: name.to_owned(),
            given: NodeClient::new(address).unwrap(),
            direct: None,
        };
        let nodes = [node("us-1", &slow), node("eu-1", &fast)];
        let overview = wait(&nodes, &running(), true).await.unwrap();
        assert_eq!(overview, ScrubOverview { nodes: vec![complete(), done_on_eu()], unknown: BTreeMap::new() });
        // The address of `ap-1` is that of another node from here.
        let overview = ScrubOverview::read(&[node("ap-1", &fast)]).await.unwrap();
        assert_eq!((overview.nodes.len(), overview.unknown.len()), (0, 1));
        let refusing = serve(|_| (403, error_body("DENIED", "you lack the role operator")));
        let error = wait(&[node("eu-1", &refusing)], &running(), true).await.unwrap_err().to_string();
        assert!(error.contains("you lack the role operator"), "{error}");
    }
}
