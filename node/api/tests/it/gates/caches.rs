//! Gates on caches: what a pull costs, the names of an image, exemptions, rights, and mistakes.

mod dry_run;
mod other_platforms;

use super::{admin, assert_denied, assert_entries};
use crate::access_audit::expect_line;
use crate::support::{Client, IMAGE, INDEX, Server, assert_error, descriptor, header, manifest, until, until_holds};
use portolan_oci::Digest;
use portolan_testing::Setup;
use reqwest::Response;
use serde_json::{Value, json};

const HOUR_MS: u64 = 3_600_000;

/// A cluster with the cache `team/hub`, and its upstream.
struct Cache {
    server: Server,
    origin: Server,
    admin: Client,
    publisher: Client,
}

impl Cache {
    async fn start(server: Server, mut settings: Value) -> Self {
        let origin = Server::start_upstream().await;
        let admin = admin(&server, 1);
        let publisher = origin.client(1);
        settings["url"] = publisher.url("").into();
        admin.change("PUT", "upstreams?prefix=team/hub", &settings).await;
        Self { server, origin, admin, publisher }
    }

    /// The cache checks a tag at each pull.
    async fn eager() -> Self {
        Self::start(Server::start().await, json!({"check_ms": 1})).await
    }

    async fn set_age(&self, prefix: &str, mode: &str, min_age_ms: u64) -> Value {
        let settings = json!({"caches": mode, "min_age_ms": min_age_ms});
        self.admin.change("PUT", &format!("gates?prefix={prefix}"), &settings).await
    }

    /// Takes the name below the cache.
    async fn pull(&self, repo: &str, reference: impl std::fmt::Display) -> Response {
        self.admin.get(&format!("/v2/team/hub/{repo}/manifests/{reference}")).await
    }

    async fn until_served(&self, repo: &str, tag: &str, digest: Digest) {
        until(async || {
            let served = self.admin.digest_of(&format!("team/hub/{repo}"), tag).await;
            if served == Some(digest) { Ok(()) } else { Err(format!("{repo}:{tag} is {served:?}")) }
        })
        .await;
    }

    async fn override_gates(&self, client: &Client, image: &str) -> Response {
        client.call("POST", &format!("gates/override?image=team/hub/{image}"), &json!({"reason": "INC-42"})).await
    }

    async fn stop(self) {
        self.server.stop().await;
        self.origin.stop().await;
    }
}

#[tokio::test]
async fn pulls_of_a_served_image_and_repeated_refusals_write_nothing() {
    let cache = Cache::eager().await;
    let (old, _) = cache.publisher.push_image("app", "v1", 1).await;
    cache.set_age("team/hub", "moves", HOUR_MS).await;
    assert_eq!(cache.admin.digest_of("team/hub/app", "v1").await, Some(old));

    cache.set_age("team/hub", "all", HOUR_MS).await;
    let (new, _) = cache.publisher.push_image("app", "v1", 2).await;
    let pulls = async |_| {
        let held = cache.pull("app", "v1").await;
        assert_eq!(header(&held, "docker-content-digest"), old.to_string());
        assert_eq!(cache.pull("app", old).await.status(), 200);
        assert_denied(cache.pull("app", new).await, &["reaches the minimum age of 1h at 2", "gate override"]).await;
    };
    pulls(0).await;
    assert_entries(&cache.server, 0, pulls).await;

    let warning = header(&cache.pull("app", "v1").await, "warning");
    assert!(warning.contains(&format!("a gate withholds the newer image {new}")), "{warning}");
    cache.stop().await;
}

