//! The next step for an image, from one view of the state.

use crate::context::{ImagePlaces, ScanContext, is_in_scope, is_requested};
use crate::image::{PlatformContent, content, parsed};
use crate::results::is_attached;
use portolan_meta::id::NodeId;
use portolan_meta::query;
use portolan_meta::row::ManifestPlace;
use portolan_meta::scan::{self, SbomRow, ScanRow, ScanTarget};
use portolan_meta::view::{View, ViewError};
use portolan_oci::RepoName;
use std::time::Duration;

/// Pauses before the second and the third attempt.
const RETRIES_MS: [u64; 2] = [10_000, 60_000];

#[derive(Debug, PartialEq, Eq)]
pub(super) enum ScanStep {
    /// Read the layers in this repository.
    Sbom(RepoName),
    /// The same for an image with a current report.
    Refresh(RepoName),
    Attach(ManifestPlace),
    /// Match the SBOM, which this repository has.
    Match(RepoName),
    Wait(Duration),
}

/// Returns the next step of this node with the row of the image, or `None` if there is nothing for it to do.
pub(super) fn plan(
    view: &dyn View,
    (context, node): (&ScanContext, NodeId),
    target: &ScanTarget,
    now_ms: u64,
) -> Result<Option<(ScanStep, Option<ScanRow>)>, ViewError> {
    let (places, row) = (context.places(view, target)?, scan::image(view, &target.image)?);
    if context.settings.is_none() || context.owner(&target.image, &places) != Some(node) {
        return Ok(None);
    }
    let Some(step) = next_step(view, (context, node), &places, row.as_ref(), now_ms)? else { return Ok(None) };
    for (_, place) in &places {
        if is_in_scope(view, place, row.as_ref(), now_ms)? {
            return Ok(Some((step, row)));
        }
    }
    Ok(None)
}

fn next_step(
    view: &dyn View,
    (context, node): (&ScanContext, NodeId),
    places: &ImagePlaces,
    row: Option<&ScanRow>,
    now_ms: u64,
) -> Result<Option<ScanStep>, ViewError> {
    let has_sbom = row.and_then(|row| row.sbom.as_ref()).map(|sbom| is_stored(view, sbom)).transpose()? == Some(true);
    let Some(row) = row else { return layers_step(view, (context, node), places, now_ms) };
    let is_new = !has_sbom || is_requested(view, &row.target.image)?;
    for (_, place) in places.iter().filter(|_| !is_new) {
        if !is_attached(view, place, row)? {
            return Ok(Some(ScanStep::Attach(*place)));
        }
    }
    let own = context.scanners.get(&node).and_then(|own| own.database).map(|used| used.digest);
    // A node that is still unpacking the current database only makes first reports.
    let can_match = !context.is_current(row) && (row.report.is_none() || own == context.database);
    let matching = if can_match { match_step(view, places, row)? } else { None };
    let Some(failure) = context.failure(row) else {
        // The report becomes current first, because the layers take long, and may be out of reach.
        let is_due = matching.is_none() && (context.lacks_analysis(row) || context.has_java_due(row, node, now_ms));
        let step = if is_new || is_due { layers_step(view, (context, node), places, now_ms)? } else { matching };
        return Ok(match step {
            Some(ScanStep::Sbom(repo)) if !is_new && !context.awaits_java(row) => Some(ScanStep::Refresh(repo)),
            step => step,
        });
    };
    // If only the layers fail, the earlier SBOM keeps the report current.
    let is_of_layers = failure.conditions.1.is_none();
    let meanwhile = matching.as_ref().filter(|_| is_of_layers && has_sbom).is_some();
    let pause_ms = usize::try_from(failure.attempts).ok().and_then(|made| RETRIES_MS.get(made.checked_sub(1)?));
    Ok(match pause_ms.map(|pause_ms| (failure.at_ms + pause_ms).saturating_sub(now_ms)) {
        Some(0) if is_of_layers || !has_sbom => layers_step(view, (context, node), places, now_ms)?,
        Some(0) => matching,
        _ if meanwhile => matching,
        wait_ms => wait_ms.map(|ms| ScanStep::Wait(Duration::from_millis(ms))),
    })
}

/// A match needs the configuration of the image, which a cache may not have fetched.
fn match_step(view: &dyn View, places: &ImagePlaces, row: &ScanRow) -> Result<Option<ScanStep>, ViewError> {
    for (repo, place) in places {
        if query::visible_blob_in(view, place.repo, &row.target.config)?.is_some() {
            return Ok(Some(ScanStep::Match(repo.clone())));
        }
    }
    Ok(None)
}

fn is_stored(view: &dyn View, sbom: &SbomRow) -> Result<bool, ViewError> {
    Ok(!query::locations(view, &sbom.blob)?.is_empty() && !query::locations(view, &sbom.config().0)?.is_empty())
}

/// Finds a repository that has all layers, and whose bytes this node may store.
fn layers_step(
    view: &dyn View,
    (context, node): (&ScanContext, NodeId),
    places: &ImagePlaces,
    now_ms: u64,
) -> Result<Option<ScanStep>, ViewError> {
    let (region, mut step) = (context.topology.node(node).map_or("", |node| &node.region), None);
    for (repo, place) in places.iter().filter(|(repo, _)| context.topology.policies().of(repo).regions.allow(region)) {
        match parsed(view, place)?.map(|manifest| content(view, place, &manifest)).transpose()? {
            Some(PlatformContent::New(_)) => return Ok(Some(ScanStep::Sbom(repo.clone()))),
            // No event announces the last layer, and it may never arrive.
            Some(PlatformContent::Arriving(_)) => {
                let at_ms = query::manifest_row(view, place.repo, &place.digest)?.map_or(0, |row| row.at_ms);
                step =
                    Some(ScanStep::Wait(Duration::from_millis((now_ms.saturating_sub(at_ms) / 4).clamp(500, 300_000))));
            }
            _ => {}
        }
    }
    Ok(step)
}
