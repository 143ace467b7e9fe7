//! `portolan backup`: copies the state of the cluster and its blobs to a folder or a bucket.
//!
//! The cluster serves meanwhile, and learns only of the success. A backup is the state of one node at one log index,
//! with every blob that this state refers to. Blobs are stored once, by their digest, so a later backup copies only new
//! ones, and an interrupted one only leaves files that the next one uses.

pub(crate) mod archive;
mod contents;
mod copier;
mod create;
pub(crate) mod error;
mod follower;
mod images;
pub(crate) mod keys;
mod listing;
mod place;
pub(crate) mod progress;
mod report;
mod retention;
mod run_lease;
mod session;
mod verify;

use super::restore::try_restore;
use create::{CreatedBackup, create_backup};
use error::BackupError;
use follower::LogFollower;
use keys::{BackupKeys, CommandKeys};
use place::open_target;
use portolan_api::endpoints::backup::{RECORD_BACKUP, RETIRE_BACKUP_TARGET};
use portolan_backup::{BackupTarget, stored_backups};
use portolan_cli::cli::BackupArgs;
use portolan_cli::client::{ClientError, NodeClient};
use portolan_cli::commands::admin_api::print_result;
use portolan_cli::commands::formatting::{counted, milliseconds};
use portolan_cli::commands::terminal::print_line;
use portolan_config::own_node::own_data_dir;
use portolan_process::error::{CommandError, UsageError, chain};
use portolan_process::shutdown::StopSignal;
use portolan_registry::BackupNote;
use portolan_units::rounded;
use report::{BackupReport, render_trial, render_verification};
use retention::remove_old_backups;
use session::BackupSession;
use std::convert::Infallible;
use std::future::pending;
use std::path::Path;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use verify::verify_backup;

/// Interval at which new changes are stored between two backups, unless these follow each other quickly.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// Images that `--restore` pulls.
const TRIAL_IMAGES: usize = 3;
/// Pause after the first failed backup, and the longest one.
const PAUSES: [Duration; 2] = [Duration::from_secs(10), Duration::from_secs(600)];

/// Backs up the cluster, once or at an interval, or lists its backups.
///
/// # Errors
/// The cluster or the target failed, or the backup lacks blobs.
pub(crate) async fn run(args: &BackupArgs) -> Result<(), CommandError> {
    if args.list {
        return Ok(listing::print_backups(&args.target, args.query.json).await?);
    }
    let name = &args.target.target;
    if ["ls", "list", "status"].contains(&name.as_str()) && !args.retire && !Path::new(name).exists() {
        return Err(CommandError::Usage(UsageError::CommandAsTarget(name.clone())));
    }
    let client = NodeClient::from_args(&args.query.server)?;
    if args.retire {
        let place = recorded_place(args);
        let report = client.call(&RETIRE_BACKUP_TARGET, &[("target", &place)]).await?;
        return print_result(&args.query, &report, |_| format!("the cluster expects no further backups to {place}"));
    }
    let data = own_data_dir().filter(|_| !args.same_disk);
    let target = open_target(&args.target.target, args.target.access(), data)?;
    let signal = StopSignal::watch(false)?;
    let stop = signal.token();
    let notice = async {
        stop.cancelled().await;
        eprintln!("portolan: stops after the current files; to stop immediately, repeat the signal");
        pending::<Infallible>().await
    };
    let result = tokio::select! {
        result = back_up(args, &client, &target, &stop) => result,
        never = notice => match never {},
    };
    signal.finish().await;
    Ok(result?)
}

async fn back_up(
    args: &BackupArgs,
    client: &NodeClient,
    target: &BackupTarget,
    stop: &CancellationToken,
) -> Result<(), BackupError> {
    let session = match open_session(args, client, target, stop).await {
        Ok(session) => session,
        Err(BackupError::Interrupted) => return Ok(()),
        // Without a cluster, the latest backup can still be verified.
        Err(BackupError::Client(error)) if args.verify && error.is_silence() => {
            return unless_stopped(stop, Box::pin(verify_latest(args, target, error))).await;
        }
        Err(error) => return Err(error),
    };
    let result = tokio::select! {
        result = back_up_at_interval(args, &session) => result,
        never = session.lease.keep_alive() => match never {},
    };
    let ended = session.lease.end().await;
    result?;
    Ok(ended?)
}

