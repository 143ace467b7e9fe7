//! Deletes: their effect, and the cases in which they are refused.

use crate::support::{IMAGE, INDEX, Server, assert_error, descriptor, manifest, random};
use portolan_oci::Digest;
use portolan_registry::{RestoreRequest, TrashTarget};
use serde_json::json;

#[tokio::test]
async fn deleting_a_manifest_removes_its_tags_but_not_the_reverse() {
    let server = Server::start().await;
    let client = server.client(1);
    let (digest, bytes) = client.push_image("a", "one", 1).await;
    assert_eq!(client.put_manifest("a", "two", IMAGE, bytes).await.status(), 201);
    assert_eq!(client.send("DELETE", "/v2/a/manifests/one").await.status(), 202);
    assert_error(client.get("/v2/a/manifests/one").await, 404, "MANIFEST_UNKNOWN").await;
    assert_error(client.send("DELETE", "/v2/a/manifests/one").await, 404, "MANIFEST_UNKNOWN").await;
    assert_eq!(client.get(&format!("/v2/a/manifests/{digest}")).await.status(), 200);
    assert_eq!(client.send("DELETE", &format!("/v2/a/manifests/{digest}")).await.status(), 202);
    for reference in ["two", &digest.to_string()] {
        assert_error(client.get(&format!("/v2/a/manifests/{reference}")).await, 404, "MANIFEST_UNKNOWN").await;
    }
    assert_error(client.send("DELETE", &format!("/v2/a/manifests/{digest}")).await, 404, "MANIFEST_UNKNOWN").await;
    let tags: serde_json::Value = client.get("/v2/a/tags/list").await.json().await.unwrap();
    assert_eq!(tags, json!({"name": "a", "tags": []}));
    server.stop().await;
}

#[tokio::test]
async fn referenced_content_cannot_be_deleted() {
    let server = Server::start().await;
    let client = server.client(1);
    let layer = random(1, 1000);
    for blob in [b"{}", layer.as_slice()] {
        client.push_blob("a", blob).await;
    }
    let image = manifest(b"{}", &[&layer]).to_string().into_bytes();
    let index = json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": [descriptor(IMAGE, &image)]});
    let index = index.to_string().into_bytes();
    assert_eq!(client.put_manifest("a", "image", IMAGE, image.clone()).await.status(), 201);
    assert_eq!(client.put_manifest("a", "index", INDEX, index.clone()).await.status(), 201);
    let (image, index) = (Digest::sha256_of(&image), Digest::sha256_of(&index));
    let blob = format!("/v2/a/blobs/{}", Digest::sha256_of(&layer));
    let body = assert_error(client.send("DELETE", &format!("/v2/a/manifests/{image}")).await, 405, "UNSUPPORTED").await;
    assert_eq!(body.errors[0].detail, Some(json!({"referrers": [index]})));
    let body = assert_error(client.send("DELETE", &blob).await, 405, "UNSUPPORTED").await;
    assert_eq!(body.errors[0].detail, Some(json!({"referrers": [image]})));
    for digest in [index, image] {
        assert_eq!(client.send("DELETE", &format!("/v2/a/manifests/{digest}")).await.status(), 202);
    }
    // The blobs of a deleted manifest stay visible until it is removed from the trash, and can now be deleted.
    assert_eq!(client.get(&blob).await.bytes().await.unwrap(), layer);
    assert_eq!(client.send("DELETE", &blob).await.status(), 202);
    assert_error(client.get(&blob).await, 404, "BLOB_UNKNOWN").await;
    assert_error(client.send("DELETE", &blob).await, 404, "BLOB_UNKNOWN").await;

    // The trash has kept the blob.
    let target = TrashTarget::Image(format!("a@{index}").parse().unwrap());
    server.cluster.registry(1).gc.restore(&target, &RestoreRequest::default(), "").await.unwrap();
    assert_eq!(client.get("/v2/a/manifests/index").await.status(), 200);
    assert_eq!(client.get(&blob).await.bytes().await.unwrap(), layer);
    server.stop().await;
}

#[tokio::test]
async fn a_blob_deleted_in_one_repository_stays_in_another() {
    let server = Server::start().await;
    let client = server.client(1);
    let bytes = random(2, 1000);
    let digest = client.push_blob("a", &bytes).await;
    client.push_blob("b", &bytes).await;
    assert_eq!(client.send("DELETE", &format!("/v2/a/blobs/{digest}")).await.status(), 202);
    assert_error(client.get(&format!("/v2/a/blobs/{digest}")).await, 404, "BLOB_UNKNOWN").await;
    assert_eq!(client.get(&format!("/v2/b/blobs/{digest}")).await.bytes().await.unwrap(), bytes);
    server.stop().await;
}
