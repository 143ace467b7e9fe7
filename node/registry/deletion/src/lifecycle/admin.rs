//! Reads and changes the lifecycle settings of prefixes. `verdicts`: what the rules delete; `freed`: the size of that;
//! `surprises`: warnings about rules that may not do what their author means.

mod freed;
mod surprises;
mod verdicts;

use super::report::{
    LifecycleChange, LifecycleOrigin, LifecyclePrefixes, LifecycleReport, LifecycleSettings, RetentionReport,
};
use super::rules::{invalid, parse_immutable, parse_rule, rule_text};
use portolan_meta::command::{Command, DeletionCommand};
use portolan_meta::level::{DELETION, GUARDED_PROTECTIONS, SETTINGS_FILES, level};
use portolan_meta::lifecycle::{Lifecycle, Lifecycles};
use portolan_meta::limits::{LIFECYCLE_MS, RETENTION_RULES};
use portolan_meta::outcome::Outcome;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::row::{LifecycleRow, RetentionRule};
use portolan_meta::view::{View, ViewError};
use portolan_registry_base::error::{DeletionError, RegistryError};
use portolan_registry_base::protections::{
    EndedProtection, check_minutes, ended_protections, expired_immutable_tags, prefix_warnings,
};
use portolan_registry_base::state::{ChangeFence, LongReads, StateReader, StateServices, StateWriter, refused};
use std::collections::BTreeMap;
use std::sync::Arc;
use verdicts::report_where;
pub(crate) use verdicts::{repo_retention, tags_retention};

/// Lifecycle settings of prefixes.
pub struct LifecycleAdmin {
    reader: Arc<StateReader>,
    long_reads: Arc<LongReads>,
    writer: StateWriter,
    fence: ChangeFence,
}

/// The effect of new settings.
struct SettingsPreview {
    before: LifecycleRow,
    inherited: BTreeMap<String, LifecycleSettings>,
    ended_protections: Vec<EndedProtection>,
    expires_immutable: bool,
    plan: Option<RetentionReport>,
    warnings: Vec<String>,
}

impl LifecycleAdmin {
    pub fn new(state: &StateServices) -> Self {
        let StateServices { reader, long_reads, writer, fence, .. } = state;
        Self {
            reader: Arc::clone(reader),
            long_reads: Arc::clone(long_reads),
            writer: writer.clone(),
            fence: fence.clone(),
        }
    }

    /// Returns the settings of a prefix. The leader always confirms them, because a client changes some settings by
    /// replacing all.
    ///
    /// # Errors
    /// `NotConfirmed`.
    pub async fn settings(&self, prefix: &RepoPrefix) -> Result<LifecycleReport, RegistryError> {
        let lifecycles = self.reader.linearizable().await?.read(|view| Lifecycles::around(view, prefix))?;
        let Lifecycle { retention, immutable, restore_ms, quota } = lifecycles.below(prefix);
        let quota_bytes = quota.map(|(_, bytes)| bytes);
        let effective =
            LifecycleRow { retention: Some(retention), immutable, quota_bytes, restore_ms: Some(restore_ms) };
        Ok(LifecycleReport {
            prefix: prefix.clone(),
            settings: shown_settings(&own_row(&lifecycles, prefix)),
            effective: shown_settings(&effective),
            from: origin(&lifecycles, prefix),
        })
    }

    /// The own settings of a prefix, and of all below it. With `readable`, only those that concern these prefixes.
    ///
    /// Without `readable`, the call needs a finished upgrade. Clients learn from that whether all nodes know dry runs.
    ///
    /// # Errors
    /// `LevelTooLow`, `View`, or a missing quorum.
    pub async fn prefixes(
        &self,
        below: &RepoPrefix,
        readable: Option<&[RepoPrefix]>,
    ) -> Result<LifecyclePrefixes, RegistryError> {
        let state = match readable {
            Some(_) => self.reader.linearizable().await?,
            None => self.reader.at_level(SETTINGS_FILES, "lists of settings and their dry runs").await?,
        };
        let all = self.long_reads.run(move || state.read(Lifecycles::read)).await??;
        let is_visible = |prefix| readable.is_none_or(|readable| readable.iter().any(|own| own.overlaps(prefix)));
        let listed = all.iter().filter(|(prefix, _)| below.contains(prefix) && is_visible(*prefix));
        Ok(LifecyclePrefixes {
            prefixes: listed.map(|(prefix, row)| (prefix.to_string(), shown_settings(row))).collect(),
        })
    }

