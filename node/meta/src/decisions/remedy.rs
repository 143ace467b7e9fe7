//! What a state lacks of a decision. A remedy never grants a role and never adds a rule that deletes: the state may have
//! been restored to undo exactly that.

use super::gates::{self, GateLack};
use super::selections::{fetches_more, sends_more};
use crate::access::{is_login_revoked, principal, principal_name, provider, session_epoch, settings};
use crate::codec::read;
use crate::command::{AccessChange, AccessCommand, Author, Command, DeletionCommand};
use crate::deletion::{gc, holds, stored_manifest};
use crate::downstream::{DownstreamCommand, DownstreamName};
use crate::family::Family;
use crate::gate::GateCommand;
use crate::id::PrincipalId;
use crate::key;
use crate::keyring::{EncryptionRow, keyring};
use crate::level::{CONSOLE_SESSIONS, REVOKED_LOGINS, level};
use crate::lifecycle::Lifecycles;
use crate::membership::member;
use crate::policies;
use crate::policy::{PolicyRow, Regions, RepoPrefix};
use crate::query;
use crate::row::{
    AccessMode, AccessRow, Decision, DecisionRow, DownstreamSelection, GrantRow, HoldRow, LifecycleRow, ManifestPlace,
    PrincipalRow, RetentionRule, Role,
};
use crate::scan::{self, ExceptionName, ExceptionRow, ScanCommand};
use crate::storage::buckets;
use crate::tag_pattern::TagPattern;
use crate::view::{View, ViewError};
use crate::webhook::{WebhookChange, WebhookName, webhook};
use portolan_oci::{Digest, RepoName};
use std::collections::BTreeSet;

/// The author of repeated decisions.
const BY: &str = "recovery";

/// How a state gets a decision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Remedy {
    Command(Box<Command>),
    /// New settings. Unlike their command, they need no admin, who may have been lost too: the admin token creates one.
    Access(AccessRow),
    /// A principal whose secret ends earlier, or whose tokens are revoked.
    Principal(PrincipalId, Box<PrincipalRow>),
    /// A purge, after the release of these holds, which are older than the decision.
    Purge {
        repo: RepoName,
        place: ManifestPlace,
        holds: Vec<String>,
    },
    /// Only an operator can repeat it, with this command.
    Manual(String),
}

type Lack = Result<Option<(String, Remedy)>, ViewError>;

