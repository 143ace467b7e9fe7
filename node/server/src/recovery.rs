//! Recoveries from a lost majority, as far as they change the data folder: the node begins a new epoch, or follows a
//! member that has begun one.
//!
//! Only a start can open other data. So the node stores its task in `recovery.json` and restarts. The file exists until
//! the folder is ready, and each start continues with it.

use crate::folder_history::MemberAnswers;
use futures::future::join_all;
use portolan_api::StartProgress;
use portolan_config::config::NodeConfig;
use portolan_consensus::{
    Consensus, ContestStep, EpochContest, GIVEN_UP_FILE, RecoveryTask, folder_before, give_up_folder,
    read_stopped_node, recover_folder, reported_epochs, stopped_log_end,
};
use portolan_keyring::LostSettings;
use portolan_meta::command::{Command, RecoveryCommand};
use portolan_meta::id::NodeId;
use portolan_meta::keyring::{KeyringRow, keyring};
use portolan_meta::recovery::{GivenUpLog, uncompared};
use portolan_meta::row::GivenUpFolder;
use portolan_peer::{HelloCall, Member, PeerIdentity, Peers};
use portolan_process::error::CommandError;
use portolan_process::setup::{KnownMember, NodeSetup, SetupTask};
use portolan_registry::NodeRestart;
use portolan_store::{FolderIdentity, StoreConfig};
use std::io;
use std::path::Path;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

const FILE: &str = "recovery.json";
/// Pause before the other members are asked again.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// How long a starting member is asked again. It may have begun an epoch, which it reports once its state is open.
const STARTING_PATIENCE: Duration = Duration::from_secs(5);
/// Time limit for the question whether a member has a leader.
const PING_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the error that restarts this node. The next start begins with the task, if there is one.
pub(crate) fn restart_with(task: Option<&RecoveryTask>, data_dir: &Path, restart: NodeRestart) -> CommandError {
    match task.map_or(Ok(()), |task| save(task, data_dir)) {
        Ok(()) => CommandError::Restart(restart),
        Err(error) => CommandError::file(data_dir.join(FILE))(error),
    }
}

fn save(task: &RecoveryTask, data_dir: &Path) -> io::Result<()> {
    portolan_durable::replace_json(&data_dir.join(FILE), task)
}

fn load(data_dir: &Path) -> io::Result<Option<RecoveryTask>> {
    portolan_durable::load_json(&data_dir.join(FILE))
}

/// Completes the task that an earlier process of this node has left, if there is one. Call this before the data folder
/// is opened, but after other members can ask this node for its epoch.
///
/// # Errors
/// The folder cannot be changed, or a stop is requested. The next start continues then.
pub(crate) async fn resume(
    (config, config_path): (&NodeConfig, &Path),
    folder: &FolderIdentity,
    peers: &Peers,
    progress: &StartProgress,
    stop: &CancellationToken,
) -> Result<(), CommandError> {
    let data_dir = config.node.data_dir.as_path();
    let file_error = || CommandError::file(data_dir.join(FILE));
    let Some(task) = load(data_dir).map_err(file_error())? else { return Ok(()) };
    progress.set("recovering the cluster", "");
    if let RecoveryTask::Found { epoch, is_decided, .. } = task {
        peers.announce_epoch(epoch);
        if is_decided {
            // The folder may lack its log until this is complete.
            change_folder(task.clone(), (config, config_path), folder.node_id).await?;
        }
    }
    let call = HelloCall { name: config.node.name.clone(), storage_uuid: Some(folder.storage_uuid.clone()) };
    let agreed = stop.run_until_cancelled(agree(task, (&folder.cluster_id, &call), peers, progress)).await;
    if let Some(task) = agreed.ok_or(CommandError::Interrupted)? {
        save(&task, data_dir).map_err(file_error())?;
        change_folder(task, (config, config_path), folder.node_id).await?;
    }
    portolan_durable::remove(&data_dir.join(FILE)).map_err(file_error())
}

