//! The result of a drill: as JSON for programs, and as a Markdown page for auditors.

use super::error::DrillError;
use super::record::{Availability, Period, ProbeHistory, pull_failures};
use portolan_cli::commands::formatting::{bytes, counted, grouped, milliseconds, prefix_label};
use portolan_registry::{DrillReport, RegionRpo};
use portolan_units::rounded;
use portolan_units::time::iso_date;
use serde::Serialize;
use std::time::Duration;

/// What clients noticed of the failure of a region.
#[derive(Debug, Serialize)]
pub(super) struct DrillResult {
    pub(super) cluster_id: String,
    /// The region that failed.
    pub(super) region: String,
    /// Identity that started the drill.
    pub(super) started_by: String,
    /// Begin of the drill by the clock of the cluster, in UTC, in the format of RFC 3339. So are all times.
    pub(super) started_at: String,
    /// Planned end of the drill.
    pub(super) ends_at: String,
    /// The nodes of the region.
    pub(super) nodes: Vec<ReturnedNode>,
    /// Time at which the region had all its copies again; `null` if it had not until the end of the measurement.
    pub(super) copies_complete_at: Option<String>,
    /// The recovery point: data that were missing.
    pub(super) rpo: MissingData,
    /// The recovery time: interruptions, by region of the clients.
    pub(super) rto: Vec<Interruption>,
    /// Prefixes whose settings need the region for a push.
    pub(super) refused_prefixes: Vec<String>,
    /// Images that could not be pulled for a while.
    pub(super) failed_images: Vec<FailedImage>,
    /// Number of images whose pulls were tested.
    pub(super) tested_images: usize,
    /// Images that could not be pulled before the drill either, and were not tested.
    pub(super) excluded_images: Vec<String>,
    /// Regions whose clients were not simulated, because the command does not reach their nodes.
    pub(super) untested_regions: Vec<String>,
}

/// A node that took part in a drill.
#[derive(Debug, Serialize)]
pub(super) struct ReturnedNode {
    /// Name of the node.
    pub(super) node: String,
    /// Time at which it was ready again; `null` if it was not until the end of the measurement.
    pub(super) ready_at: Option<String>,
}

/// Data that were missing during or after a drill.
#[derive(Debug, Serialize)]
pub(super) struct MissingData {
    /// Number of pushes that the other regions acknowledged during the drill.
    pub(super) acknowledged_pushes: usize,
    /// Those that were missing or different afterwards, each with the reason.
    pub(super) lost_pushes: Vec<String>,
    /// Blobs that only this region had at the beginning. A real failure may destroy them.
    pub(super) only_in_region: Option<RegionRpo>,
}

/// The interruption of pushes and pulls through the nodes of a region.
#[derive(Debug, Serialize)]
pub(super) struct Interruption {
    /// Name of the region.
    pub(super) region: String,
    /// Number of pushes.
    pub(super) pushes: usize,
    /// Number of failed pushes.
    pub(super) failed_pushes: usize,
    /// Longest time without an accepted push, in milliseconds.
    pub(super) longest_without_push_ms: u64,
    /// Number of pulls.
    pub(super) pulls: usize,
    /// Number of failed pulls.
    pub(super) failed_pulls: usize,
    /// Longest time without a successful pull, in milliseconds.
    pub(super) longest_without_pull_ms: u64,
}

/// An image that could not be pulled for a while.
#[derive(Debug, Serialize)]
pub(super) struct FailedImage {
    pub(super) image: String,
    /// Region of the client.
    pub(super) region: String,
    /// Time of the first failed pull.
    pub(super) from: String,
    /// Time of the next successful pull; `null` if there was none.
    pub(super) until: Option<String>,
    /// The first error.
    pub(super) reason: String,
}

/// Converts times since the start of the command to those of the cluster's clock.
#[derive(Clone, Copy, Debug)]
pub(super) struct DrillClock {
    /// Begin of the drill, in milliseconds since the Unix epoch.
    pub(super) started_ms: u64,
    /// The same moment, since the start of the command.
    pub(super) started: Duration,
}

impl DrillClock {
    /// Formats a time after the begin of the drill.
    pub(super) fn format(self, at: Duration) -> String {
        let seconds = (self.started_ms + milliseconds(at.saturating_sub(self.started))) / 1_000;
        let (day, of_day) = (iso_date(i64::try_from(seconds).unwrap_or(i64::MAX)), seconds % 86_400);
        format!("{day}T{:02}:{:02}:{:02}Z", of_day / 3_600, of_day / 60 % 60, of_day % 60)
    }
}

