//! Runs the production set-up of the tests for trials by hand. `deploy/production.sh` starts it.
#![allow(clippy::print_stdout, reason = "the program prints its results")]

use portolan_test_kit::Result;
use portolan_test_kit::production::{Certificates, Production};
use std::process::ExitCode;
use tokio::signal::unix::{SignalKind, signal};

#[tokio::main]
async fn main() -> ExitCode {
    // Dropping the future removes the machines.
    let result = tokio::select! {
        result = serve() => result,
        result = stopped() => result,
    };
    let Err(error) = result else { return ExitCode::SUCCESS };
    eprintln!("portolan-production: {error}");
    ExitCode::FAILURE
}

async fn serve() -> Result<()> {
    let certificates = match std::env::args().nth(1).as_deref() {
        None | Some("company") => Certificates::Company,
        Some("cluster") => Certificates::Cluster,
        Some("intermediate") => Certificates::Intermediate,
        Some(other) => {
            return Err(format!("unknown certificates {other:?}; use company, cluster or intermediate").into());
        }
    };
    let production = Production::boot_or_skip(certificates).await?.ok_or("run deploy/production.sh as root")?;

    println!("These scripts open a shell on a machine, or run their argument there:");
    for machine in [&production.workstation, &production.balancer].into_iter().chain(&production.nodes) {
        println!("  {}", machine.entrance().display());
    }

    println!("Installing the cluster takes about half a minute.");
    match production.install("").await {
        Ok(()) => println!("Ready: the workstation is signed in at registry.example.org:5000 as admin."),
        Err(error) => eprintln!("The installation has failed; each machine has its logs in /var/log.\n{error}"),
    }
    println!("Ctrl-C removes the machines.");
    std::future::pending().await
}

async fn stopped() -> Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        interrupted = tokio::signal::ctrl_c() => Ok(interrupted?),
        _ = terminate.recv() => Ok(()),
    }
}
