//! Finds what new retention rules can delete sooner than the old ones, whichever images exist.

use super::values::{SettingValues, amount};
use portolan_meta::policy::RepoPrefix;
use portolan_meta::tag_pattern::{TagPattern, example_tags};
use serde_json::Value;

const WHOLE_IMAGES: &str = "keep whole images";
const NAMED_TAGS: usize = 3;

/// A rule such as `expire pr-* older 14d` or `keep v* always`.
#[derive(PartialEq)]
struct TagRule<'t> {
    keeps: bool,
    tags: TagPattern,
    /// Such as `older` or `newest`.
    measure: &'t str,
    amount: u64,
}

impl<'t> TagRule<'t> {
    /// Splits a valid rule. Returns `None` for the rules without globs.
    fn split(text: &'t str) -> Option<Self> {
        let mut words = text.split(' ');
        let rule = Self {
            keeps: words.next()? == "keep",
            tags: TagPattern::parse(words.next()?).ok()?,
            measure: words.next()?,
            amount: words.next().map_or(u64::MAX, amount),
        };
        (text != WHOLE_IMAGES).then_some(rule)
    }

    fn keeps_all_of(&self, old: &Self) -> bool {
        match self.measure {
            "always" => self.tags.includes(&old.tags),
            // With other globs, other images may take the places.
            _ => self.tags == old.tags && self.measure == old.measure && self.amount >= old.amount,
        }
    }
}

/// Describes what the new rules can delete while the old ones would keep it.
pub(super) fn deleted_sooner(old: &[&str], new: &[&str]) -> Option<String> {
    let [old_rules, new_rules] =
        [old, new].map(|texts| Vec::from_iter(texts.iter().copied().filter_map(TagRule::split)));
    let mut lost = Vec::new();
    if new_rules.iter().any(|rule| !rule.keeps) {
        lost.extend(lost_tags(&old_rules, &new_rules));
        // With whole images, a `keep` rule also protects tags that it does not select.
        let keeps_less = || old_rules.iter().any(|old| old.keeps && !new_rules.iter().any(|new| new.keeps_all_of(old)));
        if old.contains(&WHOLE_IMAGES) && (!new.contains(&WHOLE_IMAGES) || keeps_less()) {
            lost.push("further tags of kept images".to_owned());
        }
    }
    if untagged_ms(new) < untagged_ms(old) {
        lost.push("images without a tag".to_owned());
    }
    (!lost.is_empty()).then(|| lost.join(" and "))
}

/// Whether new rules can delete a tag that a `keep` rule of the first list protects, and that no later list exposes.
pub(super) fn ends_keep_rule(earlier: &[SettingValues], new: &SettingValues) -> bool {
    let earlier = Vec::from_iter(earlier.iter().map(RuleList::of));
    let new = RuleList::of(new);
    let is_whole = earlier[0].keeps_whole_images;
    let spares_images = |list: &RuleList<'_>| list.keeps_whole_images || !list.expires();
    if is_whole && earlier.iter().all(spares_images) && !spares_images(&new) {
        return true;
    }

    let all_rules = earlier.iter().chain([&new]).flat_map(|list| &list.rules);
    let examples = example_tags(all_rules.map(|rule| &rule.tags));
    earlier[0].rules.iter().filter(|rule| rule.keeps).any(|kept| {
        let Some(examples) = &examples else {
            return new.expires() && !new.rules.iter().any(|rule| rule.keeps && rule.keeps_all_of(kept));
        };
        examples.iter().filter(|tag| kept.tags.selects(tag)).any(|tag| {
            new.exposes(tag, kept, is_whole) && !earlier.iter().any(|list| list.exposes(tag, kept, is_whole))
        })
    })
}

