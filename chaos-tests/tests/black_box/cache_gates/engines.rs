//! Current Docker, containerd and skopeo as the refused clients.

use super::setup::{CHANGE_WITHIN, GatedCache, build, one_node};
use crate::scanning::fixtures::{assert_fails, enable, scanning, trivy_or_skip, vulnerable};
use portolan_test_kit::cluster::Options;
use portolan_test_kit::installed::folder_or_skip;
use portolan_test_kit::production::CurrentDocker;
use portolan_test_kit::{Result, tool, wait};
use serde_json::{Value, json};
use std::path::PathBuf;

const CVE: &str = "CVE-2099-0001";

/// Pulls with the containerd that Docker has started.
fn containerd_pull(name: &str) -> String {
    let ctr = "ctr --address /run/docker/containerd/containerd.sock";
    format!("{ctr} content fetch --plain-http --hosts-dir /etc/containerd/certs.d {name}")
}

fn skopeo_pull(name: &str) -> String {
    format!("skopeo copy --src-tls-verify=false docker://{name} dir:$(mktemp -d)")
}

fn current_debian_or_skip(test: &str) -> Option<PathBuf> {
    folder_or_skip("PORTOLAN_CURRENT_DEBIAN", test).filter(|_| tool::root_or_skip(test))
}

/// Waits for a line about `hub/app` in the audit log with all these texts.
async fn wait_audited(cache: &GatedCache, texts: &[&str]) -> Result<()> {
    wait::until(&format!("{texts:?} in the audit log"), CHANGE_WITHIN, async || {
        let log = cache.run("audit --repo hub/app --json").await.map_err(|error| error.to_string())?;
        if log.lines().any(|line| texts.iter().all(|text| line.contains(text))) { Ok(()) } else { Err(log) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_message_the_audit_log_and_the_list_name_the_image_and_its_vulnerability() -> Result<()> {
    const NAME: &str = "the reason of a refusal";
    let Some((system, trivy)) = current_debian_or_skip(NAME).zip(trivy_or_skip(NAME)) else { return Ok(()) };
    let options = scanning(Options { access: true, ..one_node() }, &trivy);
    let Some(mut cache) = GatedCache::start(options, &[]).await? else { return Ok(()) };
    enable(&cache.cluster).await?;
    cache.run("role grant hub anyone reader").await?;
    cache.run("gate set hub --caches all --deny-severity critical --max-database-age 3650d").await?;

    let digest = cache.publish("app:v1", &vulnerable()?).await?;
    let registry = &cache.cluster.nodes()[0].registry;
    let (docker, refusal) =
        tokio::try_join!(CurrentDocker::start(&system, registry.parse()?), cache.verdict("hub/app:v1"))?;
    let image = format!("hub/app@{digest}");
    let name = format!("{registry}/hub/app:v1");
    refusal.assert_refuses(&[&image, "gate \"hub\"", CVE]);

    // Docker and containerd may show only the status, so the reason has to be in the audit log.
    let pulls = [format!("docker pull {name}"), containerd_pull(&name), skopeo_pull(&name)];
    for (pull, agent, shown) in [(0, "docker/", "403"), (1, "containerd/", "403"), (2, "skopeo/", CVE)] {
        assert_fails(docker.machine().run(&pulls[pull]).await, &[shown]);
        let agent = format!("\"agent\":\"{agent}");
        wait_audited(&cache, &[&agent, "\"status\":403", &digest.to_string(), CVE]).await?;
    }
    let row = cache.withheld(digest).await?;
    assert_eq!([&row["repo"], &row["tag"], &row["served_digest"]], [&json!("hub/app"), &json!("v1"), &Value::Null]);
    assert!(row["reason"].to_string().contains(CVE), "{row}");
    let list = cache.run("gate withheld").await?;
    assert!(list.contains("hub/app") && list.contains(CVE), "{list}");

    let advice = refusal.message.split('`').find_map(|part| part.strip_prefix("portolan gate override"));
    let advice = advice.ok_or(refusal.message.clone())?.replace("TEXT", "INC-42");
    cache.run(&format!("gate override {advice}")).await?;
    for pull in &pulls {
        docker.machine().run(pull).await?;
    }
    wait_audited(&cache, &["override", &digest.to_string(), "INC-42"]).await?;
    cache.cluster.kill_all().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_without_the_fallback_do_containerd_and_skopeo_stop_at_a_refusal() -> Result<()> {
    let Some(system) = current_debian_or_skip("a gate in a mirror") else { return Ok(()) };
    let Some(mut cache) = GatedCache::start(one_node(), &[]).await? else { return Ok(()) };
    let host = &cache.origin.address;
    cache.run(&format!("upstream set hub --merge --mirror-of {host}")).await?;
    let served = cache.publish("served:v1", &build(1)).await?;
    cache.pull("hub/served:v1").await?.assert_serves(served);
    cache.publish("young:v1", &build(2)).await?;

    let gate: Value = serde_json::from_str(&cache.run("gate set hub --caches all --min-age 1h --json").await?)?;
    assert!(gate["warnings"].to_string().contains("client-config"), "{gate}");

    let docker = CurrentDocker::start(&system, cache.cluster.nodes()[0].registry.parse()?).await?;
    let machine = docker.machine();
    machine.forward(host.parse()?)?;
    let configure = async |option: &str| {
        for tool in ["containerd", "podman"] {
            let script = cache.run(&format!("client-config {tool} --region eu --mirror {host}=hub {option}")).await?;
            machine.run(&script).await?;
        }
        Result::Ok(())
    };
    let served = format!("{host}/served:v1");
    let young = format!("{host}/young:v1");

    configure("").await?;
    assert_fails(machine.run(&containerd_pull(&young)).await, &["403"]);
    assert_fails(machine.run(&skopeo_pull(&young)).await, &["is withheld"]);
    machine.run(&containerd_pull(&served)).await?;
    machine.run(&skopeo_pull(&served)).await?;

    configure("--fallback").await?;
    machine.run(&containerd_pull(&young)).await?;
    machine.run(&skopeo_pull(&young)).await?;
    // So they have got it from the original registry.
    cache.pull("hub/young:v1").await?.assert_refuses(&["minimum age"]);
    cache.cluster.kill_all().await
}
