//! Runs the encoder and the decoder on blocking threads. In a delta, each segment follows its length as four bytes in
//! little-endian order.

use super::bases::BlobBytes;
use super::node::{DeltaOutcome, Deltas, MAX_CANDIDATES, SizedBlob};
use bytes::{Buf, Bytes, BytesMut};
use futures::future::join_all;
use futures::stream::{BoxStream, once, try_unfold};
use futures::{StreamExt, TryStreamExt};
use portolan_delta::{BlobProbe, DeltaDecoder, DeltaEncoder, DeltaError, MAX_SEGMENT_BYTES};
use portolan_oci::Digest;
use std::io::{self, Read};
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::{OnceCell, OwnedSemaphorePermit};
use tokio_util::sync::CancellationToken;

const LENGTH_BYTES: usize = size_of::<u32>();
/// The beginning of a blob that a probe needs.
const PROBED_BYTES: u64 = 9 << 18;

pub(super) struct FramedSegment {
    /// With their length.
    pub(super) bytes: Bytes,
    /// The bytes of the blob that it covers together with the earlier segments.
    pub(super) covered_bytes: u64,
}

struct BlockingBlobReader {
    stream: BlobBytes,
    rest: Bytes,
    runtime: Handle,
    stop: CancellationToken,
}

impl Read for BlockingBlobReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() {
            let next = self.runtime.block_on(self.stop.run_until_cancelled(self.stream.try_next()));
            let Some(bytes) = next.ok_or_else(|| io::Error::other("the node is stopping"))?? else { return Ok(0) };
            self.rest = bytes;
        }
        (&mut self.rest).reader().read(buffer)
    }
}

fn interrupted(cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> DeltaError {
    DeltaError::Read(io::Error::other(cause))
}

impl Deltas {
    /// Opens the blob at the first read.
    fn reader(self: &Arc<Self>, blob: SizedBlob, end: u64) -> Box<dyn Read + Send> {
        let own = Arc::clone(self);
        let stream = once(async move { own.region.open(blob, end).await }).flatten().fuse().boxed();
        Box::new(BlockingBlobReader { stream, rest: Bytes::new(), runtime: Handle::current(), stop: self.stop.clone() })
    }

    /// All deltas together use at most half of the cores.
    async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, DeltaError> + Send + 'static,
    ) -> Result<T, DeltaError> {
        let core = Arc::clone(&self.cores).acquire_owned().await.map_err(interrupted)?;
        let running = self.tasks.spawn_blocking(move || {
            let _core = core;
            work()
        });
        running.await.map_err(interrupted)?
    }

    async fn probe(self: &Arc<Self>, blob: SizedBlob) -> Arc<OnceCell<BlobProbe>> {
        let cell = Arc::clone(self.probes.lock().get_or_insert(blob.digest, Arc::default));
        let read = || {
            let reader = self.reader(blob, blob.size.min(PROBED_BYTES));
            self.compute(move || BlobProbe::read(reader))
        };
        if let Err(error) = cell.get_or_try_init(read).await {
            tracing::debug!(digest = %blob.digest, ?error, "cannot read a blob for a delta");
        }
        cell
    }

    /// Returns those of the proposed bases that this region has.
    pub(super) fn held_candidates(&self, proposed: &[Digest]) -> Vec<SizedBlob> {
        proposed.iter().take(MAX_CANDIDATES).filter_map(|digest| self.held(*digest)).collect()
    }

    pub(super) async fn choose_base(self: &Arc<Self>, blob: SizedBlob, candidates: &[SizedBlob]) -> Option<SizedBlob> {
        let own = self.probe(blob).await;
        let others = join_all(candidates.iter().map(|candidate| self.probe(*candidate))).await;
        let others: Vec<BlobProbe> = others.iter().map(|probe| probe.get().cloned().unwrap_or_default()).collect();
        own.get()?.best_base(&others).map(|index| candidates[index])
    }

    pub(super) fn encoder(self: &Arc<Self>, blob: SizedBlob, base: SizedBlob) -> DeltaEncoder {
        let whole = |blob: SizedBlob| self.reader(blob, blob.size);
        DeltaEncoder::new(whole(blob), whole(base), whole(base))
    }

    /// Returns the segments. They end early where the encoder gives up.
    pub(super) fn encode(
        self: &Arc<Self>,
        encoder: DeltaEncoder,
        base: SizedBlob,
        job: OwnedSemaphorePermit,
    ) -> BoxStream<'static, Result<FramedSegment, DeltaError>> {
        crate::telemetry::encoded_deltas().increment(1);
        let encoder = Box::new(encoder);
        let own = Arc::clone(self);
        let segments = try_unfold((encoder, job), move |(mut encoder, job)| {
            let own = Arc::clone(&own);
            async move {
                own.held(base.digest).ok_or_else(|| interrupted("the base was deleted"))?;
                let next = move || match encoder.next_segment() {
                    Ok(Some(segment)) => {
                        let framed = [&(segment.len() as u32).to_le_bytes(), segment.as_slice()].concat();
                        let segment = FramedSegment { bytes: framed.into(), covered_bytes: encoder.covered_bytes() };
                        Ok(Some((segment, (encoder, job))))
                    }
                    Ok(None) | Err(DeltaError::Unreproducible | DeltaError::NotWorthwhile) => Ok(None),
                    Err(error) => Err(error),
                };
                own.compute(next).await
            }
        });
        segments.boxed()
    }

    /// Waits for a free job, and returns the rebuilder of a blob with this size.
    pub async fn rebuilder(self: &Arc<Self>, base: SizedBlob, size: u64) -> DeltaRebuilder {
        let job = Arc::clone(&self.receiving).acquire_owned().await.expect("the semaphore is never closed");
        DeltaRebuilder::new(self, base, size, job)
    }
}

