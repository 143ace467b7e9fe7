//! Requests for an upload session that a node forwards to the owner of the session.
//!
//! The body is sent only after the owner requests it. So a request whose owner cannot be reached has lost nothing and
//! may be retried, and a client that waits for `100 Continue` does not send data in vain. Only the body of a
//! [`MirrorWrite`] follows its request immediately, because the caller keeps these bytes.

use crate::convert::digest_from_wire;
use crate::error::PeerError;
use crate::status::{from_status, to_status};
use bytes::Bytes;
use futures::stream::{self, BoxStream, unfold};
use futures::{FutureExt, Stream, StreamExt};
use portolan_oci::{Algorithm, ContentRange, Digest, RepoName};
use portolan_proto::v1;
use portolan_proto::v1::upload_fault::Kind;
use portolan_proto::v1::upload_frame::Frame;
use portolan_proto::v1::upload_reply::Reply;
use portolan_proto::v1::upload_request::Action;
use std::future::Future;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tonic::Status;

/// A client's request for an upload session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UploadCall {
    /// The repository.
    pub repo: RepoName,
    /// Id of the session, as clients see it.
    pub session: String,
    /// The requested action.
    pub action: UploadAction,
}

/// An action on an upload session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UploadAction {
    /// Return the length of the session.
    Status,
    /// Append the body.
    Append(ChunkHeaders),
    /// Append the body, and turn the session into a blob.
    Finish {
        /// Expected digest of the blob.
        digest: Digest,
        /// Announcement of the body.
        chunk: ChunkHeaders,
    },
    /// Delete the session.
    Cancel,
    /// Create the session, with this hash for its bytes. The calling node must not store the repository's data.
    Begin(Algorithm),
    /// Create a session that copies an upload of the calling node.
    Mirror(Algorithm),
    /// Append the body to such a session. Requires level 5.
    WriteMirror(MirrorWrite),
}

/// A step of a mirror that takes one round trip.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MirrorWrite {
    /// The hash for the bytes of the session.
    pub algorithm: Algorithm,
    /// Length of the session before the body. 0 creates the session.
    pub offset: u64,
    /// Present if the body completes the blob. The node answers when its file is verified and durable.
    pub end: Option<MirrorEnd>,
}

/// The blob that a mirror becomes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MirrorEnd {
    /// Digest of the blob.
    pub digest: Digest,
    /// Length of the blob in bytes.
    pub size: u64,
}

/// What a request announces about its body.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChunkHeaders {
    /// Position of the body; `None` for the end of the session.
    pub range: Option<ContentRange>,
    /// Length of the body in bytes; `None` if it is not known in advance.
    pub length: Option<u64>,
}

/// Result of a request for an upload session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UploadReply {
    /// The session has this many bytes.
    Progress(u64),
    /// The session is finished or cancelled.
    Done,
    /// The session is finished, and the owner has waited for the copies that the ack policy requires.
    CopiesAwaited,
    /// The request was refused or failed.
    Fault(UploadFault),
}

/// Why a request for an upload session was refused or failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UploadFault {
    /// The session does not exist.
    Unknown,
    /// The chunk does not begin at the end of the session.
    OutOfOrder {
        /// Offset of the chunk.
        start: u64,
        /// Length of the session in bytes.
        length: u64,
    },
    /// The body was longer or shorter than announced.
    SizeMismatch {
        /// Announced length.
        expected: u64,
        /// Received length.
        found: u64,
    },
    /// The bytes do not match the digest.
    DigestMismatch,
    /// The session would exceed the size limit of blobs.
    TooLarge {
        /// The limit in bytes.
        limit: u64,
    },
    /// The body ended early.
    BrokenOff,
    /// The body stopped arriving.
    Idle {
        /// Time without data, in milliseconds.
        idle_ms: u64,
    },
    /// Another request took over the session.
    Superseded,
    /// The owner's disk is full.
    StorageFull,
    /// No quorum committed the blob in time.
    NoQuorum,
    /// The owner has reached a limit of concurrent work.
    Busy,
    /// The owner is stopping.
    Stopping,
    /// The node does not want this mirror, because it gets the blob in another way.
    Declined,
    /// The owner failed; its log shows the cause.
    Failed,
}

