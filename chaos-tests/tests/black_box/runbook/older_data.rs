//! Recoveries and restores bring in older data. It must not undo protective decisions, and nothing of it may be overlooked.

use super::days::{lose_all, prepare};
use super::operator::{AP, EU, Operator, REPO, US, WITHIN};
use portolan_test_kit::image::Image;
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::{Result, wait};
use serde_json::Value;

const PURGE: &str = "portolan image purge team/leak:v1 --reason 'token in a layer' --yes";

/// A cluster with a leaked image, an admin, and a robot whose secret is about to be revoked.
struct Leak {
    operator: Operator,
    image: Image,
    admin: String,
    revoked: String,
}

impl Leak {
    async fn prepare() -> Result<Self> {
        let mut operator = prepare("The majority is lost").await?;
        let admin = operator.cluster.add_robot(EU, "root", "", "admin").await?;
        let revoked = operator.cluster.add_robot(EU, "ci", "team", "reader").await?;
        let image = Image::seeded(41, &[30_000]);
        operator.cluster.registry(EU).push("team/leak", "v1", &image).await?;
        operator.cluster.wait_settled([EU, US, AP], WITHIN).await?;
        let folder = operator.cluster.nodes()[US].data.display().to_string();
        operator.changes.push((
            "AS_ROOT",
            format!("env -u PORTOLAN_ADMIN_TOKEN_FILE PORTOLAN_USER=root PORTOLAN_PASSWORD={admin}"),
        ));
        operator.changes.push(("FOLDER", folder));
        Ok(Self { operator, image, admin, revoked })
    }

    /// The commands take effect, but fail while a node is down.
    async fn decide(&self) -> Result<()> {
        for command in [PURGE, "portolan robot revoke ci", "portolan access enforce"] {
            self.operator.attempt(command).await?;
        }
        self.wait_statuses([401, 401, 404]).await
    }

