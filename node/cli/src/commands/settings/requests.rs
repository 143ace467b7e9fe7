//! The bodies of the requests for entries.

use super::entry::{SettingEntries, SettingEntry, SettingKind};
use super::plan::{requirements, signer_of};
use crate::cli::{blob_checks, claim, denied, partition, tag_reads};
use crate::commands::webhook::filled_lines;
use portolan_meta::policy::Regions;
use portolan_registry::gates::{GateSettings, SignerSettings};
use portolan_registry::scanning::SeveritySettings;
use portolan_registry::{
    AccessMode, AccessSettings, AckSetting, DownstreamSettings, ImportRequest, LdapSettings, LifecycleSettings,
    OidcSettings, ProviderSettings, RepoPrefix, RepoSettings, SearchSettings, UpstreamSettings, WebhookSettings,
};
use portolan_units::parse::{milliseconds, size};

/// `None` keeps the stored value, and an empty text removes it.
fn secret(entry: &SettingEntry, key: &str) -> Option<String> {
    if entry.has(key) { entry.secrets.get(key).cloned() } else { Some(String::new()) }
}

fn credentials(entry: &SettingEntry) -> Option<String> {
    secret(entry, "credentials").filter(|_| !entry.has("credential_helper")).map(|login| login.trim().to_owned())
}

pub(super) fn access(entry: &SettingEntry) -> AccessSettings {
    let mode = match entry.text("mode").as_deref() {
        Some("open") => AccessMode::Open,
        Some("rehearse") => AccessMode::Rehearse,
        _ => AccessMode::Enforce,
    };
    AccessSettings { mode, cut_off_limit_ms: entry.parsed("cut_off_limit", milliseconds) }
}

pub(super) fn provider(entry: &SettingEntry) -> ProviderSettings {
    let default =
        |name: &str| Some(SettingKind::Provider.keys().iter().find(|key| key.name == name)?.default_in(entry));
    let text = |key: &str| entry.text(key).or_else(|| default(key)).unwrap_or_default();
    if entry.has("ldap") {
        return ProviderSettings::Ldap(LdapSettings {
            url: text("ldap"),
            ca: entry.text("ca"),
            bind_dn: entry.text("bind_dn"),
            bind_password: entry.secrets.get("bind_password").cloned(),
            users: SearchSettings { base: text("users"), filter: text("users_filter") },
            groups: entry.text("groups").map(|base| SearchSettings { base, filter: text("groups_filter") }),
            name_attribute: text("name_attribute"),
        });
    }
    ProviderSettings::Oidc(OidcSettings {
        issuer: text("oidc"),
        client_id: entry.text("client_id"),
        client_secret: secret(entry, "client_secret"),
        audience: text("audience"),
        groups_claim: entry.text("groups_claim"),
        required_claims: entry.each("require", claim).into_iter().collect(),
        keys: entry.text("keys"),
        ca: entry.text("ca"),
    })
}

pub(super) fn signer(entry: &SettingEntry) -> SignerSettings {
    // The node may have another default than the one with which this program compares.
    let public_root = || entry.text("issuer").and_then(|_| SignerSettings::stored_root(None).ok());
    SignerSettings {
        key: entry.text("key"),
        issuer: entry.text("issuer"),
        identity: entry.text("identity"),
        trusted_root: entry.text("trusted_root").or_else(public_root),
        certificates: entry.text("certificates"),
        subjects: entry.list("subject"),
        timestamp_ca: entry.text("timestamp_ca"),
        aws_profiles: entry.list("aws_profile"),
    }
}

pub(super) fn upstream(entry: &SettingEntry) -> UpstreamSettings {
    // The node keeps an omitted value, and refuses each other one until its upgrade is finished.
    let names_residency = entry.has("ignore_never_outside") || entry.lines.contains_key("ignore_never_outside");
    UpstreamSettings {
        url: entry.text("url").unwrap_or_default(),
        credentials: credentials(entry),
        credential_helper: entry.text("credential_helper"),
        ca: entry.text("ca"),
        allow_hosts: entry.list("allow_host"),
        check_ms: entry.parsed("check", milliseconds),
        keep_ms: entry.parsed("keep", milliseconds),
        migrate: false,
        via: entry.list("via"),
        only: entry.list("only"),
        mirror_of: entry.text("mirror_of"),
        mirror_host: entry.text("mirror_host"),
        follow: entry.has("follow").then_some(true),
        tags: entry.text("tags"),
        bytes_per_second: entry.parsed("rate", crate::cli::fetch_rate),
        platforms: entry.list("platforms"),
        ignore_never_outside: names_residency.then(|| entry.has("ignore_never_outside")),
        accept_older: false,
    }
}

