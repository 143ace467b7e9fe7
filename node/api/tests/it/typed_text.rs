//! No change accepts text that would control the terminal of its reader.

use crate::support::{ADMIN_TOKEN, Server};
use serde_json::{Value, json};

#[tokio::test]
async fn each_operation_refuses_control_characters() {
    let server = Server::start().await;
    let client = server.client(1).with_token(ADMIN_TOKEN);
    let assert_refused = async |method: &str, target: &str, body: &Value| {
        let response = client.request(method, target).body(body.to_string()).send().await.unwrap();
        let (status, text) = (response.status(), response.text().await.unwrap());
        assert!(status == 400 && text.contains("has a control character"), "{method} {target} {body}: {text}");
    };
    let bodies = [
        json!({"reason": "a\nb"}),
        json!({"secret": {"label": "\u{9b}2K"}}),
        json!({"names": ["a\u{202e}"]}),
        json!({"claims": {"a\r": "b"}}),
        json!({"ca": "a\n\u{1b}[2K"}),
    ];
    let description = client.get("/api/v1/openapi.json").await.text().await.unwrap();
    let description: Value = serde_json::from_str(&description).unwrap();
    let mut checked = 0;
    for (path, operations) in description["paths"].as_object().unwrap() {
        for method in ["post", "put"].into_iter().filter(|method| operations[method]["requestBody"].is_object()) {
            let mut parameters = operations[method]["parameters"].as_array().into_iter().flatten();
            let has_image = parameters.any(|parameter| parameter["name"] == "image");
            let query = if has_image { "image=team/app:v1" } else { "prefix=team&name=a&id=CVE-2024-3094" };
            let target = format!("{}?{query}", path.replace(['{', '}'], ""));
            for body in &bodies {
                assert_refused(&method.to_uppercase(), &target, body).await;
            }
            checked += 1;
        }
    }
    assert!(checked >= 30, "{checked}");
    assert_refused("POST", "/api/v1/past-tags?image=team/app:v1&override=a%1Bb", &json!({})).await;
    client.change("POST", "gc/pause", &json!({"for_ms": 1_000, "reason": "Störung № 7, 障害"})).await;
    server.stop().await;
}
