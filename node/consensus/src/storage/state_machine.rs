//! openraft's state machine, implemented on [`StateDatabase`]: a batch of entries becomes one write.

use crate::encoding::encode;
use crate::encoding::types::{ApplyReply, LogEntry, LogId, RaftTypes, SnapshotMeta, StoredMembership, index_of};
use crate::metrics;
use crate::reports::divergence::DivergenceDetector;
use crate::storage::awaited_outcomes::{AppliedOutcome, AwaitedOutcomes};
use crate::storage::change::AppliedChange;
use crate::storage::disk::blocking;
use crate::storage::markers::{self, LAST_APPLIED, MEMBERSHIP};
use crate::storage::snapshot::{Snapshot, SnapshotBuilder, SnapshotData, copy_checkpoint, current};
use crate::storage::traces::EntryTraces;
use futures::{Stream, StreamExt};
use openraft::entry::RaftEntry;
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine};
use openraft::{EmptyNode, EntryPayload, Membership, OptionalSend};
use portolan_meta::automatic::{AutomaticChange, automatic_changes};
use portolan_meta::command::Proposal;
use portolan_meta::family::Family;
use portolan_meta::id::NodeId;
use portolan_meta::key::access::is_access;
use portolan_meta::view::{RowWrite, View, ViewError, Writes};
use portolan_meta::{Overlay, codec, query};
use portolan_meta_apply::apply;
use portolan_peer::ReplicaDigest;
use portolan_sabotage::Sabotage;
use portolan_store::StateDatabase;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;
use tokio::sync::{broadcast, watch};

/// Number of batches with changes of this node that may wait for the audit log.
const AUTOMATIC_BACKLOG: usize = 256;

/// A start of a node: its id, and the number of the start.
pub(crate) type NodeStart = (NodeId, u64);

/// Publishes what the state machine has applied.
#[derive(Clone)]
pub(crate) struct ApplyNotifier {
    /// This start of the node.
    own: NodeStart,
    /// Index of the newest applied entry.
    pub(crate) applied: watch::Sender<u64>,
    pub(crate) changes: broadcast::Sender<AppliedChange>,
    /// See [`crate::Consensus::automatic_changes`].
    pub(crate) automatic: broadcast::Sender<Arc<[AutomaticChange]>>,
    /// Newest applied time stamp, in milliseconds since the Unix epoch.
    pub(crate) clock_ms: Arc<AtomicU64>,
    /// See [`crate::Consensus::access_revision`].
    pub(crate) access: Arc<AtomicU64>,
    pub(crate) outcomes: AwaitedOutcomes,
    pub(crate) replicas: Arc<DivergenceDetector>,
}

impl ApplyNotifier {
    /// `backlog`: see [`crate::ConsensusConfig::change_backlog`].
    pub(crate) fn new(own: NodeStart, backlog: usize) -> Self {
        Self {
            own,
            applied: watch::Sender::new(0),
            changes: broadcast::Sender::new(backlog.max(1)),
            automatic: broadcast::Sender::new(AUTOMATIC_BACKLOG),
            clock_ms: Arc::default(),
            access: Arc::default(),
            outcomes: AwaitedOutcomes::default(),
            replicas: Arc::default(),
        }
    }

    /// Publishes the values of a whole state, at the start and after a snapshot replaced it.
    fn publish_state(&self, state: &StateDatabase, applied: u64) -> io::Result<()> {
        self.access.fetch_add(1, Ordering::Release);
        let (clock_ms, digest) =
            state.read(|view| Ok((query::clock_ms(view)?, query::replica_digest(view)?))).map_err(store_failed)?;
        self.clock_ms.store(clock_ms, Ordering::Relaxed);
        self.replicas.replaced(digest.map(|digest| ReplicaDigest { index: applied, digest }));
        Ok(())
    }

