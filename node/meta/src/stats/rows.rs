//! The rows and commands of the usage statistics.

use crate::id::RepoId;
use portolan_oci::Tag;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Pulls, pushes, and bytes served.
pub type UseCounts = [u64; 3];
/// The counts of each region.
pub type CountsRow = BTreeMap<String, UseCounts>;
/// The last size of each day on which it changed, in bytes; at most [`super::KEPT_DAYS`] of them.
pub type SizeHistory = BTreeMap<u64, u64>;
/// A day, a repository, and the tag if the counts belong to one.
pub type CountsKey = (u64, RepoId, Option<Tag>);

/// Counts of one node. It repeats a batch unchanged until it learns the outcome, and only then sends the next one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CountBatch {
    /// The incarnation of the node, and the number of the batch within it.
    pub id: (u64, u64),
    pub counts: Vec<(CountsKey, UseCounts)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SizeKind {
    Repository = 0,
    Quota = 1,
    Region = 2,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StatsCommand {
    /// Sets today's size of each name. `None` removes its history.
    RecordSizes { kind: SizeKind, sizes: Vec<(String, Option<u64>)> },
    /// Removes the [`super::expired`] rows, and adds those of days to their months.
    RollUp,
}
