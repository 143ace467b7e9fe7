//! Identities of clients.

use crate::scope::Scope;
use portolan_meta::id::PrincipalId;
use portolan_meta::row::PrincipalKind;
use portolan_meta::source_network::SourceNetwork;
use portolan_oci::Digest;
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;
use std::sync::Arc;

/// How long after its end an access token counts for requests to an existing upload session.
pub const SESSION_GRACE_MS: u64 = 24 * 60 * 60 * 1_000;

/// The sender of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// Who sends the request.
    pub who: Who,
    /// How the sender has proved that.
    pub proof: Proof,
    /// What the access token was issued for. `None`: no restriction.
    pub scopes: Option<Arc<[Scope]>>,
    /// The networks from which the secret behind the proof works. `None`: no restriction.
    pub networks: Option<Arc<[SourceNetwork]>>,
    /// Why the credentials do not count.
    pub defect: Option<Defect>,
    /// Whose credentials they would be, if they do not count. Not proved, and not a secret that somebody has typed into
    /// the wrong field.
    pub account: Option<Arc<str>>,
}

/// See [`Identity::who`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Who {
    /// Nobody known.
    Anonymous,
    /// Somebody who can read the data folder of this node.
    AdminToken,
    /// A user or robot.
    Principal(PrincipalRef),
}

/// A user or robot with valid credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PrincipalRef {
    pub id: PrincipalId,
    pub name: Arc<str>,
    /// User or robot.
    pub kind: PrincipalKind,
    /// The principals whose grants it has; see [`portolan_meta::access::subjects`].
    pub subjects: Arc<[PrincipalId]>,
    /// Its epoch when the proof was checked.
    pub epoch: u64,
    /// What the client has shown.
    pub origin: SignInOrigin,
}

/// What a client has shown. It decides what the client may get in exchange.
#[derive(Clone, PartialEq, Eq)]
pub enum SignInOrigin {
    /// A secret, a certificate or an access token.
    Machine,
    /// A password, or the proof of a provider. The client may store a sign-in token instead.
    Person,
    /// This sign-in token.
    Token(Arc<str>),
}

/// Hides the token.
impl fmt::Debug for SignInOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Machine => "Machine",
            Self::Person => "Person",
            Self::Token(_) => "Token(..)",
        })
    }
}

/// How a client has proved its identity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Proof {
    /// The client has no credentials.
    None,
    /// The admin token of this node.
    AdminToken,
    /// The password of a user.
    Password,
    /// The secret with this number.
    Secret(u32),
    /// Signed in by the identity provider with this name.
    Provider(String),
    /// A client certificate.
    Certificate,
}

/// Why credentials do not count.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Defect {
    /// Wrong password or secret, or unknown user.
    Wrong,
    /// A name without a password. Some programs send that if docker has stored a sign-in token.
    NoPassword,
    /// The secret is right, but has ended.
    Ended {
        /// Its end, in milliseconds since the Unix epoch.
        at_ms: u64,
    },
    /// The password, secret or identity token is right, but the user or robot is disabled, or its provider does not
    /// confirm it any more.
    Disabled,
    /// The secret is right, but its owner has not signed in at the identity provider for too long.
    Lapsed,
    /// The token is invalid, or its principal or proof is not valid any more.
    InvalidToken,
    /// The secret is right, or the token for which it was shown, but it does not work from the address of the client.
    WrongNetwork {
        /// The address; `None` if it is unknown.
        address: Option<IpAddr>,
    },
    /// The identity token of a provider is genuine, but not for this cluster or not for this robot.
    WrongClaims {
        /// The claims that are wrong.
        reason: Arc<str>,
    },
    /// The token expired less than [`SESSION_GRACE_MS`] ago. Everything else is in order, and [`Identity::who`] is set.
    ExpiredToken,
    /// The credentials cannot be verified now: no leader confirms that the secret or key is unknown, or the provider
    /// does not answer.
    Undecided,
    /// Too many wrong credentials from this network or for this name.
    Guessing {
        /// Time after which the client may try again, in seconds.
        retry_after_s: u64,
    },
}

