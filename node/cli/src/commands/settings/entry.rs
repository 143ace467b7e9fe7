//! Entries: the parts of the settings that are written and removed as a whole.

use portolan_registry::{RepoPrefix, Role};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt;

/// In the order of their writes: an entry only names entries of earlier kinds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SettingKind {
    Provider,
    Robot,
    Group,
    Signer,
    Upstream,
    /// The plain keys of a prefix.
    Prefix,
    Gate,
    /// Nobody gets to push before the restrictions apply.
    Role(Role),
    Webhook,
    /// No image leaves before the restrictions apply.
    Downstream,
    /// It follows the gates and the placement that apply to its images.
    Import,
    Access,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SettingName {
    pub(super) kind: SettingKind,
    pub(super) prefix: RepoPrefix,
    /// Of a role: its holder.
    pub(super) name: String,
}

pub(super) type SettingEntries = BTreeMap<SettingName, SettingEntry>;

impl SettingKind {
    pub(super) fn at(self, prefix: &RepoPrefix, name: &str) -> SettingName {
        SettingName { kind: self, prefix: prefix.clone(), name: name.to_owned() }
    }

    pub(super) fn named(self, name: &str) -> SettingName {
        self.at(&RepoPrefix::default(), name)
    }
}

impl SettingName {
    /// The keys that lead to it in the file.
    pub(super) fn path(&self) -> Vec<&str> {
        let (prefix, name) = (self.prefix.as_str(), self.name.as_str());
        match self.kind {
            SettingKind::Provider => vec!["providers", name],
            SettingKind::Robot => vec!["robots", name],
            SettingKind::Group => vec!["groups", name],
            SettingKind::Role(role) => vec!["prefixes", prefix, "roles", role.name()],
            SettingKind::Signer => vec!["prefixes", prefix, "signers", name],
            SettingKind::Upstream => vec!["prefixes", prefix, "upstream"],
            SettingKind::Prefix => vec!["prefixes", prefix],
            SettingKind::Gate => vec!["prefixes", prefix, "gate"],
            SettingKind::Webhook => vec!["prefixes", prefix, "webhooks", name],
            SettingKind::Downstream => vec!["prefixes", prefix, "downstreams", name],
            SettingKind::Import => vec!["prefixes", prefix, "upstream", "import"],
            SettingKind::Access => vec!["access"],
        }
    }
}

impl fmt::Display for SettingName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&dotted(&self.path()))
    }
}

pub(super) fn dotted(path: &[&str]) -> String {
    let is_bare =
        |key: &str| !key.is_empty() && key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    let keys = path.iter().map(|key| if is_bare(key) { (*key).to_owned() } else { json!(key).to_string() });
    keys.collect::<Vec<_>>().join(".")
}

/// What stands for each secret among the values. No other value is an object.
pub(super) fn stored() -> Value {
    json!({ "stored": true })
}

/// A value that the file may contain only if it is the stored value.
#[derive(Clone)]
pub(super) struct AmbiguousTime {
    pub(super) key: &'static str,
    /// In its usual spelling.
    pub(super) value: String,
    pub(super) advice: &'static str,
}

/// It has no `Debug`, because of its secrets.
#[derive(Clone, Default)]
pub(super) struct SettingEntry {
    /// In their usual spellings, and without defaults.
    pub(super) values: BTreeMap<&'static str, Value>,
    /// The secrets that were read from references. Only requests get them.
    pub(super) secrets: BTreeMap<&'static str, String>,
    /// Whether a provider is saved without a connection to it. The cluster does not remember that.
    pub(super) is_unchecked: bool,
    /// Scheme, host and port of the URL of a webhook, if they are known. The rest of the URL is a secret.
    pub(super) origin: Option<String>,
    /// Whether a command or the console has disabled this account of the cluster.
    pub(super) is_disabled_by_hand: bool,
    /// The rules and restore windows for which the file has a time such as `6m`.
    pub(super) ambiguous: Vec<AmbiguousTime>,
    /// Where the file has the entry, and each of its keys.
    pub(super) line: usize,
    pub(super) lines: BTreeMap<&'static str, usize>,
}

impl SettingEntry {
    pub(super) fn has(&self, key: &str) -> bool {
        self.values.contains_key(key)
    }

    pub(super) fn text(&self, key: &str) -> Option<String> {
        Some(self.values.get(key)?.as_str()?.to_owned())
    }

    pub(super) fn list(&self, key: &str) -> Vec<String> {
        let items = self.values.get(key).and_then(Value::as_array).into_iter().flatten();
        items.filter_map(Value::as_str).map(str::to_owned).collect()
    }

    pub(super) fn number(&self, key: &str) -> Option<u32> {
        self.values.get(key)?.as_u64()?.try_into().ok()
    }

    /// The reader of the file has reported each value that the parser refuses.
    pub(super) fn parsed<T, E>(&self, key: &str, parse: fn(&str) -> Result<T, E>) -> Option<T> {
        parse(&self.text(key)?).ok()
    }

    pub(super) fn each<T, E>(&self, key: &str, parse: fn(&str) -> Result<T, E>) -> Vec<T> {
        self.list(key).iter().filter_map(|item| parse(item).ok()).collect()
    }

    /// Takes the value of a key from another entry, or its absence.
    pub(super) fn copy(&mut self, key: &'static str, from: &Self) {
        self.values.remove(key);
        self.values.extend(from.values.get(key).map(|value| (key, value.clone())));
    }

    /// A role as an item of its list.
    pub(super) fn holder(&self, name: &str) -> Value {
        self.values.get("ends_at").map_or_else(|| json!(name), |end| json!({ "name": name, "ends_at": end }))
    }
}
