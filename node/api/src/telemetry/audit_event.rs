//! Describes a request to the audit log: who requests what, and the result.

use crate::protocol::query::{Query, segments};
use crate::protocol::route::reference;
use crate::server::client_info::ClientInfo;
use crate::telemetry::meter::CLIENT_GONE;
use http::request::Parts;
use http::{StatusCode, Uri};
use portolan_auth::{AccessDenied, Action, AdminAudit, Identity, Need};
use portolan_registry::{AuditDecision, AuditEvent, AuditValues, DecisionKind, Role};
use std::fmt::Write;
use std::sync::{Arc, OnceLock};

/// Query parameters of the admin API that say what a request is about. None of them contains a secret.
const SUBJECTS: [&str; 18] = [
    "name",
    "image",
    "prefix",
    "repo",
    "principal",
    "number",
    "role",
    "action",
    "now",
    "unchecked",
    "digest",
    "dry_run",
    "rejoin",
    "lost",
    "compromised",
    "below",
    "master",
    "rewrite",
];
/// Longest text that a client chooses, in bytes.
const DETAIL_BYTES: usize = 512;
/// As many as a release has tags.
const NAMED_AFFECTED: usize = 64;
/// End of a text that was longer. It shows that a part of a change is missing, such as some members of a group.
const ELLIPSIS: &str = "…";

/// What only the handler of a request knows, such as the role and the prefix in the body of a change.
#[derive(Clone, Debug, Default)]
pub(crate) struct AuditDetail(Arc<HandlerFacts>);

#[derive(Debug, Default)]
struct HandlerFacts {
    subject: OnceLock<String>,
    outcome: OnceLock<String>,
    values: OnceLock<AuditValues>,
    affected: OnceLock<Vec<String>>,
    is_dry_run: OnceLock<bool>,
    identity: OnceLock<Arc<Identity>>,
}

impl AuditDetail {
    /// Records fields of the request. They must not contain a secret.
    pub(crate) fn set(&self, fields: &[(&str, &str)]) {
        let _ = self.0.subject.set(shown(fields.iter().copied()));
    }

    /// Adds what has come of the request, such as the decision of a gate. Omits empty fields.
    pub(crate) fn add(&self, fields: &[(&str, &str)]) {
        let _ = self.0.outcome.set(shown(fields.iter().copied().filter(|(_, value)| !value.is_empty())));
    }

    /// Records the values that a change sets. They must not contain a secret.
    pub(crate) fn set_values(&self, values: AuditValues) {
        let _ = self.0.values.set(values);
    }

    /// Records what a change has affected, if its request does not say so, such as the digest behind a tag.
    pub(crate) fn set_affected(&self, all: impl IntoIterator<Item: ToString>) {
        let mut all = all.into_iter();
        let mut named: Vec<String> = all.by_ref().take(NAMED_AFFECTED).map(|one| one.to_string()).collect();
        let omitted = all.count();
        named.extend((omitted > 0).then(|| format!("({omitted} more)")));
        let _ = self.0.affected.set(named);
    }

    pub(crate) fn set_dry_run(&self, is_dry_run: bool) {
        let _ = self.0.is_dry_run.set(is_dry_run);
    }

    /// Records who has signed in by the request, which has no credentials.
    pub(crate) fn set_identity(&self, identity: Arc<Identity>) {
        let _ = self.0.identity.set(identity);
    }
}

/// An event whose outcome is not known yet. It is also recorded if the client disconnects before the response, because
/// the change may still be applied.
pub(crate) struct PendingEvent<R: Fn(AuditEvent)> {
    /// `None` at the end.
    event: Option<AuditEvent>,
    detail: AuditDetail,
    recorded: RecordedEnds,
    record: R,
}

/// The ends of a request that are recorded.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RecordedEnds {
    All,
    /// Only the status 201: other responses begin an upload, whose last step has an event of its own.
    Created,
    /// Only the refusal by the use case.
    Denied,
    /// Only what the handler has described.
    Described,
}

