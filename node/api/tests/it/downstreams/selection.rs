//! Which tags are sent: filters, conflicts, and tags that an upstream has written.

use super::pair::{COMPARE, ClusterPair, DOWNSTREAM, SYNC};
use crate::admin::accepted;
use crate::support::{IMAGE, Server, descriptor, manifest, random, until};
use portolan_oci::Digest;
use serde_json::{Value, json};

/// Pulls an image of [`crate::support::Client::push_image`] with its blobs.
async fn pull(pair: &ClusterPair, repo: &str, tag: &str, seed: u64) {
    let [config, layer] = [format!("{{\"seed\":{seed}}}").into_bytes(), random(seed, 3000)]
        .map(|blob| format!("blobs/{}", Digest::sha256_of(&blob)));
    for path in [format!("manifests/{tag}"), config, layer] {
        let response = pair.admin.get(&format!("/v2/team/{repo}/{path}")).await;
        assert_eq!(response.status(), 200, "{path}");
        response.bytes().await.unwrap();
    }
}

#[tokio::test]
async fn the_dry_run_and_the_sender_select_the_same_tags_and_a_wider_selection_sends_the_rest() {
    let pair = ClusterPair::start().await;
    let released = pair.push("app", "v1", 1).await;
    let nightly = pair.push("app", "nightly", 2).await;
    let internal = pair.push("internal", "v1", 3).await;
    pair.admin.push_image("teams/app", "v2", 4).await;
    let untagged = pair.push("app", "v0", 5).await;
    assert_eq!(pair.admin.send("DELETE", "/v2/team/app/manifests/v0").await.status(), 202);

    let filters = json!({"only": ["!internal"], "tags": "v*"});
    let preview =
        pair.admin.change("PUT", &format!("{DOWNSTREAM}&dry_run=true"), &pair.settings(filters.clone())).await;
    let destination = pair.remote.url("/copy/app").replace("http://", "");
    let selected = json!({"name": "team/app", "destination": destination, "tags": 1, "bytes": 3010, "error": null});
    assert_eq!(preview["repositories"], json!([selected]));
    assert_eq!(accepted(pair.admin.get("/api/v1/downstreams").await).await["downstreams"], json!([]));

    pair.set(json!({"tags": "typo"})).await;
    assert_eq!(pair.until_current().await["selects_tags"], false);

    pair.set(filters).await;
    assert_eq!(pair.until_current().await["selects_tags"], true);
    assert_eq!(pair.there("app", "v1").await, Some(released));
    for (repo, tag) in [("app", "nightly"), ("internal", "v1"), ("app", "v2")] {
        assert_eq!(pair.there(repo, tag).await, None, "{repo}:{tag}");
    }
    for (image, has_image) in [("app:v1", json!(true)), ("app:nightly", Value::Null), ("internal:v1", Value::Null)] {
        let listed = accepted(pair.admin.get(&format!("/api/v1/downstreams?image=team/{image}")).await).await;
        assert_eq!(listed["downstreams"][0]["has_image"], has_image, "{image}");
    }

    pair.set(json!({})).await;
    pair.until_current().await;
    assert_eq!(pair.there("app", "nightly").await, Some(nightly));
    assert_eq!(pair.there("internal", "v1").await, Some(internal));
    assert_eq!(pair.there("app", &untagged.to_string()).await, None);
    assert_eq!(pair.admin.change("POST", SYNC, &Value::Null).await["untagged"], 1);
    pair.stop().await;
}

#[tokio::test]
async fn a_tag_that_somebody_else_has_written_is_replaced_only_with_overwrite() {
    let pair = ClusterPair::start().await;
    let (foreign, _) = pair.remote.push_image("copy/app", "v1", 1).await;
    let own = pair.push("app", "v1", 2).await;

    // The history of `latest` has the image that it has there, so that is no conflict.
    pair.remote.push_image("copy/app", "latest", 2).await;
    pair.push("app", "latest", 2).await;
    let latest = pair.push("app", "latest", 3).await;

    pair.set(json!({})).await;
    pair.until_failure("team/app:v1", "--overwrite").await;
    assert_eq!(pair.sync().await["failed"], 1);
    assert_eq!(pair.there("app", "v1").await, Some(foreign));
    assert_eq!(pair.there("app", "latest").await, Some(latest));
    let compared = pair.admin.change("POST", COMPARE, &Value::Null).await;
    assert!(compared["compared"] == 2 && compared["missing"][0]["image"] == "team/app:v1", "{compared}");

    pair.set(json!({"overwrite": true})).await;
    pair.until_current().await;
    assert_eq!(pair.there("app", "v1").await, Some(own));
    pair.stop().await;
}

