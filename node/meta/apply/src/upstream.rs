//! Changes of upstreams, and what they fetch.

use super::gate;
use super::keyring::set_sealed;
use super::tx::{ApplyTransaction, refused};
use super::{cache_marks, children, downstream, follow, manifest, tag};
use portolan_meta::cache_gate::{enforced_gates, mark_key};
use portolan_meta::codec::read;
use portolan_meta::command::PutManifest;
use portolan_meta::deletion::repos_below;
use portolan_meta::events::EventCause;
use portolan_meta::family::Family;
use portolan_meta::gate::{GateRefusal, TagEvidence, gates, quarantine_within};
use portolan_meta::immutable::immutable;
use portolan_meta::key;
use portolan_meta::keyring::Sealed;
use portolan_meta::level::{EXCLUSIVE_CHANGES, FLEETS, UPSTREAM_RECORDS, level};
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::policy::RepoPrefix;
use portolan_meta::query;
use portolan_meta::row::{Child, ChildKind};
use portolan_meta::site::{self, FollowProgress};
use portolan_meta::upstream::{
    self, FinishedMigration, FormerSelection, ImportProgress, ImportRow, MAX_UPSTREAMS, PassOmissions, PendingManifest,
    UPSTREAM_AUTHOR, UpstreamChange, UpstreamRow,
};
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, RepoName, Tag};

/// Number of rows of one kind that an apply changes.
const MAX_LISTED: usize = 1_000;
/// Number of finished migrations on record, and of the conflicts that each lists.
const MAX_FINISHED: usize = 16;
/// Number of former selections of a site.
const MAX_FORMER: usize = 32;

fn conflict(reason: impl Into<String>) -> Result<Outcome, ViewError> {
    refused(Refusal::Upstream(reason.into()))
}

pub(super) fn change(
    tx: &mut ApplyTransaction<'_>,
    prefix: &RepoPrefix,
    change: &UpstreamChange,
) -> Result<Outcome, ViewError> {
    let known: Option<UpstreamRow> = read(tx.view(), Family::Sys, &upstream::settings_key(prefix))?;
    match (change, known) {
        (UpstreamChange::Set { row, credentials, expected, respects_residency }, known) => {
            if crate::level::is_outdated(tx.view(), *expected, known.as_ref().map_or(0, |known| known.revision))? {
                return refused(Refusal::RevisionChanged);
            }
            return set(tx, row, credentials.as_ref(), *respects_residency, known);
        }
        (_, None) => return conflict("the upstream has been removed"),
        (UpstreamChange::SetTrouble { revision, error }, Some(row)) => {
            if row.revision == *revision {
                store(tx, &UpstreamRow { trouble: error.clone().map(|error| (tx.now_ms, error)), ..row });
            }
        }
        (UpstreamChange::End, Some(row)) if row.migrates => {
            store_import(tx, prefix, ImportRow { is_last: true, began_ms: tx.now_ms, ..ImportRow::default() });
        }
        (UpstreamChange::End, Some(row)) => {
            cancel_import(tx, prefix)?;
            forget_progress(tx, &row);
            store(tx, &UpstreamRow { is_ending: true, ..row });
        }
        (UpstreamChange::Remove { force }, Some(row)) => return remove(tx, &row, *force),
        (UpstreamChange::Follow { repo, tag, revision, to, evidence }, Some(row)) => {
            if bypasses_gate(tx.view(), (repo, tag), to.as_ref())? {
                return refused(Refusal::Gate(GateRefusal::Outdated));
            }
            return follow(tx, &row, (repo, tag, *revision), to.as_ref(), evidence.as_ref());
        }
        (UpstreamChange::Settle(manifests), _) => {
            for (repo, digest) in manifests.iter().take(MAX_LISTED) {
                if upstream::missing_children(tx.view(), prefix, repo, digest)?.is_empty() {
                    tx.delete(Family::Sys, upstream::pending_key(prefix, repo, digest));
                }
            }
        }
        (UpstreamChange::BeginFollowing { revision }, Some(row)) => return follow::begin(tx, &row, *revision),
        (UpstreamChange::Following { run, change }, Some(row)) => return follow::change(tx, &row, *run, change),
        (UpstreamChange::AcceptOlderSource, Some(row)) => {
            return crate::level::from(tx, FLEETS, |tx| follow::accept_older_source(tx, &row));
        }
        (UpstreamChange::StageImportList { part, lines }, _) => return stage_import_list(tx, prefix, *part, lines),
        (UpstreamChange::ReplaceImport { parts, every_ms, revision, expected }, _) => {
            return replace_import(tx, prefix, (*parts, *every_ms, *revision), *expected);
        }
        (UpstreamChange::CancelImport, _) => cancel_import(tx, prefix)?,
        (UpstreamChange::SetImportList { part, lines }, Some(row)) => {
            widen_scope(tx, &row, lines)?;
            tx.put(Family::Sys, [upstream::list_keys(prefix), vec![*part]].concat(), lines);
        }
        (UpstreamChange::BeginPass { revision, .. } | UpstreamChange::RecordPass { revision, .. }, _)
            if upstream::import(tx.view(), prefix)?.unwrap_or_default().revision != *revision =>
        {
            return conflict("the import has been changed meanwhile; retry");
        }
        (UpstreamChange::BeginPass { every_ms, .. }, _) => {
            store_import(tx, prefix, ImportRow { every_ms: *every_ms, began_ms: tx.now_ms, ..ImportRow::default() });
        }
        (UpstreamChange::RecordPass { step, is_done, .. }, Some(row)) => {
            return record_pass(tx, &row, step.clone(), *is_done);
        }
    }
    Ok(Outcome::Done)
}

