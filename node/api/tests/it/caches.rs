//! Repositories with an upstream answer like others.

use crate::support::{ADMIN_TOKEN, Client, IMAGE, INDEX, Server, descriptor};
use portolan_oci::Digest;
use portolan_testing::Setup;
use serde_json::{Value, json};

#[tokio::test]
async fn a_conditional_request_finds_a_blob_that_only_the_upstream_has() {
    let (server, origin) = (Server::start().await, Server::start_upstream().await);
    let client = server.client(1).with_token(ADMIN_TOKEN);
    let (_, manifest) = origin.client(1).push_image("app", "v1", 1).await;
    let layer = serde_json::from_slice::<Value>(&manifest).unwrap()["layers"][0]["digest"].take();
    let layer: Digest = serde_json::from_value(layer).unwrap();
    for (prefix, migrate) in [("cache", false), ("migration", true)] {
        let settings = json!({"url": origin.client(1).url(""), "migrate": migrate});
        client.change("PUT", &format!("upstreams?prefix={prefix}"), &settings).await;
        assert_eq!(client.get(&format!("/v2/{prefix}/app/manifests/v1")).await.status(), 200);
        for (method, digest, status) in
            [("GET", layer, 304), ("HEAD", layer, 304), ("GET", Digest::sha256_of(b"a"), 404)]
        {
            let request = client.request(method, &format!("/v2/{prefix}/app/blobs/{digest}"));
            let response = request.header("if-none-match", format!("\"{digest}\"")).send().await.unwrap();
            assert_eq!(response.status(), status, "{method} in the {prefix}");
        }
    }
    server.stop().await;
    origin.stop().await;
}

#[tokio::test]
async fn an_index_that_was_deleted_with_its_platform_is_fetched_again() {
    let origin = Server::start_upstream().await;
    let server = Server::start().await;
    let client = server.client(1).with_token(ADMIN_TOKEN);
    client.change("PUT", "upstreams?prefix=cache", &json!({"url": origin.client(1).url("")})).await;

    let (platform, bytes) = origin.client(1).push_image("app", "amd64", 1).await;
    let index = json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": [descriptor(IMAGE, &bytes)]}).to_string();
    assert_eq!(origin.client(1).put_manifest("app", "v1", INDEX, index.clone().into()).await.status(), 201);

    for (method, status) in [("GET", 200), ("DELETE", 202), ("GET", 200)] {
        for digest in [Digest::sha256_of(index.as_bytes()), platform] {
            let response = client.send(method, &format!("/v2/cache/app/manifests/{digest}")).await;
            assert_eq!(response.status(), status, "{method} {digest}");
        }
    }
    server.stop().await;
    origin.stop().await;
}

/// Sends a change that has to be refused, and returns the response.
async fn refusal(client: &Client, target: &str, body: &Value, status: u16) -> String {
    let response = client.request("PUT", &format!("/api/v1/{target}")).body(body.to_string()).send().await.unwrap();
    assert_eq!(response.status(), status, "{target} {body}");
    response.text().await.unwrap()
}

