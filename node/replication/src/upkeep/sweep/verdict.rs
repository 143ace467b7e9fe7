//! Decides by the rows whether an unrecorded file on the disk of this node is needed.

use crate::locality::NodeLocality;
use portolan_meta::id::{FileId, NodeId, StoreId};
use portolan_meta::placement::{Topology, is_surplus, may_store, placement_status};
use portolan_meta::query;
use portolan_meta::recovery::is_settled;
use portolan_meta::view::{View, ViewError};
use portolan_oci::Digest;
use std::cmp::Ordering;

/// The conclusion from the rows about a file.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum FileStatus {
    /// The file has a location, or a row that lists it for deletion. Another task handles it.
    Listed,
    /// The file is not needed.
    Stray,
    /// The file is not needed if this other one exists, with this length in bytes.
    Second(FileId, u64),
    /// The file would be a missing copy of this generation.
    Wanted(u64),
    /// The file must not be recorded here, but may be the only copy that answers.
    Undecided,
}

/// Whether unrecorded files may be deleted.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum SweepPermission {
    /// The rows know this start as the newest one, and list all copies.
    Granted,
    /// The rows do not know this start yet, or may lack copies after a recovery.
    Pending,
    /// The node has started again since.
    Refused,
}

/// Returns whether the start `mine` of this node may delete unrecorded files at a time of the cluster's clock.
pub(super) fn permission(view: &dyn View, node: NodeId, mine: u64, now_ms: u64) -> Result<SweepPermission, ViewError> {
    let known = query::node(view, node)?.map_or(0, |row| row.incarnation);
    // Without a store there are no locations that the rows could lack.
    let has_store = query::stores(view)?.iter().any(|(store, _)| *store == StoreId::from(node));
    let is_complete = !has_store || is_settled(view, now_ms)?;
    Ok(match known.cmp(&mine) {
        Ordering::Equal if is_complete => SweepPermission::Granted,
        Ordering::Less | Ordering::Equal => SweepPermission::Pending,
        Ordering::Greater => SweepPermission::Refused,
    })
}

