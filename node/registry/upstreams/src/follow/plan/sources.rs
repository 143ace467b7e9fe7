//! Whether a site accepts an inventory: it must come from the same hub, and must not lack what the last one had.

use super::terms::{SiteFacts, SiteTag};
use portolan_meta::site::{FollowProgress, HubState, OriginAge, OriginAges};
use portolan_meta::site_images::tags_in;
use portolan_meta::view::ViewError;
use portolan_meta::{deletion, query, upstream};
use portolan_oci::RepoName;
use portolan_registry_base::inventory::Inventory;
use portolan_units::time::rfc3339;
use std::collections::BTreeMap;

/// Number of hubs whose states a site remembers beyond those behind its present source.
const EARLIER_HUBS: usize = 16;

/// Says why an inventory may lack images that nobody has deleted, or orders that nobody has taken back.
pub(super) fn objection(
    site: &SiteFacts<'_>,
    progress: &FollowProgress,
    inventory: &Inventory,
) -> Result<Option<String>, ViewError> {
    let command = format!("portolan upstream set {}", site.row.prefix.as_argument());
    if let Some(hub) = &progress.hub {
        if hub.cluster != inventory.cluster {
            return Ok(Some(format!("another cluster answers at its URL (to accept that, run `{command}`)")));
        }
        if !hub.caches.is_subset(&inventory.caches) {
            return Ok(Some(format!("the hub has removed its own upstream (to accept that, run `{command}`)")));
        }
    }

    if let Some(known) = newer_state(&progress.origins, inventory) {
        return Ok(Some(format!(
            "its source lacks changes of the first hub up to {}, which this site has (bring the source up to date; to \
             undo them here, also quarantines and purges, run `{command} --accept-older`)",
            rfc3339(known.cursor.revision.at_ms())
        )));
    }

    let is_new_source = !progress.origins.hubs.is_empty() && progress.origins.source != inventory.cluster;
    if is_new_source && let Some(tag) = unselected_by_source(site, inventory)? {
        return Ok(Some(format!(
            "its new source does not select {tag}, which this site has (widen --only and --tags there; to delete \
             such tags here, run `{command} --accept-older`)"
        )));
    }

    let is_selected = |name: &str| {
        let local = site.row.local_name(name).and_then(|local| local.parse().ok());
        local.is_none_or(|local| site.row.remote_name(&local).is_some())
    };
    let is_empty = inventory.complete && !inventory.repositories.iter().any(|repo| is_selected(repo.name.as_str()));
    let advice =
        || format!("the hub has no selected repository below {:?} (check --url and --only)", site.row.namespace);
    Ok((is_empty && has_tags(site)?).then(advice))
}

/// Returns a state of a first hub that the site has heard of, and its source may lack.
fn newer_state(known: &OriginAges, inventory: &Inventory) -> Option<HubState> {
    inventory.origins.iter().find_map(|(hub, offered)| {
        let heard = known.hubs.get(hub)?.heard;
        let offered = OriginAge::from(*offered);

        // The same source may be in the middle of the changes that it has announced before.
        let state = if known.source == inventory.cluster { Some(offered.heard) } else { offered.reached };
        state.is_none_or(|state| state.is_before(heard)).then_some(heard)
    })
}

/// Returns a selected tag of the site that the selection of its source leaves out.
fn unselected_by_source(site: &SiteFacts<'_>, inventory: &Inventory) -> Result<Option<SiteTag>, ViewError> {
    for entry in deletion::all_repos_below(site.view, &site.row.prefix, None) {
        let (name, repo) = entry?;
        let Some(remote) = site.row.remote_name(&name).and_then(|remote| remote.parse::<RepoName>().ok()) else {
            continue;
        };
        let selection = inventory.selections.iter().rfind(|selection| selection.prefix.covers(&remote));
        let Some(selection) = selection else { continue };
        if !site.row.covers(site.view, &name)? {
            continue;
        }

        let has_repo = upstream::selects(&selection.prefix, &selection.only, &remote);
        let tags = tags_in(site.view, repo.id, site.selection().tags, usize::MAX)?;
        let mut tags = tags.into_iter().map(|(tag, _)| tag);
        if let Some(tag) = tags.find(|tag| !has_repo || selection.tags.as_ref().is_some_and(|tags| !tags.matches(tag)))
        {
            return Ok(Some(SiteTag { repo: name, tag }));
        }
    }
    Ok(None)
}

fn has_tags(site: &SiteFacts<'_>) -> Result<bool, ViewError> {
    for entry in deletion::all_repos_below(site.view, &site.row.prefix, None) {
        let (name, _) = entry?;
        if site.row.covers(site.view, &name)?
            && query::tags(site.view, &name, None, 1)?.is_some_and(|tags| !tags.is_empty())
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Notes the states of an accepted inventory. Returns those that the site reaches once it is current.
pub(super) fn note_states(known: &mut OriginAges, inventory: &Inventory, now_ms: u64) -> BTreeMap<String, OriginAge> {
    let mut offered: BTreeMap<String, OriginAge> =
        inventory.origins.iter().map(|(hub, origin)| (hub.clone(), (*origin).into())).collect();

    // A repeated cursor keeps its time, so an idle site writes nothing.
    let repeated = known.hubs.get(&inventory.cluster).map(|age| age.heard).filter(|old| old.cursor == inventory.cursor);
    let own = repeated.unwrap_or(HubState { cursor: inventory.cursor, at_ms: now_ms });
    offered.insert(inventory.cluster.clone(), OriginAge { heard: own, reached: Some(own) });

    known.source.clone_from(&inventory.cluster);
    for (hub, age) in &offered {
        known.hubs.entry(hub.clone()).or_insert(OriginAge { heard: age.heard, reached: None }).heard = age.heard;
    }

    let mut earlier: Vec<_> = known.hubs.iter().filter(|(hub, _)| !offered.contains_key(*hub)).collect();
    earlier.sort_by_key(|(_, age)| std::cmp::Reverse(age.heard.at_ms));
    let forgotten: Vec<String> = earlier.into_iter().skip(EARLIER_HUBS).map(|(hub, _)| hub.clone()).collect();
    known.hubs.retain(|hub, _| !forgotten.contains(hub));
    offered
}
