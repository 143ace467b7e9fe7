//! Decides whether a transfer from another region tries a delta.

use super::node::{DeltaOutcome, Deltas, SizedBlob};
use crate::config::DeltaMode;
use crate::sources::bandwidth::IncomingLink;
use crate::transfers::transfer::Fetch;
use portolan_meta::id::NodeId;
use portolan_meta::row::TrafficClass;
use portolan_oci::Digest;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const UNSUPPORTED_PAUSE: Duration = Duration::from_secs(600);

pub(super) struct DeltaPlan {
    pub(super) source: NodeId,
    pub(super) candidates: Vec<SizedBlob>,
    /// The expected time of an ordinary transfer.
    pub(super) ordinary_time: Duration,
}

/// The beginning of an ordinary transfer from another region.
pub(crate) struct LinkMeasurement {
    link: IncomingLink,
    began: Instant,
}

impl Deltas {
    /// Returns the node that a transfer would ask first, if that is in another region.
    pub(super) fn distant_source(&self, blob: SizedBlob, skips_relay: bool) -> Option<NodeId> {
        let holders = &self.region.holders;
        if !self.applies_to(blob.size) {
            return None;
        }
        let first = holders.of(&blob.digest).ok()??.candidates.into_iter().find(|one| !(one.relay && skips_relay))?;
        (!holders.is_me(first.node) && !holders.is_neighbour(first.node)).then_some(first.node)
    }

    pub(super) async fn plan(
        self: &Arc<Self>,
        blob: SizedBlob,
        source: NodeId,
        class: TrafficClass,
    ) -> Result<DeltaPlan, DeltaOutcome> {
        let below = self.config.delta_below_bytes_per_second;
        let slow_rate = self.slow_rate(source, class);
        if slow_rate.is_none() && self.config.deltas != DeltaMode::Always {
            return Err(DeltaOutcome::FastLink);
        }
        let repos = self.region.repos_showing(&blob.digest);
        if slow_rate.is_none() && self.region.delays_push(&blob.digest, &repos) {
            return Err(DeltaOutcome::FastLink);
        }
        if self.refused_at.lock().get(&source).is_some_and(|at| at.elapsed() < UNSUPPORTED_PAUSE) {
            return Err(DeltaOutcome::Unsupported);
        }
        let candidates = self.candidates(blob, repos).await;
        let ordinary_time = Duration::from_secs(blob.size / slow_rate.unwrap_or(below).max(1));
        (!candidates.is_empty()).then_some(DeltaPlan { source, candidates, ordinary_time }).ok_or(DeltaOutcome::NoBase)
    }

    /// The rate of the link from a node in bytes per second, if it is known to be slow enough for deltas.
    fn slow_rate(&self, source: NodeId, class: TrafficClass) -> Option<u64> {
        let link = self.region.sources.bandwidth.link(source, class)?;
        self.region.sources.rates.of(&link).filter(|rate| *rate < self.config.delta_below_bytes_per_second)
    }

    fn may_apply(&self, source: NodeId, size: u64) -> bool {
        self.applies_to(size) && !self.region.holders.is_neighbour(source)
    }

    /// Whether a push should wait for an attempt at a delta from this node, instead of for the blob itself.
    pub(crate) fn is_worth_trying(&self, source: NodeId, size: u64) -> bool {
        self.may_apply(source, size) && self.slow_rate(source, TrafficClass::Ack).is_some()
    }

    /// Whether a push waits for a copy of this blob in a further region.
    pub(crate) fn delays_push(&self, digest: &Digest) -> bool {
        self.region.delays_push(digest, &self.region.repos_showing(digest))
    }

    pub(crate) fn measure_mirror(&self, source: NodeId, size: u64) -> Option<LinkMeasurement> {
        if !self.may_apply(source, size) {
            return None;
        }
        let link = self.region.sources.bandwidth.link(source, TrafficClass::Ack)?;
        Some(LinkMeasurement { link, began: Instant::now() })
    }

    pub(crate) fn end_mirror_measurement(&self, source: NodeId, begun: &LinkMeasurement) {
        if let Some(link) = self.region.sources.bandwidth.link(source, TrafficClass::Ack) {
            self.note_rate(link, begun);
        }
    }

    /// Whether a pull of the whole blob would try a delta, at this node or at its relay.
    pub(crate) async fn is_likely(self: &Arc<Self>, blob: SizedBlob) -> bool {
        let Some(source) = self.distant_source(blob, true) else { return false };
        self.plan(blob, source, TrafficClass::Pull).await.is_ok()
    }

    /// A bandwidth limit or a reader of ranges hides the rate of a link.
    fn unhindered_link(&self, fetch: &Fetch, source: NodeId) -> Option<IncomingLink> {
        let link = self.region.sources.bandwidth.link(source, fetch.purpose().traffic());
        let is_limited = |limit| limit < self.config.delta_below_bytes_per_second;
        link.filter(|link| fetch.is_whole() && !link.limit.is_some_and(is_limited))
    }

    pub(crate) fn begin_measurement(&self, fetch: &Fetch, present_bytes: u64) -> Option<LinkMeasurement> {
        let missing = SizedBlob { digest: fetch.digest, size: fetch.size - present_bytes };
        let link = self.unhindered_link(fetch, self.distant_source(missing, fetch.served())?)?;
        Some(LinkMeasurement { link, began: Instant::now() })
    }

    /// Counts all bytes that have arrived from the region meanwhile, because transfers share the link.
    pub(crate) fn end_measurement(&self, fetch: &Fetch, begun: &LinkMeasurement, senders: &[NodeId]) {
        let same_link =
            |node: &NodeId| self.unhindered_link(fetch, *node).filter(|now| now.region == begun.link.region);
        let links: Option<Vec<IncomingLink>> = senders.iter().map(same_link).collect();
        if let Some(link) = links.and_then(|mut links| links.pop()) {
            self.note_rate(link, begun);
        }
    }

    fn note_rate(&self, link: IncomingLink, begun: &LinkMeasurement) {
        let bytes = link.received_bytes.saturating_sub(begun.link.received_bytes);
        self.region.sources.rates.note(link.region, bytes, begun.began.elapsed());
    }
}
