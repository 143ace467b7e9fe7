//! Users, robots and groups.

use super::changes::{ChangeRight, KnownPrincipal, invalid, unknown};
use super::new_principal::{check_kind, external_id, home};
use super::reports::principal_report;
use super::service::AccessAdmin;
use super::viewer::{AccessViewer, VisibleAccess};
use crate::access::report::{
    PrincipalChange, PrincipalReport, PrincipalRequest, PrincipalSettings, PrincipalsReport, SecretSettings,
    WorkloadIdentity,
};
use portolan_auth::{AccessDenied, Identity, Need, PasswordHash, SecretRandom, SecretText, check_new};
use portolan_meta::access;
use portolan_meta::command::{AccessChange, NewSecret};
use portolan_meta::id::PrincipalId;
use portolan_meta::level::{DISABLED_ACCOUNTS, level};
use portolan_meta::outcome::Outcome;
use portolan_meta::row::{PrincipalKind, ProviderRow, Role, WorkloadRow};
use portolan_meta::view::{View, ViewError};
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::protections::{self, SettingValues, keys};
use serde_json::json;
use std::collections::BTreeSet;

/// Largest page of a list.
const PAGE: usize = 1_000;
/// Largest number of members that one request adds to a group and removes from it.
const MEMBERS_PER_CHANGE: usize = 1_000;

impl AccessAdmin {
    /// The users, robots or groups that the client may see: at most `n`, and at most 1,000.
    ///
    /// # Errors
    /// `Denied`; `Access` if `after` is not the `next` of another page; `View`.
    pub async fn principals(
        &self,
        by: &Identity,
        kind: PrincipalKind,
        after: Option<&str>,
        n: usize,
    ) -> Result<PrincipalsReport, RegistryError> {
        self.changes.control.permit_need(by, Need::Principal).await?;
        let after = after.map(|after| after.parse().map(PrincipalId)).transpose();
        let after = after.map_err(|_| invalid("after", "must be `next` of the previous page"))?;
        let rows = self.changes.control.rows();
        let (viewer, now_ms, view) = (AccessViewer::new(rows, by)?, rows.now_ms(), self.reader.local());
        let list = move |view: &dyn View| page_of(view, &viewer.read(view, now_ms)?, kind, after, n.clamp(1, PAGE));
        Ok(self.long_reads.run(move || view.read(list)).await??)
    }

    /// One user, robot or group, with the members of a group.
    ///
    /// # Errors
    /// `Denied`, also if the client may not know whether it exists; `Access` if it does not; `NotConfirmed`.
    pub async fn principal(
        &self,
        by: &Identity,
        kind: PrincipalKind,
        name: &str,
    ) -> Result<PrincipalReport, RegistryError> {
        self.changes.control.permit_need(by, Need::Principal).await?;
        if let Some(report) = self.visible(by, kind, name).await? {
            return Ok(report);
        }
        // This node may lag behind. It asks the leader about unknown and about hidden names, so that the client cannot
        // tell them apart.
        let rows = self.changes.control.rows();
        rows.confirm().await?;
        match self.visible(by, kind, name).await? {
            Some(report) => Ok(report),
            None if AccessViewer::new(rows, by)?.sees_all() => Err(unknown(Some(kind), name).into()),
            None => Err(AccessDenied::Forbidden { needed: Role::Auditor }.into()),
        }
    }

    /// The report about a principal, if this node knows it, and the client may see it.
    async fn visible(
        &self,
        by: &Identity,
        kind: PrincipalKind,
        name: &str,
    ) -> Result<Option<PrincipalReport>, RegistryError> {
        let Some((id, row)) = self.changes.known(Some(kind), name)? else { return Ok(None) };
        let rows = self.changes.control.rows();
        let (viewer, now_ms, view) = (AccessViewer::new(rows, by)?, rows.now_ms(), self.reader.local());
        let read = move |view: &dyn View| {
            if !viewer.read(view, now_ms)?.has_principal(id, &row) {
                return Ok(None);
            }
            let members = (kind == PrincipalKind::Group).then(|| members(view, id)).transpose()?;
            principal_report(view, (id, &row), members).map(Some)
        };
        Ok(self.long_reads.run(move || view.read(read)).await??)
    }

