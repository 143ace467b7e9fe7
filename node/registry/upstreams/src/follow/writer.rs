//! Commits the changes of one follower.

use crate::upstream::Upstream;
use portolan_meta::outcome::Outcome;
use portolan_meta::site::{self, FollowChange};
use portolan_meta::upstream::UpstreamChange;
use portolan_registry_base::error::{RegistryError, UpstreamError};
use portolan_registry_base::state::refused;
use std::sync::Arc;

#[derive(Clone)]
pub(super) struct FollowWriter {
    pub(super) upstream: Arc<Upstream>,
    run: u64,
}

impl FollowWriter {
    /// Replaces the previous follower.
    pub(super) async fn begin(upstream: Arc<Upstream>) -> Result<Self, RegistryError> {
        let begin = upstream.command(UpstreamChange::BeginFollowing { revision: upstream.row.revision });
        match Box::pin(upstream.node.state.writer.propose(begin)).await? {
            Outcome::Revised(run) => Ok(Self { upstream, run }),
            _ => Err(RegistryError::Stopping),
        }
    }

    /// Whether nothing has replaced this follower.
    pub(super) fn is_current(&self) -> Result<bool, RegistryError> {
        let upstream = &self.upstream;
        Ok(upstream.is_resolver()? && upstream.read(|view| site::progress(view, &upstream.row.prefix))?.run == self.run)
    }

    pub(super) async fn propose(&self, change: FollowChange) -> Result<Outcome, RegistryError> {
        let command = self.upstream.command(UpstreamChange::Following { run: self.run, change });
        Box::pin(self.upstream.node.state.writer.propose(command)).await
    }

    pub(super) async fn commit(&self, change: FollowChange) -> Result<(), RegistryError> {
        match self.propose(change).await? {
            Outcome::Refused(refusal) => Err(refused(refusal)),
            _ => Ok(()),
        }
    }
}

/// Returns the failure of one step. The outer error ends the follower: it is replaced, or a proposal may still apply.
pub(super) fn failure_of(step: Result<(), RegistryError>) -> Result<Option<RegistryError>, RegistryError> {
    match step {
        Err(
            error @ (RegistryError::NoQuorum
            | RegistryError::NotConfirmed
            | RegistryError::Stopping
            | RegistryError::Upstream(UpstreamError::Conflict(_))),
        ) => Err(error),
        step => Ok(step.err()),
    }
}
