//! Reads the stored sizes, and estimates when they reach their limits.

use super::report::{SizeTrend, may_read};
use portolan_meta::codec::read;
use portolan_meta::family::Family;
use portolan_meta::id::NodeId;
use portolan_meta::lifecycle::Lifecycles;
use portolan_meta::placement::Topology;
use portolan_meta::query;
use portolan_meta::row::{NodeRole, NodeState};
use portolan_meta::stats::{KEPT_DAYS, SizeHistory, SizeKind, size_key};
use portolan_meta::view::{View, ViewError};
use portolan_registry_access::access::Readable;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Number of days whose growth an estimate continues.
const GROWTH_DAYS: usize = 30;

/// Returns the latest size of each name, in lexical order.
pub(super) fn latest(view: &dyn View, kind: SizeKind) -> Result<Vec<(String, u64)>, ViewError> {
    query::list(view, Family::Sys, &size_key(kind, ""), None, usize::MAX, |name, mut history: SizeHistory| {
        Some((String::from_utf8(name.to_vec()).ok()?, history.pop_last()?.1))
    })
}

pub(super) fn largest(view: &dyn View, readable: &Readable, today: u64, n: usize) -> Result<Vec<SizeTrend>, ViewError> {
    let mut repos = latest(view, SizeKind::Repository)?;
    repos.retain(|(name, _)| may_read(readable, name));
    repos.sort_by_key(|(_, bytes)| Reverse(*bytes));
    repos.into_iter().take(n).map(|size| trend(view, SizeKind::Repository, size, None, today)).collect()
}

pub(super) fn quotas(view: &dyn View, readable: &Readable, today: u64) -> Result<Vec<SizeTrend>, ViewError> {
    let lifecycles = Lifecycles::read(view)?;
    let limits: BTreeMap<_, _> = lifecycles.iter().map(|(prefix, row)| (prefix.as_str(), row.quota_bytes)).collect();
    let describe = |size: (String, u64)| {
        let limit = limits.get(size.0.as_str())?.filter(|_| may_read(readable, &size.0))?;
        Some(trend(view, SizeKind::Quota, size, Some(limit), today))
    };
    latest(view, SizeKind::Quota)?.into_iter().filter_map(describe).collect()
}

/// `free`: the space for blobs on each node that reports it.
pub(super) fn regions(view: &dyn View, free: &BTreeMap<NodeId, u64>, today: u64) -> Result<Vec<SizeTrend>, ViewError> {
    let topology = Topology::read(view)?;
    let describe = |(region, bytes): (String, u64)| {
        let nodes = topology.nodes().filter(|node| node.region == region && node.role == NodeRole::Full);
        let spaces = nodes.filter(|node| node.state != NodeState::Out).map(|node| free.get(&node.id).copied());
        let space = spaces.reduce(|all, one| Some(all?.saturating_add(one?))).flatten();
        let limit =
            space.filter(|_| topology.active_bucket(&region).is_none()).map(|space| space.saturating_add(bytes));
        trend(view, SizeKind::Region, (region, bytes), limit, today)
    };
    latest(view, SizeKind::Region)?.into_iter().map(describe).collect()
}

fn trend(
    view: &dyn View,
    kind: SizeKind,
    (name, bytes): (String, u64),
    limit_bytes: Option<u64>,
    today: u64,
) -> Result<SizeTrend, ViewError> {
    let history: SizeHistory = read(view, Family::Sys, &size_key(kind, &name))?.unwrap_or_default();
    let days = (today + 1).saturating_sub(KEPT_DAYS)..=today;
    let daily_bytes: Vec<u64> = days.filter_map(|day| Some(*history.range(..=day).next_back()?.1)).collect();
    let full_in_days = limit_bytes.and_then(|limit| full_in_days(&daily_bytes, limit));
    Ok(SizeTrend { name, bytes, limit_bytes, full_in_days, daily_bytes })
}

pub(super) fn full_in_days(daily_bytes: &[u64], limit: u64) -> Option<u64> {
    let (bytes, earlier) = daily_bytes.split_last()?;
    if *bytes >= limit {
        return Some(0);
    }
    let earlier = &earlier[earlier.len().saturating_sub(GROWTH_DAYS)..];
    let growth = bytes.checked_sub(*earlier.first()?).filter(|growth| *growth > 0)?;
    (u128::from(limit - bytes) * earlier.len() as u128).div_ceil(growth.into()).try_into().ok()
}
