//! Finds the values with which a team weakens, on a delegated prefix, a key that the file sets on a shorter prefix.

use super::entry::{SettingEntries, SettingEntry, SettingKind, SettingName};
use super::file::SettingsDocument;
use portolan_registry::RepoPrefix;
use portolan_registry::protections::{SettingValues, ended_protections, keys, weakenings};
use serde_json::Value;
use std::collections::BTreeMap;

/// Keys that form one setting: a prefix that has one of them inherits neither.
const PAIRS: [[&str; 2]; 2] = [["regions", "never_outside"], ["ack_regions", "ack_copies"]];

/// A key of a delegated prefix that weakens the file.
pub(super) struct WeakeningOverride {
    pub(super) key: &'static str,
    pub(super) value: Value,
    /// The value after `--prune`; `None` if the prefix inherits the key then.
    pub(super) replacement: Option<Value>,
}

pub(super) type WeakeningOverrides = BTreeMap<SettingName, Vec<WeakeningOverride>>;

pub(super) fn weakening_overrides(file: &SettingsDocument, live: &SettingEntries) -> WeakeningOverrides {
    let mut overrides = WeakeningOverrides::new();
    for (name, entry) in live.iter().filter(|(name, _)| file.is_delegated_prefix(name)) {
        for (&key, value) in &entry.values {
            let Some(stated) = weakened_entry(file, &name.prefix, entry, key) else { continue };
            let replacement = if key == "retention" { with_own_keep_rules(stated, entry) } else { None };
            overrides.entry(name.clone()).or_default().push(WeakeningOverride {
                key,
                value: value.clone(),
                replacement,
            });
        }
    }
    overrides
}

/// The rules of the file, and the further `keep` rules of a team, if it has any. Without these, the rules of the file
/// would delete images that the team has protected.
fn with_own_keep_rules(stated: &SettingEntry, own: &SettingEntry) -> Option<Value> {
    let rules = stated.list("retention");
    let mut further = own.list("retention");
    further.retain(|rule| rule.starts_with("keep ") && !rules.contains(rule));
    (!further.is_empty()).then(|| Value::from([rules, further].concat()))
}

/// The entry of the file that a key of a prefix weakens.
fn weakened_entry<'f>(
    file: &'f SettingsDocument,
    prefix: &RepoPrefix,
    own: &SettingEntry,
    key: &str,
) -> Option<&'f SettingEntry> {
    let setting = PAIRS.iter().find(|pair| pair.contains(&key)).map_or_else(|| vec![key], |pair| pair.to_vec());
    let values = |entry: &SettingEntry| -> Value {
        setting.iter().filter_map(|key| Some((*key, entry.values.get(*key)?.clone()))).collect()
    };

    let nearest = prefix.with_ancestors().into_iter().rev().find_map(|above| {
        let entry = file.entries.get(&SettingKind::Prefix.at(&above, ""))?;
        setting.iter().any(|key| entry.has(key)).then_some((above, entry))
    });
    // If the file has the key on the prefix itself, another value is an ordinary difference.
    let (source, stated) = nearest.filter(|(source, _)| source != prefix)?;

    // Teams are meant to choose what expires, so only the `keep` rules of the file bind them.
    let is_weaker = if key == "retention" {
        let before = |one: &RepoPrefix| (*one == source).then(|| values(stated));
        let after = |one: &RepoPrefix| if one == prefix { Some(values(own)) } else { before(one) };
        !ended_protections(prefix, before, after).is_empty()
    } else {
        !weakenings(keys::PREFIX, &SettingValues::new(&values(stated)), &SettingValues::new(&values(own))).is_empty()
    };
    is_weaker.then_some(stated)
}
