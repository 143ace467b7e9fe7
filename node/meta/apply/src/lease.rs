//! Write intents; see [`portolan_meta::lease`].

use super::tx::{ApplyTransaction, refused};
use portolan_meta::codec::{decode, encode, read};
use portolan_meta::family::Family;
use portolan_meta::id::{NodeId, RepoId};
use portolan_meta::lease::{
    ALL_REPOS, DEPARTURE, IntentsRow, MAX_INTENTS, abandoned, intents, intents_key, is_abandoned, is_reader,
};
use portolan_meta::level::{GEO_READS, level};
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::policy::TagReads;
use portolan_meta::row::WriteIntent;
use portolan_meta::view::{RowWrite, View, ViewError, Writes};
use portolan_meta::{policies, query};

/// Returns the repositories for which the changes of `tx` need a new intent: none if `held` covers them all.
pub(super) fn lacking(
    tx: &ApplyTransaction<'_>,
    before: &dyn View,
    held: Option<&WriteIntent>,
) -> Result<Vec<RepoId>, ViewError> {
    let (mut leased, mut is_covered) = (Vec::new(), true);
    // `portolan restore` applies commands as node 0, while no node reads.
    for repo in tx.moved_tags.iter().copied().filter(|_| tx.proposer != NodeId(0)) {
        let policy = query::repo_name(before, repo)?.map(|name| policies::effective(before, &name)).transpose()?;
        if repo == ALL_REPOS || policy.is_some_and(|policy| policy.tag_reads == TagReads::Local) {
            let open = intents(before, repo)?;
            is_covered &= held.is_some_and(|held| open.contains_key(&held.index));
            leased.push(repo);
        }
    }
    Ok(if is_covered { Vec::new() } else { leased })
}

pub(super) fn open(tx: &mut ApplyTransaction<'_>, repos: Vec<RepoId>) -> Result<Outcome, ViewError> {
    let (index, now_ms) = (tx.index, tx.now_ms);
    for repo in &repos {
        if intents(tx.view(), *repo)?.len() >= MAX_INTENTS {
            return refused(Refusal::TooManyIntents);
        }
    }
    update(tx, &repos, |row| row.extend([(index, now_ms)]))?;
    Ok(Outcome::IntentOpened(WriteIntent { index, repos }))
}

pub(super) fn close(tx: &mut ApplyTransaction<'_>, intent: &WriteIntent) -> Result<(), ViewError> {
    update(tx, &intent.repos, |row| row.retain(|index, _| *index != intent.index))
}

pub(super) fn remove_abandoned(tx: &mut ApplyTransaction<'_>) -> Result<Outcome, ViewError> {
    let now_ms = tx.now_ms;
    update(tx, &abandoned(tx.view(), now_ms)?, |row| row.retain(|_, at_ms| !is_abandoned(*at_ms, now_ms)))?;
    Ok(Outcome::Done)
}

fn update(tx: &mut ApplyTransaction<'_>, repos: &[RepoId], change: impl Fn(&mut IntentsRow)) -> Result<(), ViewError> {
    for repo in repos {
        let mut row = intents(tx.view(), *repo)?;
        change(&mut row);
        if row.is_empty() {
            tx.delete(Family::Sys, intents_key(*repo));
        } else {
            tx.put(Family::Sys, intents_key(*repo), &row);
        }
    }
    Ok(())
}

/// Records if a node ceases to be a reader by these writes, whichever command has caused them.
pub(super) fn note_departure(before: &dyn View, index: u64, writes: &mut Writes) -> Result<(), ViewError> {
    let mut has_left = false;
    for write in &writes.rows {
        let key = match write {
            RowWrite::Put(Family::Nodes, key, row) if !is_reader(&decode(Family::Nodes, key, row)?) => key,
            RowWrite::Delete(Family::Nodes, key) => key,
            _ => continue,
        };
        has_left |= read(before, Family::Nodes, key)?.is_some_and(|node| is_reader(&node));
    }
    if has_left && level(before)? >= GEO_READS {
        writes.rows.push(RowWrite::Put(Family::Sys, DEPARTURE.to_vec(), encode(&index)));
    }
    Ok(())
}
