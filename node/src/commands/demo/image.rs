//! The image of the demo. Its three layers are created in memory, and are the same for the same seed.

use bytes::Bytes;
use flate2::{Compression, GzBuilder};
use portolan_oci::Digest;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::io::{self, Write};
use std::path::Path;

/// Media type of the manifest.
pub(crate) const MANIFEST_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";
const CONFIG_TYPE: &str = "application/vnd.oci.image.config.v1+json";
const LAYER_TYPE: &str = "application/vnd.oci.image.layer.v1.tar+gzip";

/// Path of busybox on Debian.
const BUSYBOX: &str = "/bin/busybox";
/// Size in bytes of the large layer, whose transfer takes a moment.
const DATA_BYTES: usize = 64 << 20;

/// Some bytes and their digest.
#[derive(Clone, Debug)]
pub(crate) struct DemoBlob {
    pub(crate) digest: Digest,
    pub(crate) bytes: Bytes,
}

impl DemoBlob {
    fn new(bytes: Vec<u8>) -> Self {
        Self { digest: Digest::sha256_of(&bytes), bytes: bytes.into() }
    }
}

/// An image to push.
#[derive(Clone, Debug)]
pub(crate) struct DemoImage {
    /// The config and the layers, in the order of the push. The large one is last, so that its copies to other regions
    /// are still incomplete when the manifest is committed.
    pub(crate) blobs: Vec<DemoBlob>,
    pub(crate) manifest: DemoBlob,
}

impl DemoImage {
    /// Builds the image of a seed.
    ///
    /// # Errors
    /// Never: the libraries return results, but writes to memory succeed.
    pub(crate) fn build(seed: u64, version: &str) -> io::Result<Self> {
        Self::with_data(seed, version, DATA_BYTES)
    }

    /// Builds the image with a large layer of this size.
    fn with_data(seed: u64, version: &str, data_bytes: usize) -> io::Result<Self> {
        let layers = [system_layer()?, data_layer(seed, data_bytes)?, hello_layer(version)?];
        let command = if Path::new(BUSYBOX).exists() { vec!["/bin/busybox", "cat", "/hello"] } else { vec!["/hello"] };
        let config = serde_json::json!({
            "architecture": if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" },
            "os": "linux",
            "config": { "Cmd": command, "Env": ["PATH=/bin"] },
            "rootfs": { "type": "layers", "diff_ids": layers.iter().map(|layer| layer.plain.to_string()).collect::<Vec<_>>() },
            "history": [{ "created_by": format!("portolan dev --demo, seed {seed}, {version}") }],
        });
        let config = DemoBlob::new(config.to_string().into_bytes());
        let descriptor = |media_type: &str, blob: &DemoBlob| serde_json::json!({ "mediaType": media_type, "digest": blob.digest.to_string(), "size": blob.bytes.len() });
        let manifest = serde_json::json!({
            "schemaVersion": 2,
            "mediaType": MANIFEST_TYPE,
            "config": descriptor(CONFIG_TYPE, &config),
            "layers": layers.iter().map(|layer| descriptor(LAYER_TYPE, &layer.packed)).collect::<Vec<_>>(),
        });
        let mut blobs: Vec<DemoBlob> =
            [config].into_iter().chain(layers.into_iter().map(|layer| layer.packed)).collect();
        blobs.sort_by_key(|blob| blob.bytes.len());
        Ok(Self { blobs, manifest: DemoBlob::new(manifest.to_string().into_bytes()) })
    }

    /// Total size in bytes.
    pub(crate) fn size(&self) -> usize {
        self.manifest.bytes.len() + self.blobs.iter().map(|blob| blob.bytes.len()).sum::<usize>()
    }
}

/// A compressed layer, and the digest of the uncompressed archive.
struct DemoLayer {
    packed: DemoBlob,
    plain: Digest,
}

/// Creates a layer with the busybox of this machine, if there is one.
fn system_layer() -> io::Result<DemoLayer> {
    let mut tar = Tar::new();
    tar.file("etc/os-release", 0o644, b"NAME=portolan-demo\n")?;
    if let Ok(busybox) = std::fs::read(BUSYBOX) {
        tar.file("bin/busybox", 0o755, &busybox)?;
        tar.link("bin/sh", "busybox")?;
    }
    tar.finish(Compression::fast())
}

/// Creates a layer of random bytes. They do not compress, so that the transfer takes a moment.
fn data_layer(seed: u64, bytes: usize) -> io::Result<DemoLayer> {
    let mut data = vec![0; bytes];
    StdRng::seed_from_u64(seed).fill_bytes(&mut data);
    let mut tar = Tar::new();
    tar.file("data/random", 0o644, &data)?;
    tar.finish(Compression::none())
}

/// Creates a layer with the text that the image prints.
fn hello_layer(version: &str) -> io::Result<DemoLayer> {
    let mut tar = Tar::new();
    tar.file("hello", 0o644, format!("Hello from every region! This is {version}.\n").as_bytes())?;
    tar.finish(Compression::fast())
}

/// A tar archive in memory. It has no times and owners, so that its digest depends only on the content.
struct Tar(tar::Builder<Vec<u8>>);

impl Tar {
    fn new() -> Self {
        Self(tar::Builder::new(Vec::new()))
    }

    fn file(&mut self, path: &str, mode: u32, contents: &[u8]) -> io::Result<()> {
        let mut header = tar::Header::new_ustar();
        header.set_size(contents.len() as u64);
        header.set_mode(mode);
        self.0.append_data(&mut header, path, contents)
    }

    fn link(&mut self, path: &str, target: &str) -> io::Result<()> {
        let mut header = tar::Header::new_ustar();
        header.set_entry_type(tar::EntryType::Symlink);
        header.set_size(0);
        header.set_mode(0o777);
        self.0.append_link(&mut header, path, target)
    }

    fn finish(self, level: Compression) -> io::Result<DemoLayer> {
        let plain = self.0.into_inner()?;
        let mut packer = GzBuilder::new().mtime(0).write(Vec::new(), level);
        packer.write_all(&plain)?;
        Ok(DemoLayer { packed: DemoBlob::new(packer.finish()?), plain: Digest::sha256_of(&plain) })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::DemoImage;

    fn build(seed: u64) -> DemoImage {
        DemoImage::with_data(seed, "v1", 1 << 20).unwrap()
    }

    #[test]
    fn the_seed_determines_the_image() {
        let first = build(1);
        assert_eq!(first.manifest.digest, build(1).manifest.digest);
        assert_ne!(first.manifest.digest, build(2).manifest.digest);
        assert_eq!(first.blobs.len(), 4);
    }

    #[test]
    fn the_manifest_lists_every_blob() {
        let image = build(7);
        let parsed = portolan_oci::manifest::parse(Some(super::MANIFEST_TYPE), &image.manifest.bytes).unwrap();
        assert_eq!(parsed.blobs.len(), image.blobs.len());
        for blob in &image.blobs {
            assert!(
                parsed.blobs.iter().any(|child| child.digest == blob.digest && child.size == blob.bytes.len() as u64)
            );
        }
    }
}
