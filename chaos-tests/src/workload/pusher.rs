//! Pushes complete images like common clients: all blobs that the registry lacks, then the manifest under a tag.

use super::client::Client;
use super::transport::Transport;
use crate::run_content::{Manifest, Parts};
use portolan_test_kit::content::Blob;
use rand::RngExt;
use std::sync::Arc;

/// Maximum number of base layers in an image, and maximum number of its own layers.
const BASES: usize = 5;
const OWN: usize = 2;

pub(super) async fn turn<D: Transport>(client: &mut Client<D>) {
    let (repo, tag, node) = (client.repo(), client.tag(), client.node());
    if client.chance(client.shared.plan.mix.indexes) {
        push_index(client, node, &repo, &tag).await;
    } else {
        push_image(client, node, &repo, &tag).await;
    }
}

async fn push_image<D: Transport>(client: &mut Client<D>, node: usize, repo: &str, tag: &str) {
    let (config, layers) = draw(client);
    if push_blobs(client, node, repo, config, &layers).await {
        client.push_tag_with_retries(node, (repo, tag), |client| make(client, config, layers.clone())).await;
    }
}

/// Pushes two images by digest, then their index by tag.
async fn push_index<D: Transport>(client: &mut Client<D>, node: usize, repo: &str, tag: &str) {
    let mut manifests = Vec::new();
    for _ in 0..2 {
        let (config, layers) = draw(client);
        if !push_blobs(client, node, repo, config, &layers).await {
            return;
        }
        let image = make(client, config, layers);
        if client.put_manifest(node, repo, &image).await.status != Some(201) {
            return;
        }
        client.memory.remember(repo, &image);
        manifests.push(image.child());
    }
    let index = |client: &mut Client<D>| {
        let name = client.push_name();
        client.shared.run_content.manifest(name, Parts::Index { manifests: manifests.clone() })
    };
    client.push_tag_with_retries(node, (repo, tag), index).await;
}

/// Pushes the blobs that the registry lacks. Returns whether it has all of them.
pub(super) async fn push_blobs<D: Transport>(
    client: &mut Client<D>,
    node: usize,
    repo: &str,
    config: Blob,
    layers: &[Blob],
) -> bool {
    for blob in layers.iter().chain([&config]) {
        if client.is_stopped() || !client.push_blob_with_retries(node, repo, *blob).await {
            return false;
        }
    }
    true
}

/// A new configuration, popular base layers, and new layers above them.
fn draw<D: Transport>(client: &mut Client<D>) -> (Blob, Vec<Blob>) {
    let mut layers: Vec<Blob> = Vec::new();
    for _ in 0..client.rng.random_range(1..=BASES) {
        let base = client.base_layer();
        if !layers.contains(&base) {
            layers.push(base);
        }
    }
    for _ in 0..client.rng.random_range(1..=OWN) {
        layers.push(client.fresh_layer());
    }
    (client.fresh_config(), layers)
}

/// A new manifest with these blobs.
pub(super) fn make<D: Transport>(client: &mut Client<D>, config: Blob, layers: Vec<Blob>) -> Arc<Manifest> {
    let name = client.push_name();
    client.shared.run_content.manifest(name, Parts::Image { config, layers })
}
