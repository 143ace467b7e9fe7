//! Reads one blob from other nodes or from a bucket. If a source fails, the next one continues at the same offset.

mod batch;
mod rounds;

use crate::buckets::clients::BucketClients;
use crate::config::ReplicationConfig;
use crate::error::{BlobOpenError, BlobReadError};
use crate::holders::reads::ActiveRead;
use crate::holders::{Holders, SourceCandidate};
use crate::sources::bandwidth::BandwidthLimiter;
use crate::sources::rates::LinkRates;
use crate::sources::relay_gate::RelayGate;
use crate::telemetry::{self, ReadPurpose};
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use portolan_meta::id::NodeId;
use portolan_meta::view::ViewError;
use portolan_oci::Digest;
use portolan_peer::{ConnectionClass, PeerError, Peers, ReadBlobCall, RelayMode, RemoteBlob, ResponseTimeout};
use rounds::{SourceRounds, retry_pause};
use std::collections::{BTreeSet, HashMap};
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tracing::{debug, info};

/// Retries at a relay that is busy. It may be about to notice that its own source is gone.
const BUSY_RELAY_RETRIES: u32 = 5;
/// Retries at a relay that does not know the blob. Its state may be about to catch up.
const UNREADY_RELAY_RETRIES: u32 = 2;
/// Time for which a read waits for a new connection to a working node. On a full link, the ping of a connection may wait
/// behind its data for so long that the connection closes.
const RECONNECT_WITHIN: Duration = Duration::from_secs(2);
/// Seconds without bytes for which a relay may report that it receives a delta: for a job, and for its first segment.
const MAX_RELAY_WAITS: u32 = 120;

/// Why no source delivers more bytes. Not every read belongs to a transfer, and the transfer of a failed read may
/// continue, so this is no [`crate::outcome::TransferOutcome`].
#[derive(Debug)]
pub(crate) enum FailoverReadError {
    /// No Live blob with this digest is recorded any more.
    Gone,
    /// All candidates failed.
    Lost {
        /// Number of nodes that were tried. Each counts once.
        asked: usize,
    },
    /// The state could not be read.
    View(ViewError),
}

impl FailoverReadError {
    /// Returns the error for a reader that has not received any bytes.
    pub(crate) fn open_error(self) -> BlobOpenError {
        match self {
            Self::Gone => BlobOpenError::NotFound,
            Self::Lost { asked } => BlobOpenError::Unreachable { asked },
            Self::View(error) => BlobOpenError::View(error),
        }
    }

    /// Returns the error for a reader that lacks some of its bytes.
    pub(crate) fn read_error(&self, digest: Digest) -> BlobReadError {
        match self {
            Self::Gone | Self::Lost { .. } => BlobReadError::SourcesLost { digest },
            Self::View(error) => BlobReadError::Disk { digest, reason: error.to_string() },
        }
    }
}

/// The dependencies of all reads from peers.
pub(crate) struct SourceClient {
    /// Limits the bandwidth from other regions.
    pub(crate) bandwidth: Arc<BandwidthLimiter>,
    pub(crate) rates: LinkRates,
    holders: Arc<Holders>,
    pub(crate) peers: Arc<Peers>,
    buckets: Arc<BucketClients>,
    open_timeout: Duration,
    stall_timeout: Duration,
    place_wait: Duration,
    suspect_wrong: Duration,
    /// When each node has last sent bytes for any read.
    delivered_at: Mutex<HashMap<NodeId, Instant>>,
}

impl SourceClient {
    pub(crate) fn new(
        config: &ReplicationConfig,
        holders: Arc<Holders>,
        (peers, buckets): (Arc<Peers>, Arc<BucketClients>),
        bandwidth: Arc<BandwidthLimiter>,
    ) -> Self {
        Self {
            bandwidth,
            rates: LinkRates::default(),
            holders,
            peers,
            buckets,
            open_timeout: config.open_timeout(),
            stall_timeout: config.stall_timeout(),
            place_wait: config.place_wait(),
            suspect_wrong: Duration::from_millis(config.suspect_wrong_ms),
            delivered_at: Mutex::default(),
        }
    }

