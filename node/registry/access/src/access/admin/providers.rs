//! Identity providers.

use super::changes::{ChangeRight, invalid};
use super::public_issuers::admits_strangers;
use super::reports::provider_report;
use super::service::AccessAdmin;
use crate::access::people::{ProviderError, with_secret};
use crate::access::report::{LdapSettings, OidcSettings, ProviderSettings, ProvidersReport, SearchSettings};
use portolan_auth::Identity;
use portolan_meta::command::AccessChange;
use portolan_meta::keyring::sealed;
use portolan_meta::outcome::AccessRefusal;
use portolan_meta::row::{ExternalId, LdapRow, LdapSearch, OidcRow, ProviderRow, is_principal_name};
use portolan_meta::{access, level};
use portolan_registry_base::credentials::{SecretChanges, secret_changes};
use portolan_registry_base::error::{AccessChangeError, RegistryError};

/// Names with another meaning: robots with a client certificate, and the address to which browsers return.
const RESERVED_NAMES: [&str; 2] = [ExternalId::CERTIFICATE, "callback"];

impl AccessAdmin {
    /// The identity providers, without their secrets.
    ///
    /// # Errors
    /// `View`.
    pub fn providers(&self) -> Result<ProvidersReport, RegistryError> {
        let state = self.reader.local();
        let mut providers = Vec::new();
        for (name, mut row) in state.read(access::providers)? {
            let has_secret =
                row.secret_mut().is_some() || state.read(|view| sealed(view, &row.secret_name(&name)))?.is_some();
            let revision = state.read(|view| access::provider_revision(view, &name))?;
            providers.push(provider_report(name, row, has_secret, revision));
        }
        Ok(ProvidersReport { providers, changed: SecretChanges::new(), unconfirmed: Vec::new() })
    }

    /// Creates, replaces or removes an identity provider. Without `unchecked`, the node connects to new settings first,
    /// and in the mode `enforce`, an admin who can sign in has to remain. A secret that the request omits stays,
    /// unless it would go to another address. With `expected`, the provider must still have that revision.
    ///
    /// # Errors
    /// `Denied`; `Access`, also if the settings are invalid, the provider refuses them, or no admin would remain;
    /// `NoQuorum`, `NotConfirmed`.
    pub async fn set_provider(
        &self,
        by: &Identity,
        name: &str,
        wanted: Option<&ProviderSettings>,
        expected: Option<u64>,
        unchecked: bool,
        is_dry_run: bool,
    ) -> Result<ProvidersReport, RegistryError> {
        let right = ChangeRight::admin();
        // Before the node connects to an address that somebody else has chosen.
        self.changes.author(by, &right).await?;
        let mut row = match wanted {
            Some(settings) => {
                if !is_principal_name(name) || RESERVED_NAMES.contains(&name) {
                    return Err(invalid("name", "letters, digits and . _ - @ +; not certificate or callback").into());
                }
                let state = self.reader.linearizable().await?;
                let revision = state.read(|view| access::provider_revision(view, name))?;
                if expected.is_some_and(|expected| expected != revision) {
                    return Err(RegistryError::SettingsChanged);
                }

                let mut row = provider_row(settings, None);
                let stored = state.read(access::providers)?.into_iter().find(|(stored, _)| stored == name);
                check_admission(&row, stored.map(|(_, stored)| stored).as_ref())?;

                // A new secret also replaces one whose key is lost.
                if row.secret_mut().is_none() {
                    row = provider_row(settings, state.read(|view| with_secret(view, &self.credentials, name))?);
                }
                if matches!(&row, ProviderRow::Oidc(row) if !row.required_claims.is_empty())
                    && self.reader.local().read(level::level)? < level::REQUIRED_CLAIMS
                {
                    return Err(AccessChangeError::UpgradeFirst.into());
                }
                // With an invalid directory, the nodes could not tell whether an unknown user exists.
                self.people.check_settings(name, &row).map_err(|error| invalid("provider", error.to_string()))?;
                Some(if unchecked || is_dry_run {
                    row
                } else {
                    self.people.try_provider(name, row).await.map_err(unusable)?
                })
            }
            None => None,
        };
        let changed = row.clone().map(|row| self.changed_secret(name, row)).unwrap_or_default();
        let mut secret = None;
        if let Some(row) = &mut row
            && self.reader.local().read(level::level)? >= level::KEYRING
            && let Some(plain) = row.secret_mut().take()
            && !is_dry_run
        {
            secret = Some(self.credentials.encrypt(&row.secret_name(name), plain.as_bytes()).await?);
        }
        let change =
            AccessChange::SetProvider { name: name.to_owned(), row, may_lock_out: unchecked, secret, expected };
        let unconfirmed = self.changes.commit(by, &right, change, is_dry_run).await.map_err(|error| match error {
            RegistryError::Access(AccessChangeError::Refused(AccessRefusal::UnknownProvider(name))) => {
                AccessChangeError::Unknown { kind: "identity provider", name }.into()
            }
            other => other,
        })?;
        Ok(ProvidersReport { changed, unconfirmed, ..self.providers()? })
    }

    fn changed_secret(&self, name: &str, new: ProviderRow) -> SecretChanges {
        let option = if matches!(new, ProviderRow::Oidc(_)) { "client_secret" } else { "bind_password" };
        let old = self.reader.local().read(|view| with_secret(view, &self.credentials, name)).ok().flatten();
        let [old, new] =
            [old, Some(new)].map(|row| row.and_then(|mut row| row.secret_mut().take()).unwrap_or_default());
        secret_changes(option, old, new)
    }
}

