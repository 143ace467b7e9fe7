//! The platforms that no client has pulled, of the tags that a gate may keep at their image.

use super::{Cache, HOUR_MS, linux};
use crate::support::{IMAGE, until, until_holds};
use portolan_oci::Digest;
use serde_json::{Value, json};

impl Cache {
    /// Publishes `app:v1` for two platforms, and pulls the first. Returns the digests of the index and of the second.
    async fn serve_one_of_two(&self, seed: u64) -> (Digest, Digest) {
        let (index, images) = self.publish_platforms(seed, &[linux("amd64"), linux("s390x")]).await;
        self.until_served("app", "v1", index).await;
        assert_eq!(self.pull("app", images[0]).await.status(), 200);
        (index, images[1])
    }

    pub(super) fn has_manifest(&self, digest: Digest) -> bool {
        self.server.cluster.manifest(1, &"team/hub/app".parse().unwrap(), &digest.into()).is_some()
    }

    async fn until_stored(&self, digest: Digest) {
        until_holds("the platform is not stored", || self.has_manifest(digest)).await;
    }
}

#[tokio::test]
async fn a_minimum_age_completes_the_tags_that_were_stored_before_it_without_a_pull() {
    let cache = Cache::eager().await;
    let (_, other) = cache.serve_one_of_two(10).await;
    assert!(!cache.has_manifest(other));

    cache.set_age("team/hub", "moves", HOUR_MS).await;

    cache.until_stored(other).await;
    cache.stop().await;
}

#[tokio::test]
async fn the_search_continues_after_a_repository_and_after_a_page_of_tags() {
    let cache = Cache::eager().await;
    cache.publisher.push_image("aaa", "v1", 1).await;
    assert_eq!(cache.pull("aaa", "v1").await.status(), 200);

    // These tags sort before `v1`.
    let (_, image) = cache.publisher.push_image("app", "part", 2).await;
    for number in 0..70 {
        let tag = format!("build-{number}");
        cache.publisher.put_manifest("app", &tag, IMAGE, image.clone()).await;
        assert_eq!(cache.pull("app", tag).await.status(), 200);
    }
    let (_, other) = cache.serve_one_of_two(10).await;

    cache.set_age("team/hub", "moves", HOUR_MS).await;

    cache.until_stored(other).await;
    cache.stop().await;
}

#[tokio::test]
async fn a_refused_move_completes_the_old_image_and_its_platform_still_has_a_first_pull() {
    let cache = Cache::eager().await;
    cache.admin.add_signer("team", "vendor").await;
    let signed = json!({"caches": "moves", "requirements": [{"signers": ["vendor"]}]});
    cache.admin.change("PUT", "gates?prefix=team/hub", &signed).await;
    let (old, other) = cache.serve_one_of_two(10).await;

    let (new, _) = cache.publish_platforms(20, &[linux("amd64"), linux("s390x")]).await;
    assert_eq!(cache.held_back_from(new).await, old.to_string());
    cache.until_stored(other).await;

    // No scanner runs here, so only a served platform would pass.
    let scanned = json!({"caches": "all", "severity": {"deny": [{"severity": "critical"}]}});
    cache.admin.change("PUT", "gates?prefix=team/hub", &scanned).await;
    let response = cache.pull("app", other).await;
    assert_ne!(response.status(), 200);
    cache.stop().await;
}

#[tokio::test]
async fn after_the_gate_is_removed_a_move_stores_only_the_platforms_in_use() {
    let cache = Cache::eager().await;
    cache.set_age("team/hub", "moves", HOUR_MS).await;
    let (_, other) = cache.serve_one_of_two(10).await;
    cache.until_stored(other).await;
    cache.admin.change("DELETE", "gates?prefix=team/hub", &Value::Null).await;

    let (new, images) = cache.publish_platforms(20, &[linux("amd64"), linux("s390x")]).await;
    cache.until_served("app", "v1", new).await;

    assert_eq!([images[0], images[1]].map(|image| cache.has_manifest(image)), [true, false]);
    cache.stop().await;
}

#[tokio::test]
async fn a_stored_inner_index_and_a_quarantined_platform_do_not_hide_the_others() {
    let cache = Cache::eager().await;
    let (inner, images) = cache.publish_platforms(10, &["amd64", "s390x", "arm64"].map(linux)).await;
    let outer = cache.publish_nested(inner).await;
    cache.until_served("app", "v1", outer).await;
    for pulled in [inner, images[0], images[1]] {
        assert_eq!(cache.pull("app", pulled).await.status(), 200);
    }
    let quarantine = format!("quarantine?image=team/hub/app@{}", images[1]);
    cache.admin.change("PUT", &quarantine, &json!({"reason": "INC-42"})).await;

    cache.set_age("team/hub", "moves", HOUR_MS).await;

    cache.until_stored(images[2]).await;
    cache.stop().await;
}

#[tokio::test]
async fn a_platform_waits_until_it_leaves_the_end_of_the_quota_to_clients() {
    let cache = Cache::eager().await;
    let set_quota = async |bytes: u64| {
        cache.admin.change("PUT", "lifecycle?prefix=team/hub", &json!({"quota_bytes": bytes})).await;
    };
    let (index, images) = cache.publish_platforms(10, &["amd64", "arm64", "s390x"].map(linux)).await;
    cache.until_served("app", "v1", index).await;

    // Each platform has a layer of 3,000 bytes, so only one fits.
    set_quota(7_000).await;
    cache.set_age("team/hub", "moves", HOUR_MS).await;
    let until_waiting = async |expected: Option<&str>| {
        until(async || {
            cache.pull("app", "v1").await;
            let report = cache.admin.report("upstreams").await;
            let wait = &report["upstreams"][0]["platforms_wait"];
            if wait.as_str() == expected { Ok(()) } else { Err(wait.to_string()) }
        })
        .await;
    };
    let reason = "\"team/hub\" would exceed 80 % of its quota, and the rest is for clients; raise the quota";
    until_waiting(Some(&format!("team/hub/app:v1: {reason}"))).await;
    assert_eq!(images.iter().filter(|image| cache.has_manifest(**image)).count(), 1);

    set_quota(70_000).await;
    until_waiting(None).await;
    assert!(images.iter().all(|image| cache.has_manifest(*image)));
    cache.stop().await;
}
