//! Clients at a cluster that demands a login. Each signs in with its own command.

mod buildkit;
mod commands;
mod expiry;
mod redirects;
mod session;
mod site;

use commands::{CLIENTS, ClientCommands};
use futures::future::join_all;
use portolan_test_kit::{Result, tool};
use session::Session;
use site::Site;

/// Takes a client through all cases: without a login, with a wrong one, with its own, and after its end.
async fn check(site: &Site, client: &ClientCommands) -> Result<()> {
    if !client.can_run() {
        return Ok(());
    }
    let mut session = Session::start(client, site.host(), site.secret(), site.image()).await?;
    session.expect_refusal(client.push, "team").await?;
    if client.checks_login {
        session.expect_wrong_login().await?;
    }
    session.sign_in().await?;
    for folder in ["team", "pub"] {
        session.run(client.push, folder).await?;
        session.run(client.pull, folder).await?;
    }
    session.expect_refusal(client.pull, "other").await?;
    session.sign_out().await?;
    session.run(client.pull, "pub").await?;
    session.expect_refusal(client.pull, "team").await?;
    if !client.delete.is_empty() {
        session.expect_refusal(client.delete, "team").await?;
        session.sign_in().await?;
        session.run(client.delete, "team").await?;
    }
    session.run_as_person().await?;
    eprintln!("| {} | {} |", client.name, session.version().await?);
    session.stop().await
}

/// [`check`] with the name of the client in the error.
async fn check_and_report(site: &Site, client: &ClientCommands) -> std::result::Result<(), String> {
    check(site, client).await.map_err(|error| format!("{}: {error}", client.name))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_client_signs_in_and_pulls_public_images_without_a_login() -> Result<()> {
    const NAME: &str = "every_client_signs_in_and_pulls_public_images_without_a_login";
    if !tool::installed_or_skip("haproxy", NAME) {
        return Ok(());
    }
    let site = Site::start().await?;
    let checks = join_all(CLIENTS.iter().map(|client| check_and_report(&site, client)));
    let (results, built) = tokio::join!(checks, buildkit::builds_on_a_private_image(&site));
    let built = built.map_err(|error| format!("buildkit: {error}"));
    let failures: Vec<String> = results.into_iter().chain([built]).filter_map(std::result::Result::err).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
    site.stop().await
}