/// Returns the decision as a text with its remedy; `None` if it would protect nothing here.
pub(super) fn remedy(view: &dyn View, row: &DecisionRow) -> Lack {
    let manual = |text: String, command: String| (text, Remedy::Manual(format!("portolan {command}")));
    Ok(match &row.decision {
        Decision::Mode(_) | Decision::CutOffLimit(_) => of_settings(view, row)?,
        Decision::Removal(principal)
        | Decision::Enabled { principal, .. }
        | Decision::TokenEpoch { principal, .. }
        | Decision::SessionEpoch { principal, .. }
        | Decision::Logout { principal, .. }
        | Decision::Password { principal, .. }
        | Decision::SecretEnd { principal, .. }
        | Decision::Workloads { principal, .. }
        | Decision::Membership { user: principal, .. } => of_principal(view, *principal, &row.decision)?,
        Decision::RoleEnd { principal, prefix, role, until_ms } => {
            of_role(view, (*principal, prefix, *role), *until_ms)?
        }
        Decision::Provider { name, is_removed: true } => of_removed_provider(view, name)?,
        Decision::Provider { name, .. } => {
            provider(view, name)?.map(|_| manual(format!("change the provider {name}"), format!("provider set {name}")))
        }
        Decision::Webhook { name, is_removed } => of_webhook(view, name, *is_removed)?,
        Decision::Downstream { prefix, name, selection } => of_downstream(view, prefix, name, selection.as_ref())?,
        Decision::UpstreamSelection { prefix, only } => of_upstream(view, prefix, only)?,
        Decision::Signer { name, trust } => of_gates(gates::of_signer(view, name, trust.as_ref())?),
        Decision::Gate { row: Some(row), .. } => of_gates(gates::of_gate(view, row)?),
        Decision::Quarantine { row: Some(row), .. } => of_gates(gates::of_quarantine(view, row)?),
        Decision::ExceptionEnd { name, until_ms } => of_exception(view, name, *until_ms)?,
        Decision::Storage { region, url } => of_storage(view, region, url.as_deref())?,
        Decision::Encryption(decided) => of_encryption(view, decided)?,
        Decision::TokenKeyRotation => {
            Some(("replace the keys of tokens".to_owned(), access(AccessChange::RotateTokenKeys { now: true })))
        }
        Decision::AuthorityRotation => Some(manual("replace the CA".to_owned(), "cluster trust rotate".to_owned())),
        Decision::Departure { node, is_leaving } => member(view, *node)?
            .filter(|_| *is_leaving)
            .map(|node| manual(format!("remove the node {}", node.name), format!("cluster remove {}", node.name))),
        Decision::Residency { prefix, regions: Some(regions) } => of_residency(view, prefix, regions)?,
        Decision::Immutable { prefix, .. }
        | Decision::Retention { prefix, .. }
        | Decision::RestoreWindow { prefix, .. } => of_lifecycle(view, prefix, &row.decision)?,
        Decision::Hold { repo, digest, name, hold: Some(hold) } => of_hold(view, (repo, digest), name, hold)?,
        Decision::Pause(Some(pause)) => {
            let is_paused = gc(view)?.pause.is_some_and(|own| own.until_ms >= pause.until_ms);
            (!is_paused)
                .then(|| ("pause the collection".to_owned(), deletion(DeletionCommand::Pause(Some(pause.clone())))))
        }
        Decision::Purge { repo, digest, .. } => {
            let Some(place) = stored_place(view, repo, digest)? else { return Ok(None) };
            let older = holds(view, &place)?.into_iter().filter(|(_, hold)| hold.at_ms <= row.at_ms);
            let holds = older.map(|(name, _)| name).collect();
            Some((format!("purge {repo}@{digest}"), Remedy::Purge { repo: repo.clone(), place, holds }))
        }
        Decision::Residency { regions: None, .. }
        | Decision::Hold { hold: None, .. }
        | Decision::Pause(None)
        | Decision::Gate { row: None, .. }
        | Decision::Quarantine { row: None, .. } => None,
    })
}

/// The place of a manifest, if the state has it, also in the trash.
pub(super) fn stored_place(
    view: &dyn View,
    repo: &RepoName,
    digest: &Digest,
) -> Result<Option<ManifestPlace>, ViewError> {
    let Some(repo) = query::repo(view, repo)? else { return Ok(None) };
    let place = ManifestPlace { repo: repo.id, digest: *digest };
    Ok(stored_manifest(view, &place)?.map(|_| place))
}

/// Compares ends. `None` is no end.
fn is_before(one: Option<u64>, other: Option<u64>) -> bool {
    one.unwrap_or(u64::MAX) < other.unwrap_or(u64::MAX)
}

fn access(change: AccessChange) -> Remedy {
    Remedy::Command(Box::new(Command::Access(Box::new(AccessCommand {
        author: Author::Node,
        by: BY.to_owned(),
        change,
    }))))
}

fn deletion(command: DeletionCommand) -> Remedy {
    Remedy::Command(Box::new(Command::Deletion(Box::new(command))))
}

fn of_settings(view: &dyn View, row: &DecisionRow) -> Lack {
    let own = AccessRow { changed_ms: query::clock_ms(view)?, changed_by: BY.to_owned(), ..settings(view)? };
    let (text, new) = match row.decision {
        Decision::Mode(mode @ AccessMode::Enforce) if own.mode != mode => {
            ("enforce access control", AccessRow { mode, ..own })
        }
        Decision::CutOffLimit(limit) if is_before(limit, own.cut_off_limit_ms) => {
            ("limit the time for which cut-off nodes serve", AccessRow { cut_off_limit_ms: limit, ..own })
        }
        _ => return Ok(None),
    };
    Ok(Some((text.to_owned(), Remedy::Access(new))))
}

fn of_removed_provider(view: &dyn View, name: &str) -> Lack {
    let change = AccessChange::SetProvider {
        name: name.to_owned(),
        row: None,
        may_lock_out: true,
        secret: None,
        expected: None,
    };
    Ok(provider(view, name)?.map(|_| (format!("remove the provider {name}"), access(change))))
}

