//! What a site has and lacks of an image.

use super::terms::WantedTag;
use crate::resolver::MAX_MANIFESTS;
use crate::upstream::is_usable;
use portolan_meta::row::ChildKind;
use portolan_meta::site::{self, LostOrder};
use portolan_meta::upstream::{self, UPSTREAM_AUTHOR, UpstreamRow};
use portolan_meta::view::{View, ViewError};
use portolan_meta::{gate, query};
use portolan_oci::{Digest, OtherPlatforms, ParsedManifest, manifest};
use portolan_registry_base::error::{GateError, RegistryError};
use portolan_sabotage::Sabotage;
use std::collections::{BTreeMap, BTreeSet};

/// Why an image cannot arrive, whatever the link does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ImageObstacle {
    /// The hub has quarantined it or a platform, and so refuses to send it.
    Withheld,
    /// The site refuses it.
    Refused(String),
}

/// An image as far as its stored manifests show it.
#[derive(Debug, Default)]
pub(crate) struct ImageSurvey {
    /// All manifests that belong to it here.
    pub(crate) manifests: BTreeSet<Digest>,
    pub(crate) missing_manifests: Vec<Digest>,
    /// Entries of an index with an unknown media type, with their sizes.
    pub(crate) missing_entries: BTreeMap<Digest, u64>,
    pub(crate) missing_blobs: BTreeMap<Digest, u64>,
    pub(crate) stored_blobs: BTreeMap<Digest, u64>,
    /// Quarantined attachments. The image arrives without them.
    pub(crate) left_out: BTreeSet<Digest>,
    pub(crate) obstacle: Option<ImageObstacle>,
}

impl ImageSurvey {
    pub(crate) fn of(view: &dyn View, row: &UpstreamRow, tag: &WantedTag) -> Result<Self, ViewError> {
        let mut walk = ImageWalk { view, row, tag, found: Self::default(), others: BTreeSet::new(), open: Vec::new() };
        walk.visit_all([tag.listed.digest])?;

        // Only the indexes show which attachments of a hub of version 0.4 belong to other platforms.
        if walk.found.missing_manifests.is_empty() {
            walk.visit_all(&tag.listed.attached - &walk.others)?;
        }
        Ok(walk.found)
    }

    pub(crate) fn has_manifests(&self) -> bool {
        self.missing_manifests.is_empty() && self.missing_entries.is_empty()
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.has_manifests() && self.missing_blobs.is_empty()
    }
}

struct ImageWalk<'a> {
    view: &'a dyn View,
    row: &'a UpstreamRow,
    tag: &'a WantedTag,
    found: ImageSurvey,
    /// Entries for other platforms.
    others: BTreeSet<Digest>,
    open: Vec<Digest>,
}

impl ImageWalk<'_> {
    fn visit_all(&mut self, manifests: impl IntoIterator<Item = Digest>) -> Result<(), ViewError> {
        self.open.extend(manifests);
        while let Some(digest) = self.open.pop() {
            if self.found.manifests.len() >= MAX_MANIFESTS && !self.found.manifests.contains(&digest) {
                let error = RegistryError::TooMany { what: "manifests in one image".to_owned(), limit: MAX_MANIFESTS };
                self.refuse(error);
                self.open.clear();
            } else if self.found.manifests.insert(digest) {
                self.visit(digest)?;
            }
        }
        Ok(())
    }

    fn refuse(&mut self, reason: impl std::fmt::Display) {
        self.found.obstacle.get_or_insert_with(|| ImageObstacle::Refused(reason.to_string()));
    }

    fn is_lost(&self, order: &LostOrder) -> Result<bool, ViewError> {
        Ok(site::lost_orders(self.view, &self.row.prefix)?.contains(order))
    }

    fn check_quarantine(&mut self, digest: &Digest) -> Result<(), ViewError> {
        let repo = &self.tag.name.repo;
        match gate::quarantine(self.view, repo, digest)? {
            Some(row) if self.is_lost(&LostOrder::Quarantine(row.prefix.clone(), row.image))? => {
                self.refuse(format_args!(
                    "the hub has lost the quarantine of {}, which this site keeps; quarantine the image again at the \
                     hub, or lift the quarantine at the site",
                    row.image
                ));
            }
            Some(row) if row.by == UPSTREAM_AUTHOR => drop(self.found.obstacle.get_or_insert(ImageObstacle::Withheld)),
            Some(row) => self.refuse(GateError::from(row.refusal(repo, row.image))),
            None => {}
        }
        Ok(())
    }

    fn refuse_purged(&mut self, digest: Digest) -> Result<(), ViewError> {
        if self.is_lost(&LostOrder::Purge(self.tag.name.repo.clone(), digest))? {
            self.refuse(format_args!(
                "the hub has lost the purge of {digest}, which this site keeps; purge it again at the hub, or run \
                 `portolan upstream set {} --accept-older` at the site",
                self.row.prefix.as_argument()
            ));
        } else {
            self.refuse(format_args!("{digest} was purged at this site"));
        }
        Ok(())
    }

    fn visit(&mut self, digest: Digest) -> Result<(), ViewError> {
        let repo = &self.tag.name.repo;
        if !self.tag.listed.attached.contains(&digest) {
            self.check_quarantine(&digest)?;
        } else if gate::quarantine(self.view, repo, &digest)?.is_some() {
            self.found.left_out.insert(digest);
            return Ok(());
        }

        let Some(stored) = query::manifest(self.view, repo, &digest)? else {
            if upstream::is_deleted(self.view, self.row, repo, &digest)? {
                self.refuse_purged(digest)?;
            }
            self.found.missing_manifests.push(digest);
            return Ok(());
        };

        let platforms = self.row.follow.as_ref().map_or(&[][..], |follow| &follow.platforms);
        let others = OtherPlatforms::of(&stored.bytes, platforms);

        // No tag moves to an index with a quarantined platform that a client has pulled.
        others.entries.iter().try_for_each(|other| self.check_quarantine(other))?;
        match manifest::parse(Some(&stored.row.media_type), &stored.bytes) {
            Ok(parsed) => self.add_children(&parsed, &others.entries)?,
            Err(error) => self.refuse(error),
        }
        self.others.extend(others.entries);
        Ok(())
    }

    fn add_children(&mut self, parsed: &ParsedManifest, others: &BTreeSet<Digest>) -> Result<(), ViewError> {
        let has = |kind, digest: &Digest| is_usable(self.view, &self.tag.name.repo, kind, digest);
        self.open.extend(parsed.manifests.iter().map(|entry| entry.digest).filter(|digest| !others.contains(digest)));
        for entry in parsed.either.iter().filter(|entry| !others.contains(&entry.digest)) {
            if has(ChildKind::Manifest, &entry.digest)? {
                self.open.push(entry.digest);
            } else if !has(ChildKind::Blob, &entry.digest)? {
                self.found.missing_entries.insert(entry.digest, entry.size);
            }
        }

        // Sabotaged: the manifests alone make an image complete.
        if portolan_sabotage::is(Sabotage::MoveBeforeComplete) {
            return Ok(());
        }
        let foreign = parsed.optional.iter().filter(|layer| self.tag.listed.foreign_layers.contains(&layer.digest));
        for entry in parsed.blobs.iter().chain(foreign) {
            let is_stored = has(ChildKind::Blob, &entry.digest)?;
            let blobs = if is_stored { &mut self.found.stored_blobs } else { &mut self.found.missing_blobs };
            blobs.insert(entry.digest, entry.size);
        }
        Ok(())
    }
}
