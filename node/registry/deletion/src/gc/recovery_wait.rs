//! The waits of the garbage collection: after a recovery, and after a downtime.

use portolan_meta::deletion;
use portolan_meta::membership::members;
use portolan_meta::recovery::recovery;
use portolan_meta::view::{View, ViewError};
use portolan_registry_base::error::DeletionError;
use portolan_units::time::rfc3339;

/// The refusal that names the end of the wait; `None` if there is no wait.
pub fn recovery_wait(view: &dyn View, now_ms: u64) -> Result<Option<DeletionError>, ViewError> {
    let Some(row) = recovery(view)? else { return Ok(None) };
    if row.awaited.is_empty() {
        return Ok((row.until_ms > now_ms).then(|| DeletionError::AfterRecovery { until: rfc3339(row.until_ms) }));
    }
    let awaited = members(view)?.into_iter().filter(|(id, _)| row.awaited.contains(id)).map(|(_, member)| member.name);
    Ok(Some(DeletionError::AwaitsMembers { nodes: awaited.collect::<Vec<_>>().join(", ") }))
}

/// The refusal that names the end of the wait after a downtime; `None` if there is no wait.
pub(crate) fn downtime_wait(view: &dyn View, now_ms: u64) -> Result<Option<DeletionError>, ViewError> {
    let Some(wait) = deletion::downtime_wait(view, now_ms)? else { return Ok(None) };
    Ok(Some(DeletionError::AfterDowntime { since: rfc3339(wait.since_ms), until: rfc3339(wait.wall_end_ms(view)?) }))
}
