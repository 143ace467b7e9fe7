//! `portolan storage`: moves the blobs of a region between its disks and a bucket.

use super::admin_api::{finish, read_file};
use super::formatting::{age, bytes, counted, grouped};
use super::replacement::{SettingReplacement, print_changes};
use super::terminal::{align_right, print_report, render_marked_table, require_confirmation, table};
use crate::cli::{StorageAction, StorageSetArgs};
use crate::client::{ClientError, NodeClient, ReportResponse};
use portolan_api::endpoints::storage::{READ_STORAGE, SET_STORAGE};
use portolan_process::error::CommandError;
use portolan_registry::{RegionStorage, StorageChange, StorageKind, StorageReport, StorageRequest};
use portolan_units::time::{minute, now_ms, parse_moment};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// The node may have to read the rows of all blobs.
const TIMEOUT: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// Age in milliseconds from which the time of a count is shown.
const OLD_COUNT_MS: u64 = 60_000;
const COUNTING: &str = "the node is counting the blobs";

/// Runs a subcommand.
///
/// # Errors
/// Fails if the node refuses the request or does not answer. `status` also fails if a node cannot use its bucket.
pub async fn run(action: &StorageAction) -> Result<(), CommandError> {
    let query = match action {
        StorageAction::Set(args) => return set(args).await,
        StorageAction::Status(query) => query,
    };
    let report = read(&NodeClient::from_args(&query.server)?).await?;
    print_report(&report, query.json, render)?;
    let is_ok = report.data.regions.iter().all(|region| region.error.is_none());
    if is_ok { Ok(()) } else { Err(CommandError::NeedsAttention) }
}

async fn read(client: &NodeClient) -> Result<ReportResponse<StorageReport>, ClientError> {
    client.call(&READ_STORAGE, &[]).within(TIMEOUT).await
}

async fn read_region(client: &NodeClient, region: &str) -> Result<Option<RegionStorage>, ClientError> {
    let report = client.call(&READ_STORAGE, &[("brief", "true")]).await?;
    Ok(report.data.regions.into_iter().find(|found| found.region == region))
}

/// The node keeps the omitted options of a bucket that it knows.
fn request(args: &StorageSetArgs, old: &SettingReplacement<RegionStorage>) -> Result<StorageRequest, CommandError> {
    let target = args.target.clone();
    let flags = StorageRequest {
        kind: StorageKind::Disks,
        machine_credentials: args.machine_credentials,
        take_over: args.take_over,
        accept_loss: args.accept_loss,
        abandon: args.abandon,
        ..StorageRequest::default()
    };
    let Some(url) = target.bucket else { return Ok(flags) };

    // A move to another bucket must not end the server-side encryption by omission.
    let keeps_encryption = |old: &&RegionStorage| {
        target.sse.is_none() && url.starts_with("s3://") && old.url.as_deref() != Some(url.as_str())
    };
    let former = old.kept().filter(keeps_encryption);

    Ok(StorageRequest {
        kind: StorageKind::Bucket,
        url: Some(url),
        credentials: read_file(target.credentials_file.as_deref())?,
        endpoint: old.field(target.endpoint),
        bucket_region: old.field(target.bucket_region),
        ca: old.field(read_file(target.ca_file.as_deref())?),
        redirect: old.field(target.redirect),
        virtual_hosted: old.field(target.virtual_hosted),
        sse: old.field(target.sse).or_else(|| former?.sse.clone()),
        sse_kms_key: old.field(target.sse_kms_key).or_else(|| former?.sse_kms_key.clone()),
        ..flags
    })
}

/// The storage of a region as the options that set it.
fn values(storage: Option<&RegionStorage>, has_new_keys: bool) -> Value {
    let storage = storage.cloned().unwrap_or_default();
    let has_keys = storage.url.is_some() && !storage.machine_credentials;
    json!({
        "--bucket": storage.url,
        "--credentials-file": has_keys.then_some(if has_new_keys { "(new secret)" } else { "(secret)" }),
        "--machine-credentials": storage.machine_credentials,
        "--endpoint": storage.endpoint,
        "--bucket-region": storage.bucket_region,
        "--ca-file": storage.ca,
        "--redirect": storage.redirect,
        "--addressing": if storage.virtual_hosted { "virtual" } else { "path" },
        "--sse": storage.sse,
        "--sse-kms-key": storage.sse_kms_key,
    })
}