    /// Reacts to content with a wrong digest from these nodes: they are tried last for a long time, and asked to verify
    /// their files.
    pub(crate) async fn wrong_bytes(&self, digest: &Digest, nodes: &[NodeId]) {
        for node in nodes {
            if self.holders.is_me(*node) {
                tracing::error!(%digest, sources = nodes.len(), "the bucket sent content with a wrong digest");
                if let Ok(Some(record)) = self.holders.record(digest) {
                    self.buckets.accuse_all(*digest, &record);
                }
                continue;
            }
            self.peers.health().sent_wrong_bytes(*node, self.suspect_wrong);
            telemetry::wrong_bytes(*node).increment(1);
            tracing::error!(%digest, peer = %node, sources = nodes.len(), "a peer sent content with a wrong digest");
            if let Err(error) = self.peers.accuse(*node, digest, self.open_timeout).await {
                info!(%digest, peer = %node, %error, "cannot report the wrong content to the peer");
            }
        }
    }

    /// Whether this node can read a blob from a bucket.
    pub(crate) fn has_object(&self, digest: &Digest) -> bool {
        matches!(self.holders.record(digest), Ok(Some(record)) if !self.buckets.objects(&record).is_empty())
    }

    /// Whether the first candidate is a relay, which reads the blob from a third node.
    pub(crate) fn relays_first(&self, digest: &Digest) -> bool {
        // If this is unknown, the read itself reports the reason.
        let known = self.holders.of(digest).ok().flatten();
        known.and_then(|known| known.candidates.first().copied()).is_none_or(|first| first.relay)
    }

    fn has_delivered_since(&self, node: NodeId, since: Instant) -> bool {
        self.delivered_at.lock().get(&node).is_some_and(|at| *at > since)
    }

    async fn open(
        &self,
        (candidate, trusted): (SourceCandidate, bool),
        (read, connection): (ReadBlobCall, ConnectionClass),
        size: u64,
    ) -> Result<RemoteBlob, PeerError> {
        let limit = self.peers.blob_timeout(candidate.node, self.open_timeout);
        if let Some(object) = candidate.object {
            let range = read.offset..read.limit.map_or(size, |limit| read.offset + limit);
            let opening = Box::pin(self.buckets.read(object, (read.digest, size), range));
            return self.await_source((candidate, false), &limit, opening).await?;
        }
        let opening = self.peers.read_blob_over(candidate.node, connection, read);
        let remote = self.await_source((candidate, trusted), &limit, opening).await??;
        if remote.size == size {
            Ok(remote)
        } else {
            Err(PeerError::Malformed(format!("the peer has {} bytes instead of {size}", remote.size)))
        }
    }

    /// Waits for a source. If it is `trusted`, gives up as soon as it does not answer pings either, which is known long
    /// before the limit.
    async fn await_source<T>(
        &self,
        (candidate, trusted): (SourceCandidate, bool),
        limit: &ResponseTimeout,
        response: impl Future<Output = T>,
    ) -> Result<T, PeerError> {
        tokio::select! {
            biased;
            result = limit.wait_for(response) => result,
            () = self.holders.wait_silent(candidate.node), if trusted => Err(PeerError::Deadline),
        }
    }
}

/// Nodes that sent wrong bytes of a blob. The same transfer does not ask them again.
#[derive(Debug, Default)]
pub(crate) struct BannedSources(Mutex<Vec<NodeId>>);

impl BannedSources {
    pub(crate) fn add(&self, node: NodeId) {
        let mut nodes = self.0.lock();
        if !nodes.contains(&node) {
            nodes.push(node);
        }
    }

    pub(crate) fn has(&self, node: NodeId) -> bool {
        self.0.lock().contains(&node)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }
}

/// The result of a read from a connected source.
pub(crate) enum ReadStep {
    /// Bytes, and the node that sent them.
    Bytes(NodeId, Bytes),
    /// The source failed. Connect another one.
    Failed,
}

