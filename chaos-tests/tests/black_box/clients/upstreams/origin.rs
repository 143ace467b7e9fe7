//! An upstream for tests: docker-registry behind a proxy that counts requests, pages lists, and fails on demand.

use crate::clients::daemon::Daemon;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::Response;
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use portolan_test_kit::client::Registry;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::ports::Ports;
use portolan_test_kit::tool::{self, Home};
use portolan_test_kit::{Result, wait};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::watch;

pub(super) const WITHIN: Duration = Duration::from_secs(90);

#[derive(Clone)]
pub(super) enum OriginFault {
    Status(u16),
    /// A status with a header.
    Header(u16, &'static str, String),
    /// Waits until the fault ends.
    Hang,
    /// Sends half of the body, and the rest when the fault ends.
    Stall,
    /// Sends half of the body, and breaks when the fault ends.
    Break,
    WrongByte,
}

pub(super) struct OriginProxy {
    pub(super) address: String,
    target: String,
    /// `METHOD PATH`, and the headers of each request.
    requests: Mutex<Vec<String>>,
    fault: watch::Sender<Option<(String, OriginFault)>>,
}

impl OriginProxy {
    /// It ends with the runtime of the test.
    pub(super) async fn start(target: &str) -> Result<Arc<Self>> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let proxy = Arc::new(Self {
            address: listener.local_addr()?.to_string(),
            target: target.to_owned(),
            requests: Mutex::default(),
            fault: watch::Sender::new(None),
        });
        let forward = async |State(own): State<Arc<Self>>, request| {
            own.forward(request).await.map_err(|_| reqwest::StatusCode::BAD_GATEWAY)
        };
        let listener = axum::serve::ListenerExt::tap_io(listener, |socket| drop(socket.set_nodelay(true)));
        tokio::spawn(
            axum::serve(listener, axum::Router::new().fallback(forward).with_state(Arc::clone(&proxy))).into_future(),
        );
        Ok(proxy)
    }

    /// Applies a fault to the requests whose `METHOD PATH` contains a text.
    pub(super) fn fail(&self, text: impl std::fmt::Display, fault: OriginFault) {
        self.fault.send_replace(Some((text.to_string(), fault)));
    }

    pub(super) fn heal(&self) {
        self.fault.send_replace(None);
    }

    /// The number of requests with all of these words.
    pub(super) fn count(&self, words: &str) -> usize {
        self.requests.lock().iter().filter(|request| words.split(' ').all(|word| request.contains(word))).count()
    }

    async fn forward(&self, request: Request) -> Result<Response> {
        static CLIENT: std::sync::LazyLock<reqwest::Client> = std::sync::LazyLock::new(http_client);
        let ((parts, _), mut faults) = (request.into_parts(), self.fault.subscribe());
        let line = format!("{} {}", parts.method, parts.uri);
        self.requests.lock().push(format!("{line} {:?}", parts.headers));
        let fault = faults.borrow_and_update().clone().filter(|(text, _)| line.contains(text)).map(|(_, fault)| fault);
        match &fault {
            Some(OriginFault::Status(status)) => return Ok(Response::builder().status(*status).body(Body::empty())?),
            Some(OriginFault::Header(status, name, value)) => {
                return Ok(Response::builder().status(*status).header(*name, value).body(Body::empty())?);
            }
            Some(OriginFault::Hang) => faults.changed().await?,
            _ => {}
        }
        let page = if line.ends_with("_catalog") { "?n=2" } else { "" };
        let response = CLIENT
            .request(parts.method, format!("http://{}{}{page}", self.target, parts.uri))
            .headers(parts.headers)
            .send()
            .await?;
        let (status, headers) = (response.status(), response.headers().clone());
        let mut bytes = response.bytes().await?.to_vec();
        let mut rest = bytes.split_off(bytes.len() / 2);
        let rest = async move {
            match fault {
                Some(OriginFault::WrongByte) => rest.iter_mut().take(1).for_each(|byte| *byte ^= 1),
                Some(OriginFault::Stall | OriginFault::Break) => faults.changed().await?,
                _ => {}
            }
            if matches!(fault, Some(OriginFault::Break)) { Err("broken".into()) } else { Result::Ok(rest) }
        };
        Ok(axum::response::IntoResponse::into_response((
            status,
            headers,
            Body::from_stream(stream::iter([Ok(bytes)]).chain(stream::once(rest))),
        )))
    }
}

pub(super) struct DockerRegistry {
    pub(super) address: String,
    pub(super) client: Registry,
    pub(super) daemon: Daemon,
    _ports: Ports,
}

impl DockerRegistry {
    pub(super) async fn start(settings: &str) -> Result<Self> {
        let (home, ports) = (Home::new()?, Ports::take()?);
        let [address, ..] = ports.addresses(0)?;
        let storage = format!("storage: {{filesystem: {{rootdirectory: {}}}}}", home.path().display());
        std::fs::write(
            home.path().join("config"),
            format!("version: 0.1\nlog: {{level: error}}\nhttp: {{addr: {address}}}\n{storage}\n{settings}"),
        )?;
        let daemon = Daemon::start(home, "docker-registry", &["serve", "config"], &["curl", "-fs", &address]).await?;
        Ok(Self { client: Registry::new(&address, WITHIN), address, daemon, _ports: ports })
    }
}

/// Three regions whose prefix `hub` has an upstream with these options, unless a program is missing.
pub(super) async fn with_upstream(
    options: &str,
    programs: &[&str],
) -> Result<Option<(Cluster, DockerRegistry, Arc<OriginProxy>)>> {
    if !programs.iter().chain(&["docker-registry"]).all(|program| tool::installed_or_skip(program, "upstreams")) {
        return Ok(None);
    }
    let (cluster, origin) = (Cluster::start(Options::patient()).await?, DockerRegistry::start("").await?);
    let proxy = OriginProxy::start(&origin.address).await?;
    run(&cluster, &format!("upstream set hub --url http://{} {options}", proxy.address)).await?;
    Ok(Some((cluster, origin, proxy)))
}

pub(super) fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

pub(super) async fn run(cluster: &Cluster, line: &str) -> Result<String> {
    cluster.command(0, &words(line)).await
}

pub(super) async fn status(cluster: &Cluster, path: &str) -> Result<u16> {
    Ok(Registry::new(&cluster.nodes()[0].registry, WITHIN).get(&format!("/v2/{path}")).await?.status().as_u16())
}

#[track_caller]
pub(super) fn assert_fails<T>(result: std::result::Result<T, impl std::fmt::Display>, text: &str) {
    let error = result.err().map(|error| error.to_string());
    assert!(error.as_ref().is_some_and(|error| error.contains(text)), "expected {text:?} in {error:?}");
}

pub(super) async fn until(what: &str, holds: impl AsyncFn() -> Result<bool>) -> Result<()> {
    let is_met = async || match holds().await {
        Ok(true) => Ok(()),
        other => Err(format!("{other:?}")),
    };
    wait::until(what, WITHIN, is_met).await
}
