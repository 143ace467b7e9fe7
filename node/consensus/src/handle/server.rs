//! Handlers for the calls of other nodes: Raft messages, pings, forwarded proposals and read-index requests.

use crate::background::ping_plan::listed_round_trips;
use crate::encoding::messages::VoteCall;
use crate::encoding::types::{AppendRequest, RaftTypes, SnapshotMeta, Vote, VoteRequest, index_of};
use crate::encoding::{Encoding, decode, encode};
use crate::group::{ProposalResult, RaftGroup};
use crate::leadership::leadership_transfer;
use crate::members::member_list::MemberList;
use crate::quorum::early_commit::SharedEntry;
use crate::reports::ping_reports::{PingReports, STALLED};
use crate::requests::read_index;
use crate::storage::disk::blocking;
use crate::storage::snapshot::{SnapshotData, announced_file};
use crate::storage::traces::attach;
use crate::transport::unreachable_followers::UnreachableFollowers;
use bytes::Bytes;
use futures::future::FutureExt;
use futures::stream::BoxStream;
use futures::{StreamExt, future};
use openraft::raft::TransferLeaderRequest;
use openraft::storage::Snapshot;
use parking_lot::Mutex;
use portolan_meta::id::NodeId;
use portolan_meta::{codec, level};
use portolan_peer::{
    AppendCall, ClusterHandler, HandlerFuture, PeerError, PeerIdentity, PeerLevels, PingCall, PingReply, ProposeCall,
    ProposeReply, RaftHandler, ReadVote, SnapshotFrame, SnapshotHeader,
};
use portolan_store::{IncomingCheckpoint, StateDatabase};
use std::collections::VecDeque;
use std::fmt::Display;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::Instant;

pub(crate) struct ConsensusHandler {
    group: Arc<RaftGroup>,
    reports: Arc<PingReports>,
    unreachable: UnreachableFollowers,
    version: String,
    members: Arc<MemberList>,
    /// Only one snapshot is received at a time, because a second one would compete for the same disk.
    receiving: Semaphore,
}

impl ConsensusHandler {
    pub(crate) fn new(
        group: Arc<RaftGroup>,
        reports: Arc<PingReports>,
        unreachable: UnreachableFollowers,
        version: String,
        members: Arc<MemberList>,
    ) -> Arc<Self> {
        Arc::new(Self { group, reports, unreachable, version, members, receiving: Semaphore::new(1) })
    }

    /// Returns `None` if the state cannot be read. Its next reader reports the error.
    fn levels(&self) -> Option<PeerLevels> {
        let applied = self.group.state.read(level::level).ok()?;
        Some(PeerLevels { applied: applied.min(self.reports.fenced_level()), newest: level::NEWEST })
    }

    /// Handles a sign of life: if this node leads and could not reach the caller, it retries appends immediately.
    async fn record_contact(&self, from: NodeId) {
        if !self.group.leads() || !self.unreachable.take(from) {
            return;
        }
        tracing::debug!(peer = %from, "a node is reachable again; retrying appends to it immediately");
        if let Err(error) = self.group.raft.trigger().reset_backoff([from.0]).await {
            // This fails only if Raft stopped, which `Consensus::failed` reports.
            tracing::debug!(%error, peer = %from, "cannot retry appends immediately");
        }
    }

    async fn vote_request(&self, bytes: &[u8]) -> Result<VoteRequest, PeerError> {
        let call: VoteCall = parse(bytes)?;
        self.group.raft.with_raft_state(move |state| call.into_request(*state.vote_ref())).await.map_err(failed)
    }

    async fn receive_snapshot(
        &self,
        from: PeerIdentity,
        mut frames: BoxStream<'static, Result<SnapshotFrame, PeerError>>,
    ) -> Result<Bytes, PeerError> {
        let _place = self.receiving.try_acquire().map_err(|_| PeerError::Busy)?;
        let Some(SnapshotFrame::Header(header)) = frames.next().await.transpose()? else {
            return Err(PeerError::Malformed("the snapshot does not begin with a header".to_owned()));
        };
        let (vote, meta): (Vote, SnapshotMeta) = parse(&header.meta)?;
        let name = self.group.peers.name(from.node);
        let applied = *self.group.notifier.applied.borrow();
        if index_of(meta.last_log_id) <= applied {
            tracing::info!(peer = %from.node, name, applied, snapshot = %meta, "this node needs no snapshot");
            return self.decline_snapshot(vote, meta).await;
        }
        tracing::info!(peer = %from.node, name, files = header.files.len(), snapshot = %meta, "receiving a snapshot");
        let (pieces, received) = mpsc::channel(4);
        let state = Arc::clone(&self.group.state);
        let writer = tokio::task::spawn_blocking(move || write_files(&state, &header, received));
        let mut stream_error = None;
        while let Some(frame) = frames.next().await {
            match frame {
                Ok(frame) => {
                    // If the writer has ended, its error is returned below.
                    if pieces.send(frame).await.is_err() {
                        break;
                    }
                }
                Err(error) => {
                    stream_error = Some(error);
                    break;
                }
            }
        }
        drop(pieces);
        let written = writer.await.map_err(failed)?;
        if let Some(error) = stream_error {
            return Err(error);
        }
        let incoming = written.map_err(failed)?;
        let snapshot = Snapshot { meta, snapshot: SnapshotData::Received(incoming) };
        answer(&self.group.raft.install_full_snapshot(vote, snapshot).await.map_err(failed)?)
    }

