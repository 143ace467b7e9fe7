//! One image: how to pull it, where its copies are, what it contains, and the way back to an earlier image of its tag.
//!
//! In reading order: `text`, `lists`, `details`, `about`, `copies` and `history`.

mod about;
mod copies;
mod details;
mod history;
mod lists;
mod text;

use super::address::{self, DELETE, EXCEPTION, HOLD, IMAGES, PROMOTE, SITES, settings, with_query};
use super::call::PageCall;
use super::downstreams;
use super::frame::ConsolePage;
use super::image_forms::holds;
use super::image_forms::subject::ShownImage;
use super::parts::{Tone, actions, live, notice, section, source_of};
use super::refusal::PageRefusal;
use super::repo_parts;
use super::serve::{PageResult, get_page, post_form, reasons};
use super::state::ConsoleState;
use crate::console::findings;
use crate::console::signatures;
use axum::Router;
use bytes::Bytes;
use futures::join;
use http::header::{CONTENT_TYPE, IF_MATCH, IF_NONE_MATCH};
use http::{Method, StatusCode};
use lists::ShownLists;
use maud::{Html, html};
use portolan_api::endpoints::catalog::READ_IMAGES;
use portolan_api::endpoints::history::READ_HISTORY;
use portolan_api::endpoints::images::READ_REPLICATION;
use portolan_api::endpoints::scan::READ_SCAN;
use portolan_api::endpoints::sites::LIST_SITES;
use portolan_auth::Action;
use portolan_oci::{Digest, ParseError, Reference};
use portolan_registry::{ImageDetails, ImageRef, ImageReport, Role, TagHistory};
use std::sync::Arc;

pub(crate) fn routes() -> Router<ConsoleState> {
    Router::new().route(&format!("{IMAGES}{{*image}}"), get_page(show).merge(post_form(roll_back)))
}

/// `GET /ui/images/REF[?list=[&after=]]`: the image, or one of its lists.
async fn show(call: Arc<PageCall>) -> PageResult {
    let image = requested(&call)?;
    if let Some(name) = call.query.get("list") {
        return show_list(&call, &image, name).await;
    }
    let reads = join!(read_details(&call, &image), read_copies(&call, &image), read_history(&call, &image));
    let (details, copies, history) = match reads {
        (Ok(details), copies, history) => (details, copies, history),
        (Err(refusal), _, history) => return missing(&call, &image, refusal, history.ok().flatten().as_ref()),
    };
    let now_ms = call.registry.now_ms();
    let scan = scan(&call, &image, 0).await;
    let shown = ShownImage { name: image.clone(), digest: details.digest };
    let (description, documents, holds, links, downstreams) = join!(
        about::description(&call, &details),
        about::documents(&call, &details),
        holds::holds(&call, &shown),
        links(&call, &shown),
        downstreams::of_image(&call, &shown)
    );
    let moves = history.as_ref().ok().and_then(Option::as_ref).map_or(0, |history| history.moves.len());
    let lists = ShownLists::all(address(&image), details::rows(&details) + moves);
    let content = html! {
        (path(&image))
        @if let Some(quarantine) = &details.quarantine { (signatures::quarantine(quarantine, now_ms)) }
        (description)
        (details::pull(&details, call.host(), &image.to_string()))
        @if details.artifact_type.is_some() && !call.is_secure() {
            p { small { "This address has no TLS, so Helm and oras may need " code { "--plain-http" } "." } }
        }
        (details::summary(&details, &format!("{}/{image}", call.host()), now_ms))
        (links)
        @if let Some(report) = &details.verification { (signatures::verdicts(report)) }
        (part(&holds, Html::clone))
        (part(&scan, Html::clone))
        (part(&documents, Html::clone))
        (section("Copies", &live("copies", &part(&copies, copies::copies))))
        (downstreams)
        @if details.truncated { (notice(Tone::Idle, &html! { p { "The image is too large to show all of it." } })) }
        @if let Some(config) = &details.config { (details::configuration(config, now_ms)) }
        (details::contents(&details, &lists))
        (part(&history, |history| changes(&call, &image, history.as_ref(), &lists)))
    };
    Ok(ConsolePage::new(image.to_string(), content).into())
}

/// A part of the page, or the reason why it is missing.
fn part<T>(read: &Result<T, PageRefusal>, show: impl FnOnce(&T) -> Html) -> Html {
    match read {
        Ok(report) => show(report),
        Err(refusal) => notice(Tone::Warning, &reasons(refusal)),
    }
}

