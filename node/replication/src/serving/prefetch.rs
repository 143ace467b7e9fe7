//! Fetches the later layers of an image while a client pulls an earlier one from another region.
//!
//! Clients request only a few layers at a time, so each group would cost a round trip. A container runtime lacks the
//! *last* layers of an image: the first layer that it requests names all others that it needs.
//!
//! These transfers share the link with those that clients wait for. So they hold only the bytes that it delivers in a
//! second: a slower link has no round trip to save.

use crate::fetch::{FetchReason, Fetches};
use crate::holders::{BlobRecord, Holders};
use lru::LruCache;
use parking_lot::Mutex;
use portolan_meta::placement::Topology;
use portolan_meta::query;
use portolan_meta::row::{Child, ChildKind, Location, TrafficClass};
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, RepoName};
use std::collections::HashMap;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tokio_util::task::TaskTracker;
use tracing::error;

/// Number of pulled manifests that a node remembers, and the time for which it does.
const REMEMBERED_MANIFESTS: NonZeroUsize = NonZeroUsize::new(256).expect("not zero");
const REMEMBERED_FOR: Duration = Duration::from_secs(60);

/// Limits of the blobs that the request for one layer starts.
const MAX_BLOBS: usize = 16;
const MAX_BYTES: u64 = 64 << 20;

/// Number of such transfers on a node.
const MAX_RUNNING: usize = 64;
/// Assumed bytes per second of a link that has carried no long transfer yet.
const UNKNOWN_RATE: u64 = 2 << 20;
/// Time after which a transfer ends if no client has joined it.
const HELD_FOR: Duration = Duration::from_secs(30);

struct PulledManifest {
    repo: RepoName,
    at: Instant,
}

/// The transfers that run ahead of clients.
#[derive(Default)]
struct RunningTransfers {
    count: usize,
    /// By the region that sends them.
    bytes: HashMap<String, u64>,
}

impl RunningTransfers {
    /// Counts another transfer from a region. Returns `false` instead if too many run, or if the link from there would
    /// need more than a second for its running transfers and the new one.
    fn try_add(&mut self, region: &str, size: u64, bytes_per_second: u64) -> bool {
        let bytes = self.bytes.entry(region.to_owned()).or_default();
        let fits = self.count < MAX_RUNNING && *bytes + size <= bytes_per_second;
        if fits {
            self.count += 1;
            *bytes += size;
        }
        fits
    }

    fn remove(&mut self, region: &str, size: u64) {
        self.count -= 1;
        if let Some(bytes) = self.bytes.get_mut(region) {
            *bytes -= size;
        }
    }
}

/// See the module.
pub struct LayerPrefetcher {
    holders: Arc<Holders>,
    fetches: Arc<Fetches>,
    tasks: TaskTracker,
    manifests: Mutex<LruCache<Digest, PulledManifest>>,
    running: Arc<Mutex<RunningTransfers>>,
}

impl LayerPrefetcher {
    pub(crate) fn new(holders: &Arc<Holders>, fetches: &Arc<Fetches>, tasks: &TaskTracker) -> Self {
        Self {
            holders: Arc::clone(holders),
            fetches: Arc::clone(fetches),
            tasks: tasks.clone(),
            manifests: Mutex::new(LruCache::new(REMEMBERED_MANIFESTS)),
            running: Arc::default(),
        }
    }

    /// Remembers that a client has received a manifest.
    pub fn note_manifest(&self, repo: &RepoName, digest: Digest) {
        let at = Instant::now();
        let mut manifests = self.manifests.lock();
        match manifests.get_mut(&digest) {
            Some(known) if known.repo == *repo => known.at = at,
            _ => drop(manifests.put(digest, PulledManifest { repo: repo.clone(), at })),
        }
    }

    /// Begins the transfers of the blobs that follow a layer, if a client requests all of it from another region.
    pub fn start_after(&self, repo: &RepoName, layer: &Digest, record: &BlobRecord) {
        // Most pulls end here, without a read of the state.
        let is_own = |copy: &Location| copy.store == self.fetches.deltas.region.consensus.node().into();
        if record.locations.iter().any(is_own) || self.fetches.cache().contains(layer) {
            return;
        }

        let started =
            self.distant_followers(repo, layer).and_then(|blobs| blobs.iter().try_for_each(|blob| self.start(blob)));
        if let Err(error) = started {
            error!(%repo, %layer, %error, "cannot read the layers that follow a pulled one");
        }
    }

    /// The blobs after a layer that this region lacks; none if the region has the layer itself.
    fn distant_followers(&self, repo: &RepoName, layer: &Digest) -> Result<Vec<Digest>, ViewError> {
        let region = &self.fetches.deltas.region;
        region.consensus.local().read(|view| {
            let topology = Topology::read(view)?;
            let is_near = |copy: &Location| {
                topology.region_of(copy.store) == Some(region.name.as_str()) && topology.serves(copy.store)
            };
            let is_distant = |digest: &Digest| query::locations(view, digest).map(|all| !all.iter().any(is_near));
            if !is_distant(layer)? {
                return Ok(Vec::new());
            }

            let mut distant = Vec::new();
            for digest in self.followers(view, repo, layer)? {
                if is_distant(&digest)? {
                    distant.push(digest);
                }
            }
            Ok(distant)
        })
    }

