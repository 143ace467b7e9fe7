//! `portolan gc`: the trash and the garbage collection.

pub(super) mod render;

use super::admin_api::print_result;
use super::formatting::{milliseconds, now_ms};
use super::image_query::ImageQuery;
use super::terminal::print_report;
use crate::cli::{GcCommand, GcExplainArgs, GcPauseArgs, GcRestoreArgs, GcRunArgs, QueryArgs, repo_prefix};
use crate::client::NodeClient;
use portolan_api::endpoints::gc::{PAUSE_GC, READ_GC, READ_GC_EXPLANATION, RESTORE_IMAGES, RUN_GC};
use portolan_oci::Digest;
use portolan_process::error::{CommandError, UnfinishedDeletion, UsageError};
use portolan_registry::{GcPauseRequest, ImageRef, RestoreRequest};
use render::{render_explanation, render_pause, render_restore, render_run, render_status};
use std::time::Duration;

/// Time limit of reports for which the node reads many images.
const REPORT_TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit of a restore, which may have many images.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(600);
/// Time for which a round may take, without and with `--wait`.
const ROUND_TIMES: [Duration; 2] = [Duration::from_secs(60), Duration::from_secs(3_600)];

/// Shows, runs, explains or pauses the garbage collection, or restores images.
///
/// # Errors
/// Fails if the node refuses the request or does not answer, or something is left to do.
pub async fn run(command: &GcCommand) -> Result<(), CommandError> {
    match command {
        GcCommand::Status(args) => status(args).await,
        GcCommand::Run(args) => collect(args).await,
        GcCommand::Explain(args) => explain(args).await,
        GcCommand::Restore(args) => restore(args).await,
        GcCommand::Pause(args) => pause(args).await,
    }
}

async fn status(args: &QueryArgs) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&args.server)?;
    let report = client.call(&READ_GC, &[]).within(REPORT_TIMEOUT).await?;
    Ok(print_report(&report, args.json, |report| render_status(report, now_ms()))?)
}

async fn collect(args: &GcRunArgs) -> Result<(), CommandError> {
    let time = ROUND_TIMES[usize::from(args.wait)];
    let timeout = format!("{}s", time.as_secs());
    let wait = args.wait.to_string();
    let mut parameters = vec![("timeout", timeout.as_str()), ("wait", &wait)];
    parameters.extend(args.end_wait.then_some(("end_wait", "true")));

    let client = NodeClient::from_args(&args.query.server)?;
    let report = client.call(&RUN_GC, &parameters).within(time + REPORT_TIMEOUT).await?;
    print_result(&args.query, &report, render_run)?;
    if report.data.done { Ok(()) } else { Err(UnfinishedDeletion::Collection.into()) }
}

async fn pause(args: &GcPauseArgs) -> Result<(), CommandError> {
    let wanted = GcPauseRequest { for_ms: milliseconds(args.length), reason: args.reason.clone() };
    let report = NodeClient::from_args(&args.query.server)?.call(&PAUSE_GC, &[]).body(&wanted).await?;
    print_result(&args.query, &report, |report| render_pause(report, now_ms()))
}

/// What an argument of `portolan gc explain` names.
#[derive(Debug, PartialEq, Eq)]
enum NamedSubject<'a> {
    Blob(Digest),
    Image,
    Repository(&'a str),
    ShortDigest,
}

/// A digest alone is a blob, and a name with a tag or a digest is an image. A host with a port is no part of the name.
fn named_subject(text: &str) -> NamedSubject<'_> {
    if let Ok(digest) = text.parse() {
        return NamedSubject::Blob(digest);
    }
    let digits = text.strip_prefix("sha256:").or_else(|| text.strip_prefix("sha512:"));
    if digits.is_some_and(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit())) {
        return NamedSubject::ShortDigest;
    }
    let name = match ImageRef::split_host(text) {
        (Some(host), rest) if host.contains(':') => rest,
        _ => text,
    };
    if name.contains([':', '@']) { NamedSubject::Image } else { NamedSubject::Repository(name) }
}

async fn explain(args: &GcExplainArgs) -> Result<(), CommandError> {
    let request = async |client: &NodeClient, parameter, subject: &str| {
        client.call(&READ_GC_EXPLANATION, &[(parameter, subject)]).within(REPORT_TIMEOUT).await
    };
    let server = &args.query.server;
    let report = match named_subject(&args.subject) {
        NamedSubject::Blob(digest) => request(&NodeClient::from_args(server)?, "digest", &digest.to_string()).await,
        NamedSubject::ShortDigest => {
            return Err(CommandError::Usage(UsageError::ShortDigest(args.subject.clone())));
        }
        NamedSubject::Repository(name) => request(&NodeClient::from_args(server)?, "name", name).await,
        NamedSubject::Image => {
            let mut query = ImageQuery::at_server(&args.subject, server)?;
            query.run(async |client, image| request(client, "image", &image.to_string()).await).await
        }
    };
    Ok(print_report(&report?, args.query.json, |report| render_explanation(report, now_ms()))?)
}

/// Restores images and tags from the trash.
///
/// # Errors
/// Fails if the node refuses, or does not answer.
pub async fn restore(args: &GcRestoreArgs) -> Result<(), CommandError> {
    let wanted =
        RestoreRequest { within_ms: args.since.map(milliseconds), by_rule: args.by_rule, dry_run: args.dry_run };
    let request = async |client: &NodeClient, parameter, subject: &str| {
        client.call(&RESTORE_IMAGES, &[(parameter, subject)]).body(&wanted).within(RESTORE_TIMEOUT).await
    };
    let report = if args.since.is_some() {
        let prefix = repo_prefix(&args.target)
            .map_err(|reason| CommandError::Usage(UsageError::Prefix { prefix: args.target.clone(), reason }))?;
        let client = NodeClient::from_args(&args.query.server)?;
        request(&client, "prefix", prefix.as_str()).await?
    } else {
        let mut query = ImageQuery::at_server(&args.target, &args.query.server)?;
        query.change(async |client, image| request(client, "image", &image.to_string()).await).await?
    };
    print_report(&report, args.query.json, render_restore)?;
    match report.data.failed.len() {
        0 => Ok(()),
        failed => Err(UnfinishedDeletion::Restore(failed).into()),
    }
}

#[cfg(test)]
mod tests;
