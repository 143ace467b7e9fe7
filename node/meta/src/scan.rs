//! The results of vulnerability scans, the nodes that scan, and exceptions from gates.
//!
//! ```text
//! sys        "meta.scan.settings"                       ScanSettingsRow
//!            "meta.scan.node" node:8                    ScannerRow
//!            "meta.scan.image" digest                   ScanRow
//!            "meta.scan.packages" digest                deflated
//!            "meta.scan.findings" digest                deflated
//!            "meta.scan.request" digest                 ScanTarget whose layers are to be read again
//!            "meta.scan.title" id                       String
//!            "meta.scan.exception" prefix 0 ID 0 only   ExceptionRow
//! manifests  repo:8 'p' digest                          day of the last pull in each region
//! ```
//!
//! A digest is that of one platform's manifest, in whichever repositories. The apply never inflates a row.

mod rows;

pub use rows::{
    ExceptionName, ExceptionRow, FailureRow, FindingCounts, FindingSeverity, JavaReading, LayerAnalysis, MatchRow,
    SbomRow, ScanCommand, ScanDatabase, ScanEvent, ScanEvidence, ScanRow, ScanSettingsRow, ScanTarget, ScannerRow,
    SeverityRule, TagName, UncheckedCause, UncheckedSystem,
};

use crate::codec::read;
use crate::deletion::stored_manifest;
use crate::family::Family;
use crate::id::{NodeId, RepoId};
use crate::key;
use crate::level::{SCAN_COVERAGE, early_limit, level};
use crate::limits::{NODES, PLACEMENT_REPOS, SCAN_EXCEPTIONS};
use crate::policy::RepoPrefix;
use crate::query::{self, list};
use crate::row::{ChildKind, ManifestPlace, NodeState};
use crate::view::{View, ViewError};
use portolan_oci::{Digest, RepoName, Tag};
use std::collections::{BTreeMap, BTreeSet};

pub const DAY_MS: u64 = 24 * 3_600_000;
/// An image without a tag or a hold is scanned for this time after its last use.
pub const SCOPE_MS: u64 = 30 * DAY_MS;

pub const SETTINGS: &[u8] = b"meta.scan.settings";
pub const SCANNER: &[u8] = b"meta.scan.node";
pub const IMAGE: &[u8] = b"meta.scan.image";
pub const PACKAGES: &[u8] = b"meta.scan.packages";
pub const FINDINGS: &[u8] = b"meta.scan.findings";
pub const REQUEST: &[u8] = b"meta.scan.request";
const EXCEPTION: &[u8] = b"meta.scan.exception";

/// The key of a row about an image.
#[must_use]
pub fn image_key(kind: &[u8], image: &Digest) -> Vec<u8> {
    [kind, &key::blob(image)].concat()
}

pub fn scanner_key(node: NodeId) -> Vec<u8> {
    [SCANNER, &node.0.to_be_bytes()].concat()
}

#[must_use]
pub fn title_key(id: &str) -> Vec<u8> {
    format!("meta.scan.title{id}").into()
}

fn exception_keys(prefix: &RepoPrefix, id: &str) -> Vec<u8> {
    [EXCEPTION, format!("{prefix}\0{}\0", id.to_ascii_uppercase()).as_bytes()].concat()
}

pub fn exception_key(name: &ExceptionName) -> Vec<u8> {
    [&exception_keys(&name.prefix, &name.id), name.only.as_str().as_bytes()].concat()
}

/// Returns the settings while scanning is enabled.
pub fn settings(view: &dyn View) -> Result<Option<ScanSettingsRow>, ViewError> {
    read(view, Family::Sys, SETTINGS)
}

/// Whether all these tags are those of databases. They need no report to pass a gate, because none could be made.
pub fn are_databases(view: &dyn View, repo: &RepoName, tags: &[&Tag]) -> Result<bool, ViewError> {
    let Some(row) = settings(view)? else { return Ok(false) };
    let names = || [&row.database].into_iter().chain(&row.java_database).filter(|name| name.repo == *repo);
    Ok(tags.iter().all(|tag| names().any(|name| name.tag == **tag)) && level(view)? >= SCAN_COVERAGE)
}

