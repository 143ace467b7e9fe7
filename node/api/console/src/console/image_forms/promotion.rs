//! The promotion of an image: first a dry run, which is the question, then the result.

use super::subject::ShownImage;
use crate::console::address::{self, PROMOTE};
use crate::console::call::PageCall;
use crate::console::frame::ConsolePage;
use crate::console::parts::{Tone, field, form, hidden, notice, short_digest, submit};
use crate::console::principals::forms::{FormOutcome, changed, invalid, required, warned};
use crate::console::refusal::PageRefusal;
use crate::console::serve::PageResult;
use http::StatusCode;
use maud::{Html, html};
use portolan_api::endpoints::catalog::READ_IMAGES;
use portolan_api::endpoints::promotion::PROMOTE_IMAGES;
use portolan_oci::Digest;
use portolan_registry::gates::{PromotionReport, PromotionRequest, WantedPromotion};
use portolan_registry::scanning::EXCEPTION_ADVICE;
use std::sync::Arc;

const TITLE: &str = "Promote";

/// `GET /ui/promote?image=&digest=`.
pub(super) async fn show(call: Arc<PageCall>) -> PageResult {
    if !call.is_signed_in() {
        return Err(call.only_maintainers());
    }
    Ok(page(&call, &ShownImage::of(&call)?, &FormOutcome::default()).into())
}

/// `POST /ui/promote?image=&digest=`. Without `step=save`, it changes nothing.
pub(super) async fn change(call: Arc<PageCall>) -> PageResult {
    let image = ShownImage::of(&call)?;
    let is_final = call.entered("step") == "save";

    let report = match promote(&call, &image, is_final).await {
        Ok(report) => report,
        Err(refusal) => return Ok(page(&call, &image, &FormOutcome::of(&call, Err(explained(refusal)))?).into()),
    };
    let result = if is_final { done(&report) } else { question(&image, &report) };
    let content = html! { (image.header(TITLE)) (warned(&report.warnings)) (result) };
    Ok(ConsolePage::new(format!("{TITLE} {}", image.title()), content).into())
}

async fn promote(call: &PageCall, image: &ShownImage, is_final: bool) -> Result<PromotionReport, PageRefusal> {
    // People copy references from their manifests.
    let destination = required(call, "destination", "Destination")?;
    let destination = destination.strip_prefix(&format!("{}/", call.host())).unwrap_or(destination);
    let previous = call.form.get("previous").map(str::parse::<Digest>).transpose();
    let previous = previous.map_err(|error| invalid(error.to_string()))?;

    let if_match = if is_final && previous.is_none() { expect_new_tag(call, destination).await? } else { previous };

    let wanted = WantedPromotion { source: image.pinned(), destination: destination.to_owned(), if_match };
    let request = PromotionRequest { images: vec![wanted], override_reason: None };
    call.api.call(&PROMOTE_IMAGES, &[("dry_run", if is_final { "false" } else { "true" })]).body(&request).await
}

/// The precondition for a tag that the page has announced as new. The API has none for an absent tag.
async fn expect_new_tag(call: &PageCall, destination: &str) -> Result<Option<Digest>, PageRefusal> {
    match call.api.call(&READ_IMAGES, &[("image", destination)]).await {
        // No image has this digest. So the promotion fails, unless the tag has the promoted image already.
        Ok(_) => Ok(Some(Digest::sha256_of(b""))),
        Err(refusal) if refusal.status == StatusCode::NOT_FOUND => Ok(None),
        Err(refusal) => Err(refusal),
    }
}

/// Adds what a person in the console can do about a refusal.
fn explained(mut refusal: PageRefusal) -> PageRefusal {
    if refusal.status == StatusCode::PRECONDITION_FAILED {
        return PageRefusal::new(refusal.status, "somebody has changed the destination meanwhile; check it again");
    }

    if [&refusal.message].into_iter().chain(&refusal.reasons).any(|text| text.contains(EXCEPTION_ADVICE)) {
        let advice = "Add it beside the finding on the page of the image, and enter the destination as its repository.";
        refusal.reasons.push(advice.to_owned());
    }
    refusal
}

fn page(call: &PageCall, image: &ShownImage, outcome: &FormOutcome) -> ConsolePage {
    let hint = "REPOSITORY:TAG, such as team/prod/app:v1. You need the role writer there.";
    let fields = html! {
        (field("Destination", "destination", outcome.value(call, "destination"), hint))
        (submit("Check the promotion"))
    };
    let content = html! {
        (image.header(TITLE))
        p { "A promotion gives this image another tag, also in another repository, with its signatures and SBOMs." }
        @if !call.registry.access.is_cut_off() { (form(&image.address(PROMOTE), &fields)) }
    };
    outcome.page(&format!("{TITLE} {}", image.title()), &content)
}

/// What the promotion would change, with the button for it.
fn question(image: &ShownImage, report: &PromotionReport) -> Html {
    html! {
        @for moved in &report.images {
            @match moved.previous {
                None => { p { "The new tag " code { (moved.destination) } " will point to this image." } }
                Some(previous) if previous == moved.digest => {
                    p { code { (moved.destination) } " points to this image already. It gets any newer signatures." }
                }
                Some(previous) => {
                    (notice(Tone::Warning, &html! {
                        p {
                            code { (moved.destination) } " points to " (short_digest(&previous.to_string()))
                            " now. Its clients will get this image instead."
                        }
                    }))
                }
            }
            (form(&image.address(PROMOTE), &html! {
                (hidden("destination", &moved.destination))
                @if let Some(previous) = moved.previous { (hidden("previous", &previous.to_string())) }
                (hidden("step", "save"))
                (submit("Promote the image"))
            }))
        }
    }
}

fn done(report: &PromotionReport) -> Html {
    let text = html! {
        @for moved in &report.images {
            p { a href=(address::image(&moved.destination)) { (moved.destination) } " points to this image now." }
        }
    };
    changed(&text, &[])
}

#[cfg(test)]
mod tests {
    use super::{EXCEPTION_ADVICE, PageRefusal, StatusCode, explained};

    #[test]
    fn only_a_refusal_because_of_findings_explains_where_to_add_an_exception() {
        for (cause, is_explained) in [(EXCEPTION_ADVICE, true), ("the image has no signature", false)] {
            let refusal = explained(PageRefusal::new(StatusCode::FORBIDDEN, format!("the gate refuses: {cause}")));
            assert_eq!(refusal.reasons.concat().contains("beside the finding"), is_explained, "{cause}");
        }
    }
}
