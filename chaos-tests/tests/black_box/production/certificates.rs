//! Replaces the CA while clients push and pull.

use super::shared::under_load;
use portolan_test_kit::Result;
use portolan_test_kit::production::{Certificates, EU, Production, example};

#[tokio::test]
async fn no_client_of_a_companys_root_notices_the_renewal_of_the_intermediate_ca() -> Result<()> {
    let Some(production) = Production::start_or_skip(Certificates::Intermediate).await? else { return Ok(()) };
    let mistakes = "cd /mnt/company
        issue_ca stranger stranger
        refused 'permits no further CA' portolan cluster trust rotate
        refused 'do not lead to' portolan cluster trust rotate --ca-cert stranger.pem --ca-key stranger.key
        refused 'no certificate for the key' portolan cluster trust rotate --ca-cert issuing.pem --ca-key stranger.key
        refused 'does not belong to a CA' portolan cluster trust rotate --ca-cert registry.pem --ca-key registry.key";
    production.workstation.run(mistakes).await?;

    let renewal = example("docs/certificates.md", "sh", "rotate --ca-cert")?;
    let renewals = async {
        // The first renewal has a new key, and the second one keeps it.
        for machine in [&production.nodes[EU], &production.workstation] {
            machine.run(&format!("issue_ca intermediate root pathlen:0; cd /mnt/company\n{renewal}")).await?;
            for node in &production.nodes {
                let chain = "openssl s_client -showcerts -connect localhost:5000";
                node.run(&format!("eventually prints \"$(</mnt/company/intermediate.pem)\" {chain}")).await?;
            }
        }
        Ok(())
    };
    under_load(&production, "5000", renewals).await?;

    production.workstation.run("eventually portolan cluster status").await?;
    let mut files = String::new();
    for node in &production.nodes {
        let search = "grep -rlF -e \"$(sed -n 9p /mnt/company/intermediate.key)\" /var/lib/portolan /var/log || true";
        files += &node.run(search).await?;
    }
    assert_eq!(files, "/var/lib/portolan/trust/ca.key\n".repeat(3), "only the voters have the key");
    Ok(())
}

#[tokio::test]
async fn the_clients_of_the_first_ca_work_until_the_operator_gives_them_up() -> Result<()> {
    let Some(production) = Production::boot_or_skip(Certificates::Cluster).await? else { return Ok(()) };
    for node in &production.nodes {
        node.run("echo PORTOLAN_PUBLIC_TLS_RELOAD_MS=1s >>/etc/default/portolan").await?;
    }
    production.install("").await?;

    let rotations = example("docs/certificates.md", "sh", "rotate --wait")?.repeat(4);
    under_load(&production, "5000", async { production.workstation.run(&rotations).await.map(drop) }).await?;

    production.workstation.run("refused trust/ca.pem portolan cluster trust rotate").await?;
    let fifth = "portolan cluster trust rotate --yes --wait 2>&1 | has 'warning: clients'
        eventually refused certificate curl -sS --cacert /mnt/ca.pem https://localhost:5000/readyz
        eventually portolan cluster status";
    production.nodes[EU].run(fifth).await.map(drop)
}

#[tokio::test]
async fn a_stolen_intermediate_ca_is_reported_and_not_accepted_again() -> Result<()> {
    let Some(production) = Production::start_or_skip(Certificates::Intermediate).await? else { return Ok(()) };
    let script = "cd /mnt/company
        portolan cluster remove us-east-1 --compromised --yes --wait 2>&1 | tee /tmp/removal
        has 'revoke its certificate' </tmp/removal
        has 'clients of your root refuse' </tmp/removal
        refused 'removed as compromised' portolan cluster trust rotate --yes --ca-cert issuing.pem --ca-key issuing.key";
    production.nodes[EU].run(script).await.map(drop)
}

#[tokio::test]
async fn a_node_that_refuses_a_renewal_says_so_and_still_answers_its_commands() -> Result<()> {
    let Some(production) = Production::start_or_skip(Certificates::Company).await? else { return Ok(()) };
    let script = r#"file=$(sed -n 's/^tls_cert = "\(.*\)"/\1/p' /etc/portolan/portolan.toml)
        cp "$file" /tmp/previous.pem
        cat /mnt/company/issuing.pem >"$file"
        portolan repo ls
        eventually refused 'refuses the new public certificate' portolan cluster status
        cat /tmp/previous.pem >"$file"
        eventually portolan cluster status"#;
    production.nodes[EU].run(script).await.map(drop)
}
