//! `portolan upstream`: caches of other registries, imports and migrations.

use super::admin_api::{finish, print_result, read_file};
use super::formatting::{bytes, counted, distance, milliseconds, now_ms, prefix_label};
use super::replacement::{SettingReplacement, incomplete};
use super::terminal::{render_table, require_confirmation, table};
use crate::cli::{UpstreamCommand, UpstreamImportArgs, UpstreamRemoveArgs, UpstreamSetArgs};
use crate::client::{NodeClient, ReportResponse};
use portolan_api::endpoints::gates::LIST_GATES;
use portolan_api::endpoints::upstreams::{
    CANCEL_IMPORT, COMPARE_UPSTREAM, LIST_UPSTREAMS, REMOVE_UPSTREAM, SET_UPSTREAM, START_IMPORT,
};
use portolan_meta::tag_pattern::TagPattern;
use portolan_oci::Platform;
use portolan_process::error::CommandError;
use portolan_registry::protections::duration_text;
use portolan_registry::{
    DeselectedTags, ImportReport, ImportRequest, OpenEnum, UpstreamReport, UpstreamSettings, UpstreamState,
    UpstreamsReport,
};
use portolan_units::text::printable;
use std::io;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// Time for which the node may be away during a wait.
const OUTAGE_LIMIT: Duration = Duration::from_secs(60);
/// A node may wait for the other registry, and for a credential helper.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);
const INVENTORY_WAIT: Duration = Duration::from_secs(10);
/// Number of deselected tags that are printed. The JSON has more.
const NAMED_TAGS: usize = 20;
const MIGRATION_LIMITS: &str = "\
Registries cannot list images without a tag: import the digests that are in use with --from first.
Imported images count as pushed now, and retention rules apply again after the removal.
The old registry lacks everything that was pushed here.
Only repositories that the login can list and --only permits are compared; --dry-run shows their number.
If you interrupt this command, the cluster continues; `portolan upstream import PREFIX --cancel` stops it.";

/// Runs a subcommand.
///
/// # Errors
/// Fails if the node refuses the request or does not answer, or if an upstream or an import fails.
pub async fn run(command: &UpstreamCommand) -> Result<(), CommandError> {
    match command {
        UpstreamCommand::Set(args) => set(args).await,
        UpstreamCommand::Import(args) => import(args).await,
        UpstreamCommand::Rm(args) if args.dry_run => compare(args).await,
        UpstreamCommand::Rm(args) => remove(args).await,
        UpstreamCommand::Ls(query) => {
            let listed = NodeClient::from_args(&query.server)?.call(&LIST_UPSTREAMS, &[]).await?;
            let is_ok = listed.data.upstreams.iter().all(|upstream| upstream.error.is_none());
            finish(query, &listed.json, &render(&listed.data), is_ok)
        }
    }
}

fn find<'r>(report: &'r UpstreamsReport, prefix: &str) -> Option<&'r UpstreamReport> {
    report.upstreams.iter().find(|upstream| upstream.prefix == prefix)
}