async fn show_list(call: &PageCall, image: &ImageRef, name: &str) -> PageResult {
    let after = call.query.get("after").and_then(|after| after.parse().ok()).unwrap_or(0);
    let list = if name == findings::LIST {
        scan(call, image, after).await?
    } else {
        let (details, history) = join!(read_details(call, image), read_history(call, image));
        let lists = ShownLists::one(address(image), name, after);
        html! { (details::contents(&details?, &lists)) (changes(call, image, history?.as_ref(), &lists)) }
    };
    if source_of(&list).is_empty() {
        return Err(PageRefusal::new(StatusCode::NOT_FOUND, "this list has no such page"));
    }
    let content = html! { (path(image)) p { a href=(address(image)) { "All about the image" } } (list) };
    Ok(ConsolePage::new(format!("{image}: {name}"), content).into())
}

/// The page of an image that does not exist. The history of its tag shows what happened.
fn missing(call: &PageCall, image: &ImageRef, refusal: PageRefusal, history: Option<&TagHistory>) -> PageResult {
    if refusal.status != StatusCode::NOT_FOUND {
        return Err(refusal);
    }
    let lists = ShownLists::all(address(image), 0);
    let content = html! {
        (path(image))
        (reasons(&refusal))
        (trash(image))
        (changes(call, image, history, &lists))
    };
    Ok(ConsolePage::new(format!("{image} was not found"), content).with_status(refusal.status).into())
}

/// `POST /ui/images/REPO:TAG`: points a tag to an earlier image. Without `step=save`, it only shows what that means.
async fn roll_back(call: Arc<PageCall>) -> PageResult {
    let image = requested(&call)?;
    let (earlier, before) = sent_digests(&call).map_err(|error| invalid(&error))?;
    let mut refused = None;
    if call.form.get("step") == Some("save") {
        match point_tag(&call, &image, &earlier, before.as_ref()).await {
            Ok(()) => {
                let tag = image.reference.to_string();
                let name = (image.repo.as_str(), tag.as_str());
                let content = html! { (path(&image)) (history::done(name, &earlier, before.as_ref())) };
                return Ok(ConsolePage::new(format!("{image} was rolled back"), content).into());
            }
            Err(refusal) => refused = Some(refusal),
        }
    }
    // After a refusal, the page has what the tag points to now.
    let history = call.api.call(&READ_HISTORY, &[("image", &image.to_string())]).await?;
    let content = html! {
        (path(&image))
        @if let Some(refusal) = &refused {
            (notice(Tone::Bad, &reasons(refusal)))
            @if refusal.status == StatusCode::NOT_FOUND { (trash(&image)) }
        }
        (history::question(&history, &earlier, call.registry.now_ms()))
    };
    let status = refused.map_or(StatusCode::OK, |refusal| refusal.status);
    Ok(ConsolePage::new(format!("Roll back {image}"), content).with_status(status).into())
}

/// The earlier image, and the one that the tag pointed to when the page was made. `None`: the tag had been removed.
fn sent_digests(call: &PageCall) -> Result<(Digest, Option<Digest>), ParseError> {
    let before = call.form.get("current").filter(|digest| !digest.is_empty());
    Ok((call.form.get("digest").unwrap_or_default().parse()?, before.map(str::parse).transpose()?))
}

/// Pushes an earlier manifest under its tag again, unless somebody has changed the tag since.
async fn point_tag(
    call: &PageCall,
    image: &ImageRef,
    earlier: &Digest,
    before: Option<&Digest>,
) -> Result<(), PageRefusal> {
    let manifests = format!("/v2/{}/manifests", image.repo);
    let found = call.api.send(Method::GET, &format!("{manifests}/{earlier}"), &[], Bytes::new()).await?;
    let media_type = found.headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let (condition, expected) = match before {
        Some(before) => (IF_MATCH, format!("\"{before}\"")),
        None => (IF_NONE_MATCH, "*".to_owned()),
    };
    let headers = [(CONTENT_TYPE, media_type), (condition, expected.as_str())];
    call.api.send(Method::PUT, &format!("{manifests}/{}", image.reference), &headers, found.body.clone()).await?;
    Ok(())
}

