//! Builds the state of a new cluster from a backup, and evaluates it. Everything here blocks.

use crate::commands::backup::archive::ArchiveFrames;
use crate::commands::backup::error::BackupError;
use bytes::Bytes;
use portolan_backup::StoredBlob;
use portolan_cli::commands::formatting::now_ms;
use portolan_consensus::{ReplayEnd, replay};
use portolan_meta::codec::{encode, encode_proposal};
use portolan_meta::command::{Command, Proposal, ProposalKey};
use portolan_meta::deletion::{gc, is_referenced};
use portolan_meta::family::Family;
use portolan_meta::gate::quarantine;
use portolan_meta::id::{NodeId, RepoId};
use portolan_meta::key::{self, split_number};
use portolan_meta::level::{NEWEST, level};
use portolan_meta::manifest_tree::blobs_below;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::query;
use portolan_meta::row::{BlobState, Child, ChildKind, GcPauseRow, GcRow};
use portolan_meta::upstream;
use portolan_meta::view::{RowWrite, View, ViewError, Writes};
use portolan_meta_archive::ArchiveFrame;
use portolan_oci::{Digest, RepoName, Tag};
use portolan_registry::ImageSearch;
use portolan_store::{StateDatabase, StoreConfig};
use std::collections::BTreeSet;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

/// Rows in one write or read.
const ROWS: usize = 1_000;
/// Manifests and rows that are read to name the images of missing blobs.
const SEARCH_STEPS: usize = 1 << 20;
/// Manifests that are examined for one blob.
const MANIFESTS_ABOVE: usize = 256;
/// Longer than any trial.
const TRIAL_PAUSE_MS: u64 = 24 * 3_600_000;

/// An image that a trial pulls.
pub(super) struct SampledImage {
    pub(super) repo: RepoName,
    pub(super) tag: Tag,
    pub(super) digest: Digest,
    /// The blobs below the manifest that its repository has.
    pub(super) blobs: Vec<Digest>,
}

/// Writes the rows of a stored state into a new database.
///
/// # Errors
/// The state is damaged, or the disk failed.
pub(crate) fn write_rows(folder: &Path, content: impl Read) -> Result<Arc<StateDatabase>, BackupError> {
    let state = StateDatabase::open(folder, &StoreConfig::default())?;
    let mut batch = Writes::default();
    for frame in ArchiveFrames::new(content) {
        if let ArchiveFrame::Row { family, key, value } = frame? {
            batch.rows.push(RowWrite::Put(family, key.into(), value.into()));
        }
        if batch.rows.len() >= ROWS {
            state.write(&batch, &[])?;
            batch.rows.clear();
        }
    }
    state.write(&batch, &[])?;
    Ok(state)
}

/// Applies stored log entries after an index, up to a time if there is one.
///
/// # Errors
/// An entry is damaged, or the disk failed.
pub(super) fn replay_entries(
    state: &StateDatabase,
    content: impl Read,
    after: u64,
    until_ms: Option<u64>,
) -> Result<ReplayEnd, BackupError> {
    let entries = ArchiveFrames::new(content).filter_map(|frame| match frame {
        Ok(ArchiveFrame::Entry { index, proposal }) if index > after => Some(Ok((index, proposal))),
        Ok(_) => None,
        Err(error) => Some(Err(io::Error::other(error))),
    });
    replay(state, entries, until_ms).map_err(BackupError::Replay)
}

/// Raises the level of a state that comes from before an upgrade. The first start of a new cluster needs the newest
/// one, and no older node can be in it.
///
/// # Errors
/// The state is damaged, or the disk failed.
pub(super) fn raise_level(state: &StateDatabase, end: ReplayEnd) -> Result<ReplayEnd, BackupError> {
    let current = state.read(level)?;
    if current >= NEWEST {
        return Ok(end);
    }
    let raises = (current + 1..=NEWEST).zip(end.index + 1..).map(|(level, index)| {
        // No node has this id, so the proposals of nodes stay distinct.
        let key = ProposalKey { node: NodeId(0), incarnation: 1, sequence: u64::from(level), settled_below: 0 };
        let proposal = Proposal { key, at_ms: end.at_ms, command: Command::RaiseLevel { level } };
        Ok((index, encode_proposal(&proposal).into()))
    });
    replay(state, raises, None).map_err(BackupError::Replay)
}

/// Lets a trial pull exactly the images of the backup: without credentials, without an upstream that moves tags or
/// supplies missing blobs, and without retention rules that delete them meanwhile.
///
/// # Errors
/// The disk failed.
pub(super) fn isolate_trial(state: &StateDatabase) -> Result<(), BackupError> {
    let pause = Some(GcPauseRow { until_ms: now_ms() + TRIAL_PAUSE_MS, by: "trial".to_owned(), reason: String::new() });
    let mut rows = vec![
        RowWrite::Delete(Family::Sys, key::access::SETTINGS.to_vec()),
        RowWrite::Put(Family::Sys, key::deletion::GC.to_vec(), encode(&GcRow { pause, ..state.read(gc)? })),
    ];
    let upstreams = state.read(upstream::upstreams)?;
    rows.extend(upstreams.iter().map(|row| RowWrite::Delete(Family::Sys, upstream::settings_key(&row.prefix))));
    Ok(state.write(&Writes { rows, ..Writes::default() }, &[])?)
}

/// The prefixes whose import is unfinished or repeats.
pub(super) fn active_imports(view: &dyn View) -> Result<Vec<RepoPrefix>, ViewError> {
    let mut prefixes = Vec::new();
    for row in upstream::upstreams(view)? {
        if upstream::import(view, &row.prefix)?.is_some_and(|pass| pass.ended_ms.is_none() || pass.every_ms.is_some()) {
            prefixes.push(row.prefix);
        }
    }
    Ok(prefixes)
}

