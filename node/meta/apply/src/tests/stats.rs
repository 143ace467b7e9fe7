//! Tests of counts and sizes.

use super::world::{World, tag};
use portolan_meta::codec::{encode, read};
use portolan_meta::command::{Command, DeletionCommand, MembershipCommand, Proposal};
use portolan_meta::family::Family;
use portolan_meta::founding::restored;
use portolan_meta::id::{NodeId, RepoId};
use portolan_meta::limits::{LOG_ENTRY_BYTES, PULLS_PER_RECORD};
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::row::{ManifestPlace, MemberIntent};
use portolan_meta::scan::DAY_MS;
use portolan_meta::stats::{
    self, CountBatch, CountsRow, DAYS, MONTHS, STATS_PER_COMMAND, SizeHistory, SizeKind, StatsCommand, TAGS,
};
use portolan_meta::view::{RowWrite, View};
use portolan_oci::{Algorithm, Digest};

/// 2024-02-01, the beginning of a month of 29 days.
const FEBRUARY: u64 = 19_754;

fn report(pulled: Vec<ManifestPlace>, batch: CountBatch) -> Command {
    let counts = Some(batch);
    Command::Deletion(Box::new(DeletionCommand::RecordPulls { pulled, pushed: Vec::new(), reported_ms: 0, counts }))
}

/// Reports one pull of a tag on each of the days.
fn pulls(id: (u64, u64), days: &[u64]) -> Command {
    let counts = days.iter().map(|day| ((*day, RepoId(7), Some(tag("v1"))), [1, 0, 10])).collect();
    report(Vec::new(), CountBatch { id, counts })
}

/// The days of a table with their pulls.
fn stored(world: &World, table: &[u8]) -> Vec<(u64, u64)> {
    let rows = world.state.scan(Family::Sys, table, None, usize::MAX).unwrap().into_iter();
    rows.map(|(key, _)| {
        let row: CountsRow = read(&world.state, Family::Sys, &key).unwrap().unwrap();
        (stats::split_counts_key(table, &key).unwrap().0, row.values().map(|counts| counts[0]).sum())
    })
    .collect()
}

fn world_on(day: u64) -> World {
    let mut world = World::at_level_3();
    world.now_ms = day * DAY_MS;
    world
}

#[test]
fn a_repeated_or_overtaken_batch_counts_once() {
    let mut world = world_on(FEBRUARY);
    for (node, id, total) in
        [(1, (1, 1), 1), (1, (1, 1), 1), (1, (1, 2), 2), (1, (1, 1), 2), (2, (1, 1), 3), (1, (2, 1), 4)]
    {
        assert_eq!(world.run(node, pulls(id, &[FEBRUARY])), Outcome::Done);
        assert_eq!([stored(&world, DAYS), stored(&world, TAGS)], [[(FEBRUARY, total)]; 2], "{node} {id:?}");
    }
}

#[test]
fn a_late_report_keeps_its_day_and_none_lies_in_the_future() {
    let mut world = world_on(FEBRUARY + 5);
    world.run(1, pulls((1, 1), &[FEBRUARY, u64::MAX]));
    assert_eq!(stored(&world, DAYS), [(FEBRUARY, 1), (FEBRUARY + 5, 1)]);
}

#[test]
fn days_become_months_after_90_days_and_months_expire() {
    let march = FEBRUARY + 29;
    let mut world = world_on(march);
    world.run(1, pulls((1, 1), &[FEBRUARY, march - 1, march]));
    for (today, days, months) in [
        (FEBRUARY + 89, 3, &[][..]),
        (FEBRUARY + 90, 2, &[(FEBRUARY, 1)]),
        (march + 90, 0, &[(FEBRUARY, 2), (march, 1)]),
        (march + 90 + 730, 0, &[(FEBRUARY, 2), (march, 1)]),
        (march + 90 + 740, 0, &[(march, 1)]),
    ] {
        world.now_ms = today * DAY_MS;
        world.run(1, Command::Stats(StatsCommand::RollUp));
        assert_eq!((stored(&world, DAYS).len(), stored(&world, TAGS).len()), (days, days), "{today}");
        assert_eq!(stored(&world, MONTHS), months, "{today}");
    }
}

#[test]
fn a_size_has_one_value_per_day_and_a_bounded_history() {
    let mut world = world_on(FEBRUARY);
    let mut record = |day: u64, bytes| {
        world.now_ms = (FEBRUARY + day) * DAY_MS;
        let (kind, sizes) = (SizeKind::Quota, vec![("team".to_owned(), bytes)]);
        world.run(1, Command::Stats(StatsCommand::RecordSizes { kind, sizes }));
        read::<SizeHistory>(&world.state, Family::Sys, &stats::size_key(kind, "team")).unwrap()
    };
    for day in 0..100 {
        record(day, Some(day));
    }
    let history = record(99, Some(5)).unwrap();
    assert_eq!((history.len(), history[&(FEBRUARY + 10)], history[&(FEBRUARY + 99)]), (90, 10, 5));
    assert_eq!(record(99, None), None);
}

#[test]
fn the_commands_need_level_3_and_have_limits() {
    for command in [pulls((1, 1), &[0]), Command::Stats(StatsCommand::RollUp)] {
        let refusal = Refusal::LevelTooLow { required: 3, now: 2 };
        assert_eq!(World::at_level_2().run(1, command), Outcome::Refused(refusal));
    }
    let outcome = World::at_level_3().run(1, pulls((1, 1), &[0; STATS_PER_COMMAND + 1]));
    assert!(matches!(outcome, Outcome::Refused(Refusal::TooMany { .. })), "{outcome:?}");
    let place = ManifestPlace { repo: RepoId(u64::MAX), digest: Digest::of(Algorithm::Sha512, b"") };
    let counts = vec![((u64::MAX, place.repo, Some(tag(&"t".repeat(128)))), [u64::MAX; 3]); STATS_PER_COMMAND];
    let largest = report(vec![place; PULLS_PER_RECORD], CountBatch { id: (1, 1), counts });
    assert!(encode(&largest).len() + 1_024 < LOG_ENTRY_BYTES);
}

#[test]
fn a_restore_keeps_the_counts_and_forgets_the_batches_of_the_old_nodes() {
    let mut world = world_on(FEBRUARY);
    world.run(1, pulls((9, 9), &[FEBRUARY]));
    let mut writes = restored(&world.state, "new").unwrap().rows;
    writes.retain(|write| matches!(write, RowWrite::Delete(_, key) if key.starts_with(b"meta.stats.")));
    assert_eq!(writes, [RowWrite::Delete(Family::Sys, stats::batch_key(NodeId(1)))]);
}

/// Even the deletion of a missing row would change the digest of the replica, which the previous release computes too.
#[test]
fn the_removal_of_a_node_touches_its_batch_only_at_level_3() {
    for (mut world, expected) in [(World::at_level_2(), 0), (World::at_level_3(), 1)] {
        world.run(2, pulls((1, 1), &[0]));
        world.set_intent(2, MemberIntent::Removing);
        let command = Command::Membership(MembershipCommand::RemoveMember { node: NodeId(2) });
        let proposal = Proposal { key: world.next_key(1, &command), at_ms: world.now_ms, command };
        let (mut writes, outcome) = crate::apply(&world.state, world.index + 1, &proposal).unwrap();
        writes.rows.retain(|(RowWrite::Put(_, key, _) | RowWrite::Delete(_, key))| key.starts_with(b"meta.stats."));
        assert_eq!((outcome, writes.rows.len()), (Outcome::Done, expected));
    }
}
