//! Reads the tables of settings from a TOML text and from `PORTOLAN_TABLE_KEY` variables. Each key is parsed
//! separately, so that all problems can be reported together, each with its line.

use super::master_key::CREDENTIALS_DIRECTORY;
use super::nearest::nearest;
use super::problem::{ConfigProblems, SettingSource};
use super::text::{SYNTAX, explain, line_of};
use super::units;
use super::values::{allowed, hint, out_of_range};
use super::variables::{
    HOST_NAME, PREFIX, is_port_number, is_service_link, looks_like_a_setting, no_effect_warning, variable_of,
};
use serde::Deserialize;
use serde::de::{self, DeserializeOwned, Deserializer, Visitor};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use toml::Value;
use toml::de::DeTable;

/// The tables of a configuration, in the order of the documentation.
pub(crate) const TABLES: [&str; 18] = [
    "node",
    "cluster",
    "public",
    "peer",
    "ops",
    "storage",
    "uploads",
    "limits",
    "reads",
    "deletes",
    "replication",
    "routing",
    "auth",
    "audit",
    "scan",
    "upstreams",
    "webhooks",
    "encryption",
];

/// Checks the value of a key, and returns the error of serde.
type ValueCheck = fn(&str, &Value) -> Result<(), String>;

/// A setting that is not parsed yet.
#[derive(Debug)]
struct RawSetting {
    source: SettingSource,
    /// Possible values. A variable may be a plain string or a TOML value, and the type of the key decides.
    candidates: Vec<Value>,
}

impl RawSetting {
    fn written(&self) -> Option<String> {
        self.candidates.first().map(ToString::to_string)
    }
}

/// Settings by table and key, consumed table by table.
#[derive(Debug, Default)]
pub(crate) struct Settings {
    tables: BTreeMap<&'static str, BTreeMap<String, RawSetting>>,
    known: BTreeMap<&'static str, BTreeSet<&'static str>>,
    sources: BTreeMap<String, (SettingSource, Option<String>)>,
    /// Valid values, by `table.key`.
    accepted: BTreeMap<String, Value>,
    /// Whether there are only variables.
    has_no_text: bool,
    /// Name of this machine; empty if the environment lacks it.
    host_name: String,
    /// The folder with the credentials from systemd.
    pub(super) credentials: Option<PathBuf>,
    /// Variables that look like settings, but have no effect.
    ignored: Vec<String>,
    warnings: Vec<String>,
    /// The problems so far.
    pub(crate) problems: ConfigProblems,
}

impl Settings {
    /// Reads the text of the file and the environment. Adds errors to `problems`.
    pub(crate) fn read(text: &str, variables: impl IntoIterator<Item = (String, String)>) -> Self {
        let mut settings = Self { has_no_text: text.trim().is_empty(), ..Self::default() };
        settings.read_text(text);
        let mut variables: Vec<_> = variables.into_iter().collect();
        variables.sort();
        for (name, value) in variables {
            settings.read_variable(&name, &value);
        }
        settings
    }

