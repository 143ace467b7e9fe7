//! A voter that commits early passes that on to the non-voters of its region, so that their writes take one round trip
//! too. They get the entries from the leader as usual. Read indices already include them (`early_commit`).

use crate::group::RaftGroup;
use crate::members::member_list::MemberList;
use crate::quorum::early_commit::SharedEntry;
use futures::future::join_all;
use portolan_peer::{PeerQuestion, QuestionHandlers};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// After this time, the leader's own report of the commit is no slower.
const USEFUL_FOR: Duration = Duration::from_millis(500);

impl PeerQuestion for SharedEntry {
    const TOPIC: &'static str = "pass_commit";
    type Answer = ();
}

pub(crate) fn answer(group: &Arc<RaftGroup>, handlers: &mut QuestionHandlers) {
    handlers.add(group, async |group, _, entry: SharedEntry| {
        if !group.has_vote() {
            group.early_entry.send_replace(Some(entry));
        }
        Ok(())
    });
}

pub(crate) async fn run(group: Arc<RaftGroup>, members: Arc<MemberList>) {
    let mut entries = group.early_entry.subscribe();
    while entries.changed().await.is_ok() {
        let Some(shared) = *entries.borrow_and_update() else { continue };
        if !group.has_vote() {
            commit(&group, shared).await;
        } else if group.has_geo_reads() {
            let (mut nodes, voters) = (members.neighbours(), group.synced.voters());
            nodes.retain(|node| {
                !voters.iter().any(|set| set.contains(&node.0)) && !group.peers.health().is_silent(*node)
            });
            join_all(nodes.into_iter().map(|node| group.peers.ask(node, &shared, USEFUL_FOR))).await;
        }
    }
}

/// Commits an entry once it is in the log, if this node still follows its leader.
async fn commit(group: &RaftGroup, shared: SharedEntry) {
    let mut synced = group.synced.subscribe();
    // Raft would answer the commit of an entry that it lacks by truncating its log.
    let arrival = synced.wait_for(|newest| {
        newest.is_some_and(|newest| newest.leader_id == shared.entry.leader_id && newest >= shared.entry)
    });
    let has_arrived = timeout(USEFUL_FOR, arrival).await.is_ok_and(|arrived| arrived.is_ok());
    if has_arrived && group.raft.with_raft_state(move |state| *state.vote_ref() == shared.leader).await.unwrap_or(false)
    {
        // This fails only if Raft stopped, which `Consensus::failed` reports.
        let _ = group.raft.append_entries(shared.commit_request()).await;
    }
}
