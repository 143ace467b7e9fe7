#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

use super::{ClientIdentity, HttpsClient, IdentityError, SendError};
use crate::trust::TrustStore;
use bytes::Bytes;
use http::{Request, Response};
use portolan_tls::tls_provider;
use rustls::ServerConfig;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

const WITHIN: Duration = Duration::from_secs(10);
const MAX_BYTES: usize = 8;

/// Reads a request without a body, answers with `reply`, and returns the request.
async fn respond(mut stream: impl AsyncRead + AsyncWrite + Unpin, reply: &str) -> String {
    let mut request = Vec::new();
    while !request.ends_with(b"\r\n\r\n") {
        request.push(stream.read_u8().await.unwrap());
    }
    stream.write_all(reply.as_bytes()).await.unwrap();
    // The client may have closed the connection after an error.
    let _ = stream.shutdown().await;
    String::from_utf8(request).unwrap()
}

async fn get(client: &HttpsClient, url: String) -> Result<Response<Bytes>, SendError> {
    client.send(Request::get(url).body(Bytes::new()).unwrap(), WITHIN, MAX_BYTES).await
}

async fn listener() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

#[tokio::test]
async fn only_a_server_with_a_trusted_certificate_gets_the_request() {
    let pair = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("ca.pem");
    std::fs::write(&path, pair.cert.pem()).unwrap();
    let tls = ServerConfig::builder_with_provider(Arc::new(tls_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![pair.cert.der().clone()], pair.signing_key.into())
        .unwrap();
    let (listener, address) = listener().await;
    let server = tokio::spawn(async move {
        let acceptor = TlsAcceptor::from(Arc::new(tls));
        let untrusted = acceptor.accept(listener.accept().await.unwrap().0).await;
        assert!(untrusted.is_err(), "a client without its CA used the certificate");
        let stream = acceptor.accept(listener.accept().await.unwrap().0).await.unwrap();
        respond(stream, "HTTP/1.1 404 Not Found\r\nContent-Length: 2\r\n\r\nno").await
    });
    let url = format!("https://{address}/path?a=b");
    let untrusting = HttpsClient::new(TrustStore::empty(), None).unwrap();
    let error = get(&untrusting, url.clone()).await.unwrap_err();
    assert!(matches!(error, SendError::Connect(_)), "{error:?}");
    assert!(error.root_cause().to_string().contains("UnknownIssuer"), "{}", error.root_cause());
    let client = HttpsClient::new(TrustStore::from_file(&path).unwrap(), None).unwrap();
    let response = get(&client, url).await.unwrap();
    assert_eq!((response.status().as_u16(), response.body().as_ref()), (404, &b"no"[..]));
    let request = server.await.unwrap().to_ascii_lowercase();
    assert!(request.starts_with("get /path?a=b http/1.1\r\n") && request.contains(&format!("host: {address}\r\n")));
}

#[tokio::test]
async fn an_error_shows_whether_the_server_may_have_the_request() {
    let client = HttpsClient::new(TrustStore::empty(), None).unwrap();
    let (closed, address) = listener().await;
    drop(closed);
    let connect_error = get(&client, format!("http://{address}/")).await.unwrap_err();
    assert!(matches!(connect_error, SendError::Connect(_)), "{connect_error:?}");
    assert!(
        connect_error.root_cause().to_string().to_lowercase().contains("refused"),
        "{}",
        connect_error.root_cause()
    );
    for (reply, has_head) in [
        ("", false),
        ("HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n123456789", true),
        ("HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n123", true),
    ] {
        let (listener, address) = listener().await;
        let server = tokio::spawn(async move { respond(listener.accept().await.unwrap().0, reply).await });
        let error = get(&client, format!("http://{address}/")).await.unwrap_err();
        let is_expected = match error {
            SendError::Connection(_) => !has_head,
            SendError::Body(_) => has_head,
            SendError::Connect(_) | SendError::Refused(_) | SendError::Timeout(_) => false,
        };
        assert!(is_expected, "{reply:?}: {error:?}");
        server.await.unwrap();
    }
}

#[tokio::test]
async fn a_request_to_an_unresponsive_server_times_out() {
    let client = HttpsClient::new(TrustStore::empty(), None).unwrap();
    let (_listener, address) = listener().await;
    let request = Request::get(format!("http://{address}/")).body(Bytes::new()).unwrap();
    let error = client.send(request, Duration::from_millis(50), MAX_BYTES).await.unwrap_err();
    assert!(matches!(error, SendError::Timeout(_)), "{error:?}");
}

#[tokio::test]
async fn a_body_of_any_size_arrives_in_pieces_and_an_incomplete_one_is_an_error() {
    let client = HttpsClient::new(TrustStore::empty(), None).unwrap();
    for (reply, is_complete) in [
        ("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n6\r\n world\r\n0\r\n\r\n", true),
        ("HTTP/1.1 200 OK\r\nContent-Length: 11\r\n\r\nhello world", true),
        ("HTTP/1.1 200 OK\r\nContent-Length: 12\r\n\r\nhello world", false),
    ] {
        let (listener, address) = listener().await;
        let server = tokio::spawn(async move { respond(listener.accept().await.unwrap().0, reply).await });
        let request = Request::get(format!("http://{address}/")).body(Bytes::new()).unwrap();
        let mut body = client.open(request, WITHIN).await.unwrap().into_body();
        let (mut received, mut result) = (Vec::new(), Ok(()));
        while let Some(piece) = body.next().await {
            match piece {
                Ok(piece) => received.extend(piece),
                Err(error) => {
                    result = Err(error);
                    break;
                }
            }
        }
        assert_eq!(received, b"hello world", "{reply:?}");
        assert!(if is_complete { result.is_ok() } else { matches!(result, Err(SendError::Body(_))) }, "{result:?}");
        server.await.unwrap();
    }
}

#[test]
fn a_client_certificate_needs_its_matching_key() {
    let [one, other] = ["one", "other"].map(|name| rcgen::generate_simple_self_signed([name.to_owned()]).unwrap());
    let key = |pem: String| ClientIdentity { certificate: one.cert.pem().into_bytes(), key: pem.into_bytes() };
    let new = |identity: &ClientIdentity| HttpsClient::new(TrustStore::empty(), Some(identity));
    assert!(new(&key(one.signing_key.serialize_pem())).is_ok());
    assert!(matches!(new(&key(other.signing_key.serialize_pem())), Err(IdentityError::Rustls(_))));
    assert!(matches!(new(&key("no key".to_owned())), Err(IdentityError::Pem(_))));
}

#[tokio::test]
async fn a_redirect_is_returned_and_not_followed() {
    let (client, (listener, address)) = (HttpsClient::new(TrustStore::empty(), None).unwrap(), listener().await);
    let reply = "HTTP/1.1 307 Temporary Redirect\r\nLocation: /other\r\nContent-Length: 0\r\n\r\n";
    let server = tokio::spawn(async move { respond(listener.accept().await.unwrap().0, reply).await });
    assert_eq!(get(&client, format!("http://{address}/")).await.unwrap().status(), 307);
    server.await.unwrap();
    let error = get(&client, format!("http://{address}/?token=s3cret")).await.unwrap_err();
    assert!(!format!("{error:?}").contains("s3cret"), "{error:?}");
}

#[test]
fn only_plain_requests_to_local_addresses_bypass_a_proxy() {
    for host in ["127.0.0.2:80", "LOCALHOST", "metadata.google.internal", "[::1]", "169.254.0.1", "[fd00:ec2::1]"] {
        let found =
            ["http", "https"].map(|scheme| super::is_plain_and_local(&format!("{scheme}://{host}").parse().unwrap()));
        assert_eq!(found, [true, false], "{host}");
    }
    assert!(!super::is_plain_and_local(&"http://localhost.example".parse().unwrap()));
}
