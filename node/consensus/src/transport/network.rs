//! openraft's network traits, implemented on [`Peers`].

use crate::config::ConsensusConfig;
use crate::encoding::messages::VoteCall;
use crate::encoding::types::{AppendRequest, AppendResult, RaftTypes, Vote, VoteRequest, VoteResponse};
use crate::encoding::{Encoding, decode, encode};
use crate::quorum::early_commit::{SyncedLog, is_distant};
use crate::quorum::sole_replica::SoleReplica;
use crate::storage::snapshot::{PIECE_BYTES, Snapshot, SnapshotData, SnapshotTransfers, list_files};
use crate::storage::traces::EntryTraces;
use crate::transport::announcer::{AnnouncingAppend, AwaitedAnswers, announce};
use crate::transport::pipeline::AppendPipeline;
use crate::transport::unreachable_followers::UnreachableFollowers;
use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use futures::stream::BoxStream;
use futures::{Stream, StreamExt, future, stream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption};
use openraft::raft::{SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse};
use openraft::{EmptyNode, OptionalSend, RaftNetworkFactory};
use portolan_meta::id::NodeId;
use portolan_peer::{
    AppendCall, ConnectionClass, PeerError, Peers, SnapshotChunk as Piece, SnapshotFrame, SnapshotHeader,
};
use portolan_sabotage::Sabotage;
use portolan_store::Checkpoint;
use std::future::Future;
use std::io::{self, Read};
use std::sync::Arc;
use std::thread;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::sleep;
use tokio_stream::wrappers::ReceiverStream;

/// Creates a client for each node and connection class.
pub(crate) struct RaftTransport {
    peers: Arc<Peers>,
    transfers: SnapshotTransfers,
    traces: Arc<EntryTraces>,
    unreachable: UnreachableFollowers,
    sole_replica: SoleReplica,
    synced: SyncedLog,
    limits: RaftTransportLimits,
}

#[derive(Clone, Copy)]
struct RaftTransportLimits {
    /// See [`ConsensusConfig::append_in_flight`].
    in_flight: usize,
    /// Longest silence of an append stream with unanswered requests. The timeout restarts with each answer, so that a
    /// long queue of appends over a slow link is not cut off. It is longer than a heartbeat interval, so that a slow
    /// fsync is not either.
    silence: Duration,
    snapshot: Duration,
    /// See [`ConsensusConfig::early_commit_rtt_ms`].
    early_commit_rtt: Duration,
}

impl RaftTransport {
    pub(crate) fn new(
        peers: Arc<Peers>,
        transfers: SnapshotTransfers,
        traces: Arc<EntryTraces>,
        unreachable: UnreachableFollowers,
        sole_replica: SoleReplica,
        synced: SyncedLog,
        config: &ConsensusConfig,
    ) -> Self {
        let limits = RaftTransportLimits {
            in_flight: config.append_in_flight,
            silence: config.profile.timing().election_min,
            snapshot: Duration::from_millis(config.snapshot_transfer_ms),
            early_commit_rtt: config.early_commit_rtt(),
        };
        Self { peers, transfers, traces, unreachable, sole_replica, synced, limits }
    }

    fn client(&self, target: u64, class: ConnectionClass) -> RaftTransportClient {
        self.sole_replica.record_other_node();
        RaftTransportClient {
            peers: Arc::clone(&self.peers),
            transfers: self.transfers.clone(),
            traces: Arc::clone(&self.traces),
            unreachable: self.unreachable.clone(),
            synced: self.synced.clone(),
            limits: self.limits,
            target: NodeId(target),
            class,
        }
    }
}

impl RaftNetworkFactory<RaftTypes> for RaftTransport {
    type Network = RaftTransportClient;

    async fn new_client(&mut self, target: u64, _node: &EmptyNode) -> RaftTransportClient {
        self.client(target, ConnectionClass::Raft)
    }

    async fn new_heartbeat_client(&mut self, target: u64, _node: &EmptyNode) -> RaftTransportClient {
        self.client(target, ConnectionClass::Heartbeat)
    }
}

/// Sends Raft messages to one node, over the connections of one class.
pub(crate) struct RaftTransportClient {
    peers: Arc<Peers>,
    transfers: SnapshotTransfers,
    traces: Arc<EntryTraces>,
    unreachable: UnreachableFollowers,
    synced: SyncedLog,
    limits: RaftTransportLimits,
    target: NodeId,
    class: ConnectionClass,
}

