//! Changes that nodes make without a request of a client, for the audit log.
//!
//! The writes of an apply show what has changed. The command alone does not, because its proposer may have read an
//! older state.

use crate::access::{external, principal_name};
use crate::codec::decode;
use crate::command::{
    AccessChange, AccessCommand, Author, AuthorityCommand, Command, DeletionCommand, JoinCommand, MembershipCommand,
    Proposal,
};
use crate::downstream::{DownstreamCommand, ItemChange, sent_key};
use crate::family::Family;
use crate::id::{NodeId, PrincipalId};
use crate::key;
use crate::key::deletion::split_trash;
use crate::keyring::{KEYRING, KeyringCommand, KeyringRow};
use crate::policy::RepoPrefix;
use crate::query::repo_name;
use crate::row::{PrincipalKind, PrincipalRow, RemovedNodeRow, TrustPhase, TrustRow};
use crate::site::{FollowChange, revisions_key};
use crate::upstream::UpstreamChange;
use crate::view::{RowWrite, View, ViewError, Writes};
use serde::de::DeserializeOwned;
use std::fmt::Display;

/// A change that a node or a retention rule has made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AutomaticChange {
    /// Text of the retention rule; `None` if the node has decided.
    pub rule: Option<String>,
    /// Name of the change, such as `tag.delete`.
    pub action: &'static str,
    /// The user or robot that the change is about.
    pub account: Option<String>,
    /// The repository, or a prefix of repositories.
    pub repo: Option<RepoPrefix>,
    /// What has changed.
    pub reference: String,
}

impl AutomaticChange {
    fn of_cluster(action: &'static str, reference: String) -> Self {
        Self { rule: None, action, account: None, repo: None, reference }
    }

    /// A change of a user or robot.
    #[must_use]
    pub fn of_account(action: &'static str, name: String, details: &str) -> Self {
        let reference = format!("name={name} {details}");
        Self { account: Some(name), ..Self::of_cluster(action, reference) }
    }
}

/// Describes the effect of a proposal of a node. The result is empty for a proposal that was refused or repeated, and
/// for requests of clients, which the audit log has already. Records of copies, of uses and of the health of nodes do
/// not count: they change all the time. `view` is the state before the writes.
///
/// # Errors
/// [`ViewError::Read`] if a read fails, [`ViewError::Corrupt`] if a row is invalid.
pub fn automatic_changes(
    view: &dyn View,
    index: u64,
    proposal: &Proposal,
    writes: &Writes,
) -> Result<Vec<AutomaticChange>, ViewError> {
    let change = match proposal.command.split_intent().0 {
        Command::Deletion(command) => return trash_changes(view, command, writes),
        Command::Access(command) if command.author == Author::Node => {
            access_change(view, (index, proposal.key.node), command, writes)?
        }
        Command::Membership(MembershipCommand::RemoveMember { node }) => {
            let removed: Option<RemovedNodeRow> = written(writes, &key::removed(*node))?;
            removed.map(|row| AutomaticChange::of_cluster("node.remove", format!("name={} by={}", row.name, row.by)))
        }
        // A repeated admission takes no new id.
        Command::Join(JoinCommand::AdmitNode(node)) if value(writes, key::NEXT_NODE).is_some() => {
            let reference = format!("name={} region={} token={}", node.name, node.region, node.token);
            Some(AutomaticChange::of_cluster("node.admit", reference))
        }
        Command::Authority(command)
            if matches!(**command, AuthorityCommand::Introduce(_) | AuthorityCommand::Advance { .. }) =>
        {
            let row: Option<TrustRow> = written(writes, key::TRUST)?;
            row.map(|row| AutomaticChange::of_cluster("ca.rotate", format!("phase={}", phase(row.phase))))
        }
        Command::Keyring(KeyringCommand::ActivateKey(id)) => {
            // The first key is no change.
            let row = written::<KeyringRow>(writes, KEYRING)?.filter(|row| row.keys.len() > 1);
            row.map(|_| AutomaticChange::of_cluster("data_key.rotate", format!("key={}", id.0)))
        }
        Command::Upstream { change, .. } => return Ok(followed_changes(change, writes)),
        Command::Downstream(command) => return Ok(sent_tags(command, writes)),
        Command::RaiseLevel { .. } => {
            let level: Option<u32> = written(writes, key::LEVEL)?;
            level.map(|level| AutomaticChange::of_cluster("level.raise", format!("level={level}")))
        }
        _ => None,
    };
    Ok(change.into_iter().collect())
}

