//! Upgrades a cluster from each released version to the current one during pushes and pulls: node by node in a random
//! order, with nodes going back in between, and finishes the upgrade at the end.
//!
//! Clients may have to do the following, and nothing more:
//!
//! - Pull from a node that is not being replaced: a load balancer removes that one, and container engines try the next
//!   mirror. Such a pull never fails.
//! - Repeat a push that got 429, 503 or a broken connection, as docker, containerd and skopeo do. The repetition
//!   succeeds, and every acknowledged push exists at the end.

mod downstreams;
mod leaders;
mod load;

use crate::operator_cli::{finish_upgrade, portolan};
use crate::released::administration::{Round, add_admin};
use crate::released::capabilities::RecordedCluster;
use crate::released::fixture::{LATEST, RELEASED};
use crate::released::gateway::RecordedGateway;
use crate::released::world;
use leaders::change_leaders;
use load::Load;
use portolan_oci::Digest;
use portolan_test_kit::binary::binary;
use portolan_test_kit::cluster::{Cluster, Machines, Options, PATIENT, fast_changes};
use portolan_test_kit::image::Image;
use portolan_test_kit::site::eventually;
use portolan_test_kit::{Result, seed, state_hash, tool, wait};
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Environment variable with the folder of the released binaries, which `deploy/test.sh upgrade` builds.
const BINARIES: &str = "PORTOLAN_RELEASED_BINARIES";
/// Number of pushes and pulls in each state of the cluster.
const CALLS: usize = 5;
/// Time limit for changes to succeed after the return of a node.
const CHANGED_WITHIN: Duration = Duration::from_secs(30);
/// Time limit for a refused node to exit.
const ENDS_WITHIN: Duration = Duration::from_secs(30);

/// The version that a node changes to.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Version {
    Released,
    Current,
}

/// The binary of a release. If it is missing, prints that the test is skipped.
pub(crate) fn binary_or_skip(commit: &str) -> Option<PathBuf> {
    let path = std::env::var_os(BINARIES).map(|folder| Path::new(&folder).join(commit).join("portolan"));
    let path = path.filter(|path| path.is_file());
    if path.is_none() {
        eprintln!("skipped: the upgrade from {commit} (deploy/test.sh builds it from the history of a complete clone)");
    }
    path
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_is_upgraded_and_downgraded_node_by_node_under_load() -> Result<()> {
    use Version::{Current, Released};
    for released in RELEASED.into_iter().filter_map(binary_or_skip) {
        let mut cluster =
            Cluster::start(Options { program: Some(released.clone()), ..Options::patient_with_changes() }).await?;
        upgrade(&mut cluster, &released, &[(0, Current), (1, Current), (1, Released), (1, Current), (2, Current)])
            .await?;
        cluster.stop().await?;
    }
    Ok(())
}

/// The operator keeps the command line of the release, and changes accounts and rules after each step.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_joined_cluster_returns_to_the_latest_release_until_the_upgrade_is_finished() -> Result<()> {
    let Some(released) = binary_or_skip(LATEST) else { return Ok(()) };
    let options = || Options {
        program: Some(released.clone()),
        nodes_per_region: 1,
        environment: [Options::patient_with_changes().environment, fast_changes()].concat(),
        ..Options::default()
    };
    let machines = Machines::loopback(&["eu-west", "us-east", "ap-south"]);
    let mut cluster = Cluster::create(machines.clone(), options()).await?;
    cluster.wait_voters(&[0], ENDS_WITHIN * 2, |voters| voters.len() == 3).await?;
    add_admin(&mut cluster).await?;
    let steps = [Version::Current, Version::Released, Version::Current].map(|to| [0, 1, 2].map(|node| (node, to)));
    upgrade(&mut cluster, &released, steps.as_flattened()).await?;

    // The release would apply its own rules to the state of a later backup.
    let folder = tempfile::tempdir()?;
    let target = folder.path().join("backup").display().to_string();
    let node = &cluster.nodes()[0];
    let token = node.data.join("admin.token").display().to_string();
    portolan(&["backup", &target, "--same-disk", "--server", &node.registry, "--token-file", &token])
        .await?
        .success_output()?;
    let refusal = Cluster::restore(machines, options(), &[&target]).await.err().ok_or("the release has restored it")?;
    assert!(refusal.to_string().contains("format"), "{refusal}");
    cluster.stop().await?;
    Ok(())
}

