//! The images that `keep … newest` and `keep … versions` keep.

use super::version::TagVersion;
use portolan_meta::row::{RetentionKeep, RetentionRule};
use portolan_meta::tag_pattern::TagPattern;
use portolan_oci::{Digest, Tag};
use std::collections::{BTreeSet, HashMap};

/// The value by which a rule orders images.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ImageOrder {
    Pushed(u64),
    Version(TagVersion),
}

/// Finds the images that one rule keeps. An image counts once, with its highest order, however many tags it has.
#[derive(Debug)]
pub(super) struct KeepRanking {
    /// Position of the rule.
    rule: usize,
    tags: TagPattern,
    is_by_version: bool,
    limit: usize,
    /// The highest images so far.
    ranked: BTreeSet<(ImageOrder, Digest)>,
    orders: HashMap<Digest, ImageOrder>,
}

impl KeepRanking {
    /// Starts a ranking. `None` for rules that keep no number of images.
    pub(super) fn new(rule: usize, keep: &RetentionRule) -> Option<Self> {
        let RetentionRule::Keep { tags, what } = keep else { return None };
        let (limit, is_by_version) = match what {
            RetentionKeep::Newest(limit) => (*limit, false),
            RetentionKeep::Versions(limit) => (*limit, true),
            RetentionKeep::Always => return None,
        };
        let limit = usize::try_from(limit).unwrap_or(usize::MAX);
        let (tags, ranked, orders) = (tags.clone(), BTreeSet::new(), HashMap::new());
        Some(Self { rule, tags, is_by_version, limit, ranked, orders })
    }

    /// Whether the image of a tag takes one of the places.
    pub(super) fn counts(&self, tag: &Tag) -> bool {
        self.tags.matches(tag) && (!self.is_by_version || TagVersion::of(tag).is_some())
    }

    /// Adds an image with one of its tags.
    pub(super) fn add(&mut self, tag: &Tag, image: Digest, pushed_ms: u64) {
        let version = if self.is_by_version { TagVersion::of(tag) } else { None };
        let order = version.map_or(ImageOrder::Pushed(pushed_ms), ImageOrder::Version);
        if let Some(known) = self.orders.get(&image) {
            if *known >= order {
                return;
            }
            self.ranked.remove(&(known.clone(), image));
        }
        self.orders.insert(image, order.clone());
        self.ranked.insert((order, image));
        if self.ranked.len() > self.limit
            && let Some((_, lowest)) = self.ranked.pop_first()
        {
            self.orders.remove(&lowest);
        }
    }

    /// Returns the position of the rule, and the ranks from 1 of the images that it keeps.
    pub(super) fn into_ranks(self) -> (usize, HashMap<Digest, u32>) {
        let highest_first = self.ranked.into_iter().rev().map(|(_, image)| image);
        (self.rule, highest_first.zip(1..).collect())
    }
}
