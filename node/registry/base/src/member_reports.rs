//! Relays requests for reports that only one node has. Behind a load balancer, a client cannot choose that node.

use crate::error::{MemberChangeError, RegistryError};
use crate::layers::LowerLayers;
use portolan_consensus::Consensus;
use portolan_meta::query;
use portolan_peer::{PeerQuestion, Peers};
use std::sync::Arc;
use std::time::Duration;

/// Time for another node to create its report.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// Gets reports from members by their names.
pub struct MemberReports {
    consensus: Arc<Consensus>,
    peers: Arc<Peers>,
    /// What the reports are about, for errors.
    subject: &'static str,
}

impl MemberReports {
    #[must_use]
    pub fn new(layers: &LowerLayers, subject: &'static str) -> Self {
        Self { consensus: Arc::clone(&layers.consensus), peers: Arc::clone(&layers.peers), subject }
    }

    /// Asks the member `node`. If that is this node, the result is that of `own`.
    ///
    /// # Errors
    /// Those of `own`; `Members`, `MemberReport`, `View`.
    pub async fn get<R>(
        &self,
        node: &str,
        question: &impl PeerQuestion<Answer = Result<R, String>>,
        own: impl Future<Output = Result<R, RegistryError>>,
    ) -> Result<R, RegistryError> {
        let members = self.consensus.local().read(query::nodes)?;
        let Some(member) = members.iter().find(|member| member.name == node) else {
            let known = members.into_iter().map(|member| member.name).collect();
            return Err(MemberChangeError::Unknown { node: node.to_owned(), known }.into());
        };
        if member.id == self.consensus.node() {
            return own.await;
        }

        let answer = if self.peers.health().is_silent(member.id) {
            Err("the node does not answer".to_owned())
        } else {
            self.peers.ask(member.id, question, ANSWER_WITHIN).await.unwrap_or_else(|error| Err(error.to_string()))
        };
        answer.map_err(|reason| RegistryError::MemberReport { subject: self.subject, node: node.to_owned(), reason })
    }
}
