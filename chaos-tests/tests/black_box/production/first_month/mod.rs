//! The first month of a team, with all capabilities in one cluster: it enforces roles, encrypts everything, and keeps
//! the blobs of its first region in a bucket. The month begins with `cluster create` and a settings file, and ends with
//! a release that reaches a site as a delta. The clients are skopeo, cosign and docker.

mod settings;
mod team;

use super::upstreams::origin::DockerRegistry;
use crate::backup::Place;
use crate::buckets::restore::restore;
use crate::buckets::shared::{REGION, WITHIN, set_storage, wait_in_bucket};
use crate::buckets::upkeep::keys;
use crate::deltas::OUTCOMES;
use crate::encryption;
use crate::operator_cli::run;
use crate::pages::markdown::replace_required;
use crate::restore::Machine;
use crate::scanning::fixtures::{assert_fails, enable, findings, scanning, trivy_or_skip};
use portolan_chaos_tests::receiver::EventReceiver;
use portolan_test_kit::bucket::Minio;
use portolan_test_kit::cluster::{Cluster, Machines, MasterKeyFile, Options};
use portolan_test_kit::site::{Site, eventually};
use portolan_test_kit::wan::proxy::{Faults, Proxy};
use portolan_test_kit::{Result, tool, wait};
use serde_json::json;
use settings::{BASE, RELEASES};
use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use team::{ADMIN, CI, DEPLOY, Team};
use tempfile::TempDir;

const EU: usize = 0;
const US: usize = 1;
/// The far region, which stores only released images.
const AP: usize = 2;

