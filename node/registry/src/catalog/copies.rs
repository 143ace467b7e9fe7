//! The copies of images in each region. Images of a repository share layers, so the blobs of a page are read once.

use super::report::{CopyState, TagRegion};
use portolan_meta::placement::{self, Topology};
use portolan_meta::policies;
use portolan_meta::query;
use portolan_meta::row::ManifestRow;
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, RepoName};
use portolan_registry_base::contents::contents;
use portolan_registry_base::image::required_copies;
use portolan_replication::ObservedStates;
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};

/// Maximum number of manifests and blobs of an image. Others have no copies in the report.
const OBJECTS_PER_IMAGE: usize = 4_096;
/// Maximum number of manifests and blobs that are read for a report.
const OBJECTS: usize = 65_536;

/// The size of an image in bytes, and its copies in each region.
pub(super) struct ImageCopies {
    pub(super) bytes: u64,
    pub(super) regions: Vec<TagRegion>,
}

/// Finds the copies of the images of a repository.
pub(super) struct CopyFinder<'a> {
    view: &'a dyn View,
    repo: &'a RepoName,
    topology: Topology,
    /// All regions that can store blobs, with the number of copies that the settings require.
    required: Vec<(String, u32)>,
    blobs: HashMap<Digest, CountedBlob>,
    /// Number of manifests and blobs that may still be read.
    objects_left: usize,
}

/// A blob with the number of its durable copies by region.
struct CountedBlob {
    size: u64,
    is_lost: bool,
    copies: BTreeMap<String, u32>,
}

impl CountedBlob {
    fn read(view: &dyn View, topology: &Topology, digest: &Digest) -> Result<Self, ViewError> {
        let copies = placement::durability(view, topology, digest)?;
        let is_lost = copies.is_empty() && query::locations(view, digest)?.is_empty();
        let size = query::blob(view, digest)?.map_or(0, |row| row.size);
        Ok(Self { size, is_lost, copies })
    }
}

impl<'a> CopyFinder<'a> {
    pub(super) fn new(view: &'a dyn View, repo: &'a RepoName) -> Result<Self, ViewError> {
        let (topology, policy) = (Topology::read(view)?, policies::effective(view, repo)?);
        let required = |region: &str| (region.to_owned(), required_copies(&topology, &policy, region));
        let required = topology.all_regions().map(required).collect();
        Ok(Self { view, repo, topology, required, blobs: HashMap::new(), objects_left: OBJECTS })
    }

    /// Copies on nodes that are silent while there is no leader do not count.
    pub(super) fn with_observed(self, observed: ObservedStates) -> Self {
        Self { topology: self.topology.with_observed(observed), ..self }
    }

    /// The copies of an image with everything that belongs to it. An image that is too large has no regions, and the
    /// size that its manifest says.
    pub(super) fn copies(&mut self, image: &Digest, manifest: &ManifestRow) -> Result<ImageCopies, ViewError> {
        let limit = self.objects_left.min(OBJECTS_PER_IMAGE);
        let contents = match contents(self.view, self.repo, image, limit)? {
            Ok(contents) => contents.unwrap_or_default(),
            Err(_) => {
                self.objects_left -= limit;
                return Ok(ImageCopies { bytes: listed_bytes(manifest), regions: Vec::new() });
            }
        };
        self.objects_left = self.objects_left.saturating_sub(contents.manifests.len() + contents.blobs.len());
        for digest in &contents.blobs {
            if let Entry::Vacant(unknown) = self.blobs.entry(*digest) {
                unknown.insert(CountedBlob::read(self.view, &self.topology, digest)?);
            }
        }
        let blobs: Vec<&CountedBlob> = contents.blobs.iter().filter_map(|digest| self.blobs.get(digest)).collect();
        let region = |(region, required): &(String, u32)| TagRegion {
            region: region.clone(),
            copies: copy_state(&blobs, region, *required).into(),
        };
        let regions = self.required.iter().map(region).collect();
        Ok(ImageCopies { bytes: blobs.iter().map(|blob| blob.size).sum(), regions })
    }
}

