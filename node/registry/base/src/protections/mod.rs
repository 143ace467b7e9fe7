//! Decides whether a change of a setting weakens a protection. Pure.
//!
//! Commands, the settings file and the console all get their warnings from [`weakenings`]. The node calls it for
//! prefixes, accounts and roles, and returns the warnings with the change. The command line calls it for the settings
//! that it replaces as a whole, and for a file, of whose final state the node sees only one step at a time.
//!
//! - `values`: a setting as the keys and values of the settings file, with inheritance.
//! - `rule`: the kinds of weakening. `retention`: the one for retention rules.
//! - [`keys`]: the rule of each key.
//! - `inherited`: the weakenings that need a role on a shorter prefix.
//! - `minutes`: times that people mistake for months.

mod inherited;
pub mod keys;
mod minutes;
mod retention;
mod rule;
mod values;

pub use inherited::{EndedProtection, ended_protections};
pub use minutes::{check_minutes, spell_minutes};
pub use retention::expired_immutable_tags;
pub use rule::ProtectedKey;
pub use values::{SettingValues, duration_text, moment_text, size_text};

use portolan_meta::policy::RepoPrefix;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt;

/// Keys with which people mean to protect everything below a prefix.
const FOR_WHOLE_PREFIX: [&str; 4] = ["never_outside", "immutable", "retention", "restore"];
const NAMED_PREFIXES: usize = 10;

/// A key whose new value may protect less than the old one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Weakening {
    pub key: &'static str,
    /// The part of the warning after the name of the key or its option.
    pub text: String,
}

impl fmt::Display for Weakening {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {}", self.key, self.text)
    }
}

/// Compares two versions of a setting with these keys.
#[must_use]
pub fn weakenings(keys: &[ProtectedKey], old: &SettingValues, new: &SettingValues) -> Vec<Weakening> {
    keys.iter().filter_map(|key| weakening(key, old, new)).collect()
}

/// The [`weakenings`] as texts.
#[must_use]
pub fn warnings(keys: &[ProtectedKey], old: &SettingValues, new: &SettingValues) -> Vec<String> {
    weakenings(keys, old, new).iter().map(ToString::to_string).collect()
}

/// The warnings for a change of one prefix: what it weakens, and which longer prefixes a new protection misses. `before`
/// has the own values of all prefixes above and below it, and `own` its new ones.
#[must_use]
pub fn prefix_warnings(prefix: &RepoPrefix, before: &BTreeMap<RepoPrefix, Value>, own: &Value) -> Vec<String> {
    let after = |one: &RepoPrefix| if one == prefix { Some(own.clone()) } else { before.get(one).cloned() };
    let old = SettingValues::of_prefix(prefix, |one| before.get(one).cloned());
    let new = SettingValues::of_prefix(prefix, after);
    let mut found = warnings(keys::PREFIX, &old, &new);

    let is_changed =
        |key: &&ProtectedKey| FOR_WHOLE_PREFIX.contains(&key.name) && old.get(key.name) != new.get(key.name);
    for key in keys::PREFIX.iter().filter(is_changed) {
        let is_missed = |longer: &&RepoPrefix| {
            prefix.contains(longer) && weakening(key, &new, &SettingValues::of_prefix(longer, after)).is_some()
        };
        let mut missed = before.keys().filter(is_missed).map(RepoPrefix::as_str);
        let mut names: Vec<&str> = missed.by_ref().take(NAMED_PREFIXES).collect();
        names.extend(missed.next().map(|_| "and more"));
        if !names.is_empty() {
            found.push(format!(
                "{} does not apply to {}, where a weaker setting overrides it",
                key.name,
                names.join(", ")
            ));
        }
    }
    found
}

fn weakening(key: &ProtectedKey, old: &SettingValues, new: &SettingValues) -> Option<Weakening> {
    if old.get(key.name) == new.get(key.name) && !key.leaves_shared_limit(old, new) {
        return None;
    }

    let origin = old.origin(key.name).map(|prefix| format!(" (from {})", prefix.as_argument()));
    let before = old.shown(key.name) + &origin.unwrap_or_default();
    let is_dropped = new.get(key.name).is_null();
    let text = match key.loss(old, new) {
        Some(loss) if old.get(key.name).is_boolean() => format!("no longer applies: {loss}"),
        Some(loss) if is_dropped => format!("{before} no longer applies: {loss}"),
        Some(loss) => format!("{before} -> {}: {loss}", new.shown(key.name)),
        None if is_dropped && key.is_missed() => format!("{before} no longer applies"),
        None => return None,
    };
    Some(Weakening { key: key.name, text })
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests;