/// Commands whose output a restore must not change.
const RECORDS: [&str; 7] = [
    "portolan role ls --json",
    "portolan signer ls --json",
    "portolan gate ls --json",
    "portolan image quarantined --json",
    "portolan tag history prod/app:v2 --json",
    "portolan scan show prod/app:v1 --sbom",
    "portolan scan show prod/app:v3 --sbom",
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_team_migrates_releases_loses_a_region_and_restores_everything() -> Result<()> {
    const NAME: &str = "a_team_migrates_releases_loses_a_region_and_restores_everything";
    let programs = ["cosign", "docker-registry", "dockerd", "minio", "skopeo"];
    let can_run = programs.iter().all(|program| tool::installed_or_skip(program, NAME)) && tool::root_or_skip(NAME);
    let Some(trivy) = trivy_or_skip(NAME).filter(|_| can_run) else { return Ok(()) };
    let mut month = FirstMonth::start(trivy).await?;
    month.migrate().await?;
    month.release_through_a_gate().await?;
    month.pull_in_the_far_region().await?;
    month.lose_the_far_region().await?;
    let (records, backup) = (month.records().await?, month.back_up().await?);
    let machine = month.restore(&backup).await?;
    assert_eq!(month.records().await?, records);
    month.verify(&machine).await?;
    month.release_to_a_site(&machine).await?;
    month.team.stop().await
}

struct FirstMonth {
    team: Team,
    cluster: Cluster,
    minio: Minio,
    receiver: EventReceiver,
    key: MasterKeyFile,
    trivy: PathBuf,
    /// Has the backup, the restored node, and the plain layers during scans.
    root: TempDir,
}

impl FirstMonth {
    async fn start(trivy: PathBuf) -> Result<Self> {
        let (minio, key, root) = (Minio::start().await?, MasterKeyFile::create()?, TempDir::new()?);
        let mut options = Options::patient().with_master_key(&key);
        options.environment.extend([
            ("PORTOLAN_SCAN_WORK_DIR", root.path().display().to_string()),
            ("PORTOLAN_CLUSTER_PROFILE", "lan".to_owned()),
            ("PORTOLAN_CLUSTER_PROMOTE_AFTER_MS", "1000".to_owned()),
        ]);
        let machines = Machines::loopback(&[REGION, "us-east", "ap-south"]);
        let cluster = Cluster::create_closed(machines, scanning(options, &trivy)).await?;
        cluster.wait_voters(&[EU], WITHIN, |voters| voters.len() == 3).await?;
        set_storage(&cluster, &minio.arguments(REGION), &["--wait"]).await?;
        cluster.set_encryption("all").await?;
        let (team, receiver) = (Team::create(&cluster).await?, EventReceiver::start().await?);
        Ok(Self { team, cluster, minio, receiver, key, trivy, root })
    }

    async fn connect(&mut self, node: usize) -> Result<()> {
        self.team.connect(&self.cluster.nodes()[node].registry).await
    }

    /// The old registry has no referrers API, so the signature of `v1` arrives under a tag.
    async fn migrate(&mut self) -> Result<()> {
        let old = DockerRegistry::start("").await?;
        self.team.connect(&old.address).await?;
        self.team.push("v1").await?;
        self.team.sign("v1").await?;
        self.connect(EU).await?;
        self.team.run(ADMIN, &format!("portolan upstream set '' --url http://{} --migrate", old.address)).await?;
        self.team.run(ADMIN, "portolan upstream import '' --wait").await?;
        self.team.push("v2").await?;
        self.team.run(ADMIN, "portolan upstream rm '' --yes").await?;
        old.daemon.stop().await
    }

    async fn release_through_a_gate(&self) -> Result<()> {
        let (team, url) = (&self.team, &self.receiver.url);
        enable(&self.cluster).await?;
        team.write("webhook.url", url)?;
        team.write("webhook.secret", "a secret of the team")?;
        team.apply(&[BASE, RELEASES].concat()).await?;
        team.push("bad").await?;
        team.sign("bad").await?;
        assert_fails(team.promote("bad").await, &["gate \"prod\" refuses", "CVE-2099-0001 (critical)"]);
        team.run(ADMIN, "portolan image quarantine team/app:bad --reason INC-42 --yes").await?;
        team.promote("v1").await?;
        self.sign_and_promote("v2").await?;
        self.wait_announced(&["v1", "v2"]).await
    }

    /// The gate refuses the image until it has a signature.
    async fn sign_and_promote(&self, tag: &str) -> Result<()> {
        assert_fails(self.team.promote(tag).await, &["has no signature by \"release\""]);
        self.team.sign(tag).await?;
        self.team.promote(tag).await
    }

    /// Waits until the webhook has announced exactly these tags, with their digests. Deliveries may repeat.
    async fn wait_announced(&self, tags: &[&str]) -> Result<()> {
        let wanted: BTreeSet<_> = tags.iter().map(|tag| ((*tag).to_owned(), self.team.digest(tag))).collect();
        wait::until("the webhook", WITHIN, async || {
            let [tags, digests] = ["/data/tag", "/data/digest"].map(|field| self.receiver.accepted(field));
            let found: BTreeSet<_> = tags.into_iter().zip(digests).collect();
            if found == wanted { Ok(()) } else { Err(format!("{found:?}")) }
        })
        .await
    }

    /// The webhook has promised that this pull needs no blob of another region.
    async fn pull_in_the_far_region(&mut self) -> Result<()> {
        self.connect(AP).await?;
        let before = self.cluster.metrics(AP).await?;
        self.team.deploy("v2").await?;
        let (after, name) = (self.cluster.metrics(AP).await?, "portolan_blob_open_total");
        let [all, disk, memory] = ["", "source=\"local\"", "source=\"memory\""]
            .map(|label| after.sum_with(name, label) - before.sum_with(name, label));
        assert!(all >= 3.0 && disk + memory >= all, "of {all} blobs, {disk} came from the disk, {memory} from memory");
        self.check_refusals().await?;
        self.wait_counted().await
    }

    /// Waits until the statistics have the one pull in the far region.
    async fn wait_counted(&self) -> Result<()> {
        wait::until("the pull in the statistics", WITHIN, async || {
            let stats = self.team.report(DEPLOY, "repo stats --by region").await.map_err(|error| error.to_string())?;
            let far = stats["rows"].as_array().into_iter().flatten().find(|row| row["key"] == "ap-south");
            if far.is_some_and(|row| row["pulls"] == 1) { Ok(()) } else { Err(stats.to_string()) }
        })
        .await
    }

    async fn check_refusals(&self) -> Result<()> {
        for (account, line, reason) in [
            (DEPLOY, "curl -fsS $HOST/v2/prod/app/manifests/v2", "error: 401"),
            (DEPLOY, "docker pull $HOST/team/app:v2", "you lack the role reader"),
            (DEPLOY, "portolan image promote prod/app:v1 prod/app:v2", "you lack the role writer"),
            (CI, "portolan gate set prod --signed-by release --rehearse", "you lack the role maintainer"),
            (CI, "docker pull $HOST/team/app:bad", "is quarantined: INC-42"),
        ] {
            assert_fails(self.team.run(account, line).await, &[reason]);
        }
        Ok(())
    }

    async fn lose_the_far_region(&mut self) -> Result<()> {
        self.cluster.kill(AP).await?;
        self.connect(US).await?;
        self.team.deploy("v2").await?;
        self.cluster.wait_down(US, AP, WITHIN).await?;
        self.team.push("v3").await?;
        self.sign_and_promote("v3").await?;
        self.team.deploy("v3").await?;
        // The announcement waits for the lost region, until an operator writes it off.
        self.wait_announced(&["v1", "v2"]).await?;
        self.team.run(ADMIN, "portolan cluster remove ap-south-1 --lost --yes --wait").await?;
        self.wait_announced(&["v1", "v2", "v3"]).await
    }

    async fn records(&self) -> Result<Vec<String>> {
        let mut outputs = Vec::new();
        for line in RECORDS {
            outputs.push(self.team.run(ADMIN, line).await?);
        }
        Ok(outputs)
    }

    async fn back_up(&mut self) -> Result<Place> {
        self.connect(EU).await?;
        wait_in_bucket(&self.cluster).await?;
        let (place, key) = (Place::folder(&self.root.path().join("backup")), self.key.path());
        let command = format!("backup {} --same-disk --key-file {key} --verify --restore", place.target);
        assert_eq!(self.team.report(ADMIN, &command).await?["encrypted"], true);
        let samples = self.team.samples();
        samples.check_absent(&place.files)?;
        encryption::shared::check_encrypted(&self.cluster, &samples)?;
        encryption::buckets::check_encrypted(&self.minio, &samples).await?;
        Ok(place)
    }

    /// Only the backup and the master key are left.
    async fn restore(&mut self, backup: &Place) -> Result<Machine> {
        self.cluster.kill_all().await?;
        self.minio = Minio::start().await?;
        let mut machine = Machine::new(self.root.path(), "restored")?;
        let arguments = ["--region", REGION, "--key-file", self.key.path()];
        let summary = run(restore(&machine, backup, &self.minio.arguments(REGION), &arguments)).await?.json()?;
        assert_eq!(
            json!([summary["missing"], summary["unreadable"], summary["access_mode"], summary["paused_webhooks"]]),
            json!([[], [], "enforce", ["prod deploy"]])
        );
        let config = machine.folder.join("portolan.toml");
        let scan =
            format!("\n[scan]\ntrivy = '{}'\nwork_dir = '{}'\n", self.trivy.display(), self.root.path().display());
        fs::write(&config, fs::read_to_string(&config)? + &scan)?;
        machine.start().await?;
        self.team.connect(&machine.addresses[0]).await?;
        Ok(machine)
    }

    /// The restored cluster has every release, and makes the next one with the same secrets, gate and webhook.
    async fn verify(&self, machine: &Machine) -> Result<()> {
        let (team, tags) = (&self.team, ["v1", "v2", "v3", "v4"]);
        self.check_refusals().await?;
        self.wait_counted().await?;
        team.check_settings().await?;
        // The restored cluster has only one region.
        team.apply(&replace_required(&[BASE, RELEASES].concat(), "ack_regions = 2", "ack_regions = 1")?).await?;
        team.push("v4").await?;
        self.sign_and_promote("v4").await?;
        for tag in tags {
            team.deploy(tag).await?;
            team.verify(tag).await?;
            assert_eq!(findings(&team.report(DEPLOY, &format!("scan show prod/app:{tag}")).await?), "2");
        }
        self.wait_announced(&tags[..3]).await?;
        team.run(ADMIN, "portolan webhook resume prod deploy").await?;
        self.wait_announced(&tags).await?;
        team.run(ADMIN, "portolan gate check prod; portolan audit verify").await?;
        let (scrub, objects) = (team.report(ADMIN, "scrub --now").await?, keys(&self.minio).await?.len());
        assert!(scrub["nodes"][0]["checked"] == objects && scrub["nodes"][0]["damaged"] == 0, "{objects}: {scrub}");
        team.samples().check_absent(&machine.folder)?;
        encryption::buckets::check_encrypted(&self.minio, &team.samples()).await
    }

    /// A new site gets one release in full, and its rebuild as a delta. It then serves the rebuild offline.
    async fn release_to_a_site(&mut self, hub: &Machine) -> Result<()> {
        let link = Proxy::start(hub.addresses[0].parse()?, Faults::default()).await?;
        let site = Cluster::start(Site::one_node()).await?;
        let secret = self.team.issue_secret("robot add ship").await?;
        self.team.run(ADMIN, "portolan role grant prod ship reader").await?;
        let login = self.team.write("login", &format!("ship:{secret}\n"))?;
        let url = format!("http://{}/prod", link.address());
        site.command(0, &["upstream", "set", "prod", "--follow", "--url", &url, "--credentials-file", &login]).await?;

        let (full, delta) = (self.roll_out("v5", &link).await?, self.roll_out("v6", &link).await?);
        let size = self.team.size("v6");
        assert!(full > size / 2 && delta < size / 5, "releases of {size} bytes took {full} and {delta}");
        eventually("a used delta", async || {
            let used = site.metrics(0).await?.sum_with(OUTCOMES, "outcome=\"used\"");
            if used >= 1.0 { Ok(()) } else { Err("the site has counted none".into()) }
        })
        .await?;

        link.set(Faults { cut: true, ..Faults::default() });
        self.team.set_host(&site.nodes()[0].registry);
        self.team.deploy("v6").await?;
        self.team.verify_with_cosign("v6").await
    }

    /// Releases an image through the gate, and waits until the site serves it. Returns the bytes on the link.
    async fn roll_out(&self, tag: &str, link: &Proxy) -> Result<u64> {
        let before = link.forwarded();
        self.team.push(tag).await?;
        self.sign_and_promote(tag).await?;
        self.team.run(ADMIN, &format!("portolan site ls --image prod/app:{tag} --wait 2m")).await?;
        Ok(link.forwarded() - before)
    }
}
