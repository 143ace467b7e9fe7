//! Who may manage users, robots, groups and their roles, and who may see them.

use crate::support::{ADMIN_TOKEN, Client, Server, assert_error};
use portolan_testing::Setup;
use portolan_testing::plain_http::http_builder;
use reqwest::Response;
use serde_json::{Value, json};
use std::net::IpAddr;

async fn send(client: &Client, method: &str, target: &str, body: &Value) -> Response {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    client.request(method, &format!("/api/v1/{target}")).body(body).send().await.expect("the node responds")
}

/// Sends a change without a body, which has to succeed, and returns the response.
pub(crate) async fn change(client: &Client, method: &str, target: &str) -> Value {
    let response = send(client, method, target, &Value::Null).await;
    let (status, text) = (response.status(), response.text().await.unwrap());
    assert_eq!(status, 200, "{method} {target}: {text}");
    serde_json::from_str(&text).unwrap()
}

/// The names in a list.
async fn names(client: &Client, target: &str, list: &str, name: &str) -> Vec<String> {
    let report: Value = send(client, "GET", target, &Value::Null).await.json().await.unwrap();
    let entries = report[list].as_array().unwrap_or_else(|| panic!("{target}: {report}"));
    entries.iter().map(|entry| entry[name].as_str().unwrap().to_owned()).collect()
}

#[tokio::test]
async fn each_role_manages_its_own_part_of_the_cluster() {
    let server = Server::with_access(Setup::default()).await;
    let [alice, mona, olga, ada, root] = ["alice", "mona", "olga", "ada", "root"].map(|name| server.as_user(1, name));
    let (nobody, admin_token) = (server.client(1), server.client(1).with_token(ADMIN_TOKEN));
    let role =
        |prefix: &str, principal: &str, role: &str| json!({"prefix": prefix, "principal": principal, "role": role});
    let robot = |name: &str, home: &str| json!({"name": name, "home": home});
    for (who, client, method, target, body, status) in [
        ("mona", &mona, "POST", "robots", robot("bot", "team/web"), 200),
        ("mona", &mona, "POST", "robots", robot("spy", "secret"), 403),
        ("mona", &mona, "POST", "robots", json!({"name": "free"}), 403),
        ("mona", &mona, "PUT", "roles", role("team/web", "bot", "maintainer"), 200),
        // Even an admin cannot give a robot more than the maintainers of its home have.
        ("root", &root, "PUT", "roles", role("secret", "bot", "reader"), 409),
        ("mona", &mona, "PUT", "roles", role("other", "alice", "writer"), 403),
        ("mona", &mona, "PUT", "roles", role("", "mona", "admin"), 403),
        ("mona", &mona, "PUT", "roles", role("team", "anyone", "writer"), 409),
        ("mona", &mona, "PUT", "roles", role("team", "nobody", "reader"), 404),
        ("alice", &alice, "PUT", "roles", role("team", "eve", "reader"), 403),
        ("alice", &alice, "DELETE", "users/bob", Value::Null, 403),
        ("alice", &alice, "DELETE", "users/none", Value::Null, 403),
        ("olga", &olga, "PUT", "bandwidth", json!({"limits": []}), 200),
        ("olga", &olga, "PUT", "roles", role("team", "olga", "reader"), 403),
        ("olga", &olga, "PUT", "access", json!({"mode": "open"}), 403),
        ("ada", &ada, "PUT", "bandwidth", json!({"limits": []}), 403),
        ("ada", &ada, "GET", "cluster", Value::Null, 200),
        ("alice", &alice, "GET", "cluster", Value::Null, 403),
        ("alice", &alice, "GET", "users/bob", Value::Null, 403),
        ("alice", &alice, "GET", "users/none", Value::Null, 403),
        ("ada", &ada, "GET", "users/none", Value::Null, 404),
        ("root", &root, "POST", "users", json!({"name": "alice"}), 409),
        ("root", &root, "POST", "users", json!({"name": "a/b"}), 400),
        ("nobody", &nobody, "GET", "users", Value::Null, 401),
        ("the admin token", &admin_token, "GET", "users", Value::Null, 200),
    ] {
        let response = send(client, method, target, &body).await;
        let found = response.status();
        assert_eq!(found, status, "{who}: {method} {target} {body}: {}", response.text().await.unwrap());
    }
    for who in [&olga, &ada] {
        assert_error(who.get("/v2/team/app/manifests/1").await, 403, "DENIED").await;
    }
    let forwarded = admin_token.request("GET", "/api/v1/users").header("X-Forwarded-For", "192.0.2.1");
    assert_error(forwarded.send().await.unwrap(), 401, "UNAUTHORIZED").await;
    let other_machine = http_builder().local_address(IpAddr::from([127, 0, 0, 2])).build().unwrap();
    let from_afar = other_machine.get(nobody.url("/api/v1/users")).bearer_auth(ADMIN_TOKEN);
    assert_error(from_afar.send().await.unwrap(), 401, "UNAUTHORIZED").await;

    for (who, client, users, robots) in
        [("ada", &ada, 7, &["ci", "bot"][..]), ("mona", &mona, 1, &["bot"]), ("alice", &alice, 1, &[])]
    {
        assert_eq!(names(client, "users", "principals", "name").await.len(), users, "{who}");
        assert_eq!(names(client, "robots", "principals", "name").await, robots, "{who}");
    }
    let first: Value = send(&ada, "GET", "users?n=3", &Value::Null).await.json().await.unwrap();
    let rest = format!("users?after={}", first["next"].as_str().unwrap());
    assert_eq!(
        (first["principals"].as_array().unwrap().len(), names(&ada, &rest, "principals", "name").await.len()),
        (3, 4)
    );
    let roles = names(&alice, "roles", "grants", "principal").await;
    assert_eq!(roles, ["anyone", "alice"], "everybody sees the roles that they have");
    for (name, expected) in [("alice", &["alice"][..]), ("anyone", &["anyone"]), ("bob", &[]), ("nobody", &[])] {
        let roles = names(&alice, &format!("roles?principal={name}"), "grants", "principal").await;
        assert_eq!(roles, expected, "{name}: only some clients may know which names exist");
    }
    server.stop().await;
}

