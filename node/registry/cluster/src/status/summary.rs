//! The parts of the status that are computed from what this node knows about the cluster. Pure.

use super::prefixes::{name_prefixes, name_some};
use super::report::{
    CertificateReport, ClusterHealth, HealthReport, IssueReport, LagReport, LinkReport, LoadReport, NodeReport,
    PushStatus, RegionLinkReport,
};
use super::tolerance::failures_tolerated;
use super::warnings::text::answers;
use super::warnings::{NodeFault, Severity, Warning};
use crate::members::Departure;
use portolan_consensus::ConsensusStatus;
use portolan_meta::id::NodeId;
use portolan_meta::row::{MemberIntent, NodeRow};
use portolan_peer::{CertificateDates, NodeLoad};
use portolan_replication::RegionLag;
use portolan_units::time;
use std::collections::BTreeMap;

/// Whether pushes work, and how many more failures the cluster survives.
pub(crate) struct ClusterSummary {
    pub(crate) text: String,
    pub(crate) pushes: PushStatus,
    pub(crate) failures_tolerated: usize,
}

impl ClusterSummary {
    /// `state_problems`: reasons why this node cannot accept pushes yet, although there is a leader.
    pub(crate) fn of(status: &ConsensusStatus, warnings: &[Warning], state_problems: &[String]) -> Self {
        let failing = warnings.iter().find_map(|warning| match warning {
            Warning::NoMajority { .. } => Some((warning, PushStatus::Failing)),
            Warning::NoLeader { .. } | Warning::LeaderUnreached(_) | Warning::NotAdmitted { .. } => {
                Some((warning, PushStatus::Waiting))
            }
            _ => None,
        });
        if let Some((warning, pushes)) = failing {
            return Self { text: warning.to_string(), pushes, failures_tolerated: 0 };
        }
        let obstacle = match status.leader {
            None => Some("the cluster is being initialized"),
            Some(_) if status.voters.is_empty() => Some("this node is receiving the metadata of the cluster"),
            Some(_) => state_problems.first().map(String::as_str),
        };
        let (voters, answering) = (status.voters.len(), status.voters_answering());
        // The cluster tolerates them also while this node lags behind.
        let failures_tolerated = failures_tolerated(status);
        if let Some(reason) = obstacle {
            return Self { text: format!("pushes wait: {reason}"), pushes: PushStatus::Waiting, failures_tolerated };
        }
        let rest = match failures_tolerated {
            0 => "one more failure stops pushes".to_owned(),
            1 => "the cluster survives 1 more failure".to_owned(),
            more => format!("the cluster survives {more} more failures"),
        };
        let lacks_blobs = |warning: &Warning| matches!(warning, Warning::BlobsLost(_) | Warning::BlobsUnreachable(_));
        let losses = if warnings.iter().any(lacks_blobs) { "; but some images cannot be pulled" } else { "" };
        let text = format!("{}: {}; {rest}{losses}", effect_on_clients(warnings), answers(answering, voters));
        Self { text, pushes: PushStatus::Ok, failures_tolerated }
    }
}

/// What clients get from a cluster that has a leader.
fn effect_on_clients(warnings: &[Warning]) -> String {
    let (mut failing, mut down) = (BTreeMap::new(), Vec::new());
    let (mut blocked, mut limited) = (Vec::new(), Vec::new());
    for warning in warnings {
        match warning {
            Warning::NodeNotReady(fault) | Warning::NodeStale(fault) | Warning::RequestsFailing(fault) => {
                failing.insert(fault.node.name.as_str(), "requests");
            }
            Warning::CertificateEnded(certificate) if certificate.purpose == "public" => {
                failing.insert(certificate.node.name.as_str(), "requests");
            }
            Warning::DiskFailing(NodeFault { node, .. }) | Warning::DiskFull { node, stores_blobs: true, .. } => {
                failing.entry(node.name.as_str()).or_insert("pushes");
            }
            Warning::NodeDown(silent) | Warning::NodeOut { silent, .. } => down.push(silent.node.name.as_str()),
            Warning::PushesBlocked { prefix, small_fit: true, .. } => limited.push(prefix),
            Warning::PushesBlocked { prefix, .. } => blocked.push(prefix),
            _ => {}
        }
    }
    let mut effects = Vec::new();
    if !blocked.is_empty() {
        effects.push(format!("pushes to {} fail", name_prefixes(&blocked)));
    }
    if !limited.is_empty() {
        effects.push(format!("large pushes to {} fail", name_prefixes(&limited)));
    }
    for kind in ["requests", "pushes"] {
        let nodes: Vec<&str> = failing.iter().filter(|(_, fails)| **fails == kind).map(|(node, _)| *node).collect();
        effects.extend((!nodes.is_empty()).then(|| format!("{kind} fail at {}", name_some(&nodes))));
    }
    match down.len() {
        _ if !effects.is_empty() => effects.join(", and "),
        0 => "pushes and pulls work".to_owned(),
        1 => format!("pushes and pulls work at the other nodes, but {} is down", name_some(&down)),
        _ => format!("pushes and pulls work at the other nodes, but {} are down", name_some(&down)),
    }
}

