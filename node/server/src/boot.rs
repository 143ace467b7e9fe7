//! Commits this start to the replicated state, and passes the committed identities of the other nodes to the guard of
//! the peer traffic.

use crate::enrollment::safeguards::next_commands;
use crate::recovery::needless_comparison;
use portolan_consensus::{AppliedChange, Consensus, ProposeError};
use portolan_meta::access::follows_configuration;
use portolan_meta::command::{AuthorityCommand, Command, JoinCommand};
use portolan_meta::id::NodeId;
use portolan_meta::level::{RELEASED, level};
use portolan_meta::membership::{node_keys, removed_nodes};
use portolan_meta::outcome::{NodeConflict, Outcome, Refusal};
use portolan_meta::query;
use portolan_meta::row::{NodeRole, TokenRow};
use portolan_meta::view::ViewError;
use portolan_peer::{IdentityTable, Peers};
use portolan_process::error::CommandError;
use portolan_process::setup::{ExpectedToken, FoundingSafeguards, NodeSetup, SetupTask};
use portolan_registry::ConfiguredAccess;
use portolan_store::{FolderIdentity, StateDatabase};
use portolan_trust::KeyFingerprint;
use portolan_units::time;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::broadcast::error::RecvError;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Name of this part of a node, for errors and logs.
pub(crate) const NAME: &str = "the boot proposal";
/// Time limit for one proposal to find a quorum, before the node repeats it.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause before a failed attempt is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The commands that a start proposes.
pub(crate) struct StartProposal {
    /// Commits the id of the cluster. Only its first node proposes this, and it changes nothing in an existing cluster.
    init: Option<Command>,
    /// Closes a new cluster, if its first node has `auth.mode = "enforce"`.
    enforce: Option<Command>,
    /// Records the CA of a new cluster. Join tokens name it, so it is there before the node is ready.
    authority: Option<Command>,
    /// Creates the join tokens of a new cluster. They are there before its first node, because nodes with these tokens
    /// may be asking already.
    tokens: Vec<Command>,
    boot: Command,
    safeguards: Option<FoundingSafeguards>,
    peers: Arc<Peers>,
    data_dir: PathBuf,
    /// Whether the data folder has a `setup.json` for this start.
    has_setup: bool,
}

impl StartProposal {
    /// Creates the commands of this start.
    pub(crate) fn new(
        consensus: &Consensus,
        founding_level: u32,
        enforces_roles: bool,
        peers: &Arc<Peers>,
        data_dir: &Path,
        setup: Option<NodeSetup>,
    ) -> Self {
        let [init, boot] = consensus.boot_commands(founding_level);
        let init = (consensus.node() == NodeId(1)).then_some(init);
        let is_first_start = matches!(consensus.local().read(|view| query::node(view, consensus.node())), Ok(None));
        let enforce = (enforces_roles && init.is_some() && is_first_start).then(ConfiguredAccess::command);
        let authority = setup.as_ref().and_then(NodeSetup::authority).cloned();
        let authority = authority.map(|authority| Command::Authority(Box::new(AuthorityCommand::Record(authority))));
        let now_ms = consensus.time().at_ms;
        let tokens = setup.iter().flat_map(NodeSetup::tokens).map(|token| create_token(token, now_ms)).collect();
        let has_setup = setup.is_some();
        let data_dir = data_dir.to_owned();
        let safeguards = match setup.map(|setup| setup.task) {
            Some(SetupTask::Found { safeguards, .. }) => safeguards,
            Some(SetupTask::Join { .. }) | None => None,
        };
        Self { init, enforce, authority, tokens, boot, safeguards, peers: Arc::clone(peers), data_dir, has_setup }
    }

    /// Closes a cluster of `portolan cluster create`. It has no other member yet, so this waits for nobody.
    pub(crate) async fn secure(self, consensus: &Consensus) -> Result<Self, CommandError> {
        const STEP: &str = "securing the new cluster";
        let own =
            consensus.local().read(|view| query::node(view, consensus.node())).map_err(CommandError::start(STEP))?;
        let Some(wanted) = self.safeguards.as_ref().filter(|_| own.is_none()) else { return Ok(self) };
        let mut commands = Vec::from_iter(self.init.clone());
        while !commands.is_empty() {
            for command in &commands {
                if let Outcome::Refused(refusal) = propose_until_committed(consensus, command).await {
                    return Err(CommandError::start(STEP)(refusal));
                }
            }
            commands = consensus.local().read(|view| next_commands(view, wanted)).map_err(CommandError::start(STEP))?;
        }
        Ok(self)
    }
}

