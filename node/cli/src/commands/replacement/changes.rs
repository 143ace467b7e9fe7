//! The differences between the options of two versions of a setting. Each pair has the old value first.

use portolan_oci::Digest;
use portolan_registry::{SecretChange, SecretChanges};
use portolan_units::exact;

#[derive(Default)]
pub(crate) struct OptionChanges {
    pub(super) lines: Vec<String>,
    pub(super) warnings: Vec<String>,
    pub(super) has_dropped: bool,
}

impl OptionChanges {
    /// Notes a change. It warns if the option is gone, or if the caller knows that the new value protects less.
    pub(super) fn note(&mut self, flag: &str, values: [impl IntoIterator<Item: ToString>; 2], is_weaker: bool) {
        let [old, new] = values.map(|values| texts(values).join("; "));
        if old != new {
            let [from, to] = [&old, &new].map(|text| if text.is_empty() { "(none)" } else { text.as_str() });
            self.lines.push(format!("{flag}: {from} -> {to}"));
            if new.is_empty() && old != "*" {
                self.has_dropped = true;
                self.warnings.push(format!("{flag} {old} no longer applies"));
            } else if is_weaker {
                self.warnings.push(format!("{flag} may permit more than before: {from} -> {to}"));
            }
        }
    }

    pub(super) fn plain(&mut self, flag: &str, values: [impl IntoIterator<Item: ToString>; 2]) {
        self.note(flag, values, false);
    }

    /// A list that permits only what it has, unless it is empty.
    pub(super) fn limit(&mut self, flag: &str, values: [impl IntoIterator<Item: ToString>; 2]) {
        let [old, new] = values.map(texts);
        let is_wider = !old.is_empty() && !has_all(&old, &new);
        self.note(flag, [old, new], is_wider);
    }

    /// A list of exceptions from a protection.
    pub(super) fn exceptions(&mut self, flag: &str, [old, new]: [&Vec<String>; 2]) {
        self.note(flag, [old, new], !has_all(old, new));
    }

    /// A list whose entries must all hold.
    pub(super) fn conditions(&mut self, flag: &str, values: [impl IntoIterator<Item: ToString>; 2]) {
        let [old, new] = values.map(texts);
        let is_weaker = !has_all(&new, &old);
        self.note(flag, [old, new], is_weaker);
    }

    /// A mode, with the warning for a change that ends a protection.
    pub(super) fn mode(&mut self, name: &str, [old, new]: [&str; 2], warning: Option<&str>) {
        if old != new {
            self.lines.push(format!("{name}: {old} -> {new}"));
            self.warnings.extend(warning.map(str::to_owned));
        }
    }

    /// Shows the content of a file as a digest. Its line breaks do not count, because reports replace them.
    pub(super) fn file(&mut self, flag: &str, contents: [&Option<String>; 2]) {
        let digest = |text: &String| Digest::sha256_of(&Vec::from_iter(text.bytes().filter(u8::is_ascii_graphic)));
        self.plain(flag, contents.map(|text| text.as_ref().map(|text| format!("(file {:.8})", &*digest(text).hex()))));
    }

    pub(super) fn secrets(&mut self, changes: &SecretChanges) {
        for (name, change) in changes {
            let flag = if name == "url" { "--url".to_owned() } else { format!("--{}-file", name.replace('_', "-")) };
            let from = if *change == SecretChange::Added { "(none)" } else { "(secret)" };
            let to = if *change == SecretChange::Removed { "(none)" } else { "(new secret)" };
            // The origin of a URL is no secret.
            if !self.lines.iter().any(|line| line.starts_with(&flag)) {
                self.lines.push(format!("{flag}: {from} -> {to}"));
            }
            if *change == SecretChange::Removed {
                self.warnings.push(format!("{flag} no longer applies; give it again if it is still needed"));
            }
        }
    }

    /// Certificates in PEM, each of which is trusted.
    pub(super) fn trust_store(&mut self, flag: &str, contents: [&Option<String>; 2]) {
        self.file(flag, contents);
        let items = |text: &str| texts(text.replace(|letter: char| !letter.is_ascii_graphic(), "").split("-----"));
        if let [Some(old), Some(new)] = contents
            && !has_all(&items(old), &items(new))
        {
            self.warnings.push(format!("{flag} has a certificate that was not trusted before"));
        }
    }

    pub(super) fn time(&mut self, flag: &str, times_ms: [Option<u64>; 2], is_weaker: bool) {
        self.note(flag, times_ms.map(|ms| ms.map(duration)), is_weaker);
    }
}

pub(super) fn duration(ms: u64) -> String {
    exact::without_spaces(&exact::milliseconds(ms))
}

fn texts(values: impl IntoIterator<Item: ToString>) -> Vec<String> {
    values
        .into_iter()
        .map(|value| value.to_string())
        .map(|text| if text.is_empty() { "''".to_owned() } else { text })
        .collect()
}

fn has_all(list: &[String], entries: &[String]) -> bool {
    entries.iter().all(|entry| list.contains(entry))
}