#[tokio::test]
async fn an_image_that_has_only_waited_for_a_tag_is_not_served_when_the_gate_becomes_stricter() {
    let cache = Cache::eager().await;
    let (old, _) = cache.publisher.push_image("app", "latest", 1).await;
    cache.until_served("app", "latest", old).await;
    cache.set_age("team/hub", "moves", HOUR_MS).await;

    let (waiting, _) = cache.publisher.push_image("app", "latest", 2).await;
    until(async || cache.pull("app", "latest").await.headers().get("warning").map(drop).ok_or("no warning".into()))
        .await;
    let (pulled, _) = cache.publisher.push_image("app", "other", 3).await;
    assert_eq!(cache.pull("app", pulled).await.status(), 200);

    cache.set_age("team/hub", "all", HOUR_MS).await;
    assert_denied(cache.pull("app", waiting).await, &["minimum age"]).await;
    assert_eq!(cache.admin.digest_of("team/hub/app", "other").await, Some(pulled));

    cache.admin.change("DELETE", "gates?prefix=team/hub", &Value::Null).await;
    assert_eq!(cache.admin.report("gates/withheld").await["images"], json!([]));
    cache.until_served("app", "latest", waiting).await;
    cache.stop().await;
}

#[tokio::test]
async fn a_gate_on_either_name_of_a_repository_covers_both() {
    let cache = Cache::start(Server::start().await, json!({"mirror_of": "docker.io"})).await;
    for (seed, name, gated) in [(1, "alpine", "alpine"), (2, "nginx", "library/nginx")] {
        let long = format!("library/{name}");
        let (image, _) = cache.publisher.push_image(&long, "v1", seed).await;
        cache.set_age(&format!("team/hub/{gated}"), "all", HOUR_MS).await;
        for repo in [name, &long] {
            assert_denied(cache.pull(repo, "v1").await, &["minimum age"]).await;
            assert_denied(cache.pull(repo, image).await, &["minimum age"]).await;
        }

        let listed = cache.admin.report(&format!("gates/withheld?prefix=team/hub/{name}")).await;
        assert_eq!(listed["images"][0]["digest"], json!(image), "{listed}");

        assert_eq!(cache.override_gates(&cache.admin, &format!("{name}@{image}")).await.status(), 200);
        for repo in [name, &long] {
            assert_eq!(cache.pull(repo, "v1").await.status(), 200, "the override ends remembered refusals");
        }
    }
    cache.stop().await;
}

/// The tags that all pages of a check list as failing.
async fn failing_tags(client: &Client, prefix: &str) -> Vec<String> {
    let mut failing = Vec::new();
    let mut after = String::new();
    loop {
        let report = client.report(&format!("gates/check?prefix={prefix}&after={after}")).await;
        let name = |one: &Value| format!("{}:{}", one["repository"].as_str().unwrap(), one["tag"].as_str().unwrap());
        failing.extend(report["failing"].as_array().unwrap().iter().map(name));

        let Some(next) = report["next"].as_str() else { return failing };
        next.clone_into(&mut after);
    }
}

#[tokio::test]
async fn a_check_finds_the_tags_of_the_long_name_whichever_name_it_and_the_gate_have() {
    let cache = Cache::start(Server::start().await, json!({"mirror_of": "docker.io"})).await;
    cache.publisher.push_image("library/alpine", "v1", 1).await;
    assert_eq!(cache.pull("alpine", "v1").await.status(), 200);
    cache.admin.add_signer("team", "vendor").await;
    let gate = json!({"caches": "all", "requirements": [{"signers": ["vendor"]}]});

    let preview = cache.admin.change("PUT", "gates?prefix=team/hub/alpine&dry_run=true", &gate).await;
    assert_eq!(preview["check"]["failing"][0]["repository"], "team/hub/library/alpine", "{preview}");

    for gated in ["gates?prefix=team/hub/alpine", "gates?prefix=team/hub/library"] {
        cache.admin.change("PUT", gated, &gate).await;
        for prefix in ["team/hub", "team/hub/library", "team/hub/library/alpine", "team/hub/alpine"] {
            assert_eq!(failing_tags(&cache.admin, prefix).await, ["team/hub/library/alpine:v1"], "{prefix}, {gated}");
        }
        cache.admin.change("DELETE", gated, &Value::Null).await;
    }
    cache.stop().await;
}