async fn set(args: &UpstreamSetArgs) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&args.query.server)?;
    let prefix = args.prefix.as_str();
    let credentials = read_file(args.remote.credentials_file.as_deref())?.map(|login| login.trim().to_owned());
    let listed = client.call(&LIST_UPSTREAMS, &[]).strict().await?;
    let old = SettingReplacement::new(&args.merging, find(&listed.data, prefix).cloned());
    let platforms: Option<Vec<_>> = args.platforms.iter().map(|one| one.as_ref().map(Platform::to_string)).collect();

    // A site that becomes a migration loses the options that only a site has.
    let kept_platforms = |old: &UpstreamReport| if args.migrate { Vec::new() } else { old.platforms.clone() };
    let wanted = UpstreamSettings {
        url: old.value(args.remote.url.clone(), |old| Some(old.url.clone())).ok_or_else(|| incomplete("--url"))?,
        credentials,
        credential_helper: args.remote.credential_helper.clone(),
        ca: old.value(read_file(args.remote.ca_file.as_deref())?, |old| old.ca.clone()),
        allow_hosts: old.list(&args.remote.allow_host, |old| old.allow_hosts.clone()),
        check_ms: old.value(args.check.map(milliseconds), |old| old.check_ms),
        keep_ms: old.value(args.keep.map(milliseconds), |old| old.keep_ms),
        migrate: old.flag(args.migrate, args.follow, |old| old.migrate),
        via: old.list(&args.via, |old| old.via.clone()),
        only: old.list(&args.only, |old| old.only.clone()),
        mirror_of: old.value(args.mirror_of.clone(), |old| old.mirror_of.clone()),
        mirror_host: old.value(args.mirror_host.clone(), |old| old.mirror_host.clone()),
        follow: old.flag(args.follow, args.migrate, |old| old.follow).then_some(true),
        tags: old.value(args.tags.clone().map(String::from), |old| old.tags.clone().filter(|_| !args.migrate)),
        bytes_per_second: old.value(args.rate, |old| old.bytes_per_second.filter(|_| !args.migrate)),
        platforms: platforms.map_or(Vec::new(), |given| old.list(&given, kept_platforms)),
        ignore_never_outside: ignores_residency(args, &old),
        accept_older: args.accept_older,
    };
    args.tags.iter().flat_map(TagPattern::mistakes).for_each(|mistake| eprintln!("warning: {mistake}"));
    for platform in args.platforms.iter().flatten().filter(|platform| !platform.is_common()) {
        eprintln!("warning: {platform} is no common platform, such as linux/amd64 or linux/arm64; check its spelling");
    }
    let mut parameters = vec![("prefix", prefix)];
    parameters.extend(args.ungated.then_some(("ungated", "true")));
    let request = client.call(&SET_UPSTREAM, &parameters).body(&wanted).within(CHANGE_TIMEOUT);
    let report = request.if_match(old.etag_or_absent(|old| old.revision)).await?;
    let has_new_source = args.remote.url.is_some() && old.kept().is_some();
    old.with_secrets(&report.data.changed).print(&args.query, find(&report.data, prefix))?;
    let site = find(&report.data, prefix).filter(|upstream| upstream.follow);
    if site.is_some_and(|site| !site.has_credentials && site.credential_helper.is_none()) {
        eprintln!("warning: without the login of a robot, `portolan site ls` at the hub does not show this site");
    }
    if let Some((tags, site)) = report.data.deselected.as_ref().zip(site) {
        eprintln!("{}", describe_deselected(tags, site));
    }
    if site.is_some() && (args.tags.is_some() || !args.only.is_empty() || has_new_source) {
        warn_about_selection(&client, prefix).await;
    }
    if site.is_some_and(|site| site.tags.is_some()) {
        warn_about_gates(&client, prefix).await;
    }
    let kind = site.map_or(if wanted.migrate { "migration from" } else { "cache of" }, |_| "site of");
    let mut lines = vec![format!("{}: {kind} {}", prefix_label(prefix), wanted.url)];
    lines.extend(site.map(|_| "it fetches the images now; `portolan upstream ls` shows the progress".to_owned()));
    lines.extend(
        find(&report.data, prefix).and_then(|upstream| Some(format!("token service: {}", upstream.realm.as_ref()?))),
    );
    if wanted.credential_helper.is_some() || wanted.credentials.is_some_and(|login| !login.is_empty()) {
        lines
            .push("readers of this prefix get everything that the credentials can pull; --only limits that".to_owned());
    }
    finish(&args.query, &report.json, &lines, true)
}

/// The node keeps an omitted value. Only a cluster that has finished its upgrade accepts one.
fn ignores_residency(args: &UpstreamSetArgs, old: &SettingReplacement<UpstreamReport>) -> Option<bool> {
    let is_reset = old.kept().is_none() && old.stored().is_some_and(|old| old.ignore_never_outside == Some(true));
    (args.ignore_never_outside || args.respect_never_outside || is_reset).then_some(args.ignore_never_outside)
}

/// A site fetches the tags that it does not select when a client pulls them, and no gate checks these.
async fn warn_about_gates(client: &NodeClient, prefix: &str) {
    let Ok(listed) = client.call(&LIST_GATES, &[("prefix", prefix)]).await else { return };
    if !listed.data.gates.is_empty() {
        eprintln!("warning: the prefix has a gate, but it does not check pulls of tags that the site does not select");
    }
}

