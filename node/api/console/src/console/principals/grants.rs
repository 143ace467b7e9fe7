//! Roles of users, robots and groups, as several pages show them.

use super::rights::ManagedAccess;
use crate::console::address::{ROLES, with_query};
use crate::console::parts::table;
use crate::console::times::time;
use maud::{Markup, html};
use portolan_registry::{GrantReport, OpenEnum, Role};

/// Address of the page before a role is revoked.
pub(crate) const REVOKE_ROLE: &str = "/ui/roles/revoke";

/// Roles with their ends.
pub(crate) fn grants_table(grants: &[GrantReport], managed: &ManagedAccess, now_ms: u64) -> Markup {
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
pub(crate) fn revoke_link(grant: &GrantReport) -> Markup {
    let (principal, role) = (grant.principal.as_str(), grant.role.to_string());
    let parameters = [("principal", principal), ("role", role.as_str()), ("prefix", grant.prefix.as_str())];
    let address = with_query(REVOKE_ROLE, &parameters);
    html! { a href=(address) aria-label={ "Revoke " (role) " of " (principal) " on " (place(grant)) } { "Revoke" } }
}
