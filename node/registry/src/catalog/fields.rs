//! Fields of manifests and image configurations. The registry stores both as clients have pushed them, so a field may
//! be missing or have any type.

use super::report::{ConfigReport, LayerReport};
use portolan_meta::row::ManifestRow;
use portolan_oci::{Digest, media_type};
use serde_json::Value;
use std::collections::BTreeMap;

/// Maximum length of an operating system, an architecture or a variant in bytes. Longer values are not real.
const MAX_PLATFORM_PART: usize = 32;

/// Parses a manifest or a configuration. `Null` if it is not JSON.
pub(super) fn parse(bytes: &[u8]) -> Value {
    serde_json::from_slice(bytes).unwrap_or_default()
}

/// The configuration of a container image. Those of other artifacts have other fields.
pub(super) fn image_config(manifest: &Value) -> Option<Digest> {
    let config = &manifest["config"];
    is_image_config(config["mediaType"].as_str()?).then(|| digest(config))?
}

/// The artifact type of a manifest, except for container images.
pub(super) fn artifact_type(manifest: &ManifestRow) -> Option<String> {
    manifest.artifact_type.clone().filter(|artifact_type| !is_image_config(artifact_type))
}

fn is_image_config(media_type: &str) -> bool {
    matches!(media_type, media_type::OCI_CONFIG | media_type::DOCKER_CONFIG)
}

/// The platforms that an index lists.
pub(super) fn platforms(index: &Value) -> impl Iterator<Item = (String, Digest)> {
    let entries = index["manifests"].as_array().into_iter().flatten();
    entries.filter_map(|entry| Some((platform(&entry["platform"])?, digest(entry)?)))
}

/// The platform in a configuration, or of an entry of an index, such as `linux/arm64/v8`. `None` if it is unknown, as
/// for attestations.
pub(super) fn platform(fields: &Value) -> Option<String> {
    let part = |name| text(fields, name).filter(|part| part.len() <= MAX_PLATFORM_PART && *part != "unknown");
    let (os, architecture) = (part("os")?, part("architecture")?);
    Some(match part("variant") {
        Some(variant) => format!("{os}/{architecture}/{variant}"),
        None => format!("{os}/{architecture}"),
    })
}

/// The layers of an image, without their commands.
pub(super) fn layers(manifest: &Value) -> Vec<LayerReport> {
    // The removed artifact manifest has `blobs`.
    let lists = ["layers", "blobs"].into_iter().filter_map(|list| manifest[list].as_array());
    let layer = |layer: &Value| {
        Some(LayerReport {
            digest: digest(layer)?,
            media_type: text(layer, "mediaType").unwrap_or_default().to_owned(),
            bytes: layer["size"].as_u64().unwrap_or_default(),
            command: None,
            title: text(&layer["annotations"], "org.opencontainers.image.title").map(str::to_owned),
            model_path: text(&layer["annotations"], "org.cncf.model.filepath").map(str::to_owned),
        })
    };
    lists.flatten().filter_map(layer).collect()
}

/// The commands that created the layers of an image. Other steps of the build created none.
pub(super) fn commands(config: &Value) -> Vec<Option<String>> {
    let steps = config["history"].as_array().into_iter().flatten();
    let created_layer = |step: &&Value| step["empty_layer"].as_bool() != Some(true);
    steps.filter(created_layer).map(|step| text(step, "created_by").map(str::to_owned)).collect()
}

/// The configuration of an image. `None` if it is not a JSON object.
pub(super) fn config(config: &Value) -> Option<ConfigReport> {
    let run = &config["config"];
    let field = |fields, name| text(fields, name).map(str::to_owned);
    config.is_object().then(|| ConfigReport {
        platform: platform(config).unwrap_or_default(),
        created_at: field(config, "created"),
        user: field(run, "User"),
        entrypoint: words(&run["Entrypoint"]),
        command: words(&run["Cmd"]),
        working_dir: field(run, "WorkingDir"),
        environment: words(&run["Env"]),
        ports: run["ExposedPorts"].as_object().into_iter().flatten().map(|(port, _)| port.clone()).collect(),
        labels: texts(&run["Labels"]),
    })
}

/// The texts in an object, such as annotations and labels.
pub(super) fn texts(object: &Value) -> BTreeMap<String, String> {
    let fields = object.as_object().into_iter().flatten();
    fields.filter_map(|(name, value)| Some((name.clone(), value.as_str()?.to_owned()))).collect()
}

/// The texts in a list. Old build tools wrote a single text.
fn words(value: &Value) -> Vec<String> {
    let list = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
    list.iter().filter_map(Value::as_str).map(str::to_owned).collect()
}

/// A text that is not empty.
fn text<'v>(fields: &'v Value, name: &str) -> Option<&'v str> {
    fields[name].as_str().filter(|text| !text.is_empty())
}

fn digest(descriptor: &Value) -> Option<Digest> {
    descriptor["digest"].as_str()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::{ConfigReport, commands, config, image_config, layers, parse, platforms};
    use portolan_oci::Digest;
    use serde_json::{Value, json};

    #[test]
    fn unexpected_values_are_ignored() {
        for odd in [json!([]), json!(7), json!({"config": 7, "history": {}, "manifests": [1, {}], "layers": [[]]})] {
            assert_eq!((image_config(&odd), platforms(&odd).count(), layers(&odd).len()), (None, 0, 0), "{odd}");
            assert!(commands(&odd).is_empty(), "{odd}");
            assert_eq!(config(&odd), odd.is_object().then(ConfigReport::default), "{odd}");
        }
        assert_eq!(parse(b"{"), Value::Null);
        let fields = json!({"os": "linux", "architecture": 7, "config": {"Entrypoint": "/app", "Env": ["A=1", 2],
            "Cmd": null, "User": "", "ExposedPorts": {"80/tcp": {}}, "Labels": {"a": "b", "c": []}}});
        let expected = ConfigReport {
            entrypoint: vec!["/app".to_owned()],
            environment: vec!["A=1".to_owned()],
            ports: vec!["80/tcp".to_owned()],
            labels: [("a".to_owned(), "b".to_owned())].into(),
            ..ConfigReport::default()
        };
        assert_eq!(config(&fields), Some(expected));
    }

    #[test]
    fn an_index_lists_its_platforms_without_attestations() {
        let digest = Digest::sha256_of(b"x");
        let entry = |platform: Value| json!({"digest": digest, "platform": platform});
        let index = json!({"manifests": [
            entry(json!({"os": "linux", "architecture": "amd64"})),
            entry(json!({"os": "linux", "architecture": "arm64", "variant": "v8"})),
            entry(json!({"os": "unknown", "architecture": "unknown"})),
            entry(json!({"os": "l".repeat(1_000), "architecture": "amd64"})),
            entry(Value::Null),
        ]});
        let found: Vec<String> = platforms(&index).map(|(platform, _)| platform).collect();
        assert_eq!(found, ["linux/amd64", "linux/arm64/v8"]);
    }

    #[test]
    fn only_steps_that_created_a_layer_have_a_command() {
        let history = json!({"history": [
            {"created_by": "COPY /app"}, {"created_by": "ENV A=1", "empty_layer": true}, {"empty_layer": false},
        ]});
        assert_eq!(commands(&history), [Some("COPY /app".to_owned()), None]);
    }
}
