//! The differences between the cluster and the file, for people and for scripts.

use super::comparison::with_defaults;
use super::entry::{SettingEntries, SettingEntry, SettingKind, SettingName};
use super::keys::{KeyForm, SettingKey};
use super::live::LiveSettings;
use super::overrides::WeakeningOverride;
use super::plan::{SettingsPlan, own_values};
use crate::commands::terminal::print_line;
use portolan_oci::Digest;
use portolan_registry::protections::{self, SettingValues};
use portolan_units::text::printable;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::{fmt, io};

const STAYS_DISABLED: &str = "it stays disabled until the file says `disabled = false`";
const OVERRIDE_ENDS: &str = "it weakens a key of the file";
const OVERRIDE_STAYS: &str = "it weakens a key of the file, and stays without --prune";

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum PlannedAction {
    Create,
    Update,
    Remove,
}

/// Of one key or role.
#[derive(Serialize)]
struct PlannedChange {
    action: PlannedAction,
    path: String,
    from: Option<Value>,
    to: Option<Value>,
    done: bool,
    /// What else follows from it.
    #[serde(skip_serializing_if = "Option::is_none")]
    note: Option<&'static str>,
}

pub(super) struct PlannedChanges(BTreeMap<SettingName, Vec<PlannedChange>>);

impl PlannedChanges {
    pub(super) fn of(plan: &SettingsPlan) -> Self {
        let drifting = plan.current.keys().filter(|name| name.kind != SettingKind::Access);
        let names: BTreeSet<&SettingName> = plan.wanted.keys().chain(drifting).collect();
        let mut changes = Self(names.into_iter().map(|name| (name.clone(), changes_of(plan, name))).collect());

        for (name, own) in changes.0.iter_mut().filter(|(name, _)| plan.stays_disabled(name)) {
            own.push(PlannedChange {
                action: PlannedAction::Update,
                path: format!("{name}.disabled"),
                from: Some(json!(true)),
                to: None,
                done: false,
                note: Some(STAYS_DISABLED),
            });
        }
        changes.add_overrides(plan);
        changes
    }

    fn add_overrides(&mut self, plan: &SettingsPlan) {
        for (name, keys) in &plan.overrides {
            let own = self.0.entry(name.clone()).or_default();
            for WeakeningOverride { key, value, replacement } in keys {
                let path = format!("{name}.{key}");
                own.retain(|change| change.path != path);

                let stays = plan.target.get(name).and_then(|entry| entry.values.get(*key)) == Some(value);
                own.push(PlannedChange {
                    action: if replacement.is_some() { PlannedAction::Update } else { PlannedAction::Remove },
                    path,
                    from: Some(value.clone()),
                    to: replacement.clone(),
                    done: false,
                    note: Some(if stays { OVERRIDE_STAYS } else { OVERRIDE_ENDS }),
                });
            }
        }
    }

    /// Adds a change of a secret that both sides have.
    pub(super) fn add_secret(&mut self, name: &SettingName, key: &str, from: &str, to: &str) {
        let (path, from, to) = (format!("{name}.{key}"), Some(json!(from)), Some(json!(to)));
        let change = PlannedChange { action: PlannedAction::Update, path, from, to, done: false, note: None };
        self.0.entry(name.clone()).or_default().push(change);
    }

    /// Compares the URLs of webhooks as far as that is possible without the node.
    pub(super) fn add_origins(&mut self, plan: &SettingsPlan) {
        for (name, entry) in &plan.wanted {
            let old = plan.current.get(name).and_then(|old| old.origin.as_ref());
            if let Some((old, new)) = old.zip(entry.origin.as_ref()).filter(|(old, new)| old != new) {
                self.add_secret(name, "url", old, new);
            }
        }
    }

    pub(super) fn mark_done(&mut self, name: &SettingName) {
        for change in self.0.get_mut(name).into_iter().flatten() {
            change.done = !matches!(change.note, Some(STAYS_DISABLED | OVERRIDE_STAYS));
        }
    }

    fn all(&self) -> impl Iterator<Item = &PlannedChange> {
        self.0.values().flatten()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all().next().is_none()
    }

    /// Describes the changed keys that may protect less, and the accounts that stay disabled.
    pub(super) fn warnings(&self, plan: &SettingsPlan, live: &LiveSettings) -> Vec<String> {
        let mut warnings = Vec::new();
        for (name, _) in self.0.iter().filter(|(_, changes)| !changes.is_empty()) {
            let holder =
                if matches!(name.kind, SettingKind::Role(_)) { format!(" of {}", name.name) } else { String::new() };
            warnings
                .extend(plan_warnings(plan, &live.entries, name).iter().map(|text| format!("{name}{holder}: {text}")));
            warnings.extend(plan.stays_disabled(name).then(|| format!("{name}: {STAYS_DISABLED}")));
        }
        warnings
    }

