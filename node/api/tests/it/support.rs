//! A cluster in this process with its HTTP ports on loopback, and a client for it.

use axum::Router;
use portolan_api::{
    OpsApi, PortService, ProxyNetwork, PublicApi, PublicService, ServeLimits, ServerStop, StartProgress, ops_router,
    serve, tcp_incoming,
};
use portolan_oci::{Digest, ErrorBody};
use portolan_testing::plain_http::http_client;
use portolan_testing::{Cluster, Setup, TIMEOUT};
use rand::{Rng, SeedableRng, rngs::StdRng};
use reqwest::{Method, RequestBuilder, Response, StatusCode};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

/// Origin of a browser interface that may read responses.
pub(crate) const UI_ORIGIN: &str = "https://ui.example.org";
const POLL: Duration = Duration::from_millis(10);
/// Time for which requests in progress may continue once their port is closed.
const DRAIN: Duration = Duration::from_secs(5);
/// Time in milliseconds for which a read waits for the leader in tests that take the leader away. It is long enough for
/// earlier reads to survive a machine that stalls for a second, and the election that this may cause.
pub(crate) const LEADERLESS_READ_MS: u64 = 3_000;

/// Repeats `attempt` until it succeeds. Panics with its last reason after [`TIMEOUT`].
pub(crate) async fn until<T>(mut attempt: impl AsyncFnMut() -> Result<T, String>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match attempt().await {
            Ok(found) => return found,
            Err(reason) => assert!(Instant::now() < deadline, "{reason}"),
        }
        sleep(POLL).await;
    }
}

/// Waits until a condition holds. Panics with `message` after [`TIMEOUT`].
pub(crate) async fn until_holds(message: &str, condition: impl Fn() -> bool) {
    until(async || condition().then_some(()).ok_or_else(|| message.to_owned())).await;
}

/// Repeats a request until the response has this status.
pub(crate) async fn until_status<F: Future<Output = Response>>(
    status: StatusCode,
    request: impl Fn() -> F,
) -> Response {
    until(async || {
        let response = request().await;
        if response.status() == status { Ok(response) } else { Err(format!("never {status}: {response:?}")) }
    })
    .await
}

pub(crate) const IMAGE: &str = "application/vnd.oci.image.manifest.v1+json";
pub(crate) const INDEX: &str = "application/vnd.oci.image.index.v1+json";

/// The text of the admin token of all nodes.
pub(crate) const ADMIN_TOKEN: &str = "s3cret";
/// Users of [`Server::with_access`]. The robot `ci` exists as well.
const USERS: [&str; 7] = ["alice", "bob", "mona", "root", "olga", "ada", "eve"];
/// Their roles: prefix, name and role. `eve` has none.
const ROLES: [(&str, &str, &str); 8] = [
    ("pub", "anyone", "reader"),
    ("team", "alice", "writer"),
    ("team/app", "bob", "reader"),
    ("team", "mona", "maintainer"),
    ("team/app", "ci", "writer"),
    ("", "root", "admin"),
    ("", "olga", "operator"),
    ("", "ada", "auditor"),
];
/// Repositories of [`Server::with_access`], each with an image `1`. The seed of the image is the position, from 1.
pub(crate) const IMAGES: [&str; 3] = ["pub/base", "team/app", "secret/x"];

/// A cluster whose nodes serve HTTP.
pub(crate) struct Server {
    pub(crate) cluster: Cluster,
    ports: Vec<Ports>,
    /// Passwords of users and secrets of robots, by name.
    passwords: BTreeMap<String, String>,
}

pub(crate) struct Ports {
    pub(crate) public: SocketAddr,
    pub(crate) ops: SocketAddr,
    stop: CancellationToken,
    tasks: Vec<JoinHandle<usize>>,
}

fn recorder() -> metrics_exporter_prometheus::PrometheusHandle {
    static HANDLE: OnceLock<metrics_exporter_prometheus::PrometheusHandle> = OnceLock::new();
    HANDLE
        .get_or_init(|| {
            metrics_exporter_prometheus::PrometheusBuilder::new().install_recorder().expect("installed once")
        })
        .clone()
}

fn public(cluster: &Cluster, node: u64) -> PublicService {
    public_behind(cluster, node, Vec::new())
}

fn public_behind(cluster: &Cluster, node: u64, trusted_proxies: Vec<ProxyNetwork>) -> PublicService {
    let cors_origins = vec![UI_ORIGIN.to_owned()];
    let registry = cluster.registry(node);
    PublicService::new(
        PublicApi {
            registry,
            https: false,
            has_issued_certificate: false,
            external_url: None,
            cors_origins,
            trusted_proxies,
        },
        portolan_api_console::pages,
    )
}

