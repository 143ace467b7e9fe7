//! The bytes of manifests that are too large for one log entry.

use super::tx::{ApplyTransaction, refused, too_many};
use bytes::Bytes;
use portolan_meta::codec::{corrupt, decode, read};
use portolan_meta::command::{ManifestBytes, PutManifest};
use portolan_meta::deletion::stored_manifest;
use portolan_meta::family::Family;
use portolan_meta::id::RepoId;
use portolan_meta::key;
use portolan_meta::limits;
use portolan_meta::outcome::Outcome;
use portolan_meta::row::{ManifestPlace, StagedRow};
use portolan_meta::view::ViewError;
use portolan_oci::{Digest, RepoName};

/// Stores one part at its final key. If the manifest is never put, a later large push to the same repository or the
/// garbage collection removes the part.
pub(super) fn put(
    tx: &mut ApplyTransaction<'_>,
    name: &RepoName,
    digest: &Digest,
    part: u16,
    bytes: &Bytes,
) -> Result<Outcome, ViewError> {
    if bytes.len() > limits::MANIFEST_PART_BYTES {
        return refused(too_many("bytes in a part of a manifest", limits::MANIFEST_PART_BYTES));
    }
    if usize::from(part) >= limits::MANIFEST_PARTS {
        return refused(too_many("parts of a manifest", limits::MANIFEST_PARTS));
    }
    let repo = tx.repo_or_new(name)?;
    // A manifest in the trash still has its bytes.
    if stored_manifest(tx.view(), &ManifestPlace { repo: repo.id, digest: *digest })?.is_some() {
        return Ok(Outcome::Done);
    }
    sweep_staged(tx, repo.id)?;
    tx.put_raw(Family::Manifests, key::manifest_part(repo.id, digest, part), bytes.to_vec());
    let until_ms = tx.now_ms.saturating_add(limits::STAGED_MS);
    tx.put(Family::Manifests, key::manifest_staged(repo.id, digest), &StagedRow { until_ms });
    Ok(Outcome::Done)
}

/// Removes parts whose manifest was not put in time.
fn sweep_staged(tx: &mut ApplyTransaction<'_>, repo: RepoId) -> Result<(), ViewError> {
    let prefix = key::manifests_staged(repo);
    for (key, value) in tx.view().scan(Family::Manifests, &prefix, None, limits::STAGED_SWEEP)? {
        let staged: StagedRow = decode(Family::Manifests, &key, &value)?;
        if staged.until_ms > tx.now_ms {
            continue;
        }
        let Some((digest, _)) = key::split_digest(&key[prefix.len()..]) else {
            return Err(corrupt(Family::Manifests, &key, "the key does not end in a digest"));
        };
        remove(tx, repo, &digest)?;
        tx.delete(Family::Manifests, key.to_vec());
    }
    Ok(())
}

/// Removes the parts of one manifest if it was not put in time.
pub(super) fn remove_abandoned(tx: &mut ApplyTransaction<'_>, repo: RepoId, digest: &Digest) -> Result<(), ViewError> {
    let key = key::manifest_staged(repo, digest);
    let staged: Option<StagedRow> = read(tx.view(), Family::Manifests, &key)?;
    if staged.is_some_and(|staged| staged.until_ms <= tx.now_ms) {
        remove(tx, repo, digest)?;
        tx.delete(Family::Manifests, key);
    }
    Ok(())
}

pub(super) fn remove(tx: &mut ApplyTransaction<'_>, repo: RepoId, digest: &Digest) -> Result<(), ViewError> {
    let prefix = key::manifest_parts(repo, digest);
    for (key, _) in tx.view().scan(Family::Manifests, &prefix, None, limits::MANIFEST_PARTS)? {
        tx.delete(Family::Manifests, key.to_vec());
    }
    Ok(())
}

/// Stores the bytes of the manifest, and returns the number of parts. Returns `None` if parts are missing or their
/// length is wrong.
pub(super) fn place(tx: &mut ApplyTransaction<'_>, repo: RepoId, put: &PutManifest) -> Result<Option<u16>, ViewError> {
    let (parts, length) = match &put.bytes {
        ManifestBytes::Inline(bytes) => {
            // An earlier attempt may have staged the manifest in several parts.
            remove(tx, repo, &put.digest)?;
            tx.put_raw(Family::Manifests, key::manifest_part(repo, &put.digest, 0), bytes.to_vec());
            (1, bytes.len())
        }
        ManifestBytes::Parts(parts) => {
            let prefix = key::manifest_parts(repo, &put.digest);
            let staged = tx.view().scan(Family::Manifests, &prefix, None, limits::MANIFEST_PARTS)?;
            if staged.len() != usize::from(*parts) {
                return Ok(None);
            }
            (*parts, staged.iter().map(|(_, bytes)| bytes.len()).sum())
        }
    };
    tx.delete(Family::Manifests, key::manifest_staged(repo, &put.digest));
    Ok((length as u64 == put.size).then_some(parts))
}
