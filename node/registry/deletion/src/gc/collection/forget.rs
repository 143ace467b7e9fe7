//! Removes entries of the trash permanently.

use portolan_meta::command::{DeletionCommand, TrashedTag};
use portolan_meta::deletion::TrashEntry;
use portolan_meta::level::{DECISIONS, UPSTREAM_RECORDS, level};
use portolan_meta::row::ManifestPlace;
use portolan_meta::view::{View, ViewError};
use portolan_oci::Digest;

/// The command that removes these entries. `pin_ms` is the time for which their blobs stay pinned.
pub(super) fn forget(entries: Vec<TrashEntry>, pin_ms: u64, is_purge: bool) -> DeletionCommand {
    let (manifests, tags) = split(entries);
    DeletionCommand::Forget { manifests, tags, pin_ms, is_purge }
}

/// The command that purges entries. Only the purge of a named image keeps a cache from fetching it again.
pub(super) fn purge_command(
    view: &dyn View,
    is_for_image: bool,
) -> Result<fn(Vec<TrashEntry>) -> DeletionCommand, ViewError> {
    Ok(if is_for_image || level(view)? < UPSTREAM_RECORDS {
        |entries| forget(entries, 0, true)
    } else {
        |entries| {
            let (manifests, tags) = split(entries);
            DeletionCommand::EmptyTrash { manifests, tags }
        }
    })
}

fn split(entries: Vec<TrashEntry>) -> (Vec<ManifestPlace>, Vec<TrashedTag>) {
    let (mut manifests, mut tags) = (Vec::new(), Vec::new());
    for TrashEntry { manifest, tag, .. } in entries {
        match tag {
            Some(tag) => tags.push(TrashedTag { manifest, tag }),
            None => manifests.push(manifest),
        }
    }
    (manifests, tags)
}

/// The command that collects blobs. The purge of a named image, such as one with a leaked secret, does not wait after a
/// recovery.
pub(super) fn collect_command(
    view: &dyn View,
    is_for_image: bool,
) -> Result<fn(Vec<Digest>) -> DeletionCommand, ViewError> {
    Ok(if is_for_image && level(view)? >= DECISIONS {
        |blobs| DeletionCommand::CollectPurged { blobs }
    } else {
        |blobs| DeletionCommand::Collect { blobs, ends_audit: false }
    })
}