pub(crate) fn health_of(warnings: &[Warning]) -> ClusterHealth {
    match warnings.iter().map(Warning::severity).max() {
        None | Some(Severity::Notice) => ClusterHealth::Ok,
        Some(Severity::Warning) => ClusterHealth::Warning,
        Some(Severity::Critical) => ClusterHealth::Critical,
    }
}

pub(crate) fn issue(warning: &Warning) -> IssueReport {
    let (name, severity) = warning.kind();
    let node = warning.node().map(|node| node.name.clone());
    let (text, command) = (warning.to_string(), warning.command());
    IssueReport { name: name.to_owned(), severity: severity.into(), node, text, command }
}

fn certificate_report(dates: &CertificateDates) -> CertificateReport {
    CertificateReport { purpose: dates.purpose.clone(), ends: time::iso_date(dates.ends) }
}

pub(crate) fn lag_report(lag: RegionLag) -> LagReport {
    let RegionLag { from, to, blobs, bytes, age_ms } = lag;
    LagReport { from, to, blobs, bytes, age_ms }
}

fn load_report(load: &NodeLoad) -> LoadReport {
    LoadReport {
        up_ms: load.up_ms,
        requests: load.requests,
        faults: load.faults,
        received_bytes: load.received_bytes,
        sent_bytes: load.sent_bytes,
        queue: load.queue,
        queue_bytes: load.queue_bytes,
        fetches: load.fetches,
        uploads: load.uploads,
        disk_free_bytes: load.disk_free_bytes,
        delta_saved_bytes: load.delta_saved_bytes,
    }
}

/// The link between each ordered pair of members, with the round-trip time that the first one measured.
pub(crate) fn links(rows: &[NodeRow], status: &ConsensusStatus) -> Vec<LinkReport> {
    let mut links = Vec::new();
    for from in rows {
        for to in rows.iter().filter(|to| to.id != from.id) {
            let round_trip = status.nodes.get(&from.id).and_then(|progress| progress.round_trips.get(&to.id));
            let rtt_ms = round_trip.map(|took| took.as_secs_f64() * 1_000.0);
            links.push(LinkReport { from: from.id.0, to: to.id.0, rtt_ms });
        }
    }
    links
}

/// The link between each ordered pair of regions, and from each region with several nodes to itself.
pub(crate) fn region_links(rows: &[NodeRow], links: &[LinkReport]) -> Vec<RegionLinkReport> {
    let region_of: BTreeMap<u64, &str> = rows.iter().map(|row| (row.id.0, row.region.as_str())).collect();
    let mut between: BTreeMap<(&str, &str), Vec<f64>> = BTreeMap::new();
    for link in links {
        if let (Some(from), Some(to)) = (region_of.get(&link.from), region_of.get(&link.to)) {
            between.entry((from, to)).or_default().extend(link.rtt_ms);
        }
    }
    let median = |mut trips: Vec<f64>| {
        trips.sort_by(f64::total_cmp);
        trips.get(trips.len() / 2).copied()
    };
    let report = |((from, to), trips): ((&str, &str), _)| RegionLinkReport {
        from: from.to_owned(),
        to: to.to_owned(),
        rtt_ms: median(trips),
    };
    between.into_iter().map(report).collect()
}

/// `departures`: the members that drain or leave. `vote_reasons`: why each member votes or does not vote.
pub(crate) fn node_report(
    row: NodeRow,
    status: &ConsensusStatus,
    own: &NodeLoad,
    departures: &[Departure],
    vote_reasons: &BTreeMap<NodeId, String>,
) -> NodeReport {
    let departure = departures.iter().find(|departure| departure.node == row.id);
    let progress = status.nodes.get(&row.id).cloned().unwrap_or_default();
    let load = if row.id == status.node { Some(own) } else { progress.load.as_ref() };
    NodeReport {
        id: row.id.0,
        voter: status.voters.contains(&row.id),
        state: status.state_of(&row).into(),
        intent: departure.map_or(MemberIntent::Member, |departure| departure.intent).into(),
        copies_left: departure.and_then(|departure| departure.copies_left),
        name: row.name,
        region: row.region,
        address: if progress.address.is_empty() { row.peer } else { progress.address },
        answers: progress.answers,
        last_error: progress.last_error,
        certificates: progress
            .condition
            .iter()
            .flat_map(|condition| &condition.certificates)
            .map(certificate_report)
            .collect(),
        zone: row.zone,
        role: row.role.into(),
        applied: progress.applied,
        lag: progress.lag,
        last_seen_ms: progress.last_seen_ms,
        version: row.version,
        load: load.map(load_report),
        health: HealthReport::default(),
        checks: None,
        enforces_roles: None,
        vote_reason: vote_reasons.get(&row.id).cloned().unwrap_or_default(),
        registry: progress.condition.map(|condition| condition.registry).filter(|registry| !registry.is_empty()),
    }
}

