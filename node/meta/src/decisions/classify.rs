//! What each command decides. No `match` here has a wildcard: a new command does not compile until it is classified.
#![deny(clippy::wildcard_enum_match_arm)]

use super::selections::{downstream_selection, upstream_selection};
use crate::access::{principal, session_epoch, settings};
use crate::codec::read;
use crate::command::{
    AccessChange, Author, AuthorityCommand, Command, DeletionCommand, JoinCommand, MaintenanceCommand,
    MembershipCommand, RecoveryCommand,
};
use crate::deletion::stored_manifest;
use crate::downstream::DownstreamCommand;
use crate::family::Family;
use crate::gate::GateChange;
use crate::id::PrincipalId;
use crate::key;
use crate::keyring::keyring;
use crate::level::{FLEETS, level};
use crate::lifecycle::Lifecycles;
use crate::policies;
use crate::policy::{Regions, RepoPrefix};
use crate::query;
use crate::row::{Decision, GrantRow, HoldRow, MemberIntent, SecretRow};
use crate::scan::ScanCommand;
use crate::site::HubCommand;
use crate::storage::StorageCommand;
use crate::upstream::{UpstreamChange, is_cached};
use crate::view::{View, ViewError};
use crate::webhook::{WebhookChange, WebhookName};
use portolan_oci::{Digest, RepoName};

type Decisions = Result<Vec<Decision>, ViewError>;

/// Returns the decisions of a command that has changed the state `before` to `after`.
pub fn decisions_of(command: &Command, before: &dyn View, after: &dyn View) -> Decisions {
    match command {
        // Nodes follow the providers and their own schedules again.
        Command::Access(command) if command.author == Author::Node && !command.change.is_made_once() => Ok(Vec::new()),
        Command::Access(command) => of_access(&command.change, before, after),
        Command::Deletion(command) => of_deletion(command, before, after),
        Command::SetPolicy { prefix, .. } | Command::ReplacePolicy { prefix, .. } => {
            changed(before, after, |view| residency(view, prefix))
        }
        Command::WithIntent { command, .. } => decisions_of(command, before, after),
        Command::Webhook { name, change } => Ok(of_webhook(name, change).into_iter().collect()),
        Command::Downstream(command) => of_downstream(command, before, after),
        Command::Upstream { prefix, change } => of_upstream(prefix, change, before, after),
        Command::Gate(command) => Ok(vec![of_gates(&command.change)]),
        Command::Scan(command) => Ok(of_scans(command).into_iter().collect()),
        Command::Storage(command) => Ok(of_storage(command).into_iter().collect()),
        Command::Membership(command) => Ok(of_membership(command).into_iter().collect()),
        Command::Authority(command) => Ok(of_authority(command).into_iter().collect()),
        Command::Site(command) => Ok(of_hub(command).into_iter().collect()),
        // A rotation is none, because each recovery and each restore rotates the key.
        Command::Keyring(_) => {
            changed(before, after, |view| Ok(keyring(view)?.encryption.map(Decision::Encryption).into_iter().collect()))
        }
        // A recovery and a restore end all join tokens.
        Command::Join(
            JoinCommand::CreateToken { .. }
            | JoinCommand::RemoveToken { .. }
            | JoinCommand::AdmitNode(_)
            | JoinCommand::RecordKey { .. },
        )
        | Command::Maintenance(MaintenanceCommand::Begin { .. } | MaintenanceCommand::End { .. })
        | Command::Recovery(
            RecoveryCommand::StartDrill { .. }
            | RecoveryCommand::RequestScrub { .. }
            | RecoveryCommand::EndWait
            | RecoveryCommand::RecordBackup { .. }
            | RecoveryCommand::EndBackups { .. }
            | RecoveryCommand::RepeatDecision(_)
            | RecoveryCommand::RecordComparison(_)
            | RecoveryCommand::DismissDecisions,
        )
        | Command::RemoveAbandonedIntents
        | Command::InitCluster { .. }
        | Command::RaiseLevel { .. }
        | Command::NodeBoot(_)
        | Command::SetNodeState { .. }
        | Command::SetBandwidth(_)
        | Command::ReplaceBandwidth { .. }
        | Command::SetRouting { .. }
        | Command::CommitBlob { .. }
        | Command::MountBlob { .. }
        | Command::AddLocations { .. }
        | Command::DropLocation { .. }
        | Command::Unlinked { .. }
        | Command::PutManifestPart { .. }
        | Command::PutManifest(_)
        | Command::PutFetched(_)
        | Command::MoveTags { .. }
        | Command::CacheGate(_)
        | Command::Feed(_)
        | Command::Stats(_)
        | Command::SetUnwritable { .. }
        | Command::SetTimeLead(_)
        | Command::ContinueWork
        | Command::PutManifestChildren { .. }
        | Command::SweepManifest { .. }
        | Command::RepairEdges { .. }
        | Command::DeleteTag { .. }
        | Command::DeleteManifest { .. }
        | Command::DeleteBlob { .. } => Ok(Vec::new()),
    }
}

