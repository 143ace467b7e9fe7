//! `portolan audit` and `portolan access report`.

mod entry;
mod merged;
mod node_log;
mod refusals;
mod verification;

use super::formatting::now_ms;
use super::terminal::print_line;
use crate::cli::{AccessReportArgs, AuditArgs, AuditCommand, AuditShowArgs, AuditVerifyArgs, QueryArgs};
use crate::client::NodeClient;
use merged::MergedLog;
use node_log::{NodeLog, UnreadLog, former_members, node_logs};
use portolan_process::error::CommandError;
use portolan_registry::{AuditFilter, DecisionKind};
use refusals::ExpectedRefusals;
use serde_json::json;
use std::collections::HashSet;
use std::time::Duration;
use verification::{Verification, committed_lines, render, to_json, verify_log};

/// Interval at which `--follow` asks for new lines.
const POLL: Duration = Duration::from_secs(1);

/// Shows or verifies the audit log.
///
/// # Errors
/// Fails if no node answers, or if the log was changed.
pub async fn run(args: &AuditArgs) -> Result<(), CommandError> {
    match &args.command {
        None => show(&args.show).await,
        Some(AuditCommand::Verify(args)) => verify(args).await,
        Some(AuditCommand::Late(args)) => late(args).await,
    }
}

async fn show(args: &AuditShowArgs) -> Result<(), CommandError> {
    let now_ms = now_ms();
    let filter = AuditFilter {
        principal: args.principal.clone(),
        repo: args.repo.clone(),
        decision: args.decision,
        since_ms: Some(args.since.at_ms(now_ms)),
        until_ms: args.until.map(|until| until.at_ms(now_ms)),
        ..AuditFilter::default()
    };
    let (mut log, mut is_empty) = (open(&args.query, filter).await?, true);
    loop {
        while let Some(entry) = log.next().await {
            is_empty = false;
            print_line(&if args.query.json { entry.line } else { entry.to_string() })?;
        }
        log.print_problems();
        if !args.follow {
            let none = is_empty.then_some("no such requests; in the mode open, the nodes record none");
            return conclude(&log.finish()?, none, args.query.json);
        }
        tokio::time::sleep(POLL).await;
        log.resume();
    }
}

/// Lists permitted requests that were not permitted any more. A node that restarted during its review may have recorded
/// some of them twice.
async fn late(args: &QueryArgs) -> Result<(), CommandError> {
    let filter = AuditFilter { decision: Some(DecisionKind::Late), ..AuditFilter::default() };
    let (mut log, mut shown) = (open(args, filter).await?, HashSet::new());
    while let Some(entry) = log.next_request().await {
        if shown.insert((entry.node.clone(), entry.of)) {
            print_line(&if args.json { entry.line } else { entry.to_string() })?;
        }
    }
    log.print_problems();
    let none = shown.is_empty().then_some("no revoked user or robot got anything from a node without a leader");
    conclude(&log.finish()?, none, args.json)
}

/// Ends a search. `none` says that it has found nothing, which is only known if it has read all logs.
fn conclude(unread: &[UnreadLog], none: Option<&str>, is_json: bool) -> Result<(), CommandError> {
    if let Some(line) = last_line(unread, none, is_json) {
        print_line(&line)?;
    }
    require_members(unread)
}

fn last_line(unread: &[UnreadLog], none: Option<&str>, is_json: bool) -> Option<String> {
    if is_json {
        // The output of a successful command has only lines of the log.
        return require_members(unread).is_err().then(|| json!({ "not_examined": unread }).to_string());
    }
    if unread.is_empty() {
        return none.map(str::to_owned);
    }

    let names: Vec<&str> = unread.iter().filter(|log| !log.has_gaps).map(|log| log.node.as_str()).collect();
    let absent = (!names.is_empty()).then(|| format!("the audit log of {} was not examined", names.join(", ")));
    let partial = unread.iter().filter(|log| log.has_gaps).map(|log| format!("{}: {}", log.node, log.reason));
    let causes: Vec<String> = absent.into_iter().chain(partial).collect();
    Some(format!("incomplete: {}", causes.join("; ")))
}

