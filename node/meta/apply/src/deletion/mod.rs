//! The trash, the collection of blobs, and the settings of both.
//!
//! Each function decides by the rows at its log index, never by the reads of the proposer. So an outdated or repeated
//! command does no harm.
//!
//! - `trash`: moves manifests and tags to the trash and back; `expire` and `restore`: the commands for that;
//! - `forget`: removes manifests from the trash permanently; `attached`: their platforms, signatures and SBOMs;
//! - `history`: removes the histories of tags that were deleted long ago;
//! - `collect`: removes blobs that nothing references;
//! - `purge`: records unfinished purges;
//! - `settings`: lifecycle settings, holds, pauses, and reported uses.

mod attached;
pub(super) mod collect;
mod expire;
pub(super) mod forget;
mod history;
mod purge;
pub(super) mod restore;
pub(super) mod settings;
pub(super) mod trash;

use super::tx::{ApplyTransaction, refused};
use portolan_meta::command::DeletionCommand;
use portolan_meta::deletion::is_ready;
use portolan_meta::family::Family;
use portolan_meta::key;
use portolan_meta::level::{DECISIONS, DELETION, DOWNTIME, STATS, UPSTREAM_RECORDS, level};
use portolan_meta::outcome::{DeletionRefusal, Outcome, Refusal};
use portolan_meta::view::ViewError;

pub(super) fn change(tx: &mut ApplyTransaction<'_>, command: &DeletionCommand) -> Result<Outcome, ViewError> {
    let now = level(tx.view())?;
    if now < DELETION {
        return refused(Refusal::LevelTooLow { required: DELETION, now });
    }
    match command {
        DeletionCommand::SetLifecycle { prefix, row, expected } => {
            settings::set_lifecycle(tx, prefix, row, expected.as_ref())
        }
        DeletionCommand::Hold { repo, digests, name, hold } => settings::hold(tx, repo, digests, (name, hold)),
        DeletionCommand::Release { repo, digests, name } => settings::release(tx, repo, digests, name),
        DeletionCommand::Pause(pause) => settings::pause(tx, pause.as_ref()),
        DeletionCommand::EndWait => super::level::from(tx, DOWNTIME, |tx| {
            tx.delete(Family::Sys, key::deletion::DOWNTIME.to_vec());
            Ok(Outcome::Done)
        }),
        DeletionCommand::RecordPulls { pulled, pushed, reported_ms, counts } => {
            match (settings::record_pulls(tx, pulled, pushed, *reported_ms)?, counts) {
                (Outcome::Done, Some(batch)) => super::level::from(tx, STATS, |tx| super::stats::count(tx, batch)),
                (outcome, _) => Ok(outcome),
            }
        }
        _ if !is_ready(tx.view())? => refused(Refusal::Deletion(DeletionRefusal::NotReady)),
        DeletionCommand::Expire { repo, images, rules, rule, as_of_ms } => {
            expire::expire(tx, *repo, images, (rules, rule, *as_of_ms))
        }
        DeletionCommand::Restore { repo, digest, tags, by } => {
            restore::restore(tx, repo, digest, (tags.as_deref(), by))
        }
        DeletionCommand::Forget { manifests, tags, pin_ms, is_purge } => {
            forget::forget(tx, manifests, tags, (*pin_ms, *is_purge))
        }
        DeletionCommand::EmptyTrash { manifests, tags } => {
            super::level::from(tx, UPSTREAM_RECORDS, |tx| forget::forget(tx, manifests, tags, (0, true)))
        }
        DeletionCommand::ForgetHistories { tags } => history::forget(tx, tags),
        DeletionCommand::Collect { blobs, ends_audit } => collect::collect(tx, blobs, (*ends_audit, false)),
        DeletionCommand::CollectPurged { .. } if now < DECISIONS => {
            refused(Refusal::LevelTooLow { required: DECISIONS, now })
        }
        DeletionCommand::CollectPurged { blobs } => collect::collect(tx, blobs, (false, true)),
        DeletionCommand::BeginPurge { image, tag, part, blobs } => {
            purge::begin(tx, image, tag.as_ref(), (*part, blobs))
        }
        DeletionCommand::UpdatePurge { image, nodes, is_complete } => purge::update(tx, image, nodes, *is_complete),
    }
}
