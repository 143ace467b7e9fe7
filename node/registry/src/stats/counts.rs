//! Sums the counts. The state has no totals: each sum is made of the rows of the repositories that the client may read.

use super::report::{RegionTrend, StatsEntry, StatsGrouping, StatsReport, StatsSelection, TrendReport, may_read};
use portolan_meta::codec::decode;
use portolan_meta::deletion::{all_repos_below, repos_below};
use portolan_meta::family::Family;
use portolan_meta::id::RepoId;
use portolan_meta::scan::DAY_MS;
use portolan_meta::stats::{self, CountsRow, DAYS, KEPT_DAYS, MONTHS, TAGS, UseCounts, counts_key};
use portolan_meta::view::{View, ViewError};
use portolan_oci::RepoName;
use portolan_registry_base::error::RegistryError;
use portolan_units::time::rfc3339;
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

/// Maximum number of rows per read.
const PAGE: usize = 1_024;
/// Maximum number of tags in the memory of one report.
const MAX_TAGS: usize = 500_000;

type SelectedRepos = BTreeMap<RepoId, RepoName>;

pub(super) fn grouped(
    view: &dyn View,
    wanted: &StatsSelection,
    today: u64,
    by: StatsGrouping,
    n: usize,
) -> Result<StatsReport, RegistryError> {
    let (repos, mut groups) = (select(view, wanted)?, HashMap::new());
    let months = (wanted.since + KEPT_DAYS <= today).then(|| (MONTHS, stats::month_of(wanted.since), "2026-12".len()));
    for (table, since, length) in months.into_iter().chain([(DAYS, wanted.since, "2026-12-24".len())]) {
        let mut dates = BTreeMap::new();
        for_each_row(view, table, since, &repos, |day, repo, _, row| {
            for (region, counts) in &row {
                let key = match by {
                    StatsGrouping::Repo | StatsGrouping::Tag => repo.as_str(),
                    StatsGrouping::Region => region,
                    StatsGrouping::Day => &dates.entry(day).or_insert_with(|| date(day))[..length],
                };
                match groups.get_mut(key) {
                    Some(total) => stats::add(total, counts),
                    None => groups.extend([(key.to_owned(), *counts)]),
                }
            }
            Ok(())
        })?;
    }
    if by == StatsGrouping::Tag {
        split_off_tags(view, wanted.since.max((today + 1).saturating_sub(KEPT_DAYS)), &repos, &mut groups)?;
    }
    let used = groups.into_iter().filter(|(_, counts)| *counts != [0; 3]);
    let mut rows: Vec<_> = used.map(|(key, [pulls, pushes, bytes])| StatsEntry { key, pulls, pushes, bytes }).collect();
    let rank = |row: &StatsEntry| (by != StatsGrouping::Day).then_some(Reverse(row.pulls));
    rows.sort_unstable_by(|one, other| (rank(one), &one.key).cmp(&(rank(other), &other.key)));
    let truncated = rows.len() > n;
    rows.truncate(n);
    Ok(StatsReport { rows, truncated })
}

/// Moves the counts of each tag out of the group of its repository.
fn split_off_tags(
    view: &dyn View,
    since: u64,
    repos: &SelectedRepos,
    groups: &mut HashMap<String, UseCounts>,
) -> Result<(), RegistryError> {
    for_each_row(view, TAGS, since, repos, |_, repo, tag, row| {
        for counts in row.values() {
            stats::add(groups.entry(format!("{repo}:{}", String::from_utf8_lossy(tag))).or_default(), counts);
            for (rest, count) in groups.get_mut(repo.as_str()).into_iter().flatten().zip(counts) {
                *rest = rest.saturating_sub(*count);
            }
        }
        if groups.len() > repos.len() + MAX_TAGS {
            return Err(RegistryError::TooMany { what: "tags in the selected days".to_owned(), limit: MAX_TAGS });
        }
        Ok(())
    })
}

pub(super) fn trend(view: &dyn View, wanted: &StatsSelection, today: u64) -> Result<TrendReport, RegistryError> {
    let since = wanted.since.max((today + 1).saturating_sub(KEPT_DAYS));
    let (days, mut regions): (Vec<_>, _) = ((since..=today).map(date).collect(), BTreeMap::new());
    for_each_row(view, DAYS, since, &select(view, wanted)?, |day, _, _, row| {
        for (region, [pulls, ..]) in row.into_iter().filter(|(_, counts)| counts[0] > 0 && day <= today) {
            regions.entry(region).or_insert_with(|| vec![0; days.len()])[(day - since) as usize] += pulls;
        }
        Ok(())
    })?;
    Ok(TrendReport {
        days,
        regions: regions.into_iter().map(|(region, pulls)| RegionTrend { region, pulls }).collect(),
    })
}

fn select(view: &dyn View, wanted: &StatsSelection) -> Result<SelectedRepos, ViewError> {
    let StatsSelection { prefix, is_exact, readable, .. } = wanted;
    let below =
        if *is_exact { repos_below(view, prefix, None, 1) } else { all_repos_below(view, prefix, None).collect() };
    let is_selected = |name: &str| (!is_exact || name == prefix.as_str()) && may_read(readable, name);
    Ok(below?.into_iter().filter(|(name, _)| is_selected(name.as_str())).map(|(name, row)| (row.id, name)).collect())
}

/// Visits the rows of some repositories from a day on, with their day, repository and tag. After a page that ends among
/// the rows of others it seeks, so a small selection costs little in a large registry.
fn for_each_row(
    view: &dyn View,
    table: &[u8],
    since: u64,
    repos: &SelectedRepos,
    mut visit: impl FnMut(u64, &RepoName, &[u8], CountsRow) -> Result<(), RegistryError>,
) -> Result<(), RegistryError> {
    let Some(first) = repos.keys().next() else { return Ok(()) };
    // Ids are log indices, so none is 0. `~` follows all characters of tags.
    let before = |day, repo: &RepoId| counts_key(table, day, RepoId(repo.0.saturating_sub(1)), "~");
    let (mut after, limit) = (before(since, first), repos.len().clamp(16, PAGE));
    loop {
        let page = view.scan(Family::Sys, table, Some(&after), limit)?;
        for (key, value) in &page {
            let (day, repo, tag) = stats::split_counts_key(table, key)?;
            if let Some(name) = repos.get(&repo) {
                visit(day, name, tag, decode(Family::Sys, key, value)?)?;
            }
        }
        let Some((last, _)) = page.get(limit - 1) else { return Ok(()) };
        let (day, repo, _) = stats::split_counts_key(table, last)?;
        let next = repos.range(repo..).next().map_or_else(|| before(day + 1, first), |(next, _)| before(day, next));
        after = next.max(last.to_vec());
    }
}

pub(super) fn date(day: u64) -> String {
    rfc3339(day.saturating_mul(DAY_MS))[.."2026-12-24".len()].to_owned()
}
