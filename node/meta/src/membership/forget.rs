//! The copies on a silent node that the cluster may forget, so that the node can be removed.

use super::query::member;
use crate::id::StoreId;
use crate::outcome::{MembershipRefusal, Refusal};
use crate::placement::{Topology, is_surplus};
use crate::query::{StoredCopy, copies_in};
use crate::row::{MemberIntent, NodeState};
use crate::view::{View, ViewError};
use portolan_oci::Digest;

/// One page of the copies in a store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ForgettableCopies {
    /// Digests of the copies that [`crate::command::MembershipCommand::ForgetCopies`] would remove.
    pub digests: Vec<Digest>,
    /// The last copy of the page; `None` after the last page.
    pub next: Option<StoredCopy>,
}

/// Reads the next `limit` copies in a store, and returns those that may be forgotten. Returns none if the node of the
/// store answers or stays in the cluster.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn forgettable_copies(
    view: &dyn View,
    store: StoreId,
    after: Option<&StoredCopy>,
    limit: usize,
) -> Result<ForgettableCopies, ViewError> {
    let topology = Topology::read(view)?;
    let Ok(intent) = check_forgettable(view, &topology, store)? else { return Ok(ForgettableCopies::default()) };
    let page = copies_in(view, store, after.map(|copy| (&copy.digest, copy.file)), limit)?;
    let mut digests = Vec::new();
    for copy in &page {
        if may_forget(view, &topology, intent, store, &copy.digest)? {
            digests.push(copy.digest);
        }
    }
    Ok(ForgettableCopies { digests, next: page.last().copied().filter(|_| page.len() == limit) })
}

/// Returns the intent for the node of a store, or a refusal unless the node is silent and leaves the cluster.
pub fn check_forgettable(
    view: &dyn View,
    topology: &Topology,
    store: StoreId,
) -> Result<Result<MemberIntent, Refusal>, ViewError> {
    let Some(owner) = topology.owner(store) else { return Ok(Err(Refusal::ForeignStore)) };
    let intent = member(view, owner.id)?.map(|row| row.intent).unwrap_or_default();
    Ok(match owner.state {
        _ if !intent.is_removal() => Err(Refusal::Membership(MembershipRefusal::NotRemoving)),
        NodeState::Up | NodeState::Draining => Err(Refusal::Membership(MembershipRefusal::NodeAnswers)),
        NodeState::Down | NodeState::Out => Ok(intent),
    })
}

/// Whether a copy on a silent node may be forgotten.
pub fn may_forget(
    view: &dyn View,
    topology: &Topology,
    intent: MemberIntent,
    store: StoreId,
    digest: &Digest,
) -> Result<bool, ViewError> {
    match intent {
        MemberIntent::Lost => Ok(true),
        MemberIntent::Removing => is_surplus(view, topology, store, digest),
        MemberIntent::Member | MemberIntent::Draining => Ok(false),
    }
}
