//! Identity tokens of an OpenID Connect issuer, and the keys that verify them.

use super::answer::ProviderError;
use parking_lot::Mutex;
use portolan_auth::{Claims, IdentityToken, IdentityTokenError, KeySet};
use portolan_directory::{DirectoryError, IssuerTokens, OidcIssuer};
use portolan_meta::row::OidcRow;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex as AsyncMutex, Notify};
use tokio::time::Instant;

/// Shortest time between two reads of the keys because of a token with an unknown one.
const READ_AGAIN: Duration = Duration::from_secs(60);

/// An issuer in the state, with its current keys.
pub(super) struct TrustedIssuer {
    name: String,
    pub(super) row: OidcRow,
    pub(super) client: OidcIssuer,
    keys: Mutex<IssuerKeys>,
    /// The last read of the keys. Only one request reads them.
    last_read: AsyncMutex<Option<KeyRead>>,
    /// Notified when this node has read new keys, which the other nodes do not know.
    has_new_keys: Arc<Notify>,
}

#[derive(Default)]
struct IssuerKeys {
    text: Option<String>,
    set: Option<Arc<KeySet>>,
}

struct KeyRead {
    at: Instant,
    result: Result<(), DirectoryError>,
}

impl TrustedIssuer {
    pub(super) fn new(name: &str, row: OidcRow, has_new_keys: &Arc<Notify>) -> Result<Self, ProviderError> {
        let client = OidcIssuer::new(&row).map_err(|error| ProviderError::of(name, error))?;
        let set = row.keys.as_deref().and_then(|keys| KeySet::parse(keys).ok()).map(Arc::new);
        let keys = Mutex::new(IssuerKeys { text: row.keys.clone(), set });
        let has_new_keys = Arc::clone(has_new_keys);
        Ok(Self { name: name.to_owned(), row, client, keys, last_read: AsyncMutex::default(), has_new_keys })
    }

    /// Verifies an identity token. `now_ms` is the time without corrections, because issuers do not know of them.
    ///
    /// # Errors
    /// `Refused` or `WrongClaims` if the token does not count; `Unreachable` if its key is unknown and the issuer does
    /// not answer.
    pub(super) async fn verify(
        &self,
        token: &IdentityToken,
        audience: &str,
        now_ms: u64,
    ) -> Result<Claims, ProviderError> {
        if token.issuer() != self.row.issuer {
            return Err(self.refused(format!(
                "the identity token is from {}, not {}",
                token.issuer(),
                self.row.issuer
            )));
        }
        let is_key_known = || self.keys().is_some_and(|keys| keys.has(token.key_id()));
        if !self.row.are_keys_pinned && !is_key_known() && !self.read_keys(READ_AGAIN).await? && !is_key_known() {
            // The issuer may have made the key since.
            let reason = "it had no such key a moment ago; retry in a minute".to_owned();
            return Err(ProviderError::Unreachable { provider: self.name.clone(), reason });
        }
        let keys = self.keys().ok_or_else(|| self.refused("the provider has no valid keys; set them again"))?;
        token.verify(&keys, audience, now_ms).map_err(|error| match error {
            IdentityTokenError::UnknownKey | IdentityTokenError::Signature | IdentityTokenError::Malformed => {
                self.refused(format!("the identity token does not count: {error}"))
            }
            IdentityTokenError::Expired | IdentityTokenError::NotYet | IdentityTokenError::Audience { .. } => {
                self.wrong_claims(error)
            }
        })
    }

    /// The groups of a person with these verified claims. Okta may list them only at its UserInfo endpoint.
    pub(super) async fn groups(&self, claims: &Claims, tokens: &IssuerTokens) -> Result<Vec<String>, ProviderError> {
        let Some(claim) = &self.row.groups_claim else { return Ok(Vec::new()) };
        if claims.has(claim) {
            return Ok(claims.list(claim));
        }
        // Entra ID refers to another service above 200 groups. An empty list would remove the person from all groups.
        if claims.has(&format!("_claim_names.{claim}")) {
            return Err(self.wrong_claims(
                "the person has too many groups for an ID token; let the provider emit only the groups of this \
                 application, or use app roles with `--groups-claim roles`",
            ));
        }
        // Many issuers omit the claim for people without groups, who must be able to sign in without this endpoint.
        let info = self.client.user_info(tokens).await.unwrap_or_else(|error| {
            tracing::warn!(provider = self.name, %error, "cannot read UserInfo; the person gets no groups");
            None
        });
        match info.and_then(|json| Claims::from_json(&json)) {
            Some(info) if info.get("sub") != claims.get("sub") => Err(self.refused("UserInfo is about another person")),
            info => Ok(info.map(|info| info.list(claim)).unwrap_or_default()),
        }
    }

    /// Reads the keys from the issuer, unless the last read is younger than `max_age`. Returns whether it has read
    /// them.
    pub(super) async fn read_keys(&self, max_age: Duration) -> Result<bool, ProviderError> {
        let mut last = self.last_read.lock().await;
        let (is_new, result) = match last.as_ref().filter(|read| read.at.elapsed() < max_age) {
            Some(read) => (false, read.result.clone()),
            None => {
                let result = self.read().await;
                *last = Some(KeyRead { at: Instant::now(), result: result.clone() });
                (true, result)
            }
        };
        result.map(|()| is_new).map_err(|error| ProviderError::of(&self.name, error))
    }

    async fn read(&self) -> Result<(), DirectoryError> {
        let text = self.client.keys().await?;
        let set = KeySet::parse(&text).map_err(|error| DirectoryError::Refused(error.to_string()))?;
        *self.keys.lock() = IssuerKeys { text: Some(text), set: Some(Arc::new(set)) };
        if self.new_keys().is_some() {
            self.has_new_keys.notify_one();
        }
        Ok(())
    }

    /// The keys, if they are not those in the state.
    pub(super) fn new_keys(&self) -> Option<String> {
        self.keys.lock().text.clone().filter(|keys| self.row.keys.as_ref() != Some(keys))
    }

    fn keys(&self) -> Option<Arc<KeySet>> {
        self.keys.lock().set.clone()
    }

    pub(super) fn refused(&self, reason: impl Display) -> ProviderError {
        ProviderError::refused(&self.name, reason)
    }

    /// For tokens that the issuer has signed.
    pub(super) fn wrong_claims(&self, reason: impl Display) -> ProviderError {
        ProviderError::WrongClaims { provider: self.name.clone(), reason: reason.to_string() }
    }
}
