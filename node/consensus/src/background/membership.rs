//! Makes the membership of the Raft group follow the members in the state. The leader compares the two once a second,
//! and takes one step. It remembers only measurements and pauses, so a new leader continues wherever the previous one
//! stopped.
//!
//! `precondition` decides whether the leader may take a step now.

mod precondition;

use crate::encoding::types::LogId;
use crate::group::RaftGroup;
use crate::leadership::leadership_transfer::{
    self, LeadershipTransferReply, LeadershipTransferRequest, MAX_MISSING_ENTRIES, missing_entries,
};
use crate::members::StaticMember;
use crate::members::voters::{CandidateHealth, LeaderRank, VoterCandidate, VoterPlan, better_leaders, plan_voters};
use crate::requests::propose::Proposer;
use crate::storage::disk::blocking;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::Precondition;
use openraft::{ChangeMembers, EmptyNode};
use parking_lot::Mutex;
use portolan_meta::command::{Command, ListedMember, MembershipCommand};
use portolan_meta::id::{NodeId, StoreId};
use portolan_meta::level::{MEMBERS, level};
use portolan_meta::limits::{COPIES_PER_FORGET, MEMBERS_PER_ADMISSION};
use portolan_meta::membership::{
    admissible_members, copies_left, follow_up_of_admissions, forgettable_copies, has_remains, maintenance, members,
    removed_node, voter_settings,
};
use portolan_meta::outcome::Outcome;
use portolan_meta::query::{self, StoredCopy};
use portolan_meta::row::{MemberIntent, MemberRow, NodeState, VotePreference};
use portolan_meta::view::{View, ViewError};
use precondition::{PossibleWork, possible_work};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

/// Most pages of copies that one step reads while it looks for copies to forget. If the last copies of some blobs are
/// on a silent node, the search never ends, so it must cost little.
const PAGES_PER_STEP: usize = 4;

pub(crate) struct MembershipController {
    group: Arc<RaftGroup>,
    proposer: Arc<Proposer>,
    listed: Vec<ListedMember>,
    /// Since when each member has answered this leader without a pause.
    up_since: Mutex<BTreeMap<NodeId, Instant>>,
    /// The latest plan; `None` on other nodes than the leader.
    plan: Mutex<Option<VoterPlan>>,
    /// Where the search for copies to forget continues in each store.
    scanned: Mutex<BTreeMap<StoreId, StoredCopy>>,
    /// The last voter that did not take over the leadership, and the time of that attempt.
    failed_transfer: Mutex<Option<(NodeId, Instant)>>,
}

/// Voters and learners of the Raft group.
struct RaftMembers {
    voters: BTreeSet<NodeId>,
    learners: BTreeSet<NodeId>,
}

impl RaftMembers {
    fn contains(&self, id: NodeId) -> bool {
        self.voters.contains(&id) || self.learners.contains(&id)
    }
}

#[derive(Debug)]
enum MembershipStep {
    Nothing,
    Propose(MembershipCommand),
    Change(ChangeMembers<u64, EmptyNode>),
    TransferLeadership(NodeId),
}

impl MembershipController {
    pub(crate) fn new(group: Arc<RaftGroup>, proposer: Arc<Proposer>, listed: &[StaticMember]) -> Self {
        let entry = |member: &StaticMember| ListedMember {
            id: member.id,
            name: member.name.clone(),
            region: member.region.clone(),
            peer: member.peer.clone(),
        };
        Self {
            group,
            proposer,
            listed: listed.iter().map(entry).collect(),
            up_since: Mutex::default(),
            plan: Mutex::default(),
            scanned: Mutex::default(),
            failed_transfer: Mutex::default(),
        }
    }

    /// Returns the latest plan for the voters; `None` on other nodes than the leader.
    pub(crate) fn plan(&self) -> Option<VoterPlan> {
        // A former leader clears its plan only after its last step.
        self.plan.lock().clone().filter(|_| self.group.leads())
    }

