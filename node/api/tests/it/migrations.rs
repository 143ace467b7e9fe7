//! What a migration keeps of the old registry.

use crate::support::{ADMIN_TOKEN, Server, random};
use portolan_oci::Digest;
use serde_json::{Value, json};

#[tokio::test]
async fn a_migration_keeps_the_image_of_a_tag_that_a_client_has_pushed_before_its_import() {
    let server = Server::start().await;
    let old = Server::start_upstream().await;
    let admin = server.client(1).with_token(ADMIN_TOKEN);
    let (replaced, manifest) = old.client(1).push_image("app", "stable", 1).await;
    admin.change("PUT", "upstreams?prefix=team", &json!({"url": old.client(1).url(""), "migrate": true})).await;
    let (_, pushed) = admin.push_image("team/app", "stable", 2).await;

    admin.change("POST", "upstreams/compare?prefix=team", &Value::Null).await;
    let report = admin.report_until("upstreams", |list| list["upstreams"][0]["comparison"]["state"] == "done").await;
    let missing = &report["upstreams"][0]["comparison"]["failed"][0];
    assert_eq!(missing["reference"], "team/app:stable", "{report}");
    assert!(missing["error"].to_string().contains(&replaced.to_string()), "{report}");

    admin.change("DELETE", "upstreams?prefix=team", &Value::Null).await;
    admin.report_until("upstreams", |list| list["upstreams"] == json!([])).await;
    old.stop().await;

    let layer = random(1, 3000);
    for (path, expected) in [
        ("manifests/stable".to_owned(), pushed),
        (format!("manifests/{replaced}"), manifest),
        (format!("blobs/{}", Digest::sha256_of(&layer)), layer),
    ] {
        let response = admin.get(&format!("/v2/team/app/{path}")).await;
        assert_eq!(response.status(), 200, "{path}");
        assert_eq!(response.bytes().await.unwrap(), expected, "{path}");
    }
    server.stop().await;
}
