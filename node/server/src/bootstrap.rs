//! Determines the identity of this node: from its data folder, or by asking the listed members.

use crate::master_key;
use futures::future::join_all;
use portolan_api::StartProgress;
use portolan_config::config::NodeConfig;
use portolan_consensus::ReportedEpoch;
use portolan_keyring::Keyring;
use portolan_meta::id::NodeId;
use portolan_meta::level::NEWEST;
use portolan_meta::query;
use portolan_meta::row::NodeRow;
use portolan_peer::{
    HandlerFuture, HelloCall, HelloHandler, HelloReply, IdentityTable, IdentityVerifier, LocalIdentity, PeerError,
    Peers,
};
use portolan_process::error::CommandError;
use portolan_process::restored_data::remove_before_start;
use portolan_store::{DataDir, FolderIdentity, StateDatabase};
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Time limit for the answer of one member.
const HELLO_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause before this node asks the members again.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Answers the `hello` calls of peers from the moment the port is bound.
pub(crate) struct HelloResponder {
    name: String,
    members: Vec<String>,
    local: Arc<LocalIdentity>,
    /// The cluster of this node and its id, according to its data folder; unset if that belongs to no cluster.
    membership: OnceLock<(String, NodeId)>,
    /// The state with its epoch, once it is open. Until then a member of a cluster only answers that it is starting.
    /// Without the cluster id in the answer, others could create a second cluster. Without the nodes, a node that lost
    /// its data folder could rejoin as if it were new.
    state: OnceLock<(Arc<StateDatabase>, u64)>,
    /// The known starts of the other nodes.
    table: Arc<IdentityTable>,
}

impl HelloResponder {
    /// Creates a responder that knows only the name of this node and its member list.
    pub(crate) fn new(config: &NodeConfig, local: Arc<LocalIdentity>, table: Arc<IdentityTable>) -> Arc<Self> {
        let members = member_names(config);
        let name = config.node.name.clone();
        Arc::new(Self { name, members, local, membership: OnceLock::new(), state: OnceLock::new(), table })
    }

    /// Marks this node as a member of a cluster. Call this as soon as the data folder has an identity, before peers can
    /// ask.
    pub(crate) fn mark_as_member(&self, folder: &FolderIdentity) {
        // A second call changes nothing: the identity of a folder is final.
        let _ = self.membership.set((folder.cluster_id.clone(), folder.node_id));
    }

    /// Provides the state for the answers. Call this once.
    pub(crate) fn set_state(&self, state: Arc<StateDatabase>, epoch: u64) {
        // A second call changes nothing: there is one state per process.
        let _ = self.state.set((state, epoch));
    }

    fn answer(&self, call: &HelloCall) -> Result<HelloReply, PeerError> {
        let (name, members) = (self.name.clone(), self.members.clone());
        let mut reply = HelloReply { name, members, newest_level: Some(NEWEST), ..HelloReply::default() };
        let Some((cluster_id, node)) = self.membership.get() else { return Ok(reply) };
        (reply.cluster_id, reply.node) = (Some(cluster_id.clone()), Some(*node));
        // A node with an empty data folder joins the cluster as it is now.
        let planned = if call.storage_uuid.is_some() { self.local.announced_epoch() } else { 0 };
        let Some((state, epoch)) = self.state.get() else {
            // Two nodes that recover the cluster must notice each other before they open their states.
            reply.epoch = ReportedEpoch::Planned(planned).number();
            return if planned > 0 { Ok(reply) } else { Err(PeerError::Starting) };
        };
        let is_planned = planned > *epoch;
        reply.epoch = if is_planned { ReportedEpoch::Planned(planned).number() } else { *epoch };
        let rows = state.read(query::nodes).map_err(|error| {
            tracing::error!(%error, "cannot read the nodes from the state");
            PeerError::Remote("cannot read the nodes from the state".to_owned())
        })?;
        reply.master_key = state.read(master_key::committed);
        if let Some(row) = caller_row(&rows, call) {
            reply.known_storage_uuid = Some(row.storage_uuid.clone());
            reply.known_node = Some(row.id);
            reply.known = self.table.expected(row.id);
        }
        Ok(reply)
    }
}

impl HelloHandler for HelloResponder {
    fn hello(&self, call: HelloCall) -> HandlerFuture<'_, HelloReply> {
        Box::pin(async move { self.answer(&call) })
    }
}

