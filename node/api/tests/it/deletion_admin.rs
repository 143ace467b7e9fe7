//! Who may use the parts of the admin API about deletion, and the errors for deleted, held and immutable
//! images.

use crate::admin::{accepted, send};
use crate::support::{ADMIN_TOKEN, Client, IMAGE, Server, assert_error, header, until};
use portolan_oci::Digest;
use portolan_testing::Setup;
use reqwest::StatusCode;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// Users with different roles. `alice` is a writer, and `mona` a maintainer of `team`; `bob` is a reader of `team/app`,
/// `olga` an operator and `ada` an auditor.
const USERS: [&str; 6] = ["alice", "bob", "mona", "olga", "ada", "eve"];
const OBSERVERS: &[&str] = &["olga", "ada"];
const OPERATORS: &[&str] = &["olga"];
/// Those who may read `team/app`.
const READERS: &[&str] = &["alice", "bob", "mona", "olga", "ada"];
const MAINTAINERS: &[&str] = &["mona", "olga"];

async fn status(client: &Client, method: &str, target: &str, body: &Value) -> StatusCode {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    client.request(method, &format!("/api/v1/{target}")).body(body).send().await.unwrap().status()
}

#[tokio::test]
async fn each_resource_about_deletion_needs_a_role() {
    let server = Server::with_access(Setup::default()).await;
    let (clients, nobody) = (USERS.map(|user| (user, server.as_user(1, user))), server.client(1));
    let blob = format!("gc/explain?digest={}", Digest::sha256_of(b"{\"seed\":2}"));
    let (none, hold) = (Value::Null, json!({"name": "prod-eu", "images": ["1"]}));
    let dry_run = json!({"dry_run": true});
    for (method, target, body, permitted) in [
        ("GET", "gc", &none, OBSERVERS),
        ("POST", "gc/run?timeout=1s", &none, OPERATORS),
        ("POST", "gc/pause", &json!({"for_ms": 0}), OPERATORS),
        ("GET", "gc/explain?image=team/app:1", &none, READERS),
        ("GET", "gc/explain?name=team/app", &none, READERS),
        ("GET", &blob, &none, OBSERVERS),
        ("GET", "usage?prefix=team/app", &none, READERS),
        ("GET", "usage?prefix=team", &none, &["alice", "mona", "olga", "ada"]),
        ("GET", "usage", &none, OBSERVERS),
        ("GET", "lifecycle?prefix=team/app", &none, READERS),
        ("PUT", "lifecycle?prefix=team/app&dry_run=true", &json!({"immutable": "v*"}), MAINTAINERS),
        ("PUT", "lifecycle?prefix=team/app&dry_run=true", &json!({"quota_bytes": 1}), OPERATORS),
        ("PUT", "lifecycle?prefix=&dry_run=true", &json!({"immutable": "v*"}), OPERATORS),
        ("POST", "gc/restore?prefix=team/app", &dry_run, MAINTAINERS),
        ("POST", "gc/restore?prefix=secret", &dry_run, OPERATORS),
        ("POST", "holds?prefix=team/app", &hold, MAINTAINERS),
        ("DELETE", "holds?image=team/app:1&name=prod-eu", &none, MAINTAINERS),
        ("GET", "holds?prefix=team/app", &none, &["mona", "olga", "ada"]),
        ("GET", "holds", &none, OBSERVERS),
        ("POST", "purge?prefix=team/app", &json!({"reason": "a test"}), MAINTAINERS),
        // The role on one repository must not open another one.
        ("GET", "usage?prefix=secret&name=team/app", &none, OBSERVERS),
        ("GET", "lifecycle?prefix=secret&name=team/app", &none, OBSERVERS),
        ("GET", "gc/explain?image=team/app:1&name=secret/x", &none, OBSERVERS),
        ("POST", "gc/restore?prefix=team&image=secret/x:1", &dry_run, OPERATORS),
        ("DELETE", "holds?image=secret/x:1&prefix=team&name=x", &none, OPERATORS),
    ] {
        for (user, client) in &clients {
            let found = status(client, method, target, body).await;
            let is_refused = found == StatusCode::FORBIDDEN;
            assert_eq!(is_refused, !permitted.contains(user), "{user}: {method} {target} {body}: {found}");
            assert!(
                !found.is_server_error() && found != StatusCode::UNAUTHORIZED,
                "{user}: {method} {target}: {found}"
            );
        }
        let found = status(&nobody, method, target, body).await;
        assert_eq!(found, StatusCode::UNAUTHORIZED, "nobody: {method} {target}");
    }
    let ambiguous = "gc/explain?image=secret/x:1&name=team/app";
    assert_eq!(status(&clients[0].1, "GET", ambiguous, &none).await, StatusCode::BAD_REQUEST);

    // Another repository has the same image. Only some clients may know that.
    for (user, visible) in [("mona", &[][..]), ("olga", &["secret/x"])] {
        server.as_user(1, "mona").push_image("team/app", "leak", 3).await;
        let reason = json!({"reason": "a test"});
        let purged = server.as_user(1, user).change("POST", "purge?image=team/app:leak", &reason).await;
        let shared = purged["shared"].as_array().unwrap();
        assert_eq!(shared.len(), 2, "{user}: {purged}");
        for blob in shared {
            let references = blob["referenced_by"].as_array().unwrap();
            let repositories: BTreeSet<&str> =
                references.iter().filter_map(|found| found["repository"].as_str()).collect();
            assert!(repositories.iter().eq(visible), "{user}: {purged}");
        }
    }
    server.stop().await;
}

