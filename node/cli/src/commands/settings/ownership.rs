//! Which entries of the cluster belong to the file, and which to the teams.

use super::entry::{SettingEntries, SettingEntry, SettingKind, SettingName};
use super::file::SettingsDocument;
use portolan_registry::{RepoPrefix, Role};
use serde_json::json;
use std::collections::BTreeSet;

/// These keys replace each other.
const PLACEMENT: [&str; 2] = ["regions", "never_outside"];

impl SettingsDocument {
    pub(super) fn is_unmanaged(&self, name: &SettingName, entry: &SettingEntry) -> bool {
        place(name, entry).is_some_and(|prefix| is_below(&self.unmanaged, &prefix))
    }

    /// Whether the plain keys of a prefix belong to a team, as far as the file omits them.
    pub(super) fn is_delegated_prefix(&self, name: &SettingName) -> bool {
        name.kind == SettingKind::Prefix
            && is_below(&self.delegated, &name.prefix)
            && !is_below(&self.unmanaged, &name.prefix)
    }

    /// Whether the file decides about an entry of the cluster. Below a delegated prefix, it has to name the entry.
    pub(super) fn manages(&self, name: &SettingName, entry: &SettingEntry) -> bool {
        let is_delegated = place(name, entry).is_some_and(|prefix| is_below(&self.delegated, &prefix));
        // No team can set a downstream, so a delegation must not hide one that sends its images elsewhere.
        let is_of_team = is_delegated && name.kind != SettingKind::Downstream && !self.names(name);
        !self.is_unmanaged(name, entry) && !is_of_team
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
        if !self.is_delegated_prefix(name) {
            return;
        }

        for key in Vec::from_iter(old.values.keys().filter(|key| !decides(new, key))) {
            new.copy(key, old);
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

/// Whether the entry of a prefix decides about a key. An entry has both ack keys or neither.
fn decides(entry: &SettingEntry, key: &str) -> bool {
    entry.has(key) || PLACEMENT.contains(&key) && PLACEMENT.iter().any(|other| entry.has(other))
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
