//! The record of an unfinished purge in the state. The image is gone by then, so only the record names its
//! blobs. Every node reads it when a request is repeated.

use super::purged::{PurgedBlobs, PurgedImage};
use portolan_meta::command::DeletionCommand;
use portolan_meta::deletion;
use portolan_meta::limits::BLOBS_PER_COLLECT;
use portolan_meta::query;
use portolan_meta::row::{ManifestPlace, PurgeRow};
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, Reference, Tag};
use portolan_registry_base::image::ImageRef;
use std::collections::BTreeSet;

/// A purge that some nodes may not have completed.
#[derive(Debug)]
pub(super) struct PurgeRecord {
    pub(super) image: ManifestPlace,
    /// The tag in the request.
    tag: Option<Tag>,
    pub(super) blobs: PurgedBlobs,
}

impl PurgeRecord {
    /// Finds the purge that a request repeats: with the same tag, or with the digest of the image. `found` is the image
    /// that the request names now.
    pub(super) fn find(
        view: &dyn View,
        request: &ImageRef,
        found: Option<&PurgedImage>,
        now_ms: u64,
    ) -> Result<Option<Self>, ViewError> {
        let Some(repo) = query::repo(view, &request.repo)? else { return Ok(None) };
        let mut purges = deletion::unfinished_purges(view, now_ms)?;
        purges.retain(|(image, _)| image.repo == repo.id);
        let is_repeated = |(image, row): &&(ManifestPlace, PurgeRow)| match &request.reference {
            Reference::Tag(tag) => row.tag.as_ref() == Some(tag),
            Reference::Digest(digest) => image.digest == *digest,
        };
        let is_found =
            |(image, _): &&(ManifestPlace, PurgeRow)| found.is_some_and(|found| found.digest == image.digest);
        let Some((image, row)) = purges.iter().find(is_repeated).or_else(|| purges.iter().find(is_found)) else {
            return Ok(None);
        };
        let blobs = deletion::purged_blobs(view, image)?.into_iter().collect();
        Ok(Some(Self { image: *image, tag: row.tag.clone(), blobs }))
    }

    /// The record for a request that purges an image, perhaps again.
    pub(super) fn of(request: &ImageRef, found: &PurgedImage, known: Option<Self>) -> Self {
        let (known_tag, mut blobs) = known.map(|known| (known.tag, known.blobs)).unwrap_or_default();
        blobs.extend(&found.blobs);
        let tag = match &request.reference {
            Reference::Tag(tag) => Some(tag.clone()),
            Reference::Digest(_) => known_tag,
        };
        Self { image: ManifestPlace { repo: found.repo, digest: found.digest }, tag, blobs }
    }

    /// The commands that store the record.
    pub(super) fn commands(&self) -> Vec<DeletionCommand> {
        let blobs: Vec<(Digest, u64)> = self.blobs.sizes().collect();
        // An image without blobs needs a record, too.
        let (first, others) = blobs.split_at(blobs.len().min(BLOBS_PER_COLLECT));
        let parts = [first].into_iter().chain(others.chunks(BLOBS_PER_COLLECT));
        let begin = |(part, blobs): (u16, &[(Digest, u64)])| DeletionCommand::BeginPurge {
            image: self.image,
            tag: self.tag.clone(),
            part,
            blobs: blobs.to_vec(),
        };
        (0..).zip(parts).map(begin).collect()
    }

    /// The command that removes the record.
    pub(super) fn end(&self) -> DeletionCommand {
        DeletionCommand::UpdatePurge { image: self.image, nodes: BTreeSet::new(), is_complete: true }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{BLOBS_PER_COLLECT, DeletionCommand, Digest, ManifestPlace, PurgeRecord};
    use portolan_meta::id::RepoId;

    #[test]
    fn the_commands_contain_each_blob_once() {
        let image = ManifestPlace { repo: RepoId(7), digest: Digest::sha256_of(b"image") };
        for (count, expected) in [
            (0, &[0][..]),
            (3, &[3]),
            (BLOBS_PER_COLLECT, &[BLOBS_PER_COLLECT]),
            (2 * BLOBS_PER_COLLECT + 1, &[BLOBS_PER_COLLECT, BLOBS_PER_COLLECT, 1]),
        ] {
            let blobs = (0..count).map(|number| (Digest::sha256_of(&number.to_be_bytes()), number as u64)).collect();
            let record = PurgeRecord { image, tag: Some("leak".parse().unwrap()), blobs };
            let (mut lengths, mut found) = (Vec::new(), Vec::new());
            for (number, command) in record.commands().iter().enumerate() {
                let DeletionCommand::BeginPurge { part, blobs, .. } = command else { panic!("{command:?}") };
                assert_eq!(usize::from(*part), number);
                lengths.push(blobs.len());
                found.extend_from_slice(blobs);
            }
            assert_eq!(lengths, expected);
            assert_eq!(found, record.blobs.sizes().collect::<Vec<_>>());
        }
    }
}
