//! Puts the entries of the file beside those of the cluster.

use super::entry::{AmbiguousTime, SettingEntries, SettingEntry, SettingKind, SettingName, stored};
use super::file::{FileProblems, SettingsDocument};
use super::live::LiveSettings;
use super::overrides::{WeakeningOverrides, weakening_overrides};
use super::spellings::requirement_text;
use crate::cli::{attested, signed_by};
use crate::commands::formatting::{is_over, now_ms};
use portolan_registry::RepoPrefix;
use portolan_registry::gates::RequirementSettings;
use portolan_registry::protections::{EndedProtection, ended_protections, expired_immutable_tags};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::iter::successors;

pub(super) struct SettingsPlan {
    /// The managed entries of the cluster.
    pub(super) current: SettingEntries,
    /// Those of the file.
    pub(super) wanted: SettingEntries,
    /// All entries that the cluster has afterwards.
    pub(super) target: SettingEntries,
    /// They are differences, although the file does not name their keys.
    pub(super) overrides: WeakeningOverrides,
}

/// A prefix, and then each shorter one.
pub(super) fn upwards(prefix: &RepoPrefix) -> impl Iterator<Item = RepoPrefix> + use<> {
    successors(Some(prefix.clone()), RepoPrefix::parent)
}

pub(super) fn requirements(gate: &SettingEntry) -> Vec<RequirementSettings> {
    [gate.each("signed_by", signed_by), gate.each("attested", attested)].concat()
}

impl SettingsPlan {
    pub(super) fn new(file: &SettingsDocument, live: &LiveSettings, prunes: bool) -> Self {
        let mut wanted = file.entries.clone();
        let mut target = live.entries.clone();
        let now_ms = now_ms();
        let has_ended = |entry: &SettingEntry| entry.text("ends_at").is_some_and(|end| is_over(&end, now_ms));
        for entries in [&mut wanted, &mut target] {
            entries.retain(|_, entry| !has_ended(entry));
        }
        let mut current = target.clone();
        current.retain(|name, entry| file.manages(name, entry));
        for (name, entry) in file.entries.iter().filter(|(name, entry)| file.is_unmanaged(name, entry)) {
            eprintln!("warning: line {}: {name} is ignored, because it is unmanaged", entry.line);
            wanted.remove(name);
        }
        for (name, entry) in file.entries.iter().filter(|(_, entry)| has_ended(entry)) {
            eprintln!("warning: line {}: {name}: the role of {} has ended", entry.line, name.name);
            if current.contains_key(name) {
                target.remove(name);
            }
        }
        for (name, old) in &current {
            // An import is a key of its upstream.
            let is_omitted =
                name.kind == SettingKind::Import && wanted.contains_key(&SettingKind::Upstream.at(&name.prefix, ""));
            match wanted.get_mut(name) {
                Some(new) => {
                    file.keep_omitted_keys(name, new, old);
                    keep_values(new, old, &current);
                }
                None if is_omitted || prunes && name.kind != SettingKind::Access => drop(target.remove(name)),
                None => {}
            }
        }

        let overrides = weakening_overrides(file, &live.entries);
        for (name, keys) in overrides.iter().filter(|_| prunes) {
            let old = current.entry(name.clone()).or_insert_with(|| live.entries[name].clone());
            let new = wanted.entry(name.clone()).or_insert_with(|| old.clone());
            for one in keys {
                new.values.remove(one.key);
                new.values.extend(one.replacement.clone().map(|value| (one.key, value)));
            }
        }

        target.extend(wanted.clone());
        super::gate_defaults::resolve(&mut wanted, live, &target);
        target.extend(wanted.clone());
        for (name, gate) in current.iter_mut().chain(&mut wanted).filter(|(name, _)| name.kind == SettingKind::Gate) {
            shorten_signers(&target, &name.prefix, gate);
        }
        Self { current, wanted, target, overrides }
    }

    /// The protections that prefixes inherit now, and that the file ends for them with values of their own.
    pub(super) fn ended_protections(&self, live: &SettingEntries) -> Vec<(&SettingName, EndedProtection)> {
        let mut ended = Vec::new();
        for name in self.wanted.keys().filter(|name| name.kind == SettingKind::Prefix) {
            let own = ended_protections(&name.prefix, |one| own_values(live, one), |one| own_values(&self.target, one));
            ended.extend(own.into_iter().map(|protection| (name, protection)));
        }
        ended
    }

    /// Describes the immutable tags that rules can delete only after the file is applied.
    pub(super) fn expired_immutable_tags(&self, live: &SettingEntries) -> Vec<String> {
        let names = live.keys().chain(self.target.keys()).filter(|name| name.kind == SettingKind::Prefix);
        let prefixes: BTreeSet<&RepoPrefix> = names.map(|name| &name.prefix).collect();
        expired_immutable_tags(prefixes, |one| own_values(live, one), |one| own_values(&self.target, one))
    }

    /// Refuses a time such as `6m` in a rule or a restore window that the prefix does not have yet.
    pub(super) fn check_times(&self, live: &SettingEntries, problems: &mut FileProblems) {
        for (name, entry) in &self.wanted {
            for AmbiguousTime { key, value, advice } in &entry.ambiguous {
                let has_value = |old: &SettingEntry| old.text(key).iter().chain(&old.list(key)).any(|one| one == value);
                if !live.get(name).is_some_and(has_value) {
                    problems.add_at(name, entry, key, advice);
                }
            }
        }
    }

