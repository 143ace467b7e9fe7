//! Commands that would protect nothing say so.

use super::{admin, signed_by};
use crate::support::Server;
use portolan_oci::Digest;
use serde_json::{Value, json};

#[tokio::test]
async fn an_image_id_a_mistyped_repository_and_a_host_before_a_prefix_are_noticed() {
    let server = Server::start().await;
    let (client, reason) = (admin(&server, 1), json!({"reason": "incident"}));
    let (digest, manifest) = client.push_image("prod/app", "v1", 1).await;
    let id = serde_json::from_slice::<Value>(&manifest).unwrap()["config"]["digest"].take();
    for image in [format!("prod/app@{}", id.as_str().unwrap()), format!("prod/ap@{digest}")] {
        let response = client.call("PUT", &format!("quarantine?image={image}"), &reason).await;
        assert_eq!(response.status(), 400);
        assert!(response.text().await.unwrap().contains(&format!("give prod/app@{digest}")), "{image}");
    }
    for image in [format!("prod/new@{}", Digest::sha256_of(b"later")), format!("prod/ap@{digest}&below=prod")] {
        client.change("PUT", &format!("quarantine?image={image}"), &reason).await;
    }
    client.add_signer("", "release").await;
    for (prefix, warns) in [("registry.example.org/prod", true), ("prdo&dry_run=true", true), ("prod", false)] {
        let response = client.call("PUT", &format!("gates?prefix={prefix}"), &signed_by("release")).await;
        assert_eq!(response.text().await.unwrap().contains("no repository is below"), warns, "{prefix}");
    }
    server.stop().await;
}
