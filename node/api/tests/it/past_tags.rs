//! The tags of a moment in the past, and rollbacks to it.

use crate::admin::{accepted, post, send};
use crate::support::{ADMIN_TOKEN, Client, IMAGE, Server, assert_error, until_holds};
use portolan_oci::Digest;
use portolan_testing::Setup;
use portolan_units::time::parse_moment;
use serde_json::{Value, json};
use std::time::{SystemTime, UNIX_EPOCH};

/// A moment that stands for now.
const NOW: &str = "9999-12-31T23:59:59Z";

fn now_ms() -> u128 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis()
}

/// Returns the time of the latest change of a tag. Later changes have a later time.
async fn last_change(client: &Client, image: &str) -> String {
    let history: Value = client.get(&format!("/api/v1/history?image={image}")).await.json().await.unwrap();
    let at = history["moves"][0]["at"].as_str().unwrap().to_owned();
    let at_ms = u128::from(parse_moment(&at).unwrap());
    until_holds("the clock stands still", || now_ms() > at_ms).await;
    at
}

async fn tags(client: &Client, query: &str) -> Value {
    accepted(client.get(&format!("/api/v1/past-tags?{query}")).await).await
}

/// Name, digest at the moment and digest now of each tag.
fn digests(report: &Value) -> Vec<(&str, Option<Digest>, Option<Digest>)> {
    let digest = |value: &Value| serde_json::from_value(value.clone()).unwrap();
    let tags = report["tags"].as_array().unwrap().iter();
    tags.map(|tag| (tag["tag"].as_str().unwrap(), digest(&tag["digest"]), digest(&tag["now"]))).collect()
}

async fn delete(client: &Client, reference: &str) {
    assert_eq!(client.send("DELETE", &format!("/v2/team/app/manifests/{reference}")).await.status(), 202);
}

/// The digest that a tag of `team/app` has now; `None` if there is no such tag.
async fn current(client: &Client, tag: &str) -> Option<String> {
    let response = client.get(&format!("/v2/team/app/manifests/{tag}")).await;
    let digest = response.headers().get("Docker-Content-Digest").map(|digest| digest.to_str().unwrap().to_owned());
    digest.filter(|_| response.status() == 200)
}

#[tokio::test]
async fn every_node_lists_the_tags_of_a_moment() {
    let server = Server::with(Setup { nodes: 3, ..Setup::default() }).await;
    let (writer, reader) = (server.client(1), server.client(3));
    let (a, _) = writer.push_image("team/app", "v1", 1).await;
    let first = last_change(&writer, "team/app:v1").await;
    let (b, _) = writer.push_image("team/app", "v1", 2).await;
    let (c, _) = writer.push_image("team/app", "v2", 3).await;
    writer.push_image("other", "v1", 4).await;
    let second = last_change(&writer, "other:v1").await;
    delete(&writer, "v2").await;
    delete(&writer, &a.to_string()).await;

    let report = tags(&reader, &format!("at={first}&prefix=team")).await;
    assert_eq!(digests(&report), [("v1", Some(a), Some(b))]);
    let past = &report["tags"][0];
    assert_eq!((&past["exists"], &past["in_trash"], &past["error"]), (&json!(true), &json!(true), &Value::Null));
    assert_eq!((report["at"].as_str(), &report["next"]), (Some(first.as_str()), &Value::Null));
    let report = tags(&reader, &format!("at={second}&prefix=team")).await;
    assert_eq!(digests(&report), [("v1", Some(b), Some(b)), ("v2", Some(c), None)]);
    let report = tags(&reader, &format!("at={NOW}")).await;
    assert_eq!(report["tags"].as_array().map(Vec::len), Some(2), "{report}");
    assert!(report["at"].as_str().unwrap() < "9999", "{report}");
    assert_eq!(digests(&tags(&reader, &format!("at={first}&image=team/app:v1")).await), [("v1", Some(a), Some(b))]);
    for image in ["team/app:v2", "other:v1", "none:v1"] {
        assert_eq!(digests(&tags(&reader, &format!("at={first}&image={image}")).await), [], "{image}");
    }

    let (mut found, mut after) = (Vec::new(), String::new());
    loop {
        let page = tags(&reader, &format!("at={second}&n=1&after={after}")).await;
        let tag = &page["tags"][0];
        found.push(format!("{}:{}", tag["repository"].as_str().unwrap(), tag["tag"].as_str().unwrap()));
        match page["next"].as_str() {
            Some(next) => after = next.to_owned(),
            None => break,
        }
    }
    assert_eq!(found, ["other:v1", "team/app:v1", "team/app:v2"]);
    server.stop().await;
}

