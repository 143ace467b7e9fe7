//! Current clients follow `docs/clients.md`. `scripts/clients.sh` has their commands.

use super::shared::{call, has_or_skip};
use portolan_test_kit::Result;
use portolan_test_kit::production::{Certificates, EU, Production, SECOND_EU};

/// Each program, with the line that tries it.
const CLIENTS: [(&str, &str); 10] = [
    ("docker", "try_docker false"),
    ("docker", "try_docker true"),
    ("docker", "try_buildx"),
    ("docker", "try_token_as_password"),
    ("ctr", "try_containerd"),
    ("podman", "try_podman"),
    ("notation", "try_notation"),
    ("helm", "try_helm"),
    ("tofu", "try_opentofu"),
    ("ollama", "try_ollama"),
];

async fn try_all(production: &Production) -> Result<()> {
    let workstation = &production.workstation;
    eprint!("{}", call(workstation, "clients", "prepare >&2; print_versions").await?);

    let mut failures = Vec::new();
    for (program, line) in CLIENTS {
        if has_or_skip(workstation, program).await {
            failures.extend(call(workstation, "clients", line).await.err());
        }
    }
    assert!(failures.is_empty(), "{failures:?}");
    Ok(())
}

#[tokio::test]
async fn current_clients_work_with_a_companys_certificate() -> Result<()> {
    let Some(production) = Production::start_or_skip(Certificates::Company).await? else { return Ok(()) };
    try_all(&production).await?;

    let list = "portolan client-config containerd --region eu-west --ca /mnt/ca.pem";
    production.nodes[EU].run(&format!("prints 'will refuse the certificates of 10.0.1.10' {list}")).await.map(drop)
}

#[tokio::test]
async fn current_clients_work_with_the_ca_of_the_cluster_and_a_list_of_nodes() -> Result<()> {
    let Some(production) = Production::start_or_skip(Certificates::Cluster).await? else { return Ok(()) };
    try_all(&production).await?;

    // A list of nodes is for machines that reach them.
    production.balancer.run("echo 1 >/proc/sys/net/ipv4/ip_forward").await?;
    production.workstation.run("ip route add 10.0.0.0/16 via 192.0.2.1").await?;
    call(&production.workstation, "clients", "push_with_list_of_nodes").await?;

    production.balancer.run("stop haproxy").await?;
    production.lose(&[EU, SECOND_EU]).await?;
    call(&production.workstation, "clients", "pull_with_list_of_nodes").await.map(drop)
}
