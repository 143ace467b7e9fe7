//! The state of the garbage collection, as this node knows it.

use super::clock_view::ClockView;
use super::explain::hold_in_trash;
use super::pending::pending_files;
use super::scan::{pins_page, trash_page};
use crate::gc::recovery_wait::{downtime_wait, recovery_wait};
use crate::gc::{GcPauseReport, GcReport, MissingPullReport, TrashPull, UnfinishedPurge};
use portolan_consensus::StateView;
use portolan_meta::codec;
use portolan_meta::deletion::{self, BlobReference, ExpiredPins, TrashEntry};
use portolan_meta::family::Family;
use portolan_meta::id::NodeId;
use portolan_meta::key;
use portolan_meta::query;
use portolan_meta::row::{GcRow, ManifestPlace, ManifestUseRow};
use portolan_meta::view::{View, ViewError};
use portolan_oci::Digest;
use portolan_units::time::rfc3339;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// Age at which a report of pulls is missing, in milliseconds: three times the interval of the reports.
const MISSING_REPORT_MS: u64 = 30 * 60 * 1_000;
/// Maximum number of images in the list of pulls from the trash.
const PULLS: usize = 20;
/// Maximum number of references that are read to check whether a blob is due.
const REFERENCES: usize = 64;
/// Time after which the count of due blobs ends. There may be millions after an upgrade.
const COUNT_TIME: Duration = Duration::from_secs(1);

/// Facts about the trash and about due content.
#[derive(Debug, Default)]
struct ContentCounts {
    images: u64,
    tags: u64,
    next_expiry_ms: Option<u64>,
    due: u64,
    due_since_ms: Option<u64>,
    /// Images in the trash that were pulled after their deletion, with the time of the pull; the latest first.
    pulls: Vec<(u64, ManifestPlace)>,
}

impl ContentCounts {
    fn add_due(&mut self, since_ms: u64) {
        self.due += 1;
        self.due_since_ms = Some(self.due_since_ms.map_or(since_ms, |earlier| earlier.min(since_ms)));
    }

    fn add_trash(&mut self, view: &dyn View, entry: &TrashEntry, now_ms: u64) -> Result<(), ViewError> {
        let until_ms = entry.row.until_ms;
        if until_ms > now_ms {
            self.next_expiry_ms = Some(self.next_expiry_ms.map_or(until_ms, |next| next.min(until_ms)));
        } else if entry.tag.is_some() || hold_in_trash(view, &entry.manifest)?.is_none() {
            // Without a hold, the next round removes it.
            self.add_due(until_ms);
        }
        if entry.tag.is_some() {
            self.tags += 1;
            return Ok(());
        }
        self.images += 1;
        let uses: Option<ManifestUseRow> = codec::read(view, Family::Manifests, &key::deletion::uses(&entry.manifest))?;
        if let Some(pulled_ms) = uses.map(|uses| uses.pulled_ms).filter(|pulled_ms| *pulled_ms > entry.row.at_ms) {
            self.pulls.push((pulled_ms, entry.manifest));
        }
        Ok(())
    }
}

/// Blocks on disk reads.
pub(super) fn read_status(state: &StateView, now_ms: u64, answering: &BTreeSet<NodeId>) -> Result<GcReport, ViewError> {
    let (ready, gc) = state.read(|view| Ok::<_, ViewError>((deletion::is_ready(view)?, deletion::gc(view)?)))?;
    let mut counts = ContentCounts::default();
    count_trash(state, now_ms, &mut counts)?;
    if ready {
        count_due_blobs(state, now_ms, &mut counts)?;
    }
    let GcRow { since_ms, blobs, bytes, pause, .. } = gc;
    let freed = state.read(|view| deletion::freed_space(view, now_ms))?;
    let pause = pause.filter(|pause| pause.until_ms > now_ms);
    Ok(GcReport {
        ready,
        recovery_wait: state.read(|view| recovery_wait(view, now_ms))?.map(|wait| wait.to_string()),
        downtime_wait: state.read(|view| downtime_wait(view, now_ms))?.map(|wait| wait.to_string()),
        pause: pause.map(|pause| GcPauseReport { until: rfc3339(pause.until_ms), by: pause.by, reason: pause.reason }),
        since: (since_ms > 0).then(|| rfc3339(since_ms)),
        freed_blobs: blobs,
        freed_bytes: bytes,
        freed_day_bytes: freed.day_bytes,
        freed_month_bytes: freed.month_bytes,
        trash_images: counts.images,
        trash_tags: counts.tags,
        next_expiry: counts.next_expiry_ms.map(rfc3339),
        due: counts.due,
        due_since: counts.due_since_ms.map(rfc3339),
        pending_files: pending_files(state, answering, |_| true)?,
        unfinished_purges: unless_damaged(state.read(|view| unfinished_purges(view, now_ms)))?.unwrap_or_default(),
        trash_pulls: state.read(|view| trash_pulls(view, &counts.pulls))?,
        missing_pull_reports: if since_ms == 0 { Vec::new() } else { missing_reports(state, now_ms, since_ms)? },
    })
}

