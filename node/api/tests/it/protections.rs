//! Protections that neither a longer prefix, a later command nor a concurrent one may end.

use crate::support::{ADMIN_TOKEN, Client, Server};
use portolan_testing::Setup;
use serde_json::{Value, json};

async fn put(client: &Client, target: &str, body: &Value, revision: &str) -> u16 {
    let request = client.request("PUT", &format!("/api/v1/{target}")).header("If-Match", revision).json(body);
    request.send().await.unwrap().status().as_u16()
}

async fn read(client: &Client, target: &str) -> Value {
    client.get(&format!("/api/v1/{target}")).await.json().await.unwrap()
}

#[tokio::test]
async fn from_level_5_only_the_prefix_that_sets_never_outside_widens_it() {
    for (level, status) in [(4, 200), (5, 403)] {
        let server = Server::with_access(Setup { level, ..Setup::default() }).await;
        let [team, app] = ["mona", "bob"].map(|name| server.as_user(1, name));
        let root = server.as_user(1, "root");
        root.change("PUT", "roles", &json!({ "prefix": "team/app", "principal": "bob", "role": "maintainer" })).await;
        let region = read(&root, "cluster").await["nodes"][0]["region"].take();
        team.change("PUT", "repos?prefix=team", &json!({ "regions": { "never_outside": [region] } })).await;

        let all = json!({ "regions": "all" });
        let warnings = team.change("PUT", "repos?prefix=team/app&dry_run=true", &all).await["warnings"].to_string();
        assert!(warnings.contains("(from team) no longer applies"), "{warnings}");
        assert_eq!(put(&app, "repos?prefix=team/app", &all, "*").await, status);

        team.change("PUT", "repos?prefix=team/app", &all).await;
        app.change("PUT", "repos?prefix=team/app", &json!({ "regions": "all", "copies": 1 })).await;
        server.stop().await;
    }
}

#[tokio::test]
async fn from_level_5_an_enabled_account_has_lost_its_earlier_tokens() {
    for (level, status) in [(4, 200), (5, 401)] {
        let server = Server::with_access(Setup { level, ..Setup::default() }).await;
        let stolen = server.client(1).with_token(&server.token(1, "alice", "repository:team/app:pull").await);
        for (enabled, expected) in [(true, 200), (false, 401), (true, status)] {
            let change = server.as_user(1, "root").change("PUT", "users/alice", &json!({ "enabled": enabled })).await;
            assert_eq!(change["warnings"].to_string().contains("earlier tokens back"), level == 4);
            assert_eq!(stolen.get("/v2/team/app/manifests/1").await.status(), expected);
        }
        assert_eq!(server.as_user(1, "alice").get("/v2/team/app/manifests/1").await.status(), 200);
        server.stop().await;
    }
}

#[tokio::test]
async fn of_two_changes_that_have_read_the_same_revision_one_is_refused() {
    let server = Server::start().await;
    let origin = Server::start_upstream().await;
    let client = server.client(1).with_token(ADMIN_TOKEN);
    let url = origin.client(1).url("");
    for (noun, name, body) in [
        ("upstreams", "?prefix=cache", json!({ "url": url, "only": ["VALUE"] })),
        ("webhooks", "?prefix=team&name=ci", json!({ "url": url, "tags": "VALUE" })),
        ("providers", "/id?unchecked=true", json!({ "oidc": { "issuer": url, "audience": "VALUE" } })),
    ] {
        let set = async |value: &str, revision: &str| {
            let body = serde_json::from_str(&body.to_string().replace("VALUE", value)).unwrap();
            put(&client, &format!("{noun}{name}"), &body, revision).await
        };
        assert_eq!([set("a", "\"0\"").await, set("b", "\"0\"").await], [200, 412], "{noun}");

        let revision = format!("\"{}\"", read(&client, noun).await[noun][0]["revision"]);
        let statuses = tokio::join!(set("c", &revision), set("d", &revision));
        assert!(matches!(statuses, (200, 409 | 412) | (409 | 412, 200)), "{noun}: {statuses:?}");
        assert_eq!([set("e", &revision).await, set("f", "*").await], [412, 200], "{noun}");
    }
    server.stop().await;
    origin.stop().await;
}

#[tokio::test]
async fn a_reader_lists_the_rules_that_concern_it_and_a_preview_marks_immutable_tags() {
    let server = Server::with_access(Setup::default()).await;
    let root = server.as_user(1, "root");
    for prefix in ["team", "team/other", "secret"] {
        root.change("PUT", &format!("lifecycle?prefix={prefix}"), &json!({ "immutable": "1" })).await;
    }
    let listed = read(&server.as_user(1, "bob"), "lifecycle/prefixes?readable=true").await;
    assert_eq!(Vec::from_iter(listed["prefixes"].as_object().unwrap().keys()), ["team"]);

    let rules = json!({ "retention": ["expire * older 1d"] });
    for (prefix, is_immutable) in [("team/app", true), ("pub", false)] {
        let preview = root.change("PUT", &format!("lifecycle?prefix={prefix}&dry_run=true"), &rules).await;
        assert_eq!(preview["plan"]["tags"][0]["immutable"], is_immutable);
        assert_eq!(preview["warnings"].to_string().contains("keep 1 always"), is_immutable);
    }
    server.stop().await;
}
