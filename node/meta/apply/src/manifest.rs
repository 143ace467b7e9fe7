//! Manifests. The parts and groups of large ones are put before.

use super::deletion::restore::{is_incomplete, missing_manifests};
use super::deletion::trash;
use super::events;
use super::tx::{ApplyTransaction, refused};
use super::{awaited, children, gate, parts, tag};
use portolan_meta::command::{ManifestBytes, PutManifest};
use portolan_meta::deletion::{ManifestState, ages, stored_manifest};
use portolan_meta::events::EventType;
use portolan_meta::family::Family;
use portolan_meta::id::RepoId;
use portolan_meta::immutable::immutable;
use portolan_meta::key;
use portolan_meta::level::{DELETION, LARGE_MANIFESTS, level};
use portolan_meta::limits;
use portolan_meta::manifest_tree;
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::placement::{Topology, ack_policy, durable};
use portolan_meta::query;
use portolan_meta::row::{ManifestPlace, ManifestRow, RepoRow};
use portolan_meta::scan;
use portolan_meta::view::ViewError;
use portolan_sabotage::Sabotage;

/// Puts a manifest with its edges, tags and referrer row. An existing manifest keeps its row and its edges, and gets
/// missing edges and the tags. A manifest in the trash is restored first. All requirements are checked again, because
/// the client gets a new `201`.
pub(super) fn put(tx: &mut ApplyTransaction<'_>, put: &PutManifest) -> Result<Outcome, ViewError> {
    if let Some(refusal) = exceeded_limit(put) {
        return refused(refusal);
    }
    let repo = tx.repo_or_new(&put.repo)?;
    if let Some(refusal) = condition_failed(tx, repo.id, put)? {
        return refused(refusal);
    }
    if let Some(refusal) = immutable(tx.view(), (&put.repo, repo.id), &put.tags, &put.digest)? {
        return refused(refusal);
    }
    let mut unknown = children::unknown_children(tx, repo.id, &put.children)?;
    unknown.extend(children::falsely_absent(tx, repo.id, &put.absent)?);
    if !unknown.is_empty() {
        return refused(Refusal::ChildrenUnknown(unknown));
    }
    // Sabotaged: does not wait for further copies.
    if let Some(refusal) =
        not_yet_durable(tx, &repo, put)?.filter(|_| !portolan_sabotage::is(Sabotage::AckBeforeCopies))
    {
        return refused(refusal);
    }
    let place = ManifestPlace { repo: repo.id, digest: put.digest };
    let stored = stored_manifest(tx.view(), &place)?;
    let appears = stored.as_ref().is_none_or(|(state, _)| *state == ManifestState::Trashed);
    // Its event brings it back into the scope of the scanner.
    let was_dormant = match &stored {
        Some((_, row)) if put.tags.is_empty() && scan::settings(tx.view())?.is_some() => {
            ages(tx.view(), &place, row)?.pushed_ms + scan::SCOPE_MS <= tx.now_ms
        }
        _ => false,
    };
    match stored {
        Some((state, row)) => {
            if state == ManifestState::Trashed
                && let Some(refusal) = restore(tx, put, &place, &row)?
            {
                return refused(refusal);
            }
            renew(tx, put, &place, row)?;
        }
        None => {
            if put.groups > 0 && !children::has_all_groups(tx, repo.id, &put.digest, put.groups)? {
                return refused(Refusal::PartsMissing);
            }
            let Some(parts) = parts::place(tx, repo.id, put)? else {
                return refused(Refusal::PartsMissing);
            };
            insert(tx, (&repo, &place), put, parts)?;
        }
    }
    awaited::add(tx, &place, None, &put.absent)?;
    // Only now, because the check reads the children of the manifest.
    if let Some(refusal) = gate::objection(tx.view(), (&put.repo, &put.digest), &put.tags, &put.evidence)? {
        return refused(refusal);
    }
    if (appears || was_dormant) && put.tags.is_empty() {
        events::of_manifest(tx, EventType::ManifestPushed, &place, &put.by)?;
    }
    for tag in &put.tags {
        tag::point(tx, repo.id, tag, Some(&put.digest), &put.by)?;
    }
    Ok(Outcome::ManifestPut { repo: repo.id })
}

/// Restores a manifest in the trash for its push. Returns a refusal if it lacks something that the push has to put
/// first.
fn restore(
    tx: &mut ApplyTransaction<'_>,
    put: &PutManifest,
    place: &ManifestPlace,
    row: &ManifestRow,
) -> Result<Option<Refusal>, ViewError> {
    if is_incomplete(tx.view(), place)? {
        if put.groups == 0 || !children::has_all_groups(tx, place.repo, &place.digest, put.groups)? {
            return Ok(Some(Refusal::PartsMissing));
        }
        children::complete(tx, place.repo, &place.digest);
    }
    // The manifests in groups were checked when the groups were put, and may have been deleted since.
    let missing = missing_manifests(tx.view(), place, row)?;
    if !missing.is_empty() {
        return Ok(Some(Refusal::ChildrenUnknown(missing)));
    }
    trash::restore_manifest(tx, &put.repo, place, row)?;
    Ok(None)
}

