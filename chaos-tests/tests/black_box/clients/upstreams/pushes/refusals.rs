//! A downstream refuses one tag, or answers wrongly.

use super::rig::PushRig;
use crate::clients::upstreams::mock::{LOST, MockCall, MockReply, MockState, plain};
use crate::clients::upstreams::node::digest_of;
use hyper::Method;
use portolan_test_kit::Result;
use portolan_test_kit::image::Blob;
use serde_json::json;

/// goharbor/harbor#15283
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_head_fails_the_tag_with_the_message_of_a_get() -> Result<()> {
    let rig = PushRig::start(|call, state| {
        let is_blocked = !call.is_write() && call.reference == "v1";
        if is_blocked { MockReply::error(412, "the image is not signed by cosign") } else { plain(call, state) }
    })
    .await?;
    rig.set(json!({})).await?;

    let image = rig.push("app", "v1", 1).await?;
    rig.until_failure("prod/app:v1", &["412", "not signed by cosign"]).await?;
    rig.assert_requests("PUT", 0);
    let listed = rig.call(Method::GET, "downstreams?image=prod/app:v1", None).await?;
    assert_eq!(listed["downstreams"][0]["has_image"], false, "{listed}");

    rig.set(json!({"overwrite": true})).await?;
    rig.until_current().await?;
    assert_eq!(rig.there("app", "v1"), Some(digest_of(&image)));
    rig.stop().await
}

/// goharbor/harbor#13268
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_repository_fails_with_advice_and_delays_no_other_one() -> Result<()> {
    let rig = PushRig::start(|call, state| {
        if call.repo != "team/new" {
            return plain(call, state);
        }
        let error = json!({"code": "NAME_UNKNOWN", "message": "The repository with name 'team/new' does not exist"});
        MockReply { status: 404, ..MockReply::json(&json!({"errors": [error]})) }
    })
    .await?;
    rig.set(json!({})).await?;

    let waiting = rig.push("new", "v1", 1).await?;
    let report = rig.until_failure("prod/new:v1", &["CREATE_ON_PUSH"]).await?;
    assert!(report["error"].is_null(), "{report}");
    let other = rig.push("app", "v1", 2).await?;
    rig.until_there("app", "v1", &other).await?;

    rig.behave(plain);
    let report = rig.until_current().await?;
    assert_eq!(report["failures"], json!([]));
    assert_eq!(rig.there("new", "v1"), Some(digest_of(&waiting)));
    rig.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_push_asks_for_a_login_only_if_there_is_none() -> Result<()> {
    let rig = PushRig::start(|call, state| {
        if call.is_write() { MockReply::error(403, "anonymous users may only pull") } else { plain(call, state) }
    })
    .await?;
    rig.set(json!({"credentials": null})).await?;

    rig.push("app", "v1", 1).await?;
    rig.until_failure("prod/app:v1", &["403", "--credentials-file"]).await?;

    rig.set(json!({})).await?;
    rig.until_failure("prod/app:v1", &["403", "that the login may push"]).await?;
    rig.stop().await
}

/// aws/containers-roadmap#2380: it refuses any `PUT` of an existing tag. The response to the first one is lost.
fn immutable_tags(call: &MockCall, state: &mut MockState) -> MockReply {
    if !call.is("PUT /manifests/v") {
        return plain(call, state);
    }
    if state.manifest(&call.repo, &call.reference).is_some() {
        return MockReply::error(400, "the tag cannot be overwritten because the repository is immutable");
    }
    MockReply { status: LOST, ..plain(call, state) }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_immutable_tag_gets_one_put_although_the_response_is_lost() -> Result<()> {
    let rig = PushRig::start(immutable_tags).await?;
    rig.set(json!({})).await?;

    let image = rig.push("app", "v1", 1).await?;
    rig.until_current().await?;
    assert_eq!(rig.sync().await?["failed"], 0);
    assert_eq!(rig.there("app", "v1"), Some(digest_of(&image)));
    rig.assert_requests("PUT /manifests/v1", 1);

    rig.push("app", "v1", 2).await?;
    rig.until_failure("prod/app:v1", &["the repository is immutable"]).await?;
    rig.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_registry_that_reports_another_digest_fails_the_tag() -> Result<()> {
    let rig = PushRig::start(|call, state| {
        if !call.is("PUT /manifests/") {
            return plain(call, state);
        }
        let reformatted = [&call.body[..], b"\n"].concat();
        plain(&MockCall { body: reformatted, ..call.clone() }, state)
    })
    .await?;
    rig.set(json!({"overwrite": true})).await?;

    let image = rig.push("app", "v1", 1).await?;
    let stored = Blob::new([&image.manifest.bytes[..], b"\n"].concat());
    rig.until_failure("prod/app:v1", &[&stored.digest.to_string()]).await?;
    rig.stop().await
}

/// A proxy answers so with the page of its own login.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_200_without_a_digest_is_no_proof_that_a_manifest_is_stored() -> Result<()> {
    let rig = PushRig::start(|call, state| {
        if call.is("PUT /manifests/") { MockReply::json(&json!({"sign_in": true})) } else { plain(call, state) }
    })
    .await?;
    rig.set(json!({})).await?;

    rig.push("app", "v1", 1).await?;
    rig.until_failure("prod/app:v1", &["200"]).await?;

    rig.behave(|call, state| {
        let reply = plain(call, state);
        if call.is("PUT /manifests/") { MockReply { status: 200, ..reply } } else { reply }
    });
    rig.until_current().await?;
    assert!(rig.there("app", "v1").is_some());
    rig.stop().await
}
