//! Copies blobs from the nodes to the target.

use super::error::BackupError;
use parking_lot::Mutex;
use portolan_backup::{BackupTarget, TargetWriter, blob_path};
use portolan_cli::client::{ClientError, NodeClient};
use portolan_meta::row::NodeRole;
use portolan_oci::{Digest, Hasher, RepoName};
use portolan_registry::ClusterReport;
use std::iter;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::sleep;

/// Nodes that are asked if the given one cannot return a blob.
const OTHER_NODES: usize = 3;
/// Attempts to copy a blob while nodes fail.
const ROUNDS: u32 = 3;
/// Pause before the second attempt.
const PAUSE: Duration = Duration::from_secs(2);
/// Number of failed blobs after which there is only one attempt for each further one.
const MAX_PATIENT_FAILURES: usize = 16;
/// Size from which a blob needs the memory of several parts.
const LARGE_BYTES: u64 = 16 << 20;
/// Large blobs that are copied at the same time.
const LARGE_COPIES: usize = 3;

/// A blob, and repositories that show it.
pub(super) struct WantedBlob {
    pub(super) digest: Digest,
    /// Size in bytes; 0 if it is not known.
    pub(super) size: u64,
    pub(super) repos: Vec<RepoName>,
}

/// The result for a blob.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BlobCopy {
    /// The target has the blob, which has this size.
    Stored(u64),
    /// The cluster has no such blob any more.
    Gone,
    /// No node could return the right bytes.
    Unreachable,
}

/// Copies blobs to the target.
pub(super) struct BlobCopier {
    target: BackupTarget,
    client: NodeClient,
    others: Mutex<Vec<NodeClient>>,
    large: Semaphore,
    failures: AtomicUsize,
}

impl BlobCopier {
    /// Creates a copier that asks the node of `client` first.
    pub(super) fn new(target: &BackupTarget, client: &NodeClient) -> Self {
        Self {
            target: target.clone(),
            client: client.clone(),
            others: Mutex::default(),
            large: Semaphore::new(LARGE_COPIES),
            failures: AtomicUsize::new(0),
        }
    }

    /// Begins a backup. From now on, the other nodes are those of the report.
    pub(super) fn begin(&self, cluster: &ClusterReport) {
        let others = cluster.nodes.iter().filter(|node| node.id != cluster.asked && node.answers);
        let others = others.filter(|node| node.role == NodeRole::Full);
        let clients = others.filter_map(|node| self.client.for_server(node.registry.as_deref()?).ok());
        *self.others.lock() = clients.take(OTHER_NODES).collect();
        self.failures.store(0, Ordering::Relaxed);
    }

    /// Copies a blob, and replaces an existing file.
    ///
    /// # Errors
    /// The target failed, the given node refuses the credentials, or no node answers.
    pub(super) async fn copy(&self, blob: &WantedBlob) -> Result<BlobCopy, BackupError> {
        let _memory = if blob.size >= LARGE_BYTES { self.large.acquire().await.ok() } else { None };
        let others = self.others.lock().clone();
        // A node does not verify each read of its own files. After wrong bytes, another one comes first.
        for first in 0..=others.len() {
            let mut transfer = BlobTransfer {
                digest: blob.digest,
                expected: blob.size,
                received: 0,
                hasher: Hasher::new(blob.digest.algorithm()),
                writer: self.target.writer(&blob_path(&blob.digest)).for_size(blob.size),
            };
            let result = self.transfer(&mut transfer, (&others, first), &blob.repos).await;
            let is_complete = matches!(result, Ok(BlobCopy::Stored(_)));
            if is_complete && transfer.hasher.finish() == blob.digest {
                transfer.writer.finish().await?;
                return result;
            }
            // Unfinished files are invisible, and the first error matters more.
            let _ = transfer.writer.abort().await;
            if !is_complete {
                return result;
            }
        }
        Ok(BlobCopy::Unreachable)
    }