/// What a site has taken over from its hub. Each such change writes a revision.
fn followed_changes(change: &UpstreamChange, writes: &Writes) -> Vec<AutomaticChange> {
    let UpstreamChange::Following { change, .. } = change else { return Vec::new() };
    let of = |action, repo: RepoPrefix, subject: &dyn Display| AutomaticChange {
        repo: Some(repo),
        ..AutomaticChange::of_cluster(action, format!("{subject} by=hub"))
    };
    match change {
        _ if value(writes, &revisions_key(&RepoPrefix::default())).is_none() => Vec::new(),
        FollowChange::Quarantine(row) => vec![of("image.quarantine", row.prefix.clone(), &row.image)],
        FollowChange::Lift { prefix, image } => vec![of("quarantine.lift", prefix.clone(), image)],
        FollowChange::Bar { repo, digests } => digests.iter().map(|one| of("image.purge", repo.into(), one)).collect(),
        FollowChange::Move(moves) => {
            moves.iter().map(|one| of("tag.move", (&one.repo).into(), &format!("{}@{}", one.tag, one.digest))).collect()
        }
        FollowChange::DeleteTag { repo, tag } => vec![of("tag.delete", repo.into(), tag)],
        FollowChange::DeleteManifest { repo, digest } => vec![of("manifest.delete", repo.into(), digest)],
        FollowChange::Record(_)
        | FollowChange::Readmit { .. }
        | FollowChange::ConfirmPulls(_)
        | FollowChange::MarkLost(_)
        | FollowChange::UnmarkLost(_)
        | FollowChange::SetResidency(_)
        | FollowChange::BarBlobs { .. }
        | FollowChange::ReadmitBlobs(_) => Vec::new(),
    }
}

/// The tags that have arrived at a downstream. A sender that fails before it records a push leaves no trace of it. Its
/// successor finds the tag there, so that is logged too.
fn sent_tags(command: &DownstreamCommand, writes: &Writes) -> Vec<AutomaticChange> {
    let DownstreamCommand::Record { run, changes, .. } = command else { return Vec::new() };
    let describe = |change: &ItemChange| {
        let ItemChange::Sent { repo, tag, row, is_written } = change else { return None };
        value(writes, &sent_key(run.id, repo, tag))?;

        let action = if *is_written { "downstream.push" } else { "downstream.confirm" };
        let reference = format!("{tag}@{} downstream={}", row.digest, run.name.name);
        Some(AutomaticChange { repo: Some(repo.into()), ..AutomaticChange::of_cluster(action, reference) })
    };
    changes.iter().filter_map(describe).collect()
}

/// What a retention rule has moved to the trash, or what has left the trash because its time was over.
fn trash_changes(
    view: &dyn View,
    command: &DeletionCommand,
    writes: &Writes,
) -> Result<Vec<AutomaticChange>, ViewError> {
    let rule = match command {
        DeletionCommand::Expire { rule, .. } => Some(rule),
        DeletionCommand::Forget { is_purge: false, .. } => None,
        _ => return Ok(Vec::new()),
    };
    let mut changes = Vec::new();
    for write in &writes.rows {
        let ((RowWrite::Put(Family::Sys, key, _), Some(_)) | (RowWrite::Delete(Family::Sys, key), None)) =
            (write, rule)
        else {
            continue;
        };
        let Some((place, tag)) = split_trash(key) else { continue };
        let action = match (rule, &tag) {
            (Some(_), Some(_)) => "tag.delete",
            (Some(_), None) => "manifest.delete",
            (None, _) => "trash.remove",
        };
        changes.push(AutomaticChange {
            rule: rule.cloned(),
            action,
            account: None,
            repo: repo_name(view, place.repo)?.as_ref().map(RepoPrefix::from),
            reference: tag.map_or_else(|| place.digest.to_string(), |tag| tag.to_string()),
        });
    }
    Ok(changes)
}

