//! Counts the pulls, pushes and bytes of the clients of this node.
//!
//! A request only increments numbers in the shard of its thread. Every few seconds the node collects the shards, reads
//! the state to decide which requests were pulls, and keeps the counts until the cluster has confirmed them.

use super::shards::ThreadMaps;
use parking_lot::Mutex;
use portolan_meta::deletion::{active_parents, attached_tag, stored_manifest};
use portolan_meta::level::{STATS, level};
use portolan_meta::query;
use portolan_meta::row::{ChildKind, ManifestPlace};
use portolan_meta::scan::DAY_MS;
use portolan_meta::stats::{self, CountBatch, CountsKey, STATS_PER_COMMAND, UseCounts};
use portolan_meta::view::{View, ViewError};
use portolan_oci::{Digest, RepoName, Tag};
use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicBool, Ordering};

/// Maximum number of different targets in a shard between two collections.
const MAX_TARGETS: usize = 50_000;
/// Number of unreported counts from which on new ones lose their tag. From twice as many on, they are dropped.
const MAX_UNREPORTED: usize = 100_000;

/// A successful request for a manifest.
#[derive(Clone, Copy, Debug)]
pub enum ManifestRequest {
    Get { bytes: u64 },
    Head,
    Put,
}

/// A repository, the manifest unless the request is for a blob, and the tag if the request names one.
type RequestTarget = (RepoName, Option<Digest>, Option<Tag>);
/// For each manifest: its tags with the number of `HEAD` requests that no `GET` by digest has followed yet.
type ResolvedTags = HashMap<(RepoName, Digest), Vec<(Tag, u64)>>;

#[derive(Clone, Copy, Default)]
struct RequestTally {
    gets: u64,
    heads: u64,
    puts: u64,
    bytes: u64,
}

/// The counts of this node that the cluster has not confirmed yet.
#[derive(Default)]
pub struct UseCounter {
    shards: ThreadMaps<RequestTarget, RequestTally>,
    has_dropped: AtomicBool,
    /// Requests never take this lock.
    unreported: Mutex<UnreportedCounts>,
}

#[derive(Default)]
struct UnreportedCounts {
    /// Of the last collection and the one before it, because a collection may separate a `HEAD` from its `GET`.
    resolved: [ResolvedTags; 2],
    counts: BTreeMap<CountsKey, UseCounts>,
    has_dropped: bool,
    /// The batch whose outcome is unknown.
    sent: Option<CountBatch>,
    batches: u64,
}

impl UseCounter {
    /// Counts a request for a manifest. `tag`: the one in the request.
    pub fn count_manifest(&self, repo: &RepoName, digest: &Digest, tag: Option<&Tag>, request: ManifestRequest) {
        self.count((repo.clone(), Some(*digest), tag.cloned()), |tally| match request {
            ManifestRequest::Get { bytes } => (tally.gets, tally.bytes) = (tally.gets + 1, tally.bytes + bytes),
            ManifestRequest::Head => tally.heads += 1,
            ManifestRequest::Put => tally.puts += 1,
        });
    }

    /// Counts the sent bytes of a blob.
    pub fn count_blob(&self, repo: &RepoName, bytes: u64) {
        self.count((repo.clone(), None, None), |tally| tally.bytes += bytes);
    }

    fn count(&self, target: RequestTarget, change: impl FnOnce(&mut RequestTally)) {
        let mut shard = self.shards.lock();
        if shard.len() < MAX_TARGETS || shard.contains_key(&target) {
            change(shard.entry(target).or_default());
        } else {
            self.has_dropped.store(true, Ordering::Relaxed);
        }
    }

    /// Turns the requests since the last call into counts of the current day. Blocks.
    pub(super) fn collect(&self, view: &dyn View, now_ms: u64) -> Result<(), ViewError> {
        let requests = self.take_requests();
        if level(view)? < STATS {
            return Ok(());
        }
        let mut unreported = self.unreported.lock();
        unreported.resolved = [ResolvedTags::new(), std::mem::take(&mut unreported.resolved[0])];
        for (target, tally) in requests.iter().filter(|(_, tally)| tally.heads > 0) {
            if let (repo, Some(digest), Some(tag)) = target.clone() {
                unreported.resolved[0].entry((repo, digest)).or_default().push((tag, tally.heads));
            }
        }
        for (target, tally) in requests.into_iter().filter(|(_, tally)| tally.gets + tally.puts + tally.bytes > 0) {
            unreported.classify(view, now_ms / DAY_MS, target, tally)?;
        }
        if std::mem::take(&mut unreported.has_dropped) | self.has_dropped.swap(false, Ordering::Relaxed) {
            tracing::warn!("this node has too many unreported usage counts; it did not count some requests");
        }
        Ok(())
    }