    /// The blobs after a layer, in the latest pulled manifest of the repository that lists it.
    fn followers(&self, view: &dyn View, repo: &RepoName, layer: &Digest) -> Result<Vec<Digest>, ViewError> {
        let Some(row) = query::repo(view, repo)? else { return Ok(Vec::new()) };

        for digest in self.recent_manifests(repo) {
            let blobs = query::manifest_row(view, row.id, &digest)?.map(|manifest| manifest.children);
            if let Some(followers) = blobs.and_then(|blobs| blobs_after(&blobs, layer)) {
                return Ok(followers);
            }
        }
        Ok(Vec::new())
    }

    /// The latest first.
    fn recent_manifests(&self, repo: &RepoName) -> Vec<Digest> {
        let manifests = self.manifests.lock();
        let recent = manifests.iter().take_while(|(_, pulled)| pulled.at.elapsed() < REMEMBERED_FOR);
        recent.filter(|(_, pulled)| pulled.repo == *repo).map(|(digest, _)| *digest).collect()
    }

    /// Begins an ordinary transfer, unless this node cannot keep its file, or it would use up a limited link. It counts as
    /// no pull, so a copy that no client reads goes like any other surplus.
    fn start(&self, digest: &Digest) -> Result<(), ViewError> {
        let region = &self.fetches.deltas.region;
        if self.fetches.is_running(digest) || region.local.blobs.write_fault().is_some() {
            return Ok(());
        }
        let Some(known) = self.holders.of(digest)?.filter(|known| known.recorded && known.can_store) else {
            return Ok(());
        };

        let size = known.size;
        let cache = self.fetches.cache();
        if cache.is_on() && !cache.accepts(size) {
            return Ok(());
        }

        let source = known.candidates.iter().find(|candidate| !candidate.relay);
        let link = source.and_then(|source| region.sources.bandwidth.link(source.node, TrafficClass::Pull));
        let Some(link) = link.filter(|link| link.limit.is_none()) else { return Ok(()) };
        let rate = region.sources.rates.of(&link).unwrap_or(UNKNOWN_RATE);
        if !self.running.lock().try_add(&link.region, size, rate) {
            return Ok(());
        }

        let joined = self.fetches.join(*digest, size, known.generation, FetchReason::Pull);
        let running = Arc::clone(&self.running);
        self.tasks.spawn(async move {
            // A failure needs no report: the client requests the blob anyway.
            if let Ok(Some(handle)) = joined {
                let _ = timeout(HELD_FOR, handle.progress().wait_for(|progress| progress.end.is_some())).await;
            }
            running.lock().remove(&link.region, size);
        });
        Ok(())
    }
}

/// Returns the config and the layers after this one, within the limits. `None` if the manifest does not have the layer.
/// Its first child is the config.
fn blobs_after(children: &[Child], layer: &Digest) -> Option<Vec<Digest>> {
    let (config, layers) = children.split_first()?;
    let position = layers.iter().position(|child| child.digest == *layer)?;

    let mut room = MAX_BYTES;
    let mut fitting = Vec::new();
    for blob in [config].into_iter().chain(&layers[position + 1..]) {
        if blob.kind == ChildKind::Blob && blob.size <= room && fitting.len() < MAX_BLOBS {
            room -= blob.size;
            fitting.push(blob.digest);
        }
    }
    Some(fitting)
}

#[cfg(test)]
mod tests {
    use super::{Child, ChildKind, Digest, RunningTransfers, blobs_after};

    fn digest(position: usize) -> Digest {
        Digest::sha256_of(&position.to_le_bytes())
    }

    /// `mib` has the sizes of the config and the layers. The numbers are positions in it.
    fn check(mib: &[u64], requested: usize, expected: Option<&[usize]>) {
        let child =
            |(position, mib): (usize, &u64)| Child { digest: digest(position), size: mib << 20, kind: ChildKind::Blob };
        let children: Vec<Child> = mib.iter().enumerate().map(child).collect();

        let expected = expected.map(|positions| positions.iter().copied().map(digest).collect());
        assert_eq!(blobs_after(&children, &digest(requested)), expected, "{mib:?} from {requested}");
    }

    #[test]
    fn a_layer_is_followed_by_the_config_and_the_later_layers() {
        check(&[0, 1, 1, 1, 1], 2, Some(&[0, 3, 4]));
        check(&[0, 1, 1], 2, Some(&[0]));
    }

    #[test]
    fn a_config_or_an_unlisted_blob_is_followed_by_nothing() {
        check(&[0, 1, 1], 0, None);
        check(&[0, 1, 1], 3, None);
        check(&[], 0, None);
    }

    #[test]
    fn blobs_beyond_the_limits_are_skipped() {
        check(&[0, 1, 40, 65, 30, 24, 1], 1, Some(&[0, 2, 5]));
        check(&[0; 30], 1, Some(&[0, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16]));
    }

    #[test]
    fn running_transfers_are_limited_by_their_number_and_by_the_rate_of_the_link() {
        let mut running = RunningTransfers::default();
        assert_eq!([600, 600, 400, 1].map(|size| running.try_add("eu", size, 1_000)), [true, false, true, false]);
        assert!(running.try_add("us", 1_000, 1_000), "each link has its own limit");

        running.remove("eu", 600);
        assert_eq!((0..100).filter(|_| running.try_add("eu", 1, 1_000)).count(), 62);
    }
}
