//! `portolan downstream`: other registries to which the cluster pushes.

mod render;

use super::admin_api::{finish, print_result, read_file, wait_for_report};
use super::formatting::{counted, prefix_label};
use super::image_query::ImageQuery;
use super::replacement::{SettingReplacement, incomplete};
use super::terminal::print_warnings;
use super::unused_prefix::warn_if_unused;
use crate::cli::{DownstreamAction, DownstreamArgs, DownstreamListArgs, DownstreamSetArgs};
use crate::client::{ClientError, NodeClient, ReportResponse};
use portolan_api::endpoints::downstreams::{
    COMPARE_DOWNSTREAM, LIST_DOWNSTREAMS, REMOVE_DOWNSTREAM, SET_DOWNSTREAM, SYNC_DOWNSTREAM,
};
use portolan_meta::tag_pattern::TagPattern;
use portolan_process::error::CommandError;
use portolan_registry::{
    DownstreamComparison, DownstreamReport, DownstreamSettings, DownstreamState, DownstreamsReport, RepoPrefix,
    SecretChange, SecretChanges,
};
use serde_json::{Value, json};
use std::io;
use std::time::{Duration, Instant};
use url::Url;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// Time for which the node may be away during a full pass.
const OUTAGE_LIMIT: Duration = Duration::from_secs(60);
/// Time for which a downstream may fail as a whole during a full pass. The error at its start may be an old one.
const ERROR_LIMIT: Duration = Duration::from_secs(15);
/// A node may wait for the other registry, and for a credential helper.
const REMOTE_TIMEOUT: Duration = Duration::from_secs(120);

/// Runs a subcommand.
///
/// # Errors
/// Fails if the node refuses the request or does not answer, or if a downstream lags or fails.
pub async fn run(command: &DownstreamAction) -> Result<(), CommandError> {
    match command {
        DownstreamAction::Set(args) => set(args).await,
        DownstreamAction::Ls(args) => list(args).await,
        DownstreamAction::Sync(args) if args.dry_run => compare(&args.downstream).await,
        DownstreamAction::Sync(args) => sync(&args.downstream).await,
        DownstreamAction::Rm(args) => {
            let client = NodeClient::from_args(&args.query.server)?;
            let removed = client.call(&REMOVE_DOWNSTREAM, &parameters(args)).await?;
            print_result(&args.query, &removed, |_| format!("removed {}; its images stay there", subject(args)))
        }
    }
}

fn parameters(args: &DownstreamArgs) -> Vec<(&'static str, &str)> {
    vec![("prefix", args.prefix.as_str()), ("name", args.name.as_str())]
}

fn subject(args: &DownstreamArgs) -> String {
    format!("downstream {} of {}", args.name, prefix_label(args.prefix.as_str()))
}

fn find<'r>(report: &'r DownstreamsReport, args: &DownstreamArgs) -> Option<&'r DownstreamReport> {
    report.downstreams.iter().find(|one| one.prefix == args.prefix && one.name == args.name)
}

async fn set(args: &DownstreamSetArgs) -> Result<(), CommandError> {
    let named = &args.downstream;
    let client = NodeClient::from_args(&named.query.server)?;
    let listed = client.call(&LIST_DOWNSTREAMS, &[("prefix", named.prefix.as_str())]).strict().await?;
    let old = SettingReplacement::new(&args.merging, find(&listed.data, named).cloned());
    let wanted = settings(args, &old)?;
    print_warnings(&Vec::from_iter(args.tags.iter().flat_map(TagPattern::mistakes)));

    let mut parameters = parameters(named);
    parameters.extend(args.dry_run.then_some(("dry_run", "true")));
    let request = client.call(&SET_DOWNSTREAM, &parameters).body(&wanted).within(REMOTE_TIMEOUT);
    let report = request.if_match(old.etag_or_absent(|old| Some(old.revision))).await?;

    let stored = find(&report.data, named);
    let preview = stored.filter(|_| args.dry_run).map(|stored| preview(stored, &wanted, &report.data.changed));
    let new = preview.as_ref().or(stored);
    old.with_secrets(&report.data.changed).print(&named.query, new)?;
    if let Some(repositories) = &report.data.repositories {
        return finish(&named.query, &report.json, &render::selection(repositories), true);
    }

    warn_if_unused(&client, named.prefix.as_str()).await;
    let mut lines = vec![format!("{}: {}", subject(named), wanted.url)];
    lines.extend(new.and_then(|new| new.realm.as_ref()).map(|realm| format!("token service: {realm}")));
    let next = "the cluster sends the selected tags now; `portolan downstream ls` shows the progress";
    lines.push(new.and_then(render::pause).unwrap_or_else(|| next.to_owned()));
    finish(&named.query, &report.json, &lines, true)
}

