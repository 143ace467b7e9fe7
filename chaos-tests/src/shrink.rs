//! Describes a violation: prints the shortest history that proves it, as a table with a time axis.

#[cfg(test)]
mod tests;

use crate::delta_debugging::minimize;
use crate::history::{Call, History, Micros, Outcome, Record};
use crate::invariants::{Evidence, Invariant, Violation};
use comfy_table::{CellAlignment, ContentArrangement, Table, presets};
use std::collections::HashMap;
use std::fmt::Write;

/// Maximum number of checks while a history is shortened.
const MAX_CHECKS: usize = 400;

/// Width of the time axis in characters.
const AXIS: usize = 40;

/// Number of visible characters of a digest, without its algorithm.
const DIGEST: usize = 12;

/// A short history in which the invariant still finds the same violation, after a limited number of checks. A read
/// stays together with the pushes of its digest, so that a missing push cannot cause a new violation.
///
/// The search starts with the records of the violation. If they do not prove it alone, because other evidence is
/// involved, it uses all calls. If these do not prove it either, the result is the records of the violation.
#[must_use]
pub fn shortest(invariant: &dyn Invariant, evidence: &Evidence, violation: &Violation) -> Vec<Record> {
    let mut candidate = evidence.clone();
    let mut reproduces = |records: &[Record]| {
        let mut records = records.to_vec();
        records.sort_by_key(|record| (record.end, record.id));
        candidate.history = History(records);
        invariant.check(&candidate).iter().any(|found| found.message == violation.message)
    };
    let proof = &violation.records;
    let from = if reproduces(proof) {
        proof
    } else if reproduces(&evidence.history.0) {
        &evidence.history.0
    } else {
        return proof.clone();
    };
    let mut records = minimize(from.clone(), MAX_CHECKS, |rest| has_all_pushes(rest, from) && reproduces(rest));
    records.sort_by_key(|record| (record.start, record.end));
    records
}

/// Whether the history has all pushes of the digest of each read.
fn has_all_pushes(rest: &[Record], all: &[Record]) -> bool {
    let (kept, all) = (push_counts(rest), push_counts(all));
    rest.iter().filter_map(read_digest).all(|digest| kept.get(digest) == all.get(digest))
}

/// The number of pushes of each digest.
fn push_counts(records: &[Record]) -> HashMap<&str, usize> {
    let mut counts = HashMap::new();
    for digest in records.iter().filter_map(|record| pushed_digest(&record.call)) {
        *counts.entry(digest).or_default() += 1;
    }
    counts
}

/// The digest of a push.
fn pushed_digest(call: &Call) -> Option<&str> {
    match call {
        Call::PutTag { digest, .. }
        | Call::PutManifest { digest, .. }
        | Call::PutBlob { digest, .. }
        | Call::Restore { digest, .. } => Some(digest),
        _ => None,
    }
}

/// The digest that a read returned.
fn read_digest(read: &Record) -> Option<&str> {
    match &read.call {
        Call::GetTag { .. } => read.seen.digest.as_deref(),
        Call::GetManifest { digest, .. } | Call::HeadBlob { digest, .. } | Call::GetBlob { digest, .. } => Some(digest),
        _ => None,
    }
}

/// Describes a violation: the error, the broken promise, and the shortest history that proves it.
#[must_use]
pub fn failure(invariant: &dyn Invariant, evidence: &Evidence, violation: &Violation) -> String {
    let mut text = format!("{} ({}): {}\n", invariant.name(), invariant.promise(), violation.message);
    let records = shortest(invariant, evidence, violation);
    if !records.is_empty() {
        text.push('\n');
        text.push_str(&table(evidence, &records));
    }
    text
}

