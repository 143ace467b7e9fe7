//! Orders, lifts and lists quarantines. The pull enforces them, and so does the apply for tags.

use crate::admin::{GateEdit, commit, invalid};
use crate::report::{AffectedImage, QuarantineChange, QuarantineReport, QuarantinesReport};
use crate::signatures::resolve;
use portolan_meta::deletion::{ManifestState, ages, all_repos_below, hold_names};
use portolan_meta::gate::{self, GateChange, QuarantineRow};
use portolan_meta::level::SIGNING;
use portolan_meta::limits::QUARANTINED_PLATFORMS;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::query;
use portolan_meta::row::{ChildKind, ManifestPlace};
use portolan_meta::short_name::other_name;
use portolan_meta::site::sites;
use portolan_meta::upstream::{is_stored, upstream_of, upstreams};
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, Reference, RepoName, manifest};
use portolan_registry_base::error::{GateError, RegistryError};
use portolan_registry_base::image::ImageRef;
use portolan_registry_base::remaining::RemainingCopies;
use portolan_registry_base::state::{Staleness, StateServices};
use portolan_registry_upstreams::Upstreams;
use portolan_units::time::rfc3339;
use std::collections::BTreeSet;
use std::sync::Arc;

const MAX_REASON_BYTES: usize = 512;
/// Number of repositories that an error offers for a mistyped one.
const NAMED_HOLDERS: usize = 5;
/// Maximum number of listed images, of tags of each, and of digests per page.
const MAX_LISTED: usize = 1_000;

pub struct Quarantines {
    state: StateServices,
    upstreams: Arc<Upstreams>,
}

impl Quarantines {
    pub(crate) fn new(state: &StateServices, upstreams: &Arc<Upstreams>) -> Self {
        Self { state: state.clone(), upstreams: Arc::clone(upstreams) }
    }

    /// Returns one page of the quarantines whose prefixes are selected.
    pub async fn list(
        &self,
        is_listed: &(dyn Fn(&RepoPrefix) -> bool + Sync),
        after: Option<&Digest>,
    ) -> Result<(QuarantinesReport, Option<Staleness>), RegistryError> {
        let stale = self.state.reader.confirm().await?;
        Ok((self.state.reader.local().read(|view| page_of(view, is_listed, after.copied()))?, stale))
    }

    /// Quarantines an image below a prefix, and waits for all nodes. A digest need not exist yet. `readable` has the
    /// prefixes whose images the answer may name.
    pub async fn order(
        &self,
        (image, prefix): (&ImageRef, &RepoPrefix),
        reason: &str,
        readable: Vec<RepoPrefix>,
        edit: GateEdit,
    ) -> Result<QuarantineChange, RegistryError> {
        if reason.trim().is_empty() || reason.len() > MAX_REASON_BYTES {
            return Err(invalid(format_args!("give a reason in one line of up to {MAX_REASON_BYTES} bytes")));
        }
        self.fetch_uncached_tag(image).await?;

        let digest = self.digest_of(image, prefix).await?;
        let state = self.state.reader.local();
        let is_in_repository = state.read(|view| is_stored(view, &image.repo, ChildKind::Manifest, &digest))?;
        if !is_in_repository {
            let repo = image.repo.clone();
            let prefix = prefix.clone();
            let readable = readable.clone();
            let search = move || state.read(|view| mistake(view, (&repo, &digest), &prefix, &readable));
            if let Some(reason) = self.state.long_reads.run(search).await?? {
                return Err(invalid(reason));
            }
        }
        let platforms = self.state.reader.local().read(|view| all_platforms(view, &image.repo, &digest))?;
        if platforms.len() > QUARANTINED_PLATFORMS {
            let what = "platforms in a quarantined index".to_owned();
            return Err(RegistryError::TooMany { what, limit: QUARANTINED_PLATFORMS });
        }

        let row = QuarantineRow {
            prefix: prefix.clone(),
            repo: image.repo.clone(),
            image: digest,
            platforms,
            reason: reason.to_owned(),
            by: edit.by.clone(),
            at_ms: self.state.reader.now_ms(),
        };
        let change = self.finish(row.clone(), GateChange::Quarantine(row.clone()), edit).await?;

        let state = self.state.reader.local();
        let search = move || state.read(|view| uncovered_copies(view, &row, &readable, is_in_repository));
        Ok(QuarantineChange { remaining: self.state.long_reads.run(search).await??, ..change })
    }

