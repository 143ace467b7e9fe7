//! Finds the images with a vulnerability or a package, and counts images by their state. Both read all manifests that
//! the client may pull, and no blob.

use crate::context::{ScanContext, is_in_scope, present};
use crate::exceptions::{check_id, invalid};
use crate::image::{ImagePlatforms, NO_IMAGE, PlatformContent, is_sbom, platforms};
use crate::report::{FoundImage, FoundPackage, RegionPull, ScanSearchReport, ScanState, ScanningReport};
use crate::results::row_text;
use portolan_meta::deletion::{active_parents, all_repos_below, hold_names, holds_in};
use portolan_meta::glob::matches_glob;
use portolan_meta::manifest_tree::manifests_in;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::query;
use portolan_meta::row::{ChildKind, ManifestPlace};
use portolan_meta::scan::{self, DAY_MS, FINDINGS, PACKAGES};
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, RepoName};
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::open_enum::OpenEnum;
use portolan_scan::Package;
use portolan_units::time::iso_day;
use std::collections::{BTreeMap, BTreeSet};

const MANIFESTS_PER_READ: usize = 256;
/// A page ends after this number of images, even without a result.
const EXAMINED_PER_PAGE: usize = 50_000;
/// Maximum number of tags and of packages of one result.
const MAX_LISTED: usize = 100;
const MAX_PATTERN_BYTES: usize = 256;

/// What a client searches for. Case does not matter.
#[derive(Clone, Debug)]
pub enum ScanQuery {
    Vulnerability(String),
    /// Globs in lower case.
    Package {
        name: String,
        version: String,
    },
}

impl ScanQuery {
    /// # Errors
    /// `Scan` for an invalid id.
    pub fn vulnerability(id: &str) -> Result<Self, RegistryError> {
        check_id(id).map(|()| Self::Vulnerability(id.to_ascii_lowercase()))
    }

    /// Parses `NAME[@VERSION]`. A leading `@` belongs to the name.
    ///
    /// # Errors
    /// `Scan` for an empty or a long text.
    pub fn package(text: &str) -> Result<Self, RegistryError> {
        let text = text.to_ascii_lowercase();
        let (name, version) = text.rsplit_once('@').filter(|(name, _)| !name.is_empty()).unwrap_or((&text, "*"));
        let is_other_syntax = text.starts_with("pkg:") || text.contains(['<', '>', '=']);
        if is_other_syntax || name.is_empty() || version.is_empty() || text.len() > MAX_PATTERN_BYTES {
            return Err(invalid(format_args!(
                "give a package as NAME or NAME@VERSION, in up to {MAX_PATTERN_BYTES} bytes; * stands for any text"
            )));
        }
        Ok(Self::Package { name: name.to_owned(), version: version.to_owned() })
    }

    /// Adds the packages of one platform that match.
    fn search(&self, view: &dyn View, image: &Digest, found: &mut BTreeSet<FoundPackage>) -> Result<(), ViewError> {
        let (kind, literal) = match self {
            Self::Vulnerability(id) => (FINDINGS, id.as_str()),
            Self::Package { name, .. } => {
                (PACKAGES, name.split(['*', '-', '_']).max_by_key(|part| part.len()).unwrap_or(""))
            }
        };
        let row = row_text(view, kind, image)?.lines_with(literal);
        let package = |name: &str, version: &str| FoundPackage { name: name.to_owned(), version: version.to_owned() };
        match self {
            Self::Vulnerability(id) if id.starts_with("os:") => {
                let system = portolan_meta::scan::image(view, image)?.and_then(|row| row.report?.unchecked);
                found.extend(system.filter(|one| one.id() == *id).map(|one| package(&one.family, &one.release)));
            }
            Self::Vulnerability(id) => {
                let affected = row.findings().filter(|finding| finding.ids().any(|own| matches_id(own, id)));
                found.extend(affected.map(|finding| package(finding.package, finding.version)).take(MAX_LISTED));
            }
            Self::Package { name, version } => {
                let is_meant = |one: &Package<'_>| {
                    (matches_name(one.name, name) || !one.source.is_empty() && matches(one.source, name))
                        && matches_version(one.version, version)
                };
                found
                    .extend(row.packages().filter(is_meant).map(|one| package(one.name, one.version)).take(MAX_LISTED));
            }
        }
        Ok(())
    }
}

/// People leave out the group of a Java package and the epoch of a version, which both end with a colon.
fn matches(text: &str, glob: &str) -> bool {
    let text = text.to_ascii_lowercase();
    matches_glob(&text, glob) || text.split_once(':').is_some_and(|(_, rest)| matches_glob(rest, glob))
}

/// Advisories for Python write each `_` as `-`.
fn matches_name(name: &str, glob: &str) -> bool {
    matches(&name.replace('_', "-"), &glob.replace('_', "-"))
}

