//! The registry at the far end of the link. It records each change, and fails some PUTs of tags.
//!
//! Unlike most registries, it accepts a manifest whose blobs or platforms are missing. A refusal would make the sender
//! try again, and so hide that it has sent them in the wrong order.

#[cfg(test)]
mod tests;

use crate::Result;
use crate::invariants::{DownstreamChange, DownstreamHistory, DownstreamWrite, TaggedImage};
use crate::workload::Clock;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Request, Response};
use parking_lot::Mutex;
use portolan_oci::Digest;
use portolan_test_kit::faulty_server::FaultyServer;
use portolan_test_kit::image::INDEX;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use reqwest::{Method, StatusCode, Url};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A tag whose PUTs get each of [`PUT_FAULTS`], in this order.
pub(super) const UNLUCKY_TAG: &str = "v-unlucky";

const PUT_FAULTS: [PutFault; 3] = [PutFault::Refuse, PutFault::LoseRequest, PutFault::LoseResponse];
/// Probability that the first PUT of another tag with a new image fails. Later ones succeed, which keeps backoffs short.
const FAULT_PROBABILITY: f64 = 0.25;

const DIGEST_HEADER: &str = "docker-content-digest";

/// How the PUT of a tag fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PutFault {
    /// The response is 500, and the tag does not move.
    Refuse,
    /// The connection closes, and the tag does not move.
    LoseRequest,
    /// The tag moves, and the connection closes.
    LoseResponse,
}

/// Starts an empty registry, which adds its changes to `history`.
pub(super) async fn start_registry(
    history: Arc<Mutex<DownstreamHistory>>,
    seed: u64,
    clock: Clock,
) -> Result<FaultyServer> {
    let registry = Arc::new(Mutex::new(RecordingRegistry {
        history,
        clock,
        random: StdRng::seed_from_u64(seed),
        repos: BTreeMap::new(),
        uploads: BTreeMap::new(),
        started_uploads: 0,
        puts: BTreeMap::new(),
    }));

    let serve = move |request: Request<Incoming>| {
        let registry = Arc::clone(&registry);
        async move {
            let (head, body) = request.into_parts();
            let body = body.collect().await?.to_bytes();
            let url = Url::parse(&format!("http://downstream{}", head.uri))?;
            registry.lock().respond(&head.method, &url, &body)
        }
    };
    FaultyServer::start(service_fn(serve)).await
}

#[derive(Default)]
struct StoredRepository {
    /// The size of each blob. The sender never reads one, so a long run need not keep the bytes.
    blobs: BTreeMap<String, usize>,
    manifests: BTreeMap<String, StoredManifest>,
    /// The digest of each tag.
    tags: BTreeMap<String, String>,
}

struct StoredManifest {
    text: String,
    media_type: String,
    subject: Option<String>,
}

struct RecordingRegistry {
    history: Arc<Mutex<DownstreamHistory>>,
    clock: Clock,
    random: StdRng,
    repos: BTreeMap<String, StoredRepository>,
    /// The bytes of each open upload, by its path.
    uploads: BTreeMap<String, Vec<u8>>,
    started_uploads: usize,
    /// Number of PUTs of each tag with each image.
    puts: BTreeMap<TaggedImage, usize>,
}

impl RecordingRegistry {
    /// An error closes the connection without a response.
    fn respond(&mut self, method: &Method, url: &Url, body: &[u8]) -> Result<Response<String>> {
        let Some(path) = url.path().strip_prefix("/v2/") else { return refuse(StatusCode::NOT_FOUND, "UNSUPPORTED") };
        if path.is_empty() {
            return reply(StatusCode::OK, &[], "{}");
        }

        // A DELETE of an upload only cancels it.
        if let Some((repo, _)) = path.split_once("/blobs/uploads/") {
            return match *method {
                Method::POST => self.start_upload(repo, url),
                _ => self.continue_upload(method, repo, url, body),
            };
        }

        let parts: Vec<&str> = path.rsplitn(3, '/').collect();
        match (method.as_str(), parts.as_slice()) {
            ("DELETE", _) => {
                self.record(DownstreamWrite::Deletion(url.path().to_owned()));
                refuse(StatusCode::METHOD_NOT_ALLOWED, "UNSUPPORTED")
            }
            ("HEAD", [digest, "blobs", repo]) => self.find_blob(repo, digest),
            ("HEAD" | "GET", [reference, "manifests", repo]) => self.get_manifest(repo, reference),
            ("GET", [subject, "referrers", repo]) => self.list_referrers(repo, subject),
            ("PUT", [digest, "manifests", repo]) if digest.contains(':') => self.put_by_digest(repo, digest, body),
            ("PUT", [tag, "manifests", repo]) => self.put_tag(repo, tag, body),
            _ => refuse(StatusCode::METHOD_NOT_ALLOWED, "UNSUPPORTED"),
        }
    }

