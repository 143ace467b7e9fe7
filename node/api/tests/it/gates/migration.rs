//! Promotions to tags that only the old registry of a migration has so far.

use super::{admin, release};
use crate::support::{Client, Server};
use portolan_signing_fixtures::CosignKey;
use serde_json::{Value, json};

/// Migrates `prod` from `old`.
async fn migrate(client: &Client, old: &Client) {
    client.change("PUT", "upstreams?prefix=prod", &json!({"url": old.url("/prod"), "migrate": true})).await;
}

#[tokio::test]
async fn a_promotion_does_not_replace_an_immutable_tag_of_the_old_registry() {
    let (server, old) = (Server::start().await, Server::start_upstream().await);
    let client = admin(&server, 1);
    let (released, _) = old.client(1).push_image("prod/app", "v1", 1).await;
    client.push_image("staging/app", "next", 2).await;
    client.change("PUT", "lifecycle?prefix=prod", &json!({"immutable": "v*"})).await;
    migrate(&client, &old.client(1)).await;
    for target in ["promote?dry_run=true", "promote"] {
        let response = client.call("POST", target, &release(&[("staging/app:next", "prod/app:v1")])).await;
        let (status, text) = (response.status(), response.text().await.unwrap());
        assert!(status.is_client_error() && text.contains("immutable"), "{target}: {status}: {text}");
    }
    assert_eq!(client.digest_of("prod/app", "v1").await, Some(released));
    client.change("POST", "promote", &release(&[("staging/app:next", "prod/app:v2")])).await;
    server.stop().await;
    old.stop().await;
}

#[tokio::test]
async fn the_condition_of_a_promotion_applies_to_the_tag_of_the_old_registry() {
    let (server, old) = (Server::start().await, Server::start_upstream().await);
    let client = admin(&server, 1);
    let (stable, _) = old.client(1).push_image("prod/app", "stable", 1).await;
    let (next, _) = client.push_image("staging/app", "next", 2).await;
    migrate(&client, &old.client(1)).await;
    let image = json!({"source": "staging/app:next", "destination": "prod/app:stable", "if_match": stable});
    let report = client.change("POST", "promote", &json!({"images": [image]})).await;
    assert_eq!(report["images"][0]["previous"], json!(stable));
    assert_eq!(client.digest_of("prod/app", "stable").await, Some(next));
    server.stop().await;
    old.stop().await;
}

#[tokio::test]
async fn a_promotion_keeps_the_signatures_that_only_the_old_registry_has() {
    let (server, old) = (Server::start().await, Server::start_upstream().await);
    let client = admin(&server, 1);
    let (image, _) = client.push_image("staging/app", "v1", 1).await;
    let key = client.add_signer("prod", "release").await;
    old.client(1).attach("prod/app", &image, &key.legacy(&image)).await;
    client.attach("staging/app", &image, &CosignKey::generate().legacy(&image)).await;
    migrate(&client, &old.client(1)).await;
    client.change("POST", "promote", &release(&[("staging/app:v1", "prod/app:v1")])).await;
    let report = client.report("signatures?image=prod/app:v1").await;
    let signers: Value = report["signatures"].as_array().unwrap().iter().map(|one| one["signer"].clone()).collect();
    assert_eq!(signers, json!([null, "release"]));
    server.stop().await;
    old.stop().await;
}
