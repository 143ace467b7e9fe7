//! Gates on a cache whose upstream delays or limits requests. The module `cache_gates` uses a real upstream.

use super::mock::plain;
use super::node::{UpstreamNode, digest_of};
use super::origin::until;
use portolan_test_kit::Result;
use portolan_test_kit::image;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tag_is_not_refused_if_its_old_image_is_deleted_while_the_new_one_is_checked() -> Result<()> {
    let node = UpstreamNode::start().await?;
    let mock = node.mock(plain, "hub --check 1s").await?;
    node.run("gate set hub --caches moves --min-age 1h").await?;
    let old = mock.add("app", "v1", 1);
    node.client.pull_and_compare("hub/app", "v1", &old).await?;

    // The check of the tag continues after the pull that has started it.
    let new = digest_of(&mock.add("app", "v1", 2));
    mock.state().hold(&new);
    until("the request for the new image", async || {
        node.status("hub/app/manifests/v1").await?;
        Ok(mock.state().is_open(&new))
    })
    .await?;

    assert_eq!(node.delete(&format!("hub/app/manifests/{}", digest_of(&old))).await?, 202);
    mock.state().release();

    node.client.pull_and_compare("hub/app", "v1", &old).await?;
    node.expect("gate withheld hub", 0, &[&new]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unused_platforms_leave_the_last_pulls_to_clients_and_a_missing_one_is_reported() -> Result<()> {
    let node = UpstreamNode::start().await?;
    let mock = node.mock(plain, "hub --check 1ms").await?;
    mock.state().behaviour =
        |call, state| plain(call, state).with("ratelimit-limit", "100").with("ratelimit-remaining", "15");
    node.run("gate set hub --caches moves --min-age 1h").await?;

    let platforms = [(mock.add("app", "part", 1), "s390x"), (mock.add("app", "part", 2), "arm64")];
    let [missing, unused] = platforms.each_ref().map(|(image, _)| digest_of(image));
    mock.state().put_manifest("app", "v1", &image::index(&platforms));
    mock.state().remove(&missing);
    let requests = |digest: &str| mock.state().calls.iter().filter(|call| call.is(digest)).count();

    assert_eq!(node.status("hub/app/manifests/v1").await?, 200);
    let reason = "unpulled platforms are not stored yet: hub/app:v1: only 15 of 100 pulls are left";
    until("the reason", async || Ok(node.run("upstream ls").await?.contains(reason))).await?;
    assert_eq!([requests(&missing), requests(&unused)], [0, 0]);
    let page = node.client.get("/ui/upstreams").await?.text().await?;
    assert!(page.contains(reason), "{page}");

    mock.state().behaviour =
        |call, state| plain(call, state).with("ratelimit-limit", "100").with("ratelimit-remaining", "90");
    until("the end of the wait", async || {
        node.status("hub/app/manifests/v1").await?;
        Ok(!node.run("upstream ls").await?.contains("not stored yet"))
    })
    .await?;

    assert_eq!(requests(&unused), 1);
    let failure = format!("the platform {missing} of hub/app:v1: the upstream does not have it");
    node.expect("upstream ls", 0, &[&failure]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_layer_is_requested_less_often_if_no_client_has_got_its_manifest() -> Result<()> {
    let node = UpstreamNode::start().await?;
    let mock = node.mock(plain, "hub").await?;
    node.run("gate set hub --caches moves --min-age 1h").await?;

    let platforms = [(mock.add("app", "part", 1), "amd64"), (mock.add("app", "part", 2), "s390x")];
    mock.state().put_manifest("app", "v1", &image::index(&platforms));
    let [pulled, unpulled] = platforms.each_ref().map(|(image, _)| image.layers[0].digest.to_string());
    mock.state().remove(&pulled);
    mock.state().remove(&unpulled);
    let requests = |layer: &str| mock.state().calls.iter().filter(|call| call.is(layer)).count();

    assert_eq!(node.status("hub/app/manifests/v1").await?, 200);
    assert_eq!(node.status(&format!("hub/app/manifests/{}", digest_of(&platforms[0].0))).await?, 200);
    until("the first requests", async || Ok(requests(&pulled) > 0 && requests(&unpulled) > 0)).await?;

    // The retries for the pulled platform show that enough time has passed.
    let await_retry = async || {
        let before = requests(&pulled);
        until("a retry", async || Ok(requests(&pulled) > before)).await
    };
    await_retry().await?;
    let before = requests(&unpulled);
    await_retry().await?;
    await_retry().await?;

    assert_eq!(requests(&unpulled), before);
    Ok(())
}
