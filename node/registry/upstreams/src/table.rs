//! All upstreams on this node: which one a request belongs to, and their controller.

use crate::gated::CacheRecords;
use crate::questions::{AboutUpstream, SignInQuestion};
use crate::telemetry;
use crate::upstream::Upstream;
use parking_lot::{Mutex, RwLock};
use portolan_meta::policy::RepoPrefix;
use portolan_meta::view::{View, ViewError};
use portolan_meta::{short_name, site, upstream};
use portolan_oci::{Digest, Reference, RepoName};
use portolan_peer::{PeerQuestion, QuestionHandlers};
use portolan_registry_base::error::{RegistryError, UpstreamError};
use portolan_registry_base::tasks::blocking;
use portolan_registry_content::services::ContentServices;
use portolan_replication::ArrivalPart;
use portolan_store::Stamp;
use portolan_workers::WorkerSet;
use std::sync::Arc;
use std::time::Duration;

const UPKEEP_INTERVAL: Duration = Duration::from_millis(500);
const SWEEP_INTERVAL: Duration = Duration::from_secs(20);
const WARN_AFTER_MS: u64 = 15 * 60 * 1_000;

/// The caches and migrations of the cluster.
pub struct Upstreams {
    pub(crate) node: Arc<ContentServices>,
    /// A copy of the rows, so that a pull costs no further read.
    known: RwLock<(Vec<Arc<Upstream>>, Option<Stamp>)>,
    failure: Mutex<Option<String>>,
    overdue_tags: Mutex<Option<String>>,
    records: Arc<CacheRecords>,
    pub(crate) workers: WorkerSet,
}

impl Upstreams {
    pub fn start(node: ContentServices, workers: &WorkerSet) -> Arc<Self> {
        telemetry::describe();
        let node = Arc::new(node);
        let upstreams = Arc::new(Self {
            records: CacheRecords::new(&node),
            overdue_tags: Mutex::default(),
            node,
            known: RwLock::default(),
            failure: Mutex::default(),
            workers: workers.clone(),
        });
        workers.controller_of("upstreams", &upstreams, |own| std::future::ready(own.upkeep()));
        workers.controller_of("broken_downloads", &upstreams, Self::sweep_downloads);
        workers.controller_of("cache_records", &upstreams.records, CacheRecords::sweep);
        upstreams
    }

    /// The beginning of a blob is removed with the last manifest that needs it, also after a purge.
    async fn sweep_downloads(self: Arc<Self>) -> Result<Duration, RegistryError> {
        let (blobs, state) = (Arc::clone(&self.node.layers.blobs), self.node.state.reader.local());
        if state.read(upstream::revision)?.is_some() {
            let is_needed = move |repo: &RepoName, blob: &Digest| {
                let is_purged = |view: &dyn View| Ok(site::purged_blob(view, blob)?.is_some_and(|row| row.is_removed));
                !matches!(state.read(|view| upstream::awaiting_manifest(view, repo, blob)), Ok(None))
                    && !matches!(state.read(is_purged), Ok::<_, ViewError>(true))
            };
            blocking(move || ArrivalPart::sweep(&blobs, is_needed)).await?;
        }
        Ok(SWEEP_INTERVAL)
    }

    pub(crate) fn with_all<T>(&self, pick: impl FnOnce(&[Arc<Upstream>]) -> T) -> Result<T, RegistryError> {
        let state = self.node.state.reader.local();
        if let (all, Some(stamp)) = &*self.known.read()
            && state.holds(stamp)
        {
            return Ok(pick(all));
        }
        let mut known = self.known.write();
        let (_, stamp) = state.read_stamped(upstream::revision);
        let all = state.read(upstream::upstreams)?.into_iter().map(|row| {
            let same =
                known.0.iter().find(|old| (old.row.revision, old.row.is_ending) == (row.revision, row.is_ending));
            same.cloned().unwrap_or_else(|| Upstream::new(row, &self.node, &self.workers))
        });
        *known = (all.collect(), Some(stamp));
        Ok(pick(&known.0))
    }

