//! One upstream as this node uses it, and the choice of the nodes that connect to it.

use crate::chores::Chores;
use crate::flights::{Flights, Remembered};
use crate::gated::{PlatformBacklog, TagWatch};
use crate::questions::{AboutUpstream, DownloadState, FollowStatus, ForeignList, Resolution};
use crate::report::ImportWait;
use parking_lot::Mutex;
use portolan_meta::command::Command;
use portolan_meta::id::NodeId;
use portolan_meta::level::{UPSTREAM_RECORDS, level};
use portolan_meta::row::{Child, ChildKind, NodeRow};
use portolan_meta::site::residency;
use portolan_meta::upstream::{self, ImportRow, UpstreamChange, UpstreamRow};
use portolan_meta::view::{View, ViewError};
use portolan_meta::{query, site};
use portolan_oci::{Digest, RepoName, Tag};
use portolan_peer::PeerQuestion;
use portolan_registry_base::error::{RegistryError, UpstreamError};
use portolan_registry_base::state::Staleness;
use portolan_registry_content::services::ContentServices;
use portolan_registry_remote::client::RemoteClient;
use portolan_registry_remote::nodes::{connectors, ranked};
use portolan_registry_remote::options::RemoteRole;
use portolan_workers::WorkerSet;
use std::collections::HashMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

/// Time for which a client waits for something that is not stored.
pub(crate) const MISS_WAIT: Duration = Duration::from_secs(20);

/// A blob that this node receives.
#[derive(Clone)]
pub(crate) struct RunningDownload {
    pub(crate) repo: RepoName,
    /// Whether its next connection goes to the upstream. A relay becomes the fetcher if that one fails.
    pub(crate) is_fetcher: Arc<AtomicBool>,
    /// Whether no client has asked for it.
    pub(crate) is_ahead: Arc<AtomicBool>,
    pub(crate) state: watch::Receiver<Result<DownloadState, UpstreamError>>,
}

/// Something that is not fetched again for a while.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) enum FailedObject {
    Blob(RepoName, Digest),
    /// A stored manifest whose children have not arrived.
    Pending(RepoName, Digest),
}

/// What only a site needs.
pub(crate) struct SiteRuntime {
    pub(crate) status: Mutex<FollowStatus>,
    /// Selected tags that clients wait for. These are fetched first.
    pub(crate) demanded: Remembered<(), (RepoName, Tag)>,
    /// Until when its rate is used up.
    pub(crate) paced_until: Mutex<Instant>,
    /// Bytes that deltas have saved, and that the follower has not recorded yet.
    pub(crate) saved_bytes: Mutex<u64>,
    /// The number of attempts at the delta of a blob since the last byte has arrived.
    pub(crate) delta_attempts: Remembered<u32, Digest>,
    /// The count of lost blobs at the last comparison.
    pub(crate) seen_losses: Mutex<u64>,
}

impl SiteRuntime {
    fn new() -> Self {
        Self {
            status: Mutex::default(),
            demanded: Remembered::new(1_024),
            paced_until: Mutex::new(Instant::now()),
            saved_bytes: Mutex::default(),
            delta_attempts: Remembered::new(1_024),
            seen_losses: Mutex::default(),
        }
    }
}

/// An upstream with one revision of its settings. So `upstream set` ends all backoffs and remembered answers.
pub struct Upstream {
    pub(crate) row: UpstreamRow,
    pub(crate) node: Arc<ContentServices>,
    client: OnceLock<RemoteClient>,
    pub(crate) resolving: Flights<Resolution>,
    pub(crate) resolved: Remembered<Resolution>,
    pub(crate) listing: Flights<Arc<ForeignList>>,
    /// Many short lists, and a few long ones.
    pub(crate) listed: [Remembered<Arc<ForeignList>>; 2],
    /// Manifests that are being stored.
    pub(crate) storing: Flights<()>,
    pub(crate) chores: Arc<Chores>,
    pub(crate) workers: WorkerSet,
    pub(crate) failed: Remembered<UpstreamError, FailedObject>,
    /// The last image that could not be fetched for a client, with the reason.
    pub(crate) last_failure: Remembered<String, ()>,
    pub(crate) downloads: Mutex<HashMap<Digest, RunningDownload>>,
    pub(crate) download_slots: Semaphore,
    /// For the downloads that no client waits for.
    pub(crate) background_slots: Semaphore,
    pub(crate) last_miss_ms: Mutex<Option<u64>>,
    /// The children of purged and quarantined manifests.
    pub(crate) barred_children: Remembered<Arc<[Child]>>,
    /// The dry run of the last pass of a migration.
    pub(crate) comparison: Mutex<Option<ImportRow>>,
    pub(crate) import_wait: Mutex<Option<ImportWait>>,
    pub(crate) site: Option<SiteRuntime>,
    pub(crate) watch: TagWatch,
    pub(crate) backlog: PlatformBacklog,
}

