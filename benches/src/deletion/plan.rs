//! Size of the load.

use crate::compare::options::Scenarios;
use crate::compare::topic::TopicPlan;

/// Size of the load.
#[derive(Clone, Debug)]
pub struct DeletionPlan {
    /// Number of repetitions.
    pub repetitions: usize,
    /// Number of layers in `space`.
    pub layers: usize,
    /// Size of a layer in `space`, in bytes.
    pub bytes: u64,
    /// Total size of all blob files in `space`, in bytes; see [`super::files::extend`]. `None`: that of their content.
    pub fill: Option<u64>,
    /// Number of small blobs in `latency`.
    pub blobs: usize,
    /// Number of manifests in `round`.
    pub manifests: usize,
    /// Maximum duration of all scenarios, in seconds.
    pub seconds: u64,
}

impl TopicPlan for DeletionPlan {
    const SCENARIOS: &'static Scenarios = &[
        ("space", "time and CPU time until the space of deleted images is free"),
        ("latency", "pushes and pulls while nodes delete blobs"),
        ("round", "search for expired content among many manifests"),
    ];

    fn full() -> Self {
        Self {
            repetitions: 3,
            layers: 4_000,
            bytes: 128 << 10,
            fill: None,
            blobs: 4_000,
            manifests: 1_000_000,
            seconds: 30 * 60,
        }
    }

    fn quick() -> Self {
        Self { repetitions: 1, layers: 200, blobs: 400, manifests: 20_000, seconds: 10 * 60, ..Self::full() }
    }

    fn limits(&mut self) -> (&mut usize, &mut u64) {
        (&mut self.repetitions, &mut self.seconds)
    }
}
