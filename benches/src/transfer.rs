//! Pushes and pulls of a large blob, as clients do them.

use bytes::Bytes;
use portolan_oci::{Algorithm, Digest, Hasher};
use portolan_test_kit::Result;
use portolan_test_kit::client::Registry;
use portolan_test_kit::image::{self, Blob};
use portolan_test_kit::plain_http::http_client;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use reqwest::Body;
use serde_json::json;
use std::time::{Duration, Instant};

const MIB: usize = 1 << 20;
/// Size of a chunk in a chunked push, in MiB.
const CHUNK_MIB: usize = 16;
const LIMIT: Duration = Duration::from_secs(300);

/// A blob in memory, in chunks of 1 MiB that are shared without copies.
pub struct Payload {
    chunks: Vec<Bytes>,
    digest: Digest,
    size: u64,
}

/// Methods of the specification to push a blob.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PushMethod {
    /// POST, then PUT with the whole blob.
    Monolithic,
    /// POST, a PATCH with `Content-Range` for each 16 MiB, then PUT.
    Chunked,
    /// POST, one PATCH of unknown length, then PUT. This is the method of docker.
    Streamed,
}

impl PushMethod {
    /// Returns the name for reports.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Monolithic => "monolithic",
            Self::Chunked => "chunked",
            Self::Streamed => "streamed",
        }
    }
}

impl Payload {
    /// Creates a blob of `size_mib` MiB with content from a seed.
    #[must_use]
    pub fn seeded(seed: u64, size_mib: u64) -> Self {
        Self::of_bytes(seed, size_mib << 20)
    }

    /// Creates a blob of `size` bytes with content from a seed.
    #[must_use]
    pub fn of_bytes(seed: u64, size: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let mut hasher = Hasher::new(Algorithm::Sha256);
        let mut chunks = Vec::new();
        let mut left = usize::try_from(size).unwrap_or(usize::MAX);
        while left > 0 {
            let mut chunk = vec![0; left.min(MIB)];
            left -= chunk.len();
            random.fill_bytes(&mut chunk);
            hasher.update(&chunk);
            chunks.push(Bytes::from(chunk));
        }
        Self { chunks, digest: hasher.finish(), size }
    }

    /// Creates a blob with the given content.
    #[must_use]
    pub fn of(bytes: &[u8]) -> Self {
        let chunks = vec![Bytes::copy_from_slice(bytes)];
        Self { chunks, digest: Digest::sha256_of(bytes), size: bytes.len() as u64 }
    }

    /// Returns the size in bytes.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.size
    }

    #[must_use]
    pub fn digest(&self) -> Digest {
        self.digest
    }

    /// Returns the content in chunks.
    #[must_use]
    pub fn chunks(&self) -> &[Bytes] {
        &self.chunks
    }

    fn body(chunks: &[Bytes]) -> Body {
        let owned = chunks.to_vec();
        Body::wrap_stream(futures::stream::iter(owned.into_iter().map(Ok::<_, std::io::Error>)))
    }
}

/// Creates the manifest of an image.
#[must_use]
pub fn manifest(config: &Blob, layers: &[Payload]) -> Blob {
    let describe = |layer: &Payload| {
        let digest = layer.digest().to_string();
        json!({"mediaType": image::LAYER, "digest": digest, "size": layer.size()})
    };
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": image::MANIFEST,
        "config": {"mediaType": image::CONFIG, "digest": config.digest.to_string(), "size": config.bytes.len()},
        "layers": layers.iter().map(describe).collect::<Vec<_>>(),
    });
    Blob::new(manifest.to_string().into_bytes())
}

