//! One user, robot or group, with its secrets, members and roles, and the forms that change them.

use super::credentials::{create_secret, new_secret, secret_fields, secrets_table, state, ways_to_sign_in};
use super::forms::{FormOutcome, changed, invalid, unknown_form, warned};
use super::grants::grants_table;
use super::kinds::{REMOVE, REVOKE, access_tabs, address, list_address, name, read_with_roles};
use super::rights::ManagedAccess;
use crate::console::address::{ACCOUNT, ROLES, with_query};
use crate::console::call::PageCall;
use crate::console::frame::ConsolePage;
use crate::console::parts::{
    area, facts, form, hidden, next_page, password, remove, section, select_all, select_row, submit, table,
};
use crate::console::refusal::PageRefusal;
use crate::console::serve::PageResult;
use crate::console::times::time;
use maud::{Html, html};
use portolan_api::endpoints::audit::READ_AUDIT;
use portolan_api::endpoints::principals::PrincipalEndpoints;
use portolan_registry::{PrincipalKind, PrincipalReport, PrincipalSettings};
use std::sync::Arc;

/// Rows of a table.
const ROWS: usize = 50;

/// `GET /ui/users/NAME`; for the members of a group also `?after=`.
pub(crate) async fn show(call: Arc<PageCall>, kind: PrincipalKind) -> PageResult {
    Ok(page(&call, kind, &name(&call, kind, ""), &FormOutcome::default()).await?.into())
}

/// `POST /ui/users/NAME`. The field `change` says which form it is.
pub(crate) async fn change(call: Arc<PageCall>, kind: PrincipalKind) -> PageResult {
    let name = name(&call, kind, "");
    let message = if call.form.get("change") == Some("secret") {
        match create_secret(&call, &call.api, Some(&name)).await {
            Ok(change) => return Ok(new_secret(&call, &change, &address(kind, &name), &html! {}).into()),
            Err(refusal) => Err(refusal),
        }
    } else {
        apply(&call, kind, &name).await
    };
    Ok(page(&call, kind, &name, &FormOutcome::of(&call, message)?).await?.into())
}

async fn apply(call: &PageCall, kind: PrincipalKind, name: &str) -> Result<Html, PageRefusal> {
    let (settings, text) = wanted(call, kind, name)?;
    let change = call.api.call(&PrincipalEndpoints::of(kind).change, &[("name", name)]).body(&settings).await?;
    Ok(html! { (changed(&text, &change.unconfirmed)) (warned(&change.warnings)) })
}

/// The settings that a form describes, and what to say about them.
fn wanted(call: &PageCall, kind: PrincipalKind, name: &str) -> Result<(PrincipalSettings, Html), PageRefusal> {
    let same = PrincipalSettings::default();
    Ok(match call.form.get("change") {
        Some("enable") => {
            let text = html! { p { "Enabled " (name) ". Its credentials and roles count again." } };
            (PrincipalSettings { enabled: Some(true), ..same }, text)
        }
        Some("disable") => {
            let text = html! { p { "Disabled " (name) ". Its credentials are refused until you enable it again." } };
            (PrincipalSettings { enabled: Some(false), ..same }, text)
        }
        Some("password") => {
            let text = html! { p { "Changed the password of " (name) ", and ended all of its sign-ins." } };
            (PrincipalSettings { password: call.form.get("password").map(str::to_owned), ..same }, text)
        }
        Some("add") => {
            let names = call.form.get("names").unwrap_or_default().split(|c: char| c == ',' || c.is_whitespace());
            let names: Vec<String> = names.filter(|name| !name.is_empty()).map(str::to_owned).collect();
            let text = html! { p { "Added " (names.join(", ")) "." } };
            (PrincipalSettings { add_members: selected(names)?, ..same }, text)
        }
        Some("remove") => {
            let names: Vec<String> = call.form.all("member").map(str::to_owned).collect();
            let text = html! {
                p { "Removed " (names.join(", ")) "." }
                (form(&address(kind, name), &html! {
                    (hidden("change", "add"))
                    (hidden("names", &names.join(" ")))
                    (submit("Add them again"))
                }))
            };
            (PrincipalSettings { remove_members: selected(names)?, ..same }, text)
        }
        _ => return Err(unknown_form()),
    })
}

fn selected(names: Vec<String>) -> Result<Vec<String>, PageRefusal> {
    if names.is_empty() { Err(invalid("choose at least one user")) } else { Ok(names) }
}

