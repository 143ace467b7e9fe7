//! Runs the workload of the chaos tests without faults: every call must succeed with correct content.

use portolan_chaos_tests::history::{Call, History, Outcome, Record};
use portolan_chaos_tests::workload::{Counts, Mix, Plan, Workload};
use portolan_test_kit::client::Failure;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::{Result, seed, wait};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

const LENGTH: Duration = Duration::from_secs(20);

/// Number of different calls.
const KINDS: usize = 13;

/// Time limit until each kind of call has occurred, and many tags were written.
const KINDS_WITHIN: Duration = Duration::from_secs(240);

/// Time limit for reading a tag.
const WITHIN: Duration = Duration::from_secs(30);

/// Repository and tag.
type Name<'a> = (&'a str, &'a str);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_production_workload_gets_correct_responses_and_loses_no_tag() -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    for node in 0..cluster.nodes().len() {
        cluster.wait_writable(node).await?;
    }
    let folder = tempfile::tempdir()?;
    let path = folder.path().join("history.jsonl");
    let plan = Plan { seed: seed(), mix: Mix::study(), file: Some(path.clone()), ..Plan::default() };
    let running = Workload::start(cluster.nodes(), plan)?;
    let (mut counts, run_content, began) = (running.watch(), running.run_content(), Instant::now());
    let has_tags = |counts: &Counts| counts.by_call.get("put_tag").is_some_and(|puts| *puts >= 150);
    let all = |counts: &Counts| began.elapsed() >= LENGTH && counts.by_call.len() == KINDS && has_tags(counts);
    // The rarest call has a frequency of one in four hundred, which takes longer on a slow machine.
    let every_kind = tokio::time::timeout(KINDS_WITHIN, counts.wait_for(all)).await.is_ok_and(|seen| seen.is_ok());
    let history = running.stop().await?;
    let counts = counts.borrow().clone();
    eprintln!("{counts:#?}");

    let wrong: Vec<_> = history.filter(|record| record.seen.correct == Some(false)).collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
    let failed: Vec<_> = history.filter(is_unexpected_failure).collect();
    assert!(failed.is_empty(), "nothing was broken: {failed:#?}");
    let refused = history.filter(is_refused).count();
    assert!(refused * 20 < history.0.len(), "{refused} calls of {} were refused", history.0.len());
    assert!(every_kind, "not every kind of call in {KINDS_WITHIN:?}: {:?}", counts.by_call);
    for client in history.0.iter().map(|record| record.region.as_str()).collect::<BTreeSet<_>>() {
        assert!(counts.last_write.contains_key(client) && counts.last_read.contains_key(client), "{client}");
    }
    let paged = |record: &Record| matches!(&record.call, Call::ListTags { last: Some(_), .. }) && record.is_ok();
    assert!(history.filter(paged).count() > 0, "no list has a second page");
    let reads = history.filter(|record| !record.call.is_write()).count() as f64 / history.0.len() as f64;
    assert!((0.85..0.99).contains(&reads), "{reads} of the calls read");
    assert_eq!(History::read(std::fs::File::open(path)?)?, history);

    let tags = last_writes(&history);
    assert!(tags.len() > 20, "{} tags", tags.len());
    let registry = cluster.registry(0);
    for ((repo, tag), candidates) in &tags {
        let found = wait::until(&format!("{repo}:{tag}"), WITHIN, async || match registry.manifest(repo, tag).await {
            Ok(found) => Ok(Some(found)),
            Err(Failure::Status { status, .. }) if status == 404 => Ok(None),
            Err(other) => Err(other.to_string()),
        })
        .await?;
        let digest = found.as_ref().map(|found| found.digest.as_str());
        assert!(candidates.contains(&digest), "{repo}:{tag} is {digest:?}, not one of {candidates:?}");
        if let Some(found) = &found {
            assert_eq!(Some(&found.bytes), run_content.get_manifest(&found.digest).map(|made| made.bytes()).as_ref());
        }
    }
    cluster.stop().await?;
    Ok(())
}

/// Whether a call failed without a reason in a healthy cluster.
fn is_unexpected_failure(record: &Record) -> bool {
    // Another client may have deleted the object, but never ends an upload of this one.
    let is_deleted = record.is_absent() && !matches!(record.call, Call::PutBlob { .. });
    // An image cannot be deleted before the index that lists it.
    let is_listed = record.seen.status == Some(405) && matches!(record.call, Call::DeleteManifest { .. });
    // The client itself has cut its connections too often.
    let is_cut = record.seen.status.is_none() && matches!(record.call, Call::PutBlob { .. });
    record.outcome() != Outcome::Ok && !is_deleted && !is_listed && !is_cut && !is_refused(record)
}

/// Whether a node asked for a retry: on a busy machine, the leader may seem lost for a short time.
fn is_refused(record: &Record) -> bool {
    record.seen.status == Some(503) && record.seen.retry_after
}

/// The possible final values of each tag: the last write, concurrent writes, and writes without a response. `None` is a
/// deletion.
fn last_writes(history: &History) -> BTreeMap<Name<'_>, BTreeSet<Option<&str>>> {
    let mut writes: BTreeMap<Name, Vec<(&Record, Option<&str>)>> = BTreeMap::new();
    let mut deleted: BTreeMap<Name, Vec<&Record>> = BTreeMap::new();
    for record in history.filter(|record| record.outcome() != Outcome::Failed) {
        match &record.call {
            Call::PutTag { repo, tag, digest } => writes.entry((repo, tag)).or_default().push((record, Some(digest))),
            Call::DeleteTag { repo, tag } => writes.entry((repo, tag)).or_default().push((record, None)),
            Call::DeleteManifest { repo, digest } => deleted.entry((repo, digest)).or_default().push(record),
            _ => {}
        }
    }
    let mut tags = BTreeMap::new();
    for (name, writes) in writes {
        let candidates: &mut BTreeSet<_> = tags.entry(name).or_default();
        for (write, digest) in &writes {
            let is_over = |other: &Record| write.is_ok() && other.is_ok() && other.start > write.end;
            if writes.iter().any(|(other, _)| is_over(other)) {
                continue;
            }
            // The deletion of a manifest removes its tags too, including those of concurrent pushes.
            let with_it = digest.and_then(|digest| deleted.get(&(name.0, digest)));
            let deletes = with_it.map(Vec::as_slice).unwrap_or_default();
            if !deletes.is_empty() {
                candidates.insert(None);
            }
            if !deletes.iter().any(|delete| is_over(delete)) {
                candidates.insert(*digest);
            }
        }
    }
    tags
}