fn count_trash(state: &StateView, now_ms: u64, counts: &mut ContentCounts) -> Result<(), ViewError> {
    let mut after: Option<TrashEntry> = None;
    loop {
        after = state.read(|view| {
            let (entries, next) = trash_page(view, None, after.as_ref())?;
            for entry in &entries {
                unless_damaged(counts.add_trash(view, entry, now_ms))?;
            }
            Ok::<_, ViewError>(next)
        })?;
        counts.pulls.sort_unstable_by_key(|(pulled_ms, _)| Reverse(*pulled_ms));
        counts.pulls.truncate(PULLS);
        if after.is_none() {
            return Ok(());
        }
    }
}

/// Counts the blobs that only expired pins reference.
fn count_due_blobs(state: &StateView, now_ms: u64, counts: &mut ContentCounts) -> Result<(), ViewError> {
    let began = Instant::now();
    let mut after = None;
    while began.elapsed() < COUNT_TIME {
        let next = state.read(|view| {
            let ExpiredPins { blobs, next } = pins_page(&ClockView::new(view, now_ms), after.as_ref())?;
            for blob in blobs {
                if let Some(Some(since_ms)) = unless_damaged(due_since(view, &blob, now_ms))? {
                    counts.add_due(since_ms);
                }
                if began.elapsed() >= COUNT_TIME {
                    break;
                }
            }
            Ok::<_, ViewError>(next)
        })?;
        if next.is_none() {
            break;
        }
        after = next;
    }
    Ok(())
}

/// Returns `None` for content with a damaged row, which must not hide everything else. The rounds log it.
fn unless_damaged<T>(result: Result<T, ViewError>) -> Result<Option<T>, ViewError> {
    match result {
        Ok(found) => Ok(Some(found)),
        Err(ViewError::Corrupt { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

/// The time at which the last pin of a blob expired. `None` if something still needs the blob.
fn due_since(view: &dyn View, blob: &Digest, now_ms: u64) -> Result<Option<u64>, ViewError> {
    let mut since_ms = None;
    for reference in deletion::references(view, blob, REFERENCES)? {
        match reference {
            BlobReference::Pin { until_ms, .. } if until_ms <= now_ms => since_ms = since_ms.max(Some(until_ms)),
            _ => return Ok(None),
        }
    }
    Ok(since_ms)
}

fn unfinished_purges(view: &dyn View, now_ms: u64) -> Result<Vec<UnfinishedPurge>, ViewError> {
    let (nodes, mut found) = (query::nodes(view)?, Vec::new());
    for (image, row) in deletion::unfinished_purges(view, now_ms)? {
        let Some(repo) = query::repo_name(view, image.repo)? else { continue };
        // Others may have been removed since.
        let waiting_for = nodes.iter().filter(|node| row.nodes.contains(&node.id)).map(|node| node.name.clone());
        found.push(UnfinishedPurge {
            image: format!("{repo}@{}", image.digest),
            requested_at: rfc3339(row.requested_ms),
            waiting_for: waiting_for.collect(),
        });
    }
    Ok(found)
}

fn trash_pulls(view: &dyn View, pulls: &[(u64, ManifestPlace)]) -> Result<Vec<TrashPull>, ViewError> {
    let mut found = Vec::new();
    for (pulled_ms, place) in pulls {
        if let Some(repo) = query::repo_name(view, place.repo)? {
            found.push(TrashPull { image: format!("{repo}@{}", place.digest), pulled_at: rfc3339(*pulled_ms) });
        }
    }
    Ok(found)
}

/// The nodes that have not reported their pulls recently. The reports begin with `since_ms`.
fn missing_reports(state: &StateView, now_ms: u64, since_ms: u64) -> Result<Vec<MissingPullReport>, ViewError> {
    let (reported, nodes) =
        state.read(|view| Ok::<_, ViewError>((deletion::reported_pulls(view)?, query::nodes(view)?)))?;
    let is_missing = |reported_ms: u64| now_ms.saturating_sub(reported_ms.max(since_ms)) > MISSING_REPORT_MS;
    let missing = reported.into_iter().filter(|(_, reported_ms)| is_missing(*reported_ms));
    let report = |(id, reported_ms): (NodeId, u64)| MissingPullReport {
        node: nodes.iter().find(|node| node.id == id).map_or_else(|| id.to_string(), |node| node.name.clone()),
        since: (reported_ms > 0).then(|| rfc3339(reported_ms)),
    };
    Ok(missing.map(report).collect())
}
