//! Calls for many blobs, and for the checksums of one, to the handler and back.

use crate::support::{TIMEOUT, eventually, pair};
use bytes::Bytes;
use futures::StreamExt;
use portolan_meta::id::NodeId;
use portolan_oci::Digest;
use portolan_peer::{MAX_BATCH_BLOB_BYTES, MAX_BATCH_BLOBS, PeerConfig, PeerError, TransferState};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

const PEER: NodeId = NodeId(2);

/// Returns different blobs of the same length.
fn blobs(count: usize, length: usize) -> Vec<(Digest, Bytes)> {
    let bytes = |number: usize| -> Bytes { number.to_le_bytes().into_iter().cycle().take(length).collect() };
    (0..count).map(bytes).map(|bytes| (Digest::sha256_of(&bytes), bytes)).collect()
}

#[tokio::test]
async fn small_blobs_arrive_in_request_order_and_missing_ones_are_marked() {
    let (_network, peers, server) = pair(&PeerConfig::default());
    let all = blobs(MAX_BATCH_BLOBS, 10_240);
    // Every seventh blob is missing.
    let is_present = |position: usize| !position.is_multiple_of(7);
    server.echo.blobs.lock().extend(
        all.iter()
            .enumerate()
            .filter(|(position, _)| is_present(*position))
            .map(|(_, (digest, bytes))| (*digest, bytes.clone())),
    );
    let digests: Vec<Digest> = all.iter().map(|(digest, _)| *digest).collect();
    let received: Vec<_> = peers.read_many(PEER, digests).await.unwrap().map(Result::unwrap).collect().await;
    assert_eq!(received.len(), all.len());
    for (position, ((got, bytes), (_, wanted))) in received.into_iter().zip(&all).enumerate() {
        assert_eq!((got, bytes.as_ref()), (position, is_present(position).then_some(wanted)));
    }
    // An empty request gets an empty stream, and a request may contain a digest twice.
    assert_eq!(peers.read_many(PEER, Vec::new()).await.unwrap().count().await, 0);
    let twice: Vec<_> = peers.read_many(PEER, vec![all[1].0; 2]).await.unwrap().collect().await;
    assert_eq!(twice, [0, 1].map(|position| Ok((position, Some(all[1].1.clone())))));
    server.stop().await;
}

#[tokio::test]
async fn too_many_and_too_large_blobs_are_refused() {
    let (_network, peers, server) = pair(&PeerConfig::default());
    let too_many = vec![Digest::sha256_of(b"x"); MAX_BATCH_BLOBS + 1];
    let result = peers.read_many(PEER, too_many.clone()).await.map(|_| ());
    assert!(matches!(result, Err(PeerError::Malformed(_))), "{result:?}");
    let result = peers.transfers(PEER, too_many, TIMEOUT).await;
    assert!(matches!(result, Err(PeerError::Malformed(_))), "{result:?}");

    let largest = usize::try_from(MAX_BATCH_BLOB_BYTES).unwrap();
    let (fits, too_large) = (blobs(1, largest).remove(0), blobs(1, largest + 1).remove(0));
    server.echo.blobs.lock().extend([fits.clone(), too_large.clone()]);
    let mut received = peers.read_many(PEER, vec![fits.0, too_large.0, fits.0]).await.unwrap();
    assert_eq!(received.next().await, Some(Ok((0, Some(fits.1)))));
    let result = received.next().await;
    assert!(matches!(result, Some(Err(PeerError::Malformed(_)))), "{result:?}");
    assert_eq!(received.next().await, None);
    server.stop().await;
}

#[tokio::test]
async fn a_paused_batch_reader_applies_backpressure_to_the_source() {
    let config = PeerConfig { stream_window_bytes: 1 << 20, connection_window_bytes: 2 << 20, ..PeerConfig::default() };
    let (_network, peers, server) = pair(&config);
    let all = blobs(MAX_BATCH_BLOBS, 64 << 10);
    server.echo.blobs.lock().extend(all.iter().cloned());
    let digests = all.iter().map(|(digest, _)| *digest).collect();
    let mut received = peers.read_many(PEER, digests).await.unwrap();
    assert_eq!(received.next().await, Some(Ok((0, Some(all[0].1.clone())))));
    let counter = Arc::clone(&server.echo.read);
    // Wait until the source stands still.
    let mut before = 0;
    eventually("the standstill", async || {
        tokio::time::sleep(Duration::from_millis(50)).await;
        let now = counter.load(Ordering::SeqCst);
        std::mem::replace(&mut before, now) == now
    })
    .await;
    assert!(before < 4 << 20, "{before} bytes were read ahead");
    assert_eq!(received.map(Result::unwrap).count().await, all.len() - 1);
    server.stop().await;
}

