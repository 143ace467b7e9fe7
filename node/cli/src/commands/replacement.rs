//! What all commands do that replace a setting as a whole: they print `old -> new`, warn about each protection that
//! ends, and keep omitted options with `--merge`.

use super::settings::comparison::{ReplacedSetting, option_of};
use super::terminal::{print_line, print_warnings};
use crate::cli::{MergeArgs, QueryArgs};
use portolan_process::error::{CommandError, UsageError};
use portolan_registry::protections::{SettingValues, Weakening, weakenings};
use portolan_registry::{SecretChange, SecretChanges};
use portolan_units::text::printable;

pub(super) struct SettingReplacement<T> {
    /// Without `--merge`, the change does not depend on it, so it may be unreadable.
    old: Result<Option<T>, CommandError>,
    merges: bool,
    secrets: SecretChanges,
}

impl<T: ReplacedSetting> SettingReplacement<T> {
    pub(super) fn new(args: &MergeArgs, old: Result<Option<T>, impl Into<CommandError>>) -> Result<Self, CommandError> {
        match old.map_err(Into::into) {
            Err(error) if args.merge => Err(error),
            Ok(Some(old)) if args.merge && !old.is_whole() => {
                Err(CommandError::Usage(UsageError::Merge("this node is too old to report the whole setting")))
            }
            old => {
                if args.merge && matches!(old, Ok(None)) {
                    eprintln!("the setting does not exist yet, so --merge keeps nothing");
                }
                Ok(Self { old, merges: args.merge, secrets: SecretChanges::new() })
            }
        }
    }

    /// Adds what the node has said about the secrets.
    pub(super) fn with_secrets(self, secrets: &SecretChanges) -> Self {
        Self { secrets: secrets.clone(), ..self }
    }

    /// The setting whose options stay.
    pub(super) fn kept(&self) -> Option<&T> {
        self.old.as_ref().ok()?.as_ref().filter(|_| self.merges)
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

    /// The condition that keeps a merge from undoing a concurrent change.
    pub(super) fn etag(&self, revision: impl FnOnce(&T) -> u64) -> Option<String> {
        self.kept().map(|old| format!("\"{}\"", revision(old)))
    }

    /// The same for endpoints at which the revision 0 means that the setting must not exist. Version 0.4 reports no
    /// revision of their settings.
    pub(super) fn etag_or_absent(&self, revision: impl FnOnce(&T) -> Option<u64>) -> Option<String> {
        let revision = self.kept().map_or(self.merges.then_some(0), revision)?;
        Some(format!("\"{revision}\""))
    }

    /// Prints what has changed. With `--json`, standard output has only the response.
    pub(super) fn print(&self, query: &QueryArgs, new: Option<&T>) -> Result<(), CommandError> {
        if let Err(error) = &self.old {
            print_warnings(&[format!("options that were not given may have ended: {error}")]);
        }
        let Ok(Some(old)) = &self.old else { return Ok(()) };
        let Some(new) = new else { return Ok(()) };

        for line in self.changed_options(old, new) {
            if query.json {
                eprintln!("{line}");
            } else {
                print_line(&line)?;
            }
        }

        let weakened = warn_if_weaker(old, new);
        if !old.is_whole() {
            eprintln!("warning: this node is too old to report all options; those not given have ended");
        }
        if weakened.iter().any(|one| one.is_dropped) && !self.merges {
            eprintln!("this command replaces all options; with --merge, it keeps those that you omit");
        }
        Ok(())
    }

    fn changed_options(&self, old: &T, new: &T) -> Vec<String> {
        let [old, new] = T::values([old, new]).map(|values| SettingValues::new(&values));
        let lines = T::KEYS.iter().filter_map(|key| {
            let [before, after] = [&old, &new].map(|values| values.shown(key.name));
            let change = match self.secrets.get(key.name) {
                Some(change) if *change == SecretChange::Added => "(none) -> (new secret)".to_owned(),
                _ if before != after => format!("{before} -> {after}"),
                Some(_) => "(secret) -> (new secret)".to_owned(),
                None => return None,
            };
            Some(printable(&format!("{}: {change}", option_of(key.name))))
        });
        lines.collect()
    }
}

/// Prints a warning about each protection that the new version of a setting weakens, and returns them.
pub(super) fn warn_if_weaker<T: ReplacedSetting>(old: &T, new: &T) -> Vec<Weakening> {
    let [old, new] = T::values([old, new]).map(|values| SettingValues::new(&values));
    let weakened = weakenings(T::KEYS, &old, &new);
    print_warnings(&Vec::from_iter(weakened.iter().map(|one| format!("{} {}", option_of(one.key), one.text))));
    weakened
}