/// Turns the bytes of an untrusted delta into those of its blob. The caller checks the digest.
pub struct DeltaRebuilder {
    deltas: Arc<Deltas>,
    /// `None` after an error.
    decoder: Option<Box<DeltaDecoder>>,
    pending: BytesMut,
    _job: OwnedSemaphorePermit,
}

impl DeltaRebuilder {
    pub(super) fn new(deltas: &Arc<Deltas>, base: SizedBlob, size: u64, job: OwnedSemaphorePermit) -> Self {
        let decoder = Box::new(DeltaDecoder::new(deltas.reader(base, base.size), size));
        Self { deltas: Arc::clone(deltas), decoder: Some(decoder), pending: BytesMut::new(), _job: job }
    }

    pub fn push(&mut self, bytes: &[u8]) {
        self.pending.extend_from_slice(bytes);
    }

    /// Returns the next bytes of the blob; `None` if they need more of the delta.
    ///
    /// # Errors
    /// `Partial` if the base cannot be read, `Wrong` if the delta does not fit it.
    pub async fn next(&mut self) -> Result<Option<Bytes>, DeltaOutcome> {
        let Some(segment) = take_segment(&mut self.pending)? else { return Ok(None) };
        let mut decoder = self.decoder.take().ok_or(DeltaOutcome::Partial)?;
        match self.deltas.compute(move || Ok((decoder.decode(&segment)?, decoder))).await {
            Ok((bytes, decoder)) => {
                self.decoder = Some(decoder);
                Ok(Some(bytes.into()))
            }
            Err(DeltaError::Read(error)) => {
                tracing::debug!(%error, "cannot read the base of a delta");
                Err(DeltaOutcome::Partial)
            }
            Err(_) => Err(DeltaOutcome::Wrong),
        }
    }
}

fn take_segment(pending: &mut BytesMut) -> Result<Option<BytesMut>, DeltaOutcome> {
    let Some(length) = pending.first_chunk().map(|bytes| u32::from_le_bytes(*bytes) as usize) else { return Ok(None) };
    if length > MAX_SEGMENT_BYTES {
        return Err(DeltaOutcome::Wrong);
    }
    let end = LENGTH_BYTES + length;
    Ok((pending.len() >= end).then(|| pending.split_to(end).split_off(LENGTH_BYTES)))
}

#[cfg(test)]
mod tests {
    use super::{BytesMut, DeltaOutcome, take_segment};

    #[test]
    fn segments_are_found_at_any_cut_and_an_excessive_length_is_refused_before_its_bytes() {
        let delta = b"\x02\0\0\0ab\x01\0\0\0c\xff\xff\xff\xff";
        for size in 1..=delta.len() {
            let (mut pending, mut segments) = (BytesMut::new(), Vec::new());
            let end = delta.chunks(size).try_for_each(|piece| {
                pending.extend_from_slice(piece);
                while let Some(segment) = take_segment(&mut pending)? {
                    segments.push(segment);
                }
                Ok(())
            });
            assert_eq!(segments, ["ab", "c"]);
            assert_eq!(end, Err(DeltaOutcome::Wrong));
        }
    }
}