#[tokio::test]
async fn an_image_that_the_tag_never_had_is_a_conflict_although_the_repository_has_it() {
    let pair = ClusterPair::start().await;
    let (chosen, _) = pair.remote.push_image("copy/app", "stable", 1).await;
    pair.push("app", "v1", 1).await;
    pair.push("app", "stable", 2).await;

    pair.set(json!({})).await;
    pair.until_failure("team/app:stable", "").await;
    assert_eq!(pair.there("app", "stable").await, Some(chosen));
    pair.stop().await;
}

#[tokio::test]
async fn a_rollback_there_is_a_conflict_until_the_tag_moves_here() {
    let pair = ClusterPair::start().await;
    pair.set(json!({})).await;
    for seed in [1, 2] {
        pair.push("app", "stable", seed).await;
        pair.until_current().await;
    }

    let (previous, _) = pair.remote.push_image("copy/app", "stable", 1).await;
    assert_eq!(pair.sync().await["failed"], 1);
    assert_eq!(pair.there("app", "stable").await, Some(previous));

    let next = pair.push("app", "stable", 3).await;
    pair.until_current().await;
    assert_eq!(pair.there("app", "stable").await, Some(next));
    pair.stop().await;
}

#[tokio::test]
async fn a_signature_that_was_countersigned_there_is_not_replaced() {
    let pair = ClusterPair::start().await;
    let image = pair.push("app", "v1", 1).await;
    let tag = format!("sha256-{}.sig", image.hex());
    pair.push("app", &tag, 2).await;
    pair.set(json!({})).await;
    pair.until_current().await;

    pair.remote.push_blob("copy/app", b"their signature").await;
    let both = manifest(b"{\"seed\":2}", &[&random(2, 3000), b"their signature"]).to_string().into_bytes();
    assert_eq!(pair.remote.put_manifest("copy/app", &tag, IMAGE, both.clone()).await.status(), 201);

    for overwrite in [false, true] {
        pair.set(json!({"overwrite": overwrite})).await;
        assert_eq!(pair.sync().await["failed"], 0);
        assert_eq!(pair.there("app", &tag).await, Some(Digest::sha256_of(&both)));
        assert_eq!(pair.admin.change("POST", COMPARE, &Value::Null).await["missing"], json!([]));
    }
    pair.stop().await;
}

#[tokio::test]
async fn a_referrer_whose_subject_is_in_another_repository_counts_as_untagged() {
    let pair = ClusterPair::start().await;
    let (_, subject) = pair.admin.push_image("team/app", "v1", 1).await;
    let mut signature = manifest(b"{}", &[]);
    signature["subject"] = descriptor(IMAGE, &subject);
    let bytes = signature.to_string().into_bytes();
    let digest = Digest::sha256_of(&bytes).to_string();
    for repo in ["team/app", "team/signatures"] {
        pair.admin.push_blob(repo, b"{}").await;
        assert_eq!(pair.admin.put_manifest(repo, &digest, IMAGE, bytes.clone()).await.status(), 201);
    }

    pair.set(json!({})).await;
    assert_eq!(pair.admin.change("POST", SYNC, &Value::Null).await["untagged"], 1);
    pair.stop().await;
}

#[tokio::test]
async fn the_failure_of_a_tag_ends_when_the_tag_is_deleted() {
    let pair = ClusterPair::start().await;
    pair.set(json!({})).await;
    pair.remote.push_image("copy/app", "v1", 1).await;
    pair.push("app", "v1", 2).await;
    pair.until_failure("team/app:v1", "--overwrite").await;

    assert_eq!(pair.admin.send("DELETE", "/v2/team/app/manifests/v1").await.status(), 202);
    assert_eq!(pair.until_current().await["failures"], json!([]));
    pair.stop().await;
}

/// goharbor/harbor#14245
#[tokio::test]
async fn a_cache_is_not_sent() {
    let pair = ClusterPair::start().await;
    let origin = Server::start_upstream().await;
    origin.client(1).push_image("app", "v1", 1).await;
    pair.admin.change("PUT", "upstreams?prefix=team/hub", &json!({"url": origin.client(1).url("")})).await;

    let settings = pair.settings(json!({}));
    for prefix in ["team/hub", "team/hub/app"] {
        pair.assert_refused("PUT", &format!("downstreams/out?prefix={prefix}"), &settings, 409, "image promote").await;
    }

    pair.set(json!({})).await;
    pull(&pair, "hub/app", "v1", 1).await;
    let own = pair.push("app", "v1", 2).await;
    assert_eq!(pair.sync().await["failed"], 0);
    pair.until_current().await;
    assert_eq!(pair.there("app", "v1").await, Some(own));
    assert_eq!(pair.there("hub/app", "v1").await, None);
    pair.stop().await;
    origin.stop().await;
}

