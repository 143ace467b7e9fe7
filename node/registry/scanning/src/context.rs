//! The settings and the scanning nodes at one moment, and what they mean for an image.

use crate::image::{ImagePlatforms, PlatformContent, is_in_use};
use crate::report::ScanState;
use portolan_meta::family::Family;
use portolan_meta::id::NodeId;
use portolan_meta::level::{SCAN_COVERAGE, level};
use portolan_meta::placement::{Topology, rendezvous_rank};
use portolan_meta::query;
use portolan_meta::row::{ManifestPlace, NodeRow, NodeState};
use portolan_meta::scan::{
    self, FailureRow, REQUEST, SCOPE_MS, ScanDatabase, ScanRow, ScanSettingsRow, ScanTarget, ScannerRow,
};
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, RepoName};
use std::collections::BTreeMap;

/// The work of the scanning nodes only depends on this, and on the images.
#[derive(Clone, Debug)]
pub(crate) struct ScanContext {
    pub(crate) settings: Option<ScanSettingsRow>,
    /// The database that the tag names.
    pub(crate) tagged: Option<Digest>,
    /// See [`scan::current_database`].
    pub(crate) database: Option<Digest>,
    pub(crate) scanners: BTreeMap<NodeId, ScannerRow>,
    pub(crate) topology: Topology,
    /// Whether the cluster has the level [`SCAN_COVERAGE`].
    pub(crate) is_upgraded: bool,
}

/// The repositories in which an image is active and not excluded.
pub(crate) type ImagePlaces = Vec<(RepoName, ManifestPlace)>;

impl ScanContext {
    pub(crate) fn read(view: &dyn View) -> Result<Self, ViewError> {
        let settings = scan::settings(view)?;
        let tag = settings.as_ref().map(|row| query::tag(view, &row.database.repo, &row.database.tag)).transpose()?;
        Ok(Self {
            settings,
            tagged: tag.flatten().map(|row| row.digest),
            database: scan::current_database(view)?,
            scanners: scan::scanners(view)?,
            topology: Topology::read(view)?,
            is_upgraded: level(view)? >= SCAN_COVERAGE,
        })
    }

    /// Whether each image has the same owner and steps. Stores do not matter, and a bucket changes with its deletions.
    pub(crate) fn has_same_work(&self, other: &Self) -> bool {
        let Self { settings, tagged, database, scanners, topology, is_upgraded } = self;
        (settings, tagged, database, scanners) == (&other.settings, &other.tagged, &other.database, &other.scanners)
            && *is_upgraded == other.is_upgraded
            && topology.policies() == other.topology.policies()
            && topology.nodes().eq(other.topology.nodes())
    }

    pub(crate) fn excludes(&self, repo: &RepoName) -> bool {
        self.settings.iter().flat_map(|row| &row.excluded).any(|prefix| prefix.covers(repo))
    }

    /// Returns why a scanning node takes no images. One that is still unpacking the database keeps its share, so that
    /// no image changes its owner during a scan.
    pub(crate) fn hindrance(&self, node: &NodeRow, row: &ScannerRow) -> Option<String> {
        let has_database = row.database.map(|used| used.digest) == self.database
            || self.database == self.tagged && row.rejected != self.tagged;
        match node.state {
            NodeState::Up if has_database || self.settings.is_none() => row.error.clone(),
            NodeState::Up => row.error.clone().or_else(|| Some("it lacks the current database".to_owned())),
            NodeState::Draining => Some("it is draining".to_owned()),
            NodeState::Down | NodeState::Out => Some("it is down".to_owned()),
        }
    }

    /// The nodes that take images.
    pub(crate) fn candidates(&self) -> impl Iterator<Item = &NodeRow> {
        let scanners = self.scanners.iter().filter_map(|(id, row)| Some((self.topology.node(*id)?, row)));
        scanners.filter(|(node, row)| self.hindrance(node, row).is_none()).map(|(node, _)| node)
    }

    pub(crate) fn places(&self, view: &dyn View, target: &ScanTarget) -> Result<ImagePlaces, ViewError> {
        let mut places = Vec::new();
        for repo in scan::repos_of(view, target, usize::MAX)? {
            let name = query::manifest_row(view, repo, &target.image)?.and(query::repo_name(view, repo)?);
            let place = ManifestPlace { repo, digest: target.image };
            places.extend(name.filter(|name| !self.excludes(name)).map(|name| (name, place)));
        }
        Ok(places)
    }

    /// Selects the node that scans an image: one that may store it, and if possible one whose region has a copy.
    pub(crate) fn owner(&self, image: &Digest, places: &ImagePlaces) -> Option<NodeId> {
        let regions: Vec<_> = places.iter().map(|(repo, _)| self.topology.policies().of(repo).regions).collect();
        let (name, allowed) = (image.to_string(), |node: &&NodeRow| regions.iter().any(|one| one.allow(&node.region)));
        let is_far = |node: &NodeRow| !regions.iter().any(|one| one.places_copies_in(&node.region));
        let rank = |node: &&NodeRow| (is_far(node), rendezvous_rank(&name, node.id));
        self.candidates().filter(allowed).min_by_key(rank).map(|node| node.id)
    }

