//! Sites: other clusters that follow a prefix of this one, their hub. A cluster can be both.
//!
//! ```text
//! hub   sys "meta.site.revision" prefix                 PrefixRevisions
//!           "meta.site.move" repo ':' tag               Revision of the last move of an existing tag
//!           "meta.site.purged" repo '@' digest          PurgedRow
//!           "meta.site.change" revision:8               ChangeRow; removed with the events of its time
//!           "meta.site.blob" digest                     PurgedBlobRow
//!           "meta.site.report" principal:8 prefix       SiteRow
//!           "meta.site.kept" principal:8 prefix         KeptLayers of its last report
//!           "meta.site.count"                           number of these
//!           "meta.site.lineage"                         after a restore, the id of the first cluster with this data
//! site  sys "meta.site.progress" prefix                 FollowProgress
//!           "meta.site.lost" prefix                     set of the LostOrders that it keeps
//!           "meta.site.pulled" prefix 0 repo '@' digest PulledImage that the hub does not know yet
//! ```
//!
//! Revisions are no numbers of events: a purge has no event, and most events change nothing for a site.

pub mod residency;
mod rows;

pub use rows::{
    ChangeRow, ChangedSubjects, FollowChange, FollowProgress, FollowedMove, FollowerRun, HubCommand, HubIdentity,
    HubState, KeptLayers, LostOrder, OriginAge, OriginAges, PrefixRevisions, PulledImage, PurgedBlobRow, PurgedRow,
    ResidencyRules, Revision, SiteCursor, SiteName, SiteRow, SiteStatement,
};

use crate::codec::{encode, read};
use crate::family::Family;
use crate::id::PrincipalId;
use crate::policy::RepoPrefix;
use crate::query::{self, list};
use crate::view::{View, ViewError};
use portolan_oci::{Digest, RepoName, Tag};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeSet;

/// Maximum number of sites of a hub, and of prefixes that one robot follows.
pub const MAX_SITES: usize = 10_000;
pub const SITES_PER_PRINCIPAL: usize = 64;
/// Maximum number of reports in one [`HubCommand::Record`].
pub const REPORTS_PER_COMMAND: usize = 2_048;
/// Maximum length of the list in a [`FollowChange`].
pub const ITEMS_PER_CHANGE: usize = 256;
/// Time without a report after which a site is silent.
pub const SILENT_MS: u64 = 30 * 60_000;
/// Clusters or followers that take turns within this time share a robot. Each reports once a minute.
pub const SHARED_MS: u64 = 5 * 60_000;
/// Number of changes beyond which whole repositories are cheaper to read.
const MAX_CHANGES: usize = 16_384;

pub const CHANGES: &[u8] = b"meta.site.change";
pub const PURGED_BLOBS: &[u8] = b"meta.site.blob";
pub const COUNT: &[u8] = b"meta.site.count";
pub const LINEAGE: &[u8] = b"meta.site.lineage";
const REPORTS: &[u8] = b"meta.site.report";

pub fn revisions_key(prefix: &RepoPrefix) -> Vec<u8> {
    format!("meta.site.revision{prefix}").into()
}

pub fn move_key(repo: &RepoName, tag: &Tag) -> Vec<u8> {
    format!("meta.site.move{repo}:{tag}").into()
}

fn purged_keys(repo: &RepoName) -> String {
    format!("meta.site.purged{repo}@")
}

pub fn purged_key(repo: &RepoName, digest: &Digest) -> Vec<u8> {
    format!("{}{digest}", purged_keys(repo)).into()
}

pub fn change_key(revision: Revision) -> Vec<u8> {
    [CHANGES, &revision.to_key()].concat()
}

pub fn purged_blob_key(digest: &Digest) -> Vec<u8> {
    [PURGED_BLOBS, digest.to_string().as_bytes()].concat()
}

pub fn report_keys(principal: PrincipalId) -> Vec<u8> {
    [REPORTS, &principal.0.to_be_bytes()].concat()
}

pub fn report_key(name: &SiteName) -> Vec<u8> {
    [&report_keys(name.principal), name.prefix.as_str().as_bytes()].concat()
}

pub fn kept_layers_keys(principal: PrincipalId) -> Vec<u8> {
    [&b"meta.site.kept"[..], &principal.0.to_be_bytes()].concat()
}

pub fn kept_layers_key(name: &SiteName) -> Vec<u8> {
    [&kept_layers_keys(name.principal), name.prefix.as_str().as_bytes()].concat()
}

pub fn progress_key(prefix: &RepoPrefix) -> Vec<u8> {
    format!("meta.site.progress{prefix}").into()
}

pub fn lost_orders_key(prefix: &RepoPrefix) -> Vec<u8> {
    format!("meta.site.lost{prefix}").into()
}

pub fn pulled_keys(prefix: &RepoPrefix) -> Vec<u8> {
    format!("meta.site.pulled{prefix}\0").into()
}

pub fn pulled_key(prefix: &RepoPrefix, PulledImage { repo, digest }: &PulledImage) -> Vec<u8> {
    [pulled_keys(prefix), format!("{repo}@{digest}").into()].concat()
}

pub fn revisions(view: &dyn View, prefix: &RepoPrefix) -> Result<PrefixRevisions, ViewError> {
    Ok(read(view, Family::Sys, &revisions_key(prefix))?.unwrap_or_default())
}

/// A move from before level 4 precedes all cursors.
pub fn move_revision(view: &dyn View, repo: &RepoName, tag: &Tag) -> Result<Revision, ViewError> {
    Ok(read(view, Family::Sys, &move_key(repo, tag))?.unwrap_or_default())
}