impl<R: Fn(AuditEvent)> PendingEvent<R> {
    /// The event for a permitted request, and what records it. `None` if the log does not record it.
    pub(crate) fn new(event: AuditEvent, action: &Action, detail: &AuditDetail, record: R) -> Option<Self> {
        let is_valid = event.identity.defect.is_none();
        let recorded = match action {
            Action::Base if is_valid => return None,
            Action::AppendUpload { .. } | Action::ReadUpload { .. } => return None,
            Action::StartUpload { .. } | Action::MountBlob { .. } => RecordedEnds::Created,
            // Programs read reports all the time. `portolan audit --follow` would even record itself.
            Action::ReadAdmin { audit: AdminAudit::Usual, .. }
                if is_valid && event.decision.kind() == DecisionKind::Allowed =>
            {
                RecordedEnds::Denied
            }
            Action::ChangeAdmin { audit: AdminAudit::Described, .. } if is_valid => RecordedEnds::Described,
            _ => RecordedEnds::All,
        };
        Some(Self { event: Some(event), detail: detail.clone(), recorded, record })
    }

    /// Records the event. `denied` is the refusal of the use case, if it has refused the client.
    pub(crate) fn end(mut self, status: StatusCode, denied: Option<AccessDenied>) {
        let is_recorded = match self.recorded {
            RecordedEnds::All => true,
            RecordedEnds::Created => status == StatusCode::CREATED,
            RecordedEnds::Denied => denied.is_some(),
            RecordedEnds::Described => self.is_described(),
        };
        let Some(mut event) = self.event.take().filter(|_| is_recorded) else { return };
        if let Some(denied) = denied {
            event.decision = AuditDecision::Denied(denied);
        }
        self.finish(event, status.as_u16());
    }

    fn is_described(&self) -> bool {
        self.detail.0.subject.get().is_some()
    }

    fn finish(&self, mut event: AuditEvent, status: u16) {
        event.status = status;
        // A refused request has set nothing, and may have been refused for a secret in the wrong field.
        if !(400..CLIENT_GONE).contains(&status) {
            event.values = self.detail.0.values.get().cloned().unwrap_or_default();
            event.values.extend(self.detail.0.affected.get().map(|all| ("affected".to_owned(), all.clone().into())));
        }
        if let Some(subject) = self.detail.0.subject.get() {
            event.reference = Some(subject.clone());
        }
        if let Some(outcome) = self.detail.0.outcome.get().filter(|outcome| !outcome.is_empty()) {
            event.reference = Some(format!("{} {outcome}", event.reference.unwrap_or_default()));
        }
        if self.detail.0.is_dry_run.get() == Some(&true)
            && let Some(reference) = event.reference.as_mut().filter(|text| !text.contains("dry_run=true"))
        {
            reference.push_str(" dry_run=true");
        }
        if let Some(identity) = self.detail.0.identity.get() {
            event.identity = Arc::clone(identity);
        }
        (self.record)(event);
    }
}

impl<R: Fn(AuditEvent)> Drop for PendingEvent<R> {
    fn drop(&mut self) {
        let is_recorded = match self.recorded {
            RecordedEnds::All | RecordedEnds::Created => true,
            RecordedEnds::Denied => false,
            RecordedEnds::Described => self.is_described(),
        };
        if let Some(event) = self.event.take().filter(|_| is_recorded) {
            self.finish(event, CLIENT_GONE);
        }
    }
}

/// Describes a request. Its status is not known yet.
pub(crate) fn describe(
    action: &Action,
    parts: &Parts,
    client: &ClientInfo,
    request_id: &str,
    (identity, decision): (&Arc<Identity>, AuditDecision),
) -> AuditEvent {
    let (repo, reference) = match action {
        Action::ReadAdmin { .. } | Action::ChangeAdmin { .. } => admin_subject(&parts.uri),
        // The blob matters later, and not the session.
        Action::StartUpload { repo } | Action::FinishUpload { repo, .. } => {
            (Some(repo.to_string()), Query::of(&parts.uri).get("digest").map(str::to_owned))
        }
        _ => (action.repo().map(|repo| repo.as_str().to_owned()), reference(action)),
    };
    AuditEvent {
        request: request_id.to_owned(),
        address: client.connection(),
        forwarded: client.forwarded_for,
        agent: client.user_agent.clone(),
        identity: Arc::clone(identity),
        action: action.name(),
        method: (!parts.method.is_safe()).then(|| shortened(parts.method.to_string())),
        values: AuditValues::new(),
        access: action.access(),
        repo: repo.map(shortened),
        reference: reference.map(shortened),
        role: needed_role(action),
        decision,
        status: 0,
    }
}

/// The path of an admin resource, and the parameters that say what the request is about.
fn admin_subject(uri: &Uri) -> (Option<String>, Option<String>) {
    let path = segments(uri.path().trim_start_matches("/api/v1/")).join("/");
    let query = Query::of(uri);
    let given = SUBJECTS.iter().filter_map(|key| Some((*key, query.get(key)?)));
    let parameters = shown(given);
    (Some(path), Some(parameters).filter(|parameters| !parameters.is_empty()))
}

