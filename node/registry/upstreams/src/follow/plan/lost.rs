//! The quarantines and purges that a hub has lost.
//!
//! A hub lifts an order by omitting it from its inventory. After a restore or a recovery, it also omits orders that
//! nobody has lifted. So the site marks all orders that the first inventory of such a hub omits, and keeps them.

use super::terms::SiteFacts;
use portolan_meta::deletion::all_repos_below;
use portolan_meta::gate::{self, QuarantineRow};
use portolan_meta::level::{LOST_ORDERS, level};
use portolan_meta::limits::QUARANTINED_DIGESTS;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::site::{self, LostOrder, OriginAges};
use portolan_meta::upstream::{UPSTREAM_AUTHOR, UpstreamRow, upstreams};
use portolan_meta::view::{View, ViewError};
use portolan_registry_base::inventory::Inventory;
use std::collections::BTreeSet;

/// Returns the orders of the site that an inventory shows to be lost. `known` is from before that inventory.
pub(super) fn lost_by(
    site: &SiteFacts<'_>,
    known: &OriginAges,
    inventory: &Inventory,
) -> Result<BTreeSet<LostOrder>, ViewError> {
    if !inventory.complete || continues(known, inventory) || level(site.view)? < LOST_ORDERS {
        return Ok(BTreeSet::new());
    }
    Ok(&carried_out(site)? - &listed(site.row, inventory))
}

/// Whether the source has all decisions that the site has heard of. A new site has heard of none, and neither has a site
/// after `--accept-older`.
fn continues(known: &OriginAges, inventory: &Inventory) -> bool {
    let origins = inventory.origins.iter().map(|(hub, origin)| (hub, origin.heard.cursor));
    let shared: Vec<_> = origins
        .chain([(&inventory.cluster, inventory.cursor)])
        .filter_map(|(hub, offered)| Some(known.hubs.get(hub)?.heard.cursor.within(offered)))
        .collect();
    known.hubs.is_empty() || !shared.is_empty() && shared.iter().all(Option::is_some)
}

/// Returns the quarantines that a site has from its hub.
pub(super) fn taken_over(view: &dyn View, own: &UpstreamRow) -> Result<Vec<QuarantineRow>, ViewError> {
    let all = upstreams(view)?;
    let (mut rows, _) = gate::quarantines(view, None, QUARANTINED_DIGESTS)?;
    let owner = |prefix: &RepoPrefix| all.iter().rfind(|row| row.follow.is_some() && row.prefix.contains(prefix));
    rows.retain(|row| row.by == UPSTREAM_AUTHOR && owner(&row.prefix).is_some_and(|owner| owner.id == own.id));
    Ok(rows)
}

fn carried_out(site: &SiteFacts<'_>) -> Result<BTreeSet<LostOrder>, ViewError> {
    let quarantines = taken_over(site.view, site.row)?.into_iter();
    let mut orders: BTreeSet<_> = quarantines.map(|row| LostOrder::Quarantine(row.prefix, row.image)).collect();

    for entry in all_repos_below(site.view, &site.row.prefix, None) {
        let (name, _) = entry?;
        if site.row.covers(site.view, &name)? {
            let purges = site::purged_in(site.view, &name)?.into_iter().filter(|row| row.is_from_hub);
            orders.extend(purges.map(|row| LostOrder::Purge(name.clone(), row.digest)));
        }
    }

    let blobs = site::purged_blobs(site.view)?.into_iter().filter(|row| row.prefixes.contains(&site.row.prefix));
    orders.extend(blobs.map(|row| LostOrder::BlobPurge(row.digest)));
    Ok(orders)
}

fn listed(own: &UpstreamRow, inventory: &Inventory) -> BTreeSet<LostOrder> {
    let mut orders = BTreeSet::new();
    for quarantine in inventory.quarantines.iter().flatten() {
        let prefix = own.local_name(quarantine.prefix.as_str()).and_then(|name| RepoPrefix::parse(&name).ok());
        orders.extend(prefix.map(|prefix| LostOrder::Quarantine(prefix, quarantine.digest)));
    }

    for repo in &inventory.repositories {
        let name = own.local_name(repo.name.as_str()).unwrap_or_default();
        orders.extend(repo.purged.iter().filter_map(|digest| Some(LostOrder::Purge(name.parse().ok()?, *digest))));
    }

    orders.extend(inventory.purged_blobs.iter().flatten().map(|(blob, _)| LostOrder::BlobPurge(*blob)));
    orders
}
