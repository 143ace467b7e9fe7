//! All downstreams on this node: starts and stops its senders, answers other nodes, and reports to the status.

use crate::destination::SendFailure;
use crate::link::DownstreamLink;
use crate::questions::{ArrivalQuestion, ComparisonQuestion, LoginQuestion};
use crate::report::{DownstreamComparison, DownstreamState};
use crate::selection::SendVerdict;
use crate::sender::DownstreamSender;
use crate::telemetry;
use parking_lot::Mutex;
use portolan_meta::command::Command;
use portolan_meta::downstream::{
    self, DownstreamCommand, DownstreamItem, DownstreamName, DownstreamProgress, DownstreamRow,
};
use portolan_meta::row::{NodeRow, NodeState};
use portolan_meta::view::{View, ViewError};
use portolan_meta::{query, site};
use portolan_peer::{PeerQuestion, QuestionHandlers};
use portolan_registry_base::error::{DownstreamError, RegistryError};
use portolan_registry_base::tasks::unless_leaderless;
use portolan_registry_content::services::ContentServices;
use portolan_registry_remote::client::RemoteClient;
use portolan_registry_remote::nodes::{connectors, ranked};
use portolan_registry_remote::options::RemoteRole;
use portolan_registry_upstreams::Upstreams;
use portolan_workers::WorkerSet;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::sleep;
use tokio_util::sync::{CancellationToken, DropGuard};

const UPKEEP_INTERVAL: Duration = Duration::from_millis(250);
const SWEEP_INTERVAL: Duration = Duration::from_secs(2);
/// Pause before a node begins to send again after an error, or after another node has taken over. Two nodes may for a
/// while disagree about which of them comes first.
const RESTART_PAUSE: Duration = Duration::from_secs(3);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(90);
const WARN_AFTER_MS: u64 = 15 * 60 * 1_000;
const MAX_AWAITED: usize = 64;
const NO_NODE: &str = "no node that may connect to it is up";
const PAUSED: &str = "it is paused since the cluster was restored or recovered; `portolan downstream sync` resumes it";

/// The registries to which the cluster pushes.
pub struct Downstreams {
    pub(crate) node: Arc<ContentServices>,
    pub(crate) upstreams: Arc<Upstreams>,
    workers: WorkerSet,
    /// By the ids of the downstreams.
    known: Mutex<HashMap<u64, KnownDownstream>>,
    warnings: Mutex<DownstreamWarnings>,
}

#[derive(Default)]
struct KnownDownstream {
    link: Option<Arc<DownstreamLink>>,
    /// The sender on this node, which ends with the guard. The channel closes when it has ended by itself.
    sender: Option<(mpsc::Sender<DownstreamItem>, DropGuard)>,
    /// Since when this node has seen a state other than `current`.
    lagging_ms: Option<u64>,
}

#[derive(Default)]
struct DownstreamWarnings {
    failure: Option<String>,
    withdrawn: Option<String>,
}

/// The state of a downstream, by its rows.
pub(crate) struct DownstreamHealth {
    pub(crate) progress: DownstreamProgress,
    pub(crate) state: DownstreamState,
    /// Why nothing can be sent.
    pub(crate) error: Option<String>,
}

impl DownstreamHealth {
    pub(crate) fn read(view: &dyn View, row: &DownstreamRow, has_node: bool) -> Result<Self, ViewError> {
        let progress = downstream::progress(view, row.id)?;
        if progress.is_paused(view)? {
            return Ok(Self { progress, state: DownstreamState::Paused, error: Some(PAUSED.to_owned()) });
        }

        let error = if has_node { progress.error.clone() } else { Some(NO_NODE.to_owned()) };
        let state = if error.is_some() || progress.failed > 0 {
            DownstreamState::Failing
        } else if progress.pass.is_some() || progress.done < site::cursor(view, &row.name.prefix)?.revision {
            DownstreamState::Behind
        } else {
            DownstreamState::Current
        };
        Ok(Self { progress, state, error })
    }

    /// Since when it needs attention, and why. `lagging_ms` is the time since which it has not been current.
    fn trouble(&self, lagging_ms: u64) -> (u64, String) {
        let DownstreamProgress { failing_ms, advanced_ms, failed, .. } = self.progress;
        // A registry that limits only writes answers each probe, which ends the failure, but the sender never advances.
        let stalled_ms = lagging_ms.max(advanced_ms);
        let since_ms =
            failing_ms.filter(|_| self.state == DownstreamState::Failing).unwrap_or(stalled_ms).min(stalled_ms);
        let cause = match &self.error {
            Some(error) => error.clone(),
            None if failed > 0 => format!("tags that cannot be sent: {failed}"),
            None => "it is behind, and its sender makes no progress".to_owned(),
        };
        (since_ms, cause)
    }
}