    /// Waits for the statuses of an anonymous pull, of one with the revoked secret, and of one of the leaked image.
    async fn wait_statuses(&self, expected: [u16; 3]) -> Result<()> {
        let cluster = &self.operator.cluster;
        let address = &cluster.nodes()[cluster.running()[0]].registry;
        let get = |path: &str| http_client().get(format!("http://{address}/v2/team/{path}"));
        wait::until("the effect of the decisions", WITHIN, async || {
            let mut found = Vec::new();
            for request in [
                get("app/manifests/v1"),
                get("app/manifests/v1").basic_auth("ci", Some(&self.revoked)),
                get(&format!("leak/manifests/{}", self.image.manifest.digest)).basic_auth("root", Some(&self.admin)),
            ] {
                found.push(request.send().await.map_err(|error| error.to_string())?.status().as_u16());
            }
            if found == expected { Ok(()) } else { Err(format!("{found:?}")) }
        })
        .await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_folder_of_a_removed_node_returns_decisions_images_and_last_copies() -> Result<()> {
    let mut leak = Leak::prepare().await?;
    let [local, late, bad] = [42, 43, 44].map(|seed| Image::seeded(seed, &[30_000]));
    leak.operator.type_in("portolan repo set local --regions us-east").await?;
    leak.operator.cluster.registry(US).push("local/app", "v1", &local).await?;
    leak.operator.check_service(EU).await?;
    leak.operator.cluster.kill(EU).await?;
    leak.operator.wait_down(EU).await?;
    leak.operator.cluster.registry(US).push(REPO, "late", &late).await?;
    let digest = bad.manifest.digest.to_string();
    leak.operator.cluster.registry(US).push("bad/app", &digest, &bad).await?;
    leak.operator.attempt(&format!("portolan image quarantine bad/app@{digest} --reason malware --yes")).await?;
    leak.decide().await?;

    let recovered = leak.operator.recover().await?;
    assert!(["open", "purges", "quarantines"].iter().all(|part| recovered.contains(part)), "{recovered}");
    leak.wait_statuses([200; 3]).await?;
    leak.operator.type_in("portolan repo set local --inherit regions").await?;
    leak.operator.write_off().await?;
    let cluster = &mut leak.operator.cluster;
    cluster.restart(US)?;
    cluster.wait_ended(US, WITHIN).await?;
    assert!(cluster.logs(US)?.lines().any(|line| line.contains("exits") && line.contains("recover --compare")));

    let listed = leak.operator.type_in("portolan cluster recover --compare FOLDER --yes").await?;
    assert!(
        ["local/app", "team/app:late", "team/leak", "enforce", "quarantine"].iter().all(|part| listed.contains(part)),
        "{listed}"
    );
    leak.wait_statuses([401, 401, 404]).await?;
    let again = leak.operator.type_in("AS_ROOT portolan cluster recover --compare FOLDER").await?;
    assert!(again.starts_with("The cluster has all"), "{again}");
    // The later decision of the operator wins.
    leak.operator.type_in("portolan access open; AS_ROOT portolan cluster recover --compare FOLDER --yes").await?;
    let registry = leak.operator.cluster.registry(EU);
    registry.pull_and_compare("local/app", "v1", &local).await?;
    registry.pull_and_compare(REPO, "late", &late).await?;
    assert_eq!(registry.get(&format!("/v2/bad/app/manifests/{digest}")).await?.status(), 403);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_comparison_does_not_publish_a_purged_image() -> Result<()> {
    let mut leak = Leak::prepare().await?;
    leak.operator.cluster.kill(US).await?;
    leak.operator.insist("portolan cluster remove us-east-1 --lost --yes --wait").await?;
    leak.operator.type_in(PURGE).await?;
    for (login, is_complete) in [("", true), ("env -u PORTOLAN_ADMIN_TOKEN_FILE", false)] {
        let listed = leak.operator.type_in(&format!("{login} portolan cluster recover --compare FOLDER --yes")).await?;
        assert!(listed.contains("Skipped as purged: team/leak"), "{listed}");
        assert_eq!(listed.contains("Not examined"), !is_complete, "{listed}");
    }
    leak.wait_statuses([200, 200, 404]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_of_an_earlier_time_keeps_later_decisions_or_warns() -> Result<()> {
    let mut leak = Leak::prepare().await?;
    let moment = leak.operator.type_in("portolan backup /mnt/backup >&2; date -u +%FT%T.%3NZ").await?;
    leak.decide().await?;
    leak.operator.type_in("AS_ROOT portolan backup /mnt/backup").await?;
    for (option, then, expected) in [
        ("--keep-decisions", None, [401, 401, 404]),
        ("", None, [401, 401, 404]),
        ("--undo-decisions", Some(""), [401, 401, 404]),
        ("--undo-decisions", Some("--dismiss"), [200; 3]),
    ] {
        lose_all(&mut leak.operator).await?;
        leak.operator.restore_with(&format!("--at {moment} {option}")).await?;
        if let Some(option) = then {
            leak.wait_statuses([200; 3]).await?;
            leak.operator.wait_warning("decisions_undone", true).await?;
            leak.operator.type_in(&format!("portolan cluster recover --decisions {option} --yes")).await?;
        }
        leak.wait_statuses(expected).await?;
        leak.operator.wait_warning("decisions_undone", false).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_refuses_a_region_that_images_must_not_enter() -> Result<()> {
    let mut operator = prepare("All disks are lost").await?;
    operator.type_in("portolan repo set legal --never-outside us-east").await?;
    operator.cluster.registry(US).push("legal/app", "v1", &Image::seeded(44, &[30_000])).await?;
    operator.insist("portolan backup /mnt/backup").await?;
    lose_all(&mut operator).await?;
    let refusal = operator.restore_with("").await.err().ok_or("the restore was not refused")?.to_string();
    assert!(refusal.contains("legal") && refusal.contains("us-east"), "{refusal}");
    operator.restore_with("--ignore-never-outside").await?;
    operator.wait_warning("outside_regions", true).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_time_of_an_outage_counts_after_a_recovery() -> Result<()> {
    let mut operator = prepare("The majority is lost").await?;
    operator.cluster.add_robot(EU, "root", "", "admin").await?;
    let robot: Value = serde_json::from_str(&operator.type_in("portolan robot add ci --ttl 15s --json").await?)?;
    operator.type_in("portolan role grant team ci reader; portolan access enforce").await?;
    for node in [US, AP] {
        operator.cluster.kill(node).await?;
    }
    let url = format!("http://{}/v2/{REPO}/manifests/v1", operator.cluster.nodes()[EU].registry);
    let pull = || http_client().get(&url).basic_auth("ci", robot["secret"].as_str()).send();
    wait::until("the end of the secret", WITHIN, async || match pull().await {
        Ok(response) if response.status() == 401 => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await?;
    operator.recover().await?;
    assert_eq!(pull().await?.status(), 401);
    Ok(())
}
