//! Snapshots and purged logs.

use crate::cluster::{Cluster, TIMEOUT, deadline, eventually, fast_config, repo};
use bytes::Bytes;
use portolan_consensus::{AppliedChange, ConsensusConfig};
use portolan_meta::command::{Command, DeletionCommand, ManifestBytes, PutManifest};
use portolan_meta::id::NodeId;
use portolan_meta::outcome::Outcome;
use portolan_meta::row::ManifestPlace;
use portolan_oci::Digest;
use std::collections::BTreeMap;
use std::path::Path;

/// Settings with which a few writes lead to snapshots and purges.
pub(crate) fn small_log() -> ConsensusConfig {
    ConsensusConfig { snapshot_log_bytes: 16 << 10, ..fast_config() }
}

/// Writes until each of these nodes has purged its log beyond an index. Returns the number of writes.
pub(crate) async fn write_past(cluster: &Cluster, ids: &[u64], index: u64) -> u64 {
    let mut number = 0;
    while ids.iter().any(|id| cluster.node(*id).consensus.status().purged <= index) {
        cluster.put(ids[0], number).await;
        number += 1;
        assert!(number < 20_000, "the log was not purged");
    }
    number
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_lacks_purged_entries_catches_up_by_snapshot() {
    let mut cluster = Cluster::start(3, 0, small_log()).await;
    let leader = cluster.leader().await;
    let stopped = cluster.ids().find(|id| *id != leader).expect("no follower");
    let others: Vec<u64> = cluster.ids().filter(|id| *id != stopped).collect();
    let last_log = cluster.node(stopped).consensus.status().last_log;
    cluster.kill(stopped).await;
    let written = write_past(&cluster, &others, last_log).await;
    cluster.run(stopped).await;
    let mut changes = cluster.node(stopped).consensus.changes();
    cluster.boot(stopped).await;
    for number in [0, written / 2, written - 1] {
        assert!(cluster.has_now(stopped, number).await, "blob {number} of {written}");
    }
    let mut reset = false;
    while let Ok(change) = changes.try_recv() {
        reset |= matches!(change, AppliedChange::Reset);
    }
    assert!(reset, "the entries must arrive in a snapshot");
    eventually("both nodes have the same index and hash", || async {
        let hash = async |id| cluster.node(id).consensus.state_hash().await.expect("cannot hash the state");
        let (first, second) = (hash(stopped).await, hash(leader).await);
        assert!(first.applied != second.applied || first == second, "{first:?} {second:?}");
        first == second
    })
    .await;
    cluster.put(stopped, 1_000_000).await;
    // The node must also be able to restart from the received state.
    cluster.kill(stopped).await;
    cluster.run(stopped).await;
    cluster.boot(stopped).await;
    assert!(cluster.has_now(stopped, 0).await && cluster.has_now(stopped, 1_000_000).await);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_bounds_the_log_of_every_node() {
    let cluster = Cluster::start(3, 0, small_log()).await;
    let ids: Vec<u64> = cluster.ids().collect();
    let written = write_past(&cluster, &ids, 0).await;
    for id in ids {
        let consensus = &cluster.node(id).consensus;
        eventually("a snapshot covers the purge", || async {
            consensus.status().snapshot >= consensus.status().purged
        })
        .await;
        assert!(cluster.has_now(id, written - 1).await);
    }
    cluster.stop().await;
}

/// Whether a file in a folder contains these bytes.
fn contains(folder: &Path, wanted: &[u8]) -> bool {
    // Files may disappear meanwhile.
    std::fs::read_dir(folder).into_iter().flatten().flatten().any(|entry| {
        let path = entry.path();
        if path.is_dir() {
            return contains(&path, wanted);
        }
        std::fs::read(path).is_ok_and(|bytes| bytes.windows(wanted.len()).any(|window| window == wanted))
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_purged_manifest_leaves_no_byte_on_any_disk() {
    let mut cluster = Cluster::start(3, 0, fast_config()).await;
    // Compression keeps random bytes.
    let secret = Digest::sha256_of(b"secret").raw().to_vec();
    let (name, digest) = (repo(), Digest::sha256_of(&secret));
    let put = PutManifest {
        repo: name.clone(),
        digest,
        media_type: "application/vnd.oci.image.manifest.v1+json".to_owned(),
        size: secret.len() as u64,
        bytes: ManifestBytes::Inline(Bytes::from(secret.clone())),
        children: Vec::new(),
        subject: None,
        artifact_type: None,
        annotations: BTreeMap::new(),
        tags: Vec::new(),
        by: String::new(),
        absent: Vec::new(),
        groups: 0,
        is_durable: true,
        condition: None,
        evidence: Default::default(),
    };
    let propose = async |command: Command| {
        cluster.node(1).consensus.propose(command, deadline()).await.expect("cannot commit the command")
    };
    let Outcome::ManifestPut { repo } = propose(Command::PutManifest(Box::new(put))).await else { panic!("refused") };
    cluster.put(1, 1).await;
    for id in cluster.ids() {
        eventually("the node has the manifest", || async { contains(cluster.folder(id), &secret) }).await;
    }
    let delete = Command::DeleteManifest { repo: name, digest, grace_ms: 0, by: String::new() };
    assert_eq!(propose(delete).await, Outcome::ManifestDeleted { tags: 0 });
    let manifests = vec![ManifestPlace { repo, digest }];
    let forget = DeletionCommand::Forget { manifests, tags: Vec::new(), pin_ms: 0, is_purge: true };
    assert!(matches!(propose(Command::Deletion(Box::new(forget))).await, Outcome::Deletion(_)));

    let first = cluster.node(1);
    let index = *first.consensus.applied().borrow();
    for id in cluster.ids() {
        eventually("the manifest is erased", || async {
            match id {
                1 => first.consensus.erase_metadata(repo, index),
                _ => first.peers.erase_metadata(NodeId(id), repo, index, TIMEOUT).await.expect("the call failed"),
            }
        })
        .await;
        eventually("no byte is left", || async { !contains(cluster.folder(id), &secret) }).await;
        assert!(cluster.node(id).consensus.status().purged >= index);
    }
    // The nodes must be able to restart from the rewritten files.
    cluster.put(1, 2).await;
    for id in cluster.ids() {
        cluster.kill(id).await;
        cluster.run(id).await;
        cluster.boot(id).await;
        assert!(cluster.has_now(id, 1).await && cluster.has_now(id, 2).await);
    }
    cluster.stop().await;
}
