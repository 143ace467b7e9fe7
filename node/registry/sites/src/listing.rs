//! The list of sites: their states, and whether they have an image.

use portolan_meta::access::principal_name;
use portolan_meta::deletion::all_repos_below;
use portolan_meta::gate::quarantine_within;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::site::{self, Revision, SILENT_MS, SiteRow, SiteStatement};
use portolan_meta::site_images::{attachments, subject_of};
use portolan_meta::view::{View, ViewError};
use portolan_meta::{query, upstream};
use portolan_oci::{Digest, Reference, RepoName, Tag};
use portolan_registry_base::error::{EventError, GateError, RegistryError};
use portolan_registry_base::image::ImageRef;
use portolan_registry_base::open_enum::OpenEnum;
use portolan_units::time::rfc3339;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};

/// Clusters that take turns within this time share a robot. Each reports once a minute.
const SHARED_MS: u64 = 5 * 60_000;

/// Selects sites.
#[derive(Clone, Debug)]
pub enum SitesSubject {
    /// Those whose prefixes overlap this one.
    Prefix(RepoPrefix),
    /// Those whose prefixes contain this image.
    Image(ImageRef),
}

/// The sites of this hub.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SitesReport {
    /// In the order of their names.
    pub sites: Vec<SiteReport>,
    /// The digest of the requested image.
    #[schemars(with = "Option<String>")]
    pub digest: Option<Digest>,
}

/// How a site follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum SiteState {
    Current,
    Behind,
    Failing,
    Silent,
}

/// A site, by its last report.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SiteReport {
    /// The name of its robot.
    pub name: String,
    /// The prefix that it follows.
    #[schemars(with = "String")]
    pub prefix: RepoPrefix,
    /// `current`: it has all changes. `silent`: it has not reported for 30 minutes.
    pub state: OpenEnum<SiteState>,
    /// When it last had all changes, in RFC 3339.
    pub current_as_of: Option<String>,
    /// The time of its last recorded report, in RFC 3339. Unchanged reports are recorded every 10 minutes.
    pub seen_at: String,
    /// Its version of Portolan.
    pub version: String,
    /// Why it cannot follow.
    pub error: Option<String>,
    /// Since when it reports errors, in RFC 3339.
    pub failing_since: Option<String>,
    /// Whether it serves the requested image; `null` without one, or if the site does not select it.
    pub has_image: Option<bool>,
    /// Number of tags that it has not moved, because an image of their release is quarantined; 0 while it fetches.
    #[serde(default)]
    pub withheld: usize,
    /// Bytes that it did not have to fetch because of deltas.
    #[serde(default)]
    pub delta_saved_bytes: u64,
}

impl SiteReport {
    /// Its error, or why it lacks tags although it is current.
    #[must_use]
    pub fn remark(&self) -> Option<String> {
        let withheld = || format!("tags that wait because their release has a quarantined image: {}", self.withheld);
        self.error.clone().or_else(|| (self.withheld > 0).then(withheld))
    }
}

impl SiteState {
    pub const ALL: [Self; 4] = [Self::Current, Self::Behind, Self::Failing, Self::Silent];

    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Current => "current",
            Self::Behind => "behind",
            Self::Failing => "failing",
            Self::Silent => "silent",
        }
    }
}

impl SitesReport {
    #[must_use]
    pub fn count(&self, state: SiteState) -> usize {
        self.sites.iter().filter(|site| site.state == state).count()
    }

    /// Whether a site lacks the requested image, or without one, any change.
    #[must_use]
    pub fn lags(&self, site: &SiteReport) -> bool {
        if self.digest.is_some() { site.has_image == Some(false) } else { site.state != SiteState::Current }
    }

