//! `portolan repo stats`: pulls, pushes and bytes served.

use super::formatting::{bytes, grouped};
use super::terminal::{align_right, print_report, render_table, table};
use crate::cli::RepoStatsArgs;
use crate::client::NodeClient;
use portolan_api::endpoints::stats::READ_STATS;
use portolan_process::error::CommandError;
use portolan_registry::stats::StatsEntry;
use std::time::Duration;

/// Time limit of the request. The node may read millions of rows.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Prints the counts as a table, as JSON or as CSV.
///
/// # Errors
/// Fails if the node refuses the request or does not answer.
pub async fn run(args: &RepoStatsArgs) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&args.query.server)?;
    let parameters = [("prefix", args.prefix.as_str()), ("since", &args.since), ("by", &args.by)];
    let report = client.call(&READ_STATS, &parameters).within(TIMEOUT).await?;
    let render = if args.csv { render_csv } else { render_text };
    print_report(&report, args.query.json, |report| render(&report.rows, &args.by))?;
    if report.data.truncated {
        eprintln!("portolan: the least pulled rows are missing; give a longer prefix to see them");
    }
    Ok(())
}

fn render_text(rows: &[StatsEntry], by: &str) -> String {
    if rows.is_empty() {
        return "No pulls or pushes in this time. Nodes report new ones within a minute.".to_owned();
    }
    let title = if by == "repo" { "REPOSITORY".to_owned() } else { by.to_uppercase() };
    let mut lines = table(&[&title, "PULLS", "PUSHES", "SERVED"]);
    for row in rows {
        let note = if by == "tag" && !row.key.contains(':') { " (layers, and by digest)" } else { "" };
        lines.add_row([format!("{}{note}", row.key), grouped(row.pulls), grouped(row.pushes), bytes(row.bytes as f64)]);
    }
    align_right(&mut lines, 1..4);
    render_table(&lines)
}

fn render_csv(rows: &[StatsEntry], by: &str) -> String {
    let line = |StatsEntry { key, pulls, pushes, bytes }: &StatsEntry| {
        format!("{},{pulls},{pushes},{bytes}", csv_field(key, by == "day"))
    };
    std::iter::once("key,pulls,pushes,bytes".to_owned()).chain(rows.iter().map(line)).collect::<Vec<_>>().join("\n")
}

/// Quotes as in RFC 4180. An apostrophe keeps a spreadsheet from reading a name as a formula or a number.
fn csv_field(key: &str, is_date: bool) -> String {
    let is_safe = key.starts_with(|first: char| first.is_alphabetic() || (is_date && first.is_ascii_digit()));
    let text = if is_safe && !is_spreadsheet_value(key) { key.to_owned() } else { format!("'{key}") };
    if text.contains([',', ';', '"', '\t', '\r', '\n']) { format!("\"{}\"", text.replace('"', "\"\"")) } else { text }
}

/// Whether a spreadsheet would convert a name that begins with a letter, such as `true` or `dec-1`.
fn is_spreadsheet_value(name: &str) -> bool {
    const MONTHS: &str = "january february march april may june july august september october november december";
    let word = name.trim_end_matches(|c: char| c.is_ascii_digit() || "-./:".contains(c));
    let is_date = (3..name.len()).contains(&word.len()) && MONTHS.split(' ').any(|month| month.starts_with(word));
    is_date || matches!(name, "true" | "false")
}

#[cfg(test)]
mod tests {
    use super::csv_field;

    #[test]
    fn a_name_stays_text_in_a_spreadsheet() {
        for key in ["=1+1", "+1", "-a1", "@sum(a1)", " =1", "1e5", "12/24", "007", "true", "dec-1", "sept2", "may/5"] {
            assert_eq!(csv_field(key, false), format!("'{key}"));
        }
        for key in ["team/app:v1", "app-1", "may", "decoder-1"] {
            assert_eq!(csv_field(key, false), key);
        }
        assert_eq!(csv_field("a\",=1", false), "\"a\"\",=1\"");
        assert_eq!(csv_field("2026-12-24", true), "2026-12-24");
    }
}
