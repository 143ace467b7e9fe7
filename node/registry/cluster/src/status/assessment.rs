//! Derives warnings from the facts that this node knows about the cluster. Pure.

use super::own_faults::{
    CERTIFICATE_REFUSED, COPIES_MISSING, DISK_FAILING, DISK_FULL, NOT_READY, REQUESTS_FAILING, STALE,
};
use super::probe::{OWN_ACCESS, PROBED};
use super::warnings::{JoinMethod, NamedNode, NodeCertificate, NodeDeparture, NodeFault, SilentNode, Warning};
use crate::members::Departure;
use crate::node_maintenance::OngoingMaintenance;
use portolan_consensus::{ConsensusStatus, NodeProgress, OutdatedEntry};
use portolan_meta::id::NodeId;
use portolan_meta::row::{AccessMode, MemberIntent, NodeRole, NodeRow, NodeState, RecoveryRow};
use portolan_peer::{CertificateDates, LaterEpoch, NodeLoad};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

/// Remaining validity at which a certificate causes a warning, in seconds. For short-lived certificates it is the last
/// third of their lifetime.
const ENDS_SOON: i64 = 30 * 86_400;

/// Difference to the median of all clocks at which a clock causes a warning, in milliseconds.
const CLOCK_OFF_MS: u64 = 5_000;

/// Names of the failures in pings.
pub(super) const AUDIT_FAILING: &str = "audit_failing";
pub(super) const WORKER_FAILING: &str = "worker_failing";

pub(crate) struct ClusterFacts<'a> {
    /// Committed rows of the nodes.
    pub(crate) rows: &'a [NodeRow],
    /// Regions whose pushes wait for a bucket instead of disks.
    pub(crate) bucket_regions: &'a [&'a str],
    /// Whether the pushes of repositories without settings of their own wait for several regions.
    pub(crate) waits_for_regions: bool,
    /// Members that drain or leave the cluster.
    pub(crate) departures: &'a [Departure],
    /// The planned stop that is in progress.
    pub(crate) maintenance: Option<OngoingMaintenance>,
    /// The latest recovery from a lost majority.
    pub(crate) recovery: Option<&'a RecoveryRow>,
    /// A later epoch in which another member has called this node.
    pub(crate) later_epoch: Option<LaterEpoch>,
    /// A node whose part of the cluster still has a leader, although this one was recovered without it.
    pub(crate) earlier_epoch: Option<NodeId>,
    /// The failed duties of this node.
    pub(crate) own_failures: &'a BTreeMap<String, String>,
    /// Status of the Raft group, as this node sees it.
    pub(crate) status: &'a ConsensusStatus,
    /// How nodes join the cluster.
    pub(crate) joins: JoinMethod,
    /// Load of this node.
    pub(crate) own: &'a NodeLoad,
    /// The current time, in seconds since 1970.
    pub(crate) now: i64,
}

pub(crate) fn assess(facts: &ClusterFacts<'_>) -> Vec<Warning> {
    let mut warnings: Vec<Warning> = facts.of_states().into_iter().chain(facts.of_voters()).collect();
    warnings.extend(facts.of_time());
    warnings.extend(facts.of_profiles());
    warnings.extend(facts.of_members());
    warnings.extend(facts.of_member_list());
    warnings.extend(facts.of_departures());
    warnings.extend(facts.of_maintenance());
    warnings.extend(facts.of_later_epoch());
    warnings.extend(facts.earlier_epoch.map(|node| Warning::EarlierEpoch { node: facts.named(node) }));
    warnings.extend(facts.of_recovery());
    let has_majority = !warnings.iter().any(|warning| matches!(warning, Warning::NoMajority { .. }));
    warnings.extend(facts.rows.iter().filter_map(|row| facts.of_state(row, has_majority)));
    for (id, progress) in &facts.status.nodes {
        warnings.extend(facts.of_disk(*id, progress));
        warnings.extend(facts.of_faults(*id, progress));
        let audit = facts.failure(*id, progress, AUDIT_FAILING);
        warnings.extend(audit.map(|reason| Warning::AuditFailing { node: facts.named(*id), reason }));
        let workers = facts.failure(*id, progress, WORKER_FAILING);
        warnings.extend(workers.map(|reason| Warning::WorkerFailing { node: facts.named(*id), reason }));
        warnings.extend(facts.of_certificates(*id, progress));
    }
    warnings.extend(facts.of_access());
    for warning in PROBED {
        let name = warning(String::new()).kind().0;
        warnings.extend(
            facts.status.nodes.iter().find_map(|(id, progress)| facts.failure(*id, progress, name)).map(warning),
        );
    }
    if facts.status.leader.is_some() {
        warnings.extend(facts.of_regions());
        warnings.extend(single_copies(facts));
    }
    sort(&mut warnings);
    warnings
}

