//! `portolan dev --demo`: shows on a running cluster that pulls survive the loss of a region.

mod image;
mod registry;
mod steps;
mod timeline;

use super::local_cluster::NodeProcesses;
use portolan_cli::cli::DevArgs;
use portolan_cli::commands::terminal::{Colour, paint, print_line};
use portolan_process::error::CommandError;
use steps::Demo;

/// The image that remains after the demo.
pub(crate) const IMAGE: &str = "demo/hello:v2";

/// Runs the demo on a ready cluster.
///
/// # Errors
/// Fails if a result is not as promised.
pub(crate) async fn run(args: &DevArgs, processes: &mut NodeProcesses) -> Result<(), CommandError> {
    let mut demo = Demo::new(processes, args.json)?;
    let result = demo.run().await;
    if args.json {
        print_line(&demo.json(result.is_ok()))?;
    } else if result.is_ok() {
        print_line(&format!("\n{}\n", paint(&demo.summary(), Colour::Good)))?;
    }
    result
}