#[tokio::test]
async fn a_dry_run_of_a_grant_changes_nothing_and_has_the_same_refusals() {
    let server = Server::with_access(Setup::default()).await;
    let (root, mona) = (server.as_user(1, "root"), server.as_user(1, "mona"));
    let end = "2200-01-01T12:00:00.000Z";
    for (client, prefix, principal, role, ends_at, status) in [
        (&root, "team", "eve", "reader", json!(end), 200),
        (&root, "team", "nobody", "reader", Value::Null, 404),
        (&root, "team", "anyone", "writer", Value::Null, 409),
        (&root, "team", "eve", "admin", Value::Null, 409),
        (&mona, "secret", "eve", "reader", Value::Null, 403),
        (&root, "team", "eve", "reader", json!("2020-01-01T00:00Z"), 400),
        (&root, "team", "eve", "reader", json!("tomorrow"), 400),
    ] {
        let body = json!({"prefix": prefix, "principal": principal, "role": role, "ends_at": ends_at});
        for target in ["roles?dry_run=true", "roles"] {
            let before = names(&root, "roles", "grants", "principal").await;
            let response = send(client, "PUT", target, &body).await;
            assert_eq!(response.status(), status, "{target} {body}: {}", response.text().await.unwrap());
            let is_changed = names(&root, "roles", "grants", "principal").await != before;
            assert_eq!(is_changed, target == "roles" && status == 200, "{target} {body}");
        }
    }
    let eve: Value = send(&root, "GET", "roles?principal=eve", &Value::Null).await.json().await.unwrap();
    assert_eq!(eve["grants"][0]["ends_at"], end);
    let both = json!({"prefix": "team", "principal": "eve", "role": "reader", "ends_at": end, "ttl_ms": 1});
    assert_error(send(&root, "PUT", "roles", &both).await, 400, "REQUEST_INVALID").await;
    server.stop().await;
}

