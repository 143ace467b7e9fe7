//! The registries to which this cluster pushes tags.
//!
//! A request for one image makes the cluster ask each downstream for it, and sends its tag first. Pages are viewed and
//! refreshed often, so they only ask for a prefix, which the cluster answers from its own metadata.

use super::address::repo;
use super::call::PageCall;
use super::image_forms::subject::ShownImage;
use super::parts::{Tone, command, counted, cut, mark, notice, number, prefix_name, section, source_of, table};
use super::refusal::PageRefusal;
use super::serve::reasons;
use super::times::time;
use maud::{Html, html};
use portolan_api::endpoints::downstreams::LIST_DOWNSTREAMS;
use portolan_registry::{DownstreamReport, DownstreamState, OpenEnum};

/// Number of failed tags, and of withdrawn images, that a row names.
const NAMED_IMAGES: usize = 5;

/// The section with the downstreams whose prefixes overlap this one; empty if there is none.
pub(crate) async fn of_prefix(call: &PageCall, prefix: &str) -> Html {
    let mut downstreams = match read(call, prefix).await {
        Ok(downstreams) if downstreams.is_empty() => return html! {},
        Ok(downstreams) => downstreams,
        Err(refusal) => return section("Downstreams", &notice(Tone::Warning, &reasons(&refusal))),
    };
    downstreams.sort_by_key(|one| one.state == DownstreamState::Current && one.withdrawn.is_empty());

    let now_ms = call.registry.now_ms();
    let rows: Vec<_> = downstreams.iter().map(|one| row(one, problems(one), now_ms)).collect();
    section("Downstreams", &list(&rows))
}

/// The section with the downstreams of an image's repository; empty if there is none, or the node cannot list them now.
pub(crate) async fn of_image(call: &PageCall, shown: &ShownImage) -> Html {
    let mut downstreams = read(call, shown.repo()).await.unwrap_or_default();
    downstreams.retain(|one| one.prefix.covers(&shown.name.repo));
    if downstreams.is_empty() {
        return html! {};
    }

    let now_ms = call.registry.now_ms();
    let rows: Vec<_> = downstreams.iter().map(|one| row(one, problems_of_image(one, shown), now_ms)).collect();
    let content = html! {
        (list(&rows))
        p { "To ask these registries whether they have this image, run:" }
        (command(&format!("portolan downstream ls --image {}", shown.name)))
    };
    section("Downstreams", &content)
}

async fn read(call: &PageCall, prefix: &str) -> Result<Vec<DownstreamReport>, PageRefusal> {
    let parameters = [("prefix", prefix)];
    if !call.may_call(&LIST_DOWNSTREAMS.route, &parameters) {
        return Ok(Vec::new());
    }
    Ok(call.api.call(&LIST_DOWNSTREAMS, &parameters).await?.downstreams)
}

fn list(rows: &[Vec<Html>]) -> Html {
    table("Downstreams", &["Downstream", "Sends", "State", "Current as of", "Problems"], rows)
}

fn row(downstream: &DownstreamReport, problems: Html, now_ms: u64) -> Vec<Html> {
    let prefix = downstream.prefix.as_str();
    let selection = html! {
        a href=(repo(prefix)) { (prefix_name(prefix)) }
        @if !downstream.only.is_empty() { br; small { "only " code { (cut(&downstream.only.join(","))) } } }
        @if let Some(tags) = &downstream.tags { br; small { "tags " code { (cut(tags)) } } }
    };
    vec![
        html! { (downstream.name) br; small { code { (downstream.url) } } },
        selection,
        state(downstream),
        downstream.current_as_of.as_ref().map_or(html! { "never" }, |at| time(at, now_ms)),
        if source_of(&problems).is_empty() {
            html! { "–" }
        } else {
            problems
        },
    ]
}

