//! Large blobs that are generated and verified piece by piece, not held in memory.

use crate::cluster::Node;
use crate::content::Blob;
use crate::data_folder::files_of;
use crate::plain_http::http_client;
use futures::{StreamExt, TryStreamExt, stream};
use portolan_oci::Digest;
use reqwest::Body;
use std::ops::Range;
use std::path::PathBuf;

const MIB: u64 = 1 << 20;

/// A blob of `mib` mebibytes. The same seed gives the same content.
#[derive(Clone, Copy, Debug)]
pub struct LargeBlob {
    content: Blob,
    pub digest: Digest,
}

#[derive(Debug, PartialEq, Eq)]
pub enum PullOutcome {
    /// All announced bytes arrived and are correct.
    Complete,
    /// The response ended early, after this number of bytes.
    Truncated(u64),
    /// An unexpected status.
    Refused(u16),
    NoResponse,
}

/// How a client divides the pull of a layer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PullPattern {
    Whole,
    /// Open ranges, three at a time, each of which the client closes after 8 MiB.
    Containerd,
    /// Four equal ranges at the same time.
    Ollama,
}

impl LargeBlob {
    /// Computes the digest.
    #[must_use]
    pub fn new(seed: u64, mib: u64) -> Self {
        let content = Blob::new(seed, mib * MIB);
        Self { content, digest: content.digest }
    }