impl Identity {
    /// A client without credentials.
    #[must_use]
    pub const fn anonymous() -> Self {
        Self { who: Who::Anonymous, proof: Proof::None, scopes: None, networks: None, defect: None, account: None }
    }

    /// A client with the admin token.
    #[must_use]
    pub const fn admin_token() -> Self {
        Self {
            who: Who::AdminToken,
            proof: Proof::AdminToken,
            scopes: None,
            networks: None,
            defect: None,
            account: None,
        }
    }

    /// The user or robot.
    #[must_use]
    pub const fn principal(&self) -> Option<&PrincipalRef> {
        match &self.who {
            Who::Principal(principal) => Some(principal),
            Who::Anonymous | Who::AdminToken => None,
        }
    }

    /// Whether the request has no credentials at all. The client may have some that it has not sent.
    #[must_use]
    pub const fn is_bare(&self) -> bool {
        matches!(self.who, Who::Anonymous) && self.scopes.is_none() && self.defect.is_none()
    }

    /// Whether the credentials work from the address of a client.
    #[must_use]
    pub fn works_from(&self, address: Option<IpAddr>) -> bool {
        let is_in = |networks: &Arc<[SourceNetwork]>| {
            address.is_some_and(|address| networks.iter().any(|network| network.contains(address)))
        };
        self.networks.as_ref().is_none_or(is_in)
    }

    /// The principals whose grants the client has.
    #[must_use]
    pub fn subjects(&self) -> &[PrincipalId] {
        match self.principal() {
            Some(principal) => &principal.subjects,
            None => &[PrincipalId::ANYONE],
        }
    }
}

/// The name that changes are recorded with.
impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match &self.who {
            Who::Anonymous => "anonymous",
            Who::AdminToken => "admin",
            Who::Principal(principal) => &principal.name,
        })
    }
}

const SECRET: &str = "secret:";
const PROVIDER: &str = "provider:";

/// The form in tokens and audit logs.
impl fmt::Display for Proof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::None => f.write_str("none"),
            Self::AdminToken => f.write_str("admin-token"),
            Self::Password => f.write_str("password"),
            Self::Secret(number) => write!(f, "{SECRET}{number}"),
            Self::Provider(name) => write!(f, "{PROVIDER}{name}"),
            Self::Certificate => f.write_str("certificate"),
        }
    }
}

/// The text is no [`Proof`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown kind of proof")]
pub struct UnknownProof;

impl FromStr for Proof {
    type Err = UnknownProof;

    fn from_str(text: &str) -> Result<Self, UnknownProof> {
        if let Some(number) = text.strip_prefix(SECRET) {
            return number.parse().map(Self::Secret).map_err(|_| UnknownProof);
        }
        if let Some(name) = text.strip_prefix(PROVIDER) {
            return Ok(Self::Provider(name.to_owned()));
        }
        match text {
            "none" => Ok(Self::None),
            "admin-token" => Ok(Self::AdminToken),
            "password" => Ok(Self::Password),
            "certificate" => Ok(Self::Certificate),
            _ => Err(UnknownProof),
        }
    }
}

/// The admin token, a secret in the node's data folder. Only its hash is stored, so that it cannot be printed, and so
/// that the time of a comparison does not reveal how much of a guess is correct.
#[derive(Clone, PartialEq, Eq)]
pub struct AdminToken(pub(crate) Digest);

impl AdminToken {
    /// Creates a token from the text of its file, without surrounding whitespace. Returns `None` if the text is empty.
    #[must_use]
    pub fn new(token: &str) -> Option<Self> {
        let token = token.trim();
        (!token.is_empty()).then(|| Self(Digest::sha256_of(token.as_bytes())))
    }

    /// Whether the candidate is the token.
    #[must_use]
    pub fn matches(&self, candidate: &str) -> bool {
        Self::new(candidate).is_some_and(|candidate| candidate == *self)
    }
}