/// Orders warnings by severity, the most severe first. Within a severity, the order stays.
pub(crate) fn sort(warnings: &mut [Warning]) {
    warnings.sort_by_key(|warning| Reverse(warning.severity()));
}

impl ClusterFacts<'_> {
    fn of_access(&self) -> Option<Warning> {
        // Others may not have reported the mode `enforce` of the cluster yet.
        self.own_failures.get(OWN_ACCESS)?;
        let open = self.status.nodes.iter().filter(|(id, progress)| {
            self.failure(**id, progress, OWN_ACCESS).is_some_and(|mode| mode != AccessMode::Enforce.name())
        });
        let names: Vec<String> = open.map(|(id, _)| self.named(*id).name).collect();
        (!names.is_empty()).then_some(Warning::OpenAccess(names))
    }

    fn named(&self, id: NodeId) -> NamedNode {
        let progress = self.status.nodes.get(&id);
        let row = self.rows.iter().find(|row| row.id == id);
        let name = row.map(|row| row.name.clone()).or_else(|| Some(progress?.name.clone()));
        let address = progress.map(|progress| progress.address.clone()).filter(|address| !address.is_empty());
        NamedNode {
            name: name.filter(|name| !name.is_empty()).unwrap_or_else(|| format!("node {id}")),
            address: address.or_else(|| Some(row?.peer.clone())).unwrap_or_default(),
        }
    }

    fn silent(&self, id: NodeId) -> SilentNode {
        // A node that the leader cannot reach may answer this node. Then this node knows neither the time nor the
        // reason of its failure.
        let progress = self.status.nodes.get(&id).filter(|progress| !progress.answers);
        let reason = if self.is_in_maintenance(id) {
            Some("in maintenance".to_owned())
        } else {
            progress.and_then(|progress| progress.last_error.clone())
        };
        let row = self.rows.iter().find(|row| row.id == id);
        SilentNode {
            node: self.named(id),
            since: progress.and_then(|progress| progress.seen_at),
            reason,
            is_out: row.is_some_and(|row| row.state == NodeState::Out),
        }
    }

    fn is_in_maintenance(&self, id: NodeId) -> bool {
        self.maintenance.is_some_and(|maintenance| maintenance.node == id)
    }

    fn departure(&self, id: NodeId) -> Option<&Departure> {
        self.departures.iter().find(|departure| departure.node == id)
    }

    fn of_states(&self) -> Option<Warning> {
        let found = self.status.divergence.as_ref()?;
        let nodes = found.nodes.iter().map(|node| self.named(*node)).collect();
        Some(Warning::StatesDiffer { nodes, index: found.index })
    }

    fn of_time(&self) -> Vec<Warning> {
        let is_off = |offset: &i64| offset.unsigned_abs() > CLOCK_OFF_MS;
        let off = self.status.nodes.iter().filter_map(|(id, progress)| {
            let offset_ms = progress.clock_offset_ms.filter(is_off)?;
            Some(Warning::ClockOff { node: self.named(*id), offset_ms })
        });
        let ahead_ms = self.status.time.held_back_ms;
        let leapt = (ahead_ms > 0).then_some(Warning::ClocksLeapt { ahead_ms });
        let lead_ms = self.status.time.lead_ms;
        off.chain(leapt).chain((lead_ms > 0).then_some(Warning::TimeAhead(lead_ms))).collect()
    }

    fn of_profiles(&self) -> Vec<Warning> {
        let is_known = |progress: &NodeProgress| progress.answers && !progress.profile.is_empty();
        let leader = self.status.leader.and_then(|leader| self.status.nodes.get(&leader));
        let Some(expected) = leader.filter(|leader| is_known(leader)).map(|leader| &leader.profile) else {
            return Vec::new();
        };
        let others = self.status.nodes.iter().filter(|(_, other)| is_known(other) && other.profile != *expected);
        let warning = |(id, other): (&NodeId, &NodeProgress)| Warning::ProfileDiffers {
            node: self.named(*id),
            profile: other.profile.clone(),
            expected: expected.clone(),
        };
        others.map(warning).collect()
    }

    /// The leader that other nodes report, if it does not answer this node.
    fn leader_of_others(&self) -> Option<NodeId> {
        let others = self.status.nodes.values().filter(|progress| progress.answers);
        others
            .filter_map(|progress| progress.leader)
            .find(|leader| *leader != self.status.node && !self.status.answers(*leader))
    }

    /// Whether pushes work, and whether they would after one more failure.
    fn of_voters(&self) -> Option<Warning> {
        let (voters, answering) = (self.status.voters.len(), self.status.voters_answering());
        if voters == 0 {
            return None;
        }
        let missing = || {
            let silent = self.status.voters.iter().filter(|voter| !self.status.answers(**voter));
            silent.map(|voter| self.silent(*voter)).collect()
        };
        let may_vote = |row: &&NodeRow| row.role != NodeRole::Edge && self.departure(row.id).is_none();
        let nodes = self.rows.iter().filter(may_vote).count();
        match (self.status.leader, answering) {
            (None, _) if answering < self.status.majority() => {
                Some(Warning::NoMajority { answering, voters, missing: missing() })
            }
            (None, _) => Some(match self.leader_of_others() {
                Some(leader) => Warning::LeaderUnreached(self.silent(leader)),
                None => Warning::NoLeader { answering, voters },
            }),
            (Some(_), _) if voters > 2 && answering <= self.status.majority() && answering < voters => {
                Some(Warning::OneMoreFailure { answering, voters, missing: missing(), joins: self.joins })
            }
            (Some(_), _) if voters < 3 && nodes >= 3 => Some(Warning::FewVoters { voters, nodes }),
            (Some(_), _) if voters < 3 => Some(Warning::NoSpareVoter { voters, joins: self.joins }),
            (Some(_), _) if voters.is_multiple_of(2) => Some(Warning::EvenVoters(voters)),
            (Some(_), _) => None,
        }
    }

    /// The region with a majority of the votes, if there are nodes in other regions. While a voter is silent, there is
    /// a warning about that.
    fn of_regions(&self) -> Option<Warning> {
        let voters = self.status.voters.len();
        if voters < 3 || self.status.voters_answering() < voters {
            return None;
        }
        let mut regions: BTreeMap<&str, usize> = BTreeMap::new();
        for row in self.rows.iter().filter(|row| row.role != NodeRole::Edge) {
            let is_voter = self.status.voters.contains(&row.id);
            if is_voter || self.departure(row.id).is_none() {
                *regions.entry(&row.region).or_default() += usize::from(is_voter);
            }
        }
        let (region, votes) = regions.iter().find(|(_, votes)| **votes > voters / 2)?;
        let (region, votes, is_avoidable) = ((*region).to_owned(), *votes, regions.len() >= 3);
        let joins = self.joins;
        (regions.len() > 1).then_some(Warning::CriticalRegion { region, votes, voters, is_avoidable, joins })
    }

    /// Nodes that drain or leave the cluster.
    fn of_departures(&self) -> impl Iterator<Item = Warning> {
        self.departures.iter().map(|departure| {
            let is_voter = self.status.voters.contains(&departure.node);
            let node = self.named(departure.node);
            let progress = NodeDeparture { node, copies_left: departure.copies_left, is_voter };
            match departure.intent {
                MemberIntent::Member | MemberIntent::Draining => Warning::NodeDraining(progress),
                MemberIntent::Removing | MemberIntent::Lost => Warning::NodeLeaving(progress),
            }
        })
    }

    fn of_maintenance(&self) -> Option<Warning> {
        let OngoingMaintenance { node, ends_ms, is_awaited } = self.maintenance?;
        Some(Warning::NodeInMaintenance {
            node: self.named(node),
            until: UNIX_EPOCH + Duration::from_millis(ends_ms),
            waiting: is_awaited.then(|| self.named(self.status.node)),
        })
    }

    /// A recovered part of the cluster without this node. A node without a leader joins that part automatically.
    fn of_later_epoch(&self) -> Option<Warning> {
        let later = self.later_epoch.filter(|_| self.status.leader.is_some())?;
        Some(Warning::LaterEpoch { node: self.named(later.node) })
    }

    /// The time after a recovery in which nothing is deleted.
    fn of_recovery(&self) -> Option<Warning> {
        let row = self.recovery?;
        if row.awaited.is_empty() && row.until_ms <= self.status.time.at_ms {
            return None;
        }
        let awaited = row.awaited.iter().map(|node| self.named(*node)).collect();
        Some(Warning::RecoveryUnsettled { awaited, until: UNIX_EPOCH + Duration::from_millis(row.until_ms) })
    }

    /// Nodes that wait to become members.
    fn of_members(&self) -> Vec<Warning> {
        let (status, joins) = (self.status, self.joins);
        let is_member = |id: &NodeId| status.voters.contains(id) || status.learners.contains(id);
        let mut others = status.nodes.iter().filter(|(id, _)| **id != status.node);
        if status.voters.is_empty() {
            if status.leader.is_some() {
                // The leader has added this node, and sends it a snapshot.
                return Vec::new();
            }
            // During the initialization of a cluster, no node has applied anything.
            let is_founded = others.any(|(_, progress)| progress.answers && progress.applied > Some(0));
            let node = self.named(status.node);
            return is_founded.then_some(Warning::NotAdmitted { node, joins }).into_iter().collect();
        }
        // The pings from before the node knew a member are remembered for some seconds.
        let is_known = |id: NodeId| status.nodes.contains_key(&id) && is_member(&id);
        let unlisted = status.unlisted.iter().filter(|node| !is_known(node.id)).map(|node| {
            let name = if node.name.is_empty() { format!("node {}", node.id) } else { node.name.clone() };
            Warning::Unlisted { node: NamedNode { name, address: node.address.clone() }, joins }
        });
        // The leader adds the nodes that it lists within a second, so a node that still waits is not in its list.
        let leader = status.leader.filter(|leader| *leader != status.node);
        let waiting = others.filter(|(id, progress)| progress.answers && !is_member(id));
        let not_in_group = waiting.filter_map(|(id, _)| {
            let leader = self.named(leader?);
            Some(Warning::NotInGroup { node: self.named(*id), leader, joins })
        });
        unlisted.chain(not_in_group).collect()
    }

    /// Entries of this node's member list that no longer fit a member. A member that is silent may have moved to the
    /// listed address.
    fn of_member_list(&self) -> impl Iterator<Item = Warning> {
        let answering = self.status.nodes.iter().filter(|(_, progress)| progress.answers);
        answering.filter_map(|(id, progress)| {
            let OutdatedEntry { name, address } = progress.outdated_entry.clone()?;
            Some(Warning::MemberListOutdated { node: self.named(*id), listed: NamedNode { name, address } })
        })
    }

    /// The warning about the state of a node. Without a majority, `NoMajority` already names the voters that do not
    /// answer. Nobody has to act on the silence of a node that is written off, or that is in maintenance.
    fn of_state(&self, row: &NodeRow, has_majority: bool) -> Option<Warning> {
        if self.departure(row.id).is_some_and(|departure| departure.intent == MemberIntent::Lost) {
            return None;
        }
        let is_named = !has_majority && self.status.voters.contains(&row.id);
        match self.status.state_of(row) {
            NodeState::Up | NodeState::Down if self.is_in_maintenance(row.id) => None,
            NodeState::Up if !self.status.answers(row.id) && self.status.nodes.contains_key(&row.id) && !is_named => {
                Some(Warning::NodeDown(self.silent(row.id)))
            }
            NodeState::Down if !is_named => Some(Warning::NodeDown(self.silent(row.id))),
            NodeState::Out if !is_named => {
                let (silent, stores_blobs) = (self.silent(row.id), row.role == NodeRole::Full);
                Some(Warning::NodeOut { silent, stores_blobs, joins: self.joins })
            }
            NodeState::Up | NodeState::Down | NodeState::Out | NodeState::Draining => None,
        }
    }

    fn of_disk(&self, id: NodeId, progress: &NodeProgress) -> Option<Warning> {
        let condition = progress.condition.as_ref().filter(|_| progress.answers)?;
        let load = if id == self.status.node { Some(self.own) } else { progress.load.as_ref() };
        let free_bytes = load.and_then(|load| load.disk_free_bytes);
        let is_full = match free_bytes.zip(condition.disk_reserve_bytes) {
            Some((free, reserve)) => free < reserve || self.failure(id, progress, DISK_FULL).is_some(),
            // An older node reports only whether it accepts uploads. If it is ready, only a full disk prevents that.
            None => condition.ready && !condition.writable && !condition.failures.contains_key(DISK_FAILING),
        };
        let reserve_bytes = condition.disk_reserve_bytes;
        // A node that is not recorded yet is about to store blobs.
        let stores_blobs = self.rows.iter().find(|row| row.id == id).is_none_or(|row| row.role == NodeRole::Full);
        is_full.then(|| Warning::DiskFull { node: self.named(id), free_bytes, reserve_bytes, stores_blobs })
    }

    /// The faults that a member reports about itself. One cause may fail several checks, and gets one warning.
    fn of_faults(&self, id: NodeId, progress: &NodeProgress) -> Vec<Warning> {
        // Other warnings and the operations describe a node that joins.
        if !self.rows.iter().any(|row| row.id == id) {
            return Vec::new();
        }
        let fault = |name| Some(NodeFault { reason: self.failure(id, progress, name)?, node: self.named(id) });
        // Without a leader, no node is fresh.
        let stale = || fault(STALE).filter(|_| self.status.leader.is_some());
        let check = fault(NOT_READY)
            .map(Warning::NodeNotReady)
            .or_else(|| fault(DISK_FAILING).map(Warning::DiskFailing))
            .or_else(|| stale().map(Warning::NodeStale))
            .or_else(|| fault(REQUESTS_FAILING).map(Warning::RequestsFailing));
        let copies = fault(COPIES_MISSING).map(Warning::CopiesMissing);
        let certificate = fault(CERTIFICATE_REFUSED).map(Warning::CertificateRefused);
        [check, copies, certificate].into_iter().flatten().collect()
    }

    /// The reason why a duty of a node has failed.
    fn failure(&self, id: NodeId, progress: &NodeProgress, name: &str) -> Option<String> {
        let reported = progress.condition.as_ref().filter(|_| progress.answers).map(|condition| &condition.failures);
        if id == self.status.node { self.own_failures } else { reported? }.get(name).cloned()
    }

    /// Includes silent nodes, because an expired certificate may be the reason for the silence.
    fn of_certificates(&self, id: NodeId, progress: &NodeProgress) -> Vec<Warning> {
        let certificates = progress.condition.iter().flat_map(|condition| &condition.certificates);
        let warnings = certificates.filter_map(|dates: &CertificateDates| {
            let begins = Some(dates.begins).filter(|begins| *begins > self.now);
            let certificate = || NodeCertificate {
                node: self.named(id),
                purpose: dates.purpose.clone(),
                ends: dates.ends,
                begins,
                is_of_cluster: self.joins == JoinMethod::Token && dates.purpose != "public",
            };
            let soon = ENDS_SOON.min((dates.ends - dates.begins) / 3);
            match dates.ends - self.now {
                remaining if remaining <= 0 || begins.is_some() => Some(Warning::CertificateEnded(certificate())),
                remaining if remaining < soon => Some(Warning::CertificateEnds(certificate())),
                _ => None,
            }
        });
        warnings.collect()
    }
}

