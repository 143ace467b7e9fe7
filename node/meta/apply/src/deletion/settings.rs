//! Lifecycle settings, holds, pauses of the garbage collection, and the reported uses of images.

use crate::policy::prefix_limit;
use crate::scanned;
use crate::tx::{ApplyTransaction, refused, too_many};
use portolan_meta::codec::read;
use portolan_meta::deletion::{self, gc, holds, stored_manifest};
use portolan_meta::family::Family;
use portolan_meta::key;
use portolan_meta::level::{SUMMARY_ROWS, WRITTEN_RANKS, level};
use portolan_meta::limits;
use portolan_meta::outcome::{DeletionRefusal, Outcome, Refusal};
use portolan_meta::policy::RepoPrefix;
use portolan_meta::query;
use portolan_meta::row::{
    EdgeRepairRow, GcPauseRow, GcRow, HoldRow, LifecycleRow, ManifestPlace, NodeRow, RetentionRule,
};
use portolan_meta::view::ViewError;
use portolan_oci::{Digest, RepoName};

/// Maximum length of the name of a hold, of a reason and of an identity, in bytes.
const TEXT_BYTES: usize = 1_024;

/// Begins to record uses of images and collected blobs. In a new cluster, all manifests have their edges, and all blobs
/// a reference.
pub(crate) fn introduce(tx: &mut ApplyTransaction<'_>, is_new: bool) {
    tx.put(
        Family::Sys,
        key::deletion::GC.to_vec(),
        &GcRow { since_ms: tx.now_ms, is_audited: is_new, ..GcRow::default() },
    );
    if is_new {
        tx.put(Family::Sys, key::EDGE_REPAIR.to_vec(), &EdgeRepairRow { after: None, is_done: true });
    }
}

/// Replaces the settings of a prefix, if they are the expected ones.
pub(super) fn set_lifecycle(
    tx: &mut ApplyTransaction<'_>,
    prefix: &RepoPrefix,
    row: &LifecycleRow,
    expected: Option<&LifecycleRow>,
) -> Result<Outcome, ViewError> {
    let (required, now) = (row.level(), level(tx.view())?);
    if now < required {
        return refused(Refusal::LevelTooLow { required, now });
    }
    if let Some(refusal) = invalid_lifecycle(row) {
        return refused(refusal);
    }
    let key = key::deletion::lifecycle(prefix);
    let current: Option<LifecycleRow> = read(tx.view(), Family::Repos, &key)?;
    let is_known = current.is_some();
    if let Some(expected) = expected
        && current.unwrap_or_default() != *expected
    {
        return refused(Refusal::Deletion(DeletionRefusal::SettingsChanged));
    }

    let others = count_lifecycles(tx)? - usize::from(is_known);
    let limit = prefix_limit(tx.view())?;
    if row.is_empty() {
        tx.delete(Family::Repos, key);
    } else if !is_known && others >= limit {
        return refused(too_many("prefixes with lifecycle settings", limit));
    } else {
        tx.put(Family::Repos, key, row);
    }

    if now >= SUMMARY_ROWS {
        let count = others + usize::from(!row.is_empty());
        tx.set(key::deletion::LIFECYCLE_COUNT.to_vec(), (count > 0).then_some(&count));
    }
    Ok(Outcome::Done)
}

fn count_lifecycles(tx: &ApplyTransaction<'_>) -> Result<usize, ViewError> {
    match read(tx.view(), Family::Sys, key::deletion::LIFECYCLE_COUNT)? {
        Some(count) => Ok(count),
        None => Ok(tx.view().scan(Family::Repos, &key::deletion::lifecycles(), None, limits::LIFECYCLES)?.len()),
    }
}

fn invalid_lifecycle(row: &LifecycleRow) -> Option<Refusal> {
    let rules = row.retention.as_deref().unwrap_or_default();
    if rules.len() > limits::RETENTION_RULES {
        return Some(too_many("retention rules of a prefix", limits::RETENTION_RULES));
    }
    let times = rules.iter().map(|rule| match rule {
        RetentionRule::Expire { ms, .. } | RetentionRule::Untagged { ms } => *ms,
        RetentionRule::Keep { .. } | RetentionRule::WholeImages => 0,
    });
    let longest = times.chain(row.restore_ms).max().filter(|ms| *ms > limits::LIFECYCLE_MS)?;
    Some(invalid(format!("a time of {longest} ms exceeds the limit of {} ms", limits::LIFECYCLE_MS)))
}

fn invalid(reason: String) -> Refusal {
    Refusal::Deletion(DeletionRefusal::Invalid(reason))
}

