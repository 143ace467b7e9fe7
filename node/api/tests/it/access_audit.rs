//! The audit log: who is recorded with which decision, and what a node without a leader has permitted wrongly.

use crate::access_admin::change;
use crate::admin::accepted;
use crate::support::{Client, LEADERLESS_READ_MS, Server, random, until, until_holds};
use portolan_oci::Digest;
use portolan_registry::RegistryConfig;
use portolan_registry::config::{DeleteSettings, ReadSettings};
use portolan_testing::{Setup, config};
use serde_json::{Value, json};

/// The lines of a node that match a query.
pub(crate) async fn lines(auditor: &Client, query: &str) -> Vec<String> {
    let page = accepted(auditor.get(&format!("/api/v1/audit?{query}")).await).await;
    let lines = page["lines"].as_array().expect("a list").iter();
    lines.map(|line| line.as_str().expect("a line").to_owned()).collect()
}

/// Waits for a line with these fields, because the node writes them a moment after the response.
pub(crate) async fn expect_line(auditor: &Client, query: &str, expected: &Value) {
    let expected = expected.as_object().expect("fields");
    until(async || {
        let lines = lines(auditor, query).await;
        let found = lines.iter().any(|line| {
            let line: Value = serde_json::from_str(line).expect("JSON");
            expected.iter().all(|(field, value)| line[field] == *value)
        });
        if found { Ok(()) } else { Err(format!("no line {expected:?} in {lines:#?}")) }
    })
    .await;
}

#[tokio::test]
async fn every_decision_has_a_line() {
    let server = Server::with_access(Setup::default()).await;
    let (ada, root) = (server.as_user(1, "ada"), server.as_user(1, "root"));
    server.as_user(1, "alice").push_image("team/app", "audited", 1).await;
    let manifest = "/v2/team/app/manifests/audited";
    assert_eq!(server.as_user(1, "ci").get(manifest).await.status(), 200);
    assert_eq!(server.as_user(1, "eve").get(manifest).await.status(), 403);
    let guess = server.client(1).request("GET", manifest).basic_auth("alice", Some("pa55word")).send().await;
    assert_eq!(guess.expect("the node responds").status(), 401);
    let created = server.as_user(1, "alice").change("POST", "secrets", &json!({"label": "laptop"})).await;
    let with_secret = server.client(1).with_password("alice", created["secret"].as_str().expect("a secret"));
    let another = with_secret.request("POST", "/api/v1/secrets").json(&json!({"label": "stolen"})).send().await;
    assert_eq!(another.expect("the node responds").status(), 403);
    server.token(1, "bob", "repository:team/app:pull,push").await;
    let grant = json!({"prefix": "team/app", "principal": "eve", "role": "reader", "ttl_ms": null});
    accepted(root.request("PUT", "/api/v1/roles").json(&grant).send().await.expect("the node responds")).await;

    for (query, expected) in [
        (
            "principal=ci&repo=team/app",
            json!({"action": "manifest.read", "reference": "audited", "decision": "allowed", "needed": "reader",
                   "grant": {"principal": "ci", "prefix": "team/app", "role": "writer"}, "status": 200}),
        ),
        (
            "principal=alice&repo=team",
            json!({"action": "manifest.put", "reference": "audited", "decision": "allowed", "status": 201}),
        ),
        ("principal=eve", json!({"decision": "denied", "reason": "forbidden", "needed": "reader", "status": 403})),
        (
            "principal=alice&decision=denied",
            json!({"principal": null, "account": "alice", "defect": "wrong", "reason": "sign_in", "status": 401}),
        ),
        (
            "principal=alice&decision=denied",
            json!({"action": "admin.change secrets", "reference": "label=stolen", "reason": "sign_in", "status": 403}),
        ),
        (
            "principal=bob",
            json!({"action": "token.issue", "status": 200,
                   "reference": "scope=repository:team/app:pull,push granted=repository:team/app:pull"}),
        ),
        ("principal=root", json!({"action": "admin.change roles", "decision": "allowed", "status": 200})),
    ] {
        expect_line(&ada, query, &expected).await;
    }
    check_chain(&ada).await;
    check_requests(&server).await;
    server.stop().await;
}

#[tokio::test]
async fn changes_without_a_client_name_the_rule_or_the_node() {
    let server = Server::with_access(Setup::default()).await;
    let (ada, alice, root) = (server.as_user(1, "ada"), server.as_user(1, "alice"), server.as_user(1, "root"));
    let grant = json!({"prefix": "team/app", "principal": "eve", "role": "reader", "ttl_ms": 1_000});
    root.change("PUT", "roles", &grant).await;
    change(&root, "POST", "access/rotate-keys").await;
    alice.push_image("team/app", "pr-1", 1).await;
    let rule = "expire pr-* older 1ms";
    root.change("PUT", "lifecycle?prefix=team&all=true", &json!({"retention": [rule]})).await;
    let mut seed = 10;
    until(async || {
        // The cluster's clock, which determines the ages, moves with each change.
        seed += 1;
        alice.push_blob("team/app", &random(seed, 10)).await;
        let round = change(&root, "POST", "gc/run?timeout=10s").await;
        if round["expired_tags"] == 1 { Ok(()) } else { Err(round.to_string()) }
    })
    .await;
    for (query, expected) in [
        ("repo=team", json!({"principal": rule, "proof": "rule", "action": "tag.delete", "reference": "pr-1"})),
        ("principal=n1", json!({"principal": "n1", "proof": "node", "action": "token_key.replace"})),
        (
            "principal=eve&repo=team/app",
            json!({"principal": "n1", "account": "eve", "action": "role.end", "reference": "name=eve role=reader"}),
        ),
    ] {
        expect_line(&ada, query, &expected).await;
    }
    server.stop().await;
}

