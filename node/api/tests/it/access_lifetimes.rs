//! When secrets and roles expire: a replacement keeps the lifetime, and nobody gives more than their own role lasts.

use crate::access_admin::change;
use crate::console_people::{Browser, report};
use crate::support::{ADMIN_TOKEN, Client, Server, assert_error, until};
use portolan_testing::Setup;
use portolan_units::time::parse_moment;
use serde_json::{Value, json};

const HOUR_MS: u64 = 3_600_000;

fn newest_secret(principal: &Value) -> &Value {
    principal["secrets"].as_array().unwrap().last().unwrap()
}

/// The lifetime of the newest secret of a principal, in hours.
fn hours(principal: &Value) -> Option<u64> {
    let secret = newest_secret(principal);
    let moment = |field: &str| secret[field].as_str().map(|text| parse_moment(text).unwrap());
    Some((moment("ends_at")? - moment("created_at")? + HOUR_MS / 2) / HOUR_MS)
}

/// A request for a role on `shop`, with further fields.
fn role(principal: &str, role: &str, mut fields: Value) -> Value {
    fields["prefix"] = json!("shop");
    fields["principal"] = json!(principal);
    fields["role"] = json!(role);
    fields
}

async fn granted_end(client: &Client, wanted: &Value) -> Value {
    client.change("PUT", "roles", wanted).await["grants"][0]["ends_at"].clone()
}

async fn assert_outlasts(client: &Client, method: &str, target: &str, body: &Value) {
    let response = client.request(method, &format!("/api/v1/{target}")).json(body).send().await.unwrap();
    assert_eq!(response.status(), 403, "{target} {body}");

    let refused = assert_error(response, 403, "DENIED").await;
    assert!(refused.errors[0].message.contains("would give access beyond that time"), "{body}: {refused:?}");
}

#[tokio::test]
async fn a_rotation_keeps_the_lifetime_unless_the_request_has_another() {
    let server = Server::with_access(Setup::default()).await;
    let admin = server.client(1).with_token(ADMIN_TOKEN);

    for (mut wanted, expected) in [
        (json!({"ttl_ms": 90 * HOUR_MS}), Some(90)),
        (json!({"overlap_ms": HOUR_MS}), Some(90)),
        (json!({"overlap_ms": 0}), Some(90)),
        (json!({"overlap_ms": 0, "ttl_ms": null}), None),
        (json!({"overlap_ms": 0}), None),
        (json!({"overlap_ms": 0, "ttl_ms": 2 * HOUR_MS}), Some(2)),
        (json!({}), None),
    ] {
        wanted["principal"] = json!("ci");
        assert_eq!(hours(&admin.change("POST", "secrets", &wanted).await["principal"]), expected, "{wanted}");
    }

    let root = Browser::of(&server, "root").await;
    for (ttl, expected) in [("5h", Some(5)), ("", Some(5)), ("none", None)] {
        root.submit("/ui/robots/ci", &[("change", "secret"), ("ttl", ttl), ("overlap", "1h")], 200, &[]).await;
        assert_eq!(hours(&report(&server, "robots/ci").await), expected, "{ttl:?}");
    }
    server.stop().await;
}

#[tokio::test]
async fn a_rotation_after_a_revocation_keeps_the_limits_of_the_revoked_secret() {
    let server = Server::with_access(Setup::default()).await;
    let admin = server.client(1).with_token(ADMIN_TOKEN);
    let limited = json!({"ttl_ms": 90 * HOUR_MS, "networks": ["10.0.0.0/8"]});
    let unused = json!(portolan_registry::SecretSettings::unused());

    for (name, secret, lifetime, networks) in
        [("a", limited, Some(90), json!(["10.0.0.0/8"])), ("b", unused, None, json!([]))]
    {
        admin.change("POST", "robots", &json!({"name": name, "secret": secret})).await;
        change(&admin, "DELETE", &format!("secrets?principal={name}")).await;

        let rotated = admin.change("POST", "secrets", &json!({"principal": name, "overlap_ms": 0})).await;
        assert_eq!(hours(&rotated["principal"]), lifetime, "{name}");
        assert_eq!(newest_secret(&rotated["principal"])["networks"], networks, "{name}");
    }
    server.stop().await;
}

