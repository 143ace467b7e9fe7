//! Requests a scrub, and reports its progress.

use super::writer::RecoveryWriter;
use portolan_consensus::Consensus;
use portolan_meta::command::RecoveryCommand;
use portolan_meta::query;
use portolan_meta::recovery::scrub_request;
use portolan_meta::view::ViewError;
use portolan_peer::{PeerQuestion, QuestionHandlers};
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::layers::LowerLayers;
use portolan_registry_base::member_reports::MemberReports;
use portolan_replication::Replication;
use portolan_store::ScrubProgress;
use portolan_units::time::rfc3339;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Requests a scrub, and reports its progress.
pub struct ScrubAdmin {
    consensus: Arc<Consensus>,
    replication: Arc<Replication>,
    writer: RecoveryWriter,
    members: MemberReports,
}

#[derive(Serialize, Deserialize)]
struct ScrubQuestion {}

impl PeerQuestion for ScrubQuestion {
    const TOPIC: &'static str = "scrub_progress";
    type Answer = Result<ScrubReport, String>;
}

impl ScrubAdmin {
    pub(super) fn new(layers: &LowerLayers, writer: &RecoveryWriter) -> Self {
        Self {
            consensus: Arc::clone(&layers.consensus),
            replication: Arc::clone(&layers.replication),
            writer: writer.clone(),
            members: MemberReports::new(layers, "the scrub"),
        }
    }

    /// Adds the questions of other nodes.
    pub fn answer(self: &Arc<Self>, handlers: &mut QuestionHandlers) {
        handlers.add(self, |scrub, _, ScrubQuestion {}| async move {
            Ok(scrub.status().map_err(|error| error.to_string()))
        });
    }

    /// The progress on any member.
    ///
    /// # Errors
    /// `Members`, `MemberReport`, `View`.
    pub async fn status_at(&self, node: &str) -> Result<ScrubReport, RegistryError> {
        self.members.get(node, &ScrubQuestion {}, async { self.status() }).await
    }

    /// The progress on this node.
    ///
    /// # Errors
    /// `View`.
    pub fn status(&self) -> Result<ScrubReport, RegistryError> {
        let own = self.consensus.node();
        let (row, request) =
            self.consensus.local().read(|view| Ok::<_, ViewError>((query::node(view, own)?, scrub_request(view)?)))?;
        let node = row.map_or_else(|| own.to_string(), |row| row.name);
        Ok(report(node, &self.replication.scrub_progress(), request.map(|request| request.requested_ms)))
    }

    /// Requests a scrub of all nodes. Returns the progress on this node.
    ///
    /// # Errors
    /// `Recovery` (the upgrade is not finished), `NoQuorum`.
    pub async fn request(&self, by: &str) -> Result<ScrubReport, RegistryError> {
        self.writer.propose(RecoveryCommand::RequestScrub { by: by.to_owned() }).await?;
        tracing::info!(by, "a client has requested a scrub");
        self.status()
    }
}

/// The scrub of one node: it checks all copies of blobs for damage, and repeats continuously at a limited rate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Scrub")]
pub struct ScrubReport {
    /// Name of the node.
    pub node: String,
    /// Number of copies on the node when the latest pass began.
    pub copies: u64,
    /// Number of copies that the latest pass has checked.
    pub checked: u64,
    /// Their total size in bytes.
    pub checked_bytes: u64,
    /// Copies that the latest pass has found damaged, missing or unreadable. The node fetches damaged and missing blobs
    /// again.
    pub damaged: u64,
    /// Begin of the current pass; `null` between two passes.
    #[schemars(extend("format" = "date-time"))]
    pub started_at: Option<String>,
    /// End of the latest complete pass; `null` if there was none.
    #[schemars(extend("format" = "date-time"))]
    pub finished_at: Option<String>,
    /// Time of the latest request for a scrub; `null` if there was none.
    #[schemars(extend("format" = "date-time"))]
    pub requested_at: Option<String>,
    /// Whether the node still has to check copies because of this request.
    pub pending: bool,
}

fn report(node: String, progress: &ScrubProgress, requested_ms: Option<u64>) -> ScrubReport {
    ScrubReport {
        node,
        copies: progress.copies,
        checked: progress.checked,
        checked_bytes: progress.checked_bytes,
        damaged: progress.damaged,
        started_at: progress.is_running.then(|| rfc3339(progress.started_ms)),
        finished_at: (progress.finished_ms > 0).then(|| rfc3339(progress.finished_ms)),
        requested_at: requested_ms.map(rfc3339),
        pending: requested_ms.is_some_and(|requested_ms| requested_ms > progress.served_ms),
    }
}

#[cfg(test)]
mod tests {
    use super::{ScrubProgress, report};

    #[test]
    fn a_request_is_pending_until_a_pass_that_began_after_it_is_complete() {
        let new = ScrubProgress::default();
        let running = ScrubProgress { is_running: true, started_ms: 50, request_ms: 50, ..new.clone() };
        let complete = ScrubProgress { is_running: false, finished_ms: 60, served_ms: 50, ..running.clone() };
        for (progress, requested_ms, pending) in [
            (&new, None, false),
            (&new, Some(50), true),
            (&running, Some(50), true),
            (&complete, Some(50), false),
            (&complete, Some(51), true),
        ] {
            let report = report("n1".to_owned(), progress, requested_ms);
            assert_eq!(report.pending, pending, "{progress:?} {requested_ms:?}");
            assert_eq!(report.started_at.is_some(), progress.is_running, "{progress:?}");
            assert_eq!(report.finished_at.is_some(), progress.finished_ms > 0, "{progress:?}");
        }
    }
}
