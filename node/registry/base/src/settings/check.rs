//! Validates settings against the cluster before they are proposed. Pure.

use crate::error::PolicyError;
use portolan_meta::limits::{POLICY_BOUND_MS, POLICY_COPIES, POLICY_REGIONS};
use portolan_meta::placement::Topology;
use portolan_meta::policies::Policies;
use portolan_meta::policy::{Policy, PolicyRow, RepoPrefix, TagReads};
use portolan_meta::row::NodeRow;
use std::collections::BTreeMap;

/// The cluster that a change is validated against.
pub(crate) struct ValidationContext<'a> {
    pub(crate) topology: &'a Topology,
    /// The settings of the prefix, and of those above and below it, before the change.
    pub(crate) policies: &'a Policies,
    pub(crate) voters: &'a [NodeRow],
}

/// Validates the settings of a prefix, together with those that it inherits and those that inherit from it. Returns
/// warnings. Unchanged settings are not validated: the cluster may have changed since, and in an emergency an operator
/// must be able to change one setting without correcting another first.
///
/// # Errors
/// The first invalid setting.
pub(crate) fn check(
    context: &ValidationContext<'_>,
    prefix: &RepoPrefix,
    row: &PolicyRow,
) -> Result<Vec<String>, PolicyError> {
    let before = context.policies;
    let own = before.iter().find(|(known, _)| *known == prefix).map(|(_, row)| row.clone()).unwrap_or_default();
    check_fields(context, &changed(&own, row))?;
    let after = before.with(prefix, row);
    for (below, _) in after.iter().filter(|(other, _)| prefix.contains(other)) {
        let (then, now) = (before.below(below), after.below(below));
        if (then.ack, then.copies, &then.regions) != (now.ack, now.copies, &now.regions) {
            check_ack(context, below, &now)?;
        }
    }
    Ok(warnings(context, &after.below(prefix), row))
}

/// Only the fields whose value changes.
fn changed(before: &PolicyRow, row: &PolicyRow) -> PolicyRow {
    fn if_changed<T: Clone + PartialEq>(before: &Option<T>, now: &Option<T>) -> Option<T> {
        now.clone().filter(|_| now != before)
    }
    PolicyRow {
        regions: if_changed(&before.regions, &row.regions),
        copies: if_changed(&before.copies, &row.copies),
        ack: if_changed(&before.ack, &row.ack),
        tag_reads: if_changed(&before.tag_reads, &row.tag_reads),
        partition: if_changed(&before.partition, &row.partition),
        blob_checks: if_changed(&before.blob_checks, &row.blob_checks),
    }
}

/// Validates each field without the others.
fn check_fields(context: &ValidationContext<'_>, row: &PolicyRow) -> Result<(), PolicyError> {
    let known: Vec<&str> = context.topology.all_regions().collect();
    if let Some(named) = row.regions.as_ref().and_then(|regions| regions.named()) {
        if !(1..=POLICY_REGIONS).contains(&named.len()) {
            return Err(PolicyError::RegionCount { count: named.len() });
        }
        if let Some(region) = named.iter().find(|region| !known.contains(&region.as_str())) {
            let known = known.into_iter().map(str::to_owned).collect();
            return Err(PolicyError::UnknownRegion { setting: "regions", region: region.clone(), known });
        }
    }
    // More copies than the region has nodes is only a warning: each node gets one copy, and so does a node that is
    // added later.
    if let Some(copies) = row.copies.filter(|copies| !(1..=POLICY_COPIES).contains(copies)) {
        return Err(PolicyError::Copies { copies });
    }
    if let Some(ack) = row.ack {
        if ack.regions == 0 || ack.copies == 0 {
            return Err(PolicyError::AckOfNothing { regions: ack.regions, copies: ack.copies });
        }
        if ack.regions >= 2
            && let Some((region, voters)) = majority(context.voters)
        {
            let (regions, of) = (ack.regions, context.voters.len());
            return Err(PolicyError::VotersInOneRegion { regions, region: region.to_owned(), voters, of });
        }
    }
    match row.tag_reads {
        Some(TagReads::Bounded { ms }) if !(1..=POLICY_BOUND_MS).contains(&ms) => Err(PolicyError::Bound { ms }),
        _ => Ok(()),
    }
}

/// Checks that a push can be acknowledged.
fn check_ack(context: &ValidationContext<'_>, prefix: &RepoPrefix, policy: &Policy) -> Result<(), PolicyError> {
    let Some(ack) = policy.ack else { return Ok(()) };
    let wanted = context.topology.all_regions().filter(|region| policy.regions.places_copies_in(region)).count();
    let wanted = u32::try_from(wanted).unwrap_or(u32::MAX);
    if ack.regions > wanted {
        return Err(PolicyError::AckRegions { prefix: prefix.clone(), regions: ack.regions, wanted });
    }
    if ack.copies > policy.copies {
        return Err(PolicyError::AckCopies { prefix: prefix.clone(), copies: ack.copies, wanted: policy.copies });
    }
    Ok(())
}

/// Warnings about valid settings with effects that an operator may not expect.
fn warnings(context: &ValidationContext<'_>, policy: &Policy, row: &PolicyRow) -> Vec<String> {
    let wanted = || context.topology.all_regions().filter(|region| policy.regions.places_copies_in(region));
    let small_regions =
        |copies: u32| -> Vec<&str> { wanted().filter(|region| !can_hold(context.topology, region, copies)).collect() };
    let mut warnings = Vec::new();
    if let Some(copies) = row.copies.filter(|copies| !small_regions(*copies).is_empty()) {
        let regions = small_regions(copies).join(", ");
        warnings.push(format!("fewer than {copies} full nodes in {regions}: a region has at most one copy per node"));
    }
    if let Some(ack) = policy.ack {
        let capable = wanted().count() - small_regions(ack.copies).len();
        if capable < ack.regions as usize {
            warnings.push(format!(
                "pushes wait for {} copies in each of {} regions, but enough full nodes exist in only {capable}: every \
                 push fails with ACK_PENDING until there are more",
                ack.copies, ack.regions
            ));
        }
    }
    warnings
}

/// Whether a region can hold this many copies of a blob. A bucket counts as any number, but needs a node.
#[must_use]
pub fn can_hold(topology: &Topology, region: &str, copies: u32) -> bool {
    topology.full_nodes(region) >= if topology.active_bucket(region).is_some() { 1 } else { copies as usize }
}

/// The region with a majority of the voters, if there is one, and their number.
fn majority(voters: &[NodeRow]) -> Option<(&str, usize)> {
    let mut regions: BTreeMap<&str, usize> = BTreeMap::new();
    for voter in voters {
        *regions.entry(&voter.region).or_default() += 1;
    }
    regions.into_iter().find(|(_, count)| *count > voters.len() / 2)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests;