/// The request body ended early.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the request body ended early")]
pub struct IncompleteBody;

/// Body of a forwarded request. An error is its last item.
pub type ForwardedBody = BoxStream<'static, Result<Bytes, IncompleteBody>>;

/// A body that the other node sends only on request.
pub struct WaitingBody {
    frames: BoxStream<'static, Result<v1::UploadFrame, Status>>,
    go: oneshot::Sender<u64>,
}

impl WaitingBody {
    /// Requests the body. `length` is the length of the session, which the body will extend.
    pub fn accept(self, length: u64) -> ForwardedBody {
        let Self { frames, go } = self;
        let _ = go.send(length);
        body_of(frames)
    }

    /// Returns the body of a [`MirrorWrite`], which arrives without a request.
    pub fn unrequested(self) -> ForwardedBody {
        body_of(self.frames)
    }
}

fn body_of(frames: BoxStream<'static, Result<v1::UploadFrame, Status>>) -> ForwardedBody {
    unfold(Some(frames), |frames| async move {
        let mut frames = frames?;
        match frames.next().await {
            Some(Ok(v1::UploadFrame { frame: Some(Frame::Bytes(bytes)) })) => Some((Ok(bytes), Some(frames))),
            Some(Ok(v1::UploadFrame { frame: Some(Frame::End(_)) })) => None,
            Some(Ok(_) | Err(_)) | None => Some((Err(IncompleteBody), None)),
        }
    })
    .boxed()
}

/// First answer of the owner.
pub enum ForwardResult {
    /// The owner requests the body.
    Go(UploadBodySender),
    /// The final answer. Nothing of the body was read.
    Answer(UploadReply),
}

type UploadReplyStream = BoxStream<'static, Result<v1::UploadReply, Status>>;

/// A request whose body the owner has requested.
pub struct UploadBodySender {
    length: u64,
    body: oneshot::Sender<ForwardedBody>,
    sent: oneshot::Receiver<()>,
    answers: UploadReplyStream,
    finish: Duration,
}

/// The frames of a call: the request, then the body once it is available.
pub(crate) struct OutgoingUpload {
    body: oneshot::Sender<ForwardedBody>,
    sent: oneshot::Receiver<()>,
}

impl OutgoingUpload {
    pub(crate) fn of(
        call: &UploadCall,
        largest: usize,
    ) -> (Self, impl Stream<Item = v1::UploadFrame> + Send + 'static) {
        let (body_sender, body) = oneshot::channel::<ForwardedBody>();
        let (ended, sent) = oneshot::channel();
        let request = v1::UploadFrame { frame: Some(Frame::Request(call_to_wire(call))) };
        let rest = body.into_stream().map(move |body| match body {
            Ok(body) => body_frames(body, largest).boxed(),
            Err(_) => stream::empty().boxed(),
        });
        let closing = stream::once(async move {
            // The timeout of the final answer starts here.
            let _ = ended.send(());
            None
        });
        let frames =
            stream::iter([Some(request)]).chain(rest.flatten().map(Some)).chain(closing).filter_map(std::future::ready);
        (Self { body: body_sender, sent }, frames)
    }

    /// Lets the body follow the request without a wait. The result resolves after the last frame.
    pub(crate) fn send_now(self, body: ForwardedBody) -> oneshot::Receiver<()> {
        let _ = self.body.send(body);
        self.sent
    }

    /// Waits for the owner's first answer, for at most `turn`. After the end of the body the owner will have `finish`.
    pub(crate) async fn first(
        self,
        mut answers: UploadReplyStream,
        turn: Duration,
        finish: Duration,
    ) -> Result<ForwardResult, PeerError> {
        let first = timeout(turn, next(&mut answers)).await.map_err(|_| PeerError::Deadline)??;
        Ok(match first {
            OwnerMessage::Go { length } => {
                ForwardResult::Go(UploadBodySender { length, body: self.body, sent: self.sent, answers, finish })
            }
            OwnerMessage::Last(reply) => ForwardResult::Answer(reply),
        })
    }
}