/// Debian and Ubuntu number the revisions of an advisory, as in `DSA-5764-1`.
fn matches_id(id: &str, wanted: &str) -> bool {
    let has_revision = ["dsa-", "dla-", "usn-"].iter().any(|kind| wanted.starts_with(kind));
    id.eq_ignore_ascii_case(wanted)
        || has_revision && id.rsplit_once('-').is_some_and(|(id, _)| id.eq_ignore_ascii_case(wanted))
}

/// Advisories name the version of the authors: without the revision or the suffix of a distribution, and without Go's `v`.
fn matches_version(version: &str, glob: &str) -> bool {
    let (version, glob) = (version.trim_start_matches('v'), glob.trim_start_matches('v'));
    let ends = [Some(version.len()), version.rfind('-'), version.find(['+', '~'])];
    ends.into_iter().flatten().any(|end| matches(&version[..end], glob))
}

/// The repositories that a client has asked for, and may read.
#[derive(Clone, Debug)]
pub struct SearchScope {
    pub prefix: RepoPrefix,
    pub readable: Vec<RepoPrefix>,
}

/// A position in the order of all manifests.
pub(crate) type SearchCursor = (RepoName, Digest);

/// An image with at least one container image among its platforms.
struct WalkedImage<'a> {
    repo: &'a RepoName,
    /// Saves a read for each result in most repositories.
    repo_has_holds: bool,
    place: ManifestPlace,
    platforms: ImagePlatforms,
}

impl SearchScope {
    pub(crate) fn cursor(&self, text: &str) -> Result<SearchCursor, RegistryError> {
        let parsed = text.split_once('@').and_then(|(repo, digest)| repo.parse().ok().zip(digest.parse().ok()));
        let invalid =
            || invalid(format_args!("invalid after \"{text:.400}\"; give the value of next in the previous page"));
        parsed.filter(|(repo, _)| self.covers(repo)).ok_or_else(invalid)
    }

    fn covers(&self, repo: &RepoName) -> bool {
        self.prefix.covers(repo) && self.readable.iter().any(|prefix| prefix.covers(repo))
    }

    /// Calls `each` with the images of one page, until it returns false. Returns the cursor of the next page.
    fn walk(
        &self,
        view: &dyn View,
        after: Option<SearchCursor>,
        mut each: impl FnMut(&WalkedImage<'_>) -> Result<bool, ViewError>,
    ) -> Result<Option<SearchCursor>, ViewError> {
        let later = all_repos_below(view, &self.prefix, after.as_ref().map(|(repo, _)| repo));
        let first = after.map(|(repo, digest)| Ok(query::repo(view, &repo)?.map(|row| (repo, row.id, Some(digest)))));
        let mut examined = 0;
        for entry in first.into_iter().chain(later.map(|entry| entry.map(|(repo, row)| Some((repo, row.id, None))))) {
            let Some((repo, id, mut after)) = entry?.filter(|(repo, ..)| self.covers(repo)) else { continue };
            let repo_has_holds = !holds_in(view, id, None, 1)?.is_empty();
            loop {
                let page = manifests_in(view, id, after.as_ref(), MANIFESTS_PER_READ)?;
                after = page.get(MANIFESTS_PER_READ - 1).map(|(last, _)| *last);
                for (digest, _) in page.into_iter().filter(|(_, row)| !is_sbom(row)) {
                    let place = ManifestPlace { repo: id, digest };
                    let mut platforms = present(platforms(view, &place, None)?);
                    platforms.retain(|(_, content)| !matches!(content, PlatformContent::Unsupported(NO_IMAGE)));
                    examined += 1;
                    let goes_on =
                        platforms.is_empty() || each(&WalkedImage { repo: &repo, repo_has_holds, place, platforms })?;
                    if !goes_on || examined == EXAMINED_PER_PAGE {
                        return Ok(Some((repo, place.digest)));
                    }
                }
                if after.is_none() {
                    break;
                }
            }
        }
        Ok(None)
    }

    /// Returns one page of up to `limit` results.
    pub(crate) fn find(
        &self,
        view: &dyn View,
        wanted: &ScanQuery,
        (after, limit): (Option<SearchCursor>, usize),
        now_ms: u64,
    ) -> Result<ScanSearchReport, ViewError> {
        let (context, mut report) = (ScanContext::read(view)?, ScanSearchReport::default());
        let next = self.walk(view, after, |image| {
            let (mut packages, mut affected) = (BTreeSet::new(), vec![image.place.digest]);
            for (digest, _) in image.platforms.iter().filter(|(_, content)| content.row().is_some()) {
                let mut own = BTreeSet::new();
                wanted.search(view, digest, &mut own)?;
                affected.extend((!own.is_empty() && *digest != image.place.digest).then_some(*digest));
                packages.append(&mut own);
            }
            let is_current = image.is_current(&context);
            let is_complete = is_current && !image.is_unchecked() && image.has_packages(&context);
            if is_complete && packages.is_empty() {
                return Ok(true);
            }
            let Some(tags) = image.own_tags(view, MAX_LISTED)? else { return Ok(true) };
            if !is_complete {
                let is_in_scope = image.is_in_scope(view, &context, now_ms)?;
                *(if is_in_scope { &mut report.not_scanned } else { &mut report.out_of_scope }) += 1;
                report.unchecked += u64::from(is_in_scope && is_current);
            }
            if !packages.is_empty() {
                report.images.push(image.describe(view, (tags, packages), &affected, now_ms)?);
            }
            Ok(report.images.len() < limit)
        })?;
        Ok(ScanSearchReport { next: next.map(|(repo, digest)| format!("{repo}@{digest}")), ..report })
    }

    /// Adds the images in scope of one page to a report.
    pub(crate) fn count(
        &self,
        view: &dyn View,
        after: Option<SearchCursor>,
        now_ms: u64,
        report: &mut ScanningReport,
    ) -> Result<Option<SearchCursor>, ViewError> {
        let context = ScanContext::read(view)?;
        self.walk(view, after, |image| {
            if image.own_tags(view, 1)?.is_some() && image.is_in_scope(view, &context, now_ms)? {
                let state = context.worst_state(&image.platforms);
                *report.images.entry(OpenEnum::from(state).to_string()).or_default() += 1;
                report.outdated += u64::from(state <= ScanState::Scanned && !image.is_current(&context));
                report.unchecked += u64::from(image.is_unchecked());
            }
            Ok(true)
        })
    }
}

impl WalkedImage<'_> {
    fn is_current(&self, context: &ScanContext) -> bool {
        self.platforms.iter().all(|(_, content)| {
            content.row().is_some_and(|row| context.is_current(row) && !context.lacks_analysis(row))
        })
    }

