//! `portolan bandwidth`: bandwidth limits between regions.

use super::admin_api::print_result;
use super::formatting;
use super::replacement::print_changes;
use super::terminal::{align_right, print_report, render_table, table};
use crate::cli::{BandwidthRate, BandwidthSetArgs, QueryArgs};
use crate::client::NodeClient;
use portolan_api::endpoints::bandwidth::{READ_BANDWIDTH, SET_BANDWIDTH};
use portolan_meta::row::TrafficClass;
use portolan_process::error::CommandError;
use portolan_registry::protections::size_text;
use portolan_registry::{BandwidthSetting, BandwidthSettings};
use serde_json::json;

/// Prints the limits.
///
/// # Errors
/// Fails if the node does not answer.
pub async fn ls(args: &QueryArgs) -> Result<(), CommandError> {
    let report = NodeClient::from_args(&args.server)?.call(&READ_BANDWIDTH, &[]).await?;
    Ok(print_report(&report, args.json, render)?)
}

/// Sets or removes one limit, and keeps the others.
///
/// # Errors
/// Fails if the node refuses the change or does not answer.
pub async fn set(args: &BandwidthSetArgs) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&args.query.server)?;
    let before = client.call(&READ_BANDWIDTH, &[]).strict().await?;
    let wanted = apply_arguments(before.data.clone(), args);

    let report = client.call(&SET_BANDWIDTH, &[]).body(&wanted).if_match(before.etag).await?;

    let [old, new] = [&before.data, &report.data].map(|all| {
        let own = all.limits.iter().find(|limit| is_meant(limit, args));
        json!({ "limit": own.map(|limit| format!("{}/s", size_text(limit.bytes_per_second))) })
    });
    print_changes(&args.query, &old, &new)?;
    print_result(&args.query, &report, render)
}

fn is_meant(limit: &BandwidthSetting, args: &BandwidthSetArgs) -> bool {
    limit.from == args.from && limit.to == args.to && limit.class == args.class
}

/// The limits after a command, the most specific ones first, because the first match applies.
fn apply_arguments(before: BandwidthSettings, args: &BandwidthSetArgs) -> BandwidthSettings {
    let mut limits: Vec<BandwidthSetting> = before.limits.into_iter().filter(|limit| !is_meant(limit, args)).collect();
    if let BandwidthRate::Limited(bytes_per_second) = args.rate {
        let BandwidthSetArgs { from, to, class, .. } = args;
        limits.push(BandwidthSetting { from: from.clone(), to: to.clone(), class: *class, bytes_per_second });
    }
    let specificity = |limit: &BandwidthSetting| {
        [limit.from.is_some(), limit.to.is_some(), limit.class.is_some()].into_iter().filter(|is_set| *is_set).count()
    };
    limits.sort_by_key(|limit| std::cmp::Reverse(specificity(limit)));
    BandwidthSettings { limits }
}

fn render(bandwidth: &BandwidthSettings) -> String {
    if bandwidth.limits.is_empty() {
        return "no bandwidth limits".to_owned();
    }
    let mut rows = table(&["FROM", "TO", "CLASS", "LIMIT"]);
    for limit in &bandwidth.limits {
        rows.add_row([
            limit.from.clone().unwrap_or_else(|| "any".to_owned()),
            limit.to.clone().unwrap_or_else(|| "any".to_owned()),
            limit.class.map_or("each", class).to_owned(),
            format!("{}/s", formatting::bytes(limit.bytes_per_second as f64)),
        ]);
    }
    align_right(&mut rows, [3]);
    render_table(&rows)
}

const fn class(class: TrafficClass) -> &'static str {
    match class {
        TrafficClass::Pull => "pull",
        TrafficClass::Ack => "ack",
        TrafficClass::Repair => "repair",
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{apply_arguments, render};
    use crate::cli::{BandwidthCommand, BandwidthSetArgs, Cli, CliCommand};
    use clap::Parser;
    use portolan_registry::BandwidthSettings;
    use serde_json::json;

    fn args(arguments: &[&str]) -> BandwidthSetArgs {
        let arguments = ["portolan", "bandwidth", "set"].iter().chain(arguments);
        match Cli::try_parse_from(arguments).unwrap().command {
            CliCommand::Bandwidth(BandwidthCommand::Set(args)) => args,
            other => panic!("not bandwidth set: {other:?}"),
        }
    }

    #[test]
    fn a_limit_replaces_its_predecessor_and_specific_limits_come_first() {
        let mut limits = BandwidthSettings::default();
        for arguments in [
            &["50MB"][..],
            &["10MB", "--class", "repair"],
            &["20MB", "--from", "eu", "--to", "us", "--class", "repair"],
            &["15MB", "--class", "repair"],
        ] {
            limits = apply_arguments(limits, &args(arguments));
        }
        let limit = |from: Option<&str>, to: Option<&str>, class: Option<&str>, bytes: u64| json!({"from": from, "to": to, "class": class, "bytes_per_second": bytes});
        let want = [
            limit(Some("eu"), Some("us"), Some("repair"), 20_000_000),
            limit(None, None, Some("repair"), 15_000_000),
            limit(None, None, None, 50_000_000),
        ];
        assert_eq!(serde_json::to_value(&limits).unwrap(), json!({ "limits": want }));
        let text = render(&limits);
        let lines: Vec<&str> = text.lines().map(str::trim_end).collect();
        let expected = [" FROM  TO   CLASS     LIMIT", " eu    us   repair  20 MB/s"];
        assert_eq!(lines[..2], expected, "{text}");
        limits = apply_arguments(limits, &args(&["none", "--class", "repair"]));
        assert_eq!(limits.limits.len(), 2);
    }
}