struct ConnectedSource {
    candidate: SourceCandidate,
    trusted: bool,
    stream: BoxStream<'static, Result<Bytes, PeerError>>,
    stall_limit: ResponseTimeout,
    /// `None` for a bucket.
    active_read: Option<ActiveRead>,
}

/// A read of one blob that uses as many sources as it needs.
pub(crate) struct FailoverReader {
    sources: Arc<SourceClient>,
    digest: Digest,
    size: u64,
    relay: Arc<RelayGate>,
    connection: ConnectionClass,
    banned: Arc<BannedSources>,
    rounds: SourceRounds,
    /// Nodes that did not answer pings before or during a read. This ends the read from a node only once, and then the
    /// full timeout applies, so that wrong suspicions cannot end the whole read.
    silent: Vec<NodeId>,
    refused_relays: u32,
    /// Relays that did not deliver the blob.
    failed_relays: Vec<NodeId>,
    /// All nodes that were tried, some of them perhaps several times.
    asked: BTreeSet<NodeId>,
    current: Option<ConnectedSource>,
    /// Whether this read has marked the gate as relaying.
    relaying: bool,
    /// Whether relays are excluded.
    direct: bool,
    /// Whether other regions are excluded.
    regional: bool,
    /// Whether a relay is asked for a range or for the whole blob.
    relay_mode: RelayMode,
    contributors: Vec<NodeId>,
}

impl FailoverReader {
    pub(crate) fn new(sources: Arc<SourceClient>, digest: Digest, size: u64, relay: Arc<RelayGate>) -> Self {
        Self {
            sources,
            digest,
            size,
            relay,
            connection: ConnectionClass::Bulk,
            banned: Arc::default(),
            rounds: SourceRounds::new(),
            silent: Vec::new(),
            refused_relays: 0,
            failed_relays: Vec::new(),
            asked: BTreeSet::new(),
            current: None,
            relaying: false,
            direct: false,
            regional: false,
            relay_mode: RelayMode::Whole,
            contributors: Vec::new(),
        }
    }

    /// Excludes relays.
    pub(crate) fn direct(mut self) -> Self {
        self.direct = true;
        self
    }

    /// Excludes relays and other regions.
    pub(crate) fn within_region(mut self) -> Self {
        self.regional = true;
        self.direct()
    }

    /// Asks a relay for a range, not for the blob from its beginning.
    pub(crate) fn for_range(mut self) -> Self {
        self.relay_mode = RelayMode::Range;
        self
    }

    /// Shares the excluded nodes with other reads of the same blob.
    pub(crate) fn with_banned(mut self, banned: &Arc<BannedSources>) -> Self {
        self.banned = Arc::clone(banned);
        self
    }

    /// Selects the connections for this read.
    pub(crate) fn over(mut self, connection: ConnectionClass) -> Self {
        self.connection = connection;
        self
    }

    /// Returns the next bytes from `offset` on: at least one, and none after `end`. `offset` must be less than `end`,
    /// and continue where the last bytes ended.
    pub(crate) async fn next(
        &mut self,
        offset: u64,
        end: u64,
        purpose: ReadPurpose,
    ) -> Result<(NodeId, Bytes), FailoverReadError> {
        loop {
            if self.current.is_none() {
                self.connect(offset, &mut |_| end).await?;
            }
            if let ReadStep::Bytes(from, bytes) = self.step(offset, end, purpose).await {
                return Ok((from, bytes));
            }
        }
    }

