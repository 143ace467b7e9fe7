//! Finds the existing tags that would not pass their gates now.

use crate::evaluation::GateEvaluator;
use crate::report::{FailingTag, GateCheckReport};
use futures::stream::{self, StreamExt, TryStreamExt};
use portolan_meta::cache_gate::is_plain_cache;
use portolan_meta::deletion::all_repos_below;
use portolan_meta::gate::GateRow;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::query;
use portolan_meta::scan::{self, ScanEvidence};
use portolan_meta::short_name::other_name;
use portolan_meta::upstream::upstream_of;
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, RepoName, Tag};
use portolan_registry_base::error::{GateError, RegistryError};
use portolan_registry_base::state::StateServices;
use portolan_registry_content::gating::{CacheVerdict, TagWrite};
use portolan_registry_upstreams::Upstreams;

/// Maximum number of tags that a page examines.
const PAGE: usize = 256;
const AT_ONCE: usize = 32;

/// Examines the next tags below a prefix. `after` is [`GateCheckReport::next`] of the previous page.
pub(crate) async fn survey(
    (state, evaluator, upstreams): (&StateServices, &GateEvaluator, &Upstreams),
    gates: Vec<GateRow>,
    prefix: &RepoPrefix,
    after: Option<&str>,
) -> Result<GateCheckReport, RegistryError> {
    if gates.iter().any(|gate| gate.caches.is_some()) {
        state.reader.local().read(|view| refuse_short_name(view, prefix))?;
    }

    let position = |text: &str| {
        let parsed = text.split_once(':').and_then(|(repo, tag)| repo.parse().ok().zip(tag.parse().ok()));
        parsed.filter(|(repo, _)| prefix.covers(repo)).ok_or_else(|| {
            GateError::Invalid(format!("invalid after {text:?}; give the value of next in the previous page"))
        })
    };
    let (after, view, below, wanted) =
        (after.map(position).transpose()?, state.reader.local(), prefix.clone(), gates.clone());
    let tags = state.long_reads.run(move || view.read(|view| next_tags(view, &wanted, &below, after))).await??;
    let next = tags.last().filter(|_| tags.len() == PAGE).map(|(repo, tag, _)| format!("{repo}:{tag}"));
    let gates = &gates;
    let examine = |(repo, tag, digest): (RepoName, Tag, Digest)| async move {
        let is_cache = state.reader.local().read(|view| is_plain_cache(view, &repo))?;
        let covering = state.reader.local().read(|view| covering_gates(view, gates, &repo))?;
        let covering = covering.into_iter().filter(|gate| gate.selects(&tag)).cloned();
        let (of_cache, covering): (Vec<GateRow>, _) = covering.partition(|gate| is_cache && gate.caches.is_some());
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

/// The name under which a cache stores a repository, if a prefix is its short name.
pub(crate) fn long_name(view: &dyn View, prefix: &RepoPrefix) -> Result<Option<RepoName>, ViewError> {
    let Ok(repo) = prefix.as_str().parse() else { return Ok(None) };
    Ok(upstream_of(view, &repo)?.and_then(|cache| cache.long_name(&repo)))
}

/// The check of a short name would find no tag, and pass. It cannot list those of the long name instead, because the
/// roles of the client were checked only for the short one.
fn refuse_short_name(view: &dyn View, prefix: &RepoPrefix) -> Result<(), RegistryError> {
    let Some(long) = long_name(view, prefix)? else { return Ok(()) };

    // The same name may also be a namespace, as in `nginx/unit`.
    let is_namespace = all_repos_below(view, prefix, None).next().transpose()?.is_some();
    if is_namespace || query::repo(view, &long)?.is_none() {
        return Ok(());
    }
    Err(GateError::Invalid(format!("the cache stores {prefix} as {long}; give that name")).into())
}

/// A gate for caches applies to both names of a repository.
fn covering_gates<'g>(view: &dyn View, gates: &'g [GateRow], repo: &RepoName) -> Result<Vec<&'g GateRow>, ViewError> {
    let other = if is_plain_cache(view, repo)? { other_name(view, repo)? } else { None };
    let covers_other =
        |gate: &GateRow| gate.caches.is_some() && other.as_ref().is_some_and(|other| gate.prefix.covers(other));
    Ok(gates.iter().filter(|gate| gate.prefix.covers(repo) || covers_other(gate)).collect())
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

fn next_tags(
    view: &dyn View,
    gates: &[GateRow],
    prefix: &RepoPrefix,
    after: Option<(RepoName, Tag)>,
) -> Result<Vec<(RepoName, Tag, Digest)>, ViewError> {
    let later = all_repos_below(view, prefix, after.as_ref().map(|(repo, _)| repo));
    let first = after.map(|(repo, tag)| Ok((repo, Some(tag))));
    let mut found = Vec::new();
    for entry in first.into_iter().chain(later.map(|entry| entry.map(|(repo, _)| (repo, None)))) {
        let (repo, after) = entry?;
        if covering_gates(view, gates, &repo)?.is_empty() {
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
