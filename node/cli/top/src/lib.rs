//! `portolan top`: a live view of the cluster.
//!
//! `poll` requests samples from one node. `rates`, `model` and `order` turn them into a model of the cluster, and are
//! pure. `view` draws the model. The output is a terminal (`screen`), or text or JSON (`print`).

mod model;
mod order;
mod poll;
mod print;
mod rates;
mod screen;
mod view;

use poll::ClusterSampler;
use portolan_cli::cli::TopArgs;
use portolan_cli::client::NodeClient;
use portolan_process::error::{CommandError, UsageError};
use std::io::{self, IsTerminal};

/// Shows the cluster once, or until the user ends it.
///
/// # Errors
/// Fails if the first request fails, or if a live view is requested without a terminal.
pub async fn run(args: &TopArgs) -> Result<(), CommandError> {
    if !args.once && !args.json && !io::stdout().is_terminal() {
        return Err(CommandError::Usage(UsageError::NotATerminal));
    }
    let client = NodeClient::from_args(&args.server)?;
    let mut sampler = ClusterSampler::new(client, args.server.server.clone());
    let first = sampler.sample().await?;
    match (args.once, args.json) {
        (true, true) => print::line(&print::sample_with_rates(&mut sampler, args.interval).await?),
        (true, false) => print::text(&print::sample_with_rates(&mut sampler, args.interval).await?, args.interval),
        (false, true) => print::lines(&mut sampler, first, args.interval).await,
        (false, false) => screen::watch(sampler, first, args.interval).await,
    }
}
