//! Compares the history in this node's data folder with the history that other nodes know.
//!
//! A folder that was restored from an older copy (a backup, a snapshot of a virtual machine) lacks the votes and log
//! entries that the node has acknowledged since. With it the node could help to elect a leader that misses acknowledged
//! pushes. So each start has a name, which is durable in the folder before another node sees it. The other nodes
//! remember the newest start of each node and how far it acknowledged the log, and a folder that is behind is refused
//! permanently. One case remains undetected: every node that heard from this one since the copy was made is down during
//! the start, or has lost its own memory.

use futures::future::join_all;
use portolan_config::config::NodeConfig;
use portolan_consensus::{LocalNode, ReportedEpoch, log_position};
use portolan_meta::id::NodeId;
use portolan_meta::level::NEWEST;
use portolan_peer::{
    ExpectedIdentity, FolderHistory, HelloCall, HelloReply, IdentityTable, LogPosition, PeerError, PeerIdentity, Peers,
    Rejection, RejectionKind, check_history,
};
use portolan_process::error::{CommandError, NodeRecovery};
use portolan_process::setup::KnownMember;
use portolan_store::{DataDir, FolderIdentity, RaftLog, StartHistory, StateDatabase};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};
use tokio_util::sync::CancellationToken;

/// Time limit for the answers of other nodes. The nodes that answer in time usually know enough.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// Time limit while this node creates a cluster. All members have answered before, but they open their data folders
/// now. If one answer is missing, the cluster begins at the level of the first release.
const FOUNDING_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause before this node asks a starting node again.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// Key of the peer records in the store of the Raft log.
const PEER_RECORDS: &str = "witnessed";
/// Interval between writes of the peer records. A crash loses newer ones.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

/// The starts that a data folder knows, and its location.
pub(crate) struct LocalFolderHistory {
    node: NodeRecovery,
    data_dir: PathBuf,
    starts: StartHistory,
}

impl LocalFolderHistory {
    /// Reads the starts of a data folder.
    ///
    /// # Errors
    /// Fails if the cluster has refused this folder permanently, or the file cannot be read.
    pub(crate) fn load(config: &NodeConfig, config_path: &Path, folder: &DataDir) -> Result<Self, CommandError> {
        let starts = StartHistory::load(folder.path()).map_err(CommandError::start("reading starts.json"))?;
        let node = NodeRecovery::new(&config.node.name, config_path, !config.members.is_empty());
        let history = Self { node, data_dir: folder.path().to_owned(), starts };
        match &history.starts.refused {
            Some(reason) => Err(history.refusal(reason)),
            None => Ok(history),
        }
    }

