//! Writes queued events to the log. Runs outside the async threads.

use super::line::{ChangeLine, LateLine, LineOrigin, LogEvent, LogLine, RequestLine};
use super::queue::{EventQueue, QueuedBatch, QueuedEvent};
use super::state::LogState;
use crate::access::control::AccessControl;
use crate::access::event::{AuditDecision, AuditEvent, DecisionKind};
use lru::LruCache;
use portolan_audit::{AuditLog, AuditOptions, ChainHead};
use portolan_consensus::Consensus;
use portolan_meta::access;
use portolan_meta::id::PrincipalId;
use portolan_meta::row::{BUILT_IN, Role};
use portolan_units::time::rfc3339;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Longest time until written lines are on the disk.
const SYNC_EVERY: Duration = Duration::from_secs(1);
/// Pause after an error.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// Number of principals whose names are in memory.
const NAMES: NonZeroUsize = NonZeroUsize::new(1_000).expect("1,000 is not zero");

/// What the writer needs of the node.
pub(super) struct WriterContext {
    pub(super) folder: PathBuf,
    pub(super) keep_bytes: u64,
    pub(super) pulls_percent: u8,
    pub(super) node: String,
    pub(super) region: String,
    pub(super) consensus: Arc<Consensus>,
    pub(super) control: Arc<AccessControl>,
    pub(super) queue: Arc<EventQueue>,
    pub(super) log: Arc<LogState>,
}

/// The only writer of the log.
pub(super) struct TrailWriter {
    context: WriterContext,
    /// `None` before the first event, and after an error.
    log: Option<AuditLog>,
    /// The last line that this process has written.
    written: ChainHead,
    /// Events that are not written yet.
    pending: QueuedBatch,
    is_synced: bool,
    synced_at: Instant,
    retry_at: Option<Instant>,
    origins: LineOrigins,
    holders: GrantHolders,
    pulls: PullSampler,
}

impl TrailWriter {
    pub(super) fn new(context: WriterContext) -> Self {
        Self {
            origins: LineOrigins::new(&context),
            holders: GrantHolders { consensus: Arc::clone(&context.consensus), names: LruCache::new(NAMES) },
            pulls: PullSampler { percent: context.pulls_percent, random: RandomState::new(), count: 0 },
            log: None,
            written: ChainHead::default(),
            pending: QueuedBatch::default(),
            is_synced: true,
            synced_at: Instant::now(),
            retry_at: None,
            context,
        }
    }

    /// Writes the queued events. After an error they stay, and the queue fills up. Returns whether there is nothing to
    /// do until the next event. `is_last`: the node stops.
    pub(super) fn step(&mut self, is_last: bool) -> bool {
        if !is_last && self.retry_at.is_some_and(|at| Instant::now() < at) {
            return false;
        }
        if self.pending.is_empty() {
            self.pending = self.context.queue.take();
        }
        let failure = self.write(is_last).err();
        self.retry_at = failure.as_ref().map(|_| Instant::now() + RETRY_AFTER);
        let folder = self.context.folder.display();
        let failure = failure.map(|error| format!("cannot write the audit log in {folder}: {error}"));
        match (self.context.log.set_failure(failure.clone()), failure) {
            (None, Some(failure)) => tracing::error!("{failure}"),
            (Some(_), None) => tracing::info!(folder = %folder, "the audit log is written again"),
            (None, None) | (Some(_), Some(_)) => {}
        }
        self.pending.is_empty() && self.is_synced
    }

    fn write(&mut self, is_last: bool) -> io::Result<()> {
        if self.pending.is_empty() && self.is_synced {
            return Ok(());
        }
        // After an error or the removal of its file it is dropped, and opened again.
        let mut log = match self.log.take().filter(AuditLog::is_in_place) {
            Some(log) => log,
            None => self.open()?,
        };
        self.append_pending(&mut log)?;
        log.write()?;
        let batch = std::mem::take(&mut self.pending);
        (self.is_synced, self.written) = (false, log.written());
        self.rotate(&mut log)?;
        let head = log.written();
        self.context.log.set_last(head.sequence);
        if is_last || batch.done.is_some() || self.synced_at.elapsed() >= SYNC_EVERY {
            log.sync()?;
            (self.is_synced, self.synced_at) = (true, Instant::now());
            self.context.log.set_synced(head);
        }
        if let Some(done) = batch.done {
            // The caller may have been cancelled.
            let _ = done.send(head.sequence);
        }
        self.log = Some(log);
        Ok(())
    }

