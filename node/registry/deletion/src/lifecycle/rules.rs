//! Retention rules as text: `expire pr-* older 14d`, `keep main-* newest 10`, `untagged 7d`.

use crate::retention::IMAGES_PER_KEEP;
use portolan_meta::limits::{LIFECYCLE_MS, TAG_PATTERN_BYTES};
use portolan_meta::row::{RetentionAge, RetentionKeep, RetentionRule};
use portolan_meta::tag_pattern::TagPattern;
use portolan_oci::Tag;
use portolan_registry_base::error::DeletionError;
use portolan_registry_base::protections::{duration_text, spell_minutes};
use portolan_units::parse;

/// Number of characters of an invalid text that an error repeats.
const SHOWN_CHARACTERS: usize = 100;

/// Parses a retention rule.
///
/// # Errors
/// [`DeletionError::Invalid`] says what is wrong, and what is expected.
pub fn parse_rule(text: &str) -> Result<RetentionRule, DeletionError> {
    let words: Vec<&str> = text.split_whitespace().collect();
    let invalid = |expected: &str| invalid("retention", text, expected);
    match words.as_slice() {
        ["expire", tags, "older", time @ ..] => {
            Ok(RetentionRule::Expire { tags: pattern(text, tags)?, after: RetentionAge::Older, ms: age(text, time)? })
        }
        ["expire", tags, "unused", time @ ..] => {
            Ok(RetentionRule::Expire { tags: pattern(text, tags)?, after: RetentionAge::Unused, ms: age(text, time)? })
        }
        ["keep", tags, "always"] => Ok(RetentionRule::Keep { tags: pattern(text, tags)?, what: RetentionKeep::Always }),
        ["keep", tags, "newest", number] => {
            let what = RetentionKeep::Newest(number_of_images(text, number)?);
            Ok(RetentionRule::Keep { tags: pattern(text, tags)?, what })
        }
        ["keep", tags, "versions", number] => {
            let what = RetentionKeep::Versions(number_of_images(text, number)?);
            Ok(RetentionRule::Keep { tags: pattern(text, tags)?, what })
        }
        ["keep", "whole", "images"] => Ok(RetentionRule::WholeImages),
        ["untagged", time @ ..] => Ok(RetentionRule::Untagged { ms: age(text, time)? }),
        ["expire", ..] => {
            Err(invalid("use `expire TAGS older TIME` or `expire TAGS unused TIME`, as in `expire pr-* older 14d`"))
        }
        ["keep", ..] => Err(invalid(
            "use `keep TAGS newest NUMBER`, `keep TAGS versions NUMBER` or `keep TAGS always`, as in `keep main-* \
             newest 10`",
        )),
        _ => Err(invalid("a rule begins with `expire`, `keep` or `untagged`, as in `expire pr-* older 14d`")),
    }
}

/// Parses the pattern of immutable tags.
///
/// # Errors
/// See [`parse_rule`].
pub(super) fn parse_immutable(text: &str) -> Result<TagPattern, DeletionError> {
    TagPattern::parse(text).map_err(|_| invalid("immutable", text, &pattern_advice()))
}

/// Returns the text of a rule, which [`parse_rule`] accepts.
#[must_use]
pub fn rule_text(rule: &RetentionRule) -> String {
    let time = |ms: &u64| spell_minutes(&duration_text(*ms));
    match rule {
        RetentionRule::Expire { tags, after: RetentionAge::Older, ms } => format!("expire {tags} older {}", time(ms)),
        RetentionRule::Expire { tags, after: RetentionAge::Unused, ms } => format!("expire {tags} unused {}", time(ms)),
        RetentionRule::Keep { tags, what: RetentionKeep::Newest(number) } => format!("keep {tags} newest {number}"),
        RetentionRule::Keep { tags, what: RetentionKeep::Versions(number) } => format!("keep {tags} versions {number}"),
        RetentionRule::Keep { tags, what: RetentionKeep::Always } => format!("keep {tags} always"),
        RetentionRule::WholeImages => "keep whole images".to_owned(),
        RetentionRule::Untagged { ms } => format!("untagged {}", time(ms)),
    }
}

fn pattern(rule: &str, tags: &str) -> Result<TagPattern, DeletionError> {
    TagPattern::parse(tags).map_err(|_| invalid("retention", rule, &pattern_advice()))
}

fn pattern_advice() -> String {
    format!(
        "give up to {TAG_PATTERN_BYTES} characters of tags such as v*, separated by commas without spaces, and exclude \
         tags with !, as in v*,!v*-rc*"
    )
}

fn age(rule: &str, words: &[&str]) -> Result<u64, DeletionError> {
    let ms = parse::milliseconds(&words.join(" ")).ok().filter(|ms| (1..=LIFECYCLE_MS).contains(ms));
    ms.ok_or_else(|| invalid("retention", rule, "end the rule with a time such as 14d or 12h, at most 3650d"))
}

fn number_of_images(rule: &str, number: &str) -> Result<u32, DeletionError> {
    let number: Option<u32> = number.parse().ok().filter(|number| (1..=IMAGES_PER_KEEP).contains(number));
    number.ok_or_else(|| {
        invalid("retention", rule, &format!("give a number of images from 1 to {IMAGES_PER_KEEP}, or use `always`"))
    })
}

/// The error for an invalid setting: its beginning, and what is expected.
pub(super) fn invalid(what: &'static str, text: &str, expected: &str) -> DeletionError {
    let mut shown: String = text.chars().take(SHOWN_CHARACTERS).collect();
    if shown.len() < text.len() {
        shown.push('…');
    }
    DeletionError::Invalid { what, reason: format!("{shown:?}: {expected}") }
}

