//! Finds the images for which this node has work.

use super::plan::plan;
use super::queue::{QUEUE_IMAGES, ScanPriority, ScanQueue};
use super::setup::ScanningNode;
use crate::context::ScanContext;
use crate::image::{is_sbom, platforms};
use portolan_meta::events::{self, EventType, FeedRange};
use portolan_meta::family::Family;
use portolan_meta::id::NodeId;
use portolan_meta::manifest_tree::manifests_after;
use portolan_meta::query;
use portolan_meta::row::ManifestPlace;
use portolan_meta::scan::{self, REQUEST, ScanTarget};
use portolan_meta::view::{View, ViewError};
use portolan_registry_base::error::RegistryError;
use portolan_registry_base::tasks::unless_leaderless;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::timeout;

const PAGE: usize = 256;
const REQUESTS: usize = 4_096;
const WALK_INTERVAL_MS: u64 = 3_600_000;
/// Bounds how often a busy log causes reads.
const MIN_PAUSE: Duration = Duration::from_millis(100);
const MAX_PAUSE: Duration = Duration::from_secs(5);

pub(super) struct QueueFeeder {
    node: Arc<ScanningNode>,
    queue: Arc<ScanQueue>,
    cursors: Mutex<Option<FeederCursors>>,
}

struct FeederCursors {
    /// A change of its work begins another walk.
    context: ScanContext,
    /// The last event that was read.
    event: u64,
    /// During a walk: the last manifest that was read.
    walk: Option<Option<ManifestPlace>>,
    walked_ms: u64,
}

impl QueueFeeder {
    pub(super) fn new(node: &Arc<ScanningNode>, queue: &Arc<ScanQueue>) -> Self {
        Self { node: Arc::clone(node), queue: Arc::clone(queue), cursors: Mutex::default() }
    }

    pub(super) async fn step(self: Arc<Self>) -> Result<Duration, RegistryError> {
        let mut applied = self.node.setup.layers.consensus.applied();
        applied.mark_unchanged();
        let (mut cursors, own) = (self.cursors.lock().await, Arc::clone(&self));
        // After an error, a new walk replaces the lost cursors.
        let before = cursors.take();
        let has_more;
        (*cursors, has_more) =
            unless_leaderless(self.node.read(move |view, now_ms| own.feed(view, before, now_ms)).await)?;
        if !has_more {
            // Both outcomes mean the same.
            let _ = timeout(MAX_PAUSE, applied.changed()).await;
        }
        Ok(if has_more { Duration::ZERO } else { MIN_PAUSE })
    }

    /// Returns the new cursors, and whether there is more to read now.
    fn feed(
        &self,
        view: &dyn View,
        before: Option<FeederCursors>,
        now_ms: u64,
    ) -> Result<(Option<FeederCursors>, bool), ViewError> {
        if scan::settings(view)?.is_none() {
            self.queue.clear();
            return Ok((None, false));
        }
        let (context, feed) = (ScanContext::read(view)?, events::range(view)?);
        let mut cursors = FeederCursors::resume(before, context, &feed, now_ms);
        let mut pushed = if self.queue.len() < 2 * QUEUE_IMAGES { cursors.next_events(view)? } else { Vec::new() };
        let requests = query::list(view, Family::Sys, REQUEST, None, REQUESTS, |_, target: ScanTarget| Some(target))?;
        pushed.extend(requests.into_iter().filter(|target| !self.queue.has(&target.image)));
        let walked = if self.queue.len() < QUEUE_IMAGES { cursors.next_manifests(view)? } else { Vec::new() };
        let owner: (&ScanContext, NodeId) = (&cursors.context, self.node.id);
        for (targets, priority) in [(pushed, ScanPriority::Pushed), (walked, ScanPriority::Walked)] {
            for target in targets {
                if plan(view, owner, &target, now_ms)?.is_some() {
                    self.queue.add(target, priority, Duration::ZERO);
                }
            }
        }
        let has_more = (cursors.walk.is_some() || cursors.event < feed.last.number) && self.queue.len() < QUEUE_IMAGES;
        Ok((Some(cursors), has_more))
    }
}

