//! Usage statistics count what a real client does.

use super::skopeo::reference;
use portolan_test_kit::cluster::{Cluster, Options};
use portolan_test_kit::image::Image;
use portolan_test_kit::tool::{self, Home};
use portolan_test_kit::{Result, layout, wait};
use std::time::Duration;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_index_with_its_platform_counts_once_in_the_region_of_the_pull() -> Result<()> {
    if !tool::installed_or_skip("skopeo", "an_index_with_its_platform_counts_once_in_the_region_of_the_pull") {
        return Ok(());
    }
    let mut cluster = Cluster::start(Options::patient()).await?;
    let home = Home::new()?;
    let images = [(Image::seeded(1, &[1_000]), "amd64"), (Image::seeded(2, &[2_000_000]), "arm64")];
    let index = layout::write_index(&home.path().join("multi"), &images, "v1")?;
    let at = |node| reference(&cluster, node, "team/app:v1");
    let push = ["copy", "--all", "--preserve-digests", "--dest-tls-verify=false", "oci:multi:v1", &at(0)];
    home.run("skopeo", &push).await?;
    for (number, node) in [0, 2, 2].into_iter().enumerate() {
        let folder = format!("dir:pulled-{number}");
        home.run("skopeo", &["--override-arch=arm64", "copy", "--src-tls-verify=false", &at(node), &folder]).await?;
    }

    let image = &images[1].0;
    let manifests = 3 * (index.bytes.len() + image.manifest.bytes.len());
    let served = manifests + 3 * image.blobs().map(|blob| blob.bytes.len()).sum::<usize>();
    let expected = format!("key,pulls,pushes,bytes\nteam/app,3,1,{served}");
    wait::until(&expected, Duration::from_secs(90), async || {
        let csv = cluster.command(1, &["repo", "stats", "team", "--csv"]).await.map_err(|error| error.to_string())?;
        if csv.trim() == expected { Ok(()) } else { Err(csv) }
    })
    .await?;
    let regions = cluster.portolan(1, &["repo", "stats", "--by", "region", "--since", "7d"]).await?;
    let first = &regions["rows"][0];
    assert!(first["key"] == cluster.nodes()[2].region && first["pulls"] == 2, "{regions}");
    let table = cluster.command(1, &["repo", "stats", "--by", "tag"]).await?;
    assert!(table.lines().any(|line| line.split_whitespace().take(3).eq(["team/app:v1", "3", "1"])), "{table}");
    cluster.stop().await?;
    Ok(())
}
