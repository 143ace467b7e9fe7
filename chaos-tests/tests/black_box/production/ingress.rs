//! Traefik before the Ingress of the chart, with the values of `docs/kubernetes.md`. A real API server has the objects.
//! A machine stands in for the pod, with its environment, so the test needs no kubelet.

use super::shared::{call, has_or_skip};
use portolan_test_kit::Result;
use portolan_test_kit::production::{Certificates, EU, Production, example};

#[tokio::test]
async fn clients_push_and_pull_through_traefik() -> Result<()> {
    let Some(production) = Production::boot_or_skip(Certificates::Company).await? else { return Ok(()) };
    let controller = &production.balancer;
    if !has_or_skip(controller, "traefik").await || !has_or_skip(controller, "/opt/tools/kubernetes/bin/etcd").await {
        return Ok(());
    }
    production.distribute_trust().await?;
    controller.write("values.yaml", example("docs/kubernetes.md", "text", "className: traefik")?)?;

    call(controller, "ingress", "start_api_server; install_chart; start_traefik").await?;
    call(&production.nodes[EU], "ingress", "start_pod").await?;
    call(&production.workstation, "ingress", "use_the_ingress").await.map(drop)
}