    /// Asks the given node and the others in turn, beginning with the one at position `first`.
    async fn transfer(
        &self,
        transfer: &mut BlobTransfer,
        (others, first): (&[NodeClient], usize),
        repos: &[RepoName],
    ) -> Result<BlobCopy, BackupError> {
        let clients: Vec<&NodeClient> = iter::once(&self.client).chain(others).collect();
        let rounds = if self.failures.load(Ordering::Relaxed) < MAX_PATIENT_FAILURES { ROUNDS } else { 1 };
        let (mut round, mut silence) = (0, None);
        while round < rounds {
            if round > 0 {
                sleep(PAUSE * round).await;
            }
            let (mut is_gone, mut has_answer, received_before) = (true, false, transfer.received);
            for (position, client) in clients.iter().enumerate().cycle().skip(first).take(clients.len()) {
                for repo in repos {
                    let received = transfer.received;
                    let Some(error) = transfer.read_from(client, repo).await? else {
                        return Ok(BlobCopy::Stored(transfer.received));
                    };
                    if position == 0 && error.is_denial() {
                        return Err(error.into());
                    }
                    is_gone &= error.is_not_found();
                    // A node also ends a response early if it finds damage in its file.
                    has_answer |= !error.is_silence() || transfer.received > received;
                    silence = Some(error);
                }
            }
            if is_gone {
                return Ok(BlobCopy::Gone);
            }
            if has_answer {
                silence = None;
            }
            // Nodes also end a response if the target takes long to accept the bytes.
            round = if transfer.received > received_before { 0 } else { round + 1 };
        }
        // Without the cluster, the other blobs would be missing as well.
        if let Some(error) = silence {
            return Err(error.into());
        }
        self.failures.fetch_add(1, Ordering::Relaxed);
        Ok(BlobCopy::Unreachable)
    }
}

/// A blob on its way to the target.
struct BlobTransfer {
    digest: Digest,
    /// Size of the blob; 0 if it is not known.
    expected: u64,
    received: u64,
    hasher: Hasher,
    writer: TargetWriter,
}

impl BlobTransfer {
    /// Continues with the bytes of a node. Returns `None` if the blob is complete, or else the error of the node.
    async fn read_from(&mut self, client: &NodeClient, repo: &RepoName) -> Result<Option<ClientError>, BackupError> {
        // The previous connection may have failed after the last byte.
        if self.received > 0 && self.received == self.expected {
            return Ok(None);
        }
        let mut body =
            match client.download(&format!("/v2/{repo}/blobs/{}?redirect=false", self.digest), self.received).await {
                Ok(body) => body,
                Err(error) => return Ok(Some(error)),
            };
        while let Some(piece) = body.next().await {
            let piece = match piece {
                Ok(piece) => piece,
                Err(error) => return Ok(Some(client.connection_error(error))),
            };
            self.hasher.update(&piece);
            self.received += piece.len() as u64;
            self.writer.write(piece).await?;
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{BackupError, BackupTarget, BlobCopier, BlobCopy, Digest, NodeClient, WantedBlob, blob_path};
    use portolan_cli::fake_node::{error_body, serve};
    use serde_json::json;
    use std::io::{Read, Write};
    use std::net::TcpListener;

    #[tokio::test]
    async fn a_blob_is_stored_once_a_repository_shows_the_right_bytes() {
        let folder = tempfile::tempdir().unwrap();
        let target = BackupTarget::open(folder.path().to_str().unwrap(), Default::default()).unwrap();
        let digest = Digest::sha256_of(b"layer");
        let path = move |repo: &str| format!("GET /v2/{repo}/blobs/{digest}?redirect=false");
        let address = serve(move |request| match &request.line {
            line if *line == path("good") => (200, "layer".to_owned()),
            line if *line == path("wrong") => (200, "other".to_owned()),
            line if *line == path("secret") => (403, error_body("DENIED", "you lack the role reader")),
            _ => (404, error_body("BLOB_UNKNOWN", "unknown")),
        });
        let copier = BlobCopier::new(&target, &NodeClient::new(&address).unwrap());
        let copy = async |repos: &[&str]| {
            let repos = repos.iter().map(|repo| repo.parse().unwrap()).collect();
            copier.copy(&WantedBlob { digest, size: 5, repos }).await
        };
        assert_eq!(copy(&["gone"]).await.unwrap(), BlobCopy::Gone);
        assert_eq!(copy(&["wrong"]).await.unwrap(), BlobCopy::Unreachable);
        assert!(matches!(copy(&["secret", "good"]).await, Err(BackupError::Client(_))));
        assert_eq!(target.size(&blob_path(&digest)).await.unwrap(), None);
        assert_eq!(copy(&["gone", "good"]).await.unwrap(), BlobCopy::Stored(5));
        assert_eq!(target.read(&blob_path(&digest), 0..5).await.unwrap(), b"layer"[..]);
    }

    /// Serves a blob whose responses all end after the first byte.
    fn serve_single_bytes(blob: &'static [u8]) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        std::thread::spawn(move || {
            for mut connection in listener.incoming().flatten() {
                let mut request = [0; 4_096];
                let length = connection.read(&mut request).unwrap();
                let request = String::from_utf8_lossy(&request[..length]).to_ascii_lowercase();
                let range = request.split_once("range: bytes=").and_then(|(_, range)| range.split_once('-'));
                let offset = range.map_or(0, |(offset, _)| offset.parse::<usize>().unwrap());
                let (status, rest) = (if offset > 0 { 206 } else { 200 }, blob.len() - offset);
                let head = format!("HTTP/1.1 {status} -\r\ncontent-length: {rest}\r\nconnection: close\r\n\r\n");
                connection.write_all(&[head.as_bytes(), &blob[offset..=offset]].concat()).unwrap();
            }
        });
        address
    }

