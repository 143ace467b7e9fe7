//! The exit codes of `portolan downstream`, on which pipelines rely.

use super::shared::{APP, COPY, TargetKind, TargetRegistry, expect, one_node, wait_state};
use portolan_test_kit::Result;
use portolan_test_kit::cluster::Cluster;
use portolan_test_kit::image::Image;
use portolan_test_kit::wan::proxy::{Faults, Proxy};
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dry_run_of_set_lists_the_repositories_and_changes_nothing() -> Result<()> {
    let Some(target) = TargetRegistry::start(TargetKind::Distribution).await? else { return Ok(()) };
    let mut cluster = Cluster::start(one_node()).await?;
    let image = Image::seeded(1, &[10_000]);
    for (repo, tag) in [(APP, "v1"), (APP, "v2"), (APP, "dev"), ("prod/tools", "dev"), ("staging/app", "v1")] {
        cluster.registry(0).push(repo, tag, &image).await?;
    }

    let dry_run = format!("{} --tags v* --dry-run", target.set_command());
    let destination = format!("{}/{COPY}", target.address);
    expect(&cluster, 0, &dry_run, 0, &[APP, &destination]).await?;
    let report: Value = serde_json::from_str(&expect(&cluster, 0, &format!("{dry_run} --json"), 0, &[]).await?)?;
    let bytes: usize = image.blobs().map(|blob| blob.bytes.len()).sum();
    let expected = json!([{"name": APP, "destination": destination, "tags": 2, "bytes": bytes, "error": null}]);
    assert_eq!(report["repositories"], expected);
    assert_eq!(target.requests()?, [""; 0]);

    let without_login = format!("downstream set prod other --url http://{}/mirror", target.address);
    expect(&cluster, 0, &without_login, 1, &["requires a login", "--credentials-file"]).await?;
    assert_eq!(cluster.portolan(0, &["downstream", "ls"]).await?["downstreams"], json!([]));
    cluster.kill_all().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ls_succeeds_only_if_a_downstream_has_what_was_asked_for() -> Result<()> {
    let Some(target) = TargetRegistry::start(TargetKind::Distribution).await? else { return Ok(()) };
    let link = Proxy::start(target.address.parse()?, Faults::default()).await?;
    let mut cluster = Cluster::start(one_node()).await?;
    let check = async |line: &str, code| expect(&cluster, 0, &format!("downstream {line}"), code, &[]).await;
    for (seed, tag) in [(1, "v1"), (2, "dev")] {
        cluster.registry(0).push(APP, tag, &Image::seeded(seed, &[100])).await?;
    }

    check("ls", 0).await?;
    for line in ["ls prod", "ls --wait 1s", "ls --image prod/app:v1", "sync prod other", "rm prod other"] {
        check(line, 1).await?;
    }

    let set = target.set_command_through(&link.address().to_string());
    expect(&cluster, 0, &format!("{set} --tags typo"), 0, &[]).await?;
    wait_state(&cluster, 0, "current").await?;
    check("ls prod", 1).await?;

    expect(&cluster, 0, &format!("{set} --tags v*"), 0, &[]).await?;
    for line in ["ls --wait 80s", "ls", "ls prod", "ls --image prod/app:v1"] {
        check(line, 0).await?;
    }
    for line in ["ls staging", "ls --image prod/app:dev", "ls --image prod/app:v9"] {
        check(line, 1).await?;
    }

    // An image that has arrived earlier is no proof while the downstream does not confirm it.
    link.set(Faults { cut: true, ..Faults::default() });
    cluster.registry(0).push(APP, "v2", &Image::seeded(3, &[100])).await?;
    for line in ["ls", "ls --image prod/app:v1", "ls --image prod/app:v2 --wait 1s", "sync prod other --dry-run"] {
        check(line, 1).await?;
    }

    link.set(Faults::default());
    check("ls --image prod/app:v2 --wait 80s", 0).await?;
    check("rm prod other", 0).await?;
    check("ls --image prod/app:v2", 1).await?;
    assert!(target.has("v1").await? && target.has("v2").await? && !target.has("dev").await?);
    cluster.kill_all().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_sync_repairs_an_image_that_somebody_has_deleted_there() -> Result<()> {
    let Some(target) = TargetRegistry::start(TargetKind::Distribution).await? else { return Ok(()) };
    let mut cluster = Cluster::start(one_node()).await?;
    let [deleted, kept, later] = [1, 2, 3].map(|seed| Image::seeded(seed, &[100]));
    cluster.registry(0).push(APP, "v1", &deleted).await?;
    cluster.registry(0).push(APP, "v2", &kept).await?;
    expect(&cluster, 0, &target.set_command(), 0, &[]).await?;
    wait_state(&cluster, 0, "current").await?;
    expect(&cluster, 0, "downstream sync prod other --dry-run", 0, &[]).await?;

    target.client.delete_manifest(COPY, &deleted.manifest.digest.to_string()).await?;
    expect(&cluster, 0, "downstream ls --image prod/app:v1", 1, &[]).await?;
    expect(&cluster, 0, "downstream ls --image prod/app:v2", 0, &[]).await?;
    let missing = expect(&cluster, 0, "downstream sync prod other --dry-run", 1, &["prod/app:v1"]).await?;
    assert!(!missing.contains("prod/app:v2"), "{missing}");

    cluster.registry(0).push(APP, "v3", &later).await?;
    wait_state(&cluster, 0, "current").await?;
    assert!(target.has("v3").await? && !target.has("v1").await?);

    expect(&cluster, 0, "downstream sync prod other", 0, &[]).await?;
    target.client.pull_and_compare(COPY, "v1", &deleted).await?;
    expect(&cluster, 0, "downstream ls --image prod/app:v1", 0, &[]).await?;
    expect(&cluster, 0, "downstream sync prod other --dry-run", 0, &[]).await?;
    cluster.kill_all().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tag_of_somebody_else_fails_ls_and_sync_until_it_may_be_overwritten() -> Result<()> {
    let Some(target) = TargetRegistry::start(TargetKind::Distribution).await? else { return Ok(()) };
    let mut cluster = Cluster::start(one_node()).await?;
    let [ours, theirs] = [1, 2].map(|seed| Image::seeded(seed, &[100]));
    target.client.push(COPY, "v1", &theirs).await?;
    for tag in ["v1", "v2"] {
        cluster.registry(0).push(APP, tag, &ours).await?;
    }

    expect(&cluster, 0, &target.set_command(), 0, &[]).await?;
    for line in ["downstream sync prod other", "downstream ls"] {
        expect(&cluster, 0, line, 1, &["prod/app:v1", "--overwrite"]).await?;
    }
    expect(&cluster, 0, "downstream ls --image prod/app:v1", 1, &[]).await?;
    expect(&cluster, 0, "downstream ls --image prod/app:v2", 0, &[]).await?;
    target.client.pull_and_compare(COPY, "v1", &theirs).await?;

    expect(&cluster, 0, "downstream set prod other --merge --overwrite", 0, &[]).await?;
    expect(&cluster, 0, "downstream ls --wait 80s", 0, &[]).await?;
    target.client.pull_and_compare(COPY, "v1", &ours).await?;

    let turned_off = ["--overwrite: (on) -> (none)"];
    expect(&cluster, 0, "downstream set prod other --merge --no-overwrite", 0, &turned_off).await?;
    target.client.push(COPY, "v1", &theirs).await?;
    expect(&cluster, 0, "downstream sync prod other", 1, &["prod/app:v1", "--overwrite"]).await?;
    target.client.pull_and_compare(COPY, "v1", &theirs).await?;
    cluster.kill_all().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restriction_to_regions_names_the_downstream_that_keeps_its_copies() -> Result<()> {
    let Some(target) = TargetRegistry::start(TargetKind::Distribution).await? else { return Ok(()) };
    let mut cluster = Cluster::start(one_node()).await?;
    cluster.registry(0).push(APP, "v1", &Image::seeded(1, &[100])).await?;
    expect(&cluster, 0, &target.set_command(), 0, &[]).await?;

    for prefix in ["/", "prod", APP] {
        let restrict = format!("repo set {prefix} --never-outside eu");
        expect(&cluster, 0, &restrict, 0, &["downstream other of prod", "delete their copies there"]).await?;
    }
    cluster.kill_all().await
}