    /// Lifts a quarantine, and waits for all nodes.
    pub async fn lift(
        &self,
        (image, prefix): (&ImageRef, &RepoPrefix),
        edit: GateEdit,
    ) -> Result<QuarantineChange, RegistryError> {
        let digest = self.digest_of(image, prefix).await?;
        let mut rows = self.state.reader.local().read(|view| gate::quarantines_of(view, &digest))?;
        rows.retain(|row| row.prefix.covers(&image.repo));
        let Some(row) = rows.iter().find(|row| row.prefix == *prefix && row.image == digest) else {
            let advice = rows.first().map_or("see `portolan image quarantined`".to_owned(), |row| {
                let prefix = row.prefix.as_argument();
                format!("lift the one that covers it: {}@{} with --prefix {prefix}", image.repo, row.image)
            });
            let prefix = prefix.as_str();
            return Err(GateError::Unknown(format!(
                "{digest} has no quarantine of its own below {prefix:?}; {advice}"
            ))
            .into());
        };
        self.finish(row.clone(), GateChange::Lift { prefix: prefix.clone(), image: digest }, edit).await
    }

    async fn digest_of(&self, image: &ImageRef, prefix: &RepoPrefix) -> Result<Digest, RegistryError> {
        if !prefix.covers(&image.repo) {
            return Err(invalid(format_args!("the prefix {:?} does not contain {}", prefix.as_str(), image.repo)));
        }
        let state = self.state.reader.at_level(SIGNING, "quarantines").await?;
        match image.reference {
            Reference::Digest(digest) => Ok(digest),
            Reference::Tag(_) => state.read(|view| resolve(view, image)),
        }
    }

    /// An advisory may name a tag that no client has pulled through the cache yet. A dry run needs its digest too, and
    /// fills the cache only as a lookup of the tag would.
    async fn fetch_uncached_tag(&self, image: &ImageRef) -> Result<(), RegistryError> {
        if let Reference::Tag(tag) = &image.reference
            && let Some(upstream) = self.upstreams.of(&image.repo)?
            && self.state.reader.linearizable().await?.read(|view| query::tag(view, &image.repo, tag))?.is_none()
        {
            Box::pin(upstream.stored_root(&image.repo, &image.reference)).await?;
        }
        Ok(())
    }

    /// The change comes first, because the search for the images may take long.
    async fn finish(
        &self,
        row: QuarantineRow,
        change: GateChange,
        edit: GateEdit,
    ) -> Result<QuarantineChange, RegistryError> {
        let mut unconfirmed = Vec::new();
        if !edit.is_dry_run {
            commit(&self.state, change, edit).await?;
            unconfirmed = self.state.fence.wait_for_all().await?;
        }
        let state = self.state.reader.local();
        let quarantine = QuarantineReport::from(&row);
        let covers_cache = state.read(upstreams)?.iter().any(|one| !one.migrates && one.prefix.overlaps(&row.prefix));
        let read = move |view: &dyn View| Ok::<_, ViewError>((affected(view, &row)?, sites(view, &row.prefix)?.len()));
        let (mut images, sites) = self.state.long_reads.run(move || state.read(read)).await??;
        let truncated = images.len() > MAX_LISTED;
        images.truncate(MAX_LISTED);
        Ok(QuarantineChange {
            quarantine,
            images,
            truncated,
            unconfirmed,
            sites,
            covers_cache,
            remaining: RemainingCopies::default(),
        })
    }
}

/// The copies that clients can pull although the quarantine is in force. A client that only knows a digest must not learn
/// from their number whether unreadable repositories have it.
fn uncovered_copies(
    view: &dyn View,
    row: &QuarantineRow,
    readable: &[RepoPrefix],
    is_in_repository: bool,
) -> Result<RemainingCopies, ViewError> {
    RemainingCopies::find(view, &row.image, &row.platforms, readable, |name, digest, state| {
        let is_hidden = !is_in_repository && !readable.iter().any(|prefix| prefix.covers(name));

        // A cache refuses an image under its short and its long name, whichever has the quarantine.
        let mut is_covered = false;
        for name in [name].into_iter().chain(&other_name(view, name)?) {
            is_covered |= row.prefix.covers(name) || gate::quarantine(view, name, digest)?.is_some();
        }
        Ok(is_hidden || is_covered || state == ManifestState::Trashed)
    })
}

