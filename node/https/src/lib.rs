//! HTTP client with TLS, and the CA certificates that it trusts.
//!
//! All outgoing HTTP of the product uses it, and no other crate of a node uses reqwest. Calls between nodes have their
//! own TLS in `portolan-peer`, which trusts only the CA of the cluster.
//!
//! In reading order:
//! - [`TrustStore`]: CA certificates of a file or of the system;
//! - [`HttpsClient`]: sends requests to `https://` and `http://` URLs;
//! - [`CredentialHelper`]: gets the login for a registry from another program.

mod client;
mod credential_helper;
mod guard;
mod trust;
mod verifier;

pub use client::{ClientIdentity, HttpsClient, IdentityError, ResponseBody, SendError, tls_config};
pub use credential_helper::{CredentialHelper, DockerLogin, HelperFailure};
pub use guard::{NetworkReach, RefusedAddress};
pub use trust::{TrustStore, TrustStoreError};
