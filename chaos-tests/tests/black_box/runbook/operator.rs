//! An operator, who types the commands of a page on the machines of a cluster.

use super::section::Section;
use crate::operator_cli::{CommandOutput, isolated, program, run};
use crate::pages::markdown::Snippet;
use portolan_test_kit::binary::binary;
use portolan_test_kit::cluster::{Cluster, Machines, Node, Options, PATIENT, fast_changes};
use portolan_test_kit::image::Image;
use portolan_test_kit::{Result, wait};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tempfile::TempDir;

/// The runbook.
pub(super) const RECOVERY: &str = "docs/recovery.md";
/// Time limit for each step, on a busy machine.
pub(super) const WITHIN: Duration = Duration::from_secs(90);
/// Repository of the image that every cluster has as `v1`.
pub(super) const REPO: &str = "team/app";
/// Command that an operator repeats until all is well.
const STATUS: &str = "portolan cluster status";
const REGIONS: [&str; 3] = ["eu-west", "us-east", "ap-south"];

/// The machines, with the names that the pages use.
pub(super) const EU: usize = 0;
pub(super) const US: usize = 1;
pub(super) const AP: usize = 2;

/// See the module.
pub(super) struct Operator {
    // The first field, so that the processes end before their files are removed.
    pub(super) cluster: Cluster,
    /// The image that the cluster has.
    pub(super) image: Image,
    /// Texts on the page with their replacements.
    pub(super) changes: Vec<(&'static str, String)>,
    section: Section,
    /// Output of the last command.
    output: String,
    home: TempDir,
}

impl Operator {
    /// Creates a cluster with a node in each of three regions and an image, for a section of a page.
    pub(super) async fn prepare(page: &str, heading: &str, options: Options) -> Result<Self> {
        let home = TempDir::with_prefix("portolan-runbook")?;
        std::fs::create_dir(home.path().join("bin"))?;
        symlink(std::fs::canonicalize(binary())?, home.path().join("bin/portolan"))?;
        let mut environment = fast_changes();
        environment.extend([("PORTOLAN_CLUSTER_PROFILE", "lan".to_owned()), (PATIENT.0, PATIENT.1.to_owned())]);
        environment.extend(options.environment);
        let options = Options { nodes_per_region: 1, environment, ..options };
        let cluster = Cluster::create(Machines::loopback(&REGIONS), options).await?;
        cluster.wait_voters(&[EU], WITHIN, |voters| voters.len() == 3).await?;
        let image = Image::seeded(1, &[200_000]);
        cluster.registry(EU).push(REPO, "v1", &image).await?;
        cluster.wait_settled([EU, US, AP], WITHIN).await?;
        let changes = vec![("/mnt/backup", home.path().join("backup").display().to_string())];
        Ok(Self { cluster, image, changes, section: Section::read(page, heading)?, output: String::new(), home })
    }

    /// Ends the process of a node, and replaces its disk by an empty one.
    pub(super) async fn lose(&mut self, node: usize) -> Result<()> {
        self.cluster.kill(node).await?;
        self.cluster.lose_disk(node)
    }

    /// Waits until the cluster has noticed the silence of a node.
    pub(super) async fn wait_down(&self, node: usize) -> Result<()> {
        self.cluster.wait_down(self.observer()?, node, WITHIN).await
    }

    /// Waits until the status has the line that the section quotes. `…` stands for any text.
    pub(super) async fn see_symptom(&self) -> Result<()> {
        wait::until("the symptom", WITHIN, async || {
            let output = self.shell(self.observer().map_err(|error| error.to_string())?, STATUS).await;
            let output = output.map_err(|error| error.to_string())?.stdout;
            if self.section.has_symptom(&output) { Ok(()) } else { Err(output) }
        })
        .await
    }

    /// Types all remaining commands of the section.
    pub(super) async fn follow(&mut self) -> Result<()> {
        assert!(!self.section.commands.is_empty(), "the section has no further commands");
        while let Some(command) = self.section.commands.pop_front() {
            self.run(&command).await?;
        }
        Ok(())
    }

