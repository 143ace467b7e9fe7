//! Roles of users, robots and groups.

use super::changes::{ChangeRight, invalid, unknown};
use super::explain::explain;
use super::lifetimes::ChosenEnd;
use super::reports::grant_reports;
use super::service::AccessAdmin;
use super::viewer::{AccessViewer, VisibleAccess, prefixes_with};
use crate::access::report::{Explanation, GrantFilter, GrantRequest, GrantsChange, GrantsReport, Lifetime, Question};
use portolan_auth::{AccessDenied, Identity, Need};
use portolan_meta::access::{self, GrantEntry};
use portolan_meta::command::AccessChange;
use portolan_meta::id::PrincipalId;
use portolan_meta::limits::GRANTS_PER_PRINCIPAL;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::query::calendar;
use portolan_meta::row::{BUILT_IN, GrantRow, Role};
use portolan_meta::time_lead::Calendar;
use portolan_meta::upstream::upstreams;
use portolan_meta::view::{View, ViewError};
use portolan_registry_base::error::{AccessChangeError, RegistryError};
use portolan_registry_base::protections::{self, SettingValues, keys, moment_text};
use portolan_units::time::parse_moment;
use serde_json::json;
use std::sync::Arc;

/// Largest page of a list.
const PAGE: usize = 1_000;

/// An id that no principal has.
const UNKNOWN: PrincipalId = PrincipalId(u64::MAX);

/// Returns the cluster time of an end that is given by the clocks.
fn parse_end(ends_at: &str, calendar: Calendar) -> Option<u64> {
    parse_moment(ends_at).map(|end_ms| calendar.cluster_ms(end_ms))
}

/// Place of a page in the list of grants.
type GrantCursor = (PrincipalId, RepoPrefix);

impl AccessAdmin {
    /// The roles that the client may see: about `n`, and at most 1,000 prefixes.
    ///
    /// # Errors
    /// `Denied`; `Access` if the principal does not exist, or `after` is not the `next` of another page;
    /// `NotConfirmed`.
    pub async fn grants(&self, by: &Identity, filter: &GrantFilter, n: usize) -> Result<GrantsReport, RegistryError> {
        self.changes.control.permit_need(by, Need::Principal).await?;
        let rows = self.changes.control.rows();
        let viewer = AccessViewer::new(rows, by)?;
        let after = filter.after.as_deref().map(cursor).transpose()?;
        let holder = match &filter.principal {
            Some(name) if viewer.sees_all() => Some(self.holder(name).await?),
            // Only some clients may know which names exist. For the others, an unknown one has no roles, and costs no
            // question to the leader, whose duration they could measure.
            Some(name) => Some(rows.read(|view| access::principal_id(view, name))?.unwrap_or(UNKNOWN)),
            None => None,
        };
        let (prefix, now_ms, view) = (filter.prefix.clone(), rows.now_ms(), self.reader.local());
        let list = move |view: &dyn View| {
            let visible = viewer.read(view, now_ms)?;
            page_of(view, &visible, (holder, prefix.as_ref()), after, n.clamp(1, PAGE))
        };
        Ok(self.long_reads.run(move || view.read(list)).await??)
    }

    /// Grants a role. If the request has no end, an existing role keeps its end, and an expired one its lifetime. A dry
    /// run only checks whether that is possible, and returns the role as it is.
    ///
    /// # Errors
    /// `Denied`, `Access`, `NoQuorum`, `NotConfirmed`.
    pub async fn grant(
        &self,
        by: &Identity,
        wanted: &GrantRequest,
        is_dry_run: bool,
    ) -> Result<GrantsChange, RegistryError> {
        let GrantRequest { prefix, principal, role, .. } = wanted;
        let right = ChangeRight::role(role.needed_to_grant(), prefix.clone());
        self.changes.author(by, &right).await?;
        let holder = self.holder(principal).await?;
        let read = |view: &dyn View| grant_reports(view, &grants_on(view, holder, prefix, Some(*role))?);

        // This node may not know the end of the existing role yet.
        let rows = self.changes.control.rows();
        let keeps_end = wanted.ttl_ms == Lifetime::Omitted && wanted.ends_at.is_none();
        let is_public = holder == PrincipalId::ANYONE && *role == Role::Reader;
        if keeps_end || is_public {
            rows.confirm().await?;
            self.changes.author(by, &right).await?;
        }
        let old = rows.read(|view| grants_on(view, holder, prefix, Some(*role)))?.row.roles.pop();
        let is_held = old.as_ref().is_some_and(|old| access::lasts(old.until_ms, rows.now_ms()));
        if keeps_end && is_held {
            // A proposal with the same end could undo a concurrent revocation.
            let unconfirmed = if is_dry_run { Vec::new() } else { self.changes.unconfirmed().await? };
            return Ok(GrantsChange { grants: rows.read(read)?, unconfirmed, warnings: Vec::new() });
        }

        if is_public && !is_held {
            rows.read(|view| check_caches(view, prefix))?;
        }

        let calendar = rows.read(calendar)?;
        let ChosenEnd { until_ms, warning } = match &wanted.ends_at {
            Some(ends_at) => ChosenEnd { until_ms: Some(self.given_end(wanted, ends_at, calendar)?), warning: None },
            None => {
                let kept_ms = old.as_ref().and_then(|old| Some(old.until_ms?.saturating_sub(old.at_ms)));
                self.changes.choose_end(by, &right, wanted.ttl_ms, kept_ms).await?
            }
        };
        let date = |end_ms: u64| moment_text(calendar.date_ms(end_ms));
        let values = |end_ms: Option<u64>| SettingValues::new(&json!({ "ends_at": end_ms.map(date) }));
        let old_end_ms = old.filter(|_| is_held).and_then(|old| old.until_ms);
        let mut warnings = protections::warnings(keys::ROLE, &values(old_end_ms), &values(until_ms));
        warnings.extend(warning);

        let change = AccessChange::Grant { principal: holder, prefix: prefix.clone(), role: *role, until_ms };
        if is_dry_run {
            self.changes.check_delegation(by, &right, &change).await?;
            if let Some(reason) = rows.read(|view| access::grant_refusal(view, holder, prefix, *role))? {
                return Err(AccessChangeError::Refused(reason).into());
            }
            return Ok(GrantsChange { grants: rows.read(read)?, unconfirmed: Vec::new(), warnings });
        }
        self.changes.propose(by, &right, change).await?;
        let grants = rows.read(read)?;
        Ok(GrantsChange { grants, unconfirmed: self.changes.unconfirmed().await?, warnings })
    }

