//! Reads the file into entries, and collects all its mistakes with their lines.

use super::entry::{SettingEntries, SettingEntry, SettingKind, SettingName};
use super::values::{SecretReading, ValueReader, number_of, read_limited, text_of};
use crate::cli::{downstream_name, principal, principal_or_everybody, repo_prefix};
use portolan_config::config::nearest;
use portolan_process::error::{CommandError, UsageError};
use portolan_registry::{RepoPrefix, Role};
use portolan_units::text::printable;
use std::collections::BTreeSet;
use std::fmt::Display;
use std::path::Path;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

const TOP_KEYS: [&str; 9] =
    ["version", "cluster", "unmanaged", "delegated", "access", "providers", "robots", "groups", "prefixes"];
const PREFIX_TABLES: [&str; 6] = ["roles", "signers", "upstream", "downstreams", "gate", "webhooks"];
const MAX_PROBLEMS: usize = 10_000;
const MAX_NAME_CHARS: usize = 128;

type TomlValue<'t> = Spanned<DeValue<'t>>;

/// Ordered by their lines. The line 0 stands for the whole file.
#[derive(Clone, Default)]
pub(super) struct FileProblems(BTreeSet<(usize, String)>);

impl FileProblems {
    pub(super) fn add(&mut self, line: usize, text: impl Display) {
        if !self.is_full() {
            self.0.insert((line, printable(&format!("{:.600}", text.to_string()))));
        }
    }

    /// Adds a problem of a key, or of its entry if the file does not have the key.
    pub(super) fn add_at(&mut self, name: &SettingName, entry: &SettingEntry, key: &str, text: impl Display) {
        match entry.lines.get(key) {
            Some(line) => self.add(*line, format_args!("{name}.{key}: {text}")),
            None => self.add(entry.line, format_args!("{name}: {text}")),
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.0.len() >= MAX_PROBLEMS
    }

    pub(super) fn check(&self, file: &Path) -> Result<(), CommandError> {
        let describe =
            |(line, text): &(usize, String)| if *line == 0 { text.clone() } else { format!("line {line}: {text}") };
        let mut problems: Vec<String> = self.0.iter().map(describe).collect();
        problems.extend(self.is_full().then(|| "further mistakes are not listed".to_owned()));
        if problems.is_empty() {
            Ok(())
        } else {
            Err(CommandError::Usage(UsageError::SettingsFile { file: file.to_owned(), problems }))
        }
    }
}

/// Names the nearest of the known words, or else the first ones.
pub(super) fn unknown<'a>(what: &str, word: &str, known: impl Iterator<Item = &'a str> + Clone) -> String {
    let word = format!("{word:.MAX_NAME_CHARS$}");
    match nearest(&word, known.clone().take(200)) {
        Some(near) => format!("unknown {what} {word:?}; did you mean {near:?}?"),
        None if known.clone().next().is_none() => format!("unknown {what} {word:?}"),
        None => format!("unknown {what} {word:?}; known: {}", known.take(20).collect::<Vec<_>>().join(", ")),
    }
}

/// The key `cluster`: the ids of the clusters that the file is for.
pub(super) struct NamedClusters {
    pub(super) ids: BTreeSet<String>,
    pub(super) line: usize,
}

#[derive(Default)]
pub(super) struct SettingsDocument {
    /// `None`: the file is for any cluster.
    pub(super) clusters: Option<NamedClusters>,
    pub(super) entries: SettingEntries,
    pub(super) unmanaged: BTreeSet<RepoPrefix>,
    pub(super) delegated: BTreeSet<RepoPrefix>,
    /// The lists of roles in the file, also the empty ones.
    pub(super) role_lists: BTreeSet<(SettingKind, RepoPrefix)>,
    pub(super) problems: FileProblems,
}

impl SettingsDocument {
    pub(super) fn read(path: &Path, secrets: SecretReading) -> Result<Self, CommandError> {
        let text = read_limited(path).map_err(|error| {
            CommandError::Usage(UsageError::SettingsFile { file: path.to_owned(), problems: vec![error.to_string()] })
        })?;
        Ok(Self::parse(&text, ValueReader { folder: path.parent().unwrap_or(path), secrets }))
    }

    pub(super) fn parse(text: &str, values: ValueReader<'_>) -> Self {
        let (top, errors) = DeTable::parse_recoverable(text);
        let line_ends = text.match_indices('\n').map(|(at, _)| at).collect();
        let mut reader = DocumentReader { values, line_ends, broken: BTreeSet::new(), document: Self::default() };
        for error in errors {
            // The whole error would quote its line.
            let line = reader.line(error.span().unwrap_or_default().start);
            reader.report(line, format_args!("invalid TOML: {}", error.message()));
            reader.broken.insert(line);
        }
        reader.top(&Spanned::new(0..0, DeValue::Table(top.into_inner())));
        reader.document
    }
}

