//! Generates images from a seed. The same seed gives the same bytes.

use flate2::Compression;
use flate2::write::GzEncoder;
use portolan_oci::Digest;
use rand::rngs::StdRng;
use rand::{Rng, RngExt, SeedableRng};
use serde_json::json;
use std::io::Write;

/// Media type of an OCI image manifest.
pub const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
/// Media type of an OCI image index.
pub const INDEX: &str = "application/vnd.oci.image.index.v1+json";
/// Media type of an OCI image configuration.
pub const CONFIG: &str = "application/vnd.oci.image.config.v1+json";
/// Media type of a compressed layer. Clients would compress other layers and change their digests.
pub const LAYER: &str = "application/vnd.oci.image.layer.v1.tar+gzip";

/// A blob with its digest.
#[derive(Clone, Debug)]
pub struct Blob {
    pub digest: Digest,
    pub bytes: Vec<u8>,
}

impl Blob {
    #[must_use]
    pub fn new(bytes: Vec<u8>) -> Self {
        Self { digest: Digest::sha256_of(&bytes), bytes }
    }
}

/// An image for one platform.
#[derive(Clone, Debug)]
pub struct Image {
    pub config: Blob,
    /// The layers, the lowest one first.
    pub layers: Vec<Blob>,
    pub manifest: Blob,
}

impl Image {
    /// An image with one layer per element of `sizes`: a tar file with one file of this many random bytes.
    #[must_use]
    pub fn seeded(seed: u64, sizes: &[usize]) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let layers: Vec<_> = sizes.iter().map(|&size| random_layer(&mut rng, size)).collect();
        Self::of_layers(&layers, "amd64")
    }

    /// An image with these tar files as compressed layers, for one architecture. It runs a shell.
    #[must_use]
    pub fn of_layers(archives: &[Vec<u8>], architecture: &str) -> Self {
        Self::with_command(archives, architecture, &["/bin/sh"])
    }

    /// [`Self::of_layers`] with another command.
    ///
    /// # Panics
    /// Never, because writing to a `Vec` does not fail.
    #[must_use]
    pub fn with_command(archives: &[Vec<u8>], architecture: &str, command: &[&str]) -> Self {
        let diff_ids: Vec<String> = archives.iter().map(|archive| Digest::sha256_of(archive).to_string()).collect();
        let layers: Vec<Blob> = archives.iter().map(|archive| Blob::new(gzip(archive))).collect();
        let config = Blob::new(to_bytes(&json!({
            "architecture": architecture,
            "os": "linux",
            "config": {"Cmd": command},
            "rootfs": {"type": "layers", "diff_ids": diff_ids},
            "history": diff_ids.iter().map(|_| json!({"created_by": "portolan tests"})).collect::<Vec<_>>(),
        })));
        Self::assemble(config, layers, LAYER)
    }

    fn assemble(config: Blob, layers: Vec<Blob>, media_type: &str) -> Self {
        let manifest = Blob::new(to_bytes(&json!({
            "schemaVersion": 2,
            "mediaType": MANIFEST,
            "config": descriptor(CONFIG, &config),
            "layers": layers.iter().map(|layer| descriptor(media_type, layer)).collect::<Vec<_>>(),
        })));
        Self { config, layers, manifest }
    }

    /// An image whose one layer is exactly this blob, which is a form of the tar file `archive`.
    #[must_use]
    pub fn of_blob(media_type: &str, layer: Blob, archive: &[u8]) -> Self {
        let rootfs = json!({"type": "layers", "diff_ids": [Digest::sha256_of(archive).to_string()]});
        let config = Blob::new(to_bytes(&json!({"architecture": "amd64", "os": "linux", "rootfs": rootfs})));
        Self::assemble(config, vec![layer], media_type)
    }

    /// The configuration and the layers.
    pub fn blobs(&self) -> impl Iterator<Item = &Blob> {
        std::iter::once(&self.config).chain(&self.layers)
    }
}

/// An index of images, each with its architecture.
#[must_use]
pub fn index(images: &[(Image, &str)]) -> Blob {
    let manifests: Vec<_> = images
        .iter()
        .map(|(image, architecture)| {
            let mut entry = descriptor(MANIFEST, &image.manifest);
            entry["platform"] = json!({"architecture": architecture, "os": "linux"});
            entry
        })
        .collect();
    Blob::new(to_bytes(&json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": manifests})))
}

/// A reference to a blob or a manifest, as manifests have it.
#[must_use]
pub fn descriptor(media_type: &str, blob: &Blob) -> serde_json::Value {
    json!({"mediaType": media_type, "digest": blob.digest.to_string(), "size": blob.bytes.len()})
}

fn to_bytes(value: &serde_json::Value) -> Vec<u8> {
    value.to_string().into_bytes()
}

fn gzip(archive: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(archive).expect("writing to a Vec does not fail");
    encoder.finish().expect("writing to a Vec does not fail")
}

/// A tar file with 4 MB of text, which gzip halves. Each version has other times, and changes `changed` of its 100 files.
///
/// # Panics
/// Never, because writing to a `Vec` does not fail.
#[must_use]
pub fn source_tree(version: u64, changed: u64) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for file in 0..100 {
        let mut rng = StdRng::seed_from_u64(if file < 100 - changed { file } else { version * 100 + file });
        let lines: Vec<String> = (0..2_000).map(|_| format!("id {:016x}\n", rng.random::<u64>())).collect();
        let (text, mut header) = (lines.concat(), tar::Header::new_gnu());
        header.set_size(text.len() as u64);
        header.set_mode(0o644);
        header.set_mtime(1_700_000_000 + version);
        builder
            .append_data(&mut header, format!("app/{file}"), text.as_bytes())
            .expect("writing to a Vec does not fail");
    }
    builder.into_inner().expect("writing to a Vec does not fail")
}

fn random_layer(rng: &mut StdRng, size: usize) -> Vec<u8> {
    let mut content = vec![0; size];
    rng.fill_bytes(&mut content);
    let mut header = tar::Header::new_gnu();
    header.set_size(size as u64);
    header.set_mode(0o644);
    header.set_mtime(0);
    header.set_cksum();
    let mut builder = tar::Builder::new(Vec::with_capacity(size + 2048));
    let name = format!("data-{:016x}", rng.random::<u64>());
    builder.append_data(&mut header, name, content.as_slice()).expect("writing to a Vec does not fail");
    builder.into_inner().expect("writing to a Vec does not fail")
}
