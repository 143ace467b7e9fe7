//! Pushes with the requests that common clients send.

use crate::support::{ADMIN_TOKEN, IMAGE, INDEX, Server, assert_error, descriptor, header, location, manifest, random};
use portolan_oci::{Algorithm, Digest};
use portolan_testing::Setup;
use serde_json::json;

#[tokio::test]
async fn an_image_is_pulled_exactly_as_it_was_pushed() {
    let server = Server::start().await;
    let client = server.client(1);
    let (config, layer) = (b"{}".to_vec(), random(1, 100_000));
    // The sequence of skopeo: check, start, stream, finish.
    for blob in [&config, &layer] {
        let digest = Digest::sha256_of(blob).to_string();
        assert_error(client.get(&format!("/v2/a/b/blobs/{digest}")).await, 404, "BLOB_UNKNOWN").await;
        let session = client.begin("a/b").await;
        let patched = client.patch(&session, None, blob.clone()).await;
        assert_eq!(patched.status(), 202);
        assert_eq!(header(&patched, "Range"), format!("0-{}", blob.len() - 1));
        assert!(!header(&patched, "Docker-Upload-UUID").is_empty());
        let put = client.finish(&header(&patched, "Location"), &digest).await;
        assert_eq!(put.status(), 201);
        assert_eq!(header(&put, "Docker-Content-Digest"), digest);
        assert_eq!(header(&put, "Location"), format!("/v2/a/b/blobs/{digest}"));
        let head = client.send("HEAD", &format!("/v2/a/b/blobs/{digest}")).await;
        assert_eq!((head.status().as_u16(), header(&head, "Content-Length")), (200, blob.len().to_string()));
    }
    // Unusual whitespace shows whether the node stores the exact bytes.
    let bytes = format!("  {}\n", manifest(&config, &[&layer])).into_bytes();
    let digest = Digest::sha256_of(&bytes).to_string();
    let put = client.put_manifest("a/b", "v1", IMAGE, bytes.clone()).await;
    assert_eq!((put.status().as_u16(), header(&put, "Docker-Content-Digest")), (201, digest.clone()));
    for reference in ["v1", &digest] {
        let response = client.get(&format!("/v2/a/b/manifests/{reference}")).await;
        assert_eq!(response.status(), 200);
        assert_eq!(header(&response, "Content-Type"), IMAGE);
        assert_eq!(header(&response, "Docker-Content-Digest"), digest);
        assert_eq!(header(&response, "ETag"), format!("\"{digest}\""));
        assert_eq!(response.bytes().await.unwrap(), bytes);
        let head = client.send("HEAD", &format!("/v2/a/b/manifests/{reference}")).await;
        assert_eq!(header(&head, "Content-Length"), bytes.len().to_string());
    }
    let response = client.get(&format!("/v2/a/b/blobs/{}", Digest::sha256_of(&layer))).await;
    assert_eq!(header(&response, "Content-Length"), layer.len().to_string());
    assert_eq!(response.bytes().await.unwrap(), layer);
    server.stop().await;
}

#[tokio::test]
async fn an_index_can_be_pushed_with_several_tags() {
    let server = Server::start().await;
    let client = server.client(1);
    let (_, one) = client.push_image("a", "one", 1).await;
    let (_, two) = client.push_image("a", "two", 2).await;
    let index = json!({
        "schemaVersion": 2, "mediaType": INDEX,
        "manifests": [descriptor(IMAGE, &one), descriptor(IMAGE, &two)],
    });
    let bytes = index.to_string().into_bytes();
    let digest = Digest::sha256_of(&bytes);
    let put = client.put_manifest("a", &format!("{digest}?tag=x&tag=y"), INDEX, bytes.clone()).await;
    assert_eq!(put.status(), 201);
    let tags: Vec<_> = put.headers().get_all("OCI-Tag").iter().collect();
    assert_eq!(tags, ["x", "y"]);
    for tag in ["x", "y"] {
        assert_eq!(client.get(&format!("/v2/a/manifests/{tag}")).await.bytes().await.unwrap(), bytes);
    }
    server.stop().await;
}