    fn read_text(&mut self, text: &str) {
        let (document, errors) = DeTable::parse_recoverable(text);
        let mut explained = BTreeSet::new();
        for error in &errors {
            let line = error.span().map(|span| line_of(text, span.start));
            let source = line.map_or(SettingSource::Missing, SettingSource::Line);
            match line.and_then(|line| explain(text, line)) {
                None => self.problems.add(source, SYNTAX, None, error.message()),
                // One wrong character may cause several errors.
                Some(message) if explained.insert((line, message)) => self.problems.add(source, SYNTAX, None, message),
                Some(_) => {}
            }
        }
        if !errors.is_empty() {
            return;
        }
        let values: toml::Table = match toml::from_str(text) {
            Ok(values) => values,
            Err(error) => {
                self.problems.add(SettingSource::Missing, SYNTAX, None, error.message());
                return;
            }
        };
        for (name, table) in document.get_ref() {
            let line = SettingSource::Line(line_of(text, name.span().start));
            let name = name.get_ref().as_ref();
            let Some(known) = TABLES.into_iter().find(|known| *known == name) else {
                if table.get_ref().as_table().is_some() {
                    self.problems.add(line, format!("[{name}]"), None, unknown_name("table", name, TABLES));
                } else {
                    let message = format!("stands outside of any table; the tables are {}", TABLES.join(", "));
                    self.problems.add(line, name, None, message);
                }
                continue;
            };
            let (Some(keys), Some(Value::Table(values))) = (table.get_ref().as_table(), values.get(name)) else {
                self.problems.add(line, name, None, format!("is a table: write [{name}] and its keys below it"));
                continue;
            };
            for key in keys.keys() {
                let source = SettingSource::Line(line_of(text, key.span().start));
                let key: &str = key.get_ref().as_ref();
                if let Some(value) = values.get(key) {
                    let entry = RawSetting { source, candidates: vec![value.clone()] };
                    self.tables.entry(known).or_default().insert(key.to_owned(), entry);
                }
            }
        }
    }

    fn read_variable(&mut self, name: &str, value: &str) {
        if name == CREDENTIALS_DIRECTORY {
            self.credentials = Some(value.into());
        }
        if name == HOST_NAME {
            value.clone_into(&mut self.host_name);
            return;
        }
        if is_service_link(name) && !is_port_number(name, value) {
            return;
        }
        let setting = name.strip_prefix(PREFIX).and_then(|rest| rest.split_once('_'));
        let Some((table, key)) = setting.filter(|_| !is_service_link(name)) else {
            self.ignore(name);
            return;
        };
        let (table, key) = (table.to_lowercase(), key.to_lowercase());
        let source = SettingSource::Variable(name.to_owned());
        let Some(known) = TABLES.into_iter().find(|known| *known == table) else {
            // Other variables with this prefix belong to other commands, but a similar name is probably a typing error.
            if let Some(nearest_table) = nearest(&table, TABLES) {
                let suggestion = variable_of(nearest_table, &key);
                self.problems.add(
                    source,
                    format!("[{table}]"),
                    None,
                    format!("unknown table; did you mean {suggestion}?"),
                );
            } else {
                self.ignore(name);
            }
            return;
        };
        let mut candidates = vec![Value::String(value.to_owned())];
        if let Ok(mut parsed) = toml::from_str::<toml::Table>(&format!("value = {value}")) {
            candidates.extend(parsed.remove("value"));
        }
        self.tables.entry(known).or_default().insert(key, RawSetting { source, candidates });
    }

    fn ignore(&mut self, name: &str) {
        if looks_like_a_setting(name) {
            self.ignored.push(name.to_owned());
        }
    }

    /// Whether the text is not valid TOML, so that its keys are unknown.
    pub(crate) fn is_unreadable(&self) -> bool {
        self.problems.0.iter().any(|problem| problem.key == SYNTAX)
    }

    /// Parses the keys of a table that `T` has, and removes them. Several types may share a table. [`Settings::finish`]
    /// reports the remaining keys.
    pub(crate) fn take<T: DeserializeOwned + Default>(&mut self, table: &'static str) -> T {
        Value::Table(self.take_valid(table, fields_of::<T>(), check_value::<T>)).try_into().unwrap_or_default()
    }

