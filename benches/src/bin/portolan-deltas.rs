//! Measures the delivery of a rebuilt image over a slow link.

use clap::Parser;
use portolan_benches::compare::program;
use portolan_benches::deltas;
use std::path::PathBuf;
use std::process::ExitCode;

/// Measure deltas to a region and to a site, beside `skopeo sync`.
#[derive(Parser)]
struct Arguments {
    /// Has a folder for each series, with the files 1.tar, 2.tar, 1.ENCODER and 2.ENCODER
    folder: PathBuf,
    /// Extension of the compressed layers
    #[arg(long, default_value = "go6")]
    encoder: String,
}

fn main() -> ExitCode {
    let Arguments { folder, encoder } = Arguments::parse();
    program::execute(async move { deltas::measure(&folder, &encoder).await.map(|()| true) })
}
