//! Reads the settings of the cluster as entries.

use super::entry::{SettingEntries, SettingEntry, SettingKind, SettingName, stored};
use super::identity::ClusterIdentity;
use super::spellings::requirement_text;
use crate::client::{ClientError, NodeClient};
use crate::commands::paged_report::read_all;
use portolan_api::endpoints::access::READ_ACCESS;
use portolan_api::endpoints::downstreams::LIST_DOWNSTREAMS;
use portolan_api::endpoints::gates::{LIST_GATES, LIST_SIGNERS};
use portolan_api::endpoints::lifecycle::LIST_LIFECYCLES;
use portolan_api::endpoints::principals::{LIST_GROUPS, LIST_ROBOTS, LIST_USERS};
use portolan_api::endpoints::providers::LIST_PROVIDERS;
use portolan_api::endpoints::repos::READ_REPOS;
use portolan_api::endpoints::roles::LIST_ROLES;
use portolan_api::endpoints::upstreams::LIST_UPSTREAMS;
use portolan_api::endpoints::webhooks::LIST_WEBHOOKS;
use portolan_process::error::CommandError;
use portolan_registry::gates::{BoundSigner, GateReport, RequirementReport, RequirementSettings, SignerReport};
use portolan_registry::protections::duration_text;
use portolan_registry::{
    AccessReport, DownstreamReport, DownstreamState, ImportRequest, OpenEnum, PrincipalReport, ProviderReport,
    ProviderSettings, RepoPrefix, UpstreamReport, WebhookReport,
};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io;

#[derive(Default)]
pub(super) struct LiveSettings {
    pub(super) cluster: ClusterIdentity,
    /// Gates name each signer with its prefix.
    pub(super) entries: SettingEntries,
    /// With the names of their groups.
    pub(super) users: BTreeMap<String, Vec<String>>,
    /// They are no entries, because a file would begin a finished one again.
    pub(super) migrations: Vec<RepoPrefix>,
    /// The webhooks and downstreams that send nothing, which no key of the file says.
    pub(super) paused: Vec<SettingName>,
    /// The gates that a restore has suspended, which no key says either.
    pub(super) suspended: Vec<SettingName>,
    /// Whether the node is older than downstreams.
    pub(super) lacks_downstreams: bool,
}

impl LiveSettings {
    pub(super) async fn read(client: &NodeClient) -> Result<Self, CommandError> {
        let mut live = Self::default();
        // This needs a leader and a finished upgrade. So the other lists are current, and each node knows dry runs.
        let lifecycles = client.call(&LIST_LIFECYCLES, &[]).strict().await;
        if matches!(lifecycles, Err(ClientError::Refused { status: 404, .. })) {
            return Err(io::Error::other(format!(
                "{} is no node of Portolan 0.4 or newer; upgrade the cluster",
                client.server()
            ))
            .into());
        }
        for (prefix, settings) in lifecycles?.data.prefixes {
            live.add(name_of(SettingKind::Prefix, &prefix, "")?, &settings.values());
        }
        live.read_access(client).await?;
        for one in client.call(&READ_REPOS, &[("n", "0")]).strict().await?.data.prefixes {
            live.add(SettingKind::Prefix.at(&one.prefix, ""), &one.settings.values());
        }
        for one in client.call(&LIST_SIGNERS, &[]).strict().await?.data.signers {
            live.add(name_of(SettingKind::Signer, &one.prefix, &one.name)?, &signer(&one));
        }
        for one in client.call(&LIST_GATES, &[]).strict().await?.data.gates {
            let name = name_of(SettingKind::Gate, &one.prefix, "")?;
            live.suspended.extend(one.suspended.then(|| name.clone()));
            live.add(name, &gate(&one, |_| true));
        }
        for one in client.call(&LIST_WEBHOOKS, &[]).strict().await?.data.webhooks {
            let name = name_of(SettingKind::Webhook, &one.prefix, &one.name)?;
            live.paused.extend((json!(one.state) == "paused").then(|| name.clone()));
            live.add(name, &webhook(&one)).origin = Some(one.origin.clone());
        }
        for one in client.call(&LIST_UPSTREAMS, &[]).strict().await?.data.upstreams {
            let name = name_of(SettingKind::Upstream, &one.prefix, "")?;
            if one.migrate {
                live.migrations.push(name.prefix);
            } else if !one.ending {
                if let Some(settings) = one.import_settings.as_ref().filter(|settings| !settings.from.is_empty()) {
                    live.add(SettingKind::Import.at(&name.prefix, ""), &import(settings));
                }
                live.add(name, &upstream(&one));
            }
        }
        live.read_downstreams(client).await?;
        Ok(live)
    }

