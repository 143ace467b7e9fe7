//! Real receivers accept the formats and the signatures.

use super::delivery::{push, single_node, subscribe};
use crate::clients::daemon::Daemon;
use crate::clients::upstreams::origin::{DockerRegistry, assert_fails, run, until, words};
use portolan_chaos_tests::receiver::EventReceiver;
use portolan_test_kit::Result;
use portolan_test_kit::ports::Ports;
use portolan_test_kit::tool::{self, Home};
use serde_json::{Value, json};

const FORMATS: [&str; 3] = ["cloudevents", "distribution", "chat"];
const SECRETS: [&str; 2] = ["whsec_b25lIG9uZSBvbmUgb25lIG9uZSBvbmUh", "whsec_dHdvIHR3byB0d28gdHdvIHR3byB0d28h"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn debians_webhook_runs_its_command_only_with_the_generated_secret() -> Result<()> {
    if !tool::installed_or_skip("webhook", "webhooks") {
        return Ok(());
    }
    let (mut cluster, home, ports) = (single_node().await?, Home::new()?, Ports::take()?);
    let [address, ..] = ports.addresses(0)?;
    let set = async |arguments: &str| {
        cluster.portolan(0, &words(&format!("webhook set team {arguments} --url http://{address}/hooks/ci"))).await
    };
    let hooks = json!([{
        "id": "ci", "execute-command": "/usr/bin/touch", "command-working-directory": home.path(),
        "pass-arguments-to-command": [{"source": "payload", "name": "data.tag"}],
        "trigger-rule": {"match": {"type": "payload-hmac-sha256", "secret": set("ci").await?["secret"],
            "parameter": {"source": "header", "name": "X-Signature"}}},
    }]);
    std::fs::write(home.path().join("hooks"), hooks.to_string())?;
    let options = format!("-hooks hooks -ip {}", address.replace(':', " -port "));
    let daemon = Daemon::start(home, "webhook", &words(&options), &["curl", "-fs", &address]).await?;
    push(&cluster, "v7", 1).await?;
    until("the command", async || Ok(daemon.home().path().join("v7").exists())).await?;
    for format in FORMATS {
        assert_eq!(set(&format!("ci --format {format}")).await?["secret"], Value::Null);
        run(&cluster, "webhook test team ci").await?;
    }
    set("other").await?;
    assert!(run(&cluster, "webhook test team other").await.is_err());
    cluster.kill_all().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_python_libraries_accept_each_format_with_both_secrets() -> Result<()> {
    let python = format!("{}/.cache/portolan/tools/receivers/bin/python", std::env::var("HOME")?);
    if !tool::installed_or_skip(&python, "webhooks") {
        return Ok(());
    }
    let (mut cluster, home) = (single_node().await?, Home::new()?);
    let [secrets, headers] = ["secrets", "headers"].map(|name| home.path().join(name).display().to_string());
    std::fs::write(&secrets, format!("\u{feff}{}\r\n\r\n", SECRETS.join(" \r\n")))?;
    std::fs::write(&headers, "\u{feff}# for Argo CD\r\nX-Webhook-Secret: a:b\r\n")?;
    for format in FORMATS {
        let receiver =
            subscribe(&cluster, &format!("ci --format {format} --secret-file {secrets} --headers-file {headers}"))
                .await?;
        push(&cluster, format, 1).await?;
        until(format, async || Ok(!receiver.requests().is_empty())).await?;
        let request = receiver.requests().remove(0);
        let sent: Value = request.headers.iter().map(|(name, value)| (name.as_str(), value.to_str().ok())).collect();
        let verify = async |body: &str| {
            home.run(&python, &["-c", include_str!("verify.py"), &sent.to_string(), body, SECRETS[0], SECRETS[1]]).await
        };
        assert_eq!(verify(&request.text).await?.contains("portolan.image.pushed team/app:"), format == "cloudevents");
        assert_fails(verify(&request.text.replace("team", "evil")).await, "WebhookVerificationError");
        assert_eq!(sent["x-webhook-secret"], "a:b");
    }
    let moved = subscribe(&cluster, "ci").await?;
    run(&cluster, "webhook test team ci").await?;
    assert!(!moved.requests()[0].headers.contains_key("x-webhook-secret"), "a new URL drops the headers");
    cluster.kill_all().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_format_distribution_equals_a_notification_of_docker_registry() -> Result<()> {
    if !tool::installed_or_skip("docker-registry", "webhooks") {
        return Ok(());
    }
    let (mut cluster, theirs) = (single_node().await?, EventReceiver::start().await?);
    let peer =
        DockerRegistry::start(&format!("notifications: {{endpoints: [{{name: a, url: '{}'}}]}}", theirs.url)).await?;
    let ours = subscribe(&cluster, &format!("ci --format distribution --registry http://{}", peer.address)).await?;
    peer.client.push("team/app", "v1", &push(&cluster, "v1", 1).await?).await?;
    until("both", async || Ok([&ours, &theirs].iter().all(|one| !one.accepted("/events/0/target/tag").is_empty())))
        .await?;
    let (ours, theirs) = (ours.requests(), theirs.requests());
    eprintln!("requests for a push of five blobs: {}; docker-registry: {}", ours.len(), theirs.len());
    let ([ours], [.., theirs]) = (&ours[..], &theirs[..]) else { return Err("more than one request".into()) };
    assert_eq!(ours.headers["content-type"], theirs.headers["content-type"]);
    for field in ["action", "target", "request/host"].map(|field| format!("/events/0/{field}")) {
        assert_eq!(ours.json.pointer(&field), theirs.json.pointer(&field));
    }
    cluster.kill_all().await
}
