//! Several ranges of a blob in one request: each is a verified part of the response, wherever the bytes are stored.

use crate::raw::{exchange, request};
use crate::support::{Client, Server, assert_error, header, random, until};
use portolan_oci::Digest;
use portolan_registry::RegistryConfig;
use portolan_registry::config::LimitSettings;
use portolan_testing::Setup;
use portolan_testing::plain_http::http_builder;
use reqwest::Response;
use serde_json::json;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// Unit in which a blob is read and verified, in bytes.
const CHUNK: usize = 256 << 10;

async fn get_ranges(client: &Client, target: &str, ranges: &str) -> Response {
    client.request("GET", target).header("Range", format!("bytes={ranges}")).send().await.unwrap()
}

/// The range and the bytes of each part of a response.
async fn parts(response: Response) -> Vec<(String, Vec<u8>)> {
    let kind = header(&response, "Content-Type");
    let boundary = kind.strip_prefix("multipart/byteranges; boundary=").unwrap_or_else(|| panic!("{kind}"));
    let length = header(&response, "Content-Length");
    // A response with several parts must not have this header (RFC 9110, section 15.3.7.2).
    assert_eq!(response.headers().get("Content-Range"), None);
    let body = response.bytes().await.unwrap();
    assert_eq!(length, body.len().to_string());
    let end = format!("\r\n--{boundary}--\r\n");
    let delimiter = format!("\r\n--{boundary}\r\n");
    let mut rest = &body.strip_suffix(end.as_bytes()).unwrap()[delimiter.len() - 2..];
    let mut parts = Vec::new();
    loop {
        let find = |pattern: &[u8]| rest.windows(pattern.len()).position(|window| window == pattern);
        let next = find(delimiter.as_bytes());
        let part = &rest[..next.unwrap_or(rest.len())];
        let head = find(b"\r\n\r\n").unwrap();
        let (head, bytes) = (std::str::from_utf8(&part[..head]).unwrap(), &part[head + 4..]);
        let range = head.strip_prefix("Content-Type: application/octet-stream\r\nContent-Range: bytes ").unwrap();
        parts.push((range.to_owned(), bytes.to_vec()));
        let Some(next) = next else { return parts };
        rest = &rest[next + delimiter.len()..];
    }
}

fn expected_parts(bytes: &[u8], ranges: &[Range<usize>]) -> Vec<(String, Vec<u8>)> {
    let part = |range: &Range<usize>| {
        (format!("{}-{}/{}", range.start, range.end - 1, bytes.len()), bytes[range.clone()].to_vec())
    };
    ranges.iter().map(part).collect()
}

#[tokio::test]
async fn several_ranges_are_returned_as_multipart_from_any_node() {
    let server = Server::with(Setup { nodes: 2, ..Setup::default() }).await;
    // The second node must not store the blob.
    let settings = json!({"regions": {"never_outside": ["r1"]}}).to_string();
    let set = server.client(1).request("PUT", "/api/v1/repos?prefix=bound").bearer_auth("s3cret").body(settings);
    assert_eq!(set.send().await.unwrap().status(), 200);
    let bytes = random(1, 40 * CHUNK + 5);
    let digest = server.client(1).push_blob("bound/a", &bytes).await;
    let target = format!("/v2/bound/a/blobs/{digest}");
    let (end, far) = (bytes.len(), 30 * CHUNK);
    let cases: [(String, &[Range<usize>]); 7] = [
        ("0-9,20-29".into(), &[0..10, 20..30]),
        (format!("0-9,{far}-{},-3", far + CHUNK), &[0..10, far..far + CHUNK + 1, end - 3..end]),
        // Within a chunk, across its end, and in the next one.
        (
            format!("0-0,{}-{},{}-{}", CHUNK - 2, CHUNK + 2, CHUNK + 9, CHUNK + 9),
            &[0..1, CHUNK - 2..CHUNK + 3, CHUNK + 9..CHUNK + 10],
        ),
        // Parts have the order of the request, and ranges outside the blob are omitted.
        (format!("{far}-{far},99999999-,5-6, 0-1,"), &[far..far + 1, 5..7, 0..2]),
        // Overlapping ranges are merged, adjacent ones are not.
        ("50-59,0-9,55-99,10-19".into(), &[50..100, 0..10, 10..20]),
        (format!("0-{far},{}-", far + 2), &[0..far + 1, far + 2..end]),
        (format!("-{CHUNK},0-0"), &[end - CHUNK..end, 0..1]),
    ];
    for (ranges, expected) in cases {
        for (node, source) in [(1, "local"), (2, "through 1")] {
            let response = get_ranges(&server.client(node), &target, &ranges).await;
            assert_eq!(
                (response.status().as_u16(), header(&response, "Portolan-Source").as_str()),
                (206, source),
                "{ranges}"
            );
            assert!(
                parts(response).await == expected_parts(&bytes, expected),
                "unexpected parts for {ranges} at node {node}"
            );
        }
    }
    server.stop().await;
}