/// The size in [`CopyFinder::copies`], without the work for the regions.
pub(super) fn image_bytes(
    view: &dyn View,
    repo: &RepoName,
    image: &Digest,
    manifest: &ManifestRow,
) -> Result<u64, ViewError> {
    let Ok(contents) = contents(view, repo, image, OBJECTS_PER_IMAGE)? else { return Ok(listed_bytes(manifest)) };
    contents
        .unwrap_or_default()
        .blobs
        .iter()
        .map(|digest| Ok(query::blob(view, digest)?.map_or(0, |row| row.size)))
        .sum()
}

fn copy_state(blobs: &[&CountedBlob], region: &str, required: u32) -> CopyState {
    let is_complete = |blob: &&CountedBlob| blob.copies.get(region).copied().unwrap_or_default() >= required;
    if blobs.iter().any(|blob| blob.is_lost) {
        CopyState::Missing
    } else if required == 0 {
        CopyState::Streamed
    } else if blobs.iter().all(is_complete) {
        CopyState::Complete
    } else {
        CopyState::Arriving
    }
}

/// Total size of the blobs and manifests in a manifest, which may be wrong.
pub(super) fn listed_bytes(manifest: &ManifestRow) -> u64 {
    manifest.children.iter().fold(0, |bytes, child| bytes.saturating_add(child.size))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{CopyFinder, CopyState, CountedBlob, Digest, ImageCopies, copy_state, query};
    use portolan_registry_deletion::lifecycle::fixtures::{TestRegistry, digest};

    fn blob(copies: &[(&str, u32)]) -> CountedBlob {
        let copies = copies.iter().map(|(region, count)| ((*region).to_owned(), *count)).collect();
        CountedBlob { size: 1, is_lost: false, copies }
    }

    #[test]
    fn a_region_has_an_image_if_it_has_all_required_copies_of_each_blob() {
        let (both, one) = (blob(&[("eu", 2), ("us", 1)]), blob(&[("eu", 2)]));
        let lost = CountedBlob { is_lost: true, ..blob(&[]) };
        for (blobs, region, required, expected) in [
            (&[&both, &one][..], "eu", 2, CopyState::Complete),
            (&[&both, &one], "us", 1, CopyState::Arriving),
            (&[&both], "us", 2, CopyState::Arriving),
            (&[&both, &one], "us", 0, CopyState::Streamed),
            (&[&both, &lost], "eu", 1, CopyState::Missing),
            (&[&both, &lost], "us", 0, CopyState::Missing),
            (&[], "ap", 1, CopyState::Complete),
        ] {
            assert_eq!(copy_state(blobs, region, required), expected, "{region} {required}");
        }
    }

    fn copies(finder: &mut CopyFinder<'_>, image: &Digest) -> ImageCopies {
        let repo = query::repo(finder.view, finder.repo).unwrap().unwrap();
        let row = query::manifest_row(finder.view, repo.id, image).unwrap().unwrap();
        finder.copies(image, &row).unwrap()
    }

    #[test]
    fn shared_layers_are_read_once_and_count_for_each_image() {
        let mut registry = TestRegistry::new();
        registry.push("app", "one", &[("base", 100), ("a", 10)], &["v1"]);
        registry.push("app", "two", &[("base", 100), ("b", 20)], &["v2"]);
        let repo = "app".parse().unwrap();
        let mut finder = CopyFinder::new(&registry.state, &repo).unwrap();
        let found = [copies(&mut finder, &digest("one")), copies(&mut finder, &digest("two"))];
        assert_eq!((found[0].bytes, found[1].bytes, finder.blobs.len()), (110, 120, 3));
        assert!(found.iter().all(|image| image.regions.len() == 1 && image.regions[0].copies == CopyState::Complete));
        finder.objects_left = 2;
        let cut = copies(&mut finder, &digest("one"));
        assert_eq!((cut.bytes, cut.regions.len(), finder.objects_left), (2, 0, 0), "the manifest says 1 byte each");
    }
}
