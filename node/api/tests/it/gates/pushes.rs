//! What a gate decides about pushes, rollbacks and restores.

use super::{admin, assert_denied, assert_entries, signed_by};
use crate::support::{IMAGE, INDEX, Server, assert_error, descriptor, header, until, until_holds};
use portolan_oci::Digest;
use portolan_registry::RegistryConfig;
use portolan_registry::config::ReadSettings;
use portolan_signing_fixtures::{CosignKey, IDENTITY, ISSUER, SIGNATURE, SignedBlob, SigstoreInstance};
use portolan_testing::{Setup, config};
use portolan_units::time::rfc3339;
use serde_json::{Value, json};

const SPDX: &str = "https://spdx.dev/Document";

#[tokio::test]
async fn only_a_signature_of_the_image_by_the_bound_signer_passes() {
    let server = Server::start().await;
    let client = admin(&server, 1);
    let (image, bytes) = client.push_image("prod/app", "old", 1).await;
    let key = client.add_gate("prod").await;
    let namesake = client.add_signer("prod/app", "release").await;
    let push = async |reference: &str| client.put_manifest("prod/app", reference, IMAGE, bytes.clone()).await;
    let state = async || client.report("signatures?image=prod/app:old").await["state"].take();
    let advice = format!("has no signature by \"release\"; sign prod/app@{image}, then push again");
    assert_denied(push("v7").await, &["gate \"prod\" refuses prod/app:v7", &advice]).await;
    assert_eq!(push("old").await.status(), 201, "the tag does not move");
    assert_eq!(client.digest_of("prod/app", "old").await, Some(image), "pulls continue");

    let other = Digest::sha256_of(b"other");
    for (signed, expected) in [
        (key.bundle(&image, SPDX), "unsigned"),
        (key.legacy(&other), "unverified"),
        (key.bundle(&other, SIGNATURE), "unverified"),
        (CosignKey::generate().bundle(&image, SIGNATURE), "unverified"),
        (SignedBlob::bundle(b"{".into()), "unverified"),
        (SignedBlob::bundle(vec![b' '; 17 << 20]), "unverified"),
        (namesake.bundle(&image, SIGNATURE), "verified"),
    ] {
        client.attach("prod/app", &image, &signed).await;
        assert_eq!(state().await, expected);
        assert_denied(push("v7").await, &["no signature by"]).await;
    }
    assert_denied(push(&format!("{image}?tag=old&tag=v7")).await, &["prod/app:v7"]).await;
    client.sign("prod/app", &image, &key).await;
    assert_entries(&server, 1, async |attempt| assert_eq!(push(&format!("v7.{attempt}")).await.status(), 201)).await;

    let removed = client.change("DELETE", "signers?prefix=prod&name=release", &Value::Null).await;
    assert_eq!(removed["gates"], json!(["prod"]));
    assert_denied(push("v8").await, &["which has been removed"]).await;
    assert_eq!(client.digest_of("prod/app", "v7.0").await, Some(image));
    server.stop().await;
}

#[tokio::test]
async fn a_refused_push_keeps_its_manifest_and_all_gates_above_it_apply() {
    let server = Server::start().await;
    let client = admin(&server, 1);
    let (index, platform) = client.push_index("prod/app", "old", 1).await;
    let stored =
        async |digest: Digest| client.get(&format!("/v2/prod/app/manifests/{digest}")).await.text().await.unwrap();
    let bytes = stored(index).await + "\n";
    let (index, key, instance) =
        (Digest::sha256_of(bytes.as_bytes()), client.add_gate("prod").await, SigstoreInstance::new("ca"));
    let keyless = json!({"issuer": ISSUER, "identity": IDENTITY, "trusted_root": instance.trusted_root()});
    client.change("PUT", "signers?prefix=&name=ci", &keyless).await;
    let requirements = json!([{"signers": ["ci"]}, {"predicate_type": SPDX, "signers": ["ci", "release"]}]);
    client.change("PUT", "gates?prefix=prod/app", &json!({"tags": "v*", "requirements": requirements})).await;
    let push = async |tag| client.put_manifest("prod/app", tag, INDEX, bytes.clone().into()).await;

    client.sign("prod/app", &platform, &key).await;
    assert_denied(push("v1").await, &["gate \"prod\" refuses", "gate \"prod/app\" refuses", SPDX]).await;
    assert_eq!((stored(index).await, client.digest_of("prod/app", "v1").await), (bytes.clone(), None));
    client.attach("prod/app", &index, &key.legacy(&index)).await;
    assert_eq!(push("stable").await.status(), 201);
    client.attach("prod/app", &index, &instance.claims().bundle(&index)).await;
    assert_denied(push("v1").await, &["no attestation of type", "by \"ci\" or \"release\"; attest"]).await;
    client.attach("prod/app", &index, &key.bundle(&index, SPDX)).await;
    assert_eq!(push("v1").await.status(), 201);
    let tags = client.report("tags?repo=prod/app&q=v1").await;
    assert_eq!([&tags["tags"][0]["signature_state"], &tags["tags"][0]["signer"]], ["verified", "ci"]);

    let stem = format!("sha256-{}", index.hex());
    let listing = |manifest: &[u8]| json!({"schemaVersion": 2, "manifests": [descriptor(IMAGE, manifest)]}).to_string();
    let image = client.get("/v2/prod/app/manifests/amd").await.text().await.unwrap();
    let referrer = instance.claims().bundle(&index);
    client.attach("prod/app", &index, &referrer).await;
    for (tag, kind, content, status) in [
        (format!("{stem}.sbom"), IMAGE, image.clone(), 403),
        (stem.clone(), INDEX, listing(image.as_bytes()), 403),
        (stem, INDEX, listing(&referrer.manifest(&index)), 201),
    ] {
        assert_eq!(client.put_manifest("prod/app", &tag, kind, content.into()).await.status(), status, "{tag}");
    }
    server.stop().await;
}