impl FeederCursors {
    /// Continues with the last cursors, or begins a walk, which also makes up for events that the feed has lost.
    fn resume(before: Option<Self>, context: ScanContext, feed: &FeedRange, now_ms: u64) -> Self {
        let event = before.as_ref().map_or(feed.last.number, |before| before.event.max(feed.removed.number));
        let is_valid = |known: &Self| {
            known.context.has_same_work(&context)
                && known.event == event
                && (known.walk.is_some() || known.walked_ms + WALK_INTERVAL_MS > now_ms)
        };
        before.filter(is_valid).unwrap_or(Self { context, event, walk: Some(None), walked_ms: now_ms })
    }

    fn next_events(&mut self, view: &dyn View) -> Result<Vec<ScanTarget>, ViewError> {
        let mut found = Vec::new();
        for event in events::after(view, self.event, PAGE)? {
            self.event = event.id.number;
            let digest = match event.kind {
                EventType::ImagePushed | EventType::ManifestPushed | EventType::ArtifactAttached => event.digest,
                // It may be the SBOM.
                EventType::ManifestDeleted => event.subject,
                _ => None,
            };
            if let Some((name, digest)) = event.repo.zip(digest)
                && let Some(repo) = query::repo(view, &name)?
            {
                found.extend(targets(view, &ManifestPlace { repo: repo.id, digest })?);
            }
        }
        Ok(found)
    }

    fn next_manifests(&mut self, view: &dyn View) -> Result<Vec<ScanTarget>, ViewError> {
        let page = self.walk.map(|after| manifests_after(view, after.as_ref(), PAGE)).transpose()?.unwrap_or_default();
        self.walk = page.get(PAGE - 1).map(|(last, _)| Some(*last));
        let mut found = Vec::new();
        for (place, _) in page.iter().filter(|(_, row)| !is_sbom(row)) {
            // The walk reaches the platforms of an index by themselves.
            found.extend(targets(view, place)?.filter(|target| target.image == place.digest));
        }
        Ok(found)
    }
}

fn targets(view: &dyn View, image: &ManifestPlace) -> Result<impl Iterator<Item = ScanTarget> + use<>, ViewError> {
    Ok(platforms(view, image, None)?.into_iter().filter_map(|(_, content)| content.target()))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{FeedRange, FeederCursors, ScanContext};
    use portolan_meta::id::{NodeId, StoreId};
    use portolan_meta::memory::MemoryState;
    use portolan_meta::placement::Topology;
    use portolan_meta::row::StoreRow;
    use portolan_oci::Digest;

    fn context() -> ScanContext {
        ScanContext::read(&MemoryState::new()).unwrap()
    }

    fn finished() -> FeederCursors {
        FeederCursors { context: context(), event: 0, walk: None, walked_ms: 0 }
    }

    #[test]
    fn lost_events_cause_one_walk_even_if_the_feed_is_empty() {
        let mut feed = FeedRange::default();
        (feed.removed.number, feed.last.number) = (5, 5);
        let mut cursors = FeederCursors::resume(Some(finished()), context(), &feed, 0);
        assert!(cursors.walk.take().is_some());
        assert!(FeederCursors::resume(Some(cursors), context(), &feed, 0).walk.is_none());
    }

    #[test]
    fn a_new_database_begins_a_walk_and_a_changed_store_does_not() {
        let walks = |context| FeederCursors::resume(Some(finished()), context, &FeedRange::default(), 0).walk.is_some();
        assert!(walks(ScanContext { database: Some(Digest::sha256_of(b"new")), ..context() }));
        let topology = Topology::new(Vec::new(), vec![(StoreId(1), StoreRow::Disk { node: NodeId(1), weight: 1 })]);
        assert!(!walks(ScanContext { topology, ..context() }));
    }
}
