//! The machine of a team: its clients, keys, accounts and images.

use super::settings::BASE;
use crate::clients::cosign::{SIGN, VERIFY, home_with_keys};
use crate::clients::daemon::Daemon;
use crate::clients::docker::start_engine;
use crate::scanning::fixtures::{debian, vulnerable};
use portolan_chaos_tests::release_content::debian_layers;
use portolan_test_kit::binary::binary;
use portolan_test_kit::cluster::Cluster;
use portolan_test_kit::image::{Image, source_tree};
use portolan_test_kit::samples::Samples;
use portolan_test_kit::tool::Home;
use portolan_test_kit::{Result, layout};
use serde_json::Value;
use std::collections::BTreeMap;

pub(super) const ADMIN: &str = "admin";
/// The robot that may push to `team` and `prod`.
pub(super) const CI: &str = "ci";
/// The robot that may only pull from `prod`.
pub(super) const DEPLOY: &str = "deploy";

pub(super) struct Team {
    /// By tag. Only `bad` has a critical finding. `v6` is a rebuild of `v5`, and both are large enough for a delta.
    images: BTreeMap<&'static str, Image>,
    secrets: BTreeMap<&'static str, String>,
    home: Home,
    engine: Daemon,
    /// The registry that the commands use.
    host: String,
}

impl Team {
    /// Builds the images, applies the first settings, and gives the robots their secrets.
    pub(super) async fn create(cluster: &Cluster) -> Result<Self> {
        let secrets = BTreeMap::from([(ADMIN, cluster.admin().ok_or("no admin")?.secret.clone())]);
        let (home, mut images) = (home_with_keys().await?, BTreeMap::from([("bad", vulnerable()?)]));
        for tag in ["v1", "v2", "v3", "v4"] {
            images.insert(tag, debian(true, "amd64", &[format!("app-{tag}")])?);
        }
        for (version, tag) in [(1, "v5"), (2, "v6")] {
            let mut layers = debian_layers(true, &[format!("app-{tag}")])?;
            layers.push(source_tree(version, 1));
            images.insert(tag, Image::of_layers(&layers, "amd64"));
        }
        for (tag, image) in &images {
            layout::write_image(&home.path().join(tag), image, tag)?;
        }
        let (engine, host) = (start_engine("{}").await?, cluster.nodes()[0].registry.clone());
        let mut team = Self { images, secrets, home, engine, host };
        team.apply(BASE).await?;
        for robot in [CI, DEPLOY] {
            let secret = team.issue_secret(&format!("robot rotate {robot}")).await?;
            team.secrets.insert(robot, secret);
        }
        Ok(team)
    }

    /// Runs a `portolan` command that prints a secret, and returns the secret.
    pub(super) async fn issue_secret(&self, command: &str) -> Result<String> {
        Ok(self.report(ADMIN, command).await?["secret"].as_str().ok_or("the output has no secret")?.to_owned())
    }

    /// Writes a file into the folder in which commands run, and returns its path.
    pub(super) fn write(&self, name: &str, text: &str) -> Result<String> {
        let path = self.home.path().join(name);
        std::fs::write(&path, text)?;
        Ok(path.display().to_string())
    }

    /// Replaces the settings file, and applies it.
    pub(super) async fn apply(&self, settings: &str) -> Result<()> {
        self.write("settings.toml", settings)?;
        self.run(ADMIN, "portolan settings apply settings.toml --prune --yes").await?;
        self.check_settings().await
    }

    /// Fails unless the cluster matches the settings file.
    pub(super) async fn check_settings(&self) -> Result<()> {
        self.run(ADMIN, "portolan settings diff settings.toml").await.map(drop)
    }

    /// Lets all later commands use this registry, without a login of the clients.
    pub(super) fn set_host(&mut self, host: &str) {
        host.clone_into(&mut self.host);
    }

    /// Signs in to a registry, which all later commands use.
    pub(super) async fn connect(&mut self, host: &str) -> Result<()> {
        self.set_host(host);
        for robot in [CI, DEPLOY] {
            self.run(robot, "docker login $HOST -u $PORTOLAN_USER --password-stdin <<<$PORTOLAN_PASSWORD").await?;
        }
        Ok(())
    }

    /// Runs a line of shell with the credentials of one account. An error has both outputs.
    pub(super) async fn run(&self, account: &str, line: &str) -> Result<String> {
        let (host, secret, engine) = (&self.host, &self.secrets[account], self.engine.home().path().display());
        let profile = format!(
            "export HOST={host} PORTOLAN_SERVER={host} PORTOLAN_USER={account} PORTOLAN_PASSWORD={secret}\n\
             export DOCKER_HOST=unix://{engine}/socket DOCKER_CONFIG=$HOME/{account}\n\
             export REGISTRY_AUTH_FILE=$DOCKER_CONFIG/config.json\n\
             portolan() {{ '{}' \"$@\"; }}",
            binary().display()
        );
        std::fs::write(self.home.path().join("profile"), profile)?;
        self.home.run("bash", &["-eo", "pipefail", "-c", &format!(". ./profile; ({line}) | tee /dev/stderr")]).await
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
        let copy = "skopeo --insecure-policy copy --dest-tls-verify=false";
        self.run(CI, &format!("{copy} oci:{tag}:{tag} docker://$HOST/team/app:{tag}")).await.map(drop)
    }

    pub(super) async fn sign(&self, tag: &str) -> Result<()> {
        self.run(CI, &format!("cosign sign {} $HOST/team/app@{}", SIGN.join(" "), self.digest(tag))).await.map(drop)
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
        let output = self.run(DEPLOY, &format!("cosign verify {} $HOST/prod/app:{tag}", VERIFY.join(" "))).await?;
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

    pub(super) async fn stop(self) -> Result<()> {
        self.engine.stop().await
    }
}
