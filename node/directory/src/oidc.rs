//! OpenID Connect issuers.
//!
//! - `client`: requests to an issuer. `metadata`: its endpoints. `device`: sign-in on another device.

mod client;
mod device;
mod metadata;
#[cfg(test)]
mod tests;

use crate::address::{is_loopback, parse_url, trusted};
use crate::error::DirectoryError;
use bytes::Bytes;
use client::{IssuerClient, TokenAnswer};
use data_encoding::BASE64URL_NOPAD;
pub use device::{DeviceAuthorization, DevicePoll, IssuerTokens};
use metadata::IssuerMetadata;
use portolan_https::TrustStore;
use portolan_meta::row::OidcRow;
use portolan_oci::Digest;
use ring::rand::{SystemRandom, generate};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;
use url::Url;

/// How long the endpoints of an issuer are known. They rarely change.
const METADATA_KEPT: Duration = Duration::from_secs(60 * 60);

/// Separates the device code of an issuer from the verifier of PKCE.
const BEFORE_VERIFIER: &str = "~pkce~";

/// Scopes of a sign-in.
const SCOPES: &str = "openid profile";
/// Dex, Authelia and others return groups only if a client asks for this scope.
const GROUPS_SCOPE: &str = "groups";
/// Google names a person only by the address, and only with this scope.
const EMAIL_SCOPE: &str = "email";

/// An OpenID Connect issuer.
pub struct OidcIssuer {
    client: IssuerClient,
    /// Groups are wanted.
    has_groups: bool,
    metadata: Mutex<Option<(Instant, Arc<IssuerMetadata>)>>,
}

/// A random text of 43 letters, digits, `-` and `_`, which nobody can guess.
///
/// # Panics
/// If the operating system has no random bytes.
#[must_use]
pub fn random_text() -> String {
    let random = generate::<[u8; 32]>(&SystemRandom::new());
    let random = random.expect("Linux provides random bytes since version 3.17");
    BASE64URL_NOPAD.encode(&random.expose())
}

impl OidcIssuer {
    /// Checks the settings, without a connection.
    ///
    /// # Errors
    /// `Settings`.
    pub fn new(row: &OidcRow) -> Result<Self, DirectoryError> {
        let issuer = parse_url("issuer", &row.issuer)?;
        let invalid =
            |reason: &str| Err(DirectoryError::Settings(format!("invalid issuer {:?}: {reason}", row.issuer)));
        if issuer.query().is_some() || issuer.fragment().is_some() {
            return invalid("remove everything after the path");
        }
        // Without sign-ins, a node needs only the keys.
        let is_offline = row.are_keys_pinned && row.client_id.is_none();
        let trust = match issuer.scheme() {
            "https" if is_offline => TrustStore::empty(),
            "https" => trusted(row.ca.as_deref())?,
            "http" if is_offline || is_loopback(&issuer) => TrustStore::empty(),
            _ => return invalid("it has to begin with https://"),
        };
        let has_groups = row.groups_claim.is_some();
        Ok(Self { client: IssuerClient::new(row, &issuer, trust)?, has_groups, metadata: Mutex::default() })
    }

    /// Reads the public keys, as the text of a JWKS.
    ///
    /// # Errors
    /// `Unreachable`, `Refused`.
    pub async fn keys(&self) -> Result<String, DirectoryError> {
        let metadata = self.metadata().await?;
        self.client.keys(&metadata).await
    }

    /// Checks that people can sign in with a browser.
    ///
    /// # Errors
    /// `Unreachable`, `Refused`.
    pub async fn check_sign_in(&self) -> Result<(), DirectoryError> {
        let metadata = self.metadata().await?;
        self.authorization_endpoint(&metadata).map(|_| ())
    }

    /// The address at which a person signs in. The issuer then sends the browser to `redirect_uri`, with a code and
    /// with `state`. The ID token contains `nonce`, and [`Self::exchange`] needs `verifier`.
    ///
    /// # Errors
    /// `Unreachable`; `Refused` if people cannot sign in there.
    pub async fn authorization_url(
        &self,
        redirect_uri: &str,
        state: &str,
        nonce: &str,
        verifier: &str,
    ) -> Result<String, DirectoryError> {
        let metadata = self.metadata().await?;
        let mut url = self.authorization_endpoint(&metadata)?;
        url.query_pairs_mut()
            .append_pair("response_type", "code")
            .append_pair("client_id", self.client.id()?)
            .append_pair("redirect_uri", redirect_uri)
            .append_pair("scope", &self.scopes(&metadata))
            .append_pair("state", state)
            .append_pair("nonce", nonce)
            .append_pair("code_challenge", &challenge_of(verifier))
            .append_pair("code_challenge_method", "S256");
        Ok(url.into())
    }

