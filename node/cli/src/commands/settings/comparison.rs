//! Hands entries to the comparison of protections: those of the file, and the reports of the `set` commands.

use super::entry::{SettingEntry, SettingKind};
use super::keys::KeyForm;
use super::live;
use portolan_registry::gates::{BoundSigner, GateReport, SignerReport};
use portolan_registry::protections::{ProtectedKey, keys};
use portolan_registry::scanning::ScanningReport;
use portolan_registry::{AccessReport, DownstreamReport, ImportRequest, ProviderReport, UpstreamReport, WebhookReport};
use serde_json::{Value, json};

/// The values of an entry, and the defaults of the keys that it could have.
pub(super) fn with_defaults(kind: SettingKind, entry: &SettingEntry) -> Value {
    let mut values = json!(entry.values);
    for key in kind.keys().iter().filter(|key| !entry.has(key.name) && key.needed.iter().all(|other| entry.has(other)))
    {
        let default =
            if kind == SettingKind::Gate && key.name == "tags" { "*".to_owned() } else { key.default_in(entry) };
        if !default.is_empty() {
            values[key.name] = json!(default);
        }
    }
    if let Some(origin) = &entry.origin {
        values["url"] = json!(origin);
    }
    values
}

/// The values of a report as the file would have them.
fn spelled(kind: SettingKind, values: &Value) -> Value {
    let mut entry = SettingEntry::default();
    live::add_values(kind, &mut entry, values);
    with_defaults(kind, &entry)
}

/// The option of a command that sets a key.
pub(in crate::commands) fn option_of(key: &str) -> String {
    let mut known =
        [SettingKind::Provider, SettingKind::Upstream, SettingKind::Webhook].into_iter().flat_map(SettingKind::keys);
    let is_file = key == "ca" || known.any(|known| known.name == key && matches!(known.form, KeyForm::Secret));
    let dashes = if key == "mode" { "" } else { "--" };
    format!("{dashes}{}{}", key.replace('_', "-"), if is_file { "-file" } else { "" })
}

/// The report of a setting that a command replaces as a whole.
pub(in crate::commands) trait ReplacedSetting {
    const KEYS: &[ProtectedKey];

    /// The values of the old and of the new version.
    fn values(both: [&Self; 2]) -> [Value; 2];
}

impl ReplacedSetting for AccessReport {
    const KEYS: &[ProtectedKey] = keys::ACCESS;

    fn values(both: [&Self; 2]) -> [Value; 2] {
        both.map(|report| spelled(SettingKind::Access, &live::access(report)))
    }
}

impl ReplacedSetting for GateReport {
    const KEYS: &[ProtectedKey] = keys::GATE;

    fn values(both: [&Self; 2]) -> [Value; 2] {
        let signers = || both.iter().flat_map(|gate| &gate.requirements).flat_map(|requirement| &requirement.signers);
        let is_ambiguous =
            |one: &BoundSigner| signers().any(|other| other.name == one.name && other.prefix != one.prefix);
        both.map(|report| spelled(SettingKind::Gate, &live::gate(report, is_ambiguous)))
    }
}

impl ReplacedSetting for SignerReport {
    const KEYS: &[ProtectedKey] = keys::SIGNER;

    fn values(both: [&Self; 2]) -> [Value; 2] {
        both.map(|report| spelled(SettingKind::Signer, &live::signer(report)))
    }
}

impl ReplacedSetting for ScanningReport {
    const KEYS: &[ProtectedKey] = keys::SCANNING;

    fn values(both: [&Self; 2]) -> [Value; 2] {
        both.map(|report| {
            let Some(own) = &report.settings else { return Value::Null };
            let exclude = Some(&own.exclude).filter(|prefixes| !prefixes.is_empty());
            json!({ "database": own.database, "java_database": own.java_database, "exclude": exclude })
        })
    }
}

impl ReplacedSetting for UpstreamReport {
    const KEYS: &[ProtectedKey] = keys::UPSTREAM;

    fn values(both @ [_, new]: [&Self; 2]) -> [Value; 2] {
        both.map(|report| {
            let mut values = spelled(SettingKind::Upstream, &live::upstream(report));
            values["migrate"] = json!(report.migrate);
            // A migration evicts nothing.
            if new.migrate {
                values["keep"] = Value::Null;
            }
            values
        })
    }
}

impl ReplacedSetting for DownstreamReport {
    const KEYS: &[ProtectedKey] = keys::DOWNSTREAM;

    fn values(both: [&Self; 2]) -> [Value; 2] {
        both.map(|report| spelled(SettingKind::Downstream, &live::downstream(report)))
    }
}

impl ReplacedSetting for ImportRequest {
    const KEYS: &[ProtectedKey] = keys::IMPORT;

    fn values(both: [&Self; 2]) -> [Value; 2] {
        both.map(|import| spelled(SettingKind::Import, &live::import(import)))
    }
}

impl ReplacedSetting for WebhookReport {
    const KEYS: &[ProtectedKey] = keys::WEBHOOK;

    fn values(both: [&Self; 2]) -> [Value; 2] {
        both.map(|report| {
            let mut values = spelled(SettingKind::Webhook, &live::webhook(report));
            // The origin of the URL is no secret.
            values["url"] = json!(report.origin);
            values
        })
    }
}

impl ReplacedSetting for ProviderReport {
    const KEYS: &[ProtectedKey] = keys::PROVIDER;

    fn values(both: [&Self; 2]) -> [Value; 2] {
        both.map(|report| spelled(SettingKind::Provider, &live::provider(report)))
    }
}
