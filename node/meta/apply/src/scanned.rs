//! What the applies of other commands do about scans.

use super::events;
use super::tx::ApplyTransaction;
use portolan_meta::continuation::{Continuation, continuation_key};
use portolan_meta::events::{EventRow, EventType};
use portolan_meta::family::Family;
use portolan_meta::id::RepoId;
use portolan_meta::level::{COMPLETE_SCANS, SCANNING, level};
use portolan_meta::row::ManifestPlace;
use portolan_meta::scan::{self, DAY_MS, FINDINGS, IMAGE, PACKAGES, REQUEST, ScanEvent, ScanEvidence, ScanTarget};
use portolan_meta::view::{View, ViewError};
use portolan_meta::{key, query};

/// Maximum number of repositories that get the event of a result in one apply. Below level 5, the others get none.
const ANNOUNCED_REPOS: usize = 1_024;

pub(super) fn announce_all(
    tx: &mut ApplyTransaction<'_>,
    target: &ScanTarget,
    result: &ScanEvent,
) -> Result<(), ViewError> {
    if level(tx.view())? >= COMPLETE_SCANS {
        return announce_after(tx, target, result, None);
    }

    let repos = scan::repos_of(tx.view(), target, ANNOUNCED_REPOS)?;
    repos.into_iter().try_for_each(|repo| announce(tx, &ManifestPlace { repo, digest: target.image }, result))
}

/// Announces a result in the next repositories, and leaves the others to a later apply.
pub(super) fn announce_after(
    tx: &mut ApplyTransaction<'_>,
    target: &ScanTarget,
    result: &ScanEvent,
    mut after: Option<RepoId>,
) -> Result<(), ViewError> {
    for _ in 0..ANNOUNCED_REPOS {
        after = scan::repo_with_config(tx.view(), target, after)?;
        let Some(repo) = after else { break };
        announce(tx, &ManifestPlace { repo, digest: target.image }, result)?;
    }

    if let Some(after) = after {
        let rest = Continuation::ScanEvents { target: *target, result: result.clone(), after };
        tx.put(Family::Sys, continuation_key(tx.index), &rest);
    }
    Ok(())
}

pub(super) fn announce(
    tx: &mut ApplyTransaction<'_>,
    place: &ManifestPlace,
    result: &ScanEvent,
) -> Result<(), ViewError> {
    if query::manifest_row(tx.view(), place.repo, &place.digest)?.is_none() {
        return Ok(());
    }
    let (kind, digest, scan) = (EventType::ScanFinished, Some(place.digest), Some(result.clone()));
    events::record(tx, place.repo, "", EventRow { kind, digest, scan, ..EventRow::default() })
}

/// Records that a manifest was pulled today in a region.
pub(super) fn record_pull(tx: &mut ApplyTransaction<'_>, place: &ManifestPlace, region: &str) -> Result<(), ViewError> {
    let (mut days, today) = (scan::pull_days(tx.view(), place)?, tx.now_ms / DAY_MS);
    if level(tx.view())? >= SCANNING && days.insert(region.to_owned(), today) != Some(today) {
        tx.put(Family::Manifests, key::deletion::pull_days(place), &days);
    }
    Ok(())
}

/// Removes the rows about a manifest that has left a repository permanently. Those of its scan go with the last one.
pub(super) fn forget(tx: &mut ApplyTransaction<'_>, place: &ManifestPlace) -> Result<(), ViewError> {
    if !scan::pull_days(tx.view(), place)?.is_empty() {
        tx.delete(Family::Manifests, key::deletion::pull_days(place));
    }
    if let Some(row) = scan::image(tx.view(), &place.digest)?
        && scan::repos_of(tx.view(), &row.target, 1)?.is_empty()
    {
        for kind in [IMAGE, PACKAGES, FINDINGS, REQUEST] {
            tx.delete(Family::Sys, scan::image_key(kind, &place.digest));
        }
    }
    Ok(())
}

/// Whether the reports have not changed, and the exceptions have neither changed nor ended.
pub(super) fn is_current(view: &dyn View, evidence: &ScanEvidence) -> Result<bool, ViewError> {
    for (image, revision) in &evidence.reports {
        if scan::image(view, image)?.and_then(|row| row.report).is_none_or(|report| report.revision != *revision) {
            return Ok(false);
        }
    }
    let now_ms = query::clock_ms(view)?;
    for (name, revision) in &evidence.exceptions {
        if scan::exception(view, name)?.is_none_or(|row| row.revision != *revision || row.until_ms <= now_ms) {
            return Ok(false);
        }
    }
    Ok(!evidence.reports.is_empty())
}