    pub(crate) async fn run(self: Arc<Self>) {
        let mut ticks = interval(Duration::from_millis(self.group.config.housekeeping_interval_ms.max(1)));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let status = self.group.raft_status();
            // A second borrow of the metrics while this one is held could wait for ever.
            let metrics = self.group.raft.metrics().borrow_watched().clone();
            let (effective, committed) = (&metrics.membership_config, &metrics.committed_membership_config);
            let (membership, known) = (effective.membership(), *effective.log_id());
            match possible_work(self.group.node, &status, effective, committed) {
                PossibleWork::Nothing => {
                    self.up_since.lock().clear();
                    *self.plan.lock() = None;
                    continue;
                }
                PossibleWork::Wait => continue,
                PossibleWork::CompleteChange => {
                    self.change(ChangeMembers::AddVoterIds(BTreeSet::new()), known).await;
                    continue;
                }
                PossibleWork::FollowRows => {}
            }
            let raft = RaftMembers {
                voters: membership.voter_ids().map(NodeId).collect(),
                learners: membership.non_write_voter_ids().map(NodeId).collect(),
            };
            let controller = Arc::clone(&self);
            // The step may read thousands of rows, which must not delay heartbeats.
            let planned = blocking(move || {
                controller.group.state.read(|view| controller.next_step(view, &raft)).map_err(io::Error::other)
            });
            match planned.await {
                Ok(step) => {
                    if self.take(step, known).await {
                        ticks.reset_immediately();
                    }
                }
                Err(error) => tracing::error!(%error, "cannot read the members from the state"),
            }
        }
    }

    fn next_step(&self, view: &dyn View, raft: &RaftMembers) -> Result<MembershipStep, ViewError> {
        if level(view)? < MEMBERS {
            let missing = self.listed.iter().map(|member| member.id).filter(|id| !raft.contains(*id));
            return Ok(add_learners(missing).unwrap_or(MembershipStep::Nothing));
        }
        let mut admissible = admissible_members(view, &self.listed)?;
        if !admissible.is_empty() {
            admissible.truncate(MEMBERS_PER_ADMISSION);
            return Ok(MembershipStep::Propose(MembershipCommand::AdmitMembers { members: admissible }));
        }
        let rows = members(view)?;
        let missing = rows.iter().filter(|(id, row)| !row.intent.is_removal() && !raft.contains(*id));
        if let Some(step) = add_learners(missing.map(|(id, _)| *id)) {
            return Ok(step);
        }
        let candidates = self.candidates(view, &rows, raft)?;
        let settings = voter_settings(view)?;
        let plan = plan_voters(&candidates, &raft.voters, &settings);
        let next = plan.next.clone();
        *self.plan.lock() = Some(plan);
        let voters = next.as_ref().unwrap_or(&raft.voters);
        let continuing = raft.voters.intersection(voters).copied().collect();
        let successor = self.next_leader(view, &candidates, &continuing, &settings.preferred_regions)?;
        // While this node has to pass on the leadership, it must not remove its own vote.
        let may_change = successor.is_none() || voters.contains(&self.group.node);
        match (successor, next) {
            (Some(successor), _) if self.may_transfer() => Ok(MembershipStep::TransferLeadership(successor)),
            (_, Some(next)) if may_change => {
                let next = next.iter().map(|id| id.0).collect();
                Ok(MembershipStep::Change(ChangeMembers::ReplaceAllVoters(next)))
            }
            _ => {
                let steady = CandidateHealth::Up { is_steady: true };
                let is_steady =
                    |id: NodeId| candidates.iter().any(|candidate| candidate.id == id && candidate.health == steady);
                match follow_up_of_admissions(view, &rows, is_steady)? {
                    Some(command) => Ok(MembershipStep::Propose(command)),
                    None => self.removal(view, &rows, raft),
                }
            }
        }
    }

    fn candidates(
        &self,
        view: &dyn View,
        rows: &[(NodeId, MemberRow)],
        raft: &RaftMembers,
    ) -> Result<Vec<VoterCandidate>, ViewError> {
        let states: BTreeMap<NodeId, NodeState> =
            query::nodes(view)?.into_iter().map(|row| (row.id, row.state)).collect();
        let (config, detector) = (&self.group.config, self.group.peers.health());
        let steady_after = Duration::from_millis(config.promote_after_ms);
        let mut up_since = self.up_since.lock();
        let candidate = |(id, row): &(NodeId, MemberRow)| {
            let (id, state) = (*id, states.get(id));
            // A leader that was out until now has not committed yet that it is back.
            let is_own = id == self.group.node;
            let is_up = is_own
                || matches!(state, Some(NodeState::Up | NodeState::Draining))
                    && detector.answers(id, config.answers_within());
            let health = if is_up {
                let since = up_since.entry(id).or_insert_with(Instant::now);
                CandidateHealth::Up { is_steady: is_own || since.elapsed() >= steady_after }
            } else {
                up_since.remove(&id);
                if state == Some(&NodeState::Out) { CandidateHealth::Out } else { CandidateHealth::Down }
            };
            let has_vote = raft.voters.contains(&id);
            // A drain may take hours. If no other member can take over the vote, the node votes until the end, also
            // through a restart: with one voter less, the next failure would stop writes.
            let is_moving = matches!(row.intent, MemberIntent::Draining | MemberIntent::Removing)
                && has_vote
                && health != CandidateHealth::Out
                && copies_left(view, StoreId::from(id), 1)? > 0;
            let (intent, vote) =
                if is_moving { (MemberIntent::Member, VotePreference::Never) } else { (row.intent, row.vote) };
            Ok(VoterCandidate {
                id,
                region: row.region.clone(),
                role: row.role,
                intent,
                vote,
                health,
                missing_entries: Some(if is_own { 0 } else { missing_entries(&self.group, id) }),
                is_in_raft: raft.contains(id),
            })
        };
        rows.iter().map(candidate).collect()
    }

    /// Returns the voter with the best rank, of those that answer. Of several, it is the one that lacks the fewest log
    /// entries. Voters that cannot take over soon or cannot write come last, as does the one that has just failed to.
    fn successor(&self, voters: impl Iterator<Item = (LeaderRank, NodeId)>) -> Option<NodeId> {
        let detector = self.group.peers.health();
        let within = self.group.config.answers_within();
        let failed = self.failed_transfer.lock().map(|(node, _)| node);
        let others = voters.filter(|(_, id)| *id != self.group.node && detector.answers(*id, within));
        let best = others.min_by_key(|(rank, id)| {
            let missing = missing_entries(&self.group, *id);
            (failed == Some(*id), missing > MAX_MISSING_ENTRIES, !self.group.can_write(*id), *rank, missing)
        });
        best.map(|(_, id)| id)
    }

    /// Returns the voter that should lead instead of this node, if any. `continuing` has the voters that keep their
    /// votes in the planned change.
    fn next_leader(
        &self,
        view: &dyn View,
        candidates: &[VoterCandidate],
        continuing: &BTreeSet<NodeId>,
        preferred_regions: &[String],
    ) -> Result<Option<NodeId>, ViewError> {
        // A leader without a vote would go on leading.
        if !continuing.contains(&self.group.node) {
            let voters = candidates.iter().filter(|candidate| continuing.contains(&candidate.id));
            let rank = |candidate: &VoterCandidate| {
                (LeaderRank::new(candidate.role, &candidate.region, preferred_regions), candidate.id)
            };
            return Ok(self.successor(voters.map(rank)));
        }
        let better = better_leaders(candidates, continuing, self.group.node, preferred_regions);
        // A node in maintenance may have transferred the leadership just now, because it stops.
        let stopping = maintenance(view)?.map(|row| row.node);
        // A node that cannot write would be refused.
        Ok(self.successor(better.into_iter().filter(|(_, id)| stopping != Some(*id) && self.group.can_write(*id))))
    }

    /// Whether the leadership may be transferred now. Each attempt interrupts writes, so a pause follows a failed one.
    fn may_transfer(&self) -> bool {
        let pause = Duration::from_millis(self.group.config.down_after_ms);
        let failed = *self.failed_transfer.lock();
        failed.is_none_or(|(_, at)| at.elapsed() >= pause)
    }

    /// Returns the next step of the removal of members. A member without a vote and without copies loses its rows
    /// first: as long as it is a learner, it learns about that. Then it leaves the Raft group.
    fn removal(
        &self,
        view: &dyn View,
        rows: &[(NodeId, MemberRow)],
        raft: &RaftMembers,
    ) -> Result<MembershipStep, ViewError> {
        // Another node has to propose the removal of this one.
        let is_leaving = |(id, row): &&(NodeId, MemberRow)| {
            row.intent.is_removal() && !raft.voters.contains(id) && *id != self.group.node
        };
        for (node, _) in rows.iter().filter(is_leaving) {
            let (node, store) = (*node, StoreId::from(*node));
            // This comes first because it continues after the last forgotten copy. A count of the copies would skip all
            // deleted rows again in each step.
            if let Some(command) = self.copies_to_forget(view, store)? {
                return Ok(MembershipStep::Propose(command));
            }
            if copies_left(view, store, 1)? == 0 {
                return Ok(MembershipStep::Propose(MembershipCommand::RemoveMember { node }));
            }
        }
        for &node in &raft.learners {
            if removed_node(view, node)?.is_none() {
                continue;
            }
            // A leader may have stopped before it had removed all rows of the node.
            return Ok(if has_remains(view, node)? {
                MembershipStep::Propose(MembershipCommand::RemoveMember { node })
            } else {
                MembershipStep::Change(ChangeMembers::RemoveNodes(BTreeSet::from([node.0])))
            });
        }
        Ok(MembershipStep::Nothing)
    }

    /// Finds copies on a silent node that leaves the cluster. A node that answers drops its copies itself.
    fn copies_to_forget(&self, view: &dyn View, store: StoreId) -> Result<Option<MembershipCommand>, ViewError> {
        let mut scanned = self.scanned.lock();
        let (mut after, mut digests) = (scanned.remove(&store), Vec::new());
        for _ in 0..PAGES_PER_STEP {
            let page = forgettable_copies(view, store, after.as_ref(), COPIES_PER_FORGET)?;
            (after, digests) = (page.next, page.digests);
            if after.is_none() || !digests.is_empty() {
                break;
            }
        }
        scanned.extend(after.map(|copy| (store, copy)));
        Ok((!digests.is_empty()).then_some(MembershipCommand::ForgetCopies { store, digests }))
    }

    /// Takes a step. Returns whether the next one should follow immediately.
    async fn take(&self, step: MembershipStep, known: Option<LogId>) -> bool {
        match step {
            MembershipStep::Nothing => false,
            MembershipStep::Propose(command) => {
                // A node may have had millions of copies, so the next page follows immediately.
                let is_page = matches!(command, MembershipCommand::ForgetCopies { .. });
                self.propose(command, is_page).await && is_page
            }
            MembershipStep::Change(change) => {
                self.change(change, known).await;
                false
            }
            MembershipStep::TransferLeadership(to) => {
                self.transfer_leadership(to).await;
                false
            }
        }
    }

    async fn transfer_leadership(&self, to: NodeId) {
        let request = LeadershipTransferRequest { to: Some(to) };
        match leadership_transfer::transfer(&self.group, request).await {
            Ok(LeadershipTransferReply::Done(_)) => *self.failed_transfer.lock() = None,
            Ok(reply) => {
                let name = self.group.peers.name(to);
                tracing::warn!(?reply, peer = %to, name, "cannot transfer the leadership to a voter that should lead");
                *self.failed_transfer.lock() = Some((to, Instant::now()));
            }
            // This node does not lead any more, or Raft has stopped.
            Err(error) => tracing::debug!(%error, peer = %to, "did not transfer the leadership"),
        }
    }

    /// Proposes a command until it is completed. Returns whether it is. `is_page` is set if many more may follow.
    async fn propose(&self, command: MembershipCommand, is_page: bool) -> bool {
        let limit = Duration::from_millis(self.group.config.forwarded_timeout_ms);
        let command = Command::Membership(command);
        loop {
            match self.proposer.propose(command.clone(), Instant::now() + limit).await {
                Ok(Outcome::MoreToDo) => {}
                Ok(Outcome::Refused(refusal)) => {
                    tracing::info!(%refusal, command = command.name(), "the state refused a change of the members");
                    return false;
                }
                Ok(_) => {
                    if !is_page {
                        tracing::info!(command = command.name(), "changed the members");
                    }
                    return true;
                }
                // The next tick looks again.
                Err(error) => {
                    tracing::warn!(%error, command = command.name(), "cannot change the members");
                    return false;
                }
            }
        }
    }

    /// The change runs in a task that no time limit ends: a change of voters has two entries, and would stop between
    /// them.
    async fn change(&self, change: ChangeMembers<u64, EmptyNode>, known: Option<LogId>) {
        let (raft, description) = (self.group.raft.clone(), format!("{change:?}"));
        let condition = Precondition::LastMembershipLogId { last_membership_log_id: known };
        let changing = tokio::spawn(async move { raft.change_membership_if(change, true, [condition]).await });
        match timeout(Duration::from_millis(self.group.config.forwarded_timeout_ms), changing).await {
            Ok(Ok(Ok(_))) => tracing::info!(change = description, "changed the membership of the Raft group"),
            Ok(Ok(Err(error))) => {
                tracing::warn!(%error, change = description, "cannot change the membership of the Raft group");
            }
            Ok(Err(error)) => tracing::error!(%error, "a change of the Raft group panicked"),
            Err(_) => tracing::warn!(change = description, "no quorum has confirmed a change of the Raft group yet"),
        }
    }
}

/// Adds all of these nodes in a single change; `None` if there are none.
fn add_learners(ids: impl Iterator<Item = NodeId>) -> Option<MembershipStep> {
    let nodes: BTreeMap<u64, EmptyNode> = ids.map(|id| (id.0, EmptyNode {})).collect();
    (!nodes.is_empty()).then_some(MembershipStep::Change(ChangeMembers::AddNodes(nodes)))
}
