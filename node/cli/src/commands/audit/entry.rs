//! A line of an audit log, for people.

use portolan_registry::{AuditValues, audit_values_text};
use portolan_units::text::printable;
use portolan_units::time::second;
use serde::Deserialize;
use std::fmt::{self, Display};

/// A line, and the fields that the commands use. Lines about the log itself lack most of them.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct AuditEntry {
    #[serde(skip)]
    pub(super) line: String,
    pub(super) time: String,
    pub(super) node: String,
    pub(super) address: Option<String>,
    pub(super) forwarded: Option<String>,
    pub(super) agent: Option<String>,
    pub(super) principal: Option<String>,
    pub(super) account: Option<String>,
    proof: String,
    pub(super) action: String,
    method: Option<String>,
    values: AuditValues,
    pub(super) repo: Option<String>,
    pub(super) reference: Option<String>,
    pub(super) decision: Option<String>,
    pub(super) reason: Option<String>,
    pub(super) defect: Option<String>,
    pub(super) needed: Option<String>,
    pub(super) status: Option<u16>,
    /// Of a late line: number of the line about the request.
    pub(super) of: Option<u64>,
    /// Of a late line: time of the request.
    permitted_at: Option<String>,
    /// Number of lost events.
    events: Option<u64>,
    /// Of the first line after a start: whether the end of the earlier log is missing.
    lines_lost: bool,
}

impl AuditEntry {
    /// Parses a line. A line that somebody has damaged has no fields.
    pub(super) fn parse(line: String) -> Self {
        let fields: Self = serde_json::from_str(&line).unwrap_or_default();
        Self { line, ..fields }
    }

    /// Whether the line says that others are missing. Each search finds such lines, whatever its conditions are.
    pub(super) fn marks_gap(&self) -> bool {
        self.action == "audit.lost" || self.lines_lost
    }

    /// The user or robot. A question mark follows the name if the client has not proved it.
    pub(super) fn sender(&self) -> Option<String> {
        if self.proof == "admin-token" && self.principal.is_some() {
            return Some("admin token".to_owned());
        }
        self.principal.clone().or_else(|| Some(format!("{}?", self.account.as_ref()?)))
    }

    /// Address of the client; behind a trusted proxy the one that it reports.
    pub(super) fn client(&self) -> &str {
        self.forwarded.as_deref().or(self.address.as_deref()).unwrap_or("-")
    }
}

impl Display for AuditEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = self.permitted_at.as_ref().unwrap_or(&self.time);
        let unknown = if self.status.is_some() { "nobody" } else { "-" };
        let who = self.sender().unwrap_or_else(|| unknown.to_owned());
        let decision = self.decision.as_deref().unwrap_or("-");
        let mut text = format!("{}  {:<12}  {who:<12}  {:<15}  ", second(time), self.node, self.client());
        text.push_str(&format!("{decision:<9}  {}", self.action));
        let values = audit_values_text(&self.values, self.reference.as_deref());
        for part in [&self.method, &self.repo, &self.reference, &values].into_iter().flatten() {
            text.push_str(&format!(" {part}"));
        }
        let notes = [
            self.reason.as_ref().map(|reason| reason.replace('_', " ")),
            self.defect.as_ref().map(|defect| format!("credentials: {}", defect.replace('_', " "))),
            self.needed.as_ref().filter(|_| self.reason.is_some()).map(|role| format!("needs {role}")),
            self.status.filter(|status| *status >= 400).map(|status| status.to_string()),
            self.events.map(|events| format!("{events} events")),
            self.lines_lost.then(|| "earlier lines are missing".to_owned()),
        ];
        let notes: Vec<String> = notes.into_iter().flatten().collect();
        if !notes.is_empty() {
            text.push_str(&format!(" ({})", notes.join(", ")));
        }
        f.write_str(&printable(&text))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::AuditEntry;
    use serde_json::json;

    fn shown(line: &str) -> String {
        let text = AuditEntry::parse(line.to_owned()).to_string();
        text.split_whitespace().collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_line_says_who_wanted_what_and_what_came_of_it() {
        for (line, expected) in [
            (
                json!({"principal": "ci", "address": "10.0.0.7", "action": "manifest.read", "repo": "team/app",
                       "reference": "1.4", "decision": "allowed", "needed": "reader", "status": 200}),
                "ci 10.0.0.7 allowed manifest.read team/app 1.4",
            ),
            (
                json!({"address": "10.0.0.7", "forwarded": "192.0.2.1", "account": "alice", "action": "token.issue",
                       "decision": "denied", "reason": "sign_in", "defect": "wrong", "status": 401}),
                "alice? 192.0.2.1 denied token.issue (sign in, credentials: wrong, 401)",
            ),
            (
                json!({"permitted_at": "2026-12-24T06:20:11.042Z", "time": "2026-12-24T07:00:00.000Z", "of": 813,
                       "principal": "ci", "action": "manifest.read", "decision": "late", "status": 200}),
                "ci - late manifest.read",
            ),
            (json!({"action": "audit.lost", "events": 7}), "- - - audit.lost (7 events)"),
        ] {
            let mut fields = json!({"time": "2026-12-24T06:20:11.042Z", "node": "eu-1"});
            fields.as_object_mut().unwrap().extend(line.as_object().unwrap().clone());
            assert_eq!(shown(&fields.to_string()), format!("2026-12-24 06:20:11 eu-1 {expected}"));
        }
    }

    #[test]
    fn texts_of_clients_cannot_control_the_terminal() {
        let text = shown(r#"{"node":"eu-1","action":"upload.finish","reference":"\u001b[2Jx","status":404}"#);
        assert!(!text.contains('\u{1b}') && text.contains("[2Jx"), "{text}");
    }
}
