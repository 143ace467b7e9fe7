//! Distinguishes signatures and documents, which always pass, from images that pose as such.
//!
//! The publisher chooses the media types. cosign and BuildKit give their documents the configuration of an image, and
//! podman and Docker then unpack each layer, whatever its type says. So the content of such layers decides.

use crate::upstream::{Upstream, if_present};
use futures::TryStreamExt;
use portolan_meta::cache_gate::ImageRecord;
use portolan_oci::manifest::ParsedManifest;
use portolan_oci::{Descriptor, Digest, RepoName};
use portolan_registry_base::error::{RegistryError, UpstreamError};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The beginnings of JSON, XML and the text format of SPDX. No compression format has one of them.
const TEXT_STARTS: [&[u8]; 9] = [b"{", b"[", b"<", b"#", b" ", b"\n", b"\r", b"SPDX", b"\xef\xbb\xbf"];
const START_BYTES: usize = 4;

impl Upstream {
    /// Whether its media types suffice to show that a manifest is a document: no runtime accepts its configuration.
    pub(crate) fn is_plain_document(&self, manifest: &ParsedManifest) -> bool {
        let has_other_config = manifest.blobs.first().is_some_and(Descriptor::is_artifact_config);
        has_other_config && self.node.admission.gates.is_document(manifest)
    }

    /// Whether a stored manifest lists only signatures and documents. This may fetch and read its layers.
    pub(super) async fn is_document(self: &Arc<Self>, repo: &RepoName, digest: Digest) -> Result<bool, RegistryError> {
        let manifest = self.stored_manifest(repo, &digest)?;
        let Some(manifest) = manifest.filter(|parsed| self.node.admission.gates.is_document(parsed)) else {
            return Ok(false);
        };
        if self.is_plain_document(&manifest)
            || self.read(|view| ImageRecord::read(view, repo, &digest))?.served.is_some()
        {
            return Ok(true);
        }

        if if_present(self.complete(repo, vec![digest], &mut BTreeSet::new()).await)?.is_none() {
            return Ok(false);
        }
        for layer in manifest.blobs.iter().skip(1) {
            if !self.is_text(repo, &layer.digest).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Every executable file has a zero byte, so an archive without one contains nothing that a runtime can start.
    async fn is_text(&self, repo: &RepoName, blob: &Digest) -> Result<bool, RegistryError> {
        let mut stream = Box::pin(self.node.pulls.blob_open(repo, blob, None)).await?.stream;
        let mut start: Vec<u8> = Vec::new();
        while let Some(chunk) = stream.try_next().await.map_err(UpstreamError::failed)? {
            if chunk.contains(&0) {
                return Ok(false);
            }
            start.extend(chunk.iter().take(START_BYTES - start.len()));
        }
        Ok(start.is_empty() || TEXT_STARTS.iter().any(|text| start.starts_with(text)))
    }
}
