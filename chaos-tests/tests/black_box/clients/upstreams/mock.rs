//! A registry in memory, whose responses a function decides. It can also hold broken images.

use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Method, Request, Response};
use parking_lot::{Mutex, MutexGuard};
use portolan_oci::Digest;
use portolan_test_kit::Result;
use portolan_test_kit::faulty_server::FaultyServer;
use portolan_test_kit::image::{Blob, INDEX, Image, descriptor};
use reqwest::{Body, Url};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The first valid login, and its header.
pub(super) const LOGIN: &str = "ci:secret";
const BASIC: &str = "Basic Y2k6c2VjcmV0";
/// Number of names on a page.
const PAGE: usize = 2;

pub(super) type MockBehaviour = fn(&MockCall, &mut MockState) -> MockReply;

pub(super) struct MockReply {
    pub(super) status: u16,
    pub(super) headers: BTreeMap<&'static str, String>,
    pub(super) body: Vec<u8>,
}

impl MockReply {
    pub(super) fn json(body: &Value) -> Self {
        Self { status: 200, headers: BTreeMap::new(), body: body.to_string().into_bytes() }
    }

    pub(super) fn error(status: u16, message: &str) -> Self {
        Self { status, ..Self::json(&json!({"errors": [{"code": "UNKNOWN", "message": message}]})) }
    }

    pub(super) fn challenge(value: &str) -> Self {
        Self::error(401, "authentication required").with("www-authenticate", value)
    }

    pub(super) fn with(mut self, name: &'static str, value: &str) -> Self {
        self.headers.insert(name, value.to_owned());
        self
    }
}

#[derive(Clone)]
pub(super) struct MockCall {
    pub(super) method: Method,
    /// With the fields of a form as its query.
    pub(super) url: Url,
    /// `manifests`, `blobs`, `tags`, `referrers`, `_catalog`, `token`, or empty for `/v2/`.
    pub(super) kind: String,
    pub(super) repo: String,
    pub(super) reference: String,
    pub(super) authorization: String,
}

impl MockCall {
    async fn read(request: Request<Incoming>) -> Result<Self> {
        let (parts, body) = request.into_parts();
        let header = |name| parts.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let mut url = Url::parse(&format!("http://{}{}", header("host"), parts.uri))?;
        if parts.method == Method::POST {
            url.set_query(Some(std::str::from_utf8(&body.collect().await?.to_bytes())?));
        }
        let path = parts.uri.path().trim_start_matches("/v2").trim_start_matches('/');
        let [reference, kind, repo] = match path.rsplitn(3, '/').collect::<Vec<_>>()[..] {
            [reference, kind, repo] => [reference, kind, repo],
            [kind, repo] => ["", kind, repo],
            _ => ["", path, ""],
        }
        .map(str::to_owned);
        Ok(Self { authorization: header("authorization").to_owned(), method: parts.method, url, kind, repo, reference })
    }

    pub(super) fn parameter(&self, name: &str) -> String {
        self.url.query_pairs().find(|(key, _)| key == name).unwrap_or_default().1.into_owned()
    }

    /// The same server has the name `localhost` as the target of redirects.
    pub(super) fn is_redirected(&self) -> bool {
        self.url.host_str() == Some("localhost")
    }

    pub(super) fn redirect(&self) -> MockReply {
        MockReply::error(307, "").with("location", &self.url.as_str().replace("127.0.0.1", "localhost"))
    }
}

pub(super) struct MockState {
    pub(super) behaviour: MockBehaviour,
    /// The header of the valid login. Tokens contain it, so they expire with it.
    pub(super) login: String,
    pub(super) calls: Vec<MockCall>,
    /// By repository, and by tag or digest.
    manifests: BTreeMap<String, BTreeMap<String, Blob>>,
    blobs: BTreeMap<String, BTreeMap<String, Blob>>,
}

impl MockState {
    pub(super) fn put_manifest(&mut self, repo: &str, tag: &str, manifest: &Blob) {
        let references = [tag.to_owned(), manifest.digest.to_string()];
        self.manifests.entry(repo.to_owned()).or_default().extend(references.map(|name| (name, manifest.clone())));
    }

    pub(super) fn put(&mut self, repo: &str, tag: &str, image: &Image) {
        let blobs = image.blobs().map(|blob| (blob.digest.to_string(), blob.clone()));
        self.blobs.entry(repo.to_owned()).or_default().extend(blobs);
        self.put_manifest(repo, tag, &image.manifest);
    }

