//! Roles of users, robots and groups, as several pages show them.

use super::credentials::{lifetime, lifetime_field};
use super::forms::{FormOutcome, changed, invalid, warned};
use super::rights::ManagedAccess;
use crate::console::address::{ROLES, with_query};
use crate::console::call::PageCall;
use crate::console::client::non_empty;
use crate::console::parts::{Tone, choice, field, notice, submit, table};
use crate::console::refusal::PageRefusal;
use crate::console::times::time;
use http::StatusCode;
use maud::{Html, html};
use portolan_api::endpoints::access::READ_ACCESS;
use portolan_api::endpoints::roles::{GRANT_ROLE, LIST_ROLES};
use portolan_registry::{GrantReport, GrantRequest, OpenEnum, ProviderKind, RepoPrefix, Role, UnknownRole};

/// Address of the page before a role is revoked.
pub(crate) const REVOKE_ROLE: &str = "/ui/roles/revoke";

/// Roles with their ends.
pub(crate) fn grants_table(grants: &[GrantReport], managed: &ManagedAccess, now_ms: u64) -> Html {
    if grants.is_empty() {
        return html! { p { "There are no roles." } };
    }
    let may_revoke = grants.iter().any(|grant| managed.may_revoke(grant));
    let row = |grant: &GrantReport| {
        let GrantReport { principal, role, .. } = grant;
        let mut cells = vec![
            html! { a href=(with_query(ROLES, &[("principal", principal.as_str())])) { (principal) } },
            html! { (role.to_string()) },
            html! { (place(grant)) },
            grant.ends_at.as_ref().map_or_else(|| html! { "never" }, |at| time(at, now_ms)),
            html! { (grant.granted_by) },
        ];
        if may_revoke {
            cells.push(html! { @if managed.may_revoke(grant) { (revoke_link(grant)) } @else { "–" } });
        }
        cells
    };
    let columns = ["Name", "Role", "Repositories", "Ends", "Granted by", "Change"];
    let shown = if may_revoke { &columns[..] } else { &columns[..5] };
    table("Roles", shown, &grants.iter().map(row).collect::<Vec<_>>())
}

/// Where a role counts.
pub(crate) fn place(grant: &GrantReport) -> &str {
    let is_of_cluster = matches!(&grant.role, OpenEnum::Known(role) if Role::is_of_cluster(*role));
    match grant.prefix.as_str() {
        "" if is_of_cluster => "the cluster",
        "" => "all repositories",
        prefix => prefix,
    }
}

/// The link to the page that revokes a role.
pub(crate) fn revoke_link(grant: &GrantReport) -> Html {
    let (principal, role) = (grant.principal.as_str(), grant.role.to_string());
    let parameters = [("principal", principal), ("role", role.as_str()), ("prefix", grant.prefix.as_str())];
    let address = with_query(REVOKE_ROLE, &parameters);
    html! { a href=(address) aria-label={ "Revoke " (role) " of " (principal) " on " (place(grant)) } { "Revoke" } }
}

/// The content of the form that grants one of `roles`. It suggests `principal` and `prefix`.
pub(crate) fn grant_fields(
    call: &PageCall,
    outcome: &FormOutcome,
    roles: &[Role],
    principal: &str,
    prefix: &str,
) -> Html {
    let value = |name, suggested| outcome.entered(call, name).unwrap_or(suggested);
    let roles: Vec<(&str, &str)> = roles.iter().map(|role| (role.name(), describe(*role))).collect();
    html! {
        (field("Name", "principal", value("principal", principal), "A user, robot or group; anyone, or signed-in."))
        (choice("Role", "role", &roles, outcome.value(call, "role")))
        (field("Repositories", "prefix", value("prefix", prefix), "Such as team/app. Empty: all, or the cluster."))
        (lifetime_field(call, outcome))
        (submit("Grant the role"))
    }
}

const fn describe(role: Role) -> &'static str {
    match role {
        Role::Reader => "reader: pull",
        Role::Writer => "writer: also push, and delete tags",
        Role::Maintainer => "maintainer: also delete images, and manage settings, roles and robots",
        Role::Admin => "admin: everything",
        Role::Operator => "operator: manage nodes and settings",
        Role::Auditor => "auditor: read the status, the roles and the audit log",
    }
}

/// Grants the role in that form, and returns the message about it.
pub(crate) async fn grant_entered(call: &PageCall) -> Result<Html, PageRefusal> {
    let wanted = GrantRequest {
        prefix: RepoPrefix::parse(call.entered("prefix")).map_err(|error| invalid(error.to_string()))?,
        principal: call.entered("principal").to_owned(),
        role: call.entered("role").parse().map_err(|error: UnknownRole| invalid(error.to_string()))?,
        ttl_ms: lifetime(call)?,
        ends_at: call.form.get("ends_at").map(str::to_owned),
    };

    let mut refusal = match grant(call, &wanted).await {
        Ok(message) => return Ok(html! { (message) (higher_roles(call, &wanted).await) }),
        Err(refusal) => refusal,
    };
    if refusal.status == StatusCode::NOT_FOUND
        && let Ok(access) = call.api.call(&READ_ACCESS, &[]).await
        && access.providers.iter().any(|provider| provider.kind == ProviderKind::Oidc)
    {
        let advice = "A person has to sign in here once before you can grant them a role. Their name is then at the \
                      top of each page.";
        refusal.reasons.push(advice.to_owned());
    }
    Err(refusal)
}

/// Names the higher roles on the same prefix, because a grant looks as if it replaced them.
async fn higher_roles(call: &PageCall, wanted: &GrantRequest) -> Html {
    let parameters = non_empty(&[("principal", &wanted.principal), ("prefix", wanted.prefix.as_str())]);
    let grants = match call.api.call(&LIST_ROLES, &parameters).await {
        Ok(report) => report.grants,
        // The grant has succeeded, so the page must not fail.
        Err(refusal) => {
            let text =
                html! { p { "Cannot check whether " (wanted.principal) " keeps a higher role: " (refusal.message) } };
            return notice(Tone::Warning, &text);
        }
    };
    let is_higher = |grant: &&GrantReport| {
        grant.prefix == wanted.prefix.as_str()
            && matches!(grant.role, OpenEnum::Known(role) if role > wanted.role && role <= Role::Admin)
    };

    html! {
        @for grant in grants.iter().filter(is_higher) {
            (notice(Tone::Warning, &html! {
                p { (grant.principal) " also keeps the higher role " (grant.role.to_string()) ". " (revoke_link(grant)) }
            }))
        }
    }
}

/// Grants a role, and returns the message about it.
pub(crate) async fn grant(call: &PageCall, wanted: &GrantRequest) -> Result<Html, PageRefusal> {
    let change = call.api.call(&GRANT_ROLE, &[]).body(wanted).await?;
    let text = html! {
        @for grant in &change.grants {
            p { (grant.principal) " is " (grant.role.to_string()) " of " (place(grant)) ". " (revoke_link(grant)) }
            @if let Some(end) = &grant.ends_at { p { "End of the role: " (time(end, call.registry.calendar_ms())) } }
        }
    };
    Ok(html! { (changed(&text, &change.unconfirmed)) (warned(&change.warnings)) })
}
