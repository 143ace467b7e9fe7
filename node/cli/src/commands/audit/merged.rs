//! The audit logs of all nodes, merged by time.

use super::entry::AuditEntry;
use super::node_log::{NodeLog, UnreadLog};
use crate::client::ClientError;
use futures::future::join_all;
use portolan_registry::AuditFilter;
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
}

impl MergedLog {
    pub(super) fn new(nodes: Vec<NodeLog>, former: Vec<UnreadLog>, filter: AuditFilter) -> Self {
        let new_problems = former.iter().map(|log| format!("no audit log of {}: {}", log.node, log.reason)).collect();
        Self { nodes, former, filter, problems: BTreeMap::new(), new_problems, first_error: None }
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
        with_entry.min_by(|one, other| one.next_time().cmp(&other.next_time()))?.take()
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

    /// Returns the logs that were not read. Fails if no node has answered.
    pub(super) fn finish(self) -> Result<Vec<UnreadLog>, ClientError> {
        match self.first_error {
            Some(error) if self.problems.len() == self.nodes.len() => Err(error),
            _ => {
                let silent = self.problems.into_iter().map(|(node, reason)| UnreadLog { node, reason, former: false });
                Ok(silent.chain(self.former).collect())
            }
        }
    }

    fn note(&mut self, node: &str, problem: &str) {
        if self.problems.insert(node.to_owned(), problem.to_owned()).as_deref() != Some(problem) {
            self.new_problems.push(format!("no audit log of {node}: {problem}"));
        }
    }
}
