//! Current Docker pulls an image that its region lacks, over a link that its layers fill for minutes.

use portolan_test_kit::geo::{self, Geo, Plan};
use portolan_test_kit::image::Image;
use portolan_test_kit::installed::folder_or_skip;
use portolan_test_kit::production::CurrentDocker;
use portolan_test_kit::{Result, seed, tool};
use serde_json::json;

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
