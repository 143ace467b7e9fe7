//! The reasons why a request is refused.

use crate::identity::Defect;
use crate::scope::Scope;
use portolan_meta::row::Role;
use portolan_oci::ErrorCode;
use portolan_units::time::iso_day;

/// The reason why an action was refused. No message says whether the repository exists.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AccessDenied {
    /// The client has no valid credentials, and the action requires the admin token. Only in the mode `open`.
    #[error("this request requires the admin token of the node")]
    NeedsAdminToken,
    /// The client has no credentials, or a wrong password, secret or identity token.
    #[error("{}", sign_in_message(.defect.as_ref()))]
    SignIn {
        /// What the client has to ask a token for.
        scope: Option<Scope>,
        /// Why its credentials do not count; `None` if it has none.
        defect: Option<Defect>,
    },
    /// The client has an access token that is not valid any more.
    #[error("the token is invalid or has expired; sign in again")]
    InvalidToken {
        /// What the client has to ask a token for.
        scope: Option<Scope>,
    },
    /// The client has an anonymous token, and only users and robots may do this.
    #[error("sign in first")]
    AnonymousToken {
        /// What the client has to ask a token for.
        scope: Scope,
    },
    /// The access token is valid, but a new one is needed for this action.
    #[error("the token was not issued for this; request a new one")]
    InsufficientScope {
        /// What the client has to ask a token for.
        scope: Scope,
    },
    /// The client lacks the role.
    #[error("you lack the role {needed} for this; `portolan role ls` shows your roles")]
    Forbidden {
        /// The lowest role that permits the action.
        needed: Role,
    },
    /// The client would end a protection that a shorter prefix has set.
    #[error(
        "the prefix {prefix} has {protection}; keep that protection, or ask an operator, or somebody else who may change \
         the settings of {prefix}"
    )]
    InheritedProtection {
        /// The prefix on which the client lacks the role.
        prefix: String,
        /// The setting of that prefix, such as `--immutable 'v*'`.
        protection: String,
    },
    /// A writer would delete an immutable tag.
    #[error("the tag is immutable, so you need the role maintainer to delete it; `portolan role ls` shows your roles")]
    ImmutableTag,
    /// Somebody guesses passwords or secrets.
    #[error("too many wrong passwords or secrets; wait {retry_after_s} s")]
    Guessing {
        /// Time after which the client may try again, in seconds.
        retry_after_s: u64,
    },
    /// This node cannot verify the credentials without the other nodes or the provider.
    #[error("cannot verify these credentials now; retry later")]
    Undecided,
}

impl AccessDenied {
    /// The name of the reason in metrics and in the audit log.
    #[must_use]
    pub const fn label(&self) -> &'static str {
        match self {
            Self::SignIn { .. } | Self::AnonymousToken { .. } | Self::NeedsAdminToken => "sign_in",
            Self::InvalidToken { .. } => "invalid_token",
            Self::InsufficientScope { .. } => "insufficient_scope",
            Self::Forbidden { .. } | Self::InheritedProtection { .. } | Self::ImmutableTag => "forbidden",
            Self::Guessing { .. } => "guessing",
            Self::Undecided => "undecided",
        }
    }

    /// Error code for the response.
    #[must_use]
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::NeedsAdminToken
            | Self::SignIn { .. }
            | Self::InvalidToken { .. }
            | Self::AnonymousToken { .. }
            | Self::InsufficientScope { .. } => ErrorCode::Unauthorized,
            Self::Forbidden { .. } | Self::InheritedProtection { .. } | Self::ImmutableTag => ErrorCode::Denied,
            Self::Guessing { .. } => ErrorCode::TooManyRequests,
            Self::Undecided => ErrorCode::Unavailable,
        }
    }
}

fn sign_in_message(defect: Option<&Defect>) -> String {
    match defect {
        None => "sign in first".to_owned(),
        Some(Defect::Ended { at_ms }) => format!("the secret ended on {}; ask for a new one", iso_day(*at_ms)),
        Some(Defect::Disabled) => {
            "this account is disabled, or its identity provider no longer confirms it; ask an admin".to_owned()
        }
        Some(Defect::Lapsed) => {
            "the secret is suspended 30 days after your last sign-in; sign in again at /login or with `portolan login`"
                .to_owned()
        }
        Some(Defect::NoPassword) => {
            "the password is empty; if this program cannot read the login of docker, run `portolan login`, or give it \
             a secret from `portolan secret add`"
                .to_owned()
        }
        Some(Defect::WrongNetwork { address }) => {
            let address = address.map_or_else(|| "here".to_owned(), |address| address.to_string());
            format!("the secret does not work from {address}; use it in its own networks, or ask for another one")
        }
        Some(Defect::WrongClaims { reason }) => format!("the identity token does not count: {reason}"),
        Some(_) => "wrong name, password or secret".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::AccessDenied;
    use crate::identity::Defect;
    use portolan_meta::row::Role;
    use portolan_oci::ErrorCode;

    #[test]
    fn a_refusal_tells_its_reason() {
        let sign_in = |defect| AccessDenied::SignIn { scope: None, defect };
        for (denied, code, message) in [
            (sign_in(None), ErrorCode::Unauthorized, "sign in first"),
            (sign_in(Some(Defect::Wrong)), ErrorCode::Unauthorized, "wrong name, password or secret"),
            (
                sign_in(Some(Defect::Ended { at_ms: 1_763_724_031_999 })),
                ErrorCode::Unauthorized,
                "the secret ended on 2025-11-21; ask for a new one",
            ),
            (
                sign_in(Some(Defect::Ended { at_ms: u64::MAX })),
                ErrorCode::Unauthorized,
                "the secret ended on 9999-12-31; ask for a new one",
            ),
            (
                sign_in(Some(Defect::Disabled)),
                ErrorCode::Unauthorized,
                "this account is disabled, or its identity provider no longer confirms it; ask an admin",
            ),
            (
                sign_in(Some(Defect::WrongNetwork { address: Some([192, 0, 2, 1].into()) })),
                ErrorCode::Unauthorized,
                "the secret does not work from 192.0.2.1; use it in its own networks, or ask for another one",
            ),
            (
                sign_in(Some(Defect::WrongClaims { reason: "ref is \"x\"".into() })),
                ErrorCode::Unauthorized,
                "the identity token does not count: ref is \"x\"",
            ),
            (
                AccessDenied::Forbidden { needed: Role::Writer },
                ErrorCode::Denied,
                "you lack the role writer for this; `portolan role ls` shows your roles",
            ),
            (
                AccessDenied::Guessing { retry_after_s: 3 },
                ErrorCode::TooManyRequests,
                "too many wrong passwords or secrets; wait 3 s",
            ),
        ] {
            assert_eq!((denied.code(), denied.to_string().as_str()), (code, message));
        }
    }
}