    fn repo(&mut self, name: &str) -> &mut StoredRepository {
        self.repos.entry(name.to_owned()).or_default()
    }

    fn record(&self, write: DownstreamWrite) {
        self.history.lock().changes.push(DownstreamChange { at: self.clock.now(), write });
    }

    fn find_blob(&mut self, repo: &str, digest: &str) -> Result<Response<String>> {
        match self.repo(repo).blobs.get(digest) {
            Some(size) => reply(StatusCode::OK, &[(DIGEST_HEADER, digest), ("content-length", &size.to_string())], ""),
            None => refuse(StatusCode::NOT_FOUND, "BLOB_UNKNOWN"),
        }
    }

    fn start_upload(&mut self, repo: &str, url: &Url) -> Result<Response<String>> {
        if let Some(digest) = parameter(url, "mount")
            && let Some(source) = parameter(url, "from")
            && let Some(size) = self.repo(&source).blobs.get(&digest).copied()
        {
            return self.store_blob(repo, &digest, size);
        }

        self.started_uploads += 1;
        let location = format!("/v2/{repo}/blobs/uploads/{}", self.started_uploads);
        self.uploads.insert(location.clone(), Vec::new());
        reply(StatusCode::ACCEPTED, &[("location", &location)], "")
    }

    fn continue_upload(&mut self, method: &Method, repo: &str, url: &Url, body: &[u8]) -> Result<Response<String>> {
        let Some(mut bytes) = self.uploads.remove(url.path()) else {
            return refuse(StatusCode::NOT_FOUND, "BLOB_UPLOAD_UNKNOWN");
        };
        bytes.extend_from_slice(body);

        match *method {
            Method::PATCH => {
                self.uploads.insert(url.path().to_owned(), bytes);
                reply(StatusCode::ACCEPTED, &[("location", url.path())], "")
            }
            Method::PUT => match parameter(url, "digest") {
                Some(digest) if digest == digest_of(&bytes) => self.store_blob(repo, &digest, bytes.len()),
                _ => refuse(StatusCode::BAD_REQUEST, "DIGEST_INVALID"),
            },
            Method::DELETE => reply(StatusCode::NO_CONTENT, &[], ""),
            _ => refuse(StatusCode::METHOD_NOT_ALLOWED, "UNSUPPORTED"),
        }
    }

    fn store_blob(&mut self, repo: &str, digest: &str, size: usize) -> Result<Response<String>> {
        self.repo(repo).blobs.insert(digest.to_owned(), size);
        self.record(DownstreamWrite::Blob { repo: repo.to_owned(), digest: digest.to_owned() });

        let location = format!("/v2/{repo}/blobs/{digest}");
        reply(StatusCode::CREATED, &[(DIGEST_HEADER, digest), ("location", &location)], "")
    }

    fn get_manifest(&mut self, repo: &str, reference: &str) -> Result<Response<String>> {
        let repo = self.repo(repo);
        let digest = repo.tags.get(reference).map_or(reference, String::as_str);
        let Some(manifest) = repo.manifests.get(digest) else {
            return refuse(StatusCode::NOT_FOUND, "MANIFEST_UNKNOWN");
        };

        reply(StatusCode::OK, &[(DIGEST_HEADER, digest), ("content-type", &manifest.media_type)], &manifest.text)
    }

    fn list_referrers(&mut self, repo: &str, subject: &str) -> Result<Response<String>> {
        let manifests = self.repo(repo).manifests.iter();
        let referrers: Vec<Value> = manifests
            .filter(|(_, manifest)| manifest.subject.as_deref() == Some(subject))
            .map(|(digest, found)| json!({"mediaType": found.media_type, "digest": digest, "size": found.text.len()}))
            .collect();

        let index = json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": referrers});
        reply(StatusCode::OK, &[("content-type", INDEX)], &index.to_string())
    }