#[tokio::test]
async fn overlapping_ranges_are_merged_into_a_single_response() {
    let server = Server::start().await;
    let client = server.client(1);
    let bytes = random(2, 1000);
    let digest = client.push_blob("a", &bytes).await;
    let target = format!("/v2/a/blobs/{digest}");
    let many = ["0-"; 500].join(",");
    for (ranges, expected) in
        [("0-9,9-19", 0..20), ("5-9,0-7,2-3", 0..10), ("0-4,1000-", 0..5), (many.as_str(), 0..1000)]
    {
        let response = get_ranges(&client, &target, ranges).await;
        assert_eq!(response.status(), 206, "{ranges}");
        assert_eq!(
            header(&response, "Content-Range"),
            format!("bytes {}-{}/1000", expected.start, expected.end - 1),
            "{ranges}"
        );
        assert_eq!(header(&response, "Content-Type"), "application/octet-stream");
        assert_eq!(response.bytes().await.unwrap(), bytes[expected], "{ranges}");
    }
    let unsatisfiable = get_ranges(&client, &target, "1000-,-0").await;
    assert_eq!(header(&unsatisfiable, "Content-Range"), "bytes */1000");
    assert_error(unsatisfiable, 416, "RANGE_INVALID").await;
    assert_error(get_ranges(&client, &target, "0-1,x").await, 416, "RANGE_INVALID").await;
    server.stop().await;
}

#[tokio::test]
async fn ranges_beyond_the_limit_get_400() {
    let server = Server::start().await;
    let client = server.client(1);
    let bytes = random(3, 5000);
    let digest = client.push_blob("a", &bytes).await;
    let target = format!("/v2/a/blobs/{digest}");
    // The offsets have ten digits, as in a large layer. The header takes 22 KiB, which HTTP/2 has to accept as well.
    let ranges = |count: usize| {
        (0..count).map(|index| format!("{:010}-{:010}", 2 * index, 2 * index)).collect::<Vec<_>>().join(",")
    };
    let expected: Vec<_> = (0..1024).map(|index| 2 * index..2 * index + 1).collect();
    assert!(parts(get_ranges(&client, &target, &ranges(1024)).await).await == expected_parts(&bytes, &expected));
    assert_error(get_ranges(&client, &target, &ranges(1025)).await, 400, "RANGE_INVALID").await;
    let http2 = http_builder().http2_prior_knowledge().build().unwrap();
    let request = http2.get(format!("http://{}{target}", server.ports(1).public));
    let response = request.header("Range", format!("bytes={}", ranges(1024))).send().await.unwrap();
    assert_eq!((response.version(), response.status().as_u16()), (reqwest::Version::HTTP_2, 206));
    assert!(parts(response).await == expected_parts(&bytes, &expected));
    server.stop().await;
    let limits = LimitSettings { ranges: 2, ..LimitSettings::default() };
    let registry = RegistryConfig { limits, ..portolan_testing::config() };
    let server = Server::with(Setup { registry, ..Setup::default() }).await;
    server.client(1).push_blob("a", &bytes).await;
    assert_eq!(get_ranges(&server.client(1), &target, "0-0,2-2").await.status(), 206);
    assert_error(get_ranges(&server.client(1), &target, "0-0,2-2,4-4").await, 400, "RANGE_INVALID").await;
    server.stop().await;
}