fn settings(
    args: &DownstreamSetArgs,
    old: &SettingReplacement<DownstreamReport>,
) -> Result<DownstreamSettings, CommandError> {
    let remote = &args.remote;
    Ok(DownstreamSettings {
        url: old.value(remote.url.clone(), |old| Some(old.url.clone())).ok_or_else(|| incomplete("--url"))?,
        credentials: read_file(remote.credentials_file.as_deref())?.map(|login| login.trim().to_owned()),
        credential_helper: remote.credential_helper.clone(),
        ca: old.value(read_file(remote.ca_file.as_deref())?, |old| old.ca.clone()),
        allow_hosts: old.list(&remote.allow_host, |old| old.allow_hosts.clone()),
        via: old.list(&args.via, |old| old.via.clone()),
        only: old.list(&args.only, |old| old.only.clone()),
        tags: old.value(args.tags.clone().map(String::from), |old| old.tags.clone()),
        bytes_per_second: old.value(args.rate, |old| old.bytes_per_second),
        overwrite: old.flag(args.overwrite, args.no_overwrite, |old| old.overwrite),
        no_attachments: old.flag(args.no_attachments, args.attachments, |old| old.no_attachments),
        ignore_never_outside: old
            .flag(args.ignore_never_outside, args.respect_never_outside, |old| old.ignore_never_outside),
    })
}

/// The settings that a downstream would have. The response to a dry run still has the stored ones.
fn preview(stored: &DownstreamReport, wanted: &DownstreamSettings, secrets: &SecretChanges) -> DownstreamReport {
    let wanted = wanted.clone().respelled().unwrap_or_else(|_| wanted.clone());
    let [old_origin, new_origin] = [&stored.url, &wanted.url].map(|url| Url::parse(url).map(|url| url.origin()));
    let keeps_helper = wanted.credentials.is_none() && old_origin == new_origin;
    let change = secrets.get("credentials");

    DownstreamReport {
        url: wanted.url,
        has_credentials: change.map_or(stored.has_credentials, |change| *change != SecretChange::Removed),
        credential_helper: wanted.credential_helper.or(stored.credential_helper.clone().filter(|_| keeps_helper)),
        ca: wanted.ca,
        allow_hosts: wanted.allow_hosts,
        via: wanted.via,
        only: wanted.only,
        tags: wanted.tags,
        bytes_per_second: wanted.bytes_per_second,
        overwrite: wanted.overwrite,
        no_attachments: wanted.no_attachments,
        ignore_never_outside: wanted.ignore_never_outside,
        ..stored.clone()
    }
}

