//! Sign-in on another device (RFC 8628).

use serde::Deserialize;
use std::fmt;

/// Pause between two questions if the issuer names none (RFC 8628, section 3.2), in seconds.
const INTERVAL: u64 = 5;

/// A sign-in on another device that has begun.
#[derive(Clone, PartialEq, Eq, Deserialize)]
pub struct DeviceAuthorization {
    /// Secret code, with which the client asks whether the sign-in is complete.
    pub device_code: String,
    /// Code that the person types.
    pub user_code: String,
    /// Address that the person opens. Google has another name for it.
    #[serde(alias = "verification_url")]
    pub verification_uri: String,
    /// The same address with the code in it.
    #[serde(default)]
    pub verification_uri_complete: Option<String>,
    /// Lifetime of the codes, in seconds.
    pub expires_in: u64,
    /// Pause between two questions, in seconds.
    #[serde(default = "default_interval")]
    pub interval: u64,
}

const fn default_interval() -> u64 {
    INTERVAL
}

/// Hides the codes.
impl fmt::Debug for DeviceAuthorization {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DeviceAuthorization").field("verification_uri", &self.verification_uri).finish_non_exhaustive()
    }
}

/// The result of a sign-in, on any device.
#[derive(Clone, PartialEq, Eq)]
pub struct IssuerTokens {
    /// The ID token, which is not verified yet.
    pub id: String,
    /// The token for the UserInfo endpoint.
    pub access: Option<String>,
}

/// Hides the tokens.
impl fmt::Debug for IssuerTokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IssuerTokens").finish_non_exhaustive()
    }
}

/// Whether a sign-in on another device is complete.
#[derive(Clone, PartialEq, Eq)]
pub enum DevicePoll {
    /// Not yet.
    Pending,
    /// Not yet, and the client asks too often.
    SlowDown,
    /// Complete, with the tokens.
    Done(IssuerTokens),
    /// Nobody has signed in in time.
    Expired,
}

/// Hides the token.
impl fmt::Debug for DevicePoll {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Pending => "Pending",
            Self::SlowDown => "SlowDown",
            Self::Done(_) => "Done(..)",
            Self::Expired => "Expired",
        })
    }
}
