//! Failures and changes of the members on the emulated WAN. Each test checks the service in every region. Requires
//! root.

mod absence;
mod acks;
mod cuts;
mod flapping;
mod full_disk;
mod growth;
mod large_image;
mod losses;
mod members;
mod partition;
mod ranges;
mod reads;
mod repair;
mod residency;
mod roles;
mod slow_links;
mod sources;
mod stampede;

use futures::{StreamExt, TryStreamExt, stream};
use portolan_test_kit::geo::Geo;
use portolan_test_kit::large_blob::LargeBlob;
use portolan_test_kit::{Result, seed, wait};
use std::time::Duration;

const MIB: u64 = 1 << 20;

/// Number of concurrent pushes.
const CONCURRENCY: usize = 8;

/// Time limit for steps that are not measured.
const WITHIN: Duration = Duration::from_secs(60);

/// The nodes with a complete file of a blob.
fn holders(geo: &Geo, blob: &LargeBlob) -> Vec<usize> {
    geo.all().filter(|at| blob.files(geo.node(*at)).is_ok_and(|files| !files.is_empty())).collect()
}

/// Waits until a region has this number of complete files of each blob.
async fn wait_copies(geo: &Geo, region: &str, blobs: &[LargeBlob], copies: usize) -> Result<()> {
    let nodes = geo.nodes_of(region);
    for blob in blobs {
        wait::until(&format!("{copies} copies in {region}"), WITHIN, async || {
            let holders = holders(geo, blob);
            let here = holders.iter().filter(|at| nodes.contains(at)).count();
            if here >= copies { Ok(()) } else { Err(format!("held by {holders:?}")) }
        })
        .await?;
    }
    Ok(())
}

/// Pushes blobs to a node, several concurrently, in approximately this order.
async fn push_all<'a>(geo: &Geo, at: usize, blobs: impl Iterator<Item = (LargeBlob, &'a str)>) -> Result<()> {
    let node = geo.node(at);
    let pushes = stream::iter(blobs).map(async |(blob, repo)| blob.push(node, repo).await);
    pushes.buffer_unordered(CONCURRENCY).try_collect().await
}

/// Pushes blobs while a region is cut off, and waits until all other regions have a copy of each. The region remains
/// cut off, and has none of the blobs when it returns.
async fn push_while_isolated(geo: &Geo, region: &str, repo: &str, blobs: &[LargeBlob]) -> Result<()> {
    let regions = geo.regions().await?;
    let others: Vec<_> = regions.iter().filter(|name| *name != region).collect();
    let here = geo.nodes_of(others.first().ok_or("a WAN of one region")?)[0];
    geo.wan.cut(region)?;
    push_all(geo, here, blobs.iter().map(|blob| (*blob, repo))).await?;
    for other in others {
        wait_copies(geo, other, blobs, 1).await?;
    }
    Ok(())
}
