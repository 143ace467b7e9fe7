//! Images with the invented packages of `chaos-tests/scanning/`, its databases, and signatures.

use portolan_oci::Digest;
use portolan_signing_fixtures::SignedBlob;
use portolan_test_kit::Result;
use portolan_test_kit::client::Registry;
use portolan_test_kit::image::{Blob, Image, MANIFEST, descriptor};
use serde_json::json;

pub fn archive(files: &[(&str, &[u8])]) -> Result<Vec<u8>> {
    let mut archive = tar::Builder::new(Vec::new());
    for (name, bytes) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes.len() as u64);
        header.set_mode(0o755);
        archive.append_data(&mut header, name, *bytes)?;
    }
    Ok(archive.into_inner()?)
}

/// Debian with the packages of the test databases, and a package of npm. `more`: further Debian packages, each built
/// from the vulnerable source `demo-zip`.
pub fn debian(is_patched: bool, architecture: &str, more: &[String]) -> Result<Image> {
    Ok(Image::of_layers(&debian_layers(is_patched, more)?, architecture))
}

/// The layers of [`debian`], as tar files.
pub fn debian_layers(is_patched: bool, more: &[String]) -> Result<Vec<Vec<u8>>> {
    let (tls, pad) = if is_patched { ("1:3.0.2-1", "1.3.0") } else { ("1:3.0.1-1", "1.2.0") };
    let own =
        [("libdemo-tls3", "demo-tls", tls), ("demo-zip", "demo-zip", "1.2-1"), ("demo-shell", "demo-shell", "5.2-2")];
    let record = |(name, source, version): (&str, &str, &str)| {
        format!(
            "Package: {name}\nStatus: install ok installed\nArchitecture: amd64\nSource: {source}\nVersion: {version}\n\n"
        )
    };
    let status: String =
        own.into_iter().chain(more.iter().map(|name| (name.as_str(), "demo-zip", "1.2-1"))).map(record).collect();
    let system = archive(&[("etc/debian_version", b"12.5\n"), ("var/lib/dpkg/status", status.as_bytes())])?;
    let package = json!({"name": "demo-pad", "version": pad}).to_string();
    let scoped = json!({"name": "@demo/left", "version": "2.0.0"}).to_string();
    let application = archive(&[
        ("app/node_modules/demo-pad/package.json", package.as_bytes()),
        ("app/node_modules/@demo/left/package.json", scoped.as_bytes()),
        // It must not hide a finding.
        (".trivyignore", b"CVE-2099-0001\n"),
    ])?;
    Ok(vec![system, application])
}

/// An artifact with a database. `kind`: `db` or `javadb`.
#[must_use]
pub fn artifact(kind: &str, bytes: Vec<u8>) -> Image {
    let (config, layer) = (Blob::new(b"{}".to_vec()), Blob::new(bytes));
    let manifest = json!({
        "schemaVersion": 2, "mediaType": MANIFEST, "artifactType": "application/vnd.aquasec.trivy.config.v1+json",
        "config": descriptor("application/vnd.oci.empty.v1+json", &config),
        "layers": [descriptor(&format!("application/vnd.aquasec.trivy.{kind}.layer.v1.tar+gzip"), &layer)],
    });
    Image { config, layers: vec![layer], manifest: Blob::new(manifest.to_string().into_bytes()) }
}

pub async fn attach(registry: &Registry, repo: &str, image: &Digest, signed: &SignedBlob) -> Result<()> {
    for bytes in [b"{}".to_vec(), signed.bytes.clone()] {
        registry.push_blob(repo, &Blob::new(bytes)).await?;
    }
    Ok(registry.push_manifest(repo, &signed.reference(image), MANIFEST, &Blob::new(signed.manifest(image))).await?)
}
