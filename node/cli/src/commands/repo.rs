//! `portolan repo`: placement, durability and lifecycle of repositories.

mod approval;
mod lifecycle;
mod settings;

use super::admin_api::{finish, print_result};
use super::downstream::warn_about_residency;
use super::formatting::prefix_label;
use super::terminal::{Colour, align_right, paint, print_line, print_report, print_warnings, render_table, table};
use super::unused_prefix::warn_if_unused;
use crate::cli::{BelowPrefixArgs, RepoSetArgs, RepoShowArgs};
use crate::client::{NodeClient, ReportResponse};
use approval::{confirm_placement, repeat_if_outdated};
use comfy_table::Table;
use portolan_api::endpoints::lifecycle::LIST_LIFECYCLES;
use portolan_api::endpoints::repos::{CLEAR_REPOS, READ_REPOS, SET_REPOS};
use portolan_process::error::CommandError;
use portolan_registry::{LifecycleReport, RepoPrefix, RepoSettings, ReposReport, SettingsChange};
use settings::{FIELDS, apply_arguments, default_text, is_addressed, own_or_inherited, render_setting};

/// Number of repositories per request.
const PAGE_SIZE: &str = "1000";

/// Prints all prefixes with settings, and all repositories with the settings that apply to them.
///
/// # Errors
/// Fails if the node does not answer, or cannot list the retention rules.
pub async fn ls(BelowPrefixArgs { prefix: below, query: args }: &BelowPrefixArgs) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&args.server)?;
    let mut all = client.call(&READ_REPOS, &[("n", PAGE_SIZE)]).await?;
    while let Some(last) = all.data.next.take() {
        let page = client.call(&READ_REPOS, &[("n", PAGE_SIZE), ("last", &last)]).await?;
        all.data.repositories.extend(page.data.repositories);
        all.data.next = page.data.next;
        all.warnings = all.warnings.merge(page.warnings);
    }
    all.data.prefixes.retain(|one| below.contains(&one.prefix) || one.prefix.contains(below));
    all.data.repositories.retain(|repo| below.covers(&repo.name));
    let lifecycles = if all.is_confirmed() {
        let listed = client.call(&LIST_LIFECYCLES, &[("prefix", below.as_str()), ("readable", "true")]).await;
        listed.map(|listed| listed.data).map_err(|error| error.to_string())
    } else {
        Err("the node reaches no leader".to_owned())
    };

    let mut json = serde_json::to_value(&all.data).map_err(std::io::Error::other)?;
    json["lifecycles"] = serde_json::json!(lifecycles.as_ref().ok().map(|listed| &listed.prefixes));
    // The whole report is as stale as its oldest page.
    json["stale_ms"] = serde_json::json!(all.warnings.stale_ms());
    all.json = json.to_string();
    let rules = lifecycles.as_ref().map(lifecycle::render_prefixes).unwrap_or_default();
    print_report(&all, args.json, |report| render_all(report) + &rules)?;

    // A script would otherwise conclude that no rule exists.
    let Err(reason) = lifecycles else { return Ok(()) };
    eprintln!("portolan: the list lacks retention rules, immutable tags and quotas: {reason}");
    Err(CommandError::NeedsAttention)
}

/// Prints the settings that apply to one repository.
///
/// # Errors
/// Fails if the node does not answer.
pub async fn show(args: &RepoShowArgs) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&args.query.server)?;
    let is_for_all = args.name == "/";
    let name = args.name.trim_end_matches('/');
    let mut report = client.call(&READ_REPOS, &[(if is_for_all { "prefix" } else { "name" }, name)]).await?;
    let lifecycle = lifecycle::read(&client, name).await?;
    if let Some(lifecycle) = &lifecycle {
        let mut json: serde_json::Value = client.parse(&report.json)?;
        json["lifecycle"] = serde_json::json!(lifecycle);
        report.json = json.to_string();
    }

    let render = if is_for_all { render_for_all } else { render_one };
    Ok(print_report(&report, args.query.json, |report| render(report, lifecycle.as_ref()))?)
}

/// Changes the given settings of a prefix. It keeps the others, except with `--replace`.
///
/// # Errors
/// Fails if there is nothing to change, or the node refuses the change or does not answer.
pub async fn set(args: &RepoSetArgs) -> Result<(), CommandError> {
    let query = &args.query;
    let is_dry_run = args.lifecycle.dry_run;
    let client = NodeClient::from_args(&query.server)?;
    if !lifecycle::is_addressed(args) {
        match set_placement(&client, args, args.lifecycle.yes).await? {
            Some(change) => {
                print_result(query, &change, |change| render_placement(change, is_dry_run))?;
                warn(&change.json, &change.data.warnings);
            }
            None => print_line(&unchanged(&args.prefix, query.json))?,
        }
    } else if is_addressed(args) {
        set_both(&client, args).await?;
    } else {
        let change = lifecycle::set(&client, args).await?;
        print_result(query, &change, lifecycle::render)?;
        warn(&change.json, &change.data.warnings);
    }

    if !args.never_outside.is_empty() {
        warn_about_residency(&client, &args.prefix).await;
    }
    warn_if_unused(&client, &args.prefix).await;
    Ok(())
}

