//! The latest pushes and the critical findings across repositories. Both need a pass over all tags, so clients share
//! one pass, and each gets the part that it may read.

use super::copies::CopyFinder;
use super::ranked::FirstEntries;
use super::report::{CriticalRepo, HighlightsReport, RecentPush};
use portolan_consensus::StateView;
use portolan_meta::access::catalog;
use portolan_meta::deletion::attached_tag;
use portolan_meta::id::RepoId;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::query;
use portolan_meta::scan::FindingSeverity;
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, RepoName, Tag};
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::state::{LongReads, PassResult, SharedPass, StateReader};
use portolan_registry_deletion::retention::tags_in;
use portolan_registry_scanning as scanning;
use portolan_replication::ObservedStates;
use portolan_units::time::rfc3339;
use std::cmp::Reverse;
use std::sync::Arc;

/// Number of entries in each list of the report.
const LISTED: usize = 6;
/// Number of repositories or tags per read.
const PAGE: usize = 1_024;

/// The last pass over all tags.
#[derive(Default)]
pub(super) struct HighlightCache {
    repos: SharedPass<Arc<[RepoHighlights]>>,
}

struct RepoHighlights {
    name: RepoName,
    id: RepoId,
    tags: u64,
    /// The tags that changed last, with their times.
    latest: Vec<(Reverse<u64>, Tag)>,
    critical_tags: u64,
    latest_critical: Option<(u64, Tag)>,
}

impl HighlightCache {
    pub(super) async fn report(
        &self,
        reader: &StateReader,
        reads: &LongReads,
        readable: Vec<RepoPrefix>,
    ) -> Result<HighlightsReport, RegistryError> {
        let (state, began_at_ms) = (reader.local(), reader.now_ms());
        let pass = move || {
            let repos = read_repos(&state)?;
            Ok(PassResult { rows: repos.iter().map(|repo| 1 + repo.tags).sum(), value: repos, began_at_ms })
        };
        let Some(PassResult { value: repos, began_at_ms, .. }) = self.repos.get(reads, |_| true, pass).await? else {
            return Ok(HighlightsReport { counting: true, ..HighlightsReport::default() });
        };
        let (state, observed) = (reader.local(), reader.observed_states()?);
        let report = reads.run(move || state.read(|view| select(view, &repos, &readable, &observed))).await??;
        Ok(HighlightsReport { counted_at: Some(rfc3339(began_at_ms)), ..report })
    }
}

/// Takes a snapshot per repository, because a long-lived one would hold back compaction.
fn read_repos(state: &StateView) -> Result<Arc<[RepoHighlights]>, ViewError> {
    let (has_scans, mut repos, mut last) = (state.read(scanning::is_used)?, Vec::new(), None);
    loop {
        let page = state.read(|view| catalog(view, &[RepoPrefix::default()], last.as_ref(), PAGE))?;
        last = page.get(PAGE - 1).cloned();
        for name in page {
            repos.extend(state.read(|view| {
                query::repo(view, &name)?.map(|row| read_repo(view, name, row.id, has_scans)).transpose()
            })?);
        }
        if last.is_none() {
            return Ok(repos.into());
        }
    }
}

fn read_repo(view: &dyn View, name: RepoName, id: RepoId, has_scans: bool) -> Result<RepoHighlights, ViewError> {
    let mut repo = RepoHighlights { name, id, tags: 0, latest: Vec::new(), critical_tags: 0, latest_critical: None };
    let (mut latest, mut last) = (FirstEntries::new(LISTED), None);
    loop {
        let mut page = tags_in(view, id, last.as_ref(), PAGE)?;
        last = page.get(PAGE - 1).map(|(tag, _)| tag.clone());
        page.retain(|(tag, _)| attached_tag(tag).is_none());
        if has_scans {
            let images: Vec<Digest> = page.iter().map(|(_, row)| row.digest).collect();
            for ((tag, row), scan) in page.iter().zip(scanning::summaries(view, &repo.name, &images)?) {
                if scan.and_then(|scan| scan.severity).is_some_and(|worst| worst == FindingSeverity::Critical) {
                    repo.critical_tags += 1;
                    repo.latest_critical = repo.latest_critical.max(Some((row.at_ms, tag.clone())));
                }
            }
        }
        repo.tags += page.len() as u64;
        page.into_iter().for_each(|(tag, row)| latest.add((Reverse(row.at_ms), tag)));
        if last.is_none() {
            repo.latest = latest.finish().0;
            repo.latest.shrink_to_fit();
            return Ok(repo);
        }
    }
}

fn select(
    view: &dyn View,
    repos: &[RepoHighlights],
    readable: &[RepoPrefix],
    observed: &ObservedStates,
) -> Result<HighlightsReport, ViewError> {
    let mut report = HighlightsReport::default();
    let (mut pushes, mut critical) = (FirstEntries::new(LISTED), FirstEntries::new(LISTED));
    for repo in repos.iter().filter(|repo| readable.iter().any(|prefix| prefix.covers(&repo.name))) {
        report.repositories += 1;
        report.tags += repo.tags;
        repo.latest.iter().for_each(|(at_ms, tag)| pushes.add((*at_ms, &repo.name, tag, repo.id)));
        if let Some((at_ms, tag)) = &repo.latest_critical {
            report.critical_repositories += 1;
            critical.add((Reverse(*at_ms), &repo.name, tag, repo.critical_tags));
        }
    }
    for (_, name, tag, tags) in critical.finish().0 {
        report.critical.push(CriticalRepo { repository: name.to_string(), tags, latest_tag: tag.to_string() });
    }
    for (_, name, tag, id) in pushes.finish().0 {
        let Some(row) = query::tag(view, name, tag)? else { continue };
        let Some(manifest) = query::manifest_row(view, id, &row.digest)? else { continue };
        let copies = CopyFinder::new(view, name)?.with_observed(observed.clone()).copies(&row.digest, &manifest)?;
        report.pushes.push(RecentPush {
            repository: name.to_string(),
            tag: tag.to_string(),
            bytes: copies.bytes,
            pushed_at: rfc3339(row.at_ms),
            pushed_by: row.by,
            regions: copies.regions,
        });
    }
    Ok(report)
}
