//! Delivers version 2 of a layer over a slow link, to a place that has version 1. All settings are the defaults.

use crate::peer::Peer;
use portolan_test_kit::client::Registry;
use portolan_test_kit::cluster::Cluster;
use portolan_test_kit::geo::{Geo, Plan};
use portolan_test_kit::image::{Blob, Image, LAYER};
use portolan_test_kit::report::table::plain;
use portolan_test_kit::site::{CAUGHT_UP_WITHIN, Site};
use portolan_test_kit::wan::proxy::{Faults, Proxy};
use portolan_test_kit::{Result, tool};
use std::path::Path;
use std::time::{Duration, Instant};

const TOPOLOGY: &str = r#"
    name = "slow"
    defaults = { rtt = "80ms", rate = "10mbit" }
    regions = [{ name = "near" }, { name = "far" }]
"#;
const LINK: Faults = Faults { delay: Duration::from_millis(40), rate: 10_000_000, cut: false, stall: false };
const APP: &str = "fleet/app";

/// From the beginning of the push until the other side has the image.
struct Delivery {
    link_bytes: u64,
    time: Duration,
}

/// Prints a row for each series.
///
/// # Errors
/// When the folder has no series, or a delivery fails.
pub async fn measure(folder: &Path, encoder: &str) -> Result<()> {
    let entries = std::fs::read_dir(folder).map_err(|error| format!("cannot read {}: {error}", folder.display()))?;
    let mut series: Vec<_> = entries.flatten().map(|entry| entry.path()).collect();
    series.retain(|path| path.join(format!("2.{encoder}")).is_file());
    series.sort();
    if series.is_empty() {
        return Err(format!("no folder in {} has a file 2.{encoder}", folder.display()).into());
    }
    let mut table = plain(["series", "region, kB", "s", "site, kB", "s", "skopeo sync, kB", "s"], 1..7);
    for path in series {
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        eprintln!("measuring: {name}");
        let image = |version: u8| -> Result<Image> {
            let read = |extension: &str| std::fs::read(path.join(format!("{version}.{extension}")));
            Ok(Image::of_blob(LAYER, Blob::new(read(encoder)?), &read("tar")?))
        };
        let (old, new) = (image(1)?, image(2)?);
        let all = [to_region(&old, &new).await?, to_site(&old, &new).await?, with_skopeo(&old, &new).await?];
        let cells = all.map(|one| [(one.link_bytes / 1_000).to_string(), format!("{:.1}", one.time.as_secs_f64())]);
        table.add_row(std::iter::once(name).chain(cells.into_iter().flatten()));
    }
    #[expect(clippy::print_stdout, reason = "the table is what this program is for")]
    {
        println!("{table}");
    }
    Ok(())
}

async fn to_region(old: &Image, new: &Image) -> Result<Delivery> {
    let geo = Geo::start(TOPOLOGY, Plan { nodes_per_region: 1, ..Plan::default() }).await?;
    // By default, a push would wait for the slow link, and a large layer would time out.
    geo.command(0, &["repo", "set", APP, "--ack-regions", "1", "--ack-copies", "1"]).await?;

    let deliver = async |tag, image| -> Result<()> {
        geo.cluster.admin_registry(0, CAUGHT_UP_WITHIN).push(APP, tag, image).await?;
        Ok(geo.cluster.admin_registry(1, CAUGHT_UP_WITHIN).pull_and_compare(APP, tag, image).await?)
    };
    // The node learns from this transfer that the link is slow.
    deliver("v1", old).await?;
    geo.wait_settled(geo.all(), CAUGHT_UP_WITHIN).await?;
    let (before, began) = (geo.bytes_into("far").await?, Instant::now());
    deliver("v2", new).await?;
    let delivery = Delivery { time: began.elapsed(), link_bytes: geo.bytes_into("far").await? - before };
    geo.down().await.map(|()| delivery)
}

async fn to_site(old: &Image, new: &Image) -> Result<Delivery> {
    let hub = Cluster::start(Site::one_node()).await?;
    let (site, registry) = (Site::start(&hub, "ship", Site::one_node(), &[]).await?, hub.registry(0));
    let delivery = over(&site.link, old, new, async |tag, image| {
        registry.push(APP, tag, image).await?;
        site.wait_equal(&registry, APP).await
    });
    let delivery = delivery.await?;
    site.client.pull_and_compare(APP, "v2", new).await?;
    Ok(delivery)
}

/// skopeo runs at the far side, where it needs the fewest round trips.
async fn with_skopeo(old: &Image, new: &Image) -> Result<Delivery> {
    let (near, far, home) = (Peer::docker_registry().await?, Peer::docker_registry().await?, tool::Home::new()?);
    let link = Proxy::start(near.address.parse()?, Faults::default()).await?;
    over(&link, old, new, async |tag, image| {
        Registry::new(&near.address, CAUGHT_UP_WITHIN).push(APP, tag, image).await?;
        let sync = "--insecure-policy sync --src docker --dest docker --src-tls-verify=false --dest-tls-verify=false";
        let line = format!("{sync} {}/{APP}:{tag} {}/fleet", link.address(), far.address);
        home.run("skopeo", &Vec::from_iter(line.split(' '))).await.map(drop)
    })
    .await
}

/// Slows the link down after the first version.
async fn over(
    link: &Proxy,
    old: &Image,
    new: &Image,
    deliver: impl AsyncFn(&str, &Image) -> Result<()>,
) -> Result<Delivery> {
    deliver("v1", old).await?;
    link.set(LINK);
    let (before, began) = (link.forwarded(), Instant::now());
    deliver("v2", new).await?;
    Ok(Delivery { time: began.elapsed(), link_bytes: link.forwarded() - before })
}
