//! The texts in a change, whose length has a limit.

use portolan_meta::command::{AccessChange, NewSecret};
use portolan_meta::row::{ExternalId, WorkloadRow};

/// Length of the longest text in a change, in bytes. Omits the settings of providers, which have a limit of their own.
pub(super) fn longest_text(change: &AccessChange) -> usize {
    match change {
        AccessChange::Create { name, password, external, secret, .. } => {
            let texts = [Some(name.as_str()), password.as_deref(), secret.as_ref().map(label)];
            longest(texts.into_iter().flatten()).max(external.as_ref().map_or(0, of_external))
        }
        AccessChange::SetPassword { password, .. } => longest(password.as_deref()),
        AccessChange::AddSecret { secret, .. } => label(secret).len(),
        AccessChange::SetWorkloads { workloads, .. } => workloads.iter().map(of_workload).max().unwrap_or(0),
        AccessChange::SetProvider { name, .. } => name.len(),
        AccessChange::RevokeLogin { login, .. } => login.len(),
        AccessChange::ConfirmPerson { external, name, groups } => {
            longest(groups.iter().chain([name]).map(String::as_str)).max(of_external(external))
        }
        AccessChange::Remove { .. }
        | AccessChange::SetEnabled { .. }
        | AccessChange::RevokeSecrets { .. }
        | AccessChange::SetMember { .. }
        | AccessChange::Grant { .. }
        | AccessChange::Revoke { .. }
        | AccessChange::SetSettings { .. }
        | AccessChange::ReplaceSettings { .. }
        | AccessChange::RotateTokenKeys { .. }
        | AccessChange::RecordUses { .. }
        | AccessChange::AnnounceTokenKey { .. }
        | AccessChange::StoreProviderKeys { .. }
        | AccessChange::CommitAuditHead { .. }
        | AccessChange::EndSessions { .. }
        | AccessChange::EnforceAsConfigured => 0,
    }
}

fn label(secret: &NewSecret) -> &str {
    &secret.label
}

fn of_external(external: &ExternalId) -> usize {
    external.provider.len().max(external.subject.len())
}

fn of_workload(workload: &WorkloadRow) -> usize {
    let claims = workload.claims.iter().flat_map(|(name, value)| [name, value]);
    longest(claims.chain([&workload.provider]).map(String::as_str))
}

fn longest<'a>(texts: impl IntoIterator<Item = &'a str>) -> usize {
    texts.into_iter().map(str::len).max().unwrap_or(0)
}
