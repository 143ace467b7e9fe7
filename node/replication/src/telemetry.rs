//! The metrics of this crate.

use crate::outcome::TransferOutcome;
use crate::status::{Exposure, RegionLag, RegionMissing};
use metrics::{
    Counter, Histogram, Unit, counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram,
};
use portolan_meta::id::NodeId;
use portolan_meta::row::TrafficClass;

/// Labels for the source of an opened blob, and for failures to open one.
const OPENED: [&str; 8] = ["memory", "local", "following", "peer", "through", "bucket", "not_found", "failed"];

/// Labels of `DeltaOutcome`, in the order of its variants.
pub(crate) const DELTA_OUTCOMES: [&str; 7] =
    ["used", "partial", "no_base", "fast_link", "busy", "unsupported", "wrong"];

/// Describes the metrics, and creates those that would otherwise be missing until their first event: a rate needs an
/// initial value. Repeated calls are harmless.
pub(crate) fn describe(peers: impl Iterator<Item = NodeId>) {
    describe_transfers();
    describe_backlog();
    describe_health();
    describe_scrub();
    describe_deltas();
    damaged().increment(0);
    dropped().increment(0);
    swept_files().increment(0);
    swept_bytes().increment(0);
    scrubbed(0, 0, 0);
    scrub_age(0);
    conversion_pending(0);
    copies().increment(0);
    evicted_blobs().increment(0);
    cache_limit(0);
    cached(0);
    served_bytes().increment(0);
    drop(confirm_seconds());
    for source in OPENED {
        opened(source).increment(0);
    }
    for end in TransferOutcome::LABELS {
        transfers(end).increment(0);
    }
    for purpose in [ReadPurpose::Pull, ReadPurpose::Ack, ReadPurpose::Repair, ReadPurpose::Through] {
        class_bytes(purpose).increment(0);
    }
    for peer in peers {
        fetched_bytes(peer).increment(0);
        source_failures(peer).increment(0);
        ejections(peer).increment(0);
        wrong_bytes(peer).increment(0);
    }
}

fn describe_transfers() {
    describe_counter!(
        "portolan_blob_open_total",
        "Number of attempts to open a blob for a pull, by source or failure."
    );
    describe_counter!("portolan_replication_fetches_total", "Number of finished blob transfers, by result.");
    describe_counter!("portolan_replication_fetched_bytes_total", Unit::Bytes, "Bytes read from each peer.");
    describe_counter!("portolan_replication_bytes_total", Unit::Bytes, "Bytes read from peers, by purpose.");
    describe_counter!("portolan_replication_served_bytes_total", Unit::Bytes, "Blob bytes sent to peers.");
    describe_counter!(
        "portolan_replication_source_failures_total",
        "Number of failed reads from a peer; the node then tries the next source."
    );
    describe_counter!(
        "portolan_replication_wrong_bytes_total",
        "Number of transfers, not bytes, with wrong data to which a peer contributed."
    );
    describe_counter!(
        "portolan_replication_damaged_total",
        "Number of damaged blob files that this node removed from service."
    );
    describe_counter!(
        "portolan_replication_dropped_total",
        "Number of surplus copies that this node dropped; every target has a copy."
    );
    describe_counter!(
        "portolan_replication_swept_files_total",
        "Number of unrecorded blob files of earlier starts that this node deleted."
    );
    describe_counter!(
        "portolan_replication_swept_bytes_total",
        Unit::Bytes,
        "Total size of the deleted unrecorded blob files."
    );
    describe_gauge!("portolan_cache_bytes", Unit::Bytes, "Total size of the blobs in the cache of this node.");
    describe_gauge!(
        "portolan_cache_limit_bytes",
        Unit::Bytes,
        "Disk space for cached blobs; 0 unless this is an edge node or its region has a bucket."
    );
    describe_gauge!("portolan_bucket_up", "0 while a bucket of this node's region is down; else 1.");
    describe_gauge!(
        "portolan_bucket_moving_bytes",
        Unit::Bytes,
        "Total size of the copies that a region with a bucket still lacks."
    );
    describe_counter!("portolan_cache_evicted_total", "Number of blobs that left the cache to make room for others.");
    describe_counter!(
        "portolan_replication_copies_total",
        "Number of copies on this node whose location was committed."
    );
    describe_histogram!(
        "portolan_replication_confirm_seconds",
        Unit::Seconds,
        "Time to commit the locations of a batch of finished copies."
    );
}