/// The change of a user, a robot or a key that a node has made, perhaps for an identity provider.
fn access_change(
    view: &dyn View,
    (index, node): (u64, NodeId),
    command: &AccessCommand,
    writes: &Writes,
) -> Result<Option<AutomaticChange>, ViewError> {
    let AccessCommand { by, change, .. } = command;
    let principal = |id| written::<PrincipalRow>(writes, &key::access::principal(id));
    Ok(match change {
        AccessChange::ConfirmPerson { external: identity, .. } => {
            let known = external(view, PrincipalKind::User, identity)?;
            let action = if known.is_some() { "user.groups" } else { "user.create" };
            let Some(row) = principal(known.unwrap_or(PrincipalId(index)))? else { return Ok(None) };
            let mut groups = Vec::new();
            for group in &row.groups {
                groups.extend(principal_name(view, *group)?);
            }
            Some(AutomaticChange::of_account(action, row.name, &format!("groups={} by={by}", groups.join(","))))
        }
        AccessChange::SetEnabled { principal: id, is_enabled, .. } => {
            let action = if *is_enabled { "user.enable" } else { "user.disable" };
            principal(*id)?.map(|row| AutomaticChange::of_account(action, row.name, &format!("by={by}")))
        }
        AccessChange::RevokeSecrets { principal: id, number } => {
            let number = number.map_or_else(|| "all".to_owned(), |number| number.to_string());
            let details = format!("number={number} by={by}");
            principal(*id)?.map(|row| AutomaticChange::of_account("secret.revoke", row.name, &details))
        }
        AccessChange::EndSessions { principal: id, .. }
            if value(writes, &key::access::session_epoch(*id)).is_some() =>
        {
            let name = principal_name(view, *id)?;
            name.map(|name| AutomaticChange::of_account("session.revoke", name, &format!("by={by}")))
        }
        AccessChange::EnforceAsConfigured => value(writes, key::access::SETTINGS)
            .map(|_| AutomaticChange::of_cluster("access.enforce", format!("by={by}"))),
        AccessChange::AnnounceTokenKey { .. } => value(writes, &key::access::token_keys(node))
            .map(|_| AutomaticChange::of_cluster("token_key.replace", format!("by={by}"))),
        AccessChange::StoreProviderKeys { provider, .. } => value(writes, &key::access::provider(provider))
            .map(|_| AutomaticChange::of_cluster("provider.keys", format!("name={provider}"))),
        _ => None,
    })
}

const fn phase(phase: TrustPhase) -> &'static str {
    match phase {
        TrustPhase::Settled => "settled",
        TrustPhase::Distributing => "distributing",
        TrustPhase::Issuing => "issuing",
        TrustPhase::Reverting => "reverting",
        TrustPhase::Retiring => "retiring",
    }
}

/// The new value of a row of `sys`, if it was written.
fn value<'w>(writes: &'w Writes, wanted: &[u8]) -> Option<&'w [u8]> {
    writes.rows.iter().find_map(|write| match write {
        RowWrite::Put(Family::Sys, key, value) if key.as_slice() == wanted => Some(value.as_slice()),
        _ => None,
    })
}

fn written<T: DeserializeOwned>(writes: &Writes, wanted: &[u8]) -> Result<Option<T>, ViewError> {
    value(writes, wanted).map(|value| decode(Family::Sys, wanted, value)).transpose()
}
