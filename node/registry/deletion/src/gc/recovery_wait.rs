//! The waits of the garbage collection: after a recovery, and after a downtime.

use portolan_meta::deletion;
use portolan_meta::id::NodeId;
use portolan_meta::membership::members;
use portolan_meta::recovery::{recovery, uncompared};
use portolan_meta::view::{View, ViewError};
use portolan_registry_base::error::DeletionError;
use portolan_units::time::rfc3339;
use std::collections::BTreeSet;

/// The refusal that names the end of the wait; `None` if there is no wait.
pub fn recovery_wait(view: &dyn View, now_ms: u64) -> Result<Option<DeletionError>, ViewError> {
    let Some(row) = recovery(view)? else { return Ok(None) };
    if !row.awaited.is_empty() {
        return Ok(Some(DeletionError::AwaitsMembers { nodes: member_names(view, &row.awaited)? }));
    }

    let returned: BTreeSet<NodeId> = uncompared(view)?.iter().map(|folder| folder.node).collect();
    if !returned.is_empty() {
        return Ok(Some(DeletionError::AwaitsComparison { nodes: member_names(view, &returned)? }));
    }
    Ok((row.until_ms > now_ms).then(|| DeletionError::AfterRecovery { until: rfc3339(row.until_ms) }))
}

fn member_names(view: &dyn View, nodes: &BTreeSet<NodeId>) -> Result<String, ViewError> {
    let names = members(view)?.into_iter().filter(|(id, _)| nodes.contains(id)).map(|(_, member)| member.name);
    Ok(names.collect::<Vec<_>>().join(", "))
}

/// The refusal that names the end of the wait after a downtime; `None` if there is no wait.
pub(crate) fn downtime_wait(view: &dyn View, now_ms: u64) -> Result<Option<DeletionError>, ViewError> {
    let Some(wait) = deletion::downtime_wait(view, now_ms)? else { return Ok(None) };
    Ok(Some(DeletionError::AfterDowntime { since: rfc3339(wait.since_ms), until: rfc3339(wait.wall_end_ms(view)?) }))
}
