//! The machine of a team: its clients, keys, accounts and images.

use super::settings::BASE;
use crate::scanning::fixtures::{debian, vulnerable};
use portolan_chaos_tests::release_content::debian_layers;
use portolan_test_kit::image::{Image, source_tree};
use portolan_test_kit::production::Machine;
use portolan_test_kit::samples::Samples;
use portolan_test_kit::{Result, layout};
use serde_json::Value;
use std::collections::BTreeMap;

pub(super) const ADMIN: &str = "admin";
/// The robot that may push to `team` and `prod`.
pub(super) const CI: &str = "ci";
/// The robot that may only pull from `prod`.
pub(super) const DEPLOY: &str = "deploy";

/// The keys of cosign, and its settings for work without the services of Sigstore.
const CREATE_KEYS: &str = "COSIGN_PASSWORD= cosign generate-key-pair
    cosign signing-config create --out=services.json
    cosign trusted-root create --out=root.json";
const SIGN: &str =
    "COSIGN_PASSWORD= cosign sign --key=cosign.key --signing-config=services.json --trusted-root=root.json --yes";
const VERIFY: &str = "cosign verify --key=cosign.pub --trusted-root=root.json --insecure-ignore-tlog";

pub(super) struct Team<'a> {
    /// By tag. Only `bad` has a critical finding. `v6` is a rebuild of `v5`, and both are large enough for a delta.
    images: BTreeMap<&'static str, Image>,
    secrets: BTreeMap<&'static str, String>,
    machine: &'a Machine,
    /// The registry that the commands use.
    pub(super) host: &'static str,
}

impl<'a> Team<'a> {
    /// Builds the images, applies the first settings, and gives the robots their secrets.
    pub(super) async fn create(machine: &'a Machine) -> Result<Self> {
        let secrets = BTreeMap::from([(ADMIN, machine.run("cat password").await?)]);
        let mut images = BTreeMap::from([("bad", vulnerable()?)]);
        for tag in ["v1", "v2", "v3", "v4"] {
            images.insert(tag, debian(true, "amd64", &[format!("app-{tag}")])?);
        }
        for (version, tag) in [(1, "v5"), (2, "v6")] {
            let mut layers = debian_layers(true, &[format!("app-{tag}")])?;
            layers.push(source_tree(version, 1));
            images.insert(tag, Image::of_layers(&layers, "amd64"));
        }
        for (tag, image) in &images {
            layout::write_image(&machine.path(tag), image, tag)?;
        }
        machine.run(&format!("{CREATE_KEYS}; start_docker false")).await?;

        let mut team = Self { images, secrets, machine, host: "$REGISTRY" };
        team.apply(BASE).await?;
        for robot in [CI, DEPLOY] {
            let secret = team.issue_secret(&format!("robot rotate {robot}")).await?;
            team.secrets.insert(robot, secret);
            team.run(robot, "docker login $HOST -u $PORTOLAN_USER --password-stdin <<<$PORTOLAN_PASSWORD").await?;
        }
        Ok(team)
    }

    /// Runs a `portolan` command that prints a secret, and returns the secret.
    pub(super) async fn issue_secret(&self, command: &str) -> Result<String> {
        Ok(self.report(ADMIN, command).await?["secret"].as_str().ok_or("the output has no secret")?.to_owned())
    }

    /// Replaces the settings file, and applies it.
    pub(super) async fn apply(&self, settings: &str) -> Result<()> {
        self.machine.write("settings.toml", settings)?;
        self.run(ADMIN, "portolan settings apply settings.toml --prune --yes").await?;
        self.check_settings().await
    }

    /// Fails unless the cluster matches the settings file.
    pub(super) async fn check_settings(&self) -> Result<()> {
        self.run(ADMIN, "portolan settings diff settings.toml").await.map(drop)
    }

    /// Runs a line of shell with the credentials of one account. An error has both outputs.
    pub(super) async fn run(&self, account: &str, line: &str) -> Result<String> {
        let profile = format!(
            "export HOST={} PORTOLAN_USER={account} PORTOLAN_PASSWORD={}
             export DOCKER_CONFIG=~/{account} REGISTRY_AUTH_FILE=~/{account}/config.json",
            self.host, self.secrets[account]
        );
        self.machine.run(&format!("{profile}\n{line}")).await
    }

    /// The JSON of a `portolan` command.
    pub(super) async fn report(&self, account: &str, command: &str) -> Result<Value> {
        Ok(serde_json::from_str(&self.run(account, &format!("portolan {command} --json")).await?)?)
    }

    pub(super) fn digest(&self, tag: &str) -> String {
        self.images[tag].manifest.digest.to_string()
    }

    pub(super) fn size(&self, tag: &str) -> u64 {
        self.images[tag].blobs().map(|blob| blob.bytes.len() as u64).sum()
    }

    pub(super) async fn push(&self, tag: &str) -> Result<()> {
        self.run(CI, &format!("skopeo copy oci:{tag}:{tag} docker://$HOST/team/app:{tag}")).await.map(drop)
    }

    pub(super) async fn sign(&self, tag: &str) -> Result<()> {
        self.run(CI, &format!("{SIGN} $HOST/team/app@{}", self.digest(tag))).await.map(drop)
    }

    /// Waits for the scan, and promotes the image to `prod`.
    pub(super) async fn promote(&self, tag: &str) -> Result<()> {
        self.run(CI, &format!("portolan scan show team/app:{tag} --wait")).await?;
        self.run(CI, &format!("portolan image promote team/app:{tag} prod/app:{tag}")).await.map(drop)
    }

    /// Pulls from `prod` into an empty engine, which verifies the digest of each blob.
    pub(super) async fn deploy(&self, tag: &str) -> Result<()> {
        let name = format!("$HOST/prod/app:{tag}");
        let output = self.run(DEPLOY, &format!("docker pull {name}; docker rmi {name}")).await?;
        assert!(output.contains(&format!("Digest: {}", self.digest(tag))), "{output}");
        assert_eq!(output.matches("Pull complete").count(), self.images[tag].layers.len(), "{output}");
        Ok(())
    }

    /// Checks the signature of an image in `prod`, with cosign and with the cluster.
    pub(super) async fn verify(&self, tag: &str) -> Result<()> {
        self.verify_with_cosign(tag).await?;
        self.run(DEPLOY, &format!("portolan image verify prod/app:{tag}")).await.map(drop)
    }

    pub(super) async fn verify_with_cosign(&self, tag: &str) -> Result<()> {
        let output = self.run(DEPLOY, &format!("{VERIFY} $HOST/prod/app:{tag}")).await?;
        assert!(output.contains(&self.digest(tag)), "{output}");
        Ok(())
    }

    pub(super) fn samples(&self) -> Samples {
        let mut samples = Samples::default();
        for layer in self.images.values().flat_map(|image| &image.layers) {
            samples.add(&layer.digest.to_string(), &layer.bytes);
        }
        samples
    }
}
