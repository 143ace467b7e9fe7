//! What a hub records: revisions, purges, and the reports of its sites.

use super::tx::{ApplyTransaction, refused};
use portolan_meta::access::principal;
use portolan_meta::decisions::is_purged_by_name;
use portolan_meta::deletion::{protection_time_ms, stored_manifest};
use portolan_meta::events::{EVENTS_PER_TRIM, EventRow, EventType};
use portolan_meta::family::Family;
use portolan_meta::id::{PrincipalId, RepoId};
use portolan_meta::level::{DOWNSTREAMS, FLEETS, KEPT_LAYERS, SITE_RESIDENCY, SITES, level};
use portolan_meta::limits::DECISION_KEPT_MS;
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::policy::RepoPrefix;
use portolan_meta::query::{self, list};
use portolan_meta::row::ManifestPlace;
use portolan_meta::site::{
    self, ChangeRow, ChangedSubjects, HubCommand, ITEMS_PER_CHANGE, PrefixRevisions, PurgedBlobRow, PurgedRow,
    REPORTS_PER_COMMAND, Revision, SHARED_MS, SITES_PER_PRINCIPAL, SiteRow, SiteStatement, residency,
};
use portolan_meta::upstream::is_cached;
use portolan_meta::view::ViewError;
use portolan_oci::{Digest, RepoName, Tag, media_type};
use portolan_sabotage::Sabotage;
use std::collections::BTreeSet;

/// The delay of a report moves the start of its follower, so starts within this time have no order.
const REPORT_DELAY_MS: u64 = 2_000;

/// Gives a repository a new revision, if an event changes its inventory.
pub(super) fn note_event(tx: &mut ApplyTransaction<'_>, event: &EventRow) -> Result<(), ViewError> {
    let (Some(repo), SITES..) = (&event.repo, level(tx.view())?) else { return Ok(()) };
    if let Some(quarantine) = &event.quarantine {
        return revise_orders(tx, &quarantine.prefix);
    }

    let mut purge = None;
    let is_change = match (event.kind, event.digest) {
        (EventType::ImagePushed | EventType::ArtifactAttached | EventType::ManifestPushed, Some(digest)) => {
            purge = ends_purge(tx, repo, digest)?.then_some(digest);
            purge.is_some() || event.kind != EventType::ManifestPushed
        }
        (EventType::TagDeleted, _) => !portolan_sabotage::is(Sabotage::SkipRevision),
        (EventType::ManifestDeleted, _) => event.subject.is_some(),
        _ => false,
    };

    if is_change {
        // An attestation of BuildKit belongs to its index, not to its subject.
        let image = event.subject.filter(|_| event.artifact_type.as_deref() != Some(media_type::BUILD_ATTESTATION));
        let revision = revise_images(tx, repo, ChangedSubjects { tag: event.tag.clone(), image, purge })?;
        if let Some(tag) = &event.tag {
            tx.set(site::move_key(repo, tag), event.digest.map(|_| &revision));
        }
    }
    Ok(())
}

/// Whether sites may have to readmit a pushed manifest. Of a purge before level 4, only the decision exists.
fn ends_purge(tx: &mut ApplyTransaction<'_>, repo: &RepoName, digest: Digest) -> Result<bool, ViewError> {
    Ok(forget_purge(tx, repo, &digest)? || level(tx.view())? >= FLEETS && is_purged_by_name(tx.view(), repo, digest)?)
}

/// A client has pushed a non-distributable layer after its manifest. In a cache, all layers arrive late.
pub(super) fn note_late_layer(tx: &mut ApplyTransaction<'_>, manifest: &ManifestPlace) -> Result<(), ViewError> {
    if level(tx.view())? >= FLEETS
        && let Some(repo) = query::repo_name(tx.view(), manifest.repo)?
        && !is_cached(tx.view(), &repo)?
    {
        revise_images(tx, &repo, ChangedSubjects { image: Some(manifest.digest), ..ChangedSubjects::default() })?;
    }
    Ok(())
}

/// A client has written a tag of a migration again, with the same image. That is no move, but downstreams get the tag
/// from now on.
pub(super) fn note_adopted_tag(tx: &mut ApplyTransaction<'_>, repo: RepoId, tag: &Tag) -> Result<(), ViewError> {
    if level(tx.view())? >= DOWNSTREAMS
        && let Some(repo) = query::repo_name(tx.view(), repo)?
    {
        let revision =
            revise_images(tx, &repo, ChangedSubjects { tag: Some(tag.clone()), ..ChangedSubjects::default() })?;
        tx.set(site::move_key(&repo, tag), Some(&revision));
    }
    Ok(())
}