#[tokio::test]
async fn a_check_of_a_short_name_that_is_also_a_namespace_covers_both_or_names_the_missing_role() {
    let cache = Cache::start(Server::with_access(Setup::default()).await, json!({"mirror_of": "docker.io"})).await;
    let official = cache.publisher.push_image("library/nginx", "v1", 1).await.1;
    cache.publisher.put_manifest("library/nginx", "v2", IMAGE, official).await;
    cache.publisher.push_image("nginx/unit", "v1", 2).await;
    let root = cache.server.as_user(1, "root");
    for image in ["library/nginx/manifests/v1", "library/nginx/manifests/v2", "nginx/unit/manifests/v1"] {
        assert_eq!(root.get(&format!("/v2/team/hub/{image}")).await.status(), 200);
    }

    root.add_signer("team", "vendor").await;
    let gate = json!({"caches": "moves", "requirements": [{"signers": ["vendor"]}]});
    root.change("PUT", "gates?prefix=team/hub", &gate).await;
    let all = ["team/hub/library/nginx:v1", "team/hub/library/nginx:v2", "team/hub/nginx/unit:v1"];
    assert_eq!(failing_tags(&root, "team/hub/nginx").await, all);

    // A page may end at any tag.
    for (done, after) in (1..).zip(all) {
        let rest = root.report(&format!("gates/check?prefix=team/hub/nginx&after={after}")).await;
        assert_eq!(rest["checked"], all.len() - done, "after {after}: {rest}");
    }

    root.change("PUT", "roles", &json!({"prefix": "team/hub/nginx", "principal": "eve", "role": "reader"})).await;
    let eve = cache.server.as_user(1, "eve");
    let refused = eve.get("/api/v1/gates/check?prefix=team/hub/nginx").await;
    assert_denied(refused, &["as team/hub/library/nginx, for which you need the role reader"]).await;
    assert_eq!(failing_tags(&eve, "team/hub/nginx/unit").await, ["team/hub/nginx/unit:v1"]);
    cache.stop().await;
}

#[tokio::test]
async fn platforms_inherit_from_an_index_that_has_passed_or_is_overridden() {
    let cache = Cache::eager().await;
    let key = cache.admin.add_signer("team", "vendor").await;
    let gate = json!({"caches": "all", "requirements": [{"signers": ["vendor"]}]});
    cache.admin.change("PUT", "gates?prefix=team/hub", &gate).await;

    let (signed, platform) = cache.publisher.push_index("app", "v1", 1).await;
    assert_denied(cache.pull("app", "v1").await, &["has no signature by \"vendor\""]).await;
    assert_denied(cache.pull("app", platform).await, &["has no signature by \"vendor\""]).await;
    cache.publisher.sign("app", &signed, &key).await;
    assert_eq!(cache.pull("app", platform).await.status(), 200, "its pull examines the index");
    assert_eq!(cache.pull("app", signed).await.status(), 200);

    let (unsigned, platform) = cache.publisher.push_index("app", "v2", 3).await;
    assert_eq!(cache.override_gates(&cache.admin, &format!("app@{unsigned}")).await.status(), 200);
    assert_eq!(cache.pull("app", platform).await.status(), 200);
    cache.stop().await;
}

