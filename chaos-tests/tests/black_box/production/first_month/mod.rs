//! The first month of a team, with all capabilities in one cluster: it enforces roles, encrypts everything, and keeps
//! the blobs of its first region in a bucket. The month begins with `cluster create` and a settings file, and ends with
//! a release that reaches a site as a delta. The clients are skopeo, cosign and docker.

mod settings;
mod team;

use crate::buckets::shared::WITHIN;
use crate::buckets::upkeep::keys;
use crate::deltas::OUTCOMES;
use crate::encryption;
use crate::pages::markdown::replace_required;
use crate::scanning::fixtures::{DATABASE, assert_fails, database, findings};
use portolan_chaos_tests::receiver::EventReceiver;
use portolan_test_kit::bucket::Minio;
use portolan_test_kit::metrics::Metrics;
use portolan_test_kit::production::{AP, Certificates, EU, Machine, Production, SECOND_EU, US};
use portolan_test_kit::{Result, layout, tool, wait};
use reqwest::Url;
use serde_json::{Value, json};
use settings::{BASE, RELEASES};
use std::collections::BTreeSet;
use std::fs;
use team::{ADMIN, CI, DEPLOY, Team};

const MASTER_KEY: &str = "--key-file /mnt/master.key";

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
    if !["minio", "trivy"].iter().all(|program| tool::installed_or_skip(program, NAME)) {
        return Ok(());
    }
    let Some(production) = Production::boot_or_skip(Certificates::Company).await? else { return Ok(()) };
    let mut month = FirstMonth::start(&production).await?;
    month.migrate().await?;
    month.release_through_a_gate().await?;
    month.pull_in_the_far_region().await?;
    month.lose_the_far_region().await?;

    let records = month.records().await?;
    month.back_up().await?;
    month.restore().await?;
    assert_eq!(month.records().await?, records);
    month.verify().await?;
    month.release_to_a_site().await
}

/// Lets all nodes reach a server of the test.
fn forward(production: &Production, url: &str) -> Result<()> {
    let address = Url::parse(url)?.socket_addrs(|| None)?[0];
    production.nodes.iter().try_for_each(|node| node.forward(address))
}

/// Starts an empty bucket, and returns it with the options that name it.
async fn start_bucket(production: &Production) -> Result<(Minio, String)> {
    let minio = Minio::start().await?;
    forward(production, &minio.proxy.endpoint())?;
    fs::copy(minio.credentials_file(), production.workstation.path("/mnt/bucket"))?;

    let options = minio.arguments("eu-west").join(" ").replace(&minio.credentials_file(), "/mnt/bucket");
    Ok((minio, options))
}

async fn metrics(node: &Machine) -> Result<Metrics> {
    Ok(Metrics(node.run("curl -fsS localhost:9100/metrics").await?))
}

struct FirstMonth<'a> {
    production: &'a Production,
    team: Team<'a>,
    minio: Minio,
    receiver: EventReceiver,
}

impl<'a> FirstMonth<'a> {
    async fn start(production: &'a Production) -> Result<Self> {
        let workstation = &production.workstation;
        workstation.run("portolan cluster encryption new-key /mnt/master.key").await?;
        for node in &production.nodes {
            let scans = "PORTOLAN_SCAN_TRIVY=/opt/tools/trivy PORTOLAN_SCAN_WORK_DIR=/run";
            node.run(&format!("echo {scans} >>/etc/default/portolan")).await?;
        }
        production.install(MASTER_KEY).await?;

        let (minio, bucket) = start_bucket(production).await?;
        workstation.run(&format!("portolan storage set eu-west {bucket} --wait")).await?;
        workstation.run("portolan cluster encryption set all --yes --wait").await?;

        let receiver = EventReceiver::start().await?;
        forward(production, &receiver.url)?;
        Ok(Self { production, team: Team::create(workstation).await?, minio, receiver })
    }