pub(super) fn revise_images(
    tx: &mut ApplyTransaction<'_>,
    repo: &RepoName,
    subjects: ChangedSubjects,
) -> Result<Revision, ViewError> {
    let (revision, previous) = revise(tx, &repo.into(), |row| &mut row.images)?;
    if level(tx.view())? >= FLEETS {
        let row = ChangeRow { revision, repo: repo.clone(), subjects, previous };
        tx.put(Family::Sys, site::change_key(revision), &row);
    }
    Ok(revision)
}

/// Announces that a manifest is purged, or that it no longer is.
pub(super) fn revise_purge(
    tx: &mut ApplyTransaction<'_>,
    repo: &RepoName,
    digest: Digest,
) -> Result<Revision, ViewError> {
    revise_images(tx, repo, ChangedSubjects { purge: Some(digest), ..ChangedSubjects::default() })
}

/// Makes the sites that overlap a prefix read the quarantines and the purged blobs again.
fn revise_orders(tx: &mut ApplyTransaction<'_>, prefix: &RepoPrefix) -> Result<(), ViewError> {
    let (revision, _) = revise(tx, prefix, |row| &mut row.quarantines_within)?;
    let row = PrefixRevisions { own_quarantines: revision, ..site::revisions(tx.view(), prefix)? };
    tx.put(Family::Sys, site::revisions_key(prefix), &row);
    Ok(())
}

/// Makes the sites that overlap a prefix read its `never-outside` again, which an inventory lists with the quarantines.
pub(super) fn revise_residency(tx: &mut ApplyTransaction<'_>, prefix: &RepoPrefix) -> Result<(), ViewError> {
    if level(tx.view())? >= SITE_RESIDENCY {
        revise_orders(tx, prefix)?;
        let revision = site::revisions(tx.view(), prefix)?.own_quarantines;
        tx.put(Family::Sys, residency::revision_key(prefix), &revision);
    }
    Ok(())
}

/// Makes the sites read the `never-outside` settings that exist already.
pub(super) fn announce_residency(tx: &mut ApplyTransaction<'_>) -> Result<(), ViewError> {
    let all = RepoPrefix::default();
    if !residency::published_rules(tx.view(), &all)?.0.is_empty() {
        revise_orders(tx, &all)?;
    }
    Ok(())
}

/// Writes the next revision to a prefix, and to those above it. Returns it with the replaced ones.
fn revise(
    tx: &mut ApplyTransaction<'_>,
    prefix: &RepoPrefix,
    field: fn(&mut PrefixRevisions) -> &mut Revision,
) -> Result<(Revision, Vec<Revision>), ViewError> {
    let all = site::revisions(tx.view(), &RepoPrefix::default())?;
    let next = all.images.max(all.quarantines_within).next(tx.now_ms);
    let mut replaced = Vec::new();
    for above in prefix.with_ancestors() {
        let mut row = site::revisions(tx.view(), &above)?;
        replaced.push(std::mem::replace(field(&mut row), next));
        tx.put(Family::Sys, site::revisions_key(&above), &row);
    }
    Ok((next, replaced))
}

/// Removes the oldest changes, up to a time. A purge has changes without events, so there may be more of these.
pub(super) fn trim_changes(tx: &mut ApplyTransaction<'_>, until_ms: u64) -> Result<(), ViewError> {
    let limit = EVENTS_PER_TRIM + EVENTS_PER_TRIM / 2;
    let oldest = list(tx.view(), Family::Sys, site::CHANGES, None, limit, |_, row: ChangeRow| Some(row.revision))?;
    for revision in oldest.into_iter().take_while(|revision| revision.at_ms() <= until_ms) {
        tx.delete(Family::Sys, site::change_key(revision));
    }
    Ok(())
}

/// The first purge of a manifest decides about `is_from_hub`.
pub(super) fn note_purge(
    tx: &mut ApplyTransaction<'_>,
    repo: &RepoName,
    digest: Digest,
    is_from_hub: bool,
) -> Result<(), ViewError> {
    if level(tx.view())? >= SITES && site::purged(tx.view(), repo, &digest)?.is_none() {
        let row = PurgedRow { digest, revision: revise_purge(tx, repo, digest)?, is_from_hub };
        tx.put(Family::Sys, site::purged_key(repo, &digest), &row);
    }
    Ok(())
}