    /// Length in bytes.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.content.size
    }

    /// A part of the content. `range` must be within the blob.
    #[must_use]
    pub fn bytes(&self, range: Range<u64>) -> Vec<u8> {
        self.content.chunks(range).collect::<Vec<_>>().concat()
    }

    /// Pushes the blob in one stream.
    ///
    /// # Errors
    /// When the push is not acknowledged.
    pub async fn push(&self, node: &Node, repo: &str) -> crate::Result<()> {
        self.push_across(node, node, repo).await
    }

    /// Pushes the blob in one stream, in a session that another node started.
    ///
    /// # Errors
    /// When the push is not acknowledged.
    pub async fn push_across(&self, begin: &Node, node: &Node, repo: &str) -> crate::Result<()> {
        let (http, Self { content, digest }) = (http_client(), *self);
        let start = format!("http://{}/v2/{repo}/blobs/uploads/", begin.registry);
        let start = http.post(start).send().await?.error_for_status()?;
        let session = start.headers()["location"].to_str()?.to_owned();
        let separator = if session.contains('?') { '&' } else { '?' };
        let body = stream::iter(content.chunks(0..content.size).map(Ok::<_, std::io::Error>));
        let finish = format!("http://{}{session}{separator}digest={digest}", node.registry);
        let response = http.put(finish).body(Body::wrap_stream(body)).send().await?;
        match response.status().as_u16() {
            201 => Ok(()),
            other => Err(format!("{other}: {}", response.text().await?).into()),
        }
    }

    /// Pushes the blob to any registry as docker does: in one `PATCH` of unknown length.
    ///
    /// # Errors
    /// When the push is not acknowledged.
    pub async fn push_streamed(&self, address: &str, repo: &str) -> crate::Result<()> {
        let next_url = async |request: reqwest::RequestBuilder| -> crate::Result<reqwest::Url> {
            let response = request.send().await?.error_for_status()?;
            Ok(response.url().join(response.headers()["location"].to_str()?)?)
        };
        let (http, body) =
            (http_client(), stream::iter(self.content.chunks(0..self.size()).map(Ok::<_, std::io::Error>)));
        let session = next_url(http.post(format!("http://{address}/v2/{repo}/blobs/uploads/"))).await?;
        let mut session = next_url(http.patch(session).body(Body::wrap_stream(body))).await?;
        session.query_pairs_mut().append_pair("digest", &self.digest.to_string());
        next_url(http.put(session).header("content-length", 0)).await.map(drop)
    }

    /// Pulls the blob. `on_progress` gets the number of received bytes after each piece.
    ///
    /// # Errors
    /// When a complete response has wrong bytes, which must never happen.
    pub async fn pull(
        &self,
        node: &Node,
        repo: &str,
        mut on_progress: impl AsyncFnMut(u64),
    ) -> crate::Result<PullOutcome> {
        let url = format!("http://{}/v2/{repo}/blobs/{}", node.registry, self.digest);
        let Ok(mut response) = http_client().get(url).send().await else { return Ok(PullOutcome::NoResponse) };
        if response.status() != 200 {
            return Ok(PullOutcome::Refused(response.status().as_u16()));
        }
        if response.content_length() != Some(self.size()) {
            return Err(format!(
                "the response announces {:?} bytes instead of {}",
                response.content_length(),
                self.size()
            )
            .into());
        }
        let (mut comparison, mut length) = (self.content.compare(0), 0);
        loop {
            match response.chunk().await {
                Ok(Some(bytes)) => {
                    comparison.update(&bytes);
                    length += bytes.len() as u64;
                    on_progress(length).await;
                }
                Ok(None) => break,
                Err(_) => return Ok(PullOutcome::Truncated(length)),
            }
        }
        match comparison.first_difference() {
            _ if length != self.size() => Err(format!("completed after {length} bytes").into()),
            Some(offset) => Err(format!("completed with a wrong byte at {offset}").into()),
            None => Ok(PullOutcome::Complete),
        }
    }

    /// Pulls the blob as a real client does, and compares its bytes.
    ///
    /// # Errors
    /// When a response fails, ends early or has wrong bytes.
    pub async fn pull_as(&self, pattern: PullPattern, address: &str, repo: &str) -> crate::Result<()> {
        let (http, url) = (http_client(), format!("http://{address}/v2/{repo}/blobs/{}", self.digest));
        let (step, concurrency) = match pattern {
            PullPattern::Whole => (self.size(), 1),
            PullPattern::Containerd => (8 * MIB, 3),
            PullPattern::Ollama => (self.size().div_ceil(4), 4),
        };
        let read = async |number: u64| -> crate::Result<()> {
            let (mut offset, end) = (number * step, self.size().min((number + 1) * step));
            let request = match pattern {
                PullPattern::Whole => http.get(&url),
                PullPattern::Containerd => http.get(&url).header("range", format!("bytes={offset}-")),
                PullPattern::Ollama => http.get(&url).header("range", format!("bytes={offset}-{}", end - 1)),
            };
            let (mut response, mut comparison) =
                (request.send().await?.error_for_status()?, self.content.compare(offset));
            while offset < end {
                let bytes = response.chunk().await?.ok_or("the response has ended early")?;
                comparison.update(&bytes);
                offset += bytes.len() as u64;
            }
            comparison.first_difference().map_or(Ok(()), |at| Err(format!("a wrong byte at {at}").into()))
        };
        stream::iter(0..self.size().div_ceil(step)).map(read).buffered(concurrency).try_collect().await
    }

    /// The files of the blob on a node.
    ///
    /// # Errors
    /// When a folder cannot be read.
    pub fn files(&self, node: &Node) -> crate::Result<Vec<PathBuf>> {
        Ok(files_of(&node.data, &self.digest)?)
    }

    /// Checks that a node has exactly one file of the blob, with the correct content.
    ///
    /// # Errors
    /// The difference.
    pub fn check_file(&self, node: &Node) -> Result<(), String> {
        let files = self.files(node).map_err(|error| error.to_string())?;
        let [file] = &files[..] else { return Err(format!("{} files at {}", files.len(), node.name)) };
        let mut bytes = std::fs::File::open(file).map_err(|error| error.to_string())?;
        let length = bytes.metadata().map_err(|error| error.to_string())?.len();
        let (mut comparison, mut buffer) = (self.content.compare(0), vec![0; 1 << 20]);
        loop {
            match std::io::Read::read(&mut bytes, &mut buffer) {
                Ok(0) => break,
                Ok(read) => comparison.update(&buffer[..read]),
                Err(error) => return Err(error.to_string()),
            }
        }
        let is_correct = length == self.size() && comparison.first_difference().is_none();
        if is_correct { Ok(()) } else { Err(format!("wrong content at {}", node.name)) }
    }
}
