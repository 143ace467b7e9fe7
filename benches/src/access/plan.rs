//! Size of the load.

use crate::compare::options::Scenarios;
use crate::compare::topic::TopicPlan;

/// Size of the load.
#[derive(Clone, Debug)]
pub struct AccessPlan {
    /// Number of repetitions.
    pub repetitions: usize,
    /// Duration of the warm-up in `rates`, in milliseconds.
    pub warm_up_ms: u64,
    /// Duration of a measurement in `rates`, in milliseconds.
    pub window_ms: u64,
    /// Number of groups of the user in `groups`.
    pub groups: usize,
    /// Number of changes of roles per repetition in `groups`.
    pub changes: usize,
    /// Maximum duration of all scenarios, in seconds.
    pub seconds: u64,
}

impl TopicPlan for AccessPlan {
    const SCENARIOS: &'static Scenarios = &[
        ("rates", "manifest reads with the mode enforce, compared with open"),
        ("groups", "first request after a change of roles, for a user with many groups"),
        ("wan-revoke", "time until a revoked robot is refused in another region"),
    ];

    fn full() -> Self {
        Self { repetitions: 5, warm_up_ms: 50, window_ms: 150, groups: 1_000, changes: 50, seconds: 10 * 60 }
    }

    fn quick() -> Self {
        Self { repetitions: 1, warm_up_ms: 50, window_ms: 100, groups: 20, changes: 5, seconds: 180 }
    }

    fn limits(&mut self) -> (&mut usize, &mut u64) {
        (&mut self.repetitions, &mut self.seconds)
    }
}