impl Downstreams {
    pub fn start(node: ContentServices, upstreams: &Arc<Upstreams>, workers: &WorkerSet) -> Arc<Self> {
        telemetry::describe();
        let downstreams = Arc::new(Self {
            node: Arc::new(node),
            upstreams: Arc::clone(upstreams),
            workers: workers.clone(),
            known: Mutex::default(),
            warnings: Mutex::default(),
        });
        workers.controller_of("downstreams", &downstreams, |own| std::future::ready(own.upkeep()));
        workers.controller_of("downstream_rows", &downstreams, Self::sweep);
        downstreams
    }

    /// The first downstream that has needed attention for 15 minutes, for pings.
    pub fn failure(&self) -> Option<String> {
        self.warnings.lock().failure.clone()
    }

    /// The first downstream that has quarantined or purged images, for pings.
    pub fn withdrawn(&self) -> Option<String> {
        self.warnings.lock().withdrawn.clone()
    }

    /// The nodes that may connect to a downstream. The first one sends.
    pub(crate) fn connectors(&self, row: &DownstreamRow) -> Result<Vec<NodeRow>, RegistryError> {
        connectors(&self.node, &row.via, &row.name.to_string(), None)
    }

    fn is_first(&self, nodes: &[NodeRow]) -> bool {
        nodes.first().is_some_and(|first| first.id == self.node.layers.consensus.node())
            && !self.node.state.reader.is_cut_off()
    }

    fn upkeep(&self) -> Result<Duration, RegistryError> {
        let state = self.node.state.reader.local();
        let rows = state.read(downstream::downstreams)?;
        let mut all = self.known.lock();
        all.retain(|id, _| rows.iter().any(|row| row.id == *id));

        let now_ms = self.node.state.reader.now_ms();
        let mut warnings = DownstreamWarnings::default();
        let mut longest_ms = 0;
        for row in rows {
            let nodes = self.connectors(&row)?;
            let health = state.read(|view| DownstreamHealth::read(view, &row, !nodes.is_empty()))?;
            let known = all.entry(row.id).or_default();
            let is_first = self.is_first(&nodes);

            // One node reports, so that the status names a downstream once.
            let reports = is_first || nodes.is_empty();
            known.lagging_ms = (health.state != DownstreamState::Current).then(|| known.lagging_ms.unwrap_or(now_ms));
            if let Some((since_ms, cause)) = known.lagging_ms.map(|lagging_ms| health.trouble(lagging_ms)) {
                longest_ms = longest_ms.max(now_ms.saturating_sub(since_ms));
                if reports && now_ms >= since_ms + WARN_AFTER_MS {
                    warnings.failure.get_or_insert_with(|| format!("{}: {cause:.300}", row.name));
                }
            }
            if let (true, count @ 1..) = (reports, health.progress.withdrawn) {
                let text = || format!("{}: quarantined or purged images that are still there: {count}", row.name);
                warnings.withdrawn.get_or_insert_with(text);
            }

            if !is_first || health.state == DownstreamState::Paused {
                known.sender = None;
            } else if known.sender.as_ref().is_none_or(|(awaited, _)| awaited.is_closed())
                && !self.has_hidden_sender(&health.progress)?
            {
                self.start_sender(row, known);
            }
        }

        telemetry::failing_seconds().set(Duration::from_millis(longest_ms));
        *self.warnings.lock() = warnings;
        Ok(UPKEEP_INTERVAL)
    }

    /// Two nodes that reach the leader, but not each other, would both come first. They would displace each other for
    /// ever, so a node waits until the leader confirms that a silent sender is down.
    fn has_hidden_sender(&self, progress: &DownstreamProgress) -> Result<bool, ViewError> {
        let Some((sender, _)) = progress.sender else { return Ok(false) };
        let row = self.node.state.reader.local().read(|view| query::node(view, sender))?;
        Ok(self.node.layers.peers.health().is_silent(sender) && row.is_some_and(|row| row.state == NodeState::Up))
    }

    /// Each run has a new link, so `set` and `sync` end all backoffs.
    fn start_sender(&self, row: DownstreamRow, known: &mut KnownDownstream) {
        let link = DownstreamLink::new(row, &self.node, &self.upstreams);
        let stop = CancellationToken::new();
        let (hasten, mut awaited) = mpsc::channel(MAX_AWAITED);
        known.link = Some(Arc::clone(&link));
        known.sender = Some((hasten, stop.clone().drop_guard()));

        let workers = self.workers.clone();
        let sending = async move {
            let run = async {
                match unless_leaderless(DownstreamSender::run(Arc::clone(&link), &mut awaited).await) {
                    // A command or another node has ended the run.
                    Err(RegistryError::Downstream(DownstreamError::Conflict(_)) | RegistryError::Busy(_)) => Ok(()),
                    result => result,
                }
            };
            let is_sound = workers.watch("downstream_sender", run).await.is_ok();

            let progress = link.read(|selection| downstream::progress(selection.view, link.row.id));
            if !is_sound || !progress.is_ok_and(|progress| progress.sender.is_none()) {
                sleep(RESTART_PAUSE).await;
            }
        };
        self.node.tasks.spawn(async move { stop.run_until_cancelled(Box::pin(sending)).await.unwrap_or_default() });
    }