fn of_principal(view: &dyn View, id: PrincipalId, decision: &Decision) -> Lack {
    let Some(mut row) = principal(view, id)? else { return Ok(None) };
    let principal = id;
    let name = row.name.clone();
    let (text, change) = match decision {
        Decision::Removal(_) => (format!("remove the {} {name}", row.kind), AccessChange::Remove { principal }),
        Decision::Enabled { is_enabled: false, .. } if row.is_enabled => {
            (format!("disable {name}"), AccessChange::SetEnabled { principal, is_enabled: false, is_from_file: false })
        }
        Decision::TokenEpoch { epoch, .. } if row.epoch < *epoch => {
            row.epoch = *epoch;
            return Ok(Some((format!("revoke the tokens of {name}"), Remedy::Principal(id, Box::new(row)))));
        }
        // Below that level, all sessions with such an epoch are invalid.
        Decision::SessionEpoch { epoch, .. }
            if level(view)? >= CONSOLE_SESSIONS && session_epoch(view, id)? < *epoch =>
        {
            (format!("sign {name} out of the console"), AccessChange::EndSessions { principal, epoch: *epoch })
        }
        Decision::Logout { login, .. } if level(view)? >= REVOKED_LOGINS && !is_login_revoked(view, login)? => {
            (format!("revoke a login of {name}"), AccessChange::RevokeLogin { principal, login: login.clone() })
        }
        Decision::Password { hash, .. } if row.password.is_some() && row.password != *hash => {
            (format!("replace the password of {name}"), AccessChange::SetPassword { principal, password: hash.clone() })
        }
        Decision::Workloads { workloads, .. } if row.workloads.iter().any(|own| !workloads.contains(own)) => {
            row.workloads.retain(|own| workloads.contains(own));
            (format!("remove identities of {name}"), AccessChange::SetWorkloads { principal, workloads: row.workloads })
        }
        Decision::Membership { group, is_member: false, .. } if row.groups.contains(group) => {
            let Some(group_name) = principal_name(view, *group)? else { return Ok(None) };
            (
                format!("remove {name} from {group_name}"),
                AccessChange::SetMember { group: *group, user: id, is_member: false },
            )
        }
        Decision::SecretEnd { hash, until_ms, .. } => {
            let secret =
                row.secrets.iter_mut().find(|own| own.hash == *hash && is_before(Some(*until_ms), own.until_ms));
            let Some(secret) = secret else { return Ok(None) };
            let number = secret.number;
            if *until_ms > 0 {
                secret.until_ms = Some(*until_ms);
                return Ok(Some((
                    format!("end secret {number} of {name} earlier"),
                    Remedy::Principal(id, Box::new(row)),
                )));
            }
            (
                format!("revoke secret {number} of {name}"),
                AccessChange::RevokeSecrets { principal, number: Some(number) },
            )
        }
        _ => return Ok(None),
    };
    Ok(Some((text, access(change))))
}

fn of_role(
    view: &dyn View,
    (principal, prefix, role): (PrincipalId, &RepoPrefix, Role),
    until_ms: Option<u64>,
) -> Lack {
    let row: Option<GrantRow> = read(view, Family::Sys, &key::access::grant(principal, prefix))?;
    if !row.iter().flat_map(|row| &row.roles).any(|own| own.role == role && is_before(until_ms, own.until_ms)) {
        return Ok(None);
    }
    let (name, prefix) = (principal_name(view, principal)?.unwrap_or_default(), prefix.clone());
    let what = format!("the role {role} of {name} on {:?}", prefix.as_str());
    Ok(Some(match until_ms {
        Some(0) => (format!("revoke {what}"), access(AccessChange::Revoke { principal, prefix, role: Some(role) })),
        _ => (format!("end {what} earlier"), access(AccessChange::Grant { principal, prefix, role, until_ms })),
    }))
}

fn of_residency(view: &dyn View, prefix: &RepoPrefix, regions: &BTreeSet<String>) -> Lack {
    if matches!(policies::below(view, prefix)?.regions, Regions::NeverOutside(own) if own.is_subset(regions)) {
        return Ok(None);
    }
    let own: PolicyRow = read(view, Family::Repos, &key::policy(prefix))?.unwrap_or_default();
    let policy = PolicyRow { regions: Some(Regions::NeverOutside(regions.clone())), ..own };
    let text =
        format!("store {:?} never outside {}", prefix.as_str(), Vec::from_iter(regions.iter().cloned()).join(","));
    Ok(Some((text, Remedy::Command(Box::new(Command::SetPolicy { prefix: prefix.clone(), policy })))))
}

