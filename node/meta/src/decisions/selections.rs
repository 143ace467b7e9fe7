//! Decisions about what leaves the cluster for a downstream, and what a cache fetches with its login.
//!
//! Nobody can recall an image from another registry. So a restore must not silently widen a selection again.

use crate::downstream::{DownstreamName, downstream};
use crate::level::{SELECTION_DECISIONS, level};
use crate::policy::RepoPrefix;
use crate::row::{Decision, DownstreamSelection};
use crate::upstream::upstreams;
use crate::view::{View, ViewError};

/// The current value of the decision about a downstream; none below the level that records it.
pub(super) fn downstream_selection(view: &dyn View, name: &DownstreamName) -> Result<Vec<Decision>, ViewError> {
    let decision =
        Decision::Downstream { prefix: name.prefix.clone(), name: name.name.clone(), selection: stored(view, name)? };
    Ok(Vec::from_iter(is_recorded(view)?.then_some(decision)))
}

/// The current value of the decision about an upstream; none without one, or below the level that records it.
pub(super) fn upstream_selection(view: &dyn View, prefix: &RepoPrefix) -> Result<Vec<Decision>, ViewError> {
    let decision = stored_globs(view, prefix)?.map(|only| Decision::UpstreamSelection { prefix: prefix.clone(), only });
    Ok(Vec::from_iter(decision))
}

/// Whether the state has a downstream that may receive more than the decision permits.
pub(super) fn sends_more(
    view: &dyn View,
    name: &DownstreamName,
    decided: Option<&DownstreamSelection>,
) -> Result<bool, ViewError> {
    let Some(own) = stored(view, name)? else { return Ok(false) };
    let lacks_limit = |decided: &DownstreamSelection| {
        lacks_globs(&own.only, &decided.only)
            || decided.tags.is_some() && decided.tags != own.tags
            || own.ignores_residency && !decided.ignores_residency
    };
    Ok(is_recorded(view)? && decided.is_none_or(lacks_limit))
}

/// Whether the state has an upstream that may supply more repositories than the decision permits.
pub(super) fn fetches_more(view: &dyn View, prefix: &RepoPrefix, decided: &[String]) -> Result<bool, ViewError> {
    Ok(stored_globs(view, prefix)?.is_some_and(|own| lacks_globs(&own, decided)))
}

/// Globs cannot be compared in general, so any other list counts as wider.
fn lacks_globs(own: &[String], decided: &[String]) -> bool {
    !decided.is_empty() && own != decided
}

fn is_recorded(view: &dyn View) -> Result<bool, ViewError> {
    Ok(level(view)? >= SELECTION_DECISIONS)
}

fn stored(view: &dyn View, name: &DownstreamName) -> Result<Option<DownstreamSelection>, ViewError> {
    let row = downstream(view, name)?;
    Ok(row.map(|row| DownstreamSelection { only: row.only, tags: row.tags, ignores_residency: row.ignores_residency }))
}

fn stored_globs(view: &dyn View, prefix: &RepoPrefix) -> Result<Option<Vec<String>>, ViewError> {
    if !is_recorded(view)? {
        return Ok(None);
    }
    Ok(upstreams(view)?.into_iter().find(|row| row.prefix == *prefix).map(|row| row.only))
}
