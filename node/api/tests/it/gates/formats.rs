//! Signatures of Notation, legacy attestations, and signatures among many attestations.

use super::{admin, assert_denied, release, signed_by};
use crate::support::{Client, IMAGE, Server, descriptor, until};
use portolan_oci::Digest;
use portolan_signing_fixtures::notation::{ARTIFACT_TYPE, ENVELOPES, NotationKey, SUBJECT};
use portolan_units::time::now_ms;
use serde_json::{Value, json};

const TESTED: &str = "https://example.org/tested/v1";

/// Pushes the blobs of a manifest with one layer to `dev`, and returns that manifest.
async fn listing(client: &Client, media_type: &str, layer: &[u8]) -> Value {
    client.push_blob("dev", b"{}").await;
    client.push_blob("dev", layer).await;
    let config = descriptor("application/vnd.oci.empty.v1+json", b"{}");
    json!({"schemaVersion": 2, "mediaType": IMAGE, "config": config, "layers": [descriptor(media_type, layer)]})
}

/// Notation 1 gives the type as that of the configuration.
async fn attach_envelope(client: &Client, image: &[u8], media_type: &str, envelope: &[u8]) {
    let mut manifest = listing(client, media_type, envelope).await;
    (manifest["config"]["mediaType"], manifest["subject"]) = (json!(ARTIFACT_TYPE), descriptor(IMAGE, image));
    let bytes = manifest.to_string().into_bytes();
    assert_eq!(client.put_manifest("dev", &Digest::sha256_of(&bytes).to_string(), IMAGE, bytes).await.status(), 201);
}

async fn state(client: &Client, image: &str) -> Value {
    client.report(&format!("signatures?image={image}")).await["state"].take()
}

#[tokio::test]
async fn a_signature_of_notation_passes_a_gate_until_its_certificate_ends() {
    let server = Server::start().await;
    let (client, root) = (admin(&server, 1), NotationKey::authority("root").self_signed());
    let (pem, authority) = (root.certificate().pem(), NotationKey::for_timestamps("ES256").below(&root));
    let signer = json!({"certificates": pem, "subjects": [SUBJECT], "timestamp_ca": pem});
    client.change("PUT", "signers?prefix=&name=release", &signer).await;
    client.change("PUT", "gates?prefix=prod", &signed_by("release")).await;
    let (plain, stamped) = (client.push_image("dev", "plain", 1).await, client.push_image("dev", "stamped", 2).await);
    attach_envelope(&client, &stamped.1, ENVELOPES[1], b"malformed").await;
    let mut lifetime_ms = 1_000;
    // A busy machine needs a longer certificate.
    until(async || {
        lifetime_ms *= 2;
        let key = NotationKey::new("release", "ES256").until(now_ms() + lifetime_ms).below(&root);
        let claims = [(&stamped.1, key.claims(&stamped.0).stamped_by(&authority)), (&plain.1, key.claims(&plain.0))];
        for ((image, claims), kind) in claims.into_iter().zip(ENVELOPES) {
            attach_envelope(&client, image, kind, &claims.envelope(kind)).await;
        }
        let response = client.call("POST", "promote", &release(&[("dev:plain", "prod:v1")])).await;
        if response.status().is_success() { Ok(()) } else { Err(response.text().await.unwrap()) }
    })
    .await;
    until(async || if state(&client, "prod:v1").await == "unverified" { Ok(()) } else { Err("verified".to_owned()) })
        .await;
    assert_denied(client.call("POST", "promote", &release(&[("dev:plain", "prod:v2")])).await, &["has no signature"])
        .await;
    client.change("POST", "promote", &release(&[("dev:stamped", "prod:v2")])).await;
    let failing = client.report("gates/check?prefix=prod").await["failing"].take();
    assert!(failing[0]["tag"] == "v1" && failing[1].is_null(), "{failing}");
    server.stop().await;
}

#[tokio::test]
async fn a_legacy_attestation_satisfies_a_gate_and_is_no_signature() {
    let server = Server::start().await;
    let client = admin(&server, 1);
    let (key, (image, _)) = (client.add_signer("", "ci").await, client.push_image("dev", "v1", 1).await);
    client
        .change("PUT", "gates?prefix=prod", &json!({"requirements": [{"predicate_type": TESTED, "signers": ["ci"]}]}))
        .await;
    for (attested, expected) in [(Digest::sha256_of(b"other"), 403), (image, 200)] {
        let envelope = key.legacy_attestation(&attested, TESTED);
        let manifest = listing(&client, "application/vnd.dsse.envelope.v1+json", &envelope).await.to_string();
        client.put_manifest("dev", &format!("sha256-{}.att", image.hex()), IMAGE, manifest.into()).await;
        assert_eq!(client.call("POST", "promote", &release(&[("dev:v1", "prod:v1")])).await.status(), expected);
    }
    assert_eq!(state(&client, "prod:v1").await, "unsigned");
    server.stop().await;
}

#[tokio::test]
async fn nightly_attestations_hide_no_signature_and_a_cut_list_is_not_unsigned() {
    let server = Server::start().await;
    let client = admin(&server, 1);
    let (key, (image, _)) = (client.add_signer("", "ci").await, client.push_image("dev", "v1", 1).await);
    let signature = key.legacy(&image);
    client.attach("dev", &image, &signature).await;
    for _ in 0..130 {
        client.attach("dev", &image, &key.bundle(&image, TESTED)).await;
    }
    assert_eq!(state(&client, "dev:v1").await, "verified");
    assert_eq!(
        client.send("DELETE", &format!("/v2/dev/manifests/{}", signature.reference(&image))).await.status(),
        202
    );
    assert_eq!(state(&client, "dev:v1").await, "unverified");
    server.stop().await;
}
