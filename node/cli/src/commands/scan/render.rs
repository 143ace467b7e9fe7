//! Reports about scans for people. A missing report never reads like one without findings.

use crate::commands::formatting::{counted, cut, distance, minute, now_ms, prefix_label, short_digest};
use crate::commands::terminal::{render_table, table};
use portolan_registry::scanning::{
    DatabaseReport, ExceptionReport, FindingSeverity, ScanReport, ScanSearchReport, ScanState, ScanningReport,
};

const TITLE_CHARS: usize = 60;
const NAME_CHARS: usize = 60;
/// Number of tags or packages in a cell.
const LISTED: usize = 4;

fn database(report: &DatabaseReport) -> String {
    let (digest, age) = (report.digest.to_string(), distance(&report.updated_at, now_ms()));
    format!("{}, built {} ({age} ago)", short_digest(&digest), minute(&report.updated_at))
}

pub(super) fn status(report: &ScanningReport) -> String {
    let mut lines = Vec::new();
    if report.enabled {
        lines.push("scanning  enabled".to_owned());
        let name = report.settings.as_ref().map(|settings| format!("{}  ", settings.database)).unwrap_or_default();
        lines.push(format!(
            "database  {name}{}",
            report.database.as_ref().map_or("not unpacked yet".to_owned(), database)
        ));
    } else {
        lines.push("scanning  not enabled; run `portolan scan enable`".to_owned());
    }
    if let Some(settings) = &report.settings {
        let used = report.java_database.as_ref().map(|used| format!("  {}", database(used))).unwrap_or_default();
        lines.push(format!("java      {}{used}", settings.java_database.as_deref().unwrap_or("no database")));
        lines.extend((!settings.exclude.is_empty()).then(|| format!("excluded  {}", settings.exclude.join(", "))));
    }
    let mut counts: Vec<String> = report.images.iter().map(|(state, count)| format!("{count} {state}")).collect();
    counts.extend((report.outdated > 0).then(|| format!("in total {} with an outdated report", report.outdated)));
    counts.extend((report.unchecked > 0).then(|| format!("in total {} with an unchecked system", report.unchecked)));
    lines.push(format!("images    {}", listed(counts, usize::MAX, ", ")));
    let mut rows = table(&["NODE", "REGION", "DATABASE", "SANDBOX", "TAKES IMAGES"]);
    for node in &report.nodes {
        let digest = node.database.as_ref().map_or("-".to_owned(), |used| used.digest.to_string());
        let [sandbox, takes] = [node.sandbox, node.error.is_none()].map(|is_so| if is_so { "yes" } else { "no" });
        rows.add_row([&node.name, &node.region, short_digest(&digest), sandbox, takes]);
    }
    lines.extend((!report.nodes.is_empty()).then(|| format!("\n{}", render_table(&rows))));
    lines.extend((!report.problems.is_empty() || !report.warnings.is_empty()).then(String::new));
    lines.extend(report.problems.iter().map(|text| format!("problem: {text}")));
    lines.extend(report.warnings.iter().map(|text| format!("warning: {text}")));
    lines.join("\n")
}

/// The first line of a report.
pub(super) fn summary(name: &str, report: &ScanReport) -> String {
    let count = |severity: FindingSeverity| {
        let count = report.findings.iter().filter(|finding| finding.severity == severity).count();
        (count > 0).then(|| format!("{count} {}", severity.name()))
    };
    let counts = FindingSeverity::ALL.into_iter().filter_map(count).collect::<Vec<_>>().join(", ");
    let error = report.error.as_deref().unwrap_or("it has no report yet");
    if report.state == ScanState::NoPackages {
        format!("{name}: no packages found, so nothing is known about its vulnerabilities")
    } else if report.state != ScanState::Scanned {
        format!("{name}: {}: {error}", report.state)
    } else if report.is_unchecked() {
        let found = if counts.is_empty() { String::new() } else { format!("{counts}; ") };
        format!("{name}: {found}its operating system is unchecked, so it may have unknown vulnerabilities")
    } else if counts.is_empty() {
        format!("{name}: no known vulnerabilities")
    } else {
        format!("{name}: {counts}")
    }
}

