//! A Helm chart and a model, as their clients push them.

use flate2::Compression;
use flate2::write::GzEncoder;
use portolan_test_kit::Result;
use portolan_test_kit::client::Registry;
use portolan_test_kit::image::{Blob, descriptor};
use serde_json::{Value, json};

const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";

/// Pushes `tools/chart:1.2.0_b7`. `text` is in its description and its README.
pub(super) async fn push_chart(registry: &Registry, text: &str) -> Result<()> {
    let readme = format!("# Shop\n\n{text}\n\n{}", "A line that explains a value.\n".repeat(40));
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
    for (path, content) in [("chart/values.yaml", "replicas: 2\n"), ("chart/README.md", &readme)] {
        let mut header = tar::Header::new_ustar();
        header.set_size(content.len() as u64);
        archive.append_data(&mut header, path, content.as_bytes())?;
    }
    let push = |media_type, bytes| push_part(registry, "tools/chart", media_type, bytes);
    let layer = push("application/vnd.cncf.helm.chart.content.v1.tar+gzip", archive.into_inner()?.finish()?).await?;
    let config = push("application/vnd.cncf.helm.config.v1+json", b"{}".to_vec()).await?;
    let manifest = json!({
        "schemaVersion": 2, "config": config, "layers": [layer],
        "annotations": { "org.opencontainers.image.description": text },
    });
    registry.push_manifest("tools/chart", "1.2.0_b7", MANIFEST, &Blob::new(serde_json::to_vec(&manifest)?)).await?;
    Ok(())
}

/// Pushes `tools/model:v1`. `text` is the name of one file.
pub(super) async fn push_model(registry: &Registry, text: &str, readme: &str) -> Result<()> {
    let push = |media_type, bytes| push_part(registry, "tools/model", media_type, bytes);
    let mut layers = Vec::new();
    for (path, content) in [("weights/model.safetensors", "weights"), (text, "other"), ("README.md", readme)] {
        let mut layer = push("application/vnd.cncf.model.weight.v1.raw", content.into()).await?;
        layer["annotations"] = json!({ "org.cncf.model.filepath": path });
        layers.push(layer);
    }
    let config = push("application/vnd.cncf.model.config.v1+json", b"{}".to_vec()).await?;
    let manifest = json!({
        "schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": layers,
        "artifactType": "application/vnd.cncf.model.manifest.v1+json",
    });
    registry.push_manifest("tools/model", "v1", MANIFEST, &Blob::new(serde_json::to_vec(&manifest)?)).await?;
    Ok(())
}

/// Attaches a README to an image, as `oras attach` does.
pub(super) async fn attach_readme(registry: &Registry, repo: &str, tag: &str, text: &str) -> Result<()> {
    let subject = Blob::new(registry.get(&format!("/v2/{repo}/manifests/{tag}")).await?.bytes().await?.to_vec());
    let mut layer = push_part(registry, repo, "application/vnd.oci.image.layer.v1.tar", text.into()).await?;
    layer["annotations"] = json!({ "org.opencontainers.image.title": "README.md" });
    let config = push_part(registry, repo, "application/vnd.oci.empty.v1+json", b"{}".to_vec()).await?;
    let manifest = Blob::new(serde_json::to_vec(&json!({
        "schemaVersion": 2, "mediaType": MANIFEST, "artifactType": "text/markdown", "config": config,
        "layers": [layer], "subject": descriptor(MANIFEST, &subject),
    }))?);
    registry.push_manifest(repo, &manifest.digest.to_string(), MANIFEST, &manifest).await?;
    Ok(())
}

/// Pushes a blob, and returns its descriptor.
async fn push_part(registry: &Registry, repo: &str, media_type: &str, bytes: Vec<u8>) -> Result<Value> {
    let blob = Blob::new(bytes);
    registry.push_blob(repo, &blob).await?;
    Ok(descriptor(media_type, &blob))
}
