//! Usage statistics: which requests count, who sees them, and their way through partitions and restarts.

use crate::support::{Client, IMAGE, INDEX, Server, assert_error, descriptor, manifest, random};
use portolan_oci::Digest;
use portolan_registry::{LifecycleSettings, RepoPrefix};
use portolan_testing::Setup;
use serde_json::{Value, json};

/// Sends a request below `/v2/`, and returns the size of the response.
async fn fetch(client: &Client, method: &str, path: &str) -> usize {
    let response = client.send(method, &format!("/v2/{path}")).await;
    assert_eq!(response.status(), 200, "{method} {path}");
    response.bytes().await.expect("a body").len()
}

fn column(rows: &Value, field: &str) -> Value {
    rows.as_array().into_iter().flatten().map(|row| row[field].clone()).collect()
}

async fn until_pulls(client: &Client, query: &str, pulls: &[u64]) -> Value {
    let is_expected = |report: &Value| report["rows"].is_array() && column(&report["rows"], "pulls") == json!(pulls);
    client.report_until(&format!("stats?{query}"), is_expected).await["rows"].take()
}

#[tokio::test]
async fn only_the_pulls_and_pushes_of_images_by_clients_count() {
    let server = Server::start().await;
    let client = server.client(1);
    let (platform, bytes) = client.push_image("app", "amd64", 1).await;
    let index = json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": [descriptor(IMAGE, &bytes)]}).to_string();
    assert_eq!(client.put_manifest("app", "v1", INDEX, index.clone().into()).await.status(), 201);
    let mut sbom = manifest(b"{\"seed\":1}", &[]);
    sbom["subject"] = descriptor(IMAGE, &bytes);
    assert_eq!(client.put_manifest("app", "sbom", IMAGE, sbom.to_string().into()).await.status(), 201);
    let signature = format!("sha256-{}.sig", platform.hex());
    client.push_image("app", &signature, 2).await;

    let layer = format!("app/blobs/{}", Digest::sha256_of(&random(1, 3000)));
    for path in [&layer, "app/manifests/v1"] {
        let own = client.request("GET", &format!("/v2/{path}")).header("User-Agent", "portolan/1");
        assert_eq!(own.send().await.unwrap().status(), 200);
    }
    assert_eq!(client.get("/api/v1/images?image=app:v1").await.status(), 200);
    assert_eq!(client.get(&format!("/v2/app/blobs/{}", Digest::sha256_of(b"unknown"))).await.status(), 404);
    let range = client.request("GET", &format!("/v2/{layer}")).header("Range", "bytes=0-9");
    let mut served = range.send().await.unwrap().bytes().await.unwrap().len();
    for (method, path) in [("HEAD", layer.as_str()), ("GET", &layer), ("HEAD", "app/manifests/v1")] {
        served += fetch(&client, method, path).await;
    }
    let (index, platform) = (Digest::sha256_of(index.as_bytes()).to_string(), platform.to_string());
    for reference in [&index, &platform, "v1", &platform, "sbom", &signature, "amd64"] {
        served += fetch(&client, "GET", &format!("app/manifests/{reference}")).await;
    }
    let expected = json!({"rows": [{"key": "app", "pulls": 3, "pushes": 2, "bytes": served}]});
    client.report_until("stats", |report| *report == expected).await;

    assert_eq!(client.send("DELETE", "/v2/app/manifests/v1").await.status(), 202);
    let tags = until_pulls(&client, "by=tag", &[2, 1, 0]).await;
    assert_eq!(column(&tags, "key"), json!(["app:v1", "app:amd64", "app"]));
    client.report_until("stats?by=tag&n=1", |report| report["truncated"] == true).await;
    client.report_until("stats/trend?since=7d", |trend| trend["days"].as_array().map(Vec::len) == Some(7)).await;
    until_pulls(&client, "since=9999-01-01", &[]).await;
    until_pulls(&client, "since=1000y", &[3]).await;
    for query in ["by=week", "since=soon", "repo=app&prefix=app", "prefix=App"] {
        assert_eq!(client.get(&format!("/api/v1/stats?{query}")).await.status(), 400, "{query}");
    }
    server.stop().await;
}

