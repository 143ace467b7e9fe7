//! The bodies of events.

use crate::report::{CloudEvent, EventData};
use portolan_meta::events::{EventRow, EventType};
use portolan_meta::scan::{FindingSeverity, ScanEvent};
use portolan_meta::webhook::{PayloadFormat, WebhookRow};
use portolan_units::time::rfc3339;
use serde_json::{Value, json};

pub(crate) fn test_id(revision: u64) -> String {
    format!("test-{revision:016x}")
}

pub(crate) fn public_id(event: &EventRow) -> String {
    if event.kind == EventType::WebhookTest { test_id(event.id.number) } else { event.id.to_string() }
}

pub(crate) fn cloud_event(event: EventRow, cluster: &str, registry: &str) -> CloudEvent {
    let [digest, previous, subject] =
        [event.digest, event.previous, event.subject].map(|digest| Some(digest?.to_string()));
    let reference = event.tag.as_ref().map(|tag| format!(":{tag}")).or_else(|| Some(format!("@{}", event.digest?)));
    let (state, findings, error) = match event.scan.clone() {
        None => (None, None, None),
        Some(ScanEvent::Failed(error)) => (Some("failed"), None, Some(error)),
        Some(ScanEvent::Matched { has_packages: false, .. }) => (Some("no-packages"), None, None),
        Some(ScanEvent::Matched { counts, .. }) => {
            let names = FindingSeverity::ALL.map(|severity| severity.name().to_owned());
            (Some("scanned"), Some(names.into_iter().zip(counts).collect()), None)
        }
    };
    let unchecked = match &event.scan {
        Some(ScanEvent::Matched { unchecked, .. }) => unchecked.as_ref().map(ToString::to_string),
        _ => None,
    };
    CloudEvent {
        specversion: "1.0".to_owned(),
        id: public_id(&event),
        source: format!("urn:portolan:{cluster}"),
        kind: format!("portolan.{}", event.kind.name()),
        time: rfc3339(event.at_ms),
        subject: event.repo.as_ref().zip(reference).map(|(repo, reference)| format!("{repo}{reference}")),
        data: EventData {
            registry: registry.to_owned(),
            repository: event.repo.map(|repo| repo.to_string()),
            tag: event.tag.map(|tag| tag.to_string()),
            digest,
            previous,
            revision: event.revision,
            media_type: event.media_type,
            size: event.size,
            by: event.by,
            region: event.region,
            cause: event.cause.map(|cause| cause.name().to_owned()),
            subject,
            artifact_type: event.artifact_type,
            regions: event.regions,
            quarantined: event.quarantine.as_ref().map(|change| !change.is_lifted),
            prefix: event.quarantine.as_ref().map(|change| change.prefix.to_string()),
            reason: event.quarantine.map(|change| change.reason),
            state: state.map(str::to_owned),
            findings,
            unchecked,
            error,
        },
    }
}

/// The test for a receiver that refuses all events but those about images, as Argo CD Image Updater does. No deployment
/// uses this image, because no registry has its host.
pub(crate) fn as_image_test(mut event: Value) -> Value {
    event["type"] = json!("portolan.image.test");
    event["data"] = json!({"registry": "portolan.invalid", "repository": "webhook", "tag": "test"});
    event
}

/// The action in the format `distribution`, which lacks the other types.
const fn action(kind: EventType) -> Option<&'static str> {
    use EventType as T;
    match kind {
        T::ImagePushed | T::ImageReplicated | T::ManifestPushed | T::ArtifactAttached => Some("push"),
        T::TagDeleted | T::ManifestDeleted => Some("delete"),
        T::QuarantineChanged | T::ScanFinished | T::ClusterRecovered | T::WebhookTest => None,
    }
}

pub(crate) fn is_sent(row: &WebhookRow, event: &EventRow) -> bool {
    row.filter.selects(event) && (row.format != PayloadFormat::Distribution || action(event.kind).is_some())
}