    #[tokio::test]
    async fn a_copy_continues_as_long_as_it_makes_progress() {
        let folder = tempfile::tempdir().unwrap();
        let target = BackupTarget::open(folder.path().to_str().unwrap(), Default::default()).unwrap();
        let digest = Digest::sha256_of(b"a layer");
        let copier = BlobCopier::new(&target, &NodeClient::new(&serve_single_bytes(b"a layer")).unwrap());
        let blob = WantedBlob { digest, size: 7, repos: vec!["app".parse().unwrap()] };
        assert_eq!(copier.copy(&blob).await.unwrap(), BlobCopy::Stored(7));
        assert_eq!(target.read(&blob_path(&digest), 0..7).await.unwrap(), b"a layer"[..]);
    }

    #[tokio::test]
    async fn another_node_replaces_the_damaged_copy_of_the_given_one() {
        let folder = tempfile::tempdir().unwrap();
        let target = BackupTarget::open(folder.path().to_str().unwrap(), Default::default()).unwrap();
        let digest = Digest::sha256_of(b"layer");
        let [damaged, intact] = ["laXer", "layer"].map(|content| serve(move |_| (200, content.to_owned())));
        let node = |id: u64, registry: &str| {
            json!({"id": id, "name": format!("n{id}"), "region": "eu", "role": "full", "voter": true, "state": "up",
                "version": "1", "answers": true, "health": {"state": "ok"}, "registry": registry})
        };
        let nodes = [node(1, &damaged), node(2, &intact)];
        let cluster = json!({"epoch": 0, "term": 1, "leader": 1, "asked": 1, "nodes": nodes});
        let copier = BlobCopier::new(&target, &NodeClient::new(&damaged).unwrap());
        copier.begin(&serde_json::from_value(cluster).unwrap());
        let blob = WantedBlob { digest, size: 5, repos: vec!["app".parse().unwrap()] };
        assert_eq!(copier.copy(&blob).await.unwrap(), BlobCopy::Stored(5));
        assert_eq!(target.read(&blob_path(&digest), 0..5).await.unwrap(), b"layer"[..]);
    }
}