/// Fails if the log of a current member is missing, or lacks lines. A former one would make every later command fail.
fn require_members(unread: &[UnreadLog]) -> Result<(), CommandError> {
    if unread.iter().all(|log| log.former) { Ok(()) } else { Err(CommandError::NeedsAttention) }
}

/// Lists whom the mode `enforce` would refuse.
///
/// # Errors
/// Fails if no node answers.
pub(crate) async fn report(args: &AccessReportArgs) -> Result<(), CommandError> {
    let since_ms = Some(args.since.at_ms(now_ms()));
    let filter = AuditFilter { decision: Some(DecisionKind::Rehearsed), since_ms, ..AuditFilter::default() };
    let (mut log, mut refusals) = (open(&args.query, filter).await?, ExpectedRefusals::default());
    while let Some(entry) = log.next_request().await {
        refusals.add(&entry);
    }
    log.print_problems();
    let unread = log.finish()?;
    if args.query.json {
        print_line(&refusals.to_json(&unread))?;
        return require_members(&unread);
    }
    if unread.is_empty() || !refusals.is_empty() {
        print_line(&refusals.render())?;
    }
    conclude(&unread, None, false)
}

async fn open(args: &QueryArgs, filter: AuditFilter) -> Result<MergedLog, CommandError> {
    let client = NodeClient::from_args(&args.server)?;
    let former = former_members(&client, filter.since_ms.unwrap_or(0)).await?;
    Ok(MergedLog::new(node_logs(&client).await?, former, filter))
}

/// Verifies the logs of all nodes, one after the other.
async fn verify(args: &AuditVerifyArgs) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&args.query.server)?;
    let nodes = node_logs(&client).await?;
    let committed = committed_lines(&nodes).await;
    let wanted = |node: &NodeLog| args.node.as_ref().is_none_or(|name| *name == node.member.name);
    let mut results = Vec::new();
    for mut node in nodes.into_iter().filter(wanted) {
        let known = committed.of(&node.member.name);
        results.push(verify_log(&mut node, &known).await);
    }
    if results.is_empty() {
        let name = args.node.clone().unwrap_or_default();
        results.push(Verification::failed(name, "the cluster has no such node".to_owned()));
    }
    let mut former = former_members(&client, 0).await?;
    former.retain(|log| args.node.as_ref().is_none_or(|name| *name == log.node));
    print_line(&if args.query.json { to_json(&results, &former) } else { render(&results, &former) })?;
    if results.iter().all(Verification::is_ok) { Ok(()) } else { Err(CommandError::NeedsAttention) }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::{UnreadLog, last_line, require_members};

    #[test]
    fn only_a_search_of_all_logs_says_that_there_is_nothing() {
        assert_eq!(last_line(&[], Some("none"), false).unwrap(), "none");
        for former in [false, true] {
            let unread = [UnreadLog { node: "us-1".to_owned(), reason: String::new(), former, has_gaps: false }];
            assert!(last_line(&unread, Some("none"), false).unwrap().starts_with("incomplete: the audit log of us-1"));
            assert_eq!(require_members(&unread).is_ok(), former);
            assert_eq!(last_line(&unread, None, true).is_some_and(|line| line.contains("us-1")), !former);
        }
    }

    #[test]
    fn a_search_of_a_log_with_gaps_fails_and_names_the_node() {
        let unread = [UnreadLog { node: "us-1".to_owned(), reason: "lost".to_owned(), former: false, has_gaps: true }];

        assert_eq!(last_line(&unread, Some("none"), false).unwrap(), "incomplete: us-1: lost");
        assert!(last_line(&unread, None, true).unwrap().contains(r#""has_gaps":true"#));
        assert!(require_members(&unread).is_err());
    }
}