#[tokio::test]
async fn the_limits_of_a_robot_outlast_a_second_secret_an_abandoned_rotation_and_a_revocation() {
    let server = Server::with_access(Setup::default()).await;
    let admin = server.client(1).with_token(ADMIN_TOKEN);
    let secret = json!({"ttl_ms": 90 * HOUR_MS, "networks": ["10.0.0.0/8"]});
    admin.change("POST", "robots", &json!({"name": "bot", "secret": secret})).await;
    let rotation = json!({"principal": "bot", "overlap_ms": HOUR_MS});
    let assert_limits = async |case: &str| {
        let robot = report(&server, "robots/bot").await;
        assert_eq!(hours(&robot), Some(90), "{case}");
        assert_eq!(newest_secret(&robot)["networks"], secret["networks"], "{case}");
    };

    admin.change("POST", "secrets", &json!({"principal": "bot", "label": "debug", "ttl_ms": HOUR_MS})).await;
    admin.change("POST", "secrets", &rotation).await;
    assert_limits("a second secret").await;

    change(&admin, "DELETE", "secrets?principal=bot&number=3").await;
    admin.change("POST", "secrets", &rotation).await;
    assert_limits("an abandoned rotation").await;

    change(&admin, "DELETE", "secrets?principal=bot").await;
    let form = [("change", "secret"), ("ttl", ""), ("networks", "")];
    Browser::of(&server, "root").await.submit("/ui/robots/bot", &form, 200, &[]).await;
    assert_limits("the console after a revocation").await;
    server.stop().await;
}

#[tokio::test]
async fn a_repeated_grant_keeps_the_end_of_the_role() {
    let server = Server::with_access(Setup::default()).await;
    let admin = server.client(1).with_token(ADMIN_TOKEN);
    let repeated = role("eve", "reader", json!({}));

    let end = granted_end(&admin, &role("eve", "reader", json!({"ttl_ms": HOUR_MS}))).await;
    assert!(end.is_string());
    assert_eq!(granted_end(&admin, &repeated).await, end);

    let root = Browser::of(&server, "root").await;
    for (ttl, expected) in [("", end), ("none", Value::Null)] {
        let form = [("prefix", "shop"), ("principal", "eve"), ("role", "reader"), ("ttl", ttl)];
        root.submit("/ui/roles", &form, 200, &[]).await;
        assert_eq!(report(&server, "roles?principal=eve").await["grants"][0]["ends_at"], expected, "{ttl:?}");
    }

    let expired = granted_end(&admin, &role("eve", "reader", json!({"ttl_ms": 200}))).await;
    let renewed = until(async || {
        let end = granted_end(&admin, &repeated).await;
        if end == expired { Err("the role has not expired".to_owned()) } else { Ok(end) }
    });
    assert!(renewed.await.is_string(), "an expired role does not become permanent");
    server.stop().await;
}

