//! The value and the origin of every setting, for `portolan config show`, and to find the settings that have changed.
//! `docs/configuration.md` has the same defaults.
//!
//! This module reads whole configurations, so `config` itself must not import it.

use super::load::{Settings, fields_of};
use super::problem::{SettingSource, secret_in};
use super::tables::{ClusterTable, EncryptionTable, NodeTable, OpsTable, PeerTable, ProcessLimits, PublicTable};
use super::{ConfigTables, NodeConfig, units};
use portolan_registry::RegistryConfig;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::fmt::{self, Debug, Display, Formatter};
use toml::Value;

/// A setting as it takes effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EffectiveSetting {
    /// The key as `table.key`.
    pub key: String,
    /// The value in the notation of the file; empty if there is none. It may contain a password.
    pub value: String,
    /// Where the value comes from.
    pub source: SettingOrigin,
}

impl EffectiveSetting {
    /// The value for the screen of the operator, without keys and passwords.
    pub fn shown_value(&self) -> String {
        secret_in(&self.value).map_or_else(|| self.value.clone(), quoted)
    }
}

/// Where a value comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SettingOrigin {
    /// A line of the file, from 1.
    Line(usize),
    /// An environment variable.
    Variable(String),
    /// The setting is not configured.
    Default,
}

impl From<&SettingSource> for SettingOrigin {
    fn from(source: &SettingSource) -> Self {
        match source {
            SettingSource::Line(line) => Self::Line(*line),
            SettingSource::Variable(name) => Self::Variable(name.clone()),
            SettingSource::Missing => Self::Default,
        }
    }
}

impl Display for SettingOrigin {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Line(line) => write!(f, "line {line}"),
            Self::Variable(name) => f.write_str(name),
            Self::Default => f.write_str("default"),
        }
    }
}

/// All settings of a valid configuration, in the order of the documentation.
pub fn effective_settings(text: &str, variables: impl IntoIterator<Item = (String, String)>) -> Vec<EffectiveSetting> {
    let variables: Vec<_> = variables.into_iter().collect();
    let mut settings = Settings::read(text, variables.iter().cloned());
    ConfigTables::take(&mut settings);
    let derived = NodeConfig::parse(text, variables).map(|config| derived_defaults(&config)).unwrap_or_default();
    let mut found = Vec::new();
    for group in groups() {
        for (key, default) in group.keys {
            let full_key = format!("{}.{key}", group.table);
            let (value, source) = match settings.accepted(&full_key) {
                Some((source, value)) => (notation(key, value), source.into()),
                None => {
                    (derived.get(full_key.as_str()).cloned().or(default).unwrap_or_default(), SettingOrigin::Default)
                }
            };
            found.push(EffectiveSetting { key: full_key, value, source });
        }
    }
    found
}

/// Defaults that depend on other settings or on the machine.
fn derived_defaults(config: &NodeConfig) -> BTreeMap<&'static str, String> {
    let (node, public, peer) = (&config.node, &config.public, &config.peer);
    let tls_reload_ms = i64::try_from(public.tls_reload.as_millis()).unwrap_or(i64::MAX);
    [
        ("node.name", quoted(&node.name)),
        ("node.region", quoted(&node.region)),
        ("node.role", quoted(kebab(&format!("{:?}", node.role)))),
        ("cluster.profile", quoted(kebab(&format!("{:?}", config.consensus.profile)))),
        // An empty list is refused.
        ("cluster.members", String::new()),
        ("public.listen", quoted(public.listen)),
        ("public.tls_reload_ms", notation("tls_reload_ms", &Value::Integer(tls_reload_ms))),
        ("peer.listen", quoted(peer.listen)),
        ("peer.advertise", quoted(&peer.advertise)),
        ("peer.ca", quoted(peer.ca.display())),
        ("peer.cert", quoted(peer.cert.display())),
        ("peer.key", quoted(peer.key.display())),
        ("ops.listen", quoted(config.ops_listen)),
    ]
    .into()
}

