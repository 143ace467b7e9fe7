//! People sign in at real identity providers, which `docs/sign-in.md` sets up. `scripts/people.sh` has the commands.

use super::shared::{call, has_or_skip};
use crate::pages::markdown::read;
use portolan_test_kit::Result;
use portolan_test_kit::production::{Certificates, Production, example};

async fn start() -> Result<Option<Production>> {
    let Some(production) = Production::start_or_skip(Certificates::Company).await? else { return Ok(None) };
    production.workstation.run("issue_server id; push team/app:v1").await?;
    Ok(Some(production))
}

#[tokio::test]
async fn a_person_signs_in_at_keycloak_in_a_browser_and_on_the_command_line() -> Result<()> {
    let Some(production) = start().await? else { return Ok(()) };
    if !has_or_skip(&production.balancer, "/opt/tools/keycloak/bin/kc.sh").await {
        return Ok(());
    }
    call(&production.balancer, "people", "start_keycloak").await?;

    let issuer = "https://id.example.org/realms/corp --ca-file /mnt/ca.pem";
    let commands = example("docs/sign-in.md", "sh", "--client-id")?.replace("https://id.example.org", issuer);
    let commands = commands.replace("--group developers", "--group /developers");
    production
        .workstation
        .run(&format!("echo secret >secret\n{commands}portolan role grant team developers writer"))
        .await?;

    call(&production.workstation, "people", "use_the_console; use_the_device_flow").await.map(drop)
}

#[tokio::test]
async fn a_person_signs_in_with_the_password_of_active_directory() -> Result<()> {
    let Some(production) = start().await? else { return Ok(()) };
    call(&production.balancer, "people", "start_samba").await?;

    let page = read("docs/sign-in.md")?;
    let row = page.lines().find_map(|line| line.strip_prefix("| Active Directory | `")).ok_or("no filters")?;
    let filters = row.trim_end_matches("` |");
    call(&production.workstation, "people", &format!("use_the_directory {filters}")).await.map(drop)
}
