//! Carries the protective decisions of the latest stored state into an earlier one. Everything here blocks.

use crate::commands::backup::error::BackupError;
use portolan_consensus::{ReplayEnd, replay};
use portolan_meta::codec::{encode, encode_proposal};
use portolan_meta::command::{Command, DeletionCommand, Proposal, ProposalKey, RecoveryCommand};
use portolan_meta::decisions::{LostDecision, Remedy, inferred, lacking, lacks, unknown};
use portolan_meta::deletion::stored_manifest;
use portolan_meta::family::Family;
use portolan_meta::id::NodeId;
use portolan_meta::key;
use portolan_meta::level::{FLEETS, level};
use portolan_meta::manifest_tree::for_each_group;
use portolan_meta::outcome::{DeletionProgress, Outcome};
use portolan_meta::row::{Decision, DecisionRow, ManifestPlace};
use portolan_meta::site::{HubCommand, ITEMS_PER_CHANGE};
use portolan_meta::view::{RowWrite, View, ViewError, Writes};
use portolan_oci::{Digest, RepoName};
use portolan_registry::{DecisionReport, repeat_order};
use portolan_store::StateDatabase;
use std::collections::BTreeSet;

/// What happens to the decisions.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum DecisionChoice {
    Keep,
    Undo,
}

/// Returns the decisions of `later` that `earlier` lacks. `is_unrecorded`: `earlier` is from before their record.
pub(super) fn find_lost(
    earlier: &dyn View,
    later: &dyn View,
    end: ReplayEnd,
    is_unrecorded: bool,
) -> Result<Vec<LostDecision>, ViewError> {
    let mut rows = unknown(earlier, later)?;
    if is_unrecorded {
        let recorded: BTreeSet<_> = rows.iter().map(|row| row.decision.key(&[])).collect();
        let others = inferred(earlier, later)?.into_iter().filter(|decision| !recorded.contains(&decision.key(&[])));
        rows.extend(others.map(|decision| DecisionRow { decision, index: end.index, at_ms: end.at_ms }));
    }
    rows.retain(|row| !row.decision.is_about_nodes());
    rows.sort_by_key(|row| repeat_order(&row.decision));
    lacking(earlier, &rows)
}

/// A state that no node uses yet.
pub(super) struct OfflineState<'a> {
    pub(super) state: &'a StateDatabase,
    pub(super) end: ReplayEnd,
}

impl OfflineState<'_> {
    /// Repeats the decisions unless the operator undoes them, and stores the remaining ones for the status of the cluster.
    pub(super) fn settle(
        &mut self,
        lost: &[LostDecision],
        choice: DecisionChoice,
    ) -> Result<Vec<DecisionReport>, BackupError> {
        let mut reports: Vec<DecisionReport> = lost.iter().map(DecisionReport::from).collect();
        if choice == DecisionChoice::Keep {
            self.repeat(lost)?;
        }

        let mut writes = Writes::default();
        for (LostDecision { row, .. }, report) in lost.iter().zip(&mut reports) {
            report.repeated = self.state.read(|view| lacks(view, row))?.is_none();
            if !report.repeated {
                // Each change in the new cluster is a later one, however long the old cluster has continued.
                let row = DecisionRow { index: self.end.index, ..row.clone() };
                writes.rows.push(RowWrite::Put(Family::Sys, row.decision.key(key::UNDONE), encode(&row)));
            }
        }
        self.state.write(&writes, &[])?;
        Ok(reports)
    }

    fn repeat(&mut self, lost: &[LostDecision]) -> Result<(), BackupError> {
        let mut repos = BTreeSet::new();
        for LostDecision { row, remedy, .. } in lost {
            if let Remedy::Purge { repo, place, holds } = remedy {
                let frees_space = matches!(row.decision, Decision::Purge { frees_space: true, .. });
                self.purge(repo, *place, holds, frees_space)?;
                repos.insert(place.repo);
            } else {
                let row = DecisionRow { index: self.end.index + 1, ..row.clone() };
                self.apply(&Command::Recovery(RecoveryCommand::RepeatDecision(Box::new(row))))?;
            }
        }
        // The tables still have the bytes of deleted rows. This state has no checkpoint yet.
        let _ =
            self.state.erase_deleted(&repos.into_iter().flat_map(key::deletion::manifest_contents).collect::<Vec<_>>());
        Ok(())
    }

    /// Removes a manifest, and the blobs that only it needs. Its platforms and referrers are decisions of their own.
    fn purge(
        &mut self,
        repo: &RepoName,
        place: ManifestPlace,
        holds: &[String],
        frees_space: bool,
    ) -> Result<(), BackupError> {
        let deletion = |command| Command::Deletion(Box::new(command));
        let blobs = self.state.read(|view| children(view, &place))?;
        for name in holds.iter().cloned() {
            self.apply(&deletion(DeletionCommand::Release { repo: repo.clone(), digests: vec![place.digest], name }))?;
        }
        self.apply(&Command::DeleteManifest {
            repo: repo.clone(),
            digest: place.digest,
            grace_ms: 0,
            by: "restore".to_owned(),
        })?;
        let manifests = vec![place];
        self.apply(&deletion(match frees_space {
            true => DeletionCommand::EmptyTrash { manifests, tags: Vec::new() },
            false => DeletionCommand::Forget { manifests, tags: Vec::new(), pin_ms: 0, is_purge: true },
        }))?;

        let orders_sites = !frees_space && self.state.read(level)? >= FLEETS;
        for blobs in blobs.chunks(ITEMS_PER_CHANGE) {
            self.apply(&deletion(DeletionCommand::CollectPurged { blobs: blobs.to_vec() }))?;
            if orders_sites {
                self.apply(&Command::Site(HubCommand::PurgeBlobs { repo: repo.clone(), blobs: blobs.to_vec() }))?;
            }
        }
        Ok(())
    }

    /// Applies a command until it is complete or refused. The caller judges by the resulting state.
    pub(super) fn apply(&mut self, command: &Command) -> Result<(), BackupError> {
        loop {
            let index = self.end.index + 1;
            // No node has this id, so the proposals of nodes stay distinct.
            let key = ProposalKey { node: NodeId(0), incarnation: 2, sequence: index, settled_below: index };
            let proposal = Proposal { key, at_ms: self.end.at_ms, command: command.clone() };
            let (_, outcome) = self.state.read(|view| portolan_meta_apply::apply(view, index, &proposal))?;
            let entry = Ok((index, encode_proposal(&proposal).into()));
            self.end = replay(self.state, std::iter::once(entry), None).map_err(BackupError::Replay)?;
            if !matches!(outcome, Outcome::MoreToDo | Outcome::Deletion(DeletionProgress { is_complete: false, .. })) {
                return Ok(());
            }
        }
    }
}

fn children(view: &dyn View, place: &ManifestPlace) -> Result<Vec<Digest>, ViewError> {
    let mut found = Vec::new();
    if let Some((_, row)) = stored_manifest(view, place)? {
        for_each_group(view, place.repo, &place.digest, row, |children| {
            found.extend(children.iter().map(|child| child.digest));
            true
        })?;
    }
    Ok(found)
}