fn set(
    tx: &mut ApplyTransaction<'_>,
    row: &UpstreamRow,
    credentials: Option<&Sealed>,
    respects_residency: bool,
    known: Option<UpstreamRow>,
) -> Result<Outcome, ViewError> {
    if let Some(reason) = objection(tx.view(), row)? {
        return conflict(reason);
    }
    // A pass proves nothing about other names or another registry. At a site, it would move single tags of a release.
    let has_other_source = known.as_ref().is_some_and(|old| {
        (&old.origin, &old.namespace, &old.only, old.migrates) != (&row.origin, &row.namespace, &row.only, row.migrates)
    });
    if has_other_source || row.follow.is_some() {
        cancel_import(tx, &row.prefix)?;
    }
    let selection = |row: &UpstreamRow| row.follow.as_ref().map(|follow| (row.only.clone(), follow.tags.clone()));
    if row.follow.is_some() && known.as_ref().is_some_and(|old| selection(old) != selection(row)) {
        downstream::note_further_tags(tx, &row.prefix)?;
    }
    let has_same_hub = |old: &UpstreamRow| (&old.origin, &old.namespace) == (&row.origin, &row.namespace);
    match &known {
        // It compares everything again, but keeps serving its own sites.
        Some(old) if row.follow.is_some() && has_same_hub(old) => {
            let progress = FollowProgress { run: 0, hub: None, done: None, ..site::progress(tx.view(), &row.prefix)? };
            tx.put(Family::Sys, site::progress_key(&row.prefix), &progress);
        }
        Some(old) => {
            let origins = site::progress(tx.view(), &row.prefix)?.origins;
            forget_progress(tx, old);
            if row.follow.is_some() && !origins.hubs.is_empty() {
                tx.put(Family::Sys, site::progress_key(&row.prefix), &FollowProgress { origins, ..Default::default() });
            }
        }
        None => {}
    }

    follow::note_settings(tx, &row.prefix, row.follow.is_some().then_some(respects_residency))?;

    let mut row = row.clone();
    let former = known.as_ref().map(|old| former_selections(old, &row, tx.now_ms)).unwrap_or_default();
    match &mut row.follow {
        Some(follow) if level(tx.view())? >= FLEETS => follow.former = former,
        Some(follow) => (follow.platforms, follow.former) = Default::default(),
        None => {}
    }
    set_sealed(tx, &upstream::credential_name(&row.prefix), credentials);
    store(tx, &UpstreamRow { id: known.map_or(tx.index, |known| known.id), revision: tx.index, ..row });
    Ok(Outcome::Done)
}

/// The selections whose tags a site still keeps after a change of its settings.
fn former_selections(old: &UpstreamRow, new: &UpstreamRow, now_ms: u64) -> Vec<FormerSelection> {
    let Some(before) = &old.follow else { return Vec::new() };
    let Some(after) = &new.follow else { return Vec::new() };

    let mut all = before.former.clone();
    all.push(FormerSelection { only: old.only.clone(), tags: before.tags.clone(), ended_ms: now_ms });

    let is_current = |former: &FormerSelection| former.only == new.only && former.tags == after.tags;
    all.retain(|former| !is_current(former) && former.ended_ms + new.keep_ms > now_ms);

    // Selecting everything in place of the two oldest ones errs toward keeping.
    if all.len() > MAX_FORMER {
        all.remove(0);
        all[0] = FormerSelection { only: Vec::new(), tags: None, ended_ms: all[0].ended_ms };
    }
    all
}

