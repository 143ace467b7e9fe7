//! Configurations of images. They are blobs, possibly on other nodes, so a report waits only a short time for them.

use super::fields;
use futures::StreamExt;
use futures::stream;
use lru::LruCache;
use parking_lot::Mutex;
use portolan_oci::{Digest, RepoName};
use portolan_registry_content::pull::Pulls;
use serde_json::Value;
use std::collections::{BTreeSet, HashMap};
use std::num::NonZeroUsize;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};

/// Maximum size of a configuration in bytes. Real ones have a few kilobytes.
const MAX_BYTES: u64 = 1 << 20;
/// Number of images whose platform is remembered.
const CACHED: NonZeroUsize = NonZeroUsize::new(4_096).expect("not zero");
/// Number of configurations that are read at the same time.
const PARALLEL: usize = 8;
/// Time for the configurations of all images in a list.
pub(super) const LIST_TIME: Duration = Duration::from_millis(200);
/// Time for the configuration of one image.
pub(super) const IMAGE_TIME: Duration = Duration::from_secs(1);

/// The platform of an image; `None` if its configuration does not have one.
type KnownPlatform = Option<Arc<str>>;

/// Reads configurations, and remembers the platforms in them.
pub(super) struct ImageConfigs {
    pulls: Arc<Pulls>,
    platforms: Mutex<LruCache<Digest, KnownPlatform>>,
}

impl ImageConfigs {
    pub(super) fn new(pulls: &Arc<Pulls>) -> Self {
        Self { pulls: Arc::clone(pulls), platforms: Mutex::new(LruCache::sparse(CACHED)) }
    }

    /// The configuration of an image. `None` if this node cannot read it now.
    pub(super) async fn config(&self, repo: &RepoName, digest: &Digest) -> Option<Value> {
        timeout(IMAGE_TIME, self.read(repo, digest)).await.ok().flatten()
    }

    /// The platforms of images, by the digests of their configurations. Omits those that this node cannot read soon.
    pub(super) async fn platforms(&self, repo: &RepoName, configs: &[Digest]) -> HashMap<Digest, KnownPlatform> {
        let deadline = Instant::now() + LIST_TIME;
        let mut known = self.remembered(configs);
        // Several tags may have the same image.
        let unknown: BTreeSet<Digest> = configs.iter().copied().filter(|digest| !known.contains_key(digest)).collect();
        let read = |digest: Digest| async move { (digest, self.read(repo, &digest).await) };
        let mut reads = pin!(stream::iter(unknown).map(read).buffer_unordered(PARALLEL));
        while let Ok(Some((digest, config))) = timeout_at(deadline, reads.next()).await {
            if let Some(config) = config {
                let platform: KnownPlatform = fields::platform(&config).map(Arc::from);
                self.platforms.lock().put(digest, platform.clone());
                known.insert(digest, platform);
            }
        }
        known
    }

    fn remembered(&self, configs: &[Digest]) -> HashMap<Digest, KnownPlatform> {
        let mut platforms = self.platforms.lock();
        configs.iter().filter_map(|digest| Some((*digest, platforms.get(digest)?.clone()))).collect()
    }

    /// Reads a configuration. `None` if that fails now; `Null` if it is too long or not JSON.
    async fn read(&self, repo: &RepoName, digest: &Digest) -> Option<Value> {
        let mut blob = match self.pulls.blob_open(repo, digest, None).await {
            Ok(blob) if blob.size <= MAX_BYTES => blob,
            Ok(_) => return Some(Value::Null),
            Err(error) => {
                tracing::debug!(%repo, %digest, %error, "cannot read the configuration of an image");
                return None;
            }
        };
        let mut bytes = Vec::new();
        while let Some(chunk) = blob.stream.next().await {
            bytes.extend_from_slice(&chunk.ok()?);
        }
        Some(fields::parse(&bytes))
    }
}
