//! The lines of the log, without their numbers and hashes.

use crate::access::event::{AuditDecision, AuditEvent, AuditValues, DecisionKind};
use crate::access::late::LateFinding;
use portolan_auth::{AccessDenied, Defect, Who};
use portolan_meta::automatic::AutomaticChange;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::row::Role;
use serde::Serialize;
use std::borrow::Cow;
use std::net::IpAddr;

/// What every line has.
#[derive(Clone, Debug, Serialize)]
pub(super) struct LineOrigin<'a> {
    pub(super) time: &'a str,
    pub(super) node: &'a str,
    pub(super) region: &'a str,
    /// The newest log entry that the node had applied.
    pub(super) index: u64,
    /// Whether the node had no leader.
    pub(super) cut_off: bool,
}

/// A line about a request.
#[derive(Serialize)]
pub(super) struct RequestLine<'a> {
    #[serde(flatten)]
    origin: LineOrigin<'a>,
    request: &'a str,
    address: Option<IpAddr>,
    forwarded: Option<IpAddr>,
    agent: Option<&'a str>,
    principal: Option<&'a str>,
    principal_id: Option<u64>,
    /// See [`portolan_auth::Identity::account`].
    account: Option<&'a str>,
    proof: String,
    action: Cow<'a, str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    method: Option<&'a str>,
    repo: Option<&'a str>,
    reference: Option<&'a str>,
    #[serde(skip_serializing_if = "AuditValues::is_empty")]
    values: &'a AuditValues,
    decision: &'static str,
    /// Why the request is refused, or would be.
    reason: Option<&'static str>,
    grant: Option<GrantFields<'a>>,
    needed: Option<&'static str>,
    defect: Option<&'static str>,
    status: u16,
}

/// The grant that permits a request.
#[derive(Serialize)]
struct GrantFields<'a> {
    principal: &'a str,
    prefix: &'a str,
    role: &'static str,
}

/// A line about a change that no client has requested.
#[derive(Serialize)]
pub(super) struct ChangeLine<'a> {
    #[serde(flatten)]
    origin: LineOrigin<'a>,
    /// The retention rule, or the node.
    principal: &'a str,
    account: Option<&'a str>,
    proof: &'static str,
    action: &'static str,
    repo: Option<&'a str>,
    reference: &'a str,
    decision: &'static str,
}

impl<'a> ChangeLine<'a> {
    pub(super) fn new(origin: LineOrigin<'a>, change: &'a AutomaticChange) -> Self {
        let (principal, proof) = match &change.rule {
            Some(rule) => (rule.as_str(), "rule"),
            None => (origin.node, "node"),
        };
        Self {
            origin,
            principal,
            account: change.account.as_deref(),
            proof,
            action: change.action,
            repo: change.repo.as_ref().map(RepoPrefix::as_str).filter(|repo| !repo.is_empty()),
            reference: &change.reference,
            decision: DecisionKind::Allowed.name(),
        }
    }
}

/// A line about the log itself.
#[derive(Serialize)]
pub(super) struct LogLine<'a> {
    #[serde(flatten)]
    pub(super) origin: LineOrigin<'a>,
    #[serde(flatten)]
    pub(super) event: LogEvent,
}

/// What happens to the log.
#[derive(Serialize)]
#[serde(tag = "action")]
pub(super) enum LogEvent {
    /// The node opens the log.
    #[serde(rename = "audit.begin")]
    Begin {
        /// Whether lines are missing; see [`portolan_audit::AuditLog::has_lost_lines`].
        lines_lost: bool,
    },
    /// The node removes old files for `audit.keep_bytes`.
    #[serde(rename = "audit.rotate")]
    Rotate {
        /// First line that stays.
        kept: u64,
    },
    /// Events were lost, because the log could not be written fast enough.
    #[serde(rename = "audit.lost")]
    Lost {
        /// Number of events.
        events: u64,
    },
}

/// A line about an earlier request that is not permitted any more.
#[derive(Serialize)]
pub(super) struct LateLine<'a> {
    #[serde(flatten)]
    pub(super) origin: LineOrigin<'a>,
    pub(super) decision: &'static str,
    #[serde(flatten)]
    pub(super) finding: &'a LateFinding,
}

