//! Sign-in at identity providers, for people and for programs.
//!
//! `directory` asks the providers; this module verifies their answers, and records the people as users.
//!
//! - `answer`: results and errors. `providers`: a client for each provider. `issuer`: identity tokens and their keys.
//!   `claims`: what such a token says.
//! - `records`: the users of providers. `renewal`: confirms them regularly.

mod answer;
mod claims;
#[cfg(test)]
mod fixtures;
mod issuer;
mod providers;
mod records;
mod renewal;

use super::report::DeviceSignIn;
pub use answer::{BrowserSignIn, DeviceAnswer, ProviderError, SignedIn};
use issuer::TrustedIssuer;
use portolan_auth::{IdentityToken, KeySet};
use portolan_consensus::Consensus;
use portolan_directory::{DevicePoll, IssuerTokens, LdapDirectory, LdapUser, random_text};
use portolan_meta::row::{ExternalId, OidcRow, PrincipalRow, ProviderRow};
use portolan_registry_base::credentials::CredentialStore;
use portolan_registry_base::layers::LowerLayers;
use portolan_registry_base::state::StateServices;
pub(crate) use providers::with_secret;
use providers::{ProviderClient, ProviderClients};
use records::PersonRecords;
use renewal::ProviderRenewal;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use ulid::Ulid;

/// Number of passwords that this node checks at directories at the same time.
const CHECKS: usize = 16;
/// How long a check waits for others.
const CHECK_WAIT: Duration = Duration::from_secs(5);

/// Pause between the start of the node and its first regular work for the providers.
const FIRST_RENEWAL: Duration = Duration::from_secs(60);
/// Average pause between two rounds of that work.
const RENEWAL_EVERY: Duration = Duration::from_secs(60 * 60);

/// Pause between two questions about a sign-in on another device (RFC 8628, section 3.2), in milliseconds.
const POLL_MS: u64 = 5_000;

/// Signs people and workloads in at identity providers.
pub struct People {
    consensus: Arc<Consensus>,
    clients: Arc<ProviderClients>,
    records: Arc<PersonRecords>,
    renewal: ProviderRenewal,
    checks: Semaphore,
}

impl People {
    pub fn new(layers: &LowerLayers, state: &StateServices, credentials: &Arc<CredentialStore>) -> Arc<Self> {
        let StateServices { reader, writer, .. } = state;
        let clients = Arc::new(ProviderClients::new(reader, credentials));
        let records = Arc::new(PersonRecords::new(&layers.consensus, reader, writer));
        let renewal = ProviderRenewal::new(reader, &clients, &records);
        let (consensus, checks) = (Arc::clone(&layers.consensus), Semaphore::new(CHECKS));
        Arc::new(Self { consensus, clients, records, renewal, checks })
    }

