//! Work that was too much for one apply. The leader proposes [`crate::command::Command::ContinueWork`] while any is left,
//! so it is finished even if the proposer of the first step fails.

use crate::family::Family;
use crate::id::RepoId;
use crate::key;
use crate::query::list;
use crate::row::Child;
use crate::scan::{ScanEvent, ScanTarget};
use crate::view::{View, ViewError};
use serde::{Deserialize, Serialize};

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Continuation {
    /// Further fetched indexes await this manifest, and need their edge to it.
    AwaitedManifest { repo: RepoId, manifest: Child },
    /// The repositories after this one have yet to get the event of a scan.
    ScanEvents { target: ScanTarget, result: ScanEvent, after: RepoId },
}

/// The key of the work that the log entry with this index has left.
#[must_use]
pub fn continuation_key(index: u64) -> Vec<u8> {
    [key::CONTINUATIONS, &index.to_be_bytes()].concat()
}

/// Returns the oldest work, with the index of the log entry that has left it.
///
/// # Errors
/// See [`ViewError`].
pub fn next_continuation(view: &dyn View) -> Result<Option<(u64, Continuation)>, ViewError> {
    let entry = |rest: &[u8], work| Some((key::split_number(rest)?.0, work));
    Ok(list(view, Family::Sys, key::CONTINUATIONS, None, 1, entry)?.pop())
}
