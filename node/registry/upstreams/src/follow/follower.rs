//! Merges inventories into the wanted state, carries that out, and reports the result.

use super::images::WantedTag;
use super::link::{HubLink, HubNews, backoff, identity};
use super::plan;
use super::releases::{MAX_RETRY_PAUSE, ReleaseQueue};
use super::writer::{FollowWriter, failure_of};
use crate::questions::FollowStatus;
use crate::upstream::Upstream;
use portolan_meta::deletion::all_repos_below;
use portolan_meta::outcome::{DeletionRefusal, Outcome, Refusal};
use portolan_meta::site::{self, FollowChange, FollowProgress, SiteCursor};
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, RepoName};
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::inventory::{
    ERROR_CHARS, Inventory, InventoryQuarantine, InventoryRepository, InventoryTag, MAX_LACKING, SiteProgressReport,
};
use portolan_registry_base::state::refused;
use portolan_units::text::printable;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep};

const TICK: Duration = Duration::from_millis(500);
/// Interval at which an idle site records that it is current.
const RECORD_INTERVAL_MS: u64 = 10 * 60_000;

/// Follows the hub until another follower replaces this one. Does nothing for other upstreams.
pub(crate) async fn run(upstream: Arc<Upstream>) -> Result<(), RegistryError> {
    if upstream.row.follow.is_none() {
        return Ok(());
    }
    let writer = FollowWriter::begin(Arc::clone(&upstream)).await?;
    let progress = upstream.read(|view| site::progress(view, &upstream.row.prefix))?;
    let report = watch::Sender::new(SiteProgressReport {
        cluster: upstream.node.layers.consensus.cluster_id().to_owned(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        done: progress.done,
        ..SiteProgressReport::default()
    });
    let (link, (sender, news)) = (HubLink::new(writer.clone(), report.subscribe(), &progress), mpsc::channel(1));
    let status = FollowStatus { current_ms: progress.current_ms, ..FollowStatus::default() };
    *upstream.following.lock() = status.clone();
    let follower = Follower { writer, report, progress, status, heard: None, work: OpenWork::default() };
    let result = tokio::select! {
        result = Box::pin(link.run(sender)) => result,
        result = Box::pin(follower.run(news)) => result,
    };
    *upstream.following.lock() = FollowStatus::default();
    result
}

/// A listed repository whose purges or deletions are not done.
#[derive(Default)]
struct OpenRepository {
    tags: Arc<[InventoryTag]>,
    /// `None` once they are carried out.
    purged: Option<BTreeSet<Digest>>,
    /// Whether only deletions are left that a hold forbids, or attachments that a quarantine withholds.
    is_held: bool,
}

#[derive(Default)]
struct OpenWork {
    quarantines: Option<Vec<InventoryQuarantine>>,
    repositories: BTreeMap<RepoName, OpenRepository>,
    releases: ReleaseQueue,
    /// A repository of the hub that can have no name here.
    unnamed: Option<RepoName>,
    /// The error of a quarantine or a purge.
    refusal: Option<String>,
    /// When those and held deletions are tried again.
    retry_at: Option<Instant>,
}

#[derive(Clone, Copy)]
struct LastInventory {
    cursor: SiteCursor,
    at_ms: u64,
}

struct Follower {
    writer: FollowWriter,
    report: watch::Sender<SiteProgressReport>,
    /// As it is committed.
    progress: FollowProgress,
    status: FollowStatus,
    heard: Option<LastInventory>,
    work: OpenWork,
}

impl Follower {
    async fn run(mut self, mut news: mpsc::Receiver<HubNews>) -> Result<(), RegistryError> {
        while self.writer.is_current()? {
            if self.has_lost_blobs() {
                // The next follower compares everything.
                return self.record(FollowProgress { done: None, ..self.progress.clone() }).await;
            }
            tokio::select! {
                biased;
                Some(news) = news.recv() => match news {
                    Ok(inventory) => self.merge(inventory).await?,
                    Err(cause) => self.status.outage = Some(cause),
                },
                Some(ended) = self.work.releases.next_ended() => self.work.releases.finish(&self.writer, ended).await?,
                () = sleep(TICK) => {}
            }
            let is_retry = self.work.retry_at.is_none_or(|at| at <= Instant::now());
            if is_retry {
                self.work.retry_at = Some(Instant::now() + backoff(u32::MAX, MAX_RETRY_PAUSE));
                self.obey_orders().await?;
            }
            if self.status.outage.is_none() {
                self.work.releases.schedule(&self.writer.upstream);
                self.delete(is_retry, &news).await?;
            }
            self.publish().await?;
        }
        Ok(())
    }

    /// Whether further blobs have lost their last copy since the previous call.
    fn has_lost_blobs(&self) -> bool {
        let upstream = &self.writer.upstream;
        let lost = upstream.node.layers.replication.unreadable_blobs().damaged;
        std::mem::replace(&mut *upstream.lost_blobs.lock(), lost) < lost
    }

    async fn merge(&mut self, inventory: Inventory) -> Result<(), RegistryError> {
        let upstream = Arc::clone(&self.writer.upstream);
        let done = self.progress.done.filter(|_| !inventory.complete);
        self.record(FollowProgress { hub: Some(identity(&inventory)), done, ..self.progress.clone() }).await?;
        self.heard = Some(LastInventory { cursor: inventory.cursor, at_ms: upstream.node.state.reader.now_ms() });
        if inventory.complete {
            self.work = OpenWork::default();
        }
        if self.status.outage.take().is_some() || inventory.quarantines.is_some() {
            self.work.releases.restart();
        }
        let has_quarantines = inventory.quarantines.is_some();
        self.work.quarantines = inventory.quarantines.or(self.work.quarantines.take());
        let mut listed = upstream.read(|view| self.list(view, inventory.repositories, inventory.complete))?;
        // The end of a quarantine lists no repository, but one that is still open may lack the attachment.
        if has_quarantines {
            listed.extend(self.work.repositories.iter().map(|(name, open)| (name.clone(), Arc::clone(&open.tags))));
        }
        self.obey_orders().await?;
        let compare = move || {
            let compared =
                listed.into_iter().map(|(repo, tags)| Ok((repo.clone(), plan::wanted_tags(&upstream, &repo, &tags)?)));
            compared.collect::<Result<_, RegistryError>>()
        };
        self.work.releases.replace(self.writer.upstream.node.state.long_reads.run(compare).await??);
        Ok(())
    }

    /// Opens the repositories of an inventory, and returns their tags.
    fn list(
        &mut self,
        view: &dyn View,
        repositories: Vec<InventoryRepository>,
        is_complete: bool,
    ) -> Result<BTreeMap<RepoName, Arc<[InventoryTag]>>, ViewError> {
        let (upstream, mut listed) = (&self.writer.upstream, BTreeMap::new());
        for entry in all_repos_below(view, &upstream.row.prefix, None).take_while(|_| is_complete) {
            let (name, _) = entry?;
            if upstream.covers(view, &name)? {
                self.work.repositories.insert(name, OpenRepository::default());
            }
        }
        for InventoryRepository { name, tags, purged } in repositories {
            match upstream.row.local_name(name.as_str()).and_then(|local| local.parse::<RepoName>().ok()) {
                Some(local) if upstream.owns(view, &local)? => {
                    let open = OpenRepository { tags: tags.into(), purged: Some(purged), is_held: false };
                    listed.insert(local.clone(), Arc::clone(&open.tags));
                    self.work.repositories.insert(local, open);
                }
                _ if tags.is_empty() => drop(self.work.unnamed.take_if(|unnamed| *unnamed == name)),
                _ => self.work.unnamed = Some(name),
            }
        }
        Ok(listed)
    }

    async fn obey_orders(&mut self) -> Result<(), RegistryError> {
        let (work, mut refusal) = (&mut self.work, None);
        if let Some(listed) = &work.quarantines {
            match failure_of(self.writer.set_quarantines(listed).await)? {
                Some(error) => refusal = Some(format!("cannot take over a quarantine: {error}")),
                None => work.quarantines = None,
            }
        }
        for (name, repo) in &mut work.repositories {
            let Some(purged) = &repo.purged else { continue };
            match failure_of(Box::pin(self.writer.set_purges(name, purged)).await)? {
                Some(error) => refusal = Some(format!("cannot purge an image of {name}: {error}")),
                None => repo.purged = None,
            }
        }
        work.refusal = refusal;
        Ok(())
    }

    /// A repository keeps its old tags until its new ones have arrived, because the link may fail before that.
    async fn delete(&mut self, is_retry: bool, news: &mpsc::Receiver<HubNews>) -> Result<(), RegistryError> {
        let (arriving, mut finished) = (self.work.releases.arriving(), Vec::new());
        'repositories: for (name, repo) in &mut self.work.repositories {
            if arriving.contains(name) || (repo.is_held || repo.purged.is_some()) && !is_retry {
                continue;
            }
            let (upstream, local, tags) = (Arc::clone(&self.writer.upstream), name.clone(), Arc::clone(&repo.tags));
            let compare = move || {
                upstream.read(|view| {
                    Ok((
                        plan::deletions(view, &upstream, &local, &tags)?,
                        plan::withholds_attachment(view, &local, &tags)?,
                    ))
                })
            };
            let (deletions, is_withheld) = self.writer.upstream.node.state.long_reads.run(compare).await??;
            repo.is_held = is_withheld;
            for change in deletions {
                match self.writer.propose(change).await? {
                    Outcome::Refused(Refusal::UnknownTag | Refusal::UnknownManifest) => {}
                    Outcome::Refused(Refusal::Deletion(DeletionRefusal::Held { .. }) | Refusal::ListedByIndex(_))
                    | Outcome::MoreToDo => repo.is_held = true,
                    Outcome::Refused(refusal) => return Err(refused(refusal)),
                    // A quarantine also overtakes thousands of deletions.
                    _ if !news.is_empty() => {
                        repo.is_held = false;
                        break 'repositories;
                    }
                    _ => {}
                }
            }
            finished.extend((!repo.is_held && repo.purged.is_none()).then(|| name.clone()));
        }
        for name in &finished {
            self.work.repositories.remove(name);
        }
        Ok(())
    }

    async fn publish(&mut self) -> Result<(), RegistryError> {
        if let Some(heard) = self.heard {
            self.assess(heard).await?;
        }
        *self.writer.upstream.following.lock() = self.status.clone();
        let report = self.next_report();
        self.report.send_if_modified(|old| {
            // Each inventory ends a request anyway, so the beginning of a download needs no further one.
            let is_news = old.error != report.error
                || !report.busy && *old != report
                || old.lacking.iter().any(|tag| !report.lacking.contains(tag));
            *old = report;
            is_news
        });
        Ok(())
    }

    async fn assess(&mut self, heard: LastInventory) -> Result<(), RegistryError> {
        let (work, status, mut next) = (&self.work, &mut self.status, self.progress.clone());
        let unnamed = work.unnamed.as_ref().map(|name| {
            format!("{name} would have an invalid name here, or one of another upstream; exclude it with --only")
        });
        status.failure = work.refusal.clone().or(unnamed).or(work.releases.error().cloned());
        status.pending_bytes = Some(work.releases.pending_bytes(&self.writer.upstream));
        status.withheld = work.releases.withheld().take(MAX_LACKING).map(WantedTag::name).collect();
        status.is_current = work.is_idle() && status.outage.is_none();
        if work.is_idle() {
            status.current_ms = Some(heard.at_ms);
            if work.repositories.is_empty() && work.releases.tags().next().is_none() {
                next.done = Some(heard.cursor);
            }
        }
        next.saved_bytes += std::mem::take(&mut *self.writer.upstream.saved_bytes.lock());
        let is_old = next.current_ms.map(|recorded_ms| recorded_ms + RECORD_INTERVAL_MS) < status.current_ms;
        if next != self.progress || is_old || status.outage.is_some() {
            next.current_ms = status.current_ms;
        }
        self.record(next).await
    }

    fn next_report(&self) -> SiteProgressReport {
        let (work, row) = (&self.work, &self.writer.upstream.row);
        let tags = work.releases.tags().take(MAX_LACKING + 1);
        let lacking: Vec<String> =
            tags.filter_map(|tag| Some(format!("{}:{}", row.remote_name(&tag.repo)?, tag.listed.tag))).collect();
        let described = self.heard.filter(|_| lacking.len() <= MAX_LACKING && work.unnamed.is_none());
        SiteProgressReport {
            done: described.map(|heard| heard.cursor).or(self.progress.done),
            lacking: described.map_or(Vec::new(), |_| lacking),
            busy: !work.is_idle(),
            delta_saved_bytes: self.progress.saved_bytes,
            error: self.status.failure.as_ref().map(|error| format!("{:.ERROR_CHARS$}", printable(error))),
            ..self.report.borrow().clone()
        }
    }

    async fn record(&mut self, progress: FollowProgress) -> Result<(), RegistryError> {
        if progress != self.progress {
            self.writer.commit(FollowChange::Record(progress.clone())).await?;
            self.progress = progress;
        }
        Ok(())
    }
}

impl OpenWork {
    /// Whether the site has all that the hub offers. Holds and quarantines may leave differences.
    fn is_idle(&self) -> bool {
        self.refusal.is_none()
            && self.unnamed.is_none()
            && !self.releases.is_busy()
            && self.repositories.values().all(|repo| repo.is_held)
    }
}