    /// The old registry has no referrers API, so the signature of `v1` arrives under a tag.
    async fn migrate(&mut self) -> Result<()> {
        let tls = "export REGISTRY_HTTP_TLS_CERTIFICATE=/mnt/company/registry.pem REGISTRY_HTTP_TLS_KEY=/mnt/company/registry.key";
        self.production.balancer.run(&format!("{tls}; start_distribution")).await?;
        self.team.host = "registry.example.org:6000";
        self.team.push("v1").await?;
        self.team.sign("v1").await?;
        self.team.run(ADMIN, "portolan upstream set / --url https://$HOST --ca-file /mnt/ca.pem --migrate").await?;

        self.team.host = "$REGISTRY";
        self.team.run(ADMIN, "portolan upstream import / --wait").await?;
        self.team.push("v2").await?;
        self.team.run(ADMIN, "portolan upstream rm / --yes").await?;
        self.production.balancer.run("stop distribution").await.map(drop)
    }

    async fn release_through_a_gate(&self) -> Result<()> {
        let team = &self.team;
        let workstation = &self.production.workstation;
        layout::write_image(&workstation.path("database"), &database(1)?, "2")?;
        workstation.run(&format!("oras cp --from-oci-layout database:2 $REGISTRY/{DATABASE}")).await?;
        workstation.run(&format!("portolan scan enable --database {DATABASE}")).await?;

        workstation.write("webhook.url", &self.receiver.url)?;
        workstation.write("webhook.secret", "a secret of the team")?;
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
    async fn pull_in_the_far_region(&self) -> Result<()> {
        self.production.route_to("ap-south").await?;
        let before = metrics(&self.production.nodes[AP]).await?;
        self.team.deploy("v2").await?;
        let after = metrics(&self.production.nodes[AP]).await?;
        let name = "portolan_blob_open_total";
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
            (DEPLOY, "curl -fsS https://$HOST/v2/prod/app/manifests/v2", "error: 401"),
            (DEPLOY, "docker pull $HOST/team/app:v2", "you lack the role reader"),
            (DEPLOY, "portolan image promote prod/app:v1 prod/app:v2", "you lack the role writer"),
            (CI, "portolan gate set prod --signed-by release --rehearse --yes", "you lack the role maintainer"),
            (CI, "docker pull $HOST/team/app:bad", "is quarantined: INC-42"),
        ] {
            assert_fails(self.team.run(account, line).await, &[reason]);
        }
        Ok(())
    }

    async fn lose_the_far_region(&self) -> Result<()> {
        // The balancer of that region turns to the others.
        self.production.lose(&[AP]).await?;
        self.team.deploy("v2").await?;
        self.team.run(ADMIN, "eventually prints 'ap-south-1 is down' portolan cluster status").await?;
        self.team.push("v3").await?;
        self.sign_and_promote("v3").await?;
        self.team.deploy("v3").await?;
        // The announcement waits for the lost region, until an operator writes it off.
        self.wait_announced(&["v1", "v2"]).await?;
        // The status shows a silent node some seconds before the cluster records it as down.
        self.team.run(ADMIN, "eventually portolan cluster remove ap-south-1 --lost --yes --wait").await?;
        self.wait_announced(&["v1", "v2", "v3"]).await
    }

    async fn records(&self) -> Result<Vec<String>> {
        let mut outputs = Vec::new();
        for line in RECORDS {
            outputs.push(self.team.run(ADMIN, line).await?);
        }
        Ok(outputs)
    }

    async fn back_up(&self) -> Result<()> {
        self.production.route_to("eu-west").await?;
        let command = format!("backup /mnt/backup {MASTER_KEY} --verify --restore");
        assert_eq!(self.team.report(ADMIN, &command).await?["encrypted"], true);

        self.team.samples().check_absent(&self.production.workstation.path("/mnt/backup"))?;
        self.check_encrypted(&[EU, SECOND_EU, US]).await
    }

