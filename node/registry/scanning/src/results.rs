//! The report of one image.

use crate::context::{ScanContext, is_in_scope, is_requested, present};
use crate::exceptions::{covering, invalid};
use crate::image::{ImagePlatforms, PlatformContent, PlatformFields, platforms};
use crate::report::{
    FindingException, FindingReport, PlatformScan, ScanReport, ScanState, ScanSummary, UncheckedReport,
};
use portolan_meta::codec::{corrupt, read};
use portolan_meta::family::Family;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::query;
use portolan_meta::row::ManifestPlace;
use portolan_meta::scan::{self, ExceptionRow, FINDINGS, FindingSeverity, ScanRow, UncheckedSystem};
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, RepoName};
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::image::ImageRef;
use portolan_registry_content::pull::missing_manifest;
use portolan_scan::RowText;
use portolan_units::time::rfc3339;
use serde::Deserialize;
use std::collections::BTreeMap;

/// Maximum number of findings in a report. One platform cannot have as many.
const MAX_FINDINGS: usize = 200_000;

/// An image with the platforms that a client has asked for.
pub(crate) struct SelectedImage {
    pub(crate) repo: RepoName,
    pub(crate) place: ManifestPlace,
    pub(crate) platforms: ImagePlatforms,
    names: BTreeMap<Digest, String>,
}

#[derive(Default, Deserialize)]
struct IndexFields {
    manifests: Vec<IndexEntry>,
}

#[derive(Deserialize)]
struct IndexEntry {
    digest: Digest,
    platform: Option<PlatformFields>,
}

impl SelectedImage {
    pub(crate) fn read(view: &dyn View, image: &ImageRef, wanted: Option<&str>) -> Result<Self, RegistryError> {
        let ImageRef { repo, reference } = image;
        let found = query::resolve(view, repo, reference)?.zip(query::repo(view, repo)?);
        let (manifest, row) = found.ok_or_else(|| missing_manifest(view, repo, reference))?;
        let place = ManifestPlace { repo: row.id, digest: manifest.digest };
        let mut platforms = present(platforms(view, &place, None)?);
        let own = platforms.iter().filter_map(|(digest, one)| Some((*digest, one.row()?.sbom.clone()?.platform?)));
        let entries = serde_json::from_slice::<IndexFields>(&manifest.bytes).unwrap_or_default().manifests;
        let listed = entries.into_iter().filter_map(|entry| Some((entry.digest, entry.platform?.name()?)));
        let names: BTreeMap<Digest, String> = own.chain(listed).collect();
        if let Some(wanted) = wanted {
            let known: Vec<&str> = platforms.iter().filter_map(|(digest, _)| Some(&**names.get(digest)?)).collect();
            let is_meant = |name: &String| format!("{name}/").starts_with(&format!("{wanted}/"));
            // The platform of a single manifest is only known after its scan.
            platforms.retain(|(digest, _)| names.get(digest).map_or(*digest == place.digest, is_meant));
            if platforms.is_empty() {
                let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
                return Err(invalid(format_args!(
                    "{image} has no platform \"{wanted:.64}\"; known platforms: {known}"
                )));
            }
        }
        Ok(Self { repo: repo.clone(), place, platforms, names })
    }

    pub(crate) fn report(&self, view: &dyn View, now_ms: u64) -> Result<ScanReport, RegistryError> {
        let context = ScanContext::read(view)?;
        let (mut notes, mut in_progress, mut scans, mut findings) = (Vec::new(), false, Vec::new(), Vec::new());
        for (digest, content) in &self.platforms {
            let (platform, state) = (self.names.get(digest).cloned(), context.state(content));
            let place = ManifestPlace { digest: *digest, ..self.place };
            let (is_busy, note) = progress(view, &context, (&self.repo, &place), content, now_ms)?;
            in_progress |= is_busy;
            let label = platform.as_ref().filter(|_| self.platforms.len() > 1).map(|name| format!("{name}: "));
            notes.extend(note.map(|note| (state, label.unwrap_or_default() + &note)));
            self.add_findings(view, (digest, platform.as_ref()), now_ms, &mut findings)?;
            let sbom = content.row().and_then(|row| row.sbom.as_ref());
            scans.push(PlatformScan {
                digest: *digest,
                platform,
                state: state.into(),
                os: sbom.and_then(|sbom| sbom.os.clone()),
                packages: sbom.map_or(0, |sbom| sbom.packages),
                sbom: sbom.map(|sbom| sbom.referrer),
                unchecked: content.unchecked().map(|system| self.unchecked(view, system, now_ms)).transpose()?,
            });
        }
        findings.sort_by(|(one, a), (other, b)| (one, &a.id).cmp(&(other, &b.id)));
        let reports = self.platforms.iter().filter_map(|(_, content)| content.row()?.report.as_ref());
        Ok(ScanReport {
            digest: self.place.digest,
            state: context.worst_state(&self.platforms).into(),
            error: notes.into_iter().max_by_key(|(state, _)| *state).map(|(_, note)| note),
            in_progress,
            database: reports.map(|report| report.database).min_by_key(|used| used.updated_ms).map(Into::into),
            platforms: scans,
            findings: findings.into_iter().map(|(_, finding)| finding).collect(),
        })
    }

    fn unchecked(&self, view: &dyn View, system: &UncheckedSystem, now_ms: u64) -> Result<UncheckedReport, ViewError> {
        let id = system.id();
        let exception = covering(view, (&RepoPrefix::covering(&self.repo), &self.repo), &[&id], now_ms)?.map(describe);
        Ok(UncheckedReport { id, cause: system.cause.into(), reason: system.to_string(), exception })
    }