fn ops(cluster: &Cluster, node: u64) -> Router {
    let known = OnceLock::new();
    let _ = known.set(cluster.registry(node));
    let start = StartProgress::default();
    ops_router(OpsApi { registry: Arc::new(known), start, metrics: Arc::new(|| recorder().render()) })
}

fn serve_limits(cluster: &Cluster, node: u64) -> ServeLimits {
    let config = cluster.registry(node).config().limits.clone();
    ServeLimits {
        connections: 64,
        idle_timeout: Duration::from_millis(config.idle_timeout_ms),
        header_timeout: Duration::from_millis(config.header_timeout_ms),
        stall_timeout: Duration::from_millis(config.stall_timeout_ms),
        drain: DRAIN,
    }
}

async fn listen(service: impl PortService, limits: ServeLimits, stop: ServerStop) -> (SocketAddr, JoinHandle<usize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback has a free port");
    let address = listener.local_addr().expect("a bound listener has an address");
    (address, tokio::spawn(serve(tcp_incoming(listener, stop.closing.clone()), service, limits, stop)))
}

/// Leaves and closes at the same time.
fn immediate_stop(stop: &CancellationToken) -> ServerStop {
    ServerStop { leaving: stop.clone(), closing: stop.clone() }
}

async fn ports(cluster: &Cluster, node: u64) -> Ports {
    let (limits, stop) = (serve_limits(cluster, node), CancellationToken::new());
    let (public, serving_public) = listen(public(cluster, node), limits, immediate_stop(&stop)).await;
    let (ops, serving_ops) = listen(ops(cluster, node), limits, immediate_stop(&stop)).await;
    Ports { public, ops, stop, tasks: vec![serving_public, serving_ops] }
}

impl Server {
    pub(crate) async fn start() -> Self {
        Self::with(Setup::default()).await
    }

    /// Another registry, as the upstream of a cache or a migration.
    pub(crate) async fn start_upstream() -> Self {
        Self::with(Setup { cluster_id: "upstream", ..Setup::default() }).await
    }

    pub(crate) async fn with(setup: Setup) -> Self {
        recorder();
        let nodes = setup.nodes;
        let cluster = Cluster::start(setup).await;
        let mut all = Vec::new();
        for node in 1..=nodes {
            all.push(ports(&cluster, node).await);
        }
        Self { cluster, ports: all, passwords: BTreeMap::new() }
    }

    /// Starts a cluster with users, robots, roles and images, which refuses requests without the necessary role.
    pub(crate) async fn with_access(setup: Setup) -> Self {
        let nodes = usize::try_from(setup.nodes).expect("tests have few nodes");
        let mut server = Self::with(setup).await;
        let admin = server.client(1).with_token(ADMIN_TOKEN);
        for (seed, repo) in (1..).zip(IMAGES) {
            server.client(1).push_image(repo, "1", seed).await;
        }
        for name in USERS {
            let password = format!("password of {name}");
            admin.change("POST", "users", &json!({"name": name, "password": password})).await;
            server.passwords.insert(name.to_owned(), password);
        }
        let robot = admin.change("POST", "robots", &json!({"name": "ci"})).await;
        let secret = robot["secret"].as_str().expect("a new robot has a secret");
        server.passwords.insert("ci".to_owned(), secret.to_owned());
        for (prefix, principal, role) in ROLES {
            admin.change("PUT", "roles", &json!({"prefix": prefix, "principal": principal, "role": role})).await;
        }
        admin.change("PUT", "access", &json!({"mode": "enforce"})).await;
        for node in 1..=nodes {
            // A node issues tokens once the cluster has its key.
            server.as_user(node, "alice").until_status("/v2/token", StatusCode::OK).await;
        }
        server
    }

    /// The password of a user or the secret of a robot.
    pub(crate) fn password(&self, name: &str) -> &str {
        self.passwords.get(name).unwrap_or_else(|| panic!("{name} has no password"))
    }

    /// A client that sends name and password with each request.
    pub(crate) fn as_user(&self, node: usize, name: &str) -> Client {
        self.client(node).with_password(name, self.password(name))
    }

    /// An access token for a scope. An empty name stands for nobody.
    pub(crate) async fn token(&self, node: usize, name: &str, scope: &str) -> String {
        let client = if name.is_empty() { self.client(node) } else { self.as_user(node, name) };
        let response = client.get(&format!("/v2/token?scope={scope}")).await;
        assert_eq!(response.status(), 200, "{name} {scope}");
        let answer: Value = response.json().await.expect("JSON");
        answer["token"].as_str().expect("a token").to_owned()
    }

    pub(crate) fn ports(&self, node: usize) -> &Ports {
        &self.ports[node - 1]
    }

    pub(crate) fn client(&self, node: usize) -> Client {
        let base = format!("http://{}", self.ports(node).public);
        Client { base, http: http_client(), credentials: None }
    }