    /// The upstream from which a repository is fetched.
    pub fn of(&self, repo: &RepoName) -> Result<Option<Arc<Upstream>>, RegistryError> {
        let longest = self.with_all(|all| all.iter().rfind(|upstream| upstream.row.prefix.covers(repo)).cloned())?;
        Ok(longest.filter(|upstream| !upstream.row.is_ending && upstream.row.remote_name(repo).is_some()))
    }

    /// Whether `--only` of a cache excludes a repository. Clients then cannot read the images that it has stored.
    /// A migration and a site keep serving such images, because they may have the only copy within reach.
    pub fn is_excluded(&self, repo: &RepoName) -> Result<bool, RegistryError> {
        self.with_all(|all| {
            let longest = all.iter().map(|upstream| &upstream.row).rfind(|row| row.prefix.covers(repo));
            longest.is_some_and(|row| row.is_plain_cache() && !row.only.is_empty() && row.remote_name(repo).is_none())
        })
    }

    /// Like [`Self::of`], for a name that may be a folder. The folder of an upstream often has no name at its origin.
    pub fn of_folder(&self, name: &RepoName) -> Result<Option<Arc<Upstream>>, RegistryError> {
        let own =
            self.with_all(|all| all.iter().find(|upstream| upstream.row.prefix.as_str() == name.as_str()).cloned())?;
        if own.is_some() { Ok(own) } else { self.of(name) }
    }

    pub(crate) fn at(&self, prefix: &RepoPrefix) -> Result<Arc<Upstream>, RegistryError> {
        let found = self.with_all(|all| all.iter().find(|upstream| upstream.row.prefix == *prefix).cloned())?;
        Ok(found.ok_or_else(|| UpstreamError::Unknown(prefix.as_str().to_owned()))?)
    }

    /// The repository that a mirror client means: containerd names the registry in `ns`, docker uses a host of its own.
    pub fn mirrored(&self, repo: &RepoName, ns: Option<&str>, host: &str) -> Option<RepoName> {
        let is_host = |name: &str| {
            [host, host.rsplit_once(':').map_or(host, |(bare, _)| bare)]
                .iter()
                .any(|host| host.eq_ignore_ascii_case(name))
        };
        let find = |all: &[Arc<Upstream>]| {
            let rows = || all.iter().map(|upstream| &upstream.row);
            let row = rows()
                .find(|row| ns.is_some() && row.mirror_of.as_deref() == ns)
                .or_else(|| rows().find(|row| row.mirror_host.as_deref().is_some_and(is_host)))?;
            format!("{}/{repo}", row.prefix.as_str()).trim_start_matches('/').parse().ok()
        };
        // The handler of the request reports a state that cannot be read.
        self.with_all(find).ok()?
    }

    /// The long name for a short one of Docker Hub, if both belong to the same cache.
    pub fn long_name(&self, repo: &RepoName) -> Option<RepoName> {
        let cache = self.of(repo).ok()??;
        let long = cache.row.long_name(repo)?;
        (self.of(&long).ok()??.row.id == cache.row.id && cache.is_upgraded().ok()?).then_some(long)
    }

    /// [`Self::long_name`] for a prefix that is a short name.
    pub fn long_name_of_prefix(&self, prefix: &RepoPrefix) -> Option<RepoName> {
        self.long_name(&prefix.as_str().parse().ok()?)
    }

    /// See [`short_name::is_in_use`].
    pub fn keeps_short_name(&self, short: &RepoName, reference: Option<&Reference>) -> bool {
        // The handler of the request reports a state that cannot be read.
        self.node.state.reader.local().read(|view| short_name::is_in_use(view, short, reference)).unwrap_or(true)
    }

    /// Whether the value of `Via` shows that a request comes from this cluster.
    pub fn is_own_request(&self, via: &str) -> bool {
        via.contains(&format!("portolan-{}", self.node.layers.consensus.cluster_id()))
    }

