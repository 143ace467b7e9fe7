//! Deleted images and tags of a repository, and their way back. For a folder: the repositories that have some.

use super::address::{TRASH, repo, trash, with_query};
use super::call::PageCall;
use super::client::non_empty;
use super::frame::ConsolePage;
use super::parts::{
    Tone, cut, digest, empty, form, next_page, notice, prefix_name, section, select_all, select_row, submit, table,
};
use super::refusal::PageRefusal;
use super::repo_parts::{
    ImageOutcome, ROWS, general_refusal, header, is_in_use, listed, outcome_table, path, selected_images,
};
use super::serve::{PageResult, get_page, post_form, prefix_routes};
use super::state::ConsoleState;
use super::times::{exact, time};
use axum::Router;
use http::StatusCode;
use maud::{Html, html};
use portolan_api::endpoints::catalog::READ_FOLDERS;
use portolan_api::endpoints::gc::{READ_GC_EXPLANATION, RESTORE_IMAGES};
use portolan_oci::Reference;
use portolan_registry::{ImageRef, RestoreReport, RestoreRequest, TrashedImage};
use std::sync::Arc;

/// Title of the page, before the name of the repository.
const TITLE: &str = "Deleted images";
/// Number of entries on a page.
const ENTRIES: usize = 50;
/// The API examines 4,096 entries of a trash, and leaves out tags that were pushed again.
const PROBABLY_TRUNCATED: usize = 4_000;

pub(crate) fn routes() -> Router<ConsoleState> {
    prefix_routes(TRASH, get_page(show).merge(post_form(restore)))
}

/// `GET /ui/trash/[NAME][?from=][&below=]`. `from`: number of entries on the pages before. `below` continues the
/// repositories.
async fn show(call: Arc<PageCall>) -> PageResult {
    Ok(list(&call, &html! {}).await?.into())
}

async fn list(call: &PageCall, message: &Html) -> Result<ConsolePage, PageRefusal> {
    let name = call.below(TRASH);
    let name = name.trim_end_matches('/');
    let mut entries = read_entries(call, name).await?;
    let below = repositories_below(call, name).await?;
    // The newest first. Tags follow the image that was deleted with them.
    entries.sort_by(|one, other| other.deleted_at.cmp(&one.deleted_at));
    let from: usize = call.query.get("from").and_then(|from| from.parse().ok()).unwrap_or_default();
    let end = from.saturating_add(ENTRIES);
    let may_restore = call.may_call(&RESTORE_IMAGES.route, &[("prefix", name)]);
    let now_ms = call.registry.now_ms();
    let shown = entries.iter().skip(from).take(ENTRIES);
    let rows: Vec<_> = shown.map(|entry| entry_row(entry, now_ms, may_restore)).collect();
    let content = html! {
        (header(call, name, TRASH))
        (message)
        @if !rows.is_empty() {
            (entry_table(name, &rows, may_restore))
        } @else if below.is_none() {
            (empty("There is nothing to restore.", &html! {
                p { "Deleted images and tags are here until the end of their restore window." }
            }))
        }
        @if entries.len() > end { (next_page(&with_query(&trash(name), &[("from", &end.to_string())]))) }
        @if entries.len() >= PROBABLY_TRUNCATED {
            (notice(Tone::Warning, &html! { p { "The trash may have more entries than these pages can list." } }))
        }
        @if let Some(below) = below { (below) }
    };
    Ok(ConsolePage::new(format!("{TITLE} of {}", prefix_name(name)), content))
}

/// The trash of a repository. A folder has none.
async fn read_entries(call: &PageCall, name: &str) -> Result<Vec<TrashedImage>, PageRefusal> {
    if name.is_empty() {
        return Ok(Vec::new());
    }

    match call.api.call(&READ_GC_EXPLANATION, &[("name", name)]).await {
        Err(refusal) if refusal.status == StatusCode::NOT_FOUND && is_in_use(call, name).await? => Ok(Vec::new()),
        report => Ok(report?.trash),
    }
}

