//! `portolan scan`.

mod render;

use super::admin_api::{finish, print_result};
use super::formatting::{counted, milliseconds};
use super::image_query::ImageQuery;
use super::replacement::{SettingReplacement, incomplete, print_changes};
use super::terminal::{print_line, print_report};
use super::unused_prefix::warn_if_unused;
use crate::cli::{
    ExceptionArgs, ExceptionCommand, ExceptionSetArgs, QueryArgs, ScanAction, ScanEnableArgs, ScanFindArgs,
    ScanShowArgs, ScannedImageArgs,
};
use crate::client::{ClientError, NodeClient, ReportResponse};
use indicatif::ProgressBar;
use portolan_api::endpoints::gates::LIST_GATES;
use portolan_api::endpoints::scan::{
    DISABLE_SCANNING, ENABLE_SCANNING, FIND_IMAGES, LIST_EXCEPTIONS, READ_SBOM, READ_SCAN, READ_SCANNING,
    REMOVE_EXCEPTION, RUN_SCAN, SET_EXCEPTION,
};
use portolan_process::error::CommandError;
use portolan_registry::scanning::{ExceptionReport, ExceptionRequest, ScanReport, ScanState, ScanningRequest};
use portolan_registry::{ImageRef, RepoPrefix};
use serde_json::json;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Time limit of a request for which the node reads many reports.
const READ_TIMEOUT: Duration = Duration::from_secs(120);
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(2);

/// Runs a subcommand of `portolan scan`.
pub async fn run(command: &ScanAction) -> Result<(), CommandError> {
    match command {
        ScanAction::Enable(args) => enable(args).await,
        ScanAction::Disable(args) => disable(args).await,
        ScanAction::Status(args) => {
            let report = NodeClient::from_args(&args.server)?.call(&READ_SCANNING, &[]).within(READ_TIMEOUT).await?;
            print_report(&report, args.json, render::status)?;
            if report.data.problems.is_empty() { Ok(()) } else { Err(CommandError::NeedsAttention) }
        }
        ScanAction::Show(args) => show(args).await,
        ScanAction::Run(args) => run_again(args).await,
        ScanAction::Find(args) => find(args).await,
        ScanAction::Exception(command) => exception(command).await,
    }
}

async fn enable(args: &ScanEnableArgs) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&args.query.server)?;
    let read = async || {
        let known = client.call(&READ_SCANNING, &[("uncounted", "true")]).within(READ_TIMEOUT).strict().await?;
        Ok::<_, ClientError>(Some(known.data).filter(|old| old.enabled))
    };

    let old = SettingReplacement::new(&args.merging, read().await?);
    let database = old.value(args.database.clone(), |old| Some(old.settings.clone()?.database));
    let exclude: Vec<String> = args.exclude.iter().map(ToString::to_string).collect();
    let wanted = ScanningRequest {
        database: database.ok_or_else(|| incomplete("--database"))?,
        java_database: old.value(args.java_database.clone(), |old| old.settings.clone()?.java_database),
        exclude: old.list(&exclude, |old| old.settings.iter().flat_map(|own| own.exclude.clone()).collect()),
    };

    let report = old.send(|old| old.revision, || client.call(&ENABLE_SCANNING, &[]).body(&wanted), read()).await?;
    old.print(&args.query, Some(&report.data))?;
    if wanted.exclude.iter().any(String::is_empty) {
        eprintln!("warning: --exclude '' leaves out all repositories");
    }
    let mut lines = vec!["scanning is enabled; `portolan scan status` shows its progress".to_owned()];
    if report.data.nodes.is_empty() {
        lines.push("no node can scan yet; set scan.trivy on a full node, and restart it".to_owned());
    }
    finish(&args.query, &report.json, &lines, true)
}