async fn set(args: &StorageSetArgs) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&args.query.server)?;
    let region = &args.region;
    let old = SettingReplacement::new(&args.merging, read_region(&client, region).await?);
    let mut wanted = request(args, &old)?;

    let send = async |wanted: &StorageRequest, dry_run: bool| {
        let request = client.call(&SET_STORAGE, &[("region", region), ("dry_run", &dry_run.to_string())]);
        request.body(wanted).within(TIMEOUT).await
    };
    if args.abandon && !args.yes && !args.dry_run {
        let preview = send(&wanted, true).await?.data;
        losses(&preview).iter().for_each(|line| eprintln!("{line}"));
        require_confirmation(&format!("Abandon the bucket of {region}?"))?;
        wanted.abandoned = Some(preview.abandoned);
    }
    let before = if args.wait && !args.dry_run { Some(read(&client).await?.data) } else { None };
    let ReportResponse { data: change, json, .. } = send(&wanted, args.dry_run).await?;
    if !args.dry_run
        && let Ok(new) = read_region(&client, region).await
    {
        let has_new_keys = wanted.credentials.is_some();
        print_changes(&args.query, &values(old.stored(), false), &values(new.as_ref(), has_new_keys))?;
    }

    change.warnings.iter().for_each(|text| eprintln!("portolan: warning: {}", text.replace(char::is_control, " ")));
    let place = change.url.as_ref().map_or_else(|| "on its disks".to_owned(), |url| format!("in {url}"));
    let mut lines = losses(&change);
    let mut is_ok = true;
    match before {
        _ if args.dry_run => lines.push(format!("{region} can store its blobs {place}; nothing has changed")),
        None => lines.push(format!(
            "{region} stores its blobs {place}; `portolan storage status` shows whether any still have to move"
        )),
        Some(before) => {
            let (text, is_whole) = match wait(&client, region, change.url.as_deref()).await? {
                Some(after) if after.lost_blobs > before.lost_blobs + change.lost_blobs => {
                    let lost = counted(after.lost_blobs - before.lost_blobs, "blob");
                    let images = after.lost_images.join("\n  ");
                    (
                        format!(
                            "{region} stores its blobs {place}, but has lost {lost}; push these again:\n  {images}"
                        ),
                        false,
                    )
                }
                Some(_) => (format!("{region} stores its blobs {place}; it has left the previous store"), true),
                None => (
                    format!("another client has changed the storage of {region}; see `portolan storage status`"),
                    false,
                ),
            };
            lines.push(text);
            is_ok = is_whole;
        }
    }
    finish(&args.query, &json, &lines, is_ok)
}

