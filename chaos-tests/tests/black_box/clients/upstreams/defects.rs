//! One defect at the upstream fails nothing else.

use super::mock::{MockRegistry, MockReply, plain};
use super::node::{UpstreamNode, digest_of, edited};
use super::origin::until;
use portolan_test_kit::Result;
use portolan_test_kit::cluster::Options;
use portolan_test_kit::image::{self, Blob, Image};

fn put_index(mock: &MockRegistry, seed: u64) -> (Blob, [Image; 2]) {
    let platforms = [(Image::seeded(seed, &[100]), "amd64"), (Image::seeded(seed + 1, &[100]), "arm64")];
    for (image, _) in &platforms {
        mock.state().put("app", &digest_of(image), image);
    }
    let index = image::index(&platforms);
    mock.state().put_manifest("app", "v1", &index);
    (index, platforms.map(|(image, _)| image))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_index_without_one_platform_is_stored_and_tagged() -> Result<()> {
    let mut node = UpstreamNode::start().await?;
    let mock = node.mock(plain, "hub --check 1ms").await?;
    for image in put_index(&mock, 10).1 {
        node.client.manifest("hub/app", "v1").await?;
        node.client.pull_and_compare("hub/app", &digest_of(&image), &image).await?;
    }
    let (index, [sound, lost]) = put_index(&mock, 20);
    mock.state().remove(&digest_of(&lost));
    until("the new index", async || Ok(node.client.manifest("hub/app", "v1").await?.bytes == index.bytes)).await?;
    node.expect("upstream ls", 0, &["hub/app:v1: the upstream lacks", &digest_of(&lost)]).await?;

    node.run(&format!("upstream set old --migrate --url http://{}", mock.address)).await?;
    for line in ["upstream import old --wait", "upstream rm old --dry-run", "upstream rm old --yes"] {
        node.expect(line, 1, &["old/app:v1", &digest_of(&lost)]).await?;
    }
    node.run("upstream rm old --yes --force").await?;
    assert_eq!(node.client.manifest("old/app", "v1").await?.bytes, index.bytes);
    node.client.pull_and_compare("old/app", &digest_of(&sound), &sound).await?;

    node.run(&format!("upstream set rest --migrate --url http://{}", mock.address)).await?;
    node.expect("upstream import rest --wait", 1, &["rest/app:v1"]).await?;
    assert_eq!(node.delete("rest/app/manifests/v1").await?, 202);
    node.expect("upstream rm rest --yes", 1, &["delete this digest here"]).await?;
    assert_eq!(node.delete(&format!("rest/app/manifests/{}", index.digest)).await?, 202);
    node.run("upstream rm rest --yes").await?;

    // No platform in use is left, so the tag keeps the image that works.
    let (_, [broken, _]) = put_index(&mock, 30);
    mock.state().remove(&broken.layers[0].digest.to_string());
    until("the failure", async || {
        assert_eq!(node.client.manifest("hub/app", "v1").await?.bytes, index.bytes);
        Ok(node.run("upstream ls").await?.contains("hub/app:v1: the upstream does not have it"))
    })
    .await?;
    node.cluster.kill_all().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_region_gets_a_layer_with_a_wrong_size_or_without_its_manifest() -> Result<()> {
    let mut node = UpstreamNode::with(Options::patient()).await?;
    let mock = node.mock(plain, "hub").await?;
    for (number, size) in (0..9).zip([0, 1, 1 << 30].into_iter().cycle()) {
        let (client, tag) = (node.cluster.registry(number / 3), format!("v{number}"));
        let image =
            edited(&Image::seeded(number as u64, &[300_000]), |manifest| manifest["layers"][0]["size"] = size.into());
        mock.state().put("app", &tag, &image);
        client.pull_and_compare("hub/app", &tag, &image).await?;
        let layer = mock.add("alone", &tag, 100 + number as u64).layers.remove(0);
        assert_eq!(client.blob("hub/alone", &layer.digest.to_string()).await?, layer.bytes);
        assert_eq!(node.status(&format!("hub/app/blobs/{}", layer.digest)).await?, 404);
    }
    node.cluster.kill_all().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_repository_fails_no_other_one() -> Result<()> {
    let mut node = UpstreamNode::start().await?;
    let mock = node.mock(plain, "hub").await?;
    mock.state().behaviour =
        |call, state| if call.repo == "damaged" { MockReply::error(500, "unknown") } else { plain(call, state) };
    for seed in 0..5 {
        let tag = format!("v{seed}");
        let image = mock.add("app", &tag, seed);
        assert_eq!(node.status("hub/damaged/manifests/v1").await?, 503);
        node.client.pull_and_compare("hub/app", &tag, &image).await?;
    }
    node.expect("upstream ls", 0, &["last failure: hub/damaged:v1", "500"]).await?;
    node.cluster.kill_all().await
}
