//! The audit logs of all nodes or of one, the newest lines first.

mod line;
mod merge;
mod search;

use super::address::AUDIT;
use super::call::PageCall;
use super::frame::ConsolePage;
use super::parts::{Tone, choice, empty, field, filter, next_page, notice, section, submit, table};
use super::repo_parts::listed;
use super::serve::{PageResult, get_page, reasons};
use super::state::{ConsoleSection, ConsoleState};
use super::times::time;
use axum::Router;
use http::StatusCode;
use line::ShownAuditLine;
use maud::{Html, html};
use merge::MergedAuditLines;
use portolan_api::endpoints::audit::{READ_AUDIT, READ_AUDIT_HEADS};
use portolan_api::endpoints::cluster::READ_CLUSTER;
use portolan_registry::{AccessMode, AuditHeadsReport, ClusterReport, DecisionKind, NodeReport};
use search::{AuditSearch, FoundAuditLines, PERIODS};
use std::sync::Arc;

pub(crate) const SECTION: ConsoleSection =
    ConsoleSection { title: "Audit", address: AUDIT, needs: Some(&READ_AUDIT.route) };

/// Number of nodes in the list of logs.
const LISTED_NODES: usize = 60;

pub(crate) fn routes() -> Router<ConsoleState> {
    Router::new().route(AUDIT, get_page(show))
}

/// `GET /ui/audit[?principal=&repo=&decision=&node=&since=][&until=&at=&before=]`. The last three are the position of a
/// further page.
async fn show(call: Arc<PageCall>) -> PageResult {
    let now_ms = call.registry.now_ms();
    let search = AuditSearch::of(&call.query, now_ms);
    let heads = call.api.call(&READ_AUDIT_HEADS, &[]).await?;
    let cluster = call.api.call(&READ_CLUSTER, &[]).await?;
    let (status, lines) = match merge::search_nodes(&call.api, &search, &cluster).await {
        Ok(MergedAuditLines { found, unread }) => {
            (StatusCode::OK, html! { (missing_logs(&unread)) (lines(&found, &search, call.registry.access.mode())) })
        }
        // The person can correct the values, or select another node.
        Err(refusal) => (refusal.status, notice(Tone::Bad, &reasons(&refusal))),
    };
    let content = html! {
        (conditions(&search, &cluster.nodes))
        (lines)
        (section("Logs of the nodes", &logs(&cluster, &heads, &search, now_ms)))
    };
    Ok(ConsolePage::new("Audit log", content).with_status(status).into())
}

fn missing_logs(nodes: &[String]) -> Html {
    let text = html! { p { "The lines of " (listed(nodes)) " are missing. Select a node to read only its log." } };
    html! { @if !nodes.is_empty() { (notice(Tone::Warning, &text)) } }
}

/// The form that selects lines.
fn conditions(search: &AuditSearch<'_>, nodes: &[NodeReport]) -> Html {
    let nodes = nodes.iter().map(|node| (node.name.as_str(), node.name.as_str()));
    let nodes: Vec<_> = [("", "All")].into_iter().chain(nodes).collect();
    let decisions = DecisionKind::ALL.map(|kind| (kind.name(), kind.name()));
    let decisions: Vec<_> = [("", "All")].into_iter().chain(decisions).collect();
    let periods = PERIODS.map(|(name, text, _)| (name, text));
    filter(
        AUDIT,
        &html! {
            (field("User or robot", "principal", search.principal, ""))
            (field("Repository", "repo", search.repo, "Also a prefix, such as team"))
            (choice("Decision", "decision", &decisions, search.decision))
            (choice("Node", "node", &nodes, search.node))
            (choice("Time", "since", &periods, search.period))
            (submit("Show lines"))
        },
    )
}

fn lines(found: &FoundAuditLines, search: &AuditSearch<'_>, mode: AccessMode) -> Html {
    let hint = match (mode, found.next) {
        (AccessMode::Open, _) => html! {
            "In the mode " code { "open" } ", nodes record no requests. Run " code { "portolan access rehearse" }
            " to record them."
        },
        (_, Some(_)) => {
            html! { "The search has not reached the end of the selected time. The next page continues it." }
        }
        (_, None) => html! { "Select a longer time, or fewer conditions." },
    };
    html! {
        @if found.lines.is_empty() {
            (empty("No such requests", &html! { p { (hint) } }))
        } @else {
            (table("Requests, the newest first", &ShownAuditLine::COLUMNS, &rows(&found.lines)))
        }
        @if let Some(next) = found.next { (next_page(&search.address(AUDIT, Some(next)))) }
    }
}