#[tokio::test]
async fn a_condition_protects_lifecycle_settings_that_a_client_has_not_read() {
    const TARGET: &str = "/api/v1/lifecycle?prefix=team";
    let server = Server::with_access(Setup::default()).await;
    let (mona, olga) = (server.as_user(1, "mona"), server.as_user(1, "olga"));
    let send = async |client: &Client, method: &str, condition: &str, body: &Value| {
        client.request(method, TARGET).header("If-Match", condition).body(body.to_string()).send().await.unwrap()
    };
    let first = header(&mona.get(TARGET).await, "ETag");
    let changed = send(&olga, "PUT", &first, &json!({"quota_bytes": 5})).await;
    assert_eq!(changed.status(), 200);
    let second = header(&changed, "ETag");
    assert_eq!(header(&mona.get(TARGET).await, "ETag"), second);
    // She has not read the quota, so she does not mean to remove it: that would need another role.
    for (method, outdated) in [("PUT", first.as_str()), ("PUT", "\"other\""), ("DELETE", &first)] {
        let refused = send(&mona, method, outdated, &json!({"immutable": "v*"})).await;
        assert_error(refused, 412, "PRECONDITION_FAILED").await;
    }
    for valid in [second.as_str(), "*"] {
        let settings = json!({"immutable": "v*", "quota_bytes": 5});
        assert_eq!(send(&mona, "PUT", valid, &settings).await.status(), 200, "{valid}");
    }
    server.stop().await;
}

#[tokio::test]
async fn current_holds_are_listed_page_by_page() {
    let server = Server::start().await;
    let client = server.client(1);
    let admin = client.with_token(ADMIN_TOKEN);
    for (seed, repo) in [(1, "team/app"), (2, "team/base"), (3, "other")] {
        client.push_image(repo, "v1", seed).await;
    }
    for (repo, name, for_ms) in [
        ("team/app", "ended", Some(1)),
        ("team/app", "prod-eu", Some(3_600_000)),
        ("team/app", "release", None),
        ("team/base", "prod-eu", None),
        ("other", "prod-eu", None),
    ] {
        let hold = json!({"name": name, "images": ["v1"], "for_ms": for_ms, "reason": "a test"});
        admin.change("POST", &format!("holds?prefix={repo}"), &hold).await;
    }
    let (mut found, mut after) = (Vec::new(), String::new());
    loop {
        let target = format!("/api/v1/holds?prefix=team&n=1&after={after}");
        let page: Value = admin.get(&target).await.json().await.unwrap();
        let hold = &page["holds"][0];
        assert_eq!((&hold["tag"], &hold["reason"]), (&json!("v1"), &json!("a test")), "{page}");
        let (repo, _) = hold["image"].as_str().unwrap().split_once('@').unwrap();
        found.push(format!("{repo} {} {}", hold["name"].as_str().unwrap(), hold["until"].is_string()));
        match page["next"].as_str() {
            Some(next) => after = next.to_owned(),
            None => break,
        }
    }
    assert_eq!(found, ["team/app prod-eu true", "team/app release false", "team/base prod-eu false"]);
    assert_error(client.get("/api/v1/holds").await, 401, "UNAUTHORIZED").await;
    server.stop().await;
}

