//! The scan of an image. Only a complete report without findings is green, and everything from Trivy is text.

use crate::console::address::{self, SBOM, VULNERABILITIES, with_query};
use crate::console::parts::{Tone, counted, cut_after, facts, mark, next_page, section, table, with_commands};
use crate::console::times::time;
use maud::{Html, html};
use portolan_registry::OpenEnum;
use portolan_registry::scanning::{FindingReport, FindingSeverity, PlatformScan, ScanReport, ScanState, ScanSummary};

/// The value of the parameter `list` for the pages of the findings.
pub(crate) const LIST: &str = "findings";
const ROWS: usize = 100;
pub(crate) const NAME_CHARS: usize = 200;

/// The worst severity with its count, or else the state.
pub(crate) fn summary_mark(ScanSummary { state, severity, count, unchecked }: &ScanSummary) -> Html {
    let state = match state {
        OpenEnum::Known(ScanState::Scanned) if severity.is_some() || *unchecked => None,
        OpenEnum::Known(ScanState::Scanned) => Some(mark(Tone::Good, "no known vulnerabilities")),
        OpenEnum::Known(ScanState::NoPackages) => Some(mark(Tone::Idle, "no packages found")),
        OpenEnum::Known(ScanState::Pending) => Some(mark(Tone::Busy, "scan pending")),
        OpenEnum::Known(ScanState::Failed) => Some(mark(Tone::Warning, "scan failed")),
        OpenEnum::Known(ScanState::Unsupported) | OpenEnum::Unknown(_) => Some(mark(Tone::Idle, "not scanned")),
    };
    html! {
        @if let Some(severity) = severity { (mark(tone(severity), &format!("{count} {severity}"))) " " }
        @if let Some(state) = state { (state) }
        @if *unchecked { " " (mark(Tone::Warning, "operating system unchecked")) }
    }
}

const fn tone(severity: &OpenEnum<FindingSeverity>) -> Tone {
    match severity {
        OpenEnum::Known(FindingSeverity::Critical | FindingSeverity::High) => Tone::Bad,
        OpenEnum::Known(FindingSeverity::Medium) => Tone::Warning,
        _ => Tone::Idle,
    }
}

/// The state of the scan, and the findings from a position on. `exceptions`: the address of the page that changes the
/// exceptions of this image, if the person may do that.
pub(crate) fn findings(
    report: &ScanReport,
    (repo, image): (&str, &str),
    exceptions: Option<&str>,
    after: usize,
    now_ms: u64,
) -> Html {
    let count = |severity: FindingSeverity| {
        let count = report.findings.iter().filter(|finding| finding.severity == severity).count();
        (count > 0).then(|| mark(tone(&severity.into()), &format!("{count} {}", severity.name())))
    };
    let counts: Vec<Html> = FindingSeverity::ALL.into_iter().filter_map(count).collect();
    let unchecked = report.is_unchecked();
    let state = (unchecked || counts.is_empty() || report.state != ScanState::Scanned)
        .then(|| summary_mark(&ScanSummary { state: report.state.clone(), severity: None, count: 0, unchecked }));
    let mut known =
        Vec::from_iter(report.database.as_ref().map(|used| ("Database built", time(&used.updated_at, now_ms))));
    let names: Vec<&str> = report.platforms.iter().map(|one| one.platform.as_deref().unwrap_or("Content")).collect();
    known.extend(names.into_iter().zip(&report.platforms).filter_map(|(name, one)| Some((name, platform(repo, one)?))));
    let rows: Vec<_> =
        report.findings.iter().skip(after).take(ROWS).map(|one| row(one, report, exceptions, now_ms)).collect();
    let content = html! {
        p { @for mark in counts.iter().chain(&state) { (mark) " " } }
        @if let Some(error) = &report.error { p { (with_commands(error)) } }
        @if report.state == ScanState::NoPackages { p { "Nothing is known about the vulnerabilities of this image." } }
        @if !known.is_empty() { (facts(&known)) }
        @if !rows.is_empty() { (table("Findings", &["Vulnerability", "Severity", "Package", "Fixed in", "Title"], &rows)) }
        @if report.findings.len().saturating_sub(after) > ROWS {
            (next_page(&with_query(&address::image(image), &[("list", LIST), ("after", &(after + ROWS).to_string())])))
        }
    };
    section("Vulnerabilities", &content)
}

fn platform(repo: &str, scan: &PlatformScan) -> Option<Html> {
    scan.sbom.map(|_| {
        html! {
            (scan.os.as_deref().unwrap_or("no known operating system")) ", " (counted(scan.packages, "package"))
            @if let Some(unchecked) = &scan.unchecked { "; unchecked, because " (unchecked.reason) }
            " · "
            a href=(with_query(SBOM, &[("image", &format!("{repo}@{}", scan.digest))])) { "Download the SBOM" }
        }
    })
}

/// A link to the images with a vulnerability. An id that fits a phone stays on one line.
pub(crate) fn id_link(id: &str) -> Html {
    html! { a.unbroken[id.len() <= 19] href=(with_query(VULNERABILITIES, &[("q", id)])) { (id) } }
}

fn row(finding: &FindingReport, report: &ScanReport, exceptions: Option<&str>, now_ms: u64) -> Vec<Html> {
    let platform = finding.platform.as_ref().filter(|_| report.platforms.len() > 1);
    vec![
        id_link(&finding.id),
        mark(tone(&finding.severity), &finding.severity.to_string()),
        html! {
            code { (cut_after(&finding.package, NAME_CHARS)) } " " (cut_after(&finding.version, NAME_CHARS))
            @if let Some(platform) = platform { " (" (platform) ")" }
        },
        html! { (cut_after(finding.fixed_version.as_deref().unwrap_or("no fix"), NAME_CHARS)) },
        html! {
            (finding.title)
            @if let Some(exception) = &finding.exception {
                p { strong { "Exception: " } (exception.reason) " (by " (exception.by) ", ends " (time(&exception.until, now_ms)) ")" }
            }
            @if let Some(address) = exceptions {
                @let text = if finding.exception.is_some() { "Change or remove the exception" } else { "Add an exception" };
                div { a href=(with_query(address, &[("id", &finding.id)])) aria-label={ (text) " for " (finding.id) } { (text) } }
            }
        },
    ]
}