impl RaftTransportClient {
    /// Returns a check whether the target can commit entries before the leader with this vote does.
    fn can_commit_early(&self) -> impl Fn(&Vote) -> bool + Send + use<> {
        let (peers, synced, target) = (Arc::clone(&self.peers), self.synced.clone(), self.target);
        let (rtt, is_heartbeat) = (self.limits.early_commit_rtt, self.class == ConnectionClass::Heartbeat);
        move |leader| !is_heartbeat && synced.makes_majority(leader, target) && is_distant(&peers, target, rtt)
    }
}

impl NetBackoff<RaftTypes> for RaftTransportClient {
    /// `None` selects the backoff of the openraft settings.
    fn backoff(&self) -> Option<Backoff> {
        None
    }
}

type AppendAnswer = Result<AppendResult, RPCError<RaftTypes>>;

impl NetStreamAppend<RaftTypes> for RaftTransportClient {
    fn stream_append<'s, S>(
        &'s mut self,
        mut input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, AppendAnswer>, RPCError<RaftTypes>>>
    where
        S: Stream<Item = AppendRequest> + OptionalSend + Unpin + 'static,
    {
        let silence = self.limits.silence.max(option.soft_ttl());
        let pipeline = AppendPipeline::new(self.limits.in_flight, silence);
        let (traces, synced, can_commit_early) =
            (Arc::clone(&self.traces), self.synced.clone(), self.can_commit_early());
        let (appends, is_raft) = (AwaitedAnswers::default(), self.class == ConnectionClass::Raft);
        async move {
            // openraft applies its backoff inside the stream of requests. A call to a dead node that failed before it
            // took the first request would be repeated immediately, thousands of times a second.
            let Some(first) = input.next().await else { return Ok(stream::empty().boxed()) };
            let requests = stream::once(future::ready(first)).chain(input);
            let sent = appends.clone();
            let requests = announce(requests, synced, can_commit_early).map(move |append| {
                let AnnouncingAppend { request, synced, is_awaited } = append;
                sent.record_request(is_awaited);
                let traces = traces.contexts_of(&request);
                encode(&request).map(|payload| AppendCall { payload: payload.into(), traces, synced })
            });
            let requests = pipeline.requests(requests);
            let answers = self.peers.append_stream(self.target, self.class, requests).await.map_err(|error| {
                if is_raft {
                    self.unreachable.record_failure(self.target);
                }
                rpc_error(&error)
            })?;
            let answers = pipeline.answers(answers).filter_map(move |answer| {
                let answer = parse::<AppendResult>(answer);
                let is_awaited = appends.record_answer(matches!(answer, Ok(Ok(_))));
                future::ready(is_awaited.then_some(answer))
            });
            let is_late = is_raft && portolan_sabotage::is(Sabotage::ReadIndexWithoutAnnounced);
            Ok(if is_late { delay(answers) } else { answers.boxed() })
        }
        .boxed()
    }
}

/// Sabotaged: the leader gets the answers to appends late, but those to heartbeats in time. Otherwise it would nearly
/// always know that an entry is committed before a client could read again.
fn delay<'s>(answers: impl Stream<Item = AppendAnswer> + Send + 's) -> BoxStream<'s, AppendAnswer> {
    let late = |answer: AppendAnswer| async move {
        sleep(Duration::from_millis(100)).await;
        answer
    };
    answers.map(late).buffered(1_000).boxed()
}

impl NetVote<RaftTypes> for RaftTransportClient {
    async fn vote(&mut self, rpc: VoteRequest, option: RPCOption) -> Result<VoteResponse, RPCError<RaftTypes>> {
        let answer = self.peers.vote(self.target, message(&VoteCall::from(rpc))?, option.soft_ttl()).await;
        parse(answer)
    }

    async fn pre_vote(&mut self, rpc: VoteRequest, option: RPCOption) -> Result<VoteResponse, RPCError<RaftTypes>> {
        let answer = self.peers.pre_vote(self.target, message(&VoteCall::from(rpc))?, option.soft_ttl()).await;
        parse(answer)
    }
}

impl NetTransferLeader<RaftTypes> for RaftTransportClient {
    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<RaftTypes>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<RaftTypes>, RPCError<RaftTypes>> {
        let answer = self.peers.transfer_leader(self.target, message(&req)?, option.soft_ttl()).await;
        parse(answer)
    }
}

