//! Sends a delta to a node of another region.

use super::node::{Deltas, HEARTBEAT, SizedBlob};
use crate::telemetry;
use bytes::Bytes;
use futures::stream::{BoxStream, iter, once, unfold};
use futures::{Stream, StreamExt, TryStreamExt};
use portolan_delta::FORMAT;
use portolan_peer::{DeltaFrame, DeltaFrames, PeerError, ReadDeltaCall};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::time::timeout;

/// Short enough that the receiver sees progress on a very slow link.
const FRAME_BYTES: usize = 32 << 10;

/// Adds an item after each second without one, if `beat` returns it.
pub(crate) fn with_heartbeat<T: Send + 'static>(
    items: impl Stream<Item = T> + Send + 'static,
    beat: impl Fn() -> Option<T> + Send + 'static,
) -> BoxStream<'static, T> {
    let timed = unfold(items.boxed(), |mut items| async move {
        match timeout(HEARTBEAT, items.next()).await {
            Ok(item) => Some((Some(item?), items)),
            Err(_) => Some((None, items)),
        }
    });
    timed.filter_map(move |item| std::future::ready(item.or_else(&beat))).boxed()
}

impl Deltas {
    /// The receiver decides how long it waits for a job.
    pub(crate) fn send(self: &Arc<Self>, call: &ReadDeltaCall) -> Result<DeltaFrames, PeerError> {
        if !self.applies_to(call.size) || call.format != FORMAT {
            return Err(PeerError::Malformed(format!("this node sends no deltas of format {}", call.format)));
        }
        let candidates = self.held_candidates(&call.candidates);
        if candidates.is_empty() {
            return Err(PeerError::NotFound);
        }
        let (own, blob) = (Arc::clone(self), SizedBlob { digest: call.digest, size: call.size });
        let is_queued = Arc::new(AtomicBool::new(false));
        let state = Arc::clone(&is_queued);
        let opening = async move {
            let base = own.choose_base(blob, &candidates).await.ok_or(PeerError::NotFound)?;
            state.store(true, Ordering::Relaxed);
            let job = Arc::clone(&own.sending).acquire_owned().await.map_err(|_| PeerError::Stopped)?;
            state.store(false, Ordering::Relaxed);
            let segments = own.encode(own.encoder(blob, base), base, job).map_ok(|segment| segment.bytes);
            let segments = segments.map_err(|error| PeerError::Remote(error.to_string()));
            Ok::<_, PeerError>(iter([Ok(DeltaFrame::Base(base.digest))]).chain(segments.map_ok(frames).try_flatten()))
        };
        let beat = move || if is_queued.load(Ordering::Relaxed) { DeltaFrame::Queued } else { DeltaFrame::Working };
        Ok(with_heartbeat(once(opening).try_flatten(), move || Some(Ok(beat()))))
    }
}

fn frames(segment: Bytes) -> impl Stream<Item = Result<DeltaFrame, PeerError>> {
    telemetry::served_bytes().increment(segment.len() as u64);
    let starts = (0..segment.len()).step_by(FRAME_BYTES);
    iter(starts.map(move |start| Ok(DeltaFrame::Bytes(segment.slice(start..segment.len().min(start + FRAME_BYTES))))))
}