    /// Stores the name of a new start, before another node can see it. Returns the identity of this start for as long
    /// as the data folder has neither a log nor a state.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub(crate) fn begin(&mut self, folder: &FolderIdentity, epoch: Option<u64>) -> Result<PeerIdentity, CommandError> {
        let start = ulid::Ulid::generate().to_string();
        let written = self.starts.begin(&self.data_dir, folder.incarnation, &start);
        written.map_err(CommandError::start("writing starts.json"))?;
        Ok(self.first_identity(folder, epoch))
    }

    /// Name of this start, and the names of the starts before it, newest first.
    pub(crate) fn start_names(&self) -> (String, Vec<String>) {
        let mut names = self.starts.starts.values().rev().cloned();
        (names.next().unwrap_or_default(), names.collect())
    }

    /// The identity of this start for other nodes.
    ///
    /// # Errors
    /// Fails if the log or the state cannot be read.
    pub(crate) fn identity(
        &self,
        local: &LocalNode,
        log: &RaftLog,
        state: &StateDatabase,
    ) -> Result<PeerIdentity, CommandError> {
        let (boot, starts) = self.named_starts(local.incarnation);
        let log_position = log_position(log, state).map_err(CommandError::start("reading the log"))?;
        Ok(PeerIdentity {
            cluster_id: local.cluster_id.clone(),
            epoch: local.epoch,
            node: local.id,
            storage_uuid: local.storage_uuid.clone(),
            incarnation: local.incarnation,
            boot,
            past: FolderHistory { starts, log_position: Some(log_position) },
        })
    }

    /// The identity of this start for other nodes, as long as the data folder has neither a log nor a state. Nodes that
    /// know better refuse it.
    fn first_identity(&self, folder: &FolderIdentity, epoch: Option<u64>) -> PeerIdentity {
        let (boot, starts) = self.named_starts(folder.incarnation);
        PeerIdentity {
            cluster_id: folder.cluster_id.clone(),
            epoch: epoch.unwrap_or_default(),
            node: folder.node_id,
            storage_uuid: folder.storage_uuid.clone(),
            incarnation: folder.incarnation,
            boot,
            past: FolderHistory { starts, log_position: Some(LogPosition::default()) },
        }
    }

    /// Name of the start with this incarnation, and the names of the others.
    fn named_starts(&self, incarnation: u64) -> (String, BTreeMap<u64, String>) {
        let mut starts = self.starts.starts.clone();
        (starts.remove(&incarnation).unwrap_or_default(), starts)
    }

    /// Returns the error for a node that the cluster excludes permanently, with instructions for the operator.
    pub(crate) fn exclude(&mut self, rejection: &Rejection) -> CommandError {
        if rejection.kind != RejectionKind::Removed {
            return self.refuse(&rejection.reason);
        }
        // The folder needs no mark: the cluster refuses a removed node at each start.
        CommandError::Removed {
            node: self.node.clone(),
            reason: rejection.reason.clone(),
            data_dir: self.data_dir.clone(),
        }
    }

    /// Marks the folder as refused permanently, and returns the error with instructions for the operator.
    fn refuse(&mut self, reason: &str) -> CommandError {
        if let Err(error) = self.starts.refuse(&self.data_dir, reason) {
            // The other nodes refuse the folder at its next start as well.
            tracing::error!(%error, "cannot mark the data folder as refused");
        }
        self.refusal(reason)
    }

    fn refusal(&self, reason: &str) -> CommandError {
        CommandError::FolderRefused {
            data_dir: self.data_dir.clone(),
            node: self.node.clone(),
            reason: reason.to_owned(),
        }
    }
}

/// Answers of the other members, which this node collects before it takes part in Raft.
#[derive(Debug, Default)]
pub(crate) struct MemberAnswers {
    answers: BTreeMap<String, HelloReply>,
    members: usize,
}

impl MemberAnswers {
    /// Asks the other members concurrently, and repeats the question for members that are still starting. `name` is the
    /// name of this node. `creates_cluster`: whether no cluster exists yet.
    pub(crate) async fn gather(
        name: &str,
        others: &[KnownMember],
        peers: &Peers,
        identity: &PeerIdentity,
        creates_cluster: bool,
    ) -> Self {
        let deadline = Instant::now() + if creates_cluster { FOUNDING_TIMEOUT } else { ANSWER_TIMEOUT };
        let call = HelloCall { name: name.to_owned(), storage_uuid: Some(identity.storage_uuid.clone()) };
        let calls = others.iter().map(|member| {
            let call = call.clone();
            async move { Some((member.name.clone(), ask(peers, &member.address, call, deadline).await?)) }
        });
        let answers = join_all(calls).await.into_iter().flatten().collect();
        Self { answers, members: others.len() + 1 }
    }

    /// Why this folder must not take part in Raft, if a member knows a newer history of the node.
    pub(crate) fn rejection(&self, identity: &PeerIdentity) -> Option<Rejection> {
        // A recovery has replaced the log that members of an earlier epoch remember. A planned epoch hides theirs.
        let is_current = |reply: &HelloReply| {
            ReportedEpoch::from_number(reply.epoch).begun().is_some_and(|epoch| epoch >= identity.epoch)
        };
        let known = self.of_cluster(identity).filter(|(_, reply)| is_current(reply));
        let rejections = known.filter_map(|(_, reply)| check_history(reply.known.as_ref()?, identity).err());
        // Another storage id under this node's id is not an older copy. The cluster refuses such a start, but the
        // folder may be valid elsewhere and must not be marked.
        rejections.into_iter().find(|rejection| rejection.kind == RejectionKind::Incarnation)
    }

    /// Returns the latest epoch that other members have begun without this node.
    pub(crate) fn later_epoch(&self, identity: &PeerIdentity) -> Option<u64> {
        let begun = self.of_cluster(identity).filter_map(|(_, reply)| ReportedEpoch::from_number(reply.epoch).begun());
        begun.filter(|epoch| *epoch > identity.epoch).max()
    }