    /// Checks that a node serves the image, and accepts another one.
    pub(super) async fn check_service(&self, node: usize) -> Result<()> {
        self.cluster.wait_writable(node).await?;
        let registry = self.cluster.registry(node);
        registry.pull_and_compare(REPO, "v1", &self.image).await?;
        Ok(registry.push(REPO, "next", &Image::seeded(2, &[100_000])).await?)
    }

    /// Runs a command of a test at the first node that runs, and returns its output.
    pub(super) async fn type_in(&self, command: &str) -> Result<String> {
        self.shell(self.observer()?, &self.adapt(command)).await?.success_output()
    }

    /// The same for a command that may fail.
    pub(super) async fn attempt(&self, command: &str) -> Result<CommandOutput> {
        self.shell(self.observer()?, &self.adapt(command)).await
    }

    /// Repeats a command until it succeeds.
    pub(super) async fn insist(&self, command: &str) -> Result<String> {
        wait::until(command, WITHIN, async || self.type_in(command).await.map_err(|error| error.to_string())).await
    }

    /// Kills the other two nodes, and lets the first one continue the cluster. Returns the output of the recovery.
    pub(super) async fn recover(&mut self) -> Result<String> {
        for node in self.cluster.running().into_iter().filter(|node| *node != EU) {
            self.cluster.kill(node).await?;
        }
        if !self.cluster.is_running(EU) {
            self.cluster.restart(EU)?;
        }
        self.insist("portolan cluster recover --force-new-cluster --yes 2>&1").await
    }

    /// Removes the nodes that a recovery has given up.
    pub(super) async fn write_off(&self) -> Result<()> {
        for name in ["us-east-1", "ap-south-1"] {
            self.insist(&format!("portolan cluster remove {name} --lost --yes --wait")).await?;
        }
        Ok(())
    }

    /// Restores the backup on the first machine, and returns the output.
    pub(super) async fn restore_with(&mut self, options: &str) -> Result<String> {
        self.restore(EU, &self.adapt(&format!("portolan restore /mnt/backup --region eu-west {options}"))).await?;
        self.cluster.wait_writable(EU).await?;
        Ok(self.output.clone())
    }

    /// Waits until the status has a warning, or until it lacks it.
    pub(super) async fn wait_warning(&self, name: &str, is_present: bool) -> Result<()> {
        wait::until(name, WITHIN, async || {
            let report =
                self.attempt("portolan cluster status --json").await.map_err(|error| error.to_string())?.stdout;
            if report.contains("\"issues\"") && report.contains(&format!("\"{name}\"")) == is_present {
                Ok(())
            } else {
                Err(report)
            }
        })
        .await
    }

