//! A large upload resumes at its last byte, at any node and after any interruption.

use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::Blob;
use portolan_test_kit::large_blob::{LargeBlob, PullOutcome};
use portolan_test_kit::plain_http::http_client;
use portolan_test_kit::{Result, wait};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

const MIB: u64 = 1 << 20;
const SIZE_MIB: u64 = 128;
const CHUNK: u64 = 4 * MIB;
const CUTS: usize = 10;
const REPO: &str = "large/layer";

/// A client that pushes in chunks and knows its position.
struct Push {
    blob: LargeBlob,
    session: String,
    /// Number of acknowledged bytes.
    offset: u64,
    /// Number of sent bytes, including repeated ones.
    sent: u64,
}

impl Push {
    /// Sends the next chunk to one node.
    async fn chunk(&mut self, address: &str) -> Result<()> {
        let end = (self.offset + CHUNK).min(self.blob.size());
        let request = http_client().patch(format!("http://{address}{}", self.session));
        let request = request.header("Content-Range", format!("{}-{}", self.offset, end - 1));
        let response = request.body(self.blob.bytes(self.offset..end)).send().await?;
        self.sent += end - self.offset;
        // The cut request reached the session only after the client had asked for the position.
        if response.status() == 416 {
            return self.resume(address).await;
        }
        if response.status() != 202 {
            return Err(format!("{} at {}: {}", response.status(), self.offset, response.text().await?).into());
        }
        self.offset = end;
        Ok(())
    }

    /// Sends the beginning of the next chunk. The connection is cut after `bytes`, unless `before_cut` cuts it earlier.
    async fn cut_chunk(
        &mut self,
        address: &str,
        bytes: u64,
        before_cut: impl AsyncFnOnce() -> Result<()>,
    ) -> Result<()> {
        let end = (self.offset + CHUNK).min(self.blob.size());
        let head = format!(
            "PATCH {} HTTP/1.1\r\nHost: x\r\nContent-Length: {}\r\nContent-Range: {}-{}\r\n\r\n",
            self.session,
            end - self.offset,
            self.offset,
            end - 1
        );
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(head.as_bytes()).await?;
        stream.write_all(&self.blob.bytes(self.offset..self.offset + bytes)).await?;
        stream.flush().await?;
        self.sent += bytes;
        before_cut().await
    }

    /// Asks a node for the position of the session until it responds, and resumes there.
    async fn resume(&mut self, address: &str) -> Result<()> {
        let url = format!("http://{address}{}", self.session);
        let length = wait::until("the length of the session", Duration::from_secs(60), || async {
            let response = http_client().get(&url).send().await.map_err(|error| error.to_string())?;
            if response.status() != 204 {
                return Err(format!("{}", response.status()));
            }
            let range = response.headers().get("range").and_then(|range| range.to_str().ok()).unwrap_or_default();
            let last: u64 = range.strip_prefix("0-").and_then(|last| last.parse().ok()).ok_or("no range")?;
            Ok(if last == 0 { 0 } else { last + 1 })
        })
        .await?;
        assert!(length >= self.offset, "{} bytes were acknowledged, but the session has {length}", self.offset);
        self.offset = length;
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_upload_resumes_after_cut_connections_and_a_kill() -> Result<()> {
    const SEED: u64 = 11;
    eprintln!("seed {SEED}");
    let mut rng = StdRng::seed_from_u64(SEED);
    let mut cluster = Cluster::start(Options::patient()).await?;
    let addresses: Vec<String> = cluster.nodes().iter().map(|node| node.registry.clone()).collect();
    let blob = LargeBlob::new(SEED, SIZE_MIB);
    let start = http_client().post(format!("http://{}/v2/{REPO}/blobs/uploads/", addresses[0])).send().await?;
    let session = start.error_for_status()?.headers()["location"].to_str()?.to_owned();
    let mut push = Push { blob, session, offset: 0, sent: 0 };

    let chunks = SIZE_MIB * MIB / CHUNK;
    let mut cuts = BTreeSet::new();
    while cuts.len() < CUTS {
        cuts.insert(rng.random_range(0..chunks - 1));
    }
    let kill_at = chunks / 2;
    for number in 0.. {
        if push.offset == blob.size() {
            break;
        }
        let (here, next) = (&addresses[number as usize % 3], &addresses[(number as usize + 1) % 3]);
        let bytes = rng.random_range(1..CHUNK.min(blob.size() - push.offset));
        if number == kill_at {
            push.cut_chunk(here, bytes, async || cluster.kill(0).await).await?;
            cluster.restart(0)?;
            push.resume(&addresses[1]).await?;
            // The node opens its public port only when it is ready.
            cluster.wait_ready(0).await?;
        } else if cuts.contains(&number) {
            push.cut_chunk(here, bytes, async || Ok(())).await?;
            push.resume(next).await?;
        } else {
            push.chunk(here).await?;
        }
    }
    let finish = format!("http://{}{}?digest={}", addresses[2], push.session, blob.digest);
    let response = http_client().put(finish).send().await?;
    assert_eq!(response.status(), 201, "{}", response.text().await?);

    let again = push.sent - blob.size();
    eprintln!("{} MiB were sent again for {CUTS} cuts and a kill, in chunks of {} MiB", again / MIB, CHUNK / MIB);
    assert!(again <= (CUTS as u64 + 1) * CHUNK, "{again} bytes were sent again");
    cluster.wait_ready(0).await?;
    for node in cluster.nodes() {
        assert_eq!(blob.pull(node, REPO, async |_| {}).await?, PullOutcome::Complete, "{}", node.name);
    }
    cluster.stop().await?;
    Ok(())
}

/// The node has not synced the bytes of such a short upload.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_short_upload_resumes_after_a_kill() -> Result<()> {
    let mut cluster = Cluster::start(Options { regions: vec!["solo"], ..Options::default() }).await?;
    let (blob, base) = (Blob::new(vec![7; 300_000]), format!("http://{}", cluster.nodes()[0].registry));
    let begun = http_client().post(format!("{base}/v2/{REPO}/blobs/uploads/")).send().await?.error_for_status()?;
    let session = format!("{base}{}", begun.headers()["location"].to_str()?);
    let sent = http_client().patch(&session).body(blob.bytes[..200_000].to_vec()).send().await?;
    assert_eq!(sent.status(), 202);
    cluster.kill(0).await?;
    cluster.restart(0)?;
    cluster.wait_writable(0).await?;
    let client = http_client();
    let status = client.get(&session).send().await?;
    assert_eq!((status.status().as_u16(), status.headers()["range"].to_str()?), (204, "0-199999"));
    let finish = client.put(format!("{session}?digest={}", blob.digest)).header("Content-Range", "200000-299999");
    let response = finish.body(blob.bytes[200_000..].to_vec()).send().await?;
    assert_eq!(response.status(), 201, "{}", response.text().await?);
    assert!(cluster.registry(0).blob(REPO, &blob.digest.to_string()).await? == blob.bytes);
    cluster.stop().await?;
    Ok(())
}
