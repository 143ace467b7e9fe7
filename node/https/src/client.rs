//! The client, and its errors.

use crate::guard::{NetworkReach, RefusedAddress};
use crate::trust::{TrustStore, TrustStoreError};
use bytes::Bytes;
use http::{Request, Response, Uri};
use http_body_util::{BodyExt, Limited};
use reqwest::{Body, Client, redirect, retry};
use rustls::ClientConfig;
use std::error::Error as StdError;
use std::io;
use std::net::IpAddr;
use std::time::Duration;
use thiserror::Error;
use tokio::time::timeout;

/// Time limit of a TCP connection attempt.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for which an idle connection is used again. Shorter than the idle timeouts of common servers, so that a request
/// does not meet a connection that the server is closing.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
/// Longest wait for the next bytes of a [`ResponseBody`].
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// The certificate with which a client authenticates itself, as PEM texts.
#[derive(Clone)]
pub struct ClientIdentity {
    /// The certificate chain.
    pub certificate: Vec<u8>,
    /// The private key.
    pub key: Vec<u8>,
}

/// The reason why a client certificate cannot be used.
#[derive(Debug, Error)]
pub enum IdentityError {
    /// The certificate or the key is not valid PEM.
    #[error("the client certificate or its key is not valid PEM")]
    Pem(#[from] portolan_pem::PemError),
    /// The key is unsupported, or does not match the certificate.
    #[error("the client certificate and its key cannot be used")]
    Rustls(#[from] rustls::Error),
    /// The HTTP library does not accept the TLS settings.
    #[error("cannot create the HTTP client")]
    Client(#[from] reqwest::Error),
    /// The CA certificates are invalid.
    #[error(transparent)]
    Trust(#[from] TrustStoreError),
}

/// The reason why a request has no response.
#[derive(Debug, Error)]
pub enum SendError {
    /// There is no connection, or the certificate of the server is not trusted. The server has not received the
    /// request.
    #[error("cannot connect")]
    Connect(#[source] reqwest::Error),
    /// The connection failed. The server may have received the request.
    #[error("the connection failed")]
    Connection(#[source] reqwest::Error),
    /// The response is too large or incomplete.
    #[error("cannot read the response")]
    Body(#[source] Box<dyn StdError + Send + Sync>),
    /// The response did not arrive in time.
    #[error("no response within {} s", .0.as_secs_f32())]
    Timeout(Duration),
    /// The URL is out of reach.
    #[error("cannot connect")]
    Refused(#[from] RefusedAddress),
}

impl SendError {
    /// Returns the innermost cause, such as "connection refused".
    #[must_use]
    pub fn root_cause(&self) -> &(dyn StdError + 'static) {
        let mut cause: &(dyn StdError + 'static) = self;
        while let Some(source) = cause.source() {
            cause = source;
        }
        cause
    }

    /// Whether the connection, the handshake or the response took too long.
    #[must_use]
    pub fn is_timeout(&self) -> bool {
        matches!(self, Self::Timeout(_)) || matches!(self, Self::Connect(error) if error.is_timeout())
    }

    /// Whether the server has answered with TLS, and its certificate was refused.
    #[must_use]
    pub fn is_refused_certificate(&self) -> bool {
        let mut cause = self.root_cause();
        // `io::Error` does not list the error that it wraps as its source.
        while let Some(wrapped) = cause.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
            cause = wrapped;
        }
        matches!(cause.downcast_ref(), Some(rustls::Error::InvalidCertificate(_)))
    }
}

/// Sends requests over HTTP/1.1, with TLS to `https://` URLs. Clones share their connections. It follows no redirect,
/// and obeys `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`.
#[derive(Clone, Debug)]
pub struct HttpsClient {
    http: Client,
    /// The same without a proxy.
    direct: Client,
    reach: Option<NetworkReach>,
}

impl HttpsClient {
    /// Creates a client that trusts these CA certificates, and authenticates itself with `identity`.
    ///
    /// # Errors
    /// `identity` cannot be used.
    pub fn new(trust: TrustStore, identity: Option<&ClientIdentity>) -> Result<Self, IdentityError> {
        Self::build(&tls_config(trust, identity)?, None)
    }

    /// Creates a client that connects only within `reach`, and trusts the CAs in `ca` (PEM), or else those of the system.
    ///
    /// # Errors
    /// The certificates cannot be used.
    pub fn guarded(ca: Option<&str>, reach: NetworkReach) -> Result<Self, IdentityError> {
        let trust = match ca {
            Some(pem) => TrustStore::from_pem(pem.as_bytes(), "the field `ca`")?,
            // Plain HTTP also works on a system without certificates.
            None => TrustStore::from_system().unwrap_or_else(|_| TrustStore::empty()),
        };
        Self::within(trust, reach)
    }

    /// Creates a client that connects only within `reach`, and trusts these CA certificates.
    ///
    /// # Errors
    /// The certificates cannot be used.
    pub fn within(trust: TrustStore, reach: NetworkReach) -> Result<Self, IdentityError> {
        Self::build(&tls_config(trust, None)?, Some(reach))
    }

    fn build(tls: &ClientConfig, reach: Option<NetworkReach>) -> Result<Self, IdentityError> {
        #[expect(clippy::disallowed_methods, reason = "the TLS settings have their provider")]
        let builder = || {
            reach
                .into_iter()
                .fold(Client::builder(), reqwest::ClientBuilder::dns_resolver)
                .tls_backend_preconfigured(tls.clone())
                .http1_only()
                .redirect(redirect::Policy::none())
                .retry(retry::never())
                .connect_timeout(CONNECT_TIMEOUT)
                .pool_idle_timeout(IDLE_TIMEOUT)
                // The caller limits the time of a request.
                .tcp_user_timeout(None)
        };
        Ok(Self { http: builder().build()?, direct: builder().no_proxy().build()?, reach })
    }

    /// The same client for a server on this machine, which a proxy cannot reach.
    #[must_use]
    pub fn without_proxy(&self) -> Self {
        Self { http: self.direct.clone(), ..self.clone() }
    }

    /// Sends a request and returns the response, whatever its status. Must be called in a tokio runtime. `within`
    /// limits the time until the end of the response, and `max_bytes` the size of its body.
    ///
    /// # Errors
    /// There is no complete response.
    pub async fn send(
        &self,
        request: Request<Bytes>,
        within: Duration,
        max_bytes: usize,
    ) -> Result<Response<Bytes>, SendError> {
        let response = async {
            let (head, ResponseBody(body)) = self.respond(request).await?.into_parts();
            let body = Limited::new(body, max_bytes).collect().await.map_err(SendError::Body)?;
            Ok(Response::from_parts(head, body.to_bytes()))
        };
        timeout(within, response).await.unwrap_or(Err(SendError::Timeout(within)))
    }

    /// Sends a request and returns the head of the response, whatever its status. The body of any size follows piece by
    /// piece. `within` limits the time until the head has arrived.
    ///
    /// # Errors
    /// There is no response.
    pub async fn open(&self, request: Request<Bytes>, within: Duration) -> Result<Response<ResponseBody>, SendError> {
        timeout(within, self.respond(request)).await.unwrap_or(Err(SendError::Timeout(within)))
    }

    /// Like [`Self::open`], but sends the body piece by piece. The caller limits the time.
    ///
    /// # Errors
    /// There is no response.
    pub async fn stream<B>(&self, request: Request<B>) -> Result<Response<ResponseBody>, SendError>
    where
        B: BodyExt<Data = Bytes> + Send + Sync + 'static,
        B::Error: StdError + Send + Sync,
    {
        self.respond(request.map(Body::wrap)).await
    }

    async fn respond(&self, request: Request<impl Into<Body>>) -> Result<Response<ResponseBody>, SendError> {
        let failed = |error: reqwest::Error| {
            // The URL may contain a secret.
            let error = error.without_url();
            if error.is_connect() || error.is_builder() {
                SendError::Connect(error)
            } else {
                SendError::Connection(error)
            }
        };
        let http = if is_plain_and_local(request.uri()) { &self.direct } else { &self.http };
        let request: reqwest::Request = request.try_into().map_err(failed)?;
        self.reach.map_or(Ok(()), |reach| reach.check(request.url()))?;
        let response = http.execute(request).await.map_err(failed)?;
        Ok(Response::<Body>::from(response).map(ResponseBody))
    }
}

/// Whether a request goes without TLS to this machine, or to the credentials service of its cloud. A proxy would read
/// its secrets, and ask its own machine.
fn is_plain_and_local(uri: &Uri) -> bool {
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    uri.scheme_str() == Some("http")
        && match host.parse() {
            Ok(IpAddr::V4(address)) => address.is_loopback() || address.is_link_local(),
            // Amazon has these services in fd00:ec2::/32.
            Ok(IpAddr::V6(address)) => address.is_loopback() || address.segments().starts_with(&[0xfd00, 0xec2]),
            Err(_) => ["localhost", "metadata.google.internal"].iter().any(|name| host.eq_ignore_ascii_case(name)),
        }
}

/// The TLS settings of a client that trusts these CA certificates, and authenticates itself with `identity`.
///
/// # Errors
/// `identity` cannot be used.
pub fn tls_config(trust: TrustStore, identity: Option<&ClientIdentity>) -> Result<ClientConfig, IdentityError> {
    let tls = trust.into_tls()?;
    let tls = match identity {
        None => tls.with_no_client_auth(),
        Some(ClientIdentity { certificate, key }) => {
            tls.with_client_auth_cert(portolan_pem::certificates(certificate)?, portolan_pem::private_key(key)?)?
        }
    };
    Ok(tls)
}

/// The body of a response that is still arriving. Dropping it closes the connection, unless the body is complete.
#[derive(Debug)]
pub struct ResponseBody(Body);

impl ResponseBody {
    /// Returns the next bytes; `None` at the end of the body. The connection may be silent for a minute.
    ///
    /// # Errors
    /// The connection failed, or is silent.
    pub async fn next(&mut self) -> Option<Result<Bytes, SendError>> {
        loop {
            match timeout(STALL_TIMEOUT, self.0.frame()).await {
                Err(_) => return Some(Err(SendError::Timeout(STALL_TIMEOUT))),
                Ok(None) => return None,
                Ok(Some(Err(error))) => return Some(Err(SendError::Body(error.into()))),
                // The other frames are trailers.
                Ok(Some(Ok(frame))) => {
                    if let Ok(bytes) = frame.into_data() {
                        return Some(Ok(bytes));
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