    /// A file of the operator.
    pub(super) fn file(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    /// The first node that runs.
    fn observer(&self) -> Result<usize> {
        Ok(*self.cluster.running().first().ok_or("no node runs")?)
    }

    fn adapt(&self, text: &str) -> String {
        self.changes.iter().fold(text.to_owned(), |text, (from, to)| text.replace(from, to))
    }

    /// Runs a command on the machines in its comment, or else on that of a node that runs.
    async fn run(&mut self, command: &Snippet) -> Result<()> {
        let (line, comment) = command.text.split_once(" # ").unwrap_or((command.text.as_str(), ""));
        let line = self.adapt(line.trim().trim_start_matches("sudo "));
        let is_named =
            |node: &usize| comment.contains("every machine") || comment.contains(&self.cluster.nodes()[*node].name);
        let machines: Vec<usize> = (0..self.cluster.nodes().len()).filter(is_named).collect();
        let result = match machines.as_slice() {
            [] => self.run_anywhere(&line).await,
            machines => self.run_on(machines, &line).await,
        };
        result.map_err(|error| format!("{}: {line}: {error}", command.place).into())
    }

    async fn run_anywhere(&mut self, line: &str) -> Result<()> {
        if line == STATUS {
            return self.wait_healthy().await;
        }
        if line.starts_with("portolan restore ") {
            return self.restore(EU, line).await;
        }
        // These would change this machine.
        let sets_up = ["portolan cluster init", "portolan cluster join", "portolan serve", "systemctl", "timedatectl"];
        if sets_up.iter().any(|words| line.starts_with(words)) {
            return Err("a comment has to name the machine".into());
        }
        self.output = self.shell(self.observer()?, line).await?.success_output()?;
        Ok(())
    }

    async fn run_on(&mut self, machines: &[usize], line: &str) -> Result<()> {
        match (line, machines) {
            ("systemctl start portolan", machines) => self.start(machines).await,
            // It replaces a wrong clock by that of this machine.
            ("timedatectl set-ntp true", [machine]) => set_clock(&self.cluster, *machine, "+0.000"),
            (line, [machine]) if line.starts_with("portolan cluster join ptl1.") => self.join(*machine).await,
            (line, [machine]) if line.starts_with("portolan restore ") => self.restore(*machine, line).await,
            (line, machines) if line.starts_with("portolan cluster recover ") => {
                for machine in machines {
                    let data = self.cluster.nodes()[*machine].data.display().to_string();
                    self.shell(*machine, &line.replace("/var/lib/portolan", &data)).await?.success_output()?;
                }
                Ok(())
            }
            _ => Err(format!("the test does not know this command for {machines:?}").into()),
        }
    }

    /// Lets an empty machine join with the first token in the output of the last command.
    async fn join(&mut self, machine: usize) -> Result<()> {
        let token = self.output.split_whitespace().find(|word| word.starts_with("ptl1."));
        let token = token.ok_or_else(|| format!("no join command in the last output: {}", self.output))?.to_owned();
        self.cluster.join_again(machine, &token).await?;
        self.start(&[machine]).await
    }

    /// Restores a cluster on an empty machine.
    async fn restore(&mut self, machine: usize, line: &str) -> Result<()> {
        let Node { name, data, peer, .. } = &self.cluster.nodes()[machine];
        let [folder, config] = [data.clone(), data.join("portolan.toml")].map(|path| path.display().to_string());
        let place = ["--name", name, "--data", &folder, "--config", &config, "--peer-address", peer, "--no-service"];
        let command: Vec<&str> = line.split_whitespace().skip(1).chain(place).collect();
        self.output = run(program(&command)).await?.success_output()?;
        self.start(&[machine]).await
    }

    /// Starts nodes, as their systemd units do. They are ready before an operator has typed the next command.
    async fn start(&mut self, machines: &[usize]) -> Result<()> {
        machines.iter().try_for_each(|machine| self.cluster.restart(*machine))?;
        for machine in machines {
            self.cluster.wait_ready(*machine).await?;
        }
        Ok(())
    }

    /// Repeats `portolan cluster status` until it reports that all is well.
    async fn wait_healthy(&self) -> Result<()> {
        wait::until("a healthy cluster", WITHIN, async || {
            let node = self.observer().map_err(|error| error.to_string())?;
            let output = self.shell(node, STATUS).await.map_err(|error| error.to_string())?;
            output.success_output().map(drop).map_err(|error| error.to_string())
        })
        .await
    }

    /// Runs a command line on the machine of a node, with its admin token.
    async fn shell(&self, node: usize, line: &str) -> Result<CommandOutput> {
        let Node { registry, data, .. } = &self.cluster.nodes()[node];
        let mut command = isolated(Path::new("bash"), &["-euo", "pipefail", "-c", line]);
        let inherited = std::env::var("PATH").unwrap_or_default();
        command.current_dir(self.home.path()).env("PATH", format!("{}:{inherited}", self.file("bin").display()));
        command.env("PORTOLAN_SERVER", registry).env("PORTOLAN_ADMIN_TOKEN_FILE", data.join("admin.token"));
        run(command).await
    }
}

/// Sets the clock of a node relative to that of this machine, through the file that libfaketime reads.
pub(crate) fn set_clock(cluster: &Cluster, node: usize, offset: &str) -> Result<()> {
    let file = cluster.setting(node, "FAKETIME_TIMESTAMP_FILE").ok_or("the clock cannot be set")?;
    // Replaces the file atomically, because the node reads it at each clock access.
    let new = format!("{file}.new");
    std::fs::write(&new, format!("{offset}\n"))?;
    Ok(std::fs::rename(new, file)?)
}