#[tokio::test]
async fn totals_and_sizes_include_only_the_repositories_of_the_reader() {
    let server = Server::with_access(Setup::default()).await;
    let [root, alice, bob, eve] = ["root", "alice", "bob", "eve"].map(|name| server.as_user(1, name));
    let quota = LifecycleSettings { quota_bytes: Some(1_000), ..LifecycleSettings::default() };
    server.cluster.registry(1).lifecycle.set(&RepoPrefix::parse("team").unwrap(), quota, (false, false)).await.unwrap();
    assert_eq!(eve.get("/v2/team/app/manifests/1").await.status(), 403);
    for repo in ["secret/x", "secret/x", "team/app"] {
        fetch(&root, "GET", &format!("{repo}/manifests/1")).await;
    }
    until_pulls(&root, "by=region", &[3]).await;
    until_pulls(&bob, "by=region", &[1]).await;
    until_pulls(&bob, "by=day&repo=secret/x", &[]).await;
    assert_eq!(column(&until_pulls(&bob, "by=tag", &[1, 0]).await, "key"), json!(["team/app:1", "pub/base:1"]));
    eve.report_until("stats/trend", |trend| trend["regions"] == json!([])).await;
    assert_eq!(server.client(1).get("/api/v1/stats").await.status(), 401);

    let is_measured = |sizes: &Value| sizes["regions"][0]["bytes"] == 3 * 3_010 && sizes["quotas"][0]["bytes"] == 3_010;
    let sizes = root.report_until("stats/sizes", is_measured).await;
    assert!(sizes["regions"][0]["limit_bytes"].is_u64() && sizes["quotas"][0]["full_in_days"] == 0, "{sizes}");
    // The quota also covers repositories that bob may not read.
    for (client, quotas) in [(alice, json!(["team"])), (bob, json!([]))] {
        let sizes = client.report_until("stats/sizes", |_| true).await;
        let names = ["repositories", "quotas", "regions"].map(|kind| column(&sizes[kind], "name"));
        assert_eq!(names, [json!(["pub/base", "team/app"]), quotas, json!([])]);
    }
    server.stop().await;
}

#[tokio::test]
async fn a_region_without_a_leader_reports_later_and_a_restarted_node_continues() {
    let mut server = Server::with(Setup { nodes: 3, ..Setup::default() }).await;
    let path = format!("app/manifests/{}", server.client(1).push_image("app", "v1", 1).await.0);
    fetch(&server.client(3), "HEAD", &path).await;
    server.cluster.cut(3);
    for node in [3, 3, 1] {
        fetch(&server.client(node), "GET", &path).await;
    }
    until_pulls(&server.client(2), "by=region", &[1]).await;
    assert_eq!(server.client(3).get("/api/v1/stats").await.status(), 200);
    server.cluster.heal(3);
    assert_eq!(column(&until_pulls(&server.client(2), "by=region", &[2, 1]).await, "key"), json!(["r3", "r1"]));
    server.restart(3).await;
    fetch(&server.client(3), "GET", &path).await;
    until_pulls(&server.client(2), "by=region", &[3, 1]).await;
    server.stop().await;
}

#[tokio::test]
async fn a_node_reports_while_it_leaves_and_when_it_stops() {
    let mut server = Server::start().await;
    server.client(1).push_image("app", "v1", 1).await;
    server.cluster.registry(1).leave();
    fetch(&server.client(1), "GET", "app/manifests/v1").await;
    until_pulls(&server.client(1), "by=repo", &[1]).await;
    fetch(&server.client(1), "GET", "app/manifests/v1").await;
    server.restart(1).await;
    until_pulls(&server.client(1), "by=repo", &[2]).await;
    server.stop().await;
}

#[tokio::test]
async fn the_reports_wait_for_the_end_of_an_upgrade() {
    let server = Server::with(Setup { level: 2, ..Setup::default() }).await;
    for report in ["stats", "stats/trend", "stats/sizes"] {
        assert_error(server.client(1).get(&format!("/api/v1/{report}")).await, 409, "NODE_UNFIT").await;
    }
    server.stop().await;
}
