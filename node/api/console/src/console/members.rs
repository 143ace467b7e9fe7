//! The roles and the robots at and below a prefix, with the forms that add to them.

use super::address::{MEMBERS, of_prefix, with_query};
use super::call::PageCall;
use super::client::non_empty;
use super::frame::ConsolePage;
use super::parts::{Tone, disclosure, form, hidden, notice, section};
use super::principals::forms::{FormOutcome, unknown_form};
use super::principals::grants::{grant_entered, grant_fields, grants_table};
use super::principals::list::principals_table;
use super::principals::rights::{ManagedAccess, OF_REPOSITORIES};
use super::principals::robots::{create_robot, robot_fields};
use super::refusal::PageRefusal;
use super::repo_parts::{ROWS, header, sees_members};
use super::serve::{PageResult, get_page, post_form};
use super::state::ConsoleState;
use axum::Router;
use maud::{Html, html};
use portolan_api::endpoints::principals::LIST_ROBOTS;
use portolan_api::endpoints::roles::LIST_ROLES;
use portolan_registry::{PrincipalKind, PrincipalReport, RepoPrefix};
use std::sync::Arc;

/// Number of requests for robots. Each reads 1,000 of those that the person may see.
const ROBOT_REQUESTS: usize = 100;

pub(crate) fn routes() -> Router<ConsoleState> {
    Router::new().route(&format!("{MEMBERS}{{*prefix}}"), get_page(show).merge(post_form(change)))
}

/// `GET /ui/members/PREFIX[?after=][&robots=]`. `after` continues the roles; `robots` counts those on earlier pages.
async fn show(call: Arc<PageCall>) -> PageResult {
    Ok(page(&call, &FormOutcome::default()).await?.into())
}

/// `POST /ui/members/PREFIX`. The field `change` says which form it is.
async fn change(call: Arc<PageCall>) -> PageResult {
    let message = match call.entered("change") {
        "role" => grant_entered(&call).await,
        "robot" => match create_robot(&call).await {
            Ok(page) => return Ok(page.into()),
            Err(refusal) => Err(refusal),
        },
        _ => Err(unknown_form()),
    };
    Ok(page(&call, &FormOutcome::of(&call, message)?).await?.into())
}

async fn page(call: &PageCall, outcome: &FormOutcome) -> Result<ConsolePage, PageRefusal> {
    let prefix = call.prefix_below(MEMBERS)?;
    if !sees_members(call, prefix.as_str()) {
        return Err(call.only_maintainers());
    }

    let managed = ManagedAccess::of(call).await;
    let content = html! {
        (header(call, prefix.as_str(), MEMBERS))
        (section("Roles", &roles(call, &prefix, &managed, &outcome.of_form(call, "role")).await?))
        (section("Robots", &robots(call, &prefix, &managed, &outcome.of_form(call, "robot")).await?))
    };
    Ok(outcome.page(&format!("Members of {prefix}"), &content))
}

async fn roles(
    call: &PageCall,
    prefix: &RepoPrefix,
    managed: &ManagedAccess,
    outcome: &FormOutcome,
) -> Result<Html, PageRefusal> {
    let here = of_prefix(MEMBERS, prefix.as_str());
    let n = ROWS.to_string();
    let parameters = [("prefix", prefix.as_str()), ("n", &n), ("after", call.query.get("after").unwrap_or_default())];
    let report = call.api.call(&LIST_ROLES, &non_empty(&parameters)).await?;

    let fields =
        html! { (hidden("change", "role")) (grant_fields(call, outcome, OF_REPOSITORIES, "", prefix.as_str())) };
    Ok(html! {
        @if managed.may_change(Some(prefix.as_str())) {
            (disclosure("Add a member", outcome.is_refused(), &form(&here, &fields)))
        }
        (grants_table(&report.grants, managed, call.registry.calendar_ms()))
        @if let Some(next) = &report.next { p { a href=(with_query(&here, &[("after", next)])) { "More roles" } } }
        p { small { "Roles on a shorter prefix, or on all repositories, apply here too." } }
    })
}

async fn robots(
    call: &PageCall,
    prefix: &RepoPrefix,
    managed: &ManagedAccess,
    outcome: &FormOutcome,
) -> Result<Html, PageRefusal> {
    let here = of_prefix(MEMBERS, prefix.as_str());
    let from: usize = call.query.get("robots").and_then(|from| from.parse().ok()).unwrap_or_default();
    let end = from.saturating_add(ROWS);
    let (robots, is_complete) = read_robots(call, prefix, end).await?;
    let shown = &robots[from.min(robots.len())..end.min(robots.len())];

    let fields = html! { (hidden("change", "robot")) (robot_fields(call, outcome, prefix.as_str())) };
    Ok(html! {
        @if managed.may_change(Some(prefix.as_str())) {
            (disclosure("Add a robot", outcome.is_refused(), &form(&here, &fields)))
        }
        (principals_table(PrincipalKind::Robot, shown))
        @if robots.len() > end {
            p { a href=(with_query(&here, &[("robots", &end.to_string())])) { "More robots" } }
        } @else if !is_complete {
            (notice(Tone::Warning, &html! { p { "The cluster has too many robots to search all. Some may be missing." } }))
        }
        p { small { "A robot that has a role here, but another home, is listed only under Roles." } }
    })
}

/// Reads the robots whose home is at or below a prefix, until there are more than `enough`. Also returns whether these
/// are all.
async fn read_robots(
    call: &PageCall,
    prefix: &RepoPrefix,
    enough: usize,
) -> Result<(Vec<PrincipalReport>, bool), PageRefusal> {
    let is_own = |robot: &PrincipalReport| {
        robot.home.as_deref().and_then(|home| RepoPrefix::parse(home).ok()).is_some_and(|home| prefix.contains(&home))
    };

    let mut robots = Vec::new();
    let mut after = String::new();
    for _ in 0..ROBOT_REQUESTS {
        let page = call.api.call(&LIST_ROBOTS, &non_empty(&[("n", "1000"), ("after", &after)])).await?;
        robots.extend(page.principals.into_iter().filter(is_own));
        match page.next {
            None => return Ok((robots, true)),
            Some(_) if robots.len() > enough => break,
            Some(next) => after = next,
        }
    }
    Ok((robots, false))
}