/// Prints the warnings in the response `json`. Earlier versions compare nothing, and their silence must not reassure.
fn warn(json: &str, warnings: &[String]) {
    print_warnings(warnings);
    if serde_json::from_str::<serde_json::Value>(json).is_ok_and(|change| change["inherited"].is_null()) {
        eprintln!("warning: this node is too old to check whether the change weakens a protection");
    }
}

/// Each half is a request of its own, so the second one is checked before the first one is made.
async fn set_both(client: &NodeClient, args: &RepoSetArgs) -> Result<(), CommandError> {
    let is_dry_run = args.lifecycle.dry_run;
    let mut placed = preview_placement(client, args).await?;
    if let Some(preview) = placed.as_ref().filter(|_| !is_dry_run && !args.lifecycle.yes) {
        confirm_placement(&preview.data)?;
    }

    let changed = lifecycle::set(client, args).await?.data;
    print_warnings(&changed.warnings);
    let mut lines = vec![lifecycle::render(&changed)];
    if !is_dry_run {
        placed = set_placement(client, args, true)
            .await
            .inspect_err(|_| eprintln!("only this has changed: {}", lines[0]))?;
    }
    if let Some(change) = &placed {
        warn(&change.json, &change.data.warnings);
        lines.push(render_placement(&change.data, is_dry_run));
    }
    let mut json: serde_json::Value =
        client.parse(&placed.map_or_else(|| unchanged(&args.prefix, true), |change| change.json))?;
    json["lifecycle"] = serde_json::json!(changed);
    finish(&args.query, &json.to_string(), &lines, true)
}

/// `None` if the prefix has no such settings, and gets none.
type PlacementChange = Option<ReportResponse<SettingsChange>>;

async fn preview_placement(client: &NodeClient, args: &RepoSetArgs) -> Result<PlacementChange, CommandError> {
    let replacement = PlacementReplacement::read(client, args).await?;
    // This fails until the upgrade is finished. A node of version 0.3 would make the change.
    client.call(&LIST_LIFECYCLES, &[("prefix", args.prefix.as_str())]).await?;
    replacement.send(client, args, true).await
}

async fn set_placement(
    client: &NodeClient,
    args: &RepoSetArgs,
    is_confirmed: bool,
) -> Result<PlacementChange, CommandError> {
    if args.lifecycle.dry_run {
        return preview_placement(client, args).await;
    }

    repeat_if_outdated(|| async {
        let replacement = PlacementReplacement::read(client, args).await?;
        if !is_confirmed
            && replacement.may_end_protection()
            && let Some(preview) = replacement.send(client, args, true).await?
        {
            confirm_placement(&preview.data)?;
        }
        replacement.send(client, args, false).await
    })
    .await
}

/// The placement of a prefix before and after a command.
struct PlacementReplacement {
    before: RepoSettings,
    after: RepoSettings,
    etag: Option<String>,
}

impl PlacementReplacement {
    async fn read(client: &NodeClient, args: &RepoSetArgs) -> Result<Self, CommandError> {
        let current = client.call(&READ_REPOS, &[("prefix", args.prefix.as_str())]).strict().await?;
        let before = current.data.prefixes.into_iter().next().map(|prefix| prefix.settings).unwrap_or_default();
        let after = apply_arguments(&before, args).map_err(CommandError::Usage)?;
        Ok(Self { before, after, etag: current.etag })
    }

    /// Only a new value of its own ends what a prefix inherits.
    fn may_end_protection(&self) -> bool {
        let Self { before, after, .. } = self;
        after.regions.is_some() && after.regions != before.regions || after.ack.is_some() && after.ack != before.ack
    }

    async fn send(
        &self,
        client: &NodeClient,
        args: &RepoSetArgs,
        is_dry_run: bool,
    ) -> Result<PlacementChange, CommandError> {
        let mut parameters = vec![("prefix", args.prefix.as_str())];
        parameters.extend(is_dry_run.then_some(("dry_run", "true")));
        let etag = self.etag.clone().filter(|_| !is_dry_run);

        Ok(if self.after != RepoSettings::default() {
            Some(client.call(&SET_REPOS, &parameters).body(&self.after).if_match(etag).await?)
        } else if self.before != RepoSettings::default() {
            Some(client.call(&CLEAR_REPOS, &parameters).if_match(etag).await?)
        } else {
            None
        })
    }
}

fn render_placement(change: &SettingsChange, is_dry_run: bool) -> String {
    render_change(change) + if is_dry_run { "\n\nNothing was changed." } else { "" }
}

