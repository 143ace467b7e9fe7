//! Warnings about what protects the data: backups, residency, and decisions that a restore or a recovery has undone.

use super::warnings::{NamedNode, Warning};
use portolan_meta::decisions::{lacking, undone};
use portolan_meta::deletion::{downtime_wait, repos_below};
use portolan_meta::level::{DECISIONS, level};
use portolan_meta::policies::Policies;
use portolan_meta::policy::{Regions, RepoPrefix};
use portolan_meta::query;
use portolan_meta::recovery::{backups, recovery, uncompared};
use portolan_meta::row::{BackupRow, NodeRole, NodeRow};
use portolan_meta::view::{View, ViewError};

/// Number of undone decisions that each status checks. With more, it warns in any case.
const CHECKED_DECISIONS: usize = 64;

/// Age up to which a backup counts as recent: eight days, so that a weekly one may be late.
const RECENT_BACKUP_MS: u64 = 8 * 86_400_000;

pub(super) fn warnings(view: &dyn View, nodes: &[NodeRow], now_ms: u64) -> Result<Vec<Warning>, ViewError> {
    let mut found = Vec::new();
    let targets = backups(view)?;
    // A timer that starts the backups has no known interval. A service has one, and a warning of its own.
    let is_in_use = |row: &BackupRow| row.every_ms.is_some() || now_ms.saturating_sub(row.at_ms) <= RECENT_BACKUP_MS;
    if !targets.iter().any(is_in_use) && level(view)? >= DECISIONS && !query::catalog(view, None, 1)?.is_empty() {
        found.push(Warning::NoBackup);
    }
    for BackupRow { target, at_ms, every_ms } in targets {
        let missed = every_ms.filter(|every_ms| now_ms.saturating_sub(at_ms) / 2 > *every_ms);
        found.extend(missed.map(|every_ms| Warning::BackupOverdue { target, last_ms: at_ms, every_ms }));
    }
    if let Some(wait) = downtime_wait(view, now_ms)? {
        found.push(Warning::DeletionWaits { since_ms: wait.since_ms, until_ms: wait.wall_end_ms(view)? });
    }
    let rows = undone(view, CHECKED_DECISIONS)?;
    if rows.len() == CHECKED_DECISIONS || !lacking(view, &rows)?.is_empty() {
        found.push(Warning::DecisionsUndone);
    }
    found.extend(of_returned_members(view, nodes)?);
    let regions: Vec<&str> =
        nodes.iter().filter(|node| node.role == NodeRole::Full).map(|node| node.region.as_str()).collect();
    let outside = forbidden_prefixes(view, &regions)?.into_iter();
    found.extend(
        outside.map(|(prefix, regions)| Warning::OutsideRegions { prefix: prefix.as_str().to_owned(), regions }),
    );
    Ok(found)
}

/// Members that have returned after a recovery with metadata that nobody has compared with the cluster.
fn of_returned_members(view: &dyn View, nodes: &[NodeRow]) -> Result<Vec<Warning>, ViewError> {
    let awaited = recovery(view)?.map(|row| row.awaited).unwrap_or_default();
    let returned = uncompared(view)?.into_iter().filter(|folder| !awaited.contains(&folder.node));

    let warnings = returned.filter_map(|folder| {
        let row = nodes.iter().find(|row| row.id == folder.node)?;
        let node = NamedNode { name: row.name.clone(), address: row.peer.clone() };
        Some(Warning::RecoveryUncompared { node, epoch: folder.epoch })
    });
    Ok(warnings.collect())
}