#[tokio::test]
async fn large_manifests_are_stored_unchanged() {
    let server = Server::start().await;
    let client = server.client(1);
    let config = b"{}".to_vec();
    client.push_blob("a", &config).await;
    let mut image = manifest(&config, &[]);
    for length in [20_000, 300_000, 3_000_000] {
        // A field that the node ignores, because the length of annotations is limited.
        image["x-padding"] = json!("p".repeat(length));
        let bytes = image.to_string().into_bytes();
        assert_eq!(client.put_manifest("a", "big", IMAGE, bytes.clone()).await.status(), 201, "{length}");
        assert_eq!(client.get("/v2/a/manifests/big").await.bytes().await.unwrap(), bytes, "{length}");
    }
    server.stop().await;
}

/// The hash algorithm of an upload in progress, from the state file at its owner.
fn hash_algorithm(server: &Server, session: &str) -> Algorithm {
    let (owner, id) = session.rsplit('/').next().unwrap().split_once('.').unwrap();
    let folder = server.cluster.folder(owner.parse().unwrap()).join("uploads").join(id);
    let state = std::fs::read(folder.join("state")).unwrap();
    assert!(state.starts_with(b"PNEW1"), "unknown state format");
    if state[5] == 0 { Algorithm::Sha256 } else { Algorithm::Sha512 }
}

#[tokio::test]
async fn an_upload_hashes_its_bytes_with_the_requested_algorithm() {
    use Algorithm::{Sha256, Sha512};
    let mut server = Server::with(Setup { nodes: 2, ..Setup::default() }).await;
    // The first node forwards uploads below `bound` to the second.
    let settings = json!({"regions": {"never_outside": ["r2"]}}).to_string();
    let set = server.client(1).request("PUT", "/api/v1/repos?prefix=bound").bearer_auth("s3cret").body(settings);
    assert_eq!(set.send().await.unwrap().status(), 200);
    let bytes = random(3, 50_000);
    let missing = Digest::of(Sha512, b"nowhere");
    let cases = [
        (String::new(), Sha256),
        ("?digest-algorithm=sha256".to_owned(), Sha256),
        ("?digest-algorithm=sha512".to_owned(), Sha512),
        (format!("?digest={missing}"), Sha512),
        (format!("?mount={missing}&from=a"), Sha512),
        (format!("?mount={missing}&from=NONE"), Sha512),
        (format!("?digest={missing}&digest-algorithm=sha256"), Sha256),
    ];
    let mut sessions = Vec::new();
    for (index, (query, algorithm)) in cases.iter().enumerate() {
        for repo in ["a", "bound/a"] {
            let client = server.client(1);
            let started = client.send("POST", &format!("/v2/{repo}/blobs/uploads/{query}")).await;
            assert_eq!(started.status(), 202, "{query}");
            let session = location(&started);
            assert_eq!(hash_algorithm(&server, &session), *algorithm, "{query} of {repo}");
            assert_eq!(client.patch(&session, None, bytes[..20_000 + index].to_vec()).await.status(), 202);
            sessions.push((repo, session, index));
        }
    }
    // Each upload continues after a restart of its owner, at either node, and accepts a digest of either algorithm.
    server.restart(1).await;
    server.restart(2).await;
    for (repo, session, index) in sessions {
        let client = server.client(1 + index % 2);
        assert_eq!(client.patch(&session, None, bytes[20_000 + index..].to_vec()).await.status(), 202, "{session}");
        let digest = Digest::of(Algorithm::ALL[index % 2], &bytes).to_string();
        assert_eq!(client.finish(&session, &digest).await.status(), 201, "{session}");
        assert_eq!(client.get(&format!("/v2/{repo}/blobs/{digest}")).await.bytes().await.unwrap(), bytes);
    }
    assert_error(
        server.client(1).send("POST", "/v2/a/blobs/uploads/?digest-algorithm=md5").await,
        400,
        "DIGEST_INVALID",
    )
    .await;
    server.stop().await;
}

