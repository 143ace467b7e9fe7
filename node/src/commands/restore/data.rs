//! Builds the data of the first node of a restored cluster.

use super::blobs::restore_blobs;
use super::bucket::RestoreBucket;
use super::decisions::{DecisionChoice, OfflineState, find_lost};
use super::keys::RestoreSource;
use super::metadata::{
    SampledImage, active_imports, blobs_of, count_tags, images_with, isolate_trial, needed_blobs, raise_level,
    replay_entries, sample_images, write_rows,
};
use super::plan::{RestorePlan, choose};
use crate::commands::backup::archive::read_archive;
use crate::commands::backup::error::BackupError;
use futures::future::OptionFuture;
use portolan_backup::{BackupTarget, BackupTargetError, FileDefect, StoredBlob, backup_format, backup_record_path};
use portolan_cli::cli::RestoreArgs;
use portolan_consensus::{ReplayEnd, found_restored};
use portolan_keyring::Keyring;
use portolan_meta::access::settings;
use portolan_meta::decisions::lacks;
use portolan_meta::keyring::{all_sealed, keyring};
use portolan_meta::level::{DECISIONS, level};
use portolan_meta::policies::Policies;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::query;
use portolan_meta::row::{AccessMode, Decision, DecisionRow};
use portolan_meta::site;
use portolan_meta::storage::{BucketRow, credentials_name};
use portolan_meta::webhook::webhooks;
use portolan_registry::{DecisionReport, forbidden_prefixes};
use portolan_store::{Blobs, StateDatabase, StoreConfig};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::spawn_blocking;

/// What was restored.
pub(super) struct RestoredData {
    /// Time of the restored state, by the clock of the old cluster.
    pub(super) at_ms: u64,
    pub(super) tags: usize,
    pub(super) blobs: usize,
    pub(super) bytes: u64,
    /// Images with blobs that the backup lacks.
    pub(super) incomplete: Vec<String>,
    /// Whether all of these are named.
    pub(super) all_named: bool,
    /// The images of a trial.
    pub(super) sample: Vec<SampledImage>,
    pub(super) took: Duration,
    pub(super) mode: AccessMode,
    pub(super) later: LaterDecisions,
    /// Credentials whose keys the backup lacks.
    pub(super) unreadable: Vec<String>,
    /// The webhooks, which are paused.
    pub(super) webhooks: Vec<String>,
    /// The number of sites that follow the cluster.
    pub(super) sites: usize,
    /// The time by which the cluster time was ahead of the clocks.
    pub(super) lead_ms: u64,
    /// The prefixes whose imports are cancelled.
    pub(super) imports: Vec<RepoPrefix>,
    /// URL of the bucket with the blobs, and the number of those that it already had.
    pub(super) bucket: Option<(String, usize)>,
    pub(super) old_buckets: Vec<BucketRow>,
    pub(super) policies: Policies,
}

/// The protective decisions after the restored moment.
#[derive(Default)]
pub(super) struct LaterDecisions {
    pub(super) decisions: Vec<DecisionReport>,
    /// The same decisions, in the same order.
    rows: Vec<DecisionRow>,
    /// Time of the latest state that was examined for them; `None` without a later state.
    pub(super) until_ms: Option<u64>,
    /// The damage in the target that may hide further decisions.
    pub(super) gap: Option<String>,
    /// Whether the restored state is from before the record of decisions.
    is_unrecorded: bool,
}

impl LaterDecisions {
    pub(super) fn not_examined(&self) -> Vec<String> {
        let hidden = self.gap.as_ref().map(|gap| format!("later decisions, because {gap}"));
        let purges = self.is_unrecorded.then(|| "purges with version 0.2, which has no record of them".to_owned());
        hidden.into_iter().chain(purges).collect()
    }

    /// A restore gives the cluster the master key of its options, which may repeat a later replacement of that key.
    fn confirm_encryption(&mut self, state: &StateDatabase) -> Result<(), BackupError> {
        for (report, row) in self.decisions.iter_mut().zip(&self.rows) {
            // With the highest index, the state's own replacement of the key cannot pass for a later decision.
            let row = DecisionRow { index: u64::MAX, ..row.clone() };
            if matches!(row.decision, Decision::Encryption(_)) && state.read(|view| lacks(view, &row))?.is_none() {
                report.repeated = true;
                report.problem = None;
            }
        }
        Ok(())
    }
}

