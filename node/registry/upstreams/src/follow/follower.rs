//! Collects what happens, asks for a decision, carries that out, and publishes the result.

use super::disk::SiteDisk;
use super::fetches::ReleaseFetches;
use super::link::{HubLink, HubNews};
use super::plan::{FollowDecision, FollowEvent, FollowMemory, SiteFacts, SiteTag, decide};
use super::writer::FollowWriter;
use crate::questions::FollowStatus;
use crate::upstream::{SiteRuntime, Upstream};
use portolan_meta::site::{self, FollowChange, FollowProgress};
use portolan_oci::Digest;
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::inventory::SiteProgressReport;
use portolan_registry_base::tasks::outcome;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep_until};

const TICK: Duration = Duration::from_millis(500);
/// The pause after a decision, as a multiple of its duration: if something has happened since, and if not. With a
/// hundred thousand open tags, a decision takes about a second.
const ACTIVE_PAUSE: u32 = 4;
const IDLE_PAUSE: u32 = 100;

/// Follows the hub until another follower replaces this one. Does nothing for other upstreams.
pub(crate) async fn run(upstream: Arc<Upstream>) -> Result<(), RegistryError> {
    let Some(state) = &upstream.site else { return Ok(()) };
    let writer = FollowWriter::begin(Arc::clone(&upstream)).await?;
    let progress = upstream.read(|view| site::progress(view, &upstream.row.prefix))?;

    let first =
        SiteProgressReport { done: progress.done, delta_saved_bytes: progress.saved_bytes, ..Default::default() };
    let report = watch::Sender::new(first);
    let (sender, news) = mpsc::channel(1);
    let link = HubLink::new(writer.clone(), report.subscribe(), progress.done);
    *state.status.lock() = FollowStatus { current_ms: progress.current_ms, ..FollowStatus::default() };

    let follower =
        Follower { writer, state, report, news, fetches: ReleaseFetches::new(&upstream), events: Vec::new() };
    let result = tokio::select! {
        result = Box::pin(link.run(sender)) => result,
        result = Box::pin(follower.run()) => result,
    };
    *state.status.lock() = FollowStatus::default();
    result
}

struct Follower<'a> {
    writer: FollowWriter,
    state: &'a SiteRuntime,
    report: watch::Sender<SiteProgressReport>,
    news: mpsc::Receiver<HubNews>,
    fetches: ReleaseFetches,
    /// What the next decision gets.
    events: Vec<FollowEvent>,
}

impl Follower<'_> {
    async fn run(mut self) -> Result<(), RegistryError> {
        let mut memory = FollowMemory::default();
        let mut decided = Instant::now();
        let mut took = Duration::ZERO;
        while self.writer.is_current()? && !self.has_lost_blobs().await? {
            let pause = if self.events.is_empty() { TICK.max(took * IDLE_PAUSE) } else { took * ACTIVE_PAUSE };
            let mut reply = None;
            tokio::select! {
                biased;
                Some(news) = self.news.recv() => reply = self.note(news),
                Some(ended) = self.fetches.next_ended() => {
                    self.events.push(ended);
                    continue;
                }
                () = sleep_until((decided + pause).min(Instant::now() + TICK)) => {
                    if Instant::now() < decided + pause {
                        continue;
                    }
                }
            }

            let began = Instant::now();
            let decision;
            (memory, decision) = self.decide(memory).await?;
            took = began.elapsed();

            // The link has ended if nobody waits for this.
            let _ = reply.map(|reply| reply.send(decision.rejection.clone()));
            self.carry_out(decision).await?;
            decided = Instant::now();
        }
        Ok(())
    }

    fn note(&mut self, news: HubNews) -> Option<oneshot::Sender<Option<String>>> {
        let (event, reply) = match news {
            HubNews::Inventory(inventory, reply) => (FollowEvent::Inventory(inventory), Some(reply)),
            HubNews::Outage(cause) => (FollowEvent::Outage(cause), None),
        };
        self.events.push(event);
        reply
    }

    /// Whether a blob has lost its last copy since the last comparison. Then the next follower compares everything.
    async fn has_lost_blobs(&mut self) -> Result<bool, RegistryError> {
        let upstream = &self.writer.upstream;
        let losses = upstream.node.layers.replication.lost_blobs();
        if *self.state.seen_losses.lock() == losses {
            return Ok(false);
        }

        let progress = upstream.read(|view| site::progress(view, &upstream.row.prefix))?;
        self.writer.commit(FollowChange::Record(FollowProgress { done: None, ..progress })).await?;
        *self.state.seen_losses.lock() = losses;
        Ok(true)
    }

    async fn decide(&mut self, mut memory: FollowMemory) -> Result<(FollowMemory, FollowDecision), RegistryError> {
        let mut events = std::mem::take(&mut self.events);
        events.push(FollowEvent::Saved(std::mem::take(&mut *self.state.saved_bytes.lock())));

        let upstream = Arc::clone(&self.writer.upstream);
        let deciding = spawn_blocking(move || {
            let node = &upstream.node;
            let disk = SiteDisk::measure(&upstream)?;
            let is_demanded = |name: &SiteTag| upstream.is_demanded(&name.repo, &name.tag);
            let received = |blob: &Digest| disk.received(blob);
            let decision = upstream.read(|view| {
                let site = SiteFacts {
                    view,
                    row: &upstream.row,
                    node: node.layers.consensus.node(),
                    now_ms: node.state.reader.now_ms(),
                    spread: rand::random_range(1.0..1.5),
                    is_demanded: &is_demanded,
                    received: &received,
                    free_bytes: disk.free_bytes,
                };
                decide(&mut memory, events, &site)
            });
            decision.map(|decision| (memory, decision))
        });
        outcome(deciding).await?
    }

    async fn carry_out(&mut self, decision: FollowDecision) -> Result<(), RegistryError> {
        let FollowDecision { steps, fetches, status, report, .. } = decision;
        if let Some(plan) = fetches {
            self.fetches.follow(plan);
        }

        for step in steps {
            let item = step.item();
            let result = Box::pin(self.writer.carry_out(step)).await?;
            let Some(item) = item else { continue };
            self.events.push(FollowEvent::Ended(item, result));

            // A quarantine also overtakes thousands of deletions.
            if !self.news.is_empty() {
                break;
            }
        }

        self.publish(status, report);
        Ok(())
    }

    fn publish(&self, status: FollowStatus, report: SiteProgressReport) {
        let before = std::mem::replace(&mut *self.state.status.lock(), status.clone());
        if let Some(error) = status.failure.filter(|_| before.failure.is_none()) {
            tracing::warn!(%error, "cannot take over a change of the hub; this site will retry");
        }

        self.report.send_if_modified(|old| {
            // Each inventory ends a request anyway, so the beginning of a download needs no further one.
            let is_news = old.error != report.error
                || !report.busy && *old != report
                || old.lacking.iter().any(|tag| !report.lacking.contains(tag));
            *old = report;
            is_news
        });
    }
}
