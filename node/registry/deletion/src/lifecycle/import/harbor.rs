//! Retention policies of Harbor. Its rules keep images, and everything else goes. A translation that is not exact keeps
//! more.

use super::fields::{OtherFields, check_fields};
use crate::lifecycle::rules::{may_overlap, parse_rule};
use crate::retention::IMAGES_PER_KEEP;
use portolan_meta::tag_pattern::TagPattern;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// Longest time in a rule, in days.
const MAX_DAYS: u64 = 3_650;

#[derive(Deserialize)]
pub(super) struct HarborPolicy {
    rules: Vec<HarborRule>,
}

#[derive(Deserialize)]
struct HarborRule {
    #[serde(default)]
    disabled: bool,
    template: String,
    #[serde(default)]
    params: Value,
    tag_selectors: Option<Vec<HarborSelector>>,
    /// Select the repositories.
    scope_selectors: Option<BTreeMap<String, Vec<HarborSelector>>>,
    #[serde(flatten)]
    others: OtherFields,
}

#[derive(Deserialize)]
struct HarborSelector {
    kind: Option<String>,
    decoration: String,
    pattern: String,
}

/// The equivalent of a rule.
enum HarborTranslation {
    Keep(String),
    Expire(AgeLimit),
}

/// Tags that go at an age.
struct AgeLimit {
    tags: Vec<String>,
    days: u64,
    is_about_pulls: bool,
}

impl HarborPolicy {
    /// Returns the rules, and what was skipped or is different here.
    pub(super) fn translate(self, immutable: Option<&str>) -> (Vec<String>, Vec<String>) {
        let (mut rules, mut limits, mut skipped) = (Vec::new(), Vec::new(), Vec::new());
        if let Some(scope) = self.rules.iter().filter(|rule| !rule.disabled).find_map(HarborRule::scope) {
            // Harbor deletes nothing in other repositories, but these rules would.
            let reason = format!("a rule applies only to {scope}; set rules for their prefix instead");
            return (Vec::new(), vec![format!("nothing is translated: {reason}")]);
        }
        for (position, rule) in (1..).zip(&self.rules) {
            if rule.disabled {
                skipped.push(format!("rule {position} is skipped: it is disabled"));
                continue;
            }
            let (tags, is_exact) = rule.tags();
            let pattern = tags.join(",");
            match rule.translate(tags, is_exact) {
                Ok(HarborTranslation::Keep(rule)) => rules.push(rule),
                Ok(HarborTranslation::Expire(limit)) => limits.push(limit),
                Err(reason) => {
                    rules.push(format!("keep {pattern} always"));
                    skipped.push(format!("rule {position} keeps all tags of {pattern}, because {reason}"));
                }
            }
        }
        if rules.is_empty() && limits.is_empty() {
            return (rules, skipped);
        }
        rules.extend(immutable.filter(|tags| *tags != "!*").map(|tags| format!("keep {tags} always")));
        rules.extend(expired(limits));
        if let Some(error) = rules.iter().find_map(|rule| parse_rule(rule).err()) {
            // Without this rule, the others would delete what Harbor keeps.
            return (Vec::new(), vec![format!("nothing is translated: {error}")]);
        }
        skipped.push(
            "Harbor deletes all tags that no rule keeps, and so do these rules; remove the last one to keep other tags"
                .to_owned(),
        );
        skipped.push("images without a tag stay; add a rule such as `untagged 7d` to delete them".to_owned());
        skipped.push(
            "Harbor keeps immutable tags, but its immutability rules are not in this file; give them with --immutable"
                .to_owned(),
        );
        (rules, skipped)
    }
}

impl HarborRule {
    /// Describes the repositories to which the rule applies; `None` for all.
    fn scope(&self) -> Option<String> {
        let mut selectors = self.scope_selectors.iter().flat_map(BTreeMap::values).flatten();
        let HarborSelector { decoration, pattern, .. } = selectors.find(|selector| !selector.is_for_all())?;
        let except = if decoration == "repoExcludes" { "except " } else { "" };
        Some(format!("the repositories {except}{pattern:?}"))
    }

    /// Translates a rule that selects these tags.
    fn translate(&self, tags: Vec<String>, is_exact: bool) -> Result<HarborTranslation, String> {
        check_fields(&self.others, &["id", "priority", "action"])?;
        let pattern = tags.join(",");
        match self.template.as_str() {
            "always" => Ok(HarborTranslation::Keep(format!("keep {pattern} always"))),
            // Among more tags, the newest ones may be others.
            "latestPushedK" if !is_exact => Err("a pattern here cannot select exactly the same tags".to_owned()),
            "latestPushedK" => {
                let number = self.number(10, 1..=IMAGES_PER_KEEP.into())?;
                Ok(HarborTranslation::Keep(format!("keep {pattern} newest {number}")))
            }
            "nDaysSinceLastPush" | "nDaysSinceLastPull" => {
                let days = self.number(30, 0..=MAX_DAYS)?.max(1);
                // A list of exclusions selects all other tags, but not as a part of a longer list.
                let tags = if pattern.starts_with('!') { vec!["*".to_owned()] } else { tags };
                let is_about_pulls = self.template == "nDaysSinceLastPull";
                Ok(HarborTranslation::Expire(AgeLimit { tags, days, is_about_pulls }))
            }
            other => Err(format!("{other} has no equivalent")),
        }
    }

