//! The keys `caches` and `max_database_age` of a gate, whose defaults protect more than their absence does.
//!
//! Among the entries, an absent key means `none`, as it does in the cluster. In a file, an absent key means its default,
//! unless the stored gate has `none`: a file that was written before these defaults must not change its gates.

use super::entry::{SettingEntries, SettingEntry, SettingKind, SettingName};
use super::live::LiveSettings;
use portolan_registry::RepoPrefix;
use portolan_registry::protections::duration_text;
use portolan_registry::scanning::SeveritySettings;
use serde_json::json;

const NONE: &str = "none";
const CACHES: &str = "caches";
const DATABASE_AGE: &str = "max_database_age";

/// The keys that have a default for this gate, each with that default. `all` has the upstreams.
fn defaults(name: &SettingName, gate: &SettingEntry, all: &SettingEntries) -> Vec<(&'static str, String)> {
    let upstream = |prefix: RepoPrefix| all.get(&SettingKind::Upstream.at(&prefix, ""));
    let mut above = std::iter::successors(Some(name.prefix.clone()), RepoPrefix::parent);
    let is_cached = above.find_map(upstream).is_some_and(|upstream| !upstream.has("follow"));
    let age = SeveritySettings::default_database_age_ms().filter(|_| gate.has("deny_severity"));

    let caches = is_cached.then(|| (CACHES, "moves".to_owned()));
    caches.into_iter().chain(age.map(|ms| (DATABASE_AGE, duration_text(ms)))).collect()
}

/// Turns the gates of a file into entries. `target` has the upstreams that the cluster will have.
pub(super) fn resolve(wanted: &mut SettingEntries, live: &LiveSettings, target: &SettingEntries) {
    for (name, gate) in wanted.iter_mut().filter(|(name, _)| name.kind == SettingKind::Gate) {
        let stored_as_none = |key: &str| {
            let old = live.entries.get(name).filter(|old| !old.has(key));
            old.is_some_and(|old| defaults(name, old, &live.entries).iter().any(|(other, _)| *other == key))
        };

        for (key, default) in defaults(name, gate, target).into_iter().filter(|(key, _)| !stored_as_none(key)) {
            gate.values.entry(key).or_insert_with(|| json!(default));
        }
        gate.values.retain(|key, value| ![CACHES, DATABASE_AGE].contains(key) || value.as_str() != Some(NONE));
    }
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
