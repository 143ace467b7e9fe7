//! `portolan cluster recover`.

mod compare;
mod repeat;
mod view;

use super::blocked_pushes;
use portolan_api::endpoints::recovery::{READ_RECOVERY, RECOVER};
use portolan_api::endpoints::repos::READ_REPOS;
use portolan_cli::cli::RecoverArgs;
use portolan_cli::client::{ClientError, NodeClient, ReportResponse};
use portolan_cli::commands::admin_api::print_result;
use portolan_cli::commands::terminal::{confirm, print_report};
use portolan_meta::row::NodeRole;
use portolan_process::error::CommandError;
use portolan_registry::{PushStatus, RecoveryReport};
use std::collections::BTreeMap;
use std::io::{self, IsTerminal};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Time limit of a request. The node waits for the answers of the others, and looks for images that cannot be pulled.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Time in which the node restarts and accepts writes. It may have to apply a long log, or to load the state.
const WRITABLE_WITHIN: Duration = Duration::from_secs(30 * 60);
/// Pause before the node is asked again.
const PAUSE: Duration = Duration::from_millis(500);

/// Why the cluster was not recovered.
#[derive(Debug, thiserror::Error)]
enum RecoveryError {
    /// The node cannot recover the cluster, or need not.
    #[error("{node} does not recover the cluster: {reason}")]
    Refused {
        /// Name of the node.
        node: String,
        reason: String,
    },
    /// There is no terminal to ask for a confirmation.
    #[error("changes may be lost; without a terminal, confirm that with --yes")]
    Unconfirmed,
    /// The node restarts, but does not accept writes.
    #[error("{node} does not accept writes after {} min; see its log", .after.as_secs() / 60)]
    NotWritable {
        /// Name of the node.
        node: String,
        /// Duration of the wait.
        after: Duration,
    },
}

impl From<RecoveryError> for CommandError {
    fn from(error: RecoveryError) -> Self {
        Self::Recovery(Box::new(error))
    }
}

/// Shows what is left after the loss of a majority, and continues without it.
///
/// # Errors
/// Fails if the user does not confirm it, the node refuses, or it does not accept writes in time.
pub(crate) async fn run(args: &RecoverArgs) -> Result<(), CommandError> {
    if let Some(folder) = &args.compare {
        return Box::pin(compare::run(args, folder)).await;
    }
    let client = NodeClient::from_args(&args.query.server)?;
    if args.dismiss {
        approve(args, "Leave the revocations, purges and other decisions undone?")?;
        return repeat::dismiss(args, &client).await;
    }
    if args.decisions {
        return repeat::run(args, &client).await;
    }
    if args.finish {
        approve(
            args,
            "The nodes will delete files that only images of lost nodes need. Have you compared their folders?",
        )?;
        let finished = client.call(&RECOVER, &[("finish", "true")]).await?;
        return print_result(&args.query, &finished, |_| "the nodes delete unneeded files again".to_owned());
    }
    let survey = survey(&client).await?;
    if args.rejoin {
        approve(args, &view::rejoin_question(&survey.data))?;
        return restart_and_wait(args, &client, &survey.data, &[("rejoin", "true")]).await;
    }
    if !args.force_new_cluster {
        print_report(&survey, args.query.json, |report| view::render(report, args.images))?;
        return Ok(());
    }
    if let Some(reason) = survey.data.refusal {
        return Err(RecoveryError::Refused { node: survey.data.node, reason }.into());
    }
    approve(args, &view::recovery_question(&survey.data, args.images))?;
    restart_and_wait(args, &client, &survey.data, &[]).await
}

async fn survey(client: &NodeClient) -> Result<ReportResponse<RecoveryReport>, ClientError> {
    client.call(&READ_RECOVERY, &[]).within(TIMEOUT).await
}

fn approve(args: &RecoverArgs, question: &str) -> Result<(), CommandError> {
    if args.yes {
        return Ok(());
    }
    if !io::stdin().is_terminal() {
        return Err(RecoveryError::Unconfirmed.into());
    }
    if confirm(question)? { Ok(()) } else { Err(CommandError::NotApproved) }
}

/// Sends the request, waits until the node accepts writes, and prints what to do next. If the lost voters return in the
/// meantime, they continue the cluster in the same epoch.
async fn restart_and_wait(
    args: &RecoverArgs,
    client: &NodeClient,
    before: &RecoveryReport,
    parameters: &[(&'static str, &str)],
) -> Result<(), CommandError> {
    let began = Instant::now();
    client.call(&RECOVER, parameters).within(TIMEOUT).await?;
    eprintln!("{} restarts; waiting until it accepts writes", before.node);
    loop {
        match client.cluster().await.map(|status| status.data) {
            Ok(cluster) if cluster.pushes == PushStatus::Ok && (cluster.epoch != before.epoch || !args.rejoin) => {
                break;
            }
            Err(error) if !error.is_temporary() => return Err(error.into()),
            Ok(_) | Err(_) => {}
        }
        if began.elapsed() >= WRITABLE_WITHIN {
            return Err(RecoveryError::NotWritable { node: before.node.clone(), after: WRITABLE_WITHIN }.into());
        }
        sleep(PAUSE).await;
    }
    let after = survey(client).await?;
    let text = |after: &RecoveryReport| view::next_steps(before, after, began.elapsed());
    print_report(&after, args.query.json, text)?;

    // The recovery has succeeded, so the exit code must not invite a second one.
    if !args.rejoin
        && after.data.epoch != before.epoch
        && let Err(error) = warn_about_pushes(client, before).await
    {
        eprintln!("warning: cannot check whether pushes work: {error}; run `portolan cluster status`");
    }
    Ok(())
}

async fn warn_about_pushes(client: &NodeClient, before: &RecoveryReport) -> Result<(), ClientError> {
    let mut full_nodes: BTreeMap<String, usize> = BTreeMap::new();
    for node in client.cluster().await?.data.nodes {
        // A node that has just started has not noticed yet which others are silent.
        let has_survived = before.survivors.iter().any(|survivor| survivor.node == node.name);
        *full_nodes.entry(node.region).or_default() += usize::from(has_survived && node.role == NodeRole::Full);
    }

    let prefixes = client.call(&READ_REPOS, &[("n", "0")]).await?.data.prefixes;
    if let Some(warning) = blocked_pushes::warning(&prefixes, &Vec::from_iter(full_nodes.into_values())) {
        eprintln!("\n{warning}");
    }
    Ok(())
}
