//! The audit log of one node, page by page.

use super::entry::AuditEntry;
use crate::client::{ClientError, NodeClient};
use crate::member_client::MemberClient;
use portolan_api::endpoints::audit::{READ_AUDIT, READ_AUDIT_HEADS};
use portolan_registry::{AuditFilter, FormerMember};
use portolan_units::time::parse_moment;
use serde::Serialize;
use std::collections::VecDeque;

/// Number of lines in one request.
const PAGE: usize = 2_000;

/// The log of a node, and the position in it.
pub(super) struct NodeLog {
    pub(super) member: MemberClient,
    /// Number of the last requested line; `None` before the first request.
    after: Option<u64>,
    /// Number of the oldest line that the node still has.
    pub(super) first: u64,
    entries: VecDeque<AuditEntry>,
    is_at_end: bool,
}

/// The logs of all nodes of the cluster.
///
/// # Errors
/// The node does not answer, or refuses to show the status of the cluster.
pub(super) async fn node_logs(client: &NodeClient) -> Result<Vec<NodeLog>, ClientError> {
    let cluster = client.cluster().await?.data;
    let logs = cluster.nodes.iter().map(|node| NodeLog::new(MemberClient::new(client, &cluster, node)));
    Ok(logs.collect())
}

/// A node whose audit log a command has not read, or only in part.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct UnreadLog {
    pub(super) node: String,
    pub(super) reason: String,
    /// Whether the node has left the cluster, so that no later command can read its log either.
    pub(super) former: bool,
    /// Whether the command has read the log, which lacks lines in the searched time.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) has_gaps: bool,
}

/// The nodes that were members at some time since `since_ms`, and have left.
pub(super) async fn former_members(client: &NodeClient, since_ms: u64) -> Result<Vec<UnreadLog>, ClientError> {
    let former = client.call(&READ_AUDIT_HEADS, &[]).await?.data.former;
    let of_period = former.into_iter().filter(|member| parse_moment(&member.removed_at) >= Some(since_ms));
    let unread = |FormerMember { node, removed_at }| UnreadLog {
        node,
        reason: format!("it left the cluster at {removed_at}, and its log is in its data folder"),
        former: true,
        has_gaps: false,
    };
    Ok(of_period.map(unread).collect())
}

impl NodeLog {
    pub(super) const fn new(member: MemberClient) -> Self {
        Self { member, after: None, first: 0, entries: VecDeque::new(), is_at_end: false }
    }

    /// Requests the next lines that match a filter, which may be none. After an error, the log counts as ended.
    ///
    /// # Errors
    /// The node does not answer, or refuses to show its log.
    pub(super) async fn next_page(&mut self, filter: &AuditFilter) -> Result<Vec<String>, ClientError> {
        self.is_at_end = true;
        let parameters = AuditFilter { after: self.after, n: PAGE, ..filter.clone() }.parameters();
        let parameters: Vec<_> = parameters.iter().map(|(name, value)| (*name, value.as_str())).collect();
        let page = self.member.read(&READ_AUDIT, &parameters).await?;
        // A node reads fewer lines only at the end of its log. A further request would find the line about this one,
        // and so on for ever.
        self.is_at_end = page.next.saturating_sub(self.after.unwrap_or_default()) < PAGE as u64;
        self.after = Some(page.next).filter(|next| *next > 0);
        self.first = page.first;
        Ok(page.lines)
    }

    /// Whether there are no further lines until [`Self::resume`].
    pub(super) const fn is_at_end(&self) -> bool {
        self.is_at_end
    }

    /// Whether [`Self::fill`] has something to do.
    pub(super) fn needs_page(&self) -> bool {
        self.entries.is_empty() && !self.is_at_end
    }

    /// Requests pages until there is an entry, or the end of the log. Returns whether the node was asked.
    ///
    /// # Errors
    /// Those of [`Self::next_page`].
    pub(super) async fn fill(&mut self, filter: &AuditFilter) -> Result<bool, ClientError> {
        let is_asked = self.needs_page();
        while self.needs_page() {
            let lines = self.next_page(filter).await?;
            self.entries.extend(lines.into_iter().map(AuditEntry::parse));
        }
        Ok(is_asked)
    }

    /// Time of the next entry, if [`Self::fill`] has found one.
    pub(super) fn next_time(&self) -> Option<&str> {
        self.entries.front().map(|entry| entry.time.as_str())
    }

    pub(super) fn take(&mut self) -> Option<AuditEntry> {
        self.entries.pop_front()
    }

    /// Looks for lines that were added since the end was reached.
    pub(super) const fn resume(&mut self) {
        self.is_at_end = false;
    }
}
