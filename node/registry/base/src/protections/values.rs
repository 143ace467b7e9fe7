//! The effective values of one setting, spelled as in the settings file.

use portolan_meta::limits::RESTORE_MS;
use portolan_meta::placement::DEFAULT_ACK;
use portolan_meta::policy::{COPIES_PER_REGION, RepoPrefix};
use portolan_oci::Digest;
use portolan_units::time::{parse_moment, rfc3339};
use portolan_units::{exact, parse};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Two spellings of one setting. A prefix that has either inherits neither.
const REGION_KEYS: [&str; 2] = ["regions", "never_outside"];

/// The values of a setting, including its defaults. An object stands for a secret.
#[derive(Clone, Debug, Default)]
pub struct SettingValues {
    values: BTreeMap<String, Value>,
    /// The shorter prefixes that inherited values come from.
    origins: BTreeMap<String, RepoPrefix>,
}

impl SettingValues {
    /// Takes the fields of an object. `null` and `false` count as absent.
    #[must_use]
    pub fn new(object: &Value) -> Self {
        let fields = object.as_object().into_iter().flatten();
        let present = fields.filter(|(_, value)| !matches!(value, Value::Null | Value::Bool(false)));
        Self { values: present.map(|(key, value)| (key.clone(), value.clone())).collect(), origins: BTreeMap::new() }
    }

    /// The values that apply directly below a prefix. `own` returns those that a prefix sets itself.
    pub fn of_prefix(prefix: &RepoPrefix, own: impl Fn(&RepoPrefix) -> Option<Value>) -> Self {
        let defaults = Self::new(&json!({
            "regions": "all",
            "copies": COPIES_PER_REGION,
            "ack_regions": DEFAULT_ACK.regions,
            "ack_copies": DEFAULT_ACK.copies,
            "tag_reads": "linearizable",
            "blob_checks": "linearizable",
            "restore": duration_text(RESTORE_MS),
        }));
        Self::inherit(defaults, prefix, own)
    }

    /// The same without defaults: only the values that some prefix sets.
    pub(super) fn without_defaults(prefix: &RepoPrefix, own: impl Fn(&RepoPrefix) -> Option<Value>) -> Self {
        Self::inherit(Self::default(), prefix, own)
    }

    fn inherit(mut effective: Self, prefix: &RepoPrefix, own: impl Fn(&RepoPrefix) -> Option<Value>) -> Self {
        for above in prefix.with_ancestors() {
            for (key, value) in Self::new(&own(&above).unwrap_or_default()).values {
                if REGION_KEYS.contains(&key.as_str()) {
                    effective.values.retain(|other, _| !REGION_KEYS.contains(&other.as_str()));
                }
                effective.origins.insert(key.clone(), above.clone());
                effective.values.insert(key, value);
            }
        }
        effective.origins.retain(|key, origin| origin != prefix && effective.values.contains_key(key));
        effective
    }

    /// Returns `null` for a key without a value.
    #[must_use]
    pub fn get(&self, key: &str) -> &Value {
        self.values.get(key).unwrap_or(&Value::Null)
    }

    /// The shorter prefix that a value comes from.
    #[must_use]
    pub fn origin(&self, key: &str) -> Option<&RepoPrefix> {
        self.origins.get(key)
    }

    /// A value in one line, for people.
    #[must_use]
    pub fn shown(&self, key: &str) -> String {
        shown(self.get(key))
    }

    /// The items of a list. A text is a list with one item.
    pub(super) fn items(&self, key: &str) -> Vec<&str> {
        match self.get(key) {
            Value::Array(items) => items.iter().filter_map(Value::as_str).collect(),
            value => Vec::from_iter(value.as_str()),
        }
    }
}

fn shown(value: &Value) -> String {
    match value {
        Value::Bool(_) => "(on)".to_owned(),
        Value::Number(number) => number.to_string(),
        Value::String(text) if text.is_empty() => "''".to_owned(),
        // Files are in PEM or JSON.
        Value::String(text) if text.contains('\n') || text.starts_with('{') => {
            format!("(file {:.12})", &*Digest::sha256_of(text.as_bytes()).hex())
        }
        Value::String(text) => text.clone(),
        Value::Array(items) if !items.is_empty() => items.iter().map(shown).collect::<Vec<_>>().join("; "),
        Value::Null | Value::Array(_) => "(none)".to_owned(),
        Value::Object(_) => "(secret)".to_owned(),
    }
}

/// A number, duration, size or point in time. Everything else means that there is no limit.
pub(super) fn amount(text: &str) -> u64 {
    let number = text.parse().ok().or_else(|| parse::milliseconds(text).ok());
    number.or_else(|| parse::size(text).ok()).or_else(|| parse_moment(text)).unwrap_or(u64::MAX)
}

/// The usual spelling of a duration, such as `14d`.
#[must_use]
pub fn duration_text(ms: u64) -> String {
    if ms == 0 { "0s".to_owned() } else { exact::without_spaces(&exact::milliseconds(ms)) }
}

/// The usual spelling of a point in time.
#[must_use]
pub fn moment_text(at_ms: u64) -> String {
    rfc3339(at_ms).replace(".000Z", "Z")
}

/// The shortest exact spelling of a size, such as `2TB`.
#[must_use]
pub fn size_text(bytes: u64) -> String {
    let units = (1..).zip(["kB", "MB", "GB", "TB"]).map(|(power, unit)| (1_000_u64.pow(power), unit));
    let decimal = units
        .filter(|(factor, _)| bytes.is_multiple_of(*factor))
        .map(|(factor, unit)| format!("{}{unit}", bytes / factor));
    decimal.chain([exact::without_spaces(&exact::size(bytes))]).min_by_key(String::len).unwrap_or_default()
}