/// Returns the media type and the body.
pub(crate) fn render(row: &WebhookRow, event: EventRow, cluster: &str) -> (&'static str, Value) {
    let (kind, host) = (event.kind, row.registry.rsplit('/').next().unwrap_or_default());
    let event = cloud_event(event, cluster, host);
    match row.format {
        PayloadFormat::CloudEvents => ("application/cloudevents+json", json!(event)),
        PayloadFormat::Chat => ("application/json", json!({"text": sentence(kind, &event)})),
        PayloadFormat::Distribution => {
            let events = action(kind).map(|action| notification(action, event, &row.registry));
            ("application/vnd.docker.distribution.events.v1+json", json!({"events": events.as_slice()}))
        }
    }
}

fn notification(action: &str, CloudEvent { id, source, time, data, .. }: CloudEvent, registry: &str) -> Value {
    let (repository, digest) = (data.repository.unwrap_or_default(), data.digest.unwrap_or_default());
    let mut target = match action {
        "push" => json!({"mediaType": data.media_type, "size": data.size, "length": data.size, "digest": digest,
            "url": format!("{registry}/v2/{repository}/manifests/{digest}")}),
        _ if data.tag.is_some() => json!({}),
        _ => json!({"digest": digest}),
    };
    target["repository"] = repository.into();
    if let Some(tag) = data.tag {
        target["tag"] = tag.into();
    }
    json!({"id": id, "timestamp": time, "action": action, "target": target, "request": {"host": data.registry},
        "actor": {"name": data.by.unwrap_or_default()}, "source": {"instanceID": source}})
}

/// Keeps a name from becoming markup, a link or a mention.
fn quoted(name: &str) -> String {
    let line = name.replace('`', "'").replace(char::is_control, " ");
    format!("`{}`", line.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;"))
}

fn sentence(kind: EventType, CloudEvent { subject, data, .. }: &CloudEvent) -> String {
    let name = quoted(
        &subject.as_ref().map_or_else(|| data.registry.clone(), |subject| format!("{}/{subject}", data.registry)),
    );
    let by = data.by.as_ref().map(|by| format!(" by {}", quoted(by))).unwrap_or_default();
    match kind {
        EventType::ImagePushed | EventType::ManifestPushed => match data.cause.as_deref() {
            Some("restore") => format!("{name} was restored{by}."),
            Some("promotion") => format!("{name} was promoted{by}."),
            Some("upstream") => format!("{name} was fetched from its upstream."),
            _ => format!("{name} was pushed{by}."),
        },
        EventType::ImageReplicated => format!("{name} is in all its regions."),
        EventType::TagDeleted | EventType::ManifestDeleted => format!("{name} was deleted{by}."),
        EventType::ArtifactAttached => {
            format!("{name} was attached to {}{by}.", quoted(data.subject.as_deref().unwrap_or_default()))
        }
        EventType::QuarantineChanged if data.quarantined == Some(true) => {
            format!("{name} was quarantined{by}: {}.", quoted(data.reason.as_deref().unwrap_or_default()))
        }
        EventType::QuarantineChanged => format!("The quarantine of {name} was lifted{by}."),
        EventType::ScanFinished => {
            format!("The scan of {name} has finished: {}.", quoted(&data.scan_result().unwrap_or_default()))
        }
        EventType::ClusterRecovered => format!("{name} was recovered, which may have undone recent changes."),
        EventType::WebhookTest => format!("This is a test of a webhook of {name}."),
    }
}

#[cfg(test)]
mod tests {
    use super::{EventRow, PayloadFormat, WebhookRow, render};

    #[test]
    fn names_stay_text_in_each_format() {
        let by = "a` <!channel> & \"b\"\n";
        let event = EventRow {
            repo: "a__b".parse().ok(),
            tag: "_v1_".parse().ok(),
            by: Some(by.to_owned()),
            ..EventRow::default()
        };
        let [cloud, distribution, chat] = PayloadFormat::ALL.map(|format| {
            render(
                &WebhookRow { format, registry: "https://host".to_owned(), ..WebhookRow::default() },
                event.clone(),
                "c",
            )
            .1
        });
        assert_eq!([&cloud["data"]["by"], &distribution["events"][0]["actor"]["name"]], [by, by]);
        assert_eq!(chat["text"], "`host/a__b:_v1_` was pushed by `a' &lt;!channel&gt; &amp; \"b\" `.");
    }
}