#[tokio::test]
async fn sums_and_transfers_reach_their_handlers() {
    // A debug build on a busy machine needs seconds for the largest table.
    let config = PeerConfig { open_timeout_ms: 60_000, bulk_keepalive_timeout_ms: 60_000, ..PeerConfig::default() };
    let (_network, peers, server) = pair(&config);
    let (digest, _) = blobs(1, 0).remove(0);
    server.echo.blobs.lock().insert(digest, Bytes::from_static(&[3, 1, 2]));
    assert_eq!(peers.blob_sums(PEER, &digest, 3).await, Ok(vec![3, 1, 2]));
    let unknown = Digest::sha256_of(b"?");
    assert_eq!(peers.blob_sums(PEER, &unknown, 1).await, Err(PeerError::NotFound));
    // As many as a blob of a tebibyte has.
    server.echo.blobs.lock().insert(unknown, vec![9; (4 << 20) - 64].into());
    assert_eq!(peers.blob_sums(PEER, &unknown, 4 << 20).await.unwrap().len(), (4 << 20) - 64);

    let state = |digest| TransferState { digest, received: 7, from: Some(NodeId(1)), bytes_per_second: 9 };
    let requested = vec![digest, unknown];
    assert_eq!(peers.transfers(PEER, requested, TIMEOUT).await, Ok(vec![state(digest), state(unknown)]));
    assert_eq!(peers.transfers(PEER, Vec::new(), TIMEOUT).await, Ok(Vec::new()));
    assert_eq!(peers.transfers(NodeId(9), Vec::new(), TIMEOUT).await, Err(PeerError::UnknownNode(NodeId(9))));
    server.stop().await;
}

#[tokio::test]
async fn the_caller_of_erase_gets_the_remaining_blobs() {
    let (_network, peers, server) = pair(&PeerConfig::default());
    let all = blobs(3, 10);
    let digests: Vec<Digest> = all.iter().map(|(digest, _)| *digest).collect();
    server.echo.blobs.lock().extend(all[1..].iter().cloned());
    assert_eq!(peers.erase(PEER, digests.clone(), TIMEOUT).await, Ok(vec![digests[0]]));
    assert!(server.echo.blobs.lock().is_empty());
    assert_eq!(peers.erase(PEER, Vec::new(), TIMEOUT).await, Ok(Vec::new()));
    let too_many = peers.erase(PEER, vec![digests[0]; MAX_BATCH_BLOBS + 1], TIMEOUT).await;
    assert!(matches!(too_many, Err(PeerError::Malformed(_))), "{too_many:?}");
    server.stop().await;
}

#[tokio::test]
async fn a_starting_node_answers_no_batch_calls() {
    let network = portolan_peer::MemoryNetwork::new();
    let local = portolan_peer::LocalIdentity::known(crate::support::identity(2));
    let table = portolan_peer::IdentityTable::new(Arc::clone(&local));
    let incoming = network.listen(&crate::support::address(2));
    let server = crate::support::TestServer::without_handlers(PeerConfig::default(), local, table, incoming);
    let connector = network.connector(&crate::support::address(1));
    let (peers, _) = crate::support::client(PeerConfig::default(), 1, connector);
    let digest = Digest::sha256_of(b"x");
    assert_eq!(peers.blob_sums(PEER, &digest, 1).await, Err(PeerError::Starting));
    assert_eq!(peers.read_many(PEER, vec![digest]).await.map(|_| ()).err(), Some(PeerError::Starting));
    assert_eq!(peers.transfers(PEER, vec![digest], TIMEOUT).await, Err(PeerError::Starting));
    assert_eq!(peers.erase(PEER, vec![digest], TIMEOUT).await, Err(PeerError::Starting));
    server.stop().await;
}