impl<'a> RequestLine<'a> {
    /// `holder` is the name of the principal whose grant permits the request.
    pub(super) fn new(origin: LineOrigin<'a>, event: &'a AuditEvent, holder: &'a str) -> Self {
        let identity = &*event.identity;
        let principal = match &identity.who {
            Who::Anonymous => None,
            Who::AdminToken => Some("admin"),
            Who::Principal(principal) => Some(&*principal.name),
        };
        let (grant, refusal) = match &event.decision {
            AuditDecision::Allowed(permission) => (permission.grant.as_ref(), permission.rehearsed.as_ref()),
            AuditDecision::Denied(denied) => (None, Some(denied)),
        };
        let grant = grant.map(|grant| GrantFields {
            principal: holder,
            prefix: grant.prefix.as_str(),
            role: grant.role.name(),
        });
        // The path of the admin API says what is read or changed.
        let (action, repo) = match event.repo.as_deref() {
            Some(path) if event.action.starts_with("admin.") => (format!("{} {path}", event.action).into(), None),
            repo => (event.action.into(), repo),
        };
        Self {
            origin,
            request: &event.request,
            address: event.address,
            forwarded: event.forwarded,
            agent: event.agent.as_deref(),
            principal,
            principal_id: identity.principal().map(|principal| principal.id.0),
            account: identity.account.as_deref(),
            proof: identity.proof.to_string(),
            action,
            method: event.method.as_deref(),
            repo,
            reference: event.reference.as_deref(),
            values: &event.values,
            decision: event.decision.kind().name(),
            reason: refusal.map(AccessDenied::label),
            grant,
            needed: event.role.map(Role::name),
            defect: identity.defect.as_ref().map(defect),
            status: event.status,
        }
    }
}

