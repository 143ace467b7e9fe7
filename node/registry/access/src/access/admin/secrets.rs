//! Secrets of users and robots.

use super::changes::{ChangeRight, KnownPrincipal, invalid};
use super::lifetimes::ChosenEnd;
use super::reports::principal_report;
use super::service::AccessAdmin;
use crate::access::report::{Lifetime, PrincipalChange, SecretRequest, SecretSettings};
use portolan_auth::{Identity, Need, SecretRandom, SecretText};
use portolan_meta::access;
use portolan_meta::command::{AccessChange, NewSecret};
use portolan_meta::id::PrincipalId;
use portolan_meta::outcome::Outcome;
use portolan_meta::query;
use portolan_meta::row::{PrincipalKind, SecretRow};
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::tasks::blocking;
use portolan_store::StoreError;
use std::path::PathBuf;
use std::sync::Arc;

/// Time without a leader after which no election explains it, and the node does not wait for one.
const ELECTION_MS: u64 = 5_000;

impl AccessAdmin {
    /// Creates a secret. Only this response has its text.
    ///
    /// # Errors
    /// `Denied`; `Access`, also if a user with a secret asks for another one; `NoQuorum`, `NotConfirmed`.
    pub async fn add_secret(&self, by: &Identity, wanted: &SecretRequest) -> Result<PrincipalChange, RegistryError> {
        let known = self.secret_owner(by, wanted.principal.as_deref()).await?;
        let right = ChangeRight::credentials(&known);
        self.changes.author(by, &right).await?;

        // A secret that replaces others must not work longer, or in more places, only because the request omits that.
        let follows_revocation = known.1.kind == PrincipalKind::Robot && known.1.secrets.is_empty();
        let replaces = wanted.overlap_ms.is_some() || follows_revocation;
        let replaced = if replaces { self.replaced_secrets(known.0).await? } else { Vec::new() };
        let lifetime_ms = |secret: &SecretRow| Some(secret.until_ms?.saturating_sub(secret.created_ms));
        let kept_ms = replaced.iter().filter_map(lifetime_ms).max();
        let restricted = replaced.iter().rfind(|secret| !secret.networks.is_empty());
        let networks = wanted.networks.clone().or_else(|| restricted.map(|secret| secret.networks.clone()));

        // If a shortened secret replaced a lasting one, its program would fail when the role of the client expires. So
        // the lifetime stays whole, and the change is refused if that is too long.
        let own_end_ms = self.changes.own_end_ms(by, &right).await?;
        let outlasts_role =
            own_end_ms.is_some_and(|end_ms| replaced.iter().any(|secret| access::lasts(secret.until_ms, end_ms)));
        let lifetime = match wanted.ttl_ms {
            Lifetime::Omitted if outlasts_role => Lifetime::from(kept_ms),
            given => given,
        };
        let ChosenEnd { until_ms, warning } = self.changes.choose_end(by, &right, lifetime, kept_ms).await?;

        let now_ms = self.changes.control.rows().now_ms();
        let others_until_ms = wanted.overlap_ms.map(|overlap_ms| now_ms.saturating_add(overlap_ms));
        let random = SecretRandom::generate();
        let label = wanted.label.clone();
        let secret = NewSecret { label, hash: random.hash(), until_ms, networks: networks.unwrap_or_default() };
        let change = AccessChange::AddSecret { principal: known.0, secret, others_until_ms };
        match self.changes.propose(by, &right, change).await? {
            Outcome::PrincipalChanged { principal, secret: Some(number) } => {
                let text = SecretText::new(principal, number, &random).to_string();
                let change = self.changed(&known.1.name, principal, Some(text)).await?;
                Ok(PrincipalChange { warnings: Vec::from_iter(warning), ..change })
            }
            _ => Err(RegistryError::Outcome("AddSecret")),
        }
    }

    /// The secrets whose limits a replacement keeps, oldest first: the primary one, and those that were added since.
    /// Older ones only wait for the end of their overlap. This node may not have applied the newest yet.
    async fn replaced_secrets(&self, owner: PrincipalId) -> Result<Vec<SecretRow>, RegistryError> {
        let state = self.reader.linearizable().await?;
        let mut secrets = state.read(|view| access::principal(view, owner))?.map(|row| row.secrets).unwrap_or_default();
        let Some(primary) = state.read(|view| access::primary_secret(view, owner))? else {
            return Ok(Vec::from_iter(secrets.pop()));
        };

        secrets.retain(|secret| secret.number >= primary.number);
        if secrets.is_empty() && primary.label != SecretSettings::UNUSED {
            secrets.push(primary);
        }
        Ok(secrets)
    }

    /// Revokes one secret or all, of the client itself without `principal`. Works without a leader too: then this node
    /// refuses the secrets immediately, and informs the cluster later.
    ///
    /// # Errors
    /// `Denied`, `Access`; `NotConfirmed` if this node does not know the principal.
    pub async fn revoke_secrets(
        &self,
        by: &Identity,
        principal: Option<&str>,
        number: Option<u32>,
    ) -> Result<PrincipalChange, RegistryError> {
        let known = self.secret_owner(by, principal).await?;
        let right = ChangeRight { secret: number, ..ChangeRight::credentials(&known) };
        self.changes.author(by, &right).await?;
        let control = &self.changes.control;
        if control.cut_off_ms().is_none_or(|cut_off_ms| cut_off_ms <= ELECTION_MS) {
            let change = AccessChange::RevokeSecrets { principal: known.0, number };
            match self.changes.propose(by, &right, change).await {
                Ok(_) => return self.changed(&known.1.name, known.0, None).await,
                Err(RegistryError::NoQuorum | RegistryError::NotConfirmed) => {}
                Err(error) => return Err(error),
            }
        }
        self.refuse_here(known, number).await
    }

    async fn refuse_here(
        &self,
        (id, row): KnownPrincipal,
        number: Option<u32>,
    ) -> Result<PrincipalChange, RegistryError> {
        let control = Arc::clone(&self.changes.control);
        let block = move || {
            let path = PathBuf::from("access/blocked.json");
            control.block(id, number).map_err(|source| StoreError::Io { action: "writing", path, source })
        };
        blocking(block).await?;
        let (_, own) = self.changes.control.node();
        let (mut report, nodes) = self.reader.local().read(|view| {
            let report = principal_report(view, (id, &row), None)?;
            Ok::<_, RegistryError>((report, query::nodes(view)?))
        })?;
        report.secrets.retain(|secret| !self.changes.control.rows().is_blocked(id, secret.number));
        let unconfirmed = nodes.into_iter().filter(|node| node.id != own).map(|node| node.name).collect();
        Ok(PrincipalChange {
            name: row.name,
            secret: None,
            unconfirmed,
            pending: true,
            warnings: Vec::new(),
            principal: report,
        })
    }

    /// The user or robot with this name, or the client itself.
    async fn secret_owner(&self, by: &Identity, name: Option<&str>) -> Result<KnownPrincipal, RegistryError> {
        self.changes.control.permit_need(by, Need::Principal).await?;
        if let Some(name) = name {
            return self.changes.find_for(by, None, name).await;
        }
        let own =
            by.principal().ok_or_else(|| invalid("principal", "the admin token has no secrets; name an owner"))?;
        match self.changes.control.rows().read(|view| access::principal(view, own.id))? {
            Some(row) => Ok((own.id, row)),
            None => self.changes.find(None, &own.name).await,
        }
    }
}
