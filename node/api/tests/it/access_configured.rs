//! The mode of a cluster whose nodes have `auth.mode = "enforce"`.

use crate::support::{ADMIN_TOKEN, Server};
use portolan_auth::{AuthConfig, AuthMode};
use portolan_testing::Setup;
use serde_json::{Value, json};

#[tokio::test]
async fn the_finish_of_the_upgrade_closes_a_cluster_whose_nodes_enforce_roles() {
    for (mode, expected) in [(AuthMode::Enforce, "enforce"), (AuthMode::Open, "rehearse")] {
        let auth = AuthConfig { mode: Some(mode), ..AuthConfig::default() };
        let server = Server::with(Setup { level: 5, auth, ..Setup::default() }).await;
        let admin = server.client(1).with_token(ADMIN_TOKEN);
        let access = async || admin.get("/api/v1/access").await.json::<Value>().await.unwrap();
        admin.change("PUT", "access", &json!({"mode": "rehearse", "cut_off_limit_ms": 60_000})).await;

        admin.change("PUT", "cluster/upgrade", &json!({"finished": true})).await;
        assert_eq!(access().await["mode"], expected);
        assert_eq!(access().await["cut_off_limit_ms"], 60_000);

        admin.change("PUT", "access", &json!({"mode": "open"})).await;
        admin.change("PUT", "cluster/upgrade", &json!({"finished": true})).await;
        assert_eq!(access().await["mode"], "open", "a later choice of an admin stays");
        server.stop().await;
    }
}
