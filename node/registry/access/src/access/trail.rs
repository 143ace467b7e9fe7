//! The audit log of this node: who has sent which request, and what came of it. It also has the changes that this node
//! makes without a client.
//!
//! - `queue`: events of requests, which must not wait for the disk. `writer` and `line`: from events to lines.
//! - `ends`: roles and secrets that end at their time.
//! - `search`: lines for reports. `parameters`: its filter in requests.
//! - Every five minutes, the node commits the number and the hash of its last line. Then nobody can change an earlier
//!   line unnoticed, not even on the disk of this node.

mod ends;
mod line;
mod parameters;
mod queue;
mod search;
mod state;
mod writer;

use super::control::AccessControl;
use super::event::AuditEvent;
use super::late::{CutOffLines, LateReview};
use super::report::{AuditFilter, AuditHeadReport, AuditHeadsReport, AuditPage, FormerMember};
use super::setup::AccessSetup;
use data_encoding::HEXLOWER;
use ends::EndWatch;
use futures::future::join_all;
use portolan_audit::{AuditExporter, ChainHead, ExportOptions, ExportTarget};
use portolan_consensus::{Consensus, Freshness};
use portolan_meta::automatic::AutomaticChange;
use portolan_meta::command::{AccessChange, AccessCommand, Author, Command};
use portolan_meta::id::NodeId;
use portolan_meta::membership::removed_nodes;
use portolan_meta::outcome::Outcome;
use portolan_meta::row::AccessMode;
use portolan_meta::view::ViewError;
use portolan_meta::{access, query};
use portolan_peer::{PeerQuestion, QuestionHandlers};
use portolan_registry_base::config::AuditSettings;
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::layers::LowerLayers;
use portolan_registry_base::member_reports::MemberReports;
use portolan_registry_base::state::{StateServices, StateWriter};
use portolan_registry_base::tasks::outcome;
use portolan_units::time::rfc3339;
use queue::EventQueue;
use search::find_lines;
use serde::{Deserialize, Serialize};
use state::LogState;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{Semaphore, watch};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use writer::{TrailWriter, WriterContext};

/// Folder of the log in the data folder.
const FOLDER: &str = "audit";
/// Number of concurrent searches. Each reads up to some megabytes.
const SEARCHES: usize = 2;
/// Interval between two commits of the last line, while there are new ones.
const COMMIT_EVERY: Duration = Duration::from_secs(300);
/// Pause after a commit that failed.
const COMMIT_RETRY: Duration = Duration::from_secs(30);
/// Interval at which the node checks whether it has a leader.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// Interval at which the leader looks for roles and secrets that have ended.
const ENDS_EVERY: Duration = Duration::from_secs(5);
/// Time for the leader to confirm that this node has the current rows.
const CONFIRM_WITHIN: Duration = Duration::from_secs(10);
/// Time for the requests that the node has permitted by outdated rows to be recorded.
const SETTLE: Duration = Duration::from_secs(1);
/// Pause after a review of such requests that failed.
const REVIEW_RETRY: Duration = Duration::from_secs(10);

impl PeerQuestion for AuditFilter {
    const TOPIC: &'static str = "audit_lines";
    type Answer = Result<AuditPage, String>;
}

#[derive(Serialize, Deserialize)]
struct AuditHeadsQuestion {}

impl PeerQuestion for AuditHeadsQuestion {
    const TOPIC: &'static str = "audit_heads";
    type Answer = Result<AuditHeadsReport, String>;
}

/// The audit log of this node.
pub struct AuditTrail {
    settings: AuditSettings,
    folder: PathBuf,
    node: String,
    region: String,
    consensus: Arc<Consensus>,
    members: MemberReports,
    /// The newest log entry that this node has applied.
    applied: watch::Receiver<u64>,
    writer: StateWriter,
    /// Set by [`Self::run_until`].
    control: OnceLock<Arc<AccessControl>>,
    queue: Arc<EventQueue>,
    log: Arc<LogState>,
    exporters: Vec<AuditExporter>,
    searches: Arc<Semaphore>,
}

impl AuditTrail {
    pub fn new(
        settings: &AuditSettings,
        setup: &AccessSetup,
        layers: &LowerLayers,
        state: &StateServices,
    ) -> Arc<Self> {
        portolan_audit::describe();
        queue::describe();
        let folder = setup.data_dir.join(FOLDER);
        let syslog = settings.syslog.clone();
        let otlp = settings.otlp.clone();
        let targets = syslog.map(ExportTarget::Syslog).into_iter().chain(otlp.map(ExportTarget::Otlp));
        let exporter = |target| {
            let consensus = Arc::clone(&layers.consensus);
            AuditExporter::new(ExportOptions {
                target,
                ca: settings.ca.clone(),
                identity: settings.cert.clone().zip(settings.key.clone()),
                folder: folder.clone(),
                node: setup.node.clone(),
                region: setup.region.clone(),
                now_ms: Box::new(move || consensus.time().at_ms),
            })
        };
        Arc::new(Self {
            exporters: targets.map(exporter).collect(),
            log: Arc::new(LogState::new(&folder)),
            settings: settings.clone(),
            node: setup.node.clone(),
            region: setup.region.clone(),
            consensus: Arc::clone(&layers.consensus),
            members: MemberReports::new(layers, "the audit log"),
            applied: layers.consensus.applied(),
            writer: state.writer.clone(),
            control: OnceLock::new(),
            queue: Arc::default(),
            searches: Arc::new(Semaphore::new(SEARCHES)),
            folder,
        })
    }

