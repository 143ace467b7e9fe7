//! Records unfinished purges, so that every node can continue them.

use crate::tx::{ApplyTransaction, refused, too_many};
use portolan_meta::codec::read;
use portolan_meta::deletion::{is_purge_over, protection_time_ms, recorded_purges};
use portolan_meta::family::Family;
use portolan_meta::id::NodeId;
use portolan_meta::key;
use portolan_meta::level::early_limit;
use portolan_meta::limits;
use portolan_meta::outcome::Outcome;
use portolan_meta::query;
use portolan_meta::row::{ManifestPlace, PurgeRow};
use portolan_meta::view::ViewError;
use portolan_oci::{Digest, Tag};
use std::collections::BTreeSet;

/// Maximum number of purges that one apply removes to make room for another one. Each may have
/// [`limits::PURGE_PARTS`] rows.
const REMOVED_AT_ONCE: usize = 2;

/// See [`portolan_meta::command::DeletionCommand::BeginPurge`].
pub(super) fn begin(
    tx: &mut ApplyTransaction<'_>,
    image: &ManifestPlace,
    tag: Option<&Tag>,
    (part, blobs): (u16, &[(Digest, u64)]),
) -> Result<Outcome, ViewError> {
    if blobs.len() > limits::BLOBS_PER_COLLECT {
        return refused(too_many("blobs in one command", limits::BLOBS_PER_COLLECT));
    }
    if part >= limits::PURGE_PARTS {
        return refused(too_many("commands about the blobs of one purge", usize::from(limits::PURGE_PARTS)));
    }
    if !make_room(tx, image)? {
        return refused(too_many("unfinished purges (`portolan gc status` lists them)", limits::PURGES));
    }

    // Until a node has confirmed that nothing is left, it may have something.
    let nodes = query::nodes(tx.view())?.into_iter().map(|node| node.id).collect();
    let row = PurgeRow { tag: tag.cloned(), requested_ms: tx.now_ms, nodes };
    tx.put(Family::Sys, key::deletion::purge(image), &row);
    tx.put(Family::Sys, key::deletion::purged_blobs_part(image, part), &blobs);
    Ok(Outcome::Done)
}

/// See [`portolan_meta::command::DeletionCommand::UpdatePurge`].
pub(super) fn update(
    tx: &mut ApplyTransaction<'_>,
    image: &ManifestPlace,
    nodes: &BTreeSet<NodeId>,
    is_complete: bool,
) -> Result<Outcome, ViewError> {
    if nodes.len() > limits::NODES {
        return refused(too_many("nodes in one command", limits::NODES));
    }
    let key = key::deletion::purge(image);
    // Another request may have completed the purge.
    let Some(row) = read::<PurgeRow>(tx.view(), Family::Sys, &key)? else { return Ok(Outcome::Done) };
    if is_complete {
        remove(tx, image)?;
    } else {
        tx.put(Family::Sys, key, &PurgeRow { requested_ms: tx.now_ms, nodes: nodes.clone(), ..row });
    }
    Ok(Outcome::Done)
}

/// Removes old purges before that of an image is recorded. Returns false if there is no room for it.
fn make_room(tx: &mut ApplyTransaction<'_>, image: &ManifestPlace) -> Result<bool, ViewError> {
    let mut others = recorded_purges(tx.view())?;
    others.retain(|(other, _)| other != image);
    others.sort_by_key(|(_, row)| row.requested_ms);

    let now_ms = protection_time_ms(tx.view(), tx.now_ms)?;
    let displaced = (others.len() + 1).saturating_sub(early_limit(tx.view(), limits::EARLY_PURGES)?);
    let mut remaining = others.len();
    for (position, (other, row)) in others.iter().take(REMOVED_AT_ONCE).enumerate() {
        if position < displaced || is_purge_over(row, now_ms) {
            remove(tx, other)?;
            remaining -= 1;
        }
    }
    Ok(remaining < limits::PURGES)
}

fn remove(tx: &mut ApplyTransaction<'_>, image: &ManifestPlace) -> Result<(), ViewError> {
    tx.delete(Family::Sys, key::deletion::purge(image));
    let prefix = key::deletion::purged_blobs(image);
    for (key, _) in tx.view().scan(Family::Sys, &prefix, None, usize::from(limits::PURGE_PARTS))? {
        tx.delete(Family::Sys, key.to_vec());
    }
    Ok(())
}
