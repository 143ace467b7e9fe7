//! Regions that are out of the routing, and the header that names the region of a node.

use crate::access_audit::expect_line;
use crate::console_cluster::{page_with, three_regions};
use crate::support::{Client, Server, assert_error, header, until, until_status};
use futures::future::join_all;
use portolan_testing::Setup;
use reqwest::{Response, StatusCode};
use serde_json::{Value, json};

async fn put(client: &Client, region: &str, on: bool) -> Response {
    let body = json!({"region": region, "on": on}).to_string();
    client.request("PUT", "/api/v1/cluster/routing").body(body).send().await.unwrap()
}

async fn checks(client: &Client) -> Vec<u16> {
    let mut statuses = Vec::new();
    for path in ["/readyz", "/readyz/fresh", "/readyz/write"] {
        statuses.push(client.get(path).await.status().as_u16());
    }
    statuses
}

#[tokio::test]
async fn a_region_that_is_off_fails_one_health_check_and_keeps_serving() {
    let server = three_regions().await;
    let operator = server.as_user(1, "olga");

    let change: Value = put(&operator, "r2", false).await.json().await.unwrap();

    assert_eq!(change, json!({"region": "r2", "before": true, "on": false, "unconfirmed": []}));
    assert_eq!(server.client(2).get("/readyz/fresh").await.status(), 503, "the response waits for the nodes");
    assert!(server.ops(2, "/readyz/fresh").await.1.contains("r2 out of the routing"));
    until_checks(&server.client(2), [200, 503, 200]).await;
    until_checks(&server.client(1), [200, 200, 200]).await;
    server.as_user(2, "alice").push_image("team/app", "v1", 1).await;

    operator.change("PUT", "cluster/routing", &json!({"region": "r2", "on": true})).await;
    until_checks(&server.client(2), [200, 200, 200]).await;
    server.stop().await;
}

async fn until_checks(client: &Client, expected: [u16; 3]) {
    until(async || {
        let found = checks(client).await;
        if found == expected { Ok(()) } else { Err(format!("{found:?}")) }
    })
    .await;
}

#[tokio::test]
async fn a_health_check_that_names_a_region_passes_only_there() {
    let server = three_regions().await;
    let client = server.client(2);

    until_status(StatusCode::OK, || client.get("/readyz/fresh?region=r2")).await;

    assert_eq!(client.get("/readyz/fresh?region=r1").await.status(), 503);
    assert!(server.ops(2, "/readyz/fresh?region=r1").await.1.contains(r#"is in the region r2, not in "r1""#));
    server.stop().await;
}

#[tokio::test]
async fn the_status_the_console_and_the_audit_log_show_a_region_that_is_off() {
    let server = three_regions().await;
    let operator = server.as_user(1, "olga");

    assert_eq!(put(&operator, "r2", false).await.status(), 200);

    let status = operator.report_until("cluster", |status| status["health"] == "ok").await;
    let notice = status["issues"].as_array().unwrap().iter().find(|issue| issue["name"] == "region_unrouted").unwrap();
    assert_eq!(notice["command"], "portolan cluster routing r2 on");
    assert_eq!(status["unrouted_regions"], json!(["r2"]));

    let routing = operator.report_until("cluster/routing", |_| true).await;
    assert_eq!(routing["regions"][1], json!({"region": "r2", "on": false}));
    let page = page_with(&operator, "/ui/regions", &["out of the routing"]).await;
    assert_eq!(page.matches("out of the routing").count(), 1);

    let change = json!({"method": "PUT", "values": {"region": "r2", "on": false}});
    expect_line(&server.as_user(1, "ada"), "principal=olga", &change).await;
    server.stop().await;
}

#[tokio::test]
async fn the_last_region_and_an_unknown_one_are_refused() {
    let server = three_regions().await;
    let operator = server.as_user(1, "olga");

    let mut statuses = join_all(["r1", "r2", "r3"].map(|region| put(&operator, region, false))).await;
    statuses.sort_by_key(Response::status);

    assert_eq!(statuses.iter().map(|response| response.status().as_u16()).collect::<Vec<_>>(), [200, 200, 409]);
    let last = statuses.pop().unwrap().text().await.unwrap();
    assert!(last.contains("no other region in the routing"), "{last}");

    let unknown = put(&operator, "mars", false).await.text().await.unwrap();
    assert!(unknown.contains("known regions: r1, r2, r3"), "{unknown}");
    assert_error(put(&server.as_user(1, "alice"), "r1", true).await, 403, "DENIED").await;
    server.stop().await;
}

#[tokio::test]
async fn regions_that_are_off_take_clients_while_the_last_one_is_down() {
    let mut setup = Setup { nodes: 3, ..Setup::default() };
    setup.consensus.down_after_ms = 1_000;
    let server = Server::with(setup).await;
    let operator = server.client(1).with_token("s3cret");
    for region in ["r1", "r2"] {
        until_status(StatusCode::OK, || put(&operator, region, false)).await;
    }
    until_checks(&operator, [200, 503, 200]).await;

    server.cluster.cut(3);
    until_checks(&operator, [200, 200, 200]).await;

    server.cluster.heal(3);
    until_checks(&operator, [200, 503, 200]).await;
    server.stop().await;
}

#[tokio::test]
async fn the_routing_changes_only_after_the_upgrade() {
    let server = Server::with(Setup { nodes: 2, level: 4, ..Setup::default() }).await;

    let refusal = put(&server.client(1).with_token("s3cret"), "r2", false).await;

    assert_eq!(refusal.status(), 409);
    assert!(refusal.text().await.unwrap().contains("portolan cluster upgrade finish"));
    server.stop().await;
}

#[tokio::test]
async fn the_version_check_names_the_region_with_and_without_a_login() {
    let server = three_regions().await;

    for (client, status) in [(server.client(2), 401), (server.as_user(2, "alice"), 200)] {
        let response = client.get("/v2/").await;
        assert_eq!(response.status(), status);
        assert_eq!(header(&response, "portolan-region"), "r2");
    }
    server.stop().await;
}
