//! Progress of an upgrade.

use crate::support::{ADMIN_TOKEN, Server, assert_error, until};
use portolan_testing::{Cluster, Setup};
use serde_json::json;

#[tokio::test]
async fn a_node_that_missed_the_upgrade_is_listed_until_it_confirms() {
    let server = Server::with(Setup { nodes: 3, level: 1, ..Setup::default() }).await;
    let client = server.client(1);
    let report = client.report_until("cluster/upgrade", |report| report["waiting_for"] == json!([])).await;
    assert_eq!((&report["finished"], &report["unconfirmed"]), (&json!(false), &json!([])));
    server.cluster.cut(3);
    for level in 2..=6 {
        server.cluster.raise_level(level).await;
    }
    let report = client.report_until("cluster/upgrade", |report| report["unconfirmed"] == json!(["n3"])).await;
    assert_eq!((&report["finished"], &report["level"]), (&json!(true), &json!(6)));
    server.cluster.heal(3);
    client.report_until("cluster/upgrade", |report| report["unconfirmed"] == json!([])).await;
    server.stop().await;
}

#[tokio::test]
async fn a_request_for_unconfirmed_nodes_does_not_finish_the_upgrade() {
    let cluster = Cluster::start(Setup { nodes: 2, level: 1, ..Setup::default() }).await;
    let consensus = || cluster.layers(1).consensus;
    until(async || match consensus().upgrade() {
        Ok((1, blockers)) if blockers.is_empty() => Ok(()),
        other => Err(format!("the upgrade cannot be finished: {other:?}")),
    })
    .await;
    assert_eq!(consensus().unconfirmed_nodes().unwrap(), []);
    assert_eq!(consensus().upgrade().unwrap(), (1, Vec::new()));
    cluster.stop().await;
}

#[tokio::test]
async fn the_options_of_level_4_are_refused_before_the_end_of_an_upgrade() {
    let server = Server::with(Setup { level: 3, ..Setup::default() }).await;
    let client = server.client(1).with_token(ADMIN_TOKEN);
    for (option, value) in [("take_over", json!(true)), ("virtual_hosted", json!(true)), ("sse", json!("AES256"))] {
        let mut wanted = json!({"kind": "bucket", "url": "s3://images/r1", "endpoint": "http://127.0.0.1:1"});
        (wanted["credentials"], wanted[option]) = (json!("unused"), value);
        let response = client.request("PUT", "/api/v1/storage/r1").json(&wanted).send().await.unwrap();
        let text = response.text().await.unwrap();
        assert!(text.contains("--take-over, --addressing and --sse"), "{option}: {text}");
    }
    server.stop().await;
}

#[tokio::test]
async fn storage_is_reported_but_not_changed_before_the_end_of_an_upgrade() {
    let server = Server::with(Setup { level: 2, ..Setup::default() }).await;
    let client = server.client(1).with_token(ADMIN_TOKEN);
    client.push_blob("app", b"layer").await;
    client.report_until("storage", |report| report["regions"][0]["disk_bytes"] == 5).await;
    let change = client.request("PUT", "/api/v1/storage/r1").json(&json!({"kind": "disks"}));
    assert_error(change.send().await.unwrap(), 409, "NODE_UNFIT").await;
    server.stop().await;
}

#[tokio::test]
async fn a_gate_for_caches_is_refused_before_the_end_of_an_upgrade() {
    let server = Server::with(Setup { level: 4, ..Setup::default() }).await;
    let client = server.client(1).with_token(ADMIN_TOKEN);
    let gate = client.request("PUT", "/api/v1/gates?prefix=hub").json(&json!({"caches": "moves", "min_age_ms": 1_000}));
    assert_error(gate.send().await.unwrap(), 409, "NODE_UNFIT").await;
    server.stop().await;
}
