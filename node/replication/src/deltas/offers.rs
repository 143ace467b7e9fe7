//! The deltas of a hub. It encodes each pair of blobs once for all its sites, and keeps the result in memory.

use super::cache::{BlobPair, DeltaOffer, EncodedDelta};
use super::coding::FramedSegment;
use super::node::{Deltas, SizedBlob};
use futures::TryStreamExt;
use portolan_oci::{Algorithm, Digest, Hasher};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

/// Longest delay of a response. The site asks again.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// A delta has to save a hundredth of its blob.
const MIN_SAVED_PART: u64 = 100;

impl Deltas {
    /// Returns the delta from the best of these bases. The caller checks each time that the client may read all blobs.
    pub async fn offer(self: &Arc<Self>, blob: SizedBlob, bases: &[Digest]) -> DeltaOffer {
        let candidates = self.held_candidates(bases);
        if !self.applies_to(blob.size) || candidates.is_empty() {
            return DeltaOffer::Refused;
        }
        // In this order, so that a copy that arrives in between is noticed.
        let is_expected = self.region.expects(&blob.digest);
        if self.held(blob.digest).is_none() {
            return if is_expected { DeltaOffer::Pending } else { DeltaOffer::Refused };
        }
        let decided = async {
            // A probe reads only the beginning. The link of a site is worth the attempt with the likeliest base.
            let base = self.choose_base(blob, &candidates).await.unwrap_or(candidates[0]);
            let mut offer = self.join_encoding(blob, base)?;
            offer.wait_for(|offer| !matches!(offer, DeltaOffer::Pending)).await.ok().map(|offer| offer.clone())
        };
        timeout(ANSWER_WITHIN, decided).await.map_or(DeltaOffer::Pending, |offer| offer.unwrap_or(DeltaOffer::Refused))
    }

    fn join_encoding(self: &Arc<Self>, blob: SizedBlob, base: SizedBlob) -> Option<watch::Receiver<DeltaOffer>> {
        self.encoded.join(BlobPair { blob: blob.digest, base: base.digest }, |result| {
            let own = Arc::clone(self);
            self.tasks.spawn(async move {
                let delta = own.stop.run_until_cancelled(own.encode_whole(blob, base)).await.flatten();
                result.send_replace(delta.map_or(DeltaOffer::Refused, |delta| DeltaOffer::Ready(Arc::new(delta))));
            });
        })
    }

    /// The delta ends where it has saved most. A site gets the rest from the blob itself.
    async fn encode_whole(self: &Arc<Self>, blob: SizedBlob, base: SizedBlob) -> Option<EncodedDelta> {
        let job = Arc::clone(&self.sending).acquire_owned().await.ok()?;
        let mut encoding = self.encode(self.encoder(blob, base).to_the_end(), base, job);

        let mut segments = Vec::new();
        let mut size = 0;
        let mut hasher = Hasher::new(Algorithm::Sha256);
        let mut best: Option<DeltaEnd> = None;
        while let Some(FramedSegment { bytes, covered_bytes }) = encoding.try_next().await.ok()? {
            hasher.update(&bytes);
            size += bytes.len() as u64;
            let Some(kept) = self.encoded.keep(bytes) else {
                tracing::info!(digest = %blob.digest, "a delta for sites ends early; raise replication.delta_cache_bytes");
                break;
            };
            segments.push(kept);

            let saved = covered_bytes.saturating_sub(size);
            if saved > best.as_ref().map_or(blob.size / MIN_SAVED_PART, |best| best.saved) {
                best = Some(DeltaEnd { segments: segments.len(), size, saved, digest: hasher.clone().finish() });
            }
        }

        let DeltaEnd { segments: count, size, digest, .. } = best?;
        segments.truncate(count);
        Some(EncodedDelta { base: base.digest, digest, size, segments })
    }
}

/// A place at which a delta may end.
struct DeltaEnd {
    segments: usize,
    size: u64,
    saved: u64,
    digest: Digest,
}
