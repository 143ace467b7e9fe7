//! Clients for plain HTTP. `reqwest::Client::new` panics in this workspace, because no TLS provider is the default.

use portolan_tls::tls_provider;
use reqwest::{Client, ClientBuilder};

/// The settings of a client. It trusts no CA, because reading those of the system would slow down each new client.
pub fn http_builder() -> ClientBuilder {
    // Fails if an earlier call has installed it.
    let _ = tls_provider().install_default();
    #[expect(clippy::disallowed_methods, reason = "the provider is installed")]
    Client::builder().tls_certs_only([])
}

/// A client with the default settings.
#[must_use]
pub fn http_client() -> Client {
    http_builder().build().expect("the default settings are valid")
}
