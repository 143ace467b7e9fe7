//! Measures a plain node beside one with encrypted disks, and beside another binary of Portolan.

use super::bench::{Bench, flush_disks};
use super::http::{Check, Connection};
use super::load::Meter;
use super::row::{self, Row};
use super::target::{Target, Targets};
use super::{push, read, tls};
use crate::certificate::Certificate;
use crate::transfer::Payload;
use hyper::Method;
use portolan_test_kit::Result;
use portolan_test_kit::cluster::MasterKeyFile;
use portolan_test_kit::report::text_format::plural;
use portolan_units::exact;

const SCENARIO: &str = "encryption";

/// Measures pulls with and without TLS, and pushes.
///
/// # Errors
/// A node does not start or stop, or refuses a blob for the pulls.
pub async fn encryption(bench: &mut Bench) -> Result<()> {
    let (key, baseline) = (MasterKeyFile::create()?, bench.plan.baseline.clone());
    let start = async || Targets::start_variants(&key, baseline.clone()).await;
    bench.prepare("a plain and an encrypted node");
    let mut targets = start().await?;
    let payloads = read::blob_sizes(&bench.plan).map(|size| Payload::of_bytes(size, size));
    for target in &targets.all() {
        for payload in &payloads {
            read::store_blob(&targets, target, payload).await?;
        }
    }
    flush_disks().await?;
    pulls(bench, &targets, &payloads, "Encryption: GET").await;
    targets.restart_with_tls(&Certificate::create()?).await?;
    pulls(bench, &targets, &payloads, "Encryption: GET over TLS").await;
    targets.stop().await?;
    drop(payloads);

    let rows = push::add_charts(bench, SCENARIO, "Encryption: push", "");
    push::measure_at(bench, start, &rows).await
}

async fn pulls(bench: &mut Bench, targets: &Targets, payloads: &[Payload], title: &str) {
    for (payload, readers) in payloads.iter().zip(tls::READERS) {
        let (path, size) = (read::blob_path(payload), payload.size());
        let check = Check { length: Some(size), digest: Some(payload.digest()) };
        let verify =
            async |target: &Target| Connection::to(target).read(Method::GET, &path, check, &Meter::default()).await;
        let ready = bench.prepare_each(SCENARIO, targets.all(), verify).await;
        let (title, load) = (format!("{title}, {}", exact::size(size)), plural(readers, "reader", "readers"));
        let unit = if size < read::LARGE_BYTES { "requests/s" } else { "MiB/s" };
        let row = Row { scenario: SCENARIO, title: &title, load: &load, unit, note: "" };
        let check = Check { digest: None, ..check };
        let clients = |target: &Target| read::readers(readers, target, &Method::GET, &path, check);
        row::measure(bench, &row, &ready, clients).await;
    }
}