impl Interruption {
    /// Evaluates the probes through a region.
    pub(super) fn of(history: &ProbeHistory, period: Period) -> Self {
        let pushes = Availability::of(history.pushes.iter().map(|(_, record)| record), period);
        let pulls = Availability::of(&history.pulls, period);
        Self {
            region: history.region.clone(),
            pushes: pushes.probes,
            failed_pushes: pushes.failed,
            longest_without_push_ms: milliseconds(pushes.longest_gap),
            pulls: pulls.probes,
            failed_pulls: pulls.failed,
            longest_without_pull_ms: milliseconds(pulls.longest_gap),
        }
    }
}

impl FailedImage {
    /// The images with blobs that only the region has. The drill does not pull them, because that would copy them.
    pub(super) fn only_in(only: &RegionRpo, drill: &DrillReport) -> Vec<Self> {
        let more = (only.more_images > 0).then(|| format!("{} more", only.more_images));
        let failed = |image| Self {
            image,
            region: "all regions".to_owned(),
            from: drill.started_at.clone().unwrap_or_default(),
            until: drill.ends_at.clone(),
            reason: format!("not pullable: some blobs are only in {}", only.region),
        };
        only.images.iter().cloned().chain(more).map(failed).collect()
    }

    /// Lists the images that failed after the begin of the drill.
    pub(super) fn of(history: &ProbeHistory, clock: DrillClock) -> Vec<Self> {
        let failures = pull_failures(&history.images, clock.started).into_iter();
        let failed = failures.map(|failure| Self {
            image: failure.image,
            region: history.region.clone(),
            from: clock.format(failure.begin),
            until: failure.end.map(|end| clock.format(end)),
            reason: failure.reason,
        });
        failed.collect()
    }
}

impl DrillResult {
    /// Fails if the cluster has lost a push, or if a node has not returned.
    pub(super) fn verdict(&self) -> Result<(), DrillError> {
        if !self.rpo.lost_pushes.is_empty() {
            return Err(DrillError::LostPushes(self.rpo.lost_pushes.join(", ")));
        }

        let absent = self.nodes.iter().filter(|node| node.ready_at.is_none());
        let names: Vec<&str> = absent.map(|node| node.node.as_str()).collect();
        if names.is_empty() { Ok(()) } else { Err(DrillError::NotBack(names.join(", "))) }
    }

    /// Renders the result as a page.
    pub(super) fn to_markdown(&self) -> String {
        let (region, until_end) = (&self.region, "not until the end of the measurement");
        let mut page = format!(
            "# Drill: failure of {region}\n\n| | |\n|---|---|\n| cluster | {} |\n| begin | {} |\n| planned end | {} |\n\
             | started by | {} |\n",
            self.cluster_id, self.started_at, self.ends_at, self.started_by
        );
        for ReturnedNode { node, ready_at } in &self.nodes {
            page += &format!("| {node} ready again | {} |\n", ready_at.as_deref().unwrap_or(until_end));
        }
        let complete = self.copies_complete_at.as_deref().unwrap_or(until_end);
        page += &format!("| all copies in {region} again | {complete} |\n\n## Data (RPO)\n\n");
        page += &self.rpo.to_markdown(region);
        page += "\n## Interruption (RTO)\n\n| clients in | longest time without a push | failed pushes | longest time \
                 without a pull | failed pulls |\n|---|---:|---:|---:|---:|\n";
        for row in &self.rto {
            let gap = |ms: u64| rounded::duration(Duration::from_millis(ms));
            page += &format!(
                "| {} | {} | {} of {} | {} | {} of {} |\n",
                row.region,
                gap(row.longest_without_push_ms),
                row.failed_pushes,
                row.pushes,
                gap(row.longest_without_pull_ms),
                row.failed_pulls,
                row.pulls
            );
        }
        page += "\nClients push and pull once per second, so about 1 s means no interruption.\n";
        if !self.refused_prefixes.is_empty() {
            let prefixes: Vec<&str> = self.refused_prefixes.iter().map(|prefix| prefix_label(prefix)).collect();
            page += &format!("No push is possible without {region}, by the settings of: {}.\n", prefixes.join(", "));
        }
        if !self.untested_regions.is_empty() {
            page += &format!("Not measured: {}.\n", self.untested_regions.join(", "));
        }
        page + &self.images_to_markdown()
    }

    fn images_to_markdown(&self) -> String {
        let tested = counted(self.tested_images as u64, "image");
        let mut text = format!("\n## Images that could not be pulled\n\nTested in turn: {tested}.");
        if !self.excluded_images.is_empty() {
            let excluded = self.excluded_images.join(", ");
            text += &format!(" Not tested, because their pulls failed before the drill: {excluded}.");
        }
        if self.failed_images.is_empty() {
            return text + " No pull of this sample failed.\n";
        }
        text += "\n\n| image | clients in | from | until | reason |\n|---|---|---|---|---|\n";
        for FailedImage { image, region, from, until, reason } in &self.failed_images {
            let until = until.as_deref().unwrap_or("the end");
            text += &format!("| {image} | {region} | {from} | {until} | {} |\n", reason.replace('|', "\\|"));
        }
        text
    }
}

