//! Patterns that select tags by name.

use crate::glob::{excluded, selects};
use crate::limits::TAG_PATTERN_BYTES;
use portolan_oci::Tag;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;

/// Bounds the time for a comparison of patterns.
const MAX_EXAMPLES: usize = 4_096;

/// Selects tags by a list of globs, separated by commas: `v*,latest`. A `*` stands for any text. A glob after `!`
/// excludes tags, wherever it is in the list: `v*,!v*-rc*`. A list of exclusions alone selects all other tags.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct TagPattern(String);

/// The text is no [`TagPattern`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid tag pattern {0:?}: give up to {TAG_PATTERN_BYTES} characters of tags such as v*, separated by commas, and \
     exclude tags with !, as in v*,!v*-rc*"
)]
pub struct InvalidTagPattern(pub String);

impl TagPattern {
    /// Parses a pattern.
    ///
    /// # Errors
    /// The text is too long, a glob is empty, or a glob has a character that no tag has.
    pub fn parse(text: &str) -> Result<Self, InvalidTagPattern> {
        let is_valid =
            text.len() <= TAG_PATTERN_BYTES && text.split(',').all(|glob| is_glob(excluded(glob).unwrap_or(glob)));
        if is_valid { Ok(Self(text.to_owned())) } else { Err(InvalidTagPattern(text.to_owned())) }
    }

    /// Returns the text, which [`Self::parse`] accepts.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Describes each glob that looks like a regular expression, or that no tag can match.
    pub fn mistakes(&self) -> impl Iterator<Item = String> {
        self.0.split(',').map(|glob| excluded(glob).unwrap_or(glob)).filter_map(|glob| {
            // After a number or a `*`, as in `v1.*` and `v*.*`, the dot belongs to a version.
            let is_operator = |at: usize| {
                glob[at..].starts_with(".*") && !glob[..at].ends_with(|last: char| last.is_ascii_digit() || last == '*')
            };
            let meant: String =
                glob.char_indices().filter(|(at, _)| !is_operator(*at)).map(|(_, letter)| letter).collect();
            if meant != glob {
                return Some(format!(
                    "{glob:?} is a glob, not a regular expression, and its dot matches only a \
                     dot; did you mean {meant:?}?"
                ));
            }
            let has_match = ["", "a"].iter().any(|text| glob.replace('*', text).parse::<Tag>().is_ok());
            (!has_match).then(|| {
                format!(
                    "{glob:?} selects nothing: a tag has up to 128 characters, and begins \
                     with no dot or dash"
                )
            })
        })
    }

    /// Whether the pattern selects a tag.
    #[must_use]
    pub fn matches(&self, tag: &Tag) -> bool {
        self.selects(tag.as_str())
    }

    /// Whether the pattern certainly selects each tag that the other one selects.
    #[must_use]
    pub fn includes(&self, other: &Self) -> bool {
        let is_included = |tag: &String| self.selects(tag) || !other.selects(tag);
        self == other || example_tags([self, other]).is_some_and(|tags| tags.iter().all(is_included))
    }

    /// Whether the pattern selects a tag, or one of the [`example_tags`].
    #[must_use]
    pub fn selects(&self, tag: &str) -> bool {
        selects(self.0.split(','), tag)
    }
}

/// Returns names with which to compare patterns: one for each glob, and one for each two globs that select a common tag.
/// A `*` in a name stands for a text that no glob mentions. Returns `None` if there would be too many names.
pub fn example_tags<'p>(patterns: impl IntoIterator<Item = &'p TagPattern>) -> Option<BTreeSet<String>> {
    let listed = patterns.into_iter().flat_map(|pattern| pattern.0.split(','));
    let globs: BTreeSet<&str> = listed.map(|glob| excluded(glob).unwrap_or(glob)).chain(["*"]).collect();
    let wildcards: Vec<&str> = globs.iter().copied().filter(|glob| glob.contains('*')).collect();
    if globs.len() + wildcards.len().pow(2) > MAX_EXAMPLES {
        return None;
    }

    let common = wildcards.iter().flat_map(|one| wildcards.iter().filter_map(|other| common_tag(one, other)));
    Some(common.chain(globs.into_iter().map(str::to_owned)).collect())
}

/// The most general name that two globs with a `*` both match. Only their beginnings and their ends can conflict.
fn common_tag(one: &str, other: &str) -> Option<String> {
    let [one, other] = [one, other].map(|glob| Vec::from_iter(glob.split('*')));
    let [start, middle @ .., end] = one.as_slice() else { return None };
    let [other_start, other_middle @ .., other_end] = other.as_slice() else { return None };

    let start =
        [*start, *other_start].into_iter().find(|text| text.starts_with(start) && text.starts_with(other_start))?;
    let end = [*end, *other_end].into_iter().find(|text| text.ends_with(end) && text.ends_with(other_end))?;
    Some([&[start], middle, other_middle, &[end]].concat().join("*"))
}

/// Whether a glob could match a tag.
fn is_glob(glob: &str) -> bool {
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.' | b'-' | b'*');
    !glob.is_empty() && glob.bytes().all(is_valid)
}