    fn open(&mut self) -> io::Result<AuditLog> {
        let WriterContext { folder, keep_bytes, consensus, control, .. } = &self.context;
        let heads = consensus.local().read(access::audit_heads).map_err(io::Error::other)?;
        let own = heads.into_iter().find(|(node, _)| *node == consensus.node());
        let committed = own.map(|(_, row)| ChainHead { sequence: row.sequence, hash: row.hash }).unwrap_or_default();
        let committed = if self.written.sequence > committed.sequence { self.written } else { committed };
        let options = AuditOptions { folder: folder.clone(), keep_bytes: *keep_bytes, committed };
        let mut log = AuditLog::open(options)?;
        let (index, is_cut_off) = observe_node(&consensus.applied(), || control.is_cut_off());
        let origin = self.origins.next(consensus.time().at_ms, index, is_cut_off);
        log.append(&LogLine { origin, event: LogEvent::Begin { lines_lost: log.has_lost_lines() } })?;
        Ok(log)
    }

    /// Records in the chain which files are too old, and then removes them.
    fn rotate(&mut self, log: &mut AuditLog) -> io::Result<()> {
        let WriterContext { consensus, control, .. } = &self.context;
        let origins = &mut self.origins;
        log.rotate(|kept| {
            let (index, is_cut_off) = observe_node(&consensus.applied(), || control.is_cut_off());
            LogLine {
                origin: origins.next(consensus.time().at_ms, index, is_cut_off),
                event: LogEvent::Rotate { kept },
            }
        })
    }

    fn append_pending(&mut self, log: &mut AuditLog) -> io::Result<()> {
        let Self { context, origins, holders, pulls, pending, .. } = self;
        let (now, now_ms) = (Instant::now(), context.consensus.time().at_ms);
        let (index, is_cut_off) = observe_node(&context.consensus.applied(), || context.control.is_cut_off());
        if is_cut_off {
            context.log.note_cut_off();
        }
        for QueuedEvent { event, at, index } in &pending.events {
            // Without a leader, every line counts: the node reviews them later.
            if is_ordinary_pull(event) && !is_cut_off && !pulls.takes_next() {
                continue;
            }
            let age_ms = u64::try_from(now.saturating_duration_since(*at).as_millis()).unwrap_or(u64::MAX);
            let origin = origins.next(now_ms.saturating_sub(age_ms), *index, is_cut_off);
            let grant = match &event.decision {
                AuditDecision::Allowed(permission) => permission.grant.as_ref(),
                AuditDecision::Denied(_) => None,
            };
            let holder = match grant {
                Some(grant) => holders.name(grant.holder),
                None => "",
            };
            log.append(&RequestLine::new(origin, event, holder))?;
        }
        for change in &pending.changes {
            log.append(&ChangeLine::new(origins.next(now_ms, index, is_cut_off), change))?;
        }
        if pending.lost > 0 {
            let event = LogEvent::Lost { events: pending.lost };
            log.append(&LogLine { origin: origins.next(now_ms, index, is_cut_off), event })?;
        }
        for finding in &pending.findings {
            let origin = origins.next(now_ms, index, is_cut_off);
            log.append(&LateLine { origin, decision: DecisionKind::Late.name(), finding })?;
        }
        Ok(())
    }
}

/// Returns the newest log entry that this node has applied, and whether the node has no leader.
fn observe_node(applied: &watch::Receiver<u64>, is_cut_off: impl FnOnce() -> bool) -> (u64, bool) {
    // In a statement of its own, so that the borrow ends here: `is_cut_off` borrows the index again. If an apply waited
    // in between to publish the next index, both would wait for each other forever, and soon the whole node for them.
    let index = *applied.borrow();
    (index, is_cut_off())
}