#[tokio::test]
async fn a_secret_cannot_create_another_one_and_admins_cannot_outrun_each_other() {
    let server = Server::with_access(Setup::default()).await;
    let (alice, root) = (server.as_user(1, "alice"), server.as_user(1, "root"));
    let created = alice.change("POST", "secrets", &json!({"label": "laptop"})).await;
    let text = created["secret"].as_str().unwrap();
    let with_secret = server.client(1).with_password("alice", text);
    assert_eq!(with_secret.get("/v2/team/app/manifests/1").await.status(), 200);
    assert_error(send(&with_secret, "POST", "secrets", &json!({})).await, 403, "DENIED").await;
    let password = json!({"password": "another password"});
    assert_error(send(&with_secret, "PUT", "users/alice", &password).await, 403, "DENIED").await;
    // Nor can the login that docker stores.
    let issued: Value = alice.get("/v2/token?offline_token=true").await.json().await.unwrap();
    let stored = server.client(1).with_password("alice", issued["refresh_token"].as_str().unwrap());
    assert_error(send(&stored, "PUT", "users/alice", &password).await, 403, "DENIED").await;
    // Everybody may report a stolen secret.
    change(&with_secret, "DELETE", "secrets?number=1").await;
    assert_error(with_secret.get("/v2/").await, 401, "UNAUTHORIZED").await;
    alice.change("PUT", "users/alice", &password).await;
    assert_error(alice.get("/v2/").await, 401, "UNAUTHORIZED").await;

    let group = json!({"name": "devs"});
    root.change("POST", "groups", &group).await;
    root.change("PUT", "groups/devs", &json!({"add_members": ["eve", "bob"]})).await;
    root.change("PUT", "roles", &json!({"prefix": "secret", "principal": "devs", "role": "reader"})).await;
    let eve = server.as_user(1, "eve");
    assert_eq!(eve.get("/v2/secret/x/manifests/1").await.status(), 200);
    let why: Value =
        eve.get("/api/v1/roles/explain?principal=eve&action=pull&repo=secret/x").await.json().await.unwrap();
    assert_eq!(
        (&why["allowed"], &why["reason"]),
        (&json!(true), &json!("eve belongs to devs, which is reader of secret"))
    );
    let devs: Value = root.get("/api/v1/groups/devs").await.json().await.unwrap();
    assert_eq!(devs["members"], json!(["bob", "eve"]));
    root.change("PUT", "groups/devs", &json!({"remove_members": ["eve"]})).await;
    assert_error(eve.get("/v2/secret/x/manifests/1").await, 403, "DENIED").await;

    root.change("POST", "users", &json!({"name": "ruth", "password": "password of ruth"})).await;
    root.change("PUT", "roles", &json!({"prefix": "", "principal": "ruth", "role": "admin"})).await;
    let ruth = server.client(1).with_password("ruth", "password of ruth");
    let (first, second) = tokio::join!(
        send(&root, "DELETE", "users/ruth", &Value::Null),
        send(&ruth, "DELETE", "users/root", &Value::Null)
    );
    let mut statuses = [first.status().as_u16(), second.status().as_u16()];
    statuses.sort_unstable();
    assert!(statuses[0] == 200 && [401, 403].contains(&statuses[1]), "{statuses:?}");
    server.stop().await;
}

#[tokio::test]
async fn mistakes_are_refused_with_a_remedy() {
    let server = Server::with_access(Setup::default()).await;
    let (root, alice) = (server.as_user(1, "root"), server.as_user(1, "alice"));
    let users = json!({"base": "ou=people", "filter": "(uid={name})"});
    for (method, target, body, status, code, remedy) in [
        ("DELETE", "users/root", Value::Null, 409, "ACCESS_UNFIT", "portolan user add"),
        ("PUT", "users/root", json!({"enabled": false}), 409, "ACCESS_UNFIT", "portolan user add"),
        (
            "PUT",
            "providers/corp?unchecked=true",
            json!({"ldap": {"url": "https://127.0.0.1", "users": users}}),
            400,
            "REQUEST_INVALID",
            "has to begin with ldaps://",
        ),
    ] {
        let refused = assert_error(send(&root, method, target, &body).await, status, code).await;
        assert!(refused.errors[0].message.contains(remedy), "{method} {target}: {refused:?}");
    }
    root.change("POST", "robots", &json!({"name": "bot", "home": "team/web"})).await;
    for method in ["GET", "PUT", "DELETE"] {
        let mut messages = Vec::new();
        for name in ["bot", "none"] {
            let response = send(&alice, method, &format!("robots/{name}"), &json!({"password": "x"})).await;
            messages.push(assert_error(response, 403, "DENIED").await.errors[0].message.clone());
        }
        assert_eq!(messages[0], messages[1], "{method}: a refusal does not reveal which names exist");
    }
    let stranger = server.client(1).with_password("alice", "a wrong password");
    root.change("PUT", "users/alice", &json!({"enabled": false})).await;
    for (client, expected) in [(&alice, "this account is disabled"), (&stranger, "wrong name, password or secret")] {
        let refused = assert_error(client.get("/v2/").await, 401, "UNAUTHORIZED").await;
        assert!(refused.errors[0].message.contains(expected), "{refused:?}");
    }
    server.stop().await;
}

#[tokio::test]
async fn a_cluster_enforces_roles_only_if_somebody_can_change_them() {
    let server = Server::start().await;
    let admin = server.client(1).with_token(ADMIN_TOKEN);
    let enforce = json!({"mode": "enforce"});
    assert_error(send(&admin, "PUT", "access", &enforce).await, 409, "ACCESS_UNFIT").await;
    admin.change("POST", "users", &json!({"name": "root", "password": "password of root"})).await;
    assert_error(send(&admin, "PUT", "access", &enforce).await, 409, "ACCESS_UNFIT").await;
    admin.change("PUT", "roles", &json!({"prefix": "", "principal": "root", "role": "admin"})).await;
    assert_eq!(admin.change("PUT", "access", &enforce).await["access"]["mode"], "enforce");
    server.stop().await;

    let server = Server::with(Setup { level: 1, ..Setup::default() }).await;
    let admin = server.client(1).with_token(ADMIN_TOKEN);
    let refused = assert_error(send(&admin, "POST", "robots", &json!({"name": "ci"})).await, 409, "ACCESS_UNFIT").await;
    assert!(refused.errors[0].message.contains("portolan cluster upgrade status"), "{refused:?}");
    server.stop().await;
}
