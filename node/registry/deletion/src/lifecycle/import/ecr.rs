//! Lifecycle policies of Amazon ECR. Each rule deletes images, and the first rule that selects an image decides alone.

use super::fields::{OtherFields, check_fields};
use crate::lifecycle::rules::{may_overlap, parse_rule};
use portolan_meta::tag_pattern::TagPattern;
use serde::Deserialize;

/// Why a rule with several patterns is skipped. People often expect that one of them is sufficient.
const ALL_PATTERNS: &str =
    "it selects images that have tags of all its patterns; if one pattern is sufficient, add a rule for each";
/// Why a rule has no effect.
const DECIDED: &str = "an earlier rule decides about the same images";

#[derive(Deserialize)]
pub(super) struct EcrPolicy {
    rules: Vec<EcrRule>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct EcrRule {
    rule_priority: i64,
    selection: EcrSelection,
    action: EcrAction,
    #[serde(flatten)]
    others: OtherFields,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct EcrSelection {
    tag_status: String,
    #[serde(default)]
    tag_pattern_list: Vec<String>,
    #[serde(default)]
    tag_prefix_list: Vec<String>,
    count_type: String,
    count_unit: Option<String>,
    count_number: u64,
    #[serde(flatten)]
    others: OtherFields,
}

#[derive(Deserialize)]
struct EcrAction {
    r#type: String,
}

/// The images that the rules so far decide about, whatever later rules say.
#[derive(Default)]
struct DecidedImages {
    /// Patterns of tags.
    tags: Vec<String>,
    has_untagged: bool,
}

impl DecidedImages {
    fn add(&mut self, selection: &EcrSelection) {
        self.has_untagged |= selection.tag_status != "tagged";
        for tags in selection.tags() {
            if !self.tags.contains(&tags) {
                self.tags.push(tags);
            }
        }
    }
}

impl EcrPolicy {
    /// Returns the rules, and what was skipped.
    pub(super) fn translate(mut self) -> (Vec<String>, Vec<String>) {
        self.rules.sort_by_key(|rule| rule.rule_priority);
        let (mut rules, mut skipped, mut decided) = (Vec::new(), Vec::new(), DecidedImages::default());
        for rule in &self.rules {
            match rule.translate(&decided) {
                Ok(translated) => {
                    rules.extend(translated);
                    if rule.selection.tag_status == "any" && rule.selection.count_type == "imageCountMoreThan" {
                        let note = "images without a tag are not counted here; add a rule such as `untagged 7d`";
                        skipped.push(format!("rule {}: {note}", rule.rule_priority));
                    }
                }
                Err(reason) => {
                    rules.extend(rule.selection.tags().iter().filter_map(|tags| keep_always(tags, &decided.tags)));
                    skipped.push(format!("rule {} is skipped: {reason}", rule.rule_priority));
                }
            }
            // A skipped rule decides about its images too.
            decided.add(&rule.selection);
        }
        (rules, skipped)
    }
}

impl EcrSelection {
    /// The patterns of the selected tags; empty for images without a tag.
    fn tags(&self) -> Vec<String> {
        match self.tag_status.as_str() {
            "untagged" => Vec::new(),
            "any" => vec!["*".to_owned()],
            _ => {
                let prefixes = self.tag_prefix_list.iter().map(|prefix| format!("{prefix}*"));
                self.tag_pattern_list.iter().cloned().chain(prefixes).collect()
            }
        }
    }
}

impl EcrRule {
    /// Translates a rule. `decided`: the images of the rules before it.
    fn translate(&self, decided: &DecidedImages) -> Result<Vec<String>, String> {
        let EcrSelection { tag_status, count_type, count_unit, count_number: number, others, .. } = &self.selection;
        if self.action.r#type != "expire" {
            return Err(format!("the action {:?} has no equivalent", self.action.r#type));
        }
        check_fields(&self.others, &["description"])?;
        check_fields(others, &[])?;
        if let Some(unit) = count_unit.as_ref().filter(|unit| *unit != "days") {
            return Err(format!("the unit {unit:?} has no equivalent"));
        }
        let age = match count_type.as_str() {
            "sinceImagePushed" => Some("older"),
            "sinceImagePulled" => Some("unused"),
            "imageCountMoreThan" => None,
            other => return Err(format!("{other:?} has no equivalent")),
        };
        let rules = match (&self.selection.tags()[..], age) {
            ([], _) if tag_status != "untagged" => return Err("it names no tags".to_owned()),
            ([], Some(_)) if decided.has_untagged => return Err(DECIDED.to_owned()),
            ([], Some(_)) => vec![format!("untagged {number}d")],
            ([], None) => {
                return Err("images without a tag are not counted here; use a time, as in `untagged 7d`".to_owned());
            }
            ([tags], age) => {
                let tags = without(tags, &decided.tags)?;
                let mut rules = match age {
                    Some(age) => vec![format!("expire {tags} {age} {number}d")],
                    None => vec![format!("keep {tags} newest {number}"), format!("expire {tags} older 1h")],
                };
                if tag_status == "any" && age.is_some() && !decided.has_untagged {
                    rules.push(format!("untagged {number}d"));
                }
                rules
            }
            _ => {
                return Err(ALL_PATTERNS.to_owned());
            }
        };
        let invalid = rules.iter().find_map(|rule| parse_rule(rule).err());
        invalid.map_or(Ok(rules), |error| Err(error.to_string()))
    }
}

/// The rule that protects the images of a skipped one from later rules; `None` if an earlier rule decides about them.
fn keep_always(tags: &str, decided: &[String]) -> Option<String> {
    let exact = without(tags, decided);
    if exact.as_ref().is_err_and(|reason| reason == DECIDED) {
        return None;
    }
    // The exclusions may make a pattern too long. No tag matches an invalid one.
    let mut rules = exact.iter().map(String::as_str).chain([tags]).map(|tags| format!("keep {tags} always"));
    rules.find(|rule| parse_rule(rule).is_ok())
}

/// Excludes the tags that earlier rules decide about.
fn without(tags: &str, decided: &[String]) -> Result<String, String> {
    let pattern = |text: &str| TagPattern::parse(text).map_err(|error| error.to_string());
    let (selected, mut found) = (pattern(tags)?, tags.to_owned());
    for other in decided {
        if other == tags || other == "*" {
            return Err(DECIDED.to_owned());
        }
        if may_overlap(&selected, &pattern(other)?) {
            found = format!("{found},!{other}");
        }
    }
    Ok(found)
}
