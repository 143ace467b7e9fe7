//! The settings of encryption at rest, and the progress that they report.

use crate::access_audit::expect_line;
use crate::admin::{accepted, post, send};
use crate::support::{ADMIN_TOKEN, Client, LEADERLESS_READ_MS, Server, assert_error, header};
use portolan_oci::Digest;
use portolan_testing::Setup;
use reqwest::Response;
use serde_json::{Value, json};

async fn three_nodes() -> (Server, Client) {
    let mut setup = Setup { nodes: 3, ..Setup::default() };
    setup.registry.reads.linearizable_timeout_ms = LEADERLESS_READ_MS;
    let server = Server::with(setup).await;
    let client = server.client(1).with_token(ADMIN_TOKEN);
    client.report_until("encryption", |report| report["rotating"] == false && report["nodes"][2].is_object()).await;
    (server, client)
}

async fn set(client: &Client, scopes: &[&str]) -> Response {
    send(client, "PUT", "encryption", &json!({"scopes": scopes})).await
}

async fn converted(client: &Client) -> Value {
    client.report_until("encryption", |report| report["pending_bytes"] == 0).await
}

async fn assert_refused(response: Response, reason: &str) {
    let error = format!("{:?}", assert_error(response, 409, "NODE_UNFIT").await);
    assert!(error.contains(reason), "{error}");
}

#[tokio::test]
async fn a_master_key_is_set_or_replaced_only_if_all_nodes_have_it() {
    let (server, client) = three_nodes().await;
    let load = |node, keys: &[u8]| server.cluster.load_master_keys(node, keys);
    let replace = async || post(&client, "encryption/rotate?master=true").await;
    assert_refused(replace().await, "has no master key").await;
    let (old, new) = (load(1, &[1]), load(2, &[2]));
    assert_refused(set(&client, &["disks"]).await, "no master key at n3").await;
    load(3, &[1]);
    assert_refused(set(&client, &["disks"]).await, &format!("key {new} at n2")).await;
    load(2, &[1]);
    accepted(set(&client, &["disks"]).await).await;
    assert_eq!(converted(&client).await["nodes"][2]["master_key"], old);

    assert_refused(replace().await, "already uses").await;
    load(1, &[2, 1]);
    load(2, &[2, 1]);
    assert_refused(replace().await, &format!("key {old} at n3")).await;
    assert_eq!(accepted(set(&client, &["backups"]).await).await["master_key"], old);

    load(3, &[2]);
    let is_warning = |report: &Value| report["issues"].to_string().contains("encryption_failing");
    server.client(3).report_until("cluster", is_warning).await;
    client.report_until("encryption", |report| report["nodes"][2]["error"].is_string()).await;
    accepted(replace().await).await;
    assert_eq!(converted(&client).await["nodes"][2]["master_key"], new);
    server.client(3).report_until("cluster", |report| !is_warning(report)).await;
    server.stop().await;
}

#[tokio::test]
async fn a_silent_node_blocks_a_change_and_keeps_a_conversion_pending() {
    let (server, client) = three_nodes().await;
    for node in 1..=3 {
        server.cluster.load_master_keys(node, &[1]);
    }
    accepted(set(&client, &["disks"]).await).await;
    converted(&client).await;
    server.cluster.cut(3);
    let is_silent = |report: &Value| report["nodes"][2]["missing_keys"].is_null() && report["stale_ms"].is_null();
    client.report_until("encryption", is_silent).await;
    assert_refused(set(&client, &[]).await, "no answer from n3").await;
    let repeated = accepted(set(&client, &["disks"]).await).await;
    assert_eq!((&repeated["converting"], &repeated["pending_bytes"]), (&json!(true), &json!(1)));
    server.client(3).with_token(ADMIN_TOKEN).report_until("encryption", |report| report["stale_ms"].is_u64()).await;
    server.cluster.heal(3);
    converted(&client).await;
    server.stop().await;
}

#[tokio::test]
async fn a_change_is_checked_and_shows_in_audit_log_and_console() {
    let server = Server::with_access(Setup::default()).await;
    let (root, key) = (server.as_user(1, "root"), server.cluster.load_master_keys(1, &[1]));
    let wanted = json!({"scopes": ["backups", "disks"]});
    assert_eq!(root.change("PUT", "encryption?dry_run=true", &wanted).await["master_key"], key);
    assert_eq!(root.change("PUT", "encryption", &json!({"scopes": []})).await["master_key"], Value::Null);
    let etag = header(&root.get("/api/v1/encryption").await, "etag");
    let put = |body: &Value| root.request("PUT", "/api/v1/encryption").header("if-match", &etag).json(body).send();
    for body in [json!({}), json!({"scopes": ["metadata"]}), json!({"scopes": [], "key": "00"})] {
        assert_error(put(&body).await.unwrap(), 400, "REQUEST_INVALID").await;
    }
    assert_eq!(accepted(put(&wanted).await.unwrap()).await["scopes"], json!(["disks", "backups"]));
    assert_error(put(&json!({"scopes": []})).await.unwrap(), 412, "PRECONDITION_FAILED").await;

    let before = converted(&root).await;
    let both = root.send("POST", "/api/v1/encryption/rotate?master=true&rewrite=true").await;
    assert_error(both, 400, "REQUEST_INVALID").await;
    root.change("POST", "encryption/rotate?rewrite=true", &Value::Null).await;
    assert_ne!(converted(&root).await["active_key"], before["active_key"]);

    for change in ["scopes=backups,disks dry_run=false", "rewrite=true"] {
        expect_line(&root, "principal=root", &json!({"reference": format!("{change} master_key={key}")})).await;
    }
    for (user, is_shown) in [("root", true), ("olga", false)] {
        let page = server.as_user(1, user).get("/ui/regions").await.text().await.unwrap();
        assert_eq!([page.contains("disks, backups"), page.contains(&key)], [is_shown; 2], "{page}");
    }
    server.stop().await;
}

#[tokio::test]
async fn encryption_needs_a_finished_upgrade() {
    let server = Server::with(Setup { level: 2, ..Setup::default() }).await;
    server.cluster.load_master_keys(1, &[1]);
    for (method, target) in [("GET", "encryption"), ("PUT", "encryption"), ("POST", "encryption/rotate?master=true")] {
        let response = send(&server.client(1), method, target, &json!({"scopes": ["disks"]})).await;
        assert_refused(response, "portolan cluster upgrade finish").await;
    }
    server.stop().await;
}

#[tokio::test]
async fn a_small_encrypted_blob_is_read_from_the_disk_only_once() {
    let server = Server::with(Setup::default()).await;
    let (client, digest) = (server.client(1).with_token(ADMIN_TOKEN), Digest::sha256_of(b"config"));
    server.cluster.load_master_keys(1, &[1]);
    accepted(set(&client, &["disks"]).await).await;
    converted(&client).await;
    let push = client.request("POST", &format!("/v2/a/blobs/uploads/?digest={digest}")).body("config");
    assert_eq!(push.send().await.unwrap().status(), 201);
    let pull = async || client.get(&format!("/v2/a/blobs/{digest}")).await.text().await.unwrap();
    assert_eq!(pull().await, "config");
    std::fs::remove_dir_all(server.cluster.folder(1).join("blobs/sha256").join(&digest.hex()[..2])).unwrap();
    assert_eq!(pull().await, "config");
    server.stop().await;
}