/// Returns whether a purge was recorded.
pub(super) fn forget_purge(tx: &mut ApplyTransaction<'_>, repo: &RepoName, digest: &Digest) -> Result<bool, ViewError> {
    let is_recorded = site::purged(tx.view(), repo, digest)?.is_some();
    if is_recorded {
        tx.delete(Family::Sys, site::purged_key(repo, digest));
    }
    Ok(is_recorded)
}

/// Records blobs of images that were purged from `repos`, for the sites of a prefix. `is_from_hub`: they count as removed,
/// also if other repositories of this cluster have them.
pub(super) fn note_purged_blobs(
    tx: &mut ApplyTransaction<'_>,
    prefix: &RepoPrefix,
    repos: &BTreeSet<RepoName>,
    blobs: &[Digest],
    is_from_hub: bool,
) -> Result<(), ViewError> {
    let mut concerned = Vec::new();
    for digest in blobs.iter().take(ITEMS_PER_CHANGE) {
        let known = site::purged_blob(tx.view(), digest)?;
        let is_removed = is_from_hub
            || known.as_ref().is_some_and(|row| row.is_removed)
            || query::blob(tx.view(), digest)?.is_none();
        let repos = known.as_ref().map_or_else(|| repos.clone(), |row| &row.repos | repos);
        let mut prefixes = known.map(|row| row.prefixes).unwrap_or_default();
        prefixes.insert(prefix.clone());

        concerned.extend(prefixes.iter().filter(|_| is_removed).cloned());
        let row = PurgedBlobRow { digest: *digest, prefixes, repos, is_removed, at_ms: tx.now_ms };
        tx.put(Family::Sys, site::purged_blob_key(digest), &row);
    }
    revise_orders_of(tx, &concerned)
}

/// Ends the purge of a blob for the sites of one prefix, or for all.
pub(super) fn forget_purged_blob(
    tx: &mut ApplyTransaction<'_>,
    digest: &Digest,
    only: Option<&RepoPrefix>,
) -> Result<(), ViewError> {
    let Some(mut row) = site::purged_blob(tx.view(), digest)? else { return Ok(()) };
    if row.is_removed {
        revise_orders_of(tx, &Vec::from_iter(row.prefixes.iter().cloned()))?;
    }
    row.prefixes.retain(|prefix| only.is_some_and(|only| only != prefix));
    tx.set(site::purged_blob_key(digest), Some(&row).filter(|row| !row.prefixes.is_empty()));
    Ok(())
}

/// Revises the longest prefix that contains all of these, which bounds the rows of an apply.
fn revise_orders_of(tx: &mut ApplyTransaction<'_>, prefixes: &[RepoPrefix]) -> Result<(), ViewError> {
    let mut ancestors = prefixes.first().map(RepoPrefix::with_ancestors).unwrap_or_default().into_iter();
    let common = ancestors.rfind(|above| prefixes.iter().all(|prefix| above.contains(prefix)));
    common.map_or(Ok(()), |common| revise_orders(tx, &common))
}

/// Keys are digests, so each purge checks other rows, and outdated ones never become the majority.
fn remove_outdated_blobs(tx: &mut ApplyTransaction<'_>, blobs: &[Digest]) -> Result<(), ViewError> {
    let from = blobs.first().map(site::purged_blob_key);
    let count = 4 * blobs.len().min(ITEMS_PER_CHANGE);
    let now_ms = protection_time_ms(tx.view(), tx.now_ms)?;
    for row in
        list(tx.view(), Family::Sys, site::PURGED_BLOBS, from.as_deref(), count, |_, row: PurgedBlobRow| Some(row))?
    {
        if row.at_ms + DECISION_KEPT_MS <= now_ms {
            tx.delete(Family::Sys, site::purged_blob_key(&row.digest));
        }
    }
    Ok(())
}

pub(super) fn change(tx: &mut ApplyTransaction<'_>, command: &HubCommand) -> Result<Outcome, ViewError> {
    match command {
        HubCommand::Record(all) => all.iter().take(REPORTS_PER_COMMAND).try_for_each(|report| record(tx, report))?,
        HubCommand::Remove(principal) => remove_sites(tx, *principal)?,
        // The record of its decision does the rest.
        HubCommand::PurgeAbsent { repo, digest } => {
            let Some(repo) = query::repo(tx.view(), repo)? else { return refused(Refusal::UnknownRepo) };
            if stored_manifest(tx.view(), &ManifestPlace { repo: repo.id, digest: *digest })?.is_some() {
                return refused(Refusal::Upstream("the image was pushed again meanwhile; repeat the purge".to_owned()));
            }
        }
        HubCommand::PurgeBlobs { repo, blobs } => {
            remove_outdated_blobs(tx, blobs)?;
            note_purged_blobs(tx, &repo.into(), &[repo.clone()].into(), blobs, false)?;
        }
    }
    Ok(Outcome::Done)
}

