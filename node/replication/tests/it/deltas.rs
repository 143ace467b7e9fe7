//! A blob crosses the WAN as its difference from an earlier one, and each failure ends in an ordinary transfer.

use crate::cluster::{Cluster, Plan, random, read_all, read_first, repo, until};
use bytes::Bytes;
use futures::future::join_all;
use futures::stream::{iter, repeat};
use futures::{StreamExt, TryStreamExt};
use portolan_meta::command::{Command, ManifestBytes, PutManifest};
use portolan_meta::row::{BandwidthLimit, BandwidthRow, Child, ChildKind, NodeRole};
use portolan_oci::Digest;
use portolan_peer::{DeltaFrame, DeltaFrames, PeerError};
use portolan_replication::DeltaMode;
use portolan_replication::deltas::{DeltaOffer, SizedBlob};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

const MIB: u64 = 1 << 20;
/// Below the size from which each transfer measures its link.
const SIZE: u64 = 3 * MIB + 1_000;

fn plan(regions: &[&'static str]) -> Plan {
    let mut plan = Plan { regions: regions.to_vec(), ..Plan::without_workers() }.with_long_timeouts();
    plan.config.deltas = DeltaMode::Always;
    // No link counts as slow because the machine is busy.
    plan.config.delta_below_bytes_per_second = 20_000;
    plan
}

/// Node 0 sends. The region of the last node has the base.
struct Versions {
    cluster: Cluster,
    base: Digest,
    latest: Vec<u8>,
}

impl Versions {
    async fn start(plan: Plan, size: u64) -> Self {
        let regions = plan.regions.clone();
        let cluster = Cluster::start(plan).await;
        // On a fast link, a copy that a push waits for is never a delta.
        cluster.nodes[0].set_ack(1).await;

        let latest = random(1, size as usize);
        let base = cluster.nodes[0].push(&latest).await;
        cluster.nodes[0].propose(manifest_of(base, size)).await;
        cluster.wait_known(&base).await;
        read_all(cluster.nodes.last().unwrap().open(&base).await).await.unwrap();
        for (node, _) in cluster.nodes.iter().zip(&regions).filter(|(_, region)| Some(*region) == regions.last()) {
            until("the region has the base", || node.replication.deltas().held(base).is_some()).await;
        }
        Self { cluster, base, latest }
    }

    async fn push_next(&mut self) -> Digest {
        self.latest.iter_mut().step_by(100_000).for_each(|byte| *byte = byte.wrapping_add(1));
        let digest = self.cluster.nodes[0].push(&self.latest).await;
        self.cluster.wait_known(&digest).await;
        digest
    }

    /// Pulls the next version at the last node. Returns the bytes that were sent without a delta.
    async fn plain_bytes(&mut self) -> u64 {
        let (digest, nodes) = (self.push_next().await, &self.cluster.nodes);
        let sent = || nodes.iter().map(|node| node.tamper.bytes()).sum::<u64>();
        let before = sent();
        assert!(read_all(nodes.last().unwrap().open(&digest).await).await.unwrap() == self.latest);
        sent() - before
    }

    fn filter(&self, filter: impl Fn(DeltaFrames) -> DeltaFrames + Send + 'static) {
        self.cluster.nodes[0].tamper.filter_deltas(move |frames| {
            filter(frames.try_filter(|frame| std::future::ready(*frame != DeltaFrame::Working)).boxed())
        });
    }
}

fn manifest_of(layer: Digest, size: u64) -> Command {
    Command::PutManifest(Box::new(PutManifest {
        repo: repo(),
        digest: Digest::sha256_of(b"{}"),
        media_type: portolan_oci::media_type::OCI_MANIFEST.to_owned(),
        size: 2,
        bytes: ManifestBytes::Inline(Bytes::from_static(b"{}")),
        children: vec![Child { digest: layer, size, kind: ChildKind::Blob }],
        subject: None,
        artifact_type: None,
        annotations: [].into(),
        tags: Vec::new(),
        by: String::new(),
        absent: Vec::new(),
        groups: 0,
        is_durable: true,
        condition: None,
        evidence: Default::default(),
    }))
}

/// Repeats a frame ten times per second.
fn beats(frame: DeltaFrame) -> DeltaFrames {
    let delayed = async |frame| {
        sleep(Duration::from_millis(100)).await;
        Ok(frame)
    };
    repeat(frame).then(delayed).boxed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn pulls_at_all_nodes_of_a_region_cross_the_wan_once_even_if_the_delta_outlasts_their_timeouts() {
    let mut plan = plan(&["a", "b", "b", "b"]);
    plan.config.stall_timeout_ms = 10_000;
    let mut versions = Versions::start(plan, SIZE).await;
    for round in 1..=4 {
        if round == 4 {
            versions.cluster.nodes[0]
                .tamper
                .filter_deltas(|all| beats(DeltaFrame::Working).take(120).chain(all).boxed());
        }
        let (digest, nodes) = (versions.push_next().await, &versions.cluster.nodes);
        // As containerd asks.
        let range = || (round == 2).then_some(0..SIZE);
        let pulls =
            nodes[1..].iter().map(async |node| read_all(node.replication.open(&digest, range()).await.unwrap()).await);
        assert!(join_all(pulls).await.into_iter().all(|bytes| bytes.unwrap() == versions.latest));
        assert_eq!(
            (nodes[0].tamper.deltas(), nodes[0].tamper.bytes()),
            (round, SIZE),
            "only the base is sent as it is"
        );
    }
    let saved: u64 = versions.cluster.nodes.iter().map(|node| node.replication.deltas().saved_bytes()).sum();
    assert!((4 * SIZE - 20_000..4 * SIZE).contains(&saved), "{saved}");
    versions.cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn each_failure_continues_as_an_ordinary_transfer_at_the_first_missing_chunk() {
    let mut versions = Versions::start(plan(&["a", "b"]), SIZE).await;
    let bytes = |bytes| Some(Ok(DeltaFrame::Bytes(Bytes::from_static(bytes))));
    for end in
        [None, Some(Err(PeerError::Stopped)), bytes(b"\xff\xff\xff\xff"), bytes(b"\0\0\0\0"), bytes(b"\x01\0\0\0x")]
    {
        let case = format!("{end:?}");
        // The base and two segments.
        versions.filter(move |frames| frames.take(3).chain(iter(end.clone())).boxed());
        assert!((MIB..2 * MIB).contains(&versions.plain_bytes().await), "{case}");
    }
    versions.filter(|frames| iter([Ok(DeltaFrame::Base(Digest::sha256_of(b"other")))]).chain(frames.skip(1)).boxed());
    assert_eq!(versions.plain_bytes().await, SIZE, "a base that was not proposed");
    versions.filter(|frames| frames);
    versions.latest = random(2, SIZE as usize);
    assert_eq!(versions.plain_bytes().await, SIZE, "unrelated content");

    versions.filter(|_| iter([Err(PeerError::Malformed("unimplemented".to_owned()))]).boxed());
    let sender = Arc::clone(&versions.cluster.nodes[0].tamper);
    assert_eq!(versions.plain_bytes().await + versions.plain_bytes().await, 2 * SIZE);
    assert_eq!(sender.deltas(), 8, "an older peer is asked once");
    assert!(sender.accusations().is_empty());
    versions.cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_valid_delta_of_other_content_reaches_no_reader() {
    let mut versions = Versions::start(plan(&["a", "b"]), SIZE).await;
    let recorded = Arc::new(parking_lot::Mutex::new(Vec::new()));
    let recording = Arc::clone(&recorded);
    versions.filter(move |frames| {
        let recording = Arc::clone(&recording);
        frames.inspect(move |frame| recording.lock().push(frame.clone())).boxed()
    });
    assert_eq!(versions.plain_bytes().await, 0);
    let saved = versions.cluster.nodes[1].replication.deltas().saved_bytes();
    versions.filter(move |_| iter(recorded.lock().clone()).boxed());
    assert_eq!(versions.plain_bytes().await, SIZE);
    assert_eq!(versions.cluster.nodes[1].replication.deltas().saved_bytes(), saved, "no chunk may be written");
    versions.cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_damaged_base_on_either_side_costs_only_time() {
    for damaged in [0, 1] {
        let mut versions = Versions::start(plan(&["a", "b"]), SIZE).await;
        let (base, file) = (versions.base, versions.cluster.nodes[damaged].wait_recorded(&versions.base).await);
        versions.cluster.damage(damaged, &base, file);
        assert_eq!(versions.plain_bytes().await, SIZE);
        let nodes = &versions.cluster.nodes;
        assert_eq!((nodes[0].tamper.deltas(), nodes[0].tamper.accusations().len()), (1, 0));
        until("the receiver has no damaged file", || !nodes[1].recorded(&base).contains(&file)).await;
        versions.cluster.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_reader_waits_neither_for_a_busy_sender_nor_for_the_bytes_before_a_distant_range() {
    let mut plan = plan(&["a", "b"]);
    plan.config.delta_below_bytes_per_second = u64::MAX;
    let mut versions = Versions::start(plan, 34 * MIB).await;
    versions.filter(|_| beats(DeltaFrame::Queued));
    assert_eq!(versions.plain_bytes().await, 34 * MIB);
    // A delta that makes progress forever.
    let base = DeltaFrame::Base(versions.base);
    versions.filter(move |_| {
        let start = iter([base.clone(), DeltaFrame::Bytes(Bytes::from_static(b"\0\0\x01\0"))]).map(Ok);
        start.chain(beats(DeltaFrame::Bytes(Bytes::from_static(b"x")))).boxed()
    });
    let (digest, node) = (versions.push_next().await, &versions.cluster.nodes[1]);
    let whole = node.open(&digest).await;
    let end = tokio::time::timeout(crate::cluster::TIMEOUT, node.replication.open(&digest, Some(33 * MIB..34 * MIB)));
    assert!(read_all(end.await.unwrap().unwrap()).await.unwrap() == versions.latest[33 << 20..]);
    assert!(read_all(whole).await.unwrap() == versions.latest);
    versions.cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn the_setting_the_link_and_a_waiting_push_decide() {
    let mut auto = plan(&["a", "b"]);
    auto.config.deltas = DeltaMode::Auto;
    let mut versions = Versions::start(auto.clone(), SIZE).await;
    assert_eq!(versions.plain_bytes().await, SIZE, "a fast link");
    let limits = vec![BandwidthLimit { from: None, to: None, class: None, bytes_per_second: 10_000 }];
    versions.cluster.nodes[1].propose(Command::SetBandwidth(BandwidthRow { limits })).await;
    assert_eq!(versions.plain_bytes().await, 0, "a limited link");
    versions.cluster.shutdown().await;

    auto.config.delta_below_bytes_per_second = u64::MAX;
    for (deltas, expected) in [(DeltaMode::Auto, 0), (DeltaMode::Never, 4 * MIB)] {
        auto.config.deltas = deltas;
        let mut versions = Versions::start(auto.clone(), 4 * MIB).await;
        assert_eq!(versions.plain_bytes().await, expected, "a link that was measured as slow");
        versions.cluster.shutdown().await;
    }

    let mut versions = Versions::start(plan(&["a", "b"]), SIZE).await;
    versions.cluster.nodes[1].set_ack(2).await;
    assert_eq!(versions.plain_bytes().await, SIZE, "a push waits");
    versions.cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_transfer_that_a_restart_has_interrupted_uses_a_delta_again() {
    let mut versions = Versions::start(plan(&["a", "b", "c"]), SIZE).await;
    versions.filter(|frames| frames.take(2).chain(beats(DeltaFrame::Working)).boxed());
    let digest = versions.push_next().await;
    let mut interrupted = versions.cluster.nodes[2].open(&digest).await;
    read_first(&mut interrupted, MIB / 2).await;
    versions.filter(|frames| frames);
    versions.cluster.restart(2, |_| drop(interrupted)).await;
    assert!(read_all(versions.cluster.nodes[2].open(&digest).await).await.unwrap() == versions.latest);
    assert_eq!(versions.cluster.nodes[0].tamper.bytes(), SIZE, "only the base is sent as it is");
    versions.cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn an_edge_node_takes_the_base_from_its_cache() {
    let mut versions = Versions::start(Plan { last_role: NodeRole::Edge, ..plan(&["a", "b", "c"]) }, SIZE).await;
    assert_eq!(versions.plain_bytes().await, 0);
    versions.cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_thousand_sites_share_one_encoding_and_only_unused_deltas_make_room() {
    let mut plan = plan(&["a"]);
    plan.config.delta_cache_bytes = 150_000;
    let mut versions = Versions::start(plan, SIZE).await;
    let (deltas, bases) = (Arc::clone(versions.cluster.nodes[0].replication.deltas()), [versions.base]);
    let offer = async |digest| loop {
        match deltas.offer(SizedBlob { digest, size: SIZE }, &bases).await {
            DeltaOffer::Ready(delta) => return Some(delta),
            DeltaOffer::Refused => return None,
            DeltaOffer::Pending => {}
        }
    };
    versions.latest[..100_000].copy_from_slice(&random(3, 100_000));
    let first = versions.push_next().await;
    let all: Vec<_> = join_all((0..1_000).map(|_| offer(first))).await.into_iter().map(Option::unwrap).collect();
    assert!(all.iter().all(|delta| Arc::ptr_eq(delta, &all[0])));
    assert!(offer(versions.push_next().await).await.is_none(), "both do not fit");
    drop(all);
    assert!(offer(versions.push_next().await).await.is_some());
    drop(deltas);
    versions.cluster.shutdown().await;
}
