//! Stores the mode `enforce` in a cluster whose nodes all enforce roles by their configuration. Otherwise a restored
//! node, or a new one, would serve anonymous clients.

use crate::status::OWN_ACCESS;
use portolan_consensus::Consensus;
use portolan_meta::access::follows_configuration;
use portolan_meta::command::{AccessChange, AccessCommand, Author, Command};
use portolan_meta::query;
use portolan_meta::row::{AccessMode, NodeRow};
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::state::StateServices;
use portolan_registry_base::tasks::unless_leaderless;
use portolan_workers::WorkerSet;
use std::sync::Arc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(2);

/// Closes the cluster once every node reports `auth.mode = "enforce"`.
pub struct ConfiguredAccess {
    consensus: Arc<Consensus>,
    state: StateServices,
    /// Whether this node has that setting.
    enforces: bool,
}

impl ConfiguredAccess {
    pub fn start(consensus: &Arc<Consensus>, state: &StateServices, enforces: bool, workers: &WorkerSet) -> Arc<Self> {
        let own = Arc::new(Self { consensus: Arc::clone(consensus), state: state.clone(), enforces });
        if enforces {
            workers.controller_of("configured_access", &own, async |own| {
                unless_leaderless(own.step().await).map(|()| INTERVAL)
            });
        }
        own
    }

    /// The command that closes the cluster, unless a client has chosen its mode.
    #[must_use]
    pub fn command() -> Command {
        let change = AccessChange::EnforceAsConfigured;
        Command::Access(Box::new(AccessCommand { author: Author::Node, by: "auth.mode".to_owned(), change }))
    }

    pub(crate) async fn step(&self) -> Result<(), RegistryError> {
        if self.enforces && self.state.reader.local().read(follows_configuration)? && self.is_enforced_everywhere()? {
            self.state.writer.commit(Self::command()).await?;
        }
        Ok(())
    }

    fn is_enforced_everywhere(&self) -> Result<bool, RegistryError> {
        let nodes = self.state.reader.local().read(query::nodes)?;
        let status = self.consensus.status();
        let reports_enforce = |node: &NodeRow| {
            let condition = status.nodes.get(&node.id).and_then(|progress| progress.condition.as_ref());
            let mode = condition.and_then(|condition| condition.failures.get(OWN_ACCESS));
            mode.is_some_and(|mode| mode == AccessMode::Enforce.name())
        };

        // Until its first node is registered, a new cluster may still be creating its admin.
        let is_registered = nodes.iter().any(|node| node.id == status.node);
        Ok(is_registered && nodes.iter().all(|node| node.id == status.node || reports_enforce(node)))
    }
}