/// Returns the last change of a quarantine that overlaps a prefix.
pub fn quarantine_revision(view: &dyn View, prefix: &RepoPrefix) -> Result<Revision, ViewError> {
    let within = revisions(view, prefix)?.quarantines_within;
    prefix.with_ancestors().iter().try_fold(within, |last, above| Ok(last.max(revisions(view, above)?.own_quarantines)))
}

/// Returns the cursor behind the last change that concerns a prefix.
pub fn cursor(view: &dyn View, prefix: &RepoPrefix) -> Result<SiteCursor, ViewError> {
    let hash = Sha256::digest(encode(&query::cluster(view)?));
    Ok(SiteCursor {
        history: u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]]),
        revision: revisions(view, prefix)?.images.max(quarantine_revision(view, prefix)?),
    })
}

/// The latest changes of the images below a prefix.
pub struct RecentChanges {
    /// The latest first.
    pub rows: Vec<ChangeRow>,
    /// The rows are all changes after this revision.
    pub after: Revision,
}

/// Reads the changes after a revision. It ends early where the log ends, or if they are too many.
pub fn changes(view: &dyn View, prefix: &RepoPrefix, after: Revision) -> Result<RecentChanges, ViewError> {
    let depth = prefix.with_ancestors().len() - 1;
    let mut found = RecentChanges { rows: Vec::new(), after: revisions(view, prefix)?.images };
    while found.after > after && found.rows.len() < MAX_CHANGES {
        let Some(row) = read::<ChangeRow>(view, Family::Sys, &change_key(found.after))? else { break };
        found.after = row.previous.get(depth).copied().unwrap_or_default();
        found.rows.push(row);
    }
    Ok(found)
}

/// Returns the id by which sites recognize this cluster, also after a restore.
pub fn lineage(view: &dyn View) -> Result<String, ViewError> {
    let own = query::cluster(view)?.map(|row| row.cluster_id);
    Ok(read(view, Family::Sys, LINEAGE)?.or(own).unwrap_or_default())
}

pub fn purged(view: &dyn View, repo: &RepoName, digest: &Digest) -> Result<Option<PurgedRow>, ViewError> {
    read(view, Family::Sys, &purged_key(repo, digest))
}

pub fn purged_in(view: &dyn View, repo: &RepoName) -> Result<Vec<PurgedRow>, ViewError> {
    list(view, Family::Sys, purged_keys(repo).as_bytes(), None, usize::MAX, |_, row| Some(row))
}

pub fn purged_blob(view: &dyn View, digest: &Digest) -> Result<Option<PurgedBlobRow>, ViewError> {
    read(view, Family::Sys, &purged_blob_key(digest))
}

/// Returns the blobs that purges have removed.
pub fn purged_blobs(view: &dyn View) -> Result<Vec<PurgedBlobRow>, ViewError> {
    let mut rows = list(view, Family::Sys, PURGED_BLOBS, None, usize::MAX, |_, row: PurgedBlobRow| Some(row))?;
    rows.retain(|row| row.is_removed);
    Ok(rows)
}

/// Returns a site with its whole last report.
pub fn site(view: &dyn View, name: &SiteName) -> Result<Option<SiteRow>, ViewError> {
    let Some(mut row) = read::<SiteRow>(view, Family::Sys, &report_key(name))? else { return Ok(None) };
    row.last.regions = residency::reported_regions(view, name)?;
    row.last.kept_layers = kept_layers(view, name)?;
    Ok(Some(row))
}

/// Returns the purged layers that a site of this hub has reported to keep.
pub fn kept_layers(view: &dyn View, name: &SiteName) -> Result<KeptLayers, ViewError> {
    Ok(read(view, Family::Sys, &kept_layers_key(name))?.unwrap_or_default())
}

/// Returns the sites whose prefixes overlap this one, without their [`SiteStatement::regions`] and
/// [`SiteStatement::kept_layers`].
pub fn sites(view: &dyn View, prefix: &RepoPrefix) -> Result<Vec<SiteRow>, ViewError> {
    let mut all = list(view, Family::Sys, REPORTS, None, MAX_SITES, |_, row: SiteRow| Some(row))?;
    all.retain(|row| prefix.overlaps(&row.last.name.prefix));
    Ok(all)
}

pub fn count(view: &dyn View) -> Result<usize, ViewError> {
    Ok(read(view, Family::Sys, COUNT)?.unwrap_or(0))
}

/// Whether the limits permit another site of this principal.
pub fn has_room(view: &dyn View, principal: PrincipalId) -> Result<bool, ViewError> {
    let own = view.scan(Family::Sys, &report_keys(principal), None, SITES_PER_PRINCIPAL)?;
    Ok(own.len() < SITES_PER_PRINCIPAL && count(view)? < MAX_SITES)
}

pub fn progress(view: &dyn View, prefix: &RepoPrefix) -> Result<FollowProgress, ViewError> {
    Ok(read(view, Family::Sys, &progress_key(prefix))?.unwrap_or_default())
}

/// Returns the orders that the site at a prefix keeps although its hub has lost them.
pub fn lost_orders(view: &dyn View, prefix: &RepoPrefix) -> Result<BTreeSet<LostOrder>, ViewError> {
    Ok(read(view, Family::Sys, &lost_orders_key(prefix))?.unwrap_or_default())
}

pub fn unreported_pulls(view: &dyn View, prefix: &RepoPrefix, limit: usize) -> Result<Vec<PulledImage>, ViewError> {
    list(view, Family::Sys, &pulled_keys(prefix), None, limit, |_, row| Some(row))
}
