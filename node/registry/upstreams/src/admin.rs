//! Sets, lists and removes upstreams, and starts imports.

use crate::exposure::{check_gates, check_readers, check_removal};
use crate::follow;
use crate::import::CATALOG;
use crate::import_list::ImportLine;
use crate::questions::{CompareQuestion, HealthQuestion, ResolverHealth, SignInQuestion};
use crate::report::{
    DeselectedTags, ImportFailure, ImportReport, ImportRequest, TagComparison, UpstreamReport, UpstreamSettings,
    UpstreamState, UpstreamsReport,
};
use crate::site_settings::{checked_following, deselected, ignores_residency, restricted_prefixes};
use crate::table::Upstreams;
use crate::upstream::{Upstream, within};
use futures::future::{BoxFuture, join_all, try_join_all};
use portolan_meta::keyring::sealed;
use portolan_meta::level::{EXCLUSIVE_CHANGES, FLEETS, SITE_RESIDENCY, SITES, UPSTREAM_RECORDS, UPSTREAMS, level};
use portolan_meta::policy::RepoPrefix;
use portolan_meta::row::NodeRow;
use portolan_meta::site;
use portolan_meta::upstream::{self, ImportRow, PassOmissions, UpstreamChange, UpstreamRow};
use portolan_registry_base::credentials::secret_changes;
use portolan_registry_base::error::{RegistryError, UpstreamError};
use portolan_registry_base::open_enum::OpenEnum;
use portolan_registry_content::services::ContentServices;
use portolan_registry_remote::client::RemoteClient;
use portolan_registry_remote::options::{
    RemoteRole, check_login, check_patterns, check_size, checked_connection, realm_origin,
};
use portolan_units::time::{DAY_MS, rfc3339};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

const HEALTH_WITHIN: Duration = Duration::from_secs(3);
/// Time for which a forced removal compares tags, so that it can name those that it leaves behind.
const FORCED_COMPARISON: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const MAX_LINES: usize = 10_000;
const MAX_LINE_BYTES: usize = 1_000;
const LINES_PER_PART: usize = 200;

type UpstreamsAnswer<'a> = BoxFuture<'a, Result<UpstreamsReport, RegistryError>>;

