//! What a hub records: revisions, purges, and the reports of its sites.

use super::tx::ApplyTransaction;
use portolan_meta::access::principal;
use portolan_meta::events::{EventRow, EventType};
use portolan_meta::family::Family;
use portolan_meta::id::PrincipalId;
use portolan_meta::level::{SITES, level};
use portolan_meta::outcome::Outcome;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::site::{
    self, HubCommand, PrefixRevisions, PurgedRow, REPORTS_PER_COMMAND, Revision, SITES_PER_PRINCIPAL, SiteRow,
    SiteStatement,
};
use portolan_meta::view::ViewError;
use portolan_oci::{Digest, RepoName};
use portolan_sabotage::Sabotage;

/// Gives a repository a new revision, if an event changes its inventory.
pub(super) fn note_event(tx: &mut ApplyTransaction<'_>, event: &EventRow) -> Result<(), ViewError> {
    let (Some(repo), SITES..) = (&event.repo, level(tx.view())?) else { return Ok(()) };
    if let Some(quarantine) = &event.quarantine {
        let revision = revise(tx, &quarantine.prefix, |row| &mut row.quarantines_within)?;
        let row = PrefixRevisions { own_quarantines: revision, ..site::revisions(tx.view(), &quarantine.prefix)? };
        tx.put(Family::Sys, site::revisions_key(&quarantine.prefix), &row);
        return Ok(());
    }
    let is_change = match (event.kind, &event.digest) {
        (EventType::ImagePushed | EventType::ArtifactAttached | EventType::ManifestPushed, Some(digest)) => {
            forget_purge(tx, repo, digest)? || event.kind != EventType::ManifestPushed
        }
        (EventType::TagDeleted, _) => !portolan_sabotage::is(Sabotage::SkipRevision),
        (EventType::ManifestDeleted, _) => event.subject.is_some(),
        _ => false,
    };
    if is_change {
        let revision = revise_images(tx, repo)?;
        if let Some(tag) = &event.tag {
            tx.set(site::move_key(repo, tag), event.digest.map(|_| &revision));
        }
    }
    Ok(())
}

pub(super) fn revise_images(tx: &mut ApplyTransaction<'_>, repo: &RepoName) -> Result<Revision, ViewError> {
    revise(tx, &repo.into(), |row| &mut row.images)
}

/// Writes the next revision to a prefix, and to those above it.
fn revise(
    tx: &mut ApplyTransaction<'_>,
    prefix: &RepoPrefix,
    field: fn(&mut PrefixRevisions) -> &mut Revision,
) -> Result<Revision, ViewError> {
    let all = site::revisions(tx.view(), &RepoPrefix::default())?;
    let next = all.images.max(all.quarantines_within).next(tx.now_ms);
    for above in prefix.with_ancestors() {
        let mut row = site::revisions(tx.view(), &above)?;
        *field(&mut row) = next;
        tx.put(Family::Sys, site::revisions_key(&above), &row);
    }
    Ok(next)
}

/// The first purge of a manifest decides about `is_from_hub`.
pub(super) fn note_purge(
    tx: &mut ApplyTransaction<'_>,
    repo: &RepoName,
    digest: Digest,
    is_from_hub: bool,
) -> Result<(), ViewError> {
    if level(tx.view())? >= SITES && site::purged(tx.view(), repo, &digest)?.is_none() {
        let row = PurgedRow { digest, revision: revise_images(tx, repo)?, is_from_hub };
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

pub(super) fn change(tx: &mut ApplyTransaction<'_>, command: &HubCommand) -> Result<Outcome, ViewError> {
    match command {
        HubCommand::Record(all) => all.iter().take(REPORTS_PER_COMMAND).try_for_each(|report| record(tx, report))?,
        HubCommand::Remove(principal) => remove_sites(tx, *principal)?,
    }
    Ok(Outcome::Done)
}

fn record(tx: &mut ApplyTransaction<'_>, report: &SiteStatement) -> Result<(), ViewError> {
    let (owner, now_ms) = (report.name.principal, tx.now_ms);
    let mut row = SiteRow { last: report.clone(), seen_ms: now_ms, failing_ms: None, replaced_ms: [0; 2] };
    match site::site(tx.view(), &report.name)? {
        Some(known) if known.last.cluster == report.cluster => {
            (row.failing_ms, row.replaced_ms) = (known.failing_ms, known.replaced_ms);
        }
        Some(known) => row.replaced_ms = [known.replaced_ms[1], now_ms],
        None if principal(tx.view(), owner)?.is_none() || !site::has_room(tx.view(), owner)? => return Ok(()),
        None => tx.put(Family::Sys, site::COUNT.to_vec(), &(site::count(tx.view())? + 1)),
    }
    row.failing_ms = report.error.as_ref().map(|_| row.failing_ms.unwrap_or(now_ms));
    tx.put(Family::Sys, site::report_key(&report.name), &row);
    Ok(())
}

pub(super) fn remove_sites(tx: &mut ApplyTransaction<'_>, principal: PrincipalId) -> Result<(), ViewError> {
    let removed = tx.delete_below(&site::report_keys(principal), SITES_PER_PRINCIPAL)?;
    if removed > 0 {
        tx.put(Family::Sys, site::COUNT.to_vec(), &site::count(tx.view())?.saturating_sub(removed));
    }
    Ok(())
}