    /// Creates a user, robot or group.
    ///
    /// # Errors
    /// `Denied`, `Access`, `NoQuorum`, `NotConfirmed`; `Busy` if too many passwords are being checked.
    pub async fn create(
        &self,
        by: &Identity,
        kind: PrincipalKind,
        wanted: &PrincipalRequest,
    ) -> Result<PrincipalChange, RegistryError> {
        check_kind(kind, wanted)?;
        let home = home(wanted)?;
        let right = ChangeRight::manage(home.as_ref());
        // Before the node hashes a password for somebody else.
        self.changes.author(by, &right).await?;
        let mut external = self.reader.local().read(|view| external_id(view, wanted))?;
        let random = SecretRandom::generate();
        let settings = wanted.secret.clone().or_else(|| (kind == PrincipalKind::Robot).then(Default::default));
        let mut warnings = Vec::new();
        let secret = match settings {
            Some(SecretSettings { label, ttl_ms, networks }) => {
                let end = self.changes.choose_end(by, &right, ttl_ms, None).await?;
                warnings.extend(end.warning);
                Some(NewSecret { label, hash: random.hash(), until_ms: end.until_ms, networks })
            }
            None => None,
        };
        let password = match (&wanted.password, &wanted.password_hash) {
            (Some(password), _) => Some(self.hashed(password).await?),
            (None, Some(old)) => Some(self.imported(old).await?),
            (None, None) => None,
        };
        if let Some(group) = external.as_mut().filter(|_| kind == PrincipalKind::Group) {
            warnings.extend(self.people.look_up_group(group).await);
        }
        let change = AccessChange::Create { name: wanted.name.clone(), kind, home, password, external, secret };
        match self.changes.propose(by, &right, change).await? {
            Outcome::PrincipalChanged { principal, secret } => {
                let secret = secret.map(|number| SecretText::new(principal, number, &random).to_string());
                Ok(PrincipalChange { warnings, ..self.changed(&wanted.name, principal, secret).await? })
            }
            _ => Err(RegistryError::Outcome("CreatePrincipal")),
        }
    }

    /// Changes a user, robot or group. Several changes are made one after the other, so a failed request may have made
    /// the first ones; repeating it is safe.
    ///
    /// # Errors
    /// As [`Self::create`].
    pub async fn change(
        &self,
        by: &Identity,
        kind: PrincipalKind,
        name: &str,
        wanted: &PrincipalSettings,
        is_from_file: bool,
    ) -> Result<PrincipalChange, RegistryError> {
        let known = self.changes.find_for(by, Some(kind), name).await?;
        let principal = known.0;
        let manage = ChangeRight::existing(&known.1);
        let credentials = ChangeRight::credentials(&known);
        // Before a complaint about the settings shows that the principal exists, and before the node hashes a password.
        self.changes.author(by, &credentials).await?;
        let mut changes = Vec::new();
        if let Some(is_enabled) = wanted.enabled {
            changes.push((manage.clone(), AccessChange::SetEnabled { principal, is_enabled, is_from_file }));
        }
        if let Some(identities) = &wanted.identities {
            let workloads = self.reader.local().read(|view| workloads(view, kind, identities))?;
            changes.push((manage.clone(), AccessChange::SetWorkloads { principal, workloads }));
        }
        for change in self.member_changes(by, &known, wanted).await? {
            changes.push((ChangeRight::admin(), change));
        }
        if let Some(password) = &wanted.password {
            if kind != PrincipalKind::User {
                return Err(invalid("password", "only users have one").into());
            }
            let password = Some(self.hashed(password).await?);
            changes.push((credentials, AccessChange::SetPassword { principal, password }));
        }
        if changes.is_empty() {
            self.changes.author(by, &manage).await?;
        }
        for (right, change) in changes {
            self.changes.propose(by, &right, change).await?;
        }

        let before = self.reader.local().read(|view| principal_report(view, (principal, &known.1), None))?;
        let change = self.changed(name, principal, None).await?;
        let [old, new] = [&before, &change.principal].map(compared_values);
        let mut warnings = protections::warnings(keys::ACCOUNT, &old, &new);
        if wanted.enabled.is_some()
            && kind != PrincipalKind::Group
            && self.reader.local().read(level)? < DISABLED_ACCOUNTS
        {
            warnings.push(
                "an account that is enabled before `portolan cluster upgrade finish` gets its earlier tokens back"
                    .to_owned(),
            );
        }
        Ok(PrincipalChange { warnings, ..change })
    }