/// Both versions read and write the same encrypted files and objects, and send the same webhook.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_with_a_bucket_and_encryption_returns_to_the_latest_release() -> Result<()> {
    let Some(released) = binary_or_skip(LATEST) else { return Ok(()) };
    let mut recorded = RecordedCluster::start(LATEST, Some(released.clone())).await?;
    recorded.check_reports().await?;
    let steps = [Version::Current, Version::Released, Version::Current].map(|to| [0, 1, 2].map(|node| (node, to)));
    upgrade(&mut recorded.cluster, &released, steps.as_flattened()).await?;
    recorded.check_content().await?;
    recorded.check_work_continues().await?;
    recorded.cluster.stop().await?;
    Ok(())
}

/// Both versions withhold the same images, and take turns in sending the pushes of the load to a downstream.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_with_a_gated_cache_and_downstreams_returns_to_the_latest_release() -> Result<()> {
    let Some(released) = binary_or_skip(LATEST) else { return Ok(()) };
    let mut gateway = RecordedGateway::start(LATEST, Some(released.clone())).await?;
    gateway.check_unchanged().await?;
    gateway.add_downstream("upgrade").await?;

    let steps = [Version::Current, Version::Released, Version::Current].map(|to| [0, 1, 2].map(|node| (node, to)));
    upgrade(&mut gateway.managed.cluster, &released, steps.as_flattened()).await?;

    for line in ["downstream ls upgrade --wait 30s", "downstream sync upgrade copy --dry-run"] {
        eventually(line, || gateway.managed.run(line)).await?;
    }
    gateway.managed.run("downstream rm upgrade copy").await?;
    gateway.check_unchanged().await?;
    gateway.check_work_continues().await?;
    gateway.managed.cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mixed_cluster_elects_leaders_and_transfers_the_leadership_in_both_directions() -> Result<()> {
    let Some(released) = binary_or_skip(LATEST) else { return Ok(()) };
    // A node of the release refuses reads that an election delays for longer than this.
    let environment = vec![(PATIENT.0, "15000".to_owned())];
    let mut cluster = Cluster::start(Options { program: Some(released), environment, ..Options::default() }).await?;
    // A killed node must not have the only copy of an acknowledged image.
    cluster.command(0, &["repo", "set", "upgrade", "--ack-regions", "2", "--ack-copies", "1"]).await?;
    let load = Load::start(&cluster, seed());
    replace(&mut cluster, &load, 0, &binary()).await?;
    change_leaders(&mut cluster, &load, 0, [1, 2]).await?;
    replace(&mut cluster, &load, 1, &binary()).await?;
    change_leaders(&mut cluster, &load, 2, [0, 1]).await?;
    load.stop(&cluster).await?;
    state_hash::wait_until_equal(&cluster).await?;
    cluster.stop().await?;
    Ok(())
}