#[tokio::test]
async fn a_rollback_returns_to_the_tags_of_a_moment() {
    let server = Server::start().await;
    let client = server.client(1);
    let (a, _) = client.push_image("team/app", "v1", 1).await;
    let (b, _) = client.push_image("team/app", "v2", 2).await;
    let before = last_change(&client, "team/app:v2").await;
    let (c, _) = client.push_image("team/app", "v1", 3).await;
    let between = last_change(&client, "team/app:v1").await;
    delete(&client, &b.to_string()).await;
    client.push_image("team/app", "v3", 4).await;

    let all = format!("past-tags?image=team/app&at={before}");
    let expected = [("v1", Some(a), Some(c)), ("v2", Some(b), None)];
    let planned = accepted(post(&client, &format!("{all}&dry_run=true")).await).await;
    assert_eq!(digests(&planned), expected);
    assert_eq!(planned["newer"], json!(["team/app:v3"]));
    assert_eq!(current(&client, "v2").await, None, "a dry run changes nothing");
    let done = accepted(post(&client, &all).await).await;
    assert_eq!(done, planned);
    for (tag, digest) in [("v1", a), ("v2", b)] {
        assert_eq!(current(&client, tag).await, Some(digest.to_string()), "{tag}");
    }
    assert!(current(&client, "v3").await.is_some(), "a newer tag must stay");
    assert_eq!(digests(&accepted(post(&client, &all).await).await), []);

    // One tag that cannot return does not keep the others.
    let purge = json!({"reason": "a test"});
    accepted(send(&client, "POST", "purge?image=team/app:v2", &purge).await).await;
    client.push_image("team/app", "v1", 3).await;
    let partial = accepted(post(&client, &all).await).await;
    let errors: Vec<Option<&str>> =
        partial["tags"].as_array().unwrap().iter().map(|tag| tag["error"].as_str()).collect();
    assert_eq!(errors, [None, Some("its image was removed permanently; push it again")]);
    assert_eq!(current(&client, "v1").await, Some(a.to_string()));

    accepted(send(&client, "PUT", "lifecycle?prefix=team/app", &json!({"immutable": "v*"})).await).await;
    for option in ["&dry_run=true", ""] {
        let target = format!("past-tags?image=team/app:v1&at={between}{option}");
        let refused = accepted(post(&client, &target).await).await;
        let error = refused["tags"][0]["error"].as_str().unwrap();
        assert!(error.starts_with(&format!("the tag v1 is immutable and points to {a}")), "{error}");
    }
    server.stop().await;
}

#[tokio::test]
async fn moments_before_the_stored_changes_are_unknown() {
    let server = Server::start().await;
    let client = server.client(1);
    let images = [client.push_image("app", "one", 1).await, client.push_image("app", "two", 2).await];
    let mut moments = Vec::new();
    // The cluster keeps 100 changes.
    for (_, bytes) in images.iter().cycle().take(101) {
        assert_eq!(client.put_manifest("app", "busy", IMAGE, bytes.clone()).await.status(), 201);
        if moments.len() < 2 {
            moments.push(last_change(&client, "app:busy").await);
        }
    }
    let now = Some(images[0].0);
    for (at, then) in [(&moments[0], None), (&moments[1], Some(images[1].0))] {
        let report = tags(&client, &format!("at={at}&image=app:busy")).await;
        assert_eq!(digests(&report), [("busy", then, now)]);
    }
    let refused = accepted(post(&client, &format!("past-tags?image=app:busy&at={}", moments[0])).await).await;
    assert_eq!(refused["tags"][0]["error"], json!("its changes of that time are no longer stored"));
    server.stop().await;
}

