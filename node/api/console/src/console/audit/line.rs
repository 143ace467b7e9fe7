//! A line of the audit log, for people.

use crate::console::parts::{Tone, cut, cut_after, digest, mark};
use maud::{Html, html};
use portolan_registry::{AuditValues, DecisionKind, audit_values_text};
use portolan_units::time::second;
use serde::Deserialize;

/// Longest name of a client, in characters.
const AGENT: usize = 80;

/// The fields that the page shows. Lines about the log itself lack most of them.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct ShownAuditLine {
    /// The beginning of a line that somebody has damaged.
    #[serde(skip)]
    damaged: Option<String>,
    /// The node whose log has the line.
    #[serde(skip)]
    pub(super) node_id: u64,
    #[serde(skip)]
    node: String,
    pub(super) seq: Option<u64>,
    pub(super) time: String,
    address: Option<String>,
    forwarded: Option<String>,
    agent: Option<String>,
    principal: Option<String>,
    proof: Option<String>,
    account: Option<String>,
    action: String,
    method: Option<String>,
    values: AuditValues,
    repo: Option<String>,
    reference: Option<String>,
    decision: Option<String>,
    reason: Option<String>,
    defect: Option<String>,
    needed: Option<String>,
    status: Option<u16>,
    /// Of a late line: time of the request.
    permitted_at: Option<String>,
    /// Number of missing requests.
    events: Option<u64>,
    /// Whether earlier lines are missing.
    lines_lost: bool,
}

impl ShownAuditLine {
    /// The headings of [`Self::cells`].
    pub(super) const COLUMNS: [&'static str; 6] = ["Time (UTC)", "Who", "Action", "Decision", "From", "Node"];

    pub(super) fn parse(line: &str) -> Self {
        let damaged = |_| Self { damaged: Some(cut(line).into_owned()), ..Self::default() };
        serde_json::from_str(line).unwrap_or_else(damaged)
    }

    pub(super) fn in_log(self, node_id: u64, node: &str) -> Self {
        Self { node_id, node: node.to_owned(), ..self }
    }

    /// The cells of a row.
    pub(super) fn cells(&self) -> Vec<Html> {
        let node = html! { (self.node) };
        if let Some(line) = &self.damaged {
            let nothing = || html! { "–" };
            return vec![mark(Tone::Bad, "damaged"), nothing(), html! { code { (line) } }, nothing(), nothing(), node];
        }
        vec![
            html! { time datetime=(self.time) { (second(&self.time)) } },
            self.sender(),
            self.subject(),
            self.outcome(),
            self.origin(),
            node,
        ]
    }

    /// The user or robot, and how it has signed in.
    fn sender(&self) -> Html {
        html! {
            @if self.proof.as_deref() == Some("admin-token") && self.principal.is_some() {
                "admin token"
            } @else if let Some(name) = &self.principal {
                code { (name) } " " small { (self.proof.as_deref().unwrap_or_default()) }
            } @else if let Some(account) = &self.account {
                code { (account) } " " small { "not signed in" }
            } @else if self.status.is_some() {
                "nobody"
            } @else {
                "–"
            }
        }
    }

    fn subject(&self) -> Html {
        let values = audit_values_text(&self.values, self.reference.as_deref());
        let parts = [&self.method, &self.repo, &self.reference, &values].into_iter().flatten();
        let is_digest = |part: &str| part.starts_with("sha256:") || part.starts_with("sha512:");
        html! {
            (self.action)
            @for part in parts { " " @if is_digest(part) { (digest(part)) } @else { code { (part) } } }
        }
    }

    /// The decision, and its reason.
    fn outcome(&self) -> Html {
        let known = self.decision.as_deref().and_then(DecisionKind::by_name);
        let tone = match known {
            Some(DecisionKind::Allowed) => Tone::Good,
            Some(DecisionKind::Denied) => Tone::Bad,
            Some(DecisionKind::Rehearsed | DecisionKind::Late) => Tone::Warning,
            None => Tone::Idle,
        };
        html! {
            @if let Some(decision) = &self.decision { (mark(tone, decision)) } @else { "–" }
            " " small { (self.notes().join(", ")) }
        }
    }

    fn notes(&self) -> Vec<String> {
        let words = |text: &String| text.replace('_', " ");
        let notes = [
            self.reason.as_ref().map(words),
            self.defect.as_ref().map(|defect| format!("credentials: {}", words(defect))),
            self.needed.as_ref().filter(|_| self.reason.is_some()).map(|role| format!("needs {role}")),
            self.status.filter(|status| *status >= 400).map(|status| format!("status {status}")),
            self.permitted_at.as_ref().map(|at| format!("permitted at {}", second(at))),
            self.events.map(|events| format!("missing requests: {events}")),
            self.lines_lost.then(|| "earlier lines are missing".to_owned()),
        ];
        notes.into_iter().flatten().collect()
    }

    /// Address of the client, behind a trusted proxy the one that it reports, and the program.
    fn origin(&self) -> Html {
        let address = self.forwarded.as_ref().or(self.address.as_ref());
        html! {
            (address.map_or("–", String::as_str))
            @if let Some(agent) = &self.agent { " " small { code { (cut_after(agent, AGENT)) } } }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::ShownAuditLine;
    use serde_json::json;

    fn shown(line: &str) -> String {
        ShownAuditLine::parse(line).cells().into_iter().map(maud::Html::into_string).collect()
    }

    #[test]
    fn a_line_says_who_wanted_what_and_what_came_of_it() {
        let time = "2026-12-24T06:20:11.042Z";
        for (line, expected) in [
            (
                json!({"time": time, "principal": "ci", "proof": "secret:3", "address": "10.0.0.7", "status": 200,
                       "agent": "containerd/2.2", "action": "manifest.read", "repo": "team/app", "reference": "1.4",
                       "decision": "allowed", "needed": "reader"}),
                &[
                    "2026-12-24 06:20:11</time>",
                    "<code>ci</code> <small>secret:3",
                    "manifest.read <code>team/app</code>",
                    "mark good",
                    "<small></small>",
                    "10.0.0.7 <small><code>containerd/2.2",
                ][..],
            ),
            (
                json!({"time": time, "address": "10.0.0.7", "forwarded": "192.0.2.1", "account": "alice",
                       "action": "token.issue", "decision": "denied", "reason": "sign_in", "defect": "wrong",
                       "status": 401}),
                &[
                    "alice</code> <small>not signed in",
                    "mark bad",
                    "sign in, credentials: wrong, status 401",
                    "192.0.2.1",
                ],
            ),
            (
                json!({"time": "2026-12-24T07:00:00.000Z", "permitted_at": time, "decision": "late"}),
                &["mark warning", "permitted at 2026-12-24 06:20:11"],
            ),
            (json!({"time": time, "action": "audit.lost", "events": 7}), &["audit.lost", "missing requests: 7"]),
            (json!({"time": time, "action": "audit.begin", "lines_lost": true}), &["earlier lines are missing"]),
        ] {
            let text = shown(&line.to_string());
            for words in expected {
                assert!(text.contains(words), "{words}: {text}");
            }
        }
    }

    #[test]
    fn texts_of_clients_and_damaged_lines_are_only_text() {
        let hostile = "<img src=x onerror=alert(1)>";
        let line = json!({"agent": hostile, "reference": hostile, "account": hostile, "decision": hostile});
        for line in [line.to_string(), format!("{{\"time\":5,{hostile}")] {
            let text = shown(&line);
            assert!(text.contains("&lt;img src=x") && !text.contains("<img"), "{text}");
        }
        assert!(shown("{").contains("damaged"));
    }
}