impl UploadBodySender {
    /// Returns the length of the session, where the body will begin.
    #[must_use]
    pub const fn length(&self) -> u64 {
        self.length
    }

    /// Sends the body as fast as the owner reads it, and returns the final answer, which may arrive before the end of
    /// the body. A dead owner is detected by its connection. After the whole body the owner has
    /// `upload_finish_timeout_ms`.
    ///
    /// # Errors
    /// The owner was lost, or did not answer in time. It keeps the part of the body that it has received.
    pub async fn send(self, body: ForwardedBody) -> Result<UploadReply, PeerError> {
        let Self { length: _, body: body_sender, sent, answers, finish } = self;
        let _ = body_sender.send(body);
        final_answer(answers, sent, finish).await
    }
}

/// Waits for the last answer of a call, for at most `finish` after its frames are `sent`.
pub(crate) async fn final_answer(
    mut answers: UploadReplyStream,
    sent: oneshot::Receiver<()>,
    finish: Duration,
) -> Result<UploadReply, PeerError> {
    let timed_out = async move {
        // If the frames were dropped together with the call, the answers end too.
        let _ = sent.await;
        sleep(finish).await;
    };
    tokio::select! {
        biased;
        answer = next(&mut answers) => match answer? {
            OwnerMessage::Last(reply) => Ok(reply),
            OwnerMessage::Go { .. } => Err(PeerError::Malformed("the owner requested the upload body twice".to_owned())),
        },
        () = timed_out => Err(PeerError::Deadline),
    }
}

enum OwnerMessage {
    Go { length: u64 },
    Last(UploadReply),
}

async fn next(answers: &mut UploadReplyStream) -> Result<OwnerMessage, PeerError> {
    match answers.next().await {
        Some(Ok(reply)) => owner_message_from_wire(&reply),
        Some(Err(status)) => Err(from_status(&status)),
        None => Err(PeerError::Unreachable("the owner of the upload session did not respond".to_owned())),
    }
}

/// Splits a body into frames of at most `largest` bytes. An end frame follows, unless the body ends early.
fn body_frames(body: ForwardedBody, largest: usize) -> impl Stream<Item = v1::UploadFrame> + Send + 'static {
    unfold(Some((body, Bytes::new())), move |state| async move {
        let (mut body, mut rest) = state?;
        while rest.is_empty() {
            match body.next().await {
                Some(Ok(bytes)) => rest = bytes,
                Some(Err(IncompleteBody)) => return None,
                None => return Some((v1::UploadFrame { frame: Some(Frame::End(v1::UploadEnd {})) }, None)),
            }
        }
        let bytes = rest.split_to(rest.len().min(largest.max(1)));
        Some((v1::UploadFrame { frame: Some(Frame::Bytes(bytes)) }, Some((body, rest))))
    })
}

/// On the owner, reads the request, which comes first.
pub(crate) async fn request<S>(frames: &mut S, open_timeout: Duration) -> Result<UploadCall, PeerError>
where
    S: Stream<Item = Result<v1::UploadFrame, Status>> + Unpin,
{
    let first = timeout(open_timeout, frames.next()).await.map_err(|_| PeerError::Deadline)?;
    match first.transpose().map_err(|status| from_status(&status))? {
        Some(v1::UploadFrame { frame: Some(Frame::Request(request)) }) => call_from_wire(request),
        Some(_) => Err(PeerError::Malformed("the forwarded upload does not begin with its request".to_owned())),
        None => Err(PeerError::Unreachable("the forwarded upload ended before its request".to_owned())),
    }
}

/// On the owner, returns the body, and a receiver that tells when the handler requests it.
pub(crate) fn incoming<S>(frames: S) -> (oneshot::Receiver<u64>, WaitingBody)
where
    S: Stream<Item = Result<v1::UploadFrame, Status>> + Send + 'static,
{
    let (go, accepted) = oneshot::channel();
    (accepted, WaitingBody { frames: frames.boxed(), go })
}

