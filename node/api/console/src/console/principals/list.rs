//! The lists of users, robots and groups, with a form that adds one.

use super::credentials::{state, ways_to_sign_in};
use super::forms::{FormOutcome, changed, invalid, warned};
use super::kinds::{access_tabs, address, list_address, title};
use super::rights::ManagedAccess;
use super::robots::{create_robot, robot_fields};
use crate::console::address::{ROLES, with_query};
use crate::console::call::PageCall;
use crate::console::client::non_empty;
use crate::console::frame::ConsolePage;
use crate::console::parts::{choice, empty, field, form, next_page, password, section, submit, table};
use crate::console::refusal::PageRefusal;
use crate::console::serve::PageResult;
use maud::{Html, html};
use portolan_api::endpoints::access::READ_ACCESS;
use portolan_api::endpoints::audit::READ_AUDIT;
use portolan_api::endpoints::principals::PrincipalEndpoints;
use portolan_registry::{ExternalGroup, PrincipalKind, PrincipalReport, PrincipalRequest};
use std::sync::Arc;

/// Rows of a page.
const ROWS: &str = "50";
/// Number of groups that a row names.
const GROUPS_SHOWN: usize = 5;

/// `GET /ui/users[?after=]`.
pub(crate) async fn show(call: Arc<PageCall>, kind: PrincipalKind) -> PageResult {
    Ok(page(&call, kind, &FormOutcome::default()).await?.into())
}

/// `POST /ui/users`.
pub(crate) async fn create(call: Arc<PageCall>, kind: PrincipalKind) -> PageResult {
    let created = match wanted(&call, kind) {
        _ if kind == PrincipalKind::Robot => match create_robot(&call).await {
            Ok(page) => return Ok(page.into()),
            Err(refusal) => Err(refusal),
        },
        Ok(wanted) => call.api.call(&PrincipalEndpoints::of(kind).create, &[]).body(&wanted).await,
        Err(refusal) => Err(refusal),
    };
    let message = created.map(|change| {
        let name = &change.name;
        let text = html! {
            p {
                "Added " a href=(address(kind, name)) { (name) } ". Next: "
                a href=(with_query(ROLES, &[("principal", name.as_str())])) { "grant a role" } "."
            }
        };
        html! { (changed(&text, &change.unconfirmed)) (warned(&change.warnings)) }
    });
    Ok(page(&call, kind, &FormOutcome::of(&call, message)?).await?.into())
}

/// The request that the form describes.
fn wanted(call: &PageCall, kind: PrincipalKind) -> Result<PrincipalRequest, PageRefusal> {
    let entered = |field| call.form.get(field).map(str::trim).filter(|text| !text.is_empty()).map(str::to_owned);
    let named = PrincipalRequest { name: entered("name").unwrap_or_default(), ..PrincipalRequest::default() };
    Ok(match kind {
        PrincipalKind::User => PrincipalRequest { password: call.form.get("password").map(str::to_owned), ..named },
        PrincipalKind::Robot => named,
        PrincipalKind::Group => {
            let group = match (entered("provider"), entered("group")) {
                (Some(provider), Some(group)) => Some(ExternalGroup { provider, group }),
                (None, None) => None,
                _ => return Err(invalid("give an identity provider and the name of the group there, or neither")),
            };
            PrincipalRequest { group, ..named }
        }
    })
}

/// The list below the outcome of a form.
pub(crate) async fn page(
    call: &PageCall,
    kind: PrincipalKind,
    outcome: &FormOutcome,
) -> Result<ConsolePage, PageRefusal> {
    let (list, after) = (list_address(kind), call.query.get("after").unwrap_or_default());
    let report =
        call.api.call(&PrincipalEndpoints::of(kind).list, &non_empty(&[("n", ROWS), ("after", after)])).await?;
    let managed = ManagedAccess::of(call).await;
    let may_add = if kind == PrincipalKind::Robot { managed.may_grant() } else { managed.may_change(None) };
    let fields = if may_add { Some(fields(call, kind, outcome, &managed).await?) } else { None };
    let content = html! {
        (access_tabs(call, list))
        @if !call.may_call(&READ_AUDIT.route, &[]) {
            p { "You see your own account, and the robots that you manage. Admins and auditors see everything." }
        }
        (principals_table(kind, &report.principals))
        @if let Some(next) = &report.next { (next_page(&with_query(list, &[("after", next.as_str())]))) }
        @if let Some(fields) = fields { (section(&format!("Add a {kind}"), &form(list, &fields))) }
    };
    Ok(outcome.page(title(kind), &content))
}

