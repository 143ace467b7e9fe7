//! Turns samples into the model that is drawn. Pure.

use super::rates::{RateCalculator, Rates};
use portolan_cli::commands::status::leader;
use portolan_meta::row::{NodeRole, NodeState};
use portolan_registry::{
    CertificateReport, ClusterHealth, ClusterReport, IssueReport, LagReport, LinkReport, LoadReport, NodeReport,
    OpenEnum, OperationReport, PullStatus, PushStatus, ToleranceReport,
};
use serde::Serialize;
use std::collections::{BTreeMap, VecDeque};

/// Number of samples that are kept for a region's curve: more than the width of any terminal.
const MAX_SAMPLES: usize = 256;

/// Silence of a node, in milliseconds, after which there is a warning.
const SILENT_MS: u64 = 3_000;

/// The cluster at the time of one sample.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Model {
    /// Time of the sample, in milliseconds since 1970.
    pub(crate) at_ms: u64,
    /// Address of the queried node.
    pub(crate) server: String,
    /// Id of the queried node.
    pub(crate) asked: Option<u64>,
    pub(crate) cluster_id: Option<String>,
    /// Epoch of the cluster, which changes with each recovery from a lost majority.
    pub(crate) epoch: u64,
    /// Raft term.
    pub(crate) term: u64,
    /// Id of the leader.
    pub(crate) leader: Option<u64>,
    /// The members, by id.
    pub(crate) nodes: Vec<NodeModel>,
    /// Their regions, in the order of their first nodes.
    pub(crate) regions: Vec<Region>,
    /// Blobs that each region lacks of each other one.
    pub(crate) lags: Vec<LagReport>,
    /// Connections between nodes, one per direction.
    pub(crate) links: Vec<LinkReport>,
    /// Connections between regions, and within regions that have several nodes.
    pub(crate) region_links: Vec<RegionLink>,
    /// Warnings for the operator.
    pub(crate) warnings: Vec<String>,
    /// Highest severity of the warnings; `None` from an older node, as the following fields.
    pub(crate) health: Option<OpenEnum<ClusterHealth>>,
    /// The state of the cluster in one sentence.
    pub(crate) summary: Option<String>,
    /// Whether the cluster accepts pushes.
    pub(crate) pushes: Option<OpenEnum<PushStatus>>,
    /// Whether a leader confirms tags.
    pub(crate) pulls: Option<OpenEnum<PullStatus>>,
    /// Failures that the cluster survives now.
    pub(crate) tolerance: Option<ToleranceReport>,
    /// The warnings in structured form, with their commands.
    pub(crate) issues: Vec<IssueReport>,
    /// Changes of the cluster that are in progress.
    pub(crate) operations: Vec<OperationReport>,
}

/// A member.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct NodeModel {
    pub(crate) id: u64,
    pub(crate) name: String,
    pub(crate) region: String,
    pub(crate) role: OpenEnum<NodeRole>,
    /// Whether the node is a voter.
    pub(crate) voter: bool,
    pub(crate) state: OpenEnum<NodeState>,
    /// Newest log entry that the node has applied.
    pub(crate) applied: Option<u64>,
    /// Number of committed log entries that the node has not applied.
    pub(crate) lag: Option<u64>,
    /// Milliseconds since the last answer of the node.
    pub(crate) last_seen_ms: Option<u64>,
    /// Version of Portolan on the node.
    pub(crate) version: String,
    /// Load of the node since its start; `None` while it is silent.
    pub(crate) load: Option<LoadReport>,
    /// Rates of the node; `None` while they are unknown.
    pub(crate) rates: Option<Rates>,
    /// Why the node votes or does not vote; empty from an older node.
    pub(crate) vote_reason: String,
    pub(crate) certificates: Vec<CertificateReport>,
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct Region {
    pub(crate) name: String,
    /// Sum of the rates of its nodes; `None` while none is known.
    pub(crate) rates: Option<Rates>,
    /// The same for each sample so far, the newest last.
    #[serde(skip)]
    pub(crate) history: Vec<Option<Rates>>,
}

/// Connection from one region to another.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct RegionLink {
    /// Region of the nodes that send the pings.
    pub(crate) from: String,
    /// Region of the nodes that answer.
    pub(crate) to: String,
    /// Median of the round-trip times in milliseconds; `None` if none is known.
    pub(crate) rtt_ms: Option<f64>,
    /// Number of connections between their nodes.
    pub(crate) links: usize,
    /// Number of those without a recent answer.
    pub(crate) silent: usize,
}

/// State that is kept between samples.
#[derive(Debug, Default)]
pub(crate) struct SampleHistory {
    calculators: BTreeMap<u64, RateCalculator>,
    region_rates: BTreeMap<String, VecDeque<Option<Rates>>>,
}

