//! The quarantines, purges and `never-outside` settings that a hub has lost.
//!
//! A hub lifts an order by omitting it from its inventory. After a restore or a recovery, it also omits orders that
//! nobody has lifted. So the site marks all orders that the first inventory of such a hub omits, and keeps them.

use super::terms::SiteFacts;
use portolan_meta::deletion::all_repos_below;
use portolan_meta::gate::{self, QuarantineRow};
use portolan_meta::level::{LOST_ORDERS, SITE_RESIDENCY, level};
use portolan_meta::limits::QUARANTINED_DIGESTS;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::site::{self, LostOrder, OriginAges, ResidencyRules, residency};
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

    let mut lost = &carried_out(site)? - &listed(site.row, inventory);
    let known_rules = residency::of_site(site.view, &site.row.prefix)?.rules;
    let listed_rules = inventory.never_outside.as_ref().map(|rules| local_rules(site.row, rules)).unwrap_or_default();
    for prefix in known_rules.0.keys().chain(listed_rules.0.keys()) {
        if let Some(permitted) = known_rules.regions(prefix)
            && !restricts(&listed_rules, prefix, permitted)
        {
            lost.insert(LostOrder::Residency(prefix.clone(), permitted.clone()));
        }
    }
    Ok(lost)
}

/// Returns the rules of the hub with the names of the site.
fn local_rules(own: &UpstreamRow, listed: &ResidencyRules) -> ResidencyRules {
    let local = |prefix: &RepoPrefix| RepoPrefix::parse(&own.local_name(prefix.as_str())?).ok();
    ResidencyRules(listed.0.iter().filter_map(|(prefix, regions)| Some((local(prefix)?, regions.clone()))).collect())
}

/// Whether the rules permit no other regions below a prefix.
fn restricts(rules: &ResidencyRules, prefix: &RepoPrefix, permitted: &BTreeSet<String>) -> bool {
    rules.regions(prefix).is_some_and(|regions| regions.is_subset(permitted))
}

/// What a site has to record of the `never-outside` settings in an inventory.
#[derive(Debug, Default)]
pub(super) struct ResidencyUpdate {
    /// The rules of the hub together with those that it has lost, if the site has recorded other rules.
    pub(super) rules: Option<ResidencyRules>,
    /// The lost rules that the hub has set again.
    pub(super) repeated: BTreeSet<LostOrder>,
}

impl ResidencyUpdate {
    /// `unmarked` has the lost orders that the site has yet to record.
    pub(super) fn of(
        site: &SiteFacts<'_>,
        listed: &ResidencyRules,
        unmarked: &BTreeSet<LostOrder>,
    ) -> Result<Self, ViewError> {
        if level(site.view)? < SITE_RESIDENCY {
            return Ok(Self::default());
        }

        let listed = local_rules(site.row, listed);
        let marked = site::lost_orders(site.view, &site.row.prefix)?;
        let mut repeated = BTreeSet::new();
        let mut kept = Vec::new();
        for order in marked.union(unmarked) {
            let LostOrder::Residency(prefix, permitted) = order else { continue };
            if restricts(&listed, prefix, permitted) {
                repeated.insert(order.clone());
            } else {
                kept.push((prefix, permitted));
            }
        }

        // The known prefixes include the exceptions from a lost rule, which must not inherit that rule.
        let known = residency::of_site(site.view, &site.row.prefix)?.rules;
        let mut prefixes: BTreeSet<&RepoPrefix> = known.0.keys().chain(listed.0.keys()).collect();
        prefixes.extend(kept.iter().map(|(prefix, _)| *prefix));

        // A prefix sorts before the longer ones that it contains, so each rule is compared with what it would inherit.
        let mut rules = ResidencyRules::default();
        for prefix in prefixes {
            let limits = kept.iter().filter(|(lost, _)| *lost == prefix).map(|(_, permitted)| *permitted);
            let permitted = limits.chain(listed.regions(prefix)).cloned().reduce(|one, other| &one & &other);
            if rules.regions(prefix) != permitted.as_ref() {
                rules.0.insert(prefix.clone(), permitted);
            }
        }
        Ok(Self { rules: (rules != known).then_some(rules), repeated })
    }
}

/// Returns an error if the site skips images because of a `never-outside` that its hub has lost.
pub(super) fn kept_restriction(site: &SiteFacts<'_>) -> Result<Option<String>, ViewError> {
    for order in site::lost_orders(site.view, &site.row.prefix)? {
        let LostOrder::Residency(prefix, permitted) = order else { continue };
        if residency::of_site(site.view, &site.row.prefix)?.is_respected
            && !residency::storing_regions(site.view)?.is_subset(&permitted)
        {
            let regions = Vec::from_iter(permitted).join(",");
            return Ok(Some(format!(
                "the hub has lost `--never-outside {regions}` for {}, which this site keeps; set it again at the \
                 hub, or run `portolan upstream set {} --accept-older` at this site",
                prefix.as_argument(),
                site.row.prefix.as_argument()
            )));
        }
    }
    Ok(None)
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