/// The page below the outcome of a form.
pub(crate) async fn page(
    call: &PageCall,
    kind: PrincipalKind,
    name: &str,
    outcome: &FormOutcome,
) -> Result<ConsolePage, PageRefusal> {
    let (report, roles) = read_with_roles(call, kind, name).await?;
    let managed = ManagedAccess::of(call).await;
    let (here, now_ms, home) = (address(kind, name), call.registry.now_ms(), report.home.as_deref());
    let is_own = call.identity.principal().is_some_and(|own| *own.name == *name);
    let revocation = managed.may_revoke_secrets(call, &report).then(|| format!("{here}{REVOKE}"));
    let may_change = managed.may_change(home);
    let all_roles = with_query(ROLES, &[("principal", name)]);
    let content = html! {
        (access_tabs(call, list_address(kind)))
        (about(call, &report, now_ms))
        @if is_own {
            p { "This is you. Change your password, and create secrets, in " a href=(ACCOUNT) { "your account" } "." }
        }
        @if let Some(members) = &report.members {
            (section("Members", &members_of(call, outcome, &report, (members, may_change))))
        }
        @if kind != PrincipalKind::Group {
            (section("Secrets", &secrets_table(&report.secrets, revocation.as_deref(), call.registry.calendar_ms())))
            @if may_change {
                (section("New secret", &form(&here, &html! {
                    (hidden("change", "secret"))
                    (secret_fields(call, outcome, &report.secrets))
                    (submit("Create a secret"))
                })))
            }
        }
        (section("Roles", &html! {
            (grants_table(&roles.grants, &managed, call.registry.calendar_ms()))
            p { a href=(all_roles) { @if managed.may_grant() { "Grant a role to " (name) } @else { "All roles" } } }
        }))
        @if may_change { (section("Changes", &changes(kind, &report))) }
    };
    Ok(outcome.page(name, &content))
}

fn about(call: &PageCall, report: &PrincipalReport, now_ms: u64) -> Html {
    // Others may not open the pages of their groups.
    let has_links = call.may_call(&READ_AUDIT.route, &[]);
    let groups = html! {
        @for group in report.groups.iter().take(ROWS) {
            @if has_links { a href=(address(PrincipalKind::Group, group)) { (group) } } @else { (group) } " "
        }
        @if report.groups.len() > ROWS { "and " (report.groups.len() - ROWS) " more" }
    };
    let identities = html! {
        @for identity in &report.identities {
            div {
                (identity.provider) ": "
                @for (claim, value) in &identity.claims { code { (claim) "=" (value) } " " }
            }
        }
    };
    let mut rows = vec![("State", state(report))];
    if report.members.is_none() {
        rows.push(("Signs in with", html! { (ways_to_sign_in(report)) }));
    }
    rows.extend(report.home.as_ref().map(|home| ("Repositories", html! { (home) })));
    rows.extend((!report.groups.is_empty()).then_some(("Groups", groups)));
    rows.extend((!report.identities.is_empty()).then_some(("Identity tokens", identities)));
    rows.push(("Added", html! { (time(&report.created_at, now_ms)) " by " (report.created_by) }));
    facts(&rows)
}

/// The members of a group. `may_change`: whether the person may add and remove some.
fn members_of(
    call: &PageCall,
    outcome: &FormOutcome,
    group: &PrincipalReport,
    (members, may_change): (&[String], bool),
) -> Html {
    let (here, after) = (address(PrincipalKind::Group, &group.name), call.query.get("after").unwrap_or_default());
    let may_change = may_change && group.provider.is_none();
    let shown: Vec<&String> = members.iter().filter(|name| name.as_str() > after).take(ROWS).collect();
    let next = shown.last().copied().filter(|last| members.last() != Some(*last));
    let row = |name: &&String| {
        let link = html! { a href=(address(PrincipalKind::User, name)) { (name) } };
        if may_change { vec![link, select_row("member", name)] } else { vec![link] }
    };
    let columns: &[&str] = if may_change { &["User", "Select"] } else { &["User"] };
    let list = table("Members", columns, &shown.iter().map(row).collect::<Vec<_>>());
    html! {
        @if let Some(provider) = &group.provider { p { (provider) " decides who belongs to this group." } }
        @if shown.is_empty() {
            p { "The group has no members." }
        } @else if may_change {
            (form(&here, &html! {
                (hidden("change", "remove"))
                (select_all("member"))
                (list)
                p { (remove("Remove the selected members")) }
            }))
        } @else {
            (list)
        }
        @if let Some(next) = next { (next_page(&with_query(&here, &[("after", next.as_str())]))) }
        @if may_change {
            (form(&here, &html! {
                (hidden("change", "add"))
                (area("New members", "names", outcome.value(call, "names"), "Names of users, with spaces or commas."))
                (submit("Add the members"))
            }))
        }
    }
}

/// The other forms.
fn changes(kind: PrincipalKind, report: &PrincipalReport) -> Html {
    let (name, here) = (report.name.as_str(), address(kind, &report.name));
    let (change, verb) = if report.enabled { ("disable", "Disable") } else { ("enable", "Enable") };
    html! {
        @if kind == PrincipalKind::User && report.provider.is_none() {
            (form(&here, &html! {
                (hidden("change", "password"))
                (password("New password", "password", "new-password"))
                (submit("Set the password"))
            }))
        }
        @if report.enabled { p { "While it is disabled, its credentials are refused, and its roles do not count." } }
        (form(&here, &html! { (hidden("change", change)) (submit(&format!("{verb} {name}"))) }))
        p { a href={ (here) (REMOVE) } { "Remove " (name) } }
    }
}