impl fmt::Display for TagPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl TryFrom<String> for TagPattern {
    type Error = InvalidTagPattern;

    fn try_from(text: String) -> Result<Self, InvalidTagPattern> {
        Self::parse(&text)
    }
}

impl From<TagPattern> for String {
    fn from(pattern: TagPattern) -> Self {
        pattern.0
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{InvalidTagPattern, TAG_PATTERN_BYTES, TagPattern};
    use proptest::proptest;

    #[test]
    fn a_pattern_selects_included_tags_except_the_excluded_ones() {
        for (pattern, tag, expected) in [
            ("v1", "v1", true),
            ("v1", "v10", false),
            ("v*", "v1.2.3", true),
            ("v*", "main", false),
            ("v*,main", "main", true),
            ("v*,!v*-rc*", "v1.2", true),
            ("v*,!v*-rc*", "v1.2-rc1", false),
            // The order has no meaning.
            ("!v*-rc*,v*", "v1.2-rc1", false),
            ("!v*-rc*,v*", "v1.2", true),
            ("!v*-rc*,v*", "main", false),
            // Exclusions alone select all other tags.
            ("!latest", "latest", false),
            ("!latest", "v1", true),
            ("!latest,!main", "main", false),
            ("*", "anything", true),
            ("!*", "anything", false),
        ] {
            let parsed = TagPattern::parse(pattern).unwrap();
            assert_eq!(parsed.matches(&tag.parse().unwrap()), expected, "{pattern} {tag}");
        }
    }

    #[test]
    fn an_invalid_pattern_is_refused() {
        let longest = "v".repeat(TAG_PATTERN_BYTES);
        assert!(TagPattern::parse(&longest).is_ok());
        for text in
            ["", ",", "v*,", "!", "v*,!", "!!v1", "v*, main", "v[12]", "team/app", "v1:v2", "é", &format!("{longest}v")]
        {
            assert_eq!(TagPattern::parse(text), Err(InvalidTagPattern(text.to_owned())));
        }
    }

    #[test]
    fn a_stored_pattern_is_a_text_and_is_validated() {
        let pattern = TagPattern::parse("v*,!v*-rc*").unwrap();
        let stored = rmp_serde::to_vec_named(&pattern).unwrap();
        assert_eq!(rmp_serde::from_slice::<String>(&stored).unwrap(), pattern.as_str());
        assert_eq!(rmp_serde::from_slice::<TagPattern>(&stored).unwrap(), pattern);
        assert!(rmp_serde::from_slice::<TagPattern>(&rmp_serde::to_vec_named("v 1").unwrap()).is_err());
    }

    #[test]
    fn regular_expressions_and_globs_without_a_match_are_mistakes() {
        let mistakes = |text: &str| TagPattern::parse(text).unwrap().mistakes().collect::<Vec<_>>();
        for (pattern, words) in [
            ("v.*", "mean \"v*\""),
            (".*", "mean \"*\""),
            (".*-prod", "mean \"*-prod\""),
            ("v*,!.*-rc.*", "mean \"*-rc*\""),
            ("v1.*-build-.*", "mean \"v1.*-build-*\""),
            ("main,-rc*", "selects nothing"),
            (&"a".repeat(129), "selects nothing"),
        ] {
            assert!(matches!(&mistakes(pattern)[..], [only] if only.contains(words)), "{:?}", mistakes(pattern));
        }
        assert_eq!(mistakes("v1.*,v*.*.*,*-prod,*,!*,*.sig,latest"), [] as [String; 0]);
    }

    proptest! {
        #[test]
        fn every_tag_is_a_pattern_that_selects_only_itself(
            tag in "[a-z0-9_][a-z0-9._-]{0,20}",
            other in "[a-z0-9_]{1,5}",
        ) {
            let pattern = TagPattern::parse(&tag).unwrap();
            let exclusion = TagPattern::parse(&format!("!{tag}")).unwrap();
            assert!(pattern.matches(&tag.parse().unwrap()) && !exclusion.matches(&tag.parse().unwrap()));
            assert_eq!(pattern.matches(&other.parse().unwrap()), tag == other);
            assert_eq!(exclusion.matches(&other.parse().unwrap()), tag != other);
        }
    }

    #[test]
    fn a_pattern_includes_another_unless_a_tag_tells_them_apart() {
        let globs = ["*", "a", "ab", "a*", "*b", "a*b", "*a*", "ab*"];
        let pairs =
            globs.iter().flat_map(|one| globs.map(|other| [format!("{one},{other}"), format!("{one},!{other}")]));
        let patterns: Vec<_> = pairs.flatten().map(|text| TagPattern::parse(&text).unwrap()).collect();
        let mut tags = Vec::from(["a", "b", "c"].map(str::to_owned));
        for position in 0..39 {
            tags.extend(["a", "b", "c"].map(|letter| format!("{}{letter}", tags[position])));
        }

        for one in &patterns {
            for other in &patterns {
                let expected = tags.iter().all(|tag| one.selects(tag) || !other.selects(tag));
                assert_eq!(one.includes(other), expected, "{one} and {other}");
            }
        }
    }
}