async fn disable(args: &QueryArgs) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&args.server)?;
    let known = client.call(&READ_SCANNING, &[("uncounted", "true")]).within(READ_TIMEOUT).await;
    let report = client.call(&DISABLE_SCANNING, &[]).await?;
    if let Some(ScanningRequest { database, java_database, exclude }) = known.ok().and_then(|old| old.data.settings) {
        let java = java_database.map(|name| format!(" --java-database {name}")).unwrap_or_default();
        let excluded: String = exclude.iter().map(|prefix| format!(" --exclude '{prefix}'")).collect();
        eprintln!("to restore the settings, run `portolan scan enable --database {database}{java}{excluded}`");
    }
    print_result(args, &report, |_| "scanning is disabled; reports and SBOMs stay".to_owned())
}

/// Databases may bring new kinds of ids, so this only warns.
fn warn_if_misspelt(id: &str) {
    let is_usual = match id.to_ascii_lowercase().split(['-', ':']).collect::<Vec<_>>()[..] {
        ["cve", year, number] => year.len() == 4 && number.len() >= 4,
        ["cve", ..] | [] | [_] => false,
        ["os", ..] => !id.contains(char::is_numeric),
        [kind, ..] => kind.starts_with(char::is_alphabetic),
    };
    if !is_usual {
        eprintln!("warning: {id} probably matches nothing; give an id such as CVE-2021-44228, GHSA-… or os:fedora");
    }
}

async fn warn_about_gates_above(client: &NodeClient, prefix: &str) {
    let listed = client.call(&LIST_GATES, &[("prefix", prefix)]).await;
    for gate in listed.into_iter().flat_map(|all| all.data.gates) {
        if gate.severity.is_some() && gate.prefix.len() < prefix.len() {
            eprintln!(
                "warning: the gate of {:?} ignores this exception; set it there, with --only {prefix}",
                gate.prefix
            );
        }
    }
}

async fn show(args: &ScanShowArgs) -> Result<(), CommandError> {
    let mut query = ImageQuery::at_server(&args.image.image, &args.image.query.server)?;
    let platform = ("platform", args.platform.as_deref().unwrap_or_default());
    let read = async |client: &NodeClient, image: &ImageRef| {
        client.call(&READ_SCAN, &[("image", &image.to_string()), platform]).within(READ_TIMEOUT).await
    };
    let mut report = query.run(read).await?;
    let name = query.image.to_string();
    // The tag may move meanwhile.
    query.pin(&report.data.digest);
    let (deadline, mut pause, progress) = (Instant::now() + args.timeout, FIRST_PAUSE, ProgressBar::new_spinner());
    // Without a leader, the node may not know the current database.
    let is_waiting =
        |report: &ReportResponse<ScanReport>| args.wait && (report.data.in_progress || !report.is_confirmed());
    while is_waiting(&report) && Instant::now() < deadline {
        progress.set_message(format!("{name}: {}", report.data.error.as_deref().unwrap_or("waiting for the scan")));
        sleep(pause.min(deadline - Instant::now())).await;
        pause = LONGEST_PAUSE.min(pause * 5 / 4);
        match query.run(read).await {
            Err(error) if error.is_temporary() => {}
            result => report = result?,
        }
    }
    progress.finish_and_clear();
    let has_report = report.data.state == ScanState::Scanned || report.data.state == ScanState::NoPackages;
    if args.sbom && has_report {
        let target = READ_SBOM.route.target(&[("image", &query.image.to_string()), platform]);
        let sbom = query.client.get_within(&target, READ_TIMEOUT).await?;
        // A proxy may respond with a page of its own.
        query.client.parse::<serde::de::IgnoredAny>(&sbom)?;
        print_line(sbom.strip_suffix('\n').unwrap_or(&sbom))?;
    } else if args.sbom {
        eprintln!("portolan: {}", render::summary(&name, &report.data));
    } else {
        print_report(&report, args.image.query.json, |report| render::report(&name, report))?;
    }
    if is_waiting(&report) {
        eprintln!("portolan: the scan has not finished within --timeout; see `portolan scan status`");
    }
    if has_report && !is_waiting(&report) { Ok(()) } else { Err(CommandError::NeedsAttention) }
}

