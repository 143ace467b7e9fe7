//! Changes of users, robots, groups, their roles, identity providers, and the keys of tokens.
//!
//! The proposer has checked that the author may make the change, but by an older state. So [`author`] checks it again
//! at its place in the log: of two admins who remove each other, the second one is refused. If the last admin removes
//! itself in the mode `enforce`, [`change_with_admin`] refuses that.

mod author;
mod grants;
mod nodes;
mod people;
mod principals;
mod providers;
mod rows;
mod texts;

use super::tx::{ApplyTransaction, refused, too_many};
use crate::level::{from, is_outdated};
use grants::is_lasting_admin;
use portolan_meta::access::{has_admin, provider_revision, settings};
use portolan_meta::command::{AccessChange, AccessCommand, Author};
use portolan_meta::family::Family;
use portolan_meta::id::PrincipalId;
use portolan_meta::key::access as key;
use portolan_meta::level::{ACCESS, CONFIGURED_ACCESS, CONSOLE_SESSIONS, EXCLUSIVE_CHANGES, REVOKED_LOGINS, level};
use portolan_meta::limits;
use portolan_meta::outcome::{AccessRefusal, Outcome, Refusal};
use portolan_meta::row::{AccessMode, PrincipalRow};
use portolan_meta::view::ViewError;
use rows::{new_principal, refused_access};
use texts::longest_text;

pub(super) fn change(tx: &mut ApplyTransaction<'_>, command: &AccessCommand) -> Result<Outcome, ViewError> {
    let now = level(tx.view())?;
    if now < ACCESS {
        return refused(Refusal::LevelTooLow { required: ACCESS, now });
    }
    if longest_text(&command.change) > limits::ACCESS_TEXT_BYTES {
        return refused(too_many("bytes in one text", limits::ACCESS_TEXT_BYTES));
    }
    if networks(&command.change) > limits::SECRET_NETWORKS {
        return refused(too_many("networks of one secret", limits::SECRET_NETWORKS));
    }
    match author::check(tx, command)? {
        Some(reason) => refused_access(reason),
        None => change_with_admin(tx, command),
    }
}

/// Number of networks of the secret in a change.
fn networks(change: &AccessChange) -> usize {
    match change {
        AccessChange::Create { secret: Some(secret), .. } | AccessChange::AddSecret { secret, .. } => {
            secret.networks.len()
        }
        _ => 0,
    }
}

/// Makes a change, and records who becomes or ceases to be an admin. In the mode `enforce`, clients cannot take the
/// role from the last admin who can sign in, nor remove the identity provider where it does so. This only prevents
/// mistakes, because the admin token of a node still permits changes. A node itself may disable even the last admin: a
/// person whom the provider no longer knows must lose all rights.
fn change_with_admin(tx: &mut ApplyTransaction<'_>, command: &AccessCommand) -> Result<Outcome, ViewError> {
    let keeps_admin = command.author != Author::Node && settings(tx.view())?.mode == AccessMode::Enforce;
    if let AccessChange::SetProvider { name, may_lock_out: false, .. } = &command.change
        && keeps_admin
        && has_admin(tx.view())?
    {
        let outcome = dispatch(tx, command)?;
        let is_locked_out = !has_admin(tx.view())?;
        return if is_locked_out { refused_access(AccessRefusal::NoAdminWithout(name.clone())) } else { Ok(outcome) };
    }
    let Some(holder) = holder(&command.change) else { return dispatch(tx, command) };
    let was_admin = is_lasting_admin(tx.view(), holder)?;
    let outcome = dispatch(tx, command)?;
    match (was_admin, is_lasting_admin(tx.view(), holder)?) {
        (false, true) => tx.put(Family::Sys, key::admin(holder), &()),
        (true, false) => {
            tx.delete(Family::Sys, key::admin(holder));
            if keeps_admin && !has_admin(tx.view())? {
                return refused_access(AccessRefusal::NoAdmin);
            }
        }
        (false, false) | (true, true) => {}
    }
    Ok(outcome)
}