    /// Returns the next bytes of the connected source. All bytes from peers pass through here, except those of batches,
    /// so this applies and counts the bandwidth.
    pub(crate) async fn step(&mut self, offset: u64, end: u64, purpose: ReadPurpose) -> ReadStep {
        let Some(ConnectedSource { candidate, trusted, stream, stall_limit, active_read }) = &mut self.current else {
            return ReadStep::Failed;
        };
        let candidate = *candidate;
        let asked_at = Instant::now();
        let mut waits = 0;
        let response = loop {
            match self.sources.await_source((candidate, *trusted), stall_limit, stream.next()).await {
                Ok(Some(Ok(bytes))) if bytes.is_empty() && candidate.relay && waits < MAX_RELAY_WAITS => waits += 1,
                response => break response,
            }
        };
        let result = match response {
            Ok(Some(Ok(bytes))) if bytes.len() as u64 > end - offset => {
                Err(PeerError::Malformed("more bytes than requested".to_owned()))
            }
            Ok(Some(Ok(bytes))) if bytes.is_empty() => Err(PeerError::Malformed("an empty chunk".to_owned())),
            Ok(Some(result)) => result,
            Ok(None) => Err(PeerError::Malformed("fewer bytes than requested".to_owned())),
            Err(error) => Err(error),
        };
        match result {
            Ok(bytes) => {
                if let Some(active_read) = active_read {
                    active_read.answered();
                    self.sources.delivered_at.lock().insert(candidate.node, Instant::now());
                    self.sources.bandwidth.take(candidate.node, purpose.traffic(), bytes.len() as u64).await;
                    telemetry::fetched(candidate.node, purpose, bytes.len());
                }
                self.rounds.record_progress();
                if !self.contributors.contains(&candidate.node) {
                    self.contributors.push(candidate.node);
                }
                ReadStep::Bytes(candidate.node, bytes)
            }
            Err(error) => {
                active_read.iter_mut().for_each(|read| read.failed(&error));
                self.disconnect_failed(candidate, &error, asked_at).await;
                ReadStep::Failed
            }
        }
    }

    /// Returns the nodes that sent the bytes so far.
    pub(crate) fn contributors(&self) -> &[NodeId] {
        &self.contributors
    }

    /// Whether the connected source is a relay, which may read from a third node.
    pub(crate) fn is_relayed(&self) -> bool {
        self.current.as_ref().is_some_and(|current| current.candidate.relay)
    }

    pub(crate) fn is_connected(&self) -> bool {
        self.current.is_some()
    }

    /// Connects the best source that was not tried yet, to read from `offset` on. Once the source is chosen, `end_of`
    /// gets whether it is a relay, and returns the end of the range to request.
    pub(crate) async fn connect(
        &mut self,
        offset: u64,
        end_of: &mut (dyn FnMut(bool) -> u64 + Send),
    ) -> Result<(), FailoverReadError> {
        loop {
            let Some(candidate) = self.choose()? else {
                let pause = self.rounds.begin_next(Instant::now());
                sleep(pause.ok_or(FailoverReadError::Lost { asked: self.asked.len() })?).await;
                continue;
            };
            if candidate.relay && !self.relay.begin_relay() {
                continue;
            }
            self.relaying = candidate.relay;
            self.asked.insert(candidate.node);
            let end = end_of(candidate.relay);
            let limit = (end < self.size).then(|| end - offset);
            let relay = if candidate.relay { self.relay_mode } else { RelayMode::Never };
            let read = ReadBlobCall { digest: self.digest, offset, limit, relay };
            let is_peer = candidate.object.is_none();
            let trusted = is_peer && !self.silent.contains(&candidate.node) && !self.note_silence(candidate.node);
            let mut active_read = is_peer.then(|| self.sources.holders.begin(candidate));
            let asked_at = Instant::now();
            match self.sources.open((candidate, trusted), (read, self.connection), self.size).await {
                Ok(RemoteBlob { stream, .. }) => {
                    active_read.iter_mut().for_each(ActiveRead::opened);
                    let stall_timeout = self.sources.stall_timeout * relay.timeout_factor();
                    let stall_limit = self.sources.peers.blob_timeout(candidate.node, stall_timeout);
                    self.current = Some(ConnectedSource { candidate, trusted, stream, stall_limit, active_read });
                    return Ok(());
                }
                Err(error) => {
                    active_read.iter_mut().for_each(|read| read.failed(&error));
                    drop(active_read);
                    self.disconnect_failed(candidate, &error, asked_at).await;
                }
            }
        }
    }

