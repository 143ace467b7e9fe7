//! Finds the values with which a team weakens, on a delegated prefix, a key that the file sets on a shorter prefix.

use super::entry::{SettingEntries, SettingEntry, SettingKind, SettingName};
use super::file::SettingsDocument;
use portolan_registry::RepoPrefix;
use portolan_registry::protections::{SettingValues, ended_protections, keys, weakenings};
use serde_json::Value;
use std::collections::BTreeMap;

/// Keys that form one setting: a prefix that has one of them inherits neither.
const PAIRS: [[&str; 2]; 2] = [["regions", "never_outside"], ["ack_regions", "ack_copies"]];

/// The overriding keys of each prefix, with their values.
pub(super) type WeakeningOverrides = BTreeMap<SettingName, Vec<(&'static str, Value)>>;

pub(super) fn weakening_overrides(file: &SettingsDocument, live: &SettingEntries) -> WeakeningOverrides {
    let mut overrides = WeakeningOverrides::new();
    for (name, entry) in live.iter().filter(|(name, _)| file.is_delegated_prefix(name)) {
        for (key, value) in entry.values.iter().filter(|(key, _)| weakens_file(file, &name.prefix, entry, key)) {
            overrides.entry(name.clone()).or_default().push((*key, value.clone()));
        }
    }
    overrides
}

fn weakens_file(file: &SettingsDocument, prefix: &RepoPrefix, own: &SettingEntry, key: &str) -> bool {
    let setting = PAIRS.iter().find(|pair| pair.contains(&key)).map_or_else(|| vec![key], |pair| pair.to_vec());
    let values = |entry: &SettingEntry| -> Value {
        setting.iter().filter_map(|key| Some((*key, entry.values.get(*key)?.clone()))).collect()
    };

    let nearest = prefix.with_ancestors().into_iter().rev().find_map(|above| {
        let entry = file.entries.get(&SettingKind::Prefix.at(&above, ""))?;
        setting.iter().any(|key| entry.has(key)).then(|| (above, values(entry)))
    });
    // If the file has the key on the prefix itself, another value is an ordinary difference.
    let Some((source, stated)) = nearest.filter(|(source, _)| source != prefix) else { return false };

    // Teams are meant to choose what expires, so only the `keep` rules of the file bind them.
    if key == "retention" {
        let before = |one: &RepoPrefix| (*one == source).then(|| stated.clone());
        let after = |one: &RepoPrefix| if one == prefix { Some(values(own)) } else { before(one) };
        return !ended_protections(prefix, before, after).is_empty();
    }
    !weakenings(keys::PREFIX, &SettingValues::new(&stated), &SettingValues::new(&values(own))).is_empty()
}
