//! The write calls. Each record is a single attempt; a retry gets its own record.

use super::client::Client;
use super::memory::{Known, SentManifest};
use super::transport::{HttpResponse, Load, Request, Transport};
use crate::history::{Call, Response};
use crate::run_content::Manifest;
use bytes::Bytes;
use portolan_test_kit::content::Blob;
use reqwest::Method;
use reqwest::header::{CONTENT_LENGTH, CONTENT_TYPE};
use std::sync::Arc;

impl<D: Transport> Client<D> {
    /// PUT of a manifest under a tag, by this client or its twin.
    pub(super) async fn put_tag(&self, id: u32, node: usize, repo: &str, tag: &str, manifest: &Manifest) -> Response {
        let digest = manifest.digest.to_string();
        let call = Call::PutTag { repo: repo.to_owned(), tag: tag.to_owned(), digest };
        self.put(id, node, repo, tag, manifest, call).await
    }

    /// PUT of a manifest under its digest.
    pub(super) async fn put_manifest(&self, node: usize, repo: &str, manifest: &Manifest) -> Response {
        let digest = manifest.digest.to_string();
        let call = Call::PutManifest { repo: repo.to_owned(), digest: digest.clone() };
        self.put(self.id, node, repo, &digest, manifest, call).await
    }

    async fn put(&self, id: u32, node: usize, repo: &str, name: &str, manifest: &Manifest, call: Call) -> Response {
        if self.shared.plan.kept_manifests.is_some() {
            let sent = SentManifest { repo: repo.to_owned(), digest: manifest.digest.to_string() };
            self.sent.borrow_mut().push_back(sent);
        }

        let start = self.now();
        let request = Request::new(node, Method::PUT, format!("/v2/{repo}/manifests/{name}"));
        let request = request.header(CONTENT_TYPE, manifest.media_type()).load(Load::Bytes(manifest.bytes().into()));
        let response = self.send(request).await;
        self.record(id, node, start, call, response.seen.clone()).await;
        response.seen
    }

    pub(super) async fn delete_tag(&self, node: usize, repo: &str, tag: &str) -> Response {
        let call = Call::DeleteTag { repo: repo.to_owned(), tag: tag.to_owned() };
        self.delete(node, repo, tag, call).await
    }

    /// DELETE of a manifest, which also removes its tags.
    pub(super) async fn delete_manifest(&mut self, node: usize, known: &Known) -> Response {
        let digest = known.manifest.digest.to_string();
        let call = Call::DeleteManifest { repo: known.repo.clone(), digest: digest.clone() };
        let seen = self.delete(node, &known.repo, &digest, call).await;
        // After any response, the manifest may be gone.
        self.memory.forget(known);
        seen
    }

    /// Deletes the oldest manifests of this client beyond those that it keeps. After a failure, the next turn continues.
    pub(super) async fn delete_oldest(&mut self) {
        let Some(kept) = self.shared.plan.kept_manifests else { return };
        while self.sent.get_mut().len() > kept && !self.is_stopped() {
            let Some(oldest) = self.sent.get_mut().pop_front() else { return };
            let node = self.node();
            let call = Call::DeleteManifest { repo: oldest.repo.clone(), digest: oldest.digest.clone() };

            let seen = self.delete(node, &oldest.repo, &oldest.digest, call).await;
            if matches!(seen.status, None | Some(429 | 500..)) {
                return self.sent.get_mut().push_front(oldest);
            }
        }
    }

    /// Restores a deleted manifest from the trash.
    pub(super) async fn restore(&self, node: usize, known: &Known) -> Response {
        let (repo, digest) = (known.repo.clone(), known.manifest.digest.to_string());
        let start = self.now();
        let request = Request::new(node, Method::POST, format!("/api/v1/gc/restore?image={repo}@{digest}"));
        let request = request.header(CONTENT_TYPE, "application/json").load(Load::Bytes(Bytes::from_static(b"{}")));
        let response = self.send(request).await;
        self.record(self.id, node, start, Call::Restore { repo, digest }, response.seen.clone()).await;
        response.seen
    }

    async fn delete(&self, node: usize, repo: &str, name: &str, call: Call) -> Response {
        let start = self.now();
        let response = self.send(Request::new(node, Method::DELETE, format!("/v2/{repo}/manifests/{name}"))).await;
        self.record(self.id, node, start, call, response.seen.clone()).await;
        response.seen
    }