    fn take_requests(&self) -> BTreeMap<RequestTarget, RequestTally> {
        let mut requests = BTreeMap::<_, RequestTally>::new();
        // All shards together: otherwise a `GET` could be collected before its `HEAD`.
        for (target, tally) in self.shards.take().into_iter().flatten() {
            let total = requests.entry(target).or_default();
            total.gets += tally.gets;
            total.heads += tally.heads;
            total.puts += tally.puts;
            total.bytes += tally.bytes;
        }
        requests
    }

    /// The number of batches that the collected counts need.
    pub(super) fn pending_batches(&self) -> usize {
        let unreported = self.unreported.lock();
        unreported.counts.len().div_ceil(STATS_PER_COMMAND) + usize::from(unreported.sent.is_some())
    }

    /// The batch to report. It stays the same until [`Self::confirm_batch`].
    pub(super) fn batch(&self, incarnation: u64) -> Option<CountBatch> {
        let mut unreported = self.unreported.lock();
        if unreported.sent.is_none() && !unreported.counts.is_empty() {
            unreported.batches += 1;
            let counts = std::iter::from_fn(|| unreported.counts.pop_first()).take(STATS_PER_COMMAND).collect();
            unreported.sent = Some(CountBatch { id: (incarnation, unreported.batches), counts });
        }
        unreported.sent.clone()
    }

    pub(super) fn confirm_batch(&self) {
        self.unreported.lock().sent = None;
    }
}

impl UnreportedCounts {
    fn classify(
        &mut self,
        view: &dyn View,
        day: u64,
        (name, digest, tag): RequestTarget,
        RequestTally { mut gets, puts, bytes, .. }: RequestTally,
    ) -> Result<(), ViewError> {
        let Some(repo) = query::repo(view, &name)?.map(|row| row.id) else { return Ok(()) };
        let digest = match digest {
            Some(digest) if !is_attached(view, &ManifestPlace { repo, digest }, tag.as_ref())? => digest,
            _ => {
                self.add((day, repo, None), [0, 0, bytes]);
                return Ok(());
            }
        };
        if tag.is_none() {
            // Docker and containerd resolve a tag with `HEAD`, and then pull by digest.
            for (tag, pulls) in self.take_resolved(&(name, digest), gets) {
                self.add((day, repo, Some(tag)), [pulls, 0, 0]);
                gets -= pulls;
            }
            // The index of a platform has counted already, perhaps at another node.
            if gets > 0 && !active_parents(view, ChildKind::Manifest, &digest, repo, 1)?.is_empty() {
                gets = 0;
            }
        }
        self.add((day, repo, tag), [gets, puts, bytes]);
        Ok(())
    }

    /// Takes up to `gets` of the `HEAD` requests for the tags of an image.
    fn take_resolved(&mut self, image: &(RepoName, Digest), mut gets: u64) -> Vec<(Tag, u64)> {
        let mut taken = Vec::new();
        for (tag, heads) in self.resolved.iter_mut().filter_map(|resolved| resolved.get_mut(image)).flatten() {
            let pulls = gets.min(*heads);
            if pulls > 0 {
                (gets, *heads) = (gets - pulls, *heads - pulls);
                taken.push((tag.clone(), pulls));
            }
        }
        taken
    }

    fn add(&mut self, mut key: CountsKey, counts: UseCounts) {
        if self.counts.len() >= MAX_UNREPORTED && !self.counts.contains_key(&key) {
            key.2 = None;
        }
        if self.counts.len() >= 2 * MAX_UNREPORTED && !self.counts.contains_key(&key) {
            self.has_dropped = true;
        } else if counts != [0; 3] {
            stats::add(self.counts.entry(key).or_default(), &counts);
        }
    }
}

/// Whether a manifest belongs to another image, as a signature or an SBOM does.
fn is_attached(view: &dyn View, place: &ManifestPlace, tag: Option<&Tag>) -> Result<bool, ViewError> {
    let tag = match tag {
        Some(tag) => Some(tag.clone()),
        None => query::tags_of(view, place.repo, &place.digest, 1)?.pop().map(|(tag, _)| tag),
    };
    Ok(tag.as_ref().and_then(attached_tag).is_some()
        || stored_manifest(view, place)?.is_some_and(|(_, row)| row.subject.is_some()))
}

#[cfg(test)]
mod tests;