pub(super) fn report(name: &str, report: &ScanReport) -> String {
    let mut lines = vec![summary(name, report), format!("digest    {}", report.digest)];
    lines.extend(report.database.as_ref().map(|used| format!("database  {}", database(used))));
    for one in report.platforms.iter().filter(|one| one.sbom.is_some() || report.platforms.len() > 1) {
        let name = one.platform.clone().unwrap_or_else(|| short_digest(&one.digest.to_string()).to_owned());
        let os = one.os.as_deref().unwrap_or("no known operating system");
        let content = if one.sbom.is_some() {
            format!("{os}, {}", counted(one.packages, "package"))
        } else {
            one.state.to_string()
        };
        lines.push(format!("platform  {name}: {content}"));
        lines.extend(one.unchecked.as_ref().map(|system| {
            let until =
                system.exception.as_ref().map(|one| format!(", with an exception until {}", minute(&one.until)));
            format!("unchecked {} ({}{})", system.reason, system.id, until.unwrap_or_default())
        }));
    }
    if report.state == ScanState::Scanned || report.state == ScanState::NoPackages {
        let reason = report.error.as_deref().or(report.in_progress.then_some("a new one is in progress"));
        lines.extend(reason.map(|reason| format!("this report may be outdated: {reason}")));
    }
    let has_platforms = report.platforms.len() > 1;
    let heads = ["SEVERITY", "ID", "PACKAGE", "VERSION", "FIXED IN", "TITLE", "PLATFORM"];
    let (mut rows, mut excepted) = (table(&heads[..6 + usize::from(has_platforms)]), Vec::new());
    for one in &report.findings {
        let id = format!("{}{}", one.id, if one.exception.is_some() { " *" } else { "" });
        let texts =
            [&one.package, &one.version, one.fixed_version.as_deref().unwrap_or("-")].map(|text| cut(text, NAME_CHARS));
        let platform = has_platforms.then(|| one.platform.clone().unwrap_or_default());
        rows.add_row(
            [one.severity.to_string(), id]
                .into_iter()
                .chain(texts)
                .chain([cut(&one.title, TITLE_CHARS)])
                .chain(platform),
        );
        excepted.extend(one.exception.as_ref().map(|exception| {
            format!(
                "* {} has an exception by {} until {}: {}",
                one.id,
                exception.by,
                minute(&exception.until),
                exception.reason
            )
        }));
    }
    excepted.dedup();
    lines.extend((!report.findings.is_empty()).then(|| format!("\n{}", render_table(&rows))));
    lines.into_iter().chain(excepted).collect::<Vec<_>>().join("\n")
}

pub(super) fn search(wanted: &str, report: &ScanSearchReport) -> String {
    let mut rows = table(&["REPOSITORY", "IMAGE", "TAGS", "PACKAGES", "PULLED IN", "HOLDS"]);
    for image in &report.images {
        let packages = image.packages.iter().map(|one| cut(&format!("{} {}", one.name, one.version), NAME_CHARS));
        let pulled = image.pulled.iter().map(|pull| format!("{} ({})", pull.region, pull.day));
        rows.add_row([
            &image.repo,
            short_digest(&image.digest.to_string()),
            &listed(image.tags.clone(), LISTED, ","),
            &listed(packages.collect(), LISTED, ", "),
            &listed(pulled.collect(), usize::MAX, ", "),
            &listed(image.holds.clone(), usize::MAX, ","),
        ]);
    }
    let mut lines = Vec::from_iter((!report.images.is_empty()).then(|| format!("{}\n", render_table(&rows))));
    lines.push(format!("found {wanted} in {}", counted(report.images.len() as u64, "image")));
    if report.unchecked > 0 {
        let images = counted(report.unchecked, "image");
        lines.push(format!("without packages, or with an unchecked operating system: {images}"));
    }
    if report.not_scanned > report.unchecked {
        let images = counted(report.not_scanned - report.unchecked, "image");
        lines.push(format!("not scanned with the current database: {images}; see `portolan scan status`"));
    }
    if report.out_of_scope > 0 {
        let images = counted(report.out_of_scope, "image");
        lines.push(format!("not scanned, because excluded or unused: {images}; the result may lack them"));
    }
    lines.join("\n")
}

pub(super) fn exceptions(exceptions: &[ExceptionReport]) -> String {
    let mut rows = table(&["PREFIX", "ID", "ONLY", "UNTIL", "BY", "REASON"]);
    for one in exceptions {
        let until = format!("{}{}", minute(&one.until), if one.ended { " (ended)" } else { "" });
        rows.add_row([
            prefix_label(&one.prefix),
            &one.id,
            one.only.as_deref().unwrap_or("-"),
            &until,
            &one.by,
            &one.reason,
        ]);
    }
    if exceptions.is_empty() { "no exceptions".to_owned() } else { render_table(&rows) }
}

fn listed(mut names: Vec<String>, limit: usize, separator: &str) -> String {
    let more = names.len().saturating_sub(limit);
    names.truncate(limit);
    names.extend((more > 0).then(|| format!("+{more}")));
    if names.is_empty() { "-".to_owned() } else { names.join(separator) }
}
