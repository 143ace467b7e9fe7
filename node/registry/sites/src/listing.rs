//! The list of sites: their states, and whether they have an image.

use crate::selection::InventorySelection;
use portolan_meta::access::principal_name;
use portolan_meta::deletion::all_repos_below;
use portolan_meta::gate::quarantine_within;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::site::{
    self, KeptLayers, RecentChanges, Revision, SHARED_MS, SILENT_MS, SiteRow, SiteStatement, residency,
};
use portolan_meta::site_images::{ImageSelection, attachments, subject_of};
use portolan_meta::view::{View, ViewError};
use portolan_meta::{query, upstream};
use portolan_oci::{Digest, Platform, Reference, RepoName, Tag};
use portolan_registry_base::error::{EventError, GateError, RegistryError};
use portolan_registry_base::image::ImageRef;
use portolan_registry_base::inventory::MAX_KEPT_LAYERS;
use portolan_registry_base::open_enum::OpenEnum;
use portolan_units::text::printable;
use portolan_units::time::rfc3339;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, HashMap};

const SHARED_ROBOT: &str = "several clusters use this robot, or copies of one disk; give each site its own robot, and \
                            then run `portolan site rm` for this one";

/// Number of withheld tags in a remark.
const NAMED_TAGS: usize = 8;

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
    /// Whether it serves the requested image; `null` without one, or if the site does not select it or must not store it.
    pub has_image: Option<bool>,
    /// Number of tags that it has not moved, because an image of their release is quarantined; 0 while it fetches.
    #[serde(default)]
    pub withheld: usize,
    /// These tags. Only readers of its whole prefix see them.
    #[serde(default)]
    pub withheld_tags: Vec<String>,
    /// The platforms that it fetches ahead; empty for all.
    #[serde(default)]
    pub platforms: Vec<String>,
    /// Number of its tags whose images have none of these platforms. It does not count as having such an image.
    #[serde(default)]
    pub without_platform: usize,
    /// Bytes that it did not have to fetch because of deltas.
    #[serde(default)]
    pub delta_saved_bytes: u64,
    /// Up to 32 purged layers as `REPO@DIGEST` that it still stores, each with up to 4 images that contain the layer. Only
    /// readers of its whole prefix see them.
    #[serde(default)]
    #[schemars(with = "BTreeMap<String, Vec<String>>")]
    pub kept_layers: KeptLayers,
}

impl SiteReport {
    /// Its error, or how it differs from the hub although it is current.
    #[must_use]
    pub fn remark(&self) -> Option<String> {
        if self.error.is_some() {
            return self.error.clone();
        }

        let mut parts = Vec::new();
        if self.withheld > 0 {
            let names: Vec<String> = self.withheld_tags.iter().take(NAMED_TAGS).map(|tag| printable(tag)).collect();
            let rest = if self.withheld > names.len() { " …" } else { "" };
            let names = if names.is_empty() { String::new() } else { format!(" ({}{rest})", names.join(" ")) };
            parts.push(format!(
                "tags that wait because their release has a quarantined image: {}{names}",
                self.withheld
            ));
        }
        if self.without_platform > 0 {
            parts.push(format!("tags without an image for {}: {}", self.platforms.join(","), self.without_platform));
        }
        if !self.kept_layers.is_empty() {
            let count = self.kept_layers.len();
            let rest = if count < MAX_KEPT_LAYERS { "" } else { " or more" };
            parts.push(format!("purged layers that its other images still contain: {count}{rest}"));
        }
        (!parts.is_empty()).then(|| parts.join("; "))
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
        let (prefix, mut image) = match subject {
            SitesSubject::Prefix(prefix) => (prefix.clone(), None),
            SitesSubject::Image(image) => ((&image.repo).into(), Some(RolledOutImage::read(view, image)?)),
        };
        let rows = site::sites(view, &prefix)?;
        let mut changes = FleetChanges::of(view, &rows)?;

        let mut sites = Vec::new();
        for SiteRow { last, seen_ms, failing_ms, replaced_ms, is_shared, .. } in rows {
            let now = site::cursor(view, &last.name.prefix)?;
            let is_shared = is_shared || replaced_ms[0] + SHARED_MS > now_ms;
            let done = last.done.and_then(|done| done.within(now)).filter(|_| !is_shared);
            let state = match done {
                _ if now_ms > seen_ms + SILENT_MS => SiteState::Silent,
                _ if is_shared || last.error.is_some() => SiteState::Failing,
                Some(done) if !last.is_busy && (done == now.revision || !changes.concern(view, &last, done)?) => {
                    SiteState::Current
                }
                _ => SiteState::Behind,
            };

            let has_image = image.as_mut().map(|image| image.is_at(view, &last, done)).transpose()?.flatten();
            let withheld_tags = if last.is_busy { Vec::new() } else { last.lacking };
            sites.push(SiteReport {
                name: principal_name(view, last.name.principal)?.unwrap_or_default(),
                state: state.into(),
                has_image,
                kept_layers: site::kept_layers(view, &last.name)?,
                current_as_of: last.current_ms.map(rfc3339),
                seen_at: rfc3339(seen_ms),
                failing_since: failing_ms.map(rfc3339),
                prefix: last.name.prefix,
                version: last.version,
                withheld: withheld_tags.len(),
                withheld_tags,
                platforms: last.platforms.into_iter().map(String::from).collect(),
                without_platform: last.without_platform.unwrap_or(0),
                delta_saved_bytes: last.saved_bytes.unwrap_or(0),
                error: is_shared.then(|| SHARED_ROBOT.to_owned()).or(last.error),
            });
        }
        sites.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(Self { sites, digest: image.map(|image| image.digest) })
    }
}

