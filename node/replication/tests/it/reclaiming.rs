//! Files of collected blobs.

use crate::cluster::{Cluster, Node, Plan, TIMEOUT, random, repo, until};
use crate::scrubbing::is_quarantined;
use portolan_meta::command::Command;
use portolan_meta::id::StoreId;
use portolan_meta::outcome::Outcome;
use portolan_meta::query;
use portolan_oci::{Algorithm, Digest};
use portolan_replication::ReplicationConfig;
use portolan_store::{PartKind, SealedFile};

/// Commits a blob, but the session of the upload does not learn the outcome.
async fn upload(node: &Node, bytes: &[u8]) -> SealedFile {
    let digest = Digest::sha256_of(bytes);
    let mut part = node.blobs.parts(PartKind::Upload).create("open", Algorithm::Sha256, b"").unwrap();
    part.append(bytes).unwrap();
    let sealed = part.seal_async(digest).await.unwrap();
    let command = Command::CommitBlob {
        repo: repo(),
        digest,
        size: sealed.stored.size,
        store: StoreId::from(node.id),
        file: sealed.stored.file,
        pin_ms: 3_600_000,
        sums: Some(sealed.stored.sums),
    };
    let outcome = node.propose(command).await;
    assert!(matches!(outcome, Outcome::BlobCommitted { .. }), "{outcome:?}");
    sealed
}

async fn delete(node: &Node, digest: Digest) {
    assert_eq!(node.propose(Command::DeleteBlob { repo: repo(), digest, pin_ms: 0 }).await, Outcome::Done);
}

fn has_files_to_delete(node: &Node) -> bool {
    let state = node.consensus.local();
    !state.read(|view| query::reclaims(view, StoreId::from(node.id), None, 1)).unwrap().is_empty()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn collected_blobs_leave_only_the_file_of_an_open_upload() {
    let plan = Plan::default();
    // Only changes of blobs start the deletion within the time limit.
    let config = ReplicationConfig { reclaim_ms: 3_600_000, ..plan.config };
    let cluster = Cluster::start(Plan { config, ..plan }).await;
    let [first, second, third] = &cluster.nodes[..] else { panic!("the cluster must have three nodes") };
    let open_bytes = random(60, 50_000);
    let upload = upload(first, &open_bytes).await;
    let (open, other) = (upload.stored.digest, first.push(&random(61, 50_000)).await);
    until("every node has both copies", || {
        cluster.nodes.iter().all(|node| node.holders(&open) == 3 && node.holders(&other) == 3)
    })
    .await;
    let stray = second.store_unrecorded(&open_bytes);
    let erase = async |node: &Node| first.peers.erase(node.id, vec![open], TIMEOUT).await.unwrap();
    assert_eq!(erase(second).await, [open], "a recorded copy must remain");
    assert_eq!(second.on_disk(&open), 2);

    delete(third, open).await;
    delete(first, other).await;
    let erased = first.replication.erase(vec![other]).await.unwrap();
    assert!(erased.is_empty(), "a purge must not wait until the node deletes its listed files");
    until("all files but two are deleted", || {
        let left = |node: &Node| (node.on_disk(&open), node.on_disk(&other));
        cluster.nodes.iter().map(left).eq([(1, 0), (1, 0), (0, 0)])
    })
    .await;
    assert_eq!(second.blobs.files_of(&open).unwrap(), [stray.file]);
    assert!(erase(second).await.is_empty());
    assert!(cluster.names_beside(1, &open).is_empty(), "a purge must delete unrecorded files too");
    assert_eq!(first.replication.erase(vec![open]).await.unwrap(), [open], "the upload may be committed again");
    assert_eq!(first.on_disk(&open), 1);

    drop(upload);
    third.push(&random(62, 100)).await;
    until("nothing is left to delete", || !cluster.nodes.iter().any(has_files_to_delete)).await;
    assert!(cluster.names_beside(0, &open).is_empty());
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_purge_deletes_the_damaged_files_of_its_blobs_only() {
    let cluster = Cluster::start(Plan::default()).await;
    let node = &cluster.nodes[0];
    let mut blobs = Vec::new();
    for seed in [70, 71] {
        let bytes = random(seed, 5_000);
        let digest = node.push(&bytes).await;
        node.blobs.quarantine(&digest, node.store_unrecorded(&bytes).file).unwrap();
        blobs.push(digest);
    }
    delete(node, blobs[0]).await;
    assert_eq!(node.replication.erase(blobs.clone()).await.unwrap(), [blobs[1]], "a repository needs the second one");
    assert_eq!([0, 1].map(|blob: usize| is_quarantined(node, &blobs[blob])), [false, true]);
    cluster.shutdown().await;
}
