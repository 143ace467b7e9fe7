//! Reads the master key at a start, and stops a node that lacks the one of its cluster.

use crate::listeners::NodeTls;
use crate::members::other_members;
use crate::task_group::TaskGroup;
use futures::future::join_all;
use portolan_config::config::NodeConfig;
use portolan_consensus::{Consensus, Freshness, StateView};
use portolan_keyring::Keyring;
use portolan_meta::keyring::keyring;
use portolan_meta::view::View;
use portolan_peer::{HelloCall, IdentityTable, LocalIdentity, Peers};
use portolan_process::error::CommandError;
use portolan_process::setup::{KnownMember, NodeSetup};
use portolan_store::{FolderIdentity, StateDatabase};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Reads the master keys and the data keys. Changes nothing.
///
/// # Errors
/// The source cannot be read.
pub async fn open_keyring(config: &NodeConfig) -> Result<Arc<Keyring>, CommandError> {
    let (source, folder) = (config.master_key.clone(), config.node.data_dir.clone());
    let opened = tokio::task::spawn_blocking(move || source.read().map(|masters| Keyring::load(&folder, masters)));
    let keys = opened.await.map_err(CommandError::start("reading the master key"))??;
    let fingerprints = keys.master_fingerprints().join(", ");
    if !fingerprints.is_empty() {
        tracing::info!(fingerprints, "read the master key from {}", config.master_key);
    }
    Ok(Arc::new(keys))
}

/// The fingerprint of the master key in a state.
pub(crate) fn committed(view: &dyn View) -> Option<String> {
    Some(keyring(view).ok()?.encryption?.master_key)
}

/// Fails if this node has none of the reported master keys. Reports differ while a replacement spreads.
pub(crate) fn require(config: &NodeConfig, keys: &Keyring, reported: &[String]) -> Result<(), CommandError> {
    let missing = reported.first().filter(|_| reported.iter().all(|master| keys.masters().get(master).is_none()));
    missing.map_or(Ok(()), |needed| Err(config.master_key.mismatch(&keys.master_fingerprints(), needed).into()))
}

/// Refuses a data folder that needs another master key, without changing it. Later steps report a damaged folder.
pub(crate) async fn check_folder(config: &NodeConfig, keys: &Keyring, tls: &NodeTls) -> Result<(), CommandError> {
    let folder = &config.node.data_dir;
    let is_suspect = keys.is_empty() || keys.locked_by().is_some();
    let Some(own) = FolderIdentity::load(folder).ok().flatten().filter(|_| is_suspect) else { return Ok(()) };
    let setup = NodeSetup::load(folder).ok().flatten();
    let read = |view: &dyn View| (committed(view), other_members(config, own.node_id, view, setup.as_ref()).ok());
    let (in_state, others) = StateDatabase::inspect(folder, &config.storage, read).unwrap_or_default();
    let Err(error) = require(config, keys, keys.locked_by().or(in_state).as_slice()) else { return Ok(()) };
    // The cluster may have replaced the key while this node was down. Then the node fetches the data keys again.
    let reported = ask_members(config, tls, &own, &others.unwrap_or_default()).await;
    if reported.is_empty() { Err(error) } else { require(config, keys, &reported) }
}

/// The master keys in the states of the members that answer.
async fn ask_members(config: &NodeConfig, tls: &NodeTls, own: &FolderIdentity, others: &[KnownMember]) -> Vec<String> {
    let local = LocalIdentity::unknown();
    let table = IdentityTable::new(Arc::clone(&local));
    let peers = Peers::new(local, table, Arc::new(tls.connector.clone()), config.peer.limits.clone());
    let call = HelloCall { name: config.node.name.clone(), storage_uuid: Some(own.storage_uuid.clone()) };
    let replies = join_all(others.iter().map(|other| peers.hello(&other.address, call.clone(), ANSWER_TIMEOUT))).await;
    let replies = replies.into_iter().flatten().filter(|reply| reply.cluster_id.as_ref() == Some(&own.cluster_id));
    replies.filter_map(|reply| reply.master_key).collect()
}

/// Ends a node that was away when its cluster got a master key, and has never read that key. It could store nothing.
pub(crate) fn watch(background: &mut TaskGroup, config: &NodeConfig, consensus: &Arc<Consensus>, keys: Arc<Keyring>) {
    let (source, consensus, stop) = (config.master_key.clone(), Arc::clone(consensus), background.stop.clone());
    let mismatch = async move {
        let missing = |state: StateView| state.read(committed).filter(|needed| keys.masters().get(needed).is_none());
        loop {
            // A node that catches up passes through replaced keys, so only the newest state decides.
            if missing(consensus.local()).is_some()
                && let Ok(state) =
                    consensus.view(Freshness::Linearizable { deadline: Instant::now() + ANSWER_TIMEOUT }).await
                && let Some(needed) = missing(state)
            {
                return Err(source.mismatch(&keys.master_fingerprints(), &needed).into());
            }
            sleep(CHECK_INTERVAL).await;
        }
    };
    background
        .spawn(async move { ("the master key check", stop.run_until_cancelled(mismatch).await.unwrap_or(Ok(()))) });
}
