//! Size of the load.

use crate::compare::options::Scenarios;
use crate::compare::topic::TopicPlan;
use std::path::PathBuf;

/// Size of the load.
#[derive(Clone, Debug)]
pub struct GeoPlan {
    /// Number of repetitions.
    pub repetitions: usize,
    /// Number of nodes per region.
    pub nodes_per_region: usize,
    /// Number of clients in `wan-crowd`.
    pub clients: usize,
    /// Size of the image in `wan-crowd`, in MiB.
    pub crowd_mib: u64,
    /// Size of the large blob in `wan-fill`, in MiB.
    pub large_mib: u64,
    /// Number of small blobs in `wan-fill`.
    pub small_blobs: usize,
    /// Size of the image in `wan-acks`, in MiB.
    pub push_mib: u64,
    /// Size of the blobs on the lost node in `wan-repair`, in MiB.
    pub repair_mib: u64,
    /// Number of blobs in `wan-kill`. Each node serves each blob at most once.
    pub kill_blobs: usize,
    /// Duration of the pulls before and after the failure in `wan-kill`, in seconds.
    pub kill_seconds: u64,
    /// Another binary of Portolan that `wan-trips` measures too.
    pub baseline: Option<PathBuf>,
    /// Maximum duration of all scenarios, in seconds.
    pub seconds: u64,
}

impl TopicPlan for GeoPlan {
    const SCENARIOS: &'static Scenarios = &[
        ("wan-crowd", "concurrent pulls of one image in a remote region, first without a copy there, then with one"),
        ("wan-acks", "push that waits for one or two regions, and time from its 201 until all regions have copies"),
        ("wan-trips", "round trips of tag reads, pushes and cold pulls, with docker, skopeo, crane and oras"),
        ("wan-costs", "CPU time of a leased read, idle connections, and calls and bytes of copies"),
        ("wan-fill", "link utilization of background copies to a remote region: one large blob, and many small ones"),
        ("wan-kill", "pulls through the other nodes while a node hangs, and while it is killed"),
        ("wan-repair", "time until the copies of a lost node exist again, and pulls meanwhile"),
    ];

    fn full() -> Self {
        Self {
            repetitions: 3,
            nodes_per_region: 3,
            clients: 200,
            crowd_mib: 500,
            large_mib: 1_024,
            small_blobs: 10_000,
            push_mib: 100,
            repair_mib: 4_096,
            kill_blobs: 1_000,
            kill_seconds: 25,
            baseline: None,
            seconds: 75 * 60,
        }
    }

    fn quick() -> Self {
        Self {
            repetitions: 1,
            clients: 20,
            crowd_mib: 40,
            large_mib: 128,
            small_blobs: 1_000,
            push_mib: 20,
            repair_mib: 128,
            kill_blobs: 200,
            kill_seconds: 8,
            seconds: 10 * 60,
            ..Self::full()
        }
    }

    fn limits(&mut self) -> (&mut usize, &mut u64) {
        (&mut self.repetitions, &mut self.seconds)
    }
}
