//! Adds counts, records sizes, and rolls old days up into months.

use super::tx::{ApplyTransaction, refused, too_many};
use portolan_meta::codec::read;
use portolan_meta::family::Family;
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::query;
use portolan_meta::scan::DAY_MS;
use portolan_meta::stats::{
    self, CountBatch, CountsRow, DAYS, KEPT_DAYS, MONTHS, STATS_PER_COMMAND, SizeHistory, StatsCommand, TAGS,
    counts_key,
};
use portolan_meta::view::ViewError;

pub(super) fn count(tx: &mut ApplyTransaction<'_>, batch: &CountBatch) -> Result<Outcome, ViewError> {
    if batch.counts.len() > STATS_PER_COMMAND {
        return refused(too_many("counts in one command", STATS_PER_COMMAND));
    }
    let Some(node) = query::node(tx.view(), tx.proposer)? else { return refused(Refusal::UnknownNode) };
    // After a deadline, the node repeats the batch in a new proposal, which passes the dedupe window.
    if read(tx.view(), Family::Sys, &stats::batch_key(node.id))? >= Some(batch.id) {
        return Ok(Outcome::Done);
    }
    tx.put(Family::Sys, stats::batch_key(node.id), &batch.id);
    for ((day, repo, tag), counts) in &batch.counts {
        let (day, row) = ((tx.now_ms / DAY_MS).min(*day), CountsRow::from([(node.region.clone(), *counts)]));
        add_row(tx, counts_key(DAYS, day, *repo, ""), &row)?;
        if let Some(tag) = tag {
            add_row(tx, counts_key(TAGS, day, *repo, tag.as_str()), &row)?;
        }
    }
    Ok(Outcome::Done)
}

pub(super) fn change(tx: &mut ApplyTransaction<'_>, command: &StatsCommand) -> Result<Outcome, ViewError> {
    let StatsCommand::RecordSizes { kind, sizes } = command else { return roll_up(tx) };
    if sizes.len() > STATS_PER_COMMAND {
        return refused(too_many("sizes in one command", STATS_PER_COMMAND));
    }
    for (name, bytes) in sizes {
        let key = stats::size_key(*kind, name);
        let mut history: SizeHistory = read(tx.view(), Family::Sys, &key)?.unwrap_or_default();
        history.extend(bytes.map(|bytes| (tx.now_ms / DAY_MS, bytes)));
        if history.len() as u64 > KEPT_DAYS {
            history.pop_first();
        }
        tx.set(key, bytes.and(Some(&history)));
    }
    Ok(Outcome::Done)
}

fn roll_up(tx: &mut ApplyTransaction<'_>) -> Result<Outcome, ViewError> {
    for (key, row) in stats::expired(tx.view(), tx.now_ms / DAY_MS)? {
        if key.starts_with(DAYS) {
            let (day, repo, _) = stats::split_counts_key(DAYS, &key)?;
            add_row(tx, counts_key(MONTHS, stats::month_of(day), repo, ""), &row)?;
        }
        tx.delete(Family::Sys, key);
    }
    Ok(Outcome::Done)
}

fn add_row(tx: &mut ApplyTransaction<'_>, key: Vec<u8>, added: &CountsRow) -> Result<(), ViewError> {
    let mut row: CountsRow = read(tx.view(), Family::Sys, &key)?.unwrap_or_default();
    for (region, counts) in added {
        stats::add(row.entry(region.clone()).or_default(), counts);
    }
    tx.put(Family::Sys, key, &row);
    Ok(())
}