#[tokio::test]
async fn signatures_pass_and_an_image_cannot_pose_as_one() {
    let cache = Cache::eager().await;
    let key = cache.admin.add_signer("team", "vendor").await;
    let gate = json!({"caches": "all", "requirements": [{"signers": ["vendor"]}]});
    cache.admin.change("PUT", "gates?prefix=team/hub", &gate).await;

    let (signed, subject) = cache.publisher.push_image("app", "v1", 1).await;
    cache.publisher.attach("app", &signed, &key.legacy(&signed)).await;
    assert_eq!(cache.pull("app", format!("sha256-{}.sig", signed.hex())).await.status(), 200);

    // The image is under the tag of its own signature.
    let (own, bytes) = cache.publisher.push_image("app", "v2", 2).await;
    let tag = format!("sha256-{}.sig", own.hex());
    cache.publisher.put_manifest("app", &tag, IMAGE, bytes).await;
    for reference in ["v2", &tag] {
        assert_denied(cache.pull("app", reference).await, &["has no signature"]).await;
    }

    // It names a signed image as its subject.
    cache.publisher.push_blob("app", b"layer").await;
    let mut referrer = manifest(b"{}", &[b"layer"]);
    referrer["subject"] = descriptor(IMAGE, &subject);
    assert_eq!(cache.publisher.put_manifest("app", "v3", IMAGE, referrer.to_string().into()).await.status(), 201);
    assert_denied(cache.pull("app", "v3").await, &["has no signature"]).await;

    // Its index is under the tag of a list of referrers.
    let (index, platform) = cache.publisher.push_index("app", "v4", 4).await;
    let bytes = cache.publisher.get(&format!("/v2/app/manifests/{index}")).await.bytes().await.unwrap();
    let tag = format!("sha256-{}", signed.hex());
    cache.publisher.put_manifest("app", &tag, INDEX, bytes.into()).await;
    assert_eq!(cache.pull("app", &tag).await.status(), 200);
    for reference in ["v4".to_owned(), platform.to_string()] {
        assert_denied(cache.pull("app", reference).await, &["has no signature"]).await;
    }
    cache.stop().await;
}

#[tokio::test]
async fn readers_see_their_own_withheld_images_and_only_the_maintainer_of_every_gate_overrides() {
    let cache = Cache::start(Server::with_access(Setup::default()).await, json!({})).await;
    let [root, mona, alice, bob, ada] =
        ["root", "mona", "alice", "bob", "ada"].map(|name| cache.server.as_user(1, name));
    let (digest, _) = cache.publisher.push_image("app", "v1", 1).await;
    let image = format!("app@{digest}");
    cache.set_age("team/hub", "all", HOUR_MS).await;
    cache.set_age("", "moves", HOUR_MS).await;
    assert_denied(alice.get("/v2/team/hub/app/manifests/v1").await, &["minimum age"]).await;

    let listed = alice.report("gates/withheld").await;
    let fields = ["repo", "tag", "digest", "served_digest"].map(|field| listed["images"][0][field].clone());
    assert_eq!(fields, [json!("team/hub/app"), json!("v1"), json!(digest), Value::Null]);
    assert_eq!(bob.report("gates/withheld").await["images"], json!([]));

    assert_eq!(cache.override_gates(&alice, &image).await.status(), 403);
    assert_denied(cache.override_gates(&mona, &image).await, &["maintainer on \"\""]).await;
    let dry_run = format!("{image}&dry_run=true");
    assert_eq!(cache.override_gates(&root, &dry_run).await.status(), 200);
    assert_eq!(alice.get("/v2/team/hub/app/manifests/v1").await.status(), 403);

    assert_eq!(cache.override_gates(&root, &image).await.status(), 200);
    let listed = alice.report("gates/withheld").await;
    assert!(listed["images"][0]["reason"].as_str().unwrap().contains("has overridden"), "{listed}");
    assert_eq!(alice.get("/v2/team/hub/app/manifests/v1").await.status(), 200);
    expect_line(&ada, "", &json!({"reference": format!("image=team/hub/{image} reason=INC-42"), "status": 200})).await;
    cache.stop().await;
}

#[tokio::test]
async fn only_an_explicit_null_ends_the_check_of_moves_and_the_limit_of_the_database_age() {
    let cache = Cache::eager().await;
    let deny = json!([{"severity": "critical"}]);
    let omitted = json!({"severity": {"deny": deny}});
    let ended = json!({"severity": {"deny": deny, "max_database_age_ms": null}, "caches": null});

    for (prefix, settings, expected) in [
        ("team/hub", &omitted, json!(["moves", 720 * HOUR_MS])),
        ("team/hub/library", &omitted, json!(["moves", 720 * HOUR_MS])),
        ("team", &omitted, json!(["moves", 720 * HOUR_MS])),
        ("team/app", &omitted, json!([null, 720 * HOUR_MS])),
        ("team/hub", &ended, json!([null, null])),
    ] {
        let gate = cache.admin.change("PUT", &format!("gates?prefix={prefix}"), settings).await;
        assert_eq!(json!([gate["caches"], gate["severity"]["max_database_age_ms"]]), expected, "{prefix}");
    }
    cache.stop().await;
}

