//! Records the results of scans. A proposer may have read any earlier state, so an outdated result changes nothing.

use super::deletion::trash;
use super::level::has_revision;
use super::tx::{ApplyTransaction, refused, too_many};
use super::{manifest, scanned};
use bytes::Bytes;
use portolan_meta::command::{ManifestBytes, PutManifest};
use portolan_meta::deletion::holds;
use portolan_meta::family::Family;
use portolan_meta::gate::TagEvidence;
use portolan_meta::limits::{SCAN_BATCH, SCAN_EXCEPTIONS};
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::query;
use portolan_meta::row::{Child, ChildKind, ManifestPlace, TrashRow};
use portolan_meta::scan::{
    self, ExceptionName, ExceptionRow, FINDINGS, FailureRow, IMAGE, MatchRow, PACKAGES, REQUEST, SbomRow, ScanCommand,
    ScanDatabase, ScanEvent, ScanRow, ScanSettingsRow, ScanTarget, image_key,
};
use portolan_meta::view::ViewError;
use portolan_oci::{Digest, media_type};
use std::collections::BTreeMap;

type Applied = Result<Outcome, ViewError>;

const OUTDATED: Applied = Ok(Outcome::Refused(Refusal::ScanOutdated));

pub(super) fn change(tx: &mut ApplyTransaction<'_>, command: &ScanCommand) -> Applied {
    match command {
        ScanCommand::SetSettings { settings, expected } => {
            let known = scan::settings(tx.view())?.map(|row| row.revision);
            if !has_revision(tx.view(), *expected, known)? {
                return OUTDATED;
            }
            let row = settings.clone().map(|row| ScanSettingsRow { revision: tx.index, ..row });
            tx.set(scan::SETTINGS.to_vec(), row.as_ref());
        }
        ScanCommand::SetScanner(row) => tx.set(scan::scanner_key(tx.proposer), row.as_ref()),
        ScanCommand::Request(targets) => {
            for target in targets.iter().take(SCAN_BATCH) {
                let Some(row) = row_of(tx, target)? else { continue };
                store(tx, &ScanRow { failure: None, requested_ms: tx.now_ms, ..row });
                tx.put(Family::Sys, image_key(REQUEST, &target.image), target);
            }
        }
        ScanCommand::RecordSbom { target, seen, sbom, packages, repo } => {
            let row = row_of(tx, target)?.filter(|row| row.sbom.as_ref().map(|sbom| sbom.blob) == *seen);
            let Some((row, repo)) = row.zip(query::repo(tx.view(), repo)?) else { return OUTDATED };
            store(tx, &ScanRow { sbom: Some(sbom.clone()), failure: None, changed: tx.index, ..row });
            tx.put_raw(Family::Sys, image_key(PACKAGES, &target.image), packages.to_vec());
            tx.delete(Family::Sys, image_key(REQUEST, &target.image));
            return attach(tx, &ManifestPlace { repo: repo.id, digest: target.image });
        }
        ScanCommand::Attach { repo, image } => return attach(tx, &ManifestPlace { repo: *repo, digest: *image }),
        ScanCommand::RecordTitles(titles) => {
            for (id, title) in titles.iter().take(SCAN_BATCH) {
                if tx.view().get(Family::Sys, &scan::title_key(id))?.is_none() {
                    tx.put(Family::Sys, scan::title_key(id), title);
                }
            }
        }
        ScanCommand::RecordFindings { image, report, findings } => return record_findings(tx, image, report, findings),
        ScanCommand::Confirm { images, database, as_of } => return confirm(tx, images, *database, *as_of),
        ScanCommand::RecordFailure { target, failure, as_of } => {
            let Some(row) = row_of(tx, target)?.filter(|row| row.changed <= *as_of) else { return OUTDATED };
            store(tx, &ScanRow { failure: Some(FailureRow { at_ms: tx.now_ms, ..failure.clone() }), ..row });
            tx.delete(Family::Sys, image_key(REQUEST, &target.image));
            if failure.attempts == 1 {
                scanned::announce_all(tx, target, &ScanEvent::Failed(failure.error.clone()))?;
            }
        }
        ScanCommand::SetException { name, row, expected } => return set_exception(tx, name, row.as_ref(), *expected),
    }
    Ok(Outcome::Done)
}

/// Returns the row of an image or an empty one, unless no repository has the image.
fn row_of(tx: &ApplyTransaction<'_>, target: &ScanTarget) -> Result<Option<ScanRow>, ViewError> {
    let empty = ScanRow { target: *target, sbom: None, report: None, failure: None, requested_ms: 0, changed: 0 };
    let exists = !scan::repos_of(tx.view(), target, 1)?.is_empty();
    Ok(exists.then_some(scan::image(tx.view(), &target.image)?.unwrap_or(empty)))
}

fn store(tx: &mut ApplyTransaction<'_>, row: &ScanRow) {
    tx.put(Family::Sys, image_key(IMAGE, &row.target.image), row);
}

