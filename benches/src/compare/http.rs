//! A persistent HTTP connection with low CPU use, because the clients share the machine with the server.

use super::load::Meter;
use super::target::Target;
use crate::certificate::HOST;
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::HeaderValue;
use hyper::{Method, Request, Response, StatusCode, header};
use hyper_util::rt::TokioIo;
use portolan_oci::{Algorithm, Digest, Hasher};
use portolan_test_kit::Result;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;

/// Maximum time for each step of a request.
const LIMIT: Duration = Duration::from_secs(60);

/// A connection to one server. It opens at the first request, and again after an error.
pub struct Connection {
    address: String,
    tls: Option<Arc<ClientConfig>>,
    /// The header `Authorization` of every request.
    authorization: Option<HeaderValue>,
    open: Option<Open>,
}

struct Open {
    sender: SendRequest<Full<Bytes>>,
    driver: JoinHandle<()>,
}

impl Drop for Open {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

/// Expected body of a response.
#[derive(Clone, Copy, Debug, Default)]
pub struct Check {
    /// Length in bytes; `None` accepts any.
    pub length: Option<u64>,
    /// Digest; `None` skips the check.
    pub digest: Option<Digest>,
}

/// Times from the request to the first bytes of the response.
#[derive(Clone, Copy, Debug)]
pub struct FirstBytes {
    /// To the end of the headers.
    pub head: Duration,
    /// To the first part of the body. The same for an empty body.
    pub body: Duration,
}

impl Connection {
    /// Creates a connection to `host:port`.
    #[must_use]
    pub fn new(address: &str) -> Self {
        Self { address: address.to_owned(), tls: None, authorization: None, open: None }
    }

    /// Creates a connection to a target, with TLS and a token if it requires them.
    #[must_use]
    pub fn to(target: &Target) -> Self {
        Self { tls: target.tls.clone(), authorization: target.authorization.clone(), ..Self::new(&target.address) }
    }

    /// Sends an access token with every request.
    ///
    /// # Errors
    /// The token is not valid in a header.
    pub fn with_token(self, token: &str) -> Result<Self> {
        Ok(Self { authorization: Some(format!("Bearer {token}").try_into()?), ..self })
    }

    /// Sends a GET or HEAD request, discards the body, and checks it.
    ///
    /// # Errors
    /// The status is not `200`, or the body does not match `check`.
    pub async fn read(&mut self, method: Method, path: &str, check: Check, meter: &Meter) -> Result<()> {
        self.timed_read(method, path, check, meter).await?;
        Ok(())
    }

    /// [`Connection::read`] with the times of the first bytes.
    ///
    /// # Errors
    /// As [`Connection::read`].
    pub async fn timed_read(&mut self, method: Method, path: &str, check: Check, meter: &Meter) -> Result<FirstBytes> {
        let (started, is_head) = (Instant::now(), method == Method::HEAD);
        let response = self.send(method, path, &[], Bytes::new()).await?;
        let head = started.elapsed();
        if response.status() != StatusCode::OK {
            return Err(format!("{path}: {}", response.status()).into());
        }
        let mut body = response.into_body();
        let (mut length, mut hasher) = (0, check.digest.map(|_| Hasher::new(Algorithm::Sha256)));
        let mut first = None;
        while let Some(frame) = tokio::time::timeout(LIMIT, body.frame()).await? {
            let Ok(data) = frame?.into_data() else { continue };
            first.get_or_insert_with(|| started.elapsed());
            meter.add(data.len());
            length += data.len() as u64;
            if let Some(hasher) = &mut hasher {
                hasher.update(&data);
            }
        }
        let times = FirstBytes { head, body: first.unwrap_or(head) };
        if is_head {
            return Ok(times);
        }
        match (check.length, hasher.map(Hasher::finish)) {
            (Some(expected), _) if expected != length => Err(format!("{path}: {length} bytes of {expected}").into()),
            (_, actual) if actual != check.digest => Err(format!("{path}: wrong bytes").into()),
            _ => Ok(times),
        }
    }

