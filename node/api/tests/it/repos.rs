//! Settings of repositories: changes, reports, inheritance and refusals.

use crate::raw::{exchange, request};
use crate::support::{Client, LEADERLESS_READ_MS, Server, assert_error, header};
use futures::{StreamExt, stream};
use portolan_registry::RegistryConfig;
use portolan_registry::config::UploadSettings;
use portolan_testing::{Setup, TIMEOUT};
use reqwest::Response;
use serde_json::{Value, json};
use std::time::Instant;

const ADMIN: &str = "s3cret";

/// Three nodes, each a voter in a region of its own: r1, r2, r3.
fn three_nodes() -> Setup {
    Setup { nodes: 3, ..Setup::default() }
}

async fn put(client: &Client, prefix: &str, settings: &Value) -> Response {
    let request = client.request("PUT", &format!("/api/v1/repos?prefix={prefix}"));
    request.bearer_auth(ADMIN).body(settings.to_string()).send().await.unwrap()
}

async fn set(client: &Client, prefix: &str, settings: Value) -> Value {
    let response = put(client, prefix, &settings).await;
    let (status, text) = (response.status(), response.text().await.unwrap());
    assert_eq!(status, 200, "{prefix} {settings}: {text}");
    serde_json::from_str(&text).unwrap()
}

async fn clear(client: &Client, prefix: &str) -> Response {
    let request = client.request("DELETE", &format!("/api/v1/repos?prefix={prefix}"));
    request.bearer_auth(ADMIN).send().await.unwrap()
}

async fn get(client: &Client, query: &str) -> Value {
    let response = client.get(&format!("/api/v1/repos{query}")).await;
    assert_eq!(response.status(), 200, "{query}");
    response.json().await.unwrap()
}

/// Settings in which all fields that are not given are inherited.
fn settings(fields: &Value) -> Value {
    let mut all = json!({"regions": null, "copies": null, "ack": null, "tag_reads": null, "partition": null});
    for (name, value) in fields.as_object().unwrap() {
        all[name] = value.clone();
    }
    all
}

#[tokio::test]
async fn settings_are_inherited_per_field_at_every_node() {
    let server = Server::with(three_nodes()).await;
    let (first, third) = (server.client(1), server.client(3));
    let change = set(&first, "", json!({"copies": 1, "partition": "fail"})).await;
    assert_eq!(change["before"], settings(&json!({})));
    set(&third, "team", json!({"regions": {"only": ["r1", "r2"]}, "ack": {"regions": 2, "copies": 1}})).await;
    let change = set(&first, "team/prod/", json!({"tag_reads": {"bounded_ms": 2000}, "ack": null})).await;
    assert_eq!(change["prefix"], "team/prod");
    assert_eq!(change["settings"], settings(&json!({"tag_reads": {"bounded_ms": 2000}})));
    assert_eq!(change["warnings"], json!(["tag_reads linearizable -> bounded:2s: a pull may get an outdated tag"]));

    let expected = json!({
        "name": "team/prod/app",
        "known": false,
        "settings": {"regions": {"only": ["r1", "r2"]}, "copies": 1, "ack": {"regions": 2, "copies": 1},
            "tag_reads": {"bounded_ms": 2000}, "partition": "fail"},
        "from": {"regions": "team", "copies": "", "ack": "team", "tag_reads": "team/prod", "partition": ""},
    });
    for node in [1, 2, 3] {
        let report = get(&server.client(node), "?name=team/prod/app").await;
        assert_eq!(report["repositories"], json!([expected]), "node {node}");
        let covering: Vec<&Value> = report["prefixes"].as_array().unwrap().iter().map(|one| &one["prefix"]).collect();
        assert_eq!(covering, ["", "team", "team/prod"]);
    }
    // A prefix covers whole path components: `team` does not cover `teams`.
    let other = get(&first, "?name=teams/app").await;
    assert_eq!(other["repositories"][0]["from"]["regions"], Value::Null);
    assert_eq!(other["repositories"][0]["settings"]["regions"], "all");
    // A request for one prefix returns only its own settings.
    let own = get(&first, "?prefix=team").await;
    let team = settings(&json!({"regions": {"only": ["r1", "r2"]}, "ack": {"regions": 2, "copies": 1}}));
    assert_eq!(own["prefixes"], json!([{"prefix": "team", "settings": team}]));
    assert_eq!(get(&first, "?prefix=team/test").await["prefixes"], json!([]));
    server.stop().await;
}

