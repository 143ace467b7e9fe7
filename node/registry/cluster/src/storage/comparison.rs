//! Compares the objects at a server with the records of a bucket, before a change that relies on them.

use super::check::BucketCheck;
use crate::members::LastCopies;
use futures::TryStreamExt;
use futures::future::ready;
use portolan_bucket::{Bucket, BucketError, ListedObject};
use portolan_meta::id::{FileId, StoreId};
use portolan_meta::query::{self, StoredCopy};
use portolan_meta::view::{View, ViewError};
use portolan_oci::Digest;
use portolan_peer::PeerQuestion;
use portolan_replication::BucketClients;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Time for the listing of a few million objects.
pub(super) const COMPARISON_TIMEOUT: Duration = Duration::from_secs(7 * 60);
/// Number of rows per snapshot.
const PAGE: usize = 1_000;
/// Number of missing objects that are looked up again. Concurrent writes and deletions explain only a few.
const RECHECKED: u64 = 16;

/// Asks a node of the region which blobs have their only record in a bucket, but no object at a server.
#[derive(Serialize, Deserialize)]
pub(super) struct BucketComparison {
    pub(super) store: StoreId,
    pub(super) server: BucketCheck,
    /// Whether the node verifies the missing objects at the current server, and replaces them if it can.
    pub(super) repairs: bool,
}

#[derive(Serialize, Deserialize)]
pub(super) struct ComparedBucket {
    pub(super) lost: LastCopies,
    /// `None` if the server does not say.
    pub(super) is_versioned: Option<bool>,
}

impl PeerQuestion for BucketComparison {
    const TOPIC: &'static str = "bucket_comparison";
    type Answer = Result<ComparedBucket, String>;
}

#[derive(Debug, thiserror::Error)]
enum ComparisonError {
    #[error(transparent)]
    Bucket(#[from] BucketError),
    #[error(transparent)]
    View(#[from] ViewError),
    #[error("the listing did not end in time")]
    Timeout,
}

impl BucketComparison {
    pub(super) async fn run(&self, clients: &BucketClients) -> Result<ComparedBucket, String> {
        let compared = tokio::time::timeout(COMPARISON_TIMEOUT, Box::pin(self.compare(clients))).await;
        compared.unwrap_or(Err(ComparisonError::Timeout)).map_err(|error| error.to_string())
    }

    /// The listing and the records are in the order of the digests.
    async fn compare(&self, clients: &BucketClients) -> Result<ComparedBucket, ComparisonError> {
        let (bucket, state) = (self.server.open()?, &clients.state());
        let mut listing = bucket.list(None);
        let (mut next, mut after, mut blobs, mut named) = (listing.try_next().await?, None, 0, Vec::new());
        loop {
            let from = after.as_ref().zip(Some(FileId(u128::MAX)));
            let page = state.read(|view| query::copies_in(view, self.store, from, PAGE))?;
            for copy in &page {
                let mut is_listed = false;
                while let Some(object) = next.filter(|object| object.key.digest <= copy.digest) {
                    is_listed |= is_object_of(&object, copy);
                    next = listing.try_next().await?;
                }
                if is_listed || (blobs < RECHECKED && has_object(&bucket, copy).await?) {
                    continue;
                }
                if self.repairs {
                    clients.accuse(self.store, copy.digest, copy.file);
                }
                if state.read(|view| is_last_copy(view, self.store, copy))? {
                    blobs += 1;
                    named.extend((named.len() < LastCopies::BLOBS_NAMED).then_some(copy.digest));
                }
            }
            let Some(last) = page.get(PAGE - 1) else { break };
            after = Some::<Digest>(last.digest);
        }
        // At Azure, this needs the marker, whose absence is no loss.
        let is_versioned = bucket.is_versioned().await.ok();
        Ok(ComparedBucket { lost: LastCopies::of(state, blobs, &named)?, is_versioned })
    }
}

fn is_object_of(object: &ListedObject, copy: &StoredCopy) -> bool {
    !object.key.is_table && object.key.digest == copy.digest && object.key.id == copy.file
}

async fn has_object(bucket: &Bucket, copy: &StoredCopy) -> Result<bool, BucketError> {
    bucket.list(Some(&copy.digest)).try_any(|object| ready(is_object_of(&object, copy))).await
}

fn is_last_copy(view: &dyn View, store: StoreId, copy: &StoredCopy) -> Result<bool, ViewError> {
    let mut copies = query::locations(view, &copy.digest)?;
    copies.retain(|other| other.generation == copy.generation);
    let is_last = matches!(&copies[..], [only] if only.store == store && only.file == copy.file);
    Ok(is_last && !query::repos_showing(view, &copy.digest, 1)?.is_empty())
}