async fn list(args: &DownstreamListArgs) -> Result<(), CommandError> {
    // A mistyped prefix or glob selects nothing, and must not pass for a finished rollout.
    let may_be_empty = args.prefix.is_none() && args.image.is_none() && args.wait.is_none();
    let passes = |report: &DownstreamsReport| {
        report.is_complete() || may_be_empty && !report.downstreams.iter().any(|one| report.lags(one))
    };
    let pending = |report: &DownstreamsReport| (!passes(report)).then(|| render::waiting(report));
    let read = async |client: &NodeClient, parameter, subject: &str| {
        client.call(&LIST_DOWNSTREAMS, &[(parameter, subject)]).within(REMOTE_TIMEOUT).await
    };

    let listed = if let Some(image) = &args.image {
        let mut query = ImageQuery::at_server(image, &args.query.server)?;
        let ask = async || query.run(async |client, image| read(client, "image", &image.to_string()).await).await;
        wait_for_report(args.wait, ask, pending).await?
    } else {
        let client = NodeClient::from_args(&args.query.server)?;
        let prefix = args.prefix.clone().unwrap_or_default();
        wait_for_report(args.wait, async || read(&client, "prefix", prefix.as_str()).await, pending).await?
    };
    finish(&args.query, &listed.json, &render::list(&listed.data), passes(&listed.data))
}

async fn sync(args: &DownstreamArgs) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&args.query.server)?;
    let started = client.call(&SYNC_DOWNSTREAM, &parameters(args)).within(REMOTE_TIMEOUT).await?;
    let untagged = started.data.untagged;

    let ended = follow_pass(&client, args, started).await?;
    let Some(downstream) = find(&ended.data, args) else {
        return Err(io::Error::other(format!("{} was removed before all tags were compared", subject(args))).into());
    };

    let is_complete = downstream.pass.is_none() && !is_blocked(downstream);
    let is_empty = downstream.selects_tags == Some(false);
    let mut lines = render::remarks(downstream);
    lines.extend(render::untagged(untagged));
    lines.push(match downstream.failed {
        _ if !is_complete => format!("the sync of {} has not ended; see `portolan downstream ls`", subject(args)),
        0 if is_empty => selects_nothing(args),
        0 => format!("{} is synchronized", subject(args)),
        failed => format!("{} cannot be sent; the cluster keeps trying", counted(failed, "tag")),
    });

    // Only the first response counts the images without a tag.
    let mut report: Value = client.parse(&ended.json)?;
    report["untagged"] = json!(untagged);
    finish(&args.query, &report.to_string(), &lines, is_complete && !is_empty && downstream.failed == 0)
}

/// A mistyped prefix or glob must not pass for a complete copy.
fn selects_nothing(args: &DownstreamArgs) -> String {
    format!("{} selects no tag; check its prefix, --only and --tags", subject(args))
}

/// Whether nothing can be sent to a downstream.
fn is_blocked(downstream: &DownstreamReport) -> bool {
    downstream.error.is_some() || downstream.state == DownstreamState::Paused
}

/// Shows the progress of a full pass until it ends or stays blocked, or the downstream is gone.
async fn follow_pass(
    client: &NodeClient,
    args: &DownstreamArgs,
    mut listed: ReportResponse<DownstreamsReport>,
) -> Result<ReportResponse<DownstreamsReport>, ClientError> {
    let [mut shown, mut answered, mut unblocked] = [Instant::now(); 3];
    while let Some(downstream) = find(&listed.data, args)
        && let Some(pass) = downstream.pass
    {
        if !is_blocked(downstream) {
            unblocked = answered;
        } else if answered.duration_since(unblocked) > ERROR_LIMIT {
            break;
        }

        if shown.elapsed() >= PROGRESS_INTERVAL {
            let line = downstream.error.clone().unwrap_or_else(|| render::progress(pass.done, pass.total));
            eprintln!("portolan: {line}");
            shown = Instant::now();
        }

        tokio::time::sleep(POLL_INTERVAL).await;
        match client.call(&LIST_DOWNSTREAMS, &[("prefix", args.prefix.as_str())]).await {
            Err(error) if error.is_temporary() && answered.elapsed() < OUTAGE_LIMIT => {}
            result => {
                listed = result?;
                answered = Instant::now();
            }
        }
    }
    Ok(listed)
}

