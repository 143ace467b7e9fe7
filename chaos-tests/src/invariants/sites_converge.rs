//! Each tag at a site can be pulled offline, and once was the hub's. In the end, tags, quarantines and purges are equal.

use super::evidence::{Evidence, Invariant, Violation};

/// See the module.
pub struct SitesConverge;

impl Invariant for SitesConverge {
    fn name(&self) -> &'static str {
        "sites_converge"
    }

    fn promise(&self) -> &'static str {
        "P14"
    }

    fn checked_count(&self, evidence: &Evidence) -> usize {
        evidence.final_state.followed.decided
    }

    fn check(&self, evidence: &Evidence) -> Vec<Violation> {
        evidence.final_state.followed.violations(self.name(), evidence)
    }
}