fn record(tx: &mut ApplyTransaction<'_>, report: &SiteStatement) -> Result<(), ViewError> {
    let owner = report.name.principal;
    let now_ms = tx.now_ms;
    let mut last = if level(tx.view())? >= FLEETS { report.clone() } else { report.clone().for_level_4() };
    let regions = std::mem::take(&mut last.regions);
    let kept_layers = std::mem::take(&mut last.kept_layers);
    let mut row = SiteRow {
        newest: last.follower,
        last,
        seen_ms: now_ms,
        failing_ms: None,
        replaced_ms: [0; 2],
        returned_ms: None,
        is_shared: false,
    };

    match site::site(tx.view(), &report.name)? {
        Some(known) if is_overtaken(&row.last, &known) => return Ok(()),
        Some(known) => continue_row(&mut row, &known),
        None if principal(tx.view(), owner)?.is_none() || !site::has_room(tx.view(), owner)? => return Ok(()),
        None => tx.put(Family::Sys, site::COUNT.to_vec(), &(site::count(tx.view())? + 1)),
    }

    row.failing_ms = (report.error.is_some() || row.is_shared).then(|| row.failing_ms.unwrap_or(now_ms));
    tx.put(Family::Sys, site::report_key(&report.name), &row);
    if level(tx.view())? >= SITE_RESIDENCY {
        tx.set(residency::regions_key(&report.name), Some(&regions).filter(|regions| !regions.is_empty()));
    }
    if level(tx.view())? >= KEPT_LAYERS {
        tx.set(site::kept_layers_key(&report.name), Some(&kept_layers).filter(|layers| !layers.is_empty()));
    }
    Ok(())
}

/// Each node collects reports for some seconds. So the last one before a restart may arrive after the first one since.
fn is_overtaken(report: &SiteStatement, known: &SiteRow) -> bool {
    let followers = report.follower.zip(known.last.follower);
    followers.is_some_and(|(new, old)| new.id != old.id && new.reported_ms < old.reported_ms.min(known.seen_ms))
}

/// Takes over what earlier reports have shown, and notes a change of the sender.
fn continue_row(row: &mut SiteRow, known: &SiteRow) {
    let now_ms = row.seen_ms;
    row.returned_ms = known.returned_ms;
    row.is_shared = known.is_shared;

    // One return may be the last report of a node that has lost its task to another node of the site.
    let followers = row.last.follower.zip(known.last.follower);
    if followers.is_some_and(|(new, old)| new.id != old.id && new.began_ms < old.began_ms) {
        row.is_shared |= known.returned_ms.is_some_and(|returned_ms| returned_ms + SHARED_MS > now_ms);
        row.returned_ms = Some(now_ms);
    }

    // A replaced follower cannot write. So one that carries out a later change has a state of its own.
    if let Some((own, newest)) = row.last.follower.zip(known.newest)
        && own.id != newest.id
        && own.began_ms + REPORT_DELAY_MS < newest.began_ms
    {
        row.newest = Some(newest);
        row.is_shared |= !row.last.is_busy && row.last.done.is_some_and(|done| done.revision.at_ms() > newest.began_ms);
    }

    let is_same_cluster = known.last.cluster == row.last.cluster;
    row.replaced_ms = if is_same_cluster { known.replaced_ms } else { [known.replaced_ms[1], now_ms] };
    row.failing_ms = known.failing_ms.filter(|_| is_same_cluster || row.is_shared);
}

pub(super) fn remove_sites(tx: &mut ApplyTransaction<'_>, principal: PrincipalId) -> Result<(), ViewError> {
    tx.delete_below(&residency::regions_keys(principal), SITES_PER_PRINCIPAL)?;
    tx.delete_below(&site::kept_layers_keys(principal), SITES_PER_PRINCIPAL)?;
    let removed = tx.delete_below(&site::report_keys(principal), SITES_PER_PRINCIPAL)?;
    if removed > 0 {
        tx.put(Family::Sys, site::COUNT.to_vec(), &site::count(tx.view())?.saturating_sub(removed));
    }
    Ok(())
}
