//! What an image is and contains, from its manifest and its config.

use super::lists::ShownLists;
use super::text::{code, link, pair};
use crate::console::address;
use crate::console::artifacts::ArtifactKind;
use crate::console::parts::{command, copyable, cut, digest, facts, section, size, source_of};
use crate::console::times::time;
use maud::{Html, html};
use portolan_registry::{ConfigReport, ImageDetails, LayerReport, PlatformReport, ReferrerReport};
use std::collections::BTreeMap;

/// Most tags beside an image.
const MAX_TAGS: usize = 20;

/// The commands that pull an image: by the name on this page, and by the digest, which never names another image.
pub(super) fn pull(details: &ImageDetails, host: &str, name: &str) -> Html {
    let exact = format!("{}@{}", details.repository, details.digest);
    let kind = ArtifactKind::of(details.artifact_type.as_deref());
    let by = |name: &str| command(&kind.pull_command_for(&format!("{host}/{name}"), &details.digest, &details.layers));
    html! { (by(name)) @if source_of(&by(name)) != source_of(&by(&exact)) { (by(&exact)) } }
}

/// The facts about an image. `name`: with the host, as in a manifest of Kubernetes.
pub(super) fn summary(details: &ImageDetails, name: &str, now_ms: u64) -> Html {
    let pulled = details.pulled_at.as_ref().map_or_else(|| html! { "none known" }, |at| time(at, now_ms));
    let artifact_type = details.artifact_type.as_deref();
    let kind = ArtifactKind::of(artifact_type).name().or(artifact_type).unwrap_or(&details.media_type);
    let mut rows = vec![
        ("Name", copyable(name)),
        ("Digest", digest(&details.digest.to_string())),
        ("Size", html! { (size(details.bytes)) }),
        ("Pushed", time(&details.pushed_at, now_ms)),
        ("Last pull", pulled),
        ("Type", html! { (cut(kind)) }),
        ("Tags", tags(details)),
    ];
    if let Some(subject) = &details.subject {
        rows.push(("Attached to", link(&details.repository, subject)));
    }
    facts(&rows)
}

fn tags(details: &ImageDetails) -> Html {
    let ImageDetails { repository, tags, .. } = details;
    html! {
        @if tags.is_empty() { "none" }
        @for (at, tag) in tags.iter().take(MAX_TAGS).enumerate() {
            @if at > 0 { ", " }
            a href=(address::image(&format!("{repository}:{tag}"))) { (tag) }
        }
        @if tags.len() > MAX_TAGS { " and " (tags.len() - MAX_TAGS) " more" }
    }
}

/// Number of rows of all lists of [`contents`].
pub(super) fn rows(details: &ImageDetails) -> usize {
    let config = details.config.as_ref().map_or(0, |config| config.environment.len() + config.labels.len());
    config + details.platforms.len() + details.layers.len() + details.annotations.len() + details.referrers.len()
}

/// The lists of an image.
pub(super) fn contents(details: &ImageDetails, lists: &ShownLists) -> Html {
    let repo = details.repository.as_str();
    let platform = |platform: &PlatformReport| {
        let PlatformReport { platform, digest, bytes } = platform;
        vec![html! { (cut(platform)) }, link(repo, digest), html! { (size(*bytes)) }]
    };
    let layer = |layer: &LayerReport| {
        let made_by = layer.command.as_deref().map_or_else(|| html! { "–" }, code);
        vec![digest(&layer.digest.to_string()), html! { (size(layer.bytes)) }, made_by]
    };
    let file = |layer: &LayerReport| {
        let name = cut(layer.file_name().unwrap_or(&layer.media_type));
        vec![html! { (name) }, html! { (size(layer.bytes)) }, digest(&layer.digest.to_string())]
    };
    let variable = |text: &String| pair(text.split_once('=').unwrap_or((text.as_str(), "")));
    let referrer = |referrer: &ReferrerReport| {
        let kind = cut(referrer.artifact_type.as_deref().unwrap_or("unknown type"));
        vec![html! { (kind) }, link(repo, &referrer.digest), html! { (size(referrer.bytes)) }]
    };
    html! {
        (lists.show(("platforms", "Platforms"), &["Platform", "Image", "Size"], details.platforms.iter(), platform))
        @if details.artifact_type.is_some() || details.layers.iter().any(|layer| layer.file_name().is_some()) {
            (lists.show(("layers", "Files"), &["File", "Size", "Digest"], details.layers.iter(), file))
        } @else {
            (lists.show(("layers", "Layers"), &["Layer", "Size", "Command"], details.layers.iter(), layer))
        }
        @if let Some(config) = &details.config {
            (lists.show(("environment", "Environment"), &["Variable", "Value"], config.environment.iter(), variable))
            (texts(lists, ("labels", "Labels"), &config.labels))
        }
        (texts(lists, ("annotations", "Annotations"), &details.annotations))
        (lists.show(("attached", "Attached images"), &["Type", "Image", "Size"], details.referrers.iter(), referrer))
    }
}

