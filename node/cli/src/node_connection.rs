//! The connection to one node: sends single requests, and explains failures.

use crate::lenient;
use crate::node_route::{HANDSHAKE_TIMEOUT, NodeRoute, address, with_tls};
use crate::printable_report::printable_report;
use crate::request::{DownloadSlot, NodeRequest, NodeResponse};
use crate::response_warnings::ResponseWarnings;
use bytes::Bytes;
use futures::future::BoxFuture;
use http::{HeaderMap, Method, Request, Response, StatusCode, header};
use portolan_config::own_address::is_loopback;
use portolan_config::own_node::registry_instead_of;
use portolan_https::{SendError, TrustStore};
use portolan_oci::ErrorBody;
use portolan_process::client_error::ClientError;
use portolan_units::text::printable;
use serde::de::DeserializeOwned;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use url::Url;

/// Largest response body, in bytes.
const MAX_RESPONSE_BYTES: usize = 64 << 20;
/// The same for an error instead of a download.
const MAX_ERROR_BYTES: usize = 64 << 10;
/// Maximum number of redirects that a read follows.
const MAX_REDIRECTS: usize = 10;
/// Name of the command line in logs and in the audit log.
pub const USER_AGENT: &str = concat!("portolan/", env!("CARGO_PKG_VERSION"));
/// Part of the TLS error about a response that is not TLS.
const NOT_TLS: &str = "InvalidContentType";

/// The address of a node, with an HTTP client for it. Clones share their connections.
#[derive(Clone)]
pub struct NodeConnection {
    server: String,
    /// The address that the user has given for the cluster, and the file with its CA certificates.
    given: Url,
    ca: Option<PathBuf>,
    /// The route that `server` describes. On loopback without a scheme, it has plain HTTP.
    assumed: NodeRoute,
    /// The route once its scheme is known.
    confirmed: Arc<OnceLock<NodeRoute>>,
}

impl NodeConnection {
    /// Prepares requests to the node at `server`: `host:port` or a URL. `ca` has the CA certificates.
    ///
    /// An address without a scheme means HTTPS, because somebody on the network could answer in plain HTTP to get the
    /// credentials. Only on loopback and without `ca`, the port decides.
    ///
    /// # Errors
    /// Fails if the address is invalid, there are no CA certificates, or the HTTP client cannot be created.
    pub fn open(server: &str, ca: Option<&Path>) -> Result<Self, ClientError> {
        let server = server.to_owned();
        let Some(given) = address(&server) else { return Err(ClientError::Address { server }) };
        let has_scheme = server.contains("://");
        let needs_tls = !has_scheme && (ca.is_some() || !is_loopback(&server));

        let assumed = NodeRoute::open(if needs_tls { with_tls(&given) } else { given.clone() }, &given, ca)?;
        let confirmed =
            if has_scheme || assumed.is_secure() { OnceLock::from(assumed.clone()) } else { OnceLock::new() };
        Ok(Self { server, given, ca: ca.map(Path::to_owned), assumed, confirmed: Arc::new(confirmed) })
    }

    /// Prepares requests to another node of the cluster. Its certificate may have the name that the user has given
    /// instead of its own address.
    ///
    /// # Errors
    /// Fails if the address is invalid, or would change between plain HTTP and TLS.
    pub(crate) fn to_server(&self, server: &str) -> Result<Self, ClientError> {
        let own = self.route();
        let inherits_tls = own.is_secure() && !server.contains("://");
        let base = address(server).map(|base| if inherits_tls { with_tls(&base) } else { base });
        let server = server.to_owned();
        let Some(base) = base.filter(|base| base.scheme() == own.base.scheme()) else {
            return Err(ClientError::Address { server });
        };

        let assumed = NodeRoute::trusting(base, own.trust.clone())?;
        Ok(Self { server, confirmed: Arc::new(assumed.clone().into()), assumed, ..self.clone() })
    }

    /// Reads the CA certificates again.
    pub(crate) fn renew_trust(&mut self) -> Result<(), ClientError> {
        if self.route().is_secure() {
            let renewed = NodeRoute::open(self.route().base.clone(), &self.given, self.ca.as_deref())?;
            self.confirmed = Arc::new(renewed.into());
        }
        Ok(())
    }

    /// The route of the next request. Its scheme is final after the first response.
    pub(crate) fn route(&self) -> &NodeRoute {
        self.confirmed.get().unwrap_or(&self.assumed)
    }

