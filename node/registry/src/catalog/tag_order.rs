//! The orders of a list of tags, and positions in it.

use super::ranked::RankedTag;
use portolan_oci::{ParseError, Tag};
use std::cmp::Reverse;
use std::fmt;
use std::str::FromStr;

/// The value by which tags are sorted, the greatest first. Equal ones are sorted by version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TagOrder {
    Version,
    Pushed,
    Size,
    Pulled,
}

/// A place in a list of tags: `TAG`, or `VALUE:TAG`. It has the value because that may change between two pages.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TagPosition {
    value: Reverse<u64>,
    ranked: RankedTag,
}

impl TagPosition {
    pub(super) fn new(value: u64, tag: Tag) -> Self {
        Self { value: Reverse(value), ranked: tag.into() }
    }

    pub(super) fn into_tag(self) -> Tag {
        self.ranked.tag
    }
}

impl fmt::Display for TagPosition {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.value {
            Reverse(0) => write!(formatter, "{}", self.ranked.tag),
            Reverse(value) => write!(formatter, "{value}:{}", self.ranked.tag),
        }
    }
}

impl FromStr for TagPosition {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        let parts = text.split_once(':').filter(|(value, _)| !value.starts_with('+'));
        let (value, tag) = parts.and_then(|(value, tag)| Some((value.parse().ok()?, tag))).unwrap_or((0, text));
        Ok(Self::new(value, tag.parse()?))
    }
}
