//! Blobs: uploads and mounts.

use super::tx::{ApplyTransaction, refused};
use super::{children, hub};
use portolan_meta::family::Family;
use portolan_meta::id::{FileId, NodeId, StoreId};
use portolan_meta::key;
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::policies;
use portolan_meta::query;
use portolan_meta::row::{BlobRow, BlobState};
use portolan_meta::view::ViewError;
use portolan_oci::{Digest, RepoName};

/// A file of a completed upload.
pub(super) struct UploadedFile {
    pub(super) digest: Digest,
    pub(super) size: u64,
    pub(super) store: StoreId,
    pub(super) file: FileId,
    pub(super) sums: Option<Digest>,
}

/// Completes an upload: the blob becomes or stays Live, the file gets a location unless the store already has one, and
/// a pin makes the blob visible. A blob that was collected becomes another generation.
pub(super) fn commit(
    tx: &mut ApplyTransaction<'_>,
    name: &RepoName,
    upload: &UploadedFile,
    pin_ms: u64,
) -> Result<Outcome, ViewError> {
    if let Some(refusal) = tx.check_owner(upload.store)? {
        return Ok(refusal);
    }
    if let Some(refusal) = check_residency(tx, name, upload.store)? {
        return refused(refusal);
    }
    let digest = &upload.digest;
    let known = query::blob(tx.view(), digest)?;
    if let Some(other) = known.as_ref().filter(|row| row.size != upload.size) {
        return refused(Refusal::OtherSize { recorded: other.size });
    }
    let (generation, file) = match known {
        Some(row) => {
            let generation = row.generation;
            if row.sums.is_none() && upload.sums.is_some() {
                tx.put(Family::Blobs, key::blob(digest), &BlobRow { sums: upload.sums, ..row });
            }
            match query::copy_in(tx.view(), digest, upload.store)? {
                Some(existing) => (generation, existing),
                None => {
                    tx.add_location(digest, upload.store, upload.file, generation);
                    (generation, upload.file)
                }
            }
        }
        None => {
            make_live(tx, upload);
            hub::forget_purged_blob(tx, digest, None)?;
            (tx.index, upload.file)
        }
    };
    if tx.must_unlink(upload.store, file)? {
        return refused(Refusal::FileGivenUp);
    }
    let repo = tx.repo_or_new(name)?;
    tx.pin(digest, repo.id, pin_ms)?;
    children::add_awaited_edges(tx, repo.id, digest)?;
    Ok(Outcome::BlobCommitted { generation, file })
}

/// Returns a refusal if the policy of the repository forbids copies in the region of the store.
fn check_residency(tx: &ApplyTransaction<'_>, name: &RepoName, store: StoreId) -> Result<Option<Refusal>, ViewError> {
    let regions = policies::effective(tx.view(), name)?.regions;
    if regions.named().is_none() {
        return Ok(None);
    }
    let owner = query::node(tx.view(), NodeId(store.0))?;
    let region = owner.map(|node| node.region).unwrap_or_default();
    let allowed = || regions.named().into_iter().flatten().cloned().collect();
    Ok((!regions.allow(&region)).then(|| Refusal::Barred { region, allowed: allowed() }))
}

fn make_live(tx: &mut ApplyTransaction<'_>, upload: &UploadedFile) {
    let (generation, at_ms) = (tx.index, tx.now_ms);
    let row = BlobRow { size: upload.size, state: BlobState::Live, generation, at_ms, sums: upload.sums };
    tx.put(Family::Blobs, key::blob(&upload.digest), &row);
    tx.add_location(&upload.digest, upload.store, upload.file, tx.index);
}

/// Shows a blob in a repository because another repository shows it. The proposer has checked that the client may pull
/// from that one.
pub(super) fn mount(
    tx: &mut ApplyTransaction<'_>,
    name: &RepoName,
    from: &RepoName,
    digest: &Digest,
    pin_ms: u64,
) -> Result<Outcome, ViewError> {
    let Some(from) = query::repo(tx.view(), from)? else {
        return refused(Refusal::UnknownRepo);
    };
    if query::visible_blob_in(tx.view(), from.id, digest)?.is_none() {
        return refused(Refusal::UnknownBlob);
    }
    let repo = tx.repo_or_new(name)?;
    tx.pin(digest, repo.id, pin_ms)?;
    children::add_awaited_edges(tx, repo.id, digest)?;
    Ok(Outcome::Done)
}
