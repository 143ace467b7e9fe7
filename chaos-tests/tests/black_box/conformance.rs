//! Runs the official conformance suites of the OCI distribution-spec with all categories except OCI_DATA_SPARSE: with a
//! single node, and behind a load balancer that sends each request to another node, with and without kills of
//! followers. `deploy/conformance.sh` builds the suites and runs these tests. The reports are in `PORTOLAN_REPORTS`.

mod suite;
mod tally;

use crate::buckets::shared as buckets;
use parking_lot::{Mutex, MutexGuard};
use portolan_test_kit::balancer::{Balancer, Entry};
use portolan_test_kit::bucket::Minio;
use portolan_test_kit::cluster::{Cluster, MasterKeyFile, Options};
use portolan_test_kit::data_folder::{BlobFile, blob_files};
use portolan_test_kit::image::Image;
use portolan_test_kit::{Result, seed, tool};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use suite::{Case, Suite};
use tally::{Kill, Tally, judge};

/// Number of kills. The cases that they cut run again afterwards.
const KILLS: usize = 10;
/// Interval between two kills in milliseconds. It is longer if the node has not returned by then.
const KILL_EVERY_MS: std::ops::Range<u64> = 2_500..3_500;
/// Time limit for repetitions of a suite, until there were enough kills.
const KILLED_WITHIN: Duration = Duration::from_secs(400);

/// Folder for the reports of a setting. Removes those of an earlier run.
fn reports(setting: &str, suite: Suite) -> Result<PathBuf> {
    let target = Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("conformance");
    let root = std::env::var_os("PORTOLAN_REPORTS").map_or(target, PathBuf::from);
    let folder = std::path::absolute(root)?.join(format!("{setting}-{}", suite.name()));
    if folder.exists() {
        std::fs::remove_dir_all(&folder)?;
    }
    std::fs::create_dir_all(&folder)?;
    Ok(folder)
}

/// Prints the result of a setting as one line, and writes it to the reports.
fn write_summary(
    folder: &Path,
    setting: &str,
    suite: Suite,
    runs: usize,
    tally: &Tally,
    kills: Option<usize>,
) -> Result<()> {
    let mut line = format!(
        "conformance {} {setting}: {} cases in {runs} run(s), {} passed, {} failed, {} unsupported",
        suite.name(),
        tally.cases(),
        tally.passed,
        tally.failed.len(),
        tally.unsupported.len(),
    );
    if tally.counterparts > 0 {
        line += &format!(", {} not run since their counterparts were", tally.counterparts);
    }
    if let Some(kills) = kills {
        let (cut, after) = (tally.cut.len(), tally.after_cut.len());
        line += &format!("; {kills} kills cut {cut} cases, and {after} more built on those; all passed when run again");
    }
    eprintln!("{line}");
    std::fs::write(folder.join("counts.txt"), line + "\n")?;
    Ok(())
}

/// Returns the result. After an error, adds the logs of all nodes to the reports.
fn keep_logs<T>(cluster: &Cluster, folder: &Path, result: Result<T>) -> Result<T> {
    if result.is_err() {
        for (index, node) in cluster.nodes().iter().enumerate() {
            std::fs::write(folder.join(format!("{}.log", node.name)), cluster.logs(index)?)?;
        }
    }
    result
}

/// Runs a suite once for each order of deletion that it supports, each time with new repositories.
async fn run_once(suite: Suite, program: &Path, registry: &str, folder: &Path) -> Result<Vec<Vec<Case>>> {
    let orders = match suite {
        Suite::Release => vec![(false, folder.join("blobs-first")), (true, folder.join("manifests-first"))],
        Suite::Main => vec![(true, folder.to_owned())],
    };
    let mut runs = Vec::new();
    for (manifests_first, folder) in orders {
        let repo = format!("conformance/{}-{}", suite.name(), rand::random::<u32>());
        runs.push(suite.run(program, registry, &repo, manifests_first, &folder).await?);
    }
    Ok(runs)
}

/// Checks a run without faults.
fn check_run(suite: Suite, folder: &Path, runs: &[Vec<Case>], tally: &Tally) -> Result<()> {
    tally.check()?;
    for cases in runs {
        assert!(cases.len() >= suite.min_cases(), "only {} cases of {}", cases.len(), suite.name());
    }
    if suite == Suite::Main {
        assert_eq!(suite::unsupported_features(folder)?, [] as [String; 0]);
    }
    Ok(())
}

async fn run_single(suite: Suite, test: &str) -> Result<()> {
    let Some(program) = suite.program(test) else { return Ok(()) };
    let folder = reports("single", suite)?;
    let cluster = Cluster::start(Options { regions: vec!["eu-west"], ..Options::patient() }).await?;
    run_at_first_node(suite, &program, cluster, &folder, "at a single node").await
}

