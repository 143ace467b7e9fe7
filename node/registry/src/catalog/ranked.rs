//! The order of tags in reports, and the first entries of long lists in that order.

use portolan_oci::Tag;
use portolan_registry_deletion::retention::TagVersion;
use std::cmp::Reverse;

/// Number of further entries that a list may collect before it is cut.
const BATCH: usize = 1_024;

/// A tag by its place in reports: the highest version first, then tags without a number in lexical order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RankedTag {
    version: Reverse<Option<TagVersion>>,
    pub(super) tag: Tag,
}

impl From<Tag> for RankedTag {
    fn from(tag: Tag) -> Self {
        Self { version: Reverse(TagVersion::of(&tag)), tag }
    }
}

/// The first entries of a list of any length, in a limited amount of memory.
pub(super) struct FirstEntries<T> {
    entries: Vec<T>,
    limit: usize,
    is_cut: bool,
}

impl<T: Ord> FirstEntries<T> {
    pub(super) const fn new(limit: usize) -> Self {
        Self { entries: Vec::new(), limit, is_cut: false }
    }

    pub(super) fn add(&mut self, entry: T) {
        self.entries.push(entry);
        if self.entries.len() >= self.limit.saturating_add(BATCH) {
            self.cut();
        }
    }

    fn cut(&mut self) {
        if self.entries.len() > self.limit {
            self.entries.select_nth_unstable(self.limit);
            self.entries.truncate(self.limit);
            self.is_cut = true;
        }
    }

    /// The entries in order, and whether there were more.
    pub(super) fn finish(mut self) -> (Vec<T>, bool) {
        self.cut();
        self.entries.sort_unstable();
        (self.entries, self.is_cut)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{BATCH, FirstEntries, RankedTag, Tag};

    #[test]
    fn the_highest_version_comes_first_and_names_come_last() {
        let mut tags = ["latest", "v1.9", "edge", "v1.10-rc1", "1.10", "v1.10"]
            .map(|tag| RankedTag::from(tag.parse::<Tag>().unwrap()));
        tags.sort_unstable();
        let tags = tags.each_ref().map(|ranked| ranked.tag.as_str());
        assert_eq!(tags, ["1.10", "v1.10", "v1.10-rc1", "v1.9", "edge", "latest"]);
    }

    #[test]
    fn a_long_list_keeps_its_first_entries() {
        for (length, limit, is_cut) in [(0, 3, false), (3, 3, false), (4, 3, true), (5 * BATCH, 3, true), (4, 0, true)]
        {
            let mut first = FirstEntries::new(limit);
            (0..length).rev().for_each(|entry| first.add(entry));
            assert!(first.entries.len() < limit + BATCH);
            let expected: Vec<usize> = (0..length.min(limit)).collect();
            assert_eq!(first.finish(), (expected, is_cut), "{length} {limit}");
        }
    }
}