fn of_downstream(command: &DownstreamCommand, before: &dyn View, after: &dyn View) -> Decisions {
    let name = match command {
        DownstreamCommand::Set { row, .. } => &row.name,
        DownstreamCommand::Remove(name) => name,
        DownstreamCommand::Sync(_)
        | DownstreamCommand::Begin { .. }
        | DownstreamCommand::Record { .. }
        | DownstreamCommand::Sweep => return Ok(Vec::new()),
    };
    changed(before, after, |view| downstream_selection(view, name))
}

fn of_upstream(prefix: &RepoPrefix, change: &UpstreamChange, before: &dyn View, after: &dyn View) -> Decisions {
    if !matches!(change, UpstreamChange::Set { .. }) {
        return Ok(Vec::new());
    }
    changed(before, after, |view| upstream_selection(view, prefix))
}

fn of_hub(command: &HubCommand) -> Option<Decision> {
    match command {
        HubCommand::PurgeAbsent { repo, digest } => {
            Some(Decision::Purge { repo: repo.clone(), digest: *digest, frees_space: false })
        }
        HubCommand::Record(_) | HubCommand::Remove(_) | HubCommand::PurgeBlobs { .. } => None,
    }
}

/// The decision to enable an account replaces the one to disable it. So the revocation of its tokens needs a decision of
/// its own, or a recovery that has lost both would let a stolen token work again.
fn of_enabling(id: PrincipalId, is_enabled: bool, before: &dyn View, after: &dyn View) -> Decisions {
    let mut decisions = changed(before, after, |view| {
        Ok(Vec::from_iter(principal(view, id)?.map(|row| Decision::TokenEpoch { principal: id, epoch: row.epoch })))
    })?;
    decisions.push(Decision::Enabled { principal: id, is_enabled });
    Ok(decisions)
}

fn of_access(change: &AccessChange, before: &dyn View, after: &dyn View) -> Decisions {
    let decision = match change.clone() {
        AccessChange::SetSettings { .. } | AccessChange::ReplaceSettings { .. } | AccessChange::EnforceAsConfigured => {
            return changed(before, after, access_settings);
        }
        AccessChange::EndSessions { principal, .. } => {
            Decision::SessionEpoch { principal, epoch: session_epoch(after, principal)? }
        }
        AccessChange::RevokeLogin { principal, login } => Decision::Logout { principal, login },
        AccessChange::AddSecret { principal, .. } | AccessChange::RevokeSecrets { principal, .. } => {
            return ended_secrets(before, after, principal);
        }
        AccessChange::Revoke { principal, prefix, .. } => return ended_roles(before, after, principal, &prefix),
        AccessChange::Grant { principal, prefix, role, until_ms } => {
            Decision::RoleEnd { principal, prefix, role, until_ms }
        }
        AccessChange::Remove { principal } => Decision::Removal(principal),
        AccessChange::SetEnabled { principal, is_enabled, .. } => {
            return of_enabling(principal, is_enabled, before, after);
        }
        AccessChange::SetPassword { principal, password } => Decision::Password { principal, hash: password },
        AccessChange::SetWorkloads { principal, workloads } => Decision::Workloads { principal, workloads },
        AccessChange::SetMember { group, user, is_member } => Decision::Membership { group, user, is_member },
        AccessChange::SetProvider { name, row, .. } => Decision::Provider { name, is_removed: row.is_none() },
        AccessChange::RotateTokenKeys { .. } => Decision::TokenKeyRotation,
        AccessChange::Create { .. }
        | AccessChange::ConfirmPerson { .. }
        | AccessChange::RecordUses { .. }
        | AccessChange::AnnounceTokenKey { .. }
        | AccessChange::StoreProviderKeys { .. }
        | AccessChange::CommitAuditHead { .. } => return Ok(Vec::new()),
    };
    Ok(vec![decision])
}

