//! An upload that stays open while a test changes the encryption.

use super::shared::{REPO, WITHIN};
use portolan_test_kit::Result;
use portolan_test_kit::cluster::Cluster;
use portolan_test_kit::image::{Blob, Image};
use portolan_test_kit::plain_http::http_client;
use reqwest::RequestBuilder;

/// More than a chunk. The last 40 bytes fill no block of SHA-256, so the saved hash state has them.
const SENT_BYTES: usize = (300 << 10) + 40;

pub(super) struct PausedUpload {
    blob: Blob,
    url: String,
}

impl PausedUpload {
    /// Sends the first part of a blob to node 0.
    pub(super) async fn begin(cluster: &Cluster, seed: u64) -> Result<Self> {
        let blob = Image::seeded(seed, &[2 * SENT_BYTES]).layers.remove(0);
        let uploads = format!("http://{}/v2/{REPO}/blobs/uploads/", cluster.nodes()[0].registry);
        let url = send(http_client().post(uploads)).await?;
        let url = send(http_client().patch(url).body(blob.bytes[..SENT_BYTES].to_vec())).await?;
        Ok(Self { blob, url })
    }

    pub(super) fn sent(&self) -> &[u8] {
        &self.blob.bytes[..SENT_BYTES]
    }

    /// Sends the rest, and pulls the blob.
    pub(super) async fn finish(self, cluster: &Cluster) -> Result<()> {
        let Self { blob: Blob { digest, bytes }, url } = self;
        let url = format!("{url}{}digest={digest}", if url.contains('?') { '&' } else { '?' });
        let range = format!("{SENT_BYTES}-{}", bytes.len() - 1);
        send(http_client().put(url).header("content-range", range).body(bytes[SENT_BYTES..].to_vec())).await?;
        cluster.registry(0).blob(REPO, &digest.to_string()).await?;
        Ok(())
    }
}

/// Returns the location in the response.
async fn send(request: RequestBuilder) -> Result<String> {
    let response = request.timeout(WITHIN).send().await?;
    if !response.status().is_success() {
        return Err(format!("upload: {}: {}", response.status(), response.text().await?).into());
    }
    Ok(response.url().join(response.headers()["location"].to_str()?)?.into())
}
