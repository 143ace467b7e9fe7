//! The images of a repository that have no tag.

use super::address::{DELETE, REPOS, UNTAGGED, image, of_prefix, with_query};
use super::call::PageCall;
use super::frame::ConsolePage;
use super::parts::{empty, filter, next_page, remove, section, select_all, select_row, short_digest, size, table};
use super::refusal::PageRefusal;
use super::repo_parts::header;
use super::serve::{PageResult, get_page};
use super::state::ConsoleState;
use super::times::time;
use axum::Router;
use maud::{Html, html};
use portolan_api::endpoints::catalog::LIST_UNTAGGED;
use portolan_auth::Action;
use portolan_registry::{UntaggedImage, UntaggedReport};
use std::sync::Arc;

const TITLE: &str = "Images without a tag";
/// The address that deletes a whole page must fit the 8 KiB that proxies allow.
const ROWS: usize = 50;
/// Number of rows below the tags of a repository.
const BESIDE_TAGS: usize = 10;
/// Number of requests for one page. Each examines a limited number of manifests, and may find none without a tag.
const REQUESTS: usize = 25;

pub(crate) fn routes() -> Router<ConsoleState> {
    Router::new().route(&format!("{UNTAGGED}{{*name}}"), get_page(show))
}

/// `GET /ui/untagged/REPO[?after=]`.
async fn show(call: Arc<PageCall>) -> PageResult {
    let repo = call.prefix_below(UNTAGGED)?;
    let mut report = read(&call, repo.as_str(), call.query.get("after").unwrap_or_default(), ROWS).await?;
    for _ in 1..REQUESTS {
        let Some(after) = report.next.filter(|_| report.images.len() < ROWS) else { break };
        let page = read(&call, repo.as_str(), &after.to_string(), ROWS - report.images.len()).await?;
        report.images.extend(page.images);
        report.next = page.next;
    }

    let content = html! {
        (header(&call, repo.as_str(), REPOS))
        @if !report.images.is_empty() {
            (list(&call, &report))
        } @else if report.next.is_some() {
            p { "The images that were examined so far all have a tag." }
        } @else {
            (empty("There are no images without a tag.", &html! {
                p { "An image appears here when its last tag is removed, or moves to another image." }
            }))
        }
        @if let Some(next) = report.next {
            (next_page(&with_query(&of_prefix(UNTAGGED, repo.as_str()), &[("after", &next.to_string())])))
        }
    };
    Ok(ConsolePage::new(format!("{TITLE} in {repo}"), content).into())
}

/// The first images, for the page of the repository. Empty if there are none.
pub(crate) async fn first_ones(call: &PageCall, repo: &str) -> Result<Html, PageRefusal> {
    let report = read(call, repo, "", BESIDE_TAGS).await?;
    if report.images.is_empty() && report.next.is_none() {
        return Ok(html! {});
    }

    let content = html! {
        @if !report.images.is_empty() { (list(call, &report)) }
        @if report.next.is_some() { p { a href=(of_prefix(UNTAGGED, repo)) { "Show all images without a tag" } } }
    };
    Ok(section(TITLE, &content))
}

async fn read(call: &PageCall, repo: &str, after: &str, n: usize) -> Result<UntaggedReport, PageRefusal> {
    call.api.call(&LIST_UNTAGGED, &[("repo", repo), ("n", &n.to_string()), ("after", after)]).await
}

fn list(call: &PageCall, report: &UntaggedReport) -> Html {
    let first = report.repository.parse().ok().zip(report.images.first());
    let may_delete =
        first.is_some_and(|(repo, first)| call.may(&Action::DeleteManifest { repo, digest: first.digest }));
    let now_ms = call.registry.now_ms();

    let row = |found: &UntaggedImage| {
        let reference = format!("{}@{}", report.repository, found.digest);
        vec![
            html! {
                @if may_delete { (select_row("image", &reference)) " " }
                a href=(image(&reference)) { (short_digest(&found.digest.to_string())) }
            },
            html! { (size(found.bytes)) },
            time(&found.pushed_at, now_ms),
            found.pulled_at.as_ref().map_or_else(|| html! { "–" }, |at| time(at, now_ms)),
        ]
    };
    let images =
        table(TITLE, &["Digest", "Size", "Pushed", "Last pull"], &Vec::from_iter(report.images.iter().map(row)));

    if may_delete {
        filter(DELETE, &html! { (select_all("image")) (images) p { (remove("Delete selected images…")) } })
    } else {
        images
    }
}