    pub(super) async fn read_downstreams(&mut self, client: &NodeClient) -> Result<(), CommandError> {
        let listed = client.call(&LIST_DOWNSTREAMS, &[]).strict().await;
        // A cluster can have downstreams only after the upgrade of all its nodes.
        self.lacks_downstreams = listed.as_ref().is_err_and(ClientError::is_not_found);
        if self.lacks_downstreams {
            return Ok(());
        }

        for one in listed?.data.downstreams {
            let name = SettingKind::Downstream.at(&one.prefix, &one.name);
            self.paused.extend((one.state == DownstreamState::Paused).then(|| name.clone()));
            self.add(name, &downstream(&one));
        }
        Ok(())
    }

    async fn read_access(&mut self, client: &NodeClient) -> Result<(), CommandError> {
        // Unlike the other lists, this one refuses a client who would see only a part.
        for one in client.call(&LIST_PROVIDERS, &[]).strict().await?.data.providers {
            self.add(SettingKind::Provider.named(&one.name), &provider(&one));
        }

        let report = client.call(&READ_ACCESS, &[]).strict().await?.data;
        self.cluster = ClusterIdentity::of(&report, client.server());
        self.add(SettingKind::Access.named(""), &access(&report));

        let mut members: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for user in read_all(client, &LIST_USERS, &[]).await?.data.principals {
            user.groups.iter().for_each(|group| members.entry(group.clone()).or_default().push(user.name.clone()));
            self.users.insert(user.name, user.groups);
        }
        for one in read_all(client, &LIST_GROUPS, &[]).await?.data.principals {
            let members = members.remove(&one.name).filter(|_| one.provider.is_none());
            let values =
                json!({ "members": members, "provider": one.provider, "group": one.group, "disabled": !one.enabled });
            self.add(SettingKind::Group.named(&one.name), &values).is_disabled_by_hand = is_disabled_by_hand(&one);
        }
        for one in read_all(client, &LIST_ROBOTS, &[]).await?.data.principals {
            let values = json!({
                "home": one.home,
                "certificate": one.certificate,
                "identity": Vec::from_iter(one.identities.iter().map(ToString::to_string)),
                "disabled": !one.enabled,
            });
            self.add(SettingKind::Robot.named(&one.name), &values).is_disabled_by_hand = is_disabled_by_hand(&one);
        }
        for one in read_all(client, &LIST_ROLES, &[]).await?.data.grants {
            let OpenEnum::Known(role) = one.role else {
                return Err(
                    io::Error::other(format!("unknown role {}; use the version of the cluster", one.role)).into()
                );
            };
            self.add(
                name_of(SettingKind::Role(role), &one.prefix, &one.principal)?,
                &json!({ "ends_at": one.ends_at }),
            );
        }
        Ok(())
    }

    fn add(&mut self, name: SettingName, values: &Value) -> &mut SettingEntry {
        let kind = name.kind;
        let entry = self.entries.entry(name).or_default();
        add_values(kind, entry, values);
        entry
    }
}

/// Puts the values of a report into an entry, in their usual spellings.
pub(super) fn add_values(kind: SettingKind, entry: &mut SettingEntry, values: &Value) {
    for key in kind.keys() {
        // The API accepts a few values that no option does. They stay as they are.
        let spell = |value: &Value| {
            value.as_str().and_then(|text| key.spell(text).ok()).map_or_else(|| value.clone(), Value::from)
        };
        let value = &values[key.name];
        key.set(entry, value.as_array().map_or_else(|| spell(value), |items| items.iter().map(spell).collect()));
    }
}

/// A cluster that has not recorded who disabled an account gets the safe answer.
const fn is_disabled_by_hand(account: &PrincipalReport) -> bool {
    !account.enabled && !account.disabled_by_file
}

fn name_of(kind: SettingKind, prefix: &str, name: &str) -> io::Result<SettingName> {
    Ok(kind.at(&RepoPrefix::parse(prefix).map_err(io::Error::other)?, name))
}

pub(super) fn access(report: &AccessReport) -> Value {
    json!({ "mode": report.mode, "cut_off_limit": report.cut_off_limit_ms.map(duration_text) })
}

