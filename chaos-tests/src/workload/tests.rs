//! Tests the clients with an in-memory registry: their choices depend only on seeds and responses, and the frequencies
//! are those of the mix.

use super::client::{Client, Shared};
use super::fake_registry::FakeRegistry;
use super::mix::{Kind, Mix};
use super::plan::{Plan, kept_tag};
use super::recorder::{Clock, Recorder, call_name};
use super::transport::{HttpResponse, Request, Transport};
use super::{Workload, turn};
use crate::history::{Call, History, Outcome, Record, Response};
use crate::run_content::{Parts, RunContent};
use parking_lot::Mutex;
use portolan_test_kit::cluster::Node;
use portolan_test_kit::seed;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

const REGIONS: [&str; 3] = ["a", "b", "c"];
const CLIENTS: u32 = 9;

fn plan(seed: u64, mix: Mix) -> Plan {
    // The smallest possible sizes, because the content does not matter here.
    Plan { seed, mix, pause: Duration::ZERO, scale: 1e-5, ..Plan::default() }
}

fn shared(plan: Plan, run_content: Arc<RunContent>) -> Arc<Shared> {
    let regions = REGIONS.map(Into::into).to_vec();
    Arc::new(Shared::new(plan, run_content, regions).unwrap())
}

/// Runs clients concurrently and returns their history.
async fn run_clients<D: Transport>(shared: &Arc<Shared>, turns: usize, clients: Vec<(u32, Arc<D>)>) -> History {
    let (recorder, records) = Recorder::start(Clock::default(), None).unwrap();
    let (_stop, stopped) = watch::channel(false);
    let runs = clients.into_iter().map(|(number, transport)| {
        let region = REGIONS[number as usize % 3].into();
        let mut client = Client::new(number, region, Arc::clone(shared), transport, records.clone(), stopped.clone());
        async move { turn::run(&mut client, Some(turns)).await }
    });
    futures::future::join_all(runs).await;
    drop(records);
    recorder.finish().await.unwrap()
}

async fn run(seed: u64, mix: Mix, lost: u32, turns: usize) -> History {
    let transport = Arc::new(FakeRegistry::new(seed, lost));
    let clients = (0..CLIENTS).map(|number| (number, Arc::clone(&transport))).collect();
    run_clients(&shared(plan(seed, mix), Arc::default()), turns, clients).await
}

fn share(history: &History, test: impl Fn(&Record) -> bool) -> f64 {
    history.0.iter().filter(|record| test(record)).count() as f64 / history.0.len() as f64
}

/// Records the requests of a client and their responses.
struct Recording<D> {
    transport: Arc<D>,
    entries: Mutex<Vec<(String, HttpResponse)>>,
}

impl<D: Transport> Transport for Recording<D> {
    async fn send(&self, request: Request) -> HttpResponse {
        let place = {
            let mut entries = self.entries.lock();
            entries.push((format!("{request:?}"), HttpResponse::default()));
            entries.len() - 1
        };
        let response = self.transport.send(request).await;
        self.entries.lock()[place].1 = response.clone();
        response
    }
}

/// Returns the recorded responses as long as the requests are the same.
struct Replay {
    entries: Mutex<VecDeque<(String, HttpResponse)>>,
    mismatch: Mutex<Option<(String, String)>>,
}

impl Transport for Replay {
    async fn send(&self, request: Request) -> HttpResponse {
        let entry = self.entries.lock().pop_front();
        let (expected, response) = entry.unwrap_or_else(|| ("nothing".to_owned(), HttpResponse::default()));
        let actual = format!("{request:?}");
        if actual != expected {
            self.mismatch.lock().get_or_insert((expected, actual));
        }
        response
    }
}

