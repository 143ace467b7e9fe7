//! What all commands do that replace a setting as a whole: they print `old -> new`, warn about each protection that
//! ends, and keep omitted options with `--merge`.

mod changes;
mod kinds;

use super::terminal::print_line;
use crate::cli::{MergeArgs, QueryArgs};
use changes::OptionChanges;
use kinds::ReplacedSetting;
use portolan_process::error::{CommandError, UsageError};
use portolan_registry::SecretChanges;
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

    /// The condition that keeps a merge from undoing a concurrent change.
    pub(super) fn etag(&self, revision: impl FnOnce(&T) -> u64) -> Option<String> {
        self.kept().map(|old| format!("\"{}\"", revision(old)))
    }

    /// Prints what has changed. With `--json`, standard output has only the response.
    pub(super) fn print(&self, query: &QueryArgs, new: Option<&T>) -> Result<(), CommandError> {
        let mut changes = OptionChanges::default();
        match (&self.old, new) {
            (Ok(Some(old)), Some(new)) => {
                T::compare([old, new], &mut changes);
                changes.secrets(&self.secrets);
            }
            (Err(error), _) => changes.warnings.push(format!("options that were not given may have ended: {error}")),
            _ => {}
        }
        if matches!(&self.old, Ok(Some(old)) if !old.is_whole()) {
            changes.warnings.push("this node is too old to report all options; those not given have ended".to_owned());
        }
        for line in changes.lines.iter().map(|line| printable(line)) {
            if query.json {
                eprintln!("{line}");
            } else {
                print_line(&line)?;
            }
        }
        for warning in &changes.warnings {
            eprintln!("warning: {}", printable(warning));
        }
        if changes.has_dropped && !self.merges {
            eprintln!("this command replaces all options; with --merge, it keeps those that you omit");
        }
        Ok(())
    }
}
