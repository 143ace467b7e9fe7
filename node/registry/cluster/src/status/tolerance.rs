//! The failures that the cluster survives now. Pure.

use super::prefixes::{name_prefixes, name_some};
use super::report::{RegionFailureReport, ToleranceReport};
use portolan_consensus::ConsensusStatus;
use portolan_meta::row::NodeRow;
use portolan_replication::RegionExposure;
use std::collections::{BTreeMap, BTreeSet};

/// The number of further voters that may fail before pushes fail.
pub(crate) fn failures_tolerated(status: &ConsensusStatus) -> usize {
    if status.leader.is_some() { status.voters_answering().saturating_sub(status.majority()) } else { 0 }
}

/// Creates the report. `critical_regions` are those with voters that a majority needs, and `exposed` has the blobs that
/// only one region has. `dependent` has the prefixes whose pushes need a region.
pub(crate) fn tolerance_report(
    status: &ConsensusStatus,
    rows: &[NodeRow],
    critical_regions: &[String],
    dependent: &BTreeMap<String, Vec<String>>,
    exposed: &[RegionExposure],
) -> ToleranceReport {
    let lost_blobs: BTreeMap<&str, u64> = exposed.iter().map(|row| (row.region.as_str(), row.blobs)).collect();
    let regions: BTreeSet<&str> = rows.iter().map(|row| row.region.as_str()).collect();
    let accepts_pushes = status.leader.is_some() && !status.voters.is_empty();
    let critical: Vec<&str> =
        regions.iter().copied().filter(|region| critical_regions.iter().any(|critical| critical == region)).collect();
    // To survive a region that is lost already promises nothing.
    let answers = |row: &&NodeRow| status.nodes.get(&row.id).is_some_and(|progress| progress.answers);
    let answering = rows.iter().filter(answers).map(|row| row.region.as_str());
    let remaining: BTreeSet<&str> = answering.chain(critical.iter().copied()).collect();
    let summary = if accepts_pushes {
        survivable_failures(failures_tolerated(status), &critical, remaining.len()) + &exceptions(dependent, &critical)
    } else {
        "no further failure: pushes do not work now".to_owned()
    };
    let report = |region: &str| RegionFailureReport {
        region: region.to_owned(),
        stops_pushes: !accepts_pushes || critical.contains(&region),
        stops_prefixes: dependent.get(region).cloned().unwrap_or_default(),
        lost_blobs: lost_blobs.get(region).copied().unwrap_or_default(),
    };
    ToleranceReport { summary, regions: regions.into_iter().map(report).collect() }
}

/// Names the prefixes that need a region which the voters could spare.
fn exceptions(dependent: &BTreeMap<String, Vec<String>>, critical: &[&str]) -> String {
    let mut regions: BTreeMap<&[String], Vec<&str>> = BTreeMap::new();
    for (region, prefixes) in dependent.iter().filter(|(region, _)| !critical.contains(&region.as_str())) {
        regions.entry(prefixes).or_default().push(region);
    }
    let needs = regions
        .iter()
        .map(|(prefixes, regions)| format!("pushes to {} need {}", name_prefixes(prefixes), name_some(regions)));
    needs.reduce(|all, next| all + "; " + &next).map(|needs| format!("; but {needs}")).unwrap_or_default()
}

fn survivable_failures(nodes: usize, critical: &[&str], regions: usize) -> String {
    let region = match critical.len() {
        _ if regions < 2 => None,
        0 => Some("any one region".to_owned()),
        all if all == regions => None,
        _ => Some(format!("any one region except {}", critical.join(" and "))),
    };
    let node = match nodes {
        0 => None,
        1 => Some("any one node".to_owned()),
        2 => Some("any two nodes".to_owned()),
        more => Some(format!("any {more} nodes")),
    };
    match (region, node) {
        (Some(region), Some(node)) => format!("{region}, or {node}"),
        (Some(only), None) | (None, Some(only)) => only,
        (None, None) => "no further failure".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::survivable_failures;

    #[test]
    fn the_summary_names_the_regions_whose_failure_stops_pushes() {
        for (nodes, critical, regions, expected) in [
            (1, &[][..], 3, "any one region, or any one node"),
            (2, &[], 3, "any one region, or any two nodes"),
            (1, &["eu"], 2, "any one region except eu, or any one node"),
            (1, &["eu"], 1, "any one node"),
            (0, &["eu", "us"], 3, "any one region except eu and us"),
            (0, &["eu", "us"], 2, "no further failure"),
            (0, &["eu"], 1, "no further failure"),
            (4, &[], 5, "any one region, or any 4 nodes"),
        ] {
            assert_eq!(survivable_failures(nodes, critical, regions), expected);
        }
    }
}