#[cfg(test)]
mod tests {
    use super::{ClusterSummary, ConsensusStatus, LinkReport, PushStatus, links, region_links};
    use crate::status::warnings::{NamedNode, NodeCertificate};
    use portolan_consensus::NodeProgress;
    use portolan_meta::id::NodeId;
    use portolan_registry_base::fixtures::{cluster_status, node_row};
    use std::collections::BTreeMap;
    use std::time::Duration;

    fn status(leader: Option<u64>, voters: &[u64]) -> ConsensusStatus {
        let voters = voters.iter().copied().map(NodeId).collect();
        ConsensusStatus { leader: leader.map(NodeId), voters, ..cluster_status(3, 3) }
    }

    #[test]
    fn a_lagging_node_reports_the_failures_that_the_cluster_tolerates() {
        let lag = ["this node lacks 20000 log entries".to_owned()];
        for (leader, voters, problems, pushes, expected) in [
            (Some(1), &[1, 2, 3][..], &lag[..], PushStatus::Waiting, 1),
            (Some(1), &[1, 2, 3], &[], PushStatus::Ok, 1),
            (Some(1), &[], &[], PushStatus::Waiting, 0),
            (None, &[1, 2, 3], &lag, PushStatus::Waiting, 0),
        ] {
            let summary = ClusterSummary::of(&status(leader, voters), &[], problems);
            assert_eq!((summary.pushes, summary.failures_tolerated), (pushes, expected), "{}", summary.text);
        }
    }

    #[test]
    fn the_first_line_says_that_blobs_are_missing() {
        let summary = ClusterSummary::of(&cluster_status(3, 3), &[super::Warning::BlobsLost(String::new())], &[]);
        assert!(summary.text.ends_with("; but some images cannot be pulled"), "{}", summary.text);
    }

    #[test]
    fn every_ordered_pair_of_nodes_has_a_link() {
        let rows = [node_row(1, "eu"), node_row(2, "us"), node_row(3, "ap")];
        let progress = |nodes: &[(u64, u64)]| NodeProgress {
            round_trips: nodes.iter().map(|(node, ms)| (NodeId(*node), Duration::from_millis(*ms))).collect(),
            ..NodeProgress::default()
        };
        let nodes = BTreeMap::from([(NodeId(1), progress(&[(2, 80), (3, 120)])), (NodeId(2), progress(&[(1, 82)]))]);
        let found = links(&rows, &ConsensusStatus { nodes, ..cluster_status(3, 3) });
        let found: Vec<_> = found.iter().map(|link| (link.from, link.to, link.rtt_ms)).collect();
        let silent = None;
        assert_eq!(
            found,
            [
                (1, 2, Some(80.0)),
                (1, 3, Some(120.0)),
                (2, 1, Some(82.0)),
                (2, 3, silent),
                (3, 1, silent),
                (3, 2, silent)
            ]
        );
    }

    #[test]
    fn region_links_have_the_median_round_trip_of_their_nodes() {
        let rows = [node_row(1, "eu"), node_row(2, "eu"), node_row(3, "us")];
        let link = |from, to, rtt_ms| LinkReport { from, to, rtt_ms };
        let links = [
            link(1, 2, Some(0.5)),
            link(2, 1, None),
            link(1, 3, Some(80.0)),
            link(2, 3, Some(90.0)),
            link(3, 1, None),
            link(3, 2, None),
        ];
        let found = region_links(&rows, &links);
        let found: Vec<_> = found.iter().map(|link| (&*link.from, &*link.to, link.rtt_ms)).collect();
        assert_eq!(found, [("eu", "eu", Some(0.5)), ("eu", "us", Some(90.0)), ("us", "eu", None)]);
    }

    #[test]
    fn requests_fail_at_a_node_whose_certificate_for_clients_has_expired() {
        let node = NamedNode { name: "eu-1".to_owned(), address: String::new() };
        let expired =
            NodeCertificate { node, purpose: "public".to_owned(), ends: 0, begins: None, is_of_cluster: false };
        assert_eq!(super::effect_on_clients(&[super::Warning::CertificateEnded(expired)]), "requests fail at eu-1");
    }
}