/// Reserves the target for the cluster. With `--every`, waits until both respond: after a power failure, this command
/// may start before them, and a service manager gives up after some failures.
async fn open_session(
    args: &BackupArgs,
    client: &NodeClient,
    target: &BackupTarget,
    stop: &CancellationToken,
) -> Result<BackupSession, BackupError> {
    let mut pause = PAUSES[0];
    loop {
        let opening = async {
            if !args.metadata_only {
                client.require_account("a backup reads all images").await?;
            }
            let (keys, target) = BackupKeys::open(args, client, target.clone()).await?;
            BackupSession::open(client.clone(), target, (args.metadata_only, keys), stop.clone()).await
        };
        let error = match Box::pin(opening).await {
            Err(error) if args.every.is_some() && error.is_temporary() => error,
            opened => return opened,
        };
        eprintln!("portolan: {}; next attempt in {}", chain(&error), rounded::duration(pause));
        if stop.run_until_cancelled(sleep(pause)).await.is_none() {
            return Err(BackupError::Interrupted);
        }
        pause = (pause * 2).min(PAUSES[1]);
    }
}

async fn back_up_at_interval(args: &BackupArgs, session: &BackupSession) -> Result<(), BackupError> {
    let Some(every) = args.every else {
        return back_up_once(args, session, &mut LogFollower::new(None)).await?;
    };
    let interval = (every / 10).clamp(Duration::from_secs(1), LOG_INTERVAL);
    let (mut log, mut pause) = (LogFollower::new(Some(interval)), PAUSES[0]);
    while !session.stop.is_cancelled() {
        let began = Instant::now();
        let next = match back_up_once(args, session, &mut log).await {
            Err(BackupError::Interrupted) | Ok(Err(BackupError::Interrupted)) => break,
            Ok(result) => {
                pause = PAUSES[0];
                if let Err(error) = result {
                    eprintln!("portolan: {}", chain(&error));
                }
                began + every
            }
            Err(error) => {
                eprintln!("portolan: {}; next attempt in {}", chain(&error), rounded::duration(pause));
                let next = Instant::now() + pause;
                pause = (pause * 2).min(PAUSES[1]);
                next
            }
        };
        tokio::select! {
            () = sleep_until(next) => {}
            () = log.run(session) => {}
            () = session.stop.cancelled() => break,
        }
        session.keys.reload().await;
    }
    Ok(())
}

/// Makes a backup, verifies it if requested, and removes old ones. The outer error means that there is no new backup.
/// The inner one is a problem that another backup would have as well.
async fn back_up_once(
    args: &BackupArgs,
    session: &BackupSession,
    log: &mut LogFollower,
) -> Result<Result<(), BackupError>, BackupError> {
    match create_backup(session, log).await {
        Ok(created) => Ok(complete_backup(args, session, &created).await),
        Err(error) => {
            // Old backups go after a new one, so a full disk would stay full.
            if let Some(keep) = args.keep.filter(|_| error.is_target_full()) {
                // The first error matters more.
                let _ = remove_old_backups(session, keep).await;
            }
            Err(error)
        }
    }
}

