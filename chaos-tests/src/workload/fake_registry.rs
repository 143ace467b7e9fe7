//! An in-memory registry for the tests of the clients. To a client it behaves like the real one.

use super::transport::{HttpResponse, Load, Request, Transport};
use crate::history::Response;
use parking_lot::Mutex;
use portolan_oci::Digest;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The state of the registry, which all nodes share.
pub(super) struct FakeRegistry {
    state: Mutex<State>,
    rng: Mutex<StdRng>,
    /// Percentage of requests without a response. Half of them take effect.
    lost: u32,
}

#[derive(Default)]
struct State {
    blobs: BTreeSet<(String, String)>,
    manifests: BTreeMap<(String, String), Vec<u8>>,
    tags: BTreeMap<(String, String), String>,
    /// Deleted manifests.
    trash: BTreeMap<(String, String), Vec<u8>>,
    sessions: Vec<u64>,
}

impl FakeRegistry {
    pub(super) fn new(seed: u64, lost: u32) -> Self {
        Self { state: Mutex::default(), rng: Mutex::new(StdRng::seed_from_u64(seed)), lost }
    }

    fn random(&self, sides: u32) -> u32 {
        self.rng.lock().random_range(0..sides)
    }
}

impl Transport for FakeRegistry {
    async fn send(&self, request: Request) -> HttpResponse {
        // A random delay, so that clients overtake each other.
        for _ in 0..self.random(4) {
            tokio::task::yield_now().await;
        }
        let random = self.random(200);
        let lost = || HttpResponse {
            seen: Response { error: Some("lost".to_owned()), ..Response::default() },
            ..HttpResponse::default()
        };
        if random < self.lost {
            return lost();
        }
        let response = self.state.lock().respond(&request);
        let cut = matches!(request.load, Load::Part { cut: Some(_), .. });
        if cut || random < self.lost * 2 { lost() } else { response }
    }
}

fn with_status(status: u16) -> HttpResponse {
    HttpResponse {
        seen: Response { status: Some(status), complete: true, ..Response::default() },
        ..HttpResponse::default()
    }
}

fn list(key: &str, entries: impl IntoIterator<Item = Value>) -> HttpResponse {
    let body = json!({key: entries.into_iter().collect::<Vec<_>>()}).to_string().into_bytes();
    HttpResponse { body, ..with_status(200) }
}

impl State {
    fn respond(&mut self, request: &Request) -> HttpResponse {
        if let Some(image) = request.path.strip_prefix("/api/v1/gc/restore?image=") {
            let (repo, digest) = image.split_once('@').unwrap();
            return self.restore((repo.to_owned(), digest.to_owned()));
        }
        let path = request.path.split('?').next().unwrap();
        let parts: Vec<&str> = path.trim_start_matches("/v2/").split('/').collect();
        let [first, second, rest @ ..] = &parts[..] else {
            let repos: BTreeSet<_> = self.manifests.keys().map(|(repo, _)| repo.clone()).collect();
            return list("repositories", repos.into_iter().map(Value::from));
        };
        let repo = format!("{first}/{second}");
        match (request.method.as_str(), rest) {
            (_, ["tags", "list"]) => {
                let tags = self.tags.keys().filter(|(of, _)| *of == repo);
                list("tags", tags.map(|(_, tag)| Value::from(tag.clone())))
            }
            (_, ["referrers", subject]) => {
                let refers = |body: &[u8]| {
                    let manifest: Value = serde_json::from_slice(body).unwrap();
                    manifest["subject"]["digest"] == *subject
                };
                let found = self.manifests.iter().filter(|((of, _), body)| *of == repo && refers(body));
                list("manifests", found.map(|((_, digest), _)| json!({"digest": digest})))
            }
            (_, ["manifests", name]) => self.manifest(request, repo, name),
            ("POST", ["blobs", "uploads", ..]) => {
                self.sessions.push(0);
                let location = format!("/v2/{repo}/blobs/uploads/{}", self.sessions.len() - 1);
                HttpResponse { location: Some(location), ..with_status(202) }
            }
            (_, ["blobs", "uploads", session]) => self.upload(request, &repo, session.parse().unwrap()),
            (_, ["blobs", digest]) => {
                let mut response =
                    with_status(if self.blobs.contains(&(repo, (*digest).to_owned())) { 200 } else { 404 });
                response.seen.correct = request.expected.is_some().then_some(response.is(200));
                response
            }
            other => panic!("{other:?}"),
        }
    }

    fn restore(&mut self, key: (String, String)) -> HttpResponse {
        let Some(bytes) = self.trash.remove(&key) else { return with_status(404) };
        self.manifests.insert(key, bytes);
        with_status(200)
    }

    fn manifest(&mut self, request: &Request, repo: String, name: &str) -> HttpResponse {
        let digest = self.tags.get(&(repo.clone(), name.to_owned())).cloned().unwrap_or_else(|| name.to_owned());
        let key = (repo.clone(), digest.clone());
        match (request.method.as_str(), &request.load) {
            ("PUT", Load::Bytes(bytes)) => {
                let digest = Digest::sha256_of(bytes).to_string();
                if !name.contains(':') {
                    self.tags.insert((repo.clone(), name.to_owned()), digest.clone());
                }
                self.manifests.insert((repo, digest), bytes.to_vec());
                with_status(201)
            }
            ("DELETE", _) if name.contains(':') => {
                self.tags.retain(|(of, _), tagged| *of != repo || *tagged != digest);
                let Some(bytes) = self.manifests.remove(&key) else { return with_status(404) };
                self.trash.insert(key, bytes);
                with_status(202)
            }
            ("DELETE", _) => with_status(if self.tags.remove(&(repo, name.to_owned())).is_some() { 202 } else { 404 }),
            ("GET", _) => match self.manifests.get(&key) {
                None => with_status(404),
                Some(body) => {
                    let mut response = HttpResponse { body: body.clone(), ..with_status(200) };
                    response.seen.digest = Some(digest);
                    response
                }
            },
            other => panic!("{other:?}"),
        }
    }

    fn upload(&mut self, request: &Request, repo: &str, session: usize) -> HttpResponse {
        let location = Some(request.path.split('?').next().unwrap().to_owned());
        let offset = &mut self.sessions[session];
        match (request.method.as_str(), &request.load) {
            ("PATCH", Load::Part { range, cut, .. }) => {
                if range.start != *offset {
                    return with_status(416);
                }
                *offset = cut.map_or(range.end, |cut| range.start + cut);
                HttpResponse { location, ..with_status(202) }
            }
            ("GET", _) => {
                HttpResponse { location, range: Some(format!("0-{}", offset.saturating_sub(1))), ..with_status(204) }
            }
            ("PUT", _) => {
                let digest = request.path.split_once("digest=").unwrap().1;
                self.blobs.insert((repo.to_owned(), digest.to_owned()));
                with_status(201)
            }
            other => panic!("{other:?}"),
        }
    }
}
