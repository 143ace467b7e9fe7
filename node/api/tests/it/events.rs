//! The feed, and the rights for events and webhooks.

use crate::support::{ADMIN_TOKEN, Client, IMAGES, Server, assert_error};
use portolan_testing::Setup;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::timeout;

/// The repositories of the pushes in a page, and its cursor.
async fn pushes(client: &Client, query: &str) -> (Vec<Value>, String) {
    let page: Value = client.get(&format!("/api/v1/events?on=image.pushed&{query}")).await.json().await.unwrap();
    let events = page["events"].as_array().into_iter().flatten();
    (events.map(|event| event["data"]["repository"].clone()).collect(), page["next"].as_str().unwrap_or("").to_owned())
}

#[tokio::test]
async fn a_client_sees_only_what_it_may_pull_also_after_a_revocation_during_its_wait() {
    let server = Server::with_access(Setup::default()).await;
    let [root, auditor, bob, ci, alice] = ["root", "ada", "bob", "ci", "alice"].map(|name| server.as_user(1, name));
    assert_eq!(server.client(1).get("/api/v1/events").await.status(), 401);
    let (first, next) = pushes(&auditor, "n=1").await;
    assert_eq!([first, pushes(&auditor, &format!("after={next}")).await.0].concat(), IMAGES);
    assert_eq!(pushes(&auditor, "prefix=team").await.0, ["team/app"]);
    let admin_token = server.client(1).with_token(ADMIN_TOKEN);
    assert_eq!(pushes(&admin_token, "").await.0, IMAGES);
    for path in ["/v2/", "/v2/_catalog"] {
        assert_eq!(admin_token.get(path).await.status(), 401, "the admin token counts only in the admin API");
    }
    let (seen, end) = pushes(&bob, "").await;
    assert_eq!(seen, ["pub/base", "team/app"]);

    let query = format!("after={end}&wait=60s");
    let mut revoked = Box::pin(futures::future::join(pushes(&bob, &query), pushes(&ci, &query)));
    assert!(timeout(Duration::from_secs(1), &mut revoked).await.is_err(), "both wait");
    for target in ["roles?prefix=team/app&principal=bob", "secrets?principal=ci"] {
        assert_eq!(root.send("DELETE", &format!("/api/v1/{target}")).await.status(), 200);
    }
    let (kept, _, (bob, ci)) = tokio::join!(pushes(&alice, &query), root.push_image("team/app", "2", 9), revoked);
    assert_eq!([kept.0.len(), bob.0.len(), ci.0.len()], [1, 0, 0]);

    let gone = assert_error(root.get("/api/v1/events?after=00000000-0000000000000001").await, 410, "CURSOR_GONE").await;
    assert_eq!(gone.errors[0].detail, Some(json!({"oldest": "00000000-0000000000000000"})));
    for query in ["after=1", "wait=61s", "on=image.pulled", "since=soon"] {
        assert_error(root.get(&format!("/api/v1/events?{query}")).await, 400, "REQUEST_INVALID").await;
    }
    server.stop().await;
}

#[tokio::test]
async fn only_an_admin_points_a_webhook_into_the_private_network() {
    let server = Server::with_access(Setup::default()).await;
    let receiver = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = receiver.local_addr().unwrap().port();
    for (user, prefix, host, status) in [
        ("root", "secret", "http://127.0.0.1", 200),
        ("root", "team", "https://localhost", 200),
        ("alice", "team", "https://localhost", 403),
        ("olga", "team", "https://localhost", 403),
        ("mona", "secret", "https://localhost", 403),
        ("mona", "team", "http://localhost", 400),
        ("mona", "team", "https://127.0.0.1", 400),
        ("mona", "team", "https://0x7f000001", 400),
        ("mona", "team", "https://localhost", 200),
    ] {
        let request = server.as_user(1, user).request("PUT", &format!("/api/v1/webhooks?prefix={prefix}&name=ci"));
        let response = request.body(json!({"url": format!("{host}:{port}/token")}).to_string()).send().await.unwrap();
        assert_eq!(response.status(), status, "{user} {prefix} {host}");
    }
    let tested = server.as_user(1, "mona").change("POST", "webhooks/test?prefix=team&name=ci", &json!({})).await;
    assert!(tested.to_string().contains("only an admin can permit a private address"), "{tested}");
    receiver.set_nonblocking(true).unwrap();
    assert!(receiver.accept().is_err());
    for (user, count) in [("alice", 0), ("mona", 1), ("ada", 2)] {
        let list = server.as_user(1, user).get("/api/v1/webhooks").await.text().await.unwrap();
        assert!(list.matches("origin").count() == count && !list.contains("token"), "{user}: {list}");
    }
    server.stop().await;
}