/// Regions in which pushes are acknowledged with one copy, by reason (`portolan_meta::placement::default_ack`).
fn single_copies(facts: &ClusterFacts<'_>) -> Vec<Warning> {
    if facts.waits_for_regions {
        return Vec::new();
    }

    let mut regions: BTreeMap<&str, (usize, usize)> = BTreeMap::new();
    for row in facts.rows.iter().filter(|row| row.role == NodeRole::Full) {
        let state = facts.status.state_of(row);
        if state == NodeState::Out || facts.bucket_regions.contains(&row.region.as_str()) {
            continue;
        }
        let (full, up) = regions.entry(&row.region).or_default();
        *full += 1;
        let condition = facts.status.nodes.get(&row.id).and_then(|progress| progress.condition.as_ref());
        *up += usize::from(state == NodeState::Up && condition.is_none_or(|condition| condition.writable));
    }
    let regions_where = |is_wanted: fn(usize, usize) -> bool| -> Vec<String> {
        let wanted = regions.iter().filter(|(_, (full, up))| is_wanted(*full, *up));
        wanted.map(|(region, _)| (*region).to_owned()).collect()
    };
    let single_node = regions_where(|full, _| full == 1);
    let single_up = regions_where(|full, up| full > 1 && up == 1);
    let single_node =
        (!single_node.is_empty()).then_some(Warning::OneFullNode { regions: single_node, joins: facts.joins });
    let single_up = (!single_up.is_empty()).then_some(Warning::OneFullNodeLeft(single_up));
    single_node.into_iter().chain(single_up).collect()
}

#[cfg(test)]
mod tests;
