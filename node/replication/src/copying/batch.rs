//! Fetches many small blobs together: reads them in one stream from each node, verifies them in memory, and makes them
//! durable together. One by one, each would cost a round trip and three syncs.
//!
//! If a batch does not deliver a blob, a separate transfer follows. A pull may also begin one meanwhile. That is cheap,
//! because the blobs are small, and only one of the two files is recorded ([`crate::disk::confirm`] removes the other).

mod disk;

use crate::disk::adopt::adopt;
use crate::disk::confirm::{FinishedFile, LocationCommitter};
use crate::disk::parts::blocking;
use crate::disk::unrecorded_files::UnrecordedFiles;
use crate::fetch::Fetches;
use crate::holders::{BlobAvailability, Holders, SourceCandidate};
use crate::outcome::TransferOutcome;
use crate::sources::source::SourceClient;
use crate::telemetry::{self, ReadPurpose};
use bytes::Bytes;
use disk::BatchWriter;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use portolan_meta::id::NodeId;
use portolan_oci::Digest;
use portolan_peer::{MAX_BATCH_BLOBS, PeerError};
use portolan_store::{Blobs, StoredFile, WholeBlob};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tracing::{debug, error, warn};

/// Number of nodes that are asked for a blob before a separate transfer follows.
const ROUNDS: usize = 2;
/// Number of nodes that are notified of wrong content at the same time.
const ACCUSATIONS: usize = 8;

/// Maximum wait for a relay that delivers nothing.
const MAX_RELAY_WAIT: Duration = Duration::from_secs(5);
/// Pause before a relay is asked again: at first, and at most.
const RETRY_PAUSE: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(1));
/// Number of pending blobs from which on expired entries are removed.
const AWAITED_BLOBS: usize = 100_000;

/// Fetches batches of small blobs.
pub(crate) struct BatchFetcher {
    blobs: Arc<Blobs>,
    unrecorded: Arc<UnrecordedFiles>,
    holders: Arc<Holders>,
    sources: Arc<SourceClient>,
    fetches: Arc<Fetches>,
    confirm: Arc<LocationCommitter>,
    disk: BatchWriter,
    claimed: Mutex<HashSet<Digest>>,
    relay_waits: Mutex<RelayWaits>,
}

/// The waits for relays. A wait continues while the relay delivers anything.
#[derive(Default)]
struct RelayWaits {
    /// When the wait for each blob began.
    since: HashMap<Digest, Instant>,
    /// When each node last delivered a requested blob.
    delivered: HashMap<NodeId, Instant>,
}

impl RelayWaits {
    /// Returns the pause before a node without the blob is asked again; `None` if the wait was long enough.
    fn wait(&mut self, digest: Digest, node: NodeId, now: Instant) -> Option<Duration> {
        if self.since.len() >= AWAITED_BLOBS {
            self.since.retain(|_, since| *since + MAX_RELAY_WAIT > now);
        }
        let since = *self.since.entry(digest).or_insert(now);
        let last = self.delivered.get(&node).map_or(since, |delivered| since.max(*delivered));
        if now.saturating_duration_since(last) > MAX_RELAY_WAIT {
            self.since.remove(&digest);
            return None;
        }
        Some(now.saturating_duration_since(since).clamp(RETRY_PAUSE.0, RETRY_PAUSE.1))
    }

    fn delivered(&mut self, digest: &Digest, node: NodeId, now: Instant) {
        self.since.remove(digest);
        self.delivered.insert(node, now);
    }
}

/// A blob of a batch.
struct BatchItem {
    digest: Digest,
    known: BlobAvailability,
    outcome: Option<TransferOutcome>,
}

/// The blobs that are reserved for this batch, until this is dropped.
struct BatchClaim<'a> {
    claimed: &'a Mutex<HashSet<Digest>>,
    digests: Vec<Digest>,
}

impl Drop for BatchClaim<'_> {
    fn drop(&mut self) {
        let mut claimed = self.claimed.lock();
        for digest in &self.digests {
            claimed.remove(digest);
        }
    }
}

impl BatchFetcher {
    pub(crate) fn new(
        blobs: Arc<Blobs>,
        unrecorded: &Arc<UnrecordedFiles>,
        holders: &Arc<Holders>,
        sources: Arc<SourceClient>,
        fetches: &Arc<Fetches>,
        confirm: &Arc<LocationCommitter>,
    ) -> Arc<Self> {
        Arc::new(Self {
            disk: BatchWriter::new(Arc::clone(&blobs)),
            blobs,
            unrecorded: Arc::clone(unrecorded),
            holders: Arc::clone(holders),
            sources,
            fetches: Arc::clone(fetches),
            confirm: Arc::clone(confirm),
            claimed: Mutex::default(),
            relay_waits: Mutex::default(),
        })
    }

