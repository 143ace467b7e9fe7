//! What is left of a cluster, and what a recovery from this node would keep.

use super::report::{SilentVoterReport, SurvivorReport};
use portolan_consensus::{Consensus, ConsensusStatus, LogEnd};
use portolan_meta::codec::decode_proposal;
use portolan_meta::command::Command;
use portolan_meta::id::NodeId;
use portolan_meta::query;
use portolan_meta::row::{NodeRole, NodeRow};
use portolan_meta_archive::ArchiveFrame;
use portolan_oci::Digest;
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::image::affected_images;
use portolan_replication::Replication;
use portolan_units::time::{rfc3339, unix_ms};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Time limit for the answers of the other members.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// Most tags of unconfirmed changes in the report.
const TAGS_NAMED: usize = 20;
/// Most unreadable blobs per region whose images are looked up.
const BLOBS_EXAMINED: usize = 4_096;
/// Most unreadable images in the report.
const IMAGES_NAMED: usize = 1_000;

/// The members that answer, and how far their logs reach.
pub(super) struct ClusterSurvey {
    pub(super) status: ConsensusStatus,
    ends: BTreeMap<NodeId, LogEnd>,
    nodes: BTreeMap<NodeId, NodeRow>,
}

impl ClusterSurvey {
    /// # Errors
    /// `Recovery` if the log of this node cannot be read; `View`.
    pub(super) async fn take(consensus: &Consensus) -> Result<Self, RegistryError> {
        let ends = consensus.log_ends(ANSWER_TIMEOUT).await;
        let ends =
            ends.map_err(|error| RegistryError::Recovery(format!("cannot read the log of this node: {error}")))?;
        let nodes = consensus.local().read(query::nodes)?;
        let nodes = nodes.into_iter().map(|row| (row.id, row)).collect();
        Ok(Self { status: consensus.status(), ends, nodes })
    }

    /// Why the cluster cannot be recovered from this node, or need not be; `None` if it can.
    pub(super) fn refusal(&self) -> Option<String> {
        let Self { status, ends, nodes } = self;
        if let Some(leader) = status.leader {
            return Some(format!("the cluster has a leader, {}", self.name(leader)));
        }
        let answers =
            |voter: &NodeId| ends.contains_key(voter) || status.nodes.get(voter).is_some_and(|node| node.answers);
        let answering = status.voters.iter().filter(|voter| answers(voter)).count();
        if answering >= status.majority() {
            return Some(format!("{answering} of {} voters answer, and can elect a leader", status.voters.len()));
        }
        let is_edge = |id: &NodeId| nodes.get(id).is_some_and(|node| node.role == NodeRole::Edge);
        let Some(own) = ends.get(&status.node).filter(|_| nodes.contains_key(&status.node)) else {
            return Some("this node has never taken part in the cluster".to_owned());
        };
        if is_edge(&status.node) {
            return Some(format!("{} is an edge node, which never votes", self.name(status.node)));
        }
        let further = ends.iter().filter(|(id, end)| *end > own && !is_edge(id)).max_by_key(|(_, end)| **end);
        further.map(|(id, _)| {
            format!("{0} has changes that this node lacks; run the command on the machine of {0}", self.name(*id))
        })
    }

    /// The members that answer, the one whose log ends last first.
    pub(super) fn survivors(&self) -> Vec<SurvivorReport> {
        let mut ends: Vec<(NodeId, LogEnd)> = self.ends.iter().map(|(id, end)| (*id, *end)).collect();
        ends.sort_by_key(|(id, end)| (Reverse(*end), *id));
        let survivor = |(id, end): (NodeId, LogEnd)| SurvivorReport {
            node: self.name(id),
            region: self.nodes.get(&id).map_or_else(String::new, |node| node.region.clone()),
            voter: self.status.voters.contains(&id),
            last_term: end.term,
            last_index: end.index,
        };
        ends.into_iter().map(survivor).collect()
    }

    /// The voters that do not answer.
    pub(super) fn silent(&self) -> Vec<SilentVoterReport> {
        let silent = self.status.voters.iter().filter(|voter| !self.ends.contains_key(*voter));
        let report = |voter: &NodeId| {
            // Before the first answer, this is the start of this node.
            let seen = self.status.nodes.get(voter).filter(|node| node.applied.is_some());
            SilentVoterReport {
                node: self.name(*voter),
                since: seen.and_then(|node| node.seen_at.map(unix_ms).map(rfc3339)),
            }
        };
        silent.map(report).collect()
    }

    /// Name of a member, or its id if it has none.
    pub(super) fn name(&self, id: NodeId) -> String {
        let known = self.nodes.get(&id).map(|node| &node.name);
        let known = known.or_else(|| self.status.nodes.get(&id).map(|node| &node.name));
        known.map_or_else(|| id.to_string(), Clone::clone)
    }
}

/// Changes that a recovery may keep by mistake, and blobs that it cannot read.
#[derive(Default)]
pub(super) struct RecoveryRisks {
    /// Number of log entries that were perhaps never acknowledged.
    pub(super) entries: u64,
    /// Some tags that they set or delete.
    pub(super) tags: BTreeSet<String>,
    /// Number of blobs that only silent nodes have.
    pub(super) unreadable_blobs: u64,
    /// Some images that need them.
    pub(super) unreadable_images: Vec<String>,
    /// Whether there may be others, also if none was found yet.
    pub(super) has_more_images: bool,
}

