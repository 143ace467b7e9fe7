//! The changes with which a site follows its hub.

use super::tx::{ApplyTransaction, refused, too_many};
use super::{delete, gate, hub, tag};
use portolan_meta::command::{Command, DeletionCommand};
use portolan_meta::events::EventCause;
use portolan_meta::family::Family;
use portolan_meta::gate::{GateChange, GateCommand, QuarantineRow, quarantines_of};
use portolan_meta::immutable::immutable;
use portolan_meta::level::{FLEETS, LOST_ORDERS, SITE_RESIDENCY, level};
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::policy::RepoPrefix;
use portolan_meta::query;
use portolan_meta::row::ManifestPlace;
use portolan_meta::site::residency::{self, SiteResidency};
use portolan_meta::site::{
    self, ChangedSubjects, FollowChange, FollowProgress, FollowedMove, ITEMS_PER_CHANGE, LostOrder, OriginAges,
    PulledImage, ResidencyRules,
};
use portolan_meta::upstream::{self, UPSTREAM_AUTHOR, UpstreamRow};
use portolan_meta::view::ViewError;
use portolan_oci::{Digest, RepoName};

fn replaced() -> Result<Outcome, ViewError> {
    refused(Refusal::Upstream("the site has begun to follow its hub anew".to_owned()))
}

pub(super) fn begin(tx: &mut ApplyTransaction<'_>, row: &UpstreamRow, revision: u64) -> Result<Outcome, ViewError> {
    if row.revision != revision || row.follow.is_none() || row.is_ending {
        return replaced();
    }
    let progress = FollowProgress { run: tx.index, ..site::progress(tx.view(), &row.prefix)? };
    tx.put(Family::Sys, site::progress_key(&row.prefix), &progress);
    Ok(Outcome::Revised(tx.index))
}

/// Forgets how new the images of a site are, and ends its follower.
pub(super) fn accept_older_source(tx: &mut ApplyTransaction<'_>, row: &UpstreamRow) -> Result<Outcome, ViewError> {
    let known = site::progress(tx.view(), &row.prefix)?;
    if row.follow.is_some() {
        let mut progress = FollowProgress { run: 0, origins: OriginAges::default(), ..known };
        if level(tx.view())? >= LOST_ORDERS {
            // Only a complete inventory shows which orders the hub lacks.
            progress.done = None;
            tx.delete(Family::Sys, site::lost_orders_key(&row.prefix));
        }
        tx.put(Family::Sys, site::progress_key(&row.prefix), &progress);
    }
    Ok(Outcome::Done)
}

/// Records whether the site at a prefix respects `never-outside`. `None` if the prefix is no site from now on.
pub(super) fn note_settings(
    tx: &mut ApplyTransaction<'_>,
    prefix: &RepoPrefix,
    is_respected: Option<bool>,
) -> Result<(), ViewError> {
    if level(tx.view())? < SITE_RESIDENCY {
        return Ok(());
    }

    let known = residency::of_site(tx.view(), prefix)?;
    let row = is_respected.map(|is_respected| SiteResidency { is_respected, ..known });
    tx.set(residency::site_key(prefix), row.as_ref());
    if row.is_none() {
        tx.delete(Family::Sys, site::lost_orders_key(prefix));
    }
    Ok(())
}

