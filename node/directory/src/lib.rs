//! Sign-in at other systems: LDAP directories and OpenID Connect issuers. No other crate uses `ldap3`.
//!
//! This crate asks providers, and returns what they say. It knows no users, roles or tokens of the cluster: `registry`
//! verifies the identity tokens, and records the people.
//!
//! In reading order:
//! - [`DirectoryError`], [`Person`]: the results. `address`: URLs and CA certificates in the settings.
//! - [`LdapDirectory`]: checks passwords, and finds people with their groups.
//! - [`OidcIssuer`]: keys, sign-in by browser, and sign-in on another device.

mod address;
mod error;
mod ldap;
mod oidc;
mod person;
#[cfg(test)]
mod test_server;

pub use error::DirectoryError;
pub use ldap::{LdapDirectory, LdapGroup, LdapUser};
pub use oidc::{DeviceAuthorization, DevicePoll, IssuerTokens, OidcIssuer, random_text};
pub use person::{AccountState, Person};
