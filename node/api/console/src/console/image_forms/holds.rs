//! The holds that protect an image from deletion.

use super::subject::ShownImage;
use crate::console::address::HOLD;
use crate::console::call::PageCall;
use crate::console::frame::ConsolePage;
use crate::console::parts::{cut, field, form, hidden, section, submit, table};
use crate::console::principals::forms::{FormOutcome, changed, duration, required, unknown_form};
use crate::console::refusal::PageRefusal;
use crate::console::repo_parts::ROWS;
use crate::console::serve::PageResult;
use crate::console::times::time;
use http::StatusCode;
use maud::{Html, html};
use portolan_api::endpoints::holds::{HOLD_IMAGES, LIST_HOLDS, RELEASE_IMAGE};
use portolan_registry::{ActiveHold, HoldRequest, HoldsReport};
use std::sync::Arc;

/// `GET /ui/hold?image=&digest=`.
pub(super) async fn show(call: Arc<PageCall>) -> PageResult {
    Ok(page(&call, &ShownImage::of(&call)?, &FormOutcome::default()).await?.into())
}

/// `POST /ui/hold?image=&digest=`. The field `change` says which form it is.
pub(super) async fn change(call: Arc<PageCall>) -> PageResult {
    let image = ShownImage::of(&call)?;
    let message = match call.entered("change") {
        "hold" => hold(&call, &image).await,
        "release" => release(&call, &image).await,
        _ => Err(unknown_form()),
    };
    Ok(page(&call, &image, &FormOutcome::of(&call, message)?).await?.into())
}

async fn hold(call: &PageCall, image: &ShownImage) -> Result<Html, PageRefusal> {
    let for_ms = match call.entered("for") {
        "none" => Some(None),
        _ => duration(call, "for", "Ends after")?.map(Some),
    };
    let wanted = HoldRequest {
        name: required(call, "name", "Name")?.to_owned(),
        images: vec![image.digest.to_string()],
        for_ms,
        reason: call.entered("reason").to_owned(),
    };
    let is_own = |hold: &ActiveHold| call.identity.principal().is_some_and(|own| *own.name == *hold.by);
    if let Some(other) = read(call, image).await?.iter().find(|hold| hold.name == wanted.name && !is_own(hold)) {
        let reason = format!("{} has set the hold {}; choose another name, or release it first", other.by, other.name);
        return Err(PageRefusal::new(StatusCode::CONFLICT, reason));
    }

    let report = call.api.call(&HOLD_IMAGES, &[("prefix", image.repo())]).body(&wanted).await?;

    if report.images.is_empty() {
        return Err(PageRefusal::new(StatusCode::NOT_FOUND, "the image does not exist any more, so nothing is held"));
    }
    Ok(changed(&html! { p { "The image is held. Neither clients nor retention rules can delete it." } }, &[]))
}

async fn release(call: &PageCall, image: &ShownImage) -> Result<Html, PageRefusal> {
    let name = call.entered("name");
    let report = call.api.call(&RELEASE_IMAGE, &[("image", &image.pinned()), ("name", name)]).await?;

    if report.images.is_empty() {
        return Err(PageRefusal::new(StatusCode::NOT_FOUND, format!("the image has no hold named {name}")));
    }
    Ok(changed(&html! { p { "The hold " (name) " is released." } }, &[]))
}

async fn page(call: &PageCall, image: &ShownImage, outcome: &FormOutcome) -> Result<ConsolePage, PageRefusal> {
    if !may_list(call, image) {
        return Err(call.only_maintainers());
    }

    let own = outcome.of_form(call, "hold");
    let fields = html! {
        (hidden("change", "hold"))
        (field("Name", "name", own.value(call, "name"), "Such as prod-eu. Repeat a name to change your hold."))
        (field("Reason", "reason", own.value(call, "reason"), "Empty: an existing hold keeps its reason."))
        (field("Ends after", "for", own.value(call, "for"), "Such as 30d, or none. Empty: unchanged, or none."))
        (submit("Hold the image"))
    };
    let content = html! {
        (image.header("Holds"))
        @if may_change(call, image) { (section("New hold", &form(&image.address(HOLD), &fields))) }
        (holds(call, image).await?)
    };
    Ok(outcome.page(&format!("Hold {}", image.title()), &content))
}

fn may_list(call: &PageCall, image: &ShownImage) -> bool {
    call.may_call(&LIST_HOLDS.route, &[("prefix", image.repo())])
}

/// Whether the person may hold and release the image now.
pub(crate) fn may_change(call: &PageCall, image: &ShownImage) -> bool {
    call.may_call(&HOLD_IMAGES.route, &[("prefix", image.repo())])
}

/// The holds of an image. Empty if it has none, or the person may not list them.
pub(crate) async fn holds(call: &PageCall, image: &ShownImage) -> Result<Html, PageRefusal> {
    if !may_list(call, image) {
        return Ok(html! {});
    }
    if call.registry.access.is_cut_off() {
        return Ok(html! { p { "Holds are shown when a leader answers again." } });
    }

    let holds = read(call, image).await?;
    let release = may_change(call, image).then(|| image.address(HOLD));
    let now_ms = call.registry.now_ms();
    let rows: Vec<_> = holds.iter().take(ROWS).map(|hold| row(hold, release.as_deref(), now_ms)).collect();
    let columns = ["Name", "Reason", "By", "End", "Change"];
    let content = html! {
        (table("Holds", if release.is_some() { &columns } else { &columns[..4] }, &rows))
        @if holds.len() > ROWS { p { "The image has further holds." } }
    };
    Ok(html! { @if !rows.is_empty() { (section("Holds", &content)) } })
}

/// The first holds of an image: one more than a page shows.
async fn read(call: &PageCall, image: &ShownImage) -> Result<Vec<ActiveHold>, PageRefusal> {
    let pinned = image.pinned();
    let start = HoldsReport::start_of(&pinned);
    let parameters = [("prefix", image.repo()), ("after", &start), ("n", &(ROWS + 1).to_string())];

    let mut holds = call.api.call(&LIST_HOLDS, &parameters).await?.holds;
    holds.retain(|hold| hold.image == pinned);
    Ok(holds)
}

/// `release`: the address of the form that ends a hold.
fn row(hold: &ActiveHold, release: Option<&str>, now_ms: u64) -> Vec<Html> {
    let end = hold.until.as_ref().map_or_else(|| html! { "when it is released" }, |until| time(until, now_ms));
    let button = html! {
        (hidden("change", "release"))
        (hidden("name", &hold.name))
        button type="submit" aria-label={ "Release " (hold.name) } { "Release" }
    };

    let mut cells = vec![html! { (hold.name) }, html! { (cut(&hold.reason)) }, html! { (hold.by) }, end];
    cells.extend(release.map(|address| form(address, &button)));
    cells
}
