//! Conditional requests, and HEAD responses with the same headers as those of GET.

use crate::raw::{RawResponse, exchange, request};
use crate::support::{ADMIN_TOKEN, IMAGE, INDEX, Server, assert_error, descriptor, header, manifest};
use portolan_oci::Digest;
use portolan_testing::Setup;
use serde_json::{Value, json};
use std::net::SocketAddr;

async fn send(port: SocketAddr, method: &str, target: &str, headers: &[(&str, &str)]) -> RawResponse {
    exchange(port, &request(method, target, headers, b"")).await.unwrap_or_else(|| panic!("{method} {target}"))
}

#[tokio::test]
async fn head_returns_the_same_headers_as_get() {
    let server = Server::start().await;
    let client = server.client(1);
    let (image, bytes) = client.push_image("a", "t", 1).await;
    let index = json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": [descriptor(IMAGE, &bytes)]});
    client.put_manifest("a", "index", INDEX, index.to_string().into_bytes()).await;
    let blob = client.push_blob("a", b"abc").await;
    let empty = client.push_blob("a", b"").await;
    let session = client.begin("a").await;
    let targets = [
        ("/v2/".to_owned(), 200),
        ("/v2/a/manifests/t".to_owned(), 200),
        ("/v2/a/manifests/index".to_owned(), 200),
        (format!("/v2/a/manifests/{image}"), 200),
        (format!("/v2/a/blobs/{blob}"), 200),
        (format!("/v2/a/blobs/{empty}"), 200),
        ("/v2/a/tags/list?n=1".to_owned(), 200),
        ("/v2/_catalog".to_owned(), 200),
        (format!("/v2/a/referrers/{image}?artifactType=x/y"), 200),
        ("/api/v1/cluster".to_owned(), 200),
        (session, 204),
        ("/v2/a/manifests/none".to_owned(), 404),
        (format!("/v2/a/blobs/{}", Digest::sha256_of(b"nowhere")), 404),
        ("/v2/UPPER/tags/list".to_owned(), 400),
        ("/nowhere".to_owned(), 404),
    ];
    for (target, status) in targets {
        let port = server.ports(1).public;
        let (get, head) = (send(port, "GET", &target, &[]).await, send(port, "HEAD", &target, &[]).await);
        assert_eq!((get.status, head.status), (status, status), "{target}");
        assert!(head.body.is_empty(), "{target}: a body for HEAD");
        let comparable_headers = |response: &RawResponse| {
            // Only GET opens the blob and knows its source. The other headers differ in every request.
            let excluded = ["date", "x-request-id", "portolan-source"];
            let mut headers: Vec<_> =
                response.headers.iter().filter(|(name, _)| !excluded.contains(&name.as_str())).cloned().collect();
            headers.sort();
            // The cluster report contains counters, so its length varies. A 204 response has no length, but hyper adds
            // one in the response to HEAD.
            if target.starts_with("/api/") || response.status == 204 {
                headers.retain(|(name, _)| name != "content-length");
            }
            headers
        };
        assert_eq!(comparable_headers(&get), comparable_headers(&head), "{target}");
        if status == 200 && !target.starts_with("/api/") {
            assert_eq!(head.header("Content-Length"), Some(get.body.len().to_string().as_str()), "{target}");
        }
    }
    server.stop().await;
}

