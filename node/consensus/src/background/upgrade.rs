//! End of an upgrade: the committed level rises once every node runs software that supports the next one.
//!
//! Until then the previous version can be started again on any node. Afterwards it is refused.

use crate::group::RaftGroup;
use crate::reports::ping_reports::PingReports;
use crate::requests::propose::Proposer;
use parking_lot::Mutex;
use portolan_meta::command::Command;
use portolan_meta::id::NodeId;
use portolan_meta::level::{NEWEST, level};
use portolan_meta::query;
use portolan_meta::row::{NodeRow, NodeState};
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Interval of the checks whether all nodes have applied a new level.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Result of a finished upgrade.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpgradeResult {
    /// The committed level.
    pub level: u32,
    /// Whether it was already committed before the call.
    pub already: bool,
    /// Nodes that have not confirmed the level yet. The previous version must not be started on them.
    pub unconfirmed: Vec<NodeId>,
}

/// Why an upgrade cannot be finished.
#[derive(Debug, thiserror::Error)]
pub enum UpgradeError {
    /// Some nodes do not support the next level, or do not answer. The message omits them, because clients show each of
    /// them on its own line.
    #[error("cannot finish the upgrade yet")]
    Blocked(Vec<IncompatibleNode>),
    /// No majority confirmed the new level before the deadline. Retrying is safe.
    #[error("no majority of the voters confirmed the end of the upgrade; retrying is safe")]
    Unavailable,
    /// The state cannot be read.
    #[error("cannot read the state: {0}")]
    State(String),
}

/// A node that blocks the next level.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IncompatibleNode {
    /// Its name.
    pub node: String,
    /// The version that it runs; `None` if it does not answer.
    pub version: Option<String>,
}

impl fmt::Display for IncompatibleNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.version {
            Some(version) => write!(f, "{} runs version {version}: upgrade it first", self.node),
            None => write!(f, "{} does not answer: start it with the new version", self.node),
        }
    }
}

/// Software of a node, as the node reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct NodeSoftware {
    version: String,
    newest_level: u32,
}

/// Measures for how long all nodes that answer have supported the next level without a change of version.
#[derive(Default)]
pub(crate) struct StableVersions {
    since: Mutex<Option<(Instant, BTreeMap<NodeId, String>)>>,
}

impl StableVersions {
    /// Records the versions of the nodes that answer (`None` if one of them does not support the next level), and
    /// returns for how long they have not changed. A node that is silent for a while, as during a restart, changes
    /// nothing if it returns with the same version.
    fn observe(&self, now: Instant, answering: Option<BTreeMap<NodeId, String>>) -> Duration {
        let mut since = self.since.lock();
        let Some(versions) = answering else {
            *since = None;
            return Duration::ZERO;
        };
        let (start, known) = since.get_or_insert_with(|| (now, BTreeMap::new()));
        if versions.iter().any(|(node, version)| known.get(node) != Some(version)) {
            *start = now;
            known.extend(versions);
        }
        now.duration_since(*start)
    }

    /// Returns for how long the versions have not changed; `None` while a node does not support the next level.
    pub(crate) fn stable_for(&self, now: Instant) -> Option<Duration> {
        self.since.lock().as_ref().map(|(start, _)| now.duration_since(*start))
    }
}

pub(crate) struct Upgrader<'a> {
    pub(crate) group: &'a RaftGroup,
    pub(crate) reports: &'a PingReports,
    pub(crate) proposer: &'a Proposer,
    pub(crate) version: &'a str,
}