/// The keys of one settings struct.
pub(super) struct SettingsGroup {
    /// The table of the file.
    pub(super) table: &'static str,
    /// Name of the struct, whose comments describe the keys.
    #[cfg(test)]
    pub(super) name: &'static str,
    /// The keys in the order of the source, with their defaults in the notation of the file.
    pub(super) keys: Vec<(&'static str, Option<String>)>,
}

impl SettingsGroup {
    fn new<T: DeserializeOwned + Debug>(table: &'static str, defaults: &T) -> Self {
        let text = format!("{defaults:#?}");
        let lines = text.lines().filter_map(|line| line.strip_prefix("    ")?.strip_suffix(','));
        let values: BTreeMap<&str, &str> = lines.filter_map(|line| line.split_once(": ")).collect();
        let default_of = |key: &'static str| values.get(key).and_then(|value| default_notation(key, value));
        Self {
            table,
            #[cfg(test)]
            name: std::any::type_name::<T>().rsplit("::").next().unwrap_or_default(),
            keys: fields_of::<T>().iter().copied().map(|key| (key, default_of(key))).collect(),
        }
    }
}

/// All settings structs, in the order of the documentation.
pub(super) fn groups() -> Vec<SettingsGroup> {
    let registry = RegistryConfig::default();
    vec![
        SettingsGroup::new("node", &NodeTable::default()),
        SettingsGroup::new("cluster", &ClusterTable::default()),
        SettingsGroup::new("cluster", &portolan_consensus::ConsensusConfig::default()),
        SettingsGroup::new("public", &PublicTable::default()),
        SettingsGroup::new("peer", &PeerTable::default()),
        SettingsGroup::new("peer", &portolan_peer::PeerConfig::default()),
        SettingsGroup::new("ops", &OpsTable::default()),
        SettingsGroup::new("auth", &portolan_auth::AuthConfig::default()),
        SettingsGroup::new("storage", &portolan_store::StoreConfig::default()),
        SettingsGroup::new("uploads", &registry.uploads),
        SettingsGroup::new("limits", &registry.limits),
        SettingsGroup::new("limits", &ProcessLimits::default()),
        SettingsGroup::new("reads", &registry.reads),
        SettingsGroup::new("deletes", &registry.deletes),
        SettingsGroup::new("audit", &registry.audit),
        SettingsGroup::new("scan", &registry.scan),
        SettingsGroup::new("upstreams", &registry.upstreams),
        SettingsGroup::new("webhooks", &registry.webhooks),
        SettingsGroup::new("replication", &portolan_replication::ReplicationConfig::default()),
        SettingsGroup::new("encryption", &EncryptionTable::default()),
    ]
}

/// Converts the output of `Debug` for a default.
fn default_notation(key: &str, default: &str) -> Option<String> {
    if default == "None" {
        return None;
    }
    // TOML has the same notation for numbers, truth values and empty lists. The others are names of variants.
    let value = toml::from_str::<toml::Table>(&format!("value = {default}")).ok();
    let value = value.and_then(|mut table| table.remove("value")).unwrap_or_else(|| Value::String(kebab(default)));
    Some(notation(key, &value))
}

/// A value in the notation of the file: durations and sizes with their unit, and lists of tables with a line for each.
fn notation(key: &str, value: &Value) -> String {
    let number = value.as_integer().and_then(|number| u64::try_from(number).ok());
    if let Some(text) = number.and_then(|number| units::with_unit(key, number)) {
        return quoted(text);
    }
    match value.as_array() {
        Some(entries) if entries.iter().any(Value::is_table) => {
            let lines: Vec<String> = entries.iter().map(|entry| format!("    {entry},\n")).collect();
            format!("[\n{}]", lines.concat())
        }
        _ => value.to_string(),
    }
}

/// A text as a string of TOML.
fn quoted(text: impl Display) -> String {
    Value::String(text.to_string()).to_string()
}

/// The name of a variant in the notation of serde.
fn kebab(name: &str) -> String {
    let mut text = String::new();
    for letter in name.chars() {
        if letter.is_ascii_uppercase() && !text.is_empty() {
            text.push('-');
        }
        text.push(letter.to_ascii_lowercase());
    }
    text
}

#[cfg(test)]
mod tests;
