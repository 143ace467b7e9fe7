//! Measures one hub node with many sites.

use clap::Parser;
use portolan_benches::compare::program;
use portolan_benches::sites;
use std::process::ExitCode;
use std::time::Duration;

/// Measure a hub with many sites on this machine.
#[derive(Parser)]
struct Arguments {
    /// Number of sites besides the three real ones
    #[arg(long, default_value_t = 1_000)]
    sites: usize,
    /// Use 50 sites and a short idle time, to check that all phases work
    #[arg(long, conflicts_with = "sites")]
    quick: bool,
}

fn main() -> ExitCode {
    let Arguments { sites, quick } = Arguments::parse();
    let idle = Duration::from_secs(if quick { 5 } else { 100 });
    program::execute(sites::measure(if quick { 50 } else { sites }, idle))
}