    /// Answers a snapshot whose entries this node has applied, without receiving its files. The leader may have begun
    /// to send it while the node loaded its state from another one. Raft never installs such a snapshot: it only notes
    /// that this node has these entries.
    async fn decline_snapshot(&self, vote: Vote, meta: SnapshotMeta) -> Result<Bytes, PeerError> {
        let state = Arc::clone(&self.group.state);
        let nothing = blocking(move || state.incoming().map_err(io::Error::other)).await.map_err(failed)?;
        let snapshot = Snapshot { meta, snapshot: SnapshotData::Received(nothing) };
        answer(&self.group.raft.install_full_snapshot(vote, snapshot).await.map_err(failed)?)
    }
}

/// Writes the received files. The pieces arrive in the order of the header's files, without gaps.
fn write_files(
    state: &StateDatabase,
    header: &SnapshotHeader,
    mut pieces: mpsc::Receiver<SnapshotFrame>,
) -> io::Result<IncomingCheckpoint> {
    let incoming = state.incoming().map_err(io::Error::other)?;
    for (number, file) in header.files.iter().enumerate() {
        let mut target = incoming.file(&announced_file(file)?).map_err(io::Error::other)?;
        let mut written = 0;
        while written < file.size {
            let Some(SnapshotFrame::Data(piece)) = pieces.blocking_recv() else {
                return Err(corrupt(&file.name, "the transfer ended early"));
            };
            if usize::try_from(piece.file) != Ok(number) || piece.offset != written {
                return Err(corrupt(&file.name, "the data arrived out of order"));
            }
            target.write(&piece.bytes).map_err(io::Error::other)?;
            written += piece.bytes.len() as u64;
        }
        target.finish().map_err(io::Error::other)?;
    }
    Ok(incoming)
}

fn corrupt(name: &str, reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("snapshot file {name}: {reason}"))
}

impl RaftHandler for ConsensusHandler {
    fn append_stream(
        &self,
        from: PeerIdentity,
        requests: BoxStream<'static, Result<AppendCall, PeerError>>,
    ) -> HandlerFuture<'_, BoxStream<'static, Result<Bytes, PeerError>>> {
        // What the leader has announced with each unanswered request. The answers have the order of the requests.
        let announced = Arc::new(Mutex::new(VecDeque::new()));
        let announcements = Arc::clone(&announced);
        // A broken stream ends, and so does one with a request that cannot be decoded. The leader opens another.
        let requests = requests.map(move |request| {
            let parsed = request.and_then(|AppendCall { payload, traces, synced }| {
                let mut request = parse::<AppendRequest>(&payload)?;
                attach(&mut request, traces);
                announcements.lock().push_back((request.vote, synced));
                Ok(request)
            });
            parsed.inspect_err(|error| tracing::debug!(%error, peer = %from.node, "an append stream failed"))
        });
        let requests = requests
            .take_while(|request| future::ready(request.is_ok()))
            .filter_map(|request| future::ready(request.ok()));
        let shared_entry = self.group.shared_entry.clone();
        let answers = self.group.raft.stream_append(requests).map(move |result| {
            let result = result.map_err(failed)?;
            let announcement = announced.lock().pop_front();
            if let (Some((leader, synced)), Ok(Some(matched))) = (announcement, &result)
                && let Some(shared) = SharedEntry::new(leader, synced, *matched)
            {
                shared_entry.send_replace(Some(shared));
            }
            answer(&result)
        });
        future::ready(Ok(answers.boxed())).boxed()
    }