/// Adds missing edges to an existing manifest, and records that it was pushed again.
fn renew(
    tx: &mut ApplyTransaction<'_>,
    put: &PutManifest,
    place: &ManifestPlace,
    row: ManifestRow,
) -> Result<(), ViewError> {
    let level = level(tx.view())?;
    if row.children != put.children && level >= LARGE_MANIFESTS {
        children::add(tx, place, (ManifestState::Active, row), None, &put.children)?;
    }
    if level >= DELETION {
        trash::record_write(tx, place)?;
    }
    Ok(())
}

fn condition_failed(tx: &ApplyTransaction<'_>, repo: RepoId, put: &PutManifest) -> Result<Option<Refusal>, ViewError> {
    let Some(condition) = &put.condition else { return Ok(None) };
    if level(tx.view())? < LARGE_MANIFESTS {
        return Ok(None);
    }
    let now = query::current_manifest(tx.view(), repo, condition.tag.as_ref(), &put.digest)?;
    Ok((!condition.allows(now.as_ref())).then_some(Refusal::ConditionFailed { now }))
}

fn exceeded_limit(put: &PutManifest) -> Option<Refusal> {
    let annotations: usize = put.annotations.iter().map(|(key, value)| key.len() + value.len()).sum();
    let metadata = annotations + put.media_type.len() + put.artifact_type.as_ref().map_or(0, String::len);
    let size = usize::try_from(put.size).unwrap_or(usize::MAX);
    let manifest_bytes = usize::try_from(limits::MANIFEST_BYTES).unwrap_or(usize::MAX);
    let inline = match &put.bytes {
        ManifestBytes::Inline(bytes) => bytes.len(),
        ManifestBytes::Parts(_) => 0,
    };
    let checks = [
        (size, manifest_bytes, "bytes in a manifest"),
        (inline, limits::MANIFEST_INLINE_BYTES, "bytes inside a put"),
        (put.children.len() + put.absent.len(), limits::MANIFEST_CHILDREN, "children of a manifest"),
        (metadata, limits::MANIFEST_FACT_BYTES, "bytes of annotations in a manifest"),
        (put.tags.len(), limits::TAGS_PER_PUT, "tags in a put"),
    ];
    let (_, limit, what) = checks.into_iter().find(|(count, limit, _)| count > limit)?;
    Some(Refusal::TooMany { what: what.to_owned(), limit })
}

/// Checks the ack policy for everything below the manifest. Child manifests were checked when they were put, but nodes
/// may have failed since, and the `201` for an index covers its children.
///
/// If there is more than one apply can read, the proposer has checked it. A node may have failed since, but that can
/// also happen right after this apply.
fn not_yet_durable(tx: &ApplyTransaction<'_>, repo: &RepoRow, put: &PutManifest) -> Result<Option<Refusal>, ViewError> {
    let is_large = || Ok::<_, ViewError>(level(tx.view())? >= LARGE_MANIFESTS);
    if (put.is_durable || put.groups > 0) && is_large()? {
        return Ok((!put.is_durable).then_some(Refusal::DurabilityUnseen));
    }
    let Some(blobs) = manifest_tree::blobs_below(tx.view(), repo.id, &put.children)? else {
        if is_large()? {
            return Ok(Some(Refusal::DurabilityUnseen));
        }
        let what = "manifests and blobs below a manifest".to_owned();
        return Ok(Some(Refusal::TooMany { what, limit: limits::ACK_CLOSURE }));
    };
    let topology = Topology::read(tx.view())?;
    let policy = topology.policies().of(&put.repo);
    let ack = ack_policy(&topology, &policy, tx.proposer);
    let mut missing = Vec::new();
    for blob in blobs {
        if missing.len() < limits::REFUSAL_DIGESTS && !durable(tx.view(), &topology, &blob, &policy.regions, ack)? {
            missing.push(blob);
        }
    }
    Ok((!missing.is_empty()).then_some(Refusal::NotYetDurable(missing)))
}

fn insert(
    tx: &mut ApplyTransaction<'_>,
    (repo, place): (&RepoRow, &ManifestPlace),
    put: &PutManifest,
    parts: u16,
) -> Result<(), ViewError> {
    let row = ManifestRow {
        media_type: put.media_type.clone(),
        size: put.size,
        parts,
        children: put.children.clone(),
        subject: put.subject,
        artifact_type: put.artifact_type.clone(),
        annotations: put.annotations.clone(),
        at_ms: tx.now_ms,
    };
    trash::show(tx, &put.repo, place, &row)?;
    // Sabotaged: omits the edges of manifests that are pushed with a tag.
    let omits_edges = portolan_sabotage::is(Sabotage::ForgetEdges) && !put.tags.is_empty();
    if !omits_edges {
        children::put_edges(tx, repo.id, &put.digest, &put.children);
    }
    if put.groups > 0 {
        children::complete(tx, repo.id, &put.digest);
    }
    if !repo.ever_held {
        tx.put(Family::Repos, key::repo(&put.repo), &RepoRow { ever_held: true, ..repo.clone() });
    }
    Ok(())
}