/// The row of the node that calls. A node that was replaced has another name in the state than in its configuration.
fn caller_row<'a>(rows: &'a [NodeRow], call: &HelloCall) -> Option<&'a NodeRow> {
    let by_folder = rows.iter().find(|row| call.storage_uuid.as_ref() == Some(&row.storage_uuid));
    by_folder.or_else(|| rows.iter().find(|row| row.name == call.name))
}

/// Reads the identity in the data folder and increments the incarnation; `None` if the folder is empty. Also removes
/// what an interrupted restoration has left there.
///
/// # Errors
/// Fails if the folder belongs to another node or is damaged.
pub(crate) fn known_identity(config: &NodeConfig, folder: &DataDir) -> Result<Option<FolderIdentity>, CommandError> {
    let (listed, data_dir) = (config.listed_id(), || folder.path().to_owned());
    let known = FolderIdentity::load(folder.path()).map_err(CommandError::start("reading identity.json"))?;
    remove_before_start(folder.path(), known.is_some());
    match (known, listed) {
        (None, _) if folder.holds_metadata() => Err(CommandError::IdentityMissing { data_dir: data_dir() }),
        (None, None) => Err(CommandError::NoCluster { data_dir: data_dir() }),
        (None, Some(_)) => Ok(None),
        (Some(identity), Some(expected)) if identity.node_id != expected => Err(CommandError::OtherNode {
            data_dir: data_dir(),
            found: identity.node_id.0,
            name: config.node.name.clone(),
            expected: expected.0,
        }),
        (Some(identity), _) => {
            identity.next_incarnation(folder.path()).map(Some).map_err(CommandError::start("writing identity.json"))
        }
    }
}

/// Conclusion from the answers of all listed members.
#[derive(Debug, PartialEq, Eq)]
enum BootstrapDecision {
    /// A member belongs to a cluster that does not know this node.
    Cluster {
        /// Id of the cluster.
        id: String,
        epoch: u64,
    },
    /// A member knows this node with another data folder.
    KnownNode {
        /// Storage id of that folder.
        storage_uuid: String,
    },
    /// All members have answered, and none of them knows a cluster.
    NoCluster,
    /// Some members did not answer, or have another configuration. One reason per member.
    Waiting(Vec<String>),
}

impl BootstrapDecision {
    /// The members that this node waits for, without the reasons.
    fn pending_members(&self, config: &NodeConfig) -> String {
        let Self::Waiting(reasons) = self else { return self.describe(config) };
        reasons.iter().filter_map(|reason| reason.split(':').next()).collect::<Vec<_>>().join(", ")
    }

    /// The members that this node waits for, with the reasons.
    fn describe(&self, config: &NodeConfig) -> String {
        match self {
            Self::Waiting(reasons) => reasons.join("; "),
            _ => {
                config.members.first().map_or_else(String::new, |first| format!("{} to create the cluster", first.name))
            }
        }
    }
}

/// Determines the identity of a listed node with an empty data folder, and writes it there. Repeats the question until
/// the answers suffice.
///
/// # Errors
/// Fails if the cluster knows this node with another data folder, or a stop is requested.
pub(crate) async fn join(
    config: &NodeConfig,
    config_path: &Path,
    (folder, keys): (&DataDir, &Keyring),
    peers: &Peers,
    progress: &StartProgress,
    stop: &CancellationToken,
) -> Result<(FolderIdentity, u64), CommandError> {
    let node_id = config.listed_id().ok_or_else(|| CommandError::NoCluster { data_dir: folder.path().to_owned() })?;
    let mut report_at = Instant::now() + config.bootstrap_report;
    loop {
        let (decision, masters) =
            stop.run_until_cancelled(ask_members(config, peers)).await.ok_or(CommandError::Interrupted)?;
        let (cluster_id, epoch) = match decision {
            BootstrapDecision::Cluster { id, epoch } => {
                master_key::require(config, keys, &masters)?;
                (id, epoch)
            }
            BootstrapDecision::NoCluster if node_id == NodeId(1) => (ulid::Ulid::generate().to_string(), 0),
            BootstrapDecision::KnownNode { storage_uuid } => {
                return Err(CommandError::Rejoin {
                    name: config.node.name.clone(),
                    data_dir: folder.path().to_owned(),
                    storage_uuid,
                    config: config_path.to_owned(),
                });
            }
            BootstrapDecision::NoCluster | BootstrapDecision::Waiting(_) => {
                progress.set(format!("waiting for {}", decision.pending_members(config)), decision.describe(config));
                if Instant::now() >= report_at {
                    tracing::warn!(
                        waiting_for = decision.describe(config),
                        "no cluster found yet; the node keeps asking the members"
                    );
                    report_at = Instant::now() + config.bootstrap_report;
                }
                stop.run_until_cancelled(tokio::time::sleep(RETRY_PAUSE)).await.ok_or(CommandError::Interrupted)?;
                continue;
            }
        };
        let storage_uuid = FolderIdentity::fresh_storage_uuid();
        let identity = FolderIdentity { upgraded: None, cluster_id, node_id, storage_uuid, incarnation: 0 };
        let identity =
            identity.next_incarnation(folder.path()).map_err(CommandError::start("writing identity.json"))?;
        return Ok((identity, epoch));
    }
}

