//! Blobs that the loss of a region would take, and blobs that cannot be read now, as far as this node knows. Pure.

use crate::status::{Exposure, RegionExposure, UnreadableBlobs};
use portolan_meta::placement::PlacementStatus;
use portolan_oci::Digest;
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// The blobs that depend on one region.
#[derive(Debug, Default)]
struct RegionBlobs {
    bytes: u64,
    /// With their commit times, so that the oldest comes first.
    blobs: BTreeSet<(u64, Digest)>,
}

/// A blob that depends on some regions.
#[derive(Debug)]
struct ExposedBlob {
    regions: Vec<String>,
    size: u64,
    at_ms: u64,
}

/// Blobs by the regions that they depend on. Sums and order are updated with each change, because they are read
/// frequently, while the worker waits.
#[derive(Debug, Default)]
struct ExposureTable {
    bytes: u64,
    blobs: HashMap<Digest, ExposedBlob>,
    /// A region without blobs keeps its entry, so that reports include it with zero.
    groups: BTreeMap<String, RegionBlobs>,
}

impl ExposureTable {
    /// Inserts a blob, unless the table has `limit` entries. Returns whether it was inserted.
    fn insert(&mut self, limit: usize, digest: Digest, blob: ExposedBlob) -> bool {
        if self.blobs.len() >= limit {
            return false;
        }
        for region in &blob.regions {
            let group = self.groups.entry(region.clone()).or_default();
            group.bytes += blob.size;
            group.blobs.insert((blob.at_ms, digest));
        }
        self.bytes += blob.size;
        self.blobs.insert(digest, blob);
        true
    }

    fn remove(&mut self, digest: &Digest) {
        let Some(blob) = self.blobs.remove(digest) else { return };
        for region in &blob.regions {
            if let Some(group) = self.groups.get_mut(region) {
                group.bytes -= blob.size;
                group.blobs.remove(&(blob.at_ms, *digest));
            }
        }
        self.bytes -= blob.size;
    }

    fn row(&self, region: &str) -> RegionExposure {
        let group = self.groups.get(region);
        RegionExposure {
            region: region.to_owned(),
            blobs: group.map_or(0, |group| group.blobs.len() as u64),
            bytes: group.map_or(0, |group| group.bytes),
            oldest_at_ms: group.and_then(|group| group.blobs.first()).map(|(at_ms, _)| *at_ms),
        }
    }

    fn oldest_of(&self, region: &str, limit: usize) -> Vec<Digest> {
        let blobs = self.groups.get(region).into_iter().flat_map(|group| &group.blobs);
        blobs.take(limit).map(|(_, digest)| *digest).collect()
    }
}

/// Blobs that the loss of one region would take, blobs without a copy on a node that answers, and blobs without any
/// copy.
#[derive(Debug)]
pub(crate) struct ExposureTracker {
    limit: usize,
    single_region: ExposureTable,
    unreachable: ExposureTable,
    damaged: BTreeSet<Digest>,
    /// How often a blob has become one of these.
    losses: u64,
    /// Whether there was no room for a blob.
    overflowed: bool,
    /// Whether there was no room for an unreachable blob.
    omits_unreachable: bool,
}

impl ExposureTracker {
    /// Remembers at most `limit` blobs of each kind.
    pub(crate) fn new(limit: usize) -> Self {
        let (single_region, unreachable) = (ExposureTable::default(), ExposureTable::default());
        let damaged = BTreeSet::new();
        Self { limit, single_region, unreachable, damaged, losses: 0, overflowed: false, omits_unreachable: false }
    }

    /// Records the copies of a blob; `None` if no Live blob has the digest.
    pub(crate) fn note(&mut self, digest: Digest, status: Option<&PlacementStatus>) {
        self.single_region.remove(&digest);
        self.unreachable.remove(&digest);
        let was_damaged = self.damaged.remove(&digest);
        let Some(status) = status.filter(|status| status.is_shown) else { return };
        let blob = |regions| ExposedBlob { regions, size: status.size, at_ms: status.at_ms };
        if status.holders.is_empty() {
            if self.damaged.len() < self.limit {
                self.damaged.insert(digest);
                self.losses += u64::from(!was_damaged);
            } else {
                self.overflowed = true;
            }
        } else if status.live_copies == 0 {
            let regions = status.unreachable_regions.iter().cloned().collect();
            let is_omitted = !self.unreachable.insert(self.limit, digest, blob(regions));
            self.omits_unreachable |= is_omitted;
            self.overflowed |= is_omitted;
        } else if let Some(region) = &status.only_region {
            self.overflowed |= !self.single_region.insert(self.limit, digest, blob(vec![region.clone()]));
        }
    }

    /// Whether a scan would find many blobs that there was no room for. In a cluster with a single region there may
    /// never be room, because every blob depends on that region.
    pub(crate) fn needs_scan(&self) -> bool {
        let known = [self.single_region.blobs.len(), self.unreachable.blobs.len(), self.damaged.len()];
        self.overflowed && known.into_iter().all(|blobs| blobs <= self.limit / 2)
    }

    /// Starts a complete scan, which shows again whether all such blobs can be remembered.
    pub(crate) fn begin_scan(&mut self) {
        (self.overflowed, self.omits_unreachable) = (false, false);
    }

    /// Returns the sums of these regions, and of all others that ever had such a blob.
    pub(crate) fn report<'a>(&'a self, regions: impl Iterator<Item = &'a str>, scanning: bool) -> Exposure {
        let found = self.single_region.groups.keys().chain(self.unreachable.groups.keys()).map(String::as_str);
        let regions: BTreeSet<&str> = regions.chain(found).collect();
        Exposure {
            regions: regions.iter().map(|region| self.single_region.row(region)).collect(),
            unreachable: regions.iter().map(|region| self.unreachable.row(region)).collect(),
            unreachable_blobs: self.unreachable.blobs.len() as u64,
            unreachable_bytes: self.unreachable.bytes,
            all_unreachable: !scanning && !self.omits_unreachable,
            damaged: self.damaged.len() as u64,
            incomplete: scanning || self.overflowed,
        }
    }

    /// Returns the blobs that cannot be read now.
    pub(crate) fn unreadable_blobs(&self) -> UnreadableBlobs {
        let unreachable = self.unreachable.groups.iter().filter(|(_, group)| !group.blobs.is_empty());
        UnreadableBlobs {
            damaged: self.damaged.len() as u64,
            unreachable: self.unreachable.blobs.len() as u64,
            unreachable_regions: unreachable.map(|(region, _)| region.clone()).collect(),
        }
    }

    /// Returns some blobs that the loss of a region would take, oldest first.
    pub(crate) fn only_in(&self, region: &str, limit: usize) -> Vec<Digest> {
        self.single_region.oldest_of(region, limit)
    }

    /// Returns some unreachable blobs with copies in a region, oldest first.
    pub(crate) fn unreachable_in(&self, region: &str, limit: usize) -> Vec<Digest> {
        self.unreachable.oldest_of(region, limit)
    }

    pub(crate) const fn losses(&self) -> u64 {
        self.losses
    }

    /// Returns some blobs without any copy.
    pub(crate) fn damaged(&self, limit: usize) -> Vec<Digest> {
        self.damaged.iter().take(limit).copied().collect()
    }

    /// Returns the digests of all entries, to check them again.
    pub(crate) fn digests(&self) -> Vec<Digest> {
        self.single_region.blobs.keys().chain(self.unreachable.blobs.keys()).chain(&self.damaged).copied().collect()
    }
}

#[cfg(test)]
mod tests;