async fn run_again(args: &ScannedImageArgs) -> Result<(), CommandError> {
    let mut query = ImageQuery::at_server(&args.image, &args.query.server)?;
    let report =
        query.change(async |client, image| client.call(&RUN_SCAN, &[("image", &image.to_string())]).await).await?;
    let line = format!("the scan is requested; `portolan scan show {} --wait` waits for it", query.image);
    Ok(print_report(&report, args.query.json, |_| line)?)
}

/// Reads all pages, and prints them as one.
/// Fails if an image lacks a current report, because the result may then lack that image.
async fn find(ScanFindArgs { cve, package, below }: &ScanFindArgs) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&below.query.server)?;
    let [cve, package] = [cve, package].map(|text| text.as_deref().unwrap_or_default());
    let page = async |after: &str| {
        let parameters = [("cve", cve), ("package", package), ("prefix", below.prefix.as_str()), ("after", after)];
        let given: Vec<_> = parameters.into_iter().filter(|(_, value)| !value.is_empty()).collect();
        client.call(&FIND_IMAGES, &given).within(READ_TIMEOUT).await
    };
    let mut all = page("").await?;
    let progress = ProgressBar::new_spinner();
    while let Some(after) = all.data.next.take() {
        progress.set_message(format!("found {}, up to {after}", counted(all.data.images.len() as u64, "image")));
        let next = page(&after).await?;
        all.data.images.extend(next.data.images);
        all.data.not_scanned += next.data.not_scanned;
        all.data.unchecked += next.data.unchecked;
        all.data.out_of_scope += next.data.out_of_scope;
        (all.data.next, all.warnings) = (next.data.next, all.warnings.merge(next.warnings));
    }
    progress.finish_and_clear();
    if all.data.images.is_empty() {
        warn_if_unused(&client, below.prefix.as_str()).await;
        if !cve.is_empty() {
            warn_if_misspelt(cve);
        }
    }
    all.json = serde_json::to_string(&all.data).map_err(std::io::Error::other)?;
    print_report(&all, below.query.json, |report| render::search(if cve.is_empty() { package } else { cve }, report))?;

    let is_incomplete = all.data.not_scanned > all.data.unchecked || all.data.out_of_scope > 0;
    if is_incomplete { Err(CommandError::NeedsAttention) } else { Ok(()) }
}

fn named(args: &ExceptionArgs) -> [(&'static str, &str); 3] {
    [("prefix", args.prefix.as_str()), ("id", &args.id), ("only", args.only.as_ref().map_or("", RepoPrefix::as_str))]
}

async fn set_exception(
    ExceptionSetArgs { exception: args, time, reason }: &ExceptionSetArgs,
) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&args.query.server)?;
    let before = client.call(&LIST_EXCEPTIONS, &[("prefix", args.prefix.as_str())]).await?.data.exceptions;

    let wanted = ExceptionRequest { for_ms: milliseconds(*time), reason: reason.clone() };
    let report = client.call(&SET_EXCEPTION, &named(args)).body(&wanted).await?;

    let new = &report.data;
    let values = |one: &ExceptionReport| json!({ "until": one.until, "--reason": one.reason });
    if let Some(old) = before.iter().find(|old| old.prefix == new.prefix && old.id == new.id && old.only == new.only) {
        print_changes(&args.query, &values(old), &values(new))?;
    }

    warn_if_misspelt(&args.id);
    warn_about_gates_above(&client, args.prefix.as_str()).await;
    finish(&args.query, &report.json, &[render::exceptions(&[report.data])], true)
}

async fn exception(command: &ExceptionCommand) -> Result<(), CommandError> {
    match command {
        ExceptionCommand::Set(args) => set_exception(args).await,
        ExceptionCommand::Ls(args) => {
            let client = NodeClient::from_args(&args.query.server)?;
            let report = client.call(&LIST_EXCEPTIONS, &[("prefix", args.prefix.as_str())]).await?;
            print_result(&args.query, &report, |report| render::exceptions(&report.exceptions))
        }
        ExceptionCommand::Rm(args) => {
            let report = NodeClient::from_args(&args.query.server)?.call(&REMOVE_EXCEPTION, &named(args)).await?;
            print_result(&args.query, &report, |_| "the exception is removed".to_owned())
        }
    }
}