/// Asks the other members whether one of them recovers the cluster as well. Returns what this node has to do, or `None`
/// if it leaves the recovery to a member that has not begun yet, and follows later, or if the lost majority is back.
async fn agree(
    task: RecoveryTask,
    (cluster_id, call): (&str, &HelloCall),
    peers: &Peers,
    progress: &StartProgress,
) -> Option<RecoveryTask> {
    let RecoveryTask::Found { epoch, before, others, voters, is_decided } = task else { return Some(task) };
    let mut contest = EpochContest::new(before, epoch, voters.clone());
    let step = loop {
        let reported = reported_epochs(peers, (cluster_id, call), &others, STARTING_PATIENCE).await;
        match contest.next(reported, Instant::now()) {
            ContestStep::Wait { rival } if !is_decided => {
                progress.set(format!("waiting for {rival}, which recovers the cluster as well"), "");
                sleep(RETRY_PAUSE).await;
            }
            step => break step,
        }
    };
    match step {
        ContestStep::GiveUp { to } if !is_decided => {
            tracing::warn!(member = to, "another member recovers the cluster, so this node does not");
            peers.announce_epoch(0);
            None
        }
        ContestStep::Cancel if !is_decided => {
            tracing::warn!("a majority of the voters has returned, so this node does not recover the cluster");
            peers.announce_epoch(0);
            None
        }
        ContestStep::Follow { node, epoch } => {
            tracing::warn!(member = node, epoch, "another member has recovered the cluster, so this node follows it");
            peers.announce_epoch(0);
            Some(RecoveryTask::Follow { epoch, others })
        }
        ContestStep::Begin | ContestStep::Cancel | ContestStep::Wait { .. } | ContestStep::GiveUp { .. } => {
            tracing::warn!(epoch, "this node continues the cluster without the other members, until they follow");
            Some(RecoveryTask::Found { epoch, before, others, voters, is_decided: true })
        }
    }
}

/// Changes the data folder. After an error or a crash, a repetition continues.
async fn change_folder(
    task: RecoveryTask,
    (config, config_path): (&NodeConfig, &Path),
    node: NodeId,
) -> Result<(), CommandError> {
    let (data_dir, storage) = (config.node.data_dir.clone(), config.storage.clone());
    let config_path = config_path.to_owned();
    let changed = tokio::task::spawn_blocking(move || match task {
        RecoveryTask::Found { epoch, .. } => recover_folder(&data_dir, &storage, node, epoch),
        RecoveryTask::Follow { epoch, others } => {
            keep_encryption(&data_dir, &storage)?;
            describe_given_up(&data_dir, &storage, GivenUpFolder { node, epoch })?;
            give_up_folder(&data_dir, &storage, epoch)?;
            // From now on this is a member that has never started.
            NodeSetup { config: config_path, task: SetupTask::Join { epoch, members: others } }.save(&data_dir)
        }
    });
    let changed = changed.await.map_err(CommandError::start("recovering the cluster"))?;
    changed.map_err(CommandError::start("recovering the cluster"))
}

/// Saves the end of the log that this node is about to give up. A repetition keeps the file, because the log may have
/// moved since.
fn describe_given_up(data_dir: &Path, storage: &StoreConfig, folder: GivenUpFolder) -> io::Result<()> {
    let before = folder_before(data_dir, folder.epoch);
    let path = before.join(GIVEN_UP_FILE);
    if path.try_exists()? {
        return Ok(());
    }

    // A damaged log must not keep the node from following. The status then asks for a comparison.
    let end = stopped_log_end(data_dir, storage).ok().flatten();
    std::fs::create_dir_all(&before)?;
    portolan_durable::replace_json(&path, &GivenUpLog { folder, end })
}

/// Returns the command that spares the operator a comparison, if the latest recovery has kept all that this node had.
pub(crate) fn needless_comparison(consensus: &Consensus, data_dir: &Path) -> io::Result<Option<Command>> {
    let folder = GivenUpFolder { node: consensus.node(), epoch: consensus.status().epoch };
    if !consensus.local().read(uncompared).map_err(io::Error::other)?.contains(&folder) {
        return Ok(None);
    }

    let path = folder_before(data_dir, folder.epoch).join(GIVEN_UP_FILE);
    let Some(log) = portolan_durable::load_json::<GivenUpLog>(&path)? else { return Ok(None) };
    let is_recovered = consensus.local().read(|view| log.is_recovered(view)).map_err(io::Error::other)?;
    Ok(is_recovered.then_some(Command::Recovery(RecoveryCommand::RecordComparison(folder))))
}

