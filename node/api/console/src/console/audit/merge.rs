//! Searches the logs of several nodes, and merges their lines into one page.

use super::search::{AuditPosition, AuditSearch, FoundAuditLines};
use crate::console::client::ApiClient;
use crate::console::refusal::PageRefusal;
use futures::{StreamExt, stream};
use http::StatusCode;
use portolan_registry::{ClusterReport, NodeReport};
use std::cmp::Reverse;
use std::time::Duration;
use tokio::time::timeout;

/// Number of logs that are searched at the same time. A response has up to 8 MiB.
const PARALLEL: usize = 8;
/// Time for the search in one of several logs.
const SEARCH_TIME: Duration = Duration::from_secs(10);

pub(super) struct MergedAuditLines {
    pub(super) found: FoundAuditLines,
    /// The nodes whose lines are missing.
    pub(super) unread: Vec<String>,
}

/// Fails if the search is invalid, or if it selects one log and that cannot be read.
pub(super) async fn search_nodes(
    api: &ApiClient,
    search: &AuditSearch<'_>,
    cluster: &ClusterReport,
) -> Result<MergedAuditLines, PageRefusal> {
    let (mut pages, mut unread) = (Vec::new(), Vec::new());
    if !search.node.is_empty() {
        // Within one log, the id decides nothing.
        return Ok(MergedAuditLines { found: search.run(api, 0).await?, unread });
    }
    let searches: Vec<_> = cluster.nodes.iter().map(|node| search_node(api, search, node)).collect();
    let results: Vec<_> = stream::iter(searches).buffered(PARALLEL).collect().await;
    for (node, result) in cluster.nodes.iter().zip(results) {
        match result {
            Some(Ok(page)) => pages.push(page),
            Some(Err(refusal)) if refusal.status == StatusCode::BAD_REQUEST => return Err(refusal),
            _ => unread.push(node.name.clone()),
        }
    }
    Ok(MergedAuditLines { found: merge(pages), unread })
}

async fn search_node(
    api: &ApiClient,
    search: &AuditSearch<'_>,
    node: &NodeReport,
) -> Option<Result<FoundAuditLines, PageRefusal>> {
    timeout(SEARCH_TIME, search.at(&node.name).run(api, node.id)).await.ok()
}

fn merge(pages: Vec<FoundAuditLines>) -> FoundAuditLines {
    // Beyond the end of the shortest search, the lines of its node are unknown.
    let end = pages.iter().filter_map(|page| page.next).max();
    let mut lines: Vec<_> = pages.into_iter().flat_map(|page| page.lines).collect();
    lines.retain(|line| AuditPosition::of(line).is_none_or(|position| Some(position) >= end));
    // Damaged lines come first.
    lines.sort_by_cached_key(|line| AuditPosition::of(line).map(Reverse));
    FoundAuditLines::page(lines, end)
}
