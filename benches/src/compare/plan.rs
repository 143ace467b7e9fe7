//! Size of the load, and time limits.

use portolan_units::exact;
use std::future::Future;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// Names and descriptions of the default scenarios, in the order in which they run.
pub const DEFAULT: [(&str, &str); 7] = [
    ("manifests", "manifest GET and HEAD, by tag and by digest"),
    ("blobs", "blob GET of 4 KiB, 10 MiB and the largest, with up to 64 readers"),
    ("small-images", "push of images with three layers of 4 KiB"),
    ("pushes", "push of 1 MiB, 100 MiB and the largest"),
    ("cluster", "manifest GET at one of three nodes"),
    ("enforced", "manifest and small blob GET with access control, beside nginx"),
    ("tls", "manifest and blob GET over TLS, beside nginx"),
];

/// Names and descriptions of the further scenarios on loopback, in the order in which they run.
pub const FURTHER: [(&str, &str); 6] = [
    ("images", "push of images with five layers"),
    ("replay", "mixed load: 95 % reads, most of them for a few images"),
    ("tags", "tag PUT, and tags/list of all of them"),
    ("push-methods", "push of 1 MiB, 32 MiB and the largest: monolithic, chunked, streamed"),
    ("fsync-pushes", "the loads of pushes, beside a zot that fsyncs too"),
    ("encryption", "blob GET with and without TLS, and pushes, beside a node with encrypted disks"),
];

/// Names and descriptions of the scenarios on the emulated WAN.
pub const WAN: [(&str, &str); 4] = [
    ("wan-commit", "commit latency in the leader's region and in a remote one, with 1 and 256 writers"),
    ("wan-push", "push of a small image by a client in a remote region"),
    ("wan-durable", "time from the 201 of a push until every region has a copy"),
    ("wan-pull", "pull of blobs in a remote region without a copy"),
];

/// Size of the load, and time limits.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Number of repetitions.
    pub repetitions: usize,
    /// Whether three nodes take part in all scenarios on loopback.
    pub three_nodes: bool,
    /// Another binary of Portolan, which takes part in the scenarios on loopback.
    pub baseline: Option<PathBuf>,
    /// Warm-up of a loop, in milliseconds.
    pub warm_up_ms: u64,
    /// Measured duration of a loop, in milliseconds.
    pub window_ms: u64,
    /// Measured duration of commits on the WAN, in milliseconds.
    pub commit_window_ms: u64,
    /// Size of the largest blob, in MiB.
    pub largest_mib: u64,
    /// Number of pushes of 1 MiB by a single client. With several, each makes half as many.
    pub small_pushes: usize,
    /// Number of tags in the list.
    pub tags: usize,
    /// Number of images per repetition.
    pub images: usize,
    /// Number of images in the replay.
    pub replay_images: usize,
    /// Number of requests per client in the replay.
    pub replay_requests: usize,
    /// Number of small images per repetition on the WAN.
    pub wan_images: usize,
    /// Maximum duration of the scenarios on loopback, in seconds.
    pub loopback_seconds: u64,
    /// Maximum duration of the scenarios on the WAN, in seconds.
    pub wan_seconds: u64,
}

impl Plan {
    /// The default load.
    #[must_use]
    pub fn full() -> Self {
        Self {
            repetitions: 3,
            three_nodes: false,
            baseline: None,
            warm_up_ms: 200,
            window_ms: 700,
            commit_window_ms: 8_000,
            largest_mib: 1_024,
            small_pushes: 40,
            tags: 10_000,
            images: 8,
            replay_images: 20,
            replay_requests: 100,
            wan_images: 5,
            loopback_seconds: 10 * 60,
            wan_seconds: 8 * 60,
        }
    }

    /// The default load with more and longer repetitions, and with three nodes.
    #[must_use]
    pub fn thorough() -> Self {
        let longer = Self { warm_up_ms: 300, window_ms: 1_000, ..Self::full() };
        Self { repetitions: 7, three_nodes: true, loopback_seconds: 60 * 60, wan_seconds: 20 * 60, ..longer }
    }