impl Upstreams {
    /// Lists the upstreams, each as its resolver sees it.
    pub fn report(&self) -> UpstreamsAnswer<'_> {
        Box::pin(async move {
            let mut upstreams = try_join_all(self.with_all(<[_]>::to_vec)?.into_iter().map(Upstream::report)).await?;
            // One that was removed meanwhile has lost its last pass, and would seem to stay.
            let current = self.node.state.reader.local().read(upstream::upstreams)?;
            upstreams.retain(|report| current.iter().any(|row| row.prefix.as_str() == report.prefix));
            let finished = self.node.state.reader.local().read(upstream::finished_migrations)?.into_iter();
            let finished =
                finished.map(|last| (last.prefix.as_str().to_owned(), import_report(last.pass, 0))).collect();
            Ok(UpstreamsReport { upstreams, finished, ..UpstreamsReport::default() })
        })
    }

    /// Signs in at a registry, and makes it the upstream of a prefix. With `expected`, the upstream must still have that
    /// revision, also after the sign-in. With `is_ungated`, a new cache may have gates that check no caches.
    pub fn set(
        &self,
        prefix: RepoPrefix,
        mut wanted: UpstreamSettings,
        expected: Option<u64>,
        is_ungated: bool,
        is_dry_run: bool,
    ) -> UpstreamsAnswer<'_> {
        Box::pin(async move {
            let node = &self.node;
            let name = upstream::credential_name(&prefix);
            let given = wanted.credentials.take();
            check_login(given.as_deref(), wanted.credential_helper.as_deref())?;
            let accepts_older = wanted.accept_older;
            let ignores_given = wanted.ignore_never_outside;
            let mut row = checked_row(prefix, wanted)?;
            self.check_levels(&row, accepts_older, ignores_given.is_some()).await?;

            let has_new_login = given.is_some() || row.credential_helper.is_some();
            let state = node.state.reader.at_level(UPSTREAMS, "upstreams").await?;
            node.state.reader.check_regions(&row.via)?;
            let known = state.read(upstream::upstreams)?.into_iter().find(|known| known.prefix == row.prefix);
            if expected.is_some_and(|expected| expected != known.as_ref().map_or(0, |known| known.revision)) {
                return Err(RegistryError::SettingsChanged);
            }
            state.read(|view| if is_ungated { Ok(()) } else { check_gates(view, known.as_ref(), &row) })?;
            let deselected = self.deselected(known.clone(), row.clone()).await?;

            // A client that does not know the option must not make a site delete its restricted tags.
            let ignores_stored = known.as_ref().map(|known| state.read(|view| ignores_residency(view, known)));
            let ignores = ignores_given.or(ignores_stored.transpose()?.map(|stored| stored != Some(false)));
            let respects_residency = row.follow.is_some() && ignores != Some(true);
            let change = |row, credentials| UpstreamChange::Set { row, credentials, expected, respects_residency };

            let kept = state.read(|view| {
                let Some(known) = known.clone().filter(|known| known.origin == row.origin && !has_new_login) else {
                    return Ok(None);
                };
                row.realm = known.realm;
                row.credential_helper = known.credential_helper;
                node.credentials.decrypt(view, &name)
            })?;
            let login = given
                .filter(|login| !login.is_empty())
                .map(String::into_bytes)
                .or_else(|| Some(kept.as_ref()?.expose().to_vec()));
            if login.is_some() || row.credential_helper.is_some() {
                state.read(|view| check_readers(view, known.as_ref(), &row, node.state.reader.now_ms()))?;
            }

            let old = state.read(|view| node.credentials.decrypt(view, &name)).ok().flatten();
            let old = old.map(|old| old.expose().to_vec()).unwrap_or_default();
            let changed = secret_changes("credentials", old, login.as_deref().unwrap_or_default());
            let trial = Upstream::new(row.clone(), node, &self.workers);
            if is_dry_run {
                trial.rehearse(change(Box::new(row), None)).await?;
                return Ok(UpstreamsReport { changed, deselected, ..self.report().await? });
            }
            let are_kept = !has_new_login && (kept.is_some() || row.credential_helper.is_some());
            row.realm =
                trial.try_settings(SignInQuestion { row: row.clone(), credentials: login.clone(), are_kept }).await?;
            let credentials = match login {
                Some(login) => Some(node.credentials.encrypt(&name, &login).await?),
                None => None,
            };
            trial.change(change(Box::new(row), credentials)).await?;
            if accepts_older {
                trial.change(UpstreamChange::AcceptOlderSource).await?;
            }
            node.state.fence.wait().await?;
            Ok(UpstreamsReport { changed, deselected, ..self.report().await? })
        })
    }

    async fn check_levels(
        &self,
        row: &UpstreamRow,
        accepts_older: bool,
        names_residency: bool,
    ) -> Result<(), RegistryError> {
        let features = [
            (row.credential_helper.is_some(), UPSTREAM_RECORDS, "credential helpers"),
            (row.follow.is_some(), SITES, "sites"),
            (row.follow.as_ref().is_some_and(|follow| !follow.platforms.is_empty()), FLEETS, "the platforms of sites"),
            (accepts_older, FLEETS, "the ages of the sources of sites"),
            (names_residency, SITE_RESIDENCY, "the never-outside settings of hubs"),
        ];
        for (_, level, feature) in features.into_iter().filter(|(is_used, ..)| *is_used) {
            self.node.state.reader.at_level(level, feature).await?;
        }
        Ok(())
    }

    async fn deselected(
        &self,
        old: Option<UpstreamRow>,
        new: UpstreamRow,
    ) -> Result<Option<DeselectedTags>, RegistryError> {
        let Some(old) = old.filter(|old| old.follow.is_some()) else { return Ok(None) };
        let state = self.node.state.reader.local();
        Ok(self.node.state.long_reads.run(move || state.read(|view| deselected(view, &old, &new))).await??)
    }

    async fn current(&self, prefix: &RepoPrefix) -> Result<Arc<Upstream>, RegistryError> {
        self.node.state.reader.at_level(UPSTREAMS, "upstreams").await?;
        self.at(prefix)
    }

    /// Replaces the import of an upstream, or cancels it. With `expected`, the import of a cache must still have that
    /// revision.
    pub fn import(
        &self,
        prefix: RepoPrefix,
        wanted: Option<ImportRequest>,
        expected: Option<u64>,
    ) -> UpstreamsAnswer<'_> {
        Box::pin(async move {
            let upstream = self.current(&prefix).await?;
            wanted.iter().try_for_each(|wanted| check_import(&upstream.row, wanted))?;

            let is_cache = !upstream.row.migrates;
            let current = upstream.read(|view| upstream::stored_import_revision(view, &prefix))?;
            if is_cache && expected.is_some_and(|expected| expected != current) {
                return Err(RegistryError::SettingsChanged);
            }

            let is_atomic = is_cache && upstream.read(level)? >= EXCLUSIVE_CHANGES;
            if let Some(ImportRequest { from, every_ms }) = wanted.as_ref().filter(|_| is_atomic) {
                let staged = try_join_all((0..).zip(from.chunks(LINES_PER_PART)).map(|(part, lines)| {
                    upstream.change(UpstreamChange::StageImportList { part, lines: lines.to_vec() })
                }))
                .await?;

                let parts = u8::try_from(staged.len()).unwrap_or(u8::MAX);
                let every_ms = *every_ms;
                let revision = upstream::import_revision(from, every_ms);
                upstream.change(UpstreamChange::ReplaceImport { parts, every_ms, revision, expected }).await?;
                return self.report().await;
            }

            upstream.change(UpstreamChange::CancelImport).await?;
            if let Some(ImportRequest { from, every_ms }) = wanted {
                let parts = (0..).zip(from.chunks(LINES_PER_PART));
                try_join_all(parts.map(|(part, lines)| {
                    upstream.change(UpstreamChange::SetImportList { part, lines: lines.to_vec() })
                }))
                .await?;
                upstream.change(UpstreamChange::BeginPass { revision: 0, every_ms }).await?;
            }
            self.report().await
        })
    }

    /// Begins the end of an upstream. With `force`, removes it immediately and leaves its images as they are.
    pub fn remove(&self, prefix: RepoPrefix, force: bool, is_dry_run: bool) -> UpstreamsAnswer<'_> {
        Box::pin(async move {
            let own = self.current(&prefix).await?;
            let row = own.row.clone();
            let state = self.node.state.reader.local();
            self.node.state.long_reads.run(move || state.read(|view| check_removal(view, &row, force))).await??;

            let mut incomplete = Vec::new();
            if force {
                for row in own.read(|view| upstream::pending(view, &prefix, None, 1_000))? {
                    if !own.read(|view| upstream::missing_children(view, &prefix, &row.repo, &row.digest))?.is_empty() {
                        incomplete.push(format!("{}@{}", row.repo, row.digest));
                    }
                }
            }
            let left_behind = if force && own.row.migrates { own.left_behind().await? } else { Vec::new() };
            if is_dry_run && own.row.migrates && !force {
                own.start_comparison().await?;
            } else if is_dry_run {
                own.rehearse(if force { UpstreamChange::Remove { force } } else { UpstreamChange::End }).await?;
            } else if force {
                own.remove(true).await?;
            } else {
                own.change(UpstreamChange::End).await?;
            }
            Ok(UpstreamsReport { incomplete, left_behind, ..self.report().await? })
        })
    }
}

