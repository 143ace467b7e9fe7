//! The keys `caches` and `max_database_age` of a gate, whose defaults protect more than their absence does.
//!
//! Among the entries, an absent key means `none`, as it does in the cluster. In a file, an absent key means its default,
//! unless the stored gate has `none`: a file that was written before these defaults must not change its gates.
//! But a file that adds a cache has to say `none` in order to leave that cache unchecked.

use super::entry::{SettingEntries, SettingEntry, SettingKind, SettingName};
use super::live::LiveSettings;
use portolan_registry::protections::duration_text;
use portolan_registry::scanning::SeveritySettings;
use serde_json::json;

const NONE: &str = "none";
const CACHES: &str = "caches";
const DATABASE_AGE: &str = "max_database_age";

/// The caches within or above the prefix of a gate.
fn caches_of<'e>(gate: &'e SettingName, all: &'e SettingEntries) -> impl Iterator<Item = &'e SettingName> {
    let upstreams = all.range(SettingKind::Upstream.named("")..);
    upstreams
        .take_while(|(name, _)| name.kind == SettingKind::Upstream)
        .filter(move |(name, upstream)| !upstream.has("follow") && name.prefix.overlaps(&gate.prefix))
        .map(|(name, _)| name)
}

/// The keys that have a default for this gate, each with that default. `all` has the upstreams.
fn defaults(name: &SettingName, gate: &SettingEntry, all: &SettingEntries) -> Vec<(&'static str, String)> {
    let is_cached = caches_of(name, all).next().is_some();
    let age = SeveritySettings::default_database_age_ms().filter(|_| gate.has("deny_severity"));

    let caches = is_cached.then(|| (CACHES, "moves".to_owned()));
    caches.into_iter().chain(age.map(|ms| (DATABASE_AGE, duration_text(ms)))).collect()
}

/// Turns the gates of a file into entries. `target` has the upstreams that the cluster will have.
pub(super) fn resolve(wanted: &mut SettingEntries, live: &LiveSettings, target: &SettingEntries) {
    for (name, gate) in wanted.iter_mut().filter(|(name, _)| name.kind == SettingKind::Gate) {
        let gets_cache = caches_of(name, target).any(|new| caches_of(name, &live.entries).all(|old| old != new));
        let stored_as_none = |key: &str| {
            let old = live.entries.get(name).filter(|old| !old.has(key) && (key != CACHES || !gets_cache));
            old.is_some_and(|old| defaults(name, old, &live.entries).iter().any(|(other, _)| *other == key))
        };

        for (key, default) in defaults(name, gate, target).into_iter().filter(|(key, _)| !stored_as_none(key)) {
            gate.values.entry(key).or_insert_with(|| json!(default));
        }
        gate.values.retain(|key, value| ![CACHES, DATABASE_AGE].contains(key) || value.as_str() != Some(NONE));
    }
}

/// Whether the file decides for each gate of a cache if the gate checks it, so that the node need not ask. The node
/// cannot know that, because the gates are written after the cache.
pub(super) fn decides_gates(cache: &SettingName, wanted: &SettingEntries, target: &SettingEntries) -> bool {
    let mut gates = target.iter().filter(|(name, _)| name.kind == SettingKind::Gate);
    gates.all(|(name, gate)| !name.prefix.overlaps(&cache.prefix) || gate.has(CACHES) || wanted.contains_key(name))
}

/// Writes `none` where another cluster would read an absent key as its default.
pub(super) fn spelled_out(mut entries: SettingEntries, live: &LiveSettings) -> SettingEntries {
    for (name, gate) in entries.iter_mut().filter(|(name, _)| name.kind == SettingKind::Gate) {
        for (key, _) in defaults(name, gate, &live.entries) {
            gate.values.entry(key).or_insert_with(|| json!(NONE));
        }
    }
    entries
}