#[tokio::test]
async fn choices_depend_only_on_the_seed_and_the_responses() {
    const TURNS: usize = 120;
    let seed = seed();
    for mix in [Mix::writes(), Mix::uploads()] {
        let (transport, run_content) = (Arc::new(FakeRegistry::new(seed, 10)), Arc::<RunContent>::default());
        let recordings: Vec<_> = (0..CLIENTS)
            .map(|_| Arc::new(Recording { transport: Arc::clone(&transport), entries: Mutex::default() }))
            .collect();
        let clients = (0..).zip(recordings.iter().cloned()).collect();
        run_clients(&shared(plan(seed, mix.clone()), Arc::clone(&run_content)), TURNS, clients).await;

        // Alone and without delays, each client gets the same responses and sends the same requests. With another seed
        // it does not.
        for (number, recording) in (0..).zip(&recordings) {
            for other_seed in [false, true] {
                let entries: VecDeque<_> = recording.entries.lock().clone().into();
                assert!(entries.len() > TURNS, "{} requests", entries.len());
                let replay = Arc::new(Replay { entries: Mutex::new(entries), mismatch: Mutex::default() });
                let plan = plan(seed ^ u64::from(other_seed), mix.clone());
                run_clients(&shared(plan, Arc::clone(&run_content)), TURNS, vec![(number, Arc::clone(&replay))]).await;
                let (left, mismatch) = (replay.entries.lock().len(), replay.mismatch.lock().clone());
                if other_seed {
                    assert!(mismatch.is_some(), "client {number} sends the same requests with another seed");
                } else {
                    assert!(mismatch.is_none() && left == 0, "client {number}: {left} requests left, {mismatch:#?}");
                }
            }
        }
    }
}

#[tokio::test]
async fn about_19_of_20_calls_of_the_study_mix_are_reads() {
    let history = run(seed(), Mix::study(), 0, 1200).await;
    let reads = share(&history, |record| !record.call.is_write());
    let blobs = share(&history, |record| matches!(record.call, Call::GetBlob { .. }));
    let tags = share(&history, |record| matches!(record.call, Call::GetTag { .. } | Call::GetManifest { .. }));
    eprintln!("{} calls: reads {reads:.3}, of blobs {blobs:.3}, of manifests {tags:.3}", history.0.len());
    assert!((0.94..0.96).contains(&reads), "{reads}");
    assert!(blobs > tags && tags > 0.25, "an image has more blobs than manifests: {blobs} {tags}");
}

#[tokio::test]
async fn every_mix_has_all_kinds_of_calls_and_mainly_its_own() {
    let seed = seed();
    type Test = fn(&Call) -> bool;
    let is_of_tag: Test = |call| matches!(call, Call::PutTag { .. } | Call::GetTag { .. } | Call::DeleteTag { .. });
    let cases: [(&str, Mix, Test, f64); 4] = [
        ("writes", Mix::writes(), Call::is_write, 0.5),
        ("tags", Mix::tags(), is_of_tag, 0.55),
        ("deletes", Mix::deletes(), Call::is_write, 0.5),
        ("uploads", Mix::uploads(), |call| matches!(call, Call::PutBlob { .. }), 0.35),
    ];
    for (name, mix, own, minimum) in cases {
        let mut history = run(seed, mix, 0, 300).await;
        let mut calls_by_name: BTreeMap<&str, usize> = BTreeMap::new();
        history.0.iter().for_each(|record| *calls_by_name.entry(call_name(&record.call)).or_default() += 1);
        assert_eq!(calls_by_name.len(), 13, "{name}: {calls_by_name:?}");
        eprintln!("{name}: {calls_by_name:?}");
        // Every upload begins with a HEAD, whatever its purpose.
        history.0.retain(|record| !matches!(record.call, Call::HeadBlob { .. }));
        let found = share(&history, |record| own(&record.call));
        assert!(found > minimum, "{name}: {found}");
    }
}

#[tokio::test]
async fn clients_survive_lost_responses_and_never_push_a_digest_twice() {
    let history = run(seed(), Mix::writes(), 15, 150).await;
    let unknown = share(&history, |record| record.outcome() == Outcome::Unknown);
    assert!((0.02..0.4).contains(&unknown), "{unknown}");
    let mut pushed: BTreeMap<&str, usize> = BTreeMap::new();
    for record in &history.0 {
        if let Call::PutTag { digest, .. } = &record.call {
            *pushed.entry(digest).or_default() += 1;
        }
    }
    assert!(pushed.len() > 200 && pushed.values().all(|times| *times == 1), "{pushed:?}");
    for blob in history.filter(|record| matches!(record.call, Call::PutBlob { .. }) && record.is_ok()) {
        assert_eq!(blob.seen.status, Some(201), "only the closing PUT acknowledges an upload: {blob:?}");
    }
    for client in 0..CLIENTS * 2 {
        let calls: Vec<_> = history.0.iter().filter(|record| record.client == client).collect();
        assert!(calls.len() > 3, "client {client} made {} calls", calls.len());
        assert!(calls.windows(2).all(|two| two[0].end <= two[1].start), "client {client} makes two calls at once");
    }
}