/// Pushes an image with a single layer. Returns the seconds from the first request to the `201` of the manifest.
pub async fn push(address: &str, repo: &str, payload: &Payload) -> Result<f64> {
    let registry = Registry::new(address, LIMIT);
    let layer = payload.digest.to_string();
    let config = Blob::new(
        json!({"architecture": "amd64", "os": "linux", "rootfs": {"type": "layers", "diff_ids": [layer]}})
            .to_string()
            .into_bytes(),
    );
    let manifest = manifest(&config, std::slice::from_ref(payload));
    let started = Instant::now();
    push_blob(&http_client(), address, repo, payload, PushMethod::Streamed).await?;
    registry.push_blob(repo, &config).await?;
    registry.push_manifest(repo, "v1", image::MANIFEST, &manifest).await?;
    Ok(started.elapsed().as_secs_f64())
}

/// Pushes a blob with one of the methods.
///
/// # Errors
/// The push is not acknowledged.
pub async fn push_blob(
    http: &reqwest::Client,
    address: &str,
    repo: &str,
    payload: &Payload,
    method: PushMethod,
) -> Result<()> {
    let base = format!("http://{address}");
    let start = http.post(format!("{base}/v2/{repo}/blobs/uploads/")).send().await?.error_for_status()?;
    let mut session = location(&base, &start)?;
    let mut final_chunks = Vec::new();
    match method {
        PushMethod::Monolithic => final_chunks = payload.chunks.clone(),
        PushMethod::Chunked => {
            let mut offset = 0;
            for chunk in payload.chunks.chunks(CHUNK_MIB) {
                let length: usize = chunk.iter().map(Bytes::len).sum();
                let range = format!("{offset}-{}", offset + length - 1);
                let patch = http.patch(&session).header("content-range", range).header("content-length", length);
                session = location(&base, &patch.body(Payload::body(chunk)).send().await?.error_for_status()?)?;
                offset += length;
            }
        }
        PushMethod::Streamed => {
            let patch = http.patch(&session).body(Payload::body(&payload.chunks));
            session = location(&base, &patch.send().await?.error_for_status()?)?;
        }
    }
    let separator = if session.contains('?') { '&' } else { '?' };
    let length: usize = final_chunks.iter().map(Bytes::len).sum();
    let put = http.put(format!("{session}{separator}digest={}", payload.digest)).header("content-length", length);
    let put = put.body(Payload::body(&final_chunks)).send().await?;
    if put.status() != 201 {
        return Err(format!("{address}: the push of the blob got {}: {}", put.status(), put.text().await?).into());
    }
    Ok(())
}

/// Pulls the layer, and returns the seconds until its last byte. Counts the bytes without checking the digest, because
/// clients write them to a disk meanwhile.
pub async fn pull(address: &str, repo: &str, payload: &Payload) -> Result<f64> {
    let started = Instant::now();
    let url = format!("http://{address}/v2/{repo}/blobs/{}", payload.digest);
    let mut response = http_client().get(url).send().await?.error_for_status()?;
    let mut length = 0_u64;
    while let Some(chunk) = response.chunk().await? {
        length += chunk.len() as u64;
    }
    if length != payload.size {
        return Err(format!("{address}: {length} bytes instead of {}", payload.size).into());
    }
    Ok(started.elapsed().as_secs_f64())
}

/// Pulls the layer again, and checks its digest.
pub async fn verify(address: &str, repo: &str, payload: &Payload) -> Result<()> {
    let url = format!("http://{address}/v2/{repo}/blobs/{}", payload.digest);
    let mut response = http_client().get(url).send().await?.error_for_status()?;
    let mut hasher = Hasher::new(Algorithm::Sha256);
    while let Some(chunk) = response.chunk().await? {
        hasher.update(&chunk);
    }
    if hasher.finish() == payload.digest { Ok(()) } else { Err(format!("{address} served wrong bytes").into()) }
}

fn location(base: &str, response: &reqwest::Response) -> Result<String> {
    let location = response.headers().get("location").ok_or("no Location")?.to_str()?;
    Ok(if location.starts_with("http") { location.to_owned() } else { format!("{base}{location}") })
}