pub(super) fn downstream(entry: &SettingEntry) -> DownstreamSettings {
    DownstreamSettings {
        url: entry.text("url").unwrap_or_default(),
        credentials: credentials(entry),
        credential_helper: entry.text("credential_helper"),
        ca: entry.text("ca"),
        allow_hosts: entry.list("allow_host"),
        via: entry.list("via"),
        only: entry.list("only"),
        tags: entry.text("tags"),
        bytes_per_second: entry.parsed("rate", crate::cli::fetch_rate),
        overwrite: entry.has("overwrite"),
        no_attachments: entry.has("no_attachments"),
        ignore_never_outside: entry.has("ignore_never_outside"),
    }
}

pub(super) fn import(entry: &SettingEntry) -> ImportRequest {
    ImportRequest { from: entry.list("from"), every_ms: entry.parsed("every", milliseconds) }
}

pub(super) fn placement(entry: &SettingEntry) -> RepoSettings {
    let named = |key: &str| entry.has(key).then(|| entry.list(key).into_iter().collect());
    let regions = entry.text("regions").map(|_| Regions::All).or_else(|| named("regions").map(Regions::Only));
    RepoSettings {
        regions: regions.or_else(|| named("never_outside").map(Regions::NeverOutside)),
        copies: entry.number("copies"),
        ack: entry
            .number("ack_regions")
            .zip(entry.number("ack_copies"))
            .map(|(regions, copies)| AckSetting { regions, copies }),
        tag_reads: entry.parsed("tag_reads", tag_reads),
        partition: entry.parsed("without_leader", partition),
        blob_checks: entry.parsed("blob_checks", blob_checks),
    }
}

pub(super) fn lifecycle(entry: &SettingEntry) -> LifecycleSettings {
    LifecycleSettings {
        retention: entry.has("retention").then(|| entry.list("retention")),
        immutable: entry.text("immutable"),
        quota_bytes: entry.parsed("quota", size),
        restore_ms: entry.parsed("restore", milliseconds),
    }
}

/// Names each signer with its prefix, because the cluster may still have a nearer one that is pruned later.
pub(super) fn gate(entry: &SettingEntry, prefix: &RepoPrefix, target: &SettingEntries) -> GateSettings {
    let mut requirements = requirements(entry);
    for name in requirements.iter_mut().flat_map(|one| &mut one.signers) {
        if let Some(signer) = signer_of(target, prefix, name) {
            *name = format!("{}:{}", signer.prefix, signer.name);
        }
    }
    let severity = entry.has("deny_severity").then(|| SeveritySettings {
        deny: entry.each("deny_severity", denied),
        include_unfixed: entry.has("include_unfixed"),
        max_database_age_ms: entry.parsed("max_database_age", milliseconds),
    });
    GateSettings {
        tags: entry.text("tags"),
        requirements,
        severity,
        caches: Some(entry.parsed("caches", str::parse)),
        min_age_ms: entry.parsed("min_age", milliseconds),
        rehearse: entry.has("rehearse"),
    }
}

pub(super) fn webhook(entry: &SettingEntry, server: &str) -> WebhookSettings {
    let lines = |key: &str| secret(entry, key).map(|text| filled_lines(&text));
    WebhookSettings {
        url: secret(entry, "url"),
        on: entry.list("on"),
        tags: entry.text("tags"),
        format: entry.text("format"),
        secrets: lines("secret"),
        headers: lines("headers").map(|lines| lines.into_iter().filter(|line| !line.starts_with('#')).collect()),
        ca: entry.text("ca"),
        registry: entry.text("registry").or_else(|| Some(server.to_owned())),
        via: entry.list("via"),
    }
}