    async fn sweep(self: Arc<Self>) -> Result<Duration, RegistryError> {
        let has_rows = self.node.state.reader.local().read(downstream::next_ended)?.is_some();
        if !has_rows || !self.is_first(&ranked(&self.node, "downstreams", None)?) {
            return Ok(SWEEP_INTERVAL);
        }

        let command = Command::Downstream(Box::new(DownstreamCommand::Sweep));
        unless_leaderless(self.node.state.writer.commit(command).await)?;
        Ok(UPKEEP_INTERVAL)
    }

    /// Adds the questions of other nodes.
    pub fn answer(self: &Arc<Self>, handlers: &mut QuestionHandlers) {
        handlers.add(self, async |own, _, question| Ok(own.sign_in_here(question).await));
        handlers.add(self, async |own, _, question| Ok(own.find_here(question).await));
        handlers.add(self, async |own, _, question| Ok(own.compare_here(question).await));
    }

    /// Asks the first of these nodes that answers. `here` is how this node would.
    pub(crate) async fn ask<T, Q, F>(
        self: &Arc<Self>,
        nodes: &[NodeRow],
        question: Q,
        here: fn(Arc<Self>, Q) -> F,
    ) -> Result<T, String>
    where
        Q: PeerQuestion<Answer = Result<T, String>>,
        F: Future<Output = Result<T, String>>,
    {
        for node in nodes.iter().take(3) {
            if node.id == self.node.layers.consensus.node() {
                return here(Arc::clone(self), question).await;
            }
            if let Ok(answer) = self.node.layers.peers.ask(node.id, &question, ANSWER_TIMEOUT).await {
                return answer;
            }
        }
        Err("no node that may connect to it answers".to_owned())
    }

    pub(crate) async fn sign_in_here(self: Arc<Self>, question: LoginQuestion) -> Result<Option<String>, String> {
        let LoginQuestion { connection, credentials, are_kept } = question;
        let signing_in = async {
            let client = RemoteClient::new(&connection, RemoteRole::Downstream, credentials.as_deref(), &self.node)?;
            client.try_settings(&connection, are_kept).await
        };
        signing_in.await.map_err(|error| SendFailure::from(error).into_text())
    }

    pub(crate) async fn find_here(self: Arc<Self>, question: ArrivalQuestion) -> Result<(), String> {
        let ArrivalQuestion { name, repo, tags, image } = question;
        let link = self.current_link(&name).await.map_err(SendFailure::into_text)?;

        let mut missing = None;
        for tag in tags {
            let finding = async {
                if let SendVerdict::Refused(reason) = link.read(|selection| selection.verdict(&repo, &tag))? {
                    return Err(SendFailure::Failed(reason));
                }
                link.find_image(&repo, &tag, image).await
            };
            let Err(failure) = finding.await else { return Ok(()) };
            missing.get_or_insert(failure.into_text());

            if let Some((awaited, _)) = self.known.lock().get(&link.row.id).and_then(|known| known.sender.as_ref()) {
                // If the channel is full, the client asks again.
                let _ = awaited.try_send(DownstreamItem::Tag(repo.clone(), tag));
            }
        }
        Err(missing.unwrap_or_default())
    }

    pub(crate) async fn compare_here(
        self: Arc<Self>,
        question: ComparisonQuestion,
    ) -> Result<DownstreamComparison, String> {
        let comparing = async { self.current_link(&question.name).await?.compare_page(question.after).await };
        comparing.await.map_err(SendFailure::into_text)
    }

    /// Returns the link after a read barrier, so that this node knows each signature that its caller knows.
    async fn current_link(&self, name: &DownstreamName) -> Result<Arc<DownstreamLink>, SendFailure> {
        let row = self.node.state.reader.linearizable().await?.read(|view| downstream::downstream(view, name))?;
        let row = row.ok_or_else(|| SendFailure::Failed("it has been removed".to_owned()))?;

        let mut all = self.known.lock();
        let link = &mut all.entry(row.id).or_default().link;
        link.take_if(|link| link.row.revision != row.revision);
        Ok(Arc::clone(link.get_or_insert_with(|| DownstreamLink::new(row, &self.node, &self.upstreams))))
    }
}