    /// Disconnects a failed source, and pauses before the retry of a relay.
    async fn disconnect_failed(&mut self, candidate: SourceCandidate, error: &PeerError, asked_at: Instant) {
        debug!(digest = %self.digest, peer = %candidate.node, relay = candidate.relay, %error, "a source failed");
        // Released before the pause, so that the relay may read through this node meanwhile.
        self.release();
        if let Some((store, _)) = candidate.object {
            return self.sources.buckets.note_failure(store);
        }
        match error {
            // The node is tried once more after all others have failed.
            PeerError::Deadline if !self.silent.contains(&candidate.node) && self.note_silence(candidate.node) => {
                self.rounds.forget(&candidate);
            }
            PeerError::Busy | PeerError::NotFound if candidate.relay && self.may_retry_relay(error) => {
                self.refused_relays += 1;
                self.rounds.forget(&candidate);
                sleep(retry_pause()).await;
            }
            _ if candidate.relay => self.failed_relays.push(candidate.node),
            _ => {
                if let Some(patience) = self.patience_with(candidate.node, error, asked_at) {
                    self.rounds.retry_within(candidate, patience);
                }
            }
        }
    }

    /// Returns the time for which a holder is worth asking again; `None` if its failure is likely to last.
    fn patience_with(&self, node: NodeId, error: &PeerError, asked_at: Instant) -> Option<Duration> {
        let is_delivering = self.sources.has_delivered_since(node, asked_at);
        let busy_wait = self.sources.open_timeout + self.sources.place_wait;

        match error {
            PeerError::Busy => Some(busy_wait),
            // On a full link, a response waits behind the data of other reads.
            PeerError::Deadline if is_delivering => Some(busy_wait),
            PeerError::Unreachable(_) if is_delivering || self.contributors.contains(&node) => Some(RECONNECT_WITHIN),
            _ => None,
        }
    }

    fn may_retry_relay(&self, error: &PeerError) -> bool {
        let limit = match (error, self.relay_mode) {
            (PeerError::Busy, _) => BUSY_RELAY_RETRIES,
            // This answer means that the version of the relay supports no ranges. Others answer "busy" until they know
            // the blob.
            (_, RelayMode::Range) => 0,
            _ => UNREADY_RELAY_RETRIES,
        };
        self.refused_relays < limit
    }

    fn note_silence(&mut self, node: NodeId) -> bool {
        let is_silent = self.sources.peers.health().is_silent(node);
        if is_silent {
            self.silent.push(node);
        }
        is_silent
    }

    /// Disconnects a source that worked. It may be connected again at another offset.
    pub(crate) fn finish(&mut self) {
        if let Some(current) = &self.current {
            let candidate = current.candidate;
            self.rounds.forget(&candidate);
        }
        self.release();
    }

    /// Disconnects the source.
    pub(crate) fn disconnect(&mut self) {
        self.release();
    }

    /// Returns the best candidate that this round has not tried yet.
    fn choose(&mut self) -> Result<Option<SourceCandidate>, FailoverReadError> {
        let known = self.sources.holders.of_without(&self.digest, &self.failed_relays);
        let mut known = known.map_err(FailoverReadError::View)?.ok_or(FailoverReadError::Gone)?;
        known.candidates.sort_by_cached_key(|found| {
            found.object.is_some_and(|object| self.sources.buckets.is_suspect(self.digest, object))
        });
        let is_near = |found: &SourceCandidate| found.object.is_some() || self.sources.holders.is_neighbour(found.node);
        known.candidates.retain(|found| !self.regional || is_near(found));

        let is_excluded = |found: &SourceCandidate| self.direct && found.relay || self.banned.has(found.node);
        let choice = known.candidates.into_iter().find(|found| !is_excluded(found) && !self.rounds.has_tried(found));
        if let Some(candidate) = choice {
            self.rounds.mark_tried(candidate);
        }
        Ok(choice)
    }

    fn release(&mut self) {
        self.current = None;
        if std::mem::take(&mut self.relaying) {
            self.relay.end_relay();
        }
    }
}

impl Drop for FailoverReader {
    fn drop(&mut self) {
        self.release();
    }
}
