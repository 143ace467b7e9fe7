//! `/api/v1/providers`: the identity providers of the cluster.

use super::shared::{
    ACCESS_KEPT, ACCOUNT_PATTERN, BAD_ACCESS, CHECK_ONLY, IF_REVISION, NO_SUCH_PRINCIPAL, SETTINGS_CHANGED,
};
use crate::endpoint::ParameterKind::{Flag, Matching};
use crate::endpoint::{AdminCall, AdminEndpoint, AdminRight, AdminRoute, AnyEndpoint, ApiParameter};
use crate::errors::ApiError;
use crate::protocol::headers::revision_condition;
use http::Method;
use portolan_registry::{AccessChangeError, ProviderSettings, ProvidersReport, RegistryError};

pub(super) const ENDPOINTS: &[&dyn AnyEndpoint] = &[&LIST_PROVIDERS, &READ_PROVIDER, &SET_PROVIDER, &REMOVE_PROVIDER];

pub const LIST_PROVIDERS: AdminEndpoint<ProvidersReport> =
    AdminRoute::new(&Method::GET, "providers", "listProviders", AdminRight::AUDITORS)
        .summary("List the identity providers, without their secrets.")
        .returns(&[(200, "The providers as this node knows them.")])
        .handled_by(|call, (), ()| Box::pin(async move { Ok(call.registry.principals.providers()?) }));

pub const READ_PROVIDER: AdminEndpoint<ProvidersReport> =
    AdminRoute::new(&Method::GET, "providers/{name}", "readProvider", AdminRight::AUDITORS)
        .summary("Get one identity provider, without its secrets.")
        .takes(&[PROVIDER])
        .returns(&[(200, "The provider as this node knows it.")])
        .refuses(&[NO_SUCH_PRINCIPAL])
        .handled_by(|call, (), ()| Box::pin(read_provider(call)));

pub const SET_PROVIDER: AdminEndpoint<ProvidersReport, ProviderSettings> =
    AdminRoute::new(&Method::PUT, "providers/{name}", "setProvider", AdminRight::ADMINS)
        .summary("Create an identity provider, or replace its settings. The node connects to it first.")
        .takes(&[PROVIDER, UNCHECKED, CHECK_ONLY, IF_REVISION])
        .accepts("ProviderWanted")
        .returns(&[(200, "The settings are committed.")])
        .refuses(&[BAD_ACCESS, ACCESS_KEPT, SETTINGS_CHANGED])
        .handled_by(|call, (), wanted| Box::pin(set_provider(call, wanted)));

pub const REMOVE_PROVIDER: AdminEndpoint<ProvidersReport> =
    AdminRoute::new(&Method::DELETE, "providers/{name}", "removeProvider", AdminRight::ADMINS)
        .summary("Remove an identity provider. Its users cannot sign in any more.")
        .takes(&[PROVIDER, REMOVE_PROVIDER_UNCHECKED])
        .returns(&[(200, "The remaining providers.")])
        .refuses(&[BAD_ACCESS, NO_SUCH_PRINCIPAL, ACCESS_KEPT])
        .handled_by(|call, (), ()| {
            Box::pin(async move {
                Ok(call
                    .registry
                    .principals
                    .set_provider(&call.identity, &call.name, None, None, call.flag("unchecked")?, false)
                    .await?)
            })
        });

const PROVIDER: ApiParameter =
    ApiParameter::new("name", Matching(ACCOUNT_PATTERN), "Name of an identity provider.").in_path().example("corp");
const UNCHECKED: ApiParameter = ApiParameter::new(
    "unchecked",
    Flag,
    "true: commit the settings even if the provider does not answer, or no admin can sign in any more.",
);
const REMOVE_PROVIDER_UNCHECKED: ApiParameter =
    ApiParameter::new("unchecked", Flag, "true: remove the provider even if no admin can sign in any more.");

async fn read_provider(call: AdminCall) -> Result<ProvidersReport, ApiError> {
    let name = call.name;
    let mut report = call.registry.principals.providers()?;
    report.providers.retain(|provider| provider.name == name);
    if report.providers.is_empty() {
        return Err(RegistryError::Access(AccessChangeError::Unknown { kind: "provider", name }).into());
    }
    Ok(report)
}

async fn set_provider(call: AdminCall, wanted: ProviderSettings) -> Result<ProvidersReport, ApiError> {
    let unchecked = call.flag("unchecked")?;
    call.detail.set(&[audited_address(&wanted), ("unchecked", if unchecked { "true" } else { "false" })]);
    let expected = revision_condition(&call.parts.headers);
    // Limits the connections to providers.
    let _slot = call.transfers.reports.take().await?;
    Ok(call
        .registry
        .principals
        .set_provider(&call.identity, &call.name, Some(&wanted), expected, unchecked, call.is_dry_run()?)
        .await?)
}

/// Who identifies people and programs from now on, for the audit log. A URL with a password is invalid, but the log
/// must not have it either.
fn audited_address(wanted: &ProviderSettings) -> (&'static str, &str) {
    let (field, url) = match wanted {
        ProviderSettings::Oidc(settings) => ("issuer", settings.issuer.as_str()),
        ProviderSettings::Ldap(settings) => ("url", settings.url.as_str()),
    };
    (field, if url.contains('@') { "" } else { url })
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::audited_address;
    use serde_json::json;

    #[test]
    fn the_audit_log_gets_the_address_of_a_provider_but_no_password() {
        let users = json!({"base": "ou=people", "filter": "(uid={name})"});
        for (settings, expected) in [
            (json!({"oidc": {"issuer": "https://id.example.org"}}), ("issuer", "https://id.example.org")),
            (json!({"ldap": {"url": "ldaps://ldap.corp", "users": users}}), ("url", "ldaps://ldap.corp")),
            (json!({"oidc": {"issuer": "https://a:s3cret@id.example.org"}}), ("issuer", "")),
        ] {
            assert_eq!(audited_address(&serde_json::from_value(settings).unwrap()), expected);
        }
    }
}
