//! Size of the load.

use crate::compare::options::Scenarios;
use crate::compare::topic::TopicPlan;

/// Size of the load.
#[derive(Clone, Debug)]
pub struct MembersPlan {
    /// Number of repetitions.
    pub repetitions: usize,
    /// Number of tags in `join`.
    pub tags: usize,
    /// Number of blobs in `tenth`.
    pub blobs: usize,
    /// Number of manifests in `growth`.
    pub manifests: usize,
    /// Maximum duration of all scenarios, in seconds.
    pub seconds: u64,
}

impl TopicPlan for MembersPlan {
    const SCENARIOS: &'static Scenarios = &[
        ("create", "commands and time from nothing to a cluster of three regions"),
        ("join", "time for a node to join a cluster with many tags, and writes at the leader meanwhile"),
        ("tenth", "data that moves when the tenth node joins"),
        ("remove", "interruption of writes when the leader is removed, without distance and at 100 ms"),
        ("growth", "requests and start of a node with ten million manifests and a million blobs; runs only if named"),
    ];

    fn full() -> Self {
        Self { repetitions: 3, tags: 1_000_000, blobs: 4_000, manifests: 10_000_000, seconds: 40 * 60 }
    }

    fn quick() -> Self {
        Self { repetitions: 1, tags: 20_000, blobs: 400, manifests: 200_000, seconds: 15 * 60 }
    }

    fn limits(&mut self) -> (&mut usize, &mut u64) {
        (&mut self.repetitions, &mut self.seconds)
    }
}
