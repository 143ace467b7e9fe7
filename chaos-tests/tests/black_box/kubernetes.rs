//! Installs the chart in a Kubernetes cluster with three regions, and does what its operators and users do.

mod installation;
mod operator;
mod pod_tokens;
mod valid;

use crate::default_ack::wait_survives_a_region;
use crate::scanning::fixtures::trivy_or_skip;
use installation::{Installation, start_cluster};
use portolan_test_kit::Result;
use portolan_test_kit::kubernetes::sleeping_image;
use std::time::Instant;

const IMAGE: &str = "team/app:v1";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_chart_runs_a_registry_in_three_regions() -> Result<()> {
    let Some(kubernetes) = start_cluster("the_chart_runs_a_registry_in_three_regions").await? else { return Ok(()) };
    valid::check(&kubernetes).await?;
    let started = Instant::now();
    let installation = Installation::new(kubernetes).await?;
    installation.trust_registry().await?;
    installation.push(IMAGE, &sleeping_image("an application")?).await?;
    eprintln!("chart: first push after {:.1} s, 2 commands", started.elapsed().as_secs_f32());
    wait_survives_a_region(async || installation.portolan(&["cluster", "status"]).await).await?;
    installation.pull(IMAGE).await?;
    operator::run_pod(&installation, IMAGE).await?;
    pod_tokens::check(&installation.kubernetes).await?;
    pod_tokens::pull(&installation.kubernetes, &format!("{}/{IMAGE}", installation::registry())).await?;
    operator::check_mirror_objects(&installation).await?;
    operator::change_settings(&installation, IMAGE).await?;
    operator::replace_lost_volume(&installation).await?;
    installation.pull(IMAGE).await?;
    if let Some(trivy) = trivy_or_skip("scanning in the chart") {
        operator::scan(&installation, &trivy).await?;
    }
    installation.kubernetes.stop().await
}
