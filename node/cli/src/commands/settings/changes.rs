//! The differences between the cluster and the file, for people and for scripts.

use super::entry::{SettingEntry, SettingKind, SettingName};
use super::keys::{DEFAULT_KEEP, KeyForm, SettingKey};
use super::live::LiveSettings;
use super::plan::SettingsPlan;
use super::spellings::origin;
use crate::commands::terminal::print_line;
use portolan_oci::Digest;
use portolan_units::parse;
use portolan_units::text::printable;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::{fmt, io};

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
        Self(names.into_iter().map(|name| (name.clone(), changes_of(plan, name))).collect())
    }

    /// Adds a change of a secret that both sides have.
    pub(super) fn add_secret(&mut self, name: &SettingName, key: &str, from: &str, to: &str) {
        let (path, from, to) = (format!("{name}.{key}"), Some(json!(from)), Some(json!(to)));
        let change = PlannedChange { action: PlannedAction::Update, path, from, to, done: false, note: None };
        self.0.entry(name.clone()).or_default().push(change);
    }

    /// Compares the URLs of webhooks as far as that is possible without the node.
    pub(super) fn add_origins(&mut self, plan: &SettingsPlan, live: &LiveSettings) {
        for (name, old) in &live.origins {
            let new = plan.wanted.get(name).and_then(|entry| origin(entry.secrets.get("url")?).ok());
            if let Some(new) = new.filter(|new| new != old) {
                self.add_secret(name, "url", old, &new);
            }
        }
    }

    pub(super) fn mark_done(&mut self, name: &SettingName) {
        self.0.get_mut(name).into_iter().flatten().for_each(|change| change.done = true);
    }

    fn all(&self) -> impl Iterator<Item = &PlannedChange> {
        self.0.values().flatten()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all().next().is_none()
    }

    /// Describes the changed keys that may protect less.
    pub(super) fn warnings(&self) -> impl Iterator<Item = String> {
        let updates = self.all().filter(|one| one.action == PlannedAction::Update);
        updates.filter_map(|one| Some(format!("{}: {}", one.path, one.loss()?)))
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

impl PlannedChange {
    fn loss(&self) -> Option<&'static str> {
        let [old, new] =
            [&self.from, &self.to].map(|value| value.as_ref().and_then(Value::as_array).map_or(&[][..], Vec::as_slice));
        let exceeds = |one: &[Value], other: &[Value]| one.iter().any(|item| !other.contains(item));
        let [old_ms, new_ms] = [&self.from, &self.to].map(|value| parse::milliseconds(value.as_ref()?.as_str()?).ok());
        match self.path.rsplit('.').next()? {
            "members" => None,
            "rehearse" => self.to.is_some().then_some("the gate is no longer enforced, and refuses nothing"),
            "tags" => self.to.is_some().then_some("other tags are left out from now on"),
            "follow" => self.to.is_none().then_some("the cache evicts images, and misses the quarantines of the hub"),
            "disabled" => self.to.is_none().then_some("the account is enabled again"),
            _ if self.to.is_none() => Some("it returns to its default, or is inherited"),
            "mode" => (self.from == Some(json!("enforce"))).then_some("clients no longer need a role"),
            "allow_host" => exceeds(new, old).then_some("it may permit more"),
            "trusted_root" | "timestamp_ca" | "audience" | "users_filter" | "groups_filter" => {
                Some("it may permit more")
            }
            "keep" => {
                (new_ms < old_ms.or(parse::milliseconds(DEFAULT_KEEP).ok())).then_some("images are evicted sooner")
            }
            _ if self.from.is_none() => None,
            "certificates" | "issuer" | "users" | "groups" => Some("it may permit more"),
            // That of a signer is one text, and that of a robot a list.
            "identity" if new.is_empty() => Some("it may permit more"),
            "max_database_age" => (new_ms > old_ms).then_some("reports of older databases pass"),
            "immutable" => Some("tags that only the old globs select can be overwritten"),
            "signed_by" | "attested" | "deny_severity" | "require" => {
                exceeds(old, new).then_some("an earlier requirement ends")
            }
            "identity" | "subject" | "aws_profile" | "only" | "via" | "never_outside" => {
                exceeds(new, old).then_some("it may permit more")
            }
            _ => None,
        }
    }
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

#[cfg(test)]
mod tests {
    use super::{PlannedAction, PlannedChange, Value, json};

    #[test]
    fn a_key_that_protects_less_has_a_warning() {
        for (key, from, to, warns) in [
            ("mode", json!("enforce"), json!("open"), true),
            ("mode", json!("open"), json!("enforce"), false),
            ("identity", json!("https://ci/a"), json!("*"), true),
            ("identity", json!(["a", "b"]), json!(["a"]), false),
            ("certificates", json!("(file 1)"), json!("(file 2)"), true),
            ("allow_host", Value::Null, json!(["cdn"]), true),
            ("aws_profile", json!(["a"]), json!(["a", "b"]), true),
            ("users_filter", Value::Null, json!("(cn=*)"), true),
            ("keep", Value::Null, json!("7d"), true),
            ("keep", json!("7d"), json!("14d"), false),
            ("max_database_age", json!("7d"), json!("14d"), true),
            ("max_database_age", Value::Null, json!("14d"), false),
        ] {
            let [from, to] = [from, to].map(|value| Some(value).filter(|value| !value.is_null()));
            let change = PlannedChange {
                action: PlannedAction::Update,
                path: format!("a.{key}"),
                from,
                to,
                done: false,
                note: None,
            };
            assert_eq!(change.loss().is_some(), warns, "{change}");
        }
    }
}
