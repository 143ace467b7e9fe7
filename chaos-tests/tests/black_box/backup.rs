//! `portolan backup`, to a folder and to a bucket, with failures in between.

use crate::operator_cli::{CommandOutput, program, run};
use crate::s3::BucketServer;
use flate2::read::GzDecoder;
use portolan_oci::Digest;
use portolan_test_kit::cluster::{Cluster, Options, PATIENT};
use portolan_test_kit::faulty_server::UploadFault;
use portolan_test_kit::image::Image;
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::{Result, wait};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;

/// Time limit for each step, on a busy machine.
const WITHIN: Duration = Duration::from_secs(90);
const REPO: &str = "team/app";
/// Larger than the parts in which a bucket receives a file.
const LARGE_LAYER: usize = 20_000_000;

/// Variables that would give the tests access to a real bucket.
const AWS_VARIABLES: [&str; 5] =
    ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3"];

/// The target of a backup.
pub(crate) struct Place {
    pub(crate) target: String,
    /// Folder with the files of the target.
    pub(crate) files: PathBuf,
    pub(crate) environment: Vec<(&'static str, String)>,
}

impl Place {
    pub(crate) fn folder(folder: &Path) -> Self {
        Self { target: folder.display().to_string(), files: folder.to_owned(), environment: Vec::new() }
    }

    pub(crate) fn bucket(server: &BucketServer) -> Self {
        Self { target: server.place(), files: server.files(), environment: server.environment() }
    }

    /// `portolan backup` for a node of the cluster.
    pub(crate) fn command(&self, cluster: &Cluster, options: &[&str]) -> Command {
        let node = &cluster.nodes()[0];
        let token = node.data.join("admin.token").display().to_string();
        let line = ["backup", &self.target, "--server", &node.registry, "--token-file", &token];
        let mut command = program(&[&line[..], options].concat());
        // Those of the developer are for other buckets.
        for variable in AWS_VARIABLES {
            command.env_remove(variable);
        }
        command.envs(self.environment.clone());
        command
    }

    pub(crate) async fn back_up(&self, cluster: &Cluster, options: &[&str]) -> Result<CommandOutput> {
        run(self.command(cluster, options)).await
    }

    /// Makes this an existing target of a cluster, as version 0.5 describes one.
    pub(crate) async fn describe_as_released(&self, cluster: &Cluster) -> Result<()> {
        let (_, status) = cluster.request(0, reqwest::Method::GET, "cluster", None).await?;
        let record = json!({"format": 1, "cluster_id": serde_json::from_str::<Value>(&status)?["cluster_id"]});

        std::fs::create_dir_all(&self.files)?;
        Ok(std::fs::write(self.files.join("portolan-backup.json"), record.to_string())?)
    }

    /// Ids of the complete backups.
    pub(crate) fn backups(&self) -> Vec<String> {
        let Ok(folders) = std::fs::read_dir(self.files.join("backups")) else { return Vec::new() };
        let folders = folders.flatten().map(|folder| folder.path());
        let complete = folders.filter(|folder| folder.join("backup.json").exists());
        let mut ids: Vec<String> =
            complete.filter_map(|folder| Some(folder.file_name()?.to_string_lossy().into_owned())).collect();
        ids.sort();
        ids
    }

    /// The blobs in the list of a backup.
    fn listed(&self, id: &str) -> Result<BTreeSet<String>> {
        let mut text = String::new();
        let file = std::fs::File::open(self.files.join("backups").join(id).join("blobs.gz"))?;
        GzDecoder::new(file).read_to_string(&mut text)?;
        Ok(text.lines().filter_map(|line| Some(line.split_once(' ')?.0.to_owned())).collect())
    }