    /// Checks that neither the bucket nor the disks of these nodes have plain layers.
    async fn check_encrypted(&self, nodes: &[usize]) -> Result<()> {
        let samples = self.team.samples();
        for node in nodes {
            samples.check_absent(&self.production.nodes[*node].path("/var/lib/portolan"))?;
        }
        encryption::buckets::check_encrypted(&self.minio, &samples).await
    }

    /// Only the backup and the master key are left.
    async fn restore(&mut self) -> Result<()> {
        self.production.lose(&[EU, SECOND_EU, US]).await?;
        let (minio, bucket) = start_bucket(self.production).await?;
        self.minio = minio;

        let clients =
            "--public 0.0.0.0:5000 --tls-cert /etc/portolan/registry.pem --tls-key /etc/portolan/registry.key";
        let restore = format!("portolan restore /mnt/backup --region eu-west {MASTER_KEY} {bucket} {clients} --json");
        let summary: Value = self.production.nodes[EU].run(&restore).await?.parse()?;
        assert_eq!(
            json!([summary["missing"], summary["unreadable"], summary["access_mode"], summary["paused_webhooks"]]),
            json!([[], [], "enforce", ["prod deploy"]])
        );

        self.production.nodes[EU].run("systemctl start portolan").await?;
        self.team.run(ADMIN, "eventually curl -fsS https://$HOST/readyz/write").await.map(drop)
    }

    /// The restored cluster has every release, and makes the next one with the same secrets, gate and webhook.
    async fn verify(&self) -> Result<()> {
        let team = &self.team;
        let tags = ["v1", "v2", "v3", "v4"];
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
        let scrub = team.report(ADMIN, "scrub --now").await?;
        let objects = keys(&self.minio).await?.len();
        assert!(scrub["nodes"][0]["checked"] == objects && scrub["nodes"][0]["damaged"] == 0, "{objects}: {scrub}");
        self.check_encrypted(&[EU]).await
    }

    /// A new site gets one release in full, and its rebuild as a delta. It then serves the rebuild offline.
    async fn release_to_a_site(&mut self) -> Result<()> {
        let secret = self.team.issue_secret("robot add ship").await?;
        self.team
            .run(ADMIN, "portolan role grant prod ship reader; echo 192.0.2.20 ship.example.org >>/etc/hosts")
            .await?;
        let site = self.production.add_machine("ship", "192.0.2.20").await?;
        site.write("login", format!("ship:{secret}\n"))?;
        let follow = "issue_server ship
            portolan cluster init --public 0.0.0.0:5000 --tls-cert /mnt/company/ship.pem --tls-key /mnt/company/ship.key
            touch /etc/default/portolan
            systemctl start portolan
            eventually curl -fsS localhost:9100/readyz/write
            portolan upstream set prod --follow --url https://$REGISTRY/prod --ca-file /mnt/ca.pem --credentials-file login";
        site.run(follow).await?;

        let full = self.roll_out("v5", &site).await?;
        let delta = self.roll_out("v6", &site).await?;
        let size = self.team.size("v6");
        assert!(full > size / 2 && delta < size / 5, "releases of {size} bytes took {full} and {delta}");
        assert!(metrics(&site).await?.sum_with(OUTCOMES, "outcome=\"used\"") >= 1.0);

        self.production.balancer.run("stop haproxy").await?;
        self.team.host = "ship.example.org:5000";
        self.team.deploy("v6").await?;
        self.team.verify_with_cosign("v6").await
    }

    /// Releases an image through the gate, and waits until the site serves it. Returns the bytes that it has received.
    async fn roll_out(&self, tag: &str, site: &Machine) -> Result<u64> {
        let received = async || -> Result<u64> {
            Ok(site.run("ip -json -stats link show eth0 | jq -j '.[0].stats64.rx.bytes'").await?.parse()?)
        };
        let before = received().await?;

        self.team.push(tag).await?;
        self.sign_and_promote(tag).await?;
        self.team.run(ADMIN, &format!("portolan site ls --image prod/app:{tag} --wait 2m")).await?;
        Ok(received().await? - before)
    }
}