/// Protects images. Those in the trash stay there until the hold ends.
pub(super) fn hold(
    tx: &mut ApplyTransaction<'_>,
    repo: &RepoName,
    digests: &[Digest],
    (name, hold): (&str, &HoldRow),
) -> Result<Outcome, ViewError> {
    if digests.len() > limits::HOLDS_PER_COMMAND {
        return refused(too_many("images in one command", limits::HOLDS_PER_COMMAND));
    }
    if name.is_empty() {
        return refused(invalid("the name of the hold is empty".to_owned()));
    }
    if [name, &hold.by, &hold.reason].into_iter().any(|text| text.len() > TEXT_BYTES) {
        return refused(too_many("bytes in the name or the reason of a hold", TEXT_BYTES));
    }
    if hold.until_ms.is_some_and(|until_ms| until_ms > tx.now_ms.saturating_add(limits::LIFECYCLE_MS)) {
        return refused(invalid(format!("a hold lasts at most {} ms", limits::LIFECYCLE_MS)));
    }
    let Some(repo) = query::repo(tx.view(), repo)? else {
        return refused(Refusal::UnknownRepo);
    };
    for digest in digests {
        let place = ManifestPlace { repo: repo.id, digest: *digest };
        if stored_manifest(tx.view(), &place)?.is_none() {
            continue;
        }
        let known = holds(tx.view(), &place)?;
        if known.len() >= limits::HOLDS_PER_IMAGE && known.iter().all(|(other, _)| other != name) {
            let is_over = |row: &HoldRow| row.until_ms.is_some_and(|until_ms| until_ms <= tx.now_ms);
            let Some((expired, _)) = known.iter().find(|(_, row)| is_over(row)) else {
                return refused(too_many("holds on one image", limits::HOLDS_PER_IMAGE));
            };
            tx.delete(Family::Manifests, key::deletion::hold(&place, expired));
        }
        tx.put(Family::Manifests, key::deletion::hold(&place, name), hold);
    }
    Ok(Outcome::Done)
}

/// Ends holds.
pub(super) fn release(
    tx: &mut ApplyTransaction<'_>,
    repo: &RepoName,
    digests: &[Digest],
    name: &str,
) -> Result<Outcome, ViewError> {
    if digests.len() > limits::HOLDS_PER_COMMAND {
        return refused(too_many("images in one command", limits::HOLDS_PER_COMMAND));
    }
    let Some(repo) = query::repo(tx.view(), repo)? else {
        return refused(Refusal::UnknownRepo);
    };
    for digest in digests {
        let place = ManifestPlace { repo: repo.id, digest: *digest };
        tx.delete(Family::Manifests, key::deletion::hold(&place, name));
    }
    Ok(Outcome::Done)
}

/// Pauses the garbage collection, or resumes it.
pub(super) fn pause(tx: &mut ApplyTransaction<'_>, pause: Option<&GcPauseRow>) -> Result<Outcome, ViewError> {
    let is_too_long = |pause: &GcPauseRow| pause.until_ms > tx.now_ms.saturating_add(limits::GC_PAUSE_MS);
    if pause.is_some_and(is_too_long) {
        return refused(invalid(format!("a pause lasts at most {} ms", limits::GC_PAUSE_MS)));
    }
    if pause.is_some_and(|pause| pause.by.len().max(pause.reason.len()) > TEXT_BYTES) {
        return refused(too_many("bytes in the reason of a pause", TEXT_BYTES));
    }
    let row = GcRow { pause: pause.cloned(), ..gc(tx.view())? };
    tx.put(Family::Sys, key::deletion::GC.to_vec(), &row);
    Ok(Outcome::Done)
}

/// Records which images were pulled and pushed through the proposing node, and until when it has reported that.
pub(super) fn record_pulls(
    tx: &mut ApplyTransaction<'_>,
    pulled: &[ManifestPlace],
    pushed: &[ManifestPlace],
    reported_ms: u64,
) -> Result<Outcome, ViewError> {
    if pulled.len() + pushed.len() > limits::PULLS_PER_RECORD {
        return refused(too_many("manifests in one command", limits::PULLS_PER_RECORD));
    }
    let node = tx.proposer;
    let now_ms = tx.now_ms;
    let Some(NodeRow { region, .. }) = query::node(tx.view(), node)? else { return refused(Refusal::UnknownNode) };
    for place in pulled {
        if stored_manifest(tx.view(), place)?.is_some() {
            scanned::record_pull(tx, place, &region)?;
            tx.record_use(place, |uses| {
                // Another node may have reported a pull of the same day.
                if uses.pulled_ms == 0 || uses.pulled_ms.saturating_add(limits::PULL_INTERVAL_MS) <= now_ms {
                    uses.pulled_ms = now_ms;
                }
            })?;
        }
    }
    for place in pushed {
        if let Some((_, row)) = stored_manifest(tx.view(), place)? {
            if level(tx.view())? >= WRITTEN_RANKS {
                let written_ms = deletion::written_ms(tx.view(), place, &row)?;
                tx.put(Family::Manifests, key::deletion::written(place), &written_ms);
            }
            tx.record_use(place, |uses| uses.pushed_ms = now_ms)?;
        }
    }
    let key = key::deletion::pull_report(node);
    let before: u64 = read(tx.view(), Family::Sys, &key)?.unwrap_or_default();
    // A delayed report must not take back a later one.
    let reported_ms = reported_ms.min(now_ms).max(before);
    tx.put(Family::Sys, key, &reported_ms);
    Ok(Outcome::Done)
}