    /// Changes to HTTPS if the scheme is still open, and the port speaks TLS.
    pub(crate) async fn detect_tls(&self, within: Duration) -> Result<(), ClientError> {
        if self.confirmed.get().is_some() {
            return Ok(());
        }

        let secure = with_tls(&self.assumed.base);
        // Without any trust, each handshake ends at the certificate.
        if NodeRoute::trusting(secure.clone(), TrustStore::empty())?
            .probe(within)
            .await
            .is_some_and(|error| error.is_refused_certificate())
        {
            let route = NodeRoute::open(secure, &self.given, self.ca.as_deref())?;
            self.confirmed.get_or_init(|| route);
        }
        Ok(())
    }

    /// Address of the node, as given.
    pub fn server(&self) -> &str {
        &self.server
    }

    /// Host and port of the node.
    pub(crate) fn host(&self) -> (String, u16) {
        let host = self.route().base.host_str().unwrap_or_default().trim_matches(['[', ']']);
        (host.to_owned(), self.route().base.port_or_known_default().unwrap_or(80))
    }

    /// Sends a request as it is, and returns the response, whatever its status.
    ///
    /// # Errors
    /// Fails if the node does not answer in time.
    pub fn send<'a>(&'a self, request: &'a NodeRequest<'_>) -> BoxFuture<'a, Result<NodeResponse, ClientError>> {
        // Not an `async fn`: the compiler repeats the body of one beside each command that awaits it.
        Box::pin(async move {
            let is_confirmed = self.confirmed.get().is_some();
            let result = self.send_and_redirect(request).await;
            if is_confirmed {
                return result;
            }

            if may_be_tls_port(&result) {
                self.detect_tls(HANDSHAKE_TIMEOUT).await?;
                if self.route().is_secure() {
                    return self.send_and_redirect(request).await;
                }
            }
            result.inspect(|_| {
                self.confirmed.get_or_init(|| self.assumed.clone());
            })
        })
    }

    /// Sends a request, and follows the redirects of a proxy.
    async fn send_and_redirect(&self, request: &NodeRequest<'_>) -> Result<NodeResponse, ClientError> {
        let mut url = self.url(&request.target)?;
        let mut redirects = 0..MAX_REDIRECTS;
        let response = loop {
            let mut builder = Request::builder().method(&request.method).uri(url.as_str());
            builder = builder.header(header::USER_AGENT, USER_AGENT);
            if let Some(authorization) = request.authorization {
                builder = builder.header(header::AUTHORIZATION, authorization);
            }
            if let Some(etag) = &request.if_match {
                builder = builder.header(header::IF_MATCH, etag);
            }
            if request.body.is_some() {
                builder = builder.header(header::CONTENT_TYPE, "application/json");
            }
            if let Some(offset) = request.download.map(|slot| slot.offset).filter(|offset| *offset > 0) {
                builder = builder.header(header::RANGE, format!("bytes={offset}-"));
            }
            let http_request =
                builder.body(request.body.clone().unwrap_or_default().into()).map_err(|_| self.invalid_address())?;
            let response = match request.download {
                Some(slot) => self.download(http_request, slot, request.timeout).await,
                None => self.route().http.send(http_request, request.timeout, MAX_RESPONSE_BYTES).await,
            };
            let response = response.map_err(|source| self.connection_error(source))?;
            match redirect(request, &url, response.status(), response.headers()) {
                Some(next) if redirects.next().is_some() => url = next,
                _ => break response,
            }
        };
        let warnings = ResponseWarnings::from_headers(response.headers());
        let body = String::from_utf8_lossy(response.body()).into_owned();
        let etag = response.headers().get(header::ETAG).and_then(|etag| etag.to_str().ok()).map(str::to_owned);
        Ok(NodeResponse { status: response.status().as_u16(), body, etag, warnings })
    }

    /// Sends a request of the distribution API, and returns the response, whatever its status. Follows no redirect.
    ///
    /// # Errors
    /// Fails if the node does not answer in time.
    pub async fn exchange(
        &self,
        request: http::request::Builder,
        body: Bytes,
        within: Duration,
    ) -> Result<Response<Bytes>, ClientError> {
        let request = request.header(header::USER_AGENT, USER_AGENT).body(body).map_err(|_| self.invalid_address())?;
        self.route()
            .http
            .send(request, within, MAX_RESPONSE_BYTES)
            .await
            .map_err(|source| self.connection_error(source))
    }

    /// Returns the URL of a path on the node.
    ///
    /// # Errors
    /// Fails if the path is invalid.
    pub fn url(&self, path: &str) -> Result<Url, ClientError> {
        self.route().base.join(path).map_err(|_| self.invalid_address())
    }

    /// Creates the error of an address to which no request can be sent.
    pub fn invalid_address(&self) -> ClientError {
        ClientError::Address { server: self.server.clone() }
    }

    /// Sends a request, and leaves the body of a successful response in the slot.
    async fn download(
        &self,
        request: Request<Bytes>,
        slot: &DownloadSlot,
        within: Duration,
    ) -> Result<Response<Bytes>, SendError> {
        let (head, mut body) = self.route().http.open(request, within).await?.into_parts();
        // A server that ignores the range would send the beginning again.
        let expected = if slot.offset > 0 { StatusCode::PARTIAL_CONTENT } else { StatusCode::OK };
        if head.status == expected {
            *slot.body.lock() = Some(body);
            return Ok(Response::from_parts(head, Bytes::new()));
        }
        let mut text = Vec::new();
        while text.len() < MAX_ERROR_BYTES
            && let Some(piece) = body.next().await
        {
            text.extend(piece?);
        }
        Ok(Response::from_parts(head, text.into()))
    }

    /// Creates the error of a connection that failed.
    pub fn connection_error(&self, source: SendError) -> ClientError {
        let server = self.server.clone();
        let route = self.route();
        if !route.is_secure() {
            ClientError::Unreachable { server, source }
        } else if source.root_cause().to_string().contains(NOT_TLS) {
            ClientError::PlainHttp { server, host: route.base.authority().to_owned() }
        } else {
            ClientError::Tls { server, trust: route.trust.to_string(), source }
        }
    }

    /// Parses a body. Ignores fields that this version does not know.
    ///
    /// # Errors
    /// Fails if the body has another format.
    pub fn parse<T: DeserializeOwned>(&self, text: &str) -> Result<T, ClientError> {
        lenient::parse(text).map_err(|source| self.parse_error(source))
    }

    /// Creates the error about a body that cannot be parsed.
    pub(crate) fn parse_error(&self, source: serde_json::Error) -> ClientError {
        ClientError::Unreadable { server: self.server.clone(), source }
    }

    /// Converts an error response into an error.
    pub(crate) fn response_error(&self, response: &NodeResponse) -> ClientError {
        let (server, status) = (self.server.clone(), response.status);
        let body = serde_json::from_str::<ErrorBody>(&printable_report(&response.body));
        match body.ok().and_then(|body| body.errors.into_iter().next()) {
            Some(entry) if !entry.message.is_empty() => {
                let detail = entry.detail.unwrap_or_default();
                let reasons = detail["reasons"].as_array().into_iter().flatten().filter_map(serde_json::Value::as_str);
                ClientError::Refused {
                    server,
                    status,
                    message: entry.message,
                    code: entry.code.to_string(),
                    request: detail["request_id"].as_str().map(str::to_owned),
                    reasons: reasons.map(str::to_owned).collect(),
                }
            }
            // A registry explains its errors.
            _ if status == 404 && response.body.is_empty() => {
                let (host, port) = self.host();
                let guess = || format!("{}:5000 by default", self.route().base.host_str().unwrap_or_default());
                let registry = registry_instead_of(&host, port).map_or_else(guess, str::to_owned);
                ClientError::NoRegistry { server, registry }
            }
            _ => ClientError::Status { server, status, body: one_line(&response.body) },
        }
    }
}