impl UpstreamSettings {
    /// Checks an import from an upstream that need not exist yet.
    pub fn check_import(self, prefix: &RepoPrefix, wanted: &ImportRequest) -> Result<(), UpstreamError> {
        check_import(&checked_row(prefix.clone(), self)?, wanted)
    }

    /// Spells the URL, the allowed hosts and the platforms as reports do.
    pub fn respelled(self) -> Result<Self, UpstreamError> {
        let row = checked_row(RepoPrefix::default(), self.clone())?;
        Ok(Self { url: row.connection().url(), platforms: platforms_of(&row), allow_hosts: row.allow_hosts, ..self })
    }
}

impl SignInQuestion {
    pub(crate) async fn answer(self, node: &ContentServices) -> Result<Option<String>, RegistryError> {
        let Self { mut row, credentials, are_kept } = self;
        let connection = row.connection();
        let client = RemoteClient::new(&connection, RemoteRole::of(&row), credentials.as_deref(), node)?;
        row.realm = client.try_settings(&connection, are_kept).await?;
        if row.follow.is_some() {
            follow::check_hub(&client, &row).await?;
        }
        Ok(row.realm)
    }
}

impl Upstream {
    /// The origin, and the name that a repository has there.
    pub fn source_of(&self, repo: &portolan_oci::RepoName) -> String {
        format!("{}/{}", self.row.origin, self.row.remote_name(repo).as_ref().unwrap_or(&self.row.namespace))
    }