#[tokio::test]
async fn two_clients_race_for_the_same_tag_with_different_manifests() {
    let history = run(seed(), Mix::tags(), 0, 100).await;
    let puts: Vec<_> = history.0.iter().filter(|record| matches!(record.call, Call::PutTag { .. })).collect();
    let races = puts.iter().filter(|put| put.client % 2 == 1).filter(|twin| {
        puts.iter().any(|put| {
            let (Call::PutTag { repo, tag, digest }, Call::PutTag { repo: same, tag: name, digest: theirs }) =
                (&put.call, &twin.call)
            else {
                return false;
            };
            let together = put.start < twin.end && twin.start < put.end;
            put.client + 1 == twin.client && together && (repo, tag) == (same, name) && digest != theirs
        })
    });
    let races = races.count();
    assert!(races > 30, "{races}");
}

#[tokio::test]
async fn a_renewed_image_gets_another_tag_and_is_pulled() {
    let mix = Mix { turns: vec![(Kind::Renew, 1)], ..Mix::deletes() };
    let plan = Plan { repos: 1, ruled_repos: 1, ..plan(seed(), mix) };
    let transport = Arc::new(FakeRegistry::new(1, 0));
    let clients = (0..CLIENTS).map(|number| (number, Arc::clone(&transport))).collect();
    // The first turn pushes another image.
    let history = run_clients(&shared(plan, Arc::default()), 3, clients).await;
    for id in (0..CLIENTS).map(|number| number * 2) {
        let pushed = |name: &str| -> Vec<String> {
            let is_push = |record: &&Record| matches!(&record.call, Call::PutTag { tag, .. } if tag == name);
            let digests = history.0.iter().filter(is_push).filter_map(|record| record.call.digest());
            digests.map(str::to_owned).collect()
        };
        let kept = kept_tag(id);
        assert_eq!((pushed(&kept).len(), pushed(&kept)), (2, pushed(&format!("t-{id}"))));
        let pulls = history.filter(|record| matches!(&record.call, Call::GetTag { tag, .. } if *tag == kept));
        assert_eq!(pulls.count(), 2);
    }
}

#[tokio::test]
async fn a_client_deletes_all_but_its_latest_manifests() {
    let mix = Mix { turns: vec![(Kind::Push, 1)], indexes: 0, ..Mix::deletes() };
    let plan = Plan { kept_manifests: Some(5), ..plan(seed(), mix) };

    let history = run_clients(&shared(plan, Arc::default()), 20, vec![(0, Arc::new(FakeRegistry::new(1, 0)))]).await;

    let digests = |name: &str| -> Vec<&str> {
        let calls = history.0.iter().map(|record| &record.call).filter(|call| call_name(call) == name);
        calls.filter_map(Call::digest).collect()
    };
    assert_eq!(digests("delete_manifest"), digests("put_tag")[..15]);
}

#[tokio::test]
async fn a_client_makes_one_late_push_in_a_period() {
    let mix = Mix { turns: vec![(Kind::List, 1)], indexes: 0, ..Mix::deletes() };
    let plan = Plan { late_push_period: Some(Duration::from_secs(3_600)), ..plan(seed(), mix) };

    let history = run_clients(&shared(plan, Arc::default()), 20, vec![(0, Arc::new(FakeRegistry::new(1, 0)))]).await;

    let pushes = history.0.iter().filter(|record| call_name(&record.call) == "put_tag");
    assert_eq!(pushes.count(), 2, "the push of the first turn, and the late one");
}

/// Accepts the start of uploads, and ends the run at the first one.
struct StopAtUpload(watch::Sender<bool>);

