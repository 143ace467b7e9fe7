//! What a sign-in at a provider returns.

use portolan_directory::DirectoryError;
use portolan_meta::id::PrincipalId;
use portolan_meta::view::ViewError;
use portolan_registry_base::error::RegistryError;
use std::fmt;

/// A person whose row exists and is confirmed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedIn {
    /// The user.
    pub principal: PrincipalId,
    pub name: String,
    /// Name of the provider.
    pub provider: String,
}

/// A sign-in by browser that has begun.
#[derive(Clone, PartialEq, Eq)]
pub struct BrowserSignIn {
    /// Address at the provider.
    pub url: String,
    /// Identifies the sign-in.
    pub state: String,
    /// Must be in the ID token.
    pub nonce: String,
    /// Proves that the same client ends the sign-in.
    pub verifier: String,
}

/// Hides the codes.
impl fmt::Debug for BrowserSignIn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BrowserSignIn").finish_non_exhaustive()
    }
}

/// The answer of a provider about a sign-in on another device.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeviceAnswer {
    /// The person has not finished.
    Waiting {
        /// Pause before the next question, in milliseconds.
        wait_ms: u64,
    },
    /// The sign-in is complete.
    Done(SignedIn),
    /// The person has not finished in time.
    Expired,
}

/// Why a sign-in at a provider failed.
#[derive(Debug, thiserror::Error)]
pub enum ProviderError {
    /// There is no such provider.
    #[error("there is no identity provider {0}")]
    Unknown(String),
    /// The provider cannot be reached, or has no keys.
    #[error("cannot reach identity provider {provider}: {reason}")]
    Unreachable {
        /// Name of the provider.
        provider: String,
        /// Why.
        reason: String,
    },
    /// The provider refuses the sign-in, or its answer differs from what is expected.
    #[error("{provider}: {reason}")]
    Refused {
        /// Name of the provider.
        provider: String,
        /// The reason of the provider, or what is wrong with its answer.
        reason: String,
    },
    /// The identity token is genuine, but not for this cluster, this time or this robot. Its owner may know the reason.
    #[error("{provider}: the identity token does not count: {reason}")]
    WrongClaims {
        /// Name of the provider.
        provider: String,
        /// The claims that are wrong.
        reason: String,
    },
    /// The state cannot be read or changed.
    #[error(transparent)]
    Registry(Box<RegistryError>),
}

impl ProviderError {
    /// An error of this provider.
    pub(super) fn of(provider: &str, error: DirectoryError) -> Self {
        let provider = provider.to_owned();
        match error {
            DirectoryError::Unreachable(reason) => Self::Unreachable { provider, reason },
            DirectoryError::Refused(reason) | DirectoryError::Settings(reason) => Self::Refused { provider, reason },
        }
    }

    pub(super) fn refused(provider: &str, reason: impl fmt::Display) -> Self {
        Self::Refused { provider: provider.to_owned(), reason: reason.to_string() }
    }
}

impl From<RegistryError> for ProviderError {
    fn from(error: RegistryError) -> Self {
        Self::Registry(Box::new(error))
    }
}

impl From<ViewError> for ProviderError {
    fn from(error: ViewError) -> Self {
        RegistryError::from(error).into()
    }
}
