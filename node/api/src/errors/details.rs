//! The field `detail` of errors.

use portolan_consensus::{IncompatibleNode, UpgradeError};
use portolan_oci::{ErrorCode, ErrorEntry};
use portolan_registry::error::{GateError, promotion_failures};
use portolan_registry::{
    DeletionError, EventError, LeaderChangeError, MemberChangeError, MemberObjection, PendingBlob, RegistryError,
};
use serde_json::{Value, json};

/// The `detail` values of a failure, each for an error entry of its own. `None` for failures without details.
pub(super) fn details(error: &RegistryError) -> Option<Vec<Value>> {
    match error {
        RegistryError::ChildrenUnknown(digests) => {
            Some(digests.iter().map(|digest| json!({ "digest": digest })).collect())
        }
        RegistryError::ListedByIndex(parents) | RegistryError::ReferredTo(parents) => {
            Some(vec![json!({ "referrers": parents })])
        }
        RegistryError::RegionUnknown { region, known } => Some(vec![json!({ "region": region, "known": known })]),
        RegistryError::Leader(LeaderChangeError::Unknown { node, known })
        | RegistryError::Members(MemberChangeError::Unknown { node, known }) => {
            Some(vec![json!({ "node": node, "known": known })])
        }
        RegistryError::Members(MemberChangeError::Objections { node, objections, .. }) => {
            Some(vec![refused_change(node, objections)])
        }
        RegistryError::Upgrade(UpgradeError::Blocked(blockers)) => {
            let node = |blocker: &IncompatibleNode| json!({ "node": blocker.node, "version": blocker.version });
            let nodes: Vec<Value> = blockers.iter().map(node).collect();
            Some(vec![json!({ "reasons": reasons(blockers), "nodes": nodes })])
        }
        RegistryError::NotWanted { regions, wanted, .. } => Some(vec![json!({ "regions": regions, "wanted": wanted })]),
        RegistryError::Event(EventError::CursorGone { oldest, .. }) => {
            Some(vec![json!({ "oldest": oldest.to_string() })])
        }
        RegistryError::Gate(GateError::Quarantined { digest, .. }) => Some(vec![json!({ "quarantined": digest })]),
        RegistryError::NotPromoted(failures) => Some(vec![json!({ "reasons": promotion_failures(failures) })]),
        RegistryError::Deletion(error) => deletion_detail(error).map(|detail| vec![detail]),
        _ => None,
    }
}

/// One entry per blob that lacks copies, because common clients show the message of each entry but no details.
pub(super) fn pending_entries(error: &RegistryError) -> Vec<ErrorEntry> {
    let RegistryError::AckPending(pending) = error else { return Vec::new() };
    let entry = |blob: &PendingBlob| {
        let detail = json!({
            "digest": blob.digest,
            "durable_on": blob.durable_in.values().flatten().collect::<Vec<_>>(),
            "durable_in": blob.durable_in,
            "needed": { "regions": blob.needed.regions, "copies": blob.needed.copies },
        });
        ErrorEntry { code: ErrorCode::AckPending, message: blob.to_string(), detail: Some(detail) }
    };
    pending.iter().map(entry).collect()
}

/// The details of an error about a deletion. `None` if its message is enough.
fn deletion_detail(error: &DeletionError) -> Option<Value> {
    use DeletionError as E;
    Some(match error {
        E::InTrash { digest, rule, at, until, .. } => {
            json!({ "digest": digest, "rule": rule, "deleted_at": at, "restore_until": until })
        }
        E::Purged { digest, at, .. } => json!({ "digest": digest, "purged_at": at }),
        E::Held { name, until } => json!({ "hold": name, "until": until }),
        E::Immutable { tag, digest } => json!({ "tag": tag, "digest": digest }),
        E::TagMoved { purged, current, .. } => json!({ "purged": purged, "current": current }),
        E::QuotaFull { prefix, used_bytes, quota_bytes } => {
            json!({ "prefix": prefix.as_str(), "used_bytes": used_bytes, "quota_bytes": quota_bytes })
        }
        E::UnknownBlob(digest) => json!({ "digest": digest }),
        E::Incomplete { lacks, .. } => json!({ "digests": lacks }),
        E::NotInTrash(_)
        | E::RestoreExpired(_)
        | E::Paused { .. }
        | E::NotReady
        | E::AwaitsMembers { .. }
        | E::AwaitsComparison { .. }
        | E::AfterRecovery { .. }
        | E::AfterDowntime { .. }
        | E::Invalid { .. }
        | E::SettingsChanged => return None,
    })
}

/// The details of a refused change of a member. The images that would be lost are in the fields of a preview.
fn refused_change(node: &str, objections: &[MemberObjection]) -> Value {
    let mut detail = json!({ "node": node, "reasons": reasons(objections) });
    for objection in objections {
        if let MemberObjection::LastCopies { blobs, images, all_named, .. } = objection {
            detail["lost_blobs"] = json!(blobs);
            detail["lost_images"] = json!(images);
            detail["all_lost_named"] = json!(all_named);
        }
    }
    detail
}

/// The reasons of a refusal, in the form in which clients show them: one per line.
fn reasons(reasons: &[impl ToString]) -> Vec<String> {
    reasons.iter().map(ToString::to_string).collect()
}
