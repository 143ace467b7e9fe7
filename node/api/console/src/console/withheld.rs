//! The images that gates withhold in a cache.

use super::call::PageCall;
use super::client::non_empty;
use super::parts::{Tone, command, cut, cut_after, digest, disclosure, notice, section, table, with_commands};
use super::refusal::PageRefusal;
use super::serve::reasons;
use super::times::time;
use http::StatusCode;
use maud::{Html, html};
use portolan_api::endpoints::gates::LIST_WITHHELD;
use portolan_registry::gates::{WithheldImage, WithheldReport};
use portolan_units::text::{printable, shell_word};

const TITLE: &str = "Withheld images";
const COLUMNS: [&str; 5] = ["Image", "Digest", "Pulls get", "First seen", "Reason"];
const ROWS: usize = 20;
/// Number of requests for one page. Each examines a limited number of images, and may find none that is withheld.
const REQUESTS: usize = 10;
const REASON_CHARACTERS: usize = 1_000;

/// The first images at and below a name, for the page of a repository or a folder. Empty if there are none.
pub(crate) async fn first_ones(call: &PageCall, name: &str) -> Html {
    render(name, &read(call, name).await, call.registry.now_ms())
}

async fn read(call: &PageCall, name: &str) -> Result<WithheldReport, PageRefusal> {
    let mut report = WithheldReport { images: Vec::new(), next: Some(String::new()) };
    for _ in 0..REQUESTS {
        let Some(after) = report.next.as_deref().filter(|_| report.images.len() < ROWS) else { break };
        let page = call.api.call(&LIST_WITHHELD, &non_empty(&[("prefix", name), ("after", after)])).await?;
        report.images.extend(page.images);
        report.next = page.next;
    }
    Ok(report)
}

fn render(name: &str, read: &Result<WithheldReport, PageRefusal>, now_ms: u64) -> Html {
    let report = match read {
        Ok(report) if report.images.is_empty() && report.next.is_none() => return html! {},
        Ok(report) => report,
        // A visitor may read a public cache, but not its gates.
        Err(refusal) if refusal.status == StatusCode::UNAUTHORIZED => return html! {},
        Err(refusal) => {
            let failure = html! { p { "The list could not be read." } (reasons(refusal)) };
            return section(TITLE, &notice(Tone::Warning, &failure));
        }
    };

    let rows = Vec::from_iter(report.images.iter().take(ROWS).map(|image| row(image, now_ms)));
    let content = html! {
        @if !rows.is_empty() {
            p { "The cache does not serve these images until they pass its gates." }
            (table(TITLE, &COLUMNS, &rows))
        }
        @if report.next.is_some() || report.images.len() > ROWS {
            p { "Further images may be withheld. To list all of them, run:" }
            (command(&format!("portolan gate withheld {}", shell_word(&printable(name)))))
        }
    };
    section(TITLE, &content)
}

fn row(image: &WithheldImage, now_ms: u64) -> Vec<Html> {
    let reference = format!("{}@{}", shell_word(&printable(&image.repo)), image.digest);
    let overriding = command(&format!("portolan gate override {reference} --reason TEXT"));
    vec![
        html! { (cut(&image.repo)) @if let Some(tag) = &image.tag { ":" (cut(tag)) } },
        digest(&image.digest.to_string()),
        image.served_digest.map_or_else(|| html! { "–" }, |served| digest(&served.to_string())),
        time(&image.first_seen_at, now_ms),
        html! {
            (with_commands(&cut_after(&image.reason, REASON_CHARACTERS)))
            (disclosure("Override as a maintainer", false, &overriding))
        },
    ]
}

#[cfg(test)]
mod tests {
    use super::{PageRefusal, ROWS, WithheldImage, WithheldReport, render};
    use http::StatusCode;
    use portolan_oci::Digest;

    const HOSTILE: &str = "<script>alert(1)</script>";

    fn image(repo: &str, text: &str) -> WithheldImage {
        WithheldImage {
            repo: repo.to_owned(),
            tag: Some(text.to_owned()),
            digest: Digest::sha256_of(b"new"),
            served_digest: Some(Digest::sha256_of(b"old")),
            first_seen_at: "2025-11-21T11:20:31.999Z".to_owned(),
            reason: format!("because of {text}"),
        }
    }

    fn list(images: Vec<WithheldImage>, next: Option<&str>) -> String {
        render("hub", &Ok(WithheldReport { images, next: next.map(str::to_owned) }), 0).into_string()
    }

    #[test]
    fn a_row_has_both_digests_the_reason_and_the_command_that_overrides() {
        let html = list(vec![image("hub/app", "v1")], None);
        let [new, old] = [b"new", b"old"].map(|content| Digest::sha256_of(content).to_string());
        let overriding = format!("data-copy=\"portolan gate override hub/app@{new} --reason TEXT\"");
        for expected in ["hub/app:v1", &old, "2025-11-21", "because of v1", &overriding] {
            assert!(html.contains(expected), "{expected}: {html}");
        }
        assert!(!html.contains("Further images"), "{html}");
    }

    #[test]
    fn texts_of_the_upstream_are_shown_as_text_and_quoted_in_the_command() {
        let html = list(vec![image(HOSTILE, HOSTILE)], None);
        assert!(!html.contains("<script") && html.contains("because of &lt;script&gt;"), "{html}");
        assert!(html.contains("gate override '&lt;script&gt;"), "{html}");
    }

    #[test]
    fn only_a_complete_list_without_images_is_left_out() {
        assert_eq!(list(Vec::new(), None), "");
        for html in [list(Vec::new(), Some("a")), list(vec![image("hub/app", "v1"); ROWS + 1], None)] {
            assert!(html.contains("portolan gate withheld hub"), "{html}");
        }

        let refusal = PageRefusal::new(StatusCode::SERVICE_UNAVAILABLE, "no leader");
        let html = render("hub", &Err(refusal), 0).into_string();
        assert!(html.contains("could not be read") && html.contains("no leader"), "{html}");
    }
}