fn texts(lists: &ShownLists, name: (&str, &str), texts: &BTreeMap<String, String>) -> Html {
    lists.show(name, &["Name", "Value"], texts.iter(), |(name, value)| pair((name.as_str(), value.as_str())))
}

/// How the image runs.
pub(super) fn configuration(config: &ConfigReport, now_ms: u64) -> Html {
    let words = |words: &[String]| (!words.is_empty()).then(|| code(&serde_json::to_string(words).unwrap_or_default()));
    let word = |word: &Option<String>| word.as_deref().filter(|word| !word.is_empty()).map(code);
    let known = [
        ("Platform", (!config.platform.is_empty()).then(|| html! { (cut(&config.platform)) })),
        ("Created", config.created_at.as_deref().map(|at| time(&cut(at), now_ms))),
        ("Entrypoint", words(&config.entrypoint)),
        ("Command", words(&config.command)),
        ("User", word(&config.user)),
        ("Working directory", word(&config.working_dir)),
        ("Ports", (!config.ports.is_empty()).then(|| code(&config.ports.join(", ")))),
    ];
    let rows: Vec<(&str, Html)> = known.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
    section("Configuration", &facts(&rows))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{ImageDetails, ShownLists, configuration, contents, pull, rows, summary};
    use maud::Html;
    use portolan_oci::Digest;
    use serde_json::json;

    const HOSTILE: &str = "\"><script>alert(1)</script>";

    /// An image whose every text is hostile, with this many layers.
    fn image(layers: usize) -> ImageDetails {
        let digest = Digest::sha256_of(b"x");
        let texts = json!({ HOSTILE: HOSTILE });
        let layer = json!({"digest": digest, "media_type": HOSTILE, "bytes": 7_000, "command": HOSTILE});
        let report = json!({
            "repository": "team/app", "digest": digest, "media_type": HOSTILE, "artifact_type": HOSTILE,
            "subject": digest, "bytes": 7_000, "pushed_at": HOSTILE, "pulled_at": HOSTILE, "tags": ["v1", "latest"],
            "annotations": texts, "platforms": [{"platform": HOSTILE, "digest": digest, "bytes": 7_000}],
            "layers": vec![layer; layers],
            "config": {
                "platform": HOSTILE, "created_at": HOSTILE, "user": HOSTILE, "entrypoint": [HOSTILE],
                "command": [HOSTILE, "a b"], "working_dir": HOSTILE, "environment": [format!("{HOSTILE}={HOSTILE}")],
                "ports": [HOSTILE], "labels": texts,
            },
            "referrers": [{
                "digest": digest, "artifact_type": HOSTILE, "signature": true, "bytes": 7_000, "annotations": texts,
            }],
            "truncated": false,
        });
        serde_json::from_value(report).unwrap()
    }

    #[test]
    fn texts_of_an_image_are_only_shown() {
        let image = image(3);
        let lists = ShownLists::all("/ui/images/team/app:v1".to_owned(), rows(&image));
        let facts = summary(&image, "eu.reg/team/app:v1", 0);
        let config = configuration(image.config.as_ref().unwrap(), 0);
        for page in [facts, contents(&image, &lists), config].map(Html::into_string) {
            assert!(!page.contains("<script") && page.contains("&lt;script&gt;alert(1)"), "{page}");
            for attribute in ["href=\"", "class=\""] {
                let mut values = page.split(attribute).skip(1).filter_map(|rest| rest.split('"').next());
                assert!(values.all(|value| !value.contains("alert")), "{page}");
            }
        }
    }

    #[test]
    fn an_image_with_many_layers_shows_the_first() {
        let image = ImageDetails { artifact_type: None, ..image(500) };
        assert_eq!(rows(&image), 505);
        let lists = ShownLists::all("/ui/images/team/app:v1".to_owned(), rows(&image));
        let page = contents(&image, &lists).into_string();
        assert!(page.contains("Layers: all 500") && page.matches("<tr").count() < 30, "{page}");
    }

    #[test]
    fn the_command_for_a_pull_depends_on_the_kind_of_the_image() {
        let commands = |artifact_type: Option<&str>, name: &str| {
            let details = ImageDetails { artifact_type: artifact_type.map(str::to_owned), ..image(0) };
            pull(&details, "eu.reg", name).into_string()
        };
        let exact = format!("team/app@{}", Digest::sha256_of(b"x"));
        for (artifact_type, expected) in [(None, "docker"), (Some("application/spdx+json"), "oras")] {
            let html = commands(artifact_type, "team/app:v1");
            for name in ["team/app:v1", &exact] {
                assert!(html.contains(&format!(">{expected} pull eu.reg/{name}</code>")), "{html}");
            }
        }
        assert_eq!(commands(None, &exact).matches("</code>").count(), 1);
    }
}