/// The output if a prefix has no settings and the command adds none. It needs no request to the node.
fn unchanged(prefix: &str, json: bool) -> String {
    if !json {
        return format!("{}: no settings", prefix_label(prefix));
    }
    let settings = RepoSettings::default();
    let prefix = prefix.trim_end_matches('/');
    serde_json::json!({ "prefix": prefix, "before": settings, "settings": settings, "warnings": [] }).to_string()
}

/// Renders prefixes and repositories as two tables.
fn render_all(report: &ReposReport) -> String {
    let heads = ["REGIONS", "COPIES", "ACK", "TAG READS", "WITHOUT LEADER", "BLOB CHECKS"];
    let mut text = String::new();
    if !report.prefixes.is_empty() {
        let mut rows = table(&["PREFIX", heads[0], heads[1], heads[2], heads[3], heads[4], heads[5]]);
        for prefix in &report.prefixes {
            let cells = FIELDS.map(|field| render_setting(&prefix.settings, field).unwrap_or_else(|| "-".to_owned()));
            rows.add_row(std::iter::once(prefix_label(prefix.prefix.as_str()).to_owned()).chain(cells));
        }
        text.push_str(&render_settings_table(rows));
        text.push_str("\n\n");
    }
    if report.repositories.is_empty() {
        text.push_str("no repositories");
        return text;
    }
    let mut rows = table(&["REPOSITORY", heads[0], heads[1], heads[2], heads[3], heads[4], heads[5]]);
    for repo in &report.repositories {
        let cells =
            FIELDS.map(|field| render_setting(&repo.settings, field).unwrap_or_else(|| default_text(field).to_owned()));
        rows.add_row(std::iter::once(repo.name.to_string()).chain(cells));
    }
    text.push_str(&render_settings_table(rows));
    text
}

/// Renders a table of settings, with numbers aligned to the right.
fn render_settings_table(mut rows: Table) -> String {
    align_right(&mut rows, [2]);
    render_table(&rows)
}

/// Renders the settings that apply to one repository, with the prefix that defines each.
fn render_one(report: &ReposReport, lifecycle: Option<&LifecycleReport>) -> String {
    let Some(repo) = report.repositories.first() else { return "unknown repository".to_owned() };
    let from = [
        &repo.from.regions,
        &repo.from.copies,
        &repo.from.ack,
        &repo.from.tag_reads,
        &repo.from.partition,
        &repo.from.blob_checks,
    ];
    let unknown = if repo.known { "" } else { "  (no pushes yet)" };
    format!("{}{unknown}\n\n{}", repo.name, render_origins(&repo.settings, from.map(Option::as_ref), lifecycle))
}

/// Renders the settings of the prefix that covers all repositories.
fn render_for_all(report: &ReposReport, lifecycle: Option<&LifecycleReport>) -> String {
    let all = RepoPrefix::default();
    let settings = report.prefixes.first().map(|prefix| prefix.settings.clone()).unwrap_or_default();
    let from = FIELDS.map(|field| render_setting(&settings, field).map(|_| &all));
    format!("{}\n\n{}", prefix_label(all.as_str()), render_origins(&settings, from, lifecycle))
}

fn render_origins(
    settings: &RepoSettings,
    from: [Option<&RepoPrefix>; FIELDS.len()],
    lifecycle: Option<&LifecycleReport>,
) -> String {
    let mut rows = table(&["SETTING", "VALUE", "FROM"]);
    for (field, from) in FIELDS.into_iter().zip(from) {
        rows.add_row([
            field.name().to_owned(),
            render_setting(settings, field).unwrap_or_else(|| default_text(field).to_owned()),
            from.map_or("default", |prefix: &RepoPrefix| prefix_label(prefix.as_str())).to_owned(),
        ]);
    }
    for row in lifecycle.map(lifecycle::rows).into_iter().flatten() {
        rows.add_row(row);
    }
    render_table(&rows)
}

/// Renders the changed settings.
fn render_change(change: &SettingsChange) -> String {
    let mut text = paint(prefix_label(change.prefix.as_str()), Colour::Strong);
    let setting_text = |settings: &RepoSettings, field| {
        own_or_inherited(settings, &change.inherited, |one| render_setting(one, field))
    };
    let changed: Vec<_> = FIELDS
        .into_iter()
        .map(|field| (field, setting_text(&change.before, field), setting_text(&change.settings, field)))
        .filter(|(_, before, after)| before != after)
        .collect();
    for (field, before, after) in &changed {
        text.push_str(&format!("\n  {:<15} {before} -> {after}", field.name()));
    }
    if changed.is_empty() {
        text.push_str("\n  unchanged");
    }
    let moves_copies =
        change.before.regions != change.settings.regions || change.before.copies != change.settings.copies;
    if moves_copies {
        text.push_str("\n\nNodes create missing copies and remove surplus copies in the background.");
    }
    text
}

#[cfg(test)]
mod tests;