fn describe_deselected(DeselectedTags { count, names }: &DeselectedTags, site: &UpstreamReport) -> String {
    let mut text = format!(
        "warning: the site no longer selects {}; each stays for {} from now or from its last pull:",
        counted(*count as u64, "stored tag"),
        duration_text(site.keep_ms.unwrap_or_default())
    );
    text.extend(names.iter().take(NAMED_TAGS).map(|name| format!("\n  {name}")));
    if *count > NAMED_TAGS {
        text.push_str(&format!("\n  and {} more", count - NAMED_TAGS));
    }
    text
}

/// Waits briefly for the first inventory of a site, which shows a refused source and globs that match nothing.
async fn warn_about_selection(client: &NodeClient, prefix: &str) {
    let began = Instant::now();
    while began.elapsed() < INVENTORY_WAIT
        && let Ok(listed) = client.call(&LIST_UPSTREAMS, &[]).await
        && let Some(site) = find(&listed.data, prefix)
    {
        if site.pending_bytes.is_some() || site.error.is_some() {
            let warnings =
                unmatched(site).into_iter().chain(site.error.clone().filter(|_| site.pending_bytes.is_none()));
            return warnings.for_each(|warning| eprintln!("warning: {warning}"));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn unmatched(site: &UpstreamReport) -> Option<String> {
    let has_names = site.unmatched.iter().any(|option| option.starts_with("--only"));
    let advice = if has_names { "; --only takes names below the prefix" } else { "" };
    (!site.unmatched.is_empty()).then(|| format!("nothing at the hub matches {}{advice}", site.unmatched.join(", ")))
}

async fn import(args: &UpstreamImportArgs) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&args.query.server)?;
    let prefix = args.prefix.as_str();
    if args.cancel {
        let report = client.call(&CANCEL_IMPORT, &[("prefix", prefix)]).await?;
        return print_result(&args.query, &report, |_| "the import is cancelled; the copied images stay".to_owned());
    }
    let list = read_file(args.from.as_deref())?.unwrap_or_default();
    let lines = list.split(['\n', '\r']).filter_map(|line| line.split('#').next()).map(str::trim);
    let from: Vec<String> = lines.filter(|line| !line.is_empty()).map(str::to_owned).collect();
    if let Some(path) = args.from.as_deref().filter(|_| from.is_empty()) {
        return Err(CommandError::file(path)(io::Error::other("it lists no image")));
    }

    // Only a repeated import is a setting. A single one is a job, which the next command does not continue.
    let listed = client.call(&LIST_UPSTREAMS, &[]).strict().await?;
    let stored = find(&listed.data, prefix).and_then(|upstream| upstream.import_settings.clone());
    let old = SettingReplacement::new(&args.merging, stored.filter(|import| import.every_ms.is_some()));
    let wanted = ImportRequest {
        from: old.list(&from, |old| old.from.clone()),
        every_ms: old.value(args.every.map(milliseconds), |old| old.every_ms),
    };

    let revision = find(&listed.data, prefix).and_then(|upstream| upstream.import_revision);
    let request = client.call(&START_IMPORT, &[("prefix", prefix)]).body(&wanted);
    let started = request.if_match(revision.map(|revision| format!("\"{revision}\""))).await?;
    old.print(&args.query, Some(&wanted))?;
    if !args.wait {
        let line = "the import runs; `portolan upstream ls` shows its progress";
        return print_result(&args.query, &started, |_| line.to_owned());
    }
    let ReportResponse { data: report, json, .. } =
        follow(&client, prefix, started, |upstream| upstream.import.as_ref().is_none_or(is_done)).await?;
    match find(&report, prefix).and_then(|upstream| upstream.import.as_ref()) {
        Some(pass) => finish(&args.query, &json, &describe(pass), pass.failed.is_empty()),
        None => finish(&args.query, &json, &["the import has been cancelled".to_owned()], false),
    }
}

async fn compare(args: &UpstreamRemoveArgs) -> Result<(), CommandError> {
    let (client, prefix) = (NodeClient::from_args(&args.query.server)?, args.prefix.as_str());
    let started = client.call(&COMPARE_UPSTREAM, &[("prefix", prefix)]).await?;
    let ReportResponse { data: report, json, .. } =
        follow(&client, prefix, started, |upstream| upstream.comparison.as_ref().is_none_or(is_done)).await?;
    let (lines, is_ok) = match find(&report, prefix) {
        Some(UpstreamReport { migrate: false, .. }) => {
            (vec!["the cached images would go to the trash, except for held ones".to_owned()], true)
        }
        Some(UpstreamReport { comparison: Some(pass), .. }) => (describe(pass), pass.failed.is_empty()),
        other => {
            let reason = other.and_then(|upstream| upstream.error.as_deref());
            let reason = reason.unwrap_or("its node or its settings have changed; repeat the command");
            (vec![format!("the comparison has ended early: {reason}")], false)
        }
    };
    finish(&args.query, &json, &lines, is_ok)
}

async fn remove(args: &UpstreamRemoveArgs) -> Result<(), CommandError> {
    let (client, prefix) = (NodeClient::from_args(&args.query.server)?, args.prefix.as_str());
    if let Some(known) = find(&client.call(&LIST_UPSTREAMS, &[]).await?.data, prefix) {
        if known.migrate || !args.force {
            eprintln!(
                "{}",
                if known.migrate {
                    MIGRATION_LIMITS
                } else {
                    "The cached images go to the trash, except for held ones. A later cache fetches purged images again."
                }
            );
        }
        if known.follow {
            eprintln!("The hub lists this site with its last images until you run `portolan site rm ROBOT` there.");
        }
        if !args.yes {
            require_confirmation(&format!("Remove the upstream {}?", known.url))?;
        }
    }
    let started = client
        .call(&REMOVE_UPSTREAM, &[("prefix", prefix), ("force", &args.force.to_string())])
        .within(CHANGE_TIMEOUT)
        .await?;
    let is_blocked = |upstream: &UpstreamReport| {
        let has_failed = upstream.import.as_ref().is_some_and(|pass| is_done(pass) && !pass.failed.is_empty());
        !upstream.ending
            || has_failed
            || upstream.migrate && matches!(upstream.state, OpenEnum::Known(UpstreamState::Failing))
    };
    let ReportResponse { data: report, json, .. } = follow(&client, prefix, started, is_blocked).await?;
    let Some(left) = find(&report, prefix) else {
        let mut lines = report.finished.get(prefix).map(describe).unwrap_or_default();
        lines.push("the upstream is removed".to_owned());
        let left = report.left_behind.iter().map(|image| format!("left behind: {}: {}", image.reference, image.error));
        lines.extend(left.map(|line| printable(&line)));
        lines.extend(report.incomplete.iter().map(|image| format!("incomplete: {image}")));
        return finish(&args.query, &json, &lines, true);
    };
    let mut lines: Vec<String> = left.import.iter().flat_map(describe).chain(left.error.clone()).collect();
    lines.push("the upstream stays until nothing is missing; import the rest and repeat, or use --force".to_owned());
    finish(&args.query, &json, &lines, false)
}

/// Shows the progress of an upstream until it is gone or `has_ended`.
async fn follow(
    client: &NodeClient,
    prefix: &str,
    mut listed: ReportResponse<UpstreamsReport>,
    has_ended: fn(&UpstreamReport) -> bool,
) -> Result<ReportResponse<UpstreamsReport>, CommandError> {
    let (mut shown, mut answered) = (Instant::now(), Instant::now());
    while let Some(upstream) = find(&listed.data, prefix).filter(|upstream| !has_ended(upstream)) {
        if shown.elapsed() >= PROGRESS_INTERVAL {
            let pass = upstream.comparison.as_ref().filter(|pass| !is_done(pass)).or(upstream.import.as_ref());
            let line = upstream.error.clone().or_else(|| pass.map(progress));
            eprintln!("portolan: {}", line.as_deref().unwrap_or("deleting the cached images"));
            shown = Instant::now();
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        match client.call(&LIST_UPSTREAMS, &[]).await {
            Err(error) if error.is_temporary() && answered.elapsed() < OUTAGE_LIMIT => {}
            result => (listed, answered) = (result?, Instant::now()),
        }
    }
    Ok(listed)
}

fn is_done(pass: &ImportReport) -> bool {
    pass.state == "done"
}

fn progress(pass: &ImportReport) -> String {
    let end = pass.ends_at.as_ref().filter(|_| !is_done(pass)).map(|at| format!("; ends {}", distance(at, now_ms())));
    let kind = if pass.compared.is_some() { "comparison" } else { "import" };
    format!("{kind} {pass}; {} fetched{}", bytes(pass.bytes as f64), end.unwrap_or_default())
}

/// Names and errors come from another registry, so they must not control the terminal.
fn describe(pass: &ImportReport) -> Vec<String> {
    let label = if pass.compared.is_some() { "missing" } else { "failed" };
    let limit =
        "  the old registry shows no catalog: repositories that were never listed or used here are not compared";
    let failed = pass.failed.iter().map(|failure| format!("  {label}: {}: {}", failure.reference, failure.error));
    let conflicts = pass.conflicts.iter().map(|image| format!("  changed or deleted here, and left so: {image}"));
    let withheld = "  gates withhold some images, which is no failure; `portolan gate withheld` lists them";
    std::iter::once(progress(pass))
        .chain((pass.withheld > 0).then(|| withheld.to_owned()))
        .chain(failed)
        .chain(conflicts)
        .chain(pass.compared.is_some_and(|compared| compared.without_catalog).then(|| limit.to_owned()))
        .map(|line| printable(&line))
        .collect()
}

fn following(site: &UpstreamReport) -> String {
    let mut parts = vec![match &site.current_as_of {
        _ if site.current => "current".to_owned(),
        Some(at) => format!("last current {} ago", distance(at, now_ms())),
        None => "not current yet".to_owned(),
    }];
    parts.extend(site.pending_bytes.filter(|left| *left > 0).map(|left| format!("{} to fetch", bytes(left as f64))));
    parts.extend(site.tags.iter().map(|tags| format!("tags {tags}")));
    parts.extend((!site.platforms.is_empty()).then(|| format!("platforms {}", site.platforms.join(","))));
    parts.extend(site.bytes_per_second.map(|rate| format!("at most {}/s", bytes(rate as f64))));
    parts.extend((site.ignore_never_outside == Some(true)).then(|| "ignores never-outside".to_owned()));
    if !site.restricted.is_empty() {
        let prefixes: Vec<&str> = site.restricted.iter().map(|prefix| prefix_label(prefix)).collect();
        parts.push(format!("skipped because of never-outside at the hub: {}", prefixes.join(" ")));
    }
    if !site.withheld.is_empty() {
        parts.push(format!(
            "waiting for the end of a quarantine of the hub in their release: {}",
            site.withheld.join(" ")
        ));
    }
    if !site.without_platform.is_empty() {
        parts.push(format!("without an image for these platforms: {}", site.without_platform.join(" ")));
    }
    parts.extend(unmatched(site));
    if site.delta_saved_bytes > 0 {
        parts.push(format!("deltas have saved {}", bytes(site.delta_saved_bytes as f64)));
    }
    parts.join("; ")
}

fn render(report: &UpstreamsReport) -> Vec<String> {
    if report.upstreams.is_empty() {
        return vec!["no upstreams; `portolan upstream set` adds one".to_owned()];
    }
    let (mut rows, mut lines) = (table(&["PREFIX", "URL", "KIND", "STATE", "PULLS LEFT", "LAST MISS"]), Vec::new());
    for upstream in &report.upstreams {
        let (prefix, state) = (prefix_label(&upstream.prefix), serde_json::json!(upstream.state));
        let pulls = upstream.pulls_left.map(|pulls| pulls.to_string());
        let miss = upstream.last_miss_at.as_ref().map(|at| distance(at, now_ms()));
        let [state, pulls, miss] = [state.as_str(), pulls.as_deref(), miss.as_deref()].map(|cell| cell.unwrap_or("-"));
        rows.add_row([prefix, &upstream.url, upstream.kind(), state, pulls, miss]);
        lines.extend(upstream.error.iter().map(|error| format!("\n{prefix}: {error}")));
        lines.extend(upstream.follow.then(|| format!("\n{prefix}: {}", following(upstream))));
        lines.extend((!upstream.only.is_empty()).then(|| format!("\n{prefix}: only {}", upstream.only.join(","))));
        lines.extend(upstream.credential_helper.iter().map(|name| format!("\n{prefix}: credential helper {name}")));
        let describe_wait =
            |text: &String| format!("\n{prefix}: unpulled platforms are not stored yet: {}", printable(text));
        lines.extend(upstream.platforms_wait.iter().map(describe_wait));
        lines.extend(upstream.last_failure.iter().map(|text| format!("\n{prefix}: last failure: {}", printable(text))));
        lines.extend(upstream.import.iter().map(|pass| format!("\n{prefix}: {}", describe(pass).join("\n"))));
    }
    lines.insert(0, render_table(&rows));
    lines
}