/// Builds the data in an empty folder. A trial with a sample restores only the blobs of its images, and lets everybody
/// pull them.
///
/// # Errors
/// The target or the disk failed, or a file of the metadata is damaged.
pub(super) async fn restore_data(
    source: &RestoreSource,
    plan: &RestorePlan,
    (folder, cluster_id): (&Path, &str),
    args: &RestoreArgs,
    mut bucket: Option<RestoreBucket>,
    sample: Option<usize>,
) -> Result<RestoredData, BackupError> {
    let (began, target) = (Instant::now(), &source.target);
    let (state, mut end, stored_level) = restore_state(target, plan, folder).await?;
    let mut later = LaterDecisions { gap: plan.gap(), ..LaterDecisions::default() };
    if sample.is_none() {
        if args.at.is_some() || args.backup.is_some() {
            (later, end) = carry_decisions(target, (&state, end, stored_level), folder, args).await?;
        }
        check_region(&state, args)?;
    }
    let mode = state.read(settings)?.mode;
    let mut offline = OfflineState { state: &state, end };
    let keys = Arc::new(set_up_keys(source, &mut offline, bucket.as_mut(), folder, sample.is_some()).await?);
    later.confirm_encryption(&state)?;
    let old_buckets: Vec<_> = state.read(query::stores)?.iter().filter_map(|(_, row)| row.bucket().cloned()).collect();
    let unreadable = unreadable_credentials(&keys, &state, &old_buckets)?;
    let webhooks = state.read(webhooks)?.iter().map(|row| row.name.to_string()).collect();
    let sites = state.read(site::count)?;
    let lead_ms = state.read(query::time_lead)?.map_or(0, |row| row.lead_ms);
    let imports = state.read(active_imports)?;
    let policies = state.read(|view| Policies::read(view))?;
    let evaluated = Arc::clone(&state);
    let (tags, images, needed) = spawn_blocking(move || evaluate(&evaluated, sample)).await??;
    let restored = match (&mut bucket, open_blobs(folder, &keys, &state)?) {
        (Some(bucket), _) => bucket.restore_blobs(target, &mut offline, needed, &keys).await?,
        (None, blobs) => restore_blobs(target, &blobs, folder, needed).await?,
    };
    let store = bucket.as_ref().map(|bucket| bucket.rows(&mut offline, &keys)).transpose()?;
    let index = offline.end.index;
    let (folder, id, missing, files) = (folder.to_owned(), cluster_id.to_owned(), restored.missing, restored.files);
    let blobs = files.len();
    let (incomplete, all_named) = spawn_blocking(move || {
        let named = state.read(|view| images_with(view, &missing))?;
        // The founding opens the state itself.
        drop(state);
        found_restored(&folder, &StoreConfig::default(), &id, index, &files, store).map_err(BackupError::Replay)?;
        Ok::<_, BackupError>(named)
    })
    .await??;
    let url = OptionFuture::from(bucket.map(|bucket| bucket.finish(cluster_id))).await.transpose()?;
    Ok(RestoredData {
        at_ms: end.at_ms,
        tags,
        blobs,
        bytes: restored.bytes,
        incomplete,
        all_named,
        sample: images,
        took: began.elapsed(),
        mode,
        later,
        unreadable,
        webhooks,
        sites,
        lead_ms,
        imports,
        bucket: url.map(|url| (url, restored.reused)),
        old_buckets,
        policies,
    })
}

/// Creates the keyring, with the keys of a bucket that the restore takes over.
async fn set_up_keys(
    source: &RestoreSource,
    offline: &mut OfflineState<'_>,
    bucket: Option<&mut RestoreBucket>,
    folder: &Path,
    is_trial: bool,
) -> Result<Keyring, BackupError> {
    let found = match bucket {
        Some(bucket) => bucket.take_encryption(offline, &source.keys).await?,
        None => None,
    };
    source.install_keys(offline, folder, found, is_trial).await
}

/// Compares a restored state with the latest one in the target, which it builds in a subfolder for that.
async fn carry_decisions(
    target: &BackupTarget,
    (state, end, stored_level): (&Arc<StateDatabase>, ReplayEnd, u32),
    folder: &Path,
    args: &RestoreArgs,
) -> Result<(LaterDecisions, ReplayEnd), BackupError> {
    let scratch = tempfile::tempdir_in(folder).map_err(BackupError::Replay)?;
    let latest = async {
        let plan = choose(target, None, Some(u64::MAX)).await?;
        let (state, end, _) = restore_state(target, &plan, scratch.path()).await?;
        Ok::<_, BackupError>((state, end, plan.gap()))
    };
    let (latest, latest_end, gap) = match latest.await {
        // The operator may restore an earlier state for this very reason.
        Err(BackupError::Target(error) | BackupError::DamagedBackup { source: error, .. }) if error.is_damage() => {
            return Ok((LaterDecisions { gap: Some(error.to_string()), ..LaterDecisions::default() }, end));
        }
        latest => latest?,
    };

    let choice = if args.undo_decisions { DecisionChoice::Undo } else { DecisionChoice::Keep };
    let state = Arc::clone(state);
    let is_unrecorded = stored_level < DECISIONS;
    let settling = move || {
        let lost = state.read(|earlier| latest.read(|later| find_lost(earlier, later, latest_end, is_unrecorded)))?;
        let mut offline = OfflineState { state: &state, end };
        let decisions = offline.settle(&lost, choice)?;
        Ok((
            LaterDecisions {
                decisions,
                rows: lost.into_iter().map(|lost| lost.row).collect(),
                until_ms: Some(latest_end.at_ms),
                gap,
                is_unrecorded,
            },
            offline.end,
        ))
    };
    spawn_blocking(settling).await?
}