/// Fields as `principal=ci role=writer`.
fn shown<'f>(fields: impl Iterator<Item = (&'f str, &'f str)>) -> String {
    let mut text = String::new();
    for (name, value) in fields {
        let space = if text.is_empty() { "" } else { " " };
        // Writing to a string cannot fail.
        let _ = write!(text, "{space}{name}={value}");
    }
    shortened(text)
}

fn shortened(mut text: String) -> String {
    if text.len() > DETAIL_BYTES {
        let mut end = DETAIL_BYTES - ELLIPSIS.len();
        while !text.is_char_boundary(end) {
            end -= 1;
        }
        text.truncate(end);
        text.push_str(ELLIPSIS);
    }
    text
}

fn needed_role(action: &Action) -> Option<Role> {
    match action.need() {
        Need::Repository { role, .. } => Some(role),
        Need::Cluster(roles) => roles.first().copied(),
        Need::Nothing
        | Need::SignIn
        | Need::Principal
        | Need::Listing
        | Need::Handler
        | Need::RepositoryOrCluster { .. } => None,
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{AuditDetail, DETAIL_BYTES, PendingEvent, Query, describe};
    use crate::server::client_info::ClientInfo;
    use http::{Request, StatusCode};
    use portolan_auth::{AccessDenied, Action, Defect, Identity, Permission};
    use portolan_registry::{AuditDecision, AuditEvent, DecisionKind, Role};
    use std::cell::RefCell;

    fn admin(method: &str, path: &str) -> Action {
        crate::dispatch::admin::route(&method.parse().unwrap(), path, &Query::default()).unwrap().0
    }

    fn allowed(action: &Action, target: &str, identity: Identity) -> AuditEvent {
        permitted(action, target, identity, None)
    }

    fn permitted(action: &Action, target: &str, identity: Identity, rehearsed: Option<AccessDenied>) -> AuditEvent {
        let (parts, ()) = Request::builder().uri(target).body(()).unwrap().into_parts();
        let decision = AuditDecision::Allowed(Permission { grant: None, is_public: false, rehearsed });
        describe(action, &parts, &ClientInfo::default(), "id", (&identity.into(), decision))
    }

    /// What the log gets for a request with this status and refusal. `None`: the client disconnects before.
    fn recorded(
        event: AuditEvent,
        action: &Action,
        detail: &AuditDetail,
        end: Option<(u16, Option<AccessDenied>)>,
    ) -> Option<AuditEvent> {
        let log = RefCell::new(Vec::new());
        let pending = PendingEvent::new(event, action, detail, |event| log.borrow_mut().push(event));
        match (pending, end) {
            (Some(pending), Some((status, denied))) => pending.end(StatusCode::from_u16(status).unwrap(), denied),
            (pending, _) => drop(pending),
        }
        let mut lines = log.into_inner();
        assert!(lines.len() <= 1, "{lines:?}");
        lines.pop()
    }

    #[test]
    fn only_the_last_step_of_an_upload_is_recorded() {
        let (repo, session) = (|| "a".parse().unwrap(), || "1.x".to_owned());
        for (action, status, expected) in [
            (Action::StartUpload { repo: repo() }, 202, false),
            (Action::StartUpload { repo: repo() }, 201, true),
            (Action::AppendUpload { repo: repo(), session: session() }, 202, false),
            (Action::FinishUpload { repo: repo(), session: session() }, 201, true),
            (Action::ReadManifest { repo: repo(), reference: "t".parse().unwrap() }, 404, true),
            (Action::Base, 200, false),
        ] {
            let event = allowed(&action, "/v2/", Identity::anonymous());
            let event = recorded(event, &action, &AuditDetail::default(), Some((status, None)));
            assert_eq!(event.map(|event| event.status), expected.then_some(status), "{}", action.name());
        }
        let wrong = Identity { defect: Some(Defect::Wrong), ..Identity::anonymous() };
        let event = allowed(&Action::Base, "/v2/", wrong);
        assert!(recorded(event, &Action::Base, &AuditDetail::default(), Some((200, None))).is_some());
        let finish = Action::FinishUpload { repo: repo(), session: session() };
        let event = allowed(&finish, "/v2/a/blobs/uploads/1.x?digest=sha256:ab", Identity::anonymous());
        assert_eq!(event.reference.as_deref(), Some("sha256:ab"), "nobody knows the session afterwards");
    }

    #[test]
    fn reads_of_reports_are_recorded_only_if_they_are_refused() {
        let action = admin("GET", "audit");
        let forbidden = || AccessDenied::Forbidden { needed: Role::Auditor };
        let valid = Identity::anonymous;
        let wrong = || Identity { defect: Some(Defect::Wrong), ..Identity::anonymous() };
        for (identity, rehearsed, end, expected) in [
            (valid(), None, Some((200, None)), false),
            (valid(), None, Some((404, None)), false),
            (valid(), None, None, false),
            (valid(), None, Some((403, Some(forbidden()))), true),
            (valid(), Some(forbidden()), Some((200, None)), true),
            (wrong(), None, Some((200, None)), true),
        ] {
            let event = permitted(&action, "/api/v1/audit", identity, rehearsed);
            let case = format!("{event:?} {end:?}");
            assert_eq!(recorded(event, &action, &AuditDetail::default(), end).is_some(), expected, "{case}");
        }
    }

    #[test]
    fn reads_for_backups_are_recorded() {
        let action = admin("GET", "backup");
        let event = permitted(&action, "/api/v1/backup", Identity::anonymous(), None);
        assert!(recorded(event, &action, &AuditDetail::default(), Some((200, None))).is_some());
    }

    #[test]
    fn of_a_sign_in_on_another_device_only_the_end_is_recorded() {
        let action = admin("POST", "login/device/token");
        let refused = || AccessDenied::SignIn { scope: None, defect: None };
        for (outcome, end, expected) in [
            (None, Some((200, None)), None),
            (None, Some((503, None)), None),
            (None, None, None),
            (Some("approved"), Some((200, None)), Some((200, DecisionKind::Allowed))),
            (Some("approved"), None, Some((499, DecisionKind::Allowed))),
            (Some("refused"), Some((403, Some(refused()))), Some((403, DecisionKind::Denied))),
        ] {
            let (event, detail) =
                (allowed(&action, "/api/v1/login/device/token", Identity::anonymous()), AuditDetail::default());
            if let Some(outcome) = outcome {
                detail.set(&[("outcome", outcome)]);
                detail.set_identity(Identity::admin_token().into());
            }
            let case = format!("{outcome:?} {end:?}");
            let found = recorded(event, &action, &detail, end);
            assert_eq!(found.as_ref().map(|event| (event.status, event.decision.kind())), expected, "{case}");
            assert!(found.is_none_or(|event| *event.identity == Identity::admin_token()), "{case}");
        }
    }

    #[test]
    fn a_client_that_disconnects_before_the_response_is_recorded() {
        let action = Action::PutManifest { repo: "a".parse().unwrap(), reference: "t".parse().unwrap() };
        let event = allowed(&action, "/v2/", Identity::anonymous());
        let event = recorded(event, &action, &AuditDetail::default(), None).unwrap();
        assert_eq!((event.action, event.status), ("manifest.put", 499));
    }

    #[test]
    fn a_client_cannot_fill_the_log_with_a_long_text() {
        let session = Action::CancelUpload { repo: "a".parse().unwrap(), session: "ä".repeat(DETAIL_BYTES) };
        let event = allowed(&session, "/v2/", Identity::anonymous());
        let reference = event.reference.unwrap();
        assert!(reference.len() <= DETAIL_BYTES && reference.ends_with("ä…"), "{reference}");
    }

    #[test]
    fn a_change_is_described_by_its_parameters_or_its_body() {
        let action = admin("PUT", "roles");
        let target = "/api/v1/roles?prefix=team%2Fapp&principal=ci&token=s3cret";
        let event = || allowed(&action, target, Identity::admin_token());
        assert_eq!((event().repo.as_deref(), event().action), (Some("roles"), "admin.change"));
        let detail = AuditDetail::default();
        let by_query = recorded(event(), &action, &detail, Some((200, None))).unwrap();
        assert_eq!(by_query.reference.as_deref(), Some("prefix=team/app principal=ci"));
        detail.set(&[("prefix", "team"), ("role", "writer")]);
        let denied = AccessDenied::Forbidden { needed: Role::Maintainer };
        let by_body = recorded(event(), &action, &detail, Some((403, Some(denied)))).unwrap();
        assert_eq!(by_body.reference.as_deref(), Some("prefix=team role=writer"));
        assert_eq!((by_body.decision.kind(), by_body.status), (DecisionKind::Denied, 403));
    }
}
