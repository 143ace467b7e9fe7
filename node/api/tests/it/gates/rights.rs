//! Who may change, see and override what, and the lines in the audit log.

use super::{assert_denied, release, signed_by};
use crate::access_audit::expect_line;
use crate::support::{IMAGE, Server};
use portolan_testing::Setup;
use serde_json::{Value, json};

#[tokio::test]
async fn a_maintainer_below_a_gate_can_neither_weaken_nor_override_it() {
    let server = Server::with_access(Setup::default()).await;
    let [root, mona, alice, bob, ada] = ["root", "mona", "alice", "bob", "ada"].map(|name| server.as_user(1, name));
    let (image, bytes) = alice.push_image("team/app", "old", 7).await;
    root.add_gate("").await;
    root.add_gate("secret").await;
    let own = mona.add_gate("team").await;
    alice.sign("team/app", &image, &own).await;
    assert_denied(alice.put_manifest("team/app", "v1", IMAGE, bytes).await, &["gate \"\" refuses"]).await;
    let refusal =
        format!("gate \"\" refuses team/app:v1: {image} has no signature by \"release\" (see `portolan image verify`)");
    let promotion = "tag this digest with `portolan image promote team/app@DIGEST team/app:v1`";
    let reference = format!("v1 gate={refusal}; sign team/app@{image}, then push again, or {promotion}");
    expect_line(&ada, "", &json!({"reference": reference, "status": 403})).await;

    let mut wanted = release(&[("team/app:old", "team/app:v1")]);
    wanted["override"] = json!("outage");
    assert_denied(mona.call("POST", "promote", &wanted).await, &["An override needs the role maintainer on \"\""])
        .await;
    root.change("DELETE", "gates?prefix=", &Value::Null).await;
    wanted["images"][0]["source"] = json!("pub/base:1");
    assert_denied(alice.call("POST", "promote", &wanted).await, &["maintainer on \"team\""]).await;
    mona.change("POST", "promote", &wanted).await;
    let overridden = "warning=gate \"team\" is overridden for team/app:v1";
    let reference = format!("override=outage count=1 images=pub/base:1>team/app:v1 {overridden}");
    expect_line(&ada, "", &json!({"reference": reference, "status": 200})).await;

    let reason = json!({"reason": "malware"});
    for (client, method, target, body) in [
        (&alice, "PUT", "gates?prefix=team", signed_by("release")),
        (&alice, "DELETE", "signers?prefix=team&name=release", Value::Null),
        (&alice, "PUT", "quarantine?image=team/app:1", reason.clone()),
        (&mona, "PUT", "quarantine?image=team/app:1&below=", reason.clone()),
        (&mona, "POST", "promote", release(&[("secret/x:1", "team/app:v2")])),
        (&bob, "POST", "promote", release(&[("team/app:old", "team/app:v2")])),
    ] {
        assert_eq!(client.call(method, target, &body).await.status(), 403, "{method} {target}");
    }
    assert_eq!(mona.call("PUT", "quarantine?image=secret/x:1&below=team", &reason).await.status(), 400);
    root.change("PUT", "quarantine?image=secret/x:1", &reason).await;
    for (client, expected) in [
        (&bob, json!([["", "team"], ["team"], []])),
        (&ada, json!([["", "secret", "team"], ["secret", "team"], ["secret/x"]])),
    ] {
        let mut seen = Vec::new();
        for (path, field) in [("signers", "signers"), ("gates", "gates"), ("quarantine", "quarantines")] {
            seen.push(
                client.report(path).await[field]
                    .as_array()
                    .unwrap()
                    .iter()
                    .map(|one| one["prefix"].clone())
                    .collect::<Value>(),
            );
        }
        assert_eq!(json!(seen), expected);
    }
    server.stop().await;
}

#[tokio::test]
async fn changes_wait_for_the_end_of_an_upgrade() {
    let server = Server::with(Setup { level: 2, ..Setup::default() }).await;
    let client = super::admin(&server, 1);
    client.push_image("prod/app", "v1", 1).await;
    for (method, target, body) in [
        ("PUT", "signers?prefix=prod&name=release", json!({"key": super::CosignKey::generate().public()})),
        ("PUT", "gates?prefix=prod", signed_by("release")),
        ("PUT", "quarantine?image=prod/app:v1", json!({"reason": "malware"})),
        ("POST", "promote", release(&[("prod/app:v1", "prod/app:v2")])),
        ("PUT", "gates?prefix=prod", json!({"severity": {"deny": [{"severity": "high"}]}})),
        ("PUT", "scan", json!({"database": "tools/trivy-db:2"})),
        ("POST", "scan/run?image=prod/app:v1", json!(null)),
        ("PUT", "scan/exceptions?prefix=prod&id=CVE-1", json!({"for_ms": 1_000, "reason": "unused"})),
    ] {
        crate::support::assert_error(client.call(method, target, &body).await, 409, "NODE_UNFIT").await;
    }
    assert_eq!(client.report("signatures?image=prod/app:v1").await["state"], "unsigned");
    assert_eq!(client.report("scan/report?image=prod/app:v1").await["state"], "pending");
    assert_eq!(client.report("scan/find?cve=CVE-1").await["not_scanned"], 1);
    server.stop().await;
}

#[tokio::test]
async fn the_console_is_green_only_for_a_verified_signature() {
    let server = Server::start().await;
    let client = super::admin(&server, 1);
    let ((image, _), key) = (client.push_image("prod/app", "v1", 1).await, client.add_gate("prod").await);
    let page = async |path: &str| client.get(&format!("/ui/{path}")).await.text().await.unwrap();
    client.attach("prod/app", &image, &super::CosignKey::generate().legacy(&image)).await;
    let text = page("images/prod/app:v1").await + &page("repos/prod/app").await;
    assert!(text.contains("not made with this key") && !text.contains("signed by"), "{text}");
    client.sign("prod/app", &image, &key).await;
    client.change("PUT", "quarantine?image=prod/app:v1", &json!({"reason": "<b>malware"})).await;
    client.report("signatures?image=prod/app:v1").await;
    for (path, texts) in [
        ("repos/prod/app", ["signed by release", "quarantined"]),
        ("images/prod/app:v1", ["verified by release", "&lt;b&gt;malware"]),
        ("settings/prod/app", ["signed by release", "key sha256:"]),
    ] {
        let text = page(path).await;
        assert!(texts.iter().all(|expected| text.contains(expected)), "{path}: {text}");
    }
    server.stop().await;
}
