//! Raises the committed level, and writes the rows that the new level needs.

use super::deletion::settings;
use super::tx::{ApplyTransaction, refused};
use super::{follow, hub, keyring, member, recovery};
use portolan_meta::codec::corrupt;
use portolan_meta::family::Family;
use portolan_meta::key;
use portolan_meta::level::{DELETION, KEYRING, MEMBERS, NEWEST, RECOVERY, SITE_RESIDENCY, level};
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::policy::RepoPrefix;
use portolan_meta::view::ViewError;

/// Raises the level by one. A level that has been reached already has no effect.
///
/// # Errors
/// [`ViewError::Corrupt`] for a level that this software does not support. The node cannot apply the next entries.
pub(super) fn raise(tx: &mut ApplyTransaction<'_>, to: u32) -> Result<Outcome, ViewError> {
    let now = level(tx.view())?;
    if to <= now {
        return Ok(Outcome::Done);
    }
    if to > now + 1 {
        return refused(Refusal::Level { asked: to, now });
    }
    if to > NEWEST {
        let reason =
            format!("the cluster requires level {to}, but this version supports at most {NEWEST}: upgrade this node");
        return Err(corrupt(Family::Sys, key::LEVEL, &reason));
    }
    tx.put(Family::Sys, key::LEVEL.to_vec(), &to);
    if to == MEMBERS {
        member::record_all(tx)?;
    }
    if to == DELETION {
        settings::introduce(tx, false);
    }
    if to == RECOVERY {
        recovery::record_earlier(tx)?;
    }
    if to == KEYRING {
        // Also without providers: the log may have the secret of a removed one.
        keyring::erase_plain(tx)?;
    }
    if to == SITE_RESIDENCY {
        hub::announce_residency(tx)?;
        // A site could not record the settings of its hub before, and only a complete inventory repeats them.
        follow::compare_again(tx, &RepoPrefix::default())?;
    }
    tx.topology_changed();
    Ok(Outcome::Done)
}
