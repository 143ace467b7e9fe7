//! Transfers without local storage, for a node that has no space or must not keep the blob: the bytes go from the
//! holder to the client, and are hashed on the way.

use crate::config::ReplicationConfig;
use crate::disk::body::SequentialReader;
use crate::error::BlobReadError;
use crate::serving::read_ahead::{ReadAheadBudget, ReadAheadShare};
use crate::sources::relay_gate::RelayGate;
use crate::sources::source::{FailoverReadError, FailoverReader, SourceClient};
use crate::telemetry::ReadPurpose;
use bytes::Bytes;
use portolan_meta::id::NodeId;
use portolan_oci::{Digest, Hasher};
use portolan_peer::ConnectionClass;
use portolan_sabotage::Sabotage;
use portolan_store::{CHUNK_BYTES, PartReader};
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

/// Begins transfers without local storage. Some get the window of a stream, and request the whole blob. The others
/// request it in pieces, each of which costs a round trip.
pub(crate) struct PassthroughReads {
    sources: Arc<SourceClient>,
    windows: Arc<Semaphore>,
    budget: ReadAheadBudget,
    stop: CancellationToken,
}

impl PassthroughReads {
    pub(crate) fn new(
        config: &ReplicationConfig,
        budget: ReadAheadBudget,
        sources: Arc<SourceClient>,
        stop: CancellationToken,
    ) -> Self {
        Self { sources, windows: Arc::new(Semaphore::new(config.max_passthroughs)), budget, stop }
    }

    /// Reads `range`. `prefix` has the first bytes of the blob that are stored here, and their number. The digest
    /// covers them too, because the client may have received some of them. `served` is set if another node reads
    /// through this one.
    pub(crate) fn read(
        &self,
        digest: Digest,
        size: u64,
        range: Range<u64>,
        prefix: Option<(PartReader, u64)>,
        served: bool,
    ) -> PassthroughReader {
        let relay = Arc::<RelayGate>::default();
        if served {
            relay.serve();
        }
        let window = Arc::clone(&self.windows).try_acquire_owned().ok();
        let reader = FailoverReader::new(Arc::clone(&self.sources), digest, size, relay).over(ConnectionClass::Paced);
        PassthroughReader {
            // A relay would otherwise verify the whole blob before it completes a piece.
            reader: if window.is_none() && size > CHUNK_BYTES { reader.for_range() } else { reader },
            sources: Arc::clone(&self.sources),
            stop: self.stop.clone(),
            digest,
            size,
            range,
            prefix,
            hasher: Some(Hasher::new(digest.algorithm())),
            offset: 0,
            held: VecDeque::new(),
            held_bytes: 0,
            ready: VecDeque::new(),
            from: None,
            requested_end: if window.is_some() { size } else { 0 },
            budget: self.budget.clone(),
            share: None,
            _window: window,
        }
    }
}

/// A transfer without local storage. It advances only while its caller asks for more.
pub(crate) struct PassthroughReader {
    reader: FailoverReader,
    sources: Arc<SourceClient>,
    stop: CancellationToken,
    digest: Digest,
    size: u64,
    range: Range<u64>,
    prefix: Option<(PartReader, u64)>,
    /// `None` once the digest was checked.
    hasher: Option<Hasher>,
    offset: u64,
    /// Bytes of the range that are held back until the digest is verified: at least one chunk.
    held: VecDeque<Bytes>,
    held_bytes: u64,
    /// Bytes that may be returned.
    ready: VecDeque<Bytes>,
    from: Option<NodeId>,
    /// End of the bytes that were requested from the source.
    requested_end: u64,
    budget: ReadAheadBudget,
    share: Option<ReadAheadShare>,
    _window: Option<OwnedSemaphorePermit>,
}