#[tokio::test]
async fn if_none_match_gets_304_only_for_the_same_content() {
    let server = Server::start().await;
    let client = server.client(1);
    let (image, _) = client.push_image("a", "t", 1).await;
    let blob = client.push_blob("a", b"abc").await;
    let other = Digest::sha256_of(b"other");
    let (by_tag, by_digest) = ("/v2/a/manifests/t".to_owned(), format!("/v2/a/manifests/{image}"));
    for (target, digest) in [(by_tag, image), (by_digest, image), (format!("/v2/a/blobs/{blob}"), blob)] {
        let cases = [
            (format!("\"{digest}\""), 304),
            (format!("W/\"{digest}\""), 304),
            (digest.to_string(), 304),
            (format!("\"{other}\", \"{digest}\""), 304),
            ("*".to_owned(), 304),
            (format!("\"{other}\""), 200),
            ("\"\"".to_owned(), 200),
            (String::new(), 200),
        ];
        for (condition, status) in cases {
            for method in ["GET", "HEAD"] {
                let headers = [("If-None-Match", condition.as_str())];
                let response = send(server.ports(1).public, method, &target, &headers).await;
                assert_eq!(response.status, status, "{method} {target} {condition}");
                assert_eq!(response.header("ETag"), Some(format!("\"{digest}\"").as_str()), "{target} {condition}");
                assert_eq!(response.header("Docker-Content-Digest"), Some(digest.to_string().as_str()));
                assert!(status == 200 || response.body.is_empty(), "{target} {condition}");
            }
        }
    }
    // `*` does not match content that does not exist.
    let missing = send(server.ports(1).public, "GET", &format!("/v2/b/blobs/{blob}"), &[("If-None-Match", "*")]).await;
    assert_eq!((missing.status, missing.code().as_str()), (404, "BLOB_UNKNOWN"));
    server.stop().await;
}

#[tokio::test]
async fn a_push_takes_effect_only_if_its_condition_holds() {
    for level in [1, 2] {
        let server = Server::with(Setup { level, ..Setup::default() }).await;
        let client = server.client(1);
        client.push_blob("a", b"{}").await;
        let body = |name: &str| {
            let mut image = manifest(b"{}", &[]);
            image["annotations"] = json!({ "name": name });
            image.to_string().into_bytes()
        };
        let digest = |name: &str| Digest::sha256_of(&body(name));
        let (one, two) = (digest("one"), digest("two"));
        let fresh = digest("fresh").to_string();
        // Content, reference, condition and expected status of a push.
        let cases = [
            ("one", "t", "If-Match", "*".to_owned(), 412),
            ("one", "t", "If-Match", format!("\"{one}\""), 412),
            ("one", "t", "If-None-Match", "*".to_owned(), 201),
            ("one", "t", "If-None-Match", "*".to_owned(), 412),
            ("two", "t", "If-None-Match", format!("\"{one}\""), 412),
            ("two", "t", "If-Match", format!("\"{two}\""), 412),
            ("two", "t", "If-Match", format!("W/\"{one}\""), 412),
            ("two", "t", "If-Match", "\"something\"".to_owned(), 412),
            ("two", "t", "If-Match", format!("\"{two}\", \"{one}\""), 201),
            ("one", "t", "If-Match", "*".to_owned(), 201),
            ("two", "t", "If-None-Match", format!("W/\"{two}\""), 201),
            ("fresh", fresh.as_str(), "If-Match", "*".to_owned(), 412),
            ("fresh", fresh.as_str(), "If-None-Match", "*".to_owned(), 201),
            ("fresh", fresh.as_str(), "If-None-Match", "*".to_owned(), 412),
        ];
        for (name, reference, header, value, status) in cases {
            let before = client.get("/v2/a/manifests/t").await.bytes().await.unwrap();
            let put = client.request("PUT", &format!("/v2/a/manifests/{reference}")).header("Content-Type", IMAGE);
            let response = put.header(header, &value).body(body(name)).send().await.unwrap();
            if status == 412 {
                assert_error(response, 412, "PRECONDITION_FAILED").await;
                assert_eq!(client.get("/v2/a/manifests/t").await.bytes().await.unwrap(), before, "{name} {value}");
            } else {
                assert_eq!(response.status(), status, "level {level}: {name} {header}: {value}");
            }
        }
        server.stop().await;
    }
}