    /// `cache`, `migration` or `site`.
    #[must_use]
    pub const fn kind(&self) -> &'static str {
        crate::report::kind_name(self.row.migrates, self.row.follow.is_some())
    }

    /// Returns the realm. Each node that may fetch has to run a credential helper itself, so all of them try that.
    async fn try_settings(self: &Arc<Self>, question: SignInQuestion) -> Result<Option<String>, RegistryError> {
        let nodes = self.resolvers()?;
        let mut attempts = vec![self.sign_in_at(&nodes, question.clone())];
        if self.row.credential_helper.is_some() && !nodes.is_empty() {
            attempts = nodes.chunks(1).map(|node| self.sign_in_at(node, question.clone())).collect();
        }
        Ok(try_join_all(attempts).await?.swap_remove(0))
    }

    async fn sign_in_at(
        self: &Arc<Self>,
        nodes: &[NodeRow],
        question: SignInQuestion,
    ) -> Result<Option<String>, UpstreamError> {
        let tried = self.ask(nodes, question, |own, question| async move { question.answer(&own.node).await }).await;
        tried.map(|(_, realm)| realm).map_err(|error| match nodes {
            [node] if self.row.credential_helper.is_some() => {
                UpstreamError::invalid("upstream", format_args!("at the node {}: {error}", node.name))
            }
            _ => UpstreamError::invalid("upstream", error),
        })
    }

    async fn start_comparison(self: &Arc<Self>) -> Result<(), RegistryError> {
        self.ask(&self.resolvers()?, CompareQuestion {}, Self::compare_here).await.map(drop)
    }

    /// The tags that are missing, as far as a short comparison and the last import show them.
    async fn left_behind(self: &Arc<Self>) -> Result<Vec<ImportFailure>, RegistryError> {
        let mut compared = ImportRow::default();
        let comparing = async {
            self.start_comparison().await?;
            while compared.ended_ms.is_none() {
                sleep(POLL_INTERVAL).await;
                let (_, health) = self.ask(&self.resolvers()?, HealthQuestion {}, Self::health_here).await?;
                compared = health.comparison.ok_or(RegistryError::Stopping)?;
            }
            Ok(())
        };
        let is_whole =
            within(FORCED_COMPARISON, comparing).await.is_ok() && compared.progress.omitted == PassOmissions::default();
        let mut missing = BTreeMap::from_iter(compared.progress.failed);
        // The import knows why an image is missing.
        for (image, error) in
            self.read(|view| upstream::import(view, &self.row.prefix))?.unwrap_or_default().progress.failed
        {
            if !is_whole || missing.contains_key(&image) {
                missing.insert(image, error);
            }
        }
        if !is_whole {
            missing.insert(
                CATALOG.to_owned(),
                "not all tags of the old registry were compared, so more may be missing".to_owned(),
            );
        }
        Ok(missing.into_iter().map(|(reference, error)| ImportFailure { reference, error }).collect())
    }

    /// Each node runs its own credential helper.
    async fn trouble_of_fetchers(self: &Arc<Self>) -> Result<Option<UpstreamError>, RegistryError> {
        let nodes = self.resolvers()?;
        let asked: Vec<_> = nodes
            .chunks(1)
            .map(|node| within(HEALTH_WITHIN, self.ask(node, HealthQuestion {}, Self::health_here)))
            .collect();
        let answers = join_all(asked).await;
        Ok(nodes.iter().zip(answers).find_map(|(node, answer)| match answer.ok()?.1.trouble? {
            UpstreamError::Down(cause) => Some(UpstreamError::Down(format!("at the node {}: {cause}", node.name))),
            _ => None,
        }))
    }

    async fn health(self: &Arc<Self>) -> Result<ResolverHealth, RegistryError> {
        let asked = within(HEALTH_WITHIN, self.ask(&self.resolvers()?, HealthQuestion {}, Self::health_here)).await;
        if asked.is_err() {
            // The resolver may have seen the removal earlier than this node.
            let _ = within(HEALTH_WITHIN, self.node.state.reader.linearizable()).await;
        }
        let mut health = asked.map_or_else(
            |error| ResolverHealth { trouble: Some(error.into()), ..ResolverHealth::default() },
            |(_, health)| health,
        );
        if health.trouble.is_none() && self.row.credential_helper.is_some() {
            health.trouble = self.trouble_of_fetchers().await?;
        }
        health.trouble = health.trouble.or(health.following.failure.take().map(UpstreamError::Denied));
        Ok(health)
    }

    async fn report(self: Arc<Self>) -> Result<UpstreamReport, RegistryError> {
        let row = &self.row;
        let health = self.health().await?;
        let progress = self.read(|view| site::progress(view, &row.prefix))?;
        let pass = self.read(|view| upstream::import(view, &row.prefix))?;
        // Commands poll the report of a migration, whose list may be long.
        let from = if row.migrates { Vec::new() } else { self.read(|view| upstream::import_list(view, &row.prefix))? };
        let import_revision = pass.as_ref().map_or(0, |pass| upstream::import_revision(&from, pass.every_ms));
        let now_ms = self.node.state.reader.now_ms();
        let has_counts = self.is_upgraded()?;
        let import = |pass: ImportRow| ImportReport {
            waiting: health.import_wait.filter(|_| pass.ended_ms.is_none()),
            ..import_report(ImportRow { is_last: pass.is_last && has_counts, ..pass }, now_ms)
        };
        Ok(UpstreamReport {
            prefix: row.prefix.as_str().to_owned(),
            revision: Some(row.revision),
            url: row.connection().url(),
            realm: realm_origin(row.realm.as_deref()),
            has_credentials: self.read(|view| sealed(view, &upstream::credential_name(&row.prefix)))?.is_some(),
            credential_helper: row.credential_helper.clone(),
            migrate: row.migrates,
            ca: row.ca.clone(),
            allow_hosts: row.allow_hosts.clone(),
            check_ms: Some(row.check_ms),
            keep_ms: Some(row.keep_ms),
            via: row.via.clone(),
            only: row.only.clone(),
            mirror_of: row.mirror_of.clone(),
            mirror_host: row.mirror_host.clone(),
            follow: row.follow.is_some(),
            tags: row.follow.as_ref().and_then(|follow| follow.tags.clone()).map(String::from),
            bytes_per_second: row.follow.as_ref().and_then(|follow| follow.bytes_per_second),
            platforms: platforms_of(row),
            ignore_never_outside: self.read(|view| ignores_residency(view, row))?,
            restricted: self.read(|view| restricted_prefixes(view, row))?,
            current: health.following.is_current,
            current_as_of: health.following.current_ms.or(progress.current_ms).map(rfc3339),
            delta_saved_bytes: progress.saved_bytes,
            withheld: health.following.withheld,
            without_platform: health.following.without_platform,
            unmatched: health.following.unmatched,
            pending_bytes: health.following.pending_bytes,
            ending: row.is_ending || pass.as_ref().is_some_and(|pass| pass.is_last),
            state: OpenEnum::Known(match health.trouble {
                None => UpstreamState::Ok,
                Some(UpstreamError::RateLimited { .. }) => UpstreamState::RateLimited,
                Some(_) => UpstreamState::Failing,
            }),
            error: health.trouble.map(|error| error.to_string()),
            pulls_left: health.pulls_left,
            last_miss_at: health.last_miss_ms.map(rfc3339),
            import_settings: pass
                .as_ref()
                .map(|pass| ImportRequest { from, every_ms: pass.every_ms })
                .filter(|_| !row.migrates),
            import_revision: (!row.migrates).then_some(import_revision),
            import: pass.map(import),
            last_failure: health.last_failure,
            platforms_wait: health.platforms_wait,
            comparison: health.comparison.map(|pass| import_report(pass, now_ms)),
        })
    }
}

