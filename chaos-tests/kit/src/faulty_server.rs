//! An HTTP server that fails when a test requests it.

use bytes::Bytes;
use http_body_util::{BodyExt, Either, Empty};
use hyper::body::{Body, Incoming};
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::sleep;

/// What happens to an upload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UploadFault {
    /// Nothing: the upload succeeds.
    None,
    /// The response is `503`.
    Refuse,
    /// The server answers late.
    Stall(Duration),
    /// The connection closes after half of the request body.
    Cut,
}

/// The requests and the next faults.
#[derive(Default)]
struct ServerLog {
    requests: Mutex<Vec<String>>,
    faults: Mutex<VecDeque<UploadFault>>,
}

/// A running server. Dropping it stops it.
pub struct FaultyServer {
    address: SocketAddr,
    log: Arc<ServerLog>,
    serving: JoinHandle<()>,
}

impl FaultyServer {
    /// Serves on a free port of the loopback interface.
    ///
    /// # Errors
    /// When no port is free.
    pub async fn start<S, B>(service: S) -> crate::Result<Self>
    where
        S: Service<Request<Incoming>, Response = Response<B>> + Clone + Send + Sync + 'static,
        S::Future: Send,
        S::Error: Into<crate::Error>,
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: Into<crate::Error>,
    {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let (address, log) = (listener.local_addr()?, Arc::<ServerLog>::default());
        let serving = tokio::spawn(serve(listener, service, Arc::clone(&log)));
        Ok(Self { address, log, serving })
    }

    /// Address of the server.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Lets the next uploads fail, one per fault.
    pub fn inject(&self, faults: impl IntoIterator<Item = UploadFault>) {
        self.log.faults.lock().extend(faults);
    }

    /// Method and path of all requests so far.
    #[must_use]
    pub fn requests(&self) -> Vec<String> {
        self.log.requests.lock().clone()
    }
}

impl Drop for FaultyServer {
    fn drop(&mut self) {
        self.serving.abort();
    }
}

async fn serve<S, B>(listener: TcpListener, service: S, log: Arc<ServerLog>)
where
    S: Service<Request<Incoming>, Response = Response<B>> + Clone + Send + Sync + 'static,
    S::Future: Send,
    S::Error: Into<crate::Error>,
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<crate::Error>,
{
    // Dropping the server drops this set, which closes the connections.
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        // A response in several pieces would otherwise wait for delayed acknowledgements.
        let _ = stream.set_nodelay(true);
        connections.spawn(serve_connection(stream, service.clone(), Arc::clone(&log)));
    }
}

async fn serve_connection<S, B>(stream: TcpStream, service: S, log: Arc<ServerLog>)
where
    S: Service<Request<Incoming>, Response = Response<B>> + Clone + Send + Sync + 'static,
    S::Future: Send,
    S::Error: Into<crate::Error>,
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<crate::Error>,
{
    let faulty = service_fn(move |request| respond(service.clone(), Arc::clone(&log), request));
    // The client notices a connection that a fault has closed.
    let _ = http1::Builder::new().serve_connection(TokioIo::new(stream), faulty).await;
}

async fn respond<S, B>(
    service: S,
    log: Arc<ServerLog>,
    request: Request<Incoming>,
) -> Result<Response<Either<B, Empty<Bytes>>>, crate::Error>
where
    S: Service<Request<Incoming>, Response = Response<B>>,
    S::Error: Into<crate::Error>,
{
    log.requests.lock().push(format!("{} {}", request.method(), request.uri()));
    let fault = if request.method() == Method::PUT { log.faults.lock().pop_front() } else { None };
    match fault {
        None | Some(UploadFault::None) => {}
        Some(UploadFault::Refuse) => {
            let mut response = Response::new(Either::Right(Empty::new()));
            *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
            return Ok(response);
        }
        Some(UploadFault::Stall(duration)) => sleep(duration).await,
        Some(UploadFault::Cut) => {
            let mut body = request.into_body();
            let mut left = body.size_hint().exact().unwrap_or_default() / 2;
            while left > 0
                && let Some(frame) = body.frame().await
            {
                left = left.saturating_sub(frame?.data_ref().map_or(0, |data| data.len() as u64));
            }
            return Err("the connection ends here".into());
        }
    }
    service.call(request).await.map(|response| response.map(Either::Left)).map_err(Into::into)
}
