//! The form for the settings of a webhook.

use crate::console::call::PageCall;
use crate::console::parts::{area, boxes, checkbox, choice, field};
use crate::console::principals::forms::invalid;
use crate::console::refusal::PageRefusal;
use crate::console::repo_parts::event_name;
use maud::{Markup, html};
use portolan_registry::{EventType, WebhookReport, WebhookSettings};

/// In a list of types, adds the events of images that caches fetch.
const FETCHED: &str = "upstream";

const FORMATS: [(&str, &str); 3] = [
    ("cloudevents", "CloudEvents: for pipelines"),
    ("distribution", "Docker Distribution: for tools that expect its notifications"),
    ("chat", "Chat: for Slack and similar services"),
];

/// The texts in the form.
pub(super) struct WebhookForm {
    url: String,
    on: Vec<String>,
    tags: String,
    format: String,
    ca: String,
}

impl WebhookForm {
    pub(super) fn new() -> Self {
        let on = vec![EventType::ImagePushed.name().to_owned()];
        Self { url: String::new(), on, tags: String::new(), format: String::new(), ca: String::new() }
    }

    /// The URL stays empty, because it may contain a secret.
    pub(super) fn of_stored(webhook: &WebhookReport) -> Self {
        Self {
            url: String::new(),
            on: webhook.on.clone(),
            tags: webhook.tags.clone().unwrap_or_default(),
            format: webhook.format.clone(),
            ca: webhook.ca.clone().unwrap_or_default(),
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
        }
    }

    /// The settings that the texts mean. Options without a field keep the values of the `stored` webhook.
    pub(super) fn settings(self, stored: Option<&WebhookReport>) -> Result<WebhookSettings, PageRefusal> {
        if self.on.iter().all(|kind| kind == FETCHED) {
            return Err(invalid("Events: select at least one type"));
        }

        let given = |text: String| Some(text).filter(|text| !text.trim().is_empty());
        Ok(WebhookSettings {
            url: given(self.url),
            on: self.on,
            tags: given(self.tags),
            format: given(self.format),
            ca: given(self.ca),
            registry: stored.and_then(|stored| stored.registry.clone()),
            via: stored.map(|stored| stored.via.clone()).unwrap_or_default(),
            ..WebhookSettings::default()
        })
    }

    /// `origin`: the receiver of a stored webhook.
    pub(super) fn fields(&self, origin: Option<&str>) -> Markup {
        let url_hint = origin.map_or_else(
            || "Such as https://ci.example.org/hooks/registry".to_owned(),
            |origin| format!("Empty: the stored URL at {origin} stays."),
        );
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
        }
    }
}
