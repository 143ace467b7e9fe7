//! Finds the inherited protections that the own settings of a prefix end. That needs a role on the prefix that sets
//! the protection, and a confirmation.
//!
//! A protection ends only if it has applied without a gap from the prefix that sets it down to the changed prefix. So a
//! team may keep an override that it already has, and may take back what it has added itself. Defaults protect nothing
//! here, because nobody has set them.

use super::retention::ends_keep_rule;
use super::values::{SettingValues, amount};
use portolan_meta::policy::RepoPrefix;
use portolan_meta::tag_pattern::{TagPattern, example_tags};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::fmt;

/// Stands for the regions that no list names, including those that join later.
const ANY_OTHER_REGION: &str = "";

/// Whether new values end something that all of the earlier ones protect. The first of those sets the protection.
type EndsProtection = fn(&[SettingValues], &SettingValues) -> bool;

/// Each guarded setting, with its keys.
const GUARDED: [(&str, &[&str], EndsProtection); 5] = [
    (EndedProtection::RESIDENCY, &["never_outside"], permits_region),
    ("ack", &["ack_regions", "ack_copies"], awaits_less),
    ("immutable", &["immutable"], releases_tag),
    ("restore", &["restore"], shortens_window),
    ("retention", &["retention"], ends_keep_rule),
];

/// A protection of a shorter prefix that a change ends for a longer one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct EndedProtection {
    /// The prefix that sets the protection.
    #[schemars(with = "String")]
    pub prefix: RepoPrefix,
    /// `never_outside`, `ack`, `immutable`, `restore`, or `retention` for a `keep` rule.
    pub setting: String,
    /// The setting of that prefix, as options of `portolan repo set`.
    pub options: String,
}

impl EndedProtection {
    /// The setting that restricts blobs to regions.
    pub const RESIDENCY: &str = "never_outside";
}

impl fmt::Display for EndedProtection {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} of {}", self.options, self.prefix.as_argument())
    }
}

/// The inherited protections that a change ends for a prefix, each with the shortest prefix that sets it. `before` and
/// `after` return the own values of a prefix.
pub fn ended_protections(
    prefix: &RepoPrefix,
    before: impl Fn(&RepoPrefix) -> Option<Value>,
    after: impl Fn(&RepoPrefix) -> Option<Value>,
) -> Vec<EndedProtection> {
    let Some(parent) = prefix.parent() else { return Vec::new() };
    let above = parent.with_ancestors();
    let mut earlier = Vec::from_iter(above.iter().map(|one| SettingValues::without_defaults(one, &after)));
    earlier.push(SettingValues::without_defaults(prefix, before));
    let new = SettingValues::without_defaults(prefix, &after);

    let mut ended = Vec::new();
    for (setting, keys, ends) in GUARDED {
        // The prefix may always keep its value, or take that of its parent.
        let is_known = |values: &SettingValues| keys.iter().all(|key| values.get(key) == new.get(key));
        if earlier.iter().rev().take(2).any(is_known) {
            continue;
        }

        if let Some(source) = (0..above.len()).find(|source| ends(&earlier[*source..], &new)) {
            let options = options(keys, &earlier[source]);
            ended.push(EndedProtection { prefix: above[source].clone(), setting: setting.to_owned(), options });
        }
    }
    ended
}

fn options(keys: &[&str], values: &SettingValues) -> String {
    let mut options = Vec::new();
    for key in keys {
        let texts = match *key {
            "retention" => values
                .items(key)
                .iter()
                .filter(|rule| rule.starts_with("keep"))
                .map(|rule| format!("'{rule}'"))
                .collect(),
            "immutable" => vec![format!("'{}'", values.shown(key))],
            _ => vec![values.shown(key).replace("; ", ",")],
        };
        options.extend(texts.iter().map(|text| format!("--{} {text}", key.replace('_', "-"))));
    }
    options.join(" ")
}

