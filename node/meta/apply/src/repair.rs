//! Adds edges that the first release omitted: those to pushed layers of types that need not be pushed.

use super::tx::{ApplyTransaction, refused, too_many};
use super::{awaited, children};
use portolan_meta::codec::read;
use portolan_meta::command::MissingEdges;
use portolan_meta::deletion::stored_manifest;
use portolan_meta::family::Family;
use portolan_meta::key;
use portolan_meta::limits;
use portolan_meta::manifest_tree;
use portolan_meta::outcome::Outcome;
use portolan_meta::row::{ChildKind, EdgeRepairRow};
use portolan_meta::view::ViewError;

/// See [`portolan_meta::command::Command::RepairEdges`].
pub(super) fn step(
    tx: &mut ApplyTransaction<'_>,
    from: EdgeRepairRow,
    to: EdgeRepairRow,
    found: &[MissingEdges],
) -> Result<Outcome, ViewError> {
    if found.len() > limits::REPAIRED_MANIFESTS {
        return refused(too_many("manifests in one repair", limits::REPAIRED_MANIFESTS));
    }
    if found.iter().map(|missing| missing.children.len()).sum::<usize>() > limits::MANIFEST_CHILDREN {
        return refused(too_many("children in one repair", limits::MANIFEST_CHILDREN));
    }
    let now: EdgeRepairRow = read(tx.view(), Family::Sys, key::EDGE_REPAIR)?.unwrap_or_default();
    if now.is_done || now != from {
        return Ok(Outcome::Done);
    }
    for MissingEdges { manifest, group, children } in found {
        // The manifest was deleted after the proposer had read it.
        let Some(stored) = stored_manifest(tx.view(), manifest)? else { continue };
        let (mut pushed, mut absent) = (Vec::new(), Vec::new());
        for child in children.iter().filter(|child| child.kind == ChildKind::Blob) {
            if manifest_tree::was_pushed(tx.view(), manifest.repo, &child.digest)? {
                pushed.push(child.clone());
            } else {
                absent.push(child.digest);
            }
        }
        children::add(tx, manifest, stored, *group, &pushed)?;
        awaited::add(tx, manifest, *group, &absent)?;
    }
    tx.put(Family::Sys, key::EDGE_REPAIR.to_vec(), &to);
    Ok(Outcome::Done)
}