/// Does everything else that was requested for a new backup.
async fn complete_backup(
    args: &BackupArgs,
    session: &BackupSession,
    created: &CreatedBackup,
) -> Result<(), BackupError> {
    let verified = if args.verify {
        let verification = Box::pin(verify_backup(&session.target, &created.record, Some(&session.copier)));
        Some(unless_stopped(&session.stop, verification).await?)
    } else {
        None
    };
    let trial = try_restore(&session.target, TRIAL_IMAGES);
    let restored = if args.restore { Some(unless_stopped(&session.stop, trial).await?) } else { None };
    let report = BackupReport::new(created, verified.as_ref(), restored.as_ref());
    print_output(&if args.query.json {
        serde_json::to_string(&report).map_err(|error| BackupError::Output(error.into()))?
    } else {
        report.render(session.target.place())
    })?;
    if !created.omitted_credentials.is_empty() && !args.without_keys {
        eprintln!(
            "warning: no master key encrypts this backup, so it omits the keys of {} for other systems, which you would \
             have to set again after a restore. To include the keys, back up to a new target with --key-file",
            counted(created.omitted_credentials.len() as u64, "credential")
        );
    }

    let damaged = verified.map_or(0, |verified| verified.damaged.len());
    if damaged > 0 {
        return Err(BackupError::DamageFound(damaged));
    }
    let failed = restored.map_or(0, |restored| restored.failed.len());
    if failed > 0 {
        return Err(BackupError::TrialPulls(failed));
    }
    if created.record.missing.is_empty() {
        record_success(args, &session.client).await;
    }
    if let Some(keep) = args.keep
        && remove_old_backups(session, keep).await?.is_none()
    {
        eprintln!("portolan: old backups stay, because another command writes to {}", session.target.place());
    }
    let missing = created.record.missing.len();
    if missing > 0 { Err(BackupError::Incomplete(missing)) } else { Ok(()) }
}

/// The name of the target in the state of the cluster.
fn recorded_place(args: &BackupArgs) -> String {
    let place = &args.target.target;
    let folder = std::path::absolute(place).ok().filter(|_| !place.contains("://"));
    folder.map_or_else(|| place.clone(), |folder| folder.display().to_string()).trim_end_matches('/').to_owned()
}

/// Reports a complete backup to the cluster, whose status warns about missing ones. The backup is valid without that.
async fn record_success(args: &BackupArgs, client: &NodeClient) {
    let note = BackupNote { target: recorded_place(args), every_ms: args.every.map(milliseconds) };
    match client.call(&RECORD_BACKUP, &[]).body(&note).await.map_err(ClientError::into_cause) {
        // Until its upgrade from version 0.2 is finished, a cluster expects no backups.
        Ok(_) | Err(ClientError::Refused { status: 405 | 409, .. }) => {}
        Err(error) => {
            eprintln!("portolan: the cluster has not recorded this backup, and may report it as missing: {error}");
        }
    }
}

/// Gives up a step as soon as the command has to stop. Only for steps that leave no incomplete files.
async fn unless_stopped<T>(
    stop: &CancellationToken,
    step: impl Future<Output = Result<T, BackupError>>,
) -> Result<T, BackupError> {
    stop.run_until_cancelled(step).await.unwrap_or(Err(BackupError::Interrupted))
}

/// Verifies the latest backup of a cluster that does not answer. Fails in any case, because there is no new backup.
async fn verify_latest(args: &BackupArgs, target: &BackupTarget, silence: ClientError) -> Result<(), BackupError> {
    let Some(latest) = stored_backups(target).await?.complete.into_iter().next() else { return Err(silence.into()) };
    let mut target = target.clone();
    if target.detect_encryption().await? == Some(true) {
        let keys = CommandKeys::of_backup(&args.master_key).await?;
        target = target.unlocked(keys.masters.clone());
        keys.stored(&target).await?;
    }
    let verified = verify_backup(&target, &latest, None).await?;
    let restored = if args.restore { Some(try_restore(&target, TRIAL_IMAGES).await?) } else { None };
    print_output(&if args.query.json {
        serde_json::json!({ "id": latest.id, "verified": verified, "restored": restored }).to_string()
    } else {
        let trial = restored.as_ref().map_or_else(String::new, |restored| format!("\n{}", render_trial(restored)));
        format!("no new backup; the latest one is {}\n{}{trial}", latest.id, render_verification(&verified))
    })?;
    Err(silence.into())
}

fn print_output(text: &str) -> Result<(), BackupError> {
    print_line(text).map_err(BackupError::Output)
}
