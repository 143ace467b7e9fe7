//! Finds the existing tags that would not pass their gates now.

use crate::evaluation::GateEvaluator;
use crate::report::{FailingTag, GateCheckReport};
use futures::stream::{self, StreamExt, TryStreamExt};
use portolan_meta::cache_gate::{self, is_plain_cache};
use portolan_meta::deletion::all_repos_below;
use portolan_meta::gate::GateRow;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::query;
use portolan_meta::scan::{self, ScanEvidence};
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, RepoName, Tag};
use portolan_registry_base::error::{GateError, RegistryError};
use portolan_registry_base::state::StateServices;
use portolan_registry_content::gating::{CacheVerdict, TagWrite};
use portolan_registry_upstreams::Upstreams;

/// Maximum number of tags that a page examines.
const PAGE: usize = 256;
const AT_ONCE: usize = 32;

/// The tags that a client wants to have examined.
pub struct SurveyRequest<'a> {
    pub prefix: &'a RepoPrefix,
    /// `None` unless the prefix is a short name in a cache of Docker Hub.
    pub long_name: Option<LongName>,
    /// [`GateCheckReport::next`] of the previous page.
    pub after: Option<&'a str>,
}

/// The name under which a cache stores the images of a prefix. The roles for the prefix do not apply to it.
pub struct LongName {
    pub repo: RepoName,
    pub is_readable: bool,
}

/// Examines the next tags of a request.
pub(crate) async fn survey(
    (state, evaluator, upstreams): (&StateServices, &GateEvaluator, &Upstreams),
    gates: Vec<GateRow>,
    request: &SurveyRequest<'_>,
) -> Result<GateCheckReport, RegistryError> {
    let SurveyRequest { prefix, after, .. } = *request;
    let long = state.reader.local().read(|view| request.long_name(view, &gates))?;
    let position = |text: &str| {
        let parsed = text.split_once(':').and_then(|(repo, tag)| repo.parse().ok().zip(tag.parse().ok()));
        parsed.filter(|(repo, _)| prefix.covers(repo) || long.as_ref() == Some(repo)).ok_or_else(|| {
            GateError::Invalid(format!("invalid after {text:?}; give the value of next in the previous page"))
        })
    };
    let (after, view, below, wanted) =
        (after.map(position).transpose()?, state.reader.local(), prefix.clone(), gates.clone());
    let tags =
        state.long_reads.run(move || view.read(|view| next_tags(view, &wanted, (&below, long), after))).await??;
    let next = tags.last().filter(|_| tags.len() == PAGE).map(|(repo, tag, _)| format!("{repo}:{tag}"));
    let gates = &gates;
    let examine = |(repo, tag, digest): (RepoName, Tag, Digest)| async move {
        let selecting: Vec<GateRow> = gates.iter().filter(|gate| gate.selects(&tag)).cloned().collect();
        let [of_cache, covering] = state.reader.local().read(|view| covering_gates(view, &selecting, &repo))?;
        let tags = std::slice::from_ref(&tag);
        let write =
            TagWrite { repo: &repo, digest, tags, manifest: None, source: None, overriding: None, verb: "check" };
        let verdict = evaluator.evaluate(&covering, &write).await?;
        let in_cache = cache_verdict(upstreams, (&repo, &tag, digest), &of_cache).await?;

        let scans = verdict.evidence.gates.iter().map(|gate| &gate.scans).chain([&in_cache.evidence.scans]);
        let is_outdated = state.reader.local().read(|view| has_outdated_report(view, scans))?;
        let reasons = [verdict.refused, verdict.unchecked, verdict.rehearsed, in_cache.reasons].concat();
        let found = FailingTag { repository: repo.to_string(), tag: tag.to_string(), digest, reasons };
        Ok::<_, RegistryError>((verdict.is_gated || !of_cache.is_empty()).then_some((found, is_outdated)))
    };
    let results: Vec<_> = stream::iter(tags).map(examine).buffered(AT_ONCE).try_collect().await?;
    let checked = results.iter().flatten().count() as u64;
    let (passing, failing): (Vec<_>, Vec<_>) =
        results.into_iter().flatten().partition(|(tag, _)| tag.reasons.is_empty());
    let outdated = passing.iter().filter(|(_, is_outdated)| *is_outdated).count() as u64;
    Ok(GateCheckReport { checked, outdated, failing: failing.into_iter().map(|(tag, _)| tag).collect(), next })
}

impl SurveyRequest<'_> {
    /// The repository to examine besides those below the prefix. Only gates for caches know about two names.
    fn long_name(&self, view: &dyn View, gates: &[GateRow]) -> Result<Option<RepoName>, RegistryError> {
        let Self { prefix, long_name, .. } = self;
        let Some(LongName { repo, is_readable }) = long_name else { return Ok(None) };
        if gates.iter().all(|gate| gate.caches.is_none()) || prefix.covers(repo) {
            return Ok(None);
        }

        // A report without these tags would be a false success.
        if !is_readable && query::repo(view, repo)?.is_some() {
            let reason = format!("the cache stores {prefix} as {repo}, for which you need the role reader");
            return Err(GateError::Denied(reason).into());
        }
        Ok(is_readable.then(|| repo.clone()))
    }
}

