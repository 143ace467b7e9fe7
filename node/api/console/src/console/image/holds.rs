//! The holds that protect an image from deletion.

use crate::console::call::PageCall;
use crate::console::parts::{cut, section, table};
use crate::console::refusal::PageRefusal;
use crate::console::times::time;
use maud::{Markup, html};
use portolan_api::endpoints::holds::LIST_HOLDS;
use portolan_registry::{ActiveHold, HoldsReport, ImageDetails};

const SHOWN_HOLDS: usize = 20;

/// Empty for a person who may not list holds.
pub(super) async fn holds(call: &PageCall, details: &ImageDetails) -> Result<Markup, PageRefusal> {
    let prefix = ("prefix", details.repository.as_str());
    if !call.may_call(&LIST_HOLDS.route, &[prefix]) {
        return Ok(html! {});
    }
    if call.registry.access.is_cut_off() {
        return Ok(html! { p { "Holds are shown when a leader answers again." } });
    }
    let image = format!("{}@{}", details.repository, details.digest);
    let (start, n) = (HoldsReport::start_of(&image), (SHOWN_HOLDS + 1).to_string());
    let mut holds = call.api.call(&LIST_HOLDS, &[prefix, ("after", &start), ("n", &n)]).await?.holds;
    holds.retain(|hold| hold.image == image);
    let rows: Vec<_> = holds.iter().take(SHOWN_HOLDS).map(|hold| row(hold, call.registry.now_ms())).collect();
    let content = html! {
        (table("Holds", &["Name", "Reason", "By", "End"], &rows))
        @if holds.len() > SHOWN_HOLDS { p { "The image has further holds." } }
    };
    Ok(html! { @if !rows.is_empty() { (section("Holds", &content)) } })
}

fn row(hold: &ActiveHold, now_ms: u64) -> Vec<Markup> {
    let end = hold.until.as_ref().map_or_else(|| html! { "when it is released" }, |until| time(until, now_ms));
    vec![html! { (hold.name) }, html! { (cut(&hold.reason)) }, html! { (hold.by) }, end]
}