impl Transport for StopAtUpload {
    async fn send(&self, request: Request) -> HttpResponse {
        let status = if request.method == reqwest::Method::HEAD { 404 } else { 202 };
        self.0.send_replace(status == 202);
        let seen = Response { status: Some(status), complete: true, ..Response::default() };
        HttpResponse { seen, location: Some("/v2/a/b/blobs/uploads/1".to_owned()), ..HttpResponse::default() }
    }
}

#[tokio::test]
async fn an_upload_that_the_end_of_the_run_interrupts_is_not_acknowledged() {
    let (recorder, records) = Recorder::start(Clock::default(), None).unwrap();
    let (stop, stopped) = watch::channel(false);
    let shared = shared(plan(seed(), Mix::uploads()), Arc::default());
    let mut client = Client::new(0, "a".into(), shared, StopAtUpload(stop), records, stopped);
    super::chunk_uploader::turn(&mut client).await;
    drop(client);
    let history = recorder.finish().await.unwrap();
    assert_eq!(history.0.len(), 1);
    assert_eq!(history.0[0].outcome(), Outcome::Unknown, "{history:#?}");
}

#[tokio::test]
async fn clients_retry_without_any_node_and_stop_with_their_workload() {
    // No node listens at this address.
    let address = || "127.0.0.1:1".to_owned();
    let node = |region: &str| Node {
        id: 0,
        name: region.to_owned(),
        region: region.to_owned(),
        registry: address(),
        ops: address(),
        peer: address(),
        pid: 0,
        data: std::path::PathBuf::new(),
    };
    let running = Workload::start(&REGIONS.map(node), plan(seed(), Mix::writes())).unwrap();
    let mut counts = running.watch();
    let limit = Duration::from_secs(60);
    let busy = tokio::time::timeout(limit, counts.wait_for(|counts| counts.calls > 200)).await.unwrap();
    let seen = busy.unwrap().clone();
    assert_eq!((seen.ok, seen.failed + seen.unknown), (0, seen.calls));
    drop(running);
    // The recorder ends after the last client.
    let ended = async { while counts.changed().await.is_ok() {} };
    tokio::time::timeout(limit, ended).await.unwrap();
}

/// Returns the same manifest for every request.
struct FixedManifest(Vec<u8>, String);

impl Transport for FixedManifest {
    async fn send(&self, _: Request) -> HttpResponse {
        let digest = Some(self.1.clone());
        let seen = Response { status: Some(200), complete: true, digest, ..Response::default() };
        HttpResponse { seen, body: self.0.clone(), ..HttpResponse::default() }
    }
}

#[tokio::test]
async fn a_correct_manifest_has_the_pushed_bytes_and_the_requested_digest() {
    let run_content = Arc::<RunContent>::default();
    let parts = Parts::Image { config: run_content.blob(1, 10), layers: Vec::new() };
    let made = run_content.manifest("1".to_owned(), parts.clone());
    let other = run_content.manifest("2".to_owned(), parts.clone());
    let never = crate::run_content::Manifest::new("3".to_owned(), parts);
    let mut flipped = made.bytes();
    flipped[0] ^= 1;
    for (body, digest, by_tag, by_digest) in [
        (made.bytes(), made.digest, true, true),
        (flipped, made.digest, false, false),
        // The manifest of another push: correct for a tag, which may name any manifest, and wrong for a digest.
        (other.bytes(), other.digest, true, false),
        (never.bytes(), never.digest, false, false),
    ] {
        let (recorder, records) = Recorder::start(Clock::default(), None).unwrap();
        let (_stop, stopped) = watch::channel(false);
        let transport = FixedManifest(body, digest.to_string());
        let shared = shared(plan(1, Mix::study()), Arc::clone(&run_content));
        let mut client = Client::new(0, "a".into(), shared, transport, records, stopped);
        assert_eq!(client.get_tag(0, "r", "t").await.is_some(), by_tag);
        assert_eq!(client.get_manifest(0, "r", made.digest).await.is_some(), by_digest);
        drop(client);
        let history = recorder.finish().await.unwrap();
        let correct: Vec<_> = history.0.iter().map(|record| record.seen.correct).collect();
        assert_eq!(correct, [Some(by_tag), Some(by_digest)], "{history:#?}");
    }
}
