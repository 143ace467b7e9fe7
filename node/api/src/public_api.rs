//! What the public port needs from the rest of the node.

use crate::protocol::proxy_network::ProxyNetwork;
use portolan_registry::Registry;
use std::sync::Arc;

/// Dependencies and settings of the public port.
#[derive(Clone)]
pub struct PublicApi {
    /// The use cases.
    pub registry: Arc<Registry>,
    /// Proxies whose `X-Forwarded-For` and `Forwarded` headers are trusted.
    pub trusted_proxies: Vec<ProxyNetwork>,
    /// Scheme and host at which clients reach the registry (`public.external_url`).
    pub external_url: Option<String>,
    /// Whether the public port uses TLS.
    pub https: bool,
    /// Whether the CA of the cluster has issued the certificate of the public port.
    pub has_issued_certificate: bool,
    /// Origins whose pages may read responses (`public.cors_origins`).
    pub cors_origins: Vec<String>,
}
