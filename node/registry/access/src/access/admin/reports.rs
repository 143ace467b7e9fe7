//! Rows about access as clients see them. No report has a password, a secret or a hash.

use crate::access::identify::sign_in_ends_ms;
use crate::access::report::{
    GrantReport, LdapSettings, OidcSettings, PrincipalReport, ProviderKind, ProviderReport, ProviderSettings,
    ProviderSummary, SearchSettings, SecretReport, WorkloadIdentity,
};
use portolan_meta::access::{self, GrantEntry};
use portolan_meta::id::PrincipalId;
use portolan_meta::query::calendar;
use portolan_meta::row::{
    ExternalId, LdapRow, LdapSearch, OidcRow, PrincipalKind, PrincipalRow, ProviderRow, RoleGrant, SecretRow,
    WorkloadRow,
};
use portolan_meta::time_lead::Calendar;
use portolan_meta::view::{View, ViewError};
use portolan_units::time::rfc3339;

/// Length of a date such as `2026-12-24`.
const DATE_LENGTH: usize = 10;

/// `members`: the names of the users in a group, if the report has them.
pub(crate) fn principal_report(
    view: &dyn View,
    (id, row): (PrincipalId, &PrincipalRow),
    members: Option<Vec<String>>,
) -> Result<PrincipalReport, ViewError> {
    let mut groups = Vec::with_capacity(row.groups.len());
    for group in &row.groups {
        // The group may have been removed.
        groups.extend(access::principal_name(view, *group)?);
    }
    groups.sort();
    let used_ms = access::activity(view, id)?.used_ms;
    let sign_in_ends_ms = sign_in_ends_ms(view, (id, row))?;
    let calendar = calendar(view)?;
    let secrets = row.secrets.iter().map(|secret| {
        let end_ms = secret.until_ms.into_iter().chain(sign_in_ends_ms).min();
        secret_report(secret, used_ms.get(&secret.number).copied(), end_date(end_ms, calendar))
    });
    let (certificate, provider) = match &row.external {
        Some(external) if external.provider == ExternalId::CERTIFICATE => (Some(external.subject.clone()), None),
        external => (None, external.as_ref().map(|external| external.provider.clone())),
    };
    Ok(PrincipalReport {
        name: row.name.clone(),
        kind: row.kind.into(),
        enabled: row.is_enabled,
        disabled_by_file: !row.is_enabled && access::is_disabled_by_file(view, id)?,
        home: row.home.as_ref().map(ToString::to_string),
        provider,
        group: row.external.as_ref().filter(|_| row.kind == PrincipalKind::Group).map(|id| id.subject.clone()),
        certificate,
        has_password: row.password.is_some(),
        secrets: secrets.collect(),
        identities: row.workloads.iter().map(workload_identity).collect(),
        groups,
        members,
        created_at: rfc3339(row.created_ms),
        created_by: row.created_by.clone(),
    })
}

fn end_date(end_ms: Option<u64>, calendar: Calendar) -> Option<String> {
    end_ms.map(|end_ms| rfc3339(calendar.date_ms(end_ms)))
}

fn secret_report(secret: &SecretRow, used_ms: Option<u64>, ends_at: Option<String>) -> SecretReport {
    SecretReport {
        number: secret.number,
        label: secret.label.clone(),
        created_at: rfc3339(secret.created_ms),
        ends_at,
        networks: secret.networks.iter().map(ToString::to_string).collect(),
        last_used_on: used_ms.map(|used_ms| rfc3339(used_ms).chars().take(DATE_LENGTH).collect()),
    }
}

fn workload_identity(workload: &WorkloadRow) -> WorkloadIdentity {
    WorkloadIdentity { provider: workload.provider.clone(), claims: workload.claims.clone() }
}

/// The roles of a principal on one prefix, one report for each.
pub(crate) fn grant_reports(view: &dyn View, entry: &GrantEntry) -> Result<Vec<GrantReport>, ViewError> {
    // A principal is removed together with its grants.
    let principal = access::principal_name(view, entry.holder)?.unwrap_or_default();
    let calendar = calendar(view)?;
    let report = |grant: &RoleGrant| GrantReport {
        prefix: entry.prefix.to_string(),
        principal: principal.clone(),
        role: grant.role.into(),
        ends_at: end_date(grant.until_ms, calendar),
        granted_by: grant.by.clone(),
        granted_at: rfc3339(grant.at_ms),
    };
    Ok(entry.row.roles.iter().map(report).collect())
}

/// `None`: only programs sign in there.
pub(crate) fn provider_summary((name, row): &(String, ProviderRow)) -> Option<ProviderSummary> {
    let kind = match row {
        ProviderRow::Oidc(OidcRow { client_id: None, .. }) => return None,
        ProviderRow::Oidc(_) => ProviderKind::Oidc,
        ProviderRow::Ldap(_) => ProviderKind::Ldap,
    };
    Some(ProviderSummary { name: name.clone(), kind: kind.into() })
}

/// The settings of a provider, as a client would send them, without the secrets.
pub(crate) fn provider_report(name: String, row: ProviderRow, has_secret: bool, revision: u64) -> ProviderReport {
    let settings = match row {
        ProviderRow::Oidc(OidcRow {
            issuer,
            client_id,
            audience,
            groups_claim,
            required_claims,
            keys,
            are_keys_pinned,
            ca,
            ..
        }) => {
            // Keys that the nodes have fetched are no setting.
            let keys = keys.filter(|_| are_keys_pinned);
            ProviderSettings::Oidc(OidcSettings {
                issuer,
                client_id,
                client_secret: None,
                audience,
                groups_claim,
                required_claims,
                keys,
                ca,
            })
        }
        ProviderRow::Ldap(LdapRow { url, ca, bind_dn, users, groups, name_attribute, .. }) => {
            let (users, groups) = (search_settings(users), groups.map(search_settings));
            ProviderSettings::Ldap(LdapSettings {
                url,
                ca,
                bind_dn,
                bind_password: None,
                users,
                groups,
                name_attribute,
            })
        }
    };
    ProviderReport { name, settings, has_secret, revision: Some(revision) }
}

fn search_settings(LdapSearch { base, filter }: LdapSearch) -> SearchSettings {
    SearchSettings { base, filter }
}