    /// The inherited protections that these settings would end. The change needs a role on the prefix of each.
    ///
    /// # Errors
    /// `Deletion` for invalid settings; `NotConfirmed`.
    pub async fn guarded_protections(
        &self,
        prefix: &RepoPrefix,
        settings: &LifecycleSettings,
    ) -> Result<Vec<EndedProtection>, RegistryError> {
        let row = parsed_settings(settings)?;
        let state = self.reader.linearizable().await?;
        if state.read(level)? < GUARDED_PROTECTIONS {
            return Ok(Vec::new());
        }

        Ok(ended(&state.read(|view| Lifecycles::around(view, prefix))?, prefix, &row))
    }

    /// Refuses settings with which rules can delete further immutable tags. Command lines of the previous version cannot
    /// confirm that, so the check begins with the finish of the upgrade.
    ///
    /// # Errors
    /// `Deletion` for such settings, and for invalid ones; `NotConfirmed`.
    pub async fn check_immutable_tags(
        &self,
        prefix: &RepoPrefix,
        settings: &LifecycleSettings,
    ) -> Result<(), RegistryError> {
        let row = parsed_settings(settings)?;
        let state = self.reader.linearizable().await?;
        if state.read(level)? < GUARDED_PROTECTIONS {
            return Ok(());
        }

        let prefix = prefix.clone();
        let read = move |view: &dyn View| Lifecycles::around(view, &prefix).map(|all| expired(&all, &prefix, &row));
        let found = self.long_reads.run(move || state.read(read)).await??;
        let Some(first) = found.first() else { return Ok(()) };

        let reason = format!("{first}, or confirm their deletion with expire_immutable=true");
        Err(DeletionError::Invalid { what: "settings", reason }.into())
    }

    /// Replaces the settings of a prefix. New rules are evaluated first. With `is_dry_run`, it changes nothing. With
    /// `has_all`, it lists all tags.
    ///
    /// # Errors
    /// `Deletion` for invalid settings, and before the end of an upgrade; `NotConfirmed`, `NoQuorum`.
    pub async fn set(
        &self,
        prefix: &RepoPrefix,
        settings: LifecycleSettings,
        (is_dry_run, has_all): (bool, bool),
    ) -> Result<LifecycleChange, RegistryError> {
        self.change(prefix, None, settings, (is_dry_run, has_all)).await
    }

    /// The same, unless another client has changed the settings that this one has read.
    ///
    /// # Errors
    /// Those of [`Self::set`]; also `Deletion` for changed settings.
    pub async fn replace(
        &self,
        prefix: &RepoPrefix,
        expected: &LifecycleSettings,
        settings: LifecycleSettings,
        (is_dry_run, has_all): (bool, bool),
    ) -> Result<LifecycleChange, RegistryError> {
        self.change(prefix, Some(expected), settings, (is_dry_run, has_all)).await
    }

