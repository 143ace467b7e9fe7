//! Warnings about valid settings whose consequences people often do not expect. Pure.

use crate::lifecycle::report::LifecycleSettings;
use crate::lifecycle::rules::{may_overlap, rule_text};
use portolan_meta::lifecycle::{Lifecycle, Lifecycles};
use portolan_meta::policy::RepoPrefix;
use portolan_meta::row::{LifecycleRow, RetentionKeep, RetentionRule};
use portolan_meta::tag_pattern::{TagPattern, example_tags};
use portolan_registry_base::protections::duration_text;

/// Number of prefixes that get a warning of their own about immutable tags.
const NAMED_PREFIXES: usize = 20;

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

/// New times such as `6m`, by which people mean months. `typed` has the texts of the request.
pub(super) fn of_minutes(before: &LifecycleSettings, typed: &LifecycleSettings) -> Vec<String> {
    let [old, new] = [before, typed].map(|settings| {
        let restore = settings.restore_ms.map(|ms| format!("restore {}", duration_text(ms)));
        Vec::from_iter(settings.retention.iter().flatten().cloned().chain(restore))
    });
    let in_minutes = new.iter().filter(|text| text.trim_end().ends_with('m') && !old.contains(text));
    in_minutes.map(|text| format!("{text:?} counts minutes, not months; write 30d for each month")).collect()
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

/// Immutable tags that rules can delete after a change of a prefix. Other registries never delete such tags. A longer
/// prefix may have one of the two settings, and inherit the other.
pub(super) fn of_immutable_tags(changed: &RepoPrefix, before: &Lifecycles, after: &Lifecycles) -> Vec<String> {
    let longer = after.iter().filter(|(prefix, row)| {
        *prefix != changed && changed.contains(prefix) && row.retention.is_some() != row.immutable.is_some()
    });

    let mut found = Vec::new();
    for prefix in [changed].into_iter().chain(longer.map(|(prefix, _)| prefix)) {
        let [old, new] = [before, after].map(|all| all.below(prefix));
        let is_changed = old.retention != new.retention || old.immutable != new.immutable;
        let Some(tags) = new.immutable.filter(|tags| is_changed && can_delete(&new.retention, tags)) else { continue };
        if found.len() == NAMED_PREFIXES {
            found.push("the rules can also delete immutable tags of further prefixes".to_owned());
            break;
        }
        let place = prefix.as_argument();
        found.push(format!("the rules can delete immutable tags of {place}; to keep them, add \"keep {tags} always\""));
    }
    found
}

fn can_delete(rules: &[RetentionRule], tags: &TagPattern) -> bool {
    let is_lasting = |rule: &&RetentionRule| matches!(rule, RetentionRule::Keep { what: RetentionKeep::Always, .. });
    let kept: Vec<&TagPattern> = rules.iter().filter(is_lasting).filter_map(tags_of).collect();
    let is_exposed = |tag: &String| tags.selects(tag) && !kept.iter().any(|kept| kept.selects(tag));

    expired(rules).any(|expired| match example_tags([expired, tags].into_iter().chain(kept.iter().copied())) {
        Some(examples) => examples.iter().any(|tag| expired.selects(tag) && is_exposed(tag)),
        None => !kept.contains(&tags),
    })
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{
        Lifecycle, LifecycleRow, LifecycleSettings, Lifecycles, RepoPrefix, RetentionRule, TagPattern,
        of_immutable_tags, of_minutes, of_rules,
    };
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

    #[test]
    fn only_new_times_in_minutes_cause_a_warning() {
        let retention = ["expire a older 6m", "untagged 60 m", "expire m unused 6d"].map(str::to_owned).into();
        let typed = LifecycleSettings { retention: Some(retention), restore_ms: Some(60_000), ..Default::default() };
        assert_eq!(of_minutes(&LifecycleSettings::default(), &typed).len(), 3);
        assert_eq!(of_minutes(&typed, &typed), [""; 0]);
    }

    #[test]
    fn rules_that_reach_immutable_tags_cause_a_warning_whichever_setting_comes_last() {
        let [team, app] = ["team", "team/app"].map(|text| RepoPrefix::parse(text).unwrap());
        let immutable = LifecycleRow { immutable: TagPattern::parse("v*,!v*-rc").ok(), ..LifecycleRow::default() };
        let warning = "the rules can delete immutable tags of team/app; to keep them, add \"keep v*,!v*-rc always\"";
        for (texts, warns) in [
            ("expire *,!main older 1d", true),
            ("expire *-slim older 1d; keep v1* always", true),
            ("expire *-rc,pr-* older 1d", false),
            ("expire * older 1d; keep v* always", false),
        ] {
            let retention = LifecycleRow { retention: Some(rules(texts)), ..LifecycleRow::default() };
            for [first, last] in [[&immutable, &retention], [&retention, &immutable]] {
                for [earlier, changed] in [[&team, &app], [&app, &team]] {
                    let before = Lifecycles::default().with(earlier, first);
                    let found = of_immutable_tags(changed, &before, &before.with(changed, last));
                    assert_eq!(found, Vec::from_iter(warns.then_some(warning)), "{texts}");
                }
            }
        }
    }
}
