//! The pull with which the dry run of a promotion begins.
//!
//! The dry run needs the image and its signatures, so the cache stores them. Unlike a real pull, it moves no tag, and
//! leaves the marks of the manifests, so that a gate can still refuse them. The age for a first pull counts from the time at
//! which a manifest is stored, so under a gate that requires this age, the dry run stores no image that is new to the cache.

use super::tags::{MoveCause, WantedMove};
use super::withholding::{UNSEEN, Withholding};
use crate::upstream::Upstream;
use portolan_meta::cache_gate::{self, ImageRecord};
use portolan_meta::gate::GateRow;
use portolan_meta::upstream::awaiting_manifest;
use portolan_oci::{Digest, Reference, RepoName, Tag};
use portolan_registry_base::error::{GateError, RegistryError};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The image that a dry run has found in a gated cache. It may have no tag there, and keeps its marks.
pub struct PreviewedImage {
    pub digest: Digest,
    /// Says that a gate keeps the tag from the image that the upstream has.
    pub warning: Option<String>,
}

impl Upstream {
    /// [`Self::complete_image`] for a dry run. Returns `None` if no gate applies, or if the tag does not exist.
    pub async fn preview_image(
        self: Arc<Self>,
        repo: &RepoName,
        reference: &Reference,
    ) -> Result<Option<PreviewedImage>, RegistryError> {
        let gates = self.read(|view| cache_gate::enforced_gates(view, repo))?;
        if gates.is_empty() {
            return self.complete_image(repo, reference).await.map(|()| None);
        }

        let image = match reference {
            Reference::Tag(tag) => self.preview_tag((repo, tag), gates.clone()).await?,
            Reference::Digest(digest) => Some(PreviewedImage { digest: *digest, warning: None }),
        };
        let Some(image) = image else { return Ok(None) };

        if self.would_start_age(repo, image.digest, &gates)? && self.is_at_upstream(repo, &image.digest).await? {
            return Err(GateError::Denied(format!("{repo}@{} would be withheld: {UNSEEN}", image.digest)).into());
        }

        if self.has_or_gets(repo, image.digest).await? {
            self.store_whole(repo, image.digest, Some(&mut BTreeSet::new())).await?;
        }
        Ok(Some(image))
    }

    /// Returns the image that a pull of a tag would get, as far as the gates for moves decide that.
    async fn preview_tag(
        self: &Arc<Self>,
        (repo, tag): (&RepoName, &Tag),
        gates: Vec<GateRow>,
    ) -> Result<Option<PreviewedImage>, RegistryError> {
        let certain = |digest| PreviewedImage { digest, warning: None };
        let mut known = self.followed(repo, tag)?;
        let newest = if known.is_local { None } else { self.look_up(repo, tag.clone().into()).await? };
        let Some(newest) = newest else { return Ok(known.digest.map(certain)) };

        if known.digest.is_none() {
            known.digest = self.returning_image(repo, tag).await?;
        }
        let is_new_tag = known.digest.is_none() && known.revision == 0;
        if is_new_tag || known.digest == Some(newest) {
            return Ok(Some(certain(newest)));
        }

        let wanted = WantedMove { repo, tag, known, digest: newest, cause: MoveCause::Pull };
        let (moved, withholding) = self.preview_move(wanted, gates).await?;
        match (moved.or(known.digest), withholding) {
            (Some(digest), Some(Withholding { reason, .. })) => {
                let warning =
                    format!("{repo}:{tag} is {digest}, because a gate withholds the newer {newest}: {reason}");
                Ok(Some(PreviewedImage { digest, warning: Some(warning) }))
            }
            (None, Some(withholding)) => Err(withholding.error(repo).into()),
            (digest, None) => Ok(digest.map(certain)),
        }
    }

    /// Whether a pull would be refused because the cache has seen neither this image nor an index that lists it.
    fn would_start_age(&self, repo: &RepoName, digest: Digest, gates: &[GateRow]) -> Result<bool, RegistryError> {
        let needs_age = gates.iter().any(|gate| gate.checks_first_pulls() && gate.min_age_ms() > 0);
        self.read(|view| {
            Ok(needs_age
                && ImageRecord::read(view, repo, &digest)?.first_seen_ms.is_none()
                && awaiting_manifest(view, repo, &digest)?.is_none())
        })
    }
}
