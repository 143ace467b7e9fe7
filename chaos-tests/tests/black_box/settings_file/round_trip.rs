//! Each key of the file, from the commands of one cluster to an empty cluster.

use super::ManagedCluster;
use crate::pages::markdown::read;
use crate::scanning::fixtures::push;
use portolan_signing_fixtures::notation::NotationKey;
use portolan_signing_fixtures::{CosignKey, SigstoreInstance};
use portolan_test_kit::image::Image;
use portolan_test_kit::tool::{self, Home};
use portolan_test_kit::{Result, wait};
use serde_json::Value;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

pub(crate) const COMMANDS: &str = include_str!("commands.txt");
const VALIDATOR: &str = "import json, jsonschema, tomllib
jsonschema.validate(tomllib.load(open('file', 'rb')), json.load(open('schema')))";
/// The generator of P-256 as a key.
const KEYS: &str = r#"{"keys": [{"kty": "EC", "crv": "P-256", "kid": "one", "alg": "ES256",
    "x": "axfR8uEsQkf4vOblY6RA8ncDfYEt6zOg9KE5RdiYwpY", "y": "T-NC4v4af5uO5-tKfA-eFivOM1drMV7Oy7ZAaDe_UfU"}]}"#;

async fn prepare(other: &str) -> Result<ManagedCluster> {
    let managed = ManagedCluster::start().await?;
    add_inputs(&managed, other).await?;
    Ok(managed)
}

/// Creates the user and the files that [`COMMANDS`] name.
pub(crate) async fn add_inputs(managed: &ManagedCluster, other: &str) -> Result<()> {
    managed.run("user add alice").await?;
    for name in ["client_secret", "bind_password", "credentials", "headers"] {
        managed.save(name, "name:s3cret\n")?;
    }
    managed.save("secret", &format!("whsec_{}\n", "s3cret00".repeat(4)))?;
    managed.save("url", &format!("http://{other}/s3cret"))?;
    managed.save("list", "library/app:v*")?;
    managed.save("keys", KEYS)?;
    managed.save("ca", &NotationKey::authority("root").self_signed().certificate().pem())?;
    managed.save("key", &CosignKey::generate().public())?;
    managed.save("root", &SigstoreInstance::new("own").trusted_root())
}

/// An export without the line that binds it to its cluster.
fn for_any_cluster(export: &str) -> String {
    export.lines().filter(|line| !line.starts_with("cluster = ")).map(|line| format!("{line}\n")).collect()
}

/// Each secret comes from the file with the name of its key. The providers do not exist.
pub(crate) fn for_empty_cluster(export: &str) -> String {
    let export = for_any_cluster(export);
    let lines = export.lines().map(|line| match line.split_once(" = { stored = true").map(|(key, _)| key) {
        Some(key) => format!("{key} = {{ file = '{key}' }}\n"),
        None if line.starts_with("[providers.") => format!("{line}\nunchecked = true\n"),
        None => format!("{line}\n"),
    });
    lines.collect()
}

fn keys_of(schema: &Value) -> Vec<&str> {
    let own = schema["properties"].as_object().into_iter().flat_map(|keys| keys.keys().map(String::as_str));
    own.chain(schema.as_object().into_iter().flat_map(|parts| parts.values()).flat_map(keys_of)).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_export_gives_equal_settings_and_only_a_rotated_secret_is_written_again() -> Result<()> {
    let other = ManagedCluster::start().await?;
    push(&other.cluster, "library/app:v1", &Image::seeded(1, &[100])).await?;
    let (first, second) = (prepare(other.address()).await?, prepare(other.address()).await?);
    for line in COMMANDS.replace("OTHER", other.address()).replace("\\\n", "").lines() {
        first.run(line).await?;
    }
    let (export, schema) = (first.run("settings export").await?, first.run("settings schema").await?);
    let (json, keys) = (first.run("settings export --json").await?, serde_json::from_str(&schema)?);
    let mut unused = keys_of(&keys);
    unused.retain(|key| !json.contains(&format!("\"{key}\":")));
    unused.sort_unstable();
    // A helper has to be installed on the nodes. The cluster stores none of the others.
    unused.dedup();
    assert_eq!(unused, ["credential_helper", "delegated", "env", "file", "unchecked", "unmanaged"]);
    first.save("file", &export)?;
    assert_eq!(first.count("settings apply file --prune").await?.writes.load(SeqCst), 0);

    second.save("file", &for_empty_cluster(&export))?;
    let empty = second.run("settings export").await?;
    second.run("settings apply file --dry-run").await?;
    assert_eq!(second.run("settings export").await?, empty);
    second.run("settings apply file").await?;
    assert_eq!(for_any_cluster(&second.run("settings export").await?), for_any_cluster(&export));
    check_rotation(&second).await?;

    second.save("file", &format!("{empty}access.mode = 'open'"))?;
    assert_eq!(second.output("settings apply file --prune").await?.code, Some(2), "it needs --yes");
    second.run("settings apply file --prune --yes").await?;
    assert_eq!(second.run("settings export").await?, empty);
    check_schema(&schema, &export).await
}

async fn check_rotation(managed: &ManagedCluster) -> Result<()> {
    for secret in ["client_secret", "bind_password", "credentials", "headers"] {
        managed.save(secret, "name:s3cret-2\r\n")?;
        assert!(managed.run("settings apply file --dry-run").await?.contains(&format!("{secret}: (secret) -> (new")));
        // An upstream and a downstream share the credentials.
        for writes in [1 + usize::from(secret == "credentials"), 0] {
            assert_eq!(managed.count("settings apply file").await?.writes.load(SeqCst), writes, "{secret}");
        }
    }
    wait::until("a dry run in the audit log", Duration::from_secs(60), async || {
        let log = managed.run("audit --json").await.map_err(|error| error.to_string())?;
        if log.contains("unchecked=true dry_run=true") { Ok(()) } else { Err(log) }
    })
    .await
}

async fn check_schema(schema: &str, export: &str) -> Result<()> {
    if !tool::installed_or_skip("/usr/bin/jsonschema", "the schema of the settings") {
        return Ok(());
    }
    let (home, page) = (Home::new()?, read("docs/settings.md")?);
    let example = page.split("```").find_map(|block| block.strip_prefix("text\n#:schema")).ok_or("no example")?;
    std::fs::write(home.path().join("schema"), schema)?;
    for (text, is_valid) in [
        (export.to_owned(), true),
        (format!("#{example}"), true),
        (export.replace("quota", "qouta"), false),
        (export.replace("credentials = { stored = true }", "credentials = 'a:b'"), false),
    ] {
        std::fs::write(home.path().join("file"), text)?;
        let checked = home.run("/usr/bin/python3", &["-c", VALIDATOR]).await;
        assert_eq!(checked.is_ok(), is_valid, "{checked:?}");
    }
    Ok(())
}
