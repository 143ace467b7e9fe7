//! A proxy between the command line and a node, which counts requests and can hold back writes.

use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Method, Request, Response};
use portolan_test_kit::Result;
use portolan_test_kit::faulty_server::FaultyServer;
use portolan_test_kit::plain_http::http_client;
use reqwest::Body;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;
use tokio::sync::Notify;

#[derive(Default)]
pub(super) struct AdminProxy {
    /// The node gets only the first write, and the client no response to any.
    pub(super) holds_writes: bool,
    pub(super) requests: AtomicUsize,
    pub(super) writes: AtomicUsize,
    pub(super) written: Notify,
}

impl AdminProxy {
    pub(super) async fn listen(self: &Arc<Self>, node: &str) -> Result<FaultyServer> {
        let (proxy, node) = (Arc::clone(self), node.to_owned());
        FaultyServer::start(service_fn(move |request| Arc::clone(&proxy).forward(node.clone(), request))).await
    }

    async fn forward(self: Arc<Self>, node: String, request: Request<Incoming>) -> Result<Response<Body>> {
        let (parts, body) = request.into_parts();
        let url = format!("http://{node}{}", parts.uri);
        let is_write = parts.method != Method::GET && !url.contains("dry_run=true");
        self.requests.fetch_add(1, SeqCst);
        if is_write && self.writes.fetch_add(1, SeqCst) > 0 && self.holds_writes {
            return std::future::pending().await;
        }
        let request = http_client().request(parts.method, url).headers(parts.headers);
        let response = request.body(body.collect().await?.to_bytes()).send().await?;
        if is_write && self.holds_writes {
            self.written.notify_one();
            return std::future::pending().await;
        }
        Ok(response.into())
    }
}
