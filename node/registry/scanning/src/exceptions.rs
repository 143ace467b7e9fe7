//! Vulnerabilities that gates tolerate for a while. They apply when a report is read, so they need no scan.

use crate::report::{ExceptionReport, ExceptionRequest, ExceptionsReport};
use portolan_meta::command::Command;
use portolan_meta::level::SCANNING;
use portolan_meta::limits::SCAN_EXCEPTIONS;
use portolan_meta::outcome::{Outcome, Refusal};
use portolan_meta::policy::RepoPrefix;
use portolan_meta::scan::{self, DAY_MS, ExceptionName, ExceptionRow, ScanCommand};
use portolan_meta::view::{View, ViewError};
use portolan_oci::RepoName;
use portolan_registry_base::error::{RegistryError, ScanError};
use portolan_registry_base::state::{Staleness, StateServices, refused};
use portolan_units::time::rfc3339;
use std::fmt::Display;

const MAX_REASON_BYTES: usize = 512;
const MAX_ID_BYTES: usize = 128;
/// Time for which an ended exception is still listed.
const KEPT_MS: u64 = 30 * DAY_MS;

/// How a client wants a change to be made.
pub struct ScanEdit {
    pub by: String,
    /// The revision that the change must replace.
    pub expected: Option<u64>,
    pub is_dry_run: bool,
}

pub(crate) fn invalid(reason: impl Display) -> RegistryError {
    ScanError::Invalid(reason.to_string()).into()
}

/// Returns false if the state has changed since the command was planned.
pub(crate) async fn propose(state: &StateServices, command: ScanCommand) -> Result<bool, RegistryError> {
    match state.writer.propose(Command::Scan(Box::new(command))).await? {
        Outcome::Refused(Refusal::ScanOutdated) => Ok(false),
        Outcome::Refused(refusal) => Err(refused(refusal)),
        _ => Ok(true),
    }
}

/// Proposes the change of a client.
pub(crate) async fn commit(state: &StateServices, command: ScanCommand, edit: &ScanEdit) -> Result<(), RegistryError> {
    if edit.is_dry_run || propose(state, command).await? { Ok(()) } else { Err(ScanError::SettingsChanged.into()) }
}

/// Returns the exception that covers a vulnerability in a repository now, under any of its ids, from the first of these
/// prefixes with one.
pub(crate) fn covering(
    view: &dyn View,
    (prefixes, repo): (&[RepoPrefix], &RepoName),
    ids: &[&str],
    now_ms: u64,
) -> Result<Option<ExceptionRow>, ViewError> {
    for (prefix, id) in prefixes.iter().flat_map(|prefix| ids.iter().map(move |id| (prefix, id))) {
        let rows = scan::exceptions_of(view, prefix, id)?.into_iter();
        let found = rows.filter(|row| row.until_ms > now_ms && row.name.only.covers(repo));
        if let Some(row) = found.max_by_key(|row| row.until_ms) {
            return Ok(Some(row));
        }
    }
    Ok(None)
}

pub(crate) fn check_id(id: &str) -> Result<(), RegistryError> {
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.:".contains(&byte);
    if (1..=MAX_ID_BYTES).contains(&id.len()) && id.bytes().all(is_valid) {
        return Ok(());
    }
    Err(invalid(format_args!("invalid id \"{id:.MAX_ID_BYTES$}\"; give one vulnerability, such as CVE-2021-44228")))
}

pub struct ScanExceptions {
    pub(crate) state: StateServices,
}

impl ScanExceptions {
    /// Lists the exceptions that cover the selected prefixes.
    ///
    /// # Errors
    /// `View`, or `NotConfirmed`.
    pub async fn list(
        &self,
        is_listed: &(dyn Fn(&RepoPrefix) -> bool + Sync),
    ) -> Result<(ExceptionsReport, Option<Staleness>), RegistryError> {
        let stale = self.state.reader.confirm().await?;
        let listed = self.all().await?.into_iter().filter(|row| is_listed(&row.name.only));
        Ok((ExceptionsReport { exceptions: listed.map(|row| self.describe(row)).collect() }, stale))
    }

    /// Creates or replaces an exception.
    ///
    /// # Errors
    /// `Scan`, `TooMany`, `LevelTooLow`, or a missing quorum.
    pub async fn set(
        &self,
        name: ExceptionName,
        ExceptionRequest { for_ms, reason }: ExceptionRequest,
        edit: ScanEdit,
    ) -> Result<ExceptionReport, RegistryError> {
        check_id(&name.id)?;
        if !name.prefix.contains(&name.only) {
            return Err(invalid(format_args!("\"{}\" is not below the prefix \"{}\"", name.only, name.prefix)));
        }
        if !(1_000..=365 * DAY_MS).contains(&for_ms) {
            return Err(invalid(format_args!("an exception lasts from 1 second to 365 days, not {for_ms} ms")));
        }
        if reason.trim().is_empty() || reason.len() > MAX_REASON_BYTES {
            return Err(invalid(format_args!("give a reason in one line of up to {MAX_REASON_BYTES} bytes")));
        }
        self.state.reader.at_level(SCANNING, "exceptions").await?;
        let until_ms = self.state.reader.now_ms() + for_ms;
        let row = ExceptionRow { name: name.clone(), until_ms, reason, by: edit.by.clone(), revision: 0 };
        let command = ScanCommand::SetException { name: name.clone(), row: Some(row.clone()), expected: edit.expected };
        commit(&self.state, command, &edit).await?;
        Ok(self.describe(self.state.reader.local().read(|view| scan::exception(view, &name))?.unwrap_or(row)))
    }

    /// Removes an exception, and returns it as it was.
    ///
    /// # Errors
    /// `Scan`, `LevelTooLow`, or a missing quorum.
    pub async fn remove(&self, name: ExceptionName, edit: ScanEdit) -> Result<ExceptionReport, RegistryError> {
        check_id(&name.id)?;
        let state = self.state.reader.at_level(SCANNING, "exceptions").await?;
        let Some(row) = state.read(|view| scan::exception(view, &name))? else {
            let reason = format!("there is no exception {name}; see `portolan scan exception ls`");
            return Err(ScanError::Unknown(reason).into());
        };
        commit(&self.state, ScanCommand::SetException { name, row: None, expected: edit.expected }, &edit).await?;
        Ok(self.describe(row))
    }

    pub(crate) async fn remove_old(&self) -> Result<(), RegistryError> {
        for ExceptionRow { name, until_ms, revision, .. } in self.all().await? {
            if until_ms + KEPT_MS <= self.state.reader.now_ms() {
                propose(&self.state, ScanCommand::SetException { name, row: None, expected: Some(revision) }).await?;
            }
        }
        Ok(())
    }

    async fn all(&self) -> Result<Vec<ExceptionRow>, RegistryError> {
        let state = self.state.reader.local();
        Ok(self.state.long_reads.run(move || state.read(|view| scan::exceptions(view, SCAN_EXCEPTIONS))).await??)
    }

    fn describe(&self, ExceptionRow { name, until_ms, reason, by, revision }: ExceptionRow) -> ExceptionReport {
        ExceptionReport {
            only: (name.only != name.prefix).then(|| name.only.to_string()),
            prefix: name.prefix.to_string(),
            id: name.id,
            until: rfc3339(until_ms),
            ended: until_ms <= self.state.reader.now_ms(),
            reason,
            by,
            revision,
        }
    }
}