#[tokio::test]
async fn clients_are_told_why_content_is_missing_or_cannot_change() {
    let server = Server::start().await;
    let client = server.client(1);
    let admin = client.with_token(ADMIN_TOKEN);
    let (digest, _) = client.push_image("team/app", "v1", 1).await;
    let (_, other) = client.push_image("team/app", "other", 2).await;
    let (tagged, by_digest) = ("/v2/team/app/manifests/v1", format!("/v2/team/app/manifests/{digest}"));

    let hold = json!({"name": "prod-eu", "images": ["v1"], "for_ms": 3_600_000});
    let held = admin.change("POST", "holds?prefix=team/app", &hold).await;
    assert_eq!((held["unknown"].as_array().map(Vec::len), held["until"].is_string()), (Some(0), true), "{held}");
    for target in [tagged, &by_digest] {
        let refused = assert_error(client.send("DELETE", target).await, 405, "UNSUPPORTED").await;
        assert!(refused.errors[0].message.starts_with("the image is held as prod-eu until "), "{refused:?}");
    }
    accepted(send(&client, "DELETE", "holds?image=team/app:v1&name=prod-eu", &Value::Null).await).await;

    admin.change("PUT", "lifecycle?prefix=team/app", &json!({"immutable": "v*"})).await;
    let moved = client.put_manifest("team/app", "v1", IMAGE, other).await;
    let refused = assert_error(moved, 403, "DENIED").await;
    let message = format!("the tag v1 is immutable and points to {digest}; push the image under another tag");
    assert_eq!(refused.errors[0].message, message);

    assert_eq!(client.send("DELETE", &by_digest).await.status(), 202);
    let missing = assert_error(client.get(tagged).await, 404, "MANIFEST_UNKNOWN").await;
    assert!(missing.errors[0].message.ends_with("with `portolan gc restore team/app:v1`"), "{missing:?}");
    let restored = admin.change("POST", "gc/restore?image=team/app:v1", &json!({})).await;
    assert_eq!((&restored["restored"][0]["tags"], &restored["failed"]), (&json!(["v1"]), &json!([])), "{restored}");
    assert_eq!(client.get(tagged).await.status(), 200);
    let again = send(&client, "POST", "gc/restore?image=team/app:none", &json!({})).await;
    assert_error(again, 404, "MANIFEST_UNKNOWN").await;

    admin.change("PUT", "lifecycle?prefix=team", &json!({"quota_bytes": 1})).await;
    // The node measures the size in the background.
    let refused = until(async || {
        let response = client.send("POST", "/v2/team/app/blobs/uploads/").await;
        if response.status() == 403 { Ok(response) } else { Err(format!("not refused: {response:?}")) }
    })
    .await;
    let refused = assert_error(refused, 403, "DENIED").await;
    assert!(refused.errors[0].message.starts_with("the quota of \"team\" is full: "), "{refused:?}");
    let pause = send(&client, "POST", "gc/pause", &json!({"for_ms": 8 * 24 * 3_600_000_u64})).await;
    assert_error(pause, 400, "REQUEST_INVALID").await;
    server.stop().await;
}