    /// Removes a tag, a manifest or a blob from all repositories.
    pub(super) fn remove(&mut self, reference: &str) {
        for content in self.manifests.values_mut().chain(self.blobs.values_mut()) {
            content.remove(reference);
        }
    }

    pub(super) fn count(&self, kind: &str) -> usize {
        self.calls.iter().filter(|call| call.kind == kind).count()
    }
}

/// A registry without logins, as the specification describes it.
pub(super) fn plain(call: &MockCall, state: &mut MockState) -> MockReply {
    let content = if call.kind == "blobs" { &state.blobs } else { &state.manifests };
    match (call.kind.as_str(), content.get(&call.repo)) {
        ("", _) => MockReply::json(&json!({})),
        ("_catalog", _) if call.repo.is_empty() => catalog_below(call, state, ""),
        ("tags", Some(all)) => page(call, "tags", all.keys().map(String::as_str).filter(|name| !name.contains(':'))),
        ("referrers", Some(all)) => {
            let is_referrer = |blob: &&Blob| parsed(blob)["subject"]["digest"] == call.reference;
            let found: BTreeSet<Digest> = all.values().filter(is_referrer).map(|blob| blob.digest).collect();
            let blobs = found.iter().map(|digest| &all[&digest.to_string()]);
            let manifests: Vec<Value> = blobs.map(|blob| descriptor(&media_type(blob), blob)).collect();
            MockReply::json(&json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": manifests}))
        }
        ("manifests" | "blobs", Some(all)) if all.contains_key(&call.reference) => {
            let blob = &all[&call.reference];
            MockReply { status: 200, headers: BTreeMap::new(), body: blob.bytes.clone() }
                .with("content-type", &media_type(blob))
                .with("docker-content-digest", &blob.digest.to_string())
        }
        _ => MockReply::error(404, "unknown"),
    }
}

pub(super) fn catalog_below(call: &MockCall, state: &MockState, path: &str) -> MockReply {
    page(call, "repositories", state.manifests.keys().filter_map(|name| name.strip_prefix(path)))
}

fn page<'n>(call: &MockCall, field: &str, names: impl Iterator<Item = &'n str>) -> MockReply {
    let last = call.parameter("last");
    let names: Vec<&str> = names.filter(|name| *name > last.as_str()).take(PAGE + 1).collect();
    let reply = MockReply::json(&json!({field: names[..PAGE.min(names.len())]}));
    if names.len() <= PAGE {
        return reply;
    }
    reply.with("link", &format!("<{}?last={}>; rel=\"next\"", call.url.path(), names[PAGE - 1]))
}

pub(super) fn parsed(blob: &Blob) -> Value {
    serde_json::from_slice(&blob.bytes).unwrap_or_default()
}

pub(super) fn media_type(blob: &Blob) -> String {
    parsed(blob)["mediaType"].as_str().unwrap_or("application/json").to_owned()
}

pub(super) struct MockRegistry {
    pub(super) address: String,
    state: Arc<Mutex<MockState>>,
    _server: FaultyServer,
}

impl MockRegistry {
    pub(super) async fn start(behaviour: MockBehaviour) -> Result<Self> {
        let state = Arc::new(Mutex::new(MockState {
            behaviour,
            login: BASIC.to_owned(),
            calls: Vec::new(),
            manifests: BTreeMap::new(),
            blobs: BTreeMap::new(),
        }));
        let shared = Arc::clone(&state);
        let server = FaultyServer::start(service_fn(move |request| respond(Arc::clone(&shared), request))).await?;
        Ok(Self { address: server.address().to_string(), state, _server: server })
    }

    pub(super) fn state(&self) -> MutexGuard<'_, MockState> {
        self.state.lock()
    }

    /// Adds a new image.
    pub(super) fn add(&self, repo: &str, tag: &str, seed: u64) -> Image {
        let image = Image::seeded(seed, &[100]);
        self.state().put(repo, tag, &image);
        image
    }
}

async fn respond(state: Arc<Mutex<MockState>>, request: Request<Incoming>) -> Result<Response<Body>> {
    let call = MockCall::read(request).await?;
    let mut state = state.lock();
    let MockReply { status, headers, body } = (state.behaviour)(&call, &mut state);
    state.calls.push(call);
    let head = Response::builder().status(status).header("content-length", body.len());
    Ok(headers.into_iter().fold(head, |head, (name, value)| head.header(name, value)).body(body.into())?)
}
