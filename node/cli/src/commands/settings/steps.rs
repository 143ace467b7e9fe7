//! Orders the writes, so that the command may end after any of them.
//!
//! Prefixes take two passes. The first goes from the longest prefix to the shortest, and gives each its new values,
//! also those that it is going to inherit. The second goes back, and removes these. So each repository changes from its
//! old values to its new ones atomically: it never has the old rules of a parent, or new rules with the old restore
//! window. And the dry run of a first write needs no other write.
//!
//! A downstream sends immediately, and nothing takes an image back. So it is removed or changed before a `never_outside`
//! can end, unless it has to wait for a new one.

use super::entry::{SettingEntries, SettingEntry, SettingKind, SettingName};
use super::plan::{SettingsPlan, upwards};
use crate::commands::revocation::ends_earlier;
use portolan_meta::limits::RESTORE_MS;
use portolan_meta::policy::Policy;
use portolan_registry::protections::duration_text;
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// Groups of inherited settings that only make sense together, each setting with its keys.
const INHERITED: [&[&[&str]]; 6] = [
    &[&["regions", "never_outside"], &["copies"], &["ack_regions", "ack_copies"]],
    &[&["retention"], &["restore"]],
    &[&["immutable"]],
    &[&["tag_reads"]],
    &[&["without_leader"]],
    &[&["blob_checks"]],
];

pub(super) struct SettingWrite {
    pub(super) name: SettingName,
    pub(super) before: Option<SettingEntry>,
    /// `None` for a removal. A prefix has an empty entry instead.
    pub(super) after: Option<SettingEntry>,
    /// Whether it completes an earlier write of the entry.
    pub(super) is_second: bool,
}

impl SettingWrite {
    /// Otherwise only a secret may differ.
    pub(super) fn changes_values(&self) -> bool {
        self.before.as_ref().map(|entry| &entry.values) != self.after.as_ref().map(|entry| &entry.values)
    }

    /// Whether it gives somebody a role, directly or through a group.
    pub(super) fn grants(&self) -> bool {
        let [old, new] =
            [&self.before, &self.after].map(|entry| entry.as_ref().map_or(0, |one| one.list("members").len()));
        matches!(self.name.kind, SettingKind::Role(_)) && self.after.is_some() || new > old
    }

    /// Whether it takes rights away: it removes a role, an account or members, or leaves an account disabled.
    pub(super) fn revokes(&self) -> bool {
        matches!(self.name.kind, SettingKind::Role(_) | SettingKind::Robot | SettingKind::Group)
            && (self.is_second || self.after.as_ref().is_none_or(|entry| entry.has("disabled")))
    }

    /// Whether a node that lacks this write may permit more than the file does.
    pub(super) fn takes_access(&self) -> bool {
        let [old, new] = [&self.before, &self.after].map(Option::as_ref);
        match self.name.kind {
            SettingKind::Access => new.and_then(|entry| entry.text("mode")).as_deref() == Some("enforce"),
            _ if old.is_none() => false,
            SettingKind::Provider => true,
            SettingKind::Role(_) => {
                let [before, after] = [old, new].map(|entry| entry.and_then(|entry| entry.text("ends_at")));
                new.is_none() || ends_earlier(before.as_deref(), after.as_deref())
            }
            _ => {
                let [before, after] =
                    [old, new].map(|entry| entry.map(|entry| entry.list("identity")).unwrap_or_default());
                self.revokes() || before.iter().any(|identity| !after.contains(identity))
            }
        }
    }

    /// Whether both may be sent at the same time.
    pub(super) fn is_beside(&self, other: &Self) -> bool {
        let rank = |one: &Self| (one.name.kind, depth(&one.name), one.after.is_some(), one.is_second);
        rank(self) == rank(other)
    }
}

fn depth(name: &SettingName) -> usize {
    upwards(&name.prefix).count()
}

