//! Clients of the providers in the state.

use super::answer::ProviderError;
use super::issuer::TrustedIssuer;
use parking_lot::Mutex;
use portolan_directory::LdapDirectory;
use portolan_meta::access;
use portolan_meta::row::ProviderRow;
use portolan_meta::view::View;
use portolan_registry_base::credentials::CredentialStore;
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::state::StateReader;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::Notify;

#[derive(Clone)]
pub(super) enum ProviderClient {
    Oidc(Arc<TrustedIssuer>),
    Ldap(Arc<LdapDirectory>),
}

/// The clients, which are kept until the settings of their provider change.
pub(super) struct ProviderClients {
    reader: Arc<StateReader>,
    credentials: Arc<CredentialStore>,
    known: Mutex<BTreeMap<String, KnownProvider>>,
    /// See [`TrustedIssuer::new_keys`].
    pub(super) has_new_keys: Arc<Notify>,
}

struct KnownProvider {
    row: ProviderRow,
    client: ProviderClient,
}

impl ProviderClients {
    pub(super) fn new(reader: &Arc<StateReader>, credentials: &Arc<CredentialStore>) -> Self {
        Self {
            reader: Arc::clone(reader),
            credentials: Arc::clone(credentials),
            known: Mutex::default(),
            has_new_keys: Arc::default(),
        }
    }

    /// The providers, by name.
    pub(super) fn rows(&self) -> Result<Vec<(String, ProviderRow)>, ProviderError> {
        Ok(self.reader.local().read(access::providers)?)
    }

    pub(super) fn get(&self, name: &str) -> Result<ProviderClient, ProviderError> {
        let row = self.reader.local().read(|view| with_secret(view, &self.credentials, name))?;
        let mut known = self.known.lock();
        let Some(row) = row else {
            known.remove(name);
            return Err(ProviderError::Unknown(name.to_owned()));
        };
        if let Some(provider) = known.get(name).filter(|provider| provider.row == row) {
            return Ok(provider.client.clone());
        }
        let client = self.create(name, &row)?;
        known.insert(name.to_owned(), KnownProvider { row, client: client.clone() });
        Ok(client)
    }

    /// Creates a client for these settings, which need not be in the state.
    pub(super) fn create(&self, name: &str, row: &ProviderRow) -> Result<ProviderClient, ProviderError> {
        Ok(match row {
            ProviderRow::Oidc(row) => {
                ProviderClient::Oidc(Arc::new(TrustedIssuer::new(name, row.clone(), &self.has_new_keys)?))
            }
            ProviderRow::Ldap(row) => {
                let directory = LdapDirectory::new(row).map_err(|error| ProviderError::of(name, error))?;
                ProviderClient::Ldap(Arc::new(directory))
            }
        })
    }

    /// An issuer where people sign in with a browser.
    pub(super) fn issuer(&self, name: &str) -> Result<Arc<TrustedIssuer>, ProviderError> {
        match self.get(name)? {
            ProviderClient::Oidc(issuer) if issuer.row.client_id.is_some() => Ok(issuer),
            ProviderClient::Oidc(_) => Err(ProviderError::refused(name, "only programs can sign in there")),
            ProviderClient::Ldap(_) => {
                Err(ProviderError::refused(name, "sign in with your password: `docker login` accepts it"))
            }
        }
    }
}

/// Reads a provider, and decrypts its secret.
pub(crate) fn with_secret(
    view: &dyn View,
    credentials: &CredentialStore,
    name: &str,
) -> Result<Option<ProviderRow>, RegistryError> {
    let Some(mut row) = access::provider(view, name)? else { return Ok(None) };
    if let Some(secret) = credentials.decrypt(view, &row.secret_name(name))? {
        *row.secret_mut() = Some(String::from_utf8_lossy(secret.expose()).into_owned());
    }
    Ok(Some(row))
}
