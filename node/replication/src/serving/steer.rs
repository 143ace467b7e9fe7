//! Reads a range of a blob from the transfer of this node, which fetches the ranges of waiting readers before the rest.
//! So parallel readers of a blob cost one transfer, and none of them waits for the bytes before its range.

use crate::transfers::demand::RangeDemand;
use crate::transfers::transfer::{FetchHandle, FetchProgress};
use bytes::Bytes;
use portolan_meta::id::NodeId;
use portolan_store::ChunkReader;
use std::ops::Range;
use tokio::sync::watch;

/// Bytes that are fetched ahead of a reader: at first, and at most. In between, it is the distance that the reader has
/// covered, because some clients request everything up to the end, read a part and disconnect.
const AHEAD: (u64, u64) = (4 << 20, 32 << 20);

/// A reader of a range.
pub(crate) struct SteeringReader {
    demand: RangeDemand,
    progress: watch::Receiver<FetchProgress>,
    handle: FetchHandle,
    range: Range<u64>,
}

impl SteeringReader {
    pub(crate) fn new(handle: FetchHandle, range: Range<u64>) -> Self {
        let mut reader =
            Self { demand: RangeDemand::new(&handle.fetch().demands), progress: handle.progress(), handle, range };
        reader.request(reader.range.start);
        reader
    }

    /// Returns the bytes of a chunk once they are present; `None` if the transfer no longer delivers them. The bytes
    /// are not verified.
    pub(crate) async fn chunk(&mut self, bytes: &Range<u64>) -> Option<Bytes> {
        self.request(bytes.start);
        loop {
            let (chunks, is_over) = {
                let progress = self.progress.borrow_and_update();
                let chunks = progress.attempt.as_ref().map(|attempt| attempt.chunks.clone());
                (chunks, progress.ending || progress.end.is_some())
            };
            // Subscribes before the check, so that no chunk is missed.
            let mut present_bytes = chunks.as_ref().map(ChunkReader::present_bytes);
            if let Some(chunks) = chunks.filter(|chunks| chunks.has(bytes)) {
                let length = usize::try_from(bytes.end - bytes.start).ok()?;
                return chunks.bytes_reader().read(bytes.start, length).await.ok();
            }
            // A relay delivers its bytes in order.
            if is_over || self.handle.fetch().relay.is_relaying() {
                return None;
            }
            let grown = async {
                match &mut present_bytes {
                    // The sender exists as long as the transfer.
                    Some(present_bytes) => present_bytes.changed().await.is_ok(),
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                true = grown => {}
                changed = self.progress.changed() => changed.ok()?,
            }
        }
    }

    /// Returns the current source, if this reader began the transfer.
    pub(crate) fn from(&self) -> Option<NodeId> {
        self.progress.borrow().from.filter(|_| self.handle.began())
    }

    /// Requests the bytes from `position` on from the transfer.
    fn request(&mut self, position: u64) {
        let ahead = position.saturating_sub(self.range.start).clamp(AHEAD.0, AHEAD.1);
        let end = |ahead: u64| position.saturating_add(ahead).min(self.range.end);
        // Requests only when half of the distance is used up, so that not every chunk changes the request.
        if self.demand.range().end < end(ahead / 2) {
            let wanted = position..end(ahead);
            self.demand.set(wanted);
        }
    }
}
