//! The handlers of the calls of other nodes.

use super::Consensus;
use crate::background::passed_commit;
use crate::leadership::failover;
use crate::requests::vote_survey;
use portolan_peer::{ClusterHandler, QuestionHandlers, RaftHandler, StateHandler};
use std::sync::Arc;

impl Consensus {
    /// Returns the handler of Raft messages, for the peer server.
    #[must_use]
    pub fn raft_handler(&self) -> Arc<dyn RaftHandler> {
        Arc::clone(&self.server) as Arc<dyn RaftHandler>
    }

    /// Returns the handler of pings, forwarded proposals and read-index requests, for the peer server.
    #[must_use]
    pub fn cluster_handler(&self) -> Arc<dyn ClusterHandler> {
        Arc::clone(&self.server) as Arc<dyn ClusterHandler>
    }

    /// Returns the handler that shares the state with new nodes, for the peer server.
    #[must_use]
    pub fn state_handler(&self) -> Arc<dyn StateHandler> {
        Arc::clone(&self.source) as Arc<dyn StateHandler>
    }

    /// Returns the handlers of this crate's questions. Use cases add theirs.
    #[must_use]
    pub fn question_handlers(&self) -> QuestionHandlers {
        let mut handlers = QuestionHandlers::default();
        vote_survey::answer(&self.group, &mut handlers);
        passed_commit::answer(&self.group, &mut handlers);
        failover::answer(&self.group, &mut handlers);
        self.workers.pings.answer(&mut handlers);
        handlers
    }
}