async fn run_at_first_node(
    suite: Suite,
    program: &Path,
    mut cluster: Cluster,
    folder: &Path,
    setting: &str,
) -> Result<()> {
    let runs = run_once(suite, program, &cluster.nodes()[0].registry, folder).await?;
    let mut tally = Tally::default();
    runs.iter().for_each(|cases| tally.add(judge(cases, &[], &[])));
    write_summary(folder, setting, suite, runs.len(), &tally, None)?;
    keep_logs(&cluster, folder, check_run(suite, folder, &runs, &tally))?;
    cluster.stop().await?;
    Ok(())
}

/// Runs a suite at a node without caches, so that it reads each blob from the bucket once it has moved there.
async fn run_on_bucket(suite: Suite, test: &str) -> Result<()> {
    let Some(program) = suite.program(test) else { return Ok(()) };
    let Some(minio) = Minio::start_or_skip(test).await? else { return Ok(()) };
    let mut options = buckets::hurried(buckets::options(1, &[]));
    let caches = [("PORTOLAN_STORAGE_CACHE_BYTES", "1"), ("PORTOLAN_READS_CACHE_BYTES", "0")];
    options.environment.extend(caches.map(|(name, bytes)| (name, bytes.to_owned())));
    let cluster = buckets::start(&minio, options).await?;
    run_at_first_node(suite, &program, cluster, &reports("bucket", suite)?, "on a bucket").await?;
    let counts = minio.proxy.counts();
    eprintln!("{counts:?}");
    assert!(counts.writes > 0, "the suite did not reach the bucket");
    Ok(())
}

/// Runs a suite at three nodes with encrypted disks. They keep no blobs in memory, so that each read decrypts a file.
async fn run_encrypted(suite: Suite, test: &str) -> Result<()> {
    if !tool::installed_or_skip("haproxy", test) {
        return Ok(());
    }
    let Some(program) = suite.program(test) else { return Ok(()) };
    let key = MasterKeyFile::create()?;
    let mut options = Options::patient().with_master_key(&key);
    options.environment.push(("PORTOLAN_READS_CACHE_BYTES", "0".to_owned()));
    let mut cluster = Cluster::start(options).await?;
    cluster.set_encryption("all").await?;
    run_with_all_nodes(suite, &program, &cluster, ("encrypted", "on encrypted disks")).await?;
    // The suites delete their blobs.
    cluster.registry(0).push("kept", "1", &Image::seeded(1, &[100])).await?;
    let files = blob_files(&cluster.nodes()[0].data)?;
    assert!(!files.is_empty() && files.iter().all(BlobFile::is_encrypted), "{files:?}");
    cluster.stop().await?;
    Ok(())
}

/// Runs a suite behind a load balancer, first with kills of followers, then with all nodes. Then every case must pass,
/// also those that a kill has cut.
async fn run_balanced(suite: Suite, test: &str) -> Result<()> {
    if !tool::installed_or_skip("haproxy", test) {
        return Ok(());
    }
    let Some(program) = suite.program(test) else { return Ok(()) };
    let mut cluster = Cluster::start(Options::patient()).await?;
    // As after `cluster create`.
    cluster.command(0, &["repo", "set", "/", "--ack-regions", "2", "--ack-copies", "1"]).await?;
    let KilledRuns { folder, runs, tally, kills } = run_with_kills(suite, &program, &mut cluster).await?;
    run_with_all_nodes(suite, &program, &cluster, ("balanced", "behind a balancer")).await?;
    write_summary(&folder, "while followers are killed", suite, runs, &tally, Some(kills))?;
    cluster.stop().await?;
    Ok(())
}

async fn run_with_all_nodes(
    suite: Suite,
    program: &Path,
    cluster: &Cluster,
    (name, setting): (&str, &str),
) -> Result<()> {
    let folder = reports(name, suite)?;
    let balancer = Balancer::start(cluster.nodes(), &folder).await?;
    let runs = run_once(suite, program, balancer.address(), &folder).await?;
    let entries = balancer.entries().await?;
    let mut tally = Tally::default();
    runs.iter().for_each(|cases| tally.add(judge(cases, &entries, &[])));
    write_summary(&folder, setting, suite, runs.len(), &tally, None)?;
    keep_logs(cluster, &folder, check_run(suite, &folder, &runs, &tally).and_then(|()| check_distribution(&entries)))
}

/// Verifies the setting: two consecutive requests never went to the same node, and there were few connections.
fn check_distribution(entries: &[Entry]) -> Result<()> {
    let repeated = entries.windows(2).filter(|pair| pair[0].server == pair[1].server).count();
    let connections: HashSet<&str> = entries.iter().map(|entry| entry.connection.as_str()).collect();
    eprintln!("{} requests on {} connections, {repeated} to the node before", entries.len(), connections.len());
    if repeated > 0 {
        return Err(format!("{repeated} requests went to the same node as the previous one").into());
    }
    if connections.len() * 10 > entries.len() {
        return Err("the suite does not reuse its connections".into());
    }
    Ok(())
}