/// Returns the conclusion about a file of this node.
pub(super) fn of(view: &dyn View, me: &NodeLocality, digest: &Digest, file: FileId) -> Result<FileStatus, ViewError> {
    let store = StoreId::from(me.node);
    let mut own: Vec<FileId> =
        query::locations(view, digest)?.iter().filter(|copy| copy.store == store).map(|copy| copy.file).collect();
    if own.contains(&file) || query::must_unlink(view, store, file)? {
        return Ok(FileStatus::Listed);
    }
    let topology = Topology::read(view)?;
    let Some(blob) = placement_status(view, &topology, digest)? else { return Ok(FileStatus::Stray) };
    if let Some(other) = own.pop() {
        return Ok(FileStatus::Second(other, blob.size));
    }
    // Also during an outage of the bucket, when the cache needs the file most.
    let is_in_bucket = topology.active_bucket(&me.region).is_some_and(|(bucket, _)| blob.holders.contains(&bucket));
    if is_in_bucket || is_surplus(view, &topology, store, digest)? {
        return Ok(FileStatus::Stray);
    }
    // If a target does not answer, an additional copy may be needed soon. But that alone is no reason to record it.
    if blob.missing.is_empty() {
        return Ok(FileStatus::Undecided);
    }
    let is_wanted = blob.is_shown && may_store(view, &topology, digest, &me.region)?;
    Ok(if is_wanted { FileStatus::Wanted(blob.generation) } else { FileStatus::Undecided })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::{FileStatus, NodeLocality, SweepPermission, of, permission};
    use crate::planning::rows::Rows;
    use portolan_meta::command::{Command, DropReason};
    use portolan_meta::founding;
    use portolan_meta::id::{FileId, NodeId, StoreId};
    use portolan_meta::limits::RECOVERY_KEPT_MS;
    use portolan_meta::policy::{PolicyRow, Regions, RepoPrefix};
    use portolan_meta::row::NodeState;
    use portolan_oci::Digest;

    /// The checked file, on the disk of node 1.
    const CHECKED_FILE: FileId = FileId(77);

    fn digest() -> Digest {
        Digest::sha256_of(b"x")
    }

    /// Node 1 in region a, and node 2 in region b.
    fn rows() -> Rows {
        Rows::of(&["a", "b"])
    }

    fn only_in_b(rows: &mut Rows) {
        let regions = Some(Regions::Only(["b".to_owned()].into()));
        let policy = PolicyRow { regions, ..PolicyRow::default() };
        rows.apply(1, Command::SetPolicy { prefix: RepoPrefix::default(), policy });
    }

    fn verdict(rows: &Rows) -> FileStatus {
        let me = NodeLocality { node: NodeId(1), region: "a".to_owned(), zone: String::new() };
        of(&rows.state, &me, &digest(), CHECKED_FILE).unwrap()
    }

    #[test]
    fn a_file_of_an_unknown_blob_is_a_stray() {
        assert_eq!(verdict(&rows()), FileStatus::Stray);
    }

    #[test]
    fn a_file_with_a_location_or_reclaim_row_is_listed() {
        let mut rows = rows();
        rows.push(2, digest(), FileId(1));
        rows.push(1, digest(), CHECKED_FILE);
        assert_eq!(verdict(&rows), FileStatus::Listed);
        only_in_b(&mut rows);
        let (digest, store, reason) = (digest(), StoreId(1), DropReason::Surplus);
        rows.apply(1, Command::DropLocation { digest, store, file: CHECKED_FILE, reason });
        assert_eq!(verdict(&rows), FileStatus::Listed, "a dropped copy must be left to the reclaim task");
        rows.apply(1, Command::Unlinked { store, files: vec![CHECKED_FILE] });
        assert_eq!(verdict(&rows), FileStatus::Stray);
    }

    #[test]
    fn an_unrecorded_file_beside_a_recorded_one_is_a_second_copy() {
        let mut rows = rows();
        rows.push(1, digest(), FileId(1));
        assert_eq!(verdict(&rows), FileStatus::Second(FileId(1), 5));
    }

    #[test]
    fn a_file_is_wanted_if_a_policy_requires_a_copy() {
        let mut rows = rows();
        let generation = rows.push(2, digest(), FileId(1));
        assert_eq!(verdict(&rows), FileStatus::Wanted(generation));
    }

    #[test]
    fn a_surplus_file_is_a_stray_only_while_every_target_is_up() {
        let mut rows = rows();
        rows.push(2, digest(), FileId(1));
        only_in_b(&mut rows);
        assert_eq!(verdict(&rows), FileStatus::Stray);
        rows.mark(2, NodeState::Down);
        assert_eq!(verdict(&rows), FileStatus::Undecided);
    }

    #[test]
    fn only_the_newest_start_sweeps() {
        let mut rows = rows();
        let permission = |rows: &Rows, mine| permission(&rows.state, NodeId(1), mine, 0).unwrap();
        assert_eq!(permission(&rows, 2), SweepPermission::Pending);
        assert_eq!(permission(&rows, 1), SweepPermission::Granted);
        rows.restart(1, "a");
        assert_eq!(permission(&rows, 1), SweepPermission::Refused);
    }

    #[test]
    fn nothing_is_swept_until_a_recovery_is_settled() {
        let mut rows = rows();
        rows.apply(1, Command::RaiseLevel { level: 2 });
        let changes = founding::recovered(&rows.state, NodeId(1), 9, 0).unwrap();
        rows.state.write(&changes);
        let permission = |rows: &Rows, now_ms| permission(&rows.state, NodeId(1), 1, now_ms).unwrap();
        assert_eq!(permission(&rows, u64::MAX), SweepPermission::Pending, "node 2 has not returned");
        rows.restart(2, "b");
        assert_eq!(permission(&rows, RECOVERY_KEPT_MS), SweepPermission::Pending, "its images may still be pushed");
        assert_eq!(permission(&rows, 2 * RECOVERY_KEPT_MS), SweepPermission::Granted);
    }
}
