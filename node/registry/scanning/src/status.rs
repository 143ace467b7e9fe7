//! The state of scanning: its database, its nodes, and their problems.

use crate::context::ScanContext;
use crate::report::{ScannerReport, ScanningReport, ScanningRequest};
use portolan_meta::scan::{DAY_MS, ScanDatabase, ScanSettingsRow, ScannerRow};
use portolan_units::rounded;
use std::collections::BTreeMap;

/// The publishers build a database every six hours.
const OLD_DATABASE_MS: u64 = 3 * DAY_MS;
const OLD_JAVA_DATABASE_MS: u64 = 14 * DAY_MS;

/// The current database, or the newest one until a node has unpacked that.
pub(crate) fn database_in_use(context: &ScanContext) -> Option<ScanDatabase> {
    let used = context.scanners.values().filter_map(|row| row.database).filter(|_| context.settings.is_some());
    used.max_by_key(|used| (Some(used.digest) == context.database, used.updated_ms))
}

/// Everything but the numbers of images.
pub(crate) fn status(context: &ScanContext, now_ms: u64) -> ScanningReport {
    let (database, mut nodes, mut warnings) = (database_in_use(context), Vec::new(), Vec::new());
    for (node, row) in context.scanners.iter().filter_map(|(id, row)| Some((context.topology.node(*id)?, row))) {
        let (name, error) = (&node.name, context.hindrance(node, row));
        warnings.extend(error.as_ref().map(|error| format!("{name} takes no images: {error}")));
        let database_error = row.database_error.as_ref().filter(|_| row.database_error != error);
        warnings.extend(database_error.map(|error| format!("{name} keeps the database that it has: {error}")));
        warnings.extend(row.keeps_failing.then(|| format!("the last scans of {name} have all failed; see its log")));
        if !row.is_sandboxed && row.error.is_none() {
            warnings.push(format!("{name} runs Trivy without a sandbox, because it cannot use Landlock"));
        }
        let (database, sandbox) = (row.database.map(Into::into), row.is_sandboxed);
        nodes.push(ScannerReport { name: name.clone(), region: node.region.clone(), database, sandbox, error });
    }
    if database.is_some_and(|used| used.updated_ms > now_ms + DAY_MS) {
        warnings.push("the date of the database is in the future, so its age is unknown; check its source".to_owned());
    }
    let java = context.java_database();
    if let Some(age_ms) =
        java.map(|used| now_ms.saturating_sub(used.updated_ms)).filter(|ms| *ms > OLD_JAVA_DATABASE_MS)
    {
        warnings.push(format!("the Java database is {} old; copy a current one to its tag", rounded::short(age_ms)));
    }
    ScanningReport {
        enabled: context.settings.is_some(),
        settings: context.settings.as_ref().map(describe),
        revision: context.settings.as_ref().map_or(0, |row| row.revision),
        database: database.map(Into::into),
        java_database: java.map(Into::into),
        nodes,
        images: BTreeMap::new(),
        outdated: 0,
        unchecked: 0,
        problems: problems(context, now_ms),
        warnings,
    }
}

fn problems(context: &ScanContext, now_ms: u64) -> Vec<String> {
    let Some(settings) = &context.settings else { return Vec::new() };
    let database = database_in_use(context);
    let mut problems = Vec::new();
    if context.candidates().next().is_none() {
        let advice = if context.scanners.keys().all(|id| context.topology.node(*id).is_none()) {
            "set scan.trivy on a full node"
        } else {
            "see the warnings about the nodes"
        };
        problems.push(format!("no node can scan; {advice}"));
    }
    if let Some(age_ms) = database.map(|used| now_ms.saturating_sub(used.updated_ms)).filter(|ms| *ms > OLD_DATABASE_MS)
    {
        problems.push(format!("the database is {} old; copy a current one to its tag", rounded::short(age_ms)));
    }
    if database.is_some() && context.tagged.is_some() && context.tagged != context.database {
        problems
            .push("no node can use the new database; see the warnings, and copy a working one to its tag".to_owned());
    }
    if context.candidates().any(|node| context.scanners[&node.id].keeps_failing) {
        problems.push("the last scans of a node have all failed; `portolan scan show` has the reasons".to_owned());
    }
    let lacks_java = |row: &ScannerRow| row.java_database.is_none() && row.database_error.is_some();
    if settings.java_database.is_some() && context.candidates().any(|node| lacks_java(&context.scanners[&node.id])) {
        problems.push("a node has no usable Java database; see the warnings, and copy one to its tag".to_owned());
    }
    if settings.excluded.iter().any(|prefix| prefix.as_str().is_empty()) {
        problems.push("--exclude '' leaves out all repositories; run `portolan scan enable` without it".to_owned());
    }
    problems
}

fn describe(row: &ScanSettingsRow) -> ScanningRequest {
    ScanningRequest {
        database: row.database.to_string(),
        java_database: row.java_database.as_ref().map(ToString::to_string),
        exclude: row.excluded.iter().map(ToString::to_string).collect(),
    }
}
