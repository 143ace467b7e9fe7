//! Protections that neither a longer prefix, a later command nor a concurrent one may end.

use crate::support::{ADMIN_TOKEN, Client, Server, assert_error, header};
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
async fn from_level_6_only_the_prefix_that_sets_a_protection_ends_it() {
    for (level, status) in [(5, 200), (6, 403)] {
        let server = Server::with_access(Setup { level, ..Setup::default() }).await;
        let [root, team, app] = ["root", "mona", "bob"].map(|name| server.as_user(1, name));
        root.change("PUT", "roles", &json!({ "prefix": "team/app", "principal": "bob", "role": "maintainer" })).await;

        let ack = |copies: u32| json!({ "ack": { "regions": 1, "copies": copies } });
        for (noun, strong, weak) in [
            ("lifecycle", json!({ "immutable": "v*" }), json!({ "immutable": "stable" })),
            ("lifecycle", json!({ "restore_ms": 1_000 }), json!({ "restore_ms": 0 })),
            ("lifecycle", json!({ "retention": ["keep v* always"] }), json!({ "retention": ["expire * older 9d"] })),
            ("repos", ack(2), ack(1)),
        ] {
            let target = format!("{noun}?prefix=team/app");
            team.change("PUT", &format!("{noun}?prefix=team"), &strong).await;
            let preview = team.change("PUT", &format!("{target}&dry_run=true"), &weak).await;
            assert_eq!(preview["ended_protections"][0]["prefix"], "team", "{weak}");

            assert_eq!(put(&app, &format!("{target}&dry_run=true"), &weak, "*").await, status, "{weak}");
            assert_eq!(put(&app, &target, &weak, "*").await, status, "{weak}");

            // An override that exists may stay.
            team.change("PUT", &target, &weak).await;
            assert_eq!(app.change("PUT", &target, &weak).await["ended_protections"], json!([]), "{weak}");
            app.change("DELETE", &target, &json!({})).await;
        }
        server.stop().await;
    }
}

#[tokio::test]
async fn only_an_operator_ends_a_protection_of_all_repositories() {
    let server = Server::with_access(Setup::default()).await;
    server.as_user(1, "root").change("PUT", "lifecycle?prefix=", &json!({ "immutable": "v*" })).await;

    let weak = json!({ "immutable": "stable" });
    let refused = server.as_user(1, "mona").request("PUT", "/api/v1/lifecycle?prefix=team").json(&weak).send().await;
    let message = assert_error(refused.unwrap(), 403, "DENIED").await.errors.remove(0).message;
    assert!(message.starts_with("the prefix / has --immutable 'v*'; "), "{message}");

    server.as_user(1, "olga").change("PUT", "lifecycle?prefix=team", &weak).await;
    server.stop().await;
}

#[tokio::test]
async fn from_level_6_only_a_maintainer_deletes_an_immutable_tag() {
    for (level, statuses) in [(5, [202, 200]), (6, [403, 403])] {
        let server = Server::with_access(Setup { level, ..Setup::default() }).await;
        let writer = server.as_user(1, "alice");
        server.as_user(1, "mona").change("PUT", "lifecycle?prefix=team", &json!({ "immutable": "v*" })).await;
        for (seed, tag) in (10..).zip(["v1", "v2", "v3", "main"]) {
            writer.push_image("team/app", tag, seed).await;
        }

        for (target, status) in
            ["/v2/team/app/manifests/v1", "/api/v1/tags?image=team/app:v2"].into_iter().zip(statuses)
        {
            assert_eq!(writer.send("DELETE", target).await.status(), status, "{target}");
        }
        assert_eq!(writer.send("DELETE", "/v2/team/app/manifests/main").await.status(), 202);

        let maintainer = server.client(1).with_token(&server.token(1, "mona", "repository:team/app:pull,push").await);
        assert_eq!(maintainer.send("DELETE", "/v2/team/app/manifests/v3").await.status(), 202);
        server.stop().await;
    }
}

#[tokio::test]
async fn of_two_placements_that_have_read_the_same_settings_one_is_refused() {
    let server = Server::start().await;
    let client = server.client(1).with_token(ADMIN_TOKEN);
    let [fewer, strict] = [json!({ "copies": 1 }), json!({ "partition": "fail" })];

    for number in 0..10 {
        let target = format!("repos?prefix=p{number}");
        let etag = header(&client.get(&format!("/api/v1/{target}")).await, "ETag");
        let statuses = tokio::join!(put(&client, &target, &fewer, &etag), put(&client, &target, &strict, &etag));
        assert!(matches!(statuses, (200, 412) | (412, 200)), "{statuses:?}");

        let removal = client.request("DELETE", &format!("/api/v1/{target}")).header("If-Match", &etag);
        assert_eq!(removal.send().await.unwrap().status(), 412);
    }
    server.stop().await;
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

#[tokio::test]
async fn from_level_6_rules_delete_immutable_tags_only_after_a_confirmation() {
    for (level, status) in [(5, 200), (6, 400)] {
        let server = Server::with_access(Setup { level, ..Setup::default() }).await;
        let root = server.as_user(1, "root");
        root.change("PUT", "lifecycle?prefix=team/app", &json!({ "immutable": "v*" })).await;

        let rules = json!({ "retention": ["expire * unused 90d"] });
        let preview = root.change("PUT", "lifecycle?prefix=team&dry_run=true", &rules).await;
        assert_eq!(preview["expires_immutable"], true);
        assert_eq!(put(&root, "lifecycle?prefix=team", &rules, "*").await, status);

        root.change("PUT", "lifecycle?prefix=team&expire_immutable=true", &rules).await;
        let further = json!({ "retention": ["expire * unused 90d", "untagged 7d"] });
        assert_eq!(put(&root, "lifecycle?prefix=team", &further, "*").await, 200);
        server.stop().await;
    }
}
