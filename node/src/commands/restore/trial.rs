//! A trial of a backup: restores a cluster in a temporary folder, and pulls images from it.

use super::cluster::restore_cluster;
use super::keys::RestoreSource;
use super::metadata::SampledImage;
use crate::commands::backup::error::BackupError;
use crate::commands::backup::keys::CommandKeys;
use crate::commands::local_cluster::log_tail;
use crate::commands::new_node::NewNode;
use clap::Parser;
use portolan_backup::BackupTarget;
use portolan_cli::cli::RestoreArgs;
use portolan_cli::client::NodeClient;
use portolan_keyring::{MasterKey, MasterKeys};
use portolan_oci::{Digest, Hasher};
use portolan_process::error::CommandError;
use serde::Serialize;
use std::ffi::OsString;
use std::fs::{DirBuilder, File};
use std::io;
use std::iter;
use std::net::TcpListener;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};
use tokio::process::{Child, Command};
use tokio::time::sleep;
use ulid::Ulid;

/// Time limit for the start of the restored node.
const READY_WITHIN: Duration = Duration::from_secs(120);
/// Interval between two looks at it.
const POLL: Duration = Duration::from_millis(200);
/// How often the removal of the folder is repeated. After an interruption, the last writes may still create files.
const REMOVAL_REPETITIONS: usize = 5;
/// Lines of its log in an error.
const LOG_LINES: usize = 20;
/// Variables of this machine that are for other nodes.
const FOREIGN_VARIABLES: [&str; 2] = ["PORTOLAN_", "OTEL_"];
/// Variable with the master key of the trial. No file has that key, so the blobs of a killed trial stay unreadable.
const KEY_VARIABLE: &str = "TRIAL_MASTER_KEY";

#[derive(Debug, Serialize)]
pub(crate) struct TrialResult {
    /// Number of tags in the restored cluster.
    pub(crate) tags: usize,
    /// Images that were pulled.
    pub(crate) pulled: Vec<String>,
    /// Images that could not be pulled, with the reasons.
    pub(crate) failed: Vec<String>,
}

/// Restores the latest moment of a target, with the blobs of some images, and pulls these. Removes everything
/// afterwards.
///
/// # Errors
/// The restoration failed, or the restored node does not start.
pub(crate) async fn try_restore(target: &BackupTarget, sample: usize) -> Result<TrialResult, BackupError> {
    Box::pin(run_trial(target, sample)).await.map_err(|error| BackupError::Trial(Box::new(error)))
}

async fn run_trial(target: &BackupTarget, sample: usize) -> Result<TrialResult, CommandError> {
    let folder = TrialFolder::create()?;
    let args = arguments(target.place(), &folder.0).map_err(CommandError::file(&folder.0))?;
    let node = NewNode::prepare(&args.node, true)?;
    let master_key = MasterKey::generate().export();
    let masters = MasterKeys::parse(master_key.as_bytes()).expect("an exported key is valid");
    let source = RestoreSource { target: target.clone(), keys: CommandKeys { masters, ..CommandKeys::default() } };
    let data = restore_cluster(&args, &source, &node, Some(sample)).await?.data;
    // The process of the node locks the folder.
    drop(node);
    let log = folder.0.join("node.log");
    let mut process = start(&args.node.config_file(), &log, &master_key).map_err(CommandError::file(&log))?;
    wait_ready(&args.node.ops.to_string(), &mut process, &log).await?;
    let client = NodeClient::new(&args.node.public.to_string())?;
    let mut result = TrialResult { tags: data.tags, pulled: Vec::new(), failed: Vec::new() };
    for image in &data.sample {
        let name = format!("{}:{}", image.repo, image.tag);
        match pull(&client, image).await {
            Ok(()) => result.pulled.push(name),
            Err(reason) => result.failed.push(format!("{name}: {reason}")),
        }
    }
    process.kill().await.map_err(CommandError::file(&folder.0))?;
    Ok(result)
}

/// A temporary folder, which is removed at the end.
struct TrialFolder(PathBuf);

impl TrialFolder {
    fn create() -> Result<Self, CommandError> {
        let path = std::env::temp_dir().join(format!("portolan-trial-{}", Ulid::generate()));
        DirBuilder::new().mode(0o700).create(&path).map_err(CommandError::file(&path))?;
        Ok(Self(path))
    }
}

