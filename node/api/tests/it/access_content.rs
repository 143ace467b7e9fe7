//! Content and settings: what each user may do, and what the others learn about it.

use crate::access_door::{challenge, forged};
use crate::support::{Client, IMAGE, Server, assert_error, header, location, random};
use portolan_oci::Digest;
use portolan_testing::Setup;
use reqwest::StatusCode;
use serde_json::{Value, json};

/// The layer of an image in [`crate::support::IMAGES`], by its position from 1.
fn layer(seed: u64) -> Digest {
    Digest::sha256_of(&random(seed, 3000))
}

/// A request with its expected status, and with the code of the error or the end of the challenge.
type Case<'c> = (&'c str, &'c Client, &'c str, &'c str, u16, &'c str);

async fn check(cases: &[Case<'_>]) {
    for (who, client, method, target, status, expected) in cases {
        let what = format!("{who}: {method} {target}");
        let response = client.send(method, target).await;
        assert_eq!(response.status(), *status, "{what}: {response:?}");
        if *status == 401 {
            let challenge = challenge(&response);
            assert!(challenge.ends_with(expected), "{what}: {challenge}");
        } else if *status >= 400 {
            assert_error(response, *status, expected).await;
        }
    }
}

#[tokio::test]
async fn reads_and_pushes_require_a_role_and_a_token_for_it() {
    let server = Server::with_access(Setup::default()).await;
    let [alice, bob, mona, eve, root] = ["alice", "bob", "mona", "eve", "root"].map(|name| server.as_user(1, name));
    let nobody = server.client(1);
    let anonymous = nobody.with_token(&server.token(1, "", "repository:team/app:pull").await);
    let pull_token = server.token(1, "alice", "repository:team/app:pull").await;
    let (puller, forger) = (nobody.with_token(&pull_token), nobody.with_token(&forged(&pull_token)));
    let app = "/v2/team/app/manifests/1";
    let uploads = "/v2/team/app/blobs/uploads/";
    let scope = ",scope=\"repository:team/app:pull\"";
    let narrow = ",scope=\"repository:team/app:pull\",error=\"insufficient_scope\"";
    let invalid = ",scope=\"repository:team/app:pull\",error=\"invalid_token\"";
    let narrow_push = ",scope=\"repository:team/app:pull,push\",error=\"insufficient_scope\"";
    check(&[
        ("nobody", &nobody, "GET", "/v2/pub/base/manifests/1", 200, ""),
        ("a forged token", &forger, "GET", "/v2/pub/base/manifests/1", 200, ""),
        ("nobody", &nobody, "GET", app, 401, scope),
        ("a token for nobody", &anonymous, "GET", app, 401, narrow),
        ("a forged token", &forger, "GET", app, 401, invalid),
        ("alice", &alice, "GET", app, 200, ""),
        ("a token for pulls", &puller, "GET", app, 200, ""),
        ("bob", &bob, "GET", "/v2/team/app/manifests/none", 404, "MANIFEST_UNKNOWN"),
        ("bob", &bob, "POST", uploads, 403, "DENIED"),
        ("a token for pulls", &puller, "POST", uploads, 401, narrow_push),
        ("eve", &eve, "POST", "/v2/new/app/blobs/uploads/", 403, "DENIED"),
        ("root", &root, "GET", "/v2/new/app/tags/list", 404, "NAME_UNKNOWN"),
        ("root", &root, "GET", "/v2/secret/x/manifests/1", 200, ""),
    ])
    .await;
    for client in [&nobody, &anonymous] {
        let refusal = assert_error(client.get(app).await, 401, "UNAUTHORIZED").await;
        assert_eq!(refusal.errors[0].message, "sign in first");
    }
    let hidden = ["secret/x", "none/y"].map(|repo| format!("/v2/{repo}/manifests/1"));
    let [existing, missing] = [alice.get(&hidden[0]).await, alice.get(&hidden[1]).await];
    assert_eq!((existing.status(), missing.status()), (StatusCode::FORBIDDEN, StatusCode::FORBIDDEN));
    assert_eq!(existing.text().await.unwrap(), missing.text().await.unwrap(), "a refusal must not reveal content");

    let writer = nobody.with_token(&server.token(1, "alice", "repository:team/app:push").await);
    let session = writer.begin("team/app").await;
    let digest = alice.push_image("team/app", "2", 9).await.0;
    let by_digest = format!("/v2/team/app/manifests/{digest}");
    check(&[
        ("a token for pushes", &writer, "DELETE", &session, 204, ""),
        ("alice", &alice, "DELETE", "/v2/team/app/manifests/2", 202, ""),
        ("alice", &alice, "DELETE", &by_digest, 403, "DENIED"),
        ("mona", &mona, "DELETE", &by_digest, 202, ""),
    ])
    .await;
    for (repo, seed, client, policy) in
        [("pub/base", 1, &nobody, "max-age=31536000"), ("team/app", 2, &bob, "private, max-age=31536000")]
    {
        let response = client.get(&format!("/v2/{repo}/blobs/{}", layer(seed))).await;
        assert_eq!(header(&response, "Cache-Control"), policy, "{repo}");
    }
    server.stop().await;
}

#[tokio::test]
async fn a_mount_shows_only_blobs_that_the_client_may_read() {
    let server = Server::with_access(Setup::default()).await;
    let alice = server.as_user(1, "alice");
    for (what, query, status) in [
        ("a hidden source", format!("mount={}&from=secret/x", layer(3)), 202),
        ("a hidden blob without a source", format!("mount={}", layer(3)), 202),
        ("a public source", format!("mount={}&from=pub/base", layer(1)), 201),
        ("a public blob without a source", format!("mount={}", layer(1)), 201),
    ] {
        let response = alice.send("POST", &format!("/v2/team/new/blobs/uploads/?{query}")).await;
        assert_eq!(response.status(), status, "{what}");
        if status == 202 {
            // The upload that has begun instead continues.
            assert_eq!(alice.send("DELETE", &location(&response)).await.status(), 204, "{what}");
        }
    }
    let hidden = alice.get(&format!("/v2/team/new/blobs/{}", layer(3))).await;
    assert_error(hidden, 404, "BLOB_UNKNOWN").await;
    server.stop().await;
}

#[tokio::test]
async fn lists_and_reports_contain_only_what_the_client_may_read() {
    let server = Server::with_access(Setup::default()).await;
    let refused = server.as_user(1, "eve").put_manifest("eve/app", "1", IMAGE, b"{}".to_vec()).await;
    assert_error(refused, 403, "DENIED").await;
    let anonymous = server.client(1).with_token(&server.token(1, "", "registry:catalog:*").await);
    let [alice, ada, root] = ["alice", "ada", "root"].map(|name| server.as_user(1, name));
    for (who, client, n, repositories) in [
        ("a token for nobody", &anonymous, 2, &["pub/base"][..]),
        // The page is full, although the cluster has another repository between these two.
        ("alice", &alice, 2, &["pub/base", "team/app"]),
        ("alice", &alice, 1, &["pub/base"]),
        ("an auditor", &ada, 2, &["pub/base"]),
        ("an admin", &root, 9, &["pub/base", "secret/x", "team/app"]),
    ] {
        let response = client.get(&format!("/v2/_catalog?n={n}")).await;
        assert_eq!(response.headers().contains_key("Link"), n == 1, "{who}");
        let catalog: Value = response.json().await.unwrap();
        assert_eq!(catalog, json!({"repositories": repositories}), "{who}");
    }

    let [bob, mona, olga] = ["bob", "mona", "olga"].map(|name| server.as_user(1, name));
    let nobody = server.client(1);
    check(&[
        ("nobody", &nobody, "GET", "/api/v1/replication?image=team/app:1", 401, "Bearer realm=\"portolan\""),
        ("bob", &bob, "GET", "/api/v1/replication?image=team/app:1", 200, ""),
        ("bob", &bob, "GET", "/api/v1/history?image=secret/x:1", 403, "DENIED"),
        ("an operator", &olga, "GET", "/api/v1/replication?image=team/app:1", 403, "DENIED"),
        ("bob", &bob, "GET", "/api/v1/repos?name=team/app", 200, ""),
        ("bob", &bob, "GET", "/api/v1/repos?name=secret/x", 403, "DENIED"),
        ("nobody", &nobody, "GET", "/api/v1/repos", 401, "Bearer realm=\"portolan\""),
        ("an operator", &olga, "GET", "/api/v1/repos", 200, ""),
        ("an operator", &olga, "GET", "/api/v1/repos?name=secret/x", 200, ""),
        ("bob", &bob, "GET", "/api/v1/replication", 400, "REQUEST_INVALID"),
    ])
    .await;

    for (client, sees_all) in [(&bob, false), (&olga, true)] {
        let listed = client.get("/api/v1/repos").await.text().await.unwrap();
        assert!(listed.contains("team/app"), "{listed}");
        assert_eq!(listed.contains("secret/x"), sees_all, "{listed}");
    }

    for (who, client, prefix, status) in [
        ("nobody", &nobody, "team", 401),
        ("alice", &alice, "team", 403),
        ("mona", &mona, "team/app", 200),
        ("mona", &mona, "secret", 403),
        ("mona", &mona, "", 403),
        ("an operator", &olga, "secret", 200),
    ] {
        let request = client.request("PUT", &format!("/api/v1/repos?prefix={prefix}")).body("{\"copies\": 1}");
        assert_eq!(request.send().await.unwrap().status(), status, "{who} changes the settings of {prefix:?}");
    }
    server.stop().await;
}