/// Returns the nodes whose configuration names a scanner.
pub fn scanners(view: &dyn View) -> Result<BTreeMap<NodeId, ScannerRow>, ViewError> {
    let rows = list(view, Family::Sys, SCANNER, None, NODES, |id, row| Some((NodeId(key::split_number(id)?.0), row)))?;
    Ok(rows.into_iter().collect())
}

pub fn image(view: &dyn View, digest: &Digest) -> Result<Option<ScanRow>, ViewError> {
    read(view, Family::Sys, &image_key(IMAGE, digest))
}

/// Returns the digest of the database for which reports are current: that of the tag, unless the tag is gone or all
/// nodes have rejected it. Then it is the newest one in use.
pub fn current_database(view: &dyn View) -> Result<Option<Digest>, ViewError> {
    let Some(TagName { repo, tag }) = settings(view)?.map(|row| row.database) else { return Ok(None) };
    let (tagged, mut nodes) = (query::tag(view, &repo, &tag)?.map(|row| row.digest), Vec::new());
    for (id, row) in scanners(view)? {
        nodes.extend(
            query::node(view, id)?.filter(|node| node.state == NodeState::Up && row.error.is_none()).map(|_| row),
        );
    }
    let newest = nodes.iter().filter_map(|node| node.database).max_by_key(|used| (used.updated_ms, used.digest));
    let usable = tagged.filter(|_| nodes.is_empty() || nodes.iter().any(|node| node.rejected != tagged));
    Ok(usable.or(newest.map(|used| used.digest)))
}

/// The prefixes of the rows by which manifests refer to the configuration of an image. A cache stores a manifest before
/// its configuration.
fn config_edges(target: &ScanTarget) -> [Vec<u8>; 2] {
    [key::edges(ChildKind::Blob, &target.config), key::all_awaited(&target.config)]
}

/// Returns the next repository that may have an image, because a manifest there has its configuration.
pub fn repo_with_config(
    view: &dyn View,
    target: &ScanTarget,
    after: Option<RepoId>,
) -> Result<Option<RepoId>, ViewError> {
    let [stored, awaited] = config_edges(target).map(|edges| query::repo_after(view, Family::Edges, &edges, after));
    Ok(stored?.into_iter().chain(awaited?).min())
}

/// Returns up to `limit` repositories that have an image, also in their trash.
pub fn repos_of(view: &dyn View, target: &ScanTarget, limit: usize) -> Result<BTreeSet<RepoId>, ViewError> {
    let mut found = BTreeSet::new();
    for edges in config_edges(target) {
        let mut after = None;
        for _ in 0..early_limit(view, PLACEMENT_REPOS)? {
            after = if found.len() < limit { query::repo_after(view, Family::Edges, &edges, after)? } else { None };
            let Some(repo) = after else { break };
            found.extend(stored_manifest(view, &ManifestPlace { repo, digest: target.image })?.map(|_| repo));
        }
    }
    Ok(found)
}

/// Returns the day of the last pull of a manifest in each region, counted from the Unix epoch.
pub fn pull_days(view: &dyn View, place: &ManifestPlace) -> Result<BTreeMap<String, u64>, ViewError> {
    Ok(read(view, Family::Manifests, &key::deletion::pull_days(place))?.unwrap_or_default())
}

pub fn exception(view: &dyn View, name: &ExceptionName) -> Result<Option<ExceptionRow>, ViewError> {
    read(view, Family::Sys, &exception_key(name))
}

/// Returns up to `limit` exceptions, also ended ones, ordered by prefix and vulnerability.
pub fn exceptions(view: &dyn View, limit: usize) -> Result<Vec<ExceptionRow>, ViewError> {
    list(view, Family::Sys, EXCEPTION, None, limit, |_, row| Some(row))
}

/// Returns the exceptions of exactly this prefix for a vulnerability.
pub fn exceptions_of(view: &dyn View, prefix: &RepoPrefix, id: &str) -> Result<Vec<ExceptionRow>, ViewError> {
    list(view, Family::Sys, &exception_keys(prefix, id), None, SCAN_EXCEPTIONS, |_, row| Some(row))
}