async fn compare(args: &DownstreamArgs) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&args.query.server)?;
    let whole = compare_all_pages(&client, args).await?;
    let mut lines = render::comparison(&whole);
    lines.extend((whole.compared == 0).then(|| selects_nothing(args)));
    finish(&args.query, &json!(whole).to_string(), &lines, whole.compared > 0 && whole.missing.is_empty())
}

async fn compare_all_pages(client: &NodeClient, args: &DownstreamArgs) -> Result<DownstreamComparison, ClientError> {
    let read = async |after: Option<&str>| {
        let mut parameters = parameters(args);
        parameters.extend(after.map(|next| ("after", next)));
        // A comparison is a POST, but its error must not say that a change may have been applied.
        client.call(&COMPARE_DOWNSTREAM, &parameters).within(REMOTE_TIMEOUT).await.map_err(ClientError::into_cause)
    };

    let mut whole = read(None).await?.data;
    while let Some(next) = whole.next.take() {
        eprintln!("portolan: {}", render::progress(whole.compared, whole.total));
        let page = read(Some(&next)).await?.data;
        whole.compared += page.compared;
        whole.quarantined += page.quarantined;
        whole.missing.extend(page.missing);
        whole.next = page.next;
    }
    Ok(whole)
}

/// Names the downstreams that keep their copies after a quarantine or a purge below a prefix. `repositories` are the
/// affected ones, or none if these are unknown.
pub(super) async fn warn_about_copies(client: &NodeClient, prefix: &str, repositories: &[&str], action: &str) {
    let listed = client.call(&LIST_DOWNSTREAMS, &[("prefix", prefix)]).await;
    print_warnings(&copy_warnings(listed.map(|listed| listed.data), repositories, action));
}

fn copy_warnings(listed: Result<DownstreamsReport, ClientError>, repositories: &[&str], action: &str) -> Vec<String> {
    // The selection does not count, because an earlier one may have been wider.
    let affected: Vec<RepoPrefix> = repositories.iter().filter_map(|name| RepoPrefix::parse(name).ok()).collect();
    let may_have_copy =
        |one: &&DownstreamReport| affected.is_empty() || affected.iter().any(|repo| one.prefix.contains(repo));
    let describe = |one: &DownstreamReport| {
        format!(
            "a {action} does not apply at downstream {} ({}); delete the copies there that `portolan downstream ls` lists",
            render::label(one),
            one.url
        )
    };
    warnings_about(listed, &format!("a {action} does not apply at downstreams"), |downstreams| {
        downstreams.iter().filter(may_have_copy).map(describe).collect()
    })
}

/// Names the downstreams that may have images of a prefix which `--never-outside` now restricts.
pub(super) async fn warn_about_residency(client: &NodeClient, prefix: &str) {
    let listed = client.call(&LIST_DOWNSTREAMS, &[("prefix", prefix)]).await;
    print_warnings(&residency_warnings(listed.map(|listed| listed.data)));
}

fn residency_warnings(listed: Result<DownstreamsReport, ClientError>) -> Vec<String> {
    let describe = |one: &DownstreamReport| {
        let consequence = if one.ignore_never_outside {
            "it has --ignore-never-outside, so the cluster keeps sending images there"
        } else {
            "the cluster stops sending these repositories, but you have to delete their copies there"
        };
        format!("downstream {} ({}) may have copies outside these regions; {consequence}", render::label(one), one.url)
    };
    warnings_about(listed, "downstreams may have copies outside these regions", |downstreams| {
        downstreams.iter().map(describe).collect()
    })
}

/// Describes the listed downstreams. If they are unknown, it warns about the `risk` in general.
fn warnings_about(
    listed: Result<DownstreamsReport, ClientError>,
    risk: &str,
    describe: impl FnOnce(&[DownstreamReport]) -> Vec<String>,
) -> Vec<String> {
    match listed {
        Ok(report) => describe(&report.downstreams),
        // The node is older than downstreams.
        Err(error) if error.is_not_found() => Vec::new(),
        Err(error) => vec![format!("{risk}, and listing them failed: {error}")],
    }
}

#[cfg(test)]
mod tests;
