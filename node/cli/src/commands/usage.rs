//! `portolan repo usage`: the size of repositories.

use super::formatting::{bytes, distance_in_days, grouped, now_ms, prefix_label};
use super::terminal::{align_right, print_report, render_table, table};
use crate::cli::UsageArgs;
use crate::client::NodeClient;
use portolan_api::endpoints::usage::READ_USAGE;
use portolan_process::error::CommandError;
use portolan_registry::{RepoUsage, UsageReport};
use std::time::Duration;

/// Time limit of the request. The node reads all images below the prefix.
const MEASUREMENT_TIMEOUT: Duration = Duration::from_secs(600);

/// Prints the size of a prefix, and of the repositories below it.
///
/// # Errors
/// Fails if the node refuses the request or does not answer.
pub async fn run(args: &UsageArgs) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&args.query.server)?;
    let report = client.call(&READ_USAGE, &[("prefix", args.prefix.as_str())]).within(MEASUREMENT_TIMEOUT).await?;
    Ok(print_report(&report, args.query.json, |report| render(report, now_ms()))?)
}

/// Renders a table. `UNIQUE` is what deleting the whole prefix would free.
fn render(report: &UsageReport, now_ms: u64) -> String {
    let mut rows = table(&["PREFIX", "IMAGES", "SIZE", "UNIQUE", "UNTAGGED", "TRASH", "PULLED", "QUOTA"]);
    for usage in &report.repositories {
        rows.add_row([
            prefix_label(&usage.name).to_owned(),
            grouped(usage.images),
            bytes(usage.bytes as f64),
            bytes(usage.unique_bytes as f64),
            bytes(usage.untagged_bytes as f64),
            bytes(usage.trash_bytes as f64),
            usage.pulled_at.as_ref().map_or_else(|| "-".to_owned(), |at| distance_in_days(at, now_ms)),
            quota(usage),
        ]);
    }
    align_right(&mut rows, 1..6);
    let mut text = render_table(&rows);
    if report.repositories.iter().all(|usage| usage.images == 0 && usage.trash_bytes == 0) {
        text.push_str("\nThere are no images below this prefix.");
    }
    if report.truncated {
        text.push_str("\nSmaller repositories are not listed.");
    }
    if report.repositories.iter().any(|usage| usage.estimated) {
        text.push_str("\nThe sizes are estimated from a sample, with an error of about 2 %.");
    }
    text
}

fn quota(usage: &RepoUsage) -> String {
    let Some(quota) = usage.quota_bytes else { return String::new() };
    let text = bytes(quota as f64);
    let Some(used) = usage.quota_used_bytes else { return text };
    let percent = (u128::from(used) * 100).checked_div(quota.into());
    let percent = percent.map_or_else(String::new, |percent| format!(" ({percent} %)"));
    format!("{} of {text}{percent}", bytes(used as f64))
}

#[cfg(test)]
mod tests {
    use super::{RepoUsage, UsageReport, render};
    use crate::commands::retention::tests::NOW_MS;

    fn usage(name: &str, gigabytes: u64, quota_bytes: Option<u64>) -> RepoUsage {
        RepoUsage {
            name: name.to_owned(),
            images: 3_410,
            bytes: gigabytes * 1_000_000_000,
            unique_bytes: 310_000_000_000,
            untagged_bytes: 0,
            trash_bytes: 42_000_000_000,
            pulled_at: quota_bytes.map(|_| "2026-12-18T00:00:00.000Z".to_owned()),
            quota_bytes,
            // Less than the size, because a longer prefix has its own quota.
            quota_used_bytes: quota_bytes.map(|_| 500_000_000_000),
            estimated: false,
        }
    }

    #[test]
    fn each_repository_has_its_sizes_and_the_used_part_of_its_quota() {
        let repositories = vec![usage("", 1_310, Some(2_000_000_000_000)), usage("team/app", 812, None)];
        let want = "
 PREFIX    IMAGES    SIZE  UNIQUE  UNTAGGED  TRASH  PULLED  QUOTA
 (all)      3,410  1.3 TB  310 GB       0 B  42 GB  today   500 GB of 2.0 TB (25 %)
 team/app   3,410  812 GB  310 GB       0 B  42 GB  -";
        let text = render(&UsageReport { repositories, truncated: false }, NOW_MS);
        assert_eq!(text.lines().map(str::trim_end).fold(String::new(), |all, line| all + "\n" + line), want);
        let mistyped = RepoUsage { images: 0, trash_bytes: 0, ..usage("tema", 0, None) };
        let text = render(&UsageReport { repositories: vec![mistyped], truncated: false }, NOW_MS);
        assert!(text.ends_with("\nThere are no images below this prefix."), "{text}");
        let estimated = RepoUsage { estimated: true, ..usage("a", 1, Some(0)) };
        let text = render(&UsageReport { repositories: vec![estimated], truncated: true }, NOW_MS);
        assert!(text.contains("\nSmaller repositories are not listed.\nThe sizes are estimated"), "{text}");
    }
}
