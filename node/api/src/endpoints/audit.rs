//! `/api/v1/audit`: the audit log of a node, and the proven lines of all nodes.

use super::shared::{BAD_ACCESS, ENTRIES, NO_SUCH_NODE, REPORTING_NODE};
use crate::endpoint::ParameterKind::{NumberFrom, OneOf, Text, TextUpTo, Time};
use crate::endpoint::{AdminEndpoint, AdminRight, AdminRoute, AnyEndpoint, ApiParameter};
use crate::errors::ApiError;
use http::Method;
use portolan_oci::PageSize;
use portolan_registry::{AuditFilter, AuditHeadsReport, AuditPage, DecisionKind, RepoPrefix};
use portolan_units::time::parse_moment;

pub(super) const ENDPOINTS: &[&dyn AnyEndpoint] = &[&READ_AUDIT, &READ_AUDIT_HEADS];

pub const READ_AUDIT: AdminEndpoint<AuditPage> =
    AdminRoute::new(&Method::GET, "audit", "readAudit", AdminRight::AUDITORS)
        .summary("Read the audit log of a node.")
        .takes(&[REPORTING_NODE, AUDIT_AFTER, ENTRIES, AUDIT_PRINCIPAL, AUDIT_REPO, DECISION, SINCE, UNTIL])
        .returns(&[(200, "The lines, and where to continue.")])
        .refuses(&[BAD_ACCESS, NO_SUCH_NODE])
        .handled_by(|call, (), ()| {
            Box::pin(async move {
                let query = &call.query;
                let filter = AuditFilter {
                    after: query.get("after").map(number).transpose()?,
                    n: PageSize::parse(query.get("n"), PAGE_LINES)?.get(),
                    principal: query.get("principal").map(str::to_owned),
                    repo: query.get("repo").map(RepoPrefix::parse).transpose()?,
                    decision: query.get("decision").map(decision).transpose()?,
                    since_ms: query.get("since").map(|text| time("since", text)).transpose()?,
                    until_ms: query.get("until").map(|text| time("until", text)).transpose()?,
                };
                Ok(match query.get("node") {
                    Some(node) => call.registry.audit.read_at(node, &filter).await?,
                    None => call.registry.audit.read(&filter).await?,
                })
            })
        });

pub const READ_AUDIT_HEADS: AdminEndpoint<AuditHeadsReport> =
    AdminRoute::new(&Method::GET, "audit/heads", "readAuditHeads", AdminRight::AUDITORS)
        .summary("Get the latest proven line of the audit log of each node.")
        .takes(&[REPORTING_NODE])
        .returns(&[(200, "The heads as that node knows them.")])
        .refuses(&[BAD_ACCESS, NO_SUCH_NODE])
        .handled_by(|call, (), ()| {
            Box::pin(async move {
                Ok(match call.query.get("node") {
                    Some(node) => call.registry.audit.heads_at(node).await?,
                    None => call.registry.audit.heads()?,
                })
            })
        });

const AUDIT_AFTER: ApiParameter = ApiParameter::new("after", NumberFrom(0), "Return the lines after this number.");
const AUDIT_PRINCIPAL: ApiParameter =
    ApiParameter::new("principal", Text, "Return only the lines about this user or robot.");
const AUDIT_REPO: ApiParameter =
    ApiParameter::new("repo", TextUpTo(255), "Return only the lines about repositories below this prefix.");
const DECISION: ApiParameter = ApiParameter::new(
    "decision",
    OneOf(&["allowed", "denied", "rehearsed", "late"]),
    "Return only the lines with this decision.",
);
const SINCE: ApiParameter = ApiParameter::new("since", Time, "Return only the lines from this time on.");
const UNTIL: ApiParameter = ApiParameter::new("until", Time, "Return only the lines before this time.");

/// Default and maximum of `n`. Clients recognise the end of the log by a shorter page, so it is no setting.
const PAGE_LINES: usize = 10_000;

fn number(text: &str) -> Result<u64, ApiError> {
    let invalid = |_| ApiError::Query { key: "after", reason: "must be the number of a line".to_owned() };
    text.parse().map_err(invalid)
}

fn decision(text: &str) -> Result<DecisionKind, ApiError> {
    DecisionKind::by_name(text).ok_or_else(|| {
        let known = DecisionKind::ALL.map(DecisionKind::name).join(", ");
        ApiError::Query { key: "decision", reason: format!("must be one of {known}") }
    })
}

/// Parses a time in RFC 3339, in milliseconds since the Unix epoch.
pub(super) fn time(key: &'static str, text: &str) -> Result<u64, ApiError> {
    let reason = "must be a time with Z or an offset, such as 2026-12-24T06:20:00Z";
    parse_moment(text).ok_or_else(|| ApiError::Query { key, reason: reason.to_owned() })
}
