//! Runs each command through the balancer alone, and on a node with its admin token. `commands.txt` has the rows.

use super::shared::call;
use crate::pages::markdown::read;
use portolan_test_kit::production::{Certificates, EU, Production};
use portolan_test_kit::{Result, wait};
use std::collections::BTreeSet;
use std::time::Duration;

const TABLE: &str = "chaos-tests/tests/black_box/production/commands.txt";

/// Time limit until both places report the same state.
const EQUAL_WITHIN: Duration = Duration::from_secs(40);

/// The kind and the line of shell of each row.
fn rows(table: &str) -> impl Iterator<Item = (&str, &str)> {
    table.lines().filter(|row| !row.starts_with('#')).filter_map(|row| row.split_once(' '))
}

/// Another test generates the page from the definitions of the commands.
#[test]
fn each_command_has_a_row() -> Result<()> {
    let page = read("docs/commands.md")?;
    let usages =
        page.lines().filter_map(|line| line.strip_prefix("Usage: ")).filter(|usage| !usage.contains("<COMMAND>"));
    let commands: BTreeSet<&str> = usages.filter_map(|usage| usage.split(['[', '<']).next()).map(str::trim).collect();
    assert!(commands.len() > 100, "{commands:?}");

    let table = read(TABLE)?;
    let mut missing = commands.clone();
    for (_, line) in rows(&table).filter(|(kind, _)| *kind != "prepare") {
        for (begin, _) in line.match_indices("portolan ") {
            // `cluster token ls` is no row for `cluster token`.
            if let Some(longest) = commands.iter().rev().find(|command| line[begin..].starts_with(**command)) {
                missing.remove(longest);
            }
        }
    }
    assert!(missing.is_empty(), "add rows to {TABLE} for {missing:?}");
    Ok(())
}

#[tokio::test]
async fn each_command_has_the_same_result_in_both_places_with_a_companys_certificate() -> Result<()> {
    walk(Certificates::Company).await
}

#[tokio::test]
async fn each_command_has_the_same_result_in_both_places_with_the_ca_of_the_cluster() -> Result<()> {
    walk(Certificates::Cluster).await
}

async fn walk(certificates: Certificates) -> Result<()> {
    let Some(production) = Production::start_or_skip(certificates).await? else { return Ok(()) };
    call(&production.balancer, "commands", "start_upstream").await?;

    let mut failures = 0;
    for (kind, line) in rows(&read(TABLE)?) {
        let result = match kind {
            "local" => Ok(()),
            "prepare" => call(&production.workstation, "commands", &format!("for P in far near; do {line}; done"))
                .await
                .map(drop),
            "balancer" => call(&production.workstation, "commands", line).await.map(drop),
            "node" => call(&production.nodes[EU], "commands", line).await.map(drop),
            "change" => compare(&production, line).await,
            "read" => {
                let attempt = async || compare(&production, line).await.map_err(|error| error.to_string());
                wait::until("the same result", EQUAL_WITHIN, attempt).await
            }
            _ => Err("unknown kind of row".into()),
        };
        if let Err(error) = result {
            eprintln!("{kind} {line}\n{error}\n");
            failures += 1;
        }
    }
    assert_eq!(failures, 0, "rows have failed");
    Ok(())
}

#[tokio::test]
async fn a_command_names_the_real_cause_of_a_failure() -> Result<()> {
    let Some(production) = Production::start_or_skip(Certificates::Company).await? else { return Ok(()) };
    let wrong_login = r#"mkdir -p ~/.docker
        echo "{\"auths\": {\"$server\": {\"auth\": \"$(printf admin:outdated-password | base64)\"}}}" >~/.docker/config.json
        portolan user ls --server $server 2>&1"#;

    let output = production.workstation.run(&format!("server=$REGISTRY; {wrong_login} || true")).await?;
    assert_eq!(output.matches("admin, the login for").count(), 1, "{output}");

    let output = production.nodes[EU].run(&format!("server=localhost:5000; {wrong_login}")).await?;
    assert!(output.contains("refuses admin") && output.contains("continuing with the admin token"), "{output}");

    let output = production.nodes[EU].run("portolan user ls --server https://localhost:5999 2>&1 || true").await?;
    assert!(output.contains("refused") && !output.contains("--ca"), "{output}");
    Ok(())
}

async fn compare(production: &Production, line: &str) -> Result<()> {
    let far = call(&production.workstation, "commands", &format!("P=far; {line}")).await?;
    let near = call(&production.nodes[EU], "commands", &format!("P=near; {line}")).await?;
    if essence(&far) == essence(&near) {
        Ok(())
    } else {
        Err(format!("through the balancer:\n{far}on the node:\n{near}").into())
    }
}

/// The words of an output, without those that differ between two correct runs: times, sizes, ids, secrets and `$P`.
fn essence(output: &str) -> Vec<String> {
    let is_node = |word: &str| ["eu-west-", "us-east-", "ap-south-"].iter().any(|region| word.contains(region));
    let is_stable = |word: &&str| is_node(word) || !word.contains(|letter: char| letter.is_ascii_digit());
    output.split_whitespace().filter(is_stable).map(|word| word.replace("near", "far")).collect()
}
