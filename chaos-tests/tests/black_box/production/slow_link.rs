//! Current Docker pulls and pushes images whose layers fill the link to another region for minutes.

use portolan_test_kit::geo::{self, Geo, Plan};
use portolan_test_kit::image::Image;
use portolan_test_kit::installed::folder_or_skip;
use portolan_test_kit::production::CurrentDocker;
use portolan_test_kit::{Result, seed, tool, wait};
use serde_json::json;
use std::time::Duration;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn docker_pulls_sixteen_cold_layers_at_2_mbit_per_second() -> Result<()> {
    const NAME: &str = "Docker behind a slow link";
    let Some(system) = folder_or_skip("PORTOLAN_CURRENT_DEBIAN", NAME).filter(|_| tool::root_or_skip(NAME)) else {
        return Ok(());
    };
    let geo = Geo::start(geo::TWO, Plan { nodes_per_region: 1, ..Plan::default() }).await?;
    let [holder, reader] = ["eu-west", "ap-south"].map(|region| geo.nodes_of(region)[0]);
    geo.set_repos(holder, "team", &json!({"regions": {"only": ["eu-west"]}})).await?;
    geo.cluster.registry(holder).push("team/app", "v1", &Image::seeded(seed(), &[2_000_000; 16])).await?;
    let registry = &geo.node(reader).registry;
    let docker = CurrentDocker::start(&system, registry.parse()?).await?;

    geo.set_all("rate=2mbit")?;
    docker.run(&format!("pull {registry}/team/app:v1")).await?;

    geo.down().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn docker_pushes_200_mb_at_20_mbit_per_second_and_the_push_survives_its_region() -> Result<()> {
    const NAME: &str = "a push of Docker before a slow link";
    let Some(system) = folder_or_skip("PORTOLAN_CURRENT_DEBIAN", NAME).filter(|_| tool::root_or_skip(NAME)) else {
        return Ok(());
    };

    let mut geo = Geo::start(geo::THREE, Plan { nodes_per_region: 1, ..Plan::default() }).await?;
    let registry = geo.node(0).registry.clone();
    let name = format!("{registry}/team/app:v1");
    let image = Image::seeded(seed(), &[200_000_000]);
    let docker = CurrentDocker::start(&system, registry.parse()?).await?;
    docker.load(&image, &name).await?;

    geo.set_all("rate=20mbit")?;
    docker.run(&format!("push {name}")).await?;
    geo.cluster.kill(0).await?;

    geo.set_all("rate=1gbit")?;
    wait::until("a pull in another region", Duration::from_secs(120), async || {
        geo.cluster.registry(1).pull_and_compare("team/app", "v1", &image).await.map_err(|error| error.to_string())
    })
    .await?;
    geo.down().await
}