fn describe_deltas() {
    describe_counter!(
        "portolan_replication_deltas_total",
        "Number of layers from other regions or a hub, by use of a delta."
    );
    describe_counter!(
        "portolan_replication_delta_saved_bytes_total",
        Unit::Bytes,
        "Bytes that this node did not have to receive because of deltas."
    );
    describe_counter!(
        "portolan_replication_deltas_encoded_total",
        "Number of deltas that this node has begun to encode."
    );
    for counter in DELTA_OUTCOMES.map(deltas).into_iter().chain([delta_saved_bytes(), encoded_deltas()]) {
        counter.increment(0);
    }
}

pub(crate) fn deltas(outcome: &'static str) -> Counter {
    counter!("portolan_replication_deltas_total", "outcome" => outcome)
}

pub(crate) fn delta_saved_bytes() -> Counter {
    counter!("portolan_replication_delta_saved_bytes_total")
}

pub(crate) fn encoded_deltas() -> Counter {
    counter!("portolan_replication_deltas_encoded_total")
}

fn describe_health() {
    describe_counter!(
        "portolan_replication_ejections_total",
        "Number of ejections of a peer after failed reads; an ejected peer is tried last."
    );
    describe_gauge!(
        "portolan_replication_peer_phi",
        "Phi of the accrual failure detector for a peer: -log10 of the probability of its silence."
    );
    describe_gauge!(
        "portolan_replication_peer_ejected",
        "1 while this node tries a peer last, because reads from it failed or returned wrong data."
    );
    describe_gauge!(
        "portolan_replication_peer_ewma_seconds",
        Unit::Seconds,
        "Peak EWMA of the time to first byte of reads from a peer; at least the round-trip time."
    );
}

fn describe_scrub() {
    describe_counter!("portolan_scrub_copies_total", "Number of copies on this node that the scrub has read.");
    describe_counter!("portolan_scrub_bytes_total", Unit::Bytes, "Bytes that the scrub has read and hashed.");
    describe_counter!(
        "portolan_scrub_damaged_total",
        "Number of copies that the scrub has found damaged, missing or unreadable."
    );
    describe_gauge!(
        "portolan_scrub_last_seconds",
        Unit::Seconds,
        "Time since this node last completed a scrub; 0 if scrubs are off."
    );
    describe_gauge!(
        "portolan_encryption_pending_bytes",
        Unit::Bytes,
        "Bytes that this node has to encrypt or decrypt."
    );
}

fn describe_backlog() {
    describe_gauge!("portolan_replication_queue", "Number of blobs in the fetch queue of this node.");
    describe_gauge!(
        "portolan_replication_queue_bytes",
        Unit::Bytes,
        "Total size of the blobs in the fetch queue of this node."
    );
    describe_gauge!(
        "portolan_replication_in_flight",
        "Number of running fetch tasks; one task may fetch a batch of small blobs."
    );
    describe_gauge!("portolan_replication_unconfirmed", "Number of finished blob files without a committed location.");
    describe_gauge!("portolan_replication_missing_copies", "Number of required copies that a region lacks.");
    describe_gauge!(
        "portolan_replication_missing_bytes",
        Unit::Bytes,
        "Total size of the required copies that a region lacks."
    );
    describe_gauge!(
        "portolan_replication_lag_seconds",
        Unit::Seconds,
        "Age of the oldest blob that region `from` stores and region `to` still lacks."
    );
    describe_gauge!(
        "portolan_replication_lag_bytes",
        Unit::Bytes,
        "Total size of the blobs that region `from` stores and region `to` still lacks."
    );
    describe_gauge!(
        "portolan_replication_lag_blobs",
        "Number of blobs that region `from` stores and region `to` still lacks."
    );
    describe_gauge!(
        "portolan_rpo_blobs",
        "Number of blobs that the loss of a region would destroy: no other region has a live copy."
    );
    describe_gauge!(
        "portolan_rpo_bytes",
        Unit::Bytes,
        "Total size of the blobs that the loss of a region would destroy."
    );
    describe_gauge!(
        "portolan_rpo_oldest_seconds",
        Unit::Seconds,
        "Age of the oldest blob that the loss of a region would destroy."
    );
    describe_gauge!(
        "portolan_rpo_unreachable_blobs",
        "Number of blobs that are unreachable until a node with a copy in the region answers again."
    );
    describe_gauge!(
        "portolan_rpo_unreachable_bytes",
        Unit::Bytes,
        "Total size of the unreachable blobs with a copy in the region."
    );
    describe_gauge!(
        "portolan_rpo_damaged_blobs",
        "Number of blobs that have no copy left; push them again to restore them."
    );
    describe_gauge!(
        "portolan_replication_incomplete",
        "1 if missing copies and lag may be underreported: a scan is running, or the list is full."
    );
}

