//! Uploads a blob in chunks to changing nodes, as through a load balancer. Some connections are cut within a chunk. The
//! upload then resumes at the position that a node reports.

use super::client::Client;
use super::transport::{HttpResponse, Load, Request, Transport};
use super::writes::{closing_put, session, unfinished_upload};
use crate::history::Call;
use crate::run_content::Parts;
use portolan_test_kit::content::Blob;
use rand::RngExt;
use reqwest::Method;
use reqwest::header::{CONTENT_LENGTH, CONTENT_RANGE};
use std::ops::Range;

/// Maximum number of chunks per blob, and maximum number of failures per upload.
const CHUNKS: u64 = 6;
const FAILURES: usize = 6;

pub(super) async fn turn<D: Transport>(client: &mut Client<D>) {
    let (repo, tag) = (client.repo(), client.tag());
    let blob = client.fresh_layer();
    let start = client.now();
    let mut upload = Upload { blob, hops: Vec::new(), session: None, offset: 0 };
    let response = upload.run(client, &repo).await;
    let node = upload.hops[0];
    let call =
        Call::PutBlob { repo: repo.clone(), digest: blob.digest.to_string(), size: blob.size, hops: upload.hops };
    let done = response.is(201) && response.seen.complete;
    client.record(client.id, node, start, call, response.seen).await;
    // Half of the blobs get no manifest, for the garbage collection.
    if done && client.chance(50) {
        let config = client.fresh_config();
        let node = client.node();
        if client.push_blob_with_retries(node, &repo, config).await {
            let make = |client: &mut Client<D>| {
                let name = client.push_name();
                client.shared.run_content.manifest(name, Parts::Image { config, layers: vec![blob] })
            };
            client.push_tag_with_retries(node, (&repo, &tag), make).await;
        }
    }
}

struct Upload {
    blob: Blob,
    /// The nodes that received requests.
    hops: Vec<usize>,
    session: Option<String>,
    /// Number of acknowledged bytes.
    offset: u64,
}

impl Upload {
    /// Returns the last response: that of the closing PUT, which is sent once, or that of the last failed attempt.
    async fn run<D: Transport>(&mut self, client: &mut Client<D>, repo: &str) -> HttpResponse {
        let chunk = self.blob.size.div_ceil(client.rng.random_range(2..=CHUNKS));
        let mut failures = 0;
        loop {
            let node = self.hop(client);
            let Some(session) = self.session.clone() else {
                let begun = client.send(Request::new(node, Method::POST, format!("/v2/{repo}/blobs/uploads/"))).await;
                self.session = self::session(&begun);
                failures += usize::from(self.session.is_none());
                if failures > FAILURES || client.is_stopped() {
                    return unfinished_upload(begun);
                }
                if self.session.is_none() {
                    client.pause().await;
                }
                continue;
            };
            if self.offset == self.blob.size {
                return client.send(closing_put(node, &session, self.blob)).await;
            }
            let end = (self.offset + chunk).min(self.blob.size);
            let sent = self.send(client, node, &session, self.offset..end).await;
            if let Some(session) = self::session(&sent) {
                (self.session, self.offset) = (Some(session), end);
                continue;
            }
            failures += 1;
            // After an intended cut or a failure, the owner of the session knows the received length.
            client.pause().await;
            let status = self.status(client, &session).await;
            // The owner has lost the session, or the run has ended.
            if failures > FAILURES || client.is_stopped() || status.is(404) {
                return if status.is(404) { status } else { unfinished_upload(sent) };
            }
        }
    }

    fn hop<D: Transport>(&mut self, client: &mut Client<D>) -> usize {
        let node = match self.hops.last() {
            Some(last) => client.other_node(*last),
            None => client.node(),
        };
        self.hops.push(node);
        node
    }

    /// Sends a chunk, or the beginning of one.
    async fn send<D: Transport>(
        &self,
        client: &mut Client<D>,
        node: usize,
        session: &str,
        range: Range<u64>,
    ) -> HttpResponse {
        let length = range.end - range.start;
        let cut = client.chance(client.shared.plan.mix.cuts);
        let at = client.rng.random_range(0..length);
        let request = Request::new(node, Method::PATCH, session.to_owned());
        let request = request.header(CONTENT_RANGE, format!("{}-{}", range.start, range.end - 1));
        let request = request.header(CONTENT_LENGTH, length.to_string());
        client.send(request.load(Load::Part { blob: self.blob, range, cut: cut.then_some(at) })).await
    }

    /// Gets the position of the upload from another node.
    async fn status<D: Transport>(&mut self, client: &mut Client<D>, session: &str) -> HttpResponse {
        let node = self.hop(client);
        let status = client.send(Request::new(node, Method::GET, session.to_owned())).await;
        if status.is(204) {
            // `0-0` stands for no bytes or for one byte, which is then sent again and fails. Chunks are longer than
            // that.
            let last = status.range.as_deref().and_then(|range| range.strip_prefix("0-")?.parse::<u64>().ok());
            let length = last.map_or(self.offset, |last| if last == 0 { 0 } else { last + 1 });
            // A position beyond the end would be an error of the node, which the closing PUT reveals.
            self.offset = length.min(self.blob.size);
            if let Some(location) = &status.location {
                self.session = Some(location.clone());
            }
        }
        status
    }
}