/// Shows the progress of a move until its end. Returns the last report; `None` if the region gets another target.
async fn wait(client: &NodeClient, region: &str, url: Option<&str>) -> Result<Option<StorageReport>, ClientError> {
    let mut shown: Option<Instant> = None;
    loop {
        let line = match read(client).await {
            // After a restart, the node may not have applied the change yet.
            Ok(report) if !report.is_confirmed() => "waiting for a leader".to_owned(),
            Ok(report) if report.data.counting => COUNTING.to_owned(),
            Ok(report) => match report.data.regions.iter().find(|found| found.region == region) {
                Some(found) if found.moving && found.url.as_deref() == url => notes(found).join("; "),
                found if found.and_then(|found| found.url.as_deref()) == url => return Ok(Some(report.data)),
                _ => return Ok(None),
            },
            Err(error) if error.is_temporary() => format!("{}; retrying", error.reason()),
            Err(error) => return Err(error),
        };
        if shown.is_none_or(|shown| shown.elapsed() >= PROGRESS_INTERVAL) {
            eprintln!("portolan: {line}{}", if shown.is_none() { " (the move continues after Ctrl-C)" } else { "" });
            shown = Some(Instant::now());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn losses(change: &StorageChange) -> Vec<String> {
    let buckets = change.abandoned.join(" and ");
    let mut lines = vec![match change.lost_blobs {
        0 if buckets.is_empty() => return Vec::new(),
        blobs if buckets.is_empty() => {
            format!("the server lacks the only copy of {}, of these images:", counted(blobs, "blob"))
        }
        0 => format!("abandoning {buckets} loses no blob"),
        blobs => format!("abandoning {buckets} loses the last copy of {}, of these images:", counted(blobs, "blob")),
    }];
    lines.extend(change.lost_images.iter().map(|image| format!("  {image}")));
    lines.extend((!change.all_lost_named).then(|| "  and others".to_owned()));
    lines
}

/// The progress of a move, and the failure. That comes from another server, so it must not control the terminal.
fn notes(storage: &RegionStorage) -> Vec<String> {
    let source = if storage.leaving.is_empty() { "the disks".to_owned() } else { storage.leaving.join(" and ") };
    let end = storage.eta_ms.map(|eta_ms| format!("; ends in about {}", age(eta_ms.max(1_000)))).unwrap_or_default();
    let size = bytes(storage.remaining_bytes as f64);
    let progress = storage.moving.then(|| match storage.remaining_blobs {
        0 => format!("all blobs have left {source}; cleaning up"),
        blobs => format!("{} ({size}) left to move from {source}{end}", counted(blobs, "blob")),
    });
    progress.into_iter().chain(storage.error.iter().map(|error| error.replace(char::is_control, " "))).collect()
}

fn render(report: &StorageReport) -> String {
    let mut rows = table(&["REGION", "STORAGE", "STATE", "OBJECTS", "IN BUCKET", "ON DISKS", "CACHED", "TO COPY"]);
    let mut below = String::new();
    for row in &report.regions {
        let place = row.url.clone().unwrap_or_else(|| row.kind.to_string());
        let sizes =
            [row.bucket_bytes, row.disk_bytes, row.cache_bytes, row.moving_bytes].map(|size| bytes(size as f64));
        let mut cells = [[row.region.clone(), place, row.state.to_string(), grouped(row.objects)], sizes].concat();
        if report.counting {
            cells[3..].fill("-".to_owned());
        }
        rows.add_row(cells);
        let known = RegionStorage { moving: row.moving && !report.counting, ..row.clone() };
        below.extend(notes(&known).iter().map(|note| format!("\n{}: {note}", row.region)));
    }
    let is_old = |at: &&str| parse_moment(at).is_some_and(|at_ms| at_ms + OLD_COUNT_MS < now_ms());
    below.extend(report.counted_at.as_deref().filter(is_old).map(|at| format!("\ncounted at {}", minute(at))));
    below.extend(report.counting.then(|| format!("\n{COUNTING}; run this again for the numbers")));
    align_right(&mut rows, 3..8);
    let rows = render_marked_table(&rows, |row| report.regions.get(row).is_some_and(|row| row.error.is_some()));
    format!("{rows}\n{below}").trim_end().to_owned()
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{NodeClient, RegionStorage, SettingReplacement, StorageAction, StorageReport, render, request, wait};
    use crate::cli::{Cli, CliCommand};
    use crate::fake_node::{error_body, serve};
    use clap::Parser;
    use std::sync::atomic::{AtomicUsize, Ordering};

    #[test]
    fn a_new_bucket_keeps_the_encryption_and_only_a_replacement_resets_options() {
        let stored = RegionStorage {
            url: Some("s3://old".to_owned()),
            sse: Some("aws:kms".to_owned()),
            sse_kms_key: Some("images".to_owned()),
            ..RegionStorage::default()
        };

        for (options, sse, key, redirect) in [
            ("--bucket s3://old", None, None, None),
            ("--bucket s3://old --replace", Some(""), Some(""), Some(false)),
            ("--bucket s3://new", Some("aws:kms"), Some("images"), None),
            ("--bucket s3://new --sse AES256", Some("AES256"), None, None),
            ("--bucket gs://new", None, None, None),
            ("--disks --replace", None, None, None),
        ] {
            let line = format!("portolan storage set eu {options}");
            let CliCommand::Storage(StorageAction::Set(args)) = Cli::parse_from(line.split(' ')).command else {
                panic!("{line}");
            };

            let wanted = request(&args, &SettingReplacement::new(&args.merging, Some(stored.clone()))).unwrap();

            assert_eq!([wanted.sse.as_deref(), wanted.sse_kms_key.as_deref()], [sse, key], "{options}");
            assert_eq!(wanted.redirect, redirect, "{options}");
        }
    }

    #[test]
    fn a_missing_count_is_not_zero_and_an_old_one_has_its_time() {
        let regions = vec![RegionStorage { moving: true, ..Default::default() }];
        let text = render(&StorageReport { regions, counting: true, ..Default::default() });
        assert!(text.contains("counting") && !text.contains('0') && !text.contains("cleaning up"), "{text}");
        for (at, is_shown) in [("2020-01-02T03:04:05Z", true), ("2999-01-02T03:04:05Z", false)] {
            let text = render(&StorageReport { counted_at: Some(at.to_owned()), ..Default::default() });
            assert_eq!(text.contains("counted at"), is_shown, "{text}");
        }
    }

    #[tokio::test]
    async fn a_wait_outlasts_a_restart_and_notices_another_target() {
        static REQUESTS: AtomicUsize = AtomicUsize::new(0);
        let node = serve(|_| match REQUESTS.fetch_add(1, Ordering::Relaxed) {
            0 => (503, error_body("UNAVAILABLE", "the node is starting")),
            request => {
                let region = RegionStorage { region: "eu".to_owned(), moving: request != 2, ..Default::default() };
                (200, serde_json::to_string(&StorageReport { regions: vec![region], ..Default::default() }).unwrap())
            }
        });
        let client = NodeClient::new(&node).unwrap();
        assert!(wait(&client, "eu", None).await.unwrap().is_some());
        assert_eq!(REQUESTS.load(Ordering::Relaxed), 3);
        assert!(wait(&client, "eu", Some("s3://images/eu")).await.unwrap().is_none());
    }
}