impl Upstream {
    pub(crate) fn new(row: UpstreamRow, node: &Arc<ContentServices>, workers: &WorkerSet) -> Arc<Self> {
        Arc::new(Self {
            site: row.follow.is_some().then(SiteRuntime::new),
            row,
            node: Arc::clone(node),
            client: OnceLock::new(),
            resolving: Flights::default(),
            resolved: Remembered::new(100_000),
            listing: Flights::default(),
            listed: [1_024, 8].map(Remembered::new),
            storing: Flights::default(),
            chores: Arc::default(),
            workers: workers.clone(),
            failed: Remembered::new(10_000),
            last_failure: Remembered::new(1),
            downloads: Mutex::default(),
            download_slots: Semaphore::new(16),
            background_slots: Semaphore::new(4),
            last_miss_ms: Mutex::default(),
            barred_children: Remembered::new(256),
            comparison: Mutex::default(),
            import_wait: Mutex::default(),
            watch: TagWatch::new(),
            backlog: PlatformBacklog::new(),
        })
    }

    pub(crate) fn read<T>(&self, read: impl FnOnce(&dyn View) -> Result<T, ViewError>) -> Result<T, RegistryError> {
        Ok(self.node.state.reader.local().read(read)?)
    }

    /// See [`is_usable`].
    pub(crate) fn has(&self, repo: &RepoName, kind: ChildKind, digest: &Digest) -> Result<bool, RegistryError> {
        self.read(|view| is_usable(view, repo, kind, digest))
    }

    /// Whether only the follower of a site writes this tag.
    pub(crate) fn follows_tag(&self, repo: &RepoName, tag: &Tag) -> Result<bool, RegistryError> {
        let Some(follow) = &self.row.follow else { return Ok(false) };
        self.read(|view| follow.selection().has_tag(view, repo, tag))
    }

    /// Whether a site keeps this manifest, with all that is attached to it.
    pub(crate) fn follows_image(&self, view: &dyn View, repo: &RepoName, digest: Digest) -> Result<bool, ViewError> {
        self.row.follow.as_ref().map_or(Ok(false), |follow| follow.selection().has_image(view, repo, digest))
    }

    /// The default for a cache, and at a node that does not follow.
    pub(crate) fn follow_status(&self) -> FollowStatus {
        self.site.as_ref().map(|site| site.status.lock().clone()).unwrap_or_default()
    }

    pub(crate) fn is_demanded(&self, repo: &RepoName, tag: &Tag) -> bool {
        self.site.as_ref().is_some_and(|site| site.demanded.get(&(repo.clone(), tag.clone())).is_some())
    }

    /// Marks the answers of a site while its hub fails.
    pub(crate) fn hub_staleness(&self) -> Result<Option<Staleness>, RegistryError> {
        let Some((since_ms, _)) = self.read(|view| self.current_row(view))?.and_then(|row| row.trouble) else {
            return Ok(None);
        };
        let current_ms = self.read(|view| site::progress(view, &self.row.prefix))?.current_ms.unwrap_or(since_ms);
        let age = Duration::from_millis(self.node.state.reader.now_ms().saturating_sub(current_ms));
        Ok(Some(Staleness { age, cause: "this site cannot follow its hub" }))
    }

    /// Whether no node runs version 0.3 any more, which needs the manifest of a blob under the requested name.
    pub(crate) fn is_upgraded(&self) -> Result<bool, RegistryError> {
        Ok(self.read(level)? >= UPSTREAM_RECORDS)
    }

    pub(crate) fn applied(&self) -> u64 {
        *self.node.layers.consensus.applied().borrow()
    }

    pub(crate) async fn catch_up(&self, index: u64) -> Result<(), RegistryError> {
        self.node
            .layers
            .consensus
            .wait_applied(index, self.node.state.writer.deadline())
            .await
            .then_some(())
            .ok_or(RegistryError::NotConfirmed)
    }

    pub(crate) fn command(&self, change: UpstreamChange) -> Command {
        Command::Upstream { prefix: self.row.prefix.clone(), change: Box::new(change) }
    }

    pub(crate) async fn change(&self, change: UpstreamChange) -> Result<(), RegistryError> {
        Box::pin(self.node.state.writer.commit(self.command(change))).await
    }

    /// The row in a state, unless the settings have been replaced or removed.
    pub(crate) fn current_row(&self, view: &dyn View) -> Result<Option<UpstreamRow>, ViewError> {
        Ok(upstream::upstreams(view)?.into_iter().find(|row| row.revision == self.row.revision))
    }