    pub(super) fn progress(&self) -> String {
        format!("changes made: {} of {}", self.all().filter(|one| one.done).count(), self.all().count())
    }

    pub(super) fn lines(&self, are_done: bool) -> String {
        self.all()
            .filter(|change| change.done == are_done)
            .map(|change| printable(&change.to_string()) + "\n")
            .collect()
    }

    pub(super) fn json(&self) -> String {
        json!({ "changes": Vec::from_iter(self.all()) }).to_string()
    }

    pub(super) fn print(&self, is_json: bool, summary: &str) -> io::Result<()> {
        print_line(&if is_json { self.json() } else { self.lines(false) + summary })
    }
}

/// The warnings about an entry that the plan changes. Only prefixes and gates protect less when they are removed.
fn plan_warnings(plan: &SettingsPlan, live: &SettingEntries, name: &SettingName) -> Vec<String> {
    let [old, new] = match (name.kind, plan.current.get(name), plan.wanted.get(name)) {
        (SettingKind::Prefix, ..) => [live, &plan.target]
            .map(|entries| SettingValues::of_prefix(&name.prefix, |prefix| own_values(entries, prefix))),
        (kind, Some(old), Some(new)) => [old, new].map(|entry| SettingValues::new(&with_defaults(kind, entry))),
        (SettingKind::Gate, Some(old), None) if !plan.target.contains_key(name) => {
            let caches = if old.has("caches") { ", and caches serve new images without a check" } else { "" };
            return vec![format!("without the gate, any image can get its tags{caches}")];
        }
        _ => return Vec::new(),
    };
    protections::warnings(name.kind.rules(), &old, &new)
}

fn changes_of(plan: &SettingsPlan, name: &SettingName) -> Vec<PlannedChange> {
    let both @ [old, new] = [&plan.current, &plan.wanted].map(|entries| entries.get(name));
    let action = match both {
        [Some(old), Some(new)] if old.values == new.values => return Vec::new(),
        [Some(_), Some(_)] => PlannedAction::Update,
        [None, _] => PlannedAction::Create,
        [_, None] => PlannedAction::Remove,
    };
    let signs_in = new.is_some_and(|robot| robot.has("identity") || robot.has("certificate"));
    let note = match (action, name.kind) {
        (PlannedAction::Remove, _) if plan.target.contains_key(name) => Some("stays without --prune"),
        (PlannedAction::Remove, SettingKind::Robot) => Some("its secrets end"),
        (PlannedAction::Remove, SettingKind::Upstream) => Some("its images go to the trash"),
        (PlannedAction::Remove, SettingKind::Downstream) => Some("its images stay there"),
        (PlannedAction::Remove, SettingKind::Provider) => Some("its users cannot sign in any more"),
        (PlannedAction::Create, SettingKind::Robot) if !signs_in => Some("`portolan robot rotate` gives it a secret"),
        _ => None,
    };
    let change =
        |path: String, [from, to]: [Option<Value>; 2]| PlannedChange { action, path, from, to, done: false, note };
    if matches!(name.kind, SettingKind::Role(_)) {
        return vec![change(name.to_string(), both.map(|entry| Some(entry?.holder(&name.name))))];
    }
    if old.into_iter().chain(new).all(|entry| entry.values.is_empty()) {
        return vec![change(name.to_string(), [None, None])];
    }
    let keys =
        name.kind.keys().iter().map(|key| change(format!("{name}.{}", key.name), both.map(|entry| shown(key, entry?))));
    keys.filter(|change| change.from != change.to).collect()
}

fn shown(key: &SettingKey, entry: &SettingEntry) -> Option<Value> {
    Some(match (key.form, entry.values.get(key.name)?) {
        (_, Value::Object(_)) => json!("(secret)"),
        (KeyForm::Content(_), Value::String(text)) => {
            json!(format!("(file {:.12})", &*Digest::sha256_of(text.as_bytes()).hex()))
        }
        (_, value) => value.clone(),
    })
}

fn plain(value: &Value) -> String {
    match value {
        Value::Null => "(none)".to_owned(),
        Value::String(text) => text.clone(),
        Value::Array(items) if !items.is_empty() => items.iter().map(plain).collect::<Vec<_>>().join("; "),
        Value::Object(_) => format!("{} until {}", plain(&value["name"]), plain(&value["ends_at"])),
        other => other.to_string(),
    }
}

impl fmt::Display for PlannedChange {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { action, path, from, to, note, .. } = self;
        let only = from.as_ref().or(to.as_ref()).map(|value| format!(": {}", plain(value))).unwrap_or_default();
        match action {
            PlannedAction::Create => write!(formatter, "+ {path}{only}")?,
            PlannedAction::Remove => write!(formatter, "- {path}{only}")?,
            PlannedAction::Update => write!(formatter, "~ {path}: {} -> {}", plain(&json!(from)), plain(&json!(to)))?,
        }
        note.iter().try_for_each(|note| write!(formatter, " ({note})"))
    }
}