/// What has changed below each followed prefix. It is read once for all sites.
struct FleetChanges {
    logs: HashMap<RepoPrefix, RecentChanges>,
    /// The revisions of the repositories, the latest first. They are read for sites that are behind the log.
    repos: HashMap<RepoPrefix, Vec<(Revision, RepoName)>>,
    known: HashMap<InventorySelection, bool>,
}

impl FleetChanges {
    fn of(view: &dyn View, sites: &[SiteRow]) -> Result<Self, ViewError> {
        let mut oldest = HashMap::<&RepoPrefix, Revision>::new();
        for (site, done) in sites.iter().filter_map(|row| Some((&row.last, row.last.done?.revision))) {
            oldest.entry(&site.name.prefix).and_modify(|oldest| *oldest = done.min(*oldest)).or_insert(done);
        }

        let logs = oldest.into_iter().map(|(prefix, after)| Ok((prefix.clone(), site::changes(view, prefix, after)?)));
        Ok(Self { logs: logs.collect::<Result<_, ViewError>>()?, repos: HashMap::new(), known: HashMap::new() })
    }

    /// Whether the next inventory of a site would list something.
    fn concern(&mut self, view: &dyn View, site: &SiteStatement, done: Revision) -> Result<bool, ViewError> {
        let selection = InventorySelection::from(site);
        if let Some(known) = self.known.get(&selection) {
            return Ok(*known);
        }

        let has_orders = site::quarantine_revision(view, &selection.prefix)? > done;
        let has_changes = has_orders || self.have_images(view, &selection, done)?;
        self.known.insert(selection, has_changes);
        Ok(has_changes)
    }

    fn have_images(&mut self, view: &dyn View, site: &InventorySelection, done: Revision) -> Result<bool, ViewError> {
        if let Some(log) = self.logs.get(&site.prefix).filter(|log| log.after <= done) {
            for row in log.rows.iter().take_while(|row| row.revision > done) {
                if !site.changes_of(view, row)?.is_empty() {
                    return Ok(true);
                }
            }
            return Ok(false);
        }
        if site.only.is_empty() || site.accepts_partial {
            return Ok(site::revisions(view, &site.prefix)?.images > done);
        }

        let repos = self.repos.entry(site.prefix.clone()).or_default();
        if repos.is_empty() {
            for entry in all_repos_below(view, &site.prefix, None) {
                let (name, _) = entry?;
                repos.push((site::revisions(view, &(&name).into())?.images, name));
            }
            repos.sort_by(|one, other| other.cmp(one));
        }
        Ok(repos.iter().take_while(|(revision, _)| *revision > done).any(|(_, name)| site.has_repo(name)))
    }
}

struct RolledOutImage {
    repo: RepoName,
    digest: Digest,
    /// The requested tag, or all tags of the requested digest, with their last moves.
    tags: BTreeMap<Tag, Revision>,
    /// The last push of a signature or another part.
    changed_ms: u64,
    /// Whether it has one of these platforms. Most sites of a fleet select the same ones.
    has_platform: HashMap<Vec<Platform>, bool>,
    /// The only regions that may store it, and the last change of that.
    permitted_regions: Option<BTreeSet<String>>,
    residency_revision: Revision,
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
        let changed_ms = attachments(view, row.id, digest, &[])?.changed_ms.min(revised_ms);

        let prefix = RepoPrefix::from(repo);
        Ok(Self {
            repo: repo.clone(),
            digest,
            tags,
            changed_ms,
            has_platform: HashMap::new(),
            permitted_regions: residency::published_rules(view, &prefix)?.regions(&prefix).cloned(),
            residency_revision: residency::revision(view, &prefix)?,
        })
    }

    fn has_platform(&mut self, view: &dyn View, platforms: &[Platform]) -> Result<bool, ViewError> {
        if let Some(known) = self.has_platform.get(platforms) {
            return Ok(*known);
        }

        let has_one = !ImageSelection { tags: None, platforms }.lacks_platform(view, &self.repo, self.digest)?;
        self.has_platform.insert(platforms.to_vec(), has_one);
        Ok(has_one)
    }

    fn is_at(
        &mut self,
        view: &dyn View,
        site: &SiteStatement,
        done: Option<Revision>,
    ) -> Result<Option<bool>, ViewError> {
        let regions = residency::reported_regions(view, &site.name)?;
        if self.permitted_regions.as_ref().is_some_and(|permitted| !regions.is_subset(permitted)) {
            return Ok(None);
        }

        // The site may have skipped the image under an earlier `never-outside`.
        let done = done.filter(|done| regions.is_empty() || *done >= self.residency_revision);
        let has_platform = self.has_platform(view, &site.platforms)?;
        let selected = self.tags.iter().filter(|(tag, _)| site.tags.as_ref().is_none_or(|tags| tags.matches(tag)));
        let has_tag = selected.map(|(tag, moved)| {
            has_platform
                && done.is_some_and(|done| done >= *moved && done.at_ms() >= self.changed_ms)
                && !site.lacking.contains(&format!("{}:{tag}", self.repo))
        });
        Ok(has_tag.max().filter(|_| upstream::selects(&site.name.prefix, &site.only, &self.repo)))
    }
}
