//! Retention rules, immutable tags, quota and restore window of a prefix: `portolan repo set` and `portolan repo show`.

use super::approval::{confirm_ends, repeat_if_outdated};
use super::settings::own_or_inherited;
use crate::cli::{InheritableSetting, LifecycleArgs, RepoSetArgs};
use crate::client::{ClientError, NodeClient, ReportResponse};
use crate::commands::formatting::{bytes, milliseconds, now_ms, prefix_label};
use crate::commands::retention::{expiring, render_verdicts};
use crate::commands::terminal::{Colour, confirm, paint, print_warnings, render_table, require_confirmation, table};
use portolan_api::endpoints::lifecycle::{READ_LIFECYCLE, SET_LIFECYCLE};
use portolan_config::config::decode;
use portolan_process::error::{CommandError, UsageError};
use portolan_registry::protections::check_minutes;
use portolan_registry::{
    ImportedRules, LifecycleChange, LifecycleOrigin, LifecyclePrefixes, LifecycleReport, LifecycleSettings,
    RetentionReport, import_rules,
};
use portolan_units::exact;
use std::io::{self, IsTerminal};
use std::path::Path;
use std::time::Duration;

/// Time limit of a change. The node evaluates new rules for all images below the prefix first.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(600);

/// These settings, in the order in which they are shown.
const FIELDS: [InheritableSetting; 4] = [
    InheritableSetting::Retention,
    InheritableSetting::Immutable,
    InheritableSetting::Quota,
    InheritableSetting::Restore,
];

/// Whether a command names one of these settings.
pub(super) fn is_addressed(args: &RepoSetArgs) -> bool {
    args.replace || FIELDS.iter().any(|field| is_set(args, *field) || args.inherit.contains(field))
}

/// Changes the given settings of a prefix. The user confirms the end of an inherited protection, rules that can delete
/// immutable tags, and on a terminal all new rules.
///
/// # Errors
/// Fails if the arguments are invalid, the node refuses the change or does not answer, or the user does not confirm it.
pub(super) async fn set(
    client: &NodeClient,
    args: &RepoSetArgs,
) -> Result<ReportResponse<LifecycleChange>, CommandError> {
    check(args).map_err(CommandError::Usage)?;
    // An unusable file is reported before any request.
    let policy = args.lifecycle.retention_from.as_deref().map(PolicyFile::read).transpose()?;
    repeat_if_outdated(|| replace(client, args, policy.as_ref())).await
}

/// Reads the settings, and writes them back with the changes of the command.
async fn replace(
    client: &NodeClient,
    args: &RepoSetArgs,
    policy: Option<&PolicyFile<'_>>,
) -> Result<ReportResponse<LifecycleChange>, CommandError> {
    let prefix = ("prefix", args.prefix.as_str());
    let current = client.call(&READ_LIFECYCLE, &[prefix]).strict().await?;
    let LifecycleReport { settings: before, effective, .. } = current.data;
    check_restore_window(&before, args).map_err(CommandError::Usage)?;

    let immutable = args.lifecycle.immutable.as_ref().or(effective.immutable.as_ref()).map(String::as_str);
    let imported = policy.map(|policy| policy.rules(immutable)).transpose()?.unwrap_or_default();
    let after = apply_arguments(before.clone(), args, imported);

    let preview = client.call(&SET_LIFECYCLE, &[prefix, ("dry_run", "true"), ("all", &args.lifecycle.all.to_string())]);
    let preview = preview.body(&after).within(CHANGE_TIMEOUT);
    if args.lifecycle.dry_run {
        return Ok(preview.await?);
    }

    // Without any rule, nothing can expire.
    let has_new_rules = after.retention != before.retention && after.retention != Some(Vec::new());
    let shows_rules = has_new_rules && io::stdin().is_terminal();
    let may_end_protection = has_new_rules
        || after.immutable != before.immutable
        || !args.prefix.is_empty() && after.restore_ms != before.restore_ms;
    let mut may_expire_immutable = args.lifecycle.yes;
    if !args.lifecycle.yes && may_end_protection {
        let change = preview.await?.data;
        confirm_preview(&change, shows_rules)?;
        may_expire_immutable = change.expires_immutable;
    }

    let mut parameters = vec![prefix];
    parameters.extend(may_expire_immutable.then_some(("expire_immutable", "true")));
    Ok(client.call(&SET_LIFECYCLE, &parameters).body(&after).within(CHANGE_TIMEOUT).if_match(current.etag).await?)
}

/// Asks at most one question.
fn confirm_preview(change: &LifecycleChange, shows_rules: bool) -> Result<(), CommandError> {
    if shows_rules {
        eprintln!("{}", render_preview(change, now_ms()));
    }
    if shows_rules || change.expires_immutable {
        print_warnings(&change.warnings);
    }

    if change.expires_immutable && change.ended_protections.is_empty() {
        return require_confirmation("Let the rules delete immutable tags?");
    }
    if !shows_rules || !change.ended_protections.is_empty() {
        return confirm_ends(&change.ended_protections);
    }
    if confirm("Apply these rules?")? { Ok(()) } else { Err(CommandError::NotApproved) }
}

