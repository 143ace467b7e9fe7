//! Secrets that work from some networks only.

use crate::access_audit::expect_line;
use crate::support::{ADMIN_TOKEN, Client, Server, assert_error, header};
use portolan_testing::Setup;
use reqwest::Response;
use serde_json::{Value, json};

const INSIDE: &str = "203.0.113.7";
const OUTSIDE: &str = "192.0.2.1";
const MANIFEST: &str = "/v2/team/app/manifests/1";

/// Sends a request through a proxy, which reports this address of the client.
async fn from(proxy: &Client, address: &str, target: &str) -> Response {
    let request = proxy.request("GET", target).header("X-Forwarded-For", address);
    request.send().await.expect("the node responds")
}

/// Refuses the request with the reason.
async fn assert_outside(response: Response) {
    let refused = assert_error(response, 401, "UNAUTHORIZED").await;
    let expected = format!("the secret does not work from {OUTSIDE}");
    assert!(refused.errors[0].message.starts_with(&expected), "{refused:?}");
}

#[tokio::test]
async fn a_secret_and_its_tokens_work_from_its_networks_only() {
    let mut server = Server::with_access(Setup { nodes: 3, ..Setup::default() }).await;
    let proxies = [server.behind_proxy(1).await, server.behind_proxy(2).await];
    let admin = server.client(3).with_token(ADMIN_TOKEN);
    let wanted = json!({"principal": "ci", "networks": ["203.0.113.0/24", "2001:db8::/32"]});
    let created = admin.change("POST", "secrets", &wanted).await;
    let secret = created["secret"].as_str().unwrap();
    for proxy in &proxies {
        let ci = proxy.with_password("ci", secret);
        // The node remembers credentials, but not for other addresses.
        for address in [OUTSIDE, INSIDE, OUTSIDE, "2001:db8::7", "::ffff:203.0.113.7"] {
            let response = from(&ci, address, MANIFEST).await;
            if address == OUTSIDE {
                assert_outside(response).await;
            } else {
                assert_eq!(response.status(), 200, "{address}");
            }
        }
        assert_eq!(from(&ci, OUTSIDE, "/v2/pub/base/manifests/1").await.status(), 200, "everybody may pull this image");
        assert_outside(from(&ci, OUTSIDE, "/v2/token").await).await;
    }

    let scope = "/v2/token?scope=repository:team/app:pull";
    let issued: Value = from(&proxies[0].with_password("ci", secret), INSIDE, scope).await.json().await.unwrap();
    let with_token = proxies[1].with_token(issued["token"].as_str().unwrap());
    assert_eq!(from(&with_token, INSIDE, MANIFEST).await.status(), 200);
    let refused = from(&with_token, OUTSIDE, MANIFEST).await;
    assert!(header(&refused, "WWW-Authenticate").ends_with(",error=\"invalid_token\""), "clients ask for a new token");
    assert_outside(refused).await;

    // Only a trusted proxy reports addresses.
    let direct = server.client(1).with_password("ci", secret);
    assert_error(from(&direct, INSIDE, MANIFEST).await, 401, "UNAUTHORIZED").await;
    let line = json!({"principal": "ci", "forwarded": OUTSIDE, "defect": "wrong_network", "status": 401});
    expect_line(&server.as_user(2, "ada"), "principal=ci&decision=denied", &line).await;
    server.stop().await;
}

#[tokio::test]
async fn a_balancer_inside_the_networks_does_not_admit_clients_from_outside() {
    let mut server = Server::with_access(Setup::default()).await;
    let wanted = json!({"principal": "ci", "networks": ["127.0.0.0/8", "203.0.113.0/24"]});
    let created = server.client(1).with_token(ADMIN_TOKEN).change("POST", "secrets", &wanted).await;
    let secret = created["secret"].as_str().unwrap();
    let untrusted = server.client(1).with_password("ci", secret);
    let trusted = server.behind_proxy(1).await.with_password("ci", secret);

    for proxy in [&untrusted, &trusted] {
        assert_eq!(from(proxy, INSIDE, MANIFEST).await.status(), 200);
        // The client has forged the first address, or a second balancer has added the last one.
        for addresses in [OUTSIDE.to_owned(), format!("{INSIDE}, {OUTSIDE}"), format!("{OUTSIDE}, {INSIDE}")] {
            assert_outside(from(proxy, &addresses, MANIFEST).await).await;
            assert_outside(from(proxy, &addresses, "/v2/token").await).await;
        }
    }

    for (name, value) in [("Forwarded", format!("for={OUTSIDE}")), ("X-Real-IP", OUTSIDE.to_owned())] {
        let request = untrusted.request("GET", MANIFEST).header("X-Forwarded-For", INSIDE).header(name, value);
        assert_outside(request.send().await.unwrap()).await;
    }
    server.stop().await;
}

#[tokio::test]
async fn a_replacement_keeps_the_networks_unless_the_request_has_others() {
    let server = Server::with_access(Setup::default()).await;
    let admin = server.client(1).with_token(ADMIN_TOKEN);
    let networks =
        |change: &Value| change["principal"]["secrets"].as_array().unwrap().last().unwrap()["networks"].clone();
    for (wanted, expected) in [
        (json!({"networks": ["127.0.0.1", "10.0.0.0/8"]}), json!(["127.0.0.1/32", "10.0.0.0/8"])),
        (json!({"overlap_ms": 0}), json!(["127.0.0.1/32", "10.0.0.0/8"])),
        (json!({"overlap_ms": 0, "networks": ["::1"]}), json!(["::1/128"])),
        (json!({}), json!([])),
        (json!({"networks": ["::1"]}), json!(["::1/128"])),
        (json!({"overlap_ms": 0, "networks": []}), json!([])),
    ] {
        let mut request = wanted.clone();
        request["principal"] = json!("ci");
        let change = admin.change("POST", "secrets", &request).await;
        assert_eq!(networks(&change), expected, "{wanted}");
    }
    let robot = admin.change("POST", "robots", &json!({"name": "bot", "secret": {"networks": ["::1"]}})).await;
    assert_eq!(networks(&robot), json!(["::1/128"]));
    let explained = admin.get("/api/v1/roles/explain?principal=bot&action=pull&repo=pub/base").await;
    assert_eq!(explained.json::<Value>().await.unwrap()["limited_secrets"], json!([1]));
    let mistake = json!({"networks": ["10.0.0.7/8"]}).to_string();
    let refused = admin.request("POST", "/api/v1/secrets").body(mistake).send().await.unwrap();
    let refused = assert_error(refused, 400, "REQUEST_INVALID").await;
    assert!(refused.errors[0].message.contains("in the network 10.0.0.0/8"), "{refused:?}");
    server.stop().await;
}