#[tokio::test]
async fn if_range_applies_a_range_only_to_the_same_content() {
    let server = Server::start().await;
    let client = server.client(1);
    let blob = client.push_blob("a", b"abcdef").await;
    let target = format!("/v2/a/blobs/{blob}");
    let etag = format!("\"{blob}\"");
    let weak = format!("W/{etag}");
    let cases = [
        (None, "bytes=2-3", 206, "cd"),
        (Some(etag.as_str()), "bytes=2-3", 206, "cd"),
        (Some(&etag), "bytes=-1", 206, "f"),
        (Some("\"other\""), "bytes=2-3", 200, "abcdef"),
        // A weak tag and a date are not exact enough for a range (RFC 9110, section 13.1.5).
        (Some(&weak), "bytes=2-3", 200, "abcdef"),
        (Some("Wed, 21 Oct 2015 07:28:00 GMT"), "bytes=2-3", 200, "abcdef"),
        // If the condition fails, the range is ignored, even an invalid one.
        (Some("\"other\""), "bytes=9-", 200, "abcdef"),
        (Some("\"other\""), "nonsense", 200, "abcdef"),
        (None, "bytes=0-", 206, "abcdef"),
        (None, "bytes=5-99", 206, "f"),
    ];
    for (condition, range, status, body) in cases {
        let headers: Vec<(&str, &str)> =
            [Some(("Range", range)), condition.map(|tag| ("If-Range", tag))].into_iter().flatten().collect();
        let response = send(server.ports(1).public, "GET", &target, &headers).await;
        assert_eq!((response.status, response.body.as_slice()), (status, body.as_bytes()), "{headers:?}");
        assert_eq!(response.header("Content-Range").is_some(), status == 206, "{headers:?}");
        assert_eq!(response.header("Accept-Ranges"), Some("bytes"));
    }
    // `If-None-Match` takes precedence over `Range`, and HEAD ignores ranges.
    let both = [("Range", "bytes=0-0"), ("If-None-Match", etag.as_str())];
    assert_eq!(send(server.ports(1).public, "GET", &target, &both).await.status, 304);
    let head = send(server.ports(1).public, "HEAD", &target, &[("Range", "bytes=9-")]).await;
    assert_eq!((head.status, head.header("Content-Length")), (200, Some("6")));
    server.stop().await;
}

#[tokio::test]
async fn of_two_changes_of_access_that_have_read_the_same_settings_one_is_refused() {
    let server = Server::start().await;
    let client = server.client(1).with_token(ADMIN_TOKEN);

    for days in [1_u64, 3, 5, 7] {
        let etag = header(&client.get("/api/v1/access").await, "ETag");
        let put = async |days: u64| {
            let wanted = json!({ "mode": "open", "cut_off_limit_ms": days * 86_400_000 });
            let request = client.request("PUT", "/api/v1/access").header("If-Match", &etag).json(&wanted);
            request.send().await.unwrap().status().as_u16()
        };

        let statuses = tokio::join!(put(days), put(days + 1));
        assert!(matches!(statuses, (200, 412) | (412, 200)), "{statuses:?}");
    }
    server.stop().await;
}

#[tokio::test]
async fn the_description_declares_the_etag_of_each_setting() {
    let server = Server::start().await;
    let client = server.client(1).with_token(ADMIN_TOKEN);
    let description: Value = client.get("/api/v1/openapi.json").await.json().await.unwrap();

    for (noun, query) in [
        ("access", ""),
        ("bandwidth", ""),
        ("encryption", "?brief=true"),
        ("lifecycle", "?prefix=team"),
        ("repos", "?prefix=team"),
        ("voters", ""),
    ] {
        let path = format!("/api/v1/{noun}");
        assert!(client.get(&format!("{path}{query}")).await.headers().contains_key("etag"), "{noun}");
        assert!(description["paths"][&path]["get"]["responses"]["200"]["headers"]["ETag"].is_object(), "{noun}");
    }
    server.stop().await;
}
