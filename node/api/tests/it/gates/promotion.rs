//! Promotions, and releases of several tags.

use super::{admin, assert_denied, assert_entries, release};
use crate::support::{Client, IMAGE, Server, assert_error, manifest, random, until};
use portolan_oci::Digest;
use portolan_signing_fixtures::CosignKey;
use portolan_testing::Setup;
use serde_json::{Value, json};

#[tokio::test]
async fn a_signed_image_is_promoted_with_nine_log_entries_and_no_new_file() {
    let server = Server::start().await;
    let client = admin(&server, 1);
    let blobs = [1, 2, 3, 4].map(|seed| random(seed, 1_000));
    for blob in &blobs {
        client.push_blob("staging/app", blob).await;
    }
    let bytes = manifest(&blobs[0], &[&blobs[1], &blobs[2], &blobs[3]]).to_string();
    let (image, key) = (Digest::sha256_of(bytes.as_bytes()), client.add_gate("prod").await);
    client.put_manifest("staging/app", "v1", IMAGE, bytes.into()).await;
    client.sign("staging/app", &image, &key).await;
    let files =
        || blobs.each_ref().map(|blob| server.cluster.layers(1).blobs.files_of(&Digest::sha256_of(blob)).unwrap());
    let (wanted, stored) = (|attempt| release(&[("staging/app:v1", &format!("prod/{attempt}:v1"))]), files());

    assert_entries(&server, 0, async |_| drop(client.change("POST", "promote?dry_run=true", &wanted(0)).await)).await;
    assert_entries(&server, 9, async |attempt| {
        let report = client.change("POST", "promote", &wanted(attempt)).await;
        assert_eq!([&report["manifests"], &report["blobs"]], [2, 6]);
    })
    .await;
    assert_eq!(files(), stored);
    assert_eq!(client.report("signatures?image=prod/0:v1").await["state"], "verified");
    let events = client.report("events?prefix=prod&on=image.pushed").await;
    assert_eq!(events["events"][0]["data"]["cause"], "promotion");

    assert_entries(&server, 1, async |attempt| {
        let tags: Vec<String> = (0..64).map(|number| format!("prod/0:{attempt}.{number}")).collect();
        let pairs: Vec<_> = tags.iter().map(|tag| ("prod/0:v1", tag.as_str())).collect();
        client.change("POST", "promote", &release(&pairs)).await;
    })
    .await;
    assert_eq!(client.digest_of("prod/0", "0.63").await, Some(image));
    server.stop().await;
}

#[tokio::test]
async fn platforms_arrive_with_their_attachments_and_no_signature_is_lost() {
    let server = Server::start().await;
    let client = admin(&server, 1);
    let ((index, platform), key) = (client.push_index("staging/app", "v1", 1).await, client.add_gate("prod").await);
    client.attach("staging/app", &platform, &key.bundle(&platform, "https://spdx.dev/Document")).await;
    client.attach("staging/app", &index, &CosignKey::generate().legacy(&index)).await;
    client.attach("prod/app", &index, &key.legacy(&index)).await;
    client.push_image("staging/app", &format!("sha256-{}.sbom", index.hex()), 9).await;
    for _repeated in 0..2 {
        let report = client.change("POST", "promote", &release(&[("staging/app:v1", "prod/app:v1")])).await;
        assert!(report["warnings"][0].as_str().unwrap().contains(".sbom is not copied"), "{report}");
        let signatures = client.report("signatures?image=prod/app:v1").await["signatures"].take();
        assert_eq!(
            signatures.as_array().unwrap().iter().map(|one| one["signer"].clone()).collect::<Value>(),
            json!([null, "release"])
        );
    }
    let of_platform = client.report(&format!("signatures?image=prod/app@{platform}")).await;
    assert_eq!(of_platform["signatures"][0]["signer"], "release");
    assert_eq!(client.get(&format!("/v2/prod/app/blobs/{}", Digest::sha256_of(&random(2, 3000)))).await.status(), 200);
    server.stop().await;
}