/// Also returns the master keys that the members report.
async fn ask_members(config: &NodeConfig, peers: &Peers) -> (BootstrapDecision, Vec<String>) {
    let call = HelloCall { name: config.node.name.clone(), storage_uuid: None };
    let others = config.members.iter().filter(|member| member.name != config.node.name);
    let answers = join_all(others.map(|member| {
        let call = call.clone();
        async move { (member.name.as_str(), peers.hello(&member.peer, call, HELLO_TIMEOUT).await) }
    }))
    .await;
    let masters = answers.iter().filter_map(|(_, answer)| answer.as_ref().ok()?.master_key.clone()).collect();
    (decide(&member_names(config), answers), masters)
}

fn decide<'a>(
    members: &[String],
    answers: impl IntoIterator<Item = (&'a str, Result<HelloReply, PeerError>)>,
) -> BootstrapDecision {
    let (mut cluster, mut waiting) = (None, Vec::new());
    for (name, answer) in answers {
        let reply = match answer {
            Ok(reply) => reply,
            Err(error) => {
                waiting.push(format!("{name}: {error}"));
                continue;
            }
        };
        if let Some(storage_uuid) = reply.known_storage_uuid {
            return BootstrapDecision::KnownNode { storage_uuid };
        }
        if reply.name != name {
            waiting.push(format!("{name}: its peer address belongs to {}", reply.name));
        } else if !reply.members.iter().zip(members).all(|(theirs, ours)| theirs == ours) {
            waiting.push(format!("{name}: {}", describe_member_difference(&reply.members, members)));
        } else if let Some(id) = reply.cluster_id {
            match &cluster {
                Some((other, _)) if *other != id => {
                    waiting.push(format!("{name}: it belongs to another cluster, {id}"));
                }
                _ => cluster = Some((id, reply.epoch)),
            }
        }
    }
    match cluster {
        Some((id, epoch)) => BootstrapDecision::Cluster { id, epoch },
        None if waiting.is_empty() => BootstrapDecision::NoCluster,
        None => BootstrapDecision::Waiting(waiting),
    }
}

/// Describes the difference between a peer's member list and that of this node.
fn describe_member_difference(theirs: &[String], ours: &[String]) -> String {
    let (is_reordered, theirs) =
        (theirs.len() == ours.len() && theirs.iter().all(|name| ours.contains(name)), theirs.join(", "));
    if is_reordered {
        format!("its cluster.members has another order, {theirs}; use the same order on every node")
    } else {
        format!("its cluster.members has other members, {theirs}")
    }
}

