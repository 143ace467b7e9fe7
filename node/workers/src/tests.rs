#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

use super::{CancellationToken, Duration, Instant, RetryTimes, WorkerSet};
use std::future::{pending, ready};
use tokio::sync::mpsc;

const HOUR: Duration = Duration::from_secs(3_600);
const MS: Duration = Duration::from_millis(1);

fn workers() -> WorkerSet {
    let retries = RetryTimes { first_backoff: MS, max_backoff: 300 * MS, tolerated: 600 * MS, panic_shown: 50 * MS };
    WorkerSet { retries, ..WorkerSet::new(&CancellationToken::new()) }
}

async fn soon<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(60), work).await.unwrap()
}

#[tokio::test]
async fn a_loop_that_panics_stays_failed() {
    let workers = workers();
    workers.spawn("done", async {});
    workers.spawn("broken", async { panic!("{}", "x".repeat(1_000)) });
    assert_eq!(soon(workers.failed()).await, ("broken", format!("panic: {}", "x".repeat(293))));
    workers.shutdown().await;
    assert_eq!(workers.failures().len(), 1);
}

#[tokio::test]
async fn a_controller_recovers_from_a_panic() {
    let (workers, (ran, mut runs)) = (workers(), mpsc::unbounded_channel());
    let (set, mut is_broken) = (workers.clone(), true);
    let wake = workers.controller("gc", HOUR, move || {
        assert!(!std::mem::take(&mut is_broken), "bad row");
        ready(ran.send(set.failures().remove("gc")).map(|()| HOUR))
    });
    for failure in [Some("panic: bad row"), None] {
        wake.notify_one();
        assert_eq!(soon(runs.recv()).await.unwrap().as_deref(), failure);
    }
}

#[tokio::test]
async fn errors_back_off_and_count_as_failing_once_they_last() {
    let (workers, (ran, runs), began) = (workers(), mpsc::unbounded_channel(), Instant::now());
    workers.controller("gc", Duration::ZERO, move || {
        ran.send(()).unwrap();
        ready(Err("disk"))
    });
    assert_eq!(soon(workers.failed()).await, ("gc", "disk".to_owned()));
    assert!(began.elapsed() >= workers.retries.tolerated);
    // After 0, 1, 3 and so on up to 511 ms, and after 811 ms. A busy machine takes fewer steps.
    assert!(runs.len() <= 11, "{}", runs.len());
}

#[tokio::test]
async fn a_shutdown_cancels_a_step() {
    let (workers, (ran, mut runs)) = (workers(), mpsc::unbounded_channel());
    workers.controller("gc", Duration::ZERO, move || {
        ran.send(()).unwrap();
        pending::<Result<Duration, String>>()
    });
    runs.recv().await.unwrap();
    soon(workers.shutdown()).await;
}

#[tokio::test]
async fn watched_work_fails_for_a_while_after_a_panic_and_not_after_an_error() {
    let workers = workers();
    assert_eq!(workers.watch("chore", ready(Err("full"))).await, Err("full".to_owned()));
    assert!(workers.failures().is_empty());

    let result = workers.watch::<String>("chore", async { panic!("bad row") }).await;
    assert_eq!(result, Err("panic: bad row".to_owned()));
    assert_eq!(workers.failures(), [("chore", "panic: bad row".to_owned())].into());

    soon(workers.failures.subscribe().wait_for(std::collections::BTreeMap::is_empty)).await.unwrap();
}