    fn vote(&self, _from: PeerIdentity, request: Bytes) -> HandlerFuture<'_, Bytes> {
        async move { answer(&self.group.raft.vote(self.vote_request(&request).await?).await.map_err(failed)?) }.boxed()
    }

    fn pre_vote(&self, _from: PeerIdentity, request: Bytes) -> HandlerFuture<'_, Bytes> {
        async move { answer(&self.group.raft.pre_vote(self.vote_request(&request).await?).await.map_err(failed)?) }
            .boxed()
    }

    fn transfer_leader(&self, _from: PeerIdentity, request: Bytes) -> HandlerFuture<'_, Bytes> {
        async move {
            let request: TransferLeaderRequest<RaftTypes> = parse(&request)?;
            answer(&self.group.raft.handle_transfer_leader(request).await.map_err(failed)?)
        }
        .boxed()
    }

    fn request_leadership_transfer(&self, from: PeerIdentity, request: Bytes) -> HandlerFuture<'_, Bytes> {
        async move {
            let name = self.group.peers.name(from.node);
            tracing::info!(peer = %from.node, name, "received a request to transfer the leadership");
            answer(&leadership_transfer::transfer(&self.group, parse(&request)?).await?)
        }
        .boxed()
    }

    fn snapshot(
        &self,
        from: PeerIdentity,
        frames: BoxStream<'static, Result<SnapshotFrame, PeerError>>,
    ) -> HandlerFuture<'_, Bytes> {
        self.receive_snapshot(from, frames).boxed()
    }
}

impl ClusterHandler for ConsensusHandler {
    fn ping(&self, from: PeerIdentity, call: PingCall) -> HandlerFuture<'_, PingReply> {
        // The voters replace a leader early only if its pings fail. This node may still finish its downloads for a while.
        if self.group.stopping.is_cancelled() {
            return std::future::ready(Err(PeerError::Stopped)).boxed();
        }

        let status = self.group.raft_status();
        let mut condition = self.reports.condition();
        if !self.group.can_write(self.group.node) {
            condition.failures.insert(STALLED.to_owned(), String::new());
        }
        if !self.members.contains(from.node) {
            self.reports.record_unlisted(from.node, call);
        }
        let reply = PingReply {
            applied: status.applied,
            term: status.term,
            leader: status.leader,
            writable: condition.writable,
            ready: condition.ready && status.lag() <= self.group.config.ready_lag_entries,
            version: self.version.clone(),
            load: self.reports.load(),
            round_trips: listed_round_trips(
                self.group.peers.health().round_trips(self.group.config.silent_after()),
                &self.members.current(),
            ),
            quorum: status.quorum,
            disk_reserve_bytes: condition.disk_reserve_bytes,
            failures: condition.failures,
            certificates: condition.certificates,
            clock: Some(self.group.peer_clock()),
            durable_position: Some(self.group.durable_position()),
            levels: self.levels(),
            replica: self.group.notifier.replicas.report(Instant::now()),
            registry: condition.registry,
            state_loads: self.reports.state_loads(),
            trust: self.reports.trust(),
            profile: self.group.config.profile.name().to_owned(),
        };
        async move {
            self.record_contact(from.node).await;
            Ok(reply)
        }
        .boxed()
    }

    fn propose(&self, from: PeerIdentity, call: ProposeCall) -> HandlerFuture<'_, ProposeReply> {
        async move {
            self.record_contact(from.node).await;
            let mut proposal =
                codec::decode_proposal(&call.proposal).map_err(|error| PeerError::Malformed(error.to_string()))?;
            let proposer = proposal.key.node;
            if proposer != from.node {
                return Err(PeerError::Malformed(format!("node {} sent a proposal of node {proposer}", from.node)));
            }
            let deadline = Instant::now() + Duration::from_millis(self.group.config.forwarded_timeout_ms);
            match self.group.write(&mut proposal, deadline).await {
                ProposalResult::Applied { index, outcome } => {
                    Ok(ProposeReply { index, outcome: codec::encode_outcome(&outcome).into() })
                }
                ProposalResult::NotAccepted { leader } => Err(PeerError::NotLeader { leader }),
                ProposalResult::Unknown => Err(PeerError::Deadline),
                ProposalResult::Stopped => Err(PeerError::Remote("stopping".to_owned())),
            }
        }
        .boxed()
    }

    fn read_index(&self, from: PeerIdentity, vote: Option<ReadVote>) -> HandlerFuture<'_, u64> {
        async move {
            self.record_contact(from.node).await;
            if !self.group.leads() {
                return Err(PeerError::NotLeader { leader: self.group.leader() });
            }
            let round = Duration::from_millis(self.group.config.read_round_ms);
            let index = read_index::confirm_for(&self.group, from.node, vote, round).await;
            index.ok_or(PeerError::NotLeader { leader: None })
        }
        .boxed()
    }
}

fn parse<T: Encoding>(bytes: &[u8]) -> Result<T, PeerError> {
    decode(bytes).map_err(|error| PeerError::Malformed(error.to_string()))
}

fn answer<T: Encoding>(value: &T) -> Result<Bytes, PeerError> {
    encode(value).map(Bytes::from).map_err(failed)
}

fn failed(error: impl Display) -> PeerError {
    PeerError::Remote(error.to_string())
}