    async fn change(
        &self,
        prefix: &RepoPrefix,
        expected: Option<&LifecycleSettings>,
        settings: LifecycleSettings,
        (is_dry_run, has_all): (bool, bool),
    ) -> Result<LifecycleChange, RegistryError> {
        let row = parsed_settings(&settings)?;
        let view = self.reader.linearizable().await?;
        let read = {
            let prefix = prefix.clone();
            let row = row.clone();
            move || view.read(|view| preview(view, &prefix, &row, has_all))
        };
        let SettingsPreview { before: own, inherited, ended_protections, expires_immutable, plan, mut warnings } =
            self.long_reads.run(read).await??;
        let has_new_quota = own.quota_bytes != row.quota_bytes;
        let before = shown_settings(&own);
        if expected.is_some_and(|expected| *expected != before) {
            return Err(DeletionError::SettingsChanged.into());
        }
        check_new_rules(&own, &settings)?;

        let settings = shown_settings(&row);
        if !is_dry_run {
            // The evaluation of the rules takes time, in which another client may change the settings.
            self.propose(prefix, row, expected.map(|_| own)).await?;
            tracing::info!(%prefix, ?settings, "lifecycle settings changed");
            if has_new_quota {
                warnings.extend(self.unconfirmed_warning().await?);
            }
        }
        Ok(LifecycleChange {
            prefix: prefix.clone(),
            before,
            settings,
            inherited,
            ended_protections,
            expires_immutable,
            plan,
            dry_run: is_dry_run,
            warnings,
        })
    }

    async fn propose(
        &self,
        prefix: &RepoPrefix,
        row: LifecycleRow,
        expected: Option<LifecycleRow>,
    ) -> Result<(), RegistryError> {
        let command = DeletionCommand::SetLifecycle { prefix: prefix.clone(), row, expected };
        match self.writer.propose(Command::Deletion(Box::new(command))).await? {
            Outcome::Done => Ok(()),
            Outcome::Refused(refusal) => Err(refused(refusal)),
            _ => Err(RegistryError::Outcome("SetLifecycle")),
        }
    }

    /// Each node checks quotas by its own state. All other settings are part of the log, so they apply everywhere.
    async fn unconfirmed_warning(&self) -> Result<Option<String>, RegistryError> {
        let names = self.fence.wait_for_all().await?.join(", ");
        let warning =
            || format!("{names} did not confirm the change; until it arrives there, the previous quota applies");
        Ok((!names.is_empty()).then(warning))
    }
}

/// Evaluates new settings of a prefix.
fn preview(
    view: &dyn View,
    prefix: &RepoPrefix,
    row: &LifecycleRow,
    has_all: bool,
) -> Result<SettingsPreview, RegistryError> {
    // The first release cannot decode the command.
    if level(view)? < DELETION {
        return Err(DeletionError::NotReady.into());
    }
    if level(view)? < row.level() {
        let advice = "this rule requires a finished upgrade; see `portolan cluster upgrade status`";
        return Err(invalid("retention", &rule_text(&RetentionRule::WholeImages), advice).into());
    }
    let lifecycles = Lifecycles::around(view, prefix)?;
    let before = own_row(&lifecycles, prefix);
    let after = lifecycles.with(prefix, row);
    let plan = if before.retention == row.retention { None } else { Some(plan(view, prefix, &after, has_all)?) };

    let around = lifecycles.iter().map(|(other, row)| (other.clone(), shown_settings(row).values()));
    let mut warnings = prefix_warnings(prefix, &around.collect(), &shown_settings(row).values());
    warnings.extend(surprises::of_patterns(&before, row));
    warnings.extend(surprises::of_rules(&after.below(prefix)));

    let expired_tags = expired(&lifecycles, prefix, row);
    let expires_immutable = !expired_tags.is_empty();
    warnings.extend(expired_tags);

    let above = lifecycles.iter().filter(|(other, _)| *other != prefix && other.contains(prefix));
    let inherited = above.map(|(other, row)| (other.to_string(), shown_settings(row))).collect();
    let ended_protections = ended(&lifecycles, prefix, row);
    Ok(SettingsPreview { before, inherited, ended_protections, expires_immutable, plan, warnings })
}

/// Refuses a time such as `6m` in a rule that the prefix does not have yet.
fn check_new_rules(stored: &LifecycleRow, typed: &LifecycleSettings) -> Result<(), DeletionError> {
    for text in typed.retention.iter().flatten() {
        let rule = parse_rule(text)?;
        if !stored.retention.iter().flatten().any(|known| *known == rule) {
            check_minutes(text).map_err(|advice| invalid("retention", text, advice))?;
        }
    }
    Ok(())
}