impl Upgrader<'_> {
    /// Returns the committed level, and the nodes that block the newest one.
    pub(crate) fn status(&self) -> Result<(u32, Vec<IncompatibleNode>), UpgradeError> {
        let (now, rows) = (self.level()?, self.rows()?);
        Ok((now, if now < NEWEST { self.incompatible_nodes(&rows) } else { Vec::new() }))
    }

    /// Nodes that are out do not block a level, because they may never return. If one does, it is refused, and learns
    /// which version to install.
    ///
    /// A node that supports only a level in between blocks that one too, so that a refused upgrade changes nothing.
    fn incompatible_nodes(&self, rows: &[NodeRow]) -> Vec<IncompatibleNode> {
        incompatible_nodes(rows.iter().filter(|row| row.state != NodeState::Out), NEWEST, |row| self.software(row))
    }

    /// Raises the level step by step, and waits until the nodes that answer have applied it.
    pub(crate) async fn finish(&self, deadline: Instant) -> Result<UpgradeResult, UpgradeError> {
        let before = self.level()?;
        let mut now = before;
        while now < NEWEST {
            let blockers = self.incompatible_nodes(&self.rows()?);
            if !blockers.is_empty() {
                return Err(UpgradeError::Blocked(blockers));
            }
            self.raise(now + 1, deadline).await?;
            now = self.level()?;
        }
        Ok(UpgradeResult { level: now, already: now == before, unconfirmed: self.wait_confirmed(deadline).await? })
    }

    /// On the leader, raises the level once all nodes have supported the next one for `upgrade_after_ms`.
    pub(crate) async fn finish_when_stable(&self, stable_versions: &StableVersions) -> Result<(), UpgradeError> {
        let (now, rows) = (self.level()?, self.rows()?);
        if now >= NEWEST {
            return Ok(());
        }
        let blockers = self.incompatible_nodes(&rows);
        let is_any_incompatible = blockers.iter().any(|blocker| blocker.version.is_some());
        let versions = || rows.iter().filter_map(|row| Some((row.id, self.software(row)?.version))).collect();
        let stable_for = stable_versions.observe(Instant::now(), (!is_any_incompatible).then(versions));
        let after = Duration::from_millis(self.group.config.upgrade_after_ms);
        if !blockers.is_empty() || stable_for < after || !self.group.leads() {
            return Ok(());
        }
        let deadline = Instant::now() + Duration::from_millis(self.group.config.forwarded_timeout_ms);
        self.raise(now + 1, deadline).await?;
        tracing::info!(level = now + 1, "finished the upgrade of the cluster: all nodes support the new level");
        Ok(())
    }

    async fn raise(&self, level: u32, deadline: Instant) -> Result<(), UpgradeError> {
        let raised = self.proposer.propose(Command::RaiseLevel { level }, deadline).await;
        raised.map(|_| ()).map_err(|_| UpgradeError::Unavailable)
    }

    /// Returns the nodes that have not confirmed the committed level.
    pub(crate) fn unconfirmed(&self) -> Result<Vec<NodeRow>, UpgradeError> {
        let level = self.level()?;
        let is_unconfirmed = |row: &NodeRow| {
            if row.id == self.group.node {
                return self.reports.fenced_level() < level;
            }
            let levels = self.reports.last_reply(row.id).and_then(|seen| seen.reply.levels);
            levels.is_none_or(|levels| levels.applied < level)
        };
        Ok(self.rows()?.into_iter().filter(is_unconfirmed).collect())
    }

    /// Waits until the nodes that answer have confirmed the committed level. Returns the nodes that have not.
    async fn wait_confirmed(&self, deadline: Instant) -> Result<Vec<NodeId>, UpgradeError> {
        loop {
            let unconfirmed = self.unconfirmed()?;
            let is_any_reachable = unconfirmed.iter().any(|row| self.software(row).is_some());
            if !is_any_reachable || Instant::now() + CHECK_INTERVAL >= deadline {
                return Ok(unconfirmed.iter().map(|row| row.id).collect());
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Returns the software of a node; `None` if it does not answer.
    fn software(&self, row: &NodeRow) -> Option<NodeSoftware> {
        if row.id == self.group.node {
            return Some(NodeSoftware { version: self.version.to_owned(), newest_level: NEWEST });
        }
        let seen =
            self.reports.last_reply(row.id).filter(|seen| seen.at.elapsed() <= self.group.config.silent_after())?;
        // The first release supports level 1, but does not report it.
        let newest_level = seen.reply.levels.map_or(1, |levels| levels.newest);
        Some(NodeSoftware { version: seen.reply.version, newest_level })
    }

    fn level(&self) -> Result<u32, UpgradeError> {
        self.group.state.read(level).map_err(|error| UpgradeError::State(error.to_string()))
    }

    fn rows(&self) -> Result<Vec<NodeRow>, UpgradeError> {
        self.group.state.read(query::nodes).map_err(|error| UpgradeError::State(error.to_string()))
    }
}

fn incompatible_nodes<'a>(
    rows: impl IntoIterator<Item = &'a NodeRow>,
    level: u32,
    software: impl Fn(&NodeRow) -> Option<NodeSoftware>,
) -> Vec<IncompatibleNode> {
    let blocker = |row: &NodeRow| match software(row) {
        Some(software) if software.newest_level >= level => None,
        software => {
            Some(IncompatibleNode { node: row.name.clone(), version: software.map(|software| software.version) })
        }
    };
    rows.into_iter().filter_map(blocker).collect()
}

#[cfg(test)]
mod tests {
    use super::{Duration, Instant, NodeId, StableVersions};

    #[test]
    fn versions_are_stable_since_their_last_change() {
        let (stable_versions, start, hour) = (StableVersions::default(), Instant::now(), Duration::from_secs(3_600));
        let run = |versions: &[(u64, &str)]| {
            Some(versions.iter().map(|(node, version)| (NodeId(*node), (*version).to_owned())).collect())
        };
        let observations = [
            (0, run(&[(1, "2")]), Duration::ZERO, "at first"),
            (1, run(&[(1, "2")]), hour, "the same version"),
            (1, run(&[(1, "3")]), Duration::ZERO, "another version"),
            (2, None, Duration::ZERO, "a node that cannot follow"),
            (2, run(&[(1, "3")]), Duration::ZERO, "from now on"),
            (4, run(&[(1, "3")]), 2 * hour, "the same version"),
            (5, run(&[(1, "3"), (2, "3")]), Duration::ZERO, "a node that was not known"),
            (6, run(&[(1, "3")]), hour, "the node does not answer"),
            (7, run(&[(1, "3"), (2, "3")]), 2 * hour, "the node answers again"),
            (8, run(&[(1, "3"), (2, "4")]), Duration::ZERO, "the node answers with another version"),
        ];
        for (hours, versions, stable_for, case) in observations {
            assert_eq!(stable_versions.observe(start + hour * hours, versions), stable_for, "{case}");
        }
    }
}
