//! The failures that the cluster survives now: pushes continue, and the next push is not lost. Pure.

use super::prefixes::{PushRedundancy, by_critical_region, name_prefixes, name_some, redundancies};
use super::report::{RegionFailureReport, ToleranceReport};
use portolan_consensus::ConsensusStatus;
use portolan_meta::placement::Topology;
use portolan_meta::row::NodeRow;
use portolan_replication::RegionExposure;
use std::collections::{BTreeMap, BTreeSet};

/// The failures after which a majority of the voters remains.
struct VoteTolerance<'a> {
    /// Number of nodes that may fail.
    nodes: usize,
    /// Regions that the majority needs.
    critical: &'a [&'a str],
    /// Number of regions that answer or are critical.
    regions: usize,
}

/// The number of further voters that may fail before pushes fail.
pub(crate) fn failures_tolerated(status: &ConsensusStatus) -> usize {
    if status.leader.is_some() { status.voters_answering().saturating_sub(status.majority()) } else { 0 }
}

/// Creates the report. `critical_regions` are those with voters that a majority needs, and `exposed` has the blobs that
/// only one region has.
pub(crate) fn tolerance_report(
    status: &ConsensusStatus,
    critical_regions: &[String],
    topology: &Topology,
    exposed: &[RegionExposure],
) -> ToleranceReport {
    let dependent = by_critical_region(topology);
    let lost_blobs: BTreeMap<&str, u64> = exposed.iter().map(|row| (row.region.as_str(), row.blobs)).collect();
    let regions: BTreeSet<&str> = topology.nodes().map(|row| row.region.as_str()).collect();
    let accepts_pushes = status.leader.is_some() && !status.voters.is_empty();
    let critical: Vec<&str> =
        regions.iter().copied().filter(|region| critical_regions.iter().any(|critical| critical == region)).collect();
    // To survive a region that is lost already promises nothing.
    let answers = |row: &&NodeRow| status.nodes.get(&row.id).is_some_and(|progress| progress.answers);
    let answering = topology.nodes().filter(answers).map(|row| row.region.as_str());
    let remaining: BTreeSet<&str> = answering.chain(critical.iter().copied()).collect();
    let summary = if accepts_pushes {
        let votes = VoteTolerance { nodes: failures_tolerated(status), critical: &critical, regions: remaining.len() };
        summary(&votes, &redundancies(topology), &dependent)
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

/// `redundancies` begins with the empty prefix. `dependent` has the prefixes whose pushes need a region.
fn summary(
    votes: &VoteTolerance<'_>,
    redundancies: &[PushRedundancy],
    dependent: &BTreeMap<String, Vec<String>>,
) -> String {
    let Some((default, others)) = redundancies.split_first() else { return String::new() };
    let nodes = votes.nodes.min(default.spare_nodes);
    let regions = if default.survives_region { votes.regions } else { 1 };
    let limit = match (default.survives_region, nodes < votes.nodes) {
        (true, false) => String::new(),
        (true, true) => format!("; a push waits for only {} copies", nodes + 1),
        (false, true) if nodes == 0 => "; a push waits for only one region, and one copy there".to_owned(),
        (false, _) => "; a push waits for only one region".to_owned(),
    };

    // A prefix that needs a region is named for that reason already.
    let needing: BTreeSet<&String> = dependent.values().flatten().collect();
    let is_weaker = |other: &&PushRedundancy| {
        let lacks_copies = other.spare_nodes < nodes || default.survives_region && !other.survives_region;
        lacks_copies && (other.survives_region || !needing.contains(&other.prefix))
    };
    let weaker: Vec<&str> = others.iter().filter(is_weaker).map(|other| other.prefix.as_str()).collect();
    let mut exceptions = needed_regions(dependent, votes.critical);
    if !weaker.is_empty() {
        exceptions.push(format!("such a failure can lose a push to {}", name_prefixes(&weaker)));
    }

    let conjunction = if exceptions.is_empty() { "" } else { "; but " };
    let failures = survivable_failures(nodes, votes.critical, regions);
    format!("{failures}{limit}{conjunction}{}", exceptions.join("; "))
}

/// Names the prefixes that need a region which the voters could spare.
fn needed_regions(dependent: &BTreeMap<String, Vec<String>>, critical: &[&str]) -> Vec<String> {
    let mut regions: BTreeMap<&[String], Vec<&str>> = BTreeMap::new();
    for (region, prefixes) in dependent.iter().filter(|(region, _)| !critical.contains(&region.as_str())) {
        regions.entry(prefixes).or_default().push(region);
    }

    regions
        .iter()
        .map(|(prefixes, regions)| format!("pushes to {} need {}", name_prefixes(prefixes), name_some(regions)))
        .collect()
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
    use super::{BTreeMap, PushRedundancy, VoteTolerance, summary, survivable_failures};

    #[test]
    fn the_summary_names_no_failure_that_can_lose_the_next_push() {
        let check = |voters: usize, prefixes: &[(&str, bool, usize)], expected: &str| {
            let redundancy = |&(prefix, survives_region, spare_nodes): &(&str, bool, usize)| PushRedundancy {
                prefix: prefix.to_owned(),
                survives_region,
                spare_nodes,
            };
            let redundancies: Vec<_> = prefixes.iter().map(redundancy).collect();
            let votes = VoteTolerance { nodes: voters / 2, critical: &[], regions: 3 };
            assert_eq!(summary(&votes, &redundancies, &BTreeMap::new()), expected);
        };

        check(3, &[("", true, 1)], "any one region, or any one node");
        check(5, &[("", true, 1)], "any one region, or any one node; a push waits for only 2 copies");
        check(5, &[("", true, 3)], "any one region, or any two nodes");
        check(3, &[("", false, 1)], "any one node; a push waits for only one region");
        check(3, &[("", false, 0)], "no further failure; a push waits for only one region, and one copy there");
        check(
            3,
            &[("", true, 1), ("fast", false, 1), ("safe", true, 2)],
            "any one region, or any one node; but such a failure can lose a push to fast",
        );
    }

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
