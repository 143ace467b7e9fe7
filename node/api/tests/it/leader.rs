//! Transfer of the leadership.

use crate::support::{Server, assert_error, header};
use portolan_testing::Setup;
use reqwest::Response;
use serde_json::{Value, json};

const LEADER: &str = "/api/v1/cluster/leader";

async fn three_nodes() -> Server {
    let server = Server::with(Setup { nodes: 3, ..Setup::default() }).await;
    // A node has a name once the cluster has recorded its start.
    let has_all = |report: &Value| report["nodes"].as_array().is_some_and(|nodes| nodes.len() == 3);
    for node in 1..=3 {
        server.client(node).report_until("cluster", has_all).await;
    }
    server
}

/// Sends a request for a leadership transfer to a node.
async fn put(server: &Server, receiver: usize, body: &Value) -> Response {
    let request = server.client(receiver).request("PUT", LEADER).bearer_auth("s3cret");
    request.body(body.to_string()).send().await.expect("the node responds")
}

/// The name of the leader and the term, once the node knows them.
async fn leader(server: &Server, receiver: usize) -> (String, u64) {
    let known = |report: &Value| report["leader"].is_string();
    let report = server.client(receiver).report_until("cluster/leader", known).await;
    (report["leader"].as_str().unwrap().to_owned(), report["term"].as_u64().unwrap())
}

fn others(leader: &str) -> Vec<usize> {
    (1..=3).filter(|node| format!("n{node}") != leader).collect()
}

#[tokio::test]
async fn any_node_can_transfer_the_leadership_to_a_named_node() {
    let server = three_nodes().await;
    for (seed, receiver) in (1..).zip([1, 2, 3]) {
        let (before, _) = leader(&server, receiver).await;
        let target = others(&before)[receiver % 2];
        // The API accepts a name or an id.
        let node = if receiver == 1 { target.to_string() } else { format!("n{target}") };
        let response = put(&server, receiver, &json!({ "node": node })).await;
        assert_eq!(response.status(), 200);
        let change: Value = response.json().await.unwrap();
        assert_eq!(change, json!({ "before": before, "leader": format!("n{target}") }));
        let report: Value = server.client(receiver).get(LEADER).await.json().await.unwrap();
        assert_eq!(
            report["leader"], change["leader"],
            "the node that received the request must know the new leader immediately"
        );
        for node in 1..=3 {
            server.client(node).push_image("a", "t", seed).await;
        }
    }
    server.stop().await;
}

#[tokio::test]
async fn naming_the_leader_changes_nothing_and_no_name_selects_another_node() {
    let server = three_nodes().await;
    let (before, term) = leader(&server, 1).await;
    for receiver in 1..=3 {
        let response = put(&server, receiver, &json!({ "node": before })).await;
        assert_eq!(response.status(), 200);
        assert_eq!(response.json::<Value>().await.unwrap(), json!({ "before": before, "leader": before }));
    }
    assert_eq!(leader(&server, 1).await, (before.clone(), term), "without an election");
    for wanted in [json!({}), json!({ "node": null })] {
        let (before, _) = leader(&server, 2).await;
        let change: Value = put(&server, 2, &wanted).await.json().await.unwrap();
        assert_eq!(change["before"], json!(before));
        assert_ne!(change["leader"], change["before"]);
        assert_eq!(json!(leader(&server, 2).await.0), change["leader"]);
    }
    server.stop().await;
}

/// Number of attempts. An election that a stall of the machine causes invalidates one.
const MAX_ATTEMPTS: usize = 3;

/// Responses to requests that must not move the leadership.
struct Refusals {
    /// The node that is cut off.
    unreachable: usize,
    /// To a request without the admin token.
    without_token: Response,
    /// To a request that names an unknown node.
    unknown: Response,
    /// To a request that names the node that is cut off.
    unfit: Response,
    /// To a request at the node that is cut off.
    lost: Response,
}

/// Sends all these requests. Returns `None` if there was an election meanwhile: a machine that stalls for a second may
/// cause one, and the test cannot tell it from a transfer.
async fn refusals(server: &Server) -> Option<Refusals> {
    let (current, _) = leader(server, 1).await;
    let (unreachable, reachable) = (others(&current)[0], others(&current)[1]);
    let before = leader(server, reachable).await;
    let without_token = server.client(1).request("PUT", LEADER).body("{}").send().await.unwrap();
    let unknown = put(server, 1, &json!({ "node": "n4" })).await;
    server.cluster.cut(unreachable as u64);
    let unfit = put(server, reachable, &json!({ "node": format!("n{unreachable}") })).await;
    let lost = put(server, unreachable, &json!({ "node": format!("n{reachable}") })).await;
    let after = leader(server, reachable).await;
    server.cluster.heal(unreachable as u64);
    (before.0 == current && after == before).then_some(Refusals { unreachable, without_token, unknown, unfit, lost })
}

#[tokio::test]
async fn a_transfer_requires_the_admin_token_and_a_reachable_node() {
    let mut setup = Setup { nodes: 3, ..Setup::default() };
    setup.registry.uploads.commit_timeout_ms = 5_000;
    let server = Server::with(setup).await;
    let mut failed_attempts = 0;
    let Refusals { unreachable, without_token, unknown, unfit, lost } = loop {
        if let Some(refusals) = refusals(&server).await {
            break refusals;
        }
        failed_attempts += 1;
        assert!(failed_attempts < MAX_ATTEMPTS, "the leadership moved in each of {MAX_ATTEMPTS} attempts");
    };
    assert_error(without_token, 401, "UNAUTHORIZED").await;
    let body = assert_error(unknown, 404, "NODE_UNFIT").await;
    assert!(body.errors[0].message.contains("unknown node \"n4\""), "{body:?}");
    assert_eq!(body.errors[0].detail, Some(json!({ "node": "n4", "known": ["n1", "n2", "n3"] })));
    let body = assert_error(unfit, 409, "NODE_UNFIT").await;
    let reason = "it does not answer the leader; restore it, or choose another node";
    let expected = format!("cannot transfer the leadership to n{unreachable}: {reason}");
    assert_eq!(body.errors[0].message, expected);
    // A node that is cut off finds no leader that could transfer the leadership.
    assert_eq!(header(&lost, "Retry-After"), "2");
    assert_error(lost, 503, "UNAVAILABLE").await;
    server.client(unreachable).push_image("a", "t", 1).await;
    server.stop().await;
}

/// A node of 0.4 cannot decode the exact reason.
#[tokio::test]
async fn an_exhausted_node_is_refused_also_before_the_upgrade_is_finished() {
    for (level, reason) in [(4, "behind"), (5, "disk")] {
        let server = Server::with(Setup { nodes: 3, level, ..Setup::default() }).await;
        let (before, _) = leader(&server, 1).await;
        let target = others(&before)[0];
        server.cluster.layers(target as u64).consensus.set_short_of_space(true);

        let refusal = put(&server, 1, &json!({ "node": format!("n{target}") })).await.text().await.unwrap();
        assert!(refusal.contains(reason), "level {level}: {refusal}");
        assert_eq!(leader(&server, 1).await.0, before);
        server.stop().await;
    }
}
