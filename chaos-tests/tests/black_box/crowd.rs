//! Many concurrent clients, most of them idle or slow: the others get responses, and the memory of the nodes stays
//! limited.

use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::Image;
use portolan_test_kit::large_blob::{LargeBlob, PullOutcome};
use portolan_test_kit::{Result, process, wait};
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

const IDLE: usize = 2_000;
const SLOW: usize = 100;
const UPLOADS: u64 = 64;
/// Memory per idle connection: mainly sockets and buffers of hyper.
const IDLE_KIB: f64 = 24.0;
/// Memory of an idle node and of one upload: 1 MiB of read-ahead, 1 MiB on its way to the disk, and the overhead of the
/// allocator.
const BASE_MIB: f64 = 120.0;
const UPLOAD_MIB: f64 = 4.0;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn thousands_of_idle_and_slow_clients_do_not_block_others() -> Result<()> {
    let mut cluster = Cluster::start(Options::patient()).await?;
    let node = cluster.nodes()[0].clone();
    let before = process::resident_mib(node.pid)?;
    let mut idle = Vec::new();
    for _ in 0..IDLE {
        idle.push(TcpStream::connect(&node.registry).await?);
    }
    // Each client sends a byte of its header from time to time, as in a slowloris attack.
    let mut slow = JoinSet::new();
    for _ in 0..SLOW {
        let mut stream = TcpStream::connect(&node.registry).await?;
        slow.spawn(async move {
            let mut pace = tokio::time::interval(Duration::from_millis(200));
            for byte in
                b"GET /v2/ HTTP/1.1\r\nHost: x\r\nX-Slow: aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa".iter().cycle()
            {
                pace.tick().await;
                if stream.write_all(&[*byte]).await.is_err() {
                    return;
                }
            }
        });
    }
    let image = Image::seeded(7, &[100_000, 5_000]);
    let registry = cluster.registry(0);
    registry.push("crowd/app", "v1", &image).await?;
    for reader in [0, 2] {
        cluster.registry(reader).pull_and_compare("crowd/app", "v1", &image).await?;
    }
    let growth = process::resident_mib(node.pid)? - before;
    eprintln!("{IDLE} idle and {SLOW} slow connections: {growth:.1} MiB more");
    assert!(growth * 1024.0 < (IDLE + SLOW) as f64 * IDLE_KIB, "{growth:.1} MiB for {IDLE} idle connections");
    drop(idle);
    slow.shutdown().await;
    cluster.stop().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn memory_stays_bounded_during_64_concurrent_uploads() -> Result<()> {
    // The limit does not depend on this size. The variable has no PORTOLAN_ prefix, because nodes treat such variables
    // as settings.
    let mib = std::env::var("CROWD_UPLOAD_MIB").ok().and_then(|mib| mib.parse().ok()).unwrap_or(16);
    let mut cluster = Cluster::start(Options { regions: vec!["here", "there"], ..Options::patient() }).await?;
    let (owner, other) = (cluster.nodes()[0].clone(), cluster.nodes()[1].clone());
    let mut uploads = JoinSet::new();
    for seed in 0..UPLOADS {
        // Every second upload starts at one node and continues at the other.
        let (begin, finish) = (owner.clone(), if seed % 2 == 0 { other.clone() } else { owner.clone() });
        uploads.spawn(async move {
            let blob = LargeBlob::new(seed, mib);
            // On a busy machine, the commit may take too long.
            let pushed = wait::until("a push", Duration::from_secs(120), async || {
                match blob.push_across(&begin, &finish, "crowd/layers").await {
                    Err(error) if error.to_string().starts_with("503") => Err(error.to_string()),
                    other => Ok(other),
                }
            });
            pushed.await?.map(|()| blob)
        });
    }
    let mut last = None;
    while let Some(result) = uploads.join_next().await {
        last = Some(result??);
    }
    let last = last.ok_or("no upload")?;
    // On a busy machine, the other node may still be catching up.
    let pulled = wait::until("a pull", Duration::from_secs(120), async || {
        match last.pull(&other, "crowd/layers", async |_| {}).await {
            Ok(PullOutcome::Refused(status)) if status == 503 => Err(status.to_string()),
            other => Ok(other),
        }
    });
    assert_eq!(pulled.await??, PullOutcome::Complete);
    for node in [&owner, &other] {
        let peak = process::peak_mib(node.pid)?;
        eprintln!("{}: peak {peak:.0} MiB with {UPLOADS} uploads of {mib} MiB", node.name);
        let limit = BASE_MIB + UPLOADS as f64 * UPLOAD_MIB;
        assert!(peak < limit, "{} peaked at {peak:.0} MiB, the limit is {limit}", node.name);
    }
    cluster.stop().await?;
    Ok(())
}