    /// Writes and exports the log, until the node stops.
    pub async fn run_until(self: Arc<Self>, control: Arc<AccessControl>, stop: CancellationToken) {
        let control = self.control.get_or_init(|| control);
        tokio::join!(
            self.write(control, &stop),
            stop.run_until_cancelled(self.commit_heads()),
            stop.run_until_cancelled(self.review_cut_offs(control)),
            stop.run_until_cancelled(self.record_own_changes(control)),
            stop.run_until_cancelled(self.record_ends(control)),
            join_all(self.exporters.iter().map(|exporter| exporter.run_until(&stop))),
        );
    }

    /// Records a request. Never waits. Does nothing in the mode `open`, except for the change to this mode.
    pub fn record(&self, event: AuditEvent) {
        let Some(control) = self.control.get() else { return };
        let changes_mode = event.action == "admin.change" && event.repo.as_deref() == Some("access");
        if changes_mode || control.mode() != AccessMode::Open {
            self.queue.push(event, *self.applied.borrow());
        }
    }

    /// Records the changes that this node makes without a client.
    async fn record_own_changes(&self, control: &AccessControl) {
        let mut batches = self.consensus.automatic_changes();
        loop {
            match batches.recv().await {
                Ok(changes) => self.record_changes(control, &changes).await,
                // The log could not be written for long.
                Err(RecvError::Lagged(missed)) => self.queue.lose(missed),
                Err(RecvError::Closed) => return,
            }
        }
    }

    /// On the leader, records roles and secrets that have ended.
    async fn record_ends(&self, control: &AccessControl) {
        let mut ends = EndWatch::new(&self.consensus);
        loop {
            sleep(ENDS_EVERY).await;
            match ends.next().await {
                Ok(changes) => self.record_changes(control, &changes).await,
                Err(error) => tracing::error!(%error, "cannot read the ends of roles and secrets"),
            }
        }
    }

    async fn record_changes(&self, control: &AccessControl, changes: &[AutomaticChange]) {
        if !changes.is_empty() && control.mode() != AccessMode::Open {
            self.queue.push_changes(changes).await;
        }
    }

    /// Whether the log cannot be written. With `audit.required`, the node then accepts no changes.
    #[must_use]
    pub fn is_failing(&self) -> bool {
        self.log.failure().is_some()
    }