/// The gates of a repository: those that check it as a cache, under either of its names, and the others.
fn covering_gates(view: &dyn View, gates: &[GateRow], repo: &RepoName) -> Result<[Vec<GateRow>; 2], ViewError> {
    let cached_names = if is_plain_cache(view, repo)? { cache_gate::names(view, repo)? } else { Vec::new() };

    let mut of_cache = Vec::new();
    let mut others = Vec::new();
    for gate in gates {
        if gate.caches.is_some() && cached_names.iter().any(|name| gate.prefix.covers(name)) {
            of_cache.push(gate.clone());
        } else if gate.prefix.covers(repo) {
            others.push(gate.clone());
        }
    }
    Ok([of_cache, others])
}

/// Gates accept the report of an earlier database for some days, so such a pass says nothing about the newest findings.
fn has_outdated_report<'e>(view: &dyn View, scans: impl Iterator<Item = &'e ScanEvidence>) -> Result<bool, ViewError> {
    for (image, _) in scans.flat_map(|scans| &scans.reports) {
        let report = scan::image(view, image)?.and_then(|row| row.report);
        if report.map(|report| report.database.digest) != scan::current_database(view)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// A cache may not have fetched the signatures of a tag yet. If that fails, the tag is listed as unchecked.
async fn cache_verdict(
    upstreams: &Upstreams,
    (repo, tag, digest): (&RepoName, &Tag, Digest),
    gates: &[GateRow],
) -> Result<CacheVerdict, RegistryError> {
    let Some(upstream) = upstreams.of(repo)?.filter(|_| !gates.is_empty()) else { return Ok(CacheVerdict::default()) };
    let mut verdict = match upstream.check_stored_tag((repo, tag, digest), gates).await {
        Err(RegistryError::Upstream(error)) => {
            return Ok(CacheVerdict::refusal(format!("{repo}:{tag} cannot be checked: {error}")));
        }
        verdict => verdict?,
    };

    for reason in &mut verdict.reasons {
        *reason = format!("{repo}:{tag} would not pass: {reason}");
    }
    Ok(verdict)
}

/// The tags of the long name come before those below the prefix.
fn next_tags(
    view: &dyn View,
    gates: &[GateRow],
    (prefix, long): (&RepoPrefix, Option<RepoName>),
    after: Option<(RepoName, Tag)>,
) -> Result<Vec<(RepoName, Tag, Digest)>, ViewError> {
    let later = all_repos_below(view, prefix, after.as_ref().map(|(repo, _)| repo).filter(|repo| prefix.covers(repo)));
    let first = after.map(|(repo, tag)| (repo, Some(tag))).or(long.map(|repo| (repo, None))).map(Ok);
    let mut found = Vec::new();
    for entry in first.into_iter().chain(later.map(|entry| entry.map(|(repo, _)| (repo, None)))) {
        let (repo, after) = entry?;
        if covering_gates(view, gates, &repo)?.iter().all(Vec::is_empty) {
            continue;
        }
        for tag in query::tags(view, &repo, after.as_ref(), PAGE - found.len())?.unwrap_or_default() {
            found.extend(query::tag(view, &repo, &tag)?.map(|row| (repo.clone(), tag, row.digest)));
        }
        if found.len() == PAGE {
            break;
        }
    }
    Ok(found)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{Digest, ScanEvidence, has_outdated_report};
    use portolan_meta::codec::encode;
    use portolan_meta::family::Family;
    use portolan_meta::memory::MemoryState;
    use portolan_meta::scan::{IMAGE, MatchRow, ScanDatabase, ScanRow, ScanTarget, image_key};

    #[test]
    fn a_pass_is_outdated_if_it_relies_on_the_report_of_another_database() {
        let image = Digest::sha256_of(b"image");
        let report = MatchRow {
            sbom: image,
            database: ScanDatabase { digest: Digest::sha256_of(b"earlier"), updated_ms: 0 },
            has_packages: true,
            counts: Default::default(),
            at_ms: 0,
            revision: 1,
            unchecked: None,
        };
        let target = ScanTarget { image, config: image };
        let row = ScanRow { target, sbom: None, report: Some(report), failure: None, requested_ms: 0, changed: 1 };
        let mut state = MemoryState::new();
        state.put(Family::Sys, image_key(IMAGE, &image), encode(&row));

        let scanned = ScanEvidence { reports: vec![(image, 1)], ..ScanEvidence::default() };
        assert!(has_outdated_report(&state, [&scanned].into_iter()).unwrap());
        assert!(!has_outdated_report(&state, [&ScanEvidence::default()].into_iter()).unwrap());
    }
}
