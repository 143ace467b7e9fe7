//! Maintenance of manifests by the leader, in bounded steps. It adds edges to layers that the first release did not
//! protect and to layers that arrived after their manifest, and removes the remains of abandoned pushes and of deleted
//! large manifests. Its progress is part of the state, so that another leader can continue.

use crate::push::{ManifestEntries, accepts_large_manifests};
use portolan_consensus::Consensus;
use portolan_meta::command::{Command, MissingEdges};
use portolan_meta::continuation::next_continuation;
use portolan_meta::family::Family;
use portolan_meta::key;
use portolan_meta::limits::{MANIFEST_CHILDREN, REPAIRED_MANIFESTS};
use portolan_meta::manifest_tree;
use portolan_meta::outcome::Outcome;
use portolan_meta::query;
use portolan_meta::row::{ChildKind, ManifestPlace};
use portolan_meta::view::{View, ViewError};
use portolan_oci::manifest;
use portolan_registry_base::config::ms;
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::state::{StateServices, StateWriter, refused};
use portolan_registry_base::tasks::{outcome, unless_leaderless};
use portolan_workers::WorkerSet;
use std::sync::Arc;
use std::time::Duration;

/// Maximum pause between two checks for work.
const PAUSE: Duration = Duration::from_secs(5);

/// Number of manifests per read.
const PAGE: usize = 64;

/// Number of manifests without missing edges after which the progress of the repair is committed.
const MANIFESTS_PER_COMMIT: usize = 1 << 14;

/// Maintains the manifests while this node is the leader.
#[derive(Clone)]
pub struct ManifestMaintenance {
    consensus: Arc<Consensus>,
    writer: StateWriter,
    pause: Duration,
}

impl ManifestMaintenance {
    /// `sweep_interval_ms`: pause between two checks for work, up to [`PAUSE`].
    pub fn new(consensus: Arc<Consensus>, state: &StateServices, sweep_interval_ms: u64) -> Self {
        Self { consensus, writer: state.writer.clone(), pause: PAUSE.min(ms(sweep_interval_ms.max(1))) }
    }

    pub fn start(self, workers: &WorkerSet) {
        workers.controller("manifests", Duration::ZERO, move || self.clone().work());
    }

    /// Takes a step if this node is the leader. Returns the pause until the next one.
    async fn work(self) -> Result<Duration, RegistryError> {
        let had_work = self.consensus.status().is_leader() && unless_leaderless(self.step().await)?;
        Ok(if had_work { Duration::ZERO } else { self.pause })
    }

    /// Returns whether there was work.
    async fn step(&self) -> Result<bool, RegistryError> {
        let view = self.consensus.local();
        let next = outcome(tokio::task::spawn_blocking(move || view.read(next_step))).await??;
        let Some(command) = next else { return Ok(false) };
        match self.writer.propose(command).await? {
            Outcome::Done | Outcome::MoreToDo => Ok(true),
            Outcome::Refused(refusal) => Err(refused(refusal)),
            _ => Err(RegistryError::Outcome("a manifest maintenance command")),
        }
    }
}

fn next_step(view: &dyn View) -> Result<Option<Command>, ViewError> {
    if !accepts_large_manifests(view)? {
        return Ok(None);
    }
    if let Some(manifest) = abandoned(view)? {
        return Ok(Some(Command::SweepManifest { manifest }));
    }
    if let Some((repo, digest)) = manifest_tree::next_awaited_blob(view)?
        && let Some(repo) = query::repo_name(view, repo)?
    {
        // The repository shows the blob already. The command adds edges from the next manifests that await it.
        return Ok(Some(Command::MountBlob { repo: repo.clone(), from: repo, digest, pin_ms: 0 }));
    }
    if next_continuation(view)?.is_some() {
        return Ok(Some(Command::ContinueWork));
    }
    next_repair(view)
}

/// An incomplete manifest whose push or deletion did not continue in time.
fn abandoned(view: &dyn View) -> Result<Option<ManifestPlace>, ViewError> {
    let now = query::clock_ms(view)?;
    let mut after = None;
    loop {
        let page = manifest_tree::partial_manifests(view, after.as_ref(), PAGE)?;
        if let Some((place, _)) = page.iter().find(|(_, row)| row.until_ms <= now) {
            return Ok(Some(*place));
        }
        after = page.last().map(|(place, _)| *place);
        if page.len() < PAGE {
            return Ok(None);
        }
    }
}

/// The next step of [`Command::RepairEdges`]; `None` once all manifests have their edges.
fn next_repair(view: &dyn View) -> Result<Option<Command>, ViewError> {
    let from = manifest_tree::edge_repair(view)?;
    if from.is_done {
        return Ok(None);
    }
    let (mut to, mut found, mut children, mut checked) = (from, Vec::new(), 0, 0);
    while found.is_empty() && checked < MANIFESTS_PER_COMMIT {
        let page = manifest_tree::manifests_after(view, to.after.as_ref(), PAGE)?;
        to.is_done = page.len() < PAGE;
        for (place, _) in page {
            for missing in missing_edges(view, place)? {
                children += missing.children.len();
                if children > MANIFEST_CHILDREN || found.len() == REPAIRED_MANIFESTS {
                    // The next step begins with this manifest.
                    to.is_done = false;
                    return Ok(Some(Command::RepairEdges { from, to, found }));
                }
                found.push(missing);
            }
            to.after = Some(place);
            checked += 1;
        }
        if to.is_done {
            break;
        }
    }
    Ok(Some(Command::RepairEdges { from, to, found }))
}

/// The layers of a manifest that need not be pushed, and for which it has neither an edge nor a row that awaits them.
fn missing_edges(view: &dyn View, manifest: ManifestPlace) -> Result<Vec<MissingEdges>, ViewError> {
    let ManifestPlace { repo, digest } = manifest;
    let Some(stored) = query::manifest_in(view, repo, &digest)? else { return Ok(Vec::new()) };
    // The registry has never accepted a manifest that does not parse.
    let Ok(parsed) = manifest::parse(Some(&stored.row.media_type), &stored.bytes) else { return Ok(Vec::new()) };
    let mut missing: Vec<MissingEdges> = Vec::new();
    for (group, child) in ManifestEntries::of(&parsed).optional() {
        let edge = key::edge(ChildKind::Blob, &child.digest, repo, &digest);
        let awaited = key::awaited(&child.digest, repo, &digest);
        if view.get(Family::Edges, &edge)?.is_some() || view.get(Family::Edges, &awaited)?.is_some() {
            continue;
        }
        match missing.last_mut().filter(|last| last.group == group) {
            Some(last) => last.children.push(child),
            None => missing.push(MissingEdges { manifest, group, children: vec![child] }),
        }
    }
    Ok(missing)
}