#[tokio::test]
async fn a_narrowed_cache_serves_no_excluded_image_until_it_is_widened() {
    let origin = Server::start_upstream().await;
    let server = Server::start().await;
    let client = server.client(1).with_token(ADMIN_TOKEN);
    let select = async |only: &str| {
        let settings = json!({"url": origin.client(1).url(""), "only": [only]});
        client.change("PUT", "upstreams?prefix=cache", &settings).await;
    };

    origin.client(1).push_image("open", "v1", 1).await;
    let (image, manifest) = origin.client(1).push_image("private", "v1", 2).await;
    let layer = serde_json::from_slice::<Value>(&manifest).unwrap()["layers"][0]["digest"].take();
    let layer: Digest = serde_json::from_value(layer).unwrap();
    let paths = ["manifests/v1", &format!("manifests/{image}"), &format!("blobs/{layer}"), "tags/list"]
        .map(|path| format!("/v2/cache/private/{path}"));

    for (only, status) in [("*", 200), ("open", 404), ("!other", 200)] {
        select(only).await;
        for path in &paths {
            let response = client.get(path).await;
            assert_eq!(response.status(), status, "{path} with {only}");
            response.bytes().await.unwrap();
        }
        assert_eq!(client.get("/v2/cache/open/manifests/v1").await.status(), 200);

        let catalog = client.get("/v2/_catalog").await.text().await.unwrap();
        assert_eq!(catalog.contains("cache/private"), status == 200, "{catalog} with {only}");
    }

    select("open").await;
    let mount = client.send("POST", &format!("/v2/app/blobs/uploads/?mount={layer}&from=cache/private")).await;
    assert_eq!(mount.status(), 202, "an upload begins instead");

    let empty = json!({"url": origin.client(1).url(""), "only": [""]});
    assert!(refusal(&client, "upstreams?prefix=cache", &empty, 400).await.contains("empty pattern"));

    // The removal would leave the excluded image to all readers: with force, or because it is held.
    let remove = async |query: &str| client.send("DELETE", &format!("/api/v1/upstreams?prefix=cache{query}")).await;
    assert_eq!(remove("&dry_run=true").await.status(), 200);
    assert_eq!(remove("&force=true").await.status(), 409);

    client.change("POST", "holds?prefix=cache/private", &json!({"name": "prod", "images": ["v1"]})).await;
    assert!(remove("").await.text().await.unwrap().contains(&format!("--only excludes cache/private@{image}")));
    server.stop().await;
    origin.stop().await;
}

#[tokio::test]
async fn a_cache_with_a_login_becomes_public_only_with_a_selection() {
    let origin = Server::with_access(Setup { cluster_id: "upstream", ..Setup::default() }).await;
    let server = Server::with_access(Setup::default()).await;
    let client = server.client(1).with_token(ADMIN_TOKEN);
    let login = format!("alice:{}", origin.password("alice"));
    let settings = |only: &[&str]| json!({"url": origin.client(1).url(""), "credentials": login, "only": only});
    let public = |prefix: &str| json!({"prefix": prefix, "principal": "anyone", "role": "reader"});

    // Anyone may read `pub` already.
    assert!(refusal(&client, "upstreams?prefix=pub/hub", &settings(&[]), 409).await.contains("--only"));
    client.change("PUT", "upstreams?prefix=pub/hub", &settings(&["*"])).await;
    let widened = json!({"url": origin.client(1).url("")});
    assert!(refusal(&client, "upstreams?prefix=pub/hub", &widened, 409).await.contains("--only"));

    client.change("PUT", "upstreams?prefix=all/hub", &settings(&[])).await;
    for prefix in ["", "all", "all/hub"] {
        assert!(refusal(&client, "roles", &public(prefix), 400).await.contains("upstream set all/hub --only"));
    }
    client.change("PUT", "roles", &public("all/hub/library")).await;
    client.change("PUT", "upstreams?prefix=all/hub", &settings(&["library/*"])).await;
    client.change("PUT", "roles", &public("all")).await;
    server.stop().await;
    origin.stop().await;
}

#[tokio::test]
async fn a_new_cache_is_refused_until_its_gate_checks_it_or_the_operator_declines() {
    let origin = Server::start_upstream().await;
    let server = Server::start().await;
    let client = server.client(1).with_token(ADMIN_TOKEN);
    let cache = json!({"url": origin.client(1).url("")});
    let mut gate = json!({"severity": {"deny": [{"severity": "critical"}]}});
    client.change("PUT", "gates?prefix=team/a", &gate).await;

    for prefix in ["team", "team/a", "team/a/hub"] {
        let text = refusal(&client, &format!("upstreams?prefix={prefix}"), &cache, 409).await;
        assert!(text.contains("gate set team/a --caches moves"), "{text}");
    }
    client.change("PUT", "upstreams?prefix=team/b", &cache).await;
    client.change("PUT", "upstreams?prefix=team/a/hub&ungated=true", &cache).await;
    client.change("PUT", "upstreams?prefix=team/a/hub", &cache).await;

    gate["caches"] = json!("moves");
    client.change("PUT", "gates?prefix=team/a", &gate).await;
    client.change("PUT", "upstreams?prefix=team/a/other", &cache).await;
    server.stop().await;
    origin.stop().await;
}