/// Describes each of the prefixes in which a change lets an `expire` rule delete immutable tags that this rule could not
/// delete before. Such a change needs a confirmation. `before` and `after` return the own values of a prefix.
pub fn expired_immutable_tags<'p>(
    prefixes: impl IntoIterator<Item = &'p RepoPrefix>,
    before: impl Fn(&RepoPrefix) -> Option<Value>,
    after: impl Fn(&RepoPrefix) -> Option<Value>,
) -> Vec<String> {
    let has_either = |own: &Value| !own["retention"].is_null() || !own["immutable"].is_null();

    let mut found = Vec::new();
    for prefix in prefixes {
        // Otherwise the result would repeat that of a shorter prefix.
        if !before(prefix).iter().chain(&after(prefix)).any(has_either) {
            continue;
        }

        let old = SettingValues::without_defaults(prefix, &before);
        let new = SettingValues::without_defaults(prefix, &after);
        if expires_further_immutable_tags(&old, &new) {
            let place = prefix.as_argument();
            let tags = new.shown("immutable");
            found.push(format!(
                "the rules can delete immutable tags of {place}; to keep them, add \"keep {tags} always\""
            ));
        }
    }
    found
}

fn expires_further_immutable_tags(old: &SettingValues, new: &SettingValues) -> bool {
    let immutable = |values: &SettingValues| TagPattern::parse(values.get("immutable").as_str()?).ok();
    let Some(tags) = immutable(new) else { return false };
    let old_tags = immutable(old);
    let before = RuleList::of(old);
    let after = RuleList::of(new);
    if old_tags.as_ref() == Some(&tags) && before.rules == after.rules {
        return false;
    }

    let kept_before = before.always_kept();
    let kept_after = after.always_kept();
    let is_exposed = |tag: &str, immutable: Option<&TagPattern>, kept: &[&TagPattern]| {
        immutable.is_some_and(|tags| tags.selects(tag)) && !kept.iter().any(|kept| kept.selects(tag))
    };

    after.rules.iter().filter(|rule| !rule.keeps).any(|rule| {
        let kept = kept_before.iter().chain(&kept_after).copied();
        let Some(examples) = example_tags([&rule.tags, &tags].into_iter().chain(&old_tags).chain(kept)) else {
            return !kept_after.contains(&&tags);
        };

        let is_old = before.rules.contains(rule);
        examples.iter().filter(|tag| rule.tags.selects(tag)).any(|tag| {
            let was_exposed = is_old && is_exposed(tag, old_tags.as_ref(), &kept_before);
            !was_exposed && is_exposed(tag, Some(&tags), &kept_after)
        })
    })
}

/// The retention rules that apply to a prefix.
struct RuleList<'t> {
    rules: Vec<TagRule<'t>>,
    keeps_whole_images: bool,
}

impl<'t> RuleList<'t> {
    fn of(values: &'t SettingValues) -> Self {
        let texts = values.items("retention");
        let rules = texts.iter().copied().filter_map(TagRule::split).collect();
        Self { rules, keeps_whole_images: texts.contains(&WHOLE_IMAGES) }
    }

    fn always_kept(&self) -> Vec<&TagPattern> {
        self.rules.iter().filter(|rule| rule.measure == "always").map(|rule| &rule.tags).collect()
    }

    fn expires(&self) -> bool {
        self.rules.iter().any(|rule| !rule.keeps)
    }

    /// Whether these rules can delete a tag that the rule `kept` protects, or with `is_whole` another tag of its image.
    fn exposes(&self, tag: &str, kept: &TagRule<'_>, is_whole: bool) -> bool {
        let can_expire = self.rules.iter().any(|rule| !rule.keeps && (is_whole || rule.tags.selects(tag)));
        let protects = |rule: &TagRule<'_>| {
            rule.keeps && rule.tags.selects(tag) && (rule.measure == "always" || rule.keeps_all_of(kept))
        };
        can_expire && !self.rules.iter().any(protects)
    }
}

fn untagged_ms(rules: &[&str]) -> u64 {
    rules.iter().filter_map(|rule| rule.strip_prefix("untagged ")).map(amount).min().unwrap_or(u64::MAX)
}

