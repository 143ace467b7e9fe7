//! The members that this node calls and reports on. The rows of the state say who belongs to the cluster. The static
//! list adds the members that the state does not have yet: all of them below level 2, later those that were just
//! appended.

use crate::members::{OutdatedEntry, StaticMember};
use parking_lot::Mutex;
use portolan_meta::id::NodeId;
use portolan_meta::membership::{members, removed_node};
use portolan_meta::view::{View, ViewError};
use portolan_peer::Member;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::watch;

/// The current members, this node included.
pub(crate) struct MemberList {
    own: NodeId,
    listed: BTreeMap<NodeId, Member>,
    current: watch::Sender<Arc<Vec<Member>>>,
    /// Members whose committed address is used instead of the listed one.
    moved: Mutex<BTreeMap<NodeId, bool>>,
    /// Members that were found at another address than the committed one.
    found: Mutex<BTreeMap<NodeId, FoundAddress>>,
    /// Entries of the static list that differ from the committed members.
    outdated: Mutex<BTreeMap<NodeId, OutdatedEntry>>,
}

/// See [`MemberList::record_address`].
struct FoundAddress {
    address: String,
    /// The committed address that it replaces; `None` until the state is read again.
    replaced: Option<String>,
}

impl MemberList {
    pub(crate) fn new(own: NodeId, listed: &[StaticMember]) -> Self {
        let listed: BTreeMap<NodeId, Member> = listed.iter().map(|member| (member.id, as_peer(member))).collect();
        let current = watch::Sender::new(Arc::new(listed.values().cloned().collect()));
        let (moved, found, outdated) = (Mutex::default(), Mutex::default(), Mutex::default());
        Self { own, listed, current, moved, found, outdated }
    }

    /// Returns all members, by id.
    pub(crate) fn current(&self) -> Arc<Vec<Member>> {
        Arc::clone(&self.current.borrow())
    }

    /// Returns the ids of all members.
    pub(crate) fn ids(&self) -> BTreeSet<NodeId> {
        self.current.borrow().iter().map(|member| member.node).collect()
    }

    /// Returns all members except this node, by id.
    pub(crate) fn others(&self) -> Vec<Member> {
        self.current().iter().filter(|member| member.node != self.own).cloned().collect()
    }

    /// Receives each change of the list.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Arc<Vec<Member>>> {
        self.current.subscribe()
    }

    pub(crate) fn contains(&self, node: NodeId) -> bool {
        self.current.borrow().iter().any(|member| member.node == node)
    }

    /// Returns the entries of the static list that differ from the committed members, by id.
    pub(crate) fn outdated_entries(&self) -> BTreeMap<NodeId, OutdatedEntry> {
        self.outdated.lock().clone()
    }

    /// Records the address at which a member was found. The next [`Self::refresh`] uses it, until the member commits
    /// another address than now. Returns whether the address is new.
    pub(crate) fn record_address(&self, node: NodeId, address: &str) -> bool {
        let found = FoundAddress { address: address.to_owned(), replaced: None };
        self.found.lock().insert(node, found).is_none_or(|before| before.address != address)
    }

    fn found_address(&self, node: NodeId, committed: &str) -> Option<String> {
        let mut found = self.found.lock();
        let FoundAddress { address, replaced } = found.get_mut(&node)?;
        let is_current = *replaced.get_or_insert_with(|| committed.to_owned()) == *committed;
        is_current.then(|| address.clone())
    }

    /// Reads the members from the state. Returns whether the list has changed.
    ///
    /// A member may have two addresses: that in this node's configuration, which may suit its network better, and that
    /// which the member has committed, which is newer if its machine has moved. The first one is used until the member
    /// is silent there, then both in turn until it answers.
    pub(crate) fn refresh(&self, view: &dyn View, is_silent: impl Fn(NodeId) -> bool) -> Result<bool, ViewError> {
        let (mut list, mut outdated) = (BTreeMap::new(), BTreeMap::new());
        let mut moved = self.moved.lock();
        for (node, row) in members(view)? {
            // A replaced node has another name until it has left.
            let is_staying = node != self.own && !row.intent.is_removal();
            let (name, region, zone) = (row.name, row.region, row.zone);
            let mut member = Member { node, name, region, zone, address: row.peer };
            if let Some(address) = self.found_address(node, &member.address) {
                member.address = address;
            } else if let Some(listed) = self.listed.get(&node).filter(|listed| listed.address != member.address) {
                let has_moved = moved.entry(node).or_default();
                *has_moved ^= is_silent(node);
                if !*has_moved || member.address.is_empty() {
                    member.address.clone_from(&listed.address);
                }
            }
            if let Some(Member { name, address, .. }) = self.listed.get(&node).filter(|_| is_staying)
                && (*name != member.name || *address != member.address)
            {
                outdated.insert(node, OutdatedEntry { name: name.clone(), address: address.clone() });
            }
            list.insert(node, member);
        }
        *self.outdated.lock() = outdated;
        for (node, member) in &self.listed {
            if !list.contains_key(node) && removed_node(view, *node)?.is_none() {
                list.insert(*node, member.clone());
            }
        }
        let list: Vec<Member> = list.into_values().collect();
        Ok(self.current.send_if_modified(|current| {
            let is_changed = **current != list;
            if is_changed {
                *current = Arc::new(list);
            }
            is_changed
        }))
    }

    /// The other members in the region of this node.
    pub(crate) fn neighbours(&self) -> Vec<NodeId> {
        let members = self.current();
        let region = members.iter().find(|member| member.node == self.own).map(|own| &own.region);
        members
            .iter()
            .filter(|member| member.node != self.own && Some(&member.region) == region)
            .map(|member| member.node)
            .collect()
    }
}