/// Each line has the hash of the previous one, and the cluster knows that of a recent line.
async fn check_chain(auditor: &Client) {
    let heads = auditor.report_until("audit/heads", |report| report["heads"][0]["node"] == "n1").await;
    let head = &heads["heads"][0];
    let all = lines(auditor, "").await;
    assert!(all[0].contains("audit.begin"), "{}", all[0]);
    assert!(!all.concat().contains("pa55word"), "{all:#?}");
    for pair in all.windows(2) {
        let next: Value = serde_json::from_str(&pair[1]).expect("JSON");
        assert_eq!(format!("sha256:{}", next["prev"].as_str().expect("a hash")), sha256(&pair[0]), "{next}");
    }
    let proven = usize::try_from(head["sequence"].as_u64().expect("a number")).expect("few lines") - 1;
    assert_eq!(format!("sha256:{}", head["hash"].as_str().expect("a hash")), sha256(&all[proven]));
    assert_eq!(lines(auditor, &format!("after={proven}&n=1")).await, [all[proven].as_str()]);
}

fn sha256(line: &str) -> String {
    Digest::sha256_of(line.as_bytes()).to_string()
}

/// Only auditors read the log, and the node explains wrong queries.
async fn check_requests(server: &Server) {
    for (user, query, status) in [
        ("ada", "since=2020-01-01&until=2020-01-02", 200),
        ("ada", "after=x", 400),
        ("ada", "n=x", 400),
        ("ada", "decision=refused", 400),
        ("ada", "since=yesterday", 400),
        ("ada", "repo=Team", 400),
        ("root", "n=0", 200),
        ("alice", "", 403),
        ("mona", "", 403),
    ] {
        let response = server.as_user(1, user).get(&format!("/api/v1/audit?{query}")).await;
        assert_eq!(response.status(), status, "{user} {query}");
    }
}

#[tokio::test]
async fn a_node_without_a_leader_finds_what_revoked_robots_got_from_it() {
    let reads = ReadSettings { linearizable_timeout_ms: LEADERLESS_READ_MS, ..config().reads };
    let deletes = DeleteSettings { fence_timeout_ms: 500, ..config().deletes };
    let registry = RegistryConfig { reads, deletes, ..config() };
    let server = Server::with_access(Setup { nodes: 3, registry, ..Setup::default() }).await;
    let (alice, ci) = (server.as_user(3, "alice"), server.as_user(3, "ci"));
    let (digest, _) = server.as_user(1, "alice").push_image("team/app", "late", 2).await;
    let manifest = format!("/v2/team/app/manifests/{digest}");
    alice.until_status(&manifest, reqwest::StatusCode::OK).await;

    server.cluster.cut(3);
    let cut_off = server.cluster.registry(3);
    until_holds("node 3 still has a leader", || cut_off.access.is_cut_off()).await;
    drop(cut_off);
    let root = server.as_user(1, "root");
    let revoked = until(async || {
        let response = root.send("DELETE", "/api/v1/secrets?principal=ci").await;
        // The other two nodes may have to elect a leader first.
        if response.status() == 200 { Ok(response) } else { Err(format!("{response:?}")) }
    });
    let unconfirmed = accepted(revoked.await).await["unconfirmed"].clone();
    assert!(unconfirmed.as_array().expect("a list").contains(&json!("n3")), "{unconfirmed}");
    for client in [&ci, &alice, &ci] {
        assert_eq!(client.get(&manifest).await.status(), 200, "a pull needs no leader");
    }
    let ada = server.as_user(3, "ada");
    let both = async |query: &str| {
        until(async || {
            let lines = lines(&ada, query).await;
            if lines.len() >= 2 { Ok(lines) } else { Err(format!("{query}: {lines:#?}")) }
        })
        .await
    };
    let pulls = both("principal=ci&decision=allowed").await;
    server.cluster.heal(3);
    let late = both("decision=late").await;
    assert_eq!((late.len(), pulls.len()), (2, 2), "{late:#?}");
    for (late, pull) in late.iter().zip(&pulls) {
        let (late, pull): (Value, Value) =
            (serde_json::from_str(late).expect("JSON"), serde_json::from_str(pull).expect("JSON"));
        assert_eq!((&late["of"], &late["permitted_at"]), (&pull["seq"], &pull["time"]), "{late}");
        assert_eq!((&pull["cut_off"], &late["cut_off"]), (&json!(true), &json!(false)));
        assert_eq!((&late["principal"], &late["reference"]), (&json!("ci"), &json!(digest.to_string())));
    }
    assert_eq!(ci.get(&manifest).await.status(), 401, "the revocation has arrived");
    server.stop().await;
}