    /// The number in a rule. Harbor uses the default for a missing one.
    fn number(&self, default: u64, range: RangeInclusive<u64>) -> Result<u64, String> {
        let Some(value) = self.params.get(&self.template) else { return Ok(default) };
        let number = value.as_u64().filter(|number| range.contains(number));
        number.ok_or_else(|| format!("{} {value} has no equivalent", self.template))
    }

    /// The globs of the selected tags, and whether Harbor selects the same tags. Otherwise it selects fewer.
    fn tags(&self) -> (Vec<String>, bool) {
        let all = || vec!["*".to_owned()];
        let selectors = self.tag_selectors.as_deref().unwrap_or_default();
        // With several selectors, Harbor selects the tags that all of them select.
        let Some(selector) = selectors.iter().find(|selector| selector.is_about_names()) else {
            return (all(), selectors.is_empty());
        };
        let globs = alternatives(&selector.pattern);
        // To Harbor, a space and a comma outside of braces are parts of a name.
        let is_plain =
            !selector.pattern.contains(char::is_whitespace) && (globs.len() == 1 || selector.pattern.contains('{'));
        let has_exact_globs = is_plain && globs.iter().all(|glob| widened(glob) == glob.replace("**", "*"));
        let is_exact = has_exact_globs && selectors.len() == 1;
        if selector.decoration != "excludes" {
            (globs.iter().map(|glob| widened(glob)).collect(), is_exact)
        } else if has_exact_globs {
            (globs.iter().map(|glob| format!("!{}", widened(glob))).collect(), is_exact)
        } else {
            // A wider exclusion would keep less.
            (all(), false)
        }
    }
}

impl HarborSelector {
    /// Whether it selects by name, and not by a label.
    fn is_about_names(&self) -> bool {
        self.kind.as_deref().is_none_or(|kind| kind == "doublestar")
    }

    /// Whether it selects all repositories.
    fn is_for_all(&self) -> bool {
        self.is_about_names() && self.decoration == "repoMatches" && self.pattern == "**"
    }
}

/// Splits a list such as `v*,main` or `{v*,main}`.
fn alternatives(pattern: &str) -> Vec<String> {
    let braces = pattern.split_once('{').and_then(|(start, rest)| Some((start, rest.split_once('}')?)));
    let (start, list, end) = braces.map_or(("", pattern, ""), |(start, (list, end))| (start, list, end));
    list.split(',').map(|item| format!("{start}{}{end}", item.trim())).collect()
}

/// Replaces everything that only Harbor supports by `*`, which selects more tags: `?`, `[0-9]`, `{a,b}`.
fn widened(glob: &str) -> String {
    let (mut found, mut closing) = (String::new(), None);
    for letter in glob.chars() {
        let is_literal = letter.is_ascii_alphanumeric() || matches!(letter, '_' | '.' | '-');
        match (closing, letter) {
            (Some(end), _) if letter == end => closing = None,
            (Some(_), _) => {}
            (None, _) if is_literal => found.push(letter),
            (None, _) => {
                closing = match letter {
                    '[' => Some(']'),
                    '{' => Some('}'),
                    _ => None,
                };
                if !found.ends_with('*') {
                    found.push('*');
                }
            }
        }
    }
    if found.is_empty() { "*".to_owned() } else { found }
}

/// The `expire` rules: one for each group of limits, and one for all other tags.
fn expired(limits: Vec<AgeLimit>) -> Vec<String> {
    let mut groups: Vec<AgeLimit> = Vec::new();
    for mut limit in limits {
        // One rule of Harbor is sufficient to keep a tag. So of limits for the same tags, the longest one counts.
        let (same, others): (Vec<AgeLimit>, Vec<AgeLimit>) =
            groups.into_iter().partition(|group| do_overlap(&group.tags, &limit.tags));
        for group in same {
            limit.tags.extend(group.tags);
            limit.days = limit.days.max(group.days);
            limit.is_about_pulls |= group.is_about_pulls;
        }
        groups = others;
        groups.push(limit);
    }
    let mut rules = Vec::new();
    let mut rest = Some("*".to_owned());
    for AgeLimit { tags, days, is_about_pulls } in &groups {
        let age = if *is_about_pulls { "unused" } else { "older" };
        let is_all = tags.iter().any(|tag| tag == "*");
        let selected = if is_all { "*".to_owned() } else { tags.join(",") };
        rules.push(format!("expire {selected} {age} {days}d"));
        rest = rest.filter(|_| !is_all).map(|rest| format!("{rest},!{}", tags.join(",!")));
    }
    // Without this rule, more tags stay.
    rules.extend(rest.map(|rest| format!("expire {rest} older 1d")).filter(|rule| parse_rule(rule).is_ok()));
    rules
}

/// Whether two lists may select the same tag.
fn do_overlap(one: &[String], other: &[String]) -> bool {
    match (TagPattern::parse(&one.join(",")), TagPattern::parse(&other.join(","))) {
        (Ok(one), Ok(other)) => may_overlap(&one, &other),
        _ => true,
    }
}