/// On the owner, returns the stream of its answers.
pub(crate) fn answers(
    accepted: oneshot::Receiver<u64>,
    answer: impl Future<Output = Result<UploadReply, PeerError>> + Send + 'static,
) -> impl Stream<Item = Result<v1::UploadReply, Status>> + Send + 'static {
    let go = accepted.into_stream().filter_map(|accepted| {
        let go = accepted.ok().map(|length| Reply::Go(v1::UploadGo { length }));
        std::future::ready(go.map(|go| Ok(v1::UploadReply { reply: Some(go) })))
    });
    let result = answer.into_stream().map(|answer| match answer {
        Ok(reply) => Ok(reply_to_wire(&reply)),
        Err(error) => Err(to_status(&error)),
    });
    stream::select(go, result)
}

fn call_to_wire(call: &UploadCall) -> v1::UploadRequest {
    let action = match &call.action {
        UploadAction::Status => Action::Status(v1::UploadStatus {}),
        UploadAction::Append(chunk) => Action::Append(v1::UploadAppend { chunk: Some(chunk_to_wire(*chunk)) }),
        UploadAction::Finish { digest, chunk } => {
            Action::Finish(v1::UploadFinish { digest: digest.to_string(), chunk: Some(chunk_to_wire(*chunk)) })
        }
        UploadAction::Cancel => Action::Cancel(v1::UploadCancel {}),
        UploadAction::Begin(algorithm) => Action::Begin(v1::UploadBegin { algorithm: algorithm.name().to_owned() }),
        UploadAction::Mirror(algorithm) => Action::Mirror(v1::UploadBegin { algorithm: algorithm.name().to_owned() }),
        UploadAction::WriteMirror(write) => Action::WriteMirror(v1::UploadMirrorWrite {
            algorithm: write.algorithm.name().to_owned(),
            offset: write.offset,
            digest: write.end.map(|end| end.digest.to_string()).unwrap_or_default(),
            size: write.end.map_or(0, |end| end.size),
        }),
    };
    v1::UploadRequest { repo: call.repo.to_string(), session: call.session.clone(), action: Some(action) }
}

fn call_from_wire(request: v1::UploadRequest) -> Result<UploadCall, PeerError> {
    let repo =
        request.repo.parse().map_err(|_| PeerError::Malformed(format!("invalid repository {:?}", request.repo)))?;
    let action = match request.action {
        Some(Action::Status(_)) => UploadAction::Status,
        Some(Action::Append(append)) => UploadAction::Append(chunk_from_wire(append.chunk.as_ref())?),
        Some(Action::Finish(finish)) => UploadAction::Finish {
            digest: digest_from_wire(&finish.digest)?,
            chunk: chunk_from_wire(finish.chunk.as_ref())?,
        },
        Some(Action::Cancel(_)) => UploadAction::Cancel,
        // Nodes of an earlier version send no algorithm. The final digest is checked with any algorithm.
        Some(Action::Begin(begin)) => {
            UploadAction::Begin(Algorithm::by_name(&begin.algorithm).unwrap_or(Algorithm::Sha256))
        }
        Some(Action::Mirror(begin)) => {
            UploadAction::Mirror(Algorithm::by_name(&begin.algorithm).unwrap_or(Algorithm::Sha256))
        }
        Some(Action::WriteMirror(write)) => UploadAction::WriteMirror(mirror_write_from_wire(&write)?),
        None => return Err(PeerError::Malformed("the forwarded upload has no action".to_owned())),
    };
    Ok(UploadCall { repo, session: request.session, action })
}

fn mirror_write_from_wire(write: &v1::UploadMirrorWrite) -> Result<MirrorWrite, PeerError> {
    let algorithm = Algorithm::by_name(&write.algorithm).unwrap_or(Algorithm::Sha256);
    let end = match write.digest.as_str() {
        "" => None,
        digest => Some(MirrorEnd { digest: digest_from_wire(digest)?, size: write.size }),
    };
    Ok(MirrorWrite { algorithm, offset: write.offset, end })
}

fn chunk_to_wire(chunk: ChunkHeaders) -> v1::UploadChunk {
    v1::UploadChunk { range: chunk.range.map(|range| range.to_string()), length: chunk.length }
}