/// Describes the immutable tags that rules can delete only after a change of a prefix. A longer prefix may have one of
/// the two settings, and inherit the other.
fn expired(lifecycles: &Lifecycles, prefix: &RepoPrefix, row: &LifecycleRow) -> Vec<String> {
    let stored = BTreeMap::from_iter(lifecycles.iter().map(|(one, own)| (one.clone(), shown_settings(own).values())));
    let longer = stored.keys().filter(|one| *one != prefix && prefix.contains(one));
    let changed = shown_settings(row).values();

    expired_immutable_tags(
        [prefix].into_iter().chain(longer),
        |one| stored.get(one).cloned(),
        |one| if one == prefix { Some(changed.clone()) } else { stored.get(one).cloned() },
    )
}

/// The inherited protections that new settings of a prefix end.
fn ended(lifecycles: &Lifecycles, prefix: &RepoPrefix, row: &LifecycleRow) -> Vec<EndedProtection> {
    let before = |one: &RepoPrefix| Some(shown_settings(&own_row(lifecycles, one)).values());
    ended_protections(
        prefix,
        before,
        |one| if one == prefix { Some(shown_settings(row).values()) } else { before(one) },
    )
}

/// The verdicts for the repositories that the rules of a prefix apply to. Longer prefixes may have their own.
fn plan(
    view: &dyn View,
    prefix: &RepoPrefix,
    lifecycles: &Lifecycles,
    has_all: bool,
) -> Result<RetentionReport, ViewError> {
    let has_own_rules = |(other, row): &(&RepoPrefix, &LifecycleRow)| {
        *other != prefix && prefix.contains(other) && row.retention.is_some()
    };
    let others: Vec<&RepoPrefix> = lifecycles.iter().filter(has_own_rules).map(|(other, _)| other).collect();
    report_where(view, prefix, lifecycles, has_all, |name| !others.iter().any(|other| other.covers(name)))
}

fn own_row(lifecycles: &Lifecycles, prefix: &RepoPrefix) -> LifecycleRow {
    lifecycles.iter().find(|(found, _)| *found == prefix).map(|(_, row)| row.clone()).unwrap_or_default()
}

/// The prefixes that the effective settings of a prefix come from.
fn origin(lifecycles: &Lifecycles, prefix: &RepoPrefix) -> LifecycleOrigin {
    let last = |has_setting: fn(&LifecycleRow) -> bool| {
        let found = lifecycles.iter().filter(|(above, row)| above.contains(prefix) && has_setting(row));
        // Those of one name are in the order of their length, and the longest one decides.
        found.last().map(|(above, _)| above.clone())
    };
    LifecycleOrigin {
        retention: last(|row| row.retention.is_some()),
        immutable: last(|row| row.immutable.is_some()),
        quota_bytes: last(|row| row.quota_bytes.is_some()),
        restore_ms: last(|row| row.restore_ms.is_some()),
    }
}

fn shown_settings(row: &LifecycleRow) -> LifecycleSettings {
    LifecycleSettings {
        retention: row.retention.as_ref().map(|rules| rules.iter().map(rule_text).collect()),
        immutable: row.immutable.as_ref().map(ToString::to_string),
        quota_bytes: row.quota_bytes,
        restore_ms: row.restore_ms,
    }
}

