//! Restarts and upgrades the nodes one by one behind the load balancers of `docs/routing.md`: no request fails.

use super::shared::under_load;
use crate::pages::markdown::replace_required;
use crate::released::fixture::LATEST;
use crate::upgrade::binary_or_skip;
use portolan_test_kit::Result;
use portolan_test_kit::binary::binary;
use portolan_test_kit::production::{Certificates, Production, example};

async fn restart_all(production: &Production) -> Result<()> {
    for node in &production.nodes {
        node.run("sudo systemctl restart portolan; eventually curl -fsS localhost:9100/readyz/write").await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_rolling_restart_fails_no_request_through_haproxy_or_nginx() -> Result<()> {
    let Some(production) = Production::start_or_skip(Certificates::Company).await? else { return Ok(()) };
    let nginx = replace_required(&example("docs/routing.md", "nginx", "")?, "listen 5000", "listen 5001")?;
    production.balancer.write("/etc/nginx/sites-available/default", nginx)?;
    production.balancer.run("cp /etc/haproxy/*.pem /etc/nginx; nginx").await?;

    // The nodes learn the address and the host from the balancer, whatever the client claims.
    for port in [5000, 5001] {
        let claims =
            "-H 'X-Forwarded-For: 10.9.9.9' -H 'X-Forwarded-Host: other' -H 'Forwarded: for=10.9.9.9;host=other'";
        let script = format!(
            "curl -si -u nobody:wrong {claims} https://registry.example.org:{port}/v2/at{port}/tags/list |
                 has 'realm=\"https://registry.example.org:{port}/'
             eventually prints 192.0.2.10 portolan audit --repo at{port} --json"
        );
        production.workstation.run(&script).await?;
    }

    under_load(&production, "5000 5001", restart_all(&production)).await
}

#[tokio::test]
async fn a_rolling_upgrade_from_the_latest_release_fails_no_request() -> Result<()> {
    let Some(released) = binary_or_skip(LATEST) else { return Ok(()) };
    let Some(production) = Production::boot_or_skip(Certificates::Cluster).await? else { return Ok(()) };
    production.nodes.iter().try_for_each(|node| node.install(&released))?;
    production.install("").await?;

    let upgrade = async {
        production.nodes.iter().try_for_each(|node| node.install(&binary()))?;
        restart_all(&production).await?;

        for step in ["upgrade status", "upgrade finish"] {
            production.workstation.run(&format!("eventually {}", example("docs/upgrade.md", "sh", step)?)).await?;
        }

        let import =
            "portolan cluster trust rotate --ca-cert /mnt/company/issuing.pem --ca-key /mnt/company/issuing.key";
        production.workstation.run(&format!("refused 'do not lead to' {import}; portolan audit verify")).await.map(drop)
    };
    under_load(&production, "5000", upgrade).await
}