/// The content of the form.
async fn fields(
    call: &PageCall,
    kind: PrincipalKind,
    outcome: &FormOutcome,
    managed: &ManagedAccess,
) -> Result<Html, PageRefusal> {
    let own = match kind {
        PrincipalKind::User => password("Password", "password", "new-password"),
        PrincipalKind::Robot => return Ok(robot_fields(call, outcome, managed.home())),
        PrincipalKind::Group => {
            let access = call.api.call(&READ_ACCESS, &[]).await?;
            let known = access.providers.iter().map(|provider| (provider.name.as_str(), provider.name.as_str()));
            let providers: Vec<(&str, &str)> = std::iter::once(("", "This cluster")).chain(known).collect();
            html! {
                @if providers.len() > 1 {
                    (choice("Members come from", "provider", &providers, outcome.value(call, "provider")))
                    (field("Name of the group there", "group", outcome.value(call, "group"),
                        "As the identity provider names it. Empty for this cluster."))
                }
            }
        }
    };
    Ok(html! {
        (field("Name", "name", outcome.value(call, "name"), "Letters, digits and . _ - @ +"))
        (own)
        (submit(&format!("Add the {kind}")))
    })
}

/// The table of users, robots or groups.
pub(crate) fn principals_table(kind: PrincipalKind, principals: &[PrincipalReport]) -> Html {
    let rows: Vec<Vec<Html>> = principals.iter().map(|principal| row(kind, principal)).collect();
    if rows.is_empty() { nobody(kind) } else { table(title(kind), &columns(kind), &rows) }
}

const fn columns(kind: PrincipalKind) -> [&'static str; 4] {
    match kind {
        PrincipalKind::User => ["User", "State", "Signs in with", "Groups"],
        PrincipalKind::Robot => ["Robot", "State", "Signs in with", "Repositories"],
        PrincipalKind::Group => ["Group", "State", "Members", "Added by"],
    }
}

fn row(kind: PrincipalKind, report: &PrincipalReport) -> Vec<Html> {
    let (third, fourth) = match kind {
        PrincipalKind::User => (ways_to_sign_in(report), some_of(&report.groups)),
        PrincipalKind::Robot => {
            (ways_to_sign_in(report), report.home.clone().unwrap_or_else(|| "those of its roles".to_owned()))
        }
        PrincipalKind::Group => {
            let members =
                report.provider.as_ref().map_or_else(|| "chosen here".to_owned(), |name| format!("from {name}"));
            (members, report.created_by.clone())
        }
    };
    let name = html! { a href=(address(kind, &report.name)) { (report.name) } };
    vec![name, state(report), html! { (third) }, html! { (fourth) }]
}

/// The first names, and the number of the others.
fn some_of(names: &[String]) -> String {
    match names.len() {
        0 => "–".to_owned(),
        count if count <= GROUPS_SHOWN => names.join(", "),
        count => format!("{} and {} more", names[..GROUPS_SHOWN].join(", "), count - GROUPS_SHOWN),
    }
}

fn nobody(kind: PrincipalKind) -> Html {
    let advice = match kind {
        PrincipalKind::User => "Users are people who sign in with a password or at an identity provider.",
        PrincipalKind::Robot => {
            "Robots are accounts for programs, such as a build. Each has its own secrets and roles."
        }
        PrincipalKind::Group => "Grant a role to a group, and all of its members have it.",
    };
    empty(&format!("There are no {} here.", title(kind).to_lowercase()), &html! { p { (advice) } })
}

#[cfg(test)]
mod tests {
    use super::some_of;

    #[test]
    fn a_row_names_some_groups() {
        let names = |count: usize| (0..count).map(|number| format!("g{number}")).collect::<Vec<_>>();
        for (count, expected) in
            [(0, "–"), (2, "g0, g1"), (5, "g0, g1, g2, g3, g4"), (7, "g0, g1, g2, g3, g4 and 2 more")]
        {
            assert_eq!(some_of(&names(count)), expected);
        }
    }
}
