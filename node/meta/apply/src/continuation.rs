//! Continues [`portolan_meta::continuation`].

use super::tx::ApplyTransaction;
use super::{children, scanned};
use portolan_meta::continuation::{Continuation, continuation_key, next_continuation};
use portolan_meta::family::Family;
use portolan_meta::outcome::Outcome;
use portolan_meta::query;
use portolan_meta::view::ViewError;

/// Takes one step of the oldest work. The step records what it leaves.
pub(super) fn take_step(tx: &mut ApplyTransaction<'_>) -> Result<Outcome, ViewError> {
    let Some((index, work)) = next_continuation(tx.view())? else { return Ok(Outcome::Done) };
    tx.delete(Family::Sys, continuation_key(index));

    match work {
        Continuation::AwaitedManifest { repo, manifest } => {
            // If the manifest was deleted meanwhile, its next put adds the edges.
            if query::manifest_row(tx.view(), repo, &manifest.digest)?.is_some() {
                children::add_awaited_manifest(tx, repo, &manifest)?;
            }
        }
        Continuation::ScanEvents { target, result, after } => {
            scanned::announce_after(tx, &target, &result, Some(after))?;
        }
    }
    Ok(Outcome::Done)
}
