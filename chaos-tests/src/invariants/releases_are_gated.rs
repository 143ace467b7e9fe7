//! A gate passes exactly the signed images without a critical finding, and every node serves them and the cached ones.

use super::evidence::{Evidence, Invariant, Violation};

/// See the module.
pub struct ReleasesAreGated;

impl Invariant for ReleasesAreGated {
    fn name(&self) -> &'static str {
        "releases_are_gated"
    }

    fn promise(&self) -> &'static str {
        "P13"
    }

    fn checked_count(&self, evidence: &Evidence) -> usize {
        evidence.final_state.releases.decided
    }

    fn check(&self, evidence: &Evidence) -> Vec<Violation> {
        evidence.final_state.releases.violations(self.name(), evidence)
    }
}