fn member_names(config: &NodeConfig) -> Vec<String> {
    config.members.iter().map(|member| member.name.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::{
        BootstrapDecision, FolderIdentity, HelloCall, HelloReply, HelloResponder, IdentityTable, LocalIdentity,
        NodeRow, OnceLock, PeerError, ReportedEpoch, caller_row, decide,
    };
    use portolan_meta::id::NodeId;
    use portolan_meta::row::{NodeRole, NodeState};

    fn reply(name: &str, cluster: Option<&str>, uuid: Option<&str>) -> HelloReply {
        HelloReply {
            name: name.to_owned(),
            cluster_id: cluster.map(str::to_owned),
            known_storage_uuid: uuid.map(str::to_owned),
            members: ["a", "b", "c"].map(str::to_owned).to_vec(),
            ..HelloReply::default()
        }
    }

    fn check(answers: Vec<(&str, Result<HelloReply, PeerError>)>, expected: &BootstrapDecision) {
        let members = ["a", "b", "c"].map(str::to_owned);
        let input = format!("{answers:?}");
        let decision = decide(&members, answers);
        match (&decision, expected) {
            (BootstrapDecision::Waiting(_), BootstrapDecision::Waiting(_)) => {}
            _ => assert_eq!(&decision, expected, "{input}"),
        }
    }

    fn responder() -> HelloResponder {
        HelloResponder {
            name: "b".to_owned(),
            members: Vec::new(),
            local: LocalIdentity::unknown(),
            membership: OnceLock::new(),
            state: OnceLock::new(),
            table: IdentityTable::new(LocalIdentity::unknown()),
        }
    }

    #[test]
    fn a_starting_member_reveals_only_that_it_recovers_the_cluster() {
        let (new, member) =
            (HelloCall::default(), HelloCall { storage_uuid: Some(String::new()), ..HelloCall::default() });
        let responder = responder();
        assert_eq!(responder.answer(&new).map(|reply| reply.cluster_id), Ok(None));
        responder.mark_as_member(&FolderIdentity {
            upgraded: None,
            cluster_id: "ours".to_owned(),
            node_id: NodeId(2),
            storage_uuid: String::new(),
            incarnation: 1,
        });
        assert_eq!(responder.answer(&member), Err(PeerError::Starting));
        responder.local.announce_epoch(8);
        let planned =
            responder.answer(&member).map(|reply| (reply.cluster_id, ReportedEpoch::from_number(reply.epoch)));
        assert_eq!(planned, Ok((Some("ours".to_owned()), ReportedEpoch::Planned(8))));
        assert_eq!(responder.answer(&new), Err(PeerError::Starting));
    }

    #[test]
    fn a_replaced_node_is_known_by_its_data_folder() {
        let row = |(id, name, folder): (u64, &str, &str)| NodeRow {
            id: NodeId(id),
            name: name.to_owned(),
            region: String::new(),
            zone: String::new(),
            role: NodeRole::Full,
            peer: String::new(),
            storage_uuid: folder.to_owned(),
            incarnation: 1,
            state: NodeState::Up,
            version: String::new(),
        };
        let rows = [(2, "us1-replaced-2", "old"), (1_025, "us1", "new")].map(row);
        for (folder, expected) in [(Some("old"), 2), (Some("new"), 1_025), (Some("unknown"), 1_025), (None, 1_025)] {
            let call = HelloCall { name: "us1".to_owned(), storage_uuid: folder.map(str::to_owned) };
            assert_eq!(caller_row(&rows, &call).map(|row| row.id), Some(NodeId(expected)), "{folder:?}");
        }
    }

    #[test]
    fn a_different_member_order_is_distinguished_from_different_members() {
        for (theirs, prefix) in [
            (["b", "a", "c"], "b: its cluster.members has another order, b, a, c"),
            (["a", "b", "z"], "b: its cluster.members has other members, a, b, z"),
        ] {
            let reply = HelloReply { members: theirs.map(str::to_owned).to_vec(), ..reply("b", None, None) };
            let members = ["a", "b", "c"].map(str::to_owned);
            let BootstrapDecision::Waiting(reasons) = decide(&members, [("b", Ok(reply))]) else {
                panic!("{theirs:?}")
            };
            assert!(reasons[0].starts_with(prefix), "{reasons:?}");
        }
    }

    #[test]
    fn a_cluster_is_created_only_if_all_members_answer_and_know_none() {
        let cluster = BootstrapDecision::Cluster { id: "x".to_owned(), epoch: 0 };
        let known = BootstrapDecision::KnownNode { storage_uuid: "u".to_owned() };
        let waiting = BootstrapDecision::Waiting(Vec::new());
        let starting = || Err(PeerError::Starting);
        let mut reordered = reply("c", None, None);
        reordered.members = vec!["b".to_owned(), "a".to_owned()];
        check(vec![], &BootstrapDecision::NoCluster);
        check(
            vec![("b", Ok(reply("b", None, None))), ("c", Ok(reply("c", None, None)))],
            &BootstrapDecision::NoCluster,
        );
        check(vec![("b", Ok(reply("b", None, None))), ("c", starting())], &waiting);
        check(vec![("b", starting()), ("c", starting())], &waiting);
        check(vec![("b", Ok(reply("b", None, None))), ("c", Ok(reply("z", None, None)))], &waiting);
        check(vec![("b", Ok(reply("b", None, None))), ("c", Ok(reordered))], &waiting);
        check(vec![("b", starting()), ("c", Ok(reply("c", Some("x"), None)))], &cluster);
        check(vec![("b", Ok(reply("b", None, None))), ("c", Ok(reply("c", Some("x"), None)))], &cluster);
        check(vec![("b", Ok(reply("b", Some("x"), None))), ("c", Ok(reply("c", Some("x"), Some("u"))))], &known);
        check(vec![("b", starting()), ("c", Ok(reply("c", Some("x"), Some("u"))))], &known);
    }
}
