//! Pulls: ranges, conditions, mirrors.

use crate::support::{IMAGE, Server, assert_error, header, random};
use portolan_testing::plain_http::http_builder;

#[tokio::test]
async fn ranges_are_honoured_ignored_or_refused() {
    let server = Server::start().await;
    let client = server.client(1);
    let bytes = random(1, 1_000_000);
    let digest = client.push_blob("a", &bytes).await;
    let target = format!("/v2/a/blobs/{digest}");
    let cases = [
        ("bytes=0-0", 206, Some(0..1)),
        ("bytes=10-19", 206, Some(10..20)),
        ("bytes=262143-262145", 206, Some(262_143..262_146)),
        ("bytes=999990-", 206, Some(999_990..1_000_000)),
        ("bytes=-10", 206, Some(999_990..1_000_000)),
        ("bytes=-2000000", 206, Some(0..1_000_000)),
        ("bytes=999999-2000000", 206, Some(999_999..1_000_000)),
        ("lines=1-2", 200, Some(0..1_000_000)),
        ("bytes=1000000-", 416, None),
        ("bytes=-0", 416, None),
        ("bytes=99999999999999999999-", 416, None),
        ("bytes=999990-99999999999999999999", 206, Some(999_990..1_000_000)),
        ("bytes=9-5", 416, None),
        ("bytes=x", 416, None),
    ];
    for (range, status, expected) in cases {
        let response = client.request("GET", &target).header("Range", range).send().await.unwrap();
        assert_eq!(response.status(), status, "{range}");
        let Some(expected) = expected else {
            // A malformed range is refused before the node looks up the size of the blob.
            if let Some(size) = response.headers().get("Content-Range") {
                assert_eq!(size, "bytes */1000000", "{range}");
            }
            assert_error(response, status, "RANGE_INVALID").await;
            continue;
        };
        if status == 206 {
            let content_range = format!("bytes {}-{}/1000000", expected.start, expected.end - 1);
            assert_eq!(header(&response, "Content-Range"), content_range, "{range}");
        }
        assert_eq!(header(&response, "Content-Length"), expected.len().to_string(), "{range}");
        assert_eq!(response.bytes().await.unwrap(), bytes[expected], "{range}");
    }
    let other = client.request("GET", &target).header("Range", "bytes=0-0").header("If-Range", "\"x\"");
    assert_eq!(other.send().await.unwrap().status(), 200);
    server.stop().await;
}

#[tokio::test]
async fn if_none_match_avoids_a_transfer() {
    let server = Server::start().await;
    let client = server.client(1);
    let (digest, _) = client.push_image("a", "t", 1).await;
    let blob = client.push_blob("a", b"x").await;
    for (target, tag) in [
        ("/v2/a/manifests/t".to_owned(), digest),
        (format!("/v2/a/manifests/{digest}"), digest),
        (format!("/v2/a/blobs/{blob}"), blob),
    ] {
        for (condition, status) in [(format!("\"{tag}\""), 304), ("\"other\"".to_owned(), 200)] {
            let response = client.request("GET", &target).header("If-None-Match", &condition).send().await.unwrap();
            assert_eq!(response.status(), status, "{target} {condition}");
            assert_eq!(header(&response, "Docker-Content-Digest"), tag.to_string());
        }
    }
    server.stop().await;
}

#[tokio::test]
async fn every_response_has_the_api_version_and_a_request_id() {
    let server = Server::start().await;
    let client = server.client(1);
    for target in ["/v2/", "/v2", "/v2/a/manifests/none"] {
        let response = client.get(target).await;
        assert_eq!(header(&response, "Docker-Distribution-Api-Version"), "registry/2.0", "{target}");
        assert_eq!(header(&response, "X-Request-Id").len(), 26, "{target}");
    }
    assert_eq!(client.get("/v2/").await.status(), 200);
    let named = client.request("GET", "/v2/").header("X-Request-Id", "mine-1").send().await.unwrap();
    assert_eq!(header(&named, "X-Request-Id"), "mine-1");
    let long = "x".repeat(200);
    let renamed = client.request("GET", "/v2/").header("X-Request-Id", long).send().await.unwrap();
    assert_eq!(header(&renamed, "X-Request-Id").len(), 26);
    // The header would claim that the registry looked in that namespace (distribution-spec, "Registry proxying").
    let (_, bytes) = client.push_image("library/b", "t", 1).await;
    let response =
        client.request("GET", "/v2/library/b/manifests/t?ns=docker.io").header("Accept", IMAGE).send().await.unwrap();
    assert_eq!(response.headers().get("OCI-Namespace"), None);
    assert_eq!(response.bytes().await.unwrap(), bytes);
    server.stop().await;
}

#[tokio::test]
async fn pulls_work_over_http2_without_tls() {
    let server = Server::start().await;
    let bytes = random(2, 3_000_000);
    let digest = server.client(1).push_blob("a", &bytes).await;
    let http = http_builder().http2_prior_knowledge().build().unwrap();
    let response = http.get(format!("http://{}/v2/a/blobs/{digest}", server.ports(1).public)).send().await.unwrap();
    assert_eq!(response.version(), reqwest::Version::HTTP_2);
    assert_eq!(response.bytes().await.unwrap(), bytes);
    server.stop().await;
}