fn as_peer(member: &StaticMember) -> Member {
    Member {
        node: member.id,
        name: member.name.clone(),
        region: member.region.clone(),
        zone: member.zone.clone(),
        address: member.peer.clone(),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

    use super::{MemberList, NodeId, StaticMember};
    use portolan_meta::command::{Command, ListedMember, MembershipCommand, Proposal, ProposalKey};
    use portolan_meta::level::NEWEST;
    use portolan_meta::memory::MemoryState;
    use portolan_meta::outcome::Outcome;
    use portolan_meta::row::{MemberIntent, NodeRole};
    use portolan_meta_apply::apply;

    fn listed(id: u64) -> StaticMember {
        StaticMember {
            id: NodeId(id),
            name: format!("n{id}"),
            region: "r".to_owned(),
            zone: String::new(),
            role: NodeRole::Full,
            peer: format!("listed-{id}:7000"),
            voter: true,
        }
    }

    /// A state at the newest level.
    fn new_state() -> MemoryState {
        let mut state = MemoryState::new();
        commit(&mut state, 1, Command::InitCluster { cluster_id: "test".to_owned(), epoch: 0, level: NEWEST });
        state
    }

    fn commit(state: &mut MemoryState, index: u64, command: Command) {
        let key = ProposalKey { node: NodeId(9), incarnation: 1, sequence: index, settled_below: 1 };
        let (writes, outcome) = apply(state, index, &Proposal { key, at_ms: 1, command }).unwrap();
        assert_eq!(outcome, Outcome::Done);
        state.write(&writes);
    }

    fn addresses(list: &MemberList) -> Vec<String> {
        list.current().iter().map(|member| member.address.clone()).collect()
    }

    #[test]
    fn rows_add_and_remove_members_of_the_static_list() {
        let list = MemberList::new(NodeId(1), &[listed(1), listed(2)]);
        assert_eq!(list.others().len(), 1);
        let mut state = new_state();
        assert!(!list.refresh(&state, |_| false).unwrap(), "a state without members changes nothing");
        let third = ListedMember { id: NodeId(3), name: "n3".into(), region: "r".into(), peer: "moved-3:7000".into() };
        commit(&mut state, 2, Command::Membership(MembershipCommand::AdmitMembers { members: vec![third] }));
        assert!(list.refresh(&state, |_| false).unwrap());
        assert_eq!(addresses(&list), ["listed-1:7000", "listed-2:7000", "moved-3:7000"]);
        let (node, intent, by) = (NodeId(3), MemberIntent::Removing, "admin".to_owned());
        commit(&mut state, 3, Command::Membership(MembershipCommand::SetIntent { node, intent, by }));
        commit(&mut state, 4, Command::Membership(MembershipCommand::RemoveMember { node }));
        assert!(list.refresh(&state, |_| false).unwrap() && !list.contains(NodeId(3)));
    }

    #[test]
    fn a_member_is_called_where_it_was_found_until_it_commits_another_address() {
        let list = MemberList::new(NodeId(1), &[listed(1)]);
        let mut state = new_state();
        let mut move_second = |index, peer: &str| {
            let member = ListedMember { id: NodeId(2), name: "n2".into(), region: "r".into(), peer: peer.into() };
            commit(&mut state, index, Command::Membership(MembershipCommand::AdmitMembers { members: vec![member] }));
            list.refresh(&state, |_| false).unwrap();
            addresses(&list)[1].clone()
        };
        assert_eq!(move_second(2, "old:7000"), "old:7000");
        for (index, is_new) in [(3, true), (4, false)] {
            assert_eq!(list.record_address(NodeId(2), "found:7000"), is_new);
            assert_eq!(move_second(index, "old:7000"), "found:7000");
        }
        assert_eq!(move_second(5, "new:7000"), "new:7000");
    }

    #[test]
    fn a_silent_member_is_called_at_its_listed_and_its_committed_address_in_turn() {
        let list = MemberList::new(NodeId(1), &[listed(1), listed(2)]);
        let mut state = new_state();
        let second = ListedMember { id: NodeId(2), name: "n2".into(), region: "r".into(), peer: "moved-2:7000".into() };
        commit(&mut state, 2, Command::Membership(MembershipCommand::AdmitMembers { members: vec![second] }));
        for (is_silent, expected) in [
            (false, "listed-2:7000"),
            (true, "moved-2:7000"),
            (false, "moved-2:7000"),
            (true, "listed-2:7000"),
            (false, "listed-2:7000"),
        ] {
            list.refresh(&state, |_| is_silent).unwrap();
            assert_eq!(addresses(&list)[1], expected);
            let outdated = list.outdated_entries().remove(&NodeId(2)).map(|entry| entry.address);
            assert_eq!(outdated.is_some(), expected == "moved-2:7000", "{outdated:?}");
        }
    }
}