    /// Removes these keys of a table, and returns those with a valid value. It does not depend on the type of the
    /// settings, so that it is compiled only once.
    fn take_valid(&mut self, table: &'static str, fields: &'static [&'static str], check: ValueCheck) -> toml::Table {
        self.known.entry(table).or_default().extend(fields);
        let mut valid = toml::Table::new();
        let entries = self.tables.entry(table).or_default();
        for key in fields {
            let Some(entry) = entries.remove(*key) else { continue };
            let full_key = format!("{table}.{key}");
            self.sources.insert(full_key.clone(), (entry.source.clone(), entry.written()));
            let mut type_error = None;
            let with_unit = entry.candidates.iter().find_map(|candidate| units::parse_with_unit(key, candidate));
            let candidate = entry.candidates.iter().chain(&with_unit).find(|candidate| match check(key, candidate) {
                Ok(()) => true,
                Err(error) => {
                    type_error = Some(error);
                    false
                }
            });
            match (candidate, type_error) {
                (Some(value), _) => {
                    if let Some(range) = out_of_range(table, key, value) {
                        self.problems.add(entry.source.clone(), full_key, entry.written(), range);
                    } else {
                        valid.insert((*key).to_owned(), value.clone());
                        self.accepted.insert(full_key, value.clone());
                    }
                }
                (None, type_error) => {
                    if let Some((position, text, message)) =
                        entry.candidates.last().and_then(|list| invalid_entry(key, list, check))
                    {
                        self.problems.add(entry.source.clone(), format!("{full_key}[{position}]"), Some(text), message);
                        continue;
                    }
                    let mut message = allowed(table, key).or_else(|| units::allowed(key)).map_or_else(
                        || describe_type_error(&type_error.unwrap_or_default()),
                        |values| format!("must be {values}"),
                    );
                    message.extend(entry.candidates.first().and_then(|value| hint(key, value)));
                    self.problems.add(entry.source.clone(), full_key, entry.written(), message);
                }
            }
        }
        valid
    }

    /// Adds a problem about a parsed key, with its source and value if it is set.
    pub(crate) fn add_problem(&mut self, key: &str, allowed: impl Into<String>) {
        let (source, value) = self.sources.get(key).cloned().unwrap_or((SettingSource::Missing, None));
        self.problems.add(source, key, value, allowed);
    }

    /// Adds a problem about a parsed key whose value may be a secret.
    pub(crate) fn add_secret_problem(&mut self, key: &str, message: &str) {
        self.problems.add(self.source_of(key), key, None, message);
    }

    /// Adds a problem about one entry of a list, counted from 1.
    pub(crate) fn add_entry_problem(&mut self, key: &str, position: usize, message: impl Into<String>) {
        self.problems.add(self.source_of(key), format!("{key}[{position}]"), None, message);
    }

    fn source_of(&self, key: &str) -> SettingSource {
        self.sources.get(key).map_or(SettingSource::Missing, |(source, _)| source.clone())
    }

    /// Adds a warning, which does not prevent the start.
    pub(crate) fn warn(&mut self, key: &str, message: &str) {
        self.warnings.push(format!("{key}: {message}"));
    }

    /// All warnings. Call this after all tables are parsed.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let ignored = self.ignored.iter().map(|name| no_effect_warning(name, &self.known));
        self.warnings.iter().cloned().chain(ignored).collect()
    }

    /// The valid keys of each table.
    #[cfg(test)]
    pub(super) const fn known(&self) -> &BTreeMap<&'static str, BTreeSet<&'static str>> {
        &self.known
    }

    /// Name of this machine; empty if the environment lacks it.
    pub(crate) fn host_name(&self) -> &str {
        &self.host_name
    }

    /// The source of a key with a valid value, and the value; `None` if the key is not set.
    pub(super) fn accepted(&self, key: &str) -> Option<(&SettingSource, &Value)> {
        Some((&self.sources.get(key)?.0, self.accepted.get(key)?))
    }

    /// Whether a key has a problem already.
    pub(crate) fn has_problem(&self, key: &str) -> bool {
        self.problems.0.iter().any(|problem| problem.key.split('[').next() == Some(key))
    }

    /// Whether a key is set, even to an invalid value.
    pub(crate) fn is_set(&self, key: &str) -> bool {
        self.sources.contains_key(key)
    }

    /// The keys of these tables that are set.
    pub(crate) fn set_keys(&self, tables: &[&str]) -> BTreeSet<String> {
        let is_wanted = |key: &&String| key.split_once('.').is_some_and(|(table, _)| tables.contains(&table));
        self.sources.keys().filter(is_wanted).cloned().collect()
    }