pub(crate) fn opened(source: &'static str) -> Counter {
    counter!("portolan_blob_open_total", "source" => source)
}

fn transfers(end: &'static str) -> Counter {
    counter!("portolan_replication_fetches_total", "end" => end)
}

/// Counts a transfer that has ended.
pub(crate) fn ended(outcome: TransferOutcome) {
    if let Some(end) = outcome.label() {
        transfers(end).increment(1);
    }
}

pub(crate) fn damaged() -> Counter {
    counter!("portolan_replication_damaged_total")
}

pub(crate) fn copies() -> Counter {
    counter!("portolan_replication_copies_total")
}

pub(crate) fn evicted_blobs() -> Counter {
    counter!("portolan_cache_evicted_total")
}

/// Updates the total size of the cached blobs.
pub(crate) fn cached(bytes: u64) {
    gauge!("portolan_cache_bytes").set(number(bytes));
}

/// Updates the state of the buckets of this node's region.
pub(crate) fn bucket(region: &str, is_up: bool, moving_bytes: u64) {
    gauge!("portolan_bucket_up", "region" => region.to_owned()).set(u8::from(is_up));
    gauge!("portolan_bucket_moving_bytes", "region" => region.to_owned()).set(number(moving_bytes));
}

/// Updates the disk space for cached blobs.
pub(crate) fn cache_limit(bytes: u64) {
    gauge!("portolan_cache_limit_bytes").set(number(bytes));
}

pub(crate) fn served_bytes() -> Counter {
    counter!("portolan_replication_served_bytes_total")
}

pub(crate) fn dropped() -> Counter {
    counter!("portolan_replication_dropped_total")
}

pub(crate) fn swept_files() -> Counter {
    counter!("portolan_replication_swept_files_total")
}

pub(crate) fn swept_bytes() -> Counter {
    counter!("portolan_replication_swept_bytes_total")
}

/// Counts copies that the scrub has read, their bytes, and the damaged ones among them.
pub(crate) fn scrubbed(copies: u64, bytes: u64, damaged: u64) {
    counter!("portolan_scrub_copies_total").increment(copies);
    counter!("portolan_scrub_bytes_total").increment(bytes);
    counter!("portolan_scrub_damaged_total").increment(damaged);
}

/// Updates the time since the last complete scrub.
pub(crate) fn scrub_age(age_ms: u64) {
    gauge!("portolan_scrub_last_seconds").set(number(age_ms) / 1000.0);
}

pub(crate) fn conversion_pending(bytes: u64) {
    gauge!("portolan_encryption_pending_bytes").set(number(bytes));
}

pub(crate) fn confirm_seconds() -> Histogram {
    histogram!("portolan_replication_confirm_seconds")
}

pub(crate) fn source_failures(peer: NodeId) -> Counter {
    counter!("portolan_replication_source_failures_total", "peer" => peer.to_string())
}

pub(crate) fn ejections(peer: NodeId) -> Counter {
    counter!("portolan_replication_ejections_total", "peer" => peer.to_string())
}

/// Updates the health of a peer as a source, as this node sees it.
pub(crate) fn peer(peer: NodeId, phi: f64, is_ejected: bool, latency_seconds: f64) {
    let label = || peer.to_string();
    gauge!("portolan_replication_peer_phi", "peer" => label()).set(phi);
    gauge!("portolan_replication_peer_ejected", "peer" => label()).set(f64::from(u8::from(is_ejected)));
    gauge!("portolan_replication_peer_ewma_seconds", "peer" => label()).set(latency_seconds);
}

