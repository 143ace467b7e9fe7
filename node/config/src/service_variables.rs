//! The settings that systemd gives to the node on this machine, besides those in its configuration file. Commands about
//! this node have to know them, but run without them.

use crate::config::PREFIX;
use std::collections::BTreeMap;
use std::fs::{read_dir, read_to_string};
use std::path::Path;

/// Folders of systemd units. A file in an earlier one replaces that in a later one.
pub const UNIT_FOLDERS: [&str; 3] = ["/etc/systemd/system", "/usr/lib/systemd/system", "/lib/systemd/system"];
/// The unit of the package.
pub const UNIT: &str = "portolan.service";
/// File with further variables of the service, which the unit names.
const FILE: &str = "/etc/default/portolan";

/// The settings by the names of their variables. Empty if this machine has no such files, or they are unreadable.
pub fn service_variables() -> BTreeMap<String, String> {
    let mut variables = BTreeMap::new();
    for text in unit_texts(&UNIT_FOLDERS.map(Path::new)) {
        read_unit(&text, &mut variables);
    }
    variables.extend(parse(&read_to_string(FILE).unwrap_or_default()));
    variables
}

/// The unit, and then the files with which `systemctl edit` has changed it, in the order of their names.
fn unit_texts(folders: &[&Path]) -> Vec<String> {
    let mut changes = BTreeMap::new();
    for folder in folders.iter().rev() {
        for entry in read_dir(folder.join(format!("{UNIT}.d"))).into_iter().flatten().flatten() {
            changes.insert(entry.file_name(), entry.path());
        }
    }
    let changes = changes.into_values().filter(|path| path.extension().is_some_and(|extension| extension == "conf"));
    let unit = folders.iter().find_map(|folder| read_to_string(folder.join(UNIT)).ok());
    unit.into_iter().chain(changes.filter_map(|path| read_to_string(path).ok())).collect()
}

/// Adds the settings in the lines `Environment=` of a unit. An empty one removes those before it.
fn read_unit(text: &str, variables: &mut BTreeMap<String, String>) {
    let lines = text.replace("\\\n", " ");
    let assigned = lines.lines().filter_map(|line| line.split_once('='));
    for (_, value) in assigned.filter(|(key, _)| key.trim() == "Environment") {
        let words = words(value);
        if words.is_empty() {
            variables.clear();
        }
        let settings = words.iter().filter_map(|word| word.split_once('='));
        let settings = settings.filter(|(name, _)| name.starts_with(PREFIX));
        variables.extend(settings.map(|(name, value)| (name.to_owned(), value.to_owned())));
    }
}

/// Splits a line of a unit as systemd does: spaces in quotation marks and after a backslash belong to a word.
fn words(line: &str) -> Vec<String> {
    let (mut words, mut word, mut quote) = (Vec::new(), None::<String>, None);
    let mut letters = line.chars();
    while let Some(letter) = letters.next() {
        if letter == '\\' {
            word.get_or_insert_default().extend(letters.next());
        } else if quote == Some(letter) {
            quote = None;
        } else if quote.is_none() && ['"', '\''].contains(&letter) {
            quote = Some(letter);
            word.get_or_insert_default();
        } else if quote.is_none() && letter.is_whitespace() {
            words.extend(word.take());
        } else {
            word.get_or_insert_default().push(letter);
        }
    }
    words.extend(word);
    words
}

/// Reads lines such as `NAME=VALUE` and `NAME='VALUE'`. As for systemd, the last line of a variable counts.
fn parse(text: &str) -> BTreeMap<String, String> {
    let assignments = text.lines().filter_map(|line| line.split_once('='));
    let settings = assignments.map(|(name, value)| (name.trim(), value.trim()));
    settings
        .filter(|(name, _)| name.starts_with(PREFIX))
        .map(|(name, value)| {
            let quoted = ['"', '\''].into_iter().find_map(|quote| value.strip_prefix(quote)?.strip_suffix(quote));
            (name.to_owned(), quoted.unwrap_or(value).to_owned())
        })
        .collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{BTreeMap, parse, read_unit, unit_texts};

    #[test]
    fn only_settings_are_read_and_the_last_line_of_each_counts() {
        let text = "# PORTOLAN_NODE_NAME=no\n#PORTOLAN_NODE_NAME=no\r\nRUST_LOG=info\n\
                    PORTOLAN_NODE_ZONE=a\n PORTOLAN_NODE_ZONE = \"b c\" \r\nPORTOLAN_PEER_SEEDS='[\"a:1\", \"b=c:1\"]'";
        let expected = [("PORTOLAN_NODE_ZONE", "b c"), ("PORTOLAN_PEER_SEEDS", "[\"a:1\", \"b=c:1\"]")];
        let found: Vec<_> = parse(text).into_iter().collect();
        assert_eq!(found, expected.map(|(name, value)| (name.to_owned(), value.to_owned())));
    }

    #[test]
    fn the_variables_of_the_unit_are_read_as_systemd_does() {
        let root = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("usr/portolan.service", "[Service]\nEnvironment=PORTOLAN_NODE_NAME=a PORTOLAN_NODE_ZONE=a HOME=/\n"),
            ("usr/portolan.service.d/1.conf", "[Service]\nEnvironment=PORTOLAN_NODE_ZONE=replaced\n"),
            (
                "etc/portolan.service.d/1.conf",
                "[Service]\nEnvironment = \"PORTOLAN_NODE_ZONE=b c\" \\\n 'PORTOLAN_A_B=\"'\n",
            ),
            ("etc/portolan.service.d/2.conf", "[Service]\nEnvironment=PORTOLAN_PEER_SEEDS=[\\\"a:1\\\"]\n"),
            ("etc/portolan.service.d/3.conf~", "[Service]\nEnvironment=\n"),
        ] {
            let path = root.path().join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        let [etc, usr] = ["etc", "usr"].map(|folder| root.path().join(folder));
        let mut variables = BTreeMap::new();
        for text in unit_texts(&[&etc, &usr]) {
            read_unit(&text, &mut variables);
        }
        let expected = [
            ("PORTOLAN_A_B", "\""),
            ("PORTOLAN_NODE_NAME", "a"),
            ("PORTOLAN_NODE_ZONE", "b c"),
            ("PORTOLAN_PEER_SEEDS", "[\"a:1\"]"),
        ];
        assert_eq!(variables, BTreeMap::from(expected.map(|(name, value)| (name.to_owned(), value.to_owned()))));
        read_unit("Environment=\n", &mut variables);
        assert!(variables.is_empty(), "{variables:?}");
    }
}