fn permits_region(earlier: &[SettingValues], new: &SettingValues) -> bool {
    let key = EndedProtection::RESIDENCY;
    let forbids =
        |values: &SettingValues, region: &str| !values.get(key).is_null() && !values.items(key).contains(&region);

    let permitted = if new.get(key).is_null() { vec![ANY_OTHER_REGION] } else { new.items(key) };
    permitted.into_iter().any(|region| earlier.iter().all(|values| forbids(values, region)))
}

/// Fewer regions, or fewer copies in all regions together.
fn awaits_less(earlier: &[SettingValues], new: &SettingValues) -> bool {
    let number = |values: &SettingValues, key: &str| values.get(key).as_u64().unwrap_or_default();
    let regions = |values: &SettingValues| number(values, "ack_regions");
    let copies = |values: &SettingValues| regions(values) * number(values, "ack_copies");

    earlier.iter().all(|values| regions(values) > regions(new))
        || earlier.iter().all(|values| copies(values) > copies(new))
}

fn releases_tag(earlier: &[SettingValues], new: &SettingValues) -> bool {
    let pattern = |values: &SettingValues| TagPattern::parse(values.get("immutable").as_str()?).ok();
    let Some(patterns) = earlier.iter().map(pattern).collect::<Option<Vec<_>>>() else { return false };
    let Some(new) = pattern(new) else { return true };

    let is_released = |tag: &String| patterns.iter().all(|pattern| pattern.selects(tag)) && !new.selects(tag);
    match example_tags(patterns.iter().chain([&new])) {
        Some(examples) => examples.iter().any(is_released),
        None => !new.includes(&patterns[0]),
    }
}

