//! Epochs. Each recovery from a lost majority begins a new one, and members refuse all calls from other epochs.
//!
//! Two survivors may begin to recover the cluster at the same time. So each announces its epoch before it asks the
//! others for theirs, and at least one of the two learns about the other. The greater epoch wins. A node asks twice:
//! before it stops, so that the operator learns about a refusal, and before it changes its data folder. The lost voters
//! may have returned in between, and accept pushes without this node.

use futures::future::join_all;
use portolan_peer::{HelloCall, HelloReply, PeerError, Peers};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Time limit for one answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause before a starting member is asked again.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Silence after which a member that has announced an epoch counts as lost. It restarts before it begins the epoch.
const RIVAL_ABSENCE: Duration = Duration::from_secs(10);

/// Another member, as far as a node knows it without its state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KnownMember {
    /// Name of the node.
    pub name: String,
    /// Its peer address, `host:port`.
    pub address: String,
}

/// The voters of a cluster that has lost its majority, without the node that recovers it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OtherVoters {
    pub names: BTreeSet<String>,
    /// Number of them that can elect a leader together with this node.
    pub needed: usize,
}

/// What a node does to its data folder at its next start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum RecoveryTask {
    /// Continue the cluster alone.
    Found {
        epoch: u64,
        /// The epoch before.
        before: u64,
        /// The other members.
        others: Vec<KnownMember>,
        /// Those of them that vote.
        voters: OtherVoters,
        /// Whether no other recovery has prevailed, so that the node may have begun to change its folder.
        is_decided: bool,
    },
    /// Give up its log and its state, and load those of a member that has recovered the cluster.
    Follow {
        /// The epoch of that member.
        epoch: u64,
        /// The other members.
        others: Vec<KnownMember>,
    },
}

impl RecoveryTask {
    /// Returns the epoch that the node has afterwards.
    #[must_use]
    pub const fn epoch(&self) -> u64 {
        match self {
            Self::Found { epoch, .. } | Self::Follow { epoch, .. } => *epoch,
        }
    }
}

/// The epoch in an answer to `hello`. Epochs are even, and the odd number after one announces it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReportedEpoch {
    /// The member belongs to this epoch.
    Begun(u64),
    /// The member is about to recover the cluster, and to begin this epoch.
    Planned(u64),
}

impl ReportedEpoch {
    /// Reads the number in an answer.
    #[must_use]
    pub const fn from_number(number: u64) -> Self {
        if number.is_multiple_of(2) { Self::Begun(number) } else { Self::Planned(number - 1) }
    }

    /// Returns the number for an answer.
    #[must_use]
    pub const fn number(self) -> u64 {
        match self {
            Self::Begun(epoch) => epoch,
            Self::Planned(epoch) => epoch + 1,
        }
    }

    /// Returns the epoch, if it has begun.
    #[must_use]
    pub const fn begun(self) -> Option<u64> {
        match self {
            Self::Begun(epoch) => Some(epoch),
            Self::Planned(_) => None,
        }
    }
}

/// Asks other members of a cluster for their epochs, and returns those that answer, by name. Members that are starting
/// are asked again for as long as `patience`. The call needs the id of the caller's data folder, because members
/// announce a planned epoch only to nodes of the cluster.
pub async fn reported_epochs(
    peers: &Peers,
    (cluster_id, call): (&str, &HelloCall),
    others: &[KnownMember],
    patience: Duration,
) -> BTreeMap<String, ReportedEpoch> {
    let deadline = Instant::now() + patience;
    let answers = others.iter().cloned().map(|other| async move {
        let reply = ask(peers, &other.address, call, deadline).await?;
        let is_member = reply.cluster_id.as_deref() == Some(cluster_id);
        is_member.then(|| (other.name, ReportedEpoch::from_number(reply.epoch)))
    });
    join_all(answers).await.into_iter().flatten().collect()
}

async fn ask(peers: &Peers, address: &str, call: &HelloCall, deadline: Instant) -> Option<HelloReply> {
    loop {
        match peers.hello(address, call.clone(), ANSWER_TIMEOUT).await {
            Ok(reply) => return Some(reply),
            Err(PeerError::Starting) if Instant::now() < deadline => sleep(RETRY_PAUSE).await,
            Err(_) => return None,
        }
    }
}

/// Decides which of several recoveries at the same time continues. Announce the epoch before the first question.
#[derive(Debug)]
pub struct EpochContest {
    before: u64,
    own: u64,
    voters: OtherVoters,
    /// Members that have announced a lower epoch, and when they last did. They either give up, or have already found
    /// no greater one and begin theirs.
    rivals: BTreeMap<String, Instant>,
}

/// What a node does after it has asked the other members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ContestStep {
    /// Begin its epoch.
    Begin,
    /// Ask again after a pause.
    Wait {
        /// Name of a member with a lower epoch, which gives up or begins it.
        rival: String,
    },
    /// Give up the recovery: enough voters have returned to continue the cluster as before.
    Cancel,
    /// Leave the recovery to another member.
    GiveUp {
        /// Name of that member.
        to: String,
    },
    /// Follow a member that has recovered the cluster.
    Follow {
        /// Name of that member.
        node: String,
        epoch: u64,
    },
}