pub(super) fn change(
    tx: &mut ApplyTransaction<'_>,
    row: &UpstreamRow,
    run: u64,
    change: &FollowChange,
) -> Result<Outcome, ViewError> {
    if site::progress(tx.view(), &row.prefix)?.run != run {
        return replaced();
    }
    tx.cause = EventCause::Upstream;
    match change {
        FollowChange::Record(progress) => {
            let origins = if level(tx.view())? >= FLEETS { progress.origins.clone() } else { OriginAges::default() };
            tx.put(Family::Sys, site::progress_key(&row.prefix), &FollowProgress { origins, ..progress.clone() });
        }
        FollowChange::Quarantine(row) => {
            return change_quarantine(tx, &row.prefix, &row.image, GateChange::Quarantine(row.clone()));
        }
        FollowChange::Lift { prefix, image } => {
            return change_quarantine(tx, prefix, image, GateChange::Lift { prefix: prefix.clone(), image: *image });
        }
        FollowChange::Bar { repo, digests } => {
            // An inventory of this cluster lists purges with their repositories.
            tx.repo_or_new(repo)?;
            digests.iter().take(ITEMS_PER_CHANGE).try_for_each(|digest| hub::note_purge(tx, repo, *digest, true))?;
        }
        FollowChange::Readmit { repo, digests } => readmit(tx, repo, digests)?,
        FollowChange::Move(moves) => return move_tags(tx, moves),
        FollowChange::DeleteTag { repo, tag } => return delete::tag(tx, repo, tag, UPSTREAM_AUTHOR),
        FollowChange::DeleteManifest { repo, digest } => return delete::manifest(tx, repo, digest, 0, UPSTREAM_AUTHOR),
        FollowChange::ConfirmPulls(images) => {
            for image in images.iter().take(ITEMS_PER_CHANGE) {
                tx.delete(Family::Sys, site::pulled_key(&row.prefix, image));
            }
        }
        FollowChange::BarBlobs { .. } | FollowChange::ReadmitBlobs(_) if level(tx.view())? < FLEETS => {
            return refused(Refusal::LevelTooLow { required: FLEETS, now: level(tx.view())? });
        }
        FollowChange::BarBlobs { repos, blobs } => hub::note_purged_blobs(tx, &row.prefix, repos, blobs, true)?,
        FollowChange::ReadmitBlobs(blobs) => {
            for digest in blobs.iter().take(ITEMS_PER_CHANGE) {
                hub::forget_purged_blob(tx, digest, Some(&row.prefix))?;
            }
        }
        FollowChange::MarkLost(orders) | FollowChange::UnmarkLost(orders) => {
            let is_lost = matches!(change, FollowChange::MarkLost(_));
            return crate::level::from(tx, LOST_ORDERS, |tx| mark_orders(tx, &row.prefix, orders, is_lost));
        }
        FollowChange::SetResidency(rules) => {
            return crate::level::from(tx, SITE_RESIDENCY, |tx| set_residency(tx, &row.prefix, rules));
        }
    }
    Ok(Outcome::Done)
}

fn mark_orders(
    tx: &mut ApplyTransaction<'_>,
    prefix: &RepoPrefix,
    orders: &[LostOrder],
    is_lost: bool,
) -> Result<Outcome, ViewError> {
    let mut lost = site::lost_orders(tx.view(), prefix)?;
    if is_lost {
        lost.extend(orders.iter().cloned());
    } else {
        lost.retain(|order| !orders.contains(order));
    }

    tx.set(site::lost_orders_key(prefix), Some(&lost).filter(|lost| !lost.is_empty()));
    Ok(Outcome::Done)
}

fn set_residency(
    tx: &mut ApplyTransaction<'_>,
    prefix: &RepoPrefix,
    rules: &ResidencyRules,
) -> Result<Outcome, ViewError> {
    let row = SiteResidency { rules: rules.clone(), ..residency::of_site(tx.view(), prefix)? };
    tx.put(Family::Sys, residency::site_key(prefix), &row);
    hub::revise_residency(tx, prefix)?;

    if row.is_respected {
        compare_again(tx, prefix)?;
    }
    Ok(Outcome::Done)
}

fn change_quarantine(
    tx: &mut ApplyTransaction<'_>,
    prefix: &RepoPrefix,
    image: &Digest,
    change: GateChange,
) -> Result<Outcome, ViewError> {
    let is_own = |row: &QuarantineRow| row.prefix == *prefix && row.image == *image && row.by != UPSTREAM_AUTHOR;
    if quarantines_of(tx.view(), image)?.iter().any(is_own) {
        return Ok(Outcome::Done);
    }
    gate::change(tx, &GateCommand { change, expected: None, by: UPSTREAM_AUTHOR.to_owned() })
}