    /// Why the log cannot be written, or why a server has not received it for long, with the folder or the server.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        self.log.failure().or_else(|| self.exporters.iter().find_map(AuditExporter::failure))
    }

    /// Reads lines of this node.
    ///
    /// # Errors
    /// `Audit`.
    pub async fn read(&self, filter: &AuditFilter) -> Result<AuditPage, RegistryError> {
        let slot = Arc::clone(&self.searches).acquire_owned().await.map_err(|_| RegistryError::Stopping)?;
        let (folder, filter) = (self.folder.clone(), filter.clone());
        let search = spawn_blocking(move || {
            // A search continues when its client has left, and keeps its slot.
            let _slot = slot;
            find_lines(&folder, &filter)
        });
        let found = outcome(search).await?.map_err(RegistryError::Audit)?;
        Ok(AuditPage { node: self.node.clone(), lines: found.lines, next: found.next, first: found.first })
    }

    /// Reads lines of any member.
    ///
    /// # Errors
    /// `Members`, `Audit`, `MemberReport`, `View`.
    pub async fn read_at(&self, node: &str, filter: &AuditFilter) -> Result<AuditPage, RegistryError> {
        self.members.get(node, filter, self.read(filter)).await
    }

    /// The latest proven line of each node, as any member knows them.
    ///
    /// # Errors
    /// `Members`, `MemberReport`, `View`.
    pub async fn heads_at(&self, node: &str) -> Result<AuditHeadsReport, RegistryError> {
        self.members.get(node, &AuditHeadsQuestion {}, async { self.heads() }).await
    }

    /// Adds the questions of other nodes.
    pub fn answer(self: &Arc<Self>, handlers: &mut QuestionHandlers) {
        handlers.add(self, |trail, _, filter: AuditFilter| async move {
            Ok(trail.read(&filter).await.map_err(|error| error.to_string()))
        });
        handlers.add(self, |trail, _, AuditHeadsQuestion {}| async move {
            Ok(trail.heads().map_err(|error| error.to_string()))
        });
    }

    /// The latest proven line of each node.
    ///
    /// # Errors
    /// `View`.
    pub fn heads(&self) -> Result<AuditHeadsReport, RegistryError> {
        let state = self.consensus.local();
        let (heads, nodes) =
            state.read(|view| Ok::<_, ViewError>((access::audit_heads(view)?, query::nodes(view)?)))?;
        let name = |id: NodeId| nodes.iter().find(|node| node.id == id).map(|node| node.name.clone());
        let heads = heads.into_iter().map(|(id, head)| AuditHeadReport {
            node: name(id).unwrap_or_else(|| id.0.to_string()),
            sequence: head.sequence,
            hash: HEXLOWER.encode(&head.hash),
            at: rfc3339(head.at_ms),
        });
        let former = state
            .read(removed_nodes)?
            .into_iter()
            .map(|(_, row)| FormerMember { node: row.name, removed_at: rfc3339(row.at_ms) });
        Ok(AuditHeadsReport { node: Some(self.node.clone()), heads: heads.collect(), former: former.collect() })
    }

    async fn write(&self, control: &Arc<AccessControl>, stop: &CancellationToken) {
        let (mut writer, mut is_idle) = (self.new_writer(control), true);
        loop {
            stop.run_until_cancelled(self.queue.wait(is_idle)).await;
            let is_last = stop.is_cancelled();
            let step = spawn_blocking(move || {
                let is_idle = writer.step(is_last);
                (writer, is_idle)
            });
            (writer, is_idle) = match step.await {
                Ok(done) => done,
                Err(error) => {
                    tracing::error!(%error, "the writer of the audit log failed");
                    (self.new_writer(control), false)
                }
            };
            if is_last {
                return;
            }
        }
    }

    fn new_writer(&self, control: &Arc<AccessControl>) -> TrailWriter {
        TrailWriter::new(WriterContext {
            folder: self.folder.clone(),
            keep_bytes: self.settings.keep_bytes,
            pulls_percent: self.settings.pulls_percent,
            node: self.node.clone(),
            region: self.region.clone(),
            consensus: Arc::clone(&self.consensus),
            control: Arc::clone(control),
            queue: Arc::clone(&self.queue),
            log: Arc::clone(&self.log),
        })
    }

    /// Commits the last line, at most every [`COMMIT_EVERY`].
    async fn commit_heads(&self) {
        let (mut heads, mut committed) = (self.log.synced(), 0);
        loop {
            let newer = heads.wait_for(|head| head.sequence > committed).await.map(|head| *head);
            let Ok(head) = newer else { return };
            if self.commit(head).await {
                committed = head.sequence;
                sleep(COMMIT_EVERY).await;
            } else {
                sleep(COMMIT_RETRY).await;
            }
        }
    }

    async fn commit(&self, head: ChainHead) -> bool {
        let change = AccessChange::CommitAuditHead { sequence: head.sequence, hash: head.hash };
        let command = AccessCommand { author: Author::Node, by: self.node.clone(), change };
        match self.writer.propose(Command::Access(Box::new(command))).await {
            Ok(Outcome::Done) => true,
            // Without a leader, or during an upgrade.
            Ok(other) => {
                tracing::debug!(?other, "the head of the audit log was refused");
                false
            }
            Err(error) => {
                tracing::debug!(%error, "cannot commit the head of the audit log");
                false
            }
        }
    }

    /// After each time without a leader, looks for requests whose right had been taken away elsewhere.
    async fn review_cut_offs(&self, control: &Arc<AccessControl>) {
        let mut lines = CutOffLines::load(&self.folder, self.log.last()).await;
        loop {
            sleep(CHECK_EVERY).await;
            if control.mode() == AccessMode::Open {
                continue;
            }
            let is_cut_off = control.is_cut_off();
            // The leader may have been away for less than the interval.
            lines.note(self.log.was_cut_off() || is_cut_off, self.log.last()).await;
            let Some(since) = lines.since().filter(|_| !is_cut_off) else { continue };
            match self.review(control, since).await {
                Ok(until) => lines.forget(until).await,
                Err(error) => {
                    tracing::warn!(%error, "cannot review the requests since the node had no leader; retrying");
                    sleep(REVIEW_RETRY).await;
                }
            }
        }
    }

    /// Judges the permitted requests after line `since` by the current rows, and records those that have become wrong.
    /// Returns the last judged line.
    async fn review(&self, control: &Arc<AccessControl>, since: u64) -> Result<u64, RegistryError> {
        let deadline = Instant::now() + CONFIRM_WITHIN;
        let confirmed = self.consensus.view(Freshness::Linearizable { deadline }).await;
        confirmed.map_err(|_| RegistryError::NotConfirmed)?;
        sleep(SETTLE).await;
        let until = self.queue.submit(Vec::new()).await.map_err(RegistryError::Audit)?;
        let mut review = LateReview::new(Arc::clone(control), self.folder.clone(), since..until);
        loop {
            let step = spawn_blocking(move || review.step().map(|findings| (review, findings)));
            let (next, findings) = outcome(step).await??;
            review = next;
            if !findings.is_empty() {
                tracing::warn!(
                    requests = findings.len(),
                    "without a leader, this node has permitted requests that are not permitted any more; see `portolan \
                     audit late`"
                );
                self.queue.submit(findings).await.map_err(RegistryError::Audit)?;
            }
            if review.is_done() {
                return Ok(until);
            }
        }
    }
}