/// Unlike a push, this works in a cache, waits for no copies, and cannot outlive a purge of the image.
fn attach(tx: &mut ApplyTransaction<'_>, place: &ManifestPlace) -> Applied {
    let (view, repo) = (tx.view(), place.repo);
    let name = query::manifest_row(view, repo, &place.digest)?.and(query::repo_name(view, repo)?);
    let (Some(name), Some(ScanRow { sbom: Some(sbom), report, .. })) = (name, scan::image(view, &place.digest)?) else {
        return OUTDATED;
    };
    let blobs = [sbom.config(), (sbom.blob, sbom.size)];
    let SbomRow { blob, referrer, manifest, replaced, .. } = sbom;
    for (digest, _) in &blobs {
        tx.pin(digest, repo, 1)?;
    }
    let put = PutManifest {
        repo: name,
        digest: referrer,
        media_type: media_type::OCI_MANIFEST.to_owned(),
        size: manifest.len() as u64,
        bytes: ManifestBytes::Inline(manifest),
        children: blobs.map(|(digest, size)| Child { digest, size, kind: ChildKind::Blob }).into(),
        subject: Some(place.digest),
        artifact_type: Some(media_type::CYCLONEDX.to_owned()),
        annotations: BTreeMap::new(),
        tags: Vec::new(),
        by: String::new(),
        absent: Vec::new(),
        groups: 0,
        is_durable: true,
        condition: None,
        evidence: TagEvidence::default(),
    };
    let outcome = manifest::put(tx, &put)?;
    for digest in replaced {
        remove_replaced(tx, &ManifestPlace { repo, digest })?;
    }
    if let Some(report) = report.filter(|report| report.sbom == blob) {
        scanned::announce(tx, place, &report.event())?;
    }
    Ok(outcome)
}

/// Moves an earlier SBOM to the trash, unless a client has given it a tag, an index or a hold of its own.
fn remove_replaced(tx: &mut ApplyTransaction<'_>, place: &ManifestPlace) -> Result<(), ViewError> {
    let (view, ManifestPlace { repo, digest }) = (tx.view(), place);
    let Some(row) = query::manifest_row(view, *repo, digest)? else { return Ok(()) };
    let is_needed = !query::tags_of(view, *repo, digest, 1)?.is_empty()
        || !query::parents(view, ChildKind::Manifest, digest, *repo, 1)?.is_empty()
        || !holds(view, place)?.is_empty();
    let due = TrashRow { at_ms: tx.now_ms, until_ms: tx.now_ms, by: String::new(), rule: String::new(), revision: 0 };
    if is_needed { Ok(()) } else { trash::trash_manifest(tx, place, &row, &due) }
}

fn record_findings(tx: &mut ApplyTransaction<'_>, image: &Digest, report: &MatchRow, findings: &Bytes) -> Applied {
    let is_current = scan::current_database(tx.view())? == Some(report.database.digest);
    let is_wanted = |row: &ScanRow| {
        let known = row.report.as_ref().map(|old| (old.sbom, old.database));
        row.sbom.as_ref().is_some_and(|sbom| sbom.blob == report.sbom)
            && known.is_none_or(|known| is_current && known != (report.sbom, report.database))
    };
    let Some(row) = scan::image(tx.view(), image)?.filter(is_wanted) else { return OUTDATED };
    let is_same = tx.view().get(Family::Sys, &image_key(FINDINGS, image))?.as_ref() == Some(findings);
    let revision = row
        .report
        .as_ref()
        .filter(|old| is_same && old.unchecked == report.unchecked)
        .map_or(tx.index, |old| old.revision);
    let (target, stored) = (row.target, MatchRow { at_ms: tx.now_ms, revision, ..report.clone() });
    store(tx, &ScanRow { report: Some(stored), failure: None, changed: tx.index, ..row });
    tx.put_raw(Family::Sys, image_key(FINDINGS, image), findings.to_vec());
    scanned::announce_all(tx, &target, &report.event()).map(|()| Outcome::Done)
}

fn confirm(tx: &mut ApplyTransaction<'_>, images: &[Digest], database: ScanDatabase, as_of: u64) -> Applied {
    if scan::current_database(tx.view())? != Some(database.digest) {
        return OUTDATED;
    }
    for image in images.iter().take(SCAN_BATCH) {
        let Some(row) = scan::image(tx.view(), image)?.filter(|row| row.changed <= as_of) else { continue };
        let report = row.report.clone().map(|old| MatchRow { database, at_ms: tx.now_ms, ..old });
        // A failure to read the layers again stays visible.
        let failure = row.failure.clone().filter(|failure| failure.conditions.1.is_none());
        store(tx, &ScanRow { report, failure, ..row });
    }
    Ok(Outcome::Done)
}

fn set_exception(
    tx: &mut ApplyTransaction<'_>,
    name: &ExceptionName,
    row: Option<&ExceptionRow>,
    expected: Option<u64>,
) -> Applied {
    let known = scan::exception(tx.view(), name)?.map(|row| row.revision);
    if expected.is_some() && expected != known {
        return OUTDATED;
    }
    if known.is_none() && row.is_some() && scan::exceptions(tx.view(), SCAN_EXCEPTIONS)?.len() == SCAN_EXCEPTIONS {
        return refused(too_many("exceptions", SCAN_EXCEPTIONS));
    }
    let row = row.map(|row| ExceptionRow { revision: tx.index, ..row.clone() });
    tx.set(scan::exception_key(name), row.as_ref());
    Ok(Outcome::Done)
}
