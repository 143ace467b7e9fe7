//! Translates the retention rules of other registries. `ecr`: lifecycle policies of Amazon ECR; `harbor`: retention
//! policies of Harbor; `fields`: the fields that neither of them knows. Where the other rules have no equivalent, the
//! translation keeps more.

mod ecr;
mod fields;
mod harbor;

use super::rules::{invalid, rule_text};
use ecr::EcrPolicy;
use harbor::HarborPolicy;
use portolan_meta::row::RetentionRule;
use portolan_registry_base::error::DeletionError;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Name of the input in errors.
const POLICY: &str = "retention policy";

/// What a text has to be.
const EXPECTED: &str = "give the JSON of an ECR lifecycle policy or of a Harbor retention policy";

/// Retention rules from another registry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImportedRules {
    pub rules: Vec<String>,
    /// What could not be translated, and the reason; and what is different here.
    pub skipped: Vec<String>,
}

/// Translates an ECR lifecycle policy, also in the output of `aws ecr get-lifecycle-policy`, or a Harbor retention
/// policy, as `GET /api/v2.0/retentions/ID` returns it. The text may begin with a byte order mark. `immutable` is the
/// pattern of the immutable tags of the prefix, which Harbor would keep.
///
/// # Errors
/// [`DeletionError::Invalid`] if the text is neither.
pub fn import_rules(text: &str, immutable: Option<&str>) -> Result<ImportedRules, DeletionError> {
    // Programs on Windows write this mark.
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let answer: Value = parse(text)?;
    // The command line of AWS prints the policy as a text within its answer, or alone with `--query`.
    let text = answer.get("lifecyclePolicyText").unwrap_or(&answer).as_str().unwrap_or(text);
    let policy: Value = parse(text)?;
    let has = |field: &str| policy.get("rules").and_then(|rules| rules.get(0)?.get(field)).is_some();
    let (mut rules, skipped) = match (has("selection"), has("template")) {
        (true, _) => parse::<EcrPolicy>(text)?.translate(),
        (_, true) => parse::<HarborPolicy>(text)?.translate(immutable),
        _ => return Err(invalid(POLICY, text, EXPECTED)),
    };
    if rules.iter().any(|rule| rule.starts_with("expire ")) {
        // Both registries judge images, not tags.
        rules.insert(0, rule_text(&RetentionRule::WholeImages));
    } else {
        rules.retain(|rule| !rule.starts_with("keep "));
    }
    Ok(ImportedRules { rules, skipped })
}

/// Parses the text itself and not a value, so that an error has its line.
fn parse<T: DeserializeOwned>(text: &str) -> Result<T, DeletionError> {
    let invalid =
        |error: serde_json::Error| DeletionError::Invalid { what: POLICY, reason: format!("{error}; {EXPECTED}") };
    serde_json::from_str(text).map_err(invalid)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod models;
#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests;