#[tokio::test]
async fn a_refused_release_lists_all_failures_and_writes_nothing() {
    let server = Server::start().await;
    let client = admin(&server, 1);
    for (seed, repo) in (1..).zip(["staging/app", "staging/bad", "eu/app", "fixed/app"]) {
        client.push_image(repo, "v1", seed).await;
    }
    client.add_gate("prod").await;
    let region = client.report("cluster").await["nodes"][0]["region"].take();
    client.change("PUT", "repos?prefix=eu", &json!({"regions": {"never_outside": [region]}})).await;
    client.change("PUT", "lifecycle?prefix=fixed", &json!({"immutable": "v*"})).await;
    client.change("PUT", "quarantine?image=staging/bad:v1", &json!({"reason": "malware"})).await;
    let mut wanted = release(&[
        ("staging/app:v1", "prod/app:v1"),
        ("staging/app:v1", "free/good:v1"),
        ("staging/bad:v1", "free/bad:v1"),
        ("eu/app:v1", "free/eu:v1"),
        ("staging/app:v1", "fixed/app:v1"),
        ("staging/app:v9", "free/none:v1"),
        ("staging/app:v1", "free/other:v1"),
    ]);
    wanted["images"][6]["if_match"] = json!(Digest::sha256_of(b"other"));
    let others = ["is quarantined: malware", "must stay in", "immutable", "free/none:v1", "free/other:v1: "];
    assert_denied(client.call("POST", "promote", &wanted).await, &[&others[..], &["sign staging/app@"]].concat()).await;
    wanted["override"] = json!("outage");
    let body = assert_error(client.call("POST", "promote", &wanted).await, 403, "DENIED").await;
    assert_eq!(body.errors[0].detail.as_ref().unwrap()["reasons"].as_array().unwrap().len(), others.len());
    assert_eq!(client.get("/v2/free/good/tags/list").await.status(), 404);
    for pairs in [&[][..], &[("a:1", "b")], &[("a:1", "b:1"), ("a:2", "b:1")]] {
        assert_error(client.call("POST", "promote", &release(pairs)).await, 400, "REQUEST_INVALID").await;
    }
    server.stop().await;
}

/// Both tags of the release in one linearizable view.
async fn released(client: &Client) -> [Value; 2] {
    let page: Value = until(async || {
        let response = client.get("/api/v1/past-tags?prefix=prod&at=2200-01-01T00:00:00Z").await;
        response.error_for_status().map_err(|error| error.to_string())
    })
    .await
    .json()
    .await
    .unwrap();
    [0, 1].map(|position| page["tags"][position]["digest"].clone())
}

fn release_of(tag: &str, only_if: Option<Digest>) -> Value {
    let image = |to| json!({"source": format!("staging/app:{tag}"), "destination": to, "if_match": only_if});
    json!({"images": [image("prod/api:stable"), image("prod/web:stable")]})
}

#[tokio::test]
async fn of_two_releases_with_the_same_condition_one_wins() {
    let server = Server::with(Setup { nodes: 3, ..Setup::default() }).await;
    let [first, second, third] = [1, 2, 3].map(|node| admin(&server, node));
    let mut images = Vec::new();
    for (seed, tag) in (1..).zip(["old", "a", "b"]) {
        images.push(first.push_image("staging/app", tag, seed).await.0);
    }
    first.change("POST", "promote", &release_of("old", None)).await;
    let [a, b] = ["a", "b"].map(|tag| release_of(tag, Some(images[0])));
    let (a, b) = tokio::join!(second.call("POST", "promote", &a), third.call("POST", "promote", &b));
    let (winner, loser) = if a.status() == 200 { (images[1], b) } else { (images[2], a) };
    assert_error(loser, 412, "PRECONDITION_FAILED").await;
    assert_eq!(released(&first).await, [json!(winner), json!(winner)]);
    server.stop().await;
}

#[tokio::test]
#[ignore = "it waits for eight elections"]
async fn no_view_has_half_a_release_if_the_leader_stops_after_any_log_entry() {
    let mut server = Server::with(Setup { nodes: 3, ..Setup::default() }).await;
    let mut before = admin(&server, 1).push_image("staging/app", "first", 100).await.0;
    admin(&server, 1).change("POST", "promote", &release_of("first", None)).await;
    // Four mounts, two manifests, and the move of the tags.
    for entries in 0..=7 {
        let leader = until(async || server.cluster.layers(1).consensus.status().leader.ok_or_else(String::new)).await.0;
        let node = usize::try_from(leader).unwrap();
        let (client, other) = (admin(&server, node), admin(&server, node % 3 + 1));
        let (image, _) = client.push_image("staging/app", "next", entries).await;
        client.report("wait?image=staging/app:next").await;
        let (wanted, mut progress) =
            (release_of("next", Some(before)), server.cluster.layers(leader).consensus.applied());
        let stop_at = *progress.borrow() + entries;
        // Alternately, the leader also is the node that runs the promotion.
        let runner = if entries % 2 == 0 { &client } else { &other };
        let promotion = tokio::spawn(runner.request("POST", "/api/v1/promote").body(wanted.to_string()).send());
        progress.wait_for(|index| *index >= stop_at).await.unwrap();
        server.cluster.cut(leader);
        let [api, web] = released(&other).await;
        assert!(api == web && [json!(before), json!(image)].contains(&api), "after {entries} entries: {api} {web}");
        promotion.abort();
        drop(progress);
        server.bring_back(node).await;
        crate::support::until_status(reqwest::StatusCode::OK, || other.call("POST", "promote", &wanted)).await;
        assert_eq!(released(&admin(&server, node)).await, [json!(image), json!(image)]);
        before = image;
    }
    server.stop().await;
}