pub(crate) fn wrong_bytes(peer: NodeId) -> Counter {
    counter!("portolan_replication_wrong_bytes_total", "peer" => peer.to_string())
}

fn fetched_bytes(peer: NodeId) -> Counter {
    counter!("portolan_replication_fetched_bytes_total", "peer" => peer.to_string())
}

fn class_bytes(purpose: ReadPurpose) -> Counter {
    counter!("portolan_replication_bytes_total", "class" => purpose.label())
}

/// The purpose of bytes from a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadPurpose {
    /// A pull. The bytes are also stored.
    Pull,
    /// A copy of a recent push that placement requires here.
    Ack,
    /// Any other copy that placement requires here.
    Repair,
    /// A pull whose bytes are not stored.
    Through,
}

impl ReadPurpose {
    /// Returns the class that decides about the priority if bandwidth is limited.
    pub(crate) const fn traffic(self) -> TrafficClass {
        match self {
            Self::Pull | Self::Through => TrafficClass::Pull,
            Self::Ack => TrafficClass::Ack,
            Self::Repair => TrafficClass::Repair,
        }
    }

    const fn label(self) -> &'static str {
        match self {
            Self::Pull => "pull",
            Self::Ack => "ack",
            Self::Repair => "repair",
            Self::Through => "through",
        }
    }
}

/// Counts bytes from a peer.
pub(crate) fn fetched(from: NodeId, purpose: ReadPurpose, bytes: usize) {
    fetched_bytes(from).increment(bytes as u64);
    class_bytes(purpose).increment(bytes as u64);
}

#[expect(clippy::cast_precision_loss, reason = "a gauge is a float; beyond 2^53 nobody reads the last digits")]
fn number(count: u64) -> f64 {
    count as f64
}

/// Updates the metrics of this node's own queue.
pub(crate) fn queue(waiting: usize, bytes: u64, in_flight: usize, unconfirmed: usize) {
    gauge!("portolan_replication_queue").set(number(waiting as u64));
    gauge!("portolan_replication_queue_bytes").set(number(bytes));
    gauge!("portolan_replication_in_flight").set(number(in_flight as u64));
    gauge!("portolan_replication_unconfirmed").set(number(unconfirmed as u64));
}

/// Updates the missing copies of each region.
pub(crate) fn regions(regions: &[RegionMissing]) {
    for row in regions {
        gauge!("portolan_replication_missing_copies", "region" => row.region.clone()).set(number(row.copies));
        gauge!("portolan_replication_missing_bytes", "region" => row.region.clone()).set(number(row.bytes));
    }
}

/// Updates the lag between regions, and whether it is incomplete.
pub(crate) fn lags(lags: &[RegionLag], incomplete: bool) {
    gauge!("portolan_replication_incomplete").set(f64::from(u8::from(incomplete)));
    for lag in lags {
        let labels = [("from", lag.from.clone()), ("to", lag.to.clone())];
        gauge!("portolan_replication_lag_seconds", &labels).set(number(lag.age_ms) / 1000.0);
        gauge!("portolan_replication_lag_bytes", &labels).set(number(lag.bytes));
        gauge!("portolan_replication_lag_blobs", &labels).set(number(lag.blobs));
    }
}

/// Updates the blobs that the loss of each region would take, and those that cannot be read.
pub(crate) fn exposure(exposure: &Exposure, now_ms: u64) {
    gauge!("portolan_rpo_damaged_blobs").set(number(exposure.damaged));
    for row in &exposure.regions {
        let age_ms = row.oldest_at_ms.map_or(0, |at_ms| now_ms.saturating_sub(at_ms));
        gauge!("portolan_rpo_blobs", "region" => row.region.clone()).set(number(row.blobs));
        gauge!("portolan_rpo_bytes", "region" => row.region.clone()).set(number(row.bytes));
        gauge!("portolan_rpo_oldest_seconds", "region" => row.region.clone()).set(number(age_ms) / 1000.0);
    }
    for row in &exposure.unreachable {
        gauge!("portolan_rpo_unreachable_blobs", "region" => row.region.clone()).set(number(row.blobs));
        gauge!("portolan_rpo_unreachable_bytes", "region" => row.region.clone()).set(number(row.bytes));
    }
}