fn parsed_settings(settings: &LifecycleSettings) -> Result<LifecycleRow, DeletionError> {
    let LifecycleSettings { retention, immutable, quota_bytes, restore_ms } = settings;
    if let Some(rules) = retention
        && rules.len() > RETENTION_RULES
    {
        let expected = format!("give at most {RETENTION_RULES} rules, and combine patterns such as pr-*,test-*");
        return Err(invalid("retention", &format!("{} rules", rules.len()), &expected));
    }
    if let Some(ms) = restore_ms.filter(|ms| *ms > LIFECYCLE_MS) {
        return Err(invalid("restore_ms", &ms.to_string(), &format!("give at most {LIFECYCLE_MS}, which is 3650d")));
    }
    let rules = |rules: &Vec<String>| rules.iter().map(|rule| parse_rule(rule)).collect::<Result<Vec<_>, _>>();
    Ok(LifecycleRow {
        retention: retention.as_ref().map(rules).transpose()?,
        immutable: immutable.as_deref().map(parse_immutable).transpose()?,
        quota_bytes: *quota_bytes,
        restore_ms: *restore_ms,
    })
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{
        LIFECYCLE_MS, LifecycleOrigin, LifecycleRow, LifecycleSettings, Lifecycles, RETENTION_RULES, RepoPrefix,
        check_new_rules, origin, parsed_settings, shown_settings,
    };

    fn texts(rules: &[&str]) -> Vec<String> {
        rules.iter().map(|rule| (*rule).to_owned()).collect()
    }

    #[test]
    fn settings_are_stored_as_they_are_shown() {
        let all = LifecycleSettings {
            retention: Some(texts(&["expire pr-* older 14d", "untagged 7d"])),
            immutable: Some("v*,!v*-rc*".to_owned()),
            quota_bytes: Some(2_000_000_000_000),
            restore_ms: Some(0),
        };
        let no_rules = LifecycleSettings { retention: Some(Vec::new()), ..LifecycleSettings::default() };
        for settings in [all, no_rules, LifecycleSettings::default()] {
            assert_eq!(shown_settings(&parsed_settings(&settings).unwrap()), settings);
        }
        assert!(parsed_settings(&LifecycleSettings::default()).unwrap().is_empty());
    }

    #[test]
    fn each_setting_comes_from_the_longest_prefix_that_has_it() {
        let prefix = |text| RepoPrefix::parse(text).unwrap();
        let row = |quota_bytes, restore_ms| LifecycleRow { quota_bytes, restore_ms, ..LifecycleRow::default() };
        let lifecycles = Lifecycles::default()
            .with(&prefix(""), &row(Some(9), Some(9)))
            .with(&prefix("team"), &row(Some(5), None))
            .with(&prefix("team/app/test"), &row(Some(1), Some(1)));
        let expected = LifecycleOrigin {
            quota_bytes: Some(prefix("team")),
            restore_ms: Some(prefix("")),
            ..LifecycleOrigin::default()
        };
        assert_eq!(origin(&lifecycles, &prefix("team/app")), expected);
    }

    #[test]
    fn only_a_stored_rule_may_have_the_unit_m() {
        let typed = LifecycleSettings { retention: Some(texts(&["untagged 6m"])), ..LifecycleSettings::default() };
        let error = check_new_rules(&LifecycleRow::default(), &typed).unwrap_err().to_string();
        assert!(error.starts_with("invalid retention: \"untagged 6m\": m could mean"), "{error}");

        let stored = parsed_settings(&typed).unwrap();
        check_new_rules(&stored, &typed).unwrap();

        let shown = shown_settings(&stored);
        check_new_rules(&LifecycleRow::default(), &shown).unwrap();
        assert_eq!(shown.digest(), typed.digest());
    }

    #[test]
    fn invalid_settings_are_refused() {
        let settings = LifecycleSettings::default;
        for (settings, expected) in [
            (
                LifecycleSettings { retention: Some(texts(&["untagged 1d"; RETENTION_RULES + 1])), ..settings() },
                "invalid retention: \"65 rules\": give at most 64 rules",
            ),
            (
                LifecycleSettings { retention: Some(texts(&["untagged 1d", "untagged"])), ..settings() },
                "invalid retention: \"untagged\": ",
            ),
            (LifecycleSettings { immutable: Some(String::new()), ..settings() }, "invalid immutable: \"\": "),
            (
                LifecycleSettings { restore_ms: Some(LIFECYCLE_MS + 1), ..settings() },
                "invalid restore_ms: \"315360000001\": give at most",
            ),
        ] {
            let error = parsed_settings(&settings).unwrap_err().to_string();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
