//! Clusters that begin with a state: after the loss of a majority, and from a backup.

use crate::cluster::{Cluster, commit, deadline, digest, fast_config, repo};
use portolan_consensus::{
    PreloadResult, folder_before, found_restored, give_up_folder, read_stopped_node, recover_folder, replay,
};
use portolan_meta::founding::INDEX_GAP;
use portolan_meta::id::{FileId, NodeId};
use portolan_meta::outcome::Outcome;
use portolan_meta::query;
use portolan_meta::recovery::recovery;
use portolan_meta::view::{RowWrite, View, Writes};
use portolan_meta_archive::ArchiveFrame;
use portolan_store::{StateDatabase, StoreConfig};
use std::fs;
use std::path::Path;

fn recover(folder: &Path, node: u64, epoch: u64) {
    recover_folder(folder, &StoreConfig::default(), NodeId(node), epoch).expect("cannot recover the folder");
}

/// Whether a view shows the blob with this number.
fn shows(view: &dyn View, number: u64) -> bool {
    query::visible_blob(view, &repo(), &digest(number)).expect("cannot read the state").is_some()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_survivor_of_a_lost_majority_continues_with_its_whole_log() {
    let mut cluster = Cluster::start(3, 0, fast_config()).await;
    for number in 0..50 {
        cluster.put(3, number).await;
    }
    let last = cluster.node(3).consensus.status().last_log;
    for id in 1..=3 {
        cluster.kill(id).await;
    }
    let stopped = |number| read_stopped_node(cluster.folder(3), &StoreConfig::default(), |view| shows(view, number));
    assert!(stopped(49).expect("cannot read the folder") && !stopped(50).expect("cannot read the folder"));
    recover(cluster.folder(3), 3, 7);

    cluster.run(3).await;
    cluster.boot(3).await;
    for number in 0..50 {
        assert!(cluster.has_now(3, number).await, "blob {number} was acknowledged");
    }
    cluster.put(3, 50).await;
    let status = cluster.node(3).consensus.status();
    assert_eq!((status.leader, status.voters), (Some(NodeId(3)), vec![NodeId(3)]));
    assert!(status.last_log > last + INDEX_GAP);
    let view = cluster.node(3).consensus.local();
    let (row, awaited) = view.read(|view| (query::cluster(view), recovery(view)));
    assert_eq!(row.expect("a valid row").expect("a cluster").epoch, 7);
    assert_eq!(awaited.expect("a valid row").expect("a recovery").awaited, [NodeId(1), NodeId(2)].into());
    // The node cannot restart while somebody reads its state.
    drop(view);

    // Another node gives up its own state, and follows.
    for _ in 0..2 {
        give_up_folder(cluster.folder(2), &StoreConfig::default(), 7).expect("cannot give up the folder");
    }
    let before = folder_before(cluster.folder(2), 7);
    let shows_old = read_stopped_node(&before, &StoreConfig::default(), |view| shows(view, 0));
    assert!(shows_old.expect("the old data must stay readable"));
    let (transport, preload) = cluster.preload(2, 0);
    let result = preload.run().await.expect("the preload failed");
    assert!(matches!(result, PreloadResult::Loaded { applied, .. } if applied > INDEX_GAP), "{result:?}");
    drop(preload);
    transport.stop().await;
    cluster.run(2).await;
    cluster.boot(2).await;
    cluster.put(2, 51).await;
    assert!(cluster.has_now(2, 0).await && cluster.has_now(3, 51).await);

    // The new log must also survive a restart.
    cluster.kill(3).await;
    cluster.run(3).await;
    cluster.boot(3).await;
    assert!(cluster.has_now(3, 0).await && cluster.has_now(3, 51).await);
    cluster.stop().await;
}

/// Moves folders back, as if the recovery had been interrupted.
type Interruption = fn(&Path, &Path);

fn restore_log(folder: &Path, before: &Path) {
    fs::remove_dir_all(folder.join("raft")).expect("cannot remove the new log");
    fs::rename(before.join("raft"), folder.join("raft")).expect("cannot restore the old log");
}

fn prepare_log(folder: &Path, _: &Path) {
    fs::create_dir(folder.join("founding")).expect("cannot create the folder");
    fs::rename(folder.join("raft"), folder.join("founding/raft")).expect("cannot move the new log");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_continues_after_a_crash_at_any_step() {
    let interruptions: [(&str, Interruption); 6] = [
        ("the state has no snapshot yet", |folder, before| {
            restore_log(folder, before);
            fs::remove_dir_all(folder.join("state/checkpoints")).expect("cannot remove the snapshot");
        }),
        ("there is no new log yet", restore_log),
        ("the new log is incomplete", |folder, before| {
            restore_log(folder, before);
            fs::create_dir_all(folder.join("founding/raft")).expect("cannot create the folder");
        }),
        ("the new log is ready", |folder, before| {
            prepare_log(folder, before);
            fs::rename(before.join("raft"), folder.join("raft")).expect("cannot restore the old log");
        }),
        ("the old log was moved", prepare_log),
        ("everything is done", |_, _| {}),
    ];
    let mut cluster = Cluster::start(1, 0, fast_config()).await;
    for (number, (step, interrupt)) in (0..).zip(interruptions) {
        cluster.put(1, number).await;
        cluster.kill(1).await;
        let (folder, epoch) = (cluster.folder(1).to_owned(), number + 1);
        recover(&folder, 1, epoch);
        interrupt(&folder, &folder_before(&folder, epoch));
        recover(&folder, 1, epoch);
        assert!(!folder.join("founding").exists(), "{step}");
        assert!(folder_before(&folder, epoch).join("raft/CURRENT").exists(), "the old log must be kept: {step}");
        cluster.run(1).await;
        cluster.boot(1).await;
        for number in 0..=number {
            assert!(cluster.has_now(1, number).await, "blob {number}: {step}");
        }
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_folder_without_its_log_is_not_recovered() {
    let mut cluster = Cluster::start(1, 0, fast_config()).await;
    cluster.kill(1).await;
    fs::remove_file(cluster.folder(1).join("raft/CURRENT")).expect("cannot damage the log");
    let result = recover_folder(cluster.folder(1), &StoreConfig::default(), NodeId(1), 7);
    assert!(result.is_err_and(|error| error.to_string().contains("raft/CURRENT")));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_the_state_and_the_log_founds_a_cluster() {
    let mut cluster = Cluster::start(1, 1, fast_config()).await;
    cluster.put(1, 0).await;
    let (mut rows, mut index) = (Vec::new(), 0);
    let consensus = &cluster.node(1).consensus;
    consensus
        .export_state(|frame| {
            match frame {
                ArchiveFrame::Row { family, key, value } => {
                    rows.push(RowWrite::Put(family, key.into(), value.into()));
                }
                ArchiveFrame::End { index: end } => index = end,
                ArchiveFrame::Entry { .. } => panic!("the state has no entries"),
            }
            true
        })
        .expect("cannot read the state");
    for number in 1..4 {
        cluster.put(1, number).await;
    }
    let (mut log, until_ms) = (Vec::new(), consensus.time().at_ms);
    let in_log = |frame: ArchiveFrame| {
        if let ArchiveFrame::Entry { index, proposal } = frame {
            log.push(Ok((index, proposal)));
        }
        true
    };
    consensus.export_log(index, in_log).expect("cannot read the log");
    cluster.kill(1).await;
    cluster.kill(2).await;

    let folder = cluster.folder(1).to_owned();
    for part in ["raft", "state"] {
        fs::remove_dir_all(folder.join(part)).expect("cannot remove a database");
    }
    let storage = StoreConfig::default();
    let state = StateDatabase::open(&folder, &storage).expect("cannot open the state");
    state.write(&Writes { rows, ..Writes::default() }, &[]).expect("cannot write the rows");
    let replayed = replay(&state, log.into_iter(), Some(until_ms)).expect("cannot replay the log");
    assert!(replayed.index >= index + 3 && replayed.at_ms <= until_ms, "{replayed:?}");
    drop(state);
    let copies: Vec<_> = (0..4).map(|number| (digest(number), FileId(100 + u128::from(number)))).collect();
    found_restored(&folder, &storage, "test", replayed.index, &copies, None).expect("cannot found the cluster");

    cluster.run(1).await;
    cluster.boot(1).await;
    for number in 0..4 {
        assert!(cluster.has_now(1, number).await, "blob {number}");
    }
    let view = cluster.node(1).consensus.local();
    let copies = view.read(|view| query::locations(view, &digest(3))).expect("cannot read the state");
    drop(view);
    assert_eq!(copies.iter().map(|copy| copy.file).collect::<Vec<_>>(), [FileId(103)]);
    cluster.put(1, 4).await;
    let outcome = cluster.node(1).consensus.propose(commit(1, 5), deadline()).await;
    let Ok(Outcome::BlobCommitted { generation, .. }) = outcome else { panic!("{outcome:?}") };
    assert!(generation > replayed.index + INDEX_GAP);
    cluster.stop().await;
}