impl fmt::Debug for AdminToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AdminToken(..)")
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{
        AdminToken, Arc, Defect, Identity, PrincipalRef, Proof, SignInOrigin, SourceNetwork, UnknownProof, Who,
    };
    use portolan_meta::id::PrincipalId;
    use portolan_meta::row::PrincipalKind;

    fn alice() -> Identity {
        let (id, subjects) = (PrincipalId(7), [7, 9, 1, 0].map(PrincipalId).into());
        let (kind, origin) = (PrincipalKind::User, SignInOrigin::Token("s3cret".into()));
        let principal = PrincipalRef { id, name: "alice".into(), kind, subjects, epoch: 0, origin };
        Identity { who: Who::Principal(principal), proof: Proof::Password, ..Identity::anonymous() }
    }

    #[test]
    fn only_the_text_of_the_admin_token_matches() {
        let token = AdminToken::new("s3cret\n");
        let matches = |candidate| token.as_ref().is_some_and(|token| token.matches(candidate));
        for (candidate, expected) in
            [("s3cret", true), (" s3cret ", true), ("s3cre", false), ("s3cretx", false), ("", false)]
        {
            assert_eq!(matches(candidate), expected, "{candidate:?}");
        }
        assert_eq!([AdminToken::new(""), AdminToken::new(" \n")], [None, None]);
        assert!(!format!("{token:?}").contains("s3cret"));
    }

    #[test]
    fn an_identity_has_the_name_and_the_grants_of_its_principal() {
        for (identity, name, subjects) in [
            (Identity::anonymous(), "anonymous", &[PrincipalId::ANYONE][..]),
            (Identity::admin_token(), "admin", &[PrincipalId::ANYONE]),
            (alice(), "alice", &[PrincipalId(7), PrincipalId(9), PrincipalId::SIGNED_IN, PrincipalId::ANYONE]),
        ] {
            assert_eq!((identity.to_string().as_str(), identity.subjects()), (name, subjects));
            assert!(!format!("{identity:?}").contains("s3cret"));
        }
    }

    #[test]
    fn credentials_with_networks_work_from_there_only() {
        let networks = |texts: &[&str]| -> Option<Arc<[SourceNetwork]>> {
            Some(texts.iter().map(|text| text.parse().unwrap()).collect())
        };
        for (networks, address, expected) in [
            (None, None, true),
            (None, Some("192.0.2.1"), true),
            (networks(&["10.0.0.0/8", "2001:db8::/32"]), Some("10.1.1.1"), true),
            (networks(&["10.0.0.0/8", "2001:db8::/32"]), Some("2001:db8::1"), true),
            (networks(&["10.0.0.0/8", "2001:db8::/32"]), Some("192.0.2.1"), false),
            (networks(&["0.0.0.0/0"]), None, false),
        ] {
            let identity = Identity { networks, ..alice() };
            let address = address.map(|address| address.parse().unwrap());
            assert_eq!(identity.works_from(address), expected, "{:?} {address:?}", identity.networks);
        }
    }

    #[test]
    fn only_a_request_without_credentials_is_bare() {
        let token_for_nobody = Identity { scopes: Some([].into()), ..Identity::anonymous() };
        let wrong = Identity { defect: Some(Defect::Wrong), ..Identity::anonymous() };
        assert!(Identity::anonymous().is_bare());
        for identity in [token_for_nobody, wrong, Identity::admin_token(), alice()] {
            assert!(!identity.is_bare(), "{identity:?}");
        }
    }

    #[test]
    fn a_proof_survives_its_text() {
        for (proof, text) in [
            (Proof::None, "none"),
            (Proof::AdminToken, "admin-token"),
            (Proof::Password, "password"),
            (Proof::Secret(3), "secret:3"),
            (Proof::Provider("github".to_owned()), "provider:github"),
            (Proof::Certificate, "certificate"),
        ] {
            assert_eq!(proof.to_string(), text);
            assert_eq!(text.parse(), Ok(proof));
        }
        for text in ["", "secret", "secret:", "secret:x", "Password"] {
            assert_eq!(text.parse::<Proof>(), Err(UnknownProof), "{text}");
        }
    }
}