    /// Sends a GET request, and returns the body and the path in the `Link` header.
    ///
    /// # Errors
    /// The status is not `200`.
    pub async fn page(&mut self, path: &str, meter: &Meter) -> Result<(Bytes, Option<String>)> {
        let response = self.send(Method::GET, path, &[], Bytes::new()).await?;
        if response.status() != StatusCode::OK {
            return Err(format!("{path}: {}", response.status()).into());
        }
        let next = response.headers().get(header::LINK).and_then(|link| next_page(link.to_str().ok()?));
        let body = tokio::time::timeout(LIMIT, response.into_body().collect()).await??.to_bytes();
        meter.add(body.len());
        Ok((body, next))
    }

    /// Sends a PUT request.
    ///
    /// # Errors
    /// The status is not `201`.
    pub async fn put(&mut self, path: &str, media_type: &str, body: Bytes, meter: &Meter) -> Result<()> {
        let length = body.len();
        let response = self.send(Method::PUT, path, &[(header::CONTENT_TYPE, media_type)], body).await?;
        let status = response.status();
        let text = tokio::time::timeout(LIMIT, response.into_body().collect()).await??.to_bytes();
        if status != StatusCode::CREATED {
            return Err(format!("{path}: {status}: {}", String::from_utf8_lossy(&text)).into());
        }
        meter.add(length);
        Ok(())
    }

    async fn send(
        &mut self,
        method: Method,
        path: &str,
        headers: &[(header::HeaderName, &str)],
        body: Bytes,
    ) -> Result<Response<Incoming>> {
        let mut request = Request::builder().method(method).uri(path).header(header::HOST, &self.address);
        request = request.header(header::ACCEPT, ACCEPTED);
        if let Some(authorization) = &self.authorization {
            request = request.header(header::AUTHORIZATION, authorization);
        }
        for (name, value) in headers {
            request = request.header(name, *value);
        }
        let request = request.body(Full::new(body))?;
        // A connection cannot be used again after an error, or if its last body was not read completely.
        let mut open = match self.open.take().filter(|open| !open.sender.is_closed()) {
            Some(open) => open,
            None => connect(&self.address, self.tls.as_ref()).await?,
        };
        tokio::time::timeout(LIMIT, open.sender.ready()).await??;
        let response = tokio::time::timeout(LIMIT, open.sender.send_request(request)).await??;
        self.open = Some(open);
        Ok(response)
    }
}

const ACCEPTED: &str = "application/vnd.oci.image.manifest.v1+json, application/vnd.oci.image.index.v1+json, */*";

async fn connect(address: &str, tls: Option<&Arc<ClientConfig>>) -> Result<Open> {
    let stream = tokio::time::timeout(LIMIT, TcpStream::connect(address)).await??;
    stream.set_nodelay(true)?;
    let Some(tls) = tls else { return begin_http(stream).await };
    let handshake = TlsConnector::from(Arc::clone(tls)).connect(HOST.try_into()?, stream);
    begin_http(tokio::time::timeout(LIMIT, handshake).await??).await
}

async fn begin_http(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> Result<Open> {
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    // The pending request reports the error of a connection.
    let driver = tokio::spawn(async move { drop(connection.await) });
    Ok(Open { sender, driver })
}

/// Returns the path in `<PATH>; rel="next"`.
fn next_page(link: &str) -> Option<String> {
    let (target, _) = link.strip_prefix('<')?.split_once('>')?;
    let path = target.strip_prefix("http://").and_then(|rest| rest.find('/').map(|at| &rest[at..]));
    Some(path.unwrap_or(target).to_owned())
}

#[cfg(test)]
mod tests {
    use super::next_page;

    #[test]
    fn the_next_link_may_be_absolute_or_relative() {
        for (link, want) in [
            ("</v2/a/tags/list?last=b&n=2>; rel=\"next\"", Some("/v2/a/tags/list?last=b&n=2")),
            ("<http://h:1/v2/a/tags/list?n=2>; rel=\"next\"", Some("/v2/a/tags/list?n=2")),
            ("nonsense", None),
        ] {
            assert_eq!(next_page(link).as_deref(), want, "{link}");
        }
    }
}
