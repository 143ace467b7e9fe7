//! Reads chunks of a blob from peers without storing them, because this node must not keep them, or because another
//! node of its region fetches them for both.

use crate::serving::read_ahead::{MAX_REQUEST_BYTES, ReadAheadBudget, ReadAheadShare};
use crate::sources::chunk_sums::ChunkSums;
use crate::sources::source::{BannedSources, FailoverReadError, FailoverReader, SourceClient};
use crate::telemetry::ReadPurpose;
use bytes::Bytes;
use portolan_meta::id::NodeId;
use portolan_oci::Digest;
use portolan_peer::ConnectionClass;
use portolan_sabotage::Sabotage;
use portolan_store::{CHUNK_BYTES, PartChunk};
use std::ops::Range;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::warn;

/// Length of the first request in bytes. Limits the data that is transferred in vain if a client disconnects.
const FIRST_REQUEST_BYTES: u64 = 1 << 20;

/// The state that all such readers share.
pub(crate) struct DirectReads {
    sources: Arc<SourceClient>,
    budget: ReadAheadBudget,
    tasks: TaskTracker,
    stop: CancellationToken,
}

/// Why no more chunks arrive.
pub(crate) enum DirectReadError {
    /// No source delivers them.
    Ended(FailoverReadError),
    /// The node is stopping.
    Stopped,
}

impl DirectReads {
    pub(crate) fn new(
        budget: ReadAheadBudget,
        sources: Arc<SourceClient>,
        (tasks, stop): (TaskTracker, CancellationToken),
    ) -> Self {
        Self { sources, budget, tasks, stop }
    }

    /// Returns a reader of consecutive chunks.
    pub(crate) fn reader(self: &Arc<Self>, digest: Digest, size: u64) -> DirectReader {
        let banned = Arc::<BannedSources>::default();
        let reader = FailoverReader::new(Arc::clone(&self.sources), digest, size, Arc::default());
        DirectReader {
            direct: Arc::clone(self),
            reader: reader.for_range().over(ConnectionClass::Paced).with_banned(&banned),
            banned,
            digest,
            size,
            requested: 0..0,
            next_request_bytes: FIRST_REQUEST_BYTES,
            buffered: None,
            share: None,
        }
    }
}

/// Reads chunks one after the other. It advances only while its caller asks for more.
pub(crate) struct DirectReader {
    direct: Arc<DirectReads>,
    reader: FailoverReader,
    banned: Arc<BannedSources>,
    digest: Digest,
    size: u64,
    /// The rest of the range that was requested from the connected source.
    requested: Range<u64>,
    /// Length of the next request in bytes.
    next_request_bytes: u64,
    /// Received bytes after the last chunk, and the node that sent them.
    buffered: Option<(NodeId, Bytes)>,
    share: Option<ReadAheadShare>,
}

impl DirectReader {
    /// Whether a source sent wrong bytes.
    pub(crate) fn received_wrong_bytes(&self) -> bool {
        !self.banned.is_empty()
    }

    /// Connects a source for the first chunk in advance. An error appears when the chunk is read.
    pub(crate) async fn connect_ahead(&mut self, wanted: Range<u64>) {
        self.request(&wanted);
        let end = self.requested.end;
        if self.reader.connect(self.requested.start, &mut |_| end).await.is_err() {
            self.requested = 0..0;
        }
    }

    /// Reads the chunk at the beginning of `wanted`, and returns the node that sent it. A corrupt chunk is requested
    /// again from another node. May request further bytes, up to the end of `wanted`.
    pub(crate) async fn chunk(
        &mut self,
        wanted: Range<u64>,
        table: &ChunkSums,
    ) -> Result<(NodeId, Vec<Bytes>), DirectReadError> {
        let index = wanted.start / CHUNK_BYTES;
        let end = (wanted.start + CHUNK_BYTES).min(self.size);
        loop {
            if !self.reader.is_connected() || self.requested.is_empty() || self.requested.start != wanted.start {
                self.reader.finish();
                self.buffered = None;
                self.request(&wanted);
            }
            let (pieces, from) = self.read_to(end).await?;
            if is_valid_chunk(table, index, &pieces)
                && let Some(node) = from.last()
            {
                return Ok((*node, pieces));
            }
            warn!(digest = %self.digest, chunk = index, sources = ?from, "discarded a corrupt chunk");
            self.reader.disconnect();
            self.buffered = None;
            if let [node] = from[..] {
                self.ban(node);
            }
        }
    }

    /// Reads up to the end of a chunk. Returns the nodes that sent the bytes as well.
    async fn read_to(&mut self, end: u64) -> Result<(Vec<Bytes>, Vec<NodeId>), DirectReadError> {
        let (mut pieces, mut from) = (Vec::new(), Vec::new());
        while self.requested.start < end {
            let (node, mut piece) = match self.buffered.take() {
                Some(buffered) => buffered,
                None => self.pull().await?,
            };
            let room = usize::try_from(end - self.requested.start).unwrap_or(usize::MAX);
            if piece.len() > room {
                self.buffered = Some((node, piece.split_off(room)));
            }
            self.requested.start += piece.len() as u64;
            pieces.push(piece);
            if !from.contains(&node) {
                from.push(node);
            }
        }
        Ok((pieces, from))
    }

    fn request(&mut self, wanted: &Range<u64>) {
        self.share = None;
        let share = self.share.insert(self.direct.budget.take(self.next_request_bytes.min(wanted.end - wanted.start)));
        self.requested = wanted.start..wanted.end.min(wanted.start + share.bytes());
        self.next_request_bytes = (self.next_request_bytes * 2).min(MAX_REQUEST_BYTES);
    }

    async fn pull(&mut self) -> Result<(NodeId, Bytes), DirectReadError> {
        // No received bytes are left over here, so this continues where the connection stands.
        let next = self.reader.next(self.requested.start, self.requested.end, ReadPurpose::Through);
        tokio::select! {
            next = next => next.map_err(DirectReadError::Ended),
            () = self.direct.stop.cancelled() => Err(DirectReadError::Stopped),
        }
    }

    /// Excludes a node that sent a corrupt chunk, and notifies it.
    fn ban(&self, node: NodeId) {
        self.banned.add(node);
        let (sources, digest) = (Arc::clone(&self.direct.sources), self.digest);
        self.direct.tasks.spawn(async move { sources.wrong_bytes(&digest, &[node]).await });
    }
}

/// Whether a chunk matches the committed checksum table.
pub(crate) fn is_valid_chunk(table: &ChunkSums, index: u64, pieces: &[Bytes]) -> bool {
    // Sabotaged: accepts every chunk.
    portolan_sabotage::is(Sabotage::TrustPeerBytes)
        || table.sum(index) == Some(PartChunk::new(index, pieces.to_vec()).sum())
}
