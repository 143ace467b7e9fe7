//! Writes entries as TOML. Equal entries give equal bytes.

use super::entry::{SettingEntries, SettingKind, dotted};
use portolan_registry::RepoPrefix;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// A longer list has a line for each item, so that a review shows what changes.
const LINE_CHARS: usize = 100;

pub(super) fn render(cluster_id: &str, entries: &SettingEntries, unmanaged: &BTreeSet<RepoPrefix>) -> String {
    let mut tables: BTreeMap<Vec<&str>, Vec<String>> = BTreeMap::new();
    let mut roles: BTreeMap<Vec<&str>, Vec<Value>> = BTreeMap::new();
    for (name, entry) in entries {
        match name.kind {
            SettingKind::Role(_) => roles.entry(name.path()).or_default().push(entry.holder(&name.name)),
            SettingKind::Access if json!(entry.values) == json!({ "mode": "open" }) => {}
            kind => {
                let lines = kind.keys().iter().filter_map(|key| match &entry.origin {
                    Some(origin) if key.name == "url" => {
                        Some(format!("url = {{ stored = true, origin = {} }}", json!(origin)))
                    }
                    _ => Some(assignment(key.name, entry.values.get(key.name)?)),
                });
                tables.insert(name.path(), lines.collect());
            }
        }
    }
    for (path, holders) in roles {
        let (prefix, role) = path.split_at(2);
        tables.entry(prefix.to_vec()).or_default().push(assignment(&dotted(role), &Value::Array(holders)));
    }
    let mut lines = vec!["version = 1".to_owned(), assignment("cluster", &json!(cluster_id))];
    lines.extend((!unmanaged.is_empty()).then(|| assignment("unmanaged", &json!(unmanaged))));
    for (path, assignments) in tables {
        lines.push(format!("\n[{}]", dotted(&path)));
        lines.extend(assignments);
    }
    lines.join("\n")
}

fn assignment(key: &str, value: &Value) -> String {
    let inline =
        |value: &Value| toml::Value::try_from(value).expect("no entry has a null or a huge number").to_string();
    let line = format!("{key} = {}", inline(value));
    match value.as_array().filter(|_| line.len() > LINE_CHARS) {
        Some(items) => format!("{key} = [\n    {},\n]", items.iter().map(inline).collect::<Vec<_>>().join(",\n    ")),
        None => line,
    }
}