    /// Fetches small blobs of at most [`portolan_peer::MAX_BATCH_BLOB_BYTES`] each, and returns the outcome for each.
    /// They stay in memory until they are durable. Several batches may run at the same time, so that the link is busy
    /// while one of them waits for a round trip or for the disk.
    pub(crate) async fn fetch(
        self: &Arc<Self>,
        mut wanted: Vec<Digest>,
        purpose: ReadPurpose,
    ) -> Vec<(Digest, TransferOutcome)> {
        // Both nodes read the rows faster in the order of their keys.
        wanted.sort_unstable();
        let mut done = Vec::with_capacity(wanted.len());
        let (claim, others) = self.claim(wanted);
        done.extend(others.into_iter().map(|digest| (digest, TransferOutcome::Redundant)));
        let mut items = Vec::with_capacity(claim.digests.len());
        for (digest, known) in self.lookup(claim.digests.clone()).await {
            match known {
                // A separate transfer follows, which uses the cache or the bucket.
                Ok(known) if known.has_object() || self.fetches.cache().contains(&digest) => {
                    done.push((digest, TransferOutcome::Lost { asked: 0 }));
                }
                Ok(known) => items.push(BatchItem { digest, known, outcome: None }),
                Err(outcome) => done.push((digest, outcome)),
            }
        }
        self.adopt(&mut items).await;
        for round in 0..ROUNDS {
            for (index, outcome) in self.round(groups_of(&items, round), &items, purpose).await {
                items[index].outcome = outcome;
            }
        }
        let lost = |item: &BatchItem| {
            let asked = item.known.candidates.iter().take(ROUNDS).map(|candidate| candidate.node);
            TransferOutcome::Lost { asked: asked.collect::<HashSet<_>>().len() }
        };
        done.extend(items.into_iter().map(|item| (item.digest, item.outcome.unwrap_or_else(|| lost(&item)))));
        done
    }

    /// Reserves the blobs that no other task fetches, and returns the others as well.
    fn claim(&self, wanted: Vec<Digest>) -> (BatchClaim<'_>, Vec<Digest>) {
        let separate_transfers = self.separate_transfers();
        let mut claimed = self.claimed.lock();
        let (digests, others) = wanted.into_iter().partition(|digest| {
            let is_free = !separate_transfers.contains(digest) && self.confirm.file(digest).is_none();
            is_free && claimed.insert(*digest)
        });
        (BatchClaim { claimed: &self.claimed, digests }, others)
    }

    /// Returns the blobs with a separate transfer.
    fn separate_transfers(&self) -> HashSet<Digest> {
        self.fetches.status().into_iter().map(|fetch| fetch.digest).collect()
    }

    async fn lookup(&self, digests: Vec<Digest>) -> Vec<(Digest, Result<BlobAvailability, TransferOutcome>)> {
        let holders = Arc::clone(&self.holders);
        let read = move || {
            let known: Vec<Result<BlobAvailability, TransferOutcome>> = match holders.of_many(&digests) {
                Ok(known) => known.into_iter().map(|known| known.ok_or(TransferOutcome::Gone)).collect(),
                Err(error) => {
                    error!(blobs = digests.len(), %error, "cannot read the holders of blobs");
                    digests.iter().map(|_| Err(TransferOutcome::Broken)).collect()
                }
            };
            Ok(digests.into_iter().zip(known).collect())
        };
        blocking(read).await.unwrap_or_default()
    }

    /// Looks for files of earlier starts.
    async fn adopt(&self, items: &mut [BatchItem]) {
        let (blobs, unrecorded, confirm) =
            (Arc::clone(&self.blobs), Arc::clone(&self.unrecorded), Arc::clone(&self.confirm));
        let generations: HashMap<Digest, u64> = items.iter().map(|item| (item.digest, item.known.generation)).collect();
        let search = blocking(move || {
            let digests: Vec<Digest> = generations.keys().copied().collect();
            let found = unrecorded.find(&digests)?;
            Ok(adopt(&confirm, &blobs, &found, |digest| generations.get(digest).copied()))
        });
        match search.await {
            Ok(adopted) => {
                let adopted_items = items.iter_mut().filter(|item| adopted.contains(&item.digest));
                adopted_items.for_each(|item| item.outcome = Some(TransferOutcome::Redundant));
            }
            Err(error) => warn!(%error, "cannot search the disk for copies from earlier starts"),
        }
    }

