#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

use super::create_without_secret;
use crate::client::NodeClient;
use crate::fake_node::{error_body, serve};
use parking_lot::Mutex;
use portolan_registry::{PrincipalRequest, WorkloadIdentity};
use serde_json::json;
use std::sync::Arc;

#[tokio::test]
async fn a_robot_with_an_identity_has_no_secret() {
    let log = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&log);
    let address = serve(move |request| {
        seen.lock().push(request.line.clone());
        if request.body.contains("gitlab") {
            return (404, error_body("ACCESS_UNFIT", "there is no provider gitlab"));
        }
        let robot = json!({"name": "ci", "kind": "robot", "enabled": true, "home": null, "provider": null,
            "certificate": null, "has_password": false, "secrets": [], "identities": [], "groups": [],
            "members": null, "created_at": "", "created_by": ""});
        let secret = request.line.starts_with("POST").then_some("ptl_x");
        let change = json!({"name": "ci", "secret": secret, "unconfirmed": [], "pending": false, "principal": robot});
        (200, change.to_string())
    });
    let client = NodeClient::new(&address).unwrap();
    let wanted = PrincipalRequest { name: "ci".to_owned(), ..PrincipalRequest::default() };
    let identity = |provider: &str| WorkloadIdentity {
        provider: provider.to_owned(),
        claims: [("project_id".to_owned(), "7".to_owned())].into(),
    };
    let robot = create_without_secret(&client, &wanted, &[identity("github")]).await.unwrap().data;
    assert_eq!(robot.secret, None);
    assert_eq!(*log.lock(), ["POST /api/v1/robots", "PUT /api/v1/robots/ci", "DELETE /api/v1/secrets?principal=ci"]);
    let error = create_without_secret(&client, &wanted, &[identity("gitlab")]).await.err().unwrap().to_string();
    assert!(error.contains("no provider gitlab") && error.contains("`portolan robot set ci --identity"), "{error}");
}