fn lost_tags(old: &[TagRule<'_>], new: &[TagRule<'_>]) -> Option<String> {
    let Some(examples) = example_tags(old.iter().chain(new).map(|rule| &rule.tags)) else {
        return (old != new).then(|| "perhaps some tags".to_owned());
    };
    let mut lost: Vec<String> = examples.into_iter().filter(|tag| is_deleted_sooner(tag, old, new)).collect();
    if lost.iter().any(|tag| tag == "*") {
        return Some("tags".to_owned());
    }
    lost.sort_by_key(String::len);
    lost.truncate(NAMED_TAGS);
    (!lost.is_empty()).then(|| format!("tags such as {}", lost.join(", ")))
}

fn is_deleted_sooner(tag: &str, old: &[TagRule<'_>], new: &[TagRule<'_>]) -> bool {
    let applies = |rule: &&TagRule<'_>| rule.tags.selects(tag);
    let (old_keeps, old_expiries): (Vec<_>, Vec<_>) = old.iter().filter(applies).partition(|rule| rule.keeps);
    let (new_keeps, new_expiries): (Vec<_>, Vec<_>) = new.iter().filter(applies).partition(|rule| rule.keeps);
    if new_expiries.is_empty() || new_keeps.iter().any(|rule| rule.measure == "always") {
        return false;
    }

    // A tag that is unused for some time is also older than that.
    let is_no_earlier = |new: &&TagRule<'_>| {
        old_expiries.iter().any(|old| old.amount <= new.amount && (old.measure == "older" || new.measure == "unused"))
    };
    let still_applies = |old: &&TagRule<'_>| new_keeps.iter().any(|new| new.keeps_all_of(old));
    !(new_expiries.iter().all(is_no_earlier) && old_keeps.iter().all(still_applies))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{RepoPrefix, expired_immutable_tags};
    use serde_json::{Value, json};

    /// Both values have the settings by prefix.
    fn expired(before: &Value, after: &Value) -> Vec<String> {
        let prefixes = ["team", "team/app"].map(|text| RepoPrefix::parse(text).unwrap());
        expired_immutable_tags(
            &prefixes,
            |one| before.get(one.as_str()).cloned(),
            |one| after.get(one.as_str()).cloned(),
        )
    }

    #[test]
    fn rules_that_reach_immutable_tags_are_found_whichever_setting_comes_last() {
        let immutable = json!({ "immutable": "v*,!v*-rc" });
        let text = "the rules can delete immutable tags of team/app; to keep them, add \"keep v*,!v*-rc always\"";

        for (rules, is_found) in [
            ("expire *,!main older 1d", true),
            ("expire *-slim older 1d; keep v1* always", true),
            ("expire *-rc,pr-* older 1d", false),
            ("expire * older 1d; keep v* always", false),
        ] {
            let retention = json!({ "retention": Vec::from_iter(rules.split("; ")) });
            for [team, app] in [[&immutable, &retention], [&retention, &immutable]] {
                let after = json!({ "team": team, "team/app": app });
                for before in [json!({ "team": team }), json!({ "team/app": app })] {
                    assert_eq!(expired(&before, &after), Vec::from_iter(is_found.then_some(text)), "{rules}");
                }
            }
        }
    }

    #[test]
    fn a_stored_combination_stays_until_it_reaches_further_tags() {
        let settings = |immutable: &str, rules: &str| {
            let retention = Vec::from_iter(rules.split("; "));
            json!({ "team": { "immutable": immutable, "retention": retention } })
        };
        let before = settings("v*", "expire * unused 90d; keep v1* always");

        for (immutable, rules, count) in [
            ("v*", "expire * unused 90d; keep v1* always", 0),
            ("v*", "expire * unused 90d; keep v1* always; expire pr-* older 1d; untagged 7d", 0),
            ("v2*", "expire * unused 90d; keep v1* always", 0),
            ("v*,stable", "expire * unused 90d; keep v1* always", 1),
            ("v*", "expire * unused 90d", 1),
            ("v*", "expire * unused 9d; keep v1* always", 1),
        ] {
            assert_eq!(expired(&before, &settings(immutable, rules)).len(), count, "{immutable} {rules}");
        }
    }
}
