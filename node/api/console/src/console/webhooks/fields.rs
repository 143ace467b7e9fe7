//! The form for the settings of a webhook.

use crate::console::call::PageCall;
use crate::console::parts::{area, boxes, checkbox, choice, field};
use crate::console::principals::forms::invalid;
use crate::console::refusal::PageRefusal;
use crate::console::repo_parts::event_name;
use maud::{Html, html};
use portolan_registry::{EventType, WebhookReport, WebhookSettings};

/// In a list of types, adds the events of images that caches fetch.
const FETCHED: &str = "upstream";

const FORMATS: [(&str, &str); 3] = [
    ("cloudevents", "CloudEvents: for pipelines"),
    ("distribution", "Docker Distribution: for tools that expect its notifications"),
    ("chat", "Chat: for Slack and similar services"),
];

/// In the field for headers, removes the stored ones.
const NO_HEADERS: &str = "none";

/// The texts in the form.
#[derive(Default)]
pub(super) struct WebhookForm {
    url: String,
    on: Vec<String>,
    tags: String,
    format: String,
    ca: String,
    headers: String,
    secrets: String,
}

impl WebhookForm {
    pub(super) fn new() -> Self {
        Self { on: vec![EventType::ImagePushed.name().to_owned()], ..Self::default() }
    }

    /// The fields for secrets stay empty. The URL and the headers may contain some too.
    pub(super) fn of_stored(webhook: &WebhookReport) -> Self {
        Self {
            on: webhook.on.clone(),
            tags: webhook.tags.clone().unwrap_or_default(),
            format: webhook.format.clone(),
            ca: webhook.ca.clone().unwrap_or_default(),
            ..Self::default()
        }
    }

    pub(super) fn entered(call: &PageCall) -> Self {
        Self {
            url: call.entered("url").to_owned(),
            on: call.form.all("on").map(str::to_owned).collect(),
            tags: call.entered("tags").to_owned(),
            format: call.entered("format").to_owned(),
            // Browsers end lines with two characters.
            ca: call.form.get("ca").unwrap_or_default().replace("\r\n", "\n"),
            headers: call.entered("headers").to_owned(),
            secrets: call.entered("secrets").to_owned(),
        }
    }

    /// The settings that the texts mean. Options without a field keep the values of the `stored` webhook.
    pub(super) fn settings(self, stored: Option<&WebhookReport>) -> Result<WebhookSettings, PageRefusal> {
        if self.on.iter().all(|kind| kind == FETCHED) {
            return Err(invalid("Events: select at least one type"));
        }

        let given = |text: String| Some(text).filter(|text| !text.trim().is_empty());
        let lines = |text: String| text.lines().filter_map(|line| given(line.trim().to_owned())).collect();
        Ok(WebhookSettings {
            url: given(self.url),
            on: self.on,
            tags: given(self.tags),
            format: given(self.format),
            ca: given(self.ca),
            headers: if self.headers == NO_HEADERS { Some(Vec::new()) } else { given(self.headers).map(lines) },
            secrets: given(self.secrets).map(lines),
            registry: stored.and_then(|stored| stored.registry.clone()),
            via: stored.map(|stored| stored.via.clone()).unwrap_or_default(),
        })
    }

    pub(super) fn fields(&self, stored: Option<&WebhookReport>) -> Html {
        let url_hint = stored.map_or_else(
            || "Such as https://ci.example.org/hooks/registry".to_owned(),
            |stored| format!("Empty: the stored URL at {} stays.", stored.origin),
        );
        let headers_hint = if stored.is_some_and(|stored| stored.has_headers) {
            "One on each line. Empty: the stored ones stay. The word none removes them."
        } else {
            "One on each line, such as Authorization: Bearer TOKEN."
        };
        let secrets_hint = "Empty: the stored one stays. With one on each of two lines, requests have both signatures.";
        let kinds = EventType::ALL.iter().map(|kind| kind.name()).chain([FETCHED]);
        let events = html! {
            @for kind in kinds { (checkbox(event_name(kind), "on", kind, self.on.iter().any(|own| own == kind))) }
        };

        html! {
            (field("URL", "url", &self.url, &url_hint))
            (boxes("Events", &events))
            (field("Tags", "tags", &self.tags, "Such as v*,!v*-rc*. Empty: all tags."))
            (choice("Format", "format", &FORMATS, &self.format))
            (area("CA certificates of the receiver", "ca", &self.ca, "In PEM format. Empty: those that the nodes trust."))
            (area("Further headers", "headers", &self.headers, headers_hint))
            @if stored.is_some() { (area("New secret", "secrets", &self.secrets, secrets_hint)) }
        }
    }
}