impl MissingData {
    fn to_markdown(&self, region: &str) -> String {
        let pushes = grouped(self.acknowledged_pushes as u64);
        let mut text = format!("- Pushes that other regions acknowledged: {pushes}. ");
        text += &match self.lost_pushes.as_slice() {
            [] => "None was missing or different afterwards.\n".to_owned(),
            lost => format!("Missing or different afterwards: {}.\n", lost.join(", ")),
        };
        match self.only_in_region.as_ref().filter(|only| only.blobs > 0) {
            None => text += &format!("- No blob was only in {region} at the beginning.\n"),
            Some(only) => {
                let (blobs, size) = (counted(only.blobs, "blob"), bytes(only.bytes as f64));
                text += &format!("- Only in {region} at the beginning: {blobs}, {size}");
                let more = if only.more_images > 0 { format!(" and {} more", only.more_images) } else { String::new() };
                text += &match only.images.as_slice() {
                    [] => ".\n".to_owned(),
                    images => format!(", of {}{more}.\n", images.join(", ")),
                };
            }
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::{DrillClock, DrillResult, Duration, FailedImage, Interruption, MissingData, RegionRpo, ReturnedNode};

    fn result() -> DrillResult {
        let only = RegionRpo {
            region: "eu".to_owned(),
            blobs: 2,
            bytes: 3_000_000,
            oldest_ms: Some(4_000),
            images: vec!["team/app:v9".to_owned()],
            more_images: 0,
            all_named: true,
        };
        DrillResult {
            cluster_id: "01MAJA".to_owned(),
            region: "eu".to_owned(),
            started_by: "alice".to_owned(),
            started_at: "2026-12-18T09:30:00Z".to_owned(),
            ends_at: "2026-12-18T09:35:00Z".to_owned(),
            nodes: vec![ReturnedNode { node: "eu-1".to_owned(), ready_at: Some("2026-12-18T09:35:04Z".to_owned()) }],
            copies_complete_at: None,
            rpo: MissingData { acknowledged_pushes: 1_204, lost_pushes: Vec::new(), only_in_region: Some(only) },
            rto: vec![Interruption {
                region: "us".to_owned(),
                pushes: 300,
                failed_pushes: 1,
                longest_without_push_ms: 2_300,
                pulls: 300,
                failed_pulls: 0,
                longest_without_pull_ms: 1_100,
            }],
            failed_images: vec![FailedImage {
                image: "team/app:v9".to_owned(),
                region: "us".to_owned(),
                from: "2026-12-18T09:30:02Z".to_owned(),
                until: None,
                reason: "503 Service Unavailable: no node | answers".to_owned(),
            }],
            tested_images: 7,
            excluded_images: Vec::new(),
            refused_prefixes: Vec::new(),
            untested_regions: vec!["ap".to_owned()],
        }
    }

    #[test]
    fn the_page_has_the_measured_numbers() {
        let page = result().to_markdown();
        for line in [
            "| eu-1 ready again | 2026-12-18T09:35:04Z |",
            "| all copies in eu again | not until the end of the measurement |",
            "- Pushes that other regions acknowledged: 1,204. None was missing or different afterwards.",
            "- Only in eu at the beginning: 2 blobs, 3.0 MB, of team/app:v9.",
            "| us | 2.3 s | 1 of 300 | 1.1 s | 0 of 300 |",
            "Not measured: ap.",
            "| team/app:v9 | us | 2026-12-18T09:30:02Z | the end | 503 Service Unavailable: no node \\| answers |",
        ] {
            assert!(page.lines().any(|found| found == line), "{line}\n\n{page}");
        }
    }

    #[test]
    fn a_drill_fails_with_the_lost_pushes_or_the_absent_nodes() {
        let failure = |result: &DrillResult| result.verdict().err().map(|error| error.to_string());
        let mut result = result();
        assert_eq!(failure(&result), None);

        result.nodes[0].ready_at = None;
        assert!(failure(&result).is_some_and(|text| text.contains("not ready again: eu-1")));

        result.rpo.lost_pushes.push("us-7 (404 Not Found)".to_owned());
        assert!(failure(&result).is_some_and(|text| text.contains("after the drill: us-7 (404 Not Found)")));
    }

    #[test]
    fn times_are_those_of_the_cluster() {
        let clock = DrillClock { started_ms: 1_797_586_199_500, started: Duration::from_secs(3) };
        assert_eq!(clock.format(Duration::from_secs(3)), "2026-12-18T09:29:59Z");
        assert_eq!(clock.format(Duration::from_millis(3_500)), "2026-12-18T09:30:00Z");
    }
}