    /// Removes a user, robot or group, with all of its roles.
    ///
    /// # Errors
    /// `Denied`, `Access`, `NoQuorum`, `NotConfirmed`.
    pub async fn remove(
        &self,
        by: &Identity,
        kind: PrincipalKind,
        name: &str,
        is_dry_run: bool,
    ) -> Result<PrincipalChange, RegistryError> {
        let (id, row) = self.changes.find_for(by, Some(kind), name).await?;
        let report = self.reader.local().read(|view| principal_report(view, (id, &row), None))?;
        let right = ChangeRight::existing(&row);
        let unconfirmed = self.changes.commit(by, &right, AccessChange::Remove { principal: id }, is_dry_run).await?;
        Ok(PrincipalChange {
            name: row.name,
            secret: None,
            unconfirmed,
            pending: false,
            warnings: Vec::new(),
            principal: report,
        })
    }

    /// The response to a change, once the other nodes know it.
    pub async fn changed(
        &self,
        name: &str,
        id: PrincipalId,
        secret: Option<String>,
    ) -> Result<PrincipalChange, RegistryError> {
        let unconfirmed = self.changes.unconfirmed().await?;
        let report = self.reader.local().read(|view| match access::principal(view, id)? {
            Some(row) => principal_report(view, (id, &row), None).map(Some),
            None => Ok::<_, ViewError>(None),
        })?;
        let principal = report.ok_or_else(|| unknown(None, name))?;
        Ok(PrincipalChange {
            name: principal.name.clone(),
            secret,
            unconfirmed,
            pending: false,
            warnings: Vec::new(),
            principal,
        })
    }

    async fn hashed(&self, password: &str) -> Result<String, RegistryError> {
        check_new(password).map_err(|reason| invalid("password", reason))?;
        let password = password.to_owned();
        let hash = self.changes.control.hasher().run(move || PasswordHash::new(&password)).await?;
        Ok(hash.as_str().to_owned())
    }

    /// Hashes the hash of an htpasswd file again, because old forms are easy to guess from.
    async fn imported(&self, old: &str) -> Result<String, RegistryError> {
        let old = old.to_owned();
        let hash = self.changes.control.hasher().run(move || PasswordHash::import(&old)).await?;
        Ok(hash.map_err(|error| invalid("password_hash", error.to_string()))?.as_str().to_owned())
    }

