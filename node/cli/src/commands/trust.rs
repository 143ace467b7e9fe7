//! `portolan cluster trust`.

use super::admin_api::read_file;
use super::terminal::print_line;
use crate::cli::{QueryArgs, TrustChangeArgs, TrustCommand, TrustRotateArgs};
use crate::client::{NodeClient, ReportResponse};
use portolan_api::endpoint::AdminEndpoint;
use portolan_api::endpoints::trust::{ADOPT_TRUST, CANCEL_TRUST, IMPORT_TRUST, READ_TRUST, ROTATE_TRUST};
use portolan_process::error::CommandError;
use portolan_registry::{AuthorityRequest, OpenEnum, TrustReport, TrustStage};
use std::time::Duration;

/// Interval between two requests of `--wait`.
const UPDATE_INTERVAL: Duration = Duration::from_secs(1);
/// Number of refused certificates after which `--wait` ends. A node may serve its previous one for 10 s more.
const MAX_REFUSALS: u32 = 20;

/// Shows or replaces the CA of the cluster.
///
/// # Errors
/// Fails if the node refuses the change or does not answer.
pub async fn run(command: &TrustCommand) -> Result<(), CommandError> {
    match command {
        TrustCommand::Status(args) => status(args).await,
        TrustCommand::Rotate(TrustRotateArgs { change: args, .. }) | TrustCommand::Adopt(args) if args.cancel => {
            change(&CANCEL_TRUST, args).await
        }
        TrustCommand::Rotate(args) => rotate(args).await,
        TrustCommand::Adopt(args) => change(&ADOPT_TRUST, args).await,
    }
}

async fn status(args: &QueryArgs) -> Result<(), CommandError> {
    let response = NodeClient::from_args(&args.server)?.call(&READ_TRUST, &[]).await?;
    Ok(print_line(&text(&response, args.json))?)
}

async fn change(endpoint: &AdminEndpoint<TrustReport>, args: &TrustChangeArgs) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&args.query.server)?;
    let response = client.call(endpoint, &[]).await?;
    follow(client, response, args).await
}

async fn rotate(args: &TrustRotateArgs) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&args.change.query.server)?;
    let force = args.yes.then_some(("force", "true"));
    let response = match read_file(args.ca_cert.as_deref())?.zip(read_file(args.ca_key.as_deref())?) {
        Some((certificates, key)) => {
            client.call(&IMPORT_TRUST, force.as_slice()).body(&AuthorityRequest { certificates, key }).await?
        }
        None => client.call(&ROTATE_TRUST, force.as_slice()).await?,
    };
    follow(client, response, &args.change).await
}

/// Prints the response to a change, and with `--wait` each later stage.
async fn follow(
    mut client: NodeClient,
    mut response: ReportResponse<TrustReport>,
    args: &TrustChangeArgs,
) -> Result<(), CommandError> {
    for warning in &response.data.warnings {
        eprintln!("warning: {warning}");
    }
    let mut shown = text(&response, args.query.json);
    print_line(&shown)?;

    let mut refusals = 0;
    while args.wait && !is_finished(&response.data) {
        tokio::time::sleep(UPDATE_INTERVAL).await;
        // On a node, the file with the CAs follows the replacement.
        client.renew_trust()?;
        match client.call(&READ_TRUST, &[]).await {
            // Behind a load balancer, a node may answer that has not applied the change yet.
            Ok(next) if next.data.changed_at < response.data.changed_at => {}
            Ok(next) => response = next,
            Err(error) if error.is_refused_certificate() && refusals == MAX_REFUSALS => {
                eprintln!("portolan: the replacement continues, but this command does not trust the new certificates");
                return Err(error.into());
            }
            // The node may restart.
            Err(error) if error.is_temporary() => refusals += u32::from(error.is_refused_certificate()),
            Err(error) => return Err(error.into()),
        }

        let now = text(&response, args.query.json);
        if now != shown {
            print_line(&now)?;
            shown = now;
        }
    }
    Ok(())
}

fn is_finished(report: &TrustReport) -> bool {
    report.stage == TrustStage::Settled || report.stage == TrustStage::Manual
}

fn text(response: &ReportResponse<TrustReport>, wants_json: bool) -> String {
    if wants_json { response.json.trim_end().to_owned() } else { render(&response.data) }
}

/// Renders the stage, and the members that it waits for.
fn render(report: &TrustReport) -> String {
    let mut text = describe(&report.stage);
    if let Some(authority) = report.authorities.first().filter(|_| report.stage == TrustStage::Settled) {
        text.push_str(&format!("; SHA-256 of its key: {}", authority.key));
    }
    for blocker in &report.waiting_for {
        text.push_str(&format!("\n  waiting for {}: {}", blocker.node, blocker.reason));
    }
    text
}

fn describe(stage: &OpenEnum<TrustStage>) -> String {
    let OpenEnum::Known(known) = stage else { return stage.to_string() };
    let text = match known {
        TrustStage::Manual => {
            "the certificates of the nodes were made by hand; `portolan cluster trust adopt` lets the cluster issue them"
        }
        _ => known.progress().unwrap_or("all nodes use the CA of the cluster"),
    };
    text.to_owned()
}

#[cfg(test)]
mod tests {
    use super::{TrustReport, TrustStage, render};
    use portolan_registry::{AuthorityReport, TrustBlocker};

    #[test]
    fn the_stage_is_followed_by_the_members_that_it_waits_for() {
        let reason = "it does not accept the new CA yet".to_owned();
        let report = |stage: TrustStage, waiting_for| TrustReport {
            stage: stage.into(),
            waiting_for,
            authorities: vec![AuthorityReport { key: "9f86d081".to_owned(), certificate: String::new() }],
            changed_by: None,
            changed_at: None,
            warnings: Vec::new(),
        };
        let waiting = render(&report(TrustStage::Distributing, vec![TrustBlocker { node: "us-1".to_owned(), reason }]));
        assert!(waiting.starts_with("phase 1 of 3: "), "{waiting}");
        assert!(waiting.ends_with("\n  waiting for us-1: it does not accept the new CA yet"), "{waiting}");
        assert!(!waiting.contains("9f86d081"), "{waiting}");
        assert!(render(&report(TrustStage::Settled, Vec::new())).ends_with("9f86d081"));
    }
}