fn state(downstream: &DownstreamReport) -> Html {
    let tone = match downstream.state {
        OpenEnum::Known(DownstreamState::Current) => Tone::Good,
        OpenEnum::Known(DownstreamState::Behind) => Tone::Busy,
        OpenEnum::Known(DownstreamState::Failing) => Tone::Bad,
        OpenEnum::Known(DownstreamState::Paused) | OpenEnum::Unknown(_) => Tone::Warning,
    };
    html! {
        (mark(tone, &downstream.state.to_string()))
        @if downstream.state == DownstreamState::Paused {
            br; small { "The cluster was restored or recovered. To continue, run " code {
                "portolan downstream sync " (downstream.prefix.as_argument()) " " (downstream.name)
            } }
        } @else if let Some(error) = &downstream.error {
            br; small { (cut(error)) }
        } @else if downstream.selects_tags == Some(false) {
            br; small { "It selects none of these tags." }
        } @else if let Some(pass) = downstream.pass {
            br; small { "tags compared: " (number(pass.done)) @if let Some(total) = pass.total { " of " (number(total)) } }
        }
    }
}

/// The failed tags and the withdrawn images.
fn problems(downstream: &DownstreamReport) -> Html {
    let is_partial = downstream.failures.len().max(downstream.withdrawn.len()) > NAMED_IMAGES;
    html! {
        @if downstream.failed > 0 { div { (counted(downstream.failed, "failed tag")) } }
        @for failure in downstream.failures.iter().take(NAMED_IMAGES) {
            div { small { code { (failure.image) } ": " (failure.error) } }
        }
        @if !downstream.withdrawn.is_empty() { div { "Quarantined or purged here, but still there:" } }
        @for digest in downstream.withdrawn.iter().take(NAMED_IMAGES) { div { small { code { (digest) } } } }
        @if is_partial { div { small { code { "portolan downstream ls" } " lists more." } } }
    }
}

fn problems_of_image(downstream: &DownstreamReport, shown: &ShownImage) -> Html {
    let name = shown.name.to_string();
    let pinned = shown.pinned();
    html! {
        @for failure in downstream.failures.iter().filter(|failure| failure.image == name || failure.image == pinned) {
            div { (mark(Tone::Bad, "failed")) " " (failure.error) }
        }
        @if downstream.withdrawn.contains(&pinned) {
            div { (mark(Tone::Warning, "withdrawn")) " The registry still has this image. Delete it there." }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{DownstreamReport, problems, state};
    use serde_json::{Value, json};

    fn report(fields: &Value) -> DownstreamReport {
        let mut report = json!({
            "prefix": "prod", "name": "lambda", "revision": 1, "url": "https://example.com/prod", "state": "current",
            "has_credentials": false, "allow_hosts": [], "via": [], "only": [], "overwrite": false,
            "no_attachments": false, "ignore_never_outside": false, "failed": 0, "failures": [], "withdrawn": [],
        });
        report.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        serde_json::from_value(report).unwrap()
    }

    #[test]
    fn the_state_has_the_error_the_progress_or_the_end_of_a_pause() {
        for (fields, expected) in [
            (json!({"state": "failing", "error": "<h1>502"}), "&lt;h1&gt;502"),
            (json!({"state": "behind", "pass": {"done": 3, "total": 1200}}), "tags compared: 3 of 1,200"),
            (json!({"state": "paused", "prefix": ""}), "portolan downstream sync / lambda"),
            (json!({"selects_tags": false}), "selects none of these tags"),
            (json!({"state": "of-a-later-version"}), "of-a-later-version"),
        ] {
            let html = state(&report(&fields)).into_string();
            assert!(html.contains(expected), "{html}");
        }
    }

    #[test]
    fn a_row_names_the_first_failed_tags_and_counts_all() {
        assert_eq!(problems(&report(&json!({}))).into_string(), "");

        let failure = |number: u8| json!({"image": format!("prod/app:v{number}"), "error": "<b>denied"});
        let failures: Vec<_> = (1..=6).map(failure).collect();
        let html = problems(&report(&json!({"failed": 300, "failures": failures}))).into_string();
        for expected in ["300 failed tags", "prod/app:v5", "&lt;b&gt;denied", "lists more"] {
            assert!(html.contains(expected), "{html}");
        }
        assert!(!html.contains("prod/app:v6"), "{html}");
    }
}
