//! Moves the tags of a release, all or none.

use super::deletion::trash::record_write;
use super::tx::{ApplyTransaction, refused, too_many};
use super::{gate, tag};
use portolan_meta::command::ReleasedTag;
use portolan_meta::events::EventCause;
use portolan_meta::gate::quarantine_within;
use portolan_meta::immutable::immutable;
use portolan_meta::level::{WRITTEN_RANKS, level};
use portolan_meta::limits::TAGS_PER_RELEASE;
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::query;
use portolan_meta::row::ManifestPlace;
use portolan_meta::upstream::upstream_of;
use portolan_meta::view::ViewError;

/// See [`portolan_meta::command::Command::MoveTags`]. A refusal discards the moves before it.
pub(super) fn move_tags(tx: &mut ApplyTransaction<'_>, moves: &[ReleasedTag], by: &str) -> Result<Outcome, ViewError> {
    if moves.len() > TAGS_PER_RELEASE {
        return refused(too_many("tags in a release", TAGS_PER_RELEASE));
    }
    tx.cause = EventCause::Promotion;
    for pair in moves {
        let Some(repo) = query::repo(tx.view(), &pair.repo)? else { return refused(Refusal::UnknownRepo) };
        if query::manifest_row(tx.view(), repo.id, &pair.digest)?.is_none() {
            return refused(Refusal::UnknownManifest);
        }
        if upstream_of(tx.view(), &pair.repo)?.is_some_and(|row| !row.migrates) {
            return refused(Refusal::Upstream(format!("{} has become a cache; choose another one", pair.repo)));
        }
        let now = query::tag(tx.view(), &pair.repo, &pair.tag)?.map(|row| row.digest);
        if !pair.allows(now) {
            return refused(Refusal::ConditionFailed { now });
        }
        if let Some(refusal) = quarantine_within(tx.view(), &pair.from, &pair.digest)? {
            return refused(Refusal::Gate(refusal));
        }
        let tags = std::slice::from_ref(&pair.tag);
        let fixed = immutable(tx.view(), (&pair.repo, repo.id), tags, &pair.digest)?;
        if let Some(refusal) = fixed.or(gate::objection(tx.view(), (&pair.repo, &pair.digest), tags, &pair.evidence)?) {
            return refused(refusal);
        }
        tag::point(tx, repo.id, &pair.tag, Some(&pair.digest), by)?;
        // A promotion within a repository puts no manifest, but its release is as new as a pushed one.
        if now != Some(pair.digest) && level(tx.view())? >= WRITTEN_RANKS {
            record_write(tx, &ManifestPlace { repo: repo.id, digest: pair.digest })?;
        }
    }
    Ok(Outcome::Done)
}