impl SequentialReader for PassthroughReader {
    async fn next(&mut self) -> Result<Option<Bytes>, BlobReadError> {
        loop {
            if let Some(bytes) = self.ready.pop_front() {
                return Ok(Some(bytes));
            }
            if self.hasher.is_none() {
                return Ok(None);
            }
            if self.offset == self.size {
                self.verify().await?;
            } else {
                let bytes = self.pull().await?;
                self.take(&bytes);
            }
        }
    }
}

impl PassthroughReader {
    /// Reads the first bytes, and returns the node that sent them. Keeps the bytes for [`Self::next`]. The blob must
    /// not be empty.
    pub(crate) async fn begin(&mut self) -> Result<NodeId, FailoverReadError> {
        let end = self.request_end();
        let (from, bytes) = self.reader.next(self.offset, end, ReadPurpose::Through).await?;
        self.from = Some(from);
        self.take(&bytes);
        Ok(from)
    }

    /// Returns the end of the current request, or of the next one if that is complete.
    fn request_end(&mut self) -> u64 {
        if self.offset >= self.requested_end {
            self.reader.finish();
            self.share = None;
            // The pieces double, so that many pulls that begin together do not delay the first bytes of each other.
            let share = self.share.insert(self.budget.take(self.offset.min(self.size - self.offset)));
            self.requested_end = self.size.min(self.offset + share.bytes());
        }
        self.requested_end
    }

    async fn pull(&mut self) -> Result<Bytes, BlobReadError> {
        let digest = self.digest;
        if let Some((file, len)) = &self.prefix
            && self.offset < *len
        {
            let length =
                usize::try_from((len - self.offset).min(CHUNK_BYTES)).expect("the length of a chunk fits into usize");
            let bytes = file
                .read(self.offset, length)
                .await
                .map_err(|error| BlobReadError::Disk { digest, reason: error.to_string() })?;
            if bytes.is_empty() {
                return Err(BlobReadError::Disk {
                    digest,
                    reason: "the partial file is shorter than expected".to_owned(),
                });
            }
            return Ok(bytes);
        }
        let end = self.request_end();
        tokio::select! {
            next = self.reader.next(self.offset, end, ReadPurpose::Through) => match next {
                Ok((from, bytes)) => {
                    self.from = Some(from);
                    Ok(bytes)
                }
                Err(error) => Err(error.read_error(digest)),
            },
            () = self.stop.cancelled() => Err(BlobReadError::Stopped),
        }
    }

    fn take(&mut self, bytes: &Bytes) {
        if let Some(hasher) = &mut self.hasher {
            hasher.update(bytes);
        }
        let (begin, end) = (self.offset, self.offset + bytes.len() as u64);
        self.offset = end;
        let (from, to) = (begin.max(self.range.start), end.min(self.range.end));
        if from < to {
            let slice = usize::try_from(from - begin).expect("the offset is within the chunk")
                ..usize::try_from(to - begin).expect("the offset is within the chunk");
            self.held_bytes += to - from;
            self.held.push_back(bytes.slice(slice));
        }
        // Sabotaged: no bytes are held back.
        let held = if portolan_sabotage::is(Sabotage::CompleteUnproven) { 0 } else { CHUNK_BYTES };
        while let Some(first) = self.held.front()
            && self.held_bytes - first.len() as u64 >= held
        {
            self.held_bytes -= first.len() as u64;
            self.ready.extend(self.held.pop_front());
        }
    }

    async fn verify(&mut self) -> Result<(), BlobReadError> {
        let actual = self.hasher.take().map(Hasher::finish);
        // Sabotaged: accepts every digest.
        if actual == Some(self.digest) || portolan_sabotage::is(Sabotage::TrustPeerBytes) {
            self.ready.append(&mut self.held);
            return Ok(());
        }
        self.held.clear();
        if self.prefix.is_none() {
            self.sources.wrong_bytes(&self.digest, self.reader.contributors()).await;
        }
        Err(BlobReadError::WrongBytes { digest: self.digest })
    }
}