    /// The failure of an image, unless other settings or another database give it a new chance.
    pub(crate) fn failure<'r>(&self, row: &'r ScanRow) -> Option<&'r FailureRow> {
        row.failure.as_ref().filter(|FailureRow { conditions: (revision, database), .. }| {
            let is_same = |settings: &ScanSettingsRow| {
                settings.revision == *revision && (database.is_none() || *database == self.database)
            };
            self.settings.as_ref().is_none_or(is_same)
        })
    }

    /// Whether the report of an image is that of its SBOM and the current database.
    pub(crate) fn is_current(&self, row: &ScanRow) -> bool {
        let both = row.report.as_ref().zip(row.sbom.as_ref());
        both.is_some_and(|(report, sbom)| report.sbom == sbom.blob && Some(report.database.digest) == self.database)
    }

    /// The oldest Java database of the nodes that take images.
    pub(crate) fn java_database(&self) -> Option<ScanDatabase> {
        self.settings.as_ref()?.java_database.as_ref()?;
        self.candidates()
            .filter_map(|node| self.scanners.get(&node.id)?.java_database)
            .min_by_key(|used| used.updated_ms)
    }

    /// Whether a node is to read the Java archives of an image with its newer database.
    pub(crate) fn has_java_due(&self, row: &ScanRow, node: NodeId, now_ms: u64) -> bool {
        let reading = row.sbom.as_ref().and_then(|sbom| sbom.analysis.as_ref()?.java);
        reading.zip(self.scanners.get(&node).and_then(|own| own.java_database)).is_some_and(|(reading, used)| {
            reading.next_ms <= now_ms && used != reading.database && used.updated_ms >= reading.database.updated_ms
        })
    }

    /// Whether such a reading follows immediately. No client should wait for a weekly one, which only a walk notices.
    pub(crate) fn awaits_java(&self, row: &ScanRow) -> bool {
        self.java_database().is_some() && self.candidates().all(|node| self.has_java_due(row, node.id, 0))
    }

    /// Whether an image was read below the level at which the cluster keeps the analysis of its layers.
    pub(crate) fn lacks_analysis(&self, row: &ScanRow) -> bool {
        self.is_upgraded && row.sbom.as_ref().is_some_and(|sbom| sbom.analysis.is_none())
    }

    pub(crate) fn state(&self, content: &PlatformContent) -> ScanState {
        match content {
            PlatformContent::Known(row) => match &row.report {
                Some(report) if report.has_packages => ScanState::Scanned,
                Some(_) => ScanState::NoPackages,
                None if self.failure(row).is_some() => ScanState::Failed,
                None => ScanState::Pending,
            },
            PlatformContent::New(_) | PlatformContent::Arriving(_) | PlatformContent::Absent => ScanState::Pending,
            PlatformContent::Unsupported(_) => ScanState::Unsupported,
        }
    }

    pub(crate) fn worst_state(&self, platforms: &ImagePlatforms) -> ScanState {
        let has_findings = platforms.iter().any(|(_, content)| match content {
            PlatformContent::Known(row) => row.report.as_ref().is_some_and(|report| report.counts != [0; 5]),
            _ => false,
        });
        ScanState::of_platforms(platforms.iter().map(|(_, content)| self.state(content)), has_findings)
    }

    /// Returns why the cluster does not scan an image in a repository at all.
    pub(crate) fn exemption(&self, repo: &RepoName) -> Option<String> {
        if self.settings.is_none() {
            return Some("scanning is not enabled; an operator has to run `portolan scan enable`".to_owned());
        }
        self.excludes(repo).then(|| format!("{repo} is excluded from scanning; see `portolan scan status`"))
    }
}

/// Whether the cluster keeps the report of a platform current because of this repository, or because of a request.
pub(crate) fn is_in_scope(
    view: &dyn View,
    place: &ManifestPlace,
    row: Option<&ScanRow>,
    now_ms: u64,
) -> Result<bool, ViewError> {
    Ok(row.is_some_and(|row| row.requested_ms + SCOPE_MS > now_ms) || is_in_use(view, place, now_ms)?)
}

pub(crate) fn is_requested(view: &dyn View, image: &Digest) -> Result<bool, ViewError> {
    Ok(view.get(Family::Sys, &scan::image_key(REQUEST, image))?.is_some())
}

/// Leaves out the platforms that a cache has not fetched, unless it has none.
pub(crate) fn present(mut platforms: ImagePlatforms) -> ImagePlatforms {
    let is_present = |(_, content): &(Digest, PlatformContent)| !matches!(content, PlatformContent::Absent);
    if platforms.iter().any(is_present) {
        platforms.retain(is_present);
    }
    platforms
}
