//! Several byte ranges ("parts") of a blob as one stream: plans contiguous reads that cover the parts, runs them one
//! after the other, and drops the bytes between the parts.

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use portolan_oci::Digest;
use portolan_replication::{BlobOpenError, BlobReadError, BlobRecord, BlobSource, OpenedBlob, Replication};
use portolan_store::CHUNK_BYTES;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Pause between attempts to reach a holder of the blob.
const HOLDER_PAUSE: Duration = Duration::from_millis(200);
/// Chunks that may be read twice to keep the order that the client asked for. Beyond that the parts are sorted.
const REREAD_CHUNKS: u64 = 16;
/// The largest gap between parts that is read and dropped when the bytes come from another node. A new request costs a
/// round trip, and a link between regions carries a few MiB in that time.
const REMOTE_GAP: u64 = 4 << 20;

type ByteStream = BoxStream<'static, Result<Bytes, BlobReadError>>;

/// Opens ranges of one blob, on this node or another.
#[derive(Clone)]
pub(crate) struct BlobOpener {
    pub(crate) replication: Arc<Replication>,
    pub(crate) digest: Digest,
    /// Whether the client asked for ranges. Otherwise the only part is the whole blob, and a node that lacks the blob
    /// stores it.
    pub(crate) has_ranges: bool,
    /// Time to wait for a holder while none can be reached. A restarted node is back before most clients give up.
    pub(crate) holder_wait: Duration,
}

impl BlobOpener {
    /// Opens at least one part, and returns when its first read is open. Later reads open when the consumer reaches
    /// them, so that memory and open files do not grow with the number of parts. The parts may be returned in another
    /// order.
    pub(crate) async fn open_parts(
        &self,
        record: BlobRecord,
        parts: Vec<Range<u64>>,
    ) -> Result<OpenedBlob, BlobOpenError> {
        let size = record.size;
        let (mut reads, parts) = plan_reads(size, parts);
        let Some(first) = reads.pop_front() else { return Err(BlobOpenError::Range { end: 0, size }) };
        let retry = |error: &BlobOpenError| matches!(error, BlobOpenError::Unreachable { .. });
        let OpenedBlob { source, stream, direct, .. } = self.open(Some(record), first.range(), retry).await?;
        let first = first.extract(stream);
        if reads.is_empty() {
            // A read of several parts also has the bytes between them.
            let direct = direct.filter(|_| parts.len() == 1);
            return Ok(OpenedBlob { size, parts, source, stream: first, direct });
        }
        if source != BlobSource::Local {
            reads = merge_nearby(reads, REMOTE_GAP);
        }
        let opener = self.clone();
        let later = stream::iter(reads).then(move |read| {
            let opener = opener.clone();
            async move { Ok::<_, BlobReadError>(read.extract(opener.open_later(read.range()).await?)) }
        });
        let stream = first.chain(later.try_flatten()).boxed();
        Ok(OpenedBlob { size, parts, source, stream, direct: None })
    }

    /// Opens a range after the response has begun. An error would cut the response, so this waits for free slots too.
    async fn open_later(&self, range: Range<u64>) -> Result<ByteStream, BlobReadError> {
        let digest = self.digest;
        let retry = |error: &BlobOpenError| matches!(error, BlobOpenError::Unreachable { .. } | BlobOpenError::Busy(_));
        let opened = self.open(None, range, retry).await.map_err(|error| match error {
            BlobOpenError::NotFound | BlobOpenError::Unreachable { .. } | BlobOpenError::Range { .. } => {
                BlobReadError::SourcesLost { digest }
            }
            BlobOpenError::Busy(_) => BlobReadError::Busy,
            BlobOpenError::Stopped => BlobReadError::Stopped,
            BlobOpenError::View(error) => BlobReadError::Disk { digest, reason: error.to_string() },
            BlobOpenError::Store(error) => BlobReadError::Disk { digest, reason: error.to_string() },
        })?;
        Ok(opened.stream)
    }

    /// Opens a range. Errors that `retry` accepts are retried for `holder_wait`. Only the first attempt uses the given
    /// record: later ones, and ranges that open later, need the copies of that time.
    async fn open(
        &self,
        mut record: Option<BlobRecord>,
        range: Range<u64>,
        retry: impl Fn(&BlobOpenError) -> bool,
    ) -> Result<OpenedBlob, BlobOpenError> {
        let until = Instant::now() + self.holder_wait;
        loop {
            let range = self.has_ranges.then(|| range.clone());
            let opened = match record.take() {
                Some(record) => self.replication.open_recorded(&self.digest, record, range).await,
                None => self.replication.open(&self.digest, range).await,
            };
            match opened {
                Err(error) if retry(&error) && Instant::now() + HOLDER_PAUSE < until => sleep(HOLDER_PAUSE).await,
                opened => return opened,
            }
        }
    }
}

/// One contiguous read that covers one or more parts, in ascending order.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ContiguousRead {
    parts: Vec<Range<u64>>,
}

impl ContiguousRead {
    fn range(&self) -> Range<u64> {
        self.parts.first().map_or(0, |part| part.start)..self.parts.last().map_or(0, |part| part.end)
    }

    /// The number of chunks that the read touches. Checksums cover chunks, so each is read whole.
    fn chunks(&self) -> u64 {
        let Range { start, end } = self.range();
        end.div_ceil(CHUNK_BYTES) - start / CHUNK_BYTES
    }

    /// The bytes of the parts from the bytes of the whole range.
    fn extract(&self, stream: ByteStream) -> ByteStream {
        if self.parts.len() == 1 {
            return stream;
        }
        let (mut offset, mut parts) = (self.range().start, VecDeque::from(self.parts.clone()));
        let pieces = stream.map_ok(move |bytes| {
            let pieces = slice_parts(&bytes, offset, &mut parts);
            offset += bytes.len() as u64;
            stream::iter(pieces.into_iter().map(Ok))
        });
        pieces.try_flatten().boxed()
    }
}

