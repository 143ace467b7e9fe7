//! `portolan site`: the clusters that follow this one.

use super::admin_api::{finish, print_result, wait_for_report};
use super::formatting::{bytes, distance, now_ms, prefix_label};
use super::image_query::ImageQuery;
use super::terminal::{render_table, table};
use crate::cli::{SiteCommand, SiteListArgs};
use crate::client::{ClientError, NodeClient, ReportResponse};
use portolan_api::endpoints::sites::{LIST_SITES, REMOVE_SITE};
use portolan_oci::Digest;
use portolan_process::error::CommandError;
use portolan_registry::SitesReport;
use portolan_units::rounded::counted;
use portolan_units::text::printable;
use std::collections::{BTreeMap, BTreeSet};

/// Runs a subcommand.
///
/// # Errors
/// Fails if the node refuses the request or does not answer, or if a listed site lags.
pub async fn run(command: &SiteCommand) -> Result<(), CommandError> {
    match command {
        SiteCommand::Ls(args @ SiteListArgs { image: Some(image), .. }) => {
            let mut query = ImageQuery::at_server(image, &args.query.server)?;
            list(args, async || {
                query.run(async |client, image| client.call(&LIST_SITES, &[("image", &image.to_string())]).await).await
            })
            .await
        }
        SiteCommand::Ls(args) => {
            let (client, prefix) =
                (NodeClient::from_args(&args.query.server)?, args.prefix.clone().unwrap_or_default());
            list(args, async || client.call(&LIST_SITES, &[("prefix", prefix.as_str())]).await).await
        }
        SiteCommand::Rm(args) => {
            let removed =
                NodeClient::from_args(&args.query.server)?.call(&REMOVE_SITE, &[("name", &args.name)]).await?;
            print_result(&args.query, &removed, |_| {
                format!("removed {} from the list; it keeps its rights, and returns if it still follows", args.name)
            })
        }
    }
}

async fn list(
    args: &SiteListArgs,
    read: impl AsyncFnMut() -> Result<ReportResponse<SitesReport>, ClientError>,
) -> Result<(), CommandError> {
    // A mistyped prefix has no sites, and must not pass for a finished rollout.
    let needs_site = args.prefix.is_some() || args.wait.is_some();
    let passes = |report: &SitesReport| report.is_complete() && !(needs_site && report.sites.is_empty());

    let listed = wait_for_report(args.wait, read, |report| (!passes(report)).then(|| report.summary())).await?;
    finish(&args.query, &listed.json, &render(&listed.data), passes(&listed.data))
}

/// The last line of a quarantine or a purge, which do not wait for sites.
pub(super) fn followers(sites: usize) -> Option<String> {
    let sites = (sites > 0).then(|| counted(sites as u64, "site"))?;
    Some(format!("{sites} will take this over at the next contact; `portolan site ls` shows which are current"))
}

/// The sites that lag come last, where a terminal shows them.
fn render(report: &SitesReport) -> Vec<String> {
    if report.sites.is_empty() {
        return vec!["no site follows these repositories; run `portolan upstream set --follow` at a site".to_owned()];
    }
    let mut columns = vec!["SITE", "PREFIX", "STATE", "CURRENT AS OF", "SEEN", "VERSION", "SAVED"];
    columns.extend(report.digest.map(|_| "HAS IMAGE"));
    let (mut rows, mut errors, mut sites) = (table(&columns), Vec::new(), Vec::from_iter(&report.sites));
    sites.sort_by_key(|site| report.lags(site));
    for site in sites {
        let current = site.current_as_of.as_ref().map_or("never".to_owned(), |at| distance(at, now_ms()));
        let (state, seen) = (site.state.to_string(), distance(&site.seen_at, now_ms()));
        let has_image =
            report.digest.map(|_| site.has_image.map_or("not selected", |has| if has { "yes" } else { "no" }));
        let saved = bytes(site.delta_saved_bytes as f64);
        let cells = [&site.name, prefix_label(site.prefix.as_str()), &state, &current, &seen, &site.version, &saved];
        rows.add_row(cells.into_iter().chain(has_image));
        errors.extend(site.remark().map(|remark| format!("{}: {remark}", site.name)));
    }
    errors.extend(kept_layer_lines(report));
    [render_table(&rows), String::new()].into_iter().chain(errors).chain([report.summary()]).collect()
}

/// One line for each layer, because most sites of a fleet keep the same ones.
fn kept_layer_lines(report: &SitesReport) -> Vec<String> {
    let mut layers = BTreeMap::<&String, BTreeSet<String>>::new();
    for (layer, images) in report.sites.iter().flat_map(|site| &site.kept_layers) {
        layers.entry(layer).or_default().extend(images.iter().map(Digest::to_string));
    }

    let mut lines = Vec::new();
    for (layer, images) in layers {
        lines.push(format!("purged layer {} stays in {}", printable(layer), Vec::from_iter(images).join(" ")));
    }
    lines
}
