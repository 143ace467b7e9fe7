//! Warnings about valid settings whose consequences people often do not expect. Pure.

use crate::lifecycle::rules::{may_overlap, rule_text};
use portolan_meta::lifecycle::Lifecycle;
use portolan_meta::row::{LifecycleRow, RetentionKeep, RetentionRule};
use portolan_meta::tag_pattern::TagPattern;

/// New globs that look like regular expressions, or select nothing.
pub(super) fn of_patterns(before: &LifecycleRow, after: &LifecycleRow) -> Vec<String> {
    let new = patterns(after).filter(|pattern| !patterns(before).any(|old| old == *pattern));
    new.flat_map(TagPattern::mistakes).collect()
}

fn patterns(row: &LifecycleRow) -> impl Iterator<Item = &TagPattern> {
    row.retention.iter().flatten().filter_map(tags_of).chain(&row.immutable)
}

const fn tags_of(rule: &RetentionRule) -> Option<&TagPattern> {
    match rule {
        RetentionRule::Expire { tags, .. } | RetentionRule::Keep { tags, .. } => Some(tags),
        RetentionRule::Untagged { .. } | RetentionRule::WholeImages => None,
    }
}

fn expired(rules: &[RetentionRule]) -> impl Iterator<Item = &TagPattern> {
    rules.iter().filter(|rule| matches!(rule, RetentionRule::Expire { .. })).filter_map(tags_of)
}

/// Rules that do nothing, and deletions that cannot be undone.
pub(super) fn of_rules(Lifecycle { retention, restore_ms, .. }: &Lifecycle) -> Vec<String> {
    let deletes = retention.iter().any(|rule| !matches!(rule, RetentionRule::Keep { .. } | RetentionRule::WholeImages));
    let keeps_whole_images = retention.contains(&RetentionRule::WholeImages);

    let mut found = Vec::new();
    for rule in retention {
        let RetentionRule::Keep { tags, what } = rule else { continue };
        if expired(retention).any(|expired| keeps_whole_images || may_overlap(expired, tags)) {
            continue;
        }
        // A list that only keeps does have an effect: it replaces the rules of shorter prefixes.
        let verdict = match what {
            _ if deletes => "has no effect",
            RetentionKeep::Always => continue,
            RetentionKeep::Newest(_) | RetentionKeep::Versions(_) => "deletes nothing",
        };
        let text = rule_text(rule);
        found.push(format!("{text:?} {verdict}: all these tags stay, because no \"expire\" rule selects them"));
    }

    if deletes && *restore_ms == 0 {
        found.push("the restore window is 0, so images that the rules delete cannot be restored".to_owned());
    }
    found
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{Lifecycle, RetentionRule, of_rules};
    use crate::lifecycle::rules::parse_rule;

    fn rules(texts: &str) -> Vec<RetentionRule> {
        texts.split_terminator("; ").map(|text| parse_rule(text).unwrap()).collect()
    }

    #[test]
    fn rules_without_effect_and_rules_without_undo_cause_warnings() {
        for (texts, restore_ms, expected) in [
            ("expire pr-* older 14d; keep main-* newest 10", 1, &["\"keep main-* newest 10\" has no effect"][..]),
            ("expire * older 14d; keep main-* newest 10", 1, &[]),
            ("keep v* always; untagged 7d", 0, &["\"keep v* always\" has no", "the restore window is 0"]),
            ("keep * newest 10", 1, &["\"keep * newest 10\" deletes nothing"]),
            ("keep * always", 1, &[]),
            ("", 0, &[]),
        ] {
            let found = of_rules(&Lifecycle { retention: rules(texts), restore_ms, ..Lifecycle::default() });
            assert_eq!(found.len(), expected.len(), "{found:?}");
            assert!(found.iter().zip(expected).all(|(found, start)| found.starts_with(start)), "{found:?}");
        }
    }
}
