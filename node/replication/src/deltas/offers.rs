//! The deltas of a hub. It encodes each pair of blobs once for all its sites, and keeps the result in memory.

use super::cache::{BlobPair, DeltaOffer, EncodedDelta};
use super::node::{Deltas, SizedBlob};
use futures::TryStreamExt;
use portolan_oci::{Algorithm, Digest, Hasher};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

/// Longest delay of a response. The site asks again.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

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
            let mut offer = self.join_encoding(blob, self.choose_base(blob, &candidates).await?)?;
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

    async fn encode_whole(self: &Arc<Self>, blob: SizedBlob, base: SizedBlob) -> Option<EncodedDelta> {
        let mut encoding = self.encode(blob, base, Arc::clone(&self.sending).acquire_owned().await.ok()?);
        let (mut segments, mut size, mut hasher) = (Vec::new(), 0, Hasher::new(Algorithm::Sha256));
        while let Some(segment) = encoding.try_next().await.ok()? {
            hasher.update(&segment);
            size += segment.len() as u64;
            let Some(kept) = self.encoded.keep(segment) else {
                tracing::info!(digest = %blob.digest, "sites get the whole blob; raise replication.delta_cache_bytes");
                return None;
            };
            segments.push(kept);
        }
        let delta = EncodedDelta { base: base.digest, digest: hasher.finish(), size, segments };
        (1..blob.size).contains(&size).then_some(delta)
    }
}