fn import_report(ImportRow { is_last, began_ms, ended_ms, progress, .. }: ImportRow, now_ms: u64) -> ImportReport {
    let total_ms = (now_ms.saturating_sub(began_ms) * 1_000).checked_div(progress.permille);
    let compared = is_last.then_some(TagComparison {
        equal: progress.tags,
        changed_here: progress.conflicts.len() as u64 + progress.omitted.conflicts,
        missing: progress.failed.len() as u64 + progress.omitted.failures,
        without_catalog: progress.omitted.catalog,
    });
    ImportReport {
        state: if ended_ms.is_some() { "done" } else { "running" }.to_owned(),
        percent: progress.permille / 10,
        ends_at: ended_ms.or(total_ms.map(|total_ms| began_ms + total_ms)).map(rfc3339),
        repositories: progress.repositories,
        tags: progress.tags,
        withheld: progress.withheld,
        bytes: progress.bytes,
        failed: progress.failed.into_iter().map(|(reference, error)| ImportFailure { reference, error }).collect(),
        conflicts: progress.conflicts,
        waiting: None,
        compared,
    }
}

fn platforms_of(row: &UpstreamRow) -> Vec<String> {
    row.follow.iter().flat_map(|follow| &follow.platforms).map(ToString::to_string).collect()
}

