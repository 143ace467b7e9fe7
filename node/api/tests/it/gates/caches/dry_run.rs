//! The dry run of a promotion from a gated cache changes nothing that a client gets.

use super::{Cache, HOUR_MS, linux};
use crate::admin::accepted;
use crate::gates::{assert_denied, release};
use reqwest::Response;
use serde_json::json;

impl Cache {
    async fn try_promotion(&self, source: &str) -> Response {
        let wanted = release(&[(&format!("team/hub/{source}"), "prod/app:v1")]);
        self.admin.call("POST", "promote?dry_run=true", &wanted).await
    }
}

#[tokio::test]
async fn an_image_that_passes_a_dry_run_does_not_count_as_served() {
    let cache = Cache::eager().await;
    let key = cache.admin.add_signer("team", "vendor").await;
    let gate = json!({"caches": "all", "requirements": [{"signers": ["vendor"]}]});
    cache.admin.change("PUT", "gates?prefix=team/hub", &gate).await;
    let (index, platform) = cache.publisher.push_index("app", "v1", 1).await;
    assert_denied(cache.try_promotion("app:v1").await, &["is withheld", "has no signature"]).await;
    assert_eq!(cache.admin.report("gates/withheld").await["images"], json!([]));

    cache.publisher.sign("app", &index, &key).await;
    for source in ["app:v1".to_owned(), format!("app@{index}")] {
        let report = accepted(cache.try_promotion(&source).await).await;
        assert_eq!(report["images"][0]["source"], format!("team/hub/{source}"));
        assert_eq!((&report["images"][0]["digest"], &report["manifests"]), (&json!(index), &json!(4)), "{report}");
    }

    cache.admin.change("DELETE", "signers?prefix=team&name=vendor", &json!(null)).await;
    for reference in ["v1".to_owned(), index.to_string(), platform.to_string()] {
        assert_eq!(cache.pull("app", &reference).await.status(), 403, "{reference}");
    }
    cache.stop().await;
}

#[tokio::test]
async fn a_dry_run_does_not_start_the_minimum_age() {
    let cache = Cache::eager().await;
    cache.set_age("team/hub", "all", HOUR_MS).await;
    let (image, _) = cache.publisher.push_image("app", "v1", 1).await;

    for source in ["app:v1".to_owned(), format!("app@{image}")] {
        assert_denied(cache.try_promotion(&source).await, &["would be withheld", "pull or import it"]).await;
    }
    assert!(!cache.has_manifest(image));
    assert_eq!(cache.try_promotion("app:mistyped").await.status(), 404);

    assert_eq!(cache.pull("app", "v1").await.status(), 403);
    assert_denied(cache.try_promotion("app:v1").await, &["reaches the minimum age"]).await;
    cache.stop().await;
}

#[tokio::test]
async fn a_dry_run_moves_no_tag_and_uses_the_image_that_a_pull_would_get() {
    let cache = Cache::eager().await;
    cache.set_age("team/hub", "moves", HOUR_MS).await;
    let (old, _) = cache.publish_platforms(10, &[linux("amd64")]).await;
    cache.until_served("app", "v1", old).await;
    let (new, _) = cache.publish_platforms(20, &[linux("amd64")]).await;

    let report = accepted(cache.try_promotion("app:v1").await).await;

    assert_eq!(report["images"][0]["digest"], json!(old));
    assert!(report["warnings"].to_string().contains(&format!("a gate withholds the newer {new}")), "{report}");
    assert_eq!(cache.admin.report("gates/withheld").await["images"], json!([]));

    // With the old image gone everywhere, nothing is left to promote.
    cache.held_back_from(new).await;
    assert_eq!(cache.publisher.send("DELETE", &format!("/v2/app/manifests/{old}")).await.status(), 202);
    cache.evict(&[old]).await;
    assert_denied(cache.try_promotion("app:v1").await, &["is withheld", "reaches the minimum age"]).await;

    assert_eq!(cache.override_gates(&cache.admin, &format!("app@{new}")).await.status(), 200);
    let report = accepted(cache.try_promotion("app:v1").await).await;
    assert_eq!((&report["images"][0]["digest"], &report["warnings"]), (&json!(new), &json!([])));
    assert_eq!(cache.server.cluster.manifest(1, &"team/hub/app".parse().unwrap(), &"v1".parse().unwrap()), None);
    cache.stop().await;
}

#[tokio::test]
async fn the_platforms_of_a_nested_index_inherit_its_signature_in_a_dry_run_and_in_a_promotion() {
    let cache = Cache::eager().await;
    let key = cache.admin.add_signer("team", "vendor").await;
    let gate = json!({"caches": "all", "requirements": [{"signers": ["vendor"]}]});
    cache.admin.change("PUT", "gates?prefix=team/hub", &gate).await;

    // Some digest is smaller than that of the inner index.
    let (inner, images) = cache.publish_platforms(10, &["amd64", "arm64", "s390x", "riscv64"].map(linux)).await;
    assert!(images.iter().any(|image| *image < inner));
    let outer = cache.publish_nested(inner).await;
    cache.publisher.sign("app", &outer, &key).await;

    accepted(cache.try_promotion("app:v1").await).await;
    cache.admin.change("POST", "promote", &release(&[("team/hub/app:v1", "prod/app:v1")])).await;
    assert_eq!(cache.admin.digest_of("prod/app", "v1").await, Some(outer));
    cache.stop().await;
}

#[tokio::test]
async fn a_dry_run_uses_an_overridden_image_that_no_pull_has_asked_for() {
    let cache = Cache::eager().await;
    cache.set_age("team/hub", "moves", HOUR_MS).await;
    let (old, _) = cache.publisher.push_image("app", "v1", 1).await;
    cache.until_served("app", "v1", old).await;

    let (fix, _) = cache.publisher.push_image("app", "v1", 2).await;
    assert_eq!(cache.override_gates(&cache.admin, &format!("app@{fix}")).await.status(), 200);

    let report = accepted(cache.try_promotion("app:v1").await).await;
    assert_eq!((&report["images"][0]["digest"], &report["warnings"]), (&json!(fix), &json!([])));
    cache.stop().await;
}
