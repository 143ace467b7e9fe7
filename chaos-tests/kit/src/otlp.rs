//! A small trace collector. It accepts OTLP over gRPC and HTTP, optionally with TLS and gzip.

use bytes::{BufMut, Bytes, BytesMut};
use flate2::read::GzDecoder;
use http_body_util::{BodyExt, Collected, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::service::service_fn;
use hyper::{HeaderMap, Request, Response, StatusCode};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use parking_lot::Mutex;
use portolan_tls::tls_provider;
use prost::Message;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::task::{JoinHandle, JoinSet};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;

/// A received span.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Span {
    /// Trace id in hexadecimal digits.
    pub trace: String,
    /// Span id in hexadecimal digits.
    pub id: String,
    /// Id of the parent span; empty for the root of a trace.
    pub parent: String,
    pub name: String,
    /// `service.instance.id` of the exporting process.
    pub node: String,
    /// Start and end, in nanoseconds since 1970.
    pub time: (u64, u64),
    pub attributes: BTreeMap<String, String>,
}

/// A running collector. Dropping it stops it.
pub struct Collector {
    endpoint: String,
    spans: Arc<Mutex<Vec<Span>>>,
    serving: JoinHandle<()>,
}

impl Collector {
    /// Starts a collector on a free port of the loopback interface.
    ///
    /// # Errors
    /// When no port is free.
    pub async fn start() -> crate::Result<Self> {
        Self::begin("http", None).await
    }

    /// Starts a collector that accepts only TLS, and writes its certificate to `certificate`.
    ///
    /// # Errors
    /// When no port is free, or the file cannot be written.
    pub async fn start_with_tls(certificate: &Path) -> crate::Result<Self> {
        let own = rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_owned()])?;
        std::fs::write(certificate, own.cert.pem())?;
        let mut tls = ServerConfig::builder_with_provider(Arc::new(tls_provider()))
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_single_cert(vec![own.cert.der().clone()], own.signing_key.into())?;
        tls.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Self::begin("https", Some(Arc::new(tls).into())).await
    }

    async fn begin(scheme: &str, tls: Option<TlsAcceptor>) -> crate::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let endpoint = format!("{scheme}://{}", listener.local_addr()?);
        let spans = Arc::<Mutex<Vec<Span>>>::default();
        let serving = tokio::spawn(serve(listener, tls, Arc::clone(&spans)));
        Ok(Self { endpoint, spans, serving })
    }

    /// Environment variables that let a node export its spans here with a short delay. `protocol` is `grpc` or
    /// `http/protobuf`.
    #[must_use]
    pub fn environment(&self, protocol: &str) -> Vec<(&'static str, String)> {
        vec![
            ("OTEL_EXPORTER_OTLP_ENDPOINT", self.endpoint.clone()),
            ("OTEL_EXPORTER_OTLP_PROTOCOL", protocol.to_owned()),
            ("OTEL_BSP_SCHEDULE_DELAY", "100".to_owned()),
        ]
    }

    /// All received spans.
    #[must_use]
    pub fn spans(&self) -> Vec<Span> {
        self.spans.lock().clone()
    }
}

impl Drop for Collector {
    fn drop(&mut self) {
        self.serving.abort();
    }
}

async fn serve(listener: TcpListener, tls: Option<TlsAcceptor>, spans: Arc<Mutex<Vec<Span>>>) {
    // Dropping the collector drops this set, which closes the connections.
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        let (spans, tls) = (Arc::clone(&spans), tls.clone());
        connections.spawn(async move {
            match tls {
                None => serve_connection(stream, spans).await,
                Some(tls) => {
                    if let Ok(stream) = tls.accept(stream).await {
                        serve_connection(stream, spans).await;
                    }
                }
            }
        });
    }
}

async fn serve_connection(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static, spans: Arc<Mutex<Vec<Span>>>) {
    let service = service_fn(move |request| handle_request(request, Arc::clone(&spans)));
    // A killed node closes its connection with an error, which does not matter here.
    let _ = Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service).await;
}

type ResponseBody = http_body_util::combinators::UnsyncBoxBody<Bytes, Infallible>;

async fn handle_request(
    request: Request<Incoming>,
    spans: Arc<Mutex<Vec<Span>>>,
) -> Result<Response<ResponseBody>, Infallible> {
    let path = request.uri().path().to_owned();
    let is_gzip = request.headers().get("content-encoding").is_some_and(|encoding| encoding == "gzip");
    let body = request.into_body().collect().await.map(Collected::to_bytes).unwrap_or_default();
    // A unary gRPC message consists of a flag (1: compressed), its length in four bytes, and the content.
    let (message, response) = match path.as_str() {
        "/opentelemetry.proto.collector.trace.v1.TraceService/Export" => {
            (body.get(5..).and_then(|message| decompress(message, body[0] == 1)), grpc_response())
        }
        "/v1/traces" => (decompress(&body, is_gzip), http_response(StatusCode::OK)),
        _ => (None, http_response(StatusCode::NOT_FOUND)),
    };
    let Some(export) = message.and_then(|message| ExportTraceServiceRequest::decode(message.as_slice()).ok()) else {
        return Ok(http_response(StatusCode::BAD_REQUEST));
    };
    spans.lock().extend(export.spans());
    Ok(response)
}

