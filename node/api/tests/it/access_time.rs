//! Changes of roles, secrets and keys take effect on every node, and tokens end in time.

use crate::access_admin::change;
use crate::support::{ADMIN_TOKEN, Client, IMAGE, Server, assert_error, header, location, until_status};
use portolan_testing::Setup;
use reqwest::StatusCode;
use serde_json::{Value, json};

const APP: &str = "/v2/team/app/manifests/1";
const SCOPE: &str = "repository:team/app:pull,push";

/// The status of a pull at each node.
async fn pulls(server: &Server, login: impl Fn(Client) -> Client) -> [u16; 3] {
    let pull = async |node| login(server.client(node)).get(APP).await.status().as_u16();
    [pull(1).await, pull(2).await, pull(3).await]
}

#[tokio::test]
async fn a_change_is_in_effect_on_every_node_when_it_returns() {
    let server = Server::with_access(Setup { nodes: 3, ..Setup::default() }).await;
    let admin = |node| server.client(node).with_token(ADMIN_TOKEN);
    let secret = server.password("ci").to_owned();
    let token = server.token(1, "ci", SCOPE).await;
    let (with_secret, with_token) =
        (|client: Client| client.with_password("ci", &secret), |client: Client| client.with_token(&token));
    assert_eq!(pulls(&server, with_token).await, [200; 3], "every node knows the key of the others");

    let role = "roles?prefix=team/app&principal=ci&role=writer";
    let revoked = change(&admin(2), "DELETE", role).await;
    assert_eq!(revoked["unconfirmed"], json!([]), "{revoked}");
    assert_eq!(pulls(&server, with_token).await, [403; 3], "a token has no roles of its own");
    admin(3).change("PUT", "roles", &json!({"prefix": "team", "principal": "ci", "role": "reader"})).await;
    assert_eq!(pulls(&server, with_token).await, [200; 3], "a living token gets new roles");

    let rotated = admin(1).change("POST", "secrets", &json!({"principal": "ci", "overlap_ms": 3_600_000})).await;
    let new_secret = rotated["secret"].as_str().unwrap().to_owned();
    let with_new_secret = |client: Client| client.with_password("", &new_secret);
    assert_eq!(pulls(&server, with_new_secret).await, [200; 3]);
    assert_eq!(pulls(&server, with_secret).await, [200; 3], "the old secret still works");
    let used = |ci: &Value| ci["secrets"].as_array().unwrap().iter().any(|secret| !secret["last_used_on"].is_null());
    admin(1).report_until("robots/ci", used).await;
    change(&admin(3), "DELETE", "secrets?principal=ci&number=1").await;
    assert_eq!(pulls(&server, with_secret).await, [401; 3]);
    assert_eq!(pulls(&server, with_token).await, [401; 3], "a token ends with the secret that it was issued for");
    assert_eq!(pulls(&server, with_new_secret).await, [200; 3]);

    change(&admin(2), "DELETE", "robots/ci").await;
    admin(1).change("POST", "robots", &json!({"name": "ci"})).await;
    admin(1).change("PUT", "roles", &json!({"prefix": "team", "principal": "ci", "role": "reader"})).await;
    assert_eq!(pulls(&server, with_new_secret).await, [401; 3], "a name can be used again, an id cannot");

    let token = server.token(2, "alice", SCOPE).await;
    let with_token = |client: Client| client.with_token(&token);
    change(&admin(3), "POST", "access/rotate-keys").await;
    assert_eq!(pulls(&server, with_token).await, [200; 3], "a retired key is valid for old tokens");
    let newer = server.token(2, "alice", SCOPE).await;
    change(&admin(1), "POST", "access/rotate-keys?now=true").await;
    assert_eq!(pulls(&server, with_token).await, [401; 3]);
    assert_eq!(pulls(&server, |client: Client| client.with_token(&newer)).await, [401; 3]);
    server.token(2, "alice", SCOPE).await;
    server.stop().await;
}

#[tokio::test]
async fn an_upload_outlives_the_token_that_began_it() {
    let mut setup = Setup::default();
    setup.auth.token_ms = 1_000;
    let server = Server::with_access(setup).await;
    let [alice, bob] = ["alice", "bob"].map(|name| server.as_user(1, name));
    let session = alice.begin("team/app").await;
    let expired = |token: String| server.client(1).with_token(&token);
    let (writer, reader) =
        (expired(server.token(1, "alice", SCOPE).await), expired(server.token(1, "bob", SCOPE).await));
    for client in [&writer, &reader] {
        until_status(StatusCode::UNAUTHORIZED, || client.get("/v2/")).await;
    }
    assert_error(reader.patch(&session, None, b"layer".to_vec()).await, 401, "UNAUTHORIZED").await;
    let patched = writer.patch(&session, None, b"layer".to_vec()).await;
    assert_eq!(patched.status(), 202);
    let session = location(&patched);
    let digest = portolan_oci::Digest::sha256_of(b"layer").to_string();
    // Everything else needs a new token.
    for refused in [
        writer.put_manifest("team/app", "2", IMAGE, b"{}".to_vec()).await,
        writer.send("POST", "/v2/team/app/blobs/uploads/").await,
        writer.get(APP).await,
    ] {
        let challenge = header(&refused, "WWW-Authenticate");
        assert!(challenge.ends_with("error=\"invalid_token\""), "{challenge}");
        assert_error(refused, 401, "UNAUTHORIZED").await;
    }
    let admin = server.client(1).with_token(ADMIN_TOKEN);
    admin.change("PUT", "users/alice", &json!({"enabled": false})).await;
    assert_error(writer.finish(&session, &digest).await, 401, "UNAUTHORIZED").await;
    assert_error(alice.get(APP).await, 401, "UNAUTHORIZED").await;
    admin.change("PUT", "users/alice", &json!({"enabled": true})).await;
    // The earlier token stays revoked.
    assert_error(writer.finish(&session, &digest).await, 401, "UNAUTHORIZED").await;
    let writer = expired(server.token(1, "alice", SCOPE).await);
    until_status(StatusCode::UNAUTHORIZED, || writer.get("/v2/")).await;
    assert_eq!(writer.finish(&session, &digest).await.status(), 201);
    assert_eq!(bob.get(&format!("/v2/team/app/blobs/{digest}")).await.status(), 200);
    server.stop().await;
}