pub(super) fn render(change: &LifecycleChange) -> String {
    if change.dry_run {
        format!("{} Nothing was changed.", render_preview(change, now_ms()))
    } else {
        render_change(change)
    }
}

/// The last table of `portolan repo ls`.
pub(super) fn render_prefixes(LifecyclePrefixes { prefixes }: &LifecyclePrefixes) -> String {
    let mut rows = table(&["PREFIX", "RETENTION", "IMMUTABLE", "QUOTA", "RESTORE"]);
    for (prefix, settings) in prefixes {
        let cells = FIELDS.map(|field| render_setting(settings, field).unwrap_or_else(|| "-".to_owned()));
        rows.add_row([prefix_label(prefix).to_owned()].into_iter().chain(cells));
    }
    if prefixes.is_empty() { String::new() } else { format!("\n\n{}", render_table(&rows)) }
}

/// The effective settings of a repository. `None` if the version of the node does not have them, or if no leader
/// confirms them, which is reported on standard error.
///
/// # Errors
/// Fails if the node does not answer, or refuses the request.
pub(super) async fn read(client: &NodeClient, name: &str) -> Result<Option<LifecycleReport>, ClientError> {
    match client.call(&READ_LIFECYCLE, &[("prefix", name)]).await {
        Ok(report) => Ok(Some(report.data)),
        Err(ClientError::Refused { status: 404 | 409, .. }) => Ok(None),
        Err(error @ ClientError::Refused { status: 503, .. }) => {
            eprintln!("portolan: retention, immutable tags, quota and restore window are unknown now: {error}");
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

/// Rows with the name, the value and the origin of each setting.
pub(super) fn rows(report: &LifecycleReport) -> impl Iterator<Item = [String; 3]> {
    let LifecycleOrigin { retention, immutable, quota_bytes, restore_ms } = &report.from;
    FIELDS.into_iter().zip([retention, immutable, quota_bytes, restore_ms]).map(move |(field, from)| {
        let value = render_setting(&report.effective, field).unwrap_or_else(|| "none".to_owned());
        let from = from.as_ref().map_or("default", |prefix| prefix_label(prefix.as_str()));
        [field.name().to_owned(), value, from.to_owned()]
    })
}

/// Renders a setting; `None` if it is inherited, or not one of [`FIELDS`].
fn render_setting(settings: &LifecycleSettings, field: InheritableSetting) -> Option<String> {
    let none = || "none".to_owned();
    match field {
        InheritableSetting::Retention => {
            settings.retention.as_ref().map(|rules| if rules.is_empty() { none() } else { rules.join("; ") })
        }
        InheritableSetting::Immutable => settings.immutable.clone(),
        InheritableSetting::Quota => settings.quota_bytes.map(|quota| bytes(quota as f64)),
        InheritableSetting::Restore => {
            settings.restore_ms.map(|restore_ms| if restore_ms == 0 { none() } else { exact::milliseconds(restore_ms) })
        }
        _ => None,
    }
}

/// Whether a command sets one of [`FIELDS`].
fn is_set(args: &RepoSetArgs, field: InheritableSetting) -> bool {
    let LifecycleArgs { retention, retention_from, immutable, quota, restore, .. } = &args.lifecycle;
    match field {
        InheritableSetting::Retention => !retention.is_empty() || retention_from.is_some(),
        InheritableSetting::Immutable => immutable.is_some(),
        InheritableSetting::Quota => quota.is_some(),
        InheritableSetting::Restore => restore.is_some(),
        _ => false,
    }
}

/// Checks the arguments before any request.
///
/// # Errors
/// Fails if the command contradicts itself.
fn check(args: &RepoSetArgs) -> Result<(), UsageError> {
    let is_both = |field: &&InheritableSetting| is_set(args, **field) && args.inherit.contains(field);
    FIELDS.iter().find(is_both).map_or(Ok(()), |field| Err(UsageError::SetAndInherited(field.name())))
}

/// Refuses a time such as `6m`, unless it is the stored value.
fn check_restore_window(before: &LifecycleSettings, args: &RepoSetArgs) -> Result<(), UsageError> {
    match &args.lifecycle.restore {
        Some(window) if before.restore_ms != Some(milliseconds(window.length)) => check_minutes(&window.text)
            .map_err(|advice| UsageError::RestoreWindow { time: window.text.clone(), advice }),
        _ => Ok(()),
    }
}

/// The settings of a prefix after a command. Settings that it does not name stay the same, except with `--replace`.
fn apply_arguments(before: LifecycleSettings, args: &RepoSetArgs, imported: Vec<String>) -> LifecycleSettings {
    let kept = |field: InheritableSetting| !args.replace && !args.inherit.contains(&field);
    let LifecycleArgs { retention, immutable, quota, restore, .. } = &args.lifecycle;
    let rules = || retention.iter().filter(|rule| !rule.is_empty()).cloned().chain(imported).collect();
    LifecycleSettings {
        retention: if is_set(args, InheritableSetting::Retention) {
            Some(rules())
        } else {
            before.retention.filter(|_| kept(InheritableSetting::Retention))
        },
        immutable: immutable.clone().or_else(|| before.immutable.filter(|_| kept(InheritableSetting::Immutable))),
        quota_bytes: quota.or_else(|| before.quota_bytes.filter(|_| kept(InheritableSetting::Quota))),
        restore_ms: restore
            .as_ref()
            .map(|window| milliseconds(window.length))
            .or_else(|| before.restore_ms.filter(|_| kept(InheritableSetting::Restore))),
    }
}

/// The retention policy of another registry. The file is read once, because it may be a pipe.
struct PolicyFile<'a> {
    path: &'a Path,
    text: String,
}

impl<'a> PolicyFile<'a> {
    fn read(path: &'a Path) -> Result<Self, CommandError> {
        let bytes = std::fs::read(path).map_err(CommandError::file(path))?;
        let text = decode(bytes).map_err(|_| invalid_policy(path, "save the file as UTF-8"))?;
        import_rules(&text, None).map_err(|error| invalid_policy(path, &error.to_string()))?;
        Ok(Self { path, text })
    }

    /// The rules for a prefix with these immutable tags. Standard error shows them, and what has no equivalent.
    fn rules(&self, immutable: Option<&str>) -> Result<Vec<String>, CommandError> {
        let Self { path, text } = self;
        let ImportedRules { rules, skipped } =
            import_rules(text, immutable).map_err(|error| invalid_policy(path, &error.to_string()))?;
        for note in skipped {
            eprintln!("portolan: {}: {note}", path.display());
        }
        if rules.is_empty() {
            // This must not remove the rules of the prefix.
            return Err(invalid_policy(path, "no rule has an equivalent; write the rules with --retention"));
        }
        eprintln!("portolan: {} has these rules:\n  {}", path.display(), rules.join("\n  "));
        Ok(rules)
    }
}

fn invalid_policy(file: &Path, reason: &str) -> CommandError {
    CommandError::Usage(UsageError::RetentionFile { file: file.to_owned(), reason: reason.to_owned() })
}

/// Renders what new settings would do. Ends with a sentence.
fn render_preview(change: &LifecycleChange, now_ms: u64) -> String {
    let Some(plan) = &change.plan else { return format!("{}\n\nThe rules stay the same.", render_change(change)) };
    let verdicts = render_verdicts(plan, change.prefix.as_str(), "--all lists more", now_ms);
    let warnings = unused_rules(change);
    if plan.expiring_tags == 0 && plan.expiring_images == 0 {
        return format!("{verdicts}{warnings}\n\nNothing would expire now.");
    }
    let expiring = expiring(plan);
    let freed = bytes(plan.expiring_bytes as f64);
    format!("{verdicts}{warnings}\n\n{expiring} would expire now. After their time in the trash, this frees {freed}.")
}

/// Renders the changed settings, and how to undo new rules.
fn render_change(change: &LifecycleChange) -> String {
    let prefix = prefix_label(change.prefix.as_str());
    let mut text = paint(prefix, Colour::Strong);
    let setting_text = |settings: &LifecycleSettings, field| {
        own_or_inherited(settings, &change.inherited, |one| render_setting(one, field))
    };
    let mut is_changed = false;
    for field in FIELDS {
        let before = setting_text(&change.before, field);
        let after = setting_text(&change.settings, field);
        if before != after {
            text.push_str(&format!("\n  {:<15} {before} -> {after}", field.name()));
            is_changed = true;
        }
    }
    if !is_changed {
        text.push_str("\n  unchanged");
    }
    let expiring_now =
        change.plan.as_ref().filter(|plan| !change.dry_run && plan.expiring_images + plan.expiring_tags > 0);
    if let Some(plan) = expiring_now {
        let prefix = if change.prefix.as_str().is_empty() { "\"\"" } else { prefix };
        let expiring = expiring(plan);
        text.push_str(&format!(
            "\n\n{expiring} expire now. To restore them, run `portolan gc restore {prefix} --since 1h --by-rule`."
        ));
    }
    text.push_str(&unused_rules(change));
    text
}

fn unused_rules(change: &LifecycleChange) -> String {
    let has_images = |plan: &RetentionReport| !plan.tags.is_empty() || plan.untagged_images > 0 || plan.truncated;
    let is_unused = change.plan.as_ref().is_some_and(|plan| !has_images(plan));
    let prefix = prefix_label(change.prefix.as_str());
    let label = paint("warning:", Colour::Bad);
    if is_unused {
        format!("\n{label} the rules of {prefix} apply to no tag yet; check the prefix")
    } else {
        String::new()
    }
}

#[cfg(test)]
mod tests;
