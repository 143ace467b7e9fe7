//! `portolan gc`: the trash and the garbage collection.

pub(super) mod render;

use super::admin_api::{ChangeRequest, change_error, reported_change, request_change, send_change};
use super::formatting::{milliseconds, now_ms};
use super::image_query::ImageQuery;
use super::terminal::{print_line, print_report};
use crate::cli::{GcCommand, GcExplainArgs, GcPauseArgs, GcRestoreArgs, GcRunArgs, QueryArgs, repo_prefix};
use crate::client::{ClientError, NodeClient, ReportResponse};
use crate::request::encode;
use portolan_oci::Digest;
use portolan_process::error::{CommandError, UnfinishedDeletion, UsageError};
use portolan_registry::{
    ExplainReport, GcPauseRequest, GcReport, GcRunReport, ImageRef, RestoreReport, RestoreRequest,
};
use render::{render_explanation, render_pause, render_restore, render_run, render_status};
use std::io;
use std::time::Duration;

/// Path of the garbage collection.
const TARGET: &str = "/api/v1/gc";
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
    let report = client.report_within::<GcReport>(TARGET, REPORT_TIMEOUT).await?;
    Ok(print_report(&report, args.json, |report| render_status(report, now_ms()))?)
}

async fn collect(args: &GcRunArgs) -> Result<(), CommandError> {
    let time = ROUND_TIMES[usize::from(args.wait)];
    let target = format!("{TARGET}/run?timeout={}s&wait={}", time.as_secs(), args.wait);
    let client = NodeClient::from_args(&args.query.server)?;
    let request = ChangeRequest::post(&target).with_timeout(time + REPORT_TIMEOUT);
    let (report, json) = request_change::<GcRunReport>(&client, request).await?;
    print_line(&if args.query.json { json.trim_end().to_owned() } else { render_run(&report) })?;
    if report.done { Ok(()) } else { Err(UnfinishedDeletion::Collection.into()) }
}

async fn pause(args: &GcPauseArgs) -> Result<(), CommandError> {
    let wanted = GcPauseRequest { for_ms: milliseconds(args.length), reason: args.reason.clone() };
    let target = format!("{TARGET}/pause");
    let client = NodeClient::from_args(&args.query.server)?;
    let request = ChangeRequest::create(&target, &wanted)?;
    send_change(&client, request, &args.query, |report: &GcReport| render_pause(report, now_ms())).await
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
    let report = match named_subject(&args.subject) {
        NamedSubject::Blob(digest) => {
            request_explanation(&NodeClient::from_args(&args.query.server)?, &format!("digest={digest}")).await
        }
        NamedSubject::ShortDigest => {
            return Err(CommandError::Usage(UsageError::ShortDigest(args.subject.clone())));
        }
        NamedSubject::Repository(name) => {
            request_explanation(&NodeClient::from_args(&args.query.server)?, &format!("name={}", encode(name))).await
        }
        NamedSubject::Image => {
            let mut query = ImageQuery::at_server(&args.subject, &args.query.server)?;
            query
                .run(async |client: &NodeClient, image: &ImageRef| {
                    request_explanation(client, &format!("image={}", encode(&image.to_string()))).await
                })
                .await
        }
    };
    Ok(print_report(&report?, args.query.json, |report| render_explanation(report, now_ms()))?)
}

async fn request_explanation(client: &NodeClient, query: &str) -> Result<ReportResponse<ExplainReport>, ClientError> {
    client.report_within(&format!("{TARGET}/explain?{query}"), REPORT_TIMEOUT).await
}

async fn restore(args: &GcRestoreArgs) -> Result<(), CommandError> {
    let wanted =
        RestoreRequest { within_ms: args.since.map(milliseconds), by_rule: args.by_rule, dry_run: args.dry_run };
    let body = serde_json::to_string(&wanted).map_err(io::Error::other)?;
    let report = if args.since.is_some() {
        let prefix = repo_prefix(&args.target)
            .map_err(|reason| CommandError::Usage(UsageError::Prefix { prefix: args.target.clone(), reason }))?;
        let client = NodeClient::from_args(&args.query.server)?;
        client.prepare_change().await?;
        request_restore(&client, &format!("prefix={}", encode(prefix.as_str())), &body).await
    } else {
        let mut query = ImageQuery::at_server(&args.target, &args.query.server)?;
        query.client.prepare_change().await?;
        query
            .run(async |client: &NodeClient, image: &ImageRef| {
                request_restore(client, &format!("image={}", encode(&image.to_string())), &body).await
            })
            .await
    };
    let report = report.map_err(change_error)?;
    print_report(&report, args.query.json, render_restore)?;
    match report.data.failed.len() {
        0 => Ok(()),
        failed => Err(UnfinishedDeletion::Restore(failed).into()),
    }
}

async fn request_restore(
    client: &NodeClient,
    query: &str,
    body: &str,
) -> Result<ReportResponse<RestoreReport>, ClientError> {
    let target = format!("{TARGET}/restore?{query}");
    let change = ChangeRequest::post(&target).with_body(body.to_owned()).with_timeout(RESTORE_TIMEOUT);
    reported_change(client, &change).await
}

#[cfg(test)]
mod tests;