    /// The cluster time of the end in a request.
    fn given_end(&self, wanted: &GrantRequest, ends_at: &str, calendar: Calendar) -> Result<u64, AccessChangeError> {
        if matches!(wanted.ttl_ms, Lifetime::Millis(_)) {
            return Err(invalid("ends_at", "give either this or ttl_ms"));
        }
        match parse_end(ends_at, calendar) {
            Some(until_ms) if until_ms > self.changes.control.rows().now_ms() => Ok(until_ms),
            Some(until_ms) if until_ms > calendar.cluster_ms(self.reader.wall_ms()) => {
                Err(invalid("ends_at", "is before the cluster time, which is ahead of the clocks; give a duration"))
            }
            Some(_) => Err(invalid("ends_at", "has passed")),
            None => Err(invalid("ends_at", "must be a time with Z or an offset such as 2026-12-24T06:20:00Z")),
        }
    }

    /// Takes one role away, or all on the prefix. Returns them.
    ///
    /// # Errors
    /// `Denied`, `Access`, `NoQuorum`, `NotConfirmed`.
    pub async fn revoke(
        &self,
        by: &Identity,
        prefix: &RepoPrefix,
        principal: &str,
        role: Option<Role>,
        is_dry_run: bool,
    ) -> Result<GrantsChange, RegistryError> {
        let manage = ChangeRight::role(role.map_or(Role::Maintainer, Role::needed_to_grant), prefix.clone());
        self.changes.author(by, &manage).await?;
        let holder = self.holder(principal).await?;
        let state = self.reader.linearizable().await?;
        let revoked = state.read(|view| grants_on(view, holder, prefix, role))?;
        let grants = state.read(|view| grant_reports(view, &revoked))?;
        let needs_admin = revoked.row.roles.iter().any(|grant| grant.role.is_of_cluster());
        let right = if needs_admin { ChangeRight::admin() } else { manage };
        let change = AccessChange::Revoke { principal: holder, prefix: prefix.clone(), role };
        let unconfirmed = self.changes.commit(by, &right, change, is_dry_run).await?;
        Ok(GrantsChange { grants, unconfirmed, warnings: Vec::new() })
    }

    /// Tells whether somebody may do something, and why. Clients may ask about themselves, and maintainers of the
    /// repository and auditors about everybody.
    ///
    /// # Errors
    /// `Denied`; `Access` if the principal does not exist; `NotConfirmed`.
    pub async fn explain(&self, by: &Identity, question: &Question) -> Result<Explanation, RegistryError> {
        self.changes.control.permit_need(by, Need::Principal).await?;
        let rows = self.changes.control.rows();
        let is_own = by.principal().is_some_and(|own| *own.name == *question.principal);
        let target = RepoPrefix::from(&question.repo);
        let viewer = AccessViewer::new(rows, by)?;
        let maintains = match by.principal() {
            Some(own) => rows.find(&own.subjects, &target, Role::Maintainer)?.is_some(),
            None => false,
        };
        if !is_own && !viewer.sees_all() && !maintains {
            return Err(AccessDenied::Forbidden { needed: Role::Maintainer }.into());
        }
        let holder = self.holder(&question.principal).await?;
        let (question, now_ms, view) = (question.clone(), rows.now_ms(), self.reader.local());
        let name = question.principal.clone();
        let explained = self.long_reads.run(move || view.read(|view| explain(view, holder, &question, now_ms)));
        Ok(explained.await??.ok_or_else(|| unknown(None, &name))?)
    }