fn shortens_window(earlier: &[SettingValues], new: &SettingValues) -> bool {
    let window_ms = |values: &SettingValues| values.get("restore").as_str().map_or(0, amount);
    earlier.iter().all(|values| window_ms(values) > window_ms(new))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{EndedProtection, RepoPrefix, ended_protections};
    use serde_json::{Value, json};

    fn ended(all: &Value, prefix: &str, new: &Value) -> Vec<EndedProtection> {
        let prefix = RepoPrefix::parse(prefix).unwrap();
        let before = |one: &RepoPrefix| all.get(one.as_str()).cloned();
        ended_protections(&prefix, before, |one| if *one == prefix { Some(new.clone()) } else { before(one) })
    }

    /// Each case has the changed prefix, its new value, and the prefix on which the change needs a role.
    fn check(values: fn(&str) -> Value, stored: &[(&str, &str)], cases: &[(&str, &str, Option<&str>)]) {
        let all: Value = stored.iter().map(|(prefix, text)| (*prefix, values(text))).collect();
        for (prefix, new, expected) in cases {
            let found = ended(&all, prefix, &values(new));
            assert_eq!(found.first().map(|one| one.prefix.as_str()), *expected, "{prefix} gets {new}");
            assert_eq!(ended(&all, prefix, &json!({})), [], "{prefix} may inherit");
        }
    }

    #[test]
    fn no_step_in_between_avoids_the_prefix_that_forbids_a_region() {
        check(
            |text| match text {
                "all" => json!({ "regions": "all" }),
                _ => json!({ "never_outside": Vec::from_iter(text.split(',')) }),
            },
            &[("a", "eu"), ("a/same", "eu"), ("a/wide", "eu,us"), ("a/open", "all"), ("a/open/b", "eu")],
            &[
                ("a", "all", None),
                ("a/new", "eu", None),
                ("a/new", "us", Some("a")),
                ("a/same", "all", Some("a")),
                ("a/same/b", "all", Some("a")),
                ("a/wide", "eu,us", None),
                ("a/wide/b", "us", None),
                ("a/wide/b", "ap", Some("a")),
                ("a/open/b", "all", None),
                ("a/open/b/c", "all", Some("a/open/b")),
            ],
        );
    }

    #[test]
    fn an_immutable_tag_belongs_to_the_shortest_prefix_that_selects_it() {
        let many = Vec::from_iter((0..100).map(|number| format!("a{number}*"))).join(",");
        check(
            |text| json!({ "immutable": text }),
            &[("", "v*"), ("more", "v*,stable"), ("other", "v1*,stable")],
            &[
                ("", "!*", None),
                ("new", "stable", Some("")),
                ("new", "v*,!v*-rc*", Some("")),
                ("new", "*,!*1*", Some("")),
                ("new", &many, Some("")),
                ("new", "!latest", None),
                ("more", "v*,prod", None),
                ("more", "stable", Some("")),
                ("more/app", "v*", Some("more")),
                ("other", "v1*", None),
                ("other", "stable", Some("")),
            ],
        );
    }

    #[test]
    fn only_a_stored_restore_window_is_a_protection() {
        check(
            |text| json!({ "restore": text }),
            &[("a", "30d"), ("a/long", "90d"), ("a/short", "1d")],
            &[
                ("b", "0s", None),
                ("a/new", "29d", Some("a")),
                ("a/long", "31d", None),
                ("a/long", "0s", Some("a")),
                ("a/long/b", "31d", Some("a/long")),
                ("a/short", "2d", None),
                ("a/short", "0s", Some("a")),
            ],
        );
    }

    #[test]
    fn an_ack_policy_ends_with_fewer_regions_or_fewer_copies_in_total() {
        check(
            |text| {
                let numbers = Vec::from_iter(text.split('x').map(|number| number.parse::<u32>().unwrap()));
                json!({ "ack_regions": numbers[0], "ack_copies": numbers[1] })
            },
            &[("a", "2x1"), ("b", "1x3"), ("b/wide", "3x1")],
            &[
                ("c", "1x1", None),
                ("a/new", "1x2", Some("a")),
                ("a/new", "2x2", None),
                ("b/new", "3x1", None),
                ("b/wide", "2x1", Some("b")),
            ],
        );
    }

    #[test]
    fn a_keep_rule_ends_if_new_rules_can_delete_its_tags() {
        check(
            |text| json!({ "retention": Vec::from_iter(text.split_terminator("; ")) }),
            &[
                ("a", "expire * older 30d; keep v* always; keep main-* newest 10"),
                ("a/builds", "expire pr-* older 1d"),
                ("a/all", "expire * older 9d"),
                ("b", "expire * older 30d"),
                ("c", "keep whole images; keep v* always"),
            ],
            &[
                ("a/new", "expire * older 90d", Some("a")),
                ("a/new", "expire * older 1d; keep v* always; keep main-* newest 10", None),
                ("a/new", "expire * older 1d; keep v* always; keep main-* newest 9", Some("a")),
                ("a/new", "expire *-rc older 1d; keep main-* always", Some("a")),
                ("a/new", "expire pr-* older 1d; untagged 1d", None),
                ("a/new", "", None),
                ("a/builds", "expire v* older 1d", Some("a")),
                ("a/builds/b", "expire v* older 1d", Some("a")),
                ("a/all", "expire * older 1d", None),
                ("b/new", "expire * older 1d", None),
                ("c/new", "expire pr-* older 1d; keep v* always", Some("c")),
                ("c/new", "expire pr-* older 1d; keep whole images", Some("c")),
                ("c/new", "expire pr-* older 1d; keep whole images; keep v* always", None),
            ],
        );
    }

    #[test]
    fn each_ended_protection_is_named_by_its_options() {
        let all = json!({
            "": { "immutable": "v*", "never_outside": ["eu", "us"] },
            "a": { "retention": ["untagged 1d", "keep v* always"] },
        });
        let new = json!({ "regions": "all", "immutable": "!*", "retention": ["expire * older 1d"] });
        assert_eq!(
            Vec::from_iter(ended(&all, "a/b", &new).iter().map(ToString::to_string)),
            ["--never-outside eu,us of /", "--immutable 'v*' of /", "--retention 'keep v* always' of a"]
        );
    }
}