/// Returns the prefixes with repositories that none of these regions may store, each with its permitted regions.
///
/// # Errors
/// The state cannot be read.
pub fn forbidden_prefixes(view: &dyn View, regions: &[&str]) -> Result<Vec<(RepoPrefix, Vec<String>)>, ViewError> {
    let mut found = Vec::new();
    for (prefix, row) in Policies::read(view)?.iter() {
        if let Some(Regions::NeverOutside(permitted)) = &row.regions
            && !regions.iter().any(|region| permitted.contains(*region))
            && !repos_below(view, prefix, None, 1)?.is_empty()
        {
            found.push((prefix.clone(), permitted.iter().cloned().collect()));
        }
    }
    Ok(found)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{Regions, RepoPrefix, query, warnings};
    use portolan_meta::codec::encode;
    use portolan_meta::command::{Command, RecoveryCommand};
    use portolan_meta::family::Family;
    use portolan_meta::id::NodeId;
    use portolan_meta::key;
    use portolan_meta::policy::PolicyRow;
    use portolan_meta::recovery::UNCOMPARED;
    use portolan_meta::row::GivenUpFolder;
    use portolan_registry_deletion::lifecycle::usage::fixtures::{DAY, TestRegistry};

    fn names(registry: &TestRegistry, after_ms: u64) -> Vec<&'static str> {
        // A running cluster commits its time, so these days are no downtime.
        let now_ms = registry.now_ms + after_ms;
        let mut state = registry.state.clone();
        state.put(Family::Sys, key::CLOCK.to_vec(), now_ms.to_be_bytes().to_vec());

        let found = warnings(&state, &query::nodes(&state).unwrap(), now_ms);
        found.unwrap().iter().map(|warning| warning.kind().0).collect()
    }

    #[test]
    fn each_target_is_overdue_after_two_intervals_until_it_is_retired() {
        let mut registry = TestRegistry::new();
        assert!(names(&registry, 0).is_empty());
        registry.push("app", "image", &[], &["v1"]);
        assert_eq!(names(&registry, 0), ["no_backup"]);
        for (target, every_ms) in [("daily", Some(DAY)), ("weekly", Some(7 * DAY)), ("once", None)] {
            registry.run(Command::Recovery(RecoveryCommand::RecordBackup { target: target.to_owned(), every_ms }));
        }
        assert!(names(&registry, 2 * DAY).is_empty());
        assert_eq!(names(&registry, 2 * DAY + 2), ["backup_overdue"]);
        registry.run(Command::Recovery(RecoveryCommand::EndBackups { target: "daily".to_owned() }));
        assert!(names(&registry, 3 * DAY).is_empty());
    }

    #[test]
    fn backups_from_a_timer_are_missed_after_eight_days() {
        let mut registry = TestRegistry::new();
        registry.push("app", "image", &[], &["v1"]);
        registry.run(Command::Recovery(RecoveryCommand::RecordBackup { target: "nightly".to_owned(), every_ms: None }));

        assert!(names(&registry, 7 * DAY).is_empty());
        assert_eq!(names(&registry, 9 * DAY), ["no_backup"]);
    }

    #[test]
    fn images_without_a_node_in_their_regions_are_reported() {
        let mut registry = TestRegistry::new();
        registry.push("legal/app", "image", &[("layer", 1)], &["v1"]);
        for (prefix, region, is_reported) in [("unused", "us", false), ("legal", "eu", false), ("legal", "us", true)] {
            let policy =
                PolicyRow { regions: Some(Regions::NeverOutside([region.to_owned()].into())), ..PolicyRow::default() };
            registry.run(Command::SetPolicy { prefix: RepoPrefix::parse(prefix).unwrap(), policy });
            assert_eq!(names(&registry, 0).contains(&"outside_regions"), is_reported, "{prefix} {region}");
        }
    }

    #[test]
    fn a_returned_member_is_reported_until_its_folder_is_compared() {
        let mut registry = TestRegistry::new();
        let folder = GivenUpFolder { node: NodeId(1), epoch: 8 };
        registry.state.put(Family::Sys, UNCOMPARED.to_vec(), encode(&vec![folder]));
        assert_eq!(names(&registry, 0), ["recovery_uncompared"]);

        registry.run(Command::Recovery(RecoveryCommand::RecordComparison(folder)));
        assert!(names(&registry, 0).is_empty());
    }
}