fn readmit(tx: &mut ApplyTransaction<'_>, name: &RepoName, digests: &[Digest]) -> Result<(), ViewError> {
    let repo = tx.repo_or_new(name)?;
    let has_log = level(tx.view())? >= FLEETS;
    for digest in digests.iter().take(ITEMS_PER_CHANGE) {
        hub::forget_purge(tx, name, digest)?;
        tx.delete(Family::Sys, upstream::deleted_key(repo.id, digest));
        if has_log {
            hub::revise_purge(tx, name, *digest)?;
        }
    }

    if !has_log {
        hub::revise_images(tx, name, ChangedSubjects::default())?;
    }
    Ok(())
}

/// A refusal discards the moves before it.
fn move_tags(tx: &mut ApplyTransaction<'_>, moves: &[FollowedMove]) -> Result<Outcome, ViewError> {
    if moves.len() > ITEMS_PER_CHANGE {
        return refused(too_many("tags in a release", ITEMS_PER_CHANGE));
    }
    for FollowedMove { repo: name, tag, digest, evidence } in moves {
        let Some(repo) = query::repo(tx.view(), name)? else { return refused(Refusal::UnknownRepo) };
        if query::manifest_row(tx.view(), repo.id, digest)?.is_none() {
            return refused(Refusal::UnknownManifest);
        }
        let tags = std::slice::from_ref(tag);
        let fixed = immutable(tx.view(), (name, repo.id), tags, digest)?;
        if let Some(refusal) = fixed.or(gate::objection(tx.view(), (name, digest), tags, evidence)?) {
            return refused(refusal);
        }
        tag::point(tx, repo.id, tag, Some(digest), UPSTREAM_AUTHOR)?;
    }
    Ok(Outcome::Done)
}

/// Records what a successful command means for the hubs of this cluster.
pub(super) fn note_command(tx: &mut ApplyTransaction<'_>, command: &Command) -> Result<(), ViewError> {
    match command {
        Command::DeleteTag { repo, by, .. } | Command::DeleteManifest { repo, by, .. } if by != UPSTREAM_AUTHOR => {
            compare_again(tx, &repo.into())
        }
        Command::Gate(command) => match &command.change {
            GateChange::Quarantine(QuarantineRow { prefix, .. }) | GateChange::Lift { prefix, .. } => {
                compare_again(tx, prefix)
            }
            _ => Ok(()),
        },
        Command::Deletion(command) => match &**command {
            DeletionCommand::Restore { repo, .. } => compare_again(tx, &repo.into()),
            DeletionCommand::RecordPulls { pulled, .. } if upstream::revision(tx.view())?.is_some() => {
                pulled.iter().try_for_each(|place| note_pull(tx, place))
            }
            _ => Ok(()),
        },
        _ => Ok(()),
    }
}

/// After a change by a client of the site, its cursor no longer says what it has.
pub(super) fn compare_again(tx: &mut ApplyTransaction<'_>, changed: &RepoPrefix) -> Result<(), ViewError> {
    for row in upstream::upstreams(tx.view())? {
        if row.follow.is_some() && row.prefix.overlaps(changed) {
            let progress = FollowProgress { run: 0, done: None, ..site::progress(tx.view(), &row.prefix)? };
            tx.put(Family::Sys, site::progress_key(&row.prefix), &progress);
        }
    }
    Ok(())
}

/// Nodes report each image about once a day. The row lasts through restarts while the site is offline.
fn note_pull(tx: &mut ApplyTransaction<'_>, place: &ManifestPlace) -> Result<(), ViewError> {
    if let Some(repo) = query::repo_name(tx.view(), place.repo)?
        && let Some(row) = upstream::upstream_of(tx.view(), &repo)?.filter(|row| row.follow.is_some())
    {
        let image = PulledImage { repo, digest: place.digest };
        tx.put(Family::Sys, site::pulled_key(&row.prefix, &image), &image);
    }
    Ok(())
}