impl Drop for TrialFolder {
    fn drop(&mut self) {
        let mut repetitions = 0..REMOVAL_REPETITIONS;
        while let Err(error) = std::fs::remove_dir_all(&self.0) {
            if repetitions.next().is_none() {
                eprintln!("portolan: cannot remove {}: {error}", self.0.display());
                return;
            }
            std::thread::sleep(POLL);
        }
    }
}

/// The arguments of `portolan restore`, without its name.
#[derive(Parser)]
struct TrialCommand {
    #[command(flatten)]
    args: RestoreArgs,
}

/// What an operator would give for a node on free ports of this machine.
fn arguments(place: &str, folder: &Path) -> io::Result<RestoreArgs> {
    let listeners = (0..3).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<io::Result<Vec<_>>>()?;
    let mut line: Vec<OsString> =
        ["restore", place, "--no-service", "--name", "trial", "--dir"].map(OsString::from).into();
    line.push(folder.into());
    for (option, listener) in ["--public", "--peer-address", "--ops"].into_iter().zip(&listeners) {
        line.push(option.into());
        line.push(listener.local_addr()?.to_string().into());
    }
    line.extend(["--key-command".into(), format!("echo ${KEY_VARIABLE}").into()]);
    TrialCommand::try_parse_from(line).map(|command| command.args).map_err(io::Error::other)
}

fn start(config: &Path, log: &Path, master_key: &str) -> io::Result<Child> {
    let output = File::create(log)?;
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["serve", "--stop-on-stdin-eof", "--config"]).arg(config).kill_on_drop(true);
    // The end of this pipe shows the node that this process is gone.
    command.stdin(Stdio::piped()).stdout(output.try_clone()?).stderr(output);
    // They could lead the node to the data of another one.
    for (name, _) in std::env::vars_os() {
        if FOREIGN_VARIABLES.iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            command.env_remove(name);
        }
    }
    command.env(KEY_VARIABLE, master_key).spawn()
}

async fn wait_ready(ops: &str, process: &mut Child, log: &Path) -> Result<(), CommandError> {
    let (client, began) = (NodeClient::new(ops)?, Instant::now());
    loop {
        let Err(waiting) = client.get("/readyz").await else { return Ok(()) };
        if let Some(status) = process.try_wait().map_err(CommandError::file(log))? {
            let (name, tail) = ("the restored node".to_owned(), log_tail(log, LOG_LINES));
            return Err(CommandError::ChildExited { name, status: status.to_string(), log: log.to_owned(), tail });
        }
        if began.elapsed() > READY_WITHIN {
            return Err(CommandError::NotReady { after: READY_WITHIN, waiting: waiting.to_string() });
        }
        sleep(POLL).await;
    }
}

/// Pulls an image, and verifies all bytes.
async fn pull(client: &NodeClient, image: &SampledImage) -> Result<(), String> {
    let SampledImage { repo, tag, digest, blobs } = image;
    let manifest = (format!("/v2/{repo}/manifests/{tag}"), *digest);
    let blobs = blobs.iter().map(|blob| (format!("/v2/{repo}/blobs/{blob}?redirect=false"), *blob));
    for (path, digest) in iter::once(manifest).chain(blobs) {
        let found = hash(client, &path, &digest).await?;
        if found != digest {
            return Err(format!("{path} has the digest {found}"));
        }
    }
    Ok(())
}

async fn hash(client: &NodeClient, path: &str, expected: &Digest) -> Result<Digest, String> {
    let mut body = client.download(path, 0).await.map_err(|error| error.to_string())?;
    let mut hasher = Hasher::new(expected.algorithm());
    while let Some(piece) = body.next().await {
        hasher.update(&piece.map_err(|error| error.to_string())?);
    }
    Ok(hasher.finish())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{Path, arguments};

    #[test]
    fn a_trial_has_addresses_and_files_of_its_own() {
        let args = arguments("s3://b/p", Path::new("/tmp/trial")).unwrap();
        assert_eq!(args.node.data_dir(), Path::new("/tmp/trial"));
        assert!(args.node.public.ip().is_loopback() && args.node.ops.ip().is_loopback() && args.node.no_service);
        assert!(args.node.peer_address.is_some_and(|address| address.starts_with("127.0.0.1:")));
    }
}
