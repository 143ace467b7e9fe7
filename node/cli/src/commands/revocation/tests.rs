#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

use super::{revoke, unconfirmed};
use crate::client::{NodeClient, ReportResponse};
use crate::fake_node::{error_body, serve};
use portolan_api::endpoints::principals::REVOKE_SECRETS;
use serde_json::{Value, json};

fn change(unconfirmed: &Value) -> String {
    let principal = json!({"name": "ci", "kind": "robot", "enabled": true, "home": null, "provider": null,
        "certificate": null, "has_password": false, "secrets": [], "identities": [], "groups": [], "members": null,
        "created_at": "", "created_by": ""});
    json!({"name": "ci", "secret": null, "unconfirmed": unconfirmed, "pending": true, "principal": principal})
        .to_string()
}

/// The node with the id 2 in a cluster. It gives this response to a revocation.
fn node_of(cluster_id: &str, status: u16, body: String) -> String {
    let access = json!({"mode": "open", "cluster_id": cluster_id, "node": "n", "node_id": 2, "providers": []});
    serve(move |request| match request.line.as_str() {
        "GET /api/v1/access" => (200, access.to_string()),
        _ => (status, body.clone()),
    })
}

#[tokio::test]
async fn a_revocation_is_repeated_at_each_node_that_has_not_confirmed_it() {
    let cut_off = node_of("c", 200, change(&json!(["eu-1"])));
    let up_to_date = node_of("c", 404, error_body("ACCESS_UNFIT", "there is no robot named ci"));
    let without_rights = node_of("c", 503, error_body("UNAVAILABLE", "no leader"));
    let stranger = node_of("another cluster", 404, error_body("ACCESS_UNFIT", "there is no robot named ci"));
    let addresses = [
        ("us-1", Some(cut_off)),
        ("us-2", Some(up_to_date)),
        ("ap-1", Some(without_rights)),
        ("ap-2", None),
        ("ap-3", Some(stranger)),
    ];
    let nodes = addresses.each_ref().map(|(name, address)| {
        json!({"id": 2, "name": name, "region": "r", "role": "full", "voter": true, "state": "up", "version": "1",
            "registry": address.as_ref().map(|address| format!("http://{address}"))})
    });
    let cluster = json!({"cluster_id": "c", "epoch": 0, "term": 1, "leader": null, "asked": 1, "nodes": nodes});
    let asked = serve(move |request| match request.line.as_str() {
        "GET /api/v1/cluster" => (200, cluster.to_string()),
        _ => (200, change(&json!(["us-1", "us-2", "ap-1", "ap-2", "ap-3"]))),
    });
    let client = NodeClient::new(&asked).unwrap();
    let ReportResponse { data: change, json, .. } =
        revoke(client.call(&REVOKE_SECRETS, &[("principal", "ci")])).await.unwrap();
    assert_eq!(change.unconfirmed, ["ap-1", "ap-2", "ap-3"]);
    let json: Value = json.parse().unwrap();
    assert_eq!((&json["unconfirmed"], &json["name"]), (&json!(["ap-1", "ap-2", "ap-3"]), &json!("ci")));
}

#[test]
fn only_unconfirmed_changes_have_a_note() {
    assert_eq!(unconfirmed(&[], "accept it"), "");
    let text = unconfirmed(&["a".to_owned(), "b".to_owned()], "accept it");
    assert_eq!(text, "\nnot confirmed by a, b, which may still accept it until the next contact with the cluster");
}
