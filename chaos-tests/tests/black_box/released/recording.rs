//! Compares the recorded responses of a released version with those of the current one.

use crate::openapi::response_fields;
use crate::operator_cli::portolan;
use portolan_oci::Digest;
use portolan_test_kit::Result;
use portolan_test_kit::client::Registry;
use portolan_test_kit::cluster::Cluster;
use portolan_test_kit::image::Image;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;

/// The response to a GET.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct RecordedResponse {
    pub(super) path: String,
    status: u16,
    content_type: Option<String>,
    /// Digest of the body, if clients rely on every byte.
    digest: Option<String>,
    /// The body of an admin API response. A later version may add fields.
    json: Option<Value>,
}

impl RecordedResponse {
    pub(super) async fn ask(registry: &Registry, path: &str) -> Result<Self> {
        let response = registry.get(path).await?;
        let status = response.status().as_u16();
        let content_type =
            response.headers().get("content-type").and_then(|value| value.to_str().ok()).map(str::to_owned);
        let bytes = response.bytes().await?;
        let (digest, json) = if path.starts_with("/api/") {
            (None, Some(serde_json::from_slice(&bytes)?))
        } else if status == 200 {
            (Some(Digest::sha256_of(&bytes).to_string()), None)
        } else {
            (None, None)
        };
        Ok(Self { path: path.to_owned(), status, content_type, digest, json })
    }

    /// Removes the fields with these names, at any depth.
    pub(super) fn without(mut self, names: &[&str]) -> Self {
        let mut values: Vec<&mut Value> = self.json.iter_mut().collect();
        while let Some(value) = values.pop() {
            match value {
                Value::Object(fields) => {
                    fields.retain(|name, _| !names.contains(&name.as_str()));
                    values.extend(fields.values_mut());
                }
                Value::Array(entries) => values.extend(entries),
                _ => {}
            }
        }
        self
    }

    /// Whether a later response contains everything in this one.
    pub(super) fn check(&self, later: &Self) -> std::result::Result<(), String> {
        let same =
            (self.status, &self.content_type, &self.digest) == (later.status, &later.content_type, &later.digest);
        match (&self.json, &later.json) {
            _ if !same => Err(format!("{later:?} instead of {self:?}")),
            (Some(json), Some(later)) if !is_subset(json, later) => Err(format!("{later} instead of {json}")),
            _ => Ok(()),
        }
    }
}

/// The paths that a pull of an image requests.
pub(super) fn paths_of(repo: &str, tag: &str, image: &Image) -> Vec<String> {
    let blobs = image.blobs().map(|blob| format!("/v2/{repo}/blobs/{}", blob.digest));
    blobs.chain([format!("/v2/{repo}/manifests/{tag}")]).collect()
}

/// Whether a later JSON value contains all values of this one. It may have more fields.
fn is_subset(value: &Value, later: &Value) -> bool {
    match (value, later) {
        (Value::Object(fields), Value::Object(later)) => {
            fields.iter().all(|(name, value)| later.get(name).is_some_and(|later| is_subset(value, later)))
        }
        (Value::Array(entries), Value::Array(later)) => {
            entries.len() == later.len() && entries.iter().zip(later).all(|(entry, later)| is_subset(entry, later))
        }
        _ => value == later,
    }
}

/// A run of the command line.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct RecordedCommand {
    /// The arguments. SERVER and TOKEN are placeholders for the address of a node and the file with its admin token.
    pub(super) line: String,
    exit: Option<i32>,
    /// Fields of the printed JSON.
    fields: BTreeSet<String>,
}

impl RecordedCommand {
    pub(super) async fn run(cluster: &Cluster, line: &str) -> Result<Self> {
        let node = &cluster.nodes()[0];
        let token = node.data.join("admin.token").display().to_string();
        let words = line.split(' ').map(|word| match word {
            "SERVER" => node.registry.as_str(),
            "TOKEN" => token.as_str(),
            word => word,
        });
        let output = portolan(&words.collect::<Vec<_>>()).await?;
        let mut fields = BTreeSet::new();
        if line.contains("--json") && output.code == Some(0) {
            response_fields(&serde_json::from_str(&output.stdout)?, "", &mut fields);
        }
        Ok(Self { line: line.to_owned(), exit: output.code, fields })
    }

    /// A successful run with this output.
    pub(super) fn of(line: &str, output: &Value) -> Self {
        let mut fields = BTreeSet::new();
        response_fields(output, "", &mut fields);
        Self { line: line.to_owned(), exit: Some(0), fields }
    }

    /// Whether a later version has the same exit code and prints all fields.
    pub(super) fn check(&self, later: &Self) -> std::result::Result<(), String> {
        let missing: Vec<_> = self.fields.difference(&later.fields).collect();
        if self.exit == later.exit && missing.is_empty() {
            return Ok(());
        }
        Err(format!("exit code {:?} instead of {:?}, and without the fields {missing:?}", later.exit, self.exit))
    }
}

/// Checks each recorded command against the later run of the same line.
pub(super) fn check_calls(recorded: &[RecordedCommand], later: &[RecordedCommand]) -> Result<()> {
    for released in recorded {
        let call = later.iter().find(|call| call.line == released.line).ok_or("a recorded command is missing")?;
        released.check(call).map_err(|error| format!("portolan {}: {error}", released.line))?;
    }
    Ok(())
}

#[test]
fn a_later_response_may_add_fields_but_remove_none() {
    let released = serde_json::json!({"a": [{"b": 1}]});
    for (later, holds) in [
        (serde_json::json!({"a": [{"b": 1, "c": 2}], "d": 3}), true),
        (serde_json::json!({"a": [{"b": 2}]}), false),
        (serde_json::json!({"a": []}), false),
        (serde_json::json!({"d": 3}), false),
    ] {
        assert_eq!(is_subset(&released, &later), holds, "{later}");
    }
}
