//! `portolan settings` with real clusters.

mod cache_gates;
mod drift;
mod protections;
mod proxy;
pub(crate) mod round_trip;
mod warnings;

use crate::operator_cli::{self, CommandOutput, program};
use crate::scanning::fixtures::push;
use portolan_test_kit::Result;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::Image;
use proxy::AdminProxy;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use tempfile::TempDir;
use tokio::process::Command;

/// A cluster, and the folder in which its commands run.
pub(crate) struct ManagedCluster {
    pub(crate) cluster: Cluster,
    pub(crate) files: TempDir,
}

impl ManagedCluster {
    async fn start() -> Result<Self> {
        let cluster = Cluster::start(Options { regions: vec!["eu"], ..Options::patient() }).await?;
        Ok(Self { cluster, files: TempDir::new()? })
    }

    pub(crate) fn address(&self) -> &str {
        &self.cluster.nodes()[0].registry
    }

    pub(crate) fn save(&self, name: &str, text: &str) -> Result<()> {
        Ok(std::fs::write(self.files.path().join(name), text)?)
    }

    /// `~` stands for a space within an argument.
    fn command(&self, line: &str, server: &str) -> Command {
        let mut command = program(&[]);
        command.args(line.split_whitespace().map(|word| word.replace('~', " "))).current_dir(&self.files);
        command.env("PORTOLAN_SERVER", server);
        command.env("PORTOLAN_ADMIN_TOKEN_FILE", self.cluster.nodes()[0].data.join("admin.token"));
        command
    }

    async fn output(&self, line: &str) -> Result<CommandOutput> {
        let output = operator_cli::run(self.command(line, self.address())).await?;
        assert!(!output.stdout.contains("s3cret") && !output.stderr.contains("s3cret"), "{line}: {}", output.stdout);
        Ok(output)
    }

    pub(crate) async fn run(&self, line: &str) -> Result<String> {
        self.output(line).await?.success_output().map_err(|error| format!("{line}: {error}").into())
    }

    async fn count(&self, line: &str) -> Result<Arc<AdminProxy>> {
        let proxy = Arc::new(AdminProxy::default());
        let server = proxy.listen(self.address()).await?;
        operator_cli::run(self.command(line, &server.address().to_string())).await?.success_output()?;
        Ok(proxy)
    }

    pub(crate) async fn count_writes(&self, line: &str) -> Result<usize> {
        Ok(self.count(line).await?.writes.load(SeqCst))
    }

    /// Returns false if `apply` has nothing to write.
    async fn kill_after_one_write(&self, file: &str) -> Result<bool> {
        let proxy = Arc::new(AdminProxy { holds_writes: true, ..AdminProxy::default() });
        let server = proxy.listen(self.address()).await?;
        let command = self.command(&format!("settings apply {file} --prune --yes"), &server.address().to_string());
        tokio::select! {
            output = operator_cli::run(command) => output?.success_output().map(|_| false),
            () = proxy.written.notified() => Ok(true),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_kill_after_any_write_expires_no_kept_tag() -> Result<()> {
    let (managed, image) = (ManagedCluster::start().await?, Image::seeded(1, &[100]));
    let rule = "retention = ['expire pr-* older 1s']";
    managed.save("parent", &format!("version = 1\nprefixes.a.{rule}\nprefixes.'a/kept'.retention = []"))?;
    managed.save("child", &format!("version = 1\nprefixes.'a/builds'.{rule}"))?;
    let exists = async |repo: &str| managed.cluster.registry(0).manifest(repo, "pr-1").await.is_ok();
    for name in ["a/kept:pr-1", "a/builds:pr-1"] {
        push(&managed.cluster, name, &image).await?;
    }
    portolan_test_kit::wait::until("a due tag", std::time::Duration::from_secs(60), async || {
        let plan = managed.run("settings apply parent --dry-run").await.map_err(|error| error.to_string())?;
        assert!(!plan.contains("a/kept:pr-1"), "{plan}");
        if plan.contains("a/builds:pr-1 expires") { Ok(()) } else { Err(plan) }
    })
    .await?;
    assert_eq!(managed.output("settings apply parent").await?.code, Some(2), "it needs --yes");
    let mut kills = 0;
    for file in ["parent", "child", "parent"] {
        while managed.kill_after_one_write(file).await? {
            kills += 1;
            managed.run("gc run --wait").await?;
            assert!(exists("a/kept").await && kills < 30, "after write {kills}");
        }
        managed.run(&format!("settings diff {file}")).await?;
    }
    assert!(kills >= 8 && !exists("a/builds").await, "{kills}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_thousand_prefixes_are_applied_and_a_file_past_the_limit_is_refused() -> Result<()> {
    let managed = ManagedCluster::start().await?;
    let prefixes = (0..2_000).map(|number| format!("[prefixes.p{number}]\r\ncopies = 1\r\nquota = '1 GB'\r\n"));
    let text = format!("\u{feff}version = 1\r\n{}", prefixes.collect::<String>());
    managed.save("large", &format!("{text}{}", "#".repeat(4 << 20)))?;
    let refused = managed.output("settings apply large").await?;
    assert!(refused.code == Some(2) && refused.stderr.contains("4 MiB"), "{}", refused.stderr);
    managed.save("file", &text)?;
    assert_eq!(managed.output("settings diff file").await?.code, Some(1));
    // It may exceed the time limit of other commands on a busy machine.
    let applied = managed.command("settings apply file", managed.address()).output().await?;
    assert!(applied.status.success(), "{}", String::from_utf8_lossy(&applied.stderr));
    assert!(managed.count("settings diff file").await?.requests.load(SeqCst) <= 20);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mistyped_prefix_or_configuration_gets_a_warning() -> Result<()> {
    let managed = ManagedCluster::start().await?;
    push(&managed.cluster, "prod/app:v1", &Image::seeded(1, &[100])).await?;
    managed.save("file", "version = 1\nprefixes.prod.immutable = 'v*'\nprefixes.prdo.immutable = 'v*'")?;
    let warnings = managed.output("settings apply file --dry-run").await?.stderr;
    assert!(warnings.contains("below \"prdo\"") && !warnings.contains("below \"prod\""), "{warnings}");
    // The missing password ends the command before it connects.
    let mut command = program(&["settings", "export", "--user", "alice"]);
    command.env("PORTOLAN_CONFIG", "/nonexistent/node.toml");
    let warnings = operator_cli::run(command).await?.stderr;
    assert!(warnings.contains("PORTOLAN_CONFIG=/nonexistent/node.toml"), "{warnings}");
    Ok(())
}
