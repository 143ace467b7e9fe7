//! Quarantines.

use super::{admin, assert_denied};
use crate::support::{IMAGE, LEADERLESS_READ_MS, Server, assert_error, random};
use portolan_oci::Digest;
use portolan_registry::RegistryConfig;
use portolan_registry::config::{DeleteSettings, ReadSettings};
use portolan_testing::{Setup, config};
use reqwest::StatusCode;
use serde_json::{Value, json};

#[tokio::test]
async fn a_quarantine_covers_an_index_with_its_platforms_and_outlives_it() {
    let server = Server::start().await;
    let client = admin(&server, 1);
    let (index, platform) = client.push_index("team/app", "v1", 1).await;
    let (_, bytes) = client.push_image("team/lib", "base", 1).await;
    client.push_image("other/lib", "base", 1).await;
    let pulls = [
        "team/app/manifests/v1".to_owned(),
        format!("team/app/manifests/{platform}"),
        "team/lib/manifests/base".to_owned(),
    ];
    let statuses = async |method| {
        futures::future::join_all(
            pulls.iter().map(async |path| client.send(method, &format!("/v2/{path}")).await.status().as_u16()),
        )
        .await
    };
    let (target, reason) = ("quarantine?image=team/app:v1&below=team", json!({"reason": "malware"}));
    let preview = client.change("PUT", &format!("{target}&dry_run=true"), &reason).await;
    let mut tags: Vec<String> =
        preview["images"].as_array().unwrap().iter().map(|image| image["tags"].to_string()).collect();
    tags.sort();
    assert_eq!(tags.concat(), r#"["amd"]["arm"]["base"]["v1"]"#);
    assert_eq!(statuses("GET").await, [200; 3], "the node now has them in memory");

    client.change("PUT", target, &reason).await;
    assert_eq!([statuses("GET").await, statuses("HEAD").await], [[403; 3]; 2]);
    assert_denied(
        client.get("/v2/team/app/manifests/v1").await,
        &[&format!("team/app@{index} is quarantined: malware")],
    )
    .await;
    let layer = format!("/v2/team/app/blobs/{}", Digest::sha256_of(&random(1, 3000)));
    for path in [&layer, "/v2/other/lib/manifests/base", "/api/v1/images?image=team/app:v1"] {
        assert_eq!(client.get(path).await.status(), 200, "{path}");
    }
    assert_eq!(client.report("quarantine?prefix=team/lib").await["quarantines"][0]["digest"], json!(index));
    client.change("POST", "purge?image=team/lib:base", &json!({"reason": "malware"})).await;
    client.push_image("team/lib", &platform.to_string(), 1).await;
    assert_denied(client.put_manifest("team/lib", "base", IMAGE, bytes.clone()).await, &["malware"]).await;

    let part = client.call("DELETE", &format!("quarantine?image=team/lib@{platform}"), &Value::Null).await;
    assert!(
        assert_error(part, 404, "GATE_UNFIT").await.errors[0].message.contains(&format!("{index} with --prefix team"))
    );
    client.change("DELETE", target, &Value::Null).await;
    assert_eq!(client.put_manifest("team/lib", "base", IMAGE, bytes).await.status(), 201);
    assert_eq!(statuses("GET").await, [200; 3]);
    let events = client.report("events?on=quarantine.changed").await["events"].take();
    let fields = |event: &Value| {
        json!([event["subject"], event["data"]["quarantined"], event["data"]["prefix"], event["data"]["reason"]])
    };
    let expected = [true, false].map(|is_on| json!([format!("team/app@{index}"), is_on, "team", "malware"]));
    assert_eq!(events.as_array().unwrap().iter().map(fields).collect::<Vec<_>>(), expected);
    server.stop().await;
}

#[tokio::test]
async fn a_quarantine_names_the_node_without_a_leader_which_still_verifies() {
    let reads = ReadSettings { linearizable_timeout_ms: LEADERLESS_READ_MS, ..config().reads };
    let registry =
        RegistryConfig { reads, deletes: DeleteSettings { fence_timeout_ms: 3_000, ..config().deletes }, ..config() };
    let server = Server::with(Setup { nodes: 3, registry, ..Setup::default() }).await;
    let [first, second, third] = [1, 2, 3].map(|node| admin(&server, node));
    let ((image, _), key) = (third.push_image("prod/app", "v1", 1).await, third.add_gate("prod").await);
    third.sign("prod/app", &image, &key).await;
    let (pull, name) =
        (format!("/v2/prod/app/manifests/{image}"), first.report("cluster").await["nodes"][2]["name"].take());
    second.until_status(&pull, StatusCode::OK).await;
    server.cluster.cut(3);
    let reason = json!({"reason": "malware"});
    let response =
        crate::support::until_status(StatusCode::OK, || first.call("PUT", "quarantine?image=prod/app:v1", &reason))
            .await;
    assert_eq!(response.json::<Value>().await.unwrap()["unconfirmed"], json!([name]));
    assert_denied(second.get(&pull).await, &["malware"]).await;
    assert_eq!(third.get(&pull).await.status(), 200);
    assert_eq!(third.report(&format!("signatures?image=prod/app@{image}")).await["state"], "verified");
    server.cluster.heal(3);
    third.until_status(&pull, StatusCode::FORBIDDEN).await;
    server.stop().await;
}

#[tokio::test]
async fn a_repeated_pull_reads_nothing_whatever_other_gates_and_quarantines_do() {
    // Each node hashes its rows into groups with a random seed. A rare collision costs a read, but not with each seed.
    for _ in 0..4 {
        if is_cached_after_other_changes().await {
            return;
        }
    }
    panic!("each node has read the manifest again");
}

async fn is_cached_after_other_changes() -> bool {
    let server = Server::start().await;
    let client = admin(&server, 1);
    client.push_image("prod/app", "v1", 1).await;
    let hits = async || {
        assert_eq!(client.get("/v2/prod/app/manifests/v1").await.status(), 200);
        let (_, metrics) = server.ops(1, "/metrics").await;
        let series = "portolan_kept_reads_total{kind=\"manifest\",result=\"hit\"} ";
        metrics.lines().find_map(|line| line.strip_prefix(series)).unwrap().parse::<u64>().unwrap()
    };
    let before = hits().await;
    client.add_gate("prod").await;
    let other = format!("quarantine?image=prod/app@{}", Digest::sha256_of(b"other"));
    client.change("PUT", &other, &json!({"reason": "malware"})).await;
    let is_cached = hits().await > before;
    server.stop().await;
    is_cached
}
