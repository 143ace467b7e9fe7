//! Carries `never-outside` from a hub to its sites, and on to the sites of these. Requires
//! [`crate::level::SITE_RESIDENCY`].
//!
//! ```text
//! hub   sys "meta.site.limit" prefix                    Revision of the last change of its `never-outside`
//!           "meta.site.regions" principal:8 prefix      the regions of a site that respects `never-outside`
//! site  sys "meta.site.residency" prefix                SiteResidency
//! ```

use super::rows::{ResidencyRules, Revision, SiteName};
use crate::codec::read;
use crate::family::Family;
use crate::id::PrincipalId;
use crate::policies::Policies;
use crate::policy::{Regions, RepoPrefix};
use crate::query;
use crate::row::NodeRole;
use crate::view::{View, ViewError};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

const SITES: &[u8] = b"meta.site.residency";

/// The `never-outside` settings of a hub, as one of its sites knows them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteResidency {
    /// False with `--ignore-never-outside`, and for a site that was set before level 6.
    pub is_respected: bool,
    /// By the names at the site. A site that ignores the rules still passes them on to its own sites.
    pub rules: ResidencyRules,
}

impl SiteResidency {
    /// Returns the only regions that may store the images below a prefix, if the site has to skip these images.
    pub fn restriction(&self, view: &dyn View, prefix: &RepoPrefix) -> Result<Option<&BTreeSet<String>>, ViewError> {
        let Some(permitted) = self.rules.regions(prefix).filter(|_| self.is_respected) else { return Ok(None) };
        Ok((!storing_regions(view)?.is_subset(permitted)).then_some(permitted))
    }
}

pub fn site_key(prefix: &RepoPrefix) -> Vec<u8> {
    [SITES, prefix.as_str().as_bytes()].concat()
}

pub fn revision_key(prefix: &RepoPrefix) -> Vec<u8> {
    format!("meta.site.limit{prefix}").into()
}

pub fn regions_keys(principal: PrincipalId) -> Vec<u8> {
    [&b"meta.site.regions"[..], &principal.0.to_be_bytes()].concat()
}

pub fn regions_key(name: &SiteName) -> Vec<u8> {
    [&regions_keys(name.principal), name.prefix.as_str().as_bytes()].concat()
}

/// Returns what the site at a prefix of this cluster knows.
pub fn of_site(view: &dyn View, prefix: &RepoPrefix) -> Result<SiteResidency, ViewError> {
    Ok(read(view, Family::Sys, &site_key(prefix))?.unwrap_or_default())
}

/// Returns the regions that a site of this hub has reported; none if the site ignores `never-outside`.
pub fn reported_regions(view: &dyn View, name: &SiteName) -> Result<BTreeSet<String>, ViewError> {
    Ok(read(view, Family::Sys, &regions_key(name))?.unwrap_or_default())
}

/// Returns the regions in which this cluster stores or caches blobs.
pub fn storing_regions(view: &dyn View) -> Result<BTreeSet<String>, ViewError> {
    let nodes = query::nodes(view)?.into_iter();
    Ok(nodes.filter(|node| node.role != NodeRole::Witness).map(|node| node.region).collect())
}

/// Returns the last change of a rule that applies to a prefix.
pub fn revision(view: &dyn View, prefix: &RepoPrefix) -> Result<Revision, ViewError> {
    let mut last = Revision::default();
    for above in prefix.with_ancestors() {
        last = last.max(read(view, Family::Sys, &revision_key(&above))?.unwrap_or_default());
    }
    Ok(last)
}

/// Returns the regions to which the settings of this cluster restrict a prefix.
pub fn own_limit(policies: &Policies, prefix: &RepoPrefix) -> Option<BTreeSet<String>> {
    match policies.below(prefix).regions {
        Regions::NeverOutside(regions) => Some(regions),
        Regions::All | Regions::Only(_) => None,
    }
}

/// Returns the rules for the sites of a prefix. If this cluster is a site itself, the rules of its hub apply too.
pub fn published_rules(view: &dyn View, prefix: &RepoPrefix) -> Result<ResidencyRules, ViewError> {
    let policies = Policies::read(view)?;
    let inherited = query::list(view, Family::Sys, SITES, None, usize::MAX, |_, row: SiteResidency| Some(row.rules))?;

    let own = policies.iter().filter(|(_, row)| row.regions.is_some()).map(|(inner, _)| inner);
    let named = own.chain(inherited.iter().flat_map(|rules| rules.0.keys()));
    let prefixes: BTreeSet<&RepoPrefix> = named.filter(|inner| prefix.contains(inner)).chain([prefix]).collect();

    // A prefix sorts before the longer ones that it contains, so each rule is compared with what it would inherit.
    let mut rules = ResidencyRules::default();
    for inner in prefixes {
        let limits = inherited.iter().filter_map(|rules| rules.regions(inner).cloned());
        let permitted = limits.chain(own_limit(&policies, inner)).reduce(|one, other| &one & &other);
        if rules.regions(inner) != permitted.as_ref() {
            rules.0.insert(inner.clone(), permitted);
        }
    }
    Ok(rules)
}
