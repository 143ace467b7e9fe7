//! A site with little memory and no tuning fetches a delta, while more slow clients pull than it can serve.

use crate::certificate::{Certificate, HOST};
use crate::report::Report;
use futures::future::try_join_all;
use portolan_test_kit::cgroup::MemoryGroup;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::data_folder::files_of;
use portolan_test_kit::image::{Image, source_tree};
use portolan_test_kit::site::{CAUGHT_UP_WITHIN, Site, eventually};
use portolan_test_kit::{Result, process};
use std::fs;
use std::sync::Arc;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

const MEMORY_MIB: u64 = 512;
const CLIENTS: usize = 600;
const APP: &str = "fleet/app";
/// Longer than the buffers of a connection.
const PULLED_BYTES: usize = 32 << 20;
/// Number of source trees of about 4 MB in the layer of the delta.
const TREES: u64 = 16;

/// Reports the responses to the clients, and the memory of the site. Requires root.
///
/// # Errors
/// The site exceeds its memory, does not serve some clients and refuse the others with 429, or does not get the delta.
pub async fn run(report: &mut Report) -> Result<()> {
    eprintln!("starting a hub, and a site with {MEMORY_MIB} MiB");
    let group = MemoryGroup::create(&format!("portolan-bench-{}", std::process::id()), MEMORY_MIB << 20)?;
    let measured = measure(report, &group).await;

    let removed = eventually("the end of the site", async || group.remove()).await;
    measured.and(removed)
}

async fn measure(report: &mut Report, group: &MemoryGroup) -> Result<()> {
    let scripts = TempDir::new()?;
    let launcher = scripts.path().join("enter");
    fs::write(&launcher, format!("echo $$ >'{}' && exec \"$@\"\n", group.members_file().display()))?;

    let hub = Cluster::start(Options { access: true, ..Site::one_node() }).await?;
    let mut options = Site::one_node();
    options.arguments.extend(["--launcher".to_owned(), format!("sh {}", launcher.display())]);
    let mut site = Site::start(&hub, "shop", options, &[]).await?;

    let admin = hub.admin_registry(0, CAUGHT_UP_WITHIN);
    let pulled = Image::seeded(1, &[PULLED_BYTES]);
    admin.push(APP, "large", &pulled).await?;
    admin.push(APP, "v1", &release(1)).await?;
    site.wait_equal(&admin, APP).await?;

    let certificate = Certificate::create()?;
    certificate.install_at(&mut site.cluster).await?;
    let pid = site.cluster.pid(0)?.as_raw_nonzero().get();
    let idle_mib = process::resident_mib(pid)?;

    eprintln!("measuring: {CLIENTS} clients that do not read, and a delta");
    let address = site.cluster.nodes()[0].registry.clone();
    let next = release(2);
    let path = format!("/v2/{APP}/blobs/{}", pulled.layers[0].digest);
    let pulls = try_join_all((0..CLIENTS).map(|_| begin_pull(&address, &path, &certificate)));
    let clients = timeout(CAUGHT_UP_WITHIN, pulls).await.map_err(|_| "a client has received no response")??;
    let count = |status: &str| clients.iter().filter(|(line, _)| line.ends_with(status)).count();
    let [served, refused] = ["200", "429"].map(count);
    let crowded_mib = process::resident_mib(pid)?;

    let before = site.link.forwarded();
    admin.push(APP, "v2", &next).await?;
    eventually("the new release at the site", async || {
        let (line, _) = begin_pull(&address, &format!("/v2/{APP}/manifests/v2"), &certificate).await?;
        let has_layer = !files_of(&site.cluster.nodes()[0].data, &next.layers[0].digest)?.is_empty();
        if has_layer && line.ends_with("200") { Ok(()) } else { Err(line.into()) }
    })
    .await?;
    let share = (site.link.forwarded() - before) as f64 / next.layers[0].bytes.len() as f64;

    report.add(format!("site with {MEMORY_MIB} MiB: served clients"), "", vec![served as f64]);
    report.add("clients that get 429", "", vec![refused as f64]);
    report.add("memory per served client", "MiB", vec![(crowded_mib - idle_mib) / served as f64]);
    report.add("bytes of the delta per byte of its layer", "ratio", vec![share]);
    let peak_mib = process::peak_mib(pid)?;
    report.add("peak memory of the site", "MiB", vec![peak_mib]);

    if served == 0 || refused == 0 || served + refused != CLIENTS {
        return Err(format!("of {CLIENTS} clients, {served} got 200 and {refused} got 429").into());
    }
    if share > 0.5 || peak_mib >= MEMORY_MIB as f64 {
        return Err(format!("the layer took {share:.2} of its size, and the site {peak_mib:.0} MiB").into());
    }
    Ok(())
}

/// An image with one layer, of which each release changes a hundredth.
fn release(number: u64) -> Image {
    let tree = source_tree(number, 1);
    // Each copy differs from the others, so that only the previous release is a base.
    let layer = (0..TREES as u8).flat_map(|copy| tree.iter().map(move |byte| byte.wrapping_add(copy)));
    Image::of_layers(&[layer.collect()], "amd64")
}

/// Sends a request, and reads only the beginning of its response, up to the status code.
async fn begin_pull(address: &str, path: &str, certificate: &Certificate) -> Result<(String, TlsStream<TcpStream>)> {
    let socket = TcpSocket::new_v4()?;
    socket.set_recv_buffer_size(128 << 10)?;
    let stream = socket.connect(address.parse()?).await?;
    let mut stream = TlsConnector::from(Arc::clone(&certificate.client)).connect(HOST.try_into()?, stream).await?;

    stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: {address}\r\n\r\n").as_bytes()).await?;
    stream.flush().await?;

    let mut status = [0; "HTTP/1.1 200".len()];
    stream.read_exact(&mut status).await?;
    Ok((String::from_utf8_lossy(&status).into_owned(), stream))
}
