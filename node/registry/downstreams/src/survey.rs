//! Counts what a downstream gets, and what it does not get.

use crate::report::SelectedRepository;
use crate::selection::TagSelection;
use portolan_meta::deletion::{hold_names, holds_in};
use portolan_meta::manifest_tree::manifests_in;
use portolan_meta::row::{ChildKind, ManifestPlace};
use portolan_meta::view::ViewError;
use portolan_meta::{gate, query, upstream};
use portolan_oci::{Digest, RepoName};
use std::collections::BTreeSet;

const ROWS_PER_READ: usize = 1_024;

pub(crate) fn count_tags(selection: TagSelection<'_>) -> Result<u64, ViewError> {
    selection
        .repos(None)
        .map(|entry| entry.and_then(|(name, repo)| Ok(selection.tags(&name, repo)?.len() as u64)))
        .sum()
}

/// Counts the images that have no tag, and are no part of another image. Among them are signatures that are kept
/// in another repository than their image.
pub(crate) fn count_untagged(selection: TagSelection<'_>) -> Result<u64, ViewError> {
    let mut count = 0;
    for entry in selection.repos(None) {
        let (name, repo) = entry?;
        if upstream::is_cached(selection.view, &name)? {
            continue;
        }

        let mut page = manifests_in(selection.view, repo, None, ROWS_PER_READ)?;
        while let Some((last, _)) = page.last() {
            for (digest, row) in &page {
                let subject =
                    row.subject.map(|subject| query::manifest_row(selection.view, repo, &subject)).transpose()?;
                let is_untagged = subject.flatten().is_none()
                    && query::tags_of(selection.view, repo, digest, 1)?.is_empty()
                    && query::parents(selection.view, ChildKind::Manifest, digest, repo, 1)?.is_empty();
                count += u64::from(is_untagged);
            }
            page = manifests_in(selection.view, repo, Some(last), ROWS_PER_READ)?;
        }
    }
    Ok(count)
}

/// Lists the images that have a hold, but no tag. Deployments pin their digests, and no tag takes them to the
/// downstream. A downstream that selects only some tags is not meant to get every image, so it has none.
pub(crate) fn held_without_tag(selection: TagSelection<'_>) -> Result<Vec<(RepoName, Digest)>, ViewError> {
    if selection.row.tags.is_some() {
        return Ok(Vec::new());
    }

    let view = selection.view;
    let now_ms = query::clock_ms(view)?;
    let mut found = Vec::new();
    for entry in selection.repos(None) {
        let (name, repo) = entry?;
        if upstream::is_cached(view, &name)? {
            continue;
        }

        let mut held = BTreeSet::new();
        let mut page = holds_in(view, repo, None, ROWS_PER_READ)?;
        while let Some(last) = page.last().map(|(digest, hold, _)| (*digest, hold.clone())) {
            held.extend(page.iter().map(|(digest, ..)| *digest));
            page = holds_in(view, repo, Some(&last), ROWS_PER_READ)?;
        }

        for digest in held {
            let is_needed = query::tags_of(view, repo, &digest, 1)?.is_empty()
                && query::manifest_row(view, repo, &digest)?.is_some()
                && !hold_names(view, &ManifestPlace { repo, digest }, now_ms)?.is_empty()
                && gate::quarantine_within(view, &name, &digest)?.is_none();
            found.extend(is_needed.then(|| (name.clone(), digest)));
        }
    }
    Ok(found)
}

/// Describes the repositories with a selected tag.
pub(crate) fn repositories(selection: TagSelection<'_>) -> Result<Vec<SelectedRepository>, ViewError> {
    let mut listed = Vec::new();
    for entry in selection.repos(None) {
        let (name, repo) = entry?;
        let tags = selection.tags(&name, repo)?;
        if tags.is_empty() {
            continue;
        }

        let mut blobs = BTreeSet::new();
        for image in tags.iter().map(|(_, row)| row.digest).collect::<BTreeSet<_>>() {
            blobs.extend(selection.plan(&name, image)?.manifests.into_iter().flat_map(|manifest| manifest.blobs));
        }
        let sizes = blobs.iter().map(|blob| Ok(query::blob(selection.view, blob)?.map_or(0, |row| row.size)));
        listed.push(SelectedRepository {
            name: name.to_string(),
            destination: format!(
                "{}/{}",
                selection.row.connection.host(),
                selection.row.remote_name(&name).unwrap_or_default()
            ),
            tags: tags.len() as u64,
            bytes: sizes.sum::<Result<_, ViewError>>()?,
            error: selection.refusal(&name)?,
        });
    }
    Ok(listed)
}