#[tokio::test]
async fn a_temporary_maintainer_gives_nothing_that_outlasts_their_role() {
    let server = Server::with_access(Setup::default()).await;
    let admin = server.client(1).with_token(ADMIN_TOKEN);
    let eve = server.as_user(1, "eve");
    let end = granted_end(&admin, &role("eve", "maintainer", json!({"ttl_ms": HOUR_MS}))).await;
    admin.change("POST", "robots", &json!({"name": "deploy", "home": "shop"})).await;
    admin.change("PUT", "roles", &role("deploy", "writer", json!({}))).await;
    for (robot, name) in [("settings", "maintainer"), ("former", "reader")] {
        admin.change("POST", "robots", &json!({"name": robot, "home": "shop"})).await;
        admin.change("PUT", "roles", &role(robot, name, json!({}))).await;
    }
    admin.change("PUT", "robots/former", &json!({"enabled": false})).await;

    let identities = json!({"identities": [{"provider": "github", "claims": {"sub": "eve"}}]});
    for (method, target, body) in [
        ("PUT", "roles", role("eve", "maintainer", json!({"ttl_ms": null}))),
        ("PUT", "roles?dry_run=true", role("eve", "maintainer", json!({"ttl_ms": null}))),
        ("PUT", "roles", role("bob", "reader", json!({"ttl_ms": 2 * HOUR_MS}))),
        ("PUT", "roles", role("signed-in", "reader", json!({"ends_at": "2200-01-01T00:00:00Z"}))),
        ("POST", "robots", json!({"name": "own", "home": "shop", "secret": {"ttl_ms": null}})),
        ("POST", "secrets", json!({"principal": "deploy", "ttl_ms": 2 * HOUR_MS})),
        ("POST", "secrets", json!({"principal": "deploy", "overlap_ms": 0})),
        ("POST", "secrets", json!({"principal": "settings", "ttl_ms": 60_000})),
        ("PUT", "robots/former", json!({"enabled": true})),
        ("PUT", "robots/deploy", identities),
    ] {
        assert_outlasts(&eve, method, target, &body).await;
    }

    // Without an end in the request, new access expires with the role, and existing access stays as it is.
    for (principal, name, expected) in
        [("eve", "maintainer", &end), ("bob", "reader", &end), ("deploy", "writer", &Value::Null)]
    {
        assert_eq!(granted_end(&eve, &role(principal, name, json!({}))).await, *expected, "{principal}");
    }
    for (target, body) in [
        ("robots", json!({"name": "own", "home": "shop"})),
        ("secrets", json!({"principal": "deploy"})),
        ("secrets", json!({"principal": "own", "overlap_ms": 0})),
        ("secrets", json!({"principal": "deploy", "overlap_ms": 0, "ttl_ms": HOUR_MS * 3 / 4})),
    ] {
        let created = eve.change("POST", target, &body).await;
        assert_eq!(hours(&created["principal"]), Some(1), "{body}");
    }

    assert_eq!(hours(&eve.change("POST", "secrets", &json!({})).await["principal"]), None, "her own secret");
    eve.change("PUT", "roles", &role("deploy", "writer", json!({"ttl_ms": 2 * HOUR_MS}))).await;

    let form = [("prefix", "shop"), ("principal", "eve"), ("role", "maintainer"), ("ttl", "none")];
    Browser::of(&server, "eve").await.submit("/ui/roles", &form, 403, &["would give access beyond that time"]).await;
    server.stop().await;
}

#[tokio::test]
async fn a_temporary_admin_cannot_take_the_roles_of_a_group_or_of_another_user() {
    let server = Server::with_access(Setup::default()).await;
    let admin = server.client(1).with_token(ADMIN_TOKEN);
    let eve = server.as_user(1, "eve");
    admin.change("PUT", "roles", &json!({"prefix": "", "principal": "eve", "role": "admin", "ttl_ms": HOUR_MS})).await;
    for group in ["leads", "former"] {
        admin.change("POST", "groups", &json!({"name": group})).await;
        admin.change("PUT", "roles", &role(group, "maintainer", json!({}))).await;
    }
    admin.change("PUT", "groups/former", &json!({"enabled": false})).await;

    assert_outlasts(&eve, "PUT", "groups/leads", &json!({"add_members": ["eve"]})).await;
    assert_outlasts(&eve, "PUT", "groups/former", &json!({"enabled": true})).await;
    assert_outlasts(&eve, "PUT", "users/root", &json!({"password": "a password of eve"})).await;
    assert_outlasts(&eve, "POST", "secrets", &json!({"principal": "root", "ttl_ms": 60_000})).await;

    eve.change("POST", "groups", &json!({"name": "guests"})).await;
    assert!(granted_end(&eve, &role("guests", "reader", json!({}))).await.is_string());
    eve.change("PUT", "groups/guests", &json!({"add_members": ["bob"]})).await;

    admin.change("PUT", "roles", &role("signed-in", "reader", json!({}))).await;
    assert_outlasts(&eve, "POST", "users", &json!({"name": "guest", "password": "a password of eve"})).await;
    assert_outlasts(&eve, "POST", "robots", &json!({"name": "guest", "certificate": "guest.example.org"})).await;
    server.stop().await;
}