    /// The prefixes on which the client has a role, by the local state. A maintainer may grant roles and manage robots
    /// there, and a writer may push.
    ///
    /// # Errors
    /// `View`.
    pub async fn prefixes_with(&self, by: &Identity, role: Role) -> Result<Vec<RepoPrefix>, RegistryError> {
        let Some(own) = by.principal().filter(|_| by.defect.is_none()) else { return Ok(Vec::new()) };
        let (subjects, now_ms) = (Arc::clone(&own.subjects), self.changes.control.rows().now_ms());
        let (list, view) = (move |view: &dyn View| prefixes_with(view, &subjects, role, now_ms), self.reader.local());
        let mut prefixes = self.long_reads.run(move || view.read(list)).await??;
        prefixes.sort_unstable();
        prefixes.dedup();
        Ok(prefixes)
    }

    /// Finds a principal that can have roles, also a built-in one.
    async fn holder(&self, name: &str) -> Result<PrincipalId, RegistryError> {
        match BUILT_IN.iter().find(|(_, built_in)| *built_in == name) {
            Some((id, _)) => Ok(*id),
            None => Ok(self.changes.find(None, name).await?.0),
        }
    }
}

/// Refuses to make a prefix public if a cache in it serves everything that its login can pull.
fn check_caches(view: &dyn View, prefix: &RepoPrefix) -> Result<(), RegistryError> {
    for cache in upstreams(view)? {
        if prefix.contains(&cache.prefix) && cache.shares_whole_login(view)? {
            let name = cache.prefix.as_argument();
            let reason = format!(
                "clients without credentials would get every image that the login of the cache {name} can pull, also \
                 private ones; first name the wanted repositories, as in `portolan upstream set {name} --only \
                 'library/*'`, or '*' for all"
            );
            return Err(invalid("principal", reason).into());
        }
    }
    Ok(())
}

/// Parses `next` of a page, such as `412:team/app`.
fn cursor(text: &str) -> Result<GrantCursor, AccessChangeError> {
    let parsed = text
        .split_once(':')
        .and_then(|(holder, prefix)| Some((PrincipalId(holder.parse().ok()?), RepoPrefix::parse(prefix).ok()?)));
    parsed.ok_or_else(|| invalid("after", "must be `next` of the previous page"))
}

/// The roles of a principal on exactly this prefix, or this one role.
fn grants_on(
    view: &dyn View,
    holder: PrincipalId,
    prefix: &RepoPrefix,
    role: Option<Role>,
) -> Result<GrantEntry, ViewError> {
    let entries = access::grants(view, Some(holder), None, GRANTS_PER_PRINCIPAL)?;
    let entry = entries.into_iter().find(|entry| entry.prefix == *prefix);
    let mut roles = entry.map(|entry| entry.row.roles).unwrap_or_default();
    roles.retain(|grant| role.is_none_or(|role| grant.role == role));
    Ok(GrantEntry { holder, prefix: prefix.clone(), row: GrantRow { roles } })
}

fn page_of(
    view: &dyn View,
    visible: &VisibleAccess,
    (holder, prefix): (Option<PrincipalId>, Option<&RepoPrefix>),
    mut after: Option<GrantCursor>,
    n: usize,
) -> Result<GrantsReport, ViewError> {
    let mut grants = Vec::new();
    // `after` also passes roles that the client may not see.
    let mut last_listed = after.clone();
    let holders: Vec<Option<PrincipalId>> = match visible.own_subjects() {
        // Roles that the client may not see are not even read. So the time does not reveal whether there are any.
        Some(mut subjects) => {
            subjects.retain(|own| holder.is_none_or(|holder| holder == *own));
            subjects.into_iter().map(Some).collect()
        }
        // `None` stands for all principals.
        None => vec![holder],
    };
    for holder in holders {
        loop {
            let page = access::grants(view, holder, after.clone(), PAGE)?;
            for entry in &page {
                let is_wanted = prefix.is_none_or(|prefix| prefix.contains(&entry.prefix));
                if !is_wanted || !visible.has_grant(entry.holder, &entry.prefix) {
                    continue;
                }
                if grants.len() >= n {
                    let next = last_listed.map(|(holder, prefix)| format!("{}:{prefix}", holder.0));
                    return Ok(GrantsReport { grants, next });
                }
                grants.extend(grant_reports(view, entry)?);
                last_listed = Some((entry.holder, entry.prefix.clone()));
            }
            if page.len() < PAGE {
                break;
            }
            after = page.last().map(|entry| (entry.holder, entry.prefix.clone()));
        }
    }
    Ok(GrantsReport { grants, next: None })
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::cursor;

    #[test]
    fn a_cursor_names_a_principal_and_a_prefix() {
        for (text, expected) in [
            ("412:team/app", Some((412, "team/app"))),
            ("0:", Some((0, ""))),
            ("team/app", None),
            ("x:team", None),
            ("412:/", None),
        ] {
            let found = cursor(text).ok();
            let found = found.as_ref().map(|(holder, prefix)| (holder.0, prefix.as_str()));
            assert_eq!(found, expected, "{text}");
        }
    }
}