/// Ends the follower of a site. The next one accepts any hub, and compares everything.
fn forget_progress(tx: &mut ApplyTransaction<'_>, row: &UpstreamRow) {
    if row.follow.is_some() {
        tx.delete(Family::Sys, site::progress_key(&row.prefix));
    }
}

/// Eviction must never reach a pushed image, now or after the end of a migration.
fn objection(view: &dyn View, row: &UpstreamRow) -> Result<Option<String>, ViewError> {
    let all = upstream::upstreams(view)?;
    let others = || all.iter().filter(|other| other.prefix != row.prefix);
    if others().count() >= MAX_UPSTREAMS {
        return Ok(Some(format!("the limit of {MAX_UPSTREAMS} upstreams is reached; remove one first")));
    }
    let evicts = |cache: &UpstreamRow, inner: &UpstreamRow| {
        !cache.migrates && inner.migrates && cache.prefix.contains(&inner.prefix)
    };
    let is_same = |one: &Option<String>, other: &Option<String>| one.is_some() && one == other;
    for other in others() {
        let name = other.prefix.as_str();
        if evicts(row, other) || evicts(other, row) {
            return Ok(Some(format!("a migration cannot be inside a cache; choose a prefix apart from {name:?}")));
        }
        if is_same(&row.mirror_of, &other.mirror_of) || is_same(&row.mirror_host, &other.mirror_host) {
            return Ok(Some(format!("the upstream of {name:?} has the same mirror name; change one of them")));
        }
    }
    if let Some(gate) = gates(view)?.iter().find(|gate| row.migrates && gate.is_enforced_in(&row.prefix)) {
        return Ok(Some(format!(
            "pulls write tags during a migration, which the gate {:?} cannot check; set that gate with --rehearse, or \
             migrate to another prefix and promote",
            gate.prefix.as_str()
        )));
    }
    let is_cache = all.iter().any(|known| !known.migrates && known.prefix.contains(&row.prefix));
    let pushed = repo_in_use(view, &row.prefix)?.filter(|_| !row.migrates && !is_cache);
    Ok(pushed
        .map(|name| format!("{name} has images, which a cache would evict; choose an empty prefix, or use --migrate")))
}

/// Returns a repository of a prefix that has images. Below level 4, an empty one counts too.
fn repo_in_use(view: &dyn View, prefix: &RepoPrefix) -> Result<Option<String>, ViewError> {
    if level(view)? < UPSTREAM_RECORDS {
        return Ok(repos_below(view, prefix, None, 1)?.pop().map(|(name, _)| name.to_string()));
    }
    let all = key::repos_listed();
    let below = match prefix.as_str().parse().ok().as_ref().map(key::repo_listed) {
        Some(own) if view.get(Family::Repos, &own)?.is_some() => return Ok(Some(prefix.as_str().to_owned())),
        Some(own) => [&own[..], b"/"].concat(),
        None => all.clone(),
    };
    let first = view.scan(Family::Repos, &below, None, 1)?.pop();
    Ok(first.map(|(key, _)| String::from_utf8_lossy(&key[all.len()..]).into_owned()))
}

fn store(tx: &mut ApplyTransaction<'_>, row: &UpstreamRow) {
    let index = tx.index;
    tx.put(Family::Sys, upstream::settings_key(&row.prefix), row);
    tx.put(Family::Sys, upstream::REVISION.to_vec(), &index);
}

fn remove(tx: &mut ApplyTransaction<'_>, row: &UpstreamRow, force: bool) -> Result<Outcome, ViewError> {
    let prefix = &row.prefix;
    let passed = upstream::import(tx.view(), prefix)?
        .filter(|pass| pass.is_last && pass.ended_ms.is_some() && pass.progress.failed.is_empty());
    if !(force || row.is_ending || passed.is_some() && upstream::pending(tx.view(), prefix, None, 1)?.is_empty()) {
        return conflict("some images are not complete yet");
    }
    if tx.delete_below(&upstream::pending_keys(prefix), MAX_LISTED)? == MAX_LISTED
        || tx.delete_below(&upstream::scope_key(prefix, ""), MAX_LISTED)? == MAX_LISTED
        || tx.delete_below(&site::pulled_keys(prefix), MAX_LISTED)? == MAX_LISTED
    {
        return Ok(Outcome::MoreToDo);
    }
    forget_progress(tx, row);
    follow::note_settings(tx, prefix, None)?;
    if level(tx.view())? >= UPSTREAM_RECORDS {
        record_end(tx, prefix, passed.filter(|_| !force))?;
    }
    cancel_import(tx, prefix)?;
    set_sealed(tx, &upstream::credential_name(prefix), None);
    store(tx, row);
    tx.delete(Family::Sys, upstream::settings_key(prefix));
    downstream::note_further_tags(tx, prefix)?;
    Ok(Outcome::Done)
}

