//! Policies of prefixes, and bandwidth limits.

use super::hub;
use super::tx::{ApplyTransaction, refused};
use portolan_meta::codec::read;
use portolan_meta::family::Family;
use portolan_meta::key;
use portolan_meta::lease::ALL_REPOS;
use portolan_meta::level::{EXCLUSIVE_CHANGES, SETTINGS_FILES, level};
use portolan_meta::limits;
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::policies::Policies;
use portolan_meta::policy::{PolicyRow, Regions, RepoPrefix, TagReads};
use portolan_meta::query;
use portolan_meta::row::BandwidthRow;
use portolan_meta::site::residency::own_limit;
use portolan_meta::view::{View, ViewError};
use portolan_sabotage::Sabotage;
use std::collections::BTreeSet;

/// Replaces the policy of a prefix. The proposer has checked that the policy makes sense for this cluster. This
/// function refuses only values that would harm the state.
pub(super) fn set(
    tx: &mut ApplyTransaction<'_>,
    prefix: &RepoPrefix,
    policy: &PolicyRow,
) -> Result<Outcome, ViewError> {
    if let Some(reason) = invalid_reason(policy) {
        return refused(Refusal::Policy(reason));
    }
    let before = Policies::read(tx.view())?;
    // A node that misses the end of `local` would also miss the moves that follow, because these have no intents.
    if before.own(prefix).and_then(|row| row.tag_reads) != policy.tag_reads
        && before.iter().any(|(_, row)| row.tag_reads == Some(TagReads::Local))
        && !portolan_sabotage::is(Sabotage::SettingWithoutIntent)
    {
        tx.moved_tags.insert(ALL_REPOS);
    }
    let key = key::policy(prefix);
    if policy.is_empty() {
        tx.delete(Family::Repos, key);
    } else {
        let known = tx.view().get(Family::Repos, &key)?.is_some();
        let limit = prefix_limit(tx.view())?;
        if !known && before.iter().len() >= limit {
            return refused(Refusal::TooMany { what: "prefixes with settings".to_owned(), limit });
        }
        tx.put(Family::Repos, key, policy);
    }
    if own_limit(&before, prefix) != own_limit(&Policies::read(tx.view())?, prefix) {
        hub::revise_residency(tx, prefix)?;
    }
    tx.topology_changed();
    Ok(Outcome::Done)
}

/// Replaces the policy of a prefix, if it is the expected one.
pub(super) fn replace(
    tx: &mut ApplyTransaction<'_>,
    prefix: &RepoPrefix,
    policy: &PolicyRow,
    expected: &PolicyRow,
) -> Result<Outcome, ViewError> {
    let current: PolicyRow = read(tx.view(), Family::Repos, &key::policy(prefix))?.unwrap_or_default();
    if current == *expected { set(tx, prefix, policy) } else { refused(Refusal::RevisionChanged) }
}

/// Maximum number of prefixes with a policy, and of those with lifecycle settings.
pub(crate) fn prefix_limit(view: &dyn View) -> Result<usize, ViewError> {
    Ok(if level(view)? >= SETTINGS_FILES { limits::POLICIES } else { limits::EARLY_PREFIXES })
}

/// Replaces the bandwidth limits, unless another command has changed them since the client read `old`.
pub(super) fn replace_bandwidth(
    tx: &mut ApplyTransaction<'_>,
    old: &BandwidthRow,
    new: &BandwidthRow,
) -> Result<Outcome, ViewError> {
    super::level::from(tx, EXCLUSIVE_CHANGES, |tx| {
        if query::bandwidth(tx.view())? != *old {
            return refused(Refusal::RevisionChanged);
        }
        set_bandwidth(tx, new)
    })
}

/// Replaces the bandwidth limits. A limit of 0 is refused, because transfers would wait forever.
pub(super) fn set_bandwidth(tx: &mut ApplyTransaction<'_>, row: &BandwidthRow) -> Result<Outcome, ViewError> {
    if row.limits.len() > limits::BANDWIDTH_LIMITS {
        let what = "limits of bandwidth".to_owned();
        return refused(Refusal::TooMany { what, limit: limits::BANDWIDTH_LIMITS });
    }
    if row.limits.iter().any(|limit| limit.bytes_per_second == 0) {
        return refused(Refusal::Policy("a bandwidth of 0 bytes per second would stop copies for ever".to_owned()));
    }
    tx.put(Family::Sys, key::BANDWIDTH.to_vec(), row);
    Ok(Outcome::Done)
}

fn invalid_reason(policy: &PolicyRow) -> Option<String> {
    let named = policy.regions.as_ref().and_then(Regions::named);
    if let Some(count) = named.map(BTreeSet::len)
        && !(1..=limits::POLICY_REGIONS).contains(&count)
    {
        return Some(format!("{count} regions are named, 1 to {} may be", limits::POLICY_REGIONS));
    }
    if let Some(copies) = policy.copies
        && !(1..=limits::POLICY_COPIES).contains(&copies)
    {
        return Some(format!("copies is {copies}, 1 to {} may be", limits::POLICY_COPIES));
    }
    if let Some(ack) = policy.ack
        && (ack.regions == 0 || ack.copies == 0)
    {
        return Some("an ack of no region or no copy would promise nothing".to_owned());
    }
    match policy.tag_reads {
        Some(TagReads::Bounded { ms }) if ms == 0 || ms > limits::POLICY_BOUND_MS => {
            Some(format!("tag reads are bounded by {ms} ms, 1 to {} may be", limits::POLICY_BOUND_MS))
        }
        _ => None,
    }
}