#[tokio::test]
async fn new_settings_replace_old_ones_and_removed_ones_are_inherited() {
    let server = Server::with(three_nodes()).await;
    let client = server.client(2);
    set(&client, "team", json!({"regions": {"never_outside": ["r1"]}, "partition": "fail"})).await;
    let change = set(&client, "team", json!({"regions": {"only": ["r1", "r3"]}})).await;
    assert_eq!(change["before"], settings(&json!({"regions": {"never_outside": ["r1"]}, "partition": "fail"})));
    let now = get(&client, "?prefix=team").await;
    assert_eq!(now["prefixes"][0]["settings"], settings(&json!({"regions": {"only": ["r1", "r3"]}})));
    let removed = clear(&client, "team").await;
    assert_eq!(removed.status(), 200);
    let removed: Value = removed.json().await.unwrap();
    assert_eq!(removed["settings"], settings(&json!({})));
    assert_eq!(get(&client, "").await["prefixes"], json!([]));
    assert_error(clear(&client, "team").await, 404, "NAME_UNKNOWN").await;
    // Empty settings are not stored.
    set(&client, "team", json!({})).await;
    assert_eq!(get(&client, "").await["prefixes"], json!([]));
    server.stop().await;
}

#[tokio::test]
async fn repositories_are_listed_in_pages_with_their_effective_settings() {
    let server = Server::start().await;
    let client = server.client(1);
    for (seed, repo) in (1..).zip(["a", "b/c", "b/d"]) {
        client.push_image(repo, "t", seed).await;
    }
    set(&client, "b", json!({"partition": "fail"})).await;
    let all = get(&client, "").await;
    let listed = |report: &Value| -> Vec<(String, Value)> {
        let repos = report["repositories"].as_array().unwrap().iter();
        repos.map(|repo| (repo["name"].as_str().unwrap().to_owned(), repo["settings"]["partition"].clone())).collect()
    };
    let fail = || json!("fail");
    let expected = [("a".to_owned(), Value::Null), ("b/c".to_owned(), fail()), ("b/d".to_owned(), fail())];
    assert_eq!(listed(&all), expected);
    assert_eq!((&all["next"], &all["stale_ms"]), (&Value::Null, &Value::Null));
    let response = client.get("/api/v1/repos?n=2").await;
    let next = header(&response, "Link");
    assert_eq!(next, "</api/v1/repos?n=2&last=b/c>; rel=\"next\"");
    let page: Value = response.json().await.unwrap();
    assert_eq!((listed(&page), &page["next"]), (expected[..2].to_vec(), &json!("b/c")));
    let page = get(&client, "?n=2&last=b/c").await;
    assert_eq!((listed(&page), &page["next"]), (expected[2..].to_vec(), &Value::Null));
    server.stop().await;
}

#[tokio::test]
async fn only_changes_of_settings_require_the_admin_token() {
    let server = Server::start().await;
    let client = server.client(1);
    for method in ["PUT", "DELETE", "POST", "PATCH"] {
        let without_token = client.request(method, "/api/v1/repos?prefix=a").body("{}").send().await.unwrap();
        assert_error(without_token, 401, "UNAUTHORIZED").await;
    }
    assert_eq!(get(&client, "").await["prefixes"], json!([]));
    for method in ["POST", "PATCH"] {
        let admin = client.request(method, "/api/v1/repos?prefix=a").bearer_auth(ADMIN).send().await.unwrap();
        assert_eq!(header(&admin, "Allow"), "GET, HEAD, PUT, DELETE");
        assert_error(admin, 405, "UNSUPPORTED").await;
    }
    server.stop().await;
}

/// Prefix, settings, status, code, and parts of the message.
type InvalidSettings = (&'static str, Value, u16, &'static str, &'static [&'static str]);