    /// Whether an account stays disabled although the file does not say so.
    pub(super) fn stays_disabled(&self, name: &SettingName) -> bool {
        self.wanted.get(name).is_some_and(|entry| entry.has("disabled") && !entry.lines.contains_key("disabled"))
    }

    pub(super) fn removed(&self) -> impl DoubleEndedIterator<Item = (&SettingName, &SettingEntry)> {
        self.current.iter().filter(|(name, _)| !self.target.contains_key(name))
    }
}

/// The plain keys that a prefix sets itself.
pub(super) fn own_values(entries: &SettingEntries, prefix: &RepoPrefix) -> Option<Value> {
    Some(json!(entries.get(&SettingKind::Prefix.at(prefix, ""))?.values))
}

/// Takes the values that the file leaves to the cluster.
fn keep_values(new: &mut SettingEntry, old: &SettingEntry, current: &SettingEntries) {
    let provider = old.text("provider").and_then(|name| current.get(&SettingKind::Provider.named(&name)));
    // A directory respells the name of a group.
    let groups = [&*new, old].map(|entry| Some(entry.text("group")?.to_lowercase().replace(", ", ",")));
    for key in old.values.keys() {
        let is_kept = match *key {
            "registry" => !new.has(key),
            // Somebody may have disabled the account after a leak, which an unrelated change must not undo.
            "disabled" => old.is_disabled_by_hand && !new.lines.contains_key(key),
            // The upgrade gives this key to existing sites. Without it, they would delete their restricted tags.
            "ignore_never_outside" => new.has("follow") && !new.lines.contains_key(key),
            "group" => provider.is_some_and(|provider| provider.has("ldap")) && groups[0] == groups[1],
            _ => new.values.get(key) == Some(&stored()),
        };
        if is_kept {
            new.copy(key, old);
        }
    }
}

/// The upstream that covers a whole prefix.
pub(super) fn upstream_of<'e>(entries: &'e SettingEntries, prefix: &RepoPrefix) -> Option<&'e SettingEntry> {
    upwards(prefix).find_map(|above| entries.get(&SettingKind::Upstream.at(&above, "")))
}

/// The signer that `NAME` or `PREFIX:NAME` means for the gate of a prefix.
pub(super) fn signer_of(entries: &SettingEntries, gate: &RepoPrefix, text: &str) -> Option<SettingName> {
    let (at, name) = text.split_once(':').map_or((None, text), |(at, name)| (Some(at), name));
    let places = upwards(gate).filter(|prefix| at.is_none_or(|at| at == prefix.as_str()));
    places.map(|prefix| SettingKind::Signer.at(&prefix, name)).find(|signer| entries.contains_key(signer))
}

/// Drops the prefix of each signer that its name alone will mean.
fn shorten_signers(target: &SettingEntries, prefix: &RepoPrefix, gate: &mut SettingEntry) {
    let shorten = |text: String| match signer_of(target, prefix, &text) {
        Some(signer) if signer_of(target, prefix, &signer.name).as_ref() == Some(&signer) => signer.name,
        _ => text,
    };
    let texts = requirements(gate).into_iter().map(|one| {
        requirement_text(RequirementSettings { signers: one.signers.into_iter().map(shorten).collect(), ..one })
    });
    let (attested, signed_by): (BTreeSet<_>, BTreeSet<_>) = texts.partition(|text| text.contains('='));
    for (key, texts) in [("attested", attested), ("signed_by", signed_by)] {
        gate.values.entry(key).and_modify(|value| *value = json!(texts));
    }
}

#[cfg(test)]
mod tests {
    use super::{LiveSettings, SettingsDocument, SettingsPlan};
    use crate::commands::settings::values::{SecretReading, ValueReader};
    use std::path::Path;

    fn file(text: &str) -> SettingsDocument {
        let reader = ValueReader { folder: Path::new("/nonexistent"), secrets: SecretReading::Read };
        SettingsDocument::parse(&format!("version = 1\n{text}"), reader)
    }

    fn cluster(text: &str) -> LiveSettings {
        LiveSettings { entries: file(text).entries, ..LiveSettings::default() }
    }

    #[test]
    fn only_a_stored_time_may_have_the_unit_m() {
        for ambiguous in ["prefixes.a.restore = '6m'", "prefixes.a.retention = ['untagged 6m']"] {
            let clear = ambiguous.replace("6m", "6min");
            for (before, after, is_valid) in [("", ambiguous, false), ("", &clear, true), (&clear, ambiguous, true)] {
                let live = cluster(before);
                let mut wanted = file(after);
                SettingsPlan::new(&wanted, &live, false).check_times(&live.entries, &mut wanted.problems);
                assert_eq!(wanted.problems.check(Path::new("file")).is_ok(), is_valid, "{before} -> {after}");
            }
        }
    }

    #[test]
    fn only_a_new_combination_of_a_rule_and_immutable_tags_needs_a_confirmation() {
        let immutable = "prefixes.'a/b'.immutable = 'v*'\n";
        let rule = "prefixes.a.retention = ['expire * older 9d']\n";
        let both = format!("{immutable}{rule}");

        for (before, after, count) in [(immutable, rule, 1), (rule, immutable, 1), (&both, &both, 0)] {
            let live = cluster(before);
            let plan = SettingsPlan::new(&file(after), &live, false);
            assert_eq!(plan.expired_immutable_tags(&live.entries).len(), count, "{before} -> {after}");
        }
    }
}
