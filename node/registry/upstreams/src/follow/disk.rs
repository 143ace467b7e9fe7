//! Measures the disk of a site.

use crate::upstream::Upstream;
use portolan_meta::view::{View, ViewError};
use portolan_meta::{query, storage};
use portolan_oci::Digest;
use portolan_registry_base::error::RegistryError;
use portolan_replication::ArrivalPart;
use std::cell::OnceCell;
use std::collections::HashMap;

pub(super) struct SiteDisk<'a> {
    upstream: &'a Upstream,
    /// Without the reserve. `None` if other nodes or a bucket store blobs too.
    pub(super) free_bytes: Option<u64>,
    /// The sizes of unfinished downloads. An idle site never asks for them.
    saved: OnceCell<HashMap<Digest, u64>>,
}

impl<'a> SiteDisk<'a> {
    /// Blocks. A disk that fails counts as unknown, and the downloads report its error.
    pub(super) fn measure(upstream: &'a Upstream) -> Result<Self, RegistryError> {
        let blobs = &upstream.node.layers.blobs;
        let free_bytes = blobs.free_bytes().ok().map(|free| free.saturating_sub(blobs.reserve_bytes()));
        let is_known = upstream.read(has_one_disk)?;
        Ok(Self { upstream, free_bytes: free_bytes.filter(|_| is_known), saved: OnceCell::new() })
    }

    /// The bytes that have arrived of a blob that is not stored yet. Blocks.
    pub(super) fn received(&self, blob: &Digest) -> u64 {
        let layers = &self.upstream.node.layers;
        let saved = self.saved.get_or_init(|| ArrivalPart::saved_bytes(&layers.blobs).unwrap_or_default());
        layers.replication.arriving().received(blob).max(saved.get(blob).copied().unwrap_or(0))
    }
}

fn has_one_disk(view: &dyn View) -> Result<bool, ViewError> {
    match query::nodes(view)?.as_slice() {
        [node] => Ok(storage::buckets(view, &node.region)?.is_empty()),
        _ => Ok(false),
    }
}