    /// A client of another public port of a node, to which every client on loopback is a trusted proxy.
    pub(crate) async fn behind_proxy(&mut self, node: usize) -> Client {
        let id = node as u64;
        let service = public_behind(&self.cluster, id, vec!["127.0.0.1".parse().expect("an address")]);
        let ports = &mut self.ports[node - 1];
        let (address, serving) = listen(service, serve_limits(&self.cluster, id), immediate_stop(&ports.stop)).await;
        ports.tasks.push(serving);
        Client { base: format!("http://{address}"), ..self.client(node) }
    }

    /// Opens another public port of a node, which closes connections without a request after `header_timeout`. The
    /// other ports of the node keep their timeouts.
    pub(crate) async fn add_port_with_timeout(&mut self, node: usize, header_timeout: Duration) -> SocketAddr {
        let id = node as u64;
        let limits = ServeLimits { header_timeout, idle_timeout: header_timeout, ..serve_limits(&self.cluster, id) };
        let ports = &mut self.ports[node - 1];
        let (address, serving) = listen(public(&self.cluster, id), limits, immediate_stop(&ports.stop)).await;
        ports.tasks.push(serving);
        address
    }

    /// Opens another public port of a node, which `stop` takes out of service.
    pub(crate) async fn add_port(&mut self, node: usize, stop: ServerStop) -> SocketAddr {
        let id = node as u64;
        let (address, serving) = listen(public(&self.cluster, id), serve_limits(&self.cluster, id), stop).await;
        self.ports[node - 1].tasks.push(serving);
        address
    }

    pub(crate) async fn ops(&self, node: usize, path: &str) -> (StatusCode, String) {
        let response = http_client()
            .get(format!("http://{}{path}", self.ports(node).ops))
            .send()
            .await
            .expect("the port responds");
        (response.status(), response.text().await.expect("a text"))
    }

    /// Stops a node and its ports, and starts both again with the same folder.
    pub(crate) async fn restart(&mut self, node: usize) {
        self.close(node).await;
        let id = node as u64;
        self.cluster.restart(id).await;
        self.ports[node - 1] = ports(&self.cluster, id).await;
    }

    /// Restarts a node that was disconnected, and reconnects it. It has missed all changes meanwhile.
    pub(crate) async fn bring_back(&mut self, node: usize) {
        self.close(node).await;
        let id = node as u64;
        self.cluster.reopen(id).await;
        self.cluster.heal(id);
        self.ports[node - 1] = ports(&self.cluster, id).await;
    }

    /// Stops the ports of a node, and returns the number of connections that were closed during a request.
    pub(crate) async fn close(&mut self, node: usize) -> usize {
        let ports = &mut self.ports[node - 1];
        ports.stop.cancel();
        let mut aborted = 0;
        for task in ports.tasks.drain(..) {
            aborted += task.await.expect("serving does not panic");
        }
        aborted
    }

    pub(crate) async fn stop(mut self) {
        for node in 1..=self.ports.len() {
            self.close(node).await;
        }
        self.cluster.stop().await;
    }
}

#[derive(Clone)]
pub(crate) struct Client {
    base: String,
    http: reqwest::Client,
    credentials: Option<Login>,
}

/// What a client sends with each request.
#[derive(Clone)]
enum Login {
    Token(String),
    Password(String, String),
}

impl Client {
    /// The same client with a bearer token.
    pub(crate) fn with_token(&self, token: &str) -> Self {
        Self { credentials: Some(Login::Token(token.to_owned())), ..self.clone() }
    }

    /// The same client with a name and a password, as `Basic`.
    pub(crate) fn with_password(&self, name: &str, password: &str) -> Self {
        Self { credentials: Some(Login::Password(name.to_owned(), password.to_owned())), ..self.clone() }
    }

    pub(crate) fn url(&self, target: &str) -> String {
        format!("{}{target}", self.base)
    }

    pub(crate) fn request(&self, method: &str, target: &str) -> RequestBuilder {
        let method = Method::from_bytes(method.as_bytes()).expect("a method");
        let request = self.http.request(method, self.url(target)).timeout(Duration::from_secs(60));
        match &self.credentials {
            Some(Login::Token(token)) => request.bearer_auth(token),
            Some(Login::Password(name, password)) => request.basic_auth(name, Some(password)),
            None => request,
        }
    }

    /// Sends a change to the admin API, which has to succeed, and returns the response.
    pub(crate) async fn change(&self, method: &str, target: &str, body: &Value) -> Value {
        let request = self.request(method, &format!("/api/v1/{target}")).body(body.to_string());
        let response = request.send().await.expect("the node responds");
        let (status, text) = (response.status(), response.text().await.expect("a text"));
        assert_eq!(status, 200, "{method} {target}: {text}");
        serde_json::from_str(&text).expect("JSON")
    }

