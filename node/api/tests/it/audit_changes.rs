//! The audit log says what each change has done, and has no secret.

use crate::access_audit::{expect_line, lines};
use crate::support::{Server, until};
use portolan_testing::Setup;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// Only their outcome has a line, or a refusal.
const WITHOUT_CHANGE: [&str; 3] = ["beginLogin", "finishLogin", "readInventory"];

#[tokio::test]
async fn no_two_operations_have_equal_lines() {
    let server = Server::with_access(Setup::default()).await;
    let client = server.as_user(1, "eve");
    let auditor = server.as_user(1, "ada");
    let api: Value = serde_json::from_str(include_str!("../../openapi.json")).unwrap();

    let mut sent = 0;
    for (path, operations) in api["paths"].as_object().unwrap() {
        for method in ["post", "put", "patch", "delete"] {
            if operations[method]["operationId"].as_str().is_some_and(|id| !WITHOUT_CHANGE.contains(&id)) {
                client.send(&method.to_uppercase(), &format!("{}?prefix=team", path.replace(['{', '}'], ""))).await;
                sent += 1;
            }
        }
    }

    let logged = until(async || {
        let found = lines(&auditor, "principal=eve&n=1000").await;
        if found.len() == sent { Ok(found) } else { Err(format!("{} of {sent} lines", found.len())) }
    })
    .await;
    let described = logged.iter().map(|line| {
        let line: Value = serde_json::from_str(line).unwrap();
        ["action", "method", "reference"].map(|field| line[field].to_string())
    });
    assert!(sent > 70 && described.collect::<BTreeSet<_>>().len() == sent, "{logged:#?}");
    server.stop().await;
}

#[tokio::test]
async fn a_line_has_the_values_of_its_change_without_secrets() {
    let server = Server::with_access(Setup::default()).await;
    let root = server.as_user(1, "root");
    let refused = json!({ "url": "ftp://hunter2", "credentials": "hunter2" });
    assert_eq!(root.request("PUT", "/api/v1/upstreams?prefix=a").json(&refused).send().await.unwrap().status(), 400);
    let hook = json!({ "url": root.url("/hunter2?key=hunter2"), "headers": ["Key: hunter2"] });
    let issuer = json!({ "issuer": root.url(""), "client_id": "own", "client_secret": "hunter2" });
    for (method, target, body) in [
        ("POST", "users", json!({ "name": "new", "password": "a long hunter2" })),
        ("PUT", "providers/id?unchecked=true", json!({ "oidc": issuer })),
        ("PUT", "webhooks?prefix=shop&name=ci", hook),
        ("PUT", "repos?prefix=shop", json!({ "copies": 1 })),
        ("PUT", "roles", json!({ "prefix": "shop", "principal": "ci", "role": "writer", "ttl_ms": 900_000 })),
        ("DELETE", "roles?prefix=shop&principal=ci", json!({})),
    ] {
        root.change(method, target, &body).await;
    }

    let hook =
        json!({ "prefix": "shop", "name": "ci", "url": root.url(""), "headers": ["(secret)"], "on": [], "via": [] });
    for (method, values) in [
        ("PUT", hook),
        ("PUT", json!({ "prefix": "shop", "copies": 1 })),
        ("PUT", json!({ "prefix": "shop", "principal": "ci", "role": "writer", "ttl_ms": 900_000 })),
        ("DELETE", json!({ "prefix": "shop", "principal": "ci", "affected": ["writer"] })),
    ] {
        expect_line(&root, "repo=shop/app", &json!({ "method": method, "values": values })).await;
    }
    assert_eq!(lines(&root, "principal=root&repo=shopping").await, [""; 0]);
    let all = lines(&root, "principal=root").await.concat();
    assert!(all.contains("client_secret") && !all.contains("hunter2"), "{all}");
    server.stop().await;
}