#[tokio::test]
async fn ranges_apply_only_to_get_and_matching_if_range() {
    let server = Server::start().await;
    let digest = server.client(1).push_blob("a", b"0123456789").await;
    let (target, port) = (format!("/v2/a/blobs/{digest}"), server.ports(1).public);
    let (same, weak, many) = (format!("\"{digest}\""), format!("W/\"{digest}\""), ["0-0"; 1025].join(","));
    let many = format!("bytes={many}");
    let cases: [(&str, &str, &str, u16); 9] = [
        ("GET", "bytes=0-0,2-2", same.as_str(), 206),
        ("GET", "bytes=0-0,2-2", "\"other\"", 200),
        ("GET", "bytes=0-0,2-2", weak.as_str(), 200),
        ("GET", "bytes=0-0,2-2", "Tue, 01 Jan 2030 00:00:00 GMT", 200),
        ("GET", many.as_str(), same.as_str(), 400),
        // If the condition fails, the header is ignored, whatever its value.
        ("GET", many.as_str(), "\"other\"", 200),
        // Ranges are defined only for GET (RFC 9110, section 14.2).
        ("HEAD", "bytes=0-0,2-2", same.as_str(), 200),
        ("HEAD", many.as_str(), same.as_str(), 200),
        ("HEAD", "bytes=99-", same.as_str(), 200),
    ];
    for (method, range, if_range, status) in cases {
        let headers = [("Range", range), ("If-Range", if_range)];
        let response = exchange(port, &request(method, &target, &headers, b"")).await.unwrap();
        assert_eq!(response.status, status, "{method} {range:.40} {if_range}");
        if status == 200 {
            assert_eq!(response.header("Content-Length"), Some("10"), "{method} {range:.40} {if_range}");
        }
    }
    // `If-None-Match` takes precedence over `Range`.
    let headers = [("Range", "bytes=0-0,2-2"), ("If-None-Match", same.as_str())];
    assert_eq!(exchange(port, &request("GET", &target, &headers, b"")).await.unwrap().status, 304);
    server.stop().await;
}

/// The file of this length below a folder.
fn file_of_length(folder: &Path, length: u64) -> Option<PathBuf> {
    std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).find_map(|path| {
        if path.is_dir() {
            return file_of_length(&path, length);
        }
        (path.metadata().unwrap().len() == length).then_some(path)
    })
}

#[tokio::test]
async fn a_corrupt_part_aborts_the_response() {
    let mut setup = Setup::default();
    setup.store.verify_interval_ms = 0;
    let server = Server::with(setup).await;
    let client = server.client(1);
    let bytes = random(4, 10 * CHUNK + 1);
    let digest: Digest = client.push_blob("a", &bytes).await;
    let target = format!("/v2/a/blobs/{digest}");
    let path = file_of_length(&server.cluster.folder(1).join("blobs"), bytes.len() as u64).unwrap();
    let file = std::fs::File::options().write(true).open(&path).unwrap();
    file.write_all_at(&[!bytes[5 * CHUNK]], 5 * CHUNK as u64).unwrap();
    let (valid, corrupt) = (3 * CHUNK, 5 * CHUNK + 7);
    let response = get_ranges(&client, &target, &format!("0-0,{valid}-{valid}")).await;
    assert!(parts(response).await == expected_parts(&bytes, &[0..1, valid..valid + 1]));
    let get = request("GET", &target, &[("Range", &format!("bytes=0-0,{corrupt}-{corrupt}"))], b"");
    // hyper drops its buffer when a body fails, so the head only arrives if the body had to wait for a read.
    if let Some(response) = exchange(server.ports(1).public, &get).await {
        assert_eq!(response.status, 206);
        let length: usize = response.header("Content-Length").unwrap().parse().unwrap();
        assert!(response.body.len() < length, "the response must not complete");
    }
    // The damage has ended the connection, and not another failure.
    until(async || if path.exists() { Err("the file is not in the quarantine".to_owned()) } else { Ok(()) }).await;
    server.stop().await;
}