/// Saves the settings of encryption at rest, which the recovered cluster may have missed. A repetition finds no state.
fn keep_encryption(data_dir: &Path, storage: &StoreConfig) -> io::Result<()> {
    if !data_dir.join("state").exists() {
        return Ok(());
    }
    match read_stopped_node(data_dir, storage, keyring) {
        Ok(Ok(KeyringRow { encryption: Some(settings), .. })) => LostSettings::of(data_dir).save(&settings),
        Ok(Ok(_)) => Ok(()),
        // A damaged state must not keep the node from following.
        _ => {
            tracing::warn!(
                "cannot read the settings of encryption at rest; check `portolan cluster encryption status`"
            );
            Ok(())
        }
    }
}

/// Lets this node follow if other members have recovered the cluster without it, unless a member of its own epoch has a
/// leader: the recovery may have been a mistake, so an operator has to decide then.
///
/// # Errors
/// The node has to restart.
pub(crate) async fn follow_later_epoch(
    data_dir: &Path,
    (answers, others): (&MemberAnswers, &[KnownMember]),
    identity: &PeerIdentity,
    peers: &Peers,
) -> Result<(), CommandError> {
    let Some(epoch) = answers.later_epoch(identity) else { return Ok(()) };
    if let Some(member) = led_member(answers, others, identity, peers).await {
        tracing::warn!(epoch, member, "other members have recovered the cluster, but this one still has a leader");
        return Ok(());
    }
    tracing::warn!(epoch, "other members have recovered the cluster without this node, so it follows them");
    let task = RecoveryTask::Follow { epoch, others: others.to_vec() };
    Err(restart_with(Some(&task), data_dir, NodeRestart { is_abrupt: false, silence: Duration::ZERO }))
}

/// Returns the name of a member in the epoch of this node that knows a leader, even if that is this node: it may have
/// led until its restart.
async fn led_member(
    answers: &MemberAnswers,
    others: &[KnownMember],
    identity: &PeerIdentity,
    peers: &Peers,
) -> Option<String> {
    let address = |name: &str| others.iter().find(|other| other.name == name).map(|other| other.address.clone());
    let known = answers.of_epoch(identity).filter_map(|(name, node)| {
        let (region, zone) = (String::new(), String::new());
        Some(Member { node, name: name.to_owned(), region, zone, address: address(name)? })
    });
    let known: Vec<Member> = known.collect();
    // Consensus sets all members later.
    peers.set_members(known.clone());
    let asked = known.into_iter().map(|member| async move {
        let reply = peers.ping(member.node, PING_TIMEOUT).await.ok()?;
        reply.leader.map(|_| member.name)
    });
    join_all(asked).await.into_iter().flatten().next()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::{CommandError, Duration, KnownMember, NodeRestart, RecoveryTask, load, restart_with};
    use portolan_consensus::OtherVoters;

    #[test]
    fn the_next_start_continues_with_the_task() {
        let folder = tempfile::tempdir().unwrap();
        let restart = NodeRestart { is_abrupt: false, silence: Duration::ZERO };
        assert!(matches!(restart_with(None, folder.path(), restart), CommandError::Restart(_)));
        assert_eq!(load(folder.path()).unwrap(), None);
        let others = vec![KnownMember { name: "eu-1".to_owned(), address: "10.0.0.1:7000".to_owned() }];
        let voters = OtherVoters { names: ["eu-1".to_owned()].into(), needed: 1 };
        for task in [
            RecoveryTask::Found { epoch: 8, before: 4, others: others.clone(), voters, is_decided: true },
            RecoveryTask::Follow { epoch: 8, others },
        ] {
            assert!(matches!(restart_with(Some(&task), folder.path(), restart), CommandError::Restart(_)));
            assert_eq!(load(folder.path()).unwrap(), Some(task));
        }
        let missing = folder.path().join("missing");
        let task = RecoveryTask::Follow { epoch: 8, others: Vec::new() };
        assert!(matches!(restart_with(Some(&task), &missing, restart), CommandError::File { .. }));
    }
}