    /// Exchanges the code of a sign-in by browser for an ID token, which is not verified yet.
    ///
    /// # Errors
    /// `Unreachable`; `Refused` if the code or the verifier is wrong.
    pub async fn exchange(
        &self,
        code: &str,
        redirect_uri: &str,
        verifier: &str,
    ) -> Result<IssuerTokens, DirectoryError> {
        let fields = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", redirect_uri),
            ("code_verifier", verifier),
        ];
        let metadata = self.metadata().await?;
        match self.client.token(&metadata, &fields).await? {
            TokenAnswer::Issued(token) => Ok(token),
            TokenAnswer::Refused { reason, .. } => Err(DirectoryError::Refused(reason)),
        }
    }

    /// Begins a sign-in on another device. RFC 8628 has no PKCE, so only an issuer that refuses the plain request gets
    /// a challenge, such as Keycloak for a client that requires it. The verifier then travels in the device code,
    /// because any node may get the next request.
    ///
    /// # Errors
    /// `Unreachable`; `Refused` if the issuer does not support that.
    pub async fn begin_device(&self) -> Result<DeviceAuthorization, DirectoryError> {
        let metadata = self.metadata().await?;
        let scopes = self.scopes(&metadata);
        let plain = self.client.begin_device(&metadata, &[("scope", &scopes)]).await;
        if !matches!(plain, Err(DirectoryError::Refused(_))) {
            return plain;
        }

        let verifier = random_text();
        let challenge = challenge_of(&verifier);
        let fields = [("scope", scopes.as_str()), ("code_challenge", &challenge), ("code_challenge_method", "S256")];
        let begun = self.client.begin_device(&metadata, &fields).await?;
        Ok(DeviceAuthorization { device_code: format!("{}{BEFORE_VERIFIER}{verifier}", begun.device_code), ..begun })
    }

    /// Asks whether a sign-in on another device is complete.
    ///
    /// # Errors
    /// `Unreachable`; `Refused` if the person has declined, or if the code is unknown.
    pub async fn poll_device(&self, device_code: &str) -> Result<DevicePoll, DirectoryError> {
        let mut fields = vec![("grant_type", "urn:ietf:params:oauth:grant-type:device_code")];
        match device_code.rsplit_once(BEFORE_VERIFIER) {
            Some((code, verifier)) => fields.extend([("device_code", code), ("code_verifier", verifier)]),
            None => fields.push(("device_code", device_code)),
        }

        let metadata = self.metadata().await?;
        match self.client.token(&metadata, &fields).await? {
            TokenAnswer::Issued(token) => Ok(DevicePoll::Done(token)),
            TokenAnswer::Refused { error, reason } => match error.as_str() {
                "authorization_pending" => Ok(DevicePoll::Pending),
                "slow_down" => Ok(DevicePoll::SlowDown),
                "expired_token" => Ok(DevicePoll::Expired),
                _ => Err(DirectoryError::Refused(reason)),
            },
        }
    }

    /// The claims of the UserInfo endpoint as JSON, if the issuer offers them.
    ///
    /// # Errors
    /// `Unreachable`, `Refused`.
    pub async fn user_info(&self, tokens: &IssuerTokens) -> Result<Option<Bytes>, DirectoryError> {
        let metadata = self.metadata().await?;
        let (Some(url), Some(token)) = (&metadata.userinfo_endpoint, &tokens.access) else { return Ok(None) };
        self.client.user_info(url, token).await.map(Some)
    }

    /// The endpoints. Only one request reads them.
    async fn metadata(&self) -> Result<Arc<IssuerMetadata>, DirectoryError> {
        let mut last = self.metadata.lock().await;
        if let Some((_, metadata)) = last.as_ref().filter(|(at, _)| at.elapsed() < METADATA_KEPT) {
            return Ok(Arc::clone(metadata));
        }
        let metadata = Arc::new(self.client.metadata().await?);
        *last = Some((Instant::now(), Arc::clone(&metadata)));
        Ok(metadata)
    }

    fn authorization_endpoint(&self, metadata: &IssuerMetadata) -> Result<Url, DirectoryError> {
        self.client.endpoint(metadata.authorization_endpoint.as_deref(), "sign-in by browser")
    }

    fn scopes(&self, metadata: &IssuerMetadata) -> String {
        let wanted = [EMAIL_SCOPE].into_iter().chain(self.has_groups.then_some(GROUPS_SCOPE));
        let supported = wanted.filter(|wanted| metadata.scopes_supported.iter().any(|scope| scope == wanted));
        supported.fold(SCOPES.to_owned(), |scopes, scope| scopes + " " + scope)
    }
}

/// The challenge of PKCE with the method S256.
fn challenge_of(verifier: &str) -> String {
    BASE64URL_NOPAD.encode(Digest::sha256_of(verifier.as_bytes()).raw())
}