fn invalid_settings() -> Vec<InvalidSettings> {
    let many: Vec<String> = (0..65).map(|index| format!("r{index}")).collect();
    vec![
        ("a", json!({"regions": {"only": ["r1", "mars"]}}), 409, "POLICY_INVALID", &["\"mars\"", "r1, r2, r3"]),
        ("a", json!({"regions": {"never_outside": []}}), 400, "POLICY_INVALID", &["0 regions", "\"all\""]),
        ("a", json!({"regions": {"only": many}}), 400, "POLICY_INVALID", &["65 regions"]),
        ("a", json!({"copies": 0}), 400, "POLICY_INVALID", &["copies: 0", "1 to 16"]),
        ("a", json!({"copies": 17}), 400, "POLICY_INVALID", &["copies: 17", "1 to 16"]),
        ("a", json!({"ack": {"regions": 0, "copies": 1}}), 400, "POLICY_INVALID", &["at least 1"]),
        ("a", json!({"ack": {"regions": 1, "copies": 0}}), 400, "POLICY_INVALID", &["at least 1"]),
        (
            "a",
            json!({"ack": {"regions": 4, "copies": 1}}),
            409,
            "POLICY_INVALID",
            &["wait for copies in 4 regions", "place copies in 3"],
        ),
        (
            "a",
            json!({"regions": {"only": ["r2"]}, "ack": {"regions": 2, "copies": 1}}),
            409,
            "POLICY_INVALID",
            &["to a would wait for copies in 2 regions", "place copies in 1"],
        ),
        ("a", json!({"copies": 1, "ack": {"regions": 1, "copies": 2}}), 409, "POLICY_INVALID", &["wait for 2 copies"]),
        // The ack policy of `held`, below this prefix, could no longer be met.
        (
            "",
            json!({"regions": {"only": ["r2"]}}),
            409,
            "POLICY_INVALID",
            &["to held would wait for copies in 2 regions"],
        ),
        ("a", json!({"tag_reads": {"bounded_ms": 0}}), 400, "POLICY_INVALID", &["0 ms", "linearizable"]),
        ("a", json!({"tag_reads": {"bounded_ms": 3_600_001}}), 400, "POLICY_INVALID", &["3600001 ms"]),
        ("A", json!({}), 400, "NAME_INVALID", &["repository name \"A\""]),
        ("a//b", json!({}), 400, "NAME_INVALID", &["repository name \"a//b\""]),
        // A single slash is more likely a mistake than a name for all repositories.
        ("/", json!({"copies": 1}), 400, "NAME_INVALID", &["repository name \"/\""]),
        ("a", json!({"region": "all"}), 400, "REQUEST_INVALID", &["unknown field `region`"]),
        ("a", json!({"regions": "some"}), 400, "REQUEST_INVALID", &["some"]),
        ("a", json!({"partition": "guess"}), 400, "REQUEST_INVALID", &["guess", "serve-stale"]),
        ("a", json!({"copies": "one"}), 400, "REQUEST_INVALID", &["one"]),
        ("a", json!({"ack": {"regions": 1, "copies": 1, "nodes": 1}}), 400, "REQUEST_INVALID", &["nodes"]),
        ("a", json!([1]), 400, "REQUEST_INVALID", &["request body"]),
        ("a", json!([null, null]), 400, "REQUEST_INVALID", &["named fields"]),
        ("a", json!({"ack": [1, 1]}), 400, "REQUEST_INVALID", &["named fields"]),
    ]
}

#[tokio::test]
async fn invalid_settings_are_refused_with_an_explanation() {
    let server = Server::with(three_nodes()).await;
    let client = server.client(1);
    set(&client, "held", json!({"ack": {"regions": 2, "copies": 1}})).await;
    for (prefix, wanted, status, code, fragments) in invalid_settings() {
        let body = assert_error(put(&client, prefix, &wanted).await, status, code).await;
        for fragment in fragments {
            assert!(body.errors[0].message.contains(fragment), "{wanted}: {fragment} in {:?}", body.errors[0].message);
        }
    }
    let request = || client.request("PUT", "/api/v1/repos?prefix=a").bearer_auth(ADMIN);
    assert_error(request().body("{").send().await.unwrap(), 400, "REQUEST_INVALID").await;
    let long = format!("{{\"regions\": \"{}\"}}", "x".repeat(70_000));
    assert_error(request().body(long).send().await.unwrap(), 413, "REQUEST_INVALID").await;
    for method in ["PUT", "DELETE"] {
        let without_prefix =
            client.request(method, "/api/v1/repos").bearer_auth(ADMIN).body("{}").send().await.unwrap();
        let body = assert_error(without_prefix, 400, "REQUEST_INVALID").await;
        assert!(body.errors[0].message.contains("prefix"), "{body:?}");
    }
    for query in ["?n=x", "?last=X", "?name=X", "?prefix=X"] {
        let status = client.get(&format!("/api/v1/repos{query}")).await.status();
        assert_eq!(status, 400, "{query}");
    }
    assert_eq!(get(&client, "").await["prefixes"].as_array().unwrap().len(), 1, "invalid settings must not be stored");
    server.stop().await;
}