    pub(crate) fn client(&self) -> Result<&RemoteClient, RegistryError> {
        if let Some(client) = self.client.get() {
            return Ok(client);
        }
        let credentials = self.node.state.reader.local().read(|view| {
            // Newer credentials may be meant for another origin.
            self.current_row(view)?.ok_or_else(|| UpstreamError::failed("its settings have just changed"))?;
            self.node.credentials.decrypt(view, &upstream::credential_name(&self.row.prefix))
        })?;
        let login = credentials.as_ref().map(portolan_keyring::PlainText::expose);
        let client = RemoteClient::new(&self.row.connection(), RemoteRole::of(&self.row), login, &self.node)?;
        Ok(self.client.get_or_init(|| client))
    }

    /// Each request for the content of a repository gets its name here, so a site fetches nothing that it must not store.
    pub(crate) fn remote_name(&self, repo: &RepoName) -> Result<String, UpstreamError> {
        let name = self.row.remote_name(repo).ok_or(UpstreamError::NotFound)?;
        let restriction = self
            .read(|view| Ok(residency::of_site(view, &self.row.prefix)?.restriction(view, &repo.into())?.cloned()))?;

        let Some(permitted) = restriction else { return Ok(name) };
        Err(UpstreamError::Denied(format!(
            "never-outside at the hub restricts {repo} to the regions [{}], so this site must not store it; pull it from \
             the hub, or let an admin run `portolan upstream set {} --ignore-never-outside` at the site",
            Vec::from_iter(permitted).join(", "),
            self.row.prefix.as_argument()
        )))
    }

    /// See [`ranked`].
    pub(crate) fn ranked(&self, name: &str, repo: Option<&RepoName>) -> Result<Vec<NodeRow>, RegistryError> {
        ranked(&self.node, name, repo)
    }

    /// Those of [`Self::ranked`] that may connect to the upstream.
    pub(crate) fn connectors(&self, name: &str, repo: Option<&RepoName>) -> Result<Vec<NodeRow>, RegistryError> {
        connectors(&self.node, &self.row.via, name, repo)
    }

    pub(crate) fn resolvers(&self) -> Result<Vec<NodeRow>, RegistryError> {
        self.connectors(self.row.prefix.as_str(), None)
    }

    /// Whether this node is the resolver, and these settings are current.
    pub(crate) fn is_resolver(&self) -> Result<bool, RegistryError> {
        let is_first = self.resolvers()?.first().is_some_and(|node| node.id == self.node.layers.consensus.node());
        Ok(is_first && self.read(|view| self.current_row(view))?.is_some() && !self.node.state.reader.is_cut_off())
    }

    /// Asks the first of these nodes that answers. `here` is how this node would.
    pub(crate) async fn ask<Q: PeerQuestion, F: Future<Output = Result<Q::Answer, RegistryError>>>(
        self: &Arc<Self>,
        nodes: &[NodeRow],
        question: Q,
        here: fn(Arc<Self>, Q) -> F,
    ) -> Result<(NodeId, Q::Answer), RegistryError> {
        let question = AboutUpstream(self.row.prefix.clone(), question);
        for node in nodes.iter().take(3) {
            if node.id == self.node.layers.consensus.node() {
                return Ok((node.id, here(Arc::clone(self), question.1).await?));
            }
            if let Ok(answer) = self.node.layers.peers.ask(node.id, &question, 2 * MISS_WAIT).await {
                return Ok((node.id, answer?));
            }
        }
        Err(UpstreamError::Down("no node that may connect to it answers".to_owned()).into())
    }
}

/// Whether a repository has a manifest or a blob. A blob that has lost all its copies does not count, so it is fetched again.
pub(crate) fn is_usable(view: &dyn View, repo: &RepoName, kind: ChildKind, digest: &Digest) -> Result<bool, ViewError> {
    Ok(upstream::is_stored(view, repo, kind, digest)?
        && (kind == ChildKind::Manifest || !query::locations(view, digest)?.is_empty()))
}

/// Limits the wait of a client. The work itself continues in a task.
pub(crate) async fn within<T>(
    limit: Duration,
    work: impl Future<Output = Result<T, RegistryError>>,
) -> Result<T, RegistryError> {
    let late = |_| UpstreamError::failed(format_args!("no answer within {} s; retry later", limit.as_secs()));
    tokio::time::timeout(limit, work).await.map_err(late)?
}

/// Turns the errors for which a client gets 404 into `None`.
pub(crate) fn if_present<T>(result: Result<T, RegistryError>) -> Result<Option<T>, RegistryError> {
    match result {
        Err(RegistryError::Upstream(error)) if error.is_absent() => Ok(None),
        result => result.map(Some),
    }
}