impl SampleHistory {
    /// Adds a sample, and returns the new model.
    pub(crate) fn add_sample(&mut self, server: &str, at_ms: u64, report: ClusterReport) -> Model {
        let leader = leader(&report).map(|node| node.id);
        self.calculators.retain(|id, _| report.nodes.iter().any(|node| node.id == *id));
        let nodes: Vec<NodeModel> = report.nodes.into_iter().map(|node| self.node(node)).collect();
        let regions = self.regions(&nodes);
        let region_links = region_links(&regions, &nodes, &report.links);
        let mut warnings = report.warnings;
        // Nodes that report the health of the cluster also warn about silent nodes.
        if !report.health.is_reported() {
            warnings.extend(silence_warnings(&nodes));
        }
        Model {
            at_ms,
            server: server.to_owned(),
            asked: Some(report.asked).filter(|id| *id > 0),
            cluster_id: Some(report.cluster_id).filter(|id| !id.is_empty()),
            epoch: report.epoch,
            term: report.term,
            leader,
            nodes,
            regions,
            lags: report.lags,
            links: report.links,
            region_links,
            warnings,
            health: Some(report.health).filter(OpenEnum::is_reported),
            summary: Some(report.summary).filter(|summary| !summary.is_empty()),
            pushes: Some(report.pushes).filter(OpenEnum::is_reported),
            pulls: Some(report.pulls).filter(OpenEnum::is_reported),
            tolerance: Some(report.tolerance).filter(|tolerance| !tolerance.summary.is_empty()),
            issues: report.issues,
            operations: report.operations,
        }
    }

    fn node(&mut self, node: NodeReport) -> NodeModel {
        let rates = self.calculators.entry(node.id).or_default().update(node.load.as_ref());
        NodeModel {
            id: node.id,
            name: node.name,
            region: node.region,
            role: node.role,
            voter: node.voter,
            state: node.state,
            applied: node.applied,
            lag: node.lag,
            last_seen_ms: node.last_seen_ms,
            version: node.version,
            load: node.load,
            rates,
            vote_reason: node.vote_reason,
            certificates: node.certificates,
        }
    }

    fn regions(&mut self, nodes: &[NodeModel]) -> Vec<Region> {
        let mut names: Vec<&str> = Vec::new();
        for node in nodes {
            if !names.contains(&node.region.as_str()) {
                names.push(&node.region);
            }
        }
        self.region_rates.retain(|name, _| names.contains(&name.as_str()));
        let mut regions = Vec::new();
        for name in names {
            let node_rates = nodes.iter().filter(|node| node.region == name).filter_map(|node| node.rates);
            let rates = node_rates.reduce(Rates::plus);
            let history = self.region_rates.entry(name.to_owned()).or_default();
            history.push_back(rates);
            if history.len() > MAX_SAMPLES {
                history.pop_front();
            }
            regions.push(Region { name: name.to_owned(), rates, history: history.iter().copied().collect() });
        }
        regions
    }
}

impl Model {
    /// The member with this id.
    pub(crate) fn node(&self, id: u64) -> Option<&NodeModel> {
        self.nodes.iter().find(|node| node.id == id)
    }

    /// The reason why pushes fail; `None` while they succeed.
    pub(crate) fn failure(&self) -> Option<&str> {
        let fails = self.pushes.as_ref().is_some_and(|pushes| *pushes != PushStatus::Ok);
        self.summary.as_deref().filter(|_| fails)
    }

    /// The date on which the first certificate of a node ends, with the name of the node.
    pub(crate) fn next_certificate_end(&self) -> Option<(&str, &str)> {
        let ends = self.nodes.iter().flat_map(|node| {
            node.certificates.iter().map(move |certificate| (certificate.ends.as_str(), node.name.as_str()))
        });
        // The lexical order of these dates is that of time.
        ends.min()
    }

    /// Whether the rates of all nodes that answer are known.
    pub(crate) fn is_rated(&self) -> bool {
        self.nodes.iter().all(|node| node.load.is_none() || node.rates.is_some())
    }

    /// The blobs of `from` that `to` lacks.
    pub(crate) fn lag(&self, from: &str, to: &str) -> Option<&LagReport> {
        self.lags.iter().find(|lag| lag.from == from && lag.to == to)
    }

    /// The connection from one region to another.
    pub(crate) fn region_link(&self, from: &str, to: &str) -> Option<&RegionLink> {
        self.region_links.iter().find(|link| link.from == from && link.to == to)
    }
}

/// Warnings about silent nodes that the cluster has not committed as down yet.
fn silence_warnings(nodes: &[NodeModel]) -> impl Iterator<Item = String> {
    let silent = nodes.iter().filter(|node| node.state == NodeState::Up).filter_map(|node| match node.last_seen_ms {
        Some(ms) if ms >= SILENT_MS => Some(format!("{} has not answered for {} s", node.name, ms / 1_000)),
        Some(_) => None,
        None => Some(format!("{} has never answered the queried node", node.name)),
    });
    silent.collect::<Vec<_>>().into_iter()
}

fn region_links(regions: &[Region], nodes: &[NodeModel], links: &[LinkReport]) -> Vec<RegionLink> {
    let region_of: BTreeMap<u64, &str> = nodes.iter().map(|node| (node.id, node.region.as_str())).collect();
    let mut between: BTreeMap<(&str, &str), Vec<Option<f64>>> = BTreeMap::new();
    for link in links {
        if let (Some(from), Some(to)) = (region_of.get(&link.from), region_of.get(&link.to)) {
            between.entry((from, to)).or_default().push(link.rtt_ms);
        }
    }
    let mut found = Vec::new();
    for from in regions {
        for to in regions {
            let Some(trips) = between.get(&(from.name.as_str(), to.name.as_str())) else { continue };
            let mut measured: Vec<f64> = trips.iter().copied().flatten().collect();
            measured.sort_by(f64::total_cmp);
            found.push(RegionLink {
                from: from.name.clone(),
                to: to.name.clone(),
                rtt_ms: measured.get(measured.len() / 2).copied(),
                links: trips.len(),
                silent: trips.len() - measured.len(),
            });
        }
    }
    found
}

#[cfg(test)]
mod tests;
