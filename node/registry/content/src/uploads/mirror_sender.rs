//! Feeds one mirror from the file of an upload, across the requests and pauses of its client.

use super::mirror_connections::ReservedConnection;
use bytes::Bytes;
use futures::{StreamExt, stream};
use portolan_meta::id::NodeId;
use portolan_meta::view::{View, ViewError};
use portolan_meta::{policies, query};
use portolan_oci::{Algorithm, Digest, RepoName};
use portolan_peer::{
    ChunkHeaders, ConnectionClass, ForwardResult, ForwardedBody, IncompleteBody, MirrorEnd, MirrorWrite, PeerError,
    UploadAction, UploadCall, UploadFault, UploadReply,
};
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::layers::LowerLayers;
use portolan_registry_base::tasks::blocking;
use portolan_registry_base::telemetry;
use portolan_replication::MIRRORED_BYTES;
use portolan_store::{BlobReader, PartReader};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio::time::{Instant, sleep, timeout};
use ulid::Ulid;

/// Time without new bytes after which the owner ends a mirror.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);
/// Time without a call of its owner after which a mirror expires. The owner calls at least once in [`LINGER`].
pub(crate) const MIRROR_TTL: Duration = Duration::from_secs(45);
/// Time for which a mirror may take none of the bytes that wait for it.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for which a call waits for the next request of the client. A new call would cost a round trip.
const LINGER: Duration = Duration::from_secs(20);
/// Number of calls in a row that may break without adding a byte, and the pause after each.
const ATTEMPTS: u32 = 3;
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// Bytes per read of the file. A mirror on a slow link has to take one piece within [`STALL_TIMEOUT`].
const PIECE_BYTES: u64 = 512 << 10;
/// Time that the bytes of one call should take on a slow link. Only the reply shows that they have arrived: flow control
/// alone would let each upload get a whole window ahead, which then takes longer than its client waits.
const CALL_TIME: Duration = Duration::from_secs(2);
const WINDOW_BYTES: u64 = 16 << 20;
/// Interval at which the owner checks that the region of a mirror may still store the bytes.
const RESIDENCY_INTERVAL: Duration = Duration::from_millis(500);

/// The state of an upload, for its mirrors.
#[derive(Clone, Default)]
pub(crate) struct MirrorFeed {
    pub(crate) file: Option<MirroredFile>,
    pub(crate) length: u64,
    /// Present once the client has sent all bytes.
    pub(crate) digest: Option<Digest>,
}

/// The bytes that mirrors copy.
#[derive(Clone)]
pub(crate) enum MirroredFile {
    Growing(PartReader),
    Sealed(BlobReader),
}

impl MirroredFile {
    async fn read(self, offset: u64, length: usize) -> Result<Bytes, RegistryError> {
        match self {
            Self::Growing(part) => Ok(part.read(offset, length).await?),
            Self::Sealed(blob) => blocking(move || blob.read_at(offset, length)).await,
        }
    }
}

#[derive(Clone, Copy, Default)]
pub(crate) struct MirrorProgress {
    /// Number of bytes that the mirror has, or that are on their way.
    pub(crate) sent: u64,
    pub(crate) stage: MirrorStage,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum MirrorStage {
    #[default]
    Copying,
    /// The call with the digest is on its way, so the node will not fetch the blob after its commit.
    Ending,
    /// The node has a verified and durable file.
    Stored,
    Failed,
}

#[derive(Debug, thiserror::Error)]
enum MirrorError {
    #[error("the client has ended or abandoned the upload")]
    Abandoned,
    #[error("its region must no longer store the bytes")]
    Forbidden,
    #[error("cannot read whether its region may store the bytes: {0}")]
    Policy(ViewError),
    #[error("it took no bytes for {STALL_TIMEOUT:?}")]
    Stalled,
    #[error("it refused the upload: {0:?}")]
    Refused(UploadFault),
    #[error(transparent)]
    Call(#[from] PeerError),
}

pub(crate) struct MirrorSender {
    pub(crate) layers: LowerLayers,
    pub(crate) repo: RepoName,
    pub(crate) node: NodeId,
    /// Id of the session on that node. No client learns it.
    pub(crate) session: Ulid,
    pub(crate) algorithm: Algorithm,
    /// Whether the node knows the calls that take one round trip. Otherwise each body waits until the node requests it.
    pub(crate) is_quick: bool,
    /// `None` for a mirror of one call. It takes any open connection, because a handshake would cost more than the call.
    pub(crate) connection: Option<ReservedConnection>,
    pub(crate) feed: watch::Receiver<MirrorFeed>,
    pub(crate) progress: watch::Sender<MirrorProgress>,
    pub(crate) _slot: Arc<OwnedSemaphorePermit>,
}

impl MirrorSender {
    pub(crate) async fn run(self) {
        let result = tokio::select! {
            result = self.send_all() => result,
            () = self.wait_for_stall() => Err(MirrorError::Stalled),
            read = self.wait_until_forbidden() => Err(read.map_or_else(MirrorError::Policy, |()| MirrorError::Forbidden)),
        };
        self.enter(if result.is_ok() { MirrorStage::Stored } else { MirrorStage::Failed });

        let outcome = match result {
            Ok(()) => return telemetry::upload_mirrors("stored").increment(1),
            Err(MirrorError::Refused(UploadFault::Declined)) => {
                return telemetry::upload_mirrors("declined").increment(1);
            }
            Err(
                MirrorError::Abandoned | MirrorError::Forbidden | MirrorError::Refused(UploadFault::DigestMismatch),
            ) => "cancelled",
            Err(error) => {
                let name = self.layers.peers.name(self.node);
                tracing::warn!(repo = %self.repo, name, %error, "a mirror has failed; its copy follows after the upload");
                "failed"
            }
        };
        telemetry::upload_mirrors(outcome).increment(1);
        if let Err(error) = self.call(UploadAction::Cancel).await {
            tracing::debug!(peer = %self.node, %error, "cannot cancel a mirror; it expires");
        }
    }