impl NetSnapshot<RaftTypes> for RaftTransportClient {
    type SnapshotData = SnapshotData;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<RaftTypes>, StreamingError<RaftTypes>> {
        let _transfer = self.transfers.begin();
        let SnapshotData::Built(checkpoint) = snapshot.snapshot else {
            let error = NetworkError::from_string("cannot send a snapshot that this node received from another one");
            return Err(StreamingError::Network(error));
        };
        let (name, bytes) = (self.peers.name(self.target), checkpoint.total_bytes());
        tracing::info!(peer = %self.target, name, checkpoint = checkpoint.id(), bytes, "sending a snapshot");
        let meta = encode(&(vote, snapshot.meta)).map_err(|error| NetworkError::<RaftTypes>::new(&error))?;
        let header = header_of(&checkpoint, meta.into()).map_err(|error| NetworkError::<RaftTypes>::new(&error))?;
        let (sender, frames) = mpsc::channel(4);
        let transfers = self.transfers.clone();
        let reader = tokio::task::spawn_blocking(move || read_files(&checkpoint, header, &sender, &transfers));
        let sending = self.peers.send_snapshot(self.target, ReceiverStream::new(frames));
        let answer = tokio::select! {
            answer = tokio::time::timeout(self.limits.snapshot, sending) => Ok(answer),
            closed = cancel => Err(closed),
        };
        // The stream has been dropped by now, so the reader ends as well.
        if let Ok(Err(error)) = reader.await {
            tracing::error!(%error, peer = %self.target, "cannot read a snapshot");
        }
        let answer = answer.map_err(StreamingError::Closed)?.unwrap_or(Err(PeerError::Deadline));
        Ok(parse::<SnapshotResponse<RaftTypes>>(answer)?)
    }
}

fn header_of(checkpoint: &Checkpoint, meta: Bytes) -> io::Result<SnapshotHeader> {
    Ok(SnapshotHeader { meta, files: list_files(checkpoint)? })
}

/// Reads the files into the stream, as fast as the receiver and the limit of `transfers` allow. Ends early if the
/// stream is dropped.
fn read_files(
    checkpoint: &Checkpoint,
    header: SnapshotHeader,
    frames: &mpsc::Sender<SnapshotFrame>,
    transfers: &SnapshotTransfers,
) -> io::Result<()> {
    if frames.blocking_send(SnapshotFrame::Header(header)).is_err() {
        return Ok(());
    }
    for (number, file) in checkpoint.files().iter().enumerate() {
        let number = u32::try_from(number).map_err(io::Error::other)?;
        let mut source = checkpoint.open_file(&file.name).map_err(io::Error::other)?;
        let mut offset = 0;
        while offset < file.size {
            let mut piece = vec![0; PIECE_BYTES];
            let count = source.read(&mut piece)?;
            if count == 0 {
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, file.name.clone()));
            }
            piece.truncate(count);
            thread::sleep(transfers.delay(count));
            let data = Piece { file: number, offset, bytes: piece.into() };
            if frames.blocking_send(SnapshotFrame::Data(data)).is_err() {
                return Ok(());
            }
            offset += count as u64;
        }
    }
    Ok(())
}

fn message<T: Encoding>(value: &T) -> Result<Bytes, RPCError<RaftTypes>> {
    encode(value).map(Bytes::from).map_err(|error| RPCError::Network(NetworkError::new(&error)))
}

fn parse<T: Encoding>(answer: Result<Bytes, PeerError>) -> Result<T, RPCError<RaftTypes>> {
    let bytes = answer.map_err(|error| rpc_error(&error))?;
    decode(&bytes).map_err(|error| RPCError::Network(NetworkError::new(&error)))
}

/// After `Unreachable` openraft backs off; after `Network` it retries immediately.
fn rpc_error(error: &PeerError) -> RPCError<RaftTypes> {
    match error {
        PeerError::Deadline | PeerError::Busy | PeerError::Corrupt { .. } | PeerError::Malformed(_) => {
            RPCError::Network(NetworkError::new(error))
        }
        PeerError::UnknownNode(_)
        | PeerError::NoIdentity
        | PeerError::Unreachable(_)
        | PeerError::Starting
        | PeerError::Refused { .. }
        | PeerError::NotLeader { .. }
        | PeerError::NotFound
        | PeerError::Remote(_)
        | PeerError::Stopped => RPCError::Unreachable(Unreachable::new(error)),
    }
}