impl RecoveryRisks {
    /// Blocks.
    ///
    /// # Errors
    /// `Recovery` if the log of this node cannot be read; `View`.
    pub(super) fn find(consensus: &Consensus, replication: &Replication) -> Result<Self, RegistryError> {
        let mut found = Self::default();
        let exported = consensus.export_unconfirmed(|frame| {
            if let ArchiveFrame::Entry { proposal, .. } = frame {
                found.entries += 1;
                let tags =
                    decode_proposal(&proposal).map_or_else(|_| Vec::new(), |proposal| changed_tags(&proposal.command));
                let free = TAGS_NAMED.saturating_sub(found.tags.len());
                found.tags.extend(tags.into_iter().take(free));
            }
            true
        });
        exported.map_err(|error| RegistryError::Recovery(format!("cannot read the log of this node: {error}")))?;
        let exposure = replication.exposure();
        found.unreadable_blobs = exposure.unreachable_blobs;
        let regions = exposure.unreachable.iter().filter(|region| region.blobs > 0);
        let blobs = regions.flat_map(|region| replication.unreachable_in(&region.region, BLOBS_EXAMINED));
        let blobs: Vec<Digest> = blobs.collect::<BTreeSet<_>>().into_iter().collect();
        let (images, has_all) = affected_images(&consensus.local(), &blobs)?;
        found.unreadable_images = images.iter().take(IMAGES_NAMED).map(ToString::to_string).collect();
        let is_examined = blobs.len() as u64 >= found.unreadable_blobs;
        let names_all = has_all && is_examined && images.len() <= IMAGES_NAMED;
        // After the loss of a majority, it takes a while until the node has examined all blobs.
        found.has_more_images = !(names_all && exposure.all_unreachable);
        Ok(found)
    }
}

fn changed_tags(command: &Command) -> Vec<String> {
    match command.split_intent().0 {
        Command::PutManifest(put) => put.tags.iter().map(|tag| format!("{}:{tag}", put.repo)).collect(),
        Command::DeleteTag { repo, tag, .. } => vec![format!("{repo}:{tag}")],
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::{ClusterSurvey, ConsensusStatus, Duration, LogEnd, NodeId, NodeRole, NodeRow};
    use portolan_registry_base::fixtures::{cluster_status, node_row};
    use std::time::UNIX_EPOCH;

    /// Five voters without a leader, and an edge node. `ends` has the last log indices of the members that answer.
    fn survey(ends: &[(u64, u64)]) -> ClusterSurvey {
        let mut status = ConsensusStatus { leader: None, ..cluster_status(6, 5) };
        for (id, node) in &mut status.nodes {
            node.answers = ends.iter().any(|(answering, _)| NodeId(*answering) == *id);
            node.seen_at = Some(UNIX_EPOCH + Duration::from_secs(id.0));
        }
        let row = |id: u64| {
            let role = if id == 6 { NodeRole::Edge } else { NodeRole::Full };
            (NodeId(id), NodeRow { role, ..node_row(id, "eu") })
        };
        let end = |(id, index): &(u64, u64)| (NodeId(*id), LogEnd { term: 1, index: *index });
        ClusterSurvey { status, ends: ends.iter().map(end).collect(), nodes: (1..=6).map(row).collect() }
    }

    #[test]
    fn only_the_survivor_whose_log_ends_last_recovers_the_cluster() {
        for (own, ends, expected) in [
            (1, &[(1, 9), (2, 9)][..], None),
            (1, &[(1, 9), (6, 10)], None),
            (1, &[(1, 9), (2, 10), (3, 11)], Some("3 of 5 voters answer")),
            (1, &[(1, 9), (2, 10)], Some("n2 has changes that this node lacks")),
            (6, &[(1, 9), (6, 9)], Some("n6 is an edge node")),
        ] {
            let mut survey = survey(ends);
            survey.status.node = NodeId(own);
            let refusal = survey.refusal();
            assert_eq!(refusal.is_some(), expected.is_some(), "{ends:?}: {refusal:?}");
            assert!(refusal.unwrap_or_default().starts_with(expected.unwrap_or_default()), "{ends:?}");
        }
        let mut led = survey(&[(1, 9), (2, 9)]);
        led.status.leader = Some(NodeId(3));
        assert_eq!(led.refusal().as_deref(), Some("the cluster has a leader, n3"));
        let mut unknown = survey(&[(1, 9)]);
        unknown.nodes.clear();
        assert!(unknown.refusal().is_some());
    }

    #[test]
    fn survivors_and_silent_voters_are_listed() {
        let mut survey = survey(&[(1, 9), (2, 10), (6, 10)]);
        let survivors: Vec<_> = survey.survivors().into_iter().map(|node| (node.node, node.voter)).collect();
        assert_eq!(
            survivors,
            [("n2", true), ("n6", false), ("n1", true)].map(|(name, votes)| (name.to_owned(), votes))
        );
        if let Some(node) = survey.status.nodes.get_mut(&NodeId(3)) {
            node.applied = Some(7);
        }
        let silent: Vec<_> = survey.silent().into_iter().map(|voter| (voter.node, voter.since)).collect();
        let since = Some("1970-01-01T00:00:03.000Z".to_owned());
        assert_eq!(silent, [("n3".to_owned(), since), ("n4".to_owned(), None), ("n5".to_owned(), None)]);
    }
}
