//! A command that has done only a part of its job names the rest, and exits with 1.

use crate::operator_cli::{CommandOutput, portolan};
use portolan_test_kit::Result;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::Image;

async fn run(cluster: &Cluster, line: &str) -> Result<CommandOutput> {
    let node = &cluster.nodes()[0];
    let token = node.data.join("admin.token").display().to_string();
    let mut words: Vec<&str> = line.split(' ').collect();
    words.extend(["--server", &node.registry, "--token-file", &token]);
    portolan(&words).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_purge_and_a_quarantine_fail_while_a_promoted_copy_remains() -> Result<()> {
    let mut cluster = Cluster::start(Options { regions: vec!["eu"], ..Options::patient() }).await?;
    let image = Image::seeded(1, &[2_000]);
    cluster.registry(0).push("staging/app", "v1", &image).await?;
    cluster.command(0, &["image", "promote", "staging/app:v1", "prod/app:v1"]).await?;
    let remains = format!("remains  prod/app@{}", image.manifest.digest);

    for (line, code, names_copy) in [
        ("image quarantine staging/app:v1 --reason malware --yes", 1, true),
        ("image quarantine staging/app:v1 --reason malware --yes --prefix staging/app", 0, true),
        ("image quarantine prod/app:v1 --reason malware --yes", 0, false),
        ("image purge staging/app:v1 --reason token --dry-run", 0, true),
        ("image rm prod/app:v1 --yes", 0, false),
        ("image purge staging/app:v1 --reason token --yes", 1, true),
        ("image purge prod/app:v1 --reason token --yes", 0, false),
    ] {
        let output = run(&cluster, line).await?;
        assert_eq!(output.code, Some(code), "{line}: {}{}", output.stdout, output.stderr);
        assert_eq!(output.stdout.contains(&remains), names_copy, "{line}: {}", output.stdout);
    }
    cluster.stop().await?;
    Ok(())
}