#[tokio::test]
async fn mistakes_are_refused_with_their_remedy() {
    let cache = Cache::eager().await;
    for (settings, text) in [
        (json!({"caches": null, "min_age_ms": HOUR_MS}), "add --caches"),
        (json!({"caches": "moves"}), "or --min-age"),
        (json!({"caches": "moves", "min_age_ms": 999}), "give 1s to 90d"),
        (json!({"caches": "moves", "min_age_ms": u64::MAX}), "give 1s to 90d"),
        (json!({"caches": "all", "min_age_ms": HOUR_MS, "tags": "v*"}), "omit --tags"),
    ] {
        let response = cache.admin.call("PUT", "gates?prefix=team/hub", &settings).await;
        let message = assert_error(response, 400, "REQUEST_INVALID").await.errors.remove(0).message;
        assert!(message.contains(text), "{settings}: {message}");
    }

    let (digest, _) = cache.publisher.push_image("app", "v1", 1).await;
    assert_error(cache.override_gates(&cache.admin, &format!("app@{digest}")).await, 404, "GATE_UNFIT").await;
    let warnings = cache.set_age("team/hub", "all", HOUR_MS).await["warnings"].to_string();
    assert!(warnings.contains("client-config"), "{warnings}");
    let warnings = cache.set_age("teem/hub", "all", HOUR_MS).await["warnings"].to_string();
    assert!(warnings.contains("has no cache"), "{warnings}");

    assert_error(cache.override_gates(&cache.admin, "app:v1").await, 400, "REQUEST_INVALID").await;
    let mistyped = format!("app@{}", Digest::sha256_of(b"other"));
    assert_eq!(cache.override_gates(&cache.admin, &mistyped).await.status(), 404);
    cache.stop().await;
}

#[tokio::test]
async fn a_rehearsal_delays_nothing_and_its_check_fetches_the_signatures() {
    let cache = Cache::eager().await;
    let key = cache.admin.add_signer("team", "vendor").await;
    let gate = json!({"caches": "all", "requirements": [{"signers": ["vendor"]}], "rehearse": true});
    cache.admin.change("PUT", "gates?prefix=team/hub", &gate).await;

    let (signed, _) = cache.publisher.push_index("app", "signed", 1).await;
    cache.publisher.sign("app", &signed, &key).await;
    cache.publisher.push_image("app", "unsigned", 3).await;
    for tag in ["signed", "unsigned"] {
        assert_eq!(cache.pull("app", tag).await.status(), 200);
    }

    let report = cache.admin.report("gates/check?prefix=team/hub").await;
    let failing: Vec<&Value> = report["failing"].as_array().unwrap().iter().map(|one| &one["tag"]).collect();
    assert_eq!((&report["checked"], failing), (&json!(2), vec![&json!("unsigned")]), "{report}");
    cache.stop().await;
}

impl Cache {
    /// Publishes an index with one image for each of these platforms. Returns the digests of the index and the images.
    async fn publish_platforms(&self, seed: u64, platforms: &[Value]) -> (Digest, Vec<Digest>) {
        let mut entries = Vec::new();
        let mut images = Vec::new();
        for (seed, platform) in (seed..).zip(platforms) {
            let (image, bytes) = self.publisher.push_image("app", "part", seed).await;
            let mut entry = descriptor(IMAGE, &bytes);
            if !platform.is_null() {
                entry["platform"] = platform.clone();
            }
            entries.push(entry);
            images.push(image);
        }

        let index = json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": entries}).to_string();
        assert_eq!(self.publisher.put_manifest("app", "v1", INDEX, index.clone().into()).await.status(), 201);
        (Digest::sha256_of(index.as_bytes()), images)
    }