const fn defect(defect: &Defect) -> &'static str {
    match defect {
        Defect::Wrong | Defect::NoPassword => "wrong",
        Defect::Ended { .. } => "ended",
        Defect::Disabled | Defect::Lapsed => "disabled",
        Defect::InvalidToken => "invalid_token",
        Defect::WrongNetwork { .. } => "wrong_network",
        Defect::WrongClaims { .. } => "wrong_claims",
        Defect::ExpiredToken => "expired_token",
        Defect::Undecided => "undecided",
        Defect::Guessing { .. } => "guessing",
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{AutomaticChange, ChangeLine, LateLine, LineOrigin, LogEvent, LogLine, RequestLine};
    use crate::access::event::{AuditDecision, AuditEvent};
    use crate::access::late::LateFinding;
    use portolan_auth::{Access, AccessDenied, Defect, Identity, Permission, PrincipalRef, Proof, SignInOrigin, Who};
    use portolan_meta::id::PrincipalId;
    use portolan_meta::policy::RepoPrefix;
    use portolan_meta::row::{GrantPlace, PrincipalKind, Role};
    use serde::Serialize;
    use serde_json::{Value, json};

    fn origin() -> LineOrigin<'static> {
        let time = "2026-12-24T06:20:11.042Z";
        LineOrigin { time, node: "eu-1", region: "eu", index: 90_211, cut_off: false }
    }

    fn ci() -> Identity {
        let (id, subjects) = (PrincipalId(412), [PrincipalId(412), PrincipalId(9)].into());
        let (name, kind) = ("ci".into(), PrincipalKind::Robot);
        let principal = PrincipalRef { id, name, kind, subjects, epoch: 0, origin: SignInOrigin::Machine };
        Identity { who: Who::Principal(principal), proof: Proof::Secret(3), ..Identity::anonymous() }
    }

    fn event(identity: Identity, decision: AuditDecision) -> AuditEvent {
        AuditEvent {
            request: "01K".to_owned(),
            address: Some([10, 0, 0, 7].into()),
            forwarded: None,
            agent: Some("containerd/2.2".to_owned()),
            identity: identity.into(),
            action: "manifest.read",
            method: None,
            values: serde_json::Map::new(),
            access: Access::Read,
            repo: Some("team/app".to_owned()),
            reference: Some("1.4".to_owned()),
            role: Some(Role::Reader),
            decision,
            status: 200,
        }
    }

    fn allowed(rehearsed: Option<AccessDenied>) -> AuditDecision {
        let prefix = RepoPrefix::parse("team").unwrap();
        let grant = Some(GrantPlace { holder: PrincipalId(9), prefix, role: Role::Writer });
        AuditDecision::Allowed(Permission { grant, is_public: false, rehearsed })
    }

    fn value(line: &impl Serialize) -> Value {
        serde_json::to_value(line).unwrap()
    }

    #[test]
    fn a_line_says_who_did_what_and_why_it_was_permitted() {
        let event = event(ci(), allowed(None));
        let line = value(&RequestLine::new(origin(), &event, "builders"));
        let expected = json!({
            "time": "2026-12-24T06:20:11.042Z", "node": "eu-1", "region": "eu", "index": 90_211, "cut_off": false,
            "request": "01K", "address": "10.0.0.7", "forwarded": null, "agent": "containerd/2.2",
            "principal": "ci", "principal_id": 412, "account": null, "proof": "secret:3",
            "action": "manifest.read", "repo": "team/app", "reference": "1.4", "decision": "allowed", "reason": null,
            "grant": {"principal": "builders", "prefix": "team", "role": "writer"}, "needed": "reader",
            "defect": null, "status": 200,
        });
        assert_eq!(line, expected);
    }

    #[test]
    fn refusals_have_their_reason_and_the_defect_of_the_credentials() {
        let forbidden = AccessDenied::Forbidden { needed: Role::Writer };
        let wrong = Identity { defect: Some(Defect::Wrong), account: Some("ci".into()), ..Identity::anonymous() };
        let sign_in = AccessDenied::SignIn { scope: None, defect: wrong.defect.clone() };
        for (identity, decision, expected) in [
            (ci(), allowed(Some(forbidden.clone())), json!(["ci", null, "rehearsed", "forbidden", null])),
            (ci(), AuditDecision::Denied(forbidden), json!(["ci", null, "denied", "forbidden", null])),
            (wrong, AuditDecision::Denied(sign_in), json!([null, "ci", "denied", "sign_in", "wrong"])),
            (Identity::admin_token(), allowed(None), json!(["admin", null, "allowed", null, null])),
        ] {
            let event = event(identity, decision);
            let line = value(&RequestLine::new(origin(), &event, "x"));
            let fields = ["principal", "account", "decision", "reason", "defect"].map(|field| &line[field]);
            assert_eq!(json!(fields), expected);
        }
    }

    #[test]
    fn the_path_of_the_admin_api_is_a_part_of_the_action() {
        let mut event = event(ci(), allowed(None));
        (event.action, event.repo) = ("admin.change", Some("users/alice".to_owned()));
        let line = value(&RequestLine::new(origin(), &event, "x"));
        assert_eq!((&line["action"], &line["repo"]), (&json!("admin.change users/alice"), &Value::Null));
    }

    #[test]
    fn a_change_without_a_client_names_the_rule_or_the_node() {
        let change = |rule: Option<&str>| AutomaticChange {
            rule: rule.map(str::to_owned),
            repo: Some(RepoPrefix::parse("team/app").unwrap()),
            ..AutomaticChange::of_account("role.end", "ci".to_owned(), "role=writer")
        };
        for (rule, principal, proof) in [(None, "eu-1", "node"), (Some("keep 5"), "keep 5", "rule")] {
            let change = change(rule);
            let line = value(&ChangeLine::new(origin(), &change));
            let expected = json!({
                "time": "2026-12-24T06:20:11.042Z", "node": "eu-1", "region": "eu", "index": 90_211, "cut_off": false,
                "principal": principal, "account": "ci", "proof": proof, "action": "role.end", "repo": "team/app",
                "reference": "name=ci role=writer", "decision": "allowed",
            });
            assert_eq!(line, expected);
            assert!(
                LateFinding::parse(1, &line.to_string()).is_none(),
                "nobody reviews it after a time without a leader"
            );
        }
    }

    #[test]
    fn lines_about_the_log_have_its_state() {
        let begin = value(&LogLine { origin: origin(), event: LogEvent::Begin { lines_lost: true } });
        assert_eq!((&begin["action"], &begin["lines_lost"]), (&json!("audit.begin"), &json!(true)));
        let lost = value(&LogLine { origin: origin(), event: LogEvent::Lost { events: 7 } });
        assert_eq!(
            (&lost["action"], &lost["events"], &lost["node"]),
            (&json!("audit.lost"), &json!(7), &json!("eu-1"))
        );
    }

    #[test]
    fn a_late_line_repeats_the_request() {
        let event = event(ci(), allowed(None));
        let line = value(&RequestLine::new(origin(), &event, "builders")).to_string();
        let finding = LateFinding::parse(813, &line).unwrap();
        let late = value(&LateLine { origin: origin(), decision: "late", finding: &finding });
        for (field, expected) in [
            ("decision", json!("late")),
            ("of", json!(813)),
            ("permitted_at", json!("2026-12-24T06:20:11.042Z")),
            ("principal", json!("ci")),
            ("address", json!("10.0.0.7")),
            ("repo", json!("team/app")),
            ("needed", json!("reader")),
        ] {
            assert_eq!(late[field], expected, "{late}");
        }
    }
}
