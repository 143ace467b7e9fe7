//! `portolan provider`: identity providers.

use super::admin_api::print_result;
use super::replacement::{SettingReplacement, incomplete};
use super::revocation::require_confirmed;
use super::settings::spellings::compared_attribute;
use super::terminal::{print_report, render_table, table};
use crate::cli::{ProviderCommand, ProviderRemoveArgs, ProviderSetArgs, QueryArgs};
use crate::client::NodeClient;
use crate::request::TIMEOUT;
use portolan_api::endpoints::providers::{LIST_PROVIDERS, REMOVE_PROVIDER, SET_PROVIDER};
use portolan_config::text_file::read_text;
use portolan_process::error::{CommandError, UsageError};
use portolan_registry::{LdapSettings, OidcSettings, ProviderSettings, ProvidersReport, SearchSettings};
use std::path::Path;

/// Factor for the time limit of new settings, because the node tries several requests to the provider.
const TRIAL_FACTOR: u32 = 6;
/// Attribute with the name of a person, if the filter does not say it.
const NAME_ATTRIBUTE: &str = "uid";

/// Adds, changes, removes or lists identity providers.
///
/// # Errors
/// Fails if a file cannot be read, the node refuses the settings, or it does not answer.
pub async fn run(command: &ProviderCommand) -> Result<(), CommandError> {
    match command {
        ProviderCommand::Set(args) => set(args).await,
        ProviderCommand::Rm(args) => remove(args).await,
        ProviderCommand::Ls(args) => list(args).await,
    }
}

async fn set(args: &ProviderSetArgs) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&args.query.server)?;
    let find = |all: &ProvidersReport| all.providers.iter().find(|one| one.name == args.name).cloned();
    let listed = client.call(&LIST_PROVIDERS, &[]).strict().await?;
    let is_new = find(&listed.data).is_none();
    let old = SettingReplacement::new(&args.merging, find(&listed.data));
    let wanted = settings(args, old.kept().map(|old| old.settings.clone()))?;

    let checked = if args.unchecked { "saved without a check" } else { "saved; this node can use it" };
    let request = client.call(&SET_PROVIDER, &parameters(&args.name, args.unchecked)).body(&wanted);
    let request = request.if_match(old.etag_or_absent(|old| old.revision));
    let report = request.within(TIMEOUT.saturating_mul(TRIAL_FACTOR)).await?;
    old.with_secrets(&report.data.changed).print(&args.query, find(&report.data).as_ref())?;
    print_result(&args.query, &report, |_| format!("provider {}: {checked}", args.name))?;
    // Other settings may admit fewer people.
    if is_new { Ok(()) } else { require_confirmed(&report.data.unconfirmed) }
}

async fn remove(args: &ProviderRemoveArgs) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&args.query.server)?;
    let report = client.call(&REMOVE_PROVIDER, &parameters(&args.name, args.unchecked)).await?;
    print_result(&args.query, &report, |_| format!("removed provider {}", args.name))?;
    require_confirmed(&report.data.unconfirmed)
}

async fn list(args: &QueryArgs) -> Result<(), CommandError> {
    let report = NodeClient::from_args(&args.server)?.call(&LIST_PROVIDERS, &[]).await?;
    Ok(print_report(&report, args.json, render_list)?)
}

/// The parameters of a change of a provider.
fn parameters(name: &str, unchecked: bool) -> Vec<(&'static str, &str)> {
    [("name", name)].into_iter().chain(unchecked.then_some(("unchecked", "true"))).collect()
}

/// The settings in the arguments, with the content of the files that they name.
fn settings(args: &ProviderSetArgs, kept: Option<ProviderSettings>) -> Result<ProviderSettings, CommandError> {
    let is_oidc = [&args.oidc, &args.client_id, &args.audience, &args.groups_claim].iter().any(|text| text.is_some())
        || args.client_secret_file.is_some()
        || args.keys.is_some()
        || !args.require.is_empty();
    let of_ldap =
        [&args.ldap, &args.users, &args.users_filter, &args.name_attribute, &args.groups, &args.groups_filter];
    let is_ldap = of_ldap.iter().any(|text| text.is_some()) || args.bind_password_file.is_some();
    let wanted = match kept {
        None if is_ldap => ProviderSettings::Ldap(ldap_settings(args, None)?),
        None => ProviderSettings::Oidc(oidc_settings(args, None)?),
        Some(ProviderSettings::Ldap(kept)) if !is_oidc => ProviderSettings::Ldap(ldap_settings(args, Some(&kept))?),
        Some(ProviderSettings::Oidc(kept)) if !is_ldap => ProviderSettings::Oidc(oidc_settings(args, Some(&kept))?),
        Some(_) => return Err(CommandError::Usage(UsageError::OtherProviderKind)),
    };
    missing_option(&wanted).map_or(Ok(wanted), |option| Err(incomplete(option)))
}