/// Decompresses a message.
fn decompress(message: &[u8], is_gzip: bool) -> Option<Vec<u8>> {
    if !is_gzip {
        return Some(message.to_vec());
    }
    let mut decompressed = Vec::new();
    GzDecoder::new(message).read_to_end(&mut decompressed).ok()?;
    Some(decompressed)
}

/// An empty response.
fn http_response(status: StatusCode) -> Response<ResponseBody> {
    let mut response = Response::new(Full::new(Bytes::new()).boxed_unsync());
    *response.status_mut() = status;
    response.headers_mut().insert("content-type", hyper::header::HeaderValue::from_static("application/x-protobuf"));
    response
}

/// An empty message, with the status 0 in the trailers.
fn grpc_response() -> Response<ResponseBody> {
    let mut message = BytesMut::new();
    message.put_bytes(0, 5);
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", hyper::header::HeaderValue::from_static("0"));
    let frames = [Ok(Frame::data(message.freeze())), Ok(Frame::trailers(trailers))];
    let mut response = Response::new(StreamBody::new(futures::stream::iter(frames)).boxed_unsync());
    response.headers_mut().insert("content-type", hyper::header::HeaderValue::from_static("application/grpc"));
    response
}

// The fields of the opentelemetry-proto messages that the tests need. Decoding skips the others.

#[derive(Clone, PartialEq, Message)]
struct ExportTraceServiceRequest {
    #[prost(message, repeated, tag = "1")]
    resource_spans: Vec<ResourceSpans>,
}

#[derive(Clone, PartialEq, Message)]
struct ResourceSpans {
    #[prost(message, optional, tag = "1")]
    resource: Option<Resource>,
    #[prost(message, repeated, tag = "2")]
    scope_spans: Vec<ScopeSpans>,
}

#[derive(Clone, PartialEq, Message)]
struct Resource {
    #[prost(message, repeated, tag = "1")]
    attributes: Vec<KeyValue>,
}

#[derive(Clone, PartialEq, Message)]
struct ScopeSpans {
    #[prost(message, repeated, tag = "2")]
    spans: Vec<WireSpan>,
}

#[derive(Clone, PartialEq, Message)]
struct WireSpan {
    #[prost(bytes = "vec", tag = "1")]
    trace_id: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    span_id: Vec<u8>,
    #[prost(bytes = "vec", tag = "4")]
    parent_span_id: Vec<u8>,
    #[prost(string, tag = "5")]
    name: String,
    #[prost(fixed64, tag = "7")]
    start_time_unix_nano: u64,
    #[prost(fixed64, tag = "8")]
    end_time_unix_nano: u64,
    #[prost(message, repeated, tag = "9")]
    attributes: Vec<KeyValue>,
}

#[derive(Clone, PartialEq, Message)]
struct KeyValue {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(message, optional, tag = "2")]
    value: Option<AnyValue>,
}

#[derive(Clone, PartialEq, Message)]
struct AnyValue {
    #[prost(oneof = "Value", tags = "1, 2, 3")]
    value: Option<Value>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
enum Value {
    #[prost(string, tag = "1")]
    Text(String),
    #[prost(bool, tag = "2")]
    Bool(bool),
    #[prost(int64, tag = "3")]
    Int(i64),
}

impl ExportTraceServiceRequest {
    fn spans(self) -> impl Iterator<Item = Span> {
        self.resource_spans.into_iter().flat_map(|resource| {
            let mut resource_attributes = texts(resource.resource.unwrap_or_default().attributes);
            let node = resource_attributes.remove("service.instance.id").unwrap_or_default();
            let spans = resource.scope_spans.into_iter().flat_map(|scope| scope.spans);
            spans.map(move |span| Span {
                trace: hex(&span.trace_id),
                id: hex(&span.span_id),
                parent: hex(&span.parent_span_id),
                name: span.name,
                node: node.clone(),
                time: (span.start_time_unix_nano, span.end_time_unix_nano),
                attributes: texts(span.attributes),
            })
        })
    }
}

fn texts(attributes: Vec<KeyValue>) -> BTreeMap<String, String> {
    let text = |value: Option<AnyValue>| match value.and_then(|value| value.value) {
        Some(Value::Text(text)) => text,
        Some(Value::Bool(value)) => value.to_string(),
        Some(Value::Int(number)) => number.to_string(),
        None => String::new(),
    };
    attributes.into_iter().map(|attribute| (attribute.key, text(attribute.value))).collect()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