/// A key of a table.
struct TomlField<'v, 't> {
    key: &'v str,
    line: usize,
    value: &'v TomlValue<'t>,
}

struct DocumentReader<'a> {
    values: ValueReader<'a>,
    line_ends: Vec<usize>,
    /// Lines with invalid syntax. What the parser has made of them means nothing.
    broken: BTreeSet<usize>,
    document: SettingsDocument,
}

impl DocumentReader<'_> {
    fn line(&self, offset: usize) -> usize {
        1 + self.line_ends.partition_point(|end| *end < offset)
    }

    fn report(&mut self, line: usize, text: impl Display) {
        if !self.broken.contains(&line) {
            self.document.problems.add(line, text);
        }
    }

    fn valid<T>(&mut self, line: usize, place: impl Display, result: Result<T, String>) -> Option<T> {
        result.map_err(|reason| self.report(line, format_args!("{place}: {reason}"))).ok()
    }

    /// The fields of a table. Without `known` keys, these are names.
    fn fields<'v, 't>(&mut self, table: &TomlField<'v, 't>, known: &[&str]) -> Vec<TomlField<'v, 't>> {
        let (found, mut fields) =
            (table.value.get_ref().as_table().ok_or_else(|| "expected a table".to_owned()), Vec::new());
        for (key, value) in self.valid(table.line, table.key, found).into_iter().flatten() {
            let field = TomlField { key: key.get_ref(), line: self.line(key.span().start), value };
            if known.is_empty() || known.contains(&field.key) {
                fields.push(field);
            } else if !self.document.problems.is_full() {
                let is_nested = known.contains(&"roles") && value.get_ref().is_table();
                let advice =
                    if is_nested { r#" (a prefix with / or . needs quotation marks: prefixes."a/b")"# } else { "" };
                self.report(field.line, unknown("key", field.key, known.iter().copied()) + advice);
            }
        }
        fields
    }

    fn items<'v, 't>(&mut self, list: &TomlField<'v, 't>) -> Vec<TomlField<'v, 't>> {
        let found = list.value.get_ref().as_array().ok_or_else(|| r#"expected a list, as in ["…"]"#.to_owned());
        let items = self.valid(list.line, list.key, found).into_iter().flatten();
        items.map(|value| TomlField { key: list.key, line: self.line(value.span().start), value }).collect()
    }

    fn top(&mut self, value: &TomlValue<'_>) {
        // Otherwise an empty file with `--prune` would remove everything.
        if value.get_ref().get("version").is_none() {
            self.report(1, "the file has to begin with `version = 1`");
        }
        let all = RepoPrefix::default();
        for field in self.fields(&TomlField { key: "", line: 1, value }, &TOP_KEYS) {
            match field.key {
                "version" if number_of(field.value.get_ref()) == Some(1) => {}
                "version" => self.report(field.line, "version: expected the number 1, without quotation marks"),
                "cluster" => self.document.clusters = Some(self.clusters(&field)),
                "unmanaged" => self.document.unmanaged = self.prefix_list(&field),
                "delegated" => self.document.delegated = self.prefix_list(&field),
                "access" => drop(self.entry(SettingKind::Access.named(""), &field, &[])),
                "providers" => self.named(SettingKind::Provider, &all, &field),
                "robots" => self.named(SettingKind::Robot, &all, &field),
                "groups" => self.named(SettingKind::Group, &all, &field),
                _ => self.fields(&field, &[]).iter().for_each(|prefix| self.prefix(prefix)),
            }
        }
    }

    /// Reads one id, or a list of them.
    fn clusters(&mut self, field: &TomlField<'_, '_>) -> NamedClusters {
        let values = match field.value.get_ref().as_array() {
            Some(items) => Vec::from_iter(items.iter()),
            None => vec![field.value],
        };
        let ids = values.into_iter().filter_map(|value| self.valid(field.line, field.key, text_of(value.get_ref())));
        NamedClusters { ids: ids.collect(), line: field.line }
    }

    fn prefix_list(&mut self, list: &TomlField<'_, '_>) -> BTreeSet<RepoPrefix> {
        let mut prefixes = BTreeSet::new();
        for item in self.items(list) {
            let prefix = text_of(item.value.get_ref()).and_then(|text| repo_prefix(&text));
            prefixes.extend(self.valid(item.line, item.key, prefix));
        }
        prefixes
    }

    fn named(&mut self, kind: SettingKind, prefix: &RepoPrefix, table: &TomlField<'_, '_>) {
        for field in self.fields(table, &[]) {
            let name = kind.at(prefix, field.key);
            // The dry runs of the others check their names.
            if kind <= SettingKind::Group {
                self.valid(field.line, &name, principal(field.key));
            } else if kind == SettingKind::Downstream {
                self.valid(field.line, &name, downstream_name(field.key));
            }
            self.entry(name, &field, &[]);
        }
    }

    fn prefix(&mut self, table: &TomlField<'_, '_>) {
        let Some(prefix) = self.valid(table.line, "prefixes", repo_prefix(table.key)) else { return };
        for field in self.entry(SettingKind::Prefix.at(&prefix, ""), table, &PREFIX_TABLES) {
            match field.key {
                "signers" => self.named(SettingKind::Signer, &prefix, &field),
                "webhooks" => self.named(SettingKind::Webhook, &prefix, &field),
                "downstreams" => self.named(SettingKind::Downstream, &prefix, &field),
                "gate" => drop(self.entry(SettingKind::Gate.at(&prefix, ""), &field, &[])),
                "upstream" => {
                    for import in self.entry(SettingKind::Upstream.at(&prefix, ""), &field, &["import"]) {
                        self.entry(SettingKind::Import.at(&prefix, ""), &import, &[]);
                    }
                }
                _ => self.roles(&prefix, &field),
            }
        }
    }

    fn roles(&mut self, prefix: &RepoPrefix, table: &TomlField<'_, '_>) {
        for list in self.fields(table, &Role::ALL.map(Role::name)) {
            let Ok(kind) = list.key.parse().map(SettingKind::Role) else { continue };
            self.document.role_lists.insert((kind, prefix.clone()));
            for item in self.items(&list) {
                let Some(text) = item.value.get_ref().as_str() else {
                    self.entry(kind.at(prefix, ""), &item, &[]);
                    continue;
                };
                let name = kind.at(prefix, text);
                if self.valid(item.line, &name, principal_or_everybody(text)).is_some() {
                    self.insert(name, SettingEntry { line: item.line, ..SettingEntry::default() });
                }
            }
        }
    }

    /// Reads an entry. Returns its fields with the names of `tables`, which are entries themselves.
    fn entry<'v, 't>(
        &mut self,
        mut name: SettingName,
        table: &TomlField<'v, 't>,
        tables: &[&str],
    ) -> Vec<TomlField<'v, 't>> {
        let known: Vec<&str> = name.kind.keys().iter().map(|key| key.name).chain(tables.iter().copied()).collect();
        let (mut fields, mut entry) =
            (self.fields(table, &known), SettingEntry { line: table.line, ..SettingEntry::default() });
        let mut given = Vec::new();
        for key in name.kind.keys() {
            let Some(field) = fields.iter().find(|field| field.key == key.name) else { continue };
            entry.lines.insert(key.name, field.line);
            let mistakes = self.values.read(key, field.value, &mut entry);
            given.extend((entry.has(key.name) || !mistakes.is_empty()).then_some(key.name));
            for (offset, reason) in mistakes {
                self.report(self.line(offset), format_args!("{name}.{}: {reason}", key.name));
            }
        }
        self.check_combination(&name, &entry, &given);
        entry.is_unchecked = entry.values.remove("unchecked").is_some();
        name.name = entry.text("name").unwrap_or(name.name);
        entry.values.remove("name");
        if name.kind != SettingKind::Prefix || !given.is_empty() {
            self.insert(name, entry);
        }
        fields.retain(|field| tables.contains(&field.key));
        fields
    }

    fn check_combination(&mut self, name: &SettingName, entry: &SettingEntry, given: &[&str]) {
        let required = name.kind.required();
        if !required.is_empty() && !required.iter().any(|key| given.contains(key)) {
            self.report(entry.line, format_args!("{name}: give {}", required.join(" or ")));
        }
        for key in name.kind.keys().iter().filter(|key| given.contains(&key.name)) {
            let missing =
                key.needed.iter().filter(|other| !given.contains(other)).map(|other| format!("also give {other}"));
            let surplus = key
                .excluded
                .iter()
                .filter(|other| given.contains(other))
                .map(|other| format!("give either this or {other}"));
            missing.chain(surplus).for_each(|text| self.document.problems.add_at(name, entry, key.name, text));
        }
    }

    fn insert(&mut self, name: SettingName, entry: SettingEntry) {
        match self.document.entries.get(&name).map(|other| other.line) {
            Some(other) => self.report(entry.line, format_args!("{name}: line {other} has the same entry")),
            None => drop(self.document.entries.insert(name, entry)),
        }
    }
}
