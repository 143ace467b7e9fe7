//! The order of tags that contain a version.

use portolan_oci::Tag;
use std::cmp::Ordering;

/// A tag that contains a version: its first group of numbers with dots between them. Text before it, such as the `v` of
/// `v1.2`, has no meaning. Numbers are compared as numbers, so 1.10 is higher than 1.9. A suffix lowers the version, so
/// 1.2 is higher than 1.2-rc1.
///
/// A tag without such a group is ordered by its first number, below all others: it may be a build or a commit hash.
#[derive(Clone, Debug)]
pub struct TagVersion(Tag);

impl TagVersion {
    /// Returns `None` for a tag without a number.
    #[must_use]
    pub fn of(tag: &Tag) -> Option<Self> {
        tag.as_str().contains(|letter: char| letter.is_ascii_digit()).then(|| Self(tag.clone()))
    }

    /// Splits the version into its numbers, such as `1.2`, and its suffix, such as `-rc1`.
    fn parts(&self) -> (&str, &str) {
        let text = self.0.as_str();
        let is_digit = |at: usize| text.as_bytes().get(at).is_some_and(u8::is_ascii_digit);
        let is_dot = |at: usize| at > 0 && text.as_bytes()[at] == b'.' && is_digit(at - 1) && is_digit(at + 1);
        let start = match (0..text.len()).find(|at| is_dot(*at)) {
            Some(dot) => (0..dot).rfind(|at| !is_digit(*at)).map_or(0, |at| at + 1),
            None => (0..text.len()).find(|at| is_digit(*at)).unwrap_or(0),
        };
        let end = (start..text.len()).find(|at| !is_digit(*at) && !is_dot(*at)).unwrap_or(text.len());
        (&text[start..end], &text[end..])
    }
}

/// Splits a text into numbers and the texts between them. Their order is that of numbers, and then that of texts.
fn runs(mut text: &str) -> impl Iterator<Item = (bool, usize, &str)> {
    std::iter::from_fn(move || {
        let is_number = text.starts_with(|letter: char| letter.is_ascii_digit());
        let end = text.find(|letter: char| letter.is_ascii_digit() != is_number).unwrap_or(text.len());
        let (run, rest) = text.split_at(end);
        text = rest;
        // Without leading zeros, a longer number is a higher one.
        let number = run.trim_start_matches('0');
        (!run.is_empty()).then_some(if is_number { (false, number.len(), number) } else { (true, 0, run) })
    })
}

impl Ord for TagVersion {
    fn cmp(&self, other: &Self) -> Ordering {
        let ((numbers, suffix), (other_numbers, other_suffix)) = (self.parts(), other.parts());
        numbers
            .contains('.')
            .cmp(&other_numbers.contains('.'))
            .then_with(|| runs(numbers).cmp(runs(other_numbers)))
            .then_with(|| suffix.is_empty().cmp(&other_suffix.is_empty()))
            .then_with(|| runs(suffix).cmp(runs(other_suffix)))
    }
}

impl PartialOrd for TagVersion {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for TagVersion {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for TagVersion {}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{Ordering, TagVersion};

    fn version(tag: &str) -> Option<TagVersion> {
        TagVersion::of(&tag.parse().unwrap())
    }

    #[test]
    fn versions_are_compared_part_by_part() {
        // From the lowest to the highest.
        let ordered = [
            "1",
            "release-2",
            "8f3c2d1",
            "build-9",
            "build-10",
            "pr-417",
            "b782013",
            "nightly-20261201",
            "20241218103045000000000000000000000000001",
            "v0.9",
            "jdk21-1.0",
            "k8s-1.1.rc1",
            "arm64v8-1.1",
            "v1.2-alpha",
            "1.2-rc1",
            "v1.2-rc2",
            "v1.2-rc10",
            "1.2",
            "v1.2.0",
            "v1.2.1",
            "v1.9",
            "v1.10",
            "v2.0",
            "2024.12.1",
        ];
        for (position, lower) in ordered.iter().enumerate() {
            assert_eq!(version(lower).cmp(&version(lower)), Ordering::Equal, "{lower}");
            for higher in &ordered[position + 1..] {
                assert_eq!(version(lower).cmp(&version(higher)), Ordering::Less, "{lower} {higher}");
                assert_eq!(version(higher).cmp(&version(lower)), Ordering::Greater, "{higher} {lower}");
            }
        }
    }

    #[test]
    fn spellings_of_one_version_are_equal_and_a_name_is_none() {
        for (one, other) in [("v1.2", "1.2"), ("v1.02", "v1.2"), ("release-1.2-rc01", "v1.2-rc1")] {
            assert_eq!(version(one), version(other));
        }
        for name in ["latest", "main", "_"] {
            assert_eq!(version(name), None);
        }
    }
}
