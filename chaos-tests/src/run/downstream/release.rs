//! The images that the cluster has to send to the downstream.

use crate::Result;
use crate::release_content::attach;
use portolan_oci::Digest;
use portolan_signing_fixtures::{CosignKey, SIGNATURE, SignedBlob};
use portolan_test_kit::client::Registry;
use portolan_test_kit::image::{self, Blob, Image};
use rand::rngs::StdRng;
use rand::{Rng, RngExt};

const ARCHITECTURES: [&str; 2] = ["amd64", "arm64"];
const LAYER_BYTES: usize = 20_000;
/// The lowest layer of all images, which the sender can mount from another repository.
const BASE_LAYER: [u8; 1_024] = [0; 1_024];

/// An image or an index, which may have a signature.
pub(super) struct Release {
    platforms: Vec<Image>,
    index: Option<Blob>,
    signature: Option<SignedBlob>,
}

impl Release {
    /// Half of the releases are indexes of two platforms.
    pub(super) fn draw(random: &mut StdRng) -> Self {
        let count = random.random_range(1..=ARCHITECTURES.len());
        let mut platforms = Vec::new();
        for architecture in &ARCHITECTURES[..count] {
            let mut layer = vec![0; LAYER_BYTES];
            random.fill_bytes(&mut layer);
            platforms.push((Image::of_layers(&[BASE_LAYER.to_vec(), layer], architecture), *architecture));
        }

        let index = (count > 1).then(|| image::index(&platforms));
        Self { platforms: platforms.into_iter().map(|(image, _)| image).collect(), index, signature: None }
    }

    pub(super) fn sign(&mut self, key: &CosignKey) {
        self.signature = Some(key.bundle(&self.digest(), SIGNATURE));
    }

    /// The manifest that the tags name, with its media type.
    pub(super) fn root(&self) -> (&'static str, &Blob) {
        self.index.as_ref().map_or((image::MANIFEST, &self.platforms[0].manifest), |index| (image::INDEX, index))
    }

    /// The digest that the tags name.
    pub(super) fn digest(&self) -> Digest {
        self.root().1.digest
    }

    /// The digests of the index, the platforms and the signature, in an order in which they can be deleted.
    pub(super) fn manifests(&self) -> Vec<String> {
        let manifests = self.index.iter().chain(self.platforms.iter().map(|image| &image.manifest));
        let signature = self.signature.as_ref().map(|signature| signature.reference(&self.digest()));
        manifests.map(|manifest| manifest.digest.to_string()).chain(signature).collect()
    }

    /// The digests of the blobs of the platforms and the signature.
    pub(super) fn blobs(&self) -> Vec<String> {
        let of_signature = self.signature.iter().flat_map(|signature| [b"{}".as_slice(), signature.bytes.as_slice()]);
        let of_platforms = self.platforms.iter().flat_map(Image::blobs).map(|blob| blob.digest);
        of_signature.map(Digest::sha256_of).chain(of_platforms).map(|digest| digest.to_string()).collect()
    }

    /// Signs last, as a release pipeline does. So the sender sometimes sends a tag before its signature exists.
    pub(super) async fn push(&self, node: &Registry, repo: &str, tags: &[&str]) -> Result<()> {
        for image in &self.platforms {
            node.push(repo, &image.manifest.digest.to_string(), image).await?;
        }

        let (media_type, root) = self.root();
        for tag in tags {
            node.push_manifest(repo, tag, media_type, root).await?;
        }

        if let Some(signature) = &self.signature {
            attach(node, repo, &root.digest, signature).await?;
        }
        Ok(())
    }
}
