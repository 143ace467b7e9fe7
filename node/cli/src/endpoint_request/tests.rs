use crate::client::{ClientError, NodeClient};
use crate::fake_node::{error_body, serve};
use portolan_api::endpoints::bandwidth::{READ_BANDWIDTH, SET_BANDWIDTH};
use portolan_api::endpoints::holds::LIST_HOLDS;
use portolan_api::endpoints::nodes::DRAIN_NODE;
use portolan_registry::BandwidthSettings;

fn client_of_node(status: u16, body: String) -> NodeClient {
    NodeClient::new(&serve(move |_| (status, body.clone()))).unwrap()
}

#[tokio::test]
async fn only_a_change_that_the_node_has_not_ruled_out_may_have_been_applied() {
    let settings = BandwidthSettings { limits: Vec::new() };
    for (status, is_uncertain) in [(409, false), (503, true)] {
        let client = client_of_node(status, error_body("UNKNOWN", "it failed"));
        let read = client.call(&READ_BANDWIDTH, &[]).await.err().unwrap();
        assert!(matches!(read, ClientError::Refused { .. }), "{read}");
        let change = client.call(&SET_BANDWIDTH, &[]).body(&settings).await.err().unwrap();
        assert_eq!(change.is_temporary(), read.is_temporary());
        let note = if is_uncertain { "\nThe change may have been applied; retrying is safe." } else { "" };
        assert_eq!(change.to_string(), format!("{read}{note}"));
    }
    let unreadable = client_of_node(200, "<html>".to_owned()).call(&SET_BANDWIDTH, &[]).body(&settings).await;
    assert!(matches!(unreadable, Err(ClientError::UncertainChange(_))));
}

#[tokio::test]
async fn a_failed_dry_run_has_not_been_applied() {
    let client = client_of_node(503, error_body("UNKNOWN", "it failed"));
    for (dry_run, is_uncertain) in [("true", false), ("false", true)] {
        let failed = client.call(&DRAIN_NODE, &[("name", "eu-1"), ("dry_run", dry_run)]).await;
        assert_eq!(matches!(failed, Err(ClientError::UncertainChange(_))), is_uncertain);
    }
}

#[tokio::test]
async fn only_a_strict_request_refuses_unknown_settings() {
    let json = r#"{"limits": [], "burst": 2}"#;
    let client = client_of_node(200, json.to_owned());
    assert_eq!(client.call(&READ_BANDWIDTH, &[]).await.unwrap().json, json);
    let refused = client.call(&READ_BANDWIDTH, &[]).strict().await;
    assert!(matches!(refused, Err(ClientError::Unreadable { .. })));
}

#[test]
#[should_panic(expected = "listHolds does not declare the parameter name")]
fn an_undeclared_parameter_fails_the_tests_of_a_command() {
    drop(NodeClient::new("127.0.0.1:1").unwrap().call(&LIST_HOLDS, &[("name", "prod-eu")]));
}

#[tokio::test]
async fn reports_and_errors_are_printable_and_the_json_is_unchanged() {
    let json = r#"{"holds": [], "next": "a\u001b[2K\nb"}"#;
    let report = client_of_node(200, json.to_owned()).call(&LIST_HOLDS, &[]).await.unwrap();
    assert_eq!(report.data.next.unwrap(), "a\u{fffd}[2K b");
    assert_eq!(report.json, json);
    for body in [r#"{"errors": [{"code": "DENIED", "message": "a\u001b[2K\nb"}]}"#, "a\u{1b}[2K\nb"] {
        let error = client_of_node(409, body.to_owned()).call(&LIST_HOLDS, &[]).await.err().unwrap();
        assert!(error.to_string().contains("a\u{fffd}[2K b"), "{error:?}");
    }
}