    /// Returns the members that belong to the epoch of this node, with the names under which it knows them.
    pub(crate) fn of_epoch(&self, identity: &PeerIdentity) -> impl Iterator<Item = (&str, NodeId)> {
        let own = self.of_cluster(identity).filter(move |(_, reply)| reply.epoch == identity.epoch);
        own.filter_map(|(name, reply)| Some((name, reply.node?)))
    }

    fn of_cluster(&self, identity: &PeerIdentity) -> impl Iterator<Item = (&str, &HelloReply)> {
        let all = self.answers.iter().map(|(name, reply)| (name.as_str(), reply));
        all.filter(move |(_, reply)| reply.cluster_id.as_ref() == Some(&identity.cluster_id))
    }

    /// Refuses a folder if most other members belong to another cluster. A single address that leads to another cluster
    /// prevents no start.
    ///
    /// # Errors
    /// Fails if the folder belongs to another cluster.
    pub(crate) fn check_cluster(&self, identity: &PeerIdentity, data_dir: &Path) -> Result<(), CommandError> {
        let mut others: BTreeMap<&String, Vec<&String>> = BTreeMap::new();
        for (name, reply) in &self.answers {
            if let Some(cluster) = reply.cluster_id.as_ref().filter(|cluster| **cluster != identity.cluster_id) {
                others.entry(cluster).or_default().push(name);
            }
        }
        for (other, peers) in others {
            if peers.len() * 2 > self.members - 1 {
                let (data_dir, own) = (data_dir.to_owned(), identity.cluster_id.clone());
                return Err(CommandError::OtherCluster { data_dir, own, peer: peers[0].clone(), other: other.clone() });
            }
            tracing::warn!(
                ?peers,
                cluster = other,
                "some members belong to another cluster; check their peer addresses"
            );
        }
        Ok(())
    }

    /// The level at which a new cluster of these members begins: the highest one that all of them support. 0 stands for
    /// the level of the first release.
    pub(crate) fn founding_level(&self) -> u32 {
        let supported = self.answers.values().map(|reply| reply.newest_level.unwrap_or(0));
        if self.answers.len() + 1 == self.members { supported.fold(NEWEST, u32::min) } else { 0 }
    }
}

/// The answer of one member; `None` if there is none in time.
async fn ask(peers: &Peers, address: &str, call: HelloCall, deadline: Instant) -> Option<HelloReply> {
    loop {
        match peers.hello(address, call.clone(), deadline.saturating_duration_since(Instant::now())).await {
            Ok(reply) => return Some(reply),
            Err(PeerError::Starting) if Instant::now() + RETRY_PAUSE < deadline => sleep(RETRY_PAUSE).await,
            Err(_) => return None,
        }
    }
}

/// Restores the peer records that this node had before it stopped.
///
/// # Errors
/// Fails if the records cannot be read.
pub(crate) fn restore_peer_records(table: &IdentityTable, log: &RaftLog) -> Result<(), CommandError> {
    let Some(bytes) = log.get_meta(PEER_RECORDS).map_err(CommandError::start("reading the peer records"))? else {
        return Ok(());
    };
    let records: BTreeMap<NodeId, ExpectedIdentity> =
        serde_json::from_slice(&bytes).map_err(CommandError::start("reading the peer records"))?;
    table.restore(records);
    Ok(())
}

