//! All repositories, and the search. With `q` or `after`, the address of the overview leads here.

use super::address::{HOME, REPOS, image, repo, with_query};
use super::call::PageCall;
use super::client::non_empty;
use super::first_push::no_repositories;
use super::frame::ConsolePage;
use super::overview;
use super::parts::{Tone, digest, empty, next_page, notice, section, table};
use super::refusal::PageRefusal;
use super::repo_parts::{folder_table, header, image_link};
use super::serve::{PageResult, get_page};
use super::state::{ConsoleSection, ConsoleState};
use super::times::time;
use super::upstreams;
use axum::Router;
use maud::{Html, html};
use portolan_api::endpoints::catalog::{READ_FOLDERS, READ_SEARCH};
use portolan_registry::{FoundTag, SearchReport};
use std::sync::Arc;

pub(crate) const SECTION: ConsoleSection = ConsoleSection { title: "Images", address: REPOS, needs: None };

/// Number of folders on a page.
const FOLDERS: &str = "60";
/// Maximum number of repositories in a search, and of tags.
const FOUND: &str = "30";

pub(crate) fn routes() -> Router<ConsoleState> {
    Router::new().route(HOME, get_page(show)).route(REPOS, get_page(show))
}

/// `GET /ui/[?q=][&after=]`, and the same at `/ui/repos/`.
async fn show(call: Arc<PageCall>) -> PageResult {
    if call.is_overview() {
        return Ok(overview::page(&call).await.into());
    }
    let text = without_host(call.query.get("q").unwrap_or_default().trim(), call.host());
    let page = if text.is_empty() { all_repositories(&call).await? } else { search(&call, text).await? };
    Ok(page.into())
}

async fn all_repositories(call: &PageCall) -> Result<ConsolePage, PageRefusal> {
    let after = call.query.get("after").unwrap_or_default();
    let mut parameters = vec![("prefix", ""), ("n", FOLDERS)];
    parameters.extend(non_empty(&[("after", after)]));
    let report = call.api.call(&READ_FOLDERS, &parameters).await?;
    let content = if report.folders.is_empty() && after.is_empty() {
        no_repositories(call).await
    } else {
        html! {
            (folder_table(&report.folders, None, |name| upstreams::origin(call, name)))
            @if let Some(next) = &report.next { (next_page(&with_query(REPOS, &[("after", next)]))) }
        }
    };
    Ok(ConsolePage::new("Images", html! { (header(call, "", REPOS)) (content) (upstreams::link(call)) }))
}

/// A reference without the host of this registry. People copy references from their commands and manifests.
fn without_host<'t>(text: &'t str, host: &str) -> &'t str {
    text.strip_prefix(host).and_then(|rest| rest.strip_prefix('/')).unwrap_or(text)
}

async fn search(call: &PageCall, text: &str) -> Result<ConsolePage, PageRefusal> {
    // No name has a `+`: Helm stores that of a version as `_`.
    let report = call.api.call(&READ_SEARCH, &non_empty(&[("q", &text.replace('+', "_")), ("n", FOUND)])).await?;
    let content = results(&report, call.host(), call.registry.now_ms());
    Ok(ConsolePage::new(format!("Search for “{text}”"), content))
}

fn results(report: &SearchReport, host: &str, now_ms: u64) -> Html {
    let SearchReport { repositories, tags, truncated } = report;
    let advice = "Search for parts of a name and a tag, such as “app v1.2”, or for the beginning of a digest.";
    let rows: Vec<_> = tags.iter().map(|found| found_row(found, host, now_ms)).collect();
    html! {
        @if repositories.is_empty() && tags.is_empty() { (empty("Nothing found.", &html! { p { (advice) } })) }
        @if !repositories.is_empty() {
            (section("Repositories", &html! {
                ul { @for name in repositories { li { a href=(repo(name)) { (name) } } } }
            }))
        }
        @if !tags.is_empty() { (section("Tags", &table("Tags", &["Image", "Digest", "Pushed"], &rows))) }
        @if *truncated {
            (notice(Tone::Idle, &html! { p { "There may be more. Add a word, such as the name of a repository." } }))
        }
    }
}

fn found_row(found: &FoundTag, host: &str, now_ms: u64) -> Vec<Html> {
    let full = found.digest.to_string();
    let name = match &found.tag {
        Some(tag) => {
            let reference = format!("{}:{tag}", found.repository);
            image_link(host, &reference, &reference, found.artifact_type.as_deref(), &found.digest)
        }
        // The next cell has the digest.
        None => {
            html! { a href=(image(&format!("{}@{full}", found.repository))) { (found.repository) } " without a tag" }
        }
    };
    vec![name, digest(&full), time(&found.pushed_at, now_ms)]
}

#[cfg(test)]
mod tests {
    use super::{FoundTag, SearchReport, results, without_host};
    use portolan_oci::Digest;

    #[test]
    fn a_result_has_the_command_to_copy_and_links_to_its_image() {
        let digest = Digest::sha256_of(b"x");
        let found = |tag: Option<&str>| FoundTag {
            repository: "team/app".to_owned(),
            tag: tag.map(str::to_owned),
            digest,
            artifact_type: None,
            pushed_at: "2025-11-21T11:20:31.999Z".to_owned(),
        };
        let tags = vec![found(Some("v1")), found(None)];
        let report = SearchReport { repositories: vec!["team/app".to_owned()], tags, truncated: true };
        let html = results(&report, "eu.reg:5000", 0).into_string();
        for expected in [
            "<a href=\"/ui/repos/team/app\">team/app</a>",
            "<a href=\"/ui/images/team/app:v1\">team/app:v1</a>",
            "data-copy=\"docker pull eu.reg:5000/team/app:v1\"",
            &format!("<a href=\"/ui/images/team/app@{digest}\">team/app</a> without a tag"),
            "There may be more.",
        ] {
            assert!(html.contains(expected), "{expected}: {html}");
        }
        let nothing = SearchReport { repositories: Vec::new(), tags: Vec::new(), truncated: false };
        let html = results(&nothing, "eu.reg:5000", 0).into_string();
        assert!(html.contains("Nothing found.") && !html.contains("<table"), "{html}");
    }

    #[test]
    fn a_reference_is_found_with_the_host_of_this_registry() {
        for (text, expected) in [
            ("localhost:5000/team/app:v1", "team/app:v1"),
            ("localhost:50001/team/app", "localhost:50001/team/app"),
            ("docker.io/team/app", "docker.io/team/app"),
            ("localhost:5000", "localhost:5000"),
        ] {
            assert_eq!(without_host(text, "localhost:5000"), expected);
        }
    }
}