#[tokio::test]
async fn invalid_requests_are_refused() {
    let server = Server::start().await;
    let client = server.client(1);
    let (digest, _) = client.push_image("app", "v1", 1).await;
    for (query, code) in [
        ("", "REQUEST_INVALID"),
        ("at=yesterday", "REQUEST_INVALID"),
        (&format!("at={NOW}&image=app:v1&prefix=app"), "REQUEST_INVALID"),
        (&format!("at={NOW}&image=app@{digest}"), "REQUEST_INVALID"),
        (&format!("at={NOW}&prefix=APP"), "NAME_INVALID"),
        (&format!("at={NOW}&prefix=app&after=other:v1"), "REQUEST_INVALID"),
    ] {
        assert_error(client.get(&format!("/api/v1/past-tags?{query}")).await, 400, code).await;
    }
    for (query, status, code) in [
        ("image=app:v1", 400, "REQUEST_INVALID"),
        (&format!("image=app@{digest}&at={NOW}"), 400, "REQUEST_INVALID"),
        (&format!("image=app&prefix=app&at={NOW}"), 400, "REQUEST_INVALID"),
        (&format!("image=none&at={NOW}"), 404, "NAME_UNKNOWN"),
        (&format!("image=app:v2&at={NOW}"), 404, "MANIFEST_UNKNOWN"),
    ] {
        assert_error(post(&client, &format!("past-tags?{query}")).await, status, code).await;
    }
    server.stop().await;
}

#[tokio::test]
async fn past_tags_and_the_check_of_blobs_need_a_role() {
    const OBSERVERS: &[&str] = &["olga", "ada"];
    const OPERATORS: &[&str] = &["olga"];
    const MAINTAINERS: &[&str] = &["mona", "olga"];
    let server = Server::with_access(Setup::default()).await;
    let clients = ["alice", "bob", "mona", "olga", "ada", "eve"].map(|user| (user, server.as_user(1, user)));
    let nobody = server.client(1);
    for (method, target, permitted) in [
        ("GET", "past-tags?prefix=team/app", &["alice", "bob", "mona", "olga", "ada"][..]),
        ("GET", "past-tags?image=team/app:1", &["alice", "bob", "mona", "olga", "ada"]),
        ("GET", "past-tags?prefix=team", &["alice", "mona", "olga", "ada"]),
        ("GET", "past-tags?", OBSERVERS),
        ("GET", "past-tags?image=secret/x:1&prefix=team/app", OBSERVERS),
        ("POST", "past-tags?image=team/app", MAINTAINERS),
        ("POST", "past-tags?image=secret/x", OPERATORS),
        ("POST", "past-tags?image=secret/x&prefix=team", OPERATORS),
        ("GET", "scrub?", OBSERVERS),
        ("POST", "scrub?", OPERATORS),
    ] {
        let target = format!("/api/v1/{target}&at={NOW}");
        for (user, client) in &clients {
            let status = client.send(method, &target).await.status();
            assert_eq!(status == 403, !permitted.contains(user), "{user}: {method} {target}: {status}");
            assert!(!status.is_server_error() && status != 401, "{user}: {method} {target}: {status}");
        }
        assert_eq!(nobody.send(method, &target).await.status(), 401, "{method} {target}");
    }
    let admin = nobody.with_token(ADMIN_TOKEN);
    let report = admin.report_until("scrub", |report| report["pending"] == json!(false)).await;
    assert!(report["requested_at"].is_string() && report["finished_at"].is_string(), "{report}");
    assert!(report["checked"].as_u64() > Some(0) && report["damaged"] == json!(0), "{report}");
    server.stop().await;
}
