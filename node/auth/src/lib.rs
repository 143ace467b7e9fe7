//! Authentication and authorization. No IO: the caller passes rows, keys and the time.
//!
//! ```text
//!   Authorization header ──Credentials::parse──▶ secret, password or token
//!                                                       │ the caller compares it with the rows
//!                                                       ▼
//!   route ──▶ Action ──Action::need──▶ Need ──▶ decide(Identity, Need) ──▶ Permission or AccessDenied
//!                                                       ▲
//!                                                       │ portolan_meta::access::find_grant
//! ```
//!
//! Identities, actions and needs are closed enums, which the registry, the admin API and audits share, so that a new
//! request does not compile until somebody has decided who may send it.
//!
//! Reading order:
//! - requests: [`action`], `need`, [`identity`], `config`;
//! - the decision: `decide`, `denied`;
//! - proofs: `credentials`, `secret`, `password`, `admin_link`;
//! - tokens of this cluster: `scope`, `token`; of others: `identity_token`, `key_set`.

pub mod action;
mod admin_link;
mod config;
mod credentials;
mod decide;
mod denied;
pub mod identity;
mod identity_token;
mod key_set;
mod need;
mod password;
#[cfg(test)]
mod replay;
mod scope;
mod secret;
mod token;

pub use action::{Access, Action, AdminAudit};
pub use config::{AuthConfig, AuthMode};
pub use credentials::Credentials;
pub use decide::{Permission, decide};
pub use denied::AccessDenied;
pub use identity::{
    AdminToken, Defect, Identity, PrincipalRef, Proof, SESSION_GRACE_MS, SignInOrigin, UnknownProof, Who,
};
pub use identity_token::{Claims, IdentityToken, IdentityTokenError};
pub use key_set::{KeySet, KeySetError};
pub use need::Need;
pub use password::{ImportError, PasswordHash, check_new};
pub use scope::{SCOPES, Scope, ScopeActions, ScopeTarget, parse_scopes};
pub use secret::{SecretError, SecretRandom, SecretText, equal};
pub use token::{ReceivedToken, TOKEN_BYTES, TokenClaims, TokenKey, TokenKeyError, TokenKeyId};