/// All blobs that an image or an upload needs.
pub(crate) fn needed_blobs(view: &dyn View) -> Result<Vec<StoredBlob>, ViewError> {
    let (mut needed, mut after) = (Vec::new(), None);
    loop {
        let page = query::blobs_after(view, after.as_ref(), ROWS)?;
        let Some((last, _)) = page.last() else { return Ok(needed) };
        after = Some(*last);
        for (digest, row) in page {
            if row.state == BlobState::Live && is_referenced(view, &digest)? {
                needed.push(StoredBlob { digest, size: row.size });
            }
        }
    }
}

/// The blobs of some images.
pub(super) fn blobs_of(view: &dyn View, images: &[SampledImage]) -> Result<Vec<StoredBlob>, ViewError> {
    let digests: BTreeSet<Digest> = images.iter().flat_map(|image| &image.blobs).copied().collect();
    let mut blobs = Vec::new();
    for digest in digests {
        if let Some(row) = query::blob(view, &digest)? {
            blobs.push(StoredBlob { digest, size: row.size });
        }
    }
    Ok(blobs)
}

/// The images that need some blobs, and whether all of them are named.
pub(crate) fn images_with(view: &dyn View, blobs: &[Digest]) -> Result<(Vec<String>, bool), ViewError> {
    let (mut names, mut search) = (BTreeSet::new(), ImageSearch::new(SEARCH_STEPS));
    for blob in blobs {
        if search.is_exhausted() {
            break;
        }
        names.extend(search.of(view, blob, MANIFESTS_ABOVE)?);
    }
    let is_complete = !search.is_truncated() && !search.is_exhausted();
    Ok((names.iter().map(ToString::to_string).collect(), is_complete))
}

/// Number of tags in all repositories.
pub(super) fn count_tags(view: &dyn View) -> Result<usize, ViewError> {
    let mut count = 0;
    for_each_tag(view, |_, _| {
        count += 1;
        Ok(())
    })?;
    Ok(count)
}

/// Selects images at equal distances in the list of all tags. The next tag replaces one that a trial cannot pull.
pub(super) fn sample_images(view: &dyn View, tags: usize, wanted: usize) -> Result<Vec<SampledImage>, ViewError> {
    let positions: BTreeSet<usize> = (0..wanted).map(|number| number * tags / wanted.max(1)).collect();
    let (mut images, mut position) = (Vec::new(), 0);
    for_each_tag(view, |repo, tag| {
        position += 1;
        if images.len() >= positions.range(..position).count() {
            return Ok(());
        }
        let Some(name) = query::repo_name(view, repo)? else { return Ok(()) };
        let Some(row) = query::tag(view, &name, tag)? else { return Ok(()) };
        if quarantine(view, &name, &row.digest)?.is_some() {
            return Ok(());
        }
        let manifest = Child { digest: row.digest, size: 0, kind: ChildKind::Manifest };
        // Images with more blobs than a push checks at once are too large for a sample.
        let Some(listed) = blobs_below(view, repo, &[manifest])? else { return Ok(()) };
        let (is_fetched, mut blobs) = (upstream::upstream_of(view, &name)?.is_some(), Vec::new());
        for blob in listed {
            // A cache stores a manifest before its blobs.
            if !is_fetched || upstream::is_stored(view, &name, ChildKind::Blob, &blob)? {
                blobs.push(blob);
            }
        }
        images.push(SampledImage { repo: name, tag: tag.clone(), digest: row.digest, blobs });
        Ok(())
    })?;
    Ok(images)
}

fn for_each_tag(
    view: &dyn View,
    mut visit: impl FnMut(RepoId, &Tag) -> Result<(), ViewError>,
) -> Result<(), ViewError> {
    let mut after: Option<Bytes> = None;
    loop {
        let page = view.scan(Family::Tags, &[], after.as_deref(), ROWS)?;
        let Some((last, _)) = page.last() else { return Ok(()) };
        after = Some(last.clone());
        for (key, _) in &page {
            let tag = split_number(key)
                .and_then(|(repo, tag)| Some((RepoId(repo), std::str::from_utf8(tag).ok()?.parse::<Tag>().ok()?)));
            if let Some((repo, tag)) = tag {
                visit(repo, &tag)?;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{
        Command, NEWEST, NodeId, Proposal, ProposalKey, ReplayEnd, StateDatabase, StoreConfig, encode_proposal, level,
        raise_level, replay,
    };
    use portolan_meta::level::RELEASED;

    #[test]
    fn a_state_from_before_an_upgrade_gets_the_newest_level() {
        let folder = tempfile::tempdir().unwrap();
        let state = StateDatabase::open(folder.path(), &StoreConfig::default()).unwrap();
        let key = ProposalKey { node: NodeId(1), incarnation: 1, sequence: 1, settled_below: 0 };
        let command = Command::InitCluster { cluster_id: "c".to_owned(), epoch: 0, level: 0 };
        let proposal = encode_proposal(&Proposal { key, at_ms: 5, command });
        let end = replay(&state, [Ok((7, proposal.into()))].into_iter(), None).unwrap();
        assert_eq!((state.read(level).unwrap(), end), (RELEASED, ReplayEnd { index: 7, at_ms: 5 }));
        let raised = raise_level(&state, end).unwrap();
        let expected = ReplayEnd { index: 7 + u64::from(NEWEST - RELEASED), at_ms: 5 };
        assert_eq!((state.read(level).unwrap(), raised), (NEWEST, expected));
        assert_eq!(raise_level(&state, raised).unwrap(), raised, "there is nothing to raise");
    }
}