/// The slices of `bytes`, which begin at `offset` in the blob, that belong to parts. Removes the parts that end there.
fn slice_parts(bytes: &Bytes, offset: u64, parts: &mut VecDeque<Range<u64>>) -> Vec<Bytes> {
    let (end, mut slices) = (offset + bytes.len() as u64, Vec::new());
    let index = |position: u64| usize::try_from(position - offset).unwrap_or(usize::MAX);
    while let Some(part) = parts.front().filter(|part| part.start < end) {
        slices.push(bytes.slice(index(part.start.max(offset))..index(part.end.min(end))));
        if part.end > end {
            break;
        }
        parts.pop_front();
    }
    slices
}

/// Plans the reads for some parts, in the order of the parts. If that order would read many chunks twice, the parts are
/// sorted first: a request for a thousand single bytes must not read more than the blob.
fn plan_reads(size: u64, mut parts: Vec<Range<u64>>) -> (VecDeque<ContiguousRead>, Vec<Range<u64>>) {
    let reads = |parts: &[Range<u64>]| {
        // The chunks at both ends of a smaller gap are read anyway.
        merge_nearby(parts.iter().map(|part| ContiguousRead { parts: vec![part.clone()] }).collect(), CHUNK_BYTES - 1)
    };
    let in_order = reads(&parts);
    if in_order.iter().map(ContiguousRead::chunks).sum::<u64>() <= size.div_ceil(CHUNK_BYTES) + REREAD_CHUNKS {
        return (in_order, parts);
    }
    parts.sort_unstable_by_key(|part| part.start);
    (reads(&parts), parts)
}

/// Merges consecutive reads if the second begins at most `gap` bytes behind the end of the first.
fn merge_nearby(reads: VecDeque<ContiguousRead>, gap: u64) -> VecDeque<ContiguousRead> {
    let mut merged = VecDeque::<ContiguousRead>::with_capacity(reads.len());
    for read in reads {
        let start = read.range().start;
        match merged.back_mut() {
            Some(last) if start.checked_sub(last.range().end).is_some_and(|between| between <= gap) => {
                last.parts.extend(read.parts);
            }
            _ => merged.push_back(read),
        }
    }
    merged
}

#[cfg(test)]
mod tests {
    use super::{CHUNK_BYTES, ContiguousRead, REMOTE_GAP, REREAD_CHUNKS, merge_nearby, plan_reads, slice_parts};
    use bytes::Bytes;
    use std::collections::VecDeque;
    use std::ops::Range;

    const CHUNK: u64 = CHUNK_BYTES;

    #[test]
    fn nearby_parts_share_one_read() {
        let cases: [(&[Range<u64>], &[usize]); 5] = [
            (&[0..10, 20..30, 2 * CHUNK..2 * CHUNK + 1], &[2, 1]),
            (&[0..1, CHUNK - 1..CHUNK, 2 * CHUNK - 1..2 * CHUNK], &[3]),
            (&[0..CHUNK, 2 * CHUNK..3 * CHUNK], &[1, 1]),
            (&[20..30, 0..10], &[1, 1]),
            (&[9 * CHUNK..10 * CHUNK, 0..10, 20..30], &[1, 2]),
        ];
        for (parts, expected) in cases {
            let (reads, order) = plan_reads(10 * CHUNK, parts.to_vec());
            assert_eq!(reads.iter().map(|read| read.parts.len()).collect::<Vec<_>>(), expected, "{parts:?}");
            assert_eq!(order, parts);
        }
    }

    #[test]
    fn unordered_parts_never_read_more_than_the_blob() {
        let size = 100 * CHUNK;
        // Alternates between the first chunk and the last ones.
        let starts = (0..1000_u64).map(|at| if at % 2 == 0 { 2000 - at } else { size - 2 * at });
        let parts: Vec<_> = starts.map(|start| start..start + 1).collect();
        let (reads, order) = plan_reads(size, parts.clone());
        assert!(reads.iter().map(ContiguousRead::chunks).sum::<u64>() <= 100 + REREAD_CHUNKS, "{reads:?}");
        assert!(order.is_sorted_by_key(|part| part.start) && order.len() == parts.len());
    }

    #[test]
    fn reads_merge_over_gaps_up_to_the_limit() {
        let gap = REMOTE_GAP;
        let reads =
            [0..1, gap + 1..gap + 2, 2 * gap + 3..2 * gap + 4, 0..1].map(|part| ContiguousRead { parts: vec![part] });
        let merged: Vec<_> = merge_nearby(reads.into(), gap).iter().map(|read| read.parts.len()).collect();
        assert_eq!(merged, [2, 1, 1]);
    }

    #[test]
    fn bytes_between_parts_are_dropped_for_any_chunk_size() {
        let blob: Vec<u8> = (0..100).collect();
        let parts = [10..11, 12..30, 31..32, 90..100];
        let expected: Vec<u8> = parts.iter().flat_map(|part| blob[part.clone()].to_vec()).collect();
        for length in [1, 2, 3, 7, 30, 90] {
            let mut remaining: VecDeque<_> = parts.iter().map(|part| part.start as u64..part.end as u64).collect();
            let (mut got, mut offset) = (Vec::new(), 10);
            for piece in blob[10..].chunks(length) {
                got.extend(slice_parts(&Bytes::copy_from_slice(piece), offset, &mut remaining).concat());
                offset += piece.len() as u64;
            }
            assert_eq!(got, expected, "pieces of {length}");
            assert!(remaining.is_empty());
        }
    }
}