fn of_deletion(command: &DeletionCommand, before: &dyn View, after: &dyn View) -> Decisions {
    let holds = |repo: &RepoName, digests: &[Digest], name: &String, hold: Option<&HoldRow>| {
        let of = |digest| Decision::Hold { repo: repo.clone(), digest, name: name.clone(), hold: hold.cloned() };
        Ok(digests.iter().copied().map(of).collect())
    };
    match command {
        DeletionCommand::SetLifecycle { prefix, .. } => changed(before, after, |view| lifecycle(view, prefix)),
        DeletionCommand::Hold { repo, digests, name, hold } => holds(repo, digests, name, Some(hold)),
        DeletionCommand::Release { repo, digests, name } => holds(repo, digests, name, None),
        DeletionCommand::Pause(pause) => Ok(vec![Decision::Pause(pause.clone())]),
        // This step of a purge names each manifest, also the platforms and referrers.
        DeletionCommand::Forget { manifests, is_purge: true, .. } | DeletionCommand::EmptyTrash { manifests, .. } => {
            let (mut purged, is_named) = (Vec::new(), matches!(command, DeletionCommand::Forget { .. }));
            let frees_space = !is_named && level(before)? >= FLEETS;
            for place in manifests {
                if stored_manifest(before, place)?.is_some()
                    && stored_manifest(after, place)?.is_none()
                    && let Some(repo) = query::repo_name(before, place.repo)?
                    && (is_named || !is_cached(before, &repo)?)
                {
                    purged.push(Decision::Purge { repo, digest: place.digest, frees_space });
                }
            }
            Ok(purged)
        }
        DeletionCommand::Forget { is_purge: false, .. }
        | DeletionCommand::Expire { .. }
        | DeletionCommand::Restore { .. }
        | DeletionCommand::ForgetHistories { .. }
        | DeletionCommand::Collect { .. }
        | DeletionCommand::CollectPurged { .. }
        | DeletionCommand::RecordPulls { .. }
        | DeletionCommand::EndWait
        | DeletionCommand::BeginPurge { .. }
        | DeletionCommand::UpdatePurge { .. } => Ok(Vec::new()),
    }
}

fn of_webhook(name: &WebhookName, change: &WebhookChange) -> Option<Decision> {
    let is_removed = *change == WebhookChange::Remove;
    let is_decision = is_removed || matches!(change, WebhookChange::Set { .. });
    is_decision.then(|| Decision::Webhook { name: name.clone(), is_removed })
}

fn of_gates(change: &GateChange) -> Decision {
    match change.clone() {
        GateChange::SetSigner { name, trust, .. } => Decision::Signer { name, trust: Some(trust) },
        GateChange::RemoveSigner(name) => Decision::Signer { name, trust: None },
        GateChange::SetGate(row) => Decision::Gate { prefix: row.prefix.clone(), row: Some(row) },
        GateChange::RemoveGate(prefix) => Decision::Gate { prefix, row: None },
        GateChange::Quarantine(row) => {
            Decision::Quarantine { prefix: row.prefix.clone(), image: row.image, row: Some(Box::new(row)) }
        }
        GateChange::Lift { prefix, image } => Decision::Quarantine { prefix, image, row: None },
    }
}

fn of_scans(command: &ScanCommand) -> Option<Decision> {
    match command {
        ScanCommand::SetException { name, row, .. } => {
            Some(Decision::ExceptionEnd { name: name.clone(), until_ms: row.as_ref().map(|row| row.until_ms) })
        }
        // Without reports, gates refuse more. The workers compute lost results again.
        ScanCommand::SetSettings { .. }
        | ScanCommand::SetScanner(_)
        | ScanCommand::Request(_)
        | ScanCommand::RecordSbom { .. }
        | ScanCommand::Attach { .. }
        | ScanCommand::RecordTitles(_)
        | ScanCommand::RecordFindings { .. }
        | ScanCommand::Confirm { .. }
        | ScanCommand::RecordFailure { .. } => None,
    }
}