#[tokio::test]
async fn a_migration_sends_only_new_pushes_until_it_ends() {
    let pair = ClusterPair::start().await;
    let origin = Server::start_upstream().await;
    let (old, _) = origin.client(1).push_image("app", "old", 1).await;
    pair.admin.change("PUT", "upstreams?prefix=team", &json!({"url": origin.client(1).url(""), "migrate": true})).await;
    pair.set(json!({})).await;

    origin.client(1).push_image("app", "again", 3).await;
    pull(&pair, "app", "again", 3).await;
    pair.until_current().await;
    let again = pair.push("app", "again", 3).await;

    pull(&pair, "app", "old", 1).await;
    let new = pair.push("app", "new", 2).await;
    pair.until_current().await;
    assert_eq!(pair.there("app", "new").await, Some(new));
    assert_eq!(pair.there("app", "again").await, Some(again));
    assert_eq!(pair.there("app", "old").await, None);

    pair.admin.change("DELETE", "upstreams?prefix=team&force=true", &Value::Null).await;
    pair.until_current().await;
    assert_eq!(pair.there("app", "old").await, Some(old));
    pair.stop().await;
    origin.stop().await;
}

#[tokio::test]
async fn the_old_registry_of_a_migration_gets_a_new_signature_of_an_imported_image() {
    let pair = ClusterPair::start().await;
    let (_, imported) = pair.remote.push_image("copy/app", "v1", 1).await;
    pair.admin.change("PUT", "upstreams?prefix=team", &pair.settings(json!({"migrate": true}))).await;
    pair.set(json!({})).await;
    pull(&pair, "app", "v1", 1).await;
    pair.until_current().await;

    let mut signature = manifest(b"{}", &[]);
    signature["subject"] = descriptor(IMAGE, &imported);
    let bytes = signature.to_string().into_bytes();
    let digest = Digest::sha256_of(&bytes);
    pair.admin.push_blob("team/app", b"{}").await;
    assert_eq!(pair.admin.put_manifest("team/app", &digest.to_string(), IMAGE, bytes).await.status(), 201);

    pair.until_current().await;
    assert_eq!(pair.there("app", &digest.to_string()).await, Some(digest));
    pair.stop().await;
}

#[tokio::test]
async fn a_push_replaces_a_tag_of_the_old_registry_that_the_migration_has_never_imported() {
    let pair = ClusterPair::start().await;
    let (replaced, _) = pair.remote.push_image("copy/app", "latest", 1).await;
    pair.admin.change("PUT", "upstreams?prefix=team", &pair.settings(json!({"migrate": true}))).await;
    pair.set(json!({})).await;

    let new = pair.push("app", "latest", 2).await;
    pair.until_current().await;
    assert_eq!(pair.there("app", "latest").await, Some(new));

    // Without the upstream, a pull cannot fetch the image.
    pair.admin.change("DELETE", "upstreams?prefix=team&force=true", &Value::Null).await;
    pull(&pair, "app", &replaced.to_string(), 1).await;
    pair.stop().await;
}

#[tokio::test]
async fn a_site_sends_the_tags_that_it_selects_but_not_those_that_clients_pull() {
    let pair = ClusterPair::start().await;
    let hub = Server::start_upstream().await;
    hub.client(1).push_image("fleet/app", "nightly", 1).await;
    let site = json!({"url": hub.client(1).url("/fleet"), "follow": true, "tags": "v*"});
    pair.admin.change("PUT", "upstreams?prefix=team", &site).await;
    pair.set(json!({})).await;

    pull(&pair, "app", "nightly", 1).await;
    let (released, _) = hub.client(1).push_image("fleet/app", "v1", 2).await;
    until(async || match pair.there("app", "v1").await {
        Some(digest) if digest == released => Ok(()),
        other => Err(format!("the tag is {other:?}")),
    })
    .await;

    pair.until_current().await;
    assert_eq!(pair.there("app", "nightly").await, None);
    pair.stop().await;
    hub.stop().await;
}