    /// Moves `app:v1` to an index whose only entry is this index, and returns its digest.
    async fn publish_nested(&self, inner: Digest) -> Digest {
        let bytes = self.publisher.get(&format!("/v2/app/manifests/{inner}")).await.bytes().await.unwrap();
        let outer =
            json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": [descriptor(INDEX, &bytes)]}).to_string();
        assert_eq!(self.publisher.put_manifest("app", "v1", INDEX, outer.clone().into()).await.status(), 201);
        Digest::sha256_of(outer.as_bytes())
    }

    async fn evict(&self, digests: &[Digest]) {
        for digest in digests {
            let response = self.admin.send("DELETE", &format!("/v2/team/hub/app/manifests/{digest}")).await;
            assert_eq!(response.status(), 202);
        }
    }

    /// Waits until the tag `v1` is served with a warning about this image, and returns its digest.
    async fn held_back_from(&self, newer: Digest) -> String {
        until(async || {
            let response = self.pull("app", "v1").await;
            let warning = format!("{:?}", response.headers().get("warning"));
            if warning.contains(&newer.to_string()) {
                Ok(header(&response, "docker-content-digest"))
            } else {
                Err(warning)
            }
        })
        .await
    }
}

fn linux(architecture: &str) -> Value {
    json!({"os": "linux", "architecture": architecture})
}

/// No scanner runs here, so a tag moves only if no platform is judged.
#[tokio::test]
async fn a_move_judges_the_platforms_in_use_however_the_publisher_names_them_and_also_after_an_eviction() {
    let cache = Cache::eager().await;
    let gate = json!({"caches": "moves", "severity": {"deny": [{"severity": "critical"}]}});
    cache.admin.change("PUT", "gates?prefix=team/hub", &gate).await;
    let (old, images) = cache.publish_platforms(10, &[linux("amd64"), linux("s390x")]).await;
    cache.until_served("app", "v1", old).await;
    assert_eq!(cache.pull("app", images[0]).await.status(), 200);

    for (seed, platform) in [(20, linux("amd64")), (30, linux("x86_64")), (40, Value::Null)] {
        let (new, images) = cache.publish_platforms(seed, &[platform, linux("s390x")]).await;
        assert_eq!(cache.held_back_from(new).await, old.to_string());

        let repo = "team/hub/app".parse().unwrap();
        assert_eq!(cache.server.cluster.manifest(1, &repo, &images[1].into()), None, "nobody uses this platform");
    }

    cache.evict(&[old, images[0]]).await;
    let (new, _) = cache.publish_platforms(50, &[linux("amd64")]).await;
    assert_eq!(cache.held_back_from(new).await, old.to_string());
    cache.stop().await;
}

#[tokio::test]
async fn imported_platforms_are_served_without_a_leader() {
    let cache = Cache::start(Server::with(Setup { nodes: 3, ..Setup::default() }).await, json!({})).await;
    cache.set_age("team/hub", "moves", HOUR_MS).await;
    let (index, images) = cache.publish_platforms(10, &[linux("amd64"), linux("arm64")]).await;
    cache.until_served("app", "v1", index).await;

    cache.admin.change("PUT", "upstreams/import?prefix=team/hub", &json!({"from": ["app:v1"]})).await;
    cache.admin.report_until("upstreams", |report| report["upstreams"][0]["import"]["state"] == "done").await;
    cache.server.cluster.cut(1);
    for image in images {
        assert_eq!(cache.pull("app", image).await.status(), 200);
    }
    cache.server.cluster.heal(1);
    cache.stop().await;
}