    /// Whether no site lags. An image that no site selects has arrived nowhere.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        let is_selected = self.digest.is_none() || self.sites.iter().any(|site| site.has_image.is_some());
        is_selected && !self.sites.iter().any(|site| self.lags(site))
    }

    /// The result in one line.
    #[must_use]
    pub fn summary(&self) -> String {
        let selecting = self.sites.iter().filter_map(|site| site.has_image);
        match (self.digest, selecting.clone().count()) {
            (Some(_), 0) => "no site selects this image".to_owned(),
            (Some(_), all) => format!("sites with the image: {} of {all}", selecting.filter(|has| *has).count()),
            (None, _) => SiteState::ALL.map(|state| format!("{} {}", self.count(state), state.name())).join(", "),
        }
    }

    pub(crate) fn read(view: &dyn View, subject: &SitesSubject, now_ms: u64) -> Result<Self, RegistryError> {
        let (prefix, image) = match subject {
            SitesSubject::Prefix(prefix) => (prefix.clone(), None),
            SitesSubject::Image(image) => ((&image.repo).into(), Some(RolledOutImage::read(view, image)?)),
        };
        let (mut sites, mut revisions) = (Vec::new(), RevisionCache::default());
        for SiteRow { last, seen_ms, failing_ms, replaced_ms } in site::sites(view, &prefix)? {
            let (now, is_shared) = (site::cursor(view, &last.name.prefix)?, replaced_ms[0] + SHARED_MS > now_ms);
            let done = last.done.and_then(|done| done.within(now)).filter(|_| !is_shared);
            let state = match done {
                _ if now_ms > seen_ms + SILENT_MS => SiteState::Silent,
                _ if is_shared || last.error.is_some() => SiteState::Failing,
                Some(done) if !last.is_busy && (done == now.revision || revisions.of(view, &last)? <= done) => {
                    SiteState::Current
                }
                _ => SiteState::Behind,
            };
            let shared = is_shared.then(|| "several clusters use this robot; give each site its own".to_owned());
            sites.push(SiteReport {
                name: principal_name(view, last.name.principal)?.unwrap_or_default(),
                state: state.into(),
                has_image: image.as_ref().and_then(|image| image.is_at(&last, done)),
                current_as_of: last.current_ms.map(rfc3339),
                seen_at: rfc3339(seen_ms),
                failing_since: failing_ms.map(rfc3339),
                prefix: last.name.prefix,
                version: last.version,
                withheld: if last.is_busy { 0 } else { last.lacking.len() },
                delta_saved_bytes: last.saved_bytes.unwrap_or(0),
                error: shared.or(last.error),
            });
        }
        sites.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(Self { sites, digest: image.map(|image| image.digest) })
    }
}

/// The revisions of the repositories below each followed prefix, the latest first.
#[derive(Default)]
struct RevisionCache(HashMap<RepoPrefix, Vec<(Revision, RepoName)>>);

impl RevisionCache {
    /// Returns the last change that concerns a site.
    fn of(&mut self, view: &dyn View, site: &SiteStatement) -> Result<Revision, ViewError> {
        let prefix = &site.name.prefix;
        if site.only.is_empty() {
            return Ok(site::cursor(view, prefix)?.revision);
        }
        let repos = self.0.entry(prefix.clone()).or_default();
        if repos.is_empty() {
            for entry in all_repos_below(view, prefix, None) {
                let (name, _) = entry?;
                repos.push((site::revisions(view, &(&name).into())?.images, name));
            }
            repos.sort_by(|one, other| other.cmp(one));
        }
        let last = repos.iter().find(|(_, name)| upstream::selects(prefix, &site.only, name));
        Ok(site::quarantine_revision(view, prefix)?.max(last.map(|(revision, _)| *revision).unwrap_or_default()))
    }
}

struct RolledOutImage {
    repo: RepoName,
    digest: Digest,
    /// The requested tag, or all tags of the requested digest, with their last moves.
    tags: BTreeMap<Tag, Revision>,
    /// The last push of a signature or another part.
    changed_ms: u64,
}

impl RolledOutImage {
    fn read(view: &dyn View, ImageRef { repo, reference }: &ImageRef) -> Result<Self, RegistryError> {
        let found = query::repo(view, repo)?.zip(query::resolve(view, repo, reference)?);
        let (row, manifest) = found.ok_or_else(|| RegistryError::manifest_unknown(repo, reference.clone()))?;
        let digest = manifest.digest;
        if let Some(refusal) = quarantine_within(view, repo, &digest)? {
            return Err(GateError::from(refusal).into());
        }
        let named = match reference {
            Reference::Tag(tag) => vec![tag.clone()],
            Reference::Digest(_) => {
                query::tags_of(view, row.id, &digest, usize::MAX)?.into_iter().map(|(tag, _)| tag).collect()
            }
        };
        let mut tags = BTreeMap::new();
        for tag in named.iter().filter(|tag| subject_of(tag, &digest).is_none()) {
            tags.insert(tag.clone(), site::move_revision(view, repo, tag)?);
        }
        if tags.is_empty() {
            let advice = "sites report only about tagged images; give the tag, or the digest to which it points";
            return Err(EventError::invalid("image", advice).into());
        }
        // Pushes from before level 4 have no revision.
        let revised_ms = site::revisions(view, &repo.into())?.images.at_ms();
        let changed_ms = attachments(view, row.id, digest)?.changed_ms.min(revised_ms);
        Ok(Self { repo: repo.clone(), digest, tags, changed_ms })
    }

    fn is_at(&self, site: &SiteStatement, done: Option<Revision>) -> Option<bool> {
        let selected = self.tags.iter().filter(|(tag, _)| site.tags.as_ref().is_none_or(|tags| tags.matches(tag)));
        let has_tag = selected.map(|(tag, moved)| {
            done.is_some_and(|done| done >= *moved && done.at_ms() >= self.changed_ms)
                && !site.lacking.contains(&format!("{}:{tag}", self.repo))
        });
        has_tag.max().filter(|_| upstream::selects(&site.name.prefix, &site.only, &self.repo))
    }
}
