//! Measures reads over TLS, at Portolan and at nginx.

use super::bench::{Bench, flush_disks};
use super::http::{Check, Connection};
use super::load::Meter;
use super::read::{self, Reference};
use super::row::{self, Row};
use super::target::{Target, Targets};
use crate::certificate::Certificate;
use crate::transfer::Payload;
use hyper::Method;
use portolan_test_kit::Result;
use portolan_test_kit::image::Image;
use portolan_test_kit::report::text_format::plural;
use portolan_units::exact;

const SCENARIO: &str = "tls";
const MANIFEST_CLIENTS: usize = 64;
/// Numbers of readers for the blobs of [`read::blob_sizes`].
pub(super) const READERS: [usize; 3] = [64, 8, 1];

/// Reads of one path.
struct TlsReads {
    title: String,
    path: String,
    check: Check,
    readers: usize,
    /// Names of the servers that have the content.
    servers: Vec<&'static str>,
}

/// Measures GET of a manifest, and of blobs of three sizes.
///
/// # Errors
/// Portolan does not start or stop.
pub async fn reads(bench: &mut Bench) -> Result<()> {
    bench.prepare("servers with TLS");
    let certificate = Certificate::create()?;
    let mut targets = Targets::start_for_tls(&certificate, bench.plan.baseline.clone()).await?;
    bench.skip_all(&targets.failures);
    let rows = store(bench, &targets).await;
    targets.restart_with_tls(&certificate).await?;
    flush_disks().await?;
    let mut note =
        "TLS 1.3 with AES-128-GCM, and HTTP/1.1. Each client keeps its connection, so handshakes hardly count.";
    for reads in &rows {
        measure(bench, &targets, reads, note).await;
        note = "";
    }
    targets.stop().await
}

/// Stores the content at all servers, while Portolan still accepts plain HTTP.
async fn store(bench: &mut Bench, targets: &Targets) -> Vec<TlsReads> {
    let names = |ready: Vec<Target>| ready.iter().map(|target| target.name).collect();
    let mut rows = Vec::new();
    for (size, readers) in read::blob_sizes(&bench.plan).into_iter().zip(READERS) {
        let payload = Payload::of_bytes(size, size);
        let store = async |target: &Target| read::store_blob(targets, target, &payload).await;
        rows.push(TlsReads {
            title: format!("Blob GET over TLS, {}", exact::size(size)),
            path: read::blob_path(&payload),
            check: Check { length: Some(size), digest: Some(payload.digest()) },
            readers,
            servers: names(bench.prepare_each(SCENARIO, targets.all(), store).await),
        });
    }
    // Last, because the push of each blob moves the tag.
    let image = Image::seeded(1, &[10_000, 10_000]);
    let manifest = TlsReads {
        title: "Manifest GET by tag over TLS".to_owned(),
        path: read::manifest_path(Reference::Tag, &image),
        check: Check { length: Some(image.manifest.bytes.len() as u64), digest: Some(image.manifest.digest) },
        readers: MANIFEST_CLIENTS,
        servers: names(read::prepare_manifest(bench, SCENARIO, targets, &image).await),
    };
    rows.insert(0, manifest);
    rows
}

async fn measure(bench: &mut Bench, targets: &Targets, reads: &TlsReads, note: &str) {
    let TlsReads { title, path, check, readers, servers } = reads;
    let verify =
        async |target: &Target| Connection::to(target).read(Method::GET, path, *check, &Meter::default()).await;
    let stored = targets.all().into_iter().filter(|target| servers.contains(&target.name)).collect();
    let ready = bench.prepare_each(SCENARIO, stored, verify).await;
    let unit = if check.length < Some(read::LARGE_BYTES) { "requests/s" } else { "MiB/s" };
    let load = plural(*readers, "reader", "readers");
    let row = Row { scenario: SCENARIO, title, load: &load, unit, note };
    let check = Check { digest: None, ..*check };
    row::measure(bench, &row, &ready, |target| read::readers(*readers, target, &Method::GET, path, check)).await;
}
