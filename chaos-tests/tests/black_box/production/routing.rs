//! The balancers and the DNS server of `docs/routing.md` lead clients to the nearest region that is healthy and in the
//! routing.

use super::shared::under_load;
use portolan_test_kit::Result;
use portolan_test_kit::production::{AP, Certificates, EU, Machine, Production, SECOND_EU, US, example};
use std::time::Instant;

const PAGE: &str = "docs/routing.md";

/// Waits until reads and writes of a machine reach a region.
async fn wait_region(client: &Machine, region: &str) -> Result<()> {
    let reaches = format!("eventually prints 'portolan-region: {region}' curl -si --max-time 2 https://$REGISTRY/v2/");
    client.run(&format!("{reaches}; {reaches} --request POST")).await.map(drop)
}

async fn move_clients_away_and_back(certificates: Certificates) -> Result<()> {
    let Some(production) = Production::start_or_skip(certificates).await? else { return Ok(()) };
    let workstation = &production.workstation;
    wait_region(workstation, "eu-west").await?;

    // What DNS sees if it checks the balancer. One that passes TLS through cannot answer for its region.
    let path = match certificates {
        Certificates::Company => "readyz/fresh",
        Certificates::Cluster | Certificates::Intermediate => "readyz/fresh?region=eu-west",
    };
    let wait_check = async |status: u16| {
        let check = format!("curl -s -o /dev/null -w '%{{http_code}}' \"https://$REGISTRY/{path}\"");
        workstation.run(&format!("eventually prints {status} {check}")).await.map(drop)
    };

    let maintenance = async {
        workstation.run(&example(PAGE, "sh", "routing eu-west off")?).await?;
        wait_region(workstation, "us-east").await?;
        wait_check(503).await?;
        workstation
            .run("push moved/app:v1; eventually prints 'eu-west is out of the routing' portolan cluster status")
            .await?;

        workstation.run(&example(PAGE, "sh", "routing eu-west on")?).await?;
        wait_region(workstation, "eu-west").await?;
        wait_check(200).await?;
        workstation.run("pull moved/app:v1").await.map(drop)
    };
    under_load(&production, "5000", maintenance).await
}

#[tokio::test]
async fn clients_leave_a_region_that_is_off_and_return_without_a_failed_request() -> Result<()> {
    move_clients_away_and_back(Certificates::Company).await
}

#[tokio::test]
async fn a_balancer_that_passes_tls_through_moves_its_clients_too() -> Result<()> {
    move_clients_away_and_back(Certificates::Cluster).await
}

/// Starts the DNS server on the machine of the balancer, whose haproxy the clients of this test do not use.
async fn start_dns(server: &Machine) -> Result<()> {
    server.run("mkdir -p /etc/gdnsd/zones").await?;
    server.write("/etc/gdnsd/config", example(PAGE, "text", "service_types")?)?;
    server.write("/etc/gdnsd/zones/registry.example.org", example(PAGE, "text", "DYNA")?)?;
    server.run("cp /mnt/ca.pem /etc/gdnsd; serve gdnsd gdnsd start; eventually gdnsdctl status").await.map(drop)
}

/// A machine in the network of a region that knows the registry only from DNS.
async fn add_client(production: &Production, name: &str, address: &str) -> Result<Machine> {
    let client = production.add_machine_beside_nodes(name, address).await?;
    client.write("/etc/hosts", "127.0.0.1 localhost\n")?;
    client.write("/etc/resolv.conf", "nameserver 10.0.0.1\n")?;
    client.run("cp /mnt/ca.pem /usr/local/share/ca-certificates/company.crt; update-ca-certificates").await?;
    Ok(client)
}

#[tokio::test]
async fn dns_leads_each_client_to_its_region_then_to_the_next_and_answers_without_a_majority() -> Result<()> {
    let Some(production) = Production::start_or_skip(Certificates::Company).await? else { return Ok(()) };
    production.workstation.run("push team/app:v1; portolan role grant team anyone reader").await?;
    start_dns(&production.balancer).await?;
    let in_eu = add_client(&production, "in-eu", "10.0.1.99").await?;
    let in_us = add_client(&production, "in-us", "10.0.2.99").await?;
    let in_ap = add_client(&production, "in-ap", "10.0.3.99").await?;

    for (client, region) in [(&in_eu, "eu-west"), (&in_us, "us-east"), (&in_ap, "ap-south")] {
        wait_region(client, region).await?;
        client.run("pull team/app:v1").await?;
    }

    production.workstation.run("portolan cluster routing ap-south off").await?;
    wait_region(&in_ap, "eu-west").await?;
    production.workstation.run("portolan cluster routing ap-south on").await?;
    wait_region(&in_ap, "ap-south").await?;

    let lost_at = Instant::now();
    production.nodes[US].run("ip link set eth0 down").await?;
    wait_region(&in_us, "eu-west").await?;
    eprintln!("the clients of the lost region reach the next after {:.1?}", lost_at.elapsed());
    in_us.run("pull team/app:v1").await?;

    production.nodes[AP].run("ip link set eth0 down").await?;
    for node in [EU, SECOND_EU] {
        production.nodes[node].run("eventually prints 'cut off' curl -s localhost:9100/readyz/fresh").await?;
    }
    let has_no_fresh_node = r#"[ "$(gdnsdctl states | grep -c '"10[.0-9]*/fresh": {"state": "DOWN"')" = 4 ]"#;
    production.balancer.run(&format!("check() {{ {has_no_fresh_node}; }}; eventually check")).await?;

    for client in [&in_eu, &in_us, &in_ap] {
        wait_region(client, "eu-west").await?;
        client.run("pull team/app:v1").await?;
    }
    Ok(())
}
