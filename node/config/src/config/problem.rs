//! The problems of a configuration, with messages that say how to correct them.

use super::variables::variable_of;
use std::fmt::{self, Write as _};

/// Beginning of keys and certificates in PEM files.
const PEM: &str = "-----BEGIN";

/// Source of a setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SettingSource {
    /// A line of the file, from 1.
    Line(usize),
    /// An environment variable.
    Variable(String),
    /// The setting is missing.
    Missing,
}

/// One problem.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigProblem {
    /// Source of the setting.
    pub source: SettingSource,
    /// The key as `table.key`, or a table.
    pub key: String,
    /// The value as written, if there is one.
    pub value: Option<String>,
    /// The reason, or the valid values.
    pub allowed: String,
}

impl fmt::Display for ConfigProblem {
    /// Writes one line, whatever the keys and values contain.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (key, allowed) = (OneLine(&self.key), OneLine(&self.allowed));
        match &self.source {
            SettingSource::Line(line) => write!(f, "line {line}: ")?,
            SettingSource::Variable(name) => write!(f, "{}: ", OneLine(name))?,
            SettingSource::Missing => {}
        }
        match self.shown_value() {
            Some(value) => write!(f, "{key} = {}: {allowed}", OneLine(value)),
            None => write!(f, "{key}: {allowed}"),
        }
    }
}

impl ConfigProblem {
    /// The value as written, without keys and passwords.
    pub fn shown_value(&self) -> Option<&str> {
        self.value.as_deref().map(|value| secret_in(value).unwrap_or(value))
    }

    /// The reason, or the valid values, on one line.
    pub fn message(&self) -> String {
        OneLine(&self.allowed).to_string()
    }
}

/// Describes a text that must not be printed: the content of a PEM file, which may be a private key that was given
/// instead of its path, or a URL with a password. `None` for other texts.
pub(super) fn secret_in(text: &str) -> Option<&'static str> {
    let mut authorities = text.split("://").skip(1).filter_map(|rest| rest.split(['/', '?', '#']).next());
    if text.contains(PEM) {
        Some("(the content of a PEM file)")
    } else if authorities.any(|authority| authority.contains('@')) {
        Some("(a URL with a user name or password)")
    } else {
        None
    }
}

/// A text for the log. Control characters are escaped, because a value of several lines would look like several
/// problems. The content of PEM files is omitted.
struct OneLine<'a>(&'a str);

impl fmt::Display for OneLine<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.contains(PEM) {
            return f.write_str("(the content of a PEM file)");
        }
        self.0.chars().try_for_each(|character| {
            if character.is_control() { write!(f, "{}", character.escape_debug()) } else { f.write_char(character) }
        })
    }
}

/// All problems, in the order of the file. Never empty in an error.
#[derive(Clone, Debug, Default, PartialEq, Eq, thiserror::Error)]
pub struct ConfigProblems(pub Vec<ConfigProblem>);

impl ConfigProblems {
    /// Adds a problem.
    pub fn add(
        &mut self,
        source: SettingSource,
        key: impl Into<String>,
        value: Option<String>,
        allowed: impl Into<String>,
    ) {
        self.0.push(ConfigProblem { source, key: key.into(), value, allowed: allowed.into() });
    }

    /// Sorts the problems: by line in the file, then variables, then missing settings.
    pub(crate) fn in_order(mut self) -> Self {
        self.0.sort_by_key(|problem| match &problem.source {
            SettingSource::Line(line) => (0, *line, String::new()),
            SettingSource::Variable(name) => (1, 0, name.clone()),
            SettingSource::Missing => (2, 0, problem.key.clone()),
        });
        self
    }

    /// Names the variables of missing settings. For a configuration without a file.
    pub(crate) fn name_variables(&mut self) {
        for problem in self.0.iter_mut().filter(|problem| problem.source == SettingSource::Missing) {
            if let Some((table, key)) = problem.key.split_once('.') {
                problem.source = SettingSource::Variable(variable_of(table, key));
            }
        }
    }

    /// Adds a problem about a required setting that is missing.
    pub fn missing(&mut self, key: &str, allowed: &str) {
        self.add(SettingSource::Missing, key, None, format!("is missing; it must be {allowed}"));
    }
}

impl fmt::Display for ConfigProblems {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = self.0.len();
        write!(f, "{count} {} in the configuration:", if count == 1 { "problem" } else { "problems" })?;
        for problem in &self.0 {
            write!(f, "\n  {problem}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{ConfigProblems, SettingSource};

    #[test]
    fn each_problem_is_printed_on_one_line() {
        let mut problems = ConfigProblems::default();
        let name = SettingSource::Variable("PORTOLAN_A\u{1b}".to_owned());
        problems.add(name, "node.x\ny", Some("\"a\r\u{9b}2J\"".to_owned()), "must not be \0");
        problems.missing("node.name", "a name");
        let output = problems.to_string();
        assert_eq!(output.lines().count(), 3, "{output}");
        let want = r#"  PORTOLAN_A\u{1b}: node.x\ny = "a\r\u{9b}2J": must not be \0"#;
        assert_eq!(output.lines().nth(1), Some(want));
    }

    #[test]
    fn a_private_key_given_instead_of_its_path_is_not_printed() {
        let mut problems = ConfigProblems::default();
        let pem = "\"\"\"\n-----BEGIN PRIVATE KEY-----\nsecret\n-----END PRIVATE KEY-----\n\"\"\"";
        let source = SettingSource::Variable("PORTOLAN_PEER_KEY".to_owned());
        problems.add(source, "peer.key", Some(pem.to_owned()), "must be a path");
        let want = "PORTOLAN_PEER_KEY: peer.key = (the content of a PEM file): must be a path";
        assert_eq!(problems.0[0].to_string(), want);
    }

    #[test]
    fn the_password_in_a_url_is_not_printed() {
        for (url, is_shown) in [
            ("https://collector.example.org:4318/@x", true),
            ("https://audit:secret@collector.example.org", false),
            ("https://pa'ss@collector.example.org", false),
        ] {
            let mut problems = ConfigProblems::default();
            problems.add(SettingSource::Line(1), "audit.otlp", Some(format!("\"{url}\"")), "must be another one");
            assert_eq!(problems.0[0].to_string().contains(url), is_shown, "{url}");
        }
    }

    #[test]
    fn missing_settings_of_a_configuration_without_a_file_are_variables() {
        let mut problems = ConfigProblems::default();
        problems.missing("node.data_dir", "a path");
        problems.name_variables();
        let want = "PORTOLAN_NODE_DATA_DIR: node.data_dir: is missing; it must be a path";
        assert_eq!(problems.0[0].to_string(), want);
    }

    #[test]
    fn problems_are_sorted_by_line_then_variable_then_missing_key() {
        let mut problems = ConfigProblems::default();
        problems.missing("b", "there");
        problems.add(SettingSource::Variable("V".to_owned()), "v", None, "no");
        problems.missing("a", "there");
        problems.add(SettingSource::Line(7), "x", None, "no");
        problems.add(SettingSource::Line(3), "y", None, "no");
        let keys: Vec<String> = problems.in_order().0.into_iter().map(|problem| problem.key).collect();
        assert_eq!(keys, ["y", "x", "v", "a", "b"]);
    }
}