/// Whether the settings may omit the event. With wrong credentials, even the pull of a public image is a failed
/// sign-in.
fn is_ordinary_pull(event: &AuditEvent) -> bool {
    event.role == Some(Role::Reader)
        && event.decision.kind() == DecisionKind::Allowed
        && event.identity.defect.is_none()
}

/// What every line of this node has.
struct LineOrigins {
    node: String,
    region: String,
    /// Time of the last line, also as a text: many lines have the same. Lines are searched by their time, so it never
    /// goes back.
    last_ms: u64,
    time: String,
}

impl LineOrigins {
    fn new(context: &WriterContext) -> Self {
        Self { node: context.node.clone(), region: context.region.clone(), last_ms: 0, time: rfc3339(0) }
    }

    fn next(&mut self, at_ms: u64, index: u64, cut_off: bool) -> LineOrigin<'_> {
        if at_ms > self.last_ms {
            (self.last_ms, self.time) = (at_ms, rfc3339(at_ms));
        }
        LineOrigin { time: &self.time, node: &self.node, region: &self.region, index, cut_off }
    }
}

/// The names of the principals whose grants permit requests. A principal keeps its name, and its id is never used
/// again.
struct GrantHolders {
    consensus: Arc<Consensus>,
    names: LruCache<PrincipalId, String>,
}

impl GrantHolders {
    fn name(&mut self, id: PrincipalId) -> &str {
        if let Some((_, name)) = BUILT_IN.iter().find(|(built_in, _)| *built_in == id) {
            return name;
        }
        let consensus = &self.consensus;
        self.names.get_or_insert(id, || {
            // The principal may have been removed since the decision.
            let name = consensus.local().read(|view| access::principal_name(view, id));
            name.ok().flatten().unwrap_or_else(|| id.0.to_string())
        })
    }
}

/// Selects the permitted pulls that are recorded. Clients cannot predict the selection.
struct PullSampler {
    percent: u8,
    random: RandomState,
    count: u64,
}

impl PullSampler {
    fn takes_next(&mut self) -> bool {
        self.count = self.count.wrapping_add(1);
        self.percent >= 100 || self.random.hash_one(self.count) % 100 < u64::from(self.percent)
    }
}

#[cfg(test)]
mod tests {
    use super::{AuditDecision, AuditEvent, PullSampler, RandomState, Role, is_ordinary_pull, observe_node};
    use portolan_auth::{Access, Defect, Identity, Permission};
    use std::sync::mpsc;
    use std::thread;
    use std::time::Duration;
    use tokio::sync::watch;

    const TIMEOUT: Duration = Duration::from_secs(30);

    #[test]
    fn a_pull_with_wrong_credentials_is_always_recorded() {
        for (defect, is_ordinary) in [(None, true), (Some(Defect::Wrong), false)] {
            let event = AuditEvent {
                request: String::new(),
                address: None,
                forwarded: None,
                agent: None,
                identity: Identity { defect, ..Identity::anonymous() }.into(),
                action: "manifest.read",
                method: None,
                values: serde_json::Map::new(),
                access: Access::Read,
                repo: None,
                reference: None,
                role: Some(Role::Reader),
                decision: AuditDecision::Allowed(Permission::without_grant()),
                status: 200,
            };
            assert_eq!(is_ordinary_pull(&event), is_ordinary, "{:?}", event.identity);
        }
    }

    #[test]
    fn an_apply_never_waits_for_the_writer() {
        let sender = watch::Sender::new(7);
        let (applied, (published, is_published)) = (sender.subscribe(), mpsc::channel());
        let publish = || {
            thread::spawn(move || {
                sender.send_replace(8);
                published.send(())
            });
            is_published.recv_timeout(TIMEOUT).is_ok()
        };
        assert_eq!(observe_node(&applied, publish), (7, true), "the next index could not be published");
    }

    #[test]
    fn the_configured_percentage_of_the_pulls_is_recorded() {
        for (percent, expected) in [(0, 0..=0), (10, 800..=1_200), (100, 10_000..=10_000)] {
            let mut sampler = PullSampler { percent, random: RandomState::new(), count: 0 };
            let taken = (0..10_000).filter(|_| sampler.takes_next()).count();
            assert!(expected.contains(&taken), "{percent} %: {taken}");
        }
    }
}