pub(super) fn import(import: &ImportRequest) -> Value {
    json!({ "from": import.from, "every": import.every_ms.map(duration_text) })
}

pub(super) fn provider(report: &ProviderReport) -> Value {
    match &report.settings {
        ProviderSettings::Oidc(own) => json!({
            "oidc": own.issuer,
            "client_id": own.client_id,
            "client_secret": report.has_secret.then(stored),
            "audience": own.audience,
            "groups_claim": own.groups_claim,
            "require": Vec::from_iter(own.required_claims.iter().map(|(name, value)| format!("{name}={value}"))),
            "keys": own.keys,
            "ca": own.ca,
        }),
        ProviderSettings::Ldap(own) => json!({
            "ldap": own.url,
            "users": own.users.base,
            "users_filter": own.users.filter,
            "name_attribute": own.name_attribute,
            "groups": own.groups.as_ref().map(|groups| &groups.base),
            "groups_filter": own.groups.as_ref().map(|groups| &groups.filter),
            "bind_dn": own.bind_dn,
            "bind_password": report.has_secret.then(stored),
            "ca": own.ca,
        }),
    }
}

pub(super) fn signer(report: &SignerReport) -> Value {
    json!({
        "key": report.key,
        "issuer": report.issuer,
        "identity": report.identity,
        "trusted_root": report.trusted_root_json,
        "certificates": report.certificates,
        "subject": report.subjects,
        "timestamp_ca": report.timestamp_ca,
        "aws_profile": report.aws_profiles,
    })
}

pub(super) fn gate(report: &GateReport, needs_prefix: impl Fn(&BoundSigner) -> bool) -> Value {
    let name = |signer: &BoundSigner| {
        if needs_prefix(signer) { format!("{}:{}", signer.prefix, signer.name) } else { signer.name.clone() }
    };
    let text = |one: &RequirementReport| {
        let signers = one.signers.iter().map(name).collect();
        requirement_text(RequirementSettings { predicate_type: one.predicate_type.clone(), signers })
    };
    let (attested, signed_by): (Vec<_>, Vec<_>) =
        report.requirements.iter().map(text).partition(|text| text.contains('='));
    let rule = report.severity.as_ref();
    let denied = rule.into_iter().flat_map(|rule| &rule.deny).map(|one| format!("{}={}ms", one.severity, one.grace_ms));
    json!({
        "tags": report.tags,
        "signed_by": signed_by,
        "attested": attested,
        "deny_severity": Vec::from_iter(denied),
        "include_unfixed": rule.map(|rule| rule.include_unfixed),
        "max_database_age": rule.and_then(|rule| rule.max_database_age_ms).map(duration_text),
        "caches": report.caches,
        "min_age": report.min_age_ms.map(duration_text),
        "rehearse": report.rehearse,
    })
}

pub(super) fn webhook(report: &WebhookReport) -> Value {
    json!({
        "url": stored(),
        "secret": stored(),
        "headers": report.has_headers.then(stored),
        "on": report.on,
        "tags": report.tags,
        "format": report.format,
        "ca": report.ca,
        "registry": report.registry,
        "via": report.via,
    })
}

pub(super) fn downstream(report: &DownstreamReport) -> Value {
    json!({
        "url": report.url,
        "credentials": report.has_credentials.then(stored),
        "credential_helper": report.credential_helper,
        "ca": report.ca,
        "allow_host": report.allow_hosts,
        "via": report.via,
        "only": report.only,
        "tags": report.tags,
        "rate": report.bytes_per_second.map(|rate| format!("{rate}B")),
        "overwrite": report.overwrite,
        "no_attachments": report.no_attachments,
        "ignore_never_outside": report.ignore_never_outside,
    })
}

pub(super) fn upstream(report: &UpstreamReport) -> Value {
    json!({
        "url": report.url,
        "credentials": report.has_credentials.then(stored),
        "credential_helper": report.credential_helper,
        "ca": report.ca,
        "allow_host": report.allow_hosts,
        "check": report.check_ms.map(duration_text),
        "keep": report.keep_ms.map(duration_text),
        "via": report.via,
        "only": report.only,
        "mirror_of": report.mirror_of,
        "mirror_host": report.mirror_host,
        "follow": report.follow,
        "tags": report.tags,
        "platforms": report.platforms,
        "ignore_never_outside": report.ignore_never_outside,
        "rate": report.bytes_per_second.map(|rate| format!("{rate}B")),
    })
}
