//! The texts of warnings after a recovery from a lost majority.

use super::super::NamedNode;
use portolan_units::time::{DAY, rfc3339};
use portolan_units::{exact, time};
use std::time::SystemTime;

/// A member of a recovered part of the cluster that this node does not belong to.
pub(super) fn later_epoch(node: &NamedNode, command: &str) -> String {
    format!(
        "the cluster has two parts that accept different pushes: {node} belongs to one that was recovered without this \
         node. Keep one part: `{command}`, on the machine of each node in the part of this node, lets these nodes \
         follow the recovered one, and keeps their data for a comparison"
    )
}

/// Members that have not returned after a recovery. `command` writes off the first of them.
pub(super) fn unsettled(awaited: &[NamedNode], until: SystemTime, command: &str) -> String {
    if awaited.is_empty() {
        // It may be tomorrow.
        let until = time::moment(until, until + DAY);
        return format!(
            "all members have returned or left since the recovery of the cluster; the nodes delete no files at least \
             until {until}, so that you can push images again that only a returned node has; `portolan cluster \
             recover --finish` ends the wait"
        );
    }
    let names = awaited.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    format!(
        "the nodes delete no files, because these members have not returned since the recovery of the cluster: \
         {names}. Start them, or write off those whose data folder is lost, with `{command}`"
    )
}

pub(super) fn uncompared(node: &NamedNode, command: &str) -> String {
    format!(
        "{node} has returned, and may have revocations and images that the recovery of the cluster has lost. The nodes \
         delete no files until you run `{command}` on its machine; adapt the path if the node has another data folder"
    )
}

pub(super) fn earlier_epoch(node: &NamedNode, command: &str) -> String {
    format!(
        "the cluster has two parts that accept different pushes: {node} belongs to the one that the recovery has given \
         up. Keep one part: `{command}`, on the machine of each node in that part, lets these nodes follow this one, \
         and keeps their data for a comparison"
    )
}

pub(super) fn decisions_undone(command: &str) -> String {
    format!(
        "the restore has undone protective decisions, such as revocations or purges; `{command}` lists and repeats them"
    )
}

pub(super) fn outside_regions(prefix: &str, regions: &[String], command: &str) -> String {
    let regions = regions.join(", ");
    format!(
        "the images of {prefix:?} must never be stored outside {regions}, but the cluster has no node there; add one \
         with `{command}`, and they move to it"
    )
}

pub(super) fn overdue(target: &str, last_ms: u64, every_ms: u64, command: &str) -> String {
    let (last, every) = (rfc3339(last_ms), exact::milliseconds(every_ms));
    format!(
        "no complete backup to {target:?} since {last}, although one is due every {every}. Read the log of `{command}`; \
         if these backups have ended, run it with --retire"
    )
}