/// The history of the tag, with buttons for people who may change it.
fn changes(call: &PageCall, image: &ImageRef, history: Option<&TagHistory>, lists: &ShownLists) -> Html {
    let action = Action::PutManifest { repo: image.repo.clone(), reference: image.reference.clone() };
    html! {
        @if let Some(history) = history {
            (history::changes(history, lists, call.may(&action), call.registry.now_ms()))
        }
    }
}

/// Links to pages about the same image.
async fn links(call: &PageCall, shown: &ShownImage) -> Html {
    let image = &shown.name;
    let repo = image.repo.clone();
    let deletion = match &image.reference {
        Reference::Tag(tag) => Action::DeleteTag { repo, tag: tag.clone() },
        Reference::Digest(digest) => Action::DeleteManifest { repo, digest: *digest },
    };
    let name = image.to_string();
    // If a read fails, the link stays: its page shows the answer or the error.
    let writable = call.registry.principals.prefixes_with(&call.identity, Role::Writer).await;
    let may_promote = !writable.is_ok_and(|prefixes| prefixes.is_empty()) && !call.registry.access.is_cut_off();
    let is_followed = may_have_sites(call, shown.repo()).await;

    actions(&html! {
        @if may_promote { a href=(shown.address(PROMOTE)) { "Promote the image" } }
        @if holds::may_change(call, shown) { a href=(shown.address(HOLD)) { "Hold the image" } }
        @if call.may(&deletion) { a href=(with_query(DELETE, &[("image", &name)])) { "Delete the image" } }
        @if is_followed { a href=(with_query(SITES, &[("q", &name)])) { "Sites with this image" } }
        a href=(settings(image.repo.as_str())) { "Settings of the repository" }
    })
}

/// Whether sites follow a repository, or the node cannot answer that now.
async fn may_have_sites(call: &PageCall, repo: &str) -> bool {
    let parameters = [("prefix", repo)];
    if !call.may_call(&LIST_SITES.route, &parameters) {
        return false;
    }

    match call.api.call(&LIST_SITES, &parameters).await {
        Ok(report) => !report.sites.is_empty(),
        Err(refusal) => refusal.status == StatusCode::TOO_MANY_REQUESTS || refusal.status.is_server_error(),
    }
}

fn trash(image: &ImageRef) -> Html {
    html! { p { a href=(address::trash(image.repo.as_str())) { "Deleted images of this repository" } } }
}

fn path(image: &ImageRef) -> Html {
    let reference = match &image.reference {
        Reference::Tag(tag) => tag.to_string(),
        Reference::Digest(_) => "Image".to_owned(),
    };
    repo_parts::path(image.repo.as_str(), Some(&reference))
}

fn address(image: &ImageRef) -> String {
    address::image(&image.to_string())
}

/// The image in the address of the page.
fn requested(call: &PageCall) -> Result<ImageRef, PageRefusal> {
    call.below(IMAGES).parse::<ImageRef>().map_err(|error| invalid(&error))
}

fn invalid(error: &ParseError) -> PageRefusal {
    PageRefusal::new(StatusCode::BAD_REQUEST, error.to_string())
}

async fn read_details(call: &PageCall, image: &ImageRef) -> Result<ImageDetails, PageRefusal> {
    call.api.call(&READ_IMAGES, &[("image", &image.to_string())]).await
}

/// The findings from a position on. Empty in a cluster that has never scanned.
async fn scan(call: &PageCall, image: &ImageRef, after: usize) -> Result<Html, PageRefusal> {
    if !call.registry.scans.is_used() {
        return Ok(html! {});
    }
    let name = image.to_string();
    let report = call.api.call(&READ_SCAN, &[("image", &name)]).await?;
    let may_except = call.maintains(image.repo.as_str()) && !call.registry.access.is_cut_off();
    let exceptions = may_except.then(|| ShownImage { name: image.clone(), digest: report.digest }.address(EXCEPTION));
    Ok(findings::findings(&report, (image.repo.as_str(), &name), exceptions.as_deref(), after, call.registry.now_ms()))
}

async fn read_copies(call: &PageCall, image: &ImageRef) -> Result<ImageReport, PageRefusal> {
    call.api.call(&READ_REPLICATION, &[("image", &image.to_string())]).await
}

/// Only tags have a history.
async fn read_history(call: &PageCall, image: &ImageRef) -> Result<Option<TagHistory>, PageRefusal> {
    match image.reference {
        Reference::Tag(_) => call.api.call(&READ_HISTORY, &[("image", &image.to_string())]).await.map(Some),
        Reference::Digest(_) => Ok(None),
    }
}