fn missing_option(wanted: &ProviderSettings) -> Option<&'static str> {
    match wanted {
        ProviderSettings::Oidc(own) if own.issuer.is_empty() => Some("--oidc or --ldap"),
        ProviderSettings::Oidc(own) if own.client_id.is_none() => {
            (own.client_secret.is_some() || !own.required_claims.is_empty()).then_some("--client-id")
        }
        ProviderSettings::Ldap(own) if own.url.is_empty() => Some("--ldap"),
        ProviderSettings::Ldap(own) if own.users.base.is_empty() => Some("--users"),
        ProviderSettings::Ldap(own) if own.bind_dn.is_none() && own.bind_password.is_some() => Some("--bind-dn"),
        _ => None,
    }
}

/// The given value, or else the kept one, or else the default.
fn first_of(values: [Option<&String>; 2], default: &str) -> String {
    values.into_iter().flatten().next().map_or(default, String::as_str).to_owned()
}

fn oidc_settings(args: &ProviderSetArgs, kept: Option<&OidcSettings>) -> Result<OidcSettings, CommandError> {
    Ok(OidcSettings {
        issuer: first_of([args.oidc.as_ref(), kept.map(|old| &old.issuer)], ""),
        client_id: args.client_id.clone().or_else(|| kept?.client_id.clone()),
        client_secret: read_secret(args.client_secret_file.as_deref())?,
        audience: first_of([args.audience.as_ref(), kept.map(|old| &old.audience)], "portolan"),
        groups_claim: args.groups_claim.clone().or_else(|| kept?.groups_claim.clone()),
        required_claims: match kept {
            Some(old) if args.require.is_empty() => old.required_claims.clone(),
            _ => args.require.iter().cloned().collect(),
        },
        keys: read(args.keys.as_deref())?.or_else(|| kept?.keys.clone()),
        ca: read(args.ca_file.as_deref())?.or_else(|| kept?.ca.clone()),
    })
}

fn ldap_settings(args: &ProviderSetArgs, kept: Option<&LdapSettings>) -> Result<LdapSettings, CommandError> {
    let (users, groups) = (kept.map(|old| &old.users), kept.and_then(|old| old.groups.as_ref()));
    let compared = args.users_filter.as_deref().and_then(compared_attribute).unwrap_or(NAME_ATTRIBUTE);
    Ok(LdapSettings {
        url: first_of([args.ldap.as_ref(), kept.map(|old| &old.url)], ""),
        ca: read(args.ca_file.as_deref())?.or_else(|| kept?.ca.clone()),
        bind_dn: args.bind_dn.clone().or_else(|| kept?.bind_dn.clone()),
        bind_password: read_secret(args.bind_password_file.as_deref())?,
        users: SearchSettings {
            base: first_of([args.users.as_ref(), users.map(|old| &old.base)], ""),
            filter: first_of([args.users_filter.as_ref(), users.map(|old| &old.filter)], "(uid={name})"),
        },
        groups: args.groups.as_ref().or(groups.map(|old| &old.base)).map(|base| SearchSettings {
            base: base.clone(),
            filter: first_of([args.groups_filter.as_ref(), groups.map(|old| &old.filter)], "(member={dn})"),
        }),
        name_attribute: first_of([args.name_attribute.as_ref(), kept.map(|old| &old.name_attribute)], compared),
    })
}

fn read(file: Option<&Path>) -> Result<Option<String>, CommandError> {
    file.map(|file| read_text(file).map_err(CommandError::file(file))).transpose()
}

/// Reads a secret. Editors end a file with a line feed, which does not belong to it.
fn read_secret(file: Option<&Path>) -> Result<Option<String>, CommandError> {
    Ok(read(file)?.map(|text| text.trim_end_matches(['\r', '\n']).to_owned()))
}