/// Proposes the commands until they are committed. Meanwhile the node already serves requests.
///
/// # Errors
/// Fails if the cluster refuses this node, which then has to exit.
pub(crate) async fn propose_start(
    consensus: &Consensus,
    proposal: &StartProposal,
    stop: &CancellationToken,
) -> Result<(), CommandError> {
    let creation = proposal.init.iter().chain(&proposal.enforce).chain(&proposal.authority).chain(&proposal.tokens);
    for command in creation.chain([&proposal.boot]) {
        // Members of a list may run an earlier version, which cannot decode this command.
        if matches!(command, Command::Access(_)) && !matches!(consensus.local().read(follows_configuration), Ok(true)) {
            continue;
        }
        let outcome = stop.run_until_cancelled(propose_until_committed(consensus, command)).await;
        match outcome {
            None => return Ok(()),
            Some(Outcome::Refused(
                refusal @ (Refusal::OldIncarnation { .. } | Refusal::NodeIdentity(NodeConflict::OlderFolder { .. })),
            )) => {
                // `RunningNode::run_until` then ends the node, and marks the data folder as refused.
                proposal.peers.exclude(&format!("the cluster refuses this start: {refusal}"));
                stop.cancelled().await;
                return Ok(());
            }
            // The other nodes refuse the calls of this one, which then ends with their reason.
            Some(Outcome::Refused(Refusal::NodeIdentity(NodeConflict::Removed { .. }))) => {
                stop.cancelled().await;
                return Ok(());
            }
            // The node itself can serve without the token.
            Some(Outcome::Refused(refusal)) if matches!(command, Command::Join(_)) => {
                tracing::warn!(%refusal, "the cluster has not created a join token");
            }
            Some(Outcome::Refused(refusal)) => return Err(CommandError::start("joining the cluster")(refusal)),
            Some(_) => {}
        }
    }
    tracing::info!("the cluster has registered this start");
    if proposal.has_setup
        && let Err(error) = NodeSetup::remove(&proposal.data_dir)
    {
        // The next start repeats the commands, which then have no effect.
        tracing::warn!(%error, "cannot remove setup.json");
    }

    let comparison = needless_comparison(consensus, &proposal.data_dir).unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot check whether the recovery has kept all changes that this node had");
        None
    });
    if let Some(command) = comparison {
        stop.run_until_cancelled(propose_until_committed(consensus, &command)).await;
    }
    Ok(())
}

fn create_token(token: &ExpectedToken, now_ms: u64) -> Command {
    let row = TokenRow {
        secret_hash: token.secret_hash,
        region: token.region.clone(),
        role: NodeRole::Full,
        names: None,
        replaces: None,
        live: false,
        uses_left: token.uses,
        ends_ms: now_ms.saturating_add(token.ttl_ms),
        created_ms: now_ms,
        created_by: "init".to_owned(),
    };
    Command::Join(JoinCommand::CreateToken { id: token.id.clone(), row })
}

async fn propose_until_committed(consensus: &Consensus, command: &Command) -> Outcome {
    loop {
        match consensus.propose(command.clone(), Instant::now() + PROPOSAL_TIMEOUT).await {
            Ok(outcome) => return outcome,
            // The node is stopping, and the stop token ends this wait.
            Err(ProposeError::Stopped) => return std::future::pending().await,
            Err(error @ (ProposeError::NoLeader | ProposeError::Deadline | ProposeError::TooLarge { .. })) => {
                tracing::warn!(%error, "the cluster has not registered this start yet; retrying");
            }
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Copies the committed identity of each node to the table, and the nodes that were removed.
///
/// # Errors
/// Fails if the state cannot be read.
pub(crate) fn copy_identities(table: &IdentityTable, state: &StateDatabase) -> Result<(), ViewError> {
    state.read(|view| {
        for row in query::nodes(view)? {
            let start = query::start(view, row.id)?.filter(|start| start.incarnation == row.incarnation);
            let start = start.as_ref().map(|start| start.start.as_str());
            table.commit(row.id, &row.storage_uuid, row.incarnation, start);
        }
        for (node, row) in node_keys(view)? {
            table.commit_key(node, KeyFingerprint(row.fingerprint));
        }
        for (node, row) in removed_nodes(view)? {
            let at = i64::try_from(row.at_ms / 1_000).unwrap_or(i64::MAX);
            table.remove(node, &format!("by {} on {}", row.by, time::date(at)));
        }
        Ok(())
    })
}

/// Passes the committed identities and removals to the guard of the peer traffic, and closes the data folder to older
/// software once the cluster's upgrade is finished. Does both immediately and after each change, until `stop` is
/// cancelled.
pub(crate) async fn watch_state(
    consensus: &Consensus,
    (table, state): (&IdentityTable, &StateDatabase),
    mut fence: VersionFence,
    stop: &CancellationToken,
) {
    let mut changes = consensus.changes();
    loop {
        if let Err(error) = copy_identities(table, state) {
            tracing::error!(%error, "cannot read the nodes from the state");
        }
        fence.apply_level(consensus, state);
        loop {
            let change = tokio::select! {
                () = stop.cancelled() => return,
                change = changes.recv() => change,
            };
            match change {
                Ok(AppliedChange::Blobs(_)) => {}
                Ok(AppliedChange::Topology | AppliedChange::Reset) | Err(RecvError::Lagged(_)) => break,
                // Consensus has stopped already, so nothing changes any more.
                Err(RecvError::Closed) => return stop.cancelled().await,
            }
        }
    }
}

/// Closes this node to the previous version of the software, once the committed level says that the upgrade is
/// finished. Old software then refuses the data folder and names the version to install, and this node refuses
/// connections from it.
pub(crate) struct VersionFence {
    data_dir: PathBuf,
    identity: FolderIdentity,
    peers: Arc<Peers>,
}

impl VersionFence {
    /// Creates the fence of a data folder with this identity.
    pub(crate) fn new(data_dir: &Path, identity: FolderIdentity, peers: Arc<Peers>) -> Self {
        Self { data_dir: data_dir.to_owned(), identity, peers }
    }

    fn apply_level(&mut self, consensus: &Consensus, state: &StateDatabase) {
        let level = match state.read(level) {
            Ok(level) => level,
            Err(error) => return tracing::error!(%error, "cannot read the committed level"),
        };
        if level > self.identity.upgraded.unwrap_or(RELEASED) {
            let identity = FolderIdentity { upgraded: Some(level), ..self.identity.clone() };
            if let Err(error) = identity.save(&self.data_dir) {
                // The next change repeats this. Until then this node does not confirm the level.
                return tracing::error!(%error, "cannot write the required version to identity.json");
            }
            self.identity = identity;
            let version = self.identity.required_version().unwrap_or_default();
            tracing::info!(level, "the data folder now requires version {version} or newer");
        }
        self.peers.require_protocol(level);
        consensus.set_fenced_level(level);
    }
}
