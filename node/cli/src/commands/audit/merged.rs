//! The audit logs of all nodes, merged by time.

use super::entry::AuditEntry;
use super::node_log::{NodeLog, UnreadLog};
use crate::client::ClientError;
use futures::future::join_all;
use portolan_registry::AuditFilter;
use portolan_units::text::printable;
use std::collections::BTreeMap;

/// The logs of several nodes as one.
pub(super) struct MergedLog {
    nodes: Vec<NodeLog>,
    former: Vec<UnreadLog>,
    filter: AuditFilter,
    /// The last problem of each node.
    problems: BTreeMap<String, String>,
    /// Problems that were not printed yet, with the names of their nodes.
    new_problems: Vec<String>,
    first_error: Option<ClientError>,
    /// For each node whose log lacks lines, the time of the last line that says so.
    gaps: BTreeMap<String, String>,
}

impl MergedLog {
    pub(super) fn new(nodes: Vec<NodeLog>, former: Vec<UnreadLog>, filter: AuditFilter) -> Self {
        let new_problems = former.iter().map(|log| format!("no audit log of {}: {}", log.node, log.reason)).collect();
        Self {
            nodes,
            former,
            filter,
            problems: BTreeMap::new(),
            new_problems,
            first_error: None,
            gaps: BTreeMap::new(),
        }
    }

    /// Returns the oldest entry. `None`: there are no further ones now.
    pub(super) async fn next(&mut self) -> Option<AuditEntry> {
        if self.nodes.iter().any(NodeLog::needs_page) {
            let filter = &self.filter;
            let filled = join_all(self.nodes.iter_mut().map(|node| node.fill(filter))).await;
            for (at, result) in filled.into_iter().enumerate() {
                let name = self.nodes[at].member.name.clone();
                match result {
                    Ok(true) => drop(self.problems.remove(&name)),
                    Ok(false) => {}
                    Err(error) => {
                        self.note(&name, &error.to_string());
                        self.first_error.get_or_insert(error);
                    }
                }
            }
        }
        let with_entry = self.nodes.iter_mut().filter(|node| node.next_time().is_some());
        let oldest = with_entry.min_by(|one, other| one.next_time().cmp(&other.next_time()))?;
        let entry = oldest.take()?;

        if entry.marks_gap() {
            self.gaps.insert(oldest.member.name.clone(), entry.time.clone());
        }
        Some(entry)
    }

    /// Like [`Self::next`], without the lines that only mark a gap. [`Self::finish`] still reports the gap.
    pub(super) async fn next_request(&mut self) -> Option<AuditEntry> {
        loop {
            let entry = self.next().await?;
            if !entry.marks_gap() {
                return Some(entry);
            }
        }
    }

    /// Looks for lines that were added since the end was reached, and asks silent nodes again.
    pub(super) fn resume(&mut self) {
        self.nodes.iter_mut().for_each(NodeLog::resume);
    }

    /// Prints new problems to standard error, so that they do not mix with lines for programs.
    pub(super) fn print_problems(&mut self) {
        for problem in self.new_problems.drain(..) {
            eprintln!("portolan: {problem}");
        }
    }

    /// Returns the logs that were not read, or lack lines. Fails if no node has answered.
    pub(super) fn finish(self) -> Result<Vec<UnreadLog>, ClientError> {
        match self.first_error {
            Some(error) if self.problems.len() == self.nodes.len() => Err(error),
            _ => {
                let silent = self.problems.into_iter().map(|(node, reason)| UnreadLog {
                    node,
                    reason,
                    former: false,
                    has_gaps: false,
                });
                let partial = self.gaps.into_iter().map(|(node, time)| UnreadLog {
                    node,
                    reason: format!("the node has lost lines, most recently at {}", printable(&time)),
                    former: false,
                    has_gaps: true,
                });
                Ok(silent.chain(partial).chain(self.former).collect())
            }
        }
    }

    fn note(&mut self, node: &str, problem: &str) {
        if self.problems.insert(node.to_owned(), problem.to_owned()).as_deref() != Some(problem) {
            self.new_problems.push(format!("no audit log of {node}: {problem}"));
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{AuditFilter, MergedLog, NodeLog, UnreadLog};
    use crate::client::NodeClient;
    use crate::fake_node::serve;
    use crate::member_client::MemberClient;
    use serde_json::{Value, json};

    fn log_of(name: &str, line: &Value) -> NodeLog {
        let page = json!({"node": name, "lines": [line.to_string()], "next": 1, "first": 1}).to_string();
        let given = NodeClient::new(&serve(move |_| (200, page.clone()))).unwrap();
        NodeLog::new(MemberClient { name: name.to_owned(), given, direct: None })
    }

    #[tokio::test]
    async fn a_log_that_has_lost_lines_counts_as_incomplete() {
        let time = "2026-12-24T06:20:11.042Z";
        let nodes = vec![
            log_of("eu-1", &json!({"time": time, "action": "audit.lost", "events": 7})),
            log_of("us-1", &json!({"time": time, "action": "manifest.read"})),
            log_of("ap-1", &json!({"time": time, "action": "audit.begin", "lines_lost": true})),
        ];
        let mut log = MergedLog::new(nodes, Vec::new(), AuditFilter::default());

        assert_eq!(log.next_request().await.unwrap().action, "manifest.read");
        assert!(log.next_request().await.is_none());

        let expected = ["ap-1", "eu-1"].map(|node| UnreadLog {
            node: node.to_owned(),
            reason: format!("the node has lost lines, most recently at {time}"),
            former: false,
            has_gaps: true,
        });
        assert_eq!(log.finish().unwrap(), expected);
    }
}