pub(super) fn writes(plan: &SettingsPlan) -> Vec<SettingWrite> {
    let empty = SettingEntry::default();
    let mut first = Vec::new();
    let mut second = Vec::new();
    let cleared = plan.removed().filter(|(name, _)| name.kind == SettingKind::Prefix).map(|(name, _)| (name, &empty));
    for (name, new) in plan.wanted.iter().chain(cleared) {
        let old = plan.current.get(name);
        let mut between = new.clone();
        if name.kind == SettingKind::Prefix {
            pin_inherited(plan, name, old.unwrap_or(&empty), &mut between);
        } else if let Some(old) = old.filter(|old| old.has("members")) {
            // The caller may be an admin through this group until it has its new role.
            between
                .values
                .insert("members", json!(BTreeSet::from_iter([old.list("members"), new.list("members")].concat())));
        }
        let between = Some(between);
        first.push(SettingWrite { name: name.clone(), before: old.cloned(), after: between.clone(), is_second: false });
        second.push(SettingWrite { name: name.clone(), before: between, after: Some(new.clone()), is_second: true });
    }
    first.retain(|write| write.changes_values() || write.after.as_ref().is_some_and(|entry| !entry.secrets.is_empty()));
    second.retain(SettingWrite::changes_values);
    first.sort_by_cached_key(|write| (write.name.kind, Reverse(depth(&write.name))));
    second.sort_by_cached_key(|write| (write.name.kind, depth(&write.name)));
    let removed = plan.removed().rev().filter(|(name, _)| name.kind != SettingKind::Prefix);
    let removals = removed.map(|(name, old)| SettingWrite {
        name: name.clone(),
        before: Some(old.clone()),
        after: None,
        is_second: false,
    });

    let mut all: Vec<SettingWrite> = first.into_iter().chain(second).chain(removals).collect();
    all.sort_by_cached_key(|write| !precedes_prefixes(plan, write));
    all
}

/// Whether a write removes a downstream, or changes one below which no repository may get a new `never_outside`.
fn precedes_prefixes(plan: &SettingsPlan, write: &SettingWrite) -> bool {
    let may_restrict = |name: &SettingName| {
        let [old, new] = [&plan.current, &plan.target].map(|entries| entries.get(name));
        let has = |entry: Option<&SettingEntry>, key| entry.is_some_and(|entry| entry.has(key));
        // Without `regions`, a prefix may inherit the restriction.
        has(new, "never_outside") && !has(old, "never_outside") || has(old, "regions") && !has(new, "regions")
    };
    let mut overlapping =
        plan.current.keys().chain(plan.wanted.keys()).filter(|name| name.prefix.overlaps(&write.name.prefix));

    write.name.kind == SettingKind::Downstream
        && write.before.is_some()
        && (write.after.is_none() || !overlapping.any(may_restrict))
}

fn pin_inherited(plan: &SettingsPlan, name: &SettingName, old: &SettingEntry, new: &mut SettingEntry) {
    for group in INHERITED {
        if group.iter().copied().flatten().all(|key| old.values.get(key) == new.values.get(key)) {
            continue;
        }
        for keys in group {
            let [now, later] = [&plan.current, &plan.target].map(|entries| inherited(entries, name, keys));
            if !keys.iter().any(|key| new.has(key)) && now.values != later.values {
                // Some defaults have no spelling. Then the old value stays until the second pass.
                let source = if later.values.is_empty() { old } else { &later };
                keys.iter().for_each(|key| new.copy(key, source));
            }
        }
    }
}

/// The setting that a prefix gets from above.
fn inherited(entries: &SettingEntries, name: &SettingName, keys: &[&'static str]) -> SettingEntry {
    let mut above =
        upwards(&name.prefix).skip(1).filter_map(|prefix| entries.get(&SettingKind::Prefix.at(&prefix, "")));
    let mut setting = SettingEntry::default();
    match above.find(|entry| keys.iter().any(|key| entry.has(key))) {
        Some(nearest) => keys.iter().for_each(|key| setting.copy(key, nearest)),
        None => setting.values.extend(default_of(keys[0]).map(|value| (keys[0], value))),
    }
    setting
}

fn default_of(key: &str) -> Option<Value> {
    match key {
        "regions" => Some(json!("all")),
        "copies" => Some(json!(Policy::default().copies)),
        "retention" => Some(json!([])),
        "restore" => Some(json!(duration_text(RESTORE_MS))),
        _ => None,
    }
}
