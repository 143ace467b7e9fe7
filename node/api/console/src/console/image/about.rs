//! What the authors of an image say about it: its description, its source, its README, and the values of a chart.

use super::text::code;
use crate::console::call::PageCall;
use crate::console::parts::{Tone, cut_after, notice, section, without_controls};
use crate::console::refusal::PageRefusal;
use futures::future::try_join_all;
use maud::{Html, html};
use portolan_api::endpoints::catalog::{READ_DOCUMENTS, READ_IMAGES};
use portolan_registry::{DocumentReport, ImageDetails};

const DESCRIPTION: &str = "org.opencontainers.image.description";
const SOURCE: &str = "org.opencontainers.image.source";
/// A longer description would push the commands off the screen of a phone.
const DESCRIPTION_CHARACTERS: usize = 240;

/// The description and the source. Build tools often give them only to the platforms of an index.
pub(super) async fn description(call: &PageCall, details: &ImageDetails) -> Html {
    let is_complete = [DESCRIPTION, SOURCE].iter().all(|key| value(details, key).is_some());
    let mut platform = None;
    if let Some(first) = details.platforms.first().filter(|_| !is_complete) {
        let image = format!("{}@{}", details.repository, first.digest);
        platform = call.api.call(&READ_IMAGES, &[("image", &image)]).await.ok();
    }
    let find = |key| value(details, key).or_else(|| value(platform.as_ref()?, key));
    html! {
        @if let Some(description) = find(DESCRIPTION) { p { (cut_after(description, DESCRIPTION_CHARACTERS)) } }
        @if let Some(source) = find(SOURCE) { p { "Source: " (code(source)) } }
    }
}

fn value<'a>(details: &'a ImageDetails, key: &str) -> Option<&'a String> {
    details.annotations.get(key).or_else(|| details.config.as_ref()?.labels.get(key)).filter(|text| !text.is_empty())
}

/// The documents of an artifact, and the newest README that is attached to an image.
pub(super) async fn documents(call: &PageCall, details: &ImageDetails) -> Result<Html, PageRefusal> {
    let texts = details.referrers.iter().filter(|referrer| referrer.artifact_type.as_deref() == Some("text/markdown"));
    let attached = texts.max_by_key(|referrer| referrer.annotations.get("org.opencontainers.image.created"));
    let own = details.artifact_type.as_ref().map(|_| details.digest);
    let digests = own.into_iter().chain(attached.map(|referrer| referrer.digest));
    let images: Vec<_> = digests.map(|digest| format!("{}@{digest}", details.repository)).collect();
    let parts = try_join_all(images.iter().map(|image| documents_in(call, image))).await?;
    Ok(html! { @for part in parts { (part) } })
}

/// Markdown is not rendered: its links and pictures could lead anywhere.
async fn documents_in(call: &PageCall, image: &str) -> Result<Html, PageRefusal> {
    let report = call.api.call(&READ_DOCUMENTS, &[("image", image)]).await?;
    Ok(html! {
        @for found in &report.documents { (document(found)) }
        @if let Some(error) = &report.error {
            (notice(Tone::Idle, &html! { p { "Documents such as a README may be missing here: " (error) "." } }))
        }
    })
}

fn document(document: &DocumentReport) -> Html {
    let content = html! {
        // The keyboard can only scroll an element that takes the focus.
        pre.document tabindex="0" { (without_controls(&document.text)) }
        @if document.truncated { p { "This is the beginning of the file. Pull the image to read all of it." } }
    };
    section(&document.name, &content)
}