    fn is_unchecked(&self) -> bool {
        self.platforms.iter().any(|(_, content)| content.unchecked().is_some())
    }

    fn has_packages(&self, context: &ScanContext) -> bool {
        self.platforms.iter().all(|(_, content)| context.state(content) != ScanState::NoPackages)
    }

    /// Returns `None` for a platform without a tag, because its index stands for it.
    fn own_tags(&self, view: &dyn View, limit: usize) -> Result<Option<Vec<String>>, ViewError> {
        let ManifestPlace { repo, digest } = &self.place;
        let tags = query::tags_of(view, *repo, digest, limit)?;
        let stands_alone = !tags.is_empty() || active_parents(view, ChildKind::Manifest, digest, *repo, 1)?.is_empty();
        Ok(stands_alone.then(|| tags.iter().map(|(tag, _)| tag.to_string()).collect()))
    }

    fn is_in_scope(&self, view: &dyn View, context: &ScanContext, now_ms: u64) -> Result<bool, ViewError> {
        let row = self.platforms.iter().filter_map(|(_, content)| content.row()).max_by_key(|row| row.requested_ms);
        Ok(!context.excludes(self.repo) && is_in_scope(view, &self.place, row, now_ms)?)
    }

    /// `affected`: the manifests whose pulls and holds count.
    fn describe(
        &self,
        view: &dyn View,
        (tags, packages): (Vec<String>, BTreeSet<FoundPackage>),
        affected: &[Digest],
        now_ms: u64,
    ) -> Result<FoundImage, ViewError> {
        let (mut days, mut holds) = (BTreeMap::<String, u64>::new(), BTreeSet::new());
        for place in affected.iter().map(|digest| ManifestPlace { digest: *digest, ..self.place }) {
            for (region, day) in scan::pull_days(view, &place)? {
                days.entry(region).and_modify(|known| *known = day.max(*known)).or_insert(day);
            }
            if self.repo_has_holds {
                holds.extend(hold_names(view, &place, now_ms)?);
            }
        }
        let pull = |(region, day): (String, u64)| RegionPull { region, day: iso_day(day * DAY_MS) };
        Ok(FoundImage {
            repo: self.repo.to_string(),
            digest: self.place.digest,
            tags,
            packages: packages.into_iter().take(MAX_LISTED).collect(),
            pulled: days.into_iter().map(pull).collect(),
            holds: holds.into_iter().collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_version_matches_as_an_advisory_names_it() {
        for version in ["3.0.1", "v3.0.1", "1:3.0.1-1+deb12u2", "3.0.1+dfsg-2", "3.0.1-r0", "3.0.1-43.el9_0"] {
            let found = [version, "3.0.1", "v3.0.1", "3.0", "3.0.10"].map(|glob| super::matches_version(version, glob));
            assert_eq!(found, [true, true, true, false, false], "{version}");
        }
    }
}