fn of_lifecycle(view: &dyn View, prefix: &RepoPrefix, decision: &Decision) -> Lack {
    let effective = Lifecycles::around(view, prefix)?.below(prefix);
    let own: LifecycleRow = read(view, Family::Repos, &key::deletion::lifecycle(prefix))?.unwrap_or_default();
    let (text, row) = match decision {
        Decision::Immutable { tags: Some(tags), .. } if may_select_more(tags, effective.immutable.as_ref()) => {
            (format!("make {tags} immutable"), LifecycleRow { immutable: Some(tags.clone()), ..own })
        }
        Decision::RestoreWindow { ms, .. } if *ms > effective.restore_ms => {
            ("extend the restore window".to_owned(), LifecycleRow { restore_ms: Some(*ms), ..own })
        }
        Decision::Retention { rules, .. } => match keeping_more(&effective.retention, rules) {
            None => return Ok(None),
            retention => ("let the retention rules keep more".to_owned(), LifecycleRow { retention, ..own }),
        },
        _ => return Ok(None),
    };
    let command = DeletionCommand::SetLifecycle { prefix: prefix.clone(), row, expected: None };
    Ok(Some((format!("{text} in {:?}", prefix.as_str()), deletion(command))))
}

/// Whether a pattern has a glob that another one lacks, or lacks one of its exclusions.
fn may_select_more(new: &TagPattern, old: Option<&TagPattern>) -> bool {
    let globs = |pattern: &str| {
        let (excluded, included): (BTreeSet<_>, BTreeSet<_>) =
            pattern.split(',').map(str::to_owned).partition(|glob| glob.starts_with('!'));
        (if included.is_empty() { ["*".to_owned()].into() } else { included }, excluded)
    };
    let ((included, excluded), (old_included, old_excluded)) =
        (globs(new.as_str()), globs(old.map_or("!*", TagPattern::as_str)));
    let is_covered = old_included.contains("*") || included.is_subset(&old_included);
    !(excluded.contains("!*") || is_covered && old_excluded.is_subset(&excluded))
}

/// Rules that delete only what both lists delete; `None` if the old ones do that already.
fn keeping_more(old: &[RetentionRule], new: &[RetentionRule]) -> Option<Vec<RetentionRule>> {
    let age = |rule: &RetentionRule| match rule {
        RetentionRule::Expire { tags, after, ms } => Some((Some((tags.clone(), *after)), *ms)),
        RetentionRule::Untagged { ms } => Some((None, *ms)),
        RetentionRule::Keep { .. } | RetentionRule::WholeImages => None,
    };
    let remaining = old.iter().filter_map(|rule| {
        let Some((selection, ms)) = age(rule) else { return Some(rule) };
        let other = new.iter().find(|other| age(other).is_some_and(|(other, _)| other == selection))?;
        Some(if age(other)?.1 > ms { other } else { rule })
    });
    let added = new.iter().filter(|rule| age(rule).is_none() && !old.contains(rule));
    let merged: Vec<RetentionRule> = remaining.chain(added).cloned().collect();
    (merged != old && old.iter().any(|rule| age(rule).is_some())).then_some(merged)
}

fn of_gates(lack: GateLack) -> Option<(String, Remedy)> {
    let (text, change) = lack?;
    let command = |change| Command::Gate(Box::new(GateCommand { change, expected: None, by: BY.to_owned() }));
    Some(match change {
        Ok(change) => (text, Remedy::Command(Box::new(command(change)))),
        Err(arguments) => (text, Remedy::Manual(format!("portolan {arguments}"))),
    })
}

fn of_exception(view: &dyn View, name: &ExceptionName, until_ms: Option<u64>) -> Lack {
    let end_ms = until_ms.unwrap_or(0).max(query::clock_ms(view)?);
    Ok(scan::exception(view, name)?.filter(|own| own.until_ms > end_ms).map(|own| {
        let row = until_ms.map(|until_ms| ExceptionRow { until_ms, ..own });
        let text = format!("{} the exception {name}", if row.is_some() { "shorten" } else { "remove" });
        let command = ScanCommand::SetException { name: name.clone(), row, expected: None };
        (text, Remedy::Command(Box::new(Command::Scan(Box::new(command)))))
    }))
}