    /// Adds a problem for each unknown key, and returns all problems in the order of the file.
    pub(crate) fn finish(mut self) -> ConfigProblems {
        for (table, entries) in std::mem::take(&mut self.tables) {
            let known = self.known.get(table).cloned().unwrap_or_default();
            for (key, entry) in entries {
                let allowed = unknown_name("key", &key, known.iter().copied());
                // The value may be the master key.
                let value = entry.written().filter(|_| table != "encryption");
                self.problems.add(entry.source.clone(), format!("{table}.{key}"), value, allowed);
            }
        }
        if self.has_no_text {
            self.problems.name_variables();
        }
        self.problems.in_order()
    }
}

fn unknown_name<'a>(kind: &str, name: &str, known: impl IntoIterator<Item = &'a str> + Clone) -> String {
    if let Some(suggestion) = nearest(name, known.clone()) {
        return format!("unknown {kind}; did you mean {suggestion}?");
    }
    let known: Vec<&str> = known.into_iter().collect();
    if known.is_empty() {
        return format!("unknown {kind}; this table has no keys yet");
    }
    format!("unknown {kind}; known are {}", known.join(", "))
}

/// Checks that `T` accepts this value for this key.
fn check_value<T: DeserializeOwned>(key: &str, value: &Value) -> Result<(), String> {
    let table = toml::Table::from_iter([(key.to_owned(), value.clone())]);
    Value::Table(table).try_into::<T>().map(drop).map_err(|error| error.message().to_owned())
}

/// The first invalid entry of a list of tables: its position from 1, its text, and the error.
fn invalid_entry(key: &str, list: &Value, check: ValueCheck) -> Option<(usize, String, String)> {
    list.as_array()?.iter().enumerate().filter(|(_, entry)| entry.is_table()).find_map(|(index, entry)| {
        let error = check(key, &Value::Array(vec![entry.clone()])).err()?;
        let first_line = error.lines().next().unwrap_or_default().replace('`', "");
        Some((index + 1, entry.to_string(), first_line))
    })
}

/// Converts an error of serde into a description of the valid values.
fn describe_type_error(error: &str) -> String {
    let Some((_, expected)) = error.split_once("expected ") else {
        return error.to_owned();
    };
    match expected.trim() {
        "u8" | "u16" | "u32" | "u64" | "usize" => "must be a whole number that is not negative".to_owned(),
        "i32" | "i64" => "must be a whole number".to_owned(),
        "f32" | "f64" => "must be a number".to_owned(),
        "a boolean" => "must be true or false".to_owned(),
        other => format!("must be {other}"),
    }
}

/// The keys of a settings struct. They come from its `Deserialize` implementation, so that there is no second list.
pub(super) fn fields_of<T: DeserializeOwned>() -> &'static [&'static str] {
    struct Probe<'a>(&'a mut &'static [&'static str]);

    impl<'de> Deserializer<'de> for Probe<'_> {
        type Error = de::value::Error;

        fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Self::Error> {
            Err(de::Error::custom("only structs have keys"))
        }

        fn deserialize_struct<V: Visitor<'de>>(
            self,
            _: &'static str,
            fields: &'static [&'static str],
            _: V,
        ) -> Result<V::Value, Self::Error> {
            *self.0 = fields;
            Err(de::Error::custom("the keys are known now"))
        }

        serde::forward_to_deserialize_any! {
            bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option unit
            unit_struct newtype_struct seq tuple tuple_struct map enum identifier ignored_any
        }
    }

    let mut fields: &'static [&'static str] = &[];
    // This always fails, because the probe has no values. It only records the requested fields.
    let _: Result<T, _> = T::deserialize(Probe(&mut fields));
    fields
}

/// Settings of a table that has no keys yet.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct EmptyTable {}