    fn put_by_digest(&mut self, repo: &str, digest: &str, body: &[u8]) -> Result<Response<String>> {
        if digest != digest_of(body) {
            return refuse(StatusCode::BAD_REQUEST, "DIGEST_INVALID");
        }
        self.store_manifest(repo, body)
    }

    fn put_tag(&mut self, repo: &str, tag: &str, body: &[u8]) -> Result<Response<String>> {
        let image = TaggedImage { repo: repo.to_owned(), tag: tag.to_owned(), digest: digest_of(body) };
        let fault = self.draw_fault(&image);
        self.history.lock().failed_puts += usize::from(fault.is_some());

        match fault {
            None => self.store_tag(image, body),
            Some(PutFault::Refuse) => refuse(StatusCode::INTERNAL_SERVER_ERROR, "UNKNOWN"),
            Some(PutFault::LoseRequest) => Err("the request is lost".into()),
            Some(PutFault::LoseResponse) => self.store_tag(image, body).and(Err("the response is lost".into())),
        }
    }

    fn draw_fault(&mut self, image: &TaggedImage) -> Option<PutFault> {
        let puts = self.puts.entry(image.clone()).or_default();
        let earlier = std::mem::replace(puts, *puts + 1);

        if image.tag == UNLUCKY_TAG {
            return PUT_FAULTS.get(earlier).copied();
        }
        let fails = earlier == 0 && self.random.random_bool(FAULT_PROBABILITY);
        PUT_FAULTS.choose(&mut self.random).copied().filter(|_| fails)
    }

    fn store_tag(&mut self, image: TaggedImage, body: &[u8]) -> Result<Response<String>> {
        let response = self.store_manifest(&image.repo, body)?;

        self.repo(&image.repo).tags.insert(image.tag.clone(), image.digest.clone());
        self.record(DownstreamWrite::Tag(image));
        Ok(response)
    }

    fn store_manifest(&mut self, repo: &str, body: &[u8]) -> Result<Response<String>> {
        let digest = digest_of(body);
        let json: Value = serde_json::from_slice(body)?;
        let subject = json["subject"]["digest"].as_str();
        let manifest = StoredManifest {
            text: String::from_utf8(body.to_vec())?,
            media_type: json["mediaType"].as_str().unwrap_or_default().to_owned(),
            subject: subject.map(str::to_owned),
        };

        self.repo(repo).manifests.insert(digest.clone(), manifest);
        self.record(DownstreamWrite::Manifest {
            repo: repo.to_owned(),
            digest: digest.clone(),
            platforms: listed_digests(&json["manifests"]),
            blobs: [listed_digests(&json["config"]), listed_digests(&json["layers"])].concat(),
        });

        let mut headers = vec![(DIGEST_HEADER, digest.as_str())];
        headers.extend(subject.map(|subject| ("oci-subject", subject)));
        reply(StatusCode::CREATED, &headers, "")
    }
}

/// The digests in a descriptor, or in a list of descriptors.
pub(super) fn listed_digests(descriptors: &Value) -> Vec<String> {
    let descriptors = descriptors.as_array().map_or(std::slice::from_ref(descriptors), Vec::as_slice);
    descriptors.iter().filter_map(|descriptor| descriptor["digest"].as_str().map(str::to_owned)).collect()
}

fn digest_of(bytes: &[u8]) -> String {
    Digest::sha256_of(bytes).to_string()
}

fn parameter(url: &Url, name: &str) -> Option<String> {
    url.query_pairs().find(|(key, _)| key == name).map(|(_, value)| value.into_owned())
}

fn reply(status: StatusCode, headers: &[(&str, &str)], body: &str) -> Result<Response<String>> {
    let mut response = Response::builder().status(status);
    for (name, value) in headers {
        response = response.header(*name, *value);
    }
    Ok(response.body(body.to_owned())?)
}

fn refuse(status: StatusCode, code: &str) -> Result<Response<String>> {
    let errors = json!({"errors": [{"code": code, "message": status.canonical_reason()}]});
    reply(status, &[("content-type", "application/json")], &errors.to_string())
}
