//! One downstream as this node uses it: its client, and what the requests of several images share.

use crate::destination::{RemoteRepository, SendFailure};
use crate::image::ImagePlan;
use crate::selection::TagSelection;
use lru::LruCache;
use parking_lot::Mutex;
use portolan_keyring::PlainText;
use portolan_meta::downstream::{self, DownstreamRow};
use portolan_meta::query;
use portolan_meta::view::ViewError;
use portolan_oci::{Digest, RepoName};
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::tasks::outcome;
use portolan_registry_content::services::ContentServices;
use portolan_registry_remote::client::RemoteClient;
use portolan_registry_remote::options::RemoteRole;
use portolan_registry_upstreams::Upstreams;
use std::collections::HashMap;
use std::num::NonZeroUsize;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock, Weak};
use tokio::sync::OwnedMutexGuard;
use tokio::task::spawn_blocking;
use tokio::time::Instant;

const MAX_SEEN_BLOBS: NonZeroUsize = NonZeroUsize::new(16_384).expect("not zero");

/// A downstream with one revision of its settings.
pub(crate) struct DownstreamLink {
    pub(crate) row: DownstreamRow,
    pub(crate) node: Arc<ContentServices>,
    pub(crate) upstreams: Arc<Upstreams>,
    client: OnceLock<RemoteClient>,
    locks: Mutex<HashMap<Digest, Weak<tokio::sync::Mutex<()>>>>,
    /// For each blob that was lately seen there, a repository from which it can be mounted.
    pub(crate) seen_blobs: Mutex<LruCache<Digest, String>>,
    /// Until when the rate is used up.
    pub(crate) paced_until: Mutex<Instant>,
    pub(crate) has_referrers_api: AtomicBool,
    /// Whether bytes were uploaded since the sender has last asked.
    pub(crate) has_uploaded: AtomicBool,
    /// Whether the `PUT` of a tag got no response since the sender has last asked.
    pub(crate) has_lost_put: AtomicBool,
}

impl DownstreamLink {
    pub(crate) fn new(row: DownstreamRow, node: &Arc<ContentServices>, upstreams: &Arc<Upstreams>) -> Arc<Self> {
        Arc::new(Self {
            row,
            node: Arc::clone(node),
            upstreams: Arc::clone(upstreams),
            client: OnceLock::new(),
            locks: Mutex::default(),
            seen_blobs: Mutex::new(LruCache::sparse(MAX_SEEN_BLOBS)),
            paced_until: Mutex::new(Instant::now()),
            has_referrers_api: AtomicBool::new(false),
            has_uploaded: AtomicBool::new(false),
            has_lost_put: AtomicBool::new(false),
        })
    }

    /// Reads a few rows of the local state.
    pub(crate) fn read<T>(&self, read: impl FnOnce(TagSelection<'_>) -> Result<T, ViewError>) -> Result<T, ViewError> {
        self.node.state.reader.local().read(|view| read(TagSelection { view, row: &self.row }))
    }

    /// Reads any number of rows, outside the async threads. It takes no slot of the long reads, so reports and senders
    /// do not delay each other.
    pub(crate) async fn read_long<T: Send + 'static>(
        self: &Arc<Self>,
        read: impl FnOnce(TagSelection<'_>) -> Result<T, ViewError> + Send + 'static,
    ) -> Result<T, RegistryError> {
        let own = Arc::clone(self);
        Ok(outcome(spawn_blocking(move || own.read(read))).await??)
    }

    pub(crate) async fn plan(self: &Arc<Self>, repo: &RepoName, image: Digest) -> Result<ImagePlan, RegistryError> {
        let repo = repo.clone();
        self.read_long(move |selection| selection.plan(&repo, image)).await
    }

    /// Whether a digest of the downstream names our manifest. Most registries report SHA-256 for all manifests.
    pub(crate) fn is_same(&self, repo: &RepoName, ours: &Digest, theirs: &Digest) -> Result<bool, ViewError> {
        if ours.algorithm() == theirs.algorithm() {
            return Ok(ours == theirs);
        }
        let stored = self.read(|selection| query::manifest(selection.view, repo, ours))?;
        Ok(stored.is_some_and(|stored| Digest::of(theirs.algorithm(), &stored.bytes) == *theirs))
    }

    pub(crate) fn client(&self) -> Result<&RemoteClient, SendFailure> {
        if let Some(client) = self.client.get() {
            return Ok(client);
        }

        let credentials = self.node.state.reader.local().read(|view| {
            // Newer credentials may be meant for another origin.
            if downstream::downstream(view, &self.row.name)?.is_none_or(|row| row.revision != self.row.revision) {
                return Err(SendFailure::Outdated);
            }
            let decrypted = self.node.credentials.decrypt(view, &downstream::credential_name(&self.row.name));
            decrypted.map_err(|error| SendFailure::Unavailable(error.to_string()))
        })?;

        let login = credentials.as_ref().map(PlainText::expose);
        let client = RemoteClient::new(&self.row.connection, RemoteRole::Downstream, login, &self.node)?;
        Ok(self.client.get_or_init(|| client))
    }

    pub(crate) fn destination(&self, repo: &RepoName) -> Result<RemoteRepository<'_>, SendFailure> {
        Ok(RemoteRepository { client: self.client()?, name: self.row.remote_name(repo).unwrap_or_default() })
    }

    /// Waits until no other image uploads this blob, or changes the referrers of this subject.
    pub(crate) async fn lock(&self, digest: Digest) -> OwnedMutexGuard<()> {
        let lock = {
            let mut locks = self.locks.lock();
            locks.retain(|_, lock| lock.strong_count() > 0);
            let lock = locks.get(&digest).and_then(Weak::upgrade).unwrap_or_default();
            locks.insert(digest, Arc::downgrade(&lock));
            lock
        };
        lock.lock_owned().await
    }
}