/// Writes changed peer records to the disk until `stop` is cancelled, and a last time after that.
pub(crate) async fn save_peer_records(table: &IdentityTable, log: &RaftLog, stop: &CancellationToken) {
    let mut ticks = interval(SAVE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut saved = BTreeMap::new();
    loop {
        let ended = stop.run_until_cancelled(ticks.tick()).await.is_none();
        let records = table.known_identities();
        if records != saved {
            let bytes = serde_json::to_vec(&records).expect("numbers and strings always serialize");
            if let Err(error) = log.put_meta(PEER_RECORDS, &bytes, Box::new(|_| {})) {
                tracing::warn!(%error, "cannot save the peer records");
            }
            saved = records;
        }
        if ended {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{
        BTreeMap, ExpectedIdentity, FolderHistory, HelloReply, LogPosition, MemberAnswers, NEWEST, NodeId, Path,
        PeerIdentity, ReportedEpoch,
    };
    use portolan_peer::AcknowledgedPosition;

    fn identity(epoch: u64) -> PeerIdentity {
        PeerIdentity {
            cluster_id: "ours".to_owned(),
            epoch,
            node: NodeId(1),
            storage_uuid: String::new(),
            incarnation: 2,
            boot: String::new(),
            past: FolderHistory { log_position: Some(LogPosition::default()), ..FolderHistory::default() },
        }
    }

    #[test]
    fn a_new_cluster_has_the_highest_level_that_all_members_support() {
        let cases: [(&[Option<u32>], u32); 5] = [
            (&[Some(NEWEST), Some(NEWEST + 1)], NEWEST),
            (&[Some(NEWEST), Some(2)], 2),
            (&[None, Some(2)], 0),
            (&[Some(NEWEST)], 0),
            (&[], 0),
        ];
        for (levels, expected) in cases {
            let reply =
                |newest_level: &Option<u32>| HelloReply { newest_level: *newest_level, ..HelloReply::default() };
            let answers = ["b", "c"].map(str::to_owned).into_iter().zip(levels.iter().map(reply)).collect();
            assert_eq!(MemberAnswers { answers, members: 3 }.founding_level(), expected, "{levels:?}");
        }
    }

    #[test]
    fn only_an_epoch_that_has_begun_is_followed() {
        let reply = |(name, cluster, epoch): (&str, &str, ReportedEpoch)| {
            let cluster_id = Some(cluster.to_owned());
            (name.to_owned(), HelloReply { cluster_id, epoch: epoch.number(), ..HelloReply::default() })
        };
        let answers = [
            ("b", "ours", ReportedEpoch::Begun(2)),
            ("c", "ours", ReportedEpoch::Planned(6)),
            ("d", "other", ReportedEpoch::Begun(8)),
        ];
        let answers = MemberAnswers { answers: answers.map(reply).into(), members: 4 };
        for (own, expected) in [(0, Some(2)), (2, None), (4, None)] {
            assert_eq!(answers.later_epoch(&identity(own)), expected, "epoch {own}");
        }
    }

    #[test]
    fn a_member_of_an_earlier_epoch_cannot_refuse_a_folder() {
        let position = LogPosition { index: 9, term: 9 };
        let known = ExpectedIdentity {
            incarnation: 1,
            kept: Some(AcknowledgedPosition { incarnation: 1, position }),
            ..ExpectedIdentity::default()
        };
        for (own, epoch, is_refused) in [
            (0, ReportedEpoch::Begun(2), true),
            (2, ReportedEpoch::Begun(2), true),
            (4, ReportedEpoch::Begun(2), false),
            (4, ReportedEpoch::Planned(6), false),
        ] {
            let (cluster_id, known) = (Some("ours".to_owned()), Some(known.clone()));
            let reply = HelloReply { cluster_id, epoch: epoch.number(), known, ..HelloReply::default() };
            let answers = MemberAnswers { answers: [("b".to_owned(), reply)].into(), members: 2 };
            assert_eq!(answers.rejection(&identity(own)).is_some(), is_refused, "{epoch:?} for epoch {own}");
        }
    }

    #[test]
    fn a_folder_is_refused_if_most_members_are_in_another_cluster() {
        let identity = identity(0);
        // The cluster of each other member; `None` if the member does not answer.
        for (others, accepted) in [
            (&[Some("ours"), Some("ours")][..], true),
            (&[Some("other"), Some("other")], false),
            (&[Some("other"), Some("ours")], true),
            (&[Some("other"), None], true),
            (&[Some("other"), Some("third")], true),
            (&[Some("other")], false),
            (&[None, None], true),
        ] {
            let reply = |cluster: &str| HelloReply { cluster_id: Some(cluster.to_owned()), ..HelloReply::default() };
            let answers =
                others.iter().enumerate().filter_map(|(at, cluster)| Some((format!("n{at}"), reply((*cluster)?))));
            let answers = MemberAnswers { answers: answers.collect::<BTreeMap<_, _>>(), members: others.len() + 1 };
            assert_eq!(answers.check_cluster(&identity, Path::new("/data")).is_ok(), accepted, "{others:?}");
        }
    }
}
