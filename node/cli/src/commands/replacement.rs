//! What all commands do that change a stored setting: they keep the omitted options unless `--replace` is given, undo no
//! concurrent change, print `old -> new`, and warn about each protection that ends.

use super::settings::comparison::{ReplacedSetting, option_of};
use super::terminal::{print_line, print_warnings};
use crate::cli::{MergeArgs, QueryArgs};
use crate::client::{ClientError, ReportResponse};
use crate::endpoint_request::EndpointRequest;
use portolan_process::error::{CommandError, UsageError};
use portolan_registry::protections::{SettingValues, weakenings};
use portolan_registry::{SecretChange, SecretChanges};
use portolan_units::text::printable;
use serde_json::Value;
use std::io;

/// Number of characters after which a printed value is cut. The list of an import may have thousands of lines.
const SHOWN_CHARACTERS: usize = 1_000;

pub(super) struct SettingReplacement<T> {
    /// `None` if the setting does not exist yet.
    old: Option<T>,
    replaces: bool,
    secrets: SecretChanges,
}

impl<T> SettingReplacement<T> {
    pub(super) fn new(args: &MergeArgs, old: Option<T>) -> Self {
        Self { old, replaces: args.replace, secrets: SecretChanges::new() }
    }

    /// Adds what the node has said about the secrets.
    pub(super) fn with_secrets(self, secrets: &SecretChanges) -> Self {
        Self { secrets: secrets.clone(), ..self }
    }

    /// The setting before the change, even with `--replace`.
    pub(super) const fn stored(&self) -> Option<&T> {
        self.old.as_ref()
    }

    /// The setting whose options stay.
    pub(super) fn kept(&self) -> Option<&T> {
        self.stored().filter(|_| !self.replaces)
    }

    /// The value of an option, or else the one that stays.
    pub(super) fn value<V>(&self, given: Option<V>, old: impl FnOnce(&T) -> Option<V>) -> Option<V> {
        given.or_else(|| old(self.kept()?))
    }

    /// The same for a repeatable option.
    pub(super) fn list<V: Clone>(&self, given: &[V], old: impl FnOnce(&T) -> Vec<V>) -> Vec<V> {
        self.kept().filter(|_| given.is_empty()).map_or_else(|| given.to_vec(), old)
    }

    /// The same for a flag, which a second flag turns off.
    pub(super) fn flag(&self, is_on: bool, is_off: bool, old: impl FnOnce(&T) -> bool) -> bool {
        is_on || !is_off && self.kept().is_some_and(old)
    }

    /// The same for an endpoint that keeps an omitted field itself, and resets an empty one.
    pub(super) fn field<V: Default>(&self, given: Option<V>) -> Option<V> {
        given.or_else(|| self.replaces.then(V::default))
    }

    /// The condition that keeps a command from undoing a concurrent change. The revision 0 means that the setting must
    /// not exist.
    pub(super) fn etag_or_absent(&self, revision: impl FnOnce(&T) -> Option<u64>) -> Option<String> {
        let revision = self.stored().map_or(Some(0), revision)?;
        Some(format!("\"{revision}\""))
    }

    /// Sends the change of a gate, a signer or the scan settings with that condition. Below level 6, these endpoints
    /// refuse the revision 0 even if the setting is absent. `current` reads the setting again to recognize that case.
    pub(super) async fn send<'a, R: 'a>(
        &self,
        revision: impl FnOnce(&T) -> u64,
        request: impl Fn() -> EndpointRequest<'a, R>,
        current: impl Future<Output = Result<Option<T>, ClientError>>,
    ) -> Result<ReportResponse<R>, ClientError> {
        let result = request().if_match(self.etag_or_absent(|old| Some(revision(old)))).await;

        let is_refused = matches!(result, Err(ClientError::Refused { status: 412, .. }));
        if is_refused && self.old.is_none() && current.await?.is_none() { request().await } else { result }
    }
}

impl<T: ReplacedSetting> SettingReplacement<T> {
    /// Prints what has changed. With `--json`, standard output has only the response.
    pub(super) fn print(&self, query: &QueryArgs, new: Option<&T>) -> Result<(), CommandError> {
        let Some((old, new)) = self.stored().zip(new) else { return Ok(()) };

        let [before, after] = T::values([old, new]).map(|values| SettingValues::new(&values));
        for key in T::KEYS {
            let option = option_of(key.name);
            let [before, after] = [&before, &after].map(|values| values.shown(key.name));
            match self.secrets.get(key.name) {
                Some(change) if *change == SecretChange::Added => {
                    print_change(query, &option, "(none)", "(new secret)")?;
                }
                Some(_) if before == after => print_change(query, &option, "(secret)", "(new secret)")?,
                _ => print_change(query, &option, &before, &after)?,
            }
        }

        warn_if_weaker(old, new);
        Ok(())
    }
}

/// The error about a setting that lacks these options.
pub(super) const fn incomplete(options: &'static str) -> CommandError {
    CommandError::Usage(UsageError::IncompleteSetting(options))
}

/// Prints the changes of a setting that no settings file has. Both objects have the same labels as their keys.
pub(super) fn print_changes(query: &QueryArgs, old: &Value, new: &Value) -> io::Result<()> {
    let [before, after] = [old, new].map(SettingValues::new);
    for label in new.as_object().into_iter().flat_map(|fields| fields.keys()) {
        print_change(query, label, &before.shown(label), &after.shown(label))?;
    }
    Ok(())
}

fn print_change(query: &QueryArgs, label: &str, before: &str, after: &str) -> io::Result<()> {
    if before == after {
        return Ok(());
    }

    let [before, after] = [before, after].map(|value| {
        let rest = if value.chars().count() > SHOWN_CHARACTERS { "…" } else { "" };
        format!("{value:.SHOWN_CHARACTERS$}{rest}")
    });
    let line = printable(&format!("{label}: {before} -> {after}"));
    if query.json {
        eprintln!("{line}");
        return Ok(());
    }
    print_line(&line)
}

/// Prints a warning about each protection that the new version of a setting weakens.
pub(super) fn warn_if_weaker<T: ReplacedSetting>(old: &T, new: &T) {
    let [old, new] = T::values([old, new]).map(|values| SettingValues::new(&values));
    let weakened = weakenings(T::KEYS, &old, &new);
    print_warnings(&Vec::from_iter(weakened.iter().map(|one| format!("{} {}", option_of(one.key), one.text))));
}
