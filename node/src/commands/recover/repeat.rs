//! Repeats protective decisions in a running cluster.

use portolan_api::endpoints::recovery::{DISMISS_DECISIONS, LIST_DECISIONS, REPEAT_DECISIONS};
use portolan_cli::cli::RecoverArgs;
use portolan_cli::client::NodeClient;
use portolan_cli::commands::admin_api::print_result;
use portolan_cli::commands::decisions::render_decisions;
use portolan_cli::commands::terminal::{confirm, print_line};
use portolan_meta::row::DecisionRow;
use portolan_process::error::CommandError;
use portolan_registry::{DecisionReport, DecisionsReport, DecisionsRequest};
use std::io::{self, IsTerminal};
use std::time::Duration;

/// Number of decisions in one request, and their size. A node accepts 64 KiB.
const PER_REQUEST: (usize, usize) = (32, 48 << 10);
/// Time limit of a request. Each purge may wait a minute for other nodes.
const WITHIN: Duration = Duration::from_secs(40 * 60);

pub(super) fn is_approved(args: &RecoverArgs, question: &str) -> io::Result<bool> {
    Ok(args.yes || !args.query.json && io::stdin().is_terminal() && confirm(question)?)
}

/// Sends decisions of another state, and returns those that the cluster lacked.
pub(super) async fn repeat(client: &NodeClient, rows: &[DecisionRow]) -> Result<Vec<DecisionReport>, CommandError> {
    let (mut remaining, mut results) = (rows.iter().map(DecisionsRequest::record).peekable(), Vec::new());
    while let Some(first) = remaining.next() {
        let (mut bytes, mut records) = (first.len(), vec![first]);
        while let Some(next) =
            remaining.next_if(|next| records.len() < PER_REQUEST.0 && bytes + next.len() <= PER_REQUEST.1)
        {
            bytes += next.len();
            records.push(next);
        }
        results.extend(send(client, records).await?.decisions);
    }
    Ok(results)
}

async fn send(client: &NodeClient, records: Vec<String>) -> Result<DecisionsReport, CommandError> {
    Ok(client.call(&REPEAT_DECISIONS, &[]).body(&DecisionsRequest { records }).within(WITHIN).await?.data)
}

/// `--decisions`: lists the decisions that a restore has undone, and offers to repeat them. Fails while some remain.
pub(super) async fn run(args: &RecoverArgs, client: &NodeClient) -> Result<(), CommandError> {
    let mut report = client.call(&LIST_DECISIONS, &[]).await?.data;
    if !args.query.json {
        print_line(&match report.decisions.as_slice() {
            [] => "No decision is undone.".to_owned(),
            decisions => render_decisions("The restore has undone these decisions:", decisions),
        })?;
    }
    // Also without any, because the node then removes those that have no effect any more.
    if report.decisions.is_empty() || is_approved(args, "Repeat them?")? {
        report.decisions.clear();
        loop {
            let step = send(client, Vec::new()).await?;
            let has_progress = step.decisions.iter().any(|decision| decision.repeated);
            report.decisions.retain(|decision| decision.repeated);
            report.decisions.extend(step.decisions);
            report.more = step.more;
            if !step.more || !has_progress {
                break;
            }
        }
        print_results(&report.decisions);
    }
    if args.query.json {
        print_line(&serde_json::json!(report).to_string())?;
    }
    if !report.more && report.decisions.iter().all(|decision| decision.repeated) {
        return Ok(());
    }
    eprintln!("portolan: some decisions remain undone; add --yes to repeat them, or --dismiss to give them up");
    Err(CommandError::NeedsAttention)
}

pub(super) async fn dismiss(args: &RecoverArgs, client: &NodeClient) -> Result<(), CommandError> {
    let report = client.call(&DISMISS_DECISIONS, &[]).await?;
    print_result(&args.query, &report, |report| render_decisions("These decisions stay undone:", &report.decisions))
}

/// Prints the number of repeated decisions and all problems to standard error.
pub(super) fn print_results(results: &[DecisionReport]) {
    if !results.is_empty() {
        let repeated = results.iter().filter(|decision| decision.repeated).count();
        let heading = format!("Repeated {repeated} of {} decisions.", results.len());
        eprintln!("{}", render_decisions(&heading, results.iter().filter(|decision| decision.problem.is_some())));
    }
}