    /// Confirms the users of directories and reads the keys of issuers, until the node stops.
    pub async fn run_until(self: Arc<Self>, stop: CancellationToken) {
        let mut next = Instant::now() + spread(FIRST_RENEWAL);
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                () = self.clients.has_new_keys.notified() => {
                    if stop.run_until_cancelled(self.renewal.store_keys()).await.is_none() {
                        return;
                    }
                }
                () = sleep_until(next) => {
                    if stop.run_until_cancelled(self.renewal.run()).await.is_none() {
                        return;
                    }
                    next = Instant::now() + spread(RENEWAL_EVERY);
                }
            }
        }
    }

    /// Describes the users that a directory does not find, and that stay enabled because its settings may be wrong.
    #[must_use]
    pub fn missing_users(&self) -> Option<String> {
        self.renewal.missing.lock().clone()
    }

    /// Spells a group as its directory does. A group that does not exist yet, or cannot be found now, stays as it is.
    /// Returns a warning if the group may get no members.
    pub(crate) async fn look_up_group(&self, group: &mut ExternalId) -> Option<String> {
        let Ok(ProviderClient::Ldap(directory)) = self.clients.get(&group.provider) else { return None };
        let typed = group.subject.clone();
        let problem = match directory.group(typed.clone()).await {
            Ok(Some(found)) => {
                group.subject = found.dn;
                found.problem?
            }
            Ok(None) => {
                "the directory does not find it; give its whole DN, such as cn=staff,ou=groups,dc=corp".to_owned()
            }
            Err(error) => format!("the node cannot look it up: {error}"),
        };
        Some(format!("the group {typed:?} may lack members, because {problem}"))
    }

    /// Checks new settings of a provider, without a connection.
    pub(crate) fn check_settings(&self, name: &str, row: &ProviderRow) -> Result<(), ProviderError> {
        self.clients.create(name, row)?;
        match row {
            ProviderRow::Oidc(OidcRow { keys: Some(keys), are_keys_pinned: true, .. }) => check_keys(name, keys),
            ProviderRow::Oidc(_) | ProviderRow::Ldap(_) => Ok(()),
        }
    }

    /// Connects to a provider with new settings. Returns them with the current keys of an issuer.
    pub(crate) async fn try_provider(&self, name: &str, row: ProviderRow) -> Result<ProviderRow, ProviderError> {
        let failed = |error| ProviderError::of(name, error);
        let issuer = match self.clients.create(name, &row)? {
            ProviderClient::Oidc(issuer) => issuer,
            ProviderClient::Ldap(directory) => {
                directory.check().await.map_err(failed)?;
                return Ok(row);
            }
        };
        if issuer.row.client_id.is_some() {
            issuer.client.check_sign_in().await.map_err(failed)?;
        }
        if issuer.row.are_keys_pinned {
            return Ok(row);
        }
        let keys = issuer.client.keys().await.map_err(failed)?;
        check_keys(name, &keys)?;
        Ok(ProviderRow::Oidc(OidcRow { keys: Some(keys), ..issuer.row.clone() }))
    }

    /// Checks a password at the directory of a known user, or at all directories for an unknown name. `None`: wrong, or
    /// nobody has it. The user may be disabled.
    pub(crate) async fn check_password(
        &self,
        name: &str,
        known: Option<&ExternalId>,
        password: &str,
    ) -> Result<Option<SignedIn>, ProviderError> {
        if let Some(external) = known {
            let user = LdapUser::Subject(external.subject.clone());
            return match self.clients.get(&external.provider) {
                Ok(ProviderClient::Ldap(directory)) => {
                    self.ask_directory(&external.provider, &directory, user, password).await
                }
                // Its people sign in with a browser, or not any more.
                Ok(ProviderClient::Oidc(_)) | Err(ProviderError::Unknown(_)) => Ok(None),
                Err(error) => Err(error),
            };
        }
        let mut failure = None;
        for (provider, row) in self.clients.rows()? {
            if !matches!(row, ProviderRow::Ldap(_)) {
                continue;
            }
            let answer = match self.clients.get(&provider) {
                Ok(ProviderClient::Ldap(directory)) => {
                    self.ask_directory(&provider, &directory, LdapUser::Name(name.to_owned()), password).await
                }
                Ok(ProviderClient::Oidc(_)) => continue,
                Err(error) => Err(error),
            };
            match answer {
                Ok(None) => {}
                Ok(signed_in) => return Ok(signed_in),
                // The next directory may know the person.
                Err(error) => failure = Some(error),
            }
        }
        failure.map_or(Ok(None), Err)
    }

    async fn ask_directory(
        &self,
        provider: &str,
        directory: &LdapDirectory,
        user: LdapUser,
        password: &str,
    ) -> Result<Option<SignedIn>, ProviderError> {
        let busy = || ProviderError::Unreachable {
            provider: provider.to_owned(),
            reason: format!("this node already checks {CHECKS} passwords"),
        };
        let _slot = timeout(CHECK_WAIT, self.checks.acquire()).await.ok().and_then(Result::ok).ok_or_else(busy)?;
        let person = directory.sign_in(user, password).await.map_err(|error| ProviderError::of(provider, error))?;
        match person {
            Some(person) => self.records.sign_in(provider, &person).await.map(Some),
            None => Ok(None),
        }
    }

    /// Checks an identity token for a robot. Returns the name of its provider.
    pub(crate) async fn check_workload(&self, robot: &PrincipalRow, token: &str) -> Result<String, ProviderError> {
        let token = IdentityToken::parse(token);
        let token = token.ok_or_else(|| ProviderError::refused(&robot.name, "the identity token is malformed"))?;
        let providers: BTreeSet<&str> = robot.workloads.iter().map(|workload| workload.provider.as_str()).collect();
        let mut failure = None;
        for provider in providers {
            match self.clients.get(provider) {
                Ok(ProviderClient::Oidc(issuer)) if issuer.row.issuer == token.issuer() => {
                    match self.check_claims(robot, provider, &issuer, &token).await {
                        Ok(()) => return Ok(provider.to_owned()),
                        Err(error) => failure = Some(error),
                    }
                }
                Ok(_) | Err(ProviderError::Unknown(_)) => {}
                Err(error) => failure = Some(error),
            }
        }
        Err(failure.unwrap_or_else(|| {
            let reason = format!("it has no identity of the issuer {}; see `portolan robot set`", token.issuer());
            ProviderError::refused(&robot.name, reason)
        }))
    }

    /// Whether the robot has an identity of this provider that fits the token.
    async fn check_claims(
        &self,
        robot: &PrincipalRow,
        provider: &str,
        issuer: &TrustedIssuer,
        token: &IdentityToken,
    ) -> Result<(), ProviderError> {
        let claims = issuer.verify(token, &issuer.row.audience, self.wall_ms()).await?;
        let mut differences = BTreeSet::new();
        for workload in robot.workloads.iter().filter(|workload| workload.provider == provider) {
            if claims.has_all(&workload.claims) {
                return Ok(());
            }
            differences.extend(claims::differences(&workload.claims, |name| claims.get(name)));
        }
        let differences = Vec::from_iter(differences).join(" and ");
        Err(issuer.wrong_claims(format!("it is not for {}, because {differences}", robot.name)))
    }

    /// Names of the providers where people can sign in with a browser.
    ///
    /// # Errors
    /// `Registry`.
    pub fn for_browsers(&self) -> Result<Vec<String>, ProviderError> {
        let has_sign_in = |row: &ProviderRow| matches!(row, ProviderRow::Oidc(row) if row.client_id.is_some());
        Ok(self.clients.rows()?.into_iter().filter(|(_, row)| has_sign_in(row)).map(|(name, _)| name).collect())
    }

    /// Begins a sign-in by browser.
    ///
    /// # Errors
    /// See [`ProviderError`].
    pub async fn begin_browser(&self, provider: &str, redirect_uri: &str) -> Result<BrowserSignIn, ProviderError> {
        let issuer = self.clients.issuer(provider)?;
        let [state, nonce, verifier] = [random_text(), random_text(), random_text()];
        let url = issuer.client.authorization_url(redirect_uri, &state, &nonce, &verifier).await;
        let url = url.map_err(|error| ProviderError::of(provider, error))?;
        Ok(BrowserSignIn { url, state, nonce, verifier })
    }

    /// Ends a sign-in by browser, at any node.
    ///
    /// # Errors
    /// See [`ProviderError`].
    pub async fn finish_browser(
        &self,
        provider: &str,
        redirect_uri: &str,
        code: &str,
        begun: &BrowserSignIn,
    ) -> Result<SignedIn, ProviderError> {
        let issuer = self.clients.issuer(provider)?;
        let token = issuer.client.exchange(code, redirect_uri, &begun.verifier).await;
        let token = token.map_err(|error| ProviderError::of(provider, error))?;
        self.accept(provider, &issuer, &token, Some(&begun.nonce)).await
    }

    /// Begins a sign-in on another device.
    ///
    /// # Errors
    /// See [`ProviderError`].
    pub async fn begin_device(&self, provider: &str) -> Result<DeviceSignIn, ProviderError> {
        let begun = self.clients.issuer(provider)?.client.begin_device().await;
        let begun = begun.map_err(|error| ProviderError::of(provider, error))?;
        Ok(DeviceSignIn {
            provider: provider.to_owned(),
            device_code: begun.device_code,
            user_code: begun.user_code,
            verification_uri: begun.verification_uri,
            verification_uri_complete: begun.verification_uri_complete,
            interval_ms: begun.interval.saturating_mul(1_000),
            ends_in_ms: begun.expires_in.saturating_mul(1_000),
        })
    }

    /// Asks whether a sign-in on another device is complete.
    ///
    /// # Errors
    /// See [`ProviderError`].
    pub async fn finish_device(&self, provider: &str, device_code: &str) -> Result<DeviceAnswer, ProviderError> {
        let issuer = self.clients.issuer(provider)?;
        let poll = issuer.client.poll_device(device_code).await;
        match poll.map_err(|error| ProviderError::of(provider, error))? {
            DevicePoll::Pending => Ok(DeviceAnswer::Waiting { wait_ms: POLL_MS }),
            DevicePoll::SlowDown => Ok(DeviceAnswer::Waiting { wait_ms: 2 * POLL_MS }),
            DevicePoll::Expired => Ok(DeviceAnswer::Expired),
            DevicePoll::Done(token) => Ok(DeviceAnswer::Done(self.accept(provider, &issuer, &token, None).await?)),
        }
    }

    /// Signs in the person of an ID token.
    async fn accept(
        &self,
        provider: &str,
        issuer: &TrustedIssuer,
        tokens: &IssuerTokens,
        nonce: Option<&str>,
    ) -> Result<SignedIn, ProviderError> {
        let token = IdentityToken::parse(&tokens.id).ok_or_else(|| issuer.refused("the ID token is malformed"))?;
        let audience = issuer.row.client_id.as_deref().unwrap_or_default();
        let claims = issuer.verify(&token, audience, self.wall_ms()).await?;
        if nonce.is_some() && claims.get("nonce").as_deref() != nonce {
            return Err(issuer.refused("the ID token belongs to another sign-in; begin again"));
        }
        let required = &issuer.row.required_claims;
        // A list, such as the groups at GitLab, has to contain the required value.
        let claim = |name: &str| {
            claims.list(name).into_iter().find(|value| required.get(name) == Some(value)).or_else(|| claims.get(name))
        };
        if let Some(difference) = claims::differences(required, claim).next() {
            return Err(issuer.wrong_claims(format!("this account may not sign in here, because {difference}")));
        }
        let person = claims::person(&claims, issuer.groups(&claims, tokens).await?);
        let person = person.ok_or_else(|| issuer.refused("the ID token names nobody"))?;
        let signed_in = self.records.sign_in(provider, &person).await?;
        self.records.check_enabled(&signed_in)?;
        Ok(signed_in)
    }

    /// The median of the nodes' clocks, without corrections: tokens of issuers contain real times. A node that has started
    /// alone does not know how long it was stopped, so its own clock counts too.
    fn wall_ms(&self) -> u64 {
        let time = self.consensus.time();
        time.median_ms.unwrap_or_else(|| time.wall_ms().max(portolan_units::time::now_ms()))
    }
}

/// Checks the keys of an issuer.
fn check_keys(name: &str, keys: &str) -> Result<(), ProviderError> {
    KeySet::parse(keys).map_err(|error| ProviderError::refused(name, format!("its keys: {error}")))?;
    Ok(())
}

/// A pause that is up to a fifth shorter or longer, so that not all nodes ask at the same time.
fn spread(pause: Duration) -> Duration {
    let permille = u32::try_from(Ulid::generate().random() % 400).unwrap_or_default() + 800;
    pause * permille / 1_000
}
