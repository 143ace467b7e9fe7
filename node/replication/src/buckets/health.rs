//! Probes the buckets of this node's region, and commits whether this node can use them. The result is in the state
//! instead of in pings, because all nodes must agree on the writer of each object.

use super::clients::BucketClients;
use crate::status::BlobFault;
use futures::future::join_all;
use portolan_bucket::BucketError;
use portolan_meta::command::Command;
use portolan_meta::id::StoreId;
use portolan_meta::placement::Topology;
use portolan_meta::storage::{BucketRow, StorageCommand};
use portolan_meta::view::ViewError;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tracing::{debug, info, warn};

/// Interval of probes after a failure at any node of the region.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which the marker of a working bucket is read, and at which a changed error is committed.
const MARKER_INTERVAL: Duration = Duration::from_secs(60);

/// One step of the controller.
pub(crate) async fn step(clients: Arc<BucketClients>) -> Result<Duration, ViewError> {
    let buckets = clients.own()?;
    clients.contacts.lock().retain(|known, _| buckets.iter().any(|(store, _)| store == known));
    let checks = buckets.iter().filter(|(_, row)| row.has_objects()).map(|(store, row)| check(&clients, *store, row));
    join_all(checks).await.into_iter().collect::<Result<(), _>>()?;
    Ok(PROBE_INTERVAL)
}

async fn check(clients: &BucketClients, store: StoreId, row: &BucketRow) -> Result<(), ViewError> {
    let topology = clients.consensus.local().read(|view| Topology::read(view))?;
    let (me, before, began) = (clients.me.node, clients.contact(store), Instant::now());
    let has_failures = row.is_down || row.failures.keys().any(|node| *node == me || topology.serves((*node).into()));
    let is_doubtful = has_failures || before.needs_probe || before.failing_since.is_some();
    let is_old = |at: Option<Instant>| at.is_none_or(|at| at.elapsed() >= MARKER_INTERVAL);
    if !is_doubtful && !is_old(before.probed_at) {
        return Ok(());
    }
    clients.update(store, |contact| (contact.needs_probe, contact.probed_at) = (false, Some(began)));
    let outage = probe(clients, store, is_doubtful).await.inspect_err(|_| clients.faults.note_outage(store)).err();
    // A bucket that keeps refusing a blob is of no more use to a push than one that is down.
    let refusal = clients.faults.refused_write(store).map(|(_, failure)| (failure.error, failure.since));
    let (error, since) = outage.map(|error| (Arc::new(error), began)).or(refusal).unzip();
    let failing_since = since.map(|since| before.failing_since.unwrap_or(since));
    clients.update(store, |contact| contact.failing_since = failing_since);
    let is_lasting = failing_since.is_some_and(|since| since.elapsed() >= clients.consensus.down_after());
    let is_news = match (&error, row.failures.get(&me)) {
        (None, reported) => reported.is_some() || row.is_down,
        // A single failure changes no writer, and neither does a server that only asks to slow down for a while.
        (Some(error), None) => before.failing_since.is_some() && (is_lasting || !error.is_throttled()),
        (Some(error), Some(reported)) => {
            let goes_down = is_lasting && !row.is_down && topology.gateways(store).next().is_none();
            goes_down || (error.to_string() != *reported && is_old(before.reported_at))
        }
    };
    if is_news {
        report(clients, (store, &row.url), error.map(|error| error.to_string()), is_lasting).await;
    }
    Ok(())
}

async fn probe(clients: &BucketClients, store: StoreId, writes: bool) -> Result<(), BucketError> {
    let read = match clients.own_marker(store).await {
        Err(BucketError::OwnerUnconfirmed) => Ok(()),
        read => read.map(drop),
    };
    let is_unreadable = read.as_ref().is_err_and(|error| !error.is_throttled());
    clients.update(store, |contact| contact.is_unreadable = is_unreadable);
    read?;
    if writes { clients.get(store)?.probe(clients.me.node).await } else { Ok(()) }
}

async fn report(clients: &BucketClients, (store, url): (StoreId, &str), error: Option<String>, is_lasting: bool) {
    match &error {
        Some(error) => warn!(bucket = url, error, "cannot use the bucket"),
        None => info!(bucket = url, "the bucket works again"),
    }
    clients.update(store, |contact| contact.reported_at = Some(Instant::now()));
    let command = Command::Storage(Box::new(StorageCommand::Report { store, error, is_lasting }));
    if let Err(error) = clients.propose(command).await {
        debug!(%error, "cannot commit the state of the bucket; the next probe tries again");
    }
}

impl BucketClients {
    /// Returns a lasting failure of reads or of background work, in a bucket that passes its probes.
    #[must_use]
    pub fn fault(&self) -> Option<BlobFault> {
        self.own().ok()?.into_iter().find_map(|(store, row)| {
            let unreadable = self.suspects.unreadable(store);
            if let Some(first) = unreadable.values().min_by_key(|failure| failure.since) {
                let text = format!("cannot read objects in {}: {}", row.url, first.error);
                return Some(BlobFault::new(text, unreadable.into_keys().collect()));
            }
            let (task, error) = self.faults.failing_task(store, self.consensus.down_after())?;
            Some(BlobFault::new(format!("the {task} in {} fails: {error}", row.url), Vec::new()))
        })
    }
}
