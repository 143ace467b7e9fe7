//! How requests reach a server: its URL, the certificates that identify it, and whether they use a proxy.

use crate::known_servers::KnownServers;
use bytes::Bytes;
use http::Request;
use portolan_config::own_address::is_own_address;
use portolan_config::own_node::{SERVED_CERTIFICATE, authorities_of, own_certificate, own_data_dir};
use portolan_https::{HttpsClient, SendError, TrustStore};
use portolan_process::client_error::ClientError;
use portolan_trust::CertificateFacts;
use std::path::Path;
use std::time::Duration;
use url::Url;

/// Time limit for a handshake that only examines the certificate of a server.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);

/// The URL of a server, with an HTTP client for it. Clones share their connections.
#[derive(Clone)]
pub struct NodeRoute {
    pub base: Url,
    pub http: HttpsClient,
    pub(crate) trust: TrustStore,
}

impl NodeRoute {
    /// The route to `base`, a node of the cluster that the user has named with `given`. Both are often the same.
    pub(crate) fn open(base: Url, given: &Url, ca: Option<&Path>) -> Result<Self, ClientError> {
        let trust = if base.scheme() == "https" { trust_for(&with_tls(given), ca)? } else { TrustStore::empty() };
        Self::trusting(base, trust)
    }

    pub(crate) fn trusting(base: Url, trust: TrustStore) -> Result<Self, ClientError> {
        let http = HttpsClient::new(trust.clone(), None)?;
        // A proxy cannot reach this machine. Without a proxy, no name is resolved here.
        let has_proxy = std::env::vars_os().any(|(name, _)| name.to_string_lossy().to_lowercase().ends_with("_proxy"));
        let http = if has_proxy && is_on_this_machine(&base) { http.without_proxy() } else { http };
        Ok(Self { base, http, trust })
    }

    /// The same route without its open connections.
    ///
    /// # Errors
    /// Fails if the HTTP client cannot be created.
    pub fn reconnected(&self) -> Result<Self, ClientError> {
        Self::trusting(self.base.clone(), self.trust.clone())
    }

    /// Scheme, host and port, such as `https://registry.example.org:5000`.
    #[must_use]
    pub fn origin(&self) -> String {
        self.base.origin().ascii_serialization()
    }

    pub(crate) fn is_secure(&self) -> bool {
        self.base.scheme() == "https"
    }

    /// Whether the server answers with TLS, and with a certificate that this route does not accept.
    pub(crate) async fn refuses_certificate(&self) -> bool {
        self.probe(HANDSHAKE_TIMEOUT).await.is_some_and(|error| error.is_refused_certificate())
    }

    /// Sends a request without credentials, and returns its failure.
    pub(crate) async fn probe(&self, within: Duration) -> Option<SendError> {
        let request = Request::get(format!("{}readyz", self.base)).body(Bytes::new()).ok()?;
        self.http.open(request, within).await.err()
    }
}

/// The certificates that identify the nodes of the cluster at `given`. The CAs are those in the file `ca`. By default,
/// they are those of the cluster for the node of this machine, those of an earlier login, or those of the system.
fn trust_for(given: &Url, ca: Option<&Path>) -> Result<TrustStore, ClientError> {
    let server = given.origin().ascii_serialization();
    let own_file = own_certificate().filter(|_| is_on_this_machine(given));
    let named = ca.or_else(|| authorities_of(&server)).map(TrustStore::from_file);
    let remembered = || {
        let pem = KnownServers::get().authorities_of(&server)?;
        Some(TrustStore::from_pem(pem.as_bytes(), "the --ca of the last login (until `portolan logout`)"))
    };
    let trust = match named.or_else(remembered) {
        Some(trust) => trust,
        None if own_file.is_some() => Ok(TrustStore::from_system().unwrap_or_else(|_| TrustStore::empty())),
        None => TrustStore::from_system(),
    };
    let trust = trust.map_err(|source| ClientError::Authorities { server, source })?;
    let trust = trust.also_for_name(given.host_str().unwrap_or_default().trim_matches(['[', ']']));

    let trust = match own_data_dir().filter(|_| is_on_this_machine(given)) {
        Some(folder) => trust.and_server_certificate(&folder.join(SERVED_CERTIFICATE)),
        None => trust,
    };

    let Some(own_file) = own_file else { return Ok(trust) };
    // The other nodes may have certificates of their own for the same names.
    let own = std::fs::read_to_string(&own_file).ok().and_then(|pem| CertificateFacts::from_pem(&pem).ok());
    let names = own.into_iter().flat_map(|own| own.hosts);
    Ok(names.fold(trust.and_server_certificate(&own_file), |trust, name| trust.also_for_name(&name)))
}

fn is_on_this_machine(url: &Url) -> bool {
    url.socket_addrs(|| None).into_iter().flatten().any(|address| is_own_address(address.ip()))
}

/// The same host and port with HTTPS.
pub(crate) fn with_tls(url: &Url) -> Url {
    let mut secure = url.clone();
    // Neither change can fail for the result of `address`.
    let _ = secure.set_scheme("https");
    let _ = secure.set_port(url.port_or_known_default());
    secure
}

/// The URL of `host:port`, `http://host[:port]` or `https://host[:port]`. As for docker, a host name with a dot and
/// without a port means HTTPS. `None` for anything else.
pub(crate) fn address(server: &str) -> Option<Url> {
    let url = match server.split_once("://") {
        Some(("http" | "https", _)) => Url::parse(server).ok()?,
        Some(_) => return None,
        None if server.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok()) => {
            Url::parse(&format!("http://{server}")).ok()?
        }
        None => {
            let url = Url::parse(&format!("https://{server}")).ok();
            url.filter(|url| url.domain().is_some_and(|name| name.contains('.')))?
        }
    };
    let is_plain = url.path() == "/" && url.query().is_none() && url.fragment().is_none() && url.username().is_empty();
    (url.has_host() && is_plain).then_some(url)
}

#[cfg(test)]
mod tests {
    use super::{address, with_tls};

    #[test]
    fn the_change_to_https_keeps_the_port() {
        for (given, expected) in [("a:80", "https://a:80/"), ("a:443", "https://a/"), ("a:5000", "https://a:5000/")] {
            assert_eq!(address(given).map(|url| with_tls(&url).to_string()).as_deref(), Some(expected));
        }
    }

    #[test]
    fn only_plain_server_addresses_are_accepted() {
        for (given, expected) in [
            ("127.0.0.1:5000", Some("http://127.0.0.1:5000/")),
            ("[::1]:5000", Some("http://[::1]:5000/")),
            ("node-a:5000", Some("http://node-a:5000/")),
            ("http://node-a", Some("http://node-a/")),
            ("http://node-a:5000/", Some("http://node-a:5000/")),
            ("https://node-a:5000", Some("https://node-a:5000/")),
            ("registry.example.org", Some("https://registry.example.org/")),
            ("node-a", None),
            ("127.0.0.1", None),
            ("127.0.0.1:99999", None),
            ("a b:1", None),
            ("", None),
            ("http://", None),
            ("ftp://node-a:5000", None),
            ("http://node-a/v2/?n=1", None),
        ] {
            assert_eq!(address(given).as_ref().map(url::Url::as_str), expected, "{given:?}");
        }
    }
}