    /// Waits until the stored log has the push of an image.
    pub(crate) async fn wait_logged(&self, image: &Image) -> Result<()> {
        let records = || -> Result<Vec<Value>> {
            let files = std::fs::read_dir(self.files.join("logs"))?.flatten().map(|file| file.path());
            let records = files.filter(|path| path.extension().is_some_and(|ending| ending == "json"));
            records.map(|path| Ok(serde_json::from_slice(&std::fs::read(path)?)?)).collect()
        };
        wait::until("the image in the log", WITHIN, async || {
            let records = records().map_err(|error| error.to_string())?;
            let blobs = records.iter().flat_map(|record| record["blobs"].as_array().into_iter().flatten());
            let found: BTreeSet<String> = blobs.filter_map(|blob| Some(blob["digest"].as_str()?.to_owned())).collect();
            if digests(&[image]).is_subset(&found) { Ok(()) } else { Err(format!("{found:?}")) }
        })
        .await
    }

    /// The blob files, each with its content as its name says.
    pub(crate) fn blobs(&self) -> Result<Vec<(String, PathBuf)>> {
        let mut found = Vec::new();
        for folder in std::fs::read_dir(self.files.join("blobs/sha256"))? {
            for file in std::fs::read_dir(folder?.path())? {
                let path = file?.path();
                let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
                found.push((format!("sha256:{name}"), path));
            }
        }
        for (digest, path) in &found {
            assert_eq!(Digest::sha256_of(&std::fs::read(path)?).to_string(), *digest);
        }
        Ok(found)
    }
}

/// A cluster with one node, which is enough for commands that ask one node.
pub(crate) async fn small_cluster() -> Result<Cluster> {
    let environment = [PATIENT, ("PORTOLAN_REPLICATION_RECLAIM_MS", "500")];
    let environment = environment.map(|(name, value)| (name, value.to_owned())).into();
    Cluster::start(Options { regions: vec!["eu"], environment, ..Options::default() }).await
}

fn digests(images: &[&Image]) -> BTreeSet<String> {
    images.iter().flat_map(|image| image.blobs()).map(|blob| blob.digest.to_string()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_new_blobs_are_copied_to_a_folder_and_to_a_bucket() -> Result<()> {
    let (mut cluster, root) = (small_cluster().await?, tempfile::tempdir()?);
    let server = BucketServer::start(&root.path().join("buckets")).await?;
    let (first, second) = (Image::seeded(1, &[300_000, LARGE_LAYER]), Image::seeded(2, &[100_000]));
    let registry = cluster.registry(0);
    for (place, tags) in
        [(Place::folder(&root.path().join("backup")), ["a1", "a2"]), (Place::bucket(&server), ["b1", "b2"])]
    {
        let repo = format!("team/{}", tags[0]);
        registry.push(&repo, tags[0], &first).await?;
        let began = Instant::now();
        let report = place.back_up(&cluster, &["--json"]).await?.json()?;
        eprintln!("{}: {} bytes in {:?}", place.target, report["new_bytes"], began.elapsed());
        assert_eq!((&report["new_blobs"], &report["missing"]), (&json!(report["blobs"]), &json!([])), "{report}");
        registry.push(&repo, tags[1], &second).await?;
        let report = place.back_up(&cluster, &["--json"]).await?.json()?;
        let is_first = tags[0] == "a1";
        // The second target already got the second image with the first backup.
        assert_eq!(report["new_blobs"], if is_first { 2 } else { 0 }, "{report}");
        let expected = digests(&[&first, &second]);
        assert_eq!(place.blobs()?.into_iter().map(|(digest, _)| digest).collect::<BTreeSet<_>>(), expected);
        let backups = place.backups();
        assert_eq!((backups.len(), place.listed(&backups[1])?), (2, expected));
        assert!(std::fs::read_dir(place.files.join("running"))?.next().is_none(), "no command is running");
    }
    // The same files with `cp`, for comparison.
    let began = Instant::now();
    let copied = Command::new("cp").arg("-r").arg(root.path().join("backup")).arg(root.path().join("copy")).status();
    assert!(copied.await?.success());
    eprintln!("cp -r: {:?}", began.elapsed());
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_survives_a_bucket_that_refuses_stalls_and_cuts_uploads() -> Result<()> {
    let (mut cluster, root) = (small_cluster().await?, tempfile::tempdir()?);
    let server = BucketServer::start(&root.path().join("buckets")).await?;
    let place = Place::bucket(&server);
    for (seed, fault) in
        [(1, UploadFault::Refuse), (2, UploadFault::Stall(Duration::from_secs(2))), (3, UploadFault::Cut)]
    {
        let image = Image::seeded(seed, &[LARGE_LAYER]);
        cluster.registry(0).push(REPO, &format!("v{seed}"), &image).await?;
        // The first uploads describe the target and the command. The next ones have the state and the blobs.
        server.http.inject([UploadFault::None, UploadFault::None, fault, fault, fault]);
        let output = place.back_up(&cluster, &["--json"]).await?;
        if output.code != Some(0) {
            eprintln!("{fault:?}: {}", output.stderr);
            place.back_up(&cluster, &["--json"]).await?.success_output()?;
        }
        let stored: BTreeSet<String> = place.blobs()?.into_iter().map(|(digest, _)| digest).collect();
        assert!(digests(&[&image]).is_subset(&stored), "{fault:?}");
    }
    place.back_up(&cluster, &["--verify"]).await?.success_output()?;
    cluster.stop().await?;
    Ok(())
}

/// Starts a backup, and waits until the upload of its state stalls.
async fn start_stalled(cluster: &Cluster, server: &BucketServer, stall: Duration) -> Result<tokio::process::Child> {
    let place = Place::bucket(server);
    // The description of the target exists. The first upload announces the command.
    server.http.inject([UploadFault::None, UploadFault::Stall(stall)]);
    let uploads =
        |server: &BucketServer| server.http.requests().iter().filter(|line| line.contains("state.gz")).count();
    let before = uploads(server);
    let child = place.command(cluster, &[]).stdout(Stdio::piped()).spawn()?;
    wait::until("the upload of the state", WITHIN, async || {
        if uploads(server) > before { Ok(()) } else { Err("not yet".to_owned()) }
    })
    .await?;
    Ok(child)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_during_which_the_node_or_the_command_dies_is_completed_by_the_next_one() -> Result<()> {
    let (mut cluster, root) = (small_cluster().await?, tempfile::tempdir()?);
    let server = BucketServer::start(&root.path().join("buckets")).await?;
    let place = Place::bucket(&server);
    cluster.registry(0).push(REPO, "v1", &Image::seeded(1, &[100_000])).await?;
    place.back_up(&cluster, &[]).await?.success_output()?;
    let image = Image::seeded(2, &[100_000, 200_000]);
    cluster.registry(0).push(REPO, "v2", &image).await?;

    let mut command = start_stalled(&cluster, &server, Duration::from_secs(5)).await?;
    cluster.kill(0).await?;
    let ended = tokio::time::timeout(WITHIN, command.wait()).await??;
    assert_eq!((ended.code(), place.backups().len()), (Some(1), 1), "there is no second backup");
    cluster.restart(0)?;
    cluster.wait_writable(0).await?;

    let mut command = start_stalled(&cluster, &server, Duration::from_secs(60)).await?;
    command.kill().await?;
    assert_eq!(place.backups().len(), 1, "there is no second backup");

    let report = place.back_up(&cluster, &["--json"]).await?.json()?;
    assert_eq!((&report["new_blobs"], place.backups().len()), (&json!(3), 2), "{report}");
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn images_that_are_deleted_meanwhile_are_in_the_backup_and_purged_ones_are_named() -> Result<()> {
    let (mut cluster, root) = (small_cluster().await?, tempfile::tempdir()?);
    let server = BucketServer::start(&root.path().join("buckets")).await?;
    let place = Place::bucket(&server);
    place.back_up(&cluster, &[]).await?.success_output()?;
    let [deleted, purged] = [1, 2].map(|seed| Image::seeded(seed, &[100_000]));
    let registry = cluster.registry(0);
    registry.push(REPO, "deleted", &deleted).await?;
    registry.push(REPO, "purged", &purged).await?;

    let command = start_stalled(&cluster, &server, Duration::from_secs(15)).await?;
    let node = &cluster.nodes()[0];
    let token = node.data.join("admin.token").display().to_string();
    let remove = async |reference: &str| {
        let options = ["--yes", "--reason", "test", "--server", &node.registry, "--token-file", &token];
        let line = [&["image", "purge", reference][..], &options].concat();
        run(program(&line)).await
    };
    remove(&format!("{REPO}:purged")).await?.success_output()?;
    let path = format!("/v2/{REPO}/manifests/{}", deleted.manifest.digest);
    let response = http_client().delete(format!("http://{}{path}", node.registry)).send().await?;
    assert!(response.status().is_success(), "{}", response.status());

    let output = tokio::time::timeout(WITHIN, command.wait_with_output()).await??;
    let text = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(text.contains(&format!("{REPO}:purged")) && !text.contains(&format!("{REPO}:deleted")), "{text}");
    let stored: BTreeSet<String> = place.blobs()?.into_iter().map(|(digest, _)| digest).collect();
    assert!(digests(&[&deleted]).is_subset(&stored) && stored.is_disjoint(&digests(&[&purged])), "{stored:?}");
    // The next backup does not need them.
    place.back_up(&cluster, &[]).await?.success_output()?;
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_backups_go_with_the_blobs_that_no_other_needs() -> Result<()> {
    let (mut cluster, root) = (small_cluster().await?, tempfile::tempdir()?);
    let place = Place::folder(&root.path().join("backup"));
    let (old, new) = (Image::seeded(1, &[100_000]), Image::seeded(2, &[100_000]));
    let registry = cluster.registry(0);
    registry.push("team/old", "v1", &old).await?;
    place.back_up(&cluster, &[]).await?.success_output()?;
    let node = &cluster.nodes()[0];
    let token = node.data.join("admin.token").display().to_string();
    let purge = ["image", "purge", "team/old:v1", "--yes", "--reason", "test", "--server", &node.registry];
    run(program(&[&purge[..], &["--token-file", &token]].concat())).await?.success_output()?;
    registry.push(REPO, "v1", &new).await?;

    // The old backup is kept, and so is its image.
    place.back_up(&cluster, &["--keep", "1d"]).await?.success_output()?;
    let backups = place.backups();
    let stored = || {
        Ok::<BTreeSet<String>, portolan_test_kit::Error>(place.blobs()?.into_iter().map(|(digest, _)| digest).collect())
    };
    let listed = &place.listed(&backups[0])? | &place.listed(&backups[1])?;
    assert_eq!((backups.len(), stored()?, &listed), (2, digests(&[&old, &new]), &digests(&[&old, &new])));

    place.back_up(&cluster, &["--keep", "1ms"]).await?.success_output()?;
    let backups = place.backups();
    assert_eq!((backups.len(), stored()?), (1, place.listed(&backups[0])?));
    assert_eq!(stored()?, digests(&[&new]));
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_complete_backup_is_not_repeated_because_old_ones_cannot_be_removed() -> Result<()> {
    let (mut cluster, root) = (small_cluster().await?, tempfile::tempdir()?);
    let place = Place::folder(&root.path().join("backup"));
    place.back_up(&cluster, &[]).await?.success_output()?;
    // Its blobs are unknown, so none may be removed.
    let damaged = place.files.join("backups/damaged");
    std::fs::create_dir(&damaged)?;
    std::fs::write(damaged.join("backup.json"), "{")?;
    let mut command = place.command(&cluster, &["--every", "1h", "--keep", "1d"]);
    let mut command = command.stderr(Stdio::piped()).spawn()?;
    let mut errors = BufReader::new(command.stderr.take().ok_or("no standard error")?).lines();
    let line = tokio::time::timeout(WITHIN, errors.next_line()).await??.unwrap_or_default();
    assert!(line.contains("backups/damaged/backup.json") && !line.contains("next attempt"), "{line}");
    command.kill().await?;
    assert_eq!(place.backups().len(), 3, "the damaged one counts");
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_verification_names_a_flipped_byte_and_replaces_the_blob() -> Result<()> {
    let (mut cluster, root) = (small_cluster().await?, tempfile::tempdir()?);
    let place = Place::folder(&root.path().join("backup"));
    cluster.registry(0).push(REPO, "v1", &Image::seeded(1, &[100_000])).await?;
    place.back_up(&cluster, &["--verify"]).await?.success_output()?;
    let (digest, path) = place.blobs()?.pop().ok_or("no blob")?;
    let mut content = std::fs::read(&path)?;
    let middle = content.len() / 2;
    content[middle] ^= 1;
    std::fs::write(&path, content)?;

    let output = place.back_up(&cluster, &["--verify", "--json"]).await?;
    let report: Value = serde_json::from_str(&output.stdout)?;
    let damaged = &report["verified"]["damaged"][0];
    assert!(damaged["path"].as_str().is_some_and(|path| digest.ends_with(path.rsplit('/').next().unwrap_or(path))));
    assert_eq!((output.code, &damaged["replaced"]), (Some(1), &json!(true)), "{report}");
    place.back_up(&cluster, &["--verify"]).await?.success_output()?;

    // A backup without its cluster can be verified, too.
    cluster.stop().await?;
    let output = place.back_up(&cluster, &["--verify"]).await?;
    assert!(output.code == Some(1) && output.stdout.contains("are intact"), "{}{}", output.stdout, output.stderr);
    let state = place.files.join("backups").join(place.backups().pop().ok_or("no backup")?).join("state.gz");
    std::fs::write(&state, &std::fs::read(&state)?[1..])?;
    let output = place.back_up(&cluster, &["--verify"]).await?;
    assert!(output.code == Some(1) && output.stderr.contains("state.gz"), "{}{}", output.stdout, output.stderr);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changes_between_two_backups_are_stored_with_their_blobs() -> Result<()> {
    let (mut cluster, root) = (small_cluster().await?, tempfile::tempdir()?);
    let place = Place::folder(&root.path().join("backup"));
    // As after a power failure, the command starts before the node.
    cluster.kill(0).await?;
    let mut command = place.command(&cluster, &["--every", "10s"]).stderr(Stdio::piped()).spawn()?;
    let mut errors = BufReader::new(command.stderr.take().ok_or("no standard error")?).lines();
    let line = tokio::time::timeout(WITHIN, errors.next_line()).await??.unwrap_or_default();
    assert!(line.contains("next attempt in"), "{line}");
    cluster.restart(0)?;
    cluster.wait_writable(0).await?;
    wait::until(
        "the first backup",
        WITHIN,
        async || {
            if place.backups().is_empty() { Err("none".to_owned()) } else { Ok(()) }
        },
    )
    .await?;
    let image = Image::seeded(1, &[100_000]);
    cluster.registry(0).push(REPO, "v1", &image).await?;
    place.wait_logged(&image).await?;
    let pid = command.id().and_then(|pid| Pid::from_raw(i32::try_from(pid).ok()?)).ok_or("it has ended")?;
    kill_process(pid, Signal::TERM)?;
    let ended = tokio::time::timeout(WITHIN, command.wait()).await??;
    assert_eq!(ended.code(), Some(0));
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_target_belongs_to_one_cluster_and_not_to_a_data_folder() -> Result<()> {
    let (mut cluster, root) = (small_cluster().await?, tempfile::tempdir()?);
    let other = root.path().join("other");
    std::fs::create_dir(&other)?;
    std::fs::write(other.join("portolan-backup.json"), r#"{"format":1,"cluster_id":"01OTHER"}"#)?;
    let data = cluster.nodes()[0].data.join("backup");
    for (folder, message) in [
        (other, "has backups of the cluster 01OTHER"),
        (data, "is in the data folder of a node"),
        (root.path().join("not-mounted/backup"), "mount or create the folder above"),
    ] {
        let output = Place::folder(&folder).back_up(&cluster, &[]).await?;
        assert!(output.code == Some(1) && output.stderr.contains(message), "{:?} {}", output.code, output.stderr);
    }
    let bucket = Place { target: "s3://backups".to_owned(), ..Place::folder(root.path()) };
    let output = bucket.back_up(&cluster, &[]).await?;
    assert!(output.stderr.contains("AWS_ACCESS_KEY_ID"), "{}", output.stderr);
    cluster.stop().await?;
    Ok(())
}
