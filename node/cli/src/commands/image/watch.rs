//! `--watch`: progress bars on a terminal, lines of text elsewhere, and the decision when to end.

use super::render::{image_label, region_line, render_lost_blobs};
use crate::client::ReportResponse;
use crate::commands::formatting;
use crate::commands::terminal::print_line;
use indicatif::{MultiProgress, ProgressBar, ProgressStyle};
use portolan_registry::{ImageRegion, ImageReport};
use std::collections::BTreeMap;
use std::io::{self, IsTerminal};

/// Number of consecutive reports without a transfer after which a damaged image is given up. Between two transfers
/// there is a moment without one.
const MAX_IDLE_REPORTS: u32 = 5;

/// Meaning of a report for the watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WatchStatus {
    /// The status may still change.
    InProgress,
    /// All required copies exist.
    Done,
    /// Blobs have no copy left: only another push can complete the image.
    Damaged,
}

/// Evaluates the reports of a watch.
#[derive(Default)]
pub(super) struct WatchEvaluator {
    idle_reports: u32,
}

impl WatchEvaluator {
    /// Evaluates the next report. One that no leader has confirmed may be outdated, and ends nothing.
    pub(super) fn evaluate(&mut self, report: &ImageReport, is_confirmed: bool) -> WatchStatus {
        let is_transferring =
            report.regions.iter().any(|region| region.bytes_per_second > 0 || !region.sources.is_empty());
        self.idle_reports =
            if is_confirmed && report.lost_blobs > 0 && !is_transferring { self.idle_reports + 1 } else { 0 };
        match is_confirmed {
            true if report.done => WatchStatus::Done,
            true if self.idle_reports >= MAX_IDLE_REPORTS => WatchStatus::Damaged,
            _ => WatchStatus::InProgress,
        }
    }
}

pub(super) struct WatchOutput {
    image: String,
    format: WatchFormat,
    last: String,
    /// The last warnings, so that each one is printed once.
    notes: String,
}

enum WatchFormat {
    Json,
    Lines,
    Bars { all: MultiProgress, regions: BTreeMap<String, ProgressBar> },
}

impl WatchOutput {
    pub(super) fn new(json: bool, image: String) -> Self {
        let format = match (json, io::stdout().is_terminal()) {
            (true, _) => WatchFormat::Json,
            (false, false) => WatchFormat::Lines,
            (false, true) => {
                let all = MultiProgress::with_draw_target(indicatif::ProgressDrawTarget::stdout());
                WatchFormat::Bars { all, regions: BTreeMap::new() }
            }
        };
        Self { image, format, last: String::new(), notes: String::new() }
    }

    /// Shows the newest report.
    ///
    /// # Errors
    /// Fails if the output cannot be written.
    pub(super) fn show(&mut self, response: &ReportResponse<ImageReport>) -> io::Result<()> {
        let ReportResponse { data: report, json, warnings, .. } = response;
        let lost_blobs = render_lost_blobs(report).into_iter();
        let notes: Vec<String> =
            warnings.lines().into_iter().map(|warning| format!("warning: {warning}")).chain(lost_blobs).collect();
        let notes = notes.join("\n");
        let new_notes = (notes != self.notes && !notes.is_empty()).then(|| notes.clone());
        self.notes = notes;
        let is_first = self.last.is_empty();
        match &mut self.format {
            WatchFormat::Json => {
                json.trim_end().clone_into(&mut self.last);
                print_line(json.trim_end())
            }
            WatchFormat::Lines => {
                if is_first {
                    print_line(&image_label(&self.image, report))?;
                }
                let lines: Vec<String> =
                    wanted_regions(report).map(|region| region_line(region, report.blobs)).collect();
                let text = lines.join("\n");
                if text != self.last {
                    print_line(&text)?;
                    self.last = text;
                }
                new_notes.map_or(Ok(()), |new_notes| print_line(&new_notes))
            }
            WatchFormat::Bars { all, regions } => {
                if is_first {
                    all.println(image_label(&self.image, report))?;
                    self.last = "drawn".to_owned();
                }
                let width = wanted_regions(report).map(|region| region.region.len()).max().unwrap_or_default();
                for region in wanted_regions(report) {
                    let bar = regions.entry(region.region.clone()).or_insert_with(|| all.add(bar(region, width)));
                    bar.set_length(region.bytes + region.missing_bytes);
                    bar.set_position(region.bytes + region.received_bytes);
                    bar.set_message(bar_message(region));
                }
                new_notes.map_or(Ok(()), |new_notes| all.println(new_notes))
            }
        }
    }