/// Links to the repositories below a folder that have a trash; `None` if there are none.
async fn repositories_below(call: &PageCall, name: &str) -> Result<Option<Html>, PageRefusal> {
    let n = ROWS.to_string();
    let after = call.query.get("below").unwrap_or_default();
    let parameters = non_empty(&[("prefix", name), ("trash", "true"), ("n", &n), ("after", after)]);
    let report = call.api.call(&READ_FOLDERS, &parameters).await?;

    let content = html! {
        @if report.folders.is_empty() { p { "This page of the search has found none." } }
        ul.teams { @for found in &report.folders { li { a href=(trash(&found.name)) { (found.name) } } } }
        @if let Some(next) = &report.next { p { a href=(with_query(&trash(name), &[("below", next)])) { "More repositories" } } }
    };
    // The API examines a limited number of repositories for a page, so an empty page says nothing about the others.
    let has_none = report.folders.is_empty() && report.next.is_none() && after.is_empty();
    Ok((!has_none).then(|| section("Repositories with deleted images", &content)))
}

fn entry_table(name: &str, rows: &[Vec<Html>], may_restore: bool) -> Html {
    let entries = table(TITLE, &["Image", "Deleted", "By", "Can be restored until"], rows);
    if may_restore {
        return form(
            &trash(name),
            &html! { (select_all("image")) (entries) p { (submit("Restore selected images")) } },
        );
    }
    html! { (entries) p { "Maintainers of the repository can restore them." } }
}

fn entry_row(entry: &TrashedImage, now_ms: u64, may_restore: bool) -> Vec<Html> {
    let TrashedImage { image, deleted_at, by, rule, until, held_as } = entry;
    let name = html! {
        @if may_restore { (select_row("image", image)) " " }
        @if let Some((_, found)) = image.split_once('@') {
            (digest(found)) " with its tags"
        } @else {
            (image)
        }
    };
    let by = match (rule, by.as_str()) {
        (Some(rule), _) => html! { "the rule " code { (cut(rule)) } },
        (None, "") => html! { "the removal of its image" },
        (None, by) => html! { code { (cut(by)) } },
    };
    let until = match held_as {
        Some(hold) => html! { "the end of the hold " code { (hold) } },
        None => html! { (exact(until)) " " small { "(" (time(until, now_ms)) ")" } },
    };
    vec![name, time(deleted_at, now_ms), by, until]
}

/// `POST /ui/trash/NAME`.
async fn restore(call: Arc<PageCall>) -> PageResult {
    let mut images = selected_images(&call.form)?;
    if images.is_empty() {
        let message = notice(Tone::Bad, &html! { p { "Select the images to restore." } });
        return Ok(list(&call, &message).await?.with_status(StatusCode::BAD_REQUEST).into());
    }
    // A deleted image comes back with its tags. They may be selected, too.
    images.sort_by_key(|image| matches!(image.reference, Reference::Tag(_)));
    let mut outcomes: Vec<ImageOutcome<RestoreReport>> = Vec::new();
    for image in images {
        if is_restored(&image, &outcomes) {
            continue;
        }
        let outcome = match general_refusal(&outcomes) {
            Some(refusal) => Err(refusal.clone()),
            None => restore_image(&call, &image).await,
        };
        outcomes.push((image, outcome));
    }
    let outcomes: Vec<ImageOutcome<Html>> =
        outcomes.into_iter().map(|(image, outcome)| (image, outcome.map(|report| restored_tags(&report)))).collect();
    let results = outcome_table("restored", &outcomes)?;
    let name = call.below(TRASH);
    let content = html! { (path(&name, Some(TITLE))) (results) p { a href=(repo(&name)) { "Show the repository" } } };
    Ok(ConsolePage::new(format!("{TITLE} of {name}"), content).into())
}