#[tokio::test]
async fn acks_from_several_regions_require_voters_in_several_regions() {
    let server = Server::with(Setup { nodes: 3, one_region: true, ..Setup::default() }).await;
    let client = server.client(1);
    let wanted = json!({"ack": {"regions": 2, "copies": 1}});
    let body = assert_error(put(&client, "a", &wanted).await, 409, "POLICY_INVALID").await;
    let message = &body.errors[0].message;
    assert!(message.contains("3 of the 3 voters are in r1") && message.contains("three regions"), "{message}");
    // Three nodes in one region can hold three copies. A fourth one needs another node.
    let change = set(&client, "a", json!({"copies": 3, "ack": {"regions": 1, "copies": 3}})).await;
    assert_eq!(change["warnings"], json!(["ack_regions 2 -> 1: a push waits for fewer regions"]));
    let change = set(&client, "a", json!({"copies": 4})).await;
    let warning = "fewer than 4 full nodes in r1: a region has at most one copy per node";
    assert_eq!(change["warnings"], json!([warning, "ack_copies 3 -> 1: a push waits for fewer copies"]));
    server.stop().await;
}

#[tokio::test]
async fn without_a_leader_settings_are_read_only_and_marked_as_stale() {
    let mut setup = Setup { nodes: 2, ..Setup::default() };
    setup.registry.reads.linearizable_timeout_ms = LEADERLESS_READ_MS;
    let server = Server::with(setup).await;
    let client = server.client(1);
    set(&client, "a", json!({"regions": {"only": ["r1"]}})).await;
    server.cluster.cut(2);
    assert_error(put(&client, "a", &json!({"regions": "all"})).await, 503, "UNAVAILABLE").await;
    let response = client.get("/api/v1/repos?name=a").await;
    assert!(header(&response, "Warning").starts_with("299 ") && response.headers().contains_key("Age"));
    let response: Value = response.json().await.unwrap();
    assert_eq!(response["repositories"][0]["settings"]["regions"], json!({"only": ["r1"]}));
    assert!(response["stale_ms"].is_u64(), "{response}");
    server.stop().await;
}

#[tokio::test]
async fn prefixes_beyond_the_limit_are_refused() {
    // The tests of the apply reach the higher limit of later levels.
    let server = Server::with(Setup { level: 3, ..Setup::default() }).await;
    let client = server.client(1);
    let filled = (0..1024).map(|index| {
        let client = client.clone();
        async move { put(&client, &format!("p{index}"), &json!({"copies": 1})).await.status() }
    });
    let filled: Vec<_> = stream::iter(filled).buffer_unordered(8).collect().await;
    assert!(filled.iter().all(|status| *status == 200), "{filled:?}");
    let body = assert_error(put(&client, "more", &json!({"copies": 1})).await, 409, "POLICY_INVALID").await;
    assert!(body.errors[0].message.contains("1024 prefixes"), "{body:?}");
    // An existing prefix can still be changed.
    set(&client, "p7", json!({"copies": 2})).await;
    server.stop().await;
}

#[tokio::test]
async fn incomplete_and_stalled_request_bodies_get_400_and_408() {
    let registry = RegistryConfig {
        uploads: UploadSettings { idle_timeout_ms: 200, ..UploadSettings::default() },
        ..portolan_testing::config()
    };
    let server = Server::with(Setup { registry, ..Setup::default() }).await;
    for target in ["/api/v1/repos?prefix=a", "/api/v1/bandwidth"] {
        let headers = [("Authorization", "Bearer s3cret"), ("Content-Length", "100")];
        let stalled = exchange(server.ports(1).public, &request("PUT", target, &headers, b"{")).await.unwrap();
        assert_eq!((stalled.status, stalled.code().as_str()), (408, "REQUEST_INVALID"), "{target}");
        let headers = [("Authorization", "Bearer s3cret"), ("Transfer-Encoding", "chunked")];
        let broken =
            exchange(server.ports(1).public, &request("PUT", target, &headers, b"no length\r\n")).await.unwrap();
        assert_eq!((broken.status, broken.code().as_str()), (400, "REQUEST_INVALID"), "{target}");
    }
    server.stop().await;
}

#[tokio::test]
async fn a_settings_change_names_the_nodes_that_did_not_confirm_it() {
    let mut setup = three_nodes();
    setup.registry.deletes.fence_timeout_ms = 5_000;
    let server = Server::with(setup).await;
    let (first, third) = (server.client(1), server.client(3));
    // With this bound, the third node answers from its own state after one confirmed read, so its responses show the
    // settings that it applies.
    set(&third, "", json!({"tag_reads": {"bounded_ms": 3_600_000}})).await;
    assert_eq!(third.get("/v2/_catalog").await.status(), 200);
    for step in 0..20 {
        let reads = if step % 2 == 0 { json!("linearizable") } else { json!({"bounded_ms": 3_600_000}) };
        let change = set(&first, "a", json!({ "tag_reads": reads })).await;
        assert!(!change["warnings"].to_string().contains("did not confirm"), "step {step}: {change}");
        let own = get(&third, "?name=a/b").await;
        assert_eq!(own["repositories"][0]["settings"]["tag_reads"], reads, "step {step}");
    }
    server.cluster.cut(3);
    let change = set(&first, "a", json!({"tag_reads": "linearizable"})).await;
    let warnings = change["warnings"].as_array().unwrap();
    assert_eq!(warnings.len(), 1, "{change}");
    let warning = warnings[0].as_str().unwrap();
    assert!(warning.contains("n3") && !warning.contains("n2") && warning.contains("previous settings"), "{warning}");
    server.stop().await;
}