/// Returns the image that the client means, if a quarantine would cover nothing: it has given the image ID of
/// `docker images`, or mistyped the repository.
fn mistake(
    view: &dyn View,
    (named, digest): (&RepoName, &Digest),
    prefix: &RepoPrefix,
    readable: &[RepoPrefix],
) -> Result<Option<String>, ViewError> {
    let (is_known, mut found) = (query::repo(view, named)?.is_some() || upstream_of(view, named)?.is_some(), None);
    let mut holders = BTreeSet::new();
    for entry in [prefix].into_iter().chain(readable).flat_map(|below| all_repos_below(view, below, None)) {
        let (name, repo) = entry?;
        let has_image = query::manifest_row(view, repo.id, digest)?.is_some();
        if has_image && prefix.covers(&name) {
            return Ok(None);
        }
        if has_image && !is_known {
            // The name may have had a host before it.
            if named.as_str().ends_with(&format!("/{name}")) || holders.len() < NAMED_HOLDERS {
                holders.insert(format!("{name}@{digest}"));
            }
        } else if let Some(image) = query::parents(view, ChildKind::Blob, digest, repo.id, 1)?.first() {
            found.get_or_insert_with(|| {
                format!("{digest} is an image ID or a layer, not a manifest; give {name}@{image}")
            });
        }
    }
    if !holders.is_empty() {
        found = Some(format!("the repository {named} does not exist; give {}", Vec::from_iter(holders).join(" or ")));
    }
    Ok(found)
}

/// The platforms of an index, also those that a cache has not fetched yet.
fn all_platforms(view: &dyn View, name: &RepoName, index: &Digest) -> Result<Vec<Digest>, ViewError> {
    let Some(repo) = query::repo(view, name)? else { return Ok(Vec::new()) };
    let mut platforms = gate::platforms(view, repo.id, index)?;
    if let Some(stored) = query::manifest_in(view, repo.id, index)?
        && let Ok(parsed) = manifest::parse(Some(&stored.row.media_type), &stored.bytes)
    {
        platforms.extend(parsed.manifests.iter().map(|entry| entry.digest));
    }
    Ok(Vec::from_iter(platforms))
}

/// Only listed rows fill the page, so that neither its length nor its cursor reveals the others. The rows of one digest
/// stay together.
fn page_of(
    view: &dyn View,
    is_listed: &dyn Fn(&RepoPrefix) -> bool,
    mut after: Option<Digest>,
) -> Result<QuarantinesReport, ViewError> {
    let mut quarantines: Vec<QuarantineReport> = Vec::new();
    loop {
        let (rows, last_read) = gate::quarantines(view, after.as_ref(), MAX_LISTED)?;
        for row in rows.iter().filter(|row| is_listed(&row.prefix)) {
            let last_listed = quarantines.last().map(|last| last.digest);
            if quarantines.len() >= MAX_LISTED && last_listed != Some(row.image) {
                return Ok(QuarantinesReport { quarantines, next: last_listed });
            }
            quarantines.push(row.into());
        }
        if last_read.is_none() {
            return Ok(QuarantinesReport { quarantines, next: None });
        }
        after = last_read;
    }
}

/// Returns the image in each repository, its platforms where they have tags, and other indexes that list one of these.
fn affected(view: &dyn View, row: &QuarantineRow) -> Result<Vec<AffectedImage>, ViewError> {
    let mut found = Vec::new();
    for entry in all_repos_below(view, &row.prefix, None) {
        let (name, repo) = entry?;
        let mut digests = BTreeSet::new();
        for digest in row.platforms.iter().chain([&row.image]) {
            if query::manifest_row(view, repo.id, digest)?.is_some() {
                let parents = query::parents(view, ChildKind::Manifest, digest, repo.id, MAX_LISTED)?;
                let is_alone = parents.is_empty() || !query::tags_of(view, repo.id, digest, 1)?.is_empty();
                digests.extend(parents.into_iter().chain((is_alone || *digest == row.image).then_some(*digest)));
            }
        }
        for digest in digests {
            found.extend(describe(view, &name, &ManifestPlace { repo: repo.id, digest })?);
        }
        if found.len() > MAX_LISTED {
            break;
        }
    }
    Ok(found)
}

fn describe(view: &dyn View, name: &RepoName, place: &ManifestPlace) -> Result<Option<AffectedImage>, ViewError> {
    let Some(row) = query::manifest_row(view, place.repo, &place.digest)? else { return Ok(None) };
    let pulled_ms = ages(view, place, &row)?.pulled_ms;
    Ok(Some(AffectedImage {
        repository: name.to_string(),
        digest: place.digest,
        tags: query::tags_of(view, place.repo, &place.digest, MAX_LISTED)?
            .iter()
            .map(|(tag, _)| tag.to_string())
            .collect(),
        pulled_at: (pulled_ms > 0).then(|| rfc3339(pulled_ms)),
        holds: hold_names(view, place, query::clock_ms(view)?)?,
    }))
}
