//! What a change of one prefix means for the settings that it inherits. Pure.

use super::repos::RepoSettings;
use crate::protections::{EndedProtection, ended_protections, prefix_warnings};
use portolan_meta::policies::Policies;
use portolan_meta::policy::{PolicyRow, RepoPrefix};
use std::collections::BTreeMap;

/// The own settings of the prefixes above one.
pub(super) fn inherited(policies: &Policies, prefix: &RepoPrefix) -> BTreeMap<String, RepoSettings> {
    let above = policies.iter().filter(|(other, _)| *other != prefix && other.contains(prefix));
    above.map(|(other, row)| (other.to_string(), row.clone().into())).collect()
}

/// Warnings about the protections that new settings of a prefix weaken.
pub(super) fn weakened(policies: &Policies, prefix: &RepoPrefix, row: &PolicyRow) -> Vec<String> {
    let around = policies.iter().filter(|(other, _)| other.overlaps(prefix));
    let values = |row: &PolicyRow| RepoSettings::from(row.clone()).values();
    prefix_warnings(prefix, &around.map(|(other, row)| (other.clone(), values(row))).collect(), &values(row))
}

/// The inherited protections that new settings of a prefix end.
pub(super) fn ended(policies: &Policies, prefix: &RepoPrefix, new: &RepoSettings) -> Vec<EndedProtection> {
    let before = |one: &RepoPrefix| Some(RepoSettings::from(policies.own(one)?.clone()).values());
    ended_protections(prefix, before, |one| if one == prefix { Some(new.values()) } else { before(one) })
}