/// Keeps the result of the last pass, which would otherwise disappear before the operator has seen it.
fn record_end(tx: &mut ApplyTransaction<'_>, prefix: &RepoPrefix, passed: Option<ImportRow>) -> Result<(), ViewError> {
    let mut finished = upstream::finished_migrations(tx.view())?;
    finished.retain(|earlier| earlier.prefix != *prefix);
    if let Some(mut pass) = passed {
        pass.progress.shorten(MAX_FINISHED);
        finished.insert(0, FinishedMigration { prefix: prefix.clone(), pass });
    }
    finished.truncate(MAX_FINISHED);
    tx.put(Family::Sys, upstream::FINISHED.to_vec(), &finished);
    Ok(())
}

/// Each import replaces the list, but the last pass of a migration covers all of them.
fn widen_scope(tx: &mut ApplyTransaction<'_>, row: &UpstreamRow, lines: &[String]) -> Result<(), ViewError> {
    if row.migrates && level(tx.view())? >= UPSTREAM_RECORDS {
        for line in lines.iter().take(MAX_LISTED) {
            tx.put(Family::Sys, upstream::scope_key(&row.prefix, line), &());
        }
    }
    Ok(())
}

fn store_import(tx: &mut ApplyTransaction<'_>, prefix: &RepoPrefix, row: ImportRow) {
    tx.put(Family::Sys, upstream::import_key(prefix), &ImportRow { revision: tx.index, ..row });
}

fn stage_import_list(
    tx: &mut ApplyTransaction<'_>,
    prefix: &RepoPrefix,
    part: u8,
    lines: &[String],
) -> Result<Outcome, ViewError> {
    crate::level::from(tx, EXCLUSIVE_CHANGES, |tx| {
        tx.put(Family::Sys, [upstream::staged_keys(prefix), vec![part]].concat(), &lines);
        Ok(Outcome::Done)
    })
}

fn replace_import(
    tx: &mut ApplyTransaction<'_>,
    prefix: &RepoPrefix,
    (parts, every_ms, revision): (u8, Option<u64>, u64),
    expected: Option<u64>,
) -> Result<Outcome, ViewError> {
    crate::level::from(tx, EXCLUSIVE_CHANGES, |tx| {
        let keys = upstream::staged_keys(prefix);
        let staged = query::list(tx.view(), Family::Sys, &keys, None, parts.into(), |_, part: Vec<String>| Some(part))?;
        let current = upstream::stored_import_revision(tx.view(), prefix)?;
        let is_own_list = upstream::import_revision(&staged.concat(), every_ms) == revision;
        if !is_own_list || crate::level::is_outdated(tx.view(), expected, current)? {
            return refused(Refusal::RevisionChanged);
        }

        cancel_import(tx, prefix)?;
        for (part, lines) in (0..parts).zip(&staged) {
            tx.put(Family::Sys, [upstream::list_keys(prefix), vec![part]].concat(), lines);
        }
        store_import(tx, prefix, ImportRow { every_ms, began_ms: tx.now_ms, ..ImportRow::default() });
        Ok(Outcome::Done)
    })
}

fn cancel_import(tx: &mut ApplyTransaction<'_>, prefix: &RepoPrefix) -> Result<(), ViewError> {
    tx.delete(Family::Sys, upstream::import_key(prefix));
    tx.delete_below(&upstream::staged_keys(prefix), MAX_LISTED)?;
    tx.delete_below(&upstream::list_keys(prefix), MAX_LISTED).map(drop)
}

fn record_pass(
    tx: &mut ApplyTransaction<'_>,
    settings: &UpstreamRow,
    step: ImportProgress,
    is_done: bool,
) -> Result<Outcome, ViewError> {
    let prefix = &settings.prefix;
    let mut row = upstream::import(tx.view(), prefix)?.unwrap_or_default();
    // An attempt with a catalog that cannot be read has no repositories, and does not count.
    let has_list = !tx.view().scan(Family::Sys, &upstream::list_keys(prefix), None, 1)?.is_empty();
    if step.repositories > 0 && !has_list && !row.is_last {
        widen_scope(tx, settings, &[String::new()])?;
    }
    row.progress.add(step);
    if level(tx.view())? < UPSTREAM_RECORDS {
        row.progress.omitted = PassOmissions::default();
    }
    store_import(tx, prefix, ImportRow { ended_ms: is_done.then_some(tx.now_ms), ..row });
    Ok(Outcome::Revised(tx.index))
}

