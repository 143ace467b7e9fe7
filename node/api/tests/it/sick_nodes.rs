//! What clients and operators see of an election, and of nodes that are missing for a push.

use crate::support::{ADMIN_TOKEN, Server, manifest, until_holds};
use http::StatusCode;
use portolan_oci::Digest;
use portolan_registry::ClusterHealth;
use portolan_testing::Setup;
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
async fn without_a_leader_a_majority_waits_for_the_election_and_a_minority_does_not() {
    let mut setup = Setup { nodes: 3, ..Setup::default() };
    // An election takes longer than a barrier may, and any wait for one longer than the test.
    setup.consensus.profile = serde_json::from_value("global".into()).unwrap();
    setup.registry.reads.linearizable_timeout_ms = 400;
    setup.registry.uploads.commit_timeout_ms = 3_600_000;
    let server = Server::with(setup).await;
    for node in 1..=3 {
        server.client(node).until_status("/readyz/fresh", StatusCode::OK).await;
    }
    let leader = server.cluster.registry(1).reports.cluster().unwrap().leader.unwrap();
    let lost = usize::try_from(leader).unwrap();
    let (client, blob) = (server.client(lost % 3 + 1), format!("/v2/app/blobs/{}", Digest::sha256_of(b"new")));
    server.cluster.cut(leader);
    let (check, tag, ready) =
        tokio::join!(client.send("HEAD", &blob), client.get("/v2/app/manifests/new"), client.get("/readyz/write"));
    assert_eq!([check, tag, ready].map(|response| response.status().as_u16()), [404, 404, 200]);
    assert_eq!(server.client(lost).send("HEAD", &blob).await.status(), 503);
    assert_eq!(server.client(lost).get("/readyz/write").await.status(), 503);
    server.stop().await;
}

#[tokio::test]
async fn the_status_and_the_refusal_name_a_prefix_with_too_few_regions() {
    let mut setup = Setup { nodes: 3, ..Setup::default() };
    setup.registry.uploads.ack_timeout_ms = 2_000;
    let server = Server::with(setup).await;
    let require = async |regions: u32| {
        let settings = json!({"ack": {"regions": regions, "copies": 1}});
        server.client(1).with_token(ADMIN_TOKEN).change("PUT", "repos?prefix=team/prod", &settings).await;
    };
    let report = || server.cluster.registry(1).reports.cluster().unwrap();
    require(3).await;
    let needs = || report().tolerance.summary.contains("any one node; but pushes to team/prod need ");
    until_holds("`survives` does not name the prefix", needs).await;
    assert!(report().tolerance.regions.iter().all(|region| region.stops_prefixes == ["team/prod"]));

    server.cluster.cut(3);
    until_holds("the first line hides it", || report().summary.starts_with("pushes to team/prod fail: 2 of 3")).await;
    let found =
        server.client(1).report_until("cluster", |report| report["issues"][0]["name"] == "pushes_blocked").await;
    assert_eq!(found["issues"][0]["command"], "portolan repo set team/prod --ack-regions 2 --ack-copies 1");
    assert_eq!(report().health, ClusterHealth::Critical);
    let (client, image) = (server.client(1), manifest(b"{}", &[]));
    client.push_blob("team/prod/app", b"{}").await;
    let kind = image["mediaType"].as_str().unwrap();
    let refusal = client.put_manifest("team/prod/app", "v1", kind, image.to_string().into()).await;
    let text = refusal.text().await.unwrap();
    assert!(text.contains("too few regions are up (2 of 3; n3 is down)"), "{text}");

    require(2).await;
    let works = || report().summary.starts_with("pushes and pulls work at the other nodes, but n3 is down");
    until_holds("the remedy does not end the warning", works).await;
    server.stop().await;
}

#[tokio::test]
async fn a_push_repairs_a_blob_whose_only_file_has_vanished() {
    let server = Server::start().await;
    let (client, blobs) = (server.client(1), server.cluster.layers(1).blobs);
    let digest = client.push_blob("app", b"layer").await;
    let blob = format!("/v2/app/blobs/{digest}");
    assert_eq!(client.send("HEAD", &blob).await.status(), 200);
    blobs.remove(&digest, blobs.files_of(&digest).unwrap()[0]).unwrap();
    assert_eq!(client.send("HEAD", &blob).await.status(), 404, "a client would not upload the blob");
    client.push_blob("app", b"layer").await;
    assert_eq!(client.get(&blob).await.text().await.unwrap(), "layer");
    server.stop().await;
}

#[tokio::test]
async fn a_node_whose_raft_has_stopped_serves_its_tags_as_stale() {
    let server = Server::start().await;
    let client = server.client(1);
    client.push_image("app", "v1", 1).await;

    server.cluster.layers(1).consensus.shutdown().await;
    let response = client.get("/v2/app/manifests/v1").await;
    assert_eq!(response.status(), 200);
    assert!(response.headers().contains_key("warning"));
    server.stop().await;
}