/// A bucket is reported even if the state has its URL, because the decision may have replaced its credentials.
fn of_storage(view: &dyn View, region: &str, url: Option<&str>) -> Lack {
    let (place, option) = match url {
        Some(url) => (format!("in {url}"), format!("--bucket {url}")),
        None if buckets(view, region)?.iter().all(|(_, row)| !row.has_objects()) => return Ok(None),
        None => ("on disks".to_owned(), "--disks".to_owned()),
    };
    let command = format!("portolan storage set {region} {option}");
    Ok(Some((format!("store the blobs of {region} {place}"), Remedy::Manual(command))))
}

/// Only an operator can repeat it, because the nodes may lack the master key.
fn of_encryption(view: &dyn View, decided: &EncryptionRow) -> Lack {
    let scopes: Vec<String> = decided.scopes.iter().map(|scope| format!("{scope:?}").to_lowercase()).collect();
    let set = format!("set {}", if scopes.is_empty() { "none".to_owned() } else { scopes.join(",") });
    let steps = match keyring(view)?.encryption {
        None => [Some(set.as_str()), None, None],
        Some(own) => [
            (own.master_key != decided.master_key).then_some("rotate --master"),
            (!own.scopes.is_superset(&decided.scopes)).then_some(set.as_str()),
            (own.retired_keys < decided.retired_keys).then_some("rotate --rewrite"),
        ],
    };
    let steps: Vec<String> = steps.iter().flatten().map(|step| format!("portolan cluster encryption {step}")).collect();
    let text = format!("encrypt with the master key {}", decided.master_key);
    Ok((!steps.is_empty()).then(|| (text, Remedy::Manual(steps.join(" && ")))))
}

fn of_hold(view: &dyn View, (repo, digest): (&RepoName, &Digest), name: &str, hold: &HoldRow) -> Lack {
    let Some(place) = stored_place(view, repo, digest)? else { return Ok(None) };
    let is_held =
        holds(view, &place)?.iter().any(|(other, row)| other == name && !is_before(row.until_ms, hold.until_ms));

    let text = format!("hold {repo}@{digest} as {name}");
    let command =
        DeletionCommand::Hold { repo: repo.clone(), digests: vec![*digest], name: name.to_owned(), hold: hold.clone() };
    Ok((!is_held).then(|| (text, deletion(command))))
}

/// Only an operator can narrow a downstream again, because the command that sets it also replaces its login.
fn of_downstream(view: &dyn View, prefix: &RepoPrefix, name: &str, decided: Option<&DownstreamSelection>) -> Lack {
    let name = DownstreamName { prefix: prefix.clone(), name: name.to_owned() };
    if !sends_more(view, &name, decided)? {
        return Ok(None);
    }

    let Some(DownstreamSelection { only, tags, ignores_residency }) = decided else {
        let text = format!("remove the downstream {name}");
        let command = Command::Downstream(Box::new(DownstreamCommand::Remove(name)));
        return Ok(Some((text, Remedy::Command(Box::new(command)))));
    };
    let mut command = format!("portolan downstream set {} {}{}", prefix.as_argument(), name.name, only_option(only));
    command.extend(tags.iter().map(|tags| format!(" --tags '{tags}'")));
    command.extend((!ignores_residency).then_some(" --respect-never-outside"));
    Ok(Some((format!("narrow the downstream {name}"), Remedy::Manual(command))))
}

fn of_upstream(view: &dyn View, prefix: &RepoPrefix, only: &[String]) -> Lack {
    let place = prefix.as_argument();
    let command = format!("portolan upstream set {place}{}", only_option(only));
    Ok(fetches_more(view, prefix, only)?.then(|| (format!("narrow the upstream of {place}"), Remedy::Manual(command))))
}

fn only_option(globs: &[String]) -> String {
    if globs.is_empty() { String::new() } else { format!(" --only '{}'", globs.join(",")) }
}

fn of_webhook(view: &dyn View, name: &WebhookName, is_removed: bool) -> Lack {
    if !is_removed {
        return Ok(Some((format!("set the webhook {name}"), Remedy::Manual(format!("portolan webhook set {name}")))));
    }
    let command = Command::Webhook { name: name.clone(), change: Box::new(WebhookChange::Remove) };
    Ok(webhook(view, name)?.map(|_| (format!("remove the webhook {name}"), Remedy::Command(Box::new(command)))))
}