#[tokio::test]
async fn bandwidth_limits_are_never_read_from_a_stale_state() {
    let mut setup = three_nodes();
    setup.registry.reads.linearizable_timeout_ms = LEADERLESS_READ_MS;
    let server = Server::with(setup).await;
    let (first, third) = (server.client(1), server.client(3));
    // Requests that concern all repositories use the settings of the empty prefix.
    set(&first, "", json!({"tag_reads": {"bounded_ms": 3_600_000}})).await;
    assert_eq!(third.get("/v2/_catalog").await.status(), 200);
    server.cluster.cut(3);
    let limits = json!({"limits": [{"from": null, "to": null, "class": "pull", "bytes_per_second": 7}]});
    let put = first.request("PUT", "/api/v1/bandwidth").bearer_auth(ADMIN).body(limits.to_string());
    assert_eq!(put.send().await.unwrap().status(), 200);
    assert_error(third.get("/api/v1/bandwidth").await, 503, "UNAVAILABLE").await;
    server.cluster.heal(3);
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let response = third.get("/api/v1/bandwidth").await;
        if response.status() == 200 {
            assert_eq!(response.json::<Value>().await.unwrap(), limits);
            break;
        }
        assert!(Instant::now() < deadline, "the node is still unreachable");
    }
    server.stop().await;
}

#[tokio::test]
async fn bandwidth_limits_are_replaced_together_at_all_nodes() {
    let server = Server::with(three_nodes()).await;
    let (first, third) = (server.client(1), server.client(3));
    let put = async |limits: Value| {
        let request = first.request("PUT", "/api/v1/bandwidth").bearer_auth(ADMIN);
        request.body(json!({ "limits": limits }).to_string()).send().await.unwrap()
    };
    let limits_at = async |client: &Client| -> Value { client.get("/api/v1/bandwidth").await.json().await.unwrap() };
    assert_eq!(limits_at(&third).await, json!({"limits": []}));
    let response = put(json!([{"from": "r1", "to": "r2", "class": "repair", "bytes_per_second": 5}])).await;
    assert_eq!(response.status(), 200);
    let expected = json!([{"from": "r1", "to": "r2", "class": "repair", "bytes_per_second": 5}]);
    assert_eq!(limits_at(&third).await, json!({ "limits": expected }));
    for (limits, status, fragment) in [
        (
            json!([{"from": "mars", "bytes_per_second": 5}]),
            409,
            "from: unknown region \"mars\"; known regions: r1, r2, r3",
        ),
        (json!([{"from": "r1", "to": "mars", "bytes_per_second": 5}]), 409, "to: unknown region \"mars\"; known"),
        (json!([{"bytes_per_second": 0}]), 400, "omit the limit"),
        (json!([{"bytes_per_second": 1_000_000_000_001_u64}]), 400, "1000000000001"),
        (json!(vec![json!({"bytes_per_second": 1}); 257]), 400, "257 limits; the maximum is 256"),
    ] {
        let body = assert_error(put(limits.clone()).await, status, "POLICY_INVALID").await;
        assert!(body.errors[0].message.contains(fragment), "{limits}: {:?}", body.errors[0].message);
    }
    assert_error(put(json!([{"class": "gossip", "bytes_per_second": 1}])).await, 400, "REQUEST_INVALID").await;
    let without_token = first.request("PUT", "/api/v1/bandwidth").body("{\"limits\":[]}").send().await.unwrap();
    assert_error(without_token, 401, "UNAUTHORIZED").await;
    let removed = first.request("DELETE", "/api/v1/bandwidth").bearer_auth(ADMIN).send().await.unwrap();
    assert_eq!(header(&removed, "Allow"), "GET, HEAD, PUT");
    assert_error(removed, 405, "UNSUPPORTED").await;
    assert_eq!(limits_at(&first).await, json!({ "limits": expected }));
    assert_eq!(put(json!([])).await.status(), 200);
    assert_eq!(limits_at(&third).await, json!({"limits": []}));
    server.stop().await;
}
