//! Follows the production checklist, and the pages that it links: backups, a drill, and the loss of the majority.

use crate::pages::markdown::replace_required;
use crate::runbook::section::Section;
use portolan_test_kit::production::{AP, Certificates, EU, Production, SECOND_EU, US, example, join_commands};
use portolan_test_kit::{Result, wait};
use std::time::Duration;

const SERVES: &str = "eventually push team/app:next; pull team/app:v1";

#[tokio::test]
async fn the_checklist_works_with_a_companys_certificate() -> Result<()> {
    let options = "--auth enforce --tls-cert /etc/portolan/registry.pem --tls-key /etc/portolan/registry.key";
    follow_checklist(Certificates::Company, options).await
}

#[tokio::test]
async fn the_checklist_works_with_the_ca_of_the_cluster() -> Result<()> {
    follow_checklist(Certificates::Cluster, "--https --https-names registry.example.org").await
}

#[tokio::test]
async fn the_checklist_works_with_an_intermediate_ca() -> Result<()> {
    follow_checklist(Certificates::Intermediate, "--https --https-names registry.example.org").await
}

/// The restored node serves clients with `options`. It has to stay closed also if they lack `--auth enforce`.
async fn follow_checklist(certificates: Certificates, options: &str) -> Result<()> {
    let Some(production) = Production::start_or_skip(certificates).await? else { return Ok(()) };
    for node in &production.nodes {
        assert_eq!(node.run("grep ERROR /var/log/portolan.log || true").await?, "", "a correct join logs no error");
        node.run("curl -fsS localhost:9100/metrics | has portolan_node_info; eventually portolan cluster status")
            .await?;
    }
    let done_by_create = "refused connect curl -sS https://10.0.1.10:5000
        portolan access | has enforce
        push team/app:v1
        refused 401 curl -fsS https://$REGISTRY/v2/team/app/tags/list
        eventually prints survives portolan cluster status";
    production.workstation.run(done_by_create).await?;

    back_up(&production).await?;
    production.lose(&[EU, US, AP, SECOND_EU]).await?;

    let restore = example("docs/backup.md", "sh", "portolan restore")?;
    let restore = format!("{} --public 0.0.0.0:5000 {options} 2>&1", restore.trim_end());
    let output = production.nodes[EU].run(&format!("{restore}; systemctl start portolan")).await?;
    assert_eq!(output.contains("has a new CA"), certificates != Certificates::Company, "{output}");
    assert!(output.contains("each client needs a role"), "{output}");
    assert!(!output.contains("--ack-regions"), "the default blocks no push: {output}");

    if certificates == Certificates::Intermediate {
        let import = "cd /mnt/company
            eventually portolan cluster trust rotate --yes --wait --ca-cert issuing.pem --ca-key issuing.key
            eventually curl -fsS --cacert root.pem https://localhost:5000/readyz";
        production.nodes[EU].run(import).await?;
    }

    production.distribute_trust().await?;
    production.route_to("eu-west").await?;
    production.workstation.run(&format!("portolan login -u admin --password-stdin <password; {SERVES}")).await.map(drop)
}

async fn back_up(production: &Production) -> Result<()> {
    let example = example("docs/backup.md", "sh", "portolan backup")?;
    let script = format!(
        "warns() {{ prints \"$1\" portolan cluster status --json; }}
         eventually warns no_backup
         refused 'admin robot' portolan backup /mnt/backup
         {example}
         eventually refused expected warns no_backup

         serve backup portolan backup /mnt/backup --every 2s
         eventually test -s /var/log/backup.log
         stop backup
         eventually warns backup_overdue
         portolan backup /mnt/backup --retire
         eventually refused expected warns backup_overdue"
    );
    production.nodes[EU].run(&script).await.map(drop)
}

#[tokio::test]
async fn a_drill_measures_each_region_or_names_the_nodes_that_it_does_not_reach() -> Result<()> {
    let Some(production) = Production::start_or_skip(Certificates::Company).await? else { return Ok(()) };
    let drill = example("docs/recovery.md", "sh", "dr drill")?;
    let drill = replace_required(drill.trim_end(), "--for 5m", "--for 10s --yes")?;

    production.route_to("us-east").await?;
    let only_there = "portolan repo set only --regions us-east --ack-regions 1 --ack-copies 1 --yes
        portolan repo set legal --never-outside us-east --ack-regions 1 --ack-copies 1 --yes
        push team/app:v1
        push only/small:v1
        push only/large:v1 40M
        eventually prints only/large portolan rpo
        cp password /mnt";
    production.workstation.run(&format!("{only_there}; refused ap-south-1 {drill}")).await?;
    production.route_to("eu-west").await?;

    // This machine reaches the nodes, whose certificate has only the name of the registry.
    let login = "export PORTOLAN_USER=admin PORTOLAN_PASSWORD=$(</mnt/password) PORTOLAN_CA=/mnt/ca.pem";
    let report = production.balancer.run(&format!("{login}; {drill} --server $REGISTRY >&2; cat drill.md")).await?;
    assert!(report.starts_with("# Drill: failure of us-east\n"), "{report}");
    for text in ["| eu-west", "| ap-south", "only/small", "only/large", "legal"] {
        assert!(report.contains(text), "{text}: {report}");
    }
    assert!(!report.contains("All pulls succeeded"), "{report}");

    let output = production.workstation.run(&format!("eventually portolan cluster status >&2; {drill} 2>&1")).await?;
    for text in ["direct connection", "eu-west-1: ", "eu-west-2: ", "ap-south-1: ", "| server"] {
        assert!(output.contains(text), "{text}: {output}");
    }
    production.workstation.run(SERVES).await.map(drop)
}

#[tokio::test]
async fn a_survivor_continues_without_the_majority() -> Result<()> {
    let Some(production) = Production::start_or_skip(Certificates::Company).await? else { return Ok(()) };
    let survivor = &production.nodes[EU];
    let section = Section::read("docs/recovery.md", "The majority is lost")?;
    production.workstation.run("push team/app:v1; portolan image wait team/app:v1").await?;

    production.lose(&[US, AP]).await?;
    wait::until("the symptom", Duration::from_secs(90), async || {
        let status = survivor.run("portolan cluster status || true").await.map_err(|error| error.to_string())?;
        if section.has_symptom(&status) { Ok(()) } else { Err(status) }
    })
    .await?;
    production.workstation.run("eventually pull team/app:v1").await?;

    let mut output = String::new();
    for command in &section.commands {
        output = if command.text.contains("cluster join") {
            let join = join_commands(&output).next().ok_or_else(|| format!("no join command in {output}"))?;
            production.nodes[US].run(&format!("{join}; systemctl start portolan")).await?
        } else if command.text.contains("cluster recover") {
            survivor.run(&format!("{} 2>&1", command.text)).await?
        } else {
            // The cluster needs some seconds to notice that the nodes are down.
            production.workstation.run(&format!("eventually {}", command.text)).await?
        };
        if command.text.contains("--force-new-cluster") {
            assert!(!output.contains("--ack-regions"), "the default blocks no push: {output}");
            production.workstation.run(SERVES).await?;
        }
    }
    production.route_to("us-east").await?;
    production.workstation.run(SERVES).await.map(drop)
}
