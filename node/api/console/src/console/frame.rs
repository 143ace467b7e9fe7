//! What all pages have: head, navigation, and the state of the connection to the cluster.

use super::address::{
    ACCOUNT, CONNECTION, DELETE, EVENTS, EXCEPTION, GROUPS, HOLD, HOME, IMAGES, LOGIN, MEMBERS, PROMOTE, REPOS, ROBOTS,
    ROLES, SETTINGS, TRASH, UNTAGGED, USERS, WEBHOOKS, with_query,
};
use super::assets::{ICON, SCRIPT, STYLE};
use super::call::PageCall;
use super::parts::{Tone, notice};
use super::times::{duration, exact};
use http::{Method, StatusCode};
use maud::{DOCTYPE, Html, html};
use portolan_registry::Registry;
use portolan_units::time::rfc3339;

/// A page without its frame.
#[derive(Clone, Debug)]
pub(crate) struct ConsolePage {
    pub(crate) title: String,
    pub(crate) content: Html,
    pub(crate) status: StatusCode,
    /// Whether the page contains a secret, so that nobody may store it.
    pub(crate) is_secret: bool,
}

impl ConsolePage {
    pub(crate) fn new(title: impl Into<String>, content: Html) -> Self {
        Self { title: title.into(), content, status: StatusCode::OK, is_secret: false }
    }

    pub(crate) fn with_status(self, status: StatusCode) -> Self {
        Self { status, ..self }
    }

    /// Marks a page with a secret.
    pub(crate) fn secret(self) -> Self {
        Self { is_secret: true, ..self }
    }
}

/// The whole page.
pub(crate) fn render(call: &PageCall, page: &ConsolePage) -> String {
    let body = html! {
        header.top {
            a.brand href=(HOME) { "Portolan" }
            (navigation(call))
            (search(call))
            (account(call))
        }
        main #content {
            (connection(&call.registry))
            @if call.has_ended { (notice(Tone::Warning, &html! { p { "Your sign-in has ended." } })) }
            @for warning in call.api.warnings() { (notice(Tone::Warning, &html! { (warning) })) }
            h1 { (page.title) }
            (page.content)
        }
    };
    // People who use a screen reader hear the title first.
    let is_refused = call.method == Method::POST && page.status.is_client_error();
    let title = if is_refused { format!("Refused: {}", page.title) } else { page.title.clone() };
    document(&title, &body)
}

/// A page for requests that the console refuses before it knows who sends them.
pub(crate) fn bare(title: &str, content: &Html) -> String {
    document(title, &html! { main #content { h1 { (title) } (content) p { a href=(HOME) { "Open the console" } } } })
}

fn document(title: &str, body: &Html) -> String {
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) " – Portolan" }
                link rel="stylesheet" href=(STYLE.address());
                link rel="icon" type="image/svg+xml" href=(ICON.address());
                script src=(SCRIPT.address()) defer {}
            }
            body {
                a.skip href="#content" { "Skip to the content" }
                (body)
                // The script has messages, such as that it cannot reach this node.
                div #message role="status" {}
            }
        }
    };
    page.into_string()
}

/// Pages of a section whose addresses do not begin with that of its first page.
const OTHER_PAGES: &[(&str, &[&str])] = &[
    (REPOS, &[IMAGES, DELETE, TRASH, SETTINGS, UNTAGGED, MEMBERS, EVENTS, WEBHOOKS, HOLD, EXCEPTION, PROMOTE]),
    (USERS, &[ROBOTS, GROUPS, ROLES]),
];

/// The sections that the person may open.
fn navigation(call: &PageCall) -> Html {
    let may_open = |needs| call.may_call(needs, &[]);
    html! {
        nav aria-label="Sections" {
            @for section in call.sections.iter().filter(|section| section.needs.is_none_or(may_open)) {
                a href=(section.address) aria-current=[is_open(call, section.address).then_some("true")] {
                    (section.title)
                }
            }
        }
    }
}

/// Whether a page belongs to the section with this address.
fn is_open(call: &PageCall, section: &str) -> bool {
    let mut others = OTHER_PAGES.iter().filter(|(address, _)| *address == section).flat_map(|(_, others)| *others);
    // All addresses begin with that of the first page.
    let is_own = match section {
        HOME => call.is_overview(),
        REPOS if is_home(call) => !call.is_overview(),
        _ => call.is_at(section),
    };
    is_own || others.any(|address| call.is_at(address))
}

fn is_home(call: &PageCall) -> bool {
    call.below(HOME).is_empty()
}

/// The search in all repositories.
fn search(call: &PageCall) -> Html {
    // On other pages, `q` is a filter.
    let text = call.query.get("q").filter(|_| is_home(call));
    html! {
        form role="search" method="get" action=(HOME) {
            input type="search" name="q" value=[text] aria-label="Search names, tags and digests" placeholder="Search";
        }
    }
}

fn account(call: &PageCall) -> Html {
    html! {
        div.account {
            @if call.is_signed_in() {
                a href=(ACCOUNT) { (call.identity.to_string()) }
            } @else {
                a href=(with_query(LOGIN, &[("next", call.target.as_str())])) { "Sign in" }
            }
        }
    }
}

/// In a region without a connection to the leader: since when, and what that means.
pub(crate) fn connection(registry: &Registry) -> Html {
    html! {
        div #connection data-live data-source=(CONNECTION) {
            @if let Some(cut_off_ms) = registry.access.cut_off_ms() {
                @let since = rfc3339(registry.now_ms().saturating_sub(cut_off_ms));
                (notice(Tone::Warning, &html! {
                    p {
                        strong { "No leader answers since " (exact(&since)) " (" (duration(cut_off_ms)) "). " }
                        "This page shows what this node knows. Images can be pulled, but changes have to wait."
                    }
                }))
            }
        }
    }
}
