//! Measures complete processes: start and memory of a cluster, transfer of blobs compared with Debian's
//! docker-registry on a disk and in a bucket, and the interruption of pushes by a failover.

use clap::Parser;
use portolan_benches::{bucket, failover, model, report, scenario, small_site};
use portolan_test_kit::cgroup::MemoryGroup;
use std::path::PathBuf;
use std::process::ExitCode;

/// Measure Portolan on this machine.
#[derive(Parser)]
struct Arguments {
    /// Scenarios to run: start, memory, transfer, failover, bucket, model, small-site [default: all]
    scenarios: Vec<String>,
    /// Number of repetitions.
    #[arg(long, default_value_t = 5)]
    repetitions: usize,
    /// Timing profiles of the failover scenario, separated by commas.
    #[arg(long, value_delimiter = ',', default_value = "lan,wan,global")]
    profiles: Vec<String>,
    /// Size of the blob in the transfer scenario, in MiB.
    #[arg(long, default_value_t = 1024)]
    transfer_mib: u64,
    /// Size of the blob in the memory scenario, in MiB.
    #[arg(long, default_value_t = 2048)]
    memory_mib: u64,
    /// Size of the layer in the model scenario, in MiB. The disk needs three times as much.
    #[arg(long, default_value_t = 8192)]
    model_mib: u64,
    /// Rate between the nodes in the model scenario, in Mbit/s.
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u64).range(10..=1_000_000))]
    model_mbit: u64,
    /// Write the results to this file as JSON.
    #[arg(long)]
    json: Option<PathBuf>,
}

#[tokio::main]
async fn main() -> ExitCode {
    match run(Arguments::parse()).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn run(arguments: Arguments) -> portolan_test_kit::Result<()> {
    const KNOWN: [&str; 7] = ["start", "memory", "transfer", "failover", "bucket", "model", "small-site"];
    if let Some(unknown) = arguments.scenarios.iter().find(|name| !KNOWN.contains(&name.as_str())) {
        return Err(format!("unknown scenario {unknown}; known scenarios: {}", KNOWN.join(", ")).into());
    }
    let wanted = |name: &str| arguments.scenarios.is_empty() || arguments.scenarios.iter().any(|other| other == name);
    let mut report = report::Report::default();
    if wanted("start") {
        scenario::start(&mut report, arguments.repetitions).await?;
    }
    if wanted("memory") {
        scenario::memory(&mut report, arguments.memory_mib).await?;
    }
    if wanted("transfer") {
        scenario::transfer(&mut report, arguments.repetitions, arguments.transfer_mib).await?;
    }
    if wanted("failover") {
        failover::run(&mut report, &arguments.profiles, arguments.repetitions).await?;
    }
    if wanted("bucket") {
        bucket::run(&mut report, arguments.repetitions).await?;
    }
    if wanted("model") {
        model::run(&mut report, arguments.model_mib, arguments.model_mbit * 1_000_000 / 8).await?;
    }
    if arguments.scenarios.is_empty() && !MemoryGroup::is_available() {
        eprintln!("skipped: small-site (requires root, and cgroups that limit memory)");
    } else if wanted("small-site") {
        small_site::run(&mut report).await?;
    }
    report.print();
    if let Some(file) = arguments.json {
        std::fs::write(file, serde_json::to_vec_pretty(&report)?)?;
    }
    Ok(())
}