    /// Pushes a blob like common clients: HEAD, and POST, PATCH and PUT if it is missing. The HEAD has its own record.
    /// Returns whether the registry has the blob.
    pub(super) async fn push_blob(&self, node: usize, repo: &str, blob: Blob) -> bool {
        let start = self.now();
        let head = self.send(Request::new(node, Method::HEAD, format!("/v2/{repo}/blobs/{}", blob.digest))).await;
        let exists = head.is(200);
        let call = Call::HeadBlob { repo: repo.to_owned(), digest: blob.digest.to_string() };
        self.record(self.id, node, start, call, head.seen).await;
        if exists {
            return true;
        }
        let start = self.now();
        let (response, requests) = self.upload(node, repo, blob).await;
        let hops = vec![node; requests];
        let call = Call::PutBlob { repo: repo.to_owned(), digest: blob.digest.to_string(), size: blob.size, hops };
        let done = response.is_ok();
        self.record(self.id, node, start, call, response.seen).await;
        done
    }

    /// POST, PATCH and PUT. Returns the last response and the number of requests.
    async fn upload(&self, node: usize, repo: &str, blob: Blob) -> (HttpResponse, usize) {
        let begun = self.send(Request::new(node, Method::POST, format!("/v2/{repo}/blobs/uploads/"))).await;
        let Some(session) = session(&begun) else { return (unfinished_upload(begun), 1) };
        let all = Load::Part { blob, range: 0..blob.size, cut: None };
        let sent = self.send(Request::new(node, Method::PATCH, session).load(all)).await;
        let Some(session) = self::session(&sent) else { return (unfinished_upload(sent), 2) };
        (self.send(closing_put(node, &session, blob)).await, 3)
    }

    /// Pushes a blob with a limited number of attempts, each with its own record. After a failure it uses another node.
    pub(super) async fn push_blob_with_retries(&mut self, mut node: usize, repo: &str, blob: Blob) -> bool {
        for _ in 0..MAX_ATTEMPTS {
            if self.push_blob(node, repo, blob).await {
                return true;
            }
            self.pause().await;
            node = self.other_node(node);
            if self.is_stopped() {
                break;
            }
        }
        false
    }

    /// Pushes a manifest with a limited number of attempts. Each attempt has its own manifest, so that it is always
    /// clear which one took effect. Returns the acknowledged manifest.
    pub(super) async fn push_tag_with_retries(
        &mut self,
        mut node: usize,
        (repo, tag): (&str, &str),
        make: impl Fn(&mut Self) -> Arc<Manifest>,
    ) -> Option<Arc<Manifest>> {
        for _ in 0..MAX_ATTEMPTS {
            let manifest = make(self);
            let seen = self.put_tag(self.id, node, repo, tag, &manifest).await;
            match seen.status {
                Some(201) => {
                    self.memory.remember(repo, &manifest);
                    self.read_back(node, (repo, tag), &manifest).await;
                    return Some(manifest);
                }
                // The blobs of the manifest are gone, so a retry would fail too.
                Some(400..500) => return None,
                _ => {}
            }
            self.pause().await;
            node = self.other_node(node);
            if self.is_stopped() {
                break;
            }
        }
        None
    }

    /// Sometimes reads the pushed manifest from another node, by tag or by digest.
    pub(super) async fn read_back(&mut self, node: usize, (repo, tag): (&str, &str), manifest: &Manifest) {
        if self.chance(self.shared.plan.mix.read_back) {
            let node = self.other_node(node);
            if self.chance(self.shared.plan.mix.by_digest) {
                self.get_manifest(node, repo, manifest.digest).await;
            } else {
                self.get_tag(node, repo, tag).await;
            }
        }
    }
}

/// Maximum number of attempts for a push.
const MAX_ATTEMPTS: usize = 3;

/// Address of the upload session, if the response has one.
pub(super) fn session(response: &HttpResponse) -> Option<String> {
    if response.is(202) && response.seen.complete { response.location.clone() } else { None }
}

/// The response to an upload that ended before its closing PUT. A success of the last step is not a success of the
/// upload.
pub(super) fn unfinished_upload(mut response: HttpResponse) -> HttpResponse {
    if response.seen.status.is_some_and(|status| status < 400) {
        let error = format!("abandoned after status {:?}", response.seen.status);
        response.seen = Response { error: Some(error), ..Response::default() };
    }
    response
}

/// The PUT that closes an upload.
pub(super) fn closing_put(node: usize, session: &str, blob: Blob) -> Request {
    let separator = if session.contains('?') { '&' } else { '?' };
    let request = Request::new(node, Method::PUT, format!("{session}{separator}digest={}", blob.digest));
    request.header(CONTENT_LENGTH, "0")
}