    pub(crate) async fn send(&self, method: &str, target: &str) -> Response {
        self.request(method, target).send().await.expect("the node responds")
    }

    pub(crate) async fn get(&self, target: &str) -> Response {
        self.send("GET", target).await
    }

    pub(crate) async fn until_status(&self, target: &str, status: StatusCode) -> Response {
        until_status(status, || self.get(target)).await
    }

    /// Repeats a request to the admin API until `wanted` accepts the report.
    pub(crate) async fn report_until(&self, what: &str, wanted: impl Fn(&Value) -> bool) -> Value {
        until(async || {
            let report: Value = self.get(&format!("/api/v1/{what}")).await.json().await.expect("a report");
            if wanted(&report) { Ok(report) } else { Err(report.to_string()) }
        })
        .await
    }

    /// Starts an upload session, and returns its location.
    pub(crate) async fn begin(&self, repo: &str) -> String {
        let response = self.send("POST", &format!("/v2/{repo}/blobs/uploads/")).await;
        assert_eq!(response.status(), 202);
        location(&response)
    }

    pub(crate) async fn patch(&self, location: &str, range: Option<&str>, bytes: Vec<u8>) -> Response {
        let mut request = self.request("PATCH", location).body(bytes);
        if let Some(range) = range {
            request = request.header("Content-Range", range);
        }
        request.send().await.expect("the node responds")
    }

    pub(crate) async fn finish(&self, location: &str, digest: &str) -> Response {
        self.send("PUT", &format!("{location}?digest={digest}")).await
    }

    pub(crate) async fn push_blob(&self, repo: &str, bytes: &[u8]) -> Digest {
        let digest = Digest::sha256_of(bytes);
        let target = format!("/v2/{repo}/blobs/uploads/?digest={digest}");
        let response = self.request("POST", &target).body(bytes.to_vec()).send().await.expect("the node responds");
        assert_eq!(response.status(), 201);
        digest
    }

    pub(crate) async fn put_manifest(&self, repo: &str, reference: &str, kind: &str, bytes: Vec<u8>) -> Response {
        let request = self.request("PUT", &format!("/v2/{repo}/manifests/{reference}"));
        request.header("Content-Type", kind).body(bytes).send().await.expect("the node responds")
    }

    /// Pushes an image of one layer under a tag, and returns the digest and the bytes of its manifest.
    pub(crate) async fn push_image(&self, repo: &str, tag: &str, seed: u64) -> (Digest, Vec<u8>) {
        let (config, layer) = (format!("{{\"seed\":{seed}}}").into_bytes(), random(seed, 3000));
        self.push_blob(repo, &config).await;
        self.push_blob(repo, &layer).await;
        let bytes = manifest(&config, &[&layer]).to_string().into_bytes();
        let response = self.put_manifest(repo, tag, IMAGE, bytes.clone()).await;
        assert_eq!(response.status(), 201);
        (Digest::sha256_of(&bytes), bytes)
    }
}

/// Seeded random bytes, which cannot be compressed.
pub(crate) fn random(seed: u64, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    StdRng::seed_from_u64(seed).fill_bytes(&mut bytes);
    bytes
}

pub(crate) fn descriptor(media_type: &str, bytes: &[u8]) -> Value {
    json!({"mediaType": media_type, "digest": Digest::sha256_of(bytes), "size": bytes.len()})
}

pub(crate) fn manifest(config: &[u8], layers: &[&[u8]]) -> Value {
    let layers: Vec<Value> =
        layers.iter().map(|layer| descriptor("application/vnd.oci.image.layer.v1.tar", layer)).collect();
    json!({
        "schemaVersion": 2,
        "mediaType": IMAGE,
        "config": descriptor("application/vnd.oci.image.config.v1+json", config),
        "layers": layers,
    })
}

pub(crate) fn header(response: &Response, name: &str) -> String {
    let value = response.headers().get(name).unwrap_or_else(|| panic!("no {name} in {:?}", response.headers()));
    value.to_str().expect("a text").to_owned()
}

/// The location of an upload session, which has to be relative.
pub(crate) fn location(response: &Response) -> String {
    let location = header(response, "Location");
    assert!(location.starts_with("/v2/"), "{location}");
    location
}

/// Checks the status and the OCI code of an error response.
pub(crate) async fn assert_error(response: Response, status: u16, code: &str) -> ErrorBody {
    let (actual, url) = (response.status(), response.url().clone());
    let text = response.text().await.expect("a text");
    let body: ErrorBody = serde_json::from_str(&text).unwrap_or_else(|error| panic!("{url}: {actual} {error}: {text}"));
    assert_eq!((actual.as_u16(), body.errors[0].code.as_str()), (status, code), "{url}: {text}");
    assert!(!body.errors[0].message.is_empty(), "{url}: {text}");
    body
}
