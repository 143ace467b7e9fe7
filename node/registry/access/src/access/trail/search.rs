//! Searches the lines of this node.

use crate::access::report::AuditFilter;
use portolan_audit::AuditLineReader;
use portolan_meta::policy::RepoPrefix;
use portolan_units::time::rfc3339;
use serde::Deserialize;
use serde_json::Value;
use std::io;
use std::path::Path;

/// Lines that one search reads at most.
const SCANNED_LINES: usize = 50_000;
/// Size of the found lines from which on the search ends.
const FOUND_BYTES: usize = 8 << 20;
/// The parameters and fields of the admin API that name a prefix or an image.
const PLACES: [&str; 7] = ["prefix", "below", "home", "image", "delete", "source", "destination"];

/// A part of the log.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct FoundLines {
    pub(super) lines: Vec<String>,
    /// Number of the last line that was read.
    pub(super) next: u64,
    /// Number of the oldest line.
    pub(super) first: u64,
}

/// The fields that a filter compares.
#[derive(Default, Deserialize)]
#[serde(default)]
struct SearchedFields {
    time: String,
    principal: Option<String>,
    account: Option<String>,
    repo: Option<String>,
    decision: Option<String>,
    action: String,
    reference: Option<String>,
    values: Value,
    lines_lost: bool,
}

impl SearchedFields {
    /// Whether the line says that others are missing.
    fn marks_gap(&self) -> bool {
        self.action == "audit.lost" || self.lines_lost
    }

    /// The prefixes and repositories that a change through the admin API names.
    fn changed_prefixes(&self) -> impl Iterator<Item = RepoPrefix> {
        // Refused requests and the lines of earlier versions have only a reference.
        let reference = self.reference.as_deref().filter(|_| self.action.starts_with("admin.")).unwrap_or_default();
        let pairs = reference.split(' ').filter_map(|pair| pair.split_once('='));
        let referenced = pairs.filter(|(name, _)| PLACES.contains(name)).map(|(_, value)| value);

        let objects = self.values["images"].as_array().into_iter().flatten().chain([&self.values]);
        let set = objects.flat_map(|object| PLACES.iter().filter_map(|name| object[name].as_str()));
        referenced.chain(set).filter_map(|image| RepoPrefix::parse(image.split([':', '@']).next()?).ok())
    }
}

/// Finds lines, from the oldest to the newest.
pub(super) fn find_lines(folder: &Path, filter: &AuditFilter) -> io::Result<FoundLines> {
    let since = filter.since_ms.map(rfc3339);
    let until = filter.until_ms.map(rfc3339);
    let after = filter.after.unwrap_or_default();
    let first = AuditLineReader::after(folder, 0)?.next_line()?.map_or(0, |(first, _)| first);
    let mut reader = match &since {
        Some(since) if filter.after.is_none() => AuditLineReader::since(folder, since)?,
        _ => AuditLineReader::after(folder, after)?,
    };
    let mut found = FoundLines { lines: Vec::new(), next: after, first };
    let (mut scanned, mut size) = (0, 0);
    while found.lines.len() < filter.n && scanned < SCANNED_LINES && size < FOUND_BYTES {
        let Some((sequence, line)) = reader.next_line()? else { break };
        // Everything matches a filter without conditions, also a line that somebody has damaged.
        let is_open = filter.principal.is_none() && filter.repo.is_none() && filter.decision.is_none();
        let fields = if is_open && since.is_none() && until.is_none() {
            None
        } else {
            Some(serde_json::from_str::<SearchedFields>(&line).unwrap_or_default())
        };
        // Times never go back. The next search begins with this line, and finds nothing either.
        if let (Some(fields), Some(until)) = (&fields, &until)
            && fields.time >= *until
        {
            break;
        }
        scanned += 1;
        found.next = found.next.max(sequence);
        if fields.is_none_or(|fields| matches(&fields, filter, since.as_deref())) {
            size += line.len();
            found.lines.push(line);
        }
    }
    Ok(found)
}

fn matches(fields: &SearchedFields, filter: &AuditFilter, since: Option<&str>) -> bool {
    let is_below = |prefix: &RepoPrefix| {
        let repo = fields.repo.as_deref().and_then(|repo| RepoPrefix::parse(repo).ok());
        repo.is_some_and(|repo| prefix.contains(&repo))
            || fields.changed_prefixes().any(|changed| changed.overlaps(prefix))
    };
    let concerns =
        |wanted: &String| [&fields.principal, &fields.account].into_iter().flatten().any(|name| name == wanted);
    let is_wanted = filter.principal.as_ref().is_none_or(concerns)
        && filter.repo.as_ref().is_none_or(is_below)
        && filter.decision.is_none_or(|wanted| fields.decision.as_deref() == Some(wanted.name()));

    // A missing line may have met any condition.
    since.is_none_or(|since| fields.time.as_str() >= since) && (is_wanted || fields.marks_gap())
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{AuditFilter, SearchedFields, matches};
    use serde_json::json;

    #[test]
    fn a_search_with_conditions_finds_the_gaps_of_its_period() {
        let filter = AuditFilter { principal: Some("ci".to_owned()), ..AuditFilter::default() };
        for (mut line, is_found) in [
            (json!({"action": "manifest.read", "principal": "ci"}), true),
            (json!({"action": "manifest.read", "principal": "alice"}), false),
            (json!({"action": "audit.lost", "events": 7}), true),
            (json!({"action": "audit.begin", "lines_lost": true}), true),
            (json!({"action": "audit.begin", "lines_lost": false}), false),
        ] {
            line["time"] = json!("2026-12-24T06:20:11.042Z");
            let fields: SearchedFields = serde_json::from_value(line.clone()).unwrap();

            assert_eq!(matches(&fields, &filter, Some("2026-12-24T06:00:00.000Z")), is_found, "{line}");
            assert!(!matches(&fields, &filter, Some("2026-12-24T07:00:00.000Z")), "{line}");
        }
    }
}