fn chunk_from_wire(chunk: Option<&v1::UploadChunk>) -> Result<ChunkHeaders, PeerError> {
    let Some(chunk) = chunk else { return Ok(ChunkHeaders::default()) };
    let range = chunk.range.as_deref().map(ContentRange::parse).transpose();
    let range = range.map_err(|error| PeerError::Malformed(error.to_string()))?;
    Ok(ChunkHeaders { range, length: chunk.length })
}

fn reply_to_wire(reply: &UploadReply) -> v1::UploadReply {
    v1::UploadReply {
        reply: Some(match reply {
            UploadReply::Progress(length) => Reply::Progress(v1::UploadProgress { length: *length }),
            UploadReply::Done => Reply::Done(v1::UploadDone { has_awaited_copies: false }),
            UploadReply::CopiesAwaited => Reply::Done(v1::UploadDone { has_awaited_copies: true }),
            UploadReply::Fault(fault) => Reply::Fault(fault_to_wire(*fault)),
        }),
    }
}

fn owner_message_from_wire(reply: &v1::UploadReply) -> Result<OwnerMessage, PeerError> {
    Ok(match &reply.reply {
        Some(Reply::Go(go)) => OwnerMessage::Go { length: go.length },
        Some(Reply::Progress(progress)) => OwnerMessage::Last(UploadReply::Progress(progress.length)),
        Some(Reply::Done(done)) if done.has_awaited_copies => OwnerMessage::Last(UploadReply::CopiesAwaited),
        Some(Reply::Done(_)) => OwnerMessage::Last(UploadReply::Done),
        Some(Reply::Fault(fault)) => OwnerMessage::Last(UploadReply::Fault(fault_from_wire(fault))),
        None => return Err(PeerError::Malformed("the response to the forwarded upload is empty".to_owned())),
    })
}

fn fault_to_wire(fault: UploadFault) -> v1::UploadFault {
    let (kind, expected, found) = match fault {
        UploadFault::Unknown => (Kind::Unknown, 0, 0),
        UploadFault::OutOfOrder { start, length } => (Kind::OutOfOrder, length, start),
        UploadFault::SizeMismatch { expected, found } => (Kind::SizeMismatch, expected, found),
        UploadFault::DigestMismatch => (Kind::DigestMismatch, 0, 0),
        UploadFault::TooLarge { limit } => (Kind::TooLarge, limit, 0),
        UploadFault::BrokenOff => (Kind::BrokenOff, 0, 0),
        UploadFault::Idle { idle_ms } => (Kind::Idle, idle_ms, 0),
        UploadFault::Superseded => (Kind::Superseded, 0, 0),
        UploadFault::StorageFull => (Kind::StorageFull, 0, 0),
        UploadFault::NoQuorum => (Kind::NoQuorum, 0, 0),
        UploadFault::Busy => (Kind::Busy, 0, 0),
        UploadFault::Stopping => (Kind::Stopping, 0, 0),
        UploadFault::Declined => (Kind::Declined, 0, 0),
        UploadFault::Failed => (Kind::Failed, 0, 0),
    };
    v1::UploadFault { kind: kind.into(), expected, found }
}

/// An unknown kind, from a newer version, becomes [`UploadFault::Failed`].
fn fault_from_wire(fault: &v1::UploadFault) -> UploadFault {
    let v1::UploadFault { expected, found, .. } = *fault;
    match fault.kind() {
        Kind::Unknown => UploadFault::Unknown,
        Kind::OutOfOrder => UploadFault::OutOfOrder { start: found, length: expected },
        Kind::SizeMismatch => UploadFault::SizeMismatch { expected, found },
        Kind::DigestMismatch => UploadFault::DigestMismatch,
        Kind::TooLarge => UploadFault::TooLarge { limit: expected },
        Kind::BrokenOff => UploadFault::BrokenOff,
        Kind::Idle => UploadFault::Idle { idle_ms: expected },
        Kind::Superseded => UploadFault::Superseded,
        Kind::StorageFull => UploadFault::StorageFull,
        Kind::NoQuorum => UploadFault::NoQuorum,
        Kind::Busy => UploadFault::Busy,
        Kind::Stopping => UploadFault::Stopping,
        Kind::Declined => UploadFault::Declined,
        Kind::Failed => UploadFault::Failed,
    }
}