    /// A small load without repetitions, to check that all scenarios work.
    #[must_use]
    pub fn quick() -> Self {
        Self {
            repetitions: 1,
            warm_up_ms: 50,
            window_ms: 200,
            commit_window_ms: 2_000,
            largest_mib: 64,
            small_pushes: 10,
            tags: 1_000,
            images: 4,
            replay_images: 6,
            replay_requests: 25,
            wan_images: 2,
            loopback_seconds: 140,
            wan_seconds: 75,
            ..Self::full()
        }
    }

    /// Sets the number of repetitions. More of them extend the time limits.
    pub fn set_repetitions(&mut self, repetitions: usize) {
        let (before, after) = (self.repetitions as u64, repetitions.max(self.repetitions) as u64);
        for seconds in [&mut self.loopback_seconds, &mut self.wan_seconds] {
            *seconds = seconds.saturating_mul(after) / before;
        }
        self.repetitions = repetitions.max(1);
    }

    /// Returns the duration of a closed loop.
    #[must_use]
    pub fn loop_duration(&self) -> Duration {
        Duration::from_millis(self.warm_up_ms + self.window_ms)
    }

    /// Returns the size of the largest blob as text.
    #[must_use]
    pub fn largest(&self) -> String {
        size_name(self.largest_mib)
    }
}

/// Formats a size, for example `32 MiB` or `1 GiB`.
#[must_use]
pub fn size_name(mib: u64) -> String {
    exact::size(mib << 20)
}

/// The time limit of a part. Measurements that would exceed it are skipped, which the result mentions.
#[derive(Clone, Copy, Debug)]
pub struct TimeLimit {
    started: Instant,
    limit: Duration,
}

/// Reserve for measurements that take longer than expected, and to stop the servers.
const RESERVE: Duration = Duration::from_secs(8);

impl TimeLimit {
    /// Creates a limit that begins now.
    #[must_use]
    pub fn seconds(seconds: u64) -> Self {
        Self { started: Instant::now(), limit: Duration::from_secs(seconds) }
    }

    /// Whether the remaining time is longer than `duration`.
    #[must_use]
    pub fn allows(&self, duration: Duration) -> bool {
        duration < self.remaining()
    }

    /// Returns the remaining time for measurements.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.limit.saturating_sub(RESERVE).saturating_sub(self.started.elapsed())
    }

    /// Returns the elapsed time in seconds.
    #[must_use]
    pub fn elapsed(&self) -> f64 {
        self.started.elapsed().as_secs_f64()
    }

    /// Runs a future until the limit. Returns `None` if it has not finished by then.
    pub async fn run<T>(&self, future: impl Future<Output = T>) -> Option<T> {
        tokio::time::timeout_at((self.started + self.limit).into(), future).await.ok()
    }

    /// Returns the limit in seconds.
    #[must_use]
    pub fn limit(&self) -> f64 {
        self.limit.as_secs_f64()
    }
}

#[cfg(test)]
mod tests {
    use super::{Plan, TimeLimit, size_name};
    use std::time::Duration;

    #[test]
    fn more_repetitions_extend_the_time_limits() {
        for (asked, expected) in [(0, (1, 600, 480)), (2, (2, 600, 480)), (6, (6, 1_200, 960))] {
            let mut plan = Plan::full();
            plan.set_repetitions(asked);
            assert_eq!((plan.repetitions, plan.loopback_seconds, plan.wan_seconds), expected);
        }
    }

    #[test]
    fn a_time_limit_keeps_a_reserve() {
        let time_limit = TimeLimit::seconds(100);
        assert!(time_limit.allows(Duration::from_secs(85)));
        assert!(!time_limit.allows(Duration::from_secs(95)), "the reserve is for the stop of the servers");
        assert!(!TimeLimit::seconds(0).allows(Duration::ZERO));
    }

    #[tokio::test]
    async fn a_future_is_cancelled_at_the_time_limit() {
        assert_eq!(TimeLimit::seconds(0).run(std::future::pending::<()>()).await, None);
        assert_eq!(TimeLimit::seconds(60).run(async { 1 }).await, Some(1));
    }

    #[test]
    fn sizes_are_formatted_without_fractions() {
        assert_eq!([size_name(64), size_name(1_024), size_name(1_536)], ["64 MiB", "1 GiB", "1536 MiB"]);
    }
}
