#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

use super::{ClientError, NodeClient};
use crate::credentials::ClientCredential;
use crate::fake_node::{ReceivedRequest, error_body, serve};
use crate::request::NodeRequest;
use http::Method;
use parking_lot::Mutex;
use serde_json::json;
use std::sync::Arc;

/// Who has sent each request to a node.
type Log = Arc<Mutex<Vec<String>>>;

/// A node in this mode, on which alice is an admin, and bob has no role. Only the mode `enforce` refuses reads of
/// others.
fn node(mode: &'static str) -> (String, Log) {
    let access = json!({"mode": mode, "cluster_id": "c", "node": "eu-1", "node_id": 1, "cut_off_limit_ms": null,
        "providers": []});
    let log = Log::default();
    let seen = Arc::clone(&log);
    let credential = |name: &str| ClientCredential::password(name, "s3cret").header().to_owned();
    let (alice, bob) = (credential("alice"), credential("bob"));
    let address = serve(move |request: &ReceivedRequest| {
        if request.line == "GET /api/v1/access" {
            return (200, access.to_string());
        }
        let who = match &request.authorization {
            None => "nobody",
            Some(header) if *header == alice => "alice",
            Some(header) if *header == bob => "bob",
            Some(_) => "unknown",
        };
        seen.lock().push(format!("{who} {}", request.line));
        match who {
            "alice" => (200, "{}".to_owned()),
            "nobody" if mode != "enforce" && request.line.starts_with("GET") => (200, "{}".to_owned()),
            "bob" => (403, error_body("DENIED", "you lack the role admin")),
            _ => (401, error_body("UNAUTHORIZED", "wrong name, password or secret")),
        }
    });
    (address, log)
}

fn client_of(name: &str, address: &str) -> NodeClient {
    NodeClient::signed_in(address, ClientCredential::password(name, "s3cret")).unwrap()
}

#[tokio::test]
async fn a_read_has_credentials_only_once_the_node_demands_them() {
    let (open, log) = node("open");
    client_of("alice", &open).get("/a").await.unwrap();
    assert_eq!(*log.lock(), ["nobody GET /a"]);
    let (closed, log) = node("enforce");
    let client = client_of("alice", &closed);
    for target in ["/a", "/b"] {
        client.get(target).await.unwrap();
    }
    assert_eq!(*log.lock(), ["nobody GET /a", "alice GET /a", "alice GET /b"]);
}

#[tokio::test]
async fn a_rehearsal_records_the_reader_and_refuses_nobody() {
    let (address, log) = node("rehearse");
    for name in ["alice", "eve"] {
        client_of(name, &address).get("/a").await.unwrap();
    }
    assert_eq!(*log.lock(), ["alice GET /a", "unknown GET /a", "nobody GET /a"]);
}

#[tokio::test]
async fn a_change_always_has_credentials() {
    let (address, log) = node("open");
    let change = || NodeRequest { method: Method::PUT, ..NodeRequest::get("/a") };
    assert_eq!(client_of("alice", &address).send(change()).await.unwrap().status, 200);
    let own = ClientCredential::password("alice", "s3cret");
    let signed = NodeRequest { authorization: Some(own.header()), ..change() };
    assert_eq!(NodeClient::new(&address).unwrap().send(signed).await.unwrap().status, 200);
    assert_eq!(*log.lock(), ["alice PUT /a", "alice PUT /a"]);
}

#[tokio::test]
async fn a_refusal_names_the_user_and_the_reason() {
    let (address, _) = node("enforce");
    let error = client_of("bob", &address).get("/a").await.unwrap_err();
    let text = error.to_string();
    assert!(text.contains("you lack the role admin (DENIED)\n  the request was sent as bob"), "{text}");
    let error = client_of("eve", &address).get("/a").await.unwrap_err();
    let text = error.to_string();
    assert!(matches!(error, ClientError::Unauthorized { .. }) && !error.may_have_applied(), "{text}");
    assert!(text.contains("\n  eve: wrong name, password or secret\n") && text.contains("`docker login`"), "{text}");
}

#[tokio::test]
async fn a_download_has_the_credentials_of_the_client_and_begins_at_its_offset() {
    let (address, log) = node("enforce");
    let client = client_of("alice", &address);
    let mut body = client.download("/a", 0).await.unwrap();
    let mut received = Vec::new();
    while let Some(piece) = body.next().await {
        received.extend(piece.unwrap());
    }
    assert_eq!(received, b"{}");
    assert_eq!(*log.lock(), ["nobody GET /a", "alice GET /a"]);
    // This node ignores ranges, and sends everything.
    let error = client.download("/a", 1).await.unwrap_err();
    assert!(matches!(error, ClientError::Status { status: 200, .. }), "{error}");
    let error = client_of("bob", &address).download("/a", 0).await.unwrap_err();
    assert!(matches!(error, ClientError::Refused { status: 403, .. }), "{error}");
}

#[tokio::test]
async fn another_node_gets_the_same_credentials() {
    let ((first, _), (second, log)) = (node("enforce"), node("enforce"));
    let client = client_of("alice", &first).for_server(&second).unwrap();
    client.get("/a").await.unwrap();
    assert_eq!(*log.lock(), ["nobody GET /a", "alice GET /a"]);
    assert!(client.for_server("https://node-a").is_err(), "the credentials stay within their scheme");
}