/// The principal who may gain or lose a role by a change.
const fn holder(change: &AccessChange) -> Option<PrincipalId> {
    match change {
        AccessChange::Remove { principal }
        | AccessChange::SetEnabled { principal, .. }
        | AccessChange::Grant { principal, .. }
        | AccessChange::Revoke { principal, .. } => Some(*principal),
        _ => None,
    }
}

fn dispatch(tx: &mut ApplyTransaction<'_>, command: &AccessCommand) -> Result<Outcome, ViewError> {
    let by = &command.by;
    match &command.change {
        AccessChange::Create { name, kind, home, password, external, secret } => {
            let row = PrincipalRow {
                home: home.clone(),
                password: password.clone(),
                external: external.clone(),
                ..new_principal(tx, name, *kind, by)
            };
            principals::create(tx, row, secret.as_ref())
        }
        AccessChange::Remove { principal } => principals::remove(tx, *principal),
        AccessChange::SetEnabled { principal, is_enabled, is_from_file } => {
            principals::set_enabled(tx, *principal, *is_enabled, *is_from_file)
        }
        AccessChange::SetPassword { principal, password } => {
            principals::set_password(tx, *principal, password.as_deref())
        }
        AccessChange::AddSecret { principal, secret, others_until_ms } => {
            principals::add_secret(tx, *principal, secret, *others_until_ms)
        }
        AccessChange::RevokeSecrets { principal, number } => principals::revoke_secrets(tx, *principal, *number),
        AccessChange::SetWorkloads { principal, workloads } => principals::set_workloads(tx, *principal, workloads),
        AccessChange::SetMember { group, user, is_member } => people::set_member(tx, *group, *user, *is_member),
        AccessChange::Grant { principal, prefix, role, until_ms } => {
            grants::grant(tx, by, (*principal, prefix, *role), *until_ms)
        }
        AccessChange::Revoke { principal, prefix, role } => grants::revoke(tx, *principal, prefix, *role),
        AccessChange::SetSettings { mode, cut_off_limit_ms } => {
            providers::set_settings(tx, by, *mode, *cut_off_limit_ms)
        }
        AccessChange::ReplaceSettings { old_mode, old_cut_off_limit_ms, mode, cut_off_limit_ms } => {
            from(tx, EXCLUSIVE_CHANGES, |tx| {
                let current = settings(tx.view())?;
                if current.mode != *old_mode || current.cut_off_limit_ms != *old_cut_off_limit_ms {
                    return refused(Refusal::RevisionChanged);
                }
                providers::set_settings(tx, by, *mode, *cut_off_limit_ms)
            })
        }
        AccessChange::SetProvider { name, row, secret, expected, .. } => {
            if is_outdated(tx.view(), *expected, provider_revision(tx.view(), name)?)? {
                return refused(Refusal::RevisionChanged);
            }
            providers::set_provider(tx, name, row.as_ref(), secret.as_ref())
        }
        AccessChange::StoreProviderKeys { provider, keys } => providers::store_keys(tx, provider, keys),
        AccessChange::ConfirmPerson { external, name, groups } => people::confirm(tx, by, external, name, groups),
        AccessChange::RecordUses { uses } => nodes::record_uses(tx, uses),
        AccessChange::AnnounceTokenKey { public } => nodes::announce_token_key(tx, public),
        AccessChange::RotateTokenKeys { now } => nodes::rotate_token_keys(tx, *now),
        AccessChange::CommitAuditHead { sequence, hash } => nodes::commit_audit_head(tx, *sequence, *hash),
        AccessChange::EndSessions { principal, epoch } => {
            from(tx, CONSOLE_SESSIONS, |tx| principals::end_sessions(tx, *principal, *epoch))
        }
        AccessChange::RevokeLogin { login, .. } => from(tx, REVOKED_LOGINS, |tx| principals::revoke_login(tx, login)),
        AccessChange::EnforceAsConfigured => from(tx, CONFIGURED_ACCESS, |tx| providers::enforce_as_configured(tx, by)),
    }
}