fn of_storage(command: &StorageCommand) -> Option<Decision> {
    match command.clone() {
        StorageCommand::SetBucket { region, url, .. } => Some(Decision::Storage { region, url: Some(url) }),
        StorageCommand::SetDisks { region, .. } => Some(Decision::Storage { region, url: None }),
        StorageCommand::Report { .. }
        | StorageCommand::ReportConversion { .. }
        | StorageCommand::Claim { .. }
        | StorageCommand::RaiseFloor { .. }
        | StorageCommand::MarkEmptied { .. }
        | StorageCommand::Remove { .. } => None,
    }
}

fn of_membership(command: &MembershipCommand) -> Option<Decision> {
    match command {
        MembershipCommand::SetIntent { node, intent, .. } => Some(Decision::Departure {
            node: *node,
            is_leaving: matches!(intent, MemberIntent::Removing | MemberIntent::Lost),
        }),
        MembershipCommand::RemoveMember { node } => Some(Decision::Departure { node: *node, is_leaving: true }),
        MembershipCommand::AdmitMembers { .. }
        | MembershipCommand::SetVotePreference { .. }
        | MembershipCommand::SetVoterSettings { .. }
        | MembershipCommand::ForgetCopies { .. } => None,
    }
}

fn of_authority(command: &AuthorityCommand) -> Option<Decision> {
    match command {
        AuthorityCommand::Request { .. } | AuthorityCommand::Import { .. } => Some(Decision::AuthorityRotation),
        AuthorityCommand::Record(_)
        | AuthorityCommand::Introduce(_)
        | AuthorityCommand::Advance { .. }
        | AuthorityCommand::Cancel { .. } => None,
    }
}

/// The values that differ. A command that sets a whole row decides only about these.
pub(super) fn changed(before: &dyn View, after: &dyn View, values: impl Fn(&dyn View) -> Decisions) -> Decisions {
    let old = values(before)?;
    Ok(values(after)?.into_iter().filter(|value| !old.contains(value)).collect())
}

pub(super) fn access_settings(view: &dyn View) -> Decisions {
    let row = settings(view)?;
    Ok(vec![Decision::Mode(row.mode), Decision::CutOffLimit(row.cut_off_limit_ms)])
}

pub(super) fn residency(view: &dyn View, prefix: &RepoPrefix) -> Decisions {
    let regions = match policies::below(view, prefix)?.regions {
        Regions::NeverOutside(regions) => Some(regions),
        Regions::All | Regions::Only(_) => None,
    };
    Ok(vec![Decision::Residency { prefix: prefix.clone(), regions }])
}

pub(super) fn lifecycle(view: &dyn View, prefix: &RepoPrefix) -> Decisions {
    let effective = Lifecycles::around(view, prefix)?.below(prefix);
    Ok(vec![
        Decision::Immutable { prefix: prefix.clone(), tags: effective.immutable },
        Decision::Retention { prefix: prefix.clone(), rules: effective.retention },
        Decision::RestoreWindow { prefix: prefix.clone(), ms: effective.restore_ms },
    ])
}

pub(super) fn ended_secrets(before: &dyn View, after: &dyn View, id: PrincipalId) -> Decisions {
    let secrets = |view| Ok::<_, ViewError>(principal(view, id)?.map(|row| row.secrets).unwrap_or_default());
    let remaining = secrets(after)?;
    let ended = |old: SecretRow| {
        let until_ms = remaining.iter().find(|new| new.hash == old.hash).map_or(Some(0), |new| new.until_ms)?;
        (Some(until_ms) != old.until_ms).then_some(Decision::SecretEnd { principal: id, hash: old.hash, until_ms })
    };
    Ok(secrets(before)?.into_iter().filter_map(ended).collect())
}

pub(super) fn ended_roles(
    before: &dyn View,
    after: &dyn View,
    principal: PrincipalId,
    prefix: &RepoPrefix,
) -> Decisions {
    let key = key::access::grant(principal, prefix);
    let roles =
        |view| Ok::<_, ViewError>(read::<GrantRow>(view, Family::Sys, &key)?.map(|row| row.roles).unwrap_or_default());
    let remaining = roles(after)?;
    let ended = roles(before)?.into_iter().filter_map(|old| {
        let until_ms = remaining.iter().find(|new| new.role == old.role).map_or(Some(0), |new| new.until_ms);
        (until_ms != old.until_ms).then(|| Decision::RoleEnd {
            principal,
            prefix: prefix.clone(),
            role: old.role,
            until_ms,
        })
    });
    Ok(ended.collect())
}
