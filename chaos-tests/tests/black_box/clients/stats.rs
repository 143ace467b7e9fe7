//! Usage statistics count what a real client does.

use super::containerd::start_containerd;
use super::docker::start_engine;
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn docker_and_containerd_count_once_also_at_an_edge_node() -> Result<()> {
    const NAME: &str = "docker_and_containerd_count_once_also_at_an_edge_node";
    let programs = ["skopeo", "dockerd", "containerd", "ctr"];
    if !programs.into_iter().all(|program| tool::installed_or_skip(program, NAME)) || !tool::root_or_skip(NAME) {
        return Ok(());
    }
    let (regions, arguments) = (vec!["eu", "us", "ap", "edge"], ["--edge", "edge"].map(str::to_owned).into());
    let mut cluster = Cluster::start(Options { regions, arguments, ..Options::patient() }).await?;
    let home = Home::new()?;
    layout::write_index(&home.path().join("multi"), &[(Image::seeded(1, &[1_000]), "amd64")], "v1")?;
    let target = reference(&cluster, 0, "team/app:v1");
    home.run("skopeo", &["copy", "--all", "--dest-tls-verify=false", "oci:multi:v1", &target]).await?;

    let [at_full, at_edge] = [1_usize, 3].map(|node| format!("{}/team/app:v1", cluster.nodes()[node].registry));
    let docker = start_engine("{}").await?;
    let host = format!("--host=unix://{}", docker.home().path().join("socket").display());
    docker.home().run("docker", &[host.as_str(), "pull", "--platform=linux/amd64", &at_full]).await?;
    docker.stop().await?;
    let containerd = start_containerd().await?;
    let pull = ["--address=socket", "images", "pull", "--plain-http", "--snapshotter=native", "--platform=linux/amd64"];
    containerd.home().run("ctr", &[&pull[..], &[at_edge.as_str()]].concat()).await?;
    containerd.stop().await?;

    for (by, row) in
        [("region", "us,1,0,"), ("region", "edge,1,0,"), ("tag", "team/app:v1,2,1,"), ("repo", "team/app,2,1,")]
    {
        let command = ["repo", "stats", "--by", by, "--csv"];
        wait::until(row, Duration::from_secs(90), async || {
            let csv = cluster.command(0, &command).await.map_err(|error| error.to_string())?;
            if csv.lines().any(|line| line.starts_with(row)) { Ok(()) } else { Err(csv) }
        })
        .await?;
    }
    cluster.stop().await?;
    Ok(())
}