    /// Adds the questions of other nodes.
    pub fn answer(self: &Arc<Self>, handlers: &mut QuestionHandlers) {
        self.route(handlers, Upstream::resolve_here);
        self.route(handlers, Upstream::look_up_here);
        self.route(handlers, Upstream::download_here);
        self.route(handlers, Upstream::list_here);
        self.route(handlers, Upstream::health_here);
        self.route(handlers, Upstream::compare_here);
        self.route(handlers, Upstream::is_barred_here);
        self.route(handlers, Upstream::count_saved_here);
        handlers.add(self, async |own, _, AboutUpstream(_, question)| {
            Ok(SignInQuestion::answer(question, &own.node).await.map_err(UpstreamError::from))
        });
    }

    fn route<Q: PeerQuestion, F: Future<Output = Result<Q::Answer, RegistryError>> + Send + 'static>(
        self: &Arc<Self>,
        handlers: &mut QuestionHandlers,
        here: fn(Arc<Upstream>, Q) -> F,
    ) {
        handlers.add(self, move |own, _, AboutUpstream(prefix, question)| async move {
            // A node that lags lets the caller ask the next one.
            let upstream = own.at(&prefix).map_err(RegistryError::for_peer)?;
            Ok(here(upstream, question).await.map_err(UpstreamError::from))
        });
    }

    fn upkeep(&self) -> Result<Duration, RegistryError> {
        let (mut failure, mut longest_ms) = (None, 0);
        for own in self.with_all(<[_]>::to_vec)? {
            let Some(row) = own.read(|view| own.current_row(view))? else { continue };
            let failing_ms = row
                .trouble
                .as_ref()
                .map_or(0, |(since_ms, _)| self.node.state.reader.now_ms().saturating_sub(*since_ms));
            longest_ms = longest_ms.max(failing_ms);
            let problem = if own.is_resolver()? {
                let failed =
                    own.read(|view| upstream::import(view, &row.prefix))?.map_or(0, |pass| pass.progress.failed.len());
                let trouble = row.trouble.filter(|_| failing_ms >= WARN_AFTER_MS).map(|(_, error)| error);
                own.start_chores()
                    .or(trouble)
                    .or_else(|| own.follow_status().failure)
                    .or((failed > 0).then(|| format!("failures in its import: {failed}")))
            } else {
                own.resolvers()?
                    .is_empty()
                    .then(|| "no node that may connect to it is up".to_owned())
                    .or(own.unlisted_helper()?)
            };
            failure = failure.or(problem.map(|problem| format!("{:?}: {problem:.300}", row.prefix.as_str())));
        }
        telemetry::failing_seconds().set(Duration::from_millis(longest_ms));
        *self.failure.lock() = failure;
        self.report_gates()?;
        Ok(UPKEEP_INTERVAL)
    }

    fn report_gates(&self) -> Result<(), RegistryError> {
        let mut warning = None;
        let mut longest_ms = 0;
        for own in self.with_all(<[_]>::to_vec)? {
            let lag = own.watch.lag();
            if lag.longest_ms > 0 && own.is_resolver()? {
                longest_ms = longest_ms.max(lag.longest_ms);
                warning = warning.or(lag.warning);
            }
        }

        telemetry::withheld_seconds().set(Duration::from_millis(longest_ms));
        *self.overdue_tags.lock() = warning;
        Ok(self.records.refresh()?)
    }

    /// The cached tags that gates have kept behind for too long, for pings.
    pub fn overdue_tags(&self) -> Option<String> {
        self.overdue_tags.lock().clone()
    }

    /// The gates that refuse no first pull since a restore or a recovery, for pings.
    pub fn suspended_gates(&self) -> Option<String> {
        self.records.suspended()
    }

    /// The first upstream that needs attention, for pings.
    pub fn failure(&self) -> Option<String> {
        self.failure.lock().clone()
    }
}