    /// Shows the error of a request, which the caller repeats.
    ///
    /// # Errors
    /// Fails if the output cannot be written.
    pub(super) fn show_error(&mut self, error: &str) -> io::Result<()> {
        match &self.format {
            WatchFormat::Json => print_line(&serde_json::json!({ "error": error }).to_string()),
            WatchFormat::Lines => print_line(error),
            WatchFormat::Bars { regions, .. } => {
                regions.values().for_each(|bar| bar.set_message(error.to_owned()));
                Ok(())
            }
        }
    }

    /// Ends the output, and keeps the bars as they are.
    pub(super) fn abandon(self) {
        if let WatchFormat::Bars { regions, .. } = self.format {
            regions.values().for_each(ProgressBar::abandon);
        }
    }

    /// Shows that all required copies exist.
    ///
    /// # Errors
    /// Fails if the output cannot be written.
    pub(super) fn finish(self, report: &ImageReport) -> io::Result<()> {
        match self.format {
            WatchFormat::Json => Ok(()),
            WatchFormat::Lines => print_line("all required copies exist"),
            WatchFormat::Bars { regions, .. } => {
                for region in wanted_regions(report) {
                    if let Some(bar) = regions.get(&region.region) {
                        bar.abandon_with_message("complete");
                    }
                }
                Ok(())
            }
        }
    }
}

/// The regions in which policies want copies.
fn wanted_regions(report: &ImageReport) -> impl Iterator<Item = &ImageRegion> {
    report.regions.iter().filter(|region| region.copies > 0)
}

fn bar(region: &ImageRegion, width: usize) -> ProgressBar {
    let template = format!("{{prefix:{width}}} [{{bar:30}}] {{percent:>3}} %  {{msg}}");
    // The template is valid by construction, and the default style would be good enough.
    let style = ProgressStyle::with_template(&template).unwrap_or_else(|_| ProgressStyle::default_bar());
    ProgressBar::new(0).with_style(style.progress_chars("=> ")).with_prefix(region.region.clone())
}

/// The text beside a bar.
fn bar_message(region: &ImageRegion) -> String {
    let total = region.bytes + region.missing_bytes;
    let received = formatting::bytes((region.bytes + region.received_bytes) as f64);
    let mut text = format!("{received} of {}", formatting::bytes(total as f64));
    if region.bytes_per_second > 0 {
        text.push_str(&format!("  {}/s", formatting::bytes(region.bytes_per_second as f64)));
    }
    if let Some(eta_ms) = region.eta_ms {
        text.push_str(&format!("  {} left", formatting::age(eta_ms)));
    }
    if !region.sources.is_empty() {
        text.push_str(&format!("  from {}", region.sources.join(", ")));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::super::render::tests::report;
    use super::{MAX_IDLE_REPORTS, WatchEvaluator, WatchStatus};

    #[test]
    fn only_a_report_that_a_leader_confirmed_ends_the_watch() {
        let mut report = report();
        report.done = true;
        let mut evaluator = WatchEvaluator::default();
        assert_eq!(evaluator.evaluate(&report, false), WatchStatus::InProgress);
        assert_eq!(evaluator.evaluate(&report, true), WatchStatus::Done);
    }

    #[test]
    fn a_damaged_image_ends_the_watch_after_several_idle_reports() {
        let mut active = report();
        active.lost_blobs = 1;
        let mut idle = active.clone();
        for region in &mut idle.regions {
            (region.bytes_per_second, region.sources) = (0, Vec::new());
        }
        let mut evaluator = WatchEvaluator::default();
        for (report, is_confirmed) in [(&idle, true), (&active, true), (&idle, true), (&idle, false)] {
            assert_eq!(evaluator.evaluate(report, is_confirmed), WatchStatus::InProgress);
        }
        for _ in 1..MAX_IDLE_REPORTS {
            assert_eq!(evaluator.evaluate(&idle, true), WatchStatus::InProgress);
        }
        assert_eq!(evaluator.evaluate(&idle, true), WatchStatus::Damaged);
        // Without lost blobs the watch continues, however slow the transfers are.
        idle.lost_blobs = 0;
        assert_eq!(evaluator.evaluate(&idle, true), WatchStatus::InProgress);
    }
}