fn render_list(report: &ProvidersReport) -> String {
    if report.providers.is_empty() {
        return "no identity providers; add one with `portolan provider set`".to_owned();
    }
    let mut rows = table(&["NAME", "KIND", "ADDRESS", "FOR"]);
    for provider in &report.providers {
        let (kind, address, purpose) = match &provider.settings {
            ProviderSettings::Oidc(OidcSettings { issuer, client_id: Some(_), .. }) => {
                ("oidc", issuer, "people and jobs")
            }
            ProviderSettings::Oidc(OidcSettings { issuer, .. }) => ("oidc", issuer, "jobs"),
            ProviderSettings::Ldap(LdapSettings { url, .. }) => ("ldap", url, "people"),
        };
        rows.add_row([provider.name.as_str(), kind, address, purpose]);
    }
    render_table(&rows)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{ProviderSetArgs, ProvidersReport, render_list, settings};
    use crate::cli::{Cli, CliCommand, ProviderCommand};
    use clap::Parser;
    use portolan_registry::ProviderReport;
    use serde_json::{Value, json};

    fn args(arguments: &[&str]) -> ProviderSetArgs {
        let arguments = ["portolan", "provider", "set", "corp"].iter().chain(arguments);
        match Cli::try_parse_from(arguments).unwrap().command {
            CliCommand::Provider(ProviderCommand::Set(args)) => *args,
            other => panic!("not provider set: {other:?}"),
        }
    }

    fn wanted(arguments: &[&str]) -> Value {
        serde_json::to_value(settings(&args(arguments), None).unwrap()).unwrap()
    }

    #[test]
    fn the_arguments_and_their_files_become_settings() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("secret");
        std::fs::write(&file, "\u{feff}s3cret\r\n").unwrap();
        let file = file.to_str().unwrap();
        let ci = wanted(&["--oidc", "https://token.actions.githubusercontent.com"]);
        assert_eq!((&ci["oidc"]["audience"], &ci["oidc"]["client_id"]), (&json!("portolan"), &Value::Null));
        let people = wanted(&["--oidc", "https://id", "--client-id", "registry", "--client-secret-file", file]);
        assert_eq!(people["oidc"]["client_secret"], "s3cret");
        let bind = ["--bind-dn", "cn=registry", "--bind-password-file", file];
        let directory =
            ["--ldap", "ldaps://dc", "--users", "dc=corp", "--users-filter", "(&(sAMAccountName={name})(x=y))"];
        let directory = &wanted(&[&directory[..], &["--groups", "dc=corp"], &bind].concat())["ldap"];
        assert_eq!(
            (&directory["name_attribute"], &directory["bind_password"]),
            (&json!("sAMAccountName"), &json!("s3cret"))
        );
        assert_eq!(directory["groups"], json!({"base": "dc=corp", "filter": "(member={dn})"}));
        assert_eq!(wanted(&["--ldap", "ldaps://dc", "--users", "dc=corp"])["ldap"]["name_attribute"], "uid");
    }

    #[test]
    fn a_new_provider_needs_its_address_and_what_its_options_depend_on() {
        for (arguments, missing) in [
            (&[][..], "--oidc or --ldap"),
            (&["--ldap", "ldaps://dc"], "--users"),
            (&["--users", "dc=corp"], "--ldap"),
            (&["--ldap", "ldaps://dc", "--users", "dc=corp", "--bind-password-file", "/dev/null"], "--bind-dn"),
            (&["--oidc", "https://id", "--client-secret-file", "/dev/null"], "--client-id"),
            (&["--oidc", "https://id", "--require", "hd=example.org"], "--client-id"),
        ] {
            let error = settings(&args(arguments), None).err().unwrap().to_string();
            assert!(error.ends_with(missing), "{arguments:?}: {error}");
        }
    }

    #[test]
    fn the_list_says_what_each_provider_is_for() {
        let provider = |name: &str, arguments: &[&str]| ProviderReport {
            revision: None,
            name: name.to_owned(),
            settings: settings(&args(arguments), None).unwrap(),
            has_secret: false,
        };
        let providers = vec![
            provider("github", &["--oidc", "https://token.example.org"]),
            provider("corp", &["--ldap", "ldaps://dc", "--users", "dc=corp"]),
        ];
        let text = render_list(&ProvidersReport { providers, changed: [].into(), unconfirmed: Vec::new() });
        let rows: Vec<&str> = text.lines().skip(1).map(str::trim).collect();
        assert!(rows[0].starts_with("github") && rows[0].ends_with("jobs"), "{text}");
        assert!(rows[1].contains("ldaps://dc") && rows[1].ends_with("people"), "{text}");
    }
}