/// A port with TLS closes the connection after a plain request, or responds with 400 like nginx.
fn may_be_tls_port(result: &Result<NodeResponse, ClientError>) -> bool {
    match result {
        Ok(response) => response.status == 400,
        Err(error) => matches!(error, ClientError::Unreachable { source: SendError::Connection(_), .. }),
    }
}

/// The beginning of a text on one line, which is enough to recognise a server.
fn one_line(text: &str) -> String {
    let words: Vec<&str> = text.split_whitespace().collect();
    printable(&words.join(" ")).chars().take(160).collect()
}

/// The URL that a proxy names instead. Only reads without credentials follow it, and never to another scheme.
fn redirect(request: &NodeRequest<'_>, url: &Url, status: StatusCode, headers: &HeaderMap) -> Option<Url> {
    let next = url.join(headers.get(header::LOCATION)?.to_str().ok()?).ok()?;
    let is_read = request.method == Method::GET && request.authorization.is_none();
    (is_read && status.is_redirection() && next.scheme() == url.scheme()).then_some(next)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{ClientError, NodeConnection, redirect};
    use crate::fake_node::serve;
    use crate::request::{NodeRequest, NodeResponse};
    use crate::response_warnings::ResponseWarnings;
    use http::{HeaderMap, Method, StatusCode, header};
    use std::io::{Read, Write};
    use std::net::TcpListener;

    #[test]
    fn errors_show_the_request_id_and_5xx_may_have_been_applied() {
        let connection = NodeConnection::open("localhost:5000", None).unwrap();
        for (status, body, message, may_have_applied) in [
            (
                500,
                r#"{"errors":[{"code":"UNKNOWN","message":"it failed","detail":{"request_id":"01K"}}]}"#,
                "localhost:5000 returned an error: it failed (UNKNOWN, request 01K)",
                true,
            ),
            (
                409,
                r#"{"errors":[{"code":"POLICY_INVALID","message":"no","detail":{"known":["eu"]}}]}"#,
                "localhost:5000 returned an error: no (POLICY_INVALID)",
                false,
            ),
            (
                409,
                r#"{"errors":[{"code":"NODE_UNFIT","message":"no","detail":{"reasons":["a","b"]}}]}"#,
                "localhost:5000 returned an error: no (NODE_UNFIT)\n  a\n  b",
                false,
            ),
            (502, "a proxy's  page", "localhost:5000 returned 502: a proxy's page", true),
        ] {
            let (body, warnings) = (body.to_owned(), ResponseWarnings::default());
            let response = NodeResponse { status, body, etag: None, warnings };
            let error = connection.response_error(&response);
            assert_eq!((error.to_string().as_str(), error.may_have_applied()), (message, may_have_applied));
        }
        let invalid_address = ClientError::Address { server: String::new() };
        assert!(!invalid_address.may_have_applied() && invalid_address.is_usage_error());
    }

    #[tokio::test]
    async fn errors_about_the_wrong_port_or_scheme_name_the_right_one() {
        let plain = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = plain.local_addr().unwrap().to_string();
        std::thread::spawn(move || {
            let (mut connection, _) = plain.accept().unwrap();
            assert!(connection.read(&mut [0; 4_096]).unwrap() > 0);
            connection.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").unwrap();
        });
        let folder = tempfile::tempdir().unwrap();
        let ca = folder.path().join("ca.pem");
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let certificate = rcgen::CertificateParams::new(Vec::new()).unwrap().self_signed(&key).unwrap();
        std::fs::write(&ca, certificate.pem()).unwrap();
        let connection = NodeConnection::open(&format!("https://{address}"), Some(&ca)).unwrap();
        let error = connection.send(&NodeRequest::get("/")).await.err().unwrap();
        assert_eq!(error.to_string(), format!("https://{address} speaks plain HTTP; use http://{address}"));

        let ops = serve(|_| (404, String::new()));
        let connection = NodeConnection::open(&ops, None).unwrap();
        let response = connection.send(&NodeRequest::get("/api/v1/cluster")).await.unwrap();
        let error = connection.response_error(&response).to_string();
        assert!(error.ends_with("use its registry address, 127.0.0.1:5000 by default"), "{error}");
    }

    #[test]
    fn only_reads_without_credentials_follow_redirects_within_their_scheme() {
        let url = "http://proxy:80/api/v1/cluster".parse().unwrap();
        let redirected_to = |request: &NodeRequest<'_>, status: u16, to: &str| {
            let headers = HeaderMap::from_iter([(header::LOCATION, to.parse().unwrap())]);
            redirect(request, &url, StatusCode::from_u16(status).unwrap(), &headers).map(String::from)
        };
        let read = NodeRequest::get("/api/v1/cluster");
        assert_eq!(redirected_to(&read, 307, "http://node-a:5000/x").as_deref(), Some("http://node-a:5000/x"));
        assert_eq!(redirected_to(&read, 301, "/x").as_deref(), Some("http://proxy/x"));
        assert_eq!(redirected_to(&read, 301, "https://node-a/x"), None);
        assert_eq!(redirected_to(&read, 200, "/x"), None);
        let signed = NodeRequest { authorization: Some("Bearer secret"), ..NodeRequest::get("/") };
        assert_eq!(redirected_to(&signed, 301, "/x"), None);
        assert_eq!(redirected_to(&NodeRequest { method: Method::PUT, ..NodeRequest::get("/") }, 301, "/x"), None);
    }

    #[test]
    fn plain_http_needs_its_scheme_or_loopback_without_a_ca() {
        let ca = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&ca, rcgen::generate_simple_self_signed(Vec::new()).unwrap().cert.pem()).unwrap();

        // No request is sent to these addresses.
        for (server, has_ca, is_secure) in [
            ("192.0.2.1:5000", false, true),
            ("192.0.2.1:80", true, true),
            ("127.0.0.1:5000", true, true),
            ("127.0.0.1:5000", false, false),
            ("http://192.0.2.1:5000", false, false),
            ("http://127.0.0.1:5000", true, false),
        ] {
            let connection = NodeConnection::open(server, has_ca.then_some(ca.path())).unwrap();
            assert_eq!(connection.route().is_secure(), is_secure, "{server} {has_ca}");
        }
    }
}