/// Refuses a region that may not store some of the images.
fn check_region(state: &StateDatabase, args: &RestoreArgs) -> Result<(), BackupError> {
    let forbidden = state.read(|view| forbidden_prefixes(view, &[&args.region]))?;
    if forbidden.is_empty() || args.ignore_never_outside {
        return Ok(());
    }
    let prefixes = forbidden
        .iter()
        .map(|(prefix, regions)| format!("{:?} is never outside {}", prefix.as_str(), regions.join(",")));
    Err(BackupError::ForbiddenRegion { region: args.region.clone(), prefixes: prefixes.collect::<Vec<_>>().join("; ") })
}

/// Restores the rows of the backup, and applies the log up to the moment. Also returns the level of that moment.
async fn restore_state(
    target: &BackupTarget,
    plan: &RestorePlan,
    folder: &Path,
) -> Result<(Arc<StateDatabase>, ReplayEnd, u32), BackupError> {
    let (backup, new) = (&plan.backup, folder.to_owned());
    let state = read_archive(target, &backup.state, move |content| write_rows(&new, content)).await?;
    // Otherwise a lower format would excuse a missing MAC.
    if target.is_encrypted() && backup_format(state.read(level)?) > backup.format {
        let (place, path) = (target.place().to_owned(), backup_record_path(&backup.id));
        return Err(BackupTargetError::Defect { place, path, defect: FileDefect::Forged }.into());
    }
    let mut end = ReplayEnd { index: backup.index, at_ms: backup.at_ms };
    for record in &plan.log.records {
        let (state, after, until_ms) = (Arc::clone(&state), end.index, plan.until_ms);
        let replayed =
            read_archive(target, &record.entries, move |content| replay_entries(&state, content, after, until_ms));
        let replayed = replayed.await?;
        // A file without an entry before the moment changes nothing.
        if replayed.index > end.index {
            end = replayed;
        }
    }
    let (raised, stored_level) = (Arc::clone(&state), state.read(level)?);
    let end = spawn_blocking(move || raise_level(&raised, end)).await??;
    Ok((state, end, stored_level))
}

/// Counts the tags, and lists the blobs to restore.
fn evaluate(
    state: &StateDatabase,
    sample: Option<usize>,
) -> Result<(usize, Vec<SampledImage>, Vec<StoredBlob>), BackupError> {
    let tags = state.read(count_tags)?;
    let Some(wanted) = sample else { return Ok((tags, Vec::new(), state.read(needed_blobs)?)) };
    let images = state.read(|view| sample_images(view, tags, wanted))?;
    let needed = state.read(|view| blobs_of(view, &images))?;
    isolate_trial(state)?;
    Ok((tags, images, needed))
}

/// Returns the names of the credentials that these keys do not decrypt. The founding drops those of the old buckets.
fn unreadable_credentials(
    keys: &Keyring,
    state: &StateDatabase,
    old_buckets: &[BucketRow],
) -> Result<Vec<String>, BackupError> {
    let mut values = state.read(all_sealed)?;
    values.retain(|(name, _)| old_buckets.iter().all(|old| *name != credentials_name(&old.region, &old.url)));
    Ok(values.into_iter().filter(|(name, value)| keys.decrypt(name, value).is_none()).map(|(name, _)| name).collect())
}

/// Opens the blob store, which encrypts if the state requires it. A node with a bucket needs its folders for the cache.
fn open_blobs(folder: &Path, keys: &Arc<Keyring>, state: &StateDatabase) -> Result<Arc<Blobs>, BackupError> {
    let (blobs, row) =
        (Blobs::open_with_keys(folder, &StoreConfig::default(), Arc::clone(keys))?, state.read(keyring)?);
    blobs.follow(move || Some(row.clone()));
    Ok(blobs)
}