    fn enter(&self, stage: MirrorStage) {
        self.progress.send_modify(|progress| progress.stage = stage);
    }

    /// Returns once the node of the mirror has stored the blob.
    async fn send_all(&self) -> Result<(), MirrorError> {
        let mut stored = if self.is_quick { 0 } else { self.call(UploadAction::Mirror(self.algorithm)).await? };
        let mut failures = 0;
        let is_whole = self.feed.borrow().digest.is_some() && self.feed.borrow().length <= MIRRORED_BYTES;
        let mut call_bytes = if is_whole { MIRRORED_BYTES } else { 2 * PIECE_BYTES };

        loop {
            let feed = self.wait_for_client(stored).await?;
            let last_call_bytes = if self.is_quick { call_bytes.min(MIRRORED_BYTES) } else { 0 };
            let last_digest = feed.digest.filter(|_| feed.length.saturating_sub(stored) <= last_call_bytes);
            let end = last_digest.map(|digest| MirrorEnd { digest, size: feed.length });
            if end.is_some() {
                self.enter(MirrorStage::Ending);
            }

            let began = Instant::now();
            match self.write(MirrorWrite { algorithm: self.algorithm, offset: stored, end }, call_bytes).await {
                Ok(_) if end.is_some() => return Ok(()),
                Ok(length) => {
                    call_bytes = next_call_bytes(length.saturating_sub(stored), began.elapsed());
                    stored = length;
                    failures = 0;
                }
                Err(
                    MirrorError::Call(_)
                    | MirrorError::Refused(UploadFault::Idle { .. } | UploadFault::OutOfOrder { .. }),
                ) if failures < ATTEMPTS => {
                    sleep(RETRY_PAUSE).await;
                    let length = self.call(UploadAction::Status).await.unwrap_or(stored);
                    failures = if length > stored { 0 } else { failures + 1 };
                    stored = length;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Sends the last bytes, or else up to `max_bytes`. Returns the length of the mirror while it exists.
    async fn write(&self, write: MirrorWrite, max_bytes: u64) -> Result<u64, MirrorError> {
        if self.is_quick {
            let until = write.end.map_or(write.offset.saturating_add(max_bytes), |end| end.size);
            let body = self.bytes_in(write.offset..until);
            let call = self.call_for(UploadAction::WriteMirror(write));
            let class = self.connection.as_ref().map_or(ConnectionClass::Bulk, ReservedConnection::class);
            return length_in(self.layers.peers.write_mirror(self.node, class, &call, body, STALL_TIMEOUT).await?);
        }

        let chunk = ChunkHeaders::default();
        match write.end {
            Some(MirrorEnd { digest, .. }) => self.call(UploadAction::Finish { digest, chunk }).await,
            None => self.call_with(UploadAction::Append(chunk), max_bytes).await,
        }
    }

    /// Waits until the upload has bytes after `offset`, or is complete. Keeps the mirror from expiring meanwhile.
    async fn wait_for_client(&self, offset: u64) -> Result<MirrorFeed, MirrorError> {
        let began = Instant::now();
        loop {
            if let Some(feed) = next_feed(self.feed.clone(), offset, LINGER).await {
                return Ok(feed);
            }
            if self.feed.has_changed().is_err() || began.elapsed() >= IDLE_TIMEOUT {
                return Err(MirrorError::Abandoned);
            }
            // The first quick call creates the session.
            if offset > 0 || !self.is_quick {
                self.call(UploadAction::Status).await?;
            }
        }
    }

    async fn wait_until_forbidden(&self) -> Result<(), ViewError> {
        let is_allowed = |view: &dyn View| -> Result<bool, ViewError> {
            let regions = policies::effective(view, &self.repo)?.regions;
            Ok(query::node(view, self.node)?.is_some_and(|node| regions.allow(&node.region)))
        };
        while self.layers.consensus.local().read(is_allowed)? {
            sleep(RESIDENCY_INTERVAL).await;
        }
        Ok(())
    }

    async fn wait_for_stall(&self) {
        let (mut feed, mut progress) = (self.feed.clone(), self.progress.subscribe());
        loop {
            let sent = progress.borrow().sent;
            if feed.wait_for(|feed| feed.length > sent).await.is_err() {
                return std::future::pending().await;
            }
            if timeout(STALL_TIMEOUT, progress.wait_for(|progress| progress.sent != sent)).await.is_err() {
                return;
            }
        }
    }

    /// Returns the length of the mirror while it exists.
    async fn call(&self, action: UploadAction) -> Result<u64, MirrorError> {
        self.call_with(action, 0).await
    }

    /// Makes a call with up to `max_bytes` that the mirror lacks.
    async fn call_with(&self, action: UploadAction, max_bytes: u64) -> Result<u64, MirrorError> {
        let call = self.call_for(action);
        let reply = match self.layers.peers.forward_upload(self.node, &call, STALL_TIMEOUT).await? {
            ForwardResult::Answer(reply) => reply,
            ForwardResult::Go(sender) => {
                let body = self.bytes_in(sender.length()..sender.length().saturating_add(max_bytes));
                sender.send(body).await?
            }
        };
        length_in(reply)
    }

    fn call_for(&self, action: UploadAction) -> UploadCall {
        UploadCall { repo: self.repo.clone(), session: format!("{}.{}", self.node, self.session), action }
    }

    /// Follows the file through a range, until its end or a pause of the client.
    fn bytes_in(&self, Range { start, end }: Range<u64>) -> ForwardedBody {
        let (feed, progress) = (self.feed.clone(), self.progress.clone());
        let pieces = stream::try_unfold(start, move |offset| {
            let (feed, progress) = (feed.clone(), progress.clone());
            async move {
                let feed = if offset < end { next_feed(feed, offset, LINGER).await } else { None };
                let feed = feed.filter(|feed| feed.length > offset && progress.borrow().stage != MirrorStage::Failed);
                let Some(MirrorFeed { file: Some(file), length, .. }) = feed else { return Ok(None) };
                let read = file.read(offset, PIECE_BYTES.min(length.min(end) - offset) as usize).await;
                let bytes = read.ok().filter(|bytes| !bytes.is_empty()).ok_or(IncompleteBody)?;
                let sent = offset + bytes.len() as u64;
                progress.send_modify(|progress| progress.sent = sent);
                Ok(Some((bytes, sent)))
            }
        });
        pieces.boxed()
    }
}

const fn length_in(reply: UploadReply) -> Result<u64, MirrorError> {
    match reply {
        UploadReply::Progress(length) => Ok(length),
        UploadReply::Done | UploadReply::CopiesAwaited => Ok(0),
        UploadReply::Fault(fault) => Err(MirrorError::Refused(fault)),
    }
}

/// Returns the limit for the call after one that has delivered `bytes` in this time.
fn next_call_bytes(bytes: u64, took: Duration) -> u64 {
    let in_time = u128::from(bytes) * CALL_TIME.as_millis() / took.as_millis().max(1);
    let next = u64::try_from(in_time).unwrap_or(u64::MAX).min(bytes.saturating_mul(4)).max(PIECE_BYTES / 2);
    // A fast link delivers the window in time, and long calls save round trips.
    if next >= WINDOW_BYTES { next.saturating_mul(8) } else { next }
}

/// Waits until the upload has bytes after `offset`, or is complete. `None` after the time limit, or if it was cancelled.
async fn next_feed(mut feed: watch::Receiver<MirrorFeed>, offset: u64, within: Duration) -> Option<MirrorFeed> {
    let grown = feed.wait_for(|feed| feed.length > offset || feed.digest.is_some());
    let next = timeout(within, grown).await.ok()?.ok()?.clone();
    (next.digest.is_some() || feed.has_changed().is_ok()).then_some(next)
}