    /// Requests its group from each node, and stores received blobs while other nodes still send. For an outcome of
    /// `None`, another node may be asked.
    async fn round(
        &self,
        groups: Vec<(SourceCandidate, Vec<usize>)>,
        items: &[BatchItem],
        purpose: ReadPurpose,
    ) -> Vec<(usize, Option<TransferOutcome>)> {
        let transfer = |(candidate, group)| async move {
            let (received, mut outcomes) = self.read(candidate, group, items, purpose).await;
            outcomes.extend(self.store(received, items).await);
            outcomes
        };
        let transfers: FuturesUnordered<_> = groups.into_iter().map(transfer).collect();
        transfers.concat().await
    }

    /// Reads a group from one node. Returns the received blobs, and the outcomes for those to wait for.
    async fn read(
        &self,
        candidate: SourceCandidate,
        group: Vec<usize>,
        items: &[BatchItem],
        purpose: ReadPurpose,
    ) -> (Vec<ReceivedBlob>, Vec<(usize, Option<TransferOutcome>)>) {
        let (mut arrived, mut waited) = (Vec::with_capacity(group.len()), Vec::new());
        for part in group.chunks(MAX_BATCH_BLOBS) {
            let (received, failure) = self.receive(candidate, part, items, purpose).await;
            if let Some(error) = failure {
                debug!(peer = %candidate.node, blobs = part.len(), came = received.len(), %error, "a batch ended early");
            } else if candidate.relay {
                waited.extend(self.wait_for(candidate.node, part, &received, items));
            }
            arrived.extend(received.into_iter().map(|(index, bytes)| ReceivedBlob {
                index,
                from: candidate.node,
                bytes,
            }));
        }
        (arrived, waited)
    }

    /// Returns the blobs that the relay still lacks. Other nodes are not asked for them, because that would cross the
    /// WAN a second time.
    fn wait_for(
        &self,
        node: NodeId,
        part: &[usize],
        received: &BTreeMap<usize, Bytes>,
        items: &[BatchItem],
    ) -> Vec<(usize, Option<TransferOutcome>)> {
        let now = Instant::now();
        let mut relay_waits = self.relay_waits.lock();
        received.keys().for_each(|index| relay_waits.delivered(&items[*index].digest, node, now));
        let missed = part.iter().filter(|index| !received.contains_key(index));
        missed
            .map(|&index| (index, relay_waits.wait(items[index].digest, node, now).map(TransferOutcome::Awaited)))
            .collect()
    }

    /// Returns the bytes that a node sends, and the error if it failed.
    async fn receive(
        &self,
        candidate: SourceCandidate,
        part: &[usize],
        items: &[BatchItem],
        purpose: ReadPurpose,
    ) -> (BTreeMap<usize, Bytes>, Option<PeerError>) {
        let digests: Vec<Digest> = part.iter().map(|index| items[*index].digest).collect();
        let mut received = BTreeMap::new();
        let mut active_read = self.holders.begin(candidate);
        let mut reader = match self.sources.open_many(candidate, digests).await {
            Ok(reader) => reader,
            Err(error) => {
                active_read.failed(&error);
                return (received, Some(error));
            }
        };
        while let Some(next) = self.sources.next_of_many(&mut reader).await {
            match next {
                Ok((position, bytes)) => {
                    active_read.answered();
                    let Some(bytes) = bytes else { continue };
                    self.sources.take(candidate.node, purpose, bytes.len()).await;
                    received.insert(part[position], bytes);
                }
                Err(error) => {
                    active_read.failed(&error);
                    return (received, Some(error));
                }
            }
        }
        (received, None)
    }

    /// Verifies received blobs and makes them durable.
    async fn store(&self, received: Vec<ReceivedBlob>, items: &[BatchItem]) -> Vec<(usize, Option<TransferOutcome>)> {
        let mut outcomes = Vec::with_capacity(received.len());
        // Common for the neighbours of a relay that has no blobs yet.
        if received.is_empty() {
            return outcomes;
        }
        let from: HashMap<usize, NodeId> = received.iter().map(|arrived| (arrived.index, arrived.from)).collect();
        let blobs: Vec<(usize, Digest, Bytes)> =
            received.into_iter().map(|arrived| (arrived.index, items[arrived.index].digest, arrived.bytes)).collect();
        let Ok((mut valid, invalid)) = blocking(move || Ok(verify(blobs))).await else { return outcomes };
        self.accuse(&invalid, &from, items).await;
        outcomes.extend(invalid.into_iter().map(|index| (index, Some(TransferOutcome::Wrong))));
        // A pull may have fetched some of them meanwhile.
        let separate_transfers = self.separate_transfers();
        valid.retain(|(index, blob)| {
            let is_free = !separate_transfers.contains(&blob.digest()) && self.confirm.file(&blob.digest()).is_none();
            if !is_free {
                outcomes.push((*index, Some(TransferOutcome::Redundant)));
            }
            is_free
        });
        let (positions, valid): (Vec<usize>, Vec<WholeBlob>) = valid.into_iter().unzip();
        match self.disk.store(valid).await {
            Ok(stored) => outcomes.extend(
                positions
                    .into_iter()
                    .zip(stored)
                    .map(|(index, file)| (index, Some(self.finished(&items[index], &file)))),
            ),
            Err(outcome) => outcomes.extend(positions.into_iter().map(|index| (index, Some(outcome)))),
        }
        outcomes
    }

