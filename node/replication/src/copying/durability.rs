//! Waits until blobs satisfy an ack policy. The apply of the manifest decides; this only avoids proposals that are too
//! early.

use crate::error::DurabilityError;
use portolan_consensus::{AppliedChange, Consensus};
use portolan_meta::id::NodeId;
use portolan_meta::placement::{self, Topology};
use portolan_meta::view::ViewError;
use portolan_oci::{Digest, RepoName};
use std::collections::HashSet;
use tokio::sync::broadcast::error::RecvError;
use tokio::time::{Instant, timeout_at};

/// See [`crate::Replication::wait_durable`].
pub(crate) async fn wait_durable(
    consensus: &Consensus,
    me: NodeId,
    repo: &RepoName,
    digests: &[Digest],
    deadline: Instant,
) -> Result<(), DurabilityError> {
    // Subscribes before the first check, so that no change is missed.
    let mut changes = consensus.changes();
    let mut pending: HashSet<Digest> = digests.iter().copied().collect();
    loop {
        retain_pending(consensus, me, repo, &mut pending)?;
        if pending.is_empty() {
            return Ok(());
        }
        loop {
            match timeout_at(deadline, changes.recv()).await {
                Ok(Ok(AppliedChange::Blobs(changed))) if !changed.iter().any(|digest| pending.contains(digest)) => {}
                Ok(
                    Ok(AppliedChange::Blobs(_) | AppliedChange::Topology | AppliedChange::Reset)
                    | Err(RecvError::Lagged(_)),
                ) => break,
                Ok(Err(RecvError::Closed)) => return Err(DurabilityError::Stopped),
                Err(_) => return Err(DurabilityError::Pending(pending.into_iter().collect())),
            }
        }
    }
}

fn retain_pending(
    consensus: &Consensus,
    me: NodeId,
    repo: &RepoName,
    pending: &mut HashSet<Digest>,
) -> Result<(), ViewError> {
    consensus.local().read(|view| {
        let topology = Topology::read(view)?;
        let policy = topology.policies().of(repo);
        let ack = placement::ack_policy(&topology, &policy, me);
        let mut durable = Vec::new();
        for digest in pending.iter() {
            if placement::durable(view, &topology, digest, &policy.regions, ack)? {
                durable.push(*digest);
            }
        }
        for digest in durable {
            pending.remove(&digest);
        }
        Ok(())
    })
}