fn check_import(row: &UpstreamRow, ImportRequest { from, every_ms }: &ImportRequest) -> Result<(), UpstreamError> {
    if from.len() > MAX_LINES || from.iter().any(|line| line.len() > MAX_LINE_BYTES) {
        return Err(UpstreamError::invalid(
            "from",
            format_args!("the limit is {MAX_LINES} lines of {MAX_LINE_BYTES} bytes"),
        ));
    }
    if row.follow.is_some() {
        return Err(UpstreamError::invalid("import", "a site fetches its images itself; widen --only or --tags"));
    }
    if from.is_empty() && !row.migrates {
        return Err(UpstreamError::invalid("from", "a cache imports only listed images; give --from FILE"));
    }
    if every_ms.is_some_and(|ms| ms < 1_000) {
        return Err(UpstreamError::invalid("every_ms", "the minimum is 1 s"));
    }
    from.iter().try_for_each(|line| ImportLine::parse(row, line).map(drop))
}

fn checked_row(prefix: RepoPrefix, wanted: UpstreamSettings) -> Result<UpstreamRow, UpstreamError> {
    let connection = checked_connection(&wanted.url, &wanted.allow_hosts)?;
    check_patterns(&wanted.only)?;

    let time = |field, value: Option<u64>, default| {
        Some(value.unwrap_or(default))
            .filter(|ms| (1..=3_650 * DAY_MS).contains(ms))
            .ok_or_else(|| UpstreamError::invalid(field, "expected 1 ms to 10 years"))
    };
    let row = UpstreamRow {
        prefix,
        follow: checked_following(&wanted)?,
        origin: connection.origin,
        namespace: connection.namespace,
        allow_hosts: connection.allow_hosts,
        check_ms: time("check_ms", wanted.check_ms, 300_000)?,
        keep_ms: time("keep_ms", wanted.keep_ms, 30 * DAY_MS)?,
        migrates: wanted.migrate,
        ca: wanted.ca,
        credential_helper: wanted.credential_helper,
        via: wanted.via,
        only: wanted.only,
        mirror_of: wanted.mirror_of,
        mirror_host: wanted.mirror_host,
        ..UpstreamRow::default()
    };
    check_size(&row)?;
    Ok(row)
}