    /// Notifies the senders of wrong content.
    async fn accuse(&self, invalid: &[usize], from: &HashMap<usize, NodeId>, items: &[BatchItem]) {
        invalid.iter().for_each(|_| telemetry::ended(TransferOutcome::Wrong));
        let accused: Vec<(Digest, NodeId)> = invalid.iter().map(|index| (items[*index].digest, from[index])).collect();
        futures::stream::iter(accused)
            .for_each_concurrent(ACCUSATIONS, |(digest, node)| async move {
                self.sources.wrong_bytes(&digest, &[node]).await;
            })
            .await;
    }

    /// Passes on a file to commit its location.
    fn finished(&self, item: &BatchItem, stored: &StoredFile) -> TransferOutcome {
        let (digest, file, generation) = (stored.digest, stored.file, item.known.generation);
        self.confirm.push(FinishedFile { digest, file, generation, adopted: false });
        let outcome = TransferOutcome::Sealed(file);
        telemetry::ended(outcome);
        outcome
    }
}

/// The bytes of a blob, not verified yet, and their sender.
struct ReceivedBlob {
    index: usize,
    from: NodeId,
    bytes: Bytes,
}

/// Assigns the remaining blobs to the nodes of this round.
fn groups_of(items: &[BatchItem], round: usize) -> Vec<(SourceCandidate, Vec<usize>)> {
    let mut groups: BTreeMap<(NodeId, bool), Vec<usize>> = BTreeMap::new();
    for (index, item) in items.iter().enumerate() {
        if item.outcome.is_none()
            && let Some(candidate) = item.known.candidates.get(round)
        {
            groups.entry((candidate.node, candidate.relay)).or_default().push(index);
        }
    }
    groups.into_iter().map(|((node, relay), group)| (SourceCandidate { node, relay, object: None }, group)).collect()
}

/// Separates blobs that match their digest from others.
fn verify(blobs: Vec<(usize, Digest, Bytes)>) -> (Vec<(usize, WholeBlob)>, Vec<usize>) {
    let (mut valid, mut invalid) = (Vec::with_capacity(blobs.len()), Vec::new());
    for (index, digest, bytes) in blobs {
        match WholeBlob::check(digest, bytes) {
            Ok(blob) => valid.push((index, blob)),
            Err(_) => invalid.push(index),
        }
    }
    (valid, invalid)
}

#[cfg(test)]
mod tests {
    use super::{Digest, Duration, Instant, MAX_RELAY_WAIT, NodeId, RETRY_PAUSE, RelayWaits};

    #[test]
    fn a_relay_is_awaited_only_while_it_delivers_blobs() {
        let [first, second] = [Digest::sha256_of(b"1"), Digest::sha256_of(b"2")];
        let (node, start) = (NodeId(1), Instant::now());
        let at = |ms| start + Duration::from_millis(ms);
        let mut relay_waits = RelayWaits::default();
        assert_eq!(relay_waits.wait(first, node, at(0)), Some(RETRY_PAUSE.0));
        assert_eq!(relay_waits.wait(first, node, at(500)), Some(Duration::from_millis(500)));
        assert_eq!(relay_waits.wait(first, node, at(4_000)), Some(RETRY_PAUSE.1));
        relay_waits.delivered(&second, node, at(4_500));
        assert_eq!(relay_waits.wait(first, node, at(9_000)), Some(RETRY_PAUSE.1));
        assert_eq!(relay_waits.wait(first, node, at(4_501) + MAX_RELAY_WAIT), None);
        // A later wait for the same blob starts again.
        assert_eq!(relay_waits.wait(first, node, at(60_000)), Some(RETRY_PAUSE.0));
    }
}
