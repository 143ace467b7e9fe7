//! `/api/v1/roles`: who has which role on which repositories, and why somebody may do something.

use super::shared::{ACCESS_KEPT, AFTER, BAD_ACCESS, DRY_RUN, ENTRIES, NO_SUCH_PRINCIPAL, PREFIX, PREFIX_PATTERN};
use crate::endpoint::ParameterKind::{NameMatching, OneOf, Text, TextUpTo};
use crate::endpoint::{AdminCall, AdminEndpoint, AdminRight, AdminRoute, AnyEndpoint, ApiParameter};
use crate::errors::ApiError;
use http::Method;
use portolan_registry::{
    Explanation, GrantFilter, GrantRequest, GrantsChange, GrantsReport, Question, RepoAction, RepoPrefix, Role,
    UnknownRole,
};

pub(super) const ENDPOINTS: &[&dyn AnyEndpoint] = &[&LIST_ROLES, &GRANT_ROLE, &REVOKE_ROLE, &EXPLAIN_ROLE];

pub const LIST_ROLES: AdminEndpoint<GrantsReport> =
    AdminRoute::new(&Method::GET, "roles", "listRoles", AdminRight::PRINCIPALS)
        .summary("List the roles that the client may see.")
        .takes(&[ROLES_PRINCIPAL, ROLES_PREFIX, ENTRIES, AFTER])
        .returns(&[(200, "The page.")])
        .refuses(&[BAD_ACCESS])
        .handled_by(|call, (), ()| {
            Box::pin(async move {
                let n = call.page_size()?;
                let filter = GrantFilter {
                    principal: call.query.get("principal").map(str::to_owned),
                    prefix: call.query.get("prefix").map(RepoPrefix::parse).transpose()?,
                    after: call.after().map(str::to_owned),
                };
                Ok(call.registry.principals.grants(&call.identity, &filter, n).await?)
            })
        });

pub const GRANT_ROLE: AdminEndpoint<GrantsChange, GrantRequest> =
    AdminRoute::new(&Method::PUT, "roles", "grantRole", AdminRight::PRINCIPALS)
        .summary(
            "Grant a role on a prefix of repositories. An existing role keeps its end, unless the request has one.",
        )
        .takes(&[DRY_RUN])
        .accepts("GrantWanted")
        .returns(&[(
            200,
            "The role is committed. `unconfirmed` names the nodes that may still decide by the previous state.",
        )])
        .refuses(&[BAD_ACCESS, NO_SUCH_PRINCIPAL, ACCESS_KEPT])
        .handled_by(|call, (), wanted| Box::pin(grant_role(call, wanted)));

pub const REVOKE_ROLE: AdminEndpoint<GrantsChange> =
    AdminRoute::new(&Method::DELETE, "roles", "revokeRole", AdminRight::PRINCIPALS)
        .summary("Take away one role on a prefix, or all.")
        .takes(&[PREFIX, REVOKE_ROLE_PRINCIPAL, ROLE, DRY_RUN])
        .returns(&[(
            200,
            "The removed roles. `unconfirmed` names the nodes that may still decide by the previous state.",
        )])
        .refuses(&[BAD_ACCESS, NO_SUCH_PRINCIPAL, ACCESS_KEPT])
        .handled_by(|call, (), ()| Box::pin(revoke_role(call)));

pub const EXPLAIN_ROLE: AdminEndpoint<Explanation> =
    AdminRoute::new(&Method::GET, "roles/explain", "explainRole", AdminRight::PRINCIPALS)
        .summary("Explain why somebody may do something, or why not.")
        .takes(&[EXPLAIN_ROLE_PRINCIPAL, ACTION, REPO])
        .returns(&[(200, "The decision with its reason.")])
        .refuses(&[BAD_ACCESS, NO_SUCH_PRINCIPAL])
        .other_methods(AdminRight::PRINCIPALS)
        .handled_by(|call, (), ()| Box::pin(explain_role(call)));

const ROLES_PRINCIPAL: ApiParameter =
    ApiParameter::new("principal", Text, "Name of a user, robot or group, or `anyone`, or `signed-in`.");
const ROLES_PREFIX: ApiParameter =
    ApiParameter::new("prefix", NameMatching(PREFIX_PATTERN), "Return only the roles on this prefix and below it.");
const REVOKE_ROLE_PRINCIPAL: ApiParameter =
    ApiParameter::new("principal", Text, "Name of a user, robot or group, or `anyone`, or `signed-in`.").required();
const ROLE: ApiParameter = ApiParameter::new(
    "role",
    OneOf(&["reader", "writer", "maintainer", "admin", "operator", "auditor"]),
    "The role. Default: all roles on the prefix.",
);
const EXPLAIN_ROLE_PRINCIPAL: ApiParameter =
    ApiParameter::new("principal", Text, "Name of a user or robot, or `anyone`.").required();
const ACTION: ApiParameter =
    ApiParameter::new("action", OneOf(&["pull", "push", "delete", "manage"]), "The action in question.").required();
const REPO: ApiParameter = ApiParameter::new("repo", TextUpTo(255), "The repository, which need not exist.").required();

async fn grant_role(call: AdminCall, wanted: GrantRequest) -> Result<GrantsChange, ApiError> {
    let is_dry_run = call.is_dry_run()?;
    let GrantRequest { prefix, principal, role, .. } = &wanted;
    let fields = [("prefix", prefix.as_str()), ("principal", principal.as_str()), ("role", role.name())];
    let dry_run = is_dry_run.then_some(("dry_run", "true"));
    call.detail.set(&fields.into_iter().chain(dry_run).collect::<Vec<_>>());
    Ok(call.registry.principals.grant(&call.identity, &wanted, is_dry_run).await?)
}

async fn revoke_role(call: AdminCall) -> Result<GrantsChange, ApiError> {
    let prefix = call.required("prefix", "give a prefix of repository names, or an empty value for all")?;
    let principal = call.required("principal", "give the name of a user, robot or group")?;
    let prefix = RepoPrefix::parse(prefix)?;
    let role = call.query.get("role").map(role).transpose()?;
    let change = call.registry.principals.revoke(&call.identity, &prefix, principal, role, call.is_dry_run()?).await?;
    call.detail.set_affected(change.grants.iter().map(|grant| &grant.role));
    Ok(change)
}

async fn explain_role(call: AdminCall) -> Result<Explanation, ApiError> {
    let principal = call.required("principal", "give the name of a user or robot, or anyone")?.to_owned();
    let known = || RepoAction::ALL.map(RepoAction::name).join(", ");
    let action = call.required("action", &format!("give one of {}", known()))?;
    let action = RepoAction::by_name(action)
        .ok_or_else(|| ApiError::Query { key: "action", reason: format!("must be one of {}", known()) })?;
    let repo = call.required("repo", "give the name of a repository")?.parse()?;
    let question = Question { principal, action, repo };
    Ok(call.registry.principals.explain(&call.identity, &question).await?)
}

fn role(name: &str) -> Result<Role, ApiError> {
    // The error repeats the value, which may be long.
    let shown: String = name.chars().take(32).collect();
    name.parse().map_err(|_| ApiError::Query { key: "role", reason: format!("is invalid: {}", UnknownRole(shown)) })
}
