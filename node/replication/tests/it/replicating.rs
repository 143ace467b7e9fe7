//! Copies that policies require are created automatically.

use crate::cluster::{Cluster, Plan, TIMEOUT, random, read_all, repo, until};
use futures::StreamExt;
use portolan_meta::policy::PolicyRow;
use portolan_replication::{BlobOpenError, BlobReadError, BlobSource, DirectContent, DurabilityError};
use tokio::time::Instant;

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn every_region_gets_a_copy_and_serves_it_from_its_own_disk() {
    let cluster = Cluster::start(Plan::default()).await;
    let sizes = [0, 1, 300_000, 5 << 20];
    let mut pushed = Vec::new();
    for (seed, size) in sizes.into_iter().enumerate() {
        let bytes = random(seed as u64, size);
        pushed.push((cluster.nodes[0].push(&bytes).await, bytes));
    }
    let digests: Vec<_> = pushed.iter().map(|(digest, _)| *digest).collect();
    cluster.nodes[0].set_ack(3).await;
    let replication = &cluster.nodes[0].replication;
    replication.wait_durable(&repo(), &digests, Instant::now() + TIMEOUT).await.unwrap();
    for node in &cluster.nodes {
        for (digest, bytes) in &pushed {
            node.wait_recorded(digest).await;
            let body = node.open(digest).await;
            assert_eq!((body.source, body.size), (BlobSource::Local, bytes.len() as u64));
            assert_eq!(&read_all(body).await.unwrap(), bytes);
        }
        until("no copy is missing", || {
            let status = node.replication.status();
            status.queue == 0 && status.unconfirmed == 0 && status.missing.iter().all(|region| region.copies == 0)
        })
        .await;
    }
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn waiting_for_durability_times_out_with_the_missing_blobs() {
    let cluster = Cluster::start(Plan::without_workers()).await;
    let (first, second) = (&cluster.nodes[0], &cluster.nodes[1]);
    let digest = first.push(&random(1, 1000)).await;
    let soon = || Instant::now() + std::time::Duration::from_millis(200);
    first.set_ack(1).await;
    first.replication.wait_durable(&repo(), &[digest], soon()).await.unwrap();
    first.set_policy(PolicyRow::default()).await;
    let pending = first.replication.wait_durable(&repo(), &[digest], soon()).await.unwrap_err();
    assert!(matches!(pending, DurabilityError::Pending(missing) if missing == [digest]));
    // A pull creates the second copy.
    let name = repo();
    let durable = first.replication.wait_durable(&name, std::slice::from_ref(&digest), Instant::now() + TIMEOUT);
    let (durable, bytes) = tokio::join!(durable, async { read_all(second.open(&digest).await).await });
    durable.unwrap();
    assert_eq!(bytes.unwrap().len(), 1000);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_damaged_file_is_quarantined_and_fetched_again() {
    let cluster = Cluster::start(Plan::default()).await;
    let bytes = random(3, 3 << 20);
    let digest = cluster.nodes[0].push(&bytes).await;
    let node = &cluster.nodes[1];
    let file = node.wait_recorded(&digest).await;
    cluster.damage(1, &digest, file);
    // The accusation causes the check, but only the digest decides.
    let handler = node.replication.blob_handler();
    handler.accuse(cluster.identity(2), digest).await.unwrap();
    until("a new file has replaced the damaged one", || {
        let now = node.recorded(&digest);
        !now.is_empty() && !now.contains(&file)
    })
    .await;
    assert_eq!(read_all(node.open(&digest).await).await.unwrap(), bytes);
    // An intact file stays, even if it is accused.
    let file = node.wait_recorded(&digest).await;
    handler.accuse(cluster.identity(2), digest).await.unwrap();
    assert_eq!(node.recorded(&digest), [file]);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_reader_fails_if_its_file_is_found_damaged() {
    let cluster = Cluster::start(Plan::without_workers()).await;
    let node = &cluster.nodes[0];
    let digest = node.push(&random(31, 8 << 20)).await;
    let mut body = node.open(&digest).await;
    body.stream.next().await.unwrap().unwrap();
    let Some(DirectContent::File(sent)) = body.direct.take() else { panic!("a new file needs no verification") };
    sent.check().unwrap();
    let file = node.recorded(&digest)[0];
    cluster.damage(0, &digest, file);
    node.replication.blob_handler().accuse(cluster.identity(1), digest).await.unwrap();
    until("the damaged file is in quarantine", || node.blobs.files_of(&digest).unwrap().is_empty()).await;
    let error = read_all(body).await.unwrap_err();
    assert!(matches!(error, BlobReadError::WrongBytes { .. }), "{error}");
    assert!(matches!(sent.check(), Err(BlobReadError::WrongBytes { .. })));
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn an_unknown_blob_is_not_found() {
    let cluster = Cluster::start(Plan { regions: vec!["a"], ..Plan::default() }).await;
    let digest = portolan_oci::Digest::sha256_of(b"never pushed");
    let error = cluster.nodes[0].replication.open(&digest, None).await.unwrap_err();
    assert!(matches!(error, BlobOpenError::NotFound), "{error}");
    cluster.shutdown().await;
}