/// Whether a tag would move without the check of a gate that was set while its image was being fetched.
fn bypasses_gate(view: &dyn View, (repo, tag): (&RepoName, &Tag), to: Option<&Digest>) -> Result<bool, ViewError> {
    let Some(digest) = to else { return Ok(false) };
    Ok(!enforced_gates(view, repo)?.is_empty() && query::tag(view, repo, tag)?.is_none_or(|row| row.digest != *digest))
}

pub(super) fn follow(
    tx: &mut ApplyTransaction<'_>,
    row: &UpstreamRow,
    (name, tag, revision): (&RepoName, &Tag, u64),
    to: Option<&Digest>,
    evidence: Option<&TagEvidence>,
) -> Result<Outcome, ViewError> {
    let known = upstream::followed_tag(tx.view(), row, name, tag)?;
    let Some(repo) = query::repo(tx.view(), name)?.filter(|_| known.revision == revision && !known.is_local) else {
        return Ok(Outcome::Done);
    };
    let Some(digest) = to else {
        tx.put(Family::Sys, upstream::gone_key(repo.id, tag), &revision);
        return Ok(Outcome::Done);
    };
    if !upstream::is_stored(tx.view(), name, ChildKind::Manifest, digest)? {
        return refused(Refusal::UnknownManifest);
    }
    let tags = std::slice::from_ref(tag);
    if let Some(evidence) = evidence
        && let Some(refusal) = gate::objection(tx.view(), (name, digest), tags, evidence)?
    {
        return refused(refusal);
    }
    tx.delete(Family::Sys, upstream::gone_key(repo.id, tag));
    if immutable(tx.view(), (name, repo.id), tags, digest)?.is_none()
        && quarantine_within(tx.view(), name, digest)?.is_none()
    {
        tx.cause = EventCause::Upstream;
        tag::point(tx, repo.id, tag, Some(digest), UPSTREAM_AUTHOR)?;
    }
    Ok(Outcome::Done)
}

/// Puts the manifest of a client, except into a cache.
pub(super) fn put_pushed(tx: &mut ApplyTransaction<'_>, put: &PutManifest) -> Result<Outcome, ViewError> {
    match upstream::upstream_of(tx.view(), &put.repo)? {
        None => manifest::put(tx, put),
        Some(row) if row.migrates => put_awaited(tx, put),
        Some(_) => conflict(format!("{} has become a cache; push to another repository", put.repo)),
    }
}

/// Puts a manifest with those of its children that the repository has. `put.absent` has the ones that it may lack.
pub(super) fn put_fetched(tx: &mut ApplyTransaction<'_>, put: &PutManifest) -> Result<Outcome, ViewError> {
    let Some(row) = upstream::upstream_of(tx.view(), &put.repo)?.filter(|row| !row.is_ending) else {
        return conflict("the upstream has been removed");
    };
    if upstream::is_deleted(tx.view(), &row, &put.repo, &put.digest)? {
        return refused(Refusal::UnknownManifest);
    }
    if cache_marks::withholds(tx.view(), put)? {
        tx.put(Family::Sys, mark_key(&put.repo, &put.digest), &"");
    }
    let repo = tx.repo_or_new(&put.repo)?;
    let absent = children::unknown_children(tx, repo.id, &put.children)?;
    let (mut needed, children): (Vec<Child>, _) =
        put.children.iter().cloned().partition(|child| absent.contains(&child.digest));
    needed.retain(|child| !put.absent.contains(&child.digest) && (row.migrates || child.kind == ChildKind::Blob));
    if !needed.is_empty() {
        let pending = PendingManifest { repo: put.repo.clone(), digest: put.digest, children: needed };
        tx.put(Family::Sys, upstream::pending_key(&row.prefix, &put.repo, &put.digest), &pending);
    }
    tx.cause = EventCause::Upstream;
    // The upstream still has the image, so nothing waits for copies.
    put_awaited(tx, &PutManifest { children, absent, is_durable: true, ..put.clone() })
}

fn put_awaited(tx: &mut ApplyTransaction<'_>, put: &PutManifest) -> Result<Outcome, ViewError> {
    let outcome = manifest::put(tx, put)?;
    if let Outcome::ManifestPut { repo } = outcome {
        children::add_awaited_manifest(
            tx,
            repo,
            &Child { digest: put.digest, size: put.size, kind: ChildKind::Manifest },
        )?;
    }
    Ok(outcome)
}