/// Whether the patterns may select the same tag. Ignores some exclusions, so the answer may be a wrong yes.
pub(super) fn may_overlap(one: &TagPattern, other: &TagPattern) -> bool {
    let others = globs(other);
    globs(one).into_iter().any(|glob| others.iter().any(|found| do_globs_overlap((one, glob), (other, found))))
}

/// The globs that include tags. A list of exclusions alone includes all others.
fn globs(pattern: &TagPattern) -> Vec<&str> {
    let included: Vec<&str> = pattern.as_str().split(',').filter(|glob| !glob.starts_with('!')).collect();
    if included.is_empty() { vec!["*"] } else { included }
}

/// Each glob comes with its pattern.
fn do_globs_overlap((one, glob): (&TagPattern, &str), (other, other_glob): (&TagPattern, &str)) -> bool {
    let selects = |pattern: &TagPattern, tag: &str| tag.parse::<Tag>().is_ok_and(|tag| pattern.matches(&tag));
    match (ends(glob), ends(other_glob)) {
        (None, _) => selects(one, glob) && selects(other, glob),
        (_, None) => selects(one, other_glob) && selects(other, other_glob),
        // A tag can contain the texts in the middle of both globs one after the other. Only the ends can conflict.
        (Some((start, end)), Some((other_start, other_end))) => {
            (start.starts_with(other_start) || other_start.starts_with(start))
                && (end.ends_with(other_end) || other_end.ends_with(end))
        }
    }
}

/// The texts before the first and after the last `*`.
fn ends(glob: &str) -> Option<(&str, &str)> {
    Some((glob.split_once('*')?.0, glob.rsplit_once('*')?.1))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{LIFECYCLE_MS, TagPattern, may_overlap, parse_immutable, parse_rule, rule_text};

    #[test]
    fn the_text_of_a_rule_is_parsed_as_the_same_rule() {
        for (text, expected) in [
            ("expire pr-* older 14d", None),
            ("expire v*,!v*-rc* unused 90d", None),
            ("keep main-* newest 10", None),
            ("keep v* versions 10000", None),
            ("keep !latest always", None),
            ("untagged 36h", None),
            ("untagged 500ms", None),
            ("  expire  pr-*   older  2 weeks ", Some("expire pr-* older 14d")),
            ("untagged 1h30m", Some("untagged 90min")),
            ("untagged 24h", Some("untagged 1d")),
            ("expire * older 3650 days", Some("expire * older 3650d")),
        ] {
            let rule = parse_rule(text).unwrap();
            assert_eq!(rule_text(&rule), expected.unwrap_or(text));
            assert_eq!(parse_rule(&rule_text(&rule)).unwrap(), rule, "{text}");
        }
        assert_eq!(3_650 * 24 * 3_600 * 1_000, LIFECYCLE_MS);
    }

    #[test]
    fn an_invalid_rule_is_refused_with_advice() {
        for (text, advice) in [
            ("", "a rule begins with"),
            ("delete pr-* older 14d", "a rule begins with"),
            ("Expire pr-* older 14d", "a rule begins with"),
            ("expire pr-*", "expire TAGS older TIME"),
            ("expire pr-* after 14d", "expire TAGS older TIME"),
            ("expire pr-*, main older 14d", "expire TAGS older TIME"),
            ("expire pr/* older 14d", "separated by commas"),
            ("expire pr-* older", "a time such as"),
            ("expire pr-* older 14", "a time such as"),
            ("expire pr-* older 14M", "a time such as"),
            ("expire pr-* older 0d", "a time such as"),
            ("expire pr-* older 3651d", "a time such as"),
            ("untagged", "a time such as"),
            ("keep v*", "keep TAGS newest NUMBER"),
            ("keep v* 10", "keep TAGS newest NUMBER"),
            ("keep v* newest", "keep TAGS newest NUMBER"),
            ("keep v* newest 0", "a number of images"),
            ("keep v* versions -1", "a number of images"),
            ("keep v* versions 10001", "a number of images"),
        ] {
            let error = parse_rule(text).unwrap_err().to_string();
            assert!(error.starts_with(&format!("invalid retention: {text:?}: ")), "{error}");
            assert!(error.contains(advice), "{error}");
        }
        let long = parse_rule(&"é".repeat(10_000)).unwrap_err().to_string();
        assert!(long.len() < 400 && long.contains("é…"), "{long}");
        let error = parse_immutable("v 1").unwrap_err().to_string();
        assert!(error.starts_with("invalid immutable: \"v 1\": give up to"), "{error}");
    }

    #[test]
    fn patterns_that_share_a_tag_overlap() {
        for (one, other, expected) in [
            ("*", "v1", true),
            ("v*", "v1", true),
            ("v*", "w1", false),
            ("v*", "*-rc", true),
            ("pr-*", "main-*", false),
            ("*-amd64", "*-arm64", false),
            ("a*b", "ab*", true),
            ("main,pr-*", "x,pr-7", true),
            ("!latest", "latest", false),
            ("!latest", "pr-*", true),
            ("!a", "!b", true),
            ("v1", "v1", true),
            ("v1", "v2", false),
        ] {
            let patterns = [one, other].map(|pattern| TagPattern::parse(pattern).unwrap());
            assert_eq!(may_overlap(&patterns[0], &patterns[1]), expected, "{one} {other}");
            assert_eq!(may_overlap(&patterns[1], &patterns[0]), expected, "{other} {one}");
        }
    }
}