    fn publish(&self, applied: u64, changes: impl IntoIterator<Item = AppliedChange>) {
        self.applied.send_replace(applied);
        for change in changes {
            // Without a receiver the change is dropped. That is safe, because a new subscriber scans the state first.
            let _ = self.changes.send(change);
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct BatchLimits {
    /// See [`crate::ConsensusConfig::apply_batch_entries`].
    pub(crate) entries: usize,
    /// See [`crate::ConsensusConfig::apply_batch_bytes`].
    pub(crate) bytes: u64,
}

pub(crate) struct StateMachine {
    state: Arc<StateDatabase>,
    notifier: ApplyNotifier,
    limits: BatchLimits,
    traces: Arc<EntryTraces>,
    last_applied: Option<LogId>,
    membership: StoredMembership,
}

impl StateMachine {
    /// Reads the last applied entry and the membership from the state.
    pub(crate) fn open(
        state: Arc<StateDatabase>,
        notifier: ApplyNotifier,
        limits: BatchLimits,
        traces: Arc<EntryTraces>,
    ) -> io::Result<Self> {
        let (last_applied, membership) = markers::of_state(&state)?;
        notifier.publish_state(&state, index_of(last_applied))?;
        notifier.applied.send_replace(index_of(last_applied));
        Ok(Self { state, notifier, limits, traces, last_applied, membership })
    }

    /// Writes a batch, then publishes it. The write runs on the blocking thread pool, because RocksDB may stall writers
    /// while a node catches up.
    async fn apply_batch(&mut self, batch: Vec<EntryResponder<RaftTypes>>) -> io::Result<()> {
        let (Some((first, _)), Some((last, _))) = (batch.first(), batch.last()) else { return Ok(()) };
        let last_applied = last.log_id();
        let spans = self.traces.apply(first.index()..=last.index());
        let (start, entries) = (Instant::now(), batch.len());
        let (state, own) = (Arc::clone(&self.state), self.notifier.own);
        let applied = blocking(move || write_batch(&state, Some(own), last_applied, batch)).await?;
        drop(spans);
        self.last_applied = Some(last_applied);
        if let Some(membership) = applied.membership {
            self.membership = membership;
        }
        self.notifier.clock_ms.fetch_max(applied.clock_ms, Ordering::Relaxed);
        self.notifier.replicas.applied(applied.digests);
        if applied.changes_access {
            // The state has the new rows already, and the entries do not count as applied yet.
            self.notifier.access.fetch_add(1, Ordering::Release);
        }
        self.notifier.publish(last_applied.index, applied.changes);
        for (sequence, outcome) in applied.outcomes {
            self.notifier.outcomes.deliver(sequence, outcome);
        }
        if !applied.automatic.is_empty() {
            // Without a receiver there is no audit log.
            let _ = self.notifier.automatic.send(applied.automatic.into());
        }
        metrics::applied(entries, start.elapsed());
        for (responder, reply) in applied.answers {
            responder.send(reply);
        }
        Ok(())
    }
}

/// Applies entries for which nobody waits, and writes all changes in one batch.
pub(crate) fn apply_entries(state: &StateDatabase, entries: Vec<LogEntry>) -> io::Result<()> {
    let Some(last_applied) = entries.last().map(RaftEntry::log_id) else { return Ok(()) };
    write_batch(state, None, last_applied, entries.into_iter().map(|entry| (entry, None)).collect()).map(drop)
}

struct AppliedBatch {
    clock_ms: u64,
    /// Whether a row changed that decides about access.
    changes_access: bool,
    digests: Vec<ReplicaDigest>,
    membership: Option<StoredMembership>,
    changes: Vec<AppliedChange>,
    /// Changes that this start of the node has made without a client.
    automatic: Vec<AutomaticChange>,
    answers: Vec<(ApplyResponder<RaftTypes>, ApplyReply)>,
    /// Sequence numbers and outcomes of the proposals that this start of the node has forwarded to a leader.
    outcomes: Vec<(u64, AppliedOutcome)>,
}

/// Applies each entry on top of the changes of the earlier ones, and writes all changes in one batch. `own`: the start
/// whose changes are described for the audit log. After a crash, those of earlier starts are applied again.
fn write_batch(
    state: &StateDatabase,
    own: Option<NodeStart>,
    last_applied: LogId,
    batch: Vec<EntryResponder<RaftTypes>>,
) -> io::Result<AppliedBatch> {
    let batch = decode_all(batch)?;
    let latest = state.latest();
    let mut overlay = Overlay::new(&latest);
    overlay.prefetch(batch.iter().filter_map(|decoded| decoded.proposal.as_ref())).map_err(io::Error::other)?;
    let (mut membership, mut automatic, mut outcomes) = (None, Vec::new(), Vec::new());
    let (mut answers, mut digests) = (Vec::with_capacity(batch.len()), Vec::with_capacity(batch.len()));
    for DecodedEntry { log_id, proposal, config, responder } in batch {
        let reply = match proposal {
            Some(proposal) => {
                let (writes, outcome) = apply(&overlay, log_id.index, &proposal).map_err(io::Error::other)?;
                if own == Some((proposal.key.node, proposal.key.incarnation)) {
                    automatic.extend(described(&overlay, log_id.index, &proposal, &writes));
                    if responder.is_none() {
                        outcomes.push((proposal.key.sequence, (log_id.index, outcome.clone())));
                    }
                }
                overlay.absorb(writes);
                ApplyReply(Some(outcome))
            }
            None => ApplyReply(None),
        };
        if let Some(digest) = query::replica_digest(&overlay).map_err(store_failed)? {
            digests.push(ReplicaDigest { index: log_id.index, digest });
        }
        if let Some(config) = config {
            membership = Some(StoredMembership::new(Some(log_id), config));
        }
        if let Some(responder) = responder {
            answers.push((responder, reply));
        }
    }
    let clock_ms = query::clock_ms(&overlay).map_err(store_failed)?;
    let writes = overlay.into_writes();
    let mut markers = vec![(LAST_APPLIED, encode(&last_applied)?)];
    if let Some(membership) = &membership {
        markers.push((MEMBERSHIP, encode(membership)?));
    }
    state.write(&writes, &markers).map_err(io::Error::other)?;
    let changes_access = writes.rows.iter().any(is_access_write);
    let changes = changes_of(writes.changed_blobs, writes.topology_changed);
    Ok(AppliedBatch { clock_ms, changes_access, digests, membership, changes, automatic, answers, outcomes })
}

/// Describes changes for the audit log. A failure costs the description, but must not stop the node.
fn described(view: &dyn View, index: u64, proposal: &Proposal, writes: &Writes) -> Vec<AutomaticChange> {
    automatic_changes(view, index, proposal, writes).unwrap_or_else(|error| {
        tracing::error!(%error, command = proposal.command.name(), "the audit log lacks a change of this node");
        Vec::new()
    })
}

fn is_access_write(write: &RowWrite) -> bool {
    let (RowWrite::Put(family, key, _) | RowWrite::Delete(family, key)) = write;
    *family == Family::Sys && is_access(key)
}

fn store_failed(error: ViewError) -> io::Error {
    io::Error::other(error)
}

struct DecodedEntry {
    log_id: LogId,
    proposal: Option<Proposal>,
    config: Option<Membership<u64, EmptyNode>>,
    responder: Option<ApplyResponder<RaftTypes>>,
}

fn decode_all(batch: Vec<EntryResponder<RaftTypes>>) -> io::Result<Vec<DecodedEntry>> {
    let decode = |(entry, responder): EntryResponder<RaftTypes>| {
        let log_id = entry.log_id;
        let (proposal, config) = match entry.payload {
            EntryPayload::Blank => (None, None),
            EntryPayload::Membership(config) => (None, Some(config)),
            EntryPayload::Normal(request) => {
                (Some(codec::decode_proposal(&request.bytes).map_err(io::Error::other)?), None)
            }
        };
        Ok(DecodedEntry { log_id, proposal, config, responder })
    };
    batch.into_iter().map(decode).collect()
}

fn changes_of(mut blobs: Vec<portolan_oci::Digest>, topology: bool) -> Vec<AppliedChange> {
    let mut changes = Vec::new();
    if topology {
        changes.push(AppliedChange::Topology);
    }
    if !blobs.is_empty() {
        blobs.sort_unstable();
        blobs.dedup();
        changes.push(AppliedChange::Blobs(blobs.into()));
    }
    changes
}

pub(crate) fn entry_bytes(entry: &LogEntry) -> u64 {
    match &entry.payload {
        EntryPayload::Normal(request) => request.bytes.len() as u64,
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    }
}

impl RaftStateMachine<RaftTypes> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.last_applied, self.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<RaftTypes>, io::Error>> + Unpin + OptionalSend,
    {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while let Some(item) = entries.next().await {
            let item = item?;
            bytes += entry_bytes(&item.0);
            batch.push(item);
            if batch.len() >= self.limits.entries || bytes >= self.limits.bytes {
                self.apply_batch(std::mem::take(&mut batch)).await?;
                bytes = 0;
            }
        }
        self.apply_batch(batch).await
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder::new(Arc::clone(&self.state))
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: SnapshotData) -> Result<(), io::Error> {
        let (state, announced) = (Arc::clone(&self.state), meta.last_log_id);
        blocking(move || {
            let incoming = match snapshot {
                SnapshotData::Received(incoming) => incoming,
                SnapshotData::Built(checkpoint) => copy_checkpoint(&state, &checkpoint)?,
            };
            let verify = |markers: &BTreeMap<String, Vec<u8>>| match markers::of_received(markers) {
                Ok(applied) if applied == announced => Ok(()),
                // Sabotaged: accept a snapshot that does not contain what its header announced.
                Ok(_) if portolan_sabotage::is(Sabotage::SnapshotWithoutApplied) => Ok(()),
                Ok(applied) => Err(format!("it contains {applied:?}, but its header announced {announced:?}")),
                Err(error) => Err(error.to_string()),
            };
            state.install(incoming, verify).map_err(io::Error::other)?;
            // Make a snapshot of the new state, which this node can send if it becomes the leader.
            state.checkpoint().map(|_| ()).map_err(io::Error::other)
        })
        .await?;
        (self.last_applied, self.membership) = markers::of_state(&self.state)?;
        metrics::installed();
        let index = index_of(self.last_applied);
        self.notifier.publish_state(&self.state, index)?;
        tracing::info!(index, "a snapshot replaced the state");
        self.notifier.publish(index, [AppliedChange::Reset]);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        current(&self.state)
    }
}

#[cfg(test)]
mod tests {
    use super::is_access_write;
    use portolan_meta::family::Family;
    use portolan_meta::id::{NodeId, PrincipalId};
    use portolan_meta::key;
    use portolan_meta::view::RowWrite;

    #[test]
    fn only_rows_about_access_end_cached_decisions() {
        let principal = key::access::principal(PrincipalId(7));
        for (write, expected) in [
            (RowWrite::Put(Family::Sys, principal.clone(), Vec::new()), true),
            (RowWrite::Delete(Family::Sys, principal.clone()), true),
            (RowWrite::Delete(Family::Repos, principal), false),
            (RowWrite::Put(Family::Sys, key::access::audit_head(NodeId(1)), Vec::new()), false),
            (RowWrite::Put(Family::Sys, key::CLOCK.to_vec(), Vec::new()), false),
        ] {
            assert_eq!(is_access_write(&write), expected, "{write:?}");
        }
    }
}
