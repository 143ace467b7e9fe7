//! Loads the metadata of the nearest node at the first start of a new one, and reports the progress.

use crate::members::known_members;
use crate::net::PeerNetwork;
use portolan_api::StartProgress;
use portolan_config::config::NodeConfig;
use portolan_consensus::{PreloadConfig, PreloadError, PreloadResult, PreloadStep, StatePreload};
use portolan_peer::PeerIdentity;
use portolan_process::error::CommandError;
use portolan_process::setup::NodeSetup;
use portolan_store::{DataDir, PreloadFolder};
use portolan_units::rounded;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::time::{Instant, interval};
use tokio_util::sync::CancellationToken;

/// Age up to which a cluster is still being created. It has nothing to load, and its first node waits for the answers
/// of the others, which must not be late.
const CREATION_TIME: Duration = Duration::from_secs(10);
/// Interval at which the ports report new progress.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which the log repeats the progress.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Loads the state of another node, if this node has never taken part in Raft. Call this before the data folder is
/// opened. Without a member list, `setup` has the addresses of the other nodes.
///
/// # Errors
/// Fails if the state cannot be stored, or a stop is requested. The next start continues then.
pub(crate) async fn load_state(
    config: &NodeConfig,
    (folder, setup): (&DataDir, Option<&NodeSetup>),
    net: &PeerNetwork,
    identity: PeerIdentity,
    progress: &StartProgress,
    stop: &CancellationToken,
) -> Result<(), CommandError> {
    if is_due(folder, &identity, SystemTime::now()) {
        folder.check_complete().map_err(CommandError::start("checking the data folder"))?;
        let preload = StatePreload::new(Arc::clone(&net.peers), preload_config(config, (folder, setup), &identity));
        net.identify(identity);
        let result = stop.run_until_cancelled(run(&preload, progress)).await.ok_or(CommandError::Interrupted)?;
        match result.map_err(CommandError::start("loading the metadata"))? {
            PreloadResult::Loaded { source, applied, bytes } => {
                tracing::info!(source, applied, bytes, "loaded the metadata of another node");
            }
            PreloadResult::NoSource => {
                tracing::info!("no node can share its metadata directly; the leader will send it");
            }
            PreloadResult::NotNeeded => {}
        }
    }
    progress.set("opening the data folder", "");
    Ok(())
}

/// Whether this is the first start in an existing cluster, or an earlier one was interrupted before it had the whole
/// state. A node that has taken part in Raft must never load a state, because it would hide that its log is lost.
fn is_due(folder: &DataDir, identity: &PeerIdentity, now: SystemTime) -> bool {
    let is_being_created =
        ulid::Ulid::from_string(&identity.cluster_id).is_ok_and(|id| id.datetime() + CREATION_TIME > now);
    let is_first_start = identity.incarnation == 1 && !folder.holds_metadata();
    PreloadFolder::exists(folder.path()) || (is_first_start && !is_being_created)
}

fn preload_config(
    config: &NodeConfig,
    (folder, setup): (&DataDir, Option<&NodeSetup>),
    identity: &PeerIdentity,
) -> PreloadConfig {
    let others = known_members(&config.members, &config.node.name, setup);
    let mut addresses: Vec<String> = others.into_iter().map(|member| member.address).collect();
    // The first node of a cluster has nobody to wait for.
    if !addresses.is_empty() {
        addresses.extend_from_slice(&config.peer.limits.seeds);
    }
    PreloadConfig {
        data_dir: folder.path().to_owned(),
        storage: config.storage.clone(),
        name: config.node.name.clone(),
        region: config.node.region.clone(),
        cluster_id: identity.cluster_id.clone(),
        addresses,
    }
}

async fn run(preload: &StatePreload, progress: &StartProgress) -> Result<PreloadResult, PreloadError> {
    let mut running = preload.run();
    let mut ticks = interval(REPORT_INTERVAL);
    let mut log_at = Instant::now() + LOG_INTERVAL;
    loop {
        tokio::select! {
            biased;
            result = &mut running => return result,
            _ = ticks.tick() => {}
        }
        let (summary, details) = describe(&preload.step());
        if Instant::now() >= log_at {
            tracing::info!(details, "{summary}");
            log_at = Instant::now() + LOG_INTERVAL;
        }
        progress.set(summary, details);
    }
}

/// Describes a step: for everybody, and the details for operators.
fn describe(step: &PreloadStep) -> (String, String) {
    match step {
        PreloadStep::FindingSource => ("looking for a node that can share its metadata".to_owned(), String::new()),
        PreloadStep::WaitingForCheckpoint { source } => {
            ("loading the metadata".to_owned(), format!("{source} is creating a checkpoint"))
        }
        PreloadStep::Loading(loading) => {
            let size = |bytes: u64| rounded::size(bytes as f64);
            let time_left = loading.time_left().map(|time| format!(", {} left", rounded::duration(time)));
            let summary = format!(
                "loading the metadata: {} of {}{}",
                size(loading.loaded_bytes),
                size(loading.total_bytes),
                time_left.unwrap_or_default()
            );
            (summary, format!("from {}, {}/s", loading.source, size(loading.bytes_per_second)))
        }
        PreloadStep::Installing => ("installing the loaded metadata".to_owned(), String::new()),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::{DataDir, Duration, PeerIdentity, PreloadFolder, PreloadStep, SystemTime, describe, is_due};
    use portolan_consensus::PreloadProgress;
    use portolan_meta::id::NodeId;
    use portolan_peer::FolderHistory;

    fn identity(cluster_id: &str, incarnation: u64) -> PeerIdentity {
        PeerIdentity {
            cluster_id: cluster_id.to_owned(),
            epoch: 0,
            node: NodeId(4),
            storage_uuid: String::new(),
            incarnation,
            boot: String::new(),
            past: FolderHistory::default(),
        }
    }

    #[test]
    fn only_a_node_that_has_never_taken_part_in_raft_loads_a_state() {
        let root = tempfile::tempdir().unwrap();
        let folder = DataDir::lock(root.path()).unwrap();
        let cluster = ulid::Ulid::generate().to_string();
        let now = SystemTime::now();
        let later = now + Duration::from_secs(60);
        assert!(is_due(&folder, &identity(&cluster, 1), later));
        assert!(!is_due(&folder, &identity(&cluster, 1), now), "a cluster that is being created has no state");
        assert!(!is_due(&folder, &identity(&cluster, 2), later), "the metadata of an earlier start may be lost");
        drop(PreloadFolder::open(root.path()).unwrap());
        assert!(is_due(&folder, &identity(&cluster, 2), later), "an interrupted load must continue");
        PreloadFolder::remove(root.path()).unwrap();
        std::fs::create_dir(root.path().join("raft")).unwrap();
        assert!(!is_due(&folder, &identity(&cluster, 1), later));
    }

    #[test]
    fn the_progress_has_an_estimated_end() {
        let loading = |bytes_per_second| {
            describe(&PreloadStep::Loading(PreloadProgress {
                source: "eu-1".to_owned(),
                loaded_bytes: 1_900_000_000,
                total_bytes: 2_400_000_000,
                bytes_per_second,
            }))
        };
        let (summary, details) = loading(85_000_000);
        assert_eq!(summary, "loading the metadata: 1.9 GB of 2.4 GB, 5.0 s left");
        assert_eq!(details, "from eu-1, 85 MB/s");
        assert_eq!(loading(0).0, "loading the metadata: 1.9 GB of 2.4 GB");
    }
}
