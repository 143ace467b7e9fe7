//! Sign-in at real identity providers, which the tests start on loopback: OpenLDAP, and an issuer of OpenID
//! Connect (`deploy/oidc-provider.go`).

mod keyring;
mod ldap;
mod oidc;
mod shared;