#[tokio::test]
async fn the_content_of_a_layer_decides_whether_an_image_configuration_belongs_to_a_document() {
    let cache = Cache::eager().await;
    cache.set_age("team/hub", "all", HOUR_MS).await;
    cache.publisher.push_blob("app", b"{}").await;

    let layers: [(&[u8], u16); 4] =
        [(b"{\"critical\":{}}", 200), (b"\x1f\x8b\x08gzip", 403), (b"{/bin/sh\0\0\0ustar", 403), (b"BZh9", 403)];
    for (number, (layer, status)) in layers.into_iter().enumerate() {
        cache.publisher.push_blob("app", layer).await;
        let mut document = manifest(b"{}", &[layer]);
        document["layers"][0]["mediaType"] = json!("application/vnd.dev.cosign.simplesigning.v1+json");
        let bytes = document.to_string().into_bytes();
        let digest = Digest::sha256_of(&bytes);

        let [attached, ordinary] = [format!("sha256-{number:064x}.sig"), format!("v{number}")];
        for tag in [&attached, &ordinary] {
            assert_eq!(cache.publisher.put_manifest("app", tag, IMAGE, bytes.clone()).await.status(), 201);
        }
        assert_eq!(cache.pull("app", digest).await.status(), status, "layer {number} by digest");
        assert_eq!(cache.pull("app", attached).await.status(), status, "layer {number} as a signature");
        assert_eq!(cache.pull("app", ordinary).await.status(), 403, "layer {number} as an image");
    }
    cache.stop().await;
}

#[tokio::test]
async fn the_age_of_a_move_counts_from_its_appearance_under_the_tag() {
    let cache = Cache::eager().await;
    let (old, _) = cache.publisher.push_image("app", "v1", 1).await;
    let (parked, bytes) = cache.publisher.push_image("app", "parked", 2).await;
    cache.until_served("app", "v1", old).await;
    cache.until_served("app", "parked", parked).await;
    let now_ms = || cache.server.cluster.layers(1).consensus.time().at_ms;
    let known_ms = now_ms();
    until_holds("the time stands still", || now_ms() > known_ms + 2_000).await;

    cache.set_age("team/hub", "moves", HOUR_MS).await;
    cache.publisher.put_manifest("app", "v1", IMAGE, bytes).await;
    assert_eq!(cache.held_back_from(parked).await, old.to_string());

    let listed = cache.admin.report("gates/withheld").await["images"][0].take();
    let moment = |text: &str| portolan_units::time::parse_moment(text).unwrap();
    let since_ms = moment(listed["first_seen_at"].as_str().unwrap());
    assert!(since_ms > known_ms, "{listed}");
    assert_eq!(moment(listed["reason"].as_str().unwrap().rsplit(' ').next().unwrap()), since_ms + HOUR_MS);
    cache.stop().await;
}

#[tokio::test]
async fn the_digest_of_an_image_that_was_rolled_back_does_not_pass_by_its_age() {
    let cache = Cache::eager().await;
    let (old, good) = cache.publisher.push_image("app", "v1", 1).await;
    cache.until_served("app", "v1", old).await;
    cache.set_age("team/hub", "all", HOUR_MS).await;
    let (bad, platforms) = cache.publish_platforms(10, &[linux("amd64")]).await;
    cache.held_back_from(bad).await;

    cache.publisher.put_manifest("app", "v1", IMAGE, good).await;
    until(async || {
        cache.pull("app", "v1").await;
        let listed = cache.admin.report("gates/withheld").await;
        if listed["images"] == json!([]) { Ok(()) } else { Err(listed.to_string()) }
    })
    .await;

    for digest in [bad, platforms[0]] {
        assert_denied(cache.pull("app", digest).await, &["has rolled back or deleted its tag"]).await;
    }
    cache.stop().await;
}

#[tokio::test]
async fn the_removal_of_the_old_image_does_not_release_the_withheld_one() {
    let cache = Cache::eager().await;
    let (old, _) = cache.publisher.push_image("app", "v1", 1).await;
    cache.until_served("app", "v1", old).await;
    cache.set_age("team/hub", "moves", HOUR_MS).await;
    let (new, _) = cache.publisher.push_image("app", "v1", 2).await;
    cache.held_back_from(new).await;

    assert_eq!(cache.publisher.send("DELETE", &format!("/v2/app/manifests/{old}")).await.status(), 202);
    cache.evict(&[old]).await;
    assert_denied(cache.pull("app", "v1").await, &["minimum age", "gate override"]).await;
    assert_eq!(cache.admin.report("gates/withheld").await["images"][0]["digest"], json!(new));
    cache.stop().await;
}