impl EpochContest {
    /// `before` is the epoch of the node until now, and `own` the one that it has announced.
    #[must_use]
    pub const fn new(before: u64, own: u64, voters: OtherVoters) -> Self {
        Self { before, own, voters, rivals: BTreeMap::new() }
    }

    /// Decides by the latest answers of the other members.
    pub fn next(&mut self, reported: BTreeMap<String, ReportedEpoch>, now: Instant) -> ContestStep {
        let (mut begun, mut greater) = (None, None);
        let is_back = |(node, epoch): &(&String, &ReportedEpoch)| {
            **epoch == ReportedEpoch::Begun(self.before) && self.voters.names.contains(*node)
        };
        let has_majority = reported.iter().filter(is_back).count() >= self.voters.needed;
        for (node, epoch) in reported {
            match epoch {
                ReportedEpoch::Begun(epoch) if epoch > self.before && epoch != self.own => {
                    begun = begun.max(Some((epoch, node)));
                }
                ReportedEpoch::Planned(epoch) if epoch > self.own => greater = Some(node),
                ReportedEpoch::Planned(epoch) if epoch > self.before && epoch != self.own => {
                    self.rivals.insert(node, now);
                }
                ReportedEpoch::Begun(_) | ReportedEpoch::Planned(_) => {
                    self.rivals.remove(&node);
                }
            }
        }
        self.rivals.retain(|_, seen| now.saturating_duration_since(*seen) < RIVAL_ABSENCE);
        match (begun, greater, self.rivals.keys().next()) {
            (Some((epoch, node)), ..) => ContestStep::Follow { node, epoch },
            (None, Some(to), _) => ContestStep::GiveUp { to },
            (None, None, _) if has_majority => ContestStep::Cancel,
            (None, None, Some(rival)) => ContestStep::Wait { rival: rival.clone() },
            (None, None, None) => ContestStep::Begin,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{BTreeMap, ContestStep, EpochContest, Instant, OtherVoters, RIVAL_ABSENCE, ReportedEpoch};

    const BEFORE: u64 = 4;

    fn answers(answers: &[(&str, ReportedEpoch)]) -> BTreeMap<String, ReportedEpoch> {
        answers.iter().map(|(node, epoch)| ((*node).to_owned(), *epoch)).collect()
    }

    /// The recovery of one of five voters, which also has the learner `d`.
    fn contest() -> EpochContest {
        let names = ["b", "c", "e", "f"].map(str::to_owned).into();
        EpochContest::new(BEFORE, 10, OtherVoters { names, needed: 2 })
    }

    #[test]
    fn an_answer_distinguishes_planned_epochs() {
        for epoch in [ReportedEpoch::Begun(0), ReportedEpoch::Begun(8), ReportedEpoch::Planned(8)] {
            assert_eq!(ReportedEpoch::from_number(epoch.number()), epoch);
        }
        assert!(ReportedEpoch::Planned(8).number() > ReportedEpoch::Begun(8).number());
    }

    #[test]
    fn of_two_recoveries_at_the_same_time_one_continues() {
        let (now, waits) = (Instant::now(), ContestStep::Wait { rival: "b".to_owned() });
        for (others, expected) in [
            (&[][..], ContestStep::Begin),
            (&[("b", ReportedEpoch::Begun(BEFORE)), ("c", ReportedEpoch::Begun(0))], ContestStep::Begin),
            (&[("b", ReportedEpoch::Begun(BEFORE)), ("d", ReportedEpoch::Begun(BEFORE))], ContestStep::Begin),
            (&[("b", ReportedEpoch::Begun(BEFORE)), ("c", ReportedEpoch::Begun(BEFORE))], ContestStep::Cancel),
            (&[("b", ReportedEpoch::Planned(8))], waits),
            (
                &[("b", ReportedEpoch::Planned(8)), ("c", ReportedEpoch::Planned(12))],
                ContestStep::GiveUp { to: "c".to_owned() },
            ),
            (
                &[("b", ReportedEpoch::Begun(6)), ("c", ReportedEpoch::Begun(8)), ("d", ReportedEpoch::Planned(12))],
                ContestStep::Follow { node: "c".to_owned(), epoch: 8 },
            ),
        ] {
            assert_eq!(contest().next(answers(others), now), expected, "{others:?}");
        }
    }

    #[test]
    fn a_node_waits_until_a_lower_epoch_is_given_up_or_its_node_is_lost() {
        let (began, planned) = (Instant::now(), answers(&[("b", ReportedEpoch::Planned(8))]));
        let (mut contest, waits) = (contest(), ContestStep::Wait { rival: "b".to_owned() });
        assert_eq!(contest.next(planned.clone(), began), waits);
        assert_eq!(contest.next(BTreeMap::new(), began + RIVAL_ABSENCE / 2), waits);
        assert_eq!(contest.next(BTreeMap::new(), began + RIVAL_ABSENCE), ContestStep::Begin);
        assert_eq!(contest.next(planned, began), waits);
        assert_eq!(contest.next(answers(&[("b", ReportedEpoch::Begun(BEFORE))]), began), ContestStep::Begin);
    }
}