#[tokio::test]
async fn a_team_tries_a_gate_before_it_enforces_it() {
    let server = Server::start().await;
    let client = admin(&server, 1);
    let ((signed, bytes), key) =
        (client.push_image("prod/a", "0", 1).await, client.add_signer("prod", "release").await);
    for batch in 0..20 {
        let tags: Vec<String> = (0..15).map(|number| format!("tag={batch}.{number}")).collect();
        client.put_manifest("prod/a", &format!("{signed}?{}", tags.join("&")), IMAGE, bytes.clone()).await;
    }
    client.attach("prod/a", &signed, &key.legacy(&signed)).await;
    let (_, unsigned) = client.push_image("prod/b", "v1", 2).await;
    assert_error(client.get("/api/v1/gates/check?prefix=prod").await, 404, "GATE_UNFIT").await;
    let first = client.change("PUT", "gates?prefix=prod&dry_run=true", &signed_by("release")).await["check"].take();
    assert_eq!([&first["checked"], &first["failing"]], [&json!(256), &json!([])]);
    assert_eq!(client.report("gates").await["gates"], json!([]));

    let mut gate = signed_by("release");
    gate["rehearse"] = json!(true);
    let revision = client.change("PUT", "gates?prefix=prod", &gate).await["revision"].take();
    let last = client.report(&format!("gates/check?prefix=prod&after={}", first["next"].as_str().unwrap())).await;
    assert_eq!([&last["checked"], &last["failing"][0]["tag"], &last["next"]], [&json!(46), &json!("v1"), &Value::Null]);
    let response = client.put_manifest("prod/b", "v2", IMAGE, unsigned).await;
    assert_eq!(response.status(), 201);
    assert!(header(&response, "warning").contains("gate 'prod' would refuse prod/b:v2"), "{response:?}");
    for status in [200, 412] {
        let request = client.request("PUT", "/api/v1/gates?prefix=prod").header("If-Match", format!("\"{revision}\""));
        assert_eq!(request.body(signed_by("release").to_string()).send().await.unwrap().status(), status);
    }
    for wrong in
        [signed_by("nobody"), json!({"requirements": []}), json!({"tags": "v.*", "requirements": gate["requirements"]})]
    {
        assert_error(client.call("PUT", "gates?prefix=prod", &wrong).await, 400, "REQUEST_INVALID").await;
    }
    server.stop().await;
}

#[tokio::test]
async fn a_rollback_needs_the_gate_or_an_override_and_a_restore_does_not() {
    let server = Server::start().await;
    let client = admin(&server, 1);
    let (old, _) = client.push_image("prod/app", "stable", 1).await;
    let at = client.report("history?image=prod/app:stable").await["moves"][0]["at"].take();
    let at = at.as_str().unwrap();
    until_holds("the clock stands still", || rfc3339(server.cluster.registry(1).now_ms()).as_str() > at).await;
    let (new, _) = client.push_image("prod/app", "stable", 2).await;
    client.add_gate("prod").await;
    let target = format!("past-tags?image=prod/app:stable&at={at}");
    for options in ["&dry_run=true", ""] {
        let error = client.change("POST", &format!("{target}{options}"), &Value::Null).await["tags"][0]["error"].take();
        assert!(error.as_str().unwrap().contains("then roll back again"), "{error}");
    }
    assert_eq!(client.digest_of("prod/app", "stable").await, Some(new));
    let report = client.change("POST", &format!("{target}&override=outage"), &Value::Null).await;
    assert_eq!(report["tags"][0]["warnings"], json!(["gate \"prod\" is overridden for prod/app:stable"]));
    assert_eq!(client.send("DELETE", &format!("/v2/prod/app/manifests/{old}")).await.status(), 202);
    client.change("POST", "gc/restore?image=prod/app:stable", &json!({})).await;
    assert_eq!(client.digest_of("prod/app", "stable").await, Some(old));
    server.stop().await;
}

#[tokio::test]
async fn an_unreachable_signature_is_neither_a_pass_nor_a_refusal() {
    let reads = ReadSettings { holder_wait_ms: 100, ..config().reads };
    let server =
        Server::with(Setup { nodes: 3, registry: RegistryConfig { reads, ..config() }, ..Setup::default() }).await;
    let (client, far) = (admin(&server, 1), admin(&server, 3));
    let region = client.report("cluster").await["nodes"][2]["region"].take();
    client.change("PUT", "repos?prefix=prod", &json!({"regions": {"never_outside": [region]}})).await;
    let ((image, bytes), key) = (far.push_image("prod/app", "old", 1).await, client.add_gate("prod").await);
    far.sign("prod/app", &image, &key).await;
    server.cluster.cut(3);
    until(async || match client.report("signatures?image=prod/app:old").await["state"].take() {
        state if state == "unknown" => Ok(()),
        state => panic!("{state}"),
    })
    .await;
    let response = client.put_manifest("prod/app", "v1", IMAGE, bytes.clone()).await;
    assert_eq!(header(&response, "retry-after"), "2");
    assert!(assert_error(response, 503, "UNAVAILABLE").await.errors[0].message.contains("cannot be read now"));
    server.cluster.heal(3);
    crate::support::until_status(reqwest::StatusCode::CREATED, || {
        client.put_manifest("prod/app", "v1", IMAGE, bytes.clone())
    })
    .await;
    server.stop().await;
}
