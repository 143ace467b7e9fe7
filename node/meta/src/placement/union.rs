//! The union of several policies.

use crate::policy::{Policy, Regions};
use std::collections::{BTreeMap, BTreeSet};

/// Copies and permissions per region, combined from several policies.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PolicyUnion {
    /// Number of copies per region. Regions without copies are omitted.
    pub(super) copies: BTreeMap<String, u32>,
    /// Regions that may store copies.
    pub(super) allowed: BTreeSet<String>,
}

impl PolicyUnion {
    /// Adds a policy. Each region gets the maximum of the copies.
    pub(super) fn add(&mut self, all_regions: &[String], regions: &Regions, copies: u32) {
        for region in all_regions {
            if regions.allow(region) {
                self.allowed.insert(region.clone());
            }
            if regions.places_copies_in(region) {
                let current = self.copies.entry(region.clone()).or_default();
                *current = copies.max(*current);
            }
        }
    }

    /// Whether a policy requires or permits a copy that this union does not.
    pub(super) fn lacks(&self, all_regions: &[String], policy: &Policy) -> bool {
        all_regions.iter().any(|region| {
            let has_fewer = self.copies.get(region).is_none_or(|copies| *copies < policy.copies);
            (has_fewer && policy.regions.places_copies_in(region))
                || (policy.regions.allow(region) && !self.allowed.contains(region))
        })
    }
}
