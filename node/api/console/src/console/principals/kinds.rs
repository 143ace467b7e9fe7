//! Words, addresses and reports of users, robots and groups.

use crate::console::address::{GROUPS, ROBOTS, ROLES, USERS};
use crate::console::call::PageCall;
use crate::console::parts::{Tone, copyable, notice, tabs};
use crate::console::refusal::PageRefusal;
use futures::try_join;
use maud::{Html, html};
use portolan_api::endpoints::principals::PrincipalEndpoints;
use portolan_api::endpoints::roles::LIST_ROLES;
use portolan_api::query::encode;
use portolan_auth::PrincipalRef;
use portolan_registry::{AccessMode, GrantsReport, PrincipalKind, PrincipalReport};

/// The kinds, in the order of their tabs.
pub(crate) const KINDS: [PrincipalKind; 3] = [PrincipalKind::User, PrincipalKind::Robot, PrincipalKind::Group];

/// End of the address of the page before a removal.
pub(crate) const REMOVE: &str = "/remove";
/// End of the address of the page before a revocation of secrets: `?number=` for a single one.
pub(crate) const REVOKE: &str = "/revoke";

/// Number of roles on the pages about one user, robot or group.
const SHOWN_ROLES: &str = "50";

/// The title of the list.
pub(crate) const fn title(kind: PrincipalKind) -> &'static str {
    match kind {
        PrincipalKind::User => "Users",
        PrincipalKind::Robot => "Robots",
        PrincipalKind::Group => "Groups",
    }
}

pub(crate) const fn list_address(kind: PrincipalKind) -> &'static str {
    match kind {
        PrincipalKind::User => USERS,
        PrincipalKind::Robot => ROBOTS,
        PrincipalKind::Group => GROUPS,
    }
}

/// The address of one user, robot or group.
pub(crate) fn address(kind: PrincipalKind, name: &str) -> String {
    format!("{}/{}", list_address(kind), encode(name))
}

/// The name in the address of a page. `end`: what follows it there.
pub(crate) fn name(call: &PageCall, kind: PrincipalKind, end: &str) -> String {
    let name = call.below(&format!("{}/", list_address(kind)));
    name.strip_suffix(end).unwrap_or(&name).to_owned()
}

/// Reads the user or robot that has signed in.
pub(crate) async fn read_own(call: &PageCall, own: &PrincipalRef) -> Result<PrincipalReport, PageRefusal> {
    call.api.call(&PrincipalEndpoints::of(own.kind).read, &[("name", &own.name)]).await
}

/// Reads a user, robot or group, and its first roles.
pub(crate) async fn read_with_roles(
    call: &PageCall,
    kind: PrincipalKind,
    name: &str,
) -> Result<(PrincipalReport, GrantsReport), PageRefusal> {
    let principal = call.api.call(&PrincipalEndpoints::of(kind).read, &[("name", name)]);
    let roles = call.api.call(&LIST_ROLES, &[("n", SHOWN_ROLES), ("principal", name)]);
    try_join!(principal.into_future(), roles.into_future())
}

/// The pages about access. `current`: the address of the list on this page.
pub(crate) fn access_tabs(call: &PageCall, current: &str) -> Html {
    let lists = KINDS.into_iter().map(|kind| (title(kind), list_address(kind)));
    let entry = |(text, address): (&'static str, &'static str)| (text, address.to_owned(), address == current);
    let entries: Vec<_> = lists.chain([("Roles", ROLES)]).map(entry).collect();
    let access = &call.registry.access;
    html! { (tabs("Access", &entries)) (open_access(access.mode(), access.is_cut_off())) }
}

/// Says that the roles on these pages do not decide about images yet, and what to do about it if there is a leader.
fn open_access(mode: AccessMode, is_cut_off: bool) -> Html {
    let next = match mode {
        AccessMode::Open => "portolan access rehearse",
        AccessMode::Rehearse => "portolan access enforce",
        AccessMode::Enforce => return html! {},
    };
    notice(
        Tone::Warning,
        &html! {
            p { strong { "Everybody may push, pull and delete images, also without a role." } }
            p {
                "This is the mode " code { (mode.name()) } "."
                @if !is_cut_off { " Its next step is " (copyable(next)) }
            }
        },
    )
}

#[cfg(test)]
mod tests {
    use super::{AccessMode, open_access};

    #[test]
    fn only_an_enforced_mode_needs_no_warning() {
        for (mode, expected) in
            [(AccessMode::Open, "portolan access rehearse"), (AccessMode::Rehearse, "portolan access enforce")]
        {
            for is_cut_off in [false, true] {
                let html = open_access(mode, is_cut_off).into_string();
                assert!(html.contains("Everybody may push") && html.contains(expected) != is_cut_off, "{html}");
            }
        }
        assert_eq!(open_access(AccessMode::Enforce, false).into_string(), "");
    }
}