/// A table of calls, ordered by start: client, node, request, response, start and end in milliseconds of the run, and a
/// common time axis. `?` marks a write without a response.
#[must_use]
pub fn table(evidence: &Evidence, records: &[Record]) -> String {
    let begin = records.iter().map(|record| record.start).min().unwrap_or_default();
    let end = records.iter().map(|record| record.end).max().unwrap_or_default();
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Disabled);
    let scale = format!("{:<half$}{:>half$}", ms(begin), ms(end), half = AXIS / 2);
    table.set_header(["client", "node", "call", "response", "from", "to", &scale]);
    for column in [0, 4, 5] {
        if let Some(column) = table.column_mut(column) {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
    let mut records: Vec<&Record> = records.iter().collect();
    records.sort_by_key(|record| (record.start, record.end));
    for record in records {
        table.add_row([
            record.client.to_string(),
            evidence.name(record.node),
            call(&record.call),
            response(record),
            ms(record.start),
            ms(record.end),
            bar(record, begin, end),
        ]);
    }
    let mut text = String::new();
    for line in table.lines() {
        // Writing to a string cannot fail.
        let _ = writeln!(text, "{}", line.trim_end());
    }
    text
}

/// Formats a time as milliseconds with microseconds.
fn ms(moment: Micros) -> String {
    format!("{}.{:03}", moment.0 / 1000, moment.0 % 1000)
}

/// A call on the time axis.
fn bar(record: &Record, begin: Micros, end: Micros) -> String {
    let width = (end.0 - begin.0).max(1);
    let place = |moment: Micros| {
        let place = u128::from(moment.0 - begin.0) * (AXIS as u128 - 1) / u128::from(width);
        usize::try_from(place).unwrap_or(AXIS - 1)
    };
    let (from, to) = (place(record.start), place(record.end));
    let is_unknown = record.outcome() == Outcome::Unknown;
    let mut bar = " ".repeat(from);
    match to - from {
        0 => bar.push(if is_unknown { '?' } else { '|' }),
        inside => {
            bar.push('[');
            bar.push_str(&"=".repeat(inside - 1));
            bar.push(if is_unknown { '?' } else { ']' });
        }
    }
    bar
}

/// Describes the request briefly.
fn call(call: &Call) -> String {
    match call {
        Call::PutTag { repo, tag, digest } => format!("put {repo}:{tag} = {}", short(digest)),
        Call::PutManifest { repo, digest } => format!("put {repo}@{}", short(digest)),
        Call::PutBlob { repo, digest, size, hops } => {
            format!("upload {repo}@{} {size} bytes over {hops:?}", short(digest))
        }
        Call::DeleteTag { repo, tag } => format!("delete {repo}:{tag}"),
        Call::DeleteManifest { repo, digest } => format!("delete {repo}@{}", short(digest)),
        Call::Restore { repo, digest } => format!("restore {repo}@{}", short(digest)),
        Call::GetTag { repo, tag } => format!("get {repo}:{tag}"),
        Call::GetManifest { repo, digest } => format!("get {repo}@{}", short(digest)),
        Call::HeadBlob { repo, digest } => format!("head blob {repo}@{}", short(digest)),
        Call::GetBlob { repo, digest, range: None } => format!("get blob {repo}@{}", short(digest)),
        Call::GetBlob { repo, digest, range: Some(range) } => {
            format!("get blob {repo}@{} {}-{}", short(digest), range.start, range.end)
        }
        Call::ListTags { repo, last } => format!("list {repo}{}", page_start(last.as_deref())),
        Call::Catalog { last } => format!("catalog{}", page_start(last.as_deref())),
        Call::Referrers { repo, subject } => format!("referrers {repo}@{}", short(subject)),
    }
}

fn page_start(last: Option<&str>) -> String {
    last.map_or_else(String::new, |last| format!(" after {last}"))
}

/// Describes the response briefly.
fn response(record: &Record) -> String {
    let seen = &record.seen;
    let mut parts = vec![seen.status.map_or_else(|| "no response".to_owned(), |status| status.to_string())];
    match &record.call {
        Call::GetTag { .. } => parts.extend(seen.digest.as_deref().map(short)),
        Call::GetBlob { .. } => parts.push(format!("{} bytes", seen.bytes)),
        Call::ListTags { .. } | Call::Catalog { .. } | Call::Referrers { .. } => {
            parts.push(format!("{} names", seen.names.len()));
        }
        _ => {}
    }
    if seen.status.is_some() && !seen.complete && !record.call.is_write() {
        parts.push("cut".to_owned());
    }
    if seen.correct == Some(false) {
        parts.push("wrong bytes".to_owned());
    }
    if let Some(age) = seen.age {
        parts.push(format!("stale by {age} s"));
    } else if record.is_marked() {
        parts.push("stale".to_owned());
    }
    parts.extend(seen.error.clone());
    parts.join(" ")
}

/// The first characters of a digest.
fn short(digest: &str) -> String {
    let (algorithm, hex) = digest.split_once(':').map_or(("", digest), |(algorithm, hex)| (algorithm, hex));
    let hex: String = hex.chars().take(DIGEST).collect();
    if algorithm.is_empty() { hex } else { format!("{algorithm}:{hex}") }
}