    fn add_findings(
        &self,
        view: &dyn View,
        (image, platform): (&Digest, Option<&String>),
        now_ms: u64,
        findings: &mut Vec<(FindingSeverity, FindingReport)>,
    ) -> Result<(), RegistryError> {
        let prefixes =
            if scan::exceptions(view, 1)?.is_empty() { Vec::new() } else { RepoPrefix::covering(&self.repo) };
        for found in row_text(view, FINDINGS, image)?.findings() {
            if findings.len() == MAX_FINDINGS {
                return Err(invalid(format_args!(
                    "the image has more than {MAX_FINDINGS} findings; select a platform"
                )));
            }
            let exception = covering(view, (&prefixes, &self.repo), &Vec::from_iter(found.ids()), now_ms)?;
            let report = FindingReport {
                id: found.id.to_owned(),
                aliases: found.ids().skip(1).map(str::to_owned).collect(),
                severity: found.severity.into(),
                title: read(view, Family::Sys, &scan::title_key(found.id))?.unwrap_or_default(),
                package: found.package.to_owned(),
                version: found.version.to_owned(),
                fixed_version: Some(found.fixed_version.to_owned()).filter(|version| !version.is_empty()),
                platform: platform.cloned(),
                exception: exception.map(describe),
            };
            findings.push((found.severity, report));
        }
        Ok(())
    }
}

fn describe(row: ExceptionRow) -> FindingException {
    FindingException { until: rfc3339(row.until_ms), reason: row.reason, by: row.by }
}

/// Returns whether the cluster is still working on a platform, and why it has no current report.
pub(crate) fn progress(
    view: &dyn View,
    context: &ScanContext,
    (repo, place): (&RepoName, &ManifestPlace),
    content: &PlatformContent,
    now_ms: u64,
) -> Result<(bool, Option<String>), ViewError> {
    if let PlatformContent::Unsupported(reason) = content {
        return Ok((false, Some((*reason).to_owned())));
    }
    let row = content.row();
    if let Some(failure) = row.and_then(|row| context.failure(row)) {
        return Ok((false, Some(failure.error.clone())));
    }
    let is_current = row.is_some_and(|row| context.is_current(row) && !context.awaits_java(row))
        && !is_requested(view, &place.digest)?;
    if let Some(reason) = context.exemption(repo) {
        return Ok((false, (!is_current).then_some(reason)));
    }
    if is_current && row.map(|row| is_attached(view, place, row)).transpose()? == Some(true) {
        // No pipeline should wait for the second reading of a whole registry, or get an `error` until then.
        return Ok((false, None));
    }
    let Some(target) = content.target() else {
        return Ok((false, Some("the cache has not fetched this platform; pull it first".to_owned())));
    };
    let places = context.places(view, &target)?;
    // A gate also asks about a manifest that is not stored yet.
    if !places.is_empty() && !is_in_scope(view, place, row, now_ms)? {
        let reason = "it has no tag, and was not used for 30 days; run `portolan scan run`";
        return Ok((false, (!is_current).then(|| reason.to_owned())));
    }
    let reason = if context.candidates().next().is_none() {
        "no node can scan now; see `portolan scan status`"
    } else if !places.is_empty() && context.owner(&target.image, &places).is_none() {
        "no scanning node is in a region that may store it; set scan.trivy on one"
    } else if matches!(content, PlatformContent::Arriving(_)) {
        "its layers have not arrived yet"
    } else {
        return Ok((true, None));
    };
    Ok((true, Some(reason.to_owned())))
}

pub(crate) fn is_attached(view: &dyn View, place: &ManifestPlace, row: &ScanRow) -> Result<bool, ViewError> {
    let Some(sbom) = &row.sbom else { return Ok(false) };
    Ok(query::manifest_row(view, place.repo, &sbom.referrer)?.is_some())
}

/// Returns the packages or the findings of an image; none if it has no such row.
pub(crate) fn row_text(view: &dyn View, kind: &[u8], image: &Digest) -> Result<RowText, ViewError> {
    let key = scan::image_key(kind, image);
    let Some(row) = view.get(Family::Sys, &key)? else { return Ok(RowText::default()) };
    RowText::inflate(&row).ok_or_else(|| corrupt(Family::Sys, &key, "the row cannot be inflated"))
}

/// Whether the cluster scans images, or still has results.
pub fn is_used(view: &dyn View) -> Result<bool, ViewError> {
    Ok(scan::settings(view)?.is_some() || !view.scan(Family::Sys, scan::IMAGE, None, 1)?.is_empty())
}

/// Summarizes images of a repository. One without a result has no summary if the cluster will not scan it.
///
/// # Errors
/// If a read fails.
pub fn summaries(view: &dyn View, repo: &RepoName, images: &[Digest]) -> Result<Vec<Option<ScanSummary>>, ViewError> {
    let is_used = is_used(view)?;
    let Some(row) = query::repo(view, repo)?.filter(|_| is_used) else { return Ok(vec![None; images.len()]) };
    let context = ScanContext::read(view)?;
    let summary = |digest: &Digest| {
        let platforms = present(platforms(view, &ManifestPlace { repo: row.id, digest: *digest }, None)?);
        let (state, mut counts) = (context.worst_state(&platforms), [0; 5]);
        for report in platforms.iter().filter_map(|(_, content)| content.row()?.report.as_ref()) {
            counts = std::array::from_fn(|severity| counts[severity] + report.counts[severity]);
        }
        let is_idle = matches!(state, ScanState::Pending | ScanState::Unsupported) && context.exemption(repo).is_some();
        let is_unchecked = platforms.iter().any(|(_, content)| content.unchecked().is_some());
        Ok((!is_idle).then(|| ScanSummary::new(state, counts, is_unchecked)))
    };
    images.iter().map(summary).collect()
}
