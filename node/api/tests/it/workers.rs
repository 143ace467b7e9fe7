//! Background work that fails.

use crate::support::{Server, assert_error};
use portolan_testing::Setup;
use std::time::Duration;

#[tokio::test]
async fn a_panic_shows_in_status_and_metrics_and_no_change_goes_unaudited() {
    let mut setup = Setup::default();
    setup.registry.audit.required = true;
    let server = Server::with(setup).await;
    let client = server.client(1);
    client.push_image("app", "1", 1).await;
    server.cluster.registry(1).workers.spawn("audit", async { panic!("bad line") });

    let report = client.report_until("cluster", |report| report["issues"][0]["name"] == "worker_failing").await;
    assert!(report["issues"][0]["text"].to_string().contains("audit: panic: bad line"), "{report}");
    let (_, metrics) = server.ops(1, "/metrics").await;
    for sample in ["failing{worker=\"audit\"} 1", "failures_total{worker=\"audit\"} 1", "failing{worker=\"gc\"} 0"] {
        assert!(metrics.contains(&format!("portolan_worker_{sample}")), "{sample}");
    }
    assert_eq!(client.get("/v2/app/manifests/1").await.status(), 200);
    assert_error(client.send("POST", "/v2/app/blobs/uploads/").await, 503, "UNAVAILABLE").await;
    server.stop().await;
}

#[tokio::test]
async fn a_panic_in_replication_is_a_warning_and_one_in_raft_stops_the_node() {
    let server = Server::start().await;
    let layers = server.cluster.layers(1);
    layers.replication.workers.spawn("scrub", async { panic!("bad file") });
    server.client(1).report_until("cluster", |report| report["issues"][0]["name"] == "worker_failing").await;
    layers.consensus.tasks.spawn("pings", async { panic!("bad ping") });
    let error = tokio::time::timeout(Duration::from_secs(60), layers.consensus.failed()).await.unwrap();
    assert_eq!(error.to_string(), "Raft stopped: worker pings: panic: bad ping");
    drop(layers);
    server.stop().await;
}
