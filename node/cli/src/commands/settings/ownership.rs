//! Which entries of the cluster belong to the file, and which to the teams.

use super::entry::{SettingEntries, SettingEntry, SettingKind, SettingName};
use super::file::SettingsDocument;
use portolan_registry::{RepoPrefix, Role};
use serde_json::json;
use std::collections::BTreeSet;

impl SettingsDocument {
    pub(super) fn is_unmanaged(&self, name: &SettingName, entry: &SettingEntry) -> bool {
        place(name, entry).is_some_and(|prefix| is_below(&self.unmanaged, &prefix))
    }

    /// Whether the file decides about an entry of the cluster. Below a delegated prefix, it has to name the entry.
    pub(super) fn manages(&self, name: &SettingName, entry: &SettingEntry) -> bool {
        let is_delegated = place(name, entry).is_some_and(|prefix| is_below(&self.delegated, &prefix));
        !self.is_unmanaged(name, entry) && (!is_delegated || self.names(name))
    }

    fn names(&self, name: &SettingName) -> bool {
        match name.kind {
            SettingKind::Role(_) => self.role_lists.contains(&(name.kind, name.prefix.clone())),
            // An import is a key of its upstream.
            SettingKind::Import => self.entries.contains_key(&SettingKind::Upstream.at(&name.prefix, "")),
            _ => self.entries.contains_key(name),
        }
    }

    /// Gives a delegated prefix the values of the cluster for the plain keys that the file omits.
    pub(super) fn keep_omitted_keys(&self, name: &SettingName, new: &mut SettingEntry, old: &SettingEntry) {
        if name.kind != SettingKind::Prefix || !is_below(&self.delegated, &name.prefix) {
            return;
        }

        // The two ack keys need each other, and these two replace each other.
        let placement = ["regions", "never_outside"];
        let has_placement = placement.iter().any(|key| new.has(key));
        for key in old.values.keys() {
            let is_named = new.has(key) || has_placement && placement.contains(key);
            if !is_named {
                new.copy(key, old);
            }
        }
    }

    /// Warns about the prefixes whose maintainers lose their changes to `--prune`.
    pub(super) fn delegation_warning(&self, live: &SettingEntries) -> Option<String> {
        let roles =
            live.keys().chain(self.entries.keys()).filter(|name| name.kind == SettingKind::Role(Role::Maintainer));
        let maintained: BTreeSet<&RepoPrefix> = roles.map(|name| &name.prefix).collect();

        let mut exposed = BTreeSet::new();
        // A prefix sorts before those below it.
        for prefix in maintained.into_iter().filter(|prefix| !prefix.as_str().is_empty()) {
            if ![&self.unmanaged, &self.delegated, &exposed].into_iter().any(|list| is_below(list, prefix)) {
                exposed.insert(prefix.clone());
            }
        }
        if exposed.is_empty() {
            return None;
        }

        let line = Vec::from_iter(self.delegated.union(&exposed).map(|prefix| json!(prefix).to_string())).join(", ");
        Some(format!(
            "--prune removes the robots, roles and rules that maintainers add to their prefixes; to keep them, put this \
             line at the top of the file: delegated = [{line}]"
        ))
    }
}

/// The prefix to which an entry belongs; `None` if it belongs to the cluster.
fn place(name: &SettingName, entry: &SettingEntry) -> Option<RepoPrefix> {
    match name.kind {
        SettingKind::Provider | SettingKind::Group | SettingKind::Access => None,
        SettingKind::Robot => entry.parsed("home", RepoPrefix::parse),
        _ => Some(name.prefix.clone()),
    }
}

fn is_below(list: &BTreeSet<RepoPrefix>, prefix: &RepoPrefix) -> bool {
    prefix.with_ancestors().iter().any(|above| list.contains(above))
}