#[tokio::test]
async fn a_digest_is_held_only_where_the_client_may_hold_images() {
    let server = Server::with_access(Setup::default()).await;
    // `secret/x` has the same image.
    let (digest, _) = server.as_user(1, "mona").push_image("team/app", "same", 3).await;
    let hold = json!({"name": "prod-eu", "images": [digest]});
    for (user, repos) in [("mona", &["team/app"][..]), ("olga", &["secret/x", "team/app"])] {
        let held = server.as_user(1, user).change("POST", "holds?everywhere=true", &hold).await;
        assert_eq!(held["images"], repos.iter().map(|repo| format!("{repo}@{digest}")).collect::<Value>(), "{user}");
    }
    let refused = server.as_user(1, "alice").change("POST", "holds?everywhere=true", &hold).await;
    assert_eq!((&refused["images"], &refused["missing"]), (&json!([]), &json!([])));
    assert_eq!(refused["denied"], json!([digest]), "alice may read the image, but not hold it");
    let hidden = server.as_user(1, "eve").change("POST", "holds?everywhere=true", &hold).await;
    assert_eq!((&hidden["unknown"], &hidden["denied"]), (&json!([digest]), &json!([])));
    for (method, target) in [
        ("POST", "holds?everywhere=true&prefix=secret/x"),
        ("DELETE", "holds?everywhere=true&image=secret/x:1&name=prod-eu"),
    ] {
        assert_eq!(status(&server.as_user(1, "mona"), method, target, &hold).await, 403, "{target}");
    }
    assert_eq!(status(&server.client(1), "POST", "holds?everywhere=true", &hold).await, 401);
    server.stop().await;
}

#[tokio::test]
async fn a_remaining_copy_is_named_only_to_a_client_that_may_see_its_repository() {
    let server = Server::with_access(Setup::default()).await;
    let mona = server.as_user(1, "mona");
    // `secret/x` has the same image.
    let (digest, _) = mona.push_image("team/app", "same", 3).await;
    let reason = json!({"reason": "a leak"});
    let unnamed = json!({"images": [], "unnamed": 1});

    let purge = "purge?image=team/app:same&dry_run=true";
    assert_eq!(mona.change("POST", purge, &reason).await["remaining"], unnamed);
    let named = json!({"images": [format!("secret/x@{digest}")], "unnamed": 0});
    assert_eq!(server.as_user(1, "olga").change("POST", purge, &reason).await["remaining"], named);
    let quarantine = "quarantine?image=team/app:same&dry_run=true";
    assert_eq!(mona.change("PUT", quarantine, &reason).await["remaining"], unnamed);

    mona.change("POST", "purge?image=team/app:same", &reason).await;
    let probe = mona.change("PUT", &format!("quarantine?image=team/app@{digest}&dry_run=true"), &reason).await;
    assert_eq!(probe["remaining"], json!({"images": [], "unnamed": 0}), "a digest alone reveals nothing");
    server.stop().await;
}

#[tokio::test]
async fn a_regular_expression_is_accepted_with_a_warning() {
    let server = Server::start().await;
    let settings = json!({"immutable": ".*", "retention": ["expire * older 30d", "keep v.* always"]});
    let target = "lifecycle?prefix=team&expire_immutable=true";
    let changed = server.client(1).with_token(ADMIN_TOKEN).change("PUT", target, &settings).await;
    assert_eq!(changed["warnings"].to_string().matches("not a regular expression").count(), 2, "{changed}");
    server.stop().await;
}

#[tokio::test]
async fn a_repeated_hold_keeps_what_its_request_omits() {
    let server = Server::start().await;
    let admin = server.client(1).with_token(ADMIN_TOKEN);
    server.client(1).push_image("team/app", "v1", 1).await;
    let hold = async |mut request: Value| {
        request["name"] = json!("legal");
        request["images"] = json!(["v1"]);
        let report = admin.change("POST", "holds?prefix=team/app", &request).await;

        let listed: Value = admin.get("/api/v1/holds?prefix=team").await.json().await.unwrap();
        assert_eq!(report["until"], listed["holds"][0]["until"]);
        json!([listed["holds"][0]["until"], listed["holds"][0]["reason"]])
    };

    let first = hold(json!({"for_ms": 3_600_000, "reason": "case 7"})).await;
    assert!(first[0].is_string(), "{first}");
    assert_eq!(hold(json!({})).await, json!([first[0], "case 7"]));
    assert_eq!(hold(json!({"reason": "case 8"})).await, json!([first[0], "case 8"]));
    assert_eq!(hold(json!({"for_ms": null})).await, json!([null, "case 8"]));
    server.stop().await;
}