/// The results of all runs during kills.
struct KilledRuns {
    folder: PathBuf,
    runs: usize,
    tally: Tally,
    kills: usize,
}

async fn run_with_kills(suite: Suite, program: &Path, cluster: &mut Cluster) -> Result<KilledRuns> {
    let folder = reports("killed", suite)?;
    let balancer = Balancer::start(cluster.nodes(), &folder).await?;
    let killed = Kills::default();
    let killing = kill_followers(cluster, &balancer, &killed);
    let running = async {
        let result = run_until_killed(suite, program, &balancer, &killed, &folder).await;
        killed.stop.store(true, Ordering::SeqCst);
        result
    };
    // First the error of the kills, because a node that does not return also makes the suite fail.
    let (killing, result) = tokio::join!(killing, running);
    let (runs, tally) = keep_logs(cluster, &folder, killing.and(result))?;
    Ok(KilledRuns { folder, runs, tally, kills: killed.so_far().len() })
}

/// The kills so far, and whether to continue.
#[derive(Default)]
struct Kills {
    kills: Mutex<Vec<Kill>>,
    stop: AtomicBool,
}

impl Kills {
    fn so_far(&self) -> Vec<Kill> {
        self.lock().clone()
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Kill>> {
        self.kills.lock()
    }
}

fn now_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

/// Kills a follower with SIGKILL every few seconds and restarts it. Only one at a time, because two of three nodes
/// would leave no majority.
async fn kill_followers(cluster: &mut Cluster, balancer: &Balancer, killed: &Kills) -> Result<()> {
    let mut random = StdRng::seed_from_u64(seed());
    let names: Vec<String> = cluster.nodes().iter().map(|node| node.name.clone()).collect();
    while !killed.stop.load(Ordering::SeqCst) && killed.so_far().len() < KILLS {
        let next = tokio::time::sleep(Duration::from_millis(random.random_range(KILL_EVERY_MS)));
        let leader = cluster.leader().await?;
        let followers: Vec<usize> = (0..names.len()).filter(|node| *node != leader).collect();
        let victim = followers[random.random_range(0..followers.len())];
        let id = cluster.nodes()[victim].id;
        // Before the signal, so that no failed request is checked without it.
        killed.lock().push(Kill { node: names[victim].clone(), id, from_ms: now_ms(), ended_ms: i64::MAX });
        cluster.kill(victim).await?;
        if let Some(kill) = killed.lock().last_mut() {
            kill.ended_ms = now_ms();
        }
        // If the node returned before the load balancer has marked it as down, it would get requests during its start.
        balancer.wait_down(&names[victim]).await?;
        cluster.restart(victim)?;
        cluster.wait_writable(victim).await?;
        balancer.wait_up(&names[victim]).await?;
        next.await;
    }
    Ok(())
}

/// Repeats the suite until enough nodes were killed. Returns the number of runs and their results.
async fn run_until_killed(
    suite: Suite,
    program: &Path,
    balancer: &Balancer,
    killed: &Kills,
    folder: &Path,
) -> Result<(usize, Tally)> {
    let (mut tally, mut runs) = (Tally::default(), 0);
    let started = Instant::now();
    loop {
        let rounds = run_once(suite, program, balancer.address(), &folder.join(format!("run-{}", runs + 1))).await?;
        let entries = balancer.entries().await?;
        for cases in &rounds {
            tally.add(judge(cases, &entries, &killed.so_far()));
            runs += 1;
        }
        let kills = killed.so_far();
        if tally.unexcused() > 0 || kills.len() >= KILLS {
            std::fs::write(folder.join("kills.txt"), format!("{kills:#?}\n{tally:#?}\n"))?;
            tally.check()?;
            return Ok((runs, tally));
        }
        if started.elapsed() > KILLED_WITHIN {
            return Err(format!("only {} kills during {runs} runs", kills.len()).into());
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_release_suite_passes_on_a_single_node() -> Result<()> {
    run_single(Suite::Release, "conformance v1.1.1 at a single node").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_main_branch_suite_passes_on_a_single_node() -> Result<()> {
    run_single(Suite::Main, "conformance main at a single node").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_suites_pass_on_a_bucket() -> Result<()> {
    run_on_bucket(Suite::Release, "conformance v1.1.1 on a bucket").await?;
    run_on_bucket(Suite::Main, "conformance main on a bucket").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_suites_pass_on_encrypted_disks() -> Result<()> {
    run_encrypted(Suite::Release, "conformance v1.1.1 on encrypted disks").await?;
    run_encrypted(Suite::Main, "conformance main on encrypted disks").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_release_suite_passes_behind_a_balancer_while_followers_die() -> Result<()> {
    run_balanced(Suite::Release, "conformance v1.1.1 behind a balancer").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_main_branch_suite_passes_behind_a_balancer_while_followers_die() -> Result<()> {
    run_balanced(Suite::Main, "conformance main behind a balancer").await
}
