//! The requests that the mode `enforce` would refuse.

use super::entry::AuditEntry;
use super::node_log::UnreadLog;
use crate::commands::terminal::{align_right, render_table, table};
use portolan_units::text::printable;
use serde::Serialize;
use serde_json::json;
use std::collections::HashMap;

/// Number of different requests that are counted.
const KINDS: usize = 10_000;

/// Counts requests that were permitted only because of the mode `rehearse`.
#[derive(Default)]
pub(super) struct ExpectedRefusals {
    requests: HashMap<RefusedRequest, u64>,
    /// Number of requests beyond [`KINDS`].
    others: u64,
}

/// Requests with the same sender, the same wish and the same problem.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize)]
struct RefusedRequest {
    principal: Option<String>,
    address: String,
    agent: Option<String>,
    wanted: String,
    missing: String,
}

impl ExpectedRefusals {
    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    pub(super) fn add(&mut self, entry: &AuditEntry) {
        let wanted = match (entry.needed.as_deref(), &entry.repo) {
            (Some("reader"), Some(repo)) => format!("pull {repo}"),
            (Some("writer"), Some(repo)) => format!("push {repo}"),
            (Some("maintainer"), Some(repo)) => format!("delete in {repo}"),
            _ => match entry.action.strip_prefix("admin.read ") {
                Some(path) => format!("read /api/v1/{path}"),
                None => entry.action.clone(),
            },
        };
        let missing = match (&entry.defect, &entry.needed) {
            (Some(_), _) => "valid credentials".to_owned(),
            (None, Some(role)) => role.clone(),
            (None, None) => "credentials".to_owned(),
        };
        // Docker also names its kernel and its own client.
        let agent = entry.agent.as_deref().and_then(|agent| agent.split_whitespace().next()).map(str::to_owned);
        let principal = entry.sender();
        let request = RefusedRequest { principal, address: entry.client().to_owned(), agent, wanted, missing };
        if self.requests.len() < KINDS || self.requests.contains_key(&request) {
            *self.requests.entry(request).or_default() += 1;
        } else {
            self.others += 1;
        }
    }

    /// The most frequent requests first.
    fn sorted(&self) -> Vec<(&RefusedRequest, u64)> {
        let mut requests: Vec<_> = self.requests.iter().map(|(request, count)| (request, *count)).collect();
        requests.sort_by(|(one, count), (other, others)| others.cmp(count).then_with(|| one.cmp(other)));
        requests
    }

    pub(super) fn to_json(&self, unread: &[UnreadLog]) -> String {
        let requests = self.sorted().into_iter().map(|(request, count)| {
            let mut fields = json!(request);
            fields["requests"] = json!(count);
            fields
        });
        json!({"refusals": requests.collect::<Vec<_>>(), "others": self.others, "not_examined": unread}).to_string()
    }

    pub(super) fn render(&self) -> String {
        if self.requests.is_empty() {
            let text = "`portolan access enforce` would have refused no request in this time; only the mode rehearse \
                        records such requests";
            return text.to_owned();
        }
        let mut rows = table(&["WHO", "ADDRESS", "CLIENT", "WANTED", "MISSING ROLE", "REQUESTS"]);
        for (request, count) in self.sorted() {
            rows.add_row([
                request.principal.clone().unwrap_or_else(|| "nobody".to_owned()),
                request.address.clone(),
                printable(request.agent.as_deref().unwrap_or("-")),
                printable(&request.wanted),
                request.missing.clone(),
                count.to_string(),
            ]);
        }
        align_right(&mut rows, [5]);
        let mut text = render_table(&rows);
        if self.others > 0 {
            text.push_str(&format!("\n\nand {} further requests", self.others));
        }
        text
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{AuditEntry, ExpectedRefusals};
    use serde_json::{Value, json};

    #[test]
    fn equal_requests_are_counted_together() {
        let mut refusals = ExpectedRefusals::default();
        assert!(refusals.render().contains("no request"));
        let eve = json!({"principal": "eve", "address": "10.0.0.7", "agent": "docker/29 go/1.26", "repo": "team/app",
                         "action": "manifest.read", "needed": "reader", "decision": "rehearsed", "status": 200});
        let nobody = json!({"address": "10.0.0.8", "action": "manifest.put", "repo": "team/app", "needed": "writer",
                            "decision": "rehearsed", "status": 201});
        let script = json!({"address": "10.0.0.9", "action": "admin.read cluster", "needed": "operator",
                            "decision": "rehearsed", "status": 200});
        for line in [&nobody, &eve, &eve, &script] {
            refusals.add(&AuditEntry::parse(line.to_string()));
        }
        let text = refusals.render();
        let rows: Vec<String> =
            text.lines().skip(1).map(|row| row.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
        assert_eq!(
            rows,
            [
                "eve 10.0.0.7 docker/29 pull team/app reader 2",
                "nobody 10.0.0.8 - push team/app writer 1",
                "nobody 10.0.0.9 - read /api/v1/cluster operator 1",
            ],
            "{text}"
        );
        let report: Value = refusals.to_json(&[]).parse().unwrap();
        assert_eq!(
            (&report["refusals"][0]["requests"], &report["refusals"][1]["principal"]),
            (&json!(2), &Value::Null)
        );
    }
}
