//! Reads the value of one key, and follows references. No error repeats a secret.

use super::entry::{AmbiguousTime, SettingEntry, stored};
use super::keys::{KeyForm, SettingKey};
use super::spellings;
use crate::commands::certificate_file::read_certificates;
use portolan_config::text_file::read_text_from;
use portolan_registry::protections::check_minutes;
use serde_json::{Value, json};
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use toml::Spanned;
use toml::de::DeValue;

const MAX_BYTES: u64 = 4 << 20;
const REFERENCES: &str = r#"{ env = "NAME" }, { file = "PATH" } or { stored = true }"#;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SecretReading {
    Read,
    Skipped,
}

/// Also of a pipe, which has no size.
pub(super) fn read_limited(path: &Path) -> io::Result<String> {
    let mut source = File::open(path)?.take(MAX_BYTES + 1);
    let text = read_text_from(&mut source);
    if source.limit() == 0 { Err(io::Error::other("the file exceeds the limit of 4 MiB")) } else { text }
}

pub(super) struct ValueReader<'a> {
    /// Relative paths begin here.
    pub(super) folder: &'a Path,
    pub(super) secrets: SecretReading,
}

impl ValueReader<'_> {
    /// Puts a value into an entry. Returns its mistakes, each with its offset in the file.
    pub(super) fn read(
        &self,
        key: &SettingKey,
        value: &Spanned<DeValue<'_>>,
        entry: &mut SettingEntry,
    ) -> Vec<(usize, String)> {
        let (KeyForm::Set(_) | KeyForm::Regions | KeyForm::Rules, Some(items)) = (key.form, value.get_ref().as_array())
        else {
            entry.ambiguous.extend(ambiguous_time(key, value.get_ref()));
            let read = self.single(key, value.get_ref(), entry).map(|read| key.set(entry, read));
            return Vec::from_iter(read.err().map(|reason| (value.span().start, reason)));
        };
        let (mut texts, mut mistakes) = (Vec::new(), Vec::new());
        for item in items {
            entry.ambiguous.extend(ambiguous_time(key, item.get_ref()));
            match text_of(item.get_ref()).and_then(|text| key.spell(&text)) {
                Ok(text) => texts.push(text),
                Err(reason) => mistakes.push((item.span().start, reason)),
            }
        }
        if items.is_empty() && ["regions", "never_outside", "only", "via"].contains(&key.name) {
            mistakes.push((value.span().start, "the list is empty; omit the key to permit all".to_owned()));
        }
        let is_all = matches!(key.form, KeyForm::Regions) && texts == ["all"];
        key.set(entry, if is_all { json!("all") } else { json!(texts) });
        mistakes
    }

    fn single(&self, key: &SettingKey, value: &DeValue<'_>, entry: &mut SettingEntry) -> Result<Value, String> {
        Ok(match key.form {
            KeyForm::Flag => json!(value.as_bool().ok_or("expected true or false")?),
            KeyForm::Number => json!(number_of(value).ok_or("expected a positive number")?),
            KeyForm::Choice(_) | KeyForm::Text(_) => json!(key.spell(&text_of(value)?)?),
            KeyForm::Regions if value.as_str() == Some("all") => json!("all"),
            KeyForm::Set(_) | KeyForm::Regions | KeyForm::Rules => {
                return Err(r#"expected a list, as in ["…"]"#.to_owned());
            }
            KeyForm::Content(spell) => match self.follow(value, SecretReading::Read)? {
                Some(text) if text.contains("PRIVATE KEY") => {
                    return Err("it has a private key; give only public keys and certificates".to_owned());
                }
                Some(text) => json!(spell(&text)?),
                None => stored(),
            },
            KeyForm::Secret if !value.is_table() => {
                return Err(format!("a secret must not be in the file; write {REFERENCES}"));
            }
            KeyForm::Secret => {
                if let Some(text) = self.follow(value, self.secrets)? {
                    entry.secrets.insert(key.name, text.trim_end_matches(['\r', '\n']).to_owned());
                }
                stored()
            }
            KeyForm::SecretUrl => {
                self.read_url(key, value, entry)?;
                stored()
            }
        })
    }

    /// A reference may name the origin of its URL, so that `diff` can compare that without the secret.
    fn read_url(&self, key: &SettingKey, value: &DeValue<'_>, entry: &mut SettingEntry) -> Result<(), String> {
        let mut reference = value.clone();
        if let DeValue::Table(table) = &mut reference
            && let Some(named) = table.remove("origin")
        {
            entry.origin = Some(spellings::origin(&text_of(named.get_ref())?)?);
        }

        let Some(text) = self.follow(&reference, self.secrets)? else { return Ok(()) };
        let url = spellings::address(text.trim())?;
        let origin = spellings::origin(&url)?;
        if let Some(named) = entry.origin.as_ref().filter(|named| **named != origin) {
            return Err(format!("the URL has the origin {origin}, and the file names {named}; correct one of them"));
        }
        entry.origin = Some(origin);
        entry.secrets.insert(key.name, url);
        Ok(())
    }

    /// `None` if the cluster keeps its value, or the reference is skipped.
    fn follow(&self, value: &DeValue<'_>, reading: SecretReading) -> Result<Option<String>, String> {
        if let Some(text) = value.as_str() {
            return Ok(Some(text.to_owned()));
        }
        let only = value.as_table().filter(|table| table.len() == 1).and_then(|table| table.iter().next());
        let (source, text) = match only.map(|(key, value)| (&**key.get_ref(), value.get_ref())) {
            Some(("stored", DeValue::Boolean(true))) => return Ok(None),
            Some(("env" | "file", DeValue::String(_))) if reading == SecretReading::Skipped => return Ok(None),
            Some(("env", DeValue::String(name)))
                if name.chars().all(|letter| letter.is_alphanumeric() || letter == '_') =>
            {
                (format!("the variable {name}"), std::env::var(&**name).unwrap_or_default())
            }
            Some(("file", DeValue::String(name))) => {
                let path = self.folder.join(&**name);
                // A certificate in DER is no text.
                let text = read_limited(&path).or_else(|error| read_certificates(&path).map_err(|_| error));
                (path.display().to_string(), text.map_err(|error| format!("cannot read {}: {error}", path.display()))?)
            }
            _ => return Err(format!("expected {REFERENCES}")),
        };
        if text.trim().is_empty() { Err(format!("{source} is missing or empty")) } else { Ok(Some(text)) }
    }
}

pub(super) fn number_of(value: &DeValue<'_>) -> Option<u32> {
    let digits = value.as_integer()?;
    u32::from_str_radix(digits.as_str(), digits.radix()).ok().filter(|number| *number > 0)
}

pub(super) fn text_of(value: &DeValue<'_>) -> Result<String, String> {
    match value {
        DeValue::String(text) => Ok(text.to_string()),
        DeValue::Datetime(time) => Ok(time.to_string()),
        other => Err(format!("expected a text in quotation marks, and found the type {}", other.type_str())),
    }
}

fn ambiguous_time(key: &SettingKey, value: &DeValue<'_>) -> Option<AmbiguousTime> {
    let text = value.as_str().filter(|_| ["retention", "restore"].contains(&key.name))?;
    let advice = check_minutes(text).err()?;
    Some(AmbiguousTime { key: key.name, value: key.spell(text).ok()?, advice })
}
