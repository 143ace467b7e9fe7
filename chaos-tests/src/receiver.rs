//! A receiver for webhooks on loopback.

use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Request, Response};
use parking_lot::Mutex;
use portolan_test_kit::faulty_server::FaultyServer;
use reqwest::StatusCode;
use reqwest::header::HeaderMap;
use serde_json::Value;
use std::sync::Arc;
use std::time::Instant;

/// A request, with the status of its response.
#[derive(Clone, Debug)]
pub struct Delivery {
    pub headers: HeaderMap,
    pub text: String,
    pub json: Value,
    pub at: Instant,
    pub status: StatusCode,
}

type Responder = Box<dyn FnMut(&Value) -> (StatusCode, HeaderMap) + Send>;

/// Records all requests until it is dropped.
pub struct EventReceiver {
    pub url: String,
    state: Arc<Mutex<(Responder, Vec<Delivery>)>>,
    _server: FaultyServer,
}

impl EventReceiver {
    /// Starts a receiver that accepts everything.
    ///
    /// # Errors
    /// No port is free.
    pub async fn start() -> crate::Result<Self> {
        let accept: Responder = Box::new(|_| Default::default());
        let state = Arc::new(Mutex::new((accept, Vec::new())));
        let shared = Arc::clone(&state);
        let receive = move |request: Request<Incoming>| {
            let ((head, body), state) = (request.into_parts(), Arc::clone(&shared));
            async move {
                let text = String::from_utf8(body.collect().await?.to_bytes().into())?;
                let (json, (respond, deliveries)) = (serde_json::from_str(&text)?, &mut *state.lock());
                let mut response = Response::new(String::new());
                (*response.status_mut(), *response.headers_mut()) = respond(&json);
                deliveries.push(Delivery {
                    headers: head.headers,
                    text,
                    json,
                    at: Instant::now(),
                    status: response.status(),
                });
                crate::Result::Ok(response)
            }
        };
        let server = FaultyServer::start(service_fn(receive)).await?;
        Ok(Self { url: format!("http://{}/secret-path", server.address()), state, _server: server })
    }

    /// Sets the status for further bodies.
    pub fn respond(&self, status: impl FnMut(&Value) -> StatusCode + Send + 'static) {
        self.respond_with(HeaderMap::new(), status);
    }

    /// Also sets the headers of further responses.
    pub fn respond_with(&self, headers: HeaderMap, mut status: impl FnMut(&Value) -> StatusCode + Send + 'static) {
        self.state.lock().0 = Box::new(move |body| (status(body), headers.clone()));
    }

    /// All requests, in the order of their arrival.
    #[must_use]
    pub fn requests(&self) -> Vec<Delivery> {
        self.state.lock().1.clone()
    }

    /// The text at a JSON pointer in each accepted request.
    #[must_use]
    pub fn accepted(&self, pointer: &str) -> Vec<String> {
        let state = self.state.lock();
        let accepted = state.1.iter().filter(|delivery| delivery.status.is_success());
        accepted.filter_map(|delivery| Some(delivery.json.pointer(pointer)?.as_str()?.to_owned())).collect()
    }
}