/// Version 0.3 knows no mirrors, so the copies follow the upload, whichever version has received it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mixed_cluster_copies_large_layers_after_their_upload() -> Result<()> {
    let Some(released) = binary_or_skip("6d68b630") else { return Ok(()) };
    assert!(push_large_layers(released).await? < 1.0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mixed_cluster_mirrors_large_layers_with_the_latest_release() -> Result<()> {
    let Some(released) = binary_or_skip(LATEST) else { return Ok(()) };
    assert!(push_large_layers(released).await? >= 1.0);
    Ok(())
}

/// Pushes a layer at each version of a mixed cluster, and pulls it at the other. Returns the mirrors of the current one.
async fn push_large_layers(released: PathBuf) -> Result<f64> {
    let mut cluster = Cluster::start(Options { program: Some(released), ..Options::patient() }).await?;
    cluster.command(0, &["repo", "set", "models", "--ack-regions", "3", "--ack-copies", "1"]).await?;
    cluster.terminate(0).await?;
    cluster.replace_program(0, &binary());
    cluster.restart(0)?;
    cluster.wait_writable(0).await?;
    for (from, to) in [(0, 1), (1, 0)] {
        let tag = format!("v{from}");
        let image = Image::seeded(from as u64, &[20 << 20]);
        cluster.registry(from).push("models/a", &tag, &image).await?;
        cluster.registry(to).pull_and_compare("models/a", &tag, &image).await?;
    }
    let mirrors = cluster.metrics(0).await?.sum("portolan_upload_mirrors_total");
    cluster.stop().await?;
    Ok(mirrors)
}

/// Makes the steps under load, and finishes the upgrade. A step names a node by its position in a random order.
async fn upgrade(cluster: &mut Cluster, released: &Path, steps: &[(usize, Version)]) -> Result<()> {
    let (seed, current) = (seed(), binary());
    let mut order: Vec<usize> = (0..cluster.nodes().len()).collect();
    order.shuffle(&mut StdRng::seed_from_u64(seed));
    let load = Load::start(cluster, seed);
    load.wait_for_calls(CALLS).await?;
    for (number, (position, version)) in steps.iter().enumerate() {
        let (node, program) = (order[*position], if *version == Version::Current { &current } else { released });
        replace(cluster, &load, node, program).await.map_err(|error| {
            let name = &cluster.nodes()[node].name;
            format!("step {number} of {steps:?} failed, the change of {name} to {}: {error}", program.display())
        })?;
    }
    finish_upgrade(cluster).await?;
    load.wait_for_calls(CALLS).await?;
    check_refused_downgrade(cluster, &load, order[0], released, &current).await?;
    load.stop(cluster).await
}

/// Stops a node like an operator and starts another version with its data folder. Afterwards all nodes must have the
/// same state.
async fn replace(cluster: &mut Cluster, load: &Load, node: usize, program: &Path) -> Result<()> {
    let started = Instant::now();
    load.exclude(Some(node));
    cluster.terminate(node).await?;
    cluster.replace_program(node, program);
    cluster.restart(node)?;
    cluster.wait_writable(node).await?;
    load.exclude(None);
    load.wait_for_calls(CALLS).await?;
    // One change of each kind, which both versions must apply in the same way.
    wait::until("changes of each kind", CHANGED_WITHIN, async || {
        world::fill(cluster).await.map(drop).map_err(|error| error.to_string())
    })
    .await?;
    if cluster.admin().is_some() {
        let (applied, _) = state_hash::of(cluster, node).await?;
        Round::run(cluster, node, &format!("team{applied}")).await?;
    }
    let paused = load.pause().await;
    let hash = state_hash::wait_until_equal(cluster).await?;
    drop(paused);
    eprintln!(
        "{} runs {} after {:.1?}, state {}",
        cluster.nodes()[node].name,
        program.display(),
        started.elapsed(),
        &hash[..12]
    );
    Ok(())
}

/// The released version must refuse to start, name the version to install, and leave the data folder unchanged.
async fn check_refused_downgrade(
    cluster: &mut Cluster,
    load: &Load,
    node: usize,
    released: &Path,
    current: &Path,
) -> Result<()> {
    let version = tool::run(ENDS_WITHIN, &current.display().to_string(), &["--version"]).await?;
    let version = version.split_whitespace().last().ok_or("no version")?.to_owned();
    load.exclude(Some(node));
    cluster.terminate(node).await?;
    let data = cluster.nodes()[node].data.clone();
    let (before, logs) = (checksums(&data)?, cluster.logs(node)?.len());
    cluster.replace_program(node, released);
    cluster.restart(node)?;
    let code = cluster.wait_ended(node, ENDS_WITHIN).await?;
    let output = cluster.logs(node)?.split_off(logs);
    assert!(code.is_some_and(|code| code != 0), "it ended with {code:?}: {output}");
    assert!(output.contains(&version), "it does not name version {version}: {output}");
    assert_eq!(before, checksums(&data)?, "the refused version has changed the folder");
    cluster.replace_program(node, current);
    cluster.restart(node)?;
    cluster.wait_writable(node).await?;
    load.exclude(None);
    Ok(())
}

/// Digests of the files in a data folder, without the lock and the output of the process.
fn checksums(data: &Path) -> Result<BTreeMap<PathBuf, Digest>> {
    let (mut files, mut folders) = (BTreeMap::new(), vec![data.to_owned()]);
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(folder)? {
            let path = entry?.path();
            let is_output = path.parent() == Some(data) && path.extension().is_some_and(|ending| ending == "log");
            if path.is_dir() {
                folders.push(path);
            } else if !is_output && path.file_name().is_some_and(|name| name != "lock") {
                let digest = Digest::sha256_of(&std::fs::read(&path)?);
                files.insert(path, digest);
            }
        }
    }
    Ok(files)
}
