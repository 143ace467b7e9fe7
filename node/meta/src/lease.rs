//! Read leases: linearizable reads of tags without a round trip, for repositories with [`TagReads::Local`].
//!
//! A node holds a lease for [`LEASE`] from the start of its last successful read barrier. Nobody grants or records it.
//! A command that moves or deletes a leased tag takes three steps:
//!
//! 1. The apply discards its writes, and records a *write intent*. A node that sees it takes a barrier for each read.
//! 2. The proposer waits until all [readers](is_reader) have applied the intent, or for [`LEASE_EXPIRY`].
//! 3. It proposes the command again, and the apply removes the intent.
//!
//! If the move is committed before a leased read arrives, the reader has applied the intent: it has confirmed that, or
//! its lease is from a later barrier. A node that ceased to be a reader is not asked, so the proposer also lets
//! [`LEASE_EXPIRY`] pass after each such departure. From then on that node's lease shows it that it is no reader, and it
//! becomes one again only after the intent. A reader that has applied the intent and sees none has applied the move.
//!
//! ```text
//! sys   "meta.lease.intent" repo:8    the log index of each intent, with its time
//!       "meta.lease.departure"        the log index at which a node last ceased to be a reader
//! ```
//!
//! One row per repository, because a cached read of a row stays valid while unrelated rows change, and a scan does not.
//!
//! [`TagReads::Local`]: crate::policy::TagReads::Local

use crate::codec::read;
use crate::family::Family;
use crate::id::{NodeId, RepoId};
use crate::key::split_number;
use crate::query;
use crate::row::{NodeRow, NodeState};
use crate::view::{View, ViewError};
use portolan_oci::RepoName;
use portolan_sabotage::Sabotage;
use std::collections::BTreeMap;
use std::time::Duration;

/// Time for which a read barrier keeps a node fresh.
pub const LEASE: Duration = Duration::from_secs(4);
/// While the boot-time clock of one node advances by this, that of each other one has to advance by [`LEASE`].
pub const LEASE_EXPIRY: Duration = Duration::from_millis(4_400);
/// Age at which an intent counts as abandoned. A proposer that returns later begins again.
const ABANDONED_AFTER_MS: u64 = 30_000;
/// Maximum number of open intents of one repository, and of repositories in one removal of abandoned ones.
pub const MAX_INTENTS: usize = 1_024;
/// Stands for all repositories. No repository has this id, because log indices begin at 1.
pub const ALL_REPOS: RepoId = RepoId(0);

const INTENTS: &[u8] = b"meta.lease.intent";
pub const DEPARTURE: &[u8] = b"meta.lease.departure";

pub type IntentsRow = BTreeMap<u64, u64>;

pub fn intents_key(repo: RepoId) -> Vec<u8> {
    [INTENTS, &repo.0.to_be_bytes()].concat()
}

pub fn intents(view: &dyn View, repo: RepoId) -> Result<IntentsRow, ViewError> {
    Ok(read(view, Family::Sys, &intents_key(repo))?.unwrap_or_default())
}

pub const fn is_abandoned(opened_ms: u64, now_ms: u64) -> bool {
    now_ms.saturating_sub(opened_ms) >= ABANDONED_AFTER_MS
}

/// Whether a node may use its lease, so that writers wait for it.
#[must_use]
pub const fn is_reader(node: &NodeRow) -> bool {
    matches!(node.state, NodeState::Up | NodeState::Draining)
}

/// Whether a fresh node may read the leased tags of a repository from this state, or from a later one.
///
/// # Errors
/// See [`ViewError`].
pub fn may_read(view: &dyn View, node: NodeId, repo: &RepoName) -> Result<bool, ViewError> {
    let Some(repo) = query::repo(view, repo)? else { return Ok(false) };
    let is_quiet = intents(view, repo.id)?.is_empty() && intents(view, ALL_REPOS)?.is_empty();
    Ok((is_quiet || portolan_sabotage::is(Sabotage::ReadIgnoresIntent))
        && query::node(view, node)?.is_some_and(|node| is_reader(&node)))
}

/// Returns the log index at which a node last ceased to be a reader.
///
/// # Errors
/// See [`ViewError`].
pub fn last_departure(view: &dyn View) -> Result<Option<u64>, ViewError> {
    read(view, Family::Sys, DEPARTURE)
}

/// Returns repositories with abandoned intents.
///
/// # Errors
/// See [`ViewError`].
pub fn abandoned(view: &dyn View, now_ms: u64) -> Result<Vec<RepoId>, ViewError> {
    let rows = query::list(view, Family::Sys, INTENTS, None, MAX_INTENTS, |key, row: IntentsRow| {
        Some(row.values().any(|at_ms| is_abandoned(*at_ms, now_ms)).then_some(RepoId(split_number(key)?.0)))
    });
    Ok(rows?.into_iter().flatten().collect())
}