async fn restore_image(call: &PageCall, image: &ImageRef) -> Result<RestoreReport, PageRefusal> {
    call.api.call(&RESTORE_IMAGES, &[("image", &image.to_string())]).body(&RestoreRequest::default()).await
}

/// Whether a tag came back with its image.
fn is_restored(image: &ImageRef, outcomes: &[ImageOutcome<RestoreReport>]) -> bool {
    let Reference::Tag(tag) = &image.reference else { return false };
    let reports = outcomes.iter().filter(|(other, _)| other.repo == image.repo).flat_map(|(_, outcome)| outcome);
    reports.flat_map(|report| &report.restored).any(|restored| restored.tags.iter().any(|found| found == tag.as_str()))
}

fn restored_tags(report: &RestoreReport) -> Html {
    html! {
        @for image in &report.restored {
            @if !image.tags.is_empty() { p { "Tags: " code { (listed(&image.tags)) } } }
            @if !image.moved_tags.is_empty() {
                p { "These tags point to another image by now, and stay there: " code { (listed(&image.moved_tags)) } }
            }
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{
        ImageOutcome, PageRefusal, RestoreReport, StatusCode, TrashedImage, entry_row, is_restored, restored_tags,
    };
    use maud::html;
    use portolan_registry::RestoredImage;

    #[test]
    fn an_entry_says_who_deleted_it_and_shows_hostile_texts_as_text() {
        let entry = |image: &str, by: &str, rule: Option<&str>, held_as: Option<&str>| TrashedImage {
            image: image.to_owned(),
            deleted_at: "2025-11-21T11:20:31.999Z".to_owned(),
            by: by.to_owned(),
            rule: rule.map(str::to_owned),
            until: "2025-11-28T11:20:31.999Z".to_owned(),
            held_as: held_as.map(str::to_owned),
        };
        let digest = format!("sha256:{}", "ab".repeat(32));
        for (entry, expected) in [
            (entry("a:v1", "<b>mona", None, None), "<code>&lt;b&gt;mona</code>"),
            (entry("a:v1", "", Some("expire <i>"), None), "the rule <code>expire &lt;i&gt;</code>"),
            (entry("a:v1", "", None, None), "the removal of its image"),
            (entry("a:v1", "mona", None, Some("prod")), "the end of the hold <code>prod</code>"),
            (entry("a:v1", "mona", None, None), "2025-11-28 11:20 UTC"),
            (entry(&format!("a@{digest}"), "mona", None, None), ">sha256:abababababab</code>"),
        ] {
            for may_restore in [false, true] {
                let row = entry_row(&entry, 0, may_restore);
                let html = html! { @for cell in &row { (cell) } }.into_string();
                assert!(html.contains(expected), "{expected}: {html}");
                assert_eq!(html.contains(&format!("value=\"{}\"", entry.image)), may_restore, "{html}");
            }
        }
    }

    #[test]
    fn a_tag_that_came_back_with_its_image_needs_no_request() {
        let restored = RestoredImage {
            image: "a@sha256:1".to_owned(),
            tags: vec!["v1".to_owned()],
            moved_tags: vec!["latest".to_owned()],
            deleted_tags: Vec::new(),
            attached: 0,
        };
        let report = RestoreReport { restored: vec![restored], ..RestoreReport::default() };
        let html = restored_tags(&report).into_string();
        assert!(html.contains("Tags: <code>v1<") && html.contains("stay there: <code>latest<"), "{html}");
        let refused = PageRefusal::new(StatusCode::NOT_FOUND, "no");
        let outcomes: [ImageOutcome<RestoreReport>; 2] =
            [("a:other".parse().unwrap(), Err(refused)), ("a:v0".parse().unwrap(), Ok(report))];
        for (image, expected) in [("a:v1", true), ("a:latest", false), ("a:other", false), ("b:v1", false)] {
            assert_eq!(is_restored(&image.parse().unwrap(), &outcomes), expected, "{image}");
        }
    }
}