fn rows(lines: &[ShownAuditLine]) -> Vec<Vec<Html>> {
    lines.iter().map(ShownAuditLine::cells).collect()
}

/// The nodes, with links to the same search in their consoles, which may work while this node cannot reach them.
fn logs(cluster: &ClusterReport, heads: &AuditHeadsReport, search: &AuditSearch<'_>, now_ms: u64) -> Html {
    let row = |node: &NodeReport| {
        let head = heads.heads.iter().find(|head| head.node == node.name);
        vec![
            html! {
                @if node.id == cluster.asked {
                    (node.name) " (this page)"
                } @else if let Some(page) = page_of(node) {
                    a href=(search.address(&page, None)) { (node.name) }
                } @else {
                    (node.name)
                }
            },
            html! { @if let Some(head) = head { (time(&head.at, now_ms)) } @else { "not yet" } },
        ]
    };
    let rows: Vec<_> = cluster.nodes.iter().take(LISTED_NODES).map(row).collect();
    html! {
        p {
            "Each node has a log of its own. " code { "portolan audit" } " shows all of them, and "
            code { "portolan audit verify" } " checks that nobody has changed them."
        }
        (table("Logs of the nodes", &["Node", "Proven until"], &rows))
    }
}

/// The address of this page at another node.
fn page_of(node: &NodeReport) -> Option<String> {
    let registry = node.registry.as_ref()?;
    let is_web = registry.starts_with("https://") || registry.starts_with("http://");
    is_web.then(|| format!("{}{AUDIT}", registry.trim_end_matches('/')))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{AuditSearch, FoundAuditLines, ShownAuditLine, conditions, lines, logs};
    use portolan_api::query::Query;
    use portolan_registry::{AccessMode, AuditHeadReport, AuditHeadsReport, ClusterReport};
    use serde_json::{Value, json};

    #[test]
    fn the_form_has_the_selected_values() {
        let query = Query::parse("principal=%22%3E%3Cb%3E&repo=team&decision=late&since=7d");
        let form = conditions(&AuditSearch::of(&query, 0), &[]).into_string();
        for words in ["value=\"&quot;&gt;&lt;b&gt;\"", "value=\"late\" selected", "value=\"7d\" selected"] {
            assert!(form.contains(words), "{words}: {form}");
        }
    }

    #[test]
    fn an_empty_page_says_what_to_do_next() {
        let query = Query::parse("since=7d");
        let search = AuditSearch::of(&query, 1_000);
        let page = |mode, is_last: bool, line: Option<&str>| {
            let lines_found = line.map(ShownAuditLine::parse).into_iter().collect();
            let next = (!is_last).then_some(search.position);
            lines(&FoundAuditLines { lines: lines_found, next }, &search, mode).into_string()
        };
        assert!(page(AccessMode::Open, true, None).contains("portolan access rehearse"));
        assert!(page(AccessMode::Enforce, true, None).contains("Select a longer time"));
        let unfinished = page(AccessMode::Enforce, false, None);
        assert!(unfinished.contains("The next page continues it") && unfinished.contains("rel=\"next\""));
        let found = page(AccessMode::Enforce, true, Some(r#"{"action":"audit.begin"}"#));
        assert!(found.contains("audit.begin") && !found.contains("No such requests"), "{found}");
    }

    #[test]
    fn only_web_addresses_of_other_nodes_are_links() {
        let node = |id: u64, registry: &str| -> Value {
            json!({"id": id, "name": format!("n{id}"), "region": "eu", "role": "full", "voter": true, "state": "up",
                "version": "0.2.0", "registry": registry})
        };
        let nodes = [node(1, "http://a:5000"), node(2, "http://b:5000"), node(3, "javascript:alert(1)")];
        let cluster = json!({"epoch": 0, "term": 1, "leader": 1, "asked": 1, "nodes": nodes});
        let cluster: ClusterReport = serde_json::from_value(cluster).unwrap();
        let at = "1970-01-01T00:00:00.000Z".to_owned();
        let head = AuditHeadReport { node: "n2".to_owned(), sequence: 7, hash: String::new(), at };
        let query = Query::parse("principal=ci");
        let heads = AuditHeadsReport { node: None, heads: vec![head], former: Vec::new() };
        let text = logs(&cluster, &heads, &AuditSearch::of(&query, 60_000), 60_000).into_string();
        assert!(text.contains("href=\"http://b:5000/ui/audit?principal=ci&amp;since=1h\""), "{text}");
        assert!(text.contains("1 minute ago") && text.contains("not yet"), "{text}");
        assert_eq!((text.matches("href=").count(), text.contains("javascript:")), (1, false), "{text}");
    }
}