#[tokio::test]
async fn a_mount_requires_a_repository_that_shows_the_blob() {
    let server = Server::start().await;
    let client = server.client(1);
    let bytes = random(4, 1000);
    let digest = client.push_blob("a", &bytes).await;
    // The existence of a blob in another repository must not leak.
    assert_error(client.get(&format!("/v2/b/blobs/{digest}")).await, 404, "BLOB_UNKNOWN").await;
    let mounted = client.send("POST", &format!("/v2/b/blobs/uploads/?mount={digest}&from=a")).await;
    assert_eq!(mounted.status(), 201);
    assert_eq!(header(&mounted, "Location"), format!("/v2/b/blobs/{digest}"));
    assert_eq!(client.get(&format!("/v2/b/blobs/{digest}")).await.bytes().await.unwrap(), bytes);
    // Without a source, the node searches all repositories that the caller may read.
    let found = client.send("POST", &format!("/v2/c/blobs/uploads/?mount={digest}")).await;
    assert_eq!((found.status().as_u16(), header(&found, "Location")), (201, format!("/v2/c/blobs/{digest}")));
    let missing = Digest::sha256_of(b"nowhere");
    // If a mount is not possible for any reason, the node starts an upload.
    for query in [
        format!("mount={digest}&from=e"),
        format!("mount={digest}&from="),
        format!("mount={digest}&from=Org/Model-GGUF"),
        format!("mount={digest}&from={}", "a".repeat(300)),
        format!("mount={missing}&from=a"),
        format!("mount={missing}"),
        "mount=&from=a".into(),
        "mount=blake3:00&from=a".into(),
        "from=a".into(),
    ] {
        let other = client.send("POST", &format!("/v2/d/blobs/uploads/?{query}")).await;
        assert_eq!(other.status(), 202, "{query}");
        assert!(header(&other, "Location").starts_with("/v2/d/blobs/uploads/1."), "{query}");
    }
    server.stop().await;
}

#[tokio::test]
async fn a_mount_takes_no_blob_out_of_never_outside() {
    let server = Server::start().await;
    let client = server.client(1);
    let admin = client.with_token(ADMIN_TOKEN);
    let cluster = admin.report_until("cluster", |report| report["nodes"][0]["region"].is_string()).await;
    let policy = json!({"regions": {"never_outside": [cluster["nodes"][0]["region"]]}});
    admin.change("PUT", "repos?prefix=legal", &policy).await;
    let bytes = random(5, 1000);
    let digest = client.push_blob("legal/app", &bytes).await;
    let mount =
        async |repo: &str, query: &str| client.send("POST", &format!("/v2/{repo}/blobs/uploads/?mount={query}")).await;
    let from_legal = format!("{digest}&from=legal/app");

    assert_eq!(mount("legal/other", &from_legal).await.status(), 201);

    // Clients would upload the blob after an error status, so the error is the response to their bytes.
    let refused = mount("team/app", &from_legal).await;
    assert_eq!(refused.status(), 202);
    let session = header(&refused, "Location");
    let error = assert_error(client.patch(&session, None, bytes.clone()).await, 403, "DENIED").await;
    assert!(error.errors[0].message.starts_with("the blobs of legal/app must stay in"), "{error:?}");
    assert_error(client.finish(&session, &digest.to_string()).await, 403, "DENIED").await;

    // Without a source, or with one that lacks the blob, the client has its bytes from elsewhere.
    for query in [digest.to_string(), format!("{digest}&from=legal/empty")] {
        let started = mount("team/app", &query).await;
        assert_eq!(started.status(), 202, "{query}");
        assert!(header(&started, "Location").starts_with("/v2/team/app/blobs/uploads/1."), "{query}");
    }
    assert_eq!(client.send("HEAD", &format!("/v2/team/app/blobs/{digest}")).await.status(), 404);

    client.push_blob("base", &bytes).await;
    assert_eq!(mount("team/app", &from_legal).await.status(), 201);
    server.stop().await;
}

#[tokio::test]
async fn a_push_moves_the_tag_and_keeps_the_old_manifest() {
    let server = Server::start().await;
    let client = server.client(1);
    let (one, bytes) = client.push_image("a", "t", 1).await;
    assert_eq!(client.put_manifest("a", "t", IMAGE, bytes).await.status(), 201);
    assert_eq!(header(&client.get("/v2/a/manifests/t").await, "Docker-Content-Digest"), one.to_string());
    let (two, _) = client.push_image("a", "t", 2).await;
    assert_eq!(header(&client.get("/v2/a/manifests/t").await, "Docker-Content-Digest"), two.to_string());
    assert_eq!(client.get(&format!("/v2/a/manifests/{one}")).await.status(), 200);
    server.stop().await;
}