/// Refuses a provider that lets strangers sign in. A stored one keeps working while its people stay the same, so that
/// an admin can still replace its secret.
fn check_admission(new: &ProviderRow, stored: Option<&ProviderRow>) -> Result<(), AccessChangeError> {
    let ProviderRow::Oidc(new) = new else { return Ok(()) };
    let is_stored = matches!(stored, Some(ProviderRow::Oidc(old))
        if old.issuer == new.issuer && old.client_id == new.client_id && old.required_claims == new.required_claims);

    admits_strangers(new).filter(|_| !is_stored).map_or(Ok(()), |reason| Err(invalid("provider", reason)))
}

/// The provider has refused a test, or did not answer.
fn unusable(error: ProviderError) -> RegistryError {
    match error {
        ProviderError::Registry(error) => *error,
        error => invalid("provider", format!("{error}; `unchecked` saves the settings nevertheless")).into(),
    }
}

/// `known`: the current settings, whose secret stays if the new ones have none.
fn provider_row(settings: &ProviderSettings, known: Option<ProviderRow>) -> ProviderRow {
    match settings.clone() {
        ProviderSettings::Oidc(wanted) => {
            let OidcSettings { issuer, client_id, client_secret, audience, groups_claim, required_claims, keys, ca } =
                wanted;
            let kept = match known {
                Some(ProviderRow::Oidc(known)) if known.issuer == issuer && known.client_id == client_id => {
                    known.client_secret
                }
                _ => None,
            };
            let (client_secret, are_keys_pinned) =
                (client_secret.or(kept).filter(|text| !text.is_empty()), keys.is_some());
            let row = OidcRow {
                issuer,
                client_id,
                client_secret,
                audience,
                groups_claim,
                required_claims,
                keys,
                are_keys_pinned,
                ca,
            };
            ProviderRow::Oidc(row)
        }
        ProviderSettings::Ldap(wanted) => {
            let LdapSettings { url, ca, bind_dn, bind_password, users, groups, name_attribute } = wanted;
            let kept = match known {
                Some(ProviderRow::Ldap(known)) if known.url == url && known.bind_dn == bind_dn => known.bind_password,
                _ => None,
            };
            let (bind_password, users, groups) = (bind_password.or(kept), search(users), groups.map(search));
            ProviderRow::Ldap(LdapRow { url, ca, bind_dn, bind_password, users, groups, name_attribute })
        }
    }
}

fn search(SearchSettings { base, filter }: SearchSettings) -> LdapSearch {
    LdapSearch { base, filter }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{check_admission, provider_row};
    use crate::access::admin::reports::provider_report;
    use crate::access::report::ProviderSettings;
    use portolan_meta::row::ProviderRow;
    use serde_json::{Value, json};

    fn secret(row: &ProviderRow) -> Option<&str> {
        match row {
            ProviderRow::Oidc(row) => row.client_secret.as_deref(),
            ProviderRow::Ldap(row) => row.bind_password.as_deref(),
        }
    }

    fn row(settings: Value, known: Option<ProviderRow>) -> ProviderRow {
        provider_row(&serde_json::from_value(settings).unwrap(), known)
    }

    #[test]
    fn an_omitted_secret_stays_only_for_the_same_address() {
        let users = json!({"base": "ou=people", "filter": "(uid={name})"});
        for (settings, key, secret_key, moved) in [
            (json!({"issuer": "https://a", "client_id": "x"}), "oidc", "client_secret", json!({"issuer": "https://b"})),
            (
                json!({"url": "ldaps://a", "bind_dn": "x", "users": users}),
                "ldap",
                "bind_password",
                json!({"url": "ldaps://b"}),
            ),
        ] {
            let with = |changes: &Value| {
                let mut settings = settings.clone();
                settings.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
                json!({ key: settings })
            };
            let first = row(with(&json!({ secret_key: "s3cret" })), None);
            assert_eq!(secret(&first), Some("s3cret"));
            assert_eq!(secret(&row(with(&json!({})), Some(first.clone()))), Some("s3cret"), "{key}");
            assert_eq!(secret(&row(with(&moved), Some(first.clone()))), None, "{key}");
            assert_eq!(secret(&row(with(&json!({ secret_key: "new" })), Some(first.clone()))), Some("new"), "{key}");
            let report = provider_report("corp".to_owned(), first.clone(), true, 1);
            assert!(!serde_json::to_string(&report).unwrap().contains("s3cret"));
            assert_eq!(provider_row(&report.settings, Some(first.clone())), first, "a report can be sent back");
        }
    }

    #[test]
    fn only_a_stored_provider_may_admit_every_google_account() {
        let google = |claims: Value| {
            let issuer = "https://accounts.google.com";
            row(json!({"oidc": {"issuer": issuer, "client_id": "x", "required_claims": claims}}), None)
        };
        let open = google(json!({}));
        let limited = google(json!({"hd": "example.org"}));

        assert!(check_admission(&open, None).is_err());
        assert!(check_admission(&open, Some(&limited)).is_err());
        assert!(check_admission(&open, Some(&open)).is_ok());
        assert!(check_admission(&limited, Some(&open)).is_ok());
    }

    #[test]
    fn keys_in_a_request_are_pinned() {
        for (settings, is_pinned) in [
            (json!({"oidc": {"issuer": "https://a", "keys": "{}"}}), true),
            (json!({"oidc": {"issuer": "https://a"}}), false),
        ] {
            let settings: ProviderSettings = serde_json::from_value(settings).unwrap();
            let ProviderRow::Oidc(row) = provider_row(&settings, None) else { panic!("it is an issuer") };
            assert_eq!((row.are_keys_pinned, row.keys.is_some()), (is_pinned, is_pinned));
        }
    }
}
