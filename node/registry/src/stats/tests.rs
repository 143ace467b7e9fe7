#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

use super::counts::{date, grouped, trend};
use super::report::{StatsGrouping, StatsSelection};
use super::sizes::{full_in_days, largest};
use super::upkeep::changes;
use portolan_meta::command::{Command, DeletionCommand};
use portolan_meta::policy::RepoPrefix;
use portolan_meta::query;
use portolan_meta::scan::DAY_MS;
use portolan_meta::stats::{CountBatch, SizeKind, StatsCommand, month_of};
use portolan_registry_access::access::Readable;
use portolan_registry_deletion::lifecycle::fixtures::TestRegistry;

/// 2030-01-01.
const TODAY: u64 = 21_915;

/// Each repository has one pull of `v1` today, one two days ago, and one 100 days ago.
fn pulled(repos: impl Iterator<Item = String>) -> TestRegistry {
    let mut registry = TestRegistry::new();
    registry.now_ms = TODAY * DAY_MS;
    for (number, name) in (1..).zip(repos) {
        registry.push(&name, "image", &[], &["v1"]);
        let repo = query::repo(&registry.state, &name.parse().unwrap()).unwrap().unwrap().id;
        let counts = [0, 2, 100].map(|age| ((TODAY - age, repo, "v1".parse().ok()), [1, 0, 0])).into();
        let counts = Some(CountBatch { id: (1, number), counts });
        let report = DeletionCommand::RecordPulls { pulled: Vec::new(), pushed: Vec::new(), reported_ms: 0, counts };
        registry.run(Command::Deletion(Box::new(report)));
    }
    registry.run(Command::Stats(StatsCommand::RollUp));
    registry
}

fn last_days(days: u64, prefix: &str) -> StatsSelection {
    let prefix = RepoPrefix::parse(prefix).unwrap();
    StatsSelection { prefix, is_exact: false, readable: Readable::All, since: TODAY + 1 - days }
}

#[test]
fn a_report_has_the_selected_repositories_days_and_months() {
    let registry = pulled(["a", "a/b", "a-b", "c/d"].map(str::to_owned).into_iter());
    let exact = |prefix| StatsSelection { is_exact: true, ..last_days(365, prefix) };
    for (wanted, by, expected) in [
        (last_days(2, "a"), StatsGrouping::Repo, "a=1 a/b=1"),
        (last_days(90, ""), StatsGrouping::Day, "2029-12-30=4 2030-01-01=4"),
        (last_days(101, "a"), StatsGrouping::Day, "2029-09=2 2029-12-30=2 2030-01-01=2"),
        (exact("a"), StatsGrouping::Tag, "a:v1=2 a=1"),
        (exact("c"), StatsGrouping::Repo, ""),
    ] {
        let rows = grouped(&registry.state, &wanted, TODAY, by, 10).unwrap().rows;
        let rows: Vec<_> = rows.iter().map(|row| format!("{}={}", row.key, row.pulls)).collect();
        assert_eq!(rows.join(" "), expected, "{wanted:?}");
    }
}

#[test]
fn seeking_past_other_repositories_misses_no_row() {
    let registry = pulled((0..120).map(|number| format!("team{}/app{number}", number % 40)));
    for team in 0..40 {
        let wanted = last_days(3, &format!("team{team}"));
        assert_eq!(trend(&registry.state, &wanted, TODAY).unwrap().regions[0].pulls, [3, 0, 3]);
        let tags = grouped(&registry.state, &wanted, TODAY, StatsGrouping::Tag, 10).unwrap().rows;
        assert_eq!(tags.iter().map(|row| (row.key.ends_with(":v1"), row.pulls)).collect::<Vec<_>>(), [(true, 2); 3]);
    }
    assert_eq!(trend(&registry.state, &last_days(3, ""), TODAY).unwrap().regions[0].pulls, [120, 0, 120]);
}

#[test]
fn months_follow_the_calendar() {
    for day in 0..50_000 {
        assert_eq!(date(month_of(day)), format!("{}01", &date(day)[..8]));
    }
}

#[test]
fn only_changed_sizes_are_written_and_each_day_has_a_value() {
    let mut registry = TestRegistry::new();
    for (age, sizes, expected) in [(3, &[("a", 5), ("gone", 9)][..], 1), (1, &[("a", 7)], 1), (0, &[("a", 7)], 0)] {
        registry.now_ms = (TODAY - age) * DAY_MS;
        let sizes = sizes.iter().map(|(name, bytes)| ((*name).to_owned(), *bytes)).collect();
        let commands = changes(&registry.state, SizeKind::Repository, sizes).unwrap();
        assert_eq!(commands.len(), expected);
        commands.into_iter().for_each(|command| registry.run(Command::Stats(command)));
    }
    let repos = largest(&registry.state, &Readable::All, TODAY, 10).unwrap();
    assert_eq!(repos.into_iter().map(|repo| repo.daily_bytes).collect::<Vec<_>>(), [[5, 5, 7, 7]]);
}

#[test]
fn the_estimate_continues_the_growth_of_30_days() {
    let after_an_import = [&[0][..], &[40; 30], &[70]].concat();
    for (sizes, expected) in [
        (&[][..], None),
        (&[50], None),
        (&[50, 50], None),
        (&[60, 50], None),
        (&[100], Some(0)),
        (&[0, 99], Some(1)),
        (&[10, 10, 30], Some(7)),
        (&after_an_import, Some(30)),
    ] {
        assert_eq!(full_in_days(sizes, 100), expected, "{sizes:?}");
    }
}
