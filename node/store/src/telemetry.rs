//! Metrics of the disk: names, descriptions and a timer.

use crate::gauges;
use metrics::{Histogram, Unit, describe_gauge, describe_histogram, histogram};
use std::time::Instant;
use strum::{IntoStaticStr, VariantArray};

/// The name that existing dashboards for registries use.
const ACTION_SECONDS: &str = "registry_storage_action_seconds";

const DRIVER: &str = "disk";

/// An action on blob files or parts.
#[derive(Clone, Copy, Debug, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "snake_case")]
pub(crate) enum DiskOperation {
    /// Opens a blob file, and hashes it if its checksums are missing.
    Open,
    /// Reads one batch.
    Read,
    /// Writes one batch or chunk. Batches are also hashed.
    Append,
    /// Makes written bytes durable, in parallel with the appends.
    Sync,
    /// Makes a part durable and turns it into a blob file.
    Seal,
    /// Stores many small blobs together.
    Batch,
    /// Hashes a whole file.
    Verify,
    /// Moves a damaged file to the quarantine.
    Quarantine,
    /// Removes files.
    Unlink,
}

impl DiskOperation {
    /// Records an action that has just ended.
    pub(crate) fn record(self, start: Instant) {
        self.seconds().record(start.elapsed());
    }

    fn seconds(self) -> Histogram {
        histogram!(ACTION_SECONDS, "driver" => DRIVER, "action" => <&str>::from(self))
    }
}

/// Records the duration of an action, even if it fails: a disk that fails slowly is slow.
pub(crate) fn timed<T>(action: DiskOperation, work: impl FnOnce() -> T) -> T {
    let start = Instant::now();
    let result = work();
    action.record(start);
    result
}

pub(crate) fn fsync_seconds() -> Histogram {
    histogram!("portolan_raft_fsync_seconds")
}

/// Describes the metrics of this crate, and creates those that would otherwise be missing until their first event.
/// Repeated calls are harmless.
pub(crate) fn describe() {
    gauges::describe();
    describe_histogram!("portolan_raft_fsync_seconds", Unit::Seconds, "Duration of fsync calls for the Raft log.");
    describe_histogram!(ACTION_SECONDS, Unit::Seconds, "Duration of operations on blob files.");
    describe_gauge!("portolan_disk_free_bytes", Unit::Bytes, "Free space on the disk that contains the data folder.");
    describe_gauge!(
        "portolan_disk_reserve_bytes",
        Unit::Bytes,
        "Free space reserved for metadata; uploads and fetches stop when less is free."
    );
    // Creates the histograms without a value, so that their empty buckets are exposed.
    drop(fsync_seconds());
    for action in DiskOperation::VARIANTS {
        drop(action.seconds());
    }
}

#[cfg(test)]
mod tests {
    use super::{DiskOperation, VariantArray};

    #[test]
    fn the_labels_of_the_actions_are_those_of_the_released_versions() {
        let labels: Vec<&str> = DiskOperation::VARIANTS.iter().map(Into::into).collect();
        assert_eq!(labels.join(" "), "open read append sync seal batch verify quarantine unlink");
    }
}