    async fn member_changes(
        &self,
        by: &Identity,
        (group, row): &KnownPrincipal,
        wanted: &PrincipalSettings,
    ) -> Result<Vec<AccessChange>, RegistryError> {
        let count = wanted.add_members.len() + wanted.remove_members.len();
        let reason = match (row.kind, &row.external) {
            _ if count == 0 => None,
            (PrincipalKind::Group, None) if count <= MEMBERS_PER_CHANGE => None,
            (PrincipalKind::Group, None) => Some(format!("at most {MEMBERS_PER_CHANGE} per request")),
            (PrincipalKind::Group, Some(external)) => {
                Some(format!("{} decides who belongs to this group", external.provider))
            }
            (PrincipalKind::User | PrincipalKind::Robot, _) => Some("only groups have members".to_owned()),
        };
        if let Some(reason) = reason {
            return Err(invalid("members", reason).into());
        }
        if count > 0 {
            // Before the names are looked up, because only admins may know which ones exist.
            self.changes.author(by, &ChangeRight::admin()).await?;
        }
        let added = wanted.add_members.iter().map(|name| (name, true));
        let mut changes = Vec::with_capacity(count);
        for (name, is_member) in added.chain(wanted.remove_members.iter().map(|name| (name, false))) {
            let (user, _) = self.changes.find(Some(PrincipalKind::User), name).await?;
            changes.push(AccessChange::SetMember { group: *group, user, is_member });
        }
        Ok(changes)
    }
}

/// The values of an account whose change can weaken a protection.
fn compared_values(account: &PrincipalReport) -> SettingValues {
    let identities: BTreeSet<String> = account.identities.iter().map(ToString::to_string).collect();
    let identities = Some(identities).filter(|all| !all.is_empty());
    SettingValues::new(&json!({ "disabled": !account.enabled, "identity": identities }))
}

fn page_of(
    view: &dyn View,
    visible: &VisibleAccess,
    kind: PrincipalKind,
    mut after: Option<PrincipalId>,
    n: usize,
) -> Result<PrincipalsReport, ViewError> {
    let mut principals = Vec::new();
    if let Some(subjects) = visible.own_subjects() {
        for id in subjects.into_iter().filter(|id| after.is_none_or(|after| after < *id)) {
            let row = access::principal(view, id)?.filter(|row| row.kind == kind && visible.has_principal(id, row));
            principals.extend(row.map(|row| principal_report(view, (id, &row), None)).transpose()?);
        }
        return Ok(PrincipalsReport { principals, next: None });
    }
    // `after` also passes principals that the client may not see.
    let mut last_listed = after;
    loop {
        let page = access::principals(view, Some(kind), after, PAGE)?;
        for (id, row) in &page {
            if !visible.has_principal(*id, row) {
                continue;
            }
            if principals.len() == n {
                return Ok(PrincipalsReport { principals, next: last_listed.map(|id| id.0.to_string()) });
            }
            principals.push(principal_report(view, (*id, row), None)?);
            last_listed = Some(*id);
        }
        if page.len() < PAGE {
            return Ok(PrincipalsReport { principals, next: None });
        }
        after = page.last().map(|(id, _)| *id);
    }
}

/// The names of the users in a group.
fn members(view: &dyn View, group: PrincipalId) -> Result<Vec<String>, ViewError> {
    let (mut members, mut after) = (Vec::new(), None);
    loop {
        let page = access::principals(view, Some(PrincipalKind::User), after, PAGE)?;
        after = page.last().map(|(id, _)| *id);
        let is_last = page.len() < PAGE;
        members.extend(page.into_iter().filter(|(_, row)| row.groups.contains(&group)).map(|(_, row)| row.name));
        if is_last {
            members.sort();
            return Ok(members);
        }
    }
}

fn workloads(
    view: &dyn View,
    kind: PrincipalKind,
    identities: &[WorkloadIdentity],
) -> Result<Vec<WorkloadRow>, RegistryError> {
    if kind != PrincipalKind::Robot {
        return Err(invalid("identities", "only robots have them").into());
    }
    let mut workloads = Vec::with_capacity(identities.len());
    for WorkloadIdentity { provider, claims } in identities {
        if claims.is_empty() {
            return Err(invalid("identities", "each needs at least one claim, such as repository_id").into());
        }
        if matches!(access::provider(view, provider)?, Some(ProviderRow::Ldap(_))) {
            return Err(
                invalid("identities", format!("{provider} is a directory and issues no identity tokens")).into()
            );
        }
        workloads.push(WorkloadRow { provider: provider.clone(), claims: claims.clone() });
    }
    Ok(workloads)
}
